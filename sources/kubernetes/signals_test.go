package kubernetes_test

import (
	"context"
	"os"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"google.golang.org/grpc"
	corev1 "k8s.io/api/core/v1"

	"github.com/tidemark-project/tidemark/internal/kube"
	"github.com/tidemark-project/tidemark/internal/model"
	tidemarkv1 "github.com/tidemark-project/tidemark/proto/tidemark/v1"
	"github.com/tidemark-project/tidemark/recommender/labelname"
	"github.com/tidemark-project/tidemark/sources/kubernetes"
)

const kills = model.MetricMemoryKill

var hourAgo = time.Now().Add(-time.Hour)

func in(seconds int) time.Time { return time.Now().Add(time.Duration(seconds) * time.Second) }

// newRunningLab starts a source for the service prod/db, which has run for an hour with 128 MiB.
func newRunningLab(t *testing.T, sidecars ...corev1.Container) *lab {
	t.Helper()
	l := newLab(t)
	l.addStatefulSet("db", sidecars...)
	l.setStates(running("a", hourAgo))
	l.start()
	l.wantMemory("prod/db", 128*mib)
	return l
}

func TestKilledSidecarGetsMoreAfterAnOutageOfTheServer(t *testing.T) {
	t.Parallel()
	l := newRunningLab(t, container("log", 64*mib))
	l.stack.Stop()
	down, up := killed("b", hourAgo, in(0)), running("c", in(0))
	up.LastTerminationState = down.State
	l.setStates(running("a", hourAgo), down)
	l.setStates(running("a", hourAgo), up)
	l.awaitScrapes()
	l.stack.Restart(t)

	require.Eventually(t, func() bool {
		r, _ := l.stack.Client.GetRecommendation(t.Context(), &tidemarkv1.GetRecommendationRequest{Service: "prod/db:log"})
		return r.GetRecommendation().GetTarget().GetMemoryBytes() > 64*mib
	}, timeout, tick)
	l.wantSamples("prod/db:log", kills, 64*mib)
	l.wantSamples("prod/db", kills)
}

// busyServer never stores a raised size that it takes for routine. A real one would let it wait for some seconds.
type busyServer struct{ *lab }

func (s busyServer) WriteSizes(ctx context.Context, r *tidemarkv1.WriteSizesRequest, _ ...grpc.CallOption) (*tidemarkv1.WriteSizesResponse, error) {
	for _, a := range r.GetAllocations() {
		if a.GetSize().GetMemoryBytes() > 128*mib && !r.GetUrgent() {
			<-ctx.Done()
			return nil, ctx.Err()
		}
	}
	return s.lab.WriteSizes(ctx, r)
}

func TestKillAfterAResizeDoesNotWaitOnABusyServer(t *testing.T) {
	t.Parallel()
	l := newLab(t)
	l.config.Server = busyServer{l}
	l.addStatefulSet("db")
	l.setStates(running("a", hourAgo))
	l.start()
	l.wantMemory("prod/db", 128*mib)

	l.resize("tidemark-agent", 192*mib)
	l.setPodCgroup(192 * mib)
	l.setStates(running("a", hourAgo))
	l.awaitScrapes()
	require.EqualValues(t, 128*mib, l.lastSize("prod/db").GetSize().GetMemoryBytes(), "a size without a signal is routine")

	l.setStates(killed("a", hourAgo, in(5)))
	l.wantSamples("prod/db", kills, 192*mib)
	l.wantMemory("prod/db", 192*mib)
}

func TestResizeWhileDownCountsOnlyIfThePodsCgroupHasIt(t *testing.T) {
	t.Parallel()
	for name, cgroup := range map[string]int64{"kubelet with the bug": 128 * mib, "kubelet without it": 192 * mib} {
		t.Run(name, func(t *testing.T) {
			l := newRunningLab(t)
			l.setStates(killed("a", hourAgo, in(0)))
			l.wantSamples("prod/db", kills, 128*mib)
			l.resize("tidemark-agent", 192*mib)
			l.setPodCgroup(cgroup)
			l.setStates(killed("b", in(4), in(5)))
			l.wantSamples("prod/db", kills, 128*mib, float64(cgroup))
			if cgroup < 192*mib {
				l.wantLabel("prod/db", labelname.UndersizedPod, "db-0")
				l.wantLabel("prod/db", labelname.ConfirmedKill, "")
			} else {
				l.wantLabel("prod/db", labelname.ConfirmedKill, "201326592")
			}

			l.stop()
			l.start()
			l.wantSamples("prod/db", kills, 128*mib, float64(cgroup), float64(cgroup))

			started := in(6)
			l.setStates(running("c", started))
			l.resize("tidemark-agent", 192*mib+kube.NudgeBytes)
			l.metrics.Store("") // the status is proof enough
			l.setStates(running("c", started))
			l.awaitPodEvents() // The source dates a resize when it sees it.
			l.setStates(killed("c", started, in(7)))
			l.wantSamples("prod/db", kills, 128*mib, float64(cgroup), float64(cgroup), 192*mib)
			l.wantLabel("prod/db", labelname.UndersizedPod, "")
			l.wantMemory("prod/db", 192*mib)
		})
	}
}

func TestNodeIsScrapedSoonAfterAResizeBesideASidecarWithoutALimit(t *testing.T) {
	t.Parallel()
	l := newRunningLab(t, corev1.Container{Name: "log", Image: "log"})
	l.stop()
	l.config.ScrapeInterval = 24 * time.Hour
	before := l.scrapes.Load()
	l.start()
	l.awaitPodEvents()
	require.Eventually(t, func() bool { return l.scrapes.Load() > before }, timeout, tick)

	before = l.scrapes.Load()
	l.resize("tidemark-agent", 192*mib)
	require.Eventually(t, func() bool { return l.scrapes.Load() > before }, timeout, tick)
}

func TestKillLongAfterAResizeThatABusyKubeletHasNotAppliedHasTheOldLimit(t *testing.T) {
	t.Parallel()
	l := newRunningLab(t)
	l.resize("tidemark-agent", 192*mib)
	l.setPodCgroup(128 * mib)
	time.Sleep(2 * time.Second) // The source lets a kubelet have a second before it believes the cgroup.
	l.awaitScrapes()
	l.setStates(killed("a", hourAgo, in(30)))
	l.wantSamples("prod/db", kills, 128*mib)
}

func TestKillNeverCountsAtALaterLimit(t *testing.T) {
	t.Parallel()
	l := newRunningLab(t)
	late := killed("a", hourAgo, in(-3))
	l.resize("tidemark-agent", 192*mib)
	l.setPodCgroup(192 * mib)
	l.awaitScrapes()
	l.setStates(late)
	l.wantSamples("prod/db", kills, 128*mib)

	l.stop()
	l.start()
	l.wantSamples("prod/db", kills, 128*mib, 1)
}

func TestFirstRunOfAPodThatWasResizedWhileStartingHasTheOldLimit(t *testing.T) {
	t.Parallel()
	for name, isSeenRunning := range map[string]bool{"seen running": true, "seen only dead": false} {
		t.Run(name, func(t *testing.T) {
			l := newLab(t)
			l.addStatefulSet("db")
			l.start()
			l.wantMemory("prod/db", 128*mib)
			l.resize("tidemark-agent", 192*mib)
			l.setPodCgroup(192 * mib)
			time.Sleep(1500 * time.Millisecond) // kills are dated in seconds
			now := time.Now()
			if isSeenRunning {
				l.setResizing(running("a", now), 128*mib)
			}
			l.setStates(killed("a", now, now))
			l.wantSamples("prod/db", kills, 128*mib)
			l.setStates(killed("b", in(10), in(10)))
			l.wantSamples("prod/db", kills, 128*mib, 192*mib)
		})
	}
}

func TestResizeOfAContainerThatIsAlreadyDeadCountsFromTheNextRun(t *testing.T) {
	t.Parallel()
	l := newRunningLab(t)
	l.setStates(killed("a", hourAgo, in(0)))
	l.resize("tidemark-agent", 192*mib)
	l.resize("tidemark-agent", 192*mib+kube.NudgeBytes)
	l.setPodCgroup(192*mib + kube.NudgeBytes)
	time.Sleep(1500 * time.Millisecond) // kills are dated in seconds
	died := time.Now()
	l.setResizing(running("b", died), 192*mib)
	l.setStates(running("b", died))
	l.setStates(killed("b", died, died))
	l.wantSamples("prod/db", kills, 128*mib, 128*mib)
	l.setStates(killed("c", in(10), in(10)))
	l.wantSamples("prod/db", kills, 128*mib, 128*mib, 192*mib)
}

func TestNudgeThatTakesSaysNothingOfAnEarlierOneWithItsLimit(t *testing.T) {
	t.Parallel()
	const nudged = 192*mib + kube.NudgeBytes
	l := newRunningLab(t)
	l.setStates(killed("a", hourAgo, in(0)))
	for _, limit := range []int64{192 * mib, nudged, 192 * mib, nudged} {
		l.resize("tidemark-agent", limit)
	}
	l.setPodCgroup(nudged)
	time.Sleep(1500 * time.Millisecond) // kills are dated in seconds
	died := time.Now()
	l.setResizing(running("b", died), 192*mib)
	l.setStates(killed("b", died, died))
	l.wantSamples("prod/db", kills, 128*mib, 128*mib)
	l.setStates(killed("c", in(10), in(10)))
	l.wantSamples("prod/db", kills, 128*mib, 128*mib, 192*mib)
}

func TestNudgeThatLowersTheLimitOfAStartingContainerConfirmsNothing(t *testing.T) {
	t.Parallel()
	l := newRunningLab(t)
	l.metrics.Store("") // Only the history tells the limit.
	l.setStates(killed("a", hourAgo, in(0)))
	l.resize("tidemark-agent", 192*mib+2*kube.NudgeBytes)
	l.resize("tidemark-agent", 192*mib+kube.NudgeBytes)
	started := in(4)
	l.setResizing(running("b", started), 192*mib+2*kube.NudgeBytes)
	l.setStates(killed("b", started, started))
	l.wantSamples("prod/db", kills, 128*mib, 128*mib)
}

func TestLimitInForceOutlastsManyNudgesThatDoNotTake(t *testing.T) {
	t.Parallel()
	l := newRunningLab(t)
	l.metrics.Store("") // Only the history tells the limit.
	l.setStates(killed("a", hourAgo, in(0)))
	for i := range int64(40) {
		l.resize("tidemark-agent", 192*mib+i%kube.MaxNudges*kube.NudgeBytes)
	}
	l.setStates(killed("b", in(4), in(5)))
	l.wantSamples("prod/db", kills, 128*mib, 128*mib)
}

func TestRunRightAfterALateResizeHasTheNewLimit(t *testing.T) {
	t.Parallel()
	l := newRunningLab(t)
	l.resize("tidemark-agent", 192*mib)
	l.setPodCgroup(192 * mib)
	died := time.Now()
	l.setResizing(running("b", died), 128*mib)
	l.setStates(killed("b", died, died))
	l.wantSamples("prod/db", kills, 128*mib)
	l.setStates(killed("c", in(2), in(2)))
	l.wantSamples("prod/db", kills, 128*mib, 192*mib)
}

func TestDeferredResizeChangesNeitherSizeNorLimit(t *testing.T) {
	t.Parallel()
	l := newRunningLab(t)
	l.resize("tidemark-agent", 192*mib)
	l.setStatus(func(pod *corev1.Pod) {
		pod.Status.Conditions = []corev1.PodCondition{{Type: corev1.PodResizePending, Status: corev1.ConditionTrue, Reason: corev1.PodReasonDeferred}}
	})
	l.setStatus(func(pod *corev1.Pod) { pod.Status.ContainerStatuses[0].State = killed("a", hourAgo, in(10)).State })
	l.wantSamples("prod/db", kills, 128*mib)
	l.wantMemory("prod/db", 128*mib)
}

func TestStartErrorsAndEvictionsForMemory(t *testing.T) {
	t.Parallel()
	l := newRunningLab(t)
	for i, message := range []string{"no such file", "container init was OOM-killed (memory limit too low?)"} {
		failed := killed("b", time.Unix(0, 0), in(i))
		failed.State.Terminated.Reason, failed.State.Terminated.Message = "StartError", message
		l.setStates(failed)
	}
	l.setStatus(func(pod *corev1.Pod) {
		pod.Status.Phase, pod.Status.Reason, pod.Status.Message = corev1.PodFailed, "Evicted", "The node was low on resource: memory. "
	})
	l.wantSamples("prod/db", model.MetricMemoryEviction, 1)
	l.wantSamples("prod/db", kills, 128*mib)
}

func TestKillsOfChildProcessesCountOnce(t *testing.T) {
	t.Parallel()
	l := newRunningLab(t)
	for i, events := range []float64{3, 3, 4, 4, 5} { // three before the source started, a child, the container
		l.measure(in(10*i-50), map[string]float64{"memory_rss": mib, "memory_working_set_bytes": mib, "oom_events_total": events})
	}
	l.wantSamples("prod/db", kills, 128*mib)
	l.setStates(killed("a", hourAgo, in(0)))
	l.awaitScrapes()
	l.wantSamples("prod/db", kills, 128*mib, 128*mib)
}

func TestUsageFollowsCAdvisorsClockAndSurvivesResets(t *testing.T) {
	t.Parallel()
	l := newRunningLab(t)
	for i, counter := range []float64{100, 115, 5, 65} {
		l.measure(hourAgo.Add(time.Duration(100+i)*30*time.Second), map[string]float64{
			"memory_rss": 10 * mib, "memory_working_set_bytes": 100 * mib, "memory_total_active_file_bytes": 70 * mib,
			"cpu_usage_seconds_total": counter, "cpu_cfs_periods_total": 10 * counter, "cpu_cfs_throttled_periods_total": counter,
			"pressure_cpu_waiting_seconds_total": counter / 2,
		})
	}
	l.wantSamples("prod/db", model.MetricMemory, 30*mib, 30*mib, 30*mib, 30*mib)
	l.wantSamples("prod/db", model.MetricCPU, 0.5, 2)
	l.wantSamples("prod/db", model.MetricThrottled, 1.5, 6)
	l.wantSamples("prod/db", model.MetricCPUPressure, 0.25, 1)
}

func TestRisingMemorySignalsBesidePrometheus(t *testing.T) {
	t.Parallel()
	l := newRunningLab(t)
	l.stop()
	l.config.SkipUsage = true
	l.start()
	l.awaitPodEvents()
	now := time.Now()
	l.measure(now.Add(-30*time.Second), map[string]float64{"memory_rss": 110 * mib, "memory_working_set_bytes": 110 * mib})
	l.measure(now.Add(-20*time.Second), map[string]float64{"memory_rss": 118 * mib, "memory_working_set_bytes": 118 * mib})
	l.wantSamples("prod/db", model.MetricMemoryNearLimit, 128*mib)

	l.resize("tidemark-agent", 136*mib)
	l.setStates(running("a", hourAgo))
	l.wantMemory("prod/db", 136*mib)
	l.measure(now.Add(-10*time.Second), map[string]float64{"memory_rss": 126 * mib, "memory_working_set_bytes": 126 * mib}) // under the old limit
	l.wantSamples("prod/db", model.MetricMemoryNearLimit, 128*mib)
	l.wantSamples("prod/db", model.MetricMemory)
}

func TestUntrustedKubeletIsAProblemButKillsArrive(t *testing.T) {
	t.Parallel()
	l := newLab(t)
	l.config.KubeletCAFile = ""
	l.addStatefulSet("db")
	l.setStates(killed("a", hourAgo, in(0)))
	l.start()
	l.wantProblem("--kubelet-insecure-tls")
	l.wantSamples("prod/db", kills, 128*mib)

	l.stop()
	l.config.KubeletCAFile, l.config.Monitor = os.DevNull, nil
	require.ErrorContains(t, kubernetes.Run(t.Context(), l.config), "contains no certificate")

	l.config.KubeletCAFile, l.config.KubeletInsecureTLS = "", true
	l.start()
	l.awaitScrapes()
}

func TestKillsAndUsageArriveAfterTheClockOfANodeWasSetBack(t *testing.T) {
	t.Parallel()
	l := newRunningLab(t)
	tomorrow := time.Now().AddDate(0, 0, 1)
	for i, at := range []time.Time{tomorrow, time.Now().Add(-time.Minute), time.Now().Add(-30 * time.Second)} {
		used := float64(10+i) * mib
		l.measure(at, map[string]float64{"memory_rss": used, "memory_working_set_bytes": used})
	}
	l.wantSamples("prod/db", model.MetricMemory, 10*mib, 12*mib)

	l.setStates(killed("a", hourAgo, tomorrow))
	l.wantSamples("prod/db", kills, 128*mib)
	later := killed("b", in(-20), in(-10))
	l.setStates(later)
	l.wantSamples("prod/db", kills, 128*mib, 128*mib)
	later.RestartCount++
	l.setStates(later)
	l.awaitPodEvents()
	l.wantSamples("prod/db", kills, 128*mib, 128*mib)
}
