package plan

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"strconv"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/labels"

	"github.com/tidemark-project/tidemark/clients/agent/kubernetes/internal/note"
	"github.com/tidemark-project/tidemark/clients/agent/kubernetes/internal/pods"
	"github.com/tidemark-project/tidemark/internal/kube"
	tidemarkv1 "github.com/tidemark-project/tidemark/proto/tidemark/v1"
)

const (
	// revisionAnnotation on a pod template is the recommendation that it was last changed for.
	revisionAnnotation = "tidemark.dev/revision"
	// sizeAnnotation on a workload is the size that the agent last gave to its pod template.
	sizeAnnotation = "tidemark.dev/template-size"
)

// rollOut gives the target to the template, whose controller replaces all pods. The argument says why that is necessary.
func (p *planner) rollOut(why string) *Action {
	w, declared := p.Workload, p.set.Declared()
	need := "its pods have to be replaced (" + why + ")"
	if f, _ := p.findField(); f != nil && (p.isRescue() || p.isRecovering()) {
		if p.checkFieldRoute(f) == nil {
			return cmp.Or(p.checkRescueOver(need), p.changeField(f), refuse("%s, but %s needs no change", need, f))
		}
	}
	switch {
	case w.Operated != nil:
		return refuse("its pods cannot be resized in place (%s), and its custom resource is not changed: %s", why, p.whyInPlace)
	case w.Kind == pods.DaemonSet:
		return refuse("its pods cannot be resized in place (%s), and the agent replaces no pods of a DaemonSet: set the size in its template", why)
	case declared == nil:
		return refuse("its pods cannot be resized in place (%s), and the container %s is not in its template", why, p.Container)
	}
	has := pods.SizeOf(declared.Resources)
	from := p.model().Size // It has the limits of the pods, which may come from a LimitRange.
	if p.note.IsRollingOut() {
		from = has
	}
	gets, constraint := p.fitSuccessors(p.set.Replicas, from, from.Resized(p.target))
	isForThisRevision := w.Template.Annotations[revisionAnnotation] == p.revision() && p.isOwnRollout()
	if w.RollingOut && isForThisRevision {
		gets = has // What was cut is not added halfway, while the usage of quotas is in flux.
	}
	getsNothing := constraint != nil && gets == from
	if getsNothing && !w.RollingOut {
		return constraint
	}
	if has == gets {
		if obstacle := p.checkScheduled(); obstacle != nil {
			return obstacle
		}
		if w.RollingOut || len(p.pods) < int(w.Replicas) {
			return wait(BlockedInterval, "its pods are being replaced: %d of %d are new, and %d are ready", w.Updated, w.Replicas, p.set.CountReady())
		}
		// Not again for every recommendation: each time, replicas would be missing for minutes.
		if own, _, _ := w.LastChanges("template", sizeAnnotation); p.since(own) < note.RetryRollout {
			return refuse("its pods were replaced, but do not have the size of the template: no node had room, or a webhook changes them")
		}
	}
	obstacle := cmp.Or(p.checkTemplateKept(), p.checkScaleDown(), p.checkController(), checkStrategy(w, why), p.checkRestart(need), p.checkRescueOver(need))
	obstacle = cmp.Or(obstacle, p.checkTake(p.templateResources()))
	if !w.RollingOut && p.set.CountReady() > 0 { // Otherwise the budgets have nothing to protect.
		obstacle = cmp.Or(obstacle, p.checkDisruptionBudgets(need))
	}
	obstacle = cmp.Or(obstacle, p.checkUnprotected(need, p.pods...))
	change := "changed the template, which replaces its pods: " + has.DescribeChange(gets)
	return cmp.Or(obstacle, write(ChangedTemplate, BlockedInterval, change, p.changeTemplate(gets)...))
}

// checkTemplateKept refuses if the template has lost the size that the agent gave it.
func (p *planner) checkTemplateKept() *Action {
	gave := p.Workload.Annotations[sizeAnnotation]
	hasIt := func(container *corev1.Container) bool { return sizeText(pods.SizeOf(container.Resources)) == gave }
	if gave == "" || slices.ContainsFunc(kube.LongRunning(&p.Workload.Template.Spec), hasIt) {
		return nil
	}
	return checkNotUndone(p.Workload, "template", sizeAnnotation)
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
func (p *planner) updateTemplate() *Action {
	declared := p.set.Declared()
	switch {
	case !p.Workload.OnDelete, declared == nil, p.followsLoad():
		return nil
	case p.checkController() != nil, p.Workload.Operated != nil: // They would change the template back.
		return nil
	case p.note.IsAhead(): // No pod has run with that size, and it may be withdrawn.
		return nil
	case p.checkTake(p.templateResources()) != nil:
		return nil
	case p.templateResources().Deployer() != "" && (!p.allows(rolling) || p.Agent.Webhook != NoWebhook):
		return nil // The size is meant to stay in Git, or new pods get it anyway. The deployer would only see drift.
	}
	has, gets := pods.SizeOf(declared.Resources), p.nextSize()
	if has == gets {
		return nil
	}
	return p.unlessRejected(write(ChangedTemplate, NextStepDelay, "gave the template the size of its pods: "+has.DescribeChange(gets), p.changeTemplate(gets)...))
}

// templateResources returns what changeTemplate sets.
func (p *planner) templateResources() pods.SpecField {
	return p.Workload.TemplateResources(append(p.followerNames(), p.Container)...)
}

// followerNames returns the init containers whose size changes with that of the container.
func (p *planner) followerNames() []string {
	following := p.ownFollowers()
	maps.DeleteFunc(following, func(_ string, follows [2]bool) bool { return follows == [2]bool{} })
	return slices.Sorted(maps.Keys(following))
}

func (p *planner) revision() string { return strconv.FormatInt(p.Recommendation.GetRevision(), 10) }

// sizeText returns the value of sizeAnnotation.
func sizeText(size pods.Size) string {
	return fmt.Sprintf("%dm CPU, %d bytes", size[pods.CPU].Request, size[pods.Memory].Request)
}

// changeTemplate gives the template's container a size, and notes how to take that back.
func (p *planner) changeTemplate(gets pods.Size) []Write {
	had := p.set.Declared().Resources
	n := p.note.RecordRollout(gets, p.model().Granted, kube.Rollback{Resources: had, Revision: p.Workload.Template.Annotations[revisionAnnotation]})
	template := p.setTemplate(gets.ApplyTo(had), p.revision())
	template.Annotations = pods.RecordChange(sizeAnnotation, sizeText(gets), p.now)
	return []Write{template, p.setNote(n)}
}

// setTemplate returns the agent's part of the template: the container and its followers. It repeats the other containers that the agent
// has changed, as server-side apply would otherwise remove their resources.
func (p *planner) setTemplate(gets corev1.ResourceRequirements, revision string) SetTemplate {
	lists, spec, following := map[string][]any{}, &p.Workload.Template.Spec, p.ownFollowers()
	for _, container := range slices.Concat(spec.InitContainers, spec.Containers) {
		isOwn := func(entry metav1.ManagedFieldsEntry) bool {
			return entry.Manager == kube.AgentFieldManager && pods.ManagesContainer(entry, container.Name)
		}
		has := pods.Follow(container.Resources, gets, following[container.Name])
		if container.Name == p.Container {
			has = gets
		} else if pods.SameResources(has, container.Resources) && !slices.ContainsFunc(p.Workload.ManagedFields, isOwn) {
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

// isOwnRollout reports whether the last change of the template was the agent's, for this container.
func (p *planner) isOwnRollout() bool {
	own, _, others := p.Workload.LastChanges("template", sizeAnnotation)
	declared := p.set.Declared()
	if own.Before(others) || declared == nil {
		return false
	}
	return sizeText(pods.SizeOf(declared.Resources)) == p.Workload.Annotations[sizeAnnotation]
}

// allows reports whether the recommendation allows a disruption.
func (p *planner) allows(disruption tidemarkv1.Disruption) bool {
	return p.Recommendation.GetDisruption() >= disruption
}

const (
	rolling = tidemarkv1.Disruption_DISRUPTION_ROLLING
	restart = tidemarkv1.Disruption_DISRUPTION_RESTART
)

// checkRestart refuses if the recommendation does not allow to restart the service. The argument says why it would restart.
func (p *planner) checkRestart(why string) *Action { return p.checkRestartOf(p.Workload.Replicas, why) }

// checkRestartOf is checkRestart for a service whose work a number of replicas share.
func (p *planner) checkRestartOf(replicas int32, why string) *Action {
	switch {
	case p.allows(restart):
		return nil
	case !p.allows(rolling):
		return refuse("%s, but its policy allows no restart", why)
	case replicas <= 1:
		return refuse("%s, but its policy does not allow restarting a single replica", why)
	case p.Workload.AllAtOnce:
		return refuse("%s, but its strategy may replace all of them at once, which its policy does not allow", why)
	default:
		return nil
	}
}

// checkDisruptionBudgets waits while a replica that serves must not be restarted. The pods are those that would restart.
func (p *planner) checkDisruptionBudgets(why string, replicas ...*replica) *Action {
	if obstacle := p.checkUnprotected(why, replicas...); obstacle != nil {
		return obstacle
	}
	if ready := p.set.CountReady(); ready < p.Workload.Replicas && !p.allows(restart) {
		return wait(PollInterval, "%s, but only %d of %d are ready", why, ready, p.Workload.Replicas)
	}
	if err := p.constraints().DisruptionBudgetsErr; err != nil {
		return wait(BlockedInterval, "%s, but %v", why, err)
	}
	podLabels := p.Workload.Template.Labels
	if p.Workload.IsCustom() && len(p.pods) > 0 {
		podLabels = p.pods[0].Labels
	}
	for _, budget := range p.constraints().DisruptionBudgets {
		selector, err := metav1.LabelSelectorAsSelector(budget.Spec.Selector)
		applies := err == nil && selector.Matches(labels.Set(podLabels))
		if applies && budget.Status.DisruptionsAllowed < 1 {
			return wait(BlockedInterval, "%s, but the PodDisruptionBudget %s allows no disruption now", why, budget.Name)
		}
	}
	return nil
}

// pollSince returns how long to wait for something that has been going on since a time.
func (p *planner) pollSince(t time.Time) time.Duration {
	return min(BlockedInterval, max(PollInterval, p.since(t)/4))
}
