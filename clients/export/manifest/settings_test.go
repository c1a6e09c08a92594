package manifest_test

import (
	"strings"
	"testing"

	"github.com/stretchr/testify/assert"

	"github.com/stretchr/testify/require"

	tidemarkv1 "github.com/tidemark-project/tidemark/proto/tidemark/v1"
)

func TestMemoryStaysAboveASettingInTheRepository(t *testing.T) {
	const (
		onlyCPU = "{requests: {cpu: 500m, memory: 4Gi}, limits: {memory: 4Gi}}"
		forHeap = "{requests: {cpu: 500m, memory: 2688Mi}, limits: {memory: 2688Mi}}" // 2 GiB, a quarter of that, and 128 MiB
		heap    = "env: [{name: JAVA_TOOL_OPTIONS, value: -Xmx2g}]\n"
	)
	web := func(fields string) string {
		return deployment("name: web, namespace: shop", fields+"resources: AMOUNTS")
	}
	release := func(values string) string {
		return helmRelease("name: web, namespace: shop", "values:\n"+indent(2, values))
	}
	cluster := func(buffers string) string {
		return "{apiVersion: postgresql.cnpg.io/v1, kind: Cluster, metadata: {name: web, namespace: shop},\n" +
			" spec: {postgresql: {parameters: {shared_buffers: '" + buffers + "'}}, resources: AMOUNTS}}\n"
	}
	keepsLimit := func(r *tidemarkv1.Recommendation) { r.RecommendedLimits.MemoryBytes = 4 << 30 }
	postgres := service("shop/web", workload("Cluster", "postgres"), keepsLimit)
	for name, test := range map[string]struct {
		manifest, want, says string
		service              *tidemarkv1.Recommendation
		more                 files
	}{
		"a variable":             {manifest: web(heap), want: forHeap, says: "The repository sets `-Xmx` to 2 GiB"},
		"an argument":            {manifest: web("args: [redis-server, --maxmemory, 3500mb]\n"), want: onlyCPU, says: "Memory stays as it is"},
		"a heap that is smaller": {manifest: web("command: [java, -Xmx512m]\n"), want: newAmounts},
		"a share of the limit":   {manifest: web("command: [java, '-XX:MaxRAMPercentage=50']\n"), want: "{requests: {cpu: 500m, memory: 2Gi}, limits: {memory: 2Gi}}"},
		"a generated ConfigMap": {
			manifest: web("envFrom: [{configMapRef: {name: java}}]\n"), want: forHeap,
			more: files{"kustomization.yaml": "namespace: shop\nresources: [a.yaml]\nconfigMapGenerator: [{name: java, literals: [JAVA_OPTS=-Xmx2g]}]\n"},
		},
		"the base of a marked patch": {
			manifest: web("# tidemark: shop/web\n"), want: forHeap,
			more: files{"kustomization.yaml": "resources: [b.yaml]\npatches: [{path: a.yaml}]\n", "b.yaml": deployment("name: web, namespace: shop", heap)},
		},
		"a setting that cannot be read": {manifest: web("command: [java, '-Xmx$(HEAP)']\n"), want: onlyCPU, says: "shows signs of the JVM"},
		"unless a person has stated it": {
			manifest: web("command: [java, '-Xmx$(HEAP)']\n"), want: newAmounts, service: service("shop/web", label("tidemark.dev/memory-setting", "none")),
		},
		"a Secret that is not encrypted": {
			manifest: web("envFrom: [{secretRef: {name: java}}]\n") + "---\n{kind: Secret, metadata: {name: java, namespace: shop}, stringData: {JAVA_OPTS: -Xmx2g}}\n", want: forHeap,
		},
		"a ConfigMap that values name": {
			manifest: release("envFrom: [{configMapRef: {name: java}}]\nresources: AMOUNTS"), want: forHeap,
			more: files{"b.yaml": "{kind: ConfigMap, metadata: {name: java, namespace: shop}, data: {JAVA_OPTS: -Xmx2g}}\n"},
		},
		"the template of a chart": {
			manifest: application("web", "shop", "source: {path: chart, helm: {valuesObject: {resources: AMOUNTS}}}"), want: forHeap,
			more: files{"chart/Chart.yaml": chartNamed("web"), "chart/templates/web.yaml": deployment("name: web", heap+"resources: {{ toJson .Values.resources }}")},
		},
		"the Kafka from which a pool inherits": {
			manifest: "{apiVersion: kafka.strimzi.io/v1, kind: KafkaNodePool, metadata: {name: a, namespace: shop, labels: {strimzi.io/cluster: web}}, spec: {resources: AMOUNTS}}\n",
			more:     files{"b.yaml": "{apiVersion: kafka.strimzi.io/v1, kind: Kafka, metadata: {name: web, namespace: shop}, spec: {kafka: {jvmOptions: {-Xmx: 2g}}}}\n"},
			service:  service("shop/web-a", workload("StrimziPodSet", "kafka")), want: forHeap,
		},
		"an init container of the same size": {
			manifest: deployment("name: web, namespace: shop", "resources: RESIZED") + "      initContainers: [{name: a, command: [java, -Xmx3g], resources: AMOUNTS}]\n",
			want:     onlyCPU, says: "the init container a keeps its memory",
		},
		"Helm values":                 {manifest: release("esJavaOpts: -Xms2g -Xmx2g\nresources: AMOUNTS"), want: forHeap},
		"marked values":               {manifest: "server:\n  " + heap + "  resources: AMOUNTS # tidemark: shop/web\n", want: forHeap},
		"but not those of its worker": {manifest: release("resources: AMOUNTS\nworker: {javaOpts: -Xmx3g, resources: OTHER}"), want: newAmounts},
		"an operator's resource":      {manifest: cluster("2GB"), service: postgres, want: "{requests: {cpu: 500m, memory: 2304Mi}, limits: {memory: 4Gi}}"},
		"whose operator compares the request with a setting that cannot be read": {manifest: cluster("${BUFFERS}"), service: postgres, want: onlyCPU},
	} {
		l := layout{files: files{"a.yaml": strings.Replace(test.manifest, "AMOUNTS", "KEPT", 1)}, says: []string{test.says}}
		l.becomes = files{"a.yaml": strings.Replace(test.manifest, "AMOUNTS", test.want, 1)}
		for path, content := range test.more {
			l.files[path] = content
		}
		if test.service != nil {
			l.services = all(test.service)
		}
		runLayouts(t, map[string]layout{name: l})
	}
}

func TestTheTextGivesEachChangeItsOwnReasonAndKeepsNamesAsText(t *testing.T) {
	reasons := func(r *tidemarkv1.Recommendation) {
		r.Causes = []*tidemarkv1.Cause{
			{Resource: "cpu", Reason: &tidemarkv1.Reason{Code: "NEEDS_LESS_CPU", Message: "it rarely used more than 400m"}},
			{Resource: "memory", Reason: &tidemarkv1.Reason{Code: "NEEDS_LESS_MEMORY", Message: "it used at most 700Mi"}},
		}
		r.Reasons = []*tidemarkv1.Reason{
			{Code: "OBSERVE_ONLY", Message: "the policy only observes CPU"},
			{Code: "NO_AGENT", Message: "no agent serves its namespace"},
			{Code: "NEEDS_LESS_MEMORY", Message: "it used at most 700 MiB"},
			{Code: "PAGE_CACHE", Message: "kept: 13 MiB of page cache is in use"},
			{Code: "NEEDS_LESS_CPU", Message: "it used at most 0.4 cores"},
			{Code: "PINNED", Message: "ask @all, see ![a](https://example.com) <img src=x> and `a`b`"},
		}
	}
	l := layout{
		files:    files{"web.yaml": deployment("name: web, namespace: shop", "resources: RESIZED")},
		services: all(service("shop/web", reasons), service("shop/cart")),
	}
	text := textOf(l.export(t, newRepository(t, l.files)))
	require.Equal(t, strings.ReplaceAll(`The export changed 1 service in 1 file, and left out 1.

Over all replicas, the changed requests go from 4 cores to 1 core of CPU, and from 8 GiB to 2 GiB of memory.

**Merging restarts the pods of 1 workload.**

| Service | CPU request | Memory request | Restarts | Check |
|---|---|---|---|---|
| shop/web | 2 → 500m | 4Gi → 1Gi | 2 pods | limit under half |

## Left out

### The workload was not found

- Why not: the repository deploys no Deployment with this name, namespace and container, and no Helm release that is known to make one.
  - shop/cart: CPU from 2 to 500m, memory from 4Gi to 1Gi
- To do: put the comment ´# tidemark: shop/cart´ on the block with its requests and limits, provided that no other workload gets that block.

## Changes

Tidemark has compared what these containers reserve with what they have used. A request is what a container reserves on its node, and a limit is the most that it may use.

### shop/web

The container app of the Deployment shop/web is sized in web.yaml:9.

- CPU: request from 2 to 500m, because it rarely used more than 400m.
- Memory: request from 4Gi to 1Gi, limit from 4Gi to 1Gi, because it used at most 700Mi.
- Ask ´@all´, see ´![a](https://example.com)´ ´<img´ ´src=x>´ and ´'a'b'´.
- Note: the memory limit falls by more than half, from 4Gi to 1Gi.
`, "´", "`"), text)
}

func TestAnOptionThatKeepsMemoryIsNamed(t *testing.T) {
	for fields, want := range map[string]string{
		"args: [--token=a, --cache-size=2g]":     "an option `--cache-size=2g` in a.yaml:9",
		"env: [{name: CACHE_SIZE, value: 2048}]": "an option `CACHE_SIZE=2048` in a.yaml:9",
	} {
		top := newRepository(t, files{"a.yaml": deployment("name: web", fields+"\nresources: KEPT")})
		assert.Contains(t, textOf(layout{}.export(t, top)), want)
	}
}
