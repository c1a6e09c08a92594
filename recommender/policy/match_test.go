package policy_test

import (
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/tidemark-project/tidemark/recommender/policy"
)

func TestPolicyIsUncertainOnlyIfAnEarlierOneMayBeMeant(t *testing.T) {
	set, err := policy.Parse("policy.yaml", []byte(`
policies:
  - {name: first, services: ["us/prod/*", "*/legacy", shop/cart]}
  - {name: gold, services: "shop/*", labels: {tier: gold, team: a}}
  - {name: prod, services: "prod/*"}
  - {name: proxies, containers: proxy, labels: {mesh: "*", team: a}}
`), "")
	require.NoError(t, err)
	require.Equal(t, []string{"mesh", "team", "tier"}, set.LabelNames())
	for _, test := range []struct {
		service, container string
		labels             map[string]string
		missing            bool
		want               string
	}{
		{service: "shop/db"},
		{service: "test/db", missing: true},
		{service: "shop/cart", missing: true},
		{service: "shop/db", missing: true, labels: map[string]string{"team": "b"}},
		{service: "shop/db", missing: true, labels: map[string]string{"team": "a", "tier": "gold"}},
		{service: "shop/db", missing: true, labels: map[string]string{"team": "a"}, want: `policy gold selects by the label "tier"`},
		{service: "shop/db", container: "logs", missing: true, want: "policy gold"},
		{service: "test/db", container: "logs", missing: true},
		{service: "test/db", container: "proxy", missing: true, want: "policy proxies"},
		{service: "us/prod/db"},
		{service: "eu/test/db"},
		{service: "eu/shop/db"},
		{service: "legacy"},
		{service: "eu/prod/db", want: `its pattern "prod/*"`},
		{service: "eu/prod/db", container: "logs", want: `its pattern "prod/*"`},
		{service: "prod-db", want: `such as "*/prod-db"`},
	} {
		err := set.Uncertain(test.service, test.container, test.labels, test.missing)
		if test.want == "" {
			require.NoError(t, err, "%+v", test)
		} else {
			require.ErrorContains(t, err, test.want, "%+v", test)
		}
		require.NoError(t, policy.Default().Uncertain(test.service, test.container, test.labels, test.missing))
	}
}

func TestLabelAlsoMatchesUnderItsPrometheusName(t *testing.T) {
	set, err := policy.Parse("policy.yaml", []byte("policies: [{name: db, labels: {app.kubernetes.io/name: db}}]"), "")
	require.NoError(t, err)
	require.Equal(t, []string{"app.kubernetes.io/name", "app_kubernetes_io_name"}, set.LabelNames())
	for _, name := range set.LabelNames() {
		require.Equal(t, "db", set.ForMain("a/b", "", map[string]string{name: "db"}).Name)
	}
}
