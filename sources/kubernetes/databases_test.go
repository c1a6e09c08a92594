package kubernetes_test

import (
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/tidemark-project/tidemark/internal/model"
	tidemarkv1 "github.com/tidemark-project/tidemark/proto/tidemark/v1"
	"github.com/tidemark-project/tidemark/recommender/labelname"
)

// newLabWith starts a source for the service prod/db, whose pod is changed first.
func newLabWith(t *testing.T, change func(*corev1.PodSpec)) *lab {
	t.Helper()
	l := newLab(t)
	l.addStatefulSetWith(change)
	l.start()
	l.wantMemory("prod/db", 128*mib)
	return l
}

// addStatefulSetWith adds the StatefulSet db, whose pod is changed first and has been running for an hour.
func (l *lab) addStatefulSetWith(change func(*corev1.PodSpec)) {
	l.t.Helper()
	set := &appsv1.StatefulSet{ObjectMeta: metav1.ObjectMeta{Name: "db"}}
	set.Spec.Selector, set.Spec.Template = l.template("db", container("db", 128*mib))
	change(&set.Spec.Template.Spec)
	_, err := l.Client.AppsV1().StatefulSets(l.namespace).Create(l.t.Context(), set, metav1.CreateOptions{})
	require.NoError(l.t, err)
	l.setStates(running("a", hourAgo))
}

func (l *lab) wantReason(code, text string) (r *tidemarkv1.Recommendation) {
	l.t.Helper()
	require.EventuallyWithT(l.t, func(t *assert.CollectT) {
		response, err := l.stack.Client.Evaluate(l.t.Context(), &tidemarkv1.EvaluateRequest{Service: "prod/db"})
		require.NoError(t, err)
		r = response.GetRecommendation()
		messages := map[string]string{}
		for _, why := range r.GetReasons() {
			messages[why.GetCode()] = why.GetMessage()
		}
		assert.Contains(t, messages[code], text, "%v", r)
	}, timeout, tick)
	return r
}

func exited(code int32, finished time.Time) corev1.ContainerStatus {
	status := killed("a", finished.Add(-time.Second), finished)
	status.State.Terminated.Reason, status.State.Terminated.ExitCode = "Error", code
	return status
}

func TestThrashingIsRaisedInPlace(t *testing.T) {
	t.Parallel()
	l := newRunningLab(t)
	begin := in(-60)
	for i := 0.0; i < 5; i++ {
		l.measure(begin.Add(time.Duration(15*i)*time.Second), allSeries(map[string]float64{
			"memory_usage_bytes": 127 * mib, "cpu_usage_seconds_total": 5 * i, "fs_reads_total": 7500 * i, "fs_reads_bytes_total": 7500 * 9000 * i,
			"pressure_memory_waiting_seconds_total": i, "pressure_io_waiting_seconds_total": 9 * i,
		}))
	}
	l.wantSamples("prod/db", model.MetricMemoryPressure, 128*mib)
	l.wantSamples("prod/db", model.MetricDiskReads, 1500)
	r := l.wantReason("THRASHING", "at its limit of 128 MiB")
	require.EqualValues(t, 192*mib, r.GetTarget().GetMemoryBytes())
	require.Equal(t, tidemarkv1.Disruption_DISRUPTION_NONE, r.GetDisruption())
}

func TestExitForAFullHeapRaisesOnlyAHeapThatFollows(t *testing.T) {
	t.Parallel()
	for heap, want := range map[string]struct {
		code, text string
		memory     int64
	}{
		"-XX:MaxRAMPercentage=50": {"REFUSED_FOR_MEMORY", "at a limit of 128 MiB", 192 * mib},
		"-Xmx64m":                 {"SETTING_TOO_SMALL", "`-Xmx` is 64 MiB", 128 * mib},
	} {
		t.Run(heap, func(t *testing.T) {
			t.Parallel()
			l := newLabWith(t, func(spec *corev1.PodSpec) {
				spec.Containers[0].Args = []string{"java", heap, "-XX:+ExitOnOutOfMemoryError"}
			})
			l.setStates(exited(1, in(-20)))
			l.setStates(exited(3, in(-10)))
			l.wantSamples("prod/db", model.MetricCrash, 1, 1)
			l.wantSamples("prod/db", model.MetricMemoryRefusal, 128*mib)
			require.Equal(t, want.memory, l.wantReason(want.code, want.text).GetTarget().GetMemoryBytes())
		})
	}
}

func TestCrashLoopIsNamedAndAnEvictionIsNoCrash(t *testing.T) {
	t.Parallel()
	l := newLabWith(t, func(spec *corev1.PodSpec) { spec.Containers[0].Resources.Limits = nil })
	for _, ago := range []int{-200, -130, -60} {
		l.setStates(exited(1, in(ago)))
	}
	l.wantReason("CRASHING", `"db-0" crashed at least 3 times`)
	l.setStatus(func(pod *corev1.Pod) {
		pod.Status.ContainerStatuses[0].State = exited(137, in(0)).State
		pod.Status.Phase, pod.Status.Reason = corev1.PodFailed, "Evicted"
		pod.Status.Message = "The node was low on resource: memory. Container proxy was using 9Gi, request is 0, has larger consumption of memory. " +
			"Container db was using 524288Ki, request is 128Mi, has larger consumption of memory. "
	})
	require.EqualValues(t, 512*mib, l.wantReason("EVICTED_FOR_MEMORY", "512 MiB").GetTarget().GetMemoryBytes())
	l.wantSamples("prod/db", model.MetricCrash, 1, 1, 1)
}

func TestRestartOfAllContainersMayBeAKillUnlessItsCauseWasSeen(t *testing.T) {
	t.Parallel()
	l := newRunningLab(t)
	restartAll := func(id string, at time.Time) {
		status := running(id, at)
		status.LastTerminationState.Terminated = &corev1.ContainerStateTerminated{Reason: "RestartingAllContainers", ExitCode: 137}
		l.setStates(status)
	}
	l.setStates(killed("a", hourAgo, in(-200)))
	restartAll("b", in(-190))
	restartAll("c", in(-100))
	l.wantSamples("prod/db", model.MetricCrash, model.UnknownCause)
	l.setStates(exited(1, in(0)))
	l.wantSamples("prod/db", model.MetricCrash, model.UnknownCause, 1)
}

func TestResourcesThatAreNotSizedAreNamed(t *testing.T) {
	t.Parallel()
	l := newLabWith(t, func(spec *corev1.PodSpec) {
		spec.InitContainers, spec.Resources = []corev1.Container{container("restore", 64*mib)}, new(container("", 256*mib).Resources)
	})
	l.wantReason("POD_LEVEL_RESOURCES", "spec.resources")
	setInit := func(status corev1.ContainerStatus) {
		status.Name = "restore"
		l.setStatus(func(pod *corev1.Pod) { pod.Status.InitContainerStatuses = []corev1.ContainerStatus{status} })
	}
	setInit(killed("i", hourAgo, in(0)))
	l.wantReason("INIT_CONTAINER_FAILS", `"restore" was OOM-killed`)
	done := exited(0, in(1))
	done.State.Terminated.Reason, done.LastTerminationState = "Completed", killed("i", hourAgo, in(0)).State
	setInit(done)
	l.wantLabel("prod/db", labelname.InitKilled, "")
}

func TestPodsOfOperatorsAndDeploymentConfigsAreToldApart(t *testing.T) {
	t.Parallel()
	l := newRunningLab(t)
	l.addOperatedPod("Cluster", "pg", nil)
	l.wantLabel("prod/pg", labelname.Stateful, "true")
	for _, release := range []string{"web-1", "web-2"} {
		_, template := l.template("web", container("web", 64*mib))
		pod := &corev1.Pod{Spec: template.Spec, ObjectMeta: metav1.ObjectMeta{
			Name: release, Annotations: map[string]string{"openshift.io/deployment-config.name": "web"},
			OwnerReferences: []metav1.OwnerReference{{APIVersion: "v1", Kind: "ReplicationController", Name: release, UID: "1", Controller: new(true)}},
		}}
		_, err := l.Client.CoreV1().Pods(l.namespace).Create(t.Context(), pod, metav1.CreateOptions{})
		require.NoError(t, err)
	}
	require.Empty(t, l.wantStored("prod/web", 2, 64*mib).GetLabels()[labelname.Stateful])
}

func TestSettingThatCannotBeStoredBlocksNothingAndIsSentLater(t *testing.T) {
	t.Parallel()
	l := newLab(t)
	sql := l.stack.ClickHouse.Open(t)
	require.NoError(t, sql.Exec(t.Context(), "RENAME TABLE service_settings TO away"))
	java := container("java", 128*mib)
	java.Args = []string{"java", "-Xmx64m"}
	l.addStatefulSet("db", java)
	l.setStates(running("a", hourAgo), running("b", hourAgo))
	l.start()
	l.wantMemory("prod/db:java", 128*mib)
	l.setStates(killed("a", hourAgo, in(0)), running("b", hourAgo))
	l.wantReason("KILLED_FOR_MEMORY", "128 MiB")

	require.NoError(t, sql.Exec(t.Context(), "RENAME TABLE away TO service_settings"))
	require.Eventually(t, func() bool {
		h, err := l.stack.DB.Sizes(t.Context(), "prod/db:java", time.Now())
		return err == nil && len(h.Settings) > 0
	}, timeout, tick)
}
