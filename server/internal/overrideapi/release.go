package overrideapi

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	"google.golang.org/grpc/codes"

	"github.com/tidemark-project/tidemark/internal/model"
	"github.com/tidemark-project/tidemark/internal/nameglob"
	tidemarkv1 "github.com/tidemark-project/tidemark/proto/tidemark/v1"
	"github.com/tidemark-project/tidemark/recommender"
	"github.com/tidemark-project/tidemark/server/api"
	"github.com/tidemark-project/tidemark/server/internal/override"
	"github.com/tidemark-project/tidemark/server/internal/scope"
)

// Release ends holds and pins.
func (s *Service) Release(ctx context.Context, request *tidemarkv1.ReleaseRequest) (*tidemarkv1.ReleaseResponse, error) {
	tenants := scope.FromContext(ctx)
	if _, err := s.isName(tenants, request.GetServices()); err != nil {
		return nil, err
	}
	signature := sign(ctx, request.GetAuthor(), request.GetReason())
	isGeneral := !request.GetAll() && request.GetId() == ""
	staying := 0
	choose := func(set *override.Set) (released []*model.Override, err error) {
		for _, o := range set.All() {
			if !o.HasEnded(signature.Time) && selects(request, o) && mayRelease(tenants, o) && (!isGeneral || !isOthersHold(tenants, o)) {
				ended := *o
				ended.Released = signature
				released = append(released, &ended)
			}
		}
		if len(released) == 0 {
			return nil, s.nothingToRelease(ctx, request)
		}
		// A pin does nothing under a hold, so whoever ends the hold is waiting for the pin.
		if holds := slices.DeleteFunc(slices.Clone(released), func(o *model.Override) bool { return o.Kind != model.KindHold }); isGeneral && len(holds) > 0 {
			staying = len(released) - len(holds)
			return holds, nil
		}
		return released, nil
	}
	released, err := choose(s.store.Set())
	if err != nil {
		return nil, err
	}
	services := names(s.covered(override.NewSet(released), tenants))
	result := &tidemarkv1.OverrideResult{TotalServices: int32(len(services))}
	if staying > 0 {
		result.Warnings = []string{"Only the hold ends. To end the pins as well, release again."}
	}
	// A service whose rows cannot be read must not keep a hold from ending.
	_ = s.withClickHouse(ctx, func() error {
		ctx, cancel := context.WithTimeout(ctx, saveTimeout)
		defer cancel()
		after := s.store.Set().With(released)
		return s.worker.Inspect(ctx, services[:min(len(services), maxListed)], func(service string, _ *recommender.Policy, h *model.History) error {
			effect, err := s.releaseEffect(service, h, after)
			if err == nil {
				result.Effects = append(result.Effects, effect)
			}
			return nil
		})
	})
	return &tidemarkv1.ReleaseResponse{Result: result}, s.commit(ctx, request.GetDryRun(), result, choose)
}

// selects reports whether a request is about an override.
func selects(request *tidemarkv1.ReleaseRequest, o *model.Override) bool {
	asked := request.GetServices()
	switch {
	case request.GetId() != "" && request.GetId() != o.ID:
		return false
	case asked == o.Service, asked == o.Pattern:
		return true
	case !request.GetAll() && request.GetId() == "":
		return false
	case o.Service != "":
		return nameglob.Match(asked, o.Service)
	default: // Only a star stands for all that the wildcards of another pattern match.
		return !strings.ContainsAny(asked, `?[\`) && nameglob.Match(asked, o.Pattern)
	}
}

// isOthersHold reports whether the pattern of a hold meant other tenants than it does in a scope.
func isOthersHold(tenants *scope.Scope, o *model.Override) bool {
	return o.Service == "" && !hasOneTenant(o.Pattern) && !slices.Equal(o.Tenants, tenants.Tenants())
}

// mayRelease reports whether all that an override can apply to lies within a scope.
func mayRelease(tenants *scope.Scope, o *model.Override) bool {
	switch {
	case tenants == nil:
		return true
	case o.Service != "":
		return tenants.Contains(o.Service)
	case hasOneTenant(o.Pattern):
		return tenants.Contains(o.Pattern)
	default:
		return len(o.Tenants) > 0 && !slices.ContainsFunc(o.Tenants, func(tenant string) bool { return !slices.Contains(tenants.Tenants(), tenant) })
	}
}

// nothingToRelease names what the caller may have meant.
func (s *Service) nothingToRelease(ctx context.Context, request *tidemarkv1.ReleaseRequest) error {
	message := fmt.Sprintf("%q has no hold or pin of its own", request.GetServices())
	if request.GetId() != "" {
		message = fmt.Sprintf("%q has no hold or pin with the id %q that this token may release", request.GetServices(), request.GetId())
	}
	tenants := scope.FromContext(ctx)
	others := s.visible(tenants, request.GetServices(), func(o *model.Override) bool { return !o.HasEnded(time.Now()) })
	switch {
	case len(others) == 0 || request.GetId() != "":
	case others[0].Service != "" && selects(&tidemarkv1.ReleaseRequest{Services: request.GetServices(), All: true}, others[0]):
		message += fmt.Sprintf(", but its services have %d: add --all to end those", len(others))
	case mayRelease(tenants, others[0]) && isOthersHold(tenants, others[0]):
		message += fmt.Sprintf(", but a token for other tenants holds %q: to end that, release that pattern with --id %s", others[0].Pattern, others[0].ID)
	case mayRelease(tenants, others[0]):
		message += fmt.Sprintf(", but the %s of %q applies: release that", others[0].Kind, others[0].Pattern)
	default:
		message += fmt.Sprintf(", but the hold of %q applies, which only a token for all its tenants may release", others[0].Pattern)
	}
	return api.Error(codes.FailedPrecondition, tidemarkv1.ErrorReason_ERROR_REASON_NOTHING_TO_DO, message)
}
