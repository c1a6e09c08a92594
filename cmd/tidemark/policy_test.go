package main

import (
	"encoding/json"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/tidemark-project/tidemark/internal/model"
	"github.com/tidemark-project/tidemark/internal/testenv/clickhousetest"
	"github.com/tidemark-project/tidemark/recommender/size"
	"github.com/tidemark-project/tidemark/server/whatif"
)

func writePolicy(t *testing.T, content string) string {
	t.Helper()
	file := filepath.Join(t.TempDir(), "fleet.yaml")
	require.NoError(t, os.WriteFile(file, []byte(content), 0o600))
	return file
}

func TestPolicyCheckPrintsEveryProblem(t *testing.T) {
	good := writePolicy(t, "defaults: {mode: off}")
	status, out, _ := command(t, "policy", "check", good)
	require.Equal(t, 0, status)
	require.Equal(t, good+": ok\n", out)

	bad := writePolicy(t, "defaults: {mode: of}\npolicies: [{name: gold}]")
	status, out, _ = command(t, "policy", "check", bad, good)
	require.Equal(t, 1, status)
	require.Contains(t, out, bad+`:1:18: defaults.mode: unknown value "of": did you mean off?`+"\n"+bad+":2:12: policies[0]: selects no service")
	require.Contains(t, out, good+": ok\n")
}

func TestPolicyExplainSaysWhereValuesComeFrom(t *testing.T) {
	file := writePolicy(t, "defaults: {max: {cpu: 8}}\npolicies:\n  - {name: gold, services: prod/*, labels: {tier: gold}, max: {memory: 32Gi}}")
	status, out, stderr := command(t, "policy", "explain", "prod/orders", "--policy", file, "--label", "tier=gold")
	require.Equal(t, 0, status, stderr)
	require.Contains(t, out, "prod/orders has the policy gold.")
	require.Regexp(t, `max\.cpu +defaults, line 1 +8\n`, out)
	require.Regexp(t, `max\.memory +policy, line 3 +32Gi\n`, out)
	require.Regexp(t, `max\.replicas +built in +0\n`, out)

	_, out, _ = command(t, "policy", "explain", "prod/orders", "--policy", file)
	require.Contains(t, out, "prod/orders, without any --label, has the policy default.")
}

func TestPolicyInitPrintsAFileThatCanBeUsed(t *testing.T) {
	_, example, _ := command(t, "policy", "init")
	status, out, _ := command(t, "policy", "check", writePolicy(t, example))
	require.Equal(t, 0, status, out)
}

func TestPolicyDiffShowsWhatWouldChange(t *testing.T) {
	address := clickhousetest.Migrated(t)
	db := address.Connect(t)
	var services []model.Service
	for _, name := range []string{"prod/a", "prod/b", "prod/observed", "test/a", "test/b", "dev/gone"} {
		have := size.Size{CPUMillis: 2000, MemoryBytes: 8 << 30, Replicas: 3}
		if name == "dev/gone" {
			have.Replicas = 0
		}
		services = append(services, model.Service{Name: name, Size: have, Time: time.Now().Add(-time.Hour)})
	}
	require.NoError(t, db.SaveSizes(t.Context(), services))

	// Without usage a service keeps what it has, as far as the bounds allow.
	now := writePolicy(t, "policies: [{name: test, services: test/a, min: {cpu: 4}}]")
	next := writePolicy(t, `policies:
  - {name: observed, services: prod/observed, min: {cpu: 3}, mode: observe-only}
  - {name: prod, services: prod/*, min: {cpu: 3}}`)
	args := []string{
		"policy", "diff", next, "--policy", now, "--clickhouse-addr", address.Addr, "--clickhouse-database", address.Database,
		"--clickhouse-user", address.Username, "--clickhouse-password", address.Password,
	}
	status, out, stderr := command(t, args...)
	require.Equal(t, 0, status, stderr)
	require.True(t, strings.HasPrefix(out, "The policy of 4 of 5 services differs: 1 would get smaller, 2 would get larger, and 1 would keep the same size.\n"), out)
	require.Regexp(t, `CPU \(cores\) +30 +30 +\+0\.0 %\n`, out)
	require.Equal(t, "0.8", inUnit(800, 1000))
	require.Regexp(t, `prod/a +prod +2→3 +8Gi +3\n`, out)
	require.Regexp(t, `test/a +default +4→2 +8Gi +3\n`, out)

	_, out, _ = command(t, append(args, "-o", "json")...)
	var diff whatif.Diff
	require.NoError(t, json.Unmarshal([]byte(out), &diff))
	require.Len(t, diff.Changes, 3)
	require.Equal(t, "test/a", diff.Changes[0].Service, "the largest change comes first")

	_, out, _ = command(t, append(args, "--policy", next)...)
	require.Equal(t, "The policy of 0 of 5 services differs: 0 would get smaller, 0 would get larger, and 0 would keep the same size.\n", out)
}
