package kubernetes

import (
	"reflect"

	autoscalingv2 "k8s.io/api/autoscaling/v2"
	policyv1 "k8s.io/api/policy/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/labels"
	"k8s.io/apimachinery/pkg/util/intstr"

	"github.com/tidemark-project/tidemark/internal/kube"
	"github.com/tidemark-project/tidemark/internal/kube/operator"
	"github.com/tidemark-project/tidemark/internal/report/nodepool"
	"github.com/tidemark-project/tidemark/recommender/labelname"
)

// This file describes the HorizontalPodAutoscaler of a workload to Tidemark's server, in labels of the workload's services. A service is
// one container of a workload, with all its replicas. The labels also say how few replicas the workload could have, given its
// PodDisruptionBudgets and its spread over zones.

// autoscaler is a HorizontalPodAutoscaler.
type autoscaler struct {
	kube.Autoscaler

	ref, target kube.Ref // the autoscaler itself, and the workload that it scales
}

// stripAutoscaler reduces a HorizontalPodAutoscaler to the fields that the source needs, so that its informer takes little memory.
func (c *Config) stripAutoscaler(o *autoscalingv2.HorizontalPodAutoscaler) *autoscaler {
	scaled := o.Spec.ScaleTargetRef
	target := c.ref(o, operator.KindOf(scaled.APIVersion, scaled.Kind), scaled.Name)
	return &autoscaler{Autoscaler: kube.ReadAutoscaler(o), ref: c.ref(o, "HorizontalPodAutoscaler", o.Name), target: target}
}

// autoscalersOfWorkload returns the autoscalers of a workload.
func (c *cluster) autoscalersOfWorkload(workload kube.Ref) (autoscalers []kube.Autoscaler) {
	for autoscalerRef := range c.autoscalersOf[workload] {
		autoscalers = append(autoscalers, c.autoscalers[autoscalerRef].Autoscaler)
	}
	return autoscalers
}

// autoscalerLabelsLocked returns the labels that describe the autoscalers of a workload's container. replicas are the workload's pods, and
// previous are the labels that the service was last reported with. Those labels stay while the watch of autoscalers is not current, which
// means that it lags or is forbidden.
func (s *source) autoscalerLabelsLocked(ref kube.Ref, replicas []*replica, container string, previous map[string]string) map[string]string {
	if s.stateLocked(ref.Namespace, autoscalersResource) != current {
		return kube.PreviousAutoscalerLabels(previous)
	}
	autoscalers := s.cluster.autoscalersOfWorkload(ref)
	// The labels have the details of only a single autoscaler, so the needed replicas do not matter if there are several. The previous
	// number stays until both the budgets and the placement of a pod (its labels and its spread) are known.
	if len(autoscalers) == 1 {
		autoscalers[0].NeededReplicas = int32(labelname.ReadAutoscaler(previous).NeededReplicas)
		if s.needs != nil && len(replicas) > 0 && replicas[0].placement != nil {
			autoscalers[0].NeededReplicas = s.needs.of(ref.Namespace, replicas[0].placement)
		}
	}
	return kube.AutoscalerLabels(autoscalers, container, previous)
}

// replicaNeeds are the facts that tell how few replicas a workload may have. They are read whenever the source sends the nodes
// to the server, every few minutes.
type replicaNeeds struct {
	zones   int32                   // how many zones the cluster's nodes are in
	budgets map[string][]budgetNeed // by namespace
}

// budgetNeed is the fewest replicas with which a PodDisruptionBudget allows an eviction.
type budgetNeed struct {
	selector labels.Selector
	replicas int32
}

// addBudget records the fewest replicas that are more than a budget's minAvailable, so that one pod can be evicted. For example, a
// minAvailable of 2 needs 3 replicas, and one of 75% needs 4.
func (n *replicaNeeds) addBudget(budget *policyv1.PodDisruptionBudget) {
	selector, err := metav1.LabelSelectorAsSelector(budget.Spec.Selector)
	if err != nil || budget.Spec.MinAvailable == nil {
		return // A maxUnavailable allows the same with any number of replicas.
	}
	// With a minAvailable of 100%, no number of replicas allows an eviction, so the search needs an end.
	const maxReplicas = 1000
	need := budgetNeed{selector, 1}
	for ; need.replicas < maxReplicas; need.replicas++ {
		available, err := intstr.GetScaledValueFromIntOrPercent(budget.Spec.MinAvailable, int(need.replicas), true)
		if err == nil && available < int(need.replicas) {
			break
		}
	}
	n.budgets[budget.Namespace] = append(n.budgets[budget.Namespace], need)
}

// of returns the fewest replicas that a workload may have, given one of its pods: one for each zone if the pods are spread over zones, and
// enough for each of their PodDisruptionBudgets to allow an eviction.
func (n *replicaNeeds) of(namespace string, pod *placement) int32 {
	needed := int32(1)
	if pod.spreadsOverZones {
		needed = max(needed, n.zones)
	}
	for _, budget := range n.budgets[namespace] {
		if budget.selector.Matches(pod.labelSet()) {
			needed = max(needed, budget.replicas)
		}
	}
	return needed
}

// noteNeeds completes the needs with the number of zones that the nodes are in, and stores them. If they have changed, the labels of the
// workloads with autoscalers are computed again. needs is nil if the budgets could not be read.
func (s *source) noteNeeds(needs *replicaNeeds, nodes []nodepool.Node) {
	if needs == nil {
		return
	}
	zones := map[string]bool{}
	for _, n := range nodes {
		zones[n.Zone] = true
	}
	delete(zones, "")
	needs.zones = int32(len(zones))
	s.mu.Lock()
	defer s.mu.Unlock()
	if !reflect.DeepEqual(s.needs, needs) {
		s.needs = needs
		for ref := range s.cluster.autoscalersOf {
			s.cluster.markChanged(ref)
		}
	}
}
