package plan

import (
	"cmp"
	"strings"

	corev1 "k8s.io/api/core/v1"
	policyv1 "k8s.io/api/policy/v1"
	podresource "k8s.io/component-helpers/resource"
	scheduling "k8s.io/component-helpers/scheduling/corev1"
	"k8s.io/component-helpers/scheduling/corev1/nodeaffinity"
	"k8s.io/klog/v2"

	"github.com/tidemark-project/tidemark/internal/kube"
)

// Constraints is what the agent reads only when it may have to write. What it has no permission for is empty.
type Constraints struct {
	Horizontal []kube.Autoscaler // of the workload
	Vertical   *kube.Autoscaler  // one that resizes its pods, or nil

	LimitRanges []corev1.LimitRange
	Quotas      []corev1.ResourceQuota
	Nodes       []corev1.Node // nil if they are unknown

	DisruptionBudgets    []policyv1.PodDisruptionBudget
	DisruptionBudgetsErr error // why they are unknown

	Siblings []*Workload // the other workloads of its custom resource
	Members  []Service   // the other services whose size its field sets; see SharedContainers
}

// checkSuccessor refuses if a number of pods cannot be replaced by ones with a size. LimitRanges and ResourceQuotas judge only
// pods, so the API server would refuse a successor only after its predecessor is gone.
func (p *planner) checkSuccessor(gets Size, count int32) *Action {
	pod := &corev1.Pod{Spec: p.Workload.Template.Spec}
	if len(p.pods) > 0 {
		pod = p.pods[0].Pod // with sidecars that were injected
	}
	successor := pod.DeepCopy()
	FindContainer(&successor.Spec, p.Container).Resources = gets.requirements()
	return cmp.Or(p.checkNodes(successor), p.checkLimitRanges(successor), p.checkQuotas(totalOf(pod), totalOf(successor), int64(count)))
}

// checkFirstPod refuses if the workload could not wake with another size.
func (p *planner) checkFirstPod(has, gets Size) *Action {
	pod := &corev1.Pod{Spec: *p.Workload.Template.Spec.DeepCopy()}
	FindContainer(&pod.Spec, p.Container).Resources = gets.requirements()
	if !has.isBelow(gets) {
		return p.checkLimitRanges(pod)
	}
	return cmp.Or(p.checkLimitRanges(pod), p.checkNodes(pod), p.checkQuotas(corev1.ResourceRequirements{}, totalOf(pod), 1))
}

func totalOf(pod *corev1.Pod) corev1.ResourceRequirements {
	var options podresource.PodResourcesOptions
	return corev1.ResourceRequirements{Requests: podresource.PodRequests(pod, options), Limits: podresource.PodLimits(pod, options)}
}

func (p *planner) checkLimitRanges(pod *corev1.Pod) *Action {
	for _, limitRange := range p.constraints().LimitRanges {
		for _, item := range limitRange.Spec.Limits {
			gets := FindContainer(&pod.Spec, p.Container).Resources
			if item.Type == corev1.LimitTypePod {
				gets = totalOf(pod)
			}
			for _, r := range resources {
				if violation := violationOf(item, gets, r); violation != "" {
					return refuse("the LimitRange %s would refuse its new pods: %s is %s", limitRange.Name, r, violation)
				}
			}
		}
	}
	return nil
}

// violationOf says how a resource violates a LimitRange, or nothing.
func violationOf(item corev1.LimitRangeItem, gets corev1.ResourceRequirements, r Resource) string {
	name, request := r.name(), *r.quantity(SizeOf(gets)[r].Request)
	if request.IsZero() {
		request = item.DefaultRequest[name]
	}
	limit, ok := gets.Limits[name]
	if !ok {
		limit = item.Default[name]
	}
	switch least, most, ratio := item.Min[name], item.Max[name], item.MaxLimitRequestRatio[name]; {
	case request.Cmp(least) < 0:
		return "below the minimum of " + least.String()
	case !most.IsZero() && (request.Cmp(most) > 0 || limit.Cmp(most) > 0):
		return "above the maximum of " + most.String()
	case item.Type == corev1.LimitTypeContainer && !limit.IsZero() && request.Cmp(limit) > 0:
		return "above the default limit of " + limit.String()
	case !ratio.IsZero() && limit.AsApproximateFloat64() > request.AsApproximateFloat64()*ratio.AsApproximateFloat64():
		return "limited to more than " + ratio.String() + " times the request"
	default:
		return ""
	}
}

// checkQuotas leaves out quotas with scopes, which may not apply to the pods.
func (p *planner) checkQuotas(from, to corev1.ResourceRequirements, count int64) *Action {
	for _, quota := range p.constraints().Quotas {
		if len(quota.Spec.Scopes) > 0 || quota.Spec.ScopeSelector != nil {
			continue
		}
		for key, hard := range quota.Spec.Hard {
			before, after := from.Requests, to.Requests
			name, isLimit := strings.CutPrefix(strings.TrimPrefix(string(key), "requests."), "limits.")
			if isLimit {
				before, after = from.Limits, to.Limits
			}
			needs, ok := after[corev1.ResourceName(name)]
			needs = needs.DeepCopy()
			needs.Sub(before[corev1.ResourceName(name)])
			needs.Mul(count)
			needs.Add(quota.Status.Used[key])
			if ok && needs.Cmp(hard) > 0 {
				return refuse("the ResourceQuota %s would refuse its new pods: %s would be %s of %s", quota.Name, key, &needs, &hard)
			}
		}
	}
	return nil
}

// checkNodes refuses if no node that takes the pod is large enough for it.
func (p *planner) checkNodes(pod *corev1.Pod) *Action {
	needs, nodes := totalOf(pod).Requests, p.constraints().Nodes
	if nodes == nil {
		return nil
	}
	affinity := nodeaffinity.GetRequiredNodeAffinity(pod)
	isLasting := func(taint *corev1.Taint) bool { // others say that a node is not ready, or cordoned
		return taint.Effect != corev1.TaintEffectPreferNoSchedule && !strings.HasPrefix(taint.Key, "node.kubernetes.io/")
	}
	var largest *corev1.Node
	for i := range nodes {
		node := &nodes[i]
		_, isTainted := scheduling.FindMatchingUntoleratedTaint(klog.Background(), node.Spec.Taints, pod.Spec.Tolerations, isLasting, true)
		if isWanted, err := affinity.Match(node); isTainted || err == nil && !isWanted {
			continue
		}
		if node.Status.Allocatable.Cpu().Cmp(*needs.Cpu()) >= 0 && node.Status.Allocatable.Memory().Cmp(*needs.Memory()) >= 0 {
			return nil
		}
		if largest == nil || isLarger(node, largest) {
			largest = node
		}
	}
	if largest == nil {
		return refuse("it needs %s CPU and %s memory, but there is no node for it", needs.Cpu(), needs.Memory())
	}
	return refuse("it needs %s CPU and %s memory, but no suitable node has that much: the largest, %s, has %s and %s", needs.Cpu(), needs.Memory(),
		largest.Name, largest.Status.Allocatable.Cpu(), largest.Status.Allocatable.Memory())
}

// isLarger compares nodes by memory, and then by CPU.
func isLarger(a, b *corev1.Node) bool {
	order := a.Status.Allocatable.Memory().Cmp(*b.Status.Allocatable.Memory())
	return order > 0 || order == 0 && a.Status.Allocatable.Cpu().Cmp(*b.Status.Allocatable.Cpu()) > 0
}
