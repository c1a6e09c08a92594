package ingest

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"sync"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/tidemark-project/tidemark/internal/model"
	tidemarkv1 "github.com/tidemark-project/tidemark/proto/tidemark/v1"
	"github.com/tidemark-project/tidemark/recommender"
	"github.com/tidemark-project/tidemark/server/internal/scope"
)

const (
	forgetAfter   = time.Hour // how long the report of a silent component is kept
	maxComponents = 2000      // for each set of tenants to which tokens are limited
)

// ErrTooManyComponents is returned for the report of a new component when there are too many.
var ErrTooManyComponents = fmt.Errorf("the limit of %d sources and agents within an hour is reached: give them names that survive a restart", maxComponents)

// Components holds the newest report of each component, which is a running source or agent. The status shows these reports, and their age
// tells whether a source is still alive. The zero value is ready for concurrent use.
//
// A source reports usage and sizes, and an agent applies recommendations. If a component's token is limited to some tenants, they are
// appended to its stored name, so that one tenant cannot overwrite the report of another. scope.Split takes such a name apart.
type Components struct {
	mu      sync.Mutex
	reports map[string]*tidemarkv1.Component // by name; never changed in place
	stored  map[string]bool                  // the names in the table, however old their reports are
	since   time.Time                        // when the server or ClickHouse last came back; nobody could report before
}

func (c *Components) update(reports ...*tidemarkv1.Component) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.reports == nil {
		c.reports = map[string]*tidemarkv1.Component{}
	}
	for _, report := range reports {
		if replaces(report, c.reports[report.GetName()]) {
			c.reports[report.GetName()] = report
		}
	}
	maps.DeleteFunc(c.reports, func(_ string, report *tidemarkv1.Component) bool {
		return time.Since(report.GetReportTime().AsTime()).Abs() > forgetAfter
	})
}

// noteStored remembers which components have a report in ClickHouse.
func (c *Components) noteStored(reports []*tidemarkv1.Component) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.stored = map[string]bool{}
	for _, report := range reports {
		c.stored[report.GetName()] = true
	}
}

func (c *Components) wasStored(name string) bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.stored[name]
}

// replaces reports whether a report should replace another one of the same component, which may be nil. Usually the newer one wins. But a
// report from a clock that was ahead must not hide the reports that are made after the clock was corrected.
func replaces(report, other *tidemarkv1.Component) bool {
	at, otherAt := report.GetReportTime().AsTime(), other.GetReportTime().AsTime()
	if model.IsAhead(at) != model.IsAhead(otherAt) {
		// Exactly one of the two is dated in the future. That one loses, unless it is the new report and the other is outdated.
		return model.IsAhead(otherAt) || !model.IsAlive(other)
	}
	return !at.Before(otherAt)
}

// checkComponentLimit returns ErrTooManyComponents if a name is new, and its set of tenants already has maxComponents.
func (c *Components) checkComponentLimit(name string) error {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.reports[name] != nil {
		return nil
	}
	_, owner := scope.Split(name)
	count := 0
	for other := range c.reports {
		if _, otherOwner := scope.Split(other); otherOwner == owner {
			count++
		}
	}
	if count >= maxComponents {
		return ErrTooManyComponents
	}
	return nil
}

// Within returns a copy with the components that a caller may see, under the names that it knows.
func (c *Components) Within(tenants *scope.Scope) *Components {
	c.mu.Lock()
	defer c.mu.Unlock()
	visible := &Components{reports: map[string]*tidemarkv1.Component{}, since: c.since}
	for stored, report := range c.reports {
		if name, ok := tenants.Reveal(stored); ok {
			visible.reports[stored] = proto.CloneOf(report)
			visible.reports[stored].Name = name
		}
	}
	return visible
}

// restartGrace begins a grace period, in which a silent component is not yet taken for gone.
func (c *Components) restartGrace() {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.since = time.Now()
}

// inGrace reports whether components may not have had the time to report since the server or ClickHouse came back.
func (c *Components) inGrace() bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	return time.Since(c.since) < model.MaxSilence
}

func (c *Components) get(name string) *tidemarkv1.Component {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.reports[name]
}

// publicName returns the name of a component without its tenants and namespaces, for a text that one tenant may read.
func (c *Components) publicName(stored string) string {
	name, _ := scope.Split(stored)
	return model.PublicName(name, c.get(stored))
}

// isRunning reports whether a component is known to be at work.
func (c *Components) isRunning(name string) bool {
	report := c.get(name)
	return model.IsAlive(report) && !report.GetStopped()
}

// mayBeAlive reports whether it is too early to take a component for gone.
func (c *Components) mayBeAlive(name string) bool {
	return name != "" && (c.inGrace() || model.IsAlive(c.get(name)))
}

// List returns the reports by name. The caller must not change them.
func (c *Components) List() []*tidemarkv1.Component {
	c.mu.Lock()
	defer c.mu.Unlock()
	return slices.SortedFunc(maps.Values(c.reports), func(a, b *tidemarkv1.Component) int { return cmp.Compare(a.GetName(), b.GetName()) })
}

// Status returns what the components say is wrong, and names those that have fallen silent. A silent agent is only a warning,
// because its name changes with its pod, so it may well be running under another name.
func (c *Components) Status() (problems, warnings []string) {
	for _, report := range c.List() {
		name := report.GetName()
		silence := fmt.Sprintf("%s has not reported since %s: is it running?", name, recommender.Date(report.GetReportTime().AsTime()))
		switch {
		case report.GetStopped(): // It was shut down in order, so its silence is expected.
		case model.IsAlive(report):
			for _, problem := range report.GetProblems() {
				problems = append(problems, name+": "+problem)
			}
			for _, warning := range report.GetWarnings() {
				warnings = append(warnings, name+": "+warning)
			}
		case model.IsSource(report) && !c.inGrace():
			problems = append(problems, silence)
		default:
			warnings = append(warnings, silence)
		}
	}
	return problems, warnings
}
