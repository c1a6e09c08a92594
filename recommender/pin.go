package recommender

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/tidemark-project/tidemark/internal/reason"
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
}

func (p *Pin) isInForce(at time.Time) bool {
	return !at.Before(p.Start) && (p.End.IsZero() || at.Before(p.End))
}

// findPins notes the pin that decides each resource.
func (f *facts) findPins() {
	h := f.history
	for i := range h.Pins {
		for _, r := range size.Resources {
			if pin := &h.Pins[i]; pin.Size.Get(r) > 0 && pin.isInForce(h.Now) && f.mayPlan(r) {
				f.pins[r] = pin
			}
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
			floors = append(floors, Floor{Resource: r, Amount: f.pinnedAmount(r), Cause: cause, End: pin.End, notable: true, cap: uncapped})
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
	for _, change := range h.resizes(r) {
		origin, cause := h.changeAt(change.time).Origin, h.changeAt(change.time).cause(r)
		wasReplaced := slices.ContainsFunc(h.Pins, func(p Pin) bool { return p.Size.Get(r) > 0 && p.Start.After(pin.Start) && p.isInForce(change.time) })
		isUnexplained := cause == "" && origin != OriginTemplate && !wasReplaced && !h.isPlanned(r, change.time)
		switch {
		case !change.time.After(pin.Start):
			continue
		case change.to < change.from:
			raised = min(raised, change.to)
		case origin == OriginOwner, isReached && (isUnexplained || reason.IsOutOfMemory(cause)):
			raised = change.to
		}
		isReached = isReached || change.to <= most
	}
	return max(amount, raised)
}

func (f *facts) describePin(pin *Pin) string {
	var amounts, raised []string
	for _, r := range size.Resources {
		if f.pins[r] != pin {
			continue
		}
		amounts = append(amounts, Amount(r, pin.Size.Get(r)))
		if amount := f.pinnedAmount(r); amount > pin.Size.Get(r) {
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
			d.setNeed(r, amount, "a pin overrules that with "+Amount(r, amount))
		}
	}
}

// withoutOverruled leaves out the floors that pins overrule. Rescues of memory and what the policy demands stay.
func (f *facts) withoutOverruled(floors []Floor) []Floor {
	kept := floors[:0]
	for _, floor := range floors {
		code := floor.Cause.Code
		isRescue := floor.Resource == size.Memory && floor.Urgent && reason.IsOutOfMemory(code)
		switch {
		case f.exactPin(floor.Resource) == nil, isRescue, reason.IsPlanned(code), code == reason.NeedsRestart:
		case floor.kind == kindLimited: // It names a shortage that needs a person.
			floor.Amount = min(floor.Amount, f.pinnedAmount(floor.Resource))
		default:
			continue
		}
		kept = append(kept, floor)
	}
	return kept
}

// withPinnedAmounts returns a size in which the pinned resources have their amounts, so that those are not rounded to a step.
func (f *facts) withPinnedAmounts(s size.Size) size.Size {
	for _, r := range size.Resources {
		if f.exactPin(r) != nil && !f.policy.coupled() && (r != size.CPU || !f.history.Pods.PinnedCores) {
			s.Set(r, f.pinnedAmount(r))
		}
	}
	return s
}

// pinnedLimit returns the limit that a pin has for a new request, or 0. It never changes a pod's QoS class.
func (d *draft) pinnedLimit(r size.Resource, request int64) int64 {
	pin := d.exactPin(r)
	if pin == nil || request != pin.Size.Get(r) || request == d.Current.Get(r) || d.CurrentLimits.Get(r) == 0 {
		return 0
	}
	if limit := pin.Limits.Get(r); limit >= request && limit > request == d.history.bursts(r) {
		return limit
	}
	return 0
}

// Objections returns what speaks against a pin, if it began now. A person has to overrule needs, which are what the service is
// known to lack with that size. Doubts are why Tidemark would not scale down by itself, to the pin or back from it.
func (p Pin) Objections(policy *Policy, h *History) (needs, doubts []string) {
	if cpu := p.Size.CPUMillis; cpu >= max(16*core, 20*h.Current.CPUMillis) && h.Current.CPUMillis > 0 {
		needs = append(needs, fmt.Sprintf("it has %s, so %s is unlikely: millicores are written like 500m",
			Amount(size.CPU, h.Current.CPUMillis), Amount(size.CPU, cpu)))
	}
	enforced, _ := policy.Signals.split(h)
	free := *enforced
	free.Pins = nil
	f := newFacts(policy, free)
	limits := newDraft(&facts{policy: f.policy, history: f.history, pins: [3]*Pin{&p, &p}}).limitsFor(withAmounts(h.Current, p.Size))
	for _, floor := range slices.SortedFunc(slices.Values(f.findFloors(floorFuncs)), compareFloors) {
		r, gets := floor.Resource, p.Size.Get(floor.Resource)
		if floor.Limit {
			gets = cmp.Or(limits.Get(r), gets)
		}
		isChoice := slices.Contains([]string{reason.OwnersSize, reason.MinHours, reason.InitReserves, reason.LastingCPU, reason.Autoscaled}, floor.Cause.Code)
		switch amount := f.resolve(floor).Amount; {
		case floor.kind == kindHold && floor.End.IsZero() && p.Size.Get(r) > h.Current.Get(r):
			doubts = append(doubts, fmt.Sprintf("after the pin, Tidemark would not scale %s down again: %s", r, floor.Cause.Message))
		case p.AtLeast || p.Size.Get(r) == 0 || gets >= amount || isChoice || floor.Limit && h.unlimited(r) && r == size.CPU:
		case floor.kind == kindHold:
			doubts = append(doubts, fmt.Sprintf("Tidemark itself would not scale %s down: %s", r, floor.Cause.Message))
		default:
			needs = append(needs, fmt.Sprintf("%s, so it needs %s", floor.Cause.Message, Amount(r, amount)))
		}
	}
	return needs, doubts
}

// withAmounts returns a size with those amounts of another that are not 0.
func withAmounts(s, other size.Size) size.Size {
	for _, r := range size.Resources {
		s.Set(r, cmp.Or(other.Get(r), s.Get(r)))
	}
	return s
}
