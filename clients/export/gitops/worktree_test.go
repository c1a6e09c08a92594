package gitops_test

import (
	"archive/tar"
	"bytes"
	"compress/gzip"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"testing/fstest"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/tidemark-project/tidemark/clients/export/gitops"
	"github.com/tidemark-project/tidemark/internal/testenv"
	"github.com/tidemark-project/tidemark/internal/testenv/gittest"
)

const secret = "kind: Secret\nmetadata: {name: hunter2}\ntoken: hunter2\n"

func TestAnUntrackedFileReachesNoOutput(t *testing.T) {
	testenv.Slow(t)
	const (
		release = "apiVersion: helm.toolkit.fluxcd.io/v2\nkind: HelmRelease\nmetadata: {name: a}\nspec:\n" +
			"  chart: {spec: {chart: a, sourceRef: {kind: GitRepository}}}\n  valuesFrom: [{kind: ConfigMap, name: a}]\n"
		application = "apiVersion: argoproj.io/v1alpha1\nkind: Application\nmetadata: {name: a}\nspec:\n  source: "
		printsLink  = `{{ fail (.Files.Get "link") }}`
		printsValue = "{{ fail .Values.token }}"
	)
	// In these files, FILE is the path of the secret, FOLDER its directory, and NAME its name in there.
	for route, contents := range map[string]files{
		"a chart at the top": {"Chart.yaml": chartMetadata, "templates/a.yaml": `{{ fail (.Files.Get "FILE") }}`},
		"a link in a chart":  {"a/Chart.yaml": chartMetadata, "a/link": "link to ../FILE", "a/templates/a.yaml": printsLink},
		"a chain of links": {
			"a/Chart.yaml": chartMetadata, "a/link": "link to ../b", "b": "link to c/FILE", "c": "link to .", "a/templates/a.yaml": printsLink,
		},
		"a linked folder":  {"a/Chart.yaml": chartMetadata, "a/link": "link to ../b", "b": "link to c/NAME", "c": "link to FOLDER", "a/templates/a.yaml": printsLink},
		"a linked archive": {"a/Chart.yaml": chartMetadata, "a/charts/b.tgz": "link to ../../FILE", "kustomization.yaml": "resources: [a/charts/b.tgz]"},
		"linked values":    {"a/Chart.yaml": chartMetadata, "a/values.yaml": "link to ../FILE", "a/templates/a.yaml": printsValue},
		"a generator": {
			"kustomization.yaml": "resources: [a.yaml]\nconfigMapGenerator: [{name: a, files: [values.yaml=FILE], options: {disableNameSuffixHash: true}}]",
			"a.yaml":             release, "a/Chart.yaml": chartMetadata, "a/templates/a.yaml": printsValue,
		},
		"a file of values": {
			"kustomization.yaml":  "helmCharts: [{name: a, valuesFile: FILE}]",
			"charts/a/Chart.yaml": chartMetadata, "charts/a/templates/a.yaml": "kind: A\nmetadata: {name: a{{ .Values.token }} }",
		},
		"Argo CD": {"b.yaml": application + "{path: a, helm: {valueFiles: [../FILE]}}", "a/Chart.yaml": chartMetadata, "a/templates/a.yaml": printsValue},
		"Helmfile": {
			"helmfile.yaml": "releases:\n- {name: a, chart: ./a, values: [FILE]}", "a/Chart.yaml": chartMetadata, "a/templates/a.yaml": printsValue,
		},
		"a resource":            {"kustomization.yaml": "resources: [FILE]"},
		"a linked manifest":     {"a.yaml": "link to FILE"},
		"the error for a patch": {"kustomization.yaml": "resources: [web.yaml]\npatches: [{path: FILE}]", "web.yaml": web},
	} {
		// The first file is tracked, and shows that the route leads to the output.
		for i, name := range []string{"public/token", "public/new", ".git/token", ".env", "clone/token", "../token", "b2/charts/token.tgz"} {
			top := write(t, files{name: secret, "public/a": "", ".gitignore": "!.env\n", "b2/Chart.yaml": "type: library"})
			named := strings.NewReplacer("FILE", name, "FOLDER", filepath.Dir(name), "NAME", filepath.Base(name))
			for path, content := range contents {
				put(t, top, files{path: named.Replace(content)})
			}
			gittest.AddAll(t, top, "public/new", ".env", "clone/token", "b2/charts/token.tgz")
			if name == "clone/token" {
				gittest.AddAll(t, filepath.Join(top, "clone"))
			}
			objects, problems := render(t, top)
			assert.Equal(t, i == 0, strings.Contains(objects+problems, "hunter2"), "%s to %s:\n%s%s", route, name, objects, problems)
		}
	}
}

func TestACommitCannotMakeAJobsCloneItsOwn(t *testing.T) {
	testenv.Slow(t)
	for name, commands := range map[string]string{
		"as a submodule":         "update-index --add --cacheinfo 160000," + strings.Repeat("1", 40) + ",clone",
		"by a file in its place": "add clone/a",
	} {
		top := t.TempDir()
		put(t, top, files{"kustomization.yaml": "resources: [clone/token]", "clone/a": "", "clone/token": secret})
		git(t, top, "init; add kustomization.yaml; "+commands)
		git(t, filepath.Join(top, "clone"), "init; add .")
		objects, problems := render(t, top)
		assert.NotContains(t, objects+problems, "hunter2", name)
	}
}

func TestACommitCannotRedirectTheDirectoryThatIsNamed(t *testing.T) {
	top := write(t, files{"../outside/a/a.yaml": secret, "own/a/a.yaml": web, "out": "link to ../outside", "in": "link to own", "other": "link to clone"})
	put(t, top, files{"clone/a/a.yaml": secret, "mine": "link to ../outside"})
	gittest.AddAll(t, filepath.Join(top, "clone"))
	t.Chdir(top)
	for _, name := range []string{"out", "out/", "out/a", "out/a/a.yaml", filepath.Join(top, "out"), "other"} {
		_, err := gitops.Open(name)
		require.ErrorContains(t, err, "is a link in Git that leads out of the tracked files", name)
	}
	assert.Equal(t, []string{"own/a/a.yaml"}, open(t, "in/a").WritableFiles())
	assert.Equal(t, []string{"a/a.yaml"}, open(t, "mine").WritableFiles(), "no commit has made this link")
}

// archive returns the archive of a chart b with a template.
func archive(t *testing.T, template string) string {
	t.Helper()
	var packed bytes.Buffer
	compressed := gzip.NewWriter(&packed)
	writer := tar.NewWriter(compressed)
	require.NoError(t, writer.AddFS(fstest.MapFS{
		"b/Chart.yaml": {Data: []byte("apiVersion: v2\nname: b\nversion: 1.0.0\n")}, "b/templates/a.yaml": {Data: []byte(template)},
	}))
	require.NoError(t, writer.Close())
	require.NoError(t, compressed.Close())
	return packed.String()
}

func TestAnUntrackedArchiveIsReadOnlyAsASubchart(t *testing.T) {
	testenv.Slow(t)
	chart, packed := files{"a/Chart.yaml": chartMetadata}, archive(t, secret)
	for name, test := range map[string]struct {
		tracked, untracked files
		isRead             bool
	}{
		"a dependency":          {chart, files{"a/charts/b-1.0.0.tgz": packed}, true},
		"beside tracked files":  {files{"a/Chart.yaml": chartMetadata, "a/charts/.keep": ""}, files{"a/charts/b-1.0.0.tgz": packed}, true},
		"one that Helm ignores": {files{"a/Chart.yaml": chartMetadata, "a/.helmignore": "b-*"}, files{"a/charts/b-1.0.0.tgz": packed}, false},
		"an untracked chart":    {files{"a/b": ""}, files{"a/Chart.yaml": chartMetadata, "a/charts/b.tgz": packed}, false},
		"a linked archive":      {files{"a/Chart.yaml": chartMetadata, "a/charts/b.tgz": "link to ../../backup.tgz"}, files{"backup.tgz": packed}, false},
		"an untracked link":     {chart, files{"a/charts/b.tgz": "link to ../../backup.tgz", "backup.tgz": packed}, false},
		"a linked folder":       {files{"a/Chart.yaml": chartMetadata, "a/charts": "link to ../backups"}, files{"backups/b.tgz": packed}, false},
		"no archive":            {chart, files{"a/charts/b.tgz": secret}, false},
		"a dependency whose name makes it a plain file": {files{
			"a/Chart.yaml": chartMetadata + "dependencies: [{name: ../files, repository: 'file://../c'}]", "c/Chart.yaml": "type: library",
			"a/templates/a.yaml": `{{ .Files.Get "files/charts/b.tgz" }}`,
		}, files{"c/charts/b.tgz": secret}, false},
	} {
		top := write(t, test.tracked)
		put(t, top, test.untracked)
		objects, problems := render(t, top)
		assert.Equal(t, test.isRead, strings.Contains(objects+problems, "hunter2"), "%s:\n%s%s", name, objects, problems)
	}
}

func TestUntrackedManifestsAreNamed(t *testing.T) {
	top := write(t, files{"a/a.yaml": ""})
	put(t, top, files{"a/b.yml": "", "new/b/c.yaml": "", "a/b.json": "", ".cache/a.yaml": "", "node_modules/a.yaml": "", "clone/.git": "", "clone/a.yaml": ""})
	assert.ElementsMatch(t, []string{"a/b.yml", "new/b/c.yaml"}, open(t, top).UntrackedFiles())
	for _, name := range []string{"new", "a/b.yml"} {
		_, err := gitops.Open(filepath.Join(top, name))
		require.ErrorContains(t, err, "Git does not track it, so the export does not read it: add it with git add")
	}
}

func TestOutsideOfGitAllIsReadButRepositories(t *testing.T) {
	top := write(t, files{".gitignore": "*", "a.yaml": "", "b.yaml": "link to clone/a.yaml", "clone/a.yaml": secret, "clone/.git/HEAD": ""})
	require.NoError(t, os.RemoveAll(filepath.Join(top, ".git")))
	assert.Equal(t, []string{"a.yaml"}, open(t, top).WritableFiles())
	objects, _ := render(t, top)
	assert.Empty(t, objects)
}
