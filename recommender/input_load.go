package recommender

import (
	"iter"
	"math"
	"slices"
	"sort"
	"time"

	"github.com/tidemark-project/tidemark/recommender/size"
)

// This file gives rules the CPU load of a service. Load is the usage from which a size for days may be chosen. A program often uses much
// CPU while it starts, and that is no load: a request that covered it would be idle for the rest of the time.
//
// A slot is ten minutes of usage. It has the median CPU of those minutes, and the CPU of the busiest minute, which is its peak. Both are
// those of the busiest replica.

// CPU returns the median of each slot since the given time, oldest first. It leaves out the slot that has not ended.
func (h *History) CPU(since time.Time) []int64 {
	use := make([]int64, 0, len(h.Since(since)))
	for slot := range h.slotsOfLoad(completeSlots(h.Usage, h.Now), since) {
		use = append(use, slot.CPUMillis)
	}
	return use
}

// Peaks are the CPU peaks of some slots, oldest first.
type Peaks struct {
	Millis   []int64
	replicas []int32 // for each peak, how many replicas ran
}

// steadyPercentile is the share of the peaks outside of starts that is taken to show how high the load can go.
const steadyPercentile = 0.99

// CPUPeaks returns the peak of each slot since the given time. It includes the slot that has not ended, whose peak can only rise.
//
// If a replica was starting in a slot, the peak may be that of its start. So it counts only up to the slot's median, or up to what the
// service has reached at other times. But replicas that are started for load may have all their work in such slots. Their peaks count up to
// the request that the owner chose, less the headroom that the caller adds. Such peaks then prevent a scale-down, and cause no growth.
func (h *History) CPUPeaks(since time.Time, headroom float64) Peaks {
	type start struct {
		index  int // in the peaks
		median int64
	}
	var starts []start
	count := len(h.Since(since))
	peaks := Peaks{make([]int64, 0, count), make([]int32, 0, count)}
	for slot := range h.slotsOfLoad(h.Usage, since) {
		if slot.Starting {
			starts = append(starts, start{len(peaks.Millis), slot.CPUMillis})
		}
		peaks.Millis, peaks.replicas = append(peaks.Millis, slot.cpuPeak()), append(peaks.replicas, slot.CPUReplicas)
	}
	if len(starts) == 0 {
		return peaks
	}
	steady, next := make([]int64, 0, count), 0
	for _, start := range starts {
		steady, next = append(steady, peaks.Millis[next:start.index]...), start.index+1
	}
	most := Percentile(append(steady, peaks.Millis[next:]...), steadyPercentile)
	if h.startsForLoad() {
		most = max(most, int64(float64(h.ownersCPUMillis)/(1+headroom)))
	}
	for _, start := range starts {
		peaks.Millis[start.index] = max(start.median, min(peaks.Millis[start.index], most))
	}
	return peaks
}

// startsForLoad reports whether replicas are started because there is work for them: by an autoscaler, or for the runs of a job. An
// autoscaler that goes by CPU utilization does not count, because its replay deals with starts and peaks (hpa_replay.go).
func (h *History) startsForLoad() bool {
	if h.Autoscaler.Scales() {
		return !h.Autoscaler.ByCPU
	}
	return h.hasSleptSince(h.Now.Add(-Window))
}

// Percentile returns the smallest peak that the given share of the peaks does not exceed. There must be at least one peak.
//
// Each peak counts once for each replica of its slot. A consumer may idle with one pod for 22 hours a day, and work with twenty pods for
// two. Most of the time of its pods is then work, and the request has to suit that.
func (p Peaks) Percentile(share float64) int64 {
	if slices.Min(p.replicas) == slices.Max(p.replicas) {
		return Percentile(slices.Clone(p.Millis), share) // This gives the same result several times as fast.
	}
	countUpTo := func(most int64) (count int64) {
		for i, peak := range p.Millis {
			if peak <= most {
				count += int64(p.replicas[i])
			}
		}
		return count
	}
	highest := slices.Max(p.Millis)
	wanted := int64(math.Ceil(share * float64(countUpTo(highest))))
	return int64(sort.Search(int(highest), func(millis int) bool { return countUpTo(int64(millis)) >= wanted }))
}

// PresentCPUPeak returns the lower peak of the last two slots, by which a rule can follow a load that has just grown. It is 0 if one of them
// is missing, or if a replica was starting in it.
//
// A busy loop uses all that its limit allows, and would get more every twenty minutes if this raised the limit. That is left to the floors
// for shortages, which have a cap. So the result is 0 if the limit moves with the request. Otherwise it stays so low that it is below the
// limit with the headroom that the caller adds.
func (h *History) PresentCPUPeak(headroom float64) int64 {
	var before, latest int64
	// The slot that has just begun may not be stored yet, so the last two may be any of the last three.
	for slot := range h.slotsOfLoad(h.Usage, h.Now.Add(-3*SlotLength)) {
		if slot.Starting {
			return 0
		}
		before, latest = latest, slot.cpuPeak()
	}
	switch present, limit := min(before, latest), h.Limits.CPUMillis; {
	case h.movesCPULimit && present <= times(atLimitTo, h.capacity(size.CPU)): // Usage above an assumed limit shows that there is none.
		return 0
	case limit > 0:
		return min(present, int64(atLimitFrom*float64(limit)/(1+headroom)))
	default:
		return present
	}
}

// slotsOfLoad yields those slots since a time that show the CPU load. It leaves out those in which the whole service was busy starting, and
// the only slot above the service's size, which has to wait for a second one that confirms it.
func (h *History) slotsOfLoad(all []Slot, since time.Time) iter.Seq[*Slot] {
	return func(yield func(*Slot) bool) {
		for run, slots := range h.slotRuns(all) {
			if run.starting {
				continue
			}
			slots = slotsFrom(slots, since.Unix())
			for i := range slots {
				showsLoad := slots[i].CPUReplicas > 0 && slots[i].Start != h.unconfirmedCPU
				if showsLoad && !yield(&slots[i]) {
					return
				}
			}
		}
	}
}
