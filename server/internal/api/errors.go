package api

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"strings"

	"buf.build/gen/go/bufbuild/protovalidate/protocolbuffers/go/buf/validate"
	"buf.build/go/protovalidate"
	"google.golang.org/genproto/googleapis/rpc/errdetails"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/protoadapt"

	"github.com/tidemark-project/tidemark/internal/text/phrase"
	tidemarkv1 "github.com/tidemark-project/tidemark/proto/tidemark/v1"
	"github.com/tidemark-project/tidemark/server/internal/ingest"
	"github.com/tidemark-project/tidemark/server/internal/queue"
	"github.com/tidemark-project/tidemark/server/internal/scope"
	"github.com/tidemark-project/tidemark/server/internal/state"
	"github.com/tidemark-project/tidemark/storage/clickhouse"
)

// This file defines the errors that callers see. Handlers return plain Go errors, and an interceptor turns each into a gRPC status with an
// ErrorReason.

// maxErrorBytes bounds the message of an error, which travels in HTTP/2 headers.
const maxErrorBytes = 2000

// Error returns a gRPC error with its reason.
func Error(code codes.Code, reason tidemarkv1.ErrorReason, message string, details ...protoadapt.MessageV1) error {
	message = phrase.Shorten(message, maxErrorBytes)
	info := &errdetails.ErrorInfo{
		Domain: "tidemark.dev", Reason: strings.TrimPrefix(reason.String(), "ERROR_REASON_"),
	}
	s, err := status.New(code, message).WithDetails(append([]protoadapt.MessageV1{info}, details...)...)
	if err != nil {
		return status.Error(code, message)
	}
	return s.Err()
}

// FieldError says that a field of the request is wrong.
func FieldError(field, description string) error {
	return Error(codes.InvalidArgument, tidemarkv1.ErrorReason_ERROR_REASON_INVALID_ARGUMENT, field+": "+description,
		&errdetails.BadRequest{FieldViolations: []*errdetails.BadRequest_FieldViolation{{Field: field, Description: description}}})
}

// DetailsHidden replaces a text that may name the services of any tenant, for a caller whose token is limited to some tenants.
const DetailsHidden = "the details need a token for all tenants"

// HideDatabaseError removes ClickHouse's message from an error if the caller's token is limited to some tenants. The error may be nil.
func HideDatabaseError(ctx context.Context, err error) error {
	if kind := clickhouse.KindOf(err); kind != nil && scope.FromContext(ctx) != nil {
		return fmt.Errorf("%w: %s", kind, DetailsHidden)
	}
	return err
}

// toStatus turns an error into what the caller sees. An unknown error is a fault of the server: only its log has the details.
func toStatus(ctx context.Context, err error, log *slog.Logger) error {
	var filter *state.FilterError
	var invalid *protovalidate.ValidationError
	switch s, isStatus := status.FromError(err); {
	case err == nil:
		return nil
	case errors.As(err, &filter):
		return FieldError(filter.Field, filter.Description)
	case errors.As(err, &invalid) && len(invalid.Violations) > 0:
		first := invalid.Violations[0].Proto
		return FieldError(cmp.Or(protovalidate.FieldPathString(first.GetField()), "request"), first.GetMessage())
	case errors.Is(err, scope.ErrNameTooLong):
		return FieldError("name", err.Error())
	case errors.Is(err, scope.ErrDenied):
		return Error(codes.PermissionDenied, tidemarkv1.ErrorReason_ERROR_REASON_PERMISSION_DENIED, err.Error())
	case errors.Is(err, ingest.ErrTooManyComponents):
		return Error(codes.ResourceExhausted, tidemarkv1.ErrorReason_ERROR_REASON_LIMIT_EXCEEDED, err.Error())
	case errors.Is(err, state.ErrNotFound):
		return Error(codes.NotFound, tidemarkv1.ErrorReason_ERROR_REASON_SERVICE_NOT_FOUND, err.Error()+
			": check its name with `tidemark list`, or report its size with WriteSizes or in the table service_allocations")
	case errors.Is(err, queue.ErrShutDown):
		return Error(codes.Unavailable, tidemarkv1.ErrorReason_ERROR_REASON_NOT_READY, err.Error())
	case clickhouse.IsOutage(err): // This comes before the context's errors, because an outage may show as a timeout.
		return Error(codes.Unavailable, tidemarkv1.ErrorReason_ERROR_REASON_DATABASE_UNAVAILABLE, "waiting for ClickHouse: "+err.Error())
	case errors.Is(err, clickhouse.ErrQuery):
		return Error(codes.Internal, tidemarkv1.ErrorReason_ERROR_REASON_INTERNAL, err.Error())
	case errors.Is(err, context.Canceled), errors.Is(err, context.DeadlineExceeded):
		return status.FromContextError(err).Err()
	case isStatus && s.Code() != codes.Unknown:
		return withReason(s)
	default:
		method, _ := grpc.Method(ctx)
		log.Error("internal error in a call", "method", method, "error", err)
		return Error(codes.Internal, tidemarkv1.ErrorReason_ERROR_REASON_INTERNAL, "internal error: see the server's log")
	}
}

// withReason adds an ErrorReason to the gRPC errors that come without one: those of the interceptor that validates requests, and those of
// the connection over which calls are forwarded to the leader.
func withReason(s *status.Status) error {
	for _, detail := range s.Details() {
		if violations, ok := detail.(*validate.Violations); ok && len(violations.GetViolations()) > 0 {
			first := violations.GetViolations()[0]
			return FieldError(protovalidate.FieldPathString(first.GetField()), first.GetMessage())
		}
	}
	if s.Code() == codes.Unavailable && len(s.Details()) == 0 {
		return Error(s.Code(), tidemarkv1.ErrorReason_ERROR_REASON_NOT_READY, s.Message())
	}
	return s.Err()
}

// UnaryErrors is the interceptor that turns the errors of unary calls into what the caller sees.
func UnaryErrors(log *slog.Logger) grpc.UnaryServerInterceptor {
	return func(ctx context.Context, request any, _ *grpc.UnaryServerInfo, handler grpc.UnaryHandler) (any, error) {
		response, err := handler(ctx, request)
		return response, toStatus(ctx, err, log)
	}
}

// StreamErrors is the same for streams.
func StreamErrors(log *slog.Logger) grpc.StreamServerInterceptor {
	return func(server any, stream grpc.ServerStream, _ *grpc.StreamServerInfo, handler grpc.StreamHandler) error {
		return toStatus(stream.Context(), handler(server, stream), log)
	}
}
