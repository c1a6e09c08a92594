// Package plan decides what the Kubernetes agent does next. It reads neither the cluster nor a clock, and writes nothing: Next turns
// a Snapshot into one Action, and the agent executes that. Next has the order of priorities within a service, and room.Share settles what
// services take from each other. The package pods has the facts about a workload, and the package room those about nodes and quotas.
package plan

import (
	"cmp"
	"slices"
	"time"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/tidemark-project/tidemark/clients/agent"
	"github.com/tidemark-project/tidemark/clients/agent/kubernetes/internal/note"
	"github.com/tidemark-project/tidemark/clients/agent/kubernetes/internal/pods"
	"github.com/tidemark-project/tidemark/clients/agent/kubernetes/internal/room"
	"github.com/tidemark-project/tidemark/internal/kube"
	"github.com/tidemark-project/tidemark/internal/model"
	tidemarkv1 "github.com/tidemark-project/tidemark/proto/tidemark/v1"
)

// Service is a container of a workload, and its recommendation.
type Service struct {
	Workload       *pods.Workload
	Container      string
	Pods           []corev1.Pod               // those of other workloads are ignored
	Recommendation *tidemarkv1.Recommendation // nil if none is known
}

// HasContainer reports whether the template or a pod has the container. One that is injected cannot be seen while there are no pods.
func (s *Service) HasContainer() bool {
	hasIt := func(pod corev1.Pod) bool { return pods.FindContainer(&pod.Spec, s.Container) != nil }
	if s.Workload.IsAsleep() {
		return true
	}
	return hasIt(corev1.Pod{Spec: s.Workload.Template.Spec}) || slices.ContainsFunc(s.Pods, hasIt)
}

// HasKilledPod reports whether a pod is not ready after an OOM kill of the container.
func (s *Service) HasKilledPod() bool {
	return slices.ContainsFunc(s.Pods, func(pod corev1.Pod) bool {
		return !pods.KillTime(kube.StatusOf(&pod, s.Container)).IsZero() && kube.Condition(&pod, corev1.PodReady) == nil
	})
}

// Snapshot is everything that a decision depends on.
type Snapshot struct {
	Service

	Mode       Mode
	Agent      Agent
	History    History                   // from the last Action
	Main       string                    // the workload's main container, if it is known
	IsReported bool                      // a source reports the service's size, so the agent does not
	Cgroups    map[types.UID]pods.Cgroup // of the pods whose memory limit may not be in force
	// HasLostPod says that the webhook has seen a new pod of the workload, which the API server has not created.
	HasLostPod bool
	Shares     *room.Shares // the latest result of room.Share, or nil
	// Constraints is nil in a snapshot from the agent's caches. See Action.NeedsConstraints.
	Constraints *Constraints
	// Rejections are the API server's answers to the writes that it has rejected in this step, by Write.ID. The agent calls Next
	// again after each, so that the plan can go another way.
	Rejections map[string]error
}

// Mode says why Next is called.
type Mode int

// Only Applying moves a service towards its target, as the agent limits the rate of changes and reports each step.
const (
	Watching Mode = iota // something has happened in the cluster
	Pending              // likewise, between two steps of a change
	Applying             // it is the turn of the recommendation
)

// Agent is the configuration and the state of the agent.
type Agent struct {
	// Started is when it began to watch the cluster. It is zero for an agent that is only called to apply recommendations.
	Started        time.Time
	Pause          agent.Pause
	Webhook        Webhook
	ForceConflicts bool
	DryRun         bool
	MayPatchPods   bool      // in the namespace of the workload
	LargestNode    pods.Size // what a cluster autoscaler can add, as requests; empty if it is not stated
}

// Webhook is the state of the admission webhook, which gives new pods the noted size.
type Webhook int

// The states of the webhook.
const (
	NoWebhook Webhook = iota
	WebhookStarting
	WebhookRegistered
)

func (a Agent) watches() bool { return !a.Started.IsZero() }

// IsStopped reports whether a person has paused the agent.
func IsStopped(pause agent.Pause) bool {
	return pause == agent.PausedByToggle || pause == agent.PausedByStopFile
}

// History is what the agent remembers of a service between steps. Losing it only repeats a wait or an attempt.
type History struct {
	missingSince time.Time // since when a pod is missing
	obstacle     string    // what last kept the agent from giving a pod its size

	// These are from the last step that applied a recommendation.
	allowed           map[types.UID]pods.Size // see rememberClaims
	lacksTemporaryCPU bool                    // for want of room
	holders           string                  // who holds the room on a full node, with the names of all namespaces

	shortSince time.Time // since when a pod suffers on a full node
	notice     string    // the last Action.Notice
	noticed    time.Time
}

// HasSameHolders reports whether two histories name the same pods as holding a full node.
func (h History) HasSameHolders(other History) bool { return h.holders == other.holders }

// planner is one call of Next.
type planner struct {
	*Snapshot

	now  time.Time
	note note.Note
	set  *pods.Set
	pods []*replica // those of the set, in its order

	current, target pods.Size // of the recommendation; the target leaves out what must stay
	remainder       *Action   // why the target is less than was recommended
	replicas        int32     // what the workload should have
	field           *field    // nil unless the change goes through a custom resource
	whyInPlace      string    // why it does not

	temporary    temporaryCPU // what the snapshot's recommendation, current and target leave out
	seesExtraCPU bool         // see withExtraCPU
	isBorrowing  bool         // it asks only for temporary CPU or a boost

	cachedLedger  *room.Ledger  // see ledger
	cachedAccount *room.Account // see account
	holders       string        // see History

	history History
	revisit time.Duration // when to look again without an event

	needsConstraints, needsAllPods bool
	needsVolumes                   []string
}

// Next returns what to do for a service now. The first phase that has an action decides.
func Next(s *Snapshot, now time.Time) Action {
	p := newPlanner(s, now)
	p.observeMissingPod()
	p.reviewFailure()
	if p.isChanging() {
		p.chooseTarget()
	}
	if s.Workload.IsAsleep() {
		return p.conclude(p.sizeNextPods())
	}
	p.choosePodSizes()
	if s.Recommendation == nil { // The service may be on hold, or another agent's.
		return p.conclude(first(p.endBoosts, p.unblock))
	}
	return p.conclude(first(p.endBoosts, p.checkVerticalAutoscaler, p.unblock, p.grow, p.updateNote, p.revive, p.applyTemporaryCPU, p.finish))
}

// first returns the action of the first rule that has one, or nil.
func first(rules ...func() *Action) *Action {
	for _, decide := range rules {
		if action := decide(); action != nil {
			return action
		}
	}
	return nil
}

// sizeNextPods is all that there is to do for a CronJob, or a workload that is scaled to zero.
func (p *planner) sizeNextPods() *Action {
	switch {
	case p.Mode == Applying:
		return first(p.checkVerticalAutoscaler, p.noteNextPods, p.explainRemainder)
	case p.Recommendation == nil:
		return p.unblockRefusedPods()
	default:
		return first(p.unblockRefusedPods, p.updateNote)
	}
}

// unblock comes first, because a replica that cannot start is worse than any wrong size, and a resize that is stuck blocks all others
// of its pod.
func (p *planner) unblock() *Action {
	if IsHeld(p.Recommendation) { // Pods that run keep what they have.
		return first(p.revertField, p.unblockPendingPods, p.unblockRefusedPods, p.withdrawBlockedResizes)
	}
	return first(p.reclaimLentCPU, p.revertField, p.shrinkForSibling, p.unblockPendingPods, p.unblockRefusedPods, p.withdrawBlockedResizes)
}

// revive helps the pods that are still down after all that a resize could give them.
func (p *planner) revive() *Action {
	if !p.looksAfterPods() {
		return nil
	}
	return first(p.moveKilledPod, p.replaceKilledInit, p.repairCgroup)
}

// finish takes something away or restarts pods, so it waits until nothing else happens to the workload.
func (p *planner) finish() *Action {
	switch {
	case IsHeld(p.Recommendation):
		return nil
	case p.Mode != Applying:
		return first(p.shrinkLaggingPod, p.followRescue)
	case p.temporary.isAlone:
		return first(p.moveShortPod, p.awaitTemporaryCPU, p.explainRemainder)
	case p.field != nil:
		changeField := func() *Action { return p.changeField(p.field) }
		return first(p.awaitConstraints, p.moveShortPod, changeField, p.awaitCgroups, p.scale, p.awaitTemporaryCPU, p.explainRemainder)
	default:
		return first(p.awaitConstraints, p.moveShortPod, p.finishInPlace, p.awaitTemporaryCPU, p.explainRemainder)
	}
}

func (p *planner) finishInPlace() *Action {
	if p.isRescued() {
		return first(p.awaitResizes, p.shrinkFollowers, p.awaitCgroups, p.updateTemplate)
	}
	return first(p.checkQuiet, p.addReplicasFirst, p.awaitResizes, p.shrink, p.shrinkFollowers, p.awaitCgroups,
		p.moveToLargerNodes, p.updateTemplate, p.scale, p.awaitPods)
}

// looksAfterPods reports whether the agent does more for the service than apply its recommendation.
func (p *planner) looksAfterPods() bool {
	return p.Agent.watches() && !p.Agent.DryRun && p.Recommendation != nil
}

// isChanging reports whether this step may begin a lasting change.
func (p *planner) isChanging() bool { return p.Mode == Applying && !p.temporary.isAlone }

// isResizingInPlace reports whether that change goes to the pods, and not through a custom resource.
func (p *planner) isResizingInPlace() bool { return p.isChanging() && p.field == nil }

func (p *planner) allPods(matches func(*replica) bool) bool {
	return p.findPod(func(pod *replica) bool { return !matches(pod) }) == nil
}

func newPlanner(s *Snapshot, now time.Time) *planner {
	lasting, r := *s, model.Lasting(s.Recommendation)
	lasting.Recommendation = r
	p := &planner{
		Snapshot: &lasting, now: now, note: note.Read(s.Workload, s.Container, now), history: s.History, revisit: Never, replicas: s.Workload.Replicas,
		current: pods.SizeFromAPI(r.GetCurrent(), r.GetCurrentLimits()), target: pods.SizeFromAPI(r.GetTarget(), r.GetTargetLimits()),
	}
	p.set = pods.NewSet(s.Workload, s.Container, s.Pods)
	for _, pod := range p.set.Replicas {
		p.pods = append(p.pods, newReplica(pod))
	}
	p.hideExtraCPU(s.Recommendation)
	p.roundCPU()
	p.keepLimitAndRequestEqual()
	p.note = p.readNote()
	return p
}

// conclude adds what the agent has to report and to remember.
func (p *planner) conclude(decided *Action) Action {
	action := *cmp.Or(decided, &Action{Outcome: Done, Delay: Never})
	if p.Mode == Applying {
		p.concludeChange(&action)
	} else {
		if len(action.Writes) > 0 && !p.mayWrite(&action) {
			action = *wait(PollInterval, "the agent is paused")
		}
		action.Outage = p.describeOutage()
		action.Problem, action.Warning = p.diagnose(action.Outage)
		action.Delay = min(action.Delay, p.revisit)
	}
	action.Stake, action.History = p.stake(), p.history
	action.NeedsConstraints, action.NeedsAllPods, action.NeedsVolumes = p.needsConstraints, p.needsAllPods, p.needsVolumes
	return action
}

// concludeChange completes a step that applies a recommendation.
func (p *planner) concludeChange(action *Action) {
	if action.Outcome == Wait && model.ScalesDown(p.Recommendation) {
		action.NotStarted = !p.hasBegunScaleDown()
	}
	action.Size, action.Notice = p.resultingSize(), p.notice(action)
	if remainder := p.explainRemainder(); remainder != nil && action.Outcome != Refuse {
		if remainder.Constraint != "" {
			action.Remainder = remainder
		}
	}
	p.history.holders = p.holders
	if !p.temporary.isAlone {
		p.rememberClaims()
	}
}

// mayWrite reports whether a pause allows an action that no recommendation has asked for.
func (p *planner) mayWrite(action *Action) bool {
	if IsStopped(p.Agent.Pause) {
		return false
	}
	switch action.Event {
	case EndedBoost, Recorded: // They need no server.
		return true
	case Restored, GaveWay: // Nor do these, but a new agent first waits to hear of holds.
		return p.Recommendation != nil || !p.isStarting()
	default:
	}
	if p.Agent.Pause == agent.PausedByReconnect { // Repairs go on for as long as rescues do.
		return action.isRescue || action.Event == Moved || p.findPod(p.needsRepair) != nil
	}
	return p.Agent.Pause == agent.NotPaused
}

// isStarting reports whether the agent may not have all recommendations yet.
func (p *planner) isStarting() bool {
	return p.Agent.watches() && p.since(p.Agent.Started) < BlockedInterval
}

// hasBegunScaleDown reports whether the workload may have lost any CPU, memory or replica.
func (p *planner) hasBegunScaleDown() bool {
	if p.findPod(func(pod *replica) bool { return pod.Size.IsBelow(p.current) }) != nil {
		return true
	}
	if p.hasLoweredField() || p.note.IsRollingOut() {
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

// SmallestSize returns the lowest requests among the pods of a service, or nil if it has none. If the agent watches, new pods that
// are about to get the noted size or temporary CPU do not count.
func SmallestSize(s *Snapshot) (smallest *tidemarkv1.Size) {
	p := newPlanner(s, time.Time{})
	if s.Workload.IsAsleep() {
		return nil
	}
	for _, pod := range p.pods {
		awaitsCPU := p.temporary.isWanted && !pod.WasResized()
		isAboutToGrow := awaitsCPU || p.awaitsNote(pod)
		if s.Agent.watches() && isAboutToGrow {
			continue
		}
		size, _ := pod.ReportedSize().ToAPI(s.Workload)
		smallest = cmp.Or(smallest, size)
		smallest.CpuMillis, smallest.MemoryBytes = min(smallest.CpuMillis, size.CpuMillis), min(smallest.MemoryBytes, size.MemoryBytes)
	}
	return smallest
}

// constraints returns what only the API server knows. In a snapshot from the caches it is empty, and Next has to be called again.
func (p *planner) constraints() *Constraints {
	p.needsConstraints = p.Constraints == nil
	return cmp.Or(p.Constraints, &Constraints{})
}

func (p *planner) since(t time.Time) time.Duration { return p.now.Sub(t) }

func (p *planner) revisitAfter(delay time.Duration) { p.revisit = min(p.revisit, delay) }

// findPod returns the first pod that matches, or nil.
func (p *planner) findPod(matches func(*replica) bool) *replica {
	if i := slices.IndexFunc(p.pods, matches); i >= 0 {
		return p.pods[i]
	}
	return nil
}

// firstAction returns the action of the first pod that has one. It passes over those that the API server has rejected, so that one
// pod does not hold up the others.
func (p *planner) firstAction(decide func(*replica) *Action) *Action {
	for _, pod := range p.pods {
		if action := p.unlessRejected(decide(pod)); action != nil {
			return action
		}
	}
	return nil
}

// unlessRejected returns nil in place of an action that the API server has rejected, and remembers the reason.
func (p *planner) unlessRejected(action *Action) *Action {
	if err := action.Rejection(p.Rejections); err != nil {
		p.history.obstacle = err.Error()
		return nil
	}
	return action
}
