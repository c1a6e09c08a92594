package clickhouse

import (
	"context"
	"database/sql"
	"fmt"
	"net"
	"reflect"
	"time"

	"github.com/ClickHouse/ch-go/proto"
	chgo "github.com/ClickHouse/clickhouse-go/v2"
	"github.com/ClickHouse/clickhouse-go/v2/lib/driver"
)

// This file runs ordinary queries through clickhouse-go, row by row. Queries with very many rows use bulk.go instead.
//
// Each query goes through db.call, which adds a deadline, translates errors, and supplies a layout. The layout says whether the tables are
// replicated or sharded, and has the ClickHouse settings that every query needs because of that.

// ddlTimeout is the timeout of statements such as ALTER. ClickHouse waits 180 s for the servers of a cluster, and then reports which of
// them have not finished. The timeout is longer, so that the user gets that report.
const ddlTimeout = 200 * time.Second

// poolOptions describes the connections of clickhouse-go.
func (db *DB) poolOptions() *chgo.Options {
	return &chgo.Options{
		Auth:         chgo.Auth{Database: loginDatabase},
		Addr:         db.config.Addr,
		ClientInfo:   chgo.ClientInfo{Products: []struct{ Name, Version string }{{Name: "tidemark"}}},
		MaxOpenConns: maxConnections,
		MaxIdleConns: maxConnections,
		DialTimeout:  queryTimeout, // includes the wait for a free connection; connect limits the time for each address
		DialStrategy: db.dialPool,
	}
}

// dialPool opens a connection for the pool. The library would choose among the addresses by itself, but all connections have to go to the
// same replica, or a read could miss what has just been written. So db.connect dials and supplies the current password, and the library's
// dial only does the handshake on that connection.
func (db *DB) dialPool(ctx context.Context, _ int, shared *chgo.Options, dial chgo.Dial) (result chgo.DialResult, err error) {
	err = db.connect(ctx, func(ctx context.Context, conn net.Conn, password string) (err error) {
		options := *shared
		options.Auth.Username, options.Auth.Password = db.config.User, password
		options.DialContext = func(context.Context, string) (net.Conn, error) { return conn, nil }
		if worthCompressing(conn) {
			options.Compression = &chgo.Compression{Method: chgo.CompressionLZ4}
		}
		stop := context.AfterFunc(ctx, func() { _ = conn.Close() }) // the handshake ignores the context
		result, err = dial(ctx, conn.RemoteAddr().String(), &options)
		if !stop() {
			return ctx.Err()
		}
		return err
	})
	return result, err
}

// scan runs a SELECT. For each row it fills the destinations and calls read.
func (db *DB) scan(ctx context.Context, query string, read func(), destinations ...any) error {
	return db.call(ctx, func(ctx context.Context, l *layout) error {
		return db.scanRows(ctx, l.settings, query, read, destinations...)
	})
}

func (db *DB) scanRows(ctx context.Context, settings chgo.Settings, query string, read func(), destinations ...any) error {
	// The SQL comment is for the ClickHouse that Tidemark can run inside its own process. It says that an empty result needs no column
	// names, which saves that ClickHouse a second query. Other servers ignore it.
	rows, err := db.pool.Query(withSettings(ctx, settings), query+" -- rows only")
	if err != nil {
		return err
	}
	defer rows.Close()
	for rows.Next() {
		if err := rows.Scan(destinations...); err != nil {
			return err
		}
		read()
	}
	return rows.Err()
}

func withSettings(ctx context.Context, settings chgo.Settings) context.Context {
	return chgo.Context(ctx, chgo.WithSettings(settings))
}

// scanOne runs a SELECT that returns one row.
func (db *DB) scanOne(ctx context.Context, query string, destinations ...any) error {
	return db.scan(ctx, query, func() {}, destinations...)
}

// insertRows writes rows into the given columns of a table, all or none.
func (db *DB) insertRows(ctx context.Context, table, columns string, rows [][]any) error {
	if len(rows) == 0 {
		return nil
	}
	return db.call(ctx, func(ctx context.Context, l *layout) error {
		batch, err := db.pool.PrepareBatch(withSettings(ctx, l.settings), fmt.Sprintf("INSERT INTO %s (%s)", db.table(table), columns))
		if err != nil {
			return err
		}
		defer batch.Close()
		for _, row := range rows {
			if err := batch.Append(row...); err != nil {
				return err
			}
		}
		return batch.Send()
	})
}

// exec runs a statement. One with ON CLUSTER fails unless it succeeds on every server.
func (db *DB) exec(ctx context.Context, query string) error {
	return db.execWith(ctx, query, func(*layout) chgo.Settings { return nil })
}

// execWith is like exec. It adds the settings that overrides returns to those of the layout.
func (db *DB) execWith(ctx context.Context, query string, overrides func(*layout) chgo.Settings) error {
	ctx, cancel := context.WithTimeout(ctx, ddlTimeout)
	defer cancel()
	return db.call(ctx, func(ctx context.Context, l *layout) error {
		extended := db.withOverrides(l, overrides(l))
		rows, err := db.pool.Query(withSettings(ctx, extended.settings), query)
		if isEmptyResult(err) { // The library reports a statement without a result as io.EOF.
			return nil
		}
		if err != nil {
			return err
		}
		defer rows.Close()
		return checkHosts(rows)
	})
}

// checkHosts reads the result of a statement with ON CLUSTER, which has a row for each server. Depending on the setting
// distributed_ddl_output_mode, only those rows show a failure.
func checkHosts(rows driver.Rows) error {
	for rows.Next() {
		var (
			host         string
			message      sql.NullString
			status       = new(int64) // NULL after a timeout
			destinations []any
		)
		// The columns depend on the kind of database, and Scan needs a destination for each. Those of no interest get a throwaway value.
		for _, column := range rows.ColumnTypes() {
			destination := reflect.New(column.ScanType()).Interface()
			switch name, kind := column.Name(), column.DatabaseTypeName(); {
			case name == "host":
				destination = &host
			case name == "error":
				destination = &message
			case name == "status" && (kind == "Int64" || kind == "Nullable(Int64)"): // A Replicated database's enum is ignored.
				destination = &status
			}
			destinations = append(destinations, destination)
		}
		switch err := rows.Scan(destinations...); {
		case err != nil:
			return err
		case status == nil:
			return fmt.Errorf("the server %s did not finish in time", host)
		case *status == int64(proto.ErrCannotAssignAlter):
			return fmt.Errorf("the server %s failed: %w", host, errAlterPending)
		case *status == int64(proto.ErrUnfinished):
			return fmt.Errorf("the server %s failed: %w: %s", host, errUnfinished, cleanMessage(message.String))
		case *status != 0:
			return fmt.Errorf("the server %s failed: %s", host, cleanMessage(message.String))
		}
	}
	return rows.Err()
}
