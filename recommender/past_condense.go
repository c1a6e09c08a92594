package recommender

import (
	"cmp"
	"slices"
	"time"

	"github.com/tidemark-project/tidemark/recommender/reason"
	"github.com/tidemark-project/tidemark/recommender/size"
)

// A decision reads 90 days of changes, and some services change all day: their CPU follows the load, an autoscaler sets their replicas, or
// they are jobs that start and stop. Usage is read for only 8 days. Once such a change is older than that, it rarely affects a decision.
// This file drops the old changes and signals that affect none, so that the server need not hold or read them again.
//
// Two uses of old changes decide what has to stay. The owner's size, which is the last one that a person chose, is what caps on raises
// count from. And a scale-down that was soon followed by a raise counts as failed, which keeps CPU from being lowered again.

// CondenseAfter is the age from which a change may be condensed. It is the Window of usage plus a day, because a start or the probation
// after a scale-down may last for a day and so reach into the Window.
const CondenseAfter = Window + day

// An amount changes frequently if it falls frequentFalls times within frequentFallsWindow. After a failed scale-down, CPU is not
// lowered for the whole Window, which is longer. So no failed scale-down has held up an amount that falls this often.
const (
	frequentFalls       = 3
	frequentFallsWindow = 6 * day
)

// Condense returns fewer changes that lead to the same decisions. All given changes must be older than CondenseAfter. It thins out each
// resource separately, so a change that is kept for one resource may have an outdated amount of another. The last change has all its true
// amounts.
func Condense(changes []Change) []Change {
	if len(changes) == 0 {
		return nil
	}
	keepsCPU, skipsMemory, keepsReplicas := cpuChangesToKeep(changes), memoryChangesToSkip(changes), replicaChangesToKeep(changes)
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

// cpuChangesToKeep marks the changes of CPU that are kept. Those are the changes that no frequent falls follow, those that have another
// cause than the load, and those that the owner's size or the highest limit may come from.
func cpuChangesToKeep(changes []Change) []bool {
	keep, lasting := make([]bool, len(changes)), withoutTemporaryCPU(changes)
	for _, list := range [][]Change{changes, lasting} {
		markInfrequentChanges(keep, list, func(c *Change) int64 { return c.Size.CPUMillis })
		markInfrequentChanges(keep, list, func(c *Change) int64 { return c.Limits.CPUMillis })
	}
	authored := slices.Clone(changes)
	owners, highestLimit, hasCauses := lasting[0].cpu(), lasting[0].Limits.CPUMillis, false
	// Another tool may resize a service all day, and each of its raises counts as a person's. Only the last one is the owner's size.
	byIndex, lastByPerson := map[int]resourceChange{}, 0
	for rc := range changesWithAuthors(authored, size.CPU) {
		byIndex[rc.index] = rc
		if rc.author() == AuthorPerson {
			lastByPerson = rc.index
		}
	}
	previous, awaitsFall := 0, true // previous is the index of the last change of CPU.
	for i := 1; i < len(changes); i++ {
		if changes[i].cpu() == changes[i-1].cpu() {
			continue
		}
		change, cpu, before := &authored[i], lasting[i].cpu(), lasting[i-1].cpu()
		nextOwners := owners
		if rc, ok := byIndex[i]; ok {
			nextOwners = nextOwnersCPU(owners, rc)
		}
		isFirstCause := change.CPUCause != "" && !hasCauses // From then on, a raise without a cause counts as a person's.
		isNotable := change.hasCauseBeyondLoad() || isFirstCause
		setsOwners := i == lastByPerson || nextOwners != owners
		setsLastOwners := setsOwners && i >= lastByPerson
		setsOwnersOrHighest := setsLastOwners || cpu.LimitMillis > highestLimit
		// After a raise that is kept, keep the changes up to the next fall. Otherwise the raise would seem to have lasted, and look like
		// the repair of a failed scale-down.
		isAwaited := awaitsFall && cpu.capacity() != before.capacity()
		switch {
		case keep[i], isNotable, setsOwnersOrHighest, isAwaited:
			// What a change means depends on the amount before it, so the previous change is kept too.
			keep[previous], keep[i] = true, true
			awaitsFall = cpu.capacity() >= before.capacity()
		}
		previous, owners, highestLimit, hasCauses = i, nextOwners, max(highestLimit, cpu.LimitMillis), hasCauses || isFirstCause
	}
	return keep
}

// hasCauseBeyondLoad reports whether a change of CPU is known to come from something other than the load: the owner, a pin or a minimum,
// new pods that fell back to their template, or the repair of a failed scale-down.
func (c *Change) hasCauseBeyondLoad() bool {
	switch c.authors[size.CPU] {
	case AuthorOverride, AuthorTemplate:
		return true
	case AuthorPerson:
		return c.Origin != "" || c.CPUCause != ""
	default:
		return c.Origin != "" || c.CPUCause == reason.ScaleDownReverted
	}
}

// memoryChangesToSkip marks the changes whose memory request only followed the usage under an unchanged limit, and was replaced by the next
// such request. Decisions read only the capacity of old memory, which is the limit or else the request. So all changes of a container
// without a limit are kept.
func memoryChangesToSkip(changes []Change) []bool {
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

// replicaChangesToKeep marks the changes of replicas that are kept: those that no frequent falls follow, and each new lowest number.
func replicaChangesToKeep(changes []Change) []bool {
	keep := make([]bool, len(changes))
	var awake int64
	// Stops and starts are judged apart from the number of replicas while the service runs.
	markInfrequentChanges(keep, changes, func(c *Change) int64 { return min(c.Size.Replicas, 1) })
	markInfrequentChanges(keep, changes, func(c *Change) int64 {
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

// markInfrequentChanges marks each change of an amount, unless frequentFalls falls follow it within frequentFallsWindow. It calls amountOf
// once for each change, oldest first.
func markInfrequentChanges(keep []bool, changes []Change, amountOf func(*Change) int64) {
	amounts := make([]int64, len(changes))
	for i := range changes {
		amounts[i] = amountOf(&changes[i])
	}
	var falls []time.Time // the times of the falls after change i, newest first
	for i := len(changes) - 1; i > 0; i-- {
		fallsFrequently := len(falls) >= frequentFalls && falls[len(falls)-frequentFalls].Sub(changes[i].Time) < frequentFallsWindow
		if amounts[i] != amounts[i-1] && !fallsFrequently {
			keep[i] = true
		}
		if amounts[i] < amounts[i-1] {
			falls = append(falls, changes[i].Time)
		}
	}
}

// CondenseSignals returns fewer signals that lead to the same decisions. All given signals must be older than CondenseAfter. Signals at the
// same limit that are less than an hour apart form a series. Of each series, it keeps the first and the last signal, and one OOM kill and
// one refusal (a request rejected for lack of memory) in every six hours.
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
