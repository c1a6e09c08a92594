package manifest_test

import (
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/resource"
	"pgregory.net/rapid"
	"sigs.k8s.io/kustomize/api/krusty"
	"sigs.k8s.io/kustomize/kyaml/filesys"
	"sigs.k8s.io/yaml"

	"github.com/tidemark-project/tidemark/clients/export/manifest"
	"github.com/tidemark-project/tidemark/internal/testenv"
	tidemarkv1 "github.com/tidemark-project/tidemark/proto/tidemark/v1"
)

var containerNames = []string{"app", "logs"}

// generated is a repository with a base, a component and some overlays, each of which is a namespace.
type generated struct {
	*rapid.T
	files               files
	workloads, overlays []string
}

func drawRepository(t *rapid.T) *generated {
	g := &generated{T: t, files: files{}, workloads: []string{"web", "cart"}[:rapid.IntRange(1, 2).Draw(t, "workloads")]}
	var manifests []string
	for _, name := range g.workloads {
		manifests = append(manifests, deployment("name: "+name, "image: app\n"+g.resources())+"      - name: logs\n"+indent(8, "image: logs\n"+g.resources()))
	}
	g.files["base/all.yaml"], g.files["base/kustomization.yaml"] = strings.Join(manifests, "---\n"), "resources: [all.yaml]\n"
	g.files["component/kustomization.yaml"] = "kind: Component\ncommonAnnotations: {a: b}\n" + g.patches("component")
	for i := range rapid.IntRange(1, 3).Draw(t, "overlays") {
		name := fmt.Sprint("env", i)
		below := rapid.SampledFrom(append([]string{"base", "base"}, g.overlays...)).Draw(t, "below")
		extra := rapid.SampledFrom([]string{"", "", "components: [../component]\n", "namePrefix: " + name + "-\n"}).Draw(t, "extra")
		g.files[name+"/kustomization.yaml"] = fmt.Sprintf("namespace: %s\nresources: [../%s]\n%s%s", name, below, extra, g.patches(name))
		g.overlays = append(g.overlays, name)
	}
	return g
}

// resources draws that field of a container. There are few amounts, so that many blocks are alike.
func (g *generated) resources() string {
	return rapid.SampledFrom([]string{
		"tty: true", "resources: {}", "resources: KEPT", "resources: KEPT", "resources: OTHER", "resources: {limits: {memory: 8Gi}}", "resources:\n  requests:\n    cpu: 1",
	}).Draw(g.T, "resources")
}

func (g *generated) patches(directory string) string {
	text := ""
	for i := range rapid.IntRange(0, 2).Draw(g.T, "patches") {
		name, container := rapid.SampledFrom(g.workloads).Draw(g.T, "target"), rapid.SampledFrom(containerNames).Draw(g.T, "container")
		target := rapid.SampledFrom([]string{"{kind: Deployment, name: " + name + "}", "{kind: Deployment}"}).Draw(g.T, "selector")
		patch := strings.Replace(deployment("name: "+name, g.resources()), "name: app", "name: "+container, 1)
		if rapid.IntRange(0, 3).Draw(g.T, "JSON") == 0 {
			patch = fmt.Sprintf("- {op: add, path: /spec/template/spec/containers/%d/resources, value: KEPT}\n", slices.Index(containerNames, container))
		}
		if rapid.Bool().Draw(g.T, "inline") {
			text += "- target: " + target + "\n  patch: |\n" + indent(4, patch)
			continue
		}
		g.files[fmt.Sprintf("%s/%d.yaml", directory, i)] = patch
		text += fmt.Sprintf("- target: %s\n  path: %d.yaml\n", target, i)
	}
	if text == "" {
		return ""
	}
	return "patches:\n" + text
}

// build returns the workloads of all overlays by their services, as Kustomize builds them from the disk.
func (g *generated) build(top string) map[string]*appsv1.Deployment {
	workloads := map[string]*appsv1.Deployment{}
	for _, name := range g.overlays {
		built, err := krusty.MakeKustomizer(krusty.MakeDefaultOptions()).Run(filesys.MakeFsOnDisk(), filepath.Join(top, name))
		require.NoError(g, err)
		for _, object := range built.Resources() {
			d := &appsv1.Deployment{}
			require.NoError(g, yaml.Unmarshal([]byte(object.MustYaml()), d))
			workloads[d.Namespace+"/"+d.Name] = d
		}
	}
	return workloads
}

func containerOf(workloads map[string]*appsv1.Deployment, w *tidemarkv1.Workload) *corev1.Container {
	containers := workloads[w.GetNamespace()+"/"+w.GetName()].Spec.Template.Spec.Containers
	return &containers[slices.IndexFunc(containers, func(c corev1.Container) bool { return c.Name == w.GetContainer() })]
}

// drawServices gives each container a new size. Some are selected, some are only known, and the server has never seen the rest.
func (g *generated) drawServices(workloads map[string]*appsv1.Deployment) (l layout) {
	l.services = all()
	var names []string
	for name := range workloads {
		names = append(names, name, name+":logs")
	}
	slices.Sort(names)
	for i, name := range names {
		r := service(name)
		has := containerOf(workloads, r.Workload).Resources
		r.Current = &tidemarkv1.Size{CpuMillis: int32(has.Requests.Cpu().MilliValue()), MemoryBytes: has.Requests.Memory().Value(), Replicas: 2}
		r.CurrentLimits = &tidemarkv1.Limits{MemoryBytes: has.Limits.Memory().Value()}
		r.Recommended.CpuMillis, r.Recommended.MemoryBytes, r.RecommendedLimits.MemoryBytes = int32(301+i), int64(601+i)<<20, int64(701+i)<<20
		switch rapid.IntRange(0, 2).Draw(g.T, "knowledge") {
		case 0:
			l.services = append(l.services, r)
		case 1:
			l.others = append(l.others, r)
		}
	}
	return l
}

func resize(workloads map[string]*appsv1.Deployment, r *tidemarkv1.Recommendation) {
	containerOf(workloads, r.Workload).Resources = corev1.ResourceRequirements{
		Requests: corev1.ResourceList{
			"cpu":    resource.MustParse(fmt.Sprint(r.Recommended.CpuMillis, "m")),
			"memory": resource.MustParse(fmt.Sprint(r.Recommended.MemoryBytes>>20, "Mi")),
		},
		Limits: corev1.ResourceList{"memory": resource.MustParse(fmt.Sprint(r.RecommendedLimits.MemoryBytes>>20, "Mi"))},
	}
}

func TestAfterAnExportEveryOtherWorkloadRendersAsBefore(t *testing.T) {
	testenv.Slow(t)
	changed, leftOut, patched := 0, 0, 0
	rapid.Check(t, func(t *rapid.T) {
		g := drawRepository(t)
		top := newRepository(t, g.files)
		want := g.build(top)
		l := g.drawServices(want)
		if len(l.services) == 0 {
			return
		}
		placement := l.export(t, top)
		for _, change := range placement.Changed {
			resize(want, change.Recommendation)
		}
		require.Equal(t, want, g.build(top), textOf(placement))
		require.Len(t, l.services, len(placement.Changed)+len(placement.LeftOut), "each service is accounted for")
		require.Empty(t, l.export(t, top).Files, "a second export")
		changed, leftOut = changed+len(placement.Changed), leftOut+len(placement.LeftOut)

		if r := addFirstPatch(t, top, placement); r != nil {
			resize(want, r)
			require.Equal(t, want, g.build(top), "with the patch from:\n%s", textOf(placement))
			patched++
		}
	})
	require.Positive(t, min(changed, leftOut, patched), "the generator has to reach all outcomes")
}

var printedPatch = regexp.MustCompile("(?s)  - (\\S+): [^\n]*\n- To do: add this [a-z ]+ (\\S+):\n\n```yaml\n(.*?)```")

// addFirstPatch does what the text says for the first service that it has a patch for, and returns that.
func addFirstPatch(t *rapid.T, top string, placement *manifest.Placement) *tidemarkv1.Recommendation {
	match := printedPatch.FindStringSubmatch(textOf(placement))
	if match == nil {
		return nil
	}
	require.NoError(t, os.WriteFile(filepath.Join(top, match[2]), []byte(read(t, top, match[2])+match[3]), 0o644))
	i := slices.IndexFunc(placement.LeftOut, func(left manifest.LeftOut) bool { return left.GetService() == match[1] })
	return placement.LeftOut[i].Recommendation
}
