package main

import (
	"context"
	"fmt"
	"log"
	"slices"
	"time"

	"golang.org/x/sync/errgroup"
	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials/insecure"

	"github.com/tidemark-project/tidemark/bench/internal/testbed"
	"github.com/tidemark-project/tidemark/clients/tidemark"
	"github.com/tidemark-project/tidemark/internal/model"
	tidemarkv1 "github.com/tidemark-project/tidemark/proto/tidemark/v1"
	"github.com/tidemark-project/tidemark/recommender/size"
)

const (
	surgeGoal = 10 * time.Second
	// Signals and sizes come in calls of callSize, so many at once.
	callSize, writers = 100, 4
)

// surgeResult has the delays from the start of a write to the watcher.
type surgeResult struct {
	Services      int     `json:"services"`
	Surges        int     `json:"surges"`
	LastAnswer    float64 `json:"last_answer_ms"`
	Kill          float64 `json:"kill_ms"`             // of the last of these services, written after all signals
	Overtaken     int     `json:"overtaken_surges"`    // that were answered after the kill
	KillWithSizes float64 `json:"kill_among_sizes_ms"` // of another one, written when half of the new sizes are
}

// measureSurge has some services of a fleet run out of CPU at once.
func measureSurge(program string, services, surges int) (r surgeResult, err error) {
	ctx, cancel := context.WithTimeout(context.Background(), 10*time.Minute)
	defer cancel()
	b, err := testbed.New(ctx, program)
	if err != nil {
		return r, err
	}
	defer b.Close()
	fleet, err := fillWithLimits(ctx, b, services)
	if err != nil {
		return r, err
	}
	client, err := tidemark.NewClient(b.Server, grpc.WithTransportCredentials(insecure.NewCredentials()))
	if err != nil {
		return r, err
	}
	defer client.Close()
	w := watch(ctx, client)
	b.Start("server", "--listen", b.Server, "--http-listen", "")
	b.Start("source", "clickhouse")
	w.await(services)
	var surging []model.Service
	for i := range surges { // Neighbours in the alphabet would be read faster.
		surging = append(surging, fleet[i*services/surges])
	}
	r = surgeResult{Services: services, Surges: surges}
	if err := r.signal(ctx, client, w, surging); err != nil {
		return r, err
	}
	err = r.resize(ctx, client, w, surging)
	return r, err
}

func fillWithLimits(ctx context.Context, b *testbed.Testbed, services int) ([]model.Service, error) {
	log.Printf("%d services: writing 8 days of history", services)
	if err := b.Fill(ctx, services); err != nil {
		return nil, err
	}
	fleet, err := b.Tables.Services(ctx, time.Time{})
	if err != nil {
		return nil, err
	}
	for i, s := range fleet {
		fleet[i].Limits, fleet[i].Time = size.Limits{Known: true, CPUMillis: s.Size.CPUMillis, MemoryBytes: s.Size.MemoryBytes}, time.Time{}
	}
	return fleet, b.Tables.SaveSizes(ctx, fleet)
}

// signal sends the signals and an OOM kill, and waits for all answers.
func (r *surgeResult) signal(ctx context.Context, client *tidemark.Client, w *watcher, surging []model.Service) error {
	begin := time.Now()
	var calls errgroup.Group
	calls.SetLimit(writers)
	for part := range slices.Chunk(surging, callSize) {
		request := &tidemarkv1.WriteSamplesRequest{}
		for _, s := range part {
			request.Samples = append(request.Samples, &tidemarkv1.Sample{Service: s.Name, Metric: model.MetricCPUThrottled, Value: float64(s.Limits.CPUMillis) / 1000})
		}
		calls.Go(func() error { _, err := client.WriteSamples(ctx, request); return err })
	}
	if err := calls.Wait(); err != nil {
		return err
	}
	if err := w.kill(ctx, client, surging[len(surging)-1].Name); err != nil {
		return err
	}
	err := w.until(func() bool { r.Overtaken = len(surging) - len(w.raised); return len(w.answered) == 1 })
	if err == nil {
		err = w.until(func() bool { r.Kill = milliseconds(w.answered[0]); return len(w.raised) == len(surging) })
	}
	r.LastAnswer = milliseconds(time.Since(begin))
	return err
}

// resize reports the raised sizes, with an OOM kill in the middle.
func (r *surgeResult) resize(ctx context.Context, client *tidemark.Client, w *watcher, surging []model.Service) error {
	var calls errgroup.Group
	calls.SetLimit(writers)
	parts := slices.Collect(slices.Chunk(surging, callSize))
	for i, part := range parts {
		request := &tidemarkv1.WriteSizesRequest{}
		w.mu.Lock()
		for _, s := range part {
			s.Size.CPUMillis, s.Limits.CPUMillis = w.raised[s.Name], w.raised[s.Name]
			request.Allocations = append(request.Allocations, model.ServiceToAPI(s))
		}
		w.mu.Unlock()
		calls.Go(func() error { _, err := client.WriteSizes(ctx, request); return err })
		if i == len(parts)/2 {
			calls.Go(func() error { return w.kill(ctx, client, surging[0].Name) })
		}
	}
	if err := calls.Wait(); err != nil {
		return err
	}
	return w.until(func() bool {
		r.KillWithSizes = milliseconds(w.answered[len(w.answered)-1])
		return len(w.answered) == 2
	})
}

func (w *watcher) kill(ctx context.Context, client *tidemark.Client, service string) error {
	w.mu.Lock()
	w.sent[service] = time.Now()
	w.mu.Unlock()
	_, err := client.WriteSamples(ctx, &tidemarkv1.WriteSamplesRequest{
		Samples: []*tidemarkv1.Sample{{Service: service, Metric: model.MetricMemoryKill, Value: testbed.MemoryBytes}},
	})
	return err
}

// until calls isDone under w.mu until it returns true, for a minute at most.
func (w *watcher) until(isDone func() bool) error {
	for begin := time.Now(); ; time.Sleep(time.Millisecond) {
		w.mu.Lock()
		done, surges, kills := isDone(), len(w.raised), len(w.answered)
		w.mu.Unlock()
		if done {
			return nil
		}
		if time.Since(begin) > time.Minute {
			return fmt.Errorf("only %d surges and %d OOM kills were answered within a minute", surges, kills)
		}
	}
}
