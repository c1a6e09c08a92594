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

// resizer closes the difference between each pod and its Wanted size, in place where that is possible.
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

// grow gives the next pod its increases in place.
func (rs *resizer) grow() *Action {
	for _, pod := range rs.pods {
		size := rs.sizeAtOnce(pod)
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

// growMemoryAlone follows a resize that the API server has rejected. A policy engine does not say where its bound is, so a pod that is
// out of memory also asks for half of its raise, a quarter, and so on down to a thirty-second of what it has.
func (rs *resizer) growMemoryAlone(pod *replica, want pods.Amount) *Action {
	has, unit := pod.Size[pods.Memory], rs.unit(pods.Memory)
	halve := func(from, to int64) int64 { return from + (to-from)/2/unit*unit }
	for want.Exceeds(has) {
		action := rs.resizePod(pod, pod.Size.With(pods.Memory, want), NextStepDelay)
		err := action.Rejection(rs.Rejections)
		if err == nil {
			return action
		}
		want = pods.Amount{Request: halve(has.Request, want.Request), Limit: halve(has.Limit, want.Limit)}
		isWorthIt := has.Limit > 0 && isUsefulRaise(has.Limit, want.Limit)
		if !isWorthIt || !rs.isShort(pod) || !isRefusedResize(err) {
			break
		}
	}
	return nil
}

// isUsefulRaise reports whether more memory is enough to make a difference to a container that is killed.
func isUsefulRaise(from, to int64) bool { return to-from >= from/32 }

// answerRejectedRaise has the pods of a change replaced through their template if only a new pod can have the raise, and otherwise
// names the rejection.
func (rs *resizer) answerRejectedRaise() *Action {
	action, err := rs.found.rejectedRaise, rs.found.rejectedRaise.Rejection(rs.Rejections)
	if err == nil || !rs.isResizingInPlace() {
		return nil
	}
	if isImpossibleInPlace(err) {
		action = cmp.Or(rs.guard.checkQuiet(), rs.templateChanger.rollOut(err.Error()))
	}
	isRollingOut := action.Outcome == Change && action.Rejection(rs.Rejections) == nil
	pod := rs.findPod(func(pod *replica) bool { return pod.rejection != nil && rs.isShort(pod) })
	if pod == nil || isRollingOut || rs.note.IsRollingOut() {
		return action
	}
	pod.constraint = cutTo(constrain("API server", "%s", describeRejection(pod.rejection)), pods.Memory, pod.Size[pods.Memory], pod.Wanted[pods.Memory])
	pod.Wanted = pod.Size
	return rs.explainer.explainRemainder()
}

// sizeAtOnce returns the part of its change that a pod can get without waiting for the others.
func (rs *resizer) sizeAtOnce(pod *replica) pods.Size {
	size := pod.Wanted
	isDownUnderLimit := pod.IsDown() && pod.Size[pods.CPU].Limit > 0
	if isDownUnderLimit && rs.Recommendation.GetWorkload() != nil && !rs.isOff(pods.CPU) {
		size[pods.CPU] = pod.Size[pods.CPU] // The pod's cgroup would keep its CPU limit, and a nudge repairs only memory.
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

// mayShrinkAtOnce reports whether a pod also gets its decreases now. One that is not ready has nothing to lose by them.
func (rs *resizer) mayShrinkAtOnce(pod *replica) bool {
	if !rs.isResizingInPlace() || pod.IsReady() || rs.Recommendation.GetNeedsRestart() {
		return false
	}
	return rs.guard.checkQuiet() == nil && rs.podSizer.checkScaleDown() == nil
}

// mayRestartAtOnce reports whether a container that runs may be restarted without regard to the other replicas.
func (rs *resizer) mayRestartAtOnce(pod *replica) bool {
	if pod.IsReady() {
		return false
	}
	return rs.guard.checkRestart("") == nil && rs.guard.checkUnprotected("", pod) == nil
}

// shrink resizes the next pod that loses something or restarts, when all others are well.
func (rs *resizer) shrink() *Action {
	remaining := slices.DeleteFunc(slices.Clone(rs.pods), func(pod *replica) bool { return pod.Size == pod.Wanted })
	if len(remaining) == 0 {
		return nil
	}
	pod := slices.MinFunc(remaining, rs.shrinkOrder)
	if obstacle := cmp.Or(rs.podSizer.checkScaleDown(), rs.guard.checkSteady()); obstacle != nil {
		return obstacle
	}
	if rs.note.Goal().NeedsRestart && pod.Wanted[pods.Memory].Request < pod.Size[pods.Memory].Request {
		rollout := rs.templateChanger.rollOut("the recommendation lowers their memory only with a restart")
		if err := rollout.Rejection(rs.Rejections); err != nil { // Such as a conflict with whoever has created the workload.
			rollout = refuse("%s", err)
		}
		return rs.orAtNextRelease(rollout)
	}
	if why := pod.RestartReason(pod.Wanted); why != "" {
		if obstacle := cmp.Or(rs.guard.checkRestart(why), rs.guard.checkRescueOver(why), rs.guard.checkDisruptionBudgets(why, pod)); obstacle != nil {
			return rs.orAtNextRelease(obstacle)
		}
	}
	action := rs.resizePod(pod, pod.Wanted, PollInterval)
	if err := action.Rejection(rs.Rejections); isImpossibleInPlace(err) {
		return rs.templateChanger.rollOut(err.Error())
	}
	return action
}

// orAtNextRelease returns the answer to a restart, unless that refuses a scale-down. Running pods then get only what needs no restart,
// and new pods get the rest.
func (rs *resizer) orAtNextRelease(answer *Action) *Action {
	if !answer.isRefusal() || rs.Agent.Webhook != WebhookRegistered {
		return answer
	}
	var later pods.Size
	var inPlace *Action
	for _, pod := range rs.pods {
		now := pod.Wanted
		for _, r := range pods.Resources {
			needsRestart := pods.RestartsFor(pod.Container, r) || (r == pods.Memory && rs.note.Goal().NeedsRestart)
			if needsRestart && now[r].Request < pod.Size[r].Request {
				later[r], now[r] = now[r], pod.Size[r]
			}
		}
		if pod.RestartReason(now) != "" {
			return answer // A raise takes the restart too.
		}
		if now != pod.Size && inPlace == nil {
			inPlace = rs.resizePod(pod, now, PollInterval)
		}
	}
	later = rs.noteKeeper.admittedPart(later)
	// The note comes first, because the first change in place may start a cool-down.
	remainder := constrain(model.NextRelease, "new pods get %s, as at its next release: %s", later, answer.Reason)
	return cmp.Or(rs.noteKeeper.noteForNextRelease(later), inPlace, remainder)
}

// shrinkLaggingPod is shrink between two changes, for a pod that has started without the noted size.
func (rs *resizer) shrinkLaggingPod() *Action {
	if slices.ContainsFunc(pods.Resources, rs.podSizer.isUnderWay) {
		return nil // Its change has ended with a refusal, or waits for its turn.
	}
	return rs.firstAction(func(pod *replica) *Action {
		if pod.Size == pod.Wanted || rs.guard.checkSteady() != nil {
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

// shrinkOrder puts the leader last. Of the others, a pod that asks not to be disrupted does not hold up the rest.
func (rs *resizer) shrinkOrder(a, b *replica) int {
	place := func(pod *replica) int {
		if pod.protection(rs.now) != "" && pod.RestartReason(pod.Wanted) != "" {
			return 1
		}
		return 0
	}
	return cmp.Or(pods.LeaderLast(a.Replica, b.Replica), cmp.Compare(place(a), place(b)))
}

// resizePod asks for another size of a pod in place. The goal is stored first, except for a pod that was killed: nothing may hold that
// up, and a new agent would derive the same goal. New pods get a raise once the API server has taken it for a running one.
func (rs *resizer) resizePod(pod *replica, size pods.Size, delay time.Duration) *Action {
	var raised pods.Size
	for _, r := range pods.Resources {
		if size[r].Exceeds(pod.Size[r]) {
			raised[r] = size[r]
		}
	}
	var writes []Write
	if !rs.isShort(pod) || raised == (pods.Size{}) {
		writes = rs.setNoteIfChanged(rs.note)
	}
	writes = append(writes, pod.resize(size))
	if raised != (pods.Size{}) {
		after, _ := rs.noteKeeper.nextNote(raised)
		writes = append(writes, rs.setNoteIfChanged(after.RecordResize(pod.Size, size))...)
	}
	writes = append(rs.fitter.probes(pod.Size, size), writes...)
	action := write(ResizedPod, delay, "resized the pod "+pod.Name+" in place", writes...).resizing(pod.Size, size)
	if rs.podSizer.awaitsNote(pod) && size.Has(rs.note.Size()) && !pod.CreationTimestamp.Time.Before(rs.note.Changed()) {
		action.Event, action.Reason = SizedNewPod, "gave the new pod "+pod.Name+" the noted size of "+size.String()
	}
	action.mayBeNudged = rs.fitter.withNudges(pod, pods.Memory, size[pods.Memory]) != size[pods.Memory]
	action.isRescue = rs.isKilledAtItsLimit(pod) && raised[pods.Memory].Request > 0
	action.isLeaving = slices.ContainsFunc(pods.Resources, func(r pods.Resource) bool { return rs.isOff(r) && raised[r].Request > 0 })
	return action
}

// awaitResizes waits until the kubelets have given all pods what they ask for, and the agent's own rollout is over.
func (rs *resizer) awaitResizes() *Action {
	if rs.Workload.RollingOut && rs.isOwnRollout() {
		return rs.templateChanger.rollOut("its template was changed before")
	}
	for _, pod := range rs.pods {
		switch obstacle := pod.Obstacle(); {
		case pod.Unschedulable() != nil:
			return rs.guard.checkScheduled()
		case !pod.IsSeen(): // Any obstacle is that of an earlier resize.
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
			return rs.explainer.explainRemainder()
		default: // It is the resize of another container.
			return wait(BlockedInterval, "the node of the pod %s has no room at the moment: %s", pod.Name, obstacle.Message)
		}
	}
	return nil
}

// replaceOrWithdraw has the pods replaced, since a node cannot resize one. If that is refused, all pods stop asking.
func (rs *resizer) replaceOrWithdraw(pod *replica, why string) *Action {
	action := rs.templateChanger.rollOut(why)
	if err := action.Rejection(rs.Rejections); err != nil {
		action = unreadable(err)
	}
	if action.isRefusal() {
		settled := rs.withdrawer.settleFor(pod, pod.Granted, action.Reason, note.RetrySize).Writes
		others := slices.DeleteFunc(rs.withdrawer.askForGranted(), func(w Write) bool { return w.(ResizePod).Pod == pod.Pod })
		action.Event, action.Writes = TookBackResize, append(settled, others...)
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
		hasOutgrown := b.Node() != "" && b.IsTooSmallFor(pod.Replica, want[b.Resource])
		return hasOutgrown && rs.placement.checkLargestNode(want, rs.set.Nodes()) == nil
	})
	if pod == nil {
		return nil
	}
	if why := rs.placement.whyBound(pod); why != "" {
		pod.constraint = pod.constraint.adding("no larger node helps, as " + why)
		return nil
	}
	action := rs.templateChanger.rollOut("the pod " + pod.Name + " has outgrown its node")
	if action.isRefusal() {
		pod.constraint = pod.constraint.adding(action.Reason)
		return nil
	}
	return action
}

// resizesInitContainers is the feature that a node declares from Kubernetes 1.36 on, if it resizes init containers in place.
const resizesInitContainers = "InPlacePodVerticalScalingInitContainers"

// shrinkFollowers lowers the followers of the next pod to the size of its main container, where its node can do that. Until then the
// pod reserves their requests, so its scale-down has freed nothing. If the API server refuses, they stay until the pod is replaced.
func (rs *resizer) shrinkFollowers() *Action {
	if !rs.isMain() || rs.Workload.IsCustom() { // Only their size in the pod tells which init containers of an operator follow.
		return nil
	}
	return rs.firstAction(func(pod *replica) *Action {
		if !pod.IsReady() || !slices.Contains(rs.ledger().NodeOf(pod.Replica).Status.DeclaredFeatures, resizesInitContainers) {
			return nil
		}
		following := rs.followersIn(pod)
		for _, init := range pod.Spec.InitContainers {
			has := pods.SizeOf(init.Resources)
			gets := has
			for _, r := range pods.Resources {
				if following[init.Name][r] && pod.Size[r].Request < has[r].Request {
					gets[r] = has[r].AtMost(pod.Size[r])
				}
			}
			if gets != has {
				change := fmt.Sprintf("resized the init container %s of the pod %s in place: %s", init.Name, pod.Name, has.DescribeChange(gets))
				return write(ResizedPod, NextStepDelay, change, ResizePod{pod.Pod, init.Name, gets.ApplyTo(init.Resources)})
			}
		}
		return nil
	})
}

// isRescued reports whether all that is left of a rescue is for the kubelets to do. It need not wait for a rollout to end, which may
// take until a person promotes it: new pods get the size from the note.
func (rs *resizer) isRescued() bool {
	switch {
	case !rs.isRescue(), !rs.note.IsStored():
		return false
	case rs.set.CountMissing() > 0, rs.replicas != rs.Workload.Replicas, rs.isOwnRollout():
		return false
	default:
		return rs.findPod(func(pod *replica) bool { return pod.Size != pod.Wanted || pod.constraint != nil }) == nil
	}
}
