package recommender

import (
	"cmp"
	"slices"
	"time"

	"github.com/tidemark-project/tidemark/recommender/reason"
	"github.com/tidemark-project/tidemark/recommender/size"
)

// CPU that follows the load, the replicas of an autoscaler and the runs of a job change all day. Once such a change is older than
// the usage, no rule can tell it from those around it. This file says which changes that holds for, so that they need not be read.

// SettledAfter is the age from which a change may be condensed: the Window, and the longest start or probation that reaches into it.
const SettledAfter = Window + day

// An amount is restless while it falls so often within this time. That is less than the Window for which CPU stays after a failed
// scale-down.
const (
	restlessFalls = 3
	restlessTime  = 6 * day
)

// Condense returns fewer changes that lead to the same decisions, given changes that are all older than SettledAfter. It thins out
// each resource separately, so a change that is kept for one of them may have an outdated amount of another. The last change has all
// its amounts.
func Condense(changes []Change) []Change {
	if len(changes) == 0 {
		return nil
	}
	keepsCPU, skipsMemory, keepsReplicas := notableCPU(changes), routineMemory(changes), notableReplicas(changes)
	kept := []Change{changes[0]}
	for i := 1; i < len(changes); i++ {
		change, last := changes[i], kept[len(kept)-1]
		if !keepsCPU[i] {
			change.Size.CPUMillis, change.Limits.CPUMillis = last.Size.CPUMillis, last.Limits.CPUMillis
			change.CPUCause, change.LastingCPU = "", CPU{}
		}
		if skipsMemory[i] {
			change.Size.MemoryBytes, change.MemoryCause = last.Size.MemoryBytes, ""
		}
		if !keepsReplicas[i] {
			change.Size.Replicas, change.ReplicasCause = last.Size.Replicas, ""
		}
		differs := change.Size != last.Size || change.Limits != last.Limits
		if differs || i == len(changes)-1 {
			kept = append(kept, change)
		}
	}
	return kept
}

// notableCPU marks the changes of CPU that are kept: the last ones before a calm, and those that the owner's size or the highest
// limit may come from.
func notableCPU(changes []Change) []bool {
	keep, lasting := make([]bool, len(changes)), withoutTemporaryCPU(changes)
	for _, list := range [][]Change{changes, lasting} {
		markCalm(keep, list, func(c *Change) int64 { return c.Size.CPUMillis })
		markCalm(keep, list, func(c *Change) int64 { return c.Limits.CPUMillis })
	}
	authored := slices.Clone(changes)
	owners, highestLimit, hasCauses := lasting[0].cpu(), lasting[0].Limits.CPUMillis, false
	// Another tool may resize a service all day, and each of its raises counts as a person's. Only the last one is the owner's size.
	steps, lastByPerson := map[int]step{}, 0
	for step := range authoredSteps(authored, size.CPU) {
		steps[step.index] = step
		if step.author() == AuthorPerson {
			lastByPerson = step.index
		}
	}
	previous, awaitsFall := 0, true // the index of the last change of CPU
	for i := 1; i < len(changes); i++ {
		if changes[i].cpu() == changes[i-1].cpu() {
			continue
		}
		change, cpu, before := &authored[i], lasting[i].cpu(), lasting[i-1].cpu()
		nextOwners := owners
		if step, ok := steps[i]; ok {
			nextOwners = nextOwnersCPU(owners, step)
		}
		isFirstCause := change.CPUCause != "" && !hasCauses // From then on, a raise without one is a person's.
		isNotable := change.tellsOfMore() || isFirstCause
		setsOwners := i == lastByPerson || nextOwners != owners
		setsLastOwners := setsOwners && i >= lastByPerson
		setsRecord := setsLastOwners || cpu.LimitMillis > highestLimit
		// Without the next fall, a raise would look like the repair of a failed scale-down.
		isAwaited := awaitsFall && cpu.capacity() != before.capacity()
		switch {
		case keep[i], isNotable, setsRecord, isAwaited: // A change counts by what it has changed from, so that is kept too.
			keep[previous], keep[i], awaitsFall = true, true, cpu.capacity() >= before.capacity()
		}
		previous, owners, highestLimit, hasCauses = i, nextOwners, max(highestLimit, cpu.LimitMillis), hasCauses || isFirstCause
	}
	return keep
}

// tellsOfMore reports whether a change of CPU tells of more than the load: of its owner, a plan, a fallback or a failed scale-down.
func (c *Change) tellsOfMore() bool {
	switch c.authors[size.CPU] {
	case AuthorPlan, AuthorTemplate:
		return true
	case AuthorPerson:
		return c.Origin != "" || c.CPUCause != ""
	default:
		return c.Origin != "" || c.CPUCause == reason.ScaleDownReverted
	}
}

// routineMemory marks the changes whose memory request is from a routine step, and is replaced by another. What counts of old memory is
// its capacity, so the steps of a container without a limit are all kept.
func routineMemory(changes []Change) []bool {
	skip := make([]bool, len(changes))
	began := 0 // the index of the last change of memory if that was routine, and else 0
	for i := 1; i < len(changes); i++ {
		from, to := changes[i-1].amount(size.Memory), changes[i].amount(size.Memory)
		if from == to {
			continue
		}
		if changes[i].MemoryCause != reason.Routine || changes[i].Origin != "" || to.Limit == 0 || to.Limit != from.Limit {
			began = 0
			continue
		}
		for j := began; began > 0 && j < i; j++ {
			skip[j] = true
		}
		began = i
	}
	return skip
}

// notableReplicas marks the changes of replicas that are kept: the last ones before a calm, and each new low.
func notableReplicas(changes []Change) []bool {
	keep := make([]bool, len(changes))
	var awake int64
	markCalm(keep, changes, func(c *Change) int64 { return min(c.Size.Replicas, 1) })
	markCalm(keep, changes, func(c *Change) int64 {
		awake = cmp.Or(c.Size.Replicas, awake)
		return awake
	})
	fewest := changes[0].Size.Replicas
	for i := range changes {
		if replicas := changes[i].Size.Replicas; replicas < fewest {
			keep[i], fewest = true, replicas
		}
	}
	return keep
}

// markCalm marks the changes of an amount after which it is not restless. It asks for the amounts in their order.
func markCalm(keep []bool, changes []Change, amountOf func(*Change) int64) {
	amounts := make([]int64, len(changes))
	for i := range changes {
		amounts[i] = amountOf(&changes[i])
	}
	var falls []time.Time // the later ones, newest first
	for i := len(changes) - 1; i > 0; i-- {
		isRestless := len(falls) >= restlessFalls && falls[len(falls)-restlessFalls].Sub(changes[i].Time) < restlessTime
		if amounts[i] != amounts[i-1] && !isRestless {
			keep[i] = true
		}
		if amounts[i] < amounts[i-1] {
			falls = append(falls, changes[i].Time)
		}
	}
}

// CondenseSignals returns fewer signals that lead to the same decisions, given signals that are all older than SettledAfter. Of a
// series at one limit, it keeps the first and the last, and one OOM kill and one refusal in every few hours.
func CondenseSignals(signals []Signal) (kept []Signal) {
	const interval = 6 * time.Hour
	lastKept := map[bool]time.Time{} // by Kill
	continues := func(i int) bool {
		if i == 0 || i == len(signals) {
			return false
		}
		return signals[i].MemoryBytes == signals[i-1].MemoryBytes && signals[i].Time.Sub(signals[i-1].Time) < time.Hour
	}
	for i, signal := range signals {
		if !continues(i) {
			clear(lastKept)
		}
		if !continues(i+1) || signal.Time.Sub(lastKept[signal.Kill]) >= interval {
			kept, lastKept[signal.Kill] = append(kept, signal), signal.Time
		}
	}
	return kept
}
