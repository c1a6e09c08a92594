package plan

import (
	"slices"
	"strings"

	"k8s.io/apimachinery/pkg/types"

	"github.com/tidemark-project/tidemark/internal/agent/kubernetes/internal/pods"
	"github.com/tidemark-project/tidemark/internal/agent/kubernetes/internal/room"
)

// claimant says what the service has borrowed and what it lacks, for room.Share.
type claimant struct {
	*facts

	starter *starter
}

// stake returns the service's loans and claims.
func (c *claimant) stake() room.Stake {
	stake := room.Stake{Service: c.Recommendation.GetService(), Namespace: c.Workload.Namespace}
	if c.set.LacksPod() && !c.Workload.IsAsleep() && mayLackRoom(c.Workload) {
		next := c.model()
		stake.AddMissingPods(c.Workload, next.Replica, room.Absent{Count: max(1, c.set.CountMissing()), Size: next.Size.Overlaid(c.nextSize())})
	}
	stake.FixedCPUNodes, stake.Kept = c.note.FixedCPUNodes(), c.carryOverRoom(slices.Concat(c.kept, c.starter.roomForFallbacks()))
	if IsHeld(c.Recommendation) || IsStopped(c.Agent.Pause) {
		return stake // It will neither give nor take, so others must not count on that.
	}
	for _, pod := range c.pods {
		if pod.Spec.NodeName == "" {
			continue // Share finds it among the neighbours.
		}
		if wants, ok := c.loanOf(pod); ok {
			stake.AddLoan(pod.Replica, wants, c.note.ExtraCPUFailure())
		}
		if needs, ok := c.claimOf(pod); ok {
			stake.AddRaise(c.Workload, pod.Replica, needs, c.rankOf(pod))
		}
	}
	return stake
}

// mayLackRoom reports whether room could help a workload that fails to create a pod. Only a Deployment says why it does.
func mayLackRoom(w *pods.Workload) bool {
	return w.CreateError == "" || strings.Contains(w.CreateError, "exceeded quota")
}

// loanOf returns the CPU that a pod has or would like to have, and whether a part of that is only lent.
func (c *claimant) loanOf(pod *replica) (wants pods.Amount, ok bool) {
	if pods.RestartsFor(pod.Container, pods.CPU) {
		return pods.Amount{}, false // Reclaiming the CPU would restart the container.
	}
	if pod.IsBoostKept {
		return pods.Amount{}, false // Others must not count on CPU that the kubelet does not take back.
	}
	wants = pod.CPU
	if c.history.lacksTemporaryCPU && c.temporary.isWanted {
		wants = wants.AtLeast(wants.MovedTo(c.temporary.target))
	}
	return wants, wants != pod.LastingCPU()
}

// rememberClaims records what each pod would get if there were room. Only a step that applies a recommendation knows the other
// constraints, and no CPU should be reclaimed for a raise that those forbid anyway.
func (c *claimant) rememberClaims() {
	c.history.allowed = map[types.UID]pods.Size{}
	for _, pod := range c.pods {
		if pod.constraint != nil {
			c.history.allowed[pod.UID] = pod.allowed
		}
	}
}

// claimOf returns what a pod lacks of its lasting target for want of room.
func (c *claimant) claimOf(pod *replica) (needs pods.Size, ok bool) {
	allowed, ok := c.history.allowed[pod.UID]
	if !ok && pod.constraint != nil { // It lags behind its service.
		allowed, ok = pod.allowed, true
	}
	if !ok {
		return pods.Size{}, false
	}
	has := pods.Size{pods.CPU: pod.GrantedCPU(), pods.Memory: pod.Granted[pods.Memory]}
	target := c.resized(pod.Granted, c.target) // The recommendation may have changed since.
	for _, r := range pods.Resources {
		needs[r] = pod.Total(r, allowed[r].AtMost(target[r])).Beyond(pod.Total(r, has[r]))
	}
	return needs, needs != pods.Size{}
}
