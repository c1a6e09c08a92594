package recommender

import (
	"cmp"
	"slices"
	"strings"
	"time"

	"github.com/tidemark-project/tidemark/recommender/reason"
	"github.com/tidemark-project/tidemark/recommender/size"
)

// Verdict says what decides the amount of one resource. A decision has many reasons, but people ask only what wants the change and
// what stands in its way. The Verdict is zero for a resource that simply fits its usage.
type Verdict struct {
	// Cause asks for another amount. It is zero if a plan keeps the amount whatever the usage, or if the Obstacle says it all.
	Cause Finding
	// Obstacle keeps the target from following the cause: a guardrail, a hold, a maximum, or a floor at the present amount.
	Obstacle Finding
	// Floor is where a scale-down ends, if that is above what the usage asks for.
	Floor Finding
	// Urgent says that the service is short of the resource now.
	Urgent bool
}

// Finding is a reason with the numbers that it is about.
type Finding struct {
	Reason
	// Amount is the usage, the limit at which the service was hurt, or the bound that the reason names. It is 0 if there is none.
	Amount int64
	// End is when time alone ends an obstacle or a pin, or zero.
	End time.Time
	// Release names the release that was short of memory, if it matters which one that was.
	Release string
}

// findingOf returns the cause of a floor, without what its message says of other resources and of dates.
func (d *draft) findingOf(floor *Floor) Finding {
	found := Finding{Reason: Reason{floor.Cause.Code, cmp.Or(floor.brief, floor.Cause.Message)}, Amount: floor.evidence, Release: floor.release}
	if pin := d.pins[floor.Resource]; pin != nil && found.Code == reason.Pinned {
		found.End = cmp.Or(pin.beside, pin).End
	}
	if reason.IsWayBack(found.Code) {
		found.Message = d.describeEnd(floor.Resource)
	}
	return found
}

// recordObstacle notes what holds the change of a resource back. The first one counts, unless it will pass by itself and the new one
// will not.
func (v *Verdict) recordObstacle(why Reason, end time.Time) {
	passes := func(code string) bool { return reason.OnlyDelays(code) && code != reason.ObserveOnly }
	outlasts := passes(v.Obstacle.Code) && !passes(why.Code)
	if v.Obstacle.Code == "" || outlasts {
		v.Obstacle = Finding{Reason: why, End: end}
	}
}

// verdict returns the Verdict of a resource. The guardrails must have recorded their obstacle.
func (d *draft) verdict(r size.Resource) Verdict {
	isUrgent := d.highestFloor(r, func(f *Floor) bool { return f.Urgent && !f.isOld }) != nil
	staysAsItIs := d.direction(r, d.Target, d.TargetLimits) == 0
	limit := d.limitedBy[r]
	switch {
	case d.raises(r), d.raisesLimitAlone(r):
		return Verdict{Cause: d.causeOfRaise(r), Obstacle: d.Verdicts[r].Obstacle, Urgent: isUrgent}
	case staysAsItIs && limit.Code == reason.PolicyMaximum && d.lacks(r):
		return Verdict{Cause: d.causeOfNeed(r), Obstacle: limit, Urgent: isUrgent}
	case d.changes(r):
		v := Verdict{Cause: d.causeOfScaleDown(r), Obstacle: d.Verdicts[r].Obstacle}
		endsSooner := d.Partial.Get(r) > d.Recommended.Get(r) // The policy allows only a part at once.
		if v.Cause.Code == needsLess[r] && !endsSooner {
			v.Floor = d.endOfScaleDown(r)
		}
		return v
	case limit.Code != "" && limit.Code != reason.PolicyMaximum:
		return Verdict{Obstacle: limit, Urgent: limit.Code != reason.DirectReads}
	default:
		return d.verdictOfKept(r)
	}
}

// raisesLimitAlone reports whether a floor raises the limit although the request does not rise, as when that follows the load.
func (d *draft) raisesLimitAlone(r size.Resource) bool {
	return d.limitFloor(r) != nil && d.RecommendedLimits.Get(r) > d.CurrentLimits.Get(r)
}

// lacks reports whether the service needs a higher request or limit than it has.
func (d *draft) lacks(r size.Resource) bool {
	return d.Need.Get(r) > d.Current.Get(r) || d.limitFloor(r) != nil
}

func (d *draft) causeOfRaise(r size.Resource) Finding {
	if !d.raises(r) {
		return d.findingOf(d.limitFloor(r))
	}
	least := d.policy.Min.Get(r)
	decides := !d.lacks(r) || least > d.policy.roundUp(r, d.Need.Get(r)) // Then it gives more than even a kill would.
	if least > d.Current.Get(r) && decides {
		return d.minimum(r)
	}
	// The other resource may ask for a much larger size than this one does. A shortage is still what people have to read.
	followsOther := d.policy.relatesResources() && d.Recommended.Get(r) > d.policy.roundUp(r, d.Need.Get(r))
	if d.Adjustments[r].Urgent || (d.lacks(r) && !followsOther) {
		return d.causeOfNeed(r)
	}
	return d.causeOfFit(r)
}

// causeOfNeed returns what asks for more than the service has. A shortage is the cause also where the usage that came with it asks for
// a little more, but not where a person does.
func (d *draft) causeOfNeed(r size.Resource) Finding {
	deciding := d.highestFloor(r, func(f *Floor) bool { return f.Decides && d.asksForMore(f) })
	if deciding != nil && reason.IsPlanned(deciding.Cause.Code) {
		return d.findingOf(deciding)
	}
	urgent := d.highestFloor(r, func(f *Floor) bool { return f.Urgent })
	if floor := cmp.Or(urgent, deciding, d.limitFloor(r)); floor != nil {
		return d.findingOf(floor)
	}
	return d.usage(r, needsMore[r])
}

func (d *draft) causeOfScaleDown(r size.Resource) Finding {
	code := d.Adjustments[r].Cause
	plan := d.highestFloor(r, func(f *Floor) bool { return f.Cause.Code == code && reason.IsPlanned(code) })
	switch {
	case d.Recommended.Get(r) < d.Need.Get(r) && d.limitedBy[r].Code == reason.PolicyMaximum:
		return d.limitedBy[r]
	case code == reason.CPUGivenBack && cpuOf(d.Recommended, d.RecommendedLimits).exceeds(d.Lasting.Target):
		return Finding{Reason: Reason{code, "the surge has eased"}}
	case code == reason.CPUGivenBack:
		return Finding{Reason: Reason{Code: code}}
	case plan != nil && plan.Amount < d.Current.Get(r):
		return d.findingOf(plan)
	case d.Need.Get(r) < d.Current.Get(r):
		return d.usage(r, needsLess[r])
	default:
		return d.causeOfFit(r)
	}
}

// endOfScaleDown returns the floor that keeps more than the rule asks for, if one does.
func (d *draft) endOfScaleDown(r size.Resource) Finding {
	floor := d.highestFloor(r, func(f *Floor) bool { return f.request == d.Need.Get(r) && f.Cause.Code != reason.MemoryUsed })
	if floor == nil || floor.request <= d.policy.roundUp(r, d.rule.Size.Get(r)) {
		return Finding{}
	}
	return d.findingOf(floor)
}

// isUsage reports whether the floor only says that the service uses that much, which needs no mention beside its usage.
func (f *Floor) isUsage() bool { return f.slides || f.Cause.Code == reason.MemoryUsed }

// causeOfFit returns the cause of a change that nothing about the resource itself asks for.
func (d *draft) causeOfFit(r size.Resource) Finding {
	if pin := d.highestFloor(r, func(f *Floor) bool { return f.Cause.Code == reason.Pinned }); pin != nil && !d.policy.relatesResources() {
		return d.findingOf(pin) // It sets only the limit.
	}
	if r != size.Replicas && d.policy.relatesResources() {
		return Finding{Reason: Reason{reason.PolicySize, "the policy sizes CPU and memory together"}}
	}
	return Finding{Reason: Reason{reason.PolicySize, "the policy allows only certain sizes"}}
}

// verdictOfKept says why a resource stays as it is, unless that is what its usage asks for.
func (d *draft) verdictOfKept(r size.Resource) Verdict {
	current := d.Current.Get(r)
	keeps := func(f *Floor) bool { return f.request > 0 && d.policy.roundUp(r, f.request) >= current }
	plan := d.highestFloor(r, func(f *Floor) bool {
		return reason.IsPlanned(f.Cause.Code) && !reason.IsWayBack(f.Cause.Code) && keeps(f)
	})
	if plan != nil {
		return Verdict{Obstacle: d.findingOf(plan)}
	}
	asked := d.rule.Size.Get(r)
	wouldFall := asked > 0 && float64(d.policy.roundUp(r, asked)) < (1-d.policy.MinChange.Down)*float64(current)
	if !wouldFall {
		return Verdict{}
	}
	v := Verdict{Cause: d.usage(r, needsLess[r])}
	// A hold asks people to wait or to supply something, which would be in vain while the service needs the amount anyway.
	needed := d.highestFloor(r, func(f *Floor) bool { return f.kind == kindNeed && keeps(f) })
	deciding := d.highestFloor(r, func(f *Floor) bool { return f.Decides })
	if deciding != nil && !isProvisional(deciding.Cause) {
		needed = deciding
	}
	// A person's raise after a kill is the later decision, and the kill alone would not explain so much.
	chosen := d.highestFloor(r, func(f *Floor) bool { return f.Cause.Code == reason.OwnersSize && keeps(f) })
	switch floor := cmp.Or(chosen, needed, deciding); {
	case d.policy.Min.Get(r) >= current:
		v.Obstacle = d.minimum(r)
	case floor == nil, floor.isUsage():
		return Verdict{}
	case floor.Cause.Code == reason.PolicySize, reason.IsWayBack(floor.Cause.Code): // What is left to lower is too little for a resize.
		return Verdict{}
	default:
		v.Obstacle = d.findingOf(floor)
		if floor.Cause.Code == reason.NewService && !floor.End.IsZero() {
			v.Obstacle.End = d.earliestScaleDown(r, floor.End)
		}
	}
	return v
}

func (d *draft) minimum(r size.Resource) Finding {
	least := d.policy.Min.Get(r)
	return Finding{Reason: Reason{reason.PolicySize, d.policy.describeMin(r, least)}, Amount: least}
}

func (d *draft) maximum(r size.Resource, most int64) Finding {
	if d.policy.isTeamsMax(r) { // The team looks for what it has written, and not for the last step below that.
		most = max(most, d.policy.Max.Get(r))
	}
	return Finding{Reason: Reason{reason.PolicyMaximum, d.policy.describeMax(r, most)}, Amount: most}
}

// usage returns what the rule has gone by. Its amount is 0 if that is no usage, as with the advice of an outside recommender.
func (d *draft) usage(r size.Resource, code string) Finding {
	if d.isReturning[r] {
		return Finding{Reason: Reason{d.endCode(r), d.describeEnd(r)}}
	}
	found := Finding{Reason: Reason{Code: code}}
	step := findStep(d.rule.Steps, r)
	if step == nil {
		return found
	}
	found.Message = step.Text
	if i := slices.IndexFunc(step.Values, func(v Value) bool { return strings.HasPrefix(v.Name, "used_") }); i >= 0 && r != size.Replicas {
		found.Amount = max(1, int64(step.Values[i].Value))
	}
	return found
}
