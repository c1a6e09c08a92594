package note

import (
	"slices"
	"time"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/tidemark-project/tidemark/clients/agent/kubernetes/internal/pods"
	"github.com/tidemark-project/tidemark/internal/kube"
)

const (
	// movesPerReplica is how many moves a workload has in an hour, so that no fault of the cluster makes a pod move for ever.
	movesPerReplica = 3
	// maxMoves bounds the length of a note, and so also the moves of a large workload in an hour.
	maxMoves = 150
	// retryLeftNode is how long no healthy pod leaves a node again. The scheduler may have put the successor back there.
	retryLeftNode = 24 * time.Hour
)

// Moves are the evictions of the last day.
type Moves struct {
	all []kube.Move
	now time.Time
}

// Moves returns those of the service.
func (n Note) Moves() Moves { return Moves{n.data.Moves, n.now} }

// RecordLeaving says that a pod is about to leave a full node. If its successor finds no other, it falls back to the size that the pod
// has, as that fits where the pod was.
func (n Note) RecordLeaving(has pods.Size) Note {
	if previous, _ := n.Previous(); n.IsAhead() && previous != has {
		n.data.Previous = new(has.Requirements())
	}
	return n
}

// RecordMove says that a pod was evicted from a node without room. With an empty node, it was replaced for another reason.
func (n Note) RecordMove(node string) Note {
	moves := append(n.Moves().within(retryLeftNode), kube.Move{Time: metav1.NewTime(n.now), Node: node})
	n.data.Moves = moves[max(0, len(moves)-maxMoves):]
	return n
}

func (m Moves) within(window time.Duration) []kube.Move {
	return slices.DeleteFunc(slices.Clone(m.all), func(move kube.Move) bool { return m.now.Sub(move.Time.Time) > window })
}

// CountWithin returns how many pods have left a full node lately.
func (m Moves) CountWithin(window time.Duration) int {
	return len(slices.DeleteFunc(m.within(window), func(move kube.Move) bool { return move.Node == "" }))
}

// AreUsedUp reports whether no more pods may leave a full node in this hour.
func (m Moves) AreUsedUp(replicas int32) bool {
	return m.CountWithin(time.Hour) >= min(maxMoves, movesPerReplica*int(replicas))
}

// HaveLeft reports whether a pod has left a node in the last day.
func (m Moves) HaveLeft(node string) bool {
	return slices.ContainsFunc(m.within(retryLeftNode), func(move kube.Move) bool { return move.Node == node })
}

// HaveReplacedAll reports whether as many pods as there are replicas have been replaced since a time.
func (m Moves) HaveReplacedAll(replicas int32, since time.Time) bool {
	window := min(retryLeftNode, m.now.Sub(since))
	return len(m.within(window))-m.CountWithin(window) >= min(maxMoves, int(replicas))
}
