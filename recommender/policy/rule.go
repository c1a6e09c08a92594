package policy

import (
	"reflect"
	"slices"

	"go.yaml.in/yaml/v4"

	"github.com/tidemark-project/tidemark/internal/input/yamlfile"
	"github.com/tidemark-project/tidemark/recommender"
	"github.com/tidemark-project/tidemark/recommender/rules/external"
	"github.com/tidemark-project/tidemark/recommender/rules/threshold"
	"github.com/tidemark-project/tidemark/recommender/rules/twowindow"
	"github.com/tidemark-project/tidemark/recommender/rules/usagerule"
)

// This file reads the field `rule` of a policy, which chooses the method that computes sizes from usage. Its value is either one kind of
// rule with parameters, such as `{usage: {cpu_headroom: 20%}}`, or the name of a profile, such as `lean`, which is a preset rule.
//
// The reader's map Places records, by path, where the file sets each field. Explanations use it to say which line a value comes from.

// parameters returns the name that a rule has in the file, and the fields of its parameters. The fields point into a copy of the rule.
// After the caller has set some, changed returns that copy.
func parameters(r recommender.Rule) (name string, values yamlfile.Fields, changed func() recommender.Rule) {
	switch r := r.(type) {
	case usagerule.Rule:
		cpu := yamlfile.Fields{
			{Name: "cpu_percentile", To: (*share)(&r.CPUPercentile)},
			{Name: "cpu_window", To: (*duration)(&r.CPUWindow)},
			{Name: "cpu_headroom", To: (*share)(&r.CPUHeadroom)},
			{Name: "cautious_cpu_headroom", To: (*share)(&r.CautiousHeadroom)},
			{Name: "noise_headroom", To: (*share)(&r.NoiseHeadroom)},
		}
		return "usage", append(cpu, memoryFields(&r.Memory)...), func() recommender.Rule { return r }
	case usagerule.Live:
		cpu := yamlfile.Fields{
			{Name: "cpu_window", To: (*duration)(&r.CPUWindow)},
			{Name: "cpu_headroom", To: (*share)(&r.CPUHeadroom)},
		}
		return liveName(r), append(cpu, memoryFields(&r.Memory)...), func() recommender.Rule { return r }
	case twowindow.Rule:
		return "two_window", yamlfile.Fields{
			{Name: "small_window", To: (*duration)(&r.SmallWindow)},
			{Name: "large_window", To: (*duration)(&r.LargeWindow)},
			{Name: "min_cpu_use", To: (*share)(&r.MinCPUUse)},
			{Name: "max_cpu_use", To: (*share)(&r.MaxCPUUse)},
			{Name: "stable_memory_headroom", To: (*share)(&r.StableMemoryHeadroom)},
			{Name: "spiky_memory_headroom", To: (*share)(&r.SpikyMemoryHeadroom)},
			{Name: "memory_window", To: (*memoryWindow)(&r.MemoryWindow)},
		}, func() recommender.Rule { return r }
	case threshold.Rule:
		return "threshold", yamlfile.Fields{
			{Name: "cpu", To: thresholdFields(&r.CPU, &r.CPUTemplates)},
			{Name: "memory", To: thresholdFields(&r.Memory, &r.MemoryTemplates)},
			{Name: "for", To: (*duration)(&r.Duration)},
			{Name: "templates", To: list[threshold.Template]{to: &r.Templates, value: templateFields}},
		}, func() recommender.Rule { return r }
	case external.Rule:
		return "external", yamlfile.Fields{
			{Name: "max_age", To: (*duration)(&r.MaxAge)},
		}, func() recommender.Rule { return r }
	default:
		return "", nil, nil
	}
}

// liveName returns the name of a Live rule. The file has two names for that one type, with and without Burstable.
func liveName(r usagerule.Live) string {
	if r.Burstable {
		return "burstable"
	}
	return "live"
}

func memoryFields(m *usagerule.Memory) yamlfile.Fields {
	return yamlfile.Fields{
		{Name: "memory_headroom", To: (*share)(&m.Headroom)},
		{Name: "spiky_memory_headroom", To: (*share)(&m.SpikyHeadroom)},
		{Name: "memory_window", To: (*memoryWindow)(&m.Window)},
		{Name: "request_window", To: (*duration)(&m.RequestWindow)},
		{Name: "request_headroom", To: (*share)(&m.RequestHeadroom)},
		{Name: "limit_headroom", To: (*share)(&m.LimitHeadroom)},
	}
}

func thresholdFields(t *threshold.Thresholds, groups *[]string) yamlfile.Fields {
	return yamlfile.Fields{
		{Name: "max", To: (*share)(&t.Max)},
		{Name: "min", To: (*share)(&t.Min)},
		{Name: "templates", To: list[string]{to: groups, value: func(name *string) any { return (*groupName)(name) }}},
	}
}

func templateFields(t *threshold.Template) any {
	return yamlfile.Fields{
		{Name: "name", To: (*name)(&t.Name)},
		{Name: "cpu", To: (*cpu)(&t.CPUMillis)},
		{Name: "memory", To: (*memory)(&t.MemoryBytes)},
		{Name: "max_replicas", To: (*count)(&t.MaxReplicas)},
	}
}

// rule reads the field `rule` into the variable that to points at.
type rule struct{ to *recommender.Rule }

func (v rule) ReadYAML(r *yamlfile.Reader, n yamlfile.Node) {
	if n.Kind == yaml.ScalarNode {
		v.readProfile(r, n)
		return
	}
	if n.Kind != yaml.MappingNode || len(n.Content) != 2 { // exactly one key and its value
		r.Failf(n, "is not a rule: write %s, or one rule with parameters, such as {usage: {cpu_headroom: 20%%}}", yamlfile.OneOf(profileNames()))
		return
	}
	// The parameters that the file leaves out come from the first of these rules that is of the named kind: the rule that the policy has
	// inherited from the defaults, and then the profiles.
	bases := []recommender.Rule{*v.to}
	for _, profile := range profiles {
		bases = append(bases, profile.rule)
	}
	var known []string
	pairs := r.Pairs(n, "usage") // "usage" is the example of a key in error messages.
	if len(pairs) == 0 {
		return
	}
	key := pairs[0].Key
	for _, base := range bases {
		name, fields, changed := parameters(base)
		if name == key.Value {
			r.Read(pairs[0].Value, fields)
			honourHeadrooms(r, pairs[0].Value.Path, fields)
			*v.to = changed()
			return
		}
		known = append(known, name)
	}
	slices.Sort(known)
	r.Failf(key, "unknown rule: %s", yamlfile.Suggest(key.Value, slices.Compact(known)))
}

// replacedBy maps a parameter to the fixed headroom that turns it off. Whoever writes `cpu_headroom: 20%` expects that headroom, and no
// further one for noise or for pods with data.
var replacedBy = map[string]string{
	"cautious_cpu_headroom": "cpu_headroom", "noise_headroom": "cpu_headroom",
	"spiky_memory_headroom": "memory_headroom", "request_window": "memory_headroom",
}

// honourHeadrooms sets each parameter in replacedBy to 0 if the policy gives its fixed headroom, but not the parameter itself.
func honourHeadrooms(r *yamlfile.Reader, path string, fields yamlfile.Fields) {
	for _, field := range fields {
		where, isReplaced := r.Places[path+"."+replacedBy[field.Name]]
		if _, isGiven := r.Places[path+"."+field.Name]; isReplaced && !isGiven {
			reflect.ValueOf(field.To).Elem().SetZero()
			r.Places[path+"."+field.Name] = where // The 0 comes from the line with the fixed headroom.
		}
	}
}

func (v rule) readProfile(r *yamlfile.Reader, n yamlfile.Node) {
	profile := Profile(n.Value)
	if profile == nil {
		r.Failf(n, "unknown rule %.40q: %s", n.Value, yamlfile.Suggest(n.Value, profileNames()))
		return
	}
	*v.to = profile
	// Record the position under the kind of rule, as for a rule with parameters, so that all its parameters are traced to this line.
	delete(r.Places, n.Path)
	name, _, _ := parameters(profile)
	r.Places[n.Path+"."+name] = n.Place()
}

// parts returns the rule as the file would spell it out: one field, named after its kind, that has the parameters.
func (v rule) parts() yamlfile.Fields {
	name, values, _ := parameters(*v.to)
	return yamlfile.Fields{{Name: name, To: values}}
}

func profileNames() []string {
	names := make([]string, len(profiles))
	for i, profile := range profiles {
		names[i] = profile.name
	}
	return names
}
