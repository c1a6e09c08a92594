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

// keptForOthers returns the room that is kept for the evicted pods of all services but one. It does not wait for the next call of Share,
// as a raise could take that room meanwhile.
func (s *sharer) keptForOthers(own workloadKey, container string) (kept []room.KeptRoom) {
	noted := s.controller.findLeavingWorkloads()
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, w := range noted {
		if key := keyOf(w); key != own && s.stakes[key] == nil { // An agent that has just started has not taken a step for it yet.
			kept = append(kept, plan.KeptRoom(w, time.Now())...)
		}
	}
	for key, stakes := range s.stakes {
		for name := range stakes {
			if key != own || name != container {
				kept = append(kept, stakes[name].Kept...)
			}
		}
	}
	return kept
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
