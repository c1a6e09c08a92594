package pods_test

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/tidemark-project/tidemark/clients/kubernetes/internal/pods"
	"github.com/tidemark-project/tidemark/internal/kube"
)

var start = time.Date(2026, 1, 5, 12, 0, 0, 0, time.UTC)

func memory(mebibytes int64) corev1.ResourceRequirements {
	return pods.Size{pods.Memory: {Request: mebibytes << 20, Limit: mebibytes << 20}}.Requirements()
}

// runningPod returns a ready pod whose container db has had 1 GiB since the start, after some changes.
func runningPod(changes ...func(*corev1.Pod)) *corev1.Pod {
	p := pod("db-0")
	p.UID, p.Generation, p.Spec.NodeName, p.Spec.Containers[0].Resources = "db-0", 1, "a", memory(1024)
	running := corev1.ContainerState{Running: &corev1.ContainerStateRunning{StartedAt: metav1.NewTime(start)}}
	p.Status.ContainerStatuses = []corev1.ContainerStatus{{Name: "db", State: running, Resources: new(memory(1024))}}
	return changed(&p, changes...)
}

func changed(p *corev1.Pod, changes ...func(*corev1.Pod)) *corev1.Pod {
	p = p.DeepCopy()
	for _, change := range changes {
		change(p)
	}
	return p
}

// managed records that a manager has written a resource of a container a minute after the start.
func managed(manager, subresource, container, resource string) func(*corev1.Pod) {
	return func(p *corev1.Pod) {
		p.ManagedFields = append(p.ManagedFields, metav1.ManagedFieldsEntry{
			Manager: manager, Subresource: subresource, Time: new(metav1.NewTime(start.Add(time.Minute))),
			FieldsV1: metav1.NewFieldsV1(`{"k:{\"name\":\"` + container + `\"}": {"f:` + resource + `": {}}}`),
		})
	}
}

func resizedBy(manager string, mebibytes int64) func(*corev1.Pod) {
	return func(p *corev1.Pod) {
		p.Spec.Containers[0].Resources = memory(mebibytes)
		p.Generation++
		managed(manager, "resize", "db", "memory")(p)
	}
}

func granted(p *corev1.Pod) {
	p.Status.ContainerStatuses[0].Resources = p.Spec.Containers[0].Resources.DeepCopy()
}

func withCondition(kind corev1.PodConditionType, reason string) func(*corev1.Pod) {
	return func(p *corev1.Pod) {
		p.Status.Conditions = append(p.Status.Conditions, corev1.PodCondition{Type: kind, Status: corev1.ConditionTrue, Reason: reason})
	}
}

func TestResizeIsTheAgentsOnlyIfItHasResizedThatContainer(t *testing.T) {
	for name, test := range map[string]struct {
		change           func(*corev1.Pod)
		isOwn, isResized bool
	}{
		"the agent's":          {managed(kube.AgentFieldManager, "resize", "db", "memory"), true, true},
		"a person's":           {managed("kubectl", "resize", "db", "memory"), false, true},
		"of another container": {managed(kube.AgentFieldManager, "resize", "proxy", "memory"), false, false},
		"the pod's creation":   {managed("kube-controller-manager", "", "db", "memory"), false, false},
		"an entry without a time or fields": {func(p *corev1.Pod) {
			managed("kubectl", "resize", "db", "memory")(p)
			p.ManagedFields = append(p.ManagedFields, metav1.ManagedFieldsEntry{Subresource: "resize", Time: p.ManagedFields[0].Time})
			p.ManagedFields[0].Time = nil
		}, false, false},
	} {
		replica := pods.NewReplica(runningPod(test.change), "db")
		require.Equal(t, test.isOwn, replica.IsLastResizeByAgent(), name)
		require.Equal(t, test.isResized, replica.WasResized(), name)
	}
}

func TestResizeIsUnderWayUntilTheKubeletHasSeenAndMadeIt(t *testing.T) {
	own, persons := resizedBy(kube.AgentFieldManager, 2048), resizedBy("kubectl", 2048)
	deferred := withCondition(corev1.PodResizePending, corev1.PodReasonDeferred)
	type state struct{ isGranted, isResizing, isBlocked bool }
	for name, test := range map[string]struct {
		pod *corev1.Pod
		is  state
	}{
		"it is made":                   {runningPod(own, granted), state{isGranted: true}},
		"it is not":                    {runningPod(own), state{isResizing: true}},
		"the kubelet is at work":       {runningPod(own, withCondition(corev1.PodResizeInProgress, "")), state{isResizing: true}},
		"it is deferred":               {runningPod(own, deferred), state{isResizing: true, isBlocked: true}},
		"a person's is deferred":       {runningPod(persons, deferred), state{}},
		"another container's is":       {runningPod(own, granted, deferred), state{isGranted: true}},
		"the kubelet has not seen it":  {runningPod(own, granted, func(p *corev1.Pod) { p.Status.ObservedGeneration = 1 }), state{isResizing: true}},
		"the kubelet has not reported": {runningPod(own, func(p *corev1.Pod) { p.Status.ContainerStatuses = nil }), state{}},
	} {
		replica := pods.NewReplica(test.pod, "db")
		got := state{replica.IsGranted(), replica.IsResizing(), replica.IsResizeBlocked()}
		require.Equal(t, test.is, got, name)
	}
}

func TestPodIsGuaranteedOnlyIfAllItsContainersAre(t *testing.T) {
	equal, apart := pods.Amount{Request: 100, Limit: 100}, pods.Amount{Request: 100, Limit: 200}
	for name, test := range map[string]struct {
		own, other   pods.Size
		isGuaranteed bool
	}{
		"all are":            {pods.Size{equal, equal}, pods.Size{equal, equal}, true},
		"its own CPU":        {pods.Size{apart, equal}, pods.Size{equal, equal}, false},
		"its own memory":     {pods.Size{equal, apart}, pods.Size{equal, equal}, false},
		"the other's CPU":    {pods.Size{equal, equal}, pods.Size{apart, equal}, false},
		"the other's memory": {pods.Size{equal, equal}, pods.Size{equal, apart}, false},
	} {
		p := &corev1.Pod{Spec: corev1.PodSpec{Containers: []corev1.Container{
			{Name: "db", Resources: test.own.Requirements()}, {Name: "proxy", Resources: test.other.Requirements()},
		}}}
		require.Equal(t, test.isGuaranteed, pods.NewReplica(p, "db").IsGuaranteed(), name)
	}
}

func TestPodIsUnreadySinceItsReadyConditionSaysSo(t *testing.T) {
	condition := func(kind corev1.PodConditionType, status corev1.ConditionStatus, age time.Duration) corev1.PodCondition {
		return corev1.PodCondition{Type: kind, Status: status, LastTransitionTime: metav1.NewTime(start.Add(-age))}
	}
	for status, want := range map[corev1.ConditionStatus]time.Duration{corev1.ConditionFalse: time.Second, corev1.ConditionTrue: 0} {
		p := runningPod()
		p.Status.Conditions = []corev1.PodCondition{condition("example.com/gate", corev1.ConditionFalse, time.Hour), condition(corev1.PodReady, status, time.Second)}
		require.Equal(t, want, pods.NewReplica(p, "db").UnreadyFor(start))
	}
}

func TestOnlyARunningContainerRestartsAndOnlyForAResourceThatChanges(t *testing.T) {
	moreMemory := pods.SizeOf(memory(2048))
	moreCPU := pods.Size{pods.CPU: {Request: 900}, pods.Memory: pods.SizeOf(memory(1024))[pods.Memory]}
	require.NotEmpty(t, pods.NewReplica(runningPod(restartsForMemory), "db").RestartReason(moreMemory))
	require.Empty(t, pods.NewReplica(runningPod(restartsForMemory), "db").RestartReason(moreCPU))
	require.Empty(t, pods.NewReplica(runningPod(restartsForMemory, killed), "db").RestartReason(moreMemory))
}

func TestReplicaWhoseLastRunIsHiddenMayServe(t *testing.T) {
	replica := &pods.Replica{Pod: &corev1.Pod{}}
	replica.ContainerStatus.LastTerminationState.Terminated = &corev1.ContainerStateTerminated{Reason: "RestartingAllContainers", ExitCode: 137}
	require.True(t, replica.Serves(time.Now()))
}

func TestKillOfTheRuntimeCountsAsOneOfItsContainer(t *testing.T) {
	for message, want := range map[string]time.Time{"container init was OOM-killed (memory limit too low?)": start, "no such file": {}} {
		end := &corev1.ContainerStateTerminated{Reason: "StartError", Message: message, StartedAt: metav1.Unix(0, 0), FinishedAt: metav1.NewTime(start)}
		require.Equal(t, want, pods.KillTime(corev1.ContainerStatus{State: corev1.ContainerState{Terminated: end}}), message)
	}
}
