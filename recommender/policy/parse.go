package policy

import (
	"slices"

	"github.com/tidemark-project/tidemark/internal/input/yamlfile"
	"github.com/tidemark-project/tidemark/recommender"
)

// Parse reads the content of a policy file. Where the file gives no mode, defaultMode applies, or enforce if that is empty.
//
// The error lists every problem as "name:line:column: field: what is wrong: remedy". An empty file and a field without a value are
// errors, as they may be left from an interrupted write.
func Parse(name string, data []byte, defaultMode recommender.Mode) (*Set, error) {
	r := yamlfile.NewReader(name)
	r.MaxItems = 1000 // each policy is compared with all earlier ones
	set := newSet(defaultMode)
	set.places, set.HoldCause = r.Places, "the policy file has `hold: true`"
	if top, ok := r.Document(data); ok {
		readSet(r, top, set)
	}
	if err := r.Err(); err != nil {
		return nil, err
	}
	for _, e := range set.entries {
		for _, label := range e.labels {
			set.labelNames = append(set.labelNames, label.name, label.alias)
		}
	}
	slices.Sort(set.labelNames)
	set.labelNames = slices.Compact(set.labelNames)
	return set, nil
}

func readSet(r *yamlfile.Reader, top yamlfile.Node, set *Set) {
	if top.IsNull() {
		r.Failf(top, "the file is empty: write defaults, policies or both")
		return
	}
	defaults := &entry{path: "defaults", policy: set.base(), teams: builtInTeamRules}
	var policies yamlfile.Node
	r.Read(top, yamlfile.Fields{
		{Name: "hold", To: (*yamlfile.Bool)(&set.Hold)},
		{Name: "defaults", To: defaults.fields()},
		{Name: "policies", To: &policies},
	})
	setBuiltInMax(r.Places, defaults.path, &defaults.policy)
	dropFineSteps(r.Places, defaults.path, &defaults.policy)
	check(r, defaults.path, &defaults.policy)
	all := []*entry{defaults} // also those with mistakes
	if policies.Node != nil {
		for _, item := range r.Items(policies) {
			before := r.Failures()
			entry := readEntry(r, item, defaults)
			all, set.byName[entry.policy.Name] = append(all, entry), entry
			checkMatch(r, item, entry, set.entries)
			if r.Failures() == before {
				set.entries = append(set.entries, entry)
			}
		}
	}
	set.entries = append(set.entries, defaults)
	set.byName[builtIn.Name] = defaults
	checkTeamRules(r, all, set.byName)
}

// readEntry reads a policy. What it does not give comes from the defaults.
func readEntry(r *yamlfile.Reader, n yamlfile.Node, defaults *entry) *entry {
	e := &entry{path: n.Path, policy: defaults.policy, teams: defaults.teams}
	e.policy.Name = ""
	r.Read(n, append(yamlfile.Fields{
		{Name: "name", To: (*name)(&e.policy.Name)},
		{Name: "services", To: list[serviceGlob]{to: &e.services, value: func(g *serviceGlob) any { return g }}},
		{Name: "labels", To: &e.labels},
		{Name: "containers", To: list[containerGlob]{to: &e.containers, value: func(g *containerGlob) any { return g }}},
		{Name: "include_main", To: (*yamlfile.Bool)(&e.includesMain)},
	}, e.fields()...))
	setBuiltInMax(r.Places, e.path, &e.policy)
	dropFineSteps(r.Places, e.path, &e.policy)
	check(r, e.path, &e.policy)
	return e
}
