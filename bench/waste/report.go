package main

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
)

// contender is one way to size a fleet.
type contender struct {
	parts    func(*workload) []*workload // that it sizes separately
	newSizer func(*workload) sizer       // nil if the parts keep their size
}

func whole(w *workload) []*workload { return []*workload{w} }

func pools(w *workload) []*workload { return w.splitBy(func(p pod) string { return p.pool }) }

// play returns the tally of each container.
func (c contender) play(w *workload) []tally {
	tallies := make([]tally, len(w.containers))
	for _, part := range c.parts(w) {
		var s sizer
		if c.newSizer != nil {
			s = c.newSizer(part)
		}
		part.playWith(s, tallies)
	}
	return tallies
}

// row is a container, or the sum of several. Amounts are prices for a month.
type row struct {
	Name  string `json:"name"`
	Seed  uint64 `json:"seed,omitempty"`
	Class string `json:"class,omitempty"`

	Used  float64 `json:"used"`
	Waste float64 `json:"waste"`

	Untouched outcome `json:"untouched"`
	Careful   outcome `json:"careful"`
	Defaults  outcome `json:"defaults"`
	VPA       outcome `json:"vpa"`

	// Under these, owners edit their HPAs.
	Advised      outcome `json:"with_advice"`
	VPASameEdits outcome `json:"vpa_with_same_edits"` // those of Advised, in the same minutes
	VPAAllEdits  outcome `json:"vpa_with_all_edits"`  // the careful target and minimum, advised or not

	// These are the codes that have most often kept a container's requests up under the defaults.
	CPUReason    string `json:"cpu_reason,omitempty"`
	MemoryReason string `json:"memory_reason,omitempty"`
}

// outcome is how a row has fared under one contender. Minutes are those of an average pod, and means over the row's containers.
type outcome struct {
	Requests float64 `json:"requests"`
	Removed  float64 `json:"removed"` // the share of the waste

	ShortMinutes       float64 `json:"short_minutes_per_day"` // with demand above the CPU request
	AboveMemoryRequest float64 `json:"minutes_above_memory_request_per_day"`
	Kills              int     `json:"kills"` // those of minutes in a row count once
}

func (r *row) outcomes() []*outcome {
	return []*outcome{&r.Untouched, &r.Careful, &r.Defaults, &r.VPA, &r.Advised, &r.VPASameEdits, &r.VPAAllEdits}
}

// outcomeNames are in the order of outcomes.
var outcomeNames = []string{
	"The owners", "The careful sizing", "Tidemark", "VPA", "Tidemark, with its advice", "VPA, with the same edits", "VPA, with all edits",
}

// compare plays a workload with all contenders, and returns a row for each container.
func compare(w *workload) (rows []*row) {
	untouched, careful := contender{parts: whole}.play(w), contender{parts: sizeCarefully}.play(w)
	ours, theirs := contender{pools, newTidemark}.play(w), contender{whole, newVPA}.play(w)
	edits := hpaEdits{}
	advised := contender{pools, edits.newTidemark}.play(editable(w))
	sameEdits, allEdits := theirs, theirs
	if w.hpa != nil {
		sameEdits = contender{whole, edits.newVPA}.play(editable(w))
		allEdits = contender{whole, hpaEdits{installed: w.hpa.withCarefulTarget().withCarefulMinimum()}.newVPA}.play(editable(w))
	}
	for i, c := range w.containers {
		r := &row{Name: w.name, Seed: w.seed, Class: c.class, Used: untouched[i].used}
		if i > 0 {
			r.Name += ":" + c.name
		}
		for j, tallies := range [][]tally{untouched, careful, ours, theirs, advised, sameEdits, allEdits} {
			*r.outcomes()[j] = outcomeOf(tallies, untouched, i)
		}
		r.CPUReason, r.MemoryReason = mostFrequent(ours[i].reasons[0]), mostFrequent(ours[i].reasons[1])
		r.computeShares()
		rows = append(rows, r)
	}
	return rows
}

// outcomeOf sums up the tally of a container. A sidecar does not decide how many pods there are, so what more or fewer of it cost
// counts for the main container.
func outcomeOf(tallies, untouched []tally, container int) outcome {
	ofOtherPods := func(i int) float64 { return tallies[i].requests * (1 - untouched[i].pods/tallies[i].pods) }
	t := &tallies[container]
	o := outcome{Requests: t.requests - ofOtherPods(container)}
	if container == 0 {
		for i := range tallies {
			o.Requests += ofOtherPods(i)
		}
	}
	o.ShortMinutes, o.AboveMemoryRequest = t.minutesOfOnePod(t.short[:]), t.minutesOfOnePod(t.aboveMemoryRequest[:])
	for minute := range t.killed {
		if t.killed[minute] && (minute == 0 || !t.killed[minute-1]) {
			o.Kills++
		}
	}
	return o
}

func mostFrequent(counts map[string]int) string {
	return slices.MaxFunc(slices.Sorted(maps.Keys(counts)), func(a, b string) int { return cmp.Compare(counts[a], counts[b]) })
}

func (r *row) computeShares() {
	r.Waste = r.Untouched.Requests - r.Careful.Requests
	for _, o := range r.outcomes() {
		if r.Waste > 0 {
			o.Removed = (r.Untouched.Requests - o.Requests) / r.Waste
		}
	}
}

// sum returns the row for the containers that meet a condition. Its amounts are those of one fleet, and its kills those of all.
func sum(name string, containers []*row, meets func(*row) bool) *row {
	containers = slices.DeleteFunc(slices.Clone(containers), func(r *row) bool { return !meets(r) })
	fleets := float64(len(slices.CompactFunc(slices.Clone(containers), func(a, b *row) bool { return a.Seed == b.Seed })))
	total, count := &row{Name: name}, float64(len(containers))
	for _, r := range containers {
		total.Used += r.Used / fleets
		for i, o := range total.outcomes() {
			part := r.outcomes()[i]
			o.Requests += part.Requests / fleets
			o.ShortMinutes += part.ShortMinutes / count
			o.AboveMemoryRequest += part.AboveMemoryRequest / count
			o.Kills += part.Kills
		}
	}
	total.computeShares()
	return total
}

// report is the result of a run.
type report struct {
	Seed   uint64 `json:"seed"`
	Seeds  uint64 `json:"seeds"`
	Demand string `json:"demand"` // "recorded" or "drawn"

	Classes         []*row `json:"classes"` // without those that were not played
	AllButDatabases *row   `json:"all_but_databases"`
	// Elsewhere leaves out DaemonSets too, and the containers whose requests an HPA counts. VPA is free to size all that remain.
	Elsewhere  *row   `json:"outside_hpas_and_daemonsets"`
	Fleets     []*row `json:"fleets"` // AllButDatabases for each seed
	Containers []*row `json:"containers"`
}

func newReport(o options, containers []*row) *report {
	r := &report{Seed: o.seed, Seeds: o.seeds, Demand: "drawn", Containers: containers}
	if o.traces != "" {
		r.Demand = "recorded"
	}
	for _, class := range classes {
		if total := sum(class, containers, func(c *row) bool { return c.Class == class }); total.Used > 0 {
			r.Classes = append(r.Classes, total)
		}
	}
	r.AllButDatabases = sum("all but databases", containers, func(c *row) bool { return c.Class != databases })
	r.Elsewhere = sum("of those, outside HPAs and DaemonSets", containers, func(c *row) bool {
		return !slices.Contains([]string{databases, autoscaled, countedSidecars, byPool, busyNodes}, c.Class)
	})
	for i := range o.seeds {
		seed := o.seed + i
		r.Fleets = append(r.Fleets, sum(fmt.Sprintf("seed %d", seed), containers, func(c *row) bool { return c.Class != databases && c.Seed == seed }))
	}
	return r
}
