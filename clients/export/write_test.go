package export_test

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/tidemark-project/tidemark/clients/export"
	"github.com/tidemark-project/tidemark/internal/testenv"
	"github.com/tidemark-project/tidemark/internal/testenv/gittest"
)

// resized is a container that should go from 2 cores and 4Gi, which is also its limit, to 500m and 1Gi.
func resized(service, kind, container, more string) string {
	namespace, name, _ := strings.Cut(strings.Split(service, ":")[0], "/")
	return fmt.Sprintf(`service: %q workload {namespace: %q kind: %q name: %q container: %q}
		current {cpu_millis: 2000 memory_bytes: 4294967296 replicas: 2} recommended {cpu_millis: 500 memory_bytes: 1073741824 replicas: 2}
		current_limits {memory_bytes: 4294967296} recommended_limits {memory_bytes: 1073741824} %s`, service, namespace, kind, name, container, more)
}

const (
	oldAmounts = "{requests: {cpu: 2, memory: 4096Mi}, limits: {memory: 4Gi}}"
	newAmounts = "{requests: {cpu: 500m, memory: 1Gi}, limits: {memory: 1Gi}}"
)

func deployment(metadata, podSpec string) string {
	return "kind: Deployment\nmetadata: {" + metadata + "}\nspec:\n  replicas: 2\n  template:\n    spec:\n      " + strings.ReplaceAll(podSpec, "\n", "\n      ") + "\n"
}

// write exports recommendations in the text format to a path, and returns all that it prints.
func write(t *testing.T, e export.Export, path string, recommendations ...string) (string, error) {
	t.Helper()
	var output strings.Builder
	e.Stdout, e.Stderr = &output, &output
	err := e.Write(t.Context(), serve(t, recommendations...), export.Target{Path: path})
	return output.String(), err
}

// In the files of these tests, RESIZED stands for amounts that have to change, and KEPT for amounts that must stay.
func TestExportEditsARepository(t *testing.T) {
	testenv.Slow(t)
	const main = "containers:\n- name: main\n  resources: "
	web := resized("shop/web", "Deployment", "main", "")
	for name, test := range map[string]struct {
		services  []string
		files     map[string]string
		untracked []string
		export    export.Export
		fails     string
		prints    []string
	}{
		"a manifest is found by kind, name and namespace": {
			services: []string{web},
			files: map[string]string{
				"all.yml": deployment("name: web, namespace: lab", main+"KEPT") + "---\n" + deployment("name: web", main+"RESIZED # mine") +
					"---\n" + strings.Replace(deployment("name: web", main+"KEPT"), "Deployment", "StatefulSet", 1),
				"overlay/env.yaml":        deployment("name: web", "containers:\n- name: main\n  env: []"),
				"chart/templates/a.yaml":  "{{- if .Values.web }}\nkind: Deployment\n{{- end }}\n",
				".git/not-part-of-it.yml": deployment("name: web", main+"KEPT"),
			},
			prints: []string{
				"is sized in all.yml:19", "CPU: request from 2 to 500m", "Memory: request from 4096Mi to 1Gi", "the memory limit falls by more than half",
				"The export changed 1 service in 1 file, and left out 0.",
			},
		},
		"init containers of the same size follow, and native sidecars have their own": {
			services: []string{web, resized("shop/web:proxy", "Deployment", "proxy", "")},
			files: map[string]string{"web.yaml": deployment("name: web", main+"RESIZED\ninitContainers:\n- {name: migrate, resources: RESIZED}\n"+
				"- {name: proxy, restartPolicy: Always, resources: RESIZED}\n- {name: logs, restartPolicy: Always, resources: KEPT}")},
			prints: []string{"the init container migrate follows"},
		},
		"custom resources are found, also with lists": {
			services: []string{resized("shop/db", "Cluster", "postgres", ""), resized("shop/api", "Rollout", "main", "")},
			files: map[string]string{
				"db.yaml":    "{apiVersion: postgresql.cnpg.io/v1, kind: Cluster, metadata: {name: db}, spec: {resources: RESIZED}}",
				"other.yaml": "{apiVersion: cluster.x-k8s.io/v1, kind: Cluster, metadata: {name: db}, spec: {resources: KEPT}}",
				"api.yaml":   "apiVersion: argoproj.io/v1alpha1\n" + strings.Replace(deployment("name: api", main+"RESIZED"), "Deployment", "Rollout", 1),
			},
		},
		"a kind of another group is another object": {
			services: []string{resized("shop/web", "Deployment.example.com", "main", "")},
			files: map[string]string{
				"own.yaml":   "apiVersion: example.com/v1\n" + deployment("name: web", main+"RESIZED"),
				"other.yaml": "apiVersion: apps/v1\n" + deployment("name: web", main+"KEPT"),
			},
		},
		"all sizes name a resized workload that is in no file": {
			services: []string{web, `service: "shop/api" workload {namespace: "shop" kind: "Rollout" name: "api" container: "main"}
				current {cpu_millis: 500} recommended {cpu_millis: 500} last_change {sentence: "Raised."}`},
			files:  map[string]string{"web.yaml": deployment("name: web", main+"RESIZED")},
			export: export.Export{All: true},
			prints: []string{"shop/api", "left out 1"},
		},
		"and so they do if its last change is unknown": {
			services: []string{web, `service: "shop/api" workload {namespace: "shop" kind: "Rollout" name: "api" container: "main"}
				current {cpu_millis: 500} recommended {cpu_millis: 500}`},
			files:  map[string]string{"web.yaml": deployment("name: web", main+"RESIZED")},
			export: export.Export{All: true},
			prints: []string{"  - shop/api", "left out 1"},
		},
		"the text counts what has no recommendation": {
			services: []string{
				web, `service: "shop/new" state: RECOMMENDATION_STATE_PENDING`, `service: "shop/twice" reasons {code: "NAME_COLLISION"}`,
				resized("shop/held", "Deployment", "main", `withheld: ["cpu", "memory"]`),
			},
			files:  map[string]string{"web.yaml": deployment("name: web", main+"RESIZED")},
			prints: []string{"left out 2", "withhold a change of 1 service", "  - shop/new", "  - shop/twice"},
		},
		"a check fails for an unproven edit": {
			services: []string{web}, files: map[string]string{"web.yaml": deployment("name: web, namespace: shop", main+"{requests: {cpu: 3}}")},
			export: export.Export{Check: true}, fails: "which were left out", prints: []string{"unproven"},
		},
		"a marker wins over a manifest": {
			services: []string{web, resized("shop/cart", "Deployment", "main", "")},
			files: map[string]string{
				"base.yaml":   deployment("name: web", main+"KEPT"),
				"values.yaml": "web:\n  # tidemark: shop/web\n  # It is slow.\n  resources: RESIZED\ncart:\n  mainResources: RESIZED #tidemark: shop/cart\n",
			},
		},
		"a marker takes only the block that it is at": {
			services: []string{web, resized("shop/cart", "Deployment", "main", ""), resized("shop/old", "Deployment", "main", ""), resized("shop/mesh", "Deployment", "main", "")},
			files: map[string]string{
				"values.yaml": "resources:\n  web: RESIZED # tidemark: shop/web\n  other: KEPT\n# resources: # tidemark: shop/old\ninitResources: KEPT\n" +
					"proxy:\n  resources: {cpu: {request: 2, limit: 3}} # tidemark: shop/mesh\n",
				"cart.yaml":     deployment("name: cart", main+"KEPT"),
				"template.yaml": "{{- if .a }}\nresources: KEPT # tidemark: shop/cart\n{{- end }}\n",
			},
			prints: []string{"known to make one.\n  - shop/old", "its marker in values.yaml:7 is at no block", "template.yaml marks it, but is a template"},
		},
		"what cannot be placed is named": {
			services: []string{
				web, resized("shop/lost", "Deployment", "main", ""), resized("shop/shared", "Deployment", "main", ""),
				resized("shop/flux", "Deployment", "main", ""), resized("shop/astray", "Deployment", "main", ""),
			},
			files: map[string]string{
				"web.yaml":    deployment("name: web", main+"RESIZED"),
				"tabs.yaml":   "metadata:\n\tname: lost\n",
				"astray.yaml": "# tidemark: shop/astray\n" + deployment("name: astray", main+"KEPT"),
				"values.yaml": "a: {resources: &big KEPT} # tidemark: shop/shared\nb: {resources: *big}\nc:\n  resources: KEPT # tidemark: shop/wbe\n" +
					"d:\n  resources: # tidemark: shop/flux\n    requests:\n      cpu: ${CPU}\n",
			},
			prints: []string{
				"deploys no Deployment with this name", "`# tidemark: shop/lost`", "line 1 is shared through a YAML anchor",
				"tabs.yaml has its name", "values.yaml:8 has", "${CPU}", "values.yaml:4 is marked for shop/wbe", "astray.yaml:1: the marker of shop/astray is at no block",
			},
		},
		"two blocks for a service stop no other": {
			services: []string{web, resized("shop/cart", "Deployment", "main", "")},
			files: map[string]string{
				"cart.yaml": deployment("name: cart", main+"RESIZED"), "a.yaml": deployment("name: web", main+"KEPT"), "b.yaml": deployment("name: web", main+"KEPT"),
			},
			prints: []string{"each of a.yaml and b.yaml", "changed 1 service in 1 file, and left out 1"},
		},
		"a manifest of two namespaces stays, also if only one is selected": {
			services: []string{web, strings.ReplaceAll(resized("lab/web", "Deployment", "main", ""), "500 ", "2000 ") + ` withheld: "memory"`},
			files:    map[string]string{"base.yaml": deployment("name: web", main+"KEPT")},
			export:   export.Export{Namespaces: []string{"shop"}}, prints: []string{"may also be that of lab/web"},
		},
		"a cause for which files cannot be rendered is named once": {
			services: []string{web, resized("shop/lost", "Deployment", "main", "")},
			files: map[string]string{
				"web.yaml":             deployment("name: web", main+"RESIZED"),
				"a/kustomization.yaml": "resources: [https://example.com/a.yaml]", "b/kustomization.yaml": "resources: [https://example.com/b.yaml]",
			},
			prints: []string{"a/kustomization.yaml is rendered without what is not in the repository: https://example.com/a.yaml. The same holds for b/kustomization.yaml"},
		},
		"a check changes nothing": {
			services: []string{web}, files: map[string]string{"web.yaml": deployment("name: web", main+"KEPT")}, export: export.Export{Check: true},
			fails: "the files of 1 of the services would change",
		},
		"a check fails for a service that is left out": {
			services: []string{web}, files: map[string]string{"web.yaml": "# Do not edit.\n" + deployment("name: web", main+"KEPT")}, export: export.Export{Check: true},
			fails: "1 of the services, which were left out",
		},
		"it is no error if only a service from elsewhere is due": {
			services: []string{web, resized("shop/cart", "Deployment", "main", `withheld: ["cpu", "memory"]`)},
			files:    map[string]string{"cart.yaml": deployment("name: cart", main+"KEPT")}, prints: []string{"left out 1"},
		},
		"a manifest that is not yet added to Git is named": {
			services:  []string{web, resized("shop/cart", "Deployment", "main", "")},
			files:     map[string]string{"web.yaml": deployment("name: web", main+"RESIZED"), "new/cart.yaml": deployment("name: cart", main+"KEPT")},
			untracked: []string{"new/cart.yaml"},
			prints:    []string{"Not read, because Git does not track them: new/cart.yaml", "some YAML files were not read, because Git does not track them"},
		},
		"and it is the cause if nothing else is found": {
			services: []string{web}, files: map[string]string{"web.yaml": deployment("name: web", main+"KEPT")}, untracked: []string{"web.yaml"},
			fails: "add their files with git add", prints: []string{"does not track them: web.yaml"},
		},
		"a directory without the services is an error": {
			services: []string{web}, files: map[string]string{"a.yaml": "a: b"}, fails: "has any of the services",
		},
	} {
		t.Run(name, func(t *testing.T) {
			t.Chdir(t.TempDir())
			for path, content := range test.files {
				require.NoError(t, os.MkdirAll(filepath.Dir(path), 0o755))
				require.NoError(t, os.WriteFile(path, []byte(strings.NewReplacer("RESIZED", oldAmounts, "KEPT", oldAmounts).Replace(content)), 0o640))
			}
			gittest.AddAll(t, ".", test.untracked...)
			var printsAgain []string
			if test.fails == "" {
				printsAgain = []string{"No file has been changed"}
			}
			for _, prints := range [][]string{test.prints, printsAgain} {
				output, err := write(t, test.export, ".", test.services...)
				requireOutcome(t, test.fails, err)
				for _, text := range prints {
					require.Contains(t, output, text)
				}
				for path, content := range test.files {
					got, err := os.ReadFile(path)
					require.NoError(t, err)
					require.Equal(t, strings.NewReplacer("RESIZED", newAmounts, "KEPT", oldAmounts).Replace(content), string(got), path)
					info, err := os.Stat(path)
					require.NoError(t, err)
					require.EqualValues(t, 0o640, info.Mode().Perm())
				}
			}
		})
	}
}

func TestExportWritesOnlyWhatIsDue(t *testing.T) {
	web, held := resized("shop/web", "Deployment", "main", ""), resized("shop/web", "Deployment", "main", `withheld: "memory"`)
	due, all := export.Export{}, export.Export{All: true}
	scaled := strings.Replace(web+" sizes_replicas: true", "1073741824 replicas: 2", "1073741824 replicas: 3", 1)
	applied := strings.NewReplacer("2000 ", "500 ", "4294967296", "1073741824").Replace(web)
	marked := func(resources string) string { return "# tidemark: shop/web\nresources:" + resources + "\n" }
	pod := func(resources, more string) string {
		return deployment("name: web", "containers: [{name: main, resources: "+resources+"}]"+more)
	}
	withReplicas := func(replicas, manifest string) string {
		return strings.Replace(manifest, "replicas: 2", "replicas: "+replicas, 1)
	}
	for name, test := range map[string]struct {
		service               string
		export                export.Export
		before, after, prints string
	}{
		"an empty block gets all amounts, as it may switch a chart's preset off": {
			held, due, marked(" {}"), marked("\n  requests:\n    cpu: 500m\n    memory: 4Gi\n  limits:\n    memory: 4Gi"), "CPU: request set to 500m",
		},
		"a patch gets only those that change": {held, due, marked(" {requests: {cpu: 2}}"), marked(" {requests: {cpu: 500m}}"), "from 2 to 500m"},
		"a request that followed its limit is written out": {
			web, due, marked(" {limits: {memory: 4Gi}}"), marked(" {requests: {cpu: 500m, memory: 1Gi}, limits: {memory: 1Gi}}"), "set to 1Gi",
		},
		"memory that a person has raised in Git stays": {
			held, all, marked(" {requests: {cpu: 2, memory: 8Gi}}"), marked(" {requests: {cpu: 500m, memory: 8Gi}}"), "has other amounts of memory",
		},
		"memory that an agent has raised is written, also while a scale-down is withheld": {
			held, all, marked(" {requests: {cpu: 2, memory: 2Gi}}"), marked(" {requests: {cpu: 500m, memory: 4Gi}}"), "from 2Gi to 4Gi",
		},
		"what an agent has applied is left out": {applied, due, marked(" " + oldAmounts), marked(" " + oldAmounts), "No file has been changed"},
		"unless all is asked for":               {applied, all, marked(" " + oldAmounts), marked(" " + newAmounts), "falls by more than half, from 4Gi"},
		"replicas are written":                  {scaled, due, pod(oldAmounts, ""), withReplicas("3", pod(newAmounts, "")), "Replicas: from 2 to 3"},
		"but not over a variable": {
			scaled, due, withReplicas("${N}", pod(oldAmounts, "")), withReplicas("${N}", pod(newAmounts, "")), "should have 3 replicas",
		},
		"an init container follows in the resource that it shares": {
			web, due, pod(oldAmounts, "\ninitContainers: [{name: a, resources: {requests: {cpu: 2, memory: 64Mi}}}, {name: b}]"),
			pod(newAmounts, "\ninitContainers: [{name: a, resources: {requests: {cpu: 500m, memory: 64Mi}}}, {name: b}]"), "the init container a follows",
		},
	} {
		path := filepath.Join(t.TempDir(), "a.yaml")
		require.NoError(t, os.WriteFile(path, []byte(test.before), 0o600))
		output, err := write(t, test.export, path, test.service)
		require.NoError(t, err, name)
		require.Contains(t, output, test.prints, name)
		got, err := os.ReadFile(path)
		require.NoError(t, err)
		require.Equal(t, test.after, string(got), name)
	}
}
