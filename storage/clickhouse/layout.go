package clickhouse

import (
	"context"
	"maps"
	"slices"
	"strings"

	chgo "github.com/ClickHouse/clickhouse-go/v2"
)

// layout describes how ClickHouse keeps the tables (on one server, replicated, sharded, or on ClickHouse Cloud), and has the settings that
// every query needs because of that. loadLayout finds it out once for each ClickHouse server that Tidemark connects to.
type layout struct {
	sharded  bool // queries go to Distributed tables, which forward them to the shards
	isCloud  bool // the tables have ClickHouse Cloud's table engine, SharedMergeTree
	readOnly bool // the user may change no setting
	settings chgo.Settings
}

// forContext returns the layout for one query: l plus the settings that its context asks for. A query's settings come from four places, of
// which a later one wins:
//  1. loadLayout chooses those that this kind of installation needs.
//  2. overrideSettings adds some for one context. They are left out for a read-only user.
//  3. The user's connection string may have some (db.settings).
//  4. requireSetting turns on one that the statement cannot do without. It is sent even for a read-only user.
func (db *DB) forContext(ctx context.Context, l *layout) *layout {
	overrides, _ := ctx.Value(overridesKey{}).(chgo.Settings)
	l = db.withOverrides(l, overrides)
	setting, ok := ctx.Value(requiredKey{}).(string)
	if !ok {
		return l
	}
	settings := maps.Clone(l.settings)
	settings[setting] = 1
	return &layout{sharded: l.sharded, isCloud: l.isCloud, settings: settings}
}

type requiredKey struct{}

// requireSetting turns a setting on for the statements of a context. They fail for a user who may not change it.
func requireSetting(ctx context.Context, name string) context.Context {
	return context.WithValue(ctx, requiredKey{}, name)
}

type overridesKey struct{}

// overrideSettings adds settings to the queries of a context. Unlike those of requireSetting, they are left out for a read-only user.
func overrideSettings(ctx context.Context, settings chgo.Settings) context.Context {
	return context.WithValue(ctx, overridesKey{}, settings)
}

// withOverrides returns a layout with further settings. The settings that the user has put into the connection string (db.settings) take
// precedence. For a read-only user, who may not change settings, it returns the layout unchanged.
func (db *DB) withOverrides(l *layout, overrides chgo.Settings) *layout {
	if len(overrides) == 0 || l.readOnly {
		return l
	}
	settings := maps.Clone(l.settings)
	maps.Copy(settings, overrides)
	maps.Copy(settings, db.settings)
	return &layout{sharded: l.sharded, isCloud: l.isCloud, settings: settings}
}

type withoutCatchUpKey struct{}

// withoutCatchUp returns a context whose queries do not wait for a replica to catch up. A ClickHouse replica that was down normally has to
// fetch the rows that it has missed before it is queried. Checking and repairing the tables must work without that.
func withoutCatchUp(ctx context.Context) context.Context {
	return context.WithValue(ctx, withoutCatchUpKey{}, true)
}

// loadLayout returns the layout of the current ClickHouse server, and reads it if it is not known yet. The layout is cached in db.replica,
// which stands for the server that all connections go to. If the tables are replicated, that server may have missed rows while it was down.
// So before caching the layout, loadLayout waits briefly for the server to fetch them.
func (db *DB) loadLayout(ctx context.Context) (*layout, error) {
	if r := db.replica.Load(); r != nil && r.ctx.Err() == nil && r.layout.Load() != nil {
		return r.layout.Load(), nil
	}
	var (
		engines      = map[string]string{}
		name, engine string
		readonly     uint8
	)
	sql := "SELECT name, engine, toUInt8(getSetting('readonly')) FROM system.tables WHERE database = " + quoteText(db.config.Database)
	if err := db.scanRows(ctx, nil, sql, func() { engines[name] = engine }, &name, &engine, &readonly); err != nil {
		return nil, err
	}
	// Load the replica after the query, which may have connected to another server.
	r := db.replica.Load()
	// hasEngine looks at the main tables: the samples, and the synced tables, which are those in which a missing row changes a decision.
	hasEngine := func(prefix string) bool {
		return slices.ContainsFunc(tableNames(synced), func(table string) bool { return strings.HasPrefix(engines[table], prefix) }) ||
			strings.HasPrefix(engines["prometheus_metrics"], prefix)
	}
	// refreshesTable is the first Distributed table to be created, so during `tidemark schema apply` it may be the only one.
	found := &layout{sharded: hasEngine("Distributed") || engines[refreshesTable] == "Distributed", readOnly: readonly == 1, settings: chgo.Settings{}}
	found.isCloud = hasEngine("Shared") || strings.HasPrefix(engines["schema_migrations"], "Shared") // A new database has only that table.
	// ClickHouse's setting readonly is 0 for a user without restrictions, 1 for one who may only read, and 2 for one who may also change
	// settings.
	if !found.readOnly && len(engines) > 0 {
		found.settings["async_insert"] = 0 // From ClickHouse 26.2 on, each insert would wait up to a second for others.
		if hasEngine("Replicated") || found.sharded {
			found.settings["insert_keeper_max_retries"] = 3 // A read-only replica would retry an insert for minutes.
		}
		if found.isCloud { // Connections cannot keep to one of Cloud's replicas, so each read has to wait for earlier writes.
			found.settings["select_sequential_consistency"] = 1
		}
		if found.sharded {
			maps.Copy(found.settings, shardSettings)
		}
	}
	maps.Copy(found.settings, db.settings)
	// Do not remember the layout if there are no tables yet, or if this query skips the wait that later queries need.
	skipsCatchUp := hasEngine("Replicated") && ctx.Value(withoutCatchUpKey{}) != nil
	if len(engines) == 0 || skipsCatchUp {
		return found, nil
	}
	replicated := slices.DeleteFunc(tableNames(synced), func(table string) bool { return !strings.HasPrefix(engines[table], "Replicated") })
	if readonly == 0 && len(replicated) > 0 {
		if err := db.awaitSync(ctx, r, replicated); err != nil {
			return nil, err
		}
	}
	// A concurrent query may have cached a layout already, and tolerateStaleShard may have relaxed its settings since. Do not undo that.
	r.layout.CompareAndSwap(nil, found)
	return found, nil
}

// shardSettings are the settings for all queries on sharded tables.
var shardSettings = chgo.Settings{
	"skip_unavailable_shards":       0,          // a shard that is down must not look empty
	"distributed_foreground_insert": 1,          // an acknowledged row is on its shard
	"distributed_product_mode":      "local",    // subqueries are about the same services, which are on the same shard
	"load_balancing":                "in_order", // keep to one replica of each shard

	// By default, ClickHouse reads a replica that is up to five minutes behind, or more if no other answers. Recent OOM kills and sizes
	// would then be missing unnoticed. Here the query fails instead, and tolerateStaleShard relaxes these two settings until the shard has
	// caught up.
	"max_replica_delay_for_distributed_queries":          5,
	"fallback_to_stale_replicas_for_distributed_queries": 0,
}

func (db *DB) isSharded(ctx context.Context) (sharded bool, err error) {
	err = db.call(ctx, func(_ context.Context, l *layout) error {
		sharded = l.sharded
		return nil
	})
	return sharded, err
}
