package clickhouse

import (
	"context"
	"fmt"
	"slices"
	"time"

	"golang.org/x/sync/semaphore"

	"github.com/tidemark-project/tidemark/internal/model"
)

// Anybody may write to the tables, so the server and the source of signals have to look for new rows every few seconds. One statement
// finds which tables have changed, and their own statements run only then.

// Subject is what a Poll reads.
type Subject struct {
	tables []string
	// quiet is how long it is not read while its tables show no change. They do not show everything, such as a revoked grant.
	quiet time.Duration
	// isSynced says that its reader waits for other replicas. A replica that is behind shows no change, so on replicated tables the
	// subject is always due.
	isSynced bool
}

// The subjects. All of them count as changed after an outage or a restart of ClickHouse.
var (
	SubjectSizes      = Subject{tables: []string{"service_allocations"}, quiet: 5 * time.Minute}
	SubjectRevisions  = Subject{tables: []string{"service_recommendation_history"}, quiet: 5 * time.Minute}
	SubjectOverrides  = Subject{tables: []string{overridesTable}, quiet: 5 * time.Minute}
	SubjectComponents = Subject{tables: []string{"component_reports"}, quiet: time.Minute}
	SubjectServers    = Subject{tables: []string{serversTable}, quiet: 5 * time.Minute, isSynced: true}
	SubjectUsage      = Subject{tables: []string{"service_usage"}, quiet: time.Minute} // A view that fails changes no table.
	SubjectDamage     = Subject{quiet: time.Minute}                                    // ClickHouse finds most broken parts when it starts.

	subjectSignals = Subject{tables: []string{"recommendation_signals"}, quiet: 5 * time.Minute}
)

// sharedFor is how long one reading of the tables' states serves the polls of a server. That is a little longer than the default
// interval of the source of signals, so a server in the same process adds no statement of its own.
const sharedFor = 2500 * time.Millisecond

// Poll tells a loop whether to read its subject again. It is not safe for concurrent use. A nil Poll is always due.
type Poll struct {
	db      *DB
	subject Subject
	maxAge  time.Duration

	version string // at the last read; empty if it is unknown
	read    time.Time
}

// NewPoll returns a poll that is due at once.
func (db *DB) NewPoll(subject Subject) *Poll {
	return &Poll{db: db, subject: subject, maxAge: sharedFor}
}

// IsDue reports whether the subject may have changed since IsDue last returned true. In doubt it has, as during an outage.
func (p *Poll) IsDue(ctx context.Context) bool {
	if p == nil || (p.subject.isSynced && p.db.canSync()) {
		return true
	}
	version := p.db.versionOf(ctx, p.subject.tables, p.maxAge)
	isUnchanged := version != "" && version == p.version
	if isUnchanged && time.Since(p.read) < p.subject.quiet {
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
	byTable map[string]string // of the tables that the user can see; empty for one without counts
	err     error

	epoch   int // rises whenever ClickHouse may have been restarted or replaced
	uptime  uint32
	replica *replica
}

// sharedStates holds the latest tableStates.
type sharedStates struct {
	lock   *semaphore.Weighted // also held while they are read
	latest tableStates
}

// statesTimeout is how long the polls wait for the states before they run without them.
const statesTimeout = 3 * time.Second

// readTableStates asks ClickHouse, unless that has been done within maxAge.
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

	now := tableStates{time: time.Now(), byTable: map[string]string{}, epoch: before.epoch}
	var (
		name        string
		rows, bytes *uint64
	)
	// The rows alone would miss one that has replaced another.
	sql := "SELECT name, total_rows, total_bytes, uptime() FROM system.tables WHERE database = " + quoteText(db.config.Database)
	now.err = db.scan(ctx, sql, func() {
		now.byTable[name] = ""
		if rows != nil && bytes != nil {
			now.byTable[name] = fmt.Sprint(*rows, "/", *bytes)
		}
		rows, bytes = nil, nil
	}, &name, &rows, &bytes, &now.uptime)
	now.replica = db.replica.Load()
	isSameServer := now.replica == before.replica && now.uptime >= before.uptime
	if before.err != nil || !isSameServer {
		now.epoch++
	}
	db.states.latest = now
	return now, now.err
}

// RecentSignals serves a loop that calls Signals again and again. It is not safe for concurrent use.
type RecentSignals struct {
	poll  Poll
	found []model.Arrival
}

// RecentSignals returns a reader that notices each signal at its next call.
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
