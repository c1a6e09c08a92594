package plan_test

import (
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/tidemark-project/tidemark/clients/agent/kubernetes/internal/plan"
	"github.com/tidemark-project/tidemark/clients/agent/kubernetes/internal/pods"
	"github.com/tidemark-project/tidemark/internal/kube"
	"github.com/tidemark-project/tidemark/internal/reason"
	tidemarkv1 "github.com/tidemark-project/tidemark/proto/tidemark/v1"
)

func withFollower(c *cluster) { c.init = new(c.template) }

// change recommends a size to pods that may have been resized before, and confirms what they get.
func (c *cluster) change(cpuMillis int32, memory int64) {
	r := c.recommend(cpuMillis, memory, none)
	r.Current, r.CurrentLimits = pods.SizeOf(c.pods[0].Spec.Containers[0].Resources).ToAPI(c.workload())
	c.run(time.Minute)
	r.Target, r.TargetLimits = pods.SizeOf(c.pods[0].Spec.Containers[0].Resources).ToAPI(c.workload())
	c.confirm()
}

// nextInit replaces db-0, and returns the size of its last init container.
func (c *cluster) nextInit() pods.Size {
	c.drain("db-0")
	c.play()
	all := c.pod("db-0").Spec.InitContainers
	return pods.SizeOf(all[len(all)-1].Resources)
}

func TestInitContainerFollowsInTheResourcesThatWereDeclaredAlike(t *testing.T) {
	declared := func(init corev1.ResourceRequirements) func(*cluster) { return func(c *cluster) { c.init = &init } }
	for name, test := range map[string]struct {
		cluster func(*cluster)
		memory  int64
		gets    corev1.ResourceRequirements
	}{
		"less":              {withFollower, 512, resources(300, 0, 512, 512)},
		"more":              {withFollower, 2048, resources(300, 0, 2048, 2048)},
		"only memory":       {declared(resources(100, 0, 1024, 1024)), 512, resources(100, 0, 512, 512)},
		"only CPU":          {declared(resources(500, 0, 64, 64)), 512, resources(300, 0, 64, 64)},
		"another limit":     {declared(resources(100, 0, 1024, 4096)), 2048, resources(100, 0, 1024, 4096)},
		"an operator's pod": {underPostgres, 512, resources(300, 0, 512, 512)},
		"a DaemonSet":       {func(c *cluster) { c.kind, c.nodes, c.init = pods.DaemonSet, []int64{2048, 2048, 2048}, new(c.template) }, 512, resources(300, 0, 512, 512)},
	} {
		t.Run(name, func(t *testing.T) {
			c := newCluster(t, test.cluster)
			c.change(300, test.memory)
			require.Equal(t, plan.Done, c.last.Outcome, c.last.Reason)
			require.Equal(t, []int64{test.memory, test.memory, test.memory}, c.memory())
			require.Equal(t, pods.SizeOf(test.gets), c.nextInit())
			require.Zero(t, c.disruptions)
		})
	}
}

func TestInitContainerKeepsFollowingAfterFurtherResizes(t *testing.T) {
	for _, cluster := range []func(*cluster){withFollower, underPostgres} {
		c := newCluster(t, cluster)
		c.change(500, 900)
		c.nextInit()
		for _, memory := range []int64{800, 700, 600} {
			c.change(500, memory)
			require.Equal(t, []int64{memory, memory, memory}, c.memory(), c.last.Reason)
		}
		require.Equal(t, pods.SizeOf(resources(500, 0, 600, 600)), c.nextInit())
	}
}

func TestInitContainerWithItsOwnSizeDoesNotFollowOnceTheServiceHasThatSize(t *testing.T) {
	for _, onDelete := range []bool{false, true} { // Under OnDelete, the template gets that size too.
		c := newCluster(t, func(c *cluster) { c.init, c.onDelete = new(resources(0, 0, 800, 800)), onDelete })
		c.change(500, 800)
		require.Equal(t, onDelete, memoryOf(c.template) == 800)
		c.nextInit()
		c.change(500, 512)
		require.Equal(t, []int64{800, 800, 800}, c.memory())
		require.Contains(t, c.last.Reason, "reserve 800Mi for the init container prepare")
		require.Equal(t, pods.SizeOf(resources(0, 0, 800, 800)), c.nextInit())
	}
}

func TestInitContainerFollowsNeitherASidecarNorTheNoteOfAReleasedAgent(t *testing.T) {
	c := newCluster(t, withFollower)
	r := c.recommend(500, 2048, none)
	r.Service, r.Workload.Container = r.GetService()+":"+container, container
	c.run(time.Minute)
	require.EqualValues(t, 2048, c.nextMemory())
	require.Equal(t, pods.SizeOf(c.template), c.nextInit())

	c = newCluster(t, withFollower)
	c.change(500, 2048)
	c.annotations[kube.NotePrefix+container] = strings.Replace(c.annotations[kube.NotePrefix+container], `,"main":true`, "", 1)
	require.EqualValues(t, 2048, c.nextMemory())
	require.Equal(t, pods.SizeOf(c.template), c.nextInit())
}

func TestInitContainerFollowsTheTemplateAndItsRollback(t *testing.T) {
	c := newCluster(t, withFollower)
	c.recommend(500, 512, rolling).NeedsRestart = true
	c.run(5 * time.Second)
	require.Equal(t, pods.SizeOf(resources(500, 0, 512, 512)), pods.SizeOf(*c.init))
	c.least = 700 // New pods are refused.
	c.run(2 * time.Minute)
	require.Equal(t, pods.SizeOf(resources(500, 0, 1024, 1024)), pods.SizeOf(*c.init))
	require.Equal(t, []int64{1024, 1024, 1024}, c.memory())
}

func TestPodWhoseFollowerIsKilledIsReplacedAfterTheRaise(t *testing.T) {
	c := newCluster(t, withFollower)
	c.change(500, 512)
	c.nextInit()
	stuck := c.pod("db-0")
	stuck.Status.Conditions, stuck.Status.ContainerStatuses[0].State = nil, corev1.ContainerState{Waiting: &corev1.ContainerStateWaiting{Reason: "PodInitializing"}}
	stuck.Status.InitContainerStatuses = []corev1.ContainerStatus{{Name: "prepare", State: corev1.ContainerState{
		Terminated: &corev1.ContainerStateTerminated{Reason: kube.OOMKilled, FinishedAt: metav1.NewTime(c.now)},
	}}}
	c.step(plan.Watching)
	require.NotNil(t, c.pod("db-0"), "its successor would be killed too")

	r := c.recommend(500, 1024, none)
	r.Current, r.CurrentLimits = pods.SizeOf(stuck.Spec.Containers[0].Resources).ToAPI(c.workload())
	r.Reasons = []*tidemarkv1.Reason{{Code: reason.ScaleDownReverted}}
	for range 6 {
		c.step(plan.Applying)
	}
	require.Nil(t, c.pod("db-0"))
	c.run(time.Minute)
	require.EqualValues(t, 1024, memoryOf(c.pod("db-0").Spec.InitContainers[0].Resources))
	require.Zero(t, c.disruptions)
}

func TestInitContainerGetsNoBoost(t *testing.T) {
	c := clusterWith(t, half, withFollower)
	c.change(300, 512)
	c.recommendation.StartupBoost, c.starting = threefold, true
	require.Equal(t, pods.SizeOf(resources(300, 300, 512, 512)), c.nextInit())
	require.Equal(t, cpu{900, 900}, cpuOf(c.pod("db-0")))
}

func TestPodThatFindsNoNodeWithARaisedInitContainerIsReplaced(t *testing.T) {
	c := newCluster(t, withFollower)
	c.change(500, 2048)
	c.nodes[0] = 5500
	c.drain("db-0")
	c.run(2 * time.Minute)
	require.Equal(t, []int64{1024, 2048, 2048}, c.memory())
}
