package kubernetes

import (
	"cmp"
	"context"
	"maps"
	"slices"
	"strings"
	"sync"
	"time"

	appsv1 "k8s.io/api/apps/v1"
	batchv1 "k8s.io/api/batch/v1"
	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/client-go/rest"
	"k8s.io/client-go/tools/cache"
	"k8s.io/klog/v2"
	"k8s.io/utils/lru"

	"github.com/tidemark-project/tidemark/clients/kubernetes/internal/pods"
	"github.com/tidemark-project/tidemark/clients/kubernetes/internal/room"
	"github.com/tidemark-project/tidemark/internal/kube"
	"github.com/tidemark-project/tidemark/internal/kube/operator"
	"github.com/tidemark-project/tidemark/internal/kube/watch"
	"github.com/tidemark-project/tidemark/recommender/labelname"
)

// This file has the informers for pods and workloads of the agent, Tidemark's controller that resizes pods in place. It has four parts:
//
//  1. startCaches runs the informers, and serve makes them available to a namespace once they are synced.
//  2. OnAdd, OnUpdate and OnDelete enqueue the workload that an event concerns. The agent then takes a "step" for each of its containers,
//     which is one decision and its execution.
//  3. getWorkload, lastKnown and listPods read from the caches. recordPatch and recordResize add the results of the agent's own writes, so
//     that those reads show them before the watch does.
//  4. strip drops the fields that the agent does not read from the caches, which saves memory in large clusters.
//
// The cached objects are therefore incomplete. A step can use them to find that there is nothing to do, or that it has to wait. Before
// nearly every write, it reads again from the API server.
//
// The agent stores the applied size in an annotation of the workload, a "note", from which its admission webhook sizes new pods.

// resizeAnswerLifetime is how long the pod that a resize returns replaces the cached pod while the watch lags. After that, the agent asks
// the API server whether the kubelet has applied the resize.
const resizeAnswerLifetime = 5 * time.Second

var podKind = builtInKind{"", "pods", &corev1.Pod{}}

// watchPermissions returns the permissions that an informer for a kind needs.
func (k builtInKind) watchPermissions() []permission {
	return []permission{{"list", k.group, k.resource}, {"watch", k.group, k.resource}}
}

// isForbidden reports whether one of the permissions to watch a kind is missing.
func (k builtInKind) isForbidden(missing []permission) bool {
	return slices.ContainsFunc(k.watchPermissions(), func(r permission) bool { return slices.Contains(missing, r) })
}

// caches hold the pods and workloads of a namespace or of the whole cluster. Once they are synced, a step can read from them instead of
// from the API server.
type caches struct {
	controller *Controller
	informers  map[builtInKind]*watch.Informer
	// constraints has the informers for ResourceQuotas, LimitRanges, PodDisruptionBudgets and HorizontalPodAutoscalers, as far as the agent
	// may watch them. Nothing waits for them to sync.
	constraints map[builtInKind]*watch.Informer
	// latest has the objects of the informers, or the result of the agent's own write until the watch has caught up with it.
	latest map[builtInKind]cache.MutationCache
	// operatorWorkloads has the last read of each workload that is or belongs to a custom resource, by workloadKey. Custom resources are
	// not watched.
	operatorWorkloads sync.Map
}

// startCaches runs informers until ctx ends. It returns nil if a permission that they need is missing.
func (k *Controller) startCaches(ctx context.Context, running *sync.WaitGroup, namespace string, missing []permission) *caches {
	kinds := slices.AppendSeq([]builtInKind{podKind}, maps.Values(builtInKinds))
	if slices.ContainsFunc(kinds, func(kind builtInKind) bool { return kind.isForbidden(missing) }) {
		return nil
	}
	c := &caches{controller: k, informers: map[builtInKind]*watch.Informer{}, latest: map[builtInKind]cache.MutationCache{}}
	for _, kind := range kinds {
		subject := watch.Subject(kind.resource, namespace)
		c.informers[kind] = watch.New(watch.Config{
			Client: watch.RESTClient(kind.client(k.actuator.Client), kind.resource, namespace, ""), Example: kind.example, Strip: strip, Handler: c,
			Indexers: cache.Indexers{
				byWorkload:           func(object any) ([]string, error) { return []string{c.keyOf(object).path()}, nil },
				cache.NamespaceIndex: cache.MetaNamespaceIndexFunc,
				byBoost:              boostedNamespace,
				inTransit:            indexInTransit,
			},
			Subject: subject, Remedy: "apply examples/kubernetes/base/rbac.yaml",
			Report: func(err error) { k.options.Monitor.SetProblem(subject, err) }, Logger: k.actuator.Logger,
		})
		options := cache.MutationCacheOptions{Indexer: c.informers[kind], MaxCacheSize: 1000}
		if kind == podKind {
			options.TTL = resizeAnswerLifetime
		}
		c.latest[kind] = cache.NewIntegerResourceVersionMutationCacheWithOptions(klog.Logger{}, c.informers[kind], options)
	}
	c.watchConstraints(ctx, running, namespace, missing)
	for kind, informer := range c.informers {
		running.Go(func() {
			informer.Run(ctx)
			// The watch has ended. Clear its problem from the agent's status, and drop what the Controller remembers of its objects.
			k.options.Monitor.SetProblem(watch.Subject(kind.resource, namespace), nil)
			for _, object := range informer.List() {
				c.OnDelete(object)
			}
		})
	}
	return c
}

// boostedNamespace is the index function for byBoost. It returns the namespace of a pod that has a boost, which is extra CPU while it
// starts.
func boostedNamespace(object any) ([]string, error) {
	if pod, ok := object.(*corev1.Pod); ok && len(boostedContainers(pod)) > 0 {
		return []string{pod.Namespace}, nil
	}
	return nil, nil
}

// serve makes the caches available to the steps in a namespace once they are synced, and blocks until ctx ends. The namespace's workloads
// are reconciled at the start, and once more at the end, which clears their problems from the agent's status.
func (c *caches) serve(ctx context.Context, n *namespace) {
	if !cache.WaitForCacheSync(ctx.Done(), c.informers[podKind].HasSynced) {
		return
	}
	// Changes in the namespace wait for setStarted. A change needs only the informer of pods, and reads its workload from the API server.
	// So let changes begin after a second even if other informers are still syncing, because a change may be urgent.
	late := time.AfterFunc(time.Second, n.setStarted)
	defer late.Stop()
	for _, informer := range c.informers {
		if !cache.WaitForCacheSync(ctx.Done(), informer.HasSynced) {
			return
		}
	}
	n.caches.Store(c)
	n.setStarted()
	c.enqueueAll(n.name)
	<-ctx.Done()
	c.enqueueAll(n.name)
}

// enqueueAll has every workload of a namespace reconciled.
func (c *caches) enqueueAll(namespace string) {
	for _, informer := range c.informers {
		objects, _ := informer.ByIndex(cache.NamespaceIndex, namespace) // It fails only for an unknown index.
		for _, object := range objects {
			c.controller.enqueue(c.keyOf(object))
		}
	}
}

// OnAdd implements cache.ResourceEventHandler.
func (c *caches) OnAdd(object any, isInitial bool) {
	pod, isPod := object.(*corev1.Pod)
	if isPod && !isInitial {
		c.controller.admission.checkSized(pod)        // Warn if the webhook has missed the pod.
		c.controller.awaitedPods.Delete(c.keyOf(pod)) // A pod that the webhook has answered for was indeed created.
	}
	isBoosted := isPod && len(boostedContainers(pod)) > 0
	if isBoosted && c.controller.Covers(pod.Namespace) {
		c.controller.follow(pod.Namespace) // Reconcile this namespace: the boost has to end even if no recommendation arrives.
	}
	c.OnUpdate(nil, object)
}

// OnDelete implements cache.ResourceEventHandler.
func (c *caches) OnDelete(object any) {
	if tombstone, ok := object.(cache.DeletedFinalStateUnknown); ok {
		object = tombstone.Obj
	}
	if pod, ok := object.(*corev1.Pod); ok {
		c.controller.forgetSizeRecords(pod)
	}
	c.OnUpdate(object, nil)
}

// OnUpdate implements cache.ResourceEventHandler. One of the objects may be nil.
func (c *caches) OnUpdate(old, object any) {
	oldPod, _ := old.(*corev1.Pod)
	pod, _ := object.(*corev1.Pod)
	c.controller.cgroups.Observe(oldPod, pod, time.Now()) // tracks the memory limits that a kubelet may not have put in force
	c.controller.sharer.neighbours.observe(oldPod, pod)   // tracks all pods, to compute the free capacity of nodes
	if object == nil {
		object = old
	}
	switch key := c.keyOf(object); {
	case c.controller.namespace(key.namespace) == nil: // The agent has no work in this namespace.
	case key == anyCronJob(key.namespace):
		for _, cronJob := range c.cronJobsIn(key.namespace) {
			c.controller.enqueue(cronJob)
		}
	default:
		c.controller.enqueue(key)
	}
}

// anyCronJob returns the key that stands for an unknown CronJob of a namespace. Jobs are not watched, so a Job's CronJob is derived from
// the Job's name. That fails if a person has started the Job under another name.
func anyCronJob(namespace string) workloadKey { return workloadKey{namespace, pods.CronJob, ""} }

func (c *caches) cronJobsIn(namespace string) (keys []workloadKey) {
	paths, _ := c.informers[builtInKinds[pods.CronJob]].IndexKeys(cache.NamespaceIndex, namespace) // It fails only for an unknown index.
	for _, path := range paths {
		keys = append(keys, workloadKey{namespace, pods.CronJob, strings.TrimPrefix(path, namespace+"/")})
	}
	return keys
}

// keyOf returns the workload that an object is or belongs to. It is empty if there is none.
func (c *caches) keyOf(object any) workloadKey {
	switch object := object.(type) {
	case *corev1.Pod:
		// The pod of a Job is unschedulable or OOM-killed, so its CronJob has to be reconciled. A guess from the Job's name is enough for
		// that.
		if pods.IsFailingJobPod(object) {
			return cmp.Or(cronJobByName(c.controller.actuator.Operators.ownerOf(object)), anyCronJob(object.Namespace))
		}
		return c.controller.actuator.Operators.ownerOf(object)
	case runtime.Object:
		return keyOf(pods.NewWorkload(object))
	default:
		return workloadKey{}
	}
}

// getWorkload returns a workload from the caches. For the workloads of operators it asks the API server, as custom resources are not
// watched.
func (c *caches) getWorkload(ctx context.Context, key workloadKey) (*pods.Workload, error) {
	w, isWatched := c.lastKnown(key)
	if isWatched {
		return w, nil
	}
	// All workloads of the built-in kinds are watched, so one that is not cached does not exist.
	if _, isBuiltIn := builtInKinds[key.kind]; isBuiltIn && c.getBuiltIn(key) == nil {
		c.operatorWorkloads.Delete(key)
		return nil, apierrors.NewNotFound(appsv1.Resource(key.kind), key.name)
	}
	w, err := c.controller.actuator.getWorkload(ctx, key)
	if apierrors.IsNotFound(err) {
		c.operatorWorkloads.Delete(key)
	} else if err == nil && w.Resource() != nil {
		c.operatorWorkloads.Store(key, w)
	}
	return w, err
}

// lastKnown returns a workload without asking the API server, or nil. The caches may be nil. There are three cases:
//
//   - A built-in workload that no known operator owns comes from the informer. Only then is isWatched true.
//   - A built-in workload that an operator owns also comes from the informer, but lacks the operator's custom resource, which is not
//     watched.
//   - A custom resource, or the workload of a strict operator, comes from the last read by getWorkload. That may be of any age.
func (c *caches) lastKnown(key workloadKey) (w *pods.Workload, isWatched bool) {
	if c == nil {
		return nil, false
	}
	actuator := c.controller.actuator
	if object := c.getBuiltIn(key); object != nil {
		w := pods.NewWorkload(object, actuator.Operators.enabled()...)
		// A strict operator may delete its workload or replace the pods when it finds a change. So the notes of such a workload are not on
		// the cached object, but on the custom resource or in memory.
		if kind, _ := w.FindOwner(actuator.Operators.enabled()); kind == nil || w.StrictOperator == "" {
			actuator.addNotes(w)
			return w, kind == nil
		}
	}
	last, _ := c.operatorWorkloads.Load(key)
	w, _ = last.(*pods.Workload)
	return w, false
}

// getBuiltIn returns nil if the workload is not cached.
func (c *caches) getBuiltIn(key workloadKey) runtime.Object {
	workloads := c.latest[builtInKinds[key.kind]]
	if workloads == nil {
		return nil
	}
	cached, _, _ := workloads.GetByKey(key.path()) // An informer's store never fails.
	object, _ := cached.(runtime.Object)
	return object
}

// recordPatch puts the result of a workload's patch into the caches, and returns the patch's error. To move a pod, the agent notes the new
// size in an annotation of the workload and evicts the pod right away. The webhook may need that annotation before the watch has delivered
// it.
func (k *Controller) recordPatch(w *pods.Workload, answer rest.Result) error {
	patched, err := answer.Get()
	if c := k.cachesOf(w.Namespace); c != nil && err == nil && !k.actuator.DryRun {
		c.latest[builtInKinds[w.Kind]].Mutation(strip(patched))
	}
	return answer.Error()
}

// recordResize puts the pod that a resize has returned into the caches. The next step would otherwise see the old size, and read everything
// from the API server again.
func (k *Controller) recordResize(pod *corev1.Pod) {
	if c := k.cachesOf(pod.Namespace); c != nil && !k.actuator.DryRun {
		c.latest[podKind].Mutation(strip(pod.DeepCopy()))
	}
}

// hasAllPods reports whether the controller of a workload is known to have no reason to make a pod.
func (c *caches) hasAllPods(key workloadKey) bool {
	w, _ := c.lastKnown(key)
	if w == nil || w.RollingOut || w.CreateError != "" {
		return false
	}
	objects, _ := c.informers[podKind].ByIndex(byWorkload, key.path()) // It fails only for an unknown index.
	running := slices.DeleteFunc(objects, func(object any) bool {
		pod := object.(*corev1.Pod)
		return pod.DeletionTimestamp != nil || kube.HasFinished(pod)
	})
	return len(running) >= int(w.Replicas)
}

// listPods returns the cached pods of a workload, sorted by name. For a CronJob, those are the pods of its active Jobs.
func (c *caches) listPods(_ context.Context, w *pods.Workload) ([]corev1.Pod, error) {
	objects, err := c.latest[podKind].ByIndex(byWorkload, keyOf(w).path())
	for _, job := range w.ActiveJobs {
		more, _ := c.latest[podKind].ByIndex(byWorkload, w.Namespace+"/"+job) // It fails only for an unknown index.
		objects = append(objects, more...)
	}
	if w.Kind == pods.CronJob { // Pods of an unknown CronJob may be this one's. If that matters, the step asks the API server.
		more, _ := c.latest[podKind].ByIndex(byWorkload, anyCronJob(w.Namespace).path())
		objects = append(objects, more...)
	}
	found := make([]corev1.Pod, len(objects))
	for i, object := range objects {
		found[i] = *object.(*corev1.Pod)
	}
	slices.SortFunc(found, func(a, b corev1.Pod) int { return strings.Compare(a.Name, b.Name) })
	return found, err
}

// The managed fields of a workload are large, and the agent reads only two facts from them. strip keeps one small entry for each:
//
//   - An entry with ownsSelector names the manager that has created a StatefulSet, which may be an operator.
//   - An entry with ownsMode has the time of the last write by a manager that owns the mode or the opt-out, by which a team turns sizing
//     off. That write may have been to any field (see lastWriteOfMode).
var (
	ownsSelector = metav1.NewFieldsV1(`{"f:spec":{"f:selector":{}}}`)
	ownsMode     = metav1.NewFieldsV1(`{"f:metadata":{"f:annotations":{"f:` + labelname.OwnPrefix + modeSetting + `":{}}}}`)
)

// strip reduces an object to what the agent reads from its caches.
func strip(object runtime.Object) runtime.Object {
	stripWorkload := func(meta *metav1.ObjectMeta, template *corev1.PodTemplateSpec) {
		written := lastWriteOfMode(meta.ManagedFields)
		stripMeta(meta)
		if !written.IsZero() {
			meta.ManagedFields = append(meta.ManagedFields, metav1.ManagedFieldsEntry{Time: new(metav1.NewTime(written)), FieldsV1: ownsMode})
		}
		stripMeta(&template.ObjectMeta)
		stripSpec(&template.Spec)
	}
	switch object := object.(type) {
	case *appsv1.StatefulSet: // Its labels and its creator may show an operator.
		labels, entries := object.Labels, object.ManagedFields
		stripWorkload(&object.ObjectMeta, &object.Spec.Template)
		object.Labels = labels
		if i := slices.IndexFunc(entries, pods.IsCreator); i >= 0 {
			object.ManagedFields = append(object.ManagedFields, metav1.ManagedFieldsEntry{Manager: entries[i].Manager, FieldsV1: ownsSelector})
		}
		object.Spec.VolumeClaimTemplates = nil
	case *appsv1.Deployment:
		stripWorkload(&object.ObjectMeta, &object.Spec.Template)
	case *appsv1.DaemonSet:
		stripWorkload(&object.ObjectMeta, &object.Spec.Template)
	case *batchv1.CronJob:
		stripWorkload(&object.ObjectMeta, &object.Spec.JobTemplate.Spec.Template)
	case *corev1.Pod:
		labels := object.Labels
		stripMeta(&object.ObjectMeta)
		object.Labels = labels // The anti-affinities of other pods select it by them.
		placement := object.Spec
		stripSpec(&object.Spec)
		// Keep where a pending pod may run. The agent lends spare CPU to pods for a while, and takes it back to make room for a pending pod
		// only on such nodes. Of a scheduled pod, keep only the anti-affinity that keeps other pods off its node.
		if placement.NodeName == "" {
			object.Spec.NodeSelector, object.Spec.Affinity, object.Spec.Tolerations = placement.NodeSelector, placement.Affinity, placement.Tolerations
		} else if terms := room.RequiredAntiAffinity(&placement); len(terms) > 0 {
			object.Spec.Affinity = &corev1.Affinity{PodAntiAffinity: &corev1.PodAntiAffinity{RequiredDuringSchedulingIgnoredDuringExecution: terms}}
		}
		stripStatus(object)
		// Keep only the annotations in which the webhook has recorded a boost, or an init container that it has resized.
		maps.DeleteFunc(object.Annotations, func(key, _ string) bool {
			return !strings.HasPrefix(key, kube.BoostPrefix) && !strings.HasPrefix(key, kube.InitPrefix)
		})
		if len(object.Annotations) == 0 {
			object.Annotations = nil
		}
	}
	return object
}

// stripMeta keeps the labels and annotations that the agent reads, and the managed fields that show who has resized a pod.
func stripMeta(meta *metav1.ObjectMeta) {
	meta.Labels, meta.Annotations = stripKeys(meta.Labels), stripKeys(meta.Annotations)
	var resizes []metav1.ManagedFieldsEntry
	for _, entry := range meta.ManagedFields {
		if entry.Subresource == "resize" {
			resizes = append(resizes, entry)
		}
	}
	meta.ManagedFields = resizes
}

func stripKeys(all map[string]string) map[string]string {
	kept := map[string]string{}
	for key, value := range all {
		switch {
		case strings.Contains(key, "tidemark.dev/"), key == pods.ContainerAnnotation, strings.HasSuffix(key, operator.HashLabelSuffix):
			kept[key] = value
		}
	}
	return kept
}

// anyAffinity replaces the affinity of a cached pod, and says only that it has one. The scope of a quota may depend on that.
var anyAffinity = &corev1.Affinity{}

func stripSpec(spec *corev1.PodSpec) {
	var affinity *corev1.Affinity
	if spec.Affinity != nil {
		affinity = anyAffinity
	}
	*spec = corev1.PodSpec{
		NodeName: spec.NodeName, Resources: spec.Resources, Containers: spec.Containers, InitContainers: spec.InitContainers, Overhead: spec.Overhead,
		Priority: spec.Priority, PriorityClassName: spec.PriorityClassName, PreemptionPolicy: spec.PreemptionPolicy, RestartPolicy: spec.RestartPolicy,
		ActiveDeadlineSeconds: spec.ActiveDeadlineSeconds, Affinity: affinity,
	}
	for _, containers := range [][]corev1.Container{spec.Containers, spec.InitContainers} {
		for i, c := range containers {
			c.Resources.Requests, c.Resources.Limits = shareAmounts(c.Resources.Requests), shareAmounts(c.Resources.Limits)
			containers[i] = corev1.Container{Name: c.Name, Resources: c.Resources, ResizePolicy: c.ResizePolicy, RestartPolicy: c.RestartPolicy}
		}
	}
}

// recentAmounts holds the requests and limits that were seen last, by their text.
var recentAmounts = lru.New(1000)

// shareAmounts returns an equal list that other cached objects may use too, so nobody may change it. This saves memory: each list takes
// over 600 bytes, and the replicas of a workload nearly always have equal lists.
func shareAmounts(list corev1.ResourceList) corev1.ResourceList {
	if len(list) == 0 {
		return list
	}
	var key strings.Builder
	for _, name := range slices.Sorted(maps.Keys(list)) {
		amount := list[name]
		key.WriteString(string(name) + "=" + amount.String() + " ")
	}
	if shared, ok := recentAmounts.Get(key.String()); ok {
		return shared.(corev1.ResourceList)
	}
	recentAmounts.Add(key.String(), list)
	return list
}

func stripStatus(pod *corev1.Pod) {
	s := &pod.Status
	*s = corev1.PodStatus{
		Phase: s.Phase, ObservedGeneration: s.ObservedGeneration, Conditions: s.Conditions, NominatedNodeName: s.NominatedNodeName,
		ContainerStatuses: s.ContainerStatuses, InitContainerStatuses: s.InitContainerStatuses, StartTime: s.StartTime,
	}
	for _, statuses := range [][]corev1.ContainerStatus{s.ContainerStatuses, s.InitContainerStatuses} {
		for i, c := range statuses {
			// The resources are the largest part of a cached status. They nearly always equal those in the spec, so point to those.
			spec := pods.FindContainer(&pod.Spec, c.Name)
			hasBoth := spec != nil && c.Resources != nil
			if hasBoth && pods.SameResources(spec.Resources, *c.Resources) {
				c.Resources = &spec.Resources
			}
			statuses[i] = corev1.ContainerStatus{
				Name: c.Name, State: c.State, LastTerminationState: c.LastTerminationState, RestartCount: c.RestartCount, Resources: c.Resources,
			}
		}
	}
}
