package policy_test

import (
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/tidemark-project/tidemark/recommender"
	"github.com/tidemark-project/tidemark/recommender/policy"
)

func TestSidecarFollowsItsWorkloadInModeButNotInSize(t *testing.T) {
	set, err := policy.Parse("policy.yaml", []byte(`
defaults: {min: {cpu: 1, replicas: 2}}
policies:
  - {name: logs, services: prod/*, containers: "log-*", mode: {cpu: enforce}}
  - name: databases
    services: prod/*-db
    rule: stable
    catalogue: [{cpu: 4, memory: 16Gi}]
    mode: {cpu: observe-only}
    disruption: none
    lower_hours: {from: "22:00", to: "06:00"}
    signals: observe-only
  - {name: proxies, containers: [istio-proxy], max: {memory: 1Gi}}
`), "")
	require.NoError(t, err)
	main, builtIn := set.ForMain("prod/orders-db", "", nil), policy.Default().ForMain("", "", nil)
	require.Equal(t, "databases", main.Name)

	for container, want := range map[string]struct {
		name        string
		cpu, memory recommender.Mode
		minCPU      int64
	}{
		"exporter":    {"databases", recommender.ModeObserveOnly, recommender.ModeEnforce, builtIn.Min.CPUMillis},
		"istio-proxy": {"proxies", recommender.ModeObserveOnly, recommender.ModeEnforce, 1000},
		"log-shipper": {"logs", recommender.ModeEnforce, recommender.ModeEnforce, 1000},
	} {
		p := set.ForSidecar("prod/orders-db", container, nil)
		require.Equal(t, want.name, p.Name)
		require.Equal(t, container == "exporter", p.UnnamedSidecar == container, container)
		require.Equal(t, recommender.Modes{CPU: want.cpu, Memory: want.memory, Replicas: recommender.ModeOff}, p.Modes, container)
		require.Equal(t, want.minCPU, p.Min.CPUMillis, container)
		require.Equal(t, builtIn.Rule, p.Rule, container)
		require.Empty(t, p.Catalogue, container)
		require.Equal(t, main.LowerHours, p.LowerHours, container)
		require.Equal(t, main.Signals, p.Signals, container)
		require.Contains(t, set.ExplainSidecar("prod/orders-db", container, nil),
			policy.Value{Field: "disruption", Value: "none", Source: "workload: policy, line 10"})
	}
}

func TestSidecarDoesNoHarmToItsWorkload(t *testing.T) {
	set, err := policy.Parse("policy.yaml", []byte(`
policies:
  - {name: proxies, services: prod/*, containers: proxy, disruption: restart}
  - {name: live, services: prod/live, rule: live}
  - {name: groups, services: prod/groups, rule: threshold, groups: {templates: [{name: small, cpu: 2}]}}
`), "")
	require.NoError(t, err)
	require.Equal(t, recommender.DisruptionRestart, set.ForSidecar("prod/db", "proxy", nil).Disruption)
	require.True(t, set.ForSidecar("prod/live", "proxy", nil).MainFollowsLoad)
	require.Equal(t, recommender.ModeObserveOnly, set.ForSidecar("prod/groups", "proxy", nil).Modes.Memory)
	require.Equal(t, "default", set.ForSidecar("test/db", "proxy", nil).Name, "the policy is for other services")
}

func TestContainersThatMatchNothingAreAnError(t *testing.T) {
	for policies, want := range map[string]string{
		`{name: a, containers: "prod/db:proxy"}`:                   "matches no container",
		`{name: a, containers: "*"}, {name: b, containers: proxy}`: "never applies",
	} {
		_, err := policy.Parse("policy.yaml", []byte("policies: ["+policies+"]"), "")
		require.ErrorContains(t, err, want)
	}
}

func TestSidecarFollowsAPolicyThatSelectsItsMainContainer(t *testing.T) {
	set, err := policy.Parse("policy.yaml", []byte(`
policies:
  - {name: databases, services: prod/*, containers: db, include_main: true, disruption: none, mode: observe-only}
  - {name: queues, services: live/*, containers: queue, include_main: true, rule: live}
`), "")
	require.NoError(t, err)
	for _, test := range []struct {
		service, main string
		disruption    recommender.Disruption
		mode          recommender.Mode
	}{
		{"prod/a", "db", recommender.DisruptionNone, recommender.ModeObserveOnly},
		{"prod/a", "web", recommender.DisruptionRolling, recommender.ModeEnforce},
		{"prod/a", "", recommender.DisruptionNone, recommender.ModeEnforce},
		{"live/a", "queue", recommender.DisruptionRolling, recommender.ModeEnforce},
		{"live/a", "", recommender.DisruptionRolling, recommender.ModeEnforce},
		{"test/a", "", recommender.DisruptionRolling, recommender.ModeEnforce},
	} {
		p := set.ForSidecar(test.service, "exporter", map[string]string{"tidemark.dev/main-container": test.main})
		require.Equal(t, test.disruption, p.Disruption, test)
		require.Equal(t, test.service == "live/a", p.MainFollowsLoad, test)
		require.Equal(t, test.mode, p.Modes.Memory, test)
	}
}
