package sdk

import (
	"os/exec"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/tidemark-project/tidemark/internal/testenv/clickhousetest"
	"github.com/tidemark-project/tidemark/internal/testenv/doctest"
	"github.com/tidemark-project/tidemark/internal/testenv/process"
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
	command.Env = append(command.Environ(), "CHECKOUT="+doctest.Path("."), "TIDEMARK_TOKEN=", "TIDEMARK_TLS=", "TIDEMARK_TLS_CA=", "TIDEMARK_INSECURE_TOKEN=")
	command.Env = append(command.Env, env...)
	return command
}

func (p project) run(t *testing.T, script string) string {
	t.Helper()
	output, err := p.shell(t, script).CombinedOutput()
	require.NoError(t, err, "%s\n%s", script, output)
	return string(output)
}

// start runs a command until the test ends, at the latest.
func (p project) start(t *testing.T, command string, env ...string) *process.Process {
	t.Helper()
	return process.StartInTest(t, p.shell(t, "exec "+command, env...))
}
