package clickhouse

import (
	"context"
	"errors"
	"fmt"
	"strings"

	"github.com/tidemark-project/tidemark/internal/model"
	"github.com/tidemark-project/tidemark/recommender/size"
)

// This file keeps Tidemark working while an optional table is missing or forbidden (ErrSetup). Memory is then still raised after an OOM
// kill. But the table's rows might have forbidden a scale-down, so the scale-downs that depend on the table are held back. For example,
// without service_page_cache no memory is scaled down, while CPU still is.
//
// A history is the input from which one service's recommendation is computed, and h has the histories of one read. The steps are:
//
//  1. A query fails, and its caller passes the error to tolerate or tolerateRead. These record the table, and return nil.
//  2. holdForTables copies the recorded tables into the histories, where the recommender sees them.
//  3. CheckOptional examines the recorded tables again. It reports those that are still unusable, and forgets the others.
//
// There are three records, which differ in what they hold back:
//
//   - db.failingTables, set by tolerate: scale-downs of all services, in all later reads. It serves for inserts, for example.
//   - h.unreadable, set by tolerateRead: scale-downs of the services in this read. The next read tries the table again.
//   - db.failedReads, also set by tolerateRead: nothing. It outlives h, so that CheckOptional knows which tables to examine.

// tolerate takes the result of a query on an optional table. If the table is missing or forbidden (ErrSetup), it records that and returns
// nil. The scale-downs that depend on the table are then held back for all services, until such a query succeeds or CheckOptional finds the
// table in order. Other errors are returned unchanged.
func (db *DB) tolerate(table string, err error) error {
	switch {
	case err == nil:
		db.failingTables.Delete(table)
	case errors.Is(err, ErrSetup):
		db.failingTables.Store(table, err)
		return nil
	}
	return err
}

// tolerateRead is like tolerate for a query that reads histories. It holds back scale-downs only for the histories in h.
func (db *DB) tolerateRead(h *histories, table string, err error) error {
	if !errors.Is(err, ErrSetup) {
		return err
	}
	db.failedReads.Store(table, err)
	h.unreadable.Store(table, err)
	return nil
}

// holdForTables marks each history with the tables that cannot be used, so that the recommender holds back the scale-downs which their rows
// could have forbidden.
func (db *DB) holdForTables(h *histories) {
	for _, table := range Tables {
		_, isFailing := db.failingTables.Load(table.Name)
		if _, isUnreadable := h.unreadable.Load(table.Name); isFailing || isUnreadable {
			for _, history := range h.found {
				table.hold(history)
			}
		}
	}
}

// hold records in a history that the table cannot be used. The table's traits holdsCPU and holdsMemory say which resources must not be
// scaled down without it.
func (t Table) hold(h *model.History) {
	// adjustmentsTable records why Tidemark has changed a size. Without it, CPU that is added only for a surge of load would later look
	// like a person's raise, so CausesUnknown keeps the recommender from adding any.
	h.CausesUnknown = h.CausesUnknown || t.Name == adjustmentsTable
	if t.is(holdsCPU) {
		h.MissingTables[size.CPU] = t.Name
	}
	if t.is(holdsMemory) {
		h.MissingTables[size.Memory] = t.Name
	}
}

// insertOptional is insertRows for rows that are left out if their table cannot be used.
func (db *DB) insertOptional(ctx context.Context, table, columns string, rows [][]any) error {
	if len(rows) == 0 {
		return nil
	}
	return db.tolerate(table, db.insertRows(ctx, table, columns, rows))
}

// insertThroughViews runs an insert into a table from which materialized views fill other tables. ClickHouse refuses the whole insert if
// one of those other tables is missing. The insert is then repeated with a setting that skips the views of missing tables.
//
// It is not repeated while recommendation_signals is unusable. The insert would succeed, but its signals, such as OOM kills, would be lost.
func (db *DB) insertThroughViews(ctx context.Context, insert func(context.Context) error) error {
	err := insert(ctx)
	if !errors.Is(err, ErrSetup) || db.checkTable(ctx, "recommendation_signals") != nil {
		return err
	}
	if insert(requireSetting(ctx, "ignore_materialized_views_with_dropped_target_table")) != nil {
		return err // It names the cause, while the second error may only say that the user cannot change settings.
	}
	return nil
}

// CheckOptional returns a sentence for each optional table that is missing, and for each that Tidemark's ClickHouse user has no right to
// use. It examines only the tables that the user cannot see or whose queries have failed, so normally it needs a single query.
func (db *DB) CheckOptional(ctx context.Context) (missing, forbidden []string, err error) {
	// Accept no cached list of tables (a maximum age of 0). Checks are rare, so a problem that the cache misses would stay hidden for long.
	states, err := db.readTableStates(ctx, 0)
	if err != nil {
		return nil, nil, err
	}
	for _, table := range Tables {
		_, isFailing := db.failingTables.Load(table.Name)
		_, hasFailedRead := db.failedReads.Load(table.Name)
		_, isVisible := states.byTable[table.Name]
		isInOrder := isVisible && !isFailing && !hasFailedRead
		if isInOrder || !table.IsOptional() {
			continue
		}
		err := db.checkTable(ctx, table.Name)
		if err == nil {
			db.failingTables.Delete(table.Name)
			db.failedReads.Delete(table.Name)
			continue
		}
		sentence := fmt.Sprintf("the server works without the table %s: %s", table.Name, strings.TrimPrefix(err.Error(), ErrSetup.Error()+": "))
		switch {
		case errors.Is(err, errForbidden):
			forbidden = append(forbidden, sentence)
		case errors.Is(err, ErrSetup):
			missing = append(missing, sentence)
		default:
			return nil, nil, err
		}
	}
	// targetsWarning adds a sentence while Tidemark cannot find out from which time on the stored causes of resizes are complete.
	return missing, append(forbidden, db.targetsWarning()...), nil
}
