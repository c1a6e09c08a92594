package recommender

import (
	"cmp"
	"slices"
	"time"

	"github.com/tidemark-project/tidemark/recommender/size"
)

// This file decides which samples of usage are believed. It is the only place that does, and it runs before any rule or floor.
//
// A sample can be wrong. When the series of two Prometheus servers are merged, for example, a counter may step back a little. That looks
// like a restart, and gives a container with a limit of 2 cores a peak of 900 cores. There are two kinds of doubtful samples:
//
//   - An impossible sample is far more than a container of that size can have used. It is dropped, unless such samples last or are
//     frequent. Then either the unit or the recorded size is wrong, and the guardrail implausibleUsage tells people.
//   - An unconfirmed sample is possible, but it is the only one above the service's capacity, which is the limit or else the request.
//     One such sample must not set a size for days, so it counts only when a second one follows.
//
// A slot is ten minutes of usage. It has the median CPU of those minutes, the CPU of the busiest minute (the peak), and the highest memory.

const (
	// A size is recorded only when all replicas have it, so one replica may have a higher limit than the recorded one. It may be one raise
	// of CPU ahead, and a canary may have got all raises of memory alone.
	cpuAboveLimit, memoryAboveLimit = shortageFactor, 2 * maxGrowth

	// Impossible samples are no longer taken for glitches if they fill so many slots in a row, or this share of all slots.
	lastingSlots  = 3
	frequentShare = 0.1
)

// unlikelyUsage returns the usage that is too high to be believed of a container without a known limit. Such a container may use far more
// than it requests. But both a multiple of the request and a large part of a node are probably samples in another unit.
func unlikelyUsage(r size.Resource, capacity int64) int64 {
	if r == size.CPU {
		return max(16*core, 10*capacity)
	}
	return max(64<<30, 100*capacity)
}

// doubtfulSamples are the slots with a sample above the capacity of its time. Each list is in the order of time.
type doubtfulSamples struct {
	impossibleMemory, impossibleCPU []*Slot
	// impossiblePeaks are in slots with a plausible median. Those that exceed a known limit are glitches however often they come.
	impossiblePeaks, peaksAboveLimit []*Slot

	memory []*Slot // possible or not
	cpu    []*Slot // possible or not; without the slots in which the service was starting, and the one that is not over
}

// dropImplausibleSamples takes the samples that are not believed out of the history.
func (h *History) dropImplausibleSamples() {
	found := h.findDoubtfulSamples()
	if h.dropImpossibleSamples(found) {
		found = h.findDoubtfulSamples() // A dropped sample confirms no other, and does not make a start look longer.
	}
	edits := slotEdits{}
	h.ignoreUnconfirmedMemory(found.memory, edits)
	// The only slot with CPU above the capacity may be the beginning of a surge, which must not meet a scale-down. So it stays in the
	// history as the load of its time, and is only left out of what rules get for a size that lasts.
	if len(found.cpu) == 1 {
		h.unconfirmedCPU = found.cpu[0].Start
	}
	edits.applyTo(h)
}

func (h *History) findDoubtfulSamples() (found doubtfulSamples) {
	older := slotsFrom(h.OlderUsage, h.Now.Add(-h.traits.MemoryWindow).Unix())
	for _, slots := range [][]Slot{older, h.Usage, h.OlderStart} {
		found.search(h, slots)
	}
	return found
}

// dropImpossibleSamples takes the glitches among the doubtful samples out of the history, and reports whether there were any.
func (h *History) dropImpossibleSamples(found doubtfulSamples) bool {
	edits := slotEdits{}
	for _, slot := range slices.Concat(found.peaksAboveLimit, glitches(found.impossiblePeaks, len(h.Usage))) {
		edits.of(slot).dropCPUPeak()
	}
	for _, slot := range glitches(found.impossibleCPU, len(h.Usage)) {
		edits.of(slot).dropCPU()
	}
	for _, slot := range glitches(found.impossibleMemory, len(h.Usage)) {
		h.ignoredMemory = append(h.ignoredMemory, *slot)
		edits.of(slot).dropMemory()
	}
	edits.applyTo(h)
	return len(edits) > 0
}

// search adds the doubtful samples among some slots of the history.
func (found *doubtfulSamples) search(h *History, slots []Slot) {
	for run, slots := range h.slotRuns(slots) {
		mostMemory := run.mostMemory
		if run.killed { // An OOM kill confirms that usage was high.
			mostMemory *= 2
		}
		mostCPU := min(run.mostCPU, unlikelyUsage(size.CPU, run.cpuLimit)) // A container without a request has no capacity to exceed.
		for i := range slots {
			slot := &slots[i]
			if slot.MemoryBytes > mostMemory {
				found.addMemory(h, slot)
			}
			if slot.cpuPeak() > mostCPU {
				found.addCPU(h, slot, run)
			}
		}
	}
}

// addMemory adds a slot whose memory is above the capacity of its time.
func (found *doubtfulSamples) addMemory(h *History, slot *Slot) {
	found.memory = append(found.memory, slot)
	capacity, isLimit := h.capacityAround(slot, size.Memory)
	most := unlikelyUsage(size.Memory, capacity)
	if isLimit {
		most = memoryAboveLimit * capacity
	}
	if capacity > 0 && slot.MemoryBytes > most {
		found.impossibleMemory = append(found.impossibleMemory, slot)
	}
}

// addCPU adds a slot whose CPU peak is above the capacity of its time.
func (found *doubtfulSamples) addCPU(h *History, slot *Slot, run *slotRun) {
	isOver := slot.Start+slotSeconds <= h.Now.Unix()
	if slot.CPUMillis > run.mostCPU && !run.starting && isOver {
		found.cpu = append(found.cpu, slot)
	}
	if run.cpuLimit == 0 && slot.cpuPeak() <= unlikelyUsage(size.CPU, 0) {
		return // Without a limit, peaks above the request are ordinary. This saves the search for the sizes around each of them.
	}
	capacity, isLimit := h.capacityAround(slot, size.CPU)
	most := unlikelyUsage(size.CPU, capacity)
	switch {
	case isLimit && (slot.Starting || !run.isPastStartTime):
		// A new pod may have got a startup boost, or an earlier size from its template.
		most = maxGrowth * h.highestCapacity(size.CPU)
	case isLimit:
		most = cpuAboveLimit * capacity
	}
	switch {
	case slot.cpuPeak() <= most:
	case slot.CPUMillis > most:
		found.impossibleCPU = append(found.impossibleCPU, slot)
	case isLimit:
		found.peaksAboveLimit = append(found.peaksAboveLimit, slot)
	default:
		found.impossiblePeaks = append(found.impossiblePeaks, slot)
	}
}

// capacityAround returns the highest capacity that a replica may have had during a slot, and whether a limit was known throughout. Replicas
// do not all get a new size at once, so the sizes of the minutes before and after the slot count too.
func (h *History) capacityAround(slot *Slot, r size.Resource) (highest int64, isLimit bool) {
	start := time.Unix(slot.Start, 0)
	first, after := h.changesDuring(start.Add(-rolloutTime), start.Add(SlotLength+rolloutTime))
	if first == after {
		return h.capacity(r), h.Limits.Get(r) > 0
	}
	isLimit = true
	for i := first; i < after; i++ {
		change := &h.Changes[i]
		highest, isLimit = max(highest, change.capacity(r)), isLimit && change.Limits.Get(r) > 0
	}
	return highest, isLimit
}

// highestCapacity returns the highest capacity that the service is known to have had.
func (h *History) highestCapacity(r size.Resource) int64 {
	highest := max(h.capacity(r), h.Original.capacity(r))
	for i := range h.Changes {
		highest = max(highest, h.Changes[i].capacity(r))
	}
	return highest
}

// glitches returns those of the slots with an impossible sample that are brief and rare exceptions among all slots.
func glitches(impossible []*Slot, allSlots int) (brief []*Slot) {
	if len(impossible) >= max(lastingSlots, int(frequentShare*float64(allSlots))) {
		return nil
	}
	for len(impossible) > 0 {
		inRow := 1
		for inRow < len(impossible) && impossible[inRow].Start == impossible[inRow-1].Start+slotSeconds {
			inRow++
		}
		if inRow < lastingSlots {
			brief = append(brief, impossible[:inRow]...)
		}
		impossible = impossible[inRow:]
	}
	return brief
}

// ignoreUnconfirmedMemory takes the slots whose memory is above the capacity of their time, and lets the second highest of them be the
// peak. The highest is lowered to that. It is dropped if no other is even half as high.
func (h *History) ignoreUnconfirmedMemory(above []*Slot, edits slotEdits) {
	if len(above) == 0 {
		return
	}
	highest := slices.MaxFunc(above, func(a, b *Slot) int { return cmp.Compare(a.MemoryBytes, b.MemoryBytes) })
	var second int64
	for _, slot := range above {
		if slot != highest {
			second = max(second, slot.MemoryBytes)
		}
	}
	switch {
	case second == highest.MemoryBytes:
		return
	case 2*second >= highest.MemoryBytes:
		edits.of(highest).MemoryBytes = second
	default:
		edits.of(highest).dropMemory()
	}
	h.ignoredMemory = append(h.ignoredMemory, *highest)
}

// dropMemory makes the memory of the slot unknown.
func (s *Slot) dropMemory() { s.MemoryBytes, s.MemoryReplicas = 0, 0 }

// dropCPU makes the CPU of the slot unknown.
func (s *Slot) dropCPU() { s.CPUMillis, s.CPUTotalMillis, s.CPUPeakMillis, s.CPUReplicas = 0, 0, 0, 0 }

// dropCPUPeak makes the peak unknown. The wrong sample may be a part of the total too, so that is cut to what the median allows.
func (s *Slot) dropCPUPeak() {
	s.CPUPeakMillis, s.CPUTotalMillis = 0, min(s.CPUTotalMillis, s.CPUMillis*int64(s.CPUReplicas))
}

// slotEdits has the changed copy of each slot that is to be replaced. The caller of Decide owns the slots, and most services need no edit,
// so a list of slots is copied only if one of them changes.
type slotEdits map[*Slot]*Slot

// of returns the copy of a slot that edits are made to.
func (e slotEdits) of(slot *Slot) *Slot {
	if e[slot] == nil {
		e[slot] = new(*slot)
	}
	return e[slot]
}

// applyTo replaces those lists of slots in a history that have an edit.
func (e slotEdits) applyTo(h *History) {
	h.OlderUsage, h.Usage, h.OlderStart = e.apply(h.OlderUsage), e.apply(h.Usage), e.apply(h.OlderStart)
}

// apply returns the slots with the edits that belong to them.
func (e slotEdits) apply(slots []Slot) []Slot {
	var edited []Slot
	for original, replacement := range e {
		i := len(slots) - len(slotsFrom(slots, original.Start))
		if i == len(slots) || &slots[i] != original {
			continue // The slot is in another list.
		}
		if edited == nil {
			edited = slices.Clone(slots)
		}
		edited[i] = *replacement
	}
	if edited == nil {
		return slots
	}
	return edited
}
