package manifest_test

import (
	"fmt"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/tidemark-project/tidemark/clients/export/gitops"
	"github.com/tidemark-project/tidemark/clients/export/manifest"
	"github.com/tidemark-project/tidemark/internal/testenv"
)

// failingWeb is the template of a Deployment. With the value checksum, it has an annotation that only the proof can see.
var failingWeb = deployment("name: {{ .name }}{{ if .checksum }}, annotations: {a: a{{ toJson . | sha256sum }} }{{ end }}", "resources: {{ toJson .resources }}")

// thirdFails returns a repository with a list of workloads, of which every third cannot be edited.
func thirdFails(count int, contents files, list string) layout {
	l := layout{files: contents, leftOut: (count + 2) / 3}
	l.files[list] = "apps:\n"
	for i := range count {
		resources := "RESIZED"
		if i%3 == 0 {
			resources = "KEPT"
		}
		l.files[list] += fmt.Sprintf("- name: web%d\n  checksum: %t\n  resources: %s\n", i, i%3 == 0, resources)
		l.services = append(l.services, service(fmt.Sprint("shop/web", i)))
	}
	return l
}

func manyReleases(count int) layout {
	return thirdFails(count, withChart(files{
		"apps/Chart.yaml": chartNamed("apps"), "chart/templates/web.yaml": "{{ with .Values }}\n" + failingWeb + "{{ end }}",
		"apps/templates/all.yaml": "{{ range .Values.apps }}\n" +
			application("'{{ .name }}'", "shop", "source: {path: chart, helm: {values: {{ toYaml . | quote }} } }") + "{{ end }}",
	}), "apps/values-production.yaml")
}

func TestOnlyTheEditsThatDoHarmAreLeftOut(t *testing.T) {
	testenv.Slow(t)
	inOneRelease := func(count int, template string) layout {
		return thirdFails(count, installed("", files{"chart/templates/web.yaml": "{{ range .Values.apps }}\n---\n" + template + "{{ end }}"}), "shop.yaml")
	}
	const other = "{{ if .checksum }}---\nkind: ConfigMap\nmetadata: {name: {{ .name }} }\ndata: {a: a{{ .resources.limits.memory }} }\n{{ end }}"
	elsewhere := thirdFails(10, with(manyReleases(0).files, files{
		"chart/templates/web.yaml": sizedBy("'{{ .Values.name }}'", ".Values.resources"),
		"apps/templates/more.yaml": "{{ range .Values.apps }}" + other + "{{ end }}",
	}), "apps/values-production.yaml")
	runLayouts(t, map[string]layout{
		"in many releases": manyReleases(10), "in a small one": inOneRelease(5, failingWeb), "in a large one": inOneRelease(20, failingWeb),
		"in other objects": inOneRelease(20, sizedBy("{{ .name }} ", ".resources")+other), "in another release": elsewhere,
	})
}

// BenchmarkFailingEdits reports the CPU of an export with that of the process that renders charts.
func BenchmarkFailingEdits(b *testing.B) {
	cpu := func() (total time.Duration) {
		for _, who := range []int{syscall.RUSAGE_SELF, syscall.RUSAGE_CHILDREN} {
			var usage syscall.Rusage
			require.NoError(b, syscall.Getrusage(who, &usage))
			total += time.Duration(usage.Utime.Nano() + usage.Stime.Nano())
		}
		return total
	}
	for _, count := range []int{10, 100} {
		b.Run(fmt.Sprint(count, " releases"), func(b *testing.B) {
			l, began := manyReleases(count), cpu()
			for b.Loop() {
				require.Len(b, l.export(b, newRepository(b, l.files)).LeftOut, l.leftOut)
			}
			b.ReportMetric((cpu()-began).Seconds()/float64(b.N), "cpu-s/op")
		})
	}
}

func TestADiffHasOnlyTheChangedLines(t *testing.T) {
	const rest = "  env:\n    a: b\n\n  # c\n"
	old, changed := "- name: a\n"+rest+"- name: b\n  resources:\n    limits:\n      memory: 4Gi\n"+rest,
		"- name: a\n"+indent(2, addedAmounts)+rest+"- name: b\n"+indent(2, addedAmounts)+rest
	diff, err := manifest.Diff(gitops.Change{Before: []byte(strings.Repeat(old, 500) + "- a"), After: []byte(strings.Repeat(changed, 500) + "- b")})
	require.NoError(t, err)
	assert.Equal(t, 500+1, strings.Count(diff, "\n-"))
	assert.Equal(t, 500*10+1, strings.Count(diff, "\n+"))
}

func TestTheTextHasWhatAReviewerNeeds(t *testing.T) {
	sized := func(name, fields string) string { return "---\n" + deployment("namespace: shop, name: "+name, fields) }
	l := layout{
		services: all(service("shop/a"), service("shop/b"), service("shop/java")),
		files: files{
			"a.yaml": sized("a", "resources: RESIZED") + "  updateStrategy: {type: OnDelete}\n" + sized("b", "resources: RESIZED"),
			"b.yaml": "# Do not edit.\n" + sized("java", "command: [java, -Xmx3500m]\nresources: KEPT"),
		},
	}
	l.services[1].Current.Replicas, l.services[1].Recommended.Replicas = 9, 9
	text := textOf(l.export(t, newRepository(t, l.files)))
	assert.Contains(t, text, "| shop/b | 2 → 500m | 4Gi → 1Gi | 9 pods | limit under half |\n| shop/a | 2 → 500m | 4Gi → 1Gi | not by itself |")
	assert.Contains(t, text, "restarts the pods of 1 workload.")
	assert.Contains(t, text, "- CPU: request from 2 to 500m, because it needed less.\n")
	assert.Contains(t, text, "shop/java: CPU from 2 to 500m\n")
}
