package planner

import (
	"cmp"

	"github.com/tidemark-project/tidemark/clients/kubernetes/internal/note"
	"github.com/tidemark-project/tidemark/clients/kubernetes/internal/pods"
)

// The goal is the size that all pods of a service (one container of a workload) should have. It is stored in the note, the agent's
// annotation on the workload, and so outlasts the recommendation that has set it. A pod that is created with the template's 1Gi a week
// after a raise to 2Gi is therefore still raised to 2Gi.
//
// The goal is computed from these sizes:
//
//   - current is the size that Tidemark's server has observed.
//   - recommended is the size that the server considers right.
//   - target is as much of the change from current to recommended as is to be made now. raises and lowers tell its direction.
//   - declared is the size in the pod template.
//   - noted is the size that the note gives to new pods at the moment. It follows the goal, but may lag behind.
//
// The goal has two parts. lastingGoal computes the size that stays. lentGoal computes the higher CPU that pods have during a surge of load,
// and return afterwards. The functions at the end of the file, whose names begin with "confirmed", guard against a forged goal.

// nextGoal returns the goal of the service. It reads the note, the newest recommendation and the template, and never a pod.
func (fs *facts) nextGoal() note.Goal {
	last := fs.note.Goal()
	// Without a recommendation the goal stays, unless the workload has opted out (IsLeaving) and goes back to its template.
	if fs.Recommendation == nil && !fs.IsLeaving {
		return last
	}
	goal := last
	for _, r := range pods.Resources {
		goal.Size[r] = fs.lastingGoal(r)
	}
	if fs.adoptsTarget(pods.Memory) {
		goal.NeedsRestart = fs.Recommendation.GetNeedsRestart() && fs.lowers(pods.Memory)
	}
	goal.LentCPU = fs.lentGoal()
	if fs.hasActiveChange && goal != last {
		goal.Revision = fs.Recommendation.GetRevision()
	}
	return goal
}

// adoptsTarget reports whether the target of a resource becomes the goal: the change has passed the agent's rate limit, and is applied to
// the pods in place.
func (fs *facts) adoptsTarget(r pods.Resource) bool {
	if !fs.isResizingInPlace() || fs.target[r].Request == 0 {
		return false
	}
	// If no source of metrics reports the service's size, the server's current size is only the agent's last report, and may be outdated.
	// The target then counts even where it equals that size.
	return fs.raises(r) || fs.lowers(r) || !fs.IsReported
}

// lastingGoal returns the goal for a resource, without lent CPU.
func (fs *facts) lastingGoal(r pods.Resource) pods.Amount {
	// goal is the goal so far, noted is what new pods get at the moment, and declared is what the template has.
	goal, noted, declared := fs.note.Goal().Size[r], fs.note.Size()[r], fs.note.Template()[r]
	switch {
	case fs.isOff(r): // Sizing is turned off.
		return declared
	case fs.adoptsTarget(r):
		return fs.target[r]
	case r == pods.Memory && !fs.isSized(r) && fs.wasKilledAt(noted) && declared.Capacity() > noted.Capacity():
		// The container was OOM-killed after the agent had lowered it, and its policy no longer allows a raise. The template has more.
		return declared
	case r == pods.CPU && fs.hasLastingCPUChanged():
		return noted.MovedTo(fs.temporary.lasting)
	case goal == pods.Amount{}, goal == declared: // The template decides until a recommendation changes the resource.
		return goal
	case goal.Request < noted.Request && goal.Request < fs.minOfCurrentAndTarget(r).Request:
		// The server has withdrawn a scale-down that had not reached all pods. The goal goes back up to the size of new pods, or to the
		// server's size if that is lower: an earlier scale-down may have reached all pods without being noted.
		if least := fs.minOfCurrentAndTarget(r); least.Request < noted.Request {
			return least
		}
		return noted
	default:
		return fs.withinRecommendation(r, goal)
	}
}

// hasLastingCPUChanged reports whether the lasting CPU has changed while the pods have lent CPU on top of it. Their total stays the same,
// so no resize is needed and no target asks for the change, but the goal has to follow it.
func (fs *facts) hasLastingCPUChanged() bool {
	// t.lasting is the CPU to which the pods will return. t.current and t.target are the recommendation's CPU including the lent part.
	n, t := fs.note, &fs.temporary
	switch noted := n.Size()[pods.CPU]; {
	// No CPU is lent, the lasting CPU is as noted, or the server holds back all changes.
	case n.Goal().LentCPU == pods.Amount{}, noted.MovedTo(t.lasting) == noted, IsHeld(fs.Recommendation):
		return false
	// A change of the template or a target decides the lasting CPU.
	case n.IsRollingOut(), n.IsEdited(pods.CPU), fs.raises(pods.CPU), fs.lowers(pods.CPU):
		return false
	case noted.Exceeds(t.lasting):
		// The server's lasting CPU is below the note's. The lent CPU may only hide a raise from the server, so the lower amount counts only
		// if no change of CPU is pending, and no pod is still waiting for the noted size.
		return t.current == t.target && !n.IsAheadOfPods()
	default:
		return true
	}
}

// withinRecommendation clamps a goal to the range of the recommendation's current, target and recommended amounts. If a person pins a size
// on the server or resizes the pods, that range moves, and the goal follows. If the server only delays a change, as during a cool-down or
// while changes are on hold, the recommended amount stays in the range, and so does the goal.
func (fs *facts) withinRecommendation(r pods.Resource, goal pods.Amount) pods.Amount {
	least, most := fs.minOfCurrentAndTarget(r), fs.maxOfCurrentAndTarget(r)
	if recommended := fs.recommended()[r]; recommended.Request > 0 {
		most = most.AtLeast(recommended)
		if recommended.Request < least.Request {
			least = recommended
		}
	}
	switch {
	case most.Request == 0: // The service has not been evaluated.
		return goal
	case goal.Request < least.Request:
		return least
	case r == pods.Memory && fs.note.HasLimitAboveRequest() && goal.Request <= most.Limit:
		// A pod's limit was raised without its request for lack of room. The server does not know that the request is to follow.
		return goal
	case goal.Request > most.Request:
		return most
	case most.Limit > 0:
		return goal.AtMost(most)
	default:
		return goal
	}
}

// lentGoal returns the goal for the CPU including its lent part, or an empty amount if no CPU is lent. Until a new amount passes the
// agent's rate limit, the last amount stays, clamped to the range between the current CPU and the target.
func (fs *facts) lentGoal() pods.Amount {
	// t.current and t.target include the lent CPU, and t.lasting does not. lent is the goal so far.
	t, lent := &fs.temporary, fs.note.Goal().LentCPU
	isLent := lent != pods.Amount{}
	switch {
	// The policy no longer lets the agent size CPU, so the pods return what they have borrowed.
	case !fs.isSized(pods.CPU) && isLent:
		return t.lasting
	// No pod has lent CPU or is to get any.
	case !fs.isSized(pods.CPU), !t.isActive:
		return pods.Amount{}
	case fs.hasActiveChange && (isLent || t.isWanted || t.current != t.target):
		return t.target
	case isLent, t.current.Exceeds(t.lasting):
		return t.clampToChange(lent)
	default:
		return pods.Amount{}
	}
}

// minOfCurrentAndTarget returns the lower of the recommendation's current amount and its target.
func (fs *facts) minOfCurrentAndTarget(r pods.Resource) pods.Amount {
	if target := fs.serverTarget[r]; target.Request > 0 && target.Request < fs.current[r].Request {
		return target
	}
	return fs.current[r]
}

// maxOfCurrentAndTarget returns the higher of the recommendation's current amount and its target.
func (fs *facts) maxOfCurrentAndTarget(r pods.Resource) pods.Amount {
	return fs.current[r].AtLeast(fs.serverTarget[r])
}

// Whoever may edit the workload can write any goal into its note, so the agent does not trust the note alone. A running pod is raised only
// as far as the following functions confirm, even where a new pod would be admitted with more (dryruns.go).

// confirmedGoal cuts the goal to what a running pod may be raised to: the server's target, its current size, or the template.
func (fs *facts) confirmedGoal(pod *replica, r pods.Resource) pods.Amount {
	goal, most := fs.note.Goal().Size[r], fs.confirmedCurrent(r)
	if goal == fs.note.Template()[r] {
		most = most.AtLeast(fs.confirmedTemplate(pod, r))
	}
	if fs.isOff(r) {
		return fs.confirmedTemplate(pod, r)
	}
	if fs.raises(r) || fs.lowers(r) || !fs.IsReported {
		most = most.AtLeast(fs.target[r])
	}
	if r == pods.Memory && fs.note.HasLimitAboveRequest() {
		// The agent has raised a limit without its request for lack of room, so the request may rise up to the confirmed limit.
		most.Request = most.Capacity()
	}
	return goal.AtMost(most)
}

// confirmedCurrent returns the recommendation's current amount, as far as it can be trusted. While a workload has no pods, the server's
// source of metrics reads that amount from the note, so a forged note would confirm itself. So unless a pod really has the amount, it
// counts only up to the recommended amount.
func (fs *facts) confirmedCurrent(r pods.Resource) pods.Amount {
	current, recommended := fs.current[r], fs.recommended()[r]
	switch {
	case fs.findPod(func(pod *replica) bool { return !current.Exceeds(pod.Size[r]) }) != nil:
		return current
	case !fs.isSized(r):
		return pods.Amount{}
	case recommended.Request > 0:
		return current.AtMost(recommended)
	default:
		return current
	}
}

// confirmedTemplate returns the amount in the workload's template. A pod of an earlier revision gets no more than the template of that
// revision has, because the rollout of the new one may be paused or refused. If the earlier template cannot be read, the amount that the
// note remembers from before the edit takes its place.
func (fs *facts) confirmedTemplate(pod *replica, r pods.Resource) pods.Amount {
	declared := fs.note.Template()[r]
	if fs.set.Declared() == nil {
		return pods.Amount{}
	}
	if own, ok := cmp.Or(fs.Constraints, &Constraints{}).Declared[pod.UID]; ok && own[r].Request > 0 {
		return declared.AtMost(pods.Amount{Request: own[r].Request, Limit: cmp.Or(own[r].Limit, declared.Limit)})
	}
	if fs.note.IsEdited(r) && fs.note.AmountBeforeEdit(r).Request > 0 {
		return declared.AtMost(fs.note.AmountBeforeEdit(r))
	}
	return declared
}
