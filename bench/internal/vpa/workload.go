package vpa

import (
	"strconv"
	"time"

	"k8s.io/autoscaler/vertical-pod-autoscaler/pkg/recommender/logic"
	"k8s.io/autoscaler/vertical-pod-autoscaler/pkg/recommender/model"

	"github.com/tidemark-project/tidemark/recommender/size"
)

// Workload is the Vertical Pod Autoscaler, with its defaults and in-place updates, for several pods of several containers. All pods have
// the same size and age. Containers and replicas are numbered from 0, and a request of 0 is one that it does not control.
type Workload struct {
	estimators logic.PodResourceRecommender
	states     model.ContainerNameToAggregateStateMap
	replicas   [][]*model.ContainerState // by container
	pod        pod
}

// NewWorkload returns an autoscaler for pods with so many containers.
func NewWorkload(containers int) *Workload {
	w := &Workload{
		estimators: newEstimators(Percentile, Margin),
		states:     model.ContainerNameToAggregateStateMap{},
		replicas:   make([][]*model.ContainerState, containers),
	}
	for i := range containers {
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
		all = append(all, recommendation{has, amounts(of.Target), amounts(of.LowerBound), amounts(of.UpperBound)})
	}
	return all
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
