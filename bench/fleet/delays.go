package main

import (
	"context"
	"fmt"
	"slices"
	"sync"
	"time"

	"github.com/tidemark-project/tidemark/bench/internal/testbed"
	"github.com/tidemark-project/tidemark/clients/tidemark"
)

// killInterval is how often each service is killed: a fleet of 100,000 has an OOM kill every five seconds. That is five times
// the rate of the recorded Google jobs under the default policy.
const killInterval = 500_000 * time.Second

// killDelays measures the time from the call that reports an OOM kill until a watcher has a target with more memory.
type killDelays struct {
	mu       sync.Mutex
	waiting  map[string]kill
	answered []time.Duration
}

type kill struct {
	sent  time.Time
	limit int64
}

func (k *killDelays) send(service string, limit int64) {
	k.mu.Lock()
	defer k.mu.Unlock()
	k.waiting[service] = kill{time.Now(), limit}
}

func (k *killDelays) watch(ctx context.Context, client *tidemark.Client) error {
	for event, err := range client.Watch(ctx, nil) {
		if err != nil && ctx.Err() == nil {
			return err
		}
		r := event.Recommendation
		k.mu.Lock()
		if kill, ok := k.waiting[r.GetService()]; ok && r.GetTarget().GetMemoryBytes() > kill.limit {
			k.answered = append(k.answered, time.Since(kill.sent))
			delete(k.waiting, r.GetService())
		}
		k.mu.Unlock()
	}
	return nil
}

// sorted returns the delays, or an error if a kill has had no answer.
func (k *killDelays) sorted() ([]time.Duration, error) {
	k.mu.Lock()
	defer k.mu.Unlock()
	for service := range k.waiting {
		return nil, fmt.Errorf("%d OOM kills raised no memory, such as that of %s", len(k.waiting), service)
	}
	return slices.Sorted(slices.Values(k.answered)), nil
}

// usageLag measures the time from a sample until service_usage has it. The memory of the first services rises with each
// sample, so their highest usage tells which samples count.
type usageLag struct {
	mu      sync.Mutex
	waiting [probes][]probe
	longest time.Duration
}

const probes = 10

type probe struct {
	due   time.Time // a feeder that has to wait for the server sends it later
	bytes uint64
}

// mark returns the memory that a replica reports in place of what it uses.
func (l *usageLag) mark(r replica, due time.Time, memory float64) float64 {
	if r.service >= probes || r.ordinal > 0 {
		return memory
	}
	bytes := testbed.MemoryBytes*3/5 + uint64(due.Unix()) // more than any other sample, and less than the limit
	l.mu.Lock()
	defer l.mu.Unlock()
	l.waiting[r.service] = append(l.waiting[r.service], probe{due, bytes})
	return float64(bytes)
}

// poll looks for the samples that wait, every two seconds.
func (l *usageLag) poll(ctx context.Context, b *testbed.Testbed) error {
	names := make([]string, probes)
	for n := range names {
		names[n] = testbed.ServiceName(n)
	}
	return pace(ctx, time.Now(), 2*time.Second, []bool{true}, func(time.Time, bool) error {
		var stored map[string]uint64
		const sql = "SELECT maxMap(map(service, memory_bytes)) FROM service_usage WHERE service IN ? AND slot > now() - INTERVAL 1 HOUR"
		if err := b.SQL.QueryRow(ctx, sql, names).Scan(&stored); err != nil {
			return err
		}
		l.mu.Lock()
		defer l.mu.Unlock()
		for n, waiting := range l.waiting {
			if len(waiting) > 0 {
				l.longest = max(l.longest, time.Since(waiting[0].due))
			}
			l.waiting[n] = slices.DeleteFunc(waiting, func(p probe) bool { return p.bytes <= stored[names[n]] })
		}
		return nil
	})
}

// takeLongest returns the longest lag since it was last called.
func (l *usageLag) takeLongest() (longest time.Duration) {
	l.mu.Lock()
	defer l.mu.Unlock()
	longest, l.longest = l.longest, 0
	return longest
}
