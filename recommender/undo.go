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
// change. The time is zero if there is no such change. Changes for a pin or for the policy's hours do not count, so undoing twice
// gives the same size.
func Undo(p *Policy, h *History, targets []PastTarget) (pin Pin, changed time.Time) {
	f := newFacts(p, *h)
	changes := f.history.lastingChanges()
	// The resources of one target may arrive one after the other.
	for i := len(changes) - 1; i > 0 && changed.Sub(changes[i].Time) < rolloutTime; i-- {
		before, after := &changes[i-1], &changes[i]
		for _, r := range size.Resources {
			change := resize{after.Time, before.Size.Get(r), after.Size.Get(r)}
			isLasting := change.from != change.to && min(change.from, change.to) > 0 && (r != size.CPU || !f.followsLoad(r))
			if !isLasting || pin.Size.Get(r) > 0 || after.Origin == OriginTemplate || f.history.isPlanned(r, after.Time) {
				continue
			}
			if slices.ContainsFunc(targets, func(t PastTarget) bool { return t.explains(r, change) }) {
				pin.Size.Set(r, change.from)
				pin.Limits.Set(r, before.Limits.Get(r))
				changed = later(changed, after.Time)
			}
		}
	}
	return pin, changed
}

// explains reports whether a change went to the target, or a part of the way.
func (t PastTarget) explains(r size.Resource, change resize) bool {
	current, target := t.Current.Get(r), t.Target.Get(r)
	isPart := current == change.from && min(current, target) < change.to && change.to < max(current, target)
	age := change.time.Sub(t.Time)
	return target > 0 && target != current && (target == change.to || isPart) && age > -resizeTime && age < Window
}
