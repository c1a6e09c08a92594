// Package follow finds the target that a change of size has followed. Agents are the programs that apply sizes, and sources those that
// report them. A source reports only the size that a service got, so this is the one place that tells Tidemark's changes from all others.
//
// A target is the size that a recommendation has asked for, and a step is a reported change of one resource. If a target has asked for
// 4 GiB at 10:00 and the service gets 4 GiB at 10:02, that step has followed the target. It is harder when an agent gets only a part of
// the way, a platform rounds the amount up, a person merges exported manifests days later, or the source's clock is off.
//
// Temporary CPU is added for a surge of load and taken back afterwards. The rest of an amount is lasting.
//
// In doubt, a change counts as Tidemark's. A raise that was taken for a person's would lift the caps on further raises, and would stay
// for 8 days.
//
// This package is not part of Tidemark's stable API, and may change in any release.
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
	// lateStep is how long a target may still take effect after the next one has replaced it.
	lateStep = time.Hour
	// Lifetime is how long after a target a person may still apply it, as by merging an export.
	Lifetime = 8 * 24 * time.Hour
)

// Target is what a recommendation has asked of one resource: to go from Current to Goal. Cause is the reason code. A target without a cause
// asks for no change, and only ends the target before it.
type Target struct {
	Time          time.Time
	Cause         string
	Current, Goal Amount
	Lasting       Amount // Goal without its temporary CPU; zero if nothing is temporary
}

// Targets is what was asked of one resource. Both lists are oldest first.
type Targets struct {
	ForAgents []Target // the targets that were sent to agents
	// Recommended are the scale-downs that may never have been sent to an agent, as under the mode observe-only. Only a person applies
	// those.
	Recommended []Target
}

// Step is a change of one resource.
type Step struct {
	Time     time.Time
	From, To Amount
	ByOwner  bool // its source knows that a person or their tools have made it
	// Undone is when the service next returned to the amount From. It may be zero if that was not within EarlyStep.
	Undone time.Time
	// Arrived is when the step was stored, if that was more than EarlyStep after its Time. It does not depend on the source's clock.
	Arrived time.Time
}

// Match says which target a step has followed. The zero value means none.
type Match struct {
	Cause   string
	Time    time.Time // of the target; zero if the agent has undone something without one
	Goal    Amount
	Lasting Amount // the new amount without its temporary CPU; zero if nothing is temporary
}

// Matcher goes through the steps of one resource in their order. A copy can go on from where the original has got to.
//
// It remembers two targets, so that an old target does not explain an unrelated step. Suppose that the target of 10:00 asks to go from 2 to
// 4 GiB. A step to 3 GiB has followed that target, and older targets then normally explain nothing any more. A further step to 4 GiB has
// also reached it. From then on, the target can explain only a repetition of the raise (isSpent).
type Matcher struct {
	Resource size.Resource

	last     Match     // of the previous step
	followed time.Time // the time of the last target that a step has followed
	reached  time.Time // the time of the last target whose goal the service has reached
}

// Next returns the target that the next step has followed. targets must include those of the 8 days (Lifetime) before the step.
func (m *Matcher) Next(step Step, targets Targets) Match {
	m.last = m.match(step, targets)
	return m.last
}

// Skip notes a step that no target can have asked for.
func (m *Matcher) Skip() { m.last = Match{} }

// match tries these explanations for a step, and takes the first that fits:
//
//  1. The step follows a target that was sent to agents, judged by the step's time (findAgentTarget) or by its arrival (findByArrival).
//  2. An agent takes temporary CPU back without a target (reclaimsTemporaryCPU).
//  3. An agent undoes a scale-down that was withdrawn (undoesWithdrawn).
//  4. A person has applied a recommended scale-down (findRecommended).
func (m *Matcher) match(step Step, targets Targets) Match {
	if m.same(step.From, step.To) && !step.ByOwner {
		return m.last // The size has not really changed. A source has only converted or rounded it differently.
	}
	if t := cmp.Or(m.findAgentTarget(step, targets.ForAgents), m.findByArrival(step, targets.ForAgents)); t != nil {
		m.followed = t.Time
		if m.same(step.To, t.Goal) {
			m.reached = t.Time
		}
		match := Match{Cause: t.Cause, Time: t.Time, Goal: t.Goal, Lasting: m.lastingPart(t, step.To)}
		isBackAtLasting := m.same(step.To, t.Lasting) && step.From.Exceeds(step.To)
		if isBackAtLasting && t.Goal.Exceeds(t.Current) {
			match.Cause = reason.CPUGivenBack // A new pod has started without the temporary part.
		}
		return match
	}
	if m.reclaimsTemporaryCPU(step) {
		return Match{Cause: reason.CPUGivenBack, Lasting: m.lastingPart(&Target{Lasting: m.last.Lasting}, step.To)}
	}
	if m.undoesWithdrawn(step, targets.ForAgents) {
		return Match{Cause: reason.Withdrawn}
	}
	if t := findRecommended(step, targets.Recommended); t != nil {
		return Match{Cause: t.Cause, Time: t.Time, Goal: t.Goal}
	}
	return Match{}
}

// findAgentTarget returns the target for agents that a step has followed, or nil. A target is open if an agent may have been applying it at
// the time of the step. The function looks first for an open target whose amount the step reaches, and then for one that the step
// approaches. Last, it looks for an older target that a person may have applied.
func (m *Matcher) findAgentTarget(step Step, targets []Target) *Target {
	open := m.findOpen(step, targets)
	for _, t := range open {
		if m.same(step.To, t.Goal) || m.same(step.To, t.Lasting) {
			return t
		}
	}
	for _, t := range open {
		if !step.ByOwner && m.approaches(step, t) { // A person's tools would have applied the target exactly.
			return t
		}
	}
	// Go back through the earlier targets, but not before the last one that a step has followed. A manifest never has temporary CPU, so
	// compare the step with the lasting amount.
	next := indexAfter(targets, step.Time)
	for k := next - 1; k >= 0 && !targets[k].Time.Before(m.followed); k-- {
		t := &targets[k]
		mayExplain := t.Cause != "" && !m.isSpent(step, t)
		isReached := mayExplain && m.same(step.To, cmp.Or(t.Lasting, t.Goal))
		if step.Time.Sub(t.Time) < Lifetime {
			if isReached { // An export may be merged days later.
				return t
			}
			continue
		}
		// A target that stays the same keeps its time, so the newest target may be older than Lifetime and still be in force.
		isStillInForce := k == next-1 && m.same(step.From, t.Current)
		if isStillInForce && isReached {
			return t
		}
		break
	}
	return nil
}

// findByArrival handles a source whose clock is far behind. It returns the target that a step has followed if the step is dated by its
// arrival, or nil. Imported history arrives late too, and must not match by chance. So the target must have started from the amount that
// the step leaves, or be the one that is already being followed.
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

// findOpen returns the open targets, which are those that an agent may have been applying at the time of a step, the likeliest first. For a
// step at 12:00, these are:
//
//  1. The targets that were in force at some time from 11:00 to 12:00 (lateStep), newest first. An agent may be slow.
//  2. The targets up to 12:10 (EarlyStep) that start from the amount that the step leaves. The source's clock may be behind.
//
// It then drops the targets that ask for no change, and those that earlier steps have finished with.
func (m *Matcher) findOpen(step Step, targets []Target) (open []*Target) {
	after := func(d time.Duration) int { return indexAfter(targets, step.Time.Add(d)) }
	next, first := after(0), after(-lateStep)-1
	if step.ByOwner {
		first = next - 1 // Only an agent applies a target late, after the next one has replaced it.
	}
	for k := next - 1; k >= max(first, after(-Lifetime)); k-- {
		open = append(open, &targets[k])
	}
	for k, end := next, after(EarlyStep); k < end; k++ {
		// Suppose that a step lowers the amount at 12:00, and is undone at 12:03. A target of 12:05 then probably belongs to a later change
		// from the same size, and not to this step. A raise is exempt from that rule. If the source's clock is behind, both the raise for a
		// short surge and its undoing are dated before the target that asked for the raise.
		isAfterReturn := !step.Undone.IsZero() && targets[k].Time.After(step.Undone)
		if isAfterReturn && !step.To.Exceeds(step.From) {
			break
		}
		if m.same(targets[k].Current, step.From) { // The server had not seen the step yet.
			open = append(open, &targets[k])
		}
	}
	return slices.DeleteFunc(open, func(t *Target) bool {
		// A step that returns to a target from before the last followed one is undoing Tidemark's later change, and follows no target.
		// Targets with temporary CPU are exempt.
		isOvertaken := t.Time.Before(m.followed) && t.Lasting == Amount{}
		isOver := isOvertaken || m.isSpent(step, t)
		return t.Cause == "" || isOver
	})
}

// isSpent reports whether a target without temporary CPU has been reached already, and cannot explain this further step.
//
// A reached target can explain a second step: new pods may start with the old size in their template, and the agent then repeats the
// change. But the agent never goes in the opposite direction. Nor does it repeat a scale-down from a larger size than the target was made
// for, which would take away what somebody else has added.
func (m *Matcher) isSpent(step Step, t *Target) bool {
	if !t.Time.Equal(m.reached) || t.Lasting != (Amount{}) {
		return false
	}
	raises := step.To.Exceeds(step.From)
	if t.Goal.Exceeds(t.Current) {
		return !raises
	}
	startsHigher := step.From.Request > t.Current.Request+m.slack()
	return raises || startsHigher
}

func indexAfter(targets []Target, t time.Time) int {
	return sort.Search(len(targets), func(k int) bool { return targets[k].Time.After(t) })
}

// findRecommended returns the recommended scale-down that a person has applied with a step, or nil. That size is not the person's own
// choice, so it must not become the size that the caps on raises count from.
func findRecommended(step Step, recommended []Target) *Target {
	if !step.ByOwner || step.To.Request >= step.From.Request {
		return nil
	}
	if step.To.Limit > step.From.Limit {
		return nil // The person has raised the limit, which is a choice of their own.
	}
	for k := indexAfter(recommended, step.Time) - 1; k >= 0; k-- {
		if recommended[k].Goal.Request == step.To.Request {
			return &recommended[k]
		}
	}
	return nil
}

// reclaimsTemporaryCPU reports whether a step takes away some or all of a service's temporary CPU. The agent does that without a target if
// another pod needs the room on the node. Whatever is left above the lasting CPU is still temporary.
func (m *Matcher) reclaimsTemporaryCPU(step Step) bool {
	lasting := m.last.Lasting
	if step.ByOwner || lasting == (Amount{}) {
		return false
	}
	return !step.To.Exceeds(step.From) && !lasting.Exceeds(step.To)
}

// undoesWithdrawn reports whether a step undoes a scale-down that was withdrawn before the server had seen it take effect, as when a
// person stops all changes. The server then still reports the earlier size as current, and the agent gives the pods that size. No target
// asks for that raise.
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
	// If the request has stayed the same, judge the step by its limit.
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

// lastingPart returns the lasting part of got, the amount that the service got by following the target t. For example, t asks for 3 cores,
// of which 1 is lasting. If the service got 2 cores, the result is 1 core. The result is zero if nothing is temporary. That includes a
// raise whose whole goal is lasting, even if the platform has rounded it up.
func (m *Matcher) lastingPart(t *Target, got Amount) Amount {
	part := t.Lasting.AtMost(got)
	isLastingRaise := t.Lasting == t.Goal && t.Goal.Exceeds(t.Current)
	if m.same(part, got) || isLastingRaise {
		return Amount{}
	}
	return part
}
