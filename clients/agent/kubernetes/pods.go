package kubernetes

import (
	"cmp"
	"context"
	"encoding/json"
	"time"

	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/tidemark-project/tidemark/internal/kube"
	tidemarkv1 "github.com/tidemark-project/tidemark/proto/tidemark/v1"
)

// maxDeferral is how long a pod may wait for room on its node before it is replaced, if that is allowed.
const maxDeferral = 5 * time.Minute

// grow applies resource increases in place. That is safe whatever the state of other pods and of a rollout, and may be what the
// rollout waits for. It reports whether it has resized a pod, which comes without an error only in a dry run.
func (c *change) grow(ctx context.Context) (bool, error) {
	isQuiet := c.checkQuiet() == nil
	mayShrink := isQuiet && c.checkScaleDown() == nil && !c.recommendation.GetNeedsRestart()
	var impossible error
	for i := range c.pods {
		pod, size := &c.pods[i], c.targetOf(&c.pods[i])
		if c.isDown(pod) && limitsOf(c.resourcesOf(pod)).GetCpuMillis() > 0 && c.recommendation.GetWorkload() != nil {
			size.CpuMillis = 0 // the pod's cgroup would keep its CPU limit, and a nudge repairs only memory
		}
		if isReady(pod) || !mayShrink { // otherwise it has nothing to lose
			size = growth(c.resourcesOf(pod), size)
		}
		if pod.Spec.NodeName == "" && !hasSize(c.resourcesOf(pod), growth(c.resourcesOf(pod), size)) {
			continue // with more it would fit on fewer nodes
		}
		restarts := c.restartReason(pod, size) != ""
		if hasSize(c.resourcesOf(pod), size) || restarts && (isReady(pod) || c.checkRestart("") != nil) {
			continue
		}
		err := c.resizePod(ctx, pod, size, nextStepDelay)
		if !isImpossibleInPlace(err) {
			return true, err
		}
		impossible = err
	}
	if impossible != nil && isQuiet {
		return true, c.rollOut(ctx, impossible.Error())
	}
	return false, nil
}

// resize takes the next step towards pods that all have their size. It returns nil when they have.
func (c *change) resize(ctx context.Context) error {
	if c.workload.rollingOut { // by the agent itself
		return c.rollOut(ctx, "its template was changed before")
	}
	var next *corev1.Pod
	for i := range c.pods {
		if err := c.checkResize(ctx, &c.pods[i]); err != nil {
			return err
		}
		if next == nil && !hasSize(c.resourcesOf(&c.pods[i]), c.targetOf(&c.pods[i])) {
			next = &c.pods[i]
		}
	}
	if next == nil {
		return c.finish(ctx)
	}
	if err := c.checkScaleDown(); err != nil {
		return err
	}
	if err := c.checkSteady(); err != nil {
		return err
	}
	if memory := c.targetOf(next).GetMemoryBytes(); c.recommendation.GetNeedsRestart() && shrinks(c.resourcesOf(next), &tidemarkv1.Size{MemoryBytes: memory}) {
		return c.rollOut(ctx, "the recommendation lowers their memory only with a restart")
	}
	err := c.resizePod(ctx, next, c.targetOf(next), pollInterval)
	if isImpossibleInPlace(err) {
		return c.rollOut(ctx, err.Error())
	}
	return err
}

// HeedsNeedsRestart implements agent.Restarter.
func (*Actuator) HeedsNeedsRestart() {}

// checkSteady returns an error unless all replicas are ready and no container of theirs is being resized.
func (c *change) checkSteady() error {
	if ready := c.countReady(); ready < int(c.workload.replicas) {
		return wait(pollInterval, "only %d of its %d replicas are ready: pods are not resized until all are", ready, c.workload.replicas)
	}
	for i := range c.pods {
		if isResizing(&c.pods[i]) {
			return wait(pollInterval, "the pod %s is being resized", c.pods[i].Name)
		}
	}
	return nil
}

// finish ends a change when the kubelets report the size for all pods.
func (c *change) finish(ctx context.Context) error {
	for i := range c.pods {
		if state, ok := c.staleCgroup(&c.pods[i]); ok {
			delay := min(blockedInterval, max(pollInterval, time.Since(state.since)/4))
			return wait(delay, "the pod %s was resized while it was down, and the new memory limit is not in force yet", c.pods[i].Name)
		}
	}
	if err := c.endRollout(ctx); err != nil {
		return err
	}
	return c.updateTemplate(ctx)
}

// resizePod asks for another size of a pod in place, unless that is impossible (isImpossibleInPlace). The next step follows after
// the delay.
func (c *change) resizePod(ctx context.Context, pod *corev1.Pod, size *tidemarkv1.Size, delay time.Duration) error {
	if reason := c.restartReason(pod, size); reason != "" {
		if err := c.checkRestart(reason); err != nil {
			return err
		}
		if isReady(pod) {
			if err := c.checkBudgets(ctx, reason); err != nil {
				return err
			}
		}
	}
	from := c.resourcesOf(pod)
	to := resized(from, size, c.recommendation.GetTargetLimits())
	err := c.patchPod(ctx, pod, c.container, to)
	if apierrors.IsNotFound(err) {
		return wait(pollInterval, "resize the pod %s: it is gone, or the API server is older than Kubernetes 1.33: %w", pod.Name, err)
	}
	if err != nil {
		return err
	}
	if !hasSize(c.resourcesOf(pod), size) {
		return refuse("the pod %s did not get the requested size: a webhook changed it", pod.Name)
	}
	if err := c.noteResize(ctx, pod, from); err != nil {
		return err
	}
	return c.changed(ctx, delay, "resized the pod %s in place: %s", pod.Name, describe(from, to))
}

// patchPod resizes a container, and updates pod with the answer.
func (c *change) patchPod(ctx context.Context, pod *corev1.Pod, container string, to corev1.ResourceRequirements) error {
	field, _ := containerPath(&pod.Spec, container)
	patch, err := json.Marshal(map[string]any{
		"metadata": map[string]any{"uid": pod.UID},
		"spec":     map[string]any{field: []any{map[string]any{"name": container, "resources": to}}},
	})
	if err != nil {
		return err
	}
	options := metav1.PatchOptions{FieldManager: fieldManager, DryRun: c.dryRun()}
	patched, err := c.Client.CoreV1().Pods(pod.Namespace).Patch(ctx, pod.Name, types.StrategicMergePatchType, patch, options, "resize")
	if err != nil {
		return err
	}
	*pod = *patched
	return nil
}

// isImpossibleInPlace reports whether the API server refuses a resize that a new pod could have.
func isImpossibleInPlace(err error) bool {
	return apierrors.IsInvalid(err) || apierrors.HasStatusCause(err, "NodeCapacity") || apierrors.HasStatusCause(err, "UnsupportedPlatform")
}

// checkResize returns nil if the kubelet has given a pod what it asks for.
func (c *change) checkResize(ctx context.Context, pod *corev1.Pod) error {
	if err := checkScheduled(pod); err != nil {
		return err
	}
	pending := kube.Condition(pod, corev1.PodResizePending)
	if pending != nil && pending.Reason == corev1.PodReasonInfeasible {
		return c.replacePod(ctx, pod, pending.Message)
	}
	if pending != nil && pending.Reason == corev1.PodReasonDeferred {
		if time.Since(pending.LastTransitionTime.Time) > maxDeferral && c.checkRestart("") == nil {
			return c.replacePod(ctx, pod, pending.Message)
		}
		return wait(blockedInterval, "the node of the pod %s has no room at the moment: %s", pod.Name, pending.Message)
	}
	if c.cannotLowerLimit(pod) {
		return c.keepLimit(ctx, pod)
	}
	has := c.statusOf(pod).Resources
	progress := kube.Condition(pod, corev1.PodResizeInProgress)
	if progress != nil && progress.Reason == corev1.PodReasonError { // such as memory that is in use
		return wait(blockedInterval, "the node of the pod %s could not resize it yet: %s", pod.Name, progress.Message)
	}
	if isSeen(pod) && progress == nil && has != nil && sameSize(*has, c.resourcesOf(pod)) {
		return nil
	}
	return wait(pollInterval, "the pod %s is being resized", pod.Name)
}

// replacePod changes the template since the node of a pod cannot give it the size. If that is refused, no pod asks any longer
// for what it has not got.
func (c *change) replacePod(ctx context.Context, pod *corev1.Pod, reason string) error {
	err := c.rollOut(ctx, "the node of the pod "+pod.Name+" cannot do it: "+reason)
	if !isRefused(err) {
		return err
	}
	return cmp.Or(c.revertResizes(ctx), err)
}

// checkScheduled returns an error while no node takes a pod.
func checkScheduled(pod *corev1.Pod) error {
	if condition := unschedulable(pod); condition != nil {
		return wait(blockedInterval, "there is no node for the pod %s: %s", pod.Name, condition.Message)
	}
	return nil
}

// restartReason says why the container of a pod would restart when it is resized, or nothing if it would not.
func (c *change) restartReason(pod *corev1.Pod, size *tidemarkv1.Size) string {
	if c.statusOf(pod).State.Running == nil {
		return ""
	}
	container := c.containerOf(pod)
	for _, policy := range container.ResizePolicy {
		request, changes := requests(size)[policy.ResourceName]
		before := requestOf(container.Resources, policy.ResourceName)
		if changes && policy.RestartPolicy == corev1.RestartContainer && before.Cmp(request) != 0 {
			return "its container restarts when its " + string(policy.ResourceName) + " is resized"
		}
	}
	return ""
}

func (c *change) countReady() int {
	ready := 0
	for i := range c.pods {
		if isReady(&c.pods[i]) {
			ready++
		}
	}
	return ready
}
