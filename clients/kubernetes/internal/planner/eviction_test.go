package planner_test

import (
	"errors"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/resource"

	"github.com/tidemark-project/tidemark/clients/agent"
	"github.com/tidemark-project/tidemark/clients/kubernetes/internal/planner"
	"github.com/tidemark-project/tidemark/clients/kubernetes/internal/pods"
	"github.com/tidemark-project/tidemark/internal/testenv/simcluster"
	tidemarkv1 "github.com/tidemark-project/tidemark/proto/tidemark/v1"
)

// onFullNode returns one Guaranteed replica that fills its node, beside an empty node.
func onFullNode(t *testing.T, changes ...func(*setup)) *service {
	return newService(t, func(c *setup) {
		c.replicas, c.resources, c.nodes, c.seesAllPods = 1, resources(500, 500, 1024, 1024), []int64{1024, 8192}, true
	}, all(changes...))
}

// withoutRoom leaves only the full node, which another pod shares.
func withoutRoom(c *setup) { c.nodes, c.hidden = []int64{2048}, 1024 }

func mounting(name, path string, source corev1.VolumeSource) func(*setup) {
	return withPod(func(pod *corev1.Pod) {
		pod.Spec.Volumes = append(pod.Spec.Volumes, corev1.Volume{Name: name, VolumeSource: source})
		pod.Spec.Containers[0].VolumeMounts = []corev1.VolumeMount{{Name: name, MountPath: path}}
	})
}

func annotated(key, value string) func(*setup) {
	return withPod(func(pod *corev1.Pod) { pod.Annotations = map[string]string{key: value} })
}

func withStorage(class string) func(*setup) { return func(c *setup) { c.storage = class } }

// withVolume gives each pod a volume, and says what the agent reads of it.
func withVolume(volume planner.Volume) func(*setup) {
	replace := func(known *planner.Constraints) {
		for claim := range known.Volumes {
			known.Volumes[claim] = volume
		}
	}
	return func(c *setup) {
		c.storage, c.prepare = simcluster.NetworkStorage, func(db *service) { db.changeConstraints = replace }
	}
}

func volumeOn(key string, values ...string) planner.Volume {
	return planner.Volume{Affinity: &corev1.NodeSelector{NodeSelectorTerms: []corev1.NodeSelectorTerm{{
		MatchExpressions: []corev1.NodeSelectorRequirement{{Key: key, Operator: corev1.NodeSelectorOpIn, Values: values}},
	}}}}
}

func TestKilledPodMovesOnlyIfItsDataFollow(t *testing.T) {
	emptyDir := corev1.VolumeSource{EmptyDir: &corev1.EmptyDirVolumeSource{}}
	hostPath := func(path string) corev1.VolumeSource {
		return corev1.VolumeSource{HostPath: &corev1.HostPathVolumeSource{Path: path}}
	}
	readOnly := withPod(func(pod *corev1.Pod) { pod.Spec.Containers[0].VolumeMounts[0].ReadOnly = true })
	mountsClaim := withPod(func(pod *corev1.Pod) {
		pod.Spec.Containers[0].VolumeMounts = append(pod.Spec.Containers[0].VolumeMounts, corev1.VolumeMount{Name: "data", MountPath: "/data"})
	})
	sharesClaim := mounting("shared", "/shared", corev1.VolumeSource{PersistentVolumeClaim: &corev1.PersistentVolumeClaimVolumeSource{ClaimName: "data-db-0"}})
	onlyInInit := withPod(func(pod *corev1.Pod) {
		pod.Spec.InitContainers = []corev1.Container{{Name: "prepare", Resources: resources(100, 100, 100, 100), VolumeMounts: pod.Spec.Containers[0].VolumeMounts}}
		pod.Spec.Containers[0].VolumeMounts = nil
	})
	withAffinity := func(operator corev1.NodeSelectorOperator, node string) func(*setup) {
		selector := volumeOn(corev1.LabelHostname, node).Affinity
		selector.NodeSelectorTerms[0].MatchExpressions[0].Operator = operator
		return withPod(func(pod *corev1.Pod) {
			pod.Spec.Affinity = &corev1.Affinity{NodeAffinity: &corev1.NodeAffinity{RequiredDuringSchedulingIgnoredDuringExecution: selector}}
		})
	}
	for name, test := range map[string]struct {
		setup      func(*setup)
		disruption tidemarkv1.Disruption
		stays      string // part of the reason, if it does
	}{
		"no volume":                                 {nil, rolling, ""},
		"a network volume":                          {withStorage(simcluster.NetworkStorage), rolling, ""},
		"a local volume":                            {withStorage(simcluster.LocalStorage), rolling, "its volume data is local to its node"},
		"a driver's label of a node":                {withVolume(volumeOn("openebs.io/nodename", "node-0")), rolling, "its volume data is local to its node"},
		"a directory that is a volume":              {withVolume(planner.Volume{IsLocal: true}), rolling, "its volume data is local to its node"},
		"a volume that is unknown":                  {withVolume(planner.Volume{Err: errors.New("forbidden")}), rolling, "cannot tell whether its volume data is local (forbidden)"},
		"a claim that is being deleted":             {withVolume(planner.Volume{GoesWithPod: true}), restart, "would be deleted with it"},
		"a volume for one node at a time":           {withVolume(planner.Volume{AttachesOnce: true}), rolling, ""},
		"such a volume for two replicas":            {all(withVolume(planner.Volume{AttachesOnce: true}), withReplicas(2), sharesClaim), rolling, "other replicas keep its volume"},
		"a directory of the node":                   {mounting("data", "/data", hostPath("/mnt/db")), restart, "its volume data is a directory of its node"},
		"the socket of an agent":                    {mounting("statsd", "/var/run/statsd", hostPath("/var/run/datadog")), rolling, ""},
		"scratch space":                             {mounting("tmp", "/tmp", emptyDir), rolling, ""},
		"data in an emptyDir":                       {mounting("data", "/bitnami/redis", emptyDir), rolling, "would lose the data in its volume data"},
		"data below /tmp":                           {mounting("data", "/tmp/kraft-combined-logs", emptyDir), rolling, "would lose the data in its volume data"},
		"a volume of any other name":                {mounting("export", "/export", emptyDir), rolling, "would lose the data in its volume export"},
		"the directory of a chart":                  {mounting("empty-dir", "/opt/bitnami/redis/etc", emptyDir), rolling, ""},
		"data that may be lost":                     {mounting("data", "/bitnami/redis", emptyDir), restart, ""},
		"a directory that is only read":             {all(mounting("data", "/data", hostPath("/mnt/db")), readOnly), rolling, ""},
		"a volume that goes with the pod":           {mounting("data", "/data", corev1.VolumeSource{Ephemeral: &corev1.EphemeralVolumeSource{}}), rolling, "would lose the data"},
		"a Secret":                                  {mounting("data", "/data", corev1.VolumeSource{Secret: &corev1.SecretVolumeSource{}}), rolling, ""},
		"shared memory":                             {mounting("data", "/dev/shm", emptyDir), rolling, ""},
		"the directory of a mesh":                   {mounting("istio-data", "/var/lib/istio/data", emptyDir), rolling, ""},
		"an emptyDir beside a volume":               {all(mounting("work", "/work", emptyDir), withStorage(simcluster.NetworkStorage), mountsClaim), rolling, ""},
		"an emptyDir that is safe to evict":         {all(mounting("data", "/data", emptyDir), annotated("cluster-autoscaler.kubernetes.io/safe-to-evict", "true")), rolling, ""},
		"a volume for another name of the node":     {withVolume(volumeOn(corev1.LabelHostname, "host-0")), rolling, "its volume data is local to its node"},
		"a volume of a zone":                        {withVolume(volumeOn(corev1.LabelTopologyZone, "a")), rolling, ""},
		"a volume for two nodes":                    {withVolume(volumeOn(corev1.LabelHostname, "node-0", "node-1")), rolling, ""},
		"a DaemonSet":                               {ofKind(pods.DaemonSet), rolling, "it belongs to a DaemonSet"},
		"a node in the spec":                        {withPod(func(pod *corev1.Pod) { pod.Spec.NodeName = "node-0" }), rolling, "its spec names its node"},
		"a node in the selector":                    {withPod(func(pod *corev1.Pod) { pod.Spec.NodeSelector = map[string]string{corev1.LabelHostname: "node-0"} }), rolling, "its spec names its node"},
		"a node in the affinity":                    {withAffinity(corev1.NodeSelectorOpIn, "node-0"), rolling, "its spec names its node"},
		"an affinity against a node":                {withAffinity(corev1.NodeSelectorOpNotIn, "node-9"), rolling, ""},
		"an anti-affinity":                          {withPod(func(pod *corev1.Pod) { pod.Spec.Affinity = simcluster.OnePerNode("db") }), rolling, ""},
		"a policy without disruption":               {nil, none, "`disruption: none`"},
		"a pod that is down has no work to protect": {annotated("karpenter.sh/do-not-disrupt", "true"), rolling, ""},
		"an init container's emptyDir":              {all(mounting("data", "/data", emptyDir), onlyInInit), rolling, "would lose the data in its volume data"},
		"an init container's directory":             {all(mounting("data", "/data", hostPath("/mnt/db")), onlyInInit), restart, "its volume data is a directory of its node"},
	} {
		t.Run(name, func(t *testing.T) {
			db := onFullNode(t, owned, test.setup)
			first := db.pod(0).UID
			db.rescue(0, 1100, 1280, test.disruption)
			db.run(time.Minute)
			if test.stays == "" {
				require.Equal(t, []int64{1280}, db.memory(), db.last.Reason)
				require.Equal(t, 1, db.countReady())
				return
			}
			require.Equal(t, first, db.pod(0).UID)
			require.Contains(t, db.last.Reason, test.stays)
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
			db := newService(t, annotated(test.key, test.value), restartsForMemory)
			db.recommend(500, 2048, rolling)
			db.run(8 * time.Minute)
			require.Equal(t, test.disruptions, db.disruptions(), db.last.Reason)
			if test.disruptions == 0 {
				require.Contains(t, db.last.Reason, "asks not to be disrupted ("+test.key+")")
			}
		})
	}
}

func TestProtectedPodIsStillResizedInPlace(t *testing.T) {
	db := newService(t, annotated("karpenter.sh/do-not-disrupt", "true"))
	db.recommend(500, 2048, rolling)
	db.run(time.Minute)
	require.Equal(t, []int64{2048, 2048, 2048}, db.memory())
}

func TestFullSizeIsWithdrawnWithItsRecommendation(t *testing.T) {
	db := onFullNode(t)
	db.recommend(500, 2048, none)
	db.run(time.Minute)
	require.Equal(t, []int64{1024}, db.memory())
	require.EqualValues(t, 2048, db.nextMemory(), "a pod that is deleted comes back with the full size")

	db.recommend(500, 1024, none)
	db.run(time.Minute)
	require.EqualValues(t, 1024, db.nextMemory())
}

func TestInstanceThatItsNodeHasRescuedNotesNoMoreThanFits(t *testing.T) {
	db := newService(t, func(c *setup) { c.kind, c.replicas, c.nodes = postgres, 2, []int64{2148} })
	db.rescue(1, 1030, 1280, none)
	db.run(30 * time.Second)
	db.drain(0)
	db.drain(1)
	db.run(6 * time.Minute)
	require.NotContains(t, db.memory(), int64(0), "no successor has taken the room of both")
}

func TestFollowerShrinksInPlaceWhereItsNodeCan(t *testing.T) {
	for feature, reserved := range map[string]int64{"InPlacePodVerticalScalingInitContainers": 512, "Other": 1024} {
		db := newService(t, withFollower, func(c *setup) { c.nodeFeatures = []string{feature} })
		db.recommend(500, 512, none)
		db.run(2 * time.Minute)
		_, free := db.Free(db.Nodes()[0])
		require.Equal(t, 3*reserved, 65536-free/mi, feature)
	}
}

func TestPodOnFargateGetsNoMoreThanItsMachineAndMovesIfItIsKilled(t *testing.T) {
	onFargate := func(c *setup) {
		c.replicas, c.resources = 1, resources(500, 0, 512, 512)
		c.changePod = func(pod *corev1.Pod) { pod.Annotations = map[string]string{"CapacityProvisioned": "0.5vCPU 1GB"} }
	}
	db := newService(t, onFargate)
	db.recommend(500, 2048, rolling)
	db.run(time.Minute)
	require.Equal(t, []int64{768}, db.memory(), "the node claims 64 GiB")
	require.Contains(t, db.last.Reason, "on Fargate only a new pod gets a larger machine")

	db = newService(t, onFargate)
	db.rescue(0, 900, 1024, rolling)
	db.run(time.Minute)
	require.Equal(t, []int64{1024}, db.memory(), db.last.Reason)
}

func TestPodThatCouldNotComeBackOrWouldPreemptWaitsForANodeWithRoom(t *testing.T) {
	withPriority := func(policy corev1.PreemptionPolicy, neighbours int32) func(*setup) {
		return func(c *setup) {
			c.changePod = func(pod *corev1.Pod) { pod.Spec.Priority, pod.Spec.PreemptionPolicy = new(int32(1000)), &policy }
			c.hidden, c.prepare = 0, func(db *service) {
				db.addPod("node-0", 0, 1024, func(pod *corev1.Pod) { pod.Spec.Priority = &neighbours })
			}
		}
	}
	withPending := func(memory int64) func(*service) {
		return func(db *service) { db.addPod("", 0, memory, nil) }
	}
	for name, test := range map[string]struct {
		setup  func(*setup)
		change func(*service)
		stays  string
	}{
		"a cordoned node":                 {nil, func(db *service) { db.Cordon(db.Nodes()[0]) }, "its own node takes no new pods"},
		"a pod that would take its place": {nil, withPending(1024), "another pod waits for the room"},
		"a pod that is too large for it":  {nil, withPending(4096), ""},
		"any priority, without sight":     {all(withPriority(corev1.PreemptLowerPriority, 2000), withoutSight), nil, "would preempt pods of lower priority"},
		"only higher priorities":          {withPriority(corev1.PreemptLowerPriority, 2000), nil, ""},
		"only a lower pod without a node": {withPriority(corev1.PreemptLowerPriority, 2000), withPending(4096), ""},
		"a high priority":                 {withPriority(corev1.PreemptLowerPriority, 0), nil, "would preempt pods of lower priority"},
		"one that never preempts":         {withPriority(corev1.PreemptNever, 0), nil, ""},
		"only placeholders are lower":     {withPriority(corev1.PreemptLowerPriority, -10), nil, ""},
	} {
		t.Run(name, func(t *testing.T) {
			db := onFullNode(t, withoutRoom, test.setup)
			db.do(test.change)
			db.agent.LargestNode = pods.SizeOf(resources(64_000, 0, 65536, 0))
			first := db.pod(0).UID
			db.rescue(0, 1100, 1280, rolling)
			db.run(30 * time.Second)
			require.Equal(t, test.stays != "", db.pod(0).UID == first, db.last.Reason)
			require.Contains(t, db.last.Reason, test.stays)

			db.seesAllPods = true
			db.addNode(largeNodeCPU, 8192)
			db.run(30 * time.Second)
			require.Equal(t, 1, db.countReady(), db.last.Reason)
		})
	}
}

func TestPodIsNotEvictedUnderAQuotaThatIsExceeded(t *testing.T) {
	db := onFullNode(t)
	db.addPod("node-1", 0, 0, func(pod *corev1.Pod) { pod.Namespace = db.namespace })
	quota := simcluster.NewQuota(db.namespace, "team", simcluster.Size{})
	quota.Spec.Hard[corev1.ResourcePods] = resource.MustParse("1")
	db.create(quota)
	db.rescue(0, 1100, 1280, rolling)
	db.run(time.Minute)
	require.Contains(t, db.last.Reason, "the ResourceQuota team is exceeded already")
	require.NotContains(t, db.last.Reason, "delete the pod")
}

func TestHoldLeavesNoSuccessorWithoutANode(t *testing.T) {
	db := onFullNode(t, withoutRoom)
	db.rescue(0, 1100, 1280, rolling)
	db.run(30 * time.Second)
	require.Equal(t, []int64{0}, db.memory())

	db.confirm()
	db.hold()
	db.run(2 * time.Minute)
	require.Equal(t, []int64{1024}, db.memory())
}

// Each case changes something while the second of two replicas is down on a full node, just before the policy lets it move.
func TestKilledPodIsEvictedOnlyIfItGetsALargerSuccessorAtOnce(t *testing.T) {
	firstIsPending := func(db *service) {
		db.Scheduler.Filter = func(pod *corev1.Pod, _ *corev1.Node) string {
			if pod.Name == "db-0" {
				return "node(s) were avoided"
			}
			return ""
		}
		db.drain(0)
	}
	firstDoesNotStart := func(since time.Duration) func(*service) {
		return func(db *service) {
			db.SetProgram("prod/db-0/prepare", simcluster.Program{Memory: 200 * mi})
			db.nextInit()
			db.Step(db.Now().Add(since))
			db.setRecommendation(db.recommendation)
		}
	}
	withInit := func(c *setup) { c.init = new(resources(100, 100, 100, 100)) }
	volumeIsUnknown := reading(func(known *planner.Constraints) {
		known.Volumes["data-db-1"] = planner.Volume{Err: errors.New("timeout")}
	})
	firstIsRefused := func(db *service) {
		db.refusePods("no", func(pod *corev1.Pod) bool { return pod.Name == "db-0" })
		db.drain(0)
	}
	for name, test := range map[string]struct {
		setup  func(*setup)
		change func(*service)
		stays  string
	}{
		"nothing is in the way":             {nil, nil, ""},
		"no webhook":                        {nil, withoutWebhook, "without the admission webhook"},
		"a paused operator":                 {ofKind(postgres), func(db *service) { db.annotate("cnpg.io/reconciliationLoop", "disabled") }, "is paused"},
		"an operator at work":               {ofKind(postgres), nil, ""},
		"OnDelete":                          {onDelete, nil, ""},
		"a release that is held back":       {onDelete, (*service).release, "OnDelete holds back"},
		"an ordered set":                    {ordered, nil, ""},
		"an earlier pod is not ready":       {ordered, func(db *service) { db.makeUnready(0) }, "until the pods before it are ready"},
		"a sibling is not ready":            {nil, func(db *service) { db.makeUnready(0) }, ""},
		"a sibling is terminating":          {stoppingFor(600), func(db *service) { db.drain(0) }, "it has 1 pods"},
		"a sibling in order is terminating": {all(ordered, withReplicas(3), onNodes(1024, 1024, 1024), stoppingFor(600)), func(db *service) { db.drain(2) }, "pods"},
		"a later one in order is missing":   {all(ordered, withReplicas(3), onNodes(1024, 1024, 1024)), func(db *service) { db.drain(2) }, ""},
		"a sibling is missing":              {nil, firstIsRefused, "it has 1 pods"},
		"a sibling is starting":             {withInit, firstDoesNotStart(0), "another pod is being replaced"},
		"one has been for long":             {withInit, firstDoesNotStart(20 * time.Minute), ""},
		"its volume cannot be read":         {withStorage(simcluster.NetworkStorage), volumeIsUnknown, "cannot tell whether its volume data is local"},
		"a sibling has no node":             {nil, firstIsPending, "there is no node for the pod db-0"},
		"a LimitRange has been added":       {nil, func(db *service) { db.setLimitRange("prod", 0, 1100) }, "has a maximum of 1100Mi"},
		"a quota has been added":            {nil, func(db *service) { db.setQuota("prod", simcluster.Size{MemoryRequest: 2100 * mi}) }, "ResourceQuota team"},
		"a hold":                            {nil, (*service).hold, "node"},
		"a person has stopped the agent":    {nil, func(db *service) { db.agent.Pause = agent.PausedByStopFile }, "node"},
		"the server is away":                {nil, func(db *service) { db.agent.Pause = agent.PausedByOutage }, "node"},
		"the agent is reconnecting":         {nil, func(db *service) { db.agent.Pause = agent.PausedByReconnect }, ""},
	} {
		t.Run(name, func(t *testing.T) {
			db := onFullNode(t, withReplicas(2), onNodes(1024, 1024), owned, test.setup) // Its template stays.
			db.addNode(largeNodeCPU, 8192)
			db.rescue(1, 1100, 1280, none)
			db.run(20 * time.Second)
			db.do(test.change)
			db.recommendation.Disruption, db.recommendation.PolicyDisruption = rolling, rolling
			db.run(15 * time.Second)
			require.Equal(t, test.stays == "", db.evictions() == 1, db.last.Reason)
			require.Contains(t, db.last.Reason, test.stays)
		})
	}
}

func TestPodIsNotEvictedAgainIfAnotherWebhookKeepsItsSuccessorSmall(t *testing.T) {
	db := onFullNode(t)
	db.Webhooks = append(db.Webhooks, unseenByDryRuns(db.template()))
	db.rescue(0, 1100, 1280, rolling)
	db.run(3 * time.Minute)
	require.Equal(t, 1, db.evictions())
}

func TestPersonIsNotToldToDeleteAPodThatWouldLoseDataOrNotComeBack(t *testing.T) {
	for name, test := range map[string]struct {
		setup  func(*setup)
		isTold bool
	}{
		"it would come back":  {nil, true},
		"data in an emptyDir": {mounting("data", "/data", corev1.VolumeSource{EmptyDir: &corev1.EmptyDirVolumeSource{}}), false},
		"an ordered set":      {ordered, false},
		"a local volume":      {withStorage(simcluster.LocalStorage), false},
	} {
		t.Run(name, func(t *testing.T) {
			db := onFullNode(t, withReplicas(2), onNodes(1024, 1024), test.setup)
			db.addNode(largeNodeCPU, 8192)
			db.makeUnready(0)
			db.rescue(1, 1100, 1280, none)
			db.run(20 * time.Second)
			require.Equal(t, test.isTold, strings.Contains(db.last.Reason, "delete the pod"), db.last.Reason)
		})
	}
}

func TestKilledPodOfADeploymentMovesWhileAnotherTerminates(t *testing.T) {
	db := onFullNode(t, ofKind(pods.Deployment), onNodes(1024, 1024), stoppingFor(600), owned)
	db.drain(0)
	db.run(tick)
	db.addNode(largeNodeCPU, 8192)
	db.rescue(everyReplica, 1100, 1280, rolling)
	db.within(30*time.Second, db.runs)
}

func TestPodThatIsNotReadyIsProtectedOnlyWhileItsMainContainerHasWork(t *testing.T) {
	for name, test := range map[string]struct {
		change func(*service)
		memory int64
	}{
		"it is at work": {func(db *service) { db.makeUnready(0) }, 1024},
		"it has just been killed": {func(db *service) {
			db.crash(0)
			db.makeUnready(0)
		}, 2048},
	} {
		t.Run(name, func(t *testing.T) {
			db := newService(t, withReplicas(1), restartsForMemory, annotated("karpenter.sh/do-not-disrupt", "true"))
			test.change(db)
			db.recommend(500, 2048, restart)
			db.run(15 * time.Second)
			require.Equal(t, []int64{test.memory}, db.memory())
		})
	}
}

func TestPodOnFargateThatServesBetweenItsKillsMovesAlthoughNoNodeIsLargeEnough(t *testing.T) {
	db := onFullNode(t, onNodes(1024), annotated("CapacityProvisioned", "0.5vCPU 1.25GB"), owned)
	db.killAfterServing(0)
	db.rescue(0, 0, 1280, rolling)
	db.run(15 * time.Second)
	require.Equal(t, 1, db.evictions(), db.last.Reason)
}

func TestPodThatIsDownForAnotherReasonThanMemoryIsNotEvicted(t *testing.T) {
	crashes := func(snapshot *planner.Snapshot, now time.Time) planner.Decision {
		for i := range snapshot.Pods {
			snapshot.Pods[i] = *snapshot.Pods[i].DeepCopy()
			status := &snapshot.Pods[i].Status.ContainerStatuses[0]
			for _, end := range []*corev1.ContainerStateTerminated{status.State.Terminated, status.LastTerminationState.Terminated} {
				if end != nil {
					end.Reason, end.ExitCode = "Error", 1
				}
			}
		}
		return planner.Next(snapshot, now)
	}
	for name, change := range map[string]func(*setup){
		"its resize waits for room": all(withoutRoom, withoutSight),
		"its resize has not taken":  all(withKubeletBug, onNodes(4096)),
	} {
		t.Run(name, func(t *testing.T) {
			db := onFullNode(t, change)
			db.next = crashes
			db.rescue(0, 1100, 1280, rolling)
			db.run(40 * time.Second)
			require.Zero(t, db.evictions())
		})
	}
}
