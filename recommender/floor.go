package recommender

import (
	"cmp"
	"fmt"
	"slices"
	"time"

	"github.com/tidemark-project/tidemark/recommender/reason"
	"github.com/tidemark-project/tidemark/recommender/size"
)

// This file has the type Floor, and the stage of Decide that applies floors. The policy's rule computes a need from the usage, say 600Mi.
// But the service was OOM-killed at 1Gi last week, so a floor keeps its memory limit at 1.2Gi or more.
//
// findFloors collects the floors from other files, which have one function for each kind of evidence. Those functions read only the facts,
// the inputs of a decision. applyFloors then changes the draft, which is the decision while it is being computed:
//  1. resolve translates each floor into a request. A floor's Amount may be a limit, but the need is always a request. If the limit is
//     twice the request and keeps that ratio, the Amount of 1.2Gi becomes a request of 0.6Gi.
//  2. markDeciding marks the floor that people are shown as the cause of the size.
//  3. applyNeeds raises the need to the highest request of a floor. raiseLimit handles a limit that is sized apart from its request.
//  4. applyHold applies the holds. A hold is a floor at the present size, which forbids a scale-down while too little is known.
//
// A cap is the most that raises of memory may reach, so that a leak cannot grow for ever (past_budget.go). The capacity is the limit, or
// else the request. CPU that is added for a surge of load is temporary, and the rest is lasting.

// Floor is the least that a service should have of a resource, for one cause. A reason not to scale down is a floor at the present
// size.
type Floor struct {
	Resource size.Resource
	Amount   int64 // in a Decision, already cut to its cap
	Limit    bool  // the amount is a limit, and not a request; in a Decision, only if the service has a limit
	Cause    Reason
	// End is when the floor ends at the latest, unless new evidence renews it. It is zero if the floor lasts as long as its cause.
	End     time.Time
	Urgent  bool // the service cannot wait for the amount; in a Decision, only while the service has less
	InPlace bool // the cause is too uncertain to restart a replica for it
	// Temporary says that what the floor adds to the lasting CPU is given back when it ends.
	Temporary bool
	// Decides marks the floor that keeps the resource from being smaller. No floor is marked if the rule asks for more than all of them.
	Decides bool

	kind             floorKind
	lack             dataLack // the data that a hold waits for, where its code does not tell
	isRenewedByUsage bool     // it comes from the latest usage, so End moves on with each ten minutes of data
	isAlwaysReported bool     // the cause is among the reasons even if the floor changes nothing
	cap              int64    // the memory capacity at which its raises stop; 0 means memoryBudget.cap
	request          int64    // the request that satisfies the floor; set by resolve

	evidence int64  // the number that the cause is about, such as the limit that was too low; 0 if there is none
	brief    string // replaces a message that is too long to be a part of a sentence
	release  string // the release that was short of memory, if it matters which one that was
	isOld    bool   // the shortage is so long ago that the service does not seem to suffer now
}

// floorKind says what a floor means for the state of a decision.
type floorKind int

const (
	kindNeed    floorKind = iota // the service needs the amount
	kindHold                     // too little is known to scale down, which makes the state StateHeld
	kindLimited                  // the service needs more but cannot get it, which makes the state StateLimited
)

// uncapped is the value of Floor.cap for a floor that no cap applies to.
const uncapped = size.MaxMemoryBytes

// floorFunc returns the floors that follow from one kind of evidence. A floor without an amount is ignored, unless it has isAlwaysReported.
type floorFunc func(*facts) []Floor

// floorFuncs find all floors. Their order does not matter.
var floorFuncs = []floorFunc{
	oomFloors, nearLimitFloor, thrashingFloor, pastThrashingFloor, directReads, evictionFloor, holdAfterIncidents, memoryProbation,
	memoryUsed, limitAbovePeak, memoryFollows, pageCache, unknownCache,
	fixedSetting, followingSetting, unknownSetting, settingTooSmall, restartForbidden,
	surgeFloors, beyondSurgeCap, lastingCPUFloor, cpuUsed, cpuThrottled, cpuAtLimit, raisedForThrottling, cpuStarved, cpuPeakFloor, cpuProbation,
	pinned, minHours, teamMinimum, raisedByOwner,
	replicasUsed, holdWhileUnhealthy, autoscaledSize, reservedByInit, sidecarLimits, copiedTemplate, placeholder, missingData, newService, barelySeen,
}

// findFloors returns the floors in force. It leaves out those that are overruled by a pin, which is a size that a person has chosen.
func (f *facts) findFloors(funcs []floorFunc) []Floor {
	return f.withoutOverruled(f.allFloors(funcs))
}

// allFloors returns the floors that the functions find, including those that a pin overrules.
func (f *facts) allFloors(funcs []floorFunc) (floors []Floor) {
	for _, find := range funcs {
		floors = append(floors, find(f)...)
	}
	// The rule does not size CPU, and only takes back what an override has added. Floors may stop that, but are no reason for more.
	for i, floor := range floors {
		if f.revertsUnsized[size.CPU] && floor.Resource == size.CPU && !reason.IsOverride(floor.Cause.Code) {
			floors[i] = f.withoutRaise(floor)
		}
	}
	return slices.DeleteFunc(floors, func(floor Floor) bool { return floor.Amount <= 0 && !floor.isAlwaysReported })
}

// hold returns a floor that forbids a scale-down. If the present CPU has a temporary part, the floor is temporary too, so that it does not
// make that part lasting.
func (f *facts) hold(r size.Resource, cause Reason, end time.Time) Floor {
	return Floor{Resource: r, Amount: f.history.Current.Get(r), Cause: cause, End: end, Temporary: r == size.CPU && f.hasTemporaryCPU(), kind: kindHold}
}

// holdLasting is like hold, but lets the service give temporary CPU back.
func (f *facts) holdLasting(r size.Resource, cause Reason, end time.Time) Floor {
	return Floor{Resource: r, Amount: f.lastingSize().Get(r), Cause: cause, End: end, kind: kindHold}
}

// limitedFloor returns a floor at the present memory, for a service that is short of memory and that only a person can help.
func (f *facts) limitedFloor(cause Reason, end time.Time) Floor {
	return Floor{Resource: size.Memory, Amount: f.history.Current.MemoryBytes, Cause: cause, End: end, kind: kindLimited, isAlwaysReported: true}
}

// floorAboveLimit returns a floor that keeps the limit 20 % above one that proved too small.
func floorAboveLimit(r size.Resource, tooSmall int64, cause Reason, end time.Time) Floor {
	return Floor{Resource: r, Amount: times(clearance, tooSmall), Limit: true, Cause: cause, End: end, evidence: tooSmall}
}

// asksForMore reports whether a floor is above what the service has.
func (f *facts) asksForMore(floor *Floor) bool {
	if floor.Limit {
		return floor.Amount > f.history.capacity(floor.Resource)
	}
	return floor.Amount > f.history.Current.Get(floor.Resource)
}

// withoutRaise returns a floor that prevents the same scale-downs, but asks for no more than the service has.
func (f *facts) withoutRaise(floor Floor) Floor {
	current := f.history.Current.Get(floor.Resource)
	if floor.Limit {
		current = f.history.capacity(floor.Resource)
	}
	floor.Amount, floor.Urgent, floor.Temporary = min(floor.Amount, current), false, false
	return floor
}

// resolve cuts a floor to its cap, and finds the request that satisfies it.
//
// A floor for a limit needs a request too. Some agents (the programs that apply sizes) set only requests, and scale the limit in
// proportion. So if a lasting floor doubles the limit, it also doubles the request, and such an agent arrives at the same limit.
//
// The cases after the first two are for a limit that is sized apart from the request (keepsLimit). Two of them are for a memory limit that
// covers rare peaks, while the request tracks only the recent usage (limitProtects). allowedLimit rounds a limit to what the policy allows,
// and requestFor returns the request that keeps the present ratio to a limit.
func (f *facts) resolve(floor Floor) Floor {
	h, r := f.history, floor.Resource
	floor.Amount = min(floor.Amount, allSizes().high.Get(r))
	floor.Limit = floor.Limit && h.Limits.Get(r) > 0
	if r == size.Memory && floor.cap != uncapped && f.asksForMore(&floor) {
		floor = f.cutToCap(floor)
	}
	raisesProtectingLimit := r == size.Memory && h.limitProtects && f.allowedLimit(r, floor.Amount) > h.capacity(r)
	switch {
	case !floor.Limit:
		floor.request = floor.Amount
	case !f.keepsLimit(r):
		// The limit moves with the request.
		floor.request = f.requestFor(r, floor.Amount)
		// Such a limit is rounded up, which changes the ratio a little. Each change would allow another tiny scale-down, without end.
		if h.hasLimitAboveRequest(r) && nearly(floor.Amount, h.capacity(r)) {
			floor.request = max(floor.request, h.Current.Get(r))
		}
	case !f.asksForMore(&floor): // The limit satisfies it, whatever the request.
	case floor.Temporary: // A temporary limit can rise without its request.
		floor.request = h.Current.Get(r)
	case raisesProtectingLimit && !floor.Urgent:
		// The request follows the usage, and only the limit has to rise. But a limit changes only together with its request, so ask for one
		// byte more, which is rounded up to the next step.
		floor.request = min(h.Current.MemoryBytes+1, size.MaxMemoryBytes)
	case raisesProtectingLimit:
		// The raise is urgent, so the service has used all of its limit, even if no sample shows that yet. The request has to cover that.
		floor.request = max(h.capacity(r), f.requestFor(r, f.allowedLimit(r, floor.Amount)))
	default:
		floor.request = f.requestFor(r, f.allowedLimit(r, floor.Amount))
	}
	floor.Urgent = floor.Urgent && f.asksForMore(&floor)
	return floor
}

// cutToCap lowers a floor of memory to its cap, and says so in the floor's message. A floor without a cap of its own has the general cap,
// eight times the service's earlier size. If the service has reached that already, the result is a limitedFloor, which asks a person for
// help.
func (f *facts) cutToCap(floor Floor) Floor {
	most := cmp.Or(floor.cap, f.memoryBudget().cap())
	if floor.Limit {
		most = f.reachableCapacity(most)
	} else {
		most = f.largestRequest(most)
	}
	if floor.Amount <= most {
		return floor
	}
	floor.Amount = most
	if floor.cap != 0 {
		floor.Cause.Message += ", but raises for that have a cap"
		return floor
	}
	floor.Cause.Message += ", but raises for that stop at eight times its earlier size"
	if f.asksForMore(&floor) {
		return floor
	}
	return f.limitedFloor(Reason{reason.MemoryCap, floor.Cause.Message + ": check its source, or set a larger size yourself"}, floor.End)
}

// compareFloors sorts floors by resource. Within a resource, the floor that asks for most comes first, and among equal ones the floor that
// lasts longest.
func compareFloors(a, b Floor) int {
	// A zero End means no end, so it is replaced by a time in the far future. The last three terms only make the order deterministic.
	never := time.Unix(1<<40, 0)
	limitFirst := func(f Floor) int {
		if f.Limit {
			return 0
		}
		return 1
	}
	return cmp.Or(
		cmp.Compare(a.Resource, b.Resource), cmp.Compare(b.request, a.request), cmp.Compare(b.Amount, a.Amount),
		cmp.Or(b.End, never).Compare(cmp.Or(a.End, never)), cmp.Compare(a.Cause.Code, b.Cause.Code), cmp.Compare(a.Cause.Message, b.Cause.Message),
		limitFirst(a)-limitFirst(b),
	)
}

// applyFloors raises the rule's need for each resource to the highest floor, within the caps.
func (d *draft) applyFloors(floors []Floor) {
	for _, floor := range floors {
		d.Floors = append(d.Floors, d.resolve(floor))
	}
	slices.SortFunc(d.Floors, compareFloors)
	for _, r := range []size.Resource{size.Memory, size.CPU, size.Replicas} { // Memory is first, so that its reasons are listed first.
		d.markDeciding(r)
		d.applyNeeds(r)
		d.raiseLimit(r)
		// If all urgent floors are too uncertain to restart a replica for, the raise may only be made in place.
		isUrgent := d.highestFloor(r, func(f *Floor) bool { return f.Urgent && !f.Temporary }) != nil
		if isUrgent && d.highestFloor(r, func(f *Floor) bool { return f.Urgent && !f.InPlace }) == nil {
			d.Disruption = DisruptionNone
		}
	}
	for _, r := range size.Resources {
		d.applyHold(r)
	}
	d.findTemporaryLimit()
	// A floor at the present size has no amount if that size is unknown.
	d.Floors = slices.DeleteFunc(d.Floors, func(f Floor) bool { return f.Amount <= 0 })
}

// highestFloor returns the highest floor of a resource that meets a condition, or nil.
func (d *Decision) highestFloor(r size.Resource, meets func(*Floor) bool) *Floor {
	for i := range d.Floors {
		if floor := &d.Floors[i]; floor.Resource == r && meets(floor) {
			return floor
		}
	}
	return nil
}

// markDeciding marks the floor that sets the request, or else one that sets a limit above the request.
func (d *draft) markDeciding(r size.Resource) {
	setsRequest := d.highestFloor(r, func(f *Floor) bool { return f.request >= d.Need.Get(r) })
	if floor := cmp.Or(d.incidentFloorAt(r, setsRequest), setsRequest, d.limitFloor(r)); floor != nil {
		floor.Decides = true
		// The service is evaluated again when the deciding floor ends. Floors from the latest usage are the exception, because they all end
		// at the same ten-minute boundary. A fifth of all services would be due at that moment, for a scale-down that can wait for the next
		// routine evaluation.
		if floor.Temporary || !floor.isRenewedByUsage {
			d.expireAt(floor.End)
		}
	}
}

// incidentFloorAt returns a memory floor that comes from harm to the service, such as an OOM kill, and that rounds up to the same size as
// the highest floor. It returns nil if there is none, or if highest is nil.
//
// Suppose that a kill asks for 1.2Gi, which is rounded up to 1.25Gi. After the raise, a floor such as that for the page cache keeps the
// 1.25Gi that the service has. That floor is now the highest, and would wrongly be named as the cause of the size.
func (d *draft) incidentFloorAt(r size.Resource, highest *Floor) *Floor {
	if highest == nil || highest.request != d.Current.Get(r) || r != size.Memory {
		return nil
	}
	return d.highestFloor(r, func(f *Floor) bool {
		// Below the policy's minimum, it is that minimum which raises the request, and not the rounding.
		roundsToHighest := f.request > d.policy.Min.Get(r) && d.policy.roundUp(r, f.request) >= highest.request
		return reason.Risk(f.Cause.Code) != "" && roundsToHighest
	})
}

// applyNeeds raises the need to the floors that are not holds. The highest floors add their causes to the reasons, and so does each floor
// that reports a shortage.
func (d *draft) applyNeeds(r size.Resource) {
	byRule := d.Need.Get(r)
	for i := range d.Floors {
		floor := &d.Floors[i]
		if floor.Resource != r || floor.kind == kindHold {
			continue
		}
		isHighest := floor.request > byRule && floor.request >= d.Need.Get(r)
		raisesLimit := floor.Limit && d.asksForMore(floor)
		// reason.Risk is not empty for a cause from which the service suffers, such as an OOM kill.
		isRiskAboveRule := floor.request > byRule && reason.Risk(floor.Cause.Code) != ""
		isShortage := floor.Urgent || raisesLimit || isRiskAboveRule
		if floor.request > d.Need.Get(r) {
			d.setNeed(r, floor.request, d.describeNeed(floor))
		}
		switch {
		case floor.kind == kindLimited:
			d.limited, d.limitedBy[r] = append(d.limited, floor.Cause), d.findingOf(floor)
		case slices.Contains(d.Reasons, floor.Cause):
		case isHighest || isShortage || floor.isAlwaysReported:
			d.State, d.Reasons = StateOK, append(d.Reasons, floor.Cause)
			// Later stages add no reason for a resource that is explained. A floor that is merely always reported does not explain a raise
			// that the rule asks for.
			d.explained[r] = d.explained[r] || isHighest || isShortage || byRule <= d.Current.Get(r)
		}
	}
}

// describeNeed returns the line for Decision.Steps which says that a floor has set the need.
func (d *draft) describeNeed(floor *Floor) string {
	link := ", so it needs "
	switch {
	case floor.kind == kindLimited:
		link = "; until then it keeps "
	case floor.request != floor.Amount:
		link = ", so it needs a request of "
	}
	return floor.Cause.Message + link + Amount(floor.Resource, floor.request)
}

// applyHold undoes a scale-down that a hold forbids. The hold that lasts longest gives the reason.
func (d *draft) applyHold(r size.Resource) {
	hold := d.highestFloor(r, func(f *Floor) bool { return f.kind == kindHold })
	switch current := d.Current.Get(r); {
	case hold == nil || d.Need.Get(r) >= hold.Amount:
	case d.explained[r] && d.policy.fit(d.Need, d.Current, d.policy.bounds()).Get(r) == current:
		// The need rounds up to the present size anyway, as after the raise for an OOM kill. So the hold is not reported.
		d.setNeed(r, current, "rounded up to "+Amount(r, current))
	default:
		d.held = append(d.held, Reason{hold.Cause.Code, fmt.Sprintf("no scale-down of %s: %s", r, hold.Cause.Message)})
		d.setNeed(r, hold.Amount, "no scale-down: "+hold.Cause.Message+", so it keeps "+Amount(r, hold.Amount))
	}
	// A floor that must always be reported, and that no reason mentions so far, becomes a remark.
	for i := range d.Floors {
		floor := &d.Floors[i]
		if floor.Resource == r && floor.isAlwaysReported && !hasCode(slices.Concat(d.limited, d.Reasons, d.held), floor.Cause.Code) {
			d.remarks = append(d.remarks, floor.Cause)
		}
	}
}

// listFloor adds a floor for something in a later stage that keeps a request up, such as the policy's minimum or a cool-down. That request
// is above the need, so the highest floor of the resource is then marked as deciding.
func (d *Decision) listFloor(r size.Resource, request int64, cause Reason, end time.Time) {
	// Copies of a Decision share the list, so it is not changed in place.
	d.Floors = append(slices.Clip(d.Floors), Floor{Resource: r, Amount: request, Cause: cause, End: end, request: request})
	slices.SortFunc(d.Floors, compareFloors)
	for i := range d.Floors {
		if d.Floors[i].Resource == r {
			d.Floors[i].Decides = i == 0 || d.Floors[i-1].Resource != r // The first floor of a resource is its highest.
		}
	}
}

// expireAt notes a time at which the decision may change by itself. The zero time means never.
func (d *Decision) expireAt(t time.Time) {
	if !t.IsZero() && (d.Expires.IsZero() || t.Before(d.Expires)) {
		d.Expires = t
	}
}
