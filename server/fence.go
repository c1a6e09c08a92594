package server

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/protobuf/reflect/protoreflect"
	"google.golang.org/protobuf/reflect/protoregistry"
	"google.golang.org/protobuf/types/descriptorpb"

	"github.com/tidemark-project/tidemark/server/internal/leader"
	"github.com/tidemark-project/tidemark/server/internal/queue"
)

// With leader election, a leader can be replaced without noticing, for example while its process is paused. This file keeps such a server
// from acknowledging calls that the new leader would never hear of. leader.Fence finds out whether the server still leads.

// successorInterval is how often an idle leader checks whether another server has replaced it. That matters while it cannot reach its
// Lease.
const successorInterval = 2 * time.Second

// fence wraps a leader.Fence so that callers get the same error from a replaced server as from a server that is stopping.
type fence struct{ *leader.Fence }

// Confirm returns nil if no other server has begun to lead. It implements state.Fence.
func (f fence) Confirm(ctx context.Context) error {
	err := f.Fence.Confirm(ctx)
	if errors.Is(err, leader.ErrDeposed) {
		return fmt.Errorf("%w: %w", queue.ErrShutDown, err)
	}
	return err
}

// unaryFence is the interceptor that acknowledges a call only if this server still leads when the work is done. The next leader then
// finds what the call has stored, and evaluates what it has enqueued. A check before the work would not do, as the process may be
// paused at any moment.
func (s *Server) unaryFence(ctx context.Context, request any, info *grpc.UnaryServerInfo, handler grpc.UnaryHandler) (any, error) {
	response, err := handler(ctx, request)
	if err != nil || s.fence == nil || !hasSideEffects(info.FullMethod) {
		return response, err
	}
	if err := s.fence.Confirm(ctx); err != nil {
		return nil, err
	}
	return response, nil
}

// hasSideEffects reports whether a method is one of Tidemark's that its proto file does not declare free of side effects.
func hasSideEffects(fullMethod string) bool {
	name := strings.ReplaceAll(strings.TrimPrefix(fullMethod, "/"), "/", ".")
	found, _ := protoregistry.GlobalFiles.FindDescriptorByName(protoreflect.FullName(name)) // nil if it is unknown
	method, ok := found.(protoreflect.MethodDescriptor)
	if !ok || !strings.HasPrefix(name, "tidemark.") {
		return false
	}
	options, _ := method.Options().(*descriptorpb.MethodOptions)
	return options.GetIdempotencyLevel() != descriptorpb.MethodOptions_NO_SIDE_EFFECTS
}

// checkSuccessor ends the lead if another server has taken over. Confirm does that as a side effect when it finds the successor.
func (s *Server) checkSuccessor(ctx context.Context) {
	_ = s.fence.Confirm(ctx) // checkHealth reports outages
}
