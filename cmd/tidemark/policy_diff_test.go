package main

import (
	"net"
	"os"
	"path/filepath"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/tidemark-project/tidemark/internal/model"
	"github.com/tidemark-project/tidemark/internal/testenv"
	"github.com/tidemark-project/tidemark/internal/testenv/stacktest"
	"github.com/tidemark-project/tidemark/recommender"
	"github.com/tidemark-project/tidemark/recommender/size"
	"github.com/tidemark-project/tidemark/server"
)

func TestPolicyDiffSaysWhatItComparesWith(t *testing.T) {
	testenv.Slow(t)
	file := writePolicy(t, "defaults: {min: {cpu: 4}}")
	stack := stacktest.Start(t, server.Config{Policy: file})
	require.NoError(t, stack.DB.SaveSizes(t.Context(), []model.Service{
		{Name: "prod/db", Size: size.Size{CPUMillis: 1000, MemoryBytes: 1 << 30, Replicas: 1}},
	}))
	diff := func(address string, more ...string) string {
		db := stack.ClickHouse
		status, stdout, stderr := command(t, append([]string{
			"policy", "diff", file, "--server", address, "--clickhouse-addr", db.Addr, "--clickhouse-database", db.Database,
			"--clickhouse-user", db.Username, "--clickhouse-password", db.Password,
		}, more...)...)
		require.Zero(t, status, stderr)
		return stderr + stdout
	}
	require.Contains(t, diff(stack.Addr), "with the policy of the server at "+stack.Addr+".\nThe policy of 0 of 1 ")
	require.Contains(t, diff(stack.Addr, "-o", "json"), `"baseline":"the policy of the server`)
	hostile := filepath.Join(t.TempDir(), "a\u009b.yaml")
	require.NoError(t, os.WriteFile(hostile, []byte("defaults: {}"), 0o600))
	require.Contains(t, diff(stack.Addr, "-o", "json", "--policy", hostile), `a\u009b.yaml"`)
	other := writePolicy(t, "defaults: {min: {cpu: 8}}")
	require.Contains(t, diff(stack.Addr, "--policy", other), other+".\nThe policy of 1 of 1 services differs: 1 would get smaller")

	bare := stacktest.Start(t, server.Config{})
	require.NoError(t, bare.DB.SaveSizes(t.Context(), []model.Service{{Name: "prod/db", Size: size.Size{CPUMillis: 1000, MemoryBytes: 1 << 30, Replicas: 1}}}))
	stdoutOf(t, "evaluate", "prod/db", "--server", bare.Addr)
	require.Regexp(t, `(?s)which the server at .* uses.* 1 would get larger`, stdoutOf(t, "policy", "diff", file, "--server", bare.Addr), "it needs no ClickHouse")

	listener, err := net.Listen("tcp", "127.0.0.1:0")
	require.NoError(t, err)
	require.NoError(t, listener.Close())
	require.Regexp(t, `(?s)cannot read the server's policy.*with the built-in policy.* 1 would get larger`, diff(listener.Addr().String()))
}

func TestPolicyCommandsKnowTheDefaultMode(t *testing.T) {
	testenv.Slow(t)
	stack := stacktest.Start(t, server.Config{DefaultMode: recommender.ModeObserveOnly})
	require.NoError(t, stack.DB.SaveSizes(t.Context(), []model.Service{{Name: "prod/db", Size: size.Size{CPUMillis: 1000, MemoryBytes: 1 << 30, Replicas: 1}}}))
	stdoutOf(t, "evaluate", "prod/db", "--server", stack.Addr)
	withoutMode := writePolicy(t, "policies: [{name: db, services: prod/db, min: {cpu: 4}}]")
	withMode := writePolicy(t, "policies: [{name: db, services: prod/db, min: {cpu: 4}, mode: up-only}]")

	require.Contains(t, stdoutOf(t, "policy", "diff", withoutMode, "--server", stack.Addr), " 0 would get larger")
	require.Contains(t, stdoutOf(t, "policy", "diff", withMode, "--server", stack.Addr), " 1 would get larger")
	require.Contains(t, stdoutOf(t, "policy", "diff", withoutMode, "--server", stack.Addr, "--default-mode=enforce"), " 1 would get larger")

	require.Regexp(t, `mode.cpu +built in +enforce`, stdoutOf(t, "policy", "explain", "prod/db", "--policy", withoutMode))
	require.Regexp(t, `mode.cpu +built in +observe-only`, stdoutOf(t, "policy", "explain", "prod/db", "--policy", withoutMode, "--default-mode=observe-only"))

	status, _, stderr := command(t, "policy", "check", "--default-mode=observe-only", withoutMode, withMode)
	require.Zero(t, status)
	require.Contains(t, stderr, withoutMode+`: warning: line 1: policies[0].name: it has no mode, so its services get the default mode "observe-only"`)
	require.NotContains(t, stderr, withMode)
}
