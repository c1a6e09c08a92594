package clickhouse_test

import (
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/tidemark-project/tidemark/internal/model"
	"github.com/tidemark-project/tidemark/internal/testenv"
	"github.com/tidemark-project/tidemark/internal/testenv/clickhousetest"
	"github.com/tidemark-project/tidemark/recommender"
	"github.com/tidemark-project/tidemark/recommender/policy"
	"github.com/tidemark-project/tidemark/recommender/size"
	"github.com/tidemark-project/tidemark/storage/clickhouse"
)

// twins is the input of pairs of services. The one in the tenant "clean" lacks what that in "faulty" has discarded.
type twins struct {
	sizes    []model.Service
	samples  []model.Sample
	usage    map[string][]recommender.Slot
	settings [][]any
	advice   map[string][]string // values in SQL, by table
}

func (w *twins) draw(random *rand.Rand, name string, now time.Time, discards []clickhouse.Discard) {
	receivers := func(extent clickhouse.Extent, unit time.Duration, times ...time.Time) []string {
		for _, d := range discards {
			for _, at := range times {
				if d.Extent >= extent && !at.Before(d.Start.Truncate(unit)) && !at.Truncate(unit).After(d.End) {
					return []string{"faulty/" + name}
				}
			}
		}
		return []string{"faulty/" + name, "clean/" + name}
	}
	nearAnEnd := func() time.Time { // where rows that are merged lie on both sides
		d := discards[random.IntN(len(discards))]
		unit := []time.Duration{time.Millisecond, time.Minute, 20 * time.Minute}[random.IntN(3)]
		return []time.Time{d.Start, d.End}[random.IntN(2)].Add(time.Duration(random.IntN(7)-3) * unit)
	}
	bytes := func() int64 { return (1 + random.Int64N(24)) << 28 }
	for _, service := range receivers(0, 0) {
		limits := size.Limits{Known: true, CPUMillis: 2000, MemoryBytes: 4 << 30}
		w.sizes = append(w.sizes, model.Service{Name: service, Size: gib(2000, 4, 1), Limits: limits, Time: now.AddDate(0, 0, -20)})
	}
	for at := now.AddDate(0, 0, -5).Truncate(time.Hour); at.Before(now); at = at.Add(recommender.SlotLength) {
		services := receivers(clickhouse.AllInput, recommender.SlotLength, at)
		slot := recommender.Slot{Start: at.Unix(), CPUReplicas: 1, CPUMillis: random.Int64N(500), MemoryReplicas: 1, MemoryBytes: bytes() / 4}
		if len(services) == 1 {
			slot.CPUPeakMillis, slot.ThrottledSeconds, slot.MemoryBytes = 2000, 300, 8<<30
		}
		for _, service := range services {
			w.usage[service] = append(w.usage[service], slot)
		}
	}
	for _, metric := range model.Metrics {
		extent, unit := clickhouse.AllInput, recommender.SlotLength
		if metric.Signal || metric.Incident != nil || metric.Name == model.MetricDiskReads {
			extent, unit = clickhouse.OnlySignals, 0
		} else if metric.Name == model.MetricPageCache {
			extent, unit = clickhouse.AllButUsage, time.Hour
		}
		for replica := range random.IntN(8) {
			sample := model.Sample{Replica: fmt.Sprint(replica), Metric: metric.Name, Time: nearAnEnd(), Value: float64(bytes())}
			if !metric.Signal && !strings.HasPrefix(metric.Name, "memory") {
				sample.Value = float64(random.IntN(2))
			}
			for _, sample.Service = range receivers(extent, unit, sample.Time) {
				w.samples = append(w.samples, sample)
			}
		}
	}
	changes, seen := []time.Time{now.AddDate(0, 0, -10), nearAnEnd(), nearAnEnd()}, map[time.Time]bool{}
	for range 8 {
		at, since, amount := nearAnEnd(), changes[random.IntN(len(changes))], bytes()
		if seen[at] { // Neither of two such reports would be the newest.
			continue
		}
		seen[at] = true
		for _, service := range receivers(clickhouse.AllButUsage, 0, at, since) {
			w.settings = append(w.settings, []any{service, since, at, uint64(amount)})
		}
		table := []string{"service_advice", "service_group_advice"}[random.IntN(2)]
		for _, service := range receivers(clickhouse.AllButUsage, 0, at) {
			w.advice[table] = append(w.advice[table], fmt.Sprintf("('%s', %d, %d)", service, amount>>28, at.UnixMilli()))
		}
	}
}

func (w *twins) save(t *testing.T, db *tables) {
	t.Helper()
	ctx := t.Context()
	require.NoError(t, db.SaveSizes(ctx, w.sizes))
	require.NoError(t, db.SaveUsage(ctx, w.usage))
	require.NoError(t, db.SaveSamples(ctx, w.samples))
	require.NoError(t, clickhouse.InsertRows(db.DB, ctx, "service_settings", "service, since, reported_at, bytes", w.settings))
	for table, values := range w.advice {
		require.NoError(t, db.sql.Exec(ctx, "INSERT INTO "+table+` (service, replicas, arrived_at) SETTINGS insert_allow_materialized_columns = 1
			SELECT r.1, r.2, fromUnixTimestamp64Milli(toInt64(r.3)) FROM (SELECT arrayJoin([`+strings.Join(values, ", ")+"]) AS r)"))
	}
	db.refresh(t)
}

func TestServiceAfterADiscardEqualsATwinThatNeverHadTheRows(t *testing.T) {
	testenv.Slow(t)
	db, ctx, now := newTables(t), t.Context(), time.Now().Truncate(time.Hour)
	random := rand.New(rand.NewPCG(1, 1))
	input := twins{usage: map[string][]recommender.Slot{}, advice: map[string][]string{}}
	var all []clickhouse.Discard
	for i := range 9 {
		end := now.Add(-time.Hour - time.Duration(random.Int64N(int64(time.Hour)<<(i/3*3)))).Truncate(time.Millisecond)
		all = append(all, clickhouse.Discard{Start: end.Add(-time.Duration(random.IntN(7200)) * time.Second), End: end, Extent: clickhouse.Extent(i % 3)})
	}
	const pairs = 36
	var services []string
	discarded := map[clickhouse.Discard][]string{}
	for i := range pairs {
		name, discards := fmt.Sprint(i), []clickhouse.Discard{all[i%len(all)], all[random.IntN(len(all))]}
		input.draw(random, name, now, discards)
		services = append(services, "clean/"+name, "faulty/"+name)
		for _, d := range discards {
			discarded[d] = append(discarded[d], "faulty/"+name)
		}
	}
	input.save(t, db)
	for d, names := range discarded {
		require.NoError(t, db.SaveDiscard(ctx, names, d))
	}

	begin := now.AddDate(0, 0, -6)
	peaks, err := db.Peaks(ctx, nil, begin)
	require.NoError(t, err)
	older, err := db.MemoryPeaks(ctx, services, begin, now)
	require.NoError(t, err)
	for _, days := range []int{0, 3, 30} {
		histories, err := db.Histories(ctx, services, now.AddDate(0, 0, days))
		require.NoError(t, err)
		for pair := range slices.Chunk(services, 2) {
			clean, faulty := histories[pair[0]], histories[pair[1]]
			model.AddFacts(faulty)
			require.Equal(t, clean.History, faulty.History, "%s after %d days", pair[1], days)
			p := policy.Default().ForMain(pair[0], "", nil)
			require.Equal(t, recommender.Decide(p, &clean.History), recommender.Decide(p, &faulty.History))
			require.Equal(t, peaks[pair[0]], peaks[pair[1]])
			require.Equal(t, older[pair[0]], older[pair[1]])
		}
	}

	charts := func(service string) []any {
		sizes, sizesErr := db.Sizes(ctx, service, now)
		slots, slotsErr := db.Slots(ctx, service, begin, now)
		signals, _, signalsErr := db.SignalsOf(ctx, service, begin, now)
		series, seriesErr := db.Series(ctx, service, begin, now, 60)
		require.NoError(t, errors.Join(sizesErr, slotsErr, signalsErr, seriesErr))
		slices.SortFunc(series, func(a, b clickhouse.Series) int { return strings.Compare(fmt.Sprint(a), fmt.Sprint(b)) })
		return []any{sizes.History, slots, signals, series}
	}
	for pair := range slices.Chunk(services[:6], 2) { // one of each extent
		require.Equal(t, charts(pair[0]), charts(pair[1]), pair[1])
	}
}

func TestForbiddenDetailsLetSignalsBeDiscardedAndHoldScaleDowns(t *testing.T) {
	e, ctx, now, names := clickhousetest.NewEngine(t), t.Context(), time.Now(), []string{"a/b"}
	schema := clickhouse.Schema{Database: "tidemark"}
	e.Grants = append(clickhouse.Roles[0].Privileges(schema), "SHOW DATABASES ON *.*", "SET DEFINER ON *")
	e.Start(t)
	db := e.Connect(t)
	require.NoError(t, db.Create(ctx, schema))
	require.NoError(t, db.SaveSamples(ctx, []model.Sample{{Service: "a/b", Metric: model.MetricMemoryKill, Time: now, Value: 1 << 30}}))
	require.NoError(t, db.Exec(ctx, "ALTER TABLE tidemark.service_setting_reports_view MODIFY SQL SECURITY DEFINER DEFINER = owner"))
	e.Stop()
	e.Grants = slices.DeleteFunc(append(clickhouse.Roles[1].Privileges(schema), "SHOW DATABASES ON *.*"), func(grant string) bool {
		return strings.HasSuffix(grant, ".signal_discard_details") || strings.HasSuffix(grant, ".service_setting_reports")
	})
	e.Start(t)
	db = e.Connect(t)
	require.NoError(t, db.SaveSettings(ctx, []model.Setting{{Service: "a/b"}}))

	d := clickhouse.Discard{Start: now, End: time.Now(), Extent: clickhouse.AllInput}
	_, _, err := db.Discardable(ctx, &d, model.ValidName)
	require.ErrorContains(t, err, "GRANT")
	d.Extent = clickhouse.AllButUsage
	services, counts, err := db.Discardable(ctx, &d, model.ValidName)
	require.NoError(t, err)
	require.Regexp(t, "signal_discard_details.*GRANT", counts.GetWarning())
	require.NoError(t, db.SaveDiscard(ctx, services, d))

	histories, err := db.Histories(ctx, names, now)
	require.NoError(t, err)
	h := histories["a/b"]
	model.AddFacts(h)
	require.Empty(t, h.Signals)
	require.Len(t, h.Settings, 1)
	require.Equal(t, "signal_discard_details", h.MissingTables[size.CPU])
	require.NoError(t, second(db.MemoryPeaks(ctx, names, now, now)))
	missing, forbidden, err := db.CheckOptional(ctx)
	require.NoError(t, err)
	require.Empty(t, missing)
	require.Regexp(t, "service_setting_reports.*GRANT.*signal_discard_details.*GRANT", fmt.Sprint(forbidden))
}
