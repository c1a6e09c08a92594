package kubernetes

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"net/http"
	"time"

	corev1 "k8s.io/api/core/v1"
	policyv1 "k8s.io/api/policy/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/labels"

	"github.com/tidemark-project/tidemark/clients/kubernetes/internal/planner"
	"github.com/tidemark-project/tidemark/internal/kube"
	tidemarkv1 "github.com/tidemark-project/tidemark/proto/tidemark/v1"
)

// This file evicts a pod that has to be replaced, for example by a larger one on another node. The workload's template still has the old
// size, so the agent's admission webhook gives the new size to the replacement (the "successor"). An eviction has two parts:
//
//  1. probeEviction makes dry runs, so that no pod is removed whose successor would be refused or would miss the webhook.
//  2. evict makes the real request. If the pod has just changed, it checks the decision and tries again, for three attempts in all.
//
// If the API server rejects a request in either part, recordRefusal starts a backoff for the pod, which doubles from 15 seconds to 2
// minutes. Until that has passed, probeEviction returns the same error without a request.
//
// The planner is the package that decides what to do. A step is one such decision for one container of a workload and its execution, and
// holds the workload's lock. Errors from wait say that a later attempt may succeed, and errors from refuse that somebody has to change
// something first.

// maxEvictionAttempts is how often one step tries to evict a pod that keeps changing.
const maxEvictionAttempts = 3

// After a refusal, the next attempt to evict a pod waits for a time between these.
const (
	minEvictionBackoff = 15 * time.Second
	maxEvictionBackoff = 2 * time.Minute
)

var errPodChanged = errors.New("has just changed")

// probeEviction checks by dry runs that the API server would admit the successor, evict the pod, and call the agent's webhook. After a dry
// run or a real eviction was refused, it repeats that answer for a while without asking, because other webhooks see every attempt.
func (s *step) probeEviction(ctx context.Context, probe planner.ProbeEviction) error {
	if last := s.lastRefusal(probe.Pod); time.Since(last.time) < last.backoff {
		return last.err
	}
	err := s.probeSuccessor(ctx, probe)
	if err == nil {
		err = s.probeRemoval(ctx, probe)
	}
	s.recordRefusal(probe.Pod, err)
	return err
}

// probeRemoval makes the dry run of the eviction itself. The agent's webhook is also registered for evictions, so this dry run shows
// whether the API server can reach it. If it cannot, it would not call the webhook for the successor either.
func (s *step) probeRemoval(ctx context.Context, probe planner.ProbeEviction) error {
	options := &metav1.DeleteOptions{DryRun: []string{metav1.DryRunAll}, Preconditions: &metav1.Preconditions{UID: &probe.Pod.UID}}
	isCalled, err := s.controller.admission.isCalledFor(func(annotations map[string]string) error {
		return s.requestEviction(ctx, probe.Pod, annotations, options)
	})
	if err != nil {
		return err
	}
	if probe.NeedsWebhook && !isCalled {
		return refuse("the API server does not call the admission webhook, so a new pod would have the template's size")
	}
	return nil
}

// evictionRefusal is why the API server has last refused to replace a pod.
type evictionRefusal struct {
	err     error
	time    time.Time
	backoff time.Duration
}

// lastRefusal returns the last refusal to replace a pod, or the zero value if there has been none lately.
func (s *step) lastRefusal(pod *corev1.Pod) evictionRefusal {
	stored, _ := s.controller.refusedEvictions.Get(s.refusalKey(pod))
	last, _ := stored.(evictionRefusal)
	return last
}

// recordRefusal starts or doubles the backoff of a pod if the API server has rejected the request. A timeout, or a conflict because the pod
// has changed, says nothing about the next attempt, and is ignored.
func (s *step) recordRefusal(pod *corev1.Pod, err error) {
	if !isRejection(err) || errors.Is(err, errPodChanged) {
		return
	}
	backoff := min(max(2*s.lastRefusal(pod).backoff, minEvictionBackoff), maxEvictionBackoff)
	s.controller.refusedEvictions.Set(s.refusalKey(pod), evictionRefusal{err, time.Now(), backoff}, planner.RefusedInterval)
}

// refusalKey returns the key for a pod's backoff. It includes the pod's readiness and the status of its PodDisruptionBudgets. When those
// change, the eviction may have become possible, and the new key has no backoff.
func (s *step) refusalKey(pod *corev1.Pod) string {
	key := fmt.Sprint(pod.UID, kube.Condition(pod, corev1.PodReady) != nil)
	for _, budget := range s.Constraints.DisruptionBudgets {
		if selector, err := metav1.LabelSelectorAsSelector(budget.Spec.Selector); err == nil && selector.Matches(labels.Set(pod.Labels)) {
			key += fmt.Sprintln(budget.UID, budget.Status.ObservedGeneration, budget.Status.CurrentHealthy, budget.Status.DisruptionsAllowed)
		}
	}
	return key
}

// evict evicts a pod, but only if it has not changed since the planner saw it.
//
// A pod in a crash loop changes often, and so does one whose annotations carry a heartbeat. With a slow API server, it can change during
// the reads and dry runs of every step, and would never be evicted. So after a conflict, the step decides again without repeating those.
func (s *step) evict(ctx context.Context, pod *corev1.Pod) error {
	for attempt := 1; ; attempt++ {
		unchanged := &metav1.Preconditions{UID: &pod.UID, ResourceVersion: &pod.ResourceVersion}
		answer := s.requestEviction(ctx, pod, nil, &metav1.DeleteOptions{DryRun: s.actuator.dryRun(), Preconditions: unchanged})
		if !errors.Is(answer, errPodChanged) || attempt == maxEvictionAttempts {
			s.recordRefusal(pod, answer)
			return answer
		}
		latest, err := s.chooseEvictionAgain(ctx)
		if err != nil {
			return err
		}
		if latest == nil || latest.UID != pod.UID || latest.Spec.NodeName != pod.Spec.NodeName {
			return answer
		}
		pod = latest
	}
}

// chooseEvictionAgain repeats the step's decision with the pods as they are now. It returns the pod to evict, or nil. A change of
// the workload or of the agent's instructions needs a whole new step, so it also returns nil for those.
func (s *step) chooseEvictionAgain(ctx context.Context) (*corev1.Pod, error) {
	w, err := s.actuator.getWorkload(ctx, keyOf(s.Workload))
	if err != nil {
		return nil, err
	}
	_, latest, err := s.controller.readPool(ctx, w, s.Workload.Pool.Name)
	if err != nil {
		return nil, err
	}
	isSameWorkload := w.Generation == s.Workload.Generation && !w.OptedOut()
	if !isSameWorkload || s.hasNewInstructions() {
		return nil, nil
	}
	snapshot := s.Snapshot
	snapshot.Pods = latest
	snapshot.Cgroups = s.controller.staleCgroups(latest) // the pods whose new memory limit may not be in force
	action := planner.Next(&snapshot, time.Now())
	if action.NeedsAllPods || len(action.NeedsVolumes) > 0 || len(action.Questions) > 0 {
		return nil, nil // The decision now depends on something that the step has not read.
	}
	return action.EvictedPod(), s.checkMayWrite()
}

// hasNewInstructions reports whether the agent has been paused since the step began, or a service in the pods has a new recommendation.
func (s *step) hasNewInstructions() bool {
	_, pause := s.controller.status()
	hasSameRevision := func(a, b *tidemarkv1.Recommendation) bool { return a.GetRevision() == b.GetRevision() }
	return pause != s.Agent.Pause || !maps.EqualFunc(s.PodRecommendations, s.controller.recommendationsOf(s.Workload), hasSameRevision)
}

func (s *step) requestEviction(ctx context.Context, pod *corev1.Pod, annotations map[string]string, options *metav1.DeleteOptions) error {
	eviction := &policyv1.Eviction{ObjectMeta: metav1.ObjectMeta{Name: pod.Name, Namespace: pod.Namespace, Annotations: annotations}, DeleteOptions: options}
	// Webhooks are told of a dry run only if the URL has it, and not only the body. Some operators' webhooks restart the pod when they see
	// what they take for a real eviction.
	inURL := &metav1.CreateOptions{DryRun: options.DryRun}
	// The typed client would retry while a PodDisruptionBudget forbids the eviction, and the workload would stay locked meanwhile. So use
	// the REST client, without retries.
	err := s.actuator.Client.CoreV1().RESTClient().Post().Namespace(pod.Namespace).Resource("pods").Name(pod.Name).SubResource("eviction").
		VersionedParams(inURL, metav1.ParameterCodec).MaxRetries(0).Body(eviction).Do(ctx).Error()
	if apierrors.IsConflict(err) {
		return wait(planner.PollInterval, "the pod %s %w", pod.Name, errPodChanged)
	}
	if answer, ok := errors.AsType[*apierrors.StatusError](err); ok && answer.Status().Code == http.StatusInternalServerError {
		return refuse("%w", err) // A pod with two PodDisruptionBudgets gets that answer every time.
	}
	return err
}
