package planner

import (
	"cmp"
	"fmt"
	"time"

	"github.com/tidemark-project/tidemark/clients/kubernetes/internal/pods"
	"github.com/tidemark-project/tidemark/clients/kubernetes/internal/room"
)

// A pod may have extra CPU: temporary CPU for a surge, or its startup boost. Only the lender and the booster act on it. All
// others see the recommendation and the pods without it, so they can neither write it down nor restart a pod for it.

const (
	// retryFullNode is how long a node that had no room is not asked again, and retrySeenNode the same for an agent that sees all pods.
	retryFullNode = 2 * time.Minute
	retrySeenNode = 15 * time.Second
)

// temporaryCPU is the CPU of a recommendation with its temporary part.
type temporaryCPU struct {
	current, target pods.Amount
	lasting         pods.Amount // what pods return to

	isActive    bool // pods may have temporary CPU, or are to get some
	isWanted    bool // the target has some
	isAlone     bool // what has been admitted changes nothing else
	keepInPlace bool // a lasting change of CPU beside it must not replace pods now
}

// between returns the nearest amount on the way from the current CPU to the target.
func (t *temporaryCPU) between(amount pods.Amount) pods.Amount {
	return amount.AtLeast(t.current.AtMost(t.target)).AtMost(t.current.AtLeast(t.target))
}

// lender gives temporary CPU to running pods, and takes it back.
type lender struct {
	*facts

	budgets   *budgets
	podSizer  *podSizer
	explainer *explainer
}

// wantedCPU returns the CPU that a pod should have, with the temporary part.
func (l *lender) wantedCPU(pod *replica) pods.Amount {
	t, want := &l.temporary, pod.CPU
	if !t.isActive {
		return want
	}
	isPersons := pod.OtherResize.After(pod.OwnResize) && want != want.MovedTo(t.current)
	if isPersons && (t.current == t.target || l.wasResizedSinceEvaluation(pod)) {
		return want
	}
	lent := want.MovedTo(cmp.Or(l.note.Goal().LentCPU, t.between(want))) // Without a note, a pod keeps what it has got so far.
	if !l.isSized(pods.CPU) {
		lent = want.MovedTo(t.lasting)
	}
	if pod.HasExtraCPU && pod.Boost == nil {
		want = want.AtMost(lent.AtLeast(want.MovedTo(t.lasting)).AtLeast(pod.Size[pods.CPU]))
	}
	if t.isWanted {
		want = want.AtLeast(lent)
	}
	return want
}

// applyTemporaryCPU gives the next pod its temporary CPU, or takes that back. It waits for neither rollouts nor other pods.
func (l *lender) applyTemporaryCPU() *Action {
	if IsHeld(l.Recommendation) && !l.isOff(pods.CPU) {
		return nil
	}
	var actual *planner
	for i, pod := range l.pods {
		want := l.wantedCPU(pod)
		if want == pod.CPU {
			continue
		}
		if want.Exceeds(pod.CPU) && !pod.IsRunning() {
			continue // The cgroup of a pod that is down would keep its limit.
		}
		if failure := l.note.ResizeFailure(); failure != nil && failure.IsOn(pod.Spec.NodeName) && pods.SizeOf(failure.Size)[pods.CPU] == want {
			pod.temporaryConstraint = constrain("earlier failure", "%s", l.note.Describe(failure))
			continue
		}
		if actual == nil {
			actual = newPlanner(l.withExtraCPU())
		}
		has := pods.Size{pods.CPU: pod.CPU}
		gets, constraint := actual.fitter.fit(actual.pods[i], has, pods.Size{pods.CPU: want}, func(_ pods.Resource, amount pods.Amount) *Action {
			return l.checkTemporaryCPU(actual, actual.pods[i], amount)
		})
		pod.temporaryConstraint = constraint
		l.revisitAfter(BlockedInterval) // No event says that there is room again.
		if gets == has {
			continue
		}
		method := "changed the temporary CPU of the pod " + pod.Name + " in place"
		action := write(ResizedPod, NextStepDelay, method, pod.resizeCPU(gets[pods.CPU])).resizing(has, gets)
		if err := action.Rejection(l.Rejections); err != nil {
			pod.temporaryConstraint = constrain("API server", "the pod %s cannot be resized in place: %v", pod.Name, err)
			continue
		}
		action.Writes = append(l.setNoteIfChanged(l.note), action.Writes...)
		return action
	}
	return nil
}

// checkTemporaryCPU returns what keeps a pod from an amount. The pod is one of actual, which is from withExtraCPU.
func (l *lender) checkTemporaryCPU(actual *planner, pod *replica, amount pods.Amount) *Action {
	if pods.RestartsFor(pod.Container, pods.CPU) {
		return constrain("resizePolicy", "its container restarts when its cpu is resized, and temporary CPU allows no restart")
	}
	if obstacle := l.checkAdmitted(pod, pods.CPU, amount); obstacle != nil {
		return obstacle
	}
	if !amount.Exceeds(pod.CPU) {
		return l.budgets.checkLimitRanges(pod, pods.CPU, amount)
	}
	if failure := l.note.ExtraCPUFailure(); failure != nil && failure.IsOn(pod.Spec.NodeName) {
		return lackRoom(pod, "%s", failure.Reason)
	}
	if pod.IsDeferred() && pod.Size[pods.Memory].Exceeds(pod.Granted[pods.Memory]) && l.isShort(pod) {
		return lackRoom(pod, "its kubelet makes no other resize while the pod %s waits for memory", pod.Name)
	}
	if amount.Request > pod.CPU.Request {
		if obstacle := l.checkTemporaryRequest(pod, amount.Request); obstacle != nil {
			return obstacle
		}
	}
	if obstacle := cmp.Or(l.budgets.checkLimitRanges(pod, pods.CPU, amount), l.checkRest(pod, amount)); obstacle != nil {
		return obstacle
	}
	raise := room.Raise{Resource: pods.CPU, From: pod.CPU, To: amount}
	if node := actual.account().FindFullNodeOf(pod.Replica, raise); node != nil {
		return refuseForBudget(node)
	}
	return actual.budgets.checkQuotas(actual.set.Replicas, l.set.CountMissing(), raise)
}

// checkTemporaryRequest returns what keeps a pod from a higher request, while its limit may still rise.
func (l *lender) checkTemporaryRequest(pod *replica, request int64) *Action {
	if l.Workload.RestartsStuckResizes() {
		return constrain(l.Workload.Resource().String(), "the operator would restart the pod if its node had no room")
	}
	current := l.temporary.current.Request
	if autoscaler := l.findAutoscaler(pods.CPU, current, request); autoscaler != nil && request > current {
		return constrain("HorizontalPodAutoscaler "+autoscaler.Name, "the HorizontalPodAutoscaler %s can still add replicas", autoscaler.Name)
	}
	return l.budgets.checkCertainRoom(pod)
}

// awaitTemporaryCPU waits until the kubelets have applied what they were asked for, and then names what has cut that.
func (l *lender) awaitTemporaryCPU() *Action {
	if !l.temporary.isActive {
		return nil
	}
	for _, pod := range l.pods {
		isResizing := pod.AwaitsOwnResize() && pod.GrantedCPU() != pod.CPU
		if pod.IsRunning() && isResizing {
			return wait(l.pollSince(pod.OwnResize), "the pod %s is being resized", pod.Name)
		}
	}
	if pod := l.explainer.findConstrained(func(pod *replica) *Action { return pod.temporaryConstraint }); pod != nil {
		remainder := l.explainer.explain(pod, pod.temporaryConstraint)
		remainder.Delay = BlockedInterval
		return remainder
	}
	if pod := l.findPod(func(pod *replica) bool {
		awaitsEndOfBoost := pod.Boost != nil && l.temporary.isWanted
		return awaitsEndOfBoost || l.wantedCPU(pod) != pod.CPU
	}); pod != nil {
		return l.podSizer.awaitStart(pod)
	}
	return nil
}

// reclaimLentCPU takes back the loan of the next pod whose node or quota rests.
func (l *lender) reclaimLentCPU() *Action {
	return l.firstAction(func(pod *replica) *Action {
		obstacle := l.checkRest(pod, pod.CPU)
		if obstacle == nil || !pod.canReturnCPU() {
			return nil
		}
		keeps := pod.LastingCPU()
		if limitAlone := (pods.Amount{Request: keeps.Request, Limit: pod.CPU.Limit}); l.mayKeep(pod, limitAlone) {
			keeps = limitAlone
		}
		if keeps = l.admittedCPU(pod, keeps); keeps == pod.CPU {
			return nil
		}
		change := pods.Size{pods.CPU: pod.CPU}.DescribeChange(pods.Size{pods.CPU: keeps})
		return write(GaveWay, NextStepDelay, fmt.Sprintf("took back lent CPU of the pod %s, as %s: %s", pod.Name, obstacle.Reason, change), pod.resizeCPU(keeps))
	})
}

// mayKeep reports whether a pod that returns its loan can keep a higher limit, which takes no room on a node.
func (l *lender) mayKeep(pod *replica, limitAlone pods.Amount) bool {
	if pod.Boost != nil {
		return false // Any resize ends a boost, so what was left of it would stay for good.
	}
	if pod.IsGuaranteed() {
		return false // Its QoS class would change.
	}
	return l.checkRest(pod, limitAlone) == nil && l.budgets.checkLimitRanges(pod, pods.CPU, limitAlone) == nil
}

// checkRest keeps a pod from a loan where another pod needs the room, or has just needed it.
func (l *lender) checkRest(pod *replica, amount pods.Amount) *Action {
	place, isResting := l.Rests.Forbid(room.LoanOf(pod.Replica, amount))
	if !isResting {
		return nil
	}
	action := constrain(place.Name(), "another pod has just needed the room of the %s", place.Name())
	action.lacksRoom, action.fullNode = true, place.Node
	return action
}
