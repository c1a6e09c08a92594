package clickhouse

import (
	"context"
	"fmt"

	"github.com/ClickHouse/ch-go/proto"
)

// Damage describes a table with parts that ClickHouse could not read, and has detached.
type Damage struct {
	Database, Table string
	Parts           uint64

	renamed string // clauses that drop the parts with a suffix such as _try1, which DROP DETACHED PARTITION skips
}

// LosesSizesOrSignals reports whether the missing rows may have forbidden a scale-down.
func (d Damage) LosesSizesOrSignals() bool { return findTable(d.Table).is(guarding) }

// String returns the cause and the remedy in one line.
func (d Damage) String() string {
	parts := "1 broken part"
	if d.Parts != 1 {
		parts = fmt.Sprintf("%d broken parts", d.Parts)
	}
	return fmt.Sprintf("%s has %s, as after a power loss or a disk fault, and may lack rows: restore a backup, or accept that and delete its detached parts with "+
		"tidemark sql \"ALTER TABLE %s.%s DROP DETACHED PARTITION ALL%s SETTINGS allow_drop_detached = 1\"",
		d.Table, parts, quoteName(d.Database), quoteName(d.Table), d.renamed)
}

// Damage lists the tables that have broken parts on the connected server. It returns none to a user who may not read
// system.detached_parts, which the grants of earlier releases lack.
func (db *DB) Damage(ctx context.Context) ([]Damage, error) {
	databases := []string{db.config.Database, Schema{Database: db.config.Database, Sharded: true}.localDatabase()}
	sql := fmt.Sprintf(`SELECT database, table, count(),
			arrayStringConcat(arraySort(groupArrayIf(concat(', DROP DETACHED PART \'', name, '\''), match(name, '^[\\w-]+_try\\d+$'))))
		FROM system.detached_parts WHERE database IN (%s) AND startsWith(name, 'broken') GROUP BY database, table ORDER BY database, table`,
		quoteTexts(databases))
	var found []Damage
	var d Damage
	err := db.call(ctx, func(ctx context.Context, l *layout) error {
		found = nil
		err := db.scanRows(ctx, l.settings, sql, func() { found = append(found, d) }, &d.Database, &d.Table, &d.Parts, &d.renamed)
		if exception, ok := asException(err); ok && exception.Code == proto.ErrAccessDenied {
			return nil
		}
		return err
	})
	return found, err
}

func (db *DB) checkParts(ctx context.Context, note func(string, ...any)) error {
	found, err := db.Damage(ctx)
	for _, damage := range found {
		note("%s", damage)
	}
	return err
}
