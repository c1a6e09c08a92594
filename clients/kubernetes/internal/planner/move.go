package planner

import (
	"cmp"
	"fmt"
	"slices"
	"time"

	"github.com/tidemark-project/tidemark/clients/kubernetes/internal/pods"
	"github.com/tidemark-project/tidemark/recommender/reason"
)

// A replica that cannot get its memory where it is moves: the agent evicts it, and its successor has the full size. If no node has
// room, that pod is Pending, which is what makes an autoscaler add one. If none comes, pending.go gives it the size that it had.

const (
	// DownInterval is how often the agent looks for room while a replica is down for lack of it.
	DownInterval = 5 * time.Second
	// makeRoomTime is how long others have to make room on a node before a pod leaves it.
	makeRoomTime = 5 * time.Second
	// restartTime is how long after an OOM kill a container that runs again has nothing to lose yet.
	restartTime = 30 * time.Second
	// maxResize is how long a kubelet may take for a resize without naming an obstacle.
	maxResize = 2 * time.Minute
	// shortageTime is how long a replica that runs has to suffer until it moves, and also the time between two such moves.
	shortageTime = 10 * time.Minute
)

// mover asks the gate to evict the pods that cannot get their size in place.
type mover struct {
	*facts

	fitter *fitter
	gate   *gate
}

// moveKilledPod evicts the next pod that was OOM-killed again because it cannot get more memory in place, whatever the obstacle is.
// Those that fit on their own nodes go first, because no pod leaves while the successor of another is Pending.
func (m *mover) moveKilledPod() *Action {
	if action := m.moveKilledPodThat(func(pod *replica) bool { return !m.gate.needsOtherNode(eviction{pod: pod}) }); action != nil {
		return action
	}
	return m.moveKilledPodThat(func(pod *replica) bool { return m.gate.needsOtherNode(eviction{pod: pod}) })
}

func (m *mover) moveKilledPodThat(matches func(*replica) bool) *Action {
	return m.firstAction(func(pod *replica) *Action {
		if !m.lacksNotedMemory(pod) || !m.isKilledAgain(pod) {
			return nil
		}
		m.revisitAfter(DownInterval)
		if m.since(m.note.Changed()) < makeRoomTime || m.mayGrowInPlace(pod) || !matches(pod) {
			return nil
		}
		return m.move(eviction{pod: pod}, "it was OOM-killed again at "+pods.Memory.Quantity(pod.Granted[pods.Memory].Capacity()).String())
	})
}

// makeRoomForRollout evicts a pod that is down for lack of memory, if a pod of the agent's own rollout waits for its room. A Deployment
// removes no old pod before a new one is ready.
func (m *mover) makeRoomForRollout() *Action {
	if !m.note.IsRollingOut() || m.Workload.Kind != pods.Deployment {
		return nil
	}
	return m.firstAction(func(pod *replica) *Action {
		waiting := m.findPod(func(other *replica) bool {
			return other.FindsNoRoom() && other.Size[pods.Memory].Capacity() > pod.Granted[pods.Memory].Capacity()
		})
		if waiting == nil || !m.isKilledAgain(pod) {
			return nil
		}
		m.revisitAfter(DownInterval)
		if m.mayGrowInPlace(pod) {
			return nil
		}
		writes, whyNot := m.gate.evict(eviction{pod: pod, givesWayTo: waiting})
		if whyNot != "" {
			m.found.addObstacle("it is not moved: " + whyNot)
			return nil
		}
		why := fmt.Sprintf("evicted the pod %s, as it was OOM-killed again, and the new pod %s waits for its room", pod.Name, waiting.Name)
		return write(Replaced, PollInterval, why, writes...)
	})
}

// lacksNotedMemory reports whether a successor of a pod would have more memory.
func (m *mover) lacksNotedMemory(pod *replica) bool {
	isTemplates := !m.note.IsStored() || m.note.IsEdited(pods.Memory)
	if m.note.IsRollingOut() || (isTemplates && !m.returnsFromEarlierTemplate(pod)) {
		return false // The template decides, and its controller replaces the pod.
	}
	// A raise in place stops a mebibyte short of a bound, to leave room for nudges. That is not worth an eviction.
	const mebibyte = 1 << 20
	return m.nextSizeOf(pod)[pods.Memory].Capacity() > pod.Granted[pods.Memory].Capacity()+mebibyte
}

// isKilledAgain reports whether a pod has just been OOM-killed although it had got all that there was for it.
func (m *mover) isKilledAgain(pod *replica) bool {
	killed := pod.KillTime()
	awaitsRaise := pod.IsDeferred() && pod.Size != pod.Granted
	switch {
	case killed.IsZero():
		return false
	case pod.IsRunning() && m.since(killed) > restartTime:
		return false // It has got past what killed it.
	case pod.IsReady() && m.set.CountReady() == 1 && !pod.Serves(m.now):
		return false // It may have recovered, and no other replica would take its traffic. Otherwise its next kill is only seconds away.
	case !pod.HasTriedResize() && !awaitsRaise && !m.needsNewPod(pod):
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

// mayGrowInPlace reports whether a pod is getting more memory where it is, or can by now. The next step of its change gives it that.
func (m *mover) mayGrowInPlace(pod *replica) bool {
	switch {
	case pod.IsBlocked(), pod.rejection != nil:
		return false
	case pod.Size[pods.Memory].Capacity() > pod.Granted[pods.Memory].Capacity():
		return !pod.IsOwnResize() || m.since(pod.OwnResize) < maxResize
	}
	gets, _ := m.fitter.fitPod(pod, pod.Size.GrownTo(m.nextSizeOf(pod)))
	return gets[pods.Memory].Capacity() > pod.Size[pods.Memory].Capacity()
}

// move evicts a pod, or returns nil if the gate keeps it.
func (m *mover) move(e eviction, why string) *Action {
	writes, whyNot := m.gate.evict(e)
	if whyNot != "" {
		m.found.addObstacle("it is not moved: " + whyNot)
		return nil
	}
	pod, gets := e.pod, m.gate.successorSize(e)
	if !m.gate.needsOtherNode(e) {
		reason := fmt.Sprintf("evicted the pod %s, as %s, and cannot be resized in place; its successor gets %s", pod.Name, why, gets)
		return write(Replaced, PollInterval, reason, writes...)
	}
	reason := fmt.Sprintf("evicted the pod %s, as %s, and its node %s has no room for more; its successor gets %s", pod.Name, why, pod.Spec.NodeName, gets)
	action := write(Moved, PollInterval, reason, writes...)
	action.MovedPod = pod.Name
	return action
}

// moveShortPod evicts a pod that runs but has stayed short on its node.
func (m *mover) moveShortPod() *Action {
	if m.shortSince().IsZero() {
		return nil
	}
	if m.since(m.shortSince()) < makeRoomTime {
		m.revisitAfter(makeRoomTime)
	}
	for _, pod := range slices.SortedStableFunc(slices.Values(m.pods), func(a, b *replica) int { return pods.LeaderLast(a.Replica, b.Replica) }) {
		if why := m.whyShouldLeave(pod); why != "" && m.whyStaysShort(pod) == "" {
			return m.move(m.evictionOfShort(pod), why)
		}
	}
	return nil
}

// whyShouldLeave says why a pod that runs has waited long enough for room on its node, or nothing.
func (m *mover) whyShouldLeave(pod *replica) string {
	waited := m.since(m.shortSince())
	switch {
	case m.lacksFollowedRequest(pod) && waited >= makeRoomTime:
		return "it uses more than it requests"
	case !m.movesWhenShort() || !m.suffersOnItsNode(pod):
		return ""
	case waited >= shortageTime, HasReason(m.Recommendation, reason.CPUShortage):
		return "it has stayed short for ten minutes"
	default:
		return ""
	}
}

// movesWhenShort reports whether a pod that suffers on its node is moved. CPU that follows the load has given the room away itself.
func (m *mover) movesWhenShort() bool {
	return m.Recommendation.GetMovesWhenShort() || m.hasFollowingCPU()
}

// shortSince returns since when a pod has been short on its node, or zero if none is.
func (m *mover) shortSince() time.Time {
	if !m.looksAfterPods() || cmp.Or(m.findPod(m.suffersOnItsNode), m.findPod(m.lacksFollowedRequest)) == nil {
		return time.Time{}
	}
	return cmp.Or(m.History.shortSince, m.now)
}

// lacksFollowedRequest reports whether a pod is above a request that follows the usage, and only a new pod can get the raise.
func (m *mover) lacksFollowedRequest(pod *replica) bool {
	if !pod.constraint.isOnFullNode() || !m.note.IsAhead() {
		return false
	}
	return slices.ContainsFunc(pods.Resources, func(r pods.Resource) bool {
		return m.isAboveRequest(pod, r) && isUsefulRaise(pod.Granted[r].Request, m.nextSizeOf(pod)[r].Request)
	})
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
	return m.isUrgentFor(pod) && m.lacksNotedMemory(pod)
}

// evictionOfShort has a throttled pod leave with its temporary CPU. Its successor would otherwise fit on the same node again.
func (m *mover) evictionOfShort(pod *replica) eviction {
	return eviction{pod: pod, isHealthy: true, takesLentCPU: pod.temporaryConstraint.isOnFullNode() && !m.lacksFollowedRequest(pod)}
}

// whyStaysShort says what keeps a pod that serves on its node, although it should move. It says nothing if it may move.
func (m *mover) whyStaysShort(pod *replica) string {
	// A daily wave leaves many replicas short within minutes. They go one at a time, as in a rollout.
	if m.note.Moves().CountWithin(shortageTime) > 0 && !m.lacksFollowedRequest(pod) {
		return "another pod has moved within ten minutes"
	}
	if m.note.Moves().MayHaveReturned(pod.Replica) {
		return "a move has led back to that node today already"
	}
	return m.gate.whyStays(m.evictionOfShort(pod))
}
