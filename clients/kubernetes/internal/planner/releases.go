package planner

import (
	"fmt"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/tidemark-project/tidemark/clients/kubernetes/internal/pods"
	"github.com/tidemark-project/tidemark/internal/kube"
	tidemarkv1 "github.com/tidemark-project/tidemark/proto/tidemark/v1"
)

// A release may be stuck, paused or a canary for days, and the earlier one has the traffic meanwhile. This file has what differs for its pods.

// checkRelease keeps a pod from memory that only a later release needs. Under a quota or on a full node, the release with the fix would
// otherwise find no room.
func (fs *facts) checkRelease(pod *replica, r pods.Resource, amount pods.Amount) *Action {
	earlier := fs.Recommendation.GetEarlierReleases()
	if r != pods.Memory || fs.isOff(r) || !kube.IsOfRelease(pod.Pod, earlier.GetNames()) {
		return nil
	}
	most := earlier.GetMemoryBytes()
	if fs.isShort(pod) && pod.WasKilledSinceResize() {
		most = max(most, 2*pod.Granted[r].Capacity()) // The server may have yet to hear which release that was.
	}
	allowed := withCapacity(pod.Size[r], most)
	if fs.note.HasLimitAlone() {
		allowed.Request = allowed.Limit
	}
	if !amount.Exceeds(allowed) {
		return nil
	}
	return constrain("earlier release", "only a later release has needed that much, and not %s", kube.ReleaseOf(pod.Pod))
}

// WithinRelease is checkRelease for a new pod. It cuts the size that the pod gets in place of what its template declares. That may be
// as much as the service has: once all replicas have been raised, only running with it shows that the earlier release needs less.
func WithinRelease(r *tidemarkv1.Recommendation, pod *corev1.Pod, declared, gets pods.Size) pods.Size {
	earlier := r.GetEarlierReleases()
	most := max(earlier.GetMemoryBytes(), pods.SizeFromAPI(r.GetCurrent(), r.GetCurrentLimits())[pods.Memory].Capacity())
	if !kube.IsOfRelease(pod, earlier.GetNames()) || gets[pods.Memory].Capacity() <= most {
		return gets
	}
	return gets.With(pods.Memory, gets[pods.Memory].AtMost(withCapacity(declared[pods.Memory], most)))
}

// withCapacity raises an amount to at least a capacity. Its request rises by as much as its limit.
func withCapacity(has pods.Amount, capacity int64) pods.Amount {
	raise := max(0, capacity-has.Capacity())
	return pods.Amount{Request: has.Request + raise, Limit: has.Capacity() + raise}
}

// returnsFromEarlierTemplate reports whether the successor of a pod would come from a template whose memory has been edited since.
func (fs *facts) returnsFromEarlierTemplate(pod *replica) bool {
	w, has := fs.Workload, pod.Size[pods.Memory]
	keepsRevisions := w.HasReplicaSets() || w.Partition > 0
	return keepsRevisions && fs.note.IsEdited(pods.Memory) && has.MovedTo(fs.note.Template()[pods.Memory]) != has
}

// isShortOfEarlierTemplate reports whether the successor of a pod would lose its rescue, because the note has the edited memory.
func (fs *facts) isShortOfEarlierTemplate(pod *replica) bool {
	return fs.isShort(pod) && fs.returnsFromEarlierTemplate(pod)
}

// nextSizeOf is nextSize for the successor of a pod. One from an earlier template gets the goal in place of the edit.
func (fs *facts) nextSizeOf(pod *replica) pods.Size {
	size := fs.nextSize()
	if !fs.returnsFromEarlierTemplate(pod) {
		return fs.withRaisesOfRelease(pod, WithinRelease(fs.Recommendation, pod.Pod, fs.note.Template(), size))
	}
	if fs.note.IsEdited(pods.CPU) {
		size[pods.CPU] = pod.Size[pods.CPU]
	}
	return size.With(pods.Memory, pod.raisedTo(pods.Memory, fs.confirmedGoal(pod, pods.Memory)))
}

// withRaisesOfRelease adds to the size of a pod's successor as much of the noted memory as other pods of its release have been given. The
// server may hear of their need before that successor is created.
func (fs *facts) withRaisesOfRelease(pod *replica, size pods.Size) pods.Size {
	for _, other := range fs.pods {
		if kube.ReleaseOf(other.Pod) == kube.ReleaseOf(pod.Pod) {
			size[pods.Memory] = size[pods.Memory].AtLeast(other.Size[pods.Memory].AtMost(fs.nextSize()[pods.Memory]))
		}
	}
	return size
}

// unblockEarlierTemplate lets the pods of an earlier template start with its own memory, if they are refused or find no node with more.
func (s *starter) unblockEarlierTemplate() *Action {
	least := s.note.LeastMemory()
	if least.Request == 0 || least == s.note.Template()[pods.Memory] {
		return nil
	}
	writes := []Write{s.setNote(s.note.RecordLeastMemory(pods.Amount{}))}
	for _, pod := range s.pods {
		if pod.Size[pods.Memory].Request == least.Request && pod.FindsNoRoomFor(pods.Memory) && s.placement.isStranded(pod, time.Time{}) {
			eviction, _ := s.gate.evict(eviction{pod: pod}) // A pod without a node may always go.
			writes = append(writes, eviction...)
		}
	}
	if len(writes) == 1 && !s.isPodOverdue(s.note.Moves().Last()) {
		return nil
	}
	why := fmt.Sprintf("pods of an earlier template get its memory again, as one could not start with %s", pods.Memory.Describe(least))
	return s.unlessRejected(write(Restored, PollInterval, why, writes...))
}

// hasGivenRaiseBack reports whether unblockRollout may just have freed a pod's room. The controller needs some time to try again.
func (fs *facts) hasGivenRaiseBack(pod *replica) bool {
	isAtTemplate := pod.Size[pods.Memory] == fs.note.Template()[pods.Memory]
	return isAtTemplate && pod.HasOwnAmount(pods.Memory) && fs.since(pod.OwnResize) < maxFallbacks
}

// unblockRollout takes the raise back from a pod that is down in spite of it, if the raises have filled a quota so that a rollback or a
// fix cannot start a pod. A Deployment removes no broken pod before that.
func (s *starter) unblockRollout() *Action {
	if !s.Workload.RollingOut || !s.isPodOverdue(time.Time{}) {
		return nil
	}
	template := s.note.Template()[pods.Memory]
	isDownWithRaise := func(pod *replica) bool {
		hasRaise := s.hasOurAmount(pod, pods.Memory) && pod.Size[pods.Memory].Exceeds(template)
		mayBeEnough := pod.IsOwnResize() && !pod.HasTriedResize()
		return hasRaise && !mayBeEnough && !pod.IsReady() && s.isShort(pod)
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
	// Room that admits no pod would go to the next raise at once, and be taken back again without end.
	full := refuseForBudget(s.account().FindQuotaFilledBy(raised, pods.Memory, template))
	if full == nil {
		return nil
	}
	pod := s.findPod(isDownWithRaise)
	why := fmt.Sprintf("took the raise of the pod %s back, as it is down, and the rollout cannot start a pod: %s", pod.Name, full.Reason)
	return write(TookBackResize, PollInterval, why, pod.resize(pod.Size.With(pods.Memory, pod.Size[pods.Memory].AtMost(template))))
}
