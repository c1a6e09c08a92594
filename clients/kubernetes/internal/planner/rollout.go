package planner

import (
	"cmp"
	"fmt"
	"slices"
	"strconv"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/tidemark-project/tidemark/clients/kubernetes/internal/note"
	"github.com/tidemark-project/tidemark/clients/kubernetes/internal/pods"
	"github.com/tidemark-project/tidemark/internal/kube"
	"github.com/tidemark-project/tidemark/internal/model"
	"github.com/tidemark-project/tidemark/recommender/reason"
)

const (
	// revisionAnnotation on a pod template is the recommendation that it was last changed for.
	revisionAnnotation = "tidemark.dev/revision"
	// sizeAnnotation on a workload is the size that the agent last gave to its pod template.
	sizeAnnotation = "tidemark.dev/template-size"
)

// templateChanger changes the size in the pod template, whose controller then replaces the pods.
type templateChanger struct {
	*facts

	guard        *guard
	fitter       *fitter
	podSizer     *podSizer
	fieldChanger *fieldChanger
}

// rollOut gives the target to the template, whose controller replaces all pods. The argument says why that is necessary.
func (c *templateChanger) rollOut(why string) *Action {
	w, declared := c.Workload, c.set.Declared()
	need := "its pods have to be replaced (" + why + ")"
	if f, _ := c.findField(); f != nil && (c.isRescue() || c.isRecovering()) {
		if c.fieldChanger.checkFieldRoute(f) == nil {
			return cmp.Or(c.guard.checkRescueOver(need), c.fieldChanger.changeField(f), refuse("%s, but %s needs no change", need, f))
		}
	}
	switch {
	case c.followsUsage():
		return constrain(model.NotInPlace, "its memory cannot be changed in place (%s)", why)
	case w.Operated != nil:
		return refuse("its pods cannot be resized in place (%s), and its custom resource is not changed: %s", why, c.whyInPlace)
	case w.Kind == pods.DaemonSet:
		return refuse("its pods cannot be resized in place (%s), and the agent replaces no pods of a DaemonSet: set the size in its template", why)
	case declared == nil:
		return refuse("its pods cannot be resized in place (%s), and the container %s is not in its template", why, c.Container)
	}
	has := pods.SizeOf(declared.Resources)
	// The pods have the limits of a LimitRange too. What they only ask for has not been checked for a template, and may have failed there.
	from := c.model().Granted
	if c.note.IsRollingOut() {
		from = has
	}
	gets, constraint := c.fitter.fitSuccessors(c.set.Replicas, from, c.forTemplate(from.Resized(c.target)))
	isForThisRevision := w.Template.Annotations[revisionAnnotation] == c.revision() && c.isOwnRollout()
	if w.RollingOut && isForThisRevision {
		gets = has // What was cut is not added halfway, while the usage of quotas is in flux.
	}
	if constraint != nil && gets == from && !w.RollingOut {
		return constraint
	}
	gets = pods.SizeOf(gets.ApplyTo(declared.Resources)) // The template keeps a limit that a webhook removes from its pods.
	if has == gets {
		if obstacle := c.guard.checkScheduled(); obstacle != nil {
			return obstacle
		}
		if w.RollingOut || len(c.pods) < int(w.Replicas) {
			return wait(BlockedInterval, "its pods are being replaced: %d of %d are new, and %d are ready", w.Updated, w.Replicas, c.set.CountReady())
		}
		// Not again for every recommendation: each time, replicas would be missing for minutes.
		if own, _, _ := w.LastChanges("template", sizeAnnotation); c.since(own) < note.RetryRollout {
			return refuse("its pods were replaced, but do not have the size of the template: no node had room, or a webhook changes them")
		}
	}
	obstacle := cmp.Or(c.checkTemplateKept(), c.podSizer.checkScaleDown(), c.guard.checkController(), checkStrategy(w, why), c.guard.checkRestart(need), c.guard.checkRescueOver(need))
	obstacle = cmp.Or(obstacle, c.guard.checkTake(c.templateResources()))
	if !c.note.IsRollingOut() && c.findPod((*replica).IsBarredFromNodes) != nil { // The rollout would hang, and meanwhile no replica is evicted.
		obstacle = cmp.Or(obstacle, c.guard.checkScheduled())
	}
	if !w.RollingOut && c.set.CountReady() > 0 { // Otherwise the budgets have nothing to protect.
		obstacle = cmp.Or(obstacle, c.guard.checkDisruptionBudgets(need))
	}
	obstacle = cmp.Or(obstacle, c.guard.checkUnprotected(need, c.pods...))
	change := write(ChangedTemplate, BlockedInterval, "changed the template, which replaces its pods", c.changeTemplate(gets)...)
	return cmp.Or(obstacle, change.resizing(has, gets))
}

// checkTemplateKept refuses if the template has lost the size that the agent gave it.
func (c *templateChanger) checkTemplateKept() *Action {
	gave := c.Workload.Annotations[sizeAnnotation]
	hasIt := func(container *corev1.Container) bool { return sizeText(pods.SizeOf(container.Resources)) == gave }
	if gave == "" || slices.ContainsFunc(kube.LongRunning(&c.Workload.Template.Spec), hasIt) {
		return nil
	}
	return checkNotUndone(c.Workload, "template", sizeAnnotation)
}

// checkStrategy refuses unless a change of the template reaches all pods.
func checkStrategy(w *pods.Workload, why string) *Action {
	switch {
	case w.OnDelete:
		return refuse("its pods cannot be resized in place (%s), but its update strategy OnDelete replaces none", why)
	case w.Partition > 0:
		return refuse("its pods cannot be resized in place (%s), but its update strategy replaces only some (partition %d)", why, w.Partition)
	default:
		return nil
	}
}

// updateTemplate gives the size of the pods to the template if that restarts nothing. A request that follows the load would add a
// revision each time, so it stays in the note.
func (c *templateChanger) updateTemplate() *Action {
	declared := c.set.Declared()
	switch {
	case !c.Workload.OnDelete, declared == nil, c.followsLoad(), HasReason(c.Recommendation, reason.Routine):
		return nil
	case c.guard.checkController() != nil, c.Workload.Operated != nil: // They would change the template back.
		return nil
	case c.note.IsAhead(): // No pod has run with that size, and it may be withdrawn.
		return nil
	case c.guard.checkTake(c.templateResources()) != nil:
		return nil
	case c.templateResources().Deployer() != "" && (!c.allows(rolling) || c.Agent.Webhook != NoWebhook):
		return nil // The size is meant to stay in Git, or new pods get it anyway. The deployer would only see drift.
	}
	has, gets := pods.SizeOf(declared.Resources), c.forTemplate(c.nextSize())
	if has == gets {
		return nil
	}
	return c.unlessRejected(write(ChangedTemplate, NextStepDelay, "gave the template the size of its pods: "+has.DescribeChange(gets), c.changeTemplate(gets)...))
}

// templateResources returns what changeTemplate sets.
func (c *templateChanger) templateResources() pods.SpecField {
	return c.Workload.TemplateResources(append(c.followerNames(), c.Container)...)
}

func (c *templateChanger) revision() string {
	return strconv.FormatInt(c.Recommendation.GetRevision(), 10)
}

// sizeText returns the value of sizeAnnotation.
func sizeText(size pods.Size) string {
	return fmt.Sprintf("%dm CPU, %d bytes", size[pods.CPU].Request, size[pods.Memory].Request)
}

// changeTemplate gives the template's container a size, and notes how to take that back.
func (c *templateChanger) changeTemplate(gets pods.Size) []Write {
	had := c.set.Declared().Resources
	n := c.note.RecordRollout(gets, c.model().Granted, kube.Rollback{Resources: had, Revision: c.Workload.Template.Annotations[revisionAnnotation]})
	template := c.setTemplate(gets.ApplyTo(had), c.revision())
	template.From, template.To = pods.SizeOf(had), gets
	template.Annotations = pods.RecordChange(sizeAnnotation, sizeText(gets), c.now)
	return []Write{template, c.setNote(n)}
}

// restoreTemplate gives the template what it had before the agent's rollout. Only the note remembers that, and a team can write the note.
// So more than the service is known to have had is restored only while the template is as the agent has left it, and only if a new pod would
// be admitted with it. Otherwise the result is false.
func (c *templateChanger) restoreTemplate() (SetTemplate, bool) {
	rollback := c.note.Rollback()
	template, had := c.setTemplate(rollback.Resources, rollback.Revision), pods.SizeOf(rollback.Resources)
	exceedsKnown := func(r pods.Resource) bool {
		known := c.note.Template()[r].AtLeast(c.confirmedCurrent(r))
		for _, pod := range c.pods {
			known = known.AtLeast(pod.Granted[r]).AtLeast(c.requireConstraints().Declared[pod.UID][r])
		}
		return had[r].Exceeds(known)
	}
	if !slices.ContainsFunc(pods.Resources, exceedsKnown) {
		return template, true
	}
	template.From, template.To = c.note.Template(), had
	return template, c.isOwnRollout()
}

// setTemplate returns the agent's part of the template: the container and its followers. It repeats the other containers that the agent
// has changed, as server-side apply would otherwise remove their resources.
func (c *templateChanger) setTemplate(gets corev1.ResourceRequirements, revision string) SetTemplate {
	lists, spec, following := map[string][]any{}, &c.Workload.Template.Spec, c.ownFollowers()
	for _, container := range slices.Concat(spec.InitContainers, spec.Containers) {
		isOwn := func(entry metav1.ManagedFieldsEntry) bool {
			return entry.Manager == kube.AgentFieldManager && pods.ManagesContainer(entry, container.Name)
		}
		has := pods.Follow(container.Resources, gets, following[container.Name])
		if container.Name == c.Container {
			has = gets
		} else if pods.SameResources(has, container.Resources) && !slices.ContainsFunc(c.Workload.ManagedFields, isOwn) {
			continue
		}
		list, _ := pods.ContainerPath(spec, container.Name)
		lists[list] = append(lists[list], map[string]any{"name": container.Name, "resources": pods.PartToApply(has)})
	}
	template := map[string]any{"spec": lists}
	if revision != "" {
		template["metadata"] = map[string]any{"annotations": map[string]string{revisionAnnotation: revision}}
	}
	return SetTemplate{Template: template}
}
