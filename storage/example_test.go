package storage_test

import (
	"context"
	"errors"
	"fmt"
	"log"
	"log/slog"
	"sync"
	"time"

	"github.com/tidemark-project/tidemark/clients/tidemark"
	tidemarkv1 "github.com/tidemark-project/tidemark/proto/tidemark/v1"
	"github.com/tidemark-project/tidemark/recommender"
	"github.com/tidemark-project/tidemark/recommender/size"
	"github.com/tidemark-project/tidemark/server"
	"github.com/tidemark-project/tidemark/storage"
)

// incident implements server.Tables for one service and its OOM kill.
type incident struct {
	service storage.Service
	kill    recommender.Signal
}

func (i incident) Services(_ context.Context, since time.Time) ([]storage.Service, error) {
	if !i.service.Time.After(since) {
		return nil, nil
	}
	return []storage.Service{i.service}, nil
}

func (i incident) Histories(_ context.Context, _ []string, now time.Time) (map[string]*storage.History, error) {
	history := &storage.History{
		History:     recommender.History{Now: now, Signals: []recommender.Signal{i.kill}},
		SizeArrival: i.service.Time, SignalArrival: i.kill.Time,
	}
	history.AddChange(recommender.Change{Time: i.service.Time, Size: i.service.Size})
	return map[string]*storage.History{i.service.Name: history}, nil
}

// The two methods above are enough for a recommendation. The others add agents, restarts, savings and schedules.

func (incident) SaveSizes(context.Context, []storage.Service) error { return errors.ErrUnsupported }
func (incident) SaveRuns(context.Context, []*tidemarkv1.Run) error  { return errors.ErrUnsupported }

func (incident) SaveRecommendations(context.Context, []storage.Change) error { return nil }
func (incident) Recommendations(context.Context, func(storage.Record)) error { return nil }

func (incident) Health(context.Context) (storage.Health, error) { return storage.Health{}, nil }

func (incident) Signals(context.Context, time.Duration) ([]storage.Arrival, error) { return nil, nil }

func (incident) Runs(context.Context, []string, int) ([]*tidemarkv1.Run, error) { return nil, nil }

func (incident) LoweredSince(context.Context, time.Time) (map[string]time.Time, error) {
	return nil, nil
}

func (incident) Peaks(context.Context, []string, time.Time) (map[string]size.Size, error) {
	return nil, nil
}

func (incident) PastRecommendations(context.Context, []string, time.Time) (map[string][]storage.Past, error) {
	return nil, nil
}

// The server runs on any implementation of server.Tables.
func Example_ownTables() {
	tables := incident{
		service: storage.Service{
			Name: "prod/orders", Time: time.Now().Add(-time.Hour),
			Size: size.Size{CPUMillis: 500, MemoryBytes: 1 << 30, Replicas: 1},
		},
		kill: recommender.Signal{Time: time.Now(), Kill: true, MemoryBytes: 1 << 30},
	}
	s, err := server.New(server.Config{Listen: "localhost:0"}, tables, slog.New(slog.DiscardHandler))
	if err != nil {
		log.Fatal(err)
	}
	var running sync.WaitGroup
	defer running.Wait()
	ctx, cancel := context.WithCancel(context.Background())
	defer cancel()
	running.Go(func() {
		if err := s.Run(ctx); err != nil {
			log.Fatal(err)
		}
	})

	conn, err := s.DialLocal()
	if err != nil {
		log.Fatal(err)
	}
	defer conn.Close()
	for event, err := range tidemark.FromConn(conn).Watch(ctx, nil) {
		if err != nil {
			log.Fatal(err)
		}
		if r := event.Recommendation; r != nil {
			fmt.Println(r.GetService(), "needs", r.GetTarget().GetMemoryBytes()>>20, "MiB")
			break
		}
	}
	// Output: prod/orders needs 1280 MiB
}
