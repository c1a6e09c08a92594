package clickhouse

import (
	"context"
	"crypto/x509"
	"maps"
	"slices"

	"github.com/ClickHouse/ch-go"
	chgo "github.com/ClickHouse/clickhouse-go/v2"
	"github.com/ClickHouse/clickhouse-go/v2/lib/driver"

	"github.com/tidemark-project/tidemark/internal/model"
)

// ExecOnEveryConnection opens all connections and runs a statement on each.
func (db *DB) ExecOnEveryConnection(ctx context.Context, sql string) error {
	for range maxConnections {
		c, err := db.acquire(ctx)
		if err != nil {
			return err
		}
		defer func() { db.idle <- c }()
		if err := c.client.Do(ctx, ch.Query{Body: sql}); err != nil {
			return err
		}
	}
	db.pool = preparedPool{db.pool, db, sql}
	return nil
}

// preparedPool runs each query on a new connection, after a statement. clickhouse-go has no hook for new connections.
type preparedPool struct {
	driver.Conn
	db        *DB
	statement string
}

func (p preparedPool) use(ctx context.Context, query func(driver.Conn) error) error {
	pool, err := chgo.Open(p.db.poolOptions())
	if err != nil {
		return err
	}
	defer pool.Close() // the connection stays open until its query ends
	if err := pool.Exec(ctx, p.statement); err != nil {
		return err
	}
	return query(pool)
}

func (p preparedPool) Query(ctx context.Context, sql string, args ...any) (rows driver.Rows, err error) {
	err = p.use(ctx, func(pool driver.Conn) (err error) {
		rows, err = pool.Query(ctx, sql, args...)
		return err
	})
	return rows, err
}

func (p preparedPool) PrepareBatch(ctx context.Context, sql string, options ...driver.PrepareBatchOption) (batch driver.Batch, err error) {
	err = p.use(ctx, func(pool driver.Conn) (err error) {
		batch, err = pool.PrepareBatch(ctx, sql, options...)
		return err
	})
	return batch, err
}

// ChangeSchema runs statements as a migration does.
func (db *DB) ChangeSchema(ctx context.Context, statements ...string) error {
	return db.changeSchema(ctx, statements...)
}

// Exec runs a statement once.
func (db *DB) Exec(ctx context.Context, sql string) error { return db.exec(ctx, sql) }

// Migration returns the statements of one migration.
func (s Schema) Migration(version int) []string { return s.migration(version) }

// InsertUsageWith replaces the insert of usage, so that a test can run without a network in synctest.
func (db *DB) InsertUsageWith(insert func(context.Context, []model.Sample) error) {
	db.usageWriter.Store = func(ctx context.Context, calls [][]model.Sample) error { return insert(ctx, slices.Concat(calls...)) }
}

// RootCAs returns what the next connection trusts.
func (db *DB) RootCAs() *x509.CertPool { return db.tlsConfig().RootCAs }

// Explain says what an error of the driver means.
func (db *DB) Explain(err error) error { return db.explain(err) }

// Query, Insert, Scan and InsertRows are the two drivers.
var (
	Query      = (*DB).query
	Insert     = (*DB).insert
	Scan       = (*DB).scan
	InsertRows = (*DB).insertRows
)

// ExpiresBy returns the time from which the retention counts.
func (t Table) ExpiresBy() string { return t.expiresBy }

// ShareCondensedSizes copies the condensed sizes that another connection has read.
func (db *DB) ShareCondensedSizes(other *DB) {
	db.condensedSizes.entries = maps.Clone(other.condensedSizes.entries)
}

// Unshared has a poll ask ClickHouse each time.
func (p *Poll) Unshared() *Poll {
	p.maxAge = 0
	return p
}
