package kubernetes

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/tidemark-project/tidemark/internal/kube"
)

const (
	// maxMissing is how long a pod may be missing until it counts as refused.
	maxMissing = 20 * time.Second
	// maxPending is how long a new pod may wait for a node, which a cluster autoscaler may be adding.
	maxPending = 2 * time.Minute

	// How long a size that was taken back is not tried again.
	retryNote    = time.Hour
	retryRollout = 24 * time.Hour // each attempt restarts pods
	retryLimit   = 24 * time.Hour
)

// failure returns the size that was taken back recently, or nil.
func (c *change) failure() *kube.Failure {
	if c.note == nil || c.note.Failure == nil || time.Now().After(c.note.Failure.Until.Time) {
		return nil
	}
	return c.note.Failure
}

// hasFailed reports whether resources go at least as far as a size that was taken back.
func (c *change) hasFailed(gets corev1.ResourceRequirements) bool {
	failure := c.failure()
	if failure == nil || sizeText(failure.Size) == sizeText(c.note.Size) {
		return false
	}
	for _, name := range sizes {
		failed, wanted := requestOf(failure.Size, name), requestOf(gets, name)
		if direction := failed.Cmp(requestOf(c.note.Size, name)); direction != 0 && wanted.Cmp(failed) == -direction {
			return false
		}
	}
	return true
}

func (c *change) failureError() error {
	failure := c.note.Failure
	return refuse("restored %s, as %s; %s is not tried again until %s", describeSize(c.note.Size), failure.Reason,
		describeSize(failure.Size), failure.Until.UTC().Format(time.RFC3339))
}

// fallback returns the last size that ran before the noted one, and whether there is one that new pods can be given.
func (c *change) fallback() (corev1.ResourceRequirements, bool) {
	switch {
	case c.note == nil:
		return corev1.ResourceRequirements{}, false
	case c.note.Rollback != nil:
		return cpuAndMemory(*cmp.Or(c.note.Previous, &c.note.Rollback.Resources)), true
	case c.note.Previous != nil && !sameSize(*c.note.Previous, c.note.Size):
		return *c.note.Previous, !sameSize(c.note.Template, c.note.Size)
	default:
		return c.note.Template, !sameSize(c.note.Template, c.note.Size)
	}
}

// lacksPod reports whether the workload's controller should have created a pod, with a size that the agent chose.
func (c *change) lacksPod() bool {
	w := c.workload
	hasWebhook := c.controller != nil && c.controller.admission.isRegistered()
	if _, ok := c.fallback(); !ok || c.note.Rollback == nil && !hasWebhook {
		return false
	}
	if w.isCustom() { // an operator may take minutes to make a pod
		return false
	}
	if w.kind == deploymentKind {
		return w.createError != ""
	}
	if c.otherPods > 0 || len(c.pods) >= int(w.replicas) {
		return false
	}
	return !w.ordered || c.firstUnready() == nil
}

// missingFor returns how long a pod with the noted size has been missing.
func (c *change) missingFor() time.Duration {
	if c.controller == nil { // nobody has watched it
		if c.lacksPod() {
			return time.Since(c.note.Time.Time)
		}
		return 0
	}
	if !c.lacksPod() {
		c.state.missingSince = time.Time{}
		return 0
	}
	if c.state.missingSince.IsZero() {
		c.state.missingSince = time.Now()
	}
	return min(time.Since(c.state.missingSince), time.Since(c.note.Time.Time))
}

// firstUnready returns the pod that an ordered StatefulSet waits for before it creates another, or nil.
func (c *change) firstUnready() *corev1.Pod {
	for ordinal := int(c.workload.firstOrdinal); ; ordinal++ {
		name := c.workload.Name + "-" + strconv.Itoa(ordinal)
		if pod := c.findPod(func(pod *corev1.Pod) bool { return pod.Name == name }); pod == nil || !isReady(pod) {
			return pod
		}
	}
}

// lacksRoom reports whether a pod finds no node with a size that the agent chose, and a smaller one has run.
func (c *change) lacksRoom(pod *corev1.Pod) bool {
	condition := unschedulable(pod)
	if c.note == nil || condition == nil || !strings.Contains(condition.Message, "Insufficient") {
		return false
	}
	has := c.resourcesOf(pod)
	exceeds := func(other corev1.ResourceRequirements) bool {
		return sizeOf(has).CpuMillis > sizeOf(other).CpuMillis || sizeOf(has).MemoryBytes > sizeOf(other).MemoryBytes
	}
	if failure := c.failure(); failure != nil && hasSize(has, sizeOf(failure.Size)) {
		return exceeds(c.note.Size)
	}
	fallback, ok := c.fallback()
	return ok && hasSize(has, sizeOf(c.note.Size)) && exceeds(fallback)
}

// restoreReason says why new pods have to get the last size that ran, or nothing.
func (c *change) restoreReason() string {
	if c.missingFor() > maxMissing+time.Duration(c.workload.minReadySeconds)*time.Second {
		return "new pods were refused (" + cmp.Or(c.workload.createError, "see the events of the StatefulSet") + ")"
	}
	pod := c.findPod(c.lacksRoom)
	if pod == nil {
		return ""
	}
	condition := unschedulable(pod)
	since := condition.LastTransitionTime.Time
	if c.failure() != nil && hasSize(c.resourcesOf(pod), sizeOf(c.note.Size)) { // the restored size gets its own chance
		since = c.note.Time.Time
	}
	if time.Since(since) < maxPending {
		return ""
	}
	return fmt.Sprintf("no node had room for the pod %s (%s)", pod.Name, condition.Message)
}

// restore goes back to the last size that ran if new pods are refused or stay Pending. It returns nil if there is no need. Pods
// that run keep their size.
func (c *change) restore(ctx context.Context) error {
	reason := c.restoreReason()
	if reason == "" {
		return nil
	}
	if pod := c.findPod(c.lacksRoom); pod == nil || hasSize(c.resourcesOf(pod), sizeOf(c.note.Size)) {
		if err := c.restoreNote(ctx, reason); err != nil {
			return err
		}
	}
	for i := range c.pods {
		pod := &c.pods[i]
		if !c.lacksRoom(pod) || !hasSize(c.resourcesOf(pod), sizeOf(c.note.Failure.Size)) {
			continue
		}
		err := c.patchPod(ctx, pod, c.container, overlay(c.resourcesOf(pod), c.note.Size))
		if isImpossibleInPlace(err) || err == nil && hasSize(c.resourcesOf(pod), sizeOf(c.note.Failure.Size)) {
			err = c.evict(ctx, pod, c.dryRun()) // requests cannot be removed in place, and the pod has never run
		}
		if err != nil {
			return err
		}
	}
	return cmp.Or(c.revertResizes(ctx), c.changed(ctx, pollInterval, "%v", c.failureError()))
}

func (c *change) restoreNote(ctx context.Context, reason string) error {
	size, _ := c.fallback()
	note, delay := kube.Note{Size: size, Template: c.note.Template}, retryNote
	if rollback := c.note.Rollback; rollback != nil {
		if err := c.writeTemplate(ctx, rollback.Resources, rollback.Revision, nil); err != nil {
			return err
		}
		note.Template, delay = cpuAndMemory(rollback.Resources), retryRollout
	}
	note.Failure = &kube.Failure{Size: c.note.Size, Reason: reason, Until: metav1.NewTime(time.Now().Add(delay))}
	if err := c.writeNote(ctx, &note); err != nil {
		return err
	}
	c.record(ctx, "restore", "restored the last size that ran", "size", describeSize(size), "reason", reason)
	return nil
}

// revertResizes makes pods ask for what they have, where their nodes have not granted more.
func (c *change) revertResizes(ctx context.Context) error {
	for i := range c.pods {
		pod := &c.pods[i]
		has, asked := c.statusOf(pod).Resources, c.resourcesOf(pod)
		if has == nil || sameSize(*has, asked) || !c.isOwnResize(pod) {
			continue
		}
		if c.note != nil && c.note.Rollback == nil && hasSize(asked, sizeOf(c.note.Size)) {
			note := *c.note
			note.Size, note.Previous = cpuAndMemory(*has), nil
			if err := c.writeNote(ctx, &note); err != nil {
				return err
			}
		}
		if err := c.patchPod(ctx, pod, c.container, *has); err != nil {
			return err
		}
	}
	return nil
}

// cannotLowerLimit reports whether to give up on a lower memory limit. The kubelet refuses one below the usage including page
// cache, which may never fall, and meanwhile resizes no other container of the pod.
func (c *change) cannotLowerLimit(pod *corev1.Pod) bool {
	compareLimit := func(container *corev1.Container) int {
		if has := kube.StatusOf(pod, container.Name).Resources; has != nil {
			return container.Resources.Limits.Memory().Cmp(*has.Limits.Memory())
		}
		return 0
	}
	obstacle := resizeObstacle(pod)
	if obstacle == nil || obstacle.Reason != corev1.PodReasonError || compareLimit(c.containerOf(pod)) >= 0 || !c.isOwnResize(pod) {
		return false
	}
	needsMore := func(other *corev1.Container) bool {
		return compareLimit(other) > 0 || !killTime(kube.StatusOf(pod, other.Name)).Before(obstacle.LastTransitionTime.Time)
	}
	return time.Since(obstacle.LastTransitionTime.Time) > maxDeferral || slices.ContainsFunc(kube.LongRunning(&pod.Spec), needsMore)
}

// keepLimit takes back a lower memory limit. The request stays lower unless it has to equal the limit.
func (c *change) keepLimit(ctx context.Context, pod *corev1.Pod) error {
	asked, has := c.resourcesOf(pod), c.statusOf(pod).Resources
	reason := fmt.Sprintf("the node of the pod %s could not lower the memory limit (%s)", pod.Name, resizeObstacle(pod).Message)
	gets := *asked.DeepCopy()
	gets.Limits[corev1.ResourceMemory] = *has.Limits.Memory()
	if !asked.Requests.Memory().Equal(*asked.Limits.Memory()) {
		return cmp.Or(c.patchPod(ctx, pod, c.container, gets), wait(pollInterval, "kept the limit, as %s", reason))
	}
	gets.Requests[corev1.ResourceMemory] = *has.Limits.Memory()
	note := c.draftNote(*has)
	note.Size, note.Previous = cpuAndMemory(gets), nil
	note.Failure = &kube.Failure{Size: cpuAndMemory(asked), Reason: reason, Until: metav1.NewTime(time.Now().Add(retryLimit))}
	if err := c.writeNote(ctx, note); err != nil {
		return err
	}
	return cmp.Or(c.patchPod(ctx, pod, c.container, gets), c.failureError())
}
