package planner_test

import (
	"slices"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	corev1 "k8s.io/api/core/v1"

	"github.com/tidemark-project/tidemark/clients/kubernetes/internal/planner"
)

func TestFullNodeIsToldInOneEventAndAgainOnlyWithNews(t *testing.T) {
	db := onFullNode(t, withoutRoom)
	var notices []time.Time
	db.next = func(snapshot *planner.Snapshot, now time.Time) planner.Decision {
		action := planner.Next(snapshot, now)
		if action.Notice != "" && !slices.Contains(notices, now) {
			notices = append(notices, now)
		}
		return action
	}
	db.rescue(0, 1100, 1280, none)
	db.settle(2 * time.Minute)
	require.Len(t, notices, 1)

	db.rescue(0, 1100, 1400, none)
	db.run(10 * time.Second)
	db.rescue(0, 1100, 1500, none)
	db.settle(90 * time.Second)
	require.Len(t, notices, 3)
	require.GreaterOrEqual(t, notices[2].Sub(notices[1]), time.Minute)
}

func TestOtherConstraintsAreNoEvent(t *testing.T) {
	db := newService(t, withQuota(3072))
	raise(db)
	db.run(tick)
	require.Equal(t, "ResourceQuota team", db.last.Constraint)
	require.Empty(t, db.last.Notice)
}

func TestServiceThatRunsWellHasNoProblem(t *testing.T) {
	for name, change := range map[string]func(*service){"without a hold": nil, "with one": (*service).hold} {
		db := newService(t, withReplicas(1))
		raised(db)
		db.do(change)
		db.run(40 * time.Second)
		require.Empty(t, db.lastWatch.Problem+db.lastWatch.Warning, name)
	}
}

func TestResizeThatIsStuckIsAProblemOnlyIfThePodMayBeKilledForIt(t *testing.T) {
	for name, test := range map[string]struct {
		refusal          string
		cpu              int32
		memory           int64
		problem, warning string
	}{
		"more memory": {corev1.PodReasonDeferred, 500, 2048, "did not take", ""},
		"more CPU":    {corev1.PodReasonDeferred, 900, 1024, "", "waits for room on its node"},
		"less memory": {corev1.PodReasonError, 500, 512, "", "did not take"},
	} {
		t.Run(name, func(t *testing.T) {
			db := newService(t, withReplicas(1), refusing(test.refusal))
			db.recommend(test.cpu, test.memory, none)
			db.run(20 * time.Second)
			require.Empty(t, db.lastWatch.Problem+db.lastWatch.Warning, "not at once")
			db.run(40 * time.Second)
			require.Equal(t, test.problem == "", db.lastWatch.Problem == "", db.lastWatch.Problem)
			require.Contains(t, db.lastWatch.Problem, test.problem)
			require.Contains(t, db.lastWatch.Warning, test.warning)
		})
	}
}

func TestChangeThatIsUnderWaySaysWhatWillCutIt(t *testing.T) {
	db := newService(t, withQuota(3600))
	raise(db)
	require.Equal(t, "ResourceQuota team", db.step(byAdmission).Unapplied.Constraint)
	db.run(15 * time.Second)
	require.Equal(t, planner.Refuse, db.last.Outcome)
	require.Nil(t, db.last.Unapplied)
}

func TestReplicaThatIsDownIsLookedAfterSoonerThanOtherRefusals(t *testing.T) {
	for name, test := range map[string]struct {
		change func(*service)
		delay  time.Duration
	}{
		"a raise":           {wantsMore, planner.RefusedInterval},
		"a rescue":          {isNearItsLimit, planner.BlockedInterval},
		"a replica is down": {isDown, planner.DownInterval},
	} {
		db := newService(t, withReplicas(1), withQuota(1024), sized(resources(500, 500, 1024, 1024)))
		test.change(db)
		require.Equal(t, test.delay, db.step(byAdmission).Delay, name)
		require.Equal(t, test.delay == planner.DownInterval, db.snapshot(byAdmission).HasKilledPod(), name)
	}
}

func TestAgentThatOnlyAppliesRecommendationsWritesNoEventOfAFullNode(t *testing.T) {
	db := onFullNode(t, withoutRoom)
	db.agent = planner.Agent{}
	db.rescue(0, 1100, 1280, rolling)
	for range 3 {
		require.Empty(t, db.step(byAdmission).Notice)
		db.Step(db.Now().Add(tick))
	}
	require.Zero(t, db.evictions())
}

func isDown(s *service) { s.rescue(0, 1100, 1280, none) }

func isNearItsLimit(s *service) { s.rescue(0, 0, 1280, none) }

func wantsMore(s *service) { s.recommend(500, 1280, none) }
