package servertest_test

import (
	"context"
	"crypto/rand"
	"fmt"
	"maps"
	"os"
	"reflect"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/tidemark-project/tidemark/internal/model"
	"github.com/tidemark-project/tidemark/internal/testenv"
	"github.com/tidemark-project/tidemark/internal/testenv/clickhousetest"
	tidemarkv1 "github.com/tidemark-project/tidemark/proto/tidemark/v1"
	"github.com/tidemark-project/tidemark/recommender"
	"github.com/tidemark-project/tidemark/recommender/size"
	"github.com/tidemark-project/tidemark/server"
	"github.com/tidemark-project/tidemark/server/servertest"
	"github.com/tidemark-project/tidemark/storage/clickhouse"
)

func TestMain(m *testing.M) { clickhousetest.Main(m) }

// storage is server.Tables, and what sources and outages do to them.
type storage interface {
	server.Tables
	SetUsage(service string, cpuMillis, memoryBytes int64)
	Kill(service string)
	Surge(service string, kind recommender.IncidentKind, cpuMillis int64)
	Fail(err error)
}

// shards replace both while TestContractHoldsOnShards runs.
var shards []*clickhousetest.Engine

// contract runs a test on the fake and on ClickHouse: the embedded engine, or the server at TIDEMARK_CLICKHOUSE_ADDR.
func contract(t *testing.T, test func(*testing.T, storage)) {
	if shards != nil {
		e := &engine{t: t, address: shards[0].Address}
		e.address.Database = "db_" + rand.Text()
		clickhousetest.RunOnEach(t, shards, clickhouse.Schema{Database: e.address.Database, Cluster: clickhousetest.ShardsCluster, Sharded: true}.Statements())
		e.Fail(nil)
		test(t, e)
		return
	}
	t.Run("fake", func(t *testing.T) { test(t, servertest.NewTables()) })
	t.Run("clickhouse", func(t *testing.T) {
		e := &engine{t: t, address: clickhousetest.Migrated(t)}
		e.Fail(nil)
		test(t, e)
	})
}

type engine struct {
	*clickhouse.DB
	t       *testing.T
	address clickhousetest.Address
}

// Fail connects again, with a wrong password if there is an error. That would abort the native server, where it connects to a
// database without the tables instead.
func (e *engine) Fail(cause error) {
	config := clickhouse.Config{Addr: []string{e.address.Addr}, Database: e.address.Database, User: e.address.Username, Password: e.address.Password}
	if cause != nil && clickhousetest.IsNative() {
		config.Database = "default"
	} else if cause != nil {
		config.Addr, config.Password = e.address.Options().Addr, "wrong"
	}
	db := must(clickhouse.Open(config))(e.t)
	e.t.Cleanup(func() { _ = db.Close() })
	e.DB = db
}

func (e *engine) SetUsage(service string, cpuMillis, memoryBytes int64) {
	replicas := history(e.t, e, service).Current.Replicas
	var slots []recommender.Slot
	for age := time.Duration(0); age <= recommender.Window; age += recommender.SlotLength {
		slots = append(slots, recommender.Slot{
			Start: now.Add(-age).Truncate(recommender.SlotLength).Unix(), CPUMillis: cpuMillis, CPUTotalMillis: cpuMillis * replicas,
			MemoryBytes: memoryBytes, CPUReplicas: int32(replicas), MemoryReplicas: int32(replicas),
		})
	}
	require.NoError(e.t, e.SaveUsage(e.t.Context(), map[string][]recommender.Slot{service: slots}))
}

func (e *engine) Kill(service string) {
	limit := history(e.t, e, service).Limits.MemoryBytes
	kill := model.Sample{Service: service, Metric: model.MetricMemoryKill, Time: time.Now(), Value: float64(limit)}
	require.NoError(e.t, e.SaveSamples(e.t.Context(), []model.Sample{kill}))
}

func (e *engine) Surge(service string, kind recommender.IncidentKind, cpuMillis int64) {
	signal := model.Sample{Service: service, Metric: model.MetricOf(kind), Time: time.Now(), Value: float64(cpuMillis) / 1000}
	require.NoError(e.t, e.SaveSamples(e.t.Context(), []model.Sample{signal}))
}

// now is when the tests began. Their margins of an hour allow for slow machines and for another server's clock.
var now = time.Now().Truncate(time.Second)

func hoursAgo(hours int) time.Time { return now.Add(-time.Duration(hours) * time.Hour) }

func cores(n int64) size.Size {
	return size.Size{CPUMillis: n * 1000, MemoryBytes: n << 30, Replicas: 2}
}

func limit(gib int64) size.Limits { return size.Limits{Known: true, MemoryBytes: gib << 30} }

func must[T any](value T, err error) func(*testing.T) T {
	return func(t *testing.T) T {
		t.Helper()
		require.NoError(t, err)
		return value
	}
}

func history(t *testing.T, s storage, service string) *model.History {
	t.Helper()
	return must(s.Histories(t.Context(), []string{service}, time.Now()))(t)[service]
}

func records(ctx context.Context, s storage) (all []model.Record, err error) {
	err = s.Recommendations(ctx, func(r model.Record) {
		r.Encoded = slices.Clone(r.Encoded)
		all = append(all, r)
	})
	return all, err
}

// change recommends a size for a service of 4 cores.
func change(service string, at time.Time, target size.Size) model.Change {
	return model.Change{Encoded: []byte(at.String()), Recommendation: &tidemarkv1.Recommendation{
		Service: service, Revision: at.UnixMicro(),
		Current: model.SizeToAPI(cores(4)), Recommended: model.SizeToAPI(target), Target: model.SizeToAPI(target),
	}}
}

func TestSizesBecomeAHistory(t *testing.T) {
	contract(t, func(t *testing.T, s storage) {
		workload := &tidemarkv1.Workload{Namespace: "a", Kind: "Deployment", Name: "b", Container: "app"}
		labels := map[string]string{"tier": "gold"}
		require.NoError(t, s.SaveSizes(t.Context(), []model.Service{
			{Name: "a/b", Time: hoursAgo(4), Size: cores(2), Limits: limit(4), Workload: workload, Origin: recommender.OriginOwner, Source: "s", Conflict: "c"},
			{Name: "a/b", Time: hoursAgo(3), Size: cores(3)},                 // inherits the details
			{Name: "a/b", Time: hoursAgo(2), Size: cores(3), Labels: labels}, // no resize
			{Name: "a/b", Time: hoursAgo(5), Size: cores(1)},                 // late
		}))
		labels["tier"] = "changed by the writer"
		history(t, s, "a/b").Labels["tier"] = "changed by a reader"

		h := history(t, s, "a/b")
		require.Equal(t, []recommender.Change{
			{Time: hoursAgo(5), Size: cores(1)},
			{Time: hoursAgo(4), Size: cores(2), Limits: limit(4), Origin: recommender.OriginOwner, TargetsKnown: true},
			{Time: hoursAgo(3), Size: cores(3), Limits: limit(6), TargetsKnown: true},
		}, h.Changes)
		want := []any{cores(3), limit(6), map[string]string{"tier": "gold"}, workload.String(), "c"}
		require.Equal(t, want, []any{h.Current, h.Limits, h.Labels, h.Workload.String(), h.Conflict})
		require.WithinDuration(t, now, h.SizeArrival, time.Hour)

		services := must(s.Services(t.Context(), hoursAgo(1)))(t)
		require.Len(t, services, 1, "found by its arrival")
		got := services[0]
		require.Equal(t, want, []any{got.Size, got.Limits, got.Labels, got.Workload.String(), got.Conflict})
		require.Equal(t, "s", got.Source)
		require.Empty(t, must(s.Services(t.Context(), hoursAgo(-1)))(t))

		require.NoError(t, s.SaveSizes(t.Context(), []model.Service{{Name: "a/b"}}))
		services = must(s.Services(t.Context(), got.Time))(t)
		require.Len(t, services, 1, "a poll sees the deletion")
		require.Zero(t, services[0].Size)
	})
}

func TestSleepingServiceExistsUntilItIsDeleted(t *testing.T) {
	contract(t, func(t *testing.T, s storage) {
		none := cores(2)
		none.Replicas = 0
		require.NoError(t, s.SaveSizes(t.Context(), []model.Service{{Name: "a/b", Size: none, Asleep: true, Time: hoursAgo(1)}}))
		require.True(t, history(t, s, "a/b").Exists())
		require.True(t, must(s.Services(t.Context(), time.Time{}))(t)[0].Asleep)

		require.NoError(t, s.SaveSizes(t.Context(), []model.Service{{Name: "a/b", Size: none}})) // as a released writer deletes it
		require.False(t, history(t, s, "a/b").Exists())
		require.False(t, must(s.Services(t.Context(), time.Time{}))(t)[0].Exists())
	})
}

func TestInvalidRowsHarmNoOtherService(t *testing.T) {
	contract(t, func(t *testing.T, s storage) {
		names := []string{"a/b", "", "a/\n", "a/\xe9", strings.Repeat("x", 300_000)}
		var rows []model.Service
		for _, name := range names {
			rows = append(rows, model.Service{Name: name, Size: size.Size{CPUMillis: -1, MemoryBytes: 512, Replicas: 1}})
		}
		require.NoError(t, s.SaveSizes(t.Context(), rows))
		require.Len(t, must(s.Services(t.Context(), time.Time{}))(t), 1)
		histories := must(s.Histories(t.Context(), append(names, "a/unknown"), now))(t)
		require.Len(t, histories, 1)
		require.Equal(t, size.Size{Replicas: 1}, histories["a/b"].Current)
	})
}

func TestManyOfTheLongestNamesAreRead(t *testing.T) {
	testenv.Slow(t)
	contract(t, func(t *testing.T, s storage) {
		var (
			names   []string
			rows    []model.Service
			changes []model.Change
		)
		for i := range 300 {
			name := fmt.Sprintf(`%03d'?\{a:b}%s`, i, strings.Repeat("𝄞", 242))
			names = append(names, name)
			rows = append(rows, model.Service{Name: name, Size: cores(4), Limits: limit(4)})
			changes = append(changes, change(name, now, cores(2)))
		}
		require.NoError(t, s.SaveSizes(t.Context(), rows))
		require.NoError(t, s.SaveRecommendations(t.Context(), changes))
		s.SetUsage(names[0], 1, 1)
		require.Len(t, must(s.Services(t.Context(), time.Time{}))(t), len(names))
		for _, n := range []int{120, len(names)} {
			require.Len(t, must(s.Histories(t.Context(), names[:n], now))(t), n)
			require.Len(t, must(s.PastRecommendations(t.Context(), names[:n], now))(t), n)
			require.Len(t, must(s.Peaks(t.Context(), names[:n], hoursAgo(1)))(t), 1)
		}
	})
}

func TestLabelsAreCompleteOrMarked(t *testing.T) {
	const hold = "tidemark.dev/hold-until"
	many := func(prefix string, n int) map[string]string {
		labels := map[string]string{}
		for i := range n {
			labels[fmt.Sprint(prefix, i)] = "v"
		}
		return labels
	}
	contract(t, func(t *testing.T, s storage) {
		for name, test := range map[string]struct {
			more          map[string]string
			missing, tier string
		}{
			"60 kB":         {many("example.com/key", 3000), "", "gold"},
			"too many":      {many("example.com/key", 9000), "over-64KiB", "gold"},
			"too many ours": {many("tidemark.dev/", 9000), "over-64KiB", ""},
			"long value":    {map[string]string{"note": strings.Repeat("x", 1<<20)}, "over-64KiB", "gold"},
			"long name":     {map[string]string{"tidemark.dev/" + strings.Repeat("x", 1<<20): ""}, "over-64KiB", "gold"},
			"long hold":     {map[string]string{hold: strings.Repeat("2099", 1<<18)}, "over-64KiB", "gold"},
			"Latin-1":       {map[string]string{"\xe9": "a", "team": "caf\xe9", hold: "2099\xe9"}, "invalid-utf-8", "gold"},
		} {
			labels := map[string]string{hold: "2099-12-24", "tier": test.tier}
			maps.Copy(labels, test.more)
			require.NoError(t, s.SaveSizes(t.Context(), []model.Service{{Name: name, Size: cores(1), Labels: labels}}))
			got := history(t, s, name).Labels
			require.Contains(t, got[hold], "2099", name)
			require.Equal(t, test.tier, got["tier"], name)
			require.Equal(t, test.missing, got[model.LabelsMissing], name)
			require.Equal(t, test.missing == "", maps.Equal(labels, got), name)
			require.Equal(t, got, model.UsableLabels(got), "%s: writing them back changes nothing", name)
			require.Less(t, len(must(proto.Marshal(&tidemarkv1.Recommendation{Labels: got}))(t)), 100<<10, name)
		}
	})
}

func TestUsageAndOOMKills(t *testing.T) {
	contract(t, func(t *testing.T, s storage) {
		require.NoError(t, s.SaveSizes(t.Context(), []model.Service{{Name: "a/b", Size: cores(2), Limits: limit(4)}, {Name: "a/idle", Size: cores(1)}}))
		require.Zero(t, must(s.Health(t.Context()))(t))
		s.SetUsage("a/b", 300, 1<<30)
		s.Kill("a/b")

		h := history(t, s, "a/b")
		require.Equal(t, recommender.Slot{
			Start: must(s.Health(t.Context()))(t).UsageTime.Unix(), CPUMillis: 300, CPUTotalMillis: 600, MemoryBytes: 1 << 30, CPUReplicas: 2, MemoryReplicas: 2,
		}, h.Usage[len(h.Usage)-1])
		later := hoursAgo(-48).Truncate(recommender.SlotLength)
		require.Equal(t, later.Add(-recommender.Window).Unix(), must(s.Histories(t.Context(), []string{"a/b"}, later))(t)["a/b"].Usage[0].Start)

		require.Equal(t, map[string]size.Size{"a/b": {CPUMillis: 300, MemoryBytes: 1 << 30}}, must(s.Peaks(t.Context(), nil, hoursAgo(1)))(t))
		require.Empty(t, must(s.Peaks(t.Context(), []string{"a/idle"}, hoursAgo(1)))(t))
		require.Empty(t, must(s.Peaks(t.Context(), nil, later))(t))

		require.Equal(t, []recommender.Signal{{Time: h.Signals[0].Time, Kill: true, MemoryBytes: 4 << 30}}, h.Signals)
		require.WithinDuration(t, now, h.Signals[0].Time, time.Hour)
		require.Equal(t, []model.Arrival{{Service: "a/b", Time: h.SignalArrival}}, must(s.Signals(t.Context(), time.Hour))(t))
		require.Empty(t, must(s.Signals(t.Context(), -time.Hour))(t))
	})
}

func TestRecommendationsAreOrderedByRevision(t *testing.T) {
	contract(t, func(t *testing.T, s storage) {
		mixed := size.Size{CPUMillis: 8000, MemoryBytes: 1 << 30, Replicas: 2}
		deletion := change("a/gone", now, cores(1))
		deletion.Deleted = true
		for _, c := range []model.Change{
			change("a/down", hoursAgo(9), cores(3)), change("a/down", now, cores(1)), change("a/down", hoursAgo(1), cores(2)),
			change("a/up", now, cores(8)), change("a/mixed", now, mixed), deletion,
		} {
			require.NoError(t, s.SaveRecommendations(t.Context(), []model.Change{c}))
			clear(c.Encoded)
		}
		var want []model.Record
		for _, service := range []string{"a/down", "a/up", "a/mixed", "a/gone"} {
			want = append(want, model.Record{Service: service, Revision: now.UnixMicro(), Encoded: []byte(now.String()), Deleted: service == "a/gone"})
		}
		require.ElementsMatch(t, want, must(records(t.Context(), s))(t))
		require.Equal(t, map[string]time.Time{"a/down": hoursAgo(1), "a/mixed": now}, must(s.LoweredSince(t.Context(), hoursAgo(2)))(t))

		down := []model.Past{
			{Time: hoursAgo(9), Current: cores(4), Recommended: cores(3)},
			{Time: hoursAgo(1), Current: cores(4), Recommended: cores(2)},
			{Time: now, Current: cores(4), Recommended: cores(1)},
		}
		require.Equal(t, map[string][]model.Past{"a/down": down}, must(s.PastRecommendations(t.Context(), []string{"a/down"}, hoursAgo(10)))(t))
		past := must(s.PastRecommendations(t.Context(), nil, hoursAgo(-1)))(t)
		require.Equal(t, down[2:], past["a/down"], "the one in force at the start")
		require.Zero(t, past["a/gone"][0].Recommended.Replicas)
	})
}

func TestRunsKeepTheirHighestRevision(t *testing.T) {
	const running, complete = tidemarkv1.RunState_RUN_STATE_RUNNING, tidemarkv1.RunState_RUN_STATE_COMPLETE
	run := func(schedule string, age int, state tidemarkv1.RunState, revision int32) *tidemarkv1.Run {
		return &tidemarkv1.Run{Schedule: schedule, SlotTime: timestamppb.New(hoursAgo(age)), State: state, Revision: revision}
	}
	contract(t, func(t *testing.T, s storage) {
		want := []*tidemarkv1.Run{run("a", 3, running, 1), run("a", 1, complete, 2), run("b", 1, complete, 2), run("b", 2, complete, 1)}
		require.NoError(t, s.SaveRuns(t.Context(), []*tidemarkv1.Run{want[3], want[2], run("a", 1, running, 1)}))
		require.NoError(t, s.SaveRuns(t.Context(), []*tidemarkv1.Run{want[1], want[0], run("b", 1, running, 1)}))
		require.Equal(t, fmt.Sprint(want), fmt.Sprint(must(s.Runs(t.Context(), nil, 10))(t)))
		require.Equal(t, fmt.Sprint(want[2:3]), fmt.Sprint(must(s.Runs(t.Context(), []string{"b", "c"}, 1))(t)))
	})
}

func TestFailedCallsReadAndWriteNothing(t *testing.T) {
	contract(t, func(t *testing.T, s storage) {
		write := func(ctx context.Context, name string) []error {
			return []error{
				s.SaveSizes(ctx, []model.Service{{Name: name, Size: cores(4), Limits: limit(4)}}),
				s.SaveRecommendations(ctx, []model.Change{change(name, now, cores(1))}),
				s.SaveRuns(ctx, []*tidemarkv1.Run{{Schedule: name, SlotTime: timestamppb.New(now)}}),
			}
		}
		empty := func(result any, err error) error {
			require.Empty(t, result)
			return err
		}
		allFail := func(ctx context.Context, want error) {
			errs := append(write(ctx, "a/lost"),
				empty(s.Histories(ctx, []string{"a/b"}, now)), empty(s.Services(ctx, time.Time{})), empty(records(ctx, s)),
				empty(s.LoweredSince(ctx, hoursAgo(1))), empty(s.Signals(ctx, time.Hour)), empty(s.Health(ctx)),
				empty(s.Peaks(ctx, nil, hoursAgo(1))), empty(s.PastRecommendations(ctx, nil, now)), empty(s.Runs(ctx, nil, 10)))
			require.Len(t, errs, reflect.TypeFor[server.Tables]().NumMethod())
			for i, err := range errs {
				require.ErrorIs(t, err, want, "call %d", i)
			}
		}
		require.Equal(t, make([]error, 3), write(t.Context(), "a/b"))
		s.SetUsage("a/b", 300, 1<<30)
		s.Kill("a/b")

		s.Fail(clickhouse.ErrSetup)
		allFail(t.Context(), clickhouse.ErrSetup)
		s.Fail(nil)
		canceled, cancel := context.WithCancel(t.Context())
		cancel()
		allFail(canceled, context.Canceled)

		require.Len(t, must(s.Services(t.Context(), time.Time{}))(t), 1)
		require.Len(t, must(records(t.Context(), s))(t), 1)
		require.Len(t, must(s.Runs(t.Context(), nil, 10))(t), 1)
	})
}

func TestTemporaryCPUIsNeitherAScaleDownNorASaving(t *testing.T) {
	contract(t, func(t *testing.T, s storage) {
		for service, lastingTarget := range map[string]int64{"a/back": 2000, "a/lower": 1000} {
			target, cpu := cores(4), recommender.CPU{RequestMillis: lastingTarget}
			target.CPUMillis = 3000
			c := change(service, hoursAgo(2), target)
			c.Recommendation.Adjustments = []*tidemarkv1.Adjustment{{Resource: "cpu", Cause: "CPU_GIVEN_BACK", Temporary: true}}
			c.Recommendation.LastingCpu = model.LastingToAPI(recommender.LastingCPU{
				Current: recommender.CPU{RequestMillis: 2000}, Recommended: recommender.CPU{RequestMillis: 2500}, Target: cpu,
			})
			require.NoError(t, s.SaveRecommendations(t.Context(), []model.Change{c}))
			require.NoError(t, s.SaveSizes(t.Context(), []model.Service{
				{Name: service, Size: cores(4), Limits: limit(4), Time: hoursAgo(3)}, {Name: service, Size: target, Limits: limit(4), Time: hoursAgo(1)},
			}))
			s.Surge(service, recommender.IncidentStarved, 150)
			h := history(t, s, service)
			require.Equal(t, "CPU_GIVEN_BACK", h.Changes[1].CPUCause)
			require.Equal(t, cpu, h.Changes[1].LastingCPU)
			require.EqualValues(t, 150, h.Incidents[0].CPUMillis)
		}
		require.Equal(t, []string{"a/lower"}, slices.Collect(maps.Keys(must(s.LoweredSince(t.Context(), hoursAgo(3)))(t))))
		past := must(s.PastRecommendations(t.Context(), nil, hoursAgo(3)))(t)["a/back"][0]
		require.EqualValues(t, 2000, past.Current.CPUMillis)
		require.Equal(t, past.Current, past.Recommended)

		s.Kill("a/lower")
		var surges []bool
		for _, arrival := range must(s.Signals(t.Context(), time.Hour))(t) {
			surges = append(surges, arrival.Surge)
		}
		require.Equal(t, []bool{false, true, true}, surges)
	})
}

// The tests above run one after the other on the same two engines, each in a database of its own.
func TestContractHoldsOnShards(t *testing.T) {
	testenv.Long(t)
	if os.Getenv("TIDEMARK_CLICKHOUSE_ADDR") != "" {
		testenv.Unsupported(t, "it starts its own shards, and the server of TIDEMARK_CLICKHOUSE_ADDR is none")
	}
	shards = clickhousetest.StartShards(t)
	defer func() { shards = nil }()
	for _, test := range []func(*testing.T){
		TestSizesBecomeAHistory, TestSleepingServiceExistsUntilItIsDeleted, TestInvalidRowsHarmNoOtherService, TestManyOfTheLongestNamesAreRead,
		TestLabelsAreCompleteOrMarked, TestUsageAndOOMKills, TestRecommendationsAreOrderedByRevision, TestRunsKeepTheirHighestRevision,
		TestTemporaryCPUIsNeitherAScaleDownNorASaving,
	} {
		t.Run("", test)
	}
}

func TestRaiseThatASlowClockHasDatedIsOurs(t *testing.T) {
	contract(t, func(t *testing.T, s storage) {
		c := change("a/slow", time.Now().Add(-time.Minute), cores(8))
		c.Recommendation.Adjustments = []*tidemarkv1.Adjustment{{Resource: "cpu", Cause: "NEEDS_MORE_CPU"}}
		require.NoError(t, s.SaveRecommendations(t.Context(), []model.Change{c}))
		require.NoError(t, s.SaveSizes(t.Context(), []model.Service{
			{Name: "a/slow", Size: cores(4), Time: hoursAgo(6)}, {Name: "a/slow", Size: cores(8), Time: hoursAgo(5)},
		}))
		require.Equal(t, "NEEDS_MORE_CPU", history(t, s, "a/slow").Changes[1].CPUCause)
	})
}
