package clickhouse

import (
	"context"
	"slices"
	"time"

	"google.golang.org/grpc/peer"

	"github.com/tidemark-project/tidemark/internal/model"
	"github.com/tidemark-project/tidemark/internal/wait/gather"
)

// An insert costs ClickHouse nearly the same for one row as for a thousand. When many small sources (programs that send measurements)
// report usage, their calls therefore wait up to three seconds for each other, and share one insert.

// newSharedWriter returns a writer that combines concurrent calls into one insert. Each call is one item, whose weight is its number of
// rows.
func newSharedWriter[Item any](insert func(context.Context, []Item) error) *gather.Writer[Item] {
	const (
		interval    = 3 * time.Second // between two inserts while calls keep coming
		promptCalls = 8               // After a quiet time, so many inserts run without a wait.
		fullRows    = 20_000          // A batch with so many rows is inserted at once.
		manySources = 6               // Fewer calls in one insert mean that waiting for others was not worth it.
	)
	return &gather.Writer[Item]{Tick: gather.NewTick(interval, promptCalls), Store: insert, Full: fullRows, Enough: manySources, IsOutage: IsOutage}
}

// shareUsage stores samples of usage through the shared writer. The call can take seconds, so none of the samples may be a signal such as
// an OOM kill, which has to be evaluated at once.
func (db *DB) shareUsage(ctx context.Context, samples []model.Sample) error {
	if len(samples) == 0 {
		return nil
	}
	// A caller that sends its next call only when the last has returned would wait three seconds each time. The writer lets such a caller
	// wait only once, for which it needs to recognize the caller. Both the service and the connection serve as hints, because neither is
	// enough alone: one caller may go through many services, and several callers behind a proxy share a connection.
	callers := []string{"service " + samples[0].Service}
	if caller, ok := peer.FromContext(ctx); ok {
		callers = append(callers, "connection "+caller.Addr.String())
	}
	return db.usageWriter.Write(ctx, gather.Call[[]model.Sample]{Items: [][]model.Sample{samples}, Weight: len(samples), Callers: callers})
}

// insertUsage is the insert function of db.usageWriter. It stores the samples of several calls together.
func (db *DB) insertUsage(ctx context.Context, calls [][]model.Sample) error {
	if len(calls) == 1 { // A large call is not copied.
		return db.insertSamples(ctx, calls[0])
	}
	return db.insertSamples(ctx, slices.Concat(calls...))
}
