package kubernetes_test

import (
	"net/http"
	"slices"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	admissionv1 "k8s.io/api/admission/v1"
	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"
)

// atMost2560 is a rule for new pods, from which a label exempts.
const atMost2560 = "('exempt' in object.metadata.labels || " +
	"object.spec.containers.all(c, !quantity(c.resources.limits.memory).isGreaterThan(quantity('2560Mi'))))"

func (l *lab) labelPod(name string) {
	patch := []byte(`{"metadata": {"labels": {"exempt": "true"}}}`)
	_, err := l.Client.CoreV1().Pods(l.namespace).Patch(l.t.Context(), name, types.MergePatchType, patch, metav1.PatchOptions{})
	require.NoError(l.t, err)
}

func TestPodGetsOnlyWhatAPolicyForNewPodsAdmits(t *testing.T) {
	t.Parallel()
	onDelete := func(set *appsv1.StatefulSet) { set.Spec.UpdateStrategy.Type = appsv1.OnDeleteStatefulSetStrategyType }
	for name, try := range map[string]func(*site){
		"as it is":                func(*site) {},
		"with a label on the pod": func(s *site) { s.labelPod("db-0") },
		"with one in a new template": func(s *site) {
			s.patchStatefulSet(`{"spec": {"template": {"metadata": {"labels": {"exempt": "true"}}}}}`)
		},
		"with one on an outdated pod": func(s *site) {
			s.patchStatefulSet(`{"spec": {"template": {"metadata": {"labels": {"v": "2"}}}}}`)
			s.labelPod("db-0")
		},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			s := newLab(t).newSite().withWebhook().start()
			s.addStatefulSet(1, onDelete)
			s.requireOfNewPods(atMost2560)
			try(s)
			s.events <- s.memoryAdvice("db", 2048, 4096)

			s.awaitExplanation("no new pod would be admitted with that (")
			s.awaitExplanation("against the rules")
			require.Equal(t, []int64{2560}, s.memory("db"))
		})
	}
}

func TestOneDryRunServesAllEqualPods(t *testing.T) {
	t.Parallel()
	for kind, test := range map[string]struct {
		add     func(*site)
		dryRuns int64
	}{
		"StatefulSet": {func(s *site) { s.addStatefulSet(3, nil) }, 3}, // A policy may go by their names.
		"Deployment":  {func(s *site) { s.addDeployment(3) }, 1},
	} {
		t.Run(kind, func(t *testing.T) {
			t.Parallel()
			s := newLab(t).newSite().withWebhook().start()
			test.add(s)
			var dryRuns atomic.Int64
			s.addOtherWebhook(func(*admissionv1.AdmissionRequest, *admissionv1.AdmissionResponse) { dryRuns.Add(1) })
			begin := time.Now()
			s.grow()

			require.Positive(t, dryRuns.Load())
			if time.Since(begin) < time.Minute { // Otherwise the agent has rightly asked again.
				require.Equal(t, test.dryRuns, dryRuns.Load())
			}
		})
	}
}

func TestPodThatIsKilledWhileDryRunsHangGetsTwiceItsFirstLimit(t *testing.T) {
	t.Parallel()
	s := newLab(t).newSite()
	s.agent.Wrap(func(next http.RoundTripper) http.RoundTripper {
		return roundTripper(func(r *http.Request) (*http.Response, error) {
			if r.URL.Query().Has("dryRun") {
				<-r.Context().Done()
			}
			return next.RoundTrip(r)
		})
	})
	s.start().addStatefulSet(1, nil)
	rescue := func(from, to int64) {
		r := s.memoryAdvice("db", from, to)
		afterKill(r)
		s.events <- r
	}
	rescue(2048, 3072)
	s.awaitMemory("db", 3072)
	hasRecord := func(c corev1.PodCondition) bool { return c.Type == "sizes.tidemark.dev/db" }
	require.True(t, slices.ContainsFunc(s.pods()[0].Status.Conditions, hasRecord))

	s.stop()
	s.patchStatefulSet(`{"spec": {"updateStrategy": {"type": "OnDelete", "rollingUpdate": null}, "template": ` + memoryPatch("16Gi") + `}}`)
	s.start()
	rescue(3072, 16384)
	s.awaitMemory("db", 4096)
	s.awaitExplanation("the API server has not answered within a second")
	require.Equal(t, []int64{4096}, s.memory("db"))
}
