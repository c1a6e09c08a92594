package worker_test

import (
	"context"
	"log/slog"
	"testing"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/stretchr/testify/require"

	"github.com/tidemark-project/tidemark/internal/model"
	"github.com/tidemark-project/tidemark/internal/testenv/synctest"
	tidemarkv1 "github.com/tidemark-project/tidemark/proto/tidemark/v1"
	"github.com/tidemark-project/tidemark/recommender"
	"github.com/tidemark-project/tidemark/recommender/policy"
	"github.com/tidemark-project/tidemark/recommender/size"
	"github.com/tidemark-project/tidemark/server/internal/memtables"
	"github.com/tidemark-project/tidemark/server/internal/queue"
	"github.com/tidemark-project/tidemark/server/internal/state"
	"github.com/tidemark-project/tidemark/server/internal/worker"
)

// A signal, the usage before it and the new size arrive on three paths, so in any order.
func TestOneShortageGivesOneRaise(t *testing.T) {
	const service, limit = "shop/db", 8 << 30
	signals := map[string]func(*model.History, time.Time){
		"kill": func(h *model.History, at time.Time) {
			h.Signals = []recommender.Signal{{Time: at, Kill: true, MemoryBytes: limit}}
		},
		"refusal": func(h *model.History, at time.Time) { h.Signals = []recommender.Signal{{Time: at, MemoryBytes: limit}} },
		"near the limit": func(h *model.History, at time.Time) {
			h.NearLimit = []recommender.Signal{{Time: at, MemoryBytes: limit}}
		},
	}
	orders := map[string][]string{
		"late size":        {"signal", "usage", "size"},
		"late usage":       {"signal", "size", "usage"},
		"late signal":      {"usage", "signal", "size"},
		"very late signal": {"usage", "size", "signal"},
	}
	for kind, addSignal := range signals {
		for name, order := range orders {
			t.Run(kind+", "+name, func(t *testing.T) {
				synctest.Test(t, func(t *testing.T) {
					tables, arrived, at := memtables.New(), map[string]bool{}, time.Now()
					resize := func(memory int64) {
						require.NoError(t, tables.SaveSizes(t.Context(), []model.Service{{
							Name: service, Size: size.Size{CPUMillis: 1200, MemoryBytes: memory, Replicas: 1}, Limits: size.Limits{Known: true, MemoryBytes: memory},
						}}))
					}
					resize(limit)
					tables.SetUsage(service, 1000, 13<<29)
					read := func(ctx context.Context, services []string, now time.Time) (map[string]*model.History, error) {
						histories, err := tables.Histories(ctx, services, now)
						h := histories[service]
						if arrived["signal"] {
							addSignal(h, at)
						}
						if arrived["usage"] {
							h.Usage[len(h.Usage)-1].MemoryBytes = limit
						}
						return histories, err
					}
					w := worker.Worker{
						Queue: queue.New(queue.DefaultRetries), State: state.New(tables.SaveRecommendations), Read: read, Policies: policy.Default,
						Brake:   worker.NewBrake(0.05, map[string]time.Time{}),
						Metrics: worker.NewMetrics(prometheus.NewRegistry()), Log: slog.New(slog.DiscardHandler),
					}
					defer w.Queue.ShutDown()
					w.State.Add([]model.Service{{Name: service}})
					go w.Run(t.Context())

					var first *tidemarkv1.Recommendation
					for _, event := range order {
						arrived[event] = true
						if event == "size" {
							resize(first.GetTarget().GetMemoryBytes())
						}
						_, _, err := w.Queue.Enqueue(service, queue.Manual)
						require.NoError(t, err)
						time.Sleep(10 * time.Second)
						r, err := w.State.Get(service)
						require.NoError(t, err)
						if first == nil {
							first = r
						}
						require.Greater(t, r.GetTarget().GetMemoryBytes(), int64(limit))
						require.Equal(t, first.GetTarget().GetMemoryBytes(), r.GetTarget().GetMemoryBytes(), "after the %s", event)
						if order[0] == "signal" && !arrived["size"] {
							require.Equal(t, model.Adjustment(first, size.Memory).GetCause(), model.Adjustment(r, size.Memory).GetCause())
						}
					}
				})
			})
		}
	}
}
