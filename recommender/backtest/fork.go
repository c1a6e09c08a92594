package backtest

import (
	"cmp"
	"context"
	"math"
	"slices"
	"sort"
	"time"

	"github.com/tidemark-project/tidemark/recommender"
	"github.com/tidemark-project/tidemark/recommender/size"
)

// Fork asks what would have happened if a policy had taken over a live service at some time in the past. It holds the service's history and
// that time. Unlike a recording of usage alone, the history has the sizes, OOM kills and throttling that really happened. Simulated changes
// take effect at once.
//
// Actual scores what really happened after that time, and Play scores a simulation of it. Play keeps two histories. Fork.Past is the real
// one, and is only read. The simulated one is in a branch, and the policy decides from that:
//
//  1. Fork.branch copies the real history up to the fork, and queues the real events from after it.
//  2. playSignals repeats each queued event at its time, unless the simulated size would have prevented it.
//  3. playSlot adds each real slot of usage, adapted to the simulated size. A lower limit may cause new throttling or a new OOM kill.
//
// For example, the real service was OOM-killed at 1Gi. If the simulated one has 2Gi by then, that kill is dropped. With 1Gi or less, it is
// killed too. With 512Mi, it is also killed when the real usage rises to 800Mi.
//
// A slot is ten minutes of usage, with the amounts of the busiest replica. The events are signals and incidents. A signal is an OOM kill,
// or a request that the service rejected for lack of memory. An incident is any other sign of a shortage, such as an eviction.
type Fork struct {
	Past *recommender.History // It must have at least one size in Changes. The first size also counts for the usage before it.
	At   time.Time            // the start of a slot
}

// Actual scores the sizes that the service really had after the fork.
func (f Fork) Actual() ServiceResult {
	track := Track{Changes: f.Past.Changes[f.changeAt(f.At.Unix()):]}
	for _, slot := range f.Past.Since(f.At) {
		if point, ok := f.point(slot); ok {
			track.Points = append(track.Points, point)
		}
	}
	var kills int64
	for _, signal := range f.Past.Signals {
		if signal.Kill && !signal.Time.Before(f.At) {
			kills++
		}
	}
	return scoreFork(track, kills)
}

// Play scores the sizes that a policy would have chosen after the fork. It fails only if the context ends.
//
// Recorded signals, incidents and throttling recur unless the simulated limit is higher than the real one was. Usage above a lower limit
// is an OOM kill too, or is throttled. Replicas follow the record until the policy changes them.
func (f Fork) Play(ctx context.Context, policy *recommender.Policy) (ServiceResult, error) {
	b := f.branch()
	// The replay calls sizing at each evaluation. Once the context has ended, it keeps the size, so that the rest passes quickly.
	b.sizing = func(h *recommender.History) target {
		if ctx.Err() != nil {
			return target{allocation: b.current()}
		}
		wanted := decide(policy, h)
		b.ownsReplicas = b.ownsReplicas || wanted.size.Replicas != h.Current.Replicas
		return wanted
	}
	first := len(b.history.Changes) - 1 // the size at the fork
	for _, slot := range f.Past.Since(f.At) {
		if actual, ok := f.point(slot); ok {
			b.playSlot(slot, &actual)
		}
	}
	b.playSignals(f.Past.Now.Unix())
	return scoreFork(Track{Points: b.points, Changes: b.history.Changes[first:]}, b.kills), ctx.Err()
}

// changeAt returns the index of the real size in force at a time.
func (f Fork) changeAt(at int64) int {
	return max(0, sort.Search(len(f.Past.Changes), func(i int) bool { return f.Past.Changes[i].Time.Unix() > at })-1)
}

// point returns the usage of a slot together with the real size at its end, and reports whether the service was running.
func (f Fork) point(slot recommender.Slot) (Point, bool) {
	end := min(slot.Start+slotSeconds, f.Past.Now.Unix()+1)
	had := f.Past.Changes[f.changeAt(end-1)]
	sample := SlotSample(slot, had.Size.Replicas)
	sample.Time, sample.Seconds = end, end-slot.Start
	// Without a request there is nothing to compare usage with.
	sample.CPUKnown, sample.MemoryKnown = sample.CPUKnown && had.Size.CPUMillis > 0, sample.MemoryKnown && had.Size.MemoryBytes > 0
	return Point{Sample: sample, Size: had.Size, Wanted: had.Size, Limits: had.Limits}, had.Size.Replicas > 0 && sample.Seconds > 0
}

// SlotSample returns the sample for a slot. It assumes that each replica used as much as the busiest one.
func SlotSample(slot recommender.Slot, replicas int64) Sample {
	return Sample{
		Time: slot.Start + slotSeconds, Seconds: slotSeconds,
		CPUMillis: float64(slot.CPUMillis) * float64(replicas), CPUKnown: slot.CPUReplicas > 0,
		MemoryBytes: float64(slot.MemoryBytes) * float64(replicas), MemoryKnown: slot.MemoryReplicas > 0,
		CacheBytes: float64(slot.CacheBytes) * float64(replicas), CacheKnown: slot.CacheKnown,
	}
}

func scoreFork(track Track, kills int64) ServiceResult {
	if len(track.Points) == 0 {
		return ServiceResult{Track: track, Kills: kills}
	}
	s := judgeFrom(&track, 0)
	s.kills = kills
	return newServiceResult(track, &s)
}

// branch is the simulated service after the fork. The embedded replay has its history, and advances its time.
type branch struct {
	replay

	signals      []recordedSignal // the real signals and incidents that are still to come, oldest first
	points       []Point
	kills        int64
	ownsReplicas bool // the policy has changed the number of replicas, which no longer follows the real one
	overLimit    bool // usage was above the memory limit in the slot before; slots in a row count as one OOM kill
}

type recordedSignal struct {
	time   time.Time
	repeat func() bool // adds it to the simulated history and returns true, unless the simulated size prevents it
}

// branch returns a replay that knows what happened before the fork.
func (f Fork) branch() *branch {
	b := &branch{replay: replay{nextEvaluation: f.At.Unix(), delay: 1}}
	h := &b.history
	h.Usage = slices.Clone(f.Past.Usage[:len(f.Past.Usage)-len(f.Past.Since(f.At))])
	h.Changes = slices.Clone(f.Past.Changes[:f.changeAt(f.At.Unix())+1])
	last := &h.Changes[len(h.Changes)-1]
	if last.Time.After(f.At) { // Imported usage goes back further than the first known size.
		last.Time = f.At
	}
	h.Current, h.Limits, h.Original = last.Size, last.Limits, f.Past.Original
	h.Starts, h.OlderStart = f.Past.Starts, slices.Clone(f.Past.OlderStart)
	h.Autoscaler, h.MissingSeries, h.Pods, h.Settings = f.Past.Autoscaler, f.Past.MissingSeries, f.Past.Pods, f.Past.Settings
	// add handles a real event about memory, which repeat appends to the simulated history. An event from before the fork is appended now.
	// A later one waits for its time, and is then appended unless the simulated service has more memory.
	add := func(signal recommender.Signal, repeat func(recommender.Signal)) {
		signal.MemoryBytes = f.Past.MemoryAt(signal)
		if signal.Time.Before(f.At) {
			repeat(signal)
		} else {
			b.signals = append(b.signals, recordedSignal{signal.Time, func() bool { return b.repeatMemory(signal, repeat) }})
		}
	}
	for _, signal := range f.Past.Signals {
		add(signal, func(s recommender.Signal) { h.Signals = append(h.Signals, s) })
	}
	for _, signal := range f.Past.NearLimit {
		add(signal, func(s recommender.Signal) { h.NearLimit = append(h.NearLimit, s) })
	}
	for _, incident := range f.Past.Incidents {
		if incident.Kind.IsCPU() && !incident.Time.Before(f.At) {
			b.signals = append(b.signals, recordedSignal{incident.Time, func() bool { return b.repeatCPU(incident) }})
			continue
		}
		// These are incidents about memory, or from before the fork. add needs a signal for their time and their limit, so each gets one.
		// If that signal has no limit, add looks up the real limit of that time.
		signal := recommender.Signal{Time: incident.Time}
		if incident.Kind != recommender.IncidentThrashing { // Only for thrashing is the incident's MemoryBytes a limit.
			add(signal, func(recommender.Signal) { h.Incidents = append(h.Incidents, incident) })
			continue
		}
		signal.MemoryBytes = incident.MemoryBytes
		add(signal, func(s recommender.Signal) {
			incident.Time, incident.MemoryBytes = s.Time, s.MemoryBytes
			h.Incidents = append(h.Incidents, incident)
		})
	}
	slices.SortStableFunc(b.signals, func(a, b recordedSignal) int { return a.time.Compare(b.time) })
	return b
}

// playSignals lets time pass, and repeats the recorded signals that the simulated limit would not have prevented.
func (b *branch) playSignals(until int64) {
	for ; len(b.signals) > 0 && b.signals[0].time.Unix() <= until; b.signals = b.signals[1:] {
		signal := b.signals[0]
		b.advance(signal.time.Unix())
		if signal.repeat() {
			b.evaluate(signal.time.Unix())
		}
	}
	b.advance(until)
}

// exceeds reports whether a simulated limit is more than about 1 % above the limit in a signal. The programs that report signals round
// limits.
func exceeds(simulated, reported int64) bool { return simulated-simulated/100 > reported }

// repeatMemory records a real signal about memory in the simulated history, and reports whether it has. It does not if the simulated
// service has more memory than the real one had.
func (b *branch) repeatMemory(signal recommender.Signal, record func(recommender.Signal)) bool {
	capacity := cmp.Or(b.history.Limits.MemoryBytes, b.history.Current.MemoryBytes)
	if exceeds(capacity, signal.MemoryBytes) {
		return false
	}
	record(recommender.Signal{Time: signal.Time.Truncate(time.Second), Kill: signal.Kill, MemoryBytes: capacity})
	if signal.Kill {
		b.kills++
		b.overLimit = true
	}
	return true
}

// repeatCPU is like repeatMemory, for a shortage of CPU.
func (b *branch) repeatCPU(incident recommender.Incident) bool {
	h := &b.history
	simulated := cmp.Or(h.Limits.CPUMillis, h.Current.CPUMillis)
	switch incident.Kind {
	case recommender.IncidentNearCPULimit: // Its amount is the true demand, so test that against the simulated limit.
		return b.detect(incident.Time.Unix(), incident.CPUMillis)
	case recommender.IncidentStarved: // The node was busy, so the request mattered and not the limit.
		simulated = h.Current.CPUMillis
	}
	if exceeds(simulated, incident.CPUMillis) {
		return false
	}
	incident.Time, incident.CPUMillis = incident.Time.Truncate(time.Second), simulated
	h.Incidents = append(h.Incidents, incident)
	return true
}

// playSlot simulates one recorded slot, in which the real service had the size in actual. It adapts the usage to the simulated replicas and
// limits, and adds it to the simulated history.
func (b *branch) playSlot(slot recommender.Slot, actual *Point) {
	h := &b.history
	b.playSignals(slot.Start)
	// Throttling has to be simulated only under a lower CPU limit than the real one. Otherwise the record says what happened.
	hasLessCPU := h.Limits.CPUMillis > 0 && h.Limits.CPUMillis < cmp.Or(actual.Limits.CPUMillis, math.MaxInt64)
	var cpu servedCPU
	if hasLessCPU && actual.Sample.CPUKnown && h.Current.Replicas > 0 {
		demand := actual.Sample
		// The simulated number of replicas catches up with the real one only at the end of the slot. Until then, give each simulated
		// replica the load of a real one.
		if !b.ownsReplicas {
			demand.CPUMillis = float64(slot.CPUMillis * h.Current.Replicas)
		}
		cpu = b.serveCPU(demand, b.playSignals)
	}
	b.playSignals(actual.Sample.Time - 1)
	b.follow(actual)
	point := Point{actual.Sample, h.Current, b.wanted.size, h.Limits, cpu.shortSeconds}
	b.points = append(b.points, point)

	// Spread the real usage over the simulated number of replicas.
	growth := float64(h.Current.Replicas) / float64(actual.Size.Replicas)
	slot.CPUMillis, slot.MemoryBytes = int64(float64(slot.CPUMillis)/growth), int64(float64(slot.MemoryBytes)/growth)
	slot.CPUPeakMillis = int64(float64(slot.CPUPeakMillis) / growth)
	slot.CPUReplicas, slot.MemoryReplicas = int32(math.Round(float64(slot.CPUReplicas)*growth)), int32(math.Round(float64(slot.MemoryReplicas)*growth))
	// With more CPU than the real service had, the recorded throttling is taken not to happen.
	if point.capacity(size.CPU) > actual.capacity(size.CPU) {
		slot.ThrottledSeconds = 0
	}
	if hasLessCPU {
		slot.CPUMillis, slot.CPUPeakMillis = min(slot.CPUMillis, h.Limits.CPUMillis), min(slot.CPUPeakMillis, h.Limits.CPUMillis)
		slot.ThrottledSeconds = max(slot.ThrottledSeconds, int32(cpu.throttledSeconds))
	}
	h.Usage = append(h.Usage, slot)

	// The real service survived this usage. So the simulated one can be OOM-killed only if it has less memory, or if the real one had no
	// limit.
	hasLess := point.capacity(size.Memory) < actual.capacity(size.Memory) || actual.memoryLimit() == 0
	// If the limits are unknown, the request stands for the limit. Real usage above the real request shows that this would be wrong.
	isLimitCredible := point.Limits.Known || !actual.killed()
	overLimit := hasLess && isLimitCredible && b.checkMemory(&point) // checkMemory also adds the OOM kill to the history.
	if overLimit && !b.overLimit {
		b.kills++
	}
	b.overLimit = overLimit
}

// follow takes from the real size what the policy does not decide: replicas, and requests and limits that were unknown.
func (b *branch) follow(actual *Point) {
	current := b.current()
	next := current
	for _, r := range size.Resources {
		if next.size.Get(r) == 0 || r == size.Replicas && !b.ownsReplicas {
			next.size.Set(r, actual.Size.Get(r))
		}
	}
	if !next.limits.Known {
		next.limits = actual.Limits.Scaled(actual.Size, next.size)
	}
	if next != current {
		b.resize(actual.Sample.Time-1, target{allocation: next})
	}
}

// capacity returns the limits of all replicas together, or else their requests.
func (p *Point) capacity(r size.Resource) float64 {
	return float64(cmp.Or(p.Limits.Get(r), p.Size.Get(r))) * float64(p.Size.Replicas)
}
