package main

import (
	"encoding/json"
	"fmt"
	"os"
	"os/exec"
	"strconv"
	"time"

	"k8s.io/autoscaler/vertical-pod-autoscaler/pkg/recommender/logic"
	"k8s.io/autoscaler/vertical-pod-autoscaler/pkg/recommender/model"

	"github.com/tidemark-project/tidemark/bench/internal/testbed"
)

// vpaInterval is how often the Vertical Pod Autoscaler's recommender computes all recommendations by default.
const vpaInterval = time.Minute

// measureVPA runs feedVPA in a process of its own, so that its memory can be measured.
func measureVPA(services int, duration time.Duration) (c cost, err error) {
	self, err := os.Executable()
	if err != nil {
		return c, err
	}
	command := exec.Command(self, "--only-vpa", "--services", strconv.Itoa(services), "--duration", duration.String())
	command.Stderr = os.Stderr
	output, err := command.Output()
	if err != nil {
		return c, fmt.Errorf("VPA's model: %w", err)
	}
	return c, json.Unmarshal(output, &c)
}

// feedVPA gives the fleet's samples of CPU and memory to the Vertical Pod Autoscaler's histograms, and has its estimators
// recommend. A histogram has a fixed size, so 8 days of history would cost no more. Making the samples is not counted.
func feedVPA(services int, duration time.Duration) (cost, error) {
	estimators := logic.CreatePodResourceRecommender(logic.RecommendationConfig{
		SafetyMarginFraction: 0.15, PodMinCPUMillicores: 25, PodMinMemoryMb: 250,
		TargetCPUPercentile: 0.9, LowerBoundCPUPercentile: 0.5, UpperBoundCPUPercentile: 0.95, ConfidenceIntervalCPU: 24 * time.Hour,
		TargetMemoryPercentile: 0.9, LowerBoundMemoryPercentile: 0.5, UpperBoundMemoryPercentile: 0.95, ConfidenceIntervalMemory: 24 * time.Hour,
	})
	states := make([]*model.AggregateContainerState, services)
	containers := make([]*model.ContainerState, services*replicas)
	for n := range states {
		states[n] = model.NewAggregateContainerState()
		for ordinal := range replicas {
			containers[n*replicas+ordinal] = model.NewContainerState(nil, states[n])
		}
	}
	var cpuSeconds float64
	used := make([][2]float64, len(containers))
	start := time.Now()
	for elapsed := scrapeInterval; elapsed <= duration; elapsed += scrapeInterval {
		at := start.Add(elapsed)
		for i := range used {
			used[i][0], used[i][1], _ = replica{i / replicas, i % replicas}.usage(at)
		}
		before, err := testbed.UsageOf(os.Getpid())
		if err != nil {
			return cost{}, err
		}
		for i, container := range containers {
			cpu := &model.ContainerUsageSample{MeasureStart: at, Resource: model.ResourceCPU, Usage: model.CPUAmountFromCores(used[i][0])}
			memory := &model.ContainerUsageSample{MeasureStart: at, Resource: model.ResourceMemory, Usage: model.MemoryAmountFromBytes(used[i][1])}
			if !container.AddSample(cpu) || !container.AddSample(memory) {
				return cost{}, fmt.Errorf("a sample of replica %d is refused", i)
			}
		}
		if elapsed%vpaInterval == 0 {
			for _, state := range states {
				estimators.GetRecommendedPodResources(model.ContainerNameToAggregateStateMap{"main": state})
			}
		}
		after, err := testbed.UsageOf(os.Getpid())
		if err != nil {
			return cost{}, err
		}
		cpuSeconds += after.CPUSeconds - before.CPUSeconds
	}
	usage, err := testbed.UsageOf(os.Getpid())
	return cost{Cores: cpuSeconds / duration.Seconds(), PeakBytes: usage.PeakBytes}, err
}
