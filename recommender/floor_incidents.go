package recommender

import (
	"fmt"
	"slices"
	"time"

	"github.com/tidemark-project/tidemark/recommender/reason"
	"github.com/tidemark-project/tidemark/recommender/size"
)

// This file defines incidents, and has the floors (amounts that a service must at least have) that follow from crashes and evictions. Such
// incidents count for the length of the memory window: the time for which the rule looks back at memory usage, 8 days by default.

// Incident is something that happened to a replica and that may come from too little memory or CPU, such as a crash, an eviction or
// throttling. OOM kills are not incidents: they are a [Signal].
type Incident struct {
	Kind    IncidentKind
	Time    time.Time
	Replica string // the replica's name, which is used only for crashes

	// MemoryBytes is, for thrashing, the memory limit of the replica. For an eviction it is the usage that the kubelet saw, or 0 if that is
	// unknown or was within the request.
	MemoryBytes int64
	// ReadsPerCPUSecond is how often a replica that thrashed read from disk for each second of CPU that it used. 0 means unknown.
	ReadsPerCPUSecond float64
	// CPUMillis is, for a shortage of CPU, the usage, the request or the limit. The constant of each kind says which.
	CPUMillis int64
	// LostPercent is, for direct reads, the share of its time that the replica lost waiting for them.
	LostPercent int64
	// MayBeKill says that the cause of a crash is unknown, so that it may have been an OOM kill.
	MayBeKill bool

	reportedBytes int64 // for an eviction, what the source gave as MemoryBytes; set by readHistory, which corrects that field
}

// IncidentKind says what happened.
type IncidentKind int

// The incidents that may come from too little memory.
const (
	IncidentCrash     IncidentKind = iota // the container failed, for any reason but an OOM kill
	IncidentEviction                      // the kubelet evicted the pod to free memory
	IncidentThrashing                     // the page cache was too small for the data in use
)

// The shortages of CPU, the gravest last.
const (
	IncidentNearCPULimit = IncidentThrashing + 1 + iota // the replica used CPUMillis, which is more than 90 % of its limit
	IncidentStarved                                     // it mostly waited for CPU on a busy node, above its request of CPUMillis
	IncidentThrottled                                   // it was busy, and throttled for a quarter of the time at a limit of CPUMillis
	IncidentSaturated                                   // the same, for more than half of the time
)

// The incidents that no other size would prevent. The last two only say what the source of the usage data could not measure.
const (
	IncidentDirectReads       = IncidentSaturated + 1 + iota // the replica lost much time to reads that bypass the page cache
	IncidentSharedUnknown                                    // the source could not tell shared memory from the page cache
	IncidentThrottlingUnknown                                // the source could not see throttling
)

// IsCPU reports whether the kind is a shortage of CPU.
func (k IncidentKind) IsCPU() bool { return k >= IncidentNearCPULimit && k <= IncidentSaturated }

// signal returns the incident's time and memory as a Signal, for the functions that take one.
func (t Incident) signal() Signal { return Signal{Time: t.Time, MemoryBytes: t.MemoryBytes} }

// recentIncidents returns the incidents of a kind within the memory window.
func (h *History) recentIncidents(kind IncidentKind) []Incident {
	return h.incidentsOf(kind, h.Now.Add(-h.traits.MemoryWindow), h.Now)
}

// evictionFloor raises the memory request to the usage that the kubelet saw when it evicted a replica. Scrapes often miss that peak, and
// the kubelet first evicts the pods that use more than they request.
func evictionFloor(f *facts) []Floor {
	h := f.history
	var worst Incident
	var most int64
	for _, eviction := range h.recentIncidents(IncidentEviction) {
		need := eviction.MemoryBytes
		if limit := h.Limits.MemoryBytes; limit > 0 && need > limit {
			// The limit has been lowered or added since the eviction. A request that reaches the limit would push the limit up. The request
			// would then follow the new limit, and so on.
			need = f.largestRequest(limit) // the highest request that leaves the limit as it is
		}
		if need >= most {
			worst, most = eviction, need
		}
	}
	if most == 0 {
		return nil
	}
	message := fmt.Sprintf("its node ran out of memory and evicted a replica that used %s on %s", GiB(worst.reportedBytes), Date(worst.Time))
	return []Floor{{
		Resource: size.Memory, Amount: most, Cause: Reason{reason.EvictedForMemory, message}, End: worst.Time.Add(h.traits.MemoryWindow), Urgent: true,
	}}
}

// holdAfterIncidents forbids a scale-down of memory while repeated crashes, a restart of unknown cause, an eviction or thrashing are within
// the memory window. Usage cannot be trusted then. For example, a runtime whose heap is full exits far below the container's limit, so its
// usage suggests that it has too much memory.
func holdAfterIncidents(f *facts) (floors []Floor) {
	h := f.history
	hold := func(code, what string, all []Incident) {
		if len(all) > 0 {
			last := all[len(all)-1].Time
			end := last.Add(h.traits.MemoryWindow)
			floor := f.hold(size.Memory, Reason{code, fmt.Sprintf("%s, last on %s; memory is not scaled down before %s", what, Date(last), Date(end))}, end)
			floor.isAlwaysReported = true
			floors = append(floors, floor)
		}
	}
	crashes := h.recentIncidents(IncidentCrash)
	if !firstRepeatedCrash(crashes).IsZero() {
		hold(reason.RepeatedCrashes, fmt.Sprintf("it crashed at least %d times", len(crashes)), crashes)
	} else {
		hold(reason.MissingData, "a replica restarted for an unknown cause, which may have been an OOM kill",
			slices.DeleteFunc(crashes, func(crash Incident) bool { return !crash.MayBeKill }))
	}
	hold(reason.Evicted, "a node that ran out of memory evicted a replica", h.recentIncidents(IncidentEviction))
	hold(reason.Thrashed, "it thrashed", h.provenThrashing(h.traits.MemoryWindow))
	return floors
}

// firstRepeatedCrash returns the time of the first crash that counts as a repeat, or the zero time.
//
// The second crash of the same replica is a repeat. One crash of each replica at about the same time is not, because a rollout or the
// outage of a dependency causes that. But each run of a job is a new replica, so three crashes over more than an hour count too.
func firstRepeatedCrash(crashes []Incident) time.Time {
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

// reportCrashes adds a remark to the decision if a replica keeps crashing at the memory size that it still has, whatever the cause.
func reportCrashes(d *draft) {
	h := d.history
	counts := map[string]int{}
	for _, crash := range h.incidentsOf(IncidentCrash, h.Now.Add(-crashLoopWindow), h.Now) {
		counts[crash.Replica]++
		// The kubelet's backoff is far shorter than restartTime, so an older crash is not part of a loop that still goes on.
		isOngoing := h.Now.Sub(crash.Time) < restartTime && crash.Time.After(h.lastCapacityChange())
		if counts[crash.Replica] >= crashLoopKills && isOngoing {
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
