package recommender

import (
	"cmp"
	"slices"
	"time"

	"github.com/tidemark-project/tidemark/recommender/reason"
	"github.com/tidemark-project/tidemark/recommender/size"
)

// This file has Decide, which says what size a service (one container of a workload) should have. A size is the CPU request, the memory
// request and the number of replicas. Arrays of three are indexed by size.Resource.
//
// A decision is made in these steps. In the example, a service has 8Gi of memory.
//  1. readHistory settles what can be believed of the history. prepareFacts then collects the facts: the policy, that history, and what
//     follows from those two alone.
//  2. decideFromFacts finds the floors. Each is the least that the service should have for one cause. Say that a past OOM kill asks for
//     2.9Gi.
//  3. recommend applies the policy's rule, a formula that turns the usage into an amount, say 2Gi. Caps may lower that amount, and floors
//     raise it, which gives the Need of 2.9Gi. Rounding to a size that the policy allows gives Recommended, say 3Gi.
//  4. findTarget applies the guardrails, which hold back what may not change yet. That gives the Target, which an agent (the component that
//     resizes pods) applies now. During a cool-down, the service stays at 8Gi.
//  5. decideFromFacts fills in the explanations, and addReports the advice and the estimates (report.go).
//
// For the target, some steps run again on changed input, to learn what the size would be without something:
//   - without an override that has ended (prepareFacts). An override is a size that a person has set for a time: a pin (a chosen size) or a
//     minimum;
//   - without temporary CPU, which is added for a surge of load and taken back afterwards. The rest is lasting CPU (decideFromFacts).

// Decision is how big a service should be, and why.
type Decision struct {
	Current     size.Size
	Need        size.Size // what the rule and the floors ask for, before the policy's bounds and steps
	Recommended size.Size // what the service should have
	Target      size.Size // what to apply now; an amount of 0 stays as it is
	State       State
	Reasons     []Reason  // the most important first
	Steps       []Step    // how each amount was calculated, in words and numbers
	DataTime    time.Time // the end of the newest usage; zero without any

	CurrentLimits     size.Limits
	RecommendedLimits size.Limits // the limits that go with Recommended
	TargetLimits      size.Limits // a limit changes only together with its request, unless the change is temporary
	Disruption        Disruption  // whether this change may restart replicas; never more than PolicyDisruption
	PolicyDisruption  Disruption  // what the policy allows, such as for an urgent raise or a move to another node

	// Modes say which changes Tidemark may make of each resource. They are those of the policy, unless a pin overrules a mode that the
	// service's team has set.
	Modes Modes

	// NeedsRestart says that a lower memory limit in Target must not be applied to running replicas.
	NeedsRestart bool

	Groups []Group // all groups of replicas beside the service, if the policy has groups

	// Provisional estimates what Recommended will be once the service can be scaled down. It assumes that the service is old enough, that
	// its usage has no gaps, that it has no heap or cache of unknown size, and that it can be restarted. It is zero if the estimate equals
	// Recommended.
	Provisional size.Size
	// ManifestMemoryBytes is the memory request for a size that stays for weeks, such as one in Git. It covers the peak of the whole memory
	// window, 8 days by default. It is 0 unless Recommended follows the usage of the last day, which the reason FOLLOWS_USAGE says too.
	ManifestMemoryBytes int64
	// Withheld is true, by resource, where the recommended change should not be made by hand either: the policy forbids it, or the
	// data are in doubt.
	Withheld [3]bool
	// Partial is as much of the change to Recommended as Policy.MaxChange allows at once. It is zero if the whole change is allowed.
	Partial       size.Size
	PartialLimits size.Limits
	// SizesReplicas says that the policy decides the number of replicas, also if that stays as it is.
	SizesReplicas bool
	// KilledMemoryBytes is the highest capacity (the limit, or else the request) at which a replica was OOM-killed, among the kills that
	// count. It is 0 without any.
	KilledMemoryBytes int64

	// EarlierReleases names the running releases that should not get a raise of memory, because only a later release needs it.
	EarlierReleases EarlierReleases

	// Advice is what the service's owner could change to free more.
	Advice []OwnerAdvice
	// Replay says how many more replicas an autoscaler would run with a smaller request. It is zero unless the replicas depend on the CPU
	// request.
	Replay ReplayedReplicas
	// FollowedUsage tells agents whether a replica is above a request that follows the usage.
	FollowedUsage FollowedUsage

	// Floors are those in force, by resource and the highest first.
	Floors []Floor
	// Adjustments describes the recommended change of each resource. It is zero for a resource that should stay as it is.
	Adjustments [3]Adjustment
	// Verdicts say, by resource, which one of the reasons decides and what holds it back.
	Verdicts [3]Verdict
	// Lasting has the CPU of Current, Recommended and Target without its temporary part. It is zero if nothing is temporary. Provisional
	// and Partial never have a temporary part.
	Lasting LastingCPU
	// Overrides has the sizes for manifests and for savings if the size varies over time. It is zero unless the service has a minimum for
	// certain hours, or a pin that ends.
	Overrides OverrideSizes
	// StartupBoost is the extra CPU that the policy gives a container for its start. It is zero unless the policy enforces CPU.
	StartupBoost StartupBoost
	// Expires is when the service should be evaluated again: a deciding floor or a guardrail's wait ends, or an override begins. It is zero
	// if nothing of that kind is due. Floors from the load of the last minutes count only if they are temporary.
	Expires time.Time

	askedByRule size.Size // the need before any cap or floor
}

// Adjustment describes the change of one resource.
type Adjustment struct {
	Cause string // the code of the reason that asks for it
	// Urgent marks a raise that the service cannot wait for. It skips cool-downs, and agents apply it before other changes.
	Urgent bool
	// Temporary marks a change that another will soon replace, such as CPU for a surge of load. It is made in place, and does not count
	// against the brake, which limits how many services the server scales down within an hour.
	Temporary bool
}

// State says how a decision ended.
type State string

// The states.
const (
	StateOK      State = "OK"      // Target is what the service should have
	StateHeld    State = "HELD"    // something holds a change back, or a part of it
	StateNoData  State = "NO_DATA" // nothing is known that could change the size
	StateLimited State = "LIMITED" // the policy allows less than the service needs
)

// Reason is one reason for a decision.
type Reason struct {
	Code    string
	Message string
}

func hasCode(reasons []Reason, code string) bool {
	return slices.ContainsFunc(reasons, func(r Reason) bool { return r.Code == code })
}

// stages lists the functions that a decision goes through.
type stages struct {
	caps       []func(*draft) // lower what the rule asks for
	floors     []floorFunc
	remarks    []func(*draft) // add reasons, and change no size
	guardrails []guardrail
}

var allStages = stages{
	caps:       []func(*draft){capMemory, capToAutoscaler, capToPins, keepAsleep},
	floors:     floorFuncs,
	remarks:    []func(*draft){reportChangeNotApplied, reportOOMLoop, reportOOMCap, reportCrashes, unsizedResources, reportUnlikelyLimit, rolledBack, reportFewBusyPods, atAutoscalersMaximum},
	guardrails: guardrails,
}

// guardrails are the checks that can hold a recommended change back. The first one that objects does not end the list: all are checked, and
// their reasons appear in this order.
//
// A check in delays ends at a known time, and one in holds does not. A guardrail may exempt a rescue (an urgent and lasting raise, such as
// after an OOM kill), the temporary CPU of a surge, or what an override asks for.
var guardrails = []guardrail{
	{holds: unknownSize},
	{holds: neededMemory},
	{holds: unknownUsage, exemptsRescue: true},
	{holds: doubtfulPolicy, exemptsRescue: true, exemptsSurge: true, exemptsOverride: true},
	{holds: forbiddenByMode},
	{holds: autoscaler, exemptsRescue: true},
	{holds: implausibleUsage, exemptsRescue: true},
	{holds: unlikelyKills},
	{delays: tooManyRaises, exemptsRescue: true, exemptsSurge: true, exemptsOverride: true},
	{delays: revertBackoff, exemptsSurge: true},
	{delays: coolDown, exemptsRescue: true, exemptsSurge: true, exemptsOverride: true},
	{delays: outsideHours, exemptsRescue: true, exemptsSurge: true, exemptsOverride: true},
	{delays: planAhead, exemptsRescue: true},
}

// Decide says how big the service should be, and adds the reports that people and exports read. The package's documentation describes the
// stages.
func Decide(p *Policy, h *History) Decision {
	return allStages.decideAndReport(p, h, (*stages).addReports)
}

// DecideTarget is Decide without the reports, for callers that only apply the target, such as a backtest. It leaves Provisional, Overrides,
// EarlierReleases, Advice and Replay empty.
func DecideTarget(p *Policy, h *History) Decision {
	return allStages.decideAndReport(p, h, func(*stages, *draft, input) {})
}

// input is what a decision was made from.
type input struct {
	policy   *Policy
	reported *History // as the caller of Decide has passed it
	enforced *History // the same without the signals that the policy only observes
	observed []string // the names of those kinds of signals
	read     *History // what readHistory has made of enforced
}

// decideAndReport reads the history, decides, and passes the result to a function that may add reports to it.
func (s *stages) decideAndReport(p *Policy, h *History, report func(*stages, *draft, input)) Decision {
	if h.Group != "" { // The service is a further group of another service's replicas, and is sized in the decision for that one.
		return keepGroup(p, h)
	}
	// A signal is an event such as an OOM kill. Kinds of signals that the policy only observes must not affect the size, so they are left
	// out of the history.
	in := input{policy: p, reported: h}
	in.enforced, in.observed = p.Signals.split(h)
	if len(p.Groups.Templates) > 0 {
		d := decideGroups(p, in.enforced)
		d.addRemarks(p)
		return d
	}
	in.read = readHistory(p, in.enforced)
	d := s.decide(p, in.read)
	report(s, d, in)
	d.addRemarks(p)
	return d.Decision
}

// decide runs the stages that follow readHistory, without the reports.
func (s *stages) decide(p *Policy, read *History) *draft {
	return s.decideFromFacts(s.prepareFacts(p, read))
}

// prepareFacts returns the facts for a decision. When an override ends, the service may return at once to the size that it had before,
// which is called a revert. Whether it does depends on what the service would need without the override. So prepareFacts may run the stages
// once more, on a history and a policy without the override.
func (s *stages) prepareFacts(p *Policy, h *History) *facts {
	f := newFacts(p, h)
	f.revertEndedOverrides(h, func(without *History) Decision {
		return s.decideFromFacts(newFacts(p.withoutMinHours().withoutTeamsMin(size.Resources[:]...), without)).Decision
	})
	// After a team's minimum has ended, the service may go back only a part of the way, to what it needs now.
	f.revertTeamMinimumsPartly(s)
	return f
}

// decideFromFacts finds the floors, computes the recommended size and the target, and fills in the rest of the decision.
func (s *stages) decideFromFacts(f *facts) *draft {
	// If the mode no longer lets Tidemark change CPU, the service first has to give back any temporary CPU that it still has.
	f, floors := f.withoutForbiddenTemporaryCPU(f.findFloors(s.floors))
	d := s.findTarget(f, floors)
	// CPU is temporary in two cases: during a surge, and when a request that follows the load takes the limit up with it. A limit that
	// rises for a minimum of the service's team is meant to last.
	followsLoadInPlace := d.mayGetTemporaryCPU && d.followsLoad(size.CPU)
	raisesLimitTemporarily := followsLoadInPlace && d.raisesCPULimit() && d.overrideCause(size.CPU) != reason.TeamMinimum
	if d.isSurging() || raisesLimitTemporarily {
		// A part of the CPU is temporary. A second run without that part gives the lasting size, which belongs in templates and reports.
		without := s.findTarget(f.withoutSurge(floors))
		d.noteLasting(&without.Decision)
		d.estimate = without.estimate
	}
	for _, r := range size.Resources {
		d.Verdicts[r] = d.verdict(r)
	}
	// The sizes are final. The rest adds explanations, and tells agents how to apply the target.
	d.nameRaisedLimits()
	d.noteManifestMemory()
	d.noteShortage()
	d.noteSideEffects()
	d.expireAtNextOverride(f.policy, f.history)
	d.SizesReplicas, d.StartupBoost = f.sizesReplicas(), f.startupBoost()
	d.NeedsRestart = d.needsRestart()
	d.decideDisruption()
	d.noteRoutine()
	d.KilledMemoryBytes, d.FollowedUsage = f.history.killedMemory(), f.followedUsage()
	d.Reasons = append(d.Reasons, d.remarks...)
	return d
}

// needsRestart reports whether the target lowers memory that running replicas may rely on, such as for a heap that was sized at their
// start.
func (d *draft) needsRestart() bool {
	if d.Target.MemoryBytes >= d.Current.MemoryBytes {
		return false
	}
	if d.isReverting(size.Memory) && !d.pins[size.Memory].mayNeedRestart {
		return false // It only reverts an override whose extra memory no running replica relies on.
	}
	if d.settingNeedsRestart() {
		return true
	}
	return d.isProbingCache() && d.probeNeedsRestart()
}

// findTarget returns a draft with the recommended size, the target, and the partial size.
func (s *stages) findTarget(f *facts, floors []Floor) *draft {
	d := s.recommend(f, floors)
	d.applyGuardrails(s.guardrails)
	if part := d.limitToMaxChange(d.Recommended); part != d.Recommended {
		d.Partial, d.PartialLimits = part, d.limitsFor(part)
	}
	d.estimate = d.prepareEstimate(floors)
	return d
}

// recommend returns a draft with the size that the rule and the floors ask for.
func (s *stages) recommend(f *facts, floors []Floor) *draft {
	d := newDraft(f)
	d.applyRule()
	for _, lower := range s.caps {
		lower(d)
	}
	d.noteThrottling()
	d.applyFloors(floors)
	for _, remark := range s.remarks {
		remark(d)
	}
	d.addNoDataReasons()
	d.fitNeed()
	return d
}

// draft is a Decision that is being computed, together with its inputs and intermediate results.
type draft struct {
	Decision
	*facts

	stepsWithoutData []Step   // the rule's steps that give no amount, and say what data it lacks
	explained        [3]bool  // by resource: one of the Reasons already explains the need
	held             []Reason // why something does not change, or not yet
	limited          []Reason // why the service gets less than it needs
	remarks          []Reason // the least important reasons, which are listed last

	neededLimits   size.Limits // what the floors ask of limits that are sized apart from their requests
	temporaryLimit int64       // the CPU limit during a surge, if it changes without its request
	isLimitHeld    [3]bool     // by resource: the guardrail that holds the request also holds the limit
	heldBy         [3]Reason   // by resource: the first guardrail that holds its change back
	limitedBy      [3]Finding  // by resource: the maximum or the cap that gives it less than it needs

	estimate *estimate // what Provisional is computed from, or nil if no floor that it ignores matters
}

func newDraft(f *facts) *draft {
	h := f.history
	d := &draft{facts: f}
	d.Current, d.CurrentLimits, d.Disruption = h.Current, h.Limits, f.policy.Disruption
	d.PolicyDisruption, d.Modes = d.Disruption, f.modesInForce()
	if f.requestFollowsLoad() {
		d.remarks = append(d.remarks, Reason{reason.FollowsLoad, "its CPU request follows the load, in place"})
	}
	if h.limitProtects { // The memory limit covers the rare peaks, so the request need not.
		d.remarks = append(d.remarks, Reason{reason.FollowsUsage, "its memory request follows the usage, in place"})
	}
	if f.whyNotBurstable != "" { // The rule asks for such a request, but the service cannot have one.
		d.remarks = append(d.remarks, Reason{reason.NotBurstable, "its memory request covers the whole window: " + f.whyNotBurstable})
	}
	if len(h.Usage) > 0 {
		end := time.Unix(h.Usage[len(h.Usage)-1].Start+slotSeconds, 0)
		d.DataTime = slices.MinFunc([]time.Time{end, h.Now}, time.Time.Compare)
	}
	return d
}

// addReason adds a reason that explains the need for a resource.
func (d *draft) addReason(r size.Resource, code, message string) {
	d.explained[r] = true
	d.Reasons = append(d.Reasons, Reason{code, message})
}

// raises reports whether the recommended size has more of the resource than the service has.
func (d *draft) raises(r size.Resource) bool {
	return d.direction(r, d.Recommended, d.RecommendedLimits) > 0
}

// changes reports whether the recommended size has another amount of the resource than the service has.
func (d *Decision) changes(r size.Resource) bool {
	return d.direction(r, d.Recommended, d.RecommendedLimits) != 0
}

// direction compares the amount of a resource in a size with the current one. Where the CPU request is the same, its limit counts.
func (d *Decision) direction(r size.Resource, to size.Size, limits size.Limits) int {
	keepsCPURequest := r == size.CPU && to.CPUMillis == d.Current.CPUMillis
	if keepsCPURequest && limits.Known {
		return cmp.Compare(limits.CPUMillis, d.CurrentLimits.CPUMillis)
	}
	return cmp.Compare(to.Get(r), d.Current.Get(r))
}

// raisesCPULimit reports whether the recommended size comes with a higher CPU limit.
func (d *draft) raisesCPULimit() bool {
	if d.RecommendedLimits.CPUMillis > d.CurrentLimits.CPUMillis {
		return true
	}
	return d.raises(size.CPU) && d.cpuLimitMayFall() // A limit that is unknown moves with the request.
}

// isRescue reports whether the recommended change of a resource is an urgent and lasting raise, such as after an OOM kill.
func (d *draft) isRescue(r size.Resource) bool {
	if r == size.CPU && d.mayGetTemporaryCPU {
		return d.isUrgent(r) && d.highestFloor(r, func(f *Floor) bool { return f.Urgent && !f.Temporary }) != nil
	}
	return d.isUrgent(r)
}

// isSurge reports whether the recommended change adds temporary CPU for a surge of load, or gives that CPU back. The changes of a rule that
// follows the load are temporary too, but do not count here: they have their own exemptions from the guardrails.
func (d *draft) isSurge(r size.Resource) bool { return d.Adjustments[r].Temporary && !d.followsLoad(r) }

// isUrgent reports whether the recommended change of the resource brings something that the service cannot wait for. The policy may tie
// resources together, so an urgent raise of one of those counts too.
func (d *draft) isUrgent(r size.Resource) bool {
	moving := d.policy.movingWith(r)
	return slices.ContainsFunc(d.Floors, func(f Floor) bool {
		isUrgentRaise := f.Urgent && d.raises(f.Resource)
		return isUrgentRaise && slices.Contains(moving, f.Resource)
	})
}
