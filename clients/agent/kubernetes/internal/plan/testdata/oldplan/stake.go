package plan

import (
	"fmt"
	"strings"

	"k8s.io/apimachinery/pkg/types"

	"github.com/tidemark-project/tidemark/internal/model"
	"github.com/tidemark-project/tidemark/recommender/size"
)

// maxMissingClaims bounds the claims of one workload for pods that it cannot create. The others follow when these are met.
const maxMissingClaims = 10

// rank orders the claims on a node or a quota, whoever owns the pod. The lowest goes first.
type rank int

const (
	rankDown   rank = iota // a replica that is down, or cannot start
	rankRescue             // the rescue of a replica that still runs
	rankRaise              // any other lasting raise
	rankLent               // temporary CPU and boosts
)

// Stake is what a service has borrowed of the room that it shares with others, and what it lacks. Each Action has one, and Share
// settles all of them together.
type Stake struct {
	Service   string // empty if the agent has no recommendation for it
	Namespace string

	loans         []loan
	claims        []claim
	fixedCPUNodes []string // see kube.Note.FixedCPU
}

// IsEmpty reports whether the service has no part in any contest.
func (s *Stake) IsEmpty() bool { return len(s.loans)+len(s.claims)+len(s.fixedCPUNodes) == 0 }

// HasLoans reports whether a pod has temporary CPU or a boost, or waits for temporary CPU.
func (s *Stake) HasLoans() bool { return len(s.loans) > 0 }

// HasClaims reports whether a pod lacks something lasting for want of room, or cannot be created.
func (s *Stake) HasClaims() bool { return len(s.claims) > 0 }

// Nodes returns the names of the nodes on which the service has a loan or a claim.
func (s *Stake) Nodes() (names []string) {
	for i := range s.loans {
		names = append(names, s.loans[i].node)
	}
	for i := range s.claims {
		names = append(names, s.claims[i].node)
	}
	return names
}

// claim is what a pod asks of a node or of quotas, and has not got.
type claim struct {
	class

	id        string // the UID of the pod, or the result of missingPodID
	owner     string // the service or the workload that asks; its own planner does not take the claim for a rival's
	service   string // whose change waits for the room, if any
	namespace string
	node      string // empty if only quotas stand in its way
	who       string // such as "the pod db-0"
	rank      rank
	needs     Size // beyond what the pod has

	isDivisible bool // a part of it helps
}

// loanID identifies a container of a pod.
type loanID struct {
	pod       types.UID
	container string
}

// loan is the CPU that a container has beyond its lasting size, or would like to have.
type loan struct {
	class

	id                  loanID
	service             string
	namespace, node     string
	podName             string
	total               Amount // of the whole pod
	lasting, has, wants Amount

	isBoost    bool
	isStarting bool // the pod is not ready yet
	wasRefused bool // its kubelet has recently had no room for more
}

// missingPodID identifies the nth pod that a workload cannot create.
func missingPodID(namespace, workload string, n int64) string {
	return fmt.Sprintf("%s/%s/%d", namespace, workload, n)
}

func (p *planner) workloadID() string { return p.Workload.Namespace + "/" + p.Workload.Name }

func (p *planner) serviceID() string { return p.workloadID() + ":" + p.Container }

// stake returns the service's loans and claims.
func (p *planner) stake() Stake {
	stake := Stake{Service: p.Recommendation.GetService(), Namespace: p.Workload.Namespace, claims: p.missingPodClaims()}
	if fixed := p.fixedCPU(); fixed != nil {
		stake.fixedCPUNodes = fixed.Nodes
	}
	if IsHeld(p.Recommendation) || IsStopped(p.Agent.Pause) {
		return stake // It will neither give nor take, so others must not count on that.
	}
	for _, pod := range p.pods {
		if pod.Spec.NodeName == "" {
			continue // Share finds it among the neighbours.
		}
		if l, ok := p.loanOf(pod); ok {
			stake.loans = append(stake.loans, l)
		}
		if c, ok := p.claimOf(pod); ok {
			stake.claims = append(stake.claims, c)
		}
	}
	return stake
}

func (p *planner) loanOf(pod *replica) (loan, bool) {
	if restartsFor(pod.container, CPU) {
		return loan{}, false // Giving way would restart the container.
	}
	wants := pod.cpu
	if p.history.lacksTemporaryCPU && p.temporary.isWanted {
		wants = wants.atLeast(wants.movedTo(p.temporary.target))
	}
	lasting := pod.size[CPU].atMost(pod.cpu)
	if wants == lasting {
		return loan{}, false
	}
	refusal := p.extraFailure()
	return loan{
		class: classOf(pod.Pod), id: pod.loanID(), service: p.Recommendation.GetService(), namespace: pod.Namespace, node: pod.Spec.NodeName,
		podName: pod.Name, total: pod.total(CPU, pod.cpu), lasting: lasting, has: pod.cpu, wants: wants,
		isBoost: pod.boost != nil, isStarting: !pod.isReady(), wasRefused: refusal != nil && refusal.IsOn(pod.Spec.NodeName),
	}, true
}

func (r *replica) loanID() loanID { return loanID{r.UID, r.container.Name} }

// rememberClaims records what each pod would get if there were room. Only a step that applies a recommendation knows the other
// constraints, and nobody should give way to a raise that those forbid anyway.
func (p *planner) rememberClaims() {
	p.history.allowed = map[types.UID]Size{}
	for _, pod := range p.pods {
		if pod.constraint != nil {
			p.history.allowed[pod.UID] = pod.allowed
		}
	}
}

// claimOf returns what a pod lacks of its lasting target for want of room.
func (p *planner) claimOf(pod *replica) (claim, bool) {
	allowed, ok := p.history.allowed[pod.UID]
	if !ok {
		return claim{}, false
	}
	has := Size{CPU: pod.grantedCPU(), Memory: pod.granted[Memory]}
	target := p.resized(pod.granted, p.target) // The recommendation may have changed since.
	var needs Size
	for _, r := range resources {
		needs[r] = pod.total(r, allowed[r].atMost(target[r])).beyond(pod.total(r, has[r]))
	}
	return claim{
		class: classOf(pod.Pod), id: string(pod.UID), owner: p.serviceID(), service: p.Recommendation.GetService(), namespace: pod.Namespace,
		node: pod.Spec.NodeName, who: "the pod " + pod.Name, rank: p.rankOf(pod), needs: needs, isDivisible: true,
	}, needs != Size{}
}

// rankOf returns the rank of a lasting raise of a pod.
func (p *planner) rankOf(pod *replica) rank {
	switch {
	case p.isShort(pod) && !pod.isReady():
		return rankDown
	case p.isShort(pod), model.IsUrgent(p.Recommendation, size.CPU):
		return rankRescue
	case p.findPod(p.isShort) != nil: // The rescue is for another replica.
		return rankRaise
	case p.isRescue():
		return rankRescue
	default:
		return rankRaise
	}
}

// rank returns the rank of what the planner asks for: that of its neediest pod.
func (p *planner) rank() rank {
	if p.isBorrowing {
		return rankLent
	}
	best := rankRaise
	for _, pod := range p.pods {
		best = min(best, p.rankOf(pod))
	}
	return best
}

// missingPodClaims returns a claim for each pod that the workload's controller fails to create.
func (p *planner) missingPodClaims() (claims []claim) {
	if !p.lacksPod() {
		return nil
	}
	if why := p.Workload.createError; why != "" && !strings.Contains(why, "exceeded quota") {
		return nil // Room would not help.
	}
	next := p.model()
	needs := next.totalSize(next.size.overlaid(p.nextSize()))
	for n := range min(max(1, p.countMissing()), maxMissingClaims) {
		claims = append(claims, claim{
			class: classOf(next.Pod), id: missingPodID(p.Workload.Namespace, p.Workload.Name, n), owner: p.workloadID(),
			namespace: p.Workload.Namespace, who: "a new pod of the " + p.Workload.Kind + " " + p.Workload.Name, rank: rankDown, needs: needs,
		})
	}
	return claims
}
