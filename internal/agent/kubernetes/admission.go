package kubernetes

import (
	"cmp"
	"context"
	"crypto/tls"
	"encoding/json"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"net/http"
	"slices"
	"sync/atomic"
	"time"

	admissionv1 "k8s.io/api/admission/v1"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/client-go/tools/cache"

	"github.com/tidemark-project/tidemark/internal/agent/kubernetes/internal/note"
	"github.com/tidemark-project/tidemark/internal/agent/kubernetes/internal/plan"
	"github.com/tidemark-project/tidemark/internal/agent/kubernetes/internal/pods"
	"github.com/tidemark-project/tidemark/internal/input/secretfile"
	"github.com/tidemark-project/tidemark/internal/kube"
	"github.com/tidemark-project/tidemark/internal/kube/operator"
	tidemarkv1 "github.com/tidemark-project/tidemark/proto/tidemark/v1"
)

const (
	admissionTimeout = 10 * time.Second
	maxReviewBytes   = 8 << 20
	// maxAdmissionTimeout is the longest that an API server can be told to wait for a webhook.
	maxAdmissionTimeout = 30 * time.Second
	// maxCreation is how long after the webhook's answer a pod that does not appear counts as refused. That covers what the agent
	// cannot check, such as the rules of a policy engine.
	maxCreation = 5 * time.Second
)

// admission is the mutating webhook that gives new pods the noted size and their startup boost. It does not call Tidemark's
// server, and never refuses a pod.
type admission struct {
	*Controller

	files       atomic.Pointer[secretfile.Renewable[*tls.Certificate]] // with --admission-cert
	certificate atomic.Pointer[certificate]                            // without it
	registered  atomic.Bool                                            // the API server trusts the certificate
	replicas    *http.Transport                                        // to the webhooks of the other replicas
}

func newAdmission(k *Controller) *admission {
	a := &admission{Controller: k}
	a.replicas = &http.Transport{DialTLSContext: a.dialReplica, IdleConnTimeout: time.Minute}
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
	defer a.replicas.CloseIdleConnections()
	err := server.ServeTLS(a.options.Admission, "", "")
	if ctx.Err() != nil {
		return ctx.Err()
	}
	return fmt.Errorf("serve the admission webhook: %w", err)
}

// ServeHTTP answers an AdmissionReview.
func (a *admission) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	var review admissionv1.AdmissionReview
	if err := json.NewDecoder(http.MaxBytesReader(w, r.Body, maxReviewBytes)).Decode(&review); err != nil || review.Request == nil {
		http.Error(w, "the body must be an AdmissionReview with a request", http.StatusBadRequest)
		return
	}
	request := review.Request
	response := &admissionv1.AdmissionResponse{UID: request.UID, Allowed: true}
	timeout, _ := time.ParseDuration(r.URL.Query().Get("timeout")) // The API server says how long it waits.
	timeout = cmp.Or(timeout, admissionTimeout)
	forwarded := a.askActingReplica(r, &review, timeout)
	patch, err := a.mutate(r.Context(), request, time.Now().Add(timeout/2))
	if err != nil {
		a.actuator.Logger.DebugContext(r.Context(), "admitted a pod unchanged", "namespace", request.Namespace, "error", err)
	} else if patch != nil {
		response.Patch, response.PatchType = patch, new(admissionv1.PatchTypeJSONPatch)
		a.follow(request.Namespace) // to restore the size if the pod cannot start
	}
	if namespace := a.namespace(request.Namespace); namespace != nil {
		namespace.admitted.Store(time.Now().Unix())
		a.options.Monitor.SetWarning(webhookSubject(request.Namespace), nil)
	}
	if answer := <-forwarded; answer != nil {
		response = answer
	} else if response.Patch != nil {
		a.actions.WithLabelValues("admit").Inc()
	}
	w.Header().Set("Content-Type", "application/json")
	_ = json.NewEncoder(w).Encode(admissionv1.AdmissionReview{TypeMeta: review.TypeMeta, Response: response}) // the caller may be gone
}

// mutate returns the patch for a new pod, or nil. At a deadline it gives up on the namespace's settings and on a boost, so that the pod
// still gets its noted size.
func (a *admission) mutate(ctx context.Context, request *admissionv1.AdmissionRequest, deadline time.Time) ([]byte, error) {
	if request.Kind.Kind != "Pod" || request.Operation != admissionv1.Create {
		return nil, nil // Evictions come here only to prove that the webhook is reachable.
	}
	if !a.Covers(request.Namespace) {
		return nil, nil // The webhook's selector may be wider than the agent's.
	}
	if _, pause := a.status(); plan.IsStopped(pause) {
		return nil, nil // A person has stopped the agent.
	}
	var pod corev1.Pod
	if err := json.Unmarshal(request.Object.Raw, &pod); err != nil {
		return nil, err
	}
	pod.Namespace = request.Namespace
	key := a.actuator.Operators.ownerOf(&pod)
	if key.kind == "" || kube.HasPodLevelResources(&pod.Spec) || !a.mayHaveNotes(key) && !a.wantsBoost(key) {
		return nil, nil
	}
	isJob := key.kind == pods.Job
	if isJob {
		job, err := a.actuator.Client.BatchV1().Jobs(key.namespace).Get(ctx, key.name, metav1.GetOptions{})
		owner := metav1.GetControllerOfNoCopy(job)
		if err != nil || owner == nil || owner.Kind != pods.CronJob {
			return nil, err
		}
		key.kind, key.name = owner.Kind, owner.Name
	}
	// The workload's controller may have seen a new template or a restored size before the agent's caches have.
	w, err := a.actuator.getWorkload(ctx, key)
	if err != nil || w.OptedOut() || !isJob && !w.Owns(&pod) {
		return nil, err
	}
	optional, cancel := context.WithDeadline(ctx, deadline)
	defer cancel()
	if a.readOffWait(optional, w) > 0 {
		return nil, nil
	}
	before := pod.DeepCopy()
	for _, container := range kube.LongRunning(&pod.Spec) {
		if boost := kube.ActiveBoost(&pod, container); boost != nil { // The webhook is called again after another has changed the pod.
			container.Resources = pods.Size{pods.CPU: {Request: boost.Request, Limit: boost.Limit}}.ApplyTo(container.Resources)
			delete(pod.Annotations, kube.BoostPrefix+container.Name)
		}
	}
	var smaller map[string]pods.Size
	isReal := request.DryRun == nil || !*request.DryRun
	if isReal { // A dry run preempts nobody, and the agent's own asks about the full size.
		smaller = a.sizesWithoutPreemption(optional, w, &pod)
	}
	note.AdmitPod(w, &pod, smaller, time.Now())
	if err := a.boost(optional, w, &pod); err != nil {
		a.actuator.Logger.WarnContext(ctx, "a pod starts without its boost", "workload", w.String(), "error", err)
	}
	if isReal && (w.IsCustom() || len(boostedContainers(&pod)) > 0) {
		a.awaitedPods.LoadOrStore(key, time.Now())
		a.queue.AddAfter(key, maxCreation) // If an operator's pod is refused, nothing changes that the agent watches.
	}
	if isReal {
		a.rememberGiven(w)
	}
	return patchBetween(before, &pod)
}

// rememberGiven keeps what the webhook has given a pod while sizes are being tried. See plan.Snapshot.LastGiven.
func (a *admission) rememberGiven(w *pods.Workload) {
	given := map[string]pods.Size{}
	for _, container := range note.Containers(w) {
		if n := note.Read(w, container, time.Now()); n.Denial() != nil {
			given[container] = n.SizeAtStart()
		}
	}
	if len(given) == 0 {
		a.lastGiven.Delete(keyOf(w))
		return
	}
	a.lastGiven.Store(keyOf(w), given)
}

// hasLostPod reports whether the API server has not created the last pods of a workload that the webhook has seen. It knows that for pods
// with a boost, and for those of operators, which tell nobody of a refusal.
func (k *Controller) hasLostPod(w *pods.Workload) bool {
	since, ok := k.awaitedPods.Load(keyOf(w))
	return ok && time.Since(since.(time.Time)) > maxCreation
}

// wantsBoost reports whether a container of a workload has a startup boost in its recommendation.
func (a *admission) wantsBoost(key workloadKey) bool {
	items, _ := a.recommendations.ByIndex(byWorkload, key.path()) // It fails only for an unknown index.
	return slices.ContainsFunc(items, func(r any) bool { return r.(*tidemarkv1.Recommendation).GetStartupBoost() != nil })
}

// boost adds the startup boosts to a new pod, if the agent watches its workload and so can take them back.
func (a *admission) boost(ctx context.Context, w *pods.Workload, pod *corev1.Pod) error {
	if a.hasLostPod(w) {
		return errors.New("the API server has not created the last pods that had one")
	}
	recommendations := a.recommendationsOf(w)
	for _, container := range kube.LongRunning(&pod.Spec) {
		isMoving := note.Read(w, container.Name, time.Now()).IsMovingForCPU()
		isWanted := recommendations[container.Name].GetStartupBoost() != nil || isMoving
		if !isWanted || a.cachesOf(w.Namespace) == nil {
			continue
		}
		snapshot, err := a.readForNewPod(ctx, w, pod, container.Name, (*step).readCluster)
		if err != nil && !isMoving { // The gate has checked the CPU of a move, and without it the pod would have restarted for nothing.
			return err
		}
		if boost := plan.Boost(snapshot, pod, time.Now()); boost != nil {
			text, _ := json.Marshal(boost) // It has only numbers.
			metav1.SetMetaDataAnnotation(&pod.ObjectMeta, kube.BoostPrefix+container.Name, string(text))
			container.Resources = pods.Size{pods.CPU: {Request: boost.BoostedRequest, Limit: boost.BoostedLimit}}.ApplyTo(container.Resources)
		}
	}
	return nil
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
	had := slices.Concat(before.Spec.InitContainers, before.Spec.Containers)
	for i, container := range slices.Concat(pod.Spec.InitContainers, pod.Spec.Containers) {
		if !pods.SameResources(container.Resources, had[i].Resources) {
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

// mayHaveNotes returns false if the caches show that a workload has no notes. For a Job, they cannot tell which CronJob counts.
func (k *Controller) mayHaveNotes(key workloadKey) bool {
	kind, index, value := key.kind, byWorkload, key.path()
	if kind == pods.Job {
		kind, index, value = pods.CronJob, cache.NamespaceIndex, key.namespace
	}
	c := k.cachesOf(key.namespace)
	if _, isBuiltIn := builtInKinds[kind]; c == nil || !isBuiltIn {
		return true
	}
	objects, _ := c.informers[builtInKinds[kind]].ByIndex(index, value) // It fails only for an unknown index.
	return slices.ContainsFunc(objects, func(object any) bool {
		enabled := k.actuator.Operators.enabled()
		w := pods.NewWorkload(object.(runtime.Object), enabled...)
		k.actuator.addNotes(w)
		owner, _ := w.FindOwner(enabled)
		return len(note.Containers(w)) > 0 || owner != nil && w.StrictOperator != "" // The caches lack custom resources.
	})
}

func webhookSubject(namespace string) string { return "the webhook in " + namespace }

// checkCalled warns if a pod that may need a noted size has just been created without a call of the webhook. The API server only
// logs that, as the webhook's failurePolicy is Ignore. The admission may be nil.
func (a *admission) checkCalled(pod *corev1.Pod) {
	if !a.isRegistered() || a.cachesOf(pod.Namespace) == nil || a.namespace(pod.Namespace).reachesWebhook() || time.Since(pod.CreationTimestamp.Time) > time.Minute {
		return
	}
	if !a.IsActing() {
		return // A standby sees only some of the calls.
	}
	if !a.Covers(pod.Namespace) {
		return // It has just stopped matching the selector, and the webhook's too.
	}
	if key := a.actuator.Operators.ownerOf(pod); key.kind != "" && (a.mayHaveNotes(key) || a.wantsBoost(key)) {
		a.options.Monitor.SetWarning(webhookSubject(pod.Namespace), fmt.Errorf("the API server has created the pod %s/%s without calling the admission webhook, "+
			"so new pods start with the size of their template: check the webhook's namespaceSelector, and that the control plane and the agent's other "+
			"replicas may reach its port; private GKE clusters open only 443 and 10250", pod.Namespace, pod.Name))
	}
}
