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

// This file gives an action the text of its Event.

// resizing returns the action with the change of CPU and memory that it makes. Its Reason has to say only how it does that.
func (a *Action) resizing(from, to pods.Size) *Action {
	a.method, a.Reason = a.Reason, a.Reason+": "+from.DescribeChange(to)
	a.changes = []sentence.Change{
		{Resource: size.CPU, From: from[pods.CPU], To: to[pods.CPU]},
		{Resource: size.Memory, From: from[pods.Memory], To: to[pods.Memory]},
	}
	return a
}

// scaling returns the action with the change of replicas that it makes.
func (a *Action) scaling(from, to int32) *Action {
	a.method = a.Reason
	a.changes = []sentence.Change{{Resource: size.Replicas, From: pods.Amount{Request: int64(from)}, To: pods.Amount{Request: int64(to)}}}
	return a
}

// EventFor returns the action's Event while a recommendation is applied. The steps of a routine change are only logged.
func (a *Action) EventFor(r *tidemarkv1.Recommendation) Event {
	if a.Event == Noted && a.isQuiet {
		return Recorded
	}
	if (a.Event == ResizedPod || a.Event == Noted) && !a.isRescue && HasReason(r, reason.Routine) {
		return Recorded
	}
	return a.Event
}

// Describe returns the message of the action's Event. A change of size begins with the sentence that the Sizing and the history have for
// it. Other actions have causes of the agent's own, which their Reason names.
func (a *Action) Describe(container string, r *tidemarkv1.Recommendation) string {
	changes := slices.Clone(a.changes)
	for i, change := range changes {
		change.Cause = a.causeWithoutTarget(change)
		changes[i] = change.Following(r)
		isKill := changes[i].Cause.GetCode() == reason.KilledForMemory
		switch {
		case model.HasChange(r):
		case a.isLeaving:
			changes[i] = change
		case a.isRescue && change.Resource == size.Memory && !isKill:
			changes[i] = change // A raise for another cause, such as a pin, is recommended too, but that one is held back.
		case !a.isRescue && isKill && change.From.Capacity() > r.GetKilledMemoryBytes():
			changes[i] = change // A kill counts at the limit that it hit, and this pod has more.
		}
	}
	if text := sentence.Made(changes...); text != "" {
		return fmt.Sprintf("%s Container %s: %s.", text, container, a.method)
	}
	return "container " + container + ": " + a.Reason
}

// causeWithoutTarget returns why a pod is resized although the recommendation asks for no such change, as after a release.
func (a *Action) causeWithoutTarget(change sentence.Change) *tidemarkv1.Reason {
	if a.isRescue && change.Resource == size.Memory {
		return sentence.Clause(size.Memory, recommender.Finding{Reason: recommender.Reason{Code: reason.KilledForMemory}})
	}
	if a.isLeaving {
		return &tidemarkv1.Reason{Message: "its sizing is turned off"}
	}
	return &tidemarkv1.Reason{Message: "that is the size of its workload"}
}
