package recommender

import (
	"slices"
	"time"

	"github.com/tidemark-project/tidemark/recommender/size"
)

// PastTarget is a change that agents were told to make.
type PastTarget struct {
	Time            time.Time
	Current, Target size.Size
}

// Undo returns a pin with the size from before the last lasting change that has followed one of the targets, and the time of that
// change. Changes for a pin or for the policy's hours do not count, so undoing twice gives the same size. A resource that somebody
// else has changed since is left out. The pin has no size if nothing is left.
func Undo(p *Policy, h *History, targets []PastTarget) (pin Pin, changed time.Time) {
	f := newFacts(p, *h)
	var times [3]time.Time
	var befores [3]*Change
	for _, r := range size.Resources {
		if r != size.CPU || !f.followsLoad(r) {
			befores[r], times[r] = f.lastChangeFor(r, targets)
			changed = later(changed, times[r])
		}
	}
	for r, before := range befores {
		// The resources of one target may arrive one after the other.
		if r := size.Resource(r); before != nil && changed.Sub(times[r]) < rolloutTime {
			pin.Size.Set(r, before.Size.Get(r))
			pin.Limits.Set(r, before.Limits.Get(r))
		}
	}
	return pin, changed
}

// lastChangeFor returns when a resource last changed for one of the targets, and the size from before the first step towards that
// target. The size is nil if somebody else has changed the resource since.
func (f *facts) lastChangeFor(r size.Resource, targets []PastTarget) (before *Change, changed time.Time) {
	changes := f.history.lastingChanges()
	var goal int64
	isReplaced := false
	for i := len(changes) - 1; i > 0; i-- {
		change := resize{changes[i].Time, changes[i-1].Size.Get(r), changes[i].Size.Get(r)}
		if change.from == change.to || min(change.from, change.to) == 0 || changes[i].Origin == OriginTemplate || f.history.isPlanned(r, change.time) {
			continue
		}
		target, isOurs := lastExplaining(targets, r, change)
		switch {
		case before != nil && (!isOurs || target != goal || change.to == goal):
			return before, changed
		case !isOurs:
			isReplaced = true
		case isReplaced:
			return nil, change.time
		default:
			before, changed, goal = &changes[i-1], later(changed, change.time), target
		}
	}
	return before, changed
}

// lastExplaining returns the amount of the last target that a change went to, or a part of the way. A target that reaches the
// change's amount comes first.
func lastExplaining(targets []PastTarget, r size.Resource, change resize) (amount int64, found bool) {
	for _, t := range slices.Backward(targets) {
		current, target, age := t.Current.Get(r), t.Target.Get(r), change.time.Sub(t.Time)
		isWhole := current == change.from && target == change.to // A target that stays the same keeps its time, however long it waits.
		switch {
		case target == 0 || target == current || age <= -resizeTime || age >= Window && !isWhole:
		case target == change.to:
			return target, true
		case !found && current == change.from && min(current, target) < change.to && change.to < max(current, target):
			amount, found = target, true
		}
	}
	return amount, found
}
