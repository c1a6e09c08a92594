package planner_test

import (
	"slices"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	"k8s.io/apimachinery/pkg/runtime/schema"

	"github.com/tidemark-project/tidemark/clients/kubernetes/internal/planner"
	"github.com/tidemark-project/tidemark/clients/kubernetes/internal/pods"
)

func TestChangeRightAfterARescueRestartsNoHealthyPod(t *testing.T) {
	for name, test := range map[string]struct {
		setup        func(*setup)
		cpu          int32
		memory, soon int64
	}{
		"a raise under an operator is made in place": {underPostgres, 2000, 2048, 2048},
		"less CPU under an operator waits":           {underPostgres, 300, 1280, 1280},
		"a raise that needs a restart waits":         {restartsForMemory, 500, 2048, 1024},
	} {
		t.Run(name, func(t *testing.T) {
			db := newService(t, test.setup)
			rescue(db)
			db.run(time.Minute)
			db.confirm()
			db.recommend(test.cpu, test.memory, rolling)
			db.run(8 * time.Minute)
			require.Zero(t, db.disruptions(), db.last.Reason)
			require.Equal(t, test.soon, db.memory()[0], db.last.Reason)
			if db.last.Outcome == planner.Done {
				db.confirm()
			}
			db.runLong(90 * time.Minute)
			require.Positive(t, db.disruptions(), db.last.Reason)
			require.Equal(t, []int64{test.memory, test.memory, test.memory}, db.memory())
		})
	}
}

func TestHealthyPodsLeaveRoomForTheNextRollout(t *testing.T) {
	for name, test := range map[string]struct{ quota, gets int64 }{
		"the quota admits one more pod": {4496, 1124},
		"it admits none anyway":         {3372, 1124},
	} {
		t.Run(name, func(t *testing.T) {
			db := newService(t, ofKind(pods.Deployment), withQuota(test.quota))
			raise(db)
			db.run(time.Minute)
			require.Equal(t, []int64{test.gets, test.gets, test.gets}, db.memory())
			require.Equal(t, test.gets, db.nextMemory())
		})
	}
}

func TestRescueIsNotDoneWhileAPodIsBeingReplaced(t *testing.T) {
	for _, replicas := range []int{1, 3} {
		for _, seconds := range []int64{0, 2} { // The pod is gone, or terminating.
			db := newService(t, withReplicas(replicas), stoppingFor(seconds))
			db.rescue(0, 1100, 1280, rolling)
			db.run(time.Minute)
			db.rescue(0, 1400, 1600, rolling)
			db.drain(0)
			for range 5 {
				require.NotEqual(t, planner.Done, db.step(byAdmission).Outcome)
			}
			db.run(time.Minute)
			require.Equal(t, slices.Repeat([]int64{1600}, replicas), db.memory())
		}
	}
}

func TestContainerThatIsDownIsRescuedAlthoughItsResizeTakesARestart(t *testing.T) {
	db := newService(t, restartsForMemory)
	db.rescue(1, 1100, 1280, none)
	db.run(20 * time.Second)
	require.Equal(t, []int64{1024, 1280, 1024}, db.memory())
	require.Zero(t, db.disruptions())
}

func TestRescueIsDoneAlthoughARolloutGoesOn(t *testing.T) {
	db := newService(t)
	stuckRelease(db)
	db.rescue(0, 0, 1280, rolling)
	db.run(20 * time.Second)
	require.Equal(t, planner.Done, db.last.Outcome, db.last.Reason)

	db.recommend(500, 2048, rolling)
	db.run(20 * time.Second)
	require.Equal(t, planner.Wait, db.last.Outcome, "an ordinary raise waits for its end")
}

func TestRescueThatTakesNewPodsWaitsOnlyWhileAPodIsHealthy(t *testing.T) {
	for name, test := range map[string]struct {
		setup   func(*setup)
		killed  int
		changes int
	}{
		"a template, one pod killed":    {nil, 1, 0},
		"a template, all killed":        {nil, everyReplica, 1},
		"a field, one pod killed":       {ofKind(kafka), 1, 0},
		"a field, all killed":           {ofKind(kafka), everyReplica, 1},
		"a field of GitOps, all killed": {all(ofKind(kafka), appliedBy("argocd-controller")), everyReplica, 0},
	} {
		t.Run(name, func(t *testing.T) {
			db := newService(t, withReplicas(2), test.setup)
			db.do(rejecting[planner.ResizePod](apierrors.NewInvalid(schema.GroupKind{Kind: "Pod"}, "db-0", nil)))
			db.rescue(test.killed, 1100, 1280, restart)
			db.run(15 * time.Second)
			require.Equal(t, test.changes, db.templateChanges(), db.last.Reason)
			if db.kind == pods.StatefulSet {
				db.runLong(11 * time.Minute)
				require.Equal(t, 1, db.templateChanges(), "it is an ordinary change by now")
			}
		})
	}
}

func TestRescueLeavesTheRoomOfAReplicaThatWaitsForALargerNode(t *testing.T) {
	db := newService(t, withReplicas(2), onNodes(2304), sized(resources(500, 500, 1024, 1024)), withSight)
	db.rescue(1, 1500, 2048, none)
	db.run(20 * time.Second)
	db.drain(0)
	db.run(45 * time.Second)
	require.Equal(t, []int64{0, 1280}, db.memory())
}

func TestRaiseWaitsWhileAReplicaHasNoNode(t *testing.T) {
	db := newService(t, onNodes(3072))
	db.scale(4)
	db.run(tick)
	db.recommend(900, 1024, none)
	db.run(15 * time.Second)
	require.Empty(t, db.writes)
}
