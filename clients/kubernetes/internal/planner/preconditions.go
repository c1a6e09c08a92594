package planner

import (
	"cmp"
	"time"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/labels"

	"github.com/tidemark-project/tidemark/clients/kubernetes/internal/pods"
	"github.com/tidemark-project/tidemark/internal/kube"
	"github.com/tidemark-project/tidemark/internal/model"
)

// guard checks the preconditions of a change: that nobody else is changing the workload, that its replicas are ready, and that its policy
// (Tidemark's settings for the service) and its PodDisruptionBudgets allow a restart. Each check returns nil if the change may go on, and
// otherwise an action that waits or refuses. An argument named why says why pods would restart, and begins the message. The constraints are
// the objects that the agent reads only on demand, such as autoscalers, quotas and nodes.
type guard struct{ *facts }

// checkVerticalAutoscaler refuses a change if a VerticalPodAutoscaler resizes the pods. That autoscaler would replace them whenever the
// agent has resized them.
func (g *guard) checkVerticalAutoscaler() *Action {
	if !g.hasActiveChange {
		return nil
	}
	switch vertical := g.requireConstraints().Vertical; {
	case vertical == nil:
		return nil
	case vertical.Follows: // The autoscaler takes its sizes from Tidemark, through another agent.
		return delegate("its size is left to `tidemark agent vpa` and the VerticalPodAutoscaler %s", vertical.Name)
	default:
		return refuse("the VerticalPodAutoscaler %s also resizes its pods: set its updateMode to Off", vertical.Name)
	}
}

// awaitConstraints makes a scale-down wait if some of the quotas, nodes and other constraints could not be read. Only a rescue (an urgent
// raise, as after an OOM kill) gets this far without them, and its target may also lower another resource.
func (g *guard) awaitConstraints() *Action {
	if err := g.requireConstraints().Err; err != nil && model.ScalesDown(g.Recommendation) {
		return wait(PollInterval, "nothing is taken away while its constraints are unknown: %v", err)
	}
	return nil
}

// checkNoOtherChange waits while somebody else is changing the workload.
func (g *guard) checkNoOtherChange() *Action {
	switch w := g.Workload; {
	case checkOperatorIdle(w) != nil:
		return checkOperatorIdle(w)
	case w.Paused:
		return wait(BlockedInterval, "it is paused")
	case !w.Seen:
		return wait(PollInterval, "its controller has not seen its latest change")
	case w.RollingOut && !g.isOwnRollout():
		return wait(BlockedInterval, "another rollout is in progress")
	default:
		return nil
	}
}

// checkPodsStable waits until all replicas are ready and none of their containers is being resized.
func (g *guard) checkPodsStable() *Action {
	if obstacle := g.checkAllReady(); obstacle != nil {
		return wait(obstacle.Delay, "%s: pods are not resized until all are", obstacle.Reason)
	}
	if pod := g.findPod((*replica).IsResizing); pod != nil {
		return wait(PollInterval, "the pod %s is being resized", pod.Name)
	}
	return nil
}

func (g *guard) checkAllReady() *Action {
	if ready := g.set.CountReady(); ready < g.Workload.Replicas {
		return wait(PollInterval, "only %d of its %d replicas are ready", ready, g.Workload.Replicas)
	}
	return nil
}

// checkScheduled waits while a pod is unschedulable.
func (g *guard) checkScheduled() *Action {
	if pod := g.findPod(func(pod *replica) bool { return pod.Unschedulable() != nil }); pod != nil {
		return wait(BlockedInterval, "there is no node for the pod %s: %s", pod.Name, pod.Unschedulable().Message)
	}
	return nil
}

// checkRestart refuses if the recommendation does not allow a restart of the workload's pods.
func (g *guard) checkRestart(why string) *Action { return g.checkRestartOf(g.Workload.Replicas, why) }

// checkRestartOf is checkRestart with an explicit number of replicas that can do each other's work. They may belong to several workloads.
func (g *guard) checkRestartOf(replicas int32, why string) *Action {
	switch {
	case g.allows(restart): // Any restart is allowed, even with an outage.
		return nil
	case !g.allows(rolling): // Not even one replica at a time may restart.
		return refuse("%s, but its policy allows no restart", why)
	case replicas <= 1:
		return refuse("%s, but its policy does not allow restarting a single replica", why)
	case g.Workload.AllAtOnce:
		return refuse("%s, but its strategy may replace all of them at once, which its policy does not allow", why)
	default:
		return nil
	}
}

// checkRescueOver delays a restart of healthy pods during a rescue (an urgent raise, as after an OOM kill) and right after one, so that the
// pod that was OOM-killed can recover first.
func (g *guard) checkRescueOver(why string) *Action {
	isNewRescue := g.isRescue() && g.since(g.Recommendation.GetEvaluateTime().AsTime()) < rescueDelay
	if !isNewRescue && !g.isRecovering() {
		return nil
	}
	if g.set.CountReady() == 0 {
		return nil // No pod is healthy.
	}
	return wait(BlockedInterval, "%s, and a rescue restarts no healthy pod: that follows after %s", why, rescueDelay)
}

// checkDisruptionBudgets waits while the given replicas must not restart: one of them asks not to be disrupted, not all replicas are ready,
// or a PodDisruptionBudget allows no disruption.
func (g *guard) checkDisruptionBudgets(why string, replicas ...*replica) *Action {
	if obstacle := g.checkUnprotected(why, replicas...); obstacle != nil {
		return obstacle
	}
	if ready := g.set.CountReady(); ready < g.Workload.Replicas && !g.allows(restart) {
		return wait(PollInterval, "%s, but only %d of %d are ready", why, ready, g.Workload.Replicas)
	}
	if err := g.requireConstraints().DisruptionBudgetsErr; err != nil {
		return wait(BlockedInterval, "%s, but %v", why, err)
	}
	podLabels := g.Workload.Template.Labels
	// For a custom kind, the agent builds the template itself, and it has no labels.
	if g.Workload.IsCustom() && len(g.pods) > 0 {
		podLabels = g.pods[0].Labels
	}
	for _, budget := range g.requireConstraints().DisruptionBudgets {
		selector, err := metav1.LabelSelectorAsSelector(budget.Spec.Selector)
		applies := err == nil && selector.Matches(labels.Set(podLabels))
		if applies && budget.Status.DisruptionsAllowed < 1 {
			return wait(BlockedInterval, "%s, but the PodDisruptionBudget %s allows no disruption now", why, budget.Name)
		}
	}
	return nil
}

// checkUnprotected waits while one of the given pods runs and has an annotation that asks not to disrupt it. Such an annotation counts like
// a PodDisruptionBudget that allows nothing.
func (g *guard) checkUnprotected(why string, replicas ...*replica) *Action {
	for _, pod := range replicas {
		if annotation := pod.doNotDisruptAnnotation(g.now); annotation != "" && g.hasWorkToLose(pod) {
			return wait(BlockedInterval, "%s, but the pod %s asks not to be disrupted (%s)", why, pod.Name, annotation)
		}
	}
	return nil
}

// hasWorkToLose reports whether a pod is ready, or its main container runs and has not just been OOM-killed.
func (g *guard) hasWorkToLose(pod *replica) bool {
	if pod.IsReady() {
		return true
	}
	main := kube.StatusOf(pod.Pod, cmp.Or(g.Main, g.Container))
	return main.State.Running != nil && g.since(pods.KillTime(main)) > restartTime
}

// doNotDisruptAnnotation returns the name of the annotation by which the pod asks not to be disrupted now, or "".
func (r *replica) doNotDisruptAnnotation(now time.Time) string {
	if r.Annotations[kube.SafeToEvictAnnotation] == "false" {
		return kube.SafeToEvictAnnotation
	}
	value := r.Annotations[kube.DoNotDisruptAnnotation]
	if value == "true" {
		return kube.DoNotDisruptAnnotation
	}
	length, err := time.ParseDuration(value) // Karpenter also accepts a duration, which counts from the start of the pod.
	if err != nil || r.Status.StartTime == nil {
		return ""
	}
	if now.Before(r.Status.StartTime.Add(length)) {
		return kube.DoNotDisruptAnnotation
	}
	return ""
}
