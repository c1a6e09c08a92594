package main

import (
	"bufio"
	"bytes"
	"encoding/json"
	"os"
	"os/exec"
	"regexp"
	"strconv"
	"syscall"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/tidemark-project/tidemark/internal/demo"
	"github.com/tidemark-project/tidemark/internal/testenv"
	"github.com/tidemark-project/tidemark/internal/testenv/clickhousetest"
)

// demoProcess returns the demo as a process of this test binary, which TestMain turns into the real program.
func demoProcess(t *testing.T, args ...string) *exec.Cmd {
	t.Helper()
	testenv.Slow(t)
	clickhousetest.Require(t)
	process := exec.CommandContext(t.Context(), os.Args[0], append([]string{"demo"}, args...)...)
	process.Env = append(os.Environ(), "RUN_COMMAND=1", "TMPDIR="+t.TempDir())
	return process
}

// TestDemo runs the whole product: engine, server, sources and agent.
func TestDemo(t *testing.T) {
	testenv.Long(t) // The gate runs make demo itself.
	testenv.Concurrent(t)
	process := demoProcess(t, "--once", "--json", "--fleet", "30", "--poll-interval", "1s")
	var stdout, stderr bytes.Buffer
	process.Stdout, process.Stderr = &stdout, &stderr
	require.NoError(t, process.Run(), stderr.String())

	var result demo.Result
	require.NoError(t, json.Unmarshal(stdout.Bytes(), &result), stdout.String())
	require.Equal(t, 30, result.Services)
	require.Contains(t, result.Reasons, "REFUSED_FOR_MEMORY")
	require.GreaterOrEqual(t, result.To.GetMemoryBytes(), result.From.GetMemoryBytes()*12/10)
	require.LessOrEqual(t, result.Stages.Evaluated, result.SignalToAgentMillis)
	require.GreaterOrEqual(t, result.Surge.ToLimitMillis, 3*result.Surge.FromLimitMillis)
	require.Regexp(t, `(?s)throttled at its CPU limit.*in place; it will return to.*serves all of its load`, stderr.String())
	require.Regexp(t, `(?s)open the console: http://.*is OOM-killed.*KILLED_FOR_MEMORY.*/#/services/shop/orders-postgres`, stderr.String())
}

func TestKilledDemoLeavesNothingBehind(t *testing.T) {
	testenv.Long(t)
	process := demoProcess(t, "--fleet", "10", "--free-ports")
	output, err := process.StdoutPipe()
	require.NoError(t, err)
	require.NoError(t, process.Start())
	started := regexp.MustCompile(`started \w+, process (\d+)`)
	var children []int
	for lines := bufio.NewScanner(output); len(children) < 2; {
		require.True(t, lines.Scan(), "it has ended")
		if match := started.FindStringSubmatch(lines.Text()); match != nil {
			pid, err := strconv.Atoi(match[1])
			require.NoError(t, err)
			children = append(children, pid)
		}
	}
	require.NoError(t, process.Process.Kill())
	require.Error(t, process.Wait())
	for _, pid := range children {
		require.Eventually(t, func() bool { return syscall.Kill(pid, 0) != nil }, 20*time.Second, 10*time.Millisecond)
	}
}
