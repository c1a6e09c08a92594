package recommender

import (
	"cmp"
	"slices"
	"strings"
	"time"

	"github.com/tidemark-project/tidemark/recommender/reason"
	"github.com/tidemark-project/tidemark/recommender/size"
)

// A decision has many reasons, but people ask only two things about a resource: what calls for a change, and what stands in its way. This
// file picks those two from the finished decision. For example: usage calls for less memory, but a past OOM kill keeps it.
//
// The decision (the draft d) has arrived at these amounts, in this order:
//  1. d.ruleNeed is what the policy's rule computes from the usage alone, say 1 GiB.
//  2. d.Need is that amount raised to the highest floor. A floor is a minimum with a cause of its own: the kill asks for 1.9 GiB, say. A
//     hold is a floor that only forbids a scale-down. Floor.request is the request that satisfies a floor.
//  3. d.Recommended is the need fitted to the sizes that the policy allows, say 2 GiB.
//  4. d.Target is what is applied now. A guardrail, such as a cool-down, may keep it at d.Current, say 4 GiB.
//
// In this example, the Verdict has the low usage as its Cause, the kill as its Floor, and the cool-down as its Obstacle.
//
// An override is a size that a person has asked for: a pin (a chosen size) or a minimum. When it ends, a revert restores the earlier size.

// Verdict says what decides the amount of one resource. It is zero for a resource that simply fits its usage.
type Verdict struct {
	// Cause is what calls for another amount. It is zero if a pin or a minimum keeps the amount whatever the usage is, or if the Obstacle
	// explains everything.
	Cause Finding
	// Obstacle keeps the target from following the cause: a guardrail, a hold, a maximum, or a floor at the present amount.
	Obstacle Finding
	// Floor is the floor at which a scale-down stops, if that is above what the usage calls for.
	Floor Finding
	// Urgent says that the service is short of the resource now.
	Urgent bool
}

// Finding is a reason with the numbers that it is about.
type Finding struct {
	Reason
	// Amount is the number that the reason is about: the usage, the limit that was too low, or a minimum or maximum. It is 0 if there is
	// none.
	Amount int64
	// End is when an obstacle or a pin ends by itself, or zero.
	End time.Time
	// Release names the release that was short of memory, if it matters which one that was.
	Release string
	// IsBarelySeen says that too few of the service's runs were measured. Only the message says how few.
	IsBarelySeen bool
}

// findingOf returns the cause of a floor as a Finding. It uses the short form of the floor's message if there is one.
func (d *draft) findingOf(floor *Floor) Finding {
	found := Finding{Reason: Reason{floor.Cause.Code, cmp.Or(floor.brief, floor.Cause.Message)}, Amount: floor.evidence, Release: floor.release}
	found.IsBarelySeen = floor.lack == lacksRuns
	// During a revert, d.pins holds a pin that the recommender has made itself, and floorPin is the person's pin whose end matters.
	if pin := d.pins[floor.Resource]; pin != nil && found.Code == reason.Pinned {
		found.End = cmp.Or(pin.floorPin, pin).End
	}
	if reason.IsRevert(found.Code) {
		found.Message = d.describeEnd(floor.Resource)
	}
	return found
}

// recordObstacle records what holds the change of a resource back. The first obstacle is kept, unless it will end by itself and the new one
// will not.
func (v *Verdict) recordObstacle(why Reason, end time.Time) {
	// The mode observe-only counts as a delay elsewhere, but only a person can end it.
	endsByItself := func(code string) bool { return reason.OnlyDelays(code) && code != reason.ObserveOnly }
	outlasts := endsByItself(v.Obstacle.Code) && !endsByItself(why.Code)
	if v.Obstacle.Code == "" || outlasts {
		v.Obstacle = Finding{Reason: why, End: end}
	}
}

// verdict returns the Verdict of a resource. It must be called after the guardrails have recorded their obstacle. Its cases are:
//   - The resource rises only because the policy couples it with one that falls in parts.
//   - A raise is recommended.
//   - The service needs a raise, but is at the policy's maximum.
//   - A scale-down is recommended.
//   - No change is recommended, but the service is short of memory and Tidemark cannot help, as when raises have reached their cap.
//   - No change is recommended for any other reason.
func (d *draft) verdict(r size.Resource) Verdict {
	// A shortage that is long ago (isOld) still calls for a raise, but is not reported as urgent.
	isUrgent := d.highestFloor(r, func(f *Floor) bool { return f.Urgent && !f.isOld }) != nil
	staysAsItIs := d.direction(r, d.Target, d.TargetLimits) == 0
	bound := d.limitedBy[r] // the maximum or the cap that gives the service less than it needs, if there is one
	switch {
	case d.risesOnTheWay(r):
		return Verdict{Cause: d.causeFromPolicy(r)}
	case d.raises(r), d.raisesLimitAlone(r):
		return Verdict{Cause: d.causeOfRaise(r), Obstacle: d.Verdicts[r].Obstacle, Urgent: isUrgent}
	case staysAsItIs && bound.Code == reason.PolicyMaximum && d.needsMoreThanItHas(r):
		return Verdict{Cause: d.causeOfNeed(r), Obstacle: bound, Urgent: isUrgent}
	case d.changes(r):
		v := Verdict{Cause: d.causeOfScaleDown(r), Obstacle: d.Verdicts[r].Obstacle}
		isPartial := d.Partial.Get(r) > d.Recommended.Get(r) // The policy allows only a part at once, so no floor is reached yet.
		if v.Cause.Code == needsLess[r] && !isPartial {
			v.Floor = d.floorOfScaleDown(r)
		}
		return v
	case bound.Code != "" && bound.Code != reason.PolicyMaximum:
		// The service is short of memory, and only a person can help. Slow reads that bypass the page cache are the one such case that is
		// not urgent.
		return Verdict{Obstacle: bound, Urgent: bound.Code != reason.DirectReads}
	default:
		return d.verdictOfUnchanged(r)
	}
}

// raisesLimitAlone reports whether a floor raises the limit although the request does not rise, as when the request tracks the recent load
// below a separate limit.
func (d *draft) raisesLimitAlone(r size.Resource) bool {
	return d.limitFloor(r) != nil && d.RecommendedLimits.Get(r) > d.CurrentLimits.Get(r)
}

// needsMoreThanItHas reports whether the service needs a higher request or limit than it has.
func (d *draft) needsMoreThanItHas(r size.Resource) bool {
	return d.Need.Get(r) > d.Current.Get(r) || d.limitFloor(r) != nil
}

// causeOfRaise returns the main cause of a recommended raise: the policy's minimum, a need of the service, or the policy's choice of sizes.
func (d *draft) causeOfRaise(r size.Resource) Finding {
	if !d.raises(r) {
		return d.findingOf(d.limitFloor(r))
	}
	least := d.policy.Min.Get(r)
	// The policy's minimum is the cause if nothing else calls for more, or if it gives more than the need does, even after an OOM kill.
	minimumDecides := !d.needsMoreThanItHas(r) || least > d.policy.roundUp(r, d.Need.Get(r))
	if least > d.Current.Get(r) && minimumDecides {
		return d.minimumFinding(r)
	}
	// If the policy ties CPU to memory, the other resource may call for a much larger size than this one does. The policy is then the
	// cause, unless the raise is urgent: people have to learn of a shortage.
	followsOther := d.policy.relatesResources() && d.Recommended.Get(r) > d.policy.roundUp(r, d.Need.Get(r))
	if d.Adjustments[r].Urgent || (d.needsMoreThanItHas(r) && !followsOther) {
		return d.causeOfNeed(r)
	}
	return d.causeFromPolicy(r)
}

// causeOfNeed returns what calls for more than the service has. A pin or a minimum that decides the amount comes first. Next comes an
// urgent shortage, such as an OOM kill, even if the usage that came with it calls for a little more.
func (d *draft) causeOfNeed(r size.Resource) Finding {
	deciding := d.highestFloor(r, func(f *Floor) bool { return f.Decides && d.asksForMore(f) })
	if deciding != nil && reason.IsOverride(deciding.Cause.Code) {
		return d.findingOf(deciding)
	}
	urgent := d.highestFloor(r, func(f *Floor) bool { return f.Urgent })
	if floor := cmp.Or(urgent, deciding, d.limitFloor(r)); floor != nil {
		return d.findingOf(floor)
	}
	return d.usageFinding(r, needsMore[r])
}

// causeOfScaleDown returns the main cause of a recommended scale-down.
func (d *draft) causeOfScaleDown(r size.Resource) Finding {
	code := d.Adjustments[r].Cause
	lowers := code == reason.Pinned || reason.IsRevert(code) // A minimum only raises the resource that is coupled with this one.
	override := d.highestFloor(r, func(f *Floor) bool { return f.Cause.Code == code && lowers })
	switch {
	case d.Recommended.Get(r) < min(d.Need.Get(r), d.Current.Get(r)) && d.limitedBy[r].Code == reason.PolicyMaximum:
		return d.limitedBy[r]
	// CPU that was added for a surge of load is given back: in the first case only a part of it, and in the second all of it.
	// Lasting.Target is the CPU without the added amount.
	case code == reason.CPUGivenBack && cpuOf(d.Recommended, d.RecommendedLimits).exceeds(d.Lasting.Target):
		return Finding{Reason: Reason{code, "the surge has eased"}}
	case code == reason.CPUGivenBack:
		return Finding{Reason: Reason{Code: code}}
	case override != nil && override.Amount < d.Current.Get(r):
		return d.findingOf(override)
	case d.Need.Get(r) < d.Current.Get(r):
		return d.usageFinding(r, needsLess[r])
	default:
		return d.causeFromPolicy(r)
	}
}

// floorOfScaleDown returns the floor that stops a scale-down above what the rule asks for, or the zero Finding. The floor at the peak
// memory usage is skipped, because the usage is the verdict's Cause already.
func (d *draft) floorOfScaleDown(r size.Resource) Finding {
	floor := d.highestFloor(r, func(f *Floor) bool { return f.request == d.Need.Get(r) && f.Cause.Code != reason.MemoryUsed })
	if floor == nil || floor.request <= d.policy.roundUp(r, d.ruleNeed.Size.Get(r)) {
		return Finding{}
	}
	return d.findingOf(floor)
}

// isUsage reports whether the floor only says that the service uses that much, which needs no mention beside its usage.
func (f *Floor) isUsage() bool { return f.isRenewedByUsage || f.Cause.Code == reason.MemoryUsed }

// causeFromPolicy returns the cause of a change that the need for the resource does not explain. That is a pin, or else the sizes that the
// policy allows.
func (d *draft) causeFromPolicy(r size.Resource) Finding {
	if pin := d.highestFloor(r, func(f *Floor) bool { return f.Cause.Code == reason.Pinned }); pin != nil && !d.policy.relatesResources() {
		return d.findingOf(pin) // The pin changes only the limit.
	}
	if r != size.Replicas && d.policy.relatesResources() {
		return Finding{Reason: Reason{reason.PolicySize, "the policy sizes CPU and memory together"}}
	}
	return Finding{Reason: Reason{reason.PolicySize, "the policy allows only certain sizes"}}
}

// verdictOfUnchanged says why a resource stays as it is. It returns the zero Verdict if the usage calls for just that amount.
func (d *draft) verdictOfUnchanged(r size.Resource) Verdict {
	current := d.Current.Get(r)
	keeps := func(f *Floor) bool { return f.request > 0 && d.policy.roundUp(r, f.request) >= current }
	override := d.highestFloor(r, func(f *Floor) bool {
		return reason.IsOverride(f.Cause.Code) && !reason.IsRevert(f.Cause.Code) && keeps(f)
	})
	if override != nil {
		return Verdict{Obstacle: d.findingOf(override)}
	}
	asked := d.ruleNeed.Size.Get(r)
	// Without floors, would the rule's amount be low enough for a resize?
	wouldFall := asked > 0 && float64(d.policy.roundUp(r, asked)) < (1-d.minChange(r).Down)*float64(current)
	if !wouldFall {
		return Verdict{}
	}
	v := Verdict{Cause: d.usageFinding(r, needsLess[r])}
	// The usage calls for less, so something keeps the amount. The policy's minimum is named first. After it come three floors, in the
	// order chosen, needed, deciding.
	//
	// A floor for a real need is preferred to a hold. A hold tells people to wait or to supply data, which would be in vain while the
	// service needs the amount anyway.
	needed := d.highestFloor(r, func(f *Floor) bool { return f.kind == kindNeed && keeps(f) })
	// The floor that sets the amount wins even so, unless it is a provisional hold, such as that for a new service or for gaps in the data.
	deciding := d.highestFloor(r, func(f *Floor) bool { return f.Decides })
	if deciding != nil && !deciding.isProvisional() {
		needed = deciding
	}
	// A size that the owner has chosen comes first. If a person raised memory after an OOM kill, that is the later decision, and the kill
	// alone would not explain so much.
	chosen := d.highestFloor(r, func(f *Floor) bool { return f.Cause.Code == reason.OwnersSize && keeps(f) })
	switch floor := cmp.Or(chosen, needed, deciding); {
	case d.policy.Min.Get(r) >= current:
		v.Obstacle = d.minimumFinding(r)
	case floor == nil, floor.isUsage():
		return Verdict{}
	case floor.Cause.Code == reason.PolicySize, reason.IsRevert(floor.Cause.Code):
		// What is left to lower is too little for a resize.
		return Verdict{}
	default:
		v.Obstacle = d.findingOf(floor)
		if floor.Cause.Code == reason.NewService && !floor.End.IsZero() {
			v.Obstacle.End = d.earliestScaleDown(r, floor.End)
		}
	}
	return v
}

func (d *draft) minimumFinding(r size.Resource) Finding {
	least := d.policy.Min.Get(r)
	return Finding{Reason: Reason{reason.PolicySize, d.policy.describeMin(r, least)}, Amount: least}
}

func (d *draft) maximumFinding(r size.Resource, most int64) Finding {
	// Name the maximum as the service's team has written it, and not the largest allowed size below it, so that the team recognizes it.
	if d.policy.isTeamsMax(r) {
		most = max(most, d.policy.Max.Get(r))
	}
	return Finding{Reason: Reason{reason.PolicyMaximum, d.policy.describeMax(r, most)}, Amount: most}
}

// usageFinding returns the rule's explanation of a resource under the given code, with the usage as its Amount. The Amount is 0 if the rule
// did not go by usage, as with the advice of an outside recommender.
func (d *draft) usageFinding(r size.Resource, code string) Finding {
	// The rule does not size this resource. Its amount is the one from before an override, so the end of that override is the cause.
	if d.revertsUnsized[r] {
		return Finding{Reason: Reason{d.endCode(r), d.describeEnd(r)}}
	}
	found := Finding{Reason: Reason{Code: code}}
	step := findStep(d.ruleNeed.Steps, r)
	if step == nil {
		return found
	}
	found.Message = step.Text
	// A rule reports the usage that it went by as a value whose name begins with "used_".
	if i := slices.IndexFunc(step.Values, func(v Value) bool { return strings.HasPrefix(v.Name, "used_") }); i >= 0 && r != size.Replicas {
		found.Amount = max(1, int64(step.Values[i].Value))
	}
	return found
}
