// Package servertest runs the real Tidemark server for the tests of its clients. ClickHouse is replaced by tables in memory. A service, as
// the helpers here use the word, is one container of a workload with all its replicas.
package servertest

import (
	"context"
	"log/slog"
	"net"
	"testing"

	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials"
	"google.golang.org/grpc/credentials/insecure"
	healthpb "google.golang.org/grpc/health/grpc_health_v1"
	"google.golang.org/grpc/test/bufconn"

	tidemarkv1 "github.com/tidemark-project/tidemark/proto/tidemark/v1"
	"github.com/tidemark-project/tidemark/recommender/size"
	"github.com/tidemark-project/tidemark/server"
)

// Server is a running server.
type Server struct {
	*Tables
	Conn *grpc.ClientConn  // to the server
	Dial []grpc.DialOption // the options with which a test can connect its own client to Target
	// Target is the address of the server. After Start, it can be reached only with the options in Dial. After Listen, any program on this
	// machine can reach it.
	Target string

	stop context.CancelFunc
	done chan error
}

// Start runs a server without services and without a network, so it may be used in testing/synctest. It stops with the test.
//
// Start and Listen turn two things off. The server does not track agents, the programs that resize pods, because it would then evaluate
// services that the test has not asked for. And it has no brake, the hourly limit on scale-downs, so no scale-down waits for that.
func Start(tb testing.TB) *Server {
	tb.Helper()
	return StartOn(tb, NewTables(), server.Config{WithoutAgents: true, Brake: server.BrakeOff})
}

// StartOn runs a server on tables that exist, without a network.
func StartOn(tb testing.TB, tables *Tables, config server.Config) *Server {
	tb.Helper()
	listener := bufconn.Listen(1 << 20)
	s := run(tb, tables, config, listener)
	s.Target = "passthrough:///tidemark"
	s.Dial = append(s.Dial, grpc.WithContextDialer(func(ctx context.Context, _ string) (net.Conn, error) {
		return listener.DialContext(ctx)
	}))
	s.connect(tb)
	return s
}

// Listen runs a server on an empty fleet and a port of this machine, for programs that take an address.
func Listen(tb testing.TB) *Server {
	tb.Helper()
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		tb.Fatal(err)
	}
	s := run(tb, NewTables(), server.Config{WithoutAgents: true, Brake: server.BrakeOff}, listener)
	s.Target = listener.Addr().String()
	s.connect(tb)
	return s
}

func run(tb testing.TB, tables *Tables, config server.Config, listener net.Listener) *Server {
	tb.Helper()
	config.Listen, config.Listener = "localhost:0", listener
	made, err := server.New(config, tables, slog.New(slog.DiscardHandler))
	if err != nil {
		tb.Fatal(err)
	}
	secure := insecure.NewCredentials()
	if config.TLSCert != "" {
		if secure, err = credentials.NewClientTLSFromFile(config.TLSCert, "localhost"); err != nil {
			tb.Fatal(err)
		}
	}
	ctx, stop := context.WithCancel(context.Background())
	s := &Server{
		Tables: tables, Dial: []grpc.DialOption{grpc.WithTransportCredentials(secure)},
		stop: stop, done: make(chan error, 1),
	}
	go func() { s.done <- made.Run(ctx) }()
	tb.Cleanup(func() { s.Stop(tb) })
	return s
}

// connect sets s.Conn, and waits until the server reports that it is serving.
func (s *Server) connect(tb testing.TB) {
	tb.Helper()
	conn, err := grpc.NewClient(s.Target, s.Dial...)
	if err != nil {
		tb.Fatal(err)
	}
	s.Conn = conn
	tb.Cleanup(func() { _ = conn.Close() })
	health, err := healthpb.NewHealthClient(conn).Watch(tb.Context(), &healthpb.HealthCheckRequest{}, grpc.WaitForReady(true))
	for status := healthpb.HealthCheckResponse_UNKNOWN; status != healthpb.HealthCheckResponse_SERVING; {
		if err != nil {
			tb.Fatal(err)
		}
		var response *healthpb.HealthCheckResponse
		response, err = health.Recv()
		status = response.GetStatus()
	}
}

// Stop stops the server as SIGTERM does, and waits for its end.
func (s *Server) Stop(tb testing.TB) {
	tb.Helper()
	s.stop()
	// The first call closes the channel, so that later ones, such as the test's cleanup, return at once.
	if err, ok := <-s.done; ok {
		close(s.done)
		if err != nil {
			tb.Errorf("the server ended: %v", err)
		}
	}
}

// AddService adds a service with two replicas, each of which requests 4 cores and 8 GiB and uses half of that. It returns when the server
// has evaluated the service.
func (s *Server) AddService(tb testing.TB, name string, labels map[string]string) {
	tb.Helper()
	const cores, gibibytes = 4, 8
	s.SetSize(name, size.Size{CPUMillis: cores * 1000, MemoryBytes: gibibytes << 30, Replicas: 2}, labels)
	s.SetUsage(name, cores*500, gibibytes<<29)
	s.Evaluate(tb, name)
}

// Evaluate asks for a fresh recommendation.
func (s *Server) Evaluate(tb testing.TB, service string) *tidemarkv1.Recommendation {
	tb.Helper()
	response, err := tidemarkv1.NewRecommendationServiceClient(s.Conn).Evaluate(
		tb.Context(), &tidemarkv1.EvaluateRequest{Service: service}, grpc.WaitForReady(true))
	if err != nil {
		tb.Fatal(err)
	}
	return response.GetRecommendation()
}
