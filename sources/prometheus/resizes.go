package prometheus

import (
	"context"
	"fmt"
	"time"

	promapi "github.com/prometheus/client_golang/api/prometheus/v1"

	"github.com/tidemark-project/tidemark/internal/model"
	"github.com/tidemark-project/tidemark/recommender/size"
)

// readResizeTimes returns the time of the last in-place resize, by the name of the service (one container of a workload). It covers the
// services whose requests or limits at the end of the span f differ from the stored ones.
//
// A new size is normally dated by the creation of the newest pod. An in-place resize creates no pod, and one read of history covers hours,
// so without this query the new size could be dated hours too early.
func (r *stateReader) readResizeTimes(ctx context.Context, f *fleet) (map[string]time.Time, error) {
	times := map[string]time.Time{}
	// The query has steps of replicaResolution (a minute), so it would tell nothing new about so short a span.
	if f.to.Sub(f.from) < 2*replicaResolution {
		return times, nil
	}
	var namespaces, pods []string
	for _, s := range f.services {
		if r.hasChanged(s, size.CPU) || r.hasChanged(s, size.Memory) {
			namespaces = append(namespaces, s.workload.Namespace)
			for _, pod := range s.workload.Pods {
				pods = append(pods, pod.Name)
			}
		}
	}
	if len(namespaces) == 0 {
		return times, nil
	}
	// A query repeats the matcher up to this often. If that would make the query too long, it asks about all pods.
	const mostSelectors = 8
	matcher := fmt.Sprintf(`{resource=~"cpu|memory", namespace=~%q, pod=~%q}`, anyOf(namespaces), anyOf(pods))
	if len(matcher) > maxMatcherBytes/mostSelectors {
		matcher = `{resource=~"cpu|memory"}`
	}
	// Find the steps in which a value differs from that of the step before. The uid keeps a new pod of the same name from counting.
	queries := map[string]string{}
	for _, list := range []string{"requests", "limits"} {
		series := "kube_pod_container_resource_" + list + matcher
		queries["changes of "+list] = withInit(fmt.Sprintf("(max by ($container, uid, resource) (%s) != max by ($container, uid, resource) (%s))",
			f.scrape.current(series), f.scrape.currentAt(series, " offset $step")))
	}
	answers, err := r.ask(ctx, queries, promapi.Range{Start: f.from.Add(replicaResolution), End: f.to, Step: replicaResolution}, 0)
	if err != nil {
		return nil, err
	}
	for _, matrix := range answers {
		for _, series := range matrix {
			resource := size.Memory
			if string(series.Metric["resource"]) == model.ResourceKey(size.CPU) {
				resource = size.CPU
			}
			// Only resizes of a resource that differs from the stored size count. For example, CPU that was added for a peak and taken
			// back says nothing about when the memory changed.
			if s := f.byContainer[containerOf(series.Metric)]; s != nil && r.hasChanged(s, resource) {
				for _, point := range series.Values {
					times[s.Name] = later(times[s.Name], point.Timestamp.Time())
				}
			}
		}
	}
	return times, nil
}

// hasChanged reports whether a service has another request or limit of a resource than this source last found.
func (r *stateReader) hasChanged(s *service, resource size.Resource) bool {
	stored := r.catalog.sizeBefore(s)
	if !stored.Exists() {
		return false
	}
	hasOtherLimit := stored.Limits.Known && s.Limits.Known && stored.Limits.Get(resource) != s.Limits.Get(resource)
	return hasOtherLimit || stored.Size.Get(resource) != s.Size.Get(resource)
}
