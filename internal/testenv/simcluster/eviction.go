package simcluster

import (
	"errors"
	"fmt"
	"slices"
	"time"

	corev1 "k8s.io/api/core/v1"
	policyv1 "k8s.io/api/policy/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/labels"
	"k8s.io/apimachinery/pkg/util/intstr"
)

// stopTime is how long a pod takes to terminate, unless it sets terminationGracePeriodSeconds.
const stopTime = 2 * time.Second

// Evict removes a pod unless a PodDisruptionBudget forbids it. The pod's UID and resource version are preconditions, if it has them.
func (c *Cluster) Evict(w Writer, pod *corev1.Pod) error {
	for _, webhook := range c.Webhooks {
		if webhook.SeeEviction != nil {
			webhook.SeeEviction(pod)
		}
	}
	stored := Latest(c, pod)
	if stored == nil {
		return apierrors.NewNotFound(corev1.Resource("pods"), pod.Name)
	}
	isOtherPod := pod.UID != "" && pod.UID != stored.UID
	hasChanged := pod.ResourceVersion != "" && pod.ResourceVersion != stored.ResourceVersion
	if isOtherPod || hasChanged {
		return apierrors.NewConflict(corev1.Resource("pods"), pod.Name, errChanged)
	}
	if err := c.CheckBudgets(stored); err != nil || w.DryRun {
		return err
	}
	c.terminate(stored, Record{Kind: Evicted, Actor: w.Manager, Text: w.Manager + " evicts the pod " + pod.Name})
	return nil
}

// CheckBudgets returns the error with which the eviction of a pod would be refused, or nil.
func (c *Cluster) CheckBudgets(pod *corev1.Pod) error {
	budgets := slices.DeleteFunc(List[*policyv1.PodDisruptionBudget](c, pod.Namespace), func(budget *policyv1.PodDisruptionBudget) bool {
		return !selects(budget.Spec.Selector, pod)
	})
	switch {
	case len(budgets) == 0, pod.Status.Phase == corev1.PodPending, pod.DeletionTimestamp != nil:
		return nil
	case len(budgets) > 1:
		return apierrors.NewInternalError(errors.New("this pod has more than one PodDisruptionBudget, which the eviction subresource does not support"))
	}
	status, policy := c.statusOfBudget(budgets[0]), budgets[0].Spec.UnhealthyPodEvictionPolicy
	letsUnreadyPodsGo := status.CurrentHealthy >= status.DesiredHealthy && status.DesiredHealthy > 0
	if policy != nil && *policy == policyv1.AlwaysAllow {
		letsUnreadyPodsGo = true
	}
	if status.DisruptionsAllowed > 0 || (!IsServing(pod) && letsUnreadyPodsGo) {
		return nil
	}
	return apierrors.NewTooManyRequests("Cannot evict pod as it would violate the pod's disruption budget.", 0)
}

func selects(selector *metav1.LabelSelector, pod *corev1.Pod) bool {
	parsed, err := metav1.LabelSelectorAsSelector(selector)
	return err == nil && parsed.Matches(labels.Set(pod.Labels))
}

func (c *Cluster) statusOfBudget(budget *policyv1.PodDisruptionBudget) policyv1.PodDisruptionBudgetStatus {
	status := policyv1.PodDisruptionBudgetStatus{ObservedGeneration: budget.Generation}
	var counted []Object
	for _, pod := range List[*corev1.Pod](c, budget.Namespace) {
		if !selects(budget.Spec.Selector, pod) {
			continue
		}
		if IsServing(pod) {
			status.CurrentHealthy++
		}
		if workload := c.WorkloadOf(pod); workload != nil && !slices.Contains(counted, workload) {
			counted = append(counted, workload)
			status.ExpectedPods += ReplicasOf(workload)
		}
	}
	if most := budget.Spec.MaxUnavailable; most != nil {
		status.DesiredHealthy = max(0, status.ExpectedPods-roundedUp(most, status.ExpectedPods))
	} else {
		status.DesiredHealthy = roundedUp(budget.Spec.MinAvailable, status.ExpectedPods)
	}
	status.DisruptionsAllowed = max(0, status.CurrentHealthy-status.DesiredHealthy)
	return status
}

// roundedUp returns a number, or a share of a total. It returns 0 if that is neither.
func roundedUp(value *intstr.IntOrString, total int32) int32 {
	scaled, _ := intstr.GetScaledValueFromIntOrPercent(value, int(total), true)
	return int32(scaled)
}

func (c *Cluster) syncBudgets() {
	for _, budget := range List[*policyv1.PodDisruptionBudget](c, "") {
		setStatus(c, budget, c.statusOfBudget(budget), func(budget *policyv1.PodDisruptionBudget) *policyv1.PodDisruptionBudgetStatus {
			return &budget.Status
		})
	}
}

// terminate begins the end of a pod, and records why. One without a node is gone at once.
func (c *Cluster) terminate(pod *corev1.Pod, why Record) {
	if pod.DeletionTimestamp != nil {
		return
	}
	why.Pod = pod
	c.record(why)
	length := stopTime
	if seconds := pod.Spec.TerminationGracePeriodSeconds; seconds != nil {
		length = time.Duration(*seconds) * time.Second
	}
	if pod.Spec.NodeName == "" || length == 0 {
		c.removePod(pod)
		return
	}
	modify(c, pod, func(pod *corev1.Pod) { pod.DeletionTimestamp = new(metav1.NewTime(c.now.Add(length))) })
}

func (c *Cluster) removePod(pod *corev1.Pod) {
	delete(c.sandboxes, pod.UID)
	c.store.remove(pod)
}

// drain is a node whose pods are being evicted.
type drain struct {
	node, actor string
	removesNode bool
}

// Cordon keeps new pods off a node.
func (c *Cluster) Cordon(node *corev1.Node) {
	modify(c, node, func(node *corev1.Node) { node.Spec.Unschedulable = true })
}

// Uncordon lets a node take pods again, and ends its drain.
func (c *Cluster) Uncordon(node *corev1.Node) {
	c.drains = slices.DeleteFunc(c.drains, func(d drain) bool { return d.node == node.Name })
	modify(c, node, func(node *corev1.Node) { node.Spec.Unschedulable = false })
}

// Drain cordons a node, and evicts its pods as soon as their budgets allow, as `kubectl drain` does.
func (c *Cluster) Drain(actor string, node *corev1.Node) {
	c.Cordon(node)
	c.drains = append(c.drains, drain{node: node.Name, actor: actor})
}

func (c *Cluster) syncDrains() {
	for _, d := range slices.Clone(c.drains) {
		pods := c.movablePodsOn(d.node)
		for _, pod := range pods {
			_ = c.Evict(Writer{Manager: d.actor}, pod) // The next step tries again.
		}
		if len(pods) > 0 {
			continue
		}
		c.drains = slices.DeleteFunc(c.drains, func(other drain) bool { return other == d })
		if node := Get[*corev1.Node](c, "", d.node); node != nil && d.removesNode {
			c.LoseNode(node)
			c.Narrate("%s removes the node %s", d.actor, d.node)
		}
	}
}

// movablePodsOn returns the pods of a node, except those of DaemonSets.
func (c *Cluster) movablePodsOn(node string) []*corev1.Pod {
	return slices.DeleteFunc(c.Pods(), func(pod *corev1.Pod) bool {
		owner := metav1.GetControllerOfNoCopy(pod)
		return pod.Spec.NodeName != node || (owner != nil && owner.Kind == "DaemonSet")
	})
}

// LoseNode removes a node with its pods at once, as when a spot instance is taken away. Its local volumes stay bound to it.
func (c *Cluster) LoseNode(node *corev1.Node) {
	for _, pod := range c.Pods() {
		if pod.Spec.NodeName == node.Name {
			c.record(Record{Kind: Deleted, Pod: pod, Text: fmt.Sprintf("the pod %s goes with its node", pod.Name)})
			c.removePod(pod)
		}
	}
	c.store.remove(node)
}
