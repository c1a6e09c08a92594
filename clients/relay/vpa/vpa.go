// Package vpa is a recommender for the Vertical Pod Autoscaler. It writes the status of the VerticalPodAutoscalers that name Tidemark, and
// VPA's updater and admission controller change the pods.
//
// Tidemark's server makes a recommendation for each service, which is one container of a workload. A recommendation's target is the size to
// apply now. An agent watches the recommendations, limits the rate of changes, and calls this package to apply them.
//
// A status never expires, and VPA acts on it whatever its conditions say. So the status contains the target only while a change is allowed.
// A raise from 1Gi to 2Gi goes as follows:
//  1. Observe stores the recommendation. The status still repeats the pods' present request of 1Gi, which new pods get too.
//  2. The agent allows the change, and calls ApplyWithLimits. That writes 2Gi into the status. The agent repeats the call until all pods
//     have 2Gi.
//  3. The server withdraws the target. The status repeats the pods' request again, which is now 2Gi.
//
// Only ApplyWithLimits starts a change. The workers (work) rewrite a status whenever a pod, an autoscaler or a recommendation changes, but
// they only continue or end a change that the status already asks for. Both write through publish.
//
// This package is not part of Tidemark's stable API, and may change in any release.
package vpa

import (
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"maps"
	"reflect"
	"slices"
	"sync"
	"time"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/equality"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/apis/meta/v1/unstructured"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/apimachinery/pkg/util/wait"
	"k8s.io/client-go/dynamic"
	"k8s.io/client-go/kubernetes"
	"k8s.io/client-go/util/workqueue"

	"github.com/tidemark-project/tidemark/clients/agent"
	"github.com/tidemark-project/tidemark/clients/relay"
	"github.com/tidemark-project/tidemark/internal/model"
	tidemarkv1 "github.com/tidemark-project/tidemark/proto/tidemark/v1"
)

const (
	workers      = 4
	writeTimeout = 30 * time.Second
	// providedCondition is the condition that `kubectl get vpa` shows.
	providedCondition = "RecommendationProvided"
)

// Recommender publishes targets in VerticalPodAutoscalers.
type Recommender struct {
	*relay.Services // the latest recommendations, by service and by workload

	config      relay.Config
	client      dynamic.NamespaceableResourceInterface
	autoscalers *relay.Cache[autoscaler]
	pods        *relay.Cache[pod]
	queue       workqueue.TypedRateLimitingInterface[relay.Workload]
	paused      func() agent.Pause // why the agent is paused; Run sets it before it starts the caches
}

var _ agent.Relay = (*Recommender)(nil)

// New returns a Recommender, which an agent runs.
func New(config relay.Config) (*Recommender, error) {
	typed, err := kubernetes.NewForConfig(config.Cluster)
	if err != nil {
		return nil, err
	}
	custom, err := dynamic.NewForConfig(config.Cluster)
	if err != nil {
		return nil, err
	}
	v := &Recommender{
		Services: relay.NewServices(config.ClusterName, config.Namespaces...), config: config, client: custom.Resource(autoscalerResource),
		queue: workqueue.NewTypedRateLimitingQueue(workqueue.NewTypedItemExponentialFailureRateLimiter[relay.Workload](100*time.Millisecond, 10*time.Second)),
	}
	v.autoscalers = relay.NewCache(config,
		relay.Resource[*unstructured.Unstructured, autoscaler]{
			Name: autoscalerResource.Resource, Example: &unstructured.Unstructured{}, Strip: stripAutoscaler, Changed: v.autoscalerChanged,
		},
		func(namespace string) relay.Client[*unstructured.UnstructuredList] {
			return v.client.Namespace(namespace)
		})
	v.pods = relay.NewCache(config,
		relay.Resource[*corev1.Pod, pod]{Name: "pods", Example: &corev1.Pod{}, Strip: stripPod, Changed: v.podChanged},
		func(namespace string) relay.Client[*corev1.PodList] { return typed.CoreV1().Pods(namespace) })
	return v, nil
}

// autoscalerChanged queues the workload of an autoscaler that was created (before is nil), changed or deleted (after is nil). If more than
// the status has changed, a recommendation that was ignored or refused may now be possible, so the agent is told to try it again.
func (v *Recommender) autoscalerChanged(before, after *autoscaler) {
	if after == nil {
		v.config.Monitor.SetWarning(before.String(), nil)
		v.config.Monitor.SetProblem(before.String(), nil)
	}
	onlyStatus := before != nil && after != nil && before.Generation == after.Generation && before.workload == after.workload &&
		(before.invalid == nil) == (after.invalid == nil)
	for _, a := range []*autoscaler{before, after} {
		if a == nil {
			continue
		}
		v.queue.Add(a.workload)
		if !onlyStatus {
			v.Recheck(a.workload)
		}
	}
}

// podChanged queues the workload of a pod, because the status repeats the requests of the pods. The API group of a pod's workload may be
// unknown, so autoscalers are looked up by the workload's kind and name alone.
func (v *Recommender) podChanged(before, after *pod) {
	if !reflect.DeepEqual(before, after) {
		for _, a := range v.autoscalers.OfAnyGroup(cmp.Or(after, before).workload) {
			v.queue.Add(a.workload)
		}
	}
}

// Observe implements agent.Controller. It records a recommendation, or nil for a deleted service, and reports whether the agent should
// apply it. That requires a VerticalPodAutoscaler that changes the workload's pods. A change that leaves both requests alone, such as one
// of replicas, is ignored, because VPA cannot make it.
func (v *Recommender) Observe(service string, r *tidemarkv1.Recommendation) bool {
	before := v.Latest(service)
	isInThisCluster := v.Put(service, r)
	v.queue.Add(v.workloadOf(before))
	v.queue.Add(v.workloadOf(r))
	changesNoRequest := model.HasChange(r) && !cpu.changes(r) && !memory.changes(r)
	return isInThisCluster && !changesNoRequest && v.acting(v.workloadOf(r)) != nil
}

// workloadOf returns the workload of a recommendation. A source such as Prometheus reports a kind without its API group. The group is then
// taken from a VerticalPodAutoscaler whose workload has the same kind and name.
func (v *Recommender) workloadOf(r *tidemarkv1.Recommendation) relay.Workload {
	w := relay.WorkloadOf(r)
	if len(v.autoscalers.Of(w)) > 0 {
		return w
	}
	for _, a := range v.autoscalers.OfAnyGroup(w) {
		if model.MayHaveKind(r.GetWorkload(), a.workload.Kind) {
			return a.workload
		}
	}
	return w
}

// podsOf returns the pods of a workload. Some pods tell their workload only by the name of their ReplicaSet or Job (isByName). Their API
// group is unknown, so they count for a workload of any group.
func (v *Recommender) podsOf(w relay.Workload) []*pod {
	return slices.DeleteFunc(v.pods.OfAnyGroup(w), func(p *pod) bool { return p.workload != w && !p.isByName })
}

// acting returns the autoscaler that changes a workload's pods, or nil. Of several, VPA takes the oldest.
func (v *Recommender) acting(w relay.Workload) *autoscaler {
	found := slices.DeleteFunc(v.autoscalers.Of(w), (*autoscaler).isOff)
	if len(found) == 0 {
		return nil
	}
	return slices.MinFunc(found, func(a, b *autoscaler) int {
		return cmp.Or(a.CreationTimestamp.Compare(b.CreationTimestamp.Time), cmp.Compare(a.Name, b.Name))
	})
}

// Run keeps the statuses up to date until ctx ends.
func (v *Recommender) Run(ctx context.Context, paused func() agent.Pause) error {
	v.paused = paused
	context.AfterFunc(ctx, v.queue.ShutDown)
	var running sync.WaitGroup
	running.Go(func() { v.autoscalers.Run(ctx) })
	running.Go(func() { v.pods.Run(ctx) })
	for range workers {
		running.Go(func() { v.work(ctx) })
	}
	// Every status depends on whether the agent is paused and has read all recommendations. Both are polled, and a change of either queues
	// all autoscalers.
	pause, hasSynced := agent.NotPaused, false
	wait.UntilWithContext(ctx, func(context.Context) {
		if nowPause, nowSynced := v.pause(), v.HasSynced(); nowPause != pause || nowSynced != hasSynced {
			pause, hasSynced = nowPause, nowSynced
			for _, a := range v.autoscalers.All() {
				v.queue.Add(a.workload)
			}
		}
	}, time.Second)
	running.Wait()
	return ctx.Err()
}

// pause returns why the agent is paused, in which case the statuses ask for no changes. The first minute without the server does not count.
// Otherwise a short outage would withdraw a scale-down that VPA is halfway through, and VPA would enlarge those pods again.
func (v *Recommender) pause() agent.Pause {
	if pause := v.paused(); pause != agent.PausedByReconnect {
		return pause
	}
	return agent.NotPaused
}

func (v *Recommender) work(ctx context.Context) {
	for {
		w, _ := v.queue.Get()
		if ctx.Err() != nil {
			return
		}
		var failure error
		for _, a := range v.autoscalers.Of(w) {
			// Until all recommendations have been read, the status stays as it is: a change that the agent asked for before its restart may
			// still be right. A pause withdraws that change all the same.
			if v.HasSynced() || v.pause() != agent.NotPaused {
				failure = cmp.Or(v.publish(ctx, a, nil), failure)
			}
		}
		if failure != nil {
			v.queue.AddRateLimited(w)
		} else {
			v.queue.Forget(w)
		}
		v.queue.Done(w)
	}
}

// publish writes an autoscaler's status if it is out of date. begin is a recommendation whose change should start now. If it is nil, only
// the changes that the status already asks for continue.
func (v *Recommender) publish(ctx context.Context, a *autoscaler, begin *tidemarkv1.Recommendation) error {
	if err := cmp.Or(v.pods.Check(a.Namespace), v.autoscalers.Check(a.Namespace)); err != nil {
		return err
	}
	next := v.statusOf(a, begin)
	old := a.status
	old.ObservedGeneration = cmp.Or(old.ObservedGeneration, next.ObservedGeneration) // VPA before 1.7 has no such field
	if equality.Semantic.DeepEqual(old, next) {
		v.config.Monitor.SetProblem(a.String(), nil)
		return nil
	}
	patch, err := json.Marshal(map[string]any{"metadata": map[string]string{"resourceVersion": a.ResourceVersion}, "status": next})
	if err != nil {
		return err
	}
	writing, cancel := context.WithTimeout(ctx, writeTimeout)
	defer cancel()
	_, err = v.client.Namespace(a.Namespace).Patch(writing, a.Name, types.MergePatchType, patch, metav1.PatchOptions{FieldManager: "tidemark-vpa"}, "status")
	if err == nil || apierrors.IsConflict(err) || apierrors.IsNotFound(err) || ctx.Err() != nil {
		v.config.Monitor.SetProblem(a.String(), nil)
		return err
	}
	err = fmt.Errorf("cannot write the status of the %s: %w", a, err)
	v.config.Monitor.SetProblem(a.String(), err)
	return err
}

// statusOf returns the status that an autoscaler should have. begin is a recommendation whose change should start now, or nil.
//
// A step is the change of one request, of CPU or of memory. The status asks for a step only if it belongs to begin, or if the status
// already asks for it. While the agent is paused, it asks for none.
func (v *Recommender) statusOf(a *autoscaler, begin *tidemarkv1.Recommendation) status {
	provided := condition{Type: providedCondition, Status: metav1.ConditionTrue, LastTransitionTime: metav1.Now()}
	recommendations, missing := v.Of(a.workload)
	if a.invalid != nil {
		recommendations, missing = nil, a.invalid
	}
	if missing != nil {
		provided.Status, provided.Reason, provided.Message = metav1.ConditionFalse, "NoRecommendation", missing.Error()
		missing = fmt.Errorf("%s: %w", a, missing)
	}
	v.config.Monitor.SetWarning(a.String(), missing)

	next, pause := status{ObservedGeneration: a.Generation}, v.pause()
	for _, c := range v.containersOf(a, recommendations) {
		steps, obstacle := c.possibleSteps()
		if obstacle != nil && provided.Reason == "" {
			provided.Reason, provided.Message = "ChangeRefused", obstacle.Error()
		}
		begins := c.recommendation.GetService() == begin.GetService() && sameTarget(c.recommendation, begin)
		maps.DeleteFunc(steps, func(d dimension, s step) bool {
			if pause != agent.NotPaused {
				return true
			}
			return !begins && !c.isUnderWay(d, s)
		})
		if entry := c.status(steps); len(entry.Target) > 0 {
			next.Recommendation.Containers = append(next.Recommendation.Containers, entry)
		}
	}
	if pause != agent.NotPaused {
		provided.Reason, provided.Message = "Paused", "no change is asked for: "+string(pause)
	}
	for _, old := range a.status.Conditions {
		if old.Type == provided.Type && old.Status == provided.Status {
			provided.LastTransitionTime = old.LastTransitionTime
		}
	}
	next.Conditions = []condition{provided}
	return next
}

func sameTarget(a, b *tidemarkv1.Recommendation) bool {
	return cpu.of(a.GetTarget()) == cpu.of(b.GetTarget()) && memory.of(a.GetTarget()) == memory.of(b.GetTarget())
}

// containersOf returns the containers that have a recommendation, followed by the other containers that the status lists. Those keep their
// entries, because new pods would otherwise fall back to the size in the pod template.
func (v *Recommender) containersOf(a *autoscaler, recommendations []*tidemarkv1.Recommendation) (containers []*container) {
	pods := v.podsOf(a.workload)
	add := func(name string, r *tidemarkv1.Recommendation) {
		if !slices.ContainsFunc(containers, func(c *container) bool { return c.name == name }) {
			containers = append(containers, newContainer(a, name, r, pods))
		}
	}
	for _, r := range recommendations {
		add(r.GetWorkload().GetContainer(), r)
	}
	for _, published := range a.status.Recommendation.Containers {
		add(published.Name, nil)
	}
	return containers
}

// Apply implements agent.Actuator.
func (v *Recommender) Apply(ctx context.Context, r *tidemarkv1.Recommendation) (*tidemarkv1.Size, error) {
	size, _, err := v.ApplyWithLimits(ctx, r)
	return size, err
}

// ApplyWithLimits asks VPA for a change. It does not block: it returns an error from relay.Wait or relay.WaitToStart until all pods have
// the new size, and then returns their requests and limits.
func (v *Recommender) ApplyWithLimits(ctx context.Context, r *tidemarkv1.Recommendation) (*tidemarkv1.Size, *tidemarkv1.Limits, error) {
	w := v.workloadOf(r)
	a := v.acting(w)
	if a == nil || !v.HasSynced() || v.pods.Check(w.Namespace) != nil {
		return nil, nil, relay.Wait("the agent has yet to read the %s", w)
	}
	_, missing := v.Of(w)
	if err := cmp.Or(a.invalid, missing); err != nil {
		return nil, nil, relay.Refuse("%s: %w", a, err)
	}
	if latest := v.Latest(r.GetService()); latest != nil && !model.Differs(latest.GetCurrent(), r.GetTarget()) {
		return latest.GetCurrent(), latest.GetCurrentLimits(), nil // A source has already reported the new size.
	}
	c := newContainer(a, r.GetWorkload().GetContainer(), r, v.podsOf(w))
	steps, obstacle := c.possibleSteps()
	if len(steps) == 0 {
		return nil, nil, relay.Refuse("%s: %w", a, obstacle)
	}
	if err := v.publish(ctx, a, r); apierrors.IsConflict(err) {
		return nil, nil, relay.Wait("%s has just been changed", a)
	} else if err != nil {
		return nil, nil, err
	}

	const waiting = "%s has the target, and so have %d of %d pods"
	switch done, hasBegun := c.progress(steps); {
	case done > 0 && done == len(c.replicas):
		// Tidemark's Kubernetes agent may have added a few pages of memory to make the kubelet repeat a resize. They do not count.
		applied := withoutNudges(c.running[0])
		return &tidemarkv1.Size{CpuMillis: int32(applied.CPURequest), MemoryBytes: applied.MemoryRequest},
			&tidemarkv1.Limits{CpuMillis: int32(applied.CPULimit), MemoryBytes: applied.MemoryLimit}, nil
	case hasBegun:
		return nil, nil, relay.Wait(waiting, a, done, len(c.replicas))
	default:
		// No pod has been reduced yet. The server limits the scale-downs per hour, and may let another service go in place of this one.
		return nil, nil, relay.WaitToStart(r, waiting, a, done, len(c.replicas))
	}
}
