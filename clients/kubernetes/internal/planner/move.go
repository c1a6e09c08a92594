package planner

import (
	"cmp"
	"fmt"
	"slices"
	"time"

	"github.com/tidemark-project/tidemark/clients/kubernetes/internal/pods"
	"github.com/tidemark-project/tidemark/recommender/reason"
)

// A replica that cannot get its size on its node is moved: the agent evicts the pod, and the webhook gives the successor (the pod that
// replaces it) the full size. That is the noted size, which the agent stores in the note, its annotation on the workload. If no node has
// room, the successor is Pending, which is what makes an autoscaler add a node. If no node comes, pending.go gives the successor the size
// of the evicted pod.
//
// There are three occasions for an eviction:
//
//   - A pod keeps being OOM-killed, and cannot get more memory in place (moveKilledPod).
//   - Such a pod holds the room that a Pending pod of the agent's own rollout needs (makeRoomForRollout).
//   - A pod runs, but is short of CPU or memory on a full node (moveShortPod). If it is throttled or running out of memory
//     (isStarvedOnFullNode), it usually waits for shortageTime first. If it uses more than a request that the server adjusts to the usage
//     (lacksFollowedRequest), it waits only for makeRoomTime.
//
// A pod's Size is that of its spec, and Granted is what its kubelet has applied. The note is "ahead of the pods" if it has a size that a
// running pod could not get in place.

const (
	// DownInterval is how often the agent looks for room while a replica is down for lack of room.
	DownInterval = 5 * time.Second
	// makeRoomTime is how long the agent waits for other pods to free room on a node before it evicts a pod from that node.
	makeRoomTime = 5 * time.Second
	// restartTime is how long after an OOM kill a restarted container is assumed to have no work to lose yet.
	restartTime = 30 * time.Second
	// maxResizeTime is how long a kubelet may take for a resize without naming an obstacle.
	maxResizeTime = 2 * time.Minute
	// shortageTime is how long a running replica has to be short of CPU or memory before it is moved, and also the least time between two
	// such moves.
	shortageTime = 10 * time.Minute
)

// mover chooses the pods to evict because they cannot get their size in place. The evictionChecker has the last word.
type mover struct {
	*facts

	fitter          *fitter
	evictionChecker *evictionChecker
}

// moveKilledPod evicts the next pod that was OOM-killed again because it cannot get more memory in place, whatever the obstacle is. Pods
// whose successors fit on the same node go first, because no further pod is evicted while a successor is Pending.
func (m *mover) moveKilledPod() *Action {
	if action := m.moveKilledPodThat(func(pod *replica) bool { return !m.evictionChecker.needsOtherNode(eviction{pod: pod}) }); action != nil {
		return action
	}
	return m.moveKilledPodThat(func(pod *replica) bool { return m.evictionChecker.needsOtherNode(eviction{pod: pod}) })
}

func (m *mover) moveKilledPodThat(matches func(*replica) bool) *Action {
	return m.firstAction(func(pod *replica) *Action {
		if !m.lacksNotedMemory(pod) || !m.isKilledAgain(pod) {
			return nil
		}
		m.revisitAfter(DownInterval)
		// Just after the size was noted, other pods may still be freeing room on the node.
		if m.since(m.note.ChangeTime()) < makeRoomTime || m.mayGrowInPlace(pod) || !matches(pod) {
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
		writes, whyNot := m.evictionChecker.evict(eviction{pod: pod, makesRoomFor: waiting})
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
	templateDecides := !m.note.IsStored() || m.note.IsEdited(pods.Memory)
	if m.note.IsRollingOut() || (templateDecides && !m.successorUsesEarlierTemplate(pod)) {
		return false // The template decides, and its controller replaces the pod.
	}
	// A raise in place stops a mebibyte short of a bound such as a LimitRange, because the agent may have to add a few KiB later to make
	// the kubelet update the pod's cgroup. That difference is not worth an eviction.
	const mebibyte = 1 << 20
	return m.nextSizeOf(pod)[pods.Memory].Capacity() > pod.Granted[pods.Memory].Capacity()+mebibyte
}

// isKilledAgain reports whether a pod has just been OOM-killed although it already had all the memory that it can get in place.
func (m *mover) isKilledAgain(pod *replica) bool {
	killed := pod.KillTime()
	awaitsRaise := pod.IsDeferred() && pod.Size != pod.Granted
	switch {
	case killed.IsZero():
		return false
	case pod.IsRunning() && m.since(killed) > restartTime:
		return false // The container has run for a while since the kill.
	case pod.IsReady() && m.set.CountReady() == 1 && !pod.Serves(m.now):
		return false // This is the only ready replica, and it may have recovered. If it has not, its next kill is only seconds away.
	case !pod.HasTriedResize() && !awaitsRaise && !m.needsNewPod(pod):
		return false // The pod has got more memory since the kill, which may be enough.
	case killed.After(m.note.ChangeTime()):
		return true
	}
	// The kill is older than the noted size, as when the agent has reacted late. The kubelet backs off for up to five minutes, so the agent
	// does not wait for one more kill if the container has run more than once, and its last run was short.
	runs := pod.ContainerStatus.RestartCount
	if pod.IsDown() {
		runs++
	}
	return runs > 1 && killed.Sub(pods.LastTermination(pod.ContainerStatus).StartedAt.Time) < recentKillWindow
}

// mayGrowInPlace reports whether a pod is getting more memory on its node, or could get more by now. In that case the next step resizes the
// pod, and no eviction is needed.
func (m *mover) mayGrowInPlace(pod *replica) bool {
	switch {
	case pod.IsResizeBlocked(), pod.rejection != nil:
		return false
	// A resize is under way. If it is the agent's own, the kubelet gets maxResizeTime for it.
	case pod.Size[pods.Memory].Capacity() > pod.Granted[pods.Memory].Capacity():
		return !pod.IsLastResizeByAgent() || m.since(pod.AgentResizeTime) < maxResizeTime
	}
	fitted, _ := m.fitter.fitPod(pod, pod.Size.GrownTo(m.nextSizeOf(pod)))
	return fitted[pods.Memory].Capacity() > pod.Size[pods.Memory].Capacity()
}

// move evicts a pod, or returns nil if the eviction check does not allow that.
func (m *mover) move(e eviction, why string) *Action {
	writes, whyNot := m.evictionChecker.evict(e)
	if whyNot != "" {
		m.found.addObstacle("it is not moved: " + whyNot)
		return nil
	}
	pod, size := e.pod, m.evictionChecker.successorSize(e)
	if !m.evictionChecker.needsOtherNode(e) {
		reason := fmt.Sprintf("evicted the pod %s, as %s, and cannot be resized in place; its successor gets %s", pod.Name, why, size)
		return write(Replaced, PollInterval, reason, writes...)
	}
	reason := fmt.Sprintf("evicted the pod %s, as %s, and its node %s has no room for more; its successor gets %s", pod.Name, why, pod.Spec.NodeName, size)
	action := write(Moved, PollInterval, reason, writes...)
	action.MovedPod = pod.Name
	return action
}

// moveShortPod evicts a running pod that has been short of CPU or memory for too long, because its node has no room for a raise.
func (m *mover) moveShortPod() *Action {
	if m.shortSince().IsZero() {
		return nil
	}
	if m.since(m.shortSince()) < makeRoomTime {
		m.revisitAfter(makeRoomTime)
	}
	// The leader of a replicated service moves last, so that there is only one failover.
	for _, pod := range slices.SortedStableFunc(slices.Values(m.pods), func(a, b *replica) int { return pods.LeaderLast(a.Replica, b.Replica) }) {
		if why := m.whyShouldLeave(pod); why != "" && m.whyStaysShort(pod) == "" {
			return m.move(m.evictionOfShortPod(pod), why)
		}
	}
	return nil
}

// whyShouldLeave says why a running pod should leave its node, or returns "" if it has no cause to or has not waited long enough for room.
func (m *mover) whyShouldLeave(pod *replica) string {
	waited := m.since(m.shortSince())
	switch {
	case m.lacksFollowedRequest(pod) && waited >= makeRoomTime:
		return "it uses more than it requests"
	case !m.movesWhenShort() || !m.isStarvedOnFullNode(pod):
		return ""
	// If the server reports a shortage of CPU, the agent does not wait any longer.
	case waited >= shortageTime, HasReason(m.Recommendation, reason.CPUShortage):
		return "it has stayed short for ten minutes"
	default:
		return ""
	}
}

// movesWhenShort reports whether a running pod may be moved because it is short of CPU or memory. The policy can ask for that. It is also
// allowed if the CPU request follows the load, because the agent itself has then given the room away while the load was low.
func (m *mover) movesWhenShort() bool {
	return m.Recommendation.GetMovesWhenShort() || m.hasFollowingCPU()
}

// shortSince returns since when a pod has been short of CPU or memory on a full node, or zero if none is.
func (m *mover) shortSince() time.Time {
	if !m.maintainsPods() || cmp.Or(m.findPod(m.isStarvedOnFullNode), m.findPod(m.lacksFollowedRequest)) == nil {
		return time.Time{}
	}
	return cmp.Or(m.History.shortSince, m.now)
}

// lacksFollowedRequest reports whether a pod uses more than it requests, and only a new pod can get a useful raise because the node is
// full. It applies only to a request that follows the usage, that is, one that the server lowers and raises as the usage changes.
func (m *mover) lacksFollowedRequest(pod *replica) bool {
	// pod.constraint is what keeps the pod from the size that it should have.
	if !pod.constraint.isOnFullNode() || !m.note.IsAheadOfPods() {
		return false
	}
	return slices.ContainsFunc(pods.Resources, func(r pods.Resource) bool {
		return m.isAboveRequest(pod, r) && isUsefulRaise(pod.Granted[r].Request, m.nextSizeOf(pod)[r].Request)
	})
}

// isStarvedOnFullNode reports whether a pod is throttled or running out of memory, and its node has no room for the raise that would help.
func (m *mover) isStarvedOnFullNode(pod *replica) bool {
	isThrottled := HasReason(m.Recommendation, reason.CPUShortage)
	// The node has no room for the extra CPU that the pod should get for a surge of load.
	if pod.temporaryConstraint.isOnFullNode() {
		return isThrottled
	}
	if !pod.constraint.isOnFullNode() || !m.note.IsAheadOfPods() {
		return false
	}
	if isThrottled {
		return m.nextSize()[pods.CPU].Capacity() > pod.Granted[pods.CPU].Capacity()
	}
	return m.isUrgentFor(pod) && m.lacksNotedMemory(pod)
}

// evictionOfShortPod returns the eviction of a running pod. If the pod lacks temporary CPU for a surge of load, its successor requests that
// CPU from the start. Otherwise the successor would fit on the same full node again.
func (m *mover) evictionOfShortPod(pod *replica) eviction {
	return eviction{pod: pod, isHealthy: true, takesLentCPU: pod.temporaryConstraint.isOnFullNode() && !m.lacksFollowedRequest(pod)}
}

// whyStaysShort says what keeps a running pod on its node although it should move, or returns "" if it may move.
func (m *mover) whyStaysShort(pod *replica) string {
	// A daily peak of load leaves many replicas short within minutes. They move one at a time, as in a rollout.
	if m.note.Moves().CountWithin(shortageTime) > 0 && !m.lacksFollowedRequest(pod) {
		return "another pod has moved within ten minutes"
	}
	if m.note.Moves().MayHaveReturned(pod.Replica) {
		return "a move has led back to that node today already"
	}
	return m.evictionChecker.whyStays(m.evictionOfShortPod(pod))
}
