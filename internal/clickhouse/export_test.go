package clickhouse

import (
	"context"

	"github.com/ClickHouse/ch-go"
	chgo "github.com/ClickHouse/clickhouse-go/v2"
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
	// clickhouse-go has no way to address a connection, so it gets only one.
	if err := db.pool.Close(); err != nil {
		return err
	}
	var err error
	if db.pool, err = chgo.Open(&chgo.Options{Addr: db.config.Addr, MaxOpenConns: 1, MaxIdleConns: 1, DialStrategy: db.dialPool}); err != nil {
		return err
	}
	return db.pool.Exec(ctx, sql)
}

// Exec runs a statement as a migration does.
func (db *DB) Exec(ctx context.Context, sql string) error { return db.exec(ctx, sql) }

// Migration returns the statements of one migration.
func (s Schema) Migration(version int) []string { return s.migration(version) }

// Explain says what an error of the driver means.
func (db *DB) Explain(err error) error { return db.explain(err) }
