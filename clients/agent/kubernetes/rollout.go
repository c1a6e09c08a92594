package kubernetes

import (
	"cmp"
	"context"
	"errors"
	"slices"
	"strconv"
	"time"

	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/labels"
	appsapply "k8s.io/client-go/applyconfigurations/apps/v1"
	coreapply "k8s.io/client-go/applyconfigurations/core/v1"

	"github.com/tidemark-project/tidemark/clients/agent"
	"github.com/tidemark-project/tidemark/internal/kube"
	tidemarkv1 "github.com/tidemark-project/tidemark/proto/tidemark/v1"
)

// rollOut gives the size to the template, whose controller replaces all pods. The reason says why that is necessary.
func (c *change) rollOut(ctx context.Context, reason string) error {
	w := c.workload
	if w.operated != nil {
		return refuse("its pods cannot be resized in place (%s), and its custom resource is not changed: %v", reason,
			cmp.Or(c.whyInPlace, errors.New("the change is meant to be made in place")))
	}
	if c.templateContainer() == nil {
		return refuse("its pods cannot be resized in place (%s), and the container %s is not in its template", reason, c.container)
	}
	gets := c.templateSize()
	if c.hasFailed(gets) {
		return c.failureError()
	}
	isDone := sameSize(c.templateContainer().Resources, gets)
	if isDone {
		for i := range c.pods {
			if err := checkScheduled(&c.pods[i]); err != nil {
				return err
			}
		}
		if w.rollingOut || len(c.pods) < int(w.replicas) {
			return wait(blockedInterval, "its pods are being replaced: %d of %d are new, and %d are ready", w.updated, w.replicas, c.countReady())
		}
		// Not again for every recommendation: each time, replicas would be missing for minutes.
		if own, _, _ := w.lastChanges("template", sizeAnnotation); time.Since(own) < 24*time.Hour {
			return refuse("its pods were replaced, but do not have the size of the template: no node had room, or a webhook changes them")
		}
	}

	gave := w.Annotations[sizeAnnotation]
	hasIt := func(container *corev1.Container) bool { return sizeText(container.Resources) == gave }
	if gave != "" && !slices.ContainsFunc(kube.LongRunning(&w.template.Spec), hasIt) {
		if err := w.refuseUndone("template", sizeAnnotation); err != nil {
			return err
		}
	}
	if err := c.checkScaleDown(); err != nil {
		return err
	}
	if err := c.checkSuccessor(ctx, gets, int64(w.replicas)); err != nil {
		return err
	}
	if w.onDelete {
		return refuse("its pods cannot be resized in place (%s), but its update strategy OnDelete replaces none", reason)
	}
	if w.partition > 0 {
		return refuse("its pods cannot be resized in place (%s), but its update strategy replaces only some (partition %d)", reason, w.partition)
	}
	if err := c.checkController(); err != nil {
		return err
	}
	why := "its pods have to be replaced (" + reason + ")"
	if err := c.checkRestart(why); err != nil {
		return err
	}
	if !w.rollingOut && c.countReady() > 0 { // otherwise there is nothing to lose
		if err := c.checkBudgets(ctx, why); err != nil {
			return err
		}
	}
	if err := c.applyTemplate(ctx, gets); err != nil {
		return err
	}
	return c.changed(ctx, blockedInterval, "changed the template, which replaces its pods: %s", describe(c.templateContainer().Resources, gets))
}

// updateTemplate gives the size of the pods to the template if that restarts nothing. A request that follows the load would add a
// revision each time, so it stays in the note.
func (c *change) updateTemplate(ctx context.Context) error {
	if !c.workload.onDelete || c.followsLoad() || c.foreignController() != nil || c.workload.operated != nil || c.templateContainer() == nil {
		return nil
	}
	gets := c.templateSize()
	if sameSize(c.templateContainer().Resources, gets) {
		return nil
	}
	if err := c.applyTemplate(ctx, gets); err != nil {
		c.Logger.WarnContext(ctx, "the pods have their size, and the template has another",
			"service", c.recommendation.GetService(), "workload", c.workload.String(), "error", err)
	}
	return nil
}

// templateSize returns what the template's container should have. It has the limits of the pods, which may come from a
// LimitRange: pods that ask for more than those could not be made.
func (c *change) templateSize() corev1.ResourceRequirements {
	has := c.templateContainer().Resources
	if len(c.pods) > 0 {
		has = c.containerOf(&c.pods[0]).Resources
	}
	return resized(overlay(has, has), c.recommendation.GetTarget(), c.recommendation.GetTargetLimits())
}

// templateContainer returns nil for a container that a webhook injects.
func (c *change) templateContainer() *corev1.Container {
	return findContainer(&c.workload.template.Spec, c.container)
}

func (c *change) revision() string { return strconv.FormatInt(c.recommendation.GetRevision(), 10) }

// applyTemplate gives the template's container a size, and notes how to take that back.
func (c *change) applyTemplate(ctx context.Context, gets corev1.ResourceRequirements) error {
	had := c.templateContainer().Resources
	if err := c.writeTemplate(ctx, gets, c.revision(), map[string]string{sizeAnnotation: sizeText(gets)}); err != nil {
		return err
	}
	note := kube.Note{
		Size: cpuAndMemory(gets), Template: cpuAndMemory(gets),
		Rollback: &kube.Rollback{Resources: had, Revision: c.workload.template.Annotations[revisionAnnotation]},
	}
	if len(c.pods) > 0 {
		note.Previous = new(cpuAndMemory(*cmp.Or(c.statusOf(&c.pods[0]).Resources, &had)))
	}
	if c.note != nil && c.note.Rollback != nil { // the last rollout has not finished
		note.Previous, note.Rollback = c.note.Previous, c.note.Rollback
	}
	return c.writeNote(ctx, &note)
}

// appliedSpec returns the agent's part of the template. It repeats the other containers that the agent has changed, as
// server-side apply would otherwise remove their resources.
func (c *change) appliedSpec(gets corev1.ResourceRequirements) *coreapply.PodSpecApplyConfiguration {
	spec := coreapply.PodSpec()
	for _, container := range kube.LongRunning(&c.workload.template.Spec) {
		isOwn := func(entry metav1.ManagedFieldsEntry) bool {
			return entry.Manager == fieldManager && manages(entry, container.Name)
		}
		resources := container.Resources
		if container.Name == c.container {
			resources = gets
		} else if !slices.ContainsFunc(c.workload.ManagedFields, isOwn) {
			continue
		}
		applied := coreapply.Container().WithName(container.Name).
			WithResources(coreapply.ResourceRequirements().WithRequests(resources.Requests).WithLimits(resources.Limits))
		if field, _ := containerPath(&c.workload.template.Spec, container.Name); field == "containers" {
			spec.WithContainers(applied)
		} else {
			spec.WithInitContainers(applied)
		}
	}
	return spec
}

// writeTemplate writes the resources of the template's container, and annotations of the workload, by server-side apply.
func (c *change) writeTemplate(ctx context.Context, gets corev1.ResourceRequirements, revision string, annotations map[string]string) error {
	template := coreapply.PodTemplateSpec().WithSpec(c.appliedSpec(gets))
	if revision != "" {
		template.WithAnnotations(map[string]string{revisionAnnotation: revision})
	}
	options := metav1.ApplyOptions{FieldManager: fieldManager, Force: c.ForceConflicts, DryRun: c.dryRun()}

	w := c.workload
	var err error
	if w.kind == statefulSetKind {
		set := appsapply.StatefulSet(w.Name, w.Namespace).WithUID(w.UID).WithAnnotations(annotations).
			WithSpec(appsapply.StatefulSetSpec().WithTemplate(template))
		_, err = c.Client.AppsV1().StatefulSets(w.Namespace).Apply(ctx, set, options)
	} else {
		deployment := appsapply.Deployment(w.Name, w.Namespace).WithUID(w.UID).WithAnnotations(annotations).
			WithSpec(appsapply.DeploymentSpec().WithTemplate(template))
		_, err = c.Client.AppsV1().Deployments(w.Namespace).Apply(ctx, deployment, options)
	}
	if apierrors.HasStatusCause(err, metav1.CauseTypeFieldManagerConflict) {
		return refuse("%w: remove the resources from its manifest, or start the agent with --force-conflicts", err)
	}
	return err
}

// checkRestart returns an error if the recommendation does not allow to restart the service.
func (c *change) checkRestart(reason string) error {
	return c.checkRestartOf(c.workload.replicas, reason)
}

// checkRestartOf is checkRestart for a service whose work a number of replicas share.
func (c *change) checkRestartOf(replicas int32, reason string) error {
	switch c.disruption() {
	case tidemarkv1.Disruption_DISRUPTION_RESTART:
		return nil
	case tidemarkv1.Disruption_DISRUPTION_ROLLING:
		if replicas <= 1 {
			return refuse("%s, but its policy does not allow restarting a single replica", reason)
		}
		if c.workload.allAtOnce {
			return refuse("%s, but its strategy may replace all of them at once, which its policy does not allow", reason)
		}
		return nil
	default:
		return refuse("%s, but its policy allows no restart", reason)
	}
}

// checkBudgets returns an error while a replica that serves must not be restarted.
func (c *change) checkBudgets(ctx context.Context, reason string) error {
	if ready := c.countReady(); ready < int(c.workload.replicas) && c.disruption() != tidemarkv1.Disruption_DISRUPTION_RESTART {
		return wait(pollInterval, "%s, but only %d of %d are ready", reason, ready, c.workload.replicas)
	}
	budgets, err := c.Client.PolicyV1().PodDisruptionBudgets(c.workload.Namespace).List(ctx, metav1.ListOptions{})
	if err != nil {
		return err
	}
	podLabels := c.workload.template.Labels
	if c.workload.isCustom() && len(c.pods) > 0 {
		podLabels = c.pods[0].Labels
	}
	for _, budget := range budgets.Items {
		selector, err := metav1.LabelSelectorAsSelector(budget.Spec.Selector)
		if err == nil && selector.Matches(labels.Set(podLabels)) && budget.Status.DisruptionsAllowed < 1 {
			return wait(blockedInterval, "%s, but the PodDisruptionBudget %s allows no disruption now", reason, budget.Name)
		}
	}
	return nil
}

func isRefused(err error) bool {
	return outcomeOf(err) == tidemarkv1.ScalingOutcome_SCALING_OUTCOME_REFUSED
}

func outcomeOf(err error) tidemarkv1.ScalingOutcome {
	if e, ok := errors.AsType[*agent.Error](err); ok {
		return e.Outcome
	}
	return tidemarkv1.ScalingOutcome_SCALING_OUTCOME_UNSPECIFIED
}
