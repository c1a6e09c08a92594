package kubernetes

import (
	"bytes"
	"context"
	"encoding/json"
	"fmt"
	"strings"
	"time"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/apimachinery/pkg/util/intstr"

	"github.com/tidemark-project/tidemark/internal/kube"
)

const (
	// serviceAnnotation on a workload is the key of the service that it is. The agent changes it for no other.
	serviceAnnotation = "tidemark.dev/service"
	// revisionAnnotation on a pod template is the recommendation that it was last changed for.
	revisionAnnotation = "tidemark.dev/revision"
	// sizeAnnotation on a workload is the size that the agent last gave to its pod template.
	sizeAnnotation = "tidemark.dev/template-size"
	// replicasAnnotation on a workload says how the agent last changed its number of replicas.
	replicasAnnotation = "tidemark.dev/replicas"
	// containerAnnotation on a pod template names the container that is the service.
	containerAnnotation = "kubectl.kubernetes.io/default-container"
)

const (
	statefulSetKind = "StatefulSet"
	deploymentKind  = "Deployment"
)

// workloadKey identifies a workload. The kind is empty if no source has reported it.
type workloadKey struct{ namespace, kind, name string }

func (k workloadKey) path() string { return k.namespace + "/" + k.name }

func (k workloadKey) isCustom() bool {
	return k.kind != "" && k.kind != statefulSetKind && k.kind != deploymentKind
}

// ownerOf returns the workload that makes a pod, which a Deployment does by way of a ReplicaSet.
func ownerOf(pod *corev1.Pod) (workloadKey, bool) {
	owner := metav1.GetControllerOfNoCopy(pod)
	if owner == nil || owner.APIVersion != "apps/v1" {
		return workloadKey{}, false
	}
	if owner.Kind == "ReplicaSet" {
		name, ok := strings.CutSuffix(owner.Name, "-"+pod.Labels[appsv1.DefaultDeploymentUniqueLabelKey])
		return workloadKey{pod.Namespace, deploymentKind, name}, ok
	}
	return workloadKey{pod.Namespace, owner.Kind, owner.Name}, owner.Kind == statefulSetKind
}

// workload is what a StatefulSet, a Deployment and a custom resource that makes pods have in common.
type workload struct {
	metav1.ObjectMeta

	kind     string
	replicas int32
	selector *metav1.LabelSelector
	template corev1.PodTemplateSpec

	paused          bool
	seen            bool // its controller has seen its latest change
	rollingOut      bool // pods of an older template have yet to be replaced
	updated         int32
	onDelete        bool  // a change of the template reaches only pods that somebody deletes
	partition       int32 // pods below are not updated
	allAtOnce       bool  // a rollout may take away all pods before it has made new ones
	ordered         bool  // a pod is created only when those with lower ordinals are ready
	firstOrdinal    int32
	minReadySeconds int32  // how long they must have been ready
	createError     string // why its controller cannot create pods; StatefulSets do not say

	operated *operated // nil unless it belongs to a custom resource of an enabled kind; caches leave it out
}

func (w *workload) key() workloadKey { return workloadKey{w.Namespace, w.kind, w.Name} }

func (w *workload) owns(pod *corev1.Pod) bool {
	if w.isCustom() {
		name, ok := customOwnerOf(pod, w.operated.Kind)
		return ok && name == w.Name && (w.operated.Kind.HashLabel != "" || metav1.IsControlledBy(pod, w))
	}
	key, ok := ownerOf(pod)
	return ok && key == w.key() && (w.kind == deploymentKind || metav1.IsControlledBy(pod, w))
}

func (w *workload) String() string { return fmt.Sprintf("%s %s/%s", w.kind, w.Namespace, w.Name) }

func fromStatefulSet(set *appsv1.StatefulSet) *workload {
	w := &workload{
		ObjectMeta: set.ObjectMeta, kind: statefulSetKind, replicas: *set.Spec.Replicas, selector: set.Spec.Selector,
		template: set.Spec.Template, seen: set.Status.ObservedGeneration >= set.Generation,
		updated: set.Status.UpdatedReplicas, onDelete: set.Spec.UpdateStrategy.Type == appsv1.OnDeleteStatefulSetStrategyType,
	}
	if rolling := set.Spec.UpdateStrategy.RollingUpdate; rolling != nil {
		if rolling.Partition != nil {
			w.partition = *rolling.Partition
		}
		w.allAtOnce = isAll(rolling.MaxUnavailable, w.replicas)
	}
	w.ordered = set.Spec.PodManagementPolicy != appsv1.ParallelPodManagement
	w.minReadySeconds = set.Spec.MinReadySeconds
	if set.Spec.Ordinals != nil {
		w.firstOrdinal = set.Spec.Ordinals.Start
	}
	w.rollingOut = !w.onDelete && set.Status.CurrentRevision != set.Status.UpdateRevision &&
		w.updated < w.replicas-w.partition
	return w
}

func fromDeployment(d *appsv1.Deployment) *workload {
	w := &workload{
		ObjectMeta: d.ObjectMeta, kind: deploymentKind, replicas: *d.Spec.Replicas, selector: d.Spec.Selector,
		template: d.Spec.Template, paused: d.Spec.Paused, seen: d.Status.ObservedGeneration >= d.Generation,
		updated: d.Status.UpdatedReplicas, rollingOut: d.Status.Replicas > d.Status.UpdatedReplicas,
		allAtOnce: d.Spec.Strategy.Type == appsv1.RecreateDeploymentStrategyType,
	}
	for _, condition := range d.Status.Conditions {
		if condition.Type == appsv1.DeploymentReplicaFailure && condition.Reason == "FailedCreate" {
			w.createError = condition.Message
		}
	}
	if rolling := d.Spec.Strategy.RollingUpdate; rolling != nil {
		w.allAtOnce = isAll(rolling.MaxUnavailable, w.replicas)
	}
	return w
}

// isAll reports whether a number or a share of replicas is all of them, where there are several.
func isAll(most *intstr.IntOrString, replicas int32) bool {
	if most == nil || replicas <= 1 {
		return false
	}
	count, err := intstr.GetScaledValueFromIntOrPercent(most, int(replicas), false)
	return err != nil || count >= int(replicas)
}

// reader reads the cluster, from the API server or from the caches of informers.
type reader interface {
	getWorkload(ctx context.Context, key workloadKey) (*workload, error)
	listPods(ctx context.Context, w *workload) ([]corev1.Pod, error)
}

func (a *Actuator) getWorkload(ctx context.Context, key workloadKey) (*workload, error) {
	if key.isCustom() {
		return a.Operators.getWorkload(ctx, key)
	}
	if key.kind == statefulSetKind {
		set, err := a.Client.AppsV1().StatefulSets(key.namespace).Get(ctx, key.name, metav1.GetOptions{})
		if err != nil {
			return nil, err
		}
		w := fromStatefulSet(set)
		return w, a.Operators.addResource(ctx, w, set)
	}
	deployment, err := a.Client.AppsV1().Deployments(key.namespace).Get(ctx, key.name, metav1.GetOptions{})
	if err != nil {
		return nil, err
	}
	w := fromDeployment(deployment)
	return w, a.Operators.addResource(ctx, w, deployment)
}

func (a *Actuator) listPods(ctx context.Context, w *workload) ([]corev1.Pod, error) {
	var options metav1.ListOptions
	if w.selector != nil {
		options.LabelSelector = metav1.FormatLabelSelector(w.selector)
	}
	list, err := a.Client.CoreV1().Pods(w.Namespace).List(ctx, options)
	if err != nil {
		return nil, err
	}
	return list.Items, nil
}

// patchWorkload sends a merge patch.
func (c *change) patchWorkload(ctx context.Context, manager string, fields map[string]any) error {
	patch, err := json.Marshal(fields)
	if err != nil {
		return err
	}
	w, options := c.workload, metav1.PatchOptions{FieldManager: manager, DryRun: c.dryRun()}
	switch {
	case w.isCustom():
		err = c.Operators.patch(ctx, w.resource(), w.resource().Unstructured, types.MergePatchType, patch, options)
	case w.kind == statefulSetKind:
		_, err = c.Client.AppsV1().StatefulSets(w.Namespace).Patch(ctx, w.Name, types.MergePatchType, patch, options)
	default:
		_, err = c.Client.AppsV1().Deployments(w.Namespace).Patch(ctx, w.Name, types.MergePatchType, patch, options)
	}
	return err
}

// findWorkload returns the workload with a key, of whichever kind if the key has none.
func (a *Actuator) findWorkload(ctx context.Context, from reader, key workloadKey) (*workload, error) {
	namespace, name := key.namespace, key.name
	kinds := []string{statefulSetKind, deploymentKind}
	if key.kind == "CronJob" {
		return nil, refuse("%s/%s is a CronJob, and the agent does not resize the pods of Jobs: set the size in its jobTemplate", namespace, name)
	}
	if key.kind != "" {
		if key.kind == "DaemonSet" || key.kind == "ReplicaSet" {
			return nil, refuse("%s/%s is a %s: the agent resizes only StatefulSets and Deployments", namespace, name, key.kind)
		}
		if key.isCustom() && !a.Operators.hasWorkloadKind(key.kind) {
			return nil, refuse("%s/%s is a %s: the agent resizes only StatefulSets and Deployments, unless you %s",
				namespace, name, key.kind, howToEnable(key.kind))
		}
		kinds = []string{key.kind}
	}
	var found []*workload
	for _, kind := range kinds {
		w, err := from.getWorkload(ctx, workloadKey{namespace, kind, name})
		if err == nil {
			found = append(found, w)
		} else if !apierrors.IsNotFound(err) {
			return nil, err
		}
	}

	switch {
	case len(found) == 0:
		return nil, refuse("there is no %s %s/%s", strings.Join(kinds, " or "), namespace, name)
	case len(found) == 1 || found[1].optedOut():
		return found[0], nil
	case found[0].optedOut():
		return found[1], nil
	default:
		return nil, refuse("both a StatefulSet and a Deployment are called %s/%s: annotate the one that is not the service with %s",
			namespace, name, kube.OptOutAnnotation)
	}
}

// optedOut reports whether the workload or its custom resource has the annotation.
func (w *workload) optedOut() bool {
	r := w.resource()
	return kube.OptsOut(w.Annotations) || r != nil && (kube.OptsOut(r.GetAnnotations()) || r.Template != nil && kube.OptsOut(r.Template.GetAnnotations()))
}

// checkOwnership returns an error if the workload is not the agent's to change.
func (w *workload) checkOwnership() error {
	if w.optedOut() {
		return refuse("its annotation %s forbids changes", kube.OptOutAnnotation)
	}
	if w.DeletionTimestamp != nil || w.resource() != nil && w.resource().GetDeletionTimestamp() != nil {
		return refuse("it is being deleted")
	}
	if w.template.Spec.Resources != nil {
		return refuse("its template sets resources for the whole pod, which do not follow those of the container: remove them")
	}
	return nil
}

// checkQuiet returns an error while somebody else is changing the workload.
func (c *change) checkQuiet() error {
	w := c.workload
	if err := w.checkOperatorIdle(); err != nil {
		return err
	}
	if w.paused {
		return wait(blockedInterval, "it is paused")
	}
	if !w.seen {
		return wait(pollInterval, "its controller has not seen its latest change")
	}
	if w.rollingOut && !c.isOwnRollout() {
		return wait(blockedInterval, "another rollout is in progress")
	}
	return nil
}

// isOwnRollout reports whether the last change of the template was the agent's, for this container.
func (c *change) isOwnRollout() bool {
	own, _, others := c.workload.lastChanges("template", sizeAnnotation)
	container := c.templateContainer()
	return !own.Before(others) && container != nil && sizeText(container.Resources) == c.workload.Annotations[sizeAnnotation]
}

// lastChanges returns when the agent last changed a field of the spec, which it notes in an annotation, and who else did, and when.
func (w *workload) lastChanges(field, annotation string) (own time.Time, other string, others time.Time) {
	for _, entry := range w.ManagedFields {
		if entry.Time == nil || entry.FieldsV1 == nil || entry.Subresource == "status" { // which has replicas, too
			continue
		}
		contains := func(name string) bool { return bytes.Contains(entry.FieldsV1.GetRawBytes(), []byte(`"f:`+name+`"`)) }
		switch {
		case entry.Manager == fieldManager && contains(annotation):
			own = entry.Time.Time
		case entry.Manager != fieldManager && contains(field) && entry.Time.After(others):
			other, others = entry.Manager, entry.Time.Time
		}
	}
	return own, other, others
}

// soonestRelease tells a program that undoes a change from a release by a person, which comes later.
const soonestRelease = time.Hour

// refuseUndone returns an error if a program, such as Argo CD or an operator, has soon undone the agent's change of a field. It
// would do that again, and pods would be replaced, or made and removed, each time.
func (w *workload) refuseUndone(field, annotation string) error {
	own, other, others := w.lastChanges(field, annotation)
	if others.Sub(own) > soonestRelease {
		return nil
	}
	return refuse("%s has undone a change of its %s: configure it to ignore that field, and then remove the annotation %s", other, field, annotation)
}

// checkController returns an error if something else makes the workload, and would change back its template or replicas.
func (c *change) checkController() error {
	if owner := c.foreignController(); owner != nil {
		return refuse("it is managed by the %s %s, which would undo the change: set the size there, %s, or start the agent with --force-conflicts",
			owner.Kind, owner.Name, howToEnable(owner.Kind))
	}
	return nil
}

// foreignController returns what makes the workload, unless the agent may override it.
func (c *change) foreignController() *metav1.OwnerReference {
	if c.ForceConflicts {
		return nil
	}
	return metav1.GetControllerOfNoCopy(&c.workload.ObjectMeta)
}

// chooseContainer returns the name of the container that is the service.
func (w *workload) chooseContainer(configured string) (string, error) {
	containers := w.template.Spec.Containers
	if len(containers) == 1 {
		return containers[0].Name, nil
	}
	name := w.template.Annotations[containerAnnotation]
	if name == "" {
		name = configured
	}
	for _, container := range containers {
		if container.Name == name {
			return name, nil
		}
	}
	if name == "" {
		return "", refuse("it has %d containers, and nothing says which is the service: annotate its pod template with %s, or start the agent with --container",
			len(containers), containerAnnotation)
	}
	return "", refuse("it has no container %q", name)
}
