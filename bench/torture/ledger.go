package main

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"sync/atomic"
	"time"

	driver "github.com/ClickHouse/clickhouse-go/v2"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/tidemark-project/tidemark/clients/tidemark"
	"github.com/tidemark-project/tidemark/internal/model"
	tidemarkv1 "github.com/tidemark-project/tidemark/proto/tidemark/v1"
)

// Requests and OOM kills are for different services, so that an evaluation for one cannot stand in for the other.
const askedServices = services / 2

// ledger holds all that a server has acknowledged.
type ledger struct {
	mu       sync.Mutex
	requests map[string]time.Time // those that have not been seen evaluated
	accepted int
	samples  []int64 // their values, which are all different
	sizes    []int64 // their CPU, likewise
	killed   []string
	pinned   []string
}

// every repeats a call with a timeout until ctx ends.
func every(ctx context.Context, interval time.Duration, call func(context.Context)) {
	for ctx.Err() == nil {
		calling, cancel := context.WithTimeout(ctx, 5*time.Second)
		call(calling)
		cancel()
		time.Sleep(interval)
	}
}

// next returns the next number of a counter, beginning with 0.
func next(counter *atomic.Int64) int { return int(counter.Add(1)) - 1 }

// ask has a service evaluated, but only after its last request was: a second one would cover for the loss of the first.
func (c *crowd) ask(ctx context.Context, client *tidemark.Client) {
	service := serviceName(next(&c.requests) % askedServices)
	c.ledger.mu.Lock()
	last, isOpen := c.ledger.requests[service]
	c.ledger.mu.Unlock()
	if isOpen {
		response, err := c.client.GetRecommendation(ctx, &tidemarkv1.GetRecommendationRequest{Service: service})
		if c.failed(ctx, err) || response.GetRecommendation().GetEvaluateTime().AsTime().Before(last) {
			return
		}
	}
	asked := time.Now()
	_, err := client.Enqueue(ctx, &tidemarkv1.EnqueueRequest{Service: service})
	c.ledger.mu.Lock()
	defer c.ledger.mu.Unlock()
	delete(c.ledger.requests, service)
	if !c.failed(ctx, err) {
		c.ledger.requests[service] = asked
		c.ledger.accepted++
	}
}

// failed counts a call that has failed, unless its caller is being stopped.
func (c *crowd) failed(ctx context.Context, err error) bool {
	if err != nil && !errors.Is(ctx.Err(), context.Canceled) {
		c.failure.Store(&err)
		c.failures.Add(1)
	}
	return err != nil
}

func (c *crowd) writeSample(ctx context.Context, client *tidemark.Client, service, metric string, value int64) (acknowledged bool) {
	response, err := client.WriteSamples(ctx, &tidemarkv1.WriteSamplesRequest{Samples: []*tidemarkv1.Sample{
		{Service: service, Replica: "0", Metric: metric, SampleTime: timestamppb.Now(), Value: float64(value)},
	}})
	return !c.failed(ctx, err) && len(response.GetRejections()) == 0
}

func (c *crowd) sendSample(ctx context.Context) {
	if value := int64(1<<30 + next(&c.samples)); c.writeSample(ctx, c.client, "sampled/a", model.MetricMemory, value) {
		c.ledger.mu.Lock()
		defer c.ledger.mu.Unlock()
		c.ledger.samples = append(c.ledger.samples, value)
	}
}

// sendKill kills each service at most once.
func (c *crowd) sendKill(ctx context.Context, client *tidemark.Client) {
	number := askedServices + next(&c.kills)
	if service := serviceName(number); number < services && c.writeSample(ctx, client, service, model.MetricMemoryKill, memoryBytes) {
		c.ledger.mu.Lock()
		defer c.ledger.mu.Unlock()
		c.ledger.killed = append(c.ledger.killed, service)
	}
}

func (c *crowd) sendSize(ctx context.Context) {
	cpu := int32(1000 + next(&c.sizes))
	response, err := c.client.WriteSizes(ctx, &tidemarkv1.WriteSizesRequest{Allocations: []*tidemarkv1.Allocation{
		{Service: resizedService, Size: &tidemarkv1.Size{CpuMillis: cpu, MemoryBytes: memoryBytes, Replicas: 1}},
	}})
	if !c.failed(ctx, err) && len(response.GetRejections()) == 0 {
		c.ledger.mu.Lock()
		defer c.ledger.mu.Unlock()
		c.ledger.sizes = append(c.ledger.sizes, int64(cpu))
	}
}

// sendPin pins each of the services that are not killed at most once.
func (c *crowd) sendPin(ctx context.Context) {
	number := next(&c.pins)
	if number >= askedServices {
		return
	}
	service := serviceName(number)
	_, err := c.client.Pin(ctx, &tidemarkv1.PinRequest{
		Terms: &tidemarkv1.OverrideTerms{Services: service}, Size: &tidemarkv1.Size{MemoryBytes: 2 * memoryBytes},
	})
	if !c.failed(ctx, err) {
		c.ledger.mu.Lock()
		defer c.ledger.mu.Unlock()
		c.ledger.pinned = append(c.ledger.pinned, service)
	}
}

// String counts what has been acknowledged.
func (l *ledger) String() string {
	l.mu.Lock()
	defer l.mu.Unlock()
	return fmt.Sprintf("%d requests, %d samples, %d sizes, %d OOM kills, %d pins", l.accepted, len(l.samples), len(l.sizes), len(l.killed), len(l.pinned))
}

// check returns what was acknowledged, and is missing in the recommendations or the tables.
func (l *ledger) check(ctx context.Context, latest map[string]*tidemarkv1.Recommendation) error {
	l.mu.Lock()
	defer l.mu.Unlock()
	var problems []error
	if min(l.accepted, len(l.samples), len(l.sizes), len(l.killed), len(l.pinned)) == 0 {
		problems = append(problems, errors.New("of one kind nothing was acknowledged"))
	}
	for service, asked := range l.requests {
		if evaluated := latest[service].GetEvaluateTime().AsTime(); evaluated.Before(asked) {
			problems = append(problems, fmt.Errorf("%s was last evaluated at %s, before an accepted request of %s", service, evaluated, asked.UTC()))
		}
	}
	for _, service := range l.killed {
		if target := latest[service].GetTarget().GetMemoryBytes(); target <= memoryBytes {
			problems = append(problems, fmt.Errorf("%s was OOM-killed, and its target is still %d bytes", service, target))
		}
	}
	for _, service := range l.pinned {
		if target := latest[service].GetTarget().GetMemoryBytes(); target != 2*memoryBytes {
			problems = append(problems, fmt.Errorf("%s was pinned, and its target is %d bytes", service, target))
		}
	}
	conn, err := driver.Open(&driver.Options{Addr: []string{engineAddress}, Auth: driver.Auth{Database: "tidemark"}})
	if err != nil {
		return err
	}
	defer conn.Close()
	for _, stored := range []struct {
		name, column, from string
		values             []int64
	}{
		{"samples", "value", "prometheus_metrics WHERE service = 'sampled/a'", l.samples},
		{"sizes", "cpu_millis", "service_allocations WHERE service = '" + resizedService + "'", l.sizes},
	} {
		var missing []int64
		sql := fmt.Sprintf("SELECT groupArray(toInt64(x)) FROM (SELECT arrayJoin(?) AS x) WHERE x NOT IN (SELECT toInt64(%s) FROM %s)", stored.column, stored.from)
		if err := conn.QueryRow(ctx, sql, stored.values).Scan(&missing); err != nil {
			return err
		}
		if len(missing) > 0 {
			problems = append(problems, fmt.Errorf("%d acknowledged %s are not in the tables, such as %d", len(missing), stored.name, missing[0]))
		}
	}
	return errors.Join(problems...)
}
