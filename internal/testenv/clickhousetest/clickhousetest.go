// Package clickhousetest gives tests a ClickHouse to talk to: the embedded engine of package engine, one for all tests of
// a process. Tests are skipped without its library, which "make engine" fetches.
//
// A package whose tests use it needs this, in place of goleak.VerifyTestMain:
//
//	func TestMain(m *testing.M) { clickhousetest.Main(m) }
//
// To run the tests on another server, set TIDEMARK_CLICKHOUSE_ADDR to its address, or to a DSN without a database, and, if need be,
// TIDEMARK_CLICKHOUSE_PASSWORD and TIDEMARK_CLICKHOUSE_CLUSTER.
package clickhousetest

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net"
	"os"
	"strings"
	"sync"
	"sync/atomic"
	"testing"

	"github.com/ClickHouse/clickhouse-go/v2"
	"github.com/ClickHouse/clickhouse-go/v2/lib/driver"
	"go.uber.org/goleak"

	"github.com/tidemark-project/tidemark/internal/engine"
)

// Address says how to reach a database.
type Address struct {
	Addr     string // host:port of the native protocol
	Database string
	Username string
	Password string
	Cluster  string // on which tables are to be created; empty for the embedded engine
}

// Options returns options for clickhouse-go.
func (a Address) Options() *clickhouse.Options {
	options, err := clickhouse.ParseDSN(a.Addr)
	if err != nil || !strings.Contains(a.Addr, "://") {
		options = &clickhouse.Options{Addr: []string{a.Addr}}
	}
	options.Auth = clickhouse.Auth{Database: a.Database, Username: cmp.Or(options.Auth.Username, a.Username), Password: cmp.Or(options.Auth.Password, a.Password)}
	return options
}

// Open connects to the database until the test ends.
func (a Address) Open(tb testing.TB) driver.Conn {
	tb.Helper()
	conn, err := clickhouse.Open(a.Options())
	if err != nil {
		tb.Fatal(err)
	}
	tb.Cleanup(func() { conn.Close() })
	return conn
}

var databases atomic.Uint64

// Start returns a new, empty database, which is dropped when the test ends.
func Start(tb testing.TB) Address {
	tb.Helper()
	address := Address{Addr: os.Getenv("TIDEMARK_CLICKHOUSE_ADDR"), Username: "default", Password: os.Getenv("TIDEMARK_CLICKHOUSE_PASSWORD")}
	if address.Addr == "" {
		embedded, err := start()
		if errors.Is(err, engine.ErrNoLibrary) && os.Getenv("TIDEMARK_REQUIRE_CLICKHOUSE") == "" {
			tb.Skip(err)
		}
		if err != nil {
			tb.Fatal(err)
		}
		address = Address{Addr: embedded, Username: "default"}
	}
	admin, onCluster := address.Open(tb), ""
	if address.Cluster = os.Getenv("TIDEMARK_CLICKHOUSE_CLUSTER"); address.Cluster != "" {
		onCluster = " ON CLUSTER `" + address.Cluster + "`"
	}
	address.Database = fmt.Sprintf("test_%d_%d", os.Getpid(), databases.Add(1))
	if err := admin.Exec(tb.Context(), "CREATE DATABASE "+address.Database+onCluster); err != nil {
		tb.Fatal(err)
	}
	tb.Cleanup(func() {
		for _, database := range []string{address.Database, address.Database + "_shard"} {
			if err := admin.Exec(context.Background(), "DROP DATABASE IF EXISTS "+database+onCluster); err != nil {
				tb.Error(err)
			}
		}
	})
	return address
}

// Main runs the tests of a package, then stops ClickHouse, looks for leaked goroutines and exits.
func Main(m *testing.M, options ...goleak.Option) {
	if config := os.Getenv(engineVariable); config != "" {
		if err := serveEngine(config); err != nil {
			fmt.Fprintln(os.Stderr, "serve ClickHouse:", err)
			os.Exit(1)
		}
		return
	}
	engineThreads := goleak.IgnoreTopFunction("github.com/tidemark-project/tidemark/internal/engine.(*sandbox).work")
	goleak.VerifyTestMain(stopAfter{m}, append(options, engineThreads)...)
}

var (
	// start starts the server of this process, which can have only one, and returns its address.
	start = sync.OnceValues(func() (string, error) {
		server, err := engine.Open(engine.Config{Deduplicate: true})
		if err != nil {
			return "", err
		}
		listener, err := net.Listen("tcp", "127.0.0.1:0")
		if err != nil {
			return "", errors.Join(err, server.Close())
		}
		served := make(chan error, 1)
		go func() { served <- server.Serve(listener) }()
		stop = func() error { return errors.Join(server.Close(), <-served) }
		return listener.Addr().String(), nil
	})
	stop = func() error { return nil }
)

// stopAfter stops ClickHouse when the tests have run.
type stopAfter struct{ tests *testing.M }

func (s stopAfter) Run() int {
	code := s.tests.Run()
	if err := stop(); err != nil {
		fmt.Fprintln(os.Stderr, "stop ClickHouse:", err)
		return 1
	}
	return code
}
