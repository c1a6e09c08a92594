package tidemark_test

import (
	"context"
	"fmt"
	"net"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/grpc/status"
	"google.golang.org/grpc/test/bufconn"

	"github.com/tidemark-project/tidemark/clients/tidemark"
	"github.com/tidemark-project/tidemark/internal/testenv/synctest"
	tidemarkv1 "github.com/tidemark-project/tidemark/proto/tidemark/v1"
)

// script is a server that plays one stream after the other, and notes with which tokens they were asked for.
type script struct {
	tidemarkv1.UnimplementedRecommendationServiceServer
	streams []stream
	tokens  []string
}

// stream is what one stream brings, and how it ends. Without an error it falls silent.
type stream struct {
	messages []*tidemarkv1.WatchRecommendationsResponse
	err      error
}

func (s *script) WatchRecommendations(r *tidemarkv1.WatchRecommendationsRequest, to tidemarkv1.RecommendationService_WatchRecommendationsServer) error {
	s.tokens = append(s.tokens, r.GetResumeToken())
	next := s.streams[0]
	s.streams = s.streams[1:]
	for _, message := range next.messages {
		if err := to.Send(message); err != nil {
			return err
		}
	}
	if next.err == nil {
		<-to.Context().Done()
	}
	return next.err
}

func snapshot() *tidemarkv1.WatchRecommendationsResponse {
	return &tidemarkv1.WatchRecommendationsResponse{Event: &tidemarkv1.WatchRecommendationsResponse_SnapshotBegin{SnapshotBegin: &tidemarkv1.SnapshotBegin{}}}
}

func changed(service string, revision int64) *tidemarkv1.WatchRecommendationsResponse {
	return &tidemarkv1.WatchRecommendationsResponse{Event: &tidemarkv1.WatchRecommendationsResponse_Recommendation{
		Recommendation: &tidemarkv1.Recommendation{Service: service, Revision: revision},
	}}
}

func removed(service string) *tidemarkv1.WatchRecommendationsResponse {
	return &tidemarkv1.WatchRecommendationsResponse{Event: &tidemarkv1.WatchRecommendationsResponse_Removed{Removed: service}}
}

func synced(token string) *tidemarkv1.WatchRecommendationsResponse {
	return &tidemarkv1.WatchRecommendationsResponse{Event: &tidemarkv1.WatchRecommendationsResponse_Synced{Synced: &tidemarkv1.Synced{ResumeToken: token}}}
}

// What a stream says is told once and in order, whatever was said before it broke.
func TestWatchOverBrokenStreams(t *testing.T) {
	type messages = []*tidemarkv1.WatchRecommendationsResponse
	cut, denied := status.Error(codes.Unavailable, "cut"), status.Error(codes.PermissionDenied, "no")
	noRoute := status.Error(codes.Unimplemented, "404 (Not Found)")
	for name, test := range map[string]struct {
		streams []stream
		want    []string
		tokens  []string
	}{
		"resumes": {
			[]stream{{messages{snapshot(), changed("a", 1), synced("t1"), changed("a", 2), synced("t2"), synced("t2")}, cut}, {messages{changed("b", 3), synced("t3")}, denied}},
			[]string{"a@1", "synced", "a@2", "cut", "b@3", "synced", "denied"},
			[]string{"", "t2"},
		},
		"repeats nothing": {
			[]stream{{messages{snapshot(), changed("a", 1), changed("b", 2)}, cut}, {messages{snapshot(), changed("b", 2), changed("a", 3), synced("t")}, denied}},
			[]string{"a@1", "b@2", "cut", "a@3", "synced", "denied"},
			[]string{"", ""},
		},
		"a server that lags behind": {
			[]stream{{messages{snapshot(), changed("a", 5), synced("t")}, cut}, {messages{snapshot(), changed("a", 4), synced("u")}, cut}, {messages{changed("a", 6)}, denied}},
			[]string{"a@5", "synced", "cut", "synced", "cut", "a@6", "denied"},
			[]string{"", "t", "u"},
		},
		"a snapshot removes what it does not name": {
			[]stream{{messages{snapshot(), changed("a", 1), changed("b", 2), changed("c", 3), synced("t")}, cut}, {messages{snapshot(), changed("b", 2), removed("x"), synced("u")}, denied}},
			[]string{"a@1", "b@2", "c@3", "synced", "cut", "-a", "-c", "synced", "denied"},
			[]string{"", "t"},
		},
		"half a snapshot removes nothing": {
			[]stream{{messages{snapshot(), changed("a", 1), synced("t")}, cut}, {messages{snapshot()}, cut}, {messages{synced("u"), removed("a")}, denied}},
			[]string{"a@1", "synced", "cut", "synced", "-a", "denied"},
			[]string{"", "t", "t"},
		},
		"a proxy loses its route": {
			[]stream{{messages{snapshot(), synced("t")}, cut}, {nil, noRoute}, {messages{synced("u")}, denied}},
			[]string{"synced", "cut", "synced", "denied"},
			[]string{"", "t", "t"},
		},
		"another kind of server": {[]stream{{nil, noRoute}}, []string{"watch recommendations: " + noRoute.Error()}, []string{""}},
		"silence": {
			[]stream{{messages{snapshot(), synced("t")}, nil}, {nil, denied}},
			[]string{"synced", "silent", "denied"},
			[]string{"", "t"},
		},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				played := &script{streams: test.streams}
				listener := bufconn.Listen(1 << 16)
				rpc := grpc.NewServer()
				tidemarkv1.RegisterRecommendationServiceServer(rpc, played)
				go func() { _ = rpc.Serve(listener) }()
				defer rpc.Stop()
				client, err := tidemark.NewClient("passthrough:server", grpc.WithTransportCredentials(insecure.NewCredentials()), grpc.WithDisableRetry(),
					grpc.WithContextDialer(func(ctx context.Context, _ string) (net.Conn, error) { return listener.DialContext(ctx) }))
				require.NoError(t, err)
				defer client.Close()

				var got []string
				began := time.Now()
				for event, err := range client.Watch(t.Context(), nil) {
					got = append(got, describe(event, err))
				}
				require.Equal(t, test.want, got)
				require.Equal(t, test.tokens, played.tokens)
				require.Less(t, time.Since(began), time.Minute)
			})
		})
	}
}

func describe(event tidemark.Event, err error) string {
	switch {
	case status.Code(err) == codes.PermissionDenied:
		return "denied"
	case err != nil:
		return err.Error()
	case event.Recommendation != nil:
		return fmt.Sprintf("%s@%d", event.Recommendation.GetService(), event.Recommendation.GetRevision())
	case event.Removed != "":
		return "-" + event.Removed
	case event.Synced:
		return "synced"
	case status.Code(event.Interrupted) == codes.Unavailable:
		return "cut"
	default:
		return "silent"
	}
}
