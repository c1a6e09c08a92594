package planner

import (
	"cmp"
	"slices"
	"time"

	"github.com/tidemark-project/tidemark/clients/kubernetes/internal/dryrun"
	"github.com/tidemark-project/tidemark/clients/kubernetes/internal/pods"
	"github.com/tidemark-project/tidemark/clients/kubernetes/internal/room"
)

// History is what the agent remembers of a service (one container of a workload) between two calls of Next, the planner's entry point: each
// Decision has the History for the next Snapshot. It is kept only in memory. Losing it only repeats a wait or an attempt.
type History struct {
	missingSince  time.Time // since when the workload has had fewer pods than it should
	admittedSince time.Time // since when the API server has admitted a dry run of the missing pod
	obstacle      string    // what last kept the agent from giving a pod its size
	// refusedEviction says why the API server has refused the last eviction, or the dry run of the pod that would replace the evicted
	// one. Refusals because of a PodDisruptionBudget are left out.
	refusedEviction string

	// These describe the room (free capacity on nodes) that the agent keeps its other resizes out of, because the service's next pods need
	// it.
	awaited     awaitedSuccessor // the room for the replacement of an evicted pod
	pendingRoom pendingRoom      // the room that was kept when a pod last found no node
	keptRoom    []room.KeptRoom  // all room that is kept for the service

	// These say when the agent last worked on a change, and which memory the target of that change had. They tell whether an OOM kill is
	// newer than the attempt.
	attemptTime     time.Time
	attemptedMemory pods.Amount

	shortSince time.Time // since when a pod has needed more CPU or memory than its full node can give
	notice     string    // the last Event that told people of a full node (Decision.Notice)
	noticeTime time.Time // when that notice was given
}

// nextHistory returns the history after a decision. No other code changes a History.
func (p *planner) nextHistory(d *Decision, diagnosis diagnosis) History {
	h := p.History
	h.missingSince, h.awaited = p.missingSince, p.awaited
	h.admittedSince = time.Time{}
	if p.found.isMissingPodAdmitted {
		h.admittedSince = cmp.Or(p.History.admittedSince, p.now)
	}
	h.obstacle, h.refusedEviction = cmp.Or(p.found.obstacle, h.obstacle), p.evictionChecker.lastRefusal()
	if diagnosis.isStable { // No pod waits for another size any more.
		h.obstacle = ""
	}
	kept := p.keptRoom
	for _, write := range d.Writes {
		if eviction, ok := write.(EvictPod); ok && eviction.recorded != nil { // The room has to be kept from this step on.
			h.awaited, h.refusedEviction = p.awaitSuccessor(*eviction.recorded), ""
			kept = h.awaited.kept
		}
	}
	// A Pending pod may have to fall back to an earlier size, so the room for that size is kept too.
	h.keptRoom, h.pendingRoom = p.carryOverRoom(slices.Concat(kept, p.starter.roomForFallbacks()))
	if d.Notice != "" {
		h.notice, h.noticeTime = d.Notice, p.now
	}
	if p.hasActiveChange {
		h.attemptTime, h.attemptedMemory = p.now, p.serverTarget[pods.Memory]
	}
	if len(d.Writes) == 0 { // Only a step without writes has run far enough to find all that the pods lack.
		h.shortSince = p.mover.shortSince()
	}
	return h
}

// findings collects what the parts of the planner notice during one call of Next, beside the action that they return. The parts only add to
// it, and conclude copies the result into the Decision.
type findings struct {
	obstacle             string        // what last kept a pod from getting its size
	unapplied            *Action       // the first obstacle that leaves a part of the change unapplied
	rejectedRaise        *Action       // the first resize that the API server has rejected
	lateAnswer           *Action       // the wait for a late dry run, if a write was left out for lack of its answer
	revisit              time.Duration // when to call Next again without an event
	isMissingPodAdmitted bool          // a pod has been missing for too long, although a dry run of it is admitted

	// These say what the agent has to read before it calls Next again: quotas and nodes, the pods on all nodes, the volumes of the named
	// claims, and the answers of dry runs.
	needsConstraints, needsAllPods bool
	needsVolumes                   []string
	questions                      []dryrun.Question
}

func (f *findings) addObstacle(text string) { f.obstacle = text }

func (f *findings) addUnapplied(obstacle *Action) { f.unapplied = cmp.Or(f.unapplied, obstacle) }
