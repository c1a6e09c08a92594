package planner

import (
	"cmp"
	"time"

	"github.com/tidemark-project/tidemark/clients/agent"
	"github.com/tidemark-project/tidemark/clients/kubernetes/internal/dryrun"
	"github.com/tidemark-project/tidemark/clients/kubernetes/internal/pods"
	"github.com/tidemark-project/tidemark/clients/kubernetes/internal/room"
	"github.com/tidemark-project/tidemark/internal/model"
)

// Decision is the result of Next for one service (one container of a workload): the action, and what the agent has to report and to
// remember. A change is the move to the target of a recommendation from Tidemark's server, and may take many decisions.
//
// A decision has two delays. Action.Delay says when the next step of a change is due. Revisit says when the service has to be looked at
// again in any case, for example because a startup boost ends then.
type Decision struct {
	Action

	// HasActiveChange says that the action belongs to an active change: a change that has passed the agent's rate limit, and has been
	// neither finished nor refused so far. The other fields of this group are set only then.
	HasActiveChange bool
	Size            pods.Size // the service's size once the change is over
	Unapplied       *Action   // the refusal with which the change will end because a constraint has cut it short, or nil
	NotStarted      bool      // a scale-down waits, and has taken nothing away yet
	Notice          string    // what people should read as an Event, although nothing is written
	// NeedsServer says that the server has to confirm the recommendation before the writes are made, as it may have been withdrawn.
	NeedsServer bool

	IsRescueOverdue bool          // after an OOM kill, the recommendation should skip the rate limit and the delay before its retry
	Revisit         time.Duration // when to call Next again without an event, whatever becomes of a change

	Outage           string           // why the workload lacks a pod, or a pod is OOM-killed because its resize has not taken effect
	Problem, Warning string           // for people: a problem if a container has less than it needs, a warning for lesser faults
	Commitments      room.Commitments // the service's temporary CPU, and the capacity that it lacks or has reserved on nodes and quotas
	History          History          // for the next Snapshot

	// These say what the snapshot lacked for a decision: Constraints, Constraints with HasAllNodes, or the volumes of the named claims. The
	// agent reads what is missing, and calls Next again.
	NeedsConstraints bool
	NeedsAllPods     bool
	NeedsVolumes     []string
	// Questions have to be answered by dry runs before the action is executed. Next has to be called again with the answers.
	Questions []dryrun.Question
}

// conclude turns the action that Next has chosen into the decision. The action is nil if there was nothing to do. It works in three parts:
//
//  1. It replaces the action by a wait or a refusal if the agent is paused, or if dry runs have not admitted the action's sizes.
//  2. It fills in how the active change stands. Without such a change, it checks whether an OOM kill calls for one at once.
//  3. It adds the reports for people, the state for the next decision, and what the planner has noticed on the way (p.found).
func (p *planner) conclude(decided *Action) Decision {
	d := Decision{Action: *cmp.Or(decided, &Action{Outcome: Done, Delay: Never}), HasActiveChange: p.hasActiveChange}
	if len(d.Writes) > 0 && !p.mayWrite(&d.Action) {
		d.Action = *wait(PollInterval, "the agent is paused")
	}
	if obstacle := p.checkWritesAdmitted(&d.Action); obstacle != nil {
		d.Action = *obstacle
	}
	isEnding := p.hasActiveChange && len(d.Writes) == 0 && d.Outcome != Wait
	if isEnding && p.found.lateAnswer != nil {
		// A write was left out because its dry run is late. Nothing would make that write once the change is over, so the change has to
		// wait.
		d.Action = *p.found.lateAnswer
	}
	p.addQuestionsFor(&d.Action)
	if p.hasActiveChange {
		d.Size, d.Notice = p.resultingSize(), p.explainer.fullNodeNotice(&d.Action)
		d.NotStarted = d.Outcome == Wait && model.ScalesDown(p.Recommendation) && !p.hasBegunScaleDown()
		// Memory for an OOM-killed pod and a return to an earlier size must not wait for the server.
		d.NeedsServer = len(d.Writes) > 0 && !d.isRescue && !d.onlyReverts()
		if unapplied := p.explainer.explainUnapplied(); unapplied != nil && unapplied.Constraint != "" && d.Outcome != Refuse {
			d.Unapplied = unapplied
		}
	} else {
		d.IsRescueOverdue = p.isRescueOverdue()
	}
	outage := p.diagnoser.describeOutage()
	diagnosis := p.diagnoser.diagnose(outage)
	d.Outage, d.Problem = cmp.Or(outage, p.diagnoser.describeStaleCgroup()), diagnosis.problem
	d.Warning = cmp.Or(diagnosis.warning, p.explainer.describeAllHolders())
	d.History = p.nextHistory(&d, diagnosis)
	d.Commitments = p.commitmentReporter.commitments(d.History)
	d.Revisit = p.found.revisit
	d.NeedsConstraints, d.NeedsAllPods, d.NeedsVolumes = p.found.needsConstraints, p.found.needsAllPods, p.found.needsVolumes
	d.Questions = p.found.questions
	return d
}

// isRescueOverdue reports whether a pod was OOM-killed, and the recommended raise of memory should wait neither for the rate limit nor for
// a retry. The agent has to notice that itself, because the server sends no new recommendation if a kill leaves the target as it is.
func (p *planner) isRescueOverdue() bool {
	if !p.raises(pods.Memory) {
		return false
	}
	// History has the memory target on which the agent last worked, and when it did. A new target is urgent if the server marks it so and a
	// pod was recently killed. A target that was attempted already is urgent again only after another kill.
	if p.History.attemptedMemory != p.serverTarget[pods.Memory] {
		return p.isRescue() && p.findPod(p.isShortOfMemory) != nil
	}
	return p.findPod(func(pod *replica) bool { return pod.KillTime().After(p.History.attemptTime) }) != nil
}

// mayWrite reports whether the agent may make the writes of an action, given that it may be paused: by a person, or because it has lost its
// connection to the server.
func (p *planner) mayWrite(action *Action) bool {
	switch {
	case IsStopped(p.Agent.Pause):
		return false
	case action.Event == EndedBoost, action.Event == Recorded: // These writes do not depend on the server.
		return true
	case action.onlyReverts():
		// A revert does not depend on the server either, but an agent that has just started first waits to learn whether changes are on
		// hold.
		return p.Recommendation != nil || !p.isStarting()
	case p.Agent.Pause == agent.PausedByReconnect: // In the first minute of an outage, urgent raises, evictions and repairs go on.
		isEviction := action.Event == Moved || action.Event == Replaced
		isRescue := action.isRescue || (p.hasActiveChange && p.isRescue())
		return isRescue || isEviction || p.findPod(p.repairer.needsRepair) != nil
	default:
		return p.Agent.Pause == agent.NotPaused
	}
}

// hasBegunScaleDown reports whether the workload may have lost any CPU, memory or replica.
func (p *planner) hasBegunScaleDown() bool {
	if p.findPod(func(pod *replica) bool { return pod.Size.IsBelow(p.current) }) != nil {
		return true
	}
	if p.fieldChanger.hasLoweredField() || p.note.IsRollingOut() {
		return true // The pods are being replaced by smaller ones.
	}
	return p.Workload.Replicas < p.Recommendation.GetCurrent().GetReplicas()
}

// resultingSize returns the service's size when a change is over. That differs from the target if the agent has left alone a size that
// somebody else has set.
func (p *planner) resultingSize() pods.Size {
	switch {
	case p.Workload.IsAsleep() && p.set.Declared() != nil:
		return p.note.Size().Requests()
	case len(p.pods) == 0:
		return p.target.Requests()
	default:
		return cmp.Or(p.findPod(func(pod *replica) bool { return pod.Size.HasRequestsOf(p.target) }), p.pods[0]).ReportedSize()
	}
}
