package recommender

import (
	"cmp"
	"fmt"
	"math"
	"math/bits"
	"slices"
	"time"

	"github.com/tidemark-project/tidemark/recommender/size"
)

// This file defines advice to a service's owner, and finds one kind of it: a smaller heap. A JVM with -Xmx8g that has never used more than
// 1 GiB cannot be scaled down, because its heap may still grow to 8 GiB. Tidemark does not change -Xmx, so it tells the owner which value
// would do, and how much memory that would free. hpa_advice.go finds the advice about autoscalers.

// OwnerAdvice is a change that would free requests, and that only the owner of a service can make. Tidemark never applies it. The advised
// value must not change with every small change of usage, because each new value is published.
type OwnerAdvice struct {
	Kind             AdviceKind
	Setting          string // as its owner knows it, such as -Xmx
	Present, Advised int64  // the setting's current and advised values, in the unit that Kind says

	// FreedCPUMillis and FreedMemoryBytes are by how much the recommended requests of all replicas would fall, on average.
	FreedCPUMillis, FreedMemoryBytes int64
	// Sentence says what to change, what that frees, and what the owner gives up.
	Sentence string
}

// AdviceKind says what an OwnerAdvice changes, and so the unit of its values.
type AdviceKind string

// The kinds of advice.
const (
	AdviceHeap    AdviceKind = "HEAP"              // a smaller fixed heap, in bytes
	AdviceTarget  AdviceKind = "AUTOSCALER_TARGET" // a higher utilization of CPU, in percent
	AdviceMinimum AdviceKind = "AUTOSCALER_MIN"    // a lower minimum, in replicas
	AdviceValue   AdviceKind = "AUTOSCALER_VALUE"  // millicores for each replica, in place of the present percentage
)

const (
	heapHeadroom = 0.25 // the share added to the peak of all memory, of which the heap is only a part
	smallestHeap = 64 << 20
	// heapGrowth is the share by which the peak of the last two days may exceed the earlier peak, for usage to count as stable.
	heapGrowth = 0.1

	// Following advice takes a release, so it has to free at least this share of the recommended request, and at least this amount.
	leastFreedShare = 0.2
	leastFreedBytes = 128 << 20
)

// adviseSmallerHeap advises a lower value for a fixed heap that is far above the usage. It makes the decision a second time with that
// value, so that the advice promises exactly what following it would free.
//
// A setting is the memory that the container's program is configured to use, such as -Xmx. EffectiveSettings lists its reported values,
// oldest first. Window is the last 8 days.
func (s *stages) adviseSmallerHeap(p *Policy, h *History, d *Decision) []OwnerAdvice {
	settings := h.EffectiveSettings()
	if len(settings) == 0 || d.Modes.Memory == ModeOff || !h.mayAdviseHeap(settings) {
		return nil
	}
	heap, peak := settings[len(settings)-1], h.MemoryPeak(h.Now.Add(-Window))
	advised := roundHeapUp(WithHeadroom(peak, heapHeadroom))
	if advised > times(1-leastFreedShare, heap.Bytes) || !h.hasStableMemory(peak) {
		return nil
	}
	withAdvice := *h
	withAdvice.Settings = slices.Clone(h.Settings)
	for i := range withAdvice.Settings {
		withAdvice.Settings[i].resize(advised)
	}
	newDecision := s.decide(p, &withAdvice)
	freed := d.Recommended.MemoryBytes - newDecision.Recommended.MemoryBytes
	// Withheld means that the scale-down would not be made, because the policy forbids it or the data are in doubt.
	if newDecision.Withheld[size.Memory] || freed < max(leastFreedBytes, times(leastFreedShare, d.Recommended.MemoryBytes)) {
		return nil
	}
	replicas := cmp.Or(h.MeanReplicas(), float64(h.Current.Replicas))
	format := func(bytes int64) string { return size.FormatMemory(ceilDiv(bytes, 1<<20) << 20) }
	return []OwnerAdvice{{
		Kind: AdviceHeap, Setting: heap.Name, Present: heap.Bytes, Advised: advised,
		FreedCPUMillis:   int64(replicas * float64(d.Recommended.CPUMillis-newDecision.Recommended.CPUMillis)),
		FreedMemoryBytes: int64(replicas * float64(freed)),
		Sentence: fmt.Sprintf("Lowering `%s` from %s to %s would free %s for each replica, which used at most %s in the last %s, "+
			"but leaves less heap for a higher load.", heap.Name, format(heap.Bytes), format(advised), format(freed), format(peak), h.DescribeWindow(Window)),
	}}
}

// mayAdviseHeap reports whether the latest of the settings is a fixed heap, and the usage shows how much of that heap the service needs.
func (h *History) mayAdviseHeap(settings []Setting) bool {
	s := settings[len(settings)-1]
	isRecentOtherValue := func(then Setting) bool {
		return h.Now.Sub(then.LastSeen) < Window && math.Abs(float64(then.Bytes-s.Bytes)) > settingTolerance*float64(s.Bytes)
	}
	switch {
	case !s.Heap, s.Mode == SettingFollows:
		return false // The setting is a cache, or it is a share of the memory limit and so shrinks with the limit.
	case h.Pods.Stateful:
		return false // The heap of a database may hold a cache that is not warm yet.
	case slices.ContainsFunc(settings, isRecentOtherValue):
		return false // A part of the usage was measured with another heap size.
	default:
		// In a smaller heap, a runtime collects garbage earlier, and so uses less. If that led to new advice, the heap would shrink until
		// it is full.
		return !heapWasLowered(settings)
	}
}

// hasRunShortOfMemory reports whether a replica has run short of memory or crashed. It may then have been stopped before it reached its
// peak, so the usage does not show how much heap it needs.
func (h *History) hasRunShortOfMemory() bool {
	isRecentIncident := func(t Incident) bool {
		return slices.Contains([]IncidentKind{IncidentCrash, IncidentEviction, IncidentThrashing}, t.Kind) && h.Now.Sub(t.Time) < Window
	}
	return len(h.Signals) > 0 || len(h.NearLimit) > 0 || slices.ContainsFunc(h.Incidents, isRecentIncident)
}

// heapWasLowered reports whether the latest of the settings is a fixed heap that was larger before.
func heapWasLowered(settings []Setting) bool {
	if len(settings) == 0 {
		return false
	}
	s := settings[len(settings)-1]
	isLarger := func(then Setting) bool { return then.Bytes > WithHeadroom(s.Bytes, settingTolerance) }
	return s.Heap && s.Mode != SettingFollows && slices.ContainsFunc(settings, isLarger)
}

// hasStableMemory reports whether a week of memory usage is known, and the usage had nearly reached the given peak two days ago already.
func (h *History) hasStableMemory(peak int64) bool {
	var known time.Duration
	for _, slot := range h.Since(h.Now.Add(-Window)) {
		if slot.MemoryReplicas > 0 {
			known += SlotLength
		}
	}
	earlier := h.Usage[:len(h.Usage)-len(h.Since(h.Now.Add(-2*day)))]
	return known >= week && peak <= WithHeadroom(memoryPeak(earlier), heapGrowth)
}

// roundHeapUp rounds up to one of eight even steps between two powers of two, such as 1024, 1152, 1280 MiB and so on.
func roundHeapUp(bytes int64) int64 {
	bytes = max(bytes, smallestHeap)
	// The highest power of two in bytes is 1 << (Len64-1), and an eighth of that is 1 << (Len64-4).
	step := int64(1) << (bits.Len64(uint64(bytes)) - 4)
	return ceilDiv(bytes, step) * step
}
