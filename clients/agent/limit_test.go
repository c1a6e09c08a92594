package agent_test

import (
	"errors"
	"fmt"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/tidemark-project/tidemark/clients/agent"
	tidemarkv1 "github.com/tidemark-project/tidemark/proto/tidemark/v1"
)

func TestGrowthGoesFirstWithinTheLimit(t *testing.T) {
	actuator := &recorder{}
	run(t, actuator, func(c *agent.Config) { c.MaxChangesPerMinute = 2 }, func(t *testing.T, s *server, a *agent.Agent) {
		a.TogglePause()
		s.recommend(advice("prod/a", 1, 2000, 1000))
		s.recommend(advice("prod/b", 2, 2000, 1000))
		s.recommend(advice("prod/c", 3, 1000, 2000))
		s.recommend(advice("prod/d", 4, 2000, 1000))
		s.recommend(advice("prod/b", 5, 1000, 2000))
		time.Sleep(time.Minute)
		require.Empty(t, actuator.taken(), "it is paused")

		a.TogglePause()
		time.Sleep(59 * time.Second)
		require.ElementsMatch(t, []string{"prod/c", "prod/b"}, actuator.services())
		time.Sleep(time.Minute)
		require.ElementsMatch(t, []string{"prod/a", "prod/d"}, actuator.services())
	})
}

func TestGrowthDoesNotWaitUntilTheNextMinute(t *testing.T) {
	actuator := &recorder{}
	run(t, actuator, func(c *agent.Config) { c.MaxChangesPerMinute = 60 }, func(t *testing.T, s *server, _ *agent.Agent) {
		for i := range int64(300) {
			s.recommend(advice(fmt.Sprintf("prod/%d", i), i+1, 2000, 1000))
		}
		time.Sleep(3 * time.Minute)
		require.InDelta(t, 180, len(actuator.services()), 10)
		s.recommend(advice("prod/killed", 301, 1000, 2000))
		time.Sleep(10 * time.Second)
		require.Contains(t, actuator.services(), "prod/killed")
	})
}

func TestRescueWaitsForNoOtherChange(t *testing.T) {
	actuator := &recorder{}
	run(t, actuator, func(c *agent.Config) { c.MaxChangesPerMinute = 2 }, func(t *testing.T, s *server, _ *agent.Agent) {
		for i := range int64(10) {
			s.recommend(advice(fmt.Sprintf("prod/%d", i), i+1, 2000, 1000))
		}
		time.Sleep(31 * time.Second)
		require.Len(t, actuator.taken(), 2)
		s.recommend(rescue("prod/9", 11))
		require.Equal(t, []string{"prod/9"}, actuator.services())
	})
}

func TestARepeatDoesNotPassTheLimit(t *testing.T) {
	actuator := &recorder{answer: func(*tidemarkv1.Recommendation) error { return errors.New("quota") }}
	run(t, actuator, func(c *agent.Config) { c.MaxChangesPerMinute = 1 }, func(t *testing.T, s *server, _ *agent.Agent) {
		s.recommend(advice("prod/a", 1, 1000, 2000))
		s.recommend(advice("prod/a", 2, 1000, 3000))
		time.Sleep(59 * time.Second)
		for _, attempt := range actuator.taken() {
			require.EqualValues(t, 1, attempt.revision)
		}
		time.Sleep(2 * time.Second)
		require.EqualValues(t, 2, actuator.taken()[0].revision)
	})
}

func rescue(service string, revision int64) *tidemarkv1.Recommendation {
	r := advice(service, revision, 2000, 2000)
	r.Target.MemoryBytes *= 2
	r.Reasons = []*tidemarkv1.Reason{{Code: "KILLED_FOR_MEMORY"}}
	return r
}

func TestNoMinuteHasMoreChangesThanTheLimit(t *testing.T) {
	scaleUp := func(service string, revision int64) *tidemarkv1.Recommendation {
		return advice(service, revision, 1000, 2000)
	}
	for _, recommend := range []func(string, int64) *tidemarkv1.Recommendation{scaleUp, rescue} {
		for _, limit := range []int{1, 2, 7, 60} {
			actuator := &recorder{}
			run(t, actuator, func(c *agent.Config) { c.MaxChangesPerMinute = limit }, func(t *testing.T, s *server, _ *agent.Agent) {
				time.Sleep(10 * time.Minute) // idle time saves up nothing
				for i := range 3 * limit {
					s.recommend(recommend(fmt.Sprint("prod/", i), 1))
				}
				time.Sleep(6 * time.Minute)
				attempts := actuator.taken()
				require.Len(t, attempts, 3*limit)
				require.Less(t, attempts[limit-1].after-attempts[0].after, time.Minute)
				for i, attempt := range attempts[limit:] {
					require.GreaterOrEqual(t, attempt.after-attempts[i].after, time.Minute)
				}
			})
		}
	}
}
