package pods

import (
	"cmp"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"

	appsv1 "k8s.io/api/apps/v1"
	batchv1 "k8s.io/api/batch/v1"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/apis/meta/v1/unstructured"
	"k8s.io/apimachinery/pkg/labels"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apimachinery/pkg/util/intstr"

	"github.com/tidemark-project/tidemark/internal/kube"
	"github.com/tidemark-project/tidemark/internal/kube/operator"
)

// The kinds of workload that Kubernetes itself has.
const (
	StatefulSet = "StatefulSet"
	Deployment  = "Deployment"
	DaemonSet   = "DaemonSet"
	CronJob     = "CronJob" // It has no replicas, so only its next pods get a size.
	Job         = "Job"     // It is a service only as part of a CronJob.
)

// ContainerAnnotation on a pod template names the main container, which the agent sizes unless a recommendation names another.
const ContainerAnnotation = "kubectl.kubernetes.io/default-container"

// Workload describes a StatefulSet, Deployment, DaemonSet, CronJob or a custom resource that makes pods, without the differences between
// those kinds.
type Workload struct {
	metav1.TypeMeta // a custom kind with a well-known name includes its group, as in StatefulSet.apps.kruise.io
	metav1.ObjectMeta

	Selector *metav1.LabelSelector // nil if it is unknown
	Template corev1.PodTemplateSpec
	Operated *Operated // nil unless it belongs to a custom resource of a kind that --operator has enabled
	// StrictOperator names an operator that may delete the StatefulSet, or replace its pods, when it finds a change. The agent then writes
	// nothing to the StatefulSet. It keeps its notes on the custom resource or in memory. A note is the agent's record for one container,
	// such as the size for new pods, and is normally an annotation of the workload.
	StrictOperator string
	Pool           Pool // zero unless it is a DaemonSet

	Replicas        int32
	DeletesVolumes  bool // removing a replica deletes its volumes
	Paused          bool
	Seen            bool  // its controller has seen its latest change
	RollingOut      bool  // pods of an older template have yet to be replaced
	Updated         int32 // how many pods are from the latest template
	OnDelete        bool  // a change of the template reaches only pods that somebody deletes
	Partition       int32 // pods with a lower ordinal are not updated
	AllAtOnce       bool  // a rollout may take away all pods before it has made new ones
	NeedsSurge      bool  // a rollout takes away no pod before it has made one more
	Ordered         bool  // a pod is created only when those with lower ordinals are ready
	FirstOrdinal    int32
	MinReadySeconds int32    // how long the pods with lower ordinals must have been ready
	CreateError     string   // why its controller cannot create pods; only a Deployment reports that
	ActiveJobs      []string // of a CronJob
}

// Pool is the node pool of a DaemonSet that a Workload stands for. The pods of each pool may have their own size, so the agent treats each
// pool as a workload with its own notes.
type Pool struct {
	Name        string             // empty if the Workload stands for all pods
	Split       kube.Split         // how the nodes are divided into pools
	NoteChanges map[string]*string // further changes of annotations, which are made with the next write of a note
}

// Has reports whether a node is in the pool.
func (p Pool) Has(node *corev1.Node) bool {
	return p.Name == "" || p.Split.PoolOf(node.Labels) == p.Name
}

// NotePrefix returns the prefix that, followed by the name of a container, names the annotation with the pool's note.
func (p Pool) NotePrefix() string {
	if p.Name == "" {
		return kube.NotePrefix
	}
	return p.Split.NotePrefixOf(p.Name)
}

// Operated is the custom resource that a workload is or belongs to.
type Operated struct {
	*operator.Resource // nil if it cannot be read

	Err      error // why the resource cannot be read
	IsCustom bool  // the workload is of no built-in kind, so its notes are on the resource
	// Remembered are the annotations that the agent keeps in memory, because annotating the resource would restart its pods.
	Remembered map[string]string

	WorkloadObject *unstructured.Unstructured // the workload itself
	SizeFields     map[string]*operator.Field // the fields of the resource that set sizes, by container
}

// NewWorkload describes an object of a built-in kind. It returns nil for any other. enabled has the descriptions of the operators that the
// user has turned on.
func NewWorkload(object runtime.Object, enabled ...*operator.Kind) *Workload {
	switch o := object.(type) {
	case *appsv1.StatefulSet:
		w := newWorkload(StatefulSet, o.ObjectMeta, o.Spec.Selector, o.Spec.Template)
		w.Replicas, w.Updated, w.Seen = *o.Spec.Replicas, o.Status.UpdatedReplicas, o.Status.ObservedGeneration >= o.Generation
		w.OnDelete = o.Spec.UpdateStrategy.Type == appsv1.OnDeleteStatefulSetStrategyType
		if rolling := o.Spec.UpdateStrategy.RollingUpdate; rolling != nil {
			if rolling.Partition != nil {
				w.Partition = *rolling.Partition
			}
			w.AllAtOnce = coversAllReplicas(rolling.MaxUnavailable, w.Replicas)
		}
		w.AllAtOnce = w.AllAtOnce || (!w.OnDelete && !isRollingUpdate(string(o.Spec.UpdateStrategy.Type)))
		w.Ordered, w.MinReadySeconds = o.Spec.PodManagementPolicy != appsv1.ParallelPodManagement, o.Spec.MinReadySeconds
		if o.Spec.Ordinals != nil {
			w.FirstOrdinal = o.Spec.Ordinals.Start
		}
		w.DeletesVolumes, w.StrictOperator = kube.DeletesVolumes(o), w.findStrictOperator(enabled)
		w.RollingOut = !w.OnDelete && o.Status.CurrentRevision != o.Status.UpdateRevision && w.Updated < w.Replicas-w.Partition
		return w
	case *appsv1.Deployment:
		w := newWorkload(Deployment, o.ObjectMeta, o.Spec.Selector, o.Spec.Template)
		w.Replicas, w.Updated, w.Seen = *o.Spec.Replicas, o.Status.UpdatedReplicas, o.Status.ObservedGeneration >= o.Generation
		w.Paused, w.RollingOut, w.CreateError = o.Spec.Paused, o.Status.Replicas > w.Updated, CreateError(o)
		rolling := o.Spec.Strategy.RollingUpdate
		w.AllAtOnce = !isRollingUpdate(string(o.Spec.Strategy.Type)) || (rolling != nil && coversAllReplicas(rolling.MaxUnavailable, w.Replicas))
		if rolling != nil {
			unavailable, _ := intstr.GetScaledValueFromIntOrPercent(rolling.MaxUnavailable, int(w.Replicas), false) // The API server has checked it.
			w.NeedsSurge = unavailable == 0
		}
		return w
	case *appsv1.DaemonSet:
		w := newWorkload(DaemonSet, o.ObjectMeta, o.Spec.Selector, o.Spec.Template)
		w.Replicas, w.Updated, w.Seen = o.Status.DesiredNumberScheduled, o.Status.UpdatedNumberScheduled, o.Status.ObservedGeneration >= o.Generation
		w.RollingOut = w.Updated < o.Status.CurrentNumberScheduled && o.Spec.UpdateStrategy.Type != appsv1.OnDeleteDaemonSetStrategyType
		return w
	case *batchv1.CronJob:
		w := newWorkload(CronJob, o.ObjectMeta, nil, o.Spec.JobTemplate.Spec.Template)
		w.APIVersion = "batch/v1"
		for _, job := range o.Status.Active {
			w.ActiveJobs = append(w.ActiveJobs, job.Name)
		}
		return w
	default:
		return nil
	}
}

func newWorkload(kind string, meta metav1.ObjectMeta, selector *metav1.LabelSelector, template corev1.PodTemplateSpec) *Workload {
	return &Workload{TypeMeta: metav1.TypeMeta{APIVersion: "apps/v1", Kind: kind}, ObjectMeta: meta, Selector: selector, Template: template}
}

// CreateError says why the pods of a Deployment cannot be created, or returns "".
func CreateError(d *appsv1.Deployment) string {
	for _, condition := range d.Status.Conditions {
		if condition.Type == appsv1.DeploymentReplicaFailure && condition.Reason == "FailedCreate" {
			return condition.Message
		}
	}
	return ""
}

// isRollingUpdate reports whether an update strategy is known to replace a few pods at a time. Kubernetes adds strategies, such as
// Recreate for StatefulSets, so any other has to count as replacing all at once.
func isRollingUpdate(strategy string) bool { return strategy == "" || strategy == "RollingUpdate" }

// coversAllReplicas reports whether a maxUnavailable lets a rollout take away all replicas at once. It is false for a single replica.
func coversAllReplicas(maxUnavailable *intstr.IntOrString, replicas int32) bool {
	if maxUnavailable == nil || replicas <= 1 {
		return false
	}
	count, err := intstr.GetScaledValueFromIntOrPercent(maxUnavailable, int(replicas), false)
	return err != nil || count >= int(replicas)
}

// NewCustomWorkload describes a workload of a custom kind. Such a workload gets a template that is built here, with only the containers for
// which the resource has a field. remembered has the annotations that the agent keeps in memory instead of on the resource.
func NewCustomWorkload(object *unstructured.Unstructured, resource *operator.Resource, remembered map[string]string) (*Workload, error) {
	w := &Workload{
		TypeMeta: metav1.TypeMeta{APIVersion: object.GetAPIVersion(), Kind: operator.KindOf(object.GetAPIVersion(), object.GetKind())},
		ObjectMeta: metav1.ObjectMeta{
			Namespace: object.GetNamespace(), Name: object.GetName(), UID: object.GetUID(), DeletionTimestamp: object.GetDeletionTimestamp(),
			Annotations: map[string]string{},
		},
		Seen: true,
	}
	maps.Copy(w.Annotations, resource.GetAnnotations())
	maps.Copy(w.Annotations, remembered)
	w.SetResource(object, resource, remembered)
	w.Operated.IsCustom = true
	kind := resource.Kind
	// The description of the kind may name a label of pods whose value is the workload's name. Otherwise, a kind that makes its pods
	// through ReplicaSets (it has a HashLabel) may have a selector as a Deployment does.
	if kind.PodLabel != "" {
		w.Selector = &metav1.LabelSelector{MatchLabels: map[string]string{kind.PodLabel: w.Name}}
	} else if labels, _, _ := unstructured.NestedStringMap(object.Object, "spec", "selector", "matchLabels"); kind.HashLabel != "" && len(labels) > 0 {
		w.Selector = &metav1.LabelSelector{MatchLabels: labels}
	}
	replicas, _ := resource.Replicas(object)
	if replicas == nil {
		return nil, fmt.Errorf("%s: the description %s has no path to its replicas: add `replicas`", w, kind.Name)
	}
	var err error
	if w.Replicas, err = replicas.Count(); err != nil {
		return nil, err
	}
	w.Updated = resource.Updated(object, w.Replicas)
	w.RollingOut = w.Updated < w.Replicas || resource.Rolling() != ""
	for _, container := range slices.Sorted(maps.Keys(w.Operated.SizeFields)) {
		declared, err := w.Operated.SizeFields[container].Resources()
		if err != nil {
			return nil, err
		}
		w.Template.Spec.Containers = append(w.Template.Spec.Containers, corev1.Container{Name: container, Resources: declared})
	}
	return w, nil
}

// SetResource says which custom resource the workload belongs to. The object is the workload itself.
func (w *Workload) SetResource(object *unstructured.Unstructured, resource *operator.Resource, remembered map[string]string) {
	w.Operated = &Operated{Resource: resource, Remembered: remembered, WorkloadObject: object, SizeFields: resource.Sizes(object)}
}

func (w *Workload) String() string { return fmt.Sprintf("%s %s/%s", w.Kind, w.Namespace, w.Name) }

// IsAsleep reports whether the workload is scaled to zero.
func (w *Workload) IsAsleep() bool { return w.Replicas == 0 }

// IsCustom reports whether the workload is of a custom kind.
func (w *Workload) IsCustom() bool { return w.Operated != nil && w.Operated.IsCustom }

// HasReplicaSets reports whether ReplicaSets make the pods, as for a Deployment or an Argo Rollout. A ReplicaSet replaces a pod while that
// is still terminating, and uses its own template, which may be older than the workload's.
func (w *Workload) HasReplicaSets() bool {
	return w.Kind == Deployment || (w.IsCustom() && w.Operated.Kind.HashLabel != "")
}

// Resource returns nil unless the workload has a custom resource of an enabled kind, and that could be read.
func (w *Workload) Resource() *operator.Resource {
	if w.Operated == nil {
		return nil
	}
	return w.Operated.Resource
}

// RestartsStuckResizes reports whether the workload's operator restarts a pod whose resize the kubelet does not make at once.
func (w *Workload) RestartsStuckResizes() bool {
	resource := w.Resource()
	return resource != nil && resource.Kind.RestartsStuckResizes
}

// DerivedSetting returns the name of a setting of the program in a container, such as a heap size, that follows the container's memory in
// the custom resource, or "". Tidemark's built-in descriptions of operators provide it even if the operator is not enabled.
func (w *Workload) DerivedSetting(container string) string {
	if o := w.Operated; o != nil && o.SizeFields[container] != nil {
		return cmp.Or(o.SizeFields[container].Setting(), o.Kind.DerivedSetting)
	}
	if owner := metav1.GetControllerOfNoCopy(w); owner != nil && w.Operated == nil {
		if kind := operator.BuiltInFor(operator.KindOf(owner.APIVersion, owner.Kind)); kind != nil {
			return kind.DerivedSetting
		}
	}
	return ""
}

// IsTarget reports whether an autoscaler's reference means the workload or its custom resource.
func (w *Workload) IsTarget(kind, name string) bool {
	r := w.Resource()
	return (kind == w.Kind && name == w.Name) || (r != nil && kind == r.Kind.QualifiedKind() && name == r.GetName())
}

// OwnerOf returns the workload that makes a pod, which is of a built-in kind or one of the custom kinds. The kind is empty if there
// is none. A Deployment makes its pods by way of a ReplicaSet, and so do some custom kinds.
func OwnerOf(pod *corev1.Pod, custom ...*operator.Kind) (kind, name string) {
	owner := metav1.GetControllerOfNoCopy(pod)
	if owner == nil {
		return "", ""
	}
	// A ReplicaSet is named after its workload, followed by the value of a hash label that its pods have too. This function reports whether
	// the owner is such a ReplicaSet, and sets the result name to the workload's name.
	makesReplicaSet := func(hashLabel string) bool {
		name = strings.TrimSuffix(owner.Name, "-"+pod.Labels[hashLabel])
		return owner.Kind == "ReplicaSet" && name != owner.Name
	}
	for _, k := range custom {
		if k.HashLabel != "" && makesReplicaSet(k.HashLabel) {
			return k.WorkloadType().QualifiedKind(), name
		}
		if k.WorkloadType().Is(*owner) {
			return k.WorkloadType().QualifiedKind(), owner.Name
		}
	}
	switch {
	case owner.APIVersion != "apps/v1" && owner.APIVersion != "batch/v1":
	case makesReplicaSet(appsv1.DefaultDeploymentUniqueLabelKey):
		return Deployment, name
	case owner.Kind == StatefulSet, owner.Kind == DaemonSet, owner.Kind == Job:
		return owner.Kind, owner.Name
	}
	return "", ""
}

// Owns reports whether the workload has made a pod. If the pod's owner is the workload itself and not a ReplicaSet, the UID has to match
// too, because the pod may be left from an earlier workload of the same name.
func (w *Workload) Owns(pod *corev1.Pod) bool {
	var custom []*operator.Kind
	if w.IsCustom() {
		custom = append(custom, w.Operated.Kind)
	}
	kind, name := OwnerOf(pod, custom...)
	isNamed := pod.Namespace == w.Namespace && kind == w.Kind && name == w.Name
	return isNamed && (metav1.GetControllerOfNoCopy(pod).Kind == "ReplicaSet" || metav1.IsControlledBy(pod, w))
}

// Selects reports whether the workload's selector matches a pod, or is unknown. The pod must have all its labels. Owns alone can be wrong,
// because another kind of workload may name its ReplicaSets as a Deployment does.
func (w *Workload) Selects(pod *corev1.Pod) bool {
	selector, err := metav1.LabelSelectorAsSelector(w.Selector)
	return w.Selector == nil || err != nil || selector.Matches(labels.Set(pod.Labels))
}

// OptedOut reports whether the workload, its custom resource or the pod template has the annotation or label that opts out of sizing. The
// agent learns of a namespace's opt-out from the server's recommendation instead.
func (w *Workload) OptedOut() bool {
	switch r := w.Resource(); {
	case kube.OptsOut(w.Annotations, w.Labels, w.Template.Annotations, w.Template.Labels):
		return true
	case r == nil:
		return false
	case r.Template != nil && kube.OptsOut(r.Template.GetAnnotations(), r.Template.GetLabels()):
		return true
	default:
		return kube.OptsOut(r.GetAnnotations(), r.GetLabels())
	}
}

// CheckOwnership returns an error if the workload is not the agent's to change.
func (w *Workload) CheckOwnership() error {
	if w.OptedOut() {
		return fmt.Errorf("its annotation or label %s forbids changes", kube.OptOutAnnotation)
	}
	return w.CheckResizable()
}

// CheckResizable returns an error if the agent cannot resize the workload at all, not even to undo its own changes after an opt-out.
func (w *Workload) CheckResizable() error {
	switch {
	case w.DeletionTimestamp != nil || (w.Resource() != nil && w.Resource().GetDeletionTimestamp() != nil):
		return errors.New("it is being deleted")
	case kube.HasPodLevelResources(&w.Template.Spec):
		return errors.New("its template sets resources for the whole pod, which do not follow those of the container: remove them")
	default:
		return nil
	}
}
