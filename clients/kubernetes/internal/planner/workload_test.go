package planner_test

import (
	"fmt"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/stretchr/testify/require"
	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/apis/meta/v1/unstructured"
	"k8s.io/apimachinery/pkg/runtime"

	"github.com/tidemark-project/tidemark/clients/kubernetes/internal/note"
	"github.com/tidemark-project/tidemark/clients/kubernetes/internal/pods"
	"github.com/tidemark-project/tidemark/internal/kube/operator"
	"github.com/tidemark-project/tidemark/internal/testenv/simcluster"
)

const (
	postgres   = simcluster.PostgresKind
	kafka      = simcluster.KafkaKind
	clickHouse = simcluster.ClickHouseKind
	// mongo stands for a StatefulSet of this operator, which is not enabled.
	mongo = "PerconaServerMongoDB"

	container = "postgres"
	mi        = 1 << 20
)

var byPerson = simcluster.Writer{Manager: "kubectl"}

// resources takes millicores and MiB. An amount of 0 is none.
func resources(cpuMillis, cpuLimit, memory, limit int64) corev1.ResourceRequirements {
	return simcluster.Size{CPURequest: cpuMillis, CPULimit: cpuLimit, MemoryRequest: memory * mi, MemoryLimit: limit * mi}.Resources()
}

// memoryOf returns a request in MiB, without nudges.
func memoryOf(r corev1.ResourceRequirements) int64 { return pods.SizeOf(r)[pods.Memory].Request / mi }

// manifest describes a workload before it is created.
type manifest struct {
	kind      string
	replicas  int
	resources corev1.ResourceRequirements
	manager   string // who creates it
	isApplied bool   // by a server-side apply
	owner     string // the kind of its controller, if it has one

	init        *corev1.ResourceRequirements // of the init container "prepare"
	initMemory  int64                        // of the init container "init"
	restartsFor corev1.ResourceName          // the container restarts when that is resized
	changePod   func(*corev1.Pod)            // changes the template, or each pod of an operator

	// These are as in simcluster.Program, for the main container. A pod keeps the start time that it was created with.
	lasts, starts time.Duration

	// These are for StatefulSets.
	storage        string // the class of the volume "data", if it has one
	deletesVolumes bool
	isOrdered      bool
	strategy       appsv1.StatefulSetUpdateStrategyType

	// isRollout has the agent read a Deployment as an Argo Rollout, whose ReplicaSets replace pods in the same way.
	isRollout bool

	// These are for operators.
	switchover    bool
	sharedBuffers int64 // in MiB; the operator refuses less memory
}

// loadsData has a container that lacks memory killed before it is ready, but late enough for the kubelet to resize it while it runs.
func (m *manifest) loadsData() { m.lasts, m.starts = 25*time.Second, 30*time.Second }

func (m *manifest) isOperated() bool { return m.kind == postgres || m.kind == kafka }

func (m *manifest) build(namespace, name string) simcluster.Object {
	if m.isOperated() {
		return m.buildOperated(namespace, name)
	}
	var object simcluster.Object
	switch spec := simcluster.NewPodSpec(container, simcluster.SizeOf(m.resources)); m.kind {
	case pods.DaemonSet:
		object = simcluster.NewDaemonSet(namespace, name, spec)
	case pods.Deployment:
		object = simcluster.NewDeployment(namespace, name, int32(m.replicas), spec)
	default:
		object = m.buildStatefulSet(namespace, name, spec)
	}
	template := simcluster.TemplateOf(object)
	pod := &corev1.Pod{ObjectMeta: template.ObjectMeta, Spec: template.Spec}
	m.complete(pod)
	template.ObjectMeta, template.Spec = pod.ObjectMeta, pod.Spec
	owner := m.owner
	if m.kind == mongo {
		owner = mongo
	}
	if owner != "" {
		object.SetOwnerReferences([]metav1.OwnerReference{{Kind: owner, Name: name, UID: "owner", Controller: new(true)}})
	}
	return object
}

func (m *manifest) buildStatefulSet(namespace, name string, spec corev1.PodSpec) *appsv1.StatefulSet {
	set := simcluster.NewStatefulSet(namespace, name, int32(m.replicas), spec)
	set.Spec.UpdateStrategy.Type = m.strategy
	if !m.isOrdered {
		set.Spec.PodManagementPolicy = appsv1.ParallelPodManagement
	}
	if m.storage != "" || m.deletesVolumes {
		set.Spec.VolumeClaimTemplates = []corev1.PersistentVolumeClaim{simcluster.NewClaim(m.storage)}
	}
	if m.deletesVolumes {
		set.Spec.PersistentVolumeClaimRetentionPolicy = &appsv1.StatefulSetPersistentVolumeClaimRetentionPolicy{WhenScaled: "Delete"}
	}
	return set
}

func (m *manifest) buildOperated(namespace, name string) *unstructured.Unstructured {
	build := simcluster.NewPostgres
	if m.kind == kafka {
		build = simcluster.NewKafka
	}
	object := build(namespace, name, int64(m.replicas), simcluster.SizeOf(m.resources))
	spec := object.Object["spec"].(map[string]any)
	if !m.switchover {
		spec["primaryUpdateMethod"] = "restart"
	}
	if m.sharedBuffers > 0 {
		spec["postgresql"] = map[string]any{"parameters": map[string]any{"shared_buffers": fmt.Sprint(m.sharedBuffers, "MB")}}
	}
	return object
}

// complete adds to a pod what the manifest says beyond the size of its container.
func (m *manifest) complete(pod *corev1.Pod) {
	if m.restartsFor != "" {
		pod.Spec.Containers[0].ResizePolicy = []corev1.ContainerResizePolicy{{ResourceName: m.restartsFor, RestartPolicy: corev1.RestartContainer}}
	}
	if m.initMemory > 0 && m.kind != postgres {
		pod.Spec.InitContainers = append(pod.Spec.InitContainers, corev1.Container{Name: "init", Resources: resources(0, 0, m.initMemory, m.initMemory)})
	}
	if m.init != nil {
		pod.Spec.InitContainers = append(pod.Spec.InitContainers, corev1.Container{Name: "prepare", Resources: *m.init.DeepCopy()})
	}
	if m.changePod != nil {
		m.changePod(pod)
	}
}

// workload is a manifest in a cluster, and the programs in its pods. Its replicas are numbered from 0. Those of a DaemonSet have the
// numbers of their nodes, and those of a Deployment count in the order of their names.
type workload struct {
	*driver
	manifest

	namespace, name string
	needs           map[int]int64 // by replica: the MiB without which the main container is OOM-killed
}

// everyReplica is the key in workload.needs for replicas that have no entry of their own.
const everyReplica = -1

func (d *driver) addWorkload(namespace, name string, m manifest) *workload {
	w := &workload{driver: d, manifest: m, namespace: namespace, name: name, needs: map[int]int64{}}
	create := d.Create
	if m.isApplied {
		create = d.Apply
	}
	require.NoError(d.t, create(simcluster.Writer{Manager: m.manager}, m.build(namespace, name)))
	if m.isOperated() {
		complete := func(pod *corev1.Pod) {
			if w.includes(pod) {
				w.complete(pod)
			}
		}
		d.Webhooks = slices.Insert(d.Webhooks, 0, simcluster.Webhook{Mutate: complete})
	}
	d.Watch(func(before, after simcluster.Object) {
		if pod, ok := after.(*corev1.Pod); ok && before == nil && w.includes(pod) {
			w.setProgram(pod, w.starts)
		}
	})
	return w
}

// object returns the workload or, for an operator, its custom resource.
func (w *workload) object() simcluster.Object {
	if w.kind == mongo {
		return w.Find(pods.StatefulSet, w.namespace, w.name)
	}
	return w.Find(w.kind, w.namespace, w.name)
}

// describe returns the workload as the agent reads it.
func (w *workload) describe() *pods.Workload {
	if w.isRollout {
		return w.describeRollout()
	}
	object, ok := w.object().(*unstructured.Unstructured)
	if !ok {
		return w.describeBuiltIn()
	}
	resource := &operator.Resource{Unstructured: object, Kind: operator.BuiltInFor(w.kind)}
	if w.kind == kafka {
		object = w.Find(simcluster.PodSetKind, w.namespace, w.podPrefix()).(*unstructured.Unstructured)
	}
	described, err := pods.NewCustomWorkload(object, resource, nil)
	require.NoError(w.t, err)
	return described
}

func (w *workload) describeRollout() *pods.Workload {
	fields, err := runtime.DefaultUnstructuredConverter.ToUnstructured(w.object())
	require.NoError(w.t, err)
	fields["apiVersion"], fields["kind"] = "argoproj.io/v1alpha1", "Rollout"
	fields["status"] = map[string]any{"phase": "Healthy", "observedGeneration": fmt.Sprint(w.object().GetGeneration())}
	object, kind := &unstructured.Unstructured{Object: fields}, *operator.BuiltInFor("Rollout")
	kind.HashLabel = appsv1.DefaultDeploymentUniqueLabelKey
	described, err := pods.NewCustomWorkload(object, &operator.Resource{Unstructured: object, Kind: &kind}, nil)
	require.NoError(w.t, err)
	return described
}

// describeBuiltIn adds the custom resource to a StatefulSet of ClickHouse, whose operator is enabled.
func (w *workload) describeBuiltIn() *pods.Workload {
	described := pods.NewWorkload(w.object())
	if w.owner != clickHouse {
		return described
	}
	fields, err := runtime.DefaultUnstructuredConverter.ToUnstructured(w.object())
	require.NoError(w.t, err)
	resource := &operator.Resource{Unstructured: w.installation(), Kind: operator.BuiltInFor(clickHouse)}
	described.SetResource(&unstructured.Unstructured{Object: fields}, resource, nil)
	return described
}

func (w *workload) podPrefix() string {
	if w.kind == kafka {
		return "events-" + w.name
	}
	return w.name
}

func (w *workload) mainContainer() string {
	if w.kind == kafka {
		return "kafka"
	}
	return container
}

// includes reports whether an object is the workload or one of its pods.
func (w *workload) includes(object simcluster.Object) bool {
	if object.GetNamespace() != w.namespace {
		return false
	}
	if _, isPod := object.(*corev1.Pod); isPod {
		return strings.HasPrefix(object.GetGenerateName(), w.podPrefix()+"-")
	}
	return object.GetName() == w.name
}

// pods returns its pods by name, also those that are terminating.
func (w *workload) pods() []*corev1.Pod {
	return slices.DeleteFunc(w.Pods(), func(pod *corev1.Pod) bool { return !w.includes(pod) })
}

// pod returns the pod of a replica, or nil if it has none or that is terminating.
func (w *workload) pod(replica int) *corev1.Pod {
	present := slices.DeleteFunc(w.pods(), func(pod *corev1.Pod) bool { return pod.DeletionTimestamp != nil })
	for i, pod := range present {
		isCounted := w.kind == pods.Deployment && i == replica
		if isCounted || w.numberOf(pod) == replica {
			return pod
		}
	}
	return nil
}

// numberOf returns everyReplica for the pod of a Deployment, as that has no lasting number.
func (w *workload) numberOf(pod *corev1.Pod) int {
	name := pod.Name
	switch w.kind {
	case pods.Deployment:
		return everyReplica
	case pods.DaemonSet:
		name = pod.Spec.Affinity.NodeAffinity.RequiredDuringSchedulingIgnoredDuringExecution.NodeSelectorTerms[0].MatchFields[0].Values[0]
	}
	number, err := strconv.Atoi(name[strings.LastIndex(name, "-")+1:])
	require.NoError(w.t, err)
	return number
}

func (w *workload) setProgram(pod *corev1.Pod, starts time.Duration) {
	need, ok := w.needs[w.numberOf(pod)]
	if !ok {
		need = w.needs[everyReplica]
	}
	w.SetProgram(pod.Namespace+"/"+pod.Name+"/"+w.mainContainer(), simcluster.Program{Memory: need * mi, Lasts: w.lasts, Starts: starts})
}

// need has a replica and its successors OOM-killed unless they have some MiB. The kubelets act on that at once.
func (w *workload) need(replica int, memory int64) {
	w.needs[replica] = memory
	for _, pod := range w.pods() {
		w.setProgram(pod, w.ProgramOf(pod, w.mainContainer()).Starts)
	}
	w.Step(w.Now())
}

// crash has a replica OOM-killed once, by a peak that does not come back. The agent does not act until the container runs again.
func (w *workload) crash(replica int) {
	w.need(replica, 1<<30)
	delete(w.needs, replica)
	w.setProgram(w.pod(replica), 0)
	for !simcluster.IsServing(w.pod(replica)) {
		w.Step(w.Now().Add(tick))
	}
}

// holdStart keeps new pods from becoming ready until finishStart.
func (w *workload) holdStart() { w.starts = forever }

const forever = 1000 * time.Hour

func (w *workload) finishStart() {
	w.starts = 0
	for _, pod := range w.pods() {
		w.setProgram(pod, 0)
	}
}

// drain deletes the pod of a replica, if it has one.
func (w *workload) drain(replica int) {
	if pod := w.pod(replica); pod != nil {
		w.Delete("a drain", pod)
	}
}

// edit changes the workload or its custom resource as a person does.
func (w *workload) edit(change func(simcluster.Object)) {
	w.Narrate("a person edits %s", w.name)
	require.NoError(w.t, simcluster.Edit(w.Cluster, byPerson, w.object(), change))
}

func (w *workload) annotate(name, value string) {
	w.edit(func(object simcluster.Object) {
		meta := metav1.ObjectMeta{Annotations: object.GetAnnotations()}
		metav1.SetMetaDataAnnotation(&meta, name, value)
		object.SetAnnotations(meta.Annotations)
	})
}

func (w *workload) setTemplate(has corev1.ResourceRequirements) {
	w.edit(func(object simcluster.Object) { simcluster.SetResources(object, has) })
}

func (w *workload) editPod(replica int, change func(*corev1.Pod)) {
	require.NoError(w.t, simcluster.Edit(w.Cluster, byPerson, w.pod(replica), change))
}

// resizeByHand has a person resize the main container of some replicas, a moment after all that has happened so far.
func (w *workload) resizeByHand(has corev1.ResourceRequirements, replicas ...int) {
	w.Step(w.Now().Add(tick))
	for _, replica := range replicas {
		w.Narrate("a person resizes the pod %s", w.pod(replica).Name)
		require.NoError(w.t, w.Resize(byPerson, w.pod(replica), w.mainContainer(), has))
	}
	w.Step(w.Now().Add(tick))
}

// makeUnready has the pod of a replica fail its readiness probe until finishStart.
func (w *workload) makeUnready(replica int) {
	w.setProgram(w.pod(replica), forever)
	w.Step(w.Now())
}

// refusePods has an admission policy refuse the new pods that match, with a message.
func (w *workload) refusePods(message string, matches func(*corev1.Pod) bool) {
	allows := func(pod *corev1.Pod) bool { return !matches(pod) }
	w.AdmissionPolicies = append(w.AdmissionPolicies, simcluster.AdmissionPolicy{Name: "policy", Message: message, Allows: allows})
}

// unseenByDryRuns returns a webhook that gives new pods some resources, but leaves dry runs alone. So the agent learns of it only afterwards.
func unseenByDryRuns(gets corev1.ResourceRequirements) simcluster.Webhook {
	return simcluster.Webhook{Mutate: func(pod *corev1.Pod) { pod.Spec.Containers[0].Resources = gets }, MutateDryRun: func(*corev1.Pod) {}}
}

func anyPod(*corev1.Pod) bool { return true }

// release starts a rollout that changes no size.
func (w *workload) release() {
	w.edit(func(object simcluster.Object) { simcluster.SetImage(object, fmt.Sprint("image:", w.Now().Unix())) })
}

func (w *workload) scale(replicas int) {
	w.edit(func(object simcluster.Object) { simcluster.SetReplicas(object, int32(replicas)) })
}

// countReplicas returns how many pods the workload should have by now.
func (w *workload) countReplicas() int { return int(simcluster.ReplicasOf(w.object())) }

func (w *workload) countReady() int {
	return len(slices.DeleteFunc(w.pods(), func(pod *corev1.Pod) bool { return !simcluster.IsServing(pod) }))
}

// runs reports whether all replicas are ready.
func (w *workload) runs() bool { return w.countReady() == w.countReplicas() }

// template returns the resources of the main container in the template or the custom resource.
func (w *workload) template() corev1.ResourceRequirements {
	return simcluster.TemplateOf(w.object()).Spec.Containers[0].Resources
}

// newPod returns what the main container of a new pod would get, without a boost.
func (w *workload) newPod() corev1.ResourceRequirements {
	return note.Admit(w.describe(), &simcluster.TemplateOf(w.object()).Spec.Containers[0], w.Now())
}

func (w *workload) nextMemory() int64 { return memoryOf(w.newPod()) }

// asked returns the resources in the spec of a pod's main container.
func asked(pod *corev1.Pod) corev1.ResourceRequirements { return pod.Spec.Containers[0].Resources }

// granted returns what the kubelet has given that container. That is its spec until the pod has a node.
func granted(pod *corev1.Pod) corev1.ResourceRequirements {
	if len(pod.Status.ContainerStatuses) == 0 {
		return asked(pod)
	}
	return *pod.Status.ContainerStatuses[0].Resources
}

// memory returns the MiB that each replica has been granted as its request, or 0 for one that is missing or has no node.
func (w *workload) memory() []int64 {
	memory := make([]int64, w.countReplicas())
	for i := range memory {
		if pod := w.pod(i); pod != nil && pod.Spec.NodeName != "" {
			memory[i] = memoryOf(granted(pod))
		}
	}
	return memory
}

// countRecords returns how often something has happened to a pod of the workload.
func (w *workload) countRecords(matches func(simcluster.Record) bool) (count int) {
	for _, record := range w.Journal() {
		if record.Pod != nil && w.includes(record.Pod) && matches(record) {
			count++
		}
	}
	return count
}

// disruptions returns how often a pod that served was restarted for a resize, evicted, or replaced in a rollout.
func (w *workload) disruptions() int {
	return w.countRecords(func(r simcluster.Record) bool {
		return slices.Contains([]simcluster.RecordKind{simcluster.Restarted, simcluster.Evicted, simcluster.Replaced}, r.Kind) && simcluster.IsServing(r.Pod)
	})
}

func (w *workload) evictions() int {
	return w.countRecords(func(r simcluster.Record) bool { return r.Kind == simcluster.Evicted && r.Actor == byAgent.Manager })
}

func (w *workload) note() note.Note { return note.Read(w.describe(), container, w.Now()) }
