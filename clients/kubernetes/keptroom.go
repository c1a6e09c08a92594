package kubernetes

import (
	"context"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/tidemark-project/tidemark/clients/kubernetes/internal/planner"
	"github.com/tidemark-project/tidemark/clients/kubernetes/internal/room"
)

// When the agent evicts a pod, it has checked that there is room (free capacity on a node and under the quotas) for the pod that replaces
// it. Until that pod has a node, no other service may use this room for a raise or an eviction of its own. This file keeps the room for it.
//
// A service is one container of a workload. A step makes one decision for a service (an "action"), and executes it. The steps of different
// workloads run concurrently, and coordinate through the Controller's roomSharer:
//
//  1. Before it decides, a step reads the room that the other services keep, and the number of evictions so far (readKeptRoom).
//  2. Before it writes, it publishes the room that its own service counts on, its "commitments" (publishCommitments).
//
// For example, steps A and B both read a count of 7 evictions, and both choose the last 4 GiB of a node. A publishes its eviction first,
// which raises the count to 8. B then finds that the count has changed. It decides again, and now sees that A keeps those 4 GiB.
//
// Commitments are lost when the agent restarts. For a while after a start, readWorkloadsInTransit therefore finds the workloads that may be
// replacing a pod, and keptForOthers derives their room from their annotations.

// readKeptRoom adds the room that is kept for the evicted pods of all other services to the constraints.
func (s *step) readKeptRoom() {
	s.Constraints.Kept, s.evictions = s.controller.sharer.keptForOthers(s)
}

// publishCommitments tells the other services which room this one counts on, before the writes of its action are made. It returns false if
// another step has begun an eviction since this one read the kept room. The step then has to decide again, or the two might count on the
// same room.
func (s *step) publishCommitments(action *planner.Decision) bool {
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
	if isWatched { // Without a watch, no later step would update or remove the commitments.
		shared.setCommitmentsLocked(keyOf(s.Workload), idOf(&s.Service), action.Commitments)
	}
	return true
}

// keptForOthers returns the room that is kept for the evicted pods of all services except that of the asking step. It also returns how many
// evictions have begun so far.
func (s *roomSharer) keptForOthers(asking *step) (kept []room.KeptRoom, evictions int) {
	own := keyOf(asking.Workload)
	s.mu.Lock()
	defer s.mu.Unlock()
	// Commitments are kept only in memory, and are lost in a restart. Until a workload with a terminating or unscheduled pod has published
	// new ones, derive its room from the agent's annotations on it.
	for _, w := range asking.workloadsInTransit {
		if key := keyOf(w); key != own && s.commitments[key] == nil {
			kept = append(kept, planner.KeptRoom(w, asking.Agent, time.Now())...)
		}
	}
	for key, byService := range s.commitments {
		for id := range byService {
			if key != own || id != idOf(&asking.Service) {
				kept = append(kept, byService[id].Kept...)
			}
		}
	}
	return kept, s.evictions
}

// readWorkloadsInTransit finds the workloads that have a terminating or an unscheduled pod, while the agent has only just started. It may
// not have taken a step for them yet, so only their notes (the agent's annotations) tell which room to keep. The workloads of operators are
// in no cache, and are read from the API server.
func (s *step) readWorkloadsInTransit(ctx context.Context) {
	s.workloadsInTransit = nil
	if !s.Agent.IsStarting(time.Now()) {
		return
	}
	k := s.controller
	for key, from := range k.findWorkloadsInTransit() {
		if !k.Covers(key.namespace) || !k.actuator.supports(key.kind) {
			continue
		}
		if w, err := from.getWorkload(ctx, key); err == nil && !w.OptedOut() { // An error is left to that workload's own step to report.
			s.workloadsInTransit = append(s.workloadsInTransit, w)
		}
	}
}

// findWorkloadsInTransit returns the workloads that have a terminating or an unscheduled pod, each with the caches that hold it.
func (k *Controller) findWorkloadsInTransit() map[workloadKey]*caches {
	all := map[*caches]bool{} // Namespaces may share their caches, or have none yet.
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

// indexInTransit is the index function for the pods that are terminating or have no node. The index inTransit lists them all under one key,
// which is its own name.
func indexInTransit(object any) ([]string, error) {
	if pod, ok := object.(*corev1.Pod); ok && (pod.Spec.NodeName == "" || pod.DeletionTimestamp != nil) {
		return []string{inTransit}, nil
	}
	return nil, nil
}
