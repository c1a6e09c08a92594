package chart

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/labels"
	"k8s.io/apimachinery/pkg/util/intstr"
)

func TestAgentRunsTwiceWhereThatWorks(t *testing.T) {
	r := newRelease(t)
	for values, runsTwice := range map[string]bool{
		"agent.replicas=null":                false,
		"agent.dryRun=false":                 true,
		"affinity.nodeAffinity.any=rule":     true,
		"agent.replicas=1":                   false,
		"agent.dryRun=true,agent.replicas=2": false,
		"agent.webhook.enabled=false":        false,
		"hostNetwork=true":                   false,
		"hostNetwork=true,agent.replicas=2":  true,
		"rbac.create=false":                  false,
		"rbac.create=false,agent.replicas=2": true,
	} {
		rendered := r.run("helm", "template", chart, "--show-only=templates/agent.yaml", "--set=image.repository=tidemark,agent.namespaces={prod},"+values)
		for _, part := range []string{"replicas: 2", "kind: PodDisruptionBudget", "podAntiAffinity"} {
			assert.Equal(t, runsTwice, strings.Contains(rendered, part), "%s with %s", part, values)
		}
		if values == "rbac.create=false" {
			assert.NotContains(t, rendered, "--agent-lease", "the roles of earlier releases lack it")
		}
	}
}

func TestNoBudgetBlocksTheDrainOfTheOnlyNode(t *testing.T) {
	r := newRelease(t)
	r.install("--no-hooks", "agent.namespaces={"+r.Namespace(t)+"}")
	assert.EqualValues(t, 1, *r.deployments()["tidemark-agent"].Spec.Replicas)
	assert.Empty(t, r.kubectl("get", "poddisruptionbudgets", "-o=name"))
	assert.Contains(t, r.run("helm", "get", "notes", r.name), "agent.replicas=2")
}

// Kubernetes scales the old ReplicaSet to the new number of replicas before it begins a rollout.
func TestUpgradeKeepsNoSecondAgentWithoutALease(t *testing.T) {
	r := newRelease(t)
	released := filepath.SplitList(os.Getenv("TIDEMARK_RELEASES"))[4] // 0.5.0
	r.run("helm", "install", r.name, filepath.Join(released, "deploy/helm/tidemark"), "--no-hooks",
		"--set=image.repository=tidemark,agent.namespaces={"+r.Namespace(t)+"}")
	kubelet := r.RunPods(t, r.namespace)
	r.kubectl("rollout", "status", "deployment/tidemark-agent", "--timeout=3m")
	kubelet.SetRoom(1) // No further pod starts, so the rollout stays at its first step.
	r.install("--no-hooks", "--reuse-values", "agent.replicas=2")

	var awaited labels.Selector
	for _, arg := range r.deployments()["tidemark-agent"].Spec.Template.Spec.Containers[0].Args {
		if text, ok := strings.CutPrefix(arg, "--wait-for-pods="); ok {
			var err error
			awaited, err = labels.Parse(text)
			require.NoError(t, err)
		}
	}
	r.eventually(func(c *assert.CollectT) {
		sets, err := r.Client.AppsV1().ReplicaSets(r.namespace).List(t.Context(), metav1.ListOptions{LabelSelector: "app.kubernetes.io/component=agent"})
		require.NoError(c, err)
		replicas := map[bool]int32{}
		for _, set := range sets.Items {
			replicas[awaited.Matches(labels.Set(set.Spec.Template.Labels))] += *set.Spec.Replicas
		}
		assert.Equal(c, map[bool]int32{true: 1, false: 1}, replicas, "one new pod waits for one old pod")
	})
}

// testTwoAgents has the API server call only the standby.
func testTwoAgents(t *testing.T, r *release, db *workload) {
	r.install(db.sourceValues, "agent.replicas=2,agent.namespaces={"+db.namespace+"}", webhookValues())
	server, first := r.start("tidemark"), r.start("tidemark-agent")
	r.install("--no-hooks", "--reuse-values", webhookValues())
	second := r.start("tidemark-agent")
	holder := func() string {
		return r.kubectl("get", "lease", "tidemark-agent.election", "-o=jsonpath={.spec.holderIdentity}")
	}
	metrics := func(p *pod) string { return get(t, nil, "http://"+p.address(intstr.FromString("metrics"))+"/metrics") }
	const admittedNone = `tidemark_agent_pod_actions_total{action="admit"} 0`

	db.awaitRescue()
	db.awaitWebhook()
	assert.Equal(t, first.address(intstr.FromString("admission")), holder())
	assert.NotContains(t, metrics(first), admittedNone, "the standby forwards")
	assert.NotRegexp(t, `tidemark_agent_attempts_total\S+ [1-9]`, metrics(second))

	first.stop()
	assert.NotEqual(t, first.address(intstr.FromString("admission")), holder(), "it has released the Lease")
	db.awaitWebhook()
	r.eventually(func(t *assert.CollectT) { assert.Equal(t, second.address(intstr.FromString("admission")), holder()) })

	// Without its rights, it names them.
	r.kubectl("delete", "rolebinding", "tidemark-standby."+r.namespace)
	r.eventually(func(t *assert.CollectT) {
		_, err := output(server.command(server.Spec.Containers[0], "status"))
		assert.ErrorContains(t, err, "get, create and update on leases")
	})
}
