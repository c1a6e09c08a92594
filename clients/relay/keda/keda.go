// Package keda is an external scaler for KEDA. Its metric is the number of replicas that a workload should have. KEDA creates a
// HorizontalPodAutoscaler (below, "the autoscaler") for that metric, and the autoscaler sets the replicas.
//
// The autoscaler enforces any number that the metric reports. But a recommendation's target may be applied only when the agent, which
// limits the rate of changes, allows it. So answerFor reports the first of these numbers that exists:
//  1. The target of a change that the agent has allowed (Scaler.changes). Apply adds the entry. Observe removes it when the server's next
//     recommendation no longer asks for that change.
//  2. The earlier replicas, if the autoscaler has changed them although nobody asked for that (Scaler.drifted). That happens during
//     rollouts, and noticeDrift detects it.
//  3. The workload's present replicas, so that nothing changes.
//
// For example, a workload has 5 replicas, and the target is 8. The metric stays 5 until the agent calls Apply, and is 8 from then on.
//
// By default the autoscaler ignores a metric within 10 % of the number of pods, which is called its tolerance. answerFor and answer.value
// adjust the number where that would leave the workload with too few or too many pods.
//
// This package is not part of Tidemark's stable API, and may change in any release.
package keda

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net"
	"slices"
	"sync"

	"google.golang.org/grpc/credentials"
	appsv1 "k8s.io/api/apps/v1"
	autoscalingv2 "k8s.io/api/autoscaling/v2"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/client-go/kubernetes"

	"github.com/tidemark-project/tidemark/clients/agent"
	"github.com/tidemark-project/tidemark/clients/relay"
	"github.com/tidemark-project/tidemark/internal/kube"
	"github.com/tidemark-project/tidemark/internal/model"
	tidemarkv1 "github.com/tidemark-project/tidemark/proto/tidemark/v1"
)

// scaledObjectLabel is in the selector of each metric that KEDA gives to a HorizontalPodAutoscaler.
const scaledObjectLabel = "scaledobject.keda.sh/name"

// Config says where a Scaler works and listens.
type Config struct {
	relay.Config

	Listener    net.Listener
	Credentials credentials.TransportCredentials
}

// Scaler answers KEDA's calls from its caches of the cluster and of the recommendations.
type Scaler struct {
	*relay.Services

	config      Config
	autoscalers *relay.Cache[autoscaler]
	replicas    map[string]*relay.Cache[scale] // by kind
	paused      func() agent.Pause             // whether the agent is paused; set before any call is served

	mu      sync.Mutex
	objects map[types.NamespacedName]*autoscaler // by ScaledObject
	changes map[string]change                    // the changes that Apply has begun, by service
	drifted map[relay.Workload]int32             // the replicas that a workload had before its autoscaler changed them by itself
}

var _ agent.Relay = (*Scaler)(nil)

// autoscaler is a HorizontalPodAutoscaler that KEDA has made for a trigger of Tidemark.
type autoscaler struct {
	object          types.NamespacedName // its ScaledObject
	workload        relay.Workload
	least, most     int32 // its minReplicas and maxReplicas
	hasOtherMetrics bool
	isAverage       bool // the metric's target is an AverageValue, as this scaler requires
	isTolerant      bool // its tolerance is not 0; by default it ignores a metric within 10 % of the number of pods
}

func (a *autoscaler) String() string { return "ScaledObject " + a.object.String() }

// stripAutoscaler returns what the cache keeps of a HorizontalPodAutoscaler, and its workload. It keeps nothing of an autoscaler that lacks
// Tidemark's metric.
func stripAutoscaler(o *autoscalingv2.HorizontalPodAutoscaler) (*autoscaler, relay.Workload) {
	w := relay.TargetOf(o.Namespace, o.Spec.ScaleTargetRef.APIVersion, o.Spec.ScaleTargetRef.Kind, o.Spec.ScaleTargetRef.Name)
	for _, metric := range o.Spec.Metrics {
		if m := metric.External; m != nil && kube.IsReplicasMetric(m.Metric.Name) && m.Metric.Selector != nil {
			return &autoscaler{
				object:   types.NamespacedName{Namespace: o.Namespace, Name: m.Metric.Selector.MatchLabels[scaledObjectLabel]},
				workload: w, least: *o.Spec.MinReplicas, most: o.Spec.MaxReplicas, hasOtherMetrics: len(o.Spec.Metrics) > 1,
				isAverage: m.Target.AverageValue != nil, isTolerant: isTolerant(o.Spec.Behavior),
			}, w
		}
	}
	return nil, w
}

func isTolerant(behavior *autoscalingv2.HorizontalPodAutoscalerBehavior) bool {
	isExact := func(rules *autoscalingv2.HPAScalingRules) bool {
		return rules != nil && rules.Tolerance != nil && rules.Tolerance.IsZero()
	}
	return behavior == nil || !isExact(behavior.ScaleUp) || !isExact(behavior.ScaleDown)
}

// scale is the number of replicas of a workload.
type scale struct {
	workload     relay.Workload
	spec, pods   int32 // pods includes the surge of a rollout
	byAutoscaler bool  // the spec was last set by a HorizontalPodAutoscaler
	mustKeep     bool  // removing a replica would delete its volumes, which nobody has allowed
}

func newScale(kind string, o metav1.Object, spec, pods int32) (*scale, relay.Workload) {
	w := relay.Workload{Namespace: o.GetNamespace(), Kind: kind, Name: o.GetName()}
	byAutoscaler := slices.ContainsFunc(o.GetManagedFields(), func(entry metav1.ManagedFieldsEntry) bool {
		return entry.Subresource == "scale" && entry.Manager == "kube-controller-manager"
	})
	return &scale{workload: w, spec: spec, pods: pods, byAutoscaler: byAutoscaler}, w
}

func stripDeployment(o *appsv1.Deployment) (*scale, relay.Workload) {
	return newScale("Deployment", o, *o.Spec.Replicas, o.Status.Replicas)
}

func stripStatefulSet(o *appsv1.StatefulSet) (*scale, relay.Workload) {
	s, w := newScale("StatefulSet", o, *o.Spec.Replicas, o.Status.Replicas)
	s.mustKeep = kube.DeletesVolumes(o) && !kube.MayDeleteVolumes(o.Annotations)
	return s, w
}

// noticeDrift is called when a Deployment or a StatefulSet changes. If the autoscaler has set a number of replicas that nobody asked for,
// which is called drift here, it remembers the intended number. The metric then keeps reporting the intended number.
//
// Drift happens during a rollout. While the metric is within its tolerance, the autoscaler sets the replicas to the number of pods. A
// Deployment with 20 replicas and one surge pod thus gets 21 replicas. If the metric then reported 21, the rollout would add another pod,
// and so on until it ends. A rollout that removes pods first would lose replicas in the same way.
func (s *Scaler) noticeDrift(before, after *scale) {
	if before != nil && after != nil && before.spec == after.spec {
		return
	}
	w := cmp.Or(after, before).workload
	recommendations, _ := s.Of(w)
	s.mu.Lock()
	defer s.mu.Unlock()
	if before == nil || after == nil || !after.byAutoscaler {
		delete(s.drifted, w)
		return
	}
	intended, hasDrifted := s.drifted[w]
	if !hasDrifted {
		intended = before.spec
	}
	for _, r := range recommendations {
		// A number within a change that Apply has begun was asked for, and is no drift.
		if begun, ok := s.changes[r.GetService()]; ok && begun.includes(after.spec) {
			intended = after.spec
		}
	}
	delete(s.drifted, w)
	a := cmp.Or(s.autoscalers.Of(w)...) // The first autoscaler, or nil.
	if a == nil {
		return
	}
	// If the ScaledObject has other triggers, they may have asked for any number. Then only an increase up to the number of pods counts as
	// drift, because a rollout's surge pods explain it.
	intended = min(max(intended, a.least), a.most)
	isSurge := intended < after.spec && after.spec <= max(before.pods, after.pods)
	if after.spec != intended && (isSurge || !a.hasOtherMetrics) {
		s.drifted[w] = intended
	}
}

// change is a change of replicas.
type change struct{ from, to int32 }

func changeOf(r *tidemarkv1.Recommendation) change {
	return change{r.GetCurrent().GetReplicas(), r.GetTarget().GetReplicas()}
}

func (c change) isEmpty() bool { return c.to == 0 || c.to == c.from }

// within returns as much of the change as an autoscaler allows. The result is empty if the autoscaler's bounds would turn the change into
// the opposite direction.
func (c change) within(a *autoscaler) change {
	if to := min(max(c.to, a.least), a.most); (to > c.from) == (c.to > c.from) {
		return change{c.from, to}
	}
	return change{c.from, c.from}
}

// includes reports whether a number of replicas lies between the start and the end of the change. Any other number was set by somebody else
// after the server evaluated the service.
func (c change) includes(replicas int32) bool {
	return min(c.from, c.to) <= replicas && replicas <= max(c.from, c.to)
}

// New returns a Scaler, which an agent runs.
func New(config Config) (*Scaler, error) {
	client, err := kubernetes.NewForConfig(config.Cluster)
	if err != nil {
		return nil, err
	}
	s := &Scaler{
		Services: relay.NewServices(config.ClusterName, config.Namespaces...), config: config,
		objects: map[types.NamespacedName]*autoscaler{}, changes: map[string]change{}, drifted: map[relay.Workload]int32{},
	}
	s.autoscalers = relay.NewCache(config.Config,
		relay.Resource[*autoscalingv2.HorizontalPodAutoscaler, autoscaler]{
			Name: "horizontalpodautoscalers", Example: &autoscalingv2.HorizontalPodAutoscaler{}, Strip: stripAutoscaler, Changed: s.autoscalerChanged,
		},
		func(namespace string) relay.Client[*autoscalingv2.HorizontalPodAutoscalerList] {
			return client.AutoscalingV2().HorizontalPodAutoscalers(namespace)
		})
	deployments := relay.Resource[*appsv1.Deployment, scale]{Name: "deployments", Example: &appsv1.Deployment{}, Strip: stripDeployment, Changed: s.noticeDrift}
	statefulSets := relay.Resource[*appsv1.StatefulSet, scale]{Name: "statefulsets", Example: &appsv1.StatefulSet{}, Strip: stripStatefulSet, Changed: s.noticeDrift}
	s.replicas = map[string]*relay.Cache[scale]{
		"Deployment": relay.NewCache(config.Config, deployments,
			func(namespace string) relay.Client[*appsv1.DeploymentList] {
				return client.AppsV1().Deployments(namespace)
			}),
		"StatefulSet": relay.NewCache(config.Config, statefulSets,
			func(namespace string) relay.Client[*appsv1.StatefulSetList] {
				return client.AppsV1().StatefulSets(namespace)
			}),
	}
	return s, nil
}

// autoscalerChanged keeps s.objects up to date, and has the recommendations of the workload processed again, because the autoscaler decides
// whether this scaler applies them.
func (s *Scaler) autoscalerChanged(before, after *autoscaler) {
	if before != nil && after != nil && *before == *after {
		return
	}
	if before != nil {
		s.config.Monitor.SetWarning(before.String(), nil)
		s.mu.Lock()
		if known := s.objects[before.object]; known != nil && *known == *before {
			delete(s.objects, before.object)
		}
		s.mu.Unlock()
		s.Recheck(before.workload)
	}
	if after != nil {
		s.mu.Lock()
		s.objects[after.object] = after
		s.mu.Unlock()
		s.Recheck(after.workload)
	}
}

// Run watches the cluster and serves KEDA until ctx ends.
func (s *Scaler) Run(ctx context.Context, paused func() agent.Pause) error {
	s.paused = paused
	var watching sync.WaitGroup
	defer watching.Wait()
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	watching.Go(func() { s.autoscalers.Run(ctx) })
	for _, replicas := range s.replicas {
		watching.Go(func() { replicas.Run(ctx) })
	}
	return s.serve(ctx)
}

// Observe implements agent.Controller. The agent calls it with each new recommendation, and calls Apply only if the result is true. That is
// so if a ScaledObject has a trigger of Tidemark for the service's workload, unless the recommendation changes only CPU or memory.
func (s *Scaler) Observe(service string, r *tidemarkv1.Recommendation) bool {
	isOurs := s.Put(service, r) && len(s.autoscalers.Of(relay.WorkloadOf(r))) > 0
	s.mu.Lock()
	defer s.mu.Unlock()
	wanted := changeOf(r)
	begun, hasBegun := s.changes[service]
	switch {
	case !hasBegun:
	case !isOurs, relay.CheckOptOut(r) != nil: // The agent may no longer change the workload.
		delete(s.changes, service)
	case wanted.isEmpty(), wanted.to != begun.to: // The change is complete, withdrawn or replaced.
		delete(s.changes, service)
	default:
		s.changes[service] = wanted
	}
	return isOurs && (!wanted.isEmpty() || !model.HasChange(r))
}

// Apply implements agent.Actuator. It makes the metric report the target. The agent calls it again and again, and it succeeds once the
// workload has those replicas.
func (s *Scaler) Apply(_ context.Context, r *tidemarkv1.Recommendation) (*tidemarkv1.Size, error) {
	w := relay.WorkloadOf(r)
	a := cmp.Or(s.autoscalers.Of(w)...)
	if a == nil || !s.HasSynced() {
		return nil, relay.Wait("the agent has yet to read the %s", w)
	}
	if _, err := s.Of(w); err != nil {
		return nil, relay.Refuse("%s: %w", a, err)
	}
	if err := cmp.Or(relay.CheckOptOut(r), s.check(a)); err != nil {
		return nil, relay.Refuse("%s: %w", a, err)
	}
	current, err := s.replicasOf(a)
	if err != nil {
		return nil, relay.Wait("%s: %w", a, err)
	}

	// present is what the workload has now, wanted is the recommended change, and allowed is that change within the autoscaler's bounds.
	present, wanted := current.spec, changeOf(r)
	allowed := wanted.within(a)
	s.mu.Lock()
	defer s.mu.Unlock()
	delete(s.changes, r.GetService())
	switch {
	case allowed.isEmpty():
		return nil, relay.Refuse("%s allows %d to %d replicas, not %d: change its minReplicaCount or maxReplicaCount", a, a.least, a.most, wanted.to)
	case present == allowed.to:
		// noticeDrift may not have been called for the new replicas yet. This entry keeps it from taking them for drift.
		s.changes[r.GetService()] = change{present, present}
		delete(s.drifted, w)
		return &tidemarkv1.Size{Replicas: present}, nil
	case allowed.to < present && current.mustKeep:
		return nil, relay.Refuse("%s: %s", w, kube.DescribeKeptVolumes(present, allowed.to))
	case !allowed.includes(present): // Somebody has scaled the workload since the recommendation was computed.
		return nil, relay.WaitToStart(r, "the %s has %d replicas, but was evaluated with %d", w, present, wanted.from)
	case changeOf(s.Latest(r.GetService())) != wanted:
		return nil, relay.Wait("there is a newer recommendation")
	}
	s.changes[r.GetService()] = wanted
	const waiting = "%s is told %d replicas, and the workload has %d"
	if present == wanted.from {
		return nil, relay.WaitToStart(r, waiting, a, allowed.to, present)
	}
	return nil, relay.Wait(waiting, a, allowed.to, present)
}

// ApplyWithLimits implements agent.Controller. It is Apply, as the scaler changes no limits.
func (s *Scaler) ApplyWithLimits(ctx context.Context, r *tidemarkv1.Recommendation) (*tidemarkv1.Size, *tidemarkv1.Limits, error) {
	size, err := s.Apply(ctx, r)
	return size, nil, err
}

// check returns an error if the scaler cannot provide the metric for an autoscaler.
func (s *Scaler) check(a *autoscaler) error {
	switch {
	case s.replicas[a.workload.Kind] == nil:
		return fmt.Errorf("it scales the %s, but the agent reads the replicas only of Deployments and StatefulSets", a.workload)
	case !a.isAverage:
		return errors.New("the metricType Value would multiply the replicas again and again: set it to AverageValue")
	default:
		return nil
	}
}

// replicasOf returns the replicas of an autoscaler's workload, as the cluster has them. The current size in a recommendation would not do:
// after somebody scales the workload by hand, it is out of date for a while, and the autoscaler would undo that change.
func (s *Scaler) replicasOf(a *autoscaler) (scale, error) {
	if err := s.check(a); err != nil {
		return scale{}, err
	}
	w, cache := a.workload, s.replicas[a.workload.Kind]
	if err := cache.Check(w.Namespace); err != nil {
		return scale{}, err
	}
	replicas := cmp.Or(cache.Of(w)...)
	if replicas == nil {
		return scale{}, fmt.Errorf("there is no %s", w)
	}
	return *replicas, nil
}

// answer is what the scaler reports for the trigger of one ScaledObject.
type answer struct {
	replicas        int32
	isChange        bool // replicas is a target, and not the workload's present number
	hasOtherMetrics bool
	hasSurplus      bool // there are more pods than replicas, and the autoscaler's tolerance could keep them
}

// value returns the metric.
//
// With 13 pods, a metric of 12 is within the autoscaler's tolerance of 10 %, so the extra pod would stay. The autoscaler rounds the metric
// up, so 11.01 also means 12 replicas, but it is outside the tolerance. This removes one extra pod for up to 18 replicas.
func (a answer) value() float64 {
	if a.hasSurplus && a.replicas > 0 {
		return float64(a.replicas) - 0.99
	}
	return float64(a.replicas)
}

// tolerantReplicas is the smallest number of replicas at which one extra pod is within the autoscaler's default tolerance. With 9 replicas
// and 10 pods, the metric is 10 % below the number of pods.
const tolerantReplicas = 9

// answerFor returns the replicas that the workload of a ScaledObject should have now.
func (s *Scaler) answerFor(object types.NamespacedName) (answer, error) {
	if err := s.autoscalers.Check(object.Namespace); err != nil {
		return answer{}, err
	}
	s.mu.Lock()
	a := s.objects[object]
	s.mu.Unlock()
	switch {
	case a == nil:
		return answer{}, fmt.Errorf("KEDA has made no HorizontalPodAutoscaler with the metric %s for it; "+
			"ScaledJobs and scalingModifiers are not supported", kube.ReplicasMetric)
	case !s.HasSynced():
		return answer{}, errors.New("the agent has not reached the Tidemark server yet")
	}
	present, err := s.replicasOf(a)
	recommendations, missing := s.Of(a.workload)
	if err := cmp.Or(err, missing); err != nil {
		s.config.Monitor.SetWarning(a.String(), fmt.Errorf("%s: %w", a, err))
		return answer{}, err
	}
	var warning error
	if a.isTolerant && present.spec >= tolerantReplicas {
		warning = fmt.Errorf("%s: the tolerance of its autoscaler is not 0, so that ignores changes of up to 10 %% and may keep the extra pods "+
			"of a rollout: set it as in docs/guides/replicas.md, which takes Kubernetes 1.35", a)
	}
	s.config.Monitor.SetWarning(a.String(), warning)

	s.mu.Lock()
	begun, ok := s.changes[recommendations[0].GetService()]
	result := answer{replicas: cmp.Or(s.drifted[a.workload], present.spec), hasOtherMetrics: a.hasOtherMetrics}
	s.mu.Unlock()
	// Report the target of a change that Apply has begun, unless somebody has scaled the workload elsewhere or the agent is paused.
	if allowed := begun.within(a); ok && !begun.isEmpty() && allowed.includes(present.spec) && s.paused() == agent.NotPaused {
		result = answer{replicas: allowed.to, isChange: true}
	}
	// If a few pods are missing, an autoscaler with a tolerance lowers the replicas to the number of remaining pods, so the missing ones
	// never come back. With 19 of 20 pods, a metric of 20 is within 10 %, and the replicas become 19. So the metric reports 21, which is
	// beyond the tolerance. The workload may then have too many replicas for a while, which is the lesser harm.
	if a.isTolerant && !result.isChange && present.pods < result.replicas {
		result.replicas = max(result.replicas, present.pods+present.pods/10+1)
		return result, nil
	}
	result.hasSurplus = a.isTolerant && max(present.spec, present.pods) > result.replicas
	return result, nil
}
