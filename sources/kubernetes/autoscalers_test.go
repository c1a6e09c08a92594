package kubernetes_test

import (
	"testing"

	"github.com/stretchr/testify/require"
	autoscalingv2 "k8s.io/api/autoscaling/v2"
	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/resource"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/tidemark-project/tidemark/internal/labelname"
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
	}{
		"no-metrics": {nil, "cpu", "cpu"},
		"value":      {[]autoscalingv2.MetricSpec{ofPod("cpu", value)}, "", ""},
		"container":  {[]autoscalingv2.MetricSpec{ofPod("memory", utilization), ofSidecar}, "memory", "cpu,memory"},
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
			l.wantLabel(service, labelname.AutoscalerCPUPercent, map[string]string{"cpu": "80", "cpu,memory": "70"}[by])
		}
		require.NoError(t, autoscalers.Delete(t.Context(), name, metav1.DeleteOptions{}))
		l.wantLabel("prod/db", labelname.Autoscaler, "")
	}
}
