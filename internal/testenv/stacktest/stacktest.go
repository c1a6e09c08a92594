// Package stacktest runs the real server on the real ClickHouse engine. A package whose tests use it needs clickhousetest.Main.
package stacktest

import (
	"context"
	"log/slog"
	"net"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials/insecure"
	healthpb "google.golang.org/grpc/health/grpc_health_v1"

	"github.com/tidemark-project/tidemark/clients/tidemark"
	"github.com/tidemark-project/tidemark/internal/testenv/clickhousetest"
	"github.com/tidemark-project/tidemark/internal/testenv/porttest"
	"github.com/tidemark-project/tidemark/server"
	"github.com/tidemark-project/tidemark/storage/clickhouse"
)

// Stack is a server with a database of its own. No source runs.
type Stack struct {
	Client     *tidemark.Client // without a token or TLS
	Server     *server.Server
	DB         *clickhouse.DB
	ClickHouse clickhousetest.Address
	Addr       string // of the server, on loopback
	HTTPAddr   string // of the console and the HTTP API, on loopback
	Stop       func() // stops the server; the end of the test does that too

	config server.Config
	conn   *grpc.ClientConn
}

// Start returns a server that is ready, on empty tables.
func Start(tb testing.TB, config server.Config) *Stack {
	tb.Helper()
	return StartOn(tb, config, clickhousetest.Migrated(tb))
}

// StartOn is like Start, on a database that has the tables.
func StartOn(tb testing.TB, config server.Config, address clickhousetest.Address) *Stack {
	tb.Helper()
	s := &Stack{DB: address.Connect(tb), ClickHouse: address, Addr: porttest.Reserve(tb), HTTPAddr: porttest.Reserve(tb), config: config}
	s.serve(tb)
	var err error
	s.conn, err = grpc.NewClient(s.Addr, grpc.WithTransportCredentials(insecure.NewCredentials()))
	require.NoError(tb, err)
	s.Client = tidemark.FromConn(s.conn)
	tb.Cleanup(func() { _ = s.Client.Close() })
	s.awaitReady(tb)
	return s
}

// Dial returns another connection to the server, without retries, and by default without TLS.
func (s *Stack) Dial(tb testing.TB, options ...grpc.DialOption) *grpc.ClientConn {
	tb.Helper()
	conn, err := grpc.NewClient(s.Addr, append([]grpc.DialOption{grpc.WithTransportCredentials(insecure.NewCredentials())}, options...)...)
	require.NoError(tb, err)
	tb.Cleanup(func() { _ = conn.Close() })
	return conn
}

// Restart replaces the server by a new one, at the same address and on the same tables.
func (s *Stack) Restart(tb testing.TB) {
	tb.Helper()
	s.Stop()
	s.serve(tb)
	s.conn.ResetConnectBackoff()
	s.awaitReady(tb)
}

func (s *Stack) serve(tb testing.TB) {
	tb.Helper()
	listener, err := net.Listen("tcp", s.Addr)
	require.NoError(tb, err)
	s.config.Listen, s.config.Listener = s.Addr, listener
	s.config.HTTPListener, err = net.Listen("tcp", s.HTTPAddr)
	require.NoError(tb, err)
	if s.config.LeaderElect && s.config.Advertise == "" {
		s.config.Advertise = s.Addr
	}
	made, err := server.New(s.config, s.DB, slog.New(slog.DiscardHandler))
	require.NoError(tb, err)
	s.Server = made

	ctx, cancel := context.WithCancel(context.Background())
	done := make(chan error, 1)
	go func() { done <- made.Run(ctx) }()
	s.Stop = sync.OnceFunc(func() {
		cancel()
		require.NoError(tb, <-done)
	})
	tb.Cleanup(s.Stop)
}

func (s *Stack) awaitReady(tb testing.TB) {
	tb.Helper()
	conn := s.conn
	if s.config.TLSCert != "" {
		var err error
		conn, err = s.Server.DialLocal()
		require.NoError(tb, err)
		defer conn.Close()
	}
	require.Eventually(tb, func() bool {
		health, _ := healthpb.NewHealthClient(conn).Check(tb.Context(), &healthpb.HealthCheckRequest{})
		return health.GetStatus() == healthpb.HealthCheckResponse_SERVING
	}, time.Minute, 10*time.Millisecond)
}
