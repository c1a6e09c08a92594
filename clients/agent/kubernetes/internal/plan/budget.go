package plan

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
	"time"

	corev1 "k8s.io/api/core/v1"
	podresource "k8s.io/component-helpers/resource"
	scheduling "k8s.io/component-helpers/scheduling/corev1"
	"k8s.io/component-helpers/scheduling/corev1/nodeaffinity"
	"k8s.io/klog/v2"

	"github.com/tidemark-project/tidemark/internal/kube"
)

// budget is an amount of a resource that the pods of a workload share with each other and with others: an entry of a ResourceQuota,
// or a node.
type budget struct {
	name       string // such as "ResourceQuota team"
	key        string // such as "limits.memory"
	node       string // empty for a quota
	isVacant   bool   // the node waits for its pod of a DaemonSet
	resource   Resource
	hard, free int64
	counted    time.Time // when the usage of a quota last changed; zero if that is unknown
}

// lastCounted returns when the status of a quota was last written, or zero if it does not say.
func lastCounted(quota *corev1.ResourceQuota) (last time.Time) {
	for _, entry := range quota.ManagedFields {
		if entry.Subresource == "status" && entry.Time != nil && entry.Time.After(last) {
			last = entry.Time.Time
		}
	}
	return last
}

func (b *budget) covers(pod *replica) bool { return b.node == "" || b.node == pod.Spec.NodeName }

// usage returns what a pod takes of the budget if its container has an amount.
func (b *budget) usage(pod *replica, amount Amount) int64 {
	if strings.HasPrefix(b.key, "limits.") {
		return pod.total(b.resource, amount).Limit
	}
	return pod.total(b.resource, amount).Request
}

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
	action := constrain(b.name, "the %s has %s of %s, which is not enough for all of its pods", b.name, b.resource.quantity(b.hard), b.key)
	action.budget = b
	return action
}

// budgetsOf returns the quotas of a resource that apply to the workload's pods, and then the nodes that those run on or, for a
// DaemonSet, are about to.
func (p *planner) budgetsOf(r Resource) []*budget {
	if p.budgets[r] != nil {
		return p.budgets[r]
	}
	budgets, known := []*budget{}, p.constraints()
	for _, quota := range known.Quotas {
		for _, key := range []corev1.ResourceName{r.name(), "requests." + r.name(), "limits." + r.name()} {
			if hard, ok := quota.Spec.Hard[key]; ok && isInScope(&quota.Spec, &p.model().Spec) {
				free := r.amountOf(hard) - r.amountOf(quota.Status.Used[key])
				budgets = append(budgets, &budget{
					name: "ResourceQuota " + quota.Name, key: string(key), resource: r, hard: r.amountOf(hard), free: free, counted: lastCounted(&quota),
				})
			}
		}
	}
	taken := map[string]int64{} // by node
	for _, pod := range p.pods {
		taken[pod.Spec.NodeName] += pod.total(r, pod.size[r]).Request
	}
	isOwn := p.ownNodes()
	lacksPod := p.Workload.Kind == DaemonSet && len(isOwn) < int(p.Workload.replicas)
	mayRunOn := nodeFilter(&corev1.Pod{Spec: p.Workload.Template.Spec}) // A pod of a DaemonSet has an affinity to its own node.
	for _, pod := range known.Neighbours {
		if !p.Workload.Owns(pod) && !kube.HasFinished(pod) {
			taken[pod.Spec.NodeName] += r.in(podresource.PodRequests(pod, podresource.PodResourcesOptions{UseStatusResources: true}))
		}
	}
	for i := range known.Nodes {
		name, hard := known.Nodes[i].Name, r.in(known.Nodes[i].Status.Allocatable)
		if hard > 0 && (isOwn[name] || lacksPod && mayRunOn(&known.Nodes[i])) {
			budgets = append(budgets, &budget{
				name: "node " + name, key: "allocatable " + r.String(), node: name, isVacant: !isOwn[name], resource: r, hard: hard, free: hard - taken[name],
			})
		}
	}
	p.budgets[r] = budgets
	return budgets
}

// isInScope reports whether a quota counts a pod that has requests. A scope that is not known counts it.
func isInScope(quota *corev1.ResourceQuotaSpec, pod *corev1.PodSpec) bool {
	selectors := slices.Clone(cmp.Or(quota.ScopeSelector, &corev1.ScopeSelector{}).MatchExpressions)
	for _, scope := range quota.Scopes {
		selectors = append(selectors, corev1.ScopedResourceSelectorRequirement{ScopeName: scope, Operator: corev1.ScopeSelectorOpExists})
	}
	return !slices.ContainsFunc(selectors, func(s corev1.ScopedResourceSelectorRequirement) bool {
		switch s.ScopeName {
		case corev1.ResourceQuotaScopeTerminating, corev1.ResourceQuotaScopeNotTerminating:
			return (pod.ActiveDeadlineSeconds != nil) != (s.ScopeName == corev1.ResourceQuotaScopeTerminating)
		case corev1.ResourceQuotaScopePriorityClass:
			hasClass := slices.Contains(s.Values, pod.PriorityClassName) || len(s.Values) == 0 && pod.PriorityClassName != ""
			return hasClass != (s.Operator == corev1.ScopeSelectorOpIn || s.Operator == corev1.ScopeSelectorOpExists)
		default:
			return s.ScopeName == corev1.ResourceQuotaScopeCrossNamespacePodAffinity && pod.Affinity == nil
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
		free := b.free
		if next := b.usage(p.successor(pod), p.nextSize()[r]); b.node == "" && next > 0 {
			free -= next * max(0, min(p.countMissing(), free/next))
		}
		outgrowsNode := p.Workload.Kind == DaemonSet && b.usage(pod, amount) > b.hard // Every node gets a pod of this size.
		if b.usage(pod, amount) > b.usage(pod, has) && (outgrowsNode || b.covers(pod) && b.growth(p.pods, amount, gets) > free) {
			return b.refuse()
		}
	}
	return nil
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

// checkQuotas refuses unless some pods and a number of new ones can all have an amount. Quotas that it takes no more of than another
// amount does are not in the way.
func (p *planner) checkQuotas(pods []*replica, newPods int64, r Resource, has, amount Amount) *Action {
	for _, b := range p.budgetsOf(r) {
		one := b.usage(p.model(), amount)
		if b.node == "" && (has == Amount{} || one > b.usage(p.model(), has)) && one > 0 && b.growth(pods, amount, anyPod)+newPods*one > b.free {
			return b.refuse()
		}
	}
	return nil
}

// checkNodes stops a raise unless all pods can have it where they run. Without any pod, a node has to be large enough for the whole
// target: one that is cut to the size of a node would find no room beside that node's other pods.
func (p *planner) checkNodes(r Resource, has, amount Amount, want Size) *Action {
	if amount.Request <= has.Request {
		return nil
	}
	if len(p.ownNodes()) == 0 {
		return p.checkLargestNode(want)
	}
	for _, b := range p.budgetsOf(r) {
		more := b.growth(p.pods, amount, anyPod)
		if b.isVacant {
			more = b.usage(p.model(), amount)
		}
		if b.node != "" && more > 0 && more > b.free {
			return b.refuse()
		}
	}
	return nil
}

// checkSuccessorNodes stops a raise for which pods are replaced, unless there is another node for them or their own have room for all
// of it. It is never cut to fill a node: the agent may not know all pods there, and a successor that does not fit is a lost replica.
func (p *planner) checkSuccessorNodes(r Resource, has, want Size) *Action {
	if p.checkLargestNode(want) == nil {
		return nil
	}
	return p.checkNodes(r, has[r], want[r], want)
}

// checkLargestNode refuses unless the workload's pods could move to a node that is large enough for a size, or to a new such one.
func (p *planner) checkLargestNode(size Size) *Action {
	pod, nodes := p.model(), p.constraints().Nodes
	needs := Size{CPU: pod.total(CPU, size[CPU]), Memory: pod.total(Memory, size[Memory])}
	if nodes == nil || !p.Agent.LargestNode.isBelow(needs) {
		return nil
	}
	isOwn, mayRunOn := p.ownNodes(), nodeFilter(pod.Pod)
	largest, description := Size{}, "there is no node for it"
	for i := range nodes {
		node := &nodes[i]
		if isOwn[node.Name] || !mayRunOn(node) {
			continue
		}
		has := SizeOf(corev1.ResourceRequirements{Requests: node.Status.Allocatable})
		if !has.isBelow(needs) {
			return nil
		}
		if has[Memory].Request > largest[Memory].Request {
			largest, description = has, fmt.Sprintf("no suitable node has that much: the largest, %s, has %s", node.Name, has)
		}
	}
	return constrain("largest node", "a pod would need %s, but %s; if an autoscaler adds larger nodes, pass --largest-node", needs, description)
}

// ownNodes returns the names of the nodes that have a pod of the workload.
func (p *planner) ownNodes() map[string]bool {
	nodes := map[string]bool{}
	for _, pod := range p.pods {
		if pod.Spec.NodeName != "" {
			nodes[pod.Spec.NodeName] = true
		}
	}
	return nodes
}

// nodeFilter returns a function that reports whether the affinity and the tolerations of a pod allow a node.
func nodeFilter(pod *corev1.Pod) func(*corev1.Node) bool {
	affinity := nodeaffinity.GetRequiredNodeAffinity(pod)
	isLasting := func(taint *corev1.Taint) bool { // Others say that a node is not ready, or cordoned.
		return taint.Effect != corev1.TaintEffectPreferNoSchedule && !strings.HasPrefix(taint.Key, "node.kubernetes.io/")
	}
	return func(node *corev1.Node) bool {
		_, isTainted := scheduling.FindMatchingUntoleratedTaint(klog.Background(), node.Spec.Taints, pod.Spec.Tolerations, isLasting, true)
		isWanted, err := affinity.Match(node)
		return !isTainted && (isWanted || err != nil)
	}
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
		var options podresource.PodResourcesOptions
		requests, limits := podresource.PodRequests(pod, options), podresource.PodLimits(pod, options)
		totals = append(totals, Size{CPU: {CPU.in(requests), CPU.in(limits)}, Memory: {Memory.in(requests), Memory.in(limits)}})
	}
	return totals
}
