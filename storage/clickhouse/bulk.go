package clickhouse

import (
	"context"
	"fmt"
	"net"
	"time"

	"github.com/ClickHouse/ch-go"
	"github.com/ClickHouse/ch-go/proto"
)

// This file reads and writes column by column with ch-go, the layer below clickhouse-go. That is only for rows that come by
// the hundred thousand: samples, usage, and what the server loads at its start. BenchmarkDrivers measures the gain.

// pingAfter is how long a connection may be idle before it is checked, as the server may have closed it.
const pingAfter = time.Second

type connection struct {
	client  *ch.Client // nil if it is not open
	replica *replica
	used    time.Time
}

// query runs a SELECT and calls read for each row. The columns hold one block of rows after the other; i is the place in it.
func (db *DB) query(ctx context.Context, sql string, read func(i int), columns ...proto.ColResult) error {
	results := make(proto.Results, len(columns))
	for i, column := range columns {
		results[i].Data = column
	}
	// The comment spares the embedded engine a second query for the columns of an empty result.
	return db.do(ctx, ch.Query{Body: sql + " -- rows or nothing", Result: results, OnResult: func(_ context.Context, block proto.Block) error {
		for i := range block.Rows {
			read(i)
		}
		return nil
	}})
}

// insert writes rows into a table, all or none.
func (db *DB) insert(ctx context.Context, table string, rows proto.Input) error {
	if rows[0].Data.Rows() == 0 {
		return nil
	}
	return db.do(ctx, ch.Query{Body: "INSERT INTO " + db.table(table) + rows.Columns() + " VALUES", Input: rows})
}

// do runs a query on a connection of its own.
func (db *DB) do(ctx context.Context, query ch.Query) error {
	return db.call(ctx, func(ctx context.Context, l *layout) error {
		c, err := db.acquire(ctx)
		if err != nil {
			return err
		}
		query.Settings = nil
		for name, value := range l.settings {
			query.Settings = append(query.Settings, ch.Setting{Key: name, Value: fmt.Sprint(value), Important: true})
		}
		client := c.client // as c changes below
		// Without this, the query would end with the server's next word.
		stop := context.AfterFunc(ctx, func() { _ = client.Close() })
		err = client.Do(ctx, query)
		if !stop() || err != nil {
			_ = client.Close() // parts of the answer may still be on their way
			c.client = nil
		}
		c.used = time.Now()
		db.idle <- c
		return err
	})
}

// acquire returns an open connection, which must be given back.
func (db *DB) acquire(ctx context.Context) (c connection, err error) {
	var open bool
	select {
	case <-ctx.Done():
		return c, ctx.Err()
	case c, open = <-db.idle:
	}
	if !open {
		return c, net.ErrClosed
	}
	if c.client != nil && (c.replica.ctx.Err() != nil || time.Since(c.used) > pingAfter && !answers(ctx, c.client)) {
		_ = c.client.Close()
		c.client = nil
	}
	if c.client == nil {
		c.client, err = db.newClient(ctx)
		c.replica = db.replica.Load()
	}
	if err != nil {
		db.idle <- connection{}
	}
	return c, err
}

func answers(ctx context.Context, client *ch.Client) bool {
	ctx, cancel := context.WithTimeout(ctx, dialTimeout)
	defer cancel()
	return client.Ping(ctx) == nil
}

func (db *DB) newClient(ctx context.Context) (client *ch.Client, err error) {
	err = db.connect(ctx, func(ctx context.Context, conn net.Conn, password string) (err error) {
		options := ch.Options{
			Database: loginDatabase, User: db.config.User, Password: password, ClientName: "tidemark",
			ReadTimeout: ch.NoTimeout, // contexts end what takes too long
		}
		if worthCompressing(conn) {
			options.Compression = ch.CompressionLZ4
		}
		client, err = ch.Connect(ctx, conn, options)
		return err
	})
	return client, err
}

// closeBulk closes the connections, once their queries have ended. It returns false if they were closed before.
func (db *DB) closeBulk() bool {
	for range maxConnections {
		c, open := <-db.idle
		if !open {
			return false
		}
		if c.client != nil {
			_ = c.client.Close() // nothing is under way
		}
	}
	close(db.idle)
	return true
}
