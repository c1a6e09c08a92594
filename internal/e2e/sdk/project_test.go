package sdk

import (
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/tidemark-project/tidemark/internal/testenv/clickhousetest"
	"github.com/tidemark-project/tidemark/internal/testenv/doctest"
)

const (
	timeout = 2 * time.Minute
	tick    = 20 * time.Millisecond
)

func TestMain(m *testing.M) { clickhousetest.Main(m) }

// project is a user's directory.
type project string

func (p project) shell(t *testing.T, script string, env ...string) *exec.Cmd {
	command := exec.CommandContext(t.Context(), "bash", "-euc", script)
	command.Dir = string(p)
	command.Env = append(command.Environ(), "CHECKOUT="+doctest.Path("."), "TIDEMARK_TOKEN=", "TIDEMARK_TLS=", "TIDEMARK_TLS_CA=")
	command.Env = append(command.Env, env...)
	return command
}

func (p project) run(t *testing.T, script string) string {
	t.Helper()
	output, err := p.shell(t, script).CombinedOutput()
	require.NoError(t, err, "%s\n%s", script, output)
	return string(output)
}

// process is a program that runs until the test ends, at the latest.
type process struct {
	*exec.Cmd
	log    string // the file with its output
	offset int    // how far expect has read it
	exited chan struct{}
}

func (p project) start(t *testing.T, command string, env ...string) *process {
	t.Helper()
	log, err := os.Create(filepath.Join(t.TempDir(), "log"))
	require.NoError(t, err)
	defer log.Close()
	started := &process{Cmd: p.shell(t, "exec "+command, env...), log: log.Name(), exited: make(chan struct{})}
	started.Stdout, started.Stderr = log, log
	require.NoError(t, started.Start())
	go func() {
		defer close(started.exited)
		_ = started.Wait() // see exitCode
	}()
	t.Cleanup(func() {
		<-started.exited
		t.Logf("%s\n%s", command, started.output())
	})
	return started
}

func (p *process) output() string {
	output, _ := os.ReadFile(p.log) // start has created it
	return string(output)
}

// expect waits for a text that follows the one expected before.
func (p *process) expect(t *testing.T, text string) {
	t.Helper()
	require.Eventually(t, func() bool { return strings.Contains(p.output()[p.offset:], text) }, timeout, tick, "no %q", text)
	p.offset += strings.Index(p.output()[p.offset:], text) + len(text)
}

func (p *process) exitCode(t *testing.T) int {
	t.Helper()
	select {
	case <-p.exited:
	case <-time.After(timeout):
		t.Fatal("the program does not exit")
	}
	return p.ProcessState.ExitCode()
}
