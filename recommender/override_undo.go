package recommender

import (
	"cmp"
	"slices"
	"time"

	"github.com/tidemark-project/tidemark/recommender/follow"
	"github.com/tidemark-project/tidemark/recommender/reason"
	"github.com/tidemark-project/tidemark/recommender/size"
)

// PastTarget is a change that agents were told to make.
type PastTarget struct {
	Time            time.Time
	Current, Target size.Size
}

// Undo returns a pin with the size from before Tidemark's last lasting change, and the time of that change. Changes for a pin or for
// the policy's hours do not count, so undoing twice gives the same size. Nor do routine ones. A resource that somebody else has changed
// since is left out.
// The pin has no size if nothing is left.
//
// The targets are oldest first. They say which steps belong to one change, and they explain changes that have no stored cause.
//
// With a time other than zero, it goes back before all of Tidemark's changes since then. The last result says, by resource, why the pin
// leaves a change of Tidemark's in place.
func Undo(p *Policy, h *History, targets []PastTarget, since time.Time) (pin Pin, changed time.Time, whyLeft [3]string) {
	explained := *h
	explained.Changes = withPastTargets(p, h, targets)
	f := newFacts(p, explained)
	var found [3]undone
	var newest undone
	for _, r := range size.Resources {
		if r != size.CPU || !f.followsLoad(r) {
			found[r] = f.findUndone(r, targets, since)
		}
		if found[r].last.After(newest.last) {
			newest = found[r]
		}
	}
	for _, r := range size.Resources {
		switch before := found[r].before; {
		case found[r].last.IsZero():
		case since.IsZero() && !found[r].belongsTo(newest):
		case before == follow.Amount{}:
			whyLeft[r] = "somebody else has changed that since"
		case f.isPinnedAbove(r, before.Request): // The undo would take the place of that pin.
			whyLeft[r] = f.describePin(f.pins[r])
		default:
			restored := Change{Size: pin.Size, Limits: pin.Limits}
			restored.setAmount(r, before)
			pin.Size, pin.Limits = restored.Size, restored.Limits
		}
	}
	return pin, newest.last, whyLeft
}

func (f *facts) isPinnedAbove(r size.Resource, amount int64) bool {
	return f.pins[r] != nil && f.pins[r].Size.Get(r) > amount
}

// undone is what an undo finds of one resource.
type undone struct {
	resource size.Resource
	last     time.Time     // of Tidemark's last step
	before   follow.Amount // what it goes back to; zero if somebody else has changed the resource since
	target   PastTarget    // that the last step has followed; zero if it is unknown
}

// belongsTo reports whether the last step is a part of the same change as a later one of another resource. The resources of one target
// may arrive one after the other, but so may two changes. It is one change if the earlier target has asked for both.
func (u undone) belongsTo(later undone) bool {
	if u.last.Equal(later.last) {
		return true
	}
	if u.target.Time.IsZero() || later.last.Sub(u.last) >= rolloutTime {
		return false
	}
	r := later.resource
	direction := func(t PastTarget) int { return cmp.Compare(t.Target.Get(r), t.Current.Get(r)) }
	hasAsked := direction(u.target) != 0 && direction(u.target) == direction(later.target)
	return hasAsked && u.target.Current.Get(r) == later.before.Request
}

// findUndone goes back through Tidemark's steps: all since a time, or else those towards its last target.
func (f *facts) findUndone(r size.Resource, targets []PastTarget, since time.Time) (found undone) {
	steps := slices.Collect(stepsOf(f.history.lastingChanges(), r))
	matches := matchPast(steps, targets)
	goalOf := func(i int) int64 { return cmp.Or(matches[i].Goal.Request, steps[i].to.Request) } // its own if no target is known
	var goal int64
	isReplaced := false
	for i, step := range slices.Backward(steps) {
		author := step.author()
		if step.cause() == reason.TeamMinimum {
			author = AuthorTidemark // Unlike other plans, the person on call has no other way to end it.
		}
		switch {
		case author == AuthorPlan, author == AuthorTemplate, step.cause() == reason.OwnersSize, step.cause() == reason.Routine:
			continue
		case step.change.Time.Before(since):
			return found
		case author != AuthorTidemark && found.last.IsZero():
			isReplaced = true
		case author != AuthorTidemark:
			return found
		case isReplaced:
			return undone{resource: r, last: step.change.Time, target: targetAt(targets, matches[i].Time)}
		case found.last.IsZero():
			found, goal = undone{r, step.change.Time, step.from, targetAt(targets, matches[i].Time)}, goalOf(i)
		case !since.IsZero(), isPartOfTheWay(step, goalOf(i), goal):
			found.before = step.from
		default:
			return found
		}
	}
	return found
}

// isPartOfTheWay reports whether a step was towards the same target as a later one, and has not reached it.
func isPartOfTheWay(s step, ownGoal, laterGoal int64) bool {
	return ownGoal == laterGoal && s.to.Request != laterGoal
}

// targetAt returns the target of a time, or the zero value.
func targetAt(targets []PastTarget, at time.Time) PastTarget {
	if i := slices.IndexFunc(targets, func(t PastTarget) bool { return t.Time.Equal(at) }); i >= 0 {
		return targets[i]
	}
	return PastTarget{}
}

// matchPast returns the target of each step of one resource. Past targets have neither limits nor causes.
func matchPast(steps []step, past []PastTarget) []follow.Match {
	if len(steps) == 0 {
		return nil
	}
	r := steps[0].resource
	var targets follow.Targets
	for _, t := range past {
		if goal := t.Target.Get(r); goal > 0 && goal != t.Current.Get(r) {
			targets.Offered = append(targets.Offered, follow.Target{
				Time: t.Time, Cause: reason.PolicySize, Current: follow.Amount{Request: t.Current.Get(r)}, Goal: follow.Amount{Request: goal},
			})
		}
	}
	matcher, matches := follow.Matcher{Resource: r}, make([]follow.Match, len(steps))
	for i, s := range steps {
		if s.from.Request == s.to.Request {
			matcher.Skip()
			continue
		}
		matches[i] = matcher.Next(follow.Step{Time: s.change.Time, From: s.from, To: s.to, ByOwner: s.change.Origin == OriginOwner}, targets)
	}
	return matches
}

// withPastTargets returns the changes with a cause for each step that only the past targets explain, as it was stored without one.
func withPastTargets(p *Policy, h *History, targets []PastTarget) []Change {
	changes := withAuthors(p, h)
	for _, r := range size.Resources {
		steps := slices.Collect(stepsOf(changes, r))
		for i, match := range matchPast(steps, targets) {
			step := steps[i]
			lacksCause := !step.change.TargetsKnown && step.cause() == ""
			if lacksCause && step.author() != AuthorPlan {
				step.change.setCause(r, match.Cause)
			}
		}
	}
	return changes
}

// describeNeeds returns the deciding cause of each resource, given the floors that object to a pin or an undo.
func (f *facts) describeNeeds(objecting []Floor) (needs []string) {
	var d Decision
	for _, floor := range objecting {
		d.Floors = append(d.Floors, f.resolve(floor))
	}
	slices.SortFunc(d.Floors, compareFloors)
	for _, r := range size.Resources {
		floor := d.highestFloor(r, func(*Floor) bool { return true })
		if floor == nil {
			continue
		}
		// After a rescue, the page cache and other floors keep whatever the service has got. They are not why it has got that.
		if floor.request == f.history.Current.Get(r) || floor.Cause.Code == reason.PageCache {
			floor = cmp.Or(d.highestFloor(r, func(other *Floor) bool { return reason.Risk(other.Cause.Code) != "" }), floor)
		}
		needs = append(needs, floor.Cause.Message+", so it needs "+Amount(r, floor.Amount))
	}
	return needs
}
