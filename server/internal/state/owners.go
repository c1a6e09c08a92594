package state

import (
	"slices"

	"github.com/tidemark-project/tidemark/internal/model"
	tidemarkv1 "github.com/tidemark-project/tidemark/proto/tidemark/v1"
	"github.com/tidemark-project/tidemark/recommender/reason"
)

// claim is the workload that agents resize for a service. It is the one that a source has reported, or else the one that the
// service's name implies.
type claim struct {
	service, main                 string
	path                          string // namespace/name
	cluster, kind, container, uid string
}

// claimOf returns nil for a service whose source may not have its workload. It would take that from its true owner.
func claimOf(service string, w *tidemarkv1.Workload, labels map[string]string) *claim {
	if labels[model.LabelOutOfScope] != "" {
		return nil
	}
	return newClaim(service, w, labels)
}

func newClaim(service string, w *tidemarkv1.Workload, labels map[string]string) *claim {
	main, _ := model.MainService(model.WholeService(service, labels), w)
	c := &claim{service: service, main: main, path: main, cluster: w.GetCluster(), kind: w.GetKind(), container: w.GetContainer(), uid: w.GetUid()}
	if path := w.GetNamespace() + "/" + w.GetName(); w.GetName() != "" && path != main {
		c.path = path
	}
	return c
}

// competesWith reports whether an agent might resize the workload of another claim for this one.
func (c *claim) competesWith(other *claim) bool {
	differ := func(a, b string) bool { return a != "" && b != "" && a != b }
	switch {
	case c.main == other.main || differ(model.KindName(c.kind), model.KindName(other.kind)):
		return false
	case differ(c.kind, other.kind) && differ(c.uid, other.uid): // They are of different API groups.
		return false
	case differ(c.container, other.container) && model.Tenant(c.service) == model.Tenant(other.service):
		return false
	case c.cluster != "":
		return c.cluster == other.cluster
	case other.cluster == "":
		return !differ(c.uid, other.uid)
	default: // It may be in a cluster without a name. That is credible if its name is the usual one, or agents can check its UID.
		return c.path != c.main && (c.uid == "" || c.uid == other.uid)
	}
}

// setClaim replaces the claim of a record; nil removes it. A claim keeps its turn while its path stays. s.mu must be held.
func (s *State) setClaim(r *record, next *claim) {
	if r.claim != nil && next != nil && r.claim.path == next.path && r.claim.cluster == next.cluster {
		*r.claim = *next
		return
	}
	if old := r.claim; old != nil {
		s.claims[old.path] = slices.DeleteFunc(s.claims[old.path], func(c *claim) bool { return c == old })
		if len(s.claims[old.path]) == 0 {
			delete(s.claims, old.path)
		}
	}
	r.claim = next
	if next != nil {
		s.claims[next.path] = append(s.claims[next.path], next)
	}
}

// Owner returns the other service that a service's workload belongs to, or "" if there is none.
//
// A workload belongs to the service that had it first, so that no source can take it away or have it put on hold. The order of
// arrival is lost in a restart, but the stored recommendations of the later services say that it was taken.
func (s *State) Owner(service string, w *tidemarkv1.Workload, labels map[string]string) string {
	own := newClaim(service, w, labels)
	s.mu.Lock()
	defer s.mu.Unlock()
	isTaken := func(c *claim) bool { return s.records[c.service].summary.HasReason(reason.WorkloadTaken) }
	claims := s.claims[own.path]
	turn := slices.IndexFunc(claims, func(c *claim) bool { return c.service == service && c.cluster == own.cluster })
	for i, other := range claims {
		if !own.competesWith(other) {
			continue
		}
		isFirst := turn < 0 || i < turn
		if turn >= 0 && isTaken(other) != isTaken(claims[turn]) {
			isFirst = !isTaken(other)
		}
		if isFirst && (other.competesWith(own) || turn < 0 || isTaken(claims[turn]) || s.records[service].pending) {
			return other.service
		}
	}
	return ""
}
