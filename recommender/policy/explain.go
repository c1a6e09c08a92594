package policy

import (
	"cmp"
	"fmt"
	"strings"

	"github.com/tidemark-project/tidemark/internal/input/yamlfile"
	"github.com/tidemark-project/tidemark/recommender"
	"github.com/tidemark-project/tidemark/recommender/labelname"
)

// Value is one field of a policy with its value, as the policy file would spell it. Source says where the value comes from: an annotation
// of the service's team, a line of the policy or of the defaults, or "built in".
type Value struct {
	Field  string `json:"field"`
	Value  string `json:"value"`
	Source string `json:"source"`
}

// IsBuiltIn reports whether the file does not set the value.
func (v Value) IsBuiltIn() bool { return strings.HasSuffix(v.Source, "built in") }

// ExplainMain returns every value that has an effect in the policy of a workload's main container, which is the policy that ForMain
// returns.
func (s *Set) ExplainMain(service, container string, labels map[string]string) []Value {
	a := s.adapt(service, container, labels)
	return explain(a.policy, &a.central.teams, a.source)
}

// Listed is a policy of a file.
type Listed struct {
	Policy    *recommender.Policy // shared; it must not be changed
	Selectors []Value             // the fields by which it selects services; without any, the annotation by which a team chooses it
	Values    []Value             // every value that has an effect
}

// List returns the policies in the order of the file. The last one has the defaults.
func (s *Set) List() []Listed {
	all := make([]Listed, len(s.entries))
	for i, entry := range s.entries {
		values := explain(&entry.policy, &entry.teams, func(field string) string { return source(s.places, entry.path, field) })
		all[i] = Listed{&entry.policy, entry.selectorValues(), values}
	}
	return all
}

func (e *entry) selectorValues() (values []Value) {
	var services, labels, containers []string
	for _, g := range e.services {
		services = append(services, g.text)
	}
	for _, g := range e.labels {
		labels = append(labels, g.name+"="+g.text)
	}
	for _, g := range e.containers {
		containers = append(containers, g.text)
	}
	for i, globs := range [][]string{services, labels, containers} {
		if len(globs) > 0 {
			values = append(values, Value{Field: [...]string{"services", "labels", "containers"}[i], Value: strings.Join(globs, ", "), Source: "policy"})
		}
	}
	if e.isOnlyByName {
		values = append(values, Value{Field: "annotation", Value: labelname.OwnPrefix + "policy=" + e.policy.Name, Source: "policy"})
	}
	if e.includesMain {
		values = append(values, Value{Field: "include_main", Value: "true", Source: "policy"})
	}
	return values
}

// explain lists the fields of a policy with their sources. It leaves out those that have no effect beside other fields, such as steps
// beside a list of fixed sizes. teams is the policy's field `teams`, which is listed only if it lets teams set something.
func explain(policy *recommender.Policy, teams *teamRules, sourceOf func(field string) string) []Value {
	var values []Value
	unused, traits, effective := unused(policy), policy.Traits(), *policy
	// A CPU request (FollowsLoad) or memory request (Burstable) that tracks the usage is rounded to a finer step, so show that step.
	if traits.FollowsLoad {
		effective.Step.CPUMillis = cmp.Or(policy.FineStep.CPUMillis, policy.Step.CPUMillis)
	}
	if traits.Burstable {
		effective.Step.MemoryBytes = cmp.Or(policy.FineStep.MemoryBytes, policy.Step.MemoryBytes)
	}
	fields := policyFields(&effective)
	if teams.allowAnything() {
		fields = append(fields, teams.field())
	}
	for _, field := range leaves("", fields) {
		if unused[field.Name] == "" && !isIdle(policy, field.Name) {
			values = append(values, Value{field.Name, fmt.Sprint(field.To), sourceOf(field.Name)})
		}
	}
	return values
}

// leaves returns the fields that have no fields themselves, each named by its path.
func leaves(prefix string, all yamlfile.Fields) yamlfile.Fields {
	var found yamlfile.Fields
	for _, field := range all {
		field.Name = prefix + field.Name
		switch inner := field.To.(type) {
		case yamlfile.Fields:
			found = append(found, leaves(field.Name+".", inner)...)
		case alike: // fields that one value can set together, such as mode.cpu and mode.memory
			found = append(found, leaves(field.Name+".", inner.Fields)...)
		case rule:
			found = append(found, leaves(field.Name+".", inner.parts())...)
		default:
			found = append(found, field)
		}
	}
	return found
}

// source says where the value of a field comes from, for one part of the file, such as policies[0]: that part, the defaults, or neither.
func source(places map[string]yamlfile.Place, part, field string) string {
	if where, ok := findPlace(places, part, field); ok && part != "defaults" {
		return fmt.Sprintf("policy, line %d", where.Line)
	}
	if where, ok := findPlace(places, "defaults", field); ok {
		return fmt.Sprintf("defaults, line %d", where.Line)
	}
	return "built in"
}

// findPlace returns the position at which a part of the file sets a field. A value for a parent counts too: `mode: off` sets mode.cpu. So
// it shortens the path until places, which has the positions by path, knows it.
func findPlace(places map[string]yamlfile.Place, part, field string) (yamlfile.Place, bool) {
	for end := len(field); end > 0; end = strings.LastIndexAny(field[:end], ".[") {
		if where, ok := places[part+"."+field[:end]]; ok {
			return where, true
		}
	}
	return yamlfile.Place{}, false
}
