package recommender

import (
	"cmp"
	"slices"
	"time"

	"github.com/tidemark-project/tidemark/recommender/follow"
	"github.com/tidemark-project/tidemark/recommender/size"
)

// guesser finds the authors of the steps that have neither a cause nor an origin. Those are the changes of sources that cannot tell,
// sizes from before the tables had targets, and the changes of programs that call Decide with sizes alone.
type guesser struct {
	policy  *Policy
	history *History

	chosen     []int64       // the capacities of memory that somebody chose, oldest first
	beforePlan follow.Amount // what the service had before the plan that is under way; zero if none is
	owners     CPU
	beforeOurs follow.Amount // what the service had before our changes; zero if somebody else has changed it since
	lastAuthor Author
}

func (g *guesser) guess(s step) Author {
	switch {
	case !s.change.TargetsKnown && g.followsPlan(s):
		return AuthorPlan
	case s.resource == size.Memory && g.isFallback(s):
		return AuthorTemplate
	case g.returnsToManifest(s):
		return AuthorTemplate
	case g.restoresRescue(s):
		return AuthorTidemark
	case s.author() == AuthorPerson:
		return AuthorPerson
	case s.resource == size.CPU && s.raises():
		return g.guessCPURaise(s)
	default:
		return AuthorUnknown
	}
}

// note remembers what later guesses depend on.
func (g *guesser) note(s step) {
	switch {
	case s.author() == AuthorTemplate:
	case s.author() != AuthorPlan, s.to == g.beforePlan:
		g.beforePlan = follow.Amount{}
	case g.beforePlan == follow.Amount{}:
		g.beforePlan = s.from
	}
	g.lastAuthor = s.author()
	switch s.author() {
	case AuthorTidemark:
		g.beforeOurs = cmp.Or(g.beforeOurs, s.from)
	case AuthorPerson, AuthorUnknown:
		g.beforeOurs = follow.Amount{}
	}
	if len(g.chosen) == 0 {
		g.chosen, g.owners = append(g.chosen, s.from.Capacity()), cpuFrom(s.from).atLeast(g.history.Original.cpu())
	}
	if s.resource == size.Memory && s.author() != AuthorTemplate {
		g.chosen = append(g.chosen, s.to.Capacity())
	}
	if s.resource == size.CPU {
		g.owners = nextOwnersCPU(g.owners, s)
	}
}

func cpuFrom(a follow.Amount) CPU { return CPU{a.Request, a.Limit} }

// isFallback reports whether a step returns to an earlier capacity of memory that nobody can have wanted. A resize in place leaves the
// template as it is, so a new pod may get an old size. That is soon changed again, or has already caused an OOM kill.
func (g *guesser) isFallback(s step) bool {
	h, capacity := g.history, s.to.Capacity()
	if !slices.Contains(g.chosen, capacity) || capacity == s.from.Capacity() {
		return false
	}
	before := g.chosen[len(g.chosen)-1]
	if h.isUndone(s.index, before) {
		return true
	}
	return capacity < before && slices.ContainsFunc(h.Signals, func(kill Signal) bool {
		return kill.Time.Before(s.change.Time) && capacity <= h.MemoryAt(kill)
	})
}

// returnsToManifest reports whether a step only takes our own changes back. That happens without a target when sizing is turned off, and
// when an agent that may no longer size a service gives a killed pod the memory of its manifest.
func (g *guesser) returnsToManifest(s step) bool {
	if s.resource == size.Replicas || s.to != g.beforeOurs {
		return false
	}
	return g.policy.Modes.Of(s.resource) == ModeOff || g.raisesKilledMemory(s)
}

// restoresRescue reports whether a step gives back memory that new pods had lost by falling back to a size that was killed. An agent does
// that without waiting for a target.
func (g *guesser) restoresRescue(s step) bool {
	if g.lastAuthor != AuthorTemplate || !g.raisesKilledMemory(s) {
		return false
	}
	return s.to.Capacity() <= g.chosen[len(g.chosen)-1]
}

// raisesKilledMemory reports whether a step raises memory from a capacity at which a replica has run out of it.
func (g *guesser) raisesKilledMemory(s step) bool {
	if s.resource != size.Memory || !s.raises() {
		return false
	}
	return slices.ContainsFunc(g.history.Signals, func(kill Signal) bool {
		return kill.Time.Before(s.change.Time.Add(resizeTime)) && nearly(g.history.MemoryAt(kill), s.from.Capacity())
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

// guessCPURaise tells a raise that has answered a signal from one that has gone beyond any answer to it.
func (g *guesser) guessCPURaise(s step) Author {
	at := s.change.Time
	followsSignal := slices.ContainsFunc(g.history.Trouble, func(t Trouble) bool {
		isJustBefore := t.Time.Before(at.Add(resizeTime)) && at.Sub(t.Time) < CPUSignalInterval
		return t.Kind.IsCPU() && isJustBefore
	})
	if !followsSignal {
		return AuthorUnknown
	}
	most := maxGrowth * max(s.from.Capacity(), g.owners.capacity())
	if s.to.Capacity() > g.policy.roundUp(size.CPU, most) {
		return AuthorPerson
	}
	return AuthorTidemark
}

const (
	// lateResize is how long after the end of a plan a change may still follow it.
	lateResize = time.Hour
	// clockSkew is how long before the start of a pin a change that follows it may be dated.
	clockSkew = 10 * time.Second
)

// followsPlan reports whether a step went towards the amount of a pin of its time and no further, to that of a minimum, or back from there.
func (g *guesser) followsPlan(s step) bool {
	change := s.resize()
	if s.to == g.beforePlan && !g.isPinnedAt(s.resource, change.time) { // Under a pin, that is a rescue or a person's doing.
		return true
	}
	raisesTo := func(amount int64) bool {
		return change.from < min(amount, change.to) && change.to <= g.policy.roundUp(s.resource, amount)
	}
	for _, pin := range g.history.Pins {
		amount := pin.Size.Get(s.resource)
		reachesDownTo := amount > 0 && amount <= change.to
		lowersTo := reachesDownTo && change.to < change.from
		if pin.AtLeast {
			lowersTo = false
		}
		goesThere := raisesTo(amount) || lowersTo
		if goesThere && pin.mayExplain(change, amount) {
			return true
		}
	}
	times := []time.Time{change.time.Add(-lateResize), change.time, change.time.Add(resizeTime)} // Sizes are dated by another clock.
	return slices.ContainsFunc(g.policy.MinHours, func(m Minimum) bool {
		// The minimum may be newer than the change. If any raise at its hours passed for its own, its end would take that back too.
		amount := m.Size.Get(s.resource)
		isReached := change.to >= min(amount, g.policy.bounds().high.Get(s.resource))
		return isReached && raisesTo(amount) && slices.ContainsFunc(times, m.Hours.Contain)
	})
}

func (g *guesser) isPinnedAt(r size.Resource, at time.Time) bool {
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
