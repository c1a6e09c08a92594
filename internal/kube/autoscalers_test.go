package kube_test

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	autoscalingv2 "k8s.io/api/autoscaling/v2"
	"sigs.k8s.io/yaml"

	"github.com/tidemark-project/tidemark/internal/kube"
	"github.com/tidemark-project/tidemark/recommender/labelname"
)

func labelsOfAutoscaler(t *testing.T, manifest string) map[string]string {
	t.Helper()
	var hpa autoscalingv2.HorizontalPodAutoscaler
	require.NoError(t, yaml.UnmarshalStrict([]byte(manifest), &hpa))
	return kube.AutoscalerLabels([]kube.Autoscaler{kube.ReadAutoscaler(&hpa)}, "app", nil)
}

func TestAutoscalerIsReadAsItsControllerReadsIt(t *testing.T) {
	const (
		cpu    = "{resource: {name: cpu, target: {averageUtilization: 70}}}"
		memory = "{resource: {name: memory, target: {averageValue: 1Ki}}}"
		keda   = "metadata: {ownerReferences: [{kind: ScaledObject, name: queue, controller: true}]}\n"
	)
	external := func(name string) string { return "{external: {metric: {name: " + name + "}}}" }
	for manifest, want := range map[string][3]string{ // what it scales by, its targets, and the place of CPU
		"spec: {metrics: [" + memory + ", " + cpu + "]}":                                                 {"cpu", "cpu-percent=70,memory=1024", "1"},
		"spec: {metrics: [{resource: {name: cpu, target: {averageUtilization: 70, averageValue: 1}}}]}":  {"", "cpu=1000"},
		"spec: {metrics: [{containerResource: {name: cpu, container: log, target: {averageValue: 1}}}]}": {"", "other"},
		"spec: {metrics: [" + cpu + "], behavior: {scaleUp: {tolerance: '0.25'}}}":                       {"cpu", "cpu-percent=70,tolerance=25"},
		"spec: {metrics: [" + cpu + "], behavior: {scaleDown: {selectPolicy: Disabled}}}":                {"cpu"},
		keda + "spec: {metrics: [" + external("s0-a") + ", " + external("s2-b") + ", " + cpu + "]}":      {"cpu", "cpu-percent=70,other", "1"},
	} {
		labels := labelsOfAutoscaler(t, manifest)
		require.Equal(t, want, [3]string{labels[labelname.AutoscaledBy], labels[labelname.AutoscalerTargets], labels[labelname.AutoscalerCPUIndex]}, manifest)
	}
}

func TestDeletedAutoscalerCountsForAWhileIfARequestHasToSuitIt(t *testing.T) {
	onCPU := labelsOfAutoscaler(t, "{metadata: {name: a}, spec: {metrics: [{resource: {name: cpu, target: {averageUtilization: 70}}}]}}")
	gone := kube.AutoscalerLabels(nil, "app", onCPU)
	want := labelname.ReadAutoscaler(onCPU)
	want.Gone = true
	require.Equal(t, want, labelname.ReadAutoscaler(gone))
	require.Equal(t, gone, kube.AutoscalerLabels(nil, "app", gone))

	gone[labelname.AutoscalerGoneUntil] = time.Now().AddDate(0, 0, -1).Format(time.DateOnly)
	require.Empty(t, kube.AutoscalerLabels(nil, "app", gone))
	require.Empty(t, kube.AutoscalerLabels(nil, "app", labelsOfAutoscaler(t, "{metadata: {name: a}, spec: {metrics: [{type: Pods}]}}")))
}
