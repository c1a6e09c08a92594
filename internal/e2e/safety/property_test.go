package safety

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"maps"
	"math/rand/v2"
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/tidemark-project/tidemark/internal/model"
	"github.com/tidemark-project/tidemark/internal/testenv/synctest"
	tidemarkv1 "github.com/tidemark-project/tidemark/proto/tidemark/v1"
	"github.com/tidemark-project/tidemark/recommender/size"
	"github.com/tidemark-project/tidemark/server/servertest"
	"github.com/tidemark-project/tidemark/storage/clickhouse"
)

var seeds = flag.Uint64("seeds", 4, "how many sequences of faults to try")

// platform has the real sizes of the services, and checks the promises at each change.
type platform struct {
	t *testing.T

	mu         sync.Mutex
	random     *rand.Rand
	sizes      map[string]size.Size
	unreported map[string]size.Size
	lost       map[string]time.Time // when each service last lost something
	heldFrom   time.Time            // zero without a hold
	flaky      bool
}

func (p *platform) locked(change func()) {
	p.mu.Lock()
	defer p.mu.Unlock()
	change()
}

func (p *platform) apply(r *tidemarkv1.Recommendation) error {
	p.mu.Lock()
	defer p.mu.Unlock()
	service := r.GetService()
	if p.sizes[service] == target(r) {
		return nil
	}
	var outcome error
	if p.flaky {
		switch p.random.IntN(6) {
		case 0:
			return errRefused
		case 1:
			return errors.New("unreachable")
		case 2:
			return deferred("busy")
		case 3:
			outcome = errors.New("timeout") // but it worked
		}
	}
	assert.False(p.t, !p.heldFrom.IsZero() && time.Now().After(p.heldFrom), "%s changed under a hold at %s", service, clock())
	if p.sizes[service].Exceeds(target(r)) {
		p.lost[service] = time.Now()
		recent := maps.Clone(p.lost)
		maps.DeleteFunc(recent, func(_ string, at time.Time) bool { return time.Since(at) >= time.Hour })
		assert.LessOrEqual(p.t, len(recent), places, "scaled down in the hour before %s: %v", clock(), recent)
	}
	p.sizes[service], p.unreported[service] = target(r), target(r)
	return outcome
}

// report does what a source does: it stores new sizes as soon as ClickHouse takes them.
func (p *platform) report(ctx context.Context, tables *servertest.Tables) {
	p.mu.Lock()
	defer p.mu.Unlock()
	for service, has := range p.unreported {
		if tables.SaveSizes(ctx, []model.Service{{Name: service, Size: has}}) == nil {
			delete(p.unreported, service)
		}
	}
}

func clock() string { return time.Now().UTC().Format(time.TimeOnly) }

func TestBrakeAndHoldSurviveRestartsOutagesAndAbsentAgents(t *testing.T) {
	for seed := range *seeds {
		t.Run(fmt.Sprint("seed ", seed), func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) { runFaults(t, seed) })
		})
	}
}

func runFaults(t *testing.T, seed uint64) {
	const fleet = 80
	tables, random := idleFleet(t, fleet), rand.New(rand.NewPCG(seed, 1))
	p := &platform{
		t: t, random: rand.New(rand.NewPCG(seed, 2)), flaky: seed%2 == 1,
		sizes: map[string]size.Size{}, unreported: map[string]size.Size{}, lost: map[string]time.Time{},
	}
	sweep := &tidemarkv1.BatchEnqueueRequest{}
	for _, service := range names(fleet) {
		p.sizes[service] = large
		sweep.Requests = append(sweep.Requests, &tidemarkv1.EnqueueRequest{Service: service, Trigger: tidemarkv1.Trigger_TRIGGER_PERIODIC})
	}
	s := newSite(t, tables)
	s.startServer()
	repeat(t, time.Minute, func(ctx context.Context) { p.report(ctx, tables) })
	repeat(t, 30*time.Minute, func(ctx context.Context) { _, _ = s.BatchEnqueue(ctx, sweep) })

	release := func() {
		p.locked(func() { p.heldFrom = time.Time{} })
		s.setPolicy(running)
	}
	type event struct {
		name   string
		happen func()
	}
	repairs := []event{
		{"server restarts", s.startServer},
		{"ClickHouse is back", func() { tables.Fail(nil) }},
		{"agent starts", func() { s.startAgent([]int{0, 1, 6}[random.IntN(3)], p.apply) }},
		{"hold ends", release},
	}
	faults := []event{
		{"server stops", func() { s.stopServer() }},
		{"ClickHouse fails", func() { tables.Fail(clickhouse.ErrUnavailable) }},
		{"agent stops", func() { s.stopAgent() }},
		{"OOM kill", func() { tables.Kill(names(fleet)[random.IntN(fleet)]) }},
		{"hold", func() {
			s.setPolicy(onHold)
			delay := 2 * time.Second
			if _, err := s.ListQueueItems(t.Context(), &tidemarkv1.ListQueueItemsRequest{}); err != nil {
				delay = time.Minute // for so long, an agent without a server goes on with rescues
			}
			p.locked(func() { p.heldFrom = time.Now().Add(delay) })
		}},
	}
	pauses := []time.Duration{10 * time.Second, 10 * time.Second, time.Minute, time.Minute, 5 * time.Minute, 15 * time.Minute, time.Hour}
	for end := time.Now().Add(5 * time.Hour); time.Now().Before(end) && !t.Failed(); {
		events := [][]event{repairs, repairs, faults}[random.IntN(3)]
		next := events[random.IntN(len(events))]
		t.Log(clock(), next.name)
		next.happen()
		time.Sleep(3*time.Second + time.Duration(random.Int64N(int64(pauses[random.IntN(len(pauses))]))))
	}

	// A brake that never opens would keep the promises too.
	var before int
	p.locked(func() { before, p.flaky = len(p.lost), false })
	for _, repair := range repairs {
		repair.happen()
	}
	time.Sleep(100 * time.Minute)
	least := before + places/2
	if !slices.ContainsFunc(s.list(), func(r *tidemarkv1.Recommendation) bool { return slices.Contains(codes(r), "BRAKE") }) {
		least = min(least, fleet/2) // All have had their turn, except those that got more CPU and are in their cool-down.
	}
	p.locked(func() { require.GreaterOrEqual(t, len(p.lost), least) })
}
