package room

import (
	"fmt"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/types"
	podresource "k8s.io/component-helpers/resource"

	"github.com/tidemark-project/tidemark/internal/agent/kubernetes/internal/pods"
	"github.com/tidemark-project/tidemark/internal/kube"
)

// maxMissingClaims bounds the claims of one workload for pods that it cannot create. The others follow when these are met.
const maxMissingClaims = 10

// Rank orders the claims on a node or a quota, whoever owns the pod. The lowest goes first.
type Rank int

// The ranks.
const (
	RankDown   Rank = iota // a replica that is down, or cannot start
	RankRescue             // the rescue of a replica that still runs
	RankRaise              // any other lasting raise
	RankLent               // temporary CPU and boosts
)

// Stake is what a service has borrowed of the room that it shares with others, and what it lacks. The planner returns one with each
// step, and Share settles all of them together.
type Stake struct {
	Service   string // empty if the agent has no recommendation for it
	Namespace string

	FixedCPUNodes []string // see kube.Note.FixedCPU
	Kept          []KeptRoom

	loans  []loan
	claims []claim
}

// KeptRoom is room on a node that the successor of an evicted pod may need. The scheduler keeps nothing for a pod that fits nowhere, so
// the agent at least keeps its own raises and moves out. That goes before every claim, and takes no contest.
type KeptRoom struct {
	owner, node string
	pod         types.UID
	size        pods.Size
	mayRunOn    func(*corev1.Node) bool // nil while there is no successor
}

// KeepRoom returns such room for a pod of a workload. The size is that of a whole pod.
func KeepRoom(w *pods.Workload, pod types.UID, node string, size pods.Size) KeptRoom {
	return KeptRoom{owner: workloadOwner(w), node: node, pod: pod, size: size}
}

// LimitedTo cuts the room to what a successor requests. Nothing is left of it on a node that the successor cannot use.
func (k KeptRoom) LimitedTo(successor *corev1.Pod) KeptRoom {
	k.size, k.mayRunOn = k.size.AtMost(pods.TotalOf(successor, podresource.PodResourcesOptions{})), nodeFilter(successor)
	return k
}

// AddLoan adds the extra CPU of a replica, which would like to have an amount in all. The refusal is the last one of a kubelet to
// give the service extra CPU, or nil.
func (s *Stake) AddLoan(pod *pods.Replica, wants pods.Amount, refusal *kube.Failure) {
	s.loans = append(s.loans, loan{
		class: classOf(pod.Pod), id: loanIDOf(pod), service: s.Service, namespace: pod.Namespace, node: pod.Spec.NodeName, podName: pod.Name,
		total: pod.Total(pods.CPU, pod.CPU), lasting: pod.LastingCPU(), has: pod.CPU, wants: wants,
		isBoost: pod.Boost != nil, isStarting: !pod.IsReady(), wasRefused: refusal != nil && refusal.IsOn(pod.Spec.NodeName),
	})
}

// AddRaise adds the claim of a replica of a workload that needs more than it has, counted for the whole pod. A part of that helps.
func (s *Stake) AddRaise(w *pods.Workload, pod *pods.Replica, needs pods.Size, rank Rank) {
	s.claims = append(s.claims, claim{
		class: classOf(pod.Pod), id: string(pod.UID), owner: serviceOwner(w, pod.Container.Name), service: s.Service, namespace: pod.Namespace,
		node: pod.Spec.NodeName, who: "the pod " + pod.Name, rank: rank, needs: needs, isDivisible: true,
	})
}

// AddMissingPods adds a claim for each pod that a workload cannot create. Those are like the replica next.
func (s *Stake) AddMissingPods(w *pods.Workload, next *pods.Replica, missing Absent) {
	for n := range min(missing.Count, maxMissingClaims) {
		s.claims = append(s.claims, claim{
			class: classOf(next.Pod), id: missingPodID(w.Namespace, w.Name, n), owner: workloadOwner(w), namespace: w.Namespace,
			who: "a new pod of the " + w.Kind + " " + w.Name, rank: RankDown, needs: next.TotalSize(missing.Size),
		})
	}
}

// IsEmpty reports whether the service has no part in any contest.
func (s *Stake) IsEmpty() bool {
	return len(s.loans)+len(s.claims)+len(s.FixedCPUNodes)+len(s.Kept) == 0
}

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
	rank      Rank
	needs     pods.Size // beyond what the pod has

	isDivisible bool // a part of it helps
}

// loanID identifies a container of a pod.
type loanID struct {
	pod       types.UID
	container string
}

// loanIDOf identifies the container of a replica.
func loanIDOf(r *pods.Replica) loanID { return loanID{r.UID, r.Container.Name} }

// loan is the CPU that a container has beyond its lasting size, or would like to have.
type loan struct {
	class

	id                  loanID
	service             string
	namespace, node     string
	podName             string
	total               pods.Amount // of the whole pod
	lasting, has, wants pods.Amount

	isBoost    bool
	isStarting bool // the pod is not ready yet
	wasRefused bool // its kubelet has recently had no room for more
}

// missingPodID identifies the nth pod that a workload cannot create.
func missingPodID(namespace, workload string, n int64) string {
	return fmt.Sprintf("%s/%s/%d", namespace, workload, n)
}

// workloadOwner returns the owner of the claims for the missing pods of a workload.
func workloadOwner(w *pods.Workload) string { return w.Namespace + "/" + w.Name }

// serviceOwner returns the owner of the claims for the raises of a container.
func serviceOwner(w *pods.Workload, container string) string {
	return workloadOwner(w) + ":" + container
}
