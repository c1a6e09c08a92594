package server_test

import (
	"context"
	"fmt"
	"log/slog"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"golang.org/x/sync/errgroup"
	"google.golang.org/grpc/test/bufconn"

	"github.com/tidemark-project/tidemark/internal/model"
	"github.com/tidemark-project/tidemark/internal/testenv/synctest"
	tidemarkv1 "github.com/tidemark-project/tidemark/proto/tidemark/v1"
	"github.com/tidemark-project/tidemark/recommender/size"
	"github.com/tidemark-project/tidemark/server"
	"github.com/tidemark-project/tidemark/server/servertest"
	"github.com/tidemark-project/tidemark/storage/clickhouse"
)

type damagedTables struct {
	*servertest.Tables
	damage atomic.Value
}

func (t *damagedTables) Damage(context.Context) ([]clickhouse.Damage, error) {
	damage, _ := t.damage.Load().([]clickhouse.Damage)
	return damage, nil
}

func TestLostSizesHoldScaleDownsUntilSourcesCouldRepeatThem(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		tables := &damagedTables{Tables: servertest.NewTables()}
		tables.SetSize("prod/orders", size.Size{CPUMillis: 4000, MemoryBytes: 8 << 30, Replicas: 2}, nil)
		tables.SetUsage("prod/orders", 2000, 4<<30)
		s, err := server.New(server.Config{Listen: "localhost:0", Listener: bufconn.Listen(1 << 20)}, tables, slog.New(slog.DiscardHandler))
		require.NoError(t, err)
		ctx, stop := context.WithCancel(t.Context())
		var running errgroup.Group
		running.Go(func() error { return s.Run(ctx) })
		defer func() {
			stop()
			require.NoError(t, running.Wait())
		}()
		conn, err := s.DialLocal()
		require.NoError(t, err)
		defer conn.Close()
		client, admin := tidemarkv1.NewRecommendationServiceClient(conn), tidemarkv1.NewQueueServiceClient(conn)

		samples := clickhouse.Damage{Table: "prometheus_metrics", Parts: 2}
		sizes := clickhouse.Damage{Table: "service_allocations", Parts: 1}
		signals := clickhouse.Damage{Table: "recommendation_signals", Parts: 1}
		for _, step := range []struct {
			name       string
			damage     []clickhouse.Damage
			wait       time.Duration
			scalesDown bool
		}{
			{"lost samples hold nothing", []clickhouse.Damage{samples}, time.Minute, true},
			{"lost sizes withdraw a scale-down", []clickhouse.Damage{samples, sizes}, 15 * time.Second, false},
			{"sources may still be silent", []clickhouse.Damage{samples, sizes}, model.MaxSilence - 20*time.Second, false},
			{"the hold ends although the parts are there", []clickhouse.Damage{samples, sizes}, time.Minute, true},
			{"a new loss holds again", []clickhouse.Damage{sizes, signals}, 15 * time.Second, false},
			{"deleting the parts clears only the status", nil, 15 * time.Second, false},
			{"all is over", nil, model.MaxSilence, true},
		} {
			tables.damage.Store(step.damage)
			time.Sleep(step.wait)
			response, err := client.GetRecommendation(ctx, &tidemarkv1.GetRecommendationRequest{Service: "prod/orders"})
			require.NoError(t, err)
			require.Equal(t, step.scalesDown, model.ScalesDown(response.GetRecommendation()), step.name)
			status, err := admin.GetStatus(ctx, &tidemarkv1.GetStatusRequest{})
			require.NoError(t, err)
			var want []string
			for _, damage := range step.damage {
				want = append(want, fmt.Sprint(damage))
			}
			require.ElementsMatch(t, want, status.GetProblems(), step.name)
		}
	})
}
