package tidemark_test

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"math/rand/v2"
	"net"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/grpc/test/bufconn"

	"github.com/tidemark-project/tidemark/clients/tidemark"
	"github.com/tidemark-project/tidemark/internal/testenv"
	"github.com/tidemark-project/tidemark/internal/testenv/synctest"
	tidemarkv1 "github.com/tidemark-project/tidemark/proto/tidemark/v1"
	"github.com/tidemark-project/tidemark/recommender/size"
	"github.com/tidemark-project/tidemark/server"
	"github.com/tidemark-project/tidemark/server/servertest"
)

// site is a server that can be restarted, and a network that can be cut.
type site struct {
	t      *testing.T
	tables *servertest.Tables
	client *tidemark.Client

	mu          sync.Mutex
	listener    *bufconn.Listener
	offline     bool // readers cannot connect
	connections []net.Conn
	stop        func()
}

func newSite(t *testing.T) *site {
	t.Helper()
	s := &site{t: t, tables: servertest.NewTables()}
	s.start()
	s.client = s.newClient(false)
	return s
}

// newClient returns a client whose connections break when they are cut, or when the server stops.
func (s *site) newClient(isReader bool) *tidemark.Client {
	client, err := tidemark.NewClient("passthrough:server", grpc.WithTransportCredentials(insecure.NewCredentials()),
		grpc.WithContextDialer(func(ctx context.Context, _ string) (net.Conn, error) {
			s.mu.Lock()
			defer s.mu.Unlock()
			if isReader && s.offline {
				return nil, errors.New("offline")
			}
			conn, err := s.listener.DialContext(ctx)
			if err == nil {
				s.connections = append(s.connections, conn)
			}
			return conn, err
		}))
	require.NoError(s.t, err)
	return client
}

func (s *site) start() {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.listener = bufconn.Listen(1 << 16)
	running, err := server.New(server.Config{Listen: "localhost:0", Listener: s.listener}, s.tables, slog.New(slog.DiscardHandler))
	require.NoError(s.t, err)
	ctx, cancel := context.WithCancel(context.Background())
	done := make(chan error)
	go func() { done <- running.Run(ctx) }()
	s.stop = func() {
		cancel()
		require.NoError(s.t, <-done)
	}
}

func (s *site) restart() {
	s.stop()
	s.start()
	synctest.Wait() // until it has loaded what it knew
}

func (s *site) close(readers ...*reader) {
	for _, r := range readers {
		require.NoError(s.t, r.client.Close())
	}
	require.NoError(s.t, s.client.Close())
	s.stop()
}

func (s *site) cut() {
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, conn := range s.connections {
		_ = conn.Close()
	}
	s.connections = nil
}

// setOffline keeps readers from the server, or lets them back.
func (s *site) setOffline(offline bool) {
	s.mu.Lock()
	s.offline = offline
	s.mu.Unlock()
	s.cut()
}

func (s *site) remove(service string) {
	_, err := s.client.DeleteService(s.t.Context(), &tidemarkv1.DeleteServiceRequest{Service: service})
	if tidemark.Reason(err) != tidemarkv1.ErrorReason_ERROR_REASON_SERVICE_NOT_FOUND {
		require.NoError(s.t, err)
	}
}

// resize gives a service another size, and has it evaluated.
func (s *site) resize(service, tier string, cores int64) {
	s.tables.SetSize(service, size.Size{CPUMillis: cores * 1000, MemoryBytes: 8 << 30, Replicas: 2}, map[string]string{"tier": tier})
	s.tables.SetUsage(service, 500, 1<<30)
	_, err := s.client.Evaluate(s.t.Context(), &tidemarkv1.EvaluateRequest{Service: service})
	require.NoError(s.t, err)
}

// reader keeps what a watch tells.
type reader struct {
	filter    *tidemarkv1.Filter
	client    *tidemark.Client
	revisions map[string]int64
	synced    bool
}

// follow reads until ctx ends, and checks what is told.
func (r *reader) follow(ctx context.Context, t *testing.T) {
	newest := map[string]int64{}
	for event, err := range r.client.Watch(ctx, r.filter) {
		switch {
		case err != nil:
			require.ErrorIs(t, err, context.Canceled)
		case event.Recommendation != nil:
			service, revision := event.Recommendation.GetService(), event.Recommendation.GetRevision()
			if revision < newest[service] || revision == r.revisions[service] {
				t.Errorf("%s: got revision %d after %d", service, revision, newest[service])
			}
			newest[service], r.revisions[service] = revision, revision
		case event.Removed != "":
			if _, ok := r.revisions[event.Removed]; !ok {
				t.Errorf("%s was removed and not known", event.Removed)
			}
			delete(r.revisions, event.Removed)
		case event.Synced:
			r.synced = true
		case event.Interrupted != nil:
			r.synced = false
		}
		if rand.IntN(20) == 0 {
			time.Sleep(rand.N(3 * time.Second))
		}
	}
}

// However often the network is cut and the server restarted, and however slow they are, all readers end with what there is.
func TestWatchEndsAtTheTruth(t *testing.T) {
	testenv.Slow(t)
	for round := range 8 {
		t.Run(fmt.Sprint(round), func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				s := newSite(t)
				readers := []*reader{
					{},
					{},
					{filter: &tidemarkv1.Filter{LabelSelector: "tier=gold"}},
					{filter: &tidemarkv1.Filter{Services: []string{"prod/1*"}}},
					{filter: &tidemarkv1.Filter{MinChangePercent: 60}},
				}
				ctx, cancel := context.WithCancel(t.Context())
				var following sync.WaitGroup
				for _, r := range readers {
					r.client, r.revisions = s.newClient(true), map[string]int64{}
					following.Go(func() { r.follow(ctx, t) })
				}
				for range 200 {
					service := fmt.Sprintf("prod/%d", rand.IntN(30))
					switch rand.IntN(20) {
					case 0:
						s.restart()
					case 1, 2:
						s.cut()
					case 3, 4, 5:
						s.remove(service)
					default:
						s.resize(service, []string{"gold", "silver"}[rand.IntN(2)], 1+rand.Int64N(8))
					}
					time.Sleep(rand.N(500 * time.Millisecond))
				}
				time.Sleep(5 * time.Minute)

				for i, r := range readers {
					truth := map[string]int64{}
					for recommendation, err := range s.client.Recommendations(t.Context(), r.filter) {
						require.NoError(t, err)
						truth[recommendation.GetService()] = recommendation.GetRevision()
					}
					synctest.Wait()
					require.Equal(t, truth, r.revisions, "reader %d", i)
					require.True(t, r.synced)
				}
				cancel()
				following.Wait()
				s.close(readers...)
			})
		})
	}
}

// A server remembers deletions for a day. Who was away for longer hears of them all the same.
func TestWatchAfterALongAbsence(t *testing.T) {
	testenv.Slow(t)
	synctest.Test(t, func(t *testing.T) {
		s := newSite(t)
		s.resize("prod/kept", "gold", 1)
		s.resize("prod/changed", "gold", 1)
		s.resize("prod/removed", "gold", 1)
		r := &reader{client: s.newClient(true), revisions: map[string]int64{}}
		ctx, cancel := context.WithCancel(t.Context())
		var following sync.WaitGroup
		following.Go(func() { r.follow(ctx, t) })
		time.Sleep(time.Minute)
		synctest.Wait()
		require.Len(t, r.revisions, 3)
		before := maps.Clone(r.revisions)

		s.setOffline(true)
		s.remove("prod/removed")
		time.Sleep(25 * time.Hour)
		s.resize("prod/changed", "gold", 2)
		s.restart()
		s.setOffline(false)
		time.Sleep(time.Minute)
		synctest.Wait()
		require.Len(t, r.revisions, 2)
		require.Contains(t, r.revisions, "prod/kept")
		require.Greater(t, r.revisions["prod/changed"], before["prod/changed"])
		cancel()
		following.Wait()
		s.close(r)
	})
}
