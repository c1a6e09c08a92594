package clickhouse

import (
	"context"
	"errors"
	"fmt"
	"strings"

	"github.com/tidemark-project/tidemark/internal/model"
	"github.com/tidemark-project/tidemark/recommender/size"
)

// This file lets rescues continue while an optional table is missing or forbidden.

// tolerate notes the result of a query on an optional table, and drops an ErrSetup. The table then holds its scale-downs in all
// histories, until such a query succeeds or CheckOptional finds the table in order.
func (db *DB) tolerate(table string, err error) error {
	switch {
	case err == nil:
		db.failing.Delete(table)
	case errors.Is(err, ErrSetup):
		db.failing.Store(table, err)
		return nil
	}
	return err
}

// tolerateRead is tolerate for a read of histories, and holds scale-downs only in those.
func (db *DB) tolerateRead(h *histories, table string, err error) error {
	if !errors.Is(err, ErrSetup) {
		return err
	}
	db.suspects.Store(table, err)
	h.unreadable.Store(table, err)
	return nil
}

// holdForTables holds the scale-downs that the tables which cannot be used could have forbidden.
func (db *DB) holdForTables(h *histories) {
	for _, table := range Tables {
		_, isFailing := db.failing.Load(table.Name)
		if _, isUnreadable := h.unreadable.Load(table.Name); isFailing || isUnreadable {
			for _, history := range h.found {
				table.hold(history)
			}
		}
	}
}

func (t Table) hold(h *model.History) {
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

// insertThroughViews runs an insert into a table that views read. ClickHouse refuses it if the target of any view is missing, so
// it is then repeated without those views. That is not done while the table of signals is missing, as it would lose them.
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

// CheckOptional returns a sentence for each optional table that is missing, and for each to which the server lacks a right. It needs
// only one query while all are in order, as it only tries the tables that the user cannot see or whose queries have failed.
func (db *DB) CheckOptional(ctx context.Context) (missing, forbidden []string, err error) {
	states, err := db.readTableStates(ctx, 0) // Checks are far apart, so what an older reading misses would long go unnamed.
	if err != nil {
		return nil, nil, err
	}
	for _, table := range Tables {
		_, isFailing := db.failing.Load(table.Name)
		_, isSuspect := db.suspects.Load(table.Name)
		_, isVisible := states.byTable[table.Name]
		isInOrder := isVisible && !isFailing && !isSuspect
		if isInOrder || !table.IsOptional() {
			continue
		}
		err := db.checkTable(ctx, table.Name)
		if err == nil {
			db.failing.Delete(table.Name)
			db.suspects.Delete(table.Name)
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
	return missing, append(forbidden, db.targetsWarning()...), nil
}
