// Package backtest replays recorded usage of services, and says how well a policy or another way to size them would have done.
//
// Each service is replayed by itself, sample after sample. Its size is asked for every ten minutes, and at once when it runs
// out of memory; a change takes effect five minutes later. A sample covers the time before it, so it is judged by the size
// that was in effect until then. The first day is not judged.
//
// Recorded usage is taken for what the service would have used whatever its size. It is the sum over all replicas: each is
// taken to use an equal part. The first size is what the owner had provisioned, or else what covers the peak of the first day.
//
// A service is one container of a workload. Its pods are taken to be resized in place. A size is a request. A service is OOM-killed above
// its memory limit, or above its request if the limits are unknown.
//
// A CPU limit cuts usage off. Demand above it is throttled all the time and lost, and demand below it is never throttled. The replay
// reports shortages of CPU with the same detector as production does. A policy may answer with temporary CPU, which is added for a surge
// and taken back later. That takes effect half a minute after the shortage begins, also within a sample.
//
// This package is not part of Tidemark's stable API, and may change in any release.
package backtest

import (
	"math"
	"slices"
	"time"

	"github.com/tidemark-project/tidemark/recommender"
	"github.com/tidemark-project/tidemark/recommender/labelname"
	"github.com/tidemark-project/tidemark/recommender/size"
)

const (
	// The recommender reads usage in slots of ten minutes.
	slotSeconds = int64(recommender.SlotLength / time.Second)

	evaluationSeconds = 600       // from one routine evaluation to the next
	changeSeconds     = 300       // until a change takes effect
	signalSeconds     = 30        // from a shortage to temporary CPU: the time to scrape the metrics and to resize in place
	warmupSeconds     = 24 * 3600 // at the beginning, which are not judged
)

// Sizing returns the size that a service should have. Amounts of 0 stay as they are.
type Sizing func(h *recommender.History) size.Size

// Track is what happened to a service.
type Track struct {
	Service string
	Points  []Point
	Changes []recommender.Change // the first one is the size that it began with
}

// Point is a sample, the size that was in effect, and the size that was wanted last.
type Point struct {
	Sample Sample
	Size   size.Size
	Wanted size.Size
	Limits size.Limits // the limits that go with Size

	// cpuShortSeconds is how long demand was above the CPU request. It is set only under a CPU limit, where the request may rise within a
	// sample, so that Size does not tell.
	cpuShortSeconds int64
}

// memoryLimit returns the usage above which a replica is OOM-killed, or 0 if it never is.
func (p *Point) memoryLimit() int64 {
	if p.Limits.Known {
		return p.Limits.MemoryBytes
	}
	return p.Size.MemoryBytes
}

func (p *Point) killed() bool {
	limit := p.memoryLimit()
	return p.Sample.MemoryKnown && limit > 0 && p.Sample.MemoryBytes > float64(limit)*float64(p.Size.Replicas)
}

// allocation is a size with its limits.
type allocation struct {
	size   size.Size
	limits size.Limits
}

// target is an allocation that was asked for, with the policy's causes. Those are stored with the change, or later decisions would take a
// raise for a person's.
type target struct {
	allocation

	cpu         recommender.Adjustment // why CPU changes, and whether that is temporary
	lastingCPU  recommender.CPU        // the CPU without its temporary part
	memoryCause string                 // the reason code for the change of memory
}

func decide(policy *recommender.Policy, h *recommender.History) target {
	d := recommender.DecideTarget(policy, h)
	return target{allocation{d.Target, d.TargetLimits}, d.Adjustment(size.CPU), d.Lasting.Target, d.Adjustment(size.Memory).Cause}
}

// withCPUOf returns the target with the CPU of another.
func (t target) withCPUOf(other target) target {
	t.size.CPUMillis, t.limits.CPUMillis = other.size.CPUMillis, other.limits.CPUMillis
	t.cpu, t.lastingCPU = other.cpu, other.lastingCPU
	return t
}

// Play replays a service whose limits keep their ratio to the requests. [Contender.Play] lets a policy decide them.
func Play(service *Service, sizing Sizing) Track {
	return play(service, func(h *recommender.History) target {
		wanted := sizing(h)
		return target{allocation: allocation{wanted, h.Limits.Scaled(h.Current, wanted)}}
	})
}

func play(service *Service, sizing func(*recommender.History) target) Track {
	first := service.Samples[0]
	begin := first.Time - first.Seconds
	r := replay{sizing: sizing, throttlingKnown: service.Behave == nil || service.Limits.CPUMillis > 0, nextEvaluation: first.Time, delay: changeSeconds}
	r.history.Pods, r.history.Settings, r.history.HasInPlaceAgent = service.Pods, service.Settings, true
	labelname.AddFacts(&r.history, service.Labels)
	r.resize(begin, target{allocation: allocation{service.firstSize(begin + warmupSeconds), service.Limits}})
	points := make([]Point, 0, len(service.Samples))
	for _, sample := range service.Samples {
		point := r.playSample(service, sample)
		points = append(points, point)
		killed := r.checkMemory(&point)
		r.advance(sample.Time)
		// An OOM kill is answered at once, unless advance has just made a routine evaluation at this very time.
		isJustEvaluated := r.nextEvaluation == sample.Time+evaluationSeconds
		if killed && !isJustEvaluated {
			r.evaluate(sample.Time)
		}
	}
	return Track{service.Name, points, r.history.Changes}
}

// firstSize returns what was provisioned, or else what covers the use until the given time.
func (s *Service) firstSize(until int64) size.Size {
	first := size.Size{Replicas: max(1, s.Provisioned.Replicas)}
	for _, r := range []size.Resource{size.CPU, size.Memory} {
		var peak float64
		recorded := false
		for i := range s.Samples {
			use, known := s.Samples[i].use(r)
			recorded = recorded || known
			if s.Samples[i].Time <= until {
				peak = max(peak, use)
			}
		}
		switch provisioned := s.Provisioned.Get(r); {
		case !recorded: // A resource without any usage stays 0, and is not sized.
		case provisioned > 0:
			first.Set(r, provisioned)
		default:
			first.Set(r, max(1, int64(math.Ceil(peak/float64(first.Replicas)))))
		}
		if limit := s.Limits.Get(r); limit > 0 {
			first.Set(r, min(first.Get(r), limit))
		}
	}
	return first
}

// replay is the state of one simulated service. Times are Unix times. These methods drive it:
//
//   - playSample adds the usage of one sample to the history that the recommender reads.
//   - advance lets time pass, and calls evaluate every ten minutes. An OOM kill or a shortage of CPU calls evaluate at once.
//   - evaluate asks for a size, stores it in wanted, and starts the change to it (startChange).
//   - finishChanges applies the change when its delay has passed. Only temporary CPU skips that delay (resizeCPUInPlace).
//
// For example, an evaluation at 10:00 wants 2Gi. That target becomes change, and is due at 10:05. An OOM kill at 10:02 leads to an
// evaluation that wants 3Gi. That target becomes waiting. At 10:05 the service gets 2Gi, and the change to 3Gi starts, due at 10:10.
type replay struct {
	sizing          func(*recommender.History) target
	throttlingKnown bool // false if Service.Behave may limit the CPU usage without the replay seeing any throttling
	detector        recommender.CPUDetector
	signalled       bool  // the detector has reported a shortage of CPU since the last evaluation
	restarted       int64 // the time of the last change that has not skipped the delay; see started
	history         recommender.History
	minutes         []float64 // the highest CPU usage in each minute of the newest slot, for the minutes with a sample
	minute          int64     // the last of those minutes, counted from 1970
	nextEvaluation  int64     // when the next routine evaluation is due
	wanted          target    // the result of the last evaluation

	// Only one change is under way at a time. The latest target from the meantime waits until that change has taken effect.
	change  target
	delay   int64 // seconds until a change takes effect
	due     int64 // 0 when no change is under way
	waiting target
}

func (r *replay) current() allocation { return allocation{r.history.Current, r.history.Limits} }

// playSample lets the time of a sample pass, and records the usage. It stops one second before the sample ends, so that a change at that
// very time counts for the next sample. Under a CPU limit, serveCPU advances through the sample in short steps.
func (r *replay) playSample(service *Service, sample Sample) Point {
	isLimited := r.history.Limits.CPUMillis > 0 && sample.CPUKnown
	if isLimited {
		r.advance(sample.Time - sample.Seconds)
	} else {
		r.advance(sample.Time - 1)
	}
	if service.Behave != nil {
		sample = service.Behave(sample, r.history.Current, r.started())
	}
	cpu := servedCPU{millis: sample.CPUMillis}
	if isLimited {
		cpu = r.serveCPU(sample, r.advance)
	}
	r.observe(sample, cpu)
	return Point{sample, r.history.Current, r.wanted.size, r.history.Limits, cpu.shortSeconds}
}

// advance lets time pass: changes take effect, and routine evaluations are made.
func (r *replay) advance(until int64) {
	for ; r.nextEvaluation <= until; r.nextEvaluation += evaluationSeconds {
		r.finishChanges(r.nextEvaluation)
		r.evaluate(r.nextEvaluation)
	}
	r.finishChanges(until)
}

// evaluate asks for the size that the service should have now, and starts the change to it.
func (r *replay) evaluate(now int64) {
	h := &r.history
	h.Now = time.Unix(now, 0).UTC()
	// Move the slots that are older than 8 days out of Usage, as the server passes those separately.
	recent := h.Since(h.Now.Add(-recommender.Window))
	for _, slot := range h.Usage[:len(h.Usage)-len(recent)] {
		if slot.Starting {
			h.OlderStart = append(h.OlderStart, slot)
		}
	}
	h.OlderUsage, h.Usage = append(h.OlderUsage, h.Usage[:len(h.Usage)-len(recent)]...), recent
	r.wanted, r.signalled = r.sizing(h), false
	for _, resource := range size.Resources {
		if r.wanted.size.Get(resource) == 0 {
			r.wanted.size.Set(resource, h.Current.Get(resource))
		}
	}
	// Temporary CPU does not wait for the usual delay of a change.
	if r.wanted.cpu.Temporary && h.Limits.CPUMillis > 0 && r.delay > signalSeconds {
		r.resizeCPUInPlace(now)
	}
	r.startChange(now, r.wanted)
}

// resizeCPUInPlace applies the wanted CPU without waiting for a change that is under way, and keeps that change from undoing it.
func (r *replay) resizeCPUInPlace(now int64) {
	to := target{allocation: r.current()}.withCPUOf(r.wanted)
	if to.allocation == r.current() {
		return
	}
	r.record(now, to)
	r.change = r.change.withCPUOf(to)
	if r.change.allocation == to.allocation { // Nothing is left of the change that was under way.
		r.due, r.waiting = 0, target{}
	}
}

// startChange begins a change to the wanted size. If another change is under way, the wanted size waits for it, unless it is the present
// size or the one that is coming.
func (r *replay) startChange(now int64, wanted target) {
	switch {
	case r.due == 0 && wanted.allocation != r.current():
		r.change, r.due = wanted, now+r.delay
	case r.due > 0 && (wanted.allocation == r.current() || wanted.allocation == r.change.allocation):
		r.waiting = target{}
	case r.due > 0:
		r.waiting = wanted
	}
}

func (r *replay) finishChanges(until int64) {
	for r.due > 0 && r.due <= until {
		now, next := r.due, r.waiting
		r.due, r.waiting = 0, target{}
		r.resize(now, r.change)
		if next != (target{}) {
			r.startChange(now, next)
		}
	}
}

// resize applies a target now. Unlike record alone, it also notes a restart, which only Service.Behave is told of.
func (r *replay) resize(now int64, to target) {
	r.record(now, to)
	r.restarted = now
	if r.wanted == (target{}) {
		r.wanted = to
	}
}

func (r *replay) record(now int64, to target) {
	r.history.Current, r.history.Limits = to.size, to.limits
	r.history.Changes = append(r.history.Changes, recommender.Change{
		Time: time.Unix(now, 0).UTC(), Size: to.size, Limits: to.limits, CPUCause: to.cpu.Cause, LastingCPU: to.lastingCPU, MemoryCause: to.memoryCause,
	})
}

// started returns when the service began to run with its size, or was killed after that.
func (r *replay) started() int64 {
	started := r.restarted
	if n := len(r.history.Signals); n > 0 {
		started = max(started, r.history.Signals[n-1].Time.Unix())
	}
	return started
}

// Usage returns the slots that a server would have of the recording.
func (s *Service) Usage() []recommender.Slot {
	r := replay{history: recommender.History{Current: size.Size{Replicas: max(1, s.Provisioned.Replicas)}}}
	for _, sample := range s.Samples {
		r.observe(sample, servedCPU{millis: sample.CPUMillis})
	}
	return r.history.Usage
}

// observe adds a sample to the slot of its time, as the server does. A sample that lasts as long as a slot or longer fills all slots that
// it covers.
func (r *replay) observe(sample Sample, cpu servedCPU) {
	sample.CPUMillis = cpu.millis
	last := sample.Time
	if sample.Seconds >= slotSeconds {
		last-- // A sample that ends at 10:10 has covered the slot before 10:10, and not the one that begins then.
	}
	for at := last - (sample.Seconds-1)/slotSeconds*slotSeconds; at <= last; at += slotSeconds {
		start := at / slotSeconds * slotSeconds
		if usage := r.history.Usage; len(usage) == 0 || usage[len(usage)-1].Start != start {
			r.history.Usage = append(usage, recommender.Slot{Start: start, ThrottlingKnown: r.throttlingKnown})
			r.minutes = r.minutes[:0]
		}
		slot := &r.history.Usage[len(r.history.Usage)-1]
		r.addToSlot(slot, sample)
		throttled := min(cpu.throttledSeconds, slotSeconds-int64(slot.ThrottledSeconds))
		slot.ThrottledSeconds += int32(throttled)
		cpu.throttledSeconds -= throttled
	}
}

// addToSlot aggregates a sample as the server's database does: a slot's CPU is the median of its minutes, and its memory the highest value.
func (r *replay) addToSlot(slot *recommender.Slot, sample Sample) {
	replicas := r.history.Current.Replicas
	if sample.CPUKnown {
		use := sample.CPUMillis / float64(replicas)
		if last := len(r.minutes) - 1; last >= 0 && sample.Time/60 == r.minute {
			r.minutes[last] = max(r.minutes[last], use)
		} else {
			r.minutes, r.minute = append(r.minutes, use), sample.Time/60
		}
		var buffer [10]float64
		sorted := append(buffer[:0], r.minutes...)
		slices.Sort(sorted)
		median := sorted[len(sorted)/2]
		// For samples of up to a minute, the higher of two values in the middle counts. A longer sample is a mean over minutes that differ,
		// so the true median of the minutes lies between those two values.
		if sample.Seconds > 60 {
			median = (median + sorted[(len(sorted)-1)/2]) / 2
		}
		slot.CPUMillis = int64(math.Ceil(median))
		slot.CPUPeakMillis = max(slot.CPUPeakMillis, int64(math.Ceil(use)))
		slot.CPUTotalMillis = slot.CPUMillis * replicas
		slot.CPUReplicas = int32(replicas)
	}
	if sample.MemoryKnown {
		slot.MemoryBytes = max(slot.MemoryBytes, int64(math.Ceil(sample.MemoryBytes/float64(replicas))))
		slot.MemoryReplicas = int32(replicas)
	}
	if sample.CacheKnown {
		slot.CacheKnown, slot.CacheBytes = true, max(slot.CacheBytes, int64(sample.CacheBytes/float64(replicas)))
	}
}

// servedCPU is what a CPU limit has made of the demand in a sample.
type servedCPU struct {
	millis           float64 // the highest usage of all replicas together
	throttledSeconds int64
	shortSeconds     int64 // with demand above the request
}

// serveCPU plays a sample under a CPU limit. It calls advance to let time pass in steps of 30 seconds. After each step the detector may
// report a shortage, which leads to an evaluation at the start of the next step. A shortage in the last step is evaluated only in the next
// sample. This sample is judged by the size at its end, and must not profit from a raise that came too late for it.
func (r *replay) serveCPU(sample Sample, advance func(until int64)) (served servedCPU) {
	h := &r.history
	for from := sample.Time - sample.Seconds; from < sample.Time; from += signalSeconds {
		advance(from)
		if r.signalled {
			r.evaluate(from)
		}
		seconds := min(signalSeconds, sample.Time-from)
		advance(from + seconds - 1)
		replicas := float64(h.Current.Replicas)
		demand, limit := sample.CPUMillis/replicas, float64(h.Limits.CPUMillis)
		served.millis = max(served.millis, replicas*min(demand, limit))
		if demand > limit {
			served.throttledSeconds += seconds
		}
		if demand > float64(h.Current.CPUMillis) {
			served.shortSeconds += seconds
		}
		r.detect(from+seconds-1, int64(math.Ceil(demand)))
	}
	return served
}

// detect shows the detector a replica with a demand for CPU, and reports whether that gave a signal.
func (r *replay) detect(now, demandMillis int64) bool {
	h := &r.history
	current := recommender.CPU{RequestMillis: h.Current.CPUMillis, LimitMillis: h.Limits.CPUMillis}
	sample := recommender.CPUSample{Time: time.Unix(now, 0).UTC(), Size: current, UsageMillis: min(demandMillis, current.LimitMillis)}
	if demandMillis > current.LimitMillis {
		sample.Throttled = 1
	}
	signal, ok := r.detector.Add(sample)
	if ok {
		h.Incidents, r.signalled = append(h.Incidents, signal), true
	}
	return ok
}

// checkMemory reports whether the sample did not fit into the service's memory, and if so adds an OOM kill to the history.
func (r *replay) checkMemory(point *Point) bool {
	killed := point.killed()
	if killed {
		r.history.Signals = append(r.history.Signals, recommender.Signal{
			Time: time.Unix(point.Sample.Time-1, 0).UTC(), Kill: true, MemoryBytes: point.memoryLimit(), // within the sample
		})
	}
	return killed
}
