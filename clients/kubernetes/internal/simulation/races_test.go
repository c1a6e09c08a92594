package simulation

import (
	"bytes"
	"errors"
	"io"
	"net/http"
	"runtime"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
	corev1 "k8s.io/api/core/v1"
	policyv1 "k8s.io/api/policy/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"
	clientset "k8s.io/client-go/kubernetes"
	"k8s.io/client-go/kubernetes/scheme"

	"github.com/tidemark-project/tidemark/internal/kube"
	sim "github.com/tidemark-project/tidemark/internal/testenv/simcluster"
	"github.com/tidemark-project/tidemark/internal/testenv/synctest"
	tidemarkv1 "github.com/tidemark-project/tidemark/proto/tidemark/v1"
)

// This file has what happens between the agent's decision and its write. Each test also has a case in which nothing happens, to show
// that the agent would have acted.

// race is something that happens to a workload between the agent's decision and its write.
type race func(*world, sim.Object)

// runRaces expects each race to prevent a change that the agent makes otherwise. The script reports whether the change was made.
func runRaces(t *testing.T, policy string, races map[string]race, script func(w *world, happen race) bool) {
	t.Run("undisturbed", func(t *testing.T) {
		t.Parallel()
		simulate(t, policy, func(w *world) {
			require.True(w.t, script(w, func(*world, sim.Object) {}), "the change is made")
		})
	})
	for name, happen := range races {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			simulate(t, policy, func(w *world) { require.False(w.t, script(w, happen), "the change is not made") })
		})
	}
}

func TestLateEvictionSparesAPodThatHasChanged(t *testing.T) {
	runRaces(t, defaultPolicy, map[string]race{
		"replaced": func(w *world, db sim.Object) { w.replacePod(db) },
		"recovered": func(w *world, db sim.Object) {
			w.setProgram(db, content)
			w.await("it serves again", func() bool { return w.isWhole(db) })
		},
	}, func(w *world, happen race) bool {
		db := w.installWithLocalVolume()
		w.starve(db, diesAtOnce)
		deliver := w.delayWrite(isEviction)
		happen(w, db)
		deliver()
		return w.wasEvictedByAgent(db)
	})
}

func TestPodIsNotEvictedIfItsSuccessorWouldMissTheWebhook(t *testing.T) {
	runRaces(t, defaultPolicy, map[string]race{
		"webhook not called": func(w *world, _ sim.Object) { w.Webhooks = nil },
	}, func(w *world, happen race) bool {
		db := w.installWithLocalVolume()
		happen(w, db)
		w.restartAgent() // It forgets that the webhook was called for the first pod.
		w.starve(db, diesAtOnce)
		return w.runUntil(time.Minute, func() bool { return w.wasEvictedByAgent(db) })
	})
}

func TestLateResizeSparesTheSuccessorOfItsPod(t *testing.T) {
	runRaces(t, defaultPolicy, map[string]race{
		"replaced": func(w *world, db sim.Object) { w.replacePod(db) },
	}, func(w *world, happen race) bool {
		db := database(1, half)
		w.installWithRoom(db)
		w.Webhooks = nil // So only a resize gives the successor another size.
		w.pin(db, &tidemarkv1.Size{MemoryBytes: 2 * gi})
		deliver := w.delayWrite(patchOf("/pods/db-0/resize"))
		happen(w, db)
		deliver()
		return sizeOf(&w.pods(db)[0].Spec) != half
	})
}

func TestLateNoteSparesANewWorkloadOfTheSameName(t *testing.T) {
	runRaces(t, defaultPolicy, map[string]race{
		"recreated": (*world).recreate,
	}, func(w *world, happen race) bool {
		db := database(1, half)
		w.installWithRoom(db)
		w.pin(db, &tidemarkv1.Size{MemoryBytes: 2 * gi})
		deliver := w.delayWrite(patchOf("/statefulsets/db"))
		happen(w, db)
		deliver()
		return sim.Latest(w.Cluster, db).Annotations[kube.NotePrefix+mainContainer] != ""
	})
}

func TestLateTemplateSparesANewWorkloadOfTheSameName(t *testing.T) {
	runRaces(t, defaultPolicy, map[string]race{
		"recreated": (*world).recreate,
	}, func(w *world, happen race) bool {
		w.Kubelet.PinsCPUs, w.agent.forceConflicts = true, true // So the CPU can only be changed through the template.
		web := deployment("web", 2, sim.Guaranteed(1000, gi))
		w.installWithRoom(web)
		w.pin(web, &tidemarkv1.Size{CpuMillis: 2000})
		deliver := w.delayWrite(isApply)
		happen(w, web)
		deliver()
		return sizeOf(&sim.Latest(w.Cluster, web).Spec.Template.Spec) != sizeOf(&web.Spec.Template.Spec)
	})
}

func TestLateScalingKeepsTheReplicasThatAPersonHasSet(t *testing.T) {
	runRaces(t, "defaults: {max: {replicas: 5}}", map[string]race{
		"scaled by hand": func(w *world, web sim.Object) {
			w.edit(web, func(web sim.Object) { sim.SetReplicas(web, 4) })
		},
	}, func(w *world, happen race) bool {
		w.agent.forceConflicts = true
		web := deployment("web", 1, half)
		w.installWithRoom(web)
		w.pin(web, &tidemarkv1.Size{Replicas: 2})
		deliver := w.delayWrite(patchOf("/deployments/web"))
		happen(w, web)
		deliver()
		return sim.ReplicasOf(sim.Latest(w.Cluster, web)) == 2
	})
}

func TestWaitingStepDropsATargetThatWasReplaced(t *testing.T) {
	runRaces(t, defaultPolicy, map[string]race{
		"held":         (*world).hold,
		"other target": func(w *world, db sim.Object) { w.pin(db, &tidemarkv1.Size{MemoryBytes: 2 * gi}) },
	}, func(w *world, happen race) bool {
		db := database(1, half)
		w.installWithRoom(db)
		w.stopAgent()
		w.pin(db, &tidemarkv1.Size{MemoryBytes: 3 * gi})
		w.delayStep(func() { happen(w, db) })
		return slices.ContainsFunc(w.Journal(), func(r sim.Record) bool {
			pod, ok := r.After.(*corev1.Pod)
			return ok && sizeOf(&pod.Spec).MemoryRequest == 3*gi
		})
	})
}

// A hold makes the current size the target. Once the source reports the target of an unfinished change as current, the hold is all
// that is new.
func TestWaitingStepObeysAHoldThatKeepsItsTarget(t *testing.T) {
	runRaces(t, defaultPolicy, map[string]race{
		"held": (*world).hold,
	}, func(w *world, happen race) bool {
		db := database(1, large)
		w.installWithRoom(db)
		w.Kubelet.Refuse = func(*corev1.Pod) string { return corev1.PodReasonDeferred }
		w.pin(db, &tidemarkv1.Size{MemoryBytes: 2 * gi})
		w.await("the agent resizes the pod", func() bool { return sizeOf(&w.pods(db)[0].Spec) != large })
		w.stopAgent()
		w.delayStep(func() {
			w.Kubelet.Refuse = nil
			w.await("the server knows the size", func() bool { return w.recommendation(db).GetCurrent().GetMemoryBytes() == 2*gi })
			happen(w, db)
		})
		require.NotEqual(w.t, large, sizeOf(&w.replacePod(db).Spec), "new pods get the size of the running ones, also under a hold")
		return w.isReportedApplied(db)
	})
}

func TestWaitingStepRestartsNothingOnceThatIsForbidden(t *testing.T) {
	runRaces(t, "defaults: {teams: {may_set: [disruption, min]}}", map[string]race{
		"disruption none": func(w *world, web sim.Object) { w.annotate(web, "tidemark.dev/disruption", "none") },
	}, func(w *world, happen race) bool {
		web := deployment("web", 2, half)
		web.Spec.Template.Spec.Containers[0].ResizePolicy = []corev1.ContainerResizePolicy{
			{ResourceName: corev1.ResourceMemory, RestartPolicy: corev1.RestartContainer},
		}
		w.installWithRoom(web)
		w.stopAgent()
		w.annotate(web, "tidemark.dev/min-memory", "2Gi") // A pin would overrule the team's disruption.
		w.await("it has a target", func() bool { return w.recommendation(web).GetTarget().GetMemoryBytes() == 2*gi })
		w.delayStep(func() { happen(w, web) })
		return len(w.records(web, sim.Restarted)) > 0
	})
}

func TestTwoStepsAtOnceDoNotCountOnTheSameRoom(t *testing.T) {
	simulate(t, defaultPolicy, func(w *world) {
		db, queue := database(1, half), sim.NewStatefulSet(shop, "queue", 1, sim.NewPodSpec(mainContainer, half))
		queue.Spec.VolumeClaimTemplates = db.Spec.VolumeClaimTemplates
		w.addNode(2 * gi)
		w.install(kubectl, db, queue)
		w.addNode(2 * gi) // It has room for one of them.
		// A step reads the volumes after the kept room, and waits here for that of the other service. It cannot sleep: see delayStep.
		var reads atomic.Int64
		w.agent.beforeRequest.Store(new(func(request *http.Request) error {
			if strings.Contains(request.URL.Path, "/persistentvolumes/") {
				for own, turns := reads.Add(1), 0; own%2 == 1 && reads.Load() == own && turns < 100_000; turns++ {
					runtime.Gosched()
				}
			}
			return request.Context().Err()
		}))
		w.starve(db, lasting(hungry, 55*time.Second))
		w.starve(queue, lasting(hungry, 55*time.Second))
		w.await("the agent evicts one", func() bool { return w.wasEvictedByAgent(db) || w.wasEvictedByAgent(queue) })
		require.NoError(w.t, w.expectFor(10*time.Second, "the other stays", func() bool { return !w.wasEvictedByAgent(db) || !w.wasEvictedByAgent(queue) }))
	})
}

func TestOptOutCountsBeforeTheCachesShowIt(t *testing.T) {
	for name, optOut := range map[string]string{"opted out": "true", "undisturbed": "false"} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			simulate(t, defaultPolicy, func(w *world) {
				db := database(1, half)
				w.installWithRoom(db)
				w.rescue(db)
				w.setProgram(db, content)
				w.Webhooks = nil // So the agent resizes the next pod, after it has read the workload again.
				sets := clientset.NewForConfigOrDie(w.api.Config(kubectl.Manager)).AppsV1().StatefulSets(shop)
				patch := []byte(`{"metadata": {"annotations": {"` + kube.OptOutAnnotation + `": "` + optOut + `"}}}`)
				w.agent.beforeRequest.Store(new(func(request *http.Request) error {
					if request.Method == http.MethodGet && strings.HasSuffix(request.URL.Path, "/statefulsets/db") {
						_, err := sets.Patch(request.Context(), db.Name, types.MergePatchType, patch, metav1.PatchOptions{})
						return err
					}
					return nil
				}))
				w.replacePod(db)
				w.run(15 * time.Second)
				require.Equal(w.t, optOut == "true", sizeOf(&w.pods(db)[0].Spec) == half, "whether the pod has kept its size")
			})
		})
	}
}

func TestWebhookSizesOnlyPodsThatTheNoteIsFor(t *testing.T) {
	simulate(t, defaultPolicy, func(w *world) {
		db := database(1, half)
		w.installWithRoom(db)
		w.rescue(db)
		admit := func(change func(*corev1.Pod)) sim.Size {
			pod := &corev1.Pod{ObjectMeta: *w.pods(db)[0].ObjectMeta.DeepCopy(), Spec: sim.NewPodSpec(mainContainer, half)}
			change(pod)
			require.NoError(w.t, w.AdmitPod(pod))
			return sizeOf(&pod.Spec)
		}
		assert.NotEqual(w.t, half, admit(func(*corev1.Pod) {}), "a pod of the workload")
		assert.Equal(w.t, half, admit(func(pod *corev1.Pod) { pod.OwnerReferences[0].UID = "earlier" }), "a pod of an earlier workload of that name")
		assert.Equal(w.t, half, admit(func(pod *corev1.Pod) { pod.Spec.Resources = new(half.Resources()) }), "a pod with resources of its own")
	})
}

// pin has a person choose the size of a workload.
func (w *world) pin(workload sim.Object, size *tidemarkv1.Size) {
	w.Narrate("a person pins %s to %v", workload.GetName(), size)
	_, err := call(w, w.client.Pin, &tidemarkv1.PinRequest{Terms: &tidemarkv1.OverrideTerms{Services: serviceOf(workload)}, Size: size})
	require.NoError(w.t, err)
}

// recreate deletes a workload, and applies its manifest again.
func (w *world) recreate(workload sim.Object) {
	w.Delete(kubectl.Manager, workload)
	require.NoError(w.t, w.commit(kubectl, workload))
}

// delayWrite waits until the agent makes a certain request, and keeps that in the network. The agent stops then, so that nothing else
// changes the workload. The function that is returned lets the request reach the API server.
func (w *world) delayWrite(matches func(request *http.Request, body []byte) bool) (deliver func()) {
	var delayed atomic.Pointer[http.Request]
	w.agent.beforeRequest.Store(new(func(request *http.Request) error {
		if request.GetBody == nil {
			return nil
		}
		reader, err := request.GetBody()
		if err != nil {
			return err
		}
		body, err := io.ReadAll(reader)
		if err != nil || !matches(request, body) {
			return err
		}
		late := request.Clone(w.ctx)
		late.Body = io.NopCloser(bytes.NewReader(body))
		delayed.CompareAndSwap(nil, late)
		return errors.New("the request has timed out")
	}))
	// Unlike await, this returns before the cluster's next step, which may change the object that the request is for.
	for deadline := w.Now().Add(time.Minute); ; w.Step(time.Now()) {
		require.True(w.t, w.Now().Before(deadline), "the set-up waits in vain for the agent's request")
		w.api.Serve(func() {
			time.Sleep(time.Until(time.Now().Truncate(time.Second).Add(time.Second)))
			synctest.Wait()
		})
		if delayed.Load() != nil {
			break
		}
	}
	w.stopAgent()
	return func() {
		w.Narrate("the agent's request arrives")
		w.api.Serve(func() {
			response, err := w.api.Config(theAgent).Transport.RoundTrip(delayed.Load())
			require.NoError(w.t, err)
			require.NoError(w.t, response.Body.Close())
		})
	}
}

// isEviction leaves out dry runs.
func isEviction(_ *http.Request, body []byte) bool {
	object, _, _ := scheme.Codecs.UniversalDeserializer().Decode(body, nil, nil) // A patch is no object.
	eviction, ok := object.(*policyv1.Eviction)
	return ok && len(eviction.DeleteOptions.DryRun) == 0
}

func isApply(request *http.Request, _ []byte) bool {
	return request.Header.Get("Content-Type") == string(types.ApplyPatchType)
}

func patchOf(path string) func(*http.Request, []byte) bool {
	return func(request *http.Request, _ []byte) bool {
		return request.Method == http.MethodPatch && strings.HasSuffix(request.URL.Path, path)
	}
}

func (w *world) stopAgent() {
	w.agent.mayRun = func() bool { return false }
	w.agent.supervise(w)
}

// delayStep starts an agent that was stopped. That begins a step for the present recommendation, which waits while something happens.
//
// The step waits for the first list of pods, which it does for 15 seconds at most. A later read cannot be delayed: the step has the
// mutex of its workload by then, and the clock of a bubble stands still while another goroutine waits for a mutex.
func (w *world) delayStep(meanwhile func()) {
	w.run(2 * time.Second)
	listed := make(chan struct{})
	w.agent.beforeRequest.Store(new(func(request *http.Request) error {
		if strings.HasSuffix(request.URL.Path, "/pods") && !request.URL.Query().Has("labelSelector") {
			select {
			case <-listed:
			case <-request.Context().Done():
				return request.Context().Err()
			}
		}
		return nil
	}))
	w.agent.mayRun = nil
	deadline := w.Now().Add(15 * time.Second)
	w.run(2 * time.Second)
	meanwhile()
	w.run(3 * time.Second)
	require.True(w.t, w.Now().Before(deadline), "the step still waits")
	close(listed)
	w.run(10 * time.Second)
}
