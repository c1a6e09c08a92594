package planner

import (
	"cmp"
	"fmt"
	"slices"

	"github.com/tidemark-project/tidemark/clients/kubernetes/internal/note"
	"github.com/tidemark-project/tidemark/clients/kubernetes/internal/pods"
	"github.com/tidemark-project/tidemark/internal/kube"
)

// replicasAnnotation on a workload says how the agent last changed its number of replicas.
const replicasAnnotation = "tidemark.dev/replicas"

// scaler changes the number of replicas to s.replicas, which is as much of the recommended number as is allowed, in the workload or in its
// operator's custom resource. It refuses if something else controls that number, such as a HorizontalPodAutoscaler or Helm.
type scaler struct {
	*facts

	guard     *guard
	explainer *explainer
}

// checkReplicasOwnership refuses if a deployer, such as Helm, has applied the number of replicas and no annotation allows the agent to
// change it anyway. If that annotation would not help, because something else forbids the change too, it returns nil, and scale reports
// that reason.
func (s *scaler) checkReplicasOwnership() *Action {
	w := s.Workload
	// The number is either in the workload itself or, if an operator manages the workload, in a field of its custom resource.
	if w.Operated == nil && s.guard.checkController() == nil {
		return s.guard.checkFieldOwnership(w.ReplicaCount())
	}
	if resource := w.Resource(); resource != nil {
		if field, whyFixed := resource.Replicas(w.Operated.WorkloadObject); whyFixed == "" {
			return s.guard.checkFieldOwnership(pods.ReplicaCountIn(field))
		}
	}
	return nil
}

// addReplicasFirst scales out before the pods are resized, if the pods get smaller or the only replica may have to restart. Smaller pods
// can carry the load only together with the new replicas, and a restart of the only replica would be an outage.
func (s *scaler) addReplicasFirst() *Action {
	mayRestartOnlyReplica := s.Workload.Replicas == 1 && s.Recommendation.GetDisruption() == rolling
	needsMoreReplicas := mayRestartOnlyReplica || s.findPod(func(pod *replica) bool { return pod.Size.IsAbove(pod.Wanted) }) != nil
	if s.replicas > s.Workload.Replicas && needsMoreReplicas {
		return s.scale()
	}
	return nil
}

// scale changes the number of replicas, or says why it cannot. It returns nil if the workload has the right number.
func (s *scaler) scale() *Action {
	w, replicas := s.Workload, s.replicas
	if replicas == w.Replicas {
		return nil
	}
	autoscalers := s.requireConstraints().Horizontal
	// An autoscaler is independent unless it follows Tidemark's recommendation through KEDA.
	independent := slices.IndexFunc(autoscalers, func(a kube.Autoscaler) bool { return !a.Follows })
	// evaluated is the number of replicas from which the server has computed the recommendation.
	change, evaluated := fmt.Sprintf("from %d to %d", w.Replicas, replicas), s.Recommendation.GetCurrent().GetReplicas()
	// A constraint, such as a full node, has left a pod below the recommended size.
	isRaiseIncomplete := s.explainer.explainUnapplied() != nil && s.findPod(func(pod *replica) bool { return pod.Size.IsBelow(s.target) }) != nil
	switch {
	case s.guard.checkNoOtherChange() != nil:
		return s.guard.checkNoOtherChange()
	case s.requireConstraints().Err != nil: // An autoscaler may control the replicas.
		return wait(PollInterval, "its replicas stay while its constraints are unknown: %v", s.requireConstraints().Err)
	case len(autoscalers) > 0 && independent < 0:
		return delegate("its replicas are left to `tidemark agent keda` and the HorizontalPodAutoscaler %s", autoscalers[0].Name)
	case replicas < w.Replicas && evaluated != w.Replicas:
		return wait(BlockedInterval, "it has %d replicas, but was evaluated with %d: none is removed until it has been evaluated again", w.Replicas, evaluated)
	case replicas < w.Replicas && isRaiseIncomplete:
		return s.explainer.explainUnapplied() // The lower number of replicas was computed for pods with the full raise.
	case w.Operated == nil && s.guard.checkController() != nil:
		return s.guard.checkController()
	case independent >= 0:
		return refuse("the HorizontalPodAutoscaler %s controls its replicas, which the recommendation changes %s: leave replicas out of its policy",
			autoscalers[independent].Name, change)
	case w.Operated != nil:
		return s.scaleWithOperator(replicas, change)
	}
	action := write(Scaled, PollInterval, "scaled "+change+" replicas", SetReplicas{replicas, pods.RecordChange(replicasAnnotation, change, s.now)})
	action = action.withScaling(w.Replicas, replicas)
	// The agent has made this very change before, so somebody has undone it. If that was a program, it would do so again.
	if w.Annotations[replicasAnnotation] == change {
		return cmp.Or(checkNotUndone(w, "replicas", replicasAnnotation), action)
	}
	return action
}

// scaleWithOperator changes the number of replicas in the custom resource.
func (s *scaler) scaleWithOperator(replicas int32, change string) *Action {
	o := s.Workload.Operated
	if o.Err != nil {
		return refuseUnreadable(o.Err)
	}
	field, whyFixed := o.Replicas(o.WorkloadObject)
	if whyFixed != "" {
		return refuse("the agent does not change its replicas %s, as %s: leave replicas out of its policy", change, whyFixed)
	}
	count, err := field.Count()
	switch {
	case err != nil:
		return refuse("%v", err)
	case count != s.Workload.Replicas:
		return wait(PollInterval, "%s is %d, and the operator has made %d so far", field, count, s.Workload.Replicas)
	}
	obstacle := s.guard.checkResourceOwner(field)
	for _, w := range s.requireConstraints().Siblings { // Another workload may share the field, and have another recommendation.
		if other, _ := w.Operated.Replicas(w.Operated.WorkloadObject); other != nil && slices.Equal(other.Path, field.Path) {
			obstacle = cmp.Or(obstacle, refuse("%s also sets the replicas of the %s: leave replicas out of its policy", field, w))
		}
	}
	// As in scale, do not repeat a change that another program has undone.
	if last := note.ReadFieldChange(o, field); last != nil && last.Replicas == change {
		obstacle = cmp.Or(obstacle, checkFieldNotUndone(o, field, last))
	}
	patch := patchField(s.now, field, field.SetCount(replicas), note.FieldChange{Replicas: change})
	return cmp.Or(obstacle, write(Scaled, PollInterval, fmt.Sprintf("changed %s %s", field, change), patch).withScaling(s.Workload.Replicas, replicas))
}

// awaitPods waits until the workload has as many pods as replicas.
func (s *scaler) awaitPods() *Action {
	if len(s.pods) == int(s.Workload.Replicas) || s.Agent.DryRun {
		return nil
	}
	return wait(PollInterval, "it has %d pods, and should have %d", len(s.pods), s.Workload.Replicas)
}
