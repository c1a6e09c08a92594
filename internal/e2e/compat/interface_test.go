package compat

import (
	"encoding/json"
	"fmt"
	"io/fs"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"github.com/prometheus/common/expfmt"
	"github.com/prometheus/common/model"
	"github.com/stretchr/testify/require"

	"github.com/tidemark-project/tidemark/internal/testenv/doctest"
)

// tool runs a program in the sources of a build and returns its standard output.
func (b build) tool(t *testing.T, name string, args ...string) string {
	t.Helper()
	var stderr strings.Builder
	command := exec.CommandContext(t.Context(), name, args...)
	command.Dir, command.Stderr = b.sources, &stderr
	out, err := command.Output()
	require.NoError(t, err, stderr.String())
	return string(out)
}

// writeOverlay returns a file for the flag -overlay of go, which puts other files in the place of some.
func writeOverlay(t *testing.T, replacements map[string]string) string {
	t.Helper()
	overlay, err := json.Marshal(map[string]any{"Replace": replacements})
	require.NoError(t, err)
	file := filepath.Join(t.TempDir(), "overlay.json")
	require.NoError(t, os.WriteFile(file, overlay, 0o600))
	return file
}

func TestCommandLineIsCompatible(t *testing.T) {
	released, current := builds(t)
	overlay := writeOverlay(t, map[string]string{"cmd/tidemark/zz_describe.go": doctest.Path("internal/e2e/compat/testdata/describe.go")})
	describe := func(b build) (commands map[string][]string) {
		require.NoError(t, json.Unmarshal([]byte(b.tool(t, "go", "run", "-overlay", overlay, "./cmd/tidemark")), &commands))
		return commands
	}
	before, now := describe(released), describe(current)
	require.Contains(t, before["tidemark up"], "tidemark up `--data` reads `TIDEMARK_DATA`")
	var breaks []string
	for command, facts := range before {
		if _, ok := now[command]; !ok {
			breaks = append(breaks, "`"+command+"` is a command")
			continue
		}
		breaks = append(breaks, missing(facts, now[command])...)
	}
	assertAnnounced(t, breaks)
}

func TestProtosAreCompatible(t *testing.T) {
	released, current := builds(t)
	// A message of buf quotes first what has changed, or its number and then its name.
	subject := regexp.MustCompile(`"([A-Za-z][^"]*)"`)
	var breaks []string
	for module, releasedModule := range map[string]string{".": ".", "clients/relay/keda": "internal/relay/keda"} {
		var stderr strings.Builder
		command := exec.CommandContext(t.Context(), "buf", "breaking", module, "--against", filepath.Join(released.sources, releasedModule))
		command.Dir, command.Stderr = current.sources, &stderr
		out, err := command.Output()
		if err != nil {
			require.NotEmpty(t, out, "%v: %s", err, &stderr)
		}
		for line := range strings.Lines(string(out)) {
			name := subject.FindStringSubmatch(line)
			require.NotNil(t, name, line)
			breaks = append(breaks, "`"+name[1]+"`: "+strings.TrimSpace(line))
		}
	}
	assertAnnounced(t, breaks)
}

// The examples import no internal package, so they compile inside this module as they would in a user's.
func TestReleasedExamplesCompile(t *testing.T) {
	released, current := builds(t)
	programs, err := fs.Glob(os.DirFS(released.sources), "examples/*/main.go")
	require.NoError(t, err)
	require.Contains(t, programs, "examples/embed/main.go")
	var breaks []string
	for _, program := range programs {
		example := filepath.Dir(program)
		files, err := filepath.Glob(filepath.Join(released.sources, example, "*.go"))
		require.NoError(t, err)
		replacements := map[string]string{}
		for _, file := range files {
			replacements["released/"+filepath.Base(file)] = file
		}
		// Unlike go build, this does not take the time to link.
		command := exec.CommandContext(t.Context(), "go", "list", "-export", "-overlay", writeOverlay(t, replacements), "./released")
		command.Dir = current.sources
		if out, err := command.CombinedOutput(); err != nil {
			breaks = append(breaks, fmt.Sprintf("`%s` does not compile: %s", example, withoutBackticks(out)))
		}
	}
	assertAnnounced(t, breaks)
}

// withoutBackticks keeps a program's message from naming anything in a fact.
func withoutBackticks(message []byte) string { return strings.ReplaceAll(string(message), "`", "'") }

func TestReleasedSchemaIsUnchanged(t *testing.T) {
	eachRelease(t, "compat", func(t *testing.T, released, current build) {
		s := newSite(t)
		statements := func(b build) []string { return strings.Split(s.run(b, "schema", "print"), ";\n") }
		require.Empty(t, missing(statements(released), statements(current)), "add a migration instead")
	})
}

// The released schedules run in TestReleasedClientsWork.
func TestReleasedPoliciesAreAccepted(t *testing.T) {
	released, current := builds(t)
	s := newSite(t)
	initial := filepath.Join(t.TempDir(), "policy.yaml")
	require.NoError(t, os.WriteFile(initial, []byte(s.run(released, "policy", "init")), 0o600))
	s.run(current, "policy", "check", initial)

	examples, err := fs.Glob(os.DirFS(released.sources), "examples/policies/*.yaml")
	require.NoError(t, err)
	require.NotEmpty(t, examples)
	var breaks []string
	for _, example := range examples {
		if out, err := s.command(t.Context(), current, "policy", "check", filepath.Join(released.sources, example)).CombinedOutput(); err != nil {
			breaks = append(breaks, fmt.Sprintf("`%s` is refused: %s", example, withoutBackticks(out)))
		}
	}
	assertAnnounced(t, breaks)
}

func TestMetricsKeepTheirNamesTypesAndLabels(t *testing.T) {
	released, current := builds(t)
	scrape := func(b build) (series []string) {
		s := newSite(t)
		defer s.up(b).Stop()
		s.addService("prod/db")
		s.addSignal("prod/db", "memory_kill_bytes")
		s.await(raised, b, "get", "prod/db", "-o", "json")
		s.run(b, "report", "prod/db", "--outcome", "applied")
		s.await(`newest usage .* ago`, b, "status")
		_, text := s.call(http.MethodGet, "/metrics", "")
		parser := expfmt.NewTextParser(model.UTF8Validation)
		families, err := parser.TextToMetricFamilies(strings.NewReader(text))
		require.NoError(t, err)
		for name, family := range families {
			series = append(series, fmt.Sprintf("`%s` is a %s", name, family.GetType()))
			for _, label := range family.GetMetric()[0].GetLabel() {
				series = append(series, fmt.Sprintf("`%s` has the label %s", name, label.GetName()))
			}
		}
		return series
	}
	before := scrape(released)
	require.Contains(t, before, "`tidemark_queue_oldest_seconds` has the label lane")
	assertKept(t, before, scrape(current))
}
