package room

import (
	"cmp"
	"slices"

	corev1 "k8s.io/api/core/v1"

	"github.com/tidemark-project/tidemark/clients/kubernetes/internal/pods"
)

// Account is the part of the ledger that one service can draw on: the quotas of its pods, and the nodes that those run on.
//
// All raises of one change have to fit together, so each replica counts with its Wanted size. The methods that begin with FindFull
// return the first budget that has no room for a raise, or nil if it fits.
type Account struct {
	ledger *Ledger
	next   *pods.Replica

	balances [2][]balance // by resource; nil until they are needed
}

// balance is what a service can still take of a budget.
type balance struct {
	*Budget

	free     int64
	isVacant bool // the node waits for its pod of a DaemonSet
}

// Account returns the account of the ledger's service. The replica is like its next pod.
func (l *Ledger) Account(next *pods.Replica) *Account { return &Account{ledger: l, next: next} }

// balancesOf returns the balances of a resource, those of the quotas first.
func (a *Account) balancesOf(r pods.Resource) []balance {
	if a.balances[r] != nil {
		return a.balances[r]
	}
	own := a.ledger.own
	hasReplica := own.Nodes()
	budgets := append(a.quotaBudgets(r), a.nodeBudgets(r, hasReplica)...)
	a.balances[r] = make([]balance, len(budgets))
	for i, free := range a.ledger.freeNow(budgets) {
		b := budgets[i]
		a.balances[r][i] = balance{Budget: b, free: free, isVacant: !b.isQuota() && !hasReplica[b.id.node]}
	}
	return a.balances[r]
}

func (a *Account) quotaBudgets(r pods.Resource) (budgets []*Budget) {
	quotas := a.ledger.inventory.Quotas
	for i := range quotas {
		if isInScope(&quotas[i].Spec, classOf(a.next.Pod)) {
			budgets = append(budgets, budgetsOfQuota(&quotas[i], r)...)
		}
	}
	return budgets
}

// nodeBudgets returns the budgets of the nodes that the replicas run on or, for a DaemonSet, are about to.
func (a *Account) nodeBudgets(r pods.Resource, hasReplica map[string]bool) (budgets []*Budget) {
	own, nodes := a.ledger.own, a.ledger.inventory.Nodes
	awaitsPod := func(*corev1.Node) bool { return false }
	if own.Workload.Kind == pods.DaemonSet && len(hasReplica) < int(own.Workload.Replicas) {
		awaitsPod = nodeFilter(&corev1.Pod{Spec: own.Workload.Template.Spec}) // A pod of a DaemonSet has an affinity to its own node.
	}
	for i := range nodes {
		node := &nodes[i]
		isOwn := hasReplica[node.Name] || (awaitsPod(node) && own.Workload.Pool.Has(node))
		if !isOwn {
			continue
		}
		b := budgetOfNode(node, r)
		first := slices.IndexFunc(own.Replicas, b.covers)
		if first >= 0 && own.Replicas[first].IsOnFargate() {
			b.hard, b.id.key = own.Replicas[first].Provisioned()[r].Request, "provisioned "+r.String()
		}
		if b.hard > 0 {
			budgets = append(budgets, b)
		}
	}
	return budgets
}

// Raise is a change of one resource of the service's container.
type Raise struct {
	Resource pods.Resource
	From, To pods.Amount
}

// Absent is replicas that do not run yet, and for which a raise leaves room as far as they can start at all.
type Absent struct {
	Count int64
	Size  pods.Size // of the container
	Least pods.Size // what they fall back to, if anything
}

// Resize is a raise of one pod in place, and who else has a right to the room.
type Resize struct {
	Raise

	Pod *pods.Replica
	// SharesWith says which replicas have to be able to get the same amount. If it is nil, all have.
	SharesWith func(*pods.Replica) bool
	// Missing are the replicas that the quotas have yet to admit, and Pending those that have yet to get a node. Both are like Successor.
	Missing, Pending Absent
	Successor        *pods.Replica
}

// FindFullBudget returns a quota of a pod, or its node, that has no room for a resize. For a DaemonSet, it may also be another node that
// is too small for such a pod.
func (a *Account) FindFullBudget(resize Resize) *Budget {
	own, pod := a.ledger.own, resize.Pod
	for _, b := range a.balancesOf(resize.Resource) {
		if b.usage(pod, resize.To) <= b.usage(pod, resize.From) {
			continue
		}
		if own.Workload.Kind == pods.DaemonSet && b.IsTooSmallFor(pod, resize.To) {
			return b.Budget // Every node gets a pod of this size.
		}
		if !b.covers(pod) {
			continue
		}
		if b.growth(own.Replicas, resize.To, resize.SharesWith) > a.freeFor(resize, b) {
			return b.Budget
		}
	}
	return nil
}

// freeFor returns how much of a balance a resize may take. What the service's terminating pods hold is for their successors: a resize
// cannot have it yet, but need not leave them that much again. A quota still counts those pods, and the balance of a node does not.
func (a *Account) freeFor(resize Resize, b balance) int64 {
	terminating := a.ledger.heldByTerminating(b.Budget)
	if b.isQuota() {
		later := b
		later.free += terminating
		return min(b.free, later.freeAfter(resize.Missing, resize.Successor))
	}
	return min(b.free-terminating, b.freeAfter(resize.Pending, resize.Successor))
}

// freeAfter returns what is left once as many absent replicas have started as can.
func (b balance) freeAfter(absent Absent, like *pods.Replica) int64 {
	one := b.usage(like, absent.Size[b.Resource])
	if one == 0 {
		return b.free
	}
	least := max(1, min(one, b.usage(like, cmp.Or(absent.Least, absent.Size)[b.Resource])))
	return b.free - max(0, min(b.free, one*min(absent.Count, b.free/least)))
}

// FindFullQuota returns a quota that has no room if some replicas and a number of new pods all get a raise. A raise from nothing
// stands for pods that are added.
func (a *Account) FindFullQuota(raise Raise, replicas []*pods.Replica, newPods int64) *Budget {
	for _, b := range a.balancesOf(raise.Resource) {
		one := b.usage(a.next, raise.To)
		if !b.isQuota() || one == 0 {
			continue
		}
		if raise.From != (pods.Amount{}) && one <= b.usage(a.next, raise.From) {
			continue // The amount takes no more of this quota than the pods had.
		}
		if b.growth(replicas, raise.To, nil)+newPods*one > b.free {
			return b.Budget
		}
	}
	return nil
}

// FindQuotaFilledBy returns a quota that has no room for one more pod with an amount, even when the terminating pods are gone. It returns
// nil unless all quotas would have that room if some replicas went back to the amount.
func (a *Account) FindQuotaFilledBy(raised []*pods.Replica, r pods.Resource, amount pods.Amount) (full *Budget) {
	for _, b := range a.balancesOf(r) {
		if !b.isQuota() {
			continue
		}
		lacks := b.usage(a.next, amount) - b.free - a.ledger.heldByTerminating(b.Budget)
		if lacks <= 0 {
			continue
		}
		for _, pod := range raised {
			lacks -= b.usage(pod, pod.Size[r]) - b.usage(pod, pod.Size[r].AtMost(amount))
		}
		if lacks > 0 {
			return nil
		}
		full = b.Budget
	}
	return full
}

// FindFullNode returns a node that has no room if all replicas get an amount.
func (a *Account) FindFullNode(r pods.Resource, amount pods.Amount) *Budget {
	for _, b := range a.balancesOf(r) {
		if b.isQuota() {
			continue
		}
		more := b.growth(a.ledger.own.Replicas, amount, nil)
		if b.isVacant {
			more = b.usage(a.next, amount)
		}
		if kept := a.keptForSuccessor(b.id.node, r); kept > 0 {
			// An evicted replica would come back with the amount too. If that were not counted, it would take its siblings' share.
			more += max(0, b.usage(a.next, amount)-kept)
		}
		if more > max(0, b.free) {
			return b.Budget
		}
	}
	return nil
}

// keptForSuccessor returns how much of a node is kept for an evicted replica of the service.
func (a *Account) keptForSuccessor(node string, r pods.Resource) int64 {
	return a.ledger.keptOn(node, r, "") - a.ledger.keptOn(node, r, workloadOwner(a.ledger.own.Workload))
}

// FindFullNodeOf returns the node of a pod if that has no room for a raise of all replicas there.
func (a *Account) FindFullNodeOf(pod *pods.Replica, raise Raise) *Budget {
	b, ok := a.balanceOn(pod.Spec.NodeName, raise.Resource)
	if !ok || b.usage(pod, raise.To) <= b.usage(pod, raise.From) {
		return nil
	}
	if b.growth(a.ledger.own.Replicas, raise.To, nil) > b.free {
		return b.Budget
	}
	return nil
}

// HasLessThan reports whether the node of a pod is known to have less than some millicores or bytes left.
func (a *Account) HasLessThan(pod *pods.Replica, r pods.Resource, least int64) bool {
	b, ok := a.balanceOn(pod.Spec.NodeName, r)
	return ok && b.free < least
}

func (a *Account) balanceOn(node string, r pods.Resource) (balance, bool) {
	for _, b := range a.balancesOf(r) {
		if !b.isQuota() && b.id.node == node {
			return b, true
		}
	}
	return balance{}, false
}

// FitReplicas returns how many of some replicas the quotas admit if all have a size, and the quota that admits no more. That is nil
// if all fit. The number is never below what the workload asks for already.
func (a *Account) FitReplicas(wanted int32, size pods.Size) (fitting int32, full *Budget) {
	own, fitting := a.ledger.own, wanted
	for _, r := range pods.Resources {
		for _, b := range a.balancesOf(r) {
			one := b.usage(a.next, size[r])
			if !b.isQuota() || one == 0 {
				continue
			}
			added := (b.free - b.growth(own.Replicas, size[r], nil)) / one
			most := max(int64(own.Workload.Replicas), int64(len(own.Replicas))+added)
			if most < int64(fitting) {
				fitting, full = int32(most), b.Budget
			}
		}
	}
	return fitting, full
}
