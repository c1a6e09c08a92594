package kubernetes_test

import (
	"fmt"
	"net/http"
	"path"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/tidemark-project/tidemark/internal/kube"
	tidemarkv1 "github.com/tidemark-project/tidemark/proto/tidemark/v1"
)

// annotateBefore gives an annotation of the pod db-0 a new value before each of the agent's requests that matches.
func (l *lab) annotateBefore(name string, matches func(*http.Request) bool) {
	var changes atomic.Int64
	l.agent.Wrap(func(next http.RoundTripper) http.RoundTripper {
		return roundTripper(func(r *http.Request) (*http.Response, error) {
			if matches(r) {
				patch := fmt.Appendf(nil, `{"metadata": {"annotations": {%q: "%d"}}}`, name, changes.Add(1))
				if _, err := l.Client.CoreV1().Pods(l.namespace).Patch(l.t.Context(), "db-0", types.MergePatchType, patch, metav1.PatchOptions{}); err != nil {
					return nil, err
				}
			}
			return next.RoundTrip(r)
		})
	})
}

func isEviction(r *http.Request) bool { return path.Base(r.URL.Path) == "eviction" }

func isTrialOfSuccessor(r *http.Request) bool {
	return r.Method == http.MethodPost && path.Base(r.URL.Path) == "pods"
}

// rescueOnFullNode has the only replica killed, and recommends more memory than its node has. It returns the UID of that pod.
func (s *site) rescueOnFullNode() types.UID {
	killed := s.pods()[0].UID
	s.killOnFullNode("db-0/db", 2400<<20)
	r := s.memoryAdvice("db", 2048, 3072)
	afterKill(r)
	s.events <- r
	return killed
}

func TestPodThatChangesDuringEveryStepIsEvicted(t *testing.T) {
	t.Parallel()
	l := newLab(t)
	l.annotateBefore("heartbeat", func(r *http.Request) bool { return r.URL.Query().Has("dryRun") })
	s := l.newSite().withWebhook().start()
	s.addStatefulSet(1, nil)
	killed := s.rescueOnFullNode()

	s.awaitPods(1)
	require.NotEqual(t, killed, s.pods()[0].UID)
	require.Equal(t, "1 3Gi 2 3Gi", describe(resourcesOf(s.pods()[0], "db")))
}

func TestPodWhoseDataGainValueJustBeforeItsEvictionStays(t *testing.T) {
	t.Parallel()
	l := newLab(t)
	l.annotateBefore(kube.SafeToEvictAnnotation, isTrialOfSuccessor)
	s := l.newSite().withWebhook().start()
	s.addStatefulSet(1, func(set *appsv1.StatefulSet) {
		pod := &set.Spec.Template
		pod.Annotations[kube.SafeToEvictAnnotation] = "true"
		pod.Spec.Volumes = []corev1.Volume{{Name: "data", VolumeSource: corev1.VolumeSource{EmptyDir: &corev1.EmptyDirVolumeSource{}}}}
		pod.Spec.Containers[1].VolumeMounts = []corev1.VolumeMount{{Name: "data", MountPath: "/data"}}
	})
	killed := s.rescueOnFullNode()

	s.awaitExplanation("it would lose the data in its volume data")
	require.Equal(t, killed, s.pods()[0].UID)
}

func TestEvictionIsNotRepeatedOnceThePolicyOrTheWorkloadForbidsIt(t *testing.T) {
	t.Parallel()
	for name, test := range map[string]struct {
		forbid func(*site)
		stays  string
	}{
		"policy": {func(s *site) {
			r := s.memoryAdvice("db", 2048, 3072)
			afterKill(r)
			r.Disruption, r.PolicyDisruption = none, none
			s.events <- r
			s.awaitReceived()
		}, "allows no restart"},
		"workload": {func(s *site) {
			s.patchStatefulSet(`{"spec": {"updateStrategy": {"type": "OnDelete", "rollingUpdate": null}, "template": {"metadata": {"labels": {"v": "2"}}}}}`)
			require.Eventually(s.t, func() bool {
				set, err := s.Client.AppsV1().StatefulSets(s.namespace).Get(s.t.Context(), "db", metav1.GetOptions{})
				return err == nil && set.Status.ObservedGeneration == set.Generation
			}, patience, 50*time.Millisecond)
		}, "OnDelete holds back"},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			s := newLab(t).newSite()
			forbid := sync.OnceFunc(func() { test.forbid(s) })
			s.annotateBefore("heartbeat", func(r *http.Request) bool {
				if !isTrialOfSuccessor(r) {
					return false
				}
				forbid()
				return true
			})
			s.withWebhook().start()
			s.addStatefulSet(1, nil)
			killed := s.rescueOnFullNode()

			s.awaitExplanation(test.stays)
			require.Equal(t, killed, s.pods()[0].UID)
		})
	}
}

func TestEvictionIsNotRepeatedOnceAPersonHasStoppedTheAgent(t *testing.T) {
	t.Parallel()
	for name, stop := range map[string]func(*site){
		"pause":   func(s *site) { s.running.TogglePause() },
		"opt-out": func(s *site) { s.patchStatefulSet(`{"metadata": {"annotations": {"tidemark.dev/opt-out": "true"}}}`) },
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			s := newLab(t).newSite()
			var isStopped atomic.Bool
			s.annotateBefore("heartbeat", func(r *http.Request) bool {
				if !isEviction(r) || r.URL.Query().Has("dryRun") || isStopped.Load() {
					return false
				}
				stop(s)
				isStopped.Store(true)
				return true
			})
			s.withWebhook().start()
			s.addStatefulSet(1, nil)
			killed := s.rescueOnFullNode()

			require.Eventually(t, isStopped.Load, patience, 50*time.Millisecond)
			s.awaitReconciled()
			pods := s.pods()
			require.Len(t, pods, 1)
			require.Equal(t, killed, pods[0].UID)
		})
	}
}

func TestEvictionThatAlwaysConflictsIsExplained(t *testing.T) {
	t.Parallel()
	l := newLab(t)
	l.annotateBefore("heartbeat", isEviction)
	s := l.newSite().withWebhook().start()
	s.addStatefulSet(1, nil)
	killed := s.rescueOnFullNode()

	s.awaitExplanation("the pod db-0 has just changed")
	require.Equal(t, killed, s.pods()[0].UID)
}

// awaitExplanation waits until the agent has reported a text to the server.
func (s *site) awaitExplanation(text string) {
	s.t.Helper()
	require.Eventually(s.t, func() bool {
		return slices.ContainsFunc(s.reported(), func(r *tidemarkv1.ReportScalingRequest) bool { return strings.Contains(r.GetMessage(), text) })
	}, patience, 50*time.Millisecond)
}

// killOnFullNode puts a container into a crash loop until it has some memory. Its node defers all resizes, but takes new pods.
func (l *lab) killOnFullNode(container string, needs int64) {
	_, err := l.Client.CoreV1().Nodes().Patch(l.t.Context(), l.namespace, types.MergePatchType, []byte(`{"spec": {"taints": null}}`), metav1.PatchOptions{})
	require.NoError(l.t, err, "a new node is tainted as not ready")
	ready := l.readyPods()
	l.kubelet.RefuseResizes(corev1.PodReasonDeferred)
	l.kubelet.RestartKilled()
	l.kubelet.Need(container, needs, 0)
	l.awaitPods(ready - 1)
}

// The planner knows a budget only by the words of the API server's answer.
func TestBudgetThatForbidsAnEvictionIsNamed(t *testing.T) {
	t.Parallel()
	s := newLab(t).newSite().withWebhook().start()
	s.addStatefulSet(1, nil)
	s.post("/apis/policy/v1", "poddisruptionbudgets", "{metadata: {name: all}, spec: {minAvailable: 1, selector: {}}}")
	killed := s.rescueOnFullNode()
	s.awaitExplanation("a PodDisruptionBudget forbids it")
	require.Equal(t, killed, s.pods()[0].UID)
}
