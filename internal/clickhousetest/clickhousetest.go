// Package clickhousetest gives tests a ClickHouse to talk to: the embedded engine of package chdbserver, one for all tests of
// a process. Tests are skipped without its library, which "make engine" fetches.
//
// A package whose tests use it needs this, in place of goleak.VerifyTestMain:
//
//	func TestMain(m *testing.M) { clickhousetest.Main(m) }
//
// To run the tests on another server, set TIDEMARK_CLICKHOUSE_ADDR and, if need be, TIDEMARK_CLICKHOUSE_PASSWORD.
package clickhousetest

import (
	"context"
	"errors"
	"fmt"
	"net"
	"os"
	"sync"
	"sync/atomic"
	"testing"

	"github.com/ClickHouse/clickhouse-go/v2"
	"github.com/ClickHouse/clickhouse-go/v2/lib/driver"
	"go.uber.org/goleak"

	"github.com/tidemark-project/tidemark/internal/chdbserver"
)

// Address says how to reach a database.
type Address struct {
	Addr     string // host:port of the native protocol
	Database string
	Username string
	Password string
}

// Options returns options for clickhouse-go.
func (a Address) Options() *clickhouse.Options {
	return &clickhouse.Options{
		Addr: []string{a.Addr},
		Auth: clickhouse.Auth{Database: a.Database, Username: a.Username, Password: a.Password},
	}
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
		if errors.Is(err, chdbserver.ErrNoLibrary) && os.Getenv("TIDEMARK_REQUIRE_CLICKHOUSE") == "" {
			tb.Skip(err)
		}
		if err != nil {
			tb.Fatal(err)
		}
		address = Address{Addr: embedded, Username: "default"}
	}
	admin := address.Open(tb)
	address.Database = fmt.Sprintf("test_%d_%d", os.Getpid(), databases.Add(1))
	if err := admin.Exec(tb.Context(), "CREATE DATABASE "+address.Database); err != nil {
		tb.Fatal(err)
	}
	tb.Cleanup(func() {
		if err := admin.Exec(context.Background(), "DROP DATABASE "+address.Database); err != nil {
			tb.Error(err)
		}
	})
	return address
}

// Main runs the tests of a package, then stops ClickHouse, looks for leaked goroutines and exits.
func Main(m *testing.M, options ...goleak.Option) {
	engineThreads := goleak.IgnoreTopFunction("github.com/tidemark-project/tidemark/internal/chdbserver.(*sandbox).work")
	goleak.VerifyTestMain(stopAfter{m}, append(options, engineThreads)...)
}

var (
	// start starts the server of this process, which can have only one, and returns its address.
	start = sync.OnceValues(func() (string, error) {
		server, err := chdbserver.Open(chdbserver.Config{})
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
