package recommender

import (
	"cmp"
	"fmt"
	"slices"
	"time"

	"github.com/tidemark-project/tidemark/recommender/reason"
	"github.com/tidemark-project/tidemark/recommender/size"
)

// Groups says which replicas may be added beside a service. The service itself, the base, then stays as its owner declared it,
// and the policy's bounds on replicas are for base and groups together.
type Groups struct {
	Templates []Template                // one for each group, in the order in which they are filled; none means no groups
	Interval  Directions[time.Duration] // how long after the last change of any group the next scale-out or scale-in may follow
}

// Template is what the replicas of a group are made with. Amounts of 0 are those of the base.
type Template struct {
	Name                                 string
	CPUMillis, MemoryBytes, StorageBytes int64
	MaxReplicas                          int64 // 0 means any number
}

// Template returns the template of a group, and whether there is one.
func (g Groups) Template(name string) (Template, bool) {
	i := slices.IndexFunc(g.Templates, func(t Template) bool { return t.Name == name })
	if i < 0 {
		return Template{}, false
	}
	return g.Templates[i], true
}

// Group is one group in a Decision. A size without replicas is the zero value: the group does not exist, or is to be removed.
type Group struct {
	Name                         string
	Current, Recommended, Target size.Size
	StorageBytes                 int64     // of new replicas; 0 is that of the base
	ChangeTime                   time.Time // when its number of replicas last changed; zero if it never had any
}

// Planner is a Rule that can plan groups.
type Planner interface {
	// Plan says which group should change. It may ask for more than a template allows.
	Plan(h *History, groups Groups) GroupNeed
}

// GroupNeed is the next change of a service's groups.
type GroupNeed struct {
	Group    string // empty if all stay as they are
	Replicas int64  // 0 removes the group
	Why      string
	Unknown  bool   // there is nothing to go by
	Missing  string // which missing data keeps a replica from being removed, if any does
}

// GroupReplicas returns how many replicas a group has.
func (h *History) GroupReplicas(name string) int64 {
	if group := h.Groups[name]; group != nil {
		return group.Current.Replicas
	}
	return 0
}

// baseStages are those that still matter for a base: its owner should learn that it runs out of memory.
var baseStages = stages{floors: []floorFunc{killed, nearLimit}, remarks: []func(*draft){crashLoop}, guardrails: []guardrail{{holds: baseKept}}}

// keepGroup is the decision for a service that is a group of another one.
func keepGroup(p *Policy, h *History) Decision {
	d := newDraft(&facts{policy: p, history: h})
	d.Need, d.Recommended, d.Target, d.RecommendedLimits, d.TargetLimits = h.Current, h.Current, h.Current, h.Limits, h.Limits
	d.State, d.Disruption = StateOK, DisruptionNone
	d.Reasons = []Reason{{reason.IsGroup, fmt.Sprintf("it is the group %.80q of another service, whose plan sets its size", h.Group)}}
	return d.Decision
}

// decideGroups is Decide for a policy with groups.
func decideGroups(p *Policy, h *History) Decision {
	base := &Policy{Rule: unchanged{}, Step: p.Step, Disruption: p.Disruption, Limits: p.Limits}
	unpinned := *h
	unpinned.Pins = nil
	plan := &plan{Decision: decide(base, &unpinned, &baseStages), policy: p.forPins(h), history: h}
	plan.listGroups()
	plan.findBounds()
	plan.expireAtNextPlan(p, h)
	need := plan.askPlanner()
	plan.applyBounds(need)
	plan.applyGuardrails()
	plan.Reasons = slices.Concat(plan.held, plan.Reasons)
	if len(plan.held) > 0 && plan.State != StateLimited {
		plan.State = StateHeld
	}
	return plan.Decision
}

// unchanged is the rule of a base.
type unchanged struct{}

func (unchanged) Need(h *History) Need { return Need{Size: h.Current} }

func baseKept(_ *draft, r size.Resource) Reason {
	return Reason{reason.BaseKept, fmt.Sprintf("its policy has groups, so its %s stays until its owner changes it", r)}
}

// plan is the decision about groups under way.
type plan struct {
	Decision

	policy  *Policy
	history *History
	held    []Reason

	low, high int64 // the replicas of base and groups together
	isPlanned bool  // a pin or a minimum for certain hours asks for another number of them
	isPinned  bool  // a pin does
}

// findBounds notes what the policy and the pins allow.
func (p *plan) findBounds() {
	p.low, p.high = p.policy.Min.Replicas, cmp.Or(p.policy.Max.Replicas, size.MaxReplicas)
	h := History{Now: p.history.Now, Pins: p.history.Pins, Asleep: p.history.Asleep}
	f := &facts{policy: p.policy, history: &h}
	f.findPins()
	p.Modes = p.policy.Modes
	for _, floor := range append(pinned(f), minHours(f)...) {
		if floor.Resource == size.Replicas {
			p.low, p.Reasons = max(p.low, min(floor.Amount, p.high)), append(p.Reasons, floor.Cause)
			p.isPlanned = p.isPlanned || p.total() < p.low
			p.expireAt(floor.End)
		}
	}
	if f.exactPin(size.Replicas) != nil {
		p.high, p.isPlanned = p.low, p.total() != p.low
	}
	if pin := f.pins[size.Replicas]; pin != nil {
		p.isPinned = p.isPlanned && (!pin.AtLeast || p.total() < pin.Size.Replicas)
	}
	if p.isPinned {
		p.Modes = f.modesInForce()
	}
}

// listGroups lists a group for each template, and then those that still exist although their template is gone.
func (p *plan) listGroups() {
	var others []string
	for name, group := range p.history.Groups {
		if _, ok := p.policy.Groups.Template(name); !ok && (group.Current.Replicas > 0 || group.Asleep) {
			others = append(others, name)
		}
	}
	slices.Sort(others)
	for _, template := range p.policy.Groups.Templates {
		p.Groups = append(p.Groups, Group{Name: template.Name, StorageBytes: template.StorageBytes})
	}
	for _, name := range others {
		p.Groups = append(p.Groups, Group{Name: name})
	}
	for i := range p.Groups {
		g := &p.Groups[i]
		if h := p.history.Groups[g.Name]; h != nil {
			g.ChangeTime = h.LastScaling()
			if h.Current.Replicas > 0 {
				g.Current = h.Current
			}
		}
		p.recommend(g, g.Current.Replicas)
	}
}

// LastScaling returns when the number of replicas last changed, to or from none included, or the zero time.
func (h *History) LastScaling() (last time.Time) {
	var before int64
	for _, change := range h.Changes {
		if change.Size.Replicas != before {
			last, before = change.Time, change.Size.Replicas
		}
	}
	return last
}

// recommend gives a group so many replicas of its template. Without a template they stay as large as they are.
func (p *plan) recommend(g *Group, replicas int64) {
	g.Recommended = g.Current
	if t, ok := p.policy.Groups.Template(g.Name); ok {
		g.Recommended.CPUMillis = cmp.Or(t.CPUMillis, p.Current.CPUMillis, g.Current.CPUMillis)
		g.Recommended.MemoryBytes = cmp.Or(t.MemoryBytes, p.Current.MemoryBytes, g.Current.MemoryBytes)
	}
	g.Recommended.Replicas = replicas
	if replicas == 0 {
		g.Recommended = size.Size{}
	}
}

func (p *plan) askPlanner() GroupNeed {
	if p.history.Asleep {
		for i := range p.Groups {
			p.recommend(&p.Groups[i], 0)
		}
		p.Reasons = append(p.Reasons, Reason{reason.Asleep, "it has no replicas at the moment, so its groups get none"})
		return GroupNeed{}
	}
	need := GroupNeed{Unknown: true, Why: "its rule plans no groups"}
	if planner, ok := p.policy.Rule.(Planner); ok {
		need = planner.Plan(p.history, p.policy.Groups)
	}
	p.Steps = append(p.Steps, Step{Name: "groups", Text: need.Why})
	if need.Unknown {
		p.State, p.Reasons = StateNoData, append(p.Reasons, Reason{reason.NoData, need.Why})
	}
	if need.Missing != "" {
		p.held = append(p.held, Reason{reason.MissingData, "no scale-in: " + need.Missing})
	}
	if end := p.crashingUntil(); !end.IsZero() && need.Replicas < p.history.GroupReplicas(need.Group) {
		p.hold(Reason{reason.ReplicasDown, "its replicas keep crashing, so no group is scaled in before " + Date(end)})
		p.expireAt(end)
		return GroupNeed{}
	}
	if g := p.group(need.Group); g != nil {
		p.recommend(g, need.Replicas)
	}
	return need
}

// crashingUntil returns until when the base or any group counts as crashing, or the zero time. Replicas that crash use little, so
// their usage says nothing about the load.
func (p *plan) crashingUntil() time.Time {
	end := p.history.crashingUntil()
	for _, group := range p.history.Groups {
		end = later(end, group.crashingUntil())
	}
	return end
}

func (p *plan) group(name string) *Group {
	i := slices.IndexFunc(p.Groups, func(g Group) bool { return g.Name == name })
	if i < 0 {
		return nil
	}
	return &p.Groups[i]
}

// total returns the recommended replicas of base and groups together.
func (p *plan) total() int64 {
	total := p.Current.Replicas
	for _, g := range p.Groups {
		total += g.Recommended.Replicas
	}
	return total
}

// room returns how many replicas a group may have at most.
func (p *plan) room(g *Group) int64 {
	if t, ok := p.policy.Groups.Template(g.Name); ok {
		return cmp.Or(t.MaxReplicas, size.MaxReplicas)
	}
	return g.Current.Replicas
}

// applyBounds fits the plan into the templates and the bounds on all replicas, and gives the reasons for what is left. A bound
// first takes back what the planner has asked for, so that no replica merely moves between groups.
func (p *plan) applyBounds(need GroupNeed) {
	if p.history.Asleep || p.Current.Replicas == 0 {
		return
	}
	low, high := p.low, p.high
	var order []*Group
	for i := range p.Groups {
		g := &p.Groups[i]
		p.recommend(g, min(g.Recommended.Replicas, p.room(g)))
		order = append(order, g)
	}
	asked := p.group(need.Group)
	if asked != nil {
		has, gets := asked.Current.Replicas, asked.Recommended.Replicas
		others := p.total() - gets
		p.recommend(asked, max(min(gets, max(has, high-others)), min(has, low-others, p.room(asked))))
	}
	for _, g := range slices.Backward(order) {
		p.recommend(g, max(0, g.Recommended.Replicas-max(0, p.total()-high)))
	}
	for _, g := range order {
		p.recommend(g, min(p.room(g), g.Recommended.Replicas+max(0, low-p.total())))
	}

	for _, g := range order {
		has, gets := g.Current.Replicas, g.Recommended.Replicas
		switch {
		case g.Recommended == g.Current:
		case g == asked && gets > has && need.Replicas > has:
			p.Reasons = append(p.Reasons, Reason{reason.NeedsMoreReplicas, need.Why})
		case g == asked && gets < has && need.Replicas < has:
			p.Reasons = append(p.Reasons, Reason{reason.NeedsLessReplicas, need.Why})
		default:
			p.Reasons = append(p.Reasons, Reason{reason.PolicySize, fmt.Sprintf("the policy gives the group %s %s", g.Name, describeGroup(g.Recommended))})
		}
	}
	if asked != nil && asked.Recommended.Replicas < need.Replicas {
		bound := fmt.Sprintf("%s in the group %s", Amount(size.Replicas, p.room(asked)), asked.Name)
		if asked.Recommended.Replicas < p.room(asked) {
			bound = Amount(size.Replicas, high) + " in all"
		}
		p.State = StateLimited
		p.Reasons = slices.Insert(p.Reasons, 0, Reason{reason.PolicyMaximum, need.Why + ", and the policy allows at most " + bound})
	}
}

func describeGroup(s size.Size) string {
	if s.Replicas == 0 {
		return "no replicas"
	}
	return fmt.Sprintf("%s of %s and %s", Amount(size.Replicas, s.Replicas), Amount(size.CPU, s.CPUMillis), Amount(size.Memory, s.MemoryBytes))
}

// applyGuardrails sets the targets. The guardrails that know only a number of replicas are asked as if each group were a service.
func (p *plan) applyGuardrails() {
	for i := range p.Groups {
		g := &p.Groups[i]
		g.Target = g.Recommended
		if g.Recommended == g.Current {
			continue
		}
		d := &draft{facts: &facts{
			policy: &Policy{
				Modes: p.Modes, ModeMessages: p.policy.ModeMessages, LowerHours: p.policy.LowerHours, Remarks: p.policy.Remarks, Central: p.policy.Central,
			},
			history: &History{Now: p.history.Now, Autoscaler: p.history.Autoscaler},
		}}
		d.Current.Replicas, d.Recommended.Replicas = 1, 2
		if g.Current.Exceeds(g.Recommended) {
			d.Recommended.Replicas = 0
		}
		guardrails := []guardrail{{holds: mode}, {holds: autoscaler}}
		if !p.isPinned {
			guardrails = slices.Insert(guardrails, 0, guardrail{holds: doubtfulPolicy})
		}
		if !p.isPlanned {
			guardrails = append(guardrails, guardrail{delays: p.interval}, guardrail{delays: hours})
		}
		for _, guardrail := range guardrails {
			if why, end := guardrail.ask(d, size.Replicas); why.Code != "" {
				p.expireAt(end)
				p.hold(why)
				g.Target = g.Current
			}
		}
		restarts := g.Current.Replicas > 0 && g.Target.Replicas > 0 && (g.Target.CPUMillis != g.Current.CPUMillis || g.Target.MemoryBytes != g.Current.MemoryBytes)
		if restarts && p.Disruption == DisruptionNone {
			p.hold(Reason{reason.NeedsRestart, fmt.Sprintf("the group %s keeps its size until it is created again, as the policy allows no restart", g.Name)})
			g.Target.CPUMillis, g.Target.MemoryBytes = g.Current.CPUMillis, g.Current.MemoryBytes
		}
	}
}

func (p *plan) hold(why Reason) {
	if !slices.Contains(p.held, why) {
		p.held = append(p.held, why)
	}
}

// interval counts from the last change of any group. If each had its own, it would be skipped whenever a template is full or empty.
func (p *plan) interval(d *draft, r size.Resource) (Reason, time.Time) {
	var last time.Time
	for _, h := range p.history.Groups {
		last = later(last, h.LastScaling())
	}
	until := last.Add(byDirection(d, r, p.policy.Groups.Interval))
	if last.IsZero() || !p.history.Now.Before(until) {
		return Reason{}, time.Time{}
	}
	end := d.earliest(r, until)
	return Reason{reason.CoolDown, "its groups may change again on " + Date(end)}, end
}
