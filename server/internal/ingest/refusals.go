package ingest

import (
	"context"
	"fmt"
	"maps"
	"sync"
	"time"

	"github.com/tidemark-project/tidemark/internal/model"
	"github.com/tidemark-project/tidemark/internal/text/phrase"
	"github.com/tidemark-project/tidemark/recommender"
	"github.com/tidemark-project/tidemark/recommender/reason"
	"github.com/tidemark-project/tidemark/server/internal/queue"
	"github.com/tidemark-project/tidemark/server/internal/scope"
)

// When a source reports an invalid size, the server refuses that item, and the stored size may then be outdated. The refused report may
// have said that the service is larger now, or must not be changed. The call succeeds all the same, and its caller may not look at the
// rejections. So the status shows the refusal, and the service is not scaled down until a valid size arrives. A source is a program that
// reports sizes.

// refusals remembers the services whose latest size was refused. The zero value is ready for concurrent use.
type refusals struct {
	mu       sync.Mutex
	services map[string]refusal
}

type refusal struct {
	source, text string
	time         time.Time
}

// refuse notes that a size was not stored.
func (s *Service) refuse(ctx context.Context, service, source string, cause error) {
	tenants := scope.FromContext(ctx)
	why := phrase.Shorten(cause.Error(), model.MaxProblemLength/2)
	// The name of a service that is unknown, or that the token may not write, can be any text. Only a limited number of warnings is kept,
	// so file this one under the token, where such names cannot crowd out real services.
	if !tenants.Contains(service) || !s.worker.State.Has(service) {
		subject := tokenOf(ctx)
		if own := tenants.Tenants(); len(own) == 1 { // The token is for one tenant. Under this name, that tenant sees the warning too.
			subject = own[0] + "/*"
		}
		s.mistakes.add(refusedOtherSize, subject, fmt.Sprintf("sizes from %s are refused: %s", tokenOf(ctx), why))
		return
	}
	text := fmt.Sprintf("its size from %s is refused: %s", tokenOf(ctx), why)
	s.mistakes.add(refusedSize, service, text)
	// A refused size from another source than the service's own does not block scale-downs.
	if owner := s.repeats.source(service); owner != "" && source != "" && owner != source {
		return
	}
	if isNew := s.refusals.add(service, refusal{source, text, time.Now()}); isNew {
		s.worker.EnforceRefusal(service) // This withdraws a published scale-down.
		s.worker.Enqueue(queue.Periodic, service)
	}
}

func (r *refusals) add(service string, last refusal) (isNew bool) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.services == nil {
		r.services = map[string]refusal{}
	}
	_, isKnown := r.services[service]
	r.services[service] = last
	return !isKnown
}

// recallRefusal restores a refusal after a restart, if the stored recommendation of the service has the reason SIZE_REFUSED.
func (s *Service) recallRefusal(service string) {
	if s.worker.State.HasReason(service, reason.SizeRefused) {
		s.refusals.add(service, refusal{text: "its size was refused before the server started", time: time.Now()})
	}
}

// accept ends the refusal of a service's size when a valid size has arrived from the same source, or from the source that the service
// belongs to. If the refused size named no source, a valid size from anybody ends the refusal.
func (s *Service) accept(service, source string) {
	s.refusals.mu.Lock()
	last, isRefused := s.refusals.services[service]
	// s.repeats.source returns the source that the service belongs to.
	isOver := isRefused && (last.source == "" || last.source == source || (source != "" && source == s.repeats.source(service)))
	if isOver {
		delete(s.refusals.services, service)
	}
	s.refusals.mu.Unlock()
	if isOver {
		s.mistakes.clear(refusedSize, service)
		s.worker.Enqueue(queue.Periodic, service)
	}
}

// Refusal returns why a service must not be scaled down, or the zero Reason.
func (s *Service) Refusal(service string) recommender.Reason {
	s.refusals.mu.Lock()
	defer s.refusals.mu.Unlock()
	last, ok := s.refusals.services[service]
	if !ok {
		return recommender.Reason{}
	}
	return recommender.Reason{Code: reason.SizeRefused, Message: "no scale-down until its source reports a valid size, as " + last.text}
}

// expire forgets the refusals that are older than the 8 days of usage which an evaluation reads.
func (r *refusals) expire() {
	r.mu.Lock()
	defer r.mu.Unlock()
	maps.DeleteFunc(r.services, func(_ string, last refusal) bool { return time.Since(last.time) > recommender.Window })
}
