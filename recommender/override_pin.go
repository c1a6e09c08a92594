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

// Pin is a size that a person has given a service for some time. For each resource, the pin in force that began last decides.
type Pin struct {
	Size    size.Size   // amounts of 0 are not pinned
	Limits  size.Limits // that come with a change of the request; 0 leaves a limit to the policy
	AtLeast bool        // the size is only a floor

	Start, End time.Time // End is zero for a pin that lasts until it is released
	// Forced is when the person overruled what the service was known to need, or zero. Earlier signals then raise no memory.
	Forced time.Time

	Author, Reason string
	// Restores says that the pin takes back a change of Tidemark's for good. What it adds counts as added by hand, also after its release.
	Restores bool
	// KeepsRaisesFrom is from when on the pin leaves a person's raise in place. Zero stands for Start.
	KeepsRaisesFrom time.Time

	endsPlan  bool // nobody has made it: it is the way back from a plan
	isPartial bool // of a way back: running replicas may count on the extra
	beside    *Pin // of a way back: the pin with AtLeast that is in force too, if any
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

// findPins notes the pin that decides each resource.
func (f *facts) findPins() {
	h := f.history
	for _, r := range size.Resources {
		if f.mayPlan(r) {
			f.pins[r] = h.decidingPin(r)
		}
	}
	if pin := f.exactPin(size.Memory); pin != nil && !pin.Forced.IsZero() {
		isOverruled := func(s Signal) bool { return s.Time.Before(pin.Forced) }
		drop(&h.Signals, isOverruled)
		drop(&h.NearLimit, isOverruled)
		drop(&h.Trouble, func(t Trouble) bool { return !t.Kind.IsCPU() && isOverruled(t.signal()) })
	}
}

// exactPin returns the pin of a resource, or nil if there is none or it is only a floor.
func (f *facts) exactPin(r size.Resource) *Pin {
	if pin := f.pins[r]; pin != nil && !pin.AtLeast {
		return pin
	}
	return nil
}

// pinned gives a service what its pins say.
func pinned(f *facts) (floors []Floor) {
	for _, r := range size.Resources {
		if pin := f.pins[r]; pin != nil {
			cause := Reason{reason.Pinned, f.describePin(pin)}
			if pin.endsPlan {
				cause = Reason{f.endCode(r), pin.Reason}
			}
			floors = append(floors, Floor{Resource: r, Amount: f.pinnedAmount(r), Cause: cause, End: pin.End, notable: true, cap: uncapped})
			if least := pin.beside; least != nil {
				cause = Reason{reason.Pinned, f.describePin(least)}
				floors = append(floors, Floor{Resource: r, Amount: least.Size.Get(r), Cause: cause, End: least.End, notable: true, cap: uncapped})
			}
		}
	}
	return floors
}

// pinnedAmount returns the amount of a pin, or more if a rescue or a person has raised the resource since. Taking that back would
// bring the next OOM kill, or undo a later decision.
func (f *facts) pinnedAmount(r size.Resource) int64 {
	h, pin := f.history, f.pins[r]
	amount := pin.Size.Get(r)
	if pin.AtLeast {
		return amount
	}
	var raised int64
	most := f.policy.roundUp(r, amount)
	isReached := h.changeAt(pin.Start).Size.Get(r) <= most
	for step := range stepsOf(h.lastingChanges(), r) {
		change := step.resize()
		switch {
		case !change.time.After(cmp.Or(pin.KeepsRaisesFrom, pin.Start)), change.to == change.from:
			continue
		case change.to < change.from:
			raised = min(raised, change.to)
		case step.author() == AuthorPerson, isReached && h.mayBeRescue(step, pin):
			raised = change.to
		}
		isReached = isReached || change.to <= most
	}
	return max(amount, raised)
}

// mayBeRescue reports whether a raise under a pin was a rescue, or may have been one for all that is known. Other raises were pending
// when the pin began.
func (h *History) mayBeRescue(raise step, pin *Pin) bool {
	if raise.author() != AuthorUnknown {
		return reason.IsOutOfMemory(raise.cause())
	}
	return !slices.ContainsFunc(h.Pins, func(other Pin) bool { // A later pin may have asked for it.
		isLater := other.Size.Get(raise.resource) > 0 && other.Start.After(pin.Start)
		return isLater && other.isInForce(raise.change.Time)
	})
}

func (f *facts) describePin(pin *Pin) string {
	var amounts, raised []string
	for _, r := range size.Resources {
		isBesideWayBack := f.endsPlan(r) && f.pins[r].beside == pin
		if f.pins[r] != pin && !isBesideWayBack {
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
			if d.endsPlan(r) {
				text = d.describeEnd(r) + ", which leaves "
			}
			d.setNeed(r, amount, text+Amount(r, amount))
		}
	}
}

// withoutOverruled leaves out the floors that pins overrule. Rescues of memory and what the policy demands stay.
func (f *facts) withoutOverruled(floors []Floor) []Floor {
	kept := floors[:0]
	for _, floor := range floors {
		code, pin := floor.Cause.Code, f.exactPin(floor.Resource)
		isRescue := floor.Resource == size.Memory && floor.Urgent
		switch {
		case pin == nil, reason.IsPlanned(code):
		case pin.endsPlan: // The way back was checked against the floors of the size before.
			continue
		case isRescue && reason.IsOutOfMemory(code):
		case code == reason.NeedsRestart:
		case pin.Forced.IsZero() && f.objects(pin, floor):
			floor = f.againstPin(floor)
		case floor.kind == kindLimited: // It names a shortage that needs a person.
			floor.Amount = min(floor.Amount, f.pinnedAmount(floor.Resource))
		default:
			continue
		}
		kept = append(kept, floor)
	}
	return kept
}

// ownMemory returns the memory request without what a pin has added. The extra counts only once the service has been short with it.
func (f *facts) ownMemory() int64 {
	has, e := f.history.Current.MemoryBytes, f.underPlan[size.Memory]
	if e == nil || !e.isPinned || f.history.hadMemoryTrouble(e) {
		return has
	}
	return min(has, max(e.before.Request, e.byTeam.Request))
}

// withoutPinnedCache cuts the floor for a page cache, which fills whatever it gets and would turn an earlier pin into a need.
func (f *facts) withoutPinnedCache(floor Floor) Floor {
	if floor.Cause.Code == reason.PageCache {
		floor.Amount = min(floor.Amount, f.ownMemory())
	}
	return floor
}

// objects reports whether a floor says that the service needs more than a pin would leave it.
func (f *facts) objects(pin *Pin, floor Floor) bool {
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

// pinnedCapacity returns the limit that a service gets with a pin, or else the request.
func (f *facts) pinnedCapacity(pin *Pin, r size.Resource) int64 {
	pinned := &facts{policy: f.policy, history: f.history, pins: [3]*Pin{pin, pin}}
	return cmp.Or(newDraft(pinned).limitsFor(withAmounts(f.history.Current, pin.Size)).Get(r), pin.Size.Get(r))
}

// againstPin returns a floor that objects to a pin which nobody has forced. The pin may have been fine when it was made. The floor keeps
// what the service has, but raises nothing, since the person has asked for no more.
func (f *facts) againstPin(floor Floor) Floor {
	h, r := f.history, floor.Resource
	has := h.Current.Get(r)
	if floor.Limit {
		has = h.capacity(r)
	}
	floor.Amount, floor.Urgent, floor.Temporary = min(floor.Amount, has), false, false
	if h.Current.Get(r) > f.pinnedAmount(r) {
		floor.Cause.Message += ", which only a pin with --force overrules"
	}
	return floor
}

// withPinnedAmounts returns a size in which the pinned resources have their amounts, so that those are not rounded to a step. A
// resource that a floor keeps above its pin stays as it is, as that amount must not be rounded either.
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

// pinnedLimit returns the limit that a pin has for a new request, or 0. It never changes a pod's QoS class.
func (d *draft) pinnedLimit(r size.Resource, request int64) int64 {
	if pin := d.exactPin(r); pin != nil && request == pin.Size.Get(r) {
		return d.limitOfPin(pin, r, request)
	}
	return 0
}

// restoredLimit returns the least limit for a service that was short under a pin and gets at least its request from before, or 0.
func (d *draft) restoredLimit(r size.Resource, request int64) int64 {
	if pin := d.pins[r]; d.endsPlan(r) && pin.AtLeast && request >= pin.Size.Get(r) {
		return d.limitOfPin(pin, r, request)
	}
	return 0
}

func (d *draft) limitOfPin(pin *Pin, r size.Resource, request int64) int64 {
	if request == d.Current.Get(r) || d.CurrentLimits.Get(r) == 0 {
		return 0 // A limit changes only with its request, and none is added.
	}
	limit := pin.Limits.Get(r)
	wouldBurst := limit > request
	keepsClass := wouldBurst == d.history.bursts(r) || d.history.isBurstableAnyway(r)
	if limit >= request && keepsClass {
		return limit
	}
	return 0
}

// Objections returns what speaks against a pin, if it began now. A person has to overrule needs, which are what the service is
// known to lack with that size. Doubts are why Tidemark would not scale down by itself, to the pin or back from it.
func (p Pin) Objections(policy *Policy, h *History) (needs, doubts []string) {
	if cpu := p.Size.CPUMillis; cpu >= max(16*core, 20*h.Current.CPUMillis) && h.Current.CPUMillis > 0 && !p.Restores {
		needs = append(needs, fmt.Sprintf("it has %s, so %s is unlikely: millicores are written like 500m",
			Amount(size.CPU, h.Current.CPUMillis), Amount(size.CPU, cpu)))
	}
	enforced, _ := policy.Signals.split(h)
	free := *enforced
	free.Pins = nil
	f := newFacts(policy, free)
	var objecting []Floor
	for _, floor := range slices.SortedFunc(slices.Values(f.findFloors(floorFuncs)), compareFloors) {
		r, amount := floor.Resource, p.Size.Get(floor.Resource)
		holdsForGood := floor.kind == kindHold && floor.End.IsZero()
		isDoubt := floor.kind == kindHold || floor.Cause.Code == reason.PageCache
		switch {
		case f.objects(&p, floor):
			objecting = append(objecting, f.withoutPinnedCache(floor))
		case !isDoubt, amount == 0:
		case holdsForGood && amount > h.Current.Get(r):
			doubts = append(doubts, fmt.Sprintf("after the pin, Tidemark would not scale %s down again if it has used the extra: %s", r, floor.Cause.Message))
		case p.AtLeast, reason.IsChoice(floor.Cause.Code):
		case amount < floor.Amount:
			doubts = append(doubts, fmt.Sprintf("Tidemark itself would not scale %s down: %s", r, floor.Cause.Message))
		}
	}
	return append(needs, f.describeNeeds(objecting)...), doubts
}

// withAmounts returns a size with those amounts of another that are not 0.
func withAmounts(s, other size.Size) size.Size {
	for _, r := range size.Resources {
		s.Set(r, cmp.Or(other.Get(r), s.Get(r)))
	}
	return s
}
