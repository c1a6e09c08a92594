package prometheus

import (
	"context"
	"errors"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/tidemark-project/tidemark/clients/monitor"
	"github.com/tidemark-project/tidemark/recommender"
)

func TestRoundsAdaptToWhatPrometheusAnswers(t *testing.T) {
	begin := time.Now().Add(-recommender.Window).Truncate(recommender.SlotLength)
	for name, test := range map[string]struct {
		limitEnds  time.Time
		mostRounds int
	}{
		"a lasting limit": {time.Now(), 8*24*6 + 20},
		"a busy hour":     {begin.Add(time.Hour), 80},
	} {
		c := (&Prometheus{Monitor: monitor.New("source")}).newCursor("usage")
		c.advance(begin)
		rounds, pauses := 0, 0
		read := func(_ context.Context, from, to time.Time) error {
			rounds++
			if from.Before(test.limitEnds) && to.Sub(from) > recommender.SlotLength {
				return errors.New("too many samples")
			}
			c.advance(to)
			return nil
		}
		for c.catchUp(t.Context(), read) != nil {
			pauses++
		}
		require.Equal(t, 5, pauses, "%s: only while six hours become ten minutes", name)
		require.LessOrEqual(t, rounds, test.mostRounds, name)
	}
}
