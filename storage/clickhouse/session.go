package clickhouse

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"reflect"
	"slices"
	"strings"
	"time"

	chgo "github.com/ClickHouse/clickhouse-go/v2"
	"github.com/ClickHouse/clickhouse-go/v2/lib/driver"
)

// Session runs the statements that a person gives to `tidemark sql`. It uses one connection, in Tidemark's database and without a time
// limit.
type Session struct {
	db   *DB
	conn driver.Conn // a pool of one

	setup []string // the SET and USE statements so far, to repeat on a new connection
}

// Encoding is how the values of a result are formatted. Its value is the name of the ClickHouse function that formats them.
type Encoding string

// The encodings. Neither guarantees valid UTF-8.
const (
	AsText Encoding = "toString"
	AsJSON Encoding = "toJSONString"
)

// Column is a column of a result.
type Column struct{ Name, Type string }

// ResultWriter receives the result of a statement, if it has one.
type ResultWriter interface {
	Begin(columns []Column) error
	// Row gets nil for NULL. The values are valid until it returns.
	Row(values []*string) error
}

// NewSession prepares a session, which connects with its first statement.
func (db *DB) NewSession() (*Session, error) {
	const unlimited = 365 * 24 * time.Hour
	options := db.poolOptions()
	options.Auth.Database = db.config.Database
	options.MaxOpenConns, options.MaxIdleConns = 1, 1
	options.ReadTimeout, options.ConnMaxLifetime = unlimited, unlimited
	conn, err := chgo.Open(options)
	return &Session{db: db, conn: conn}, err
}

// Close closes the connection.
func (s *Session) Close() error { return s.conn.Close() }

// Run runs a statement and streams its result.
//
// The driver cannot decode every type of ClickHouse. So a SELECT is wrapped in an outer query that makes ClickHouse convert each value to a
// string. That hides the real types, so DESCRIBE asks for them first. Other statements run unchanged, and their values are formatted here.
func (s *Session) Run(ctx context.Context, statement Statement, encoding Encoding, out ResultWriter) error {
	isSelect := slices.Contains([]string{"SELECT", "WITH", "FROM", "("}, statement.keyword)
	if isSelect && !statement.unbalanced { // A stray ")" would close the parenthesis that is put around the statement.
		var columns []Column
		err := s.query(ctx, "DESCRIBE TABLE ("+statement.Text+")", func(rows driver.Rows) error {
			return readRows(rows, AsText, func(values []*string) error {
				columns = append(columns, Column{Name: *values[0], Type: *values[1]})
				return nil
			})
		})
		if err == nil {
			return s.query(ctx, fmt.Sprintf("SELECT * APPLY %s FROM (%s)", encoding, statement.Text), func(rows driver.Rows) error {
				if len(rows.Columns()) != len(columns) {
					return errors.New("the columns of the result have changed: try again")
				}
				if err := out.Begin(columns); err != nil {
					return err
				}
				return readRows(rows, AsText, out.Row) // The values are already encoded, so pass them on unchanged.
			})
		}
		if IsOutage(err) {
			return err
		}
		// The statement is invalid, or cannot be a subquery. Run it unchanged, so that the positions in its error refer to the person's own
		// text.
	}
	if statement.keyword == "SET" || statement.keyword == "USE" {
		if err := s.restore(ctx); err != nil {
			return err
		}
		s.setup = append(s.setup, statement.Text)
		return s.explain(s.conn.Exec(ctx, statement.Text))
	}
	return s.query(ctx, statement.Text, func(rows driver.Rows) error {
		var columns []Column
		for _, column := range rows.ColumnTypes() {
			columns = append(columns, Column{Name: column.Name(), Type: column.DatabaseTypeName()})
		}
		if len(columns) == 0 {
			return nil
		}
		if statement.keyword == "INSERT" { // The server has sent the columns because it expects rows from the client.
			return errNoRows
		}
		if err := out.Begin(columns); err != nil {
			return err
		}
		return readRows(rows, encoding, out.Row)
	})
}

// query calls read if the statement has a result, and cancels the statement if read fails.
func (s *Session) query(ctx context.Context, sql string, read func(driver.Rows) error) error {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	if err := s.restore(ctx); err != nil {
		return err
	}
	rows, err := s.conn.Query(ctx, sql)
	if isEmptyResult(err) {
		return nil
	}
	if err != nil {
		return s.explain(err)
	}
	if err := read(rows); err != nil {
		cancel()
		_ = rows.Close()
		return err
	}
	if err := rows.Close(); err != nil {
		return s.explain(err)
	}
	// The driver returns the connection to its pool a moment later. Until then, the next statement would open another one.
	for s.conn.Stats().Idle == 0 && ctx.Err() == nil {
		time.Sleep(50 * time.Microsecond)
	}
	return nil
}

// restore repeats the earlier SET and USE statements if the driver has dropped the connection. The driver does that after an error, and
// after a statement without a result.
func (s *Session) restore(ctx context.Context) error {
	if s.conn.Stats().Idle > 0 { // The connection is still in the pool.
		return nil
	}
	for _, sql := range s.setup {
		if err := s.conn.Exec(ctx, sql); err != nil {
			return s.explain(err)
		}
	}
	return nil
}

// explain makes an error readable. DB.explain adds remedies, such as a command to run, which assume that the statement is Tidemark's own.
// So its text is used only for a failed login and for an unavailable server.
func (s *Session) explain(err error) error {
	explained := s.db.explain(err)
	if errors.As(err, new(loginError)) {
		return explained
	}
	if exception, ok := asException(err); ok {
		return fmt.Errorf("%s (ClickHouse error %d)", strings.TrimPrefix(exception.Message, "DB::Exception: "), int(exception.Code))
	}
	if errors.Is(explained, ErrUnavailable) {
		return explained
	}
	return err
}

func readRows(rows driver.Rows, encoding Encoding, yield func([]*string) error) error {
	var destinations []any
	for _, column := range rows.ColumnTypes() {
		destinations = append(destinations, reflect.New(column.ScanType()).Interface())
	}
	values := make([]*string, len(destinations))
	for rows.Next() {
		if err := rows.Scan(destinations...); err != nil {
			return err
		}
		for i, destination := range destinations {
			scanned := reflect.ValueOf(destination).Elem()
			values[i] = encode(reflect.Indirect(scanned), encoding)
			scanned.SetZero() // For some types, scanning a NULL would leave the previous row's value.
		}
		if err := yield(values); err != nil {
			return err
		}
	}
	return nil
}

// encode formats a value in the client. It has to handle only strings, and the few other types in the results of SHOW, EXPLAIN and the
// like, because the server formats the values of a SELECT.
func encode(value reflect.Value, encoding Encoding) *string {
	if !value.IsValid() {
		return nil
	}
	if encoding == AsText {
		return new(fmt.Sprint(value))
	}
	encoded, err := json.Marshal(value.Interface())
	if err != nil { // NaN, which ClickHouse also writes as null
		return nil
	}
	return new(string(encoded))
}

// isEmptyResult reports whether an error of Query means success without a result. The driver returns a bare io.EOF for that, and a wrapped
// one for a lost connection.
func isEmptyResult(err error) bool { return errors.Is(err, io.EOF) && errors.Unwrap(err) == nil }
