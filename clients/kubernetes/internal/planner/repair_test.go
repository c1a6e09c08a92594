package planner_test

import (
	"errors"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	corev1 "k8s.io/api/core/v1"

	"github.com/tidemark-project/tidemark/clients/kubernetes/internal/planner"
	"github.com/tidemark-project/tidemark/clients/kubernetes/internal/pods"
	"github.com/tidemark-project/tidemark/internal/testenv/simcluster"
	tidemarkv1 "github.com/tidemark-project/tidemark/proto/tidemark/v1"
)

// withKubeletBug has the kubelets leave the cgroup of a pod as it is when they resize a container that is down.
func withKubeletBug(c *setup) { c.kubelet.HasCgroupFix = false }

func TestRaiseOfAContainerThatIsDownComesIntoForceWithTheLeastHarm(t *testing.T) {
	for name, test := range map[string]struct {
		setup      func(*setup)
		change     func(*service)
		disruption tidemarkv1.Disruption
		evictions  int
		runs       bool
	}{
		"it runs for a moment":          {(*setup).loadsData, nil, rolling, 0, true},
		"a container beside it runs":    {withSidecar, nil, rolling, 0, true},
		"that one would restart":        {all(withSidecar, withPod(restartsSidecar)), nil, rolling, 1, true},
		"it dies at once":               {nil, nil, rolling, 1, true},
		"its policy allows no eviction": {nil, nil, none, 0, false},
		"it has data in an emptyDir":    {mounting("data", "/data", corev1.VolumeSource{EmptyDir: &corev1.EmptyDirVolumeSource{}}), nil, rolling, 0, false},
		"a new pod would not be larger": {nil, withoutWebhook, rolling, 0, false},
		"the size cannot be noted":      {nil, rejecting[planner.SetNote](errors.New("forbidden")), rolling, 0, false},
		"it would get no successor":     {ordered, func(db *service) { db.makeUnready(0) }, rolling, 0, false},
		"the agent restarts meanwhile":  {nil, func(db *service) { db.restartTimes = []time.Time{db.Now().Add(2 * tick)} }, rolling, 1, true},
	} {
		t.Run(name, func(t *testing.T) {
			db := newService(t, withKubeletBug, withReplicas(2), test.setup)
			db.do(test.change)
			db.need(1, 1200)
			db.Step(db.Now().Add(db.lasts))
			db.rescue(1, 1200, 1280, test.disruption)
			db.run(time.Minute)
			require.Equal(t, test.evictions, db.evictions(), db.last.Reason)
			require.Equal(t, test.runs, simcluster.IsServing(db.pod(1)), db.last.Reason)
			require.Zero(t, db.disruptions())
			if !test.runs {
				require.NotEqual(t, planner.Done, db.last.Outcome)
			}
		})
	}
}

func restartsSidecar(pod *corev1.Pod) {
	pod.Spec.Containers[1].ResizePolicy = []corev1.ContainerResizePolicy{{ResourceName: corev1.ResourceMemory, RestartPolicy: corev1.RestartContainer}}
}

// rejecting has the API server answer all writes of a type with an error.
func rejecting[W planner.Write](err error) func(*service) {
	return func(db *service) {
		db.reject = func(write planner.Write) error {
			if _, ok := write.(W); ok {
				return err
			}
			return nil
		}
	}
}

func TestPodIsNotReplacedForItsSidecarWhileItsMainContainerRuns(t *testing.T) {
	for _, followsMain := range []bool{true, false} {
		db := newService(t, withKubeletBug, withReplicas(1), withSidecar, restartsForMemory)
		if followsMain {
			db.recommend(500, 1024, restart)
		}
		db.need(0, 1000)
		db.SetProgram("prod/*/"+sidecar, simcluster.Program{Memory: 200 * mi})
		afterKill(db.follow(sidecar).recommend(100, 256, restart))
		db.run(time.Minute)
		require.Zero(t, db.evictions())
		require.Zero(t, db.pod(0).Status.ContainerStatuses[0].RestartCount)
	}
}

func TestPodIsNotReplacedForItsCgroupIfItsSuccessorWouldFindNoNode(t *testing.T) {
	db := onFullNode(t, withKubeletBug, withoutRoom, onNodes(2248))
	db.rescue(0, 1100, 1600, none)
	db.run(tick)
	db.Cordon(db.Nodes()[0]) // That rules out a move.
	db.recommendation.Disruption, db.recommendation.PolicyDisruption = rolling, rolling
	db.run(time.Minute)
	require.Zero(t, db.evictions())
}

func TestPodsAreNotReplacedForTheirCgroupsAgainAndAgain(t *testing.T) {
	db := newService(t, withKubeletBug, withReplicas(1))
	db.Webhooks = append(db.Webhooks, unseenByDryRuns(db.template()))
	db.rescue(0, 1100, 1280, rolling)
	db.run(2 * time.Minute)
	require.Equal(t, 1, db.evictions())
	require.True(t, db.hasSaid("replacing its predecessor did not help"))
}

func TestPodThatWasCreatedWhileTheAgentStartedIsReplacedAgain(t *testing.T) {
	db := newService(t, withKubeletBug, withReplicas(1))
	db.agent.Started = db.Now().Add(-time.Second)
	db.Webhooks = append(db.Webhooks, unseenByDryRuns(db.template()))
	db.rescue(0, 1100, 1280, rolling)
	db.run(5 * time.Minute)
	require.Greater(t, db.evictions(), 1)
	require.True(t, db.hasSaid("replacing its predecessor did not help"))
}

func TestAgentThatKeepsCrashingEvictsAReplicaTenTimesInAnHour(t *testing.T) {
	db := newService(t, withKubeletBug, withReplicas(1))
	db.Webhooks = append(db.Webhooks, unseenByDryRuns(db.template()))
	db.rescue(0, 1100, 1280, rolling)
	for range 30 {
		db.agent.Started = db.Now()
		db.run(time.Minute)
	}
	require.Equal(t, 10, db.evictions())
	require.True(t, db.hasSaid("its earlier moves have not helped"))
}

func TestContainerThatDiesAtOnceAndMayNotBeEvictedIsNamedAndLeftAlone(t *testing.T) {
	db := newService(t, withKubeletBug, withReplicas(1))
	db.rescue(0, 1100, 1280, none)
	db.run(4 * time.Minute)
	require.Contains(t, db.lastWatch.Problem, "did not take")
	require.Zero(t, db.nudges)
}

// A new agent cannot tell whether the last raise has reached the cgroup, and an eviction would be for nothing if it has.
func TestNewAgentGivesAContainerOneMoreRunBeforeItReplacesThePod(t *testing.T) {
	db := newService(t, withKubeletBug, withReplicas(1), (*setup).loadsData)
	awaitBackoff := func() {
		for i := 0; i < 60 || (i < 120 && db.pod(0).Status.ContainerStatuses[0].State.Running != nil); i++ {
			db.Step(db.Now().Add(time.Second))
		}
		require.Nil(t, db.pod(0).Status.ContainerStatuses[0].State.Running)
	}
	db.rescue(0, 1200, 1280, rolling)
	awaitBackoff()
	db.step(byAdmission)
	awaitBackoff()
	db.restart()
	db.within(time.Minute, db.runs)
	require.Zero(t, db.evictions())
}

func TestPersonsResizeIsNotRepaired(t *testing.T) {
	db := newService(t, withKubeletBug)
	db.recommend(500, 1024, rolling)
	db.need(1, 1100)
	db.resizeByHand(resources(500, 0, 1280, 1280), 1)
	db.run(time.Minute)
	require.Zero(t, db.nudges+db.evictions())
}

func TestHealthyPodIsNotRestartedToProveItsLimit(t *testing.T) {
	db := newService(t, withKubeletBug, restartsForMemory, withReplicas(1))
	db.recommend(500, 2048, restart)
	db.run(30 * time.Second)
	db.confirm()
	db.restart()
	db.run(time.Minute)
	require.Equal(t, 1, db.disruptions())
}

func TestLimitThatOnlyARestartCouldProveCountsAsInForceWhileTheContainerServes(t *testing.T) {
	db := newService(t, withKubeletBug, restartsForMemory, withReplicas(1))
	db.rescue(0, 1100, 1280, restart)
	db.do(withoutWebhook)
	db.run(15 * time.Second)
	db.need(0, 900)
	db.run(3 * time.Minute)
	require.True(t, simcluster.IsServing(db.pod(0)))
	require.Empty(t, db.lastWatch.Problem)
	require.Equal(t, planner.Done, db.last.Outcome, db.last.Reason)

	db.need(0, 1100)
	db.run(time.Minute)
	require.Contains(t, db.lastWatch.Problem, "did not take")
}

func TestRaiseOfARunningContainerNeedsNoRepair(t *testing.T) {
	db := newService(t, withKubeletBug)
	raised(db)
	db.restart()
	db.run(time.Minute)
	require.Zero(t, db.nudges)
	require.Equal(t, planner.Done, db.last.Outcome)
}

func TestPodIsNotReplacedForItsCgroupBeforeItHasFailedWithItsNewLimit(t *testing.T) {
	db := newService(t, withKubeletBug, withReplicas(1))
	db.rescue(0, 1100, 1280, rolling)
	db.step(byAdmission)
	require.Empty(t, db.step(byEvent).Writes, "the kubelet has not seen the resize")

	db.Step(db.Now().Add(tick))
	lagging := db.snapshot(byEvent)
	db.readConstraints(lagging)
	lagging.Pods[0].ResourceVersion = "newer"
	require.Empty(t, planner.Next(lagging, db.Now()).Writes, "the watch has not shown what has happened since")

	waiting := db.snapshot(byEvent)
	db.readConstraints(waiting)
	waiting.Pods[0] = *waiting.Pods[0].DeepCopy()
	waiting.Pods[0].Status.ContainerStatuses[0].RestartCount = 0
	require.Empty(t, planner.Next(waiting, db.Now()).Writes, "the kubelet has not started it again")

	require.Equal(t, planner.Replaced, db.step(byEvent).Event)
}

func TestPodWhoseRaiseHasNotTakenIsNotReplacedByASmallerOne(t *testing.T) {
	db := newService(t, withKubeletBug, withReplicas(1))
	db.recommend(500, 1100, rolling)
	db.run(15 * time.Second)
	db.do(rejecting[planner.SetNote](errors.New("forbidden")))
	db.rescue(0, 1200, 1280, rolling)
	db.run(30 * time.Second)
	require.Zero(t, db.evictions())
}

func TestPodThatWasRescuedWhileItWasDownKeepsItsCPULimitUntilItRuns(t *testing.T) {
	db := newService(t, withKubeletBug, withReplicas(1), sized(resources(500, 500, 1024, 1024)))
	db.rescue(0, 1100, 1280, none)
	db.recommendation.Target.CpuMillis, db.recommendation.TargetLimits.CpuMillis = 900, 900
	db.run(tick)
	require.Equal(t, pods.SizeOf(resources(500, 500, 1280, 1280)), pods.SizeOf(asked(db.pod(0))), "its cgroup would keep the limit")
}
