package manifest_test

import (
	"context"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/tidemark-project/tidemark/clients/export/gitops"
	"github.com/tidemark-project/tidemark/clients/export/manifest"
	"github.com/tidemark-project/tidemark/internal/kube"
	"github.com/tidemark-project/tidemark/internal/testenv/gittest"
	tidemarkv1 "github.com/tidemark-project/tidemark/proto/tidemark/v1"
)

// In the files of these tests, RESIZED stands for amounts that have to change, and KEPT for the same amounts where they must stay. OTHER
// stands for amounts that no service has.
const (
	oldAmounts   = "{requests: {cpu: 2, memory: 4Gi}, limits: {memory: 4Gi}}"
	newAmounts   = "{requests: {cpu: 500m, memory: 1Gi}, limits: {memory: 1Gi}}"
	otherAmounts = "{requests: {cpu: 100m, memory: 256Mi}, limits: {memory: 256Mi}}"
)

var (
	before = strings.NewReplacer("RESIZED", oldAmounts, "KEPT", oldAmounts, "OTHER", otherAmounts)
	after  = strings.NewReplacer("RESIZED", newAmounts, "KEPT", oldAmounts, "OTHER", otherAmounts)
)

type (
	files  map[string]string
	option func(*tidemarkv1.Recommendation)
)

// service returns the container app of a Deployment, or the sidecar behind a colon. It should go from oldAmounts to newAmounts.
func service(name string, options ...option) *tidemarkv1.Recommendation {
	main, container, isSidecar := strings.Cut(name, ":")
	if !isSidecar {
		container = "app"
	}
	namespace, workload, _ := strings.Cut(main, "/")
	r := &tidemarkv1.Recommendation{
		Service: name, Workload: &tidemarkv1.Workload{Namespace: namespace, Kind: "Deployment", Name: workload, Container: container},
		Current: &tidemarkv1.Size{CpuMillis: 2000, MemoryBytes: 4 << 30, Replicas: 2}, CurrentLimits: &tidemarkv1.Limits{MemoryBytes: 4 << 30},
		Recommended: &tidemarkv1.Size{CpuMillis: 500, MemoryBytes: 1 << 30, Replicas: 2}, RecommendedLimits: &tidemarkv1.Limits{MemoryBytes: 1 << 30},
		Need: &tidemarkv1.Size{CpuMillis: 500, MemoryBytes: 1 << 30}, Labels: map[string]string{}, SizesReplicas: new(false),
	}
	for _, change := range options {
		change(r)
	}
	return r
}

func workload(kind, container string) option {
	return func(r *tidemarkv1.Recommendation) { r.Workload.Kind, r.Workload.Container = kind, container }
}

func label(name, value string) option {
	return func(r *tidemarkv1.Recommendation) { r.Labels[name] = value }
}

func inCluster(name string) option {
	return func(r *tidemarkv1.Recommendation) { r.Workload.Cluster = name }
}

func replicas(count int32) option {
	return func(r *tidemarkv1.Recommendation) { r.Recommended.Replicas, r.SizesReplicas = count, new(true) }
}

// resizedInPlace gives the service amounts that no file has.
func resizedInPlace(r *tidemarkv1.Recommendation) {
	r.Current.CpuMillis, r.Current.MemoryBytes, r.CurrentLimits.MemoryBytes = 1500, 3<<30, 3<<30
	r.LastChange = &tidemarkv1.LastChange{Code: "USAGE"}
}

// deployment returns a manifest whose container app has some fields.
func deployment(metadata, fields string) string {
	return "apiVersion: apps/v1\nkind: Deployment\nmetadata: {" + metadata + "}\nspec:\n  template:\n    spec:\n      containers:\n      - name: app\n" +
		indent(8, fields)
}

func indent(spaces int, text string) string {
	prefix := strings.Repeat(" ", spaces)
	return prefix + strings.ReplaceAll(strings.TrimSuffix(text, "\n"), "\n", "\n"+prefix) + "\n"
}

func overlay(namespace, more string) string {
	return "namespace: " + namespace + "\nresources: [../base]\n" + more
}

func flux(name, spec string) string {
	return "---\napiVersion: kustomize.toolkit.fluxcd.io/v1\nkind: Kustomization\nmetadata: {name: " + name + ", namespace: flux-system}\n" +
		"spec:\n  sourceRef: {kind: GitRepository, name: flux-system}\n" + indent(2, spec)
}

func helmRelease(metadata, spec string) string {
	return "---\napiVersion: helm.toolkit.fluxcd.io/v2\nkind: HelmRelease\nmetadata: {" + metadata + "}\nspec:\n" + indent(2, spec)
}

func application(name, namespace, spec string) string {
	return "---\napiVersion: argoproj.io/v1alpha1\nkind: Application\nmetadata: {name: " + name + ", namespace: argocd}\n" +
		"spec:\n  destination: {name: in-cluster, namespace: " + namespace + "}\n" + indent(2, spec)
}

// layout is a repository, and what an export must do with it.
type layout struct {
	files       files
	services    []*tidemarkv1.Recommendation // by default shop/web
	others      []*tidemarkv1.Recommendation // known, but not selected
	past        bool                         // all services once had oldAmounts
	write       string                       // the directory; by default all
	environment string
	roots       []string

	becomes   files // for those that change in another way than by RESIZED
	leftOut   int
	says, not []string
}

func runLayouts(t *testing.T, layouts map[string]layout) {
	for name, l := range layouts {
		t.Run(name, func(t *testing.T) {
			top := newRepository(t, l.files)
			placement := l.export(t, top)
			text := textOf(placement)
			for path, content := range l.files {
				if changed, ok := l.becomes[path]; ok {
					content = changed
				}
				assert.Equal(t, after.Replace(content), read(t, top, path), "%s\n%s", path, text)
			}
			assert.Len(t, placement.LeftOut, l.leftOut, text)
			for _, words := range l.says {
				assert.Contains(t, text, words)
			}
			for _, words := range l.not {
				assert.NotContains(t, text, words)
			}
			again := l.export(t, top)
			assert.Empty(t, again.Files, "a second export")
			assert.Len(t, again.LeftOut, l.leftOut, textOf(again))
		})
	}
}

// testingT is what the tests and the property have in common.
type testingT interface {
	require.TestingT
	Context() context.Context
	Cleanup(func())
}

func (l layout) export(t testingT, top string) *manifest.Placement {
	if l.services == nil {
		l.services = append(l.services, service("shop/web"))
	}
	repository, err := gitops.Open(filepath.Join(top, l.write))
	require.NoError(t, err)
	defer repository.Close()
	for _, root := range l.roots {
		require.NoError(t, repository.NameRoots([]string{filepath.Join(top, root)}))
	}
	placer := manifest.Placer{Environment: l.environment}
	if l.past {
		placer.PastSizes = func(context.Context, string) []kube.Resources {
			return []kube.Resources{{CPURequest: 2000, MemoryRequest: 4 << 30, MemoryLimit: 4 << 30}}
		}
	}
	selected := manifest.NewEntries(l.services)
	placement, err := placer.Place(t.Context(), repository, manifest.Services{
		Fleet: manifest.NewEntries(append(l.others, l.services...)), Selected: selected, Chosen: selected,
	})
	require.NoError(t, err)
	require.NoError(t, repository.Save(placement.Files))
	return placement
}

func textOf(p *manifest.Placement) string {
	return fmt.Sprintf("%s\n%s", strings.Join(p.Text("changed"), "\n"), strings.Join(p.Notes, "\n"))
}

func newRepository(t testingT, contents files) string {
	top, err := os.MkdirTemp("", "repository")
	require.NoError(t, err)
	t.Cleanup(func() { assert.NoError(t, os.RemoveAll(top)) })
	for path, content := range contents {
		require.NoError(t, os.MkdirAll(filepath.Dir(filepath.Join(top, path)), 0o755))
		if target, isLink := strings.CutPrefix(content, "link to "); isLink {
			require.NoError(t, os.Symlink(target, filepath.Join(top, path)))
		} else {
			require.NoError(t, os.WriteFile(filepath.Join(top, path), []byte(before.Replace(content)), 0o644))
		}
	}
	gittest.AddAll(t, top)
	return top
}

func read(t testingT, top, path string) string {
	if target, err := os.Readlink(filepath.Join(top, path)); err == nil {
		return "link to " + target
	}
	content, err := os.ReadFile(filepath.Join(top, path))
	require.NoError(t, err)
	return string(content)
}

func all(services ...*tidemarkv1.Recommendation) []*tidemarkv1.Recommendation { return services }
