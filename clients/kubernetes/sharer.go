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

const (
	// shareInterval is the time between two renewals of the rests, and shareTimeout bounds the reads of one.
	shareInterval = 2 * time.Second
	shareTimeout  = 5 * time.Second
	// failedCreateInterval is how often the Events of a namespace with loans are read.
	failedCreateInterval = 10 * time.Second
)

// sharer collects the stakes of a Controller's services. It finds out every few seconds where lent CPU has to return, and has the
// services that have borrowed there take a step.
type sharer struct {
	controller *Controller
	neighbours *neighbours
	rests      atomic.Pointer[room.Rests]
	host       atomic.Pointer[agent.Agent] // nil unless an agent runs the Controller

	mu        sync.Mutex
	stakes    map[workloadKey]map[serviceID]room.Stake // none is empty
	evictions int                                      // how many the steps have begun

	eventsRead map[string]time.Time // by namespace; it belongs to run
}

func newSharer(k *Controller) *sharer {
	return &sharer{controller: k, neighbours: newNeighbours(), stakes: map[workloadKey]map[serviceID]room.Stake{}, eventsRead: map[string]time.Time{}}
}

// Attach implements agent.Mediator.
func (k *Controller) Attach(a *agent.Agent) { k.sharer.host.Store(a) }

// setStakeLocked replaces the stake of a workload's service. s.mu must be held.
func (s *sharer) setStakeLocked(key workloadKey, id serviceID, stake room.Stake) {
	if stake.IsEmpty() {
		s.dropLocked(key, func(other serviceID) bool { return other == id })
		return
	}
	if s.stakes[key] == nil {
		s.stakes[key] = map[serviceID]room.Stake{}
	}
	s.stakes[key][id] = stake
}

// keepStakes forgets the stakes of a workload, apart from those of some services.
func (s *sharer) keepStakes(key workloadKey, services []planner.Service) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.dropLocked(key, func(id serviceID) bool {
		return !slices.ContainsFunc(services, func(service planner.Service) bool { return idOf(&service) == id })
	})
}

// dropLocked forgets the stakes of some services of a workload. s.mu must be held.
func (s *sharer) dropLocked(key workloadKey, isDropped func(serviceID) bool) {
	maps.DeleteFunc(s.stakes[key], func(id serviceID, _ room.Stake) bool { return isDropped(id) })
	if len(s.stakes[key]) == 0 {
		delete(s.stakes, key)
	}
}

// listStakes returns all stakes, and the workload of each loan.
func (s *sharer) listStakes() (stakes []room.Stake, borrowers map[room.Loan]workloadKey) {
	s.mu.Lock()
	defer s.mu.Unlock()
	borrowers = map[room.Loan]workloadKey{}
	for key, byService := range s.stakes {
		for _, stake := range byService {
			stakes = append(stakes, stake)
			for _, loan := range stake.Loans {
				borrowers[loan] = key
			}
		}
	}
	return stakes, borrowers
}

// run shares the room until ctx ends.
func (s *sharer) run(ctx context.Context) error {
	for {
		ctxtime.Sleep(ctx, shareInterval)
		if ctx.Err() != nil {
			return ctx.Err()
		}
		_ = s.controller.confinePanic(ctx, "the sharing of nodes and quotas", func() { s.share(ctx) }) // The status shows it.
	}
}

// share renews the rests once.
func (s *sharer) share(ctx context.Context) {
	ctx, cancel := context.WithTimeout(ctx, shareTimeout)
	defer cancel()
	stakes, borrowers := s.listStakes()
	if len(borrowers) == 0 && s.rests.Load().IsEmpty() {
		return
	}
	var nodeNames []string
	cluster := &room.Cluster{Stakes: stakes, Inventory: room.Inventory{Neighbours: s.neighbours.all(), SeesAllPods: s.neighbours.seesAll()}}
	maps.DeleteFunc(s.eventsRead, func(_ string, read time.Time) bool { return time.Since(read) >= failedCreateInterval })
	for loan := range borrowers {
		nodeNames = append(nodeNames, loan.Node)
		cluster.FailedCreates = append(cluster.FailedCreates, s.readFailedCreates(ctx, loan.Namespace)...)
	}
	var err error
	cluster.Nodes, err = s.controller.nodes.get(ctx, s.controller.actuator.Client, nodeListLifetime, nodeNames)
	s.logFailure(ctx, "nodes", err)

	rests := s.rests.Load().Renewed(cluster, time.Now())
	s.rests.Store(rests)
	for loan, key := range borrowers {
		if _, isResting := rests.Forbid(loan); isResting {
			s.controller.enqueue(key)
		}
	}
}

// readFailedCreates returns the Events of refused pods in a namespace, unless they have just been read.
func (s *sharer) readFailedCreates(ctx context.Context, namespace string) []corev1.Event {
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

// logFailure is quiet, as the steps of the services report an API server that is away.
func (s *sharer) logFailure(ctx context.Context, what string, err error) {
	if err != nil {
		s.controller.actuator.Logger.DebugContext(ctx, "room is shared without a fresh list", "of", what, "error", err)
	}
}
