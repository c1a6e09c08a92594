package kubernetes

import (
	"context"
	"strings"

	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/labels"
	podresource "k8s.io/component-helpers/resource"
	scheduling "k8s.io/component-helpers/scheduling/corev1"
	"k8s.io/component-helpers/scheduling/corev1/nodeaffinity"
	"k8s.io/klog/v2"
)

// checkSuccessor returns an error if a number of pods cannot be replaced by ones with the resources. LimitRanges and
// ResourceQuotas judge only pods, so the API server would refuse a successor only after its predecessor is gone. A check that the
// agent has no permission for passes.
func (c *change) checkSuccessor(ctx context.Context, gets corev1.ResourceRequirements, count int64) error {
	pod := &corev1.Pod{Spec: c.workload.template.Spec}
	if len(c.pods) > 0 {
		pod = &c.pods[0] // with sidecars that were injected
	}
	successor := pod.DeepCopy()
	c.containerOf(successor).Resources = gets
	if err := c.checkNodes(ctx, successor); err != nil {
		return err
	}
	if err := c.checkLimitRanges(ctx, successor); err != nil {
		return err
	}
	return c.checkQuotas(ctx, totalOf(pod), totalOf(successor), count)
}

func totalOf(pod *corev1.Pod) corev1.ResourceRequirements {
	var options podresource.PodResourcesOptions
	return corev1.ResourceRequirements{Requests: podresource.PodRequests(pod, options), Limits: podresource.PodLimits(pod, options)}
}

func (c *change) checkLimitRanges(ctx context.Context, pod *corev1.Pod) error {
	ranges, err := c.Client.CoreV1().LimitRanges(c.workload.Namespace).List(ctx, metav1.ListOptions{})
	if apierrors.IsForbidden(err) {
		return nil
	}
	if err != nil {
		return err
	}
	for _, limitRange := range ranges.Items {
		for _, item := range limitRange.Spec.Limits {
			gets := c.resourcesOf(pod)
			if item.Type == corev1.LimitTypePod {
				gets = totalOf(pod)
			}
			for _, name := range sizes {
				if violation := violationOf(item, gets, name); violation != "" {
					return refuse("the LimitRange %s would refuse its new pods: %s is %s", limitRange.Name, name, violation)
				}
			}
		}
	}
	return nil
}

// violationOf says how a resource violates a LimitRange, or nothing.
func violationOf(item corev1.LimitRangeItem, gets corev1.ResourceRequirements, name corev1.ResourceName) string {
	request := requestOf(gets, name)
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
func (c *change) checkQuotas(ctx context.Context, from, to corev1.ResourceRequirements, count int64) error {
	quotas, err := c.Client.CoreV1().ResourceQuotas(c.workload.Namespace).List(ctx, metav1.ListOptions{})
	if apierrors.IsForbidden(err) {
		return nil
	}
	if err != nil {
		return err
	}
	for _, quota := range quotas.Items {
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

// checkNodes returns an error if no node that takes the pod is large enough for it.
func (c *change) checkNodes(ctx context.Context, pod *corev1.Pod) error {
	needs := totalOf(pod).Requests
	nodes, err := c.Client.CoreV1().Nodes().List(ctx, metav1.ListOptions{
		LabelSelector: labels.SelectorFromSet(pod.Spec.NodeSelector).String(), ResourceVersion: "0",
	})
	if apierrors.IsForbidden(err) {
		c.Logger.WarnContext(ctx, "cannot check whether a node is large enough", "error", err)
		return nil
	}
	if err != nil {
		return err
	}
	affinity := nodeaffinity.GetRequiredNodeAffinity(pod)
	isLasting := func(taint *corev1.Taint) bool { // others say that a node is not ready, or cordoned
		return taint.Effect != corev1.TaintEffectPreferNoSchedule && !strings.HasPrefix(taint.Key, "node.kubernetes.io/")
	}
	var largest *corev1.Node
	for i := range nodes.Items {
		node := &nodes.Items[i]
		_, isTainted := scheduling.FindMatchingUntoleratedTaint(klog.FromContext(ctx), node.Spec.Taints, pod.Spec.Tolerations, isLasting, true)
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
