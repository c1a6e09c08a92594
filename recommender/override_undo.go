package recommender

import (
	"cmp"
	"slices"
	"time"

	"github.com/tidemark-project/tidemark/recommender/follow"
	"github.com/tidemark-project/tidemark/recommender/reason"
	"github.com/tidemark-project/tidemark/recommender/size"
)

// This file finds the size for `tidemark undo`, which pins a service to what it had before Tidemark's last change. A pin is a size that a
// person sets by hand, in place of the recommended one.
//
// Tidemark makes a change by sending its agents a target, such as "go from 8 to 2 GiB". The history may show that one change as several
// steps, each of one resource: memory goes to 4 GiB at 10:00 and to 2 GiB at 10:05, and CPU follows at 10:07. The undo has to go back
// before all three steps, to 8 GiB and the earlier CPU. Undo finds those amounts like this:
//
//  1. It matches each step with the target that asked for it, to recognize Tidemark's own steps (withPastTargets).
//  2. For each resource, it goes back from Tidemark's last step to the first step with the same goal (findResourceUndo).
//  3. The newest step of any resource marks the last change. The other resources are undone only if their last steps belong to that change
//     too (belongsTo). If Undo is given a time to go back to, this test is left out.

// PastTarget is a change from the size Current to the size Target, which Tidemark has told its agents, the programs that resize pods, to
// make.
type PastTarget struct {
	Time            time.Time
	Current, Target size.Size
}

// Undo returns a pin with the size from before Tidemark's last change, and the time of that change. If since is not zero, the pin goes back
// before all of Tidemark's changes since that time.
//
// Changes for a pin or for a minimum for certain hours do not count, so undoing twice gives the same size. Neither does CPU that was added
// only for a surge of load, nor a routine change, which is a small one of a request that tracks the usage. A resource is left out of the
// pin if somebody else has changed it since, or if it is pinned to a higher amount. The result whyLeft says so, by resource. The pin has no
// size if no resource remains.
//
// The targets must be oldest first. They say which steps belong to one change, and they explain changes that have no stored cause.
func Undo(p *Policy, h *History, targets []PastTarget, since time.Time) (pin Pin, changed time.Time, whyLeft [3]string) {
	explained := *h
	explained.Changes = withPastTargets(p, h, targets)
	f := newFacts(p, readHistory(p, &explained))
	var found [3]resourceUndo
	var newest resourceUndo
	for _, r := range size.Resources {
		// A CPU request that tracks the load changes all day, and has no fixed earlier amount to return to.
		if r != size.CPU || !f.followsLoad(r) {
			found[r] = f.findResourceUndo(r, targets, since)
		}
		if found[r].last.After(newest.last) {
			newest = found[r]
		}
	}
	for _, r := range size.Resources {
		switch before := found[r].before; {
		case found[r].last.IsZero(): // Tidemark has not changed this resource.
		case since.IsZero() && !found[r].belongsTo(newest): // Its last step was a part of an earlier change.
		case before == follow.Amount{}:
			whyLeft[r] = "somebody else has changed that since"
		case f.isPinnedAbove(r, before.Request): // The undo would replace that pin, as the newest pin decides.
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

// resourceUndo says how to undo Tidemark's last change of one resource.
type resourceUndo struct {
	resource size.Resource
	last     time.Time     // the time of Tidemark's last step; zero if there is none
	before   follow.Amount // the amount to restore; zero if somebody else has changed the resource since
	target   PastTarget    // the target that the last step has followed; zero if it is unknown
}

// belongsTo reports whether the last step of this resource and a later step of another resource are parts of one change. The time alone
// does not tell, because two separate changes may also arrive within minutes. They are one change if the target of the earlier step has
// already asked for the later step. That is, it asked to move the other resource in the same direction, and from the same amount.
func (u resourceUndo) belongsTo(later resourceUndo) bool {
	if u.last.Equal(later.last) {
		return true
	}
	// Without a target nothing links the two steps. Steps that are further apart than a rollout takes (15 minutes) are separate changes.
	if u.target.Time.IsZero() || later.last.Sub(u.last) >= rolloutTime {
		return false
	}
	r := later.resource
	direction := func(t PastTarget) int { return cmp.Compare(t.Target.Get(r), t.Current.Get(r)) }
	hasAsked := direction(u.target) != 0 && direction(u.target) == direction(later.target)
	return hasAsked && u.target.Current.Get(r) == later.before.Request
}

// findResourceUndo goes backwards through the steps of a resource, to find the amount from before Tidemark's changes. It passes all of
// Tidemark's steps after since. If since is zero, it passes only the steps that led to the last target. It never goes back before a step
// that somebody else has made.
func (f *facts) findResourceUndo(r size.Resource, targets []PastTarget, since time.Time) (found resourceUndo) {
	steps := slices.Collect(changesOf(f.history.lastingChanges(), r))
	matches := matchPastTargets(steps, targets)
	// The goal of a step is the request in its target, or else the request that the step has reached.
	goalOf := func(i int) int64 { return cmp.Or(matches[i].Goal.Request, steps[i].to.Request) }
	var goal int64
	isReplaced := false // Somebody else has changed the resource after Tidemark's last step.
	for i, step := range slices.Backward(steps) {
		author := step.author()
		if step.cause() == reason.TeamMinimum {
			author = AuthorTidemark // It can be undone, as the person on call has no other way to end a team's minimum.
		}
		switch {
		case author == AuthorOverride, author == AuthorTemplate, step.cause() == reason.OwnersSize, step.cause() == reason.Routine:
			continue // The step was for a pin, a minimum or an earlier undo, came from new pods with an old template, or was routine.
		case step.change.Time.Before(since):
			return found
		case author != AuthorTidemark && found.last.IsZero():
			isReplaced = true // Go on, only to find the time of Tidemark's last step.
		case author != AuthorTidemark: // Somebody else has set the amount from which Tidemark's steps began.
			return found
		case isReplaced: // This is Tidemark's last step, but it is no longer in effect, so there is no amount to restore.
			return resourceUndo{resource: r, last: step.change.Time, target: targetAt(targets, matches[i].Time)}
		case found.last.IsZero(): // This is Tidemark's last step.
			found, goal = resourceUndo{r, step.change.Time, step.from, targetAt(targets, matches[i].Time)}, goalOf(i)
		case !since.IsZero(), isPartOfTheWay(step, goalOf(i), goal): // This earlier step is undone too.
			found.before = step.from
		default:
			return found
		}
	}
	return found
}

// isPartOfTheWay reports whether a step had the same goal as a later step, and has stopped short of that goal.
func isPartOfTheWay(s resourceChange, ownGoal, laterGoal int64) bool {
	return ownGoal == laterGoal && s.to.Request != laterGoal
}

// targetAt returns the target with the given time, or the zero value.
func targetAt(targets []PastTarget, at time.Time) PastTarget {
	if i := slices.IndexFunc(targets, func(t PastTarget) bool { return t.Time.Equal(at) }); i >= 0 {
		return targets[i]
	}
	return PastTarget{}
}

// matchPastTargets returns, for each step of one resource, the target that the step has followed. A PastTarget has neither limits nor a
// cause, so only requests are compared, and each target gets the neutral cause POLICY_SIZE.
func matchPastTargets(steps []resourceChange, past []PastTarget) []follow.Match {
	if len(steps) == 0 {
		return nil
	}
	r := steps[0].resource
	var targets follow.Targets
	for _, t := range past {
		if goal := t.Target.Get(r); goal > 0 && goal != t.Current.Get(r) {
			targets.ForAgents = append(targets.ForAgents, follow.Target{
				Time: t.Time, Cause: reason.PolicySize, Current: follow.Amount{Request: t.Current.Get(r)}, Goal: follow.Amount{Request: goal},
			})
		}
	}
	matcher, matches := follow.Matcher{Resource: r}, make([]follow.Match, len(steps))
	for i, s := range steps {
		// If only the limit has changed, there is nothing to compare with a target.
		if s.from.Request == s.to.Request {
			matcher.Skip()
			continue
		}
		matches[i] = matcher.Next(follow.Step{Time: s.change.Time, From: s.from, To: s.to, ByOwner: s.change.Origin == OriginOwner}, targets)
	}
	return matches
}

// withPastTargets returns a copy of the changes in which missing causes are filled in from the past targets. Without a cause, a step that
// has followed a target would not be recognized as Tidemark's.
func withPastTargets(p *Policy, h *History, targets []PastTarget) []Change {
	changes := readAuthors(p, h)
	for _, r := range size.Resources {
		steps := slices.Collect(changesOf(changes, r))
		for i, match := range matchPastTargets(steps, targets) {
			step := steps[i]
			lacksCause := !step.change.TargetsKnown && step.cause() == ""
			if lacksCause && step.author() != AuthorOverride {
				step.change.setCause(r, match.Cause)
			}
		}
	}
	return changes
}

// describeNeeds explains why a pin or an undo is too small. It takes the floors that lie above that size, where a floor is the least amount
// that one cause, such as an OOM kill, demands. It returns one sentence for each resource, about the floor that decides.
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
		// After an urgent raise, the floor for the page cache and some others rise to whatever amount the service has. They are then the
		// highest floors, but the person should read about the harm that caused the raise, such as an OOM kill. So prefer a floor that
		// names a risk.
		if floor.request == f.history.Current.Get(r) || floor.Cause.Code == reason.PageCache {
			floor = cmp.Or(d.highestFloor(r, func(other *Floor) bool { return reason.Risk(other.Cause.Code) != "" }), floor)
		}
		needs = append(needs, floor.Cause.Message+", so it needs "+Amount(r, floor.Amount))
	}
	return needs
}
