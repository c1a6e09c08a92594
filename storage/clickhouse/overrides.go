package clickhouse

import (
	"context"
	"fmt"
	"time"

	"github.com/tidemark-project/tidemark/internal/model"
	"github.com/tidemark-project/tidemark/recommender"
	"github.com/tidemark-project/tidemark/recommender/size"
)

// An override is what a person has set for a time: a hold, which stops all changes of a service, a pin, which fixes its size, or a minimum
// for its size. A hold can also name a pattern instead of one service, and the column service is then empty. To release an override is to
// end it early. That writes a second row with the same ID, which replaces the first.

const (
	maxReasonLength = 500 // of the reason that a person gives; the API has the same limit

	overridesTable  = "service_overrides"
	overrideColumns = "id, kind, service, pattern, tenants, cpu_millis, memory_bytes, replicas, cpu_limit_millis, memory_limit_bytes, at_least, forced, " +
		"start_time, end_time, created_at, author, token, reason, released_at, release_author, release_token, release_reason"
)

// SaveOverrides stores overrides with one insert. One that has been released replaces the row with the same ID.
func (db *DB) SaveOverrides(ctx context.Context, overrides []*model.Override) error {
	orNull := func(t time.Time) *time.Time {
		if t.IsZero() {
			return nil
		}
		return &t
	}
	rows := make([][]any, len(overrides))
	for i, o := range overrides {
		rows[i] = []any{
			o.ID, o.Kind, o.Service, o.Pattern, o.Tenants, uint32(o.Size.CPUMillis), uint64(o.Size.MemoryBytes), uint32(o.Size.Replicas),
			uint32(o.Limits.CPUMillis), uint64(o.Limits.MemoryBytes), o.AtLeast, o.Forced, o.Start, orNull(o.End),
			o.Created.Time, o.Created.Author, o.Created.Token, o.Created.Reason,
			orNull(o.Released.Time), o.Released.Author, o.Released.Token, o.Released.Reason,
		}
	}
	return db.insertRows(ctx, overridesTable, overrideColumns, rows)
}

// OverridesVersion returns a text that changes whenever a row is added or deleted.
func (db *DB) OverridesVersion(ctx context.Context) (version string, err error) {
	err = db.scanOne(ctx, "SELECT toString((count(), max(arrived_at))) FROM "+db.table(overridesTable), &version)
	return version, err
}

// OverrideFilter selects overrides.
type OverrideFilter struct {
	NotEndedAt time.Time // leaves out the overrides that have ended or were released before this time
	Services   []string  // if not empty, selects only the overrides of these services and those with a pattern
	ID         string    // if not empty, selects only the override with this ID
}

// prewhere returns the filter's conditions on the columns that a release does not change. They are true for both rows of an override or for
// neither. So they are safe in PREWHERE, which ClickHouse checks before FINAL picks the later of the two rows. ClickHouse then reads little
// of a table that is full of ended pins.
func (f OverrideFilter) prewhere() string {
	conditions := fmt.Sprintf("ifNull(end_time >= toDateTime(%d), true)", f.NotEndedAt.Unix())
	if len(f.Services) > 0 {
		conditions += " AND (service = '' OR " + oneOf(f.Services) + ")"
	}
	if f.ID != "" {
		conditions += " AND id = " + quoteText(f.ID)
	}
	return conditions
}

// Overrides yields the valid overrides that a filter selects, in any order. Other programs can write anything into the table, so amounts
// and texts are cleaned. The tokens are the names of API tokens, not secrets.
func (db *DB) Overrides(ctx context.Context, filter OverrideFilter, yield func(*model.Override)) error {
	var (
		row                     model.Override
		cpu, replicas, cpuLimit uint32
		memory, memoryLimit     uint64
		end, released           *time.Time
	)
	sql := fmt.Sprintf("SELECT %s FROM %s FINAL PREWHERE %s WHERE ifNull(released_at >= toDateTime(%d), true)",
		overrideColumns, db.table(overridesTable), filter.prewhere(), filter.NotEndedAt.Unix())
	return db.scan(ctx, sql, func() {
		o := row
		o.Size = model.AllocatedSize(cpu, memory, replicas)
		if limits := model.AllocatedSize(cpuLimit, memoryLimit, 0); limits != (size.Size{}) {
			o.Limits = size.Limits{Known: true, CPUMillis: limits.CPUMillis, MemoryBytes: limits.MemoryBytes}
		}
		if end != nil {
			o.End = *end
		}
		if released != nil {
			o.Released.Time = *released
		}
		for _, text := range []*string{&o.ID, &o.Service, &o.Pattern, &o.Created.Author, &o.Created.Token, &o.Released.Author, &o.Released.Token} {
			*text = model.ValidText(*text, model.MaxNameLength)
		}
		for _, text := range []*string{&o.Created.Reason, &o.Released.Reason} {
			*text = model.ValidText(*text, maxReasonLength)
		}
		for i, tenant := range o.Tenants {
			o.Tenants[i] = model.ValidText(tenant, model.MaxNameLength)
		}
		if o.IsValid() {
			yield(&o)
		}
		// Reset what the driver would otherwise reuse for the next row, or leave unchanged for a NULL.
		row.Tenants, end, released = nil, nil, nil
	}, &row.ID, &row.Kind, &row.Service, &row.Pattern, &row.Tenants, &cpu, &memory, &replicas, &cpuLimit, &memoryLimit, &row.AtLeast, &row.Forced,
		&row.Start, &end, &row.Created.Time, &row.Created.Author, &row.Created.Token, &row.Created.Reason,
		&released, &row.Released.Author, &row.Released.Token, &row.Released.Reason)
}

// PastTargets returns, by service, the past recommendations that told an agent to change the size. The size to apply is called the target.
func (db *DB) PastTargets(ctx context.Context, services []string) (map[string][]recommender.PastTarget, error) {
	targets := map[string][]recommender.PastTarget{}
	for _, batch := range nameBatches(services) {
		isChange := " AND (target_cpu_millis, target_memory_bytes, target_replicas) != (current_cpu_millis, current_memory_bytes, current_replicas)"
		err := db.readRevisions(ctx, oneOf(batch)+isChange, func(r Revision) {
			targets[r.Service] = append(targets[r.Service], recommender.PastTarget{Time: time.UnixMicro(r.Number), Current: r.Current, Target: r.Target})
		})
		if err != nil {
			return nil, err
		}
	}
	return targets, nil
}
