package manifest_test

import (
	"fmt"
	"maps"
	"strings"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/tidemark-project/tidemark/clients/export/gitops"
	"github.com/tidemark-project/tidemark/clients/export/manifest"
	"github.com/tidemark-project/tidemark/internal/testenv"
)

// addedAmounts is what an export adds to values that have no size.
const addedAmounts = "resources:\n  requests:\n    cpu: 500m\n    memory: 1Gi\n  limits:\n    memory: 1Gi\n"

func chartNamed(name string) string { return "apiVersion: v2\nname: " + name + "\nversion: 1.0.0\n" }

// sizedBy returns the template of a Deployment whose resources are an expression.
func sizedBy(name, expression string) string {
	return deployment("name: "+name, "resources: {{ "+expression+" | toJson }}")
}

// withChart returns a chart for the Deployment web, and further files, which may replace those of the chart.
func withChart(more files) files {
	all := files{
		"chart/Chart.yaml": chartNamed("web"), "chart/values.yaml": "resources: KEPT\n",
		"chart/templates/web.yaml": sizedBy("'{{ .Release.Name }}'", ".Values.resources"),
	}
	maps.Copy(all, more)
	return all
}

// installed is like withChart, with an Application that gives the chart some values in the file shop.yaml.
func installed(values string, more files) files {
	all := withChart(more)
	all["shop.yaml"], all["a.yaml"] = values, application("web", "shop", "source: {path: chart, helm: {valueFiles: [../shop.yaml]}}")
	return all
}

var ofHelm = all(service("shop/web", label("app.kubernetes.io/instance", "web"), label("app.kubernetes.io/managed-by", "Helm")))

func TestASizeGoesIntoTheValuesOfItsRelease(t *testing.T) {
	testenv.Slow(t)
	const web = "chart/templates/web.yaml"
	bare := application("web", "shop", "source: {path: chart}")
	inline := application("web", "shop", "source: {path: chart, helm: {valuesObject: {resources: RESIZED}}}")
	published := application("web", "prod", "source: {chart: web}")
	refused := []string{"A chart's defaults serve all its releases"}
	runLayouts(t, map[string]layout{
		"an empty file":                           {files: installed("", nil), becomes: files{"shop.yaml": addedAmounts}},
		"a file of comments":                      {files: installed("---\n# None.", nil), becomes: files{"shop.yaml": "---\n# None.\n" + strings.TrimSpace(addedAmounts)}},
		"an empty map":                            {files: installed("{}\n", nil), becomes: files{"shop.yaml": "{resources: RESIZED}\n"}},
		"a file of only maps":                     {files: installed("a:\n  b: c\n", nil), becomes: files{"shop.yaml": "a:\n  b: c\n" + addedAmounts}},
		"a chart with no size":                    {files: installed("", files{"chart/values.yaml": "resources: {}\n", "b.yaml": limitRange}), becomes: files{"shop.yaml": addedAmounts}},
		"the defaults of a chart for one release": {files: withChart(files{"a.yaml": bare, "chart/values.yaml": "resources: RESIZED\n"})},
		"not if the server knows another":         {files: withChart(files{"a.yaml": bare}), others: all(service("prod/web")), becomes: files{"a.yaml": inline}},
		"not if the chart has values for another": {
			files: withChart(files{"a.yaml": bare, "chart/values-prod.yaml": "resources: OTHER\n"}), becomes: files{"a.yaml": inline},
		},
		"not if another takes it from a registry": {
			files: withChart(files{"a.yaml": bare + published}), becomes: files{"a.yaml": inline + published},
		},
		"nor common values that such a release may get": {
			files: withChart(files{
				"a.yaml": application("web", "shop", "source: {path: chart, helm: {valueFiles: [/all.yaml, /shop.yaml]}}"), "all.yaml": "resources: KEPT", "shop.yaml": "",
			}),
			others: all(service("prod/web")), becomes: files{"shop.yaml": addedAmounts},
		},
		"not if a script installs it too": {
			files: withChart(files{"a.yaml": bare, "ci/a.sh": "helm upgrade -i a \\\n  $TOP/chart -f b.yaml"}), becomes: files{"a.yaml": inline},
		},
		"not if nothing installs it": {files: withChart(nil), leftOut: 1, says: refused},
		"a subchart under an alias": {
			files: installed("", files{
				"chart/Chart.yaml": chartNamed("all") + "dependencies: [{name: sub, alias: front, version: 1.0.0, repository: 'file://../sub'}]\n", web: "",
				"sub/Chart.yaml": chartNamed("sub"), "sub/values.yaml": "resources: KEPT\n", "sub/templates/a.yaml": sizedBy("web", ".Values.resources"),
			}),
			becomes: files{"shop.yaml": "front:\n" + indent(2, addedAmounts)},
		},
		"a subchart from elsewhere": {
			services: all(service("shop/web"), service("shop/web-redis")), says: []string{"redis.resources (unproven)"},
			files: installed("resources: RESIZED\nredis: {resources: RESIZED}\n", files{
				"chart/Chart.yaml": chartNamed("web") + "dependencies: [{name: redis, version: 1.0.0, repository: 'oci://example.com'}]\n",
			}),
		},
		"keys of the chart's own": {
			files: installed("cpuRequest: 2\nmemory: {limit: 4Gi}\n", files{web: deployment("name: web",
				"resources: {requests: {cpu: {{ .Values.cpuRequest }}, memory: {{ .Values.memory.limit }} }, limits: {memory: {{ .Values.memory.limit }} } }")}),
			becomes: files{"shop.yaml": "cpuRequest: 500m\nmemory: {limit: 1Gi}\n"},
		},
		"a block that takes the place of a shared one": {
			services: all(service("shop/worker")),
			files:    installed("worker:\n  queue: a\n", files{"chart/templates/b.yaml": sizedBy("worker", ".Values.worker.resources | default .Values.resources")}),
			becomes:  files{"shop.yaml": "worker:\n  queue: a\n" + indent(2, addedAmounts)},
		},
		"replicas": {
			services: all(service("shop/web", replicas(3))),
			files:    installed("replicaCount: 2\nresources: RESIZED\n", files{web: sizedBy("web", ".Values.resources") + "  replicas: {{ .Values.replicaCount }}\n"}),
			becomes:  files{"shop.yaml": "replicaCount: 3\nresources: RESIZED\n"},
		},
	})
}

func TestAChartIsJudgedByItsOutput(t *testing.T) {
	testenv.Slow(t)
	beside := func(template string) files { return files{"chart/templates/b.yaml": template} }
	const object, kept = "kind: Job\nmetadata: {generateName: a-}\nspec: ", "resources: KEPT\n"
	const ofFlux = "chart: {spec: {chart: ./chart, sourceRef: {kind: GitRepository, name: a}}}\n"
	runLayouts(t, map[string]layout{
		"a hook gets the block too": {files: installed(kept, beside(object+"{{ toJson .Values.resources }}")), leftOut: 1, says: []string{"also serves the Job"}},
		"also one that only an upgrade has, in some clusters": {
			files:   installed(kept, beside(`{{ if and .Release.IsUpgrade (.Capabilities.APIVersions.Has "a/v1") }}`+object+"{{ toJson .Values.resources }}{{ end }}")),
			leftOut: 1, says: []string{"also serves the Job"},
		},
		"a template reads the file of values": {leftOut: 1, says: []string{"also serves the Job"}, files: withChart(files{
			"a.yaml": application("web", "shop", "source: {path: chart, helm: {valueFiles: [values-a.yaml]}}"), "chart/values-a.yaml": kept,
			"chart/templates/b.yaml": object + `{{ .Files.Get (printf "values-%s.yaml" "a") | fromYaml | toJson }}`,
		})},
		"something is computed from it": {
			files: installed(kept, beside(object+"a{{ .Values.resources.limits.memory }}")), leftOut: 1, says: []string{"would also change the Job"},
		},
		"the chart refuses the size": {
			files:   installed(kept, beside(`{{ if eq .Values.resources.limits.memory "1Gi" }}{{ fail "too small" }}{{ end }}`)),
			leftOut: 1, says: []string{"too small"},
		},
		"its schema does": {
			files: installed(kept, files{
				"chart/values.schema.json": `{"properties": {"resources": {"properties": {"requests": {"properties": {"cpu": {"type": "number"}}}}}}}`,
			}),
			leftOut: 1, says: []string{"values.schema.json, at resources.requests.cpu"},
		},
		"chance and time change nothing": {
			files: installed("resources: RESIZED\n", beside(object+`{{ list (randAlphaNum 9) uuidv4 now (genCA "a" 1).Key (required "a" .Values.a) | toJson }}`)),
		},
		"nor does a change of a copy": {files: installed("resources: RESIZED\n", files{
			"chart/templates/web.yaml": `{{ $_ := set (deepCopy .).Values.resources.limits "memory" "9Gi" }}` + sizedBy("web", ".Values.resources"),
		})},
		"a broken chart is named": {files: installed(kept, beside("{{ .Values.a.b }}")), leftOut: 1, says: []string{"templates/b.yaml:1"}},
		"and keeps edits out of the values that it shares": {
			files: installed(kept, files{
				"b/Chart.yaml": chartNamed("b"), "b/templates/b.yaml": "{{", "b.yaml": application("b", "b", "source: {path: b, helm: {valueFiles: [/shop.yaml]}}"),
			}),
			leftOut: 1, says: []string{"also serves the Helm release b/b"},
		},
		"inline values keep their types": {files: withChart(files{
			"a.yaml":                 helmRelease("name: web, namespace: shop", ofFlux+"values: {job: false, tag: '1', resources: RESIZED}"),
			"chart/templates/b.yaml": `{{ if or .Values.job (ne .Values.tag "1") }}` + object + "{{ toJson .Values.resources }}{{ end }}",
		})},
		"values from a ConfigMap": {files: withChart(files{
			"a.yaml": helmRelease("name: web, namespace: shop", ofFlux+"valuesFrom: [{kind: ConfigMap, name: b}]"),
			"b.yaml": "kind: ConfigMap\nmetadata: {name: b, namespace: shop}\ndata:\n  values.yaml: |\n    resources: RESIZED\n",
		})},
		"values from elsewhere may have the size": {
			files:   withChart(files{"a.yaml": helmRelease("name: web, namespace: shop", ofFlux+"valuesFrom: [{kind: Secret, name: b}]\nvalues: {resources: OTHER}")}),
			leftOut: 1, says: []string{"other amounts than the cluster"},
		},
		"a HelmRelease in a base": {files: withChart(files{
			"base/kustomization.yaml": "resources: [a.yaml]", "shop/kustomization.yaml": overlay("shop", ""),
			"base/a.yaml": helmRelease("name: web, namespace: shop", ofFlux+"values: {resources: RESIZED}"),
		})},
		"a patch after the chart": {files: withChart(files{"a.yaml": helmRelease("name: web, namespace: shop", ofFlux+"values: {resources: KEPT}\n"+
			"postRenderers:\n- kustomize:\n    patches:\n    - target: {kind: Deployment}\n      patch: |\n"+indent(8, deployment("name: web", "resources: RESIZED")))})},
		"a chart in a kustomization": {
			services: all(service("shop/eu-web")), becomes: files{"shop/values.yaml": addedAmounts},
			files: withChart(files{"shop/values.yaml": "", "shop/kustomization.yaml": "namespace: shop\nnamePrefix: eu-\nhelmGlobals: {chartHome: ..}\n" +
				"helmCharts: [{name: chart, releaseName: web, valuesFile: values.yaml}]\n"}),
		},
		"Helmfile": {files: withChart(files{
			"helmfile.yaml": "releases:\n- {name: web, namespace: shop, chart: chart, values: [{resources: RESIZED}]}\n- {name: web, namespace: prod, chart: chart}\n",
		})},
		"a template of Helmfile": {
			files: withChart(files{
				"helmfile.yaml.gotmpl": "releases:\n- name: {{ .Values.name }}\n  chart: ./chart\n", "ci/helmfile.yaml": "run: ${{ a }}",
			}),
			leftOut: 1, says: []string{"but helmfile.yaml.gotmpl cannot be rendered: it is a template of Helmfile, which the export does not interpret.\n"},
		},
	})
}

func TestACopyOfAManifestIsNotEdited(t *testing.T) {
	copied := func(more string) string {
		return deployment("name: web, namespace: shop"+more, "image: a\nresources: KEPT")
	}
	runLayouts(t, map[string]layout{
		"the output of kubectl": {files: files{"a.yaml": copied(", uid: 1a")}, leftOut: 1},
		"an example":            {files: files{"examples/a.yaml": copied("")}, leftOut: 1},
		"nor does a template among test data block one": {files: files{
			"web/a.yaml": deployment("name: web", "resources: RESIZED"), "tests/a.yaml": application("{{ .a }}", "b", "source:\n  path: web"),
		}},
		"of a workload of Helm": {files: files{"a.yaml": copied("")}, services: ofHelm, leftOut: 1},
		"beside the release that the labels name": {services: ofHelm, files: files{
			"a.yaml": copied(", labels: {heritage: Helm}"), "b.yaml": helmRelease("name: web, namespace: shop", "values: {resources: RESIZED}"),
		}},
	})
}

func TestEachEnvironmentHasItsOwnSize(t *testing.T) {
	testenv.Slow(t)
	byFiles := func(amounts string) files {
		return withChart(files{
			"apps/Chart.yaml": chartNamed("apps"), "apps/values-prod.yaml": "name: prod\n", "apps/values-test.yaml": "name: test\n",
			"apps/templates/web.yaml": application("web", "shop", "source: {path: chart, helm: {valueFiles: ['values-{{ .Values.name }}.yaml']}}"),
			"chart/values-prod.yaml":  "resources: " + amounts, "chart/values-test.yaml": "resources: KEPT",
		})
	}
	const list = "apps:\n- name: web\n  helmValues:\n    a: b\n"
	set := func(generators, source string) string {
		return "apiVersion: argoproj.io/v1alpha1\nkind: ApplicationSet\nmetadata: {name: all}\nspec:\n  generators: " + generators +
			"\n  template:\n    metadata: {name: web}\n    spec: {source: " + source + ", destination: {server: '{{server}}', namespace: shop}}\n"
	}
	directories := func(generators, parameter, amounts string) files {
		return files{
			"set.yaml":       set(generators, "{path: 'envs/{{"+parameter+"}}'}"),
			"envs/eu/a.yaml": deployment("name: web", "resources: "+amounts), "envs/us/a.yaml": deployment("name: web", "resources: OTHER"),
		}
	}
	const merged = "[{merge: {mergeKeys: [name], generators: [{clusters: {values: {dir: %s}}}, {list: {elements: [{name: a, values.dir: %s}]}}]}}]"
	listedTwice := directories("[{clusters: {}}]", "name", "RESIZED")
	listedTwice["second.yaml"] = listedTwice["set.yaml"]
	asksForFlag := []string{"with --environment"}
	runLayouts(t, map[string]layout{
		"only the user knows which":  {files: byFiles("KEPT"), leftOut: 1, says: append(asksForFlag, "environments prod and test")},
		"and says it":                {files: byFiles("RESIZED"), environment: "prod"},
		"or the cluster's name does": {files: byFiles("RESIZED"), services: all(service("shop/web", inCluster("prod")))},
		"a list of Applications with their values": {
			environment: "prod", becomes: files{"apps/values-prod.yaml": list + indent(4, addedAmounts)},
			files: withChart(files{
				"apps/Chart.yaml": chartNamed("apps"), "apps/values-prod.yaml": list, "apps/values-test.yaml": list,
				"apps/templates/all.yaml": "{{ range .Values.apps }}\n" +
					application("web", "shop", "source: {path: chart, helm: {values: {{ toYaml .helmValues | quote }} } }") + "{{ end }}",
			}),
		},
		"a chart that a script installs": {
			environment: "prod", becomes: files{"chart/values-prod.yaml": addedAmounts},
			files: withChart(files{"chart/values-prod.yaml": "", "chart/values-test.yaml": "", "chart/values-common.yaml": "resources: KEPT"}),
		},
		"whose only file may be an example": {files: withChart(files{"chart/values-example.yaml": ""}), leftOut: 1, says: asksForFlag},
		"or may be for the same namespace in another cluster": {
			files: withChart(files{
				"a.yaml":                 application("web", "shop", "source: {path: chart, helm: {valueFiles: [values-test.yaml]}}"),
				"chart/values-test.yaml": "", "chart/values-prod.yaml": "",
			}),
			leftOut: 1, says: asksForFlag,
		},
		"a directory for each cluster": {files: directories("[{clusters: {}}]", "name", "RESIZED")},
		"which two sets may list":      {files: listedTwice},
		"one for all with a label":     {files: directories("[{clusters: {}}]", "metadata.labels.env", "KEPT"), leftOut: 1, says: asksForFlag},
		"which the user names":         {files: directories("[{clusters: {}}]", "metadata.labels.env", "RESIZED"), environment: "eu"},
		"one for a listed cluster":     {files: directories(fmt.Sprintf(merged, "us", "eu"), "values.dir", "RESIZED")},
		"and one for all others":       {files: directories(fmt.Sprintf(merged, "eu", "us"), "values.dir", "KEPT"), leftOut: 1},
		"a file of values for some clusters": {
			environment: "eu", becomes: files{"envs/eu.yaml": addedAmounts},
			files: withChart(files{
				"set.yaml": set("[{clusters: {}}]", "{path: chart, helm: {ignoreMissingValueFiles: true, valueFiles: [/all.yaml, '/envs/{{name}}.yaml']}}"),
				"all.yaml": "resources: KEPT\n", "envs/eu.yaml": "",
			}),
		},
	})
}

func TestAnUnknownEnvironmentIsAnError(t *testing.T) {
	repository, err := gitops.Open(newRepository(t, files{"prod/a.yaml": deployment("name: web", "resources: KEPT")}))
	require.NoError(t, err)
	defer repository.Close()
	_, err = (&manifest.Placer{Environment: "prdo"}).Place(t.Context(), repository, manifest.Services{})
	require.ErrorContains(t, err, "values-prdo.yaml")
}

func TestTheTextFitsIntoAPullRequest(t *testing.T) {
	testenv.Slow(t)
	l := layout{files: files{}}
	for i := range 500 {
		name := fmt.Sprint("recommendation-service-", i)
		l.files[fmt.Sprint(i/10, ".yaml")] += "---\n" + deployment("namespace: production, name: "+name, "resources: RESIZED")
		l.services = append(l.services, service("production/"+name), service("elsewhere/"+name))
	}
	l.services[0].Current.Replicas, l.services[0].Recommended.Replicas = 1, 1
	text := strings.Join(l.export(t, newRepository(t, l.files)).Text("changed"), "\n")
	assert.Less(t, len(text), 65_536)
	assert.Equal(t, "The export changed 500 services in 50 files, and left out 500.\n\n"+
		"Over all replicas, the changed requests go from 1998 cores to 499.5 cores of CPU, and from 3996 GiB to 999 GiB of memory.\n\n"+
		"**Merging restarts the pods of 500 workloads.** With only one replica, production/recommendation-service-0 may be unavailable meanwhile.\n\n",
		text[:strings.Index(text, "|")])
	assert.Equal(t, 499, strings.Count(text, "| 2 → 500m | 4Gi → 1Gi | 2 pods |"))
	assert.Equal(t, 1, strings.Count(text, "deploys no Deployment"))
}
