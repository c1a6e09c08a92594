package planner

import (
	"fmt"
	"slices"

	"github.com/tidemark-project/tidemark/clients/kubernetes/internal/pods"
	"github.com/tidemark-project/tidemark/internal/model"
	"github.com/tidemark-project/tidemark/internal/model/sentence"
	tidemarkv1 "github.com/tidemark-project/tidemark/proto/tidemark/v1"
	"github.com/tidemark-project/tidemark/recommender"
	"github.com/tidemark-project/tidemark/recommender/reason"
	"github.com/tidemark-project/tidemark/recommender/size"
)

// This file chooses the reason and the message of the Kubernetes Event that the agent emits for an action.

// withResize adds to the action the change of CPU and memory that it makes, and returns the action. The action's Reason must say only how
// the change is made, such as "resized the pod db-0 in place". The amounts are appended here.
func (a *Action) withResize(from, to pods.Size) *Action {
	a.method, a.Reason = a.Reason, a.Reason+": "+from.DescribeChange(to)
	a.changes = []sentence.Change{
		{Resource: size.CPU, From: from[pods.CPU], To: to[pods.CPU]},
		{Resource: size.Memory, From: from[pods.Memory], To: to[pods.Memory]},
	}
	return a
}

// withScaling adds to the action the change of replicas that it makes, and returns the action.
func (a *Action) withScaling(from, to int32) *Action {
	a.method = a.Reason
	a.changes = []sentence.Change{{Resource: size.Replicas, From: pods.Amount{Request: int64(from)}, To: pods.Amount{Request: int64(to)}}}
	return a
}

// EventFor returns the reason of the Event for an action that applies the recommendation r. It returns Recorded, which is only logged, for
// a change of the agent's annotation (Noted) that nobody would notice. It also does so for a routine change, which is a small change of a
// request that follows the usage, unless the action gives memory to an OOM-killed pod (isRescue).
func (a *Action) EventFor(r *tidemarkv1.Recommendation) Event {
	if a.Event == Noted && a.isQuiet {
		return Recorded
	}
	if (a.Event == ResizedPod || a.Event == Noted) && !a.isRescue && HasReason(r, reason.Routine) {
		return Recorded
	}
	return a.Event
}

// Describe returns the message of the action's Event. For a change of size, the message begins with the same sentence that Tidemark's
// custom resource Sizing and the server's history show for the change. Other actions have causes that only the agent knows, so their
// message is their Reason.
func (a *Action) Describe(container string, r *tidemarkv1.Recommendation) string {
	changes := slices.Clone(a.changes)
	for i, change := range changes {
		// There are two candidates for the cause of the change. change has the cause that the agent knows by itself. changes[i] has the
		// recommendation's cause, if that has one for a change in this direction. The recommendation's cause is preferred. The last three
		// cases are those in which it would mislead, so they assign the agent's own.
		change.Cause = a.causeWithoutTarget(change)
		changes[i] = change.Following(r)
		isKill := changes[i].Cause.GetCode() == reason.KilledForMemory
		switch {
		case model.HasChange(r): // The action applies this recommendation, so its cause is right.
		case a.isSizingOff:
			changes[i] = change
		case a.isRescue && change.Resource == size.Memory && !isKill:
			// The action answers an OOM kill. The recommended raise has another cause, such as a size that a person has pinned, and is
			// held back.
			changes[i] = change
		case !a.isRescue && isKill && change.From.Capacity() > r.GetKilledMemoryBytes():
			changes[i] = change // The recommendation cites a kill at a lower limit than this pod has.
		}
	}
	if text := sentence.Made(changes...); text != "" {
		return fmt.Sprintf("%s Container %s: %s.", text, container, a.method)
	}
	return "container " + container + ": " + a.Reason
}

// causeWithoutTarget returns why a pod is resized although the recommendation asks for no such change, as when a rollout has created the
// pod with the template's size.
func (a *Action) causeWithoutTarget(change sentence.Change) *tidemarkv1.Reason {
	if a.isRescue && change.Resource == size.Memory {
		return sentence.Clause(size.Memory, recommender.Finding{Reason: recommender.Reason{Code: reason.KilledForMemory}})
	}
	if a.isSizingOff {
		return &tidemarkv1.Reason{Message: "its sizing is turned off"}
	}
	return &tidemarkv1.Reason{Message: "that is the size of its workload"}
}
