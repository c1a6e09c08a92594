package server_test

import (
	"cmp"
	"context"
	"fmt"
	"log/slog"
	"maps"
	"net"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"google.golang.org/grpc"
	"google.golang.org/grpc/test/bufconn"

	"github.com/tidemark-project/tidemark/internal/model"
	"github.com/tidemark-project/tidemark/internal/testenv/synctest"
	tidemarkv1 "github.com/tidemark-project/tidemark/proto/tidemark/v1"
	"github.com/tidemark-project/tidemark/recommender/reason"
	"github.com/tidemark-project/tidemark/recommender/size"
	"github.com/tidemark-project/tidemark/server"
	"github.com/tidemark-project/tidemark/server/servertest"
	"github.com/tidemark-project/tidemark/storage/clickhouse"
)

// sharedFleet is tables that several servers use.
type sharedFleet struct {
	*servertest.Tables
	mu      sync.Mutex
	servers map[string]clickhouse.Server
	inserts int
}

func newSharedFleet() *sharedFleet {
	return &sharedFleet{Tables: servertest.NewTables(), servers: map[string]clickhouse.Server{}}
}

// addIdle adds services that should be scaled down.
func (f *sharedFleet) addIdle(prefix string, count int) {
	for i := range count {
		f.SetSize(fmt.Sprint(prefix, i), size.Size{CPUMillis: 4000, MemoryBytes: 8 << 30, Replicas: 2}, nil)
		f.SetUsage(fmt.Sprint(prefix, i), 2000, 4<<30)
	}
}

// sharer is a server on a sharedFleet, and its connection to the table of servers.
type sharer struct {
	*sharedFleet
	t     *testing.T
	fault atomic.Pointer[error]
	conn  *grpc.ClientConn
	stop  func()
}

func (*sharer) NewPoll(clickhouse.Subject) *clickhouse.Poll { return nil }

func (s *sharer) Servers(context.Context) ([]clickhouse.Server, error) {
	if fault := s.fault.Load(); fault != nil {
		return nil, *fault
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	return slices.SortedFunc(maps.Values(s.servers), func(a, b clickhouse.Server) int { return cmp.Compare(b.Revision, a.Revision) }), nil
}

func (s *sharer) SaveServers(_ context.Context, servers []clickhouse.Server) error {
	if fault := s.fault.Load(); fault != nil {
		return *fault
	}
	time.Sleep(10 * time.Millisecond) // Servers that start at the same moment have all read the table by then.
	s.mu.Lock()
	defer s.mu.Unlock()
	s.inserts++
	for _, row := range servers {
		if row.Revision >= s.servers[row.ID].Revision {
			s.servers[row.ID] = row
		}
	}
	return nil
}

type listenerAt struct {
	net.Listener
	port int
}

func (l listenerAt) Addr() net.Addr { return &net.TCPAddr{IP: net.IPv6loopback, Port: l.port} }

func (f *sharedFleet) start(t *testing.T, port int) *sharer {
	s := &sharer{sharedFleet: f, t: t}
	config := server.Config{Listen: "localhost:0", Listener: listenerAt{bufconn.Listen(1 << 20), port}, WithoutAgents: true}
	made, err := server.New(config, s, slog.New(slog.DiscardHandler))
	require.NoError(t, err)
	s.conn, err = made.DialLocal()
	require.NoError(t, err)
	ctx, cancel := context.WithCancel(t.Context())
	done := make(chan error, 1)
	go func() { done <- made.Run(ctx) }()
	s.stop = sync.OnceFunc(func() {
		s.conn.Close()
		cancel()
		require.NoError(t, <-done)
	})
	t.Cleanup(s.stop)
	return s
}

func (s *sharer) crash() {
	s.fault.Store(&clickhouse.ErrUnavailable)
	s.stop()
}

// services returns those whose recommendation meets a condition.
func (s *sharer) services(matches func(*tidemarkv1.Recommendation) bool) (names []string) {
	response, err := tidemarkv1.NewRecommendationServiceClient(s.conn).ListRecommendations(s.t.Context(), &tidemarkv1.ListRecommendationsRequest{})
	require.NoError(s.t, err)
	for _, r := range response.GetRecommendations() {
		if matches(r) {
			names = append(names, r.GetService())
		}
	}
	return names
}

func (s *sharer) scaleDowns() []string { return s.services(model.ScalesDown) }

func (s *sharer) held() []string {
	return s.services(func(r *tidemarkv1.Recommendation) bool { return model.HasReason(r, reason.SecondServer) })
}

func (s *sharer) problems() string {
	status, err := tidemarkv1.NewQueueServiceClient(s.conn).GetStatus(s.t.Context(), &tidemarkv1.GetStatusRequest{})
	require.NoError(s.t, err)
	return fmt.Sprint(status.GetProblems())
}

const sameTables = "uses the same tables"

func TestSecondServerRescuesButScalesNothingDown(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		fleet := newSharedFleet()
		fleet.addIdle("prod/a", 30)
		first := fleet.start(t, 1)
		time.Sleep(5 * time.Minute)
		require.Equal(t, 1, fleet.inserts, "a server that is alone writes one row")

		second := fleet.start(t, 2)
		time.Sleep(time.Second)
		require.Empty(t, second.scaleDowns())
		time.Sleep(2 * time.Minute)
		require.Len(t, second.held(), 30)
		require.Regexp(t, `\[::1\]:1 .*`+sameTables, second.problems())
		require.Len(t, first.scaleDowns(), 10)
		require.NotContains(t, first.problems(), sameTables)

		fleet.Kill("prod/a7")
		response, err := tidemarkv1.NewRecommendationServiceClient(second.conn).Evaluate(t.Context(), &tidemarkv1.EvaluateRequest{Service: "prod/a7"})
		require.NoError(t, err)
		require.Greater(t, response.GetRecommendation().GetTarget().GetMemoryBytes(), int64(8<<30))
	})
}

func TestOnlyOneOfTheServersThatStartTogetherScalesDown(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		fleet := newSharedFleet()
		fleet.addIdle("prod/a", 30)
		servers := []*sharer{fleet.start(t, 1), fleet.start(t, 2), fleet.start(t, 3)}
		var scaling []*sharer
		for range 60 {
			time.Sleep(time.Second)
			scaling = slices.DeleteFunc(slices.Clone(servers), func(s *sharer) bool { return len(s.scaleDowns()) == 0 })
			require.LessOrEqual(t, len(scaling), 1)
		}
		require.Len(t, scaling, 1)
	})
}

func TestSecondServerTakesOverAndCountsTheScaleDownsOfTheFirst(t *testing.T) {
	for name, test := range map[string]struct {
		end    func(*sharer)
		within time.Duration
	}{
		"stop":  {func(s *sharer) { s.stop() }, 5 * time.Second},
		"crash": {(*sharer).crash, 40 * time.Second},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				fleet := newSharedFleet()
				first := fleet.start(t, 1)
				time.Sleep(time.Second)
				second := fleet.start(t, 2)
				time.Sleep(time.Minute)
				fleet.addIdle("prod/z", 8)
				time.Sleep(10 * time.Minute)
				for _, service := range first.scaleDowns() { // as an agent does
					fleet.SetSize(service, size.Size{CPUMillis: 3000, MemoryBytes: 6 << 30, Replicas: 2}, map[string]string{"tidemark.dev/hold-until": "2999-01-01"})
				}
				time.Sleep(time.Minute)

				test.end(first)
				time.Sleep(test.within)
				require.NotContains(t, second.problems(), sameTables)
				fleet.addIdle("prod/a", 20)
				time.Sleep(time.Minute)
				require.Len(t, second.scaleDowns(), 2)
			})
		})
	}
}

func TestRestartOfASingleServerShowsNoProblem(t *testing.T) {
	for name, test := range map[string]struct {
		end  func(*sharer)
		port int
		wait time.Duration
	}{
		"stop":                      {func(s *sharer) { s.stop() }, 2, time.Second},
		"crash":                     {(*sharer).crash, 1, time.Second},
		"crash, at another address": {(*sharer).crash, 2, 40 * time.Second},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				fleet := newSharedFleet()
				fleet.addIdle("prod/a", 5)
				before := fleet.start(t, 1)
				time.Sleep(time.Minute)
				test.end(before)

				after := fleet.start(t, test.port)
				for range test.wait / time.Second {
					time.Sleep(time.Second)
					require.NotContains(t, after.problems(), sameTables)
				}
				require.Len(t, after.scaleDowns(), 5)
			})
		})
	}
}

func TestServerThatWasCutOffStartsNoScaleDown(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		fleet := newSharedFleet()
		first := fleet.start(t, 1)
		time.Sleep(time.Second)
		second := fleet.start(t, 2)
		first.fault.Store(&clickhouse.ErrUnavailable)
		time.Sleep(time.Minute)
		fleet.addIdle("prod/a", 5)
		time.Sleep(time.Minute)
		require.Empty(t, first.scaleDowns())

		first.fault.Store(nil)
		time.Sleep(time.Minute)
		require.Len(t, first.held(), 5)
		require.Len(t, second.scaleDowns(), 5)
	})
}

func TestNothingIsScaledDownWhileOtherServersCannotBeSeen(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		fleet := newSharedFleet()
		fleet.addIdle("prod/a", 5)
		s := fleet.start(t, 1)
		time.Sleep(time.Minute)
		s.fault.Store(&clickhouse.ErrSetup)
		time.Sleep(10 * time.Second)
		require.Len(t, s.held(), 5)
		require.Contains(t, s.problems(), "unknown whether another server")

		s.fault.Store(nil)
		time.Sleep(time.Minute)
		require.Len(t, s.scaleDowns(), 5)
	})
}
