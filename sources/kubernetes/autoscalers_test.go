package kubernetes_test

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	autoscalingv2 "k8s.io/api/autoscaling/v2"
	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/resource"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/tidemark-project/tidemark/internal/model"
	"github.com/tidemark-project/tidemark/recommender/labelname"
)

func TestLabelsNameTheRequestsThatAnAutoscalerScalesBy(t *testing.T) {
	t.Parallel()
	utilization := autoscalingv2.MetricTarget{Type: autoscalingv2.UtilizationMetricType, AverageUtilization: new(int32(70))}
	value := autoscalingv2.MetricTarget{Type: autoscalingv2.AverageValueMetricType, AverageValue: new(resource.MustParse("1"))}
	ofPod := func(name corev1.ResourceName, target autoscalingv2.MetricTarget) autoscalingv2.MetricSpec {
		return autoscalingv2.MetricSpec{Type: "Resource", Resource: &autoscalingv2.ResourceMetricSource{Name: name, Target: target}}
	}
	ofSidecar := autoscalingv2.MetricSpec{
		Type: "ContainerResource", ContainerResource: &autoscalingv2.ContainerResourceMetricSource{Name: "cpu", Container: "log", Target: utilization},
	}
	l := newRunningLab(t, container("log", 64*mib))
	autoscalers := l.Client.AutoscalingV2().HorizontalPodAutoscalers(l.namespace)
	for name, test := range map[string]struct {
		metrics       []autoscalingv2.MetricSpec
		main, sidecar string
		targets       string // of the sidecar
	}{
		"no-metrics": {nil, "cpu", "cpu", "cpu-percent=80"},
		"value":      {[]autoscalingv2.MetricSpec{ofPod("cpu", value)}, "", "", "cpu=1000"},
		"container":  {[]autoscalingv2.MetricSpec{ofPod("memory", utilization), ofSidecar}, "memory", "cpu,memory", "own-cpu-percent=70,memory-percent=70"},
	} {
		hpa := &autoscalingv2.HorizontalPodAutoscaler{ObjectMeta: metav1.ObjectMeta{Name: name}}
		hpa.Spec.MaxReplicas, hpa.Spec.Metrics = 3, test.metrics
		hpa.Spec.ScaleTargetRef = autoscalingv2.CrossVersionObjectReference{APIVersion: "apps/v1", Kind: "StatefulSet", Name: "db"}
		_, err := autoscalers.Create(t.Context(), hpa, metav1.CreateOptions{})
		require.NoError(t, err)
		for service, by := range map[string]string{"prod/db": test.main, "prod/db:log": test.sidecar} {
			l.wantLabel(service, labelname.Autoscaler, name)
			l.wantLabel(service, labelname.AutoscaledBy, by)
			l.wantLabel(service, labelname.AutoscalerMin, "1")
			l.wantLabel(service, labelname.AutoscalerMax, "3")
			l.wantLabel(service, labelname.AutoscalerGoneUntil, "")
		}
		l.wantLabel("prod/db:log", labelname.AutoscalerTargets, test.targets)
		require.NoError(t, autoscalers.Delete(t.Context(), name, metav1.DeleteOptions{}))
		l.wantLabel("prod/db", labelname.AutoscalerGoneUntil, time.Now().AddDate(0, 0, 8).UTC().Format(time.DateOnly))
		l.wantLabel("prod/db", labelname.Autoscaler, name)
	}
}

// addAutoscalerOf adds one for a custom resource.
func (l *lab) addAutoscalerOf(kind, name string, by corev1.ResourceName) {
	hpa := &autoscalingv2.HorizontalPodAutoscaler{ObjectMeta: metav1.ObjectMeta{Name: name}}
	target := autoscalingv2.MetricTarget{Type: autoscalingv2.UtilizationMetricType, AverageUtilization: new(int32(70))}
	hpa.Spec.Metrics = []autoscalingv2.MetricSpec{{Type: "Resource", Resource: &autoscalingv2.ResourceMetricSource{Name: by, Target: target}}}
	hpa.Spec.MinReplicas, hpa.Spec.MaxReplicas = new(int32(12)), 20
	hpa.Spec.ScaleTargetRef = autoscalingv2.CrossVersionObjectReference{APIVersion: "example.com/v1", Kind: kind, Name: name}
	_, err := l.Client.AutoscalingV2().HorizontalPodAutoscalers(l.namespace).Create(l.t.Context(), hpa, metav1.CreateOptions{})
	require.NoError(l.t, err)
}

func TestPageCacheUnderAnAutoscalerOnMemoryIsWhatThatReads(t *testing.T) {
	t.Parallel()
	for by, cache := range map[corev1.ResourceName]float64{"memory": 2 * mib, "cpu": 50 * mib} {
		l := newLab(t)
		l.addPlacedPod("db-0", func(p *corev1.Pod) { // The pods of this kind have no data.
			p.OwnerReferences[0].Kind, p.OwnerReferences[0].Name, p.Spec.Containers[0].Name = "ReplicaSet", "db", "db"
		})
		l.addAutoscalerOf("ReplicaSet", "db", by)
		l.setStates(running("a", hourAgo))
		l.start()
		l.wantLabel("prod/db", labelname.AutoscaledBy, string(by))
		l.measure(in(0), allSeries(map[string]float64{
			"memory_working_set_bytes": 3 * mib, "memory_total_active_file_bytes": 2 * mib, "memory_usage_bytes": 51 * mib,
		}))
		l.wantSamples("prod/db", model.MetricPageCache, cache)
	}
}
