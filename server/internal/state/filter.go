package state

import (
	"fmt"
	"slices"
	"strings"

	"k8s.io/apimachinery/pkg/labels"

	"github.com/tidemark-project/tidemark/internal/model"
	"github.com/tidemark-project/tidemark/internal/model/sentence"
	"github.com/tidemark-project/tidemark/internal/text/nameglob"
	tidemarkv1 "github.com/tidemark-project/tidemark/proto/tidemark/v1"
	"github.com/tidemark-project/tidemark/recommender/labelname"
	"github.com/tidemark-project/tidemark/server/internal/summary"
)

// This file selects services for lists and watches. A service is one container of a workload. It is named tenant/name, where the tenant is
// usually a namespace. Two kinds of services have a suffix: a sidecar is named after its pod's main container, as in "shop/web:proxy", and
// the pods of a DaemonSet in one node pool may be a service such as "shop/logs@batch".
//
// A service has to meet all conditions of a Filter: its name, its labels, the state of its recommendation, and the least size of its
// change. There are three checks:
//
//   - MatchesName looks only at the name, to rule a service out cheaply.
//   - Matches checks all conditions, for lists and searches.
//   - Watches checks all conditions too, for a watch. It also hides sidecars and node pools unless the watcher has asked for them
//     (hidesFromWatch).
//
// For example, the pattern "shop/*" selects "shop/web:proxy" in a list. A watch gets that sidecar only with allContainers, or with a name
// or pattern that has the colon, such as "shop/*:*".

// FilterError says which field of a filter is wrong, and how.
type FilterError struct {
	Field       string
	Description string
}

func (e *FilterError) Error() string { return e.Field + ": " + e.Description }

// Filter selects services. The zero value selects all.
type Filter struct {
	allowed  func(service string) bool // nil allows all
	names    map[string]bool           // nil selects all; a name without a slash applies to every tenant
	globs    []string
	selector []requirement
	states   []tidemarkv1.RecommendationState
	// shownStates are the states in the summary for people, which a Sizing resource shows in its status. A service matches if it has one of
	// these, or one of states.
	shownStates []string
	minChange   changeShares

	allContainers bool // the name of a service also selects its sidecars
	nodePools     bool // it also selects its node pools, even in a watch
	onlyObserves  bool // the watcher applies no changes
	onlyChanges   bool // the watcher wants no initial snapshot
}

// changeShares say how much two sizes differ from the current one, where 0.1 is 10 %: the target, which agents are to apply now, and the
// recommended size, which may be held back.
type changeShares struct{ target, recommended float64 }

// requirement is a condition on one label.
type requirement struct {
	labels.Requirement
	alias string // the label's name as kube-state-metrics rewrites it, such as app_kubernetes_io_name
}

// NewFilter reads a filter of the API.
func NewFilter(f *tidemarkv1.Filter) (*Filter, error) {
	filter := &Filter{states: f.GetStates(), shownStates: f.GetShownStates(), allContainers: f.GetAllContainers(), nodePools: f.GetNodePools()}
	filter.minChange = changeShares{f.GetMinChangePercent() / 100, f.GetMinRecommendedChangePercent() / 100}
	if len(f.GetServices()) > 0 {
		filter.names = map[string]bool{}
	}
	for i, service := range f.GetServices() {
		if nameglob.Check(service) != nil {
			return nil, &FilterError{
				fmt.Sprintf("filter.services[%d]", i),
				fmt.Sprintf(`%q is not a valid glob: write a service such as "prod/orders-db", or "prod/*" for several`, service),
			}
		}
		if strings.ContainsAny(service, nameglob.Wildcards) {
			filter.globs = append(filter.globs, service)
		} else {
			filter.names[service] = true
		}
	}
	for i, word := range f.GetShownStates() {
		if !slices.Contains(sentence.States, word) {
			return nil, &FilterError{
				fmt.Sprintf("filter.shown_states[%d]", i), fmt.Sprintf("%q is not a state: write one of %s", word, strings.Join(sentence.States, ", ")),
			}
		}
	}
	if f.GetLabelSelector() != "" {
		selector, err := labels.ParseToRequirements(f.GetLabelSelector())
		if err != nil {
			return nil, &FilterError{"filter.label_selector", err.Error() + `: write conditions such as "tier=gold" or "tier in (gold, silver)"`}
		}
		for _, r := range selector {
			filter.selector = append(filter.selector, requirement{r, labelname.ViaPrometheus(r.Key())})
		}
	}
	return filter, nil
}

// Restrict makes the filter ignore the services that are not allowed, as if they did not exist.
func (f *Filter) Restrict(allowed func(service string) bool) { f.allowed = allowed }

// OnlyObserve says that a watcher with this filter is no agent, and resizes nothing. It does not count in State.Watchers. It is also sent a
// recommendation again when an agent reports what it did with it.
func (f *Filter) OnlyObserve() { f.onlyObserves = true }

// AddNodePools has the name of a DaemonSet also select its node pools.
func (f *Filter) AddNodePools() { f.nodePools = true }

// OnlyChanges says that a watcher with this filter gets no snapshots: if it cannot resume from its token, it starts at the present.
func (f *Filter) OnlyChanges() { f.onlyChanges = true }

// MatchesName reports whether the filter may select a service with the name.
func (f *Filter) MatchesName(service string) bool {
	if f.allowed != nil && !f.allowed(service) {
		return false
	}
	main, _, isContainer := strings.CutLast(service, ":")
	return f.selectsWithPools(service) || (f.allContainers && isContainer && f.selectsWithPools(main))
}

// selectsWithPools is like selects, but the name of a DaemonSet may also select its node pools.
func (f *Filter) selectsWithPools(service string) bool {
	includesPools := f.allContainers || f.nodePools
	return f.selects(service) || (includesPools && strings.Contains(service, "@") && f.selects(model.WithoutPool(service)))
}

func (f *Filter) selects(service string) bool {
	return f.names == nil || f.hasName(service) || slices.ContainsFunc(f.globs, func(glob string) bool { return nameglob.Match(glob, service) })
}

// hasName reports whether f.names has the service, with or without its tenant. The result is that of nameglob.Match for each of the names,
// but takes only two lookups.
func (f *Filter) hasName(service string) bool {
	_, name, _ := strings.Cut(service, "/")
	return f.names[service] || (f.names[name] && !strings.Contains(name, "/"))
}

// Matches reports whether the filter selects a service.
func (f *Filter) Matches(s *summary.Summary) bool {
	main, _ := s.Main()
	change := changeShares{s.Change, s.RecommendedChange}
	return (f.allowed == nil || f.allowed(s.Service)) && f.matchesValues(s.Service, main, change) &&
		f.matchesState(s.State, s.ShownState()) && f.matchesLabels(s.Label)
}

// Watches reports whether a watch with the filter is sent a recommendation.
func (f *Filter) Watches(r *tidemarkv1.Recommendation) bool {
	return f.MatchesName(r.GetService()) && !f.hidesFromWatch(r) && f.matches(r)
}

// matches is like Matches, but for a decoded recommendation. It does not check f.allowed.
func (f *Filter) matches(r *tidemarkv1.Recommendation) bool {
	main, _ := model.MainService(r.GetService(), r.GetWorkload())
	change := changeShares{summary.LargestChange(r), summary.LargestRecommendedChange(r)}
	return f.matchesValues(r.GetService(), main, change) && f.matchesState(r.GetState(), r.GetSummary().GetState()) &&
		f.matchesLabels(labels.Set(r.GetLabels()).Lookup)
}

// matchesValues checks the name and the minimum change. main is the service of the pod's main container.
func (f *Filter) matchesValues(service, main string, change changeShares) bool {
	return (f.selectsWithPools(service) || (f.allContainers && f.selectsWithPools(main))) &&
		change.target >= f.minChange.target && change.recommended >= f.minChange.recommended
}

func (f *Filter) matchesState(state tidemarkv1.RecommendationState, shown string) bool {
	return !f.byState() || slices.Contains(f.states, state) || slices.Contains(f.shownStates, shown)
}

func (f *Filter) byState() bool { return len(f.states) > 0 || len(f.shownStates) > 0 }

func (f *Filter) matchesLabels(lookup func(name string) (string, bool)) bool {
	for _, r := range f.selector {
		value, ok := lookup(r.Key())
		if !ok && r.alias != r.Key() {
			value, ok = lookup(r.alias)
		}
		if !r.Matches(label{value, ok}) {
			return false
		}
	}
	return true
}

// label implements labels.Labels for a requirement, which asks for one name only.
type label struct {
	value  string
	exists bool
}

func (l label) Has(string) bool              { return l.exists }
func (l label) Get(string) string            { return l.value }
func (l label) Lookup(string) (string, bool) { return l.value, l.exists }

// hidesFromWatch reports whether a service is a sidecar, or one node pool of a DaemonSet, and the watcher has not asked for such services.
// An agent that does not know them might give a sidecar's size to the main container, or a pool's size to all pods.
func (f *Filter) hidesFromWatch(r *tidemarkv1.Recommendation) bool {
	_, isSidecar := model.MainService(r.GetService(), r.GetWorkload())
	if isSidecar && !f.allContainers && !f.namesWith(":", r.GetService()) {
		return true
	}
	return model.IsPool(r.GetLabels()) && !f.nodePools && !f.namesWith("@", r.GetService())
}

// namesWith reports whether the filter asks for a service explicitly: by its name, or by a glob that matches it and contains the separator.
// That is ":" for a sidecar and "@" for a node pool.
func (f *Filter) namesWith(separator, service string) bool {
	return f.hasName(service) || slices.ContainsFunc(f.globs, func(glob string) bool {
		return strings.Contains(glob, separator) && nameglob.Match(glob, service)
	})
}

// byValue reports whether the filter looks at recommendations, and not only at names and labels.
func (f *Filter) byValue() bool { return f.byState() || f.minChange != changeShares{} }
