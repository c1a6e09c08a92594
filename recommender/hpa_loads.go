package recommender

import (
	"cmp"
	"math"
	"slices"

	"github.com/tidemark-project/tidemark/recommender/size"
)

// A replay computes what an autoscaler would have done if the service had had another CPU request (hpa_replay.go). Each request that it
// tries is a trial. This file prepares the input of all trials: the load of the whole service in each ten-minute slot. Four replicas that
// use 500m each are a load of 2 cores, and that load would be the same with any other number of replicas.
//
// The load includes all containers of the pod that the autoscaler's metric counts. This code runs each time that an autoscaled service is
// evaluated, so the type replay keeps only the numbers that answer the questions of a trial:
//   - What would the request cost? samples has enough loads to compute the mean number of replicas.
//   - How often would a replica use more than its request? slotPeaks has the peak of every slot.
//   - Would the autoscaler come near its maximum? That depends on the highest peak (highest), and on the CPU that a replica uses without
//     any load (idle) and for its start (startExtra).
//
// addPod fills in the requests of the pod's containers, and addLoads fills in the rest in one pass over the slots.

// load is the CPU that the replicas used together in one slot.
type load struct {
	usual               float64 // millicores, on average
	peak                float64 // millicores, in the busiest minute
	replicas            float64 // how many replicas shared the load
	otherMetricReplicas float64 // the replicas that a metric other than CPU must have asked for, or 0
}

// slotPeak holds what is needed to tell whether the replicas would have run short of CPU in one slot. A peak is over before the autoscaler
// reacts, so the replicas that were there for the base load have to serve it.
type slotPeak struct {
	baseLoad            float32 // the usual load of this slot or of the one before, whichever is lower
	ownPeak             float32 // the peak load of this container alone
	otherMetricReplicas float32 // as in load
}

// replay is the recorded load of a service, and the facts about its pods.
type replay struct {
	slotPeaks []slotPeak // one for each slot
	samples   []load     // the loads of some of the slots, from which means are computed
	highest   load       // the load with the highest peak

	quietest, busiest load    // the lowest and the highest values of the fields usual and otherMetricReplicas
	ownHighest        float64 // the highest usual load of this container alone
	ownShare          float64 // this container's share of the load
	// idle is the lowest usage of one replica. A part of that may be fixed overhead, which each added replica would use too. The usage does
	// not show how large that part is, so a replay assumes that all of it is overhead. A low value counts only if two slots in a row show
	// it, because a slot whose rates are measured only in part is too low.
	idle float64
	// startExtra is the most CPU that a starting replica has used on top of its load in a rollout, and rollout is the load of that slot.
	rollout    load
	startExtra float64

	othersCPU      float64 // the CPU requests of the other containers that the autoscaler counts
	othersLeastCPU float64 // the least that those may be scaled down to; in a sidecar's replay, the same as othersCPU
	podMemory      float64 // the memory requests of all containers
}

// sampleStride says that every eleventh slot goes into the means. It shares no factor with the number of slots in an hour or a day, so the
// samples do not fall on the same times each day.
const sampleStride = 11

// cpuLoad returns the CPU that the replicas have used together, on average over the slot, and by how many replicas that was shared.
// running is the most replicas that the service had at once in the slot, or 0 if that is unknown.
//
// In a rollout, each old replica and its replacement are measured in the same slot, but they did not have their load at the same time. A
// total that counts both in full, as sums of medians do, is cut to what the running replicas can have used.
func (s *Slot) cpuLoad(running int64) (millis, replicas int64) {
	replicas = min(int64(s.CPUReplicas), cmp.Or(running, int64(s.CPUReplicas)))
	millis = cmp.Or(s.CPUTotalMillis, s.CPUMillis*replicas) // A source may report only the busiest replica.
	if replicas < int64(s.CPUReplicas) {
		millis = min(millis, replicas*s.cpuPeak())
	}
	return millis, replicas
}

// replay returns the service's replay, or nil if it has no CPU usage. It is computed only once.
func (f *facts) replay() *replay {
	if f.cachedReplay == nil {
		f.cachedReplay = &replay{idle: math.Inf(1), quietest: load{usual: math.Inf(1), otherMetricReplicas: math.Inf(1)}}
		f.cachedReplay.addPod(f)
		f.cachedReplay.addLoads(f.history)
	}
	if len(f.cachedReplay.slotPeaks) == 0 {
		return nil
	}
	return f.cachedReplay
}

// addPod fills in the requests of the pod's containers. Sidecars may be scaled down to about their mean usage, which makes the autoscaler
// add replicas sooner, so the replay of the main container has to allow for that.
func (p *replay) addPod(f *facts) {
	p.podMemory = float64(f.expectedMemory())
	for _, other := range f.history.Containers {
		p.podMemory += float64(other.Current.MemoryBytes)
	}
	for _, other := range f.history.countedContainers(size.CPU) {
		request := other.lastingRequest(size.CPU)
		p.othersCPU += float64(request)
		if !f.policy.ForSidecar {
			request = min(request, other.meanCPU())
		}
		p.othersLeastCPU += float64(request)
	}
}

// addLoads fills in the loads from the usage of the Window.
//
// For each slot of those 8 days, it computes the load of all pods, corrects it for starting replicas and other metrics, and records it in
// slotPeaks, in the samples and in the extremes. Names with "own" are about this container alone, and the others about the whole pod.
func (p *replay) addLoads(h *History) {
	slots := h.Since(h.Now.Add(-Window))
	p.slotPeaks, p.samples = make([]slotPeak, 0, len(slots)), make([]load, 0, len(slots)/sampleStride+2)
	sizes, others := sizeCursor{changes: h.lastingChanges(), current: h.Current}, newLoadCursor(h.countedContainers(size.CPU))
	ownSum, sum, baseLoad, previousFullSlotUsage := 0.0, 0.0, math.Inf(1), math.Inf(1)
	for i := range slots {
		slot := &slots[i]
		if slot.CPUReplicas == 0 || slot.CPUMillis == 0 {
			continue
		}
		slotSize := sizes.during(slot.Start)
		ownLoad, sharedBy := slot.cpuLoad(slotSize.replicas)
		replicas := float64(sharedBy)
		ownPerPod := float64(ownLoad) / replicas
		perPod := ownPerPod + others.perReplica(slot.Start, slotSize.replicas)
		l := load{usual: perPod * replicas, replicas: replicas}
		// Only the busiest replica's peak is known, so all replicas are assumed to peak by the same factor. With bursts, the mean is above
		// the median, and already has a part of that factor.
		l.peak = l.usual * max(1, float64(slot.cpuPeak())/max(float64(slot.CPUMillis), ownPerPod))
		isRollout := slot.Starting && replicas < float64(slot.CPUReplicas)
		if extra := float64(slot.cpuPeak() - slot.CPUMillis); isRollout && extra > p.startExtra {
			p.rollout, p.startExtra = l, extra
		}
		if slot.Starting || h.Autoscaler.HasOtherMetrics {
			l.correctByAutoscaler(&h.Autoscaler, slot, slotSize, threshold(h.Autoscaler.CPU, float64(slotSize.request), p.othersCPU, ownPerPod/perPod))
		}
		// Up to here, baseLoad is the usual load of the slot before.
		if l.usual < baseLoad {
			baseLoad = l.usual
		}
		p.slotPeaks = append(p.slotPeaks, slotPeak{float32(baseLoad), float32(l.peak * ownPerPod / perPod), float32(l.otherMetricReplicas)})
		// With less than a day of usage, every slot is a sample.
		if len(slots) < int(day/SlotLength) || len(p.samples) == 0 || slot.Start/slotSeconds%sampleStride == 0 {
			p.samples = append(p.samples, l)
		}
		p.addExtremes(&l, ownPerPod*replicas)
		// p.idle is the lowest usage that a pod has shown in two slots in a row. fullSlotUsage is the usage of a pod that has run
		// throughout this slot.
		fullSlotUsage := perPod
		if slot.Starting || sizes.current.Replicas < int64(slot.CPUReplicas) {
			// Replicas that came or went have run for only a part of the slot and lower the mean, so the busiest one stands for all.
			fullSlotUsage *= float64(slot.CPUMillis) / ownPerPod
		}
		if fullSlotUsage < p.idle && previousFullSlotUsage < p.idle {
			p.idle = max(fullSlotUsage, previousFullSlotUsage)
		}
		ownSum, sum, baseLoad, previousFullSlotUsage = ownSum+ownPerPod*replicas, sum+l.usual, l.usual, fullSlotUsage
	}
	p.ownShare = ownSum / sum
	if h.isAlwaysScaling() {
		p.idle /= 2 // The autoscaler has kept each replica near its target, so no slot shows an idle one.
	}
}

// correctByAutoscaler corrects the load of a slot by what the autoscaler really did in it. The threshold is the usage of one pod at which
// the autoscaler added replicas at that time. There are two corrections:
//   - A peak that may come from a starting replica is lowered, because it is no load that other replicas would have shared.
//   - If there were more replicas than CPU explains, another metric must have asked for them, and would do so under any request.
func (l *load) correctByAutoscaler(a *Autoscaler, slot *Slot, slotSize sizeInSlot, threshold float64) {
	if slot.Starting && slotSize.hasRisen {
		// Replicas were added, and the peak may be the start of one. If the real load had been above the threshold of all replicas, the
		// autoscaler would have added even more.
		l.peak = max(l.usual, min(l.peak, l.replicas*threshold))
	} else if slot.Starting {
		// The peak may be the start of a single replica, so it counts once and not for each replica. The effect of starts on the autoscaler
		// is computed separately, from startExtra.
		l.peak = l.usual + (l.peak-l.usual)/l.replicas
	}
	// Going by CPU, the autoscaler would have removed a replica, because one fewer could have served even the peak.
	hasSpareReplica := l.replicas > float64(a.MinReplicas) && l.peak < (l.replicas-1)*threshold*(1-tolerance)
	if a.HasOtherMetrics && hasSpareReplica {
		l.otherMetricReplicas = l.replicas
	}
}

// addExtremes updates the lowest and the highest loads. It uses comparisons, because the built-in min and max of floating-point numbers
// take several times as long.
func (p *replay) addExtremes(l *load, own float64) {
	lower := func(lowest *float64, value float64) {
		if value < *lowest {
			*lowest = value
		}
	}
	raise := func(highest *float64, value float64) {
		if value > *highest {
			*highest = value
		}
	}
	lower(&p.quietest.usual, l.usual)
	lower(&p.quietest.otherMetricReplicas, l.otherMetricReplicas)
	raise(&p.busiest.usual, l.usual)
	raise(&p.busiest.otherMetricReplicas, l.otherMetricReplicas)
	raise(&p.ownHighest, own)
	if l.peak >= p.highest.peak {
		p.highest = *l
	}
}

// expectedMemory estimates the memory request that the service is going to have. A floor may keep it higher, but the replay is itself a
// part of a floor, and floors must not depend on each other.
func (f *facts) expectedMemory() int64 {
	h := f.history
	switch {
	case f.policy.Modes.Memory == ModeOff, f.policy.Modes.Memory == ModeUpOnly:
		return h.Current.MemoryBytes
	case len(f.settings) > 0, f.keepsCache(), h.Autoscaler.ByMemory: // A heap, a page cache or the HPA probably keeps the memory.
		return h.Current.MemoryBytes
	default:
		return min(h.Current.MemoryBytes, cmp.Or(f.ruleNeed.Size.MemoryBytes, h.Current.MemoryBytes))
	}
}

// isAlwaysScaling reports whether the replicas have gone up and down throughout the Window, and have never been at the minimum.
func (h *History) isAlwaysScaling() bool {
	first, after := h.changesDuring(h.Now.Add(-Window), h.Now)
	isAtMinimum := func(c Change) bool { return c.Size.Replicas <= h.Autoscaler.MinReplicas }
	return !slices.ContainsFunc(h.Changes[first:after], isAtMinimum) && h.MeanReplicas() > 0 // The mean is 0 unless they rose and fell.
}

// meanCPU returns the mean usage of the busiest replica in the last day.
func (h *History) meanCPU() int64 {
	var sum int64
	slots := h.Since(h.Now.Add(-day))
	for i := range slots {
		sum += slots[i].CPUMillis
	}
	return sum / int64(max(len(slots), 1))
}

// sizeCursor goes through the sizes of a service, slot by slot.
type sizeCursor struct {
	changes []Change  // those that the cursor has not reached yet
	current size.Size // the size before those changes
}

// sizeInSlot is what a service had during one slot.
type sizeInSlot struct {
	request, replicas int64 // the highest CPU request and number of replicas
	hasRisen          bool  // replicas were added
}

// during returns the size in the slot that begins at start. It must be called for the slots in the order of their time.
func (c *sizeCursor) during(start int64) sizeInSlot {
	for len(c.changes) > 0 && c.changes[0].Time.Unix() <= start {
		c.current, c.changes = c.changes[0].Size, c.changes[1:]
	}
	highest := sizeInSlot{request: c.current.CPUMillis, replicas: c.current.Replicas}
	for len(c.changes) > 0 && c.changes[0].Time.Unix() < start+slotSeconds {
		next := c.changes[0].Size
		highest = sizeInSlot{max(highest.request, next.CPUMillis), max(highest.replicas, next.Replicas), highest.hasRisen || next.Replicas > c.current.Replicas}
		c.current, c.changes = next, c.changes[1:]
	}
	return highest
}

// loadCursor goes through the usage of several containers, slot by slot.
type loadCursor [][]Slot

func newLoadCursor(containers []*History) (c loadCursor) {
	for _, container := range containers {
		c = append(c, container.Usage)
	}
	return c
}

// perReplica returns the CPU that the containers of one pod used together in a slot. A nearby slot stands in for one that is missing.
// running is as for Slot.cpuLoad.
func (c loadCursor) perReplica(start, running int64) (used float64) {
	for i, slots := range c {
		for len(slots) > 1 && slots[1].Start <= start {
			slots = slots[1:]
		}
		c[i] = slots // The next call continues from here.
		if len(slots) > 0 && slots[0].CPUReplicas > 0 {
			millis, replicas := slots[0].cpuLoad(running)
			used += float64(millis) / float64(replicas)
		}
	}
	return used
}
