package planner

import (
	"cmp"
	"fmt"
	"time"

	"github.com/tidemark-project/tidemark/clients/kubernetes/internal/pods"
	"github.com/tidemark-project/tidemark/clients/kubernetes/internal/room"
)

// Beyond its ordinary size, which is called lasting here, a pod may have extra CPU for a while: temporary CPU during a surge of load, or a
// boost while it starts (boost.go). Both are loans, which the agent takes back when another pod needs the room.
//
// For example, a pod with 1 core gets 3 during a surge. pod.CPU, the whole amount in its spec, is then 3 cores, while pod.Size still has 1.
// Other parts of the planner see only the lasting CPU, so they can neither store the loan as the service's size nor restart a pod for it.
//
// Temporary CPU goes through these steps:
//  1. wantedCPU computes the whole CPU that a pod should have: 3 cores during the surge, and 1 afterwards.
//  2. applyTemporaryCPU resizes one pod at a time to as much of that as checkTemporaryCPU allows. If the pod gets less, its
//     temporaryConstraint says why.
//  3. awaitTemporaryCPU waits for the kubelets, and then reports that constraint.
//
// Independently of these steps, reclaimLentCPU ends a loan early if another pod needs the room.

const (
	// retryFullNode is how long the agent waits before it asks a node again that had no room. retrySeenNode is the shorter wait of an agent
	// that sees all pods, and so knows what is free.
	retryFullNode = 2 * time.Minute
	retrySeenNode = 15 * time.Second
)

// temporaryCPU is the CPU of a recommendation with its temporary part.
type temporaryCPU struct {
	current, target pods.Amount // what the server has seen, and what it asks for
	lasting         pods.Amount // what pods return to

	isActive     bool // pods may have temporary CPU, or are to get some
	isWanted     bool // the target includes temporary CPU
	isOnlyChange bool // the change that is being applied is only about temporary CPU
	keepInPlace  bool // a lasting change of CPU that comes with it must not replace pods now
}

// clampToChange limits an amount to the range between the current CPU and the target.
func (t *temporaryCPU) clampToChange(amount pods.Amount) pods.Amount {
	return amount.AtLeast(t.current.AtMost(t.target)).AtMost(t.current.AtLeast(t.target))
}

// lender gives temporary CPU to running pods, and takes it back.
type lender struct {
	*facts

	roomChecker *roomChecker
	podSizer    *podSizer
	explainer   *explainer
}

// wantedCPU returns the CPU that a pod should have, with the temporary part.
func (l *lender) wantedCPU(pod *replica) pods.Amount {
	t, want := &l.temporary, pod.CPU
	if !t.isActive {
		return want
	}
	// Leave the CPU that a person has set, if the server asks for no change or did not know of that resize yet.
	isSetByPerson := pod.OtherResizeTime.After(pod.AgentResizeTime) && want != want.MovedTo(t.current)
	if isSetByPerson && (t.current == t.target || l.wasResizedSinceEvaluation(pod)) {
		return want
	}
	// lent is the whole CPU that pods should have by now, the lasting part included. The note, the agent's annotation on the workload,
	// stores it. If the note has none, the pod keeps its CPU, as far as that lies between the server's current amount and its target.
	// want.MovedTo(x) is the amount x, adapted so that the pod neither gains nor loses a limit.
	lent := want.MovedTo(cmp.Or(l.note.Goal().LentCPU, t.clampToChange(want)))
	if !l.isSized(pods.CPU) { // The policy allows no raises, so nothing is lent.
		lent = want.MovedTo(t.lasting)
	}
	// Take back temporary CPU beyond what is lent by now, but never go below the lasting CPU.
	if pod.HasExtraCPU && pod.Boost == nil {
		want = want.AtMost(lent.AtLeast(want.MovedTo(t.lasting)).AtLeast(pod.Size[pods.CPU]))
	}
	if t.isWanted {
		want = want.AtLeast(lent)
	}
	return want
}

// applyTemporaryCPU gives the next pod its temporary CPU, or takes it back. It waits neither for rollouts nor for other pods.
func (l *lender) applyTemporaryCPU() *Action {
	// While the server holds back all changes, CPU changes only if its sizing has been turned off.
	if IsHeld(l.Recommendation) && !l.isOff(pods.CPU) {
		return nil
	}
	// actual is a second planner that sees the pods with their extra CPU, which is needed to check what fits.
	var actual *planner
	for i, pod := range l.pods {
		want := l.wantedCPU(pod)
		if want == pod.CPU {
			continue
		}
		if want.Exceeds(pod.CPU) && !pod.IsRunning() {
			continue // A resize while the container is down would not reach the pod's cgroup.
		}
		// Do not ask again for an amount that this node has recently refused.
		if failure := l.note.ResizeFailure(); failure != nil && failure.IsOn(pod.Spec.NodeName) && pods.SizeOf(failure.Size)[pods.CPU] == want {
			pod.temporaryConstraint = refuseForConstraint("earlier failure", "%s", l.note.Describe(failure))
			continue
		}
		if actual == nil {
			actual = newPlanner(l.withExtraCPU())
		}
		current := pods.Size{pods.CPU: pod.CPU}
		fitting, constraint := actual.fitter.fit(actual.pods[i], current, pods.Size{pods.CPU: want}, func(_ pods.Resource, amount pods.Amount) *Action {
			return l.checkTemporaryCPU(actual, actual.pods[i], amount)
		})
		pod.temporaryConstraint = constraint
		l.revisitAfter(BlockedInterval) // No event says that there is room again.
		if fitting == current {
			continue
		}
		method := "changed the temporary CPU of the pod " + pod.Name + " in place"
		action := write(ResizedPod, NextStepDelay, method, pod.resizeCPU(fitting[pods.CPU])).withResize(current, fitting)
		if err := action.Rejection(l.Rejections); err != nil {
			pod.temporaryConstraint = refuseForConstraint("API server", "the pod %s cannot be resized in place: %v", pod.Name, err)
			continue
		}
		action.Writes = append(l.setNoteIfChanged(l.note), action.Writes...)
		return action
	}
	return nil
}

// checkTemporaryCPU returns the obstacle that keeps a pod from an amount of CPU, or nil. The planner actual sees the pods with their extra
// CPU (see withExtraCPU), and the pod must be one of its pods.
func (l *lender) checkTemporaryCPU(actual *planner, pod *replica, amount pods.Amount) *Action {
	if pods.RestartsFor(pod.Container, pods.CPU) {
		return refuseForConstraint("resizePolicy", "its container restarts when its cpu is resized, and temporary CPU allows no restart")
	}
	if obstacle := l.checkAdmitted(pod, pods.CPU, amount); obstacle != nil {
		return obstacle
	}
	if !amount.Exceeds(pod.CPU) {
		return l.roomChecker.checkLimitRanges(pod, pods.CPU, amount)
	}
	if failure := l.note.ExtraCPUFailure(); failure != nil && failure.IsOn(pod.Spec.NodeName) {
		return refuseForFullNode(pod, "%s", failure.Reason)
	}
	if pod.IsDeferred() && pod.Size[pods.Memory].Exceeds(pod.Granted[pods.Memory]) && l.isShortOfMemory(pod) {
		return refuseForFullNode(pod, "its kubelet makes no other resize while the pod %s waits for memory", pod.Name)
	}
	if amount.Request > pod.CPU.Request {
		if obstacle := l.checkTemporaryRequest(pod, amount.Request); obstacle != nil {
			return obstacle
		}
	}
	if obstacle := cmp.Or(l.roomChecker.checkLimitRanges(pod, pods.CPU, amount), l.checkLoanPause(pod, amount)); obstacle != nil {
		return obstacle
	}
	raise := room.Raise{Resource: pods.CPU, From: pod.CPU, To: amount}
	if node := actual.account().FindFullNodeOf(pod.Replica, raise); node != nil {
		return refuseForBudget(node)
	}
	return actual.roomChecker.checkQuotas(actual.set.Replicas, l.set.CountMissing(), raise)
}

// checkTemporaryRequest returns the obstacle that keeps a pod from a higher CPU request, or nil. The pod's limit may rise in spite of it.
func (l *lender) checkTemporaryRequest(pod *replica, request int64) *Action {
	if l.Workload.RestartsStuckResizes() {
		return refuseForConstraint(l.Workload.Resource().String(), "the operator would restart the pod if its node had no room")
	}
	current := l.temporary.current.Request
	if autoscaler := l.findAutoscaler(pods.CPU, current, request); autoscaler != nil && request > current {
		return refuseForConstraint("HorizontalPodAutoscaler "+autoscaler.Name, "the HorizontalPodAutoscaler %s can still add replicas", autoscaler.Name)
	}
	return l.roomChecker.checkCertainRoom(pod)
}

// awaitTemporaryCPU waits until the kubelets have applied the temporary CPU. It then reports the constraint, if a pod has got less than it
// should.
func (l *lender) awaitTemporaryCPU() *Action {
	if !l.temporary.isActive {
		return nil
	}
	for _, pod := range l.pods {
		isResizing := pod.AwaitsAgentResize() && pod.GrantedCPU() != pod.CPU
		if pod.IsRunning() && isResizing {
			return wait(l.pollSince(pod.AgentResizeTime), "the pod %s is being resized", pod.Name)
		}
	}
	if pod := l.explainer.findConstrained(func(pod *replica) *Action { return pod.temporaryConstraint }); pod != nil {
		unapplied := l.explainer.explain(pod, pod.temporaryConstraint)
		unapplied.Delay = BlockedInterval
		return unapplied
	}
	if pod := l.findPod(func(pod *replica) bool {
		awaitsEndOfBoost := pod.Boost != nil && l.temporary.isWanted
		return awaitsEndOfBoost || l.wantedCPU(pod) != pod.CPU
	}); pod != nil {
		return l.podSizer.awaitStart(pod)
	}
	return nil
}

// reclaimLentCPU takes back the extra CPU of the next pod on whose node or under whose quota lending is paused, because another pod needs
// the room.
func (l *lender) reclaimLentCPU() *Action {
	return l.firstAction(func(pod *replica) *Action {
		obstacle := l.checkLoanPause(pod, pod.CPU)
		if obstacle == nil || !pod.canReturnCPU() {
			return nil
		}
		keeps := pod.LastingCPU()
		// If possible, take back only the request, and let the pod keep its higher limit.
		if limitAlone := (pods.Amount{Request: keeps.Request, Limit: pod.CPU.Limit}); l.mayKeep(pod, limitAlone) {
			keeps = limitAlone
		}
		// An admission policy may allow only a part of the change, or none.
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
	return l.checkLoanPause(pod, limitAlone) == nil && l.roomChecker.checkLimitRanges(pod, pods.CPU, limitAlone) == nil
}

// checkLoanPause refuses an amount of CPU that includes a loan, if lending is paused on the pod's node or under its quota. That is so while
// another pod needs the room, and for a while afterwards.
func (l *lender) checkLoanPause(pod *replica, amount pods.Amount) *Action {
	place, isPaused := l.LoanPauses.FindPausedPlace(room.LoanOf(pod.Replica, amount))
	if !isPaused {
		return nil
	}
	action := refuseForConstraint(place.Name(), "another pod has just needed the room of the %s", place.Name())
	action.lacksRoom, action.fullNode = true, place.Node
	return action
}
