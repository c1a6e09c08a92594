package ingest_test

import (
	"context"
	"fmt"
	"log/slog"
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
	"golang.org/x/sync/errgroup"
	"google.golang.org/grpc/test/bufconn"

	"github.com/tidemark-project/tidemark/internal/model"
	"github.com/tidemark-project/tidemark/internal/testenv/synctest"
	tidemarkv1 "github.com/tidemark-project/tidemark/proto/tidemark/v1"
	"github.com/tidemark-project/tidemark/recommender"
	"github.com/tidemark-project/tidemark/recommender/size"
	"github.com/tidemark-project/tidemark/server"
	"github.com/tidemark-project/tidemark/server/internal/ingest"
	"github.com/tidemark-project/tidemark/server/servertest"
	"github.com/tidemark-project/tidemark/storage"
)

// sizeTables are tables in memory that take sizes and kills, so that a test can measure waits on a fake clock.
type sizeTables struct {
	*servertest.Tables
	unusedTables

	kills *sync.Map
}

type unusedTables struct{ ingest.Tables }

func (sizeTables) CheckVersion(context.Context) error { return nil }

func (sizeTables) Components(context.Context) ([]*tidemarkv1.Component, error) { return nil, nil }

func (sizeTables) SizesSince(context.Context, []string, time.Time) (map[string][]recommender.Change, error) {
	return map[string][]recommender.Change{}, nil
}

// SaveSamples takes only OOM kills, and keeps the last of each service.
func (t sizeTables) SaveSamples(_ context.Context, samples []model.Sample) error {
	for _, sample := range samples {
		t.kills.Store(sample.Service, recommender.Signal{Time: sample.Time, Kill: true, MemoryBytes: int64(sample.Value)})
	}
	return nil
}

func (t sizeTables) Histories(ctx context.Context, services []string, now time.Time) (map[string]*storage.History, error) {
	histories, err := t.Tables.Histories(ctx, services, now)
	for service, history := range histories {
		if stored, ok := t.kills.Load(service); ok {
			kill := stored.(recommender.Signal)
			history.Signals, history.SignalArrival = []recommender.Signal{kill}, kill.Time
		}
	}
	return histories, err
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
		"routine":                     {timeout: 30 * time.Second, wantWait: 6 * time.Second},
		"urgent":                      {urgent: true, timeout: 30 * time.Second},
		"urgent, with a far deadline": {urgent: true, timeout: time.Hour},
		"a deadline of eight seconds": {timeout: 8 * time.Second},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				client, applied := startBusyServer(t)
				ctx, cancel := context.WithTimeout(t.Context(), test.timeout)
				defer cancel()
				begin := time.Now()
				_, err := client.WriteSizes(ctx, &tidemarkv1.WriteSizesRequest{Allocations: []*tidemarkv1.Allocation{applied}, Urgent: test.urgent})
				require.NoError(t, err)
				require.Equal(t, test.wantWait, time.Since(begin).Round(time.Second))
			})
		})
	}
}

// startBusyServer runs a server that has just stored as many routine sizes as it takes without a wait. One more service has a
// scale-down from 4 GiB as its target, and applied is the size that confirms it.
func startBusyServer(t *testing.T) (client serviceClients, applied *tidemarkv1.Allocation) {
	t.Helper()
	tables := sizeTables{Tables: servertest.NewTables(), kills: &sync.Map{}}
	var services []model.Service
	for i := range 6 {
		services = append(services, model.Service{
			Name: fmt.Sprint("prod/db-", i), Source: "source eu", Size: size.Size{CPUMillis: 2000, MemoryBytes: 4096 * mib, Replicas: 1},
			Limits: size.Limits{Known: true, CPUMillis: 2000, MemoryBytes: 4096 * mib},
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

	client = serviceClients{tidemarkv1.NewIngestServiceClient(conn), tidemarkv1.NewRecommendationServiceClient(conn)}
	var sizes []*tidemarkv1.Allocation
	for _, service := range services {
		r := evaluateOn(t, client, service.Name)
		require.True(t, model.ScalesDown(r), r)
		sizes = append(sizes, &tidemarkv1.Allocation{Service: service.Name, Source: service.Source, Size: r.GetTarget(), Limits: r.GetTargetLimits()})
	}
	for _, a := range sizes[1:] {
		_, err := client.WriteSizes(t.Context(), &tidemarkv1.WriteSizesRequest{Allocations: []*tidemarkv1.Allocation{a}})
		require.NoError(t, err)
	}
	return client, sizes[0]
}

func evaluateOn(t *testing.T, client serviceClients, service string) *tidemarkv1.Recommendation {
	t.Helper()
	response, err := client.Evaluate(t.Context(), &tidemarkv1.EvaluateRequest{Service: service})
	require.NoError(t, err)
	return response.GetRecommendation()
}

func TestKillJustAfterAScaleDownIsAnsweredWithTheSizeThatWaits(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		client, applied := startBusyServer(t)
		stored := make(chan error, 1)
		go func() {
			_, err := client.WriteSizes(t.Context(), &tidemarkv1.WriteSizesRequest{Allocations: []*tidemarkv1.Allocation{applied}})
			stored <- err
		}()
		time.Sleep(2 * time.Second)
		require.Empty(t, stored, "the size waits for others")

		killed, limit := time.Now(), applied.GetLimits().GetMemoryBytes()
		response, err := client.WriteSamples(t.Context(), &tidemarkv1.WriteSamplesRequest{Samples: []*tidemarkv1.Sample{
			{Service: applied.GetService(), Metric: model.MetricMemoryKill, Value: float64(limit)},
		}})
		require.NoError(t, err)
		require.Empty(t, response.GetRejections())
		require.Empty(t, response.GetWarnings())
		r := evaluateOn(t, client, applied.GetService())
		require.Equal(t, limit, r.GetCurrentLimits().GetMemoryBytes())
		require.Equal(t, int64(4096*mib), r.GetTargetLimits().GetMemoryBytes(), "the scale-down is undone: %v", r)
		require.NoError(t, <-stored)
		require.Less(t, time.Since(killed), time.Second, "neither the kill nor the size waits any longer")
	})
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

type serviceClients struct {
	tidemarkv1.IngestServiceClient
	tidemarkv1.RecommendationServiceClient
}
