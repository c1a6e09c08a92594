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

func killed(p *corev1.Pod) {
	unready(p)
	end := &corev1.ContainerStateTerminated{Reason: kube.OOMKilled, FinishedAt: metav1.NewTime(start.Add(30 * time.Second))}
	p.Status.ContainerStatuses[0].State = corev1.ContainerState{Terminated: end}
}

func restarted(p *corev1.Pod) {
	status := &p.Status.ContainerStatuses[0]
	status.LastTerminationState = corev1.ContainerState{Terminated: status.State.Terminated}
	status.State = corev1.ContainerState{Running: &corev1.ContainerStateRunning{StartedAt: metav1.NewTime(start.Add(2 * time.Minute))}}
	status.RestartCount++
}

func restartsForMemory(p *corev1.Pod) {
	p.Spec.Containers[0].ResizePolicy = []corev1.ContainerResizePolicy{{ResourceName: corev1.ResourceMemory, RestartPolicy: corev1.RestartContainer}}
}

// update is what one event of a watch shows.
type update []func(*corev1.Pod)

// observe shows a new pod and its updates to a tracker, and returns both.
func observe(p *corev1.Pod, updates ...update) (*pods.Cgroups, *corev1.Pod) {
	cgroups := pods.NewCgroups()
	cgroups.Observe(nil, p, start)
	for _, changes := range updates {
		old := p
		p = changed(old, changes...)
		cgroups.Observe(old, p, start)
	}
	return cgroups, p
}

func isStale(cgroups *pods.Cgroups, p *corev1.Pod) bool {
	return len(cgroups.Stale([]corev1.Pod{*p}, start)) > 0
}

// A pod whose limit counts as not in force may be evicted, and one whose limit wrongly counts as in force keeps being killed.
func TestLimitIsInForceOnlyIfItHasChangedWithinOneRun(t *testing.T) {
	raised := resizedBy(kube.AgentFieldManager, 2048)
	pending := func(p *corev1.Pod) { p.Spec.NodeName, p.Status = "", corev1.PodStatus{} }
	unlimited := func(p *corev1.Pod) { p.Spec.Containers = append(p.Spec.Containers, corev1.Container{Name: "proxy"}) }
	unreported := func(p *corev1.Pod) { p.Status.ContainerStatuses[0].Resources = nil }
	for name, test := range map[string]struct {
		first   *corev1.Pod
		updates []update
		isStale bool
	}{
		"while it runs":                    {runningPod(), []update{{raised}, {granted}}, false},
		"before the kubelet has made it":   {runningPod(), []update{{raised}, {}}, true},
		"while it is down":                 {runningPod(killed), []update{{raised}, {granted}, {restarted}}, true},
		"as it starts again":               {runningPod(killed), []update{{raised}, {granted, restarted}}, true},
		"across a kill":                    {runningPod(), []update{{raised}, {killed, granted, restarted}}, true},
		"as it is killed":                  {runningPod(), []update{{raised}, {killed, granted}}, true},
		"by the restart of its policy":     {runningPod(restartsForMemory), []update{{raised}, {granted, restarted}}, false},
		"by another restart":               {runningPod(), []update{{raised}, {granted, restarted}}, true},
		"by a kill despite that policy":    {runningPod(restartsForMemory), []update{{raised}, {killed, granted, restarted}}, true},
		"in the kubelet's first report":    {runningPod(unreported), []update{{raised}, {granted}}, true},
		"downwards":                        {runningPod(killed), []update{{resizedBy(kube.AgentFieldManager, 512)}}, false},
		"before it has a node":             {runningPod(pending), []update{{raised}}, false},
		"beside a container without limit": {runningPod(killed, unlimited), []update{{raised}}, false},

		// A new agent has not seen the resize.
		"of a container that has run since before": {runningPod(raised, granted), nil, false},
		"of one that has started since":            {runningPod(raised, granted, killed, restarted), nil, true},
		"of one that is down":                      {runningPod(raised, granted, killed), nil, true},
		"of a pod without a node":                  {runningPod(raised, pending), nil, false},
		"by a person":                              {runningPod(resizedBy("kubectl", 2048), killed), nil, false},
		"of only the CPU":                          {runningPod(managed(kube.AgentFieldManager, "resize", "db", "cpu"), killed), nil, false},
		"of a container that is gone":              {runningPod(managed(kube.AgentFieldManager, "resize", "proxy", "memory"), killed), nil, false},
	} {
		cgroups, last := observe(test.first, test.updates...)
		require.Equal(t, test.isStale, isStale(cgroups, last), name)
	}
}

func TestRunningSidecarProvesNoLimitOfAnotherContainerToANewAgent(t *testing.T) {
	withNudgedSidecar := func(p *corev1.Pod) {
		container, status := p.Spec.Containers[0], p.Status.ContainerStatuses[0]
		container.Name, status.Name = "exporter", "exporter"
		p.Spec.Containers, p.Status.ContainerStatuses = append(p.Spec.Containers, container), append(p.Status.ContainerStatuses, status)
		managed(kube.AgentFieldManager, "resize", "exporter", "memory")(p)
	}
	raised := resizedBy(kube.AgentFieldManager, 2048)
	require.True(t, isStale(observe(runningPod(withNudgedSidecar, killed, raised))))
	require.True(t, isStale(observe(runningPod(withNudgedSidecar, killed, raised, restarted))))
	require.False(t, isStale(observe(runningPod(withNudgedSidecar, raised))))
}

func TestSuccessorOfAPodHasItsOwnCgroup(t *testing.T) {
	cgroups, old := observe(runningPod(killed), update{resizedBy(kube.AgentFieldManager, 2048)})
	successor := changed(old, granted, func(p *corev1.Pod) { p.UID, p.ManagedFields = "next", nil })
	cgroups.Observe(old, successor, start) // An informer that has missed the deletion shows an update.
	require.False(t, isStale(cgroups, successor))
	require.False(t, isStale(cgroups, old))
}

func TestResizeThatTheWatchHasYetToShowIsNotInForceForAPodThatIsDown(t *testing.T) {
	raised := resizedBy(kube.AgentFieldManager, 2048)
	cgroups, _ := observe(runningPod())
	require.True(t, isStale(cgroups, runningPod(killed, raised)))
	require.False(t, isStale(cgroups, runningPod(killed)))
	require.False(t, isStale(cgroups, runningPod(raised)))
	require.False(t, isStale(pods.NewCgroups(), runningPod(killed, raised)), "nobody watches it")
}

func TestContainerThatDiesDuringItsResizeGetsOneMoreRunBeforeThatCountsAsFailed(t *testing.T) {
	raised := func(mebibytes int64) update { return update{resizedBy(kube.AgentFieldManager, mebibytes)} }
	for name, test := range map[string]struct {
		updates   []update
		hasFailed bool
	}{
		"it dies with the old limit":    {[]update{raised(2048), {killed}, {granted}, {restarted}, {killed}}, true},
		"it dies during its second run": {[]update{raised(2048), {killed}, {restarted}, {killed, granted}}, false},
		"that happens again":            {[]update{raised(2048), {killed}, {restarted}, {killed, granted}, raised(3000), {restarted}, {killed, granted}}, true},
		"it has been down all along":    {[]update{raised(2048), {killed}, {restarted}, {killed}, {granted}}, true},
		"a whole run lies in between":   {[]update{raised(2048), {killed, restarted, killed, granted}}, true},
	} {
		cgroups, last := observe(runningPod(), test.updates...)
		cgroup := cgroups.Stale([]corev1.Pod{*last}, start)[last.UID]
		require.Equal(t, test.hasFailed, pods.CountRestarts(last) > cgroup.Restarts, name)
	}
}
