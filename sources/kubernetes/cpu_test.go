package kubernetes_test

import (
	"context"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
	"google.golang.org/grpc"
	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/resource"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/tidemark-project/tidemark/internal/kube"
	"github.com/tidemark-project/tidemark/internal/model"
	tidemarkv1 "github.com/tidemark-project/tidemark/proto/tidemark/v1"
	"github.com/tidemark-project/tidemark/recommender/labelname"
)

// cpuLab has the service prod/db, which has run for an hour with a request of 50m and a limit of 150m.
type cpuLab struct {
	*lab

	clock    time.Time
	counters map[string]float64
}

func newCPULab(t *testing.T, change func(*lab, *corev1.PodTemplateSpec)) *cpuLab {
	t.Helper()
	l := &cpuLab{lab: newLab(t), clock: in(-300), counters: allSeries(nil)}
	set := &appsv1.StatefulSet{ObjectMeta: metav1.ObjectMeta{Name: "db"}}
	set.Spec.Selector, set.Spec.Template = l.template("db", container("db", 128*mib))
	setCPU(&set.Spec.Template.Spec, "50m", "150m")
	if change != nil {
		change(l.lab, &set.Spec.Template)
	}
	_, err := l.Client.AppsV1().StatefulSets(l.namespace).Create(t.Context(), set, metav1.CreateOptions{})
	require.NoError(t, err)
	l.setStates(running("a", hourAgo))
	l.start()
	l.wantMemory("prod/db", 128*mib)
	l.use(0, 0, 0, 0)
	return l
}

func setCPU(spec *corev1.PodSpec, request, limit string) {
	r := spec.Containers[0].Resources
	r.Requests["cpu"], r.Limits["cpu"] = resource.MustParse(request), resource.MustParse(limit)
}

// use adds a sample of some seconds, with its throttled periods a second. The container is active in no other periods.
func (l *cpuLab) use(seconds, cores, throttled, stalled float64) {
	l.clock = l.clock.Add(time.Duration(seconds) * time.Second)
	l.counters["cpu_usage_seconds_total"] += seconds * cores
	l.counters["cpu_cfs_periods_total"] += seconds * throttled
	l.counters["cpu_cfs_throttled_periods_total"] += seconds * throttled
	l.counters["pressure_cpu_stalled_seconds_total"] += seconds * stalled
	l.measure(l.clock, l.counters)
}

func (l *cpuLab) resizeCPU(request, limit string) {
	pod := l.pod("db-0")
	setCPU(&pod.Spec, request, limit)
	_, err := l.Client.CoreV1().Pods(l.namespace).UpdateResize(l.t.Context(), pod.Name, pod, metav1.UpdateOptions{FieldManager: kube.AgentFieldManager})
	require.NoError(l.t, err)
	l.setStates(running("a", hourAgo))
	l.awaitPodEvents()
}

func (l *cpuLab) wantLimit(millis int32) {
	l.t.Helper()
	require.Eventually(l.t, func() bool { return l.lastSize("prod/db").GetLimits().GetCpuMillis() == millis }, timeout, tick)
}

// The rates are those of a PostgreSQL on a real node.
func TestThrottlingIsWallTimeAndOnlyAShortageSignals(t *testing.T) {
	t.Parallel()
	l := newCPULab(t, nil)
	l.use(50, 0.005, 0.2, 0.04) // idle
	l.use(50, 0.012, 1, 0.09)   // bursty
	l.counters["spec_cpu_period"] = 50_000
	l.use(50, 0.012, 1, 0.09)
	delete(l.counters, "spec_cpu_period")
	l.use(50, 0.012, 11, 0.09)
	l.wantSamples("prod/db", model.MetricThrottled, 1, 5, 2.5, 50)

	l.use(10, 0.073, 0, 0.93)
	l.wantSamples("prod/db", model.MetricCPUStarved, 0.05)
	l.wantSamples("prod/db", model.MetricCPUSaturated)
	l.use(10, 0.147, 9.1, 0.85)
	l.use(10, 0.147, 9.1, 0.85)
	l.resizeCPU("50m", "300m")
	l.wantLimit(300)
	l.use(10, 0.245, 3.5, 0.3) // throttled only before the raise
	l.use(10, 0.294, 9.1, 0.85)
	l.wantSamples("prod/db", model.MetricCPUSaturated, 0.15, 0.3)
	l.wantSamples("prod/db", model.MetricCPUThrottled)
	l.wantSamples("prod/db", model.MetricStarting)
}

func TestUsageAboveTheCoresOfTheNodeIsNeitherSampleNorShortage(t *testing.T) {
	t.Parallel()
	l := newCPULab(t, func(_ *lab, template *corev1.PodTemplateSpec) {
		delete(template.Spec.Containers[0].Resources.Limits, "cpu")
	})
	l.use(50, 60, 0, 0)
	l.use(30, -100, 0, 0) // The counter is 0 in one measurement.
	l.use(30, 101, 0, 0.9)
	l.use(30, 0.5, 0, 0)
	l.wantSamples("prod/db", model.MetricCPU, 60, 0.5)
	l.wantSamples("prod/db", model.MetricCPUStarved)
}

func TestStartupBoostIsNeitherSizeNorShortage(t *testing.T) {
	t.Parallel()
	l := newCPULab(t, func(_ *lab, template *corev1.PodTemplateSpec) {
		setCPU(&template.Spec, "100m", "300m")
		template.Annotations = map[string]string{kube.BoostPrefix + "db": `{"request":50,"limit":150,"boostedRequest":100,"boostedLimit":300}`}
	})
	l.use(200, 0.17, 5.5, 0)
	l.resizeCPU("50m", "150m")
	l.use(200, 0.17, 5.5, 0)
	l.use(32, 0.125, 3, 0)
	l.wantSamples("prod/db", model.MetricCPUThrottled, 0.15)
	l.wantSamples("prod/db", model.MetricCPUSaturated)
	l.wantSamples("prod/db", model.MetricCPU, 0.125)
	l.mu.Lock()
	for _, a := range l.sizes {
		if a.GetService() == "prod/db" {
			assert.Equal(t, [2]int32{50, 150}, [2]int32{a.GetSize().GetCpuMillis(), a.GetLimits().GetCpuMillis()})
		}
	}
	l.mu.Unlock()
	l.resizeCPU("100m", "300m") // a surge
	l.wantLimit(300)
	l.stop()
	l.sizes = nil
	l.start()
	l.wantLimit(300)
}

// stuckServer never answers a write of CPU signals.
type stuckServer struct {
	*lab

	stuck func()
}

func (s stuckServer) WriteSamples(ctx context.Context, r *tidemarkv1.WriteSamplesRequest, _ ...grpc.CallOption) (*tidemarkv1.WriteSamplesResponse, error) {
	for _, sample := range r.GetSamples() {
		if sample.GetMetric() == model.MetricCPUSaturated {
			s.stuck()
			<-s.t.Context().Done()
		}
	}
	return s.lab.WriteSamples(ctx, r)
}

func TestOOMKillDoesNotWaitForCPUSignals(t *testing.T) {
	t.Parallel()
	writing, stuck := context.WithCancel(t.Context())
	defer stuck()
	l := newCPULab(t, func(l *lab, _ *corev1.PodTemplateSpec) { l.config.Server = stuckServer{l, stuck} })
	l.use(10, 0.147, 9.1, 0.85)
	require.Eventually(t, func() bool { return writing.Err() != nil }, timeout, tick)
	l.setStates(killed("a", hourAgo, in(0)))
	l.wantSamples("prod/db", kills, 128*mib)
}

func TestNodeIsScrapedAgainAfterARaiseOfCPU(t *testing.T) {
	t.Parallel()
	l := newCPULab(t, nil)
	l.stop()
	l.config.ScrapeInterval = time.Hour
	before := l.scrapes.Load()
	l.start()
	l.awaitPodEvents()
	require.Eventually(t, func() bool { return l.scrapes.Load() > before }, timeout, tick)
	l.resizeCPU("50m", "300m")
	l.awaitScrapes()
}

func TestLabelSaysWhyCPUCannotBeResizedQuickly(t *testing.T) {
	t.Parallel()
	l := newCPULab(t, func(l *lab, template *corev1.PodTemplateSpec) {
		template.Spec.Containers = append(template.Spec.Containers, container("log", 64*mib))
		for i, name := range []corev1.ResourceName{"memory", "cpu"} {
			template.Spec.Containers[i].ResizePolicy = []corev1.ContainerResizePolicy{{ResourceName: name, RestartPolicy: corev1.RestartContainer}}
		}
		_, err := l.Client.CoreV1().Nodes().PatchStatus(t.Context(), l.namespace, []byte(`{"status": {"nodeInfo": {"kubeletVersion": "v1.32.4-eks-1"}}}`))
		require.NoError(t, err)
	})
	l.wantLabel("prod/db:log", labelname.SlowCPUResize, "restart")
	l.wantLabel("prod/db", labelname.SlowCPUResize, "")
	l.setStatus(func(pod *corev1.Pod) { pod.Annotations = map[string]string{"vpaInPlaceUpdated": "true"} })
	l.wantLabel("prod/db", labelname.SlowCPUResize, "vpa")
	l.setStatus(func(pod *corev1.Pod) { pod.Annotations, pod.Status.ContainerStatuses[0].Resources = nil, nil })
	l.wantLabel("prod/db", labelname.SlowCPUResize, "restart")
}
