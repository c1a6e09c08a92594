package kubernetes_test

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"google.golang.org/protobuf/proto"
	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	tidemarkv1 "github.com/tidemark-project/tidemark/proto/tidemark/v1"
	"github.com/tidemark-project/tidemark/recommender/reason"
)

// loadAdvice recommends a CPU request that follows the load, under a limit of two cores.
func (l *lab) loadAdvice(from, to int32) *tidemarkv1.Recommendation {
	r := l.memoryAdvice("db", 2048, 2048)
	r.Current.CpuMillis, r.Target.CpuMillis = from, to
	r.Disruption, r.Reasons = none, []*tidemarkv1.Reason{{Code: reason.FollowsLoad}}
	return r
}

// requireUndisturbed checks that the pods are those from before, that none has restarted, and that the template is the first.
func (l *lab) requireUndisturbed(before []corev1.Pod) {
	l.t.Helper()
	pods := l.pods()
	require.Len(l.t, pods, len(before))
	for i, pod := range pods {
		require.Equal(l.t, before[i].UID, pod.UID)
		require.Zero(l.t, pod.Status.ContainerStatuses[1].RestartCount)
	}
	set, err := l.Client.AppsV1().StatefulSets(l.namespace).Get(l.t.Context(), "db", metav1.GetOptions{})
	require.NoError(l.t, err)
	require.EqualValues(l.t, 1, set.Generation)
}

func restartsFor(name corev1.ResourceName) func(*appsv1.StatefulSet) {
	return func(set *appsv1.StatefulSet) {
		set.Spec.Template.Spec.Containers[1].ResizePolicy = []corev1.ContainerResizePolicy{{ResourceName: name, RestartPolicy: corev1.RestartContainer}}
	}
}

func TestCPUFollowsTheLoadInPlace(t *testing.T) {
	t.Parallel()
	for name, change := range map[string]func(*appsv1.StatefulSet){
		"restarts for memory": restartsFor(corev1.ResourceMemory),
		"OnDelete":            func(set *appsv1.StatefulSet) { set.Spec.UpdateStrategy.Type = appsv1.OnDeleteStatefulSetStrategyType },
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			l := newLab(t)
			l.addStatefulSet(2, change)
			before, current := l.pods(), int32(1000)
			for _, target := range []int32{1500, 300, 1000, 1500, 1000, 700} {
				require.NoError(t, l.apply(l.loadAdvice(current, target), nil))
				for _, pod := range l.pods() {
					require.EqualValues(t, target, pod.Status.ContainerStatuses[1].Resources.Requests.Cpu().MilliValue())
				}
				current = target
			}
			l.requireUndisturbed(before)
		})
	}
}

func TestCPUThatFollowsTheLoadIsRefusedRatherThanRestarted(t *testing.T) {
	t.Parallel()
	l := newLab(t)
	l.addStatefulSet(2, restartsFor(corev1.ResourceCPU))
	before := l.pods()
	for _, target := range []int32{1500, 500} {
		require.ErrorContains(t, l.apply(l.loadAdvice(1000, target), nil), "allows no restart")
	}
	l.requireUndisturbed(before)
}

func TestCPUFollowsTheLoadAfterAChangeThatReachedOnlySomePods(t *testing.T) {
	t.Parallel()
	l := newLab(t)
	l.addStatefulSet(2, nil)
	l.awaitError(l.loadAdvice(1000, 1500), "resized the pod db-0")
	require.NoError(t, l.apply(l.loadAdvice(1000, 800), nil))
	l.requireSize(2, resources("800m", "2Gi", "2", "2Gi"))
}

func TestCPUThatANodeHasNoRoomForIsTakenBackWhenTheLoadFalls(t *testing.T) {
	t.Parallel()
	for name, target := range map[string]int32{"to the same": 1000, "to less": 800} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			s := newLab(t).newSite().start()
			s.addStatefulSet(1, nil)
			before := s.pods()
			s.kubelet.RefuseResizes(corev1.PodReasonDeferred)
			s.awaitError(s.loadAdvice(1000, 1500), "has no room")
			s.events <- s.loadAdvice(1000, target)
			require.Eventually(t, func() bool {
				return s.pods()[0].Spec.Containers[1].Resources.Requests.Cpu().MilliValue() == int64(target)
			}, patience, 50*time.Millisecond)
			s.requireUndisturbed(before)
		})
	}
}

func TestNewAgentDoesNotNudgeAPodThatGotOnlyCPU(t *testing.T) {
	t.Parallel()
	l := newLab(t)
	l.addStatefulSet(1, restartsFor(corev1.ResourceCPU)) // so the run is no older than the resize
	r := l.memoryAdvice("db", 2048, 2048)
	r.Target.CpuMillis, r.Disruption, r.PolicyDisruption = 1500, restart, restart
	require.NoError(t, l.apply(r, nil))

	s := l.newSite().start()
	s.events <- l.memoryAdvice("db", 2048, 2048)
	s.awaitIdle()
	l.requireSize(1, resources("1500m", "2Gi", "2", "2Gi"))
}

// temporarily moves the CPU request and limit as the server does for a surge. The lasting ones are one core and two.
func temporarily(request, limit, toRequest, toLimit int32) func(*tidemarkv1.Recommendation) {
	return func(r *tidemarkv1.Recommendation) {
		r.Current, r.CurrentLimits = proto.CloneOf(r.GetCurrent()), proto.CloneOf(r.GetCurrentLimits())
		r.Current.CpuMillis, r.CurrentLimits.CpuMillis, r.Target.CpuMillis, r.TargetLimits.CpuMillis = request, limit, toRequest, toLimit
		lasting := &tidemarkv1.Cpu{RequestMillis: 1000, LimitMillis: 2000}
		r.LastingCpu = &tidemarkv1.LastingCpu{Current: lasting, Recommended: lasting, Target: lasting}
		if toLimit != limit {
			r.Disruption, r.Adjustments = none, []*tidemarkv1.Adjustment{{Resource: "cpu", Temporary: true, Urgent: toLimit > limit}}
		}
	}
}

func TestCPULimitRisesAndReturnsWithoutItsRequest(t *testing.T) {
	t.Parallel()
	s := newLab(t).newSite().withWebhook().start()
	s.addStatefulSet(2, nil)
	recommend := func(from, to int32) {
		r := s.memoryAdvice("db", 2048, 2048)
		temporarily(1000, from, 1000, to)(r)
		s.events <- r
	}
	recommend(2000, 4000)
	require.EqualValues(t, 4000, s.awaitApplied().GetLimits().GetCpuMillis())
	s.requireSize(2, resources("1", "2Gi", "4", "2Gi"))

	recommend(4000, 4000)
	s.deletePod()
	s.awaitResources("db", "1 2Gi 4 2Gi")
	before := s.pods()
	require.EqualValues(t, 2, before[0].Generation, "it has started with the lasting size")

	recommend(4000, 2000)
	require.EqualValues(t, 2000, s.awaitApplied().GetLimits().GetCpuMillis())
	s.requireSize(2, resources("1", "2Gi", "2", "2Gi"))
	s.requireUndisturbed(before)
}
