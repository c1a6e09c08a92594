package vpa

import (
	"strconv"
	"time"

	"k8s.io/autoscaler/vertical-pod-autoscaler/pkg/recommender/logic"
	"k8s.io/autoscaler/vertical-pod-autoscaler/pkg/recommender/model"

	"github.com/tidemark-project/tidemark/recommender/size"
)

// Workload is the Vertical Pod Autoscaler, with its defaults and in-place updates, for several pods of several containers. All pods have
// the same size and age. Its controlledValues are RequestsOnly, so limits stay, and no request exceeds its limit.
//
// Containers and replicas are numbered from 0, and a request of 0 is one that it does not control.
type Workload struct {
	estimators logic.PodResourceRecommender
	states     model.ContainerNameToAggregateStateMap
	replicas   [][]*model.ContainerState // by container
	limits     []size.Size               // by container; an amount of 0 is no limit
	pod        pod
}

// NewWorkload returns an autoscaler for pods whose containers have these limits.
func NewWorkload(limits []size.Size) *Workload {
	w := &Workload{
		estimators: newEstimators(Percentile, Margin),
		states:     model.ContainerNameToAggregateStateMap{},
		replicas:   make([][]*model.ContainerState, len(limits)),
		limits:     limits,
	}
	for i := range limits {
		w.states[strconv.Itoa(i)] = model.NewAggregateContainerState()
	}
	return w
}

// Observe adds the usage of a minute.
func (w *Workload) Observe(at time.Time, container, replica int, cpuMillis, workingSetBytes float64) {
	for replica >= len(w.replicas[container]) {
		w.replicas[container] = append(w.replicas[container], model.NewContainerState(nil, w.states[strconv.Itoa(container)]))
	}
	state := w.replicas[container][replica]
	state.AddSample(&model.ContainerUsageSample{MeasureStart: at, Usage: model.CPUAmountFromCores(cpuMillis / 1000), Resource: model.ResourceCPU})
	state.AddSample(&model.ContainerUsageSample{MeasureStart: at, Usage: model.MemoryAmountFromBytes(workingSetBytes), Resource: model.ResourceMemory})
}

// Kill records that a container was OOM-killed in all pods.
func (w *Workload) Kill(at time.Time, container int, requestBytes int64) {
	w.pod.kill(at)
	for _, state := range w.replicas[container] {
		_ = state.RecordOOM(at, model.ResourceAmount(requestBytes)) // It refuses only kills that are older than a day.
	}
}

// Admit returns the requests that the admission controller gives to new pods.
func (w *Workload) Admit(now time.Time, requests []size.Size) []size.Size {
	w.pod.started = now
	return targets(w.recommend(requests))
}

// Update returns the requests that the updater leaves running pods with.
func (w *Workload) Update(now time.Time, requests []size.Size) []size.Size {
	if all := w.recommend(requests); w.pod.isDue(now, all...) {
		return targets(all)
	}
	return requests
}

func (w *Workload) recommend(requests []size.Size) (all []recommendation) {
	recommended := w.estimators.GetRecommendedPodResources(w.states)
	for i, has := range requests {
		of := recommended[strconv.Itoa(i)]
		all = append(all, recommendation{has, w.capped(i, of.Target), w.capped(i, of.LowerBound), w.capped(i, of.UpperBound)})
	}
	return all
}

// capped lowers recommended amounts to the limits of a container, as capRecommendationToContainerLimit in pkg/utils/vpa does.
func (w *Workload) capped(container int, recommended model.Resources) size.Size {
	capped := amounts(recommended)
	for _, r := range []size.Resource{size.CPU, size.Memory} {
		if limit := w.limits[container].Get(r); limit > 0 {
			capped.Set(r, min(capped.Get(r), limit))
		}
	}
	return capped
}

func targets(all []recommendation) []size.Size {
	requests := make([]size.Size, len(all))
	for i, c := range all {
		for _, r := range []size.Resource{size.CPU, size.Memory} {
			if c.has.Get(r) > 0 {
				requests[i].Set(r, c.target.Get(r))
			}
		}
	}
	return requests
}
