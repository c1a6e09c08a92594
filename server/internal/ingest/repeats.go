package ingest

import (
	"cmp"
	"hash/maphash"
	"sync"
	"time"
	"unique"

	"github.com/tidemark-project/tidemark/internal/model"
	"github.com/tidemark-project/tidemark/recommender/size"
)

// repeats is a cache of the newest stored size of each service. Sources repeat all their sizes every minute, and to look each of them up in
// ClickHouse would cost more than all evaluations. The cache recognizes a report that repeats the stored row, and one that differs from it
// only in the size and the limits.
//
// It has only services that belong to a source and whose name no other source claims. Whatever may have changed a row removes it from the
// cache, so the next report is looked up again.
type repeats struct {
	mu     sync.Mutex
	newest map[string]known // by service
}

// known is what the cache keeps of a row.
type known struct {
	size    size.Size
	limits  size.Limits
	arrived int64  // Unix time in milliseconds
	hash    uint64 // of the rest of the row
	source  unique.Handle[string]
	watches bool // the source watches the pods through the Kubernetes API, and so sees every change
}

var seed = maphash.MakeSeed()

// hashOf returns a hash of what Service.Equal compares, apart from the size, the limits and the conflict.
func hashOf(row model.Service) uint64 {
	w := row.Workload
	hash := maphash.Comparable(seed, struct {
		asleep, hasWorkload bool
		texts               [7]string
	}{
		row.Asleep, w != nil,
		[...]string{row.Source, w.GetCluster(), w.GetNamespace(), w.GetKind(), w.GetName(), w.GetContainer(), w.GetUid()},
	})
	for name, value := range row.Labels {
		hash += maphash.Comparable(seed, [2]string{name, value}) // A sum does not depend on the order of the map.
	}
	return hash
}

// has reports whether a row is known to equal the newest one of its service.
func (r *repeats) has(row model.Service) bool {
	newest, ok := r.recall(row)
	return ok && newest.Size == row.Size && newest.Limits == row.Limits
}

// recall returns the newest row of a service, if it is known to differ from the given one in no more than size and limits.
func (r *repeats) recall(row model.Service) (model.Service, bool) {
	r.mu.Lock()
	defer r.mu.Unlock()
	newest, ok := r.newest[row.Name]
	if !ok || row.Conflict != "" || newest.hash != hashOf(row) {
		return model.Service{}, false
	}
	// The rest of the stored row equals the given one. The cache does not keep the origin, which says where a change of size came from.
	row.Size, row.Limits, row.Time, row.Origin = newest.size, newest.limits, time.UnixMilli(newest.arrived), ""
	return row, true
}

// watcher returns the source that is known to watch the pods of a service, or "".
func (r *repeats) watcher(service string) string {
	r.mu.Lock()
	defer r.mu.Unlock()
	if newest := r.newest[service]; newest.watches {
		return newest.source.Value()
	}
	return ""
}

// source returns the source that a service is known to belong to, or "".
func (r *repeats) source(service string) string {
	r.mu.Lock()
	defer r.mu.Unlock()
	if newest, ok := r.newest[service]; ok {
		return newest.source.Value()
	}
	return ""
}

// remember caches the newest row of a service. The caller must make sure that no other goroutine is writing a row of that service. It skips
// deletions, rows with a conflict or without a source, and rows that are dated in the future, which the next report has to replace.
func (r *repeats) remember(row model.Service) {
	hasOneSource := row.Source != "" && row.Conflict == ""
	if !hasOneSource || !row.Exists() || row.DatedAhead {
		return
	}
	arrived := cmp.Or(row.Time, time.Now())
	r.mu.Lock()
	defer r.mu.Unlock()
	r.newest[row.Name] = known{row.Size, row.Limits, arrived.UnixMilli(), hashOf(row), unique.Make(row.Source), watcherOf(row) != ""}
}

func (r *repeats) forget(service string) {
	r.mu.Lock()
	defer r.mu.Unlock()
	delete(r.newest, service)
}

// RememberSizes fills the cache with the rows that the server has read at its start. Call it before the server answers calls. It also
// restores the block on scale-downs of the services whose last reported size was invalid.
func (s *Service) RememberSizes(rows []model.Service) {
	for _, row := range rows {
		s.repeats.remember(row)
		s.recallRefusal(row.Name)
	}
}

// ForgetSizes empties the cache, so that the next report of each service is compared with the tables. They may have lost its row.
func (s *Service) ForgetSizes() {
	s.repeats.mu.Lock()
	defer s.repeats.mu.Unlock()
	clear(s.repeats.newest)
}

// NoticeSizes is given rows that were read from the tables, whoever wrote them. If a row differs from the cached one, the service is
// removed from the cache, so that the source's next report is compared with the tables and can correct the row. A new row also confirms the
// size of its service, which ends the wait that follows a restore or a lag of the tables.
func (s *Service) NoticeSizes(rows []model.Service) {
	for _, row := range rows {
		if !s.repeats.has(row) || row.DatedAhead {
			s.repeats.forget(row.Name)
		}
		s.confirm(row.Name, row.Time)
	}
}
