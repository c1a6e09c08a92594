package plan

import (
	"cmp"
	"fmt"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/tidemark-project/tidemark/clients/agent/kubernetes/internal/note"
	"github.com/tidemark-project/tidemark/clients/agent/kubernetes/internal/pods"
	"github.com/tidemark-project/tidemark/clients/agent/kubernetes/internal/room"
	"github.com/tidemark-project/tidemark/internal/kube"
	"github.com/tidemark-project/tidemark/internal/model"
	"github.com/tidemark-project/tidemark/internal/reason"
	tidemarkv1 "github.com/tidemark-project/tidemark/proto/tidemark/v1"
	"github.com/tidemark-project/tidemark/recommender/size"
)

// A pod may have extra CPU: temporary CPU for a surge, or its startup boost. Only the rules of this file and of boost.go see it. All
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
	isAlone     bool // the target changes nothing else
	keepInPlace bool // a lasting change of CPU beside it must not replace pods now
	isForBursts bool // the raise answers throttling at low usage or a plan, which no autoscaler sees
}

// hideExtraCPU takes the extra CPU out of the sizes of the pods. The recommendation is the whole one.
func (p *planner) hideExtraCPU(r *tidemarkv1.Recommendation) {
	p.readTemporaryCPU(r)
	t := &p.temporary
	t.lasting = p.findLastingCPU(r)
	for _, pod := range p.pods {
		if pod.Boost != nil {
			pod.SetLastingCPU(pods.Amount{Request: pod.Boost.Request, Limit: pod.Boost.Limit})
			until, _ := kube.BoostKeptUntil(pod.Annotations)
			pod.IsBoostKept = until.After(p.now)
			continue
		}
		if lasting := pod.CPU.MovedTo(t.lasting); p.hasTemporaryCPU(pod, lasting) {
			pod.SetLastingCPU(pod.CPU.AtMost(lasting))
		}
	}
}

func (p *planner) readTemporaryCPU(r *tidemarkv1.Recommendation) {
	t := &p.temporary
	t.current, t.target = pods.SizeFromAPI(r.GetCurrent(), r.GetCurrentLimits())[pods.CPU], pods.SizeFromAPI(r.GetTarget(), r.GetTargetLimits())[pods.CPU]
	movesOnlyLimit := model.CPULimitChange(r) != 0 && t.target.Request == t.current.Request
	raisesOnlyLimit := movesOnlyLimit && t.target.Exceeds(t.current)
	isStated, isNoted := r.GetLastingCpu() != nil || movesOnlyLimit, p.note.HasLentCPU()
	t.isActive = isStated || isNoted
	t.isWanted = t.target != p.target[pods.CPU] || raisesOnlyLimit
	t.isAlone = isStated && !model.Differs(p.Recommendation.GetCurrent(), p.Recommendation.GetTarget())
	followsLoad := model.IsTemporary(r, size.CPU) && HasReason(r, reason.FollowsLoad)
	t.keepInPlace = model.IsSurge(r) || followsLoad
	cause := model.Adjustment(r, size.CPU).GetCause()
	isUnseen := cause == reason.CPUAtLimit || reason.IsPlanned(cause)
	t.isForBursts = isUnseen && !model.IsSurge(r)
}

// declaredCPU returns the CPU in the template. It is empty for a container that is injected.
func (p *planner) declaredCPU() pods.Amount {
	if container := p.set.Declared(); container != nil {
		return pods.SizeOf(container.Resources)[pods.CPU]
	}
	return pods.Amount{}
}

// findLastingCPU returns what the pods return to. Temporary CPU hides lasting changes from the source, so the agent may know better
// than the recommendation.
func (p *planner) findLastingCPU(r *tidemarkv1.Recommendation) pods.Amount {
	t, next, current, target := &p.temporary, p.note.Size()[pods.CPU], p.current[pods.CPU], p.target[pods.CPU]
	if r == nil {
		return next
	}
	isFromTemplate := p.note.IsStored() && next == p.declaredCPU()
	isWithinSurge := current.Request < next.Request && next.Request < t.current.AtLeast(t.target).Request
	if isFromTemplate && isWithinSurge {
		return next // The template was raised during the surge.
	}
	isLowering := p.lowers(pods.CPU) && !p.set.HasOutdatedPods()
	isOnTheWay := target.Request <= next.Request && next.Request < current.Request
	if isLowering && isOnTheWay {
		return next // A lasting scale-down has been made.
	}
	if target.Request == current.Request && r.GetTargetLimits() != nil {
		return target
	}
	return current
}

// hasTemporaryCPU reports whether what a pod has beyond a lasting amount is from a surge.
func (p *planner) hasTemporaryCPU(pod *replica, lasting pods.Amount) bool {
	switch {
	case !p.temporary.isActive, !pod.CPU.Exceeds(lasting):
		return false
	case pod.CPU == p.target[pods.CPU]: // It has got a lasting raise.
		return false
	case p.Recommendation != nil && pod.CPU == pod.CPU.MovedTo(p.temporary.current): // The server says so.
		return true
	default:
		return pod.IsOwnResize() && pod.CPU != p.declaredCPU()
	}
}

// chooseCPU returns the lasting CPU that a pod should get now, given what it would get without any extra CPU.
func (p *planner) chooseCPU(pod *replica, want pods.Amount) pods.Amount {
	switch {
	case !pod.HasExtraCPU && p.temporary.isWanted: // A scale-down stops at what the surge needs.
		return want.AtLeast(pod.CPU.AtMost(p.temporary.target))
	case !pod.HasExtraCPU:
	case want.Exceeds(pod.CPU) && !pod.IsBoostKept:
	case pod.Boost == nil: // The change is covered by what the pod has, and only has to be noted.
		pod.SetLastingCPU(want)
	case want != pod.Size[pods.CPU]:
		p.remainder = cmp.Or(p.remainder, p.awaitStart(pod))
		return pod.Size[pods.CPU]
	}
	return want
}

func (p *planner) awaitStart(pod *replica) *Action {
	if pod.IsBoostKept {
		return constrain("kubelet", "the node of the pod %s does not resize its CPU, so it keeps its startup boost until it is replaced", pod.Name)
	}
	return wait(p.pollSince(p.Recommendation.GetEvaluateTime().AsTime()), "the pod %s gets its CPU once it has started", pod.Name)
}

// withExtraCPU returns a planner that sees the pods as they are, to check what fits.
func (p *planner) withExtraCPU() *planner {
	p.constraints()
	actual := &planner{Snapshot: p.Snapshot, now: p.now, note: p.note, target: pods.Size{pods.CPU: p.temporary.target}, seesExtraCPU: true, isBorrowing: true}
	var replicas []*pods.Replica
	for _, pod := range p.pods {
		whole := pods.NewReplica(pod.Pod, p.Container)
		replicas = append(replicas, whole)
		actual.pods = append(actual.pods, newReplica(whole))
	}
	actual.set = p.set.With(replicas...)
	return actual
}

// wantedCPU returns the CPU that a pod should have, with the temporary part. Between changes, it only keeps the pod between the
// current size and the target: a new pod catches up, and a raise that has reached only some pods ends when it is withdrawn.
func (p *planner) wantedCPU(pod *replica) pods.Amount {
	t, want := &p.temporary, pod.CPU
	current, target := want.MovedTo(t.current), want.MovedTo(t.target)
	least, most := target, target
	if p.Mode != Applying {
		least, most = target.AtMost(current), target.AtLeast(current)
	}
	if !t.isActive {
		return want
	}
	isNewer := p.Mode != Applying || pod.OtherResize.After(p.Recommendation.GetEvaluateTime().AsTime().Add(-time.Second))
	isPersons := pod.OtherResize.After(pod.OwnResize) && want != current
	if isPersons && isNewer {
		return want
	}
	if pod.HasExtraCPU && pod.Boost == nil {
		want = want.AtMost(most.AtLeast(want.MovedTo(t.lasting)).AtLeast(pod.Size[pods.CPU]))
	}
	if t.isWanted {
		want = want.AtLeast(least)
	}
	return want
}

// applyTemporaryCPU gives the next pod its temporary CPU, or takes that back. It waits for neither rollouts nor other pods.
func (p *planner) applyTemporaryCPU() *Action {
	if IsHeld(p.Recommendation) {
		return nil
	}
	var actual *planner
	for i, pod := range p.pods {
		want := p.wantedCPU(pod)
		if want == pod.CPU {
			continue
		}
		if want.Exceeds(pod.CPU) && !pod.IsRunning() {
			continue // The cgroup of a pod that is down would keep its limit.
		}
		if actual == nil {
			actual = p.withExtraCPU()
		}
		has := pods.Size{pods.CPU: pod.CPU}
		gets, constraint := actual.fit(actual.pods[i], has, pods.Size{pods.CPU: want}, func(_ pods.Resource, amount pods.Amount) *Action {
			return p.checkTemporaryCPU(actual, actual.pods[i], amount)
		})
		pod.temporaryConstraint = constraint
		p.revisitAfter(BlockedInterval) // No event says that there is room again.
		if gets == has {
			continue
		}
		change := fmt.Sprintf("resized the pod %s in place: temporary %s", pod.Name, has.DescribeChange(gets))
		action := write(ResizedPod, NextStepDelay, change, pod.resizeCPU(gets[pods.CPU]))
		if err := action.Rejection(p.Rejections); err != nil {
			pod.temporaryConstraint = constrain("API server", "the pod %s cannot be resized in place: %v", pod.Name, err)
			continue
		}
		if want.Exceeds(pod.CPU) {
			action.Writes = append(p.setNoteIfChanged(p.note.RecordLentCPU()), action.Writes...)
		}
		return action
	}
	if p.Mode == Applying {
		p.history.lacksTemporaryCPU = p.findPod(func(pod *replica) bool { return pod.temporaryConstraint != nil && pod.temporaryConstraint.lacksRoom }) != nil
	}
	return nil
}

// checkTemporaryCPU returns what keeps a pod from an amount. The pod is one of actual, which is from withExtraCPU.
func (p *planner) checkTemporaryCPU(actual *planner, pod *replica, amount pods.Amount) *Action {
	if pods.RestartsFor(pod.Container, pods.CPU) {
		return constrain("resizePolicy", "its container restarts when its cpu is resized, and temporary CPU allows no restart")
	}
	if !amount.Exceeds(pod.CPU) {
		return p.checkLimitRanges(pod, pods.CPU, amount)
	}
	if failure := p.note.ExtraCPUFailure(); failure != nil && failure.IsOn(pod.Spec.NodeName) {
		return lackRoom(pod, "%s", failure.Reason)
	}
	if amount.Request > pod.CPU.Request {
		if obstacle := p.checkTemporaryRequest(pod, amount.Request); obstacle != nil {
			return obstacle
		}
	}
	if obstacle := cmp.Or(p.checkLimitRanges(pod, pods.CPU, amount), p.checkCeiling(pod, amount)); obstacle != nil {
		return obstacle
	}
	raise := room.Raise{Resource: pods.CPU, From: pod.CPU, To: amount}
	if node := actual.account().FindFullNodeOf(pod.Replica, raise); node != nil {
		return refuseForBudget(node)
	}
	return actual.checkQuotas(actual.set.Replicas, p.set.CountMissing(), raise)
}

// checkTemporaryRequest returns what keeps a pod from a higher request, while its limit may still rise.
func (p *planner) checkTemporaryRequest(pod *replica, request int64) *Action {
	if p.Workload.RestartsStuckResizes() {
		return constrain(p.Workload.Resource().String(), "the operator would restart the pod if its node had no room")
	}
	current := p.temporary.current.Request
	if autoscaler := p.findAutoscaler(pods.CPU, current, request); autoscaler != nil && request > current {
		return constrain("HorizontalPodAutoscaler "+autoscaler.Name, "the HorizontalPodAutoscaler %s can still add replicas", autoscaler.Name)
	}
	if pod.IsCritical() && !p.constraints().SeesAllPods {
		return lackRoom(pod, "the kubelet would evict other pods to make room for this critical one, and the agent cannot tell what is free")
	}
	return nil
}

// awaitTemporaryCPU waits until the kubelets have applied what they were asked for, and then names what has cut that.
func (p *planner) awaitTemporaryCPU() *Action {
	if !p.temporary.isActive {
		return nil
	}
	for _, pod := range p.pods {
		isResizing := pod.AwaitsOwnResize() && pod.GrantedCPU() != pod.CPU
		if pod.IsRunning() && isResizing {
			return wait(p.pollSince(pod.OwnResize), "the pod %s is being resized", pod.Name)
		}
	}
	if pod := p.findConstrained(func(pod *replica) *Action { return pod.temporaryConstraint }); pod != nil {
		if pod.temporaryConstraint.lacksRoom && p.Shares.IsIdle(pod.Replica) { // That is nothing for a person to look into.
			return wait(RefusedInterval, "it gets no temporary CPU that it would not use, as others need the room of the %s", pod.temporaryConstraint.Constraint)
		}
		remainder := p.explain(pod, pod.temporaryConstraint)
		remainder.Delay = BlockedInterval
		return remainder
	}
	if pod := p.findPod(func(pod *replica) bool {
		awaitsEndOfBoost := pod.Boost != nil && p.temporary.isWanted
		return awaitsEndOfBoost || p.wantedCPU(pod) != pod.CPU
	}); pod != nil {
		return p.awaitStart(pod)
	}
	return nil
}

// keepsBoost reports whether the kubelet of a blocked pod has refused for good to take back its boost.
func (p *planner) keepsBoost(pod *replica) bool {
	if pod.Obstacle().Reason != corev1.PodReasonInfeasible || pod.GrantedCPU() == pod.CPU {
		return false
	}
	return kube.ReadBoost(pod.Annotations, p.Container).IsIn(kube.ResourcesOf(pod.ContainerStatus.Resources))
}

// settleExtraCPU is withdrawResize for a blocked pod that asks for extra CPU, or to lose its boost.
func (p *planner) settleExtraCPU(pod *replica) *Action {
	obstacle, has, keepsBoost := pod.Obstacle(), pod.GrantedCPU(), p.keepsBoost(pod)
	if !keepsBoost && !pod.AwaitsExtraCPU() {
		return nil
	}
	if obstacle.Reason == corev1.PodReasonError {
		return nil
	}
	why := fmt.Sprintf("the node of the pod %s has refused the resize (%s)", pod.Name, obstacle.Message)
	refusal := note.Refusal{Node: pod.Spec.NodeName, Size: pods.Size{pods.CPU: pod.CPU}, Reason: why, RetryAfter: retryFullNode}
	n, gets := p.note, has
	switch {
	case !pod.IsSeen(): // The condition is about an earlier resize.
		return wait(PollInterval, "the pod %s is being resized", pod.Name)
	case room.ShortageOf(pod.Replica).IsOf(pods.CPU):
		gets = p.withExtraCPU().fitKubelet(pod, pods.Size{pods.CPU: has}, pods.Size{pods.CPU: pod.CPU})[pods.CPU]
		if p.constraints().SeesAllPods {
			refusal.RetryAfter = retrySeenNode
		}
	case pod.Size[pods.Memory].Exceeds(pod.Granted[pods.Memory]) && !p.isShort(pod): // Memory that can wait is in the way.
		return p.settleFor(pod, pod.Granted, why, note.RetrySize)
	case keepsBoost:
		refusal.RetryAfter = retryLimit
		n = n.RecordKeptBoost(refusal)
	case obstacle.Reason == corev1.PodReasonInfeasible:
		refusal.RetryAfter = note.RetrySize
	}
	return write(TookBackResize, NextStepDelay, fmt.Sprintf("settled for %s of cpu, as %s", pods.CPU.Describe(gets), why), pod.resizeCPU(gets), p.setNote(n.RecordExtraCPURefusal(refusal)))
}
