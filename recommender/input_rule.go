package recommender

import (
	"cmp"
	"slices"
	"time"

	"github.com/tidemark-project/tidemark/recommender/reason"
	"github.com/tidemark-project/tidemark/recommender/size"
)

// Rule computes what a service needs.
type Rule interface {
	Need(h *History) Need
}

// Traits are what a rule changes in the stages after it. A rule has them if it has the method Traits() Traits.
type Traits struct {
	// MemoryWindow is how long used memory is not taken away. 0 means Window. A longer one needs History.OlderUsage.
	MemoryWindow time.Duration
	// FollowsLoad says that CPU is resized often and in place. Nothing is restarted, so CPU has no cool-down, warm-up or
	// smallest change.
	FollowsLoad bool
	// MayFollowLoad says that the rule does so only where History.FollowsLoad tells it to.
	MayFollowLoad bool
	// RequestWindow, if it is not 0, is how long used memory stays within the request of a service whose limit protects it: see
	// History.LimitProtects. That request is resized like CPU that follows the load, and the MemoryWindow applies to the limit.
	RequestWindow time.Duration
	// LimitHeadroom is how far such a limit is put above the peak of the MemoryWindow, as a share of it.
	LimitHeadroom float64
	// Burstable says that the owner wants such a request whatever the service runs, and vouches that it is changed in place.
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
	Steps       []Step // how it came about, one for each resource
	Advised     bool   // somebody has asked for this size, whatever is used
	MaxReplicas int64  // how many the rule allows; 0 is no limit

	// WindowMemoryBytes is what the rule would ask for if no limit protected the service. It is 0 unless one does.
	WindowMemoryBytes int64
}

// Set says how much of a resource is needed, and why: "in the last hour it used 2 cores". A further call for the resource
// continues that: "with 10 % headroom, that is 2.2 cores".
func (n *Need) Set(r size.Resource, amount int64, why string, values ...Value) {
	n.Size.Set(r, amount)
	step := addLine(&n.Steps, r, Line{why, amount})
	step.Values = append(step.Values, values...)
}

// applyRule sets the need to what the rule says. What it does not know stays as it is.
func (d *draft) applyRule() {
	need := d.rule
	d.Need, d.State = d.Current, StateNoData
	d.Steps = slices.Clone(need.Steps)
	for _, r := range size.Resources {
		if amount := need.Size.Get(r); amount > 0 {
			d.Need.Set(r, min(amount, everySize().high.Get(r)))
			d.State = StateOK
		}
	}
	d.askedByRule = d.Need
	for i := range d.Steps {
		step := &d.Steps[i]
		step.Lines, step.Values = slices.Clone(step.Lines), slices.Clip(step.Values) // Another draft may start from the same steps.
		r, ok := step.resource()
		if !ok || need.Size.Get(r) <= 0 {
			d.silent = append(d.silent, *step)
		}
		if ok && (len(step.Lines) == 0 || need.Size.Get(r) <= 0) { // A rule may make its steps without Need.Set.
			step.Lines = []Line{{step.Text, d.Need.Get(r)}}
		}
	}
}

// addNoDataReasons says why the rule does not know what is needed, unless a floor has said that.
func (d *draft) addNoDataReasons() {
	for _, step := range d.silent {
		if r, ok := step.resource(); !ok || !d.explained[r] {
			d.Reasons = append(d.Reasons, Reason{reason.NoData, step.Text})
		}
	}
}
