package chart

import (
	"os"
	"regexp"
	"strings"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
)

// Nobody runs the Job of the migrations here, so it does not complete, as when ClickHouse is down.
func TestHoldInTheManualNeedsNoClickHouse(t *testing.T) {
	r := newRelease(t)
	r.install("--no-hooks", "clickhouse.addresses={"+loopback(freePort())+"},server.replicas=2,agent.namespaces={"+r.Namespace(t)+"}")
	before, hold := r.deployments(), r.file("hold: true\n")

	require.ErrorContains(t, r.tryInstall("--reuse-values", "--set-file=policy="+hold, "policyCheck.enabled=false", "--timeout=2s"), "pre-upgrade")
	require.NotContains(t, r.policy(), "hold: true")

	page, err := os.ReadFile("../../../docs/start/kubernetes.md")
	require.NoError(t, err)
	command := regexp.MustCompile(`(?m)^ +helm (upgrade .*--no-hooks.*)$`).FindStringSubmatch(string(page))
	require.NotNil(t, command)
	local := strings.NewReplacer("deploy/helm/tidemark", chart, "-n tidemark", "", "policy.yaml", hold)
	r.run("helm", strings.Fields(local.Replace(command[1]))...)
	assert.Contains(t, r.policy(), "hold: true")
	for name, deployment := range r.deployments() {
		assert.Equal(t, before[name].Spec.Template, deployment.Spec.Template, "%s is restarted, and may not start without ClickHouse", name)
	}
}
