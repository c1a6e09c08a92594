package clickhouse

import (
	"context"
	"slices"
	"time"

	"google.golang.org/grpc/peer"

	"github.com/tidemark-project/tidemark/internal/model"
	"github.com/tidemark-project/tidemark/internal/wait/gather"
)

// An insert costs ClickHouse nearly the same for one row as for a thousand. When many small sources report usage, their calls therefore
// wait up to three seconds for each other, and share one insert.

// newSharedWriter returns a writer that combines concurrent calls into one insert. Each call is one item, whose weight is its number of
// rows.
func newSharedWriter[Item any](insert func(context.Context, []Item) error) *gather.Writer[Item] {
	const (
		interval    = 3 * time.Second // between two inserts while calls keep coming
		promptCalls = 8               // After a quiet time, so many inserts run without a wait.
		fullRows    = 20_000          // A batch with so many rows is inserted at once.
		manySources = 6               // Waiting was worth it if so many calls have shared the insert.
	)
	return &gather.Writer[Item]{Tick: gather.NewTick(interval, promptCalls), Store: insert, Full: fullRows, Enough: manySources, IsOutage: IsOutage}
}

// shareUsage stores samples of usage through the shared writer. None of them may be a signal, because the call can take seconds.
func (db *DB) shareUsage(ctx context.Context, samples []model.Sample) error {
	if len(samples) == 0 {
		return nil
	}
	// A caller that sends one call after the other should wait only once, so the writer needs to recognize it. Both the service and the
	// connection serve as hints, because neither is enough alone: one caller may go through many services, and several callers behind a
	// proxy share a connection.
	callers := []string{"service " + samples[0].Service}
	if caller, ok := peer.FromContext(ctx); ok {
		callers = append(callers, "connection "+caller.Addr.String())
	}
	return db.usageWriter.Write(ctx, gather.Call[[]model.Sample]{Items: [][]model.Sample{samples}, Weight: len(samples), Callers: callers})
}

func (db *DB) insertUsage(ctx context.Context, calls [][]model.Sample) error {
	if len(calls) == 1 { // A large call is not copied.
		return db.insertSamples(ctx, calls[0])
	}
	return db.insertSamples(ctx, slices.Concat(calls...))
}
