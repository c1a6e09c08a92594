package compat

import (
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
	"sigs.k8s.io/yaml"
)

const chart = "deploy/helm/tidemark"

func readYAML(t *testing.T, path ...string) (document map[string]any) {
	t.Helper()
	content, err := os.ReadFile(filepath.Join(path...))
	require.NoError(t, err)
	require.NoError(t, yaml.Unmarshal(content, &document))
	return document
}

// leaves returns "path = value" for each scalar in a document. Items of a list have the same path.
func leaves(path string, value any) (found []string) {
	switch value := value.(type) {
	case map[string]any:
		for key, child := range value {
			found = append(found, leaves(path+"."+key, child)...)
		}
	case []any:
		for _, child := range value {
			found = append(found, leaves(path+"[]", child)...)
		}
	default:
		found = append(found, fmt.Sprint(path, " = ", value))
	}
	return found
}

func TestChartValuesKeepTheirTypesAndDefaults(t *testing.T) {
	alwaysSince(t, second, func(t *testing.T, released, current build) {
		for _, file := range []string{"values.yaml", "values.schema.json"} {
			facts := func(b build) []string {
				document := readYAML(t, b.sources, chart, file)
				return append(shape("", document), leaves("", document)...)
			}
			assert.Empty(t, missing(facts(released), facts(current)), file)
		}
	})
}

// generated matches what differs between two renderings or two versions of the chart: secrets, their checksums, the version, and
// the bundled dashboard and alerts.
var generated = regexp.MustCompile(`^Secret \S+\.(data|stringData)\.|\.caBundle = |checksum|helm\.sh/chart = |kubernetes\.io/version = |\.json = |^PrometheusRule \S+\.spec\.`)

// `helm upgrade --reuse-values` gives a new chart the old one's defaults and none of its own, so that is what the chart gets here.
func TestReleasedChartValuesHaveTheSameEffect(t *testing.T) {
	since(t, second, func(t *testing.T, released, current build) {
		upgraded := filepath.Join(t.TempDir(), "chart")
		require.NoError(t, os.CopyFS(upgraded, os.DirFS(filepath.Join(current.sources, chart))))
		defaults, err := os.ReadFile(filepath.Join(released.sources, chart, "values.yaml"))
		require.NoError(t, err)
		require.NoError(t, os.WriteFile(filepath.Join(upgraded, "values.yaml"), defaults, 0o600))

		everything := "--values=" + filepath.Join(current.sources, "internal/e2e/compat/testdata/values.yaml")
		for _, flags := range [][]string{
			nil,
			{everything},
			{everything, "--set=clickhouse.addresses={a:9440,b:9440},clickhouse.tls.enabled=true,server.replicas=3"},
			{everything, "--set=agent.namespaces={prod},vpa.enabled=true,keda.enabled=true,keda.insecure=true"},
			{"--set=server.enabled=false,server.address=central.example:443,clusterName=eu,auth.existingSecret=central"},
		} {
			render := func(directory string) (facts []string) {
				args := append([]string{"template", "tidemark", directory, "--set=image.repository=tidemark,image.tag=any"}, flags...)
				for text := range strings.SplitSeq(released.tool(t, "helm", args...), "\n---\n") {
					var object map[string]any
					require.NoError(t, yaml.Unmarshal([]byte(text), &object))
					metadata, _ := object["metadata"].(map[string]any)
					for _, fact := range leaves(fmt.Sprint(object["kind"], " ", metadata["name"]), object) {
						if !generated.MatchString(fact) {
							facts = append(facts, fact)
						}
					}
				}
				return facts
			}
			before := render(chart)
			require.Greater(t, len(before), 50)
			assert.Empty(t, missing(before, render(upgraded)), flags)
		}
	})
}
