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

// OwnerAdvice is a change that would free requests, and that only the owner of a service can make. Tidemark never applies it. The
// advised value must not drift with usage, since each change of it is published.
type OwnerAdvice struct {
	Kind             AdviceKind
	Setting          string // as its owner knows it, such as -Xmx
	Present, Advised int64  // in the unit of the kind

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
	heapHeadroom = 0.25 // above the peak of all memory, of which the heap is only a part
	smallestHeap = 64 << 20
	// heapGrowth is by how much the peak of the last two days may exceed the earlier one, for usage to count as settled.
	heapGrowth = 0.1

	// Advice has to be worth a release: it frees this share of the recommended request, and this amount.
	leastFreedShare = 0.2
	leastFreedBytes = 128 << 20
)

// smallerHeap advises a value for a fixed heap that is far above the usage. It decides again with that value, so the advice frees just
// what following it would.
func smallerHeap(p *Policy, h *History, d *Decision) []OwnerAdvice {
	settings := h.EffectiveSettings()
	if len(settings) == 0 || d.Modes.Memory == ModeOff || !h.mayAdviseHeap(settings) {
		return nil
	}
	s, peak := settings[len(settings)-1], h.MemoryPeak(h.Now.Add(-Window))
	advised := roundHeapUp(WithHeadroom(peak, heapHeadroom))
	if advised > times(1-leastFreedShare, s.Bytes) || !h.hasSettledMemory(peak) {
		return nil
	}
	followed := *h
	followed.Settings = slices.Clone(h.Settings)
	for i := range followed.Settings {
		followed.Settings[i].resize(advised)
	}
	then := decide(p, &followed, &allStages)
	freed := d.Recommended.MemoryBytes - then.Recommended.MemoryBytes
	if then.Withheld[size.Memory] || freed < max(leastFreedBytes, times(leastFreedShare, d.Recommended.MemoryBytes)) {
		return nil
	}
	replicas := cmp.Or(h.MeanReplicas(), float64(h.Current.Replicas))
	format := func(bytes int64) string { return size.FormatMemory(ceilDiv(bytes, 1<<20) << 20) }
	return []OwnerAdvice{{
		Kind: AdviceHeap, Setting: s.Name, Present: s.Bytes, Advised: advised,
		FreedCPUMillis:   int64(replicas * float64(d.Recommended.CPUMillis-then.Recommended.CPUMillis)),
		FreedMemoryBytes: int64(replicas * float64(freed)),
		Sentence: fmt.Sprintf("Lowering `%s` from %s to %s would free %s for each replica, which used at most %s in the last %s, "+
			"but leaves less heap for a higher load.", s.Name, format(s.Bytes), format(advised), format(freed), format(peak), h.DescribeWindow(Window)),
	}}
}

// mayAdviseHeap reports whether the last of some settings is a fixed heap, and usage says how much of that the service needs.
func (h *History) mayAdviseHeap(settings []Setting) bool {
	s := settings[len(settings)-1]
	isRecentAndOther := func(then Setting) bool {
		return h.Now.Sub(then.LastSeen) < Window && math.Abs(float64(then.Bytes-s.Bytes)) > settingTolerance*float64(s.Bytes)
	}
	isTrouble := func(t Trouble) bool {
		return slices.Contains([]TroubleKind{TroubleCrash, TroubleEviction, TroubleThrashing}, t.Kind) && h.Now.Sub(t.Time) < Window
	}
	switch {
	case !s.Heap, s.Mode == SettingFollows:
		return false
	case h.Pods.Stateful:
		return false // The heap of a database may hold a cache that is not warm yet.
	case len(h.Signals) > 0, len(h.NearLimit) > 0, slices.ContainsFunc(h.Trouble, isTrouble):
		return false // It may have ended before it showed its peak.
	case slices.ContainsFunc(settings, isRecentAndOther):
		return false // A part of the usage is from another heap.
	default:
		// A runtime collects earlier in a smaller heap, and then uses less. If that led to new advice, the heap would shrink until it is full.
		return !heapWasLowered(settings)
	}
}

// heapWasLowered reports whether the last of some settings is a fixed heap that was larger before.
func heapWasLowered(settings []Setting) bool {
	if len(settings) == 0 {
		return false
	}
	s := settings[len(settings)-1]
	isLarger := func(then Setting) bool { return then.Bytes > WithHeadroom(s.Bytes, settingTolerance) }
	return s.Heap && s.Mode != SettingFollows && slices.ContainsFunc(settings, isLarger)
}

// hasSettledMemory reports whether memory usage is known for a week, and had all but reached its peak two days ago.
func (h *History) hasSettledMemory(peak int64) bool {
	var known time.Duration
	for _, slot := range h.Since(h.Now.Add(-Window)) {
		if slot.MemoryReplicas > 0 {
			known += SlotLength
		}
	}
	earlier := h.Usage[:len(h.Usage)-len(h.Since(h.Now.Add(-2*day)))]
	return known >= week && peak <= WithHeadroom(h.memoryPeak(earlier), heapGrowth)
}

// roundHeapUp rounds to one of eight steps between two powers of two.
func roundHeapUp(bytes int64) int64 {
	bytes = max(bytes, smallestHeap)
	step := int64(1) << (bits.Len64(uint64(bytes)) - 4)
	return ceilDiv(bytes, step) * step
}
