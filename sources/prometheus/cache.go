package prometheus

import (
	"fmt"
	"maps"
	"slices"

	prommodel "github.com/prometheus/common/model"

	"github.com/tidemark-project/tidemark/internal/kube"
	"github.com/tidemark-project/tidemark/internal/model"
)

// moment is a container at one step of a query.
type moment struct {
	container containerID
	time      prommodel.Time
}

func valuesOf(matrix prommodel.Matrix) map[moment]float64 {
	values := map[moment]float64{}
	for _, series := range matrix {
		for _, point := range series.Values {
			values[moment{containerOf(series.Metric), point.Timestamp}] = float64(point.Value)
		}
	}
	return values
}

// addPageCache replaces the answers totalMemory and activeMemory by the page cache: what is in use beside resident memory. Where that
// includes shared memory, it is kept for every service. Of one without data, only the active part then counts.
func (f *fleet) addPageCache(use map[string]prommodel.Matrix) {
	total, active := valuesOf(use[totalMemory]), valuesOf(use[activeMemory])
	delete(use, totalMemory)
	delete(use, activeMemory)
	for _, resident := range use[model.MetricMemory] {
		id, cache := containerOf(resident.Metric), &prommodel.SampleStream{Metric: resident.Metric}
		for _, point := range resident.Values {
			bytes, known := total[moment{id, point.Timestamp}]
			if workingSet, ok := active[moment{id, point.Timestamp}]; ok && f.pods[id.pod] != nil && !f.pods[id.pod].facts.Stateful {
				bytes, known = workingSet, true
			}
			if known {
				cache.Values = append(cache.Values, prommodel.SamplePair{Timestamp: point.Timestamp, Value: max(0, prommodel.SampleValue(bytes)-point.Value)})
			}
		}
		use[model.MetricPageCache] = append(use[model.MetricPageCache], cache)
	}
}

// filterPageCache drops the samples of the page cache that say nothing new. It returns the filters for the next read.
func (r *usageReader) filterPageCache(use map[string]prommodel.Matrix) map[containerID]kube.CacheFilter {
	filters := map[containerID]kube.CacheFilter{}
	for _, series := range use[model.MetricPageCache] {
		id := containerOf(series.Metric)
		filter := r.caches[id]
		series.Values = slices.DeleteFunc(series.Values, func(point prommodel.SamplePair) bool {
			return !filter.IsNews(point.Timestamp.Time(), int64(point.Value))
		})
		filters[id] = filter
	}
	return filters
}

// The answers to loadQueries. Each is a rate per second.
const (
	memoryWait = "memory pressure"
	ioWait     = "I/O pressure"
	reads      = "reads from disk"
	readBytes  = "bytes read from disk"
)

// loadQueries returns queries for what tells thrashing. They leave out the containers without any memory pressure, which are nearly all.
func loadQueries(recent string) map[string]string {
	rate := func(series string) string {
		return fmt.Sprintf("(irate(%[1]s{$real}[$window]) and last_over_time(%[1]s{$real}[%[2]s]))", series, recent)
	}
	waiting := "max by ($container) " + rate("container_pressure_memory_waiting_seconds_total") + " > 0"
	ofDevices := func(series string) string {
		return "sum by ($container) (max by ($container, device) " + rate(series) + ") and " + waiting
	}
	return map[string]string{
		memoryWait: waiting, ioWait: "max by ($container) " + rate("container_pressure_io_waiting_seconds_total") + " and " + waiting,
		reads: ofDevices("container_fs_reads_total"), readBytes: ofDevices("container_fs_reads_bytes_total"),
	}
}

// thrashingSignals takes the answers to loadQueries out of use. It returns the signals for the containers that thrash, and the
// detectors for the next read. A container that is absent from a step starts anew.
func (r *usageReader) thrashingSignals(f *fleet, use map[string]prommodel.Matrix) (signals []model.Sample, detectors map[containerID]kube.ThrashingDetector) {
	waiting, rates := use[memoryWait], map[string]map[moment]float64{}
	for _, name := range []string{ioWait, reads, readBytes, totalMemory, model.MetricCPU} {
		if len(waiting) > 0 {
			rates[name] = valuesOf(use[name])
		}
	}
	maps.DeleteFunc(use, func(name string, _ prommodel.Matrix) bool {
		return slices.Contains([]string{memoryWait, ioWait, reads, readBytes}, name)
	})
	detectors = map[containerID]kube.ThrashingDetector{}
	seconds := r.Interval.Seconds()
	for _, series := range waiting {
		id := containerOf(series.Metric)
		s, detector, previous := f.byContainer[id], r.thrashing[id], r.read
		if s == nil || s.yielded {
			continue
		}
		for _, point := range series.Values {
			at, now := moment{id, point.Timestamp}, point.Timestamp.Time()
			if now.Sub(previous) > r.Interval {
				detector = kube.ThrashingDetector{}
			}
			previous = now
			load := kube.DiskLoad{
				Seconds: seconds, UsageBytes: int64(rates[totalMemory][at]), LimitBytes: f.memoryLimit(id), CPUSeconds: seconds * rates[model.MetricCPU][at],
				MemoryWaitSeconds: seconds * float64(point.Value), IOWaitSeconds: seconds * rates[ioWait][at],
				Reads: seconds * rates[reads][at], ReadBytes: seconds * rates[readBytes][at],
			}
			if perCPUSecond, thrashes := detector.Add(load); thrashes {
				signals = append(signals,
					model.Sample{Service: s.Name, Replica: id.pod.name, Metric: model.MetricMemoryPressure, Time: now, Value: float64(load.LimitBytes)},
					model.Sample{Service: s.Name, Replica: id.pod.name, Metric: model.MetricDiskReads, Time: now, Value: perCPUSecond})
			}
		}
		detectors[id] = detector
	}
	return signals, detectors
}

// memoryLimit returns the limit in the spec of a container, or 0.
func (f *fleet) memoryLimit(id containerID) int64 {
	if p := f.pods[id.pod]; p != nil && p.containers[id.name] != nil {
		return kube.WithoutNudges(p.containers[id.name].MemoryLimit)
	}
	return 0
}
