package kubernetes

import (
	"cmp"
	"time"

	"github.com/tidemark-project/tidemark/internal/kube"
)

// cAdvisor is the part of the kubelet that measures containers. This file has the series of it that the source reads, and derives memory
// usage, page cache and CPU load from their values.
//
// The methods of measurement return several amounts of memory. Take a container with 300 MiB of anonymous memory (RSS), 100 MiB of shared
// memory, 200 MiB of active page cache and 400 MiB of inactive page cache. Its working set is 600 MiB. If no series is missing:
//   - memory is 400 MiB, all but the page cache. This is reported as the container's memory usage.
//   - private is 300 MiB, the RSS alone.
//   - unreclaimable is 400 MiB, like memory. It tells whether an OOM kill is near.
//   - total is 1000 MiB.
//   - pageCache is 600 MiB, the total minus memory. If only the active cache counts, it is 200 MiB.

// series is a bit that stands for one series of cAdvisor, or a set of such bits.
type series uint32

const (
	workingSetSeries series = 1 << iota
	rssSeries
	activeFileSeries
	memoryLimitSeries
	oomEventsSeries
	cpuSeries
	waitingSeries
	stalledSeries
	periodsSeries
	throttledSeries
	cpuPeriodSeries
	cpuQuotaSeries
	usageSeries
	cacheSeries
	memoryWaitSeries
	ioWaitSeries
	readsSeries
	readBytesSeries
	swapSeries
	memoryStallSeries
	ioStallSeries
	systemSeries
	writesSeries
	majorFaultsSeries
)

var seriesByName = map[string]series{
	"container_memory_working_set_bytes":              workingSetSeries,
	"container_memory_rss":                            rssSeries,
	"container_memory_total_active_file_bytes":        activeFileSeries,
	"container_spec_memory_limit_bytes":               memoryLimitSeries,
	"container_oom_events_total":                      oomEventsSeries,
	"container_cpu_usage_seconds_total":               cpuSeries,
	"container_pressure_cpu_waiting_seconds_total":    waitingSeries,
	"container_pressure_cpu_stalled_seconds_total":    stalledSeries,
	"container_cpu_cfs_periods_total":                 periodsSeries,
	"container_cpu_cfs_throttled_periods_total":       throttledSeries,
	"container_spec_cpu_period":                       cpuPeriodSeries,
	"container_spec_cpu_quota":                        cpuQuotaSeries,
	"container_memory_usage_bytes":                    usageSeries,
	"container_memory_swap":                           swapSeries,
	"container_memory_cache":                          cacheSeries,
	"container_pressure_memory_waiting_seconds_total": memoryWaitSeries,
	"container_pressure_io_waiting_seconds_total":     ioWaitSeries,
	"container_pressure_memory_stalled_seconds_total": memoryStallSeries,
	"container_pressure_io_stalled_seconds_total":     ioStallSeries,
	"container_cpu_system_seconds_total":              systemSeries,
	"container_fs_writes_total":                       writesSeries,
	"container_memory_failures_total":                 majorFaultsSeries,
	"container_fs_reads_total":                        readsSeries,
	"container_fs_reads_bytes_total":                  readBytesSeries,
}

// String returns the name of a single series.
func (s series) String() string {
	for name, other := range seriesByName {
		if other == s {
			return name
		}
	}
	return ""
}

func (s series) includes(others series) bool { return s&others == others }

// measurement is what cAdvisor says about a cgroup.
type measurement struct {
	cpuCounters

	rss, workingSet, activeFile, usage, cache, swap, memoryLimit float64
	periodSeconds                                                float64 // the length of a CFS period, to which a CPU quota applies
	nodeCores                                                    float64 // the capacity of the node, which is not from cAdvisor; 0 if it is unknown

	// These are counters, which only rise while the cgroup exists.
	oomEvents, memoryWaitSeconds, ioWaitSeconds, reads, readBytes          float64
	memoryStallSeconds, ioStallSeconds, systemSeconds, writes, majorFaults float64
}

// cpuCounters is the part of a measurement that a later one needs for its rates of CPU.
type cpuCounters struct {
	time time.Time
	has  series // the series that the scrape had for this cgroup

	cpuSeconds, waitingSeconds, stalledSeconds, periods, throttledPeriods float64
}

// set records one line of a scrape. Where cAdvisor has several lines of a series for one cgroup, their values are added up.
func (m *measurement) set(s series, value float64) {
	m.has |= s
	switch s {
	case workingSetSeries:
		m.workingSet = value
	case rssSeries:
		m.rss = value
	case activeFileSeries:
		m.activeFile = value
	case memoryLimitSeries:
		m.memoryLimit = value
	case oomEventsSeries:
		m.oomEvents += value
	case cpuSeries:
		m.cpuSeconds += value // may be per CPU
	case waitingSeries:
		m.waitingSeconds = value
	case stalledSeries:
		m.stalledSeconds = value
	case cpuPeriodSeries:
		m.periodSeconds = value / 1e6 // The series is in microseconds.
	case periodsSeries:
		m.periods = value
	case throttledSeries:
		m.throttledPeriods = value
	case usageSeries:
		m.usage = value
	case swapSeries:
		m.swap = value
	case cacheSeries:
		m.cache = value
	case memoryWaitSeries:
		m.memoryWaitSeconds = value
	case ioWaitSeries:
		m.ioWaitSeconds = value
	case memoryStallSeries:
		m.memoryStallSeconds = value
	case ioStallSeries:
		m.ioStallSeconds = value
	case systemSeries:
		m.systemSeconds = value
	case writesSeries:
		m.writes += value // per device
	case majorFaultsSeries:
		m.majorFaults = value // The same count comes twice, for the scopes container and hierarchy, so it is not added up.
	case readsSeries:
		m.reads += value // per device
	case readBytesSeries:
		m.readBytes += value
	default: // Of the CPU quota, it only matters that the series exists.
	}
}

// isDead reports whether the cgroup is what is left of a container that has ended.
func (m *measurement) isDead() bool { return m.has.includes(workingSetSeries) && m.workingSet == 0 }

// canBeThrottled reports whether a container's CPU limit is enforced by a CFS quota. It is not enforced if the container has exclusive
// CPUs, or if the kubelet is configured to set no quotas. cAdvisor then shows a period without a quota, and counts no periods.
func (m *measurement) canBeThrottled(cpuLimit int64) bool {
	if cpuLimit <= 0 {
		return false
	}
	if m.has.includes(cpuQuotaSeries) || !m.has.includes(cpuPeriodSeries) {
		return true
	}
	// A kubelet may take these series from the container runtime instead of measuring by itself, and then never shows a quota. So the count
	// of periods decides: the kernel counts them only under a quota.
	return m.periods > 0
}

// memory returns the bytes that are reported as the container's memory usage: anonymous memory (RSS), and whatever else is in use besides
// the page cache, such as shared memory. That is the working set minus the active page cache.
//
// Without the series of active files, shared memory cannot be told from the page cache, so only the RSS counts. If there is no RSS either,
// the result is the whole working set, which includes active page cache.
func (m *measurement) memory() int64 {
	if !m.has.includes(activeFileSeries) && m.rss > 0 {
		return int64(m.rss)
	}
	return int64(max(m.rss, m.workingSet-m.activeFile))
}

// private returns the memory that is neither shared nor page cache. Without container_memory_rss, it assumes that all of m.memory() is
// private.
func (m *measurement) private() int64 {
	if m.rss == 0 {
		return m.memory()
	}
	return int64(m.rss)
}

// unreclaimable returns the bytes by which to judge whether an OOM kill is near. It differs from memory only if both the RSS and the series
// of active files are missing. It is then 0 instead of the working set, whose page cache fills any limit without harm.
func (m *measurement) unreclaimable() int64 {
	if !m.has.includes(activeFileSeries) {
		return int64(m.rss)
	}
	return m.memory()
}

// total returns the memory with all of the page cache, or 0 if that is unknown.
func (m *measurement) total() int64 {
	if !m.has.includes(usageSeries) && m.has.includes(cacheSeries) {
		return int64(max(m.rss+m.cache, m.workingSet))
	}
	return int64(m.usage)
}

// pageCache returns the bytes that are in use in addition to m.memory(), and whether that amount is known.
//
// It is normally the whole page cache. If the pod has no persistent data (facts.Stateful is false), only the active part counts in two
// cases:
//   - The series of active files is missing. The result then includes shared memory, which cannot be reclaimed. So the recommender leaves
//     room for the result although the pod has no data to cache, and inactive cache would inflate the size.
//   - An autoscaler scales by the container's memory (kube.ReadsMemory). It reads the working set, which includes only the active part.
func (m *measurement) pageCache(facts kube.PodFacts, autoscalers []kube.Autoscaler, container string) (bytes int64, known bool) {
	total := m.total()
	countsOnlyActive := !m.has.includes(activeFileSeries) || kube.ReadsMemory(autoscalers, container)
	if countsOnlyActive && !facts.Stateful {
		total = int64(m.workingSet)
	}
	return max(0, total-m.memory()), total > 0
}

// loadSince returns how much the counters of disk I/O, waiting and CPU have risen since an earlier measurement. The caller detects
// thrashing from that: a container near its memory limit that reads the same data from disk again and again.
func (m *measurement) loadSince(before *measurement, memoryLimit int64) kube.DiskLoad {
	return kube.DiskLoad{
		Seconds: m.time.Sub(before.time).Seconds(), UsageBytes: m.total(), LimitBytes: memoryLimit,
		CPUSeconds:        m.cpuSeconds - before.cpuSeconds,
		MemoryWaitSeconds: m.memoryWaitSeconds - before.memoryWaitSeconds, IOWaitSeconds: m.ioWaitSeconds - before.ioWaitSeconds,
		MemoryStallSeconds: m.memoryStallSeconds - before.memoryStallSeconds, IOStallSeconds: m.ioStallSeconds - before.ioStallSeconds,
		SystemSeconds: m.systemSeconds - before.systemSeconds, Reads: m.reads - before.reads, ReadBytes: m.readBytes - before.readBytes,
		Writes: m.writes - before.writes, MajorFaults: m.majorFaults - before.majorFaults, CPUStallSeconds: m.stalledSeconds - before.stalledSeconds,
	}
}

// maxNodeUsage is the highest usage that is believed, as a multiple of the node's cores. It is above 1, because the time of a measurement
// is not exact.
const maxNodeUsage = 1.5

// cpuSince returns the CPU load since an earlier measurement, and false if the counters were reset or the load is impossible. A rate is 0
// if one of the two measurements lacks its series.
func (m *measurement) cpuSince(before *cpuCounters) (kube.CPULoad, bool) {
	rate := func(s series, increase float64) float64 {
		if !(before.has & m.has).includes(s) {
			return 0
		}
		return increase / m.time.Sub(before.time).Seconds()
	}
	// Throttling is the time of the throttled periods as a share of wall time. Their share of all counted periods would be too high,
	// because the kernel counts periods only while a container is active.
	period := cmp.Or(m.periodSeconds, kube.DefaultCPUPeriod.Seconds())
	load := kube.CPULoad{
		From: before.time, To: m.time, Cores: rate(cpuSeries, m.cpuSeconds-before.cpuSeconds),
		Throttled: min(1, rate(throttledSeries, period*(m.throttledPeriods-before.throttledPeriods))),
		Stalled:   min(1, rate(stalledSeries, m.stalledSeconds-before.stalledSeconds)),
	}
	// If one measurement has a counter that is too low, such as 0, all that is missing from it seems to be used before the next one.
	if m.nodeCores > 0 && load.Cores > maxNodeUsage*m.nodeCores {
		return load, false
	}
	periodsWereReset := m.periods < before.periods || m.throttledPeriods < before.throttledPeriods
	return load, m.cpuSeconds >= before.cpuSeconds && !periodsWereReset
}
