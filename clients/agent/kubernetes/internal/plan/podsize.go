package plan

import (
	"cmp"
	"time"

	"github.com/tidemark-project/tidemark/clients/agent/kubernetes/internal/pods"
	"github.com/tidemark-project/tidemark/clients/agent/kubernetes/internal/room"
)

// podSize answers what a running pod should have, apart from lent CPU, and before quotas, nodes and failures cut that.
func (p *planner) podSize(pod *replica) pods.Size {
	want := pod.Size
	if p.looksAfterPods() && !IsHeld(p.Recommendation) {
		want = p.withoutEarlyRestart(pod, p.notedSize(pod))
		want[pods.Memory] = p.withFullRequest(pod, want[pods.Memory])
	}
	if p.isResizingInPlace() {
		target := p.targetOf(pod)
		for r, amount := range p.resized(pod.Size, target) {
			if target[r].Request > 0 {
				want[r] = amount
			}
		}
	}
	if owed := p.owedMemory(pod); owed.Capacity() > want[pods.Memory].Capacity() {
		want[pods.Memory] = pod.raisedTo(pods.Memory, owed)
	}
	return want
}

// owedMemory returns the least memory for a pod that was OOM-killed. It needs no new recommendation and no hold stops it, because the
// service has run with it. The result is empty for any other pod.
func (p *planner) owedMemory(pod *replica) pods.Amount {
	killed := pod.KillTime()
	switch {
	case !p.looksAfterPods():
		return pods.Amount{}
	case !p.isShort(pod) && p.findKilledFollower(pod) == nil:
		return pods.Amount{}
	case pod.OtherResize.After(killed): // A person has answered the kill.
		return pods.Amount{}
	case p.lowers(pods.Memory) && !killed.After(p.Recommendation.GetEvaluateTime().AsTime()): // The scale-down knows of the kill.
		return pods.Amount{}
	case p.isSized(pods.Memory):
		return p.current[pods.Memory]
	}
	// Nothing is sized any more, but the agent answers for a size as long as a pod has it.
	hasOurSize := pod.IsOwnResize() || p.note.HasGiven(pods.Memory, pod.Size[pods.Memory])
	if hasOurSize && (pod.IsDown() || pod.WasKilledSinceResize()) {
		return p.note.Template()[pods.Memory]
	}
	return pods.Amount{}
}

// notedSize returns the size of a pod once it has caught up with the note. It lags if the webhook has missed it, if it was admitted only
// with another size, or if a change has not reached it.
func (p *planner) notedSize(pod *replica) pods.Size {
	want, noted := pod.Size, p.note.Size()
	for _, r := range pods.Resources {
		switch {
		case !p.followsNote(pod, r):
		case noted[r].Request >= want[r].Request:
			want[r] = pod.raisedTo(r, noted[r])
		case p.hasMissedScaleDown(pod, r):
			want[r] = want[r].Resized(noted[r])
		}
	}
	return want
}

// followsNote reports whether the note decides a resource of a running pod.
func (p *planner) followsNote(pod *replica, r pods.Resource) bool {
	n, has := p.note, pod.Size[r].Request
	switch {
	case !n.IsStored(), n.IsRollingOut(), n.IsEdited(r), p.isOff(r): // The template decides, and its controller replaces the pod.
		return false
	case !pod.OtherResize.IsZero(): // A person has chosen its size.
		return false
	case has == 0: // No resize may add the first request.
		return false
	case n.IsAhead() && !pod.CreationTimestamp.After(n.Changed()): // Its node had no room, and its change asks again.
		return false
	case r == pods.CPU && p.temporary.isActive && pod.IsOwnResize(): // The recommendation says what it returns to after the surge.
		return false
	case !pod.IsOwnResize():
		return n.Size()[r] != n.Template()[r]
	case p.lowers(r), n.ScaleDown(r) > 0, !p.isSized(r): // The agent has put it where it is on purpose.
		return false
	default: // It has got only the other resource, a part of a raise, or a scale-down that was withdrawn.
		return has == n.SizeAtStart()[r].Request || p.current[r].Request == n.Size()[r].Request
	}
}

// hasMissedScaleDown reports whether a pod has more than the noted amount only because it started without that.
func (p *planner) hasMissedScaleDown(pod *replica, r pods.Resource) bool {
	has := pod.Size[r].Request
	switch previous, _ := p.note.Previous(); {
	case p.note.Size()[r].Request == 0, p.raises(r), p.note.Failure() != nil:
		return false
	case r == pods.Memory && p.isShort(pod):
		return false
	case has == previous[r].Request && !pod.WasResized(): // It was created just before the last of the others was lowered.
		return true
	default:
		return has == p.note.Template()[r].Request || has == p.note.SizeAtStart()[r].Request
	}
}

// withoutEarlyRestart leaves out of a pod's noted size what it cannot get yet without harm.
func (p *planner) withoutEarlyRestart(pod *replica, want pods.Size) pods.Size {
	if !pod.HasStarted() {
		return pod.Size // A resize would not reach its cgroup.
	}
	if p.since(p.note.Changed()) >= rescueDelay && p.checkRestart("") == nil {
		return want
	}
	for _, r := range pods.Resources {
		if pod.IsRunning() && pods.RestartsFor(pod.Container, r) {
			want[r] = pod.Size[r]
		}
	}
	return want
}

// withFullRequest has the memory request of a pod follow a limit that rose alone.
func (p *planner) withFullRequest(pod *replica, want pods.Amount) pods.Amount {
	if !p.note.HasLimitAlone() || !p.isSized(pods.Memory) || pods.RestartsFor(pod.Container, pods.Memory) {
		return want
	}
	if _, isStale := p.staleCgroup(pod); isStale || !pod.IsRunning() || pod.IsResizing() {
		return want // Its limit has to come into force first.
	}
	want.Request = want.Capacity()
	return want
}

// choosePodSizes gives each replica its Wanted size: as much of podSize as it can have.
func (p *planner) choosePodSizes() {
	for _, pod := range p.pods {
		want := p.podSize(pod)
		want[pods.CPU] = p.chooseCPU(pod, want[pods.CPU])
		if want != pod.Size && p.constraints().Vertical != nil {
			continue // The autoscaler would replace the pod.
		}
		pod.Wanted, pod.constraint = p.fitPod(pod, want)
		pod.allowed = pod.Wanted
		if pod.constraint != nil {
			pod.allowed, p.history.obstacle = p.fitAllowed(pod, want), pod.constraint.Reason
			p.revisitAfter(p.retryDelay(pod))
		}
		pod.constraint = cmp.Or(pod.constraint, deferral(pod))
	}
}

// retryDelay returns when to look again whether a pod can have more. No event of its workload says that there is room.
func (p *planner) retryDelay(pod *replica) time.Duration {
	switch {
	case !pod.constraint.lacksRoom && !p.isShort(pod):
		return RefusedInterval
	case p.rankOf(pod) == room.RankDown:
		return DownInterval
	default:
		return BlockedInterval
	}
}

// awaitsNote reports whether a pod was created without the noted size, and nobody has resized it since.
func (p *planner) awaitsNote(pod *replica) bool {
	return !pod.WasResized() && p.notedSize(pod) != pod.Size
}
