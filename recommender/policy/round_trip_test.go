package policy_test

import (
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/tidemark-project/tidemark/recommender/policy"
)

// FuzzParse checks that no file makes Parse panic or hang, and that what is understood of a good file means the same when it
// is written down and read again.
func FuzzParse(f *testing.F) {
	for _, pattern := range []string{"testdata/broken/*.yaml", "testdata/*.yaml", "../../examples/policies/*.yaml"} {
		files, err := filepath.Glob(pattern)
		require.NoError(f, err)
		require.NotEmpty(f, files)
		for _, file := range files {
			data, err := os.ReadFile(file)
			require.NoError(f, err)
			f.Add(data, "prod/orders-db", "tier", "gold")
		}
	}
	f.Add([]byte(exampleWithEverything()), "cache/a", "", "")
	f.Fuzz(func(t *testing.T, data []byte, service, label, value string) {
		set, err := policy.Parse("fuzz.yaml", data, "")
		if err != nil {
			for line := range strings.Lines(err.Error()) {
				require.Regexp(t, `^(fuzz\.yaml:[1-9]\d*:[1-9]\d*: \S|and \d+ more)`, line)
			}
			return
		}
		labels := map[string]string{label: value}
		require.NotNil(t, set.ForMain(service, "", labels).Rule)
		want := set.ExplainMain(service, "", labels)
		if slices.ContainsFunc(want, func(v policy.Value) bool { return v.Field == "teams.policies" && v.Value != "[]" }) {
			return // The defaults alone would name policies that are not there.
		}
		text := fileOf(want)
		again, err := policy.Parse("again.yaml", []byte(text), "")
		require.NoError(t, err, text)
		got := again.ExplainMain("", "", nil)
		for i := range want {
			want[i].Source, got[i].Source = "", ""
		}
		require.Equal(t, want, got)
	})
}

// fileOf writes a policy file with the values as defaults.
func fileOf(values []policy.Value) string {
	type fields map[string]any
	top := fields{}
	for _, value := range values {
		path := strings.Split(value.Field, ".")
		in := top
		for _, name := range path[:len(path)-1] {
			if in[name] == nil {
				in[name] = fields{}
			}
			in = in[name].(fields)
		}
		in[path[len(path)-1]] = value.Value
	}
	var write func(any) string
	write = func(value any) string {
		inner, ok := value.(fields)
		if !ok {
			return value.(string)
		}
		var pairs []string
		for _, name := range slices.Sorted(maps.Keys(inner)) {
			pairs = append(pairs, name+": "+write(inner[name]))
		}
		return "{" + strings.Join(pairs, ", ") + "}"
	}
	return "defaults: " + write(top)
}
