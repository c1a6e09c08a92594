package leader

import (
	"context"
	"errors"
	"io"
	"strings"
	"sync"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/types/known/emptypb"

	tidemarkv1 "github.com/tidemark-project/tidemark/proto/tidemark/v1"
)

const (
	// forwardedBy marks a call that has been forwarded once. It is not forwarded again: for a moment two servers may each
	// believe that the other leads.
	forwardedBy = "tidemark-forwarded-by"
	// ownMethods is the prefix of the methods that only the leader answers. Health and reflection are answered by every server.
	ownMethods = "/tidemark."
	// getCaller needs no leader. The HTTP API calls it before each write.
	getCaller = tidemarkv1.CallerService_GetCaller_FullMethodName
)

// Forwarder sends calls to the leader, unless this server leads.
type Forwarder struct {
	Self   string        // this server's address
	Leader func() string // returns the leader's address, or "" if it is unknown
	Dial   []grpc.DialOption

	mu     sync.Mutex
	leader string
	conn   *grpc.ClientConn // to the leader
}

// route returns the connection to the leader and the context for the call, or no connection if this server answers itself.
func (f *Forwarder) route(ctx context.Context, method string) (context.Context, *grpc.ClientConn, error) {
	leader := f.Leader()
	if leader == f.Self || !strings.HasPrefix(method, ownMethods) || method == getCaller {
		return ctx, nil, nil
	}
	header, _ := metadata.FromIncomingContext(ctx)
	if leader == "" || len(header.Get(forwardedBy)) > 0 {
		return ctx, nil, status.Error(codes.Unavailable, "no server leads at the moment; try again")
	}
	header = header.Copy()
	header.Set(forwardedBy, f.Self)
	conn, err := f.connect(leader)
	return metadata.NewOutgoingContext(ctx, header), conn, err
}

func (f *Forwarder) connect(leader string) (*grpc.ClientConn, error) {
	f.mu.Lock()
	defer f.mu.Unlock()
	if f.leader == leader {
		return f.conn, nil
	}
	conn, err := grpc.NewClient(leader, f.Dial...)
	if err != nil {
		return nil, err
	}
	if f.conn != nil {
		_ = f.conn.Close() // its calls end, as those of a leader that is gone do
	}
	f.leader, f.conn = leader, conn
	return conn, nil
}

// Close ends the connection to the leader.
func (f *Forwarder) Close() {
	f.mu.Lock()
	defer f.mu.Unlock()
	if f.conn != nil {
		_ = f.conn.Close()
	}
}

// Unary is the interceptor for single calls. It receives the leader's response into an Empty. A protobuf message keeps the fields that it
// does not know and encodes them again, so an Empty can carry any response.
func (f *Forwarder) Unary(ctx context.Context, request any, info *grpc.UnaryServerInfo, handler grpc.UnaryHandler) (any, error) {
	out, conn, err := f.route(ctx, info.FullMethod)
	if err != nil {
		return nil, err
	}
	if conn == nil {
		return handler(ctx, request)
	}
	var header, trailer metadata.MD
	response := new(emptypb.Empty)
	err = conn.Invoke(out, info.FullMethod, request, response, grpc.Header(&header), grpc.Trailer(&trailer))
	_ = grpc.SetHeader(ctx, header)
	_ = grpc.SetTrailer(ctx, trailer)
	return response, err
}

// Stream is the interceptor for calls that are answered by a stream. It passes on one request and all responses, each in an Empty, as Unary
// does.
func (f *Forwarder) Stream(server any, in grpc.ServerStream, info *grpc.StreamServerInfo, handler grpc.StreamHandler) error {
	ctx, conn, err := f.route(in.Context(), info.FullMethod)
	if err != nil {
		return err
	}
	if conn == nil {
		return handler(server, in)
	}
	out, err := conn.NewStream(ctx, &grpc.StreamDesc{ServerStreams: true}, info.FullMethod)
	if err != nil {
		return err
	}
	request := new(emptypb.Empty)
	if err := in.RecvMsg(request); err != nil {
		return err
	}
	if err := out.SendMsg(request); err != nil && !errors.Is(err, io.EOF) { // After io.EOF, RecvMsg returns the real error.
		return err
	}
	if err := out.CloseSend(); err != nil {
		return err
	}
	for {
		response := new(emptypb.Empty)
		err := out.RecvMsg(response)
		if err != nil {
			in.SetTrailer(out.Trailer())
			if errors.Is(err, io.EOF) {
				return nil
			}
			return err
		}
		if err := in.SendMsg(response); err != nil {
			return err
		}
	}
}
