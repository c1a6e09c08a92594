package kubernetes

import (
	"time"

	"github.com/tidemark-project/tidemark/internal/clickhouse"
	"github.com/tidemark-project/tidemark/internal/kube"
)

const (
	// usageStep is the least time between two samples of usage, however often a kubelet is scraped.
	usageStep = 25 * time.Second
	// maxGap is the longest time that a rate is averaged over.
	maxGap = 5 * time.Minute

	// metricPressure is the share of the time in which a container waited for CPU. It is written above minPressure.
	metricPressure = "cpu_pressure"
	minPressure    = 0.2
)

// meter turns the measurements of one run of a container into samples.
type meter struct {
	run       string
	last      measurement
	sampled   measurement // the last one that became usage
	peak      int64       // of memory since then
	trend     trend
	childKill *signal // waits for the container to outlive it
}

// measure takes a measurement of a running container, and returns its usage by metric, if that is due, and its signals. Of a
// container that started before the source, earlier kills of child processes are ignored: nobody knows their time.
func (r *replica) measure(container int, now measurement, sourceStart time.Time) (usage map[string]float64, signals []*signal) {
	c, state := &r.containers[container], &r.states[container]
	m := &state.meter
	if m.run != c.running.id {
		*m = meter{run: c.running.id, trend: trend{started: c.running.started}}
		m.last.time = c.running.started
		if c.running.started.Before(sourceStart) {
			m.last.oomEvents = now.oomEvents
		}
	}
	if !now.time.After(m.last.time) { // cAdvisor has not measured again
		return nil, nil
	}
	before := m.last
	m.last = now

	// The counter also rises when the whole container is killed, which the API server reports.
	if m.childKill != nil && now.rss > 0 {
		signals = append(signals, m.childKill)
		m.childKill, state.childKills = nil, m.run
	}
	if now.oomEvents > before.oomEvents {
		limit, _ := r.limits.at(container, before.time)
		m.childKill = &signal{replica: r, container: container, metric: clickhouse.MetricMemoryKill, time: now.time.Truncate(time.Second), value: limit}
	}

	// The limit in a scrape is fresh, while the usage beside it may be from before a resize.
	limit, _ := r.limits.at(container, now.time)
	outlook := m.trend.add(now.time, now.unreclaimable(), limit)
	if outlook == imminent && limit == kube.WithoutNudges(c.MemoryLimit) && r.live {
		signals = append(signals, &signal{replica: r, container: container, metric: clickhouse.MetricMemoryNearLimit, time: now.time, value: limit})
	}
	if outlook != calm || m.childKill != nil {
		r.attentiveUntil = time.Now().Add(horizon)
	}
	return m.usage(c.CPULimit), signals
}

// usage returns what the container has used since the last time, or nil if that was too recently.
func (m *meter) usage(cpuLimit int64) map[string]float64 {
	before, now := m.sampled, m.last
	m.peak = max(m.peak, now.memory())
	elapsed := now.time.Sub(before.time)
	if elapsed < usageStep {
		return nil
	}
	usage := map[string]float64{clickhouse.MetricMemory: float64(m.peak)}
	m.sampled, m.peak = now, 0
	wasReset := now.cpuSeconds < before.cpuSeconds || now.periods < before.periods || now.throttledPeriods < before.throttledPeriods
	if elapsed > maxGap || wasReset || before.cpuSeconds == 0 {
		return usage
	}
	usage[clickhouse.MetricCPU] = (now.cpuSeconds - before.cpuSeconds) / elapsed.Seconds()
	if periods := now.periods - before.periods; periods > 0 {
		usage[clickhouse.MetricThrottled] = elapsed.Seconds() * (now.throttledPeriods - before.throttledPeriods) / periods
	} else if cpuLimit == 0 {
		usage[clickhouse.MetricThrottled] = 0
	}
	if pressure := (now.waitingSeconds - before.waitingSeconds) / elapsed.Seconds(); pressure > minPressure {
		usage[metricPressure] = pressure
	}
	return usage
}
