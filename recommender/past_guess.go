package recommender

import (
	"cmp"
	"slices"
	"time"

	"github.com/tidemark-project/tidemark/recommender/follow"
	"github.com/tidemark-project/tidemark/recommender/size"
)

// This file guesses who has made a past change of a service's size, when nothing that is stored with the change tells (past_author.go).
// Usually a change can be matched with a target, which is a size that Tidemark asked for, or the program that reports it has seen who made
// it. Both may be missing, as for sizes from a time whose targets are not stored, and for programs that call Decide with sizes alone.
//
// For example, Tidemark raises a pod in place from 1Gi to 2Gi after an OOM kill, and its replacement starts with 1Gi again. No person has
// chosen that: the pod fell back to its template. The capacity is the limit, or else the request. An override is a size that a person has
// set for a time: a minimum, or a pin, which fixes the size by hand. History.Signals has the times at which a replica ran out of memory.

// authorGuesser guesses the authors of the changes of one resource. It has to be shown all of them through remember, oldest first.
type authorGuesser struct {
	policy  *Policy
	history *History

	chosenCapacities []int64       // the capacities of memory that somebody chose, oldest first
	beforeOverride   follow.Amount // what the service had before the override that is under way; zero if none is
	ownersCPU        CPU           // the CPU that a person last chose
	beforeTidemark   follow.Amount // what the service had before Tidemark's changes; zero if somebody else has changed it since
	lastAuthor       Author
}

// guess returns the likeliest author of a change. Before the guess, rc.author() is AuthorUnknown, or AuthorPerson if the change is a raise
// that no target explains. The first of these cases that applies decides:
//
//  1. The targets of that time are unknown, and the change fits the beginning or the end of an override (followsOverride).
//  2. Memory returns to an earlier capacity that nobody can have wanted (isFallback). New pods got it from their template.
//  3. The change takes all of Tidemark's changes back (returnsToManifest). That size comes from the template too.
//  4. Memory is raised again after such pods were OOM-killed (restoresRescue). Tidemark has done that.
//  5. A raise that no target explains remains a person's.
//  6. CPU is raised just after a shortage of CPU (guessCPURaise). That is normally Tidemark's.
func (g *authorGuesser) guess(rc resourceChange) Author {
	switch {
	case !rc.change.TargetsKnown && g.followsOverride(rc):
		return AuthorOverride
	case rc.resource == size.Memory && g.isFallback(rc):
		return AuthorTemplate
	case g.returnsToManifest(rc):
		return AuthorTemplate
	case g.restoresRescue(rc):
		return AuthorTidemark
	case rc.author() == AuthorPerson:
		return AuthorPerson
	case rc.resource == size.CPU && rc.raises():
		return g.guessCPURaise(rc)
	default:
		return AuthorUnknown
	}
}

// remember records what later guesses need to know about a change, whose author is set.
func (g *authorGuesser) remember(rc resourceChange) {
	switch {
	case rc.author() == AuthorTemplate: // New pods with an old size neither begin nor end an override.
	case rc.author() != AuthorOverride, rc.to == g.beforeOverride: // No override is under way any more.
		g.beforeOverride = follow.Amount{}
	case g.beforeOverride == follow.Amount{}: // An override begins.
		g.beforeOverride = rc.from
	}
	g.lastAuthor = rc.author()
	switch rc.author() {
	case AuthorTidemark:
		g.beforeTidemark = cmp.Or(g.beforeTidemark, rc.from)
	case AuthorPerson, AuthorUnknown:
		g.beforeTidemark = follow.Amount{}
	}
	// At the first change, start from the amount before it. history.Original is what a person chose before the history begins.
	if len(g.chosenCapacities) == 0 {
		g.chosenCapacities, g.ownersCPU = append(g.chosenCapacities, rc.from.Capacity()), cpuFrom(rc.from).atLeast(g.history.Original.cpu())
	}
	if rc.resource == size.Memory && rc.author() != AuthorTemplate {
		g.chosenCapacities = append(g.chosenCapacities, rc.to.Capacity())
	}
	if rc.resource == size.CPU {
		g.ownersCPU = nextOwnersCPU(g.ownersCPU, rc)
	}
}

func cpuFrom(a follow.Amount) CPU { return CPU{a.Request, a.Limit} }

// isFallback reports whether a change returns to an earlier memory capacity that nobody can have wanted. A resize in place leaves the
// template as it is, so a new pod may get an old size. There are two signs of that: the change is undone within an hour, or it lowers
// memory to a capacity that has already proved too small.
func (g *authorGuesser) isFallback(rc resourceChange) bool {
	h, capacity := g.history, rc.to.Capacity()
	if !slices.Contains(g.chosenCapacities, capacity) || capacity == rc.from.Capacity() {
		return false
	}
	before := g.chosenCapacities[len(g.chosenCapacities)-1]
	if h.isUndone(rc.index, before) {
		return true
	}
	return capacity < before && slices.ContainsFunc(h.Signals, func(kill Signal) bool {
		return kill.Time.Before(rc.change.Time) && capacity <= kill.MemoryBytes
	})
}

// returnsToManifest reports whether a change only takes Tidemark's own changes back, so that the service has the size in its manifest
// again. That happens without a target in two cases. Sizing has been turned off. Or the agent, the program that resizes pods, may no longer
// size the service, and gives an OOM-killed pod the memory of its manifest.
func (g *authorGuesser) returnsToManifest(rc resourceChange) bool {
	if rc.resource == size.Replicas || rc.to != g.beforeTidemark {
		return false
	}
	return g.policy.Modes.Of(rc.resource) == ModeOff || g.raisesKilledMemory(rc)
}

// restoresRescue reports whether a change repeats an earlier raise, after new pods fell back to their template and were OOM-killed. An
// agent does that without waiting for a target, so the change has no cause.
func (g *authorGuesser) restoresRescue(rc resourceChange) bool {
	if g.lastAuthor != AuthorTemplate || !g.raisesKilledMemory(rc) {
		return false
	}
	return rc.to.Capacity() <= g.chosenCapacities[len(g.chosenCapacities)-1]
}

// raisesKilledMemory reports whether a change raises memory from a capacity at which a replica has run out of memory.
func (g *authorGuesser) raisesKilledMemory(rc resourceChange) bool {
	if rc.resource != size.Memory || !rc.raises() {
		return false
	}
	return slices.ContainsFunc(g.history.Signals, func(kill Signal) bool {
		return kill.Time.Before(rc.change.Time.Add(resizeTime)) && nearly(kill.MemoryBytes, rc.from.Capacity())
	})
}

// isUndone reports whether the next change of memory after the i-th change went back to a capacity within an hour.
func (h *History) isUndone(i int, capacity int64) bool {
	change := &h.Changes[i]
	for _, next := range h.Changes[i+1:] {
		if next.Time.Sub(change.Time) >= time.Hour {
			break
		}
		if to := next.capacity(size.Memory); to != change.capacity(size.Memory) {
			return to == capacity
		}
	}
	return false
}

// guessCPURaise returns the author of a raise of CPU. A raise just after a reported shortage of CPU is Tidemark's, unless it is larger than
// any raise that Tidemark would make for a shortage (eight times, maxGrowth). Then it is a person's.
func (g *authorGuesser) guessCPURaise(rc resourceChange) Author {
	at := rc.change.Time
	followsSignal := slices.ContainsFunc(g.history.Incidents, func(t Incident) bool {
		isJustBefore := t.Time.Before(at.Add(resizeTime)) && at.Sub(t.Time) < CPUSignalInterval
		return t.Kind.IsCPU() && isJustBefore
	})
	if !followsSignal {
		return AuthorUnknown
	}
	most := maxGrowth * max(rc.from.Capacity(), g.ownersCPU.capacity())
	if rc.to.Capacity() > g.policy.roundUp(size.CPU, most) {
		return AuthorPerson
	}
	return AuthorTidemark
}

const (
	// lateResize is how long after the end of a pin or a minimum a change may still have been made for it.
	lateResize = time.Hour
	// clockSkew is how long before the start of a pin a change that follows it may be dated.
	clockSkew = 10 * time.Second
)

// followsOverride reports whether a change looks like one for an override. There are three such changes:
//
//   - The amount returns to what it was before the override.
//   - The amount moves towards a pin of that time, and no further.
//   - The amount is raised to one of the policy's minimums for certain hours (MinHours), within those hours.
func (g *authorGuesser) followsOverride(rc resourceChange) bool {
	change := rc.resize()
	// A return to the earlier amount is the end of the override, unless a pin still lasts. Then it is an urgent raise or a person's change.
	if rc.to == g.beforeOverride && !g.isPinnedAt(rc.resource, change.time) {
		return true
	}
	raisesTo := func(amount int64) bool {
		return change.from < min(amount, change.to) && change.to <= g.policy.roundUp(rc.resource, amount)
	}
	for _, pin := range g.history.Pins {
		amount := pin.Size.Get(rc.resource)
		reachesDownTo := amount > 0 && amount <= change.to
		lowersTo := reachesDownTo && change.to < change.from
		if pin.AtLeast { // Such a pin only sets a minimum, and never lowers anything.
			lowersTo = false
		}
		goesThere := raisesTo(amount) || lowersTo
		if goesThere && pin.mayExplain(change, amount) {
			return true
		}
	}
	// A change may be applied late, and is dated by another clock. So it may lie a little after or before the hours of a minimum.
	times := []time.Time{change.time.Add(-lateResize), change.time, change.time.Add(resizeTime)}
	return slices.ContainsFunc(g.policy.MinHours, func(m Minimum) bool {
		// The raise has to reach the minimum, or the policy's maximum if that is lower, and go no further. Lying within the hours is not
		// enough, because the minimum may have been added to the policy after the raise. An unrelated raise would then be attributed to the
		// minimum, and be reverted when the hours end.
		amount := m.Size.Get(rc.resource)
		reachesMinimum := change.to >= min(amount, g.policy.bounds().high.Get(rc.resource))
		return reachesMinimum && raisesTo(amount) && slices.ContainsFunc(times, m.Hours.Contain)
	})
}

func (g *authorGuesser) isPinnedAt(r size.Resource, at time.Time) bool {
	return slices.ContainsFunc(g.history.Pins, func(pin Pin) bool { return pin.Size.Get(r) > 0 && pin.isInForce(at) })
}

// mayExplain reports whether a change was made in the time of a pin, or reached its amount soon after.
func (p *Pin) mayExplain(change resize, amount int64) bool {
	if p.isInForce(change.time) {
		return true
	}
	if early := p.Start.Sub(change.time); early > 0 {
		return early < clockSkew && p.isInForce(p.Start)
	}
	return change.time.Sub(p.End) < lateResize && change.to == amount
}
