package compattest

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

const module = "github.com/tidemark-project/tidemark"

// changedType matches a line of apidiff: package, name, old type and new type.
var changedType = regexp.MustCompile(`^- \.(\S+)\.(\w+): changed from (.+) to (.+)\n`)

func TestGoAPIIsCompatible(t *testing.T) {
	released, current := builds(t)
	apidiff := func(mode, from, to string) string {
		tool, exported := os.Getenv("TIDEMARK_APIDIFF"), filepath.Join(t.TempDir(), "api")
		released.tool(t, tool, mode, "-w", exported, from)
		return current.tool(t, tool, mode, "-incompatible", exported, to)
	}
	// apidiff does not follow an alias into another package. It reports the type and every signature that mentions it, although
	// callers still compile. So a type that has moved is compared with its new package.
	moved := map[[2]string][]string{} // names by old and new package
	for line := range strings.Lines(apidiff("-m", module, module)) {
		match := changedType.FindStringSubmatch(line)
		if match == nil {
			t.Error(line)
			continue
		}
		name, from, to := match[2], match[3], match[4]
		if home, ok := strings.CutSuffix(to, "."+name); ok && from == name {
			packages := [2]string{module + match[1], home}
			moved[packages] = append(moved[packages], name)
		} else if from != to {
			t.Error(line)
		}
	}
	for packages, names := range moved {
		aboutThem := regexp.MustCompile(`(?m)^- [(*]*(` + strings.Join(names, "|") + `)\b.*`)
		assert.Empty(t, aboutThem.FindAllString(apidiff("-m=false", packages[0], packages[1]), -1), packages[1])
	}
}

func TestCommandLineIsCompatible(t *testing.T) {
	released, current := builds(t)
	describe := func(b build) []string {
		overlay, err := json.Marshal(map[string]any{"Replace": map[string]string{
			"cmd/tidemark/zz_describe.go": filepath.Join(current.sources, "internal/compattest/testdata/describe.go"),
		}})
		require.NoError(t, err)
		file := filepath.Join(t.TempDir(), "overlay.json")
		require.NoError(t, os.WriteFile(file, overlay, 0o600))
		return strings.Split(b.tool(t, "go", "run", "-overlay", file, "./cmd/tidemark"), "\n")
	}
	facts := describe(released)
	require.Contains(t, facts, "tidemark up --data reads TIDEMARK_DATA")
	// These defaults apply to new tables only, so the parser does not have them. TestReleasedSchemaIsUnchanged checks them.
	retention := regexp.MustCompile(`^tidemark schema \w+ --(sample|history)-days defaults`)
	require.Empty(t, missing(slices.DeleteFunc(facts, retention.MatchString), describe(current)))
}

func TestReleasedSchemaIsUnchanged(t *testing.T) {
	released, current := builds(t)
	s := newSite(t)
	statements := func(b build) []string { return strings.Split(s.run(b, "schema", "print"), ";\n") }
	require.Empty(t, missing(statements(released), statements(current)), "add a migration instead")
}

// The released schedules run in TestReleasedClientsWork.
func TestReleasedPoliciesAreAccepted(t *testing.T) {
	released, current := builds(t)
	s := newSite(t)
	files, err := filepath.Glob(filepath.Join(released.sources, "examples/policies/*.yaml"))
	require.NoError(t, err)
	require.NotEmpty(t, files)
	initial := filepath.Join(t.TempDir(), "policy.yaml")
	require.NoError(t, os.WriteFile(initial, []byte(s.run(released, "policy", "init")), 0o600))
	s.run(current, append([]string{"policy", "check", initial}, files...)...)
}

func TestMetricsKeepTheirNamesTypesAndLabels(t *testing.T) {
	released, current := builds(t)
	scrape := func(b build) (series []string) {
		s := newSite(t)
		defer s.up(b).stop()
		s.addService("prod/db")
		s.addSignal("prod/db", "memory_kill_bytes")
		s.await(raised, b, "get", "prod/db", "-o", "json")
		s.run(b, "report", "prod/db", "--outcome", "applied")
		s.await(`newest usage .* ago`, b, "status")
		response, err := http.Get("http://" + s.http + "/metrics")
		require.NoError(t, err)
		defer response.Body.Close()
		parser := expfmt.NewTextParser(model.UTF8Validation)
		families, err := parser.TextToMetricFamilies(response.Body)
		require.NoError(t, err)
		for name, family := range families {
			series = append(series, name+" is a "+family.GetType().String())
			for _, label := range family.GetMetric()[0].GetLabel() {
				series = append(series, name+" has the label "+label.GetName())
			}
		}
		return series
	}
	before := scrape(released)
	assert.Contains(t, before, "tidemark_queue_oldest_seconds has the label lane")
	assert.Empty(t, missing(before, scrape(current)))
}
