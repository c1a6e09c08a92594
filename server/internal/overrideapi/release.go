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
	"github.com/tidemark-project/tidemark/internal/text/nameglob"
	tidemarkv1 "github.com/tidemark-project/tidemark/proto/tidemark/v1"
	"github.com/tidemark-project/tidemark/recommender"
	"github.com/tidemark-project/tidemark/server/internal/api"
	"github.com/tidemark-project/tidemark/server/internal/override"
	"github.com/tidemark-project/tidemark/server/internal/scope"
	"github.com/tidemark-project/tidemark/server/internal/summary"
)

// This file implements Release, which ends overrides early. An override is a hold, which stops all changes of some services, or a pin,
// which gives a service a chosen size. A service is one container of a workload. It is named tenant/name, where the tenant is usually a
// namespace. A caller's token may be limited to some tenants; a nil scope.Scope stands for all.
//
// An override is either for one service, or it is a hold for a pattern such as "shop/*", and its field Service is empty.

// maxExamined is the number of services for which the response describes the effect of a release. The history of each has to be read from
// ClickHouse for that, which delays the release.
const maxExamined = 1000

// Release ends holds and pins. Unless the request has an ID or asks for all, it ends only the holds if there are any, and otherwise the
// pins.
func (s *Service) Release(ctx context.Context, request *tidemarkv1.ReleaseRequest) (*tidemarkv1.ReleaseResponse, error) {
	tenants := scope.FromContext(ctx)
	var err error
	// The name of a tenant, such as "shop", stands for "shop/*".
	if request.Services, err = s.expandTenant(tenants, request.GetServices()); err != nil {
		return nil, err
	}
	// Only the error matters here: it rejects an invalid pattern, and one for another tenant.
	if _, err := s.isName(tenants, request.GetServices()); err != nil {
		return nil, err
	}
	signature := sign(ctx, request.GetAuthor(), request.GetReason())
	released, staying, err := s.chooseReleased(tenants, request, signature, s.store.Set())
	if err != nil {
		return nil, err
	}
	services := s.covered(override.NewSet(released), tenants)
	result := &tidemarkv1.OverrideResult{TotalServices: int32(len(services))}
	if staying > 0 {
		result.Warnings = []string{"Only the hold ends. To end the pins as well, release with --all or --id."}
	}
	slices.SortStableFunc(services, func(a, b *summary.Summary) int { return cmp.Compare(b.RecommendedChange, a.RecommendedChange) })
	// Preview the effects, for the largest changes first. Errors are ignored, because a service whose rows cannot be read must not keep a
	// hold from ending.
	_ = s.withClickHouse(ctx, func() error {
		ctx, cancel := context.WithTimeout(ctx, saveTimeout)
		defer cancel()
		after := s.store.Set().With(released)
		return s.worker.Inspect(ctx, names(services[:min(len(services), maxExamined)]), func(service string, _ *recommender.Policy, h *model.History) error {
			if effect, err := s.releaseEffect(service, h, after); err == nil {
				addEffect(result, effect)
			}
			return nil
		})
	})
	err = s.commit(ctx, request.GetDryRun(), result, func(set *override.Set, chosen *callOverrides) error {
		// Choose again under the store's lock, as another call may have changed the overrides meanwhile.
		released, _, err := s.chooseReleased(tenants, request, signature, set)
		chosen.stored, chosen.listed = released, released
		return err
	})
	return &tidemarkv1.ReleaseResponse{Result: result}, err
}

// chooseReleased returns the overrides that a request ends, as copies that are marked as released. staying counts the pins that stay in
// force because only the holds end.
//
// It first collects the holds and pins that the request selects and that the caller may end. A request with an ID or the flag all ends them
// all. Any other request is called general, and ends only one kind. For example, "shop/web" has a hold and a pin:
//
//  1. A general request for "shop/web" ends the hold. The pin stays.
//  2. The same request within five minutes (repeatTime) is refused, because it may be a retry of the first.
//  3. The same request after that time ends the pin.
func (s *Service) chooseReleased(
	tenants *scope.Scope, request *tidemarkv1.ReleaseRequest, signature model.Signature, set *override.Set,
) (released []*model.Override, staying int, err error) {
	var holds, pins []*model.Override
	var lastRelease time.Time // when one of the selected holds was last released
	isNamed := namedBy(request, set)
	for _, o := range set.All() {
		if !isNamed(o) || !selects(request, o) || !mayRelease(tenants, o) {
			continue
		}
		if isGeneral(request) && isOthersHold(tenants, o) {
			continue
		}
		ended := *o
		ended.Released = signature
		switch {
		// This hold has been released before. The set keeps ended overrides for a while.
		case o.Kind == model.KindHold && o.Released.Time.After(lastRelease):
			lastRelease = o.Released.Time
		case o.HasEnded(signature.Time): // It is over already.
		case o.Kind == model.KindHold:
			holds = append(holds, &ended)
		default:
			pins = append(pins, &ended)
		}
	}
	// A pin that existed when a hold was released has outlived that release. If that was within repeatTime, this request may be a retry.
	hasStayed := func(pin *model.Override) bool { return !pin.Created.Time.After(lastRelease) }
	mayBeRepeat := signature.Time.Sub(lastRelease) < repeatTime && slices.ContainsFunc(pins, hasStayed)
	switch {
	case len(holds)+len(pins) == 0:
		return nil, 0, s.nothingToRelease(tenants, request)
	case !isGeneral(request):
		return slices.Concat(holds, pins), 0, nil
	// A pin does nothing under a hold, so whoever ends the hold probably wants the pin to take effect.
	case len(holds) > 0:
		return holds, len(pins), nil
	// The caller may be retrying the release of the hold after a lost response. That must not end the pins.
	case mayBeRepeat:
		return nil, 0, api.Error(codes.FailedPrecondition, tidemarkv1.ErrorReason_ERROR_REASON_NOTHING_TO_DO, fmt.Sprintf(
			"the hold of %q has just been released, and its pins stay: to end those too, add --all or --id", request.GetServices()))
	default:
		return pins, 0, nil
	}
}

// isGeneral reports whether a request has neither an ID nor the flag all, so that the server chooses which overrides end.
func isGeneral(request *tidemarkv1.ReleaseRequest) bool {
	return !request.GetAll() && request.GetId() == ""
}

// namedBy returns a function that reports whether an override has the ID in a request. With whole_call, the overrides that were made in the
// same call match too. Without an ID, all match.
func namedBy(request *tidemarkv1.ReleaseRequest, set *override.Set) func(*model.Override) bool {
	hasID := func(o *model.Override) bool { return request.GetId() == "" || request.GetId() == o.ID }
	i := slices.IndexFunc(set.All(), hasID)
	if request.GetId() == "" || !request.GetWholeCall() || i < 0 {
		return hasID
	}
	named := callOf(set.All()[i])
	return func(o *model.Override) bool { return callOf(o) == named }
}

// call identifies the API call that has made an override. One call for a pattern makes a pin for each matching service.
type call struct {
	kind, pattern, token string // token is the name of the caller's API token
	millis               int64  // when the call was made, as Unix time
}

func callOf(o *model.Override) call {
	return call{o.Kind, o.Pattern, o.Created.Token, o.Created.Time.UnixMilli()}
}

// selects reports whether the name or pattern in a request selects an override. A general request has to repeat the override's own name or
// pattern. With an ID or the flag all, a wider pattern selects it too.
func selects(request *tidemarkv1.ReleaseRequest, o *model.Override) bool {
	asked := request.GetServices()
	switch {
	case asked == o.Service, asked == o.Pattern:
		return true
	case isGeneral(request):
		return false
	case o.Service != "":
		return nameglob.Match(asked, o.Service)
	// Both are patterns, and the request must cover every service that the override covers. To check that, match the override's pattern as
	// if it were a name. This is valid only if * is the request's only wildcard: "shop/?" matches the text "shop/*", but covers fewer
	// services.
	default:
		return !strings.ContainsAny(asked, `?[\`) && nameglob.Match(asked, o.Pattern)
	}
}

// isOthersHold reports whether a hold for a pattern was made with a token for other tenants than the caller's. A pattern such as * covers
// only the tenants of the token that made the hold. So when this caller releases *, it probably does not mean that hold.
func isOthersHold(tenants *scope.Scope, o *model.Override) bool {
	if o.Service != "" || hasOneTenant(o.Pattern) {
		return false
	}
	return !slices.Equal(o.Tenants, tenants.Tenants())
}

// mayRelease reports whether the caller may end an override. That requires access to every service that the override could apply to.
func mayRelease(tenants *scope.Scope, o *model.Override) bool {
	switch {
	case tenants == nil:
		return true
	case o.Service != "":
		return tenants.Contains(o.Service)
	case hasOneTenant(o.Pattern):
		return tenants.Contains(o.Pattern)
	default: // The pattern spans the tenants in o.Tenants, or all tenants if that is empty.
		return len(o.Tenants) > 0 && !slices.ContainsFunc(o.Tenants, func(tenant string) bool { return !slices.Contains(tenants.Tenants(), tenant) })
	}
}

// nothingToRelease returns the error for a request that selects no override. It names the override that the caller may have meant.
func (s *Service) nothingToRelease(tenants *scope.Scope, request *tidemarkv1.ReleaseRequest) error {
	message := fmt.Sprintf("%q has no hold or pin of its own", request.GetServices())
	if request.GetId() != "" {
		message = fmt.Sprintf("%q has no hold or pin with the id %q that this token may release", request.GetServices(), request.GetId())
	}
	selected := s.newSelection(tenants, request.GetServices())
	others := slices.DeleteFunc(slices.Clone(s.store.Set().All()), func(o *model.Override) bool { return o.HasEnded(time.Now()) || !selected.includes(o) })
	slices.SortFunc(others, newestFirst)
	switch {
	case len(others) == 0 || request.GetId() != "": // There is nothing to suggest.
	case others[0].Service != "" && selects(&tidemarkv1.ReleaseRequest{Services: request.GetServices(), All: true}, others[0]):
		message += fmt.Sprintf(", but its services have %d: add --all to end those", len(others))
	case mayRelease(tenants, others[0]) && isOthersHold(tenants, others[0]):
		message += fmt.Sprintf(", but a token for other tenants holds %q: to end that, release that pattern with --id %s", others[0].Pattern, others[0].ID)
	case mayRelease(tenants, others[0]):
		message += fmt.Sprintf(", but the %s of %q applies: release that", others[0].Kind, others[0].Pattern)
	default:
		message += fmt.Sprintf(", but the hold of %q applies, which only a token for all its tenants may release", others[0].Pattern)
	}
	// The server's configuration can hold all changes too, and no release ends that.
	if policies := s.worker.Policies(); policies.Hold {
		message += "; " + policies.HoldCause + ", and that hold ends only when you remove it"
	}
	return api.Error(codes.FailedPrecondition, tidemarkv1.ErrorReason_ERROR_REASON_NOTHING_TO_DO, message)
}
