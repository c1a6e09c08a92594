package planner

import (
	"cmp"
	"fmt"

	"github.com/tidemark-project/tidemark/clients/kubernetes/internal/pods"
	"github.com/tidemark-project/tidemark/internal/kube"
	"github.com/tidemark-project/tidemark/internal/model"
	"github.com/tidemark-project/tidemark/recommender/reason"
	"github.com/tidemark-project/tidemark/recommender/size"
)

// router decides which part of a recommendation is applied, and by which route. The server asks for a change from rt.current to a target.
// The router writes nothing to the cluster. It only sets these fields, on which the rest of the planner acts:
//   - rt.target is the size to apply. The router empties the amount of a resource that must stay as it is.
//   - rt.replicas is the number of replicas to apply.
//   - rt.unapplied says why a part was left out. The agent reports it once the rest is applied.
//   - rt.field is set if the size goes into a field of an operator's custom resource, so that the operator replaces the pods.
//   - rt.whyInPlace says why the pods of such an operator are resized in place instead.
//
// For example, the server asks for less CPU and more memory, but an autoscaler scales by the CPU. rt.target then keeps only the memory, and
// rt.unapplied names the autoscaler.
type router struct{ *planner }

// chooseTarget decides which part of the recommendation is applied, and by which route.
func (rt router) chooseTarget() {
	rt.dropAutoscaledResources()
	rt.keepCPUOfImmovablePods()
	// A memory request that only follows the usage of the last day is not worth a restart.
	if rt.followsUsage() && pods.RestartsFor(rt.sampleNewPod().Container, pods.Memory) {
		rt.target[pods.Memory], rt.unapplied = pods.Amount{}, refuseForConstraint(model.NotInPlace, "its resizePolicy restarts it for each change of memory")
	}
	// There is a choice of routes only if the workload belongs to a custom resource and is not scaled to zero.
	if rt.Workload.Operated != nil && !rt.Workload.IsAsleep() {
		rt.chooseRoute()
	}
	rt.chooseReplicas()
}

// dropAutoscaledResources removes a resource from the target if a HorizontalPodAutoscaler that the server does not know of scales by its
// utilization. Another request would change the number of replicas. Memory may always rise.
func (rt router) dropAutoscaledResources() {
	for _, r := range pods.Resources {
		autoscaler := rt.findAutoscaler(r, rt.current[r].Request, rt.target[r].Request)
		if autoscaler == nil {
			continue
		}
		if r == pods.Memory && !rt.lowers(r) {
			continue
		}
		var dropped pods.Size
		dropped[r], rt.target[r] = rt.target[r], pods.Amount{}
		// Report the autoscaler only if a pod, or the next pod of a workload without replicas, lacks the dropped request.
		nextPodDiffers := rt.Workload.IsAsleep() && !rt.nextSize().HasRequestsOf(dropped)
		if nextPodDiffers || rt.findPod(func(pod *replica) bool { return !pod.Size.HasRequestsOf(dropped) }) != nil {
			rt.unapplied = cmp.Or(rt.unapplied, refuse("the HorizontalPodAutoscaler %s scales by the utilization of %s, which is therefore not changed: "+
				"let a source of the server read it", autoscaler.Name, r))
		}
	}
}

// keepCPUOfImmovablePods does not lower the CPU request while the load is low if a pod cannot move to another node and there is a node
// autoscaler. The autoscaler would remove the freed capacity or fill it with other pods, and the pod would starve when the load returns. A
// size that a person has pinned is applied all the same.
func (rt router) keepCPUOfImmovablePods() {
	if !rt.hasFollowingCPU() || !rt.lowers(pods.CPU) || model.Adjustment(rt.Recommendation, size.CPU).GetCause() == reason.Pinned {
		return
	}
	for _, pod := range rt.pods {
		if !rt.placement.canAddNode(pod, pod.Size) {
			continue
		}
		if why := rt.evictionChecker.whyCannotMove(pod); why != "" {
			kept := refuseForConstraint("autoscaler of nodes", "its cpu does not follow the load down, as the pod %s could not move to get it back: %s", pod.Name, why)
			// A rollout or an unready replica ends by itself, so the change then waits instead of being refused.
			rt.target[pods.CPU], rt.unapplied = pods.Amount{}, cmp.Or(rt.guard.checkNoOtherChange(), rt.guard.checkAllReady(), kept)
			return
		}
	}
}

// keepOnlyRaises removes all resources from the target that it does not raise.
func (rt router) keepOnlyRaises() {
	for _, r := range pods.Resources {
		if !rt.raises(r) {
			rt.target[r] = pods.Amount{}
		}
	}
}

// chooseRoute decides whether the target is written into the custom resource (rt.field), or goes to the pods in place (rt.whyInPlace). The
// field is preferred. But a change of it replaces the pods, so the pods are resized in place if:
//   - the field cannot be read, does not exist, or must not be changed by the agent;
//   - the change is urgent or follows the load;
//   - another service whose size the same field sets needs the present size, or forbids replacing its pods;
//   - the new pods would find no node, or a pod is still recovering from an OOM kill;
//   - the field has the right size already (see narrowTargetToField).
func (rt router) chooseRoute() {
	f, obstacle := rt.findField()
	switch {
	case obstacle != nil: // The field cannot be read. Only a rescue, an urgent raise as after an OOM kill, goes on.
		rt.raiseInPlace(obstacle)
		if !rt.isRescue() {
			rt.target, rt.unapplied = pods.Size{}, obstacle
		}
		return
	case f == nil:
		rt.whyInPlace = fmt.Sprintf("the %s has no field for the container %s", rt.Workload.Resource(), rt.Container)
		return
	}
	// rt.Admitted is the recommendation that began the change in progress.
	changesSize := !pods.SizeFromAPI(rt.Admitted.GetCurrent(), nil).HasRequestsOf(pods.SizeFromAPI(rt.Admitted.GetTarget(), nil))
	if _, err := pods.HandedOver(f.Object); err != nil && changesSize && !rt.isRescue() {
		// The annotation that lets the agent change a field which a tool such as Helm has applied is invalid. Its author wants the field
		// changed, and has to learn why that does not happen.
		rt.unapplied = refuse("%s stays: %v", f, err)
	}
	if rt.current.HasRequestsOf(rt.target) { // Only the replicas change, or the pods have their size by now.
		rt.target = pods.Size{}
		return
	}
	// A change of the field replaces the pods. That is too slow for a rescue, and too disruptive for CPU that follows the load.
	if obstacle := rt.fieldChanger.checkMayUseField(f); obstacle != nil || rt.isRescue() || rt.followsLoad() {
		rt.whyInPlace = cmp.Or(obstacle.reason(), "the change is meant to be made in place")
		return
	}
	inField := rt.fieldSize(f)
	// inField is the size that the field has now. The field may set the size of several services, so shared is the largest size that any of
	// them needs. newSize is what the field would get. whyKept is nil unless another service keeps the field from being lowered.
	shared := rt.sharedField.sharedTarget(inField)
	newSize, whyKept := inField.Resized(shared), rt.sharedField.explainNotLowered(f, shared)
	switch {
	case whyKept != nil && !rt.current.IsBelow(rt.target): // Another service needs the present size, and the target raises nothing.
		rt.raiseInPlace(whyKept)
	// Another service of the field does not allow that its pods are replaced.
	case newSize != inField && rt.sharedField.checkMembers(f).isRefusal():
		rt.raiseInPlace(rt.sharedField.checkMembers(f))
	case rt.roomChecker.checkSuccessorNodes(pods.Memory, inField, newSize) != nil:
		rt.whyInPlace = "its new pods would find no node"
	case newSize != inField && !inField.IsAbove(newSize) && rt.isRecovering():
		rt.whyInPlace = "a pod is recovering from an OOM kill" // copyRaiseToField changes the field later.
	case newSize != inField:
		rt.field = f
	default:
		rt.narrowTargetToField(f, shared)
		rt.unapplied = cmp.Or(whyKept, rt.unapplied)
	}
}

// raiseInPlace applies only the raises of the target, in place, because an obstacle keeps the field from being changed. If the target also
// lowers something, the change ends by reporting that obstacle.
func (rt router) raiseInPlace(obstacle *Action) {
	rt.whyInPlace = obstacle.Reason
	if rt.lowers(pods.CPU) || rt.lowers(pods.Memory) {
		rt.unapplied = obstacle
	}
	rt.keepOnlyRaises()
}

// narrowTargetToField handles a field that has the right size already. shared is the largest size that any service of the field needs. The
// target lowers nothing below that size. If the agent has written the field and the operator may still be replacing pods, the change waits
// for the operator. Otherwise the operator has no reason to replace them, as after earlier resizes in place, and they are resized in place.
func (rt router) narrowTargetToField(f *sizeField, shared pods.Size) {
	for _, r := range pods.Resources {
		switch {
		case rt.lowers(r) && shared[r].Request < rt.current[r].Request:
			rt.target[r].Request = shared[r].Request
		case !rt.raises(r):
			rt.target[r] = pods.Amount{}
		}
	}
	rt.whyInPlace = f.String() + " needs no change"
	isRolling := checkOperatorIdle(rt.Workload) != nil || rt.Workload.RollingOut
	if f.isAsRecorded() && (isRolling || rt.since(f.last.Time.Time) < maxOperatorDelay) {
		rt.field = f
	}
}

// chooseReplicas decides how many replicas the workload gets. It adds only as many as the quotas admit, and removes none whose volumes
// would be deleted, unless an annotation allows that. If the recommendation does not change the replicas, they stay.
func (rt router) chooseReplicas() {
	r, w := rt.Recommendation, rt.Workload
	_, isSidecar := model.MainService(r.GetService(), r.GetWorkload())
	target := r.GetTarget().GetReplicas()
	switch {
	case target == 0, target == r.GetCurrent().GetReplicas():
		return
	case isSidecar: // The main container's service decides.
		return
	case w.Kind == pods.DaemonSet, w.IsAsleep(): // The nodes decide the number, or the workload is scaled to zero.
		return
	}
	rt.replicas = target
	if len(rt.requireConstraints().Horizontal) > 0 { // A HorizontalPodAutoscaler controls the replicas. scaler.scale reports that.
		return
	}
	if obstacle := rt.scaler.checkReplicasOwnership(); obstacle != nil && target != w.Replicas {
		rt.replicas, rt.unapplied = w.Replicas, obstacle
		if target > w.Replicas {
			rt.keepOnlyRaises() // The smaller size was computed for more replicas.
		}
		return
	}
	// A custom resource may also delete volumes or allow that, and may need more than one replica, such as for a failover.
	deletesVolumes, least, isAllowed := w.DeletesVolumes, int32(1), kube.MayDeleteVolumes(w.Annotations)
	if resource := w.Resource(); resource != nil {
		if field, _ := resource.Replicas(w.Operated.WorkloadObject); field != nil {
			deletesVolumes, least = deletesVolumes || field.DeletesVolumes, field.MinReplicas
		}
		isAllowed = isAllowed || kube.MayDeleteVolumes(resource.GetAnnotations())
	}
	keepsVolumes := deletesVolumes && !isAllowed
	switch {
	case target < w.Replicas && keepsVolumes:
		rt.replicas, rt.unapplied = w.Replicas, refuseForConstraint("volumes", "%s", kube.DescribeKeptVolumes(w.Replicas, target))
	case target < min(least, w.Replicas):
		rt.replicas = min(least, w.Replicas)
		rt.unapplied = refuseForConstraint(w.Resource().String(), "it keeps %d replicas instead of %d, so that one can take over", rt.replicas, target)
	case target > w.Replicas:
		rt.fitReplicas(target)
	}
}

// fitReplicas adds only the replicas that the quotas admit. A smaller size was computed for all replicas of the target, so nothing is
// lowered if some do not fit.
func (rt router) fitReplicas(target int32) {
	size := rt.nextSize().GrownTo(rt.sampleNewPod().Size.Resized(rt.target))
	fitting, quota := rt.account().FitReplicas(target, size)
	if quota == nil {
		return
	}
	rt.replicas, rt.unapplied = fitting, refuseForBudget(quota)
	rt.unapplied.Reason = fmt.Sprintf("it gets %d replicas instead of %d: %s", fitting, target, rt.unapplied.Reason)
	rt.keepOnlyRaises()
}
