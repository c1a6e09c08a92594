package recommender

import (
	"cmp"
	"slices"
	"time"

	"github.com/tidemark-project/tidemark/recommender/reason"
	"github.com/tidemark-project/tidemark/recommender/size"
)

// This file has the interface between Decide and the rules in the folder rules. Each policy names one rule, which computes a size from the
// usage alone, such as a percentile of CPU plus headroom. Decide then raises that size to the floors, each of which is the least that the
// service should have for one cause, such as a past OOM kill.

// Rule computes what a service needs.
type Rule interface {
	Need(h *History) Need
}

// Traits are the settings of a rule that affect the other stages of Decide. A rule provides them through an optional method, Traits()
// Traits.
type Traits struct {
	// MemoryWindow is for how long a peak of memory usage prevents a scale-down below it. 0 means Window, which is 8 days. A longer time
	// needs History.OlderUsage.
	MemoryWindow time.Duration
	// FollowsLoad says that CPU is resized often and in place. Nothing is restarted, so CPU has no cool-down, warm-up or
	// smallest change.
	FollowsLoad bool
	// MayFollowLoad says that the rule normally keeps the CPU request steady, but can follow the load. Decide chooses that for each
	// service, and tells the rule through History.FollowsLoad.
	MayFollowLoad bool
	// RequestWindow, if it is not 0, lets the memory request cover only the peaks of this shorter time, while the limit covers those of the
	// MemoryWindow. It applies only to a service whose limit stays up when its request falls, which History.LimitProtects reports. Such a
	// request is resized often and in place, like CPU that follows the load.
	RequestWindow time.Duration
	// LimitHeadroom is how far such a limit is put above the peak of the MemoryWindow, as a share of it.
	LimitHeadroom float64
	// Burstable says that the owner wants the RequestWindow to apply, and vouches that the request is changed in place. Without it, the
	// RequestWindow is not used for programs such as databases, or those with a configured heap.
	Burstable bool
	// SizesReplicas says that the rule may ask for a number of replicas.
	SizesReplicas bool
}

// The range of Traits.MemoryWindow.
const (
	MinMemoryWindow = 3 * time.Hour
	MaxMemoryWindow = 90 * 24 * time.Hour
)

// Traits returns the traits of the policy's rule, with their defaults.
func (p *Policy) Traits() Traits {
	var traits Traits
	if rule, ok := p.Rule.(interface{ Traits() Traits }); ok {
		traits = rule.Traits()
	}
	traits.MemoryWindow = cmp.Or(traits.MemoryWindow, Window)
	return traits
}

// Need is what a rule says a service needs. An amount of 0 says nothing: the service keeps what it has.
type Need struct {
	Size        size.Size
	Steps       []Step // how the size was calculated, one for each resource
	Advised     bool   // the size comes from an outside recommender, and not from the usage
	MaxReplicas int64  // how many the rule allows; 0 is no limit

	// WindowMemoryBytes is the memory request that the rule would ask for by the MemoryWindow. It is 0 unless the RequestWindow applies.
	WindowMemoryBytes int64
}

// Set says how much of a resource is needed, and why: "in the last hour it used 2 cores". A further call for the resource
// continues that: "with 10 % headroom, that is 2.2 cores".
func (n *Need) Set(r size.Resource, amount int64, why string, values ...Value) {
	n.Size.Set(r, amount)
	step := addLine(&n.Steps, r, Line{why, amount})
	step.Values = append(step.Values, values...)
}

// applyRule sets the need to what the rule asks for. A resource for which the rule gives no amount keeps its current one. The draft is the
// decision while it is being computed.
func (d *draft) applyRule() {
	need := d.ruleNeed
	d.Need, d.State = d.Current, StateNoData
	d.Steps = slices.Clone(need.Steps)
	for _, r := range size.Resources {
		if amount := need.Size.Get(r); amount > 0 {
			d.Need.Set(r, min(amount, allSizes().high.Get(r)))
			d.State = StateOK
		}
	}
	d.askedByRule = d.Need
	// Later stages append to the steps, which explain the calculation. So give each step about a resource at least one line, and remember
	// the steps that have no amount: their text says which data the rule lacks.
	for i := range d.Steps {
		step := &d.Steps[i]
		step.Lines, step.Values = slices.Clone(step.Lines), slices.Clip(step.Values) // Another draft may start from the same steps.
		r, ok := step.resource()
		if !ok || need.Size.Get(r) <= 0 {
			d.stepsWithoutData = append(d.stepsWithoutData, *step)
		}
		if ok && (len(step.Lines) == 0 || need.Size.Get(r) <= 0) { // A rule may make its steps without Need.Set.
			step.Lines = []Line{{step.Text, d.Need.Get(r)}}
		}
	}
}

// addNoDataReasons adds a reason for each amount that the rule could not compute, unless another reason already explains that resource.
func (d *draft) addNoDataReasons() {
	for _, step := range d.stepsWithoutData {
		if r, ok := step.resource(); !ok || !d.explained[r] {
			d.Reasons = append(d.Reasons, Reason{reason.NoData, step.Text})
		}
	}
}
