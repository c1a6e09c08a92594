package clickhouse

import (
	"bytes"
	"cmp"
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"net"
	"os"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	chgo "github.com/ClickHouse/clickhouse-go/v2"
	"github.com/ClickHouse/clickhouse-go/v2/lib/driver"
	"golang.org/x/sync/semaphore"

	"github.com/tidemark-project/tidemark/internal/input/secretfile"
	"github.com/tidemark-project/tidemark/internal/input/textfile"
	"github.com/tidemark-project/tidemark/internal/model"
	"github.com/tidemark-project/tidemark/internal/wait/gather"
)

const (
	// Tidemark's server reads with two workers, which use up to ten connections. Storing an OOM kill must not wait for one.
	maxConnections = 12 // for each of the two client libraries
	dialTimeout    = 5 * time.Second
	queryTimeout   = time.Minute // of a query whose context has no deadline
	loginDatabase  = "system"    // exists before Tidemark's database does
)

// Config says where ClickHouse is and who logs in. Embed it in a command to get its flags.
type Config struct {
	Addr         []string `name:"clickhouse-addr" default:"localhost:9000" placeholder:"HOST:PORT" help:"Addresses of ClickHouse servers (native protocol), of which one at a time is used. Or a DSN: clickhouse://USER@HOST:PORT/DATABASE?secure=true."`
	Database     string   `name:"clickhouse-database" default:"tidemark" help:"Database of Tidemark's tables."`
	User         string   `name:"clickhouse-user" default:"default" help:"ClickHouse user."`
	Password     string   `name:"clickhouse-password" placeholder:"SECRET" help:"ClickHouse password. Safer in the environment or a file."`
	PasswordFile string   `name:"clickhouse-password-file" type:"path" placeholder:"FILE" help:"File that contains the password, read for each new connection."`
	TLS          bool     `name:"clickhouse-tls" help:"Use TLS."`
	CA           string   `name:"clickhouse-ca" type:"path" placeholder:"FILE" help:"Use TLS, with the CA certificates in this file instead of the system's."`

	Dial func(context.Context) (net.Conn, error) `kong:"-"` // in place of the network; optional
	// FindPassword returns the password for the other end of a new connection, if none is given. It is optional.
	FindPassword func(peer net.Addr) string `kong:"-"`
}

// DB is a set of connections to ClickHouse. It may be used by several goroutines.
//
// Queries go through clickhouse-go (driver.go), apart from bulk reads and writes (bulk.go). All connections lead to the same ClickHouse
// server (replica.go). No settings are sent for a read-only user, who is not allowed to change any.
type DB struct {
	config        Config
	tls           *tls.Config
	settings      chgo.Settings           // from a DSN
	replica       atomic.Pointer[replica] // the ClickHouse server that is in use
	pool          driver.Conn             // the connections for ordinary queries
	idle          chan connection         // the unused connections for bulk queries, of maxConnections in all; some are not open
	killLock      *semaphore.Weighted     // held from looking up an OOM kill until it is stored
	reportQueries *semaphore.Weighted     // keeps slow queries for reports from taking all connections

	// These combine the inserts of concurrent callers.
	usageWriter     *gather.Writer[[]model.Sample]
	componentWriter *gather.Writer[[]any]

	states   sharedStates                  // by which a Poll tells whether a table has changed
	prefetch atomic.Pointer[usagePrefetch] // usage that is read ahead while an OOM kill is being stored
	deferred deferredRows                  // urgent raises of memory (rescues) whose limits and causes are not stored yet

	// These cache the few old sizes and signals (events such as OOM kills) that still matter for each service (one container of a
	// workload).
	condensedSizes   condensedCache[condensedSizes]
	condensedSignals condensedCache[condensedSignals]

	// A target is a size that Tidemark has asked to be applied. Old versions of the tables did not store all of them.
	targetsComplete        atomic.Pointer[time.Time] // the time after which no target is missing, once it has been read
	targetsCompleteFailure atomic.Pointer[error]     // why reading that time has last failed

	// supersedeFailure is why the repair of sizes that are dated in the future has failed in the latest poll, if it has.
	supersedeFailure atomic.Pointer[error]

	failingTables sync.Map // optional tables that are missing or forbidden, by name; see tolerate
	failedReads   sync.Map // optional tables for which a read of histories has failed, by name; see tolerateRead

	onLag           atomic.Pointer[func()] // called when the replica is found to lack rows
	skippedReplicas atomic.Int64           // how many broken replicas were given up since one last caught up
	lifetime        context.Context        // ends with Close
	endLifetime     context.CancelFunc
}

// Open prepares connections. It makes none, so ClickHouse may start later.
func Open(config Config) (*DB, error) {
	db := &DB{config: config, idle: make(chan connection, maxConnections), killLock: semaphore.NewWeighted(1), reportQueries: semaphore.NewWeighted(maxReportQueries)}
	db.usageWriter, db.componentWriter = newSharedWriter(db.insertUsage), newSharedWriter(db.insertReports)
	db.states.lock, db.deferred.rescues = semaphore.NewWeighted(1), map[string]model.Change{}
	if err := db.readDSN(); err != nil {
		return nil, err
	}
	config = db.config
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
	wantsTLS := config.TLS || config.CA != ""
	if wantsTLS && db.tls == nil {
		db.tls = &tls.Config{MinVersion: tls.VersionTLS12}
	}
	if config.CA != "" {
		roots, err := secretfile.CertPool(config.CA)
		if err != nil {
			return nil, fmt.Errorf("--clickhouse-ca: %w", err)
		}
		db.tls.RootCAs = roots
	}
	for range maxConnections {
		db.idle <- connection{}
	}
	db.lifetime, db.endLifetime = context.WithCancel(context.Background())
	var err error
	db.pool, err = chgo.Open(db.poolOptions())
	return db, err
}

// readDSN handles an address that is a DSN, such as clickhouse://USER@HOST:9000/DATABASE. It copies the DSN's addresses, database, user,
// password, TLS and settings into the configuration. What the DSN leaves out keeps the value from the other flags. The DSN's options for
// the pool, timeouts and compression are ignored.
func (db *DB) readDSN() error {
	dsn := strings.Join(db.config.Addr, ",") // a flag is split at commas
	if !strings.Contains(dsn, "://") {
		return nil
	}
	const example = "write one such as clickhouse://USER@HOST:9440/DATABASE?secure=true"
	if !strings.HasPrefix(dsn, "clickhouse://") && !strings.HasPrefix(dsn, "tcp://") {
		return errors.New("--clickhouse-addr: the DSN is not for the native protocol: " + example)
	}
	options, err := chgo.ParseDSN(dsn)
	if err != nil { // The error is not passed on, because it may quote the password.
		return errors.New("--clickhouse-addr: the DSN cannot be read: " + example)
	}
	c, auth := &db.config, options.Auth
	c.Addr, c.Database, c.User, c.Password = options.Addr, cmp.Or(auth.Database, c.Database), cmp.Or(auth.Username, c.User), cmp.Or(auth.Password, c.Password)
	db.tls, db.settings = options.TLS, options.Settings
	return nil
}

// Database returns the name of the database that has the tables.
func (db *DB) Database() string { return db.config.Database }

// Addresses returns HOST:PORT of each server. It leaves out the other parts of a DSN, such as the password.
func (db *DB) Addresses() []string { return db.config.Addr }

// Close closes all connections. Queries under way run to their end.
func (db *DB) Close() error {
	db.endLifetime()
	if !db.closeBulk() { // Close has been called before.
		return nil
	}
	return db.pool.Close()
}

// call runs a query on the current ClickHouse server, and starts again if another server takes over before the query is sent. It adds a
// deadline if the context has none. It translates the query's error with explain.
//
// query gets the layout, which says whether the tables are replicated or sharded, and has the settings that queries need because of that.
func (db *DB) call(ctx context.Context, query func(context.Context, *layout) error) (err error) {
	if err := ctx.Err(); err != nil {
		return db.explain(err)
	}
	if _, ok := ctx.Deadline(); !ok {
		limited, cancel := context.WithTimeout(ctx, queryTimeout)
		defer cancel()
		ctx = limited
	}
	var used *replica
	began := time.Now()
	for range 3 {
		var l *layout
		l, err = db.loadLayout(ctx)
		if used = db.replica.Load(); err == nil {
			err = query(ctx, db.forContext(ctx, l))
		}
		if !errors.Is(err, errNewReplica) {
			break
		}
	}
	deadline, _ := ctx.Deadline()
	isOver := ctx.Err() != nil || time.Now().After(deadline)
	if err != nil && isOver {
		err = cmp.Or(ctx.Err(), context.DeadlineExceeded) // The connection may time out before the context does.
	}
	if used != nil && db.isBrokenServer(err, time.Since(began)) {
		used.leave() // The next query connects anew, and may get another server.
	}
	if used != nil && isStaleShard(err) {
		db.tolerateStaleShard(ctx, used) // The next queries read the shard although its replicas lag behind.
	}
	return db.explain(err)
}

// worthCompressing reports whether the server is on another machine. On the same one, compression costs more than it saves.
func worthCompressing(conn net.Conn) bool {
	address, ok := conn.RemoteAddr().(*net.TCPAddr)
	return ok && !address.IP.IsLoopback()
}

// tlsConfig returns the settings for a new connection. It reads the CA file again, which may have been rotated. If that fails, or
// the file is a pipe, the certificates from the start apply.
func (db *DB) tlsConfig() *tls.Config {
	config := db.tls.Clone()
	if info, err := os.Stat(db.config.CA); err != nil || !info.Mode().IsRegular() {
		return config
	}
	if roots, err := secretfile.CertPool(db.config.CA); err == nil {
		config.RootCAs = roots
	}
	return config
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

// table returns the full name of a table.
func (db *DB) table(name string) string {
	return quoteName(db.config.Database) + "." + name
}
