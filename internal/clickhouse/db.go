// Package clickhouse holds the tables that Tidemark keeps in ClickHouse and every query on them.
package clickhouse

import (
	"bytes"
	"cmp"
	"context"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"net"
	"os"
	"sync/atomic"
	"time"

	"github.com/ClickHouse/ch-go"
	"github.com/ClickHouse/ch-go/proto"
	"github.com/ClickHouse/clickhouse-go/v2/lib/driver"
	"golang.org/x/sync/semaphore"

	"github.com/tidemark-project/tidemark/internal/textfile"
)

const (
	maxConnections = 8
	dialTimeout    = 5 * time.Second
	queryTimeout   = time.Minute // of a query whose context has no deadline
	pingAfter      = time.Second // an idle connection may have been closed by the server
	loginDatabase  = "system"    // exists before ours does
)

// Config says where ClickHouse is and who logs in. Embed it in a command to get its flags.
type Config struct {
	Addr         []string `name:"clickhouse-addr" default:"localhost:9000" placeholder:"HOST:PORT" help:"Addresses of ClickHouse servers (native protocol). Any that responds is used."`
	Database     string   `name:"clickhouse-database" default:"tidemark" help:"Database of Tidemark's tables."`
	User         string   `name:"clickhouse-user" default:"default" help:"ClickHouse user."`
	Password     string   `name:"clickhouse-password" placeholder:"SECRET" help:"ClickHouse password. Safer in the environment or a file."`
	PasswordFile string   `name:"clickhouse-password-file" type:"path" placeholder:"FILE" help:"File that contains the password, read for each new connection."`
	TLS          bool     `name:"clickhouse-tls" help:"Use TLS."`
	CA           string   `name:"clickhouse-ca" type:"path" placeholder:"FILE" help:"Use TLS, with the CA certificates in this file instead of the system's."`
}

// DB is a set of connections to ClickHouse. It may be used by several goroutines.
//
// Queries go through clickhouse-go (scan, insertRows, exec) or, column by column, through its low-level client ch-go (query,
// insert). No query changes a setting, as users who may only read are not allowed to.
type DB struct {
	config    Config
	tls       *tls.Config
	idle      chan connection // always maxConnections of them, less those in use; some are not open
	preferred atomic.Int32    // index of the address that answered last
	pool      driver.Conn
	killLock  *semaphore.Weighted // held from looking up an OOM kill until it is stored
	reports   *semaphore.Weighted // see maxReports
}

type connection struct {
	client *ch.Client // nil if it is not open
	used   time.Time
}

// Open prepares connections. It makes none, so ClickHouse may start later.
func Open(config Config) (*DB, error) {
	db := &DB{config: config, idle: make(chan connection, maxConnections), killLock: semaphore.NewWeighted(1), reports: semaphore.NewWeighted(maxReports)}
	if len(config.Addr) == 0 {
		return nil, errors.New("--clickhouse-addr: name at least one server")
	}
	for _, address := range config.Addr {
		if _, _, err := net.SplitHostPort(address); err != nil {
			return nil, fmt.Errorf("--clickhouse-addr: %w: write HOST:PORT, such as localhost:9000", err)
		}
	}
	if _, err := db.password(); err != nil {
		return nil, err
	}
	if config.TLS || config.CA != "" {
		db.tls = &tls.Config{MinVersion: tls.VersionTLS12}
	}
	if config.CA != "" {
		roots, err := readCA(config.CA)
		if err != nil {
			return nil, err
		}
		db.tls.RootCAs = roots
	}
	for range maxConnections {
		db.idle <- connection{}
	}
	var err error
	db.pool, err = db.openPool()
	return db, err
}

// Close closes all connections. Queries under way run to their end.
func (db *DB) Close() error {
	for range maxConnections {
		c, open := <-db.idle
		if !open {
			return nil // it was closed before
		}
		if c.client != nil {
			_ = c.client.Close() // nothing is under way
		}
	}
	close(db.idle)
	return db.pool.Close()
}

// do runs a query. Its errors say what to do.
func (db *DB) do(ctx context.Context, query ch.Query) error {
	return db.call(ctx, func(ctx context.Context) error { return db.run(ctx, query) })
}

// call gives a query a deadline if it has none, and explains its error.
func (db *DB) call(ctx context.Context, query func(context.Context) error) error {
	if err := ctx.Err(); err != nil {
		return db.explain(err)
	}
	if _, ok := ctx.Deadline(); !ok {
		limited, cancel := context.WithTimeout(ctx, queryTimeout)
		defer cancel()
		ctx = limited
	}
	err := query(ctx)
	if deadline, _ := ctx.Deadline(); err != nil && (ctx.Err() != nil || time.Now().After(deadline)) {
		err = cmp.Or(ctx.Err(), context.DeadlineExceeded) // the connection may notice it first
	}
	return db.explain(err)
}

// run runs a query on a connection of its own.
func (db *DB) run(ctx context.Context, query ch.Query) error {
	c, err := db.acquire(ctx)
	if err != nil {
		return err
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
	if c.client != nil && time.Since(c.used) > pingAfter && !answers(ctx, c.client) {
		_ = c.client.Close()
		c.client = nil
	}
	if c.client == nil {
		c.client, err = db.newClient(ctx)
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

// worthCompressing reports whether the server is on another machine. On the same one, compression costs more than it saves.
func worthCompressing(conn net.Conn) bool {
	address, ok := conn.RemoteAddr().(*net.TCPAddr)
	return !ok || !address.IP.IsLoopback()
}

// loginFunc does the handshake on a new connection.
type loginFunc func(ctx context.Context, conn net.Conn, password string) error

// connect tries one server after the other, beginning with the one that answered last.
func (db *DB) connect(ctx context.Context, login loginFunc) error {
	var failures error
	preferred := int(db.preferred.Load())
	for i := range db.config.Addr {
		i = (preferred + i) % len(db.config.Addr)
		err := db.connectTo(ctx, db.config.Addr[i], login)
		if err == nil {
			db.preferred.Store(int32(i))
			return nil
		}
		if failures != nil {
			err = fmt.Errorf("%w; %w", failures, err)
		}
		failures = err
	}
	return failures
}

func (db *DB) connectTo(ctx context.Context, address string, login loginFunc) error {
	ctx, cancel := context.WithTimeout(ctx, dialTimeout)
	defer cancel()
	password, err := db.password()
	if err != nil {
		return err
	}
	var conn net.Conn
	if db.tls != nil {
		conn, err = (&tls.Dialer{Config: db.tlsConfig()}).DialContext(ctx, "tcp", address)
	} else {
		conn, err = new(net.Dialer).DialContext(ctx, "tcp", address)
	}
	if err != nil {
		return err
	}
	if err := login(ctx, conn, password); err != nil {
		_ = conn.Close()
		return fmt.Errorf("%s: %w", address, loginError{err})
	}
	return nil
}

// tlsConfig returns the settings for a new connection. It reads the CA file again, which may have been rotated. If that fails, or
// the file is a pipe, the certificates from the start apply.
func (db *DB) tlsConfig() *tls.Config {
	config := db.tls.Clone()
	if info, err := os.Stat(db.config.CA); err != nil || !info.Mode().IsRegular() {
		return config
	}
	if roots, err := readCA(db.config.CA); err == nil {
		config.RootCAs = roots
	}
	return config
}

// readCA returns the certificates in a file, without the system's.
func readCA(path string) (*x509.CertPool, error) {
	certificates, err := textfile.Read(path)
	if err != nil {
		return nil, fmt.Errorf("--clickhouse-ca: %w", err)
	}
	roots := x509.NewCertPool()
	if !roots.AppendCertsFromPEM(certificates) {
		return nil, fmt.Errorf("--clickhouse-ca: %s holds no certificate in PEM format", path)
	}
	return roots, nil
}

func (db *DB) password() (string, error) {
	if db.config.PasswordFile == "" {
		return db.config.Password, nil
	}
	content, err := textfile.Read(db.config.PasswordFile)
	if err != nil {
		return "", fmt.Errorf("--clickhouse-password-file: %w", err)
	}
	return string(bytes.TrimRight(content, "\r\n")), nil
}

// query runs a SELECT and calls read for each row. The columns hold one block of rows after the other; i is the place in it.
func (db *DB) query(ctx context.Context, sql string, read func(i int), columns ...proto.ColResult) error {
	results := make(proto.Results, len(columns))
	for i, column := range columns {
		results[i].Data = column
	}
	return db.do(ctx, ch.Query{Body: sql, Result: results, OnResult: func(_ context.Context, block proto.Block) error {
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

// table returns the full name of a table.
func (db *DB) table(name string) string {
	return quoteName(db.config.Database) + "." + name
}
