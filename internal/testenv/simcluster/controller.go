package simcluster

import (
	"encoding/json"
	"fmt"
	"hash/fnv"
	"slices"
	"strings"
	"time"

	appsv1 "k8s.io/api/apps/v1"
	batchv1 "k8s.io/api/batch/v1"
	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/equality"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/apis/meta/v1/unstructured"
)

// This file has what the controllers of all kinds of workload share.

// maxCreationBackoff is the longest time that a controller waits after the API server has refused a pod.
const maxCreationBackoff = 1000 * time.Second

// creationRetry is the backoff of a controller. Any change of its object or its pods has it try again at once.
type creationRetry struct {
	state string
	since time.Time
	next  time.Time
	err   error
}

// createPodOf has a controller create a pod, unless it is backing off. It returns the API server's last refusal, or nil.
func (c *Cluster) createPodOf(owner Object, pod *corev1.Pod) error {
	state := fmt.Sprint(owner.GetGeneration(), owner.GetAnnotations())
	for _, other := range c.podsControlledBy(owner) {
		state += " " + other.ResourceVersion
	}
	retry := c.retries[owner.GetUID()]
	if retry != nil && retry.state == state && c.now.Before(retry.next) {
		return retry.err
	}
	err := c.createPod(pod)
	if err == nil {
		delete(c.retries, owner.GetUID())
		return nil
	}
	if retry == nil {
		retry = &creationRetry{since: c.now}
		c.retries[owner.GetUID()] = retry
	}
	// The wait doubles from a few milliseconds on, so it is always about as long as all waits before it.
	retry.state, retry.err, retry.next = state, err, c.now.Add(min(c.now.Sub(retry.since), maxCreationBackoff))
	c.report(owner, "FailedCreate", "Error creating: "+err.Error())
	why := strings.TrimPrefix(err.Error(), fmt.Sprintf("pods %q is forbidden: ", pod.Name)) // The name may be another each time.
	text := fmt.Sprintf("a new pod of %s with %s is refused: %s", owner.GetName(), DescribeSize(pod), why)
	c.record(Record{Kind: Refused, Pod: pod, Text: text})
	return err
}

// newPod returns a pod from a template, with one more label for the template's revision.
func newPod(owner Object, template *corev1.PodTemplateSpec, revisionLabel, revision string) *corev1.Pod {
	template = template.DeepCopy()
	pod := &corev1.Pod{ObjectMeta: template.ObjectMeta, Spec: template.Spec}
	pod.Namespace, pod.GenerateName, pod.OwnerReferences = owner.GetNamespace(), owner.GetName()+"-", controlledBy(owner)
	metav1.SetMetaDataLabel(&pod.ObjectMeta, revisionLabel, revision)
	return pod
}

func controlledBy(owner Object) []metav1.OwnerReference {
	return []metav1.OwnerReference{*metav1.NewControllerRef(owner, kindNamed(kindOf(owner)).GroupVersionKind)}
}

// revisionOf returns a short name for the revision of a workload's template.
func (c *Cluster) revisionOf(workload Object) string {
	return c.revisions.get(c, workload, func() string {
		text, _ := json.Marshal(TemplateOf(workload)) // It has nothing that JSON cannot express.
		hash := fnv.New32a()
		hash.Write(text)
		return fmt.Sprintf("%05x", hash.Sum32()>>12)
	})
}

func (c *Cluster) podsControlledBy(owner Object) []*corev1.Pod {
	return slices.DeleteFunc(List[*corev1.Pod](c, owner.GetNamespace()), func(pod *corev1.Pod) bool { return !metav1.IsControlledBy(pod, owner) })
}

// PodsOf returns the pods of a workload by name, also those that are terminating.
func (c *Cluster) PodsOf(workload Object) []*corev1.Pod {
	return slices.DeleteFunc(List[*corev1.Pod](c, workload.GetNamespace()), func(pod *corev1.Pod) bool {
		top := c.WorkloadOf(pod)
		return top == nil || top.GetName() != workload.GetName() || kindOf(top) != kindOf(workload)
	})
}

// WorkloadOf returns the object at the top of the controllers of a pod, or nil if it has none that the cluster knows.
func (c *Cluster) WorkloadOf(pod *corev1.Pod) (top Object) {
	for owner := metav1.GetControllerOfNoCopy(pod); owner != nil; owner = metav1.GetControllerOfNoCopy(top) {
		next := c.Find(owner.Kind, pod.Namespace, owner.Name)
		if next == nil {
			break
		}
		top = next
	}
	return top
}

// TemplateOfPod returns the template that a pod of a workload was made from. In a rollout, that may be an earlier one. It is the workload's
// present one where a successor could have no other, as for a StatefulSet without a partition.
func (c *Cluster) TemplateOfPod(workload Object, pod *corev1.Pod) *corev1.PodTemplateSpec {
	owner := pod.OwnerReferences[0]
	switch owner := c.Find(owner.Kind, pod.Namespace, owner.Name).(type) {
	case *appsv1.ReplicaSet:
		return &owner.Spec.Template
	case *batchv1.Job:
		return &owner.Spec.Template
	case *appsv1.StatefulSet:
		if rolling := owner.Spec.UpdateStrategy.RollingUpdate; rolling != nil && rolling.Partition != nil {
			return c.templates[pod.Labels[appsv1.ControllerRevisionHashLabelKey]]
		}
	}
	return TemplateOf(Latest(c, workload))
}

// ReplicasOf returns how many pods a workload should have. That is 0 for a CronJob.
func ReplicasOf(workload Object) int32 {
	switch w := workload.(type) {
	case *appsv1.StatefulSet:
		return *w.Spec.Replicas
	case *appsv1.Deployment:
		return *w.Spec.Replicas
	case *appsv1.DaemonSet:
		return w.Status.DesiredNumberScheduled
	case *unstructured.Unstructured:
		return specOfOperated(w).count()
	default:
		return 0
	}
}

// LacksPods reports whether the controller of a pod has fewer than it wants. The pod may be one that was refused. In a rollout, a
// ReplicaSet can lack pods although its Deployment has all its replicas.
func (c *Cluster) LacksPods(pod *corev1.Pod) bool {
	controller := metav1.GetControllerOfNoCopy(pod)
	owner := c.Find(controller.Kind, pod.Namespace, controller.Name)
	if owner == nil {
		return false
	}
	wanted := ReplicasOf(c.WorkloadOf(pod))
	switch owner := owner.(type) {
	case *appsv1.ReplicaSet:
		wanted = *owner.Spec.Replicas
	case *batchv1.Job:
		if EndOf(owner) == "" {
			wanted = 1
		}
	}
	return countPods(c.podsControlledBy(owner), anyPod) < wanted
}

// replace removes a pod of an earlier template.
func (c *Cluster) replace(pod *corev1.Pod) {
	c.terminate(pod, Record{Kind: Replaced, Text: "the rollout removes the pod " + pod.Name})
}

// scaleIn removes a pod that is one too many.
func (c *Cluster) scaleIn(pod *corev1.Pod) {
	c.terminate(pod, Record{Kind: Deleted, Text: "the pod " + pod.Name + " is no longer needed"})
}

func countPods(pods []*corev1.Pod, matches func(*corev1.Pod) bool) (count int32) {
	for _, pod := range pods {
		if pod.DeletionTimestamp == nil && matches(pod) {
			count++
		}
	}
	return count
}

func anyPod(*corev1.Pod) bool { return true }

// setStatus stores the status of an object if it has changed.
func setStatus[T Object, S any](c *Cluster, object T, status S, field func(T) *S) {
	if !equality.Semantic.DeepEqual(*field(Latest(c, object)), status) {
		modify(c, object, func(object T) { *field(object) = status })
	}
}
