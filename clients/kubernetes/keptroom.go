package kubernetes

import (
	"context"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/tidemark-project/tidemark/clients/kubernetes/internal/planner"
	"github.com/tidemark-project/tidemark/clients/kubernetes/internal/room"
)

// This file collects the room that is kept for the successors of evicted pods.

// readKeptRoom adds the room that is kept for the evicted pods of all other services to the constraints.
func (s *step) readKeptRoom() {
	s.Constraints.Kept, s.evictions = s.controller.sharer.keptForOthers(s)
}

// shareStake records the service's stake, before the writes of its action are made. It returns false if the step has
// to decide again, because another has begun an eviction since it read the kept room. The two might count on the same room otherwise.
func (s *step) shareStake(action *planner.Decision) bool {
	if s.actuator.DryRun {
		return true
	}
	isWatched := s.controller.cachesOf(s.Workload.Namespace) != nil
	shared := s.controller.sharer
	shared.mu.Lock()
	defer shared.mu.Unlock()
	if len(action.Writes) > 0 && s.evictions != shared.evictions {
		return false
	}
	if action.EvictedPod() != nil {
		shared.evictions++
		s.evictions = shared.evictions
	}
	if isWatched { // Otherwise the stake would never be renewed.
		shared.setStakeLocked(keyOf(s.Workload), idOf(&s.Service), action.Stake)
	}
	return true
}

// keptForOthers returns the room that is kept for the evicted pods of all services but that of a step, and how many evictions have begun so
// far.
func (s *sharer) keptForOthers(asking *step) (kept []room.KeptRoom, evictions int) {
	own := keyOf(asking.Workload)
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, w := range asking.incomplete {
		if key := keyOf(w); key != own && s.stakes[key] == nil {
			kept = append(kept, planner.KeptRoom(w, asking.Agent, time.Now())...)
		}
	}
	for key, stakes := range s.stakes {
		for id := range stakes {
			if key != own || id != idOf(&asking.Service) {
				kept = append(kept, stakes[id].Kept...)
			}
		}
	}
	return kept, s.evictions
}

// readIncompleteWorkloads finds the workloads that have a pod on its way out or in. An agent that has just started may not have taken a step
// for them, so only their notes tell which room to keep. Those of operators are in no cache.
func (s *step) readIncompleteWorkloads(ctx context.Context) {
	s.incomplete = nil
	if !s.Agent.IsStarting(time.Now()) {
		return
	}
	k := s.controller
	for key, from := range k.findIncompleteWorkloads() {
		if !k.Covers(key.namespace) || !k.actuator.supports(key.kind) {
			continue
		}
		if w, err := from.getWorkload(ctx, key); err == nil && !w.OptedOut() { // Its own step reports an error.
			s.incomplete = append(s.incomplete, w)
		}
	}
}

// findIncompleteWorkloads returns the owners of the pods in the index inTransit, each with its caches.
func (k *Controller) findIncompleteWorkloads() map[workloadKey]*caches {
	all := map[*caches]bool{}
	for _, n := range k.followedNamespaces() {
		all[n.caches.Load()] = true
	}
	delete(all, nil)
	found := map[workloadKey]*caches{}
	for c := range all {
		objects, _ := c.informers[podKind].ByIndex(inTransit, inTransit) // It fails only for an unknown index.
		for _, pod := range objects {
			found[c.keyOf(pod)] = c
		}
	}
	return found
}

func indexInTransit(object any) ([]string, error) {
	if pod, ok := object.(*corev1.Pod); ok && (pod.Spec.NodeName == "" || pod.DeletionTimestamp != nil) {
		return []string{inTransit}, nil
	}
	return nil, nil
}
