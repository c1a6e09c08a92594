package clickhouse_test

import (
	"context"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/ClickHouse/ch-go/proto"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/tidemark-project/tidemark/internal/model"
	"github.com/tidemark-project/tidemark/internal/testenv"
	"github.com/tidemark-project/tidemark/internal/testenv/clickhousetest"
	"github.com/tidemark-project/tidemark/internal/testenv/stacktest"
	tidemarkv1 "github.com/tidemark-project/tidemark/proto/tidemark/v1"
	"github.com/tidemark-project/tidemark/recommender"
	"github.com/tidemark-project/tidemark/recommender/reason"
	"github.com/tidemark-project/tidemark/server"
	"github.com/tidemark-project/tidemark/storage/clickhouse"
)

const syncAny = "SYSTEM SYNC REPLICA"

// startReplica shows an engine as a replica with a name of four letters.
func startReplica(t *testing.T, address clickhousetest.Address, name string) *proxy {
	return startProxy(t, asReplica(&clickhousetest.Engine{Address: address}, name))
}

// addOversized adds a service with 4 GiB that is due for a scale-down.
func addOversized(t *testing.T, db *clickhouse.DB, service string) {
	require.NoError(t, db.SaveUsage(t.Context(), map[string][]recommender.Slot{service: burst(time.Now(), 0, 0)}))
	require.NoError(t, db.SaveSizes(t.Context(), []model.Service{{Name: service, Size: gib(4000, 4, 1), Time: time.Now().AddDate(0, 0, -20)}}))
}

// watch returns a function that reads a watch until a service's latest recommendation meets a condition. Each recommendation on the
// way is passed to check.
func watch(t *testing.T, stack *stacktest.Stack, check func(*tidemarkv1.Recommendation)) func(string, func(*tidemarkv1.Recommendation) bool) {
	ctx, cancel := context.WithTimeout(t.Context(), 2*time.Minute)
	t.Cleanup(cancel)
	stream, err := tidemarkv1.NewRecommendationServiceClient(stack.Dial(t)).WatchRecommendations(ctx, &tidemarkv1.WatchRecommendationsRequest{})
	require.NoError(t, err)
	latest := map[string]*tidemarkv1.Recommendation{}
	return func(service string, meets func(*tidemarkv1.Recommendation) bool) {
		t.Helper()
		for latest[service] == nil || !meets(latest[service]) {
			event, err := stream.Recv()
			require.NoError(t, err, "%s is %v", service, latest[service])
			if r := event.GetRecommendation(); r != nil {
				check(r)
				latest[r.GetService()] = r
			}
		}
	}
}

func killOf(service string) *tidemarkv1.WriteSamplesRequest {
	return &tidemarkv1.WriteSamplesRequest{Samples: []*tidemarkv1.Sample{
		{Service: service, Metric: model.MetricMemoryKill, Value: 4 << 30, SampleTime: timestamppb.Now()},
	}}
}

func isRaised(r *tidemarkv1.Recommendation) bool { return r.GetTarget().GetMemoryBytes() > 4<<30 }

func isHeldForReplica(r *tidemarkv1.Recommendation) bool {
	return !model.ScalesDown(r) && model.HasReason(r, reason.MissingData)
}

func awaitProblems(t *testing.T, stack *stacktest.Stack, pattern string) {
	t.Helper()
	require.EventuallyWithT(t, func(c *assert.CollectT) {
		status, err := stack.Client.GetStatus(t.Context(), &tidemarkv1.GetStatusRequest{})
		assert.NoError(c, err)
		assert.Regexp(c, pattern, strings.Join(status.GetProblems(), "\n"))
	}, 30*time.Second, 100*time.Millisecond)
}

// requireRescueDuringLag starts a server whose target for one service is a scale-down, and then lets ClickHouse fall behind and
// catch up.
func requireRescueDuringLag(t *testing.T, address clickhousetest.Address, problem string, fallBehind, catchUp func()) {
	for _, service := range []string{"a/idle", "a/killed", "a/raised"} {
		addOversized(t, address.Connect(t), service)
	}
	stack := stacktest.StartOn(t, server.Config{}, address)
	await := watch(t, stack, func(*tidemarkv1.Recommendation) {})
	await("a/idle", model.ScalesDown)
	earlier := killOf("a/raised")
	earlier.Samples[0].SampleTime = timestamppb.New(time.Now().Add(-time.Minute))
	require.NoError(t, second(stack.Client.WriteSamples(t.Context(), earlier)))
	await("a/raised", isRaised)

	fallBehind()
	killed, kill := time.Now(), killOf("a/killed")
	require.EventuallyWithT(t, func(c *assert.CollectT) { // A source repeats its call, too.
		assert.NoError(c, second(stack.Client.WriteSamples(t.Context(), kill)))
	}, time.Minute, 100*time.Millisecond)
	await("a/killed", isRaised)
	t.Log("the raise took", time.Since(killed))
	if !testenv.SkipsLong() { // The gate shares its cores. There it is proof enough that the raise comes while the lag lasts.
		require.Less(t, time.Since(killed), 10*time.Second)
	}
	await("a/idle", isHeldForReplica)
	await("a/raised", func(r *tidemarkv1.Recommendation) bool { return !isRaised(r) }) // The replica may lack that it has grown.
	awaitProblems(t, stack, problem)

	catchUp()
	await("a/raised", isRaised)
	await("a/idle", model.ScalesDown)
	awaitProblems(t, stack, "^$")
}

func TestKillIsAnsweredAfterFailoverToAStalledReplica(t *testing.T) {
	testenv.Slow(t)
	testenv.Concurrent(t)
	address := clickhousetest.Migrated(t)
	first, next := startReplica(t, address, "ch-0"), startReplica(t, address, "ch-1")
	next.setFault(fault{text: "service_overrides LIGHTWEIGHT"})
	address.Addr = fmt.Sprintf("clickhouse://%s,%s", first.addr, next.addr)
	problem := "replica .* at " + next.addr + " has not caught up on the table service_overrides .*SYSTEM DROP REPLICA"
	requireRescueDuringLag(t, address, problem, first.crash, func() { next.setFault(fault{}) })
}

func TestKillIsAnsweredWhileAllReplicasOfAShardAreStale(t *testing.T) {
	testenv.Long(t)
	testenv.Concurrent(t)
	address := clickhousetest.Migrated(t)
	require.NoError(t, address.Open(t).Exec(t.Context(), "CREATE VIEW view_refreshes AS SELECT database, view, exception FROM system.view_refreshes"))
	p := startProxy(t, backend{addr: address.Addr, answers: map[string]string{"ReplacingMergeTree": "Distributed"}})
	address.Addr = p.addr
	// On the wire, a setting is its name, its flags, and the length and the text of its value.
	stale := fault{text: "fallback_to_stale_replicas_for_distributed_queries..0", code: proto.ErrAllReplicasAreStale}
	requireRescueDuringLag(t, address, "a shard of ClickHouse has not caught up on the table", func() { p.setFault(stale) }, func() { p.setFault(fault{}) })
}

func TestServerThatStartsOnAStalledReplicaWaitsForLateRows(t *testing.T) {
	testenv.Long(t)
	testenv.Concurrent(t)
	db := newTables(t)
	services := []string{"a/idle", "a/held", "a/pinned", "a/killed"}
	for _, service := range services {
		addOversized(t, db.DB, service)
	}
	earlier := stacktest.StartOn(t, server.Config{}, db.address)
	await := watch(t, earlier, func(*tidemarkv1.Recommendation) {})
	for _, service := range services {
		await(service, model.ScalesDown)
	}
	earlier.Stop()

	p, address := startReplica(t, db.address, "ch-0"), db.address
	p.setFault(fault{text: syncAny, code: proto.ErrTimeoutExceeded})
	address.Addr = p.addr
	isBehind := true
	await = watch(t, stacktest.StartOn(t, server.Config{}, address), func(r *tidemarkv1.Recommendation) {
		if isBehind || r.GetService() == "a/held" || r.GetService() == "a/pinned" {
			require.False(t, model.ScalesDown(r), "%v", r)
		}
	})
	for _, service := range services {
		await(service, isHeldForReplica)
	}

	before := time.Now().Add(-time.Hour)
	require.NoError(t, db.sql.Exec(t.Context(), `INSERT INTO service_allocations (service, cpu_millis, memory_bytes, replicas, updated_at, arrived_at)
		SETTINGS insert_allow_materialized_columns = 1 SELECT 'a/new', 1000, 1e9, 1, now() - 3600, now() - 3600`))
	require.NoError(t, db.SaveSamples(t.Context(), []model.Sample{{Service: "a/killed", Metric: model.MetricMemoryKill, Time: before, Value: 4 << 30}}))
	require.NoError(t, db.SaveOverrides(t.Context(), []*model.Override{
		{ID: "1", Kind: model.KindHold, Service: "a/held", Start: before, Created: model.Signature{Time: before}},
		{ID: "2", Kind: model.KindPin, Service: "a/pinned", Size: gib(4000, 6, 1), Start: before, Created: model.Signature{Time: before}},
	}))
	p.setFault(fault{})
	isBehind = false
	await("a/idle", model.ScalesDown)
	await("a/held", func(r *tidemarkv1.Recommendation) bool { return model.HasReason(r, reason.Hold) })
	await("a/pinned", isRaised)
	await("a/killed", isRaised)
	await("a/new", func(r *tidemarkv1.Recommendation) bool { return r.GetCurrent().GetCpuMillis() == 1000 })
}

func TestQueriesOutliveAnyFailureToSync(t *testing.T) {
	testenv.Long(t)
	testenv.Concurrent(t)
	address := clickhousetest.Migrated(t)
	for name, test := range map[string]struct {
		first, next fault
		isBehind    bool
	}{
		"all tables hang":               {first: fault{text: syncAny}, isBehind: true},
		"one table fails":               {first: fault{text: "service_runs LIGHTWEIGHT", code: proto.ErrAborted}, isBehind: true},
		"one attempt fails":             {first: fault{text: syncAny, code: proto.ErrAborted, times: 1}},
		"the user lacks the right":      {first: fault{text: syncAny, code: proto.ErrAccessDenied}},
		"the timeout cannot be changed": {first: fault{text: "receive_timeout", code: proto.ErrSettingConstraintViolation}},
		"one replica has lost Keeper":   {first: fault{text: syncAny, code: proto.ErrTableIsReadOnly}},
		"all replicas have lost Keeper": {
			first: fault{text: syncAny, code: proto.ErrKeeperException}, next: fault{text: syncAny, code: proto.ErrKeeperException}, isBehind: true,
		},
	} {
		t.Run(name, func(t *testing.T) {
			first, next := startReplica(t, address, "ch-0"), startReplica(t, address, "ch-1")
			first.setFault(test.first)
			next.setFault(test.next)
			db := openAt(t, address.Database, first.addr, next.addr)
			require.EventuallyWithT(t, func(c *assert.CollectT) {
				assert.NoError(c, second(db.Histories(t.Context(), []string{"a/b"}, time.Now())))
			}, 10*time.Second, 10*time.Millisecond)
			require.Equal(t, test.isBehind, db.Lag() != nil, db.Lag())
		})
	}
}

func TestReplicaThatWasAwayHasToCatchUpAgain(t *testing.T) {
	testenv.Long(t)
	engine := clickhousetest.NewEngine(t)
	engine.Start(t)
	require.NoError(t, engine.Connect(t).Create(t.Context(), clickhouse.Schema{}))
	only, address := startReplica(t, engine.Address, "ch-0"), engine.Address
	address.Addr = only.addr
	db := address.Connect(t)
	read := func() error { return second(db.Signals(t.Context(), time.Hour)) }
	require.NoError(t, read())
	require.NoError(t, db.Lag())

	engine.Stop()
	only.setFault(fault{text: syncAny})
	for range 3 { // The first attempts may use up the old connections.
		require.Error(t, read())
	}
	engine.Start(t)
	require.NoError(t, read())
	require.ErrorContains(t, db.Lag(), "ch-0")
}
