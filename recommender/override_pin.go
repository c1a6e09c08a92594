package recommender

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/tidemark-project/tidemark/recommender/reason"
	"github.com/tidemark-project/tidemark/recommender/size"
)

// A person can pin a service to a size, as with `tidemark pin`. Without a pin, the policy's rule computes a need from the usage, and floors
// raise that need. A floor is the least that the service should have for one cause, and a hold is a floor that only forbids a scale-down.
//
// Suppose that a service has 8 GiB, and is pinned to 2 GiB:
//  1. Before the pin is made, Objections tells the person what speaks against it. The person can then force it.
//  2. In each decision, findPins finds the pin in force, and pinned returns a floor at 2 GiB.
//  3. withoutOverruled removes most other floors. A rescue, which is an urgent raise such as after an OOM kill, stays. Unless the pin is
//     forced, a floor for a known need stays too: a service that uses 3 GiB keeps 3 GiB.
//  4. capToPins lowers the rule's need to 2 GiB.
//  5. If a rescue or a person later raises the service to 2.5 GiB, pinnedAmount makes that the pinned amount.
//
// That is an exact pin. A pin with AtLeast only adds its floor, and skips steps 3 to 5. The recommender also makes pins of its own: when an
// override (a pin or a minimum) has ended, a "revert" pin takes the service back to its earlier size (override_revert.go).

// Pin is a size that a person has given a service for some time. For each resource, the pin in force that began last decides.
type Pin struct {
	Size    size.Size   // amounts of 0 are not pinned
	Limits  size.Limits // apply only together with a change of the request; 0 leaves a limit to the policy
	AtLeast bool        // the size is only a floor

	Start, End time.Time // End is zero for a pin that lasts until it is released
	// Forced is when the person forced the pin against what the service was known to need, or zero. Signals from before that time, such as
	// OOM kills, then raise no memory.
	Forced time.Time

	Author, Reason string
	// Restores says that the pin permanently undoes a change that Tidemark has made. An amount that it adds counts as a person's choice of
	// size, also after the pin is released.
	Restores bool
	// KeepsRaisesFrom is the time after which a raise by a person stays in place, although it exceeds the pin. Zero stands for Start.
	KeepsRaisesFrom time.Time

	isRevert bool // no person has made the pin: it restores the size from before an override that has ended

	// These are only set for a revert.
	mayNeedRestart bool // running replicas may rely on the amount that is taken away, such as for a larger heap
	floorPin       *Pin // a person's pin with AtLeast that is in force too, or nil
}

func (p *Pin) isInForce(at time.Time) bool {
	if at.Before(p.Start) {
		return false
	}
	return p.End.IsZero() || at.Before(p.End)
}

// decidingPin returns the pin of a resource that is in force and began last, or nil.
func (h *History) decidingPin(r size.Resource) *Pin {
	for i := range slices.Backward(h.Pins) {
		if pin := &h.Pins[i]; pin.Size.Get(r) > 0 && pin.isInForce(h.Now) {
			return pin
		}
	}
	return nil
}

// findPins notes the pin that decides each resource. If memory has a forced pin, it also removes the earlier signals and incidents about
// memory from the history, so that they raise nothing.
func (f *facts) findPins() {
	h := f.history
	for _, r := range size.Resources {
		if f.mayOverride(r) {
			f.pins[r] = h.decidingPin(r)
		}
	}
	if pin := f.exactPin(size.Memory); pin != nil && !pin.Forced.IsZero() {
		isOverruled := func(s Signal) bool { return s.Time.Before(pin.Forced) }
		drop(&h.Signals, isOverruled)
		drop(&h.NearLimit, isOverruled)
		drop(&h.Incidents, func(t Incident) bool { return !t.Kind.IsCPU() && isOverruled(t.signal()) })
	}
}

// exactPin returns the pin of a resource, or nil if there is none or it is only a floor.
func (f *facts) exactPin(r size.Resource) *Pin {
	if pin := f.pins[r]; pin != nil && !pin.AtLeast {
		return pin
	}
	return nil
}

// pinned returns a floor for each pin in force, including reverts.
func pinned(f *facts) (floors []Floor) {
	for _, r := range size.Resources {
		if pin := f.pins[r]; pin != nil {
			cause := Reason{reason.Pinned, f.describePin(pin)}
			if pin.isRevert {
				cause = Reason{f.endCode(r), pin.Reason}
			}
			floors = append(floors, Floor{Resource: r, Amount: f.pinnedAmount(r), Cause: cause, End: pin.End, isAlwaysReported: true, cap: uncapped})
			if floorPin := pin.floorPin; floorPin != nil {
				cause = Reason{reason.Pinned, f.describePin(floorPin)}
				floors = append(floors, Floor{
					Resource: r, Amount: floorPin.Size.Get(r), Cause: cause, End: floorPin.End, isAlwaysReported: true, cap: uncapped,
				})
			}
		}
	}
	return floors
}

// pinnedAmount returns the amount at which a pin keeps a resource. That is the pin's own amount, or more if a rescue or a person has raised
// the resource since the pin began. Taking a rescue back would bring the next OOM kill, and taking a person's raise back would undo a later
// decision.
func (f *facts) pinnedAmount(r size.Resource) int64 {
	h, pin := f.history, f.pins[r]
	amount := pin.Size.Get(r)
	if pin.AtLeast {
		return amount
	}
	var raised int64 // the amount of the latest raise that has to stay, lowered by any scale-down after it
	// The loop below goes through the changes since the pin began, without the CPU that was added temporarily for a surge of load.
	rounded := f.policy.roundUp(r, amount)
	// A rescue that was under way when the pin began does not count. So it has to come after the service had got down to the pinned amount,
	// or, if a floor has kept the service above that, well after the start.
	hasReachedPin := h.changeAt(pin.Start).Size.Get(r) <= rounded
	for step := range changesOf(h.lastingChanges(), r) {
		change := step.resize()
		switch {
		case !change.time.After(cmp.Or(pin.KeepsRaisesFrom, pin.Start)), change.to == change.from:
			continue
		case change.to < change.from:
			raised = min(raised, change.to)
		case step.author() == AuthorPerson, hasReachedPin && h.mayBeRescue(step, pin):
			raised = change.to
		case reason.IsOutOfMemory(step.cause()) && change.time.Sub(pin.Start) > rolloutTime:
			raised = change.to
		}
		hasReachedPin = hasReachedPin || change.to <= rounded
	}
	return max(amount, raised)
}

// mayBeRescue reports whether a raise during a pin was a rescue. If the author of the raise is unknown, it is taken for a rescue unless a
// later pin explains it. A raise with any other known cause was already pending when the pin began.
func (h *History) mayBeRescue(raise resourceChange, pin *Pin) bool {
	if raise.author() != AuthorUnknown {
		return reason.IsOutOfMemory(raise.cause())
	}
	return !slices.ContainsFunc(h.Pins, func(other Pin) bool {
		isLater := other.Size.Get(raise.resource) > 0 && other.Start.After(pin.Start)
		return isLater && other.isInForce(raise.change.Time)
	})
}

// describePin returns a sentence such as "it is pinned to 8 GiB by ann until 3 May 10:12 UTC (sale)".
func (f *facts) describePin(pin *Pin) string {
	var amounts, raised []string
	for _, r := range size.Resources {
		isBesideRevert := f.isReverting(r) && f.pins[r].floorPin == pin
		if f.pins[r] != pin && !isBesideRevert {
			continue
		}
		amounts = append(amounts, Amount(r, pin.Size.Get(r)))
		if amount := f.pinnedAmount(r); amount > pin.Size.Get(r) && !pin.AtLeast {
			raised = append(raised, Amount(r, amount))
		}
	}
	text := "it is pinned to "
	if pin.AtLeast {
		text += "at least "
	}
	text += strings.Join(amounts, " and ") + DescribeDecision(pin.Author, pin.Reason, pin.End)
	if len(raised) > 0 {
		text += ", but keeps the " + strings.Join(raised, " and ") + " to which it was raised since"
	}
	return text
}

// DescribeDecision returns the end of a sentence about a hold or a pin: " by ann until 3 May 10:12 UTC (sale)".
func DescribeDecision(author, why string, end time.Time) string {
	var text string
	if author != "" {
		text += " by " + author
	}
	if end.IsZero() {
		text += " until it is released"
	} else {
		text += " until " + Date(end)
	}
	if why != "" {
		text += " (" + why + ")"
	}
	return text
}

// capToPins lowers what the rule asks for to the pins.
func capToPins(d *draft) {
	for _, r := range size.Resources {
		if d.exactPin(r) == nil {
			continue
		}
		d.explained[r] = true
		if amount := d.pinnedAmount(r); d.Need.Get(r) > amount {
			text := "a pin overrules that with "
			if d.isReverting(r) {
				text = d.describeEnd(r) + ", which leaves "
			}
			d.setNeed(r, amount, text+Amount(r, amount))
		}
	}
}

// withoutOverruled removes the floors that an exact pin overrules, and lowers those that it overrules in part. The floors of overrides, of
// rescues of memory and of what the policy demands stay as they are, but under a revert only those of overrides do. It reuses the slice.
// In the switch, a case without "continue" keeps the floor.
func (f *facts) withoutOverruled(floors []Floor) []Floor {
	kept := floors[:0]
	for _, floor := range floors {
		code, pin := floor.Cause.Code, f.exactPin(floor.Resource)
		isRescue := floor.Resource == size.Memory && floor.Urgent
		switch {
		case pin == nil, reason.IsOverride(code):
		case pin.isRevert:
			// A revert has already been checked against the floors that the service would have with its earlier size.
			continue
		case isRescue && reason.IsOutOfMemory(code):
		case code == reason.NeedsRestart: // The policy forbids the restart that a scale-down needs.
		case pin.Forced.IsZero() && f.objectsToPin(pin, floor):
			floor = f.limitObjectingFloor(floor)
		case floor.kind == kindLimited: // It stays for its message, which names a shortage that needs a person.
			floor.Amount = min(floor.Amount, f.pinnedAmount(floor.Resource))
		default:
			continue
		}
		kept = append(kept, floor)
	}
	return kept
}

// memoryWithoutPin returns the memory request without what a pin has added. If the service has run short of memory even with the added
// amount, it needs that amount, and the result is the whole request.
func (f *facts) memoryWithoutPin() int64 {
	// The period is the time since overrides began to set the memory. It knows the request from before, and what a team's minimum gave.
	current, period := f.history.Current.MemoryBytes, f.overridePeriods[size.Memory]
	if period == nil || !period.isPinned || f.history.hadMemoryIncident(period) {
		return current
	}
	return min(current, max(period.before.Request, period.byTeam.Request))
}

// withoutPinnedCache lowers the floor for the page cache to the memory that the service would have without a pin. A page cache fills any
// memory that it gets, so the amount that an earlier pin has added would otherwise look like a need.
func (f *facts) withoutPinnedCache(floor Floor) Floor {
	if floor.Cause.Code == reason.PageCache {
		floor.Amount = min(floor.Amount, f.memoryWithoutPin())
	}
	return floor
}

// objectsToPin reports whether a floor says that the service needs more than a pin would leave it. A floor that only holds a scale-down for
// lack of knowledge, or that is somebody's choice, does not state a need.
func (f *facts) objectsToPin(pin *Pin, floor Floor) bool {
	h, r := f.history, floor.Resource
	if floor.kind == kindHold || reason.IsChoice(floor.Cause.Code) {
		return false
	}
	if pin.AtLeast || pin.Size.Get(r) == 0 {
		return false
	}
	floor = f.withoutPinnedCache(floor)
	if !floor.Limit {
		return pin.Size.Get(r) < f.resolve(floor).Amount
	}
	if r == size.CPU && h.unlimited(r) {
		return false
	}
	return f.pinnedCapacity(pin, r) < f.resolve(floor).Amount
}

// pinnedCapacity returns the limit that a service would get under a pin, or the pinned request if it has no limit.
func (f *facts) pinnedCapacity(pin *Pin, r size.Resource) int64 {
	// Compute the limits as a decision would, if this pin were in force for CPU and memory.
	pinned := &facts{policy: f.policy, history: f.history, pins: [3]*Pin{pin, pin}}
	return cmp.Or(newDraft(pinned).limitsFor(withAmounts(f.history.Current, pin.Size)).Get(r), pin.Size.Get(r))
}

// limitObjectingFloor adapts a floor that objects to a pin which is not forced. Such a pin may have been large enough when it was made. The
// returned floor keeps the service from falling to the pin, but raises nothing, since the person has not asked for more.
func (f *facts) limitObjectingFloor(floor Floor) Floor {
	floor = f.withoutRaise(floor)
	if r := floor.Resource; f.history.Current.Get(r) > f.pinnedAmount(r) {
		floor.Cause.Message += ", which only a pin with --force overrules"
	}
	return floor
}

// withPinnedAmounts returns s with the pinned amount of each pinned resource.
//
// The purpose is that a pin of 1100Mi is not rounded up to the policy's next step. Policy.fit rounds every amount except the one that it is
// given as the current size, so the caller passes the result as that size. If a floor keeps a resource above its pin, the amount in s
// stays, because that amount must not be rounded either.
func (d *draft) withPinnedAmounts(s size.Size) size.Size {
	for _, r := range size.Resources {
		needsWholeCores := r == size.CPU && d.history.Pods.PinnedCores
		needsRounding := d.policy.coupled() || needsWholeCores
		if d.exactPin(r) == nil || needsRounding {
			continue
		}
		if amount := d.pinnedAmount(r); d.Need.Get(r) <= amount && amount <= d.policy.bounds().high.Get(r) {
			s.Set(r, amount)
		}
	}
	return s
}

// pinnedLimit returns the limit that an exact pin gives to a new request, or 0 if the policy decides the limit.
func (d *draft) pinnedLimit(r size.Resource, request int64) int64 {
	if pin := d.exactPin(r); pin != nil && request == pin.Size.Get(r) {
		return d.limitOfPin(pin, r, request)
	}
	return 0
}

// restoredLimit returns the limit from before a pin, as a lower bound for the new limit, or else 0. It applies when a pin has ended under
// which the service had too little, and the new request is at least the one from before.
func (d *draft) restoredLimit(r size.Resource, request int64) int64 {
	if pin := d.pins[r]; d.isReverting(r) && pin.AtLeast && request >= pin.Size.Get(r) {
		return d.limitOfPin(pin, r, request)
	}
	return 0
}

// limitOfPin returns the limit in a pin if it can go with a new request, or else 0. It cannot if it is below the request, or if it would
// change the QoS class of the pods.
func (d *draft) limitOfPin(pin *Pin, r size.Resource, request int64) int64 {
	if request == d.Current.Get(r) || d.CurrentLimits.Get(r) == 0 {
		return 0 // A limit changes only with its request, and none is added.
	}
	limit := pin.Limits.Get(r)
	wouldBurst := limit > request
	keepsClass := wouldBurst == d.history.hasLimitAboveRequest(r) || d.history.isBurstableAnyway(r)
	if limit >= request && keepsClass {
		return limit
	}
	return 0
}

// Objections returns what speaks against a pin if it began now, as sentences for the person who makes it.
//
// Needs say what the service is known to lack with that size, or that the amount is probably a typo. The person has to overrule them.
// Doubts are only warnings: they say why Tidemark would not scale down by itself, either to the pinned size or back from it afterwards.
func (p Pin) Objections(policy *Policy, h *History) (needs, doubts []string) {
	cpu := p.Size.CPUMillis
	isFarAboveCurrent := h.Current.CPUMillis > 0 && cpu >= max(16*core, 20*h.Current.CPUMillis)
	if isFarAboveCurrent && !p.Restores {
		needs = append(needs, fmt.Sprintf("it has %s, so %s is unlikely: millicores are written like 500m",
			Amount(size.CPU, h.Current.CPUMillis), Amount(size.CPU, cpu)))
	}
	// Find the floors that a decision would weigh against this pin. They differ from those of a service without a pin, which can get
	// temporary CPU, for example. Signals that the policy only observes do not count.
	enforced, _ := policy.Signals.split(h)
	pinned := *enforced
	pinned.Pins = []Pin{{Size: p.Size, Limits: p.Limits, AtLeast: p.AtLeast, Start: h.Now}}
	f := newFacts(policy, readHistory(policy, &pinned))
	var objecting []Floor
	for _, floor := range slices.SortedFunc(slices.Values(f.allFloors(floorFuncs)), compareFloors) {
		r, amount := floor.Resource, p.Size.Get(floor.Resource)
		holdsWithoutEnd := floor.kind == kindHold && floor.End.IsZero()
		isDoubt := floor.kind == kindHold || floor.Cause.Code == reason.PageCache
		switch {
		case f.objectsToPin(&p, floor):
			objecting = append(objecting, f.withoutPinnedCache(floor))
		case !isDoubt, amount == 0: // The floor is no reason for a warning, or the pin leaves this resource alone.
		case holdsWithoutEnd && amount > h.Current.Get(r):
			doubts = append(doubts, fmt.Sprintf("after the pin, Tidemark would not scale %s down again if it has used the extra: %s", r, floor.Cause.Message))
		case p.AtLeast, reason.IsChoice(floor.Cause.Code): // The pin scales nothing down, or the floor is only somebody's choice.
		case amount < floor.Amount:
			doubts = append(doubts, fmt.Sprintf("Tidemark itself would not scale %s down: %s", r, floor.Cause.Message))
		}
	}
	return append(needs, f.describeNeeds(objecting)...), doubts
}

// withAmounts returns s with each amount replaced by that of other, unless that is 0.
func withAmounts(s, other size.Size) size.Size {
	for _, r := range size.Resources {
		s.Set(r, cmp.Or(other.Get(r), s.Get(r)))
	}
	return s
}
