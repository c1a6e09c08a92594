package kubernetes

import (
	"cmp"
	"context"
	"time"

	corev1 "k8s.io/api/core/v1"
)

func (w *workload) isAsleep() bool { return w.replicas == 0 }

// nextResources returns what the container gets in a new pod. It must be in the template.
func (c *change) nextResources() corev1.ResourceRequirements {
	declared := cpuAndMemory(c.templateContainer().Resources)
	if c.note == nil {
		return declared
	}
	return overlay(declared, c.note.Size)
}

// resizeAsleep notes the target for the next pods of a workload that is scaled to zero, and returns what they get. It changes
// neither the template nor the replicas.
func (c *change) resizeAsleep(ctx context.Context) (gets corev1.ResourceRequirements, err error) {
	if err := c.checkAsleep(); err != nil {
		return gets, err
	}
	if err := c.findAutoscaler(ctx); err != nil {
		return gets, err
	}
	refusal := c.keepAutoscaled()
	r, has := c.recommendation, c.nextResources()
	gets = resized(has, r.GetTarget(), r.GetTargetLimits())
	switch {
	case sameSize(has, gets):
		return gets, refusal
	case shrinks(has, r.GetTarget()) && !hasSize(has, r.GetCurrent()):
		return gets, refuse("it is not scaled down, as its next pods (%s) do not get the requests that were evaluated", describeSize(has))
	case c.hasFailed(gets):
		return gets, c.failureError()
	}
	if err := c.checkFirstPod(ctx, has, gets); err != nil {
		return gets, err
	}
	note := c.draftNote(has)
	note.Size = gets
	if note.Rollback == nil {
		note.Previous = &has
	}
	if err := c.writeNote(ctx, note); err != nil {
		return gets, err
	}
	if c.DryRun {
		return gets, cmp.Or(c.changed(ctx, 0, "noted the size of its next pods: %s", describe(has, gets)), refusal)
	}
	return gets, refusal
}

// checkAsleep returns an error unless a note would reach the next pods.
func (c *change) checkAsleep() error {
	k := c.controller
	switch {
	case c.recommendation.GetCurrent().GetReplicas() > 0:
		return refuse("it has been scaled to zero since it was evaluated")
	case c.workload.isCustom():
		return refuse("it is scaled to zero: it is resized once it has pods")
	case c.templateContainer() == nil:
		return refuse("it is scaled to zero, and the container %s is not in its template: it is resized once it has pods", c.container)
	case k != nil && (c.DryRun || k.admission.isRegistered()):
		return nil
	case k != nil && k.admission != nil && time.Since(k.started) < blockedInterval:
		return wait(pollInterval, "it is scaled to zero, and the admission webhook is not registered yet")
	default:
		return refuse("it is scaled to zero, and only the admission webhook (--admission-listen) can give its next pods a size: " +
			"it is resized once it has pods")
	}
}

// checkFirstPod returns an error if the workload could not wake with other resources.
func (c *change) checkFirstPod(ctx context.Context, has, gets corev1.ResourceRequirements) error {
	pod := &corev1.Pod{Spec: *c.workload.template.Spec.DeepCopy()}
	c.containerOf(pod).Resources = gets
	if err := c.checkLimitRanges(ctx, pod); err != nil || hasSize(has, growth(has, sizeOf(gets))) {
		return err
	}
	if err := c.checkNodes(ctx, pod); err != nil {
		return err
	}
	return c.checkQuotas(ctx, corev1.ResourceRequirements{}, totalOf(pod), 1)
}
