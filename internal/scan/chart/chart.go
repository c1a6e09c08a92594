// Package chart draws the usage of a container against its request, its limit and its recommended size, as the paths of an SVG image.
package chart

import (
	"fmt"
	"math"
	"slices"
	"strings"
	"time"

	"github.com/tidemark-project/tidemark/internal/model"
	"github.com/tidemark-project/tidemark/internal/report"
	"github.com/tidemark-project/tidemark/internal/report/savings"
	tidemarkv1 "github.com/tidemark-project/tidemark/proto/tidemark/v1"
	"github.com/tidemark-project/tidemark/recommender"
	"github.com/tidemark-project/tidemark/recommender/reason"
	"github.com/tidemark-project/tidemark/recommender/size"
)

// The size of the coordinates, which are whole numbers.
const width, height = 768, 200

// Chart is the chart of one resource.
type Chart struct {
	Title, ViewBox string
	Begin          string // how long ago the left edge is
	Series         []Series
}

// Series is one path. Its name is usage, bursts, cache, request, limit, recommended or kills.
type Series struct{ Name, Label, Path string }

// scale converts times and amounts to coordinates.
type scale struct {
	begin, end time.Time
	top        float64 // the amount at the upper edge
}

func (s scale) x(t time.Time) int {
	return int(math.Round(width * min(max(t.Sub(s.begin).Seconds()/s.end.Sub(s.begin).Seconds(), 0), 1)))
}

func (s scale) y(amount int64) int { return height - int(math.Round(height*float64(amount)/s.top)) }

// step is an amount between two times.
type step struct {
	from, to time.Time
	amount   int64
}

// New returns the chart of CPU or memory. It shows the usage and the OOM kills that the recommendation rests on, and so leaves out those of
// a release that has been rolled back.
func New(resource size.Resource, h *recommender.History, r *tidemarkv1.Recommendation) Chart {
	h, _ = h.Believed()
	format := func(amount int64) string { return report.FormatAmount(resource, amount) }
	s := scale{begin: h.Now.Add(-recommender.Window), end: h.Now, top: 1}
	usage, above := usageOf(resource, h)
	if len(usage) > 0 && usage[0].from.Before(s.end) {
		s.begin = usage[0].from
	}
	requests, limits := sizesOf(resource, h, s.begin)
	current, estimate := savings.Estimate(r)
	recommended := []step{{s.begin, s.end, estimate.Get(resource)}}
	// Leave 8 % of room above the highest amount. The limit counts only if it is less than twice as high, because a limit far above
	// everything else would press the usage flat.
	s.top = 1.08 * float64(max(highest(usage), highest(above), highest(requests), highest(recommended), 1))
	if limit := float64(highest(limits)); limit < 2*s.top {
		s.top = max(s.top, 1.08*limit)
	}

	title := resource.String()
	c := Chart{Title: strings.ToUpper(title[:1]) + title[1:], ViewBox: fmt.Sprint("0 0 ", width, " ", height), Begin: ago(s.end.Sub(s.begin))}
	add := func(name, label, path string) {
		if path != "" {
			c.Series = append(c.Series, Series{name, label, path})
		}
	}
	if resource == size.CPU && len(above) > 0 {
		add("bursts", "short peaks "+format(highest(above)), s.area(above))
		add("usage", "for ten minutes "+format(highest(usage)), s.area(usage))
	} else {
		add("cache", "with page cache "+format(highest(above)), s.area(above))
		add("usage", "peak "+format(highest(usage)), s.area(usage))
	}
	add("limit", "limit "+format(model.LimitsFromAPI(r.GetCurrentLimits()).Get(resource)), s.line(limits))
	add("request", "request "+format(current.Get(resource)), s.line(requests))
	// The two differ if the size is only an estimate, as for a workload that is too new for a scale-down.
	if _, definite := savings.Sizes(r); definite.Get(resource) != estimate.Get(resource) {
		add("recommended", "provisional "+format(estimate.Get(resource)), s.line(recommended))
	} else {
		add("recommended", "recommended "+format(estimate.Get(resource)), s.line(recommended))
	}
	// Each OOM kill is a vertical line.
	var kills []string
	for _, signal := range h.Signals {
		if signal.Kill && resource == size.Memory && !signal.Time.Before(h.Now.Add(-recommender.Window)) {
			kills = append(kills, fmt.Sprintf("M%d 0V%d", s.x(signal.Time), height))
		}
	}
	add("kills", reason.Risk(reason.KilledForMemory), strings.Join(slices.Compact(kills), ""))
	return c
}

// usageOf returns the highest usage of each hour, and what lies above it: short peaks of CPU, or memory together with the page cache. above
// is nil if it adds nothing. The history has the usage in slots of ten minutes.
func usageOf(resource size.Resource, h *recommender.History) (usage, above []step) {
	add := func(steps []step, slot *recommender.Slot, amount int64) []step {
		const hourSeconds = 3600
		from := time.Unix(slot.Start, 0)
		last := len(steps) - 1
		if last < 0 || steps[last].from.Unix()/hourSeconds != slot.Start/hourSeconds {
			return append(steps, step{from, from.Add(recommender.SlotLength), amount})
		}
		steps[last].to, steps[last].amount = from.Add(recommender.SlotLength), max(steps[last].amount, amount)
		return steps
	}
	for i := range h.Usage {
		switch slot := &h.Usage[i]; {
		case resource == size.CPU && slot.CPUReplicas > 0:
			usage, above = add(usage, slot, slot.CPUMillis), add(above, slot, max(slot.CPUMillis, slot.CPUPeakMillis))
		case resource == size.Memory && slot.MemoryReplicas > 0:
			usage, above = add(usage, slot, slot.MemoryBytes), add(above, slot, slot.MemoryBytes+slot.CacheBytes)
		}
	}
	if slices.Equal(usage, above) {
		return usage, nil
	}
	return usage, above
}

// sizesOf returns the requests and the limits, with one step for as long as each stays the same.
func sizesOf(resource size.Resource, h *recommender.History, begin time.Time) (requests, limits []step) {
	extend := func(steps []step, from time.Time, amount int64) []step {
		if last := len(steps) - 1; last >= 0 && steps[last].amount == amount {
			return steps
		} else if last >= 0 {
			steps[last].to = from
		}
		return append(steps, step{from, h.Now, amount})
	}
	for _, change := range h.Changes {
		if !change.Time.After(begin) { // Of the sizes from before the left edge, only the last one is shown.
			requests, limits = requests[:0], limits[:0]
		}
		requests, limits = extend(requests, change.Time, change.Size.Get(resource)), extend(limits, change.Time, change.Limits.Get(resource))
	}
	return requests, limits
}

func highest(steps []step) (amount int64) {
	for _, s := range steps {
		amount = max(amount, s.amount)
	}
	return amount
}

// area returns a path that is filled down to zero, and has gaps where nothing was measured.
func (s scale) area(steps []step) string {
	var path strings.Builder
	for i, step := range steps {
		if i == 0 || step.from.After(steps[i-1].to) {
			fmt.Fprintf(&path, "M%d %d", s.x(step.from), height)
		}
		fmt.Fprintf(&path, "V%dH%d", s.y(step.amount), s.x(step.to))
		if i == len(steps)-1 || steps[i+1].from.After(step.to) {
			fmt.Fprintf(&path, "V%dZ", height)
		}
	}
	return path.String()
}

// line returns a path of the amounts that are known and on the chart.
func (s scale) line(steps []step) string {
	var path strings.Builder
	isDrawing := false
	for _, step := range steps {
		isShown := step.amount > 0 && float64(step.amount) <= s.top && step.to.After(s.begin)
		if isShown && isDrawing {
			fmt.Fprintf(&path, "V%dH%d", s.y(step.amount), s.x(step.to))
		} else if isShown {
			fmt.Fprintf(&path, "M%d %dH%d", s.x(step.from), s.y(step.amount), s.x(step.to))
		}
		isDrawing = isShown
	}
	return path.String()
}

func ago(d time.Duration) string {
	if d < 48*time.Hour {
		return fmt.Sprintf("%.0f h ago", d.Hours())
	}
	return fmt.Sprintf("%.0f days ago", d.Hours()/24)
}
