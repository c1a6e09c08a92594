package overrideapi

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/protobuf/types/known/timestamppb"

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
	options := pinOptions{isDryRun: request.GetTerms().GetDryRun(), whyNone: "has none of these requests, so there is no present size to pin: name one"}
	result, err := s.pinEach(ctx, base, services, options,
		func(_ string, p *recommender.Policy, h *recommender.History) (recommender.Pin, string, error) {
			pin := recommender.Pin{Size: asked, AtLeast: request.GetAtLeast()}
			namesNone := asked == size.Size{} && len(request.GetPresent()) == 0
			for _, r := range size.Resources {
				isImplied := namesNone && isPinnedByDefault(p, h, r)
				if isImplied || slices.Contains(request.GetPresent(), model.ResourceKey(r)) {
					pin.Size.Set(r, presentAmount(h, r))
				}
			}
			lasting := recommender.Decide(p, h).Lasting.Current.RequestMillis
			keepsTemporaryCPU := lasting > 0 && lasting < pin.Size.CPUMillis
			if keepsTemporaryCPU && asked.CPUMillis == 0 {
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
		case amount == 0:
		case r == size.Memory && amount < model.MinMemoryBytes:
			return api.FieldError(field, fmt.Sprintf("%d is less than 1Mi: write bytes, such as 17179869184 for 16Gi", amount))
		case slices.Contains(present, model.ResourceKey(r)):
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

// Undo pins the size from before Tidemark's last lasting change, or before all its changes since a time.
func (s *Service) Undo(ctx context.Context, request *tidemarkv1.UndoRequest) (*tidemarkv1.UndoResponse, error) {
	base, services, err := s.readTerms(ctx, request.GetTerms(), model.KindUndo)
	if err != nil {
		return nil, err
	}
	base.Forced = request.GetForce()
	since, err := readSince(request.GetSinceTime(), base.Created.Time)
	if err != nil {
		return nil, err
	}
	period, remark := "in the last 90 days", "that takes back the change of "
	if !since.IsZero() {
		period, remark = "since "+recommender.Date(since), "that takes back the changes up to "
	}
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
	options := pinOptions{
		isDryRun: request.GetTerms().GetDryRun(),
		whyNone:  "has had no lasting change by Tidemark " + period + ", or was resized or pinned since: pin a size instead",
		// Nearly every hour has a raise that was needed, and that must not keep the rest from being taken back.
		skipsRefused: !since.IsZero(),
	}
	result, err := s.pinEach(ctx, base, services, options,
		func(service string, p *recommender.Policy, h *recommender.History) (recommender.Pin, string, error) {
			if err := readTargets(service); err != nil {
				return recommender.Pin{}, "", err
			}
			pin, changed := recommender.UndoSince(p, h, targets[service], since)
			return pin, remark + recommender.Date(changed), nil
		})
	return &tidemarkv1.UndoResponse{Result: result, SinceTime: request.GetSinceTime()}, err
}

// readSince returns how far back an undo goes, or the zero time. Older changes are condensed, so not each of them could be taken back.
func readSince(asked *timestamppb.Timestamp, now time.Time) (time.Time, error) {
	const clockSkew = time.Minute
	switch since := asked.AsTime(); {
	case asked == nil:
		return time.Time{}, nil
	case since.After(now):
		return since, api.FieldError("since_time", describeTime(since)+" is in the future: write an earlier time")
	case now.Sub(since) > recommender.Window+clockSkew:
		return since, api.FieldError("since_time", describeTime(since)+" is more than 8 days ago: write a later time, or pin a size")
	default:
		return since, nil
	}
}

func names(services []*state.Summary) []string {
	all := make([]string, len(services))
	for i, one := range services {
		all[i] = one.Service
	}
	return all
}

type pinOptions struct {
	isDryRun     bool
	whyNone      string // ends the error if no service gets a size
	skipsRefused bool   // a service that needs more than its pin is left out, and does not fail the call
}

// pinEach makes a pin like base for each service to which sizeOf gives a size.
// Base.Forced says whether a pin may be below what its service is known to need.
func (s *Service) pinEach(
	ctx context.Context, base model.Override, services []*state.Summary, options pinOptions, sizeOf sizeFunc,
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
		o.ID, o.Service, o.Size, o.Limits, o.AtLeast = newID(), service, pin.Size, pin.Limits, pin.AtLeast
		beginsLater := o.Start.After(o.Created.Time) // Nobody knows yet what will speak against it then.
		mayMeetNeeds := len(needs) > 0 || beginsLater
		o.Forced = base.Forced && mayMeetNeeds
		o.Limits.Known = o.Limits != size.Limits{}
		pins = append(pins, &o)
		effect, err := s.pinEffect(o, h)
		if err != nil {
			return err
		}
		if remark != "" {
			effect.Summary += "; " + remark
		}
		effect.Obstacles = slices.Concat(effect.GetObstacles(), needs, doubts)
		addEffect(result, effect)
		return nil
	}
	if err := s.withClickHouse(ctx, func() error { return s.worker.Inspect(ctx, names(services), add) }); err != nil {
		return nil, err
	}
	goesOnWithout := options.skipsRefused && len(pins) > 0
	switch {
	case len(refusals) > 0 && goesOnWithout:
		result.Warnings = append(describeSkipped(refusals), result.GetWarnings()...)
	case len(refusals) > 0:
		return nil, belowNeed(refusals)
	case len(pins) == 0:
		return nil, api.Error(codes.FailedPrecondition, tidemarkv1.ErrorReason_ERROR_REASON_NOTHING_TO_DO,
			cmp.Or(base.Service, fmt.Sprintf("each service of %q", base.Pattern))+" "+options.whyNone)
	}
	result.TotalServices = int32(len(pins))
	return result, s.commit(ctx, options.isDryRun, result, func(set *override.Set) ([]*model.Override, error) {
		for _, pin := range pins {
			if err := checkRoom(set, pin); err != nil {
				return nil, err
			}
		}
		return pins, nil
	})
}

// describeSkipped names the first services that are left out, as they need more than they would get.
func describeSkipped(refusals []string) (warnings []string) {
	const maxNamed = 10
	for _, refusal := range refusals[:min(len(refusals), maxNamed)] {
		warnings = append(warnings, fmt.Sprintf("%.1500s.", refusal))
	}
	if more := len(refusals) - maxNamed; more > 0 {
		warnings = append(warnings, fmt.Sprintf("The same goes for %d more.", more))
	}
	return append(warnings, "To take back what a service needs too, add --force.")
}

func belowNeed(refusals []string) error {
	message := fmt.Sprintf("%.1500s. ", refusals[0])
	if len(refusals) > 1 {
		message += fmt.Sprintf("The same goes for %d more, and nothing has changed. ", len(refusals)-1)
	}
	return api.Error(codes.FailedPrecondition, tidemarkv1.ErrorReason_ERROR_REASON_BELOW_NEED, message+"To do it anyway, add --force")
}
