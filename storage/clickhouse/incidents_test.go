package clickhouse_test

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/tidemark-project/tidemark/internal/model"
	"github.com/tidemark-project/tidemark/internal/testenv"
	"github.com/tidemark-project/tidemark/recommender"
	"github.com/tidemark-project/tidemark/recommender/size"
	"github.com/tidemark-project/tidemark/storage/clickhouse"
)

func (t *tables) historyAt(tb testing.TB, service string, now time.Time) *model.History {
	tb.Helper()
	histories, err := t.Histories(tb.Context(), []string{service}, now)
	require.NoError(tb, err)
	return histories[service]
}

func TestConstantShortageOfCPUIsReadBrieflyAndIsNoRefusal(t *testing.T) {
	db, now := newTables(t), time.Now().Truncate(time.Minute)
	var samples []model.Sample
	add := func(age time.Duration, millis int64) recommender.Incident {
		samples = append(samples, model.Sample{Service: "a/b", Metric: model.MetricCPUNearLimit, Time: now.Add(-age), Value: float64(millis) / 1000})
		return recommender.Incident{Kind: recommender.IncidentNearCPULimit, Time: now.Add(-age), CPUMillis: millis}
	}
	for i := range 20 * 144 {
		add(time.Duration(i+1)*10*time.Minute, 140)
	}
	add(50*time.Second, 141)
	exact := []recommender.Incident{add(20*time.Hour+time.Second, 2007), add(115*time.Minute, 139), add(30*time.Second, 149), add(10*time.Second, 142)}
	add(time.Second, 1e12) // in the wrong unit
	require.NoError(t, db.SaveSamples(t.Context(), samples))

	h := db.historyAt(t, "a/b", now)
	require.Subset(t, h.Incidents, exact)
	require.Equal(t, exact[3], h.Incidents[len(h.Incidents)-1])
	require.Less(t, len(h.Incidents), 80)
	require.False(t, h.Incidents[0].Time.Before(now.Add(-recommender.Window)))
	require.Empty(t, h.Signals)
	require.Zero(t, h.SignalArrival)
	signals, _, err := db.SignalsOf(t.Context(), "a/b", now.Add(-15*time.Second), now)
	require.NoError(t, err)
	require.Len(t, signals, 1)
	require.EqualValues(t, 142, signals[0].CPUMillis)
	require.Zero(t, signals[0].MemoryBytes)

	require.NoError(t, db.sql.Exec(t.Context(), "RENAME TABLE service_recommendation_adjustments TO away"))
	h = db.historyAt(t, "a/b", now)
	model.AddFacts(h)
	require.True(t, h.Pods.SlowCPUResize, "temporary CPU could not be told from a person's raise")

	require.NoError(t, db.SaveDiscard(t.Context(), []string{"a/b"}, clickhouse.Discard{Start: now.Add(-recommender.Window), End: now}))
	require.Empty(t, db.historyAt(t, "a/b", now).Incidents)
}

func TestOwnersSizeOutlastsTheOtherSizes(t *testing.T) {
	testenv.Slow(t)
	db, now := newTables(t), time.Now().Truncate(time.Second)
	var rows []model.Service
	add := func(service string, hours int, millis int64, origin recommender.Origin) recommender.Change {
		c := recommender.Change{Time: now.Add(-time.Duration(hours) * time.Hour), Size: gib(millis, 1, 1), Limits: size.Limits{Known: true, CPUMillis: millis}, Origin: origin}
		rows = append(rows, model.Service{Name: service, Time: c.Time, Size: c.Size, Limits: c.Limits, Origin: origin})
		return c
	}
	want := map[string]recommender.Change{
		"a/complete": {}, "a/first": add("a/first", 9000, 4000, ""), "a/owner": add("a/owner", 7000, 3000, recommender.OriginOwner),
		"a/restless": add("a/restless", 50, 2000, recommender.OriginOwner),
	}
	add("a/first", 6000, 900, "")
	add("a/owner", 6000, 900, "")
	add("a/owner", 9000, 8000, recommender.OriginOwner)
	for i := range 10_000 {
		rows = append(rows, model.Service{Name: "a/restless", Time: now.Add(-time.Duration(i+1) * time.Second), Size: gib(500, 1, int64(1+i%2))})
	}
	for service := range want {
		add(service, 5000, 500, "")
	}
	require.NoError(t, db.SaveSizes(t.Context(), rows))
	for service, original := range want {
		h := db.historyAt(t, service, now)
		h.Original.TargetsKnown = false // It says nothing about a size without the one before.
		require.Equal(t, original, h.Original, service)
		require.Len(t, h.Changes, max(1, map[string]int{"a/restless": 10_000}[service]), service)
	}
}
