package planner

import (
	"github.com/tidemark-project/tidemark/clients/kubernetes/internal/pods"
	"github.com/tidemark-project/tidemark/clients/kubernetes/internal/room"
)

// commitmentReporter tells the other services how this service (one container of a workload) depends on room, which is the free capacity on
// nodes and under quotas.
//
// The agent gives pods extra CPU for a surge of load or for their start. Such CPU is a loan. If a service lacks room for a permanent
// scale-up, it has a claim on that node or quota, and the pods with loans there have to return them. room.LoanPauses matches the claims and
// loans of all services.
type commitmentReporter struct {
	*facts

	roomChecker *roomChecker
}

// commitments returns the service's loans, its claims, and the room that is kept for its evicted or Pending pods.
func (c *commitmentReporter) commitments(history History) room.Commitments {
	result := room.Commitments{Kept: history.keptRoom}
	if IsStopped(c.Agent.Pause) {
		return result // A paused agent neither returns a loan nor makes a raise, so other services must not count on either.
	}
	for _, pod := range c.pods {
		if pod.Spec.NodeName == "" {
			continue // room.LoanPauses finds the pods that wait for a node by itself.
		}
		if pod.canReturnCPU() {
			result.Loans = append(result.Loans, room.LoanOf(pod.Replica, pod.CPU))
		}
		// Wanted is the size that the pod gets now, and allowed is the size that it would get if nodes and quotas had room.
		if !pod.allowed[pods.CPU].Exceeds(pod.Wanted[pods.CPU]) {
			// No lack of room keeps the pod from more CPU.
			continue
		}
		obstacle := c.roomChecker.checkRoom(pod, room.Raise{Resource: pods.CPU, From: pod.Size[pods.CPU], To: pod.allowed[pods.CPU]})
		switch {
		case obstacle == nil: // Only its kubelet knows that the node is full.
			result.Claims = append(result.Claims, room.Place{Node: pod.Spec.NodeName})
		case obstacle.budget != nil: // The budget is the node or the quota that is full.
			result.Claims = append(result.Claims, obstacle.budget.Place())
		}
	}
	return result
}

// canReturnCPU reports whether a pod has lent CPU that can be taken back without harm.
func (r *replica) canReturnCPU() bool {
	if pods.RestartsFor(r.Container, pods.CPU) {
		return false // That would restart the container.
	}
	// LastingCPU is the pod's CPU without the loan. IsBoostKept says that the kubelet has refused to take the loan back.
	return r.CPU != r.LastingCPU() && !r.IsBoostKept
}
