package plan

import (
	"slices"
	"time"

	"github.com/tidemark-project/tidemark/internal/agent/kubernetes/internal/note"
	"github.com/tidemark-project/tidemark/internal/agent/kubernetes/internal/pods"
	"github.com/tidemark-project/tidemark/internal/agent/kubernetes/internal/room"
)

// This file says which room is kept for the successor of an evicted or a Pending pod.

// maxAwaitedSuccessor is how long room is kept for a successor that its controller has not created.
const maxAwaitedSuccessor = 10 * time.Minute

// awaitedSuccessor is what the agent remembers of an eviction, for the time in which no pod shows what the successor needs.
type awaitedSuccessor struct {
	evicted time.Time // as in the note
	until   time.Time
	kept    []room.KeptRoom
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
func (fs *facts) loadKeptRoom() {
	if fs.note.Leaving() == nil {
		fs.history.awaited = awaitedSuccessor{}
		return
	}
	if slices.ContainsFunc(fs.set.Replicas, fs.note.IsLeaving) {
		return // The eviction has failed.
	}
	if successor := fs.findNewestPendingPod(); successor != nil {
		if fs.hasLostItsRoom(successor) {
			return
		}
		for _, kept := range fs.notedRoom(fs.note) {
			fs.kept = append(fs.kept, kept.LimitedTo(successor.Pod))
		}
		return
	}
	switch awaited := fs.history.awaited; {
	case awaited.evicted.Unix() == fs.note.Moves().Last().Unix():
		if fs.now.Before(awaited.until) {
			fs.kept = awaited.kept
		}
	case fs.isStarting():
		fs.awaitSuccessor(fs.note)
	}
}

// hasLostItsRoom reports whether a successor finds no node even with its smallest size, as when another pod has taken a part of its
// room. The rest is then of no use to it, and may rescue a replica that is down.
func (fs *facts) hasLostItsRoom(successor *replica) bool {
	mayShrink := successor.HasExtraCPU || fs.hasGivenMoreThan(successor, fs.note.Template())
	triedFor := min(fs.since(fs.note.Moves().Last()), fs.since(successor.CreationTimestamp.Time), fs.since(successor.OwnResize))
	return successor.FindsNoRoom() && !mayShrink && triedFor >= maxPending
}

// awaitSuccessor keeps the room for the eviction that a note has recorded last.
func (fs *facts) awaitSuccessor(n note.Note) {
	fs.kept = fs.notedRoom(n)
	fs.history.awaited = awaitedSuccessor{evicted: n.Moves().Last(), until: fs.now.Add(maxAwaitedSuccessor), kept: fs.kept}
}

// notedRoom returns the room that the successor of an evicted pod may need: where the pod was, and where it is expected.
func (fs *facts) notedRoom(n note.Note) []room.KeptRoom {
	leaving := n.Leaving()
	had, needs := n.Size(), n.Size()
	if previous, ok := n.Previous(); ok && n.IsAhead() {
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

// reviewPendingRoom gives that room up once another replica has got a node, none is missing, or no successor has come.
func (fs *facts) reviewPendingRoom() {
	last := fs.history.pendingRoom
	if len(last.kept) == 0 {
		return
	}
	placed := fs.set.CountPlaced()
	if placed > last.placed || placed >= int(fs.Workload.Replicas) || fs.since(last.seen) >= maxAwaitedSuccessor {
		fs.history.pendingRoom = pendingRoom{}
		return
	}
	fs.revisitAfter(BlockedInterval)
}

// carryOverRoom returns the room to keep, given what the note and the pods ask for now. The room of a Pending pod passes to its successor,
// whoever has removed the pod.
func (fs *facts) carryOverRoom(kept []room.KeptRoom) []room.KeptRoom {
	if fs.findPod(func(pod *replica) bool { return pod.FindsNoRoom() }) != nil {
		fs.history.pendingRoom = pendingRoom{kept: kept, seen: fs.now, placed: fs.set.CountPlaced()}
	}
	if len(kept) > 0 {
		return kept
	}
	return fs.history.pendingRoom.kept
}
