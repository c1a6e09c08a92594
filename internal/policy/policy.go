// Package policy reads the policy file, which says how each service is sized.
package policy

import (
	"github.com/tidemark-project/tidemark/internal/input/yamlfile"
	"github.com/tidemark-project/tidemark/recommender"
)

// Set holds the policies of a file. It is never changed, so any number of goroutines may use it.
type Set struct {
	// Hold says that no service may change.
	Hold bool

	entries    []*entry                  // in the order of the file; the last one has the defaults and matches every service
	places     map[string]yamlfile.Place // of the values in the file, for Explain
	labelNames []string
	byName     map[string]*entry
}

// entry is a policy and the services that it is for.
type entry struct {
	path       string          // policies[0]
	services   []serviceGlob   // any of them must match
	labels     labelGlobs      // all of them must match
	containers []containerGlob // if there are any, the policy is only for those sidecars of the services
	// includesMain says that a container that is named need not be a sidecar.
	includesMain bool
	// isOnlyByName says that it has no selectors, and is for the services whose teams name it.
	isOnlyByName bool
	policy       recommender.Policy
	teams        teamRules
}

// Load reads a policy file. Its error lists every problem as "file:line:column: field: what is wrong: remedy".
func Load(path string) (*Set, error) {
	data, err := yamlfile.ReadFile(path)
	if err != nil {
		return nil, err
	}
	return Parse(path, data)
}

// Default returns the policies that apply without a file.
func Default() *Set {
	return &Set{entries: []*entry{{policy: builtIn}}}
}

// For returns the policy of a service: the first that matches its name and labels, or else the defaults, with what its team has set in
// those labels. It is shared and must not be changed.
func (s *Set) For(service string, labels map[string]string) *recommender.Policy {
	return s.ForMain(service, "", labels)
}

// ForMain is like For, for a service whose main container has a known name. Policies with include_main select by that name.
func (s *Set) ForMain(service, container string, labels map[string]string) *recommender.Policy {
	return s.adapt(service, container, labels).policy
}

func (s *Set) find(service, container string, labels map[string]string) *entry {
	last := len(s.entries) - 1
	for _, entry := range s.entries[:last] {
		if entry.matchMain(container) && entry.match(service, labels) {
			return entry
		}
	}
	return s.entries[last]
}
