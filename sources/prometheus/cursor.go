package prometheus

import (
	"context"
	"errors"
	"time"

	metrics "github.com/prometheus/client_golang/prometheus"

	"github.com/tidemark-project/tidemark/recommender"
)

// widenAfter is after how many successes a round that had to be shortened is first made longer again.
const widenAfter = 4

// cursor is a reader's position in time.
type cursor struct {
	read    time.Time     // everything before it has been read
	atOnce  time.Duration // how much history the next queries cover
	longest time.Duration // the most that atOnce becomes
	streak  int           // rounds of that length that have succeeded in a row
	widenAt int           // the streak after which rounds become longer
	gauge   metrics.Gauge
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

// catchUp reads whole slots until the cursor is near the present. The function must advance the cursor.
//
// A round that fails may be too much for Prometheus, so the next one is half as long. After some successes it is doubled again, as
// one hour with many pods says little about the others. If that fails at once, the limit is probably a lasting one, and the next
// attempt waits twice as long. A failure that follows a success is not returned, as the caller would pause for it.
func (c *cursor) catchUp(ctx context.Context, read func(ctx context.Context, from, to time.Time) error) error {
	isWidened := false
	for time.Since(c.read) >= historyAfter {
		from := c.read.Truncate(recommender.SlotLength)
		err := read(ctx, from, earlier(from.Add(c.atOnce), time.Now().Truncate(recommender.SlotLength)))
		if errors.Is(err, errUnreachable) || err != nil && ctx.Err() != nil {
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

// finish polls until that succeeds. It gives up after an error that has not made the rounds shorter.
func (c *cursor) finish(ctx context.Context, poll func(context.Context) error) error {
	for {
		read, length := c.read, c.atOnce
		err := poll(ctx)
		isShorter := c.atOnce < length || c.read.After(read) && c.atOnce < c.longest
		if err == nil || ctx.Err() != nil || !isShorter {
			return err
		}
	}
}
