package kubernetes

import (
	"time"

	"github.com/tidemark-project/tidemark/internal/kube"
	"github.com/tidemark-project/tidemark/internal/model"
	"github.com/tidemark-project/tidemark/recommender"
)

// cAdvisor reports counters and gauges for each container. This file compares successive measurements, for two purposes:
//   - measure compares each measurement with the one before (meter.last), and returns signals about memory. A signal is an event that the
//     server evaluates at once. There are three: the OOM kill of a child process, memory that is about to reach the limit, and thrashing
//     (reading the same data from disk again and again).
//   - usage is called after measure, and returns a sample of usage once usageStep has passed since the last sample (meter.sampled). With a
//     measurement every 15 seconds, every second one yields a sample. It has the peak of memory and the mean CPU of those 30 seconds.
//
// In this file, a replica is a pod, and the parameter container is an index into its containers. A run is one start of a container, until
// it ends.

const (
	// usageStep is the least time between two samples of usage, however often a kubelet is scraped.
	usageStep = 25 * time.Second
	// maxGap is the longest time that a rate is averaged over, unless scrapes are rarer.
	maxGap = 5 * time.Minute

	// minPressure is the share of time spent waiting for CPU above which model.MetricCPUPressure is written.
	minPressure = 0.2
)

// meter turns the measurements of one run of a container into samples.
type meter struct {
	run        string // the container ID of that run
	last       measurement
	sampled    cpuCounters // the counters at the last sample of CPU usage, or at the start of the run
	hasSampled bool
	peak       int64            // the highest memory since the last sample
	trend      kube.MemoryTrend // predicts whether memory will reach the limit soon
	thrashing  kube.ThrashingDetector
	cache      kube.CacheFilter // leaves out samples of the page cache that say nothing new
	childKill  *signal          // an OOM kill, kept until the next measurement shows that the container has survived it
}

// measure records a measurement of a running container. It returns the signals about memory, and the previous measurement. That is nil if
// cAdvisor has not measured again since.
//
// If the container started before the source, the OOM kills in its first measurement are ignored, because nobody knows their time.
func (r *replica) measure(container int, now measurement, sourceStart time.Time) (signals []*signal, previous *measurement) {
	c, state := &r.containers[container], &r.states[container]
	m := &state.meter
	if m.run != c.running.id { // This is the first measurement since the container started.
		*m = meter{run: c.running.id, trend: kube.MemoryTrend{Started: c.running.started}}
		m.last.time = c.running.started
		m.sampled = cpuCounters{time: c.running.started, has: now.has} // counters begin at 0, so the start itself is measured
		if c.running.started.Before(sourceStart) {
			m.last.oomEvents = now.oomEvents
		}
	}
	if model.IsAhead(m.last.time) && m.last.time.Sub(now.time) > model.MaxClockError {
		// The node's clock has been set back. Each measurement would pass for an old one until the clock is where it was.
		*m = meter{run: m.run, last: now, sampled: now.cpuCounters, childKill: m.childKill}
		state.cpu.watch = kube.CPUWatch{}
		state.cpu.watch.SetSize(state.resources.CPU(), time.Time{}, now.time)
	}
	if !now.time.After(m.last.time) { // cAdvisor has not measured again
		return nil, nil
	}
	before := m.last
	m.last = now

	// The counter of OOM events also rises when the whole container is killed, and the pod's status reports that kill already. So an event
	// is reported here only if the container is still alive at the next measurement.
	if m.childKill != nil && (now.rss > 0 || !now.has.includes(rssSeries)) {
		signals = append(signals, m.childKill)
		// Remember the run, so that its end is not reported as the same kill again: the status will say OOMKilled however the run ends.
		m.childKill, state.childKills = nil, m.run
	}
	if now.oomEvents > before.oomEvents {
		limit, _ := r.limits.inForceAt(container, before.time)
		m.childKill = &signal{replica: r, container: container, metric: model.MetricMemoryKill, time: now.time.Truncate(time.Second), value: limit}
	}

	// The limit comes from the pod's history of limits, and not from the scrape. A scrape has the present limit, while the usage beside it
	// may have been measured before a resize.
	limit, _ := r.limits.inForceAt(container, now.time)
	// If the spec has another limit than the one in force, a resize is under way already, and no signal is needed. Nudges are the few
	// pages that Tidemark's agent adds to a limit to make the kubelet apply it again.
	hasLimitOfSpec := limit == kube.WithoutNudges(c.MemoryLimit)
	risk := m.trend.Add(now.time, now.unreclaimable(), limit)
	if risk == kube.RiskImminent && hasLimitOfSpec && r.live {
		signals = append(signals, &signal{replica: r, container: container, metric: model.MetricMemoryNearLimit, time: now.time, value: limit})
	}
	// Look for thrashing. The first measurement of a run, for which before.has is 0, is left out. Its counters cover all the time since the
	// start, and do not tell when the container was slow.
	if before.has != 0 && now.time.Sub(before.time) <= maxGap {
		shortage, ok := m.thrashing.Add(now.loadSince(&before, limit))
		if ok && hasLimitOfSpec && r.live {
			metric, value := shortage.Signal(limit)
			signals = append(signals, &signal{replica: r, container: container, metric: metric, time: now.time, value: value, reads: shortage.ReadsPerCPUSecond})
		}
	}
	if risk != kube.RiskNone || m.childKill != nil { // A signal may be due soon, so the next measurement should not wait.
		r.fastScrapesUntil = time.Now().Add(kube.RaiseHorizon)
	}
	return signals, &before
}

// usage returns, by metric, what a container has used since its last sample, or nil if that was less than usageStep ago. For the pod of a
// Job it always returns a sample, because any measurement may be the last. The first sample of a run is not delayed either, but has only
// memory if it comes too early for a rate of CPU.
func (r *replica) usage(container int, scrapeInterval time.Duration, autoscalers []kube.Autoscaler) map[string]float64 {
	c, m := &r.containers[container], &r.states[container].meter
	before, now := m.sampled, m.last
	m.peak = max(m.peak, now.memory()+int64(now.swap)) // What is swapped out is still needed.
	elapsed := now.time.Sub(before.time)
	isDue := elapsed >= usageStep || r.controller.Kind == jobKind
	if !isDue && m.hasSampled {
		return nil
	}
	usage := map[string]float64{}
	if m.peak > 0 {
		usage[model.MetricMemory] = float64(m.peak)
	}
	if cache, known := now.pageCache(r.facts, autoscalers, c.Name); known && m.cache.ShouldWrite(now.time, cache) {
		usage[model.MetricPageCache] = float64(cache)
	}
	m.peak, m.hasSampled = 0, true
	if isDue {
		m.sampled = now.cpuCounters
		from := before.time
		// A mean over such a long time would say nothing about the present, so the sample has no CPU. That happens in the first sample of a
		// container that is older than the source.
		if elapsed > max(maxGap, 2*scrapeInterval) {
			from = now.time
		} else if !r.states[container].cpu.wasBoosted(from) { // Usage with extra CPU for the start would look like a shortage.
			addCPU(usage, before, now, c.CPULimit)
		}
		if from.Sub(c.running.started) < recommender.StartTime {
			usage[model.MetricStarting] = 1 // This lets the server tell the usage of a start from normal usage.
		}
	}
	return usage
}

// addCPU adds what the counters of CPU say about the time between two measurements.
func addCPU(usage map[string]float64, before cpuCounters, now measurement, cpuLimit int64) {
	load, ok := now.cpuSince(&before)
	if !ok {
		return
	}
	seconds, both := now.time.Sub(before.time).Seconds(), before.has&now.has
	if both.includes(cpuSeries) {
		usage[model.MetricCPU] = load.Cores
	}
	if both.includes(periodsSeries | throttledSeries) {
		usage[model.MetricThrottled] = seconds * load.Throttled
	} else if !now.canBeThrottled(cpuLimit) {
		usage[model.MetricThrottled] = 0
	}
	if pressure := (now.waitingSeconds - before.waitingSeconds) / seconds; both.includes(waitingSeries) && pressure > minPressure {
		usage[model.MetricCPUPressure] = pressure
	}
}
