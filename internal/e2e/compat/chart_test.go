package compat

import (
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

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

// walk calls visit for each scalar, empty list and empty map in a document. Items of a list have the path of the list.
func walk(path string, value any, visit func(path string, leaf any)) {
	switch value := value.(type) {
	case map[string]any:
		for key, child := range value {
			walk(strings.TrimPrefix(path+"."+key, "."), child, visit)
		}
		if len(value) > 0 {
			return
		}
	case []any:
		for _, child := range value {
			walk(path, child, visit)
		}
		if len(value) > 0 {
			return
		}
	}
	visit(path, value)
}

// schemaFacts returns what a JSON schema says about a value and all below it. The names of its definitions may change. Those of a policy
// are left out, because they are generated from what `policy check` accepts.
func schemaFacts(name, path string, schema any, definitions map[string]any) (facts []string) {
	if list, ok := schema.([]any); ok {
		for _, item := range list {
			facts = append(facts, schemaFacts(name, path, item, definitions)...)
		}
		return facts
	}
	keywords, ok := schema.(map[string]any)
	if !ok {
		return []string{fmt.Sprintf("`%s` has the%s %v", name, path, schema)}
	}
	for keyword, content := range keywords {
		switch keyword {
		case "$comment", "description", "definitions":
		case "$ref":
			key := filepath.Base(fmt.Sprint(content))
			if definition, ok := definitions[key]; ok && !strings.HasPrefix(key, "policy") {
				others := maps.Clone(definitions)
				delete(others, key) // It may refer to itself.
				facts = append(facts, schemaFacts(name, path, definition, others)...)
			}
		case "properties":
			children, _ := content.(map[string]any)
			for key, child := range children {
				facts = append(facts, schemaFacts(strings.TrimPrefix(name+"."+key, "."), path, child, definitions)...)
			}
		default:
			facts = append(facts, schemaFacts(name, path+" "+keyword, content, definitions)...)
		}
	}
	return facts
}

func TestChartValuesKeepTheirTypesAndDefaults(t *testing.T) {
	released, current := builds(t)
	describe := func(b build) []string {
		schema := readYAML(t, b.sources, chart, "values.schema.json")
		definitions, _ := schema["definitions"].(map[string]any)
		facts := schemaFacts("", "", schema, definitions)
		walk("", readYAML(t, b.sources, chart, "values.yaml"), func(path string, leaf any) {
			facts = append(facts, fmt.Sprintf("`%s` defaults to %#v", path, leaf))
		})
		return facts
	}
	before := describe(released)
	require.Subset(t, before, []string{"`server.enabled` has the type boolean", "`server.enabled` defaults to true"})
	assertKept(t, before, describe(current))
}

// unpromised matches what may differ between two renderings or two versions of the chart: secrets, their checksums, the version, its
// own labels, the bundled dashboard and alerts, and the permissions, of which the suite chart shows that they are enough.
var unpromised = regexp.MustCompile(`^Secret \S+ (data|stringData|metadata\.annotations)\.|\.caBundle$|checksum|helm\.sh/chart$|kubernetes\.io/version$|\.json$|` +
	`\.labels\.[\w.]*tidemark\.dev/|^PrometheusRule \S+ spec\.|^(Cluster)?Role(Binding)? `)

// render returns a fact for each field that the chart of a build makes. It is named by its key, unless it is a flag or a variable.
func (b build) render(t *testing.T, flags ...string) (facts []string) {
	args := append([]string{"template", "tidemark", chart, "--set=image.repository=tidemark,image.tag=any"}, flags...)
	for text := range strings.SplitSeq(b.tool(t, "helm", args...), "\n---\n") {
		var object map[string]any
		require.NoError(t, yaml.Unmarshal([]byte(text), &object))
		metadata, _ := object["metadata"].(map[string]any)
		walk("", object, func(path string, leaf any) {
			place := fmt.Sprint(object["kind"], " ", metadata["name"], " ", path)
			if unpromised.MatchString(place) {
				return
			}
			name, _, _ := strings.Cut(fmt.Sprint(leaf), "=")
			if !isFlagOrVariable.MatchString(name) {
				name = path[strings.LastIndex(path, ".")+1:]
			}
			facts = append(facts, fmt.Sprintf("`%s`: %s = %s", name, place, withoutBackticks(fmt.Append(nil, leaf))))
		})
	}
	return facts
}

var isFlagOrVariable = regexp.MustCompile(`^(--[\w-]+|TIDEMARK_\w+)$`)

// An upgrade keeps the user's own values, and takes the defaults of the new chart.
func TestReleasedChartValuesHaveTheSameEffect(t *testing.T) {
	released, current := builds(t)
	byDefault := released.render(t)
	everything := "--values=" + filepath.Join(current.sources, "internal/e2e/compat/testdata/values.yaml")
	var breaks []string
	for _, flags := range [][]string{
		{everything},
		{everything, "--set=clickhouse.addresses={a:9440,b:9440},clickhouse.tls.enabled=true,server.replicas=3"},
		{everything, "--set=agent.namespaces={prod},vpa.enabled=true,keda.enabled=true,keda.insecure=true"},
		{"--set=server.enabled=false,server.address=central.example:443,clusterName=eu,auth.existingSecret=central"},
	} {
		effect := missing(released.render(t, flags...), byDefault)
		require.NotEmpty(t, effect, flags)
		breaks = append(breaks, missing(effect, current.render(t, flags...))...)
	}
	assertAnnounced(t, breaks)
}
