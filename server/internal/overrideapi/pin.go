package overrideapi

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strings"

	"google.golang.org/grpc/codes"

	"github.com/tidemark-project/tidemark/internal/model"
	tidemarkv1 "github.com/tidemark-project/tidemark/proto/tidemark/v1"
	"github.com/tidemark-project/tidemark/recommender"
	"github.com/tidemark-project/tidemark/recommender/size"
	"github.com/tidemark-project/tidemark/server/api"
	"github.com/tidemark-project/tidemark/server/internal/override"
	"github.com/tidemark-project/tidemark/server/internal/scope"
	"github.com/tidemark-project/tidemark/server/state"
)

// maxPinned is how many services one call may pin. Each is read, and gets a row.
const maxPinned = 10_000

// sizeFunc returns the pin of one service, and a remark on it. A pin without a size leaves the service out.
type sizeFunc func(service string, p *recommender.Policy, h *recommender.History) (pin recommender.Pin, remark string, err error)

// Pin gives services a size.
func (s *Service) Pin(ctx context.Context, request *tidemarkv1.PinRequest) (*tidemarkv1.PinResponse, error) {
	asked := model.SizeFromAPI(request.GetSize())
	if err := checkSize(request.GetSize(), request.GetPresent()); err != nil {
		return nil, err
	}
	base, services, err := s.readTerms(ctx, request.GetTerms(), model.KindPin)
	if err != nil {
		return nil, err
	}
	base.Forced = request.GetForce()
	result, err := s.pinEach(ctx, base, services, request.GetTerms().GetDryRun(), "has none of these requests, so there is no present size to pin: name one",
		func(_ string, p *recommender.Policy, h *recommender.History) (recommender.Pin, string, error) {
			pin := recommender.Pin{Size: asked, AtLeast: request.GetAtLeast()}
			namesNone := asked == size.Size{} && len(request.GetPresent()) == 0
			for _, r := range size.Resources {
				if slices.Contains(request.GetPresent(), model.ResourceKey(r)) || namesNone && isPinnedByDefault(p, h, r) {
					pin.Size.Set(r, presentAmount(h, r))
				}
			}
			if lasting := recommender.Decide(p, h).Lasting.Current.RequestMillis; asked.CPUMillis == 0 && lasting > 0 && lasting < pin.Size.CPUMillis {
				return pin, "the pin keeps temporary CPU too, as only " + recommender.Amount(size.CPU, lasting) + " would have lasted", nil
			}
			return pin, "", nil
		})
	return &tidemarkv1.PinResponse{Result: result}, err
}

func checkSize(asked *tidemarkv1.Size, present []string) error {
	s := size.Size{CPUMillis: int64(asked.GetCpuMillis()), MemoryBytes: asked.GetMemoryBytes(), Replicas: int64(asked.GetReplicas())}
	most := size.Size{CPUMillis: size.MaxCPUMillis, MemoryBytes: size.MaxMemoryBytes, Replicas: size.MaxReplicas}
	for _, r := range size.Resources {
		field := "size." + [...]string{size.CPU: "cpu_millis", size.Memory: "memory_bytes", size.Replicas: "replicas"}[r]
		switch amount := s.Get(r); {
		case amount < 0 || amount > most.Get(r):
			return api.FieldError(field, fmt.Sprintf("%d is out of range: write a number from 1 to %d", amount, most.Get(r)))
		case r == size.Memory && amount > 0 && amount < model.MinMemoryBytes:
			return api.FieldError(field, fmt.Sprintf("%d is less than 1Mi: write bytes, such as 17179869184 for 16Gi", amount))
		case amount > 0 && slices.Contains(present, model.ResourceKey(r)):
			return api.FieldError(field, "is also named in present: leave one of them out")
		}
	}
	return nil
}

// isPinnedByDefault reports whether a pin that names no resource is for this one.
func isPinnedByDefault(p *recommender.Policy, h *recommender.History, r size.Resource) bool {
	hasGroups := len(p.Groups.Templates) > 0
	if r != size.Replicas {
		return !hasGroups
	}
	return hasGroups || recommender.Decide(p, h).SizesReplicas
}

// presentAmount counts the replicas of groups too, as the policy's bounds do.
func presentAmount(h *recommender.History, r size.Resource) int64 {
	amount := h.Current.Get(r)
	for name := range h.Groups {
		if r == size.Replicas {
			amount += h.GroupReplicas(name)
		}
	}
	return amount
}

// Undo pins the size from before Tidemark's last lasting change.
func (s *Service) Undo(ctx context.Context, request *tidemarkv1.UndoRequest) (*tidemarkv1.UndoResponse, error) {
	base, services, err := s.readTerms(ctx, request.GetTerms(), model.KindUndo)
	if err != nil {
		return nil, err
	}
	base.Forced = request.GetForce()
	// The targets are read for one batch after the other, in the order in which the services come.
	var (
		targets map[string][]recommender.PastTarget
		unread  = names(services)
	)
	readTargets := func(service string) (err error) {
		i, isUnread := slices.BinarySearch(unread, service)
		if isUnread {
			end := min(len(unread), i+100)
			targets, err = s.tables.PastTargets(ctx, unread[i:end])
			unread = unread[end:]
		}
		return err
	}
	result, err := s.pinEach(ctx, base, services, request.GetTerms().GetDryRun(), "has had no lasting change by Tidemark in the last 90 days, or was resized since: pin a size instead",
		func(service string, p *recommender.Policy, h *recommender.History) (recommender.Pin, string, error) {
			if err := readTargets(service); err != nil {
				return recommender.Pin{}, "", err
			}
			pin, changed := recommender.Undo(p, h, targets[service])
			return pin, "that takes back the change of " + recommender.Date(changed), nil
		})
	return &tidemarkv1.UndoResponse{Result: result}, err
}

func names(services []*state.Summary) []string {
	all := make([]string, len(services))
	for i, one := range services {
		all[i] = one.Service
	}
	return all
}

// pinEach makes a pin like base for each service to which sizeOf gives a size. If that is none, the error ends with whyNone.
// Base.Forced says whether a pin may be below what its service is known to need.
func (s *Service) pinEach(
	ctx context.Context, base model.Override, services []*state.Summary, isDryRun bool, whyNone string, sizeOf sizeFunc,
) (*tidemarkv1.OverrideResult, error) {
	if len(services) > maxPinned {
		return nil, api.FieldError("services", fmt.Sprintf("%q matches %d services: pin at most %d at once, or use a hold", base.Pattern, len(services), maxPinned))
	}
	result := &tidemarkv1.OverrideResult{Warnings: s.agentWarnings(scope.FromContext(ctx))}
	var pins []*model.Override
	var refusals []string
	add := func(service string, p *recommender.Policy, h *model.History) error {
		pin, remark, err := sizeOf(service, p, &h.History)
		if err != nil || pin.Size == (size.Size{}) {
			return err
		}
		needs, doubts := pin.Objections(p, &h.History)
		if len(needs) > 0 && !base.Forced {
			refusals = append(refusals, fmt.Sprintf("%s is not pinned to %s: %s", service, model.DescribeAmounts(pin.Size), strings.Join(needs, "; ")))
			return nil
		}
		o := base
		o.ID, o.Service, o.Size, o.Limits, o.AtLeast, o.Forced = newID(), service, pin.Size, pin.Limits, pin.AtLeast, len(needs) > 0
		o.Limits.Known = o.Limits != size.Limits{}
		pins = append(pins, &o)
		if len(result.GetEffects()) == maxListed {
			return nil
		}
		effect, err := s.pinEffect(o, h)
		if err != nil {
			return err
		}
		if remark != "" {
			effect.Summary += "; " + remark
		}
		effect.Obstacles = slices.Concat(effect.GetObstacles(), needs, doubts)
		result.Effects = append(result.Effects, effect)
		return nil
	}
	if err := s.withClickHouse(ctx, func() error { return s.worker.Inspect(ctx, names(services), add) }); err != nil {
		return nil, err
	}
	switch {
	case len(refusals) > 0:
		return nil, belowNeed(refusals)
	case len(pins) == 0:
		return nil, api.Error(codes.FailedPrecondition, tidemarkv1.ErrorReason_ERROR_REASON_NOTHING_TO_DO,
			cmp.Or(base.Service, fmt.Sprintf("each service of %q", base.Pattern))+" "+whyNone)
	}
	result.TotalServices = int32(len(pins))
	return result, s.commit(ctx, isDryRun, result, func(set *override.Set) ([]*model.Override, error) {
		for _, pin := range pins {
			if err := checkRoom(set, pin); err != nil {
				return nil, err
			}
		}
		return pins, nil
	})
}

func belowNeed(refusals []string) error {
	message := fmt.Sprintf("%.1500s. ", refusals[0])
	if len(refusals) > 1 {
		message += fmt.Sprintf("The same goes for %d more, and nothing has changed. ", len(refusals)-1)
	}
	return api.Error(codes.FailedPrecondition, tidemarkv1.ErrorReason_ERROR_REASON_BELOW_NEED, message+"To do it anyway, add --force")
}
