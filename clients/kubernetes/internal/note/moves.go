package note

import (
	"slices"
	"time"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/tidemark-project/tidemark/clients/kubernetes/internal/pods"
	"github.com/tidemark-project/tidemark/internal/kube"
)

// A move is an eviction by the agent, usually of a pod whose node has no room for a scale-up. The pod that the controller creates in its
// place is its successor. The note, which is the agent's annotation on the workload, records the moves of the last day, to limit how often
// pods are evicted, and to keep room for a successor until it has a node.
//
// The note has two fields for that. Moves has one entry for each eviction, with its time. Leaving describes only the last eviction, and
// only while that is unfinished. RecordEviction sets both. RecordReplicas clears Leaving once the successor has a node.

const (
	// movesPerReplica is how many moves a workload may have per replica and hour, so that no fault of the cluster makes a pod move for
	// ever.
	movesPerReplica = 3
	// harmlessMovesPerReplica is the higher limit for pods that have nothing to lose by an eviction.
	harmlessMovesPerReplica = 10
	// maxMoves bounds the length of a note, and so also the moves of a large workload in an hour.
	maxMoves = 150
	// retryLeftNode is how long a healthy pod is not moved off a node that its predecessor was moved off. The scheduler has sent one
	// successor back to that node, and might do so again.
	retryLeftNode = 24 * time.Hour
	// maxSuccessorWait is how long room is kept for a successor. It covers the wait for a new node, and the fallback to an earlier size if
	// none comes.
	maxSuccessorWait = 30 * time.Minute
	// evictionRetryTime is how long an eviction that has failed stays recorded. Retries within that time do not write the note. Each write
	// would change the workload, and so trigger the next retry.
	evictionRetryTime = time.Minute
	// clockSkew is how far the time of a pod's creation may be behind the agent's clock.
	clockSkew = 5 * time.Second
)

// Moves are the evictions of the last day.
type Moves struct {
	all []kube.Move
	now time.Time
}

// Moves returns the recorded evictions of the service.
func (n Note) Moves() Moves { return Moves{n.data.Moves, n.now} }

// Eviction describes a pod that is about to be evicted from its node.
type Eviction struct {
	kube.Leaving // the pod, its node, and the node that is expected to take its successor

	// Size is the pod's size. A successor that finds no node falls back to this size, which is known to fit on the pod's old node.
	Size      pods.Size
	LacksRoom bool // its node has no room for the successor
}

// RecordEviction records an eviction. The note is written before the pod is evicted, so that an agent which stops in between still knows of
// the eviction.
func (n Note) RecordEviction(e Eviction) Note {
	if leaving := n.UnfinishedEviction(); leaving != nil && leaving.Pod == e.Pod {
		return n
	}
	move := kube.Move{Time: metav1.NewTime(n.now)}
	if e.LacksRoom {
		move.Node = e.From
	}
	// New pods get a size that the running pods could not get in place. The evicted pod's size becomes their fallback.
	if n.IsAheadOfPods() && e.Size != n.Size() {
		n.data.Previous = new(e.Size.Requirements())
	}
	moves := append(n.Moves().within(retryLeftNode), move)
	n.data.Moves, n.data.Leaving = moves[max(0, len(moves)-maxMoves):], &e.Leaving
	return n
}

// UnfinishedEviction returns the last eviction as long as the evicted pod has no successor on a node, and otherwise nil.
func (n Note) UnfinishedEviction() *kube.Leaving {
	if n.now.Sub(n.Moves().Last()).Abs() > maxSuccessorWait {
		return nil
	}
	return n.data.Leaving
}

// IsBeingEvicted reports whether the unfinished eviction is that of this pod.
func (n Note) IsBeingEvicted(pod *pods.Replica) bool {
	return n.UnfinishedEviction() != nil && n.UnfinishedEviction().Pod == pod.UID
}

// IsMovingForCPU reports whether the pod of the unfinished eviction was evicted to get temporary CPU.
func (n Note) IsMovingForCPU() bool {
	return n.UnfinishedEviction() != nil && n.UnfinishedEviction().TakesLentCPU
}

// RecordReplicas compares the unfinished eviction with the pods that exist. It ends the eviction once the successor has a node. If the
// evicted pod is still there after evictionRetryTime, the eviction has failed and is removed from the moves.
func (n Note) RecordReplicas(set *pods.Set) Note {
	leaving := n.UnfinishedEviction()
	mayBeSuccessor := func(pod *pods.Replica) bool {
		if pod.IsBarredFromNodes() {
			// The pod waits for something else than room, for example because another replica has taken the only node that it may use.
			return false
		}
		return pod.Spec.NodeName == "" && n.Moves().MayHaveLedTo(pod, n.Moves().Last())
	}
	isPlacedSuccessor := func(pod *pods.Replica) bool { return pod.Name == leaving.Name && pod.Spec.NodeName != "" }
	switch {
	case leaving == nil:
	case slices.ContainsFunc(set.Replicas, n.IsBeingEvicted):
		if n.now.Sub(n.Moves().Last()) >= evictionRetryTime {
			n.data.Moves, n.data.Leaving = n.data.Moves[:len(n.data.Moves)-1], nil
		}
	case slices.ContainsFunc(set.Replicas, isPlacedSuccessor):
		// The successor in a StatefulSet has the same name. That is safer than a count, as other replicas may have gone meanwhile.
		n.data.Leaving = nil
	// The successor may still be waiting for a node, so the eviction stays unfinished.
	case slices.ContainsFunc(set.Replicas, mayBeSuccessor):
	// The eviction is finished if as many pods have a node as before it. If the workload has been scaled in since, fewer are enough.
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

// CountWithin returns how many pods were evicted from a full node within the last window. Only those moves have a Node.
func (m Moves) CountWithin(window time.Duration) int {
	return len(slices.DeleteFunc(m.within(window), func(move kube.Move) bool { return move.Node == "" }))
}

// HaveReachedLimit reports whether the last hour has had so many moves that only pods which have nothing to lose may still be evicted.
func (m Moves) HaveReachedLimit(replicas int32) bool {
	return m.lastHourHasAtLeast(movesPerReplica * int(replicas))
}

// HaveReachedHardLimit reports whether the last hour has had so many moves that no pod at all may be evicted.
func (m Moves) HaveReachedHardLimit(replicas int32) bool {
	return m.lastHourHasAtLeast(harmlessMovesPerReplica * int(replicas))
}

func (m Moves) lastHourHasAtLeast(limit int) bool {
	return len(m.within(time.Hour)) >= min(maxMoves, limit)
}

// HaveLeft reports whether a pod was evicted from a node in the last day, because that node had no room for it.
func (m Moves) HaveLeft(node string) bool {
	return slices.ContainsFunc(m.within(retryLeftNode), func(move kube.Move) bool { return move.Node == node })
}

// MayHaveReturned reports whether a pod may be a successor that the scheduler has put on the very node from which its predecessor was
// evicted in the last day.
func (m Moves) MayHaveReturned(pod *pods.Replica) bool {
	return slices.ContainsFunc(m.within(retryLeftNode), func(move kube.Move) bool {
		createdAfter := pod.CreationTimestamp.Sub(move.Time.Time)
		return move.Node == pod.Spec.NodeName && createdAfter > -clockSkew && createdAfter < maxSuccessorWait
	})
}

// MayHaveLedTo reports whether a pod may be the successor of one that was evicted at or after a time.
func (m Moves) MayHaveLedTo(pod *pods.Replica, since time.Time) bool {
	return slices.ContainsFunc(m.within(retryLeftNode), func(move kube.Move) bool {
		return !move.Time.Time.Before(since) && pod.CreationTimestamp.Add(clockSkew).After(move.Time.Time)
	})
}
