package simcluster_test

import (
	"encoding/json"
	"slices"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"

	sim "github.com/tidemark-project/tidemark/internal/testenv/simcluster"
)

// These tests pin the behaviour of Kubernetes on which the known faults depend. A simulation that lost it would make them pass.

var (
	person = sim.Writer{Manager: "kubectl"}
	half   = sim.Guaranteed(500, sim.Gi)
)

type cluster struct {
	*sim.Cluster

	t *testing.T
}

// newCluster returns one with the nodes a, b and so on, which have four cores and so many GiB.
func newCluster(t *testing.T, gibibytes ...int64) *cluster {
	c := &cluster{sim.New(time.Date(2026, 1, 5, 12, 0, 0, 0, time.UTC)), t}
	for i, memory := range gibibytes {
		c.create(c.NewNode(string(rune('a'+i)), 4000, memory*sim.Gi))
	}
	t.Cleanup(func() { t.Log("\n" + c.Story(time.Date(2026, 1, 5, 12, 0, 0, 0, time.UTC))) })
	return c
}

func (c *cluster) create(objects ...sim.Object) {
	for _, object := range objects {
		require.NoError(c.t, c.Create(person, object))
	}
	c.run(30 * time.Second)
}

func (c *cluster) run(length time.Duration) {
	for end := c.Now().Add(length); c.Now().Before(end); {
		c.Step(c.Now().Add(time.Second))
	}
}

func (c *cluster) pod(name string) *corev1.Pod { return sim.Get[*corev1.Pod](c.Cluster, "shop", name) }

func (c *cluster) records(kind sim.RecordKind) []sim.Record {
	return slices.DeleteFunc(slices.Clone(c.Journal()), func(r sim.Record) bool { return r.Kind != kind })
}

func (c *cluster) serving(workload sim.Object) int {
	return len(slices.DeleteFunc(c.PodsOf(workload), func(pod *corev1.Pod) bool { return !sim.IsServing(pod) }))
}

func database(replicas int32) *appsv1.StatefulSet {
	return sim.NewStatefulSet("shop", "db", replicas, sim.NewPodSpec("app", half))
}

func TestKubeletBacksOffUntilTheResourcesChange(t *testing.T) {
	c := newCluster(t, 4)
	c.create(database(1))
	c.SetProgram("shop/db-0/app", sim.Program{Memory: 2 * sim.Gi})
	c.run(16 * time.Minute)
	var pauses []int
	kills := c.records(sim.Killed)
	for i := range kills[1:] {
		pauses = append(pauses, int(kills[i+1].Time.Sub(kills[i].Time).Seconds()))
	}
	require.Equal(t, []int{1, 10, 20, 40, 80, 160, 300, 300}, pauses)

	require.NoError(t, c.Resize(person, c.pod("db-0"), "app", sim.Guaranteed(500, 1100*sim.Mi).Resources()))
	c.run(time.Second)
	require.Len(t, c.records(sim.Killed), len(kills)+1)
}

func TestResizeOfAContainerThatIsDownReachesThePodsCgroupOnlyWithTheFix(t *testing.T) {
	for _, hasFix := range []bool{false, true} {
		c := newCluster(t, 4)
		c.Kubelet.HasCgroupFix = hasFix
		c.create(database(1))
		c.SetProgram("*/*/*", sim.Program{Memory: 1100 * sim.Mi, Lasts: 3 * time.Second})
		c.run(8 * time.Second)
		require.NoError(t, c.Resize(person, c.pod("db-0"), "app", sim.Guaranteed(500, 2*sim.Gi).Resources()))
		c.run(5 * time.Second)
		require.EqualValues(t, 2*sim.Gi, sim.SizeOf(*c.pod("db-0").Status.ContainerStatuses[0].Resources).MemoryLimit, "the status says so either way")
		require.Equal(t, hasFix, sim.IsServing(c.pod("db-0")))

		for c.pod("db-0").Status.ContainerStatuses[0].State.Running == nil {
			c.run(time.Second)
		}
		require.NoError(t, c.Resize(person, c.pod("db-0"), "app", sim.Guaranteed(500, 2*sim.Gi+4096).Resources()))
		c.run(time.Minute)
		require.True(t, sim.IsServing(c.pod("db-0")), "a resize while it runs repairs the cgroup")
	}
}

func TestLimitThatCannotFallLeavesThePodsCgroupAlone(t *testing.T) {
	for _, hasFix := range []bool{false, true} {
		c := newCluster(t, 4)
		c.Kubelet.HasCgroupFix = hasFix
		c.SetProgram("*/*/*", sim.Program{Memory: 800 * sim.Mi})
		c.create(database(1))
		require.NoError(t, c.Resize(person, c.pod("db-0"), "app", sim.Guaranteed(500, 512*sim.Mi).Resources()))
		c.run(time.Minute)
		require.Empty(t, c.records(sim.Killed))
	}
}

func TestKubeletNamesWhyItDoesNotResize(t *testing.T) {
	burstable := sim.Size{CPURequest: 500, MemoryRequest: sim.Gi, MemoryLimit: sim.Gi}
	for message, test := range map[string]struct {
		kubelet   sim.Kubelet
		has, asks sim.Size
		reason    string
	}{
		"memory, requested: 3221225472, used: 2147483648": {sim.Kubelet{}, half, sim.Guaranteed(500, 3*sim.Gi), corev1.PodReasonDeferred},
		"enough capacity":     {sim.Kubelet{}, half, sim.Guaranteed(500, 5*sim.Gi), corev1.PodReasonInfeasible},
		"with swap":           {sim.Kubelet{HasSwap: true}, burstable, sim.Size{CPURequest: 500, MemoryRequest: sim.Gi, MemoryLimit: 2 * sim.Gi}, corev1.PodReasonInfeasible},
		`policy "static"`:     {sim.Kubelet{PinsCPUs: true}, half, sim.Guaranteed(600, sim.Gi), corev1.PodReasonInfeasible},
		"below current usage": {sim.Kubelet{}, half, sim.Guaranteed(500, 256*sim.Mi), corev1.PodReasonError},
	} {
		t.Run(message, func(t *testing.T) {
			c := newCluster(t, 4)
			c.Kubelet = test.kubelet
			c.SetProgram("*/*/*", sim.Program{Memory: 512 * sim.Mi})
			c.create(sim.NewStatefulSet("shop", "db", 3, sim.NewPodSpec("app", test.has)))
			require.NoError(t, c.Resize(person, c.pod("db-0"), "app", test.asks.Resources()))
			c.run(time.Second)
			last := c.pod("db-0").Status.Conditions[2]
			require.Equal(t, test.reason, last.Reason)
			require.Contains(t, last.Message, message)
			require.Equal(t, test.has, sim.SizeOf(*c.pod("db-0").Status.ContainerStatuses[0].Resources))
		})
	}
}

func TestSchedulerPreemptsAgainstABudgetWhereAnAntiAffinityBarsTheFreeNode(t *testing.T) {
	c := newCluster(t, 4, 64)
	db, neighbour := database(2), sim.NewDeployment("shop", "neighbour", 1, sim.NewPodSpec("app", sim.Guaranteed(500, 3*sim.Gi)))
	db.Spec.Template.Spec.Affinity, db.Spec.Template.Spec.Priority = sim.OnePerNode("db"), new(int32(1000))
	neighbour.Spec.Template.Spec.NodeSelector = map[string]string{corev1.LabelHostname: "a"}
	c.create(db, neighbour, sim.NewBudget("shop", "neighbour", 0))
	require.True(t, apierrors.IsTooManyRequests(c.Evict(person, c.PodsOf(neighbour)[0])))

	require.NoError(t, sim.Edit(c.Cluster, person, db, func(db *appsv1.StatefulSet) { sim.SetResources(db, sim.Guaranteed(500, 2*sim.Gi).Resources()) }))
	c.run(time.Minute)
	require.Equal(t, 2, c.serving(db))
	require.Len(t, c.records(sim.Preempted), 1)
	require.Contains(t, c.PodsOf(neighbour)[0].Status.Conditions[0].Message, "1 Insufficient memory")
}

func TestRolloutStopsAtAPodThatIsKilledAndUndoReplacesTheAnnotations(t *testing.T) {
	c := newCluster(t, 8)
	web := sim.NewDeployment("shop", "web", 2, sim.NewPodSpec("app", half))
	c.SetProgram("*/*/*", sim.Program{Memory: 900 * sim.Mi})
	c.create(web)
	require.NoError(t, sim.Edit(c.Cluster, person, web, func(web *appsv1.Deployment) {
		web.Annotations = map[string]string{"note": "later"}
		sim.SetResources(web, sim.Guaranteed(500, 512*sim.Mi).Resources())
	}))
	c.run(time.Minute)
	require.Len(t, c.PodsOf(web), 3)
	require.Equal(t, 2, c.serving(web))

	require.NoError(t, c.UndoRollout(person, web))
	c.run(time.Minute)
	require.Len(t, c.PodsOf(web), 2)
	require.Empty(t, sim.Get[*appsv1.Deployment](c.Cluster, "shop", "web").Annotations)
}

func TestEachKindOfWorkloadRollsOutOnePodAtATime(t *testing.T) {
	spec := sim.NewPodSpec("app", half)
	for _, workload := range []sim.Object{
		database(3), sim.NewDeployment("shop", "db", 3, spec), sim.NewDaemonSet("shop", "db", spec),
		sim.NewPostgres("shop", "db", 3, half), sim.NewKafka("shop", "db", 3, half),
	} {
		c := newCluster(t, 8, 8, 8)
		c.SetProgram("*/*/*", sim.Program{Starts: 4 * time.Second})
		require.NoError(t, c.Apply(person, workload))
		c.run(time.Minute)
		sim.SetImage(workload, "image:2")
		require.NoError(t, c.Apply(person, workload))
		for range 60 {
			c.run(time.Second)
			require.GreaterOrEqual(t, c.serving(workload), 2)
		}
		require.Len(t, c.records(sim.Replaced), 3)
		require.Equal(t, 3, c.serving(workload))
	}
}

func TestApplyConflictsWithTheManagerThatHasChangedAField(t *testing.T) {
	c, helm := newCluster(t, 8), sim.Writer{Manager: "helm"}
	for _, workload := range []sim.Object{database(2), sim.NewPostgres("shop", "pg", 2, half)} {
		require.NoError(t, c.Apply(helm, workload))
		require.NoError(t, sim.Edit(c.Cluster, person, workload, func(workload sim.Object) { sim.SetReplicas(workload, 3) }))
		require.ErrorContains(t, c.Apply(helm, workload), `conflict with "kubectl"`)
		require.NoError(t, c.Apply(sim.Writer{Manager: "helm", Force: true}, workload))
	}
}

func TestQuotaCountsARaiseAtOnceAndWhatIsGivenBackLater(t *testing.T) {
	c := newCluster(t, 8)
	db := database(3)
	c.create(sim.NewQuota("shop", "team", sim.Size{MemoryRequest: 2560 * sim.Mi}), db)
	require.Equal(t, 2, c.serving(db))
	require.Contains(t, c.records(sim.Refused)[0].Text, "exceeded quota: team, requested: requests.memory=1Gi, used: requests.memory=2Gi")

	resize := func(pod string, memory int64) error {
		return c.Resize(person, c.pod(pod), "app", sim.Guaranteed(500, memory*sim.Mi).Resources())
	}
	require.NoError(t, resize("db-0", 1536))
	require.NoError(t, resize("db-0", 1024))
	require.ErrorContains(t, resize("db-1", 1536), "exceeded quota")
	c.run(time.Second)
	require.NoError(t, resize("db-1", 1536))
}

func TestAutoscalerAddsNodesForPendingPodsAndRemovesTheRoomThatIsFreed(t *testing.T) {
	c := newCluster(t)
	c.NodePool = &sim.NodePool{Types: []sim.NodeType{{CPU: 2000, Memory: 4 * sim.Gi}, {CPU: 8000, Memory: 16 * sim.Gi}}, StartTime: time.Minute, Consolidates: true}
	web := sim.NewDeployment("shop", "web", 12, sim.NewPodSpec("app", half))
	c.create(web)
	require.Len(t, sim.List[*corev1.Event](c.Cluster, "shop"), 10, "the other nominations are dropped")
	c.run(time.Minute)
	require.Equal(t, 12, c.serving(web))
	require.Len(t, c.Nodes(), 1)

	require.NoError(t, sim.Edit(c.Cluster, person, web, func(web *appsv1.Deployment) { sim.SetReplicas(web, 2) }))
	c.run(5 * time.Minute)
	require.Equal(t, 2, c.serving(web))
	require.Len(t, c.Nodes(), 1)
	require.EqualValues(t, 4*sim.Gi, c.Nodes()[0].Status.Allocatable.Memory().Value())
}

func TestDrainWaitsForBudgetsAndALocalVolumeKeepsItsPod(t *testing.T) {
	c := newCluster(t, 8)
	db := database(2)
	db.Spec.VolumeClaimTemplates = []corev1.PersistentVolumeClaim{sim.NewClaim(sim.LocalStorage)}
	c.create(db, sim.NewBudget("shop", "db", 1))
	c.create(c.NewNode("b", 4000, 8*sim.Gi))
	c.Drain("kubectl", c.Nodes()[0])
	c.run(time.Minute)
	require.Equal(t, 1, c.serving(db))

	c.Uncordon(c.Nodes()[0])
	c.run(time.Minute)
	require.Equal(t, 2, c.serving(db))
}

func TestRestoredClusterGoesOnWithoutRestartingAnything(t *testing.T) {
	c := newCluster(t, 4)
	c.SetProgram("*/db-1/*", sim.Program{Memory: 2 * sim.Gi})
	set := database(2)
	set.Spec.PodManagementPolicy = appsv1.ParallelPodManagement
	c.create(set)
	require.NoError(t, c.Resize(person, c.pod("db-1"), "app", sim.Guaranteed(500, 2*sim.Gi).Resources()))
	c.run(5 * time.Second)
	snapshot, err := c.Snapshot()
	require.NoError(t, err)
	text, err := json.Marshal(snapshot)
	require.NoError(t, err)

	var read sim.Snapshot
	require.NoError(t, json.Unmarshal(text, &read))
	running := c.pod("db-0").Status.ContainerStatuses[0].ContainerID
	c.Cluster, err = sim.Restore(&read)
	require.NoError(t, err)
	c.run(time.Minute)
	require.Equal(t, running, c.pod("db-0").Status.ContainerStatuses[0].ContainerID)
	require.Empty(t, c.records(sim.Created))
	require.EqualValues(t, sim.Gi, c.records(sim.Killed)[0].Limit, "the pod's cgroup still has the old limit")
}
