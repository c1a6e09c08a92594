package main

import (
	"context"
	"io"
	"os"
	"os/signal"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/tidemark-project/tidemark/internal/testenv"
)

// The agent runs a program for a service that was killed, unless it is paused, and the server hears what became of it.
func TestAgentRunsAProgram(t *testing.T) {
	testenv.Slow(t)
	testenv.Concurrent(t)
	server := startServer(t)
	server.Kill("prod/users")
	server.Evaluate(t, "prod/users")
	dir := t.TempDir()
	runs, stopFile := filepath.Join(dir, "runs"), filepath.Join(dir, "stop")
	require.NoError(t, os.WriteFile(stopFile, nil, 0o600))

	log := &output{}
	waitFor := func(text string) {
		t.Helper()
		require.Eventually(t, func() bool { return strings.Contains(log.String(), text) }, 30*time.Second, 10*time.Millisecond, "%s", log)
	}
	ctx, stop := context.WithCancel(t.Context())
	done := make(chan int)
	go func() {
		done <- run(ctx, []string{
			"agent", "exec", "--name=resizer", "--service=prod/users", "--stop-file", stopFile, "--",
			"sh", "-c", `echo "$TIDEMARK_TARGET_SERVICE $1" >>"$0"; echo no quota >&2; exit 77`, runs, "--fast",
		}, io.Discard, log)
	}()
	waitFor("paused: nothing is changed")
	waitFor("following the recommendations")
	if signal.Ignored(syscall.SIGHUP) { // the tests run under nohup
		require.NoError(t, os.Remove(stopFile))
	} else {
		require.NoError(t, syscall.Kill(os.Getpid(), syscall.SIGHUP))
		waitFor("told to pause")
		require.NoError(t, os.Remove(stopFile))
		time.Sleep(2 * time.Second)
		require.NoFileExists(t, runs)
		require.NoError(t, syscall.Kill(os.Getpid(), syscall.SIGHUP))
	}
	// The first target also has less CPU. When it is refused, the server offers the memory alone.
	require.Eventually(t, func() bool { return strings.Count(log.String(), "a change was refused") == 2 }, 30*time.Second, 10*time.Millisecond, "%s", log)
	content, err := os.ReadFile(runs)
	require.NoError(t, err)
	require.Equal(t, "prod/users --fast\nprod/users --fast\n", string(content))
	stop()
	require.Zero(t, <-done)
	_, stdout, _ := command(t, "get", "prod/users", "-o", "json")
	require.Contains(t, stdout, "RESCUE_FIRST")
	require.Contains(t, stdout, "no quota")
	require.Contains(t, stdout, "resizer")
}

func TestAgentsThatCannotWork(t *testing.T) {
	startServer(t)
	for _, test := range []struct {
		args []string
		want string
	}{
		{[]string{"agent", "exec", "--", "no-such-program"}, "executable file not found"},
		{[]string{"agent", "webhook", "localhost:80"}, "is not a URL to post to"},
		{[]string{"agent", "webhook", "http://localhost", "--header=x"}, "has no colon"},
		{[]string{"agent", "webhook", "http://localhost", "--secret-file=/no/such/file"}, "read the secret"},
		{[]string{"agent", "kubernetes", "--workload={name}"}, "write a namespace and a name"},
		{[]string{"agent", "kubernetes", "--namespace=prod/*"}, "is not the name of a namespace"},
		{[]string{"agent", "kubernetes", "--agent-lease=agent"}, "write a namespace and a name"},
		{[]string{"agent", "kubernetes", "--agent-address=[::1]:8443"}, "needs --agent-lease"},
		{[]string{"agent", "kubernetes", "--agent-lease=a/b", "--agent-address=:8443"}, "the pod's own IP address"},
		{[]string{"agent", "kubernetes", "--agent-lease=a/b", "--agent-address=[127.0.0.1]:8443"}, "that all replicas share"},
		{[]string{"agent", "kubernetes", "--largest-node=7910,30Gi"}, "did you mean 7910m?"},
		{[]string{"agent", "kubernetes", "--largest-node=192000m,512"}, "did you mean 512Mi or 512Gi?"},
		{[]string{"agent", "kubernetes", "--largest-node=64Gi"}, "write its CPU and its memory"},
		{[]string{"agent", "kubernetes", "--largest-node=16, 60Gi", "--kubeconfig=/no/such/file"}, "find the Kubernetes API server"},
	} {
		status, _, stderr := command(t, test.args...)
		require.Equal(t, 1, status)
		require.Contains(t, stderr, test.want)
	}
}
