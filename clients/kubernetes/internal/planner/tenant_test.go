package planner_test

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/tidemark-project/tidemark/internal/kube"
	"github.com/tidemark-project/tidemark/internal/testenv/simcluster"
)

func TestLenderIsNotToldWhichPodNeedsItsCPU(t *testing.T) {
	f, web := lendingFleet(t)
	pod := f.addPod("", 1000, 0, nil)
	f.run(time.Minute)
	require.True(t, web.hasSaid("has just needed the room of the node node-0"))
	require.False(t, web.hasSaid(pod.Name))
}

func TestFullNodeIsExplainedWithThePodsOfTheOwnNamespaceAlone(t *testing.T) {
	db := onFullNode(t, onNodes(2048, 2048))
	add := func(node, namespace, name string, memory int64) {
		db.addPod(node, 1, memory, func(pod *corev1.Pod) { pod.Namespace, pod.Name = namespace, name })
	}
	add("node-0", foreign, "secret", 500)
	add("node-0", "prod", "cache", 200)
	add("node-0", "prod", "queue", 150)
	add("node-0", "prod", "cron", 100)
	add("node-0", "prod", "fourth", 74)
	add("node-1", "prod", "elsewhere", 2048)
	db.rescue(0, 1100, 1280, none)
	db.run(30 * time.Second)
	require.Contains(t, db.last.Reason, "held by the pod cache (200Mi), the pod queue (150Mi), the pod cron (100Mi), pods of other namespaces (500Mi);")
	require.False(t, db.hasSaid("secret"))
	require.Contains(t, db.lastWatch.Warning, "those of foreign/secret (500Mi), prod/cache (200Mi), prod/queue (150Mi);", "only the agent's status names all")

	db.Delete("a person", simcluster.Get[*corev1.Pod](db.Cluster, foreign, "secret"))
	db.run(30 * time.Second)
	require.Empty(t, db.lastWatch.Warning)
}

func TestAgentThatSeesOnlySomePodsNamesNoneAsHoldingANode(t *testing.T) {
	db := onFullNode(t, withoutSight, onNodes(2048))
	db.addPod("node-0", 0, 1024, func(pod *corev1.Pod) { pod.Namespace = "search" })
	db.rescue(0, 1100, 1280, none)
	db.run(30 * time.Second)
	require.Contains(t, db.last.Reason, "may not see the pods of other namespaces")
}

func TestNoteKeepsNoMoreRoomThanAPendingPodCouldTake(t *testing.T) {
	for name, test := range map[string]struct {
		quota  int64 // of the other team, whose pods have 1024 MiB each
		nodes  map[string]string
		free   int64
		isKept bool
	}{
		"a pod waits that needs the room": {2048, nil, 1024, true},
		"the room is too small for it":    {2048, nil, 300, false},
		"no pod waits":                    {1024, nil, 1024, false},
		"the pod leaves enough":           {2048, nil, 1400, false},
		"the pod cannot run on the node":  {2048, map[string]string{"disk": "fast"}, 1024, false},
	} {
		t.Run(name, func(t *testing.T) {
			f := newFleet(t, 1)
			f.editNode(0, func(node *corev1.Node) { node.Labels["disk"] = "fast" })
			db := f.addApp("shop", "db", func(a *app) { a.disruption = none })
			other := f.addApp("search", "api", func(a *app) {
				a.changePod = func(pod *corev1.Pod) {
					pod.Spec.Affinity, pod.Spec.NodeSelector = simcluster.OnePerNode("api"), test.nodes
				}
			})
			other.server = nil
			f.editNode(0, func(node *corev1.Node) { delete(node.Labels, "disk") })
			f.pack(1000, test.free)
			f.setQuota("search", simcluster.Size{MemoryRequest: test.quota * mi})
			other.scale(2)
			f.run(time.Minute)
			require.NoError(t, other.setNote(&kube.Note{
				Size: resources(500, 500, 64_000, 64_000), Template: other.template(), Time: metav1.NewTime(f.Now()),
				Moves: []kube.Move{{Time: metav1.NewTime(f.Now())}}, Leaving: &kube.Leaving{Pod: "invented", From: "node-0", Placed: 2},
			}))
			f.run(tick)
			db.starve()
			f.run(15 * time.Second)
			require.Equal(t, test.isKept, db.memory()[0] == 1024, db.last.Reason)
		})
	}
}

func TestQuotaOfOneNamespaceTakesNoCPUFromAnother(t *testing.T) {
	f := newFleet(t, 1)
	web, api := f.addApp("shop", "web", nil), f.addApp("search", "api", nil)
	f.setQuota("search", simcluster.Size{CPURequest: 500})
	web.server.demand = 900
	api.scale(2)
	f.run(time.Minute)
	require.EqualValues(t, 1000, web.cpuRequest())
}
