package kubernetes_test

import (
	"net/http"
	"path"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/client-go/dynamic"

	tidemarkv1 "github.com/tidemark-project/tidemark/proto/tidemark/v1"
)

// pauseBefore has the agent paused just before its first request that matches. The function that it returns waits for that, and then
// for the end of the step.
func (s *site) pauseBefore(matches func(*http.Request) bool) (await func()) {
	var hasPaused atomic.Bool
	s.agent.Wrap(func(next http.RoundTripper) http.RoundTripper {
		return roundTripper(func(r *http.Request) (*http.Response, error) {
			if matches(r) && !hasPaused.Load() {
				s.running.TogglePause()
				hasPaused.Store(true)
			}
			return next.RoundTrip(r)
		})
	})
	return func() {
		require.Eventually(s.t, hasPaused.Load, patience, 50*time.Millisecond)
		s.awaitReconciled()
	}
}

// The call of Apply stands for an attempt that has begun before the pause, and has waited for another step of its workload.
func TestAttemptThatOutlastsAPauseChangesNothing(t *testing.T) {
	t.Parallel()
	for name, target := range map[string]*tidemarkv1.Size{
		"raise":      {CpuMillis: 1000, MemoryBytes: 3 << 30, Replicas: 1},
		"scale-down": {CpuMillis: 500, MemoryBytes: 2 << 30, Replicas: 1},
		"replicas":   {CpuMillis: 1000, MemoryBytes: 2 << 30, Replicas: 2},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			s := newLab(t).newSite().start()
			s.addDeployment(1)
			s.running.TogglePause()
			r := s.advice(rolling, 1000, 2, 1, 1)
			r.Target = target
			s.events <- r
			s.awaitIdle()

			_, err := s.controller.Apply(t.Context(), r)
			require.ErrorContains(t, err, "the agent is paused")
			require.Equal(t, tidemarkv1.ScalingOutcome_SCALING_OUTCOME_DEFERRED, outcomeOf(err))
			s.awaitIdle()
			s.requireSize(1, resources("1", "2Gi", "2", "2Gi"))

			s.running.TogglePause()
			s.awaitApplied()
		})
	}
}

func TestAttemptThatOutlastsAPauseChangesNoGroup(t *testing.T) {
	t.Parallel()
	s := newLab(t).newSite()
	s.actuator.Dynamic = dynamic.NewForConfigOrDie(s.Config)
	s.start().addDeployment(1)
	one := &tidemarkv1.Size{CpuMillis: 1000, MemoryBytes: 2 << 30, Replicas: 1}
	for _, step := range []struct {
		current, target *tidemarkv1.Size
		change          string
	}{
		{nil, one, "created the group"},
		{one, nil, "scaled the group"},
		{one, nil, "deleted the group"},
	} {
		r := s.advice(rolling, 1000, 2, 1, 1)
		r.Revision = time.Now().UnixMicro()
		r.Groups = []*tidemarkv1.Group{{Name: "spare", Current: step.current, Target: step.target}}
		awaitAnswer := func(text string) {
			require.EventuallyWithT(t, func(collect *assert.CollectT) {
				_, err := s.controller.Apply(t.Context(), r)
				assert.ErrorContains(collect, err, text)
			}, patience, 50*time.Millisecond)
		}
		s.events <- r
		s.awaitIdle()

		s.running.TogglePause()
		awaitAnswer("the agent is paused")
		s.running.TogglePause()
		awaitAnswer(step.change) // So the change was still to be made.
	}
}

// The webhook of a paused agent leaves a successor at the size of the template, so the eviction would gain nothing.
func TestPauseDuringTheDryRunsOfAnEvictionPostponesIt(t *testing.T) {
	t.Parallel()
	s := newLab(t).newSite()
	awaitPause := s.pauseBefore(isTrialOfSuccessor)
	s.withWebhook().start()
	s.addStatefulSet(1, nil)
	killed := s.rescueOnFullNode()

	awaitPause()
	requireKilledPod := func() {
		pods := s.pods()
		require.Len(t, pods, 1)
		require.Equal(t, killed, pods[0].UID)
	}
	requireKilledPod()

	// An attempt gets as far as the eviction only if the API server answers its reads in time.
	r := s.memoryAdvice("db", 2048, 3072)
	afterKill(r)
	require.EventuallyWithT(t, func(collect *assert.CollectT) {
		_, err := s.controller.Apply(t.Context(), r)
		assert.ErrorContains(collect, err, "the agent is paused")
		assert.Equal(collect, tidemarkv1.ScalingOutcome_SCALING_OUTCOME_DEFERRED, outcomeOf(err), "a pause is no obstacle of the pod")
	}, patience, 50*time.Millisecond)
	requireKilledPod()

	s.running.TogglePause()
	s.awaitPods(1)
	require.NotEqual(t, killed, s.pods()[0].UID)
	require.Equal(t, "1 3Gi 2 3Gi", describe(resourcesOf(s.pods()[0], "db")))
}

func TestChangeThatAPauseOvertakesStillGetsItsNote(t *testing.T) {
	t.Parallel()
	s := newLab(t).newSite()
	awaitPause := s.pauseBefore(func(r *http.Request) bool { return path.Base(r.URL.Path) == "resize" })
	s.start().addStatefulSet(1, nil)
	s.events <- s.memoryAdvice("db", 2048, 3072)

	awaitPause()
	s.awaitMemory("db", 3072)
	set, err := s.Client.AppsV1().StatefulSets(s.namespace).Get(t.Context(), "db", metav1.GetOptions{})
	require.NoError(t, err)
	require.Contains(t, set.Annotations["size.tidemark.dev/db"], "3Gi")
}
