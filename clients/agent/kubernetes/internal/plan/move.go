package plan

import (
	"fmt"
	"slices"
	"time"

	"github.com/tidemark-project/tidemark/clients/agent/kubernetes/internal/pods"
	"github.com/tidemark-project/tidemark/clients/agent/kubernetes/internal/room"
	"github.com/tidemark-project/tidemark/internal/reason"
)

// A replica that cannot get its memory where it is moves: the agent evicts it, and its successor has the full size. If no node has
// room, that pod is Pending, which is what makes an autoscaler add one. If none comes, cannotstart.go gives it the size that it had.

const (
	// DownInterval is how often the agent looks for room while a replica is down for lack of it.
	DownInterval = 5 * time.Second
	// makeRoomTime is how long others have to make room on a node before a pod leaves it.
	makeRoomTime = 5 * time.Second
	// restartTime is how long after an OOM kill a container that runs again has nothing to lose yet.
	restartTime = 30 * time.Second
	// sidecarOutage is how long a sidecar may keep a pod from being ready before the pod moves although its main container runs.
	sidecarOutage = 30 * time.Second
	// shortageTime is how long a replica that runs has to stay short until it moves, and also the time between two such moves.
	shortageTime = 10 * time.Minute
)

// moveKilledPod evicts the next pod that was OOM-killed again because its node has no room for more memory.
func (p *planner) moveKilledPod() *Action {
	return p.firstAction(func(pod *replica) *Action {
		if !p.lacksNotedMemory(pod) || !p.isKilledAgain(pod) {
			return nil
		}
		if p.whyNeverEvicted(pod) != "" {
			return nil
		}
		p.revisitAfter(DownInterval)
		if p.since(p.note.Changed()) < makeRoomTime || p.hasRoomInPlace(pod) {
			return nil
		}
		if why := p.whyNotMoved(pod); why != "" {
			p.history.obstacle = "it is not moved: " + why
			return nil
		}
		if pod.IsReady() && !p.hasRoomElsewhere(pod, p.nextSize()) {
			return nil // It serves between its kills, which is better than to wait for a node that may never come.
		}
		has := pods.Memory.Quantity(pod.Granted[pods.Memory].Capacity())
		return p.move(pod, fmt.Sprintf("it was OOM-killed again at %s, and its node %s has no room for more", has, pod.Spec.NodeName))
	})
}

// lacksNotedMemory reports whether a successor of a pod would have more memory, because its node could not grant that.
func (p *planner) lacksNotedMemory(pod *replica) bool {
	if !p.note.IsAhead() {
		return false
	}
	return p.nextSize()[pods.Memory].Capacity() > pod.Granted[pods.Memory].Capacity()
}

// isKilledAgain reports whether a pod has just been OOM-killed although it had got all that there was for it.
func (p *planner) isKilledAgain(pod *replica) bool {
	killed := pod.KillTime()
	switch {
	case killed.IsZero():
		return false
	case pod.IsRunning() && p.since(killed) > restartTime:
		return false // It has got past what killed it.
	case !pod.WasKilledSinceResize() && !pod.IsDeferred():
		return false // It has got more since, which may be enough.
	case killed.After(p.note.Changed()):
		return true
	}
	// The agent may have come late. It does not wait for one more kill then, as the kubelet backs off for up to five minutes.
	runs := pod.ContainerStatus.RestartCount
	if pod.IsDown() {
		runs++
	}
	return runs > 1 && killed.Sub(pods.LastTermination(pod.ContainerStatus).StartedAt.Time) < shortTime
}

// hasRoomInPlace reports whether a pod can get more memory on its node by now. The next step of its change gives it that.
func (p *planner) hasRoomInPlace(pod *replica) bool {
	if pod.IsDeferred() {
		return false
	}
	gets, _ := p.fitPod(pod, pod.Size.GrownTo(p.nextSize()))
	return gets[pods.Memory].Capacity() > pod.Size[pods.Memory].Capacity()
}

// whyNotMoved says what keeps a pod that lacks the noted size on its node, or nothing.
func (p *planner) whyNotMoved(pod *replica) string {
	if why := p.whyNeverEvicted(pod); why != "" {
		return why
	}
	if why := p.whyBound(pod); why != "" {
		return why
	}
	if p.hasWorkToLose(pod) {
		if obstacle := p.checkUnprotected("it runs", pod); obstacle != nil {
			return obstacle.Reason
		}
		if !p.isMain() && pod.UnreadyFor(p.now) < sidecarOutage {
			return "its main container runs, and the pod has been unready for less than 30 seconds"
		}
	}
	if p.note.Moves().AreUsedUp(p.Workload.Replicas) {
		return "its earlier moves have not helped"
	}
	if p.lacksNotedMemory(pod) && pod.CreationTimestamp.After(p.note.Changed()) {
		return "it is a new pod, and has not got the noted size, so its successor would not either"
	}
	if why := p.whyNotEvictedNow(pod); why != "" {
		return why
	}
	return p.whyNotLeftPending(pod)
}

// whyNotLeftPending says why the successor of a pod must not wait for a node, unless one is known to have room. The pod has to be able
// to come back if none arrives, and must not take the place of a healthy one.
func (p *planner) whyNotLeftPending(pod *replica) string {
	size := pod.Size.Overlaid(p.nextSize())
	if p.hasRoomElsewhere(pod, size) {
		return ""
	}
	const noRoom = "no other node is known to have room, and "
	switch {
	case !p.ledger().MayReturn(pod.Replica):
		return noRoom + "its own takes no new pods"
	case p.ledger().HasRivalFor(pod.Replica):
		return noRoom + "another pod waits for the room that it would leave"
	case p.ledger().MayPreempt(pod.Replica):
		return noRoom + "its successor would preempt pods of lower priority"
	default:
		return ""
	}
}

// move evicts a pod. The move is counted afterwards, because a budget may refuse it again and again.
func (p *planner) move(pod *replica, why string) *Action {
	n := p.note.RecordLeaving(pod.Granted)
	writes := slices.Concat(p.setNoteIfChanged(n), []Write{p.evictionOf(pod), p.setNote(n.RecordMove(pod.Spec.NodeName))})
	reason := fmt.Sprintf("evicted the pod %s, as %s; its successor gets %s", pod.Name, why, p.nextSize())
	action := write(Moved, PollInterval, reason, writes...)
	action.MovedPod = pod.Name
	return action
}

// moveShortPod evicts a pod that runs but has stayed short on its node, if the policy asks for that. The pod serves, so it goes only
// if another node is known to have room, and only as far as a restart is allowed.
func (p *planner) moveShortPod() *Action {
	short := slices.DeleteFunc(slices.Clone(p.pods), func(pod *replica) bool { return !p.suffersOnItsNode(pod) })
	if len(short) == 0 || !p.looksAfterPods() {
		p.history.shortSince = time.Time{}
		return nil
	}
	if p.history.shortSince.IsZero() {
		p.history.shortSince = p.now
	}
	hasLasted := p.since(p.history.shortSince) >= shortageTime || HasReason(p.Recommendation, reason.CPUShortage)
	if !p.Recommendation.GetMovesWhenShort() || !hasLasted {
		return nil
	}
	slices.SortStableFunc(short, func(a, b *replica) int { return pods.LeaderLast(a.Replica, b.Replica) })
	for _, pod := range short {
		if p.whyStaysShort(pod) == "" {
			return p.unlessRejected(p.move(pod, fmt.Sprintf("it has stayed short for ten minutes, and its node %s has no room for more", pod.Spec.NodeName)))
		}
	}
	return nil
}

// suffersOnItsNode reports whether a pod is throttled or running out of memory, and its node has no room for the raise that would end that.
func (p *planner) suffersOnItsNode(pod *replica) bool {
	isThrottled := HasReason(p.Recommendation, reason.CPUShortage)
	if pod.temporaryConstraint.isOnFullNode() {
		return isThrottled
	}
	if !pod.constraint.isOnFullNode() || !p.note.IsAhead() {
		return false
	}
	if isThrottled {
		return p.nextSize()[pods.CPU].Capacity() > pod.Granted[pods.CPU].Capacity()
	}
	return p.rankOf(pod) <= room.RankRescue && p.lacksNotedMemory(pod)
}

// whyStaysShort says what keeps a pod that serves on its node, although the policy would have it moved. It says nothing if it may move.
func (p *planner) whyStaysShort(pod *replica) string {
	const why = "it would restart"
	for _, obstacle := range []*Action{p.checkRestart(why), p.checkQuiet(), p.checkAllReady(), p.checkDisruptionBudgets(why, pod)} {
		if obstacle != nil {
			return obstacle.Reason
		}
	}
	if p.note.Moves().CountWithin(shortageTime) > 0 {
		return "another pod has moved within ten minutes"
	}
	if p.note.Moves().HaveLeft(pod.Spec.NodeName) {
		return "a pod has left that node today already"
	}
	if why := p.whyNotMoved(pod); why != "" {
		return why
	}
	needs := pod.Size.Overlaid(p.nextSize())
	if p.temporary.isWanted {
		needs[pods.CPU] = needs[pods.CPU].AtLeast(p.temporary.target)
	}
	if !p.hasRoomElsewhere(pod, needs) {
		return "no other node is known to have room for it"
	}
	return ""
}
