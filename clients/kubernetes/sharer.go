package kubernetes

import (
	"context"
	"maps"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/tidemark-project/tidemark/clients/agent"
	"github.com/tidemark-project/tidemark/clients/kubernetes/internal/planner"
	"github.com/tidemark-project/tidemark/clients/kubernetes/internal/room"
	"github.com/tidemark-project/tidemark/internal/wait/ctxtime"
)

// The agent gives pods temporary CPU during a surge of load. Such CPU is a loan: it has to be returned when another pod needs that room,
// the free capacity on the node or under the quota. The package planner decides for one service (one container of a workload) at a time, so
// this file brings together what all services have borrowed and need, and pauses lending on each node and in each namespace where room is
// short. Pods with a loan there then return it.

const (
	// shareInterval is the time between two calls of renewLoanPauses, and shareTimeout bounds the reads of one.
	shareInterval = 2 * time.Second
	shareTimeout  = 5 * time.Second
	// failedCreateInterval is how often the Events of a namespace with loans are read.
	failedCreateInterval = 10 * time.Second
)

// roomSharer collects the commitments of a Controller's services: their loans, the room that they lack, and the room that is kept for their
// evicted pods. Every few seconds it finds out where loans have to be returned, and enqueues the workloads that have borrowed there.
type roomSharer struct {
	controller *Controller
	neighbours *neighbours                     // the pods of all workloads that the agent can see
	loanPauses atomic.Pointer[room.LoanPauses] // where lending is paused; nil at first
	host       atomic.Pointer[agent.Agent]     // the agent that runs the Controller and talks to the server, or nil

	mu          sync.Mutex
	commitments map[workloadKey]map[serviceID]room.Commitments // empty commitments are left out
	// evictions counts the evictions that have begun. If it changes while the planner decides for a service, that decision is made again,
	// so that two evicted pods do not count on the same room.
	evictions int

	eventsRead map[string]time.Time // when the Events of each namespace were last read; only run uses it
}

func newRoomSharer(k *Controller) *roomSharer {
	return &roomSharer{controller: k, neighbours: newNeighbours(), commitments: map[workloadKey]map[serviceID]room.Commitments{}, eventsRead: map[string]time.Time{}}
}

// Attach implements agent.Mediator.
func (k *Controller) Attach(a *agent.Agent) { k.sharer.host.Store(a) }

// setCommitmentsLocked replaces the commitments of a workload's service. s.mu must be held.
func (s *roomSharer) setCommitmentsLocked(key workloadKey, id serviceID, commitments room.Commitments) {
	if commitments.IsEmpty() {
		s.dropLocked(key, func(other serviceID) bool { return other == id })
		return
	}
	if s.commitments[key] == nil {
		s.commitments[key] = map[serviceID]room.Commitments{}
	}
	s.commitments[key][id] = commitments
}

// retainCommitments forgets the commitments of a workload, apart from those of some services.
func (s *roomSharer) retainCommitments(key workloadKey, services []planner.Service) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.dropLocked(key, func(id serviceID) bool {
		return !slices.ContainsFunc(services, func(service planner.Service) bool { return idOf(&service) == id })
	})
}

// dropLocked forgets the commitments of some services of a workload. s.mu must be held.
func (s *roomSharer) dropLocked(key workloadKey, isDropped func(serviceID) bool) {
	maps.DeleteFunc(s.commitments[key], func(id serviceID, _ room.Commitments) bool { return isDropped(id) })
	if len(s.commitments[key]) == 0 {
		delete(s.commitments, key)
	}
}

// listCommitments returns the commitments of all services, and the workload of each loan.
func (s *roomSharer) listCommitments() (all []room.Commitments, borrowers map[room.Loan]workloadKey) {
	s.mu.Lock()
	defer s.mu.Unlock()
	borrowers = map[room.Loan]workloadKey{}
	for key, byService := range s.commitments {
		for _, commitments := range byService {
			all = append(all, commitments)
			for _, loan := range commitments.Loans {
				borrowers[loan] = key
			}
		}
	}
	return all, borrowers
}

// run renews the pauses of lending until ctx ends.
func (s *roomSharer) run(ctx context.Context) error {
	for {
		ctxtime.Sleep(ctx, shareInterval)
		if ctx.Err() != nil {
			return ctx.Err()
		}
		_ = s.controller.confinePanic(ctx, "the sharing of nodes and quotas", func() { s.renewLoanPauses(ctx) }) // The status shows a panic.
	}
}

// renewLoanPauses computes where lending is paused, and enqueues the workloads that have a loan there.
func (s *roomSharer) renewLoanPauses(ctx context.Context) {
	ctx, cancel := context.WithTimeout(ctx, shareTimeout)
	defer cancel()
	commitments, borrowers := s.listCommitments()
	if len(borrowers) == 0 && s.loanPauses.Load().IsEmpty() {
		return
	}
	var nodeNames []string
	cluster := &room.Cluster{Commitments: commitments, Inventory: room.Inventory{Neighbours: s.neighbours.all(), SeesAllPods: s.neighbours.seesAll()}}
	maps.DeleteFunc(s.eventsRead, func(_ string, read time.Time) bool { return time.Since(read) >= failedCreateInterval })
	for loan := range borrowers {
		nodeNames = append(nodeNames, loan.Node)
		// A pod that a full quota has refused does not exist, so only an Event shows that it needs room.
		cluster.FailedCreates = append(cluster.FailedCreates, s.readFailedCreates(ctx, loan.Namespace)...)
	}
	var err error
	cluster.Nodes, err = s.controller.nodes.get(ctx, s.controller.actuator.Client, nodeListLifetime, nodeNames)
	s.logFailure(ctx, "nodes", err)

	pauses := s.loanPauses.Load().Renewed(cluster, time.Now())
	s.loanPauses.Store(pauses)
	for loan, key := range borrowers {
		if _, isPaused := pauses.FindPausedPlace(loan); isPaused {
			s.controller.enqueue(key)
		}
	}
}

// readFailedCreates returns the Events of refused pods in a namespace, unless they have just been read.
func (s *roomSharer) readFailedCreates(ctx context.Context, namespace string) []corev1.Event {
	if _, isRead := s.eventsRead[namespace]; isRead {
		return nil
	}
	s.eventsRead[namespace] = time.Now()
	list, err := s.controller.actuator.Client.CoreV1().Events(namespace).List(ctx, metav1.ListOptions{FieldSelector: "reason=FailedCreate"})
	if err != nil {
		s.logFailure(ctx, "Events", err)
		return nil
	}
	return list.Items
}

// logFailure logs a failed read. It uses the debug level, because the work on each service reports an unreachable API server already.
func (s *roomSharer) logFailure(ctx context.Context, what string, err error) {
	if err != nil {
		s.controller.actuator.Logger.DebugContext(ctx, "room is shared without a fresh list", "of", what, "error", err)
	}
}
