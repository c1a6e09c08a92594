package planner

import (
	"slices"
	"time"

	"github.com/tidemark-project/tidemark/clients/kubernetes/internal/note"
	"github.com/tidemark-project/tidemark/clients/kubernetes/internal/pods"
	"github.com/tidemark-project/tidemark/clients/kubernetes/internal/room"
)

// This file says which room is kept for the successor of an evicted or a Pending pod.

// maxAwaitedSuccessor is how long room is kept for a successor that its controller has not created.
const maxAwaitedSuccessor = 10 * time.Minute

// awaitedSuccessor is what the agent remembers of an eviction, for the time in which no pod shows what the successor needs.
type awaitedSuccessor struct {
	evicted time.Time // as in the note
	until   time.Time
	kept    []room.KeptRoom // that on the pod's own node first
}

// pendingRoom is the room that was kept when a pod last found no node. If that pod is replaced, no pod shows the need for a while.
type pendingRoom struct {
	kept   []room.KeptRoom
	seen   time.Time
	placed int // how many replicas had a node
}

// KeptRoom returns the room that the notes of a workload keep for evicted pods. It is for an agent that has yet to take its first step
// for the workload. From then on, the Stake has that room.
func KeptRoom(w *pods.Workload, agent Agent, now time.Time) (kept []room.KeptRoom) {
	for _, container := range note.Containers(w) {
		kept = append(kept, loadFacts(&Snapshot{Service: Service{Workload: w, Container: container}, Agent: agent}, now).kept...)
	}
	return kept
}

// loadKeptRoom finds the room for the last eviction in the note.
//
// Whoever may edit a workload can write its note, and must not hold up the rescues of other teams with that. So the note keeps only
// what a Pending pod could take anyway. Before there is such a pod, the agent goes by its own memory, which a new agent takes from the note.
func (l *loader) loadKeptRoom() {
	if l.note.Leaving() == nil {
		l.keepRoomForLaterPod()
		return
	}
	l.awaited = l.History.awaited
	if slices.ContainsFunc(l.set.Replicas, l.note.IsLeaving) {
		return // The eviction has failed.
	}
	if successor := l.findNewestPendingPod(); successor != nil {
		if l.hasLostItsRoom(successor) {
			return
		}
		leastMemory := l.model().TotalSize(l.smallestSize())[pods.Memory].Request
		for _, kept := range l.notedRoom(l.note) {
			l.kept = append(l.kept, kept.LimitedTo(successor.Pod, leastMemory))
		}
		// That pod may have to be replaced to get a smaller size, and then nothing shows the need for a moment.
		l.awaited = awaitedSuccessor{evicted: l.note.Moves().Last(), until: l.now.Add(maxAwaitedSuccessor), kept: l.kept}
		return
	}
	switch awaited := l.awaited; {
	case awaited.evicted.Unix() == l.note.Moves().Last().Unix():
		if l.now.Before(awaited.until) {
			l.kept = awaited.kept
		}
	case l.isStarting():
		l.awaited = l.awaitSuccessor(l.note)
		l.kept = l.awaited.kept
	}
}

// keepRoomForLaterPod goes on keeping the room that an evicted pod has left, while its ordered StatefulSet lacks a pod. That is created
// only once the successor is ready, which may have taken its node.
func (l *loader) keepRoomForLaterPod() {
	if !l.Workload.Ordered || l.set.CountMissing() == 0 {
		return // No pod waits for another to be ready.
	}
	awaited := l.History.awaited
	if len(awaited.kept) == 0 || !l.now.Before(awaited.until) {
		return // No pod has been evicted lately.
	}
	left := awaited.kept[0]
	hasTakenIt := func(pod *replica) bool {
		return left.IsOn(pod.Spec.NodeName) && pod.CreationTimestamp.Unix() >= awaited.evicted.Unix()
	}
	if l.findPod(hasTakenIt) == nil {
		l.awaited, l.kept = awaited, []room.KeptRoom{left}
	}
}

// hasLostItsRoom reports whether a successor finds no node even with its smallest size, as when another pod has taken a part of its
// room. The rest is then of no use to it, and may rescue a replica that is down.
func (fs *facts) hasLostItsRoom(successor *replica) bool {
	mayShrink := successor.HasExtraCPU || fs.hasGivenMoreThan(successor, fs.smallestSize())
	triedFor := min(fs.since(fs.note.Moves().Last()), fs.since(successor.CreationTimestamp.Time), fs.since(successor.OwnResize))
	return successor.FindsNoRoom() && !mayShrink && triedFor >= maxPending
}

// smallestSize returns the last size to which a successor falls back.
func (fs *facts) smallestSize() pods.Size {
	if previous, ok := fs.note.Previous(); ok && fs.note.IsAhead() {
		return fs.note.Template().AtMost(previous)
	}
	return fs.note.Template()
}

// awaitSuccessor returns the room to keep for the eviction that a note has recorded last.
func (fs *facts) awaitSuccessor(n note.Note) awaitedSuccessor {
	return awaitedSuccessor{evicted: n.Moves().Last(), until: fs.now.Add(maxAwaitedSuccessor), kept: fs.notedRoom(n)}
}

// notedRoom returns the room that the successor of an evicted pod may need: where the pod was, and where it is expected.
func (fs *facts) notedRoom(n note.Note) []room.KeptRoom {
	leaving := n.Leaving()
	had, needs := n.Size(), n.Size()
	if previous, ok := n.Previous(); ok && n.IsAhead() && n.Moves().HaveLeft(leaving.From) { // Otherwise it may return with its new size.
		had = previous
	}
	if leaving.TakesLentCPU {
		needs = fs.withLentCPU(needs)
	}
	kept := []room.KeptRoom{room.KeepRoom(fs.Workload, leaving.Pod, leaving.From, fs.model().TotalSize(had))}
	if leaving.To != "" {
		kept = append(kept, room.KeepRoom(fs.Workload, leaving.Pod, leaving.To, fs.model().TotalSize(needs)))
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

// pendingRoom returns the room that was kept for a Pending pod, until another replica has got a node, none is missing, or no successor
// has come.
func (fs *facts) pendingRoom() pendingRoom {
	last, placed := fs.History.pendingRoom, fs.set.CountPlaced()
	if placed > last.placed || placed >= int(fs.Workload.Replicas) || fs.since(last.seen) >= maxAwaitedSuccessor {
		return pendingRoom{}
	}
	return last
}

// carryOverRoom returns the room to keep, given what the note and the pods ask for now, and what to remember of it. The room of a Pending
// pod passes to its successor, whoever has removed the pod.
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
