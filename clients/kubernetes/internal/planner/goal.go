package planner

import (
	"cmp"

	"github.com/tidemark-project/tidemark/clients/kubernetes/internal/note"
	"github.com/tidemark-project/tidemark/clients/kubernetes/internal/pods"
)

// nextGoal returns the goal of the service. It reads the note, the newest recommendation and the template, and never a pod.
func (fs *facts) nextGoal() note.Goal {
	had := fs.note.Goal()
	if fs.Recommendation == nil && !fs.IsLeaving {
		return had
	}
	goal := had
	for _, r := range pods.Resources {
		goal.Size[r] = fs.lastingGoal(r)
	}
	if fs.takesTarget(pods.Memory) {
		goal.NeedsRestart = fs.Recommendation.GetNeedsRestart() && fs.lowers(pods.Memory)
	}
	goal.LentCPU = fs.lentGoal()
	if fs.isOpen && goal != had {
		goal.Revision = fs.Recommendation.GetRevision()
	}
	return goal
}

// takesTarget reports whether the target of a resource has been admitted, and goes to the pods in place.
func (fs *facts) takesTarget(r pods.Resource) bool {
	if !fs.isResizingInPlace() || fs.target[r].Request == 0 {
		return false
	}
	// Without a source, the server's current size is only the agent's last report, so its target counts as a whole.
	return fs.raises(r) || fs.lowers(r) || !fs.IsReported
}

func (fs *facts) lastingGoal(r pods.Resource) pods.Amount {
	goal, noted, declared := fs.note.Goal().Size[r], fs.note.Size()[r], fs.note.Template()[r]
	switch {
	case fs.isOff(r):
		return declared
	case fs.takesTarget(r):
		return fs.target[r]
	case r == pods.Memory && !fs.isSized(r) && fs.wasKilledAt(noted) && declared.Capacity() > noted.Capacity():
		return declared // Our scale-down has got it killed, and its policy no longer allows a rescue.
	case r == pods.CPU && fs.hasBecomeLasting():
		return noted.MovedTo(fs.temporary.lasting)
	case goal == pods.Amount{}, goal == declared: // The resource is its owner's until a recommendation changes it.
		return goal
	case goal.Request < noted.Request && goal.Request < fs.leastOffered(r).Request:
		// The server has withdrawn a scale-down that had not reached all pods. One before it may have, although the note lacks it.
		if least := fs.leastOffered(r); least.Request < noted.Request {
			return least
		}
		return noted
	default:
		return fs.withinRecommendation(r, goal)
	}
}

// hasBecomeLasting reports whether the lasting CPU has changed under a surge. That takes no resize, so no target asks for it.
func (fs *facts) hasBecomeLasting() bool {
	n, t := fs.note, &fs.temporary
	switch noted := n.Size()[pods.CPU]; {
	case n.Goal().LentCPU == pods.Amount{}, noted.MovedTo(t.lasting) == noted, IsHeld(fs.Recommendation):
		return false
	case n.IsRollingOut(), n.IsEdited(pods.CPU), fs.raises(pods.CPU), fs.lowers(pods.CPU):
		return false
	case noted.Exceeds(t.lasting): // The server may only have yet to see a raise that the surge hides.
		return t.current == t.target && !n.IsAhead()
	default:
		return true
	}
}

// withinRecommendation moves a goal to the nearest amount that the server has as current, target or recommended. So it follows a pin or
// a person's resize, but outlasts a cool-down or a hold.
func (fs *facts) withinRecommendation(r pods.Resource, goal pods.Amount) pods.Amount {
	least, most := fs.leastOffered(r), fs.mostOffered(r)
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
	case r == pods.Memory && fs.note.HasLimitAlone() && goal.Request <= most.Limit:
		return goal // The server knows nothing of a request that has yet to follow its limit.
	case goal.Request > most.Request:
		return most
	case most.Limit > 0:
		return goal.AtMost(most)
	default:
		return goal
	}
}

// lentGoal returns the CPU with its temporary part. Until a new amount is admitted, the last one stays as far as it is on the way there.
func (fs *facts) lentGoal() pods.Amount {
	t, lent := &fs.temporary, fs.note.Goal().LentCPU
	isLent := lent != pods.Amount{}
	switch {
	case !fs.isSized(pods.CPU) && isLent:
		return t.lasting
	case !fs.isSized(pods.CPU), !t.isActive:
		return pods.Amount{}
	case fs.isOpen && (isLent || t.isWanted || t.current != t.target):
		return t.target
	case isLent, t.current.Exceeds(t.lasting):
		return t.between(lent)
	default:
		return pods.Amount{}
	}
}

// leastOffered returns the lower of the server's current size and its target.
func (fs *facts) leastOffered(r pods.Resource) pods.Amount {
	if offered := fs.offered[r]; offered.Request > 0 && offered.Request < fs.current[r].Request {
		return offered
	}
	return fs.current[r]
}

// mostOffered returns the higher of the two.
func (fs *facts) mostOffered(r pods.Resource) pods.Amount {
	return fs.current[r].AtLeast(fs.offered[r])
}

// The note is a copy and no authority, because a team can write it. So a running pod is raised no further than the following functions
// confirm, even where a new pod would be admitted with more (admitted.go).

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
	if r == pods.Memory && fs.note.HasLimitAlone() {
		most.Request = most.Capacity()
	}
	return goal.AtMost(most)
}

// confirmedCurrent returns the server's current size. While a workload has no pods, a source takes that from the note. So beyond what a
// pod has, it counts only as far as the server recommends it.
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

// confirmedTemplate returns what the template has. For a pod of an earlier revision, that is no more than its own template has, since the
// rollout may be paused or refused. If that one cannot be read, the note may know it.
func (fs *facts) confirmedTemplate(pod *replica, r pods.Resource) pods.Amount {
	declared := fs.note.Template()[r]
	if fs.set.Declared() == nil {
		return pods.Amount{}
	}
	if own, ok := cmp.Or(fs.Constraints, &Constraints{}).Declared[pod.UID]; ok && own[r].Request > 0 {
		return declared.AtMost(pods.Amount{Request: own[r].Request, Limit: cmp.Or(own[r].Limit, declared.Limit)})
	}
	if fs.note.IsEdited(r) && fs.note.Unedited(r).Request > 0 {
		return declared.AtMost(fs.note.Unedited(r))
	}
	return declared
}
