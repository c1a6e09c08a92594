package planner

import (
	"cmp"
	"fmt"
	"maps"
	"slices"

	"github.com/tidemark-project/tidemark/clients/kubernetes/internal/pods"
	"github.com/tidemark-project/tidemark/recommender/reason"
)

// One field may set the size of several services, such as the hosts of a ClickHouse cluster. They are its members.

// sharedField says what all members of a field need and allow.
type sharedField struct{ *facts }

// SharedContainers returns the containers of a workload that are other members of the service's field. The workload is the
// service's own, or one of its siblings.
func (s *Service) SharedContainers(w *pods.Workload) []string {
	own := s.Workload.Operated.SizeFields[s.Container]
	return slices.DeleteFunc(slices.Sorted(maps.Keys(w.Operated.SizeFields)), func(container string) bool {
		if own == nil || !slices.Equal(w.Operated.SizeFields[container].Path, own.Path) {
			return true
		}
		return w == s.Workload && container == s.Container
	})
}

// members returns a planner for each member, this service first. Its recommendation is nil if the agent has none that it may apply.
func (s *sharedField) members() []*planner {
	members := []*planner{newPlanner(s.facts)}
	for _, service := range s.requireConstraints().Members {
		members = append(members, newPlanner(loadFacts(&Snapshot{Service: service, Agent: s.Agent}, s.now)))
	}
	return members
}

// checkReplaced refuses if the operator must not replace the pods of a member. The replicas of other workloads count if they
// serve the same shard.
func (s *sharedField) checkReplaced(m *planner) *Action {
	var peers int32
	labels := s.Workload.Resource().Kind.ShardLabels
	for _, w := range append([]*pods.Workload{s.Workload}, s.requireConstraints().Siblings...) {
		differs := func(label string) bool { return w.Labels[label] == "" || w.Labels[label] != m.Workload.Labels[label] }
		servesSameShard := len(labels) > 0 && !slices.ContainsFunc(labels, differs)
		if w == m.Workload || servesSameShard {
			peers += w.Replicas
		}
	}
	if why := s.Workload.Resource().Downtime(); why != "" && m.Recommendation.GetDisruption() == rolling {
		return refuse("the operator would replace its pods with an outage (%s), which takes `disruption: restart`", why)
	}
	const why = "the operator would replace its pods"
	if obstacle := m.guard.checkRestartOf(peers, why); obstacle != nil {
		return obstacle
	}
	if protected := m.guard.checkUnprotected(why, m.pods...); protected != nil { // An operator knows nothing of these annotations.
		return refuse("%s", protected.Reason)
	}
	return nil
}

// checkMembers returns an obstacle unless all other members allow that the operator replaces their pods.
func (s *sharedField) checkMembers(f *field) (obstacle *Action) {
	for _, m := range s.members()[1:] {
		obstacle = cmp.Or(obstacle, s.checkMember(f, m))
	}
	return obstacle
}

func (s *sharedField) checkMember(f *field, m *planner) *Action {
	switch shared := fmt.Sprintf("%s also sets the size of the %s", f, m.Workload); {
	case m.Workload.CheckOwnership() != nil:
		return refuse("%s, and %v", shared, m.Workload.CheckOwnership())
	case m.Recommendation == nil && s.isStarting():
		return wait(PollInterval, "%s, whose recommendation has not arrived yet", shared)
	case m.Recommendation == nil:
		return refuse("%s, for which the agent has no recommendation: have it follow that service too", shared)
	case IsHeld(m.Recommendation):
		return refuse("%s, whose changes are on hold", shared)
	case s.checkReplaced(m) != nil:
		return refuse("%s: %s", shared, s.checkReplaced(m).Reason)
	default:
		return nil
	}
}

// checkMembersQuiet waits while anything else happens to the pods of the field, or if it would take away what was not evaluated.
func (s *sharedField) checkMembersQuiet(f *field, has, gets pods.Size) *Action {
	for _, m := range s.members() {
		obstacle := m.guard.checkQuiet()
		if has.IsAbove(gets) {
			obstacle = cmp.Or(obstacle, m.guard.checkSteady(), m.podSizer.checkEvaluated(), m.sharedField.checkFieldEvaluated(has, gets))
		} else if !m.allows(restart) {
			obstacle = cmp.Or(obstacle, m.guard.checkSteady())
		}
		if obstacle != nil && m.facts != s.facts {
			return wait(obstacle.Delay, "the %s shares %s: %s", m.Workload, f, obstacle.Reason)
		}
		if obstacle != nil {
			return obstacle
		}
	}
	return nil
}

// checkFieldEvaluated waits if the field would be lowered, and has been raised since the member was evaluated.
func (s *sharedField) checkFieldEvaluated(has, gets pods.Size) *Action {
	for _, r := range pods.Resources {
		wasRaised := has[r].Request > s.current[r].Request && s.givenInPlace(r) == 0
		if gets[r].Request < has[r].Request && wasRaised {
			return wait(BlockedInterval, "it is not scaled down, as the custom resource has more %s than was evaluated", r)
		}
	}
	return nil
}

// givenInPlace returns the highest request that the agent has given the member without the field, or 0.
func (s *sharedField) givenInPlace(r pods.Resource) (request int64) {
	if s.note.Size()[r] != s.note.Template()[r] {
		request = s.note.Size()[r].Request
	}
	for _, pod := range s.pods {
		if pod.IsOwnResize() {
			request = max(request, pod.Size[r].Request)
		}
	}
	return request
}

// needs returns the request that the field must have for the member. A target that is no raise may be older than the field, so it
// exceeds that only by what the member has got in place.
func (s *sharedField) needs(r pods.Resource, declared int64) int64 {
	switch target := s.target[r].Request; {
	case target == 0:
		return declared
	case s.raises(r):
		return target
	default:
		return min(target, max(declared, s.givenInPlace(r)))
	}
}

// sharedTarget returns the largest requests and limits that the members need. A request falls only if this service's target asks
// for that.
func (s *sharedField) sharedTarget(has pods.Size) (shared pods.Size) {
	members := s.members()
	for _, r := range pods.Resources {
		if s.target[r].Request == 0 {
			continue
		}
		if !s.lowers(r) {
			shared[r].Request = has[r].Request
		}
		for _, m := range members {
			shared[r] = pods.Amount{Request: max(shared[r].Request, m.sharedField.needs(r, has[r].Request)), Limit: max(shared[r].Limit, m.target[r].Limit)}
		}
	}
	return shared
}

// explainKept returns why the service loses nothing although its target is lower, or nil.
//
// It refuses, which gives the service's share of the brake's budget to another; the member that is last to fall changes the field
// for all. Only for a member that waits for the brake does it keep the share, as they need theirs at the same time.
func (s *sharedField) explainKept(f *field, shared pods.Size) (kept *Action) {
	for _, r := range pods.Resources {
		switch {
		case !s.lowers(r):
		case shared[r].Request < s.current[r].Request:
			return nil
		case kept == nil || kept.isRefusal():
			kept = s.explainNeed(f, r)
		}
	}
	return kept
}

// explainNeed names a member that needs as much of a resource as the service has.
func (s *sharedField) explainNeed(f *field, r pods.Resource) (need *Action) {
	amount := s.current[r].Request
	for _, m := range s.members()[1:] {
		if target := m.target[r].Request; target > 0 && target < amount {
			continue
		}
		other := m.Recommendation
		waitsForBrake := HasReason(other, reason.Brake) && pods.SizeFromAPI(other.GetRecommended(), nil)[r].Request < amount
		if !waitsForBrake || s.checkMember(f, m) != nil {
			return cmp.Or(s.checkMember(f, m), refuse("%s also sets the size of %s, which keeps its %s: the busiest of them decides", f, other.GetService(), r))
		}
		need = wait(BlockedInterval, "%s also sets the size of %s, which waits for the brake", f, other.GetService())
	}
	return need
}
