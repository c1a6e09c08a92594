package kubernetes_test

import (
	"fmt"
	"log/slog"
	"net/http"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/client-go/dynamic"
	kubernetesclient "k8s.io/client-go/kubernetes"
	"k8s.io/client-go/rest"

	"github.com/tidemark-project/tidemark/clients/agent"
	"github.com/tidemark-project/tidemark/clients/kubernetes"
	tidemarkv1 "github.com/tidemark-project/tidemark/proto/tidemark/v1"
)

func withNativeSidecar(set *appsv1.StatefulSet) {
	set.Spec.Template.Spec.InitContainers = []corev1.Container{{
		Name: "logs", Image: "logs", RestartPolicy: new(corev1.ContainerRestartPolicyAlways), Resources: resources("100m", "64Mi", "200m", "512Mi"),
	}}
}

func TestSidecarGetsItsOwnRequestAndLimit(t *testing.T) {
	t.Parallel()
	s := newLab(t).newSite().withWebhook().start()
	s.addStatefulSet(2, withNativeSidecar)
	r := s.memoryAdvice("logs", 64, 128)
	r.CurrentLimits.MemoryBytes, r.TargetLimits.MemoryBytes = 512<<20, 640<<20
	r.Current.Replicas, r.Target.Replicas = 2, 5
	s.resize(r)
	require.EqualValues(t, 640<<20, s.awaitApplied().GetLimits().GetMemoryBytes())
	s.requireSize(2, resources("1", "2Gi", "2", "2Gi"))
	s.requireSuccessor("2Gi")
	for _, pod := range s.pods() {
		require.Equal(t, "100m 128Mi 200m 640Mi", describe(resourcesOf(pod, "logs")))
	}
}

func TestOnlyTheReportedWorkloadIsChanged(t *testing.T) {
	t.Parallel()
	l := newLab(t)
	l.addStatefulSet(1, nil)
	for refusal, change := range map[string]func(*tidemarkv1.Recommendation){
		"is for another cluster": func(r *tidemarkv1.Recommendation) { r.Workload.Uid = "other" },
		"--cluster-name":         func(r *tidemarkv1.Recommendation) { r.Service, r.Workload.Cluster = "dev/db", "dev" },
		"there is no Deployment": func(r *tidemarkv1.Recommendation) { r.Workload.Kind = "Deployment" },
		"is a ReplicaSet":        func(r *tidemarkv1.Recommendation) { r.Workload.Kind = "ReplicaSet" },
		"has no container":       func(r *tidemarkv1.Recommendation) { r.Workload.Container = "cache" },
	} {
		r := l.memoryAdvice("db", 2048, 3072)
		change(r)
		require.ErrorContains(t, l.apply(r, nil), refusal)
	}

	s := l.newSite()
	s.options.Cluster = "eu"
	s.start()
	r := l.memoryAdvice("db", 2048, 3072)
	r.Workload.Cluster = "dev"
	require.False(t, s.controller.Observe(r.GetService(), r))
	s.events <- r
	s.awaitEvents()
	require.False(t, slices.ContainsFunc(s.reported(), func(report *tidemarkv1.ReportScalingRequest) bool { return report.GetService() == r.GetService() }))
	require.Equal(t, []int64{2048}, l.memory("db"))

	r = l.memoryAdvice("db", 2048, 3072)
	r.Service, r.Workload.Cluster = "eu/orders", "eu"
	s.resize(r)
	s.stop()

	r = l.memoryAdvice("db", 3072, 4096)
	r.Workload.Name = "other"
	require.NoError(t, l.apply(r, func(a *kubernetes.Actuator) { a.Workload = "{tenant}/db" }))
	require.Equal(t, []int64{4096}, l.memory("db"))
}

func TestScaleDownNeedsTheEvaluatedSize(t *testing.T) {
	t.Parallel()
	l := newLab(t)
	l.kubelet.OmitObservedGeneration()
	l.addStatefulSet(2, nil)
	l.awaitError(l.memoryAdvice("db", 1536, 1024), "it is not scaled down")
	require.NoError(t, l.apply(l.memoryAdvice("db", 512, 1024), nil))
	require.Equal(t, []int64{2048, 2048}, l.memory("db"))

	r := l.memoryAdvice("db", 2048, 1024)
	r.Current.CpuMillis, r.Target.CpuMillis = 1001, 1001 // a source's rounding error
	require.NoError(t, l.apply(r, nil))
	l.requireSize(2, resources("1", "1Gi", "2", "1Gi"))
}

func TestPersonsResizeBeatsAnOlderRecommendation(t *testing.T) {
	t.Parallel()
	s := newLab(t).newSite().start()
	s.addStatefulSet(1, nil)
	r := s.memoryAdvice("db", 2048, 4096)
	s.resizeByHand("db-0", "3Gi")
	s.events <- r
	require.EqualValues(t, 3<<30, s.awaitApplied().GetSize().GetMemoryBytes())
	require.Equal(t, []int64{3072}, s.memory("db"))
}

func TestOnlyScaleUpsPassAnotherContainersResize(t *testing.T) {
	t.Parallel()
	l := newLab(t)
	l.addStatefulSet(2, nil)
	l.kubelet.RefuseResizes(corev1.PodReasonDeferred)
	l.awaitError(l.memoryAdvice("proxy", 64, 32), "has no room")
	l.awaitError(l.memoryAdvice("db", 2048, 1024), "has no room")
	require.Equal(t, []int64{2048, 2048}, l.memory("db"))
	require.ErrorContains(t, l.step(l.memoryAdvice("db", 2048, 3072), nil), "resized the pod")
}

func TestWebhookSizesNewPodsWithoutTheServer(t *testing.T) {
	for kind, add := range kinds {
		t.Run(kind, func(t *testing.T) {
			t.Parallel()
			s := newLab(t).newSite().withWebhook().start()
			add(s.lab, 1)
			s.grow()
			s.requireSuccessor("3Gi")

			s.stop()
			s.requireSuccessor("2Gi")

			s.server.Stop()
			old := s.caBundle()
			s.start()
			require.Contains(t, s.caBundle(), old, "the previous agent of a rolling update stays trusted")
			s.requireSuccessor("3Gi")

			_, err := s.Client.AdmissionregistrationV1().MutatingWebhookConfigurations().Patch(t.Context(), s.namespace, types.JSONPatchType,
				[]byte(`[{"op": "remove", "path": "/webhooks/0/clientConfig/caBundle"}]`), metav1.PatchOptions{})
			require.NoError(t, err)
			s.awaitCertificate("")
			s.requireSuccessor("3Gi")
		})
	}
}

func TestNewPodIsResizedWithoutTheWebhook(t *testing.T) {
	for _, mebibytes := range []int64{1024, 3072} {
		t.Run(fmt.Sprint(mebibytes), func(t *testing.T) {
			t.Parallel()
			s := newLab(t).newSite().start()
			s.addDeployment(2)
			s.resize(s.memoryAdvice("db", 2048, mebibytes))
			s.awaitApplied()

			s.running.TogglePause()
			s.deletePod()
			r := s.memoryAdvice("db", mebibytes, mebibytes)
			r.Workload = nil // so the agent reports sizes
			s.events <- r
			s.awaitPods(2)
			s.awaitIdle()
			require.ElementsMatch(t, []int64{2048, mebibytes}, s.memory("db"))
			size, err := s.controller.Size(t.Context(), r.GetService())
			require.NoError(t, err)
			require.Equal(t, mebibytes<<20, size.GetMemoryBytes())
			s.running.TogglePause()
			s.awaitMemory("db", mebibytes)
			for _, report := range s.reported() {
				require.Equal(t, mebibytes<<20, report.GetSize().GetMemoryBytes(), "the template's size is not reported")
			}
		})
	}
}

func TestPeopleWin(t *testing.T) {
	resizeByHand := func(s *site, mebibytes int64) {
		s.resizeByHand("db-0", fmt.Sprint(mebibytes, "Mi"))
		s.events <- s.memoryAdvice("db", mebibytes, mebibytes) // The source has seen it.
	}
	for name, test := range map[string]struct {
		act            func(*site)
		pod, successor int64
	}{
		"template":    {func(s *site) { s.patchStatefulSet(`{"spec": {"template": ` + memoryPatch("1Gi") + `}}`) }, 1024, 1024},
		"resize":      {func(s *site) { resizeByHand(s, 8192) }, 8192, 8192},
		"resize back": {func(s *site) { resizeByHand(s, 2048) }, 2048, 2048},
		"pause":       {func(s *site) { s.running.TogglePause() }, 3072, 2048},
		"opt-out":     {func(s *site) { s.patchStatefulSet(`{"metadata": {"annotations": {"tidemark.dev/opt-out": "true"}}}`) }, 3072, 2048},
		"no note":     {func(s *site) { s.patchStatefulSet(`{"metadata": {"annotations": {"size.tidemark.dev/db": null}}}`) }, 3072, 3072},
		"broken note": {func(s *site) { s.patchStatefulSet(`{"metadata": {"annotations": {"size.tidemark.dev/db": "{"}}}`) }, 3072, 3072},
		"new image": {func(s *site) {
			s.patchStatefulSet(`{"spec": {"template": {"spec": {"containers": [{"name": "db", "image": "db:2"}]}}}}`)
		}, 3072, 3072},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			s := newLab(t).newSite().withWebhook().start()
			s.addStatefulSet(1, nil)
			s.grow()
			test.act(s)
			s.awaitSettled()
			s.awaitIdle()
			s.awaitMemory("db", test.pod)
			s.deletePod()
			s.awaitPods(1)
			s.awaitIdle()
			require.Equal(t, []int64{test.successor}, s.memory("db"))
		})
	}
}

func TestFirstResizeWaitsForSlowInformers(t *testing.T) {
	t.Parallel()
	s := newLab(t).newSite()
	s.watchDelay = 3 * time.Second
	s.start().addStatefulSet(1, nil)
	s.grow()
	s.patchStatefulSet(`{"metadata": {"annotations": {"size.tidemark.dev/db": null}}}`)
	s.awaitIdle()
	require.EqualValues(t, 2, s.pods()[0].Generation, "it is resized once")
	s.deletePod()
	s.awaitMemory("db", 3072)
}

func TestWatchThatTimesOutIsAProblemUntilItWorks(t *testing.T) {
	t.Parallel()
	s := newLab(t).newSite()
	s.addStatefulSet(1, nil)
	s.dropsWatches.Store(true)
	s.start().events <- s.memoryAdvice("db", 2048, 2048)
	s.awaitProblem("cannot reach the Kubernetes API server")
	s.dropsWatches.Store(false)
	require.Eventually(t, func() bool { return len(s.options.Monitor.State().GetProblems()) == 0 }, patience, 50*time.Millisecond)
}

func TestIdleAgentOnlyWatches(t *testing.T) {
	t.Parallel()
	s := newLab(t).newSite().withWebhook().start()
	s.addStatefulSet(3, nil)
	s.grow()
	s.awaitIdle()
	require.Positive(t, s.calls.Swap(0))

	s.kubelet.SetReady("db-1", false)
	s.awaitPods(2)
	s.events <- s.memoryAdvice("proxy", 64, 64)
	r := s.memoryAdvice("db", 3072, 3072)
	r.Workload = nil
	s.events <- r
	s.awaitIdle()
	time.Sleep(6 * time.Second) // An agent that polled would do so after it has become idle.
	require.Zero(t, s.calls.Load())
	require.Empty(t, s.options.Monitor.State().GetProblems())
	require.Empty(t, s.options.Monitor.State().GetWarnings())
}

func TestMissingRightIsNamedAndStopsAllButARescue(t *testing.T) {
	for _, resource := range []string{"nodes", "resourcequotas", "limitranges"} {
		t.Run(resource, func(t *testing.T) {
			t.Parallel()
			manifest, err := os.ReadFile(examples + "rbac.yaml")
			require.NoError(t, err)
			rights := filepath.Join(t.TempDir(), "rbac.yaml")
			require.NoError(t, os.WriteFile(rights, regexp.MustCompile(resource+`([],])`).ReplaceAll(manifest, []byte("endpoints$1")), 0o600))
			s := newLabWith(t, rights).newSite()
			s.addStatefulSet(1, nil)

			r := s.memoryAdvice("db", 2048, 3072)
			require.ErrorContains(t, s.step(r, nil), resource+" is forbidden")
			require.Equal(t, []int64{2048}, s.memory("db"))

			afterKill(r)
			s.start().resize(r)
			require.Eventually(t, func() bool {
				return strings.Contains(fmt.Sprint(s.options.Monitor.State().GetWarnings()), "may not list "+resource)
			}, patience, 50*time.Millisecond)
		})
	}
}

func TestWithdrawnScaleDownStaysHalfDone(t *testing.T) {
	t.Parallel()
	s := newLab(t).newSite()
	s.addStatefulSet(3, nil)
	require.True(t, isNotStarted(s.step(s.memoryAdvice("db", 1536, 1024), nil)))
	smaller := s.memoryAdvice("db", 2048, 1024)
	s.kubelet.RefuseResizes(corev1.PodReasonDeferred)
	s.awaitError(smaller, "resized the pod")
	require.False(t, isNotStarted(s.step(smaller, nil)))

	s.start().events <- smaller
	s.events <- s.memoryAdvice("db", 2048, 2048)
	s.events <- s.memoryAdvice("db", 1024, 1024) // without a source, the smallest pod counts
	s.awaitEvents()
	s.kubelet.RefuseResizes("")
	s.awaitIdle()
	s.awaitAttempts()
	require.Equal(t, []int64{1024, 2048, 2048}, s.memory("db"))

	s.resize(s.memoryAdvice("db", 2048, 1024))
}

func TestPodThatTheWebhookNeverSawIsNamed(t *testing.T) {
	t.Parallel()
	l := newLab(t)
	l.addStatefulSet(1, nil)
	s := l.newSite().withWebhook()
	_, err := s.Client.AdmissionregistrationV1().MutatingWebhookConfigurations().Patch(t.Context(), s.namespace, types.JSONPatchType,
		[]byte(`[{"op": "add", "path": "/webhooks/0/namespaceSelector/matchLabels/sized", "value": "true"}]`), metav1.PatchOptions{})
	require.NoError(t, err)
	s.start().grow()
	s.awaitIdle()
	s.deletePod()
	require.Eventually(t, func() bool {
		return strings.Contains(fmt.Sprint(s.options.Monitor.State().GetWarnings()), "without their noted size (db-0)")
	}, patience, 50*time.Millisecond)
}

// hookedAgent returns the configuration of an agent that may do anything, and whose requests pass a hook.
func (l *lab) hookedAgent(hook func(*http.Request)) *rest.Config {
	config := l.PatientConfig(l.t)
	config.Wrap(func(next http.RoundTripper) http.RoundTripper {
		return roundTripper(func(r *http.Request) (*http.Response, error) {
			hook(r)
			return next.RoundTrip(r)
		})
	})
	return config
}

func TestClusterIsWatchedOnceWhereThatIsAllowed(t *testing.T) {
	t.Parallel()
	l := newLab(t)
	l.addStatefulSet(1, nil)
	var watches, fallbacks, reviews atomic.Int32
	l.agent = l.hookedAgent(func(r *http.Request) {
		if r.URL.Query().Has("sendInitialEvents") {
			watches.Add(1)
		} else if r.URL.Query().Has("watch") {
			fallbacks.Add(1) // An API server that cannot stream lists refuses each of those above.
		} else if strings.HasSuffix(r.URL.Path, "accessreviews") {
			reviews.Add(1)
		}
	})
	s := l.newSite()
	s.options.Namespaces = []string{l.namespace}
	for i := range 50 {
		s.options.Namespaces = append(s.options.Namespaces, fmt.Sprint("empty-", i))
	}
	s.start().resize(s.memoryAdvice("db", 2048, 1024)) // The pods of the other tests may fill the node.
	s.awaitApplied()
	require.Eventually(t, func() bool { return watches.Load() >= 9 }, patience, 20*time.Millisecond)
	require.EqualValues(t, 9, watches.Load(), "pods, four kinds of workload, and four of constraint")
	require.LessOrEqual(t, fallbacks.Load(), int32(9))
	require.Less(t, reviews.Load(), int32(32), "one for each right, and none for each namespace")
}

func TestPanicAtOneWorkloadLeavesTheAgentRunning(t *testing.T) {
	t.Parallel()
	l := newLab(t)
	l.addStatefulSet(1, nil)
	l.agent = l.hookedAgent(func(r *http.Request) {
		if strings.HasSuffix(r.URL.Path, "/statefulsets/cursed") {
			panic("out of range")
		}
	})
	s := l.newSite()
	s.options.Namespaces = []string{l.namespace}
	cursed := l.memoryAdvice("db", 2048, 3072)
	cursed.Service, cursed.Workload.Name = l.namespace+"/cursed", "cursed"
	s.start().events <- cursed
	s.awaitProblem("has panicked at the workload " + l.namespace + "/cursed")
	s.grow()
}

// The controller does not run, so only the calls of Apply can change a group.
func TestAttemptThatOutlastsAPauseChangesNoGroup(t *testing.T) {
	t.Parallel()
	l := newLab(t)
	l.addDeployment(1)
	controller := kubernetes.NewController(&kubernetes.Actuator{
		Client: kubernetesclient.NewForConfigOrDie(l.agent), Dynamic: dynamic.NewForConfigOrDie(l.Config), Logger: slog.New(slog.DiscardHandler),
	}, kubernetes.Options{})
	probe := kubernetes.NewProbe(controller)
	defer probe.Close()
	one := &tidemarkv1.Size{CpuMillis: 1000, MemoryBytes: 2 << 30, Replicas: 1}
	for _, step := range []struct {
		current, target *tidemarkv1.Size
		change          string
	}{
		{nil, one, "created the group"},
		{one, nil, "scaled the group"},
		{one, nil, "deleted the group"},
	} {
		r := l.advice(rolling, 1000, 2, 1, 1)
		r.Groups = []*tidemarkv1.Group{{Name: "spare", Current: step.current, Target: step.target}}
		controller.Observe(r.GetService(), r)
		awaitAnswer := func(pause agent.Pause, text string) {
			probe.SetPause(pause)
			require.EventuallyWithT(t, func(collect *assert.CollectT) {
				_, err := controller.Apply(t.Context(), r)
				assert.ErrorContains(collect, err, text)
			}, patience, 50*time.Millisecond)
		}
		awaitAnswer(agent.PausedByToggle, "the agent is paused")
		awaitAnswer(agent.NotPaused, step.change) // So the change was still to be made.
	}
}
