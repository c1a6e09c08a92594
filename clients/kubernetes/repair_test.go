package kubernetes_test

import (
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	policyv1 "k8s.io/api/policy/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/apimachinery/pkg/util/intstr"

	tidemarkv1 "github.com/tidemark-project/tidemark/proto/tidemark/v1"
)

// crash adds a StatefulSet whose only container needs 3 GiB and dies too quickly to be seen running.
func (l *lab) crash(replicas int32, change func(*appsv1.StatefulSet)) {
	l.addStatefulSet(replicas, func(set *appsv1.StatefulSet) {
		spec := &set.Spec.Template.Spec
		spec.Containers, spec.Volumes = spec.Containers[1:], []corev1.Volume{{Name: "data"}} // an emptyDir
		if change != nil {
			change(set)
		}
	})
	l.kubelet.Need("db", 3<<30, 0)
	l.awaitPods(0)
}

func mountEmptyDir(set *appsv1.StatefulSet) {
	set.Spec.Template.Spec.Containers[0].VolumeMounts = []corev1.VolumeMount{{Name: "data", MountPath: "/data"}}
}

func TestContainerKilledTwiceIsNudgedEachTime(t *testing.T) {
	t.Parallel()
	s := newLab(t).newSite().start()
	s.events <- &tidemarkv1.Recommendation{Service: s.namespace + "/db"}
	s.crash(1, nil)
	for _, mebibytes := range []int64{3072, 4096} {
		s.kubelet.Need("db", mebibytes<<20, 0)
		s.awaitPods(0)
		s.kubelet.Need("db", mebibytes<<20, time.Hour)
		s.resize(s.memoryAdvice("db", mebibytes-1024, mebibytes))
		require.Equal(t, mebibytes<<20, s.awaitApplied().GetLimits().GetMemoryBytes())
		s.kubelet.Need("db", mebibytes<<20, 0)
		s.awaitIdle()
		s.awaitPods(1)
	}
	require.EqualValues(t, 2, s.pods()[0].Status.ContainerStatuses[0].RestartCount)
}

func TestSidecarThatDiesAtOnceIsRescuedInPlace(t *testing.T) {
	for name, delay := range map[string]time.Duration{"idle node": 0, "busy node": 700 * time.Millisecond} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			s := newLab(t).newSite().withWebhook().start()
			s.addStatefulSet(1, nil)
			before := s.pods()[0].UID
			s.kubelet.Need("proxy", 100<<20, 0)
			s.awaitPods(0)
			s.kubelet.SetDelay(delay)
			s.resize(s.memoryAdvice("proxy", 64, 128))
			s.awaitPods(1)
			require.Equal(t, before, s.pods()[0].UID)
			require.Equal(t, []int64{2048}, s.memory("db"))
		})
	}
}

func TestRescueIsNotReportedAsMadeWhileTheWatchLags(t *testing.T) {
	t.Parallel()
	s := newLab(t).newSite().withWebhook().start()
	s.crash(1, nil)
	s.events <- s.memoryAdvice("db", 2048, 2048)
	s.awaitIdle()
	s.watchGate.Lock()
	catchUp := sync.OnceFunc(s.watchGate.Unlock)
	defer catchUp()

	rescue := s.memoryAdvice("db", 2048, 3072)
	afterKill(rescue)
	s.controller.Observe(rescue.GetService(), rescue)
	var err error
	require.Eventually(t, func() bool {
		_, _, err = s.controller.ApplyWithLimits(t.Context(), rescue)
		return err == nil || strings.Contains(err.Error(), "not in force yet")
	}, patience, 100*time.Millisecond)
	require.Zero(t, s.readyPods())
	require.Error(t, err)

	catchUp()
	s.events <- rescue
	s.awaitApplied()
	s.awaitPods(1)
}

func TestChangeThatIsUnderWayEndsWhenTheSourceConfirmsAKillAtItsLimit(t *testing.T) {
	t.Parallel()
	s := newLab(t).newSite().start()
	s.crash(1, nil)
	s.resize(s.memoryAdvice("db", 2048, 2560))

	confirmed := s.memoryAdvice("db", 2560, 2560)
	confirmed.ConfirmedKillMemoryBytes = 2560 << 20
	s.events <- confirmed
	s.awaitApplied()
}

func TestPodWhoseRuntimeIsKilledIsRepairedLikeAnyOther(t *testing.T) {
	t.Parallel()
	s := newLab(t).newSite().withWebhook().start()
	s.kubelet.KillInRuntime()
	s.crash(1, nil)
	s.events <- s.memoryAdvice("db", 2048, 3072)
	s.awaitPods(1)
	require.Equal(t, []int64{3072}, s.memory("db"))
}

func TestPodThatDiesAtOnceIsReplaced(t *testing.T) {
	for name, test := range map[string]struct {
		replicas   int32
		set        func(*appsv1.StatefulSet)
		disruption tidemarkv1.Disruption
	}{
		"single":   {1, nil, rolling},
		"parallel": {3, nil, rolling},
		"ordered":  {3, func(set *appsv1.StatefulSet) { set.Spec.PodManagementPolicy = appsv1.OrderedReadyPodManagement }, rolling},
		"emptyDir": {1, mountEmptyDir, restart},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			s := newLab(t).newSite().withWebhook().start()
			s.crash(test.replicas, test.set)
			r := s.memoryAdvice("db", 2048, 3072)
			r.Disruption, r.PolicyDisruption = test.disruption, test.disruption
			s.events <- r
			for deadline := time.Now().Add(patience); s.readyPods() < int(test.replicas); time.Sleep(10 * time.Millisecond) {
				require.GreaterOrEqual(t, len(s.pods()), int(test.replicas)-1, "one at a time")
				require.True(t, time.Now().Before(deadline), "the pods do not become ready: %s", s.options.Monitor.State().GetProblems())
			}
			s.awaitApplied()
		})
	}
}

func TestRepairSurvivesARestartAndEvictsNothingUnderAHold(t *testing.T) {
	t.Parallel()
	l := newLab(t)
	l.crash(1, nil)
	l.awaitError(l.memoryAdvice("db", 2048, 3072), "resized the pod")
	l.patchStatefulSet(`{"metadata": {"annotations": {"size.tidemark.dev/db": null}}}`) // The pods have a size that was never noted.

	dry := l.newSite()
	dry.actuator.DryRun = true
	dry.start().events <- l.memoryAdvice("db", 3072, 3072)
	dry.awaitIdle()
	require.EqualValues(t, 2, l.pods()[0].Generation)

	s := l.newSite().withWebhook().start()
	held := l.memoryAdvice("db", 3072, 3072)
	held.Reasons = []*tidemarkv1.Reason{{Code: "HOLD"}}
	down := l.pods()[0].UID
	s.events <- held
	s.awaitProblem("its changes are on hold")
	require.Equal(t, down, l.pods()[0].UID)

	s.events <- l.memoryAdvice("db", 3072, 3072)
	l.awaitPods(1)
}

func TestPodThatMustNotBeReplacedIsNamed(t *testing.T) {
	t.Parallel()
	var checks []func() // all wait for the same half minute
	for problem, prepare := range map[string]func(*site){
		"disruption: none":    func(s *site) { s.withWebhook().crash(1, nil) },
		"would lose the data": func(s *site) { s.withWebhook().crash(1, mountEmptyDir) },
		"--admission-listen":  func(s *site) { s.crash(1, nil) },
		"does not call the admission webhook": func(s *site) {
			s.withWebhook().crash(1, nil)
			_, err := s.Client.AdmissionregistrationV1().MutatingWebhookConfigurations().Patch(t.Context(), s.namespace, types.JSONPatchType,
				[]byte(`[{"op": "add", "path": "/webhooks/0/namespaceSelector/matchLabels/sized", "value": "true"}]`), metav1.PatchOptions{})
			require.NoError(t, err)
		},
		"a PodDisruptionBudget forbids it": func(s *site) {
			s.withWebhook().crash(1, nil)
			_, err := s.Client.PolicyV1().PodDisruptionBudgets(s.namespace).Create(t.Context(), &policyv1.PodDisruptionBudget{
				ObjectMeta: metav1.ObjectMeta{Name: "all"},
				Spec:       policyv1.PodDisruptionBudgetSpec{MinAvailable: new(intstr.FromInt32(1)), Selector: &metav1.LabelSelector{}},
			}, metav1.CreateOptions{})
			require.NoError(t, err)
		},
	} {
		s := newLab(t).newSite()
		prepare(s)
		before, r := s.pods()[0].UID, s.memoryAdvice("db", 2048, 3072)
		if problem == "disruption: none" {
			r.Disruption, r.PolicyDisruption = none, none
		}
		s.start().resize(r)
		checks = append(checks, func() {
			s.awaitProblem("the resize of the pod db-0 did not take")
			s.awaitProblem(problem)
			require.Equal(t, before, s.pods()[0].UID)
			require.Equal(t, []int64{3072}, s.memory("db"))
		})
	}
	for _, check := range checks {
		check()
	}
}
