package overrideapi

import (
	"cmp"
	"context"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/tidemark-project/tidemark/internal/model"
	"github.com/tidemark-project/tidemark/internal/text/nameglob"
	tidemarkv1 "github.com/tidemark-project/tidemark/proto/tidemark/v1"
	"github.com/tidemark-project/tidemark/recommender"
	"github.com/tidemark-project/tidemark/server/internal/page"
	"github.com/tidemark-project/tidemark/server/internal/scope"
	"github.com/tidemark-project/tidemark/server/internal/summary"
	"github.com/tidemark-project/tidemark/storage/clickhouse"
)

// This file lists overrides, which people set for a time: a hold stops all changes of some services, and a pin gives a service a chosen
// size. A service is one container of a workload. It is named tenant/name, where the tenant is usually a namespace. A sidecar is named
// after its main container, as in "shop/web:proxy". A caller's token may be limited to some tenants; a nil scope.Scope stands for all.

const maxPageSize = 1000

// ListOverrides lists the overrides that the caller may see, the newest first. The token of a page is the last ID on the page before.
//
// It reads the overrides from memory, or from ClickHouse (listFromTable) if the request also asks for those that have ended. Either way, a
// selection decides which overrides concern the requested services, and a listing keeps those that belong on the requested page.
func (s *Service) ListOverrides(ctx context.Context, request *tidemarkv1.ListOverridesRequest) (*tidemarkv1.ListOverridesResponse, error) {
	tenants, now := scope.FromContext(ctx), time.Now()
	pattern := request.GetServices()
	if pattern != "" {
		var err error
		// The name of a tenant, such as "shop", stands for "shop/*".
		if pattern, err = s.expandTenant(tenants, pattern); err != nil {
			return nil, err
		}
		// Only the error matters here: it rejects an invalid pattern, and one for another tenant.
		if _, err := s.isName(tenants, pattern); err != nil {
			return nil, err
		}
	}
	listed := listing{size: min(int(cmp.Or(request.GetPageSize(), maxPageSize)), maxPageSize)}
	// One API call for a pattern makes a pin for each matching service. With one_per_call, only the first pin of each call is listed, and
	// callSizes counts them all. Without it, callSizes stays empty, so every override is listed.
	selected, callSizes := s.newSelection(tenants, pattern), map[call]int32{}
	if request.GetEnded() {
		if err := s.listFromTable(ctx, &listed, selected, request.GetPageToken()); err != nil {
			return nil, err
		}
	} else {
		all := s.store.Set().All()
		if i := slices.IndexFunc(all, func(o *model.Override) bool { return o.ID == request.GetPageToken() }); i >= 0 {
			listed.after = all[i] // It may have ended since.
		}
		for _, o := range all {
			if o.HasEnded(now) || !selected.includes(o) {
				continue
			}
			if request.GetOnePerCall() {
				callSizes[callOf(o)]++
			}
			if callSizes[callOf(o)] <= 1 {
				listed.add(o)
			}
		}
	}
	listed.trim()

	response := &tidemarkv1.ListOverridesResponse{Total: int32(listed.total)}
	for _, o := range listed.page {
		converted := toAPI(tenants, o)
		converted.CallSize = callSizes[callOf(o)]
		response.Overrides = append(response.Overrides, converted)
	}
	response.Overrides = page.Fit(response.GetOverrides(), page.MaxBytes)
	if count := len(response.GetOverrides()); count < listed.remaining {
		response.NextPageToken = listed.page[count-1].ID
	}
	return response, nil
}

// listFromTable lists the overrides of the last 90 days (SignalLifetime), including those that have ended. There may be a million, so they
// are read from ClickHouse and not kept in memory.
func (s *Service) listFromTable(ctx context.Context, listed *listing, selected *selection, pageToken string) error {
	filter := clickhouse.OverrideFilter{NotEndedAt: time.Now().Add(-recommender.SignalLifetime)}
	if pageToken != "" {
		// Look a day further back, because the last override of the previous page may have left the 90 days since.
		last := clickhouse.OverrideFilter{NotEndedAt: filter.NotEndedAt.Add(-24 * time.Hour), ID: pageToken}
		if err := s.tables.Overrides(ctx, last, func(o *model.Override) { listed.after = o }); err != nil {
			return err
		}
	}
	if name := selected.pattern; name != "" && !selected.isGlob {
		filter.Services = []string{name}
		if main, _, ok := strings.CutLast(name, ":"); ok { // The hold of a sidecar's main container applies too.
			filter.Services = append(filter.Services, main)
		}
	}
	return s.tables.Overrides(ctx, filter, func(o *model.Override) {
		if selected.includes(o) {
			listed.add(o)
		}
	})
}

// listing collects one page from overrides that come in any order.
type listing struct {
	size  int
	after *model.Override // the last one of the page before, or nil

	page      []*model.Override
	total     int // of all pages
	remaining int // of this page and the later ones
}

func (l *listing) add(o *model.Override) {
	l.total++
	if l.after != nil && newestFirst(o, l.after) <= 0 {
		return
	}
	l.remaining++
	l.page = append(l.page, o)
	// Bound the memory, without sorting for each override.
	if len(l.page) >= l.size+maxPageSize {
		l.trim()
	}
}

// trim sorts the page, and drops what belongs on later ones.
func (l *listing) trim() {
	slices.SortFunc(l.page, newestFirst)
	l.page = l.page[:min(len(l.page), l.size)]
}

func newestFirst(a, b *model.Override) int {
	return cmp.Or(b.Created.Time.Compare(a.Created.Time), cmp.Compare(a.Service, b.Service), cmp.Compare(a.ID, b.ID))
}

// selection is the services that a name or a pattern selects among those that the caller may see. An empty pattern selects them all.
type selection struct {
	tenants   *scope.Scope
	pattern   string
	isGlob    bool
	summaries func() []*summary.Summary // returns the selected services; lazy, because most calls do not need them
}

func (s *Service) newSelection(tenants *scope.Scope, pattern string) *selection {
	selected := &selection{tenants: tenants, pattern: pattern, isGlob: strings.ContainsAny(pattern, nameglob.Wildcards)}
	selected.summaries = sync.OnceValue(func() []*summary.Summary {
		return slices.DeleteFunc(s.worker.State.Summaries(), func(one *summary.Summary) bool { return !selected.has(one.Service) })
	})
	return selected
}

func (s *selection) has(service string) bool {
	switch {
	case !s.tenants.Contains(service):
		return false
	case s.pattern == "", s.pattern == service:
		return true
	default:
		return s.isGlob && nameglob.Match(s.pattern, service)
	}
}

// includes reports whether an override applies to one of the selected services. For the selection "shop/web:proxy", that is true of a hold
// for the pattern "shop/*", of any override for "shop/web:proxy" itself, and of a hold for its main container "shop/web".
func (s *selection) includes(o *model.Override) bool {
	// The override is a hold for a pattern.
	if o.Service == "" {
		isAskedFor := s.pattern == "" || s.pattern == o.Pattern
		if isAskedFor && mayRelease(s.tenants, o) {
			return true // A caller who may end the hold sees it even while it matches no service.
		}
		return s.isCoveredBy(o)
	}
	if s.has(o.Service) {
		return true
	}
	mayHoldSidecar := o.Kind == model.KindHold && strings.HasPrefix(s.pattern, o.Service+":")
	return mayHoldSidecar && s.isCoveredBy(o)
}

// isCoveredBy reports whether an override applies to a selected service that exists now.
func (s *selection) isCoveredBy(o *model.Override) bool {
	return slices.ContainsFunc(s.summaries(), func(one *summary.Summary) bool {
		main, _ := one.Main()
		return o.Covers(one.Service, main)
	})
}

// toAPI returns an override without the tenants that the caller may not see.
func toAPI(tenants *scope.Scope, o *model.Override) *tidemarkv1.Override {
	converted := model.OverrideToAPI(o)
	if tenants != nil {
		converted.Tenants = slices.DeleteFunc(converted.GetTenants(), func(tenant string) bool { return !slices.Contains(tenants.Tenants(), tenant) })
	}
	return converted
}
