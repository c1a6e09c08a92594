package manifest_test

import (
	"maps"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
)

// withBase returns some files together with a base that has the Deployment web.
func withBase(resources string, more files) files {
	all := files{"base/kustomization.yaml": "resources: [web.yaml]\n", "base/web.yaml": deployment("name: web", "image: web\n"+resources)}
	maps.Copy(all, more)
	return all
}

func TestTheBlockWithTheLastWordIsEdited(t *testing.T) {
	const jsonPatch = "patches:\n- target: {kind: Deployment, name: web}\n  patch: |\n"
	const resources = "/spec/template/spec/containers/0/resources"
	sized := deployment("name: web", "resources: RESIZED")
	runLayouts(t, map[string]layout{
		"the later of two patches": {files: withBase("resources: OTHER", files{
			"shop/kustomization.yaml": overlay("shop", "patchesStrategicMerge: [first.yaml]\npatches: [{path: second.yaml}]\n"),
			"shop/first.yaml":         deployment("name: web", "resources: KEPT"), "shop/second.yaml": sized,
		}), says: []string{"is sized in shop/second.yaml:9", "CPU: request from 2 to 500m"}},
		"a patch in a string": {files: withBase("resources: KEPT", files{
			"shop/kustomization.yaml": overlay("shop", "patches:\n- patch: |-\n"+indent(4, sized)),
		})},
		"a JSON patch of the block": {files: withBase("resources: KEPT", files{
			"shop/kustomization.yaml": overlay("shop", jsonPatch+"    - {op: replace, path: "+resources+", value: RESIZED}\n"),
		})},
		"a JSON patch of one amount, and the base for the rest": {
			files: withBase("resources: {requests: {cpu: 2, memory: 4Gi}, limits: {memory: 1Ti}}", files{
				"shop/kustomization.yaml": overlay("shop", "patchesJson6902: [{target: {kind: Deployment, name: web}, path: limit.json}]\n"),
				"shop/limit.json":         `[{"op": "add", "path": "` + resources + `/limits/memory", "value": "4Gi"}]`,
			}),
			becomes: withBase("resources: {requests: {cpu: 500m, memory: 1Gi}, limits: {memory: 1Ti}}", files{
				"shop/limit.json": `[{"op": "add", "path": "` + resources + `/limits/memory", "value": "1Gi"}]`,
			}),
		},
		"a component": {files: withBase("resources: KEPT", files{
			"shop/kustomization.yaml":  overlay("shop", "components: [../large]\n"),
			"large/kustomization.yaml": "kind: Component\npatches: [{path: size.yaml}]\n", "large/size.yaml": sized,
		})},
		"a transformer": {files: withBase("resources: KEPT", files{
			"shop/kustomization.yaml": overlay("shop", "transformers: [transformer.yaml]\n"), "shop/size.yaml": sized,
			"shop/transformer.yaml": "apiVersion: builtin\nkind: PatchTransformer\nmetadata: {name: size}\npath: size.yaml\n",
		})},
		"prefixes and suffixes of all levels": {
			services: all(service("shop/eu-web-blue")),
			files: withBase("resources: RESIZED", files{
				"blue/kustomization.yaml": "nameSuffix: -blue\nbases: [../base]\ncommonLabels: {a: b}\n",
				"shop/kustomization.yaml": "namespace: shop\nnamePrefix: eu-\nresources: [../blue]\n",
			}),
		},
		"a base that the other overlay overrides": {files: withBase("resources: RESIZED", files{
			"shop/kustomization.yaml": overlay("shop", ""),
			"lab/kustomization.yaml":  overlay("lab", "patches: [{path: size.yaml}]\n"), "lab/size.yaml": deployment("name: web", "resources: KEPT"),
		})},
		"the count of a kustomization": {
			services: all(service("shop/web", replicas(3))),
			files:    withBase("resources: RESIZED", files{"shop/kustomization.yaml": overlay("shop", "replicas: [{name: web, count: 2}]\n")}),
			becomes:  files{"shop/kustomization.yaml": overlay("shop", "replicas: [{name: web, count: 3}]\n")},
		},
		"an anchor that only its init container shares": {
			files: files{"web.yaml": deployment("name: web", "resources: &size RESIZED") + "      initContainers: [{name: migrate, resources: *size}]\n"},
		},
		"an anchor for the request and the limit": {
			files:   files{"web.yaml": deployment("name: web", "resources: {requests: {cpu: 2, memory: &m 4Gi}, limits: {memory: *m}}")},
			becomes: files{"web.yaml": deployment("name: web", "resources: {requests: {cpu: 500m, memory: &m 1Gi}, limits: {memory: *m}}")},
		},
		"not a patch that nothing includes": {files: withBase("resources: RESIZED", files{
			"shop/kustomization.yaml": overlay("shop", ""), "shop/unused.yaml": deployment("name: web, namespace: shop", "resources: KEPT"),
		})},
		"not a file that SOPS has signed": {
			files: files{"web.yaml": deployment("name: web", "resources: KEPT") + "sops: {mac: abc}\n"}, leftOut: 1, says: []string{"encrypted with SOPS"},
		},
		"not a raise within the resources of a pod": {
			files:   files{"web.yaml": deployment("name: web, namespace: shop", "resources: OTHER") + "      resources: {limits: {memory: 512Mi}}\n"},
			leftOut: 1, says: []string{"its pods have resources as a whole"},
		},
		"not an amount from a replacement": {
			files: withBase("resources: KEPT", files{"shop/kustomization.yaml": overlay("shop", `configMapGenerator: [{name: size, literals: [limit=4Gi]}]
replacements:
- source: {kind: ConfigMap, name: size, fieldPath: data.limit}
  targets: [{select: {kind: Deployment}, fieldPaths: [spec.template.spec.containers.0.resources.limits.memory]}]
`)}),
			leftOut: 1, says: []string{"does not get limits.memory as a plain value"},
		},
		"not an amount that a patch tests for": {
			files: withBase("resources: KEPT", files{
				"shop/kustomization.yaml": overlay("shop", jsonPatch+"    - {op: test, path: "+resources+"/limits/memory, value: 4Gi}\n"),
			}),
			leftOut: 1,
		},
		"not a block that a later patch removes": {
			files: withBase("resources: KEPT", files{
				"shop/kustomization.yaml": overlay("shop", jsonPatch+"    - {op: remove, path: "+resources+"}\n"), "a.yaml": limitRange,
			}),
			leftOut: 1, says: []string{"would have no effect", "to the end of the list patches in shop/kustomization.yaml:\n\n```yaml\n- patch:"},
		},
	})
}

func TestABlockThatServesOthersStays(t *testing.T) {
	two := files{"shop/kustomization.yaml": overlay("shop", ""), "prod/kustomization.yaml": overlay("prod", "")}
	limitOnly := deployment("name: web", "resources: {limits: {memory: 4Gi}}")
	runLayouts(t, map[string]layout{
		"a base of two overlays": {
			files: withBase("resources: KEPT", two), leftOut: 1,
			says: []string{"base/web.yaml:10 also serves the Deployment prod/web (prod/kustomization.yaml)", "add this patch to shop/kustomization.yaml"},
		},
		"a base that a service without an overlay may be deployed from": {
			services: all(service("shop/web"), service("prod/web")), leftOut: 2,
			files: withBase("resources: KEPT", files{"shop/kustomization.yaml": overlay("shop", "")}), says: []string{"as the manifest of prod/web"},
		},
		"the base of a CronJob": {
			services: all(service("shop/web", workload("CronJob", "app"))), leftOut: 1, says: []string{"also serves the CronJob prod/web", "jobTemplate:"},
			files: files{
				"base/kustomization.yaml": "resources: [job.yaml]\n", "shop/kustomization.yaml": overlay("shop", ""), "prod/kustomization.yaml": overlay("prod", ""),
				"base/job.yaml": "apiVersion: batch/v1\nkind: CronJob\nmetadata: {name: web}\n" +
					"spec: {jobTemplate: {spec: {template: {spec: {containers: [{name: app, resources: KEPT}]}}}}}\n",
			},
		},
		"even if both should get the same size": {services: all(service("shop/web"), service("prod/web")), files: withBase("resources: KEPT", two), leftOut: 2},
		"even if the other is outside the directory": {
			files: withBase("resources: KEPT", two), write: "base", leftOut: 1, says: []string{"prod/web"},
		},
		"or in a hidden one": {
			files:   withBase("resources: KEPT", files{"shop/kustomization.yaml": overlay("shop", ""), ".prod/kustomization.yaml": overlay("prod", "")}),
			leftOut: 1,
		},
		"a base without amounts, and not the patch of the other overlay": {
			files: withBase("env: []", files{
				"shop/kustomization.yaml": overlay("shop", ""),
				"prod/kustomization.yaml": overlay("prod", "patches: [{path: size.yaml}]\n"), "prod/size.yaml": deployment("name: web", "resources: KEPT"),
			}),
			leftOut: 1,
		},
		"but an overlay's own patch gets the amounts": {
			files: withBase("resources: KEPT", files{
				"shop/kustomization.yaml": overlay("shop", "patches: [{path: size.yaml}]\n"), "shop/size.yaml": limitOnly, "prod/kustomization.yaml": overlay("prod", ""),
			}),
			becomes: files{"shop/size.yaml": deployment("name: web", "resources: "+newAmounts)},
			says:    []string{"added here and override others, because base/web.yaml:10 also serves the Deployment prod/web"},
		},
		"which frees the base for the other in the same export": {
			services: all(service("shop/web"), service("prod/web")),
			files: withBase("resources: RESIZED", files{
				"shop/kustomization.yaml": overlay("shop", "patches: [{path: size.yaml}]\n"), "shop/size.yaml": limitOnly, "prod/kustomization.yaml": overlay("prod", ""),
			}),
			becomes: files{"shop/size.yaml": deployment("name: web", "resources: "+newAmounts)},
		},
		"production, of which staging is an overlay": {
			files: files{
				"prod/kustomization.yaml": "resources: [web.yaml]\n", "prod/web.yaml": deployment("name: web, namespace: prod", "resources: KEPT"),
				"shop/kustomization.yaml": "namespace: shop\nresources: [../prod]\n",
			},
			leftOut: 1, says: []string{"prod/web"},
		},
		"an overlay from which a standby is derived": {
			files:   withBase("resources: KEPT", files{"shop/kustomization.yaml": overlay("shop", ""), "standby/kustomization.yaml": "resources: [../shop]\n"}),
			write:   "shop",
			leftOut: 1,
		},
		"no patch is suggested that a derived overlay would get": {
			files: files{
				"shop/kustomization.yaml": overlay("shop", ""), "prod/kustomization.yaml": overlay("prod", ""),
				"base/kustomization.yaml": "resources: [web.yaml]", "base/web.yaml": deployment("name: web", "resources: KEPT"),
				"lab/kustomization.yaml": "namespace: lab\nresources: [../shop]\npatches: [{path: cpu.yaml}]", "lab/cpu.yaml": deployment("name: web", "resources: {requests: {cpu: 1}}"),
			},
			leftOut: 1, not: []string{"add this"},
		},
		"a base that a known service is deployed from": {
			others: all(service("shop/web")), services: all(service("shop/web-canary")), leftOut: 1,
			files: withBase("resources: KEPT", files{"canary/kustomization.yaml": overlay("shop", "nameSuffix: -canary\n")}),
		},
		"a patch for all Deployments": {
			files: files{
				"kustomization.yaml": "namespace: shop\nresources: [all.yaml]\npatches: [{path: size.yaml, target: {kind: Deployment}}]\n",
				"all.yaml":           deployment("name: web", "image: web") + "---\n" + deployment("name: cart", "image: cart"),
				"size.yaml":          deployment("name: any", "resources: KEPT"),
			},
			leftOut: 1, says: []string{"size.yaml:9 also serves the Deployment shop/cart"},
		},
		"an anchor that a sidecar shares": {
			files:   files{"web.yaml": deployment("name: web", "resources: &size KEPT") + "      - {name: logs, resources: *size}\n"},
			leftOut: 1, says: []string{"also serves the container logs"},
		},
		"a file to which a link leads": {
			files:   files{"shop/web.yaml": deployment("name: web, namespace: shop", "resources: KEPT"), "us/web.yaml": "link to ../shop/web.yaml"},
			leftOut: 1,
		},
		"a manifest without a namespace that another service fits too": {
			others: all(service("prod/web")), files: files{"web.yaml": deployment("name: web", "resources: KEPT")},
			leftOut: 1, says: []string{"may also be that of prod/web"},
		},
		"a generated file": {
			files:   files{"web.yaml": "# Licensed to all.\n---\n# Code generated by make. DO NOT EDIT.\n" + deployment("name: web", "resources: KEPT")},
			leftOut: 1, says: []string{"web.yaml says that it is generated"},
		},
		"a base outside the directory": {
			files: withBase("resources: KEPT", files{"shop/kustomization.yaml": overlay("shop", "")}), write: "shop",
			leftOut: 1, says: []string{"base/web.yaml:10 is outside the directory"},
		},
	})
}

func TestSharedReplicasStayDueWhileTheAmountsAreWritten(t *testing.T) {
	l := layout{services: all(service("shop/web", replicas(3))), files: files{
		"base/kustomization.yaml": "resources: [web.yaml]\n", "base/web.yaml": deployment("name: web", "image: web") + "  replicas: 2\n",
		"prod/kustomization.yaml": overlay("prod", ""),
		"shop/kustomization.yaml": overlay("shop", "patches:\n- target: {kind: Deployment}\n  patch: |\n"+
			"    - {op: add, path: /spec/template/spec/containers/0/resources, value: RESIZED}\n"),
	}}
	top := newRepository(t, l.files)
	require.Contains(t, textOf(l.export(t, top)), "it should have 3 replicas")
	for path, content := range l.files {
		require.Equal(t, after.Replace(content), read(t, top, path))
	}

	again := l.export(t, top)
	require.Empty(t, again.Files)
	require.Contains(t, textOf(again), "      replicas: 3\n", "the patch that is still needed")
}

func TestEvidenceTellsTwinsApart(t *testing.T) {
	twins := func(eu, us string) files {
		return files{
			"eu/web.yaml": deployment("name: web, namespace: shop, labels: {region: eu}", "resources: "+eu),
			"us/web.yaml": deployment("name: web, namespace: shop, labels: {region: us}", "resources: "+us),
		}
	}
	runLayouts(t, map[string]layout{
		"nothing does":  {files: twins("KEPT", "KEPT"), leftOut: 1, says: []string{"each of eu/web.yaml and us/web.yaml", "--environment"}},
		"the directory": {files: twins("RESIZED", "KEPT"), write: "eu"},
		"also once its amounts are no longer the cluster's": {files: twins("RESIZED", "KEPT"), write: "eu", past: true},
		"the amounts": {files: twins("OTHER", "RESIZED"), says: []string{"only its amounts tell the Deployment shop/web (us/web.yaml) from"}},
		"also if the other is too small for the service":        {files: twins("{requests: {cpu: 500m, memory: 850Mi}}", "RESIZED")},
		"nor if the other is near the recommendation":           {files: twins("{requests: {cpu: 600m, memory: 1280Mi}}", "KEPT"), leftOut: 1},
		"but not if the other may only be ahead of the cluster": {files: twins("{requests: {cpu: 3, memory: 4Gi}}", "KEPT"), leftOut: 1},
		"nor against the directory":                             {files: twins("OTHER", "KEPT"), write: "eu", leftOut: 1, says: []string{"is in the directory, but"}},
		"earlier amounts":                                       {files: twins("OTHER", "RESIZED"), services: all(service("shop/web", resizedInPlace)), past: true},
		"a label":                                               {files: twins("KEPT", "RESIZED"), services: all(service("shop/web", label("region", "us")))},
		"the cluster":                                           {files: twins("KEPT", "RESIZED"), services: all(service("shop/web", inCluster("us")))},
		"another namespace":                                     {files: files{"web.yaml": deployment("name: web, namespace: billing", "resources: KEPT")}, leftOut: 1},
		"no namespace, and other amounts": {
			files: files{"web.yaml": deployment("name: web", "resources: OTHER")}, leftOut: 1, says: []string{"names no namespace and has other amounts"},
		},
	})
}

func TestWhatCannotBeRenderedIsNamedAndKeepsItsBlocks(t *testing.T) {
	beside := func(prod string) files {
		return withBase("resources: KEPT", files{"shop/kustomization.yaml": overlay("shop", ""), "prod/kustomization.yaml": prod})
	}
	remote := "namespace: shop\nresources: [cart.yaml, 'https://user:secret@example.com/install.yaml']\n"
	runLayouts(t, map[string]layout{
		"a broken overlay":   {files: beside("resources:\n- ../base\n\tnamespace: {{ .prod }}\n"), leftOut: 1, says: []string{"prod/kustomization.yaml cannot be rendered"}},
		"a failing patch":    {files: beside(overlay("prod", "patches: [{patch: '{kind: Job, metadata: {name: a}}'}]\n")), leftOut: 1},
		"a remote component": {files: beside(overlay("prod", "components: [https://example.com/a]\n")), leftOut: 1, says: []string{"https://example.com/a"}},
		"a plugin": {
			files: beside(overlay("prod", "transformers: ['{apiVersion: a/v1, kind: Sed, metadata: {name: a}}']\n")), leftOut: 1, says: []string{"Sed", "is a plugin"},
		},
		"a remote base that may be this one": {files: beside("resources: ['https://example.com/team/shop//base?ref=v1']\n"), leftOut: 1},
		"a ResourceSet": {
			files: withBase("resources: KEPT", files{
				"shop/kustomization.yaml": overlay("shop", ""),
				"set.yaml":                "{apiVersion: fluxcd.controlplane.io/v1, kind: ResourceSet, metadata: {name: a}, spec: {resources: [{spec: {path: ./base}}]}}\n",
			}),
			leftOut: 1, says: []string{"Flux makes other objects from it"},
		},
		"a template of Applications": {
			files: withBase("resources: KEPT", files{
				"shop/kustomization.yaml":  overlay("shop", ""),
				"apps/templates/apps.yaml": "{{- range .Values.teams }}\nkind: Application\nspec:\n  source:\n    path: base\n{{- end }}\n",
			}),
			leftOut: 1, says: []string{"apps/templates/apps.yaml cannot be rendered"},
		},
		"but a remote resource leaves the others, and a patch for it, to be edited": {
			services: all(service("shop/web"), service("shop/cart")),
			files: files{
				"kustomization.yaml": remote + "patches: [{path: web.yaml}]\nreplicas: [{name: web, count: 2}]\nsecretGenerator: [{name: a, envs: [.env]}]\n",
				"cart.yaml":          deployment("name: cart", "resources: RESIZED"), "web.yaml": deployment("name: web", "resources: RESIZED"),
			},
			says: []string{"is rendered without what is not in the repository: https://example.com/install.yaml"},
		},
		"unless a patch selects what it has": {
			services: all(service("shop/cart")),
			files: files{
				"kustomization.yaml": remote + "patches: [{path: size.yaml, target: {kind: Deployment}}]\n",
				"cart.yaml":          deployment("name: cart", "image: cart"), "size.yaml": deployment("name: any", "resources: KEPT"),
			},
			leftOut: 1, says: []string{"whatever its patch selects outside the repository"},
		},
	})
}

func TestResourcesOfOperatorsAreFoundWithoutLabels(t *testing.T) {
	resource := func(apiVersion, kind, metadata, spec string) string {
		return "---\napiVersion: " + apiVersion + "\nkind: " + kind + "\nmetadata: {namespace: shop, " + metadata + "}\nspec: " + spec + "\n"
	}
	pool := func(name, cluster, resources string) string {
		return resource("kafka.strimzi.io/v1", "KafkaNodePool", "name: "+name+", labels: {strimzi.io/cluster: "+cluster+"}", "{resources: "+resources+"}")
	}
	stated := label("tidemark.dev/memory-setting", "none")
	runLayouts(t, map[string]layout{
		"Strimzi": {
			services: all(service("shop/events-brokers", workload("StrimziPodSet", "kafka"))),
			files:    files{"a.yaml": pool("brokers", "events", "RESIZED") + pool("controllers", "events", "KEPT"), "b.yaml": pool("brokers", "logs", "KEPT")},
		},
		"CloudNativePG": {
			services: all(service("shop/db", workload("Cluster", "postgres"))),
			files: files{"a.yaml": resource("postgresql.cnpg.io/v1", "Cluster", "name: db", "{resources: RESIZED}") +
				resource("cluster.x-k8s.io/v1", "Cluster", "name: db", "{resources: KEPT}")},
		},
		"Zalando": {
			services: all(service("shop/db", workload("StatefulSet", "postgres"), stated), service("shop/db:exporter", workload("StatefulSet", "exporter"))),
			files:    files{"a.yaml": resource("acid.zalan.do/v1", "postgresql", "name: db", "{resources: RESIZED, sidecars: [{name: exporter, resources: RESIZED}]}")},
		},
		"TiDB": {
			services: all(service("shop/db-tikv", workload("StatefulSet", "tikv"))),
			files:    files{"a.yaml": resource("pingcap.com/v1alpha1", "TidbCluster", "name: db", "{tikv: RESIZED, pd: KEPT}")},
		},
		"Percona": {
			services: all(service("shop/db-rs1", workload("StatefulSet", "mongod"))),
			files: files{"a.yaml": resource("psmdb.percona.com/v1", "PerconaServerMongoDB", "name: db",
				"{replsets: [{name: rs0, resources: KEPT}, {name: rs1, resources: RESIZED}], sharding: {configsvrReplSet: {resources: KEPT}}}")},
		},
		"Altinity, with one host": {
			services: all(service("shop/chi-db-main-0-0", workload("StatefulSet", "clickhouse"))),
			files: files{"a.yaml": resource("clickhouse.altinity.com/v1", "ClickHouseInstallation", "name: db",
				"{templates: {podTemplates: [{name: a, spec: {containers: [{name: clickhouse, resources: RESIZED}]}}]}}")},
		},
		"but not with two that share a template": {
			services: all(service("shop/chi-db-main-0-0", workload("StatefulSet", "clickhouse"))),
			others:   all(service("shop/chi-db-main-1-0", workload("StatefulSet", "clickhouse"))), leftOut: 1,
			files: files{"a.yaml": resource("clickhouse.altinity.com/v1", "ClickHouseInstallation", "name: db",
				"{templates: {podTemplates: [{name: a, spec: {containers: [{name: clickhouse, resources: KEPT}]}}]}}")},
		},
		"a Rollout that takes its template from a Deployment": {
			services: all(service("shop/web", workload("Rollout", "app"))),
			files: files{"a.yaml": deployment("name: template, namespace: shop", "resources: RESIZED") +
				resource("argoproj.io/v1alpha1", "Rollout", "name: web", "{workloadRef: {kind: Deployment, name: template}}")},
		},
	})
}

func TestAMarkerAlwaysWorks(t *testing.T) {
	const marked = "resources: RESIZED # tidemark: shop/web"
	runLayouts(t, map[string]layout{
		"in a shared base, and the reviewer is told": {
			files: withBase(marked, files{"shop/kustomization.yaml": overlay("shop", ""), "prod/kustomization.yaml": overlay("prod", "")}),
			says:  []string{"the marked block serves the Deployment prod/web"},
		},
		"where a patch overrides it, and the reviewer is told": {
			files: withBase(marked, files{
				"shop/kustomization.yaml": overlay("shop", "patches: [{path: size.yaml}]\n"), "shop/size.yaml": deployment("name: web", "resources: KEPT"),
			}),
			says: []string{"nothing that was rendered gets the amounts of the marked block"},
		},
		"in a root that cannot be rendered": {files: withBase(marked, files{"shop/kustomization.yaml": overlay("shop", "unknown: field\n")})},
		"in a string within a string":       {files: files{"a.yaml": "patch: |\n  spec:\n    values: |-\n      " + marked + "\n"}},
		"in a JSON patch": {files: files{
			"a.yaml": "- op: add\n  path: /spec/resources\n  value: RESIZED # tidemark: shop/web\n",
		}},
		"and keeps other services from its block": {
			services: all(service("shop/cart")), files: files{"a.yaml": deployment("name: cart, namespace: shop", strings.Replace(marked, "RESIZED", "KEPT", 1))},
			leftOut: 1, says: []string{"is marked for shop/web"},
		},
		"but two of them tell nothing, and stop no other service": {
			services: all(service("shop/web"), service("shop/cart")),
			files: files{
				"a.yaml": "resources: KEPT # tidemark: shop/web\n", "b.yaml": "resources: KEPT # tidemark: shop/web\n", "c.yaml": deployment("name: cart", "resources: RESIZED"),
			},
			leftOut: 1, says: []string{"markers in a.yaml:1 and b.yaml:1"},
		},
	})
}
