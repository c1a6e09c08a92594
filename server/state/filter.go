package state

import (
	"fmt"
	"math"
	"slices"
	"strings"

	"k8s.io/apimachinery/pkg/labels"

	"github.com/tidemark-project/tidemark/internal/apiconv"
	"github.com/tidemark-project/tidemark/internal/labelname"
	"github.com/tidemark-project/tidemark/internal/nameglob"
	tidemarkv1 "github.com/tidemark-project/tidemark/proto/tidemark/v1"
)

// FilterError says which field of a filter is wrong, and how.
type FilterError struct {
	Field       string
	Description string
}

func (e *FilterError) Error() string { return e.Field + ": " + e.Description }

// Filter selects services. The zero value selects all.
type Filter struct {
	allowed   func(service string) bool // nil allows all
	names     map[string]bool           // those without a slash apply to every tenant
	globs     []string
	selector  []requirement
	states    []tidemarkv1.RecommendationState
	minChange float64 // share of the present size

	allContainers bool // the name of a service also selects its sidecars
}

// requirement is a condition on one label.
type requirement struct {
	labels.Requirement
	alias string // the label's name on services from the Prometheus source
}

// NewFilter reads a filter of the API.
func NewFilter(f *tidemarkv1.Filter) (*Filter, error) {
	filter := &Filter{states: f.GetStates(), minChange: f.GetMinChangePercent() / 100, allContainers: f.GetAllContainers()}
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

// MatchesName reports whether the filter may select a service with the name.
func (f *Filter) MatchesName(service string) bool {
	if f.allowed != nil && !f.allowed(service) {
		return false
	}
	colon := strings.LastIndexByte(service, ':')
	return f.selects(service) || f.allContainers && colon >= 0 && f.selects(service[:colon])
}

func (f *Filter) selects(service string) bool {
	return f.names == nil || f.hasName(service) || slices.ContainsFunc(f.globs, func(glob string) bool { return nameglob.Match(glob, service) })
}

// hasName is nameglob.Match for all patterns without wildcards at once.
func (f *Filter) hasName(service string) bool {
	_, name, _ := strings.Cut(service, "/")
	return f.names[service] || f.names[name] && !strings.Contains(name, "/")
}

func (f *Filter) matches(r *tidemarkv1.Recommendation) bool {
	main, _ := apiconv.MainService(r.GetService(), r.GetWorkload())
	return (f.selects(r.GetService()) || f.allContainers && f.selects(main)) &&
		f.matchesLabels(r.GetLabels()) &&
		(len(f.states) == 0 || slices.Contains(f.states, r.GetState())) &&
		(f.minChange == 0 || largestChange(r.GetCurrent(), r.GetTarget()) >= f.minChange)
}

func (f *Filter) matchesLabels(all labels.Set) bool {
	for _, r := range f.selector {
		set := all
		if !all.Has(r.Key()) && all.Has(r.alias) {
			set = labels.Set{r.Key(): all[r.alias]}
		}
		if !r.Matches(set) {
			return false
		}
	}
	return true
}

// hidesFromWatch reports whether a service is a sidecar that the watcher has not asked for. An agent that knows nothing of
// sidecars might give its size to the main container.
func (f *Filter) hidesFromWatch(r *tidemarkv1.Recommendation) bool {
	_, isSidecar := apiconv.MainService(r.GetService(), r.GetWorkload())
	return isSidecar && !f.allContainers && !f.hasName(r.GetService()) && !slices.ContainsFunc(f.globs, func(glob string) bool {
		return strings.Contains(glob, ":") && nameglob.Match(glob, r.GetService())
	})
}

// byValue reports whether the filter looks at recommendations, and not only at names and labels.
func (f *Filter) byValue() bool { return len(f.states) > 0 || f.minChange > 0 }

// largestChange returns by how much the resource changes that changes most, as a share of what there is.
func largestChange(from, to *tidemarkv1.Size) float64 {
	change := func(from, to int64) float64 {
		if to == 0 || from == to {
			return 0
		}
		return math.Abs(float64(to-from)) / float64(max(from, 1))
	}
	return max(
		change(int64(from.GetCpuMillis()), int64(to.GetCpuMillis())),
		change(from.GetMemoryBytes(), to.GetMemoryBytes()),
		change(int64(from.GetReplicas()), int64(to.GetReplicas())),
	)
}
