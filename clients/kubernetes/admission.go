package kubernetes

import (
	"cmp"
	"context"
	"crypto/rand"
	"crypto/tls"
	"encoding/json"
	"fmt"
	"io"
	"log/slog"
	"maps"
	"net/http"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	admissionv1 "k8s.io/api/admission/v1"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	utilcache "k8s.io/apimachinery/pkg/util/cache"

	"github.com/tidemark-project/tidemark/clients/kubernetes/internal/dryrun"
	"github.com/tidemark-project/tidemark/clients/kubernetes/internal/note"
	"github.com/tidemark-project/tidemark/clients/kubernetes/internal/planner"
	"github.com/tidemark-project/tidemark/clients/kubernetes/internal/pods"
	"github.com/tidemark-project/tidemark/internal/input/secretfile"
	"github.com/tidemark-project/tidemark/internal/kube"
	"github.com/tidemark-project/tidemark/internal/kube/operator"
	tidemarkv1 "github.com/tidemark-project/tidemark/proto/tidemark/v1"
)

const (
	admissionTimeout = 10 * time.Second
	maxReviewBytes   = 8 << 20
	// These are the shortest and the longest timeout that Kubernetes allows for a webhook.
	minAdmissionTimeout, maxAdmissionTimeout = time.Second, 30 * time.Second
	// maxPodCreationTime is how soon after the webhook's answer a pod has to appear. If it does not, the agent assumes that the API server
	// has refused it. That covers causes that the agent cannot check, such as the rules of a policy engine.
	maxPodCreationTime = 5 * time.Second
)

// admission is the mutating webhook that sizes new pods. The agent resizes pods in place and leaves the template alone, so a new pod would
// start with the old size. The webhook gives it the noted size instead, which the agent has stored in an annotation on the workload (the
// note). It may also add a boost, which is extra CPU while the pod starts.
//
// The webhook does not call Tidemark's server, and never refuses a pod. ServeHTTP and mutate answer a call, and leave the choice of the
// size to newPod.admit. The agent may run as several replicas, of which one acts. The others are standbys, and forward the calls to that
// one if they can.
//
// A failure around a webhook is easy to miss, so this file also has three independent checks:
//
//   - Does the API server call the webhook at all? isCalledFor tests that before the agent evicts a pod, and recordEvictionCall sees the
//     call.
//   - Was a pod refused after the webhook had answered? awaitPod starts a timer, and hasLostPod reports that no pod has appeared.
//   - Was a pod created without the webhook's answer? checkSized examines each new pod, unless expectUnsizedPod has excused its workload.
type admission struct {
	*Controller

	files            atomic.Pointer[secretfile.Renewable[*tls.Certificate]] // the certificate from --admission-cert
	certificate      atomic.Pointer[certificate]                            // the generated certificate, without that flag
	registered       atomic.Bool                                            // the API server trusts the certificate
	replicaTransport *http.Transport                                        // to the webhooks of the other replicas

	// When many pods are created at once, their calls share reads and computations through these caches.
	namespaceReads *burstCache[*corev1.Namespace]
	jobReads       *burstCache[workloadKey]
	workloadReads  *burstCache[*pods.Workload]
	nodeReads      *burstCache[[]corev1.Node]
	volumeReads    *burstCache[planner.Volume]
	limitReads     *burstCache[planner.Constraints]
	placements     *burstCache[placement]
	admittedSizes  *burstCache[map[string]pods.Size]
	noteWrites     atomic.Int64       // counts writes of notes, so that no call shares a read from before a write
	endReads       context.CancelFunc // cancels the reads of these caches that are still running

	expectedUnsized *utilcache.Expiring // the workloads whose new pod was left without its noted size on purpose
	evictionTokens  sync.Map            // by token, whether the webhook has been called for that dry run; see isCalledFor
}

func newAdmission(k *Controller) *admission {
	serving, endReads := context.WithCancel(context.Background())
	a := &admission{
		Controller:      k,
		endReads:        endReads,
		namespaceReads:  newBurstCache[*corev1.Namespace](serving, k),
		jobReads:        newBurstCache[workloadKey](serving, k),
		workloadReads:   newBurstCache[*pods.Workload](serving, k),
		nodeReads:       newBurstCache[[]corev1.Node](serving, k),
		volumeReads:     newBurstCache[planner.Volume](serving, k),
		limitReads:      newBurstCache[planner.Constraints](serving, k),
		placements:      newBurstCache[placement](serving, k),
		admittedSizes:   newBurstCache[map[string]pods.Size](serving, k),
		expectedUnsized: utilcache.NewExpiring(),
	}
	a.replicaTransport = &http.Transport{
		DialTLSContext: a.dialReplica, IdleConnTimeout: time.Minute, MaxConnsPerHost: forwardConnections, MaxIdleConnsPerHost: forwardConnections,
	}
	return a
}

func (a *admission) isRegistered() bool { return a != nil && a.registered.Load() }

func (a *admission) serve(ctx context.Context) error {
	server := &http.Server{
		Handler: a, ReadTimeout: admissionTimeout, WriteTimeout: maxAdmissionTimeout, IdleTimeout: 2 * time.Minute,
		ErrorLog:  slog.NewLogLogger(a.actuator.Logger.Handler(), slog.LevelDebug),
		TLSConfig: &tls.Config{GetCertificate: a.getCertificate},
	}
	context.AfterFunc(ctx, func() { _ = server.Close() })
	defer a.replicaTransport.CloseIdleConnections()
	defer a.endReads()
	err := server.ServeTLS(a.options.Admission, "", "")
	if ctx.Err() != nil {
		return ctx.Err()
	}
	return fmt.Errorf("serve the admission webhook: %w", err)
}

// ServeHTTP answers an AdmissionReview.
func (a *admission) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	timeout, _ := time.ParseDuration(r.URL.Query().Get("timeout")) // The API server says how long it waits.
	timeout = min(max(cmp.Or(timeout, admissionTimeout), minAdmissionTimeout), maxAdmissionTimeout)
	ctx, cancel := context.WithTimeout(r.Context(), timeout)
	defer cancel()
	body, err := io.ReadAll(http.MaxBytesReader(w, r.Body, maxReviewBytes))
	if err != nil {
		http.Error(w, "read the body: "+err.Error(), http.StatusBadRequest)
		return
	}
	w.Header().Set("Content-Type", "application/json")
	if answer := a.askActingReplica(r, body, timeout); answer != nil {
		_, _ = w.Write(answer) // The caller may be gone.
		return
	}
	var review admissionv1.AdmissionReview
	if err := json.Unmarshal(body, &review); err != nil || review.Request == nil {
		http.Error(w, "the body must be an AdmissionReview with a request", http.StatusBadRequest)
		return
	}
	request := review.Request
	response := &admissionv1.AdmissionResponse{UID: request.UID, Allowed: true}
	patch, err := a.mutate(ctx, request)
	if err != nil {
		a.actuator.Logger.DebugContext(ctx, "admitted a pod unchanged", "namespace", request.Namespace, "error", err)
	} else if patch != nil {
		response.Patch, response.PatchType = patch, new(admissionv1.PatchTypeJSONPatch)
		// Watch the namespace, so that the agent notices if the pod cannot start with this size, and restores the earlier one.
		a.follow(request.Namespace)
		a.actions.WithLabelValues("admit").Inc()
	}
	if namespace := a.namespace(request.Namespace); namespace != nil {
		namespace.lastWebhookCall.Store(time.Now().Unix())
	}
	_ = json.NewEncoder(w).Encode(admissionv1.AdmissionReview{TypeMeta: review.TypeMeta, Response: response}) // The caller may be gone.
}

// mutate returns the patch for a new pod, or nil. The context must have the API server's deadline.
func (a *admission) mutate(ctx context.Context, request *admissionv1.AdmissionRequest) ([]byte, error) {
	if request.Kind.Kind == "Eviction" { // Evictions are never changed. They only show that the API server calls the webhook.
		return nil, a.recordEvictionCall(ctx, request)
	}
	if request.Kind.Kind != "Pod" || request.Operation != admissionv1.Create {
		return nil, nil
	}
	var before corev1.Pod
	if err := json.Unmarshal(request.Object.Raw, &before); err != nil {
		return nil, err
	}
	before.Namespace = request.Namespace
	pod, isDryRun := before.DeepCopy(), request.DryRun != nil && *request.DryRun
	// The agent tests whether the API server would accept a size by creating a pod in a dry run. AdmitProbe recognizes such a pod, a
	// "probe". It has to keep the size that is being tested, and must not get the noted size.
	if isDryRun && a.prober.AdmitProbe(pod) {
		return patchBetween(&before, pod)
	}
	if !a.isSizing(request.Namespace) {
		return nil, nil
	}
	// A standby that has forwarded this call waits for half of the timeout, so all optional work has to end before that. With 10 seconds
	// left, the reads end after 2.5 seconds, the check where the pod fits after 3.75, and the dry run after about 4.4.
	deadline, _ := ctx.Deadline()
	now, left := time.Now(), time.Until(deadline)
	call := &newPod{
		admission: a, pod: pod, isDryRun: isDryRun,
		readsDue: now.Add(left / 4), placementDue: now.Add(left * 3 / 8), dryRunDue: now.Add(left * 7 / 16), deadline: deadline,
	}
	if err := call.admit(ctx); err != nil {
		return nil, err
	}
	return patchBetween(&before, call.pod)
}

// isCalledFor checks that the API server really calls this webhook. It calls evict, which must make the dry run of an eviction with the
// given annotations, and reports whether that eviction has arrived here. The annotations hold a secret token. An ordinary call would prove
// nothing, because anybody can call the webhook. The admission may be nil.
func (a *admission) isCalledFor(evict func(annotations map[string]string) error) (bool, error) {
	if a == nil {
		return false, evict(nil)
	}
	token := rand.Text()
	a.evictionTokens.Store(token, false)
	err := evict(map[string]string{dryrun.TokenAnnotation: token})
	isCalled, _ := a.evictionTokens.LoadAndDelete(token)
	return isCalled.(bool), err
}

// recordEvictionCall handles the webhook's call for an eviction. If the eviction has a token of isCalledFor, it records the call.
func (a *admission) recordEvictionCall(ctx context.Context, request *admissionv1.AdmissionRequest) error {
	if ctx.Err() != nil {
		return ctx.Err() // The caller has given up. A call for a pod would have failed too, so this one does not count.
	}
	var eviction metav1.PartialObjectMetadata
	if err := json.Unmarshal(request.Object.Raw, &eviction); err != nil {
		return err
	}
	a.evictionTokens.CompareAndSwap(eviction.Annotations[dryrun.TokenAnnotation], false, true)
	return nil
}

// isSizing reports whether the new pods of a namespace get their noted sizes. The webhook's selector may be wider than the agent's, and
// a person may have stopped the agent.
func (a *admission) isSizing(namespace string) bool {
	_, pause := a.status()
	return a.Covers(namespace) && !planner.IsStopped(pause)
}

// forgetWorkload must be called after a note was written, so that the next pod does not get the size of the old note. It drops the earlier
// reads of the workload. The webhook then waits for a new read, unless an informer has the note. The admission may be nil.
func (a *admission) forgetWorkload(key workloadKey) {
	if a == nil {
		return
	}
	a.noteWrites.Add(1)
	if c := a.cachesOf(key.namespace); c != nil {
		c.operatorWorkloads.Delete(key)
	}
}

// awaitPod records that the webhook has answered for a new pod of a workload, which should appear soon. The informer for pods removes the
// record when one does. If none has appeared after maxPodCreationTime, the workload is reconciled, and hasLostPod reports the loss.
func (a *admission) awaitPod(w *pods.Workload) {
	key, now := keyOf(w), time.Now()
	if _, isAwaited := a.awaitedPods.LoadOrStore(key, now); isAwaited {
		return
	}
	time.AfterFunc(maxPodCreationTime, func() {
		if since, _ := a.awaitedPods.Load(key); since != now {
			return // A pod has appeared.
		}
		// If the workload has all its pods, its controller has not tried to create one. The call was then somebody else's, as anybody can
		// call the webhook. Forget it, because a lost pod would cancel the workload's next boost.
		if c := a.cachesOf(key.namespace); c != nil && c.hasAllPods(key) {
			a.awaitedPods.CompareAndDelete(key, now)
		}
		a.queue.Add(key) // No watch tells the agent that an operator's pod was refused.
	})
}

// hasLostPod reports whether the webhook has seen new pods of a workload that the API server then did not create. This is tracked only for
// pods with a boost, and for the pods of operators, which do not report a refusal.
func (k *Controller) hasLostPod(w *pods.Workload) bool {
	since, ok := k.awaitedPods.Load(keyOf(w))
	return ok && time.Since(since.(time.Time)) > maxPodCreationTime
}

// wantsBoost reports whether a container of a workload has a startup boost in its recommendation.
func (a *admission) wantsBoost(key workloadKey) bool {
	items, _ := a.recommendations.ByIndex(byWorkload, key.path()) // It fails only for an unknown index.
	return slices.ContainsFunc(items, func(r any) bool { return r.(*tidemarkv1.Recommendation).GetStartupBoost() != nil })
}

func boostedContainers(pod *corev1.Pod) (names []string) {
	for _, container := range kube.LongRunning(&pod.Spec) {
		if kube.ActiveBoost(pod, container) != nil {
			names = append(names, container.Name)
		}
	}
	return names
}

// patchBetween returns the JSON patch for the resources and annotations that have changed in a pod, or nil.
func patchBetween(before, pod *corev1.Pod) ([]byte, error) {
	var patch []operator.Operation
	original := slices.Concat(before.Spec.InitContainers, before.Spec.Containers)
	for i, container := range slices.Concat(pod.Spec.InitContainers, pod.Spec.Containers) {
		if !pods.SameResources(container.Resources, original[i].Resources) {
			list, index := pods.ContainerPath(&pod.Spec, container.Name)
			patch = append(patch, operator.Operation{Op: "add", Path: fmt.Sprintf("/spec/%s/%d/resources", list, index), Value: container.Resources})
		}
	}
	if !maps.Equal(before.Annotations, pod.Annotations) {
		patch = append(patch, operator.Operation{Op: "add", Path: "/metadata/annotations", Value: pod.Annotations})
	}
	if len(patch) == 0 {
		return nil, nil
	}
	return json.Marshal(patch)
}

// mayHaveNotes returns false if the caches show that a workload has no notes. The caches cannot tell which CronJob a Job belongs to, so for
// a Job it checks all CronJobs of the namespace.
func (k *Controller) mayHaveNotes(key workloadKey) bool {
	c := k.cachesOf(key.namespace)
	if c == nil {
		return true
	}
	if key.kind != pods.Job {
		w, _ := c.lastKnown(key)
		// An operator's workload may have notes on its custom resource, which is not watched.
		return w == nil || w.Operated != nil || note.HasAny(w)
	}
	return slices.ContainsFunc(c.cronJobsIn(key.namespace), k.mayHaveNotes)
}

// expectUnsizedPod records that a new pod of a workload does not get its noted size on purpose, so that checkSized does not warn of it.
func (a *admission) expectUnsizedPod(key workloadKey) { a.expectedUnsized.Set(key, nil, time.Minute) }

// checkSized warns if a pod has just been created without its noted size, which means that the webhook has not answered for it. Nothing
// else would show that: the failurePolicy is Ignore, so the API server only logs a call that fails or times out. The admission may be nil.
func (a *admission) checkSized(pod *corev1.Pod) {
	if !a.isRegistered() || !a.IsActing() || !a.isSizing(pod.Namespace) { // A standby does not see what the webhook has decided.
		return
	}
	key := a.actuator.Operators.ownerOf(pod)
	if key.kind == pods.Job {
		key = cronJobByName(key) // The note is on the CronJob, whose name is a part of the Job's.
	}
	namespace := a.namespace(pod.Namespace)
	w, _ := a.cachesOf(pod.Namespace).lastKnown(key)
	_, isExpected := a.expectedUnsized.Get(key)
	// Nothing is wrong if the workload is unknown or not the agent's to change, or if the size was left out on purpose. A boost shows that
	// the webhook has answered.
	if namespace == nil || w == nil || isExpected || w.CheckOwnership() != nil || len(boostedContainers(pod)) > 0 {
		return
	}
	created, now := pod.CreationTimestamp.Time, time.Now()
	if now.Sub(created) > time.Minute {
		return // The watch has been interrupted, so the pod may have been resized since.
	}
	// The pod's size may come from an older template or from another webhook, and that is no failure. So treat that size as the template's,
	// and compute what the webhook would give each container (note.Admit). If that differs from what the container has, the webhook has
	// missed the pod.
	w = withAmountsOf(pod, w)
	for _, container := range kube.LongRunning(&pod.Spec) {
		wasNoted := !note.Read(w, container.Name, now).ChangeTime().After(created) // The note is older than the pod.
		if wasNoted && pods.SizeOf(note.Admit(w, container, now)) != pods.SizeOf(container.Resources) {
			namespace.warnOfUnsizedPod(a.options.Monitor, pod.Name)
			return
		}
	}
}
