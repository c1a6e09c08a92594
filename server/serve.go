package server

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"net"
	"runtime/debug"
	"time"

	"buf.build/go/protovalidate"
	grpcprom "github.com/grpc-ecosystem/go-grpc-middleware/providers/prometheus"
	"github.com/grpc-ecosystem/go-grpc-middleware/v2/interceptors/auth"
	validation "github.com/grpc-ecosystem/go-grpc-middleware/v2/interceptors/protovalidate"
	"github.com/grpc-ecosystem/go-grpc-middleware/v2/interceptors/recovery"
	"golang.org/x/sync/errgroup"
	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/grpc/encoding"
	healthpb "google.golang.org/grpc/health/grpc_health_v1"
	"google.golang.org/grpc/keepalive"
	"google.golang.org/grpc/reflection"

	tidemarkv1 "github.com/tidemark-project/tidemark/proto/tidemark/v1"
	"github.com/tidemark-project/tidemark/server/internal/api"
	serverauth "github.com/tidemark-project/tidemark/server/internal/auth"
	"github.com/tidemark-project/tidemark/server/internal/leader"
	"github.com/tidemark-project/tidemark/server/tokens"
)

// maxMessageBytes limits the size of a request. It has room for a batch of 10,000 items.
const maxMessageBytes = 16 << 20

// Run serves until the context ends, or until another server leads.
func (s *Server) Run(ctx context.Context) error {
	if s.database != nil {
		s.watchReplica() // This blocks scale-downs while a ClickHouse replica lags. It is not in New, as the tables need not be open then.
	}
	defer s.queue.ShutDown()
	// stopping ends only after this server has stopped leading, so calls are answered until then.
	stopping, stopStreams := context.WithCancel(context.Background())
	defer stopStreams()
	serving, forwarding := s.tls.transportCredentials()
	forwarder := &leader.Forwarder{Self: s.config.Advertise, Leader: s.leader, Dial: []grpc.DialOption{grpc.WithTransportCredentials(forwarding)}}
	defer forwarder.Close()
	public, web, local, err := s.grpcServers(stopping, serving, forwarder)
	if err != nil {
		return err
	}
	listener := s.config.Listener
	if listener == nil {
		if listener, err = net.Listen("tcp", s.config.Listen); err != nil {
			return fmt.Errorf("--listen: %w", err)
		}
	}
	httpListener, err := s.listenHTTP()
	if err != nil {
		_ = listener.Close()
		return err
	}

	group, ctx := errgroup.WithContext(ctx)
	group.Go(func() error { return serve(stopping, public, listener) })
	group.Go(func() error { return serve(stopping, local, s.local) })
	if httpListener != nil {
		group.Go(func() error { return s.serveHTTP(stopping, httpListener, serving, web) })
	}
	group.Go(func() error { s.followFiles(ctx); return nil })
	if s.database != nil {
		group.Go(func() error { every(ctx, replicaInterval, s.checkReplica); return nil })
	}
	group.Go(func() error {
		defer func() {
			s.health.Shutdown()
			stopStreams()
		}()
		s.log.Info("listening", "address", listener.Addr().String())
		s.prepareTurn(listener.Addr()) // Servers on the same tables know each other by this address.
		if s.elector == nil {
			return s.lead(ctx)
		}
		s.health.SetServingStatus("", healthpb.HealthCheckResponse_SERVING) // A follower is ready too, as it forwards calls.
		return s.elector.Run(ctx, s.lead)
	})
	return group.Wait()
}

// serve answers calls until the context ends, and gives those under way stopGrace to finish.
func serve(ctx context.Context, server *grpc.Server, listener net.Listener) error {
	context.AfterFunc(ctx, func() {
		forced := time.AfterFunc(stopGrace, server.Stop)
		defer forced.Stop()
		server.GracefulStop()
	})
	if err := server.Serve(listener); !errors.Is(err, grpc.ErrServerStopped) { // That error means that the stop came before Serve.
		return err
	}
	return nil
}

// leader returns the address of the server that evaluates.
func (s *Server) leader() string {
	if s.elector == nil {
		return s.config.Advertise
	}
	return s.elector.Leader()
}

// grpcServers returns the gRPC servers for the network, for the HTTP API and for DialLocal. The order of the interceptors
// matters: metrics and logs show what the caller sees, a call is authorized before anything else is done, and only the leader
// has to be ready and to confirm its lead.
func (s *Server) grpcServers(
	stopping context.Context, serving *tls.Config, forwarder *leader.Forwarder,
) (public, web, local *grpc.Server, err error) {
	validator, err := protovalidate.New(protovalidate.WithFailFast())
	if err != nil {
		return nil, nil, nil, err
	}
	metrics := grpcprom.NewServerMetrics()
	s.registry.MustRegister(metrics)
	onPanic := recovery.WithRecoveryHandler(func(cause any) error { return fmt.Errorf("panic: %v\n%s", cause, debug.Stack()) })
	newServer := func(transport credentials.TransportCredentials, authorize auth.AuthFunc) *grpc.Server {
		return grpc.NewServer(
			grpc.Creds(transport),
			grpc.MaxRecvMsgSize(maxMessageBytes),
			grpc.ForceServerCodecV2(boundedCodec{encoding.GetCodecV2("proto")}),
			grpc.KeepaliveEnforcementPolicy(keepalive.EnforcementPolicy{MinTime: 10 * time.Second, PermitWithoutStream: true}),
			grpc.KeepaliveParams(keepalive.ServerParameters{Time: time.Minute, Timeout: 20 * time.Second}),
			grpc.ChainUnaryInterceptor(
				metrics.UnaryServerInterceptor(), api.UnaryErrors(s.log), recovery.UnaryServerInterceptor(onPanic),
				auth.UnaryServerInterceptor(authorize), serverauth.LogChanges(s.log), forwarder.Unary, s.unaryReady, s.unaryFence,
				validation.UnaryServerInterceptor(validator), hideDatabaseErrors,
			),
			grpc.ChainStreamInterceptor(
				metrics.StreamServerInterceptor(), api.StreamErrors(s.log), recovery.StreamServerInterceptor(onPanic),
				endWith(stopping), serverauth.CheckStreams(authorize), forwarder.Stream, s.streamReady,
				validation.StreamServerInterceptor(validator),
			),
		)
	}
	authorize := serverauth.As("", tokens.Operator) // Without --tokens, every caller may do everything.
	if s.callers != nil {
		authorize = serverauth.ByToken(s.callers)
	}
	transport := insecure.NewCredentials()
	if serving != nil {
		transport = servingCredentials{credentials.NewTLS(serving), serving}
	}
	public, web = newServer(transport, authorize), newServer(insecure.NewCredentials(), authorize)
	local = newServer(insecure.NewCredentials(), serverauth.As("local", tokens.Source))
	s.register(public, web, local)
	return public, web, local, nil
}

// register adds all gRPC services to each server. A service for which the tables lack the methods answers with Unimplemented.
func (s *Server) register(servers ...*grpc.Server) {
	runs := &api.Runs{Table: s.tables, LeaseHeld: s.leaseHeld}
	var ingest tidemarkv1.IngestServiceServer = tidemarkv1.UnimplementedIngestServiceServer{}
	var signals tidemarkv1.SignalServiceServer = tidemarkv1.UnimplementedSignalServiceServer{}
	if s.ingest != nil {
		ingest, signals = s.ingest, s.ingest
	}
	var history tidemarkv1.HistoryServiceServer = tidemarkv1.UnimplementedHistoryServiceServer{}
	var resizes tidemarkv1.ResizeServiceServer = tidemarkv1.UnimplementedResizeServiceServer{}
	var overview tidemarkv1.OverviewServiceServer = tidemarkv1.UnimplementedOverviewServiceServer{}
	var pools tidemarkv1.PoolServiceServer = tidemarkv1.UnimplementedPoolServiceServer{}
	if s.database != nil {
		history, resizes, overview, pools = s.history, s.history, s.overview, s.pools
	}
	var overrides tidemarkv1.OverrideServiceServer = tidemarkv1.UnimplementedOverrideServiceServer{}
	if s.overrides != nil {
		overrides = s.overrides
	}
	status := &api.Queue{Queue: s.queue, State: s.state, Status: s.status, ScopedStatus: s.scopedStatus, ListOverrides: s.calls.ListOverrides}
	for _, server := range servers {
		tidemarkv1.RegisterCallerServiceServer(server, serverauth.CallerService{})
		tidemarkv1.RegisterRecommendationServiceServer(server, s.calls)
		tidemarkv1.RegisterQueueServiceServer(server, status)
		tidemarkv1.RegisterFleetServiceServer(server, s.fleetService())
		tidemarkv1.RegisterAlertServiceServer(server, s.fleetService())
		tidemarkv1.RegisterRunServiceServer(server, runs)
		tidemarkv1.RegisterPolicyServiceServer(server, &api.Policy{File: s.policyFile.Load, Policies: s.policies.Load, State: s.state})
		tidemarkv1.RegisterHistoryServiceServer(server, history)
		tidemarkv1.RegisterResizeServiceServer(server, resizes)
		tidemarkv1.RegisterOverviewServiceServer(server, overview)
		tidemarkv1.RegisterPoolServiceServer(server, pools)
		tidemarkv1.RegisterOverrideServiceServer(server, overrides)
		tidemarkv1.RegisterIngestServiceServer(server, ingest)
		tidemarkv1.RegisterSignalServiceServer(server, signals)
		healthpb.RegisterHealthServer(server, s.health)
		reflection.Register(server)
	}
}
