package agent_test

import (
	"errors"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/tidemark-project/tidemark/clients/agent"
	"github.com/tidemark-project/tidemark/internal/testenv/synctest"
	tidemarkv1 "github.com/tidemark-project/tidemark/proto/tidemark/v1"
)

func TestHurryRepeatsOnlyAChangeThatWaits(t *testing.T) {
	actuator := &recorder{answer: func(*tidemarkv1.Recommendation) error {
		return &agent.Error{Err: errors.New("the node is full"), Outcome: deferred, RetryAfter: time.Hour}
	}}
	run(t, actuator, nil, func(t *testing.T, s *server, a *agent.Agent) {
		s.recommend(advice("waits", 1, 500, 900))
		s.recommend(advice("fits", 1, 500, 500))
		time.Sleep(time.Minute)
		require.Equal(t, []string{"waits"}, actuator.services())

		for _, service := range []string{"waits", "fits", "unknown"} {
			a.Hurry(service)
		}
		require.Equal(t, []string{"waits"}, actuator.services())
		time.Sleep(time.Minute)
		require.Empty(t, actuator.services())
	})
}

func TestNoLaterReportReplacesAMove(t *testing.T) {
	run(t, &recorder{}, nil, func(t *testing.T, s *server, a *agent.Agent) {
		s.mu.Lock()
		s.err = errors.New("away")
		s.mu.Unlock()
		r := advice("db", 1, 500, 900)
		a.ReportMove(r, "db-0", "its node is full")
		a.ReportMove(r, "db-1", "its node is full")
		s.recommend(r)

		s.mu.Lock()
		s.err = nil
		s.mu.Unlock()
		time.Sleep(10 * time.Minute)
		synctest.Wait()

		s.mu.Lock()
		defer s.mu.Unlock()
		var moved []string
		for _, report := range s.reports {
			moved = append(moved, report.GetMovedReplica())
		}
		require.ElementsMatch(t, []string{"db-0", "db-1", ""}, moved)
	})
}

func TestRescueThatIsHurriedDoesNotWaitForTheLimitOnTheRate(t *testing.T) {
	actuator := &recorder{}
	run(t, actuator, func(c *agent.Config) { c.MaxChangesPerMinute = 1 }, func(t *testing.T, s *server, a *agent.Agent) {
		for _, name := range []string{"first", "killed", "near-its-limit"} {
			r := advice(name, 1, 500, 900)
			r.Adjustments = []*tidemarkv1.Adjustment{{Resource: "cpu", Urgent: true}}
			s.recommend(r)
		}
		s.recommend(advice("routine", 1, 500, 900))
		s.recommend(advice("also-routine", 1, 500, 900))
		require.ElementsMatch(t, []string{"first", "routine"}, actuator.services())

		a.Hurry("killed")
		a.Hurry("also-routine")
		require.Equal(t, []string{"killed"}, actuator.services())
	})
}
