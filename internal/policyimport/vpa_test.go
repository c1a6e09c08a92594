package policyimport_test

import (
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

	main := set.For("prod/orders-db", nil)
	require.Equal(t, size.Size{CPUMillis: 250, MemoryBytes: 1e9}, main.Min)
	require.Equal(t, size.Size{CPUMillis: 4000, MemoryBytes: 28 << 30}, main.Max)
	require.Equal(t, []any{recommender.LimitsKeep, recommender.DisruptionRestart, recommender.ModeEnforce}, []any{main.Limits, main.Disruption, main.Modes.CPU})

	proxy := set.ForSidecar("prod/orders-db", "istio-proxy", nil)
	require.Equal(t, recommender.Modes{CPU: recommender.ModeOff, Memory: recommender.ModeOff, Replicas: recommender.ModeOff}, proxy.Modes)
	other := set.ForSidecar("prod/orders-db", "backup", nil)
	require.Equal(t, []any{recommender.ModeOff, recommender.ModeEnforce, recommender.LimitsRatio}, []any{other.Modes.CPU, other.Modes.Memory, other.Limits})
	require.EqualValues(t, 100<<20, other.Max.MemoryBytes)

	require.Equal(t, recommender.ModeObserveOnly, set.For("test/web", nil).Modes.Memory)
	require.Equal(t, recommender.ModeObserveOnly, set.ForSidecar("test/web", "proxy", nil).Modes.Memory)
	require.Equal(t, recommender.ModeObserveOnly, set.For("prod/without-one", nil).Modes.Memory)
	for _, named := range []string{"recommenders", "nvidia.com/gpu", "RequestsOnly", `settings for "db"`} {
		require.Contains(t, strings.Join(notes, "\n"), named)
	}
}

func TestMainContainerNeverGetsTheSettingsOfAGuess(t *testing.T) {
	const small = "maxAllowed: {cpu: 100m, memory: 128Mi}"
	for containers, want := range map[string]recommender.Mode{
		"{containerName: log-shipper, " + small + "}":                             recommender.ModeObserveOnly,
		"{containerName: server, mode: Off}":                                      recommender.ModeObserveOnly,
		"{containerName: server}, {containerName: '*', " + small + "}":            recommender.ModeObserveOnly,
		"{containerName: proxy, " + small + "}, {containerName: web}":             recommender.ModeObserveOnly,
		"{containerName: log-shipper, " + small + "}, {containerName: web}":       recommender.ModeEnforce,
		"{containerName: istio-proxy, " + small + "}":                             recommender.ModeEnforce,
		"{containerName: '*', minAllowed: {memory: 4Gi}, maxAllowed: {cpu: 200}}": recommender.ModeEnforce,
	} {
		set, notes, err := convert(`{kind: VerticalPodAutoscaler, metadata: {name: a},
  spec: {targetRef: {name: web-proxy}, resourcePolicy: {containerPolicies: [` + containers + "]}}}")
		require.NoError(t, err, containers)
		main := set.For("test/web-proxy", nil)
		require.Equal(t, []any{want, want}, []any{main.Modes.CPU, main.Modes.Memory}, containers)
		require.Greater(t, main.Max.CPUMillis, int64(100), containers)
		require.Equal(t, want == recommender.ModeObserveOnly, strings.Contains(strings.Join(notes, "\n"), "only observes"), containers)
	}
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
	require.Equal(t, recommender.StartupBoost{CPUMillis: 500, Duration: 10 * time.Second}, set.For("test/web", nil).StartupBoost)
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
