package kubernetes

import (
	"cmp"
	"context"
	"errors"
	"slices"
	"sync"
	"time"

	appsv1 "k8s.io/api/apps/v1"
	batchv1 "k8s.io/api/batch/v1"
	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	"k8s.io/apimachinery/pkg/api/meta"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/client-go/kubernetes"
	"k8s.io/client-go/rest"

	"github.com/tidemark-project/tidemark/clients/kubernetes/internal/planner"
	"github.com/tidemark-project/tidemark/clients/kubernetes/internal/pods"
	"github.com/tidemark-project/tidemark/internal/kube/operator"
	"github.com/tidemark-project/tidemark/internal/model"
)

// This file reads the snapshot from which the package planner decides the agent's next action: a workload, its pods, and the constraints on
// its size, such as quotas and nodes. The reads belong to a step, which is one decision for a service (one container of a workload) and its
// execution. A step gets its constraints in one of three ways:
//
//   - readCluster is the usual way. The workload has just been read from the API server, and readCluster adds the pods and all constraints.
//   - readAgain is for a snapshot that is from the informers' caches, or out of date. It reads the workload anew, and calls readCluster.
//   - readFromCaches keeps the cached workload and pods, and adds only the namespace's constraints and the nodes. It saves requests while a
//     rescue only waits for the kubelets (awaitsOnlyKubelets).
//
// A rescue is an urgent scale-up, such as after an OOM kill. Unlike other steps, it goes on if some constraints cannot be read.

// builtInKind says how to reach the objects of a kind.
type builtInKind struct {
	group, resource string
	example         runtime.Object
}

var builtInKinds = map[string]builtInKind{
	pods.StatefulSet: {"apps", "statefulsets", &appsv1.StatefulSet{}},
	pods.Deployment:  {"apps", "deployments", &appsv1.Deployment{}},
	pods.DaemonSet:   {"apps", "daemonsets", &appsv1.DaemonSet{}},
	pods.CronJob:     {"batch", "cronjobs", &batchv1.CronJob{}},
}

func (k builtInKind) client(all kubernetes.Interface) rest.Interface {
	return map[string]rest.Interface{
		"": all.CoreV1().RESTClient(), "apps": all.AppsV1().RESTClient(), "batch": all.BatchV1().RESTClient(),
		"policy": all.PolicyV1().RESTClient(), "autoscaling": all.AutoscalingV2().RESTClient(),
	}[k.group]
}

// reader reads the cluster, from the API server or from the caches of informers.
type reader interface {
	getWorkload(ctx context.Context, key workloadKey) (*pods.Workload, error)
	listPods(ctx context.Context, w *pods.Workload) ([]corev1.Pod, error)
}

func (a *Actuator) getWorkload(ctx context.Context, key workloadKey) (*pods.Workload, error) {
	kind, ok := builtInKinds[key.kind]
	if !ok {
		w, err := a.Operators.getWorkload(ctx, key)
		if err == nil {
			a.addNotes(w)
		}
		return w, err
	}
	found, err := kind.client(a.Client).Get().Namespace(key.namespace).Resource(kind.resource).Name(key.name).Do(ctx).Get()
	if apierrors.IsForbidden(err) {
		return nil, refuse("the agent may not read the %s %s: grant it get, list, watch and patch on %s", key.kind, key.path(), kind.resource)
	}
	if err != nil {
		return nil, err
	}
	w := pods.NewWorkload(found, a.Operators.enabled()...)
	err = a.Operators.addResource(ctx, w, found)
	a.addNotes(w)
	return w, err
}

func (a *Actuator) listPods(ctx context.Context, w *pods.Workload) ([]corev1.Pod, error) {
	var options metav1.ListOptions
	if w.Kind == pods.CronJob {
		return a.listRuns(ctx, w)
	}
	if w.Selector != nil {
		options.LabelSelector = metav1.FormatLabelSelector(w.Selector)
	}
	list, err := a.Client.CoreV1().Pods(w.Namespace).List(ctx, options)
	if err != nil {
		return nil, err
	}
	return list.Items, nil
}

// listRuns returns the pods of a CronJob's active Jobs. A Job that a person has started does not count as active, so it also returns the
// pods of the CronJob's other Jobs that are unschedulable or restart after an OOM kill.
func (a *Actuator) listRuns(ctx context.Context, w *pods.Workload) ([]corev1.Pod, error) {
	options := metav1.ListOptions{LabelSelector: batchv1.JobNameLabel}
	if len(w.ActiveJobs) == 0 {
		options.FieldSelector = "status.phase!=Succeeded,status.phase!=Failed" // Clusters keep thousands that have finished.
	}
	list, err := a.Client.CoreV1().Pods(w.Namespace).List(ctx, options)
	if err != nil {
		return nil, err
	}
	return slices.DeleteFunc(list.Items, func(pod corev1.Pod) bool {
		// Keep the pods of active Jobs. Of the other pods, keep those that are failing and whose Job belongs to this CronJob.
		_, name := pods.OwnerOf(&pod)
		if slices.Contains(w.ActiveJobs, name) || !pods.IsFailingJobPod(&pod) {
			return !slices.Contains(w.ActiveJobs, name)
		}
		job, err := a.Client.BatchV1().Jobs(w.Namespace).Get(ctx, name, metav1.GetOptions{})
		return err != nil || !metav1.IsControlledBy(job, w) // A missing permission has its own warning.
	}), nil
}

// readAgain replaces the snapshot with one from the API server. That is needed if the snapshot is from the caches, or older than a write.
func (s *step) readAgain(ctx context.Context) error {
	w, err := s.actuator.getWorkload(ctx, keyOf(s.Workload))
	if err != nil {
		return err
	}
	// The step cannot go on if the workload has been recreated, is no longer the agent's to change, or has opted out or in. A step that
	// only undoes the agent's changes (IsLeaving) does not depend on the ownership.
	if w.UID != s.Workload.UID || (w.CheckOwnership() != nil && !s.IsLeaving) || w.OptedOut() != s.Workload.OptedOut() {
		return wait(planner.PollInterval, "it has just been changed")
	}
	w.Pool.Name, s.Workload = s.Workload.Pool.Name, w
	return s.readCluster(ctx)
}

// How long a step waits for constraints. A rescue then goes on without them. Any other step fails, and frees the workload for a rescue.
const (
	constraintsTimeout       = 10 * time.Second
	rescueConstraintsTimeout = 2 * time.Second
)

// readCluster reads the pods and the constraints into a snapshot whose workload has just been read from the API server.
func (s *step) readCluster(ctx context.Context) error {
	s.Constraints, s.isFromCaches = &planner.Constraints{}, false
	beforePods := s.readNamespace(ctx)
	var err error
	s.Workload, s.Pods, err = s.controller.readPool(ctx, s.Workload, s.Workload.Pool.Name)
	if err != nil {
		return err
	}
	afterPods := s.readConstraints(ctx, s.readQuotasAgain, s.readNodes, s.readScaleUps, s.readFailedCreates, s.readTurnedOff, s.readDeclaredSizes,
		s.readPreemption)
	s.Cgroups, s.SizeRecords = s.controller.staleCgroups(s.Pods), s.controller.sizeRecordsOf(s.Pods, s.Container)
	if err := errors.Join(beforePods, afterPods); err != nil {
		if !model.IsRescue(s.Recommendation) {
			return err
		}
		s.actuator.Logger.WarnContext(ctx, "a rescue goes on without some constraints", "workload", s.Workload.String(), "error", err)
		s.Constraints.Err = err
	}
	if s.Workload.Resource() != nil {
		s.Workload.Operated.Err = s.readMembers(ctx) // The error is stored and not returned, so that a rescue can go on.
	}
	return nil
}

// readNamespace reads the quotas, LimitRanges, PodDisruptionBudgets and autoscalers of the workload's namespace.
func (s *step) readNamespace(ctx context.Context) error {
	return s.readConstraints(ctx, s.readQuotas, s.readLimitRanges, s.readBudgets, s.readHorizontalAutoscalers, s.readVerticalAutoscaler)
}

// awaitsOnlyKubelets reports whether the step is for a rescue, and the caches show that all pods have been resized for it. The steps that
// follow mostly wait for the kubelets, and so need no fresh reads.
func (s *step) awaitsOnlyKubelets() bool {
	set := pods.NewSet(s.Workload, s.Container, s.Pods)
	// mayUseWatches holds for a rescue none of whose writes was rejected. The custom resources of operators are in no cache.
	if !s.mayUseWatches() || s.Workload.Operated != nil || set.CountMissing() > 0 {
		return false
	}
	target := pods.SizeFromAPI(s.Recommendation.GetTarget(), nil)
	return !slices.ContainsFunc(set.Replicas, func(pod *pods.Replica) bool {
		return !pod.Size.HasRequestsOf(target) || pod.ResizeObstacle() != nil || pod.Spec.NodeName == ""
	})
}

// readFromCaches adds the constraints to a snapshot that is from the caches. The caches lack parts of each object, so the step trusts only
// two kinds of decision from this snapshot. One writes and refuses nothing. The other only adds a few KiB to a memory limit, to make a
// kubelet update a cgroup (isKnownNudge).
func (s *step) readFromCaches(ctx context.Context) error {
	s.Constraints, s.isFromCaches = &planner.Constraints{}, true
	if errors.Join(s.readNamespace(ctx), s.readConstraints(ctx, s.readNodes)) != nil {
		return s.readAgain(ctx)
	}
	s.Cgroups = s.controller.staleCgroups(s.Pods)
	return nil
}

// readConstraints makes some reads concurrently, so that one which hangs does not use up the time of the others. No two reads may set the
// same field of the constraints.
func (s *step) readConstraints(ctx context.Context, reads ...func(context.Context) error) error {
	timeout := constraintsTimeout
	if model.IsRescue(s.Recommendation) {
		timeout = rescueConstraintsTimeout
	}
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	failures, panics := make([]error, len(reads)), make([]any, len(reads))
	var running sync.WaitGroup
	for i, read := range reads {
		running.Go(func() {
			defer func() { panics[i] = recover() }()
			failures[i] = read(ctx)
		})
	}
	running.Wait()
	// The controller confines a panic to its workload, but it can only recover from one in this goroutine.
	if cause := cmp.Or(panics...); cause != nil {
		panic(cause)
	}
	return errors.Join(failures...)
}

// readScaleUps finds the Events by which the Cluster Autoscaler and Karpenter say that they add a node for a pod.
func (s *step) readScaleUps(ctx context.Context) error {
	if !slices.ContainsFunc(s.Pods, func(pod corev1.Pod) bool { return pod.Spec.NodeName == "" }) {
		return nil
	}
	scaleUps := map[types.UID]time.Time{}
	for _, reason := range []string{"TriggeredScaleUp", "Nominated"} {
		list, err := s.actuator.Client.CoreV1().Events(s.Workload.Namespace).List(ctx, metav1.ListOptions{FieldSelector: "reason=" + reason})
		if err != nil {
			return err
		}
		for _, event := range list.Items {
			if first, ok := scaleUps[event.InvolvedObject.UID]; !ok || event.CreationTimestamp.Time.Before(first) {
				scaleUps[event.InvolvedObject.UID] = event.CreationTimestamp.Time
			}
		}
	}
	s.Constraints.ScaleUps = scaleUps
	return nil
}

// readFailedCreates finds the Events in which controllers quote the API server's refusal of a pod.
func (s *step) readFailedCreates(ctx context.Context) error {
	// The Events are needed only if a pod is missing, and the workload's status does not say why.
	if s.Workload.CreateError != "" || !pods.NewSet(s.Workload, s.Container, s.Pods).LacksPod() {
		return nil
	}
	list, err := s.actuator.Client.CoreV1().Events(s.Workload.Namespace).List(ctx, metav1.ListOptions{FieldSelector: "reason=FailedCreate"})
	if err != nil {
		return err
	}
	s.Constraints.FailedCreates = list.Items
	return nil
}

// readMembers reads the other workloads of the operator's custom resource that owns the step's workload. One field of that resource may set
// the size of several containers, in this workload or in the others. Those containers are the members, and it reads their pods and
// recommendations too.
func (s *step) readMembers(ctx context.Context) error {
	if err := s.readSiblings(ctx); err != nil {
		return err
	}
	var from reader = s.actuator
	if cached := s.controller.cachesOf(s.Workload.Namespace); cached != nil {
		from = cached
	}
	for _, w := range append([]*pods.Workload{s.Workload}, s.Constraints.Siblings...) {
		for _, container := range s.SharedContainers(w) {
			found, err := from.listPods(ctx, w)
			if err != nil {
				return err
			}
			member := planner.Service{Workload: w, Container: container, Pods: found}
			if r := s.controller.recommendationsOf(w)[container]; r.GetTarget() != nil {
				member.Recommendation = r
			}
			s.Constraints.Members = append(s.Constraints.Members, member)
		}
	}
	return nil
}

// readSiblings lists the other workloads of the same kind that the custom resource owns.
func (s *step) readSiblings(ctx context.Context) error {
	kind, ok := builtInKinds[s.Workload.Kind]
	if !ok {
		return nil
	}
	list, err := kind.client(s.actuator.Client).Get().Namespace(s.Workload.Namespace).Resource(kind.resource).Do(ctx).Get()
	if err != nil {
		return err
	}
	resource := s.Workload.Resource()
	return meta.EachListItem(list, func(item runtime.Object) error {
		w := pods.NewWorkload(item, resource.Kind)
		_, owner := w.FindOwner([]*operator.Kind{resource.Kind})
		switch {
		case owner == nil || owner.Name != resource.GetName():
			return nil
		case owner.UID != "" && owner.UID != resource.GetUID(): // It is left from an earlier resource of that name.
			return nil
		case w.UID == s.Workload.UID:
			return nil
		}
		s.Constraints.Siblings = append(s.Constraints.Siblings, w)
		err := s.actuator.Operators.setResource(w, item, resource)
		s.actuator.addNotes(w)
		return err
	})
}
