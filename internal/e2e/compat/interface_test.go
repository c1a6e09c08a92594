package compat

import (
	"encoding/json"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/prometheus/common/expfmt"
	"github.com/prometheus/common/model"
	"github.com/stretchr/testify/assert"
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

func TestCommandLineIsCompatible(t *testing.T) {
	describe := func(t *testing.T, b build) []string {
		overlay, err := json.Marshal(map[string]any{"Replace": map[string]string{
			"cmd/tidemark/zz_describe.go": doctest.Path("internal/e2e/compat/testdata/describe.go"),
		}})
		require.NoError(t, err)
		file := filepath.Join(t.TempDir(), "overlay.json")
		require.NoError(t, os.WriteFile(file, overlay, 0o600))
		return strings.Split(b.tool(t, "go", "run", "-overlay", file, "./cmd/tidemark"), "\n")
	}
	compare(t, describe, func(t *testing.T, released, current []string) {
		require.Contains(t, released, "tidemark up --data reads TIDEMARK_DATA")
		// These defaults apply to new tables only, so the parser does not have them. TestReleasedSchemaIsUnchanged checks them.
		retention := regexp.MustCompile(`^tidemark schema \w+ --(sample|history)-days defaults`)
		require.Empty(t, missing(slices.DeleteFunc(released, retention.MatchString), current))
	})
}

func TestReleasedSchemaIsUnchanged(t *testing.T) {
	alwaysSince(t, first, func(t *testing.T, released, current build) {
		s := newSite(t)
		statements := func(b build) []string { return strings.Split(s.run(b, "schema", "print"), ";\n") }
		require.Empty(t, missing(statements(released), statements(current)), "add a migration instead")
	})
}

// The released schedules run in TestReleasedClientsWork.
func TestReleasedPoliciesAreAccepted(t *testing.T) {
	alwaysSince(t, first, func(t *testing.T, released, current build) {
		s := newSite(t)
		files, err := filepath.Glob(filepath.Join(released.sources, "examples/policies/*.yaml"))
		require.NoError(t, err)
		require.NotEmpty(t, files)
		initial := filepath.Join(t.TempDir(), "policy.yaml")
		require.NoError(t, os.WriteFile(initial, []byte(s.run(released, "policy", "init")), 0o600))
		s.run(current, append([]string{"policy", "check", initial}, files...)...)
	})
}

func TestMetricsKeepTheirNamesTypesAndLabels(t *testing.T) {
	scrape := func(t *testing.T, b build) (series []string) {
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
			series = append(series, name+" is a "+family.GetType().String())
			for _, label := range family.GetMetric()[0].GetLabel() {
				series = append(series, name+" has the label "+label.GetName())
			}
		}
		return series
	}
	compare(t, scrape, func(t *testing.T, released, current []string) {
		assert.Contains(t, released, "tidemark_queue_oldest_seconds has the label lane")
		assert.Empty(t, missing(released, current))
	})
}
