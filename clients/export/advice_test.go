package export_test

import (
	"fmt"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
	"sigs.k8s.io/kustomize/api/krusty"
	"sigs.k8s.io/kustomize/kyaml/filesys"

	"github.com/tidemark-project/tidemark/clients/export"
	"github.com/tidemark-project/tidemark/recommender/labelname"
)

func advised(t *testing.T, labels map[string]string, advice string) fixedServer {
	t.Helper()
	text := `service: "shop/web" workload {namespace: "shop" kind: "Deployment" name: "web" container: "app"}
		current {cpu_millis: 500} recommended {cpu_millis: 500} ` + advice
	for name, value := range labels {
		text += fmt.Sprintf(" labels {key: %q value: %q}", name, value)
	}
	return serve(t, text)
}

const (
	higherTarget = `advice {kind: "AUTOSCALER_TARGET" present: 30 advised: 70 sentence: "Aim higher."}`
	lowerMinimum = `advice {kind: "AUTOSCALER_MIN" present: 12 advised: 3}`
	averageValue = `advice {kind: "AUTOSCALER_VALUE" present: 30 advised: 450}`
)

func TestAdviceIsAPatchThatChangesNothingElse(t *testing.T) {
	const (
		hpa = `{apiVersion: autoscaling/v2, kind: HorizontalPodAutoscaler, metadata: {name: scaler, namespace: shop}, spec: {minReplicas: %d, metrics: [
			{resource: {name: memory, target: {type: Utilization, averageUtilization: 80}}}, {%s: {name: cpu, target: {%s}}}]}}`
		keda = `{apiVersion: keda.sh/v1alpha1, kind: ScaledObject, metadata: {name: queue, namespace: shop}, spec: {minReplicaCount: %d, triggers: [
			{type: kafka}, {type: cpu, metricType: %s, metadata: {value: "%s"}}]}}`
		timid = "type: Utilization, averageUtilization: 30"
	)
	ofPod := map[string]string{labelname.Autoscaler: "scaler", labelname.AutoscalerTargets: "cpu-percent=30", labelname.AutoscalerCPUIndex: "1"}
	ofContainer := map[string]string{labelname.Autoscaler: "scaler", labelname.AutoscalerTargets: "own-cpu-percent=30", labelname.AutoscalerCPUIndex: "1"}
	ofKEDA := map[string]string{labelname.Autoscaler: "keda-hpa-queue", labelname.AutoscalerOwner: "queue", labelname.AutoscalerCPUIndex: "1"}
	for name, test := range map[string]struct {
		labels                map[string]string
		advice, before, after string
	}{
		"a target and a minimum": {
			ofPod, higherTarget + lowerMinimum, fmt.Sprintf(hpa, 12, "resource", timid), fmt.Sprintf(hpa, 3, "resource", "type: Utilization, averageUtilization: 70"),
		},
		"a value for one container": {
			ofContainer, averageValue, fmt.Sprintf(hpa, 12, "containerResource", timid), fmt.Sprintf(hpa, 12, "containerResource", "type: AverageValue, averageValue: 450m"),
		},
		"a target of KEDA":             {ofKEDA, higherTarget + lowerMinimum, fmt.Sprintf(keda, 12, "Utilization", "30"), fmt.Sprintf(keda, 3, "Utilization", "70")},
		"a value of KEDA":              {ofKEDA, averageValue, fmt.Sprintf(keda, 12, "Utilization", "30"), fmt.Sprintf(keda, 12, "AverageValue", "450m")},
		"the metric is somewhere else": {map[string]string{labelname.Autoscaler: "scaler"}, higherTarget, fmt.Sprintf(hpa, 12, "resource", timid), ""},
	} {
		t.Run(name, func(t *testing.T) {
			var stdout, stderr strings.Builder
			e := export.Export{Stdout: &stdout, Stderr: &stderr}
			require.NoError(t, e.PrintAdvice(t.Context(), advised(t, test.labels, test.advice)))

			files := filesys.MakeFsInMemory()
			for name, content := range map[string]string{
				"kustomization.yaml": "{resources: [scaler.yaml], components: [advice]}", "advice/kustomization.yaml": stdout.String(),
				"scaler.yaml": "---\n" + strings.ReplaceAll(test.before, "\t", " "),
			} {
				require.NoError(t, files.WriteFile("/"+name, []byte(content)))
			}
			built, err := krusty.MakeKustomizer(krusty.MakeDefaultOptions()).Run(files, "/")
			if test.after == "" {
				require.ErrorContains(t, err, "test")
				return
			}
			require.NoError(t, err)
			got, err := built.AsYaml()
			require.NoError(t, err)
			require.YAMLEq(t, strings.ReplaceAll(test.after, "\t", " "), string(got))
		})
	}
}

func TestAdviceIsNeverAmongThePatchesForSizes(t *testing.T) {
	var stdout, stderr strings.Builder
	e := export.Export{All: true, Stdout: &stdout, Stderr: &stderr}
	require.NoError(t, e.PrintPatches(t.Context(), advised(t, map[string]string{labelname.Autoscaler: "scaler"}, higherTarget)))
	require.NotContains(t, stdout.String(), "scaler")
	require.Contains(t, stderr.String(), "autoscaler of shop/web would free more. --format advice")
}
