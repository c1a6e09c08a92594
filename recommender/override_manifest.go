package recommender

import (
	"cmp"
	"math"
	"slices"
	"time"

	"github.com/tidemark-project/tidemark/recommender/reason"
	"github.com/tidemark-project/tidemark/recommender/size"
)

// A recommendation is for the present minute, but a manifest in Git and a report stay valid for much longer. Suppose that a service needs 2
// GiB, and that its policy has a minimum of 6 GiB from 8:00 to 14:00. A manifest that is exported at night must still have 6 GiB, and a
// report should count the mean of 3 GiB at any hour. A pin that ends on Monday belongs in neither. This file computes those sizes.
//
// A pin is a size that a person has chosen, and an override is a pin or a minimum. Temporary CPU is added for a surge of load and then
// given back, and lasting CPU is the rest.

// OverrideSizes are the sizes for manifests and reports of a service that has minimums for certain hours, or a pin that ends. They do not
// depend on the time of day, and they have no temporary CPU.
type OverrideSizes struct {
	// Manifest is the size that belongs in a manifest. It covers the highest minimum of any hour, and leaves out pins that end. It differs
	// from the current size only as far as the policy allows a change by hand.
	Manifest       size.Size
	ManifestLimits size.Limits
	// MeanCurrent and MeanRecommended are the means over a week, without pins that end.
	MeanCurrent, MeanRecommended size.Size
}

// setOverrideSizes fills in the OverrideSizes of a decision. In the example above, it takes these steps:
//  1. It builds the history usual, in which the service has had its 2 GiB all along, and no pin that ends.
//  2. It decides from that history without the minimums for certain hours. That gives lowest, with 2 GiB.
//  3. It decides again with all those minimums in force. That gives highest, with the 6 GiB for the manifest.
//  4. It computes the mean for reports from lowest and the hours of the minimums: 6 GiB for 6 hours and 2 GiB for 18 hours give 3 GiB.
func (d *Decision) setOverrideSizes(s *stages, p *Policy, h *History) {
	hasEnd := func(pin Pin) bool { return !pin.End.IsZero() }
	hasEndingPin := slices.ContainsFunc(h.Pins, func(pin Pin) bool { return hasEnd(pin) && pin.isInForce(h.Now) })
	if len(p.MinHours) == 0 && !hasEndingPin {
		return
	}
	f := newFacts(p, h)
	// A period is the time for which overrides have set a resource, and period.before is the amount from before them. A period is taken out
	// of the history if that amount would still be safe (mayRevert). A pin without an end does belong in a manifest, so its period stays.
	var periods []*overridePeriod
	for r, period := range f.overridePeriods {
		isPinnedWithoutEnd := f.pins[r] != nil && !hasEnd(*f.pins[r])
		if period == nil || isPinnedWithoutEnd {
			continue
		}
		// A team's minimum has no end, so the amount that it has given the service is the usual size, and is not taken out.
		if period.byTeam.Request > 0 && !f.hasTeamMinimumEnded(period.resource) {
			period = new(*period)
			period.before = period.byTeam
		}
		if f.mayRevert(period) {
			periods = append(periods, period)
		}
	}
	usual := f.historyWithout(h, periods)
	usual.Pins = slices.DeleteFunc(slices.Clone(h.Pins), hasEnd)

	// lowest is the decision for hours without any minimum, and highest the one with all minimums in force.
	lowest := s.decideFromFacts(newFacts(p.withoutMinHours(), usual)).Decision
	highest := lowest
	if len(p.MinHours) > 0 {
		highest = s.decideFromFacts(newFacts(p.withMinimumsAllWeek(), usual)).Decision
	}
	d.Overrides.Manifest, d.Overrides.ManifestLimits = highest.manifestSize()
	current, recommended := lowest.lastingSizes()
	d.Overrides.MeanCurrent, d.Overrides.MeanRecommended = current, f.meanOverWeek(recommended)
	if h.followsMinimums() {
		d.Overrides.MeanCurrent = f.meanOverWeek(current)
	}
	if sizeAtThisHour, _ := d.manifestSize(); sizeAtThisHour != d.Overrides.Manifest {
		d.Reasons = append(d.Reasons, Reason{reason.ManifestSize, "an export keeps the policy's minimum for other hours and leaves out a pin that ends, so it has " +
			Amount(size.CPU, d.Overrides.Manifest.CPUMillis) + " and " + Amount(size.Memory, d.Overrides.Manifest.MemoryBytes)})
	}
}

// withMinimumsAllWeek returns a copy of the policy in which each minimum for certain hours is always in force.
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

// manifestSize returns the size that this decision allows in a manifest: the recommended size without temporary CPU, cut to the largest
// change that the policy allows at once. A resource keeps its current amount if it has no recommendation, or if its change is withheld: the
// policy forbids it, or the data are in doubt.
func (d *Decision) manifestSize() (size.Size, size.Limits) {
	current, requests := d.lastingSizes()
	currentLimits, limits := d.CurrentLimits, d.RecommendedLimits
	if d.Lasting != (LastingCPU{}) {
		currentLimits.CPUMillis, limits.CPUMillis = d.Lasting.Current.LimitMillis, d.Lasting.Recommended.LimitMillis
	}
	if d.Partial != (size.Size{}) {
		requests, limits = d.Partial, d.PartialLimits
	}
	// Change serves here only to pair the requests with their limits.
	kept := Change{Size: current, Limits: currentLimits}
	manifest := Change{Size: requests, Limits: limits}
	for _, r := range size.Resources {
		if d.Withheld[r] || requests.Get(r) == 0 {
			manifest.setAmount(r, kept.amount(r))
		}
	}
	return manifest.Size, manifest.Limits
}

// followsMinimums reports whether an agent has raised the service for a minimum for certain hours within the Window. The current size then
// rises and falls with those hours too, so a report needs its mean as well.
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

// meanOverWeek returns the mean size over a week of a service that has the usual size, except while a minimum for certain hours is higher.
func (f *facts) meanOverWeek(usual size.Size) (mean size.Size) {
	if len(f.policy.MinHours) == 0 {
		return usual
	}
	var sums [3]float64
	begin := time.Date(2026, time.January, 5, 0, 0, 0, 0, time.UTC) // Any week would do, but the mean should not move with the clock.
	// Each round covers the time until the next minimum begins or ends.
	for from, end := begin, begin.Add(week); from.Before(end); {
		inForce, until := usual, end
		for _, minimum := range f.policy.MinHours {
			nextChange := minimum.Hours.next(from)
			if minimum.Hours.Contain(from) {
				inForce, nextChange = larger(inForce, minimum.Size), cmp.Or(minimum.Hours.end(from), end)
			}
			until = slices.MinFunc([]time.Time{until, nextChange}, time.Time.Compare)
		}
		for _, r := range size.Resources {
			sums[r] += float64(inForce.Get(r)) * until.Sub(from).Hours() / week.Hours()
		}
		from = until
	}
	mean = usual
	for _, r := range size.Resources {
		if f.mayOverride(r) && usual.Get(r) > 0 {
			mean.Set(r, int64(math.Round(sums[r])))
		}
	}
	return mean
}
