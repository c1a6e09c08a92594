package recommender

import (
	"cmp"
	"slices"
	"sort"
	"time"

	"github.com/tidemark-project/tidemark/recommender/reason"
	"github.com/tidemark-project/tidemark/recommender/size"
)

// CPU has a lasting part, and may have a temporary one on top. While it has that, every change of CPU is temporary, and none goes
// below the lasting part. Cool-downs, probation and backoffs see only the lasting sizes.

// CPU is the request and the limit of a replica. A limit of 0 is none, or unknown.
type CPU struct{ RequestMillis, LimitMillis int64 }

func cpuOf(s size.Size, limits size.Limits) CPU { return CPU{s.CPUMillis, limits.CPUMillis} }

func (c CPU) capacity() int64 { return cmp.Or(c.LimitMillis, c.RequestMillis) }

func (c *Change) cpu() CPU { return cpuOf(c.Size, c.Limits) }

func (c CPU) exceeds(other CPU) bool {
	return c.RequestMillis > other.RequestMillis || c.LimitMillis > other.LimitMillis
}

func (c CPU) atLeast(other CPU) CPU {
	return CPU{max(c.RequestMillis, other.RequestMillis), max(c.LimitMillis, other.LimitMillis)}
}

// atMost also takes over whether there is a limit at all.
func (c CPU) atMost(other CPU) CPU {
	return CPU{min(c.RequestMillis, other.RequestMillis), min(cmp.Or(c.LimitMillis, other.LimitMillis), other.LimitMillis)}
}

// amountFor returns the amount that a floor compares with.
func (c CPU) amountFor(floor *Floor) int64 {
	if floor.Limit {
		return c.capacity()
	}
	return c.RequestMillis
}

// LastingCPU is the CPU of a decision without its temporary part. It is what belongs in templates and reports.
type LastingCPU struct{ Current, Recommended, Target CPU }

// withoutTemporaryCPU returns the changes with their lasting CPU.
func withoutTemporaryCPU(changes []Change) []Change {
	if !slices.ContainsFunc(changes, func(c Change) bool { return c.LastingCPU != CPU{} }) {
		return changes
	}
	var had, lasting CPU
	changes = slices.Clone(changes)
	for i := range changes {
		c := &changes[i]
		if c.cpu() != had {
			had, lasting = c.cpu(), cmp.Or(c.LastingCPU, c.cpu()).atMost(c.cpu())
		}
		c.Size.CPUMillis, c.Limits.CPUMillis = lasting.RequestMillis, lasting.LimitMillis
	}
	return changes
}

// lastingChanges returns the Changes with their lasting CPU.
func (h *History) lastingChanges() []Change {
	if h.lasting == nil {
		return withoutTemporaryCPU(h.Changes)
	}
	return h.lasting
}

// changesDuring returns the range of the Changes that were in force at some moment from one time until another.
func (h *History) changesDuring(begin, end time.Time) (first, after int) {
	first = max(0, sort.Search(len(h.Changes), func(i int) bool { return h.Changes[i].Time.After(begin) })-1)
	after = sort.Search(len(h.Changes), func(i int) bool { return !h.Changes[i].Time.Before(end) })
	return first, min(len(h.Changes), max(first+1, after))
}

// hadTemporaryCPU reports whether a part of the CPU was temporary at some moment from one time until another.
func (h *History) hadTemporaryCPU(begin, end time.Time) bool {
	first, after := h.changesDuring(begin, end)
	return !slices.EqualFunc(h.Changes[first:after], h.lastingChanges()[first:after], func(a, b Change) bool { return a.cpu() == b.cpu() })
}

// growthTime is how long the rule has to ask for more CPU until that is lasting, although the service has temporary CPU.
const growthTime = day

// allowsTemporaryCPU reports whether CPU can be added for a while and taken back without harm.
func (f *facts) allowsTemporaryCPU() bool {
	h, p := f.history, f.policy
	switch {
	case h.Pods.SlowCPUResize: // Each step would restart the container.
		return false
	case p.relatesResources(): // Memory would follow, and that cannot be taken back as easily.
		return false
	case p.Signals.CPU == ModeObserveOnly:
		return false
	case !f.ruleSizes(size.CPU), h.Current.CPUMillis <= 0:
		return false
	case h.Pods.Known, h.hadTemporaryCPU(h.Now, h.Now):
		return true
	default: // A service outside Kubernetes opts in by sending the signals of CPU.
		return slices.ContainsFunc(h.Trouble, func(t Trouble) bool { return t.Kind.IsCPU() && h.Now.Sub(t.Time) < Window })
	}
}

// findLastingCPU decides whether the service can get temporary CPU, and how much of its present CPU is lasting. What it has had
// throughout the last 8 days is no surge any more, and neither is what it has grown to need.
func (f *facts) findLastingCPU() {
	h, p := f.history, f.policy
	current := cpuOf(h.Current, h.Limits)
	f.isElastic = f.allowsTemporaryCPU() && f.exactPin(size.CPU) == nil
	f.lastingCPU, f.lastingRule = current, f.rule
	if !f.isElastic || !h.hadTemporaryCPU(h.Now, h.Now) {
		return
	}
	first, after := h.changesDuring(h.Now.Add(-Window), h.Now)
	for _, change := range h.Changes[first:after] {
		f.lastingCPU = change.cpu().atMost(f.lastingCPU)
	}
	f.lastingCPU = f.lastingCPU.atLeast(h.lasting[len(h.lasting)-1].cpu()).atMost(current)
	if f.requestFollowsLoad() {
		f.lastingCPU = f.underLastingLimit(current.RequestMillis)
	}
	// A rule keeps a size that is just enough, but would choose one with more headroom. That difference would never be given back.
	f.lastingRule = p.Rule.Need(f.lastingHistory())
	if grown := f.grownCPU().atMost(current); grown.exceeds(f.lastingCPU) {
		f.lastingCPU = grown
		f.lastingRule = p.Rule.Need(f.lastingHistory())
	}
	if f.lastingRule.Size.CPUMillis == f.lastingCPU.RequestMillis {
		f.rule = f.lastingRule
	}
}

// grownCPU returns the lasting CPU with what the rule has asked for throughout the last day. While a service has temporary CPU, no
// lasting raise is made. Without this, one whose load has grown for good would stay in its surge, and its new pods would be scheduled
// by a size that is too small.
func (f *facts) grownCPU() CPU {
	const samples = 4 // A rule looks back for days, so it changes little within six hours.
	lasting, asked := f.lastingCPU, f.lastingRule.Size.CPUMillis
	if f.followsLoad(size.CPU) {
		return lasting // What such a rule asks for is temporary by its nature.
	}
	for i := samples; i > 0 && asked > lasting.RequestMillis; i-- {
		earlier := f.lastingHistory().until(f.history.Now.Add(-growthTime * time.Duration(i) / samples))
		asked = min(asked, f.policy.Rule.Need(earlier).Size.CPUMillis)
	}
	if asked <= lasting.RequestMillis {
		return lasting
	}
	grown := CPU{RequestMillis: f.policy.roundUp(size.CPU, asked), LimitMillis: lasting.LimitMillis}
	if !f.keepsLimit(size.CPU) || grown.RequestMillis >= lasting.LimitMillis {
		grown.LimitMillis = ceilDiv(grown.RequestMillis*lasting.LimitMillis, lasting.RequestMillis)
	}
	return grown
}

// until returns the history as far as a rule could see it at an earlier time. It keeps the current size.
func (h *History) until(end time.Time) *History {
	earlier := *h
	earlier.Now, earlier.Usage = end, h.Usage[:len(h.Usage)-len(h.Since(end))]
	return &earlier
}

// lastingHistory returns the history as if the service had only its lasting CPU now.
func (f *facts) lastingHistory() *History {
	h := *f.history
	h.Current, h.Limits.CPUMillis = f.lastingSize(), f.lastingCPU.LimitMillis
	return &h
}

// underLastingLimit returns the lasting CPU with a request that follows the load, as far as that fits under the lasting limit.
func (f *facts) underLastingLimit(request int64) CPU {
	limit := f.lastingCPU.LimitMillis
	if limit > 0 && request >= limit {
		return f.lastingCPU
	}
	return CPU{request, limit}
}

func (f *facts) hasTemporaryCPU() bool {
	return f.lastingCPU != cpuOf(f.history.Current, f.history.Limits)
}

func (f *facts) hasTemporaryLimit() bool {
	return !f.history.unlimited(size.CPU) && f.lastingCPU.capacity() < f.history.capacity(size.CPU)
}

// lastingSize returns the current size without temporary CPU.
func (f *facts) lastingSize() size.Size {
	lasting := f.history.Current
	lasting.CPUMillis = f.lastingCPU.RequestMillis
	return lasting
}

// beforeSurge ends the giving back of temporary CPU at the lasting size. Anything less is a scale-down, which follows on its own.
func beforeSurge(f *facts) []Floor {
	mayLowerRequest := f.requestFollowsLoad() && cmp.Or(f.modesInForce().CPU, ModeEnforce) == ModeEnforce // Otherwise it would hold the limit back too.
	if !f.hasTemporaryCPU() || mayLowerRequest {
		return nil
	}
	return []Floor{{Resource: size.CPU, Amount: f.lastingCPU.RequestMillis, Cause: Reason{reason.LastingCPU, "it keeps the CPU that it had before the surge"}}}
}

// withoutLoan returns the facts and floors of a service that has temporary CPU under a mode that lends none. It returns all of that
// first, whether or not its surge is over, as no later target could.
func (f *facts) withoutLoan(floors []Floor) (*facts, []Floor) {
	mode := f.modesInForce().CPU
	if !f.hasTemporaryCPU() || (mode != ModeOff && mode != ModeObserveOnly) {
		return f, floors
	}
	returning := *f
	returning.rule.Size.CPUMillis = f.lastingCPU.RequestMillis
	floors = slices.DeleteFunc(floors, func(floor Floor) bool { return floor.Resource == size.CPU && floor.Cause.Code != reason.LastingCPU })
	return &returning, floors
}

// returnsLoan reports whether the recommended change of CPU only gives back some of what is temporary.
func (d *draft) returnsLoan() bool {
	return d.hasTemporaryCPU() && !d.raises(size.CPU) && d.Recommended.CPUMillis >= d.lastingCPU.RequestMillis
}

// isSurging reports whether the service has temporary CPU, or a floor asks for some.
func (d *draft) isSurging() bool {
	return d.hasTemporaryCPU() || d.highestFloor(size.CPU, func(f *Floor) bool { return f.Temporary && d.asksForMore(f) }) != nil
}

// isTemporary reports whether the recommended change of a resource is temporary: see [Adjustment].
func (d *draft) isTemporary(r size.Resource) bool {
	switch {
	case r != size.CPU:
		return false
	case d.requestFollowsLoad():
		return true
	case d.Recommended.CPUMillis < d.lastingCPU.RequestMillis:
		return false
	case d.isSurging():
		return true
	case d.planCause(r) == reason.TeamMinimum: // It has no end, so new pods need it too.
		return false
	default:
		return d.isElastic && d.followsLoad(r)
	}
}

// findTemporaryLimit notes what the floors ask of a CPU limit that moves without its request.
func (d *draft) findTemporaryLimit() {
	if !d.keepsLimit(size.CPU) || !d.isSurging() {
		return
	}
	current := d.CurrentLimits.CPUMillis
	d.temporaryLimit = max(d.lastingCPU.LimitMillis, d.neededLimits.CPUMillis)
	for _, floor := range d.Floors {
		switch {
		case floor.Resource != size.CPU:
		case floor.kind == kindHold && floor.Temporary:
			d.temporaryLimit = max(d.temporaryLimit, current)
		case floor.Limit && floor.Amount > d.lastingCPU.LimitMillis:
			d.temporaryLimit = max(d.temporaryLimit, min(current, d.policy.roundUp(size.CPU, floor.Amount)))
			d.expireAt(floor.End)
		}
	}
}

// withoutSurge returns the facts and floors of the service as if it had its lasting CPU, and could get no temporary CPU.
func (f *facts) withoutSurge(floors []Floor) (*facts, []Floor) {
	lasting := *f
	lasting.history, lasting.rule, lasting.isElastic = f.lastingHistory(), f.lastingRule, false
	floors = slices.Clone(floors)
	for i := range floors {
		if floor := &floors[i]; floor.Temporary {
			floor.Amount = min(floor.Amount, f.lastingCPU.amountFor(floor))
		}
	}
	return &lasting, floors
}

// noteLasting says which part of the decision is lasting, given the decision without the surge.
func (d *draft) noteLasting(without *Decision) {
	target := cpuOf(d.Target, d.TargetLimits)
	d.Lasting = LastingCPU{Current: d.lastingCPU, Recommended: cpuOf(without.Recommended, without.RecommendedLimits), Target: d.lastingCPU.atMost(target)}
	switch {
	case d.requestFollowsLoad():
		d.Lasting.Target = d.underLastingLimit(target.RequestMillis)
	case !d.hasTemporaryCPU() && !d.followsLoad(size.CPU):
		d.Lasting.Target = cpuOf(without.Target, without.TargetLimits).atLeast(d.lastingCPU).atMost(target)
	}
	d.Provisional, d.Partial, d.PartialLimits = without.Provisional, without.Partial, without.PartialLimits
	// A surge stays one even if a lasting raise covers it, or else it would queue among OOM kills.
	isUrgentSurge := d.isUrgent(size.CPU) && !d.isRescue(size.CPU)
	if !isUrgentSurge && d.Lasting == (LastingCPU{cpuOf(d.Current, d.CurrentLimits), cpuOf(d.Recommended, d.RecommendedLimits), target}) {
		d.Lasting, d.Adjustments[size.CPU].Temporary = LastingCPU{}, d.requestFollowsLoad() && d.changes(size.CPU)
	}
	d.keepInPlace()
}

// keepInPlace forbids restarts if the target changes nothing but temporary CPU. That also stops agents that read no adjustments.
func (d *Decision) keepInPlace() {
	changesNothingLasting := d.Lasting.Target == d.Lasting.Current && d.Target.MemoryBytes == d.Current.MemoryBytes
	if d.Adjustment(size.CPU).Temporary && changesNothingLasting {
		d.Disruption = DisruptionNone
	}
}
