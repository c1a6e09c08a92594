package plan

import (
	"strings"

	"k8s.io/apimachinery/pkg/types"

	"github.com/tidemark-project/tidemark/clients/agent/kubernetes/internal/pods"
	"github.com/tidemark-project/tidemark/clients/agent/kubernetes/internal/room"
	"github.com/tidemark-project/tidemark/internal/model"
	"github.com/tidemark-project/tidemark/recommender/size"
)

// maxMissingClaims bounds the claims of one workload for pods that it cannot create. The others follow when these are met.
const maxMissingClaims = 10

func (p *planner) workloadID() string { return p.Workload.Namespace + "/" + p.Workload.Name }

func (p *planner) serviceID() string { return p.workloadID() + ":" + p.Container }

// stake returns the service's loans and claims.
func (p *planner) stake() room.Stake {
	stake := room.Stake{Service: p.Recommendation.GetService(), Namespace: p.Workload.Namespace, Claims: p.missingPodClaims()}
	if fixed := p.fixedCPU(); fixed != nil {
		stake.FixedCPUNodes = fixed.Nodes
	}
	if IsHeld(p.Recommendation) || IsStopped(p.Agent.Pause) {
		return stake // It will neither give nor take, so others must not count on that.
	}
	for _, pod := range p.pods {
		if pod.Spec.NodeName == "" {
			continue // Share finds it among the neighbours.
		}
		if l, ok := p.loanOf(pod); ok {
			stake.Loans = append(stake.Loans, l)
		}
		if c, ok := p.claimOf(pod); ok {
			stake.Claims = append(stake.Claims, c)
		}
	}
	return stake
}

func (p *planner) loanOf(pod *replica) (room.Loan, bool) {
	if pods.RestartsFor(pod.Container, pods.CPU) {
		return room.Loan{}, false // Giving way would restart the container.
	}
	wants := pod.CPU
	if p.history.lacksTemporaryCPU && p.temporary.isWanted {
		wants = wants.AtLeast(wants.MovedTo(p.temporary.target))
	}
	lasting := pod.Size[pods.CPU].AtMost(pod.CPU)
	if wants == lasting {
		return room.Loan{}, false
	}
	refusal := p.extraFailure()
	return room.Loan{
		Class: room.ClassOf(pod.Pod), ID: room.LoanIDOf(pod.Replica), Service: p.Recommendation.GetService(), Namespace: pod.Namespace, Node: pod.Spec.NodeName,
		PodName: pod.Name, Total: pod.Total(pods.CPU, pod.CPU), Lasting: lasting, Has: pod.CPU, Wants: wants,
		IsBoost: pod.Boost != nil, IsStarting: !pod.IsReady(), WasRefused: refusal != nil && refusal.IsOn(pod.Spec.NodeName),
	}, true
}

// rememberClaims records what each pod would get if there were room. Only a step that applies a recommendation knows the other
// constraints, and nobody should give way to a raise that those forbid anyway.
func (p *planner) rememberClaims() {
	p.history.allowed = map[types.UID]pods.Size{}
	for _, pod := range p.pods {
		if pod.constraint != nil {
			p.history.allowed[pod.UID] = pod.allowed
		}
	}
}

// claimOf returns what a pod lacks of its lasting target for want of room.
func (p *planner) claimOf(pod *replica) (room.Claim, bool) {
	allowed, ok := p.history.allowed[pod.UID]
	if !ok {
		return room.Claim{}, false
	}
	has := pods.Size{pods.CPU: pod.GrantedCPU(), pods.Memory: pod.Granted[pods.Memory]}
	target := p.resized(pod.Granted, p.target) // The recommendation may have changed since.
	var needs pods.Size
	for _, r := range pods.Resources {
		needs[r] = pod.Total(r, allowed[r].AtMost(target[r])).Beyond(pod.Total(r, has[r]))
	}
	return room.Claim{
		Class: room.ClassOf(pod.Pod), ID: string(pod.UID), Owner: p.serviceID(), Service: p.Recommendation.GetService(), Namespace: pod.Namespace,
		Node: pod.Spec.NodeName, Who: "the pod " + pod.Name, Rank: p.rankOf(pod), Needs: needs, IsDivisible: true,
	}, needs != pods.Size{}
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

// missingPodClaims returns a claim for each pod that the workload's controller fails to create.
func (p *planner) missingPodClaims() (claims []room.Claim) {
	if !p.lacksPod() {
		return nil
	}
	if why := p.Workload.CreateError; why != "" && !strings.Contains(why, "exceeded quota") {
		return nil // Room would not help.
	}
	next := p.model()
	needs := next.TotalSize(next.Size.Overlaid(p.nextSize()))
	for n := range min(max(1, p.countMissing()), maxMissingClaims) {
		claims = append(claims, room.Claim{
			Class: room.ClassOf(next.Pod), ID: room.MissingPodID(p.Workload.Namespace, p.Workload.Name, n), Owner: p.workloadID(),
			Namespace: p.Workload.Namespace, Who: "a new pod of the " + p.Workload.Kind + " " + p.Workload.Name, Rank: room.RankDown, Needs: needs,
		})
	}
	return claims
}
