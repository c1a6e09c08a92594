package recommender

import (
	"cmp"
	"fmt"
	"slices"
	"time"

	"github.com/tidemark-project/tidemark/recommender/reason"
	"github.com/tidemark-project/tidemark/recommender/size"
)

// Some services grow by getting groups of replicas beside them, each with a size of its own, as a TiDB cluster does. This file is Decide
// for a policy with such groups. The service itself, called the base, keeps its size. The policy's rule names one group that should grow or
// shrink, and that change is then limited by the policy's bounds and by guardrails, which are checks such as a cool-down.
//
// For example, the base has 3 replicas, its group "large" has 1, and the policy allows 5 replicas in all. decideGroups takes these steps:
//  1. It makes an ordinary decision for the base, only to report shortages of memory.
//  2. listGroups lists the groups with their current replicas, and findBounds finds the least and the most replicas in all.
//  3. askRule recommends the rule's change, say 3 replicas for "large".
//  4. applyBounds cuts that to 2, so that the total is 5. This is the group's Recommended size.
//  5. applyGuardrails sets the group's Target, the size to apply now. It stays at 1 replica if a group has changed too recently.
//
// Each group is also a service with a history of its own. Decide leaves such a service as it is (keepGroup).
//
// A pin is a size that a person has chosen, and an override is a pin or a minimum for certain hours. Here both are about the total number
// of replicas. A service is asleep while it is scaled to zero.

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

// GroupRule is implemented by a Rule that can size groups.
type GroupRule interface {
	// NextGroupChange says which group should change. It may ask for more replicas than a template allows.
	NextGroupChange(h *History, groups Groups) GroupNeed
}

// GroupNeed is the next change of a service's groups.
type GroupNeed struct {
	Group    string // empty if all stay as they are
	Replicas int64  // 0 removes the group
	Why      string
	Unknown  bool   // the rule has no data to decide by
	Missing  string // which missing data keeps a replica from being removed, if any does
}

// GroupReplicas returns how many replicas a group has.
func (h *History) GroupReplicas(name string) int64 {
	if group := h.Groups[name]; group != nil {
		return group.Current.Replicas
	}
	return 0
}

// baseStages are the stages that run for a base. Its size never changes, but its owner should learn that it runs out of memory.
var baseStages = stages{floors: []floorFunc{oomFloors, nearLimitFloor}, remarks: []func(*draft){reportOOMLoop}, guardrails: []guardrail{{holds: baseKept}}}

// keepGroup is the decision for a service that is a group of another one.
func keepGroup(p *Policy, h *History) Decision {
	d := newDraft(&facts{policy: p, history: h})
	d.Need, d.Recommended, d.Target, d.RecommendedLimits, d.TargetLimits = h.Current, h.Current, h.Current, h.Limits, h.Limits
	d.State, d.Disruption = StateOK, DisruptionNone
	message := fmt.Sprintf("it is the group %.80q of another service, whose recommendation sets its size", h.Group)
	d.Reasons = []Reason{{reason.IsGroup, message}}
	return d.Decision
}

// decideGroups is Decide for a policy with groups.
func decideGroups(p *Policy, h *History) Decision {
	// First decide about the base, which only reports its shortages. Pins are left out, because here they bound the total replicas.
	base := &Policy{Rule: keepSizeRule{}, Step: p.Step, Disruption: p.Disruption, Limits: p.Limits}
	unpinned := *h
	unpinned.Pins = nil
	read := readHistory(base, &unpinned)
	ofBase := baseStages.decide(base, read).Decision
	read.Pins = h.Pins
	d := &groupDraft{Decision: ofBase, policy: p.forPins(h), history: read}
	d.listGroups()
	d.findBounds()
	d.expireAtNextOverride(p, h)
	need := d.askRule()
	d.applyBounds(need)
	d.applyGuardrails()
	d.Reasons = slices.Concat(d.held, d.Reasons)
	if len(d.held) > 0 && d.State != StateLimited {
		d.State = StateHeld
	}
	return d.Decision
}

// keepSizeRule is the rule of a base: it asks for the current size.
type keepSizeRule struct{}

func (keepSizeRule) Need(h *History) Need { return Need{Size: h.Current} }

// baseKept is the guardrail that holds every change of a base.
func baseKept(_ *draft, r size.Resource) Reason {
	return Reason{reason.BaseKept, fmt.Sprintf("its policy has groups, so its %s stays until its owner changes it", r)}
}

// groupDraft is a Decision about groups that is being computed.
type groupDraft struct {
	Decision

	policy  *Policy
	history *History
	held    []Reason // why a group does not change, or not yet

	low, high       int64 // the bounds on the replicas of base and groups together
	followsOverride bool  // a pin or a minimum for certain hours asks for another total than the present one
	isPinned        bool  // it is a pin that asks for that
}

// findBounds sets low and high from the policy, its minimums for certain hours, and the pins (sizes that a person has chosen).
func (gd *groupDraft) findBounds() {
	gd.low, gd.high = gd.policy.Min.Replicas, cmp.Or(gd.policy.Max.Replicas, size.MaxReplicas)
	// Reuse the code for the overrides of ordinary services, with a history that has only what that code reads.
	h := History{Now: gd.history.Now, Pins: gd.history.Pins, Asleep: gd.history.Asleep}
	f := &facts{policy: gd.policy, history: &h}
	f.findPins()
	gd.Modes = gd.policy.Modes
	for _, floor := range append(pinned(f), minHours(f)...) {
		if floor.Resource == size.Replicas {
			gd.low, gd.Reasons = max(gd.low, min(floor.Amount, gd.high)), append(gd.Reasons, floor.Cause)
			gd.followsOverride = gd.followsOverride || gd.totalReplicas() < gd.low
			gd.expireAt(floor.End)
		}
	}
	// A pin to an exact number is an upper bound too.
	if f.exactPin(size.Replicas) != nil {
		gd.high, gd.followsOverride = gd.low, gd.totalReplicas() != gd.low
	}
	if pin := f.pins[size.Replicas]; pin != nil {
		gd.isPinned = gd.followsOverride && (!pin.AtLeast || gd.totalReplicas() < pin.Size.Replicas)
	}
	if gd.isPinned { // A pin overrules a mode that only the service's team has set.
		gd.Modes = f.modesInForce()
	}
}

// listGroups lists a group for each template, and then those that still exist although their template is gone.
func (gd *groupDraft) listGroups() {
	var others []string
	for name, group := range gd.history.Groups {
		if _, ok := gd.policy.Groups.Template(name); !ok && (group.Current.Replicas > 0 || group.Asleep) {
			others = append(others, name)
		}
	}
	slices.Sort(others)
	for _, template := range gd.policy.Groups.Templates {
		gd.Groups = append(gd.Groups, Group{Name: template.Name, StorageBytes: template.StorageBytes})
	}
	for _, name := range others {
		gd.Groups = append(gd.Groups, Group{Name: name})
	}
	for i := range gd.Groups {
		g := &gd.Groups[i]
		if h := gd.history.Groups[g.Name]; h != nil {
			g.ChangeTime = h.LastScaling()
			if h.Current.Replicas > 0 {
				g.Current = h.Current
			}
		}
		gd.recommend(g, g.Current.Replicas)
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

// recommend sets the recommended size of a group to a number of replicas of its template. If the template is gone, the replicas keep their
// CPU and memory.
func (gd *groupDraft) recommend(g *Group, replicas int64) {
	g.Recommended = g.Current
	if t, ok := gd.policy.Groups.Template(g.Name); ok {
		g.Recommended.CPUMillis = cmp.Or(t.CPUMillis, gd.Current.CPUMillis, g.Current.CPUMillis)
		g.Recommended.MemoryBytes = cmp.Or(t.MemoryBytes, gd.Current.MemoryBytes, g.Current.MemoryBytes)
	}
	g.Recommended.Replicas = replicas
	if replicas == 0 {
		g.Recommended = size.Size{}
	}
}

// askRule asks the policy's rule which group should change, and recommends that change. No group is scaled in while replicas keep crashing.
func (gd *groupDraft) askRule() GroupNeed {
	if gd.history.Asleep {
		for i := range gd.Groups {
			gd.recommend(&gd.Groups[i], 0)
		}
		gd.Reasons = append(gd.Reasons, Reason{reason.Asleep, "it has no replicas at the moment, so its groups get none"})
		return GroupNeed{}
	}
	need := GroupNeed{Unknown: true, Why: "its rule does not size groups"}
	if rule, ok := gd.policy.Rule.(GroupRule); ok {
		need = rule.NextGroupChange(gd.history, gd.policy.Groups)
	}
	gd.Steps = append(gd.Steps, Step{Name: "groups", Text: need.Why})
	if need.Unknown {
		gd.State, gd.Reasons = StateNoData, append(gd.Reasons, Reason{reason.NoData, need.Why})
	}
	if need.Missing != "" {
		gd.held = append(gd.held, Reason{reason.MissingData, "no scale-in: " + need.Missing})
	}
	if end := gd.crashingUntil(); !end.IsZero() && need.Replicas < gd.history.GroupReplicas(need.Group) {
		gd.hold(Reason{reason.ReplicasDown, "its replicas keep crashing, so no group is scaled in before " + Date(end)})
		gd.expireAt(end)
		return GroupNeed{}
	}
	if g := gd.group(need.Group); g != nil {
		gd.recommend(g, need.Replicas)
	}
	return need
}

// crashingUntil returns until when the base or any group counts as crashing, or the zero time. Replicas that crash use little, so
// their usage says nothing about the load.
func (gd *groupDraft) crashingUntil() time.Time {
	end := gd.history.crashingUntil()
	for _, group := range gd.history.Groups {
		end = later(end, group.crashingUntil())
	}
	return end
}

func (gd *groupDraft) group(name string) *Group {
	i := slices.IndexFunc(gd.Groups, func(g Group) bool { return g.Name == name })
	if i < 0 {
		return nil
	}
	return &gd.Groups[i]
}

// totalReplicas returns the recommended replicas of base and groups together.
func (gd *groupDraft) totalReplicas() int64 {
	total := gd.Current.Replicas
	for _, g := range gd.Groups {
		total += g.Recommended.Replicas
	}
	return total
}

// maxReplicas returns how many replicas a group may have. A group whose template is gone may not grow.
func (gd *groupDraft) maxReplicas(g *Group) int64 {
	if t, ok := gd.policy.Groups.Template(g.Name); ok {
		return cmp.Or(t.MaxReplicas, size.MaxReplicas)
	}
	return g.Current.Replicas
}

// applyBounds keeps each group within the maximum of its template, and the total within low and high. It then adds a reason for each group
// that still changes.
func (gd *groupDraft) applyBounds(need GroupNeed) {
	if gd.history.Asleep || gd.Current.Replicas == 0 {
		return
	}
	low, high := gd.low, gd.high
	var order []*Group
	for i := range gd.Groups {
		g := &gd.Groups[i]
		gd.recommend(g, min(g.Recommended.Replicas, gd.maxReplicas(g)))
		order = append(order, g)
	}
	// If the rule's change would break a bound, take that change back first. Otherwise another group would make up for it, and a replica
	// would merely move between groups.
	asked := gd.group(need.Group)
	if asked != nil {
		current, recommended := asked.Current.Replicas, asked.Recommended.Replicas
		others := gd.totalReplicas() - recommended
		// Both bounds include the current number, so they can only cancel the rule's change, and never reverse it.
		most, least := max(current, high-others), min(current, low-others, gd.maxReplicas(asked))
		gd.recommend(asked, max(min(recommended, most), least))
	}
	// Remove what is above the maximum from the last groups, and add what is missing to the minimum to the first ones.
	for _, g := range slices.Backward(order) {
		gd.recommend(g, max(0, g.Recommended.Replicas-max(0, gd.totalReplicas()-high)))
	}
	for _, g := range order {
		gd.recommend(g, min(gd.maxReplicas(g), g.Recommended.Replicas+max(0, low-gd.totalReplicas())))
	}

	for _, g := range order {
		current, recommended := g.Current.Replicas, g.Recommended.Replicas
		switch {
		case g.Recommended == g.Current:
		case g == asked && recommended > current && need.Replicas > current:
			gd.Reasons = append(gd.Reasons, Reason{reason.NeedsMoreReplicas, need.Why})
		case g == asked && recommended < current && need.Replicas < current:
			gd.Reasons = append(gd.Reasons, Reason{reason.NeedsLessReplicas, need.Why})
		default:
			gd.Reasons = append(gd.Reasons, Reason{reason.PolicySize, fmt.Sprintf("the policy gives the group %s %s", g.Name, describeGroup(g.Recommended))})
		}
	}
	if asked != nil && asked.Recommended.Replicas < need.Replicas {
		bound := fmt.Sprintf("%s in the group %s", Amount(size.Replicas, gd.maxReplicas(asked)), asked.Name)
		if asked.Recommended.Replicas < gd.maxReplicas(asked) {
			bound = Amount(size.Replicas, high) + " in all"
		}
		gd.State = StateLimited
		gd.Reasons = slices.Insert(gd.Reasons, 0, Reason{reason.PolicyMaximum, need.Why + ", and the policy allows at most " + bound})
	}
}

func describeGroup(s size.Size) string {
	if s.Replicas == 0 {
		return "no replicas"
	}
	return fmt.Sprintf("%s of %s and %s", Amount(size.Replicas, s.Replicas), Amount(size.CPU, s.CPUMillis), Amount(size.Memory, s.MemoryBytes))
}

// applyGuardrails sets the target of each group. It reuses the guardrails of ordinary services that need only a number of replicas, by
// checking each group as if it were a service.
func (gd *groupDraft) applyGuardrails() {
	for i := range gd.Groups {
		g := &gd.Groups[i]
		g.Target = g.Recommended
		if g.Recommended == g.Current {
			continue
		}
		d := &draft{facts: &facts{
			policy: &Policy{
				Modes: gd.Modes, ModeMessages: gd.policy.ModeMessages, LowerHours: gd.policy.LowerHours,
				Remarks: gd.policy.Remarks, Central: gd.policy.Central,
			},
			history: &History{Now: gd.history.Now, Autoscaler: gd.history.Autoscaler},
		}}
		// The guardrails look only at the direction of the change, so 1 to 2 stands for any scale-up, and 1 to 0 for any scale-down.
		d.Current.Replicas, d.Recommended.Replicas = 1, 2
		if g.Current.Exceeds(g.Recommended) {
			d.Recommended.Replicas = 0
		}
		guardrails := []guardrail{{holds: forbiddenByMode}, {holds: autoscaler}}
		// doubtfulPolicy holds a scale-down while the policy has a mistake. A pin is exempt from that, and any override from the waits.
		if !gd.isPinned {
			guardrails = slices.Insert(guardrails, 0, guardrail{holds: doubtfulPolicy})
		}
		if !gd.followsOverride {
			guardrails = append(guardrails, guardrail{delays: gd.waitForInterval}, guardrail{delays: outsideHours})
		}
		for _, guardrail := range guardrails {
			if why, end := guardrail.check(d, size.Replicas); why.Code != "" {
				gd.expireAt(end)
				gd.hold(why)
				g.Target = g.Current
			}
		}
		keepsRunning := g.Current.Replicas > 0 && g.Target.Replicas > 0
		isResized := g.Target.CPUMillis != g.Current.CPUMillis || g.Target.MemoryBytes != g.Current.MemoryBytes
		if keepsRunning && isResized && gd.Disruption == DisruptionNone {
			gd.hold(Reason{reason.NeedsRestart, fmt.Sprintf("the group %s keeps its size until it is created again, as the policy allows no restart", g.Name)})
			g.Target.CPUMillis, g.Target.MemoryBytes = g.Current.CPUMillis, g.Current.MemoryBytes
		}
	}
}

func (gd *groupDraft) hold(why Reason) {
	if !slices.Contains(gd.held, why) {
		gd.held = append(gd.held, why)
	}
}

// waitForInterval delays a change until Groups.Interval has passed since the last change of any group. With an interval for each group, the
// wait would be skipped whenever one group is full or empty and the rule moves on to the next.
func (gd *groupDraft) waitForInterval(d *draft, r size.Resource) (Reason, time.Time) {
	var last time.Time
	for _, h := range gd.history.Groups {
		last = later(last, h.LastScaling())
	}
	until := last.Add(byDirection(d, r, gd.policy.Groups.Interval))
	if last.IsZero() || !gd.history.Now.Before(until) {
		return Reason{}, time.Time{}
	}
	end := d.earliestChange(r, until)
	return Reason{reason.CoolDown, "its groups may change again on " + Date(end)}, end
}
