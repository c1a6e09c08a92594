package server_test

import (
	"context"
	"log/slog"
	"net"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/grpc/status"
	"google.golang.org/grpc/test/bufconn"

	"github.com/tidemark-project/tidemark/internal/testenv/synctest"
	tidemarkv1 "github.com/tidemark-project/tidemark/proto/tidemark/v1"
	"github.com/tidemark-project/tidemark/recommender/size"
	"github.com/tidemark-project/tidemark/server"
	"github.com/tidemark-project/tidemark/server/servertest"
	"github.com/tidemark-project/tidemark/storage"
)

// lateTables hold back the result of the next call of one method until the test resumes it.
type lateTables struct {
	*servertest.Tables
	method       atomic.Value
	held, resume chan struct{}
}

func (l *lateTables) hold(method string) {
	if l.method.CompareAndSwap(method, "") {
		l.held <- struct{}{}
		<-l.resume
	}
}

func (l *lateTables) Services(ctx context.Context, since time.Time) ([]storage.Service, error) {
	defer l.hold("Services")
	return l.Tables.Services(ctx, since)
}

func (l *lateTables) Histories(ctx context.Context, services []string, now time.Time) (map[string]*storage.History, error) {
	defer l.hold("Histories")
	return l.Tables.Histories(ctx, services, now)
}

func (l *lateTables) SaveRecommendations(ctx context.Context, changes []storage.Change) error {
	defer l.hold("SaveRecommendations")
	return l.Tables.SaveRecommendations(ctx, changes)
}

func TestLateResultDoesNotUndoARecreationOrADeletion(t *testing.T) {
	const service = "prod/db"
	for name, test := range map[string]struct {
		late              string
		before, meanwhile []string
		want              codes.Code
	}{
		"poll reads a deletion by the API":   {"Services", []string{"delete"}, []string{"write size", "enqueue"}, codes.OK},
		"poll reads a deletion in the table": {"Services", []string{"write deletion"}, []string{"write size", "enqueue"}, codes.OK},
		"worker reads a deletion":            {"Histories", []string{"write deletion", "enqueue"}, []string{"write size", "poll"}, codes.OK},
		"worker saves a deletion":            {"SaveRecommendations", []string{"write deletion", "enqueue"}, []string{"write size", "poll"}, codes.OK},
		"nothing is recreated":               {"Services", []string{"write deletion"}, nil, codes.NotFound},
		"poll reads a size":                  {"Services", []string{"write size"}, []string{"delete", "stall workers"}, codes.NotFound},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				tables := &lateTables{Tables: servertest.NewTables(), held: make(chan struct{}, 1), resume: make(chan struct{})}
				defer close(tables.resume)
				running := size.Size{CPUMillis: 1000, MemoryBytes: 1 << 30, Replicas: 1}
				tables.SetSize(service, running, nil)
				listener := bufconn.Listen(1 << 20)
				s, err := server.New(server.Config{Listen: "localhost:0", Listener: listener}, tables, slog.New(slog.DiscardHandler))
				require.NoError(t, err)
				go func() { assert.NoError(t, s.Run(t.Context())) }()
				time.Sleep(10 * time.Second)
				conn, err := grpc.NewClient("passthrough:///tidemark", grpc.WithTransportCredentials(insecure.NewCredentials()),
					grpc.WithContextDialer(func(ctx context.Context, _ string) (net.Conn, error) { return listener.DialContext(ctx) }))
				require.NoError(t, err)
				defer conn.Close()
				client := tidemarkv1.NewRecommendationServiceClient(conn)
				run := func(steps []string) {
					for _, step := range steps {
						switch step {
						case "write size":
							err = tables.SaveSizes(t.Context(), []storage.Service{{Name: service, Size: running}})
						case "write deletion":
							err = tables.SaveSizes(t.Context(), []storage.Service{{Name: service}})
						case "delete":
							_, err = client.DeleteService(t.Context(), &tidemarkv1.DeleteServiceRequest{Service: service})
						case "enqueue":
							_, err = client.Enqueue(t.Context(), &tidemarkv1.EnqueueRequest{Service: service, Trigger: tidemarkv1.Trigger_TRIGGER_MANUAL})
						case "poll":
							time.Sleep(3 * time.Second)
						case "stall workers": // or they would delete the service again
							tables.method.Store("Histories")
						}
						require.NoError(t, err, step)
						time.Sleep(10 * time.Millisecond)
					}
				}

				tables.method.Store(test.late)
				run(test.before)
				<-tables.held
				run(test.meanwhile)
				tables.resume <- struct{}{}
				synctest.Wait()
				_, err = client.GetRecommendation(t.Context(), &tidemarkv1.GetRecommendationRequest{Service: service})
				require.Equal(t, test.want, status.Code(err), err)
			})
		})
	}
}
