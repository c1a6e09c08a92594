package gitops_test

import (
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/tidemark-project/tidemark/internal/testenv"
	"github.com/tidemark-project/tidemark/internal/testenv/gittest"
)

const chartMetadata = "apiVersion: v2\nname: a\nversion: 1.0.0\n"

// requireSkipped checks that a chart with a template is named for a cause, and that the chart after it is rendered.
func requireSkipped(t *testing.T, template, cause string) {
	t.Helper()
	objects, problems := render(t, write(t, files{
		"a/Chart.yaml": chartMetadata, "a/templates/a.yaml": template, "b/Chart.yaml": chartMetadata, "b/templates/web.yaml": web,
	}))
	require.Contains(t, objects, "Deployment web")
	require.Contains(t, problems, "the chart a cannot be rendered")
	require.Contains(t, problems, cause)
}

func TestATemplateThatTakesTooMuchIsNamedAndSkipped(t *testing.T) {
	testenv.Slow(t)
	const itself = "apiVersion: argoproj.io/v1alpha1\nkind: Application\nmetadata: {name: '{{ .Release.Name }}a'}\nspec: {source: {path: a}}"
	for template, cause := range map[string]string{
		`{{ repeat 2000000000 "a" }}`:                       "256 MiB of memory",
		`{{ repeat 20000000 "a" }}`:                         "larger than the limit of 16 MiB",
		`{{ $a := dict }}{{ $_ := set $a "a" $a }}{{ $a }}`: "recurse without end",
		itself: "installs itself",
	} {
		requireSkipped(t, template, cause)
	}
}

func TestATemplateThatLoopsIsNamedAndSkipped(t *testing.T) {
	testenv.Long(t)
	requireSkipped(t, "{{ range 1000000000000 }}{{ end }}", "more than 5 seconds")
}

func TestAChartSeesNothingOutsideTheRepository(t *testing.T) {
	server := httptest.NewServer(http.HandlerFunc(func(http.ResponseWriter, *http.Request) { t.Error("the server was called") }))
	defer server.Close()
	top := write(t, files{
		"../outside/Chart.yaml": "name: outside\nversion: 1.0.0\n", "../outside/templates/web.yaml": web, ".git/config": "token",
		"a/Chart.yaml": chartMetadata + "dependencies:\n- {name: outside, version: 1.0.0, repository: 'file://../../outside'}\n" +
			"- {name: remote, version: 1.0.0, repository: '" + server.URL + "'}\n",
		"a/values.schema.json": `{"$ref": "` + server.URL + `"}`,
		"a/templates/a.yaml": "kind: Seen\nmetadata:\n  name: nothing" +
			`{{ .Files.Get "../../outside/Chart.yaml" }}{{ .Files.Get "config" }}{{ getHostByName "localhost" }}{{ (lookup "v1" "Pod" "" "").kind }}`,
		"b/Chart.yaml": chartMetadata, "c/Chart.yaml": chartMetadata, "c/templates/a.yaml": `{{ env "HOME" }}`,
	})
	require.NoError(t, os.Symlink("../../outside/templates", filepath.Join(top, "b/templates")))
	require.NoError(t, os.Symlink("../.git/config", filepath.Join(top, "a/config")))
	gittest.AddAll(t, top)
	objects, problems := render(t, top)
	assert.Contains(t, objects, "Seen nothing (a)")
	assert.NotContains(t, objects, "Deployment")
	assert.Contains(t, problems, "b/templates: it is outside the repository")
	assert.Contains(t, problems, `function "env" not defined`)
}
