package plan

import (
	"cmp"
	"slices"
	"time"

	"github.com/tidemark-project/tidemark/clients/agent/kubernetes/internal/pods"
	"github.com/tidemark-project/tidemark/internal/kube"
	"github.com/tidemark-project/tidemark/internal/model"
	"github.com/tidemark-project/tidemark/internal/reason"
	tidemarkv1 "github.com/tidemark-project/tidemark/proto/tidemark/v1"
	"github.com/tidemark-project/tidemark/recommender/size"
)

// chooseTarget decides which part of the recommendation is applied, and by which route.
func (p *planner) chooseTarget() {
	p.keepAutoscaled()
	if p.Workload.Operated != nil && !p.Workload.IsAsleep() {
		p.chooseRoute()
	}
	p.chooseReplicas()
}

// resized is Size.Resized, and also completes a limit that was cut when its request rose.
func (p *planner) resized(has, target pods.Size) pods.Size {
	gets := has.Resized(target)
	for _, r := range pods.Resources {
		hasRequest := p.raises(r) && gets[r].Request == target[r].Request
		if hasRequest && gets[r].Limit > gets[r].Request {
			gets[r].Limit = max(gets[r].Limit, target[r].Limit)
		}
	}
	return gets
}

// IsHeld reports whether the server holds back all changes of a service.
func IsHeld(r *tidemarkv1.Recommendation) bool {
	return slices.ContainsFunc(r.GetReasons(), func(why *tidemarkv1.Reason) bool { return reason.IsHold(why.GetCode()) })
}

// HasReason reports whether a recommendation has a reason with one of some codes.
func HasReason(r *tidemarkv1.Recommendation, codes ...string) bool {
	return slices.ContainsFunc(r.GetReasons(), func(why *tidemarkv1.Reason) bool { return slices.Contains(codes, why.GetCode()) })
}

const (
	// rescueDelay is how long a rescue restarts no healthy pod. Meanwhile the pod that was killed recovers.
	rescueDelay = 10 * time.Minute
	// shortTime is how long after an OOM kill a pod gets memory before the others.
	shortTime = time.Hour
)

func (p *planner) isRescue() bool { return model.IsRescue(p.Recommendation) }

// isRescued reports whether all that is left of a rescue is for the kubelets to do. It need not wait for a rollout to end, which may
// take until a person promotes it: new pods get the size from the note.
func (p *planner) isRescued() bool {
	switch {
	case !p.isRescue(), !p.note.IsStored():
		return false
	case p.set.CountMissing() > 0, p.replicas != p.Workload.Replicas, p.isOwnRollout():
		return false
	default:
		return p.findPod(func(pod *replica) bool { return pod.Size != pod.Wanted || pod.constraint != nil }) == nil
	}
}

// isRecovering reports whether an ordinary change comes right after the raise for an OOM kill. The age of the note counts too, or a
// workload that keeps being killed could never be given a larger size by a restart.
func (p *planner) isRecovering() bool {
	if p.isRescue() || !p.note.IsStored() || p.since(p.note.Changed()) >= rescueDelay {
		return false
	}
	return p.findPod(func(pod *replica) bool { return p.since(pod.KillTime()) < rescueDelay }) != nil
}

// checkRescueOver waits while restarting healthy pods would be part of a rescue, or come right after one.
func (p *planner) checkRescueOver(why string) *Action {
	isNewRescue := p.isRescue() && p.since(p.Recommendation.GetEvaluateTime().AsTime()) < rescueDelay
	if !isNewRescue && !p.isRecovering() {
		return nil
	}
	if p.set.CountReady() == 0 {
		return nil // No pod is healthy.
	}
	return wait(BlockedInterval, "%s, and a rescue restarts no healthy pod: that follows after %s", why, rescueDelay)
}

func (p *planner) isShort(pod *replica) bool { return isShort(pod.Replica, p.now) }

// isShort reports whether a pod is down after an OOM kill, or has had one recently.
func isShort(pod *pods.Replica, now time.Time) bool {
	if pod.KillTime().IsZero() {
		return false
	}
	return pod.IsDown() || now.Sub(pod.KillTime()) < shortTime
}

// followsLoad reports whether the recommendation changes only the CPU, to follow the load. Such changes come so often that one may
// replace another halfway.
func (p *planner) followsLoad() bool {
	r := p.Recommendation
	if r.GetTarget().GetMemoryBytes() != r.GetCurrent().GetMemoryBytes() {
		return false
	}
	return model.IsTemporary(r, size.CPU) || p.temporary.keepInPlace
}

func (p *planner) raises(r pods.Resource) bool { return p.target[r].Request > p.current[r].Request }

func (p *planner) lowers(r pods.Resource) bool {
	return p.target[r].Request > 0 && p.target[r].Request < p.current[r].Request
}

// roundCPU allows for sources that read requests as floating-point numbers, and turn 8050m into 8051m.
func (p *planner) roundCPU() {
	reported, target := p.current[pods.CPU].Request, &p.target[pods.CPU].Request
	if reported <= 1 || *target == reported-1 {
		return
	}
	if p.findPod(func(pod *replica) bool { return pod.Size[pods.CPU].Request == reported-1 }) == nil {
		return
	}
	p.current[pods.CPU].Request--
	if *target == reported {
		*target--
	}
}

// checkVerticalAutoscaler refuses if a VerticalPodAutoscaler resizes the pods. It would replace them whenever the agent has resized
// them.
func (p *planner) checkVerticalAutoscaler() *Action {
	if p.Mode != Applying {
		return nil
	}
	switch vertical := p.constraints().Vertical; {
	case vertical == nil:
		return nil
	case vertical.Follows:
		return delegate("its size is left to `tidemark agent vpa` and the VerticalPodAutoscaler %s", vertical.Name)
	default:
		return refuse("the VerticalPodAutoscaler %s also resizes its pods: set its updateMode to Off", vertical.Name)
	}
}

// findAutoscaler returns a HorizontalPodAutoscaler that forbids a change of a request, or nil. One that scales by its utilization
// would respond to smaller pods with more replicas, which then need even less, and so on. So the request falls only at the minimum
// of replicas, and CPU rises only at the maximum, or to undo the harm of such a fall.
func (p *planner) findAutoscaler(r pods.Resource, from, to int64) *kube.Autoscaler {
	if to > from && model.IsUrgent(p.Recommendation, size.CPU) {
		return nil
	}
	for _, a := range p.constraints().Horizontal {
		isUnseen := to < from || p.temporary.isForBursts
		switch {
		case !a.ScalesBy(r.Name(), p.Container):
		case isUnseen && p.Workload.Replicas <= a.MinReplicas:
		case to > from && p.Workload.Replicas >= a.MaxReplicas:
		default:
			return &a
		}
	}
	return nil
}

// keepAutoscaled removes from the target what an autoscaler forbids. Memory may always rise.
func (p *planner) keepAutoscaled() {
	for _, r := range pods.Resources {
		autoscaler := p.findAutoscaler(r, p.current[r].Request, p.target[r].Request)
		if autoscaler == nil {
			continue
		}
		if r == pods.Memory && !p.lowers(r) {
			continue
		}
		var kept pods.Size
		kept[r], p.target[r] = p.target[r], pods.Amount{}
		nextPodDiffers := p.Workload.IsAsleep() && !p.nextSize().Has(kept)
		if nextPodDiffers || p.findPod(func(pod *replica) bool { return !pod.Size.Has(kept) }) != nil {
			p.remainder = cmp.Or(p.remainder, refuse("the HorizontalPodAutoscaler %s scales by the utilization of %s, which is therefore not changed: "+
				"use averageValue instead of averageUtilization", autoscaler.Name, r))
		}
	}
}

// targetOf returns the target without the resources that a pod keeps.
func (p *planner) targetOf(pod *replica) pods.Size {
	evaluated := p.Recommendation.GetEvaluateTime()
	isNewer := evaluated != nil && pod.OtherResize.After(evaluated.AsTime().Add(-time.Second))
	if isNewer && !p.hasEvaluatedSize(pod) {
		return pods.Size{} // A person's resize is newer than the recommendation.
	}
	target := p.target
	for _, r := range pods.Resources {
		// A change of one resource says nothing about the other, which a person or a new template may have set.
		isPersons := target[r].Request == p.current[r].Request && (!pod.OtherResize.IsZero() || p.note.IsEdited(r))
		mayKeepMore := p.IsReported && !p.lowers(r) // Only a scale-down takes anything away.
		keepsMore := mayKeepMore && pod.Size[r].Request > target[r].Request
		if isPersons || keepsMore {
			target[r] = pods.Amount{}
		}
	}
	return target
}

// hasEvaluatedSize reports whether each request of a pod is the recommendation's current one, or already its target.
func (p *planner) hasEvaluatedSize(pod *replica) bool {
	if p.awaitsNote(pod) && p.note.Size().Has(p.current) {
		return true
	}
	if pod.Size.Has(p.current) {
		hasLimits := pod.Size[pods.CPU].Limit == p.current[pods.CPU].Limit && pod.Size[pods.Memory].Limit == p.current[pods.Memory].Limit
		if p.Recommendation.GetCurrentLimits() == nil {
			return true
		}
		return hasLimits || pod.IsOwnResize()
	}
	matches := func(r pods.Resource) bool {
		has := pod.Size[r].Request
		if has == p.current[r].Request || has == p.target[r].Request {
			return true
		}
		return has < p.current[r].Request && pod.IsOwnResize() // It is on the way to an earlier target.
	}
	if !matches(pods.Memory) {
		return false
	}
	if matches(pods.CPU) {
		return true
	}
	hasNotedCPU := p.note.IsStored() && p.note.Size()[pods.CPU].Request == pod.Size[pods.CPU].Request
	hasOwnCPU := pod.IsOwnResize() || hasNotedCPU
	return p.followsLoad() && hasOwnCPU
}

// checkEvaluated waits while a pod has changed since the recommendation was computed.
func (p *planner) checkEvaluated() *Action {
	if pod := p.findPod(func(pod *replica) bool { return !p.hasEvaluatedSize(pod) }); pod != nil {
		return wait(BlockedInterval, "it is not scaled down, as the pod %s (%s) does not have the requests and limits that were evaluated", pod.Name, pod.Size)
	}
	return nil
}

// checkScaleDown waits if the target takes something away, and was computed for another size.
func (p *planner) checkScaleDown() *Action {
	if p.IsReported && p.findPod(func(pod *replica) bool { return pod.Size.IsAbove(p.targetOf(pod)) }) != nil {
		return p.checkEvaluated()
	}
	return nil
}

// modeOf returns the mode of a resource. It is unspecified if both are enforced.
func (p *planner) modeOf(r pods.Resource) tidemarkv1.Mode {
	modes := p.Recommendation.GetModes()
	return [...]tidemarkv1.Mode{pods.CPU: modes.GetCpu(), pods.Memory: modes.GetMemory()}[r]
}

func (p *planner) isOff(r pods.Resource) bool { return p.modeOf(r) == tidemarkv1.Mode_MODE_OFF }

// isSized reports whether the policy lets a resource rise.
func (p *planner) isSized(r pods.Resource) bool {
	return !p.isOff(r) && p.modeOf(r) != tidemarkv1.Mode_MODE_OBSERVE_ONLY
}

// wasKilledAt reports whether the server knows of an OOM kill with at least an amount of memory.
func (p *planner) wasKilledAt(memory pods.Amount) bool {
	return memory.Capacity() > 0 && memory.Capacity() <= kube.WithoutNudges(p.Recommendation.GetKilledMemoryBytes())
}
