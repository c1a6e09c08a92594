package recommender

import (
	"fmt"
	"time"

	"github.com/tidemark-project/tidemark/recommender/reason"
	"github.com/tidemark-project/tidemark/recommender/size"
)

// This file keeps a scale-down of CPU or replicas from going below what a service needs right now. The policy's rule looks at days of
// usage, in which the last minutes hardly count. It could ask for 1 core just when the load has risen to 3.
//
// The functions return floors, which are amounts that the service must at least have. A slot is ten minutes of usage. The surge window is
// how long the policy keeps CPU that was added for a sudden load (temporary CPU), which is an hour by default.

const (
	// recentUsageTime is how far back the usage goes that a lower request has to cover.
	recentUsageTime = 10 * time.Minute
	// A limit is not lowered if it has throttled the service for this share of the surge window, or more.
	maxThrottledShare = 0.05
	// A limit that moves with the load is lowered only once this share of it is enough.
	worthLowering = 0.75
)

// slotsInLast returns the slots that overlap the period of the given length that ends now.
func (h *History) slotsInLast(length time.Duration) []Slot {
	return h.Since(h.Now.Add(-length - SlotLength + time.Second))
}

// highestInLast returns the highest value among slotsInLast(length), and the time at which the slot with that value drops out of them.
func (h *History) highestInLast(length time.Duration, value func(*Slot) int64) (highest int64, until time.Time) {
	slots := h.slotsInLast(length)
	for i := range slots {
		if v := value(&slots[i]); v >= highest {
			highest, until = v, time.Unix(slots[i].Start, 0).Add(SlotLength+length)
		}
	}
	return highest, until
}

// cpuPerReplica returns how much CPU the busiest replica would have used in a slot, if the given number of replicas had shared the load.
func (h *History) cpuPerReplica(s *Slot, replicas int64) int64 {
	if replicas <= 0 || int64(s.CPUReplicas) <= replicas {
		return s.CPUMillis
	}
	load, _ := s.cpuLoad(h.mostReplicasIn(s))
	return max(s.CPUMillis, load/replicas)
}

// mostReplicasIn returns how many replicas the service had at most during a slot, or 0 if its sizes do not reach back so far.
func (h *History) mostReplicasIn(s *Slot) (most int64) {
	start := time.Unix(s.Start, 0)
	first := h.indexAt(start)
	if first < 0 {
		return 0
	}
	for _, change := range h.Changes[first : h.indexAt(start.Add(SlotLength))+1] {
		most = max(most, change.Size.Replicas)
	}
	return most
}

// cpuUsed keeps the CPU request from falling below the usage of the last minutes. If the limit may fall too, a second floor keeps the limit
// above the highest sample of the surge window.
func cpuUsed(f *facts) []Floor {
	h, window := f.history, f.policy.surgeWindow()
	if !f.ruleSizes(size.CPU) {
		return nil
	}
	used, end := h.highestInLast(min(recentUsageTime, window), func(s *Slot) int64 { return h.cpuPerReplica(s, h.Current.Replicas) })
	floors := []Floor{{
		Resource: size.CPU, Amount: min(used, h.Current.CPUMillis), End: end, Temporary: f.hasTemporaryCPU(), isRenewedByUsage: true,
		Cause: Reason{reason.CPUUsed, "a replica needs " + Cores(used) + " for the load of the last minutes"},
	}}
	if !f.cpuLimitMayFall() && !f.hasTemporaryLimit() {
		return floors
	}
	peak, end := h.highestInLast(window, func(s *Slot) int64 {
		if s.Starting && !f.hasTemporaryCPU() { // The peak of a start is not load, and cpuPeakFloor covers it.
			return s.CPUMillis
		}
		return s.cpuPeak()
	})
	peak = max(peak, used)
	amount, limit := times(peakHeadroom, peak), h.capacity(size.CPU)
	message := fmt.Sprintf("it used up to %s in the last %s, and a lower CPU limit has to leave room above that", Cores(peak), h.DescribeWindow(window))
	// amount is the peak plus a quarter. Small scale-downs of a limit are not worth making, so the cases adjust it:
	//  1. The request is resized to follow the load, and the limit could fall by less than a quarter. The limit stays.
	//  2. The peak is at most 90 % of the lasting limit, which is the limit without temporary CPU. The limit may return to that.
	//  3. Any other limit that could fall by less than a quarter stays too.
	switch lasting := f.lastingCPU.capacity(); {
	case amount > times(worthLowering, limit) && f.followsLoad(size.CPU):
		amount = limit
	case peak <= times(nearCPULimit, lasting): // This peak would not have raised the lasting limit either.
		amount = min(amount, lasting)
	case amount > times(worthLowering, limit):
		amount = limit
	}
	return append(floors, Floor{
		Resource: size.CPU, Amount: amount, Limit: true, Cause: Reason{reason.CPUUsed, message}, End: end, Temporary: f.hasTemporaryCPU(), isRenewedByUsage: true,
	})
}

// replicasUsed keeps enough replicas for the load of the last minutes, given the CPU that each replica is going to have.
func replicasUsed(f *facts) []Floor {
	h := f.history
	cpuEach := h.capacity(size.CPU)
	if !f.ruleSizes(size.Replicas) || cpuEach == 0 {
		return nil
	}
	// Unless the limit is sized apart from the request, the CPU of a replica is about to change too. It will be what the rule asks for, or
	// the recent usage of the busiest replica if that is more, because cpuUsed keeps that.
	if asked := f.ruleNeed.Size.CPUMillis; asked > 0 && !f.keepsLimit(size.CPU) {
		busiest, _ := h.highestInLast(recentUsageTime, func(s *Slot) int64 { return s.CPUMillis })
		cpuEach = max(asked, min(busiest, cpuEach))
	}
	used, end := h.highestInLast(recentUsageTime, func(s *Slot) int64 { return s.CPUTotalMillis })
	message := fmt.Sprintf("its replicas together used %s in the last minutes, and each has %s", Cores(used), Amount(size.CPU, cpuEach))
	return []Floor{{
		Resource: size.Replicas, Amount: min(ceilDiv(used, cpuEach), h.Current.Replicas), Cause: Reason{reason.CPUUsed, message},
		End: end, isRenewedByUsage: true,
	}}
}

// cpuThrottled keeps a CPU limit from being lowered while it already throttles the service, however low the usage is.
func cpuThrottled(f *facts) []Floor {
	h, window := f.history, f.policy.surgeWindow()
	if !f.limitHidesCPU() {
		return nil
	}
	slots, seconds := h.slotsInLast(window), 0.0
	for i := len(slots) - 1; i >= 0; i-- {
		seconds += float64(slots[i].ThrottledSeconds)
		// Where throttling is not measured, a slot with usage at the limit counts as throttled for a quarter of its time.
		if !slots[i].ThrottlingKnown && slots[i].atLimit(h.capacity(size.CPU)) {
			seconds += float64(atLimitThrottled)
		}
		if seconds >= maxThrottledShare*max(window, SlotLength).Seconds() {
			return []Floor{{
				Resource: size.CPU, Amount: h.capacity(size.CPU), Limit: true, Temporary: f.hasTemporaryCPU(), isRenewedByUsage: true,
				Cause: Reason{reason.CPUThrottled, "it was at its CPU limit for at least 5 % of the last " + h.DescribeWindow(window)},
				End:   time.Unix(slots[i].Start, 0).Add(SlotLength + window),
			}}
		}
	}
	return nil
}

// holdWhileUnhealthy forbids scale-downs while usage is lower than the demand. Replicas that crash or cannot start use next to nothing, so
// such a service keeps its CPU and its replicas. A service that is short of CPU cannot use all that it needs, so it keeps its replicas.
func holdWhileUnhealthy(f *facts) (floors []Floor) {
	h := f.history
	hold := func(r size.Resource, cause Reason, end time.Time) {
		if f.ruleSizes(r) {
			floors = append(floors, f.hold(r, cause, end))
		}
	}
	for _, r := range []size.Resource{size.CPU, size.Replicas} {
		if h.Pods.FailingInit != "" {
			hold(r, Reason{reason.ReplicasDown, "an init container keeps a pod from starting; it waits until the pod runs"}, time.Time{})
		} else if end := h.crashingUntil(); !end.IsZero() {
			hold(r, Reason{reason.ReplicasDown, "replicas keep crashing, so usage says little; it waits until " + Date(end)}, end)
		}
	}
	// A shortage of CPU is signalled again after each CPUSignalInterval, so two intervals without a signal mean that it is over.
	if signals := f.cpuSignals(h.Now.Add(-2 * CPUSignalInterval)); len(signals) > 0 {
		end := signals[len(signals)-1].Time.Add(2 * CPUSignalInterval)
		hold(size.Replicas, Reason{reason.CPUUsed, "a replica was short of CPU; it waits until " + Date(end)}, end)
	}
	return floors
}

// crashingUntil returns the zero time unless the service has crashed or been OOM-killed repeatedly within the last hour. Otherwise it
// returns the latest time at which that stops counting, which is an hour after the last crash or kill.
func (h *History) crashingUntil() (end time.Time) {
	since := h.Now.Add(-time.Hour)
	if crashes := h.incidentsOf(IncidentCrash, since, h.Now); !firstRepeatedCrash(crashes).IsZero() {
		end = crashes[len(crashes)-1].Time.Add(time.Hour)
	}
	if kills := h.killsSince(since); len(kills) >= crashLoopKills {
		end = later(end, kills[len(kills)-1].Time.Add(time.Hour))
	}
	return end
}
