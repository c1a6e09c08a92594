package plan

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/tidemark-project/tidemark/internal/kube"
	"github.com/tidemark-project/tidemark/internal/model"
	"github.com/tidemark-project/tidemark/internal/reason"
	tidemarkv1 "github.com/tidemark-project/tidemark/proto/tidemark/v1"
	"github.com/tidemark-project/tidemark/recommender/size"
)

// A pod may have extra CPU: temporary CPU for a surge, or its startup boost. Only the rules of this file and of boost.go see it. All
// others see the recommendation and the pods without it, so they can neither write it down nor restart a pod for it.

const (
	// retryFullNode is how long a node that had no room is not asked for temporary CPU.
	retryFullNode = 2 * time.Minute
	// maxDisplaced is how long extra CPU may keep a replica from starting. It is shorter than maxMissing, so that it goes first.
	maxDisplaced = 10 * time.Second
)

// temporaryCPU is the CPU of a recommendation with its temporary part.
type temporaryCPU struct {
	current, target Amount
	lasting         Amount // what pods return to

	isActive    bool // pods may have temporary CPU, or are to get some
	isWanted    bool // the target has some
	isAlone     bool // the target changes nothing else
	keepInPlace bool // a lasting change of CPU beside it must not replace pods now
	isForBursts bool // the raise answers throttling at low usage or a plan, which no autoscaler sees
}

// hideExtraCPU takes the extra CPU out of the sizes of the pods. The recommendation is the whole one.
func (p *planner) hideExtraCPU(r *tidemarkv1.Recommendation) {
	t := &p.temporary
	t.current, t.target = SizeFromAPI(r.GetCurrent(), r.GetCurrentLimits())[CPU], SizeFromAPI(r.GetTarget(), r.GetTargetLimits())[CPU]
	movesOnlyLimit := model.CPULimitChange(r) != 0 && t.target.Request == t.current.Request
	isStated := r.GetLastingCpu() != nil || movesOnlyLimit
	t.isActive = isStated || p.note != nil && p.note.Temporary
	t.isWanted = t.target != p.target[CPU] || movesOnlyLimit && t.target.exceeds(t.current)
	t.isAlone = isStated && !model.Differs(p.Recommendation.GetCurrent(), p.Recommendation.GetTarget())
	t.keepInPlace = model.IsSurge(r) || model.IsTemporary(r, size.CPU) && HasReason(r, reason.FollowsLoad)
	cause := model.Adjustment(r, size.CPU).GetCause()
	t.isForBursts = (cause == reason.CPUAtLimit || reason.IsPlanned(cause)) && !model.IsSurge(r)

	var declared Amount
	if container := p.templateContainer(); container != nil {
		declared = SizeOf(container.Resources)[CPU]
	}
	switch next := p.nextSize()[CPU]; {
	case r == nil:
		t.lasting = next
	case p.note != nil && next == declared && p.current[CPU].Request < next.Request && next.Request < t.current.atLeast(t.target).Request:
		t.lasting = next // The template was raised during the surge, which has hidden that from the source.
	case p.lowers(CPU) && p.target[CPU].Request <= next.Request && next.Request < p.current[CPU].Request && !p.hasOutdatedPods():
		t.lasting = next // A lasting scale-down has been made, which is hidden likewise.
	case p.target[CPU].Request == p.current[CPU].Request && r.GetTargetLimits() != nil:
		t.lasting = p.target[CPU]
	default:
		t.lasting = p.current[CPU]
	}
	for _, pod := range p.pods {
		lasting := pod.cpu.movedTo(t.lasting)
		isOurs := pod.cpu == pod.cpu.movedTo(t.current) && r != nil || pod.isOwnResize() && pod.cpu != declared
		switch {
		case pod.boost != nil:
			pod.hide(Amount{pod.boost.Request, pod.boost.Limit})
		case t.isActive && isOurs && pod.cpu.exceeds(lasting) && pod.cpu != p.target[CPU]:
			pod.hide(pod.cpu.atMost(lasting))
		}
	}
}

// chooseCPU returns the lasting CPU that a pod should get now, given what it would get without any extra CPU.
func (p *planner) chooseCPU(pod *replica, want Amount) Amount {
	switch {
	case !pod.hasExtra && p.temporary.isWanted: // A scale-down stops at what the surge needs.
		return want.atLeast(pod.cpu.atMost(p.temporary.target))
	case !pod.hasExtra || want.exceeds(pod.cpu):
	case pod.boost == nil: // The change is covered by what the pod has, and only has to be noted.
		pod.hide(want)
	case want != pod.size[CPU]:
		p.remainder = cmp.Or(p.remainder, p.awaitStart(pod))
		return pod.size[CPU]
	}
	return want
}

func (p *planner) awaitStart(pod *replica) *Action {
	return wait(p.pollSince(p.Recommendation.GetEvaluateTime().AsTime()), "the pod %s gets its CPU once it has started", pod.Name)
}

// withExtraCPU returns a planner that sees the pods as they are, to check what fits.
func (p *planner) withExtraCPU() *planner {
	p.constraints()
	actual := &planner{Snapshot: p.Snapshot, now: p.now, note: p.note, seesExtraCPU: true, target: Size{CPU: p.temporary.target}}
	for _, pod := range p.pods {
		actual.pods = append(actual.pods, newReplica(pod.Pod, p.Container))
	}
	return actual
}

// wantedCPU returns the CPU that a pod should have, with the temporary part. Between changes, it only keeps the pod between the
// current size and the target: a new pod catches up, and a raise that has reached only some pods ends when it is withdrawn.
func (p *planner) wantedCPU(pod *replica) Amount {
	t, want := &p.temporary, pod.cpu
	current, target := want.movedTo(t.current), want.movedTo(t.target)
	least, most := target, target
	if p.Mode != Applying {
		least, most = target.atMost(current), target.atLeast(current)
	}
	isNewer := p.Mode != Applying || pod.otherResize.After(p.Recommendation.GetEvaluateTime().AsTime().Add(-time.Second))
	if !t.isActive || pod.otherResize.After(pod.ownResize) && isNewer && want != current {
		return want
	}
	if pod.hasExtra && pod.boost == nil {
		want = want.atMost(most.atLeast(want.movedTo(t.lasting)).atLeast(pod.size[CPU]))
	}
	if t.isWanted {
		want = want.atLeast(least)
	}
	return want
}

// applyTemporaryCPU gives the next pod its temporary CPU, or takes that back. It waits for neither rollouts nor other pods.
func (p *planner) applyTemporaryCPU() *Action {
	var actual *planner
	for i, pod := range p.pods {
		want := p.wantedCPU(pod)
		// The cgroup of a pod that is down would keep its limit.
		if want == pod.cpu || want.exceeds(pod.cpu) && !pod.isRunning() {
			continue
		}
		if actual == nil {
			actual = p.withExtraCPU()
		}
		has := Size{CPU: pod.cpu}
		gets, constraint := actual.fit(has, Size{CPU: want}, func(_ Resource, amount Amount) *Action {
			return p.checkTemporaryCPU(actual, actual.pods[i], amount)
		})
		p.temporaryRemainder = cmp.Or(p.temporaryRemainder, constraint)
		p.revisitAfter(BlockedInterval) // No event says that there is room again.
		if gets == has {
			continue
		}
		change := fmt.Sprintf("resized the pod %s in place: temporary %s", pod.Name, has.describeChange(gets))
		action := write(ResizedPod, NextStepDelay, change, pod.resizeCPU(gets[CPU]))
		if err := action.Rejection(p.Rejections); err != nil {
			p.temporaryRemainder = constrain("API server", "the pod %s cannot be resized in place: %v", pod.Name, err)
			continue
		}
		if note := p.draftLastingNote(pod); want.exceeds(pod.cpu) && !note.Temporary && p.Rejections[SetNote{}.ID()] == nil {
			note.Temporary = true
			action.Writes = slices.Insert(action.Writes, 0, Write(SetNote{note}))
		}
		return action
	}
	return nil
}

// draftLastingNote returns a note that changes nothing for new pods. It keeps its time, which is that of the last lasting change.
func (p *planner) draftLastingNote(pod *replica) *kube.Note {
	had := pod.size
	if pod.hasExtra {
		had[CPU] = had[CPU].movedTo(p.temporary.lasting)
	}
	if p.hasOutdatedPods() {
		had = had.overlaid(p.nextSize())
	}
	note := p.draftNote(had)
	note.Time.Time = cmp.Or(note.Time.Time, p.now)
	return note
}

// checkTemporaryCPU returns what keeps a pod from an amount. The pod is one of actual, which is from withExtraCPU.
func (p *planner) checkTemporaryCPU(actual *planner, pod *replica, amount Amount) *Action {
	raisesRequest, failure, resource := amount.Request > pod.cpu.Request, p.extraFailure(), p.Workload.Resource()
	autoscaler := p.findAutoscaler(CPU, p.temporary.current.Request, amount.Request)
	switch {
	case restartsFor(pod.container, CPU):
		return constrain("resizePolicy", "its container restarts when its cpu is resized, and temporary CPU allows no restart")
	case !amount.exceeds(pod.cpu):
		return p.checkLimitRanges(pod, CPU, amount)
	case failure != nil && failure.IsOn(pod.Spec.NodeName):
		return constrain("node "+pod.Spec.NodeName, "%s", failure.Reason)
	case raisesRequest && resource != nil && resource.Kind.RestartsStuckResizes:
		return constrain(resource.String(), "the operator would restart the pod if its node had no room")
	case raisesRequest && amount.Request > p.temporary.current.Request && autoscaler != nil:
		return constrain("HorizontalPodAutoscaler "+autoscaler.Name, "the HorizontalPodAutoscaler %s can still add replicas", autoscaler.Name)
	case raisesRequest && p.findDisplaced(pod) != nil:
		return constrain("node "+pod.Spec.NodeName, "%s", p.findDisplaced(pod).describeNoRoom())
	}
	newPods := p.countMissing()
	if p.lacksPod() || p.Workload.needsSurge && p.Workload.rollingOut {
		newPods = max(newPods, 1)
	}
	for _, b := range actual.budgetsOf(CPU) {
		if b.node == pod.Spec.NodeName && b.usage(pod, amount) > b.usage(pod, pod.cpu) && b.growth(actual.pods, amount, anyPod) > b.free {
			return b.refuse()
		}
	}
	return cmp.Or(p.checkLimitRanges(pod, CPU, amount), actual.checkQuotas(actual.pods, newPods, CPU, pod.cpu, amount))
}

// awaitTemporaryCPU waits until the kubelets have applied what they were asked for, and then names what has cut that.
func (p *planner) awaitTemporaryCPU() *Action {
	for _, pod := range p.pods {
		if pod.isRunning() && pod.awaitsOwnResize() && pod.grantedCPU() != pod.cpu {
			return wait(p.pollSince(pod.ownResize), "the pod %s is being resized", pod.Name)
		}
	}
	if p.temporaryRemainder != nil {
		p.temporaryRemainder.Delay = BlockedInterval
		return p.temporaryRemainder
	}
	if pod := p.findPod(func(pod *replica) bool {
		return pod.boost != nil && p.temporary.isWanted || p.wantedCPU(pod) != pod.cpu
	}); pod != nil {
		return p.awaitStart(pod)
	}
	return nil
}

// noteLastingCPU gives the note CPU that has become lasting without a resize, and removes its mark when none is temporary.
func (p *planner) noteLastingCPU() *Action {
	t := &p.temporary
	differs := func(pod *replica) bool { return pod.size[CPU] != pod.size[CPU].movedTo(t.lasting) || pod.isResizing() }
	if p.note == nil || p.note.Rollback != nil || p.raises(CPU) || p.lowers(CPU) || t.current != t.target {
		return nil
	}
	note, noted := *p.note, SizeOf(p.note.Size)
	if want := (Size{CPU: noted[CPU].movedTo(t.lasting), Memory: noted[Memory]}); want != noted && len(p.pods) > 0 && p.findPod(differs) == nil {
		if gets, _ := p.fitNote(noted, want); gets != noted {
			note.Size, note.Previous = gets.requirements(), new(note.Size)
			return p.unlessRejected(write(Noted, NextStepDelay, "noted "+gets.String()+" for new pods", p.setNote(&note)))
		}
	}
	if !note.Temporary || t.isWanted || p.findPod(func(pod *replica) bool { return pod.hasExtra || pod.isResizing() }) != nil {
		return nil
	}
	note.Temporary = false
	return p.unlessRejected(write(Noted, NextStepDelay, "none of its pods has temporary CPU any more", SetNote{&note}))
}

// extraFailure returns the recent refusal of a kubelet to add or remove extra CPU, or nil.
func (p *planner) extraFailure() *kube.Failure {
	return p.recent(cmp.Or(p.note, &kube.Note{}).TemporaryFailure)
}

// settleExtraCPU is takeBackResize for a blocked pod that asks for extra CPU, or to lose its boost.
func (p *planner) settleExtraCPU(pod *replica) *Action {
	obstacle, has := pod.obstacle(), pod.grantedCPU()
	why := fmt.Sprintf("the node of the pod %s has refused the resize (%s)", pod.Name, obstacle.Message)
	isBoostStuck := obstacle.Reason == corev1.PodReasonInfeasible && has != pod.cpu &&
		kube.ReadBoost(pod.Annotations, p.Container).IsIn(kube.ResourcesOf(pod.status.Resources))
	if !isBoostStuck && !pod.awaitsExtraCPU() || obstacle.Reason == corev1.PodReasonError {
		return nil
	}
	gets, retryAfter := has, retryFullNode
	switch missing, isFull := pod.shortage(CPU); {
	case !pod.isSeen(): // The condition is about an earlier resize.
		return wait(PollInterval, "the pod %s is being resized", pod.Name)
	case isFull:
		gets = p.withExtraCPU().fitBelow(Size{CPU: has}, Size{CPU: pod.cpu}, CPU, missing)[CPU]
	case pod.size[Memory].exceeds(pod.granted[Memory]) && !p.isShort(pod): // Memory that can wait is in the way.
		return p.settleFor(pod, pod.granted, why, retryNote)
	case isBoostStuck:
		retryAfter = retryLimit
	case obstacle.Reason == corev1.PodReasonInfeasible:
		retryAfter = retryNote
	}
	note, nodes := p.draftLastingNote(pod), []string{pod.Spec.NodeName}
	if earlier := p.extraFailure(); earlier != nil {
		nodes = slices.Compact(slices.Sorted(slices.Values(append(nodes, earlier.Nodes...))))
	}
	note.TemporaryFailure = p.newFailure(Size{CPU: pod.cpu}, why, retryAfter)
	note.TemporaryFailure.Nodes = nodes
	return write(TookBackResize, NextStepDelay, fmt.Sprintf("settled for %s of cpu, as %s", CPU.describe(gets), why), pod.resizeCPU(gets), SetNote{note})
}

// findDisplaced returns a replica that finds no CPU, but may fit beside a pod if there is no extra CPU. It returns nil if there is
// none, or if a node is on its way.
func (p *planner) findDisplaced(beside *replica) *replica {
	return p.findPod(func(pod *replica) bool {
		isFull := func(b *budget) bool { return b.node == beside.Spec.NodeName && b.free < b.usage(pod, pod.size[CPU]) }
		return pod.findsNoRoom() && strings.Contains(pod.unschedulable().Message, "Insufficient cpu") && p.Workload.Kind != DaemonSet &&
			!slices.ContainsFunc(p.budgetsOf(CPU), isFull) && p.since(p.constraints().ScaleUps[pod.UID]) > maxNodeStart
	})
}

// yieldExtraCPU takes extra CPU from the next pod if that keeps a replica from starting. A surge then gets what still fits.
func (p *planner) yieldExtraCPU() *Action {
	return p.firstAction(func(pod *replica) *Action {
		if !pod.hasExtra || restartsFor(pod.container, CPU) {
			return nil
		}
		gets, why := pod.size[CPU], ""
		if displaced := p.findDisplaced(pod); displaced != nil && p.since(displaced.unschedulable().LastTransitionTime.Time) > maxDisplaced {
			why = displaced.describeNoRoom()
			if pod.boost == nil && gets.Limit > gets.Request { // A limit takes no room on a node.
				gets.Limit = pod.cpu.Limit
			}
		} else if p.lacksPod() && p.since(p.history.missingSince) > maxDisplaced {
			if obstacle := p.checkQuotas(nil, 1, CPU, Amount{}, p.nextSize()[CPU]); obstacle != nil && obstacle.budget.usage(pod, gets) < obstacle.budget.usage(pod, pod.cpu) {
				why = obstacle.Reason
				p.history.missingSince = p.now.Add(-maxDisplaced) // The controller gets time to try again, before a lasting size is restored.
			}
		}
		if why == "" || gets == pod.cpu {
			return nil
		}
		return write(Restored, NextStepDelay, fmt.Sprintf("took back the extra CPU of the pod %s, as %s", pod.Name, why), pod.resizeCPU(gets))
	})
}
