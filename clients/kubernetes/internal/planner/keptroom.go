package planner

import (
	"slices"
	"time"

	"github.com/tidemark-project/tidemark/clients/kubernetes/internal/note"
	"github.com/tidemark-project/tidemark/clients/kubernetes/internal/pods"
	"github.com/tidemark-project/tidemark/clients/kubernetes/internal/room"
)

// When the agent evicts a pod, the pod's successor (the pod that replaces it) needs room, that is, free capacity on a node: either on the
// node that is expected to take it, or on the old node if it has to fall back to its old size. The scheduler reserves nothing meanwhile, so
// the agent at least keeps its own scale-ups of other workloads out of that room. This file computes this kept room, for the successor of
// an evicted or a Pending pod.
//
// The need for room is known from three places:
//
//   - The note, the agent's annotation on the workload, records the last eviction and its nodes. notedRoom turns that into room.
//   - An awaitedSuccessor covers the time after an eviction in which no successor exists yet. loadKeptRoom chooses between it and the note.
//   - A pendingRoom covers the time in which a Pending pod is being replaced, with or without an eviction. carryOverRoom applies it.
//
// The last two are part of History, which is what the agent remembers in memory between two decisions.

// maxAwaitedSuccessor is how long room is kept for a successor that its controller has not created.
const maxAwaitedSuccessor = 10 * time.Minute

// awaitedSuccessor is what the agent remembers of an eviction, for the time in which no pod shows what the successor needs.
type awaitedSuccessor struct {
	evicted time.Time       // the time of the eviction, as in the note
	until   time.Time       // when the agent stops keeping the room
	kept    []room.KeptRoom // the room on the evicted pod's own node comes first
}

// pendingRoom is the room that was kept when a pod last found no node. The agent remembers it, because no pod shows the need for a while if
// the Pending pod is replaced.
type pendingRoom struct {
	kept   []room.KeptRoom
	seen   time.Time
	placed int // how many replicas had a node
}

// KeptRoom returns the room that the notes of a workload keep for evicted pods. The agent calls it for a workload for which it has not yet
// asked the planner for a decision (Next). From then on, Decision.Commitments has that room.
func KeptRoom(w *pods.Workload, agent Agent, now time.Time) (kept []room.KeptRoom) {
	for _, container := range note.Containers(w) {
		kept = append(kept, loadFacts(&Snapshot{Service: Service{Workload: w, Container: container}, Agent: agent}, now).keptRoom...)
	}
	return kept
}

// loadKeptRoom computes the room to keep for the last eviction in the note.
//
// Whoever may edit a workload can write its note, and must not be able to block urgent raises of other teams with a made-up eviction. So
// the note alone keeps only the room that an existing Pending pod could take anyway. Before there is such a pod, the agent relies on its
// own History. Only an agent that has just started, and so has no History, believes the note.
func (l *loader) loadKeptRoom() {
	if l.note.UnfinishedEviction() == nil {
		l.keepRoomForLaterPod()
		return
	}
	l.awaited = l.History.awaited
	if slices.ContainsFunc(l.set.Replicas, l.note.IsBeingEvicted) {
		return // The pod is still there, so the eviction has failed.
	}
	if successor := l.findNewestPendingPod(); successor != nil {
		if l.hasLostItsRoom(successor) {
			return
		}
		// The successor exists and is Pending. Keep the room that the note asks for, but only as much as this pod could take.
		leastMemory := l.sampleNewPod().TotalSize(l.smallestFallback())[pods.Memory].Request
		for _, kept := range l.notedRoom(l.note) {
			l.keptRoom = append(l.keptRoom, kept.LimitedTo(successor.Pod, leastMemory))
		}
		// The Pending pod may have to be replaced to get a smaller size, and then no pod shows the need for a moment.
		l.awaited = awaitedSuccessor{evicted: l.note.Moves().Last(), until: l.now.Add(maxAwaitedSuccessor), kept: l.keptRoom}
		return
	}
	// The evicted pod is gone, and no successor is Pending. Keep the room if the agent remembers this very eviction, or has just started.
	// The times are compared in seconds, because the note stores no fractions.
	switch awaited := l.awaited; {
	case awaited.evicted.Unix() == l.note.Moves().Last().Unix():
		if l.now.Before(awaited.until) {
			l.keptRoom = awaited.kept
		}
	case l.isStarting():
		l.awaited = l.awaitSuccessor(l.note)
		l.keptRoom = l.awaited.kept
	}
}

// keepRoomForLaterPod goes on keeping the room that an evicted pod has left, while its ordered StatefulSet lacks another pod. The
// StatefulSet creates that pod only once the successor is ready, and the successor may have taken that pod's node.
func (l *loader) keepRoomForLaterPod() {
	if !l.Workload.Ordered || l.set.CountMissing() == 0 {
		return // No pod waits for another to be ready.
	}
	awaited := l.History.awaited
	if len(awaited.kept) == 0 || !l.now.Before(awaited.until) {
		return // No pod has been evicted lately.
	}
	vacated := awaited.kept[0]
	hasTakenRoom := func(pod *replica) bool {
		return vacated.IsOn(pod.Spec.NodeName) && pod.CreationTimestamp.Unix() >= awaited.evicted.Unix()
	}
	if l.findPod(hasTakenRoom) == nil {
		l.awaited, l.keptRoom = awaited, []room.KeptRoom{vacated}
	}
}

// hasLostItsRoom reports whether a successor finds no node even with its smallest size, as when another pod has taken a part of its room.
// The rest of the room is then of no use to the successor, and is better spent on a replica that is down for lack of memory.
func (fs *facts) hasLostItsRoom(successor *replica) bool {
	// The successor can still get smaller if it has extra CPU for its start or a surge, or more than its smallest fallback size.
	mayShrink := successor.HasExtraCPU || fs.isPendingWithRaiseAbove(successor, fs.smallestFallback())
	triedFor := min(fs.since(fs.note.Moves().Last()), fs.since(successor.CreationTimestamp.Time), fs.since(successor.AgentResizeTime))
	return successor.FindsNoRoom() && !mayShrink && triedFor >= maxPending
}

// smallestFallback returns the last and smallest size to which a successor falls back if it finds no node.
func (fs *facts) smallestFallback() pods.Size {
	// If new pods get a size that the running pods could not get in place, the size from before that raise is a fallback too.
	if previous, ok := fs.note.Previous(); ok && fs.note.IsAheadOfPods() {
		return fs.note.Template().AtMost(previous)
	}
	return fs.note.Template()
}

// awaitSuccessor returns the room to keep for the eviction that a note has recorded last.
func (fs *facts) awaitSuccessor(n note.Note) awaitedSuccessor {
	return awaitedSuccessor{evicted: n.Moves().Last(), until: fs.now.Add(maxAwaitedSuccessor), kept: fs.notedRoom(n)}
}

// notedRoom returns the room that the successor of the note's last evicted pod may need: on the old node, and on the node that is expected
// to take it.
func (fs *facts) notedRoom(n note.Note) []room.KeptRoom {
	leaving := n.UnfinishedEviction()
	onOldNode, onNewNode := n.Size(), n.Size()
	if previous, ok := n.Previous(); ok && n.IsAheadOfPods() && n.Moves().HaveLeft(leaving.From) {
		// The old node was full, so only the previous size fits there. In any other case, the successor may return with its new size.
		onOldNode = previous
	}
	if leaving.TakesLentCPU {
		onNewNode = fs.withLentCPU(onNewNode)
	}
	kept := []room.KeptRoom{room.KeepRoom(fs.Workload, leaving.Pod, leaving.From, fs.sampleNewPod().TotalSize(onOldNode))}
	if leaving.To != "" {
		kept = append(kept, room.KeepRoom(fs.Workload, leaving.Pod, leaving.To, fs.sampleNewPod().TotalSize(onNewNode)))
	}
	return kept
}

// findNewestPendingPod returns the pod without a node that was created last, or nil.
func (fs *facts) findNewestPendingPod() (newest *replica) {
	for _, pod := range fs.pods {
		isNewer := newest == nil || pod.CreationTimestamp.After(newest.CreationTimestamp.Time)
		if pod.Spec.NodeName == "" && isNewer {
			newest = pod
		}
	}
	return newest
}

// pendingRoom returns the room that was last kept for a Pending pod. It returns nothing once another replica has got a node, all
// replicas have one, or no Pending pod has been seen for maxAwaitedSuccessor.
func (fs *facts) pendingRoom() pendingRoom {
	last, placed := fs.History.pendingRoom, fs.set.CountPlaced()
	if placed > last.placed || placed >= int(fs.Workload.Replicas) || fs.since(last.seen) >= maxAwaitedSuccessor {
		return pendingRoom{}
	}
	return last
}

// carryOverRoom returns the room to keep now, and the pendingRoom for the next History. The argument is the room that the note and the pods
// call for in this step. If that is empty, the room of an earlier Pending pod passes to its successor, whoever has removed that pod.
func (fs *facts) carryOverRoom(asked []room.KeptRoom) (kept []room.KeptRoom, pending pendingRoom) {
	pending = fs.pendingRoom()
	if fs.findPod((*replica).FindsNoRoom) != nil {
		pending = pendingRoom{kept: asked, seen: fs.now, placed: fs.set.CountPlaced()}
	}
	if len(asked) > 0 {
		return asked, pending
	}
	return pending.kept, pending
}
