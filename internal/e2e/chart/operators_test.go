package chart

import (
	"slices"
	"strings"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/util/sets"

	"github.com/tidemark-project/tidemark/internal/kube/operator"
)

func TestAgentGetsRightsOnlyForTheOperatorsThatAreEnabled(t *testing.T) {
	r := newRelease(t)
	prod := r.Namespace(t)
	rules := func(values ...string) sets.Set[string] {
		r.install(append(values, "agent.namespaces={"+prod+"}")...)
		roles, err := r.Client.RbacV1().Roles(prod).List(t.Context(), metav1.ListOptions{})
		require.NoError(t, err)
		require.Len(t, roles.Items, 1)
		all := sets.New[string]()
		for _, rule := range roles.Items[0].Rules {
			all.Insert(strings.Join(slices.Concat(rule.Resources, rule.APIGroups), ".") + ": " + strings.Join(rule.Verbs, " "))
		}
		return all
	}
	without := rules()
	for _, name := range operator.Names() {
		kind, err := operator.Load(name)
		require.NoError(t, err)
		want := []string{kind.String() + ": get patch"}
		if kind.Workload != nil {
			want = append(want, kind.Workload.String()+": get")
		}
		assert.ElementsMatch(t, want, rules("agent.operators={"+name+"}").Difference(without).UnsortedList())
	}
}

func TestAgentReadsTheDescriptionOfACustomOperator(t *testing.T) {
	r := newRelease(t)
	prod := r.Namespace(t)
	onlyOwnPods := "sources.kubernetes.namespaces={" + prod + "}" // It would fail to scrape the kubelet of the other tests.
	r.install(onlyOwnPods, "agent.namespaces={"+prod+"}", "agent.operators={tidb}", "agent.webhook.enabled=false", "--values="+r.file(`
agent:
  customOperators:
    cache:
      group: example.com
      versions: [v1]
      kind: Cache
      plural: caches
      paused: {"metadata.annotations[example.com/paused]": "on"}
      parts: [{resources: "spec.containers[name=$container].resources"}]
`))
	server := r.start("tidemark")
	r.start("tidemark-agent")
	assert.Subset(t, r.rights("tidemark-agent", prod), []string{"caches: get patch", "tidbclusters: get patch"})
	assert.Subset(t, r.rights("tidemark", prod), []string{"caches: list watch", "rollouts: list watch"})
	server.await("the cluster does not serve caches.example.com", "status")
	server.await("--operator tidb", "status")

	before := r.deployments()["tidemark-agent"].Spec.Template
	r.install("--reuse-values", "agent.customOperators.cache.annotate=true")
	assert.NotEqual(t, before, r.deployments()["tidemark-agent"].Spec.Template, "the agent restarts")
}
