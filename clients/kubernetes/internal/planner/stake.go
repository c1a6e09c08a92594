package planner

import (
	"github.com/tidemark-project/tidemark/clients/kubernetes/internal/pods"
	"github.com/tidemark-project/tidemark/clients/kubernetes/internal/room"
)

// claimant says what the service has borrowed and what it lacks, for room.Rests.
type claimant struct {
	*facts

	budgets *budgets
}

// stake returns the service's loans and claims, and the room that is kept for it.
func (c *claimant) stake(h History) room.Stake {
	stake := room.Stake{Kept: h.kept}
	if IsStopped(c.Agent.Pause) {
		return stake // It will neither give nor take, so others must not count on that.
	}
	for _, pod := range c.pods {
		if pod.Spec.NodeName == "" {
			continue // It is among the neighbours that wait.
		}
		if pod.canReturnCPU() {
			stake.Loans = append(stake.Loans, room.LoanOf(pod.Replica, pod.CPU))
		}
		if !pod.allowed[pods.CPU].Exceeds(pod.Wanted[pods.CPU]) {
			continue
		}
		obstacle := c.budgets.checkRoom(pod, room.Raise{Resource: pods.CPU, From: pod.Size[pods.CPU], To: pod.allowed[pods.CPU]})
		switch {
		case obstacle == nil: // Only its kubelet knows that the node is full.
			stake.Claims = append(stake.Claims, room.Place{Node: pod.Spec.NodeName})
		case obstacle.budget != nil:
			stake.Claims = append(stake.Claims, obstacle.budget.Place())
		}
	}
	return stake
}

// canReturnCPU reports whether a pod has lent CPU that can be taken back without harm.
func (r *replica) canReturnCPU() bool {
	if pods.RestartsFor(r.Container, pods.CPU) {
		return false // That would restart the container.
	}
	return r.CPU != r.LastingCPU() && !r.IsBoostKept
}
