package clickhouse

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/tidemark-project/tidemark/internal/model"
)

// A service is one container of a workload, and is known by its name. A conflict means that several workloads map to the same name. A text
// that describes the conflict is stored with the service's size. If the workloads are reported by two different programs (sources), the
// table service_conflicts also says which program has found the conflict: the reporter.
//
// That table is optional. If it is missing or forbidden, insertOptional and tolerate record that and return no error.

// saveReporters stores the reporter of each conflict. It is called before the sizes are stored, so that a reader who sees a conflict also
// sees its reporter.
func (db *DB) saveReporters(ctx context.Context, services []model.Service, now time.Time) error {
	var rows [][]any
	for _, s := range services {
		if s.Conflict != "" && s.ConflictReporter != "" {
			rows = append(rows, []any{s.Name, model.ValidText(s.Conflict, model.MaxProblemLength), s.ConflictReporter, now})
		}
	}
	return db.insertOptional(ctx, "service_conflicts", "service, conflict, reporter, reported_at", rows)
}

// readReporters fills in ConflictReporter. Conflicts are rare, so this usually costs no query.
func (db *DB) readReporters(ctx context.Context, services []model.Service) error {
	inConflict := map[string]*model.Service{}
	for i, s := range services {
		if s.Conflict != "" {
			inConflict[s.Name] = &services[i]
		}
	}
	if len(inConflict) == 0 {
		return nil
	}
	var service, conflict, reporter string
	sql := fmt.Sprintf("SELECT service, conflict, reporter FROM %s FINAL WHERE %s",
		db.table("service_conflicts"), oneOf(slices.Sorted(maps.Keys(inConflict))))
	err := db.scan(ctx, sql, func() {
		// A row with another text is about an earlier conflict of the service.
		if s := inConflict[service]; s != nil && s.Conflict == conflict {
			s.ConflictReporter = model.ValidText(reporter, model.MaxNameLength)
		}
	}, &service, &conflict, &reporter)
	return db.tolerate("service_conflicts", err)
}
