// Package keda is an external scaler for KEDA. Its metric is the number of replicas that a workload should have, and the
// HorizontalPodAutoscaler that KEDA makes sets them.
//
// That autoscaler enforces whatever it is told. So the metric is the target only from the change's turn in the agent until the
// workload has it or the server withdraws it. At all other times it is what the workload has.
package keda

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net"
	"sync"

	"google.golang.org/grpc/credentials"
	appsv1 "k8s.io/api/apps/v1"
	autoscalingv2 "k8s.io/api/autoscaling/v2"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/client-go/kubernetes"

	"github.com/tidemark-project/tidemark/clients/agent"
	"github.com/tidemark-project/tidemark/internal/kube"
	"github.com/tidemark-project/tidemark/internal/model"
	"github.com/tidemark-project/tidemark/internal/relay"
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

// Scaler answers KEDA from memory.
type Scaler struct {
	*relay.Services

	config      Config
	autoscalers *relay.Cache[autoscaler]
	replicas    map[string]*relay.Cache[int32] // by kind
	paused      func() agent.Pause             // set before any call is served

	mu      sync.Mutex
	objects map[types.NamespacedName]*autoscaler // by ScaledObject
	changes map[string]change                    // those that have had their turn, by service
}

var _ agent.Relay = (*Scaler)(nil)

// autoscaler is a HorizontalPodAutoscaler that KEDA has made for a trigger of Tidemark.
type autoscaler struct {
	object          types.NamespacedName // its ScaledObject
	workload        relay.Workload
	least, most     int32
	hasOtherMetrics bool
	isAverage       bool // of the metric, as it has to be
}

func (a *autoscaler) String() string { return "ScaledObject " + a.object.String() }

func stripAutoscaler(o *autoscalingv2.HorizontalPodAutoscaler) (*autoscaler, relay.Workload) {
	w := relay.Workload{Namespace: o.Namespace, Kind: o.Spec.ScaleTargetRef.Kind, Name: o.Spec.ScaleTargetRef.Name}
	for _, metric := range o.Spec.Metrics {
		if m := metric.External; m != nil && kube.IsReplicasMetric(m.Metric.Name) && m.Metric.Selector != nil {
			return &autoscaler{
				object:   types.NamespacedName{Namespace: o.Namespace, Name: m.Metric.Selector.MatchLabels[scaledObjectLabel]},
				workload: w, least: *o.Spec.MinReplicas, most: o.Spec.MaxReplicas, hasOtherMetrics: len(o.Spec.Metrics) > 1,
				isAverage: m.Target.AverageValue != nil,
			}, w
		}
	}
	return nil, w
}

func stripDeployment(o *appsv1.Deployment) (*int32, relay.Workload) {
	return o.Spec.Replicas, relay.Workload{Namespace: o.Namespace, Kind: "Deployment", Name: o.Name}
}

func stripStatefulSet(o *appsv1.StatefulSet) (*int32, relay.Workload) {
	return o.Spec.Replicas, relay.Workload{Namespace: o.Namespace, Kind: "StatefulSet", Name: o.Name}
}

// change is a change of replicas.
type change struct{ from, to int32 }

func changeOf(r *tidemarkv1.Recommendation) change {
	return change{r.GetCurrent().GetReplicas(), r.GetTarget().GetReplicas()}
}

func (c change) isEmpty() bool { return c.to == 0 || c.to == c.from }

// within returns as much of the change as an autoscaler allows.
func (c change) within(a *autoscaler) change {
	if to := min(max(c.to, a.least), a.most); (to > c.from) == (c.to > c.from) {
		return change{c.from, to}
	}
	return change{c.from, c.from}
}

// passes reports whether a number of replicas is on the way. Any other was set by somebody else since the evaluation.
func (c change) passes(replicas int32) bool {
	return min(c.from, c.to) <= replicas && replicas <= max(c.from, c.to)
}

// New returns a Scaler, which an agent runs.
func New(config Config) (*Scaler, error) {
	client, err := kubernetes.NewForConfig(config.Cluster)
	if err != nil {
		return nil, err
	}
	s := &Scaler{
		Services: relay.NewServices(config.ClusterName), config: config,
		objects: map[types.NamespacedName]*autoscaler{}, changes: map[string]change{},
	}
	s.autoscalers = relay.NewCache(config.Config,
		relay.Resource[*autoscalingv2.HorizontalPodAutoscaler, autoscaler]{
			Name: "horizontalpodautoscalers", Example: &autoscalingv2.HorizontalPodAutoscaler{}, Strip: stripAutoscaler, Changed: s.autoscalerChanged,
		},
		func(namespace string) relay.Client[*autoscalingv2.HorizontalPodAutoscalerList] {
			return client.AutoscalingV2().HorizontalPodAutoscalers(namespace)
		})
	deployments := relay.Resource[*appsv1.Deployment, int32]{Name: "deployments", Example: &appsv1.Deployment{}, Strip: stripDeployment}
	statefulSets := relay.Resource[*appsv1.StatefulSet, int32]{Name: "statefulsets", Example: &appsv1.StatefulSet{}, Strip: stripStatefulSet}
	s.replicas = map[string]*relay.Cache[int32]{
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

// Observe implements agent.Controller. A service is the agent's to change if a ScaledObject asks for it, and its change is not
// just one of CPU or memory.
func (s *Scaler) Observe(service string, r *tidemarkv1.Recommendation) bool {
	isOurs := s.Put(service, r) && len(s.autoscalers.Of(relay.WorkloadOf(r))) > 0
	s.mu.Lock()
	defer s.mu.Unlock()
	if begun, ok := s.changes[service]; ok && isOurs && begun.to == changeOf(r).to && !changeOf(r).isEmpty() {
		s.changes[service] = changeOf(r)
	} else {
		delete(s.changes, service)
	}
	return isOurs && (!changeOf(r).isEmpty() || !model.Differs(r.GetCurrent(), r.GetTarget()))
}

// Apply implements agent.Actuator. It has the metric ask for a change, and succeeds once the workload has the replicas.
func (s *Scaler) Apply(_ context.Context, r *tidemarkv1.Recommendation) (*tidemarkv1.Size, error) {
	w := relay.WorkloadOf(r)
	a := cmp.Or(s.autoscalers.Of(w)...)
	if a == nil || !s.HasSynced() {
		return nil, relay.Wait("the agent has yet to read the %s", w)
	}
	if _, err := s.Of(w); err != nil {
		return nil, relay.Refuse("%s: %w", a, err)
	}
	if err := s.check(a); err != nil {
		return nil, relay.Refuse("%s: %w", a, err)
	}
	has, err := s.replicasOf(a)
	if err != nil {
		return nil, relay.Wait("%s: %w", a, err)
	}

	wanted := changeOf(r)
	allowed := wanted.within(a)
	s.mu.Lock()
	defer s.mu.Unlock()
	delete(s.changes, r.GetService())
	switch {
	case allowed.isEmpty():
		return nil, relay.Refuse("%s allows %d to %d replicas, not %d: change its minReplicaCount or maxReplicaCount", a, a.least, a.most, wanted.to)
	case has == allowed.to:
		return &tidemarkv1.Size{Replicas: has}, nil
	case !allowed.passes(has):
		return nil, relay.WaitToStart(r, "the %s has %d replicas, but was evaluated with %d", w, has, wanted.from)
	case changeOf(s.Latest(r.GetService())) != wanted:
		return nil, relay.Wait("there is a newer recommendation")
	}
	s.changes[r.GetService()] = wanted
	const waiting = "%s is told %d replicas, and the workload has %d"
	if has == wanted.from {
		return nil, relay.WaitToStart(r, waiting, a, allowed.to, has)
	}
	return nil, relay.Wait(waiting, a, allowed.to, has)
}

// ApplyWithLimits implements agent.Controller.
func (s *Scaler) ApplyWithLimits(ctx context.Context, r *tidemarkv1.Recommendation) (*tidemarkv1.Size, *tidemarkv1.Limits, error) {
	size, err := s.Apply(ctx, r)
	return size, nil, err
}

// check returns an error if an autoscaler cannot be served.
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

// replicasOf returns the replicas in the spec of an autoscaler's workload. A recommendation's current size lags behind a change by
// hand, which the autoscaler would undo meanwhile.
func (s *Scaler) replicasOf(a *autoscaler) (int32, error) {
	if err := s.check(a); err != nil {
		return 0, err
	}
	w, cache := a.workload, s.replicas[a.workload.Kind]
	if err := cache.Check(w.Namespace); err != nil {
		return 0, err
	}
	replicas := cmp.Or(cache.Of(w)...)
	if replicas == nil {
		return 0, fmt.Errorf("there is no %s", w)
	}
	return *replicas, nil
}

// answer is what a trigger is told.
type answer struct {
	replicas        int32
	isChange        bool // otherwise they are what the workload has
	hasOtherMetrics bool
}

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
	has, err := s.replicasOf(a)
	recommendations, missing := s.Of(a.workload)
	if err := cmp.Or(err, missing); err != nil {
		s.config.Monitor.SetWarning(a.String(), fmt.Errorf("%s: %w", a, err))
		return answer{}, err
	}
	s.config.Monitor.SetWarning(a.String(), nil)

	s.mu.Lock()
	begun, ok := s.changes[recommendations[0].GetService()]
	s.mu.Unlock()
	if allowed := begun.within(a); ok && allowed.passes(has) && s.paused() == agent.NotPaused {
		return answer{replicas: allowed.to, isChange: true}, nil
	}
	return answer{replicas: has, hasOtherMetrics: a.hasOtherMetrics}, nil
}
