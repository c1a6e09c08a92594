package note

import (
	"slices"
	"time"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/tidemark-project/tidemark/clients/kubernetes/internal/pods"
	"github.com/tidemark-project/tidemark/internal/kube"
)

const (
	// movesPerReplica is how many moves a workload has in an hour, so that no fault of the cluster makes a pod move for ever.
	movesPerReplica = 3
	// harmlessMovesPerReplica is that number for the evictions of pods that have nothing to lose.
	harmlessMovesPerReplica = 10
	// maxMoves bounds the length of a note, and so also the moves of a large workload in an hour.
	maxMoves = 150
	// retryLeftNode is how long a healthy pod stays on the node that its predecessor has left. Its successor might come back too.
	retryLeftNode = 24 * time.Hour
	// maxLeaving is how long room is kept for a successor. It covers the wait for a new node, and the way back after it.
	maxLeaving = 30 * time.Minute
	// maxAttempts is how long an eviction that has failed stays recorded. Its retries meanwhile write no note, which would cause the next.
	maxAttempts = time.Minute
	// clockSkew is how far the time of a pod's creation may be behind the agent's clock.
	clockSkew = 5 * time.Second
)

// Moves are the evictions of the last day.
type Moves struct {
	all []kube.Move
	now time.Time
}

// Moves returns those of the service.
func (n Note) Moves() Moves { return Moves{n.data.Moves, n.now} }

// Eviction is a pod that is about to be evicted from its node.
type Eviction struct {
	kube.Leaving

	// Has is the pod's size. If the successor finds no node, it falls back to that, as that fits where the pod was.
	Has       pods.Size
	LacksRoom bool // its node has no room for the successor
}

// RecordEviction comes before the eviction, so that an agent which stops in between has forgotten nothing.
func (n Note) RecordEviction(e Eviction) Note {
	if leaving := n.Leaving(); leaving != nil && leaving.Pod == e.Pod {
		return n
	}
	move := kube.Move{Time: metav1.NewTime(n.now)}
	if e.LacksRoom {
		move.Node = e.From
	}
	if n.IsAhead() && e.Has != n.Size() {
		n.data.Previous = new(e.Has.Requirements())
	}
	moves := append(n.Moves().within(retryLeftNode), move)
	n.data.Moves, n.data.Leaving = moves[max(0, len(moves)-maxMoves):], &e.Leaving
	return n
}

// Leaving returns the last eviction while its pod has no successor on a node, and otherwise nil.
func (n Note) Leaving() *kube.Leaving {
	if n.now.Sub(n.Moves().Last()).Abs() > maxLeaving {
		return nil
	}
	return n.data.Leaving
}

// IsLeaving reports whether that eviction is of a pod.
func (n Note) IsLeaving(pod *pods.Replica) bool {
	return n.Leaving() != nil && n.Leaving().Pod == pod.UID
}

// IsMovingForCPU reports whether that pod was evicted to get temporary CPU.
func (n Note) IsMovingForCPU() bool { return n.Leaving() != nil && n.Leaving().TakesLentCPU }

// RecordReplicas ends that state if the pod is still there, because the eviction has failed, or if its successor has got a node.
func (n Note) RecordReplicas(set *pods.Set) Note {
	leaving := n.Leaving()
	mayBeSuccessor := func(pod *pods.Replica) bool {
		if pod.IsBarredFromNodes() {
			return false // No room would help it, as when a sibling that was Pending has taken the only node that is allowed.
		}
		return pod.Spec.NodeName == "" && n.Moves().MayHaveLedTo(pod, n.Moves().Last())
	}
	isPlacedSuccessor := func(pod *pods.Replica) bool { return pod.Name == leaving.Name && pod.Spec.NodeName != "" }
	switch {
	case leaving == nil:
	case slices.ContainsFunc(set.Replicas, n.IsLeaving):
		if n.now.Sub(n.Moves().Last()) >= maxAttempts {
			n.data.Moves, n.data.Leaving = n.data.Moves[:len(n.data.Moves)-1], nil
		}
	case slices.ContainsFunc(set.Replicas, isPlacedSuccessor): // Other replicas may have gone meanwhile.
		n.data.Leaving = nil
	case slices.ContainsFunc(set.Replicas, mayBeSuccessor): // The pod that has got a node may be from a scale-out.
	case set.CountPlaced() >= min(leaving.Placed, int(set.Workload.Replicas)):
		n.data.Leaving = nil
	}
	return n
}

// Last returns the time of the last eviction, or zero.
func (m Moves) Last() time.Time {
	if len(m.all) == 0 {
		return time.Time{}
	}
	return m.all[len(m.all)-1].Time.Time
}

func (m Moves) within(window time.Duration) []kube.Move {
	return slices.DeleteFunc(slices.Clone(m.all), func(move kube.Move) bool { return m.now.Sub(move.Time.Time) > window })
}

// CountWithin returns how many pods have left a full node lately.
func (m Moves) CountWithin(window time.Duration) int {
	return len(slices.DeleteFunc(m.within(window), func(move kube.Move) bool { return move.Node == "" }))
}

// AreUsedUp reports whether no more pods may be evicted in this hour, unless they have nothing to lose.
func (m Moves) AreUsedUp(replicas int32) bool { return m.haveReached(movesPerReplica * int(replicas)) }

// AreAllUsedUp reports whether not even such a pod may be evicted in this hour.
func (m Moves) AreAllUsedUp(replicas int32) bool {
	return m.haveReached(harmlessMovesPerReplica * int(replicas))
}

func (m Moves) haveReached(limit int) bool { return len(m.within(time.Hour)) >= min(maxMoves, limit) }

// HaveLeft reports whether a pod has left a node in the last day.
func (m Moves) HaveLeft(node string) bool {
	return slices.ContainsFunc(m.within(retryLeftNode), func(move kube.Move) bool { return move.Node == node })
}

// MayHaveReturned reports whether a pod may be the successor of one that has left its node in the last day.
func (m Moves) MayHaveReturned(pod *pods.Replica) bool {
	return slices.ContainsFunc(m.within(retryLeftNode), func(move kube.Move) bool {
		createdAfter := pod.CreationTimestamp.Sub(move.Time.Time)
		return move.Node == pod.Spec.NodeName && createdAfter > -clockSkew && createdAfter < maxLeaving
	})
}

// MayHaveLedTo reports whether a pod may be the successor of one that was evicted at or after a time.
func (m Moves) MayHaveLedTo(pod *pods.Replica, since time.Time) bool {
	return slices.ContainsFunc(m.within(retryLeftNode), func(move kube.Move) bool {
		return !move.Time.Time.Before(since) && pod.CreationTimestamp.Add(clockSkew).After(move.Time.Time)
	})
}
