package recommender

import (
	"cmp"
	"fmt"
	"slices"
	"time"

	"github.com/tidemark-project/tidemark/recommender/reason"
	"github.com/tidemark-project/tidemark/recommender/size"
)

// Trouble is something that happened to a replica, and that may come from too little memory or CPU although it was no OOM kill.
type Trouble struct {
	Kind    TroubleKind
	Time    time.Time
	Replica string // only that of a crash matters

	// MemoryBytes is the limit of a replica that thrashed. For an eviction it is the usage that the kubelet saw, or 0 if that is
	// unknown or was within the request.
	MemoryBytes int64
	// ReadsPerCPUSecond is how often a replica that thrashed read from disk for each second of CPU that it used. 0 means unknown.
	ReadsPerCPUSecond float64
	// CPUMillis is the amount that a shortage of CPU names: see its kind.
	CPUMillis int64
	// LostPercent is the share of the time that direct reads have cost.
	LostPercent int64
	// MayBeKill says that the cause of a crash is unknown.
	MayBeKill bool
}

// TroubleKind says what happened.
type TroubleKind int

// The kinds of trouble.
const (
	TroubleCrash     TroubleKind = iota // the container failed, for any reason but an OOM kill
	TroubleEviction                     // the kubelet evicted the pod to free memory
	TroubleThrashing                    // the page cache was too small for the data in use
)

// The shortages of CPU, the gravest last.
const (
	TroubleNearCPULimit = TroubleThrashing + 1 + iota // it used CPUMillis, which is more than 90 % of its limit
	TroubleStarved                                    // it mostly waited for CPU on a busy node, above its request of CPUMillis
	TroubleThrottled                                  // it was busy, and throttled for a quarter of the time at a limit of CPUMillis
	TroubleSaturated                                  // the same, for more than half of the time
)

// What no size would cure.
const (
	TroubleDirectReads       = TroubleSaturated + 1 + iota // it lost much time to reads that bypass the page cache
	TroubleSharedUnknown                                   // the source of its usage could not tell shared memory from the page cache
	TroubleThrottlingUnknown                               // that source could not see throttling
)

// IsCPU reports whether the kind is a shortage of CPU.
func (k TroubleKind) IsCPU() bool { return k >= TroubleNearCPULimit && k <= TroubleSaturated }

func (t Trouble) signal() Signal { return Signal{Time: t.Time, MemoryBytes: t.MemoryBytes} }

// recentTrouble returns the trouble of a kind within the memory window.
func (h *History) recentTrouble(kind TroubleKind) []Trouble {
	return h.troubleOf(kind, h.Now.Add(-h.traits.MemoryWindow), h.Now)
}

// evicted raises the request to what the kubelet saw when it evicted a replica. Scrapes often miss that peak, and the kubelet
// evicts first those pods that use more than they request.
func evicted(f *facts) []Floor {
	h := f.history
	var worst Trouble
	var most int64
	for _, eviction := range h.recentTrouble(TroubleEviction) {
		need := h.evictedAt(eviction)
		if limit := h.Limits.MemoryBytes; limit > 0 && need > limit {
			need = f.largestRequest(limit) // A request at the limit would push that up, and then follow it, one step after the other.
		}
		if need >= most {
			worst, most = eviction, need
		}
	}
	if most == 0 {
		return nil
	}
	message := fmt.Sprintf("its node ran out of memory and evicted a replica that used %s on %s", GiB(worst.MemoryBytes), Date(worst.Time))
	return []Floor{{
		Resource: size.Memory, Amount: most, Cause: Reason{reason.EvictedForMemory, message}, End: worst.Time.Add(h.traits.MemoryWindow), Urgent: true,
	}}
}

// evictedAt returns the usage that an eviction counts at. One wrong sample must not ask for a whole node, nor raise the request to
// each new limit in turn.
func (h *History) evictedAt(eviction Trouble) int64 {
	had := h.changeAt(eviction.Time)
	return min(eviction.MemoryBytes, cmp.Or(maxGrowth*had.Size.MemoryBytes, uncapped), cmp.Or(had.Limits.MemoryBytes, uncapped))
}

// pastTrouble holds a scale-down of memory for as long as trouble is within the memory window. A runtime whose heap is full, for
// example, exits far below its limit, so its usage says that it has too much.
func pastTrouble(f *facts) (floors []Floor) {
	h := f.history
	hold := func(code, what string, all []Trouble) {
		if len(all) > 0 {
			last := all[len(all)-1].Time
			end := last.Add(h.traits.MemoryWindow)
			floor := f.hold(size.Memory, Reason{code, fmt.Sprintf("%s, last on %s; memory is not scaled down before %s", what, Date(last), Date(end))}, end)
			floor.notable = true
			floors = append(floors, floor)
		}
	}
	crashes := h.recentTrouble(TroubleCrash)
	if !repeatedAt(crashes).IsZero() {
		hold(reason.RepeatedCrashes, fmt.Sprintf("it crashed at least %d times", len(crashes)), crashes)
	} else {
		hold(reason.MissingData, "a replica restarted for an unknown cause, which may have been an OOM kill",
			slices.DeleteFunc(crashes, func(crash Trouble) bool { return !crash.MayBeKill }))
	}
	hold(reason.Evicted, "a node that ran out of memory evicted a replica", h.recentTrouble(TroubleEviction))
	hold(reason.Thrashed, "it thrashed", h.provenThrashing(h.traits.MemoryWindow))
	return floors
}

// repeatedAt returns when crashes began to repeat, or the zero time. One crash of each replica at about the same time is no
// repeat: a rollout or the outage of a dependency causes that. Each run of a job is another replica, so three over hours are.
func repeatedAt(crashes []Trouble) time.Time {
	seen := map[string]bool{}
	for i, crash := range crashes {
		goesOn := i >= 2 && crash.Time.Sub(crashes[0].Time) > time.Hour
		if seen[crash.Replica] || goesOn {
			return crash.Time
		}
		seen[crash.Replica] = true
	}
	return time.Time{}
}

// crashing names a replica that keeps crashing at the size that it still has, whatever the cause.
func crashing(d *draft) {
	h := d.history
	counts := map[string]int{}
	for _, crash := range h.troubleOf(TroubleCrash, h.Now.Add(-crashLoopWindow), h.Now) {
		counts[crash.Replica]++
		isPresent := h.Now.Sub(crash.Time) < restartTime && crash.Time.After(h.lastCapacityChange())
		if counts[crash.Replica] >= crashLoopKills && isPresent {
			cause := "without an OOM kill"
			if crash.MayBeKill {
				cause = "perhaps for lack of memory"
			}
			d.remarks = append(d.remarks, Reason{reason.Crashing, fmt.Sprintf(
				"the replica %.253q crashed at least %d times in the 30 minutes before %s, %s: see its logs",
				crash.Replica, crashLoopKills, Date(crash.Time), cause)})
			return
		}
	}
}
