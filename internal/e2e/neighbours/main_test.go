// Package neighbours runs the agents for VPA and KEDA against those projects' own code and CRDs. It is a module of its own, so
// that the product depends on neither. Run it with `make test-neighbours`.
package neighbours

import (
	"context"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/tidemark-project/tidemark/internal/testenv/relaytest"
)

func TestMain(m *testing.M) { relaytest.Main(m) }

// defineKinds applies the CRDs in a file of a module.
func defineKinds(l *relaytest.Lab, module, file string) {
	dir, err := exec.Command("go", "list", "-m", "-f", "{{.Dir}}", module).Output()
	require.NoError(l.T, err)
	text, err := os.ReadFile(filepath.Join(strings.TrimSpace(string(dir)), file))
	require.NoError(l.T, err)
	for manifest := range strings.SplitSeq(string(text), "\n---\n") {
		if strings.Contains(manifest, "kind: CustomResourceDefinition") {
			l.Create("/apis/apiextensions.k8s.io/v1/customresourcedefinitions", manifest)
		}
	}
}

// fromManual returns the groups of the first match in a page of docs.
func fromManual(t *testing.T, page, pattern string) []string {
	text, err := os.ReadFile("../../../docs/" + page)
	require.NoError(t, err)
	match := regexp.MustCompile(pattern).FindStringSubmatch(string(text))
	require.NotNil(t, match, "%s has no %s", page, pattern)
	return match[1:]
}

// run runs a program on the PATH until the test ends.
func run(l *relaytest.Lab, program string, args ...string) {
	home := l.T.TempDir()
	l.Go(func(ctx context.Context) error {
		command := exec.CommandContext(ctx, program, args...)
		command.Env, command.Stderr = []string{"HOME=" + home}, l.T.Output()
		return command.Run()
	})
}

func runAgent(l *relaytest.Lab, args ...string) {
	run(l, "tidemark", append(append([]string{"agent"}, args...), "--server", l.Stack.Addr, "--kubeconfig", l.Kubeconfig, "--namespace", l.Namespace)...)
}
