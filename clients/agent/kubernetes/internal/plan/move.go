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

// mover evicts the pods that cannot get their size on their nodes.
type mover struct {
	*facts

	guard     *guard
	placement *placement
	fitter    *fitter
	evictor   *evictor
}

// moveKilledPod evicts the next pod that was OOM-killed again because its node has no room for more memory.
func (m *mover) moveKilledPod() *Action {
	return m.firstAction(func(pod *replica) *Action {
		if !m.lacksNotedMemory(pod) || !m.isKilledAgain(pod) {
			return nil
		}
		if m.evictor.whyNeverEvicted(pod) != "" {
			return nil
		}
		m.revisitAfter(DownInterval)
		if m.since(m.note.Changed()) < makeRoomTime || m.hasRoomInPlace(pod) {
			return nil
		}
		if why := m.whyNotMoved(pod); why != "" {
			m.history.obstacle = "it is not moved: " + why
			return nil
		}
		if pod.IsReady() && !m.placement.hasRoomElsewhere(pod, m.nextSize()) {
			return nil // It serves between its kills, which is better than to wait for a node that may never come.
		}
		has := pods.Memory.Quantity(pod.Granted[pods.Memory].Capacity())
		return m.move(pod, fmt.Sprintf("it was OOM-killed again at %s, and its node %s has no room for more", has, pod.Spec.NodeName))
	})
}

// lacksNotedMemory reports whether a successor of a pod would have more memory, because its node could not grant that.
func (m *mover) lacksNotedMemory(pod *replica) bool {
	if !m.note.IsAhead() {
		return false
	}
	return m.nextSize()[pods.Memory].Capacity() > pod.Granted[pods.Memory].Capacity()
}

// isKilledAgain reports whether a pod has just been OOM-killed although it had got all that there was for it.
func (m *mover) isKilledAgain(pod *replica) bool {
	killed := pod.KillTime()
	switch {
	case killed.IsZero():
		return false
	case pod.IsRunning() && m.since(killed) > restartTime:
		return false // It has got past what killed it.
	case !pod.WasKilledSinceResize() && !pod.IsDeferred():
		return false // It has got more since, which may be enough.
	case killed.After(m.note.Changed()):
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
func (m *mover) hasRoomInPlace(pod *replica) bool {
	if pod.IsDeferred() {
		return false
	}
	gets, _ := m.fitter.fitPod(pod, pod.Size.GrownTo(m.nextSize()))
	return gets[pods.Memory].Capacity() > pod.Size[pods.Memory].Capacity()
}

// whyNotMoved says what keeps a pod that lacks the noted size on its node, or nothing.
func (m *mover) whyNotMoved(pod *replica) string {
	if why := m.evictor.whyNeverEvicted(pod); why != "" {
		return why
	}
	if why := m.placement.whyBound(pod); why != "" {
		return why
	}
	if m.guard.hasWorkToLose(pod) {
		if obstacle := m.guard.checkUnprotected("it runs", pod); obstacle != nil {
			return obstacle.Reason
		}
		if !m.isMain() && pod.UnreadyFor(m.now) < sidecarOutage {
			return "its main container runs, and the pod has been unready for less than 30 seconds"
		}
	}
	if m.note.Moves().AreUsedUp(m.Workload.Replicas) {
		return "its earlier moves have not helped"
	}
	if m.lacksNotedMemory(pod) && pod.CreationTimestamp.After(m.note.Changed()) {
		return "it is a new pod, and has not got the noted size, so its successor would not either"
	}
	if why := m.evictor.whyNotEvictedNow(pod); why != "" {
		return why
	}
	return m.whyNotLeftPending(pod)
}

// whyNotLeftPending says why the successor of a pod must not wait for a node, unless one is known to have room. The pod has to be able
// to come back if none arrives, and must not take the place of a healthy one.
func (m *mover) whyNotLeftPending(pod *replica) string {
	size := pod.Size.Overlaid(m.nextSize())
	if m.placement.hasRoomElsewhere(pod, size) {
		return ""
	}
	const noRoom = "no other node is known to have room, and "
	switch {
	case !m.ledger().MayReturn(pod.Replica):
		return noRoom + "its own takes no new pods"
	case m.ledger().HasRivalFor(pod.Replica):
		return noRoom + "another pod waits for the room that it would leave"
	case m.ledger().MayPreempt(pod.Replica):
		return noRoom + "its successor would preempt pods of lower priority"
	default:
		return ""
	}
}

// move evicts a pod. The move is counted afterwards, because a budget may refuse it again and again.
func (m *mover) move(pod *replica, why string) *Action {
	n := m.note.RecordLeaving(pod.Granted)
	writes := slices.Concat(m.setNoteIfChanged(n), []Write{m.evictor.evictionOf(pod), m.setNote(n.RecordMove(pod.Spec.NodeName))})
	reason := fmt.Sprintf("evicted the pod %s, as %s; its successor gets %s", pod.Name, why, m.nextSize())
	action := write(Moved, PollInterval, reason, writes...)
	action.MovedPod = pod.Name
	return action
}

// moveShortPod evicts a pod that runs but has stayed short on its node, if the policy asks for that. The pod serves, so it goes only
// if another node is known to have room, and only as far as a restart is allowed.
func (m *mover) moveShortPod() *Action {
	short := slices.DeleteFunc(slices.Clone(m.pods), func(pod *replica) bool { return !m.suffersOnItsNode(pod) })
	if len(short) == 0 || !m.looksAfterPods() {
		m.history.shortSince = time.Time{}
		return nil
	}
	if m.history.shortSince.IsZero() {
		m.history.shortSince = m.now
	}
	hasLasted := m.since(m.history.shortSince) >= shortageTime || HasReason(m.Recommendation, reason.CPUShortage)
	if !m.Recommendation.GetMovesWhenShort() || !hasLasted {
		return nil
	}
	slices.SortStableFunc(short, func(a, b *replica) int { return pods.LeaderLast(a.Replica, b.Replica) })
	for _, pod := range short {
		if m.whyStaysShort(pod) == "" {
			return m.unlessRejected(m.move(pod, fmt.Sprintf("it has stayed short for ten minutes, and its node %s has no room for more", pod.Spec.NodeName)))
		}
	}
	return nil
}

// suffersOnItsNode reports whether a pod is throttled or running out of memory, and its node has no room for the raise that would end that.
func (m *mover) suffersOnItsNode(pod *replica) bool {
	isThrottled := HasReason(m.Recommendation, reason.CPUShortage)
	if pod.temporaryConstraint.isOnFullNode() {
		return isThrottled
	}
	if !pod.constraint.isOnFullNode() || !m.note.IsAhead() {
		return false
	}
	if isThrottled {
		return m.nextSize()[pods.CPU].Capacity() > pod.Granted[pods.CPU].Capacity()
	}
	return m.rankOf(pod) <= room.RankRescue && m.lacksNotedMemory(pod)
}

// whyStaysShort says what keeps a pod that serves on its node, although the policy would have it moved. It says nothing if it may move.
func (m *mover) whyStaysShort(pod *replica) string {
	const why = "it would restart"
	for _, obstacle := range []*Action{m.guard.checkRestart(why), m.guard.checkQuiet(), m.guard.checkAllReady(), m.guard.checkDisruptionBudgets(why, pod)} {
		if obstacle != nil {
			return obstacle.Reason
		}
	}
	if m.note.Moves().CountWithin(shortageTime) > 0 {
		return "another pod has moved within ten minutes"
	}
	if m.note.Moves().HaveLeft(pod.Spec.NodeName) {
		return "a pod has left that node today already"
	}
	if why := m.whyNotMoved(pod); why != "" {
		return why
	}
	needs := pod.Size.Overlaid(m.nextSize())
	if m.temporary.isWanted {
		needs[pods.CPU] = needs[pods.CPU].AtLeast(m.temporary.target)
	}
	if !m.placement.hasRoomElsewhere(pod, needs) {
		return "no other node is known to have room for it"
	}
	return ""
}
