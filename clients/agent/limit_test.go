package agent_test

import (
	"errors"
	"fmt"
	"strings"
	"sync/atomic"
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
	run(t, actuator, withDefaultRate, func(t *testing.T, s *server, _ *agent.Agent) {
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

func TestFailingServicesDoNotUseUpTheLimit(t *testing.T) {
	for name, failure := range map[string]error{
		"failed":          errors.New("quota"),
		"refused":         &agent.Error{Err: errors.New("no"), Outcome: refused},
		"refused for now": &agent.Error{Err: errors.New("no"), Outcome: refused, RetryAfter: time.Second},
	} {
		for kind, recommend := range map[string]func(string, int64) *tidemarkv1.Recommendation{"scale-up": scaleUp, "rescue": rescue} {
			t.Run(name+" "+kind, func(t *testing.T) {
				actuator := &recorder{answer: func(r *tidemarkv1.Recommendation) error {
					if strings.HasPrefix(r.GetService(), "bad/") {
						return failure
					}
					return nil
				}}
				run(t, actuator, func(c *agent.Config) { c.MaxChangesPerMinute = 5 }, func(t *testing.T, s *server, _ *agent.Agent) {
					for i := range 40 {
						s.recommend(recommend(fmt.Sprint("bad/", i), 1))
					}
					s.recommend(recommend("good/first", 1))
					time.Sleep(30 * time.Second)
					require.Contains(t, actuator.services(), "good/first")

					time.Sleep(10 * time.Minute)
					require.LessOrEqual(t, len(actuator.taken()), 10*120, "failures are paced")
					s.recommend(recommend("good/later", 1))
					time.Sleep(time.Second)
					require.Contains(t, actuator.services(), "good/later")
				})
			})
		}
	}
}

func TestFirstAttemptsGoBeforeFailingServicesThatHang(t *testing.T) {
	actuator := &recorder{answer: func(r *tidemarkv1.Recommendation) error {
		if strings.HasPrefix(r.GetService(), "good/") {
			return nil
		}
		time.Sleep(30 * time.Second)
		return errors.New("timeout")
	}}
	run(t, actuator, func(c *agent.Config) { c.MaxChangesPerMinute = 5 }, func(t *testing.T, s *server, _ *agent.Agent) {
		for revision := range int64(2) { // a new recommendation does not make them first attempts again
			time.Sleep(10 * time.Minute)
			for i := range 20 {
				s.recommend(scaleUp(fmt.Sprint("bad/", i), revision+1))
			}
		}
		actuator.taken()
		s.recommend(advice("good/a", 1, 2000, 1000))
		s.recommend(advice("good/b", 1, 2000, 1000))
		time.Sleep(30 * time.Second)
		require.ElementsMatch(t, []string{"good/a", "good/b"}, actuator.services()[:2])
	})
}

func TestLimitHoldsWhenAFailingReceiverRecovers(t *testing.T) {
	var isUp atomic.Bool
	actuator := &recorder{answer: func(*tidemarkv1.Recommendation) error {
		if isUp.Load() {
			return nil
		}
		return errors.New("down")
	}}
	run(t, actuator, func(c *agent.Config) { c.MaxChangesPerMinute = 5 }, func(t *testing.T, s *server, _ *agent.Agent) {
		for i := range 30 {
			s.recommend(scaleUp(fmt.Sprint("prod/", i), 1))
		}
		time.Sleep(10 * time.Minute)
		actuator.taken()
		isUp.Store(true)
		time.Sleep(10 * time.Minute)
		attempts := actuator.taken()
		require.Len(t, attempts, 30)
		for i, attempt := range attempts[5:] {
			require.GreaterOrEqual(t, attempt.after-attempts[i].after, time.Minute)
		}
	})
}

func scaleUp(service string, revision int64) *tidemarkv1.Recommendation {
	return advice(service, revision, 1000, 2000)
}

func rescue(service string, revision int64) *tidemarkv1.Recommendation {
	r := advice(service, revision, 2000, 2000)
	r.Target.MemoryBytes *= 2
	r.Adjustments = []*tidemarkv1.Adjustment{{Resource: "memory", Cause: "KILLED_FOR_MEMORY", Urgent: true}}
	return r
}

func TestNoMinuteHasMoreChangesThanTheLimit(t *testing.T) {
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

// A change takes a step for each pod, and a database with three pods is not rescued until the third.
func TestLaterStepsOfARescueWaitForNoOtherChange(t *testing.T) {
	scaleDown := func(service string, revision int64) *tidemarkv1.Recommendation {
		return advice(service, revision, 2000, 1000)
	}
	withLessCPU := func(service string, revision int64) *tidemarkv1.Recommendation {
		r := rescue(service, revision)
		r.Target.CpuMillis = r.GetCurrent().GetCpuMillis() / 2
		return r
	}
	for name, test := range map[string]struct {
		other     func(string, int64) *tidemarkv1.Recommendation
		otherStep time.Duration
		isAway    bool
	}{
		"scale-downs wait for the server":              {other: scaleDown, isAway: true},
		"rescues that also scale down wait for it too": {other: withLessCPU, isAway: true},
		"slow scale-ups keep all workers busy":         {other: scaleUp, otherStep: 5 * time.Second},
	} {
		t.Run(name, func(t *testing.T) {
			var isSlow atomic.Bool
			var steps atomic.Int32
			actuator := &recorder{answer: func(r *tidemarkv1.Recommendation) error {
				if r.GetService() != "prod/killed" {
					if isSlow.Load() {
						time.Sleep(test.otherStep)
					}
					return &agent.Error{Err: errors.New("a pod is not ready"), Outcome: deferred, RetryAfter: time.Second}
				}
				if steps.Add(1) < 4 {
					return &agent.Error{Err: errors.New("resized a pod"), Outcome: deferred, RetryAfter: 2 * time.Second}
				}
				return nil
			}}
			run(t, actuator, nil, func(t *testing.T, s *server, _ *agent.Agent) {
				for i := range 300 {
					s.recommend(test.other(fmt.Sprint("prod/", i), 1))
				}
				isSlow.Store(true)
				s.away.Store(test.isAway) // the watch ends after the next event
				s.recommend(rescue("prod/killed", 1))
				time.Sleep(6*time.Second + time.Millisecond)
				require.EqualValues(t, 4, steps.Load())
			})
		})
	}
}
