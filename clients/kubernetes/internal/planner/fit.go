package planner

import (
	"cmp"
	"math"
	"sort"

	"github.com/tidemark-project/tidemark/clients/kubernetes/internal/note"
	"github.com/tidemark-project/tidemark/clients/kubernetes/internal/pods"
	"github.com/tidemark-project/tidemark/clients/kubernetes/internal/room"
	"github.com/tidemark-project/tidemark/internal/model"
)

// fitter cuts a wanted size down to the part that is possible. For example, a pod should grow from 2Gi to 8Gi, but its quota has room for
// only 3Gi more, so it gets 5Gi. A size has to be allowed by LimitRanges, admission policies and operators, needs room on nodes and under
// quotas, and must not have failed recently.
//
// There are three kinds of size to fit. Each has a method that lists its checks, and passes them to fit:
//
//   - fitPod is for a running pod that is resized in place.
//   - fitNote is for the size of new pods, which is stored in the note, the agent's annotation on the workload.
//   - fitSuccessors is for a pod template or a custom resource, whose change replaces the pods.
//
// fit calls fitAmount for CPU and for memory. If the wanted amount fails a check, furthestFitting finds by binary search how far the amount
// can go.
//
// The check methods return an obstacle, which is an Action that waits or refuses, or nil if nothing stands in the way. Room is free
// capacity. A pod's successor is the pod that would replace it. A pod's Size is that of its spec, and Granted is what its kubelet has
// applied.
type fitter struct {
	*facts

	placement   *placement
	roomChecker *roomChecker
}

// fit returns as much of the change from present to want as check allows, for each resource on its own. It also returns the first
// constraint that has cut the change, or nil. The pod is the one that is resized in place, or nil for the size of new pods.
func (ft *fitter) fit(pod *replica, present, want pods.Size, check func(pods.Resource, pods.Amount) *Action) (fitted pods.Size, constraint *Action) {
	for _, r := range pods.Resources {
		var obstacle *Action
		fitted[r], obstacle = ft.fitAmount(pod, r, present[r], want[r], func(a pods.Amount) *Action { return check(r, a) })
		if obstacle != nil && constraint == nil {
			constraint = refuseWithCut(obstacle, r, fitted[r], want[r])
		}
	}
	return fitted, constraint
}

// fitAmount is fit for one resource. It returns the obstacle that stops the amount from going further, or nil if nothing is cut.
//
// It makes up to three searches. First request and limit move together, then the request goes on alone, and then the limit. For example, an
// OOM-killed pod should go from a request and limit of 2Gi to 8Gi, and its node has room for a request of 5Gi. The first search ends at 5Gi
// for both. The second gets no further. The third raises the limit to 8Gi, because a limit takes no room on a node.
//
// In that example, request and limit were meant to stay equal. They may then differ only if maySeparate agrees.
func (ft *fitter) fitAmount(pod *replica, r pods.Resource, present, want pods.Amount, check func(pods.Amount) *Action) (pods.Amount, *Action) {
	if want == present {
		return want, nil
	}
	obstacle := check(want)
	if obstacle == nil {
		return want, nil
	}
	// maySeparate reports whether a request and a limit that should be equal may differ.
	maySeparate := func() bool {
		if pod == nil || !ft.mayRaiseLimitAlone(pod, r) {
			return false
		}
		// If a quota is full, the limit rises above the request only in a pod that was OOM-killed since its last resize, or whose
		// limit is above its request already.
		isLastResort := obstacle.lacksRoom && ft.isShortOfMemory(pod) && pod.WasKilledSinceResize()
		return obstacle.isOnFullNode() || isLastResort || pod.Size[r].Limit > pod.Size[r].Request
	}
	// Once request and limit may differ, that holds for the rest of the search. The limit may then meet another obstacle, such as a
	// LimitRange, but the lack of room for the request remains.
	hasSeparated := false
	fits := func(a pods.Amount) bool {
		if a.Limit > 0 && a.Request > a.Limit {
			return false
		}
		if a.Request == a.Limit && want.Request != want.Limit {
			return false // The pod could become Guaranteed.
		}
		// staysEqual is false only if request and limit should be equal, and this amount separates them.
		staysEqual := a.Request == a.Limit || want.Request != want.Limit
		if !staysEqual && !hasSeparated && !maySeparate() {
			return false
		}
		hasSeparated = hasSeparated || !staysEqual
		nearer := check(a)
		obstacle = cmp.Or(nearer, obstacle) // The obstacle that the search meets last is the closest to the result.
		return nearer == nil
	}
	fitted := furthestFitting(present, want, ft.unit(r), fits)
	fitted = furthestFitting(fitted, pods.Amount{Request: want.Request, Limit: fitted.Limit}, ft.unit(r), fits)
	if want.Limit > present.Limit && ft.target[r].Limit > 0 {
		// The limit rises alone only if the target states one. A limit that is derived from its ratio to the request would rise again with
		// every step.
		fitted = furthestFitting(fitted, pods.Amount{Request: fitted.Request, Limit: want.Limit}, ft.unit(r), fits)
	}
	return fitted, obstacle
}

// furthestFitting returns the amount that is closest to `to` on the way from `from`, and for which fits returns true. The request moves in
// whole units, and the limit in proportion, so that a second call that starts at the result gets no further.
func furthestFitting(from, to pods.Amount, unit int64, fits func(pods.Amount) bool) pods.Amount {
	if from == to || fits(to) {
		return to
	}
	// The way is measured on the request, or on the limit if only that changes. at returns the amount after some units of the way, rounded
	// towards from. A binary search finds the last such amount that fits.
	distance := math.Abs(float64(cmp.Or(to.Request-from.Request, to.Limit-from.Limit)))
	at := func(units int) pods.Amount {
		move := func(from, to int64) int64 {
			amount := (float64(from) + float64(to-from)*float64(int64(units)*unit)/distance) / float64(unit)
			if to > from {
				return max(from, int64(amount)*unit)
			}
			return min(from, int64(math.Ceil(amount))*unit)
		}
		return pods.Amount{Request: move(from.Request, to.Request), Limit: move(from.Limit, to.Limit)}
	}
	return at(sort.Search(int(distance)/int(unit), func(units int) bool { return !fits(at(units + 1)) }))
}

// fitPod cuts the resize of a running pod. Where replicas compete for room, those that were OOM-killed get their share before the others.
func (ft *fitter) fitPod(pod *replica, want pods.Size) (pods.Size, *Action) {
	return ft.fit(pod, pod.Size, want, func(r pods.Resource, amount pods.Amount) *Action {
		// withNudges adds the few KiB by which the agent may raise a memory limit later, to make the kubelet update the pod's cgroup.
		raise := room.Raise{Resource: r, From: pod.Size[r], To: ft.withNudges(pod, r, amount)}
		return cmp.Or(ft.checkAllowed(pod, r, want[r], amount), ft.roomChecker.checkLimitRanges(pod, r, raise.To), ft.checkNotRefused(pod, r, amount),
			ft.roomChecker.checkRoom(pod, raise))
	})
}

// fitAllowed returns the size that fitPod would return if nodes and quotas had room.
func (ft *fitter) fitAllowed(pod *replica, want pods.Size) pods.Size {
	allowed, _ := ft.fit(pod, pod.Size, want, func(r pods.Resource, amount pods.Amount) *Action { return ft.checkAllowed(pod, r, want[r], amount) })
	return allowed
}

// checkAllowed returns what keeps a pod from an amount, apart from room.
func (ft *fitter) checkAllowed(pod *replica, r pods.Resource, want, amount pods.Amount) *Action {
	return cmp.Or(ft.checkNotFailed(pod, r, want), ft.roomChecker.checkLimitRanges(pod, r, amount), ft.roomChecker.checkLimitRanges(ft.successor(pod), r, amount),
		ft.checkInPlace(pod, r, pod.Size[r], amount), ft.checkEarlierRelease(pod, r, amount), ft.checkAdmitted(pod, r, amount))
}

// fitNote cuts the size that new pods get from the note, so that any pod could be replaced by one of that size. The argument asked has the
// raise that a running pod asks for in this step, and is otherwise empty.
func (ft *fitter) fitNote(present, want, asked pods.Size) (pods.Size, *Action) {
	pod := ft.sampleNewPod()
	// If a pod's limit has been raised without its request, the pod that replaces it needs that limit too.
	withLimitAlone := ft.findPod(func(pod *replica) bool {
		return ft.note.HasLimitAboveRequest() && !pod.Size[pods.Memory].IsGuaranteed()
	})
	return ft.fit(withLimitAlone, present, want, func(r pods.Resource, amount pods.Amount) *Action {
		// tried is the amount that is compared with the sizes that have failed recently.
		tried := want[r]
		// Normally a wanted amount that has failed blocks the whole change, so tried is want. But an OOM-killed pod gets what its node has
		// room for even then, and the pod that replaces it must not have less. So up to the raise that the pod asks for, only the smaller
		// amount is compared with the failures. That exception does not apply while a replica is missing after a failed start, because that
		// replica has to start with the earlier size first.
		awaitsFallback := ft.note.StartFailure() != nil && ft.set.CountMissing() > 0
		isAskedFor := r == pods.Memory && amount.Request <= asked[r].Request
		if isAskedFor && ft.findPod(ft.isShortOfMemory) != nil && !awaitsFallback {
			tried = amount
		}
		return cmp.Or(
			ft.checkNotFailed(nil, r, tried),
			ft.roomChecker.checkLimitRanges(pod, r, amount),
			ft.checkInPlace(pod, r, present[r], amount),
			ft.checkNoteAdmitted(r, present[r], amount),
			ft.roomChecker.checkRoomForAll(ft.set.Replicas, room.Raise{Resource: r, From: present[r], To: amount}),
			ft.checkNodesForNewPods(r, present[r], amount, want),
		)
	})
}

// fitSuccessors cuts the size for a pod template or a custom resource, whose change replaces the given replicas. LimitRanges, quotas and
// admission policies judge only pods, so without this check the API server would refuse a new pod only after the old one is gone.
func (ft *fitter) fitSuccessors(replicas []*pods.Replica, present, want pods.Size) (pods.Size, *Action) {
	return ft.fit(nil, present, want, func(r pods.Resource, amount pods.Amount) *Action {
		raise := room.Raise{Resource: r, From: present[r], To: amount}
		obstacle := cmp.Or(ft.roomChecker.checkLimitRanges(ft.sampleNewPod(), r, amount), ft.roomChecker.checkRoomForAll(replicas, raise),
			ft.roomChecker.checkSuccessorNodes(r, present, want))
		// The rollout creates a new pod before it removes an old one, so the quota has to hold one pod more.
		if ft.Workload.NeedsSurge && amount.Exceeds(present[r]) {
			obstacle = cmp.Or(obstacle, ft.roomChecker.checkQuotas(replicas, ft.set.CountMissing()+1, raise))
		}
		if failure := ft.note.StartFailure(); failure != nil && ft.note.FindFailure(ft.attempt(nil, r, want[r])) == failure {
			// Only a failure of new pods counts. A resize that kubelets have refused says nothing against new pods.
			obstacle = ft.checkNotFailed(nil, r, want[r])
		}
		if amount.Request < present[r].Request {
			obstacle = cmp.Or(obstacle, ft.checkOperatorDryRun(r))
		}
		return cmp.Or(obstacle, ft.checkSuccessorsAdmitted(r, present[r], amount))
	})
}

// mayRaiseLimitAlone reports whether a pod whose request equals its limit may get a higher limit alone, if its node or quota has no room
// for a higher request. No kubelet defers such a resize. It overcommits the node, so it is allowed only for CPU that the pod returns after
// its start or a surge of load, and for memory after an OOM kill or in another urgent raise.
func (ft *fitter) mayRaiseLimitAlone(pod *replica, r pods.Resource) bool {
	if pod.IsGuaranteedBut(r) {
		return false // The API server refuses a resize that changes the QoS class.
	}
	if pod.IsOnFargate() {
		return false // The pod has a machine of its own size, so there is nothing to overcommit.
	}
	if r == pods.CPU {
		return ft.isBorrowing
	}
	return ft.isShortOfMemory(pod) || ft.isRescue()
}

// fitKubelet cuts a resize that the kubelet has not applied to the requests for which the kubelet's message says it has room. If the
// message names no amount, only the limits rise, because those are sure to be granted. If nothing is cut, the kubelet would refuse the same
// resize again, so the result is the size from before the resize.
func (ft *fitter) fitKubelet(pod *replica, before, asked pods.Size) pods.Size {
	shortage := room.ShortageOf(pod.Replica)
	size, _ := ft.fit(pod, before, asked, func(r pods.Resource, amount pods.Amount) *Action {
		if amount.Request <= before[r].Request {
			return nil
		}
		if shortage.Allows(r, ft.withNudges(pod, r, amount)) {
			return nil
		}
		return refuseForFullNode(pod, "the node has no room")
	})
	if size == asked {
		return before
	}
	return size
}

// checkInPlace checks a decrease that is made without a change of the template or the custom resource. It refuses one that would free
// nothing even in the next pod, because an init container requests more, and one that would bypass the workload's operator.
func (ft *fitter) checkInPlace(pod *replica, r pods.Resource, present, amount pods.Amount) *Action {
	if !present.Exceeds(amount) {
		return nil
	}
	resource, declared := ft.Workload.Resource(), ft.sampleNewPod().Size[r]
	if container := ft.set.Declared(); container != nil {
		declared = pods.SizeOf(container.Resources)[r]
	}
	switch next := ft.successor(pod); {
	case amount.Request < present.Request && next.Total(r, amount).Request == next.Total(r, pods.Amount{Request: amount.Request + 1}).Request:
		// The pod's total request no longer depends on this container, so an init container sets it.
		return ft.refuseForInit(pod, r)
	case amount.Limit < present.Limit && ft.Workload.RestartsStuckResizes():
		return refuseForConstraint(resource.String(), "the operator restarts a pod whose limit the kubelet cannot lower at once")
	// The amount does not fall below the template's, so an operator has nothing to object to.
	case !declared.Exceeds(amount):
		return nil
	case ft.Workload.Operated != nil && ft.Workload.Operated.Err != nil:
		return refuseForConstraint("custom resource", "it is not known what the operator allows: %v", ft.Workload.Operated.Err)
	case r == pods.Memory && ft.Workload.DerivedSetting(ft.Container) != "":
		setting := ft.Workload.DerivedSetting(ft.Container)
		return refuseForConstraint(setting, "the operator derives %s from the memory in its custom resource, so that falls only through the resource "+
			"(docs/reference/agent.md)", setting)
	default:
		return ft.checkOperatorDryRun(r)
	}
}

// refuseForInit returns the refusal of a decrease that would free nothing. It names the init container whose request the pod reserves
// anyway.
func (ft *fitter) refuseForInit(pod *replica, r pods.Resource) *Action {
	name, largest, following := "", int64(0), ft.followersIn(pod)
	for _, init := range pod.Spec.InitContainers {
		// Skip the init containers that get the main container's size and so fall with it, and the sidecars.
		if following[init.Name][r] || pods.FindContainer(&pod.Spec, init.Name) != nil {
			continue
		}
		if request := pods.SizeOf(init.Resources)[r].Request; request > largest {
			name, largest = init.Name, request
		}
	}
	return refuseForConstraint("init container", "its pods reserve %s for the init container %s, so less would free nothing: lower that request, "+
		"or declare it with the request and limit of the main container, which it then follows", r.Quantity(largest), name)
}

// operatorDryRuns returns dry runs of a patch of the custom resource, one for each resource that falls below the amount declared there.
// They show whether the operator would accept that amount.
func (ft *fitter) operatorDryRuns(from, to pods.Size) (operatorDryRuns []Write) {
	f, _ := ft.findField()
	if f == nil {
		return nil
	}
	for _, r := range pods.Resources {
		lowered := ft.fieldSize(f)
		if to[r].Request < min(from[r].Request, lowered[r].Request) {
			lowered[r] = to[r]
			// The first operation of the patch, which makes it fail if the resource has changed since it was read, is left out.
			operatorDryRuns = append(operatorDryRuns, ProbeField{f.Field, f.SetResources(lowered.Requirements())[1:], r})
		}
	}
	return operatorDryRuns
}

// checkOperatorDryRun refuses a decrease if the operator's webhook or schema has rejected its dry run.
func (ft *fitter) checkOperatorDryRun(r pods.Resource) *Action {
	if err := ft.Rejections[ProbeField{Resource: r}.ID()]; err != nil {
		return refuseForConstraint(ft.Workload.Resource().String(), "the operator does not accept that: %v", err)
	}
	return nil
}

// checkNodesForNewPods stops a raise of the note's size with which new pods would find no node. A size that is larger than every node is
// cut to what the present nodes of the pods can grant, or to the room that another node is known to have.
func (ft *fitter) checkNodesForNewPods(r pods.Resource, present, amount pods.Amount, want pods.Size) *Action {
	obstacle := cmp.Or(ft.checkGranted(r, present, amount), ft.roomChecker.checkNodes(r, present, amount, want))
	if obstacle == nil || !ft.placement.mayRunElsewhere() {
		return obstacle
	}
	if ft.placement.canAddNode(ft.pods[0], want) || ft.placement.checkLargestNode(want, nil) == nil {
		return nil // Even an autoscaler that the agent does not know of can add a node like an existing one.
	}
	size := ft.pods[0].Size
	size[r] = amount
	if ft.placement.findOtherNode(ft.pods[0], size) != nil {
		return nil
	}
	return obstacle
}

// checkGranted keeps new pods from a raise that a kubelet has refused for a running one.
func (ft *fitter) checkGranted(r pods.Resource, present, amount pods.Amount) *Action {
	if !amount.Exceeds(present) {
		return nil
	}
	pod := cmp.Or(ft.findUngranted(r, amount), ft.findPod(func(pod *replica) bool { return ft.checkNotRefused(pod, r, amount) != nil }))
	if pod == nil {
		return nil
	}
	return wait(BlockedInterval, "the node of the pod %s has not granted it", pod.Name)
}

// findUngranted returns a pod whose kubelet does not apply a raise, and has granted less than amount. It prefers a pod whose raise is
// refused to one whose raise only waits for room. It returns nil if there is no such pod.
func (ft *fitter) findUngranted(r pods.Resource, amount pods.Amount) *replica {
	goesThroughNewPods := r == pods.Memory && ft.isRescuedByNewPods()
	isUngranted := func(pod *replica) bool {
		// If only a new pod can bring the memory, a refused resize is ignored. A resize that waits for room still counts.
		if goesThroughNewPods && !pod.IsDeferred() {
			return false
		}
		return pod.IsResizeBlocked() && pod.Size[r].Exceeds(pod.Granted[r]) && amount.Exceeds(pod.Granted[r])
	}
	return cmp.Or(ft.findPod(func(pod *replica) bool { return isUngranted(pod) && !pod.IsDeferred() }), ft.findPod(isUngranted))
}

// isRescuedByNewPods reports whether a replica that lacks memory depends on being replaced by a larger pod. A kubelet's refusal to resize
// in place must then not lower the size of new pods.
func (ft *fitter) isRescuedByNewPods() bool {
	// The note is ahead of the pods once it records that new pods get a size which a running pod could not get in place.
	if !ft.note.IsAheadOfPods() {
		return ft.findPod(ft.needsNewPod) != nil
	}
	return ft.isRescue() || ft.note.UnfinishedEviction() != nil || ft.findPod(ft.isShortOfMemory) != nil
}

// attempt describes a change in the form in which the note compares it with earlier failures. The pod is nil for new pods.
func (ft *fitter) attempt(pod *replica, r pods.Resource, amount pods.Amount) note.Attempt {
	if pod == nil {
		return note.Attempt{Resource: r, To: amount, IsShortOfMemory: ft.findPod(ft.isShortOfMemory) != nil}
	}
	_, isStale := ft.staleCgroup(pod)
	return note.Attempt{Resource: r, From: pod.Size[r], To: amount, Node: pod.Spec.NodeName, IsShortOfMemory: ft.isShortOfMemory(pod), AwaitsRepair: isStale}
}

// checkNotRefused refuses a request for which the pod's kubelet has just said that it has no room, so that the agent does not ask again at
// once.
func (ft *fitter) checkNotRefused(pod *replica, r pods.Resource, amount pods.Amount) *Action {
	if why := ft.note.WhyNoRoom(ft.attempt(pod, r, amount)); why != "" {
		return refuseForFullNode(pod, "%s", why)
	}
	return nil
}

// checkNotFailed refuses an amount that goes at least as far as one that has recently failed and was taken back. The pod is nil for new
// pods.
func (ft *fitter) checkNotFailed(pod *replica, r pods.Resource, want pods.Amount) *Action {
	failure := ft.note.FindFailure(ft.attempt(pod, r, want))
	if failure == nil {
		return nil
	}
	// The request follows the recent usage, which is not worth a restart. This constraint makes the server recommend a request that lasts
	// for weeks instead.
	if r == pods.Memory && ft.followsUsage() {
		return refuseForConstraint(model.NotInPlace, "%s", ft.note.Describe(failure))
	}
	return refuseForConstraint("earlier failure", "%s", ft.note.Describe(failure))
}
