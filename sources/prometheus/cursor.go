package prometheus

import (
	"context"
	"errors"
	"time"

	metrics "github.com/prometheus/client_golang/prometheus"

	"github.com/tidemark-project/tidemark/recommender"
)

// A reader that is far behind the present reads history in rounds, each of which covers some hours. How much Prometheus can answer at once
// depends on the cluster, so this file adapts the length of the rounds.

// widenAfter is how many shortened rounds have to succeed in a row before a longer one is first tried again.
const widenAfter = 4

// cursor is a reader's position in time.
type cursor struct {
	read    time.Time     // everything before it has been read
	atOnce  time.Duration // the length of the next round
	longest time.Duration // the most that atOnce becomes
	streak  int           // rounds of that length that have succeeded in a row
	widenAt int           // the streak after which rounds become longer
	gauge   metrics.Gauge // exports read as a metric
}

func (p *Prometheus) newCursor(task string) cursor {
	return cursor{atOnce: historyAtOnce, longest: historyAtOnce, widenAt: widenAfter, gauge: p.Monitor.Metrics().NewGauge(metrics.GaugeOpts{
		Name: "tidemark_source_read_timestamp_seconds", Help: "The time up to which Prometheus has been read.", ConstLabels: metrics.Labels{"task": task},
	})}
}

func (c *cursor) advance(to time.Time) {
	c.read = to
	c.gauge.Set(float64(to.Unix()))
}

// catchUp calls read for one round after another, until the cursor is near the present. read must advance the cursor. History is stored in
// slots of ten minutes, so each round covers whole slots.
//
// The length of the rounds changes in these ways:
//   - A round that fails may be too much for Prometheus, so the next one is half as long, such as three hours instead of six.
//   - After four successes in a row (widenAt), the length is doubled again, because one hour with many pods says little about the others.
//   - If the first doubled round fails, Prometheus probably can never answer that much. The next doubling then waits for 8 successes, the
//     one after that for 16, and so on. If a doubled round succeeds, the number is four again.
//
// If a round fails right after one that has succeeded, catchUp retries at once with the shorter length. It does not return that error,
// because the caller pauses after each error.
func (c *cursor) catchUp(ctx context.Context, read func(ctx context.Context, from, to time.Time) error) error {
	isWidened := false // this round is the first one after the length was doubled
	for time.Since(c.read) >= historyAfter {
		from := c.read.Truncate(recommender.SlotLength)
		err := read(ctx, from, earlier(from.Add(c.atOnce), time.Now().Truncate(recommender.SlotLength)))
		if errors.Is(err, errUnreachable) || (err != nil && ctx.Err() != nil) { // A shorter round would not help.
			return err
		}
		if err != nil {
			followsSuccess := isWidened || c.streak > 0
			if isWidened {
				c.widenAt *= 2
			}
			c.atOnce, c.streak, isWidened = max((c.atOnce/2).Truncate(recommender.SlotLength), recommender.SlotLength), 0, false
			if followsSuccess {
				continue
			}
			return err
		}
		if isWidened {
			c.widenAt = widenAfter
		}
		c.streak++
		isWidened = c.streak >= c.widenAt && c.atOnce < c.longest
		if isWidened {
			c.atOnce, c.streak = min(2*c.atOnce, c.longest), 0
		}
	}
	return nil
}

// finish calls poll, which runs catchUp on this cursor, until it succeeds. After an error it tries again only if the rounds have become
// shorter, since the same queries would fail again.
func (c *cursor) finish(ctx context.Context, poll func(context.Context) error) error {
	for {
		read, length := c.read, c.atOnce
		err := poll(ctx)
		// Comparing the lengths before and after is not enough: within one poll, rounds may grow and then shrink back to the same length.
		// So finish also tries again if the poll has advanced the cursor, and the length is below the longest.
		isShorter := c.atOnce < length || (c.read.After(read) && c.atOnce < c.longest)
		if err == nil || ctx.Err() != nil || !isShorter {
			return err
		}
	}
}
