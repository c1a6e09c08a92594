package recommender

import (
	"cmp"
	"math"
	"slices"
	"time"

	"github.com/tidemark-project/tidemark/recommender/reason"
	"github.com/tidemark-project/tidemark/recommender/size"
)

// A file in Git and a report outlast the minute of a decision, so they count the plans of all the time that they will last.

// PlannedSizes are the sizes of a service with plans that do not depend on the time of day. They have no temporary CPU.
type PlannedSizes struct {
	// Manifest is what belongs in a manifest. It has the highest minimum of any hour, and no pin that ends. It goes only as far as the
	// policy allows a change by hand.
	Manifest       size.Size
	ManifestLimits size.Limits
	// MeanCurrent and MeanRecommended are the means over a week, without pins that end.
	MeanCurrent, MeanRecommended size.Size
}

// notePlans sets Plans.
func (d *Decision) notePlans(p *Policy, h *History) {
	ends := func(pin Pin) bool { return !pin.End.IsZero() }
	hasEndingPin := slices.ContainsFunc(h.Pins, func(pin Pin) bool { return ends(pin) && pin.isInForce(h.Now) })
	if len(p.MinHours) == 0 && !hasEndingPin {
		return
	}
	f := newFacts(p, *h)
	var episodes []*episode
	for r, e := range f.underPlan {
		isForGood := f.pins[r] != nil && !ends(*f.pins[r])
		if e == nil || isForGood {
			continue
		}
		if e.byTeam.Request > 0 && !f.hasMinimumEnded(e.resource) { // A team's minimum has no end, so what it gives is the usual size.
			e = new(*e)
			e.before = e.byTeam
		}
		if f.mayUndo(e) {
			episodes = append(episodes, e)
		}
	}
	usual := f.without(h, episodes)
	usual.Pins = slices.DeleteFunc(slices.Clone(h.Pins), ends)

	lowest := allStages.conclude(newFacts(p.withoutMinimums(), *usual))
	highest := lowest
	if len(p.MinHours) > 0 {
		highest = allStages.conclude(newFacts(p.withMinimumsAllWeek(), *usual))
	}
	d.Plans.Manifest, d.Plans.ManifestLimits = highest.manifestSize()
	current, recommended := lowest.lastingSizes()
	d.Plans.MeanCurrent, d.Plans.MeanRecommended = current, f.meanOverWeek(recommended)
	if h.followsMinimums() {
		d.Plans.MeanCurrent = f.meanOverWeek(current)
	}
	if now, _ := d.manifestSize(); now != d.Plans.Manifest {
		d.Reasons = append(d.Reasons, Reason{reason.ManifestSize, "an export keeps the policy's minimum for other hours and leaves out a pin that ends, so it has " +
			Amount(size.CPU, d.Plans.Manifest.CPUMillis) + " and " + Amount(size.Memory, d.Plans.Manifest.MemoryBytes)})
	}
}

func (p *Policy) withMinimumsAllWeek() *Policy {
	always := *p
	always.MinHours = slices.Clone(p.MinHours)
	for i := range always.MinHours {
		always.MinHours[i].Hours = Hours{Days: [7]bool{true, true, true, true, true, true, true}, Zone: time.UTC}
	}
	return &always
}

// lastingSizes returns the current and the recommended size without temporary CPU.
func (d *Decision) lastingSizes() (current, recommended size.Size) {
	current, recommended = d.Current, d.Recommended
	if d.Lasting != (LastingCPU{}) {
		current.CPUMillis, recommended.CPUMillis = d.Lasting.Current.RequestMillis, d.Lasting.Recommended.RequestMillis
	}
	return current, recommended
}

// manifestSize returns the recommended size without temporary CPU, as far as it is not withheld and the policy allows at once.
func (d *Decision) manifestSize() (size.Size, size.Limits) {
	current, requests := d.lastingSizes()
	currentLimits, limits := d.CurrentLimits, d.RecommendedLimits
	if d.Lasting != (LastingCPU{}) {
		currentLimits.CPUMillis, limits.CPUMillis = d.Lasting.Current.LimitMillis, d.Lasting.Recommended.LimitMillis
	}
	if d.Partial != (size.Size{}) {
		requests, limits = d.Partial, d.PartialLimits
	}
	kept := Change{Size: current, Limits: currentLimits}
	gets := Change{Size: requests, Limits: limits}
	for _, r := range size.Resources {
		if d.Withheld[r] || requests.Get(r) == 0 {
			gets.setAmount(r, kept.amount(r))
		}
	}
	return gets.Size, gets.Limits
}

// followsMinimums reports whether an agent has recently raised the service for the policy's hours. Its size then comes and goes too.
func (h *History) followsMinimums() bool {
	for _, change := range slices.Backward(h.Changes) {
		if h.Now.Sub(change.Time) > Window {
			break
		}
		if slices.ContainsFunc(size.Resources[:], func(r size.Resource) bool { return change.cause(r) == reason.MinHours }) {
			return true
		}
	}
	return false
}

// meanOverWeek returns the mean of a size that the policy's minimums raise at their hours.
func (f *facts) meanOverWeek(usual size.Size) (mean size.Size) {
	if len(f.policy.MinHours) == 0 {
		return usual
	}
	var sums [3]float64
	begin := time.Date(2026, time.January, 5, 0, 0, 0, 0, time.UTC) // Any week would do, but the mean should not move with the clock.
	for from, end := begin, begin.Add(week); from.Before(end); {
		has, until := usual, end
		for _, minimum := range f.policy.MinHours {
			changes := minimum.Hours.next(from)
			if minimum.Hours.Contain(from) {
				has, changes = larger(has, minimum.Size), cmp.Or(minimum.Hours.end(from), end)
			}
			until = slices.MinFunc([]time.Time{until, changes}, time.Time.Compare)
		}
		for _, r := range size.Resources {
			sums[r] += float64(has.Get(r)) * until.Sub(from).Hours() / week.Hours()
		}
		from = until
	}
	mean = usual
	for _, r := range size.Resources {
		if f.mayPlan(r) && usual.Get(r) > 0 {
			mean.Set(r, int64(math.Round(sums[r])))
		}
	}
	return mean
}
