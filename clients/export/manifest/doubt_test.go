package manifest_test

import (
	"maps"
	"strings"
	"testing"

	"github.com/tidemark-project/tidemark/internal/testenv"
	tidemarkv1 "github.com/tidemark-project/tidemark/proto/tidemark/v1"
)

const (
	isUnproven = "The edit is unproven, and is not written"
	limitRange = "kind: LimitRange\nmetadata: {name: a, namespace: shop}"
	gitChart   = "chart: {spec: {chart: ./chart, sourceRef: {kind: GitRepository, name: a}, "
)

func with(some, more files) files {
	all := maps.Clone(some)
	maps.Copy(all, more)
	return all
}

// refused is a repository in which nothing may change.
func refused(contents files, says ...string) layout {
	return layout{files: contents, leftOut: 1, says: says}
}

func TestTheClusterHasToConfirmTheRendering(t *testing.T) {
	web := func(resources string) files {
		return files{"web.yaml": deployment("name: web, namespace: shop", "resources: "+resources)}
	}
	remote := func(resources string) files {
		return files{"a.yaml": helmRelease("name: web, namespace: shop", "values: {app: {resources: "+resources+"}}")}
	}
	resized := all(service("shop/web", resizedInPlace))
	byHand := all(service("shop/web", resizedInPlace, func(r *tidemarkv1.Recommendation) { r.LastChange = nil }))
	runLayouts(t, map[string]layout{
		"other amounts":            refused(web("OTHER"), isUnproven, "shop/web: in web.yaml:9, CPU request from 100m to 500m, memory request from 256Mi to 1Gi"),
		"one other amount":         refused(web("{requests: {cpu: 2, memory: 4Gi}, limits: {memory: 5Gi}}"), isUnproven),
		"an amount from elsewhere": refused(web("{requests: {cpu: 2}}"), isUnproven),
		"no amounts":               refused(web("{}"), isUnproven),
		"unless a LimitRange has":  {files: with(web("{requests: {cpu: 2}}"), files{"a.yaml": limitRange}), becomes: web("{limits: {memory: 1Gi}, requests: {cpu: 500m, memory: 1Gi}}")},
		"a fraction of a byte": {
			files: web("{requests: {cpu: 2, memory: 4Gi}, limits: {memory: 4.1Gi}}"), becomes: web("{requests: {cpu: 500m, memory: 1Gi}, limits: {memory: 4.1Gi}}"),
			services: all(service("shop/web", func(r *tidemarkv1.Recommendation) {
				r.CurrentLimits.MemoryBytes, r.RecommendedLimits.MemoryBytes = 41<<30/10, 41<<30/10
			})),
		},
		"earlier amounts":             {files: web("RESIZED"), services: byHand, past: true},
		"but not without a history":   {files: web("KEPT"), services: resized, leftOut: 1},
		"a remote chart with others":  refused(remote("OTHER"), isUnproven),
		"or with earlier ones":        {files: remote("KEPT"), services: byHand, past: true, leftOut: 1},
		"unless an agent has resized": {files: remote("RESIZED"), services: resized, past: true, says: []string{"| unproven"}},
		"a marker asks for it":        {files: web("OTHER # tidemark: shop/web"), becomes: web("RESIZED # tidemark: shop/web"), says: []string{"| unproven"}},
	})
}

func TestALimitRangeHasToAllowTheNewPods(t *testing.T) {
	bounded := func(bounds, resources string) files {
		return files{
			"a.yaml":   limitRange + "\nspec: {limits: [{type: Container, " + bounds + "}]}",
			"web.yaml": deployment("name: web, namespace: shop", "resources: "+resources),
		}
	}
	withLimit := func(l layout, bytes int64) layout {
		l.services = all(service("shop/web", func(r *tidemarkv1.Recommendation) { r.RecommendedLimits.MemoryBytes = bytes }))
		return l
	}
	runLayouts(t, map[string]layout{
		"within all bounds":          {files: bounded("min: {cpu: 500m}, max: {memory: 4Gi}, maxLimitRequestRatio: {memory: 1}", "RESIZED")},
		"below the minimum":          refused(bounded("min: {cpu: 1}", "KEPT"), "min for CPU"),
		"above the maximum":          withLimit(refused(bounded("max: {memory: 4Gi}", "KEPT"), "max for memory"), 5<<30),
		"a limit that stays":         withLimit(refused(bounded("maxLimitRequestRatio: {memory: 2}", "KEPT"), "maxLimitRequestRatio for memory"), 4<<30),
		"one that the cluster lacks": {files: bounded("min: {cpu: 3}", "RESIZED")},
	})
}

func TestOnlyWhatADeployerReachesIsDeployed(t *testing.T) {
	stale := func(base, patch string) files {
		return withBase("resources: "+base, files{
			"argo/prod/web.yaml":            application("web", "shop", "source: {path: base}"),
			"production/kustomization.yaml": overlay("shop", "patches: [{path: size.yaml}]"), "production/size.yaml": deployment("name: web", "resources: "+patch),
		})
	}
	const larger = "{requests: {cpu: 2, memory: 8Gi}, limits: {memory: 8Gi}}"
	beside := func(resources string) files {
		return files{
			"argo/cart.yaml": application("cart", "shop", "source: {path: cart}"), "cart/a.yaml": deployment("name: cart", "resources: KEPT"),
			"web/a.yaml": deployment("name: web, namespace: shop", "resources: "+resources),
		}
	}
	listed := files{
		"root.yaml":          application("root", "argocd", "source: {path: argo, directory: {recurse: true}}"),
		"argo/eu/web.yaml":   application("web-eu", "shop", "source: {path: one}"),
		"argo/us/web.yaml":   application("web-us", "shop", "source: {path: other}"),
		"one/web.yaml":       deployment("name: web", "resources: RESIZED"),
		"other/the-web.yaml": deployment("name: web", "resources: KEPT"),
	}
	runLayouts(t, map[string]layout{
		"an Application outranks a directory's name": {files: stale("RESIZED", larger), environment: "production"},
		"whose overlay is never edited":              {files: stale("KEPT", "KEPT"), environment: "production", leftOut: 1, says: []string{"--root"}},
		"the user's root decides":                    {files: stale("RESIZED", "KEPT"), environment: "production", roots: []string{"argo/prod"}},
		"also against the Application":               {files: stale("KEPT", "RESIZED"), roots: []string{"production"}},
		"a manifest that nothing deploys":            refused(beside("KEPT"), "othing of Flux or Argo CD deploys web/a.yaml"),
		"or that the only deployer excludes": refused(files{
			"a.yaml": application("web", "shop", "source: {path: web, directory: {exclude: a.yaml}}"), "web/a.yaml": deployment("name: web", "resources: KEPT"),
		}, "othing of Flux or Argo CD deploys web/a.yaml"),
		"but a script":               {files: beside("RESIZED"), roots: []string{"argo", "web"}},
		"outside the roots":          {files: beside("KEPT"), roots: []string{"argo"}, leftOut: 1, not: []string{"--root"}},
		"a root that a parent lists": {files: listed, roots: []string{"argo/eu"}},
		"other roots veto": {
			files: withBase("resources: KEPT", files{"a/kustomization.yaml": overlay("shop", ""), "b/kustomization.yaml": overlay("shop", "")}),
			roots: []string{"a"}, leftOut: 1, says: []string{"also serves"},
		},
	})
}

func TestAnUnresolvedPathBlocksAllThatItMayMatch(t *testing.T) {
	beside := func(deployer string) layout {
		return refused(files{
			"clusters/test/a.yaml": flux("apps", "path: ./apps/eu/base\ntargetNamespace: shop"), "apps/eu/base/web.yaml": deployment("name: web", "resources: KEPT"),
			"clusters/prod/a.yaml": flux("all", "path: ./prod\npostBuild: {substitute: {A: b}, substituteFrom: [{kind: Secret, name: a}]}"), "prod/a.yaml": deployer,
		}, "does not tell the variable")
	}
	elsewhere := beside(flux("apps", "path: ./infra/${FLAVOUR}"))
	elsewhere.leftOut, elsewhere.becomes = 0, files{"apps/eu/base/web.yaml": deployment("name: web", "resources: RESIZED")}
	runLayouts(t, map[string]layout{
		"a directory":      beside(flux("apps", "path: ./apps/eu/${FLAVOUR}")),
		"several":          beside(flux("apps", "path: ./${WHERE}")),
		"with a default":   beside(flux("apps", "path: ./apps/${REGION:=us}/base")),
		"of Argo CD":       beside(application("web", "prod", "source: {path: 'apps/${REGION}/base'}")),
		"and nothing else": elsewhere,
		"whose patch has the amounts": {files: files{
			"a.yaml":             flux("apps", "path: ./apps/${FLAVOUR}\npatches:\n- patch: |\n"+indent(4, deployment("name: web", "resources: RESIZED"))),
			"apps/base/web.yaml": deployment("name: web, namespace: shop", "resources: OTHER"),
		}},
	})
}

func TestAGeneratedFileIsNotEdited(t *testing.T) {
	built := func(more files) files {
		return with(files{
			"web/out/kustomization.yaml": "resources: [web.yaml]", "web/out/web.yaml": deployment("name: web", "image: web\nresources: KEPT"),
			"web/prod/kustomization.yaml": "namespace: shop\nresources: [../out]\n",
		}, more)
	}
	const suggestion = "add this patch to web/prod/kustomization.yaml"
	runLayouts(t, map[string]layout{
		"beside Jsonnet":   refused(built(files{"web/main.jsonnet": "{}"}), "written by web/main.jsonnet", suggestion),
		"by make":          refused(built(files{"Makefile": "OUT := web/out\nall:\n\tjsonnet -m $(OUT) lib/a.jsonnet"}), "written by Makefile", suggestion),
		"as its target":    refused(built(files{"web/Makefile": "out/%.yaml: %.py\n\t./$< > $@"}), suggestion),
		"by a redirection": refused(built(files{"hack/a.sh": "./generate \\\n  >\"$TOP/web/out/web.yaml\""}), suggestion),
		"by a pipeline":    refused(built(files{".github/workflows/a.yaml": "run: helm template a b --output-dir web/out"}), suggestion),
		"but its overlay is": {files: built(files{
			"web/main.jsonnet": "{}", "Makefile": "all:\n\tgo build -o web\n\tkubectl apply -k web/prod > $$name.yaml",
			"web/prod/kustomization.yaml": "namespace: shop\nresources: [../out]\npatches: [{path: size.yaml}]", "web/prod/size.yaml": deployment("name: web", "resources: RESIZED"),
		})},
	})
}

func TestAnEditThatTheDeployerMayNotApplyIsUnproven(t *testing.T) {
	argo := func(source, more string) string {
		return application("web", "shop", "source: {path: web, "+source+"}\n"+more)
	}
	ignoring := func(rule string) string { return argo("", "ignoreDifferences: [{"+rule+"}]") }
	fluxWith := func(more string) string { return flux("web", "path: web\ntargetNamespace: shop\n"+more) }
	source := func(spec string) string {
		return fluxWith("") + "---\nkind: GitRepository\nmetadata: {name: flux-system, namespace: flux-system}\nspec: {" + spec + "}"
	}
	sourceOfKind := func(kind, spec string) string { return strings.ReplaceAll(source(spec), "GitRepository", kind) }
	sources := func(list string) string { return application("web", "shop", "sources: ["+list+"]") }
	layouts := map[string]layout{}
	for deployer, doubt := range map[string]string{
		sourceOfKind("OCIRepository", "url: 'oci://a.example/b/shop', ref: {tag: latest}"): "",
		sourceOfKind("OCIRepository", "url: 'oci://a.example/b/shop', ref: {tag: v2}"):     "revision v2",
		sourceOfKind("OCIRepository", "url: 'oci://a.example/vendor/manifests'"):           "not a remote",
		sourceOfKind("Bucket", "bucketName: a"):                                            "is a Bucket",
		sources("{chart: cache}, {path: web}, {ref: values}"):                              "",
		sources("{path: web}, {chart: cache}"):                                             "a later source",
		sources("{path: web}, {path: elsewhere}"):                                          "a later source",

		argo("targetRevision: v1.4.0", ""):                  "revision v1.4.0",
		argo("targetRevision: release", ""):                 "revision release",
		argo("targetRevision: develop", ""):                 "",
		argo("repoURL: 'https://a.example/b/fork.git'", ""): "not a remote",
		argo("repoURL: 'git@a.example:b/Shop'", ""):         "",
		argo("plugin: {}", ""):                              "field plugin",
		argo("directory: {future: a}", ""):                  "field directory.future",
		argo("", "future: false"):                           "",
		ignoring("kind: Deployment, jsonPointers: [/spec/template/spec/containers/0/resources]"):         "ignores differences",
		ignoring(`kind: '*', jqPathExpressions: ['.spec.template.spec.containers[] | select(.a=="b")']`): "ignores differences",
		ignoring("kind: Deployment, jsonPointers: [/spec/replicas, /spec/template/metadata]"):            "",
		ignoring("kind: Deployment, name: cart, jsonPointers: [/spec]"):                                  "",
		ignoring("kind: Secret, jsonPointers: [/spec]"):                                                  "",
		fluxWith("commonMetadata: {annotations: {kustomize.toolkit.fluxcd.io/ssa: IfNotPresent}}"):       "is not updated",
		fluxWith("commonMetadata: {labels: {a: b}}"):                                                     "",
		argo("kustomize: {commonAnnotations: {argocd.argoproj.io/hook: Skip}}", ""):                      "is not updated",
		fluxWith("suspend: true"):                                          "field suspend",
		fluxWith("suspend: false\nwait: true"):                             "",
		fluxWith("patchesStrategicMerge: [{kind: Deployment}]"):            "field patchesStrategicMerge",
		fluxWith("ignore: [{target: {kind: Deployment}, paths: [/spec]}]"): "ignores differences",
		source("ref: {tag: v1}"):                                           "revision v1",
		source("ref: {branch: main, commit: abc}"):                         "revision abc",
		source(`ref: {branch: main}, ignore: "/*\n!/web/a.yaml"`):          "",
		source(`ignore: "*.yaml\n!**/web/**"`):                             "",
		source(`ignore: "a.yaml/\n/a.yaml\n#*\nweb/a.yaml/**"`):            "",
		source(`ignore: "w?b/"`):                                           "ignores web/a.yaml",
		source(`ignore: "web/**/[a-c].yaml"`):                              "ignores web/a.yaml",
		source(`ignore: "/*\n!/apps"`):                                     "ignores web/a.yaml",
	} {
		l := layout{files: files{
			"a.yaml": deployer, "web/a.yaml": deployment("name: web", "resources: RESIZED"),
			".git/HEAD": "ref: refs/heads/develop\n", ".git/config": "[remote \"origin\"]\nurl = https://a.example/b/shop.git\n",
		}}
		if doubt != "" {
			l = refused(with(l.files, files{"web/a.yaml": deployment("name: web", "resources: KEPT")}), isUnproven, doubt)
		}
		_, name, _ := strings.Cut(deployer, "spec:")
		layouts[name] = l
	}
	const handedOver = "name: web, annotations: {tidemark.dev/hand-over: resources}"
	pinned := argo("targetRevision: v1", "")
	remote := func(chart, values, resources string) files {
		return files{"v.yaml": "resources: " + resources, "a.yaml": application("web", "shop",
			"sources:\n- {chart: web, targetRevision: "+chart+", helm: {valueFiles: [$git/v.yaml]}}\n- {ref: git, targetRevision: "+values+"}")}
	}
	maps.Copy(layouts, map[string]layout{
		"also if the files have the size": refused(files{"a.yaml": pinned, "web/a.yaml": deployment("name: web", "resources: "+newAmounts)}, "have its size already"),
		"a marker writes it, and the reviewer is told": {
			files: files{"a.yaml": pinned, "web/a.yaml": deployment("name: web", "resources: RESIZED # tidemark: shop/web")}, says: []string{"| unproven", "revision v1"},
		},
		"an annotation": refused(files{
			"a.yaml": fluxWith(""), "web/a.yaml": deployment("name: web, annotations: {kustomize.toolkit.fluxcd.io/ssa: IfNotPresent}", "resources: KEPT"),
		}, "is not updated"),
		"resources that the agent has":              refused(files{"a.yaml": fluxWith(""), "web/a.yaml": deployment(handedOver, "resources: KEPT")}, "handed"),
		"but not in a file that is applied by hand": {files: files{"a.yaml": deployment(handedOver, "resources: RESIZED")}},
		"a rule for all Applications": refused(files{
			"a.yaml": argo("", ""), "web/a.yaml": deployment("name: web", "resources: KEPT"),
			"b.yaml": "kind: ConfigMap\nmetadata: {name: argocd-cm}\ndata: {resource.customizations.ignoreDifferences.apps_Deployment: 'jsonPointers: [/spec]'}",
		}, "ignores differences in /spec"),
		"two sources of one Application": {leftOut: 1, says: []string{"deploys it several times"}, not: []string{"--environment", "--root"}, files: files{
			"a.yaml": sources("{path: web}, {path: copy}"), "web/a.yaml": deployment("name: web", "resources: KEPT"),
			"copy/a.yaml": deployment("name: web", "resources: KEPT"),
		}},
		"a pinned chart":   {files: remote("1.0.0", "HEAD", "RESIZED")},
		"pinned values":    refused(remote("1.0.0", "v2", "KEPT"), "revision v2"),
		"a paused release": refused(files{"a.yaml": helmRelease("name: web, namespace: shop", "suspend: true\nvalues: {resources: KEPT}")}, "field suspend"),
		"a pinned parent of inline values": refused(files{
			"root.yaml":   application("root", "argocd", "source: {path: apps, targetRevision: v1}"),
			"apps/a.yaml": application("web", "shop", "source: {chart: web, helm: {valuesObject: {resources: KEPT}}}"),
		}, "Application root"),
		"but not of a directory": {files: files{
			"root.yaml":   application("root", "argocd", "source: {path: apps, targetRevision: v1}"),
			"apps/a.yaml": argo("", ""), "web/a.yaml": deployment("name: web", "resources: RESIZED"),
		}},
	})
	runLayouts(t, layouts)
}

func TestValuesFromAnObjectCountOnlyIfThatIsUpdated(t *testing.T) {
	const once = "annotations: {kustomize.toolkit.fluxcd.io/ssa: IfNotPresent}"
	from := func(deployer, metadata, fields, resources string) files {
		return files{
			"cluster/a.yaml": flux("web", "path: ./web") + flux("values", "path: ./values\n"+deployer),
			"web/a.yaml":     helmRelease("name: web, namespace: shop", "valuesFrom: [{kind: ConfigMap, name: a}]"),
			"values/a.yaml":  "kind: ConfigMap\nmetadata: {name: a, namespace: shop, " + metadata + "}\n" + fields + "\ndata:\n  values.yaml: |\n    resources: " + resources + "\n",
		}
	}
	runLayouts(t, map[string]layout{
		"it is":                     {files: from("", "", "", "RESIZED")},
		"its deployer is suspended": refused(from("suspend: true", "", "", "KEPT"), "Kustomization values has the field suspend"),
		"nothing deploys it":        refused(with(from("", "", "", "KEPT"), files{"cluster/a.yaml": flux("web", "path: ./web")}), "deploys values/a.yaml"),
		"it is only created":        refused(from("", once, "", "KEPT"), "ConfigMap a has the annotation"),
		"it is immutable":           refused(from("", "", "immutable: true", "KEPT"), "is immutable"),
		"but gets a new name": {files: files{
			"kustomization.yaml": "namespace: shop\nresources: [a.yaml]\nconfigurations: [names.yaml]\n" +
				"configMapGenerator: [{name: a, files: [values.yaml], options: {immutable: true}}]",
			"names.yaml":  "nameReference: [{kind: ConfigMap, fieldSpecs: [{kind: HelmRelease, path: spec/valuesFrom/name}]}]",
			"a.yaml":      helmRelease("name: web", "valuesFrom: [{kind: ConfigMap, name: a}]"),
			"values.yaml": "resources: RESIZED\n",
		}},
		"it has no amounts": {files: files{
			"a.yaml": helmRelease("name: web, namespace: shop", "valuesFrom: [{kind: ConfigMap, name: a}]\nvalues: {resources: RESIZED}") +
				"---\nkind: ConfigMap\nmetadata: {name: a, namespace: shop, " + once + "}\ndata: {values.yaml: 'a: b'}\n",
		}},
	})
}

func TestAChartGetsTheValuesOfItsDeployer(t *testing.T) {
	testenv.Slow(t)
	argo := func(helm string, more files) files {
		return withChart(with(more, files{"a.yaml": application("web", "shop", "source: {path: chart, helm: {"+helm+"}}")}))
	}
	second := func(helm, condition string) layout {
		return refused(argo(helm+"valuesObject: {resources: KEPT}", files{
			"chart/templates/b.yaml": "{{ $api := \"a/v1\" }}{{ if " + condition + " }}\n" + sizedBy("worker", ".Values.resources") + "{{ end }}",
		}), "also serves the Deployment worker")
	}
	fromGit := func(strategy, resources string) files {
		return withChart(files{
			"a.yaml": helmRelease("name: web, namespace: shop", gitChart+strategy+"valuesFiles: [chart/values.yaml, v.yaml]}}"), "v.yaml": "resources: " + resources,
		})
	}
	const configMap = "---\nkind: ConfigMap\nmetadata: {namespace: shop, name: "
	runLayouts(t, map[string]layout{
		"a variable of Argo CD": {files: argo("valueFiles: [/all.yaml, '/v/$ARGOCD_APP_NAME.yaml']", files{"all.yaml": "resources: KEPT", "v/web.yaml": "resources: RESIZED"})},
		"at the beginning":      {files: argo("valueFiles: [/all.yaml, '${ARGOCD_APP_NAMESPACE}.yaml']", files{"all.yaml": "resources: KEPT", "chart/shop.yaml": "resources: RESIZED"})},
		"an unknown one":        refused(argo("ignoreMissingValueFiles: true, valueFiles: [/all.yaml, '/v/$ARGOCD_APP_REVISION.yaml']", files{"all.yaml": "resources: KEPT"}), isUnproven),
		"a remote file":         refused(argo("valueFiles: [/all.yaml, 'https://a.example/a.yaml']", files{"all.yaml": "resources: KEPT"}), "cannot be read"),
		"below the edit":        {files: argo("valueFiles: ['https://a.example/a.yaml', /all.yaml]", files{"all.yaml": "resources: RESIZED"})},
		"a named file that a pattern matches": {
			files: argo("valueFiles: [/v/shared.yaml, '/v/*.yaml']", files{"v/shared.yaml": "resources: KEPT", "v/prod.yaml": "resources: RESIZED"}),
		},
		"a file that is named twice": {files: argo("valueFiles: [/v.yaml, /w.yaml, /v.yaml]", files{"v.yaml": "resources: KEPT", "w.yaml": "resources: RESIZED"})},

		"the version of the cluster": second("kubeVersion: 1.30.0, ", `semverCompare "<1.31" .Capabilities.KubeVersion.Version`),
		"or else the oldest":         second("", `semverCompare "<1.36" .Capabilities.KubeVersion.GitVersion`),
		"an API in a variable":       second("", ".Capabilities.APIVersions.Has $api"),
		"the APIs of the cluster":    second("apiVersions: [a/v1], ", `and (.Capabilities.APIVersions.Has $api) (not (.Capabilities.APIVersions.Has "b/v1"))`),

		"a chart's values over the inline ones": refused(withChart(files{"kustomization.yaml": "namespace: shop\nhelmGlobals: {chartHome: .}\n" +
			"helmCharts: [{name: chart, releaseName: web, valuesMerge: merge, valuesInline: {resources: KEPT}}]"})),
		"also those of a remote one": refused(files{"kustomization.yaml": "namespace: shop\n" +
			"helmCharts: [{name: a, repo: 'https://a.example', releaseName: web, valuesMerge: merge, valuesInline: {resources: KEPT}}]"}, isUnproven),
		"a later entry over a targetPath": {files: withChart(files{
			"a.yaml": helmRelease("name: web, namespace: shop", gitChart+"}}\n"+
				"valuesFrom: [{kind: ConfigMap, name: a, valuesKey: cpu, targetPath: resources.requests.cpu}, {kind: ConfigMap, name: b}]"),
			"b.yaml": configMap + "a}\ndata: {cpu: '2'}\n" + configMap + "b}\ndata:\n  values.yaml: |\n    resources: RESIZED\n",
		})},

		"files that Flux takes with a new version": refused(fromGit("", "KEPT"), "lacks reconcileStrategy: Revision"),
		"or with each commit":                      {files: fromGit("reconcileStrategy: Revision, ", "RESIZED")},
	})
}

func TestOneBlockThatIsReachedTwiceIsOneBlock(t *testing.T) {
	listed := func(resources string, parents files) files {
		return with(parents, files{"apps/web.yaml": application("web", "shop", "source: {path: web}"), "web/a.yaml": deployment("name: web", "resources: "+resources)})
	}
	parent := func(name string) string {
		return application(name, "argocd", "source: {path: apps, directory: {recurse: true}}")
	}
	pair := func(resources string, more files) files {
		apps := flux("apps", "path: ./apps/prod\ntargetNamespace: shop")
		return with(files{"clusters/prod/east/a.yaml": apps, "clusters/prod/west/a.yaml": apps, "apps/prod/web.yaml": deployment("name: web", "resources: "+resources)}, more)
	}
	ownPatch := flux("apps", "path: ./apps/prod\ntargetNamespace: shop\npatches:\n- patch: |\n"+indent(4, deployment("name: web", "resources: KEPT")))
	both := []string{"under clusters/prod/east/a.yaml and Kustomization apps under clusters/prod/west/a.yaml"}
	runLayouts(t, map[string]layout{
		"two parents":                    {files: listed("RESIZED", files{"argo/a.yaml": parent("a"), "argo/b.yaml": parent("b")})},
		"a parent and a kustomization":   {files: listed("RESIZED", files{"argo/a.yaml": parent("a"), "apps/kustomization.yaml": "resources: [web.yaml]"})},
		"not the parents of two stages":  refused(listed("KEPT", files{"argo/prod.yaml": parent("a"), "argo/test.yaml": parent("b")})),
		"nor of two installations":       refused(listed("KEPT", files{"argo/eu.yaml": parent("a"), "argo/us.yaml": parent("a")})),
		"nor in two directories":         refused(listed("KEPT", files{"eu/a.yaml": parent("a"), "us/b.yaml": parent("b")})),
		"two clusters of an environment": {files: pair("RESIZED", nil), environment: "prod", says: both},
		"or of a root":                   {files: pair("RESIZED", nil), roots: []string{"clusters/prod"}, says: both},
		"with a HelmRelease": {
			files: pair("", files{"apps/prod/web.yaml": helmRelease("name: web", "values: {resources: RESIZED}")}), environment: "prod", says: both,
		},
		"not unless they are named": refused(pair("KEPT", nil), "--environment"),
		"nor for one of them":       {files: pair("KEPT", nil), environment: "prod/east", leftOut: 1, says: []string{"also serves"}},
		"nor for a third": {
			files: pair("KEPT", files{"clusters/test/a.yaml": flux("apps", "path: ./apps/prod\ntargetNamespace: shop")}), environment: "prod", leftOut: 1,
		},
		"also if a root has that one too": {
			files: pair("KEPT", files{"clusters/test/a.yaml": flux("apps", "path: ./apps/prod\ntargetNamespace: shop")}), roots: []string{"clusters"}, leftOut: 1,
		},
		"nor if the server knows both": {
			files: pair("KEPT", nil), environment: "prod", leftOut: 1, services: all(service("shop/web", inCluster("a"))),
			others: all(service("shop/web", inCluster("b"), func(r *tidemarkv1.Recommendation) { r.Service = "b/shop/web" })),
		},
		"nor with two blocks": {
			files:       pair("KEPT", files{"clusters/prod/west/a.yaml": ownPatch}),
			environment: "prod", leftOut: 1, says: []string{"--root"}, not: []string{"--environment"},
		},
	})
}

func TestAMarkerCanNameOneAmount(t *testing.T) {
	marked := func(from, to string) layout {
		mark := strings.NewReplacer("#", "# tidemark: shop/web")
		return layout{files: files{"a.yaml": mark.Replace(from)}, becomes: files{"a.yaml": mark.Replace(to)}}
	}
	stays := func(text, says string) layout { return refused(marked(text, text).files, says) }
	partly := marked("memoryRequest: 4Gi #\n", "memoryRequest: 1Gi #\n")
	partly.services = all(service("shop/web", func(r *tidemarkv1.Recommendation) {
		r.Recommended.CpuMillis, r.RecommendedLimits.MemoryBytes = 2000, 4<<30
	}))
	runLayouts(t, map[string]layout{
		"by its keys": marked("app:\n  cpuRequests: 2 #\n  #\n  memoryRequest: 4Gi\nmemory:\n  limit: '4Gi' #\n",
			"app:\n  cpuRequests: 500m #\n  #\n  memoryRequest: 1Gi\nmemory:\n  limit: '1Gi' #\n"),
		"by its name":                 marked("cores: 2 # requests.cpu\nram: 4Gi # requests.memory limits.memory\n", "cores: 500m # requests.cpu\nram: 1Gi # requests.memory limits.memory\n"),
		"the only one that changes":   partly,
		"not one that no key tells":   stays("ram: 4Gi #\n", "such as requests.memory"),
		"not twice":                   stays("memoryRequest: 4Gi #\nmemReq: 4Gi #\n", "it has markers in"),
		"not a limit below a request": stays("memoryLimit: 4Gi #\n", "has no marker"),
		"not a number without a unit": stays("memoryRequestMB: 4096 #\n", "unit"),
		"nor millicores without one":  stays("cpuRequestMillis: 2000 #\n", "unit"),
		"not two that should differ":  stays("size: 4Gi # requests.cpu requests.memory\n", "should differ"),
	})
}
