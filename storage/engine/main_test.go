package engine_test

import (
	"cmp"
	"encoding/json"
	"fmt"
	"net"
	"os"
	"os/exec"
	"sync"
	"testing"
	"time"

	"github.com/ClickHouse/clickhouse-go/v2"
	"github.com/ClickHouse/clickhouse-go/v2/lib/driver"
	"github.com/stretchr/testify/require"

	"github.com/tidemark-project/tidemark/internal/testenv"
	"github.com/tidemark-project/tidemark/internal/testenv/clickhousetest"
	"github.com/tidemark-project/tidemark/storage/engine"
)

const (
	directoryVariable = "CHDBSERVER_TEST_DIRECTORY"
	configVariable    = "CHDBSERVER_TEST_CONFIG" // further fields, as JSON
)

// TestMain runs the tests, or a server when a test has started this program for that.
func TestMain(m *testing.M) {
	if directory := os.Getenv(directoryVariable); directory != "" {
		config := engine.Config{Directory: directory, Password: func() (string, error) { return "p'w", nil }}
		if err := json.Unmarshal([]byte(cmp.Or(os.Getenv(configVariable), "{}")), &config); err != nil {
			panic(err)
		}
		server, err := engine.Open(config)
		if err != nil {
			fmt.Println(err)
			os.Exit(1)
		}
		listener, err := net.Listen("tcp", "127.0.0.1:0")
		if err != nil {
			panic(err)
		}
		fmt.Println(listener.Addr())
		panic(server.Serve(listener))
	}
	clickhousetest.Main(m)
}

// startProcess starts a server with data in one directory and everything else in another, and returns what kills it.
func startProcess(t *testing.T, data, elsewhere string) (conn driver.Conn, kill func()) {
	t.Helper()
	testenv.Slow(t)
	clickhousetest.Require(t)
	process := exec.Command(os.Args[0])
	process.Env = append(os.Environ(), directoryVariable+"="+data, "HOME="+elsewhere, "TMPDIR="+elsewhere)
	process.Dir, process.Stderr = elsewhere, os.Stderr
	output, err := process.StdoutPipe()
	require.NoError(t, err)
	require.NoError(t, process.Start())
	kill = sync.OnceFunc(func() {
		_ = process.Process.Kill()
		_ = process.Wait()
	})
	t.Cleanup(kill)
	var address string
	_, err = fmt.Fscan(output, &address)
	require.NoError(t, err)
	return open(t, &clickhouse.Options{Addr: []string{address}, Auth: clickhouse.Auth{Password: "p'w"}}), kill
}

func open(t testing.TB, options *clickhouse.Options) driver.Conn {
	t.Helper()
	conn, err := clickhouse.Open(options)
	require.NoError(t, err)
	t.Cleanup(func() { conn.Close() })
	return conn
}

// run runs statements that must succeed.
func run(t testing.TB, conn driver.Conn, statements ...string) {
	t.Helper()
	for _, sql := range statements {
		require.NoError(t, conn.Exec(t.Context(), sql), sql)
	}
}

// scan runs a query with one row of one text.
func scan(t *testing.T, conn driver.Conn, sql string, arguments ...any) string {
	t.Helper()
	var value string
	require.NoError(t, conn.QueryRow(t.Context(), sql, arguments...).Scan(&value), sql)
	return value
}

// wait waits until a query with one text gives the one that is wanted.
func wait(t *testing.T, conn driver.Conn, want, sql string) {
	t.Helper()
	require.Eventually(t, func() bool { return scan(t, conn, sql) == want }, time.Minute, 20*time.Millisecond, "%s: want %s", sql, want)
}
