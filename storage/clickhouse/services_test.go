package clickhouse_test

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/tidemark-project/tidemark/internal/model"
	"github.com/tidemark-project/tidemark/internal/testenv"
	"github.com/tidemark-project/tidemark/recommender"
	"github.com/tidemark-project/tidemark/recommender/size"
)

func gib(cpuMillis, gib, replicas int64) size.Size {
	return size.Size{CPUMillis: cpuMillis, MemoryBytes: gib << 30, Replicas: replicas}
}

func TestServicesAreFollowed(t *testing.T) {
	testenv.Slow(t)
	db := newTables(t)
	now := time.Now()
	save := func(service string, s size.Size, at time.Time) {
		require.NoError(t, db.SaveSizes(t.Context(), []model.Service{{Name: service, Size: s, Time: at}}))
	}
	services := func(since time.Time) (sizes map[string]size.Size, newest time.Time) {
		found, err := db.Services(t.Context(), since)
		require.NoError(t, err)
		sizes, newest = map[string]size.Size{}, since
		for _, service := range found {
			sizes[service.Name] = service.Size
			if service.Time.After(newest) {
				newest = service.Time
			}
		}
		require.Len(t, sizes, len(found), "each comes once")
		return sizes, newest
	}
	save("a/old", gib(1000, 1, 1), now.Add(-time.Hour))
	save("a/gone", gib(1000, 1, 1), now.Add(-time.Hour))
	save("a/gone", size.Size{}, now)
	all, newest := services(time.Time{})
	require.Equal(t, map[string]size.Size{"a/old": gib(1000, 1, 1), "a/gone": {}}, all)

	save("a/late", gib(2000, 2, 2), now.Add(-24*time.Hour))
	save("a/old", gib(3000, 3, 3), now.Add(-48*time.Hour)) // which is not its newest size
	changed, _ := services(newest)
	require.Equal(t, gib(2000, 2, 2), changed["a/late"], "found by when it became known")

	require.Eventually(t, func() bool { // what came in the last second may come twice
		changed, newest = services(newest)
		return len(changed) == 0
	}, time.Minute, 100*time.Millisecond)
}

// Anybody may write rows. None of them may harm another service, or its own for long.
func TestOddSizes(t *testing.T) {
	db := newTables(t)
	now := time.Now()
	require.NoError(t, db.sql.Exec(t.Context(), `INSERT INTO service_allocations (service, cpu_millis, memory_bytes, replicas, labels, updated_at) VALUES
		('a/tomorrow', 1000, 1073741824, 1, {}, now64(3) + INTERVAL 1 DAY),
		('a/label', 1000, 1073741824, 1, {'team': 'caf\xE9', 'tier': 'gold'}, now64(3)),
		('prod/caf\xE9', 1000, 1073741824, 1, {}, now64(3)),
		('', 1000, 1073741824, 1, {}, now64(3)),
		('a/two\nlines', 1000, 1073741824, 1, {}, now64(3)),
		('a/\x1B[31mred', 1000, 1073741824, 1, {}, now64(3)),
		('a/minus-one', 4294967295, 18446744073709551615, 1, {}, now64(3)),
		('a/mebibytes', 1000, 8192, 1, {}, now64(3)),
		('a/no-clock', 1000, 1073741824, 1, {}, now64(3)),
		('a/it''s \\ "quoted"`+"`"+`', 1000, 1073741824, 1, {}, '1970-01-01 00:00:00')`))
	require.NoError(t, db.SaveSizes(t.Context(), []model.Service{
		{Name: "a/tomorrow", Size: gib(2000, 2, 2)}, {Name: "a/no-clock", Size: gib(2000, 2, 2), Time: time.Unix(0, 0)},
	}))

	want := map[string]size.Size{
		"a/tomorrow": gib(2000, 2, 2), "a/label": gib(1000, 1, 1), "a/minus-one": {Replicas: 1},
		"a/mebibytes": {CPUMillis: 1000, Replicas: 1}, "a/no-clock": gib(2000, 2, 2), "a/it's \\ \"quoted\"`": gib(1000, 1, 1),
	}
	found, err := db.Services(t.Context(), time.Time{})
	require.NoError(t, err)
	names, sizes := []string{}, map[string]size.Size{}
	for _, service := range found {
		names, sizes[service.Name] = append(names, service.Name), service.Size
	}
	require.Equal(t, want, sizes)

	histories, err := db.Histories(t.Context(), append(names, "a/unknown"), now)
	require.NoError(t, err)
	require.Len(t, histories, len(want), "unknown ones are missing")
	for name, current := range want {
		require.Equal(t, current, histories[name].Current, name)
		for _, change := range histories[name].Changes {
			require.False(t, change.Time.After(now), "%s changes in the future", name)
		}
	}
	require.Equal(t, map[string]string{model.LabelsMissing: "invalid-utf-8", "tier": "gold"}, histories["a/label"].Labels)
}

func TestSkippedServicesAreNamedUntilTheyAreFixed(t *testing.T) {
	db := newTables(t)
	require.NoError(t, db.sql.Exec(t.Context(), `INSERT INTO service_allocations (service, cpu_millis, memory_bytes, replicas) VALUES
		('a/fine', 1000, 1073741824, 1), (repeat('ü', 253), 0, 0, 1), ('', 0, 0, 1), ('a/caf\xE9', 0, 0, 1), (repeat('x', 1000000), 0, 0, 1),
		('a/\x1B[31mred', 0, 0, 1), ('a/two\nlines', 0, 0, 1), ('a/mebibytes', 0, 8192, 1), ('a/nanocores', 2000000000, 0, 1), ('a/minus-one', 0, 0, -1)`))
	skipped, err := db.Skipped(t.Context())
	require.NoError(t, err)
	want := []string{
		`"" .* empty`, `"a/caf\\xe9" .* UTF-8`, `"x{60}"\.\.\. .* 253 characters`, `"a/\\x1b\[31mred" \(and 1 more\) .* control characters`,
		`"a/mebibytes" .* in bytes`, `"a/nanocores" .* in millicores`, `"a/minus-one" .* replica count`,
	}
	require.Len(t, skipped, len(want))
	for i := range want {
		require.Regexp(t, want[i], skipped[i])
	}
	services, err := db.Services(t.Context(), time.Time{})
	require.NoError(t, err)
	require.Len(t, services, 5)

	require.NoError(t, db.sql.Exec(t.Context(), "INSERT INTO service_allocations (service, replicas) SELECT service, memory_bytes > 0 FROM service_allocations"))
	skipped, err = db.Skipped(t.Context())
	require.NoError(t, err)
	require.Empty(t, skipped)
}

func TestLongAdviceIsCut(t *testing.T) {
	db := newTables(t)
	require.NoError(t, db.sql.Exec(t.Context(), `INSERT INTO service_advice (service, cpu_millis, message) SELECT 'a/b', 1, repeat('ü', 1000000)`))
	histories, err := db.Histories(t.Context(), []string{"a/b"}, time.Now())
	require.NoError(t, err)
	require.Equal(t, strings.Repeat("ü", 148)+"…", histories["a/b"].Advice.Message)
}

// Some services refuse thousands of requests in a second, or are resized every minute. Others must not wait for them.
func TestHistoriesAreShort(t *testing.T) {
	testenv.Slow(t)
	db := newTables(t)
	now := time.Now()
	require.NoError(t, db.sql.Exec(t.Context(), `INSERT INTO prometheus_metrics (service, metric_name, ts, value)
		SELECT 'a/b', 'memory_refusal_bytes', now64(3) - toIntervalMillisecond(number), if(number = 1000, 8, 4) * 1073741824 FROM numbers(600000)`))
	require.NoError(t, db.sql.Exec(t.Context(), `INSERT INTO service_allocations (service, memory_bytes, replicas, updated_at)
		SELECT 'a/b', if(number % 2 = 0, 8, 4) * 1073741824, 1, now64(3) - toIntervalMinute(number) FROM numbers(50000)`))

	histories, err := db.Histories(t.Context(), []string{"a/b"}, now)
	require.NoError(t, err)
	h := histories["a/b"]
	require.LessOrEqual(t, len(h.Signals), 11, "one a minute")
	var stored uint64
	require.NoError(t, db.sql.QueryRow(t.Context(), "SELECT count() FROM recommendation_signals").Scan(&stored))
	require.Less(t, stored, uint64(1000), "and hardly more are kept")
	require.True(t, slices.ContainsFunc(h.Signals, func(s recommender.Signal) bool { return s.MemoryBytes == 8<<30 }), "the most counts")
	require.Len(t, h.Changes, 10_000)
	require.Equal(t, gib(0, 8, 1), h.Changes[9999].Size)

	require.NoError(t, db.sql.Exec(t.Context(), `INSERT INTO recommendation_signals (service, ts, metric_name, memory_bytes)
		SELECT 'a/c', now64(3) - toIntervalMinute(number), 'memory_kill_bytes', 1 FROM numbers(90 * 1440)`))
	histories, err = db.Histories(t.Context(), []string{"a/c"}, now)
	require.NoError(t, err)
	require.Less(t, len(histories["a/c"].Signals), 15_000, "one in ten minutes, but for the last day")
}

func TestHistory(t *testing.T) {
	db := newTables(t)
	now := time.Now().Truncate(time.Millisecond)
	day := 24 * time.Hour
	var sizes []model.Service
	for i, age := range []time.Duration{200 * day, 100 * day, 10 * day, 5 * day, 4 * day, day} {
		sizes = append(sizes, model.Service{
			Name: "a/b", Size: gib(1000*int64(min(i, 3)+1), 1, 1), Labels: map[string]string{"age": age.String()}, Time: now.Add(-age),
		})
	}
	require.NoError(t, db.SaveSizes(t.Context(), sizes))
	kill := model.Sample{Service: "a/b", Replica: "0", Metric: model.MetricMemoryKill, Time: now.Add(-2 * day), Value: 4 << 30}
	refusal := model.Sample{Service: "a/b", Replica: "1", Metric: model.MetricMemoryRefusal, Time: now.Add(-80 * day), Value: 2 << 30}
	expired := model.Sample{Service: "a/b", Replica: "1", Metric: model.MetricMemoryKill, Time: now.Add(-100 * day), Value: 2 << 40}
	require.NoError(t, db.SaveSamples(t.Context(), []model.Sample{kill, refusal, expired}))
	for _, cpu := range []int64{500, 700} {
		require.NoError(t, db.SaveAdvice(t.Context(), []model.Advice{
			{Service: "a/b", Advice: recommender.Advice{Size: size.Size{CPUMillis: cpu}, Message: "because"}},
		}))
	}

	histories, err := db.Histories(t.Context(), []string{"a/b"}, now)
	require.NoError(t, err)
	h := histories["a/b"]
	require.Equal(t, gib(4000, 1, 1), h.Current)
	require.Equal(t, map[string]string{"age": "24h0m0s"}, h.Labels)
	require.Equal(t, []recommender.Change{
		{Time: now.Add(-100 * day), Size: gib(2000, 1, 1)},
		{Time: now.Add(-10 * day), Size: gib(3000, 1, 1), TargetsKnown: true},
		{Time: now.Add(-5 * day), Size: gib(4000, 1, 1), TargetsKnown: true},
	}, h.Changes, "those of 90 days and the one before; the same size again is no change")
	require.Equal(t, []recommender.Signal{
		{Time: refusal.Time, MemoryBytes: 2 << 30}, {Time: kill.Time, Kill: true, MemoryBytes: 4 << 30},
	}, h.Signals)
	require.Equal(t, size.Size{CPUMillis: 700}, h.Advice.Size, "the newest")
	require.Equal(t, "because", h.Advice.Message)
	require.WithinDuration(t, now, h.Advice.Time, time.Minute)
	signals, err := db.Signals(t.Context(), time.Minute)
	require.NoError(t, err)
	require.Equal(t, []model.Arrival{{Service: "a/b", Time: h.SignalArrival}}, signals)
}

func TestHistoriesOfManyLongNames(t *testing.T) {
	testenv.Slow(t)
	db := newTables(t)
	for _, stem := range []string{strings.Repeat("'", 240), strings.Repeat("𝄞", 250)} { // a quote is escaped
		var names []string
		var services []model.Service
		for i := range 501 {
			names = append(names, fmt.Sprint(stem, i))
			services = append(services, model.Service{Name: names[i], Size: size.Size{Replicas: 1}})
		}
		require.NoError(t, db.SaveSizes(t.Context(), services))
		histories, err := db.Histories(t.Context(), names, time.Now())
		require.NoError(t, err)
		require.Len(t, histories, len(names))
	}
}
