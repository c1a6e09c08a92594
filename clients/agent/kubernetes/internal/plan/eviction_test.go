package plan_test

import (
	"errors"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/resource"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/tidemark-project/tidemark/clients/agent/kubernetes/internal/plan"
	"github.com/tidemark-project/tidemark/clients/agent/kubernetes/internal/pods"
	"github.com/tidemark-project/tidemark/clients/agent/kubernetes/internal/room"
	"github.com/tidemark-project/tidemark/internal/reason"
	tidemarkv1 "github.com/tidemark-project/tidemark/proto/tidemark/v1"
)

// onFullNode returns one Guaranteed replica that fills its node, beside an empty node.
func onFullNode(t *testing.T, change func(*cluster)) *cluster {
	return newCluster(t, func(c *cluster) {
		c.replicas, c.template, c.nodes, c.seesAllPods = 1, resources(500, 500, 1024, 1024), []int64{1024, 8192}, true
		if change != nil {
			change(c)
		}
	})
}

func mounting(name, path string, source corev1.VolumeSource) func(*cluster) {
	return func(c *cluster) {
		c.changePod = func(pod *corev1.Pod) {
			pod.Spec.Volumes = append(pod.Spec.Volumes, corev1.Volume{Name: name, VolumeSource: source})
			pod.Spec.Containers[0].VolumeMounts = []corev1.VolumeMount{{Name: name, MountPath: path}}
		}
	}
}

func annotated(key, value string) func(*cluster) {
	return func(c *cluster) {
		c.changePod = func(pod *corev1.Pod) {
			pod.Annotations, pod.Status.StartTime = map[string]string{key: value}, new(metav1.NewTime(c.now))
		}
	}
}

func withVolume(volume plan.Volume) func(*cluster) {
	return func(c *cluster) { c.volume = &volume }
}

func volumeOn(key, value string) plan.Volume {
	return plan.Volume{Affinity: &corev1.NodeSelector{NodeSelectorTerms: []corev1.NodeSelectorTerm{{
		MatchExpressions: []corev1.NodeSelectorRequirement{{Key: key, Operator: corev1.NodeSelectorOpIn, Values: []string{value}}},
	}}}}
}

func TestKilledPodMovesOnlyIfItsDataFollow(t *testing.T) {
	emptyDir := corev1.VolumeSource{EmptyDir: &corev1.EmptyDirVolumeSource{}}
	hostPath := func(path string) corev1.VolumeSource {
		return corev1.VolumeSource{HostPath: &corev1.HostPathVolumeSource{Path: path}}
	}
	for name, test := range map[string]struct {
		cluster    func(*cluster)
		disruption tidemarkv1.Disruption
		stays      string // part of the reason, if it does
	}{
		"no volume":                                 {nil, rolling, ""},
		"a network volume":                          {withVolume(plan.Volume{}), rolling, ""},
		"a local volume":                            {withVolume(plan.Volume{IsLocal: true}), rolling, "its volume data is local to its node"},
		"a driver's label of a node":                {withVolume(volumeOn("openebs.io/nodename", "0")), rolling, "its volume data is local to its node"},
		"a volume that is unknown":                  {withVolume(plan.Volume{Err: errors.New("forbidden")}), rolling, "cannot tell whether its volume data is local (forbidden)"},
		"a directory of the node":                   {mounting("data", "/data", hostPath("/mnt/db")), restart, "its volume data is a directory of its node"},
		"the socket of an agent":                    {mounting("statsd", "/var/run/statsd", hostPath("/var/run/datadog")), rolling, ""},
		"scratch space":                             {mounting("tmp", "/tmp", emptyDir), rolling, ""},
		"data in an emptyDir":                       {mounting("data", "/bitnami/redis", emptyDir), rolling, "would lose the data in its emptyDir data"},
		"data below /tmp":                           {mounting("data", "/tmp/kraft-combined-logs", emptyDir), rolling, "would lose the data in its emptyDir data"},
		"a volume of any other name":                {mounting("export", "/export", emptyDir), rolling, "would lose the data in its emptyDir export"},
		"the directory of a chart":                  {mounting("empty-dir", "/opt/bitnami/redis/etc", emptyDir), rolling, ""},
		"data that may be lost":                     {mounting("data", "/bitnami/redis", emptyDir), restart, ""},
		"a policy without disruption":               {nil, none, "`disruption: none`"},
		"a pod that is down has no work to protect": {annotated("karpenter.sh/do-not-disrupt", "true"), rolling, ""},
	} {
		t.Run(name, func(t *testing.T) {
			c := onFullNode(t, test.cluster)
			first := c.pod("db-0").UID
			c.rescue("db-0", 1100, 1280, test.disruption)
			c.run(time.Minute)
			if test.stays == "" {
				require.Equal(t, []int64{1280}, c.memory(), c.last.Reason)
				require.Equal(t, 1, c.countReady())
				return
			}
			require.Equal(t, first, c.pod("db-0").UID)
			require.Contains(t, c.last.Reason, test.stays)
		})
	}
}

func TestPodThatAsksNotToBeDisruptedIsNotRestarted(t *testing.T) {
	for name, test := range map[string]struct {
		key, value  string
		disruptions int
	}{
		"Karpenter":              {"karpenter.sh/do-not-disrupt", "true", 0},
		"the Cluster Autoscaler": {"cluster-autoscaler.kubernetes.io/safe-to-evict", "false", 0},
		"a time that goes on":    {"karpenter.sh/do-not-disrupt", "2h", 0},
		"a time that is over":    {"karpenter.sh/do-not-disrupt", "2m", 3},
		"no request":             {"karpenter.sh/do-not-disrupt", "false", 3},
	} {
		t.Run(name, func(t *testing.T) {
			c := newCluster(t, func(c *cluster) {
				annotated(test.key, test.value)(c)
				c.restarts = true
			})
			c.recommend(500, 2048, rolling)
			c.run(8 * time.Minute)
			require.Equal(t, test.disruptions, c.disruptions, c.last.Reason)
			if test.disruptions == 0 {
				require.Contains(t, c.last.Reason, "asks not to be disrupted ("+test.key+")")
			}
		})
	}
}

func TestProtectedPodIsStillResizedInPlace(t *testing.T) {
	c := newCluster(t, annotated("karpenter.sh/do-not-disrupt", "true"))
	c.recommend(500, 2048, rolling)
	c.run(time.Minute)
	require.Equal(t, []int64{2048, 2048, 2048}, c.memory())
}

func TestFullSizeIsWithdrawnWithItsRecommendation(t *testing.T) {
	c := onFullNode(t, nil)
	c.recommend(500, 2048, none)
	c.run(time.Minute)
	require.Equal(t, []int64{1024}, c.memory())
	require.EqualValues(t, 2048, c.nextMemory(), "a pod that is deleted comes back with the full size")

	c.recommend(500, 1024, none)
	c.run(time.Minute)
	require.EqualValues(t, 1024, c.nextMemory())
}

func TestInstanceThatItsNodeHasRescuedNotesNoMoreThanFits(t *testing.T) {
	c := newCluster(t, func(c *cluster) { c.kind, c.replicas, c.nodes = postgres, 2, []int64{2148} })
	c.rescue("db-1", 1030, 1280, none)
	c.run(30 * time.Second)
	c.drain("db-0")
	c.drain("db-1")
	c.run(6 * time.Minute)
	require.NotContains(t, c.memory(), int64(0), "no successor has taken the room of both")
}

func TestFollowerShrinksInPlaceWhereItsNodeCan(t *testing.T) {
	for feature, reserved := range map[string]int64{"InPlacePodVerticalScalingInitContainers": 512, "Other": 1024} {
		c := newCluster(t, func(c *cluster) { c.init, c.nodeFeatures = new(c.template), []string{feature} })
		c.recommend(500, 512, none)
		c.run(2 * time.Minute)
		requests, _ := c.used(func(*corev1.Pod) bool { return true })
		require.Equal(t, 3*reserved*mi, requests, feature)
	}
}

func TestPodOnFargateGetsNoMoreThanItsMachineAndMovesIfItIsKilled(t *testing.T) {
	onFargate := func(c *cluster) {
		c.replicas, c.template = 1, resources(500, 0, 512, 512)
		c.changePod = func(pod *corev1.Pod) { pod.Annotations = map[string]string{"CapacityProvisioned": "0.5vCPU 1GB"} }
	}
	c := newCluster(t, onFargate)
	c.recommend(500, 2048, rolling)
	c.run(time.Minute)
	require.Equal(t, []int64{768}, c.memory(), "the node claims 64 GiB")
	require.Contains(t, c.last.Reason, "on Fargate only a new pod gets a larger machine")

	c = newCluster(t, onFargate)
	c.rescue("db-0", 900, 1024, rolling)
	c.run(time.Minute)
	require.Equal(t, []int64{1024}, c.memory(), c.last.Reason)
}

func TestPodThatCouldNotComeBackOrWouldPreemptWaitsForANodeWithRoom(t *testing.T) {
	withPriority := func(policy corev1.PreemptionPolicy, neighbours int32) func(*cluster) {
		return func(c *cluster) {
			c.changePod = func(pod *corev1.Pod) { pod.Spec.Priority, pod.Spec.PreemptionPolicy = new(int32(1000)), &policy }
			c.changeConstraints = func(known *plan.Constraints) {
				spec := corev1.PodSpec{NodeName: "0", Priority: &neighbours, Containers: []corev1.Container{{Resources: resources(0, 0, 1024, 0)}}}
				known.Neighbours = []*room.Neighbour{room.NeighbourOf(&corev1.Pod{Spec: spec})}
			}
		}
	}
	withPending := func(memory int64) func(*cluster) {
		pod := &corev1.Pod{Spec: corev1.PodSpec{Containers: []corev1.Container{{Resources: resources(0, 0, memory, 0)}}}}
		pod.Status.Conditions = []corev1.PodCondition{{Type: corev1.PodScheduled, Status: corev1.ConditionFalse, Message: "Insufficient memory"}}
		return func(c *cluster) {
			c.changeConstraints = func(known *plan.Constraints) { known.Neighbours = append(known.Neighbours, room.NeighbourOf(pod)) }
		}
	}
	for name, test := range map[string]struct {
		cluster func(*cluster)
		stays   string
	}{
		"a cordoned node": {func(c *cluster) {
			c.changeConstraints = func(known *plan.Constraints) { known.Nodes[0].Spec.Unschedulable = true }
		}, "its own takes no new pods"},
		"a pod that would take its place": {withPending(1024), "another pod waits for the room"},
		"a pod that is too large for it":  {withPending(4096), ""},
		"a high priority":                 {withPriority(corev1.PreemptLowerPriority, 0), "would preempt pods of lower priority"},
		"one that never preempts":         {withPriority(corev1.PreemptNever, 0), ""},
		"only placeholders are lower":     {withPriority(corev1.PreemptLowerPriority, -10), ""},
	} {
		t.Run(name, func(t *testing.T) {
			c := onFullNode(t, func(c *cluster) {
				c.nodes, c.hidden = []int64{2048}, 1024
				test.cluster(c)
			})
			c.agent.LargestNode = pods.SizeOf(resources(64_000, 0, 65536, 0))
			first := c.pod("db-0").UID
			c.rescue("db-0", 1100, 1280, rolling)
			c.run(30 * time.Second)
			require.Equal(t, test.stays != "", c.pod("db-0").UID == first, c.last.Reason)
			require.Contains(t, c.last.Reason, test.stays)

			c.nodes = append(c.nodes, 8192)
			c.run(30 * time.Second)
			require.Equal(t, 1, c.countReady(), c.last.Reason)
		})
	}
}

func TestPodIsNotEvictedUnderAQuotaThatIsExceeded(t *testing.T) {
	quota := corev1.ResourceQuota{ObjectMeta: metav1.ObjectMeta{Name: "team"}}
	quota.Spec.Hard, quota.Status.Used = corev1.ResourceList{"pods": resource.MustParse("1")}, corev1.ResourceList{"pods": resource.MustParse("2")}
	c := onFullNode(t, func(c *cluster) {
		c.changeConstraints = func(known *plan.Constraints) { known.Quotas = append(known.Quotas, quota) }
	})
	c.rescue("db-0", 1100, 1280, rolling)
	c.run(time.Minute)
	require.Contains(t, c.last.Reason, "the ResourceQuota team is exceeded already")
	require.NotContains(t, c.last.Reason, "delete the pod")
}

func TestHoldLeavesNoSuccessorWithoutANode(t *testing.T) {
	c := onFullNode(t, func(c *cluster) { c.nodes, c.hidden = []int64{2048}, 1024 })
	c.rescue("db-0", 1100, 1280, rolling)
	c.run(30 * time.Second)
	require.Equal(t, []int64{0}, c.memory())

	c.confirm()
	c.recommendation.Reasons = []*tidemarkv1.Reason{{Code: reason.Hold}}
	c.run(2 * time.Minute)
	require.Equal(t, []int64{1024}, c.memory())
}
