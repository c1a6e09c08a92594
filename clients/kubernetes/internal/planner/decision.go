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

// Decision is the result of Next: the action, and what the agent has to report and to remember.
type Decision struct {
	Action

	// IsOpen says that the action is a step or the outcome of the admitted change. The next fields are set only then.
	IsOpen     bool
	Size       pods.Size // what the service has
	Remainder  *Action   // the refusal with a Constraint in which the change will end, or nil
	NotStarted bool      // see agent.Error
	Notice     string    // what people should read as an Event, although nothing is written
	// NeedsServer says that the writes must not be made for a recommendation that may have been withdrawn.
	NeedsServer bool

	HurriesChange bool          // the recommendation should wait neither for its turn nor for the end of its delay
	Revisit       time.Duration // when to look again without an event, whatever becomes of a change

	Outage           string // why the workload lacks a pod, or one is killed below its size
	Problem, Warning string // what people should know of the service
	Stake            room.Stake
	History          History

	// These say that the snapshot was too little to decide: it needs Constraints at all, those with HasAllNodes, or the volumes of
	// some claims.
	NeedsConstraints bool
	NeedsAllPods     bool
	NeedsVolumes     []string
	// Questions have to be answered before the action is made, and Next has to be called again with the answers.
	Questions []dryrun.Question
}

// conclude turns the action of the first rule that had one into the decision.
func (p *planner) conclude(decided *Action) Decision {
	d := Decision{Action: *cmp.Or(decided, &Action{Outcome: Done, Delay: Never}), IsOpen: p.isOpen}
	if len(d.Writes) > 0 && !p.mayWrite(&d.Action) {
		d.Action = *wait(PollInterval, "the agent is paused")
	}
	if obstacle := p.checkWritesAdmitted(&d.Action); obstacle != nil {
		d.Action = *obstacle
	}
	isEnding := p.isOpen && len(d.Writes) == 0 && d.Outcome != Wait
	if isEnding && p.found.lateAnswer != nil { // Nothing would make the write once the change is over.
		d.Action = *p.found.lateAnswer
	}
	p.askAbout(&d.Action)
	if p.isOpen {
		d.Size, d.Notice = p.resultingSize(), p.explainer.notice(&d.Action)
		d.NotStarted = d.Outcome == Wait && model.ScalesDown(p.Recommendation) && !p.hasBegunScaleDown()
		d.NeedsServer = len(d.Writes) > 0 && !d.isRescue && !d.onlyGoesBack()
		if remainder := p.explainer.explainRemainder(); remainder != nil && remainder.Constraint != "" && d.Outcome != Refuse {
			d.Remainder = remainder
		}
	} else {
		d.HurriesChange = p.isRescueOverdue()
	}
	outage := p.diagnoser.describeOutage()
	diagnosis := p.diagnoser.diagnose(outage)
	d.Outage, d.Problem = cmp.Or(outage, p.diagnoser.describeStaleCgroup()), diagnosis.problem
	d.Warning = cmp.Or(diagnosis.warning, p.explainer.describeAllHolders())
	d.History = p.nextHistory(&d, diagnosis)
	d.Stake = p.claimant.stake(d.History)
	d.Revisit = p.found.revisit
	d.NeedsConstraints, d.NeedsAllPods, d.NeedsVolumes = p.found.needsConstraints, p.found.needsAllPods, p.found.needsVolumes
	d.Questions = p.found.questions
	return d
}

// isRescueOverdue reports whether a pod was OOM-killed, and its raise should wait neither for the limit on the rate nor for a retry. A
// kill that leaves the target as it is brings no new recommendation.
func (p *planner) isRescueOverdue() bool {
	if !p.raises(pods.Memory) {
		return false
	}
	if p.History.attemptedMemory != p.offered[pods.Memory] {
		return p.isRescue() && p.findPod(p.isShort) != nil
	}
	return p.findPod(func(pod *replica) bool { return pod.KillTime().After(p.History.attempted) }) != nil
}

// mayWrite reports whether a pause allows an action.
func (p *planner) mayWrite(action *Action) bool {
	switch {
	case IsStopped(p.Agent.Pause):
		return false
	case action.Event == EndedBoost, action.Event == Recorded: // They need no server.
		return true
	case action.onlyGoesBack(): // Nor does that, but a new agent first waits to hear of holds.
		return p.Recommendation != nil || !p.isStarting()
	case p.Agent.Pause == agent.PausedByReconnect: // Rescues and repairs go on for a while.
		isEviction := action.Event == Moved || action.Event == Replaced
		isRescue := action.isRescue || (p.isOpen && p.isRescue())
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
		return true // Its pods are being replaced by smaller ones.
	}
	return p.Workload.Replicas < p.Recommendation.GetCurrent().GetReplicas()
}

// resultingSize returns what the service has when a change is over. That is not the target if somebody else's size was left alone.
func (p *planner) resultingSize() pods.Size {
	switch {
	case p.Workload.IsAsleep() && p.set.Declared() != nil:
		return p.note.Size().Requests()
	case len(p.pods) == 0:
		return p.target.Requests()
	default:
		return cmp.Or(p.findPod(func(pod *replica) bool { return pod.Size.Has(p.target) }), p.pods[0]).ReportedSize()
	}
}
