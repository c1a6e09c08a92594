package agent_test

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/tidemark-project/tidemark/clients/agent"
	"github.com/tidemark-project/tidemark/clients/monitor"
	tidemarkv1 "github.com/tidemark-project/tidemark/proto/tidemark/v1"
)

func TestStopFile(t *testing.T) {
	file := filepath.Join(t.TempDir(), "stop")
	require.NoError(t, os.WriteFile(file, nil, 0o600))
	actuator := &recorder{}
	run(t, actuator, func(c *agent.Config) { c.StopFile = file }, func(t *testing.T, s *server, _ *agent.Agent) {
		s.recommend(advice("prod/a", 1, 1000, 2000))
		s.recommend(advice("prod/a", 2, 1000, 3000))
		time.Sleep(time.Minute)
		require.Empty(t, actuator.taken())
		require.NoError(t, os.Remove(file))
		time.Sleep(2 * time.Second)
		require.EqualValues(t, 2, actuator.taken()[0].revision)
	})
}

func TestNothingChangesWhileTheServerIsAwayForLong(t *testing.T) {
	actuator := &recorder{answer: func(*tidemarkv1.Recommendation) error { return errors.New("quota") }}
	run(t, actuator, nil, func(t *testing.T, s *server, _ *agent.Agent) {
		s.recommend(rescue("prod/a", 1))
		s.away.Store(true)
		time.Sleep(2 * time.Minute)
		require.NotEmpty(t, actuator.taken())
		time.Sleep(time.Hour)
		require.Empty(t, actuator.taken(), "the recommendation may be out of date")

		s.away.Store(false)
		time.Sleep(2 * time.Minute)
		require.NotEmpty(t, actuator.taken())
	})
}

func TestOnlyRescuesContinueUntilTheWatchIsSynced(t *testing.T) {
	actuator := &recorder{answer: func(*tidemarkv1.Recommendation) error {
		return &agent.Error{Err: errors.New("next pod"), Outcome: deferred, RetryAfter: time.Second}
	}}
	run(t, actuator, func(c *agent.Config) { c.MaxChangesPerMinute = 2 }, func(t *testing.T, s *server, _ *agent.Agent) {
		s.recommend(advice("prod/begun", 1, 2000, 1000))
		s.recommend(advice("prod/queued", 2, 1000, 2000))
		s.away.Store(true)
		s.recommend(rescue("prod/killed", 3)) // the stream ends after it
		actuator.taken()
		time.Sleep(40 * time.Second)
		s.away.Store(false)
		time.Sleep(9 * time.Second) // connected, but not synced
		require.Equal(t, []string{"prod/killed"}, slices.Compact(actuator.services()))
		time.Sleep(20 * time.Second)
		require.Subset(t, actuator.services(), []string{"prod/begun", "prod/queued"})
	})
}

func TestWithdrawnScaleDownStopsAlthoughTheWatchLags(t *testing.T) {
	actuator := &recorder{}
	run(t, actuator, nil, func(t *testing.T, s *server, a *agent.Agent) {
		a.TogglePause()
		s.recommend(advice("prod/withdrawn", 1, 2000, 1000))
		s.recommend(advice("prod/other", 2, 2000, 1000))
		s.latest.Store("prod/withdrawn", advice("prod/withdrawn", 3, 2000, 2000))
		a.TogglePause()
		time.Sleep(10 * time.Second)
		require.Equal(t, []string{"prod/other"}, actuator.services())
	})
}

func TestScaleDownWaitsUntilTheServerItselfConfirmsIt(t *testing.T) {
	onlyLimit := advice("prod/a", 1, 1000, 1000)
	onlyLimit.CurrentLimits, onlyLimit.TargetLimits = &tidemarkv1.Limits{CpuMillis: 4000}, &tidemarkv1.Limits{CpuMillis: 2000}
	onlyLimit.Adjustments = []*tidemarkv1.Adjustment{{Resource: "cpu", Temporary: true}}
	for _, r := range []*tidemarkv1.Recommendation{advice("prod/a", 1, 2000, 1000), onlyLimit} {
		for _, code := range []codes.Code{codes.Unimplemented, codes.Unavailable} { // A proxy's 404 is the first.
			actuator := &inPlaceRecorder{hasOptedIn: true}
			run(t, actuator, func(c *agent.Config) { c.Monitor = monitor.New("agent") }, func(t *testing.T, s *server, a *agent.Agent) {
				a.TogglePause()
				s.recommend(r)
				s.latest.Store("prod/a", status.Error(code, "no route"))
				a.TogglePause()
				time.Sleep(time.Minute)
				require.Empty(t, actuator.services(), code)
				require.Contains(t, fmt.Sprint(a.Monitor.State().GetWarnings()), "scale-downs wait", code)

				s.latest.Store("prod/a", r)
				time.Sleep(time.Minute)
				require.Equal(t, []string{"prod/a"}, actuator.services(), code)
			})
		}
	}
}

func TestAdjustmentsAndNotReasonsSayWhatIsUrgent(t *testing.T) {
	revert := advice("prod/revert", 3, 1000, 4000)
	revert.Adjustments = []*tidemarkv1.Adjustment{{Resource: "cpu", Cause: "SCALE_DOWN_REVERTED", Urgent: true}}
	routine := rescue("prod/routine", 3) // Its reasons name a kill that has had its raise.
	routine.Adjustments = []*tidemarkv1.Adjustment{{Resource: "memory", Cause: "NEEDS_MORE_MEMORY"}}
	for r, isUrgent := range map[*tidemarkv1.Recommendation]bool{revert: true, routine: false} {
		actuator := &recorder{answer: func(*tidemarkv1.Recommendation) error {
			return &agent.Error{Err: errors.New("next pod"), Outcome: deferred, RetryAfter: time.Second}
		}}
		run(t, actuator, func(c *agent.Config) { c.MaxChangesPerMinute = 1 }, func(t *testing.T, s *server, _ *agent.Agent) {
			s.recommend(advice("prod/begun", 1, 2000, 1000))
			s.recommend(advice("prod/queued", 2, 1000, 2000))
			s.away.Store(true)
			s.recommend(r)
			actuator.taken()
			time.Sleep(40 * time.Second)
			require.Equal(t, isUrgent, slices.Contains(actuator.services(), r.GetService()), r.GetService())
		})
	}
}
