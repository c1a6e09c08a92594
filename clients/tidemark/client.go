// Package tidemark is the Go client of Tidemark.
//
// A Client has all methods of the API in package tidemarkv1, and two more: Watch follows recommendations as they change, and
// Recommendations lists them all. It is safe for concurrent use.
package tidemark

import (
	"context"
	"iter"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/backoff"
	"google.golang.org/grpc/keepalive"

	tidemarkv1 "github.com/tidemark-project/tidemark/proto/tidemark/v1"
)

// retries is the gRPC service config. It repeats calls for about three seconds while the server is unavailable, which is how long a restart
// takes. All methods are safe to repeat, but two kinds are left out. WatchRecommendations has an entry without a retry policy, because
// Watch reconnects by itself. A call with which a person overrides Tidemark, such as Hold (stop all changes) or Pin (set a size), should
// fail at once.
const retries = `{"methodConfig": [{
	"name": [{"service": "tidemark.v1.RecommendationService", "method": "WatchRecommendations"}]
}, {
	"name": [
		{"service": "tidemark.v1.RecommendationService"}, {"service": "tidemark.v1.QueueService"},
		{"service": "tidemark.v1.RunService"}, {"service": "tidemark.v1.IngestService"}, {"service": "tidemark.v1.PolicyService"},
		{"service": "tidemark.v1.FleetService"}, {"service": "tidemark.v1.HistoryService"}, {"service": "tidemark.v1.CallerService"},
		{"service": "tidemark.v1.SignalService"}, {"service": "tidemark.v1.OverviewService"}, {"service": "tidemark.v1.ResizeService"},
		{"service": "tidemark.v1.OverrideService", "method": "ListOverrides"}, {"service": "tidemark.v1.AlertService"},
		{"service": "tidemark.v1.PoolService"}
	],
	"retryPolicy": {
		"maxAttempts": 5, "initialBackoff": "0.2s", "maxBackoff": "2s", "backoffMultiplier": 2,
		"retryableStatusCodes": ["UNAVAILABLE"]
	}
}]}`

// Client talks to a Tidemark server.
type Client struct {
	tidemarkv1.RecommendationServiceClient
	tidemarkv1.QueueServiceClient
	tidemarkv1.RunServiceClient
	tidemarkv1.IngestServiceClient
	tidemarkv1.PolicyServiceClient
	tidemarkv1.FleetServiceClient
	tidemarkv1.HistoryServiceClient
	tidemarkv1.ResizeServiceClient
	tidemarkv1.CallerServiceClient
	tidemarkv1.SignalServiceClient
	tidemarkv1.OverviewServiceClient
	tidemarkv1.OverrideServiceClient
	tidemarkv1.AlertServiceClient
	tidemarkv1.PoolServiceClient

	conn *grpc.ClientConn
}

// NewClient returns a client for the server at a gRPC target, such as "tidemark.example.net:8433". It connects at the first
// call. By default the connection uses TLS with the certificate authorities of the system.
func NewClient(target string, opts ...grpc.DialOption) (*Client, error) {
	withSystemCAs, err := WithTLSFiles("", "", "")
	if err != nil {
		return nil, err
	}
	defaults := []grpc.DialOption{
		withSystemCAs,
		grpc.WithDefaultServiceConfig(retries),
		grpc.WithConnectParams(grpc.ConnectParams{
			Backoff:           backoff.Config{BaseDelay: 200 * time.Millisecond, Multiplier: 1.6, Jitter: 0.2, MaxDelay: 3 * time.Second},
			MinConnectTimeout: 5 * time.Second,
		}),
		// A healthy watch receives a message every ten seconds, so only dead connections are pinged.
		grpc.WithKeepaliveParams(keepalive.ClientParameters{Time: 20 * time.Second, Timeout: 10 * time.Second}),
	}
	conn, err := grpc.NewClient(target, append(defaults, opts...)...)
	if err != nil {
		return nil, err
	}
	return FromConn(conn), nil
}

// FromConn returns a client that uses an existing connection.
func FromConn(conn *grpc.ClientConn) *Client {
	return &Client{
		RecommendationServiceClient: tidemarkv1.NewRecommendationServiceClient(conn),
		QueueServiceClient:          tidemarkv1.NewQueueServiceClient(conn),
		RunServiceClient:            tidemarkv1.NewRunServiceClient(conn),
		IngestServiceClient:         tidemarkv1.NewIngestServiceClient(conn),
		PolicyServiceClient:         tidemarkv1.NewPolicyServiceClient(conn),
		FleetServiceClient:          tidemarkv1.NewFleetServiceClient(conn),
		HistoryServiceClient:        tidemarkv1.NewHistoryServiceClient(conn),
		ResizeServiceClient:         tidemarkv1.NewResizeServiceClient(conn),
		CallerServiceClient:         tidemarkv1.NewCallerServiceClient(conn),
		SignalServiceClient:         tidemarkv1.NewSignalServiceClient(conn),
		OverviewServiceClient:       tidemarkv1.NewOverviewServiceClient(conn),
		OverrideServiceClient:       tidemarkv1.NewOverrideServiceClient(conn),
		AlertServiceClient:          tidemarkv1.NewAlertServiceClient(conn),
		PoolServiceClient:           tidemarkv1.NewPoolServiceClient(conn),
		conn:                        conn,
	}
}

// Close ends the connection and every call on it.
func (c *Client) Close() error { return c.conn.Close() }

// Recommendations yields the latest recommendation of every service that matches the filter, ordered by name. A service is one container of
// a workload. A nil filter selects all services. The iteration stops after an error.
func (c *Client) Recommendations(ctx context.Context, filter *tidemarkv1.Filter) iter.Seq2[*tidemarkv1.Recommendation, error] {
	return func(yield func(*tidemarkv1.Recommendation, error) bool) {
		request := &tidemarkv1.ListRecommendationsRequest{Filter: filter}
		for {
			page, err := c.ListRecommendations(ctx, request)
			if err != nil {
				yield(nil, err)
				return
			}
			for _, recommendation := range page.GetRecommendations() {
				if !yield(recommendation, nil) {
					return
				}
			}
			if page.GetNextPageToken() == "" {
				return
			}
			request.PageToken = page.GetNextPageToken()
		}
	}
}
