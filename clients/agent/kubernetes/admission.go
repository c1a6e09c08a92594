package kubernetes

import (
	"context"
	"crypto/tls"
	"encoding/json"
	"fmt"
	"log/slog"
	"net/http"
	"sync/atomic"
	"time"

	admissionv1 "k8s.io/api/admission/v1"
	corev1 "k8s.io/api/core/v1"

	"github.com/tidemark-project/tidemark/internal/kube"
)

const (
	admissionTimeout = 10 * time.Second
	maxReviewBytes   = 8 << 20
)

// admission is the mutating webhook that gives new pods the noted size. It needs nothing from Tidemark's server, and never
// refuses a pod.
type admission struct {
	*Controller

	certificate atomic.Pointer[certificate]
	registered  atomic.Bool // the API server trusts the certificate
}

// jsonPatch is one operation of RFC 6902.
type jsonPatch struct {
	Op    string `json:"op"`
	Path  string `json:"path"`
	Value any    `json:"value"`
}

func (a *admission) isRegistered() bool { return a != nil && a.registered.Load() }

func (a *admission) serve(ctx context.Context) error {
	server := &http.Server{
		Handler: a, ReadTimeout: admissionTimeout, WriteTimeout: admissionTimeout, IdleTimeout: 2 * time.Minute,
		ErrorLog:  slog.NewLogLogger(a.actuator.Logger.Handler(), slog.LevelDebug),
		TLSConfig: &tls.Config{GetCertificate: a.getCertificate},
	}
	context.AfterFunc(ctx, func() { _ = server.Close() })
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
	patch, err := a.mutate(r.Context(), request)
	if err != nil {
		a.actuator.Logger.DebugContext(r.Context(), "admitted a pod unchanged", "namespace", request.Namespace, "error", err)
	} else if patch != nil {
		response.Patch, response.PatchType = patch, new(admissionv1.PatchTypeJSONPatch)
		a.actions.WithLabelValues("admit").Inc()
		a.follow(request.Namespace) // to restore the size if the pod cannot start
	}
	if namespace := a.namespace(request.Namespace); namespace != nil {
		namespace.admitted.Store(time.Now().Unix())
	}
	w.Header().Set("Content-Type", "application/json")
	_ = json.NewEncoder(w).Encode(admissionv1.AdmissionReview{TypeMeta: review.TypeMeta, Response: response}) // the caller may be gone
}

// mutate returns the patch for a new pod, or nil.
func (a *admission) mutate(ctx context.Context, request *admissionv1.AdmissionRequest) ([]byte, error) {
	if request.Kind.Kind != "Pod" || request.Operation != admissionv1.Create || !a.covers(request.Namespace) || isStopped(a.paused()) {
		return nil, nil
	}
	var pod corev1.Pod
	if err := json.Unmarshal(request.Object.Raw, &pod); err != nil {
		return nil, err
	}
	pod.Namespace = request.Namespace
	key, ok := a.actuator.Operators.ownerOf(&pod)
	if !ok || pod.Spec.Resources != nil {
		return nil, nil
	}
	w, err := a.readWorkload(ctx, key)
	if err != nil || w == nil || w.optedOut() || !w.owns(&pod) {
		return nil, err
	}
	var patches []jsonPatch
	for _, container := range kube.LongRunning(&pod.Spec) {
		note := w.noteOf(container.Name)
		if note == nil || !note.FromTemplate(container.Resources) {
			continue
		}
		if gets := overlay(container.Resources, note.Size); !sameSize(gets, container.Resources) {
			field, index := containerPath(&pod.Spec, container.Name)
			patches = append(patches, jsonPatch{"add", fmt.Sprintf("/spec/%s/%d/resources", field, index), gets})
		}
	}
	if len(patches) == 0 {
		return nil, nil
	}
	return json.Marshal(patches)
}

// readWorkload returns nil if the cache shows that a workload has no notes. Otherwise it asks the API server: the workload's
// controller may have seen a new template or a restored size before the agent has.
func (a *admission) readWorkload(ctx context.Context, key workloadKey) (*workload, error) {
	if namespace := a.namespace(key.namespace); namespace.isSynced() && !key.isCustom() {
		if w, err := namespace.getWorkload(ctx, key); err != nil || len(w.notedContainers()) == 0 {
			return nil, err
		}
	}
	return a.actuator.getWorkload(ctx, key)
}
