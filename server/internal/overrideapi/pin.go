package overrideapi

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	"google.golang.org/grpc/codes"

	"github.com/tidemark-project/tidemark/internal/model"
	tidemarkv1 "github.com/tidemark-project/tidemark/proto/tidemark/v1"
	"github.com/tidemark-project/tidemark/recommender"
	"github.com/tidemark-project/tidemark/recommender/size"
	"github.com/tidemark-project/tidemark/server/internal/api"
	"github.com/tidemark-project/tidemark/server/internal/override"
	"github.com/tidemark-project/tidemark/server/internal/scope"
	"github.com/tidemark-project/tidemark/server/internal/summary"
)

// A pin gives a service a size that a person has chosen, in place of the recommended one. A service is one container of a workload, with
// all its replicas. A pin below what the service is known to need is refused unless the request forces it.
//
// This file implements the API call Pin, and pinEach. The call Undo uses pinEach too: an undo is a pin of the size from before Tidemark's
// last change. Pins are stored as overrides, like holds, which stop all changes. The target of a service is the size that is to be applied.

// maxPinned is how many services one call may pin. The history of each has to be read from ClickHouse, and each pin is a row there.
const maxPinned = 10_000

// choice is the pin that a call has chosen for one service, with explanations for the caller.
type choice struct {
	pin     recommender.Pin // without a size, the service is left out
	remark  string          // is appended to the description of the pin's effect
	refused []string        // a sentence for each resource that is not pinned because the service needs its current amount
	left    []string        // a sentence for each resource that is not pinned for another reason
}

type chooseFunc func(service string, p *recommender.Policy, h *recommender.History) (choice, error)

// Pin pins the services that the request selects. For each resource, the request may give an amount, or ask for the present amount. If it
// names no resource at all, the present size is pinned.
func (s *Service) Pin(ctx context.Context, request *tidemarkv1.PinRequest) (*tidemarkv1.PinResponse, error) {
	asked := model.SizeFromAPI(request.GetSize())
	if err := checkSize(request.GetSize(), request.GetPresent()); err != nil {
		return nil, err
	}
	base, services, err := s.readTerms(ctx, request.GetTerms(), model.KindPin)
	if err != nil {
		return nil, err
	}
	// A request such as 4 cores for "shop/*" is meant for main containers. Leave out the sidecars, which are named like "shop/web:proxy",
	// unless the pattern has a colon and so asks for them.
	if asked != (size.Size{}) && !strings.Contains(base.Pattern, ":") {
		services = slices.DeleteFunc(services, func(one *summary.Summary) bool {
			_, isSidecar := one.Main()
			return isSidecar
		})
	}
	base.Forced = request.GetForce()
	options := pinOptions{isDryRun: request.GetTerms().GetDryRun(), whyNone: "has none of these requests, so there is no present size to pin: name one"}
	result, err := s.pinEach(ctx, base, services, options,
		func(_ string, p *recommender.Policy, h *recommender.History) (choice, error) {
			pin := recommender.Pin{Size: asked, AtLeast: request.GetAtLeast()}
			namesNone := asked == size.Size{} && len(request.GetPresent()) == 0
			for _, r := range size.Resources {
				isImplied := namesNone && isPinnedByDefault(p, h, r)
				if isImplied || slices.Contains(request.GetPresent(), model.ResourceKey(r)) {
					pin.Size.Set(r, presentAmount(h, r))
				}
			}
			// The present CPU request may include CPU that was added only temporarily, as for a surge of load. lasting is the request
			// without it, or 0 if there is none. Tell the caller if the pin keeps that extra CPU.
			lasting := recommender.Decide(p, h).Lasting.Current.RequestMillis
			keepsTemporaryCPU := lasting > 0 && lasting < pin.Size.CPUMillis
			if keepsTemporaryCPU && asked.CPUMillis == 0 {
				return choice{pin: pin, remark: "the pin keeps temporary CPU too, as only " + recommender.Amount(size.CPU, lasting) + " would have lasted"}, nil
			}
			return choice{pin: pin}, nil
		})
	return &tidemarkv1.PinResponse{Result: result}, err
}

func checkSize(asked *tidemarkv1.Size, present []string) error {
	s := model.SizeFromAPI(asked)
	most := size.Size{CPUMillis: size.MaxCPUMillis, MemoryBytes: size.MaxMemoryBytes, Replicas: size.MaxReplicas}
	for _, r := range size.Resources {
		field := "size." + [...]string{size.CPU: "cpu_millis", size.Memory: "memory_bytes", size.Replicas: "replicas"}[r]
		switch amount := s.Get(r); {
		case amount < 0 || amount > most.Get(r):
			return api.FieldError(field, fmt.Sprintf("%d is out of range: write a number from 1 to %d", amount, most.Get(r)))
		case amount == 0: // The request gives no amount for this resource.
		case r == size.Memory && amount < model.MinMemoryBytes:
			return api.FieldError(field, fmt.Sprintf("%d is less than 1Mi: write bytes, such as 17179869184 for 16Gi", amount))
		case slices.Contains(present, model.ResourceKey(r)):
			return api.FieldError(field, "is also named in present: leave one of them out")
		}
	}
	return nil
}

// isPinnedByDefault reports whether a request that names no resource pins r. Those are the resources that Tidemark would change. A policy
// with groups scales a service only by adding sets of replicas, so only the replicas are pinned there.
func isPinnedByDefault(p *recommender.Policy, h *recommender.History, r size.Resource) bool {
	hasGroups := len(p.Groups.Templates) > 0
	if r != size.Replicas {
		return !hasGroups
	}
	return hasGroups || recommender.Decide(p, h).SizesReplicas
}

// presentAmount returns how much of a resource a service has now. The replicas include those of its groups, the sets of replicas that a
// policy can add, because the policy's minimum and maximum count those too.
func presentAmount(h *recommender.History, r size.Resource) int64 {
	amount := h.Current.Get(r)
	for name := range h.Groups {
		if r == size.Replicas {
			amount += h.GroupReplicas(name)
		}
	}
	return amount
}

func names(services []*summary.Summary) []string {
	all := make([]string, len(services))
	for i, one := range services {
		all[i] = one.Service
	}
	return all
}

type pinOptions struct {
	isDryRun bool
	whyNone  string // ends the error if no service gets a size
}

// pinEach makes a pin for each service to which choose gives a size. The pins take their other fields, such as author and end, from base.
// base.Forced says whether a pin may be below what its service is known to need.
//
//  1. The closure add runs for each service. It chooses the pin, checks it against the service's needs, and previews its effect. Nothing is
//     stored yet.
//  2. The call fails if no service has got a pin. It also fails if any pin was refused, except for an undo.
//  3. commit stores all pins together, unless this is a dry run.
//
// For example, "shop/*" matches 20 services, and one of them needs more memory than it would get. Pin then pins none of them. Undo pins the
// other 19, and warns about that one.
func (s *Service) pinEach(
	ctx context.Context, base model.Override, services []*summary.Summary, options pinOptions, choose chooseFunc,
) (*tidemarkv1.OverrideResult, error) {
	if len(services) > maxPinned {
		return nil, api.FieldError("services", fmt.Sprintf("%q matches %d services: pin at most %d at once, or use a hold", base.Pattern, len(services), maxPinned))
	}
	result := &tidemarkv1.OverrideResult{Warnings: s.agentWarnings(scope.FromContext(ctx))}
	var pins []*model.Override
	var refusals, left []string
	isBounded := false                 // whether the policy's minimum or maximum keeps any service from its pin
	changesTarget := map[string]bool{} // by service: whether its new pin changes its published target
	add := func(service string, p *recommender.Policy, h *model.History) error {
		chosen, err := choose(service, p, &h.History)
		refusals, left = append(refusals, chosen.refused...), append(left, chosen.left...)
		pin := chosen.pin
		if err != nil || pin.Size == (size.Size{}) {
			return err
		}
		// Both results are sentences. needs say what the service would lack with the pin, and are grounds to refuse it. doubts are only
		// warnings.
		needs, doubts := pin.Objections(p, &h.History)
		// Only the call Pin is refused here. Undo has already removed from its pin the resources that the service needs.
		if len(needs) > 0 && !base.Forced && base.Kind == model.KindPin {
			refusals = append(refusals, fmt.Sprintf("%s is not pinned to %s: %s", service, model.DescribeAmounts(pin.Size), strings.Join(needs, "; ")))
			return nil
		}
		o := base
		o.ID, o.Service, o.Size, o.Limits, o.AtLeast = newID(), service, pin.Size, pin.Limits, pin.AtLeast
		// Record a pin as forced only if the force matters: it is below a known need, or it begins later, when the needs are unknown.
		beginsLater := o.Start.After(o.Created.Time)
		mayBeBelowNeed := len(needs) > 0 || beginsLater
		o.Forced = base.Forced && mayBeBelowNeed
		o.Limits.Known = o.Limits != size.Limits{}
		pins = append(pins, &o)
		effect, err := s.pinEffect(o, h)
		if err != nil {
			return err
		}
		if chosen.remark != "" {
			effect.Summary += "; " + chosen.remark
		}
		effect.Obstacles = slices.Concat(effect.GetObstacles(), needs, doubts)
		// Central is the policy without the settings of the workload's team, which do not limit a pin. It is nil if there are none.
		isBounded = isBounded || isCutByBounds(cmp.Or(p.Central, p), pin, model.SizeFromAPI(effect.GetTarget()))
		// If the same pin exists already, the new one is usually dropped as a retry. Note whether it would change the target all the same.
		changesTarget[service] = !beginsLater && s.movesTarget(&o, effect)
		addEffect(result, effect)
		return nil
	}
	if err := s.withClickHouse(ctx, func() error { return s.worker.Inspect(ctx, names(services), add) }); err != nil {
		return nil, err
	}
	// An undo of many services skips the refused ones and goes on. In a large fleet, nearly every hour has a scale-up that was needed, and
	// that must not keep the other changes from being undone.
	goesOnWithout := base.Kind == model.KindUndo && len(pins) > 0
	switch {
	case len(refusals) > 0 && !goesOnWithout:
		return nil, belowNeed(refusals)
	case len(pins) == 0:
		return nil, api.Error(codes.FailedPrecondition, tidemarkv1.ErrorReason_ERROR_REASON_NOTHING_TO_DO,
			cmp.Or(base.Service, fmt.Sprintf("each service of %q", base.Pattern))+" "+options.whyNone)
	}
	warnings := nameFirst(refusals)
	result.NeedsForce = len(refusals) > 0
	if isBounded {
		warnings = append(warnings, "A pin does not overrule the policy's min and max. If those are wrong, correct the policy, and the pinned size follows.")
	}
	result.Warnings = slices.Concat(warnings, nameFirst(left), result.GetWarnings())
	result.TotalServices = int32(len(pins))
	return result, s.commit(ctx, options.isDryRun, result, func(set *override.Set, overrides *callOverrides) error {
		for _, pin := range pins {
			redated := redateFuturePins(set, pin)
			if len(redated) > 0 {
				set, overrides.stored = set.With(redated), append(overrides.stored, redated...)
			}
			if err := overrides.add(set, pin, changesTarget); err != nil {
				return err
			}
		}
		return nil
	})
}

// movesTarget reports whether a pin changes the published target of one of the resources that it pins.
func (s *Service) movesTarget(pin *model.Override, effect *tidemarkv1.OverrideEffect) bool {
	latest, _ := s.worker.State.Get(pin.Service)
	before, after := model.SizeFromAPI(latest.GetTarget()), model.SizeFromAPI(effect.GetTarget())
	return slices.ContainsFunc(size.Resources[:], func(r size.Resource) bool { return pin.Size.Get(r) > 0 && before.Get(r) != after.Get(r) })
}

// isCutByBounds reports whether the policy's minimum or maximum keeps a target from a pin.
func isCutByBounds(p *recommender.Policy, pin recommender.Pin, target size.Size) bool {
	return slices.ContainsFunc(size.Resources[:], func(r size.Resource) bool {
		switch amount := pin.Size.Get(r); {
		case amount == 0, amount == target.Get(r):
			return false
		case amount > target.Get(r):
			return p.Max.Get(r) > 0 && amount > p.Max.Get(r)
		default:
			return !pin.AtLeast && amount < p.Min.Get(r)
		}
	})
}

// redateFuturePins makes sure that a new pin wins over existing ones, even if a server's clock was wrong.
//
// Of several pins for a resource, the one with the latest start decides. A server whose clock was ahead may have stored a pin that is in
// force already, but has a start in the future. That pin would win over the new one. The function returns copies of such pins that start
// just before the new pin was created, in their old order.
func redateFuturePins(set *override.Set, pin *model.Override) (redated []*model.Override) {
	now := pin.Created.Time
	for _, other := range slices.Backward(set.Of(pin.Service, pin.Service)) {
		if competes(pin, other) && other.IsInForce(now) && other.Start.After(now) {
			earlier := *other
			earlier.Start = now.Add(-time.Duration(len(redated)+1) * time.Millisecond)
			earlier.Created.Time = earlier.Start
			redated = append(redated, &earlier)
		}
	}
	return redated
}

// competes reports whether two overrides pin a common resource.
func competes(a, b *model.Override) bool {
	return slices.ContainsFunc(size.Resources[:], func(r size.Resource) bool { return a.Size.Get(r) > 0 && b.Size.Get(r) > 0 })
}

// nameFirst returns the first few of some sentences, and counts the others.
func nameFirst(sentences []string) (warnings []string) {
	const maxNamed = 10
	for _, sentence := range sentences[:min(len(sentences), maxNamed)] {
		warnings = append(warnings, fmt.Sprintf("%.1500s.", sentence))
	}
	if more := len(sentences) - maxNamed; more > 0 {
		warnings = append(warnings, fmt.Sprintf("The same goes for %d more.", more))
	}
	return warnings
}

func belowNeed(refusals []string) error {
	message := fmt.Sprintf("%.1500s. ", refusals[0])
	if len(refusals) > 1 {
		message += fmt.Sprintf("The same goes for %d more, and nothing has changed. ", len(refusals)-1)
	}
	return api.Error(codes.FailedPrecondition, tidemarkv1.ErrorReason_ERROR_REASON_BELOW_NEED, message+"To do it anyway, add --force")
}
