package prometheus

import (
	"cmp"
	"context"
	"maps"
	"slices"
	"time"

	promapi "github.com/prometheus/client_golang/api/prometheus/v1"
	prommodel "github.com/prometheus/common/model"

	"github.com/tidemark-project/tidemark/internal/kube"
	"github.com/tidemark-project/tidemark/internal/model"
)

// This file completes the answers about memory before they are stored as usage: it derives the page cache, adds swapped memory, and reports
// what could not be measured. The parameter use holds the answers of the usage queries by name, and is changed in place.
//
// A service is one container of a workload, with all its replicas. A fleet is the workloads, pods and services that were read from
// Prometheus.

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

// addPageCache adds the page cache to use. For each container and step, that is its total memory minus its resident memory
// (model.MetricMemory). It removes two answers that serve only for this: totalMemory, which includes all of the cache, and
// workingSetForCache, which has the working sets of the containers that lack cAdvisor's series of active files.
//
// For a pod without persistent data, the working set takes the place of the total in two cases, so that only the active cache counts:
//   - The series of active files is missing. The result then includes shared memory, which cannot be reclaimed. So the recommender leaves
//     room for the result although the pod has no data to cache, and inactive cache would inflate the size.
//   - An autoscaler scales by memory, and so reads the working set. This function first asks for the working sets of those pods.
func (r *usageReader) addPageCache(ctx context.Context, f *fleet, use map[string]prommodel.Matrix, span promapi.Range, scrape scrapeInterval) error {
	scrape = cmp.Or(scrape, scrapeInterval(time.Minute)) // The interval is 0 if it is unknown.
	query := map[string]string{workingSetForCache: gauges{scrape, span.Step}.highest(workingSet)}
	autoscaled, err := r.askAboutPods(ctx, f.podsScaledByMemory(), query, span, max(span.Step, scrape.lookback()))
	if err != nil {
		return err
	}
	total, active := valuesOf(use[totalMemory]), valuesOf(slices.Concat(use[workingSetForCache], autoscaled[workingSetForCache]))
	delete(use, totalMemory)
	delete(use, workingSetForCache)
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
	return nil
}

// podsScaledByMemory returns the names of the pods whose autoscaler goes by the working set of a container.
func (f *fleet) podsScaledByMemory() (names []string) {
	for id, s := range f.byContainer {
		if kube.ReadsMemory(s.workload.autoscalers, id.name) {
			names = append(names, id.pod.name)
		}
	}
	return names
}

// filterPageCache drops the samples of the page cache that say nothing new. Each container has a filter that remembers what was last
// written. It returns the updated filters, for the next read.
func (r *usageReader) filterPageCache(use map[string]prommodel.Matrix) map[containerID]kube.CacheFilter {
	filters := map[containerID]kube.CacheFilter{}
	for _, series := range use[model.MetricPageCache] {
		id := containerOf(series.Metric)
		filter := r.caches[id]
		series.Values = slices.DeleteFunc(series.Values, func(point prommodel.SamplePair) bool {
			return !filter.ShouldWrite(point.Timestamp.Time(), int64(point.Value))
		})
		filters[id] = filter
	}
	return filters
}

// gapInterval is how often the source tells the server again that a measurement is missing for a service.
const gapInterval = 6 * time.Hour

// gaps returns samples which tell the server that the shared memory or the throttling of a service is unknown. A label of the service
// normally says that. But if another source, such as the one that reads Kubernetes directly, reports a service's sizes, that source also
// sets the labels, and this one can only write samples.
//
// The answer workingSetForCache has a series for each container whose shared memory is unknown. addPageCache removes that answer, so gaps
// has to be called first. The answer unknownThrottling has a series for each container whose throttling is unknown, and gaps removes it.
//
// The caller calls stored once the samples are stored, so that they are not sent again for gapInterval.
func (r *usageReader) gaps(f *fleet, use map[string]prommodel.Matrix, to time.Time) (samples []model.Sample, stored func()) {
	due := map[gap]bool{}
	for answer, metric := range map[string]string{workingSetForCache: model.MetricSharedUnknown, unknownThrottling: model.MetricThrottlingUnknown} {
		for _, series := range use[answer] {
			s := f.byContainer[containerOf(series.Metric)]
			if s != nil && s.hasOtherSource && !due[gap{s.Name, metric}] && to.Sub(r.gapsSent[gap{s.Name, metric}]) >= gapInterval {
				due[gap{s.Name, metric}], samples = true, append(samples, model.Sample{Service: s.Name, Metric: metric, Time: to, Value: 1})
			}
		}
	}
	delete(use, unknownThrottling)
	return samples, func() {
		maps.DeleteFunc(r.gapsSent, func(_ gap, sent time.Time) bool { return to.Sub(sent) >= gapInterval })
		for key := range due {
			r.gapsSent[key] = to
		}
	}
}

// gap is a measurement that is missing for a service. metric is that of the sample which says so.
type gap struct{ service, metric string }

// addSwap replaces the answer swappedMemory by adding it to the memory in use. What is swapped out is still needed.
func addSwap(use map[string]prommodel.Matrix) {
	swapped := valuesOf(use[swappedMemory])
	delete(use, swappedMemory)
	for _, series := range use[model.MetricMemory] {
		for i, point := range series.Values {
			series.Values[i].Value += prommodel.SampleValue(swapped[moment{containerOf(series.Metric), point.Timestamp}])
		}
	}
}

// memoryLimit returns the limit in the spec of a container, or 0. It leaves out the few pages that Tidemark's agent may have added to make
// the kubelet repeat a resize (nudges).
func (f *fleet) memoryLimit(id containerID) int64 {
	if p := f.pods[id.pod]; p != nil && p.containers[id.name] != nil {
		return kube.WithoutNudges(p.containers[id.name].MemoryLimit)
	}
	return 0
}
