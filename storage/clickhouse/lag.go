package clickhouse

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"sync/atomic"
	"time"

	"github.com/ClickHouse/ch-go/proto"
	chgo "github.com/ClickHouse/clickhouse-go/v2"
	"github.com/cenkalti/backoff/v7"
)

// This file handles a ClickHouse replica that lacks rows which other replicas have received. A ClickHouse server that crashes may be the
// only one with its newest rows, and the others then cannot catch up until it returns. Raising the memory of an OOM-killed container cannot
// wait that long. So queries read the rows that are there, and Lag tells Tidemark's server to stop scale-downs meanwhile.
//
// Lag returns an error while lag.isBehind is set. That happens in two ways:
//   - With replicated tables, the first queries on a replica wait in awaitSync while syncReplica makes it fetch the missing rows. If that
//     takes more than three seconds (catchUpWait), syncReplica sets isBehind and lets the queries go on.
//   - With sharded tables, a query fails if all replicas of a shard are behind. tolerateStaleShard then sets isBehind, and switches to
//     query settings that accept such replicas.
//
// In both cases, catchUp tries the tables in the background until each is up to date, and isBehind is then cleared. awaitOtherReplicas is
// separate from this. It waits once for one table, and returns an error instead of setting isBehind.
//
// All connections go to one replica at a time, db.replica. Its context r.ctx ends when another server is to be used. Its layout says
// whether the tables are sharded, and has the settings that are sent with every query.

const (
	// catchUpWait is how long the first queries on a replica wait for it to catch up.
	catchUpWait = 3 * time.Second
	// syncTimeout is how long ClickHouse may wait in one SYSTEM SYNC REPLICA.
	syncTimeout = 8 * time.Second
	// catchUpInterval is the pause before a table that is behind is tried again.
	catchUpInterval = time.Second
)

// staleReads are the settings with which a shard answers however far its replicas are behind.
var staleReads = chgo.Settings{"fallback_to_stale_replicas_for_distributed_queries": 1, "max_replica_delay_for_distributed_queries": 0}

// lag says whether queries on a replica may miss rows that other servers have.
type lag struct {
	syncOnce     sync.Once             // The first query on a replica starts the catching up.
	readable     chan struct{}         // closed when queries no longer wait for the replica
	isReplicated atomic.Bool           // the tables are replicated, so that there is something to wait for
	isBehind     atomic.Bool           // queries go on although rows may be missing
	problem      atomic.Pointer[error] // about the table that is being waited for
}

// Lag returns an error that names the table, the replica and the remedy while queries may miss rows. It runs no statement.
func (db *DB) Lag() error {
	r := db.replica.Load()
	if r == nil || !r.lag.isBehind.Load() {
		return nil
	}
	if problem := r.lag.problem.Load(); problem != nil {
		return *problem
	}
	return errors.New("a ClickHouse replica is catching up")
}

// OnLag sets a function that is called when Lag begins to return an error. Queries wait until notify has returned before they read the
// incomplete tables, so notify must not run a query.
func (db *DB) OnLag(notify func()) { db.onLag.Store(&notify) }

func (db *DB) notifyLag() {
	if notify := db.onLag.Load(); notify != nil {
		(*notify)()
	}
}

// awaitSync makes the replica fetch the parts that other replicas have written. All callers together wait for at most catchUpWait.
func (db *DB) awaitSync(ctx context.Context, r *replica, tables []string) error {
	r.lag.syncOnce.Do(func() {
		r.lag.isReplicated.Store(true)
		r.lag.readable = make(chan struct{})
		go db.syncReplica(r, tables)
	})
	select {
	case <-ctx.Done():
		return ctx.Err()
	case <-r.lag.readable:
	}
	if r.ctx.Err() != nil {
		return errNewReplica
	}
	return nil
}

// syncReplica waits until the replica has caught up on the tables. If that takes longer than catchUpWait, it marks the replica as behind
// and lets the queries go on.
func (db *DB) syncReplica(r *replica, tables []string) {
	done := make(chan struct{})
	go func() {
		defer close(done)
		who := fmt.Sprintf("the ClickHouse replica %s at %s", cleanMessage(r.name), db.config.Addr[r.address])
		db.catchUp(r, who, db.config.Database, tables, db.syncTable)
	}()
	select {
	case <-done:
	case <-time.After(catchUpWait):
		r.lag.isBehind.Store(true)
		db.notifyLag()
	}
	close(r.lag.readable)
	<-done
	r.lag.isBehind.Store(false)
}

func (db *DB) syncTable(ctx context.Context, table string) error {
	// ClickHouse goes on waiting when the client has left, by default for five minutes. Without the setting, the attempts would pile up.
	sql := "SYSTEM SYNC REPLICA " + db.table(table) + " LIGHTWEIGHT"
	err := db.pool.Exec(withSettings(ctx, chgo.Settings{"receive_timeout": int(syncTimeout.Seconds())}), sql)
	if hasCode(err, proto.ErrSettingConstraintViolation) { // The user may not change the timeout.
		return db.pool.Exec(ctx, sql)
	}
	return err
}

// canSync reports whether the tables are replicated, and the user may wait for other replicas. It is false before the first query.
func (db *DB) canSync() bool {
	r := db.replica.Load()
	return r != nil && r.lag.isReplicated.Load()
}

// awaitOtherReplicas makes the replica fetch the rows of a table that other replicas have received so far. It waits for at most
// catchUpWait.
func (db *DB) awaitOtherReplicas(ctx context.Context, table string) error {
	if !db.canSync() {
		return nil
	}
	ctx, cancel := context.WithTimeout(ctx, catchUpWait)
	defer cancel()
	err := db.syncTable(ctx, table)
	if err == nil || hasCode(err, proto.ErrAccessDenied, proto.ErrUnknownTable) {
		return nil // Users without the right read what is there, and a dropped table is reported by its readers.
	}
	return fmt.Errorf("%w: the replica has not caught up on the table %s: %w", ErrUnavailable, table, err)
}

func isStaleShard(err error) bool { return hasCode(err, proto.ErrAllReplicasAreStale) }

// tolerateStaleShard is called when a query has failed because all replicas of a shard are behind. It switches to settings with which the
// next queries read those replicas anyway, and switches back once every table can be read with the usual settings.
func (db *DB) tolerateStaleShard(ctx context.Context, r *replica) {
	strict := r.layout.Load()
	if strict == nil || !strict.sharded || strict.readOnly { // A read-only user cannot change settings.
		return
	}
	lenient := db.withOverrides(strict, staleReads)
	// Test with one table whether the lenient settings help.
	if err := db.probeShards(ctx, lenient, "recommendation_signals"); err != nil && !hasCode(err, proto.ErrAccessDenied) {
		return // A shard that is down gives the same code, and is an outage.
	}
	if !r.lag.isBehind.CompareAndSwap(false, true) {
		return // Another query has noticed it.
	}
	db.notifyLag()
	r.layout.Store(lenient)
	go func() {
		database := Schema{Database: db.config.Database, Sharded: true}.localDatabase()
		db.catchUp(r, "a shard of ClickHouse", database, tableNames(), func(ctx context.Context, table string) error {
			return db.probeShards(ctx, strict, table)
		})
		r.layout.CompareAndSwap(lenient, strict)
		r.lag.isBehind.Store(false)
	}()
}

// probeShards runs a cheap query that every shard has to answer.
func (db *DB) probeShards(ctx context.Context, l *layout, table string) error {
	return db.scanRows(ctx, l.settings, "SELECT count() FROM "+db.table(table), func() {}, new(uint64))
}

// catchUp calls attempt for one table after the other, and repeats each call until it succeeds. Meanwhile it keeps the message for Lag up
// to date, in which who names the replica or the shard. It gives up when the replica is no longer used.
func (db *DB) catchUp(r *replica, who, database string, tables []string, attempt func(context.Context, string) error) {
	ctx, cancel := context.WithCancel(r.ctx)
	defer cancel()
	stop := context.AfterFunc(db.lifetime, cancel)
	defer stop()
	for _, table := range tables {
		r.lag.problem.Store(new(describeLag(who, database, table, nil)))
		_, err := backoff.Retry(ctx, func() (any, error) {
			limited, cancel := context.WithTimeout(ctx, syncTimeout+time.Second)
			defer cancel()
			err := attempt(limited, table)
			if err == nil || hasCode(err, proto.ErrAccessDenied, proto.ErrUnknownTable) {
				return nil, nil // Users without the right read what is there, and a dropped table is reported by its readers.
			}
			r.lag.problem.Store(new(describeLag(who, database, table, err)))
			db.leaveIfBroken(r, err)
			return nil, err
		}, backoff.WithBackOff(backoff.NewConstantBackOff(catchUpInterval)), backoff.WithMaxElapsedTime(0))
		if err != nil {
			return
		}
	}
	r.lag.problem.Store(nil)
	db.skippedReplicas.Store(0)
}

// leaveIfBroken stops using a replica that has lost its connection to ClickHouse Keeper, because another replica may work. But leaving a
// replica ends all running queries, and all replicas may be broken. So after as many changes as there are addresses, it stays with the
// current replica. catchUp resets that count when it succeeds.
func (db *DB) leaveIfBroken(r *replica, err error) {
	if !db.isBrokenServer(err, 0) {
		return
	}
	if skipped := db.skippedReplicas.Add(1); skipped <= int64(len(db.config.Addr)) {
		r.leave()
	}
}

func describeLag(who, database, table string, cause error) error {
	detail := "no answer yet"
	if exception, ok := asException(cause); ok {
		detail = cleanMessage(exception.Message)
	}
	return fmt.Errorf("%s has not caught up on the table %s (%s): see system.replication_queue there, and start the server that has "+
		"the missing parts; if that server is lost for good, run `SYSTEM DROP REPLICA 'NAME' FROM DATABASE %s` with its name",
		who, table, detail, quoteName(database))
}
