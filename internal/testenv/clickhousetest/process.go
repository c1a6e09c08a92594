package clickhousetest

import (
	"bufio"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net"
	"net/netip"
	"os"
	"os/exec"
	"os/signal"
	"regexp"
	"sync"
	"syscall"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/tidemark-project/tidemark/internal/testenv"
	"github.com/tidemark-project/tidemark/internal/testenv/porttest"
	"github.com/tidemark-project/tidemark/storage/engine"
)

const engineVariable = "TIDEMARK_TEST_ENGINE"

// Engine is an engine in a process of its own, as one process can have only one. Its data outlive Stop.
type Engine struct {
	Address `json:"-"`

	Listen, Directory string
	Shards            []netip.AddrPort
	Grants            []string // see engine.Config

	Stop func() `json:"-"`
}

// NewEngine returns one that is not started. Its database, tidemark, does not exist yet.
func NewEngine(tb testing.TB) *Engine {
	tb.Helper()
	testenv.Slow(tb)
	Require(tb)
	address := porttest.Reserve(tb)
	return &Engine{Address: Address{Addr: address, Database: "tidemark", Username: "default"}, Listen: address, Directory: tb.TempDir()}
}

// Start runs the engine until Stop or the end of the test.
func (e *Engine) Start(tb testing.TB) {
	tb.Helper()
	command := e.command(tb)
	command.Stderr = tb.Output()
	stdin, err := command.StdinPipe()
	require.NoError(tb, err)
	stdout, err := command.StdoutPipe()
	require.NoError(tb, err)
	require.NoError(tb, command.Start())
	// OnceFunc would turn the FailNow of require into a panic, which ends the other tests too.
	e.Stop = sync.OnceFunc(func() { assert.NoError(tb, errors.Join(stdin.Close(), command.Wait())) })
	tb.Cleanup(e.Stop)
	_, err = bufio.NewReader(stdout).ReadString('\n')
	require.NoError(tb, err, "the engine has not started")
	if IsNative() {
		// A connection that ends before its handshake would abort the native server, so this must be a real client.
		conn := Address{Addr: e.Addr, Username: e.Username}.Open(tb)
		require.Eventually(tb, func() bool { return conn.Ping(tb.Context()) == nil }, time.Minute, 20*time.Millisecond)
		require.NoError(tb, conn.Close())
	}
}

const nativeVariable = "TIDEMARK_NATIVE_CLICKHOUSE"

// IsNative reports whether engines are served by ClickHouse's own TCP server, the command nativeserver. That aborts after any failed
// handshake, such as one with a wrong password or an unknown database, and takes no Grants.
func IsNative() bool { return os.Getenv(nativeVariable) != "" }

func (e *Engine) command(tb testing.TB) *exec.Cmd {
	if IsNative() {
		require.Empty(tb, e.Grants)
		args := []string{e.Directory, e.Listen}
		for _, shard := range e.Shards {
			args = append(args, shard.String())
		}
		return exec.Command(os.Getenv(nativeVariable), args...)
	}
	config, err := json.Marshal(e)
	require.NoError(tb, err)
	program, err := os.Executable()
	require.NoError(tb, err)
	command := exec.Command(program)
	command.Env = append(os.Environ(), engineVariable+"="+string(config))
	return command
}

// serveEngine is that process. It serves until its input ends.
func serveEngine(config string) error {
	// An engine with shards may write to the socket of one that has stopped. It does that outside of Go, where the signal ends the process.
	signal.Ignore(syscall.SIGPIPE)
	var e Engine
	if err := json.Unmarshal([]byte(config), &e); err != nil {
		return err
	}
	server, err := engine.Open(engine.Config{Directory: e.Directory, Shards: e.Shards, Grants: e.Grants, Deduplicate: true})
	if err != nil {
		return err
	}
	listener, err := net.Listen("tcp", e.Listen)
	if err != nil {
		return errors.Join(err, server.Close())
	}
	served := make(chan error, 1)
	go func() { served <- server.Serve(listener) }()
	fmt.Println("ready")
	_, err = io.Copy(io.Discard, os.Stdin)
	return errors.Join(err, server.Close(), <-served)
}

// ShardsCluster is the name of the cluster of StartShards.
const ShardsCluster = "shards"

// StartShards returns two engines that are the shards of a cluster.
func StartShards(tb testing.TB) []*Engine {
	tb.Helper()
	engines := []*Engine{NewEngine(tb), NewEngine(tb)}
	for _, e := range engines {
		e.Shards = []netip.AddrPort{netip.MustParseAddrPort(engines[0].Addr), netip.MustParseAddrPort(engines[1].Addr)}
		e.Start(tb)
	}
	return engines
}

// needsKeeper matches what the embedded engine cannot do in a statement, as it has no Keeper.
var needsKeeper = regexp.MustCompile(` ON CLUSTER ` + ShardsCluster + `|\bReplicated`)

// RunOnEach imitates ON CLUSTER: it runs statements on each engine, for tables that are not replicated.
func RunOnEach(tb testing.TB, engines []*Engine, statements []string) {
	tb.Helper()
	for _, e := range engines {
		address := e.Address
		address.Database = "default"
		conn := address.Open(tb)
		for _, statement := range statements {
			require.NoError(tb, conn.Exec(tb.Context(), needsKeeper.ReplaceAllString(statement, "")), statement)
		}
	}
}
