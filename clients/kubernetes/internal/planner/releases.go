package planner

import (
	"fmt"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/tidemark-project/tidemark/clients/kubernetes/internal/pods"
	"github.com/tidemark-project/tidemark/internal/kube"
	"github.com/tidemark-project/tidemark/internal/model"
	tidemarkv1 "github.com/tidemark-project/tidemark/proto/tidemark/v1"
)

// A release is one version of a workload's pod template. Two releases may run side by side for days, when a rollout is stuck, paused or a
// canary, and the earlier one has the traffic meanwhile. The agent stores only one size for new pods (the noted size), in its annotation on
// the workload (the note). Its webhook gives that size to new pods. This file handles three problems that arise from that:
//
//  1. Only the later release needs more memory. For example, v1 runs well with 1Gi, and v2 is OOM-killed and raised to 4Gi. The server then
//     names v1 and its 1Gi in the recommendation's EarlierReleases. checkEarlierRelease limits the running pods of v1, and WithinRelease
//     its new pods.
//  2. The later release has other memory in its template (note.IsEdited), so the note is reset to that memory. But the successor of a pod,
//     which the controller creates in its place, may still come from the earlier template. nextSizeOf predicts its size. The note can have
//     a minimum memory for such pods, which unblockEarlierTemplate removes if they cannot start with it.
//  3. The raises of a broken release have filled a quota, so the fix cannot start a pod. unblockRollout takes a raise back.
//
// An amount is a request and a limit. Its capacity is the limit, or the request if there is no limit.

// checkEarlierRelease refuses to give a pod of an earlier release memory that only a later release needs. Those raises could fill a quota
// or a node, and the next release, which has the fix, would then find no room.
func (fs *facts) checkEarlierRelease(pod *replica, r pods.Resource, amount pods.Amount) *Action {
	earlier := fs.Recommendation.GetEarlierReleases()
	if r != pods.Memory || fs.isOff(r) || !kube.IsOfRelease(pod.Pod, earlier.GetNames()) {
		return nil
	}
	most := earlier.GetMemoryBytes()
	if fs.isShortOfMemory(pod) && pod.WasKilledSinceResize() {
		// This pod was killed too, and the server may not know yet which release that kill belongs to. Allow it up to twice the memory at
		// which it was killed.
		most = max(most, 2*pod.Granted[r].Capacity())
	}
	allowed := withCapacity(pod.Size[r], most)
	// The agent has raised only the limit earlier, for lack of room, and the request may still follow it.
	if fs.note.HasLimitAboveRequest() {
		allowed.Request = allowed.Limit
	}
	if !amount.Exceeds(allowed) {
		return nil
	}
	return refuseForConstraint(model.EarlierRelease, "only a later release has needed that much, and not %s", kube.ReleaseOf(pod.Pod))
}

// WithinRelease returns the size that the webhook may give to a new pod. declared is the size in the pod's template, and noted is the size
// in the note. The result is noted, unless the pod is of an earlier release. Its memory is then limited to what that release needs, or to
// the service's current memory if that is more. The current memory is allowed because all replicas may have been raised already. Only
// running with that memory can then show that the earlier release needs less.
func WithinRelease(r *tidemarkv1.Recommendation, pod *corev1.Pod, declared, noted pods.Size) pods.Size {
	earlier := r.GetEarlierReleases()
	most := max(earlier.GetMemoryBytes(), pods.SizeFromAPI(r.GetCurrent(), r.GetCurrentLimits())[pods.Memory].Capacity())
	if !kube.IsOfRelease(pod, earlier.GetNames()) || noted[pods.Memory].Capacity() <= most {
		return noted
	}
	return noted.With(pods.Memory, noted[pods.Memory].AtMost(withCapacity(declared[pods.Memory], most)))
}

// withCapacity raises an amount until its capacity (its limit, or else its request) is at least the given one. The request rises by as much
// as the limit.
func withCapacity(amount pods.Amount, capacity int64) pods.Amount {
	raise := max(0, capacity-amount.Capacity())
	return pods.Amount{Request: amount.Request + raise, Limit: amount.Capacity() + raise}
}

// successorUsesEarlierTemplate reports whether the pod that replaces this one would be created from an earlier template, whose memory
// differs from the present template's. That happens with ReplicaSets, and below the partition of a StatefulSet.
func (fs *facts) successorUsesEarlierTemplate(pod *replica) bool {
	w, memory := fs.Workload, pod.Size[pods.Memory]
	keepsRevisions := w.HasReplicaSets() || w.Partition > 0
	// The last term says that the present template would give this pod other memory than it has.
	return keepsRevisions && fs.note.IsEdited(pods.Memory) && memory.MovedTo(fs.note.Template()[pods.Memory]) != memory
}

// successorWouldLoseRescue reports whether a pod was recently OOM-killed, and its successor would start without the raise. The successor
// comes from an earlier template, but the note has been reset to the memory of the edited one.
func (fs *facts) successorWouldLoseRescue(pod *replica) bool {
	return fs.isShortOfMemory(pod) && fs.successorUsesEarlierTemplate(pod)
}

// nextSizeOf returns the size with which the successor of a pod would start. Normally that is the noted size (nextSize), limited to what
// the pod's release needs. A successor from an earlier template does not get the memory of the edited template. It gets the pod's memory,
// raised to the size that the agent wants all running pods to reach (confirmedGoal).
func (fs *facts) nextSizeOf(pod *replica) pods.Size {
	size := fs.nextSize()
	if !fs.successorUsesEarlierTemplate(pod) {
		return fs.withRaisesOfRelease(pod, WithinRelease(fs.Recommendation, pod.Pod, fs.note.Template(), size))
	}
	if fs.note.IsEdited(pods.CPU) {
		size[pods.CPU] = pod.Size[pods.CPU]
	}
	return size.With(pods.Memory, pod.raisedTo(pods.Memory, fs.confirmedGoal(pod, pods.Memory)))
}

// withRaisesOfRelease raises the size of a pod's successor to the memory of the largest pod of the same release, but not beyond the noted
// memory. The server may learn that the release needs this much before the successor is created.
func (fs *facts) withRaisesOfRelease(pod *replica, size pods.Size) pods.Size {
	for _, other := range fs.pods {
		if kube.ReleaseOf(other.Pod) == kube.ReleaseOf(pod.Pod) {
			size[pods.Memory] = size[pods.Memory].AtLeast(other.Size[pods.Memory].AtMost(fs.nextSize()[pods.Memory]))
		}
	}
	return size
}

// unblockEarlierTemplate removes the note's minimum memory for pods of an earlier template, if such a pod is refused or finds no node with
// it. Those pods then start with the memory of their own template.
func (s *starter) unblockEarlierTemplate() *Action {
	least := s.note.LeastMemory()
	if least.Request == 0 || least == s.note.Template()[pods.Memory] {
		return nil
	}
	writes := []Write{s.setNote(s.note.RecordLeastMemory(pods.Amount{}))}
	for _, pod := range s.pods {
		if pod.Size[pods.Memory].Request == least.Request && pod.FindsNoRoomFor(pods.Memory) && s.placement.isStuckPending(pod, time.Time{}) {
			eviction, _ := s.evictionChecker.evict(eviction{pod: pod}) // A pod without a node always passes the eviction check.
			writes = append(writes, eviction...)
		}
	}
	// No pod is stuck without a node, and none has been missing for too long since the last eviction. So the minimum blocks nothing.
	if len(writes) == 1 && !s.isPodOverdue(s.note.Moves().Last()) {
		return nil
	}
	why := fmt.Sprintf("pods of an earlier template get its memory again, as one could not start with %s", pods.Memory.Describe(least))
	return s.unlessRejected(write(Restored, PollInterval, why, writes...))
}

// hasGivenRaiseBack reports whether unblockRollout may just have taken back a pod's raise. The controller needs some time to use the freed
// room for a new pod.
func (fs *facts) hasGivenRaiseBack(pod *replica) bool {
	isAtTemplate := pod.Size[pods.Memory] == fs.note.Template()[pods.Memory]
	return isAtTemplate && pod.IsAmountFromAgent(pods.Memory) && fs.since(pod.AgentResizeTime) < maxFallbackTime
}

// unblockRollout frees a quota that the agent's raises have filled, so that a rollback or a fix can start its first pod. A Deployment
// removes no broken pod before that. unblockRollout therefore takes back the raise of one pod that is down in spite of the raise.
func (s *starter) unblockRollout() *Action {
	if !s.Workload.RollingOut || !s.isPodOverdue(time.Time{}) {
		return nil // No rollout has lacked a pod for too long.
	}
	template := s.note.Template()[pods.Memory]
	isDownWithRaise := func(pod *replica) bool {
		hasRaise := s.hasAmountFromAgent(pod, pods.Memory) && pod.Size[pods.Memory].Exceeds(template)
		// The raise may still help as long as the container has not been OOM-killed with it.
		mayBeEnough := pod.IsLastResizeByAgent() && !pod.HasTriedResize()
		return hasRaise && !mayBeEnough && !pod.IsReady() && s.isShortOfMemory(pod)
	}
	var raised []*pods.Replica
	for _, pod := range s.pods {
		if isDownWithRaise(pod) {
			raised = append(raised, pod.Replica)
		}
	}
	if len(raised) == 0 {
		return nil
	}
	// Take a raise back only if that can get a new pod admitted. Otherwise the freed room would go to the next raise at once, and be taken
	// back again without end.
	full := refuseForBudget(s.account().FindQuotaFilledBy(raised, pods.Memory, template))
	if full == nil {
		return nil
	}
	pod := s.findPod(isDownWithRaise)
	why := fmt.Sprintf("took the raise of the pod %s back, as it is down, and the rollout cannot start a pod: %s", pod.Name, full.Reason)
	return write(TookBackResize, PollInterval, why, pod.resize(pod.Size.With(pods.Memory, pod.Size[pods.Memory].AtMost(template))))
}
