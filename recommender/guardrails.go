package recommender

import (
	"cmp"
	"fmt"
	"math"
	"slices"
	"time"

	"github.com/tidemark-project/tidemark/recommender/reason"
	"github.com/tidemark-project/tidemark/recommender/size"
)

// guardrail says why a resource must stay as it is for now, or nothing. It is asked about resources that would change.
type guardrail struct {
	holds        func(d *draft, r size.Resource) Reason
	delays       func(d *draft, r size.Resource) (why Reason, end time.Time) // instead of holds, if time alone ends the wait
	passesRescue bool                                                        // it does not hold back a lasting raise that the service cannot wait for
	passesSurge  bool                                                        // it does not hold back temporary CPU, in either direction
	passesPlan   bool                                                        // it does not hold back what a pin or a minimum for certain hours asks for
}

// passes reports whether the guardrail is not asked about the recommended change of a resource.
func (g guardrail) passes(d *draft, r size.Resource) bool {
	switch {
	case g.passesRescue && d.isRescue(r):
		return true
	case g.passesSurge && d.isSurge(r):
		return true
	default:
		return g.passesPlan && d.isPlanned(r)
	}
}

func (g guardrail) ask(d *draft, r size.Resource) (why Reason, end time.Time) {
	if g.delays != nil {
		return g.delays(d, r)
	}
	return g.holds(d, r), time.Time{}
}

// applyGuardrails sets the target: what the guardrails let pass of the recommended change.
func (d *draft) applyGuardrails(guardrails []guardrail) {
	target := d.Recommended
	for _, r := range size.Resources {
		for _, guardrail := range guardrails {
			if !d.changes(r) || guardrail.passes(d, r) {
				continue
			}
			if why, end := guardrail.ask(d, r); why.Code != "" {
				d.addHold(r, why)
				for _, held := range d.policy.movingWith(r) {
					target.Set(held, d.Current.Get(held))
					d.holdBack(held, why, end)
					d.heldBy[held] = cmp.Or(d.heldBy[held], why)
					// An autoscaler goes by the request, and must not keep a throttled service from a higher limit.
					leavesLimit := why.Code == reason.Autoscaled && d.temporaryLimit > d.CurrentLimits.CPUMillis
					d.isLimitHeld[held] = d.isLimitHeld[held] || !leavesLimit
				}
			}
		}
	}
	target = d.withinRange(target)
	d.Target = d.largestChange(target)
	d.TargetLimits = d.limitsFor(d.Target)
	if d.Target != target {
		why := Reason{reason.LargestChange, "the policy allows a part of the change at once; " +
			"if it is applied on " + Date(d.history.Now) + ", the next may follow on " + Date(d.nextPart(target))}
		d.held = append(d.held, why)
		for _, r := range size.Resources {
			if has := d.Current.Get(r); d.Target.Get(r) == has && target.Get(r) != has { // The next size changes only the other resource.
				d.Verdicts[r].recordObstacle(why, time.Time{})
			}
			if d.Target.Get(r) > target.Get(r) {
				d.listFloor(r, d.Target.Get(r), why, time.Time{})
			}
		}
	}
	if d.IsUrgent() || len(d.held) == 0 { // beside an urgent raise it matters little what is held back
		d.Reasons = append(d.Reasons, d.held...)
		return
	}
	d.Reasons = append(d.held, d.Reasons...)
	if d.State != StateLimited {
		d.State = StateHeld
	}
}

// addHold notes why the change of a resource is held back. What keeps a service from relief weighs most, and so comes first: for an OOM
// kill, people need to read why memory stays, and not why CPU does.
func (d *draft) addHold(r size.Resource, why Reason) {
	isShort := d.highestFloor(r, func(f *Floor) bool { return f.Urgent || reason.Risk(f.Cause.Code) != "" }) != nil
	isFirstHold := d.heldBy[r].Code == ""
	lacksRelief := isShort && d.raises(r)
	if lacksRelief && isFirstHold {
		d.held = slices.Insert(slices.DeleteFunc(d.held, func(other Reason) bool { return other == why }), 0, why)
	} else if !slices.Contains(d.held, why) { // A mode or a wrong setting is the same for several resources.
		d.held = append(d.held, why)
	}
}

func unknownSize(d *draft, r size.Resource) Reason {
	switch {
	case d.Current.Get(r) > 0:
		return Reason{}
	case r == size.Replicas:
		return Reason{reason.SizeUnknown, "current number of replicas is unknown, and stays until a source reports it"}
	case !d.history.Limits.Known:
		return Reason{reason.SizeUnknown, fmt.Sprintf("current %s request is unknown, and stays until a source reports it", r)}
	case d.policy.SetMissingRequests:
		return Reason{}
	default:
		return Reason{reason.NoRequest, fmt.Sprintf("its container has no %s request: add one, or write set_missing_requests: true in its policy", r)}
	}
}

// neededMemory lets no maximum take away what a service needs.
func neededMemory(d *draft, r size.Resource) Reason {
	if r != size.Memory || d.raises(r) {
		return Reason{}
	}
	if d.Recommended.MemoryBytes >= d.Need.MemoryBytes {
		return Reason{}
	}
	return Reason{reason.MemoryNeeded, fmt.Sprintf("%s, and it needs %s: it is not scaled down until it needs no more than that maximum",
		d.policy.describeMax(r, d.Recommended.MemoryBytes), Amount(r, d.Need.MemoryBytes))}
}

func mode(d *draft, r size.Resource) Reason {
	if d.changeOverrulesTeam(r) && d.forbiddingMode(d.policy.Central, r) == "" {
		return Reason{}
	}
	if code := d.forbiddingMode(d.policy, r); code != "" {
		return Reason{code, d.policy.describeMode(r)}
	}
	return Reason{}
}

// forbiddingMode returns the code of a policy's mode if that forbids the recommended change of a resource, or else "".
func (d *draft) forbiddingMode(p *Policy, r size.Resource) string {
	switch mode := p.Modes.Of(r); {
	case r == size.CPU && d.returnsLoan(): // That is no scale-down, and only ends a change of ours.
		return ""
	case mode == ModeOff:
		return reason.Off
	case mode == ModeObserveOnly:
		return reason.ObserveOnly
	case mode != ModeUpOnly, d.raises(r):
		return ""
	case d.endsPlan(r) && d.hasMinimumEnded(r): // A mistaken minimum could never be taken back.
		return ""
	case d.endsPlan(r) && d.endCode(r) == reason.RolledBack: // Nor could the raises for a bad release.
		return ""
	case p.ModeMessages[r] != "" && d.endsPlan(r): // Nobody chose the mode, and each pin would stay for good.
		return ""
	default:
		return reason.UpOnly
	}
}

func coolDown(d *draft, r size.Resource) (Reason, time.Time) {
	until := d.coolDownEnd(r, byDirection(d, r, d.policy.CoolDown))
	if !d.history.Now.Before(until) {
		return Reason{}, time.Time{}
	}
	end := d.earliest(r, until)
	return Reason{reason.CoolDown, fmt.Sprintf("%s may change again on %s", r, Date(end))}, end
}

func (f *facts) coolDownEnd(r size.Resource, length time.Duration) time.Time {
	lastResize := func(r size.Resource) time.Time { return lastOf(f.history.unplannedResizes(r)) }
	last := lastResize(r)
	if r != size.Replicas && !f.followsLoad(size.CPU) && !f.followsLoad(size.Memory) { // a change of CPU or of memory restarts the service
		last = later(lastResize(size.CPU), lastResize(size.Memory))
	}
	if r == size.Memory && f.memoryMayAwaitRelease() {
		last = lastResize(r) // Running pods get the CPU of the same change at once, which must not hold back its memory.
	}
	if last.IsZero() || f.followsLoad(r) {
		return time.Time{}
	}
	return last.Add(length)
}

func hours(d *draft, r size.Resource) (Reason, time.Time) {
	allowed := slices.ContainsFunc(d.policy.LowerHours, func(h Hours) bool { return h.Contain(d.history.Now) })
	isRestricted := len(d.policy.LowerHours) > 0 && !allowed
	if !isRestricted || d.raises(r) {
		return Reason{}, time.Time{}
	}
	end := d.earliest(r, d.history.Now)
	return Reason{reason.OutsideHours, fmt.Sprintf("the policy allows a scale-down of %s only at certain hours, next on %s", r, Date(end))}, end
}

// earliest returns the first full minute from t on at which the cool-down and the hours allow the recommended change. Messages name
// that time, so that they promise none at which the next guardrail takes over.
func (d *draft) earliest(r size.Resource, t time.Time) time.Time {
	switch {
	case d.isUrgent(r), d.isPlanned(r):
		return nextMinute(t)
	case d.raises(r):
		return nextMinute(later(t, d.coolDownEnd(r, d.policy.CoolDown.Up)))
	default:
		return d.earliestScaleDown(r, t)
	}
}

// earliestScaleDown is like earliest, for a scale-down.
func (f *facts) earliestScaleDown(r size.Resource, t time.Time) time.Time {
	t = nextMinute(later(t, f.coolDownEnd(r, f.policy.CoolDown.Down)))
	if len(f.policy.LowerHours) == 0 {
		return t
	}
	var starts []time.Time
	for _, hours := range f.policy.LowerHours {
		starts = append(starts, hours.next(t))
	}
	return slices.MinFunc(starts, time.Time.Compare)
}

func nextMinute(t time.Time) time.Time { return t.Add(time.Minute - 1).Truncate(time.Minute) }

// nextPart returns when a change that is made in parts continues, if the target is applied now.
func (d *draft) nextPart(whole size.Size) time.Time {
	var times []time.Time
	for _, r := range size.Resources {
		if d.Target.Get(r) != whole.Get(r) {
			times = append(times, d.earliest(r, d.history.Now.Add(byDirection(d, r, d.policy.CoolDown))))
		}
	}
	return slices.MinFunc(times, time.Time.Compare)
}

func later(a, b time.Time) time.Time {
	if a.After(b) {
		return a
	}
	return b
}

// byDirection returns the value for the direction in which the resource would change.
func byDirection[T any](d *draft, r size.Resource, values Directions[T]) T {
	if d.raises(r) {
		return values.Up
	}
	return values.Down
}

// largestChange returns as much of the way to the target as the policy allows at once. One step is always allowed, as a
// service could else never change. A rescue and a planned change are made at once.
func (d *draft) largestChange(target size.Size) size.Size {
	goal, near := target, span{}
	for _, r := range size.Resources {
		current, wanted := d.Current.Get(r), target.Get(r)
		lower, higher := d.policy.neighbours(r, current)
		switch share := byDirection(d, r, d.policy.MaxChange); {
		case share == 0, current == 0, d.isUrgent(r), d.isSurge(r), d.isPlanned(r):
		case wanted > current:
			goal.Set(r, min(wanted, max(higher, int64(float64(current)*(1+share)))))
		case wanted < current:
			goal.Set(r, max(wanted, min(lower, int64(math.Ceil(float64(current)*(1-share))))))
		}
		near.low.Set(r, min(current, goal.Get(r)))
		near.high.Set(r, max(current, goal.Get(r)))
	}
	target.Replicas = goal.Replicas
	if goal == target {
		return target
	}
	// Coupled, there may be no size on the way. Then it is the next one that has enough, or the whole change.
	for _, within := range []span{near, d.policy.bounds()} {
		part := d.policy.fit(goal, d.Current, within)
		part.Replicas = goal.Replicas
		if part.CPUMillis != d.Current.CPUMillis || part.MemoryBytes != d.Current.MemoryBytes {
			return part
		}
	}
	return target
}
