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
	const policy = "hold: false\ndefaults: {mode: enforce}"
	r.install("--no-hooks", "--set-file=policy="+r.file(policy), "clickhouse.addresses={"+loopback(freePort())+"},server.replicas=2,agent.namespaces={"+r.Namespace(t)+"}")
	before := r.deployments()
	isHeld := func() bool { return r.kubectl("get", "configmap", "tidemark", "-o=jsonpath={.data.hold}") != "" }

	require.ErrorContains(t, r.tryInstall("--reuse-values", "hold=true", "--timeout=2s"), "pre-upgrade")
	require.False(t, isHeld())

	page, err := os.ReadFile("../../../docs/start/kubernetes.md")
	require.NoError(t, err)
	command := regexp.MustCompile(`(?m)^ +helm (upgrade .*--no-hooks.*)$`).FindStringSubmatch(string(page))
	require.NotNil(t, command)
	local := strings.NewReplacer("deploy/helm/tidemark", chart, "-n tidemark", "")
	r.run("helm", strings.Fields(local.Replace(command[1]))...)
	assert.True(t, isHeld())
	assert.Equal(t, policy, r.policy())
	for name, deployment := range r.deployments() {
		assert.Equal(t, before[name].Spec.Template, deployment.Spec.Template, "%s is restarted, and may not start without ClickHouse", name)
	}
}
