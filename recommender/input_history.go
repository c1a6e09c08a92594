package recommender

import (
	"cmp"
	"math"
	"slices"
	"time"

	"github.com/tidemark-project/tidemark/recommender/size"
)

// This file has History, the input of Decide beside the policy. It describes one service, which is one container of a workload with all its
// replicas. Usage comes in slots of ten minutes. A signal is an event such as an OOM kill. A source is a program that reports usage,
// signals and sizes, and an agent is one that applies the target, the size that Decide wants the service to have now.
//
// The policy's rule computes a need from the usage. Limits and requests are per replica, and a capacity is the limit, or else the request.

const (
	// SlotLength is the time that one row of usage covers.
	SlotLength = 10 * time.Minute
	// Window is how far back usage counts. It is longer than a week, or else the peak of a weekly job would be forgotten just before the
	// job runs again.
	Window = 8 * 24 * time.Hour
	// StartTime is how long a replica is taken to be busy starting.
	StartTime = 30 * time.Minute
	// StartSlots is how many slots one start may be reported in.
	StartSlots = 6

	slotSeconds = int64(SlotLength / time.Second)
)

// History is all that a decision depends on.
type History struct {
	Now     time.Time
	Current size.Size // the size that the service has
	Changes []Change  // its sizes, oldest first, as far back as the signals go; the last one is Current
	Usage   []Slot    // oldest first, at most one for each ten minutes
	Signals []Signal  // oldest first
	Pins    []Pin     // sizes that people have chosen, by their start: as far back as the signals go, and future ones
	Advice  *Advice   // the newest advice of an outside recommender, if there is one

	// Releases say which releases have run when, oldest first. They are empty if the source cannot tell.
	Releases []RunningReleases

	// Original is the last size that a person chose before Changes begins: the last one with OriginOwner, or else the service's first. The
	// caps on raises count from such a size. It is zero if Changes has all sizes.
	Original Change

	Limits    size.Limits // the limits that go with Current
	NearLimit []Signal    // when memory usage was about to reach the limit, oldest first

	// TargetLimits are the memory limits of past targets. If TargetLimitsKnown is set, a signal does not count at a higher limit than the
	// service can have had, according to these limits and those in Changes.
	TargetLimits      []TargetLimit
	TargetLimitsKnown bool
	// PendingRescueBytes is the memory request of an urgent raise that agents have been told to make, and that no size shows yet.
	PendingRescueBytes int64
	// CanAwaitRelease says that the service's agent can give a size to new pods alone. A scale-down that needs a restart is then published
	// although the policy allows no restart, and takes effect at the owner's next release.
	CanAwaitRelease bool
	// HasInPlaceAgent says that the service's agent resizes running pods, and sets requests and limits separately.
	HasInPlaceAgent bool

	// OlderUsage is the memory usage before the Window, oldest first, for a rule that looks further back. The two highest slots
	// of each day are enough.
	OlderUsage []Slot
	// OlderStart has the slots before the Window in which a replica was starting, oldest first. Only the CPU peaks of the last StartSlots
	// of them are read, and only under a CPU limit.
	OlderStart []Slot

	Asleep     bool // the service has no replicas but still exists
	Autoscaler Autoscaler
	// MissingSeries names, for CPU and for memory, a metric that the source lacks and that a scale-down would need.
	MissingSeries [2]string
	// MissingTables is the same for a table that cannot be read.
	MissingTables [2]string

	Incidents []Incident // crashes, evictions and other shortages; oldest first, as far back as the signals go
	Settings  []Setting  // the memory that the container's program is configured to use, oldest first
	Pods      Pods
	// Starts are the times of the slots in which a replica was starting, oldest first and as far back as the signals go. The last of each
	// hour is enough. They matter only after a scale-down of memory, or after a raise for a pin or a minimum.
	Starts []time.Time

	// Groups has the histories of the groups of replicas beside the service by name, also of removed ones: see [Groups].
	Groups map[string]*History
	// Containers are the other containers of the service's pods, if its autoscaler goes by CPU or memory.
	Containers []*History
	// Group is the name of the group that this service is, if it is one.
	Group string

	// Set by readHistory.
	traits             Traits    // the settings of the policy's rule
	memoryPeakInWindow int64     // what MemoryPeak returns for the memory window
	ignoredMemory      []Slot    // the slots with a sample of memory that is not believed, as they were reported
	unconfirmedCPU     int64     // the start of the only slot with CPU above the service's capacity, or 0
	lasting            []Change  // Changes without the CPU that was added temporarily for a surge of load
	adoptedRequests    [2]int64  // CPU and memory: an override's request that a person has since written into the manifest, or 0
	rollbacks          rollbacks // the releases that were rolled back

	// Set by newFacts.
	ownersCPUMillis  int64 // the CPU request that a person last chose
	movesCPULimit    bool  // the CPU limit rises and falls with the request
	limitProtects    bool  // the memory limit covers rare peaks, so the request has to cover only recent usage
	needsCPUHeadroom bool  // usage should stay well below the CPU request
	needsCalmCPU     bool  // the CPU request must stay steady, and not follow the load
	exitsWhenFull    bool  // the runtime exits when its heap is full, so a Signal without Kill means a restart too
}

// Change is a size that the service got.
type Change struct {
	Time   time.Time
	Size   size.Size // no replicas: the service was stopped
	Limits size.Limits
	Origin Origin
	// MemoryCause is the reason code with which a target asked for this change of memory. If it is empty, the cause is guessed.
	MemoryCause string
	// CPUCause is the same for a change of the CPU request or limit.
	CPUCause string
	// LastingCPU is the CPU without the temporary part that was added for a surge of load, as the target that the change has followed
	// stated it. It is zero if no part is temporary, and it is read only where the CPU differs from that of the change before.
	LastingCPU CPU
	// ReplicasCause is the same as MemoryCause for a change of the replicas.
	ReplicasCause string
	// TargetsKnown says that the change was compared with all targets of its time. An empty cause then means that no target explains the
	// change of that resource.
	TargetsKnown bool
	// Revision is that of the latest recommendation that the change has followed, or 0.
	Revision int64

	authors [3]Author // who made the change, by resource; set by Decide
}

// cause returns the stored cause of the change of a resource, or "".
func (c *Change) cause(r size.Resource) string {
	return [...]string{size.CPU: c.CPUCause, size.Memory: c.MemoryCause, size.Replicas: c.ReplicasCause}[r]
}

func (c *Change) setCause(r size.Resource, cause string) {
	*[...]*string{size.CPU: &c.CPUCause, size.Memory: &c.MemoryCause, size.Replicas: &c.ReplicasCause}[r] = cause
}

// TargetLimit is the memory limit of a past target, with the time at which a target first had it.
type TargetLimit struct {
	Time        time.Time
	MemoryBytes int64
}

// Origin says where a size came from, if the source can tell. It is empty otherwise, and for sizes that an agent applied.
type Origin string

// The origins.
const (
	OriginOwner    Origin = "owner"    // a person or their tools set the size
	OriginTemplate Origin = "template" // new pods fell back to an unchanged template; nobody chose the size
)

// Slot is how much a service used in ten minutes. CPU and memory are those of the busiest replica, as all replicas get the
// same size. CPUMillis is the median of the minutes, and MemoryBytes the highest value.
//
// An evaluation walks through more than a thousand slots several times. The small fields are adjacent, so that a slot takes only 64 bytes.
type Slot struct {
	Start            int64 // Unix time in seconds
	CPUMillis        int64
	CPUTotalMillis   int64 // the CPU time of all replicas, divided by the length of the slot
	MemoryBytes      int64
	CPUReplicas      int32 // for how many replicas the CPU usage is known
	MemoryReplicas   int32 // for how many replicas the memory usage is known
	ThrottledSeconds int32 // of wall time
	ThrottlingKnown  bool  // if not, usage near the size is taken for a sign that CPU is at its limit
	Starting         bool  // a replica was younger than StartTime, such as after a release; false if that is unknown
	CacheKnown       bool  // the page cache was measured
	CacheBytes       int64 // the largest page cache of any replica; it is no part of MemoryBytes
	CPUPeakMillis    int64 // the highest usage of any replica in one minute; 0 if that is unknown
}

// Signal says that a replica was killed or refused requests for lack of memory.
type Signal struct {
	Time        time.Time
	Kill        bool  // an OOM kill; otherwise the program refused requests
	MemoryBytes int64 // what the replica had: its limit, if that is known

	reportedBytes int64 // what the source gave as MemoryBytes; set by readHistory, which corrects that field
}

// Advice is what an outside recommender said. Amounts of 0 say nothing.
type Advice struct {
	Time    time.Time
	Size    size.Size
	Message string

	// ForGroup says that the advice is about a group beside the service. Size.Replicas is then the group's number of replicas, where 0
	// means none, and the advice says nothing else.
	ForGroup bool
}

// replicas returns for how many replicas the slot has the usage of CPU or of memory.
func (s *Slot) replicas(r size.Resource) int32 {
	if r == size.CPU {
		return s.CPUReplicas
	}
	return s.MemoryReplicas
}

// cpuPeak returns the highest CPU sample of any replica, as far as that is known.
func (s *Slot) cpuPeak() int64 { return max(s.CPUPeakMillis, s.CPUMillis) }

// atLimit reports whether the service used all the CPU that it had, and would have used more. Measured throttling decides that, because a
// service without a limit often uses all of its request and more. Only if throttling is unknown does usage near the limit count.
func (s *Slot) atLimit(limit int64) bool {
	if s.ThrottlingKnown {
		return s.ThrottledSeconds >= atLimitThrottled
	}
	usesAll := limit > 0 && float64(s.CPUMillis) >= atLimitFrom*float64(limit)
	return usesAll || s.ThrottledSeconds >= atLimitThrottled
}

// Since returns the slots that begin at the given time or later.
func (h *History) Since(since time.Time) []Slot {
	return slotsFrom(h.Usage, since.Unix())
}

// lastSlot returns the newest slot since the given time that meets a condition, or nil.
func (h *History) lastSlot(since time.Time, meets func(*Slot) bool) *Slot {
	for _, slots := range [][]Slot{h.Since(since), slotsFrom(h.OlderUsage, since.Unix())} {
		for i := len(slots) - 1; i >= 0; i-- {
			if meets(&slots[i]) {
				return &slots[i]
			}
		}
	}
	return nil
}

// leavesWindow returns when the newest slot that meets a condition leaves a window, or the zero time if none is in it.
func (h *History) leavesWindow(window time.Duration, meets func(*Slot) bool) time.Time {
	if slot := h.lastSlot(h.Now.Add(-window), meets); slot != nil {
		return time.Unix(slot.Start, 0).Add(window)
	}
	return time.Time{}
}

// slotsFrom returns the slots that begin at the given Unix time or later.
func slotsFrom(slots []Slot, from int64) []Slot {
	switch last := len(slots) - 1; { // Most calls want all slots or none.
	case last < 0 || slots[0].Start >= from:
		return slots
	case slots[last].Start < from:
		return nil
	}
	// If the slots have no gaps, the index follows from the time. That saves a search, which a decision about a service that is resized all
	// day would make thousands of times.
	if first := int((from - slots[0].Start + slotSeconds - 1) / slotSeconds); first > 0 && first < len(slots) {
		if slots[first-1].Start < from && from <= slots[first].Start {
			return slots[first:]
		}
	}
	first, _ := slices.BinarySearchFunc(slots, from, func(slot Slot, start int64) int {
		return cmp.Compare(slot.Start, start)
	})
	return slots[first:]
}

// completeSlots returns the slots without the one that has not ended yet, whose CPU usage is that of only a few minutes.
func completeSlots(slots []Slot, now time.Time) []Slot {
	return slots[:len(slots)-len(slotsFrom(slots, now.Unix()-slotSeconds+1))]
}

// WithHeadroom returns the amount and a share of it more, rounded up. It subtracts a little first, so that a floating-point error does not
// cost a whole step.
func WithHeadroom(amount int64, share float64) int64 {
	return int64(math.Ceil(float64(amount)*(1+share) - 1e-6))
}

// capacity returns the current limit of a resource, or else its request.
func (h *History) capacity(r size.Resource) int64 { return cmp.Or(h.Limits.Get(r), h.Current.Get(r)) }

// hasLimitAboveRequest reports whether the current limit of a resource is above its request.
func (h *History) hasLimitAboveRequest(r size.Resource) bool {
	return h.Limits.Get(r) > h.Current.Get(r)
}

// unlimited reports whether a resource is known to have no limit.
func (h *History) unlimited(r size.Resource) bool { return h.Limits.Known && h.Limits.Get(r) == 0 }

// incidentsOf returns the incidents of a kind after one time and up to another, oldest first.
func (h *History) incidentsOf(kind IncidentKind, after, until time.Time) (found []Incident) {
	for _, t := range h.Incidents {
		isInPeriod := t.Time.After(after) && !t.Time.After(until)
		if t.Kind == kind && isInPeriod {
			found = append(found, t)
		}
	}
	return found
}

// MeanReplicas returns how many replicas a service had on average, if their number has both risen and fallen within the Window. Otherwise
// it returns 0, because the present number then predicts the next month better.
//
// The mean covers the last week, or else as many whole days as are known, so that it does not depend on the time of day.
func (h *History) MeanReplicas() float64 {
	if len(h.Changes) == 0 {
		return 0
	}
	period := min(h.Now.Sub(h.Changes[0].Time), 7*day)
	if period >= day {
		period = period.Truncate(day)
	}
	// Go back through the sizes, and add up the replicas of each, weighted by how long it lasted within the period.
	var replicaSeconds float64
	hasRisen, hasFallen, end := false, false, h.Now
	for i, change := range slices.Backward(h.Changes) {
		begin := slices.MaxFunc([]time.Time{change.Time, h.Now.Add(-period)}, time.Time.Compare)
		if begin.Before(end) {
			replicaSeconds, end = replicaSeconds+float64(change.Size.Replicas)*end.Sub(begin).Seconds(), begin
		}
		if i == 0 || h.Now.Sub(change.Time) > Window {
			break
		}
		before := h.Changes[i-1].Size.Replicas
		hasRisen, hasFallen = hasRisen || change.Size.Replicas > before, hasFallen || change.Size.Replicas < before
	}
	if !hasRisen || !hasFallen || period <= 0 {
		return 0
	}
	return replicaSeconds / period.Seconds()
}
