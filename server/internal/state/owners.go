package state

import (
	"slices"

	"github.com/tidemark-project/tidemark/internal/model"
	tidemarkv1 "github.com/tidemark-project/tidemark/proto/tidemark/v1"
	"github.com/tidemark-project/tidemark/recommender/reason"
)

// A service is one container of a workload. It is named tenant/name, where the tenant is usually a namespace. Sources report services to
// the server, and agents resize their workloads.
//
// Two services can point at the same Kubernetes workload, for example after the names of services have changed, or when a source of another
// tenant names it. An agent would then resize that workload for both. This file lets only one of them own the workload:
//
//  1. setClaim records the workload that each service points at, its claim. State.claims lists the claims by namespace/name, oldest first.
//  2. competesWith says whether two claims in such a list mean the same workload. They may differ in cluster, kind, container or UID.
//  3. Owner decides between competing claims. The older one usually wins.
//
// For example, "shop/web" claims the Deployment web in the namespace shop. Later "search/x" claims it too. Owner returns "" for "shop/web",
// which is sized as usual. For "search/x" it returns "shop/web", and the caller then stops all changes of "search/x".

// claim is the workload that agents resize for a service. It is the one that a source has reported, or else the one that the
// service's name implies.
type claim struct {
	// main is the service of the pod's main container, without a node pool: "shop/logs" for "shop/logs:proxy" and for "shop/logs@batch".
	// Services with the same main share a workload by design.
	service, main                 string
	path                          string // namespace/name of the workload
	cluster, kind, container, uid string // each is empty if the source has not reported it
}

// claimOf returns the claim of a service, or nil if the token of its source does not allow that workload. Such a service must not take the
// workload from its true owner.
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

// competesWith reports whether an agent that applies the size of c might resize the workload of other. Both claims have the same path. The
// relation is not symmetric, because a claim without a cluster may mean any cluster.
func (c *claim) competesWith(other *claim) bool {
	differ := func(a, b string) bool { return a != "" && b != "" && a != b }
	switch {
	case c.main == other.main || differ(model.KindName(c.kind), model.KindName(other.kind)):
		return false
	case differ(c.kind, other.kind) && differ(c.uid, other.uid): // They are of different API groups.
		return false
	case differ(c.container, other.container) && model.Tenant(c.service) == model.Tenant(other.service):
		return false // One tenant may size two containers of a workload as unrelated services.
	case c.cluster != "":
		return c.cluster == other.cluster
	case other.cluster == "":
		return !differ(c.uid, other.uid)
	// Only other names a cluster. So c may mean the same workload, or one in a second cluster that has no name. Assume the second cluster,
	// and so no conflict, in two cases: c's service is named after its workload, as is the default, or c has another UID, which agents can
	// check.
	default:
		return c.path != c.main && (c.uid == "" || c.uid == other.uid)
	}
}

// setClaim replaces the claim of a record; nil removes it. A claim keeps its position among the claims of a workload while its path and
// cluster stay the same. s.mu must be held.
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
// A workload belongs to the service that claimed it first, so that a later source can neither take it away nor block its changes. The order
// of arrival is lost in a restart. But the stored recommendation of a service that lost has the reason WORKLOAD_TAKEN, and such a service
// ranks after one without that reason.
func (s *State) Owner(service string, w *tidemarkv1.Workload, labels map[string]string) string {
	own := newClaim(service, w, labels)
	s.mu.Lock()
	defer s.mu.Unlock()
	// isTaken reports whether the service of a claim had lost its workload in its latest evaluation.
	isTaken := func(c *claim) bool { return s.records[c.service].summary.HasReason(reason.WorkloadTaken) }
	claims := s.claims[own.path]
	// s.claims has the claims of a workload oldest first. position is -1 if this service has none there yet.
	position := slices.IndexFunc(claims, func(c *claim) bool { return c.service == service && c.cluster == own.cluster })
	for i, other := range claims {
		if !own.competesWith(other) {
			continue
		}
		// isFirst says that other ranks before this service. The older claim does, unless exactly one of the two has lost before.
		isFirst := position < 0 || i < position
		if position >= 0 && isTaken(other) != isTaken(claims[position]) {
			isFirst = !isTaken(other)
		}
		// If the conflict is only one way, as when just one claim names a cluster, a service keeps a workload that it already has. It
		// loses only if its claim is new, it has lost before, or it has not been evaluated yet (pending).
		if isFirst && (other.competesWith(own) || position < 0 || isTaken(claims[position]) || s.records[service].pending) {
			return other.service
		}
	}
	return ""
}
