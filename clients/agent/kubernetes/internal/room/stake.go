package room

import (
	"fmt"

	"k8s.io/apimachinery/pkg/types"

	"github.com/tidemark-project/tidemark/clients/agent/kubernetes/internal/pods"
)

// Rank orders the claims on a node or a quota, whoever owns the pod. The lowest goes first.
type Rank int

const (
	RankDown   Rank = iota // a replica that is down, or cannot start
	RankRescue             // the rescue of a replica that still runs
	RankRaise              // any other lasting raise
	RankLent               // temporary CPU and boosts
)

// Stake is what a service has borrowed of the room that it shares with others, and what it lacks. Each Action has one, and Share
// settles all of them together.
type Stake struct {
	Service   string // empty if the agent has no recommendation for it
	Namespace string

	Loans         []Loan
	Claims        []Claim
	FixedCPUNodes []string // see kube.Note.FixedCPU
}

// IsEmpty reports whether the service has no part in any contest.
func (s *Stake) IsEmpty() bool { return len(s.Loans)+len(s.Claims)+len(s.FixedCPUNodes) == 0 }

// HasLoans reports whether a pod has temporary CPU or a boost, or waits for temporary CPU.
func (s *Stake) HasLoans() bool { return len(s.Loans) > 0 }

// HasClaims reports whether a pod lacks something lasting for want of room, or cannot be created.
func (s *Stake) HasClaims() bool { return len(s.Claims) > 0 }

// Nodes returns the names of the nodes on which the service has a loan or a claim.
func (s *Stake) Nodes() (names []string) {
	for i := range s.Loans {
		names = append(names, s.Loans[i].Node)
	}
	for i := range s.Claims {
		names = append(names, s.Claims[i].Node)
	}
	return names
}

// Claim is what a pod asks of a node or of quotas, and has not got.
type Claim struct {
	Class

	ID        string // the UID of the pod, or the result of missingPodID
	Owner     string // the service or the workload that asks; its own planner does not take the claim for a rival's
	Service   string // whose change waits for the room, if any
	Namespace string
	Node      string // empty if only quotas stand in its way
	Who       string // such as "the pod db-0"
	Rank      Rank
	Needs     pods.Size // beyond what the pod has

	IsDivisible bool // a part of it helps
}

// loanID identifies a container of a pod.
type loanID struct {
	pod       types.UID
	container string
}

// LoanIDOf identifies the container of a replica.
func LoanIDOf(r *pods.Replica) loanID { return loanID{r.UID, r.Container.Name} }

// Loan is the CPU that a container has beyond its lasting size, or would like to have.
type Loan struct {
	Class

	ID                  loanID
	Service             string
	Namespace, Node     string
	PodName             string
	Total               pods.Amount // of the whole pod
	Lasting, Has, Wants pods.Amount

	IsBoost    bool
	IsStarting bool // the pod is not ready yet
	WasRefused bool // its kubelet has recently had no room for more
}

// MissingPodID identifies the nth pod that a workload cannot create.
func MissingPodID(namespace, workload string, n int64) string {
	return fmt.Sprintf("%s/%s/%d", namespace, workload, n)
}
