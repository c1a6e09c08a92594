package server

import (
	"context"
	"errors"
	"fmt"
	"net"
	"time"

	"buf.build/go/protovalidate"
	grpcprom "github.com/grpc-ecosystem/go-grpc-middleware/providers/prometheus"
	"github.com/grpc-ecosystem/go-grpc-middleware/v2/interceptors/auth"
	validation "github.com/grpc-ecosystem/go-grpc-middleware/v2/interceptors/protovalidate"
	"github.com/grpc-ecosystem/go-grpc-middleware/v2/interceptors/recovery"
	"golang.org/x/sync/errgroup"
	"google.golang.org/grpc"
	healthpb "google.golang.org/grpc/health/grpc_health_v1"
	"google.golang.org/grpc/keepalive"
	"google.golang.org/grpc/reflection"

	tidemarkv1 "github.com/tidemark-project/tidemark/proto/tidemark/v1"
	"github.com/tidemark-project/tidemark/server/api"
	serverauth "github.com/tidemark-project/tidemark/server/auth"
	"github.com/tidemark-project/tidemark/server/leader"
)

// maxMessageBytes holds 10,000 requests of a batch.
const maxMessageBytes = 16 << 20

// Run serves until the context ends, or until another server leads.
func (s *Server) Run(ctx context.Context) error {
	listener := s.config.Listener
	if listener == nil {
		var err error
		if listener, err = net.Listen("tcp", s.config.Listen); err != nil {
			return fmt.Errorf("--listen: %w", err)
		}
	}
	stopping, stopStreams := context.WithCancel(context.Background())
	defer stopStreams()
	forwarder, err := s.forwarder()
	if err != nil {
		return err
	}
	defer forwarder.Close()
	server, err := s.grpcServer(stopping, forwarder)
	if err != nil {
		return err
	}

	defer s.queue.ShutDown()
	group, ctx := errgroup.WithContext(ctx)
	group.Go(func() error {
		if err := server.Serve(listener); !errors.Is(err, grpc.ErrServerStopped) { // stopped before it has begun
			return err
		}
		return nil
	})
	group.Go(func() error { return s.serveHTTP(ctx) })
	group.Go(func() error { s.followFiles(ctx); return nil })
	group.Go(func() error {
		defer func() {
			s.health.Shutdown()
			stopStreams()
			forced := time.AfterFunc(stopGrace, server.Stop)
			server.GracefulStop()
			forced.Stop()
		}()
		s.log.Info("listening", "address", listener.Addr().String())
		if s.elector == nil {
			return s.lead(ctx)
		}
		s.health.SetServingStatus("", healthpb.HealthCheckResponse_SERVING) // it forwards
		return s.elector.Run(ctx, s.lead)
	})
	return group.Wait()
}

func (s *Server) forwarder() (*leader.Forwarder, error) {
	dial, err := s.config.peerOptions()
	if err != nil {
		return nil, err
	}
	return &leader.Forwarder{Self: s.config.Advertise, Leader: s.leader, Dial: dial}, nil
}

// leader returns the address of the server that evaluates.
func (s *Server) leader() string {
	if s.elector == nil {
		return s.config.Advertise
	}
	return s.elector.Leader()
}

// grpcServer returns the gRPC server. The order of the interceptors matters: metrics and logs show what the caller sees, a call
// is authorized before anything else is done, and only the leader has to be ready.
func (s *Server) grpcServer(stopping context.Context, forwarder *leader.Forwarder) (*grpc.Server, error) {
	credentials, err := s.config.serverCredentials()
	if err != nil {
		return nil, err
	}
	validator, err := protovalidate.New()
	if err != nil {
		return nil, fmt.Errorf("rules of the API: %w", err)
	}
	metrics := grpcprom.NewServerMetrics()
	s.registry.MustRegister(metrics)
	onPanic := recovery.WithRecoveryHandlerContext(func(_ context.Context, cause any) error {
		return fmt.Errorf("panic: %v", cause)
	})
	authorize := func(ctx context.Context) (context.Context, error) { return ctx, nil }
	if s.callers != nil {
		authorize = s.callers.Authorize
	}
	server := grpc.NewServer(
		grpc.Creds(credentials),
		grpc.MaxRecvMsgSize(maxMessageBytes),
		grpc.KeepaliveEnforcementPolicy(keepalive.EnforcementPolicy{MinTime: 10 * time.Second, PermitWithoutStream: true}),
		grpc.KeepaliveParams(keepalive.ServerParameters{Time: time.Minute, Timeout: 20 * time.Second}),
		grpc.ChainUnaryInterceptor(
			metrics.UnaryServerInterceptor(), api.UnaryErrors(s.log), recovery.UnaryServerInterceptor(onPanic),
			auth.UnaryServerInterceptor(authorize), serverauth.LogChanges(s.log), forwarder.Unary, s.unaryReady,
			validation.UnaryServerInterceptor(validator),
		),
		grpc.ChainStreamInterceptor(
			metrics.StreamServerInterceptor(), api.StreamErrors(s.log), recovery.StreamServerInterceptor(onPanic),
			endWith(stopping), serverauth.CheckStreams(authorize), forwarder.Stream, s.streamReady,
			validation.StreamServerInterceptor(validator),
		),
	)
	tidemarkv1.RegisterRecommendationServiceServer(server, s.calls)
	tidemarkv1.RegisterQueueServiceServer(server, &api.Queue{Queue: s.queue, State: s.state, Status: s.status})
	tidemarkv1.RegisterRunServiceServer(server, &api.Runs{Table: s.tables})
	if s.ingest != nil {
		tidemarkv1.RegisterIngestServiceServer(server, s.ingest)
	} else {
		tidemarkv1.RegisterIngestServiceServer(server, tidemarkv1.UnimplementedIngestServiceServer{})
	}
	healthpb.RegisterHealthServer(server, s.health)
	reflection.Register(server)
	return server, nil
}
