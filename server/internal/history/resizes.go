package history

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/tidemark-project/tidemark/internal/model"
	"github.com/tidemark-project/tidemark/internal/model/evaluation"
	"github.com/tidemark-project/tidemark/internal/model/sentence"
	"github.com/tidemark-project/tidemark/internal/text/nameglob"
	tidemarkv1 "github.com/tidemark-project/tidemark/proto/tidemark/v1"
	"github.com/tidemark-project/tidemark/recommender"
	"github.com/tidemark-project/tidemark/server/internal/api"
	"github.com/tidemark-project/tidemark/server/internal/page"
	"github.com/tidemark-project/tidemark/server/internal/scope"
	"github.com/tidemark-project/tidemark/server/internal/summary"
	"github.com/tidemark-project/tidemark/storage/clickhouse"
)

// This file implements ListResizes. Services are named tenant/name, such as "shop/web". A caller's token may be limited to some tenants,
// which are its scope, and the caller sees only their services.

const (
	defaultResizes, maxResizes = 200, 1000
	defaultResizePeriod        = time.Hour
	// maxResizedServices is how many services one call of ListResizes may read.
	maxResizedServices = 10_000
)

// ListResizes returns the newest changes of size of the services that a pattern matches. Routine changes, in which a request only follows
// the usage, are counted but not listed.
func (s *Service) ListResizes(ctx context.Context, request *tidemarkv1.ListResizesRequest) (*tidemarkv1.ListResizesResponse, error) {
	ctx, cancel := context.WithTimeout(ctx, callTimeout)
	defer cancel()
	if err := s.reading.Acquire(ctx, 1); err != nil {
		return nil, err
	}
	defer s.reading.Release(1)

	now := time.Now()
	q := query{start: now.Add(-cmp.Or(request.GetPeriod().AsDuration(), defaultResizePeriod)), end: now.Add(maxClockSkew)}
	pattern := s.patternFor(scope.FromContext(ctx), cmp.Or(request.GetServices(), "*"))
	services, err := s.findResized(ctx, pattern, q.start)
	if err != nil {
		return nil, err
	}
	most := min(cmp.Or(int(request.GetMaxResizes()), defaultResizes), maxResizes)
	response := &tidemarkv1.ListResizesResponse{StartTime: timestamppb.New(q.start), Pattern: pattern}
	for batch := range slices.Chunk(services, evaluation.MaxBatchSize) {
		histories, err := s.tables.SizeHistories(ctx, batch, time.Now())
		if err != nil {
			return nil, err
		}
		for _, service := range batch {
			h := histories[service]
			if h == nil || !h.Exists() {
				continue // The service is gone.
			}
			if raises := releaseRaises(q, service, &h.History); len(raises) > 0 {
				response.ReleaseRaises = newestRaises(append(response.ReleaseRaises, raises...), most)
			}
			all := s.resizesIn(q, service, h)
			resizes := slices.DeleteFunc(all, func(r *tidemarkv1.Resize) bool { return model.IsRoutine(r.GetAfter()) })
			response.RoutineResizes += int32(len(all) - len(resizes))
			if len(resizes) == 0 {
				continue
			}
			response.TotalServices++
			response.TotalResizes += int32(len(resizes))
			response.Resizes = append(response.Resizes, resizes...)
			if len(response.GetResizes()) > 2*most { // Bound the memory, without sorting for each service.
				response.Resizes = newest(response.GetResizes(), most)
			}
		}
	}
	response.Resizes = newest(response.GetResizes(), most)
	if err := s.addReasons(ctx, response.GetResizes()); err != nil {
		return nil, err
	}
	response.Resizes = page.Fit(response.GetResizes(), page.MaxBytes)
	return response, nil
}

// patternFor turns what a person has typed into a pattern. A pattern or a whole service name stays as it is. For "web", it returns the
// first of "*/web", "web/*" and "*web*" that matches one of the caller's services. A text with a slash is tried as a prefix.
func (s *Service) patternFor(tenants *scope.Scope, text string) string {
	if strings.ContainsAny(text, nameglob.Wildcards) || s.state.Has(text) && tenants.Contains(text) {
		return text
	}
	candidates := []string{"*/" + text, text + "/*", "*" + text + "*"}
	if strings.Contains(text, "/") {
		candidates = []string{text + "*"}
	}
	summaries := s.state.Summaries()
	for _, pattern := range candidates {
		if slices.ContainsFunc(summaries, func(one *summary.Summary) bool {
			return tenants.Contains(one.Service) && nameglob.Match(pattern, one.Service)
		}) {
			return pattern
		}
	}
	return text
}

// findResized returns the services of the caller that match a pattern and may have changed since a time.
func (s *Service) findResized(ctx context.Context, pattern string, since time.Time) ([]string, error) {
	if err := nameglob.Check(pattern); err != nil {
		return nil, api.FieldError("services", err.Error())
	}
	tenants := scope.FromContext(ctx)
	// If the pattern spells out a tenant that the caller may not see, say that access is denied, and not that nothing matches.
	if tenant := model.Tenant(pattern); tenant != "" && !strings.ContainsAny(tenant, nameglob.Wildcards) {
		if err := tenants.Check(pattern); err != nil {
			return nil, err
		}
	}
	matching := map[string]bool{}
	for _, one := range s.state.Summaries() {
		if tenants.Contains(one.Service) && nameglob.Match(pattern, one.Service) {
			matching[one.Service] = true
		}
	}
	if len(matching) == 0 && pattern != "*" {
		return nil, api.FieldError("services", fmt.Sprintf("%q matches no service: `tidemark list` shows all", pattern))
	}
	services, err := s.tables.ResizedSince(ctx, since)
	if err != nil {
		return nil, err
	}
	services = slices.DeleteFunc(services, func(service string) bool { return !matching[service] })
	if len(services) > maxResizedServices {
		return nil, api.FieldError("services", fmt.Sprintf("%d services of %q have changed in that time, and one call reads at most %d: use a narrower pattern or a shorter period",
			len(services), pattern, maxResizedServices))
	}
	return services, nil
}

// resizesIn returns the resizes of a service within the period of a query.
func (s *Service) resizesIn(q query, service string, h *model.History) []*tidemarkv1.Resize {
	// The tables do not always say who made a change, so Authors works that out as an evaluation would. It needs the same input: what
	// AddFacts derives from the labels and the workload, the pins (sizes that people have set), and the policy.
	model.AddFacts(h)
	h.Pins = s.Overrides.Set().Pins(service, h.Labels, h.Now)
	p := evaluation.PolicyFor(s.policies(), service, h.Workload, h.Labels)
	return resizesOf(service, sizePoints(q, h.Changes, recommender.Authors(p, &h.History)))
}

// resizesOf returns a resize for each size of a service that differs from the size before it. points are the sizes, oldest first.
func resizesOf(service string, points []*tidemarkv1.SizePoint) (resizes []*tidemarkv1.Resize) {
	for i := 1; i < len(points); i++ {
		if len(points[i].GetChanges()) > 0 {
			resizes = append(resizes, &tidemarkv1.Resize{Service: service, Before: points[i-1], After: points[i]})
		}
	}
	return resizes
}

// newest returns at most so many resizes, the newest first.
func newest(resizes []*tidemarkv1.Resize, most int) []*tidemarkv1.Resize {
	slices.SortStableFunc(resizes, func(a, b *tidemarkv1.Resize) int {
		return b.GetAfter().GetChangeTime().AsTime().Compare(a.GetAfter().GetChangeTime().AsTime())
	})
	return resizes[:min(len(resizes), most)]
}

// addReasons adds to each resize a sentence that explains it to a person. If the resize applied a recommendation, it also adds that
// recommendation's reasons. The revision of a resize names the recommendation, and is 0 if there is none.
func (s *Service) addReasons(ctx context.Context, resizes []*tidemarkv1.Resize) error {
	idOf := func(r *tidemarkv1.Resize) clickhouse.RevisionID {
		return clickhouse.RevisionID{Service: r.GetService(), Number: r.GetAfter().GetRevision()}
	}
	var ids []clickhouse.RevisionID
	for _, resize := range resizes {
		if id := idOf(resize); id.Number != 0 {
			ids = append(ids, id)
		}
	}
	records, err := s.tables.RecordsOf(ctx, ids)
	if err != nil {
		return err
	}
	for _, resize := range resizes {
		followed := records[idOf(resize)] // nil if there is none, or it is no longer stored
		resize.Reasons, resize.After.Sentence = followed.GetReasons(), sentence.OfResize(resize.GetBefore(), resize.GetAfter(), followed)
	}
	return nil
}
