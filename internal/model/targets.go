package model

import (
	"cmp"
	"slices"
	"sort"
	"time"

	"github.com/tidemark-project/tidemark/internal/reason"
	"github.com/tidemark-project/tidemark/recommender"
	"github.com/tidemark-project/tidemark/recommender/size"
)

// Sources report only the size that a service got. This file finds the target that a change of CPU has followed. In doubt, a
// change is ours: a surge that passed for a person's raise would lift the cap, and stay for 8 days.

const (
	// earlySize is how much earlier than its target a size may be dated, as the two come from different clocks.
	earlySize = 10 * time.Minute
	// lateSize is how long after its end a target may still take effect.
	lateSize = time.Hour
	// CPUTargetLifetime is how long after a target a person may still apply it.
	CPUTargetLifetime = recommender.Window
)

// CPUTarget is what a recommendation has asked of a service's CPU. One without a cause only ends the target before it.
type CPUTarget struct {
	Time            time.Time
	Cause           string
	Current, Target recommender.CPU
	Lasting         recommender.CPU // of Target; zero if nothing is temporary
}

// CPUTargetOf returns the target of a change, and whether it is one for AddCPUCauses.
func CPUTargetOf(c Change) (CPUTarget, bool) {
	r := c.Recommendation
	t := CPUTarget{
		Time: time.UnixMicro(r.GetRevision()), Cause: Adjustment(r, size.CPU).GetCause(), Lasting: LastingFromAPI(r.GetLastingCpu()).Target,
		Current: CPUOf(SizeFromAPI(r.GetCurrent()), LimitsFromAPI(r.GetCurrentLimits())),
		Target:  CPUOf(SizeFromAPI(r.GetTarget()), LimitsFromAPI(r.GetTargetLimits())),
	}
	if c.Deleted || c.OnlyReport {
		return t, false
	}
	endsLastTarget := c.EndsCPUTarget && r.GetLastingCpu() == nil
	return t, t.Cause != "" || endsLastTarget
}

// CPUOf returns the CPU request and limit of a size.
func CPUOf(s size.Size, limits size.Limits) recommender.CPU {
	return recommender.CPU{RequestMillis: s.CPUMillis, LimitMillis: limits.CPUMillis}
}

// AddCPUCauses sets CPUCause and LastingCPU in the changes that have followed one of the targets. Both lists are oldest first.
func AddCPUCauses(changes []recommender.Change, targets []CPUTarget) {
	new(CPUCauses).Add(changes, targets)
}

// CPUCauses is how far AddCPUCauses has come, so that it can go on later without the earlier changes.
type CPUCauses struct {
	cause    string // of the last change of CPU
	lasting  recommender.CPU
	followed time.Time // the last target that a change has followed
}

// Add is AddCPUCauses for changes that begin with the last one of the previous call. It needs the targets from CPUTargetLifetime
// before the second change on.
func (s *CPUCauses) Add(changes []recommender.Change, targets []CPUTarget) {
	followed := sort.Search(len(targets), func(k int) bool { return !targets[k].Time.Before(s.followed) })
	for i := 1; i < len(changes); i++ {
		c := &changes[i]
		step := cpuStep{c.Time, CPUOf(changes[i-1].Size, changes[i-1].Limits), CPUOf(c.Size, c.Limits), c.Origin == recommender.OriginOwner}
		if step.from == step.to {
			continue
		}
		if isSameCPU(step.from, step.to) && !step.byOwner {
			c.CPUCause, c.LastingCPU = s.cause, s.lasting
		} else if k := step.findTarget(targets, followed); k >= 0 {
			c.CPUCause, c.LastingCPU, followed = targets[k].Cause, targets[k].lastingPart(step.to), k
			s.followed = targets[k].Time
			isBack := isSameCPU(step.to, targets[k].Lasting) && isRaise(step.to, step.from)
			if isBack && isRaise(targets[k].Current, targets[k].Target) {
				c.CPUCause = reason.CPUGivenBack // A new pod has started without the temporary part.
			}
		} else if step.givesWay(s.lasting) {
			c.CPUCause, c.LastingCPU = reason.CPUGivenBack, (&CPUTarget{Lasting: s.lasting}).lastingPart(step.to)
		}
		s.cause, s.lasting = c.CPUCause, c.LastingCPU
	}
}

// cpuStep is a change of the CPU request or limit.
type cpuStep struct {
	time     time.Time
	from, to recommender.CPU
	byOwner  bool
}

// givesWay reports whether the step takes away some of what a service had beyond its lasting CPU. The agent does that without a target
// if another pod needs the room, and what is left is still temporary.
func (s cpuStep) givesWay(lasting recommender.CPU) bool {
	if s.byOwner || lasting == (recommender.CPU{}) {
		return false
	}
	return !isRaise(s.from, s.to) && !isRaise(s.to, lasting)
}

// findTarget returns the index of the target that the step has followed, or -1. Followed is that of an earlier step. Whoever goes
// back to a lasting target from before that one undoes our change.
func (s cpuStep) findTarget(targets []CPUTarget, followed int) int {
	after := func(d time.Duration) int {
		t := s.time.Add(d)
		return sort.Search(len(targets), func(k int) bool { return targets[k].Time.After(t) })
	}
	oldest, next := after(-CPUTargetLifetime), after(0)
	first := after(-lateSize) - 1
	if s.byOwner {
		first = next - 1
	}
	var open []int // the likeliest first
	for k := next - 1; k >= max(first, oldest); k-- {
		open = append(open, k)
	}
	for k, end := next, after(earlySize); k < end; k++ {
		if isSameCPU(targets[k].Current, s.from) { // The server had not seen the step yet.
			open = append(open, k)
		}
	}
	open = slices.DeleteFunc(open, func(k int) bool {
		isOvertaken := k < followed && targets[k].Lasting == recommender.CPU{}
		return targets[k].Cause == "" || isOvertaken
	})
	for _, k := range open {
		if isSameCPU(s.to, targets[k].Target) || isSameCPU(s.to, targets[k].Lasting) {
			return k
		}
	}
	for _, k := range open {
		if !s.byOwner && s.approaches(&targets[k]) {
			return k
		}
	}
	for k := next - 1; k >= max(followed, oldest); k-- { // An export may be merged days later.
		if t := &targets[k]; t.Cause != "" && isSameCPU(s.to, cmp.Or(t.Lasting, t.Target)) {
			return k
		}
	}
	return -1
}

// approaches reports whether the step goes a part of the way to a target, or beyond it to the next whole core.
func (s cpuStep) approaches(t *CPUTarget) bool {
	start, from, to, goal := t.Current.RequestMillis, s.from.RequestMillis, s.to.RequestMillis, t.Target.RequestMillis
	if isSameAmount(from, to) {
		start, from, to, goal = t.Current.LimitMillis, s.from.LimitMillis, s.to.LimitMillis, t.Target.LimitMillis
	}
	if to > from {
		wasOnTheWay := start-1 <= from && from < goal
		return wasOnTheWay && to <= (goal+999)/1000*1000+1
	}
	wasOnTheWay := start+1 >= from && from > goal
	return wasOnTheWay && to >= goal-1
}

// lastingPart returns how much of the CPU that a service got for the target is lasting, or zero if all is.
func (t *CPUTarget) lastingPart(got recommender.CPU) recommender.CPU {
	part := recommender.CPU{RequestMillis: min(t.Lasting.RequestMillis, got.RequestMillis), LimitMillis: min(t.Lasting.LimitMillis, got.LimitMillis)}
	isLastingRaise := t.Lasting == t.Target && isRaise(t.Current, t.Target)
	if isSameCPU(part, got) || isLastingRaise {
		return recommender.CPU{}
	}
	return part
}

func isRaise(from, to recommender.CPU) bool {
	return to.RequestMillis > from.RequestMillis || to.LimitMillis > from.LimitMillis
}

// isSameCPU reports whether two known requests agree, and their limits if both have one.
func isSameCPU(a, b recommender.CPU) bool {
	if min(a.RequestMillis, b.RequestMillis) <= 0 || !isSameAmount(a.RequestMillis, b.RequestMillis) {
		return false
	}
	return min(a.LimitMillis, b.LimitMillis) == 0 || isSameAmount(a.LimitMillis, b.LimitMillis)
}

// isSameAmount allows for a source that converts from cores or from a cgroup's shares.
func isSameAmount(a, b int64) bool { return max(a-b, b-a) <= 1 }
