package kubernetes

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"time"

	corev1 "k8s.io/api/core/v1"
	policyv1 "k8s.io/api/policy/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	"k8s.io/apimachinery/pkg/api/resource"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/tidemark-project/tidemark/internal/kube"
	tidemarkv1 "github.com/tidemark-project/tidemark/proto/tidemark/v1"
)

const (
	// Every nudge ends the kubelet's restart backoff. So after a burst of them, they slow down to its longest backoff.
	nudgeBurst    = 32
	nudgeInterval = 5 * time.Minute
	// maxRepair is how long a resize may fail to take until it is a problem.
	maxRepair = 30 * time.Second
)

// needsRepair reports whether a pod's memory limit may not be in force, and the container runs or dies for lack of memory.
func (c *change) needsRepair(pod *corev1.Pod) bool {
	status := c.statusOf(pod)
	_, isStale := c.staleCgroup(pod)
	if status.State.Running != nil {
		return isStale && !isResizing(pod) && (!isReady(pod) || !restartsForMemory(c.containerOf(pod)))
	}
	return isStale && !killTime(status).IsZero()
}

// repair takes the next step to bring a memory limit into force. In order of preference, it nudges the container while it runs,
// nudges a running container beside it, replaces the pod, or nudges the container as it starts. The error says what stands in
// the way.
func (c *containerReconciler) repair(ctx context.Context, pod *corev1.Pod) error {
	state, _ := c.staleCgroup(pod)
	if state.version != pod.ResourceVersion || isResizing(pod) && resizeObstacle(pod) == nil {
		return nil // the next event of the pod tells more
	}
	mayNudge := !isResizing(pod) && (state.nudges < nudgeBurst || time.Since(state.nudged) > nudgeInterval)
	if running := c.statusOf(pod).State.Running; running != nil {
		hasSurvived := time.Since(running.StartedAt.Time) > blockedInterval && time.Since(state.nudged) > blockedInterval
		if mayNudge || hasSurvived {
			return c.nudge(ctx, pod, c.containerOf(pod))
		}
		return nil
	}
	if countRestarts(pod) <= state.restarts {
		return nil // the resize makes the kubelet start it again at once
	}
	for _, other := range kube.LongRunning(&pod.Spec) {
		if mayNudge && kube.StatusOf(pod, other.Name).State.Running != nil && !restartsForMemory(other) {
			if err := c.nudge(ctx, pod, other); err != nil {
				return err
			}
			return c.nudge(ctx, pod, c.containerOf(pod)) // to end its backoff
		}
	}
	err := c.replace(ctx, pod)
	if err == nil {
		return nil
	}
	err = fmt.Errorf("it is not replaced: %w", err)
	if !mayNudge {
		return err
	}
	// Nudges come in pairs: the first starts the container, and the second is waiting when the kubelet next looks at it. The
	// kubelet looks once a second, so the pairs begin at random times.
	if state.nudges%2 == 0 && time.Since(state.nudged) < 2*pollInterval {
		c.again = min(c.again, 2*pollInterval-time.Since(state.nudged)+rand.N(time.Second))
		return err
	}
	return errors.Join(err, c.nudge(ctx, pod, c.containerOf(pod)))
}

// nudge changes the memory of a container by a page.
func (c *change) nudge(ctx context.Context, pod *corev1.Pod, container *corev1.Container) error {
	gets := *container.Resources.DeepCopy()
	for _, list := range []corev1.ResourceList{gets.Requests, gets.Limits} {
		if bytes := list.Memory().Value(); bytes > 0 {
			list[corev1.ResourceMemory] = *resource.NewQuantity(kube.Nudge(bytes), resource.BinarySI)
		}
	}
	if err := c.patchPod(ctx, pod, container.Name, gets); err != nil {
		return fmt.Errorf("resize it again: %w", err)
	}
	c.controller.cgroups.countNudge(pod)
	c.record(ctx, "nudge", "resized a pod again to bring its memory limit into force", "pod", pod.Name)
	return nil
}

// replace evicts a pod that is down, if its successor will get the new size.
func (c *containerReconciler) replace(ctx context.Context, pod *corev1.Pod) error {
	if err := c.checkReplaceable(pod); err != nil {
		return err
	}
	if err := c.evict(ctx, pod, []string{metav1.DryRunAll}); err != nil {
		return err
	}
	if !sameSize(c.note.Template, c.note.Size) && !c.controller.namespace(pod.Namespace).reachesWebhook() {
		return errors.New("the API server does not call the admission webhook, so a new pod would have the template's size")
	}
	if err := c.checkSuccessor(ctx, c.note.Size, 1); err != nil {
		return err
	}
	if err := c.evict(ctx, pod, nil); err != nil {
		return err
	}
	if !c.state.replacedFor.Equal(c.note.Time.Time) {
		c.state.replacedFor, c.state.replaced = c.note.Time.Time, 0
	}
	c.state.replaced++
	c.otherPods++
	c.record(ctx, "replace", "replaced a pod that was down, as its resize did not take", "pod", pod.Name)
	return nil
}

func (c *containerReconciler) checkReplaceable(pod *corev1.Pod) error {
	w := c.workload
	isStarting := func(other *corev1.Pod) bool { return !c.hasStarted(other) }
	switch {
	case c.disruption() == tidemarkv1.Disruption_DISRUPTION_NONE:
		return errors.New("its policy says `disruption: none`")
	case c.main == "" || kube.StatusOf(pod, c.main).State.Running != nil:
		return errors.New("its main container is not down")
	case mountsEmptyDir(pod) && c.disruption() != tidemarkv1.Disruption_DISRUPTION_RESTART:
		return errors.New("it would lose the data in its emptyDir, which takes `disruption: restart`")
	case c.note == nil || sizeOf(c.note.Size).GetMemoryBytes() < sizeOf(c.resourcesOf(pod)).GetMemoryBytes():
		return errors.New("a new pod would not get its size")
	case !sameSize(c.note.Template, c.note.Size) && !c.controller.admission.isRegistered():
		return errors.New("without the admission webhook (--admission-listen), a new pod would have the template's size")
	case c.state.replacedFor.Equal(c.note.Time.Time) && c.state.replaced >= w.replicas:
		return errors.New("replacing its predecessor did not help")
	case w.onDelete && c.hasOutdatedPods():
		return errors.New("a new pod would also get changes of the template that the update strategy OnDelete holds back")
	case w.ordered && c.firstUnready() != pod:
		return errors.New("its StatefulSet creates no successor until the pods before it are ready")
	case c.otherPods > 0 || c.findPod(isStarting) != nil || !w.ordered && len(c.pods) < int(w.replicas):
		return errors.New("another pod is being replaced")
	default:
		return nil
	}
}

// mountsEmptyDir reports whether a pod may hold data that is deleted with it.
func mountsEmptyDir(pod *corev1.Pod) bool {
	for _, container := range slices.Concat(pod.Spec.InitContainers, pod.Spec.Containers) {
		for _, mount := range container.VolumeMounts {
			isMounted := func(v corev1.Volume) bool { return v.Name == mount.Name && (v.EmptyDir != nil || v.Ephemeral != nil) }
			if slices.ContainsFunc(pod.Spec.Volumes, isMounted) {
				return true
			}
		}
	}
	return false
}

// evict removes a pod, unless it has changed since it was read or a PodDisruptionBudget forbids it.
func (c *change) evict(ctx context.Context, pod *corev1.Pod, dryRun []string) error {
	eviction := &policyv1.Eviction{
		ObjectMeta: metav1.ObjectMeta{Name: pod.Name, Namespace: pod.Namespace},
		DeleteOptions: &metav1.DeleteOptions{
			DryRun: dryRun, Preconditions: &metav1.Preconditions{UID: &pod.UID, ResourceVersion: &pod.ResourceVersion},
		},
	}
	// Without retries: the typed client would wait for a PodDisruptionBudget while the workload is locked.
	err := c.Client.CoreV1().RESTClient().Post().Namespace(pod.Namespace).Resource("pods").Name(pod.Name).SubResource("eviction").
		MaxRetries(0).Body(eviction).Do(ctx).Error()
	if apierrors.IsConflict(err) {
		return wait(pollInterval, "the pod %s has just changed", pod.Name)
	}
	return err
}
