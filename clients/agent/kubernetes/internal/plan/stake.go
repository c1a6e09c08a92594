package plan

import (
	"strings"

	"k8s.io/apimachinery/pkg/types"

	"github.com/tidemark-project/tidemark/clients/agent/kubernetes/internal/pods"
	"github.com/tidemark-project/tidemark/clients/agent/kubernetes/internal/room"
	"github.com/tidemark-project/tidemark/internal/model"
	"github.com/tidemark-project/tidemark/recommender/size"
)

// stake returns the service's loans and claims.
func (p *planner) stake() room.Stake {
	stake := room.Stake{Service: p.Recommendation.GetService(), Namespace: p.Workload.Namespace}
	if p.set.LacksPod() && !p.Workload.IsAsleep() && mayLackRoom(p.Workload) {
		next := p.model()
		stake.AddMissingPods(p.Workload, next.Replica, room.Absent{Count: max(1, p.set.CountMissing()), Size: next.Size.Overlaid(p.nextSize())})
	}
	stake.FixedCPUNodes = p.note.FixedCPUNodes()
	if IsHeld(p.Recommendation) || IsStopped(p.Agent.Pause) {
		return stake // It will neither give nor take, so others must not count on that.
	}
	for _, pod := range p.pods {
		if pod.Spec.NodeName == "" {
			continue // Share finds it among the neighbours.
		}
		if wants, ok := p.loanOf(pod); ok {
			stake.AddLoan(pod.Replica, wants, p.note.ExtraCPUFailure())
		}
		if needs, ok := p.claimOf(pod); ok {
			stake.AddRaise(p.Workload, pod.Replica, needs, p.rankOf(pod))
		}
	}
	return stake
}

// mayLackRoom reports whether room could help a workload that fails to create a pod. Only a Deployment says why it does.
func mayLackRoom(w *pods.Workload) bool {
	return w.CreateError == "" || strings.Contains(w.CreateError, "exceeded quota")
}

// loanOf returns the CPU that a pod has or would like to have, and whether a part of that is only lent.
func (p *planner) loanOf(pod *replica) (wants pods.Amount, ok bool) {
	if pods.RestartsFor(pod.Container, pods.CPU) {
		return pods.Amount{}, false // Reclaiming the CPU would restart the container.
	}
	if pod.IsBoostKept {
		return pods.Amount{}, false // Others must not count on CPU that the kubelet does not take back.
	}
	wants = pod.CPU
	if p.history.lacksTemporaryCPU && p.temporary.isWanted {
		wants = wants.AtLeast(wants.MovedTo(p.temporary.target))
	}
	return wants, wants != pod.LastingCPU()
}

// rememberClaims records what each pod would get if there were room. Only a step that applies a recommendation knows the other
// constraints, and no CPU should be reclaimed for a raise that those forbid anyway.
func (p *planner) rememberClaims() {
	p.history.allowed = map[types.UID]pods.Size{}
	for _, pod := range p.pods {
		if pod.constraint != nil {
			p.history.allowed[pod.UID] = pod.allowed
		}
	}
}

// claimOf returns what a pod lacks of its lasting target for want of room.
func (p *planner) claimOf(pod *replica) (needs pods.Size, ok bool) {
	allowed, ok := p.history.allowed[pod.UID]
	if !ok && pod.constraint != nil { // It lags behind its service.
		allowed, ok = pod.allowed, true
	}
	if !ok {
		return pods.Size{}, false
	}
	has := pods.Size{pods.CPU: pod.GrantedCPU(), pods.Memory: pod.Granted[pods.Memory]}
	target := p.resized(pod.Granted, p.target) // The recommendation may have changed since.
	for _, r := range pods.Resources {
		needs[r] = pod.Total(r, allowed[r].AtMost(target[r])).Beyond(pod.Total(r, has[r]))
	}
	return needs, needs != pods.Size{}
}

// rankOf returns the rank of a lasting raise of a pod.
func (p *planner) rankOf(pod *replica) room.Rank {
	switch {
	case p.isShort(pod) && !pod.IsReady():
		return room.RankDown
	case p.isShort(pod), model.IsUrgent(p.Recommendation, size.CPU):
		return room.RankRescue
	case p.findPod(p.isShort) != nil: // The rescue is for another replica.
		return room.RankRaise
	case p.isRescue():
		return room.RankRescue
	default:
		return room.RankRaise
	}
}

// rank returns the rank of what the planner asks for: that of its neediest pod.
func (p *planner) rank() room.Rank {
	if p.isBorrowing {
		return room.RankLent
	}
	best := room.RankRaise
	for _, pod := range p.pods {
		best = min(best, p.rankOf(pod))
	}
	return best
}
