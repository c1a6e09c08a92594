package simulation

import (
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/stretchr/testify/require"
	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	sim "github.com/tidemark-project/tidemark/internal/testenv/simcluster"
)

// This file has what people do to workloads, and what they look at afterwards. A workload is passed around as its manifest.

const (
	mi, gi = sim.Mi, sim.Gi

	// shop is the namespace of the workloads, and mainContainer the name of their container.
	shop, mainContainer = "shop", "app"
	// elsewhere is the namespace of other teams.
	elsewhere = "other"

	modeAnnotation   = "tidemark.dev/mode"
	optOutAnnotation = "tidemark.dev/opt-out"
)

var (
	kubectl = sim.Writer{Manager: "kubectl"}
	helm    = sim.Writer{Manager: "helm"}                              // Helm 4 applies on the server, without force.
	flux    = sim.Writer{Manager: "kustomize-controller", Force: true} // Flux applies with force.

	// half is the size of most workloads here, and the first rescue asks for 1280Mi.
	half      = sim.Guaranteed(500, gi)
	burstable = sim.Size{CPURequest: 500, MemoryRequest: 768 * mi, MemoryLimit: gi}

	// content fits into half. hungry needs a little more, and is killed before it has served for long.
	content = sim.Program{Memory: 600 * mi, CPU: 100, Starts: 2 * time.Second}
	hungry  = sim.Program{Memory: 1100 * mi, CPU: 100, Starts: 2 * time.Second, Lasts: 5 * time.Second}
	// slowToStart needs as much, and is killed before it is ready. So a rollout stops at a pod that has too little.
	slowToStart = sim.Program{Memory: 1100 * mi, CPU: 100, Starts: 10 * time.Second, Lasts: 5 * time.Second}
)

func lasting(p sim.Program, length time.Duration) sim.Program {
	p.Lasts = length
	return p
}

func needing(p sim.Program, memory int64) sim.Program {
	p.Memory = memory
	return p
}

// database returns a StatefulSet named db, with a network volume.
func database(replicas int32, size sim.Size) *appsv1.StatefulSet {
	set := sim.NewStatefulSet(shop, "db", replicas, sim.NewPodSpec(mainContainer, size))
	set.Spec.VolumeClaimTemplates = []corev1.PersistentVolumeClaim{sim.NewClaim(sim.NetworkStorage)}
	return set
}

func deployment(name string, replicas int32, size sim.Size) *appsv1.Deployment {
	return sim.NewDeployment(shop, name, replicas, sim.NewPodSpec(mainContainer, size))
}

func onNode(node *corev1.Node) map[string]string {
	return map[string]string{corev1.LabelHostname: node.Name}
}

func serviceOf(workload sim.Object) string { return workload.GetNamespace() + "/" + workload.GetName() }

func (w *world) create(objects ...sim.Object) {
	for _, object := range objects {
		require.NoError(w.t, w.Create(kubectl, object))
	}
}

// addNode adds a node with 16 cores.
func (w *world) addNode(memory int64) *corev1.Node {
	node := w.NewNode(fmt.Sprint("node-", len(w.Nodes())), 16_000, memory)
	w.create(node)
	w.Narrate("the node %s is added, with %dMi", node.Name, memory/mi)
	return node
}

// install applies workloads that are content, and waits until they serve and the server knows them.
func (w *world) install(by sim.Writer, workloads ...sim.Object) {
	for _, workload := range workloads {
		w.setProgram(workload, content)
		require.NoError(w.t, w.Apply(by, workload))
	}
	for _, workload := range workloads {
		w.await(workload.GetName()+" serves", func() bool { return w.isWhole(workload) && w.recommendation(workload).GetCurrent() != nil })
	}
	w.run(30 * time.Second)
}

// installOversized is install for a workload that has been content for a week. It waits until its memory has been lowered.
func (w *world) installOversized(workload sim.Object) {
	declared := sizeOf(&sim.TemplateOf(workload).Spec)
	w.tables.setPast(serviceOf(workload), sim.ReplicasOf(workload), content.CPU, content.Memory)
	w.install(kubectl, workload)
	w.await(workload.GetName()+" is lowered", func() bool { return w.recommendation(workload).GetCurrent().GetMemoryBytes() < declared.MemoryRequest })
	w.run(30 * time.Second)
}

// unsized has a workload opt out.
func unsized(workload *appsv1.Deployment) *appsv1.Deployment {
	workload.Annotations = map[string]string{optOutAnnotation: "true"}
	return workload
}

func neighbourOn(node *corev1.Node) string { return "neighbour-" + node.Name }

// addNeighbour gives all memory that is free on a node, but for some, to a workload that Tidemark does not size. It returns nil if the
// node has no more than that.
func (w *world) addNeighbour(node *corev1.Node, left int64) *appsv1.Deployment {
	_, free := w.Free(node)
	if free <= left {
		return nil
	}
	neighbour := unsized(sim.NewDeployment(elsewhere, neighbourOn(node), 1, sim.NewPodSpec(mainContainer, sim.Guaranteed(100, free-left))))
	spec := &neighbour.Spec.Template.Spec
	spec.NodeSelector, spec.Tolerations = onNode(node), []corev1.Toleration{{Key: "dedicated", Operator: corev1.TolerationOpExists}}
	w.create(neighbour)
	return neighbour
}

// fill is addNeighbour, and waits until that serves.
func (w *world) fill(node *corev1.Node, left int64) *appsv1.Deployment {
	neighbour := w.addNeighbour(node, left)
	w.await("the neighbour serves", func() bool { return w.isWhole(neighbour) })
	return neighbour
}

// installOnFullNode installs a workload of one replica on a node of 4Gi, and gives the rest of that to the neighbour that it returns.
func (w *world) installOnFullNode(workload sim.Object) *appsv1.Deployment {
	node := w.addNode(4 * gi)
	w.install(kubectl, workload)
	return w.fill(node, 0)
}

func (w *world) setProgram(workload sim.Object, program sim.Program) {
	container := sim.TemplateOf(workload).Spec.Containers[0].Name
	w.SetProgram(serviceOf(workload)+"-*/"+container, program)
}

// starve has the pods of a workload run a program that needs more memory.
func (w *world) starve(workload sim.Object, program sim.Program) {
	w.Narrate("%s comes to need %dMi, and runs for %s with less", workload.GetName(), program.Memory/mi, program.Lasts)
	w.setProgram(workload, program)
}

// rescue starves a workload, and waits until it serves again and the server knows its new size.
func (w *world) rescue(workload sim.Object) {
	w.starve(workload, hungry)
	w.await(workload.GetName()+" is rescued", func() bool {
		return w.isWell(workload) && w.recommendation(workload).GetCurrentLimits().GetMemoryBytes() >= hungry.Memory
	})
	w.run(30 * time.Second)
}

// commit applies a changed manifest.
func (w *world) commit(by sim.Writer, workload sim.Object) error {
	spec := &sim.TemplateOf(workload).Spec
	w.Narrate("%s applies %s: %d of %s with %s", by.Manager, workload.GetName(), sim.ReplicasOf(workload), spec.Containers[0].Image, sizeOf(spec))
	return w.Apply(by, workload)
}

// edit changes the stored workload by hand.
func (w *world) edit(workload sim.Object, change func(sim.Object)) {
	require.NoError(w.t, sim.Edit(w.Cluster, kubectl, workload, change))
}

func (w *world) annotate(workload sim.Object, key, value string) {
	w.Narrate("its team annotates %s with %s: %s", workload.GetName(), key, value)
	w.edit(workload, func(workload sim.Object) {
		meta := metav1.ObjectMeta{Annotations: workload.GetAnnotations()}
		metav1.SetMetaDataAnnotation(&meta, key, value)
		workload.SetAnnotations(meta.Annotations)
	})
}

// pods returns the pods of a workload that are not terminating.
func (w *world) pods(workload sim.Object) []*corev1.Pod {
	return slices.DeleteFunc(w.PodsOf(workload), func(pod *corev1.Pod) bool { return pod.DeletionTimestamp != nil })
}

// replacePod deletes the first pod of a workload, and returns its successor as it was created.
func (w *world) replacePod(workload sim.Object) *corev1.Pod {
	since := len(w.Journal())
	w.Delete(kubectl.Manager, w.pods(workload)[0])
	for {
		w.await("the pod has a successor", func() bool { return len(w.Journal()) > since })
		if r := w.Journal()[since]; r.Kind == sim.Created && isPodOf(workload, r.Pod) {
			return r.Pod
		}
		since++
	}
}

func isPodOf(workload sim.Object, pod *corev1.Pod) bool {
	return pod.Namespace == workload.GetNamespace() && strings.HasPrefix(pod.Name, workload.GetName()+"-")
}

// records returns what has happened to the pods of a workload, of one kind.
func (w *world) records(workload sim.Object, kind sim.RecordKind) (found []sim.Record) {
	for _, r := range w.Journal() {
		if r.Kind == kind && isPodOf(workload, r.Pod) {
			found = append(found, r)
		}
	}
	return found
}

func (w *world) wasEvictedByAgent(workload sim.Object) bool {
	return slices.ContainsFunc(w.records(workload, sim.Evicted), func(r sim.Record) bool { return r.Actor == theAgent })
}

// isWhole reports whether a workload has just its replicas, and all are ready.
func (w *world) isWhole(workload sim.Object) bool {
	pods := w.PodsOf(workload)
	isComplete := len(pods) > 0 && len(pods) == int(sim.ReplicasOf(sim.Latest(w.Cluster, workload)))
	return isComplete && !slices.ContainsFunc(pods, func(pod *corev1.Pod) bool { return !sim.IsServing(pod) })
}

// isWell reports whether a workload is whole, and no kill is coming.
func (w *world) isWell(workload sim.Object) bool {
	return w.isWhole(workload) && !slices.ContainsFunc(w.pods(workload), w.lacksMemory)
}

// lacksMemory reports whether the main container of a pod that has started is going to be killed.
func (w *world) lacksMemory(pod *corev1.Pod) bool {
	_, limit := w.CgroupOf(pod)
	return limit > 0 && min(limit, grantedTo(pod).MemoryLimit) < w.programOf(pod).Memory
}

func (w *world) programOf(pod *corev1.Pod) sim.Program {
	return w.ProgramOf(pod, pod.Spec.Containers[0].Name)
}

// sizeOf returns the size of the main container.
func sizeOf(spec *corev1.PodSpec) sim.Size { return sim.SizeOf(spec.Containers[0].Resources) }

// grantedTo returns what the kubelet reports for the main container, or the spec of a pod that has not started.
func grantedTo(pod *corev1.Pod) sim.Size {
	if len(pod.Status.ContainerStatuses) == 0 {
		return sizeOf(&pod.Spec)
	}
	return sim.SizeOf(*pod.Status.ContainerStatuses[0].Resources)
}
