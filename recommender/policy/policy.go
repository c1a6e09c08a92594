// Package policy reads the policy file, which says how each service is sized.
//
// This package is not part of Tidemark's stable API, and may change in any release.
package policy

import (
	"cmp"

	"github.com/tidemark-project/tidemark/internal/input/yamlfile"
	"github.com/tidemark-project/tidemark/recommender"
)

// Set holds the policies of a file. It is never changed, so any number of goroutines may use it.
type Set struct {
	// Hold says that no service may change.
	Hold bool
	// HoldCause names what keeps Hold in force, as in "the policy file has `hold: true`".
	HoldCause string
	// DefaultMode is the mode of each resource for which the file gives none.
	DefaultMode recommender.Mode

	entries    []*entry                  // in the order of the file; the last one has the defaults and matches every service
	places     map[string]yamlfile.Place // of the values in the file, for ExplainMain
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

// Load reads a policy file, or returns the policies that apply without one if the path is empty. See [Parse] for the default mode and
// the error.
func Load(path string, defaultMode recommender.Mode) (*Set, error) {
	if path == "" {
		set := newSet(defaultMode)
		set.entries = []*entry{{policy: set.base()}}
		return set, nil
	}
	data, err := yamlfile.ReadFile(path)
	if err != nil {
		return nil, err
	}
	return Parse(path, data, defaultMode)
}

// Default returns the policies that apply without a file and without a default mode.
func Default() *Set {
	set, _ := Load("", "") // It reads no file.
	return set
}

func newSet(defaultMode recommender.Mode) *Set {
	return &Set{DefaultMode: cmp.Or(defaultMode, recommender.ModeEnforce), byName: map[string]*entry{}}
}

// base returns what the file's defaults build on.
func (s *Set) base() recommender.Policy {
	p := builtIn
	p.Modes = recommender.Modes{CPU: s.DefaultMode, Memory: s.DefaultMode, Replicas: s.DefaultMode}
	return p
}

// WithHold returns the same policies under a hold that does not come from their file.
func (s *Set) WithHold(cause string) *Set {
	held := *s
	held.Hold, held.HoldCause = true, cause
	return &held
}

// ForMain returns the policy of a service: the first that matches its name and labels, or else the defaults, with what its team has set
// in those labels. It is shared and must not be changed. Policies with include_main select by the name of the main container, which is
// empty if it is unknown.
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
