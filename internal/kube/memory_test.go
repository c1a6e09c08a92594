package kube_test

import (
	"testing"
	"time"

	"github.com/stretchr/testify/assert"

	"github.com/tidemark-project/tidemark/internal/kube"
	"github.com/tidemark-project/tidemark/internal/model"
	"github.com/tidemark-project/tidemark/internal/testenv/synctest"
	tidemarkv1 "github.com/tidemark-project/tidemark/proto/tidemark/v1"
	"github.com/tidemark-project/tidemark/recommender"
)

func TestFactsSayWhetherAMemoryRequestMayFollowTheUsage(t *testing.T) {
	app := kube.Container{Name: "app", Resources: kube.Resources{CPURequest: 500, CPULimit: 500, MemoryRequest: 1 << 30, MemoryLimit: 1 << 30}}
	pod := func(facts kube.PodFacts, containers ...kube.Container) kube.Pod {
		return kube.Pod{Created: time.Now(), Containers: containers, PodFacts: facts}
	}
	guaranteed, burstable := pod(kube.PodFacts{}, app), pod(kube.PodFacts{IsBurstable: true}, app)
	restarting, underVPA := app, app
	restarting.SlowMemoryResize, underVPA.SlowCPUResize = "restart", "vpa"
	type pods = []kube.Pod
	for name, test := range map[string]struct {
		workload          kube.Workload
		burstable, isSlow bool
	}{
		"Guaranteed":               {workload: kube.Workload{Pods: pods{guaranteed}}},
		"by its class":             {workload: kube.Workload{Pods: pods{burstable}}, burstable: true},
		"by a sidecar":             {workload: kube.Workload{Pods: pods{pod(kube.PodFacts{}, app, requesting("log", 64))}}, burstable: true},
		"one pod is Guaranteed":    {workload: kube.Workload{Pods: pods{burstable, guaranteed}}},
		"its own limits show that": {workload: kube.Workload{Pods: pods{pod(kube.PodFacts{IsBurstable: true}, requesting("app", 64))}}},

		"pod-level resources": {workload: kube.Workload{Pods: pods{pod(kube.PodFacts{IsBurstable: true, PodLevelResources: true}, app)}}, isSlow: true},
		"a resize restarts":   {workload: kube.Workload{Pods: pods{pod(kube.PodFacts{}, restarting)}}, isSlow: true},
		"VPA":                 {workload: kube.Workload{Pods: pods{pod(kube.PodFacts{}, underVPA)}}, isSlow: true},
		"an operator's":       {workload: kube.Workload{Ref: kube.Ref{Kind: "Deployment"}, IsOwned: true, Pods: pods{guaranteed}}, isSlow: true},
		"a Rollout":           {workload: kube.Workload{Ref: kube.Ref{Kind: "Rollout.argoproj.io"}, Pods: pods{guaranteed}}, isSlow: true},
		"a CronJob":           {workload: kube.Workload{Ref: kube.Ref{Kind: "CronJob"}, Pods: pods{guaranteed}}, isSlow: true},
	} {
		facts := factsOf(test.workload.Allocations("prod/a", func(string) *tidemarkv1.Allocation { return nil })[0])
		assert.Equal(t, test.burstable, facts.Burstable, name)
		assert.Equal(t, test.isSlow, facts.SlowMemoryResize, name)
	}
}

func factsOf(a *tidemarkv1.Allocation) recommender.Pods {
	h := model.History{Workload: a.GetWorkload()}
	h.Labels = a.GetLabels()
	model.AddFacts(&h)
	return h.Pods
}

func TestLargeWorkloadDoesNotChangeWithEachPod(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var last *tidemarkv1.Allocation
		values := map[string]bool{}
		runOn := func(nodeGiB int64) bool {
			time.Sleep(time.Hour)
			containers := []kube.Container{requesting("app", 900), requesting("proxy", 200)}
			w := kube.Workload{Replicas: 1, Pods: []kube.Pod{{Created: time.Now(), Containers: containers, PodFacts: kube.PodFacts{NodeMemory: nodeGiB << 30}}}}
			last = w.Allocations("prod/a", func(string) *tidemarkv1.Allocation { return last })[0]
			values[last.GetLabels()["tidemark.dev/large-on-node-until"]] = true
			return factsOf(last).LargeOnNode
		}
		assert.False(t, runOn(6))
		for hour := range 10 * 24 {
			assert.True(t, runOn([]int64{5, 64, 0}[hour%3]), "hour %d", hour)
		}
		assert.LessOrEqual(t, len(values), 4)
		time.Sleep(8 * 24 * time.Hour)
		assert.False(t, runOn(64))
	})
}
