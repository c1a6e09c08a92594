package plan

import (
	"cmp"
	"slices"
	"strings"
	"time"

	corev1 "k8s.io/api/core/v1"
	podresource "k8s.io/component-helpers/resource"
)

// budgetID identifies a budget in the whole cluster.
type budgetID struct {
	node             string // empty for a quota
	namespace, quota string // empty for a node
	key              string // such as "limits.memory"
}

func (id budgetID) countsLimits() bool { return strings.HasPrefix(id.key, "limits.") }

// budget is an amount of a resource that the pods of a workload share with each other and with others: an entry of a ResourceQuota,
// or a node.
type budget struct {
	id         budgetID
	name       string // such as "ResourceQuota team"
	resource   Resource
	hard, free int64

	isVacant bool                      // the node waits for its pod of a DaemonSet
	scope    *corev1.ResourceQuotaSpec // of a quota
	counted  time.Time                 // when the usage of a quota last changed; zero if that is unknown
}

// budgetsOfQuota returns a budget for each entry of a quota that is about a resource.
func budgetsOfQuota(quota *corev1.ResourceQuota, r Resource) (budgets []*budget) {
	for _, key := range []corev1.ResourceName{r.name(), "requests." + r.name(), "limits." + r.name()} {
		if hard, ok := quota.Spec.Hard[key]; ok {
			budgets = append(budgets, &budget{
				id: budgetID{namespace: quota.Namespace, quota: quota.Name, key: string(key)}, name: "ResourceQuota " + quota.Name, resource: r,
				hard: r.amountOf(hard), free: r.amountOf(hard) - r.amountOf(quota.Status.Used[key]), scope: &quota.Spec, counted: lastCounted(quota),
			})
		}
	}
	return budgets
}

// LimitsCPU reports whether a quota has an entry for CPU.
func LimitsCPU(quota corev1.ResourceQuota) bool { return len(budgetsOfQuota(&quota, CPU)) > 0 }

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

func (b *budget) isQuota() bool { return b.id.node == "" }

func (b *budget) covers(pod *replica) bool { return b.isQuota() || b.id.node == pod.Spec.NodeName }

// in returns what the budget counts of an amount: its request or its limit.
func (b *budget) in(amount Amount) int64 {
	if b.id.countsLimits() {
		return amount.Limit
	}
	return amount.Request
}

// of returns what the budget counts of a size.
func (b *budget) of(size Size) int64 { return b.in(size[b.resource]) }

// usage returns what a pod takes of the budget if its container has an amount.
func (b *budget) usage(pod *replica, amount Amount) int64 { return b.in(pod.total(b.resource, amount)) }

// growth returns how much more of the budget some pods take if they have what they want, and some of them at least an amount.
func (b *budget) growth(pods []*replica, amount Amount, gets func(*replica) bool) (more int64) {
	for _, pod := range pods {
		if !b.covers(pod) {
			continue
		}
		planned := b.usage(pod, pod.wanted[b.resource])
		if gets(pod) {
			planned = max(planned, b.usage(pod, amount))
		}
		more += max(0, planned-b.usage(pod, pod.size[b.resource]))
	}
	return more
}

func anyPod(*replica) bool { return true }

func (b *budget) refuse() *Action {
	action := constrain(b.name, "the %s has %s of %s, which is not enough for all of its pods", b.name, b.resource.quantity(b.hard), b.id.key)
	action.budget, action.lacksRoom, action.fullNode = b, true, b.id.node
	return action
}

// budgetsOf returns the quotas of a resource that apply to the workload's pods, and then the nodes that those run on or, for a
// DaemonSet, are about to. Room that is kept for a claim of a better rank does not count as free.
func (p *planner) budgetsOf(r Resource) []*budget {
	if p.budgets[r] != nil {
		return p.budgets[r]
	}
	budgets, quotas := []*budget{}, p.constraints().Quotas
	for i := range quotas {
		if isInScope(&quotas[i].Spec, classOf(p.model().Pod)) {
			budgets = append(budgets, budgetsOfQuota(&quotas[i], r)...)
		}
	}
	budgets = append(budgets, p.nodeBudgets(r)...)
	for _, b := range budgets {
		b.free -= min(max(0, b.free), p.Shares.reservedBefore(b.id, p.rank(), p.serviceID(), p.workloadID()))
	}
	p.budgets[r] = budgets
	return budgets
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

// countMissing returns how many pods the workload's controller has yet to create. One that is asleep needs one to wake.
func (p *planner) countMissing() int64 {
	return int64(max(0, max(1, int(p.Workload.replicas))-len(p.pods)))
}

// checkRoom stops a raise of a pod in place that would take what another replica needs.
//
// A pod that is short of memory shares what is free with others that are, after the missing replicas that can start. Any other pod
// gets only what all pods can have.
func (p *planner) checkRoom(pod *replica, r Resource, has, amount Amount) *Action {
	gets := anyPod
	if r == Memory && p.isShort(pod) {
		gets = p.isShort
	} else if obstacle := p.checkRoomForAll(p.pods, r, has, amount); obstacle != nil {
		return obstacle
	}
	for _, b := range p.budgetsOf(r) {
		if b.usage(pod, amount) <= b.usage(pod, has) {
			continue
		}
		if p.Workload.Kind == DaemonSet && b.usage(pod, amount) > b.hard {
			return b.refuse() // Every node gets a pod of this size.
		}
		if b.covers(pod) && b.growth(p.pods, amount, gets) > p.freeAfterAbsentPods(b, pod) {
			return b.refuse()
		}
	}
	return nil
}

// freeAfterAbsentPods returns what is left of a budget once those replicas have started that can. Under a quota, these are the missing
// ones. On a node, they are those that a full size keeps from it, and that will come back with the size from before if no other node
// takes them. A replica that the agent has moved for lack of memory would only be killed again, so a pod that is down goes before it.
func (p *planner) freeAfterAbsentPods(b *budget, beside *replica) int64 {
	size, count := p.nextSize(), p.countMissing()
	if !b.isQuota() {
		fallback, ok := p.fallback()
		goesFirst := len(p.movesWithin(maxNodeStart)) > 0 && !beside.isReady()
		if !ok || goesFirst {
			return b.free
		}
		size, count = fallback, 0
		for _, pod := range p.pods {
			if pod.Spec.NodeName == "" && fallback.isBelow(pod.size) {
				count++
			}
		}
	}
	one := b.usage(p.successor(beside), size[b.resource])
	if one == 0 {
		return b.free
	}
	return b.free - one*max(0, min(count, b.free/one))
}

// checkRoomForAll stops a raise unless the quotas allow it for some pods and the missing ones, and all replicas have found a node.
func (p *planner) checkRoomForAll(pods []*replica, r Resource, has, amount Amount) *Action {
	if !amount.exceeds(has) {
		return nil
	}
	if pod := p.findPod((*replica).findsNoRoom); pod != nil {
		return wait(BlockedInterval, "%s", pod.describeNoRoom())
	}
	return p.checkQuotas(pods, p.countMissing(), r, has, amount)
}

// checkQuotas refuses unless some pods and a number of new ones can all have an amount.
func (p *planner) checkQuotas(pods []*replica, newPods int64, r Resource, has, amount Amount) *Action {
	for _, b := range p.budgetsOf(r) {
		one := b.usage(p.model(), amount)
		if !b.isQuota() || one == 0 {
			continue
		}
		if has != (Amount{}) && one <= b.usage(p.model(), has) {
			continue // The amount takes no more of this quota than the pods had.
		}
		if b.growth(pods, amount, anyPod)+newPods*one > b.free {
			return b.refuse()
		}
	}
	return nil
}

// checkNewPod refuses if the API server would not admit one more pod of a size.
func (p *planner) checkNewPod(size Size) (obstacle *Action) {
	for _, r := range resources {
		obstacle = cmp.Or(obstacle, p.checkLimitRanges(p.model(), r, size[r]), p.checkQuotas(nil, 1, r, Amount{}, size[r]))
	}
	return obstacle
}

// total returns the request and the limit of the whole pod if the container has an amount. A pod reserves the sum of its containers,
// or its largest init container if that is more.
func (r *replica) total(resource Resource, amount Amount) Amount {
	if r.totals == nil {
		r.totals = r.totalsWithout(nil)
	}
	least, most := r.totals[0][resource], r.totals[1][resource]
	return Amount{max(least.Request, most.Request-huge+amount.Request), max(least.Limit, most.Limit-huge+amount.Limit)}
}

// totalSize is total for both resources.
func (r *replica) totalSize(size Size) Size {
	return Size{CPU: r.total(CPU, size[CPU]), Memory: r.total(Memory, size[Memory])}
}

const huge = 1 << 48

// totalsWithout returns the size of the whole pod if the container has nothing, and if it has a huge amount. Followers do not count.
func (r *replica) totalsWithout(following followers) (totals []Size) {
	pod := &corev1.Pod{Spec: r.Spec}
	pod.Spec.Containers, pod.Spec.InitContainers = slices.Clone(r.Spec.Containers), slices.Clone(r.Spec.InitContainers)
	for i, init := range pod.Spec.InitContainers {
		pod.Spec.InitContainers[i].Resources = follow(init.Resources, corev1.ResourceRequirements{}, following[init.Name])
	}
	for _, amount := range []int64{0, huge} {
		FindContainer(&pod.Spec, r.container.Name).Resources = Size{{amount, amount}, {amount, amount}}.requirements()
		totals = append(totals, podSize(pod, podresource.PodResourcesOptions{}))
	}
	return totals
}
