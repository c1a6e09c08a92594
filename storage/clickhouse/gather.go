package clickhouse

import (
	"context"
	"slices"
	"time"

	"google.golang.org/grpc/peer"

	"github.com/tidemark-project/tidemark/internal/model"
	"github.com/tidemark-project/tidemark/internal/wait/gather"
)

// newSharedWriter lets the calls of many small sources share an insert. Each call is one item, and weighs as much as it has rows.
func newSharedWriter[Item any](insert func(context.Context, []Item) error) *gather.Writer[Item] {
	const (
		interval    = 3 * time.Second
		promptCalls = 8
		fullRows    = 20_000 // are worth an insert of their own
		manySources = 6
	)
	return &gather.Writer[Item]{Tick: gather.NewTick(interval, promptCalls), Store: insert, Full: fullRows, Enough: manySources, IsOutage: IsOutage}
}

// shareUsage stores samples that nobody waits for.
func (db *DB) shareUsage(ctx context.Context, samples []model.Sample) error {
	if len(samples) == 0 {
		return nil
	}
	// Neither guess is enough alone: a writer may go through many services, and the writers behind a proxy share a connection.
	callers := []string{"service " + samples[0].Service}
	if caller, ok := peer.FromContext(ctx); ok {
		callers = append(callers, "connection "+caller.Addr.String())
	}
	return db.usage.Write(ctx, gather.Call[[]model.Sample]{Items: [][]model.Sample{samples}, Weight: len(samples), Callers: callers})
}

func (db *DB) insertUsage(ctx context.Context, calls [][]model.Sample) error {
	if len(calls) == 1 { // A large call is not copied.
		return db.insertSamples(ctx, calls[0])
	}
	return db.insertSamples(ctx, slices.Concat(calls...))
}
