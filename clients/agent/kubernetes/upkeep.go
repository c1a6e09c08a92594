package kubernetes

import (
	"context"
	"fmt"
	"maps"
	"math"
	"slices"
	"strings"
	"time"

	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"

	"github.com/tidemark-project/tidemark/clients/agent"
	"github.com/tidemark-project/tidemark/internal/kube"
	tidemarkv1 "github.com/tidemark-project/tidemark/proto/tidemark/v1"
)

const never = time.Duration(math.MaxInt64)

// containerReconciler holds the state of one reconcile pass over a container of a workload, between changes. Its recommendation is
// the latest, or nil if none is known.
type containerReconciler struct {
	*change

	main  string        // the workload's main container, if it is known
	again time.Duration // when to look again without an event
}

// reconcile looks after a workload, and returns when to do so again. It decides from the caches whether there is anything to do,
// and only then reads from the API server.
func (k *Controller) reconcile(ctx context.Context, key workloadKey) time.Duration {
	ctx, cancel := context.WithTimeout(ctx, stepTimeout)
	defer cancel()
	state := k.lock(key)
	defer k.unlock(key, state)

	var reconcilers []*containerReconciler
	var err error
	if namespace := k.namespace(key.namespace); namespace.isSynced() {
		reconcilers, err = k.survey(ctx, namespace, key, state)
	}
	if slices.ContainsFunc(reconcilers, func(c *containerReconciler) bool { return c.nextAction() != nil }) {
		reconcilers, err = k.survey(ctx, k.actuator, key, state)
	}
	if err != nil {
		k.actuator.Logger.WarnContext(ctx, "cannot read a workload", "namespace", key.namespace, "name", key.name, "error", err)
		return 5 * pollInterval
	}
	if len(reconcilers) == 0 {
		maps.DeleteFunc(state.containers, func(id containerID, _ *containerState) bool { return id.kind == key.kind })
	}

	again, hasActed := never, false
	var problem, warning error
	for _, c := range reconcilers {
		switch action := c.nextAction(); {
		case action == nil:
		case hasActed: // what was read is out of date
			c.again = pollInterval
		default:
			hasActed = c.run(ctx, action)
		}
		containerProblem, containerWarning := c.diagnose()
		problem, warning = c.join(problem, containerProblem), c.join(warning, containerWarning)
		again = min(again, c.again)
	}
	k.options.Monitor.SetProblem(fmt.Sprint(key), problem)
	k.options.Monitor.SetWarning(fmt.Sprint(key), warning)
	return again
}

// survey returns a reconciler for each container of a workload that has a recommendation or a note.
func (k *Controller) survey(ctx context.Context, from reader, key workloadKey, state *workloadState) ([]*containerReconciler, error) {
	w, err := from.getWorkload(ctx, key)
	if apierrors.IsNotFound(err) || isRefused(err) { // Apply reports a refusal
		return nil, nil
	}
	if err != nil {
		return nil, err
	}
	if w.isAsleep() {
		return nil, nil
	}
	byContainer, main := map[string]*tidemarkv1.Recommendation{}, ""
	if w.checkOwnership() == nil {
		for _, container := range w.notedContainers() {
			byContainer[container] = nil
		}
	}
	for _, r := range k.recommendationsOf(key) {
		container, err := k.actuator.containerFor(w, r)
		if err != nil || k.checkCluster(r) != nil {
			continue
		}
		byContainer[container] = r
		if !isSidecar(r) {
			main = container
		}
	}
	if len(byContainer) == 0 {
		return nil, nil
	}
	pods, err := from.listPods(ctx, w)
	if err != nil {
		return nil, err
	}
	var reconcilers []*containerReconciler
	for _, container := range slices.Sorted(maps.Keys(byContainer)) {
		c := k.actuator.newChange(w, container, pods, byContainer[container])
		c.controller, c.state = k, state.container(c)
		c.state.wasNoted = c.state.wasNoted || c.note != nil
		reconcilers = append(reconcilers, &containerReconciler{change: c, main: main, again: never})
	}
	return reconcilers, nil
}

// nextAction returns what to do now, or nil.
func (c *containerReconciler) nextAction() func(context.Context) error {
	if c.lacksPod() || c.findPod(c.lacksRoom) != nil {
		c.again = pollInterval
	}
	if isHeld(c.recommendation) {
		return nil
	}
	// A missing replica is worse than a change, so an outage does not stop a restore. A new agent first waits to hear of holds.
	pause := c.controller.paused()
	mayBeHeld := c.recommendation == nil && time.Since(c.controller.started) < blockedInterval
	if c.restoreReason() != "" && !isStopped(pause) && !mayBeHeld {
		return c.restore
	}
	if c.recommendation == nil {
		return nil
	}
	action := c.dueAction()
	if action != nil && pause != agent.NotPaused && (pause != agent.PausedByReconnect || c.findPod(c.needsRepair) == nil) {
		c.again = pollInterval
		return nil
	}
	return action
}

func (c *containerReconciler) dueAction() func(context.Context) error {
	if pod := c.findPod(c.cannotLowerLimit); pod != nil {
		return func(ctx context.Context) error { return c.keepLimit(ctx, pod) }
	}
	// A note that somebody removes is not written again.
	if pod := c.unnotedPod(); pod != nil && (c.note != nil || !c.state.wasNoted) {
		note := c.draftNote(c.resourcesOf(pod))
		note.Size, note.Previous, note.Failure = cpuAndMemory(c.resourcesOf(pod)), new(note.Size), nil
		return func(ctx context.Context) error {
			c.state.wasNoted = true
			return c.writeNote(ctx, note)
		}
	}
	if c.findPod(c.needsNotedSize) != nil || c.findPod(c.needsRepair) != nil {
		return c.fixPods
	}
	if _, ok := c.workload.Annotations[kube.NotePrefix+c.container]; ok && c.note == nil {
		return func(ctx context.Context) error { return c.writeNote(ctx, nil) }
	}
	if remaining := time.Until(c.state.applyingUntil); remaining > 0 { // Apply sees to the rest
		c.again = min(c.again, remaining)
		return nil
	}
	if c.findPod(c.isInfeasible) != nil {
		return c.revertResizes // the server then recommends it again, and Apply may roll it out
	}
	if c.findPod(c.awaitsUnwantedCPU) != nil {
		return c.revertResizes
	}
	if c.hasRolledOut() {
		return c.endRollout
	}
	return nil
}

// run takes an action, and reports whether it has changed a pod.
func (c *containerReconciler) run(ctx context.Context, action func(context.Context) error) bool {
	before, others := slices.Clone(c.pods), c.otherPods
	c.again = blockedInterval
	if err := action(ctx); err != nil {
		if c.state.lastError == nil || err.Error() != c.state.lastError.Error() {
			c.Logger.WarnContext(ctx, "a pod does not have its size", "workload", c.workload.String(), "container", c.container, "reason", err)
		}
		c.state.lastError = err
	}
	return others != c.otherPods || !slices.EqualFunc(before, c.pods, func(a, b corev1.Pod) bool { return a.ResourceVersion == b.ResourceVersion })
}

// fixPods gives new pods the noted size, and repairs resizes that did not take. It returns the first error.
func (c *containerReconciler) fixPods(ctx context.Context) error {
	var first error
	for i := range c.pods {
		var err error
		if pod := &c.pods[i]; c.needsNotedSize(pod) {
			err = c.giveNotedSize(ctx, pod)
		} else if c.needsRepair(pod) {
			err = c.repair(ctx, pod)
		}
		if first == nil {
			first = err
		}
	}
	return first
}

func (c *change) hasStarted(pod *corev1.Pod) bool {
	return c.statusOf(pod).State.Running != nil || c.isDown(pod)
}

// needsNotedSize reports whether it is time to resize a new pod. Before it has started, a resize would not reach its cgroup.
// Scale-downs go one at a time.
func (c *change) needsNotedSize(pod *corev1.Pod) bool {
	if !c.awaitsNote(pod) || !c.hasStarted(pod) {
		return false
	}
	has, size := c.resourcesOf(pod), sizeOf(c.note.Size)
	if reason := c.restartReason(pod, size); reason != "" {
		return c.checkRestart(reason) == nil && c.checkSteady() == nil
	}
	return !hasSize(has, growth(has, size)) || c.checkSteady() == nil
}

func (c *change) giveNotedSize(ctx context.Context, pod *corev1.Pod) error {
	if reason := c.restartReason(pod, sizeOf(c.note.Size)); reason != "" {
		if err := c.checkBudgets(ctx, reason); err != nil {
			return err
		}
	}
	if err := c.patchPod(ctx, pod, c.container, overlay(c.resourcesOf(pod), c.note.Size)); err != nil {
		return err
	}
	c.record(ctx, "resize", "gave a new pod the noted size", "pod", pod.Name, "size", describeSize(c.note.Size))
	return nil
}

func (c *change) isInfeasible(pod *corev1.Pod) bool {
	obstacle := resizeObstacle(pod)
	return obstacle != nil && obstacle.Reason == corev1.PodReasonInfeasible && c.isBlocked(pod)
}

// isBlocked reports whether the kubelet says that it cannot make the agent's resize of the container.
func (c *change) isBlocked(pod *corev1.Pod) bool {
	has := c.statusOf(pod).Resources
	return resizeObstacle(pod) != nil && c.isOwnResize(pod) && has != nil && !sameSize(*has, c.resourcesOf(pod))
}

// diagnose returns what people should know. Too little for a container is a problem; a scale-down that fails is a warning.
func (c *containerReconciler) diagnose() (problem, warning error) {
	report := func(has, lacks corev1.ResourceRequirements, err error) {
		if hasSize(has, growth(has, sizeOf(lacks))) {
			warning = err
		} else {
			problem = err
		}
	}
	isSettled := true
	isOverdue := func(since time.Time) bool {
		isSettled, c.again = false, min(c.again, 5*pollInterval)
		return time.Since(since) > maxRepair
	}
	cause := ""
	if c.state.lastError != nil {
		cause = ": " + strings.ReplaceAll(c.state.lastError.Error(), "\n", "; ")
	}
	for i := range c.pods {
		pod := &c.pods[i]
		state, isStale := c.staleCgroup(pod)
		switch {
		case c.isBlocked(pod):
			if obstacle := resizeObstacle(pod); isOverdue(obstacle.LastTransitionTime.Time) {
				report(*c.statusOf(pod).Resources, c.resourcesOf(pod), fmt.Errorf("the resize of the pod %s did not take: %s", pod.Name, obstacle.Message))
			}
		case isStale && !killTime(c.statusOf(pod)).IsZero():
			if isOverdue(state.since) {
				problem = fmt.Errorf("the resize of the pod %s did not take, so it still has its earlier memory limit%s", pod.Name, cause)
			}
		case c.awaitsNote(pod) && c.hasStarted(pod):
			if isOverdue(pod.CreationTimestamp.Time) {
				warning = fmt.Errorf("the pod %s does not have the noted size of %s yet%s", pod.Name, describeSize(c.note.Size), cause)
			}
		}
	}
	if isHeld(c.recommendation) && c.restoreReason() != "" {
		problem = fmt.Errorf("%s, but a hold prevents restoring the last size that ran", c.restoreReason())
	}
	if isSettled {
		c.state.lastError = nil
	}
	if failure := c.failure(); failure != nil {
		c.again = min(c.again, time.Until(failure.Until.Time))
		report(c.note.Size, failure.Size, c.failureError())
	}
	return problem, warning
}

// join adds the container's error to those of the workload.
func (c *containerReconciler) join(others, err error) error {
	switch {
	case err == nil:
		return others
	case others == nil:
		return fmt.Errorf("%s, container %s: %w", c.workload, c.container, err)
	default:
		return fmt.Errorf("%w; container %s: %w", others, c.container, err)
	}
}

// record logs and counts an action that no recommendation asked for.
func (c *change) record(ctx context.Context, action, message string, args ...any) {
	if c.DryRun {
		return
	}
	if c.controller != nil {
		c.controller.actions.WithLabelValues(action).Inc()
	}
	c.Logger.With("workload", c.workload.String(), "container", c.container).InfoContext(ctx, message, args...)
}
