// Package sources has the sources that a program needs beside an embedded server, and the loop for a source of its own. A source
// requests evaluations from the server or collects data for it. It may start before the server and ClickHouse, and recovers by itself
// from outages of either.
//
// Package [github.com/tidemark-project/tidemark/sources/kubernetes] collects from a cluster.
package sources

import (
	"context"
	"log/slog"
	"time"

	"github.com/tidemark-project/tidemark/sources/internal/poll"
)

// Repeat calls work at every interval until the context ends. Work that fails is tried again after a
// growing pause of up to 5 seconds. Only the first of equal errors is logged.
func Repeat(ctx context.Context, interval time.Duration, logger *slog.Logger, work func(context.Context) error) {
	poll.Repeat(ctx, interval, logger, work)
}
