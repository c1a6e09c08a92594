package overrideapi

import (
	"cmp"
	"context"
	"slices"
	"strings"
	"time"

	"github.com/tidemark-project/tidemark/internal/model"
	"github.com/tidemark-project/tidemark/internal/nameglob"
	tidemarkv1 "github.com/tidemark-project/tidemark/proto/tidemark/v1"
	"github.com/tidemark-project/tidemark/server/internal/page"
	"github.com/tidemark-project/tidemark/server/internal/scope"
	"github.com/tidemark-project/tidemark/server/state"
)

const maxPageSize = 1000

// ListOverrides lists the overrides that the caller may see. The token of a page is the last ID on the page before.
func (s *Service) ListOverrides(ctx context.Context, request *tidemarkv1.ListOverridesRequest) (*tidemarkv1.ListOverridesResponse, error) {
	tenants, now := scope.FromContext(ctx), time.Now()
	if request.GetServices() != "" {
		if _, err := s.isName(tenants, request.GetServices()); err != nil {
			return nil, err
		}
	}
	// The last one of the page before may have ended since.
	found := s.visible(tenants, request.GetServices(), func(o *model.Override) bool {
		return request.GetEnded() || !o.HasEnded(now) || o.ID == request.GetPageToken()
	})
	response := &tidemarkv1.ListOverridesResponse{Total: int32(len(found))}
	found = found[1+slices.IndexFunc(found, func(o *model.Override) bool { return o.ID == request.GetPageToken() }):]
	for _, o := range found[:min(len(found), int(cmp.Or(request.GetPageSize(), maxPageSize)), maxPageSize)] {
		response.Overrides = append(response.Overrides, toAPI(tenants, o))
	}
	response.Overrides = page.Fit(response.GetOverrides(), page.MaxBytes)
	if count := len(response.GetOverrides()); count < len(found) {
		response.NextPageToken = found[count-1].ID
	}
	return response, nil
}

// visible returns the overrides that meet a condition and apply to a service that the caller may see, the newest first. A name or a
// pattern, if there is one, selects the services.
func (s *Service) visible(tenants *scope.Scope, pattern string, meets func(*model.Override) bool) (found []*model.Override) {
	isSelected := func(service string) bool {
		isGlob := strings.ContainsAny(pattern, nameglob.Wildcards)
		return tenants.Contains(service) && (pattern == "" || pattern == service || isGlob && nameglob.Match(pattern, service))
	}
	var services []*state.Summary // Most calls do not need them.
	covers := func(o *model.Override) bool {
		if services == nil {
			services = slices.DeleteFunc(s.worker.State.Summaries(), func(one *state.Summary) bool { return !isSelected(one.Service) })
		}
		return slices.ContainsFunc(services, func(one *state.Summary) bool {
			main, _ := one.Main()
			return o.Covers(one.Service, main)
		})
	}
	for _, o := range s.store.Set().All() {
		switch {
		case !meets(o):
			continue
		case o.Service != "" && isSelected(o.Service):
		case o.Service != "" && (o.Kind != model.KindHold || !strings.HasPrefix(pattern, o.Service+":")): // It is not for a sidecar either.
			continue
		case o.Service == "" && (pattern == "" || pattern == o.Pattern) && mayRelease(tenants, o):
		case !covers(o):
			continue
		}
		found = append(found, o)
	}
	slices.SortFunc(found, func(a, b *model.Override) int {
		return cmp.Or(b.Created.Time.Compare(a.Created.Time), cmp.Compare(a.Service, b.Service), cmp.Compare(a.ID, b.ID))
	})
	return found
}

// toAPI returns an override without the tenants that the caller may not see.
func toAPI(tenants *scope.Scope, o *model.Override) *tidemarkv1.Override {
	converted := model.OverrideToAPI(o)
	if tenants != nil {
		converted.Tenants = slices.DeleteFunc(converted.GetTenants(), func(tenant string) bool { return !slices.Contains(tenants.Tenants(), tenant) })
	}
	return converted
}
