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

// This file describes the HorizontalPodAutoscaler of a workload to the server, in labels of the workload's services. The labels also say
// how few replicas the workload could have, given its PodDisruptionBudgets and its spread over zones.

// autoscaler is a HorizontalPodAutoscaler.
type autoscaler struct {
	kube.Autoscaler

	ref, target kube.Ref
}

func (c *Config) stripAutoscaler(o *autoscalingv2.HorizontalPodAutoscaler) *autoscaler {
	scaled := o.Spec.ScaleTargetRef
	target := c.ref(o, operator.KindOf(scaled.APIVersion, scaled.Kind), scaled.Name)
	return &autoscaler{Autoscaler: kube.ReadAutoscaler(o), ref: c.ref(o, "HorizontalPodAutoscaler", o.Name), target: target}
}

// autoscalersOfWorkload returns the autoscalers of a workload.
func (c *cluster) autoscalersOfWorkload(ref kube.Ref) (autoscalers []kube.Autoscaler) {
	for own := range c.autoscalersOf[ref] {
		autoscalers = append(autoscalers, c.autoscalers[own].Autoscaler)
	}
	return autoscalers
}

// autoscalerLabelsLocked returns the labels that describe the autoscalers of a workload's container. While the watch of autoscalers is not
// up to date, the previous labels stay.
func (s *source) autoscalerLabelsLocked(ref kube.Ref, replicas []*replica, container string, previous map[string]string) map[string]string {
	if s.stateLocked(ref.Namespace, autoscalersResource) != current {
		return kube.PreviousAutoscalerLabels(previous)
	}
	autoscalers := s.cluster.autoscalersOfWorkload(ref)
	if len(autoscalers) == 1 {
		autoscalers[0].NeededReplicas = int32(labelname.ReadAutoscaler(previous).NeededReplicas)
		if s.needs != nil && len(replicas) > 0 && replicas[0].placement != nil {
			autoscalers[0].NeededReplicas = s.needs.of(ref.Namespace, replicas[0].placement)
		}
	}
	return kube.AutoscalerLabels(autoscalers, container, previous)
}

// replicaNeeds are the facts that tell how few replicas a workload may have. They are read with each report of the nodes.
type replicaNeeds struct {
	zones   int32
	budgets map[string][]budgetNeed // by namespace
}

// budgetNeed is the fewest replicas with which a PodDisruptionBudget allows an eviction.
type budgetNeed struct {
	selector labels.Selector
	replicas int32
}

func (n *replicaNeeds) addBudget(budget *policyv1.PodDisruptionBudget) {
	selector, err := metav1.LabelSelectorAsSelector(budget.Spec.Selector)
	if err != nil || budget.Spec.MinAvailable == nil {
		return // A maxUnavailable allows the same with any number of replicas.
	}
	const most = 1000 // 100 % is never satisfied.
	need := budgetNeed{selector, 1}
	for ; need.replicas < most; need.replicas++ {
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
