package prometheus

import (
	"cmp"
	"context"
	"fmt"
	"strings"
	"time"

	promapi "github.com/prometheus/client_golang/api/prometheus/v1"
	prommodel "github.com/prometheus/common/model"

	"github.com/tidemark-project/tidemark/internal/kube"
	"github.com/tidemark-project/tidemark/internal/model"
)

// A container thrashes if it reads the same data from disk again and again, because its memory limit leaves too little for the page cache.
// It is not OOM-killed, but it is slow. This file reads the counters that show this, and passes them to a kube.ThrashingDetector for each
// container.
//
// A finding is written as a signal: a sample that reports the event for the container's service (the same container in all pods of a
// workload). In the queries, $container stands for the labels that identify one, $real leaves out a pod's own cgroup and sandbox, and
// $window is how far back a value looks.

// The counters that tell what reads from disk cost. They are also the names of the answers of readLoads.
const (
	ioWait      = "container_pressure_io_waiting_seconds_total"
	ioStall     = "container_pressure_io_stalled_seconds_total"
	memoryWait  = "container_pressure_memory_waiting_seconds_total"
	memoryStall = "container_pressure_memory_stalled_seconds_total"
	cpuStall    = "container_pressure_cpu_stalled_seconds_total"
	systemCPU   = "container_cpu_system_seconds_total"
	majorFaults = `container_memory_failures_total{failure_type="pgmajfault"}`
	reads       = "container_fs_reads_total"
	readBytes   = "container_fs_reads_bytes_total"
	writes      = "container_fs_writes_total"
)

// readLoads returns the rates of those counters for the containers that wait for I/O or memory more than 1 % of the time. Very few
// containers do, so it first asks whether there are any.
func (r *usageReader) readLoads(ctx context.Context, span promapi.Range, scrape scrapeInterval) (map[string]prommodel.Matrix, error) {
	recent := promDuration(max(span.Step, cmp.Or(scrape, scrapeInterval(time.Minute)).lastScrape()))
	// irate would repeat the last rate of a container that has ended for the whole window. So the series must also have a recent sample.
	rate := func(by, series string) string {
		name, matcher, _ := strings.Cut(strings.TrimSuffix(series, "}"), "{")
		return fmt.Sprintf("max by (%s) (irate(%[2]s{$real,%[3]s}[$window]) and last_over_time(%[2]s{$real,%[3]s}[%[4]s]))", by, name, matcher, recent)
	}
	const waiters = "pressure"
	waiting := fmt.Sprintf("(%s > 0.01 or %s > 0.01)", rate("$container", ioWait), rate("$container", memoryWait))
	first, err := r.ask(ctx, map[string]string{waiters: waiting}, span, scrape.lookback())
	if err != nil || len(first[waiters]) == 0 {
		return nil, err
	}
	queries := map[string]string{}
	for _, series := range []string{ioWait, ioStall, memoryWait, memoryStall, cpuStall, systemCPU, majorFaults} {
		queries[series] = rate("$container", series) + " and " + waiting
	}
	for _, series := range []string{reads, readBytes, writes} {
		queries[series] = "sum by ($container) (" + rate("$container, device", series) + ") and " + waiting
	}
	return r.askForRates(ctx, queries, span, scrape.lookback())
}

// thrashingSignals returns the signals for the containers that lose much time to reads, and the detectors for the next read. answers is the
// result of readLoads, use has the containers' CPU and memory usage for the same steps, and f maps containers to services.
//
// A detector judges consecutive steps, so a container that is absent from a step gets a new detector.
func (r *usageReader) thrashingSignals(f *fleet, answers, use map[string]prommodel.Matrix) (signals []model.Sample, detectors map[containerID]kube.ThrashingDetector) {
	if len(answers[memoryWait]) == 0 {
		return nil, nil
	}
	rates := map[string]map[moment]float64{totalMemory: valuesOf(use[totalMemory]), model.MetricCPU: valuesOf(use[model.MetricCPU])}
	for name, answer := range answers {
		rates[name] = valuesOf(answer)
	}
	detectors = map[containerID]kube.ThrashingDetector{}
	for _, series := range answers[ioWait] {
		id := containerOf(series.Metric)
		// previous is the time of the container's last step, at first the end of the last read.
		s, detector, previous := f.byContainer[id], r.thrashing[id], r.read
		if s == nil || s.hasOtherSource { // Another source that reports the service also reports its signals.
			continue
		}
		for _, point := range series.Values {
			at, now := moment{id, point.Timestamp}, point.Timestamp.Time()
			if now.Sub(previous) > r.Interval {
				detector = kube.ThrashingDetector{}
			}
			previous = now
			increase := func(name string) float64 { return r.Interval.Seconds() * rates[name][at] }
			shortage, ok := detector.Add(kube.DiskLoad{
				Seconds: r.Interval.Seconds(), UsageBytes: int64(rates[totalMemory][at]), LimitBytes: f.memoryLimit(id),
				MemoryWaitSeconds: increase(memoryWait), IOWaitSeconds: increase(ioWait), MemoryStallSeconds: increase(memoryStall), IOStallSeconds: increase(ioStall),
				CPUSeconds: increase(model.MetricCPU), SystemSeconds: increase(systemCPU), CPUStallSeconds: increase(cpuStall), MajorFaults: increase(majorFaults),
				Reads: increase(reads), ReadBytes: increase(readBytes), Writes: increase(writes),
			})
			if ok {
				metric, value := shortage.Signal(f.memoryLimit(id))
				signals = append(signals, model.Sample{Service: s.Name, Replica: id.pod.name, Metric: metric, Time: now, Value: float64(value)})
			}
			if ok && shortage.ReadsPerCPUSecond > 0 {
				signals = append(signals, model.Sample{Service: s.Name, Replica: id.pod.name, Metric: model.MetricDiskReads, Time: now, Value: shortage.ReadsPerCPUSecond})
			}
		}
		detectors[id] = detector
	}
	return signals, detectors
}
