// Package follow finds the target that a change of size has followed. Sources report only the size that a service got, so this is the
// one place that tells Tidemark's own changes from all others.
//
// In doubt, a change is ours: a raise that passed for a person's would lift the caps, and stay for 8 days.
package follow

import (
	"cmp"
	"slices"
	"sort"
	"time"

	"github.com/tidemark-project/tidemark/recommender/reason"
	"github.com/tidemark-project/tidemark/recommender/size"
)

const (
	// EarlyStep is how much earlier than its target a step may be dated, as the two come from different clocks.
	EarlyStep = 10 * time.Minute
	// lateStep is how long after its end a target may still take effect.
	lateStep = time.Hour
	// Lifetime is how long after a target a person may still apply it, as by merging an export.
	Lifetime = 8 * 24 * time.Hour
)

// Target is what a recommendation has asked of one resource. One without a cause only ends the target before it.
type Target struct {
	Time          time.Time
	Cause         string
	Current, Goal Amount
	Lasting       Amount // of Goal; zero if nothing is temporary
}

// Targets is what was asked of one resource. Both lists are oldest first.
type Targets struct {
	Offered []Target // to agents
	// Recommended are the scale-downs that may never have been offered, as under the mode observe-only. Only a person applies those.
	Recommended []Target
}

// Step is a change of one resource.
type Step struct {
	Time     time.Time
	From, To Amount
	ByOwner  bool // its source knows that a person or their tools have made it
	// Undone is when the service next had From again. It may be zero if that was not within EarlyStep.
	Undone time.Time
	// Arrived is when the step was stored, if that was more than EarlyStep after its time. No clock of a source has a part in it.
	Arrived time.Time
}

// Match says which target a step has followed. The zero value means none.
type Match struct {
	Cause   string
	Time    time.Time // of the target; zero if the agent has undone something without one
	Goal    Amount
	Lasting Amount // the lasting part of what the step has given; zero if all is lasting
}

// Matcher goes through the steps of one resource in their order. A copy can go on from where the original has got to.
type Matcher struct {
	Resource size.Resource

	last     Match
	followed time.Time // the last target that a step has followed
	reached  time.Time // the last target whose goal the service has had
}

// Next returns the target of the next step. It needs the targets from Lifetime before the step on.
func (m *Matcher) Next(step Step, targets Targets) Match {
	m.last = m.match(step, targets)
	return m.last
}

// Skip notes a step that no target can have asked for.
func (m *Matcher) Skip() { m.last = Match{} }

func (m *Matcher) match(step Step, targets Targets) Match {
	if m.same(step.From, step.To) && !step.ByOwner {
		return m.last // It is the same size again, as a source has converted it.
	}
	if t := cmp.Or(m.findOffered(step, targets.Offered), m.findByArrival(step, targets.Offered)); t != nil {
		m.followed = t.Time
		if m.same(step.To, t.Goal) {
			m.reached = t.Time
		}
		match := Match{Cause: t.Cause, Time: t.Time, Goal: t.Goal, Lasting: m.lastingPart(t, step.To)}
		isBack := m.same(step.To, t.Lasting) && step.From.Exceeds(step.To)
		if isBack && t.Goal.Exceeds(t.Current) {
			match.Cause = reason.CPUGivenBack // A new pod has started without the temporary part.
		}
		return match
	}
	if m.givesWay(step) {
		return Match{Cause: reason.CPUGivenBack, Lasting: m.lastingPart(&Target{Lasting: m.last.Lasting}, step.To)}
	}
	if m.undoesWithdrawn(step, targets.Offered) {
		return Match{Cause: reason.Withdrawn}
	}
	if t := findRecommended(step, targets.Recommended); t != nil {
		return Match{Cause: t.Cause, Time: t.Time, Goal: t.Goal}
	}
	return Match{}
}

// findOffered returns the target for agents that a step has followed, or nil.
func (m *Matcher) findOffered(step Step, targets []Target) *Target {
	open := m.findOpen(step, targets)
	for _, t := range open {
		if m.same(step.To, t.Goal) || m.same(step.To, t.Lasting) {
			return t
		}
	}
	for _, t := range open {
		if !step.ByOwner && m.approaches(step, t) { // A person's tools apply a target as it is.
			return t
		}
	}
	next := indexAfter(targets, step.Time)
	for k := next - 1; k >= 0 && !targets[k].Time.Before(m.followed); k-- {
		t := &targets[k]
		mayExplain := t.Cause != "" && !m.isSpent(step, t)
		isMade := mayExplain && m.same(step.To, cmp.Or(t.Lasting, t.Goal))
		if step.Time.Sub(t.Time) < Lifetime {
			if isMade { // An export may be merged days later.
				return t
			}
			continue
		}
		isStillOffered := k == next-1 && m.same(step.From, t.Current) // A target that stays the same keeps its time.
		if isStillOffered && isMade {
			return t
		}
		break
	}
	return nil
}

// findByArrival returns the target that a step has followed if the clock of its source is far behind, or nil. Imported history arrives
// late too, so the target must have started from the size that the step leaves, or be one that is already being followed.
func (m *Matcher) findByArrival(step Step, targets []Target) *Target {
	if step.Arrived.IsZero() {
		return nil
	}
	step.Time, step.Undone = step.Arrived, time.Time{}
	for _, t := range m.findOpen(step, targets) {
		isNext := m.same(t.Current, step.From) || t.Time.Equal(m.followed)
		isTowardsGoal := m.same(step.To, t.Goal) || (!step.ByOwner && m.approaches(step, t))
		if isNext && isTowardsGoal && !t.Time.After(step.Arrived) {
			return t
		}
	}
	return nil
}

// findOpen returns the targets that an agent may have been applying at the time of a step, the likeliest first.
func (m *Matcher) findOpen(step Step, targets []Target) (open []*Target) {
	after := func(d time.Duration) int { return indexAfter(targets, step.Time.Add(d)) }
	next, first := after(0), after(-lateStep)-1
	if step.ByOwner {
		first = next - 1
	}
	for k := next - 1; k >= max(first, after(-Lifetime)); k-- {
		open = append(open, &targets[k])
	}
	for k, end := next, after(EarlyStep); k < end; k++ {
		// It is probably about a later time with the same size. Under a slow clock, a surge and its end look alike, so a raise stays ours.
		isAfterReturn := !step.Undone.IsZero() && targets[k].Time.After(step.Undone)
		if isAfterReturn && !step.To.Exceeds(step.From) {
			break
		}
		if m.same(targets[k].Current, step.From) { // The server had not seen the step yet.
			open = append(open, &targets[k])
		}
	}
	return slices.DeleteFunc(open, func(t *Target) bool {
		// Whoever goes back to a lasting target from before the last one that was followed undoes our change.
		isOvertaken := t.Time.Before(m.followed) && t.Lasting == Amount{}
		isOver := isOvertaken || m.isSpent(step, t)
		return t.Cause == "" || isOver
	})
}

// isSpent reports whether a lasting target has been reached, and cannot explain another step. An agent does repeat a change after new pods
// have fallen back to their template, but it never goes the other way.
func (m *Matcher) isSpent(step Step, t *Target) bool {
	if !t.Time.Equal(m.reached) || t.Lasting != (Amount{}) {
		return false
	}
	raises := step.To.Exceeds(step.From)
	if t.Goal.Exceeds(t.Current) {
		return !raises
	}
	takesAnothersRaise := step.From.Request > t.Current.Request+m.slack()
	return raises || takesAnothersRaise
}

func indexAfter(targets []Target, t time.Time) int {
	return sort.Search(len(targets), func(k int) bool { return targets[k].Time.After(t) })
}

// findRecommended returns the recommended scale-down that a person has applied with a step, or nil. That is not their own choice, and
// must not become the size that the caps count from.
func findRecommended(step Step, recommended []Target) *Target {
	if !step.ByOwner || step.To.Request >= step.From.Request {
		return nil
	}
	if step.To.Limit > step.From.Limit {
		return nil // They have added something of their own.
	}
	for k := indexAfter(recommended, step.Time) - 1; k >= 0; k-- {
		if recommended[k].Goal.Request == step.To.Request {
			return &recommended[k]
		}
	}
	return nil
}

// givesWay reports whether a step takes away some of what a service had beyond its lasting CPU. The agent does that without a target
// if another pod needs the room, and what is left is still temporary.
func (m *Matcher) givesWay(step Step) bool {
	lasting := m.last.Lasting
	if step.ByOwner || lasting == (Amount{}) {
		return false
	}
	return !step.To.Exceeds(step.From) && !lasting.Exceeds(step.To)
}

// undoesWithdrawn reports whether a step returns from a scale-down that was withdrawn, as by a hold, before the server had seen it
// take effect. The agent then gives the pods the size that the server still has, for which there is no target.
func (m *Matcher) undoesWithdrawn(step Step, targets []Target) bool {
	if step.ByOwner || m.last.Time.IsZero() || !step.To.Exceeds(step.From) {
		return false
	}
	recent := targets[indexAfter(targets, step.Time.Add(-lateStep)):indexAfter(targets, step.Time.Add(EarlyStep))]
	return slices.ContainsFunc(recent, func(t Target) bool {
		return t.Cause == "" && t.Time.After(m.last.Time) && m.same(t.Current, step.To)
	})
}

// approaches reports whether a step goes a part of the way to a target, or as far beyond it as a platform may round it up.
func (m *Matcher) approaches(step Step, t *Target) bool {
	slack := m.slack()
	start, from, to, goal := t.Current.Request, step.From.Request, step.To.Request, t.Goal.Request
	if m.isClose(from, to) {
		start, from, to, goal = t.Current.Limit, step.From.Limit, step.To.Limit, t.Goal.Limit
	} else if m.addsOwnLimit(step, t) {
		return false
	}
	if to > from {
		wasOnTheWay := start-slack <= from && from < goal
		return wasOnTheWay && to <= m.roundedUp(goal)+slack
	}
	wasOnTheWay := start+slack >= from && from > goal
	return wasOnTheWay && to >= goal-slack
}

// addsOwnLimit reports whether a step raises the limit further than an agent would for a target. Some agents know only requests, and
// keep the ratio of the limit.
func (m *Matcher) addsOwnLimit(step Step, t *Target) bool {
	if step.From.Limit == 0 || step.From.Request == 0 {
		return false
	}
	scaled := float64(step.From.Limit) * float64(step.To.Request) / float64(step.From.Request)
	return step.To.Limit > m.roundedUp(max(step.From.Limit, t.Goal.Limit, int64(scaled)))+m.slack()
}

// lastingPart returns how much of what a service got for a target is lasting, or zero if all is.
func (m *Matcher) lastingPart(t *Target, got Amount) Amount {
	part := t.Lasting.AtMost(got)
	isLastingRaise := t.Lasting == t.Goal && t.Goal.Exceeds(t.Current)
	if m.same(part, got) || isLastingRaise {
		return Amount{}
	}
	return part
}
