package ingest_test

import (
	"context"
	"fmt"
	"log/slog"
	"slices"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
	"golang.org/x/sync/errgroup"
	"google.golang.org/grpc/test/bufconn"

	"github.com/tidemark-project/tidemark/internal/model"
	"github.com/tidemark-project/tidemark/internal/testenv"
	"github.com/tidemark-project/tidemark/internal/testenv/synctest"
	tidemarkv1 "github.com/tidemark-project/tidemark/proto/tidemark/v1"
	"github.com/tidemark-project/tidemark/recommender"
	"github.com/tidemark-project/tidemark/recommender/size"
	"github.com/tidemark-project/tidemark/server"
	"github.com/tidemark-project/tidemark/server/internal/ingest"
	"github.com/tidemark-project/tidemark/server/servertest"
)

// sizeTables are tables in memory that take sizes, so that a test can measure waits on a fake clock.
type sizeTables struct {
	*servertest.Tables
	unusedTables
}

type unusedTables struct{ ingest.Tables }

func (sizeTables) CheckVersion(context.Context) error { return nil }

func (sizeTables) Components(context.Context) ([]*tidemarkv1.Component, error) { return nil, nil }

func (sizeTables) SizesSince(context.Context, []string, time.Time) (map[string][]recommender.Change, error) {
	return map[string][]recommender.Change{}, nil
}

func (t sizeTables) NewestSizes(ctx context.Context, names []string) (map[string]model.Service, error) {
	services, err := t.Services(ctx, time.Time{})
	newest := map[string]model.Service{}
	for _, service := range services {
		if slices.Contains(names, service.Name) {
			newest[service.Name] = service
		}
	}
	return newest, err
}

func TestBusyServerLetsOnlyRoutineSizesWait(t *testing.T) {
	for name, test := range map[string]struct {
		urgent   bool
		timeout  time.Duration
		wantWait time.Duration
	}{
		"routine":                      {timeout: 30 * time.Second, wantWait: 6 * time.Second},
		"urgent":                       {urgent: true, timeout: 30 * time.Second},
		"urgent, with a far deadline":  {urgent: true, timeout: time.Hour},
		"the deadline of source 0.5.0": {timeout: 8 * time.Second},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				client, applied := startWithScaleDowns(t, 6)
				for _, a := range applied[1:] { // They use up what a quiet server stores without a wait.
					_, err := client.WriteSizes(t.Context(), &tidemarkv1.WriteSizesRequest{Allocations: []*tidemarkv1.Allocation{a}})
					require.NoError(t, err)
				}

				ctx, cancel := context.WithTimeout(t.Context(), test.timeout)
				defer cancel()
				begin := time.Now()
				_, err := client.WriteSizes(ctx, &tidemarkv1.WriteSizesRequest{Allocations: applied[:1], Urgent: test.urgent})
				require.NoError(t, err)
				require.Equal(t, test.wantWait, time.Since(begin).Round(time.Second))
			})
		})
	}
}

// startWithScaleDowns runs a server that offers a scale-down to each of some services, and returns the sizes that confirm those.
func startWithScaleDowns(t *testing.T, count int) (client tidemarkv1.IngestServiceClient, applied []*tidemarkv1.Allocation) {
	t.Helper()
	tables := sizeTables{Tables: servertest.NewTables()}
	var services []model.Service
	for i := range count {
		services = append(services, model.Service{
			Name: fmt.Sprint("prod/db-", i), Source: "source eu", Size: size.Size{CPUMillis: 2000, MemoryBytes: 4096 * mib, Replicas: 1},
		})
	}
	require.NoError(t, tables.SaveSizes(t.Context(), services))
	for _, service := range services {
		tables.SetUsage(service.Name, 500, 1024*mib)
	}
	s, err := server.New(server.Config{Listen: "localhost:0", Listener: bufconn.Listen(1 << 20)}, tables, slog.New(slog.DiscardHandler))
	require.NoError(t, err)
	var running errgroup.Group
	running.Go(func() error { return s.Run(t.Context()) })
	t.Cleanup(func() { require.NoError(t, running.Wait()) })
	conn, err := s.DialLocal()
	require.NoError(t, err)
	t.Cleanup(func() { require.NoError(t, conn.Close()) })
	time.Sleep(time.Minute) // for the server's start

	for _, service := range services {
		response, err := tidemarkv1.NewRecommendationServiceClient(conn).Evaluate(t.Context(), &tidemarkv1.EvaluateRequest{Service: service.Name})
		require.NoError(t, err)
		r := response.GetRecommendation()
		require.True(t, model.ScalesDown(r), r)
		applied = append(applied, &tidemarkv1.Allocation{Service: service.Name, Source: service.Source, Size: r.GetTarget()})
	}
	return tidemarkv1.NewIngestServiceClient(conn), applied
}

func TestKillJustAfterAScaleDownIsAnsweredWithTheSizeThatWaits(t *testing.T) {
	testenv.Slow(t)
	s := start(t)
	var applied []*tidemarkv1.Allocation
	for i := range 8 {
		service := fmt.Sprint("prod/db-", i)
		s.addIdle(service)
		r := s.evaluate(service)
		require.True(t, model.ScalesDown(r), r)
		s.write(&tidemarkv1.Allocation{Service: service, Source: "source eu", Size: r.GetCurrent(), Limits: r.GetCurrentLimits()})
		applied = append(applied, &tidemarkv1.Allocation{Service: service, Source: "source eu", Size: r.GetTarget(), Limits: r.GetTargetLimits()})
	}
	for _, a := range applied {
		stored := make(chan error, 1)
		go func() {
			_, err := s.Client.WriteSizes(t.Context(), &tidemarkv1.WriteSizesRequest{Allocations: []*tidemarkv1.Allocation{a}})
			stored <- err
		}()
		select {
		case err := <-stored: // The first few do not wait.
			require.NoError(t, err)
			continue
		case <-time.After(2 * time.Second):
		}
		limit := a.GetLimits().GetMemoryBytes()
		require.Empty(t, s.send(&tidemarkv1.Sample{Service: a.GetService(), Metric: model.MetricMemoryKill, Value: float64(limit)}))
		r := s.evaluate(a.GetService())
		require.Equal(t, limit, r.GetCurrentLimits().GetMemoryBytes())
		require.Equal(t, int64(4096*mib), r.GetTargetLimits().GetMemoryBytes(), "the scale-down is undone: %v", r)
		require.NoError(t, <-stored)
		return
	}
	t.Fatal("no size has waited for others")
}

func TestRaiseByHandWithdrawsAScaleDownWithoutWaitingForABatch(t *testing.T) {
	s := start(t)
	s.addIdle("prod/db")
	require.True(t, model.ScalesDown(s.evaluate("prod/db")))
	s.write(&tidemarkv1.Allocation{Service: "prod/db", Size: &tidemarkv1.Size{CpuMillis: 2000, MemoryBytes: 9216 * mib, Replicas: 1}})
	require.EventuallyWithT(t, func(c *assert.CollectT) {
		response, err := s.Client.GetRecommendation(t.Context(), &tidemarkv1.GetRecommendationRequest{Service: "prod/db"})
		require.NoError(c, err)
		require.Equal(c, int64(9216*mib), response.GetRecommendation().GetTarget().GetMemoryBytes())
		require.Contains(c, response.GetRecommendation().GetTriggers(), tidemarkv1.Trigger_TRIGGER_MANUAL)
	}, patience, tick)
}
