package simulation

import (
	"encoding/json"
	"errors"
	"flag"
	"maps"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
	"google.golang.org/protobuf/encoding/protojson"
	"google.golang.org/protobuf/proto"
	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/apis/meta/v1/unstructured"
	"sigs.k8s.io/yaml"

	"github.com/tidemark-project/tidemark/internal/model"
	"github.com/tidemark-project/tidemark/internal/testenv"
	sim "github.com/tidemark-project/tidemark/internal/testenv/simcluster"
	tidemarkv1 "github.com/tidemark-project/tidemark/proto/tidemark/v1"
)

var recordsRelease = flag.String("record", "", "write what this agent leaves in the middle of each change to testdata/RELEASE")

// handover is what a released agent has left in the middle of a change. The files in testdata are stored data, and never change.
type handover struct {
	// NewPod has the sizes that its webhook gave the containers of a new pod at that moment. It is absent if the agent was about to change that.
	NewPod  map[string]sim.Size `json:"newPod,omitempty"`
	Cluster *sim.Snapshot       `json:"cluster"`
	// The rest is what the server had stored. The sizes of the services follow from their recommendations.
	HasPast         bool              `json:"hasPast"`
	Signals         []model.Sample    `json:"signals"`
	Recommendations []json.RawMessage `json:"recommendations"`
}

// TestAgentTakesOverFromEachRelease starts this agent on the objects that a released one has left, and has it finish the change.
func TestAgentTakesOverFromEachRelease(t *testing.T) {
	testenv.Slow(t)
	files, err := filepath.Glob("testdata/*/*.yaml")
	require.NoError(t, err)
	require.NotEmpty(t, files)
	for _, file := range files {
		name := strings.TrimSuffix(filepath.Base(file), ".yaml")
		t.Run(filepath.Base(filepath.Dir(file))+"/"+name, func(t *testing.T) {
			require.Contains(t, changes, name)
			text, err := os.ReadFile(file)
			require.NoError(t, err)
			var h handover
			require.NoError(t, yaml.UnmarshalStrict(text, &h))
			c := changes[name]
			restore := func(w *world) { h.restore(w, c.workload) }
			if h.NewPod != nil {
				simulateFrom(t, c.policy, restore, func(w *world) { c.askWebhook(w, h.NewPod) })
			}
			simulateFrom(t, c.policy, restore, c.takeOver)
		})
	}
}

// askWebhook checks what a new pod gets while the objects are as the release has left them. The agent's writes fail here, because it
// may go on with the change in its first second, and new pods then rightly get another size.
func (c change) askWebhook(w *world, want map[string]sim.Size) {
	c.configure(w)
	w.agent.beforeRequest.Store(new(func(request *http.Request) error {
		if onlyAsks(request) {
			return nil
		}
		return errors.New("the API server takes no writes")
	}))
	w.step()
	assert.Equal(w.t, want, w.sizesOfNewPod(c.workload), "the sizes of a new pod")
}

func (c change) takeOver(w *world) {
	c.configure(w)
	w.step()
	require.NoError(w.t, c.finish(w, c.workload))
	if !c.replacesPods {
		assert.Empty(w.t, slices.Concat(w.records(c.workload, sim.Evicted), w.records(c.workload, sim.Replaced)), "no pod is replaced")
	}
}

// sizeOfNewPod returns what the webhook gives the main container in one more pod of a workload.
func (w *world) sizeOfNewPod(workload sim.Object) sim.Size {
	return w.sizesOfNewPod(workload)[sim.TemplateOf(workload).Spec.Containers[0].Name]
}

func (w *world) sizesOfNewPod(workload sim.Object) map[string]sim.Size {
	pods := w.PodsOf(workload)
	pod := pods[len(pods)-1].DeepCopy()
	template := sim.TemplateOf(sim.Latest(w.Cluster, workload)).DeepCopy()
	pod.UID, pod.Annotations, pod.Spec, pod.Status = "", template.Annotations, template.Spec, corev1.PodStatus{}
	_ = w.AdmitPod(pod) // It has its size also if a policy refuses it.
	sizes := map[string]sim.Size{}
	for _, container := range slices.Concat(pod.Spec.InitContainers, pod.Spec.Containers) {
		sizes[container.Name] = sim.SizeOf(container.Resources)
	}
	return sizes
}

func (h *handover) restore(w *world, workload sim.Object) {
	var err error
	w.Cluster, err = sim.Restore(h.Cluster)
	require.NoError(w.t, err)
	if h.HasPast {
		w.tables.setPast(serviceOf(workload), sim.ReplicasOf(workload), content.CPU, content.Memory)
	}
	for _, text := range h.Recommendations {
		r := &tidemarkv1.Recommendation{}
		require.NoError(w.t, protojson.Unmarshal(text, r))
		time.Sleep(time.Until(r.GetEvaluateTime().AsTime()))
		encoded, err := proto.Marshal(r)
		require.NoError(w.t, err)
		service := model.Service{
			Name: r.GetService(), Size: model.SizeFromAPI(r.GetCurrent()), Limits: model.LimitsFromAPI(r.GetCurrentLimits()), Labels: r.GetLabels(), Workload: r.GetWorkload(),
		}
		require.NoError(w.t, w.tables.SaveSizes(w.ctx, []model.Service{service}))
		require.NoError(w.t, w.tables.SaveRecommendations(w.ctx, []model.Change{{Recommendation: r, Encoded: encoded}}))
	}
	require.NoError(w.t, w.tables.SaveSamples(w.ctx, h.Signals))
	time.Sleep(time.Until(h.Cluster.Time))
}

// TestRecordHandovers is run once for each release, on its commit. Without its flag, it only checks that the changes can be recorded.
func TestRecordHandovers(t *testing.T) {
	testenv.Slow(t)
	for _, name := range slices.Sorted(maps.Keys(changes)) {
		t.Run(name, func(t *testing.T) {
			c, folder := changes[name], t.TempDir()
			if *recordsRelease != "" {
				folder = filepath.Join("testdata", *recordsRelease)
			}
			simulate(t, c.policy, func(w *world) {
				c.configure(w)
				c.begin(w, c.workload.DeepCopyObject().(sim.Object))
				text, err := yaml.Marshal(w.handOver(c.workload))
				require.NoError(w.t, err)
				require.NoError(w.t, os.MkdirAll(folder, 0o750))
				require.NoError(w.t, os.WriteFile(filepath.Join(folder, name+".yaml"), text, 0o600))
			})
		})
	}
}

func (w *world) handOver(workload sim.Object) *handover {
	snapshot, err := w.Snapshot()
	require.NoError(w.t, err)
	snapshot.Objects = slices.DeleteFunc(snapshot.Objects, func(object *unstructured.Unstructured) bool {
		source, _, _ := unstructured.NestedString(object.Object, "source", "component")
		return object.GetKind() == "Event" && source != "" // Those are Tidemark's own, which it never reads.
	})
	h := &handover{Cluster: snapshot}
	w.tables.mu.Lock()
	h.HasPast, h.Signals = len(w.tables.rowsLocked(serviceOf(workload)).past) > 0, slices.Clone(w.tables.signals)
	recommendations := slices.Clone(w.tables.recommendations)
	w.tables.mu.Unlock()
	for i, r := range recommendations {
		isLastOfRevision := !slices.ContainsFunc(recommendations[i+1:], func(later *tidemarkv1.Recommendation) bool { return later.GetRevision() == r.GetRevision() })
		if r.GetService() != serviceOf(workload) || r.GetCurrent() == nil || !isLastOfRevision {
			continue
		}
		text, err := protojson.Marshal(r)
		require.NoError(w.t, err)
		h.Recommendations = append(h.Recommendations, text)
	}
	if !w.agent.hasCrashed.Load() {
		h.NewPod = w.sizesOfNewPod(workload)
	}
	return h
}
