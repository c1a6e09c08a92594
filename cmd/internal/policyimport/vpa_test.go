package policyimport_test

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/tidemark-project/tidemark/recommender"
	"github.com/tidemark-project/tidemark/recommender/size"
)

const autoscalers = `
kind: VerticalPodAutoscalerList
items:
- metadata: {name: orders-vpa, namespace: prod}
  spec:
    targetRef: {apiVersion: apps/v1, kind: StatefulSet, name: orders-db}
    updatePolicy: {updateMode: InPlaceOrRecreate, minReplicas: 1}
    recommenders: [{name: frugal}]
    resourcePolicy:
      containerPolicies:
      - {containerName: istio-proxy, mode: Off}
      - containerName: db
        minAllowed: {cpu: 0.25, memory: 1G}
        maxAllowed: {cpu: 4, memory: 28Gi, nvidia.com/gpu: 1}
        controlledValues: RequestsOnly
      - {containerName: "*", controlledResources: [memory], minAllowed: {memory: 100Mi}, maxAllowed: {cpu: 5m, memory: 100Mi}}
---
kind: VerticalPodAutoscaler
metadata: {name: web}
spec: {targetRef: {kind: Deployment, name: web}, updatePolicy: {updateMode: "Off"}}
`

func TestVerticalPodAutoscalersKeepTheirMeaning(t *testing.T) {
	set, notes, err := convert(autoscalers)
	require.NoError(t, err)

	main := set.ForMain("prod/orders-db", "db", nil)
	require.Equal(t, size.Size{CPUMillis: 250, MemoryBytes: 1e9}, main.Min)
	require.Equal(t, size.Size{CPUMillis: 4000, MemoryBytes: 28 << 30}, main.Max)
	require.Equal(t, []any{recommender.LimitsKeep, recommender.DisruptionRestart, recommender.ModeEnforce}, []any{main.Limits, main.Disruption, main.Modes.CPU})

	proxy := set.ForSidecar("prod/orders-db", "istio-proxy", nil)
	require.Equal(t, recommender.Modes{CPU: recommender.ModeOff, Memory: recommender.ModeOff, Replicas: recommender.ModeOff}, proxy.Modes)
	other := set.ForSidecar("prod/orders-db", "backup", nil)
	require.Equal(t, []any{recommender.ModeOff, recommender.ModeEnforce, recommender.LimitsRatio}, []any{other.Modes.CPU, other.Modes.Memory, other.Limits})
	require.EqualValues(t, 100<<20, other.Max.MemoryBytes)

	require.Equal(t, recommender.ModeObserveOnly, set.ForMain("test/web", "", nil).Modes.Memory)
	require.Equal(t, recommender.ModeObserveOnly, set.ForSidecar("test/web", "proxy", nil).Modes.Memory)
	require.Equal(t, recommender.ModeObserveOnly, set.ForMain("prod/without-one", "", nil).Modes.Memory)
	for _, named := range []string{"recommenders", "nvidia.com/gpu", "RequestsOnly"} {
		require.Contains(t, strings.Join(notes, "\n"), named)
	}
}

func TestContainerGetsItsOwnSettingsWhetherItIsTheMainOneOrNot(t *testing.T) {
	set, notes, err := convert(`{kind: VerticalPodAutoscaler, metadata: {name: a}, spec: {targetRef: {name: backups}, resourcePolicy: {containerPolicies: [
  {containerName: "*", maxAllowed: {memory: 8Gi}}, {containerName: manager, maxAllowed: {memory: 2Gi}}, {containerName: logs, mode: Off}]}}}`)
	require.NoError(t, err)
	require.Empty(t, notes)
	for _, find := range []func(service, container string, labels map[string]string) *recommender.Policy{set.ForMain, set.ForSidecar} {
		require.EqualValues(t, 2<<30, find("test/backups", "manager", nil).Max.MemoryBytes)
		require.EqualValues(t, 8<<30, find("test/backups", "server", nil).Max.MemoryBytes)
		require.Equal(t, recommender.ModeEnforce, find("test/backups", "manager", nil).Modes.Memory)
		require.Equal(t, recommender.ModeOff, find("test/backups", "logs", nil).Modes.Memory)
	}
	require.NoError(t, set.UncertainMain("test/backups", "server", nil, false))
	require.ErrorContains(t, set.UncertainMain("test/backups", "", nil, false), "if its main container is manager or logs")
}

func TestAutoscalersOfAWholeClusterAreImported(t *testing.T) {
	for name, test := range map[string]struct {
		count, policies int
		memory          func(i int) int
	}{
		"equal ones share policies": {2500, 3, func(int) int { return 512 }},
		"all differ":                {900, 900, func(i int) int { return 512 + i }},
	} {
		var text strings.Builder
		service := func(i int) string { return fmt.Sprintf("%s-%d", strings.Repeat("long", 15), i) }
		for i := range test.count {
			fmt.Fprintf(&text, `{kind: VerticalPodAutoscaler, metadata: {name: a}, spec: {targetRef: {name: %s}, updatePolicy: {updateMode: Initial},
  resourcePolicy: {containerPolicies: [{containerName: "*", minAllowed: {memory: %dMi}}]}}}`+"\n---\n", service(i), test.memory(i))
		}
		set, notes, err := convert(text.String())
		require.NoError(t, err, name)
		require.Len(t, notes, 1, name)
		require.Len(t, set.List(), test.policies+2, "%s: beside those for the other workloads and the defaults", name)
		for i := range test.count {
			require.EqualValues(t, test.memory(i)<<20, set.ForMain("test/"+service(i), "app", nil).Min.MemoryBytes, name)
		}
	}
}

func TestTargetThatIsACustomResourceIsMappedOrNamed(t *testing.T) {
	const autoscaler = `{kind: VerticalPodAutoscaler, metadata: {name: a, annotations: {%s}},
  spec: {targetRef: {apiVersion: monitoring.coreos.com/v1, kind: Prometheus, name: main}}}`
	_, notes, err := convert(fmt.Sprintf(autoscaler, ""))
	require.NoError(t, err)
	require.Contains(t, strings.Join(notes, "\n"), `test/main: the target is the custom resource "Prometheus"`)

	set, notes, err := convert(fmt.Sprintf(autoscaler, "tidemark.dev/workload: StatefulSet/prometheus-main"))
	require.NoError(t, err)
	require.Empty(t, notes)
	require.Equal(t, recommender.ModeEnforce, set.ForMain("test/prometheus-main", "prometheus", nil).Modes.Memory)

	_, _, err = convert(fmt.Sprintf(autoscaler, "tidemark.dev/workload: prometheus-main"))
	require.ErrorContains(t, err, "write a kind and a name")
}

func TestWrongVerticalPodAutoscalersAreRefused(t *testing.T) {
	for change, want := range map[[2]string]string{
		{"InPlaceOrRecreate", "Sometimes"}:                  `updateMode is "Sometimes"`,
		{"memory: 1G}", "memory: 100G}"}:                    "minAllowed.memory is above maxAllowed.memory",
		{"memory: 1G}", "memory: much}"}:                    "quantities must match",
		{"[memory]", "[disk]"}:                              `controlledResources has "disk"`,
		{"name: orders-db", "name: 'a], b: ['"}:             "write the name of a workload",
		{"containerName: db", "containerName: istio-proxy"}: "two are for",
	} {
		_, _, err := convert(strings.Replace(autoscalers, change[0], change[1], 1))
		require.ErrorContains(t, err, want)
	}
}

func TestStartupBoostOfAContainerReplacesThatOfThePod(t *testing.T) {
	const autoscaler = `{kind: VerticalPodAutoscaler, metadata: {name: a}, spec: {targetRef: {name: web},
  startupBoost: {cpu: {type: Factor, factor: 3}},
  resourcePolicy: {containerPolicies: [
    {containerName: web, startupBoost: {cpu: {type: Quantity, quantity: 500m, durationSeconds: 10}}},
    {containerName: istio-proxy, startupBoost: {cpu: {type: Factor, factor: 1}}}]}}}`
	set, _, err := convert(autoscaler)
	require.NoError(t, err)
	require.Equal(t, recommender.StartupBoost{CPUMillis: 500, Duration: 10 * time.Second}, set.ForMain("test/web", "web", nil).StartupBoost)
	require.Equal(t, recommender.StartupBoost{Factor: 3}, set.ForSidecar("test/web", "logs", nil).StartupBoost)
	require.Zero(t, set.ForSidecar("test/web", "istio-proxy", nil).StartupBoost)

	for want, edit := range map[string][2]string{
		"spec.startupBoost.cpu.factor is 0": {"factor: 3", "factor: 0"},
		"web: startupBoost.cpu.type is":     {"Quantity", "Amount"},
		"web: startupBoost.cpu.quantity is": {"500m", "-1"},
	} {
		_, _, err := convert(strings.Replace(autoscaler, edit[0], edit[1], 1))
		require.ErrorContains(t, err, want)
	}
}
