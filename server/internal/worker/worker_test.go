package worker_test

import (
	"context"
	"log/slog"
	"testing"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/stretchr/testify/require"

	"github.com/tidemark-project/tidemark/internal/model"
	"github.com/tidemark-project/tidemark/internal/testenv/clickhousetest"
	"github.com/tidemark-project/tidemark/internal/testenv/synctest"
	"github.com/tidemark-project/tidemark/recommender/policy"
	"github.com/tidemark-project/tidemark/recommender/size"
	"github.com/tidemark-project/tidemark/server/internal/memtables"
	"github.com/tidemark-project/tidemark/server/internal/queue"
	"github.com/tidemark-project/tidemark/server/internal/state"
	"github.com/tidemark-project/tidemark/server/internal/worker"
	"github.com/tidemark-project/tidemark/storage/clickhouse"
)

func TestMain(m *testing.M) { clickhousetest.Main(m) }

// A size may date from long ago, and usage comes a minute later or never.
func TestServiceIsKnownWhileAnythingIsHeardOfIt(t *testing.T) {
	db := clickhousetest.Migrated(t).Connect(t)
	monthAgo := time.Now().AddDate(0, -1, 0)
	for _, name := range []string{"a/new", "a/killed", "a/silent"} {
		require.NoError(t, db.SaveSizes(t.Context(), []model.Service{{Name: name, Size: size.Size{Replicas: 1}, Time: monthAgo}}))
	}
	kill := model.Sample{Service: "a/killed", Metric: model.MetricMemoryKill, Time: time.Now(), Value: 1}
	require.NoError(t, db.SaveSamples(t.Context(), []model.Sample{kill}))
	w := worker.Worker{State: state.New(db.SaveRecommendations), Read: db.Histories}
	require.NoError(t, w.Find(t.Context(), "a/new"))
	require.NoError(t, db.SaveSizes(t.Context(), []model.Service{{Name: "a/forgot-replicas", Size: size.Size{CPUMillis: 1000}}}))
	require.ErrorContains(t, w.Find(t.Context(), "a/forgot-replicas"), "has no replicas")
	kill.Service = "a/forgot-size"
	require.NoError(t, db.SaveSamples(t.Context(), []model.Sample{kill}))
	require.ErrorContains(t, w.Find(t.Context(), kill.Service), "has samples, but no size")

	w.Read = func(ctx context.Context, services []string, now time.Time) (map[string]*model.History, error) {
		histories, err := db.Histories(ctx, services, now)
		for _, h := range histories {
			h.SizeArrival = monthAgo
		}
		return histories, err
	}
	require.NoError(t, w.Find(t.Context(), "a/killed"))
	require.ErrorIs(t, w.Find(t.Context(), "a/silent"), state.ErrNotFound)
}

// A full disk can be read, and a user without rights may read some tables.
func TestOutageEndsWhenWhatFailedSucceeds(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := worker.Worker{Log: slog.New(slog.DiscardHandler)}
		writes, done := make(chan error), make(chan error)
		go func() { done <- w.RetryOutages(t.Context(), func() error { return <-writes }) }()
		writes <- clickhouse.ErrUnavailable
		synctest.Wait()

		require.NoError(t, w.RetryOutages(t.Context(), func() error { return nil }), "reading goes on")
		require.ErrorIs(t, w.Outage(), clickhouse.ErrUnavailable)

		writes <- nil
		require.NoError(t, <-done)
		require.NoError(t, w.Outage())
	})
}

func TestAnswersAfterAnOutageAreFresh(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		services := []string{"a/0", "a/1", "a/2", "a/3", "a/4", "a/5", "a/6", "a/7", "a/8", "a/9"} // as many as the brake lets pass
		before, end := size.Size{CPUMillis: 4000, MemoryBytes: 8 << 30, Replicas: 1}, time.Now().Add(time.Minute)
		tables := memtables.New()
		save := func(ctx context.Context, changes []model.Change) error {
			if time.Now().Before(end) {
				return clickhouse.ErrUnavailable
			}
			return tables.SaveRecommendations(ctx, changes)
		}
		w := worker.Worker{
			Queue: queue.New(queue.DefaultRetries), State: state.New(save), Read: tables.Histories, Policies: policy.Default,
			Brake:   worker.NewBrake(0.05, map[string]time.Time{}),
			Metrics: worker.NewMetrics(prometheus.NewRegistry()), Log: slog.New(slog.DiscardHandler),
		}
		defer w.Queue.ShutDown()
		for _, service := range services {
			tables.SetSize(service, before, nil)
			tables.SetUsage(service, 500, 1<<30)
			w.State.Add([]model.Service{{Name: service, Size: before}})
			_, _, err := w.Queue.Enqueue(service, queue.Manual)
			require.NoError(t, err)
		}
		go w.Run(t.Context())
		time.Sleep(30 * time.Second)
		for _, service := range services {
			tables.Kill(service)
		}
		time.Sleep(2 * time.Minute)
		for _, service := range services {
			r, err := w.State.Get(service)
			require.NoError(t, err)
			require.Greater(t, r.GetTarget().GetMemoryBytes(), before.MemoryBytes)
			require.Less(t, r.GetTarget().GetCpuMillis(), r.GetCurrent().GetCpuMillis(), "failed attempts use up no turns of the brake: %v", r)
		}
	})
}
