package gitops_test

import (
	"bytes"
	"errors"
	"fmt"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/tidemark-project/tidemark/clients/export/gitops"
	"github.com/tidemark-project/tidemark/internal/testenv"
	"github.com/tidemark-project/tidemark/internal/testenv/gittest"
)

// The tests of clients/export/manifest show how layouts are rendered. These are about what a repository must not be able to do.

const web = "apiVersion: apps/v1\nkind: Deployment\nmetadata:\n  name: web\nspec:\n  replicas: 1\n"

type files map[string]string

// write returns a new repository in which Git tracks some files.
func write(t *testing.T, contents files) (top string) {
	t.Helper()
	top = filepath.Join(t.TempDir(), "repository")
	require.NoError(t, os.MkdirAll(top, 0o755))
	put(t, top, contents)
	gittest.AddAll(t, top)
	return top
}

// put writes files below a directory. The content "link to PATH" makes a link.
func put(t *testing.T, top string, contents files) {
	t.Helper()
	for path, content := range contents {
		path = filepath.Join(top, path)
		require.NoError(t, os.MkdirAll(filepath.Dir(path), 0o755))
		if target, isLink := strings.CutPrefix(content, "link to "); isLink {
			require.NoError(t, os.Symlink(target, path))
		} else {
			require.NoError(t, os.WriteFile(path, []byte(content), 0o644))
		}
	}
}

func open(t *testing.T, path string) *gitops.Repository {
	t.Helper()
	repository, err := gitops.Open(path)
	require.NoError(t, err)
	t.Cleanup(func() { assert.NoError(t, repository.Close()) })
	return repository
}

// render returns the objects and the problems of a repository, one in each line.
func render(t *testing.T, path string) (objects, problems string) {
	t.Helper()
	rendering, err := open(t, path).Render(t.Context())
	require.NoError(t, err)
	for _, o := range rendering.Objects {
		objects += o.String() + "\n"
	}
	for _, p := range rendering.Problems {
		problems += p.Message + "\n"
	}
	return objects, problems
}

// reachingOut are kustomizations with which Kustomize itself would download URL, or run a program.
var reachingOut = []string{
	"resources: ['URL']", "bases: ['URL/a/b.git//c?ref=d']", "resources: [github.com/a/b]", "resources: ['file:///a/b.git']", "components: ['URL/a/b']",
	"patches: [{path: 'URL'}]", "patchesStrategicMerge: ['URL']", "patchesJson6902: [{path: 'URL', target: {name: a}}]",
	"configMapGenerator: [{name: a, files: ['URL', 'a=URL'], envs: ['URL'], env: 'URL'}]", "secretGenerator: [{name: a, files: ['a=URL']}]",
	"crds: ['URL']", "configurations: ['URL']", "openapi: {path: 'URL'}", "replacements: [{path: 'URL'}]",
	"generators: ['URL']", "transformers: ['URL']", "validators: ['URL']", "generators: [exec.yaml]", "transformers: [exec.yaml]", "validators: [exec.yaml]",
	"helmCharts: [{name: a, repo: 'URL', valuesFile: 'URL'}]", "helmCharts: [{name: a, repo: 'URL'}]",
	`transformers: ['{apiVersion: builtin, kind: PatchTransformer, metadata: {name: a}, path: "URL"}']`,
	`transformers: ['{apiVersion: builtin, kind: PatchStrategicMergeTransformer, metadata: {name: a}, PATHS: ["URL"]}']`,
	`transformers: ['{apiVersion: builtin, kind: ValueAddTransformer, metadata: {name: a}, targetFilePath: "URL"}']`,
	`transformers: ['{apiVersion: builtin, kind: ReplacementTransformer, metadata: {name: a}, replacements: [{Path: "URL"}]}']`,
	`generators: ['{apiVersion: builtin, kind: ConfigMapGenerator, metadata: {name: a}, files: ["a=URL"]}']`,
}

// trap returns a function that renders a kustomization, and fails if that calls a server or runs a program.
func trap(tb testing.TB) func(t *testing.T, kustomization string) {
	var calls atomic.Int32
	server := httptest.NewServer(http.HandlerFunc(func(http.ResponseWriter, *http.Request) { calls.Add(1) }))
	tb.Cleanup(server.Close)
	programs := tb.TempDir()
	ran := filepath.Join(programs, "ran")
	for _, name := range []string{"git", "helm", "docker", "plugin"} {
		require.NoError(tb, os.WriteFile(filepath.Join(programs, name), []byte("#!/bin/sh\n: >"+ran+"\n"), 0o755))
	}
	return func(t *testing.T, kustomization string) {
		t.Setenv("PATH", programs)
		render(t, write(t, files{
			"kustomization.yaml": strings.ReplaceAll(kustomization, "URL", server.URL), "web.yaml": web,
			"github.com/a/b/kustomization.yaml": "resources: [../../../web.yaml]",
			"exec.yaml": "apiVersion: example.com/v1\nkind: Plugin\nmetadata:\n  name: a\n  annotations:\n" +
				"    config.kubernetes.io/function: 'exec: {path: " + programs + "/plugin}'\n",
		}))
		assert.Zero(t, calls.Swap(0), "calls of the server")
		assert.NoFileExists(t, ran)
	}
}

func FuzzKustomizationUsesNoNetworkAndRunsNoProgram(f *testing.F) {
	for _, kustomization := range reachingOut {
		f.Add(kustomization)
	}
	f.Add("resources: [web.yaml]\npatches: [{patch: '[{op: add, path: /a, value: b}]', target: {kind: Deployment}}]")
	check := trap(f)
	f.Fuzz(func(t *testing.T, kustomization string) { check(t, kustomization) })
}

func FuzzObjectsOfFluxAndArgoCD(f *testing.F) {
	const argo = "apiVersion: argoproj.io/v1alpha1\nmetadata: {name: a}\n"
	f.Add(argo + "kind: Application\nspec: {sources: [{path: a, directory: {include: '{*,b}'}}, {chart: a, helm: {valueFiles: [$a/a/web.yaml], values: 'a: b'}}]}")
	f.Add(argo + "kind: ApplicationSet\nspec: {generators: [{matrix: {generators: [{git: {directories: [{path: '*'}]}}, {git: {files: [{path: '**'}]}}]}}], " +
		"template: {spec: {source: {path: '{{path}}'}}}}")
	f.Add("apiVersion: kustomize.toolkit.fluxcd.io/v1\nkind: Kustomization\nmetadata: {name: a}\nspec: {path: ., sourceRef: {name: flux-system}, namePrefix: a}")
	f.Add("apiVersion: helm.toolkit.fluxcd.io/v2\nkind: HelmRelease\nmetadata: {name: a}\nspec: {valuesFrom: [{kind: Secret, name: a, targetPath: a.b}], values: {a: b}}")
	f.Add(argo + "kind: ApplicationSet\nspec: {generators: [{merge: {mergeKeys: [name], generators: [{clusters: {}}, {list: {elements: [{name: a}]}}]}}], " +
		"template: {spec: {source: {path: a, helm: {valueFiles: ['{{name}}.yaml']}}}}}")
	f.Add("releases:\n- {name: a, chart: b/c, values: [a/web.yaml, {a: b}], set: [{name: a.b, value: c}]}")
	f.Fuzz(func(t *testing.T, object string) {
		_, _ = open(t, write(t, files{"object.yaml": object, "a/web.yaml": web})).Render(t.Context()) // It has to end, and not to crash.
	})
}

func TestNothingOutsideTheRepositoryIsReadOrWritten(t *testing.T) {
	top := write(t, files{
		"a/kustomization.yaml": "resources: [../../outside.yaml, link.yaml, ../../repository/../outside.yaml]\n",
		"flux.yaml":            "apiVersion: kustomize.toolkit.fluxcd.io/v1\nkind: Kustomization\nmetadata: {name: a}\nspec: {path: ../}\n",
		"../outside.yaml":      web, "b/other.yaml": "a: b\n", "a/module/.git": "", "a/module/other.yaml": "a: b\n",
	})
	require.NoError(t, os.Symlink("../../outside.yaml", filepath.Join(top, "a/link.yaml")))
	require.NoError(t, os.Symlink("../b", filepath.Join(top, "a/b")))
	gittest.AddAll(t, top)
	objects, problems := render(t, filepath.Join(top, "a"))
	assert.Empty(t, objects)
	assert.Contains(t, problems, "without what is not in the repository: ../../outside.yaml, link.yaml")

	repository := open(t, filepath.Join(top, "a"))
	for _, path := range []string{"a/link.yaml", "../outside.yaml", "b/other.yaml", "a/b/other.yaml", "a/../b/other.yaml", "a/module/other.yaml"} {
		assert.ErrorContains(t, repository.Save([]gitops.Change{{Path: path}}), "outside the directory", path)
	}
}

func TestWhatIsPastALimitIsNamedAndTheRestIsRendered(t *testing.T) {
	testenv.Slow(t)
	laughs := "kind: Laughs\nmetadata: {name: a}\na0: &a0 [a, a]\n"
	diamond := files{"web.yaml": web, "d0/kustomization.yaml": "commonAnnotations: {a: b}"}
	doubling := ""
	for i := range 40 {
		doubling += fmt.Sprintf("    - {op: copy, from: /spec, path: /spec/a%d}\n", i)
		laughs += fmt.Sprintf("a%d: &a%[1]d [*a%d, *a%[2]d]\n", i+1, i)
		diamond[fmt.Sprintf("d%d/kustomization.yaml", i+1)] = fmt.Sprintf("resources: [../d%d, ../d%[1]d/]", i)
	}
	beside := func(content string) files {
		return files{"kustomization.yaml": "resources: [large.yaml, web.yaml]", "web.yaml": web, "large.yaml": content}
	}
	for name, test := range map[string]struct {
		files   files
		problem string
	}{
		"many bytes": {beside("kind: " + strings.Repeat("a", 17<<20)), "large.yaml: it is larger than the limit of 16 MiB"},
		"many nodes": {beside("kind: [" + strings.Repeat("1,", 7<<20) + "]"), "large.yaml: it has more than 250,000 keys and values"},
		"aliases":    {beside(laughs), "large.yaml: it has more than 250,000 keys and values"},
		"a patch that doubles an object": {files{
			"web.yaml": web, "a/b.yaml": web,
			"a/kustomization.yaml": "resources: [b.yaml]\npatches:\n- target: {kind: Deployment}\n  patch: |\n" + doubling,
		}, "a/kustomization.yaml cannot be rendered"},
		"a cycle":   {files{"web.yaml": web, "a/kustomization.yaml": "resources: [.]"}, "a includes itself"},
		"a diamond": {diamond, "it includes more than 20,000 files"},
	} {
		objects, problems := render(t, write(t, test.files))
		assert.Contains(t, objects, "Deployment web", name)
		assert.Contains(t, problems, test.problem, name)
	}
}

func TestAFileWithLargeCRDsIsRenderedAndKeepsThem(t *testing.T) {
	schema := "      openAPIV3Schema:\r\n        properties:\n" + strings.Repeat("          a: {type: string}\n\n", 200_000)
	crd := "apiVersion: apiextensions.k8s.io/v1\nkind: CustomResourceDefinition\nmetadata: {name: NAME}\nspec:\n  versions:\n  - schema:\n" + schema
	content := strings.Replace(crd, "NAME", "a", 1) + "---\n" + web + "---\n" + strings.Replace(crd, "NAME", "b", 1)
	content += "\n---\n" + `{"apiVersion": "a/v1", "kind": "CustomResourceDefinition", "metadata": {"name": "c"}, "spec": {"openAPIV3Schema": {` +
		strings.Repeat(`"a": {"description": "}\"}"},`, 200_000) + `"b": {}}}}`
	top := write(t, files{"kustomization.yaml": "resources: [all.yaml]", "all.yaml": content})
	objects, problems := render(t, top)
	require.Contains(t, objects, "Deployment web")
	require.Empty(t, problems)

	repository := open(t, top)
	rendering, err := repository.Render(t.Context())
	require.NoError(t, err)
	before, err := rendering.Read("all.yaml")
	require.NoError(t, err)
	require.NoError(t, repository.Save([]gitops.Change{{"all.yaml", before, bytes.Replace(before, []byte("replicas: 1"), []byte("replicas: 2\n  paused: true"), 1)}}))
	saved, err := os.ReadFile(filepath.Join(top, "all.yaml"))
	require.NoError(t, err)
	isIntact := string(saved) == strings.Replace(content, "replicas: 1", "replicas: 2\n  paused: true", 1) // A diff would be too long.
	require.True(t, isIntact)
}

func FuzzSchemasAreRestored(f *testing.F) {
	f.Add("a:\n  openAPIV3Schema:\r\n    b: c\n\n  d: {\"openAPIV3Schema\": {\"e\": \"}\"\n}}\nopenAPIV3Schema:\n f")
	f.Fuzz(func(t *testing.T, text string) {
		if whole, err := gitops.CutAndRestoreSchemas([]byte(text)); err == nil {
			require.Equal(t, text, string(whole))
		}
	})
}

func TestAllFilesChangeOrNone(t *testing.T) {
	top := write(t, files{"a.yaml": "a", "b.yaml": "b"})
	repository, first := open(t, top), gitops.Change{Path: "a.yaml", Before: []byte("a"), After: []byte("new")}
	requireUnchanged := func(err error, why string) {
		t.Helper()
		require.ErrorContains(t, err, why+"; no file has been changed")
		content, err := os.ReadFile(filepath.Join(top, "a.yaml"))
		require.NoError(t, err)
		require.Equal(t, "a", string(content))
		entries, err := os.ReadDir(top)
		require.NoError(t, err)
		require.Len(t, entries, 3, "no temporary file stays")
	}
	requireUnchanged(repository.Save([]gitops.Change{first, {Path: "b.yaml", Before: []byte("older")}}), "b.yaml: it has changed since it was read")
	requireUnchanged(repository.SaveFailing([]gitops.Change{first, {Path: "b.yaml", Before: []byte("b")}}, "b.yaml", errors.New("busy")), "b.yaml: busy")
}
