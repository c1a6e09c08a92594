package planner

import (
	"cmp"
	"slices"
	"time"

	"github.com/tidemark-project/tidemark/clients/kubernetes/internal/dryrun"
	"github.com/tidemark-project/tidemark/clients/kubernetes/internal/pods"
	"github.com/tidemark-project/tidemark/clients/kubernetes/internal/room"
)

// History is what the agent remembers of a service between steps. Losing it only repeats a wait or an attempt.
type History struct {
	missingSince    time.Time // since when a pod is missing
	admittedSince   time.Time // since when the dry run of that pod is admitted
	refusedEviction string    // why the API server has refused the last eviction or its successor, apart from budgets
	obstacle        string    // what last kept the agent from giving a pod its size
	awaited         awaitedSuccessor
	pendingRoom     pendingRoom
	kept            []room.KeptRoom // all room that is kept for the service

	// These say when the agent last worked on a change, and for which memory.
	attempted       time.Time
	attemptedMemory pods.Amount

	shortSince time.Time // since when a pod is short on a full node
	notice     string    // the last Decision.Notice
	noticed    time.Time
}

// nextHistory returns the history after a decision. No other code changes one.
func (p *planner) nextHistory(d *Decision, diagnosis diagnosis) History {
	h := p.History
	h.missingSince, h.awaited = p.missingSince, p.awaited
	h.admittedSince = time.Time{}
	if p.found.isMissingPodAdmitted {
		h.admittedSince = cmp.Or(p.History.admittedSince, p.now)
	}
	h.obstacle, h.refusedEviction = cmp.Or(p.found.obstacle, h.obstacle), p.gate.lastRefusal()
	if diagnosis.isSettled {
		h.obstacle = ""
	}
	kept := p.kept
	for _, write := range d.Writes {
		if eviction, ok := write.(EvictPod); ok && eviction.recorded != nil { // The room has to be kept from this step on.
			h.awaited, h.refusedEviction = p.awaitSuccessor(*eviction.recorded), ""
			kept = h.awaited.kept
		}
	}
	h.kept, h.pendingRoom = p.carryOverRoom(slices.Concat(kept, p.starter.roomForFallbacks()))
	if d.Notice != "" {
		h.notice, h.noticed = d.Notice, p.now
	}
	if p.isOpen {
		h.attempted, h.attemptedMemory = p.now, p.offered[pods.Memory]
	}
	if len(d.Writes) == 0 { // Only such a step has looked at all that the pods lack.
		h.shortSince = p.mover.shortSince()
	}
	return h
}

// findings is what the rules come across on their way to an action. They only add to it, and the decision has the result.
type findings struct {
	obstacle             string        // what last kept a rule from giving a pod its size
	remainder            *Action       // why a change gets less than its route allows
	rejectedRaise        *Action       // the first resize that the API server has rejected
	lateAnswer           *Action       // the wait for a dry run without which a write is left out
	revisit              time.Duration // when to look again without an event
	isMissingPodAdmitted bool          // a pod is overdue, although the dry run of one is admitted

	needsConstraints, needsAllPods bool
	needsVolumes                   []string
	questions                      []dryrun.Question
}

func (f *findings) addObstacle(text string) { f.obstacle = text }

func (f *findings) addRemainder(remainder *Action) { f.remainder = cmp.Or(f.remainder, remainder) }
