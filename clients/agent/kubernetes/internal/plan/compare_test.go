package plan_test

import (
	"fmt"
	"math/rand/v2"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	corev1 "k8s.io/api/core/v1"
	"pgregory.net/rapid"

	"github.com/tidemark-project/tidemark/clients/agent"
	"github.com/tidemark-project/tidemark/clients/agent/kubernetes/internal/plan"
	"github.com/tidemark-project/tidemark/clients/agent/kubernetes/internal/pods"
	"github.com/tidemark-project/tidemark/internal/testenv"
	"github.com/tidemark-project/tidemark/internal/testenv/simcluster"
	tidemarkv1 "github.com/tidemark-project/tidemark/proto/tidemark/v1"
)

// These tests demand that the planner decides as that of release 0.5.0 does, which is in testdata/oldplan. They draw clusters and what
// happens in them, and oldAgent compares each answer. Add -rapid.checks=2000 for a longer run.

func TestPlannerDecidesLikeTheOldOneInAFewClusters(t *testing.T) {
	t.Parallel()
	var counts comparisons
	for seed := range byte(10) {
		// Unlike rapid.Check, this takes a number of clusters. They are the same in each run.
		choices := make([]byte, 1<<14)
		_, _ = rand.NewChaCha8([32]byte{seed}).Read(choices) // It never fails.
		t.Run(fmt.Sprint("service ", seed), func(t *testing.T) { rapid.MakeFuzz(counts.compareService)(t, choices) })
		t.Run(fmt.Sprint("fleet ", seed), func(t *testing.T) { rapid.MakeFuzz(counts.compareFleet)(t, choices) })
	}
	require.Positive(t, counts.writes)
	t.Logf("%+v", counts)
}

func TestPlannerDecidesLikeTheOldOneInRandomClusters(t *testing.T) {
	testenv.Slow(t)
	t.Parallel()
	var counts comparisons
	rapid.Check(t, func(t *rapid.T) {
		if rapid.Bool().Draw(t, "fleet") {
			counts.compareFleet(t)
		} else {
			counts.compareService(t)
		}
	})
	t.Logf("%+v", counts)
}

func (c *comparisons) compareService(t *rapid.T) {
	db := drawService(t, func(c *setup) { drawRarerSetup(t, c) })
	compareWithOldAgent(db.driver, c)
	drawRarerAgent(t, db.driver)
	drawRestarts(t, db.driver, 4*time.Minute)
	for range rapid.IntRange(1, 3).Draw(t, "recommendations") {
		drawRecommendation(t, db)
		drawPause(t, db.driver)
		for range rapid.IntRange(0, 2).Draw(t, "disturbances") {
			drawDisturbance(t, db)
			drawPause(t, db.driver)
		}
		if rapid.Bool().Draw(t, "confirmed") {
			db.confirm()
		}
	}
	db.run(75 * time.Second)
}

func (c *comparisons) compareFleet(t *rapid.T) {
	f := drawFleet(t)
	f.Webhooks[0].SeeEviction = nil // Drains evict pods too, and only equal answers matter here.
	compareWithOldAgent(f, c)
	drawRestarts(t, f, 4*time.Minute)
	for _, s := range f.services {
		s.server.movesWhenShort = rapid.Bool().Draw(t, "moves when short")
	}
	for range rapid.IntRange(2, 6).Draw(t, "events") {
		drawEvent(t, f)
		if rapid.IntRange(0, 3).Draw(t, "disturbed") == 3 {
			drawDisturbance(t, f.services[rapid.IntRange(0, len(f.services)-1).Draw(t, "workload")])
		}
		drawPause(t, f)
	}
	f.run(75 * time.Second)
}

// drawPause lets time pass. The longest pause outlasts the delay of a rescue, and the time until a pod that is short moves.
func drawPause(t *rapid.T, d *driver) {
	pause := rapid.SampledFrom([]time.Duration{tick, tick, 30 * time.Second, 90 * time.Second, 11 * time.Minute}).Draw(t, "pause")
	if pause > 2*time.Minute {
		d.runLong(pause)
		return
	}
	d.run(pause)
}

// drawRarerSetup adds to a drawn setup what the other properties leave out, because their promises do not hold with it.
func drawRarerSetup(t *rapid.T, c *setup) {
	if c.kind == pods.StatefulSet {
		c.kind = rapid.SampledFrom([]string{pods.StatefulSet, pods.StatefulSet, pods.Deployment, kafka}).Draw(t, "rarer kind")
	}
	if c.kind == pods.StatefulSet {
		c.isOrdered = rapid.Bool().Draw(t, "ordered")
		c.storage = rapid.SampledFrom([]string{"", simcluster.NetworkStorage, simcluster.ZonalStorage, simcluster.LocalStorage}).Draw(t, "storage")
		if rapid.IntRange(0, 4).Draw(t, "on delete") == 4 {
			onDelete(c)
		}
	}
	if rapid.Bool().Draw(t, "limits CPU") {
		c.resources.Limits[corev1.ResourceCPU] = c.resources.Requests[corev1.ResourceCPU]
	}
	if rapid.IntRange(0, 2).Draw(t, "lacks CPU") == 2 {
		c.freeCPU = int64(c.replicas)*500 + rapid.SampledFrom([]int64{0, 300, 1000}).Draw(t, "spare CPU")
	}
	if rapid.IntRange(0, 2).Draw(t, "has a quota of CPU") == 2 {
		c.quota.CPURequest = int64(c.replicas)*500 + rapid.SampledFrom([]int64{0, 300, 1000}).Draw(t, "spare quota of CPU")
	}
	if rapid.IntRange(0, 2).Draw(t, "has a spare node") == 2 && c.kind != pods.DaemonSet {
		c.nodes = append(c.nodes, rapid.SampledFrom([]int64{2048, 16384}).Draw(t, "spare node"))
	}
	if rapid.Bool().Draw(t, "resizes init containers") {
		c.nodeFeatures = []string{simcluster.ResizesInitContainers}
	}
	if rapid.IntRange(0, 5).Draw(t, "has an HPA") == 5 {
		autoscaled(1, int32(rapid.IntRange(1, 4).Draw(t, "most replicas")))(c)
	}
	c.seesAllPods = rapid.Bool().Draw(t, "sees all pods")
	c.kubelet.HasCgroupFix = rapid.Bool().Draw(t, "cgroup fix")
	c.kubelet.PinsCPUs = rapid.IntRange(0, 5).Draw(t, "pins CPUs") == 5
	c.changePod = rapid.SampledFrom([]func(*corev1.Pod){
		nil, nil, nil,
		func(pod *corev1.Pod) { pod.Annotations = map[string]string{"karpenter.sh/do-not-disrupt": "true"} },
		func(pod *corev1.Pod) { pod.Annotations = map[string]string{"CapacityProvisioned": "1vCPU 2GB"} },
		func(pod *corev1.Pod) { pod.Spec.Priority = new(int32(1000)) },
	}).Draw(t, "pod")
}

func drawRarerAgent(t *rapid.T, d *driver) {
	switch rapid.SampledFrom([]string{"usual", "usual", "no webhook", "no nodes", "autoscaler", "larger nodes"}).Draw(t, "agent") {
	case "no webhook":
		d.agent.Webhook = plan.NoWebhook
	case "no nodes":
		d.changeConstraints = func(known *plan.Constraints) { known.Nodes, known.ScaleUps = nil, nil }
	case "larger nodes":
		d.agent.LargestNode = pods.SizeOf(resources(largeNodeCPU, 0, 16384, 0))
		fallthrough
	case "autoscaler":
		if d.services[0].kind != pods.DaemonSet {
			d.NodePool = &simcluster.NodePool{Types: []simcluster.NodeType{{CPU: largeNodeCPU, Memory: 16384 * mi}}, StartTime: 30 * time.Second}
		}
	}
}

func drawRecommendation(t *rapid.T, db *service) {
	lasting := cpuIn(db.template())
	times := func(factor int64) cpu { return cpu{lasting[0] * factor, lasting[1] * factor} }
	switch rapid.SampledFrom([]string{"change", "change", "rescue", "replicas", "surge", "end of a surge", "boost"}).Draw(t, "recommendation") {
	case "change":
		drawChange(t, db)
		db.recommendation.NeedsRestart = rapid.IntRange(0, 3).Draw(t, "needs a restart") == 3
	case "rescue":
		db.lasts = rapid.SampledFrom([]time.Duration{0, 20 * time.Second}).Draw(t, "lasts")
		drawRescue(t, db)
	case "replicas":
		drawChange(t, db)
		db.recommendation.Target.Replicas = rapid.Int32Range(1, 5).Draw(t, "replicas")
	case "surge":
		db.surge(lasting, times(rapid.Int64Range(2, 4).Draw(t, "factor")))
	case "end of a surge":
		db.surge(lasting, times(2))
		db.run(20 * time.Second)
		db.surge(times(2), lasting)
	default:
		db.surge(lasting, lasting).StartupBoost = &tidemarkv1.StartupBoost{Factor: 3}
		db.starts = 20 * time.Second
		db.drain(drawReplica(t, db))
	}
}

// drawDisturbance has a person or the cluster get in the way of a change.
func drawDisturbance(t *rapid.T, s *service) {
	node := rapid.SampledFrom(s.Nodes()).Draw(t, "node")
	switch rapid.SampledFrom([]string{
		"drain", "drain", "drain", "cordon", "rival", "release", "edit", "resize", "scale", "quota", "hold", "pause", "refusal",
	}).Draw(t, "disturbance") {
	case "drain":
		s.drain(drawReplica(t, s))
	case "cordon":
		s.Cordon(node)
	case "rival":
		s.addPod("", 400, rapid.SampledFrom([]int64{0, 900}).Draw(t, "memory"), nil)
	case "release":
		s.release()
	case "edit":
		s.setTemplate(pods.Resized(s.template(), &tidemarkv1.Size{MemoryBytes: 1200 * mi}))
	case "resize":
		for _, pod := range s.pods() {
			_ = s.Resize(byPerson, pod, s.container, pods.Resized(asked(pod), &tidemarkv1.Size{MemoryBytes: 1100 * mi})) // It may be refused.
		}
	case "scale":
		s.scale(s.countReplicas() + 1)
	case "quota":
		s.setQuota(s.namespace, simcluster.Size{MemoryRequest: int64(s.countReplicas()) * rapid.SampledFrom([]int64{900, 1100, 1400}).Draw(t, "quota") * mi})
	case "hold":
		if s.recommendation != nil {
			s.hold()
		}
	case "pause":
		s.agent.Pause = rapid.SampledFrom([]agent.Pause{agent.NotPaused, agent.PausedByReconnect, agent.PausedByToggle}).Draw(t, "paused")
	default:
		refusal := rapid.SampledFrom([]string{corev1.PodReasonDeferred, corev1.PodReasonInfeasible, corev1.PodReasonError}).Draw(t, "refusal")
		s.Kubelet.Refuse = func(*corev1.Pod) string { return refusal }
	}
}
