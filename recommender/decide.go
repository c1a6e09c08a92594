package recommender

import (
	"fmt"
	"slices"
	"time"

	"github.com/tidemark-project/tidemark/internal/reason"
	"github.com/tidemark-project/tidemark/recommender/size"
)

// Decision is how big a service should be, and why.
type Decision struct {
	Current     size.Size
	Need        size.Size // before the policy's bounds and steps
	Recommended size.Size // what it should have
	Target      size.Size // what to apply now; an amount of 0 stays as it is
	State       State
	Reasons     []Reason // the weightiest first
	Steps       []Step
	DataTime    time.Time // the end of the newest usage; zero without any

	CurrentLimits     size.Limits
	RecommendedLimits size.Limits // beside Recommended
	TargetLimits      size.Limits // a limit changes only together with its request
	Disruption        Disruption  // what the change may do: that of the policy, or less

	// NeedsRestart says that a lower memory limit in Target must not be applied to running replicas.
	NeedsRestart bool

	Groups []Group // the complete plan, if the policy has groups

	// Provisional is what Recommended would be if the service were not too new for a scale-down, or zero if that is no different.
	Provisional size.Size
	// Withheld is true, by resource, where the recommended change should not be made by hand either: the policy forbids it, or the
	// data are in doubt.
	Withheld [3]bool
	// Partial is the part of the way to Recommended that Policy.MaxChange allows at once, or zero if that is all of it.
	Partial       size.Size
	PartialLimits size.Limits
	// SizesReplicas says that the policy decides the number of replicas, also if that stays as it is.
	SizesReplicas bool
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

// corrections change what the rule asks for, whatever the rule. Each sees what those above it have left.
var corrections = []func(*draft){
	// Running out of memory comes first, as it lifts the guards against growth.
	killed, nearLimit, changeNotApplied, crashLoop,
	// Memory does not grow because it is filled, does not fall below its peak, and stays within the caps.
	enoughMemory, memoryUsed, limitAbovePeak, capMemory, memoryFollows,
	// A scale-down that has hurt is reverted whatever the caps say. Only after that does trouble ask for more than there was.
	memoryProbation, evicted, thrashing,
	// A CPU limit hides need.
	cpuAtLimit, cpuPeak, cpuProbation,
	// A database needs more than its resident memory.
	fixedSetting, followingSetting, uselessRefusals, pastTrouble, thrashedAt, pageCache,
	// What is still below the current size stays there if a scale-down is useless or too uncertain.
	autoscaledSize, missingData, newService, unknownCache, restartForbidden,
	// These only tell what else is going on.
	asleep, crashing, unsizedResources, unlikelyLimit,
}

// provisionalCorrections size a new service as if its history were long enough.
var provisionalCorrections = append([]func(*draft){func(d *draft) { d.isProvisional = true }}, corrections...)

// guardrails hold a recommended change back. All are asked, and their order is that of the reasons.
var guardrails = []guardrail{
	{holds: unknownSize},
	{holds: neededMemory},
	{holds: unknownUsage, passesUrgent: true},
	{holds: mode},
	{holds: autoscaler, passesUrgent: true},
	{holds: unlikelyUse, passesUrgent: true},
	{holds: unlikelyKills},
	{holds: tooManyRaises, passesUrgent: true},
	{holds: revertBackoff},
	{holds: coolDown, passesUrgent: true},
	{holds: hours, passesUrgent: true},
}

// Decide says how big the service should be. The package's documentation describes the stages.
func Decide(p *Policy, h *History) Decision {
	if h.Group != "" {
		return keepGroup(p, h)
	}
	enforced, observed := p.Signals.split(h)
	if len(p.Groups.Templates) > 0 {
		return decideGroups(p, enforced)
	}
	d := decide(p, enforced, corrections, guardrails)
	if slices.ContainsFunc(d.Reasons, func(r Reason) bool { return r.Code == reason.NewService }) {
		if estimate := decide(p, enforced, provisionalCorrections, nil).Recommended; estimate != d.Recommended {
			d.Provisional = estimate
		}
	}
	if len(observed) > 0 {
		d.noteObserved(observed, decide(p, h, corrections, guardrails))
	}
	return d
}

func decide(p *Policy, h *History, corrections []func(*draft), guardrails []guardrail) Decision {
	d := newDraft(p, *h)
	d.askRule()
	for _, correct := range corrections {
		correct(d)
	}
	d.addNoDataReasons()
	d.recommend()
	d.applyGuardrails(guardrails)
	d.RecommendedLimits, d.TargetLimits = d.limitsFor(d.Recommended), d.limitsFor(d.Target)
	if part := d.largestChange(d.Recommended); part != d.Recommended {
		d.Partial, d.PartialLimits = part, d.limitsFor(part)
	}
	d.SizesReplicas = d.sizesReplicas()
	d.NeedsRestart = d.whyRestart != "" && d.Target.MemoryBytes < d.Current.MemoryBytes
	d.Reasons = append(d.Reasons, d.remarks...)
	return d.Decision
}

// draft is a decision under way.
type draft struct {
	Decision

	policy  *Policy
	history *History

	silent        []Step   // of the rule, about what it does not know
	advised       bool     // what the rule says does not depend on use
	maxReplicas   int64    // of the rule
	rescue        bool     // the service has run out of memory, or is about to
	givesBack     bool     // a scale-down of memory is being undone
	revertsCPU    bool     // a scale-down of the CPU limit is being undone
	isProvisional bool     // a short history holds no scale-down
	probes        bool     // memory is lowered by a small step, to find out whether the page cache is needed
	whyRestart    string   // why a scale-down of memory needs a restart, if it does
	explained     [3]bool  // by resource: a reason says why it needs what it does
	held          []Reason // why something does not change, or not yet
	limited       []Reason // why it gets less than the evidence asks for
	remarks       []Reason // the least weighty reasons

	neededLimits size.Limits // of resources whose limit is above the request and has to rise
	cachedBudget *budget

	setting         Setting  // in force; the zero value if there is none
	uselessRefusals []Signal // those that more memory would not have prevented; they are not among the history's signals
}

func newDraft(p *Policy, h History) *draft {
	d := &draft{policy: p.withRoomFor(h.Current), history: &h}
	d.Current, d.CurrentLimits, d.Disruption = h.Current, h.Limits, p.Disruption
	h.traits = p.Traits()
	h.memoryPeakInWindow = h.MemoryPeak(h.Now.Add(-h.traits.MemoryWindow))
	d.readSettings()
	if h.traits.FollowsLoad {
		d.Disruption = DisruptionNone
	}
	if d.followsLoad(size.CPU) && !d.cpuLimitMayFall() {
		d.remarks = []Reason{{reason.FollowsLoad, "its CPU request follows the load, in place"}}
	}
	d.checkBursts()
	d.useFineSteps()
	if len(h.Usage) > 0 {
		end := time.Unix(h.Usage[len(h.Usage)-1].Start+slotSeconds, 0)
		d.DataTime = slices.MinFunc([]time.Time{end, h.Now}, time.Time.Compare)
	}
	return d
}

// raise makes the need for a resource at least the amount.
func (d *draft) raise(r size.Resource, least int64, code, message string) {
	if least > d.Need.Get(r) {
		least = min(least, everySize().high.Get(r))
		d.State = StateOK
		d.because(r, code, message)
		d.setNeed(r, least, message+", so it needs "+Amount(r, least))
	}
}

// keep makes the need for a resource what the service has, as too little is known to lower it.
func (d *draft) keep(r size.Resource, code, message string) {
	fitted, current := d.policy.fit(d.Need, d.Current, d.policy.bounds()), d.Current.Get(r)
	if fitted.Get(r) == current && d.explained[r] { // such as just after a rescue: nothing is held back
		d.setNeed(r, current, "rounded up to "+Amount(r, current))
		return
	}
	d.held = append(d.held, Reason{code, fmt.Sprintf("no scale-down of %s: %s", r, message)})
	d.setNeed(r, current, "no scale-down: "+message+", so it keeps "+Amount(r, current))
}

// holdMemory forbids a scale-down of memory, and gives the reason also if none was due.
func (d *draft) holdMemory(code, message string) {
	if d.Need.MemoryBytes < d.Current.MemoryBytes {
		d.keep(size.Memory, code, message)
	}
	if !slices.ContainsFunc(slices.Concat(d.Reasons, d.held), func(r Reason) bool { return r.Code == code }) {
		d.remarks = append(d.remarks, Reason{code, message})
	}
}

func (d *draft) because(r size.Resource, code, message string) {
	d.explained[r] = true
	d.Reasons = append(d.Reasons, Reason{code, message})
}

// raises reports whether the recommended size has more of the resource than the service has.
func (d *draft) raises(r size.Resource) bool {
	return d.Recommended.Get(r) > d.Current.Get(r)
}

// sizesReplicas reports whether the rule or the bounds decide the replicas. It does not ask what the rule has said this time, as a
// gap in the data would then hand them back to their owner.
func (d *draft) sizesReplicas() bool {
	p, h := d.policy, d.history
	decides := h.traits.SizesReplicas || p.Min.Replicas > 0 || p.Max.Replicas > 0
	return decides && p.Modes.Replicas != ModeOff && h.Autoscaler == Autoscaler{} && h.Current.Replicas > 0
}

// isUrgent reports whether a change of the resource brings something that the service cannot wait for.
func (d *draft) isUrgent(r size.Resource) bool {
	memory, cpu := d.rescue || d.givesBack, d.revertsCPU
	if d.policy.coupled() {
		return (memory || cpu) && r != size.Replicas
	}
	return memory && r == size.Memory || cpu && r == size.CPU
}

// followsLoad reports whether a resource is resized often and in place. That is never a memory limit, nor CPU that is coupled
// with memory.
func (d *draft) followsLoad(r size.Resource) bool {
	return r == size.CPU && d.history.traits.FollowsLoad && !d.policy.coupled() || r == size.Memory && d.history.limitProtects
}

// useFineSteps gives the policy its fine step for each request that follows the load.
func (d *draft) useFineSteps() {
	for _, r := range size.Resources {
		if step := d.policy.FineStep.Get(r); step > 0 && d.followsLoad(r) {
			fine := *d.policy
			fine.Step.Set(r, step)
			d.policy = &fine
		}
	}
}
