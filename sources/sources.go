package sources

import (
	"context"
	"log/slog"
	"time"

	"github.com/tidemark-project/tidemark/sources/internal/poll"
)

// Repeat calls work at every interval until the context ends. Work that fails is tried again after a
// growing pause of up to 5 seconds. An error is not logged again while it stays the same.
func Repeat(ctx context.Context, interval time.Duration, logger *slog.Logger, work func(context.Context) error) {
	poll.Repeat(ctx, interval, logger, work)
}
