package clickhouse_test

import (
	"fmt"
	"math/rand/v2"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/tidemark-project/tidemark/internal/model"
	"github.com/tidemark-project/tidemark/internal/testenv"
	tidemarkv1 "github.com/tidemark-project/tidemark/proto/tidemark/v1"
	"github.com/tidemark-project/tidemark/recommender"
	"github.com/tidemark-project/tidemark/recommender/follow"
	"github.com/tidemark-project/tidemark/recommender/labelname"
	"github.com/tidemark-project/tidemark/recommender/policy"
	"github.com/tidemark-project/tidemark/recommender/reason"
	"github.com/tidemark-project/tidemark/recommender/size"
	"github.com/tidemark-project/tidemark/storage/clickhouse"
)

const oneDay = 24 * time.Hour

// restless is the whole past of a service whose CPU, replicas or sleep change all day.
type restless struct {
	sizes   []model.Service
	targets []follow.Target
	samples []model.Sample
}

func newRestless(random *rand.Rand, name string, now time.Time) (r restless) {
	current := model.Service{
		Name: name, Size: gib(2000, 4, 2), Limits: size.Limits{Known: true, CPUMillis: 4000, MemoryBytes: 4 << 30}, Labels: map[string]string{"team": name},
		Workload: &tidemarkv1.Workload{Namespace: "a", Kind: "Deployment", Name: name},
	}
	kind, hasCauses, isGuaranteed := random.IntN(3), random.IntN(2) == 0, random.IntN(2) == 0
	begin := now.Add(-time.Duration(20+random.IntN(69)) * oneDay)
	for at := begin; at.Before(now); at = at.Add(time.Duration(20+random.IntN(200)) * time.Minute) {
		before := follow.AmountOf(size.CPU, current.Size, current.Limits)
		current.Time, current.Origin = at, ""
		switch {
		case random.IntN(150) == 0:
			current.Size.MemoryBytes, current.Origin = (2+random.Int64N(6))<<30, recommender.OriginOwner
			current.Limits.MemoryBytes = current.Size.MemoryBytes
		case kind == 0:
			current.Size.Replicas = 1 + random.Int64N(8)
		case kind == 1:
			current.Size.Replicas = 1 - min(1, current.Size.Replicas)
		default:
			if current.Size.CPUMillis = 500 + 100*random.Int64N(30); isGuaranteed {
				current.Limits.CPUMillis = current.Size.CPUMillis
			}
		}
		current.Asleep = current.Size.Replicas == 0
		current.Labels = map[string]string{"team": name, labelname.Releases: fmt.Sprint("v", at.YearDay()/3%5)} // Every fifth is a rollback.
		if cpu := follow.AmountOf(size.CPU, current.Size, current.Limits); hasCauses && cpu != before {
			r.targets = append(r.targets, follow.Target{Time: at.Add(-time.Second), Cause: reason.NeedsMoreCPU, Current: before, Goal: cpu})
		}
		r.sizes = append(r.sizes, current)
	}
	for at, metric := begin, []string{"", model.MetricCrash, model.MetricMemoryRefusal}[random.IntN(3)]; metric != "" && at.Before(now); at = at.Add(37 * time.Minute) {
		r.samples = append(r.samples, model.Sample{Service: name, Replica: "0", Metric: metric, Time: at, Value: 4 << 30})
	}
	return r
}

func (t *tables) saveRestless(tb testing.TB, r restless, now time.Time) {
	tb.Helper()
	name := r.sizes[0].Name
	require.NoError(tb, t.SaveSizes(tb.Context(), r.sizes))
	require.NoError(tb, t.SaveSamples(tb.Context(), r.samples))
	batch, err := t.sql.PrepareBatch(tb.Context(),
		"INSERT INTO service_recommendation_adjustments (service, revision, resource, cause, current_request, current_limit, target_request, target_limit, written_at)")
	require.NoError(tb, err)
	for _, target := range r.targets {
		require.NoError(tb, batch.Append(name, target.Time.UnixMicro(), "cpu", target.Cause, uint64(target.Current.Request),
			uint64(target.Current.Limit), uint64(target.Goal.Request), uint64(target.Goal.Limit), target.Time))
	}
	require.NoError(tb, batch.Send())
	var usage []recommender.Slot
	for at := now.Add(-recommender.Window).Truncate(recommender.SlotLength); at.Before(now); at = at.Add(recommender.SlotLength) {
		usage = append(usage, recommender.Slot{Start: at.Unix(), CPUMillis: 400, CPUTotalMillis: 400, CPUReplicas: 1, MemoryBytes: 1 << 30, MemoryReplicas: 1})
	}
	require.NoError(tb, t.SaveUsage(tb.Context(), map[string][]recommender.Slot{name: usage}))
}

func TestBoundedReadGivesTheAnswerOfTheWholeHistory(t *testing.T) {
	testenv.Slow(t)
	db, now, random := newTables(t), time.Now().Truncate(time.Second), rand.New(rand.NewPCG(7, 1))
	pasts, names := map[string]restless{}, []string{}
	for i := range 16 {
		name := fmt.Sprint("a/", i)
		pasts[name], names = newRestless(random, name, now), append(names, name)
		db.saveRestless(t, pasts[name], now)
	}
	// The second read uses what the first has left in the cache, and some of that has expired by the third.
	for _, at := range []time.Time{now, now, now.Add(11 * time.Hour)} {
		bounded, err := db.Histories(t.Context(), names, at)
		require.NoError(t, err)
		fresh, err := db.address.Connect(t).Histories(t.Context(), names, at)
		require.NoError(t, err)
		for name, past := range pasts {
			h := bounded[name]
			require.Equal(t, fresh[name].History, h.History, "%s: a server that has just started reads the same", name)
			require.Equal(t, []string{name, name}, []string{h.Labels["team"], h.Workload.GetName()})
			require.Less(t, len(h.Changes), 260)

			whole := *h
			whole.Changes, whole.Releases = nil, nil
			for _, s := range past.sizes {
				whole.AddChange(recommender.Change{Time: s.Time, Size: s.Size, Limits: s.Limits, Origin: s.Origin})
				whole.AddReleases(s.Time, s.Labels[labelname.Releases])
			}
			require.Len(t, h.Releases, len(whole.Releases))
			new(model.Causes).Add(whole.Changes, &model.Targets{ByResource: [3]follow.Targets{size.CPU: {ForAgents: past.targets}}, CompleteAfter: time.Unix(1, 0)})
			model.AddFacts(h)
			model.AddFacts(&whole)
			for _, profile := range []string{"balanced", "burstable", "stable"} {
				p := *policy.Default().ForMain("", "", nil)
				p.Rule = policy.Profile(profile)
				require.Equal(t, recommender.Decide(&p, &whole.History), recommender.Decide(&p, &h.History), "%s under %s", name, profile)
			}
		}
	}
}

func TestOldRowsCountAsSoonAsTheyAreWrittenOrDeleted(t *testing.T) {
	testenv.Slow(t)
	db, now := newTables(t), time.Now()
	exec := func(sql string) { require.NoError(t, db.sql.Exec(t.Context(), sql)) }
	read := func() (mostMemory int64, kills int) {
		histories, err := db.Histories(t.Context(), []string{"a/b"}, now)
		require.NoError(t, err)
		for _, change := range histories["a/b"].Changes {
			mostMemory = max(mostMemory, change.Size.MemoryBytes>>30)
		}
		return mostMemory, len(histories["a/b"].Signals)
	}
	expect := func(mostMemory int64, kills int) {
		t.Helper()
		for range 2 {
			memory, count := read()
			require.Equal(t, []any{mostMemory, kills}, []any{memory, count})
		}
	}
	exec("INSERT INTO service_allocations SELECT 'a/b', 100, 1073741824, 1 + number % 3, map(), now() - 3600 * number FROM numbers(1000)")
	exec("INSERT INTO service_trouble (service, ts, metric_name, value) SELECT 'a/b', now() - 3600 * number, 'replica_crash', 1 FROM numbers(1000)")
	expect(1, 0)

	exec("INSERT INTO service_allocations SELECT 'a/b', 100, 8 * 1073741824, 1, map(), now() - INTERVAL 20 DAY - 77")
	kill := model.Sample{Service: "a/b", Metric: model.MetricMemoryKill, Time: now.Add(-30 * oneDay), Value: 1 << 30}
	require.NoError(t, db.SaveSamples(t.Context(), []model.Sample{kill}))
	expect(8, 1)

	exec("ALTER TABLE service_allocations UPDATE memory_bytes = 6 * 1073741824 WHERE memory_bytes > 1073741824 SETTINGS mutations_sync = 1")
	expect(6, 1)

	exec("DELETE FROM service_allocations WHERE memory_bytes > 1073741824")
	require.NoError(t, db.SaveDiscard(t.Context(), []string{"a/b"}, clickhouse.Discard{Start: kill.Time.Add(-time.Second), End: kill.Time.Add(time.Second)}))
	expect(1, 0)
}

// limited connects with settings that make ClickHouse refuse costly queries.
func (t *tables) limited(tb testing.TB, settings string) *clickhouse.DB {
	tb.Helper()
	db, err := clickhouse.Open(clickhouse.Config{
		Addr: []string{"clickhouse://" + t.address.Addr + "?" + settings}, Database: t.address.Database, User: t.address.Username, Password: t.address.Password,
	})
	require.NoError(tb, err)
	tb.Cleanup(func() { db.Close() })
	return db
}

// ClickHouse refuses every query that reads more than a fifth of the sizes.
func TestYearsOfSizesAreNotRead(t *testing.T) {
	testenv.Slow(t)
	db := newTables(t)
	const rows = "toDateTime64(now() - 3600 * intDiv(number, 10), 3) AS at FROM numbers(500000) SETTINGS max_block_size = 500000"
	for _, sql := range []string{
		`INSERT INTO service_allocation_details (service, cpu_millis, memory_bytes, name, origin, updated_at)
			SELECT concat('a/', toString(number % 10)), 100 + number % 7, 1073741824, 'b', if(intDiv(number, 10) = 40000, 'owner', ''), ` + rows,
		`INSERT INTO service_allocations (service, cpu_millis, memory_bytes, replicas, updated_at)
			SELECT concat('a/', toString(number % 10)), 100 + number % 7, 1073741824, 1, ` + rows,
	} {
		require.NoError(t, db.sql.Exec(t.Context(), sql))
	}
	limited := db.limited(t, "max_rows_to_read=100000")

	services, err := limited.Services(t.Context(), time.Time{})
	require.NoError(t, err)
	require.Len(t, services, 10)
	require.Equal(t, []any{gib(103, 1, 1), "b"}, []any{services[3].Size, services[3].Workload.GetName()})
	skipped, err := limited.Skipped(t.Context())
	require.NoError(t, err)
	require.Empty(t, skipped)
	histories, err := limited.Histories(t.Context(), []string{"a/0", "a/1", "a/2", "a/3"}, time.Now())
	require.NoError(t, err)
	require.Equal(t, recommender.OriginOwner, histories["a/3"].Original.Origin)
	require.WithinDuration(t, time.Now().Add(-40000*time.Hour), histories["a/3"].Original.Time, time.Hour)
}

// Each part costs a thousand rows of each service, unless ClickHouse can skip it whole.
func TestOldPartsAreNotReadAgain(t *testing.T) {
	db, names := newTables(t), []string{"a/0", "a/1", "a/2", "a/3"}
	require.NoError(t, db.sql.Exec(t.Context(), "SYSTEM STOP MERGES service_allocations"))
	for week := range 12 {
		require.NoError(t, db.sql.Exec(t.Context(), fmt.Sprintf(`INSERT INTO service_allocations (service, cpu_millis, replicas, updated_at, arrived_at)
			SELECT concat('a/', toString(number %% 4)), 100, 1 + intDiv(number, 4) %% 2, toDateTime64(now() - 3600 * (intDiv(number, 4) + 168 * %d), 3) AS at, at
			FROM numbers(4 * 168) SETTINGS insert_allow_materialized_columns = 1`, week)))
	}
	limited, now := db.limited(t, "max_rows_to_read=3000"), time.Now()
	_, err := limited.Histories(t.Context(), names, now)
	require.ErrorContains(t, err, "Limit for rows", "the first read needs all parts")

	whole, err := db.Histories(t.Context(), names, now)
	require.NoError(t, err)
	limited.ShareCondensedSizes(db.DB)
	recent, err := limited.Histories(t.Context(), names, now)
	require.NoError(t, err)
	require.Equal(t, whole["a/3"].Changes, recent["a/3"].Changes)
}

func TestRowsOfAClockThatWasAheadCountOnEveryRead(t *testing.T) {
	db := newTables(t)
	const ahead = "now() - INTERVAL 2 DAY, now() - INTERVAL 30 DAY SETTINGS insert_allow_materialized_columns = 1"
	for _, sql := range []string{
		`INSERT INTO service_allocations SELECT arrayJoin(['a/b', 'a/c']), 100, 1073741824, 1 + number % 3, map(), now() - 3600 * (72 + number) FROM numbers(1000)`,
		"INSERT INTO service_allocations VALUES ('a/b', 100, 1073741824, 7, {}, now())",
		"INSERT INTO service_allocation_details (service, cpu_millis, memory_bytes, name, updated_at, arrived_at) SELECT 'a/b', 100, 1073741824, 'ahead', " + ahead,
		"INSERT INTO service_allocations (service, cpu_millis, memory_bytes, replicas, since, arrived_at) SELECT 'a/c', 100, 1073741824, 9, " + ahead,
	} {
		require.NoError(t, db.sql.Exec(t.Context(), sql))
	}
	for range 2 {
		require.Equal(t, "ahead", db.historyAt(t, "a/b", time.Now()).Workload.GetName())
		require.EqualValues(t, 9, db.historyAt(t, "a/c", time.Now()).Current.Replicas)
	}
}

func TestBoundedHistoriesRefuseToTakeTooMuchMemory(t *testing.T) {
	testenv.Slow(t)
	db := newTables(t)
	require.NoError(t, db.sql.Exec(t.Context(), `INSERT INTO service_allocations
		SELECT concat('a/', toString(number % 60)), 100, 1073741824, 1 + intDiv(number, 60) % 2, map(), now() - intDiv(number, 60) * 60 FROM numbers(600000)`))
	var names []string
	for i := range 60 {
		names = append(names, fmt.Sprint("a/", i))
	}
	_, err := db.Histories(clickhouse.Bounded(t.Context()), names, time.Now())
	require.ErrorIs(t, err, clickhouse.ErrTooLarge)
	histories, err := db.Histories(clickhouse.Bounded(t.Context()), names[:30], time.Now())
	require.NoError(t, err)
	require.Len(t, histories, 30)
}

func TestBusyServiceKeepsItsLabelsAndWorkloadWhenItsSizesAreCached(t *testing.T) {
	db := newTables(t)
	const rows = "toDateTime64(now() - 3600 * number, 3) AS at, at FROM numbers(1000) SETTINGS insert_allow_materialized_columns = 1"
	for _, sql := range []string{
		"INSERT INTO service_allocation_details (service, cpu_millis, name, updated_at, arrived_at) SELECT 'a/b', 1 + number, toString(number), " + rows,
		"INSERT INTO service_allocations (service, cpu_millis, replicas, labels, updated_at, arrived_at) SELECT 'a/b', 1 + number, 1, map('n', toString(number)), " + rows,
	} {
		require.NoError(t, db.sql.Exec(t.Context(), sql))
	}
	expect := func(label, workload string, at time.Time) {
		t.Helper()
		for range 2 {
			h := db.historyAt(t, "a/b", at)
			require.Equal(t, []string{label, workload}, []string{h.Labels["n"], h.Workload.GetName()})
		}
	}
	expect("0", "0", time.Now())

	require.NoError(t, db.sql.Exec(t.Context(), "INSERT INTO service_allocations VALUES ('a/b', 7, 0, 1, {'n': 'plain'}, now64(3))"))
	expect("plain", "0", time.Now())

	db.plantSize(t, time.Minute)
	require.NoError(t, db.SaveSizes(t.Context(), []model.Service{{Name: "a/b", Size: gib(100, 16, 1), Labels: map[string]string{"n": "copy"}}}))
	expect("copy", "0", time.Now().Add(2*time.Minute))
}

func TestStartReadsAboutOneRowForEachService(t *testing.T) {
	db := newTables(t)
	const rows = "toDateTime64(now() - 3600 * intDiv(number, 50), 3) FROM numbers(100000) SETTINGS max_block_size = 100000"
	for _, sql := range []string{
		"INSERT INTO service_allocation_details (service, cpu_millis, name, updated_at) SELECT concat('a/', toString(number % 50)), 1 + number, toString(number), " + rows,
		"INSERT INTO service_allocations SELECT concat('a/', toString(number % 50)), 1 + number, 0, 1, map('n', toString(number)), " + rows,
	} {
		require.NoError(t, db.sql.Exec(t.Context(), sql))
	}

	services, err := db.limited(t, "max_rows_to_read=200").Services(t.Context(), time.Time{})

	require.NoError(t, err)
	require.Len(t, services, 50)
	for _, s := range services {
		n := fmt.Sprint(s.Size.CPUMillis - 1)
		require.Equal(t, []string{"a/" + n, n, n}, []string{s.Name, s.Labels["n"], s.Workload.GetName()})
	}
}

func TestSignalsOfManyServicesThatCrashAllDayTakeLittleMemory(t *testing.T) {
	testenv.Slow(t)
	db := newTables(t)
	require.NoError(t, db.sql.Exec(t.Context(), `INSERT INTO service_trouble
		SELECT concat('a/', toString(number % 20)), now() - 300 * intDiv(number, 20) AS at, 'pod-0', 'replica_crash', 1, now() FROM numbers(500000)`))
	var names []string
	for i := range 20 {
		names = append(names, fmt.Sprint("a/", i))
	}

	histories, err := db.limited(t, "max_memory_usage=50000000").Histories(t.Context(), names, time.Now())

	require.NoError(t, err)
	for _, name := range names {
		incidents := histories[name].Incidents
		require.InDelta(t, 280, len(incidents), 10, "two of each day and of each recent hour, and all of the last")
		require.WithinDuration(t, time.Now().Add(-25000*5*time.Minute), incidents[0].Time, 10*time.Minute)
	}
}

func TestOnlyTheNewestCrashesOfEverNewReplicasAreKept(t *testing.T) {
	db := newTables(t)
	require.NoError(t, db.sql.Exec(t.Context(), "INSERT INTO service_trouble SELECT 'a/b', now() - 60 * number, toString(number), 'replica_crash', 1, now() FROM numbers(10000)"))

	incidents := db.historyAt(t, "a/b", time.Now()).Incidents

	require.Len(t, incidents, 2000)
	require.Equal(t, []string{"1999", "0"}, []string{incidents[0].Replica, incidents[1999].Replica})
}

func TestServerStartsWhileItsProjectionIsTooSlow(t *testing.T) {
	testenv.Slow(t)
	db := newTables(t)
	require.NoError(t, db.SaveSizes(t.Context(), []model.Service{{Name: "a/b", Size: gib(100, 2, 1)}}))
	db.address.Addr = startProxy(t, backend{addr: db.address.Addr, queries: map[string]string{" ORDER BY service -- rows": " AND sleep(3) = 0 -- rows"}}).addr

	services, err := db.limited(t, "max_execution_time=2").Services(t.Context(), time.Time{})

	require.NoError(t, err)
	require.Len(t, services, 1)
}
