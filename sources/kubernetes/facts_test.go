package kubernetes_test

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/tidemark-project/tidemark/internal/model"
	tidemarkv1 "github.com/tidemark-project/tidemark/proto/tidemark/v1"
	"github.com/tidemark-project/tidemark/recommender/labelname"
)

func TestOnlyCoresWithoutAQuotaArePinned(t *testing.T) {
	t.Parallel()
	l := newLabWith(t, func(spec *corev1.PodSpec) {
		setCPU(spec, "2", "2")
		limit := &corev1.EnvVarSource{ResourceFieldRef: &corev1.ResourceFieldSelector{Resource: "limits.cpu"}}
		spec.Containers[0].Env = []corev1.EnvVar{{Name: "GOMAXPROCS", ValueFrom: limit}}
	})
	l.wantLabel("prod/db", labelname.CPUReadAtStart, "GOMAXPROCS")
	pinned := allSeries(nil)
	delete(pinned, "spec_cpu_quota")
	l.measure(in(-10), pinned)
	l.wantLabel("prod/db", labelname.SlowCPUResize, "") // The metrics of this node may have no quotas at all.
	l.metrics.Store(l.metrics.Load().(string) + `container_spec_cpu_quota{id="/kubepods/pod2/neighbour"} 50000` + "\n")
	l.wantLabel("prod/db", labelname.SlowCPUResize, labelname.PinnedCores)
	l.measure(in(0), allSeries(nil))
	l.wantLabel("prod/db", labelname.SlowCPUResize, "")
}

func TestPressureThatIsAlwaysZeroIsMissing(t *testing.T) {
	t.Parallel()
	l := newRunningLab(t)
	l.measure(in(-10), allSeries(map[string]float64{"pressure_io_waiting_seconds_total": 0}))
	l.wantLabel("prod/db", labelname.PressureDataMissing, "container_pressure_memory_waiting_seconds_total")
	l.wantWarning("psi=1")
	l.measure(in(0), allSeries(nil))
	l.wantLabel("prod/db", labelname.PressureDataMissing, "")
}

func TestSwapIsUsageButNoPageCache(t *testing.T) {
	t.Parallel()
	l := newRunningLab(t)
	l.measure(in(0), allSeries(map[string]float64{"memory_swap": 90 * mib, "memory_usage_bytes": 3 * mib}))
	l.wantSamples("prod/db", model.MetricMemory, 91*mib)
	l.wantSamples("prod/db", model.MetricPageCache, 2*mib)
}

func TestSwapIsReportedBesidePrometheus(t *testing.T) {
	t.Parallel()
	l := newRunningLab(t)
	l.stop()
	l.config.SkipUsage = true
	l.start()
	l.awaitPodEvents()
	l.measure(in(-60), allSeries(nil))
	l.measure(in(0), allSeries(map[string]float64{"memory_swap": 90 * mib}))
	l.wantSamples("prod/db", model.MetricMemory, 91*mib)
}

func TestDirectReadsAreNamedInTheStatus(t *testing.T) {
	t.Parallel()
	l := newLabWith(t, func(spec *corev1.PodSpec) {
		spec.Containers[0].Args = []string{"mariadbd", "--innodb-buffer-pool-size=32M"}
	})
	begin := in(-60)
	for i := 0.0; i < 5; i++ {
		l.measure(begin.Add(time.Duration(15*i)*time.Second), allSeries(map[string]float64{
			"memory_usage_bytes": 60 * mib, "cpu_usage_seconds_total": 5 * i, "fs_reads_total": 4500 * i, "fs_reads_bytes_total": 4500 * 16384 * i,
			"pressure_io_waiting_seconds_total": 6 * i, "pressure_io_stalled_seconds_total": 6 * i,
		}))
	}
	r := l.wantReason("DIRECT_READS", "it lost 40 % of its time")
	require.Contains(t, r.GetReasons()[0].GetMessage(), "`innodb_buffer_pool_size` is 32 MiB")
	require.EqualValues(t, 128*mib, r.GetTarget().GetMemoryBytes())
}

func TestKillOfAnInitContainerThatFollowsRaisesTheMainContainer(t *testing.T) {
	t.Parallel()
	l := newLabWith(t, func(spec *corev1.PodSpec) { spec.InitContainers = []corev1.Container{container("migrate", 128*mib)} })
	status := killed("i", in(-5), in(0))
	status.Name = "migrate"
	l.setStatus(func(pod *corev1.Pod) { pod.Status.InitContainerStatuses = []corev1.ContainerStatus{status} })
	require.EqualValues(t, 192*mib, l.wantReason("KILLED_FOR_MEMORY", "128 MiB").GetTarget().GetMemoryBytes())
	l.wantReason("INIT_CONTAINER_FAILS", "the next pod gives it the memory of this container")
}

func TestCanaryIsToldFromItsCopyByTheOwner(t *testing.T) {
	t.Parallel()
	l := newLab(t)
	l.start()
	for _, name := range []string{"web", "web-primary", "db", "db-primary"} {
		deployment := &appsv1.Deployment{ObjectMeta: metav1.ObjectMeta{Name: name}}
		deployment.Spec.Selector, deployment.Spec.Template = l.template(name, container("app", 64*mib))
		if name == "web-primary" {
			l.wantMemory("prod/web", 64*mib)
			deployment.OwnerReferences = []metav1.OwnerReference{*customOwner("Canary", "web")}
		}
		_, err := l.Client.AppsV1().Deployments(l.namespace).Create(t.Context(), deployment, metav1.CreateOptions{})
		require.NoError(t, err)
	}
	l.wantLabel("prod/web", labelname.CopiedTo, "web-primary")
	l.wantMemory("prod/db-primary", 64*mib)
	l.wantLabel("prod/db", labelname.CopiedTo, "")
}

func TestServiceNamesTheAutoscalerThatMayEvictIt(t *testing.T) {
	t.Parallel()
	l := newRunningLab(t)
	const protected = `{"metadata": {"annotations": {"karpenter.sh/do-not-disrupt": "true"}}}`
	for _, step := range []struct{ node, pod, want string }{
		{`{"metadata": {"labels": {"karpenter.sh/nodepool": "a"}}}`, `{}`, labelname.Karpenter},
		{`{}`, protected, ""},
		{`{"spec": {"taints": [{"key": "DeletionCandidateOfClusterAutoscaler", "effect": "PreferNoSchedule"}]}}`, `{}`, ""},
		{protected, `{}`, labelname.ClusterAutoscaler},
		{`{}`, `{"metadata": {"annotations": {"cluster-autoscaler.kubernetes.io/safe-to-evict": "false"}}}`, ""},
	} {
		_, err := l.Client.CoreV1().Nodes().Patch(t.Context(), l.namespace, types.MergePatchType, []byte(step.node), metav1.PatchOptions{})
		require.NoError(t, err)
		_, err = l.Client.CoreV1().Pods(l.namespace).Patch(t.Context(), "db-0", types.MergePatchType, []byte(step.pod), metav1.PatchOptions{})
		require.NoError(t, err)
		l.wantLabel("prod/db", labelname.EvictableBy, step.want)
	}
}

func TestServiceSaysWhetherItsMemoryRequestCanFollowTheUsage(t *testing.T) {
	t.Parallel()
	l := newLab(t)
	l.addStatefulSetWith(func(spec *corev1.PodSpec) {
		db := &spec.Containers[0]
		db.Resources.Limits = db.Resources.Requests
		db.ResizePolicy = []corev1.ContainerResizePolicy{{ResourceName: corev1.ResourceMemory, RestartPolicy: corev1.RestartContainer}}
		spec.InitContainers = []corev1.Container{{Name: "migrate", Image: "migrate"}}
	})
	l.start()
	l.wantLabel("prod/db", labelname.Burstable, "true")
	l.wantLabel("prod/db", labelname.SlowMemoryResize, labelname.ResizeByRestart)
	l.wantLabel("prod/db", labelname.LargeOnNodeUntil, "")

	_, err := l.Client.CoreV1().Nodes().Patch(t.Context(), l.namespace, types.MergePatchType,
		[]byte(`{"status": {"allocatable": {"memory": "512Mi"}}}`), metav1.PatchOptions{}, "status")
	require.NoError(t, err)
	l.wantLabel("prod/db", labelname.LargeOnNodeUntil, time.Now().AddDate(0, 0, 8).UTC().Format(time.DateOnly))
}

func TestSidecarNamesItsMainContainer(t *testing.T) {
	t.Parallel()
	l := newLab(t)
	l.addStatefulSet("db", container("exporter", 32*mib))
	l.start()
	l.wantLabel("prod/db:exporter", labelname.MainContainer, "db")
}

func TestReleaseThatIsKilledWithMoreMemoryIsTheOwnersSize(t *testing.T) {
	t.Parallel()
	l := newLab(t)
	l.addStatefulSet("db")
	l.setStatus(func(pod *corev1.Pod) { // The controller then adds the second pod.
		pod.Status.Phase = corev1.PodRunning
		pod.Status.Conditions = []corev1.PodCondition{{Type: corev1.PodReady, Status: corev1.ConditionTrue}}
	})
	l.patchStatefulSet("db", `{"spec": {"replicas": 2, "updateStrategy": {"type": "OnDelete", "rollingUpdate": null}}}`)
	l.pod("db-1")
	l.start()
	l.wantMemory("prod/db", 128*mib)
	l.patchStatefulSet("db", `{"spec": {"template": {"spec": {"containers": [
		{"name": "db", "resources": {"requests": {"memory": "512Mi"}, "limits": {"memory": "512Mi"}}}]}}}}`)
	require.Eventually(t, func() bool {
		set, err := l.Client.AppsV1().StatefulSets(l.namespace).Get(t.Context(), "db", metav1.GetOptions{})
		return err == nil && set.Status.ObservedGeneration == set.Generation
	}, timeout, tick)
	require.NoError(t, l.Client.CoreV1().Pods(l.namespace).Delete(t.Context(), "db-0", metav1.DeleteOptions{}))

	l.setStates(killed("a", in(0), in(1)))
	l.wantSamples("prod/db", kills, 512*mib)
	l.wantOrigin(512*mib, tidemarkv1.SizeOrigin_SIZE_ORIGIN_OWNER)
}
