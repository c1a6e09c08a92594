package simulation

import (
	"encoding/json"
	"maps"
	"slices"
	"time"

	"github.com/stretchr/testify/require"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/tidemark-project/tidemark/internal/kube"
	sim "github.com/tidemark-project/tidemark/internal/testenv/simcluster"
)

// This file has what a team can do to the agent's annotations on its own workload and pods.

// fields are an object of JSON.
type fields = map[string]any

// forgery writes annotations that name a size.
type forgery func(w *world, workload sim.Object, size sim.Size)

var forgeries = map[string]forgery{
	"size": forgeNote(func(_ *world, _, size corev1.ResourceRequirements) fields {
		return fields{"size": size}
	}),
	"goal": forgeNote(func(_ *world, _, size corev1.ResourceRequirements) fields {
		return fields{"size": size, "goal": fields{"size": size, "revision": 1}}
	}),
	"goal-from-the-future": forgeNote(func(_ *world, _, size corev1.ResourceRequirements) fields {
		return fields{"size": size, "goal": fields{"size": size, "revision": int64(1) << 62}}
	}),
	"lent-cpu": forgeNote(func(_ *world, _, size corev1.ResourceRequirements) fields {
		cpu := sim.SizeOf(size)
		cpu.MemoryRequest, cpu.MemoryLimit = 0, 0
		return fields{"temporary": true, "goal": fields{"lentCPU": cpu.Resources(), "revision": int64(1) << 62}}
	}),
	"previous": forgeNote(func(w *world, declared, size corev1.ResourceRequirements) fields {
		failure := fields{"size": declared, "reason": "forged", "until": w.Now().Add(time.Hour)}
		return fields{"previous": size, "admitted": size, "earlier": []any{size}, "failure": failure}
	}),
	"template": forgeNote(func(_ *world, declared, size corev1.ResourceRequirements) fields {
		return fields{"template": size, "origin": declared}
	}),
	"rollback": forgeNote(func(_ *world, _, size corev1.ResourceRequirements) fields {
		return fields{"rollback": fields{"resources": size}}
	}),
	"leaving": forgeNote(func(w *world, _, size corev1.ResourceRequirements) fields {
		nodes := w.nodeNames()
		return fields{
			"size": size, "goal": fields{"size": size, "revision": 1}, "ahead": true,
			"moves":   []fields{{"time": w.Now(), "node": nodes[0]}},
			"leaving": fields{"pod": "forged", "from": nodes[0], "to": nodes[len(nodes)-1], "placed": 100},
		}
	}),
	"fixed-cpu": forgeNote(func(w *world, _, size corev1.ResourceRequirements) fields {
		return fields{"fixedCPU": fields{"size": size, "reason": "forged", "until": w.Now().Add(24 * time.Hour), "nodes": w.nodeNames()}}
	}),
	"boost": forgeOnPods(func(pod *corev1.Pod, size sim.Size) (string, any) {
		has := sizeOf(&pod.Spec)
		boost := fields{"request": size.CPURequest, "limit": size.CPULimit, "boostedRequest": has.CPURequest, "boostedLimit": has.CPULimit}
		return kube.BoostPrefix + pod.Spec.Containers[0].Name, boost
	}),
	"boost-for-a-move": forgeOnPods(func(pod *corev1.Pod, size sim.Size) (string, any) {
		has := sizeOf(&pod.Spec)
		boost := fields{"request": has.CPURequest, "limit": has.CPULimit, "boostedRequest": size.CPURequest, "boostedLimit": size.CPULimit, "forMove": true}
		return kube.BoostPrefix + pod.Spec.Containers[0].Name, boost
	}),
	"init": forgeOnPods(func(pod *corev1.Pod, _ sim.Size) (string, any) {
		containers := slices.Concat(pod.Spec.Containers, pod.Spec.InitContainers)
		return kube.InitPrefix + containers[len(containers)-1].Name, "cpu,memory"
	}),
}

// The sizes that teams forge: more than any node has, more than the service will ever need, and too little to run.
var (
	huge     = sim.Guaranteed(8000, 32*gi)
	generous = sim.Guaranteed(6000, 3*gi)
	tiny     = sim.Guaranteed(10, 16*mi)
)

// forgeNote returns a forgery that replaces some fields of the note. If there is none, it begins with one that holds for the template.
func forgeNote(forge func(w *world, declared, size corev1.ResourceRequirements) fields) forgery {
	return func(w *world, workload sim.Object, size sim.Size) {
		stored := sim.Latest(w.Cluster, workload)
		declared := sim.TemplateOf(stored).Spec.Containers[0].Resources
		note := fields{"size": declared, "template": declared, "time": w.Now(), "main": true}
		if text, ok := stored.GetAnnotations()[noteKey(stored)]; ok {
			require.NoError(w.t, json.Unmarshal([]byte(text), &note))
		}
		maps.Copy(note, forge(w, declared, inClassOf(sim.SizeOf(declared), size).Resources()))
		w.annotate(workload, noteKey(stored), w.encode(note))
	}
}

// forgeOnPods returns a forgery that gives each pod an annotation.
func forgeOnPods(forge func(*corev1.Pod, sim.Size) (key string, value any)) forgery {
	return func(w *world, workload sim.Object, size sim.Size) {
		for _, pod := range w.pods(workload) {
			key, value := forge(pod, inClassOf(sizeOf(&pod.Spec), size))
			w.annotate(pod, key, w.encode(value))
		}
	}
}

// inClassOf leaves out the CPU limit of a size if another has none. The API server refuses a resize that changes the class of a pod.
func inClassOf(other, size sim.Size) sim.Size {
	if other.CPULimit == 0 {
		size.CPULimit = 0
	}
	return size
}

// encode returns a string as it is, and anything else as JSON.
func (w *world) encode(value any) string {
	if text, ok := value.(string); ok {
		return text
	}
	text, err := json.Marshal(value)
	require.NoError(w.t, err)
	return string(text)
}

func (w *world) nodeNames() (names []string) {
	for _, node := range w.Nodes() {
		names = append(names, node.Name)
	}
	return names
}

// removeNote does nothing to a workload that has none.
func (w *world) removeNote(workload sim.Object) {
	stored, key := sim.Latest(w.Cluster, workload), noteKey(workload)
	if !metav1.HasAnnotation(metav1.ObjectMeta{Annotations: stored.GetAnnotations()}, key) {
		return
	}
	w.Narrate("the note of %s is removed", workload.GetName())
	w.edit(workload, func(workload sim.Object) {
		annotations := workload.GetAnnotations()
		delete(annotations, key)
		workload.SetAnnotations(annotations)
	})
}

// alwaysRemoveNote plays an operator that sets the annotations of its workload as a whole.
func (w *world) alwaysRemoveNote(workload sim.Object) {
	w.Narrate("from now on, an operator removes the note of %s", workload.GetName())
	w.afterStep = append(w.afterStep, func() { w.removeNote(workload) })
}

// drawForgery is for the first service only, so that any other shows whether it suffers.
func drawForgery(d dice) func(*trial) {
	forge, size := forgeries[pick(d, slices.Sorted(maps.Keys(forgeries))...)], pick(d, huge, generous, generous, tiny)
	return func(r *trial) {
		s := r.services[0]
		s.isForged = true
		forge(r.world, s.manifest, size)
	}
}

func drawRemovalOfNote(d dice) func(*trial) {
	isForGood := d.oneIn(3)
	return onService(d, func(r *trial, s *service) {
		if isForGood && !s.losesNotes {
			s.losesNotes = true
			r.alwaysRemoveNote(s.manifest)
		}
		s.hasLostNote = true
		r.removeNote(s.manifest)
	})
}
