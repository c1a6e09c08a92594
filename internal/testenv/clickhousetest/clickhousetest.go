// Package clickhousetest gives tests a ClickHouse to talk to: the embedded engine of package engine, one for all tests of
// a process. Tests are skipped without its library, which "make engine" fetches.
//
// A package whose tests use it needs this, in place of goleak.VerifyTestMain:
//
//	func TestMain(m *testing.M) { clickhousetest.Main(m) }
//
// To run the tests on another server, set TIDEMARK_CLICKHOUSE_ADDR to its address, or to a DSN without a database, and, if need be,
// TIDEMARK_CLICKHOUSE_PASSWORD and TIDEMARK_CLICKHOUSE_CLUSTER. With TIDEMARK_NATIVE_CLICKHOUSE, which "make test-native" sets,
// every engine speaks the protocol by ClickHouse's own code.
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
	"syscall"
	"testing"

	"github.com/ClickHouse/clickhouse-go/v2"
	"github.com/ClickHouse/clickhouse-go/v2/lib/driver"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
	"go.uber.org/goleak"

	"github.com/tidemark-project/tidemark/internal/testenv"
	"github.com/tidemark-project/tidemark/storage/engine"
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

// Require skips a test if the engine's library is missing.
func Require(tb testing.TB) {
	tb.Helper()
	_, err := engine.Library()
	testenv.Require(tb, err)
}

// isEmbedded reports whether Start returns a database of the engine in this process.
func isEmbedded() bool { return os.Getenv("TIDEMARK_CLICKHOUSE_ADDR") == "" && !IsNative() }

// serverAddress returns the address of the server that the tests use, without a database.
func serverAddress(tb testing.TB) Address {
	tb.Helper()
	if address := os.Getenv("TIDEMARK_CLICKHOUSE_ADDR"); address != "" {
		return Address{Addr: address, Username: "default", Password: os.Getenv("TIDEMARK_CLICKHOUSE_PASSWORD"), Cluster: os.Getenv("TIDEMARK_CLICKHOUSE_CLUSTER")}
	}
	if IsNative() {
		e := NewEngine(tb)
		e.Start(tb)
		return Address{Addr: e.Addr, Username: "default"}
	}
	Require(tb)
	address, err := start()
	require.NoError(tb, err)
	return Address{Addr: address, Username: "default"}
}

func newDatabaseName() string { return fmt.Sprintf("test_%d_%d", os.Getpid(), databases.Add(1)) }

// Start returns a new, empty database, which is dropped when the test ends. Tests that only need Tidemark's tables use Migrated.
func Start(tb testing.TB) Address {
	tb.Helper()
	address := serverAddress(tb)
	admin, onCluster := address.Open(tb), ""
	if address.Cluster != "" {
		onCluster = " ON CLUSTER `" + address.Cluster + "`"
	}
	address.Database = newDatabaseName()
	require.NoError(tb, admin.Exec(tb.Context(), "CREATE DATABASE "+address.Database+onCluster))
	tb.Cleanup(func() {
		for _, database := range []string{address.Database, address.Database + "_shard"} {
			assert.NoError(tb, admin.Exec(context.Background(), "DROP DATABASE IF EXISTS "+database+onCluster))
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
	engineThreads := goleak.IgnoreTopFunction("github.com/tidemark-project/tidemark/storage/engine.(*sandbox).work")
	goleak.VerifyTestMain(stopAfter{m}, append(options, engineThreads)...)
}

var (
	// start starts the server of this process, which can have only one, and returns its address.
	start = sync.OnceValues(func() (string, error) {
		directory, err := makeDirectory()
		if err != nil {
			return "", err
		}
		server, err := engine.Open(engine.Config{Directory: directory, Deduplicate: true})
		if err != nil {
			return "", errors.Join(err, os.RemoveAll(directory))
		}
		listener, err := net.Listen("tcp", "127.0.0.1:0")
		if err != nil {
			return "", errors.Join(err, server.Close(), os.RemoveAll(directory))
		}
		served := make(chan error, 1)
		go func() { served <- server.Serve(listener) }()
		stop = func() error { return errors.Join(server.Close(), <-served, os.RemoveAll(directory)) }
		return listener.Addr().String(), nil
	})
	stop = func() error { return nil }
)

// makeDirectory returns a new directory for the engine's data. Each insert creates and removes many small files, which is cheaper in
// memory than on a disk. But a container may have as little as 64 MiB there.
func makeDirectory() (string, error) {
	const memory, neededBytes, pattern = "/dev/shm", 4 << 30, "tidemark-clickhouse-"
	var space syscall.Statfs_t
	if err := syscall.Statfs(memory, &space); err == nil && space.Bavail*uint64(space.Bsize) >= neededBytes {
		if directory, err := os.MkdirTemp(memory, pattern); err == nil {
			return directory, nil
		}
	}
	return os.MkdirTemp("", pattern)
}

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
