package planner

import (
	"cmp"
	"fmt"
	"slices"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/tidemark-project/tidemark/clients/kubernetes/internal/note"
	"github.com/tidemark-project/tidemark/clients/kubernetes/internal/pods"
	"github.com/tidemark-project/tidemark/internal/kube"
	"github.com/tidemark-project/tidemark/internal/model"
)

// resizer brings each pod from the size in its spec (pod.Size) to the size that the planner has chosen for it (pod.Wanted), in place where
// that is possible. The planner calls the methods in this order and executes the first action that it gets. It then starts over. A method
// returns nil if it has nothing to do.
//  1. grow makes the raises, without waiting for other replicas.
//  2. handleRejectedRaise deals with a raise that the API server has rejected in grow.
//  3. awaitResizes waits for the kubelets.
//  4. shrink makes the changes that lower a resource or restart a ready container, one pod at a time.
//  5. shrinkFollowers lowers the init containers that have the main container's size.
//  6. moveToLargerNodes deals with a pod that has outgrown its node.
//
// For example, three pods go from 2 cores and 1Gi to 1 core and 2Gi. grow gives all three the 2Gi, one right after the other. shrink then
// lowers the CPU of one pod, and goes on to the next when all are ready and resized.
//
// If a change is impossible in place, the resizer calls templateChanger.rollOut. That writes the size into the pod template, so that all
// pods are replaced, or it returns a refusal.
//
// pod.constraint says why Wanted is less than the pod should have, such as a full node. The note is the agent's annotation on the workload.
// It has two sizes: the goal, which all running pods should reach, and the noted size, which the agent's webhook gives to new pods.
type resizer struct {
	*facts

	guard           *guard
	placement       *placement
	fitter          *fitter
	podSizer        *podSizer
	noteKeeper      *noteKeeper
	explainer       *explainer
	withdrawer      *withdrawer
	templateChanger *templateChanger
}

// grow resizes the next pod that can get a part of its change at once, which is usually its raises.
func (rs *resizer) grow() *Action {
	for _, pod := range rs.pods {
		size := rs.immediateSize(pod)
		if size == pod.Size {
			continue
		}
		if pod.Spec.NodeName == "" && pod.Size.IsBelow(size) {
			continue // With more it would fit on fewer nodes.
		}
		action := rs.resizePod(pod, size, NextStepDelay)
		if rs.unlessRejected(action) != nil {
			return action
		}
		// The API server has rejected the resize, or would. Try a part of it, and otherwise record the rejection and go on to the next pod.
		if part := rs.growMemoryAlone(pod, size[pods.Memory]); part != nil {
			return part
		}
		if err := action.Rejection(rs.Rejections); isRefusedResize(err) {
			pod.rejection = err
		}
		rs.found.rejectedRaise = cmp.Or(rs.found.rejectedRaise, action)
		rs.revisitAfter(BlockedInterval)
	}
	return nil
}

// growMemoryAlone tries the raise of memory without the CPU, after the API server has rejected a resize. An admission policy does not say
// which amount it would allow. So a pod that was recently OOM-killed also tries half of the raise, then a quarter, and so on, as long as
// the raise is at least a thirty-second of its limit.
func (rs *resizer) growMemoryAlone(pod *replica, want pods.Amount) *Action {
	current, unit := pod.Size[pods.Memory], rs.unit(pods.Memory)
	halve := func(from, to int64) int64 { return from + (to-from)/2/unit*unit }
	for want.Exceeds(current) {
		action := rs.resizePod(pod, pod.Size.With(pods.Memory, want), NextStepDelay)
		err := action.Rejection(rs.Rejections)
		if err == nil {
			return action
		}
		want = pods.Amount{Request: halve(current.Request, want.Request), Limit: halve(current.Limit, want.Limit)}
		isWorthIt := current.Limit > 0 && isUsefulRaise(current.Limit, want.Limit)
		if !isWorthIt || !rs.isShortOfMemory(pod) || !isRefusedResize(err) {
			break
		}
	}
	return nil
}

// isUsefulRaise reports whether more memory is enough to make a difference to a container that is killed.
func isUsefulRaise(from, to int64) bool { return to-from >= from/32 }

// handleRejectedRaise reacts to a raise that the API server has rejected in grow. If only a new pod can have the raise, it has the pods
// replaced through their template. Otherwise it reports the rejection.
func (rs *resizer) handleRejectedRaise() *Action {
	action, err := rs.found.rejectedRaise, rs.found.rejectedRaise.Rejection(rs.Rejections)
	if err == nil || !rs.isResizingInPlace() {
		return nil
	}
	if isImpossibleInPlace(err) {
		action = cmp.Or(rs.guard.checkNoOtherChange(), rs.templateChanger.rollOut(err.Error()))
	}
	// If a pod was recently OOM-killed and no rollout will raise it, report what that pod gets instead of the bare rejection.
	isRollingOut := action.Outcome == Change && action.Rejection(rs.Rejections) == nil
	pod := rs.findPod(func(pod *replica) bool { return pod.rejection != nil && rs.isShortOfMemory(pod) })
	if pod == nil || isRollingOut || rs.note.IsRollingOut() {
		return action
	}
	pod.constraint = refuseWithCut(refuseForConstraint("API server", "%s", describeRejection(pod.rejection)), pods.Memory, pod.Size[pods.Memory], pod.Wanted[pods.Memory])
	pod.Wanted = pod.Size
	return rs.explainer.explainUnapplied()
}

// immediateSize returns the size that a pod can get now, without waiting for the other replicas. It starts from Wanted and leaves out three
// things: a change of CPU while the container is down, decreases, and changes that restart the container. Each has exceptions.
func (rs *resizer) immediateSize(pod *replica) pods.Size {
	size := pod.Wanted
	isDownUnderLimit := pod.IsDown() && pod.Size[pods.CPU].Limit > 0
	if isDownUnderLimit && rs.Recommendation.GetWorkload() != nil && !rs.isOff(pods.CPU) {
		// A resize while the container is down would not reach the pod's cgroup, and the agent can repair that only for memory (repair.go).
		size[pods.CPU] = pod.Size[pods.CPU]
	}
	if !rs.mayShrinkAtOnce(pod) {
		size = pod.Size.GrownTo(size)
	}
	for _, r := range pods.Resources {
		if !pod.IsRunning() || !pods.RestartsFor(pod.Container, r) {
			continue
		}
		if rs.mayRestartAtOnce(pod) {
			continue
		}
		size[r] = pod.Size[r]
	}
	return size
}

// mayShrinkAtOnce reports whether a pod also gets its decreases now. A pod that is not ready has nothing to lose by them.
func (rs *resizer) mayShrinkAtOnce(pod *replica) bool {
	if !rs.isResizingInPlace() || pod.IsReady() || rs.Recommendation.GetNeedsRestart() {
		return false
	}
	return rs.guard.checkNoOtherChange() == nil && rs.podSizer.checkScaleDown() == nil
}

// mayRestartAtOnce reports whether a container that runs may be restarted without regard to the other replicas.
func (rs *resizer) mayRestartAtOnce(pod *replica) bool {
	if pod.IsReady() {
		return false
	}
	return rs.guard.checkRestart("") == nil && rs.guard.checkUnprotected("", pod) == nil
}

// shrink resizes the next pod whose change lowers a resource or restarts the container. It waits until all replicas are ready, and none is
// being resized.
func (rs *resizer) shrink() *Action {
	remaining := slices.DeleteFunc(slices.Clone(rs.pods), func(pod *replica) bool { return pod.Size == pod.Wanted })
	if len(remaining) == 0 {
		return nil
	}
	pod := slices.MinFunc(remaining, rs.shrinkOrder)
	if obstacle := cmp.Or(rs.podSizer.checkScaleDown(), rs.guard.checkPodsStable()); obstacle != nil {
		return obstacle
	}
	// The server allows less memory only together with a restart, so the pods are replaced through their template.
	if rs.note.Goal().NeedsRestart && pod.Wanted[pods.Memory].Request < pod.Size[pods.Memory].Request {
		rollout := rs.templateChanger.rollOut("the recommendation lowers their memory only with a restart")
		if err := rollout.Rejection(rs.Rejections); err != nil { // Such as a conflict with whoever has created the workload.
			rollout = refuse("%s", err)
		}
		return rs.deferToNextRelease(rollout)
	}
	if why := pod.RestartReason(pod.Wanted); why != "" {
		if obstacle := cmp.Or(rs.guard.checkRestart(why), rs.guard.checkRescueOver(why), rs.guard.checkDisruptionBudgets(why, pod)); obstacle != nil {
			return rs.deferToNextRelease(obstacle)
		}
	}
	action := rs.resizePod(pod, pod.Wanted, PollInterval)
	if err := action.Rejection(rs.Rejections); isImpossibleInPlace(err) {
		return rs.templateChanger.rollOut(err.Error())
	}
	return action
}

// deferToNextRelease handles a scale-down that needs a restart. The argument is the action or the obstacle for that restart, and is
// normally returned as it is. If it is a refusal, and the webhook can size new pods, the scale-down is split instead. Running pods get the
// part that needs no restart, and the rest goes into the note for new pods, such as those of the next release.
func (rs *resizer) deferToNextRelease(restartAction *Action) *Action {
	if !restartAction.isRefusal() || rs.Agent.Webhook != WebhookRegistered {
		return restartAction
	}
	var forNewPods pods.Size
	var inPlace *Action
	for _, pod := range rs.pods {
		withoutRestart := pod.Wanted
		for _, r := range pods.Resources {
			needsRestart := pods.RestartsFor(pod.Container, r) || (r == pods.Memory && rs.note.Goal().NeedsRestart)
			if needsRestart && withoutRestart[r].Request < pod.Size[r].Request {
				forNewPods[r], withoutRestart[r] = withoutRestart[r], pod.Size[r]
			}
		}
		if pod.RestartReason(withoutRestart) != "" {
			return restartAction // A raise needs the restart too, and cannot wait for the next release.
		}
		if withoutRestart != pod.Size && inPlace == nil {
			inPlace = rs.resizePod(pod, withoutRestart, PollInterval)
		}
	}
	forNewPods = rs.noteKeeper.admittedPart(forNewPods)
	// The note is written first, because the first resize may start the server's cool-down, the pause between two changes of a service. The
	// rest would then have to wait for its end.
	unapplied := refuseForConstraint(model.NextRelease, "new pods get %s, as at its next release: %s", forNewPods, restartAction.Reason)
	return cmp.Or(rs.noteKeeper.noteForNextRelease(forNewPods), inPlace, unapplied)
}

// shrinkLaggingPod is shrink for the time when no change is in progress. It lowers a pod that has started with more than the service's
// size.
func (rs *resizer) shrinkLaggingPod() *Action {
	if slices.ContainsFunc(pods.Resources, rs.podSizer.isUnderWay) {
		return nil // The server asks for a change that has ended with a refusal, or that waits for the agent's limit on the rate.
	}
	return rs.firstAction(func(pod *replica) *Action {
		if pod.Size == pod.Wanted || rs.guard.checkPodsStable() != nil {
			return nil
		}
		if why := pod.RestartReason(pod.Wanted); why != "" {
			if obstacle := cmp.Or(rs.guard.checkRestart(why), rs.guard.checkRescueOver(why), rs.guard.checkDisruptionBudgets(why, pod)); obstacle != nil {
				rs.found.addObstacle(obstacle.Reason)
				return nil
			}
		}
		return rs.resizePod(pod, pod.Wanted, NextStepDelay)
	})
}

// shrinkOrder sorts the leader, such as the primary of a database, last, so that there is only one failover. Among the other pods, one that
// would restart and asks not to be disrupted comes last, so that it does not hold up the rest.
func (rs *resizer) shrinkOrder(a, b *replica) int {
	rank := func(pod *replica) int {
		if pod.doNotDisruptAnnotation(rs.now) != "" && pod.RestartReason(pod.Wanted) != "" {
			return 1
		}
		return 0
	}
	return cmp.Or(pods.LeaderLast(a.Replica, b.Replica), cmp.Compare(rank(a), rank(b)))
}

// resizePod returns the action that resizes a pod in place. The action also writes the note, the agent's annotation on the workload, up to
// twice:
//   - Before the resize, it stores the goal. The raise of a pod that was OOM-killed skips this write: nothing may delay that raise, and a
//     restarted agent would derive the same goal.
//   - After a raise, it stores the raised size for new pods. That comes last, so that the API server has accepted the size for a running
//     pod.
func (rs *resizer) resizePod(pod *replica, size pods.Size, delay time.Duration) *Action {
	var raised pods.Size
	for _, r := range pods.Resources {
		if size[r].Exceeds(pod.Size[r]) {
			raised[r] = size[r]
		}
	}
	var writes []Write
	if !rs.isShortOfMemory(pod) || raised == (pods.Size{}) {
		writes = rs.setNoteIfChanged(rs.note)
	}
	writes = append(writes, pod.resize(size))
	if raised != (pods.Size{}) {
		after, _ := rs.noteKeeper.nextNote(raised)
		writes = append(writes, rs.setNoteIfChanged(after.RecordResize(pod.Size, size))...)
	}
	// If an operator manages the pod, dry runs first check that the operator would accept a lower amount.
	writes = append(rs.fitter.operatorDryRuns(pod.Size, size), writes...)
	action := write(ResizedPod, delay, "resized the pod "+pod.Name+" in place", writes...).withResize(pod.Size, size)
	// A new pod that the webhook has missed only catches up with the noted size, which is reported by an Event of its own.
	if rs.podSizer.missedNotedSize(pod) && size.HasRequestsOf(rs.note.Size()) && !pod.CreationTimestamp.Time.Before(rs.note.ChangeTime()) {
		action.Event, action.Reason = SizedNewPod, "gave the new pod "+pod.Name+" the noted size of "+size.String()
	}
	// The agent may have to add a few Ki to the memory limit later, to make the kubelet update the pod's cgroup.
	action.mayBeNudged = rs.fitter.withNudges(pod, pods.Memory, size[pods.Memory]) != size[pods.Memory]
	action.isRescue = rs.isKilledAtItsLimit(pod) && raised[pods.Memory].Request > 0
	action.isSizingOff = slices.ContainsFunc(pods.Resources, func(r pods.Resource) bool { return rs.isOff(r) && raised[r].Request > 0 })
	return action
}

// awaitResizes waits until the kubelets have applied the resizes of all pods, and until the agent's own rollout is over.
func (rs *resizer) awaitResizes() *Action {
	if rs.Workload.RollingOut && rs.isOwnRollout() {
		return rs.templateChanger.rollOut("its template was changed before")
	}
	for _, pod := range rs.pods {
		switch obstacle := pod.ResizeObstacle(); {
		case pod.Unschedulable() != nil:
			return rs.guard.checkScheduled()
		case !pod.IsSpecObserved(): // The kubelet has not seen the resize yet, so any obstacle is about an earlier one.
			return wait(PollInterval, "the pod %s is being resized", pod.Name)
		case obstacle == nil:
			if !pod.IsGranted() || kube.Condition(pod.Pod, corev1.PodResizeInProgress) != nil {
				return wait(PollInterval, "the pod %s is being resized", pod.Name)
			}
		case obstacle.Reason == corev1.PodReasonError: // such as memory that is in use
			return wait(BlockedInterval, "the node of the pod %s could not resize it yet: %s", pod.Name, obstacle.Message)
		case obstacle.Reason == corev1.PodReasonInfeasible:
			return rs.replaceOrWithdraw(pod, "the node of the pod "+pod.Name+" cannot do it: "+obstacle.Message)
		case pod.IsDeferred() && pod.constraint != nil: // The kubelet makes the resize when there is room.
			return rs.explainer.explainUnapplied()
		default: // The resize of another container is deferred.
			return wait(BlockedInterval, "the node of the pod %s has no room at the moment: %s", pod.Name, obstacle.Message)
		}
	}
	return nil
}

// replaceOrWithdraw has all pods replaced through the template, because a node cannot resize one of them. If the rollout is refused, it
// takes back the pending resizes of all pods.
func (rs *resizer) replaceOrWithdraw(pod *replica, why string) *Action {
	action := rs.templateChanger.rollOut(why)
	if err := action.Rejection(rs.Rejections); err != nil {
		action = refuseUnreadable(err)
	}
	if action.isRefusal() {
		withdrawal := rs.withdrawer.reduceResize(pod, pod.Granted, action.Reason, note.RetrySize).Writes
		others := slices.DeleteFunc(rs.withdrawer.askForGranted(), func(w Write) bool { return w.(ResizePod).Pod == pod.Pod })
		action.Event, action.Writes = TookBackResize, append(withdrawal, others...)
	}
	return action
}

// moveToLargerNodes has the pods replaced if one has outgrown its node, and there is or can be a larger one.
func (rs *resizer) moveToLargerNodes() *Action {
	pod := rs.findPod(func(pod *replica) bool {
		if pod.constraint == nil || pod.constraint.budget == nil {
			return false
		}
		b, want := pod.constraint.budget, pod.Size.Resized(rs.target)
		// b is the node or the quota that has limited the pod. The pod has outgrown a node if it would not fit there even alone.
		hasOutgrown := b.Node() != "" && b.IsTooSmallFor(pod.Replica, want[b.Resource])
		return hasOutgrown && rs.placement.checkLargestNode(want, rs.set.Nodes()) == nil
	})
	if pod == nil {
		return nil
	}
	if why := rs.placement.whyCannotLeaveNode(pod); why != "" {
		pod.constraint = pod.constraint.withRemark("no larger node helps, as " + why)
		return nil
	}
	action := rs.templateChanger.rollOut("the pod " + pod.Name + " has outgrown its node")
	if action.isRefusal() {
		pod.constraint = pod.constraint.withRemark(action.Reason)
		return nil
	}
	return action
}

// resizesInitContainers is the feature that a node declares from Kubernetes 1.36 on, if it resizes init containers in place.
const resizesInitContainers = "InPlacePodVerticalScalingInitContainers"

// shrinkFollowers lowers the followers in the next pod, where its node can resize init containers. A follower is an init container that was
// declared with the size of the main container, and gets that container's size. Until it is lowered, the pod reserves its request, so the
// scale-down has freed nothing. If the API server refuses, the follower keeps its size until the pod is replaced.
func (rs *resizer) shrinkFollowers() *Action {
	// In a custom workload, only their size in the pod shows which init containers follow, so that size must not change.
	if !rs.isMain() || rs.Workload.IsCustom() {
		return nil
	}
	return rs.firstAction(func(pod *replica) *Action {
		if !pod.IsReady() || !slices.Contains(rs.ledger().NodeOf(pod.Replica).Status.DeclaredFeatures, resizesInitContainers) {
			return nil
		}
		following := rs.followersIn(pod)
		for _, init := range pod.Spec.InitContainers {
			current := pods.SizeOf(init.Resources)
			lowered := current
			for _, r := range pods.Resources {
				if following[init.Name][r] && pod.Size[r].Request < current[r].Request {
					lowered[r] = current[r].AtMost(pod.Size[r])
				}
			}
			if lowered != current {
				change := fmt.Sprintf("resized the init container %s of the pod %s in place: %s", init.Name, pod.Name, current.DescribeChange(lowered))
				return write(ResizedPod, NextStepDelay, change, ResizePod{pod.Pod, init.Name, lowered.ApplyTo(init.Resources)})
			}
		}
		return nil
	})
}

// rescueAwaitsOnlyKubelets reports whether an urgent raise has been requested for all pods, so that only the kubelets have work left. Such
// a raise (a rescue) then need not wait for another rollout to end, which may last until a person promotes it. The new pods of that rollout
// get the size from the note.
func (rs *resizer) rescueAwaitsOnlyKubelets() bool {
	switch {
	case !rs.isRescue(), !rs.note.IsStored():
		return false
	// Pods are missing, the number of replicas has yet to change, or the rollout is the agent's own.
	case rs.set.CountMissing() > 0, rs.replicas != rs.Workload.Replicas, rs.isOwnRollout():
		return false
	default:
		return rs.findPod(func(pod *replica) bool { return pod.Size != pod.Wanted || pod.constraint != nil }) == nil
	}
}
