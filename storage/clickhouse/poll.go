package clickhouse

import (
	"context"
	"fmt"
	"slices"
	"time"

	"golang.org/x/sync/semaphore"

	"github.com/tidemark-project/tidemark/internal/model"
)

// Other programs may write to the tables, so several loops in Tidemark look for new rows every few seconds. A Poll lets such a loop skip
// its query while nothing has changed. The loop calls IsDue in each round, and that works in three steps:
//
//  1. readTableStates gets the numbers of rows and bytes of all tables from system.tables. The polls share one such reading for a short
//     time (Poll.maxAge).
//  2. versionOf makes a text of the numbers for the loop's tables, such as "3 1200/48000". The 3 is the epoch, which rises after an outage
//     or a restart of ClickHouse, so that every version changes then.
//  3. IsDue returns true if that version is unknown, or differs from the one at the loop's last read. It also returns true if that read was
//     Subject.maxInterval ago or more.

// Subject is the set of tables that a Poll watches.
type Subject struct {
	tables []string
	// maxInterval is the longest time between two reads while the tables show no change. The numbers of rows and bytes do not show
	// everything, such as a revoked grant.
	maxInterval time.Duration
	// waitsForReplicas says that the loop's own query first makes ClickHouse fetch the rows of its other replicas. Until then, the local
	// numbers of rows and bytes may show no change. So on replicated tables (db.canSync), the poll is always due.
	waitsForReplicas bool
}

// The subjects. All of them count as changed after an outage or a restart of ClickHouse.
//
// SubjectUsage is read every minute because its loop looks for a failed materialized view, which changes no table. SubjectDamage is for the
// search for broken data files. It has no tables, because ClickHouse finds most such files when it starts.
var (
	SubjectSizes      = Subject{tables: []string{"service_allocations"}, maxInterval: 5 * time.Minute}
	SubjectRevisions  = Subject{tables: []string{"service_recommendation_history"}, maxInterval: 5 * time.Minute}
	SubjectOverrides  = Subject{tables: []string{overridesTable}, maxInterval: 5 * time.Minute}
	SubjectComponents = Subject{tables: []string{"component_reports"}, maxInterval: time.Minute}
	SubjectServers    = Subject{tables: []string{serversTable}, maxInterval: 5 * time.Minute, waitsForReplicas: true}
	SubjectUsage      = Subject{tables: []string{"service_usage"}, maxInterval: time.Minute}
	SubjectDamage     = Subject{maxInterval: time.Minute}

	subjectSignals = Subject{tables: []string{"recommendation_signals"}, maxInterval: 5 * time.Minute}
)

// tableStatesLifetime is how long the polls of a server share one reading of system.tables. The component that watches for signals, such as
// OOM kills, takes a new reading in each round (RecentSignals). Its default interval is a little shorter than this lifetime. So a server in
// the same process always finds a recent reading, and adds no query.
const tableStatesLifetime = 2500 * time.Millisecond

// Poll tells a loop whether to read its subject again. It is not safe for concurrent use. A nil Poll is always due.
type Poll struct {
	db      *DB
	subject Subject
	maxAge  time.Duration // how old a shared reading of system.tables may be; 0 to read it anew each time

	version string    // the result of versionOf at the last read; empty if it is unknown
	read    time.Time // when IsDue last returned true
}

// NewPoll returns a poll that is due at once.
func (db *DB) NewPoll(subject Subject) *Poll {
	return &Poll{db: db, subject: subject, maxAge: tableStatesLifetime}
}

// IsDue reports whether the subject may have changed since IsDue last returned true. In doubt, as during an outage, it returns true.
func (p *Poll) IsDue(ctx context.Context) bool {
	if p == nil || (p.subject.waitsForReplicas && p.db.canSync()) {
		return true
	}
	version := p.db.versionOf(ctx, p.subject.tables, p.maxAge)
	isUnchanged := version != "" && version == p.version
	if isUnchanged && time.Since(p.read) < p.subject.maxInterval {
		return false
	}
	p.version, p.read = version, time.Now()
	return true
}

// Retry makes the poll due again, as after a read that has failed.
func (p *Poll) Retry() {
	if p != nil {
		p.version = ""
	}
}

// versionOf returns a text that changes with the rows of some tables, or "" if ClickHouse does not tell.
func (db *DB) versionOf(ctx context.Context, tables []string, maxAge time.Duration) string {
	if sharded, err := db.isSharded(ctx); sharded || err != nil {
		return "" // Distributed tables have no counts.
	}
	states, err := db.readTableStates(ctx, maxAge)
	if err != nil {
		return ""
	}
	version := fmt.Sprint(states.epoch)
	for _, table := range tables {
		if states.byTable[table] == "" {
			return ""
		}
		version += " " + states.byTable[table]
	}
	return version
}

// tableStates is one reading of system.tables.
type tableStates struct {
	time    time.Time
	byTable map[string]string // "ROWS/BYTES" of each table that the user can see; "" for a table without counts
	err     error

	epoch   int      // rises whenever ClickHouse may have been restarted or replaced
	uptime  uint32   // of ClickHouse, in seconds; it falls with a restart
	replica *replica // the ClickHouse server that has answered
}

// sharedStates holds the latest tableStates.
type sharedStates struct {
	lock   *semaphore.Weighted // also held during the query, so that concurrent polls share it
	latest tableStates
}

// statesTimeout is how long the polls wait for the states before they run without them.
const statesTimeout = 3 * time.Second

// readTableStates returns the latest reading if it is younger than maxAge, and otherwise asks ClickHouse.
func (db *DB) readTableStates(ctx context.Context, maxAge time.Duration) (tableStates, error) {
	ctx, cancel := context.WithTimeout(ctx, statesTimeout)
	defer cancel()
	if err := db.states.lock.Acquire(ctx, 1); err != nil {
		return tableStates{}, db.explain(err)
	}
	defer db.states.lock.Release(1)
	before := db.states.latest
	if time.Since(before.time) < maxAge {
		return before, before.err
	}

	reading := tableStates{time: time.Now(), byTable: map[string]string{}, epoch: before.epoch}
	var (
		name        string
		rows, bytes *uint64
	)
	// The bytes are read too, because the number of rows stays the same when one row replaces another.
	sql := "SELECT name, total_rows, total_bytes, uptime() FROM system.tables WHERE database = " + quoteText(db.config.Database)
	reading.err = db.scan(ctx, sql, func() {
		reading.byTable[name] = ""
		if rows != nil && bytes != nil {
			reading.byTable[name] = fmt.Sprint(*rows, "/", *bytes)
		}
		rows, bytes = nil, nil // A NULL in the next row might leave them unchanged.
	}, &name, &rows, &bytes, &reading.uptime)
	reading.replica = db.replica.Load()
	isSameServer := reading.replica == before.replica && reading.uptime >= before.uptime
	if before.err != nil || !isSameServer {
		reading.epoch++
	}
	db.states.latest = reading
	return reading, reading.err
}

// RecentSignals caches the result of DB.Signals, which lists the services with recent signals, for a loop that calls it repeatedly. It is
// not safe for concurrent use.
type RecentSignals struct {
	poll  Poll
	found []model.Arrival
}

// RecentSignals returns a new reader. It checks the table for changes at every call, so it notices a new signal at once.
func (db *DB) RecentSignals() *RecentSignals {
	return &RecentSignals{poll: Poll{db: db, subject: subjectSignals}}
}

// Signals is like DB.Signals, but reads the table only if it has changed.
func (r *RecentSignals) Signals(ctx context.Context, lookback time.Duration) ([]model.Arrival, error) {
	if !r.poll.IsDue(ctx) {
		return slices.DeleteFunc(slices.Clone(r.found), func(a model.Arrival) bool { return time.Since(a.Time) > lookback }), nil
	}
	found, err := r.poll.db.Signals(ctx, lookback)
	if err != nil {
		r.poll.Retry()
	}
	r.found = found
	return found, err
}
