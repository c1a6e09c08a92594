package kubernetes

import (
	"context"
	"encoding/json"
	"slices"
	"time"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"
	utilcache "k8s.io/apimachinery/pkg/util/cache"
	"k8s.io/client-go/kubernetes"

	"github.com/tidemark-project/tidemark/clients/kubernetes/internal/dryrun"
	"github.com/tidemark-project/tidemark/clients/kubernetes/internal/note"
	"github.com/tidemark-project/tidemark/clients/kubernetes/internal/planner"
	"github.com/tidemark-project/tidemark/clients/kubernetes/internal/pods"
)

// The agent gives a pod a size only if admission policies would admit a new pod with that size. Most policies do not see a resize in place,
// so the agent would otherwise bypass them. The package planner, which decides the agent's next action, therefore asks questions of the
// form "would a pod with 2Gi be admitted?". A step is one such decision with its reads and writes. This file has three parts:
//
//   - answerQuestions has the package dryrun answer the questions, by creating pods in dry runs. probedCluster makes the requests for that
//     package.
//   - readDeclaredSizes tells the planner which size each pod has in the template of its own revision.
//   - recordSizes remembers the first memory limit and the largest size that a pod has had. If a dry run gives no answer, the planner uses
//     this record to bound a raise.

const (
	// revisionLifetime is how long the template of a revision is kept.
	revisionLifetime = time.Minute
	// sizeRecordLifetime is how long a pod's record is kept if the agent does not see the pod's deletion.
	sizeRecordLifetime = 90 * 24 * time.Hour
)

// probedCluster implements dryrun.Cluster.
type probedCluster struct {
	client    kubernetes.Interface
	revisions *utilcache.Expiring // of *corev1.PodTemplateSpec, by revisionKey
}

type revisionKey struct {
	owner types.UID
	hash  string
}

func (c *probedCluster) CreatePod(ctx context.Context, pod *corev1.Pod) (*corev1.Pod, error) {
	return c.client.CoreV1().Pods(pod.Namespace).Create(ctx, pod, metav1.CreateOptions{DryRun: []string{metav1.DryRunAll}})
}

func (c *probedCluster) RevisionOf(ctx context.Context, pod *corev1.Pod) *corev1.PodTemplateSpec {
	owner := metav1.GetControllerOfNoCopy(pod)
	key := revisionKey{owner.UID, pod.Labels[appsv1.ControllerRevisionHashLabelKey]}
	if known, ok := c.revisions.Get(key); ok {
		return known.(*corev1.PodTemplateSpec)
	}
	ctx, cancel := context.WithTimeout(ctx, rescueConstraintsTimeout)
	defer cancel()
	template, err := c.readRevision(ctx, pod.Namespace, owner, key.hash)
	if err != nil {
		return nil // The prober then uses a copy of the pod. A missing permission has its own warning.
	}
	c.revisions.Set(key, template, revisionLifetime)
	return template
}

// readRevision reads the template of a pod's revision. It returns nil for a kind of owner that stores no templates.
func (c *probedCluster) readRevision(ctx context.Context, namespace string, owner *metav1.OwnerReference, hash string) (*corev1.PodTemplateSpec, error) {
	switch owner.Kind {
	case "ReplicaSet":
		set, err := c.client.AppsV1().ReplicaSets(namespace).Get(ctx, owner.Name, metav1.GetOptions{})
		return &set.Spec.Template, err
	case pods.Job:
		job, err := c.client.BatchV1().Jobs(namespace).Get(ctx, owner.Name, metav1.GetOptions{})
		return &job.Spec.Template, err
	case pods.StatefulSet:
		return c.readControllerRevision(ctx, namespace, hash) // The label of a StatefulSet's pod holds the revision's whole name.
	case pods.DaemonSet:
		return c.readControllerRevision(ctx, namespace, owner.Name+"-"+hash)
	default:
		return nil, nil
	}
}

func (c *probedCluster) readControllerRevision(ctx context.Context, namespace, name string) (*corev1.PodTemplateSpec, error) {
	revision, err := c.client.AppsV1().ControllerRevisions(namespace).Get(ctx, name, metav1.GetOptions{})
	if err != nil {
		return nil, err
	}
	// A ControllerRevision stores its template as a patch of the workload.
	var patch appsv1.DaemonSet // The patch of a StatefulSet has its template at the same place.
	return &patch.Spec.Template, json.Unmarshal(revision.Data.Raw, &patch)
}

// answerQuestions makes the dry runs for some questions, and adds the answers to the step's snapshot, which is the planner's input. The
// snapshot must have been read from the API server, because the objects in the agent's caches lack fields that a dry run needs.
func (s *step) answerQuestions(ctx context.Context, questions []dryrun.Question) {
	set := pods.NewSet(s.Workload, s.Container, s.Pods)
	for _, q := range questions {
		s.Answers = append(s.Answers, planner.AnsweredQuestion{Question: q, Answer: s.controller.prober.Ask(ctx, set, s.Main, q)})
	}
}

// readDeclaredSizes reads the container's size in the template from which each pod was made. It does so only while some pods may be from an
// earlier template than the workload's.
func (s *step) readDeclaredSizes(ctx context.Context) error {
	set := pods.NewSet(s.Workload, s.Container, s.Pods)
	// The sizes are needed only if the agent might put a pod back to its template's size. That takes a note (the agent's annotation on the
	// workload, with the size for new pods), a pod that has been resized, or a pod without a node.
	mayGetTemplate := func(pod *pods.Replica) bool { return pod.WasResized() || pod.Spec.NodeName == "" }
	if len(note.Containers(s.Workload)) == 0 && !slices.ContainsFunc(set.Replicas, mayGetTemplate) {
		return nil
	}
	if !set.HasOutdatedPods() {
		return nil
	}
	declared := map[types.UID]pods.Size{}
	for _, pod := range set.Replicas {
		template := s.controller.prober.TemplateOf(ctx, set, pod.Pod)
		if template == nil {
			continue
		}
		if container := pods.FindContainer(&template.Spec, s.Container); container != nil {
			declared[pod.UID] = pods.SizeOf(container.Resources)
		}
	}
	s.Constraints.Declared = declared
	return nil
}

type sizeRecordKey struct {
	pod       types.UID
	container string
}

// sizeRecordsOf returns the records of the sizes that a container has had in each of the pods, as far as they are in memory.
func (k *Controller) sizeRecordsOf(all []corev1.Pod, container string) map[types.UID]pods.SizeRecord {
	records := map[types.UID]pods.SizeRecord{}
	for i := range all {
		if record, ok := k.sizeRecords.Get(sizeRecordKey{all[i].UID, container}); ok {
			records[all[i].UID] = record.(pods.SizeRecord)
		}
	}
	return records
}

func (k *Controller) forgetSizeRecords(pod *corev1.Pod) {
	for _, container := range slices.Concat(pod.Spec.InitContainers, pod.Spec.Containers) {
		k.sizeRecords.Delete(sizeRecordKey{pod.UID, container.Name})
	}
}

// recordSizes updates a pod's record in memory before a resize. It also stores the record in the pod's status if the agent would need it
// after a restart. That is so if the dry run for this resize gave no answer. It is also so if the resize goes below the template, because
// the pod may have to get its earlier size back at a time when dry runs give no answer.
func (s *step) recordSizes(ctx context.Context, write planner.ResizePod) {
	if write.Container != s.Container || s.actuator.DryRun {
		return
	}
	pod := pods.NewReplica(write.Pod, s.Container)
	record := s.SizeRecordOf(pod)
	s.controller.sizeRecords.Set(sizeRecordKey{pod.UID, s.Container}, record, sizeRecordLifetime)
	condition := pod.ConditionFor(record)
	declared, newSize := note.Read(s.Workload, s.Container, time.Now()).Template(), pods.SizeOf(write.Resources)
	// The end of a startup boost (extra CPU while a pod starts) does not count as going below the template.
	fallsBelowTemplate := pod.Boost == nil && newSize.IsBelow(pod.Size.AtMost(declared))
	// The condition is nil if the pod's status has this record already.
	if condition == nil || (!fallsBelowTemplate && !s.HasNoAnswer(pod.Pod, s.Container)) {
		return
	}
	condition.LastTransitionTime = metav1.Now()
	patch, _ := json.Marshal(object{"metadata": object{"uid": pod.UID}, "status": object{"conditions": []any{condition}}}) // It has only text.
	ctx, cancel := context.WithTimeout(ctx, eventTimeout)
	defer cancel()
	_, err := s.actuator.Client.CoreV1().Pods(pod.Namespace).Patch(ctx, pod.Name, types.StrategicMergePatchType, patch, s.options(noteManager), "status")
	if err != nil { // The failure must not hold up the resize, which may be urgent.
		s.actuator.Logger.WarnContext(ctx, "cannot record the sizes of a pod", "workload", s.Workload.String(), "pod", pod.Name, "error", err)
	}
}
