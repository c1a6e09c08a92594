package recommender

import (
	"fmt"
	"math"
	"slices"
	"time"

	"github.com/tidemark-project/tidemark/internal/reason"
	"github.com/tidemark-project/tidemark/recommender/size"
)

// Rule computes what a service needs.
type Rule interface {
	Need(h *History) Need
}

// Need is what a rule says a service needs. An amount of 0 says nothing: the service keeps what it has.
type Need struct {
	Size        size.Size
	Steps       []Step // how it came about, one for each resource
	Advised     bool   // somebody has asked for this size, whatever is used
	MaxReplicas int64  // how many the rule allows; 0 is no limit
}

// Set says how much of a resource is needed, and why: "in the last hour it used 2 cores; with 10 % headroom, that is 2.2".
func (n *Need) Set(r size.Resource, amount int64, why string, values ...Value) {
	n.Size.Set(r, amount)
	n.Steps = append(n.Steps, Step{Name: r.String(), Text: why, Values: values})
}

// Step is one step of the way to a decision, in words and numbers.
type Step struct {
	Name   string
	Text   string
	Values []Value
}

// resource returns the resource that the step is about, if it is about one.
func (s Step) resource() (r size.Resource, ok bool) {
	i := slices.IndexFunc(size.Resources[:], func(r size.Resource) bool { return r.String() == s.Name })
	return size.Resource(i), i >= 0
}

// Value is a number of a step, in the unit its name says.
type Value struct {
	Name  string
	Value float64
}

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

// Decide says how big the service should be. It asks the rule, raises the answer to what the evidence demands, and fits it
// into what the policy allows: that is the recommended size. The target is what the guardrails let pass of the change.
func Decide(p *Policy, h *History) Decision {
	copied := *h
	copied.memoryPeakInWindow = h.MemoryPeak(h.Now.Add(-Window))
	d := draft{policy: p.withRoomFor(h.Current), history: &copied}
	d.CurrentLimits, d.Disruption = h.Limits, p.Disruption
	d.askRule()
	for _, raise := range evidence {
		raise(&d)
	}
	d.addNoDataReasons()
	d.recommend()
	d.applyGuardrails()
	d.RecommendedLimits, d.TargetLimits = d.limitsFor(d.Recommended), d.limitsFor(d.Target)
	if len(h.Usage) > 0 {
		end := time.Unix(h.Usage[len(h.Usage)-1].Start+slotSeconds, 0)
		d.DataTime = slices.MinFunc([]time.Time{end, h.Now}, time.Time.Compare)
	}
	return d.Decision
}

// draft is a decision under way.
type draft struct {
	Decision

	policy  *Policy
	history *History

	silent      []Step   // of the rule, about what it does not know
	advised     bool     // what the rule says does not depend on use
	maxReplicas int64    // of the rule
	rescue      bool     // the service has too little memory to wait for
	explained   [3]bool  // by resource: a reason says why it needs what it does
	held        []Reason // why something does not change, or not yet
	limited     []Reason // why it gets less than the evidence asks for

	neededLimits size.Limits // of resources whose limit is above the request and has to rise
	cachedBudget *budget
}

// askRule sets the need to what the rule says. What it does not know stays as it is.
func (d *draft) askRule() {
	need := d.policy.Rule.Need(d.history)
	d.Current, d.Need, d.State = d.history.Current, d.history.Current, StateNoData
	d.Steps, d.advised, d.maxReplicas = need.Steps, need.Advised, need.MaxReplicas
	for _, r := range size.Resources {
		if amount := need.Size.Get(r); amount > 0 {
			d.Need.Set(r, min(amount, everySize().high.Get(r)))
			d.State = StateOK
		}
	}
	for _, step := range need.Steps {
		if r, ok := step.resource(); !ok || need.Size.Get(r) <= 0 {
			d.silent = append(d.silent, step)
		}
	}
}

// addNoDataReasons says why the rule does not know what is needed, unless the evidence has said that.
func (d *draft) addNoDataReasons() {
	for _, step := range d.silent {
		if r, ok := step.resource(); !ok || !d.explained[r] {
			d.Reasons = append(d.Reasons, Reason{reason.NoData, step.Text})
		}
	}
}

// raise makes the need for a resource at least the amount.
func (d *draft) raise(r size.Resource, least int64, code, message string) {
	if least > d.Need.Get(r) {
		d.Need.Set(r, min(least, everySize().high.Get(r)))
		d.State = StateOK
		d.because(r, code, message)
		d.note(r, message+", so it needs "+Amount(r, least))
	}
}

// keep makes the need for a resource what the service has, as too little is known to lower it.
func (d *draft) keep(r size.Resource, code, message string) {
	fitted := d.policy.fit(d.Need, d.Current, d.policy.bounds())
	d.Need.Set(r, d.Current.Get(r))
	if fitted.Get(r) == d.Current.Get(r) && d.explained[r] { // such as just after a rescue: nothing is held back
		return
	}
	d.held = append(d.held, Reason{code, fmt.Sprintf("no scale-down of %s: %s", r, message)})
	d.note(r, "no scale-down: "+message)
}

func (d *draft) because(r size.Resource, code, message string) {
	d.explained[r] = true
	d.Reasons = append(d.Reasons, Reason{code, message})
}

// note adds to what the steps say of a resource.
func (d *draft) note(r size.Resource, text string) {
	if step := d.step(r); step != nil {
		step.Text += "; " + text
	} else {
		d.Steps = append(d.Steps, Step{Name: r.String(), Text: text})
	}
}

// step returns what has been said of a resource, or nil.
func (d *draft) step(r size.Resource) *Step {
	i := slices.IndexFunc(d.Steps, func(s Step) bool { return s.Name == r.String() })
	if i < 0 {
		return nil
	}
	return &d.Steps[i]
}

// recommend fits the need into what the policy allows.
func (d *draft) recommend() {
	allowed := d.policy.bounds()
	if d.maxReplicas > 0 {
		allowed.high.Replicas = min(allowed.high.Replicas, max(allowed.low.Replicas, d.maxReplicas))
	}
	d.Recommended = d.policy.fit(d.Need, d.Current, allowed)
	small := d.smallChanges(allowed)
	for _, r := range size.Resources {
		if current := d.Current.Get(r); small[r] && d.Recommended.Get(r) != current {
			d.Recommended.Set(r, current)
			d.note(r, "too close to the current "+Amount(r, current)+" for a resize")
		} else {
			d.explainFit(r, allowed)
		}
		if step := d.step(r); step != nil {
			d.explainChange(r, step.Text)
			unit := [...]string{"cpu_millis", "memory_bytes", "replicas"}[r]
			step.Values = append(step.Values,
				Value{"needed_" + unit, float64(d.Need.Get(r))}, Value{"recommended_" + unit, float64(d.Recommended.Get(r))})
		}
	}
	if d.State == StateNoData && d.Recommended != d.Current {
		d.State = StateOK
	}
	if len(d.limited) > 0 {
		d.State, d.Reasons = StateLimited, append(d.limited, d.Reasons...)
	}
}

// explainFit says why the policy gives more or less of a resource than the service needs.
func (d *draft) explainFit(r size.Resource, allowed span) {
	switch need, fitted := d.Need.Get(r), d.Recommended.Get(r); {
	case fitted < need:
		d.State = StateLimited
		d.because(r, reason.PolicyMaximum, fmt.Sprintf("it needs %s, and the policy allows at most %s", Amount(r, need), Amount(r, fitted)))
		d.note(r, "the policy allows at most "+Amount(r, fitted))
	case fitted == need:
	case fitted == allowed.low.Get(r):
		d.note(r, "the policy gives at least "+Amount(r, fitted))
	case d.policy.coupled() && r != size.Replicas:
		d.note(r, "as CPU and memory go together, "+Amount(r, fitted))
	case Amount(r, fitted) != Amount(r, need):
		d.note(r, "rounded up to "+Amount(r, fitted))
	}
}

// smallChanges returns what would change by less than the policy asks for.
func (d *draft) smallChanges(allowed span) (small [3]bool) {
	for _, r := range []size.Resource{size.CPU, size.Memory} {
		current, change := d.Current.Get(r), d.Recommended.Get(r)-d.Current.Get(r)
		share := math.Abs(float64(change)) / float64(current)
		small[r] = change == 0 || share < byDirection(d, r, d.policy.MinChange) && allowed.contains(r, current) && !d.rescues(r)
	}
	if d.policy.coupled() && small[size.CPU] != small[size.Memory] {
		return [3]bool{}
	}
	return small
}

// explainChange gives what has been said of a resource as the reason for its change, if there is no other yet.
func (d *draft) explainChange(r size.Resource, text string) {
	current, need, recommended := d.Current.Get(r), d.Need.Get(r), d.Recommended.Get(r)
	switch {
	case d.explained[r] || current == recommended:
	case need > current:
		d.because(r, [...]string{reason.NeedsMoreCPU, reason.NeedsMoreMemory, reason.NeedsMoreReplicas}[r], text)
	case need < current && recommended < current:
		d.because(r, [...]string{reason.NeedsLessCPU, reason.NeedsLessMemory, reason.NeedsLessReplicas}[r], text)
	default:
		d.because(r, reason.PolicySize, text)
	}
}

// raises reports whether the recommended size has more of the resource than the service has.
func (d *draft) raises(r size.Resource) bool {
	return d.Recommended.Get(r) > d.Current.Get(r)
}

// rescues reports whether a change of the resource saves the service from being killed again.
func (d *draft) rescues(r size.Resource) bool {
	return d.rescue && (r == size.Memory || r == size.CPU && d.policy.coupled())
}

// applyGuardrails sets the target: what the guardrails let pass of the recommended change.
func (d *draft) applyGuardrails() {
	target := d.Recommended
	for _, r := range size.Resources {
		for _, guardrail := range guardrails {
			if d.Recommended.Get(r) == d.Current.Get(r) || guardrail.passesRescues && d.rescues(r) {
				continue
			}
			if why := guardrail.holds(d, r); why.Code != "" {
				d.held = append(d.held, why)
				target.Set(r, d.Current.Get(r))
				if d.policy.coupled() && r != size.Replicas {
					target.CPUMillis, target.MemoryBytes = d.Current.CPUMillis, d.Current.MemoryBytes
				}
			}
		}
	}
	d.Target = d.largestChange(target)
	if d.Target != target {
		d.held = append(d.held, Reason{reason.LargestChange, "the policy allows a part of the change at once; " +
			"if it is applied on " + Date(d.history.Now) + ", the next may follow on " + Date(d.nextPart(target))})
	}
	rescued := d.rescue && d.Target.MemoryBytes > d.Current.MemoryBytes
	if rescued || len(d.held) == 0 { // beside a rescue it matters little what is held back
		d.Reasons = append(d.Reasons, d.held...)
		return
	}
	d.Reasons = append(d.held, d.Reasons...)
	if d.State != StateLimited {
		d.State = StateHeld
	}
}
