package room

import (
	"cmp"
	"slices"

	corev1 "k8s.io/api/core/v1"

	"github.com/tidemark-project/tidemark/clients/kubernetes/internal/pods"
)

// Account answers whether a raise of one service (a container of a workload, in all its replicas) fits into the quotas of its pods and on
// the nodes that those pods run on. A budget is one node or one entry of a quota, and a balance is a budget with what is free of it.
//
// The methods that begin with FindFull return the first budget that has no room, or nil if the raise fits. They differ in what they check:
//   - FindFullBudget: the quotas and the node of one pod that is resized in place, after setting room aside for absent replicas.
//   - FindFullQuota: only the quotas, for some replicas and a number of new pods.
//   - FindFullNode: the nodes of all replicas.
//   - FindFullNodeOf: only the node of one pod.
//
// All compare the free amount with b.extraUsage, which is how much more the replicas would take together. For example, raising three
// replicas from 1Gi to 2Gi needs 3Gi of a quota, and 2Gi of a node that runs two of them. Raises that the agent has chosen but not made yet
// (a replica's Wanted size) are included. b.usage is what one whole pod takes if its container has a given amount.
type Account struct {
	ledger *Ledger
	next   *pods.Replica // a pod like the next one that the workload creates

	balances [2][]balance // by resource; nil until they are needed
}

// balance is what a service can still take of a budget.
type balance struct {
	*Budget

	free            int64
	awaitsDaemonPod bool // the budget is of a node on which the DaemonSet has yet to start its pod
}

// Account returns the account of the ledger's service. The argument is a pod like the next one that the workload creates.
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
		a.balances[r][i] = balance{Budget: b, free: free, awaitsDaemonPod: !b.isQuota() && !hasReplica[b.id.node]}
	}
	return a.balances[r]
}

// quotaBudgets returns the entries for a resource in all quotas whose scopes select the workload's next pod.
func (a *Account) quotaBudgets(r pods.Resource) (budgets []*Budget) {
	quotas := a.ledger.inventory.Quotas
	for i := range quotas {
		if isInScope(&quotas[i].Spec, classOf(a.next.Pod)) {
			budgets = append(budgets, budgetsOfQuota(&quotas[i], r)...)
		}
	}
	return budgets
}

// nodeBudgets returns the budgets of the nodes that the replicas run on. For a DaemonSet, it adds the nodes that have yet to get their pod.
func (a *Account) nodeBudgets(r pods.Resource, hasReplica map[string]bool) (budgets []*Budget) {
	own, nodes := a.ledger.own, a.ledger.inventory.Nodes
	awaitsPod := func(*corev1.Node) bool { return false }
	if own.Workload.Kind == pods.DaemonSet && len(hasReplica) < int(own.Workload.Replicas) {
		// Use the template, because each existing pod of a DaemonSet has an affinity to its own node.
		awaitsPod = nodeFilter(&corev1.Pod{Spec: own.Workload.Template.Spec})
	}
	for i := range nodes {
		node := &nodes[i]
		isOwn := hasReplica[node.Name] || (awaitsPod(node) && own.Workload.Pool.Has(node))
		if !isOwn {
			continue
		}
		b := budgetOfNode(node, r)
		// On Fargate, a pod can use only the machine that was provisioned for it, although the node often claims to be larger.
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

// AbsentReplicas describes replicas that do not run yet. A raise has to leave room for as many of them as could start at all.
type AbsentReplicas struct {
	Count int64
	Size  pods.Size // of the container
	Least pods.Size // the smaller size that they get if Size does not fit; it may be empty
}

// Resize is a raise of one pod in place, together with the other replicas that need a share of the same room.
type Resize struct {
	Raise

	Pod *pods.Replica
	// SharesWith selects the replicas that must be able to get the same amount. If it is nil, all replicas must.
	SharesWith func(*pods.Replica) bool
	// Missing are the replicas that the quotas have yet to admit, and Pending those that have yet to get a node. Successor is an example of
	// such a pod.
	Missing, Pending AbsentReplicas
	Successor        *pods.Replica
}

// FindFullBudget returns a budget of the pod's quotas or of its node that has no room for a resize. For a DaemonSet, the result may also be
// another node that is too small for a pod of the new size.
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
		if b.extraUsage(own.Replicas, resize.To, resize.SharesWith) > a.freeFor(resize, b) {
			return b.Budget
		}
	}
	return nil
}

// freeFor returns how much of a balance a resize may take.
//
// The service's terminating pods still hold room, which their successors (the pods that replace them) will use. So the resize cannot have
// that room now, but it need not reserve the same room a second time for the successors. The balance of a quota has the terminating pods
// subtracted already, and the balance of a node has not.
func (a *Account) freeFor(resize Resize, b balance) int64 {
	terminating := a.ledger.heldByTerminating(b.Budget)
	if b.isQuota() {
		// later is the balance once the terminating pods are gone.
		later := b
		later.free += terminating
		return min(b.free, later.freeAfter(resize.Missing, resize.Successor))
	}
	return min(b.free-terminating, b.freeAfter(resize.Pending, resize.Successor))
}

// freeAfter returns what is left of the balance once as many of the absent replicas have started as fit.
func (b balance) freeAfter(absent AbsentReplicas, example *pods.Replica) int64 {
	perPod := b.usage(example, absent.Size[b.Resource])
	if perPod == 0 {
		return b.free
	}
	// As many replicas can start as fit with their least size. Each of those is counted with its full size, up to all that is free. For
	// example, one absent replica has a size of 2Gi and a least size of 1Gi. Of 3Gi, it leaves 1Gi. Of 1.5Gi, it leaves nothing. Of 0.5Gi,
	// it takes nothing, because it could not start anyway.
	least := max(1, min(perPod, b.usage(example, cmp.Or(absent.Least, absent.Size)[b.Resource])))
	return b.free - max(0, min(b.free, perPod*min(absent.Count, b.free/least)))
}

// FindFullQuota returns a quota that has no room if the given replicas and a number of new pods all get a raise. To ask only about adding
// pods, leave raise.From empty.
func (a *Account) FindFullQuota(raise Raise, replicas []*pods.Replica, newPods int64) *Budget {
	for _, b := range a.balancesOf(raise.Resource) {
		perPod := b.usage(a.next, raise.To)
		if !b.isQuota() || perPod == 0 {
			continue
		}
		if raise.From != (pods.Amount{}) && perPod <= b.usage(a.next, raise.From) {
			continue // The amount takes no more of this quota than the pods had.
		}
		if b.extraUsage(replicas, raise.To, nil)+newPods*perPod > b.free {
			return b.Budget
		}
	}
	return nil
}

// FindQuotaFilledBy returns a quota that the raises of some replicas have filled: it has no room for one more pod with the given amount,
// even when the terminating pods are gone. It returns nil unless lowering the raised replicas to that amount would make room for the pod in
// all quotas.
func (a *Account) FindQuotaFilledBy(raised []*pods.Replica, r pods.Resource, amount pods.Amount) (full *Budget) {
	for _, b := range a.balancesOf(r) {
		if !b.isQuota() {
			continue
		}
		// shortfall is what the quota lacks for one more pod. The loop below subtracts what lowering the raised replicas would free.
		shortfall := b.usage(a.next, amount) - b.free - a.ledger.heldByTerminating(b.Budget)
		if shortfall <= 0 {
			continue
		}
		for _, pod := range raised {
			shortfall -= b.usage(pod, pod.Size[r]) - b.usage(pod, pod.Size[r].AtMost(amount))
		}
		if shortfall > 0 {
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
		more := b.extraUsage(a.ledger.own.Replicas, amount, nil)
		if b.awaitsDaemonPod {
			more = b.usage(a.next, amount)
		}
		if kept := a.keptForSuccessor(b.id.node, r); kept > 0 {
			// An evicted replica may come back to this node, and would have the new amount too. If that were not counted, it would take the
			// room of the other replicas.
			more += max(0, b.usage(a.next, amount)-kept)
		}
		if more > max(0, b.free) {
			return b.Budget
		}
	}
	return nil
}

// keptForSuccessor returns how much of a node is kept for an evicted replica of the service: all that is kept there, minus what is kept for
// other workloads.
func (a *Account) keptForSuccessor(node string, r pods.Resource) int64 {
	return a.ledger.keptOn(node, r, "") - a.ledger.keptOn(node, r, workloadOwner(a.ledger.own.Workload))
}

// FindFullNodeOf returns the budget of a pod's node if that node has no room for a raise of all replicas on it.
func (a *Account) FindFullNodeOf(pod *pods.Replica, raise Raise) *Budget {
	b, ok := a.balanceOn(pod.Spec.NodeName, raise.Resource)
	if !ok || b.usage(pod, raise.To) <= b.usage(pod, raise.From) {
		return nil
	}
	if b.extraUsage(a.ledger.own.Replicas, raise.To, nil) > b.free {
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

// FitReplicas returns how many of the wanted replicas the quotas admit if all have the given size, and the quota that admits no more. The
// quota is nil if all fit. A quota never reduces the number below what the workload asks for already.
func (a *Account) FitReplicas(wanted int32, size pods.Size) (fitting int32, full *Budget) {
	own, fitting := a.ledger.own, wanted
	for _, r := range pods.Resources {
		for _, b := range a.balancesOf(r) {
			perPod := b.usage(a.next, size[r])
			if !b.isQuota() || perPod == 0 {
				continue
			}
			addable := (b.free - b.extraUsage(own.Replicas, size[r], nil)) / perPod
			most := max(int64(own.Workload.Replicas), int64(len(own.Replicas))+addable)
			if most < int64(fitting) {
				fitting, full = int32(most), b.Budget
			}
		}
	}
	return fitting, full
}
