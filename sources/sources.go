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
