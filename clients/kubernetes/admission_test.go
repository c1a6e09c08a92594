package kubernetes_test

import (
	"bytes"
	"cmp"
	"encoding/json"
	"fmt"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
	jsonpatch "gopkg.in/evanphx/json-patch.v4"
	admissionv1 "k8s.io/api/admission/v1"
	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime"

	tidemarkv1 "github.com/tidemark-project/tidemark/proto/tidemark/v1"
)

// The tests that need a clock which stands still are in the simulation's burst_test.go.

// nextPod returns a pod as the controller of the first one would make it.
func (s *site) nextPod() *corev1.Pod {
	first := s.pods()[0]
	return &corev1.Pod{ObjectMeta: metav1.ObjectMeta{Labels: first.Labels, OwnerReferences: first.OwnerReferences}, Spec: template().Spec}
}

// awaitDryRun waits until the API server would create a pod with some resources of the container db, and returns that pod. The webhook
// does without a read that is late, so what depends on one may take several calls.
func (l *lab) awaitDryRun(pod *corev1.Pod, want string) (created *corev1.Pod) {
	l.t.Helper()
	pod.Name = cmp.Or(pod.Name, "next")
	require.EventuallyWithT(l.t, func(t *assert.CollectT) {
		var err error
		created, err = l.Client.CoreV1().Pods(l.namespace).Create(l.t.Context(), pod, metav1.CreateOptions{DryRun: []string{metav1.DryRunAll}})
		require.NoError(t, err)
		require.Equal(t, want, describe(resourcesOf(*created, "db")))
	}, patience, 100*time.Millisecond)
	return created
}

// admit calls the webhook without the API server, and returns the resources that the container db gets.
func (s *site) admit(pod *corev1.Pod, timeout time.Duration) string {
	object, err := json.Marshal(pod)
	require.NoError(s.t, err)
	review := admissionv1.AdmissionReview{Request: &admissionv1.AdmissionRequest{
		Kind: metav1.GroupVersionKind{Kind: "Pod"}, Operation: admissionv1.Create, Namespace: s.namespace, Object: runtime.RawExtension{Raw: object},
	}}
	body, err := json.Marshal(review)
	require.NoError(s.t, err)
	answer := httptest.NewRecorder()
	s.controller.probe.Webhook().ServeHTTP(answer, httptest.NewRequest(http.MethodPost, fmt.Sprint("/?timeout=", timeout), bytes.NewReader(body)))
	require.NoError(s.t, json.Unmarshal(answer.Body.Bytes(), &review))
	if review.Response.Patch != nil {
		patch, err := jsonpatch.DecodePatch(review.Response.Patch)
		require.NoError(s.t, err)
		object, err = patch.Apply(object)
		require.NoError(s.t, err)
	}
	var admitted corev1.Pod
	require.NoError(s.t, json.Unmarshal(object, &admitted))
	return describe(resourcesOf(admitted, "db"))
}

// newSiteThatMayHang returns a site, and a switch that makes the agent's reads hang, apart from its watches.
func newSiteThatMayHang(t *testing.T) (*site, *atomic.Bool) {
	t.Parallel()
	l, hangs := newLab(t), &atomic.Bool{}
	l.agent.Wrap(func(next http.RoundTripper) http.RoundTripper {
		return roundTripper(func(r *http.Request) (*http.Response, error) {
			if hangs.Load() && r.Method == http.MethodGet && !r.URL.Query().Has("watch") {
				select {
				case <-r.Context().Done():
				case <-t.Context().Done():
				}
			}
			return next.RoundTrip(r)
		})
	})
	return l.newSite().withWebhook().start(), hangs
}

// The site's webhook has a timeout of 30 seconds, and gives up on a read after a quarter of that.
func TestWebhookAnswersForAsLongAsTheAPIServerWaits(t *testing.T) {
	s, hangs := newSiteThatMayHang(t)
	s.addStatefulSet(1, nil)
	s.grow()
	s.awaitIdle()

	hangs.Store(true)
	s.requireSuccessor("3Gi")
}

func TestPodOfAJobGetsItsSizeWhileReadsHang(t *testing.T) {
	s, hangs := newSiteThatMayHang(t)
	s.post("/apis/batch/v1", "cronjobs", `{metadata: {name: db}, spec: {schedule: "@daily", jobTemplate: {spec: {template: {spec: `+fmt.Sprintf(podSpec, "Never")+`}}}}}`)
	s.awaitReport(s.cronJobAdvice())
	s.awaitIdle()

	hangs.Store(true)
	pod := &corev1.Pod{Spec: template().Spec}
	pod.OwnerReferences = []metav1.OwnerReference{{APIVersion: "batch/v1", Kind: "Job", Name: "db-29460960", Controller: new(true)}}
	require.Equal(t, "1 3Gi 2 3Gi", s.admit(pod, time.Second))
}

func TestNoteCountsBeforeTheWatchShowsIt(t *testing.T) {
	s, hangs := newSiteThatMayHang(t)
	s.addStatefulSet(1, nil)
	s.events <- s.memoryAdvice("db", 2048, 2048)
	s.awaitIdle()
	s.watchGate.Lock()
	defer s.watchGate.Unlock()

	raise := s.memoryAdvice("db", 2048, 3072)
	s.controller.Observe(raise.GetService(), raise)
	require.Eventually(t, func() bool {
		_, _, _ = s.controller.ApplyWithLimits(t.Context(), raise)
		set, err := s.Client.AppsV1().StatefulSets(s.namespace).Get(t.Context(), "db", metav1.GetOptions{})
		return err == nil && strings.Contains(fmt.Sprint(set.Annotations), "3Gi")
	}, patience, 100*time.Millisecond)
	hangs.Store(true)
	require.Equal(t, "1 3Gi 2 3Gi", s.admit(s.nextPod(), time.Second))
}

func TestEditedTemplateCountsBeforeTheWatchShowsIt(t *testing.T) {
	s, hangs := newSiteThatMayHang(t)
	s.addStatefulSet(1, func(set *appsv1.StatefulSet) { set.Spec.UpdateStrategy.Type = appsv1.OnDeleteStatefulSetStrategyType })
	s.grow()
	s.awaitIdle()
	s.watchGate.Lock()
	defer s.watchGate.Unlock()

	pod := s.nextPod()
	pod.Spec.Containers[1].Resources = resources("1", "1Gi", "2", "1Gi")
	s.awaitDryRun(pod, "1 3Gi 2 3Gi") // as if another webhook had changed it
	s.patchStatefulSet(`{"spec": {"template": ` + memoryPatch("1Gi") + `}}`)
	require.Equal(t, "1 1Gi 2 1Gi", s.admit(pod, 30*time.Second))
	hangs.Store(true)
	require.Equal(t, "1 1Gi 2 1Gi", s.admit(pod, time.Second))
}

func TestEmptyPodLevelResourcesCountAsNone(t *testing.T) {
	t.Parallel()
	s := newLab(t).newSite().withWebhook().start()
	s.addStatefulSet(1, func(set *appsv1.StatefulSet) { set.Spec.Template.Spec.Resources = &corev1.ResourceRequirements{} })
	r := s.memoryAdvice("db", 2048, 2048)
	r.StartupBoost = &tidemarkv1.StartupBoost{Factor: 3}
	s.events <- r
	s.awaitIdle()

	pod := s.nextPod()
	pod.Spec.Resources = &corev1.ResourceRequirements{}
	require.Eventually(t, func() bool { return s.admit(pod, 30*time.Second) == "3 2Gi 6 2Gi" }, patience, 100*time.Millisecond)
}

func TestBoostIsCutToALimitRangeAndAddedOnce(t *testing.T) {
	t.Parallel()
	s := newLab(t).newSite().withWebhook().start()
	s.addStatefulSet(1, nil)
	s.post("/api/v1", "limitranges", "{metadata: {name: range}, spec: {limits: [{type: Container, max: {cpu: 5, memory: 8Gi}}]}}")
	s.awaitRefusal("maximum memory", nil)
	r := s.memoryAdvice("db", 2048, 2048)
	r.StartupBoost = &tidemarkv1.StartupBoost{Factor: 3}
	s.events <- r

	boosted := s.awaitDryRun(s.nextPod(), "3 2Gi 5 2Gi")
	boosted.UID, boosted.ManagedFields = "", nil
	require.Equal(t, boosted.Annotations, s.awaitDryRun(boosted, "3 2Gi 5 2Gi").Annotations)
}
