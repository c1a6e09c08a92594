package plan

import (
	"cmp"
	"slices"
	"time"

	"github.com/tidemark-project/tidemark/internal/kube"
	"github.com/tidemark-project/tidemark/internal/model"
	"github.com/tidemark-project/tidemark/internal/reason"
	tidemarkv1 "github.com/tidemark-project/tidemark/proto/tidemark/v1"
)

// chooseTarget decides which part of the recommendation is applied, by which route, and what each pod should get.
func (p *planner) chooseTarget() {
	p.keepAutoscaled()
	if p.Workload.Operated != nil && !p.Workload.IsAsleep() {
		p.chooseRoute()
	}
	for _, pod := range p.pods {
		pod.wanted = pod.size.resized(p.targetOf(pod))
	}
}

// IsHeld reports whether the server holds back all changes of a service.
func IsHeld(r *tidemarkv1.Recommendation) bool {
	return slices.ContainsFunc(r.GetReasons(), func(why *tidemarkv1.Reason) bool { return reason.IsHold(why.GetCode()) })
}

// HasReason reports whether a recommendation has a reason with one of some codes.
func HasReason(r *tidemarkv1.Recommendation, codes ...string) bool {
	return slices.ContainsFunc(r.GetReasons(), func(why *tidemarkv1.Reason) bool { return slices.Contains(codes, why.GetCode()) })
}

func (p *planner) isRescue() bool { return model.IsRescue(p.Recommendation) }

// followsLoad reports whether the recommendation changes only the CPU, to follow the load. Such changes come so often that one may
// replace another halfway.
func (p *planner) followsLoad() bool {
	r := p.Recommendation
	return r.GetTarget().GetMemoryBytes() == r.GetCurrent().GetMemoryBytes() && HasReason(r, reason.FollowsLoad)
}

func (p *planner) raises(r Resource) bool { return p.target[r].Request > p.current[r].Request }

func (p *planner) lowers(r Resource) bool {
	return p.target[r].Request > 0 && p.target[r].Request < p.current[r].Request
}

// roundCPU allows for sources that read requests as floating-point numbers, and turn 8050m into 8051m.
func (p *planner) roundCPU() {
	reported, target := p.current[CPU].Request, &p.target[CPU].Request
	if reported <= 1 || *target == reported-1 || p.findPod(func(pod *replica) bool { return pod.size[CPU].Request == reported-1 }) == nil {
		return
	}
	p.current[CPU].Request--
	if *target == reported {
		*target--
	}
}

// checkVerticalAutoscaler refuses if a VerticalPodAutoscaler resizes the pods. It would replace them whenever the agent has resized
// them.
func (p *planner) checkVerticalAutoscaler() *Action {
	switch vertical := p.constraints().Vertical; {
	case vertical == nil:
		return nil
	case vertical.Follows:
		return delegate("its size is left to `tidemark agent vpa` and the VerticalPodAutoscaler %s", vertical.Name)
	default:
		return refuse("the VerticalPodAutoscaler %s also resizes its pods: set its updateMode to Off", vertical.Name)
	}
}

// keepAutoscaled removes CPU from the target if a HorizontalPodAutoscaler scales by its utilization, and memory if it would
// shrink. Otherwise the autoscaler would respond to smaller pods with more replicas, which then need even less, and so on.
func (p *planner) keepAutoscaled() {
	autoscalers := p.constraints().Horizontal
	for _, r := range resources {
		i := slices.IndexFunc(autoscalers, func(a kube.Autoscaler) bool { return a.ScalesBy(r.name(), p.Container) })
		if i < 0 || r == Memory && !p.lowers(r) {
			continue
		}
		var kept Size
		kept[r], p.target[r] = p.target[r], Amount{}
		if p.findPod(func(pod *replica) bool { return !pod.size.Has(kept) }) != nil || p.Workload.IsAsleep() && !p.nextSize().Has(kept) {
			p.remainder = cmp.Or(p.remainder, refuse("the HorizontalPodAutoscaler %s scales by the utilization of %s, which is therefore not changed: "+
				"use averageValue instead of averageUtilization", autoscalers[i].Name, r))
		}
	}
}

// targetOf returns the target without the resources that a pod keeps.
func (p *planner) targetOf(pod *replica) Size {
	if evaluated := p.Recommendation.GetEvaluateTime(); evaluated != nil && pod.otherResize.After(evaluated.AsTime().Add(-time.Second)) && !p.hasEvaluatedSize(pod) {
		return Size{} // A person's resize is newer than the recommendation.
	}
	target := p.target
	for _, r := range resources {
		isPersons := target[r].Request == p.current[r].Request && !pod.otherResize.IsZero()
		hasMore := p.IsReported && !p.lowers(r) && pod.size[r].Request > target[r].Request // Only a scale-down takes anything away.
		if isPersons || hasMore {
			target[r] = Amount{}
		}
	}
	return target
}

// hasEvaluatedSize reports whether each request of a pod is the recommendation's current one, or already its target.
func (p *planner) hasEvaluatedSize(pod *replica) bool {
	if p.awaitsNote(pod) && SizeOf(p.note.Size).Has(p.current) {
		return true
	}
	if pod.size.Has(p.current) {
		hasLimits := pod.size[CPU].Limit == p.current[CPU].Limit && pod.size[Memory].Limit == p.current[Memory].Limit
		return p.Recommendation.GetCurrentLimits() == nil || hasLimits || pod.isOwnResize()
	}
	matches := func(r Resource) bool {
		has := pod.size[r].Request
		isOnTheWay := has < p.current[r].Request && pod.isOwnResize() // to an earlier target
		return has == p.current[r].Request || has == p.target[r].Request || isOnTheWay
	}
	hasOwnCPU := pod.isOwnResize() || p.note != nil && SizeOf(p.note.Size)[CPU].Request == pod.size[CPU].Request
	return (matches(CPU) || p.followsLoad() && hasOwnCPU) && matches(Memory)
}

// checkEvaluated waits while a pod has changed since the recommendation was computed.
func (p *planner) checkEvaluated() *Action {
	if pod := p.findPod(func(pod *replica) bool { return !p.hasEvaluatedSize(pod) }); pod != nil {
		return wait(BlockedInterval, "it is not scaled down, as the pod %s (%s) does not have the requests and limits that were evaluated", pod.Name, pod.size)
	}
	return nil
}

// checkScaleDown stops a target that takes something away, and was computed for another size or has failed recently.
func (p *planner) checkScaleDown() *Action {
	shrinking := p.findPod(func(pod *replica) bool { return pod.size.isAbove(p.targetOf(pod)) })
	switch {
	case shrinking == nil:
		return nil
	case p.IsReported:
		return cmp.Or(p.checkEvaluated(), p.checkNotFailed(shrinking.size.resized(p.target)))
	default:
		return p.checkNotFailed(shrinking.size.resized(p.target))
	}
}
