package leader_test

import (
	"cmp"
	"context"
	"fmt"
	"log/slog"
	"maps"
	"net"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/grpc/status"

	"github.com/tidemark-project/tidemark/internal/testenv/kubetest"
	"github.com/tidemark-project/tidemark/internal/testenv/synctest"
	tidemarkv1 "github.com/tidemark-project/tidemark/proto/tidemark/v1"
	"github.com/tidemark-project/tidemark/recommender/size"
	"github.com/tidemark-project/tidemark/server"
	"github.com/tidemark-project/tidemark/server/internal/leader"
	"github.com/tidemark-project/tidemark/server/servertest"
	"github.com/tidemark-project/tidemark/storage"
	"github.com/tidemark-project/tidemark/storage/clickhouse"
)

// serverTable is the table of servers in memory.
type serverTable struct {
	mu    sync.Mutex
	rows  map[string]clickhouse.Server
	fault error
	reads int
}

func (s *serverTable) Servers(context.Context) ([]clickhouse.Server, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.reads++
	return slices.SortedFunc(maps.Values(s.rows), func(a, b clickhouse.Server) int { return cmp.Compare(b.Revision, a.Revision) }), s.fault
}

func (s *serverTable) SaveServers(_ context.Context, servers []clickhouse.Server) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, row := range servers {
		if row.Revision >= s.rows[row.ID].Revision {
			s.rows[row.ID] = row
		}
	}
	return nil
}

// election is a Lease that the test renews.
type election struct {
	heldUntil time.Time
	isDeposed bool
}

func (e *election) HeldUntil() time.Time { return e.heldUntil }
func (e *election) IsDeposed() bool      { return e.isDeposed }
func (e *election) Depose()              { e.isDeposed = true }

func TestOnlyANewServerWithTheSameLeaseIsASuccessor(t *testing.T) {
	const lease = "ns/one"
	for name, test := range map[string]struct {
		whileHeld, later clickhouse.Server // rows that appear before and after the Lease has run out
		fault            error
		isDeposed        bool
		want             error
	}{
		"nobody else":                    {},
		"a successor":                    {later: clickhouse.Server{ID: "next", Lease: lease}, want: leader.ErrDeposed},
		"the predecessor stops":          {later: clickhouse.Server{ID: "last", Lease: lease, Revision: 9}},
		"a late row of a predecessor":    {whileHeld: clickhouse.Server{ID: "paused", Lease: lease}},
		"another Lease":                  {later: clickhouse.Server{ID: "other", Lease: "ns/two"}},
		"no election":                    {later: clickhouse.Server{ID: "other"}},
		"the Lease shows a successor":    {isDeposed: true, want: leader.ErrDeposed},
		"ClickHouse is away":             {fault: clickhouse.ErrUnavailable, want: clickhouse.ErrUnavailable},
		"ClickHouse rejects the query":   {fault: clickhouse.ErrQuery, want: clickhouse.ErrUnavailable},
		"the table or its grant is gone": {fault: clickhouse.ErrSetup},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				table := &serverTable{rows: map[string]clickhouse.Server{"last": {ID: "last", Lease: lease}}}
				e := &election{} // No write of the Lease has been acknowledged yet.
				fence := leader.NewFence(e, table, lease)
				_, err := fence.Servers(t.Context())
				require.NoError(t, err)

				e.heldUntil = time.Now().Add(3 * time.Second)
				table.rows[test.whileHeld.ID] = test.whileHeld
				_, err = fence.Servers(t.Context())
				require.NoError(t, err)
				require.NoError(t, fence.Confirm(t.Context()))
				require.Equal(t, 2, table.reads, "a leader with its Lease reads nothing to confirm it")

				time.Sleep(10 * time.Second)
				require.NoError(t, fence.SaveServers(t.Context(), []clickhouse.Server{{ID: "self", Lease: lease}}))
				table.rows[test.later.ID], table.fault, e.isDeposed = test.later, test.fault, test.isDeposed
				require.ErrorIs(t, fence.Confirm(t.Context()), test.want)
				require.Equal(t, test.want == nil, fence.LeadsUntil().Equal(time.Now()))
			})
		})
	}
}

// fleet is the tables of several servers with one Lease.
type fleet struct {
	*servertest.Tables
	*serverTable
	lease string
}

func newFleet(t *testing.T, cluster *kubetest.Cluster, services ...string) *fleet {
	f := &fleet{servertest.NewTables(), &serverTable{rows: map[string]clickhouse.Server{}}, cluster.Namespace(t) + "/tidemark"}
	for _, service := range services {
		f.SetSize(service, size.Size{CPUMillis: 4000, MemoryBytes: 8 << 30, Replicas: 2}, nil)
		f.SetUsage(service, 3400, 7<<30)
	}
	return f
}

// member is a server of a fleet, and its connection to the tables.
type member struct {
	*fleet
	client api
	ended  chan error

	reading       sync.RWMutex // while the test holds it, the server cannot read the table of servers
	read          sync.Map     // has the services whose history was read
	serversAtLoad atomic.Int32 // how many were in the table when the recommendations were loaded
}

func (*member) NewPoll(clickhouse.Subject) *clickhouse.Poll { return nil }

func (m *member) Servers(ctx context.Context) ([]clickhouse.Server, error) {
	m.reading.RLock()
	defer m.reading.RUnlock()
	return m.fleet.Servers(ctx)
}

func (m *member) Recommendations(ctx context.Context, yield func(storage.Record)) error {
	servers, _ := m.fleet.Servers(ctx)
	m.serversAtLoad.Store(int32(len(servers)))
	return m.fleet.Recommendations(ctx, yield)
}

func (m *member) Histories(ctx context.Context, services []string, now time.Time) (map[string]*storage.History, error) {
	for _, service := range services {
		m.read.Store(service, true)
	}
	return m.fleet.Histories(ctx, services, now)
}

// lead starts a server, and returns when it leads and its queue is empty.
func (f *fleet) lead(t *testing.T, kubeconfig string) *member {
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	require.NoError(t, err)
	m, address := &member{fleet: f, ended: make(chan error, 1)}, listener.Addr().String()
	made, err := server.New(server.Config{
		Listen: address, Listener: listener, WithoutAgents: true, Brake: server.BrakeOff,
		LeaderElect: true, Advertise: address, Lease: f.lease, Kubeconfig: kubeconfig,
	}, m, slog.New(slog.DiscardHandler))
	require.NoError(t, err)
	var running sync.WaitGroup
	running.Go(func() { m.ended <- made.Run(t.Context()) })
	t.Cleanup(running.Wait)
	conn, err := grpc.NewClient(address, grpc.WithTransportCredentials(insecure.NewCredentials()))
	require.NoError(t, err)
	t.Cleanup(func() { _ = conn.Close() })
	m.client = api{tidemarkv1.NewRecommendationServiceClient(conn), tidemarkv1.NewQueueServiceClient(conn)}
	await(t, func() bool {
		if s, _ := m.client.GetStatus(t.Context(), &tidemarkv1.GetStatusRequest{}); s.GetLeader() != address {
			return false
		}
		queue, err := m.client.ListQueueItems(t.Context(), &tidemarkv1.ListQueueItemsRequest{})
		return err == nil && len(queue.GetItems()) == 0
	})
	m.read.Clear()
	return m
}

func (m *member) awaitRead(t *testing.T, service string) {
	t.Helper()
	await(t, func() bool {
		_, ok := m.read.Load(service)
		return ok
	})
}

func await(t *testing.T, condition func() bool) {
	t.Helper()
	require.Eventually(t, condition, kubetest.Patience, 50*time.Millisecond)
}

// A leader that is cut off from its Lease is in the situation of one that goes on after a pause, but stays in it.
func TestReplacedLeaderAcknowledgesAndStoresNothing(t *testing.T) {
	t.Parallel()
	cluster, cut := kubetest.Start(t), new(atomic.Bool)
	calls := map[string]func(api, string) error{
		"prod/enqueued": func(client api, service string) error {
			_, err := client.Enqueue(t.Context(), &tidemarkv1.EnqueueRequest{Service: service})
			return err
		},
		"prod/batched": func(client api, service string) error {
			_, err := client.BatchEnqueue(t.Context(), &tidemarkv1.BatchEnqueueRequest{Requests: []*tidemarkv1.EnqueueRequest{{Service: service}}})
			return err
		},
		"prod/killed": func(client api, service string) error {
			_, err := client.Evaluate(t.Context(), &tidemarkv1.EvaluateRequest{Service: service})
			return err
		},
	}
	f := newFleet(t, cluster, slices.Collect(maps.Keys(calls))...)
	first := f.lead(t, behindProxy(t, cluster, cut))
	first.reading.Lock()
	resume := sync.OnceFunc(first.reading.Unlock)
	defer resume()
	cut.Store(true)
	second := f.lead(t, cluster.Kubeconfig)
	require.EqualValues(t, 2, second.serversAtLoad.Load(), "a new leader writes its row before it loads the state")

	f.Kill("prod/killed")
	var results []chan error
	for _, service := range slices.Sorted(maps.Keys(calls)) { // The kill is last, as its save waits for the table.
		result := make(chan error, 1)
		go func() { result <- calls[service](first.client, service) }()
		first.awaitRead(t, service)
		results = append(results, result)
	}
	_, err := first.client.GetStatus(t.Context(), &tidemarkv1.GetStatusRequest{})
	require.NoError(t, err, "a read waits for no table")
	resume()
	for _, result := range results {
		err := <-result
		require.Equal(t, codes.Unavailable, status.Code(err), err)
	}
	require.ErrorIs(t, <-first.ended, leader.ErrDeposed)

	require.NoError(t, f.Recommendations(t.Context(), func(stored storage.Record) {
		shown, err := second.client.GetRecommendation(t.Context(), &tidemarkv1.GetRecommendationRequest{Service: stored.Service})
		require.NoError(t, err)
		require.LessOrEqual(t, stored.Revision, shown.GetRecommendation().GetRevision(), stored.Service)
	}))
}

func TestLeaderThatIsCutOffServesUntilItIsReplaced(t *testing.T) {
	t.Parallel()
	cluster, cut := kubetest.Start(t), new(atomic.Bool)
	f := newFleet(t, cluster, "prod/killed")
	first := f.lead(t, behindProxy(t, cluster, cut))
	cut.Store(true)
	await(t, func() bool {
		s, _ := first.client.GetStatus(t.Context(), &tidemarkv1.GetStatusRequest{})
		return strings.Contains(fmt.Sprint(s.GetProblems()), "cannot be renewed")
	})
	f.Kill("prod/killed")
	killed := time.Now()
	response, err := first.client.Evaluate(t.Context(), &tidemarkv1.EvaluateRequest{Service: "prod/killed"})
	require.NoError(t, err)
	require.Greater(t, response.GetRecommendation().GetTarget().GetMemoryBytes(), int64(8<<30))
	require.GreaterOrEqual(t, response.GetRecommendation().GetRevision(), killed.UnixMicro(), "a revision is dated when it is made")

	f.lead(t, cluster.Kubeconfig)
	await(t, func() bool { return len(first.ended) > 0 })
	require.ErrorIs(t, <-first.ended, leader.ErrDeposed)
}

func TestLeaderWhoseRowWasLostEvaluatesEveryService(t *testing.T) {
	t.Parallel()
	cluster := kubetest.Start(t)
	f := newFleet(t, cluster, "prod/orders")
	m := f.lead(t, cluster.Kubeconfig)
	f.mu.Lock()
	clear(f.rows) // as after a restart of the embedded ClickHouse
	f.mu.Unlock()
	m.awaitRead(t, "prod/orders")
}

// api has the calls that these tests make.
type api struct {
	tidemarkv1.RecommendationServiceClient
	tidemarkv1.QueueServiceClient
}
