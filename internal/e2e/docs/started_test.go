package docs_test

import (
	"net/http"
	"os"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/tidemark-project/tidemark/internal/testenv"
	"github.com/tidemark-project/tidemark/internal/testenv/doctest"
	"github.com/tidemark-project/tidemark/internal/testenv/kubetest"
	"github.com/tidemark-project/tidemark/internal/testenv/porttest"
)

const (
	gettingStarted = "docs/getting-started.md"
	patience       = 3 * time.Minute
)

func TestMain(m *testing.M) { kubetest.Main(m) }

// install follows the page, and returns a shell that finds the program and has free ports in place of the default ones.
func install(t *testing.T) (shell doctest.Shell, httpAddr string) {
	t.Helper()
	testenv.Only(t, "docs")
	bin := t.TempDir()
	for _, block := range doctest.Blocks(t, gettingStarted, "Install") {
		doctest.Shell{Dir: doctest.Path("."), Env: []string{"GOBIN=" + bin}}.Run(t, block)
	}
	server, httpAddr := porttest.Reserve(t), porttest.Reserve(t)
	return doctest.Shell{Dir: t.TempDir(), Env: []string{
		"PATH=" + bin + ":" + os.Getenv("PATH"), "XDG_CONFIG_HOME=" + t.TempDir(),
		"TIDEMARK_LISTEN=" + server, "TIDEMARK_SERVER=" + server, "TIDEMARK_HTTP_LISTEN=" + httpAddr,
		"TIDEMARK_CLICKHOUSE_LISTEN=" + porttest.Reserve(t),
	}}, httpAddr
}

func awaitReady(t *testing.T, addr string) {
	t.Helper()
	require.Eventually(t, func() bool {
		response, err := http.Get("http://" + addr + "/readyz")
		return err == nil && response.Body.Close() == nil && response.StatusCode == http.StatusOK
	}, patience, 100*time.Millisecond)
}

// The page's part about Kubernetes needs a node: make test-install runs it.
func TestGettingStartedOnOneMachine(t *testing.T) {
	shell, httpAddr := install(t)
	for _, block := range doctest.Blocks(t, gettingStarted, "On one machine") {
		block.Script = strings.ReplaceAll(block.Script, "localhost:8434", httpAddr)
		t.Logf("%s\n%s", block.Script, shell.Run(t, block))
		awaitReady(t, httpAddr)
	}
}
