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
// Decisions use old changes for two things, and the changes that these depend on have to stay:
//
//   - Tidemark's raises are capped at a multiple of the last size that a person chose, which is called the owner's size.
//   - A scale-down that was soon followed by a raise counts as failed, which keeps CPU from being lowered again.
//
// A Change has the whole size of the service from some time on. Its cause for a resource is the reason code with which Tidemark asked for
// the change, or empty. Its Origin is empty unless the change is known to come from a person, or from new pods that started with the old
// size in their template. A capacity is the limit, or else the request.

// CondenseAfter is the age from which a change may be condensed. It is the 8 days for which usage is read (Window), plus a day. A change
// affects how the usage of up to a day after it is judged: the pods may still be busy starting, and a scale-down is watched for harm.
const CondenseAfter = Window + day

// An amount "falls frequently" after a change if it falls three times within the next 6 days. Only then may the change be dropped. The
// reason is that a failed scale-down keeps CPU from being lowered for 8 days. If CPU was lowered three times soon after a change, that
// change cannot have been a part of a failed scale-down, so later decisions need not know of it.
const (
	frequentFalls       = 3
	frequentFallsWindow = 6 * day
)

// Condense returns fewer changes that lead to the same decisions. All given changes must be older than CondenseAfter.
//
// It decides separately for CPU, memory and replicas which changes to keep. Where the change of one resource is dropped, that resource
// keeps its amount from the last kept change. A Change in which nothing differs any more is left out. For example, CPU goes from 1 to 2
// cores on Monday, which is dropped, and memory rises on Tuesday, which is kept. Tuesday's Change then still has 1 core. Only the last
// change always has all its true amounts.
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

// cpuChangesToKeep marks the changes of CPU that are kept. A change is kept in any of these cases:
//
//  1. The request or the limit does not fall frequently after it (markInfrequentChanges).
//  2. It was made for something other than the load, it is the first change with a cause, or Tidemark's latest
//     series of changes begins with it (isNotable).
//  3. The owner's size comes from it (shapesFinalOwnersSize), or it sets a new highest limit (setsHighestLimit).
//  4. It follows a kept raise, up to and including the next fall (followsKeptRaise).
//
// CPU that is added for a surge of load and taken back afterwards is temporary, and the rest is lasting. Decisions read the changes both
// with and without the temporary part, so the first case is checked for both.
func cpuChangesToKeep(changes []Change) []bool {
	keep, lasting := make([]bool, len(changes)), withoutTemporaryCPU(changes)
	for _, list := range [][]Change{changes, lasting} {
		markInfrequentChanges(keep, list, func(c *Change) int64 { return c.Size.CPUMillis })
		markInfrequentChanges(keep, list, func(c *Change) int64 { return c.Limits.CPUMillis })
	}
	authored := slices.Clone(changes) // a copy, because changesWithStoredAuthors writes into each change who has made it
	ownersCPU, highestLimit, hasCauses := lasting[0].cpu(), lasting[0].Limits.CPUMillis, false
	// Another tool may resize a service all day, and each of its raises counts as a person's. Only the last one is the owner's size.
	byIndex, lastByPerson, lastByOthers := map[int]resourceChange{}, 0, 0
	for rc := range changesWithStoredAuthors(authored, size.CPU) {
		byIndex[rc.index] = rc
		if rc.author() == AuthorPerson {
			lastByPerson = rc.index
		}
		if rc.author() == AuthorPerson || rc.author() == AuthorUnknown {
			lastByOthers = rc.index
		}
	}
	previous, keepUntilFall := 0, true // previous is the index of the last change of CPU.
	for i := 1; i < len(changes); i++ {
		if changes[i].cpu() == changes[i-1].cpu() {
			continue
		}
		change, cpu, before := &authored[i], lasting[i].cpu(), lasting[i-1].cpu()
		// A person's change replaces the owner's size, and a raise by an unknown author lifts it. What counts is the lasting CPU, which may
		// rise in a change that lowers temporary CPU.
		ownersCPUAfter := ownersCPU
		if rc, ok := byIndex[i]; ok {
			rc.from, rc.to = lasting[i-1].amount(size.CPU), lasting[i].amount(size.CPU)
			ownersCPUAfter = nextOwnersCPU(ownersCPU, rc)
		}
		isFirstCause := change.CPUCause != "" && !hasCauses // From then on, a raise without a cause counts as a person's.
		// Tidemark's latest series of changes starts from the size in the manifest, and a later return to that size is nobody's choice.
		leavesManifest := i == lastByOthers || previous == lastByOthers
		isNotable := change.hasCauseBeyondLoad() || isFirstCause || leavesManifest
		setsOwnersSize := i == lastByPerson || ownersCPUAfter != ownersCPU
		shapesFinalOwnersSize := setsOwnersSize && i >= lastByPerson // A person's last change replaces all earlier owner's sizes.
		setsHighestLimit := cpu.LimitMillis > highestLimit
		// After a raise that is kept, keep the changes up to the next fall. Otherwise the raise would seem to have lasted, and look like
		// the repair of a failed scale-down.
		followsKeptRaise := keepUntilFall && cpu.capacity() != before.capacity()
		switch {
		case keep[i], isNotable, shapesFinalOwnersSize, setsHighestLimit, followsKeptRaise:
			// What a change means depends on the amount before it, so the previous change is kept too.
			keep[previous], keep[i] = true, true
			keepUntilFall = cpu.capacity() >= before.capacity()
		}
		previous, ownersCPU = i, ownersCPUAfter
		highestLimit, hasCauses = max(highestLimit, cpu.LimitMillis), hasCauses || isFirstCause
	}
	return keep
}

// hasCauseBeyondLoad reports whether a change of CPU is known to come from something other than the load: a person, a size that was pinned
// by hand, a minimum, new pods that fell back to their template, or the repair of a failed scale-down.
func (c *Change) hasCauseBeyondLoad() bool {
	switch c.authors[size.CPU] {
	case AuthorOverride, AuthorTemplate:
		return true
	case AuthorPerson: // With neither an origin nor a cause, it is only assumed that a person made the change.
		return c.Origin != "" || c.CPUCause != ""
	default:
		return c.Origin != "" || c.CPUCause == reason.ScaleDownReverted
	}
}

// memoryChangesToSkip marks the changes whose memory request may be dropped. A routine change moves the request a little, to track the
// usage. Of several routine changes in a row under an unchanged limit, only the last is kept. That is safe because decisions read only the
// capacity of old memory. Without a limit the request is the capacity, so all changes of such a container are kept.
func memoryChangesToSkip(changes []Change) []bool {
	skip := make([]bool, len(changes))
	lastRoutine, followsRoutine := 0, false // the index of the last routine change, and whether memory has not changed since
	for i := 1; i < len(changes); i++ {
		from, to := changes[i-1].amount(size.Memory), changes[i].amount(size.Memory)
		if from == to {
			continue
		}
		isRoutine := changes[i].MemoryCause == reason.Routine && changes[i].Origin == ""
		keepsLimit := to.Limit != 0 && to.Limit == from.Limit
		if !isRoutine || !keepsLimit {
			followsRoutine = false
			continue
		}
		for j := lastRoutine; followsRoutine && j < i; j++ {
			skip[j] = true
		}
		lastRoutine, followsRoutine = i, true
	}
	return skip
}

// replicaChangesToKeep marks the changes of replicas that are kept: those after which the number does not fall frequently, and each new
// lowest number.
func replicaChangesToKeep(changes []Change) []bool {
	keep := make([]bool, len(changes))
	var lastNonZero int64
	// Stops and starts are judged apart from the number of replicas while the service runs.
	markInfrequentChanges(keep, changes, func(c *Change) int64 { return min(c.Size.Replicas, 1) })
	markInfrequentChanges(keep, changes, func(c *Change) int64 {
		lastNonZero = cmp.Or(c.Size.Replicas, lastNonZero)
		return lastNonZero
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
	lastKept := map[bool]time.Time{} // the time of the last kept OOM kill (true) and refusal (false) of the series
	// continues reports whether signal i belongs to the same series as the signal before it.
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
