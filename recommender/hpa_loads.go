package recommender

import (
	"cmp"
	"math"
	"slices"

	"github.com/tidemark-project/tidemark/recommender/size"
)

// A replay needs the load of a whole service, which does not depend on how many replicas have shared it. This file computes that from the
// usage of the containers that an autoscaler counts. It runs for each such service in each sweep, so it keeps only what trials ask for.

// load is the CPU that the replicas used together in one slot.
type load struct {
	usual    float64
	peak     float64 // in the busiest minute
	replicas float64 // that there were
	least    float64 // the replicas that another metric must have asked for, or 0
}

// rise is what decides whether replicas run short in a slot.
type rise struct {
	from    float32 // the lower usual load of this slot and the one before, for which the replicas are ready
	ownPeak float32 // of this container alone
	least   float32 // as in load
}

// replay is the recorded load of a service, and the facts about its pods.
type replay struct {
	rises   []rise // of all slots
	samples []load // of a few, for means
	highest load   // the one with the highest peak

	quietest, busiest load    // the lowest and the highest values of usual and least
	ownHighest        float64 // the highest usual load of this container alone
	ownShare          float64 // of the counted load
	// idle is the lowest usage of one replica. Nothing shows how much of that each further replica would use too, so bounds assume all.
	// It takes two slots in a row, because one is too low while its rates are measured only in part.
	idle float64
	// rollout is the slot in which a new replica used the most on top of its load, and startExtra is that amount.
	rollout    load
	startExtra float64

	othersCPU     float64 // the requests of the other containers that count
	othersPlanned float64 // the least that those may be lowered to; only the main container has to allow for that
	podMemory     float64 // the requests of all containers
}

// sampleStride picks the slots for means. It shares no factor with the slots of an hour or a day.
const sampleStride = 11

// cpuTotal returns the CPU of all replicas, also if a source has reported only the busiest one.
func (s *Slot) cpuTotal() int64 { return cmp.Or(s.CPUTotalMillis, s.CPUMillis*int64(s.CPUReplicas)) }

// replay returns the service's replay, or nil without usage.
func (f *facts) replay() *replay {
	if f.cachedReplay == nil {
		f.cachedReplay = &replay{idle: math.Inf(1), quietest: load{usual: math.Inf(1), least: math.Inf(1)}}
		f.cachedReplay.addPod(f)
		f.cachedReplay.addLoads(f.history, maxGrowth*max(f.ownersCPU().capacity(), core))
	}
	if len(f.cachedReplay.rises) == 0 {
		return nil
	}
	return f.cachedReplay
}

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
		p.othersPlanned += float64(request)
	}
}

// addLoads leaves out the slots in which a replica has used more than is plausible, as those are faults of whoever measured them.
func (p *replay) addLoads(h *History, plausible int64) {
	slots := h.Since(h.Now.Add(-Window))
	p.rises, p.samples = make([]rise, 0, len(slots)), make([]load, 0, len(slots)/sampleStride+2)
	sizes, others := sizeCursor{changes: h.lastingChanges(), had: h.Current}, newLoadCursor(h.countedContainers(size.CPU))
	ownSum, sum, before, wholeBefore := 0.0, 0.0, math.Inf(1), math.Inf(1)
	for i := range slots {
		slot := &slots[i]
		if slot.CPUReplicas == 0 || slot.CPUMillis == 0 || slot.CPUMillis > plausible {
			continue
		}
		during := sizes.during(slot.Start)
		ownEach := float64(slot.cpuTotal()) / float64(slot.CPUReplicas)
		each := ownEach + others.perReplica(slot.Start)
		// In a rollout, each replica and its successor are measured in the same slot, but they did not have their load at the same time.
		replicas := float64(slot.CPUReplicas)
		if during.most > 0 && during.most < int64(slot.CPUReplicas) {
			replicas = float64(during.most)
		}
		l := load{usual: each * replicas, replicas: replicas}
		l.peak = l.usual * float64(slot.cpuPeak()) / float64(slot.CPUMillis)
		if extra := float64(slot.cpuPeak() - slot.CPUMillis); slot.Starting && replicas < float64(slot.CPUReplicas) && extra > p.startExtra {
			p.rollout, p.startExtra = l, extra
		}
		if slot.Starting || h.Autoscaler.HasOtherMetrics {
			l.correct(&h.Autoscaler, slot, during, threshold(h.Autoscaler.CPU, float64(during.request), p.othersCPU, ownEach/each))
		}
		if l.usual < before {
			before = l.usual
		}
		p.rises = append(p.rises, rise{float32(before), float32(l.peak * ownEach / each), float32(l.least)})
		if len(slots) < int(day/SlotLength) || len(p.samples) == 0 || slot.Start/slotSeconds%sampleStride == 0 {
			p.samples = append(p.samples, l)
		}
		p.addExtremes(&l, ownEach*replicas)
		whole := each
		if slot.Starting || sizes.had.Replicas < int64(slot.CPUReplicas) {
			// Replicas that came or went have run for only a part of the slot and lower the mean, so the busiest one stands for all.
			whole *= float64(slot.CPUMillis) / ownEach
		}
		if whole < p.idle && wholeBefore < p.idle {
			p.idle = max(whole, wholeBefore)
		}
		ownSum, sum, before, wholeBefore = ownSum+ownEach*replicas, sum+l.usual, l.usual, whole
	}
	p.ownShare = ownSum / sum
	if h.isAlwaysScaling() {
		p.idle /= 2 // The autoscaler has kept each replica near its target, so no slot shows an idle one.
	}
}

// correct takes from a load what the autoscaler's behaviour shows to be none, given the threshold that it had at the time.
func (l *load) correct(a *Autoscaler, slot *Slot, during sizeInSlot, threshold float64) {
	if slot.Starting && during.hasRisen {
		// The peak may be that of a replica that starts. With more load than this, the autoscaler would have added further ones.
		l.peak = max(l.usual, min(l.peak, l.replicas*threshold))
	} else if slot.Starting {
		// The peak may be that of one replica that starts. What starts lead to is replayed on its own.
		l.peak = l.usual + (l.peak-l.usual)/l.replicas
	}
	hasSpareReplica := l.replicas > float64(a.MinReplicas) && l.peak < (l.replicas-1)*threshold*(1-tolerance)
	if a.HasOtherMetrics && hasSpareReplica {
		l.least = l.replicas
	}
}

// addExtremes uses comparisons, because min and max of floating-point numbers take several times as long.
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
	lower(&p.quietest.least, l.least)
	raise(&p.busiest.usual, l.usual)
	raise(&p.busiest.least, l.least)
	raise(&p.ownHighest, own)
	if l.peak >= p.highest.peak {
		p.highest = *l
	}
}

// expectedMemory returns about the memory request that the service is going to have. A floor may keep more, but cannot be asked.
func (f *facts) expectedMemory() int64 {
	h := f.history
	switch {
	case f.policy.Modes.Memory == ModeOff, f.policy.Modes.Memory == ModeUpOnly:
		return h.Current.MemoryBytes
	case len(f.settings) > 0, f.keepsCache(), h.Autoscaler.ByMemory:
		return h.Current.MemoryBytes
	default:
		return min(h.Current.MemoryBytes, cmp.Or(f.rule.Size.MemoryBytes, h.Current.MemoryBytes))
	}
}

// isAlwaysScaling reports whether the replicas have gone up and down throughout the Window, and have never been at the minimum.
func (h *History) isAlwaysScaling() bool {
	first, after := h.changesDuring(h.Now.Add(-Window), h.Now)
	isAtMinimum := func(c Change) bool { return c.Size.Replicas <= h.Autoscaler.MinReplicas }
	return !slices.ContainsFunc(h.Changes[first:after], isAtMinimum) && h.MeanReplicas() > 0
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
	changes []Change  // that have not been reached
	had     size.Size // before those
}

// sizeInSlot is what a service had during one slot.
type sizeInSlot struct {
	request, most int64 // the highest CPU request and number of replicas
	hasRisen      bool  // replicas were added
}

// during returns the size in a slot. Slots must come in their order.
func (c *sizeCursor) during(start int64) sizeInSlot {
	for len(c.changes) > 0 && c.changes[0].Time.Unix() <= start {
		c.had, c.changes = c.changes[0].Size, c.changes[1:]
	}
	in := sizeInSlot{request: c.had.CPUMillis, most: c.had.Replicas}
	for len(c.changes) > 0 && c.changes[0].Time.Unix() < start+slotSeconds {
		next := c.changes[0].Size
		in = sizeInSlot{max(in.request, next.CPUMillis), max(in.most, next.Replicas), in.hasRisen || next.Replicas > c.had.Replicas}
		c.had, c.changes = next, c.changes[1:]
	}
	return in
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
func (c loadCursor) perReplica(start int64) (used float64) {
	for i, slots := range c {
		for len(slots) > 1 && slots[1].Start <= start {
			slots = slots[1:]
		}
		if c[i] = slots; len(slots) > 0 && slots[0].CPUReplicas > 0 {
			used += float64(slots[0].cpuTotal()) / float64(slots[0].CPUReplicas)
		}
	}
	return used
}
