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

// Budget is an amount of a resource that the pods of a workload share with each other and with others: an entry of a ResourceQuota,
// or a node. Only the Ledger knows how much of it is free.
type Budget struct {
	Name     string // such as "ResourceQuota team"
	Resource pods.Resource

	id   budgetID
	hard int64

	// These are for a quota.
	scope   *corev1.ResourceQuotaSpec
	counted int64 // the usage in its status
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
				hard: r.AmountOf(hard), scope: &quota.Spec, counted: r.AmountOf(quota.Status.Used[key]),
			})
		}
	}
	return budgets
}

// Node returns the name of the budget's node. It is empty for a quota.
func (b *Budget) Node() string { return b.id.node }

// Place returns where CPU that is lent takes room of the budget.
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

func (b *Budget) covers(pod *pods.Replica) bool {
	return b.id.node == "" || b.id.node == pod.Spec.NodeName
}

// in returns what the budget counts of an amount: its request or its limit.
func (b *Budget) in(amount pods.Amount) int64 {
	if b.id.countsLimits() {
		return amount.Limit
	}
	return amount.Request
}

// of returns what the budget counts of a size.
func (b *Budget) of(size pods.Size) int64 { return b.in(size[b.Resource]) }

// usage returns what a pod takes of the budget if its container has an amount.
func (b *Budget) usage(pod *pods.Replica, amount pods.Amount) int64 {
	return b.in(pod.Total(b.Resource, amount))
}

// growth returns how much more of the budget some replicas take if they have what they want, and those that gets selects at least an
// amount. If gets is nil, it selects all.
func (b *Budget) growth(replicas []*pods.Replica, amount pods.Amount, gets func(*pods.Replica) bool) (more int64) {
	for _, pod := range replicas {
		if !b.covers(pod) {
			continue
		}
		planned := b.usage(pod, pod.Wanted[b.Resource])
		if gets == nil || gets(pod) {
			planned = max(planned, b.usage(pod, amount))
		}
		// A pod that has just been lowered counts with what it had until its kubelet has made that change.
		counted := max(b.usage(pod, pod.Size[b.Resource]), b.usage(pod, pod.Granted[b.Resource]))
		more += max(0, planned-counted)
	}
	return more
}

// isInScope reports whether a quota counts a pod that has requests. A scope that is not known counts it.
func isInScope(quota *corev1.ResourceQuotaSpec, pod class) bool {
	selectors := slices.Clone(cmp.Or(quota.ScopeSelector, &corev1.ScopeSelector{}).MatchExpressions)
	for _, scope := range quota.Scopes {
		selectors = append(selectors, corev1.ScopedResourceSelectorRequirement{ScopeName: scope, Operator: corev1.ScopeSelectorOpExists})
	}
	return !slices.ContainsFunc(selectors, func(s corev1.ScopedResourceSelectorRequirement) bool {
		switch s.ScopeName {
		case corev1.ResourceQuotaScopeTerminating, corev1.ResourceQuotaScopeNotTerminating:
			return pod.hasDeadline != (s.ScopeName == corev1.ResourceQuotaScopeTerminating)
		case corev1.ResourceQuotaScopePriorityClass:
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
