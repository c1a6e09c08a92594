package main

import (
	"context"
	"errors"
	"fmt"
	"log"
	"sync"
	"sync/atomic"
	"time"

	"github.com/tidemark-project/tidemark/clients/tidemark"
	"github.com/tidemark-project/tidemark/internal/demo/fleet"
	tidemarkv1 "github.com/tidemark-project/tidemark/proto/tidemark/v1"
	"github.com/tidemark-project/tidemark/recommender/size"
)

const (
	memoryBytes    = 8 << 30
	resizedService = "resized/a"
)

func serviceName(i int) string { return fmt.Sprintf("prod/%d", i) }

// crowd is everybody who uses the servers: callers, watchers, and the services themselves. No source sweeps or polls for signals,
// as that would cover for what a server has lost.
type crowd struct {
	site     *site
	client   *tidemark.Client
	fleet    *fleet.Fleet
	watchers []*watcher
	failures atomic.Int64          // of calls
	failure  atomic.Pointer[error] // the latest
	ledger   ledger

	// The numbers of the next calls. They go on from one fault to the next.
	requests, samples, sizes, kills, pins atomic.Int64

	mu      sync.Mutex
	lowered error
}

// newCrowd makes services that have what they need, so that none has to be lowered, and starts the watchers.
func newCrowd(ctx context.Context, s *site) (*crowd, error) {
	client, err := s.client()
	if err != nil {
		return nil, err
	}
	made := make([]fleet.Service, services)
	for i := range made {
		made[i] = fleet.Service{
			Name: serviceName(i), Size: size.Size{CPUMillis: 4000, MemoryBytes: memoryBytes, Replicas: 2},
			Demand: func(int, time.Time) fleet.Use { return fleet.Use{CPUCores: 3.4, MemoryBytes: 7.2 * (1 << 30)} },
		}
	}
	c := &crowd{site: s, client: client, fleet: fleet.New(made)}
	c.ledger.requests = map[string]time.Time{}
	if _, err := c.fleet.SaveHistory(ctx, s.tables, time.Now()); err != nil {
		return nil, err
	}
	for range watchers {
		w := &watcher{revisions: map[string]int64{}}
		c.watchers = append(c.watchers, w)
		go c.watch(ctx, w)
	}
	go c.scrape(ctx)
	return c, nil
}

// startCalls starts the callers. Stop ends their calls, and waits for them.
func (c *crowd) startCalls(ctx context.Context) (stop func()) {
	calling, cancel := context.WithCancel(ctx)
	var callers sync.WaitGroup
	callers.Go(func() { every(calling, 50*time.Millisecond, func(ctx context.Context) { c.ask(ctx, c.client) }) })
	callers.Go(func() { every(calling, 100*time.Millisecond, c.sendSample) })
	callers.Go(func() { every(calling, 500*time.Millisecond, c.sendSize) })
	callers.Go(func() { every(calling, 3*time.Second, func(ctx context.Context) { c.sendKill(ctx, c.client) }) })
	callers.Go(func() { every(calling, 3*time.Second, c.sendPin) })
	return func() {
		cancel()
		callers.Wait()
	}
}

// scrape writes what services use, every 10 s.
func (c *crowd) scrape(ctx context.Context) {
	for ctx.Err() == nil {
		_ = c.fleet.Scrape(ctx, c.site.tables, time.Now(), c.fleet.All()...) // fails while the engine is away
		time.Sleep(10 * time.Second)
	}
}

// watcher is what one watcher knows.
type watcher struct {
	mu        sync.Mutex
	revisions map[string]int64
}

func (c *crowd) watch(ctx context.Context, w *watcher) {
	client, err := c.site.client()
	if err != nil {
		log.Print(err)
		return
	}
	defer client.Close()
	for event, err := range client.Watch(ctx, nil) {
		if err != nil {
			return
		}
		w.mu.Lock()
		if r := event.Recommendation; r != nil {
			w.revisions[r.GetService()] = r.GetRevision()
			c.noteLowered(r)
		} else if event.Removed != "" {
			delete(w.revisions, event.Removed)
		}
		w.mu.Unlock()
	}
}

func (c *crowd) noteLowered(r *tidemarkv1.Recommendation) {
	current, target := r.GetCurrent(), r.GetTarget()
	if target.GetCpuMillis() < current.GetCpuMillis() || target.GetMemoryBytes() < current.GetMemoryBytes() {
		c.mu.Lock()
		defer c.mu.Unlock()
		c.lowered = fmt.Errorf("%s was lowered from %v to %v: %v", r.GetService(), current, target, r.GetReasons())
	}
}

// check compares what everybody knows. No calls may be under way.
func (c *crowd) check(ctx context.Context) error {
	truth, latest := map[string]int64{}, map[string]*tidemarkv1.Recommendation{}
	for r, err := range c.client.Recommendations(ctx, nil) {
		if err != nil {
			return err
		}
		truth[r.GetService()], latest[r.GetService()] = r.GetRevision(), r
	}
	problems := []error{c.ledger.check(ctx, latest)}
	if len(truth) != services+1 {
		problems = append(problems, fmt.Errorf("%d services are listed, and there are %d", len(truth), services+1))
	}
	for i, w := range c.watchers {
		w.mu.Lock()
		if err := difference(truth, w.revisions); err != nil {
			problems = append(problems, fmt.Errorf("watcher %d: %w", i, err))
		}
		w.mu.Unlock()
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	return errors.Join(append(problems, c.lowered)...)
}
