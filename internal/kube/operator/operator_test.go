package operator_test

import (
	"encoding/json"
	"fmt"
	"os"
	"strings"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/resource"
	"k8s.io/apimachinery/pkg/apis/meta/v1/unstructured"
	"sigs.k8s.io/yaml"

	"github.com/tidemark-project/tidemark/internal/kube/operator"
)

const header = "group: example.com\nversions: [v1]\nkind: Cache\nplural: caches\n"

func TestMistakesInADescriptionAreExplained(t *testing.T) {
	const part = "parts: {container: cache, resources: spec.resources}\n"
	for text, want := range map[string]string{
		"":                                 "kind.yaml:1:1: the file is empty",
		header:                             "kind.yaml:1:1: parts is missing",
		header + "part: []":                "kind.yaml:5:1: part: unknown field: did you mean parts?",
		header + "parts: []":               "kind.yaml:5:8: parts: is empty",
		header + "parts: [{container: a}]": "parts[0]: resources is missing",
		header + "parts: {resources: spec.resources}":                       "needs one container",
		header + "parts: {container: a, resources: status.resources}":       "changes only the spec",
		header + "parts: {container: a, resources: spec..resources}":        "is not a path",
		header + "parts: {container: a, resources: 'spec.a[0].resources'}":  "by its position",
		header + "parts: {container: a, resources: 'spec.a[name=$pool].b'}": "$pool is not a variable",
		header + "parts: {container: a, resources: 'spec.a[name=$item].b'}": "write both or neither",
		header + part + "ready: {'status.a[name=$item].b': x}":              "has a variable",
		header + part + "paused: spec.paused":                               "write fields, such as {status.phase: ...}",
		header + part + "workload: {kind: PodSet}":                          "workload: group is missing",
		header + part + "workload_labels: {app: cache}":                     "add name_label",
		strings.Replace(header, "Cache", "my-cache", 1) + part:              "write it as in a manifest",
		header + part + "hash_label: hash":                                  "must end in template-hash",
		strings.Replace(header, "example.com", "example.com/v1", 1) + part:  `kind.yaml:1:8: group: "example.com/v1" is not valid`,
	} {
		_, err := operator.Parse("kind.yaml", []byte(text))
		require.ErrorContains(t, err, want, text)
	}
	_, err := operator.Load("cloudnativepg")
	assert.ErrorContains(t, err, "did you mean cloudnative-pg?")
}

func object(t testing.TB, text string) *unstructured.Unstructured {
	data, err := yaml.YAMLToJSON([]byte("apiVersion: example.com/v1\nkind: Cache\n" + text))
	require.NoError(t, err)
	object := &unstructured.Unstructured{}
	require.NoError(t, object.UnmarshalJSON(data))
	return object
}

func TestPatchHasOnlyWhatChanges(t *testing.T) {
	kind, err := operator.Parse("kind.yaml", []byte(header+"parts: {container: cache, resources: 'spec.pools[name=a][example.com/size]'}"))
	require.NoError(t, err)
	gets := corev1.ResourceRequirements{
		Requests: corev1.ResourceList{"cpu": resource.MustParse("500m"), "memory": resource.MustParse("2Gi")},
		Limits:   corev1.ResourceList{"memory": resource.MustParse("2Gi")},
	}
	for field, want := range map[string]string{
		"{requests: {cpu: 0.5, memory: 1Gi, storage: 1Ti}, limits: {memory: 2147483648}}": `[{"op":"add","path":"@/requests/memory","value":"2Gi"}]`,
		"{requests: {cpu: 500m, memory: 2Gi}, limits: null}":                              `[{"op":"add","path":"@/limits","value":{}},{"op":"add","path":"@/limits/memory","value":"2Gi"}]`,
		"null":                      `[{"op":"add","path":"@","value":{"limits":{"memory":"2Gi"},"requests":{"cpu":"500m","memory":"2Gi"}}}]`,
		"large":                     "spec.pools[name=a][example.com/size] of the Cache db is not a map",
		"{limits: [1]}":             "has limits that are not a map",
		"{requests: {memory: 1GB}}": "has requests.memory that is not a quantity",
	} {
		cache := object(t, "metadata: {name: db, resourceVersion: '7'}\nspec: {pools: [{name: b}, {name: a, example.com/size: "+field+"}]}")
		size := (&operator.Resource{Unstructured: cache, Kind: kind}).Sizes(cache)["cache"]
		if _, err := size.Resources(); err != nil {
			assert.ErrorContains(t, err, want)
			continue
		}
		patch := size.SetResources(gets)
		assert.Equal(t, operator.Operation{Op: "replace", Path: "/metadata/resourceVersion", Value: "7"}, patch[0])
		text, err := json.Marshal(patch[1:])
		require.NoError(t, err)
		assert.JSONEq(t, strings.ReplaceAll(want, "@", "/spec/pools/1/example.com~1size"), string(text))
	}
}

func TestSettingKeepsItsShareOfTheMemory(t *testing.T) {
	const part = "parts: {container: cache, resources: spec.resources, setting: {path: %s, share: 25%%, suffix: MB}}"
	_, err := operator.Parse("kind.yaml", fmt.Appendf(nil, header+part, "status.buffers"))
	require.ErrorContains(t, err, "begin its path with spec")
	kind, err := operator.Parse("kind.yaml", fmt.Appendf(nil, header+part, "spec.config.buffers"))
	require.NoError(t, err)
	patchOf := func(spec, memory string) []operator.Operation {
		cache := object(t, "metadata: {name: db, resourceVersion: '7'}\nspec: {resources: {limits: {memory: 1Gi}}"+spec+"}")
		gets := corev1.ResourceRequirements{Limits: corev1.ResourceList{"memory": resource.MustParse(memory)}}
		return (&operator.Resource{Unstructured: cache, Kind: kind}).Sizes(cache)["cache"].SetResources(gets)
	}
	assert.Contains(t, patchOf(", config: {buffers: 1MB}", "2Gi"), operator.Operation{Op: "add", Path: "/spec/config/buffers", Value: "512MB"})
	assert.Contains(t, patchOf("", "2Gi"), operator.Operation{Op: "add", Path: "/spec/config", Value: map[string]any{"buffers": "512MB"}})
	assert.NotContains(t, fmt.Sprint(patchOf(", config: {buffers: 1MB}", "1Gi")), "buffers", "it changes only with the memory")
}

func TestSharedBuffersFollowOnlyAfterAnOptIn(t *testing.T) {
	kind, err := operator.Load("cloudnative-pg")
	require.NoError(t, err)
	const optIn = `{tidemark.dev/follow-memory: "true"}`
	for _, test := range []struct{ annotations, buffers, want string }{
		{optIn, "1GB", "1536MB"}, {optIn, "512MB", "768MB"}, {optIn, "131072kB", "192MB"}, {optIn, "16384", ""}, {optIn, "null", ""}, {"{}", "1GB", ""},
	} {
		cluster := object(t, fmt.Sprintf("metadata: {annotations: %s}\nspec: {resources: {limits: {memory: 4Gi}}, postgresql: {parameters: {shared_buffers: %s}}}",
			test.annotations, test.buffers))
		gets := corev1.ResourceRequirements{Limits: corev1.ResourceList{"memory": resource.MustParse("6Gi")}}
		got := ""
		for _, operation := range (&operator.Resource{Unstructured: cluster, Kind: kind}).Sizes(cluster)["postgres"].SetResources(gets) {
			if operation.Path == "/spec/postgresql/parameters/shared_buffers" {
				got = operation.Value.(string)
			}
		}
		assert.Equal(t, test.want, got, "%v", test)
	}
}

func TestDocsShowEveryBuiltInKindAndAValidExample(t *testing.T) {
	page, err := os.ReadFile("../../../docs/guides/resize.md")
	require.NoError(t, err)
	for _, name := range operator.Names() {
		kind, err := operator.Load(name)
		require.NoError(t, err)
		assert.Contains(t, string(page), "| `"+name+"` | "+kind.Kind)
		assert.Equal(t, name, operator.BuiltInFor(kind.WorkloadType().Kind).Name)
	}
	formats, err := os.ReadFile("../../../docs/reference/formats.md")
	require.NoError(t, err)
	_, example, _ := strings.Cut(string(formats), "## Descriptions of operators")
	_, example, _ = strings.Cut(example, "```yaml\n")
	example, _, _ = strings.Cut(example, "```")
	_, err = operator.Parse("example", []byte(example))
	assert.NoError(t, err)
}

func FuzzParse(f *testing.F) {
	for _, name := range operator.Names() {
		data, err := os.ReadFile("kinds/" + name + ".yaml")
		require.NoError(f, err)
		f.Add(data)
	}
	cache := object(f, `
metadata: {name: db, labels: {app.kubernetes.io/component: tikv}}
spec: {replicas: 1.5, resources: 3, tikv: {requests: {cpu: []}}, template: {spec: {containers: [{name: a}, 7, null]}}}
status: {phase: [a]}`)
	f.Fuzz(func(t *testing.T, data []byte) {
		kind, err := operator.Parse("kind.yaml", data)
		if err != nil {
			require.Regexp(t, `^kind\.yaml:\d+:\d+: `, err.Error())
			return
		}
		r := &operator.Resource{Unstructured: cache, Kind: kind}
		_, _ = r.Paused(), r.Rolling()
		r.TemplateRef()
		r.Updated(cache, 1)
		if field, _ := r.Replicas(cache); field != nil {
			_, _ = field.Count()
		}
		for _, field := range r.Sizes(cache) {
			if has, err := field.Resources(); err == nil {
				require.LessOrEqual(t, len(field.SetResources(has)), 2, "nothing changes")
			}
		}
	})
}

func FuzzPath(f *testing.F) {
	f.Add(".spec.a[name=$item][example.com/b].c")
	f.Fuzz(func(t *testing.T, text string) {
		var path, again operator.Path
		if path.UnmarshalText([]byte(text)) == nil {
			require.NoError(t, again.UnmarshalText([]byte(path.String())))
			require.Equal(t, path, again)
		}
	})
}
