package manifest_test

import (
	"archive/tar"
	"compress/gzip"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/tidemark-project/tidemark/internal/testenv"
	tidemarkv1 "github.com/tidemark-project/tidemark/proto/tidemark/v1"
)

func archiveOf(t *testing.T, contents files) string {
	var packed strings.Builder
	compressor := gzip.NewWriter(&packed)
	archive := tar.NewWriter(compressor)
	for name, content := range contents {
		require.NoError(t, archive.WriteHeader(&tar.Header{Name: name, Size: int64(len(content))}))
		_, err := archive.Write([]byte(content))
		require.NoError(t, err)
	}
	require.NoError(t, archive.Close())
	require.NoError(t, compressor.Close())
	return packed.String()
}

func TestAHiddenUserOfAValueKeepsItsSize(t *testing.T) {
	testenv.Slow(t)
	const job = "kind: Job\nmetadata: {name: a}\nspec: {{ toJson .Values.resources }}{{ end }}"
	helmfile := func(more, says string) layout {
		return layout{leftOut: 1, says: []string{says}, files: withChart(files{
			"helmfile.yaml": "releases:\n- {name: web, namespace: shop, chart: ./chart, values: [v.yaml]}\n" + more, "v.yaml": "resources: KEPT",
			"t.yaml": "templates: {t: {chart: ./chart, values: [v.yaml]}}", "e.yaml": "environments: {prod: {}, test: {}}",
		})}
	}
	runLayouts(t, map[string]layout{
		"a release that inherits": helmfile("- {name: b, inherit: [{template: t}]}\nbases: [t.yaml]", "get from inherit"),
		"all releases inherit":    helmfile("defaultInherit: t", "defaultInherit"),
		"valuesTemplate":          helmfile("- {name: b, chart: a/b, valuesTemplate: [v.yaml]}", "or valuesTemplate"),
		"environments in a base":  helmfile("bases: [e.yaml]", "each of its environments"),
		"a syntax error":          helmfile("\t- a", "line 3"),
		"a Job behind a lookup": {leftOut: 1, says: []string{"also serves the Job"}, files: installed("resources: KEPT", files{
			"chart/templates/b.yaml": `{{ if lookup "v1" "Secret" "a" "b" }}` + job,
		})},
		"a Job for upgrades in an archive": {leftOut: 1, says: []string{"also serves the Job"}, files: installed("sub: {resources: KEPT}", files{
			"chart/templates/web.yaml": "", "chart/charts/sub-1.0.0.tgz": archiveOf(t, files{
				"sub/Chart.yaml": chartNamed("sub"), "sub/templates/a.yaml": sizedBy("web", ".Values.resources"),
				"sub/templates/b.yaml": "{{ if .Release.IsUpgrade }}" + job,
			}),
		})},
		"environments beside a chart of Applications": {leftOut: 1, says: []string{"--environment"}, files: withChart(files{
			"apps/Chart.yaml": chartNamed("apps"), "apps/values.yaml": "tag: a\nweb: {resources: KEPT}",
			"apps/templates/a.yaml": application("web", "shop", "source: {path: chart, helm: {valuesObject: {{ toJson .Values.web }} } }"),
			"envs/prod/apps.yaml":   "tag: b", "envs/test/apps.yaml": "tag: c",
		})},
	})
}

func TestASharedDefaultIsOverriddenForOneWorkload(t *testing.T) {
	testenv.Slow(t)
	const web, ofFlux = "chart/templates/web.yaml", "chart: {spec: {chart: ./chart, sourceRef: {kind: GitRepository, name: a}}}\n"
	const list = "queues:\n- name: sms\n- name: mail\n"
	mail := all(service("shop/web-mail"))
	queues := "{{ range $key, $_ := .Values.queues }}\n---\n" + sizedBy("'web-{{ .name | default $key }}'", ".resources | default $.Values.resources") + "{{ end }}"
	withFiles := func(release, last string) files {
		return withChart(files{
			"a.yaml": application(release, "shop", "source: {path: chart, helm: {valueFiles: [/first.yaml, /"+last+"]}}"), "first.yaml": "", last: "",
		})
	}
	runLayouts(t, map[string]layout{
		"a subchart with two aliases": {services: mail, becomes: files{"shop.yaml": "mail:\n" + indent(2, addedAmounts)}, files: installed("", files{
			"chart/Chart.yaml":            chartNamed("all") + "dependencies: [{name: sub, alias: sms, version: 1.0.0}, {name: sub, alias: mail, version: 1.0.0}]",
			"chart/charts/sub/Chart.yaml": chartNamed("sub"), "chart/charts/sub/values.yaml": "resources: KEPT",
			"chart/charts/sub/templates/a.yaml": sizedBy("'web-{{ .Chart.Name }}'", ".Values.resources"),
		})},
		"a list of workers": {services: mail, files: installed(list, files{web: queues}), becomes: files{"shop.yaml": list + indent(2, addedAmounts)}},
		"a map of workers": {
			services: mail, files: installed("queues: {sms: {a: b}, mail: {a: b}}", files{web: queues}),
			becomes: files{"shop.yaml": "queues: {sms: {a: b}, mail: {a: b, resources: RESIZED}}"},
		},
		"but not a list in the defaults": {
			services: mail, files: installed("", files{web: queues, "chart/values.yaml": list + "  resources: KEPT"}), leftOut: 1, says: []string{"that whole list"},
		},
		"a HelmRelease without values": {
			files:   withChart(files{"a.yaml": helmRelease("name: web, namespace: shop", ofFlux), "b.yaml": helmRelease("name: web, namespace: b", ofFlux)}),
			becomes: files{"a.yaml": helmRelease("name: web, namespace: shop", "values:\n"+indent(2, addedAmounts)+ofFlux)},
		},
		"but not an Application with a plugin": {
			files: withChart(files{"a.yaml": application("web", "shop", "source: {path: chart, plugin: {name: a}}")}), others: all(service("b/web")), leftOut: 1,
		},
		"not among secrets": {files: withFiles("web", "secrets.yaml"), becomes: files{"first.yaml": addedAmounts}},
		"unless that is the name of the release": {
			services: all(service("shop/secrets")), files: withFiles("secrets", "secrets.yaml"), becomes: files{"secrets.yaml": addedAmounts},
		},
		"a key mem": {
			services: all(service("shop/web", func(r *tidemarkv1.Recommendation) { r.Current.CpuMillis = 500 })),
			files: installed("mem: 4Gi", files{
				web: deployment("name: web", "resources: {requests: {cpu: 500m, memory: {{ .Values.mem }} }, limits: {memory: {{ .Values.mem }} } }"),
			}),
			becomes: files{"shop.yaml": "mem: 1Gi"}, says: []string{"requests go from 8 GiB to 2 GiB of memory."},
		},
		"a patch without a namespace for the output of a chart": {says: []string{"the Deployment shop/web"}, others: all(service("b/web")), files: withChart(files{
			"kustomization.yaml": "helmGlobals: {chartHome: .}\nhelmCharts: [{name: chart, releaseName: web, namespace: shop}]\npatches: [{path: p.yaml}]",
			"p.yaml":             deployment("name: web", "resources: RESIZED"),
		})},
	})
}

func TestValuesForAScriptAreFoundByPathAndKeys(t *testing.T) {
	testenv.Slow(t)
	inProd := all(service("shop/web", inCluster("prod")))
	layouts := map[string]layout{
		"not with other keys":   {services: inProd, files: withChart(files{"envs/prod.yaml": "region: a"}), leftOut: 1},
		"not beside two charts": {services: inProd, files: withChart(files{"envs/prod.yaml": "resources: KEPT", "z/Chart.yaml": chartNamed("z")}), leftOut: 1},
	}
	for _, name := range []string{
		"values-prod.yaml", "envs/prod.yaml", "chart/prod.yaml", "envs/prod/chart.yaml", "values/chart/prod.yaml", "a/clusters/prod/chart/values.yaml",
	} {
		layouts[name] = layout{services: inProd, files: withChart(files{name: "resources: RESIZED", strings.ReplaceAll(name, "prod", "qa"): "resources: KEPT"})}
	}
	runLayouts(t, layouts)
}

func TestAValueOfSeveralWorkloadsIsNamedOnce(t *testing.T) {
	runLayouts(t, map[string]layout{"three Deployments": {
		services: all(service("shop/web"), service("shop/cart")), leftOut: 2,
		files: installed("resources: KEPT", files{
			"chart/templates/cart.yaml": sizedBy("cart", ".Values.resources"), "chart/templates/mail.yaml": sizedBy("mail", ".Values.resources"),
		}),
		says: []string{"serves the Deployment cart, the Deployment mail and the Deployment web.", "1Gi\n  - shop/"},
	}})
}
