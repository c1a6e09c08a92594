package process_test

import (
	"os/exec"
	"path/filepath"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/tidemark-project/tidemark/internal/testenv/process"
)

func TestOutputIsAwaitedInItsOrder(t *testing.T) {
	p := process.StartInTest(t, exec.Command("sh", "-c", "echo one; echo two >&2; echo one; exit 3"))
	require.Equal(t, "one\ntwo", p.AwaitNext(t, "two"))
	require.Equal(t, "one\ntwo\none", p.AwaitNext(t, "one"))
	require.Equal(t, 3, p.Await(t, "two").ExitCode(t))
}

func TestStopLetsAProgramShutDown(t *testing.T) {
	p := process.StartInTest(t, exec.Command("sh", "-c", `trap "exit 0" TERM; echo ready; while :; do sleep 0.01; done`))
	p.Await(t, "ready").Stop()
	require.NoError(t, p.Wait())
}

func TestSupervisorRestartsAProgramUntilItIsReleased(t *testing.T) {
	log := filepath.Join(t.TempDir(), "log")
	s, err := process.Supervise(func() (*process.Process, error) { return process.Start(exec.Command("sleep", "60"), log) }, t.Logf)
	require.NoError(t, err)
	first := s.Current()
	first.Kill()
	require.Eventually(t, func() bool { return s.Current() != first }, time.Minute, 10*time.Millisecond)

	last := s.Release()
	last.Kill()
	require.ErrorContains(t, last.Wait(), "killed")
}
