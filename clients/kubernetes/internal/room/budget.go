package room

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	corev1 "k8s.io/api/core/v1"

	"github.com/tidemark-project/tidemark/clients/kubernetes/internal/pods"
)

// budgetID identifies a budget in the whole cluster.
type budgetID struct {
	node             string // empty for a quota
	namespace, quota string // empty for a node
	key              string // such as "limits.memory"
}

func (id budgetID) countsLimits() bool { return strings.HasPrefix(id.key, "limits.") }

// Budget is an amount of CPU or memory that several pods share: an entry of a ResourceQuota, such as limits.memory, or what a node can
// allocate. It has the total and the rules for counting pods. How much of it is free is computed by the Ledger, which adds up all pods.
type Budget struct {
	Name     string // such as "ResourceQuota team"
	Resource pods.Resource

	id   budgetID
	hard int64 // the total, in millicores or bytes

	// These fields are set only for a quota.
	scope         *corev1.ResourceQuotaSpec // for its scopes, which say which pods the quota counts
	reportedUsage int64                     // the usage in the quota's status
}

func budgetOfNode(node *corev1.Node, r pods.Resource) *Budget {
	return &Budget{
		Name: "node " + node.Name, Resource: r, id: budgetID{node: node.Name, key: "allocatable " + r.String()}, hard: r.In(node.Status.Allocatable),
	}
}

// budgetsOfQuota returns a budget for each entry of a quota that is about a resource.
func budgetsOfQuota(quota *corev1.ResourceQuota, r pods.Resource) (budgets []*Budget) {
	for _, key := range []corev1.ResourceName{r.Name(), "requests." + r.Name(), "limits." + r.Name()} {
		if hard, ok := quota.Spec.Hard[key]; ok {
			budgets = append(budgets, &Budget{
				Name: "ResourceQuota " + quota.Name, Resource: r, id: budgetID{namespace: quota.Namespace, quota: quota.Name, key: string(key)},
				hard: r.AmountOf(hard), scope: &quota.Spec, reportedUsage: r.AmountOf(quota.Status.Used[key]),
			})
		}
	}
	return budgets
}

// Node returns the name of the budget's node. It is empty for a quota.
func (b *Budget) Node() string { return b.id.node }

// Place returns the budget's node, or its namespace for a quota, as the key under which the agent records that no temporary CPU may be
// given out there.
func (b *Budget) Place() Place {
	return Place{Node: b.id.node, Namespace: b.id.namespace, IsOfLimits: b.id.countsLimits()}
}

// Capacity describes the whole budget, such as "4Gi of limits.memory".
func (b *Budget) Capacity() string {
	whole := pods.Size{}.With(b.Resource, pods.Amount{Request: b.hard}).InWholeMebibytes()
	return fmt.Sprintf("%s of %s", b.Resource.Quantity(whole[b.Resource].Request), b.id.key)
}

// IsTooSmallFor reports whether a pod alone would exceed the budget if its container had an amount.
func (b *Budget) IsTooSmallFor(pod *pods.Replica, amount pods.Amount) bool {
	return b.usage(pod, amount) > b.hard
}

func (b *Budget) isQuota() bool { return b.scope != nil }

// covers reports whether a replica takes from the budget: every replica does from a quota, and from a node only those that run on it.
func (b *Budget) covers(pod *pods.Replica) bool {
	return b.id.node == "" || b.id.node == pod.Spec.NodeName
}

// countAmount returns the part of an amount that the budget counts: its request or its limit.
func (b *Budget) countAmount(amount pods.Amount) int64 {
	if b.id.countsLimits() {
		return amount.Limit
	}
	return amount.Request
}

// countSize is countAmount for the budget's resource in a size.
func (b *Budget) countSize(size pods.Size) int64 { return b.countAmount(size[b.Resource]) }

// usage returns what a whole pod takes of the budget if the container that the agent is sizing has an amount.
func (b *Budget) usage(pod *pods.Replica, amount pods.Amount) int64 {
	return b.countAmount(pod.Total(b.Resource, amount))
}

// extraUsage returns how much more of the budget some replicas would take after a change. Each replica counts with its Wanted size, which
// the agent is about to give it. Those that isRaised selects count with at least the given amount. A nil isRaised selects all.
func (b *Budget) extraUsage(replicas []*pods.Replica, amount pods.Amount, isRaised func(*pods.Replica) bool) (more int64) {
	for _, pod := range replicas {
		if !b.covers(pod) {
			continue
		}
		future := b.usage(pod, pod.Wanted[b.Resource])
		if isRaised == nil || isRaised(pod) {
			future = max(future, b.usage(pod, amount))
		}
		// A pod that has just been lowered counts with its earlier size until its kubelet has made the change.
		counted := max(b.usage(pod, pod.Size[b.Resource]), b.usage(pod, pod.Granted[b.Resource]))
		more += max(0, future-counted)
	}
	return more
}

// isInScope reports whether a quota's scopes select a pod that has requests, and so is not BestEffort. The class has the pod's properties
// that scopes look at. A scope that this function does not know selects the pod.
func isInScope(quota *corev1.ResourceQuotaSpec, pod class) bool {
	selectors := slices.Clone(cmp.Or(quota.ScopeSelector, &corev1.ScopeSelector{}).MatchExpressions)
	for _, scope := range quota.Scopes {
		selectors = append(selectors, corev1.ScopedResourceSelectorRequirement{ScopeName: scope, Operator: corev1.ScopeSelectorOpExists})
	}
	// The function literal reports whether a selector excludes the pod.
	return !slices.ContainsFunc(selectors, func(s corev1.ScopedResourceSelectorRequirement) bool {
		switch s.ScopeName {
		case corev1.ResourceQuotaScopeTerminating, corev1.ResourceQuotaScopeNotTerminating:
			return pod.hasDeadline != (s.ScopeName == corev1.ResourceQuotaScopeTerminating)
		case corev1.ResourceQuotaScopePriorityClass:
			// In and NotIn list classes, while Exists and DoesNotExist ask for any class. In and Exists exclude a pod that does not match,
			// and the other two exclude a pod that does.
			hasClass := slices.Contains(s.Values, pod.priorityClass)
			if len(s.Values) == 0 {
				hasClass = pod.priorityClass != ""
			}
			return hasClass != (s.Operator == corev1.ScopeSelectorOpIn || s.Operator == corev1.ScopeSelectorOpExists)
		default:
			return s.ScopeName == corev1.ResourceQuotaScopeCrossNamespacePodAffinity && !pod.hasAffinity
		}
	})
}
