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

// This file has the stage of Decide that turns the recommended size into the target, which agents apply now. A guardrail is a check that
// can hold back the change of a resource: for example, a service should shrink from 2Gi to 1Gi, but was resized an hour ago and is in its
// cool-down. The list of all guardrails is in decide.go.
//
// applyGuardrails starts with the recommended size, and takes three steps:
//  1. It checks each resource against each guardrail. A resource to which a guardrail objects keeps its current amount.
//  2. It cuts the remaining change to what the policy allows at once (limitToMaxChange). With at most 25 %, 2Gi falls only to 1.5Gi.
//  3. It adds the reasons for all that it has held back, and sets the state of the decision.
//
// An objection is recorded for several readers. addHold lists its message in d.held, which becomes a part of the reasons. holdBack notes it
// in the resource's verdict, the short explanation for people. d.heldBy keeps the first objection for each resource, and d.isLimitHeld says
// that the limit has to stay as well as the request.
//
// The draft d is the decision while it is being computed. A floor is the least that the service should have for one cause. A pin is a size
// that a person has chosen, and pins and minimums together are overrides. Temporary CPU is added for a surge of load and then given back.

// guardrail is one check of a recommended change. It has either holds or delays, which return the zero Reason if the change may be made.
// They are called only for resources that would change.
type guardrail struct {
	holds  func(d *draft, r size.Resource) Reason
	delays func(d *draft, r size.Resource) (why Reason, end time.Time) // for a wait that time alone ends

	// These say which changes the guardrail does not hold back.
	exemptsRescue   bool // an urgent and lasting raise, such as after an OOM kill
	exemptsSurge    bool // temporary CPU for a surge of load, and its return
	exemptsOverride bool // what a pin or a minimum asks for
}

// exempts reports whether the recommended change of a resource is exempt from the guardrail.
func (g guardrail) exempts(d *draft, r size.Resource) bool {
	switch {
	case g.exemptsRescue && d.isRescue(r):
		return true
	case g.exemptsSurge && d.isSurge(r):
		return true
	default:
		return g.exemptsOverride && d.followsOverride(r)
	}
}

func (g guardrail) check(d *draft, r size.Resource) (why Reason, end time.Time) {
	if g.delays != nil {
		return g.delays(d, r)
	}
	return g.holds(d, r), time.Time{}
}

// applyGuardrails sets the target to the part of the recommended change that the guardrails and Policy.MaxChange allow.
func (d *draft) applyGuardrails(guardrails []guardrail) {
	target := d.Recommended
	var objections [3]int // by resource
	for _, r := range size.Resources {
		for _, guardrail := range guardrails {
			if !d.changes(r) || guardrail.exempts(d, r) {
				continue
			}
			if why, end := guardrail.check(d, r); why.Code != "" {
				d.addHold(r, why)
				// If the policy couples CPU and memory, holding one of them holds the other too.
				for _, held := range d.policy.movingWith(r) {
					target.Set(held, d.Current.Get(held))
					d.holdBack(held, why, end)
					d.heldBy[held] = cmp.Or(d.heldBy[held], why)
					objections[held]++
					// An autoscaler compares usage with the request, and ignores the limit. So a hold for the autoscaler must not keep a
					// throttled service from getting a higher limit.
					leavesLimit := why.Code == reason.Autoscaled && d.temporaryLimit > d.CurrentLimits.CPUMillis
					d.isLimitHeld[held] = d.isLimitHeld[held] || !leavesLimit
				}
			}
		}
	}
	if objections[size.CPU] == 1 && d.heldBy[size.CPU].Code == reason.Autoscaled {
		target = d.withRaiseThatSuitsAutoscaler(target)
	}
	// If only one of CPU and memory is held, a scale-down of the other may break the policy's range of memory per core, and is held too.
	target = d.holdForMemoryPerCore(target)
	d.Target = d.limitToMaxChange(target)
	d.TargetLimits = d.limitsFor(d.Target)
	if d.Target != target {
		why := Reason{reason.LargestChange, "the policy allows a part of the change at once; " +
			"if it is applied on " + Date(d.history.Now) + ", the next may follow on " + Date(d.nextPartTime(target))}
		d.held = append(d.held, why)
		for _, r := range size.Resources {
			if current := d.Current.Get(r); d.Target.Get(r) == current && target.Get(r) != current {
				// This resource should change, but the first part of the change moves only the other one.
				d.Verdicts[r].recordObstacle(why, time.Time{})
			}
			if d.risesOnTheWay(r) {
				d.Adjustments[r] = Adjustment{Cause: reason.PolicySize}
			}
			if d.Target.Get(r) > target.Get(r) {
				// Show among the floors why the request stays above the recommended one.
				d.listFloor(r, d.Target.Get(r), why, time.Time{})
			}
		}
	}
	if d.IsUrgent() || len(d.held) == 0 { // Beside an urgent raise, what is held back matters little.
		d.Reasons = append(d.Reasons, d.held...)
		return
	}
	d.Reasons = append(d.held, d.Reasons...)
	if d.State != StateLimited {
		d.State = StateHeld
	}
}

// risesOnTheWay reports whether the target raises a resource although no raise is recommended. Under a policy that couples CPU and memory,
// the first part of a scale-down of one may be a size with more of the other.
func (d *draft) risesOnTheWay(r size.Resource) bool {
	return d.Target.Get(r) > d.Current.Get(r) && !d.raises(r)
}

// addHold records why the change of a resource is held back. A reason that keeps a suffering service from its raise is put first: after an
// OOM kill, people need to read why memory stays, and not why CPU does.
func (d *draft) addHold(r size.Resource, why Reason) {
	isShort := d.highestFloor(r, func(f *Floor) bool { return f.Urgent || reason.Risk(f.Cause.Code) != "" }) != nil
	isFirstHold := d.heldBy[r].Code == ""
	holdsNeededRaise := isShort && d.raises(r)
	if holdsNeededRaise && isFirstHold {
		d.held = slices.Insert(slices.DeleteFunc(d.held, func(other Reason) bool { return other == why }), 0, why)
	} else if !slices.Contains(d.held, why) { // A mode or a wrong setting is the same for several resources.
		d.held = append(d.held, why)
	}
}

// unknownSize holds a resource whose current amount is unknown. It also holds one that has no request, unless the policy allows adding one.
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

// neededMemory holds a scale-down of memory to less than the service needs, which the policy's maximum would otherwise cause.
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

// forbiddenByMode holds a change that the policy's mode for the resource forbids. A pin overrules a mode that only the service's team has
// set, so a change for a pin is checked against Central, the policy without the team's settings.
func forbiddenByMode(d *draft, r size.Resource) Reason {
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
	case r == size.CPU && d.returnsTemporaryCPU(): // Returning temporary CPU only ends a change of Tidemark's, so it is no scale-down.
		return ""
	case mode == ModeOff:
		return reason.Off
	case mode == ModeObserveOnly:
		return reason.ObserveOnly
	case mode != ModeUpOnly, d.raises(r):
		return ""
	// What is left is a scale-down under up-only. Three kinds of revert to an earlier size are allowed even so.
	case d.isReverting(r) && d.hasTeamMinimumEnded(r): // Otherwise a team could never take back a mistaken minimum.
		return ""
	case d.isReverting(r) && d.endCode(r) == reason.RolledBack: // Otherwise the raises for a bad release would outlast it.
		return ""
	case p.ModeMessages[r] != "" && d.isReverting(r): // The mode is only a default, and each pin would otherwise stay for good.
		return ""
	default:
		return reason.UpOnly
	}
}

// coolDown delays a change until the policy's cool-down since the last resize is over.
func coolDown(d *draft, r size.Resource) (Reason, time.Time) {
	until := d.coolDownEnd(r, byDirection(d, r, d.policy.CoolDown))
	if !d.history.Now.Before(until) {
		return Reason{}, time.Time{}
	}
	end := d.earliestChange(r, until)
	return Reason{reason.CoolDown, fmt.Sprintf("%s may change again on %s", r, Date(end))}, end
}

// coolDownEnd returns when a cool-down of the given length ends for a resource, or the zero time if it has none. Resizes for a pin or a
// minimum start no cool-down.
func (f *facts) coolDownEnd(r size.Resource, length time.Duration) time.Time {
	lastResize := func(r size.Resource) time.Time { return lastOf(f.history.resizesWithoutOverrides(r)) }
	last := lastResize(r)
	if r != size.Replicas && !f.followsLoad(size.CPU) && !f.followsLoad(size.Memory) {
		// A change of either CPU or memory may restart the service, so the two share one cool-down.
		last = later(lastResize(size.CPU), lastResize(size.Memory))
	}
	if r == size.Memory && (f.resizesCPUInPlace() || f.memoryMayAwaitRelease()) {
		// CPU that is resized in place may change twice a day, and would keep memory waiting for ever. And less memory may have to wait for
		// new pods, while running pods get the CPU of the same change at once. Neither resize of CPU starts a cool-down for the memory.
		last = lastResize(r)
	}
	// A request that follows the load is resized in place many times a day, and so has no cool-down.
	if last.IsZero() || f.followsLoad(r) {
		return time.Time{}
	}
	return last.Add(length)
}

// outsideHours delays a scale-down until the hours at which the policy allows one.
func outsideHours(d *draft, r size.Resource) (Reason, time.Time) {
	allowed := slices.ContainsFunc(d.policy.LowerHours, func(h Hours) bool { return h.Contain(d.history.Now) })
	isRestricted := len(d.policy.LowerHours) > 0 && !allowed
	if !isRestricted || d.raises(r) {
		return Reason{}, time.Time{}
	}
	end := d.earliestChange(r, d.history.Now)
	return Reason{reason.OutsideHours, fmt.Sprintf("the policy allows a scale-down of %s only at certain hours, next on %s", r, Date(end))}, end
}

// earliestChange returns the first full minute from t on at which both the cool-down and the policy's hours allow the recommended change.
// Messages name this time. If each guardrail named its own end, the other one might still hold the change then.
func (d *draft) earliestChange(r size.Resource, t time.Time) time.Time {
	switch {
	case d.isUrgent(r), d.followsOverride(r):
		return nextMinute(t)
	case d.raises(r):
		return nextMinute(later(t, d.coolDownEnd(r, d.policy.CoolDown.Up)))
	default:
		return d.earliestScaleDown(r, t)
	}
}

// earliestScaleDown is like earliestChange, for a scale-down.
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

// nextPartTime returns when a change that is made in parts continues, if the target is applied now.
func (d *draft) nextPartTime(whole size.Size) time.Time {
	var times []time.Time
	for _, r := range size.Resources {
		if d.Target.Get(r) != whole.Get(r) {
			times = append(times, d.earliestChange(r, d.history.Now.Add(byDirection(d, r, d.policy.CoolDown))))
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

// limitToMaxChange returns as much of the change to the target as Policy.MaxChange allows at once. One step is always allowed, or else a
// small service could never change. Urgent raises, temporary CPU and the changes for a pin or a minimum are not limited.
func (d *draft) limitToMaxChange(target size.Size) size.Size {
	// goal is the target cut to the largest change, and near is the range between the current size and the goal.
	goal, near := target, sizeRange{}
	for _, r := range size.Resources {
		current, wanted := d.Current.Get(r), target.Get(r)
		lower, higher := d.policy.neighbours(r, current)
		switch share := byDirection(d, r, d.policy.MaxChange); {
		case share == 0, current == 0, d.isUrgent(r), d.isSurge(r), d.followsOverride(r):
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
	// If the policy couples CPU and memory, no allowed size may lie between the current one and the goal. Then take the next size that
	// covers the goal, or else make the whole change. A resource that the whole change leaves alone stays in a part too, because no guardrail
	// has checked it.
	wide := d.policy.bounds()
	for _, r := range size.Resources {
		if current := d.Current.Get(r); target.Get(r) == current {
			wide.low.Set(r, current)
			wide.high.Set(r, current)
		}
	}
	for _, within := range []sizeRange{near, wide} {
		part := d.policy.fit(goal, d.Current, within)
		for _, r := range size.Resources {
			// An amount that is allowed whole is not rounded again, as it may be a pin's.
			if r == size.Replicas || (goal.Get(r) == target.Get(r) && !d.policy.coupled()) {
				part.Set(r, goal.Get(r))
			}
		}
		if part.CPUMillis != d.Current.CPUMillis || part.MemoryBytes != d.Current.MemoryBytes {
			return part
		}
	}
	return target
}
