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
	r.MaxItems = 1000 // Each policy is compared with all earlier ones, so a longer list would be slow to check.
	set := newSet(defaultMode)
	set.places, set.HoldCause = r.Places, "the policy file has `hold: true`"
	if top, ok := r.Document(data); ok {
		readSet(r, top, set)
	}
	if err := r.Err(); err != nil {
		return nil, err
	}
	// Collect the labels by which policies select services. The alias is the name as kube-state-metrics rewrites it.
	for _, e := range set.entries {
		for _, label := range e.labels {
			set.labelNames = append(set.labelNames, label.name, label.alias)
		}
	}
	slices.Sort(set.labelNames)
	set.labelNames = slices.Compact(set.labelNames)
	return set, nil
}

// readSet reads the whole file into set, and reports all problems to r. It reads the defaults first, because each policy inherits from
// them. r.Places records where the file sets which field, so that later steps can tell a written value from an inherited one.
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
	// Some built-in values depend on what the file sets. A built-in maximum rises to stay above a large minimum. The built-in smaller steps
	// for rounding apply only if the file sets no step. After that, check looks for fields that contradict each other.
	setBuiltInMax(r.Places, defaults.path, &defaults.policy)
	dropFineSteps(r.Places, defaults.path, &defaults.policy)
	check(r, defaults.path, &defaults.policy)
	all := []*entry{defaults} // Unlike set.entries, this also gets the policies with mistakes.
	if policies.Node != nil {
		for _, item := range r.Items(policies) {
			before := r.Failures()
			entry := readEntry(r, item, defaults)
			all, set.byName[entry.policy.Name] = append(all, entry), entry
			checkMatch(r, item, entry, set.entries) // The name must be unique, and no earlier policy may take all its services.
			if r.Failures() == before {
				set.entries = append(set.entries, entry)
			}
		}
	}
	// A service gets the first entry that matches it. The defaults match every service, so they go last.
	set.entries = append(set.entries, defaults)
	set.byName[builtIn.Name] = defaults
	checkTeamRules(r, all, set.byName)
}

// readEntry reads a policy. What it does not give comes from the defaults.
func readEntry(r *yamlfile.Reader, n yamlfile.Node, defaults *entry) *entry {
	e := &entry{path: n.Path, policy: defaults.policy, teams: defaults.teams}
	e.policy.Name = ""
	// The function value of a list returns what an item is read into. A glob can parse itself, so that is the item itself.
	r.Read(n, append(yamlfile.Fields{
		{Name: "name", To: (*name)(&e.policy.Name)},
		{Name: "services", To: list[serviceGlob]{to: &e.services, value: func(g *serviceGlob) any { return g }}},
		{Name: "labels", To: &e.labels},
		{Name: "containers", To: list[containerGlob]{to: &e.containers, value: func(g *containerGlob) any { return g }}},
		{Name: "include_main", To: (*yamlfile.Bool)(&e.includesMain)},
	}, e.fields()...))
	// As for the defaults: adapt the built-in maximums and steps to what this policy sets, and look for contradictions.
	setBuiltInMax(r.Places, e.path, &e.policy)
	dropFineSteps(r.Places, e.path, &e.policy)
	check(r, e.path, &e.policy)
	return e
}
