package kubernetes_test

import (
	"fmt"
	"net/http"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/resource"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"

	tidemarkv1 "github.com/tidemark-project/tidemark/proto/tidemark/v1"
	"github.com/tidemark-project/tidemark/recommender/reason"
)

// awaitError takes steps until one ends with a text.
func (l *lab) awaitError(r *tidemarkv1.Recommendation, text string) {
	l.t.Helper()
	require.EventuallyWithT(l.t, func(t *assert.CollectT) { assert.ErrorContains(t, l.step(r, nil), text) }, patience, 50*time.Millisecond)
}

func (l *lab) limitMemory(most string) {
	_, err := l.Client.CoreV1().LimitRanges(l.namespace).Create(l.t.Context(), &corev1.LimitRange{
		ObjectMeta: metav1.ObjectMeta{Name: "small"},
		Spec: corev1.LimitRangeSpec{Limits: []corev1.LimitRangeItem{
			{Type: corev1.LimitTypeContainer, Max: corev1.ResourceList{"memory": resource.MustParse(most)}},
		}},
	}, metav1.CreateOptions{})
	require.NoError(l.t, err)
	l.awaitRefusal("maximum memory", nil)
}

// withoutRequests makes pods that cannot be resized in place, as their QoS class would change.
func withoutRequests(set *appsv1.StatefulSet) {
	for i := range set.Spec.Template.Spec.Containers {
		set.Spec.Template.Spec.Containers[i].Resources = corev1.ResourceRequirements{}
	}
}

const atLeast1536 = "!quantity(object.spec.containers[1].resources.limits.memory).isLessThan(quantity('1536Mi'))"

func TestNewPodGetsTheSizeThatItCanStartWith(t *testing.T) {
	for name, test := range map[string]struct {
		first, second int64
		prevent       func(*lab)
		said          string
	}{
		"a raise finds no node":   {3072, 4096, func(l *lab) { l.kubelet.SetRoom(3 << 30) }, "restored 1 CPU and 3Gi memory, as no node had room"},
		"a raise is refused":      {3072, 4096, func(l *lab) { l.limitMemory("3Gi") }, "has a maximum of 3Gi"},
		"a scale-down is refused": {1536, 1024, func(l *lab) { l.requireOfNewPods(atLeast1536) }, "restored 1 CPU and 1536Mi memory, as new pods were refused"},
	} {
		for kind, add := range kinds {
			t.Run(kind+" where "+name, func(t *testing.T) {
				t.Parallel()
				s := newLab(t).newSite().withWebhook().start()
				add(s.lab, 2)
				s.resize(s.memoryAdvice("db", 2048, test.first))
				s.awaitApplied()
				s.resize(s.memoryAdvice("db", test.first, test.second))
				s.awaitApplied()
				s.server.Stop()
				test.prevent(s.lab)
				s.deletePod()
				s.awaitPods(2)
				require.ElementsMatch(t, []int64{test.first, test.second}, s.memory("db"))
				require.EventuallyWithT(t, func(t *assert.CollectT) {
					state := s.options.Monitor.State()
					assert.Contains(t, fmt.Sprint(state.GetProblems(), state.GetWarnings()), test.said)
				}, patience, 100*time.Millisecond)
			})
		}
	}
}

func TestHoldStopsNoRestore(t *testing.T) {
	t.Parallel()
	s := newLab(t).newSite().withWebhook().start()
	s.addStatefulSet(1, nil)
	s.grow()
	held := s.memoryAdvice("db", 3072, 3072)
	held.Reasons = []*tidemarkv1.Reason{{Code: reason.HoldUntil}}
	s.events <- held
	s.awaitEvents()
	s.kubelet.SetRoom(2 << 30)
	s.deletePod()
	s.awaitMemory("db", 2048)
}

func TestTemplateGetsOnlyWhatItsPodsWouldBeAdmittedWith(t *testing.T) {
	t.Parallel()
	l := newLab(t)
	l.addStatefulSet(3, func(set *appsv1.StatefulSet) {
		withoutRequests(set)
		set.Spec.Template.Spec.Containers[0].Name = "db" // A quota admits no container without a request.
		set.Spec.Template.Spec.Containers = set.Spec.Template.Spec.Containers[:1]
	})
	l.post("/api/v1", "resourcequotas", "{metadata: {name: team}, spec: {hard: {requests.memory: 9Gi}, scopes: [NotBestEffort]}}")
	require.ErrorContains(t, l.apply(l.advice(rolling, 1000, 4, 3, 3), force), "it gets 3Gi of memory instead of 4Gi: the ResourceQuota team")
	require.Equal(t, []int64{3072, 3072, 3072}, l.memory("db"))
}

func TestTemplateIsRestored(t *testing.T) {
	for refusal, prevent := range map[string]func(*lab){
		"new pods were refused": func(l *lab) {
			limitMemory := sync.OnceFunc(func() { l.limitMemory("2Gi") })
			l.agent = l.hookedAgent(func(r *http.Request) { // It comes after the agent's dry run.
				if r.Header.Get("Content-Type") == string(types.ApplyPatchType) {
					limitMemory()
				}
			})
		},
		"no node had room": func(l *lab) { l.kubelet.SetRoom(2 << 30) },
	} {
		t.Run(refusal, func(t *testing.T) {
			t.Parallel()
			l := newLab(t)
			l.addStatefulSet(3, withoutRequests)
			before := l.pods()[0].UID
			prevent(l)
			l.awaitError(l.advice(rolling, 1000, 4, 3, 3), refusal)
			l.awaitPods(3)
			require.Equal(t, before, l.pods()[0].UID)
			require.NotContains(t, l.memory("db"), int64(4096))
		})
	}
}

func TestRolloutKeepsTheOtherContainersSize(t *testing.T) {
	t.Parallel()
	l := newLab(t)
	l.addStatefulSet(2, nil)
	l.kubelet.RefuseResizes(corev1.PodReasonInfeasible)
	require.NoError(t, l.apply(l.memoryAdvice("db", 2048, 3072), force))
	require.NoError(t, l.apply(l.memoryAdvice("proxy", 64, 128), force))
	require.Equal(t, []int64{3072, 3072}, l.memory("db"))
	require.Equal(t, []int64{128, 128}, l.memory("proxy"))
}

func TestLimitThatCannotFallIsKept(t *testing.T) {
	t.Parallel()
	l := newLab(t)
	l.addStatefulSet(2, nil)
	l.kubelet.RefuseResizes(corev1.PodReasonError)
	for range 2 {
		require.ErrorContains(t, l.apply(l.memoryAdvice("db", 2048, 1024), nil), "could not lower the memory limit")
		l.requireSize(2, resources("1", "2Gi", "2", "2Gi"))
	}
	require.EqualValues(t, 3, l.pods()[0].Generation, "it was tried once")
}

func TestRequestFallsBelowALimitThatCannot(t *testing.T) {
	t.Parallel()
	l := newLab(t)
	l.addStatefulSet(1, func(set *appsv1.StatefulSet) {
		containers := set.Spec.Template.Spec.Containers
		for i := range containers {
			if containers[i].Name == "db" {
				containers[i].Resources = resources("1", "2Gi", "2", "4Gi")
			}
		}
	})
	smaller := l.memoryAdvice("db", 2048, 1024)
	smaller.CurrentLimits, smaller.TargetLimits = nil, nil // so the limit is to keep its ratio
	l.kubelet.RefuseResizes(corev1.PodReasonError)
	l.awaitError(smaller, "kept the limit")

	l.kubelet.RefuseResizes("") // it objects only to the lower limit
	require.NoError(t, l.apply(smaller, nil))
	l.requireSize(1, resources("1", "1Gi", "2", "4Gi"))
}
