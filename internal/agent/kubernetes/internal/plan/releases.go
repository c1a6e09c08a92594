package plan

import (
	"fmt"
	"time"

	"github.com/tidemark-project/tidemark/internal/agent/kubernetes/internal/pods"
	"github.com/tidemark-project/tidemark/internal/kube"
)

// A release may be stuck, paused or a canary for days, and the earlier one has the traffic meanwhile. This file has what differs for its pods.

// checkRelease keeps a pod from memory that only a later release needs. Under a quota or on a full node, the release with the fix would
// otherwise find no room.
func (fs *facts) checkRelease(pod *replica, r pods.Resource, amount pods.Amount) *Action {
	earlier := fs.Recommendation.GetEarlierReleases()
	if r != pods.Memory || fs.isOff(r) || !kube.IsOfRelease(pod.Pod, earlier.GetNames()) {
		return nil
	}
	most := max(earlier.GetMemoryBytes(), pod.Size[r].Capacity(), fs.current[r].Capacity())
	if fs.isShort(pod) && pod.WasKilledSinceResize() {
		most = max(most, 2*pod.Granted[r].Capacity()) // The server may have yet to hear which release that was.
	}
	if amount.Capacity() <= most {
		return nil
	}
	return constrain("earlier release", "only a later release has needed that much, and not %s", kube.ReleaseOf(pod.Pod))
}

// returnsFromEarlierTemplate reports whether the successor of a pod would come from a template whose memory has been edited since.
func (fs *facts) returnsFromEarlierTemplate(pod *replica) bool {
	w, has := fs.Workload, pod.Size[pods.Memory]
	keepsRevisions := w.Kind == pods.Deployment || w.Partition > 0 || (w.IsCustom() && w.Operated.Kind.HashLabel != "")
	return keepsRevisions && fs.note.IsEdited(pods.Memory) && has.MovedTo(fs.note.Template()[pods.Memory]) != has
}

// nextSizeOf is nextSize for the successor of a pod. One from an earlier template gets the goal in place of the edit.
func (fs *facts) nextSizeOf(pod *replica) pods.Size {
	size := fs.nextSize()
	if !fs.returnsFromEarlierTemplate(pod) {
		return size
	}
	if fs.note.IsEdited(pods.CPU) {
		size[pods.CPU] = pod.Size[pods.CPU]
	}
	return size.With(pods.Memory, pod.raisedTo(pods.Memory, fs.confirmedGoal(pods.Memory)))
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
