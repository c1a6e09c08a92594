package room

import (
	"cmp"
	"slices"
	"strings"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/tidemark-project/tidemark/clients/agent/kubernetes/internal/pods"
)

// budgetID identifies a budget in the whole cluster.
type budgetID struct {
	Node             string // empty for a quota
	namespace, quota string // empty for a node
	Key              string // such as "limits.memory"
}

func (id budgetID) countsLimits() bool { return strings.HasPrefix(id.Key, "limits.") }

// Budget is an amount of a resource that the pods of a workload share with each other and with others: an entry of a ResourceQuota,
// or a node.
type Budget struct {
	ID         budgetID
	Name       string // such as "ResourceQuota team"
	Resource   pods.Resource
	Hard, Free int64

	IsVacant bool                      // the node waits for its pod of a DaemonSet
	scope    *corev1.ResourceQuotaSpec // of a quota
	Counted  time.Time                 // when the usage of a quota last changed; zero if that is unknown
}

// BudgetOfNode returns the budget of a node that has no pods.
func BudgetOfNode(node *corev1.Node, r pods.Resource) *Budget {
	hard := r.In(node.Status.Allocatable)
	return &Budget{ID: budgetID{Node: node.Name, Key: "allocatable " + r.String()}, Name: "node " + node.Name, Resource: r, Hard: hard, Free: hard}
}

// BudgetsOfQuota returns a budget for each entry of a quota that is about a resource.
func BudgetsOfQuota(quota *corev1.ResourceQuota, r pods.Resource) (budgets []*Budget) {
	for _, key := range []corev1.ResourceName{r.Name(), "requests." + r.Name(), "limits." + r.Name()} {
		if hard, ok := quota.Spec.Hard[key]; ok {
			budgets = append(budgets, &Budget{
				ID: budgetID{namespace: quota.Namespace, quota: quota.Name, Key: string(key)}, Name: "ResourceQuota " + quota.Name, Resource: r,
				Hard: r.AmountOf(hard), Free: r.AmountOf(hard) - r.AmountOf(quota.Status.Used[key]), scope: &quota.Spec, Counted: lastCounted(quota),
			})
		}
	}
	return budgets
}

// LimitsCPU reports whether a quota has an entry for CPU.
func LimitsCPU(quota corev1.ResourceQuota) bool { return len(BudgetsOfQuota(&quota, pods.CPU)) > 0 }

// lastCounted returns when the status of a quota was last written, or zero if it does not say.
func lastCounted(quota *corev1.ResourceQuota) (last time.Time) {
	for _, entry := range quota.ManagedFields {
		if entry.Subresource != "status" || entry.Time == nil {
			continue
		}
		if entry.Time.After(last) {
			last = entry.Time.Time
		}
	}
	return last
}

func (b *Budget) IsQuota() bool { return b.ID.Node == "" }

func (b *Budget) Covers(pod *pods.Replica) bool { return b.IsQuota() || b.ID.Node == pod.Spec.NodeName }

// in returns what the budget counts of an amount: its request or its limit.
func (b *Budget) in(amount pods.Amount) int64 {
	if b.ID.countsLimits() {
		return amount.Limit
	}
	return amount.Request
}

// of returns what the budget counts of a size.
func (b *Budget) of(size pods.Size) int64 { return b.in(size[b.Resource]) }

// Usage returns what a pod takes of the budget if its container has an amount.
func (b *Budget) Usage(pod *pods.Replica, amount pods.Amount) int64 {
	return b.in(pod.Total(b.Resource, amount))
}

// IsInScope reports whether a quota counts a pod that has requests. A scope that is not known counts it.
func IsInScope(quota *corev1.ResourceQuotaSpec, pod Class) bool {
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
