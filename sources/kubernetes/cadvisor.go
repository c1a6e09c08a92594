package kubernetes

import (
	"bufio"
	"bytes"
	"cmp"
	"fmt"
	"io"
	"path"
	"strings"
	"time"

	"github.com/prometheus/common/expfmt"
	"github.com/prometheus/common/model"

	"github.com/tidemark-project/tidemark/internal/kube"
	"github.com/tidemark-project/tidemark/recommender/size"
)

// series is a series of cAdvisor, or a set of them.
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
	time time.Time
	has  series

	rss, workingSet, activeFile, usage, cache, swap, memoryLimit float64
	periodSeconds                                                float64

	// Counters.
	cpuSeconds, waitingSeconds, periods, throttledPeriods, oomEvents       float64
	stalledSeconds, memoryWaitSeconds, ioWaitSeconds, reads, readBytes     float64
	memoryStallSeconds, ioStallSeconds, systemSeconds, writes, majorFaults float64
}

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
		m.periodSeconds = value / 1e6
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
		m.majorFaults = value // twice, for the scopes container and hierarchy
	case readsSeries:
		m.reads += value // per device
	case readBytesSeries:
		m.readBytes += value
	default: // it only matters that it is there
	}
}

// isDead reports whether the cgroup is what is left of a container that has ended.
func (m *measurement) isDead() bool { return m.has.includes(workingSetSeries) && m.workingSet == 0 }

// canBeThrottled reports whether a CPU limit is enforced. It is not if the container has CPUs of its own, or the kubelet sets no
// quotas. cAdvisor then shows a period without a quota, and counts no periods.
func (m *measurement) canBeThrottled(cpuLimit int64) bool {
	if cpuLimit <= 0 {
		return false
	}
	if m.has.includes(cpuQuotaSeries) || !m.has.includes(cpuPeriodSeries) {
		return true
	}
	return m.periods > 0 // The runtime's own metrics have no quotas at all.
}

// hasQuotas reports whether any cgroup of a node has a CPU quota. Only then does it say something that a container has none.
func (s scrape) hasQuotas() bool {
	for _, m := range s {
		if m.has.includes(cpuQuotaSeries) {
			return true
		}
	}
	return false
}

// memory returns what the kernel cannot take back: anonymous memory, and what else is in use besides the page cache, such as
// shared memory. Without the series of active files, the latter cannot be told from the page cache, and counts as that.
func (m *measurement) memory() int64 {
	if !m.has.includes(activeFileSeries) && m.rss > 0 {
		return int64(m.rss)
	}
	return int64(max(m.rss, m.workingSet-m.activeFile))
}

// unreclaimable is like memory, but never counts the page cache, which fills any limit without harm.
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

// pageCache returns what is in use beside m.memory(), and whether that is known. Where it includes shared memory, it is kept for
// every service. Of one without data, only the active part then counts.
func (m *measurement) pageCache(facts kube.PodFacts) (bytes int64, known bool) {
	total := m.total()
	if !m.has.includes(activeFileSeries) && !facts.Stateful {
		total = int64(m.workingSet)
	}
	return max(0, total-m.memory()), total > 0
}

// loadSince returns what has happened since an earlier measurement.
func (m *measurement) loadSince(before *measurement, limit int64) kube.DiskLoad {
	return kube.DiskLoad{
		Seconds: m.time.Sub(before.time).Seconds(), UsageBytes: m.total(), LimitBytes: limit, CPUSeconds: m.cpuSeconds - before.cpuSeconds,
		MemoryWaitSeconds: m.memoryWaitSeconds - before.memoryWaitSeconds, IOWaitSeconds: m.ioWaitSeconds - before.ioWaitSeconds,
		MemoryStallSeconds: m.memoryStallSeconds - before.memoryStallSeconds, IOStallSeconds: m.ioStallSeconds - before.ioStallSeconds,
		SystemSeconds: m.systemSeconds - before.systemSeconds, Reads: m.reads - before.reads, ReadBytes: m.readBytes - before.readBytes,
		Writes: m.writes - before.writes, MajorFaults: m.majorFaults - before.majorFaults, CPUStallSeconds: m.stalledSeconds - before.stalledSeconds,
	}
}

// cpuSince returns the load since an earlier measurement, and false if the counters were reset. What either lacks is 0.
func (m *measurement) cpuSince(before *measurement) (kube.CPULoad, bool) {
	rate := func(s series, increase float64) float64 {
		if !(before.has & m.has).includes(s) {
			return 0
		}
		return increase / m.time.Sub(before.time).Seconds()
	}
	// The kernel counts periods only while a container is active, so the throttled share of them says nothing about wall time.
	period := cmp.Or(m.periodSeconds, kube.DefaultCPUPeriod.Seconds())
	load := kube.CPULoad{
		From: before.time, To: m.time, Cores: rate(cpuSeries, m.cpuSeconds-before.cpuSeconds),
		Throttled: min(1, rate(throttledSeries, period*(m.throttledPeriods-before.throttledPeriods))),
		Stalled:   min(1, rate(stalledSeries, m.stalledSeconds-before.stalledSeconds)),
	}
	periodsWereReset := m.periods < before.periods || m.throttledPeriods < before.throttledPeriods
	return load, m.cpuSeconds >= before.cpuSeconds && !periodsWereReset
}

// scrape holds the measurements of a node, by the ID of a container or the UID of a pod. Names would not do: for a while,
// cAdvisor still lists the previous run of a container and the previous pod of a StatefulSet.
type scrape map[string]*measurement

// These bound the memory of a scrape, which short lines would make several times its size. A node has a few cgroups for each pod,
// and the ID of a container has 64 characters.
const (
	maxCgroups  = 20_000
	maxIDLength = 128
)

// container returns the measurement for an ID in a pod's status, such as containerd://1f3a, or nil.
func (s scrape) container(id string) *measurement {
	_, id, _ = strings.Cut(id, "://")
	return s[id]
}

// parseScrape reads the response of /metrics/cadvisor. A measurement without a timestamp is from now.
func parseScrape(body io.Reader, now time.Time) (scrape, error) {
	// The parser keeps all its input in memory, several times as large, so it gets only the wanted lines, a few at a time.
	const chunkBytes = 32 << 10
	result := scrape{}
	var chunk bytes.Buffer
	lines := bufio.NewScanner(body)
	for lines.Scan() {
		name, labels, _ := bytes.Cut(lines.Bytes(), []byte("{"))
		kind := seriesByName[string(name)]
		isMinorFault := kind == majorFaultsSeries && !bytes.Contains(labels, []byte(`"pgmajfault"`))
		if kind != 0 && !isMinorFault {
			chunk.Write(lines.Bytes())
			chunk.WriteByte('\n')
		}
		if chunk.Len() >= chunkBytes {
			if err := result.add(&chunk, now); err != nil {
				return nil, err
			}
		}
	}
	if err := lines.Err(); err != nil {
		return nil, err
	}
	err := result.add(&chunk, now)
	result.dropConstantPressure()
	return result, err
}

// dropConstantPressure takes the series of pressure for missing if nothing on the node has ever waited, not even for CPU.
func (s scrape) dropConstantPressure() {
	for _, m := range s {
		if m.waitingSeconds+m.memoryWaitSeconds+m.ioWaitSeconds > 0 {
			return
		}
	}
	for _, m := range s {
		m.has &^= memoryWaitSeries | ioWaitSeries
	}
}

// add reads lines of series to their end.
func (s scrape) add(lines io.Reader, now time.Time) error {
	parser := expfmt.NewTextParser(model.UTF8Validation)
	families, err := parser.TextToMetricFamilies(lines)
	if err != nil {
		return err
	}
	for name, kind := range seriesByName {
		for _, metric := range families[name].GetMetric() {
			id, value := "", metric.GetUntyped().GetValue()
			for _, label := range metric.GetLabel() {
				if label.GetName() == "id" {
					cgroup := label.GetValue()
					if kind == oomEventsSeries { // crun keeps a container's processes in a cgroup below its own, and kills count there.
						cgroup = strings.TrimSuffix(cgroup, "/container")
					}
					id = cgroupOwner(cgroup)
				}
			}
			isValid := value >= 0 && value < float64(size.MaxMemoryBytes) // NaN is not
			hasID := id != "" && len(id) <= maxIDLength
			if !hasID || !isValid {
				continue
			}
			if s[id] == nil {
				s[strings.Clone(id)] = &measurement{time: now} // The ID is part of a label of any length.
			}
			if len(s) > maxCgroups {
				return fmt.Errorf("the answer has more than the limit of %d cgroups", maxCgroups)
			}
			s[id].set(kind, value)
			standsInForWorkingSet := kind == cpuSeries && !s[id].has.includes(workingSetSeries)
			isClock := kind == workingSetSeries || standsInForWorkingSet
			if isClock && metric.GetTimestampMs() > 0 {
				s[id].time = time.UnixMilli(metric.GetTimestampMs())
			}
		}
	}
	return nil
}

// cgroupOwner returns the ID of the container or the UID of the pod that a cgroup belongs to. With the cgroupfs driver, their
// paths end in ID and podUID; with systemd, in cri-containerd-ID.scope and kubepods-burstable-podUID.slice.
func cgroupOwner(cgroup string) string {
	name := path.Base(cgroup)
	if strings.Contains(name, "conmon") { // CRI-O's monitor has the ID of its container
		return ""
	}
	if !strings.HasPrefix(name, "pod") {
		name = strings.TrimSuffix(strings.TrimSuffix(name, ".scope"), ".slice")
		name = name[strings.LastIndexAny(name, "-:")+1:]
	}
	return strings.ReplaceAll(strings.TrimPrefix(name, "pod"), "_", "-")
}
