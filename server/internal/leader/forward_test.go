package leader_test

import (
	"context"
	"net"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"google.golang.org/genproto/googleapis/rpc/errdetails"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/status"

	tidemarkv1 "github.com/tidemark-project/tidemark/proto/tidemark/v1"
	"github.com/tidemark-project/tidemark/server/internal/leader"
)

// node is a server that says its name.
type node struct {
	tidemarkv1.UnimplementedRecommendationServiceServer
	address   string
	header    metadata.MD
	deadline  time.Duration
	cancelled chan struct{}
}

func (n *node) GetRecommendation(
	ctx context.Context, request *tidemarkv1.GetRecommendationRequest,
) (*tidemarkv1.GetRecommendationResponse, error) {
	n.header, _ = metadata.FromIncomingContext(ctx)
	deadline, _ := ctx.Deadline()
	n.deadline = time.Until(deadline)
	if request.GetService() == "unknown" {
		s, err := status.New(codes.NotFound, "no such service").WithDetails(&errdetails.ErrorInfo{Reason: "SERVICE_NOT_FOUND"})
		if err != nil {
			return nil, err
		}
		return nil, s.Err()
	}
	return &tidemarkv1.GetRecommendationResponse{Recommendation: &tidemarkv1.Recommendation{Service: n.address}}, nil
}

func (n *node) WatchRecommendations(
	_ *tidemarkv1.WatchRecommendationsRequest, stream grpc.ServerStreamingServer[tidemarkv1.WatchRecommendationsResponse],
) error {
	defer close(n.cancelled)
	event := &tidemarkv1.WatchRecommendationsResponse{Event: &tidemarkv1.WatchRecommendationsResponse_Removed{Removed: n.address}}
	if err := stream.Send(event); err != nil {
		return err
	}
	<-stream.Context().Done()
	return stream.Context().Err()
}

// start runs a server that forwards to the leader.
func start(t *testing.T, leads func() string) (*node, tidemarkv1.RecommendationServiceClient) {
	t.Helper()
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	require.NoError(t, err)
	n := &node{address: listener.Addr().String(), cancelled: make(chan struct{})}
	plain := grpc.WithTransportCredentials(insecure.NewCredentials())
	forwarder := &leader.Forwarder{Self: n.address, Leader: leads, Dial: []grpc.DialOption{plain}}
	server := grpc.NewServer(grpc.UnaryInterceptor(forwarder.Unary), grpc.StreamInterceptor(forwarder.Stream))
	tidemarkv1.RegisterRecommendationServiceServer(server, n)
	go func() { _ = server.Serve(listener) }()
	conn, err := grpc.NewClient(n.address, plain)
	require.NoError(t, err)
	t.Cleanup(func() { _ = conn.Close(); server.Stop(); forwarder.Close() })
	return n, tidemarkv1.NewRecommendationServiceClient(conn)
}

func TestAnyServerAnswersForTheLeader(t *testing.T) {
	var first string
	leads := func() string { return first }
	leading, _ := start(t, leads)
	_, client := start(t, leads)
	first = leading.address

	ctx, cancel := context.WithTimeout(t.Context(), 10*time.Minute)
	defer cancel()
	ctx = metadata.AppendToOutgoingContext(ctx, "authorization", "Bearer secret", "blob-bin", "\x00\xff")
	response, err := client.GetRecommendation(ctx, &tidemarkv1.GetRecommendationRequest{})
	require.NoError(t, err)
	require.Equal(t, first, response.GetRecommendation().GetService())
	require.Equal(t, []string{"Bearer secret"}, leading.header.Get("authorization"))
	require.Equal(t, []string{"\x00\xff"}, leading.header.Get("blob-bin"))
	require.InDelta(t, 10, leading.deadline.Minutes(), 1)

	_, err = client.GetRecommendation(ctx, &tidemarkv1.GetRecommendationRequest{Service: "unknown"})
	require.Equal(t, codes.NotFound, status.Code(err))
	require.Len(t, status.Convert(err).Details(), 1, "particulars travel too")

	watching, stop := context.WithCancel(t.Context())
	stream, err := client.WatchRecommendations(watching, &tidemarkv1.WatchRecommendationsRequest{})
	require.NoError(t, err)
	event, err := stream.Recv()
	require.NoError(t, err)
	require.Equal(t, first, event.GetRemoved())
	stop()
	<-leading.cancelled // by the client, through the follower
}

func TestServersDoNotForwardInCircles(t *testing.T) {
	var first, second string
	a, client := start(t, func() string { return second })
	b, _ := start(t, func() string { return first })
	first, second = a.address, b.address
	_, err := client.GetRecommendation(t.Context(), &tidemarkv1.GetRecommendationRequest{})
	require.Equal(t, codes.Unavailable, status.Code(err), err)
}
