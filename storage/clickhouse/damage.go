package clickhouse

import (
	"context"
	"errors"
	"fmt"
	"strings"
)

// Damage describes a table with broken parts. A part is a directory with some of a table's rows. When ClickHouse cannot read one, as after
// a power loss, it detaches the part and goes on without those rows.
type Damage struct {
	Database, Table string
	Parts           uint64

	dropClauses string // SQL that drops the parts with a suffix such as _try1, which DROP DETACHED PARTITION skips
}

// LosesSizesOrSignals reports whether the table holds rows that can forbid a scale-down, such as past sizes or OOM kills. Without the lost
// rows, a workload might be scaled down wrongly.
func (d Damage) LosesSizesOrSignals() bool { return findTable(d.Table).is(forbidsScaleDown) }

// String returns the cause and the remedy in one line.
func (d Damage) String() string {
	parts := "1 broken part"
	if d.Parts != 1 {
		parts = fmt.Sprintf("%d broken parts", d.Parts)
	}
	return fmt.Sprintf("%s has %s, as after a power loss or a disk fault, and may lack rows: restore a backup, or accept that and delete its detached parts with "+
		"tidemark sql \"ALTER TABLE %s.%s DROP DETACHED PARTITION ALL%s SETTINGS allow_drop_detached = 1\"",
		d.Table, parts, quoteName(d.Database), quoteName(d.Table), d.dropClauses)
}

// Damage lists the tables that have broken parts on the connected server.
func (db *DB) Damage(ctx context.Context) ([]Damage, error) {
	// With shards, the rows are in a second database, and the first has only Distributed tables.
	databases := []string{db.config.Database, Schema{Database: db.config.Database, Sharded: true}.localDatabase()}
	// First list all broken parts. Usually there are none, and the second query, which needs more grants, is not run.
	found, err := db.brokenParts(ctx, databases, "false")
	if err != nil || len(found) == 0 {
		return found, err
	}
	// A replicated table fetches a broken part again from another replica, and then nothing is lost. That shows as an active part that
	// covers the block numbers of the broken one. But such a part may lack the rows if the table is not replicated, or if no other replica
	// had the part (lost_part_count), so it proves nothing in those cases.
	isFetched := fmt.Sprintf(`(database, table, name) IN (
		SELECT broken.database, broken.table, broken.name FROM system.detached_parts AS broken
		JOIN system.parts AS part ON broken.database = part.database AND broken.table = part.table AND broken.partition_id = part.partition_id
		WHERE part.database IN (%[1]s) AND part.active AND part.min_block_number <= broken.min_block_number AND part.max_block_number >= broken.max_block_number
			AND (part.database, part.table) IN (SELECT database, table FROM system.replicas WHERE database IN (%[1]s) AND lost_part_count = 0))`,
		quoteTexts(databases))
	if lost, err := db.brokenParts(ctx, databases, isFetched); !errors.Is(err, errForbidden) {
		return lost, err
	}
	// The user may not read system.parts and system.replicas, which are granted only on a cluster. So all broken parts count as lost.
	return found, nil
}

// brokenParts lists the broken parts by table. It leaves out the parts that meet the SQL condition isHarmless.
func (db *DB) brokenParts(ctx context.Context, databases []string, isHarmless string) ([]Damage, error) {
	sql := fmt.Sprintf(`SELECT database, table, count(),
			arrayStringConcat(arraySort(groupArrayIf(concat(', DROP DETACHED PART \'', name, '\''), match(name, '^[\\w-]+_try\\d+$'))))
		FROM system.detached_parts WHERE database IN (%s) AND startsWith(name, 'broken') AND NOT (%s) GROUP BY database, table ORDER BY database, table`,
		quoteTexts(databases), isHarmless)
	var found []Damage
	var d Damage
	err := db.scan(ctx, sql, func() { found = append(found, d) }, &d.Database, &d.Table, &d.Parts, &d.dropClauses)
	return found, err
}

// checkParts is the step of `tidemark schema check` that reports broken parts.
func (db *DB) checkParts(ctx context.Context, addProblem func(string, ...any)) error {
	found, err := db.Damage(ctx)
	if errors.Is(err, errForbidden) {
		addProblem("broken parts cannot be listed: %s", strings.TrimPrefix(err.Error(), ErrSetup.Error()+": "))
		return nil
	}
	for _, damage := range found {
		addProblem("%s", damage)
	}
	return err
}
