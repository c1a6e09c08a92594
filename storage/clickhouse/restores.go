package clickhouse

import (
	"context"
	"fmt"
	"slices"
	"time"
)

// Tables that are restored from a backup lack the resizes that were made after the backup. The stored size of any service may then be
// wrong, so Tidemark's server has to notice a restore. There are two kinds:
//
//   - ClickHouse's own RESTORE gives each table a new UUID. The table "restores" lists the UUIDs that the table of sizes,
//     service_allocations, has had.
//   - `tidemark restore` unpacks the files of the embedded ClickHouse, which keeps their UUIDs. ClickHouse does not run on them yet, so the
//     command cannot insert a row. It adds a file that defines RestoreFunction instead.
//
// A migration changes neither the UUID nor that function.

const (
	restoresTable = "restores"

	// RestoreFunction is an SQL function in the embedded ClickHouse that returns the time of its last restore, in Unix microseconds.
	RestoreFunction = "tidemark_restored_at"
)

// DefineRestoreFunction returns the definition of RestoreFunction for a restore at a time.
func DefineRestoreFunction(restored time.Time) string {
	return fmt.Sprintf("CREATE FUNCTION %s AS () -> %d\n", RestoreFunction, restored.UnixMicro())
}

// NoticeRestore returns when the tables were created or last restored, and records a restore that is not recorded yet. If the time is
// unknown, as while the table "restores" is missing or forbidden, it returns a time before all rows.
func (db *DB) NoticeRestore(ctx context.Context) (time.Time, error) {
	restored, err := db.noticeNewUUID(ctx)
	// The table is optional, so tolerate drops the error if it is missing or forbidden.
	if err := db.tolerate(restoresTable, err); err != nil {
		return time.Time{}, err
	}
	unpacked, err := db.unpackedAt(ctx)
	if unpacked.After(restored) {
		return unpacked, err
	}
	return restored, err
}

// noticeNewUUID returns since when service_allocations has had its UUID, and records a new UUID. If only that insert fails, it returns the
// correct time together with the error.
func (db *DB) noticeNewUUID(ctx context.Context) (time.Time, error) {
	sharded, err := db.isSharded(ctx)
	if err != nil {
		return time.Time{}, err
	}
	var (
		uuid              string
		defined, recorded time.Time
		times             []time.Time
	)
	// With shards, look at the table with the rows. The Distributed table in front of it gets a new UUID with each migration.
	database := Schema{Database: db.config.Database, Sharded: sharded}.localDatabase()
	sql := "SELECT toString(uuid), metadata_modification_time FROM system.tables WHERE name = 'service_allocations' AND database = " + quoteText(database)
	if err := db.scanOne(ctx, sql, &uuid, &defined); err != nil || uuid == "" {
		return time.Time{}, err
	}
	// Each shard may have a row for the UUID, from its own migration.
	sql = fmt.Sprintf("SELECT restored_at FROM %s WHERE table_uuid = %s", db.table(restoresTable), quoteText(uuid))
	if err := db.scan(ctx, sql, func() { times = append(times, recorded) }, &recorded); err != nil {
		return time.Time{}, err
	}
	if len(times) > 0 {
		return slices.MinFunc(times, time.Time.Compare), nil
	}
	// The UUID is new, so the time of the table's definition is that of the restore. Store it, because the next ALTER changes that time,
	// which must not look like another restore.
	return defined, db.insertRows(ctx, restoresTable, "table_uuid, restored_at", [][]any{{uuid, defined}})
}

// unpackedAt returns when `tidemark restore` has unpacked the files of the embedded ClickHouse, or the zero time.
func (db *DB) unpackedAt(ctx context.Context) (unpacked time.Time, err error) {
	if r := db.replica.Load(); r == nil || r.name != embeddedName {
		return time.Time{}, nil // The connected server is not the embedded ClickHouse.
	}
	var micros int64
	sql := "SELECT toInt64OrZero(extract(create_query, '[0-9]+')) FROM system.functions WHERE name = " + quoteText(RestoreFunction)
	err = db.scan(ctx, sql, func() { unpacked = time.UnixMicro(micros) }, &micros)
	return unpacked, err
}
