package planner

import (
	"cmp"
	"fmt"
	"maps"
	"slices"

	"github.com/tidemark-project/tidemark/clients/kubernetes/internal/pods"
	"github.com/tidemark-project/tidemark/recommender/reason"
)

// One field of a custom resource may set the size of several services (containers of workloads). For example, each host of a ClickHouse
// cluster is a StatefulSet of its own, but all take their size from one pod template. These services are the members of the field. Each has
// its own recommendation, which asks for a change from its current size to a target.
//
// The planner works on one member at a time, "this service", and asks three questions before it changes the field:
//  1. Which size do all members need (sharedTarget)? The busiest decides. If the field has 8Gi, and the targets are 4Gi and 6Gi, it gets
//     6Gi. While the second member has no target, the field keeps 8Gi, and explainNotLowered says why.
//  2. Do the other members allow it (checkMembers)? A change of the field replaces the pods of all members.
//  3. Is now a good time for all members (checkMembersStable)?
//
// A member's pods may have another size than the field, because the agent makes urgent raises in place (givenInPlace).

// sharedField computes the size that all members of a field need, and checks that all of them allow a change.
type sharedField struct{ *facts }

// SharedContainers returns the containers of a workload whose size is set by the same field as the service's, without the service itself.
// The workload is the service's own, or another workload of the same custom resource.
func (s *Service) SharedContainers(w *pods.Workload) []string {
	own := s.Workload.Operated.SizeFields[s.Container]
	return slices.DeleteFunc(slices.Sorted(maps.Keys(w.Operated.SizeFields)), func(container string) bool {
		if own == nil || !slices.Equal(w.Operated.SizeFields[container].Path, own.Path) {
			return true
		}
		return w == s.Workload && container == s.Container
	})
}

// members returns a planner for each member, beginning with this service. A member's Recommendation is nil if the agent has none that it
// may apply.
func (s *sharedField) members() []*planner {
	members := []*planner{newPlanner(s.facts)}
	for _, service := range s.requireConstraints().Members {
		members = append(members, newPlanner(loadFacts(&Snapshot{Service: service, Agent: s.Agent}, s.now)))
	}
	return members
}

// checkMayReplacePods refuses if the operator must not replace the pods of a member. A policy may forbid restarting a single replica. For
// that check, the replicas of other workloads count too if they serve the same shard.
func (s *sharedField) checkMayReplacePods(member *planner) *Action {
	var peers int32
	labels := s.Workload.Resource().Kind.ShardLabels
	for _, w := range append([]*pods.Workload{s.Workload}, s.requireConstraints().Siblings...) {
		differs := func(label string) bool {
			return w.Labels[label] == "" || w.Labels[label] != member.Workload.Labels[label]
		}
		servesSameShard := len(labels) > 0 && !slices.ContainsFunc(labels, differs)
		if w == member.Workload || servesSameShard {
			peers += w.Replicas
		}
	}
	// The operator cannot replace the pods without an outage, but the member's policy allows only a rolling restart.
	if why := s.Workload.Resource().Downtime(); why != "" && member.Recommendation.GetDisruption() == rolling {
		return refuse("the operator would replace its pods with an outage (%s), which takes `disruption: restart`", why)
	}
	const why = "the operator would replace its pods"
	if obstacle := member.guard.checkRestartOf(peers, why); obstacle != nil {
		return obstacle
	}
	if protected := member.guard.checkUnprotected(why, member.pods...); protected != nil {
		// An operator would ignore the annotations by which a pod asks not to be disrupted.
		return refuse("%s", protected.Reason)
	}
	return nil
}

// checkMembers returns an obstacle unless all other members allow that the operator replaces their pods.
func (s *sharedField) checkMembers(f *sizeField) (obstacle *Action) {
	for _, m := range s.members()[1:] {
		obstacle = cmp.Or(obstacle, s.checkMember(f, m))
	}
	return obstacle
}

func (s *sharedField) checkMember(f *sizeField, m *planner) *Action {
	switch shared := fmt.Sprintf("%s also sets the size of the %s", f, m.Workload); {
	case m.Workload.CheckOwnership() != nil:
		return refuse("%s, and %v", shared, m.Workload.CheckOwnership())
	case m.Recommendation == nil && s.isStarting():
		return wait(PollInterval, "%s, whose recommendation has not arrived yet", shared)
	case m.Recommendation == nil:
		return refuse("%s, for which the agent has no recommendation: have it follow that service too", shared)
	case IsHeld(m.Recommendation):
		return refuse("%s, whose changes are on hold", shared)
	case s.checkMayReplacePods(m) != nil:
		return refuse("%s: %s", shared, s.checkMayReplacePods(m).Reason)
	default:
		return nil
	}
}

// checkMembersStable waits while anything else happens to the pods of any member. For a decrease, it also waits while a member has another
// size than the one that its recommendation was computed for.
func (s *sharedField) checkMembersStable(f *sizeField, from, to pods.Size) *Action {
	for _, m := range s.members() {
		obstacle := m.guard.checkNoOtherChange()
		if from.IsAbove(to) {
			obstacle = cmp.Or(obstacle, m.guard.checkPodsStable(), m.podSizer.checkEvaluated(), m.sharedField.checkFieldEvaluated(from, to))
		} else if !m.allows(restart) { // A raise need not wait for ready pods if the policy allows an outage anyway.
			obstacle = cmp.Or(obstacle, m.guard.checkPodsStable())
		}
		if obstacle != nil && m.facts != s.facts { // The obstacle is another member's, so name that member.
			return wait(obstacle.Delay, "the %s shares %s: %s", m.Workload, f, obstacle.Reason)
		}
		if obstacle != nil {
			return obstacle
		}
	}
	return nil
}

// checkFieldEvaluated makes a decrease of the field wait if the field has been raised since the member's recommendation was computed.
func (s *sharedField) checkFieldEvaluated(from, to pods.Size) *Action {
	for _, r := range pods.Resources {
		// If the agent has sized the member without the field, the field differs from the current size for that reason, and proves nothing.
		wasRaised := from[r].Request > s.current[r].Request && s.givenInPlace(r) == 0
		if to[r].Request < from[r].Request && wasRaised {
			return wait(BlockedInterval, "it is not scaled down, as the custom resource has more %s than was evaluated", r)
		}
	}
	return nil
}

// givenInPlace returns the highest request that the agent has given the member without changing the field, by a resize or through the
// webhook. It returns 0 if there is none.
func (s *sharedField) givenInPlace(r pods.Resource) (request int64) {
	// The note, the agent's annotation on the workload, has the size that the webhook gives to new pods.
	if s.note.Size()[r] != s.note.Template()[r] {
		request = s.note.Size()[r].Request
	}
	for _, pod := range s.pods {
		if pod.IsLastResizeByAgent() {
			request = max(request, pod.Size[r].Request)
		}
	}
	return request
}

// neededRequest returns the request that the member needs the field to have. declared is the field's present request, which a member
// without a target keeps. A target that is no raise may date from before the field was lowered. Such a target therefore counts only up to
// the field's request, or up to what the agent has given the member in place.
func (s *sharedField) neededRequest(r pods.Resource, declared int64) int64 {
	switch target := s.target[r].Request; {
	case target == 0:
		return declared
	case s.raises(r):
		return target
	default:
		return min(target, max(declared, s.givenInPlace(r)))
	}
}

// sharedTarget returns the largest requests and limits that the members need. A request falls below the field's present one only if this
// service's target lowers it.
func (s *sharedField) sharedTarget(present pods.Size) (shared pods.Size) {
	members := s.members()
	for _, r := range pods.Resources {
		if s.target[r].Request == 0 {
			continue
		}
		if !s.lowers(r) {
			shared[r].Request = present[r].Request
		}
		for _, m := range members {
			shared[r] = shared[r].AtLeast(pods.Amount{Request: m.sharedField.neededRequest(r, present[r].Request), Limit: m.target[r].Limit})
		}
	}
	return shared
}

// explainNotLowered returns why the field is not lowered although this service's target is lower. It returns nil if the field is lowered,
// or if the target lowers nothing.
//
// The result is a refusal or a wait. The difference matters because of the brake, the server's limit on how many services are scaled down
// within an hour. A service that waits counts against that limit, and one that was refused does not.
//   - Usually the result is a refusal, so that another service can be scaled down. The field is lowered later, when the last member gets a
//     lower target.
//   - It is a wait if only the brake keeps the other member from getting a lower target. The field can be lowered only while the brake lets
//     both through, so this service must keep its turn.
func (s *sharedField) explainNotLowered(f *sizeField, shared pods.Size) (obstacle *Action) {
	for _, r := range pods.Resources {
		switch {
		case !s.lowers(r):
		case shared[r].Request < s.current[r].Request:
			return nil
		case obstacle == nil || obstacle.isRefusal():
			obstacle = s.explainNeed(f, r)
		}
	}
	return obstacle
}

// explainNeed returns an obstacle that names another member which still needs this service's current amount of a resource, or nil if no
// member does.
func (s *sharedField) explainNeed(f *sizeField, r pods.Resource) (need *Action) {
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
