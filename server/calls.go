package server

import (
	"context"
	"strings"

	middleware "github.com/grpc-ecosystem/go-grpc-middleware/v2"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"

	tidemarkv1 "github.com/tidemark-project/tidemark/proto/tidemark/v1"
	"github.com/tidemark-project/tidemark/server/internal/api"
	"github.com/tidemark-project/tidemark/server/internal/overrideapi"
)

// This file has the gRPC interceptors that refuse calls while the server starts, end streams when it stops, and hide database errors.

var errNotReady = api.Error(codes.Unavailable, tidemarkv1.ErrorReason_ERROR_REASON_NOT_READY,
	"the server is loading its state from ClickHouse; try again")

// checkReady refuses calls that need the state until the state is loaded. Otherwise a client would conclude that there are no services. The
// state is the server's copy, in memory, of each service's latest recommendation. Health checks, reflection, the status and the caller's
// identity do not need it.
func (s *Server) checkReady(method string) error {
	if s.ready.Load() || !strings.HasPrefix(method, "/tidemark.") ||
		method == tidemarkv1.QueueService_GetStatus_FullMethodName || method == tidemarkv1.CallerService_GetCaller_FullMethodName {
		return nil
	}
	// These calls are from a person who wants to stop or set the changes of a service, so the error says what to do meanwhile.
	if strings.HasPrefix(method, "/"+tidemarkv1.OverrideService_ServiceDesc.ServiceName) {
		return api.Error(codes.Unavailable, tidemarkv1.ErrorReason_ERROR_REASON_NOT_READY,
			"the server is loading its state from ClickHouse: "+overrideapi.OutageHint)
	}
	return errNotReady
}

func (s *Server) unaryReady(ctx context.Context, request any, info *grpc.UnaryServerInfo, handler grpc.UnaryHandler) (any, error) {
	if err := s.checkReady(info.FullMethod); err != nil {
		return nil, err
	}
	return handler(ctx, request)
}

func (s *Server) streamReady(server any, stream grpc.ServerStream, info *grpc.StreamServerInfo, handler grpc.StreamHandler) error {
	if err := s.checkReady(info.FullMethod); err != nil {
		return err
	}
	return handler(server, stream)
}

// endWith is the interceptor that ends streams when the server stops. A graceful stop waits for them, and a watch never ends
// by itself.
func endWith(stopping context.Context) grpc.StreamServerInterceptor {
	return func(server any, stream grpc.ServerStream, _ *grpc.StreamServerInfo, handler grpc.StreamHandler) error {
		ctx, cancel := context.WithCancel(stream.Context())
		defer cancel()
		stop := context.AfterFunc(stopping, cancel)
		defer stop()
		wrapped := middleware.WrapServerStream(stream)
		wrapped.WrappedContext = ctx
		err := handler(server, wrapped)
		// The server has ended the stream, and the client has not. Tell the client to connect again.
		if stopping.Err() != nil && stream.Context().Err() == nil {
			return api.Error(codes.Unavailable, tidemarkv1.ErrorReason_ERROR_REASON_NOT_READY, "the server is stopping; try again")
		}
		return err
	}
}

// hideDatabaseErrors is the interceptor that removes ClickHouse's messages from an error if the caller's token is limited to some tenants.
// Those messages may quote the services of any tenant.
func hideDatabaseErrors(ctx context.Context, request any, _ *grpc.UnaryServerInfo, handler grpc.UnaryHandler) (any, error) {
	response, err := handler(ctx, request)
	return response, api.HideDatabaseError(ctx, err)
}
