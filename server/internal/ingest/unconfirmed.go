package ingest

import (
	"cmp"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/tidemark-project/tidemark/internal/model"
	"github.com/tidemark-project/tidemark/recommender"
	"github.com/tidemark-project/tidemark/recommender/reason"
	"github.com/tidemark-project/tidemark/server/internal/queue"
)

// Tables that were restored from a backup, or whose ClickHouse replica is behind, may lack the newest size of any service. If a service has
// grown from 2 to 8 GiB meanwhile, even a raise of the stored size to 3 GiB would shrink it. So the stored size counts as unconfirmed, and
// the service is not changed for a while. MarkRestoredUnconfirmed and MarkAllUnconfirmed begin that wait, and each evaluation asks
// IsUnconfirmed. The service may be changed again when one of these has happened:
//
//   - Anybody has reported a size of the service, through the API or in the tables (confirm).
//   - The ClickHouse replica has caught up, if its lag was the cause (EndLag).
//   - No size was reported for 90 seconds (expireUnconfirmed). The service's source, the program that reports its size, then writes sizes
//     only when they change. If that source is known to send reports about itself, the 90 seconds begin with its next one.
//   - A pod was OOM-killed at the stored limit, which shows that it has this limit (wasKilledAtLimit).
//
// The entry of a confirmed size is kept for longestRead, because an evaluation that is under way may have read the outdated size.

const (
	// repeatTime is how long a source has to repeat its sizes, which it should do every minute.
	repeatTime = 90 * time.Second
	// reportTime is how long the report of an OOM kill may have waited for a failover or for the server's start.
	reportTime = time.Minute
	// longestRead is how long an evaluation may go on with what it has read before a size was confirmed.
	longestRead = 10 * time.Minute
)

// unconfirmedSizes holds the services whose stored size may be outdated. The zero value is ready for concurrent use.
type unconfirmedSizes struct {
	mu       sync.Mutex
	services map[string]*unconfirmedSize
}

// unconfirmedSize is the wait for one service's size to be confirmed.
type unconfirmedSize struct {
	since, until time.Time // when the wait began, and when it ends without a report
	source       string    // the source that is waited for, if it is known to run and to repeat its sizes
	isForLag     bool      // it ends when the replica has caught up
	confirmed    time.Time // zero until then
}

// MarkRestoredUnconfirmed marks a size as unconfirmed if its row arrived before the tables were restored, or if the previous server had
// marked it so. restored is zero if there was no restore. Call it before the server answers calls.
func (s *Service) MarkRestoredUnconfirmed(rows []model.Service, restored time.Time) {
	sources := map[string]string{}
	for _, row := range rows {
		isOld := row.Time.Before(restored.Add(-time.Second)) // A row that has just arrived is dated up to a second too early.
		if row.Exists() && (isOld || s.worker.State.HasReason(row.Name, reason.SizeUnconfirmed)) {
			// Wait for the source if it watches the pods or is a component.
			sources[row.Name] = cmp.Or(watcherOf(row), s.ifComponent(row.Source))
		}
	}
	s.markUnconfirmed(sources, unconfirmedSize{})
}

// MarkAllUnconfirmed marks the sizes of all services as unconfirmed, for as long as a ClickHouse replica is behind. It runs no query.
func (s *Service) MarkAllUnconfirmed() {
	sources := map[string]string{}
	for _, service := range s.worker.State.Names() {
		sources[service] = cmp.Or(s.repeats.watcher(service), s.ifComponent(s.repeats.source(service)))
	}
	s.ForgetSizes() // Without the cache of stored sizes, the next reports are stored, and supply the sizes that the replica lacks.
	s.markUnconfirmed(sources, unconfirmedSize{isForLag: true})
}

// ifComponent returns the name of a source if it is a component, or was one before the server started, and else "". A component is a source
// or an agent that regularly tells the server that it is running.
func (s *Service) ifComponent(source string) string {
	if s.components.get(source) == nil && !s.components.wasStored(source) {
		return ""
	}
	return source
}

// markUnconfirmed begins a wait like base for each service that is not waiting already, and withdraws the published changes of the
// services. sources maps each service to the source to wait for, or to "".
func (s *Service) markUnconfirmed(sources map[string]string, base unconfirmedSize) {
	base.since, base.until = time.Now(), time.Now().Add(repeatTime)
	s.unconfirmed.mu.Lock()
	if s.unconfirmed.services == nil {
		s.unconfirmed.services = map[string]*unconfirmedSize{}
	}
	for service, source := range sources {
		if earlier := s.unconfirmed.services[service]; earlier == nil || !earlier.confirmed.IsZero() {
			wait := base
			wait.source = source
			s.unconfirmed.services[service] = &wait
		}
	}
	s.unconfirmed.mu.Unlock()
	s.worker.EnforceUnconfirmed(slices.Collect(maps.Keys(sources)))
}

// confirm marks the size of a service as confirmed by a report, unless the report is from before the size became unconfirmed. The reported
// size must already be in the tables.
func (s *Service) confirm(service string, reported time.Time) {
	s.unconfirmed.mu.Lock()
	wait := s.unconfirmed.services[service]
	isNews := wait != nil && wait.confirmed.IsZero() && !reported.Before(wait.since)
	if isNews {
		wait.confirmed = time.Now()
	}
	s.unconfirmed.mu.Unlock()
	if isNews {
		s.worker.Enqueue(queue.Periodic, service)
	}
}

// EndLag confirms the sizes that MarkAllUnconfirmed has marked, as the tables have all rows again.
func (s *Service) EndLag() {
	s.confirmWhere(func(wait *unconfirmedSize) bool { return wait.isForLag })
}

// expireUnconfirmed ends the wait for sources that do not repeat their sizes. For a source that reports as a component, repeatTime begins
// only when that source has reported again.
func (s *Service) expireUnconfirmed() {
	now := time.Now()
	s.confirmWhere(func(wait *unconfirmedSize) bool {
		// The source has shown no sign of life since the wait began, so postpone the end of the wait.
		if wait.source != "" && s.components.get(wait.source).GetReportTime().AsTime().Before(wait.since) {
			wait.until = now.Add(repeatTime)
		}
		return now.After(wait.until)
	})
}

// confirmWhere confirms the sizes that meet a condition, and forgets those that were confirmed long ago.
func (s *Service) confirmWhere(isOver func(*unconfirmedSize) bool) {
	var ended []string
	s.unconfirmed.mu.Lock()
	for service, wait := range s.unconfirmed.services {
		switch {
		case wait.confirmed.IsZero() && isOver(wait):
			wait.confirmed, ended = time.Now(), append(ended, service)
		case !wait.confirmed.IsZero() && time.Since(wait.confirmed) > longestRead:
			delete(s.unconfirmed.services, service)
		}
	}
	s.unconfirmed.mu.Unlock()
	s.worker.Enqueue(queue.Periodic, ended...)
}

// IsUnconfirmed reports whether the size in a history may be outdated.
func (s *Service) IsUnconfirmed(service string, h *model.History) bool {
	s.unconfirmed.mu.Lock()
	defer s.unconfirmed.mu.Unlock()
	wait := s.unconfirmed.services[service]
	if wait == nil {
		return false
	}
	// h.Now is when the history was read. One that was read before the confirmation may still have the old size.
	if !wait.confirmed.IsZero() && h.Now.After(wait.confirmed) {
		return false
	}
	// Only an OOM kill can still confirm the size, and a kill says nothing about CPU and replicas. In Kubernetes, the agent compares those
	// with the pods. A service without a workload has no such check, so it waits for its source if it has one.
	if wait.source != "" && h.Workload == nil {
		return true
	}
	return !wasKilledAtLimit(h, wait.since)
}

// wasKilledAtLimit reports whether the newest OOM kill was at the stored limit, and has been reported since a time.
func wasKilledAtLimit(h *model.History, since time.Time) bool {
	var newest recommender.Signal
	for _, signal := range h.Signals {
		if signal.Kill && !signal.Time.Before(newest.Time) {
			newest = signal
		}
	}
	// A kill from shortly before that time counts too, if its report arrived only afterwards.
	hasJustArrived := newest.Time.After(since.Add(-reportTime)) && !h.LastArrival().Before(since.Truncate(time.Millisecond))
	isNew := hasJustArrived || newest.Time.After(since)
	return isNew && newest.MemoryBytes == cmp.Or(h.Limits.MemoryBytes, h.Current.MemoryBytes)
}
