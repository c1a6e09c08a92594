package simulation

import (
	"fmt"
	"net/http"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"google.golang.org/grpc/test/bufconn"
	corev1 "k8s.io/api/core/v1"

	"github.com/tidemark-project/tidemark/internal/testenv"
	sim "github.com/tidemark-project/tidemark/internal/testenv/simcluster"
	tidemarkv1 "github.com/tidemark-project/tidemark/proto/tidemark/v1"
)

// sizeOfImportantPod is sizeOfNewPod for a pod that may preempt others.
func (w *world) sizeOfImportantPod(workload sim.Object) sim.Size {
	pod := w.pods(workload)[0].DeepCopy()
	pod.UID, pod.Annotations, pod.Spec, pod.Status = "", nil, *sim.TemplateOf(workload).Spec.DeepCopy(), corev1.PodStatus{}
	pod.Spec.Priority = new(int32(1000))
	require.NoError(w.t, w.AdmitPod(pod))
	return sizeOf(&pod.Spec)
}

func TestBurstOfPodsTakesAFewRequests(t *testing.T) {
	simulate(t, boostPolicy, func(w *world) {
		w.runReplicasApart().roles(w)
		web := w.installWeb()
		w.rescue(web)
		var requests, dryRuns, ofNamespace, ofWorkloadOrPods atomic.Int64
		w.agent.beforeRequest.Store(new(func(request *http.Request) error {
			requests.Add(1)
			switch path := request.URL.Path; {
			case request.URL.Query().Has("dryRun"):
				dryRuns.Add(1)
			case strings.HasSuffix(path, "/namespaces/"+shop):
				ofNamespace.Add(1)
			case strings.HasSuffix(path, "/pods"), strings.HasSuffix(path, "/deployments/web"):
				ofWorkloadOrPods.Add(1)
			}
			return nil
		}))
		first := w.sizeOfImportantPod(web)
		require.Equal(w.t, roomy.MemoryRequest, first.MemoryRequest)
		require.Greater(w.t, first.CPURequest, roomy.CPURequest)
		for range 50 {
			require.Equal(w.t, first, w.sizeOfImportantPod(web))
		}
		require.Zero(w.t, ofWorkloadOrPods.Load())
		require.EqualValues(w.t, 1, dryRuns.Load())
		require.LessOrEqual(w.t, ofNamespace.Load(), int64(3), "the standby only forwards")
		require.LessOrEqual(w.t, requests.Load(), int64(20))
	})
}

func TestReadsThatHangDelayOnlyTheFirstPodsOfABurst(t *testing.T) {
	simulate(t, boostPolicy, func(w *world) {
		web := w.installWeb()
		w.rescue(web)
		w.agent.beforeRequest.Store(new(func(request *http.Request) error {
			<-request.Context().Done()
			return request.Context().Err()
		}))
		began := time.Now()
		for range 50 {
			require.Equal(w.t, roomy, w.sizeOfImportantPod(web))
		}
		require.Less(w.t, time.Since(began), 15*time.Second)
	})
}

func TestStandbyAnswersInTimeForAnActingReplicaThatHangs(t *testing.T) {
	simulate(t, defaultPolicy, func(w *world) {
		replicas := w.runReplicasApart()
		acting, _ := replicas.roles(w)
		web := w.installWeb()
		w.rescue(web)
		deaf := bufconn.Listen(1)
		defer deaf.Close()
		replicas.listening.Store(acting.address, &agentRun{listener: deaf})
		w.agent.beforeRequest.Store(new(func(request *http.Request) error {
			<-request.Context().Done()
			return request.Context().Err()
		}))
		began := time.Now()
		require.Equal(w.t, roomy, w.sizeOfImportantPod(web))
		require.Less(w.t, time.Since(began), 4*time.Second, "the API server waits for five")
	})
}

func TestCallForAPodThatNobodyLacksCancelsNoBoost(t *testing.T) {
	simulate(t, boostPolicy, func(w *world) {
		web := w.installWeb()
		w.run(time.Minute)
		boosted := w.sizeOfNewPod(web)
		require.Greater(w.t, boosted.CPURequest, half.CPURequest)
		w.run(10 * time.Second)
		require.NoError(w.t, expectSize(w.replacePod(web), boosted))
	})
}

func TestStatusNamesPodsThatHaveStartedWithoutTheirSize(t *testing.T) {
	simulate(t, teamPolicy, func(w *world) {
		warnings := func() string {
			w.run(time.Minute)
			status, err := call(w, w.client.GetStatus, &tidemarkv1.GetStatusRequest{})
			require.NoError(w.t, err)
			return strings.Join(status.GetWarnings(), "\n")
		}
		const text = "without their noted size"
		web, webhooks := w.installWeb(), w.Webhooks
		w.rescue(web)
		w.replacePod(web)
		require.NotContains(w.t, warnings(), text)

		w.Webhooks = nil
		missed := w.replacePod(web)
		w.Webhooks = webhooks
		w.run(time.Minute)
		w.replacePod(web)
		require.Contains(w.t, warnings(), text+" ("+missed.Name+")")
		w.run(10 * time.Minute)
		require.NotContains(w.t, warnings(), text)

		w.stopSource() // So the note stays, and the webhook leaves the pod alone on purpose.
		w.step()
		w.annotateNamespace(modeAnnotation, "off")
		w.replacePod(web)
		require.NotContains(w.t, warnings(), text)
	})
}

func TestOnlyTheCallForItsOwnProbeLetsTheGateEvict(t *testing.T) {
	simulate(t, defaultPolicy, func(w *world) {
		db := w.installWithLocalVolume()
		w.Webhooks = []sim.Webhook{{Mutate: func(*corev1.Pod) {}, SeeEviction: func(pod *corev1.Pod) {
			forged := pod.DeepCopy()
			forged.Annotations = map[string]string{"probe.tidemark.dev/token": "guessed"}
			w.agent.review(w, "Eviction", forged)
		}}}
		w.starve(db, diesAtOnce)
		require.NoError(w.t, w.expectFor(time.Minute, "the pod stays", func() bool { return !w.wasEvictedByAgent(db) }))
		require.Contains(w.t, w.status(db), "does not call the admission webhook")
	})
}

func TestBurstOfKillsTakesAFewRequestsForEach(t *testing.T) {
	testenv.Slow(t)
	for _, lag := range []time.Duration{0, time.Millisecond} {
		t.Run(fmt.Sprint("without nudges and a lag of ", lag), func(t *testing.T) { killAtOnce(t, sim.Kubelet{HasCgroupFix: true}, lag, 6) })
		t.Run(fmt.Sprint("with nudges and a lag of ", lag), func(t *testing.T) { killAtOnce(t, sim.Kubelet{}, lag, 8) })
	}
}

func killAtOnce(t *testing.T, kubelet sim.Kubelet, podWatchLag time.Duration, mostForEach int) {
	const count, forAll = 20, 2 // All steps share one list of the nodes, and one look for VPAs.
	simulate(t, defaultPolicy, func(w *world) {
		w.Kubelet = kubelet
		w.addNode(64 * gi)
		var workloads []sim.Object
		for i := range count {
			workloads = append(workloads, deployment(fmt.Sprintf("web%02d", i), 1, half))
		}
		w.install(kubectl, workloads...)
		w.agent.podWatchLag.Store(int64(podWatchLag))
		var mu sync.Mutex
		var requests []string
		w.agent.beforeRequest.Store(new(func(request *http.Request) error {
			mu.Lock()
			defer mu.Unlock()
			requests = append(requests, request.Method+" "+request.URL.Path)
			return nil
		}))
		for _, workload := range workloads {
			w.starve(workload, hungry)
		}
		w.run(time.Minute)
		for _, workload := range workloads {
			require.True(w.t, w.isWell(workload) && w.isReportedApplied(workload), workload.GetName())
		}
		require.LessOrEqual(w.t, len(requests), count*mostForEach+forAll, strings.Join(requests, "\n"))
	})
}
