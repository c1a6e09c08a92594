package kubernetes

import (
	"strings"
	"time"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime"

	"github.com/tidemark-project/tidemark/clients/agent/kubernetes/internal/plan"
	"github.com/tidemark-project/tidemark/clients/agent/kubernetes/internal/pods"
	"github.com/tidemark-project/tidemark/clients/agent/kubernetes/internal/room"
	"github.com/tidemark-project/tidemark/internal/kube"
)

// This file collects the room that is kept for the successors of evicted pods.

// readKeptRoom adds the room that is kept for the evicted pods of all other services to the constraints.
func (s *step) readKeptRoom() {
	s.Constraints.Kept, s.evictions = s.controller.sharer.keptForOthers(keyOf(s.Workload), s.Container, s.Agent)
}

// shareStake enters the service into the contests for room, before the writes of its action are made. It returns false if the step has
// to decide again, because another has begun an eviction since it read the kept room. The two might count on the same room otherwise.
func (s *step) shareStake(action *plan.Action) bool {
	if s.controller == nil || s.actuator.DryRun {
		return true
	}
	isWatched := s.controller.cachesOf(s.Workload.Namespace).watches(s.Workload.Kind)
	shared := s.controller.sharer
	shared.mu.Lock()
	defer shared.mu.Unlock()
	if len(action.Writes) > 0 && s.evictions != shared.evictions {
		return false
	}
	if action.Evicts() {
		shared.evictions++
		s.evictions = shared.evictions
	}
	if isWatched { // Otherwise the stake would never be renewed.
		shared.setStakeLocked(keyOf(s.Workload), s.Container, action.Stake)
	}
	return true
}

// keptForOthers returns the room that is kept for the evicted pods of all services but one, and how many evictions have begun so far. It
// does not wait for the next call of Share, as a raise could take that room meanwhile.
func (s *sharer) keptForOthers(own workloadKey, container string, agent plan.Agent) (kept []room.KeptRoom, evictions int) {
	noted := s.controller.findLeavingWorkloads()
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, w := range noted {
		if key := keyOf(w); key != own && s.stakes[key] == nil { // An agent that has just started has not taken a step for it yet.
			kept = append(kept, plan.KeptRoom(w, agent, time.Now())...)
		}
	}
	for key, stakes := range s.stakes {
		for name := range stakes {
			if key != own || name != container {
				kept = append(kept, stakes[name].Kept...)
			}
		}
	}
	return kept, s.evictions
}

// findLeavingWorkloads returns the workloads in the index byLeaving.
func (k *Controller) findLeavingWorkloads() (found []*pods.Workload) {
	all := map[*caches]bool{}
	k.mu.Lock()
	for _, n := range k.namespaces {
		all[n.caches.Load()] = true
	}
	k.mu.Unlock()
	delete(all, nil)
	for c := range all {
		for _, informer := range c.informers {
			objects, _ := informer.ByIndex(byLeaving, byLeaving) // It fails only for an unknown index.
			for _, object := range objects {
				if w := pods.NewWorkload(object.(runtime.Object)); k.Covers(w.Namespace) && !w.OptedOut() {
					found = append(found, w)
				}
			}
		}
	}
	return found
}

func indexLeaving(object any) ([]string, error) {
	annotations := object.(metav1.Object).GetAnnotations()
	for name := range annotations {
		if n := kube.ReadNote(annotations, strings.TrimPrefix(name, kube.NotePrefix)); n != nil && n.Leaving != nil {
			return []string{byLeaving}, nil
		}
	}
	return nil, nil
}
