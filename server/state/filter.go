package state

import (
	"fmt"
	"math"
	"path"
	"slices"
	"strings"

	"k8s.io/apimachinery/pkg/labels"

	"github.com/tidemark-project/tidemark/internal/apiconv"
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
	names     map[string]bool
	globs     []string
	selector  labels.Selector
	states    []tidemarkv1.RecommendationState
	minChange float64 // share of the present size

	allContainers bool // the name of a service also selects its sidecars
}

// NewFilter reads a filter of the API.
func NewFilter(f *tidemarkv1.Filter) (*Filter, error) {
	filter := &Filter{states: f.GetStates(), minChange: f.GetMinChangePercent() / 100, allContainers: f.GetAllContainers()}
	if len(f.GetServices()) > 0 {
		filter.names = map[string]bool{}
	}
	for i, service := range f.GetServices() {
		if !strings.Contains(service, "/") {
			service = "*/" + service
		}
		if _, err := path.Match(service, ""); err != nil {
			return nil, &FilterError{
				fmt.Sprintf("filter.services[%d]", i),
				fmt.Sprintf(`%q is no glob: write a service such as "prod/orders-db", or "prod/*" for several`, service),
			}
		}
		if strings.ContainsAny(service, `*?[\`) {
			filter.globs = append(filter.globs, service)
		} else {
			filter.names[service] = true
		}
	}
	if f.GetLabelSelector() != "" {
		selector, err := labels.Parse(f.GetLabelSelector())
		if err != nil {
			return nil, &FilterError{"filter.label_selector", err.Error() + `: write conditions such as "tier=gold" or "tier in (gold, silver)"`}
		}
		filter.selector = selector
	}
	return filter, nil
}

// MatchesName reports whether the filter may select a service with the name.
func (f *Filter) MatchesName(service string) bool {
	colon := strings.LastIndexByte(service, ':')
	return f.selects(service) || f.allContainers && colon >= 0 && f.selects(service[:colon])
}

func (f *Filter) selects(service string) bool {
	return f.names == nil || f.names[service] || slices.ContainsFunc(f.globs, func(glob string) bool {
		matches, _ := path.Match(glob, service)
		return matches
	})
}

func (f *Filter) matches(r *tidemarkv1.Recommendation) bool {
	main, _ := apiconv.MainService(r.GetService(), r.GetWorkload())
	return (f.selects(r.GetService()) || f.allContainers && f.selects(main)) &&
		(f.selector == nil || f.selector.Matches(labels.Set(r.GetLabels()))) &&
		(len(f.states) == 0 || slices.Contains(f.states, r.GetState())) &&
		(f.minChange == 0 || largestChange(r.GetCurrent(), r.GetTarget()) >= f.minChange)
}

// hidesFromWatch reports whether a service is a sidecar that the watcher has not asked for. An agent that knows nothing of
// sidecars might give its size to the main container.
func (f *Filter) hidesFromWatch(r *tidemarkv1.Recommendation) bool {
	_, isSidecar := apiconv.MainService(r.GetService(), r.GetWorkload())
	return isSidecar && !f.allContainers && !f.names[r.GetService()] && !slices.ContainsFunc(f.globs, func(glob string) bool {
		matches, _ := path.Match(glob, r.GetService())
		return matches && strings.Contains(glob, ":")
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
