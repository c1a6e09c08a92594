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
	// revisionAnnotation on a pod template has the revision of the recommendation for which the agent last changed the template.
	revisionAnnotation = "tidemark.dev/revision"
	// sizeAnnotation on a workload is the size that the agent last gave to its pod template.
	sizeAnnotation = "tidemark.dev/template-size"
)

// templateChanger changes the size in the pod template, whose controller then replaces the pods. The agent prefers to resize pods in place,
// so this is mostly for changes that cannot be made that way.
//
// The target is the size that the server's recommendation asks for. The note is the agent's annotation on the workload. It has the size for
// new pods and, during the agent's own rollout, the template's earlier resources.
type templateChanger struct {
	*facts

	guard        *guard
	fitter       *fitter
	podSizer     *podSizer
	fieldChanger *fieldChanger
}

// rollOut writes the target into the template, so that the controller replaces all pods. It returns a refusal or a wait if that is not
// allowed or not safe now. The argument says why the pods cannot be resized in place.
//
// It first rules out the workloads whose template the agent never changes. It then cuts the target to what new pods can get. If the
// template has that size already, it waits for the rollout. Last, it checks that the pods may be replaced now.
//
// It works with three sizes. inTemplate is what the template says now. from is what the pods really have, which differs after resizes in
// place. newSize is the target, cut to what quotas and nodes allow. For example, the template says 1Gi, the pods were resized to 2Gi, and
// the target is 4Gi. If a quota allows only 3Gi, the template goes from 1Gi to 3Gi.
func (c *templateChanger) rollOut(why string) *Action {
	w, declared := c.Workload, c.set.Declared()
	need := "its pods have to be replaced (" + why + ")"
	// During and right after an urgent raise, the pods are resized in place even if a custom resource has a field for the size. As that is
	// not possible here, use the field after all.
	if f, _ := c.findField(); f != nil && (c.isRescue() || c.isRecovering()) {
		if c.fieldChanger.checkMayUseField(f) == nil {
			return cmp.Or(c.guard.checkRescueOver(need), c.fieldChanger.changeField(f), refuse("%s, but %s needs no change", need, f))
		}
	}
	switch {
	// The memory request only follows the usage of the last day, which is not worth replacing pods.
	case c.followsUsage():
		return refuseForConstraint(model.NotInPlace, "its memory cannot be changed in place (%s)", why)
	case w.Operated != nil: // An operator would change the template back.
		return refuse("its pods cannot be resized in place (%s), and its custom resource is not changed: %s", why, c.whyInPlace)
	case w.Kind == pods.DaemonSet:
		return refuse("its pods cannot be resized in place (%s), and the agent replaces no pods of a DaemonSet: set the size in its template", why)
	case declared == nil:
		return refuse("its pods cannot be resized in place (%s), and the container %s is not in its template", why, c.Container)
	}
	inTemplate := pods.SizeOf(declared.Resources)
	// Start from what a pod has been granted. Unlike the template, that includes the default limits of a LimitRange. A size that a pod only
	// asks for has not been checked for a template, and may have failed there.
	from := c.sampleNewPod().Granted
	if c.note.IsRollingOut() {
		from = inTemplate
	}
	newSize, constraint := c.fitter.fitSuccessors(c.set.Replicas, from, c.forTemplate(from.Resized(c.target)))
	// revision() identifies the recommendation. So this says that the agent has changed the template for this very recommendation.
	isForThisRevision := w.Template.Annotations[revisionAnnotation] == c.revision() && c.isOwnRollout()
	if w.RollingOut && isForThisRevision {
		// Keep the size during the rollout. The usage of quotas varies meanwhile, so a part that did not fit might only seem to fit.
		newSize = inTemplate
	}
	// A quota, a node or another constraint allows no part of the change.
	if constraint != nil && newSize == from && !w.RollingOut {
		return constraint
	}
	newSize = pods.SizeOf(newSize.ApplyTo(declared.Resources)) // The template keeps a limit that a webhook removes from its pods.
	if inTemplate == newSize {
		if obstacle := c.guard.checkScheduled(); obstacle != nil {
			return obstacle
		}
		if w.RollingOut || len(c.pods) < int(w.Replicas) {
			return wait(BlockedInterval, "its pods are being replaced: %d of %d are new, and %d are ready", w.Updated, w.Replicas, c.set.CountReady())
		}
		// The rollout is over, but has not given the pods the size. Do not repeat it for every recommendation, because each time replicas
		// would be missing for minutes.
		if lastChange, _, _ := w.LastChanges("template", sizeAnnotation); c.since(lastChange) < note.RetryRollout {
			return refuse("its pods were replaced, but do not have the size of the template: no node had room, or a webhook changes them")
		}
	}
	// The first obstacle stops the rollout: another program would undo the change or owns the template, the scale-down is out of date, the
	// update strategy would not reach all pods, or the pods must not restart now.
	obstacle := cmp.Or(c.checkTemplateKept(), c.podSizer.checkScaleDown(), c.guard.checkController(), checkStrategy(w, why), c.guard.checkRestart(need), c.guard.checkRescueOver(need))
	obstacle = cmp.Or(obstacle, c.guard.checkFieldOwnership(c.templateResources()))
	// Do not start a rollout while a pod is unschedulable for another reason than its size. The rollout would hang, and during a rollout
	// the agent evicts no replica.
	if !c.note.IsRollingOut() && c.findPod((*replica).IsBarredFromNodes) != nil {
		obstacle = cmp.Or(obstacle, c.guard.checkScheduled())
	}
	if !w.RollingOut && c.set.CountReady() > 0 { // Otherwise the PodDisruptionBudgets have nothing to protect.
		obstacle = cmp.Or(obstacle, c.guard.checkDisruptionBudgets(need))
	}
	obstacle = cmp.Or(obstacle, c.guard.checkUnprotected(need, c.pods...))
	change := write(ChangedTemplate, BlockedInterval, "changed the template, which replaces its pods", c.changeTemplate(newSize)...)
	return cmp.Or(obstacle, change.withResize(inTemplate, newSize))
}

// checkTemplateKept refuses if another program, such as Argo CD, has recently undone the agent's last change of the template.
func (c *templateChanger) checkTemplateKept() *Action {
	written := c.Workload.Annotations[sizeAnnotation]
	hasWrittenSize := func(container *corev1.Container) bool { return sizeText(pods.SizeOf(container.Resources)) == written }
	if written == "" || slices.ContainsFunc(kube.LongRunning(&c.Workload.Template.Spec), hasWrittenSize) {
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

// updateTemplate copies the size of the pods into the template if that restarts nothing, which is so with the update strategy OnDelete. A
// request that follows the load stays in the note (the agent's annotation), because each of its changes would add a revision of the
// workload.
func (c *templateChanger) updateTemplate() *Action {
	declared := c.set.Declared()
	switch {
	case !c.Workload.OnDelete, declared == nil, c.followsLoad(), HasReason(c.Recommendation, reason.Routine):
		return nil
	case c.guard.checkController() != nil, c.Workload.Operated != nil: // They would change the template back.
		return nil
	case c.note.IsAheadOfPods(): // The running pods do not have the noted size yet, and it may be withdrawn.
		return nil
	case c.guard.checkFieldOwnership(c.templateResources()) != nil:
		return nil
	case c.templateResources().Deployer() != "" && (!c.allows(rolling) || c.Agent.Webhook != NoWebhook):
		// A deployer such as Argo CD owns the size, and would only see drift. The size is meant to stay in Git, or the webhook gives it to
		// new pods anyway.
		return nil
	}
	inTemplate, newSize := pods.SizeOf(declared.Resources), c.forTemplate(c.nextSize())
	if inTemplate == newSize {
		return nil
	}
	return c.unlessRejected(write(ChangedTemplate, NextStepDelay, "gave the template the size of its pods: "+inTemplate.DescribeChange(newSize), c.changeTemplate(newSize)...))
}

// templateResources returns the fields of the template that changeTemplate sets.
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

// changeTemplate returns the writes that give the template's container a size, and that record in the note how to take it back.
func (c *templateChanger) changeTemplate(size pods.Size) []Write {
	before := c.set.Declared().Resources
	n := c.note.RecordRollout(size, c.sampleNewPod().Granted, kube.Rollback{Resources: before, Revision: c.Workload.Template.Annotations[revisionAnnotation]})
	template := c.setTemplate(size.ApplyTo(before), c.revision())
	template.From, template.To = pods.SizeOf(before), size
	template.Annotations = pods.RecordChange(sizeAnnotation, sizeText(size), c.now)
	return []Write{template, c.setNote(n)}
}

// restoreTemplate returns the write that gives the template its resources from before the agent's rollout, and whether that write may be
// made.
//
// Only the note remembers those resources. Whoever may edit the workload can forge the note, and so could make the agent write any size.
// The size is trusted if the service is known to have had as much, in a template, in a pod or according to the server. A larger size needs
// two more checks:
//   - The template must be as the agent has left it. Otherwise the result is false.
//   - A dry run must show that a new pod would be admitted with the size. Setting From and To in the write asks the agent for that dry run.
func (c *templateChanger) restoreTemplate() (SetTemplate, bool) {
	rollback := c.note.Rollback()
	template, restored := c.setTemplate(rollback.Resources, rollback.Revision), pods.SizeOf(rollback.Resources)
	exceedsKnown := func(r pods.Resource) bool {
		known := c.note.Template()[r].AtLeast(c.confirmedCurrent(r))
		for _, pod := range c.pods {
			known = known.AtLeast(pod.Granted[r]).AtLeast(c.requireConstraints().Declared[pod.UID][r])
		}
		return restored[r].Exceeds(known)
	}
	if !slices.ContainsFunc(pods.Resources, exceedsKnown) {
		return template, true
	}
	template.From, template.To = c.note.Template(), restored
	return template, c.isOwnRollout()
}

// setTemplate returns the agent's part of the template, for server-side apply: the resources of the container, and of the init containers
// that were declared with the same size and therefore follow it. It repeats the other containers that the agent has changed before, as
// server-side apply would otherwise remove their resources.
func (c *templateChanger) setTemplate(resources corev1.ResourceRequirements, revision string) SetTemplate {
	lists, spec, following := map[string][]any{}, &c.Workload.Template.Spec, c.ownFollowers()
	for _, container := range slices.Concat(spec.InitContainers, spec.Containers) {
		isOwn := func(entry metav1.ManagedFieldsEntry) bool {
			return entry.Manager == kube.AgentFieldManager && pods.ManagesContainer(entry, container.Name)
		}
		applied := pods.Follow(container.Resources, resources, following[container.Name])
		if container.Name == c.Container {
			applied = resources
		} else if pods.SameResources(applied, container.Resources) && !slices.ContainsFunc(c.Workload.ManagedFields, isOwn) {
			continue
		}
		list, _ := pods.ContainerPath(spec, container.Name)
		lists[list] = append(lists[list], map[string]any{"name": container.Name, "resources": pods.PartToApply(applied)})
	}
	template := map[string]any{"spec": lists}
	if revision != "" {
		template["metadata"] = map[string]any{"annotations": map[string]string{revisionAnnotation: revision}}
	}
	return SetTemplate{Template: template}
}
