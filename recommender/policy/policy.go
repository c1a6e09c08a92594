// Package policy reads the policy file, which says how each service is sized. A service is one container of a workload. The file has a list
// of policies, each of which selects some services, and defaults, from which the policies inherit.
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
	// DefaultMode is the mode, such as enforce or observe-only, of each resource for which the file sets none.
	DefaultMode recommender.Mode

	entries    []*entry                  // in the order of the file; the last one has the defaults and matches every service
	places     map[string]yamlfile.Place // where the file sets each field, by a path such as policies[0].min.cpu
	labelNames []string                  // the labels by which any policy selects services, sorted
	byName     map[string]*entry
}

// entry is a policy and the services that it is for.
type entry struct {
	path       string          // its position in the file, such as policies[0]
	services   []serviceGlob   // any of them must match
	labels     labelGlobs      // all of them must match
	containers []containerGlob // if there are any, the policy is only for those sidecars of the services
	// includesMain says that containers also matches main containers, and not only sidecars.
	includesMain bool
	// isOnlyByName says that the policy has no selectors. It applies only where a team chooses it with the annotation tidemark.dev/policy.
	isOnlyByName bool
	policy       recommender.Policy
	teams        teamRules // what teams may change in this policy with annotations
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

// WithHold returns the same policies with Hold set, so that no service may change, for a cause outside of the file.
func (s *Set) WithHold(cause string) *Set {
	held := *s
	held.Hold, held.HoldCause = true, cause
	return &held
}

// ForMain returns the policy of a workload's main container. That is the first policy that matches the service's name and labels, or else
// the defaults, adapted by the annotations of the service's team, which arrive among the labels. The result is shared and must not be
// changed.
//
// container is the name of the main container, or empty if that is unknown. Only policies with include_main select by it.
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
