package clickhouse

import (
	"context"
	"fmt"
	"net"
	"time"

	"github.com/ClickHouse/ch-go"
	"github.com/ClickHouse/ch-go/proto"
)

// This file reads and writes column by column with ch-go, the client library below clickhouse-go. It is used only for rows that come by the
// hundred thousand: samples, usage, and what the server loads at its start. BenchmarkDrivers measures the gain. All other queries go
// through driver.go.

// pingAfter is how long a connection may be idle before it is checked, as the server may have closed it.
const pingAfter = time.Second

// connection is one of the maxConnections entries of the pool DB.idle. It is opened when it is first needed.
type connection struct {
	client  *ch.Client // nil if it is not open
	replica *replica   // the ClickHouse server that it leads to
	used    time.Time
}

// query runs a SELECT and calls read for each row. The result arrives in blocks of rows. The columns hold the current block, and i is the
// index of the row in that block.
func (db *DB) query(ctx context.Context, sql string, read func(i int), columns ...proto.ColResult) error {
	results := make(proto.Results, len(columns))
	for i, column := range columns {
		results[i].Data = column
	}
	// The SQL comment is for the ClickHouse that Tidemark can run inside its own process. It says that an empty result needs no column
	// names, which saves that ClickHouse a second query. Other servers ignore it.
	return db.doBulk(ctx, ch.Query{Body: sql + " -- rows or nothing", Result: results, OnResult: func(_ context.Context, block proto.Block) error {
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
	return db.doBulk(ctx, ch.Query{Body: "INSERT INTO " + db.table(table) + rows.Columns() + " VALUES", Input: rows})
}

// doBulk runs a query on a connection of its own. db.call supplies l, whose settings every query needs on this kind of ClickHouse
// installation, and translates the error.
func (db *DB) doBulk(ctx context.Context, query ch.Query) error {
	return db.call(ctx, func(ctx context.Context, l *layout) error {
		c, err := db.acquire(ctx)
		if err != nil {
			return err
		}
		query.Settings = nil
		for name, value := range l.settings {
			query.Settings = append(query.Settings, ch.Setting{Key: name, Value: fmt.Sprint(value), Important: true})
		}
		client := c.client // a copy for the function below, which may run while c.client is set to nil
		// Close the connection when the context ends. Otherwise the query would end only when the server next sends something.
		stop := context.AfterFunc(ctx, func() { _ = client.Close() })
		err = client.Do(ctx, query)
		if !stop() || err != nil { // The context has ended, or the query has failed.
			_ = client.Close() // parts of the answer may still be on their way
			c.client = nil
		}
		c.used = time.Now()
		db.idle <- c
		return err
	})
}

// acquire takes a connection from the pool, and opens it if necessary. The caller must send it back to db.idle.
func (db *DB) acquire(ctx context.Context) (c connection, err error) {
	var isPoolOpen bool
	select {
	case <-ctx.Done():
		return c, ctx.Err()
	case c, isPoolOpen = <-db.idle:
	}
	if !isPoolOpen {
		return c, net.ErrClosed
	}
	if c.client != nil && c.isStale(ctx) {
		_ = c.client.Close()
		c.client = nil
	}
	if c.client == nil {
		c.client, err = db.newClient(ctx)
		c.replica = db.replica.Load()
	}
	if err != nil {
		db.idle <- connection{} // The pool must keep its number of entries.
	}
	return c, err
}

// isStale reports whether an open connection has to be replaced.
func (c connection) isStale(ctx context.Context) bool {
	if c.replica.ctx.Err() != nil {
		return true // Queries go to another server by now.
	}
	return time.Since(c.used) > pingAfter && !answersPing(ctx, c.client)
}

func answersPing(ctx context.Context, client *ch.Client) bool {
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
