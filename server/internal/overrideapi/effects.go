package overrideapi

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	"github.com/tidemark-project/tidemark/internal/model"
	"github.com/tidemark-project/tidemark/internal/model/evaluation"
	tidemarkv1 "github.com/tidemark-project/tidemark/proto/tidemark/v1"
	"github.com/tidemark-project/tidemark/recommender"
	"github.com/tidemark-project/tidemark/recommender/labelname"
	"github.com/tidemark-project/tidemark/recommender/reason"
	"github.com/tidemark-project/tidemark/recommender/size"
	"github.com/tidemark-project/tidemark/server/internal/override"
	"github.com/tidemark-project/tidemark/server/internal/scope"
	"github.com/tidemark-project/tidemark/server/internal/summary"
)

// This file describes the effects of a request to the person who makes it. The request is a hold, which stops all changes of some services,
// a pin, which gives them a chosen size, or a release, which ends a hold or pin. A service is one container of a workload, with all its
// replicas.
//
// An effect describes one service. It says how the target changes, which is the size that the agent (the program that resizes the pods) is
// asked to apply. It also lists obstacles, which are sentences such as "no agent serves it". Each kind of request has its own function:
//
//   - addHoldEffects reads the published recommendations. A hold cancels the changes that are pending there.
//   - pinEffect computes a recommendation as if the pin existed, and compares its target with the pin. For example, a pin of 8 cores under
//     a policy with a maximum of 4 gets the target 4, and an obstacle that says why.
//   - releaseEffect computes a recommendation as if the released overrides had ended.
//
// A recommendation is explained by reasons, each with a code and a message. Many obstacles are such messages.

// addEffect counts an effect, and adds it to the result's list of at most maxListed. Effects that change a size come first, so in a full
// list they displace those that change nothing.
func addEffect(result *tidemarkv1.OverrideResult, effect *tidemarkv1.OverrideEffect) {
	place := len(result.GetEffects())
	if effect.GetChanges() {
		place = min(place, int(result.GetChangedServices()))
		result.ChangedServices++
	} else {
		result.UnchangedServices++
	}
	effects := slices.Insert(result.GetEffects(), place, effect)
	result.Effects = effects[:min(len(effects), maxListed)]
}

// addHoldEffects lists the pending changes that a hold cancels, the largest first.
func addHoldEffects(result *tidemarkv1.OverrideResult, services []*summary.Summary) {
	services = slices.Clone(services)
	slices.SortStableFunc(services, func(a, b *summary.Summary) int { return cmp.Compare(b.Change, a.Change) })
	for _, one := range services {
		r, err := one.Recommendation()
		if err != nil {
			continue
		}
		effect := &tidemarkv1.OverrideEffect{Service: one.Service, Current: r.GetCurrent(), Target: r.GetCurrent(), Summary: "no change was pending"}
		if change := describeChange(r); change != "" {
			effect.Summary, effect.Changes = "this change is withdrawn: "+change, true
		}
		addEffect(result, effect)
	}
}

// describeChange says how the target differs from the current size, or returns "". The replicas include those of the service's groups,
// which are further sets of replicas with sizes of their own.
func describeChange(r *tidemarkv1.Recommendation) string {
	current, target := model.SizeWithGroups(r), model.TargetWithGroups(r)
	return model.DescribeChange(current, target, model.LimitsFromAPI(r.GetCurrentLimits()), model.LimitsFromAPI(r.GetTargetLimits()))
}

func newEffect(r *tidemarkv1.Recommendation) *tidemarkv1.OverrideEffect {
	effect := &tidemarkv1.OverrideEffect{Service: r.GetService(), Current: r.GetCurrent(), Target: r.GetTarget(), Summary: "its size stays"}
	if change := describeChange(r); change != "" {
		effect.Summary, effect.Changes = "the target changes "+change, true
	}
	return effect
}

// pinEffect says what a pin would do if it began now, by previewing the service's recommendation with that pin.
func (s *Service) pinEffect(pin model.Override, h *model.History) (*tidemarkv1.OverrideEffect, error) {
	main, _ := model.MainService(pin.Service, h.Workload) // the service of the pod's main container, whose holds also cover a sidecar
	pin.Start, pin.Created.Time = h.Now, h.Now
	set := s.store.Set()
	// The pin that began last decides, so existing pins that a wrong clock has dated in the future are moved before this one.
	overrides := slices.Concat(set.Of(pin.Service, main), redateFuturePins(set, &pin), []*model.Override{&pin})
	r, err := s.worker.PreviewWith(pin.Service, h, override.NewSet(overrides))
	if err != nil {
		return nil, err
	}
	effect := newEffect(r)
	current, target := model.SizeWithGroups(r), model.TargetWithGroups(r)
	var missed size.Size // the pinned amounts that the target does not meet
	for _, resource := range size.Resources {
		amount, targetAmount := pin.Size.Get(resource), target.Get(resource)
		isExact := amount > 0 && !pin.AtLeast
		isTooMuch := isExact && targetAmount > amount
		if targetAmount < amount || isTooMuch {
			missed.Set(resource, amount)
		}
	}
	// Collect the obstacles. If the team that owns the workload has opted out of Tidemark, no other obstacle matters.
	if origin, hasOptedOut := labelname.FindOptOut(h.Labels); hasOptedOut {
		effect.Obstacles = append(effect.Obstacles, fmt.Sprintf("its team has opted out, so Tidemark's agents apply no pin: remove %s, or resize it by hand",
			origin.Describe(labelname.OwnPrefix+labelname.OptOut)))
		return effect, nil
	}
	if missed != (size.Size{}) {
		effect.Obstacles = append(effect.Obstacles, fmt.Sprintf("it does not get %s: %s", model.DescribeAmounts(missed), whyNotPinned(r)))
	}
	if overruled := findOverruled(evaluation.PolicyFor(s.worker.Policies(), pin.Service, h.Workload, h.Labels), pin.Size, r); len(overruled) > 0 {
		effect.Obstacles = append(effect.Obstacles, "while it lasts, the pin overrules what the service's team has set: "+strings.Join(overruled, ", "))
	}
	if model.HasReason(r, reason.NoAgent) {
		effect.Obstacles = append(effect.Obstacles, "no agent serves it")
	}
	if current.CPUMillis == target.CPUMillis && current.MemoryBytes == target.MemoryBytes {
		return effect, nil // The remaining obstacles apply only to a resize of pods.
	}
	if r.GetDisruption() == tidemarkv1.Disruption_DISRUPTION_NONE {
		effect.Obstacles = append(effect.Obstacles, "its policy allows no restart, so only replicas that can be resized in place get the size")
	}
	if r.GetNeedsRestart() {
		effect.Obstacles = append(effect.Obstacles, "its replicas have to restart for less memory")
	}
	if latest, _ := s.worker.State.Get(pin.Service); model.IsObjection(latest.GetScalingReport()) {
		effect.Obstacles = append(effect.Obstacles, "an agent could not apply an earlier target: "+latest.GetScalingReport().GetMessage())
	}
	return effect, nil
}

// findOverruled describes the settings of a team that the pin overrules, so that the caller can be warned.
//
// The team that owns a workload can tighten the central policy with settings of its own, such as a maximum. p includes those settings, and
// p.Central is the policy without them. Only the central policy limits a pin. So if the target of r violates p, the pin has overruled the
// team.
func findOverruled(p *recommender.Policy, pinned size.Size, r *tidemarkv1.Recommendation) (settings []string) {
	if p.Central == nil {
		return nil // The team has set nothing.
	}
	current, target := model.SizeWithGroups(r), model.TargetWithGroups(r)
	for _, resource := range size.Resources {
		from, to := current.Get(resource), target.Get(resource)
		if pinned.Get(resource) == 0 || to == from {
			continue
		}
		if least := p.Min.Get(resource); to < least {
			settings = append(settings, "a minimum of "+recommender.Amount(resource, least))
		}
		// A soft maximum is only a default, and not a setting of the team.
		if most := p.Max.Get(resource); most > 0 && to > most && !p.SoftMax[resource] {
			settings = append(settings, "a maximum of "+recommender.Amount(resource, most))
		}
		mode := p.Modes.Of(resource)
		isAllowed := mode == recommender.ModeEnforce || (mode == recommender.ModeUpOnly && to > from)
		if !isAllowed {
			settings = append(settings, fmt.Sprintf("the mode %s for %s", mode, resource))
		}
	}
	if p.Disruption == recommender.DisruptionNone && r.GetDisruption() > tidemarkv1.Disruption_DISRUPTION_NONE {
		settings = append(settings, "that no replica may restart")
	}
	return settings
}

// mayOverrulePin reports whether a reason in a recommendation can explain why its target differs from a pin.
func mayOverrulePin(why *tidemarkv1.Reason) bool {
	switch code := why.GetCode(); code {
	case reason.PolicyMaximum, reason.MinHours, reason.IsGroup:
		return true
	case reason.TeamSettingInvalid:
		return false // It holds back other changes, but a team's settings never limit a pin.
	default:
		// The change has to wait, or the service has run out of memory and may need more than the pin gives.
		return reason.IsWait(code) || reason.IsOutOfMemory(code)
	}
}

// whyNotPinned returns the reasons that keep a service from its pin.
func whyNotPinned(r *tidemarkv1.Recommendation) string {
	var messages []string
	for _, why := range r.GetReasons() {
		if mayOverrulePin(why) {
			messages = append(messages, why.GetMessage())
		}
	}
	switch {
	case len(messages) > 0:
		return strings.Join(messages, "; ")
	case len(r.GetGroups()) > 0:
		return "its policy has groups, so only those change, within their templates"
	case r.GetCurrent().GetReplicas() == 0:
		return "it has no replicas at the moment, and gets none"
	default:
		return "the nearest size that its policy allows is " + model.DescribeAmounts(model.SizeFromAPI(r.GetRecommended()))
	}
}

// releaseEffect says how the target of a service changes after a release. left is the set of overrides as it will be afterwards.
func (s *Service) releaseEffect(service string, h *model.History, left *override.Set) (*tidemarkv1.OverrideEffect, error) {
	r, err := s.worker.PreviewWith(service, h, left)
	if err != nil {
		return nil, err
	}
	effect := newEffect(r)
	for _, why := range r.GetReasons() {
		if code := why.GetCode(); reason.IsWait(code) || code == reason.Pinned || code == reason.TeamMinimum {
			effect.Obstacles = append(effect.Obstacles, why.GetMessage())
		}
	}
	return effect, nil
}

// agentWarnings returns a warning if no agent is running that could apply a pin, and otherwise the first problems that agents report.
//
// The server's components are the agents, and the sources that report usage. The caller's token may be limited to some tenants, usually
// namespaces. An agent that serves all tenants then counts as running, but its problems are not shown to that caller.
func (s *Service) agentWarnings(tenants *scope.Scope) (warnings []string) {
	const maxWarnings = 5
	isRunning := false
	for _, c := range s.components.List() {
		name, isVisible := tenants.Reveal(c.GetName())
		_, owner := scope.Split(c.GetName()) // the tenants of the component's token; "" for all
		switch {
		case model.IsSource(c), !model.IsAlive(c), c.GetStopped():
			continue
		case !isVisible && owner != "": // It works for another tenant.
			continue
		}
		isRunning = true
		for _, problem := range slices.Concat(c.GetProblems(), c.GetWarnings()) {
			if isVisible && len(warnings) < maxWarnings {
				warnings = append(warnings, name+": "+problem)
			}
		}
	}
	if !isRunning {
		return []string{"No agent is running, so a size changes only if an export or a program of yours applies the target."}
	}
	return warnings
}
