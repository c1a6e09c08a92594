package clickhouse_test

import (
	"context"
	"errors"
	"fmt"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/tidemark-project/tidemark/internal/model"
	"github.com/tidemark-project/tidemark/internal/testenv"
	tidemarkv1 "github.com/tidemark-project/tidemark/proto/tidemark/v1"
	"github.com/tidemark-project/tidemark/recommender"
	"github.com/tidemark-project/tidemark/recommender/reason"
	"github.com/tidemark-project/tidemark/recommender/size"
	"github.com/tidemark-project/tidemark/storage/clickhouse"
)

func guaranteedSize(service string, memory int64, at time.Time) []model.Service {
	s := gib(1000, memory, 1)
	return []model.Service{{Name: service, Size: s, Limits: size.Limits{Known: true, CPUMillis: 1000, MemoryBytes: s.MemoryBytes}, Time: at}}
}

// rescueOf returns a raise from 1Gi to 2Gi.
func rescueOf(service string, isUrgent bool) *tidemarkv1.Recommendation {
	return &tidemarkv1.Recommendation{
		Service: service, Revision: time.Now().UnixMicro(), Current: model.SizeToAPI(gib(1000, 1, 1)), Target: model.SizeToAPI(gib(1000, 2, 1)),
		CurrentLimits: &tidemarkv1.Limits{CpuMillis: 1000, MemoryBytes: 1 << 30}, TargetLimits: &tidemarkv1.Limits{CpuMillis: 1000, MemoryBytes: 2 << 30},
		Adjustments: []*tidemarkv1.Adjustment{{Resource: "memory", Cause: reason.KilledForMemory, Urgent: isUrgent}},
	}
}

func TestRescueIsShownBeforeItsCauseIsStoredAndNeverLosesIt(t *testing.T) {
	testenv.Slow(t)
	interrupted := errors.New("interrupted")
	for name, test := range map[string]struct {
		isUrgent, restarts   bool
		failure              error
		whenShown, afterward int
	}{
		"a routine change":                 {whenShown: 2, afterward: 2},
		"a rescue":                         {isUrgent: true, afterward: 2},
		"a rescue before a restart":        {isUrgent: true, restarts: true, afterward: 2},
		"an outage just after a rescue":    {isUrgent: true, failure: interrupted},
		"a power loss just after a rescue": {isUrgent: true, failure: interrupted, restarts: true},
	} {
		t.Run(name, func(t *testing.T) {
			db, ctx := newTables(t), t.Context()
			sideRows := func() (count uint64) {
				require.NoError(t, db.sql.QueryRow(ctx, `SELECT count() FROM (SELECT 1 FROM service_recommendation_limits
					UNION ALL SELECT 1 FROM service_recommendation_adjustments WHERE resource = 'memory')`).Scan(&count))
				return count
			}
			require.NoError(t, db.SaveSizes(ctx, guaranteedSize("a/db", 1, time.Now().Add(-time.Hour))))
			rescue := rescueOf("a/db", test.isUrgent)
			err := clickhouse.RescuesFirst(ctx, func(ctx context.Context) error {
				require.NoError(t, db.SaveRecommendations(ctx, []model.Change{{Recommendation: rescue}}))
				require.EqualValues(t, test.whenShown, sideRows())
				return test.failure
			})
			require.ErrorIs(t, err, test.failure)
			require.EqualValues(t, test.afterward, sideRows())

			if test.restarts {
				db.DB = db.address.Connect(t)
				require.NoError(t, db.CompleteRescues(ctx, []*tidemarkv1.Recommendation{rescue}))
			}
			require.NoError(t, db.SaveSizes(ctx, guaranteedSize("a/db", 2, time.Time{})))
			for range 2 {
				histories, err := db.Histories(ctx, []string{"a/db"}, time.Now())
				require.NoError(t, err)
				require.Equal(t, reason.KilledForMemory, histories["a/db"].Changes[1].MemoryCause)
				require.EqualValues(t, 2, sideRows())
			}
		})
	}
}

func TestReadingAheadChangesNoHistory(t *testing.T) {
	testenv.Slow(t)
	testenv.Concurrent(t)
	db, ctx := newTables(t), t.Context()
	start := time.Now().Add(-time.Hour).Truncate(recommender.SlotLength)
	slots := []recommender.Slot{{
		Start: start.Unix(), CPUMillis: 5, CPUPeakMillis: 9, CPUReplicas: 1, Starting: true, ThrottlingKnown: true, CacheKnown: true, CacheBytes: 1 << 20,
	}}
	require.NoError(t, db.SaveUsage(ctx, map[string][]recommender.Slot{"a/limited": slots, "a/unlimited": slots, "a/discarded": slots}))
	require.NoError(t, db.SaveSizes(ctx, guaranteedSize("a/limited", 1, start)))
	require.NoError(t, db.SaveDiscard(ctx, []string{"a/discarded"}, clickhouse.Discard{Start: start, End: start.Add(time.Minute), Extent: clickhouse.AllButUsage}))
	check := func(service string) {
		now := time.Now()
		db.Prefetch(ctx, service)
		require.NoError(t, db.SaveSamples(ctx, []model.Sample{{Service: service, Metric: model.MetricMemoryKill, Time: now, Value: 1 << 30}}))
		got, err := db.Histories(ctx, []string{service}, now)
		require.NoError(t, err)
		want, err := db.Histories(ctx, []string{service}, now)
		require.NoError(t, err)
		require.NotEmpty(t, got[service].Signals, service)
		require.Equal(t, want[service].History, got[service].History, service)
	}
	for _, service := range []string{"a/limited", "a/unlimited", "a/discarded", "a/new"} {
		check(service)
	}
	require.NoError(t, db.sql.Exec(ctx, "DROP TABLE service_page_cache"))
	check("a/limited")
}

// BenchmarkKill measures the statements between the report of an OOM kill and the moment at which its answer can be shown.
func BenchmarkKill(b *testing.B) {
	const services = 100
	db, ctx := newTables(b), b.Context()
	usage := map[string][]recommender.Slot{}
	var sizes []model.Service
	for i := range services {
		service := fmt.Sprint("a/", i)
		sizes = append(sizes, guaranteedSize(service, 1, time.Now().Add(-recommender.Window))...)
		for ago := recommender.Window; ago > 0; ago -= recommender.SlotLength {
			usage[service] = append(usage[service], recommender.Slot{
				Start: time.Now().Add(-ago).Truncate(recommender.SlotLength).Unix(), CPUMillis: 500, CPUPeakMillis: 600, CPUReplicas: 1,
				MemoryBytes: 1 << 29, MemoryReplicas: 1, ThrottlingKnown: true, CacheKnown: true,
			})
		}
	}
	require.NoError(b, db.SaveSizes(ctx, sizes))
	require.NoError(b, db.SaveUsage(ctx, usage))
	took := map[string]time.Duration{}
	for i := 0; b.Loop(); i++ {
		service, began := fmt.Sprint("a/", i%services), time.Now()
		endStep := func(name string, err error) {
			require.NoError(b, err)
			took[name], began = took[name]+time.Since(began), time.Now()
		}
		db.Prefetch(ctx, service)
		endStep("kill", db.SaveSamples(ctx, []model.Sample{{Service: service, Metric: model.MetricMemoryKill, Time: began, Value: 1 << 30}}))
		_, err := db.Histories(ctx, []string{service}, time.Now())
		endStep("history", err)
		endStep("afterwards", clickhouse.RescuesFirst(ctx, func(ctx context.Context) error {
			endStep("answer", db.SaveRecommendations(ctx, []model.Change{{Recommendation: rescueOf(service, true)}}))
			return nil
		}))
	}
	for name, sum := range took {
		b.ReportMetric(1000*sum.Seconds()/float64(b.N), name+"-ms")
	}
}
