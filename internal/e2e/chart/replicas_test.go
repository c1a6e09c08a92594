package chart

import (
	"strings"
	"testing"

	"github.com/stretchr/testify/assert"
	"k8s.io/apimachinery/pkg/util/intstr"
)

func TestAgentRunsTwiceWhereThatWorks(t *testing.T) {
	r := newRelease(t)
	for values, runsTwice := range map[string]bool{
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
			assert.NotContains(t, rendered, "--agent-lease", "roles that are not the chart's may lack it")
		}
	}
}

func TestWebhookCanBeLimitedToTheAPIServers(t *testing.T) {
	r := newRelease(t)
	policies := func(values ...string) string {
		r.install(append(values, "--no-hooks", "agent.namespaces={"+r.Namespace(t)+"}")...)
		return r.kubectl("get", "networkpolicies", "-o=jsonpath={.items[*].spec.ingress[0]}")
	}
	assert.Empty(t, policies())
	rule := policies("agent.webhook.allowFrom[0].ipBlock.cidr=192.0.2.0/28")
	for _, part := range []string{`"port":"admission"`, `"cidr":"192.0.2.0/28"`, `"app.kubernetes.io/component":"agent"`} {
		assert.Contains(t, rule, part)
	}
}

func TestNoBudgetBlocksTheDrainOfTheOnlyNode(t *testing.T) {
	r := newRelease(t)
	r.install("--no-hooks", "agent.namespaces={"+r.Namespace(t)+"}")
	assert.EqualValues(t, 1, *r.deployments()["tidemark-agent"].Spec.Replicas)
	assert.Empty(t, r.kubectl("get", "poddisruptionbudgets", "-o=name"))
	assert.Contains(t, r.run("helm", "get", "notes", r.name), "agent.replicas=2")
}

// testTwoAgents has the API server call only the standby.
func testTwoAgents(t *testing.T, r *release, db *workload) {
	r.install(db.sourceValues, db.agentValues, "agent.replicas=2")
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
