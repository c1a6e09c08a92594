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

// fitter cuts a size to what is allowed, has room and has not failed.
type fitter struct {
	*facts

	placement *placement
	budgets   *budgets
}

// fit returns as much of a change as a check allows, for each resource on its own, and a constraint that has cut it. The pod is the one
// that is resized in place, or nil for the size of new pods.
func (ft *fitter) fit(pod *replica, has, want pods.Size, check func(pods.Resource, pods.Amount) *Action) (gets pods.Size, constraint *Action) {
	for _, r := range pods.Resources {
		var obstacle *Action
		gets[r], obstacle = ft.fitAmount(pod, r, has[r], want[r], func(a pods.Amount) *Action { return check(r, a) })
		if obstacle != nil && constraint == nil {
			constraint = cutTo(obstacle, r, gets[r], want[r])
		}
	}
	return gets, constraint
}

// fitAmount is fit for one resource. It returns the obstacle that binds, or nil if nothing is cut.
//
// Request and limit move together as far as they can. Unless they have to be equal, each then goes on alone: a quota of requests
// is no reason to keep the limit of a container that is being killed.
func (ft *fitter) fitAmount(pod *replica, r pods.Resource, has, want pods.Amount, check func(pods.Amount) *Action) (pods.Amount, *Action) {
	if want == has {
		return want, nil
	}
	obstacle := check(want)
	if obstacle == nil {
		return want, nil
	}
	mayPart := func() bool {
		if pod == nil || !ft.mayRaiseLimitAlone(pod, r) {
			return false
		}
		// Under a quota, the limit leaves the request only for the pod that was killed.
		isLastResort := obstacle.lacksRoom && ft.isShort(pod) && pod.WasKilledSinceResize()
		return obstacle.isOnFullNode() || isLastResort || pod.Size[r].Limit > pod.Size[r].Request
	}
	hasParted := false // A bound that the limit alone meets afterwards does not end the lack of room.
	fits := func(a pods.Amount) bool {
		if a.Limit > 0 && a.Request > a.Limit {
			return false
		}
		if a.Request == a.Limit && want.Request != want.Limit {
			return false // The pod could become Guaranteed.
		}
		staysEqual := a.Request == a.Limit || want.Request != want.Limit
		if !staysEqual && !hasParted && !mayPart() {
			return false
		}
		hasParted = hasParted || !staysEqual
		nearer := check(a)
		obstacle = cmp.Or(nearer, obstacle) // The last one is the one that binds.
		return nearer == nil
	}
	gets := approach(has, want, ft.unit(r), fits)
	gets = approach(gets, pods.Amount{Request: want.Request, Limit: gets.Limit}, ft.unit(r), fits)
	if want.Limit > has.Limit && ft.target[r].Limit > 0 { // A limit that only keeps its ratio would rise with every step.
		gets = approach(gets, pods.Amount{Request: gets.Request, Limit: want.Limit}, ft.unit(r), fits)
	}
	return gets, obstacle
}

// approach returns the furthest amount on the way from one to another that fits. The request moves in whole units and the limit with
// it, so that a second call gets no further.
func approach(from, to pods.Amount, unit int64, fits func(pods.Amount) bool) pods.Amount {
	if from == to || fits(to) {
		return to
	}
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

// fitPod cuts a resize of a pod in place. Pods that were OOM-killed come first, and get their share before the others.
func (ft *fitter) fitPod(pod *replica, want pods.Size) (pods.Size, *Action) {
	return ft.fit(pod, pod.Size, want, func(r pods.Resource, amount pods.Amount) *Action {
		raise := room.Raise{Resource: r, From: pod.Size[r], To: ft.withNudges(pod, r, amount)}
		return cmp.Or(ft.checkAllowed(pod, r, want[r], amount), ft.budgets.checkLimitRanges(pod, r, raise.To), ft.checkNotRefused(pod, r, amount),
			ft.budgets.checkRoom(pod, raise))
	})
}

// fitAllowed returns what fitPod would if nodes and quotas had room.
func (ft *fitter) fitAllowed(pod *replica, want pods.Size) pods.Size {
	allowed, _ := ft.fit(pod, pod.Size, want, func(r pods.Resource, amount pods.Amount) *Action { return ft.checkAllowed(pod, r, want[r], amount) })
	return allowed
}

// checkAllowed returns what keeps a pod from an amount, apart from room.
func (ft *fitter) checkAllowed(pod *replica, r pods.Resource, want, amount pods.Amount) *Action {
	return cmp.Or(ft.checkNotFailed(pod, r, want), ft.budgets.checkLimitRanges(pod, r, amount), ft.budgets.checkLimitRanges(ft.successor(pod), r, amount),
		ft.checkInPlace(pod, r, pod.Size[r], amount), ft.checkRelease(pod, r, amount), ft.checkAdmitted(pod, r, amount))
}

// fitNote cuts the size that new pods get from the note to what any pod could be replaced with. The last argument is that of newPodSize.
func (ft *fitter) fitNote(has, want, asked pods.Size) (pods.Size, *Action) {
	pod := ft.model()
	// The successor of a pod whose limit has risen alone needs that limit too.
	parted := ft.findPod(func(pod *replica) bool { return ft.note.HasLimitAlone() && !pod.Size[pods.Memory].IsGuaranteed() })
	return ft.fit(parted, has, want, func(r pods.Resource, amount pods.Amount) *Action {
		tried := want[r]
		// A pod that is short gets what its node has, whatever has failed, and its successor must not have less. But a replica that has
		// just fallen back has to start first.
		awaitsFallback := ft.note.StartFailure() != nil && ft.set.CountMissing() > 0
		isAskedFor := r == pods.Memory && amount.Request <= asked[r].Request
		if isAskedFor && ft.findPod(ft.isShort) != nil && !awaitsFallback {
			tried = amount
		}
		return cmp.Or(ft.checkNotFailed(nil, r, tried), ft.budgets.checkLimitRanges(pod, r, amount), ft.checkInPlace(pod, r, has[r], amount),
			ft.checkNoteAdmitted(r, has[r], amount), ft.budgets.checkRoomForAll(ft.set.Replicas, room.Raise{Resource: r, From: has[r], To: amount}),
			ft.checkNextNodes(r, has[r], amount, want))
	})
}

// fitSuccessors cuts the size of a template or a field. LimitRanges, quotas and policies judge only pods, so the API server would
// refuse a successor only after its predecessor is gone. The pods are all that would be replaced.
func (ft *fitter) fitSuccessors(replicas []*pods.Replica, has, want pods.Size) (pods.Size, *Action) {
	return ft.fit(nil, has, want, func(r pods.Resource, amount pods.Amount) *Action {
		raise := room.Raise{Resource: r, From: has[r], To: amount}
		obstacle := cmp.Or(ft.budgets.checkLimitRanges(ft.model(), r, amount), ft.budgets.checkRoomForAll(replicas, raise), ft.budgets.checkSuccessorNodes(r, has, want))
		if ft.Workload.NeedsSurge && amount.Exceeds(has[r]) {
			obstacle = cmp.Or(obstacle, ft.budgets.checkQuotas(replicas, ft.set.CountMissing()+1, raise))
		}
		if failure := ft.note.StartFailure(); failure != nil && ft.note.FindFailure(ft.attempt(nil, r, want[r])) == failure {
			obstacle = ft.checkNotFailed(nil, r, want[r]) // What kubelets refuse in place says nothing against new pods.
		}
		if amount.Request < has[r].Request {
			obstacle = cmp.Or(obstacle, ft.checkProbe(r))
		}
		return cmp.Or(obstacle, ft.checkSuccessorsAdmitted(r, has[r], amount))
	})
}

// mayRaiseLimitAlone reports whether a pod's limit may rise above a request that it equals, where its node or quota has no room for that. No
// kubelet defers it. It overcommits the node, so it is only for a pod that suffers.
func (ft *fitter) mayRaiseLimitAlone(pod *replica, r pods.Resource) bool {
	if pod.IsGuaranteedBut(r) {
		return false // The API server refuses a resize that changes the QoS class.
	}
	if pod.IsOnFargate() {
		return false // The machine has no more.
	}
	if r == pods.CPU {
		return ft.isBorrowing
	}
	return ft.isShort(pod) || ft.isRescue()
}

// fitKubelet cuts a blocked resize to the requests that the kubelet says it has room for. If it names no amount, only limits are sure
// to be granted. If that cuts nothing, the result is the size before.
func (ft *fitter) fitKubelet(pod *replica, has, asked pods.Size) pods.Size {
	shortage := room.ShortageOf(pod.Replica)
	size, _ := ft.fit(pod, has, asked, func(r pods.Resource, amount pods.Amount) *Action {
		if amount.Request <= has[r].Request {
			return nil
		}
		if shortage.Allows(r, ft.withNudges(pod, r, amount)) {
			return nil
		}
		return lackRoom(pod, "the node has no room")
	})
	if size == asked {
		return has
	}
	return size
}

// checkInPlace stops a decrease without a new template or field that would free nothing even in the next pod, or get around the
// workload's owner.
func (ft *fitter) checkInPlace(pod *replica, r pods.Resource, has, amount pods.Amount) *Action {
	if !has.Exceeds(amount) {
		return nil
	}
	resource, declared := ft.Workload.Resource(), ft.model().Size[r]
	if container := ft.set.Declared(); container != nil {
		declared = pods.SizeOf(container.Resources)[r]
	}
	switch next := ft.successor(pod); {
	case amount.Request < has.Request && next.Total(r, amount).Request == next.Total(r, pods.Amount{Request: amount.Request + 1}).Request:
		return ft.refuseForInit(pod, r)
	case amount.Limit < has.Limit && ft.Workload.RestartsStuckResizes():
		return constrain(resource.String(), "the operator restarts a pod whose limit the kubelet cannot lower at once")
	case !declared.Exceeds(amount):
		return nil
	case ft.Workload.Operated != nil && ft.Workload.Operated.Err != nil:
		return constrain("custom resource", "it is not known what the operator allows: %v", ft.Workload.Operated.Err)
	case r == pods.Memory && ft.Workload.DerivedSetting(ft.Container) != "":
		setting := ft.Workload.DerivedSetting(ft.Container)
		return constrain(setting, "the operator derives %s from the memory in its custom resource, so that falls only through the resource "+
			"(docs/reference/agent.md)", setting)
	default:
		return ft.checkProbe(r)
	}
}

// refuseForInit names the init container whose own request a pod reserves anyway.
func (ft *fitter) refuseForInit(pod *replica, r pods.Resource) *Action {
	name, largest, following := "", int64(0), ft.followersIn(pod)
	for _, init := range pod.Spec.InitContainers {
		if following[init.Name][r] || pods.FindContainer(&pod.Spec, init.Name) != nil {
			continue
		}
		if request := pods.SizeOf(init.Resources)[r].Request; request > largest {
			name, largest = init.Name, request
		}
	}
	return constrain("init container", "its pods reserve %s for the init container %s, so less would free nothing: lower that request, "+
		"or declare it with the request and limit of the main container, which it then follows", r.Quantity(largest), name)
}

// probes returns dry runs that ask the operator whether its field may have a size, for each resource that falls below it.
func (ft *fitter) probes(has, gets pods.Size) (probes []Write) {
	f, _ := ft.findField()
	if f == nil {
		return nil
	}
	for _, r := range pods.Resources {
		lowered := ft.fieldSize(f)
		if gets[r].Request < min(has[r].Request, lowered[r].Request) {
			lowered[r] = gets[r]
			probes = append(probes, ProbeField{f.Field, f.SetResources(lowered.Requirements())[1:], r})
		}
	}
	return probes
}

// checkProbe stops a decrease that the operator's webhook or schema has refused for its field.
func (ft *fitter) checkProbe(r pods.Resource) *Action {
	if err := ft.Rejections[ProbeField{Resource: r}.ID()]; err != nil {
		return constrain(ft.Workload.Resource().String(), "the operator does not accept that: %v", err)
	}
	return nil
}

// checkNextNodes stops a raise of the note with which new pods would find no node. A size that is larger than every node is cut to
// what the present nodes can grant, or to the room that another is known to have.
func (ft *fitter) checkNextNodes(r pods.Resource, has, amount pods.Amount, want pods.Size) *Action {
	obstacle := cmp.Or(ft.checkGranted(r, has, amount), ft.budgets.checkNodes(r, has, amount, want))
	if obstacle == nil || !ft.placement.mayRunElsewhere() {
		return obstacle
	}
	if ft.placement.canAddNode(ft.pods[0], want) || ft.placement.checkLargestNode(want, nil) == nil {
		return nil // An autoscaler that is not known can still add a node like one that exists.
	}
	size := ft.pods[0].Size
	size[r] = amount
	if ft.placement.findOtherNode(ft.pods[0], size) != nil {
		return nil
	}
	return obstacle
}

// checkGranted keeps new pods from a raise that a kubelet has refused for a running one.
func (ft *fitter) checkGranted(r pods.Resource, has, amount pods.Amount) *Action {
	if !amount.Exceeds(has) {
		return nil
	}
	pod := cmp.Or(ft.findUngranted(r, amount), ft.findPod(func(pod *replica) bool { return ft.checkNotRefused(pod, r, amount) != nil }))
	if pod == nil {
		return nil
	}
	return wait(BlockedInterval, "the node of the pod %s has not granted it", pod.Name)
}

// findUngranted returns a pod whose kubelet refuses it a raise, and has granted less than an amount. It returns nil if there is none.
func (ft *fitter) findUngranted(r pods.Resource, amount pods.Amount) *replica {
	goesThroughNewPods := r == pods.Memory && ft.isRescuedByNewPods()
	isUngranted := func(pod *replica) bool {
		if goesThroughNewPods && !pod.IsDeferred() {
			return false
		}
		return pod.IsBlocked() && pod.Size[r].Exceeds(pod.Granted[r]) && amount.Exceeds(pod.Granted[r])
	}
	return cmp.Or(ft.findPod(func(pod *replica) bool { return isUngranted(pod) && !pod.IsDeferred() }), ft.findPod(isUngranted))
}

// isRescuedByNewPods reports whether a replica counts on a successor with more memory, so that no refusal in place may take that away.
func (ft *fitter) isRescuedByNewPods() bool {
	if !ft.note.IsAhead() {
		return ft.findPod(ft.needsNewPod) != nil
	}
	return ft.isRescue() || ft.note.Leaving() != nil || ft.findPod(ft.isShort) != nil
}

// attempt describes a change to the note. The pod is nil for new pods.
func (ft *fitter) attempt(pod *replica, r pods.Resource, amount pods.Amount) note.Attempt {
	if pod == nil {
		return note.Attempt{Resource: r, To: amount, IsShort: ft.findPod(ft.isShort) != nil}
	}
	_, isStale := ft.staleCgroup(pod)
	return note.Attempt{Resource: r, From: pod.Size[r], To: amount, Node: pod.Spec.NodeName, IsShort: ft.isShort(pod), AwaitsRepair: isStale}
}

// checkNotRefused keeps a pod from asking its kubelet again at once for a request that it had no room for.
func (ft *fitter) checkNotRefused(pod *replica, r pods.Resource, amount pods.Amount) *Action {
	if why := ft.note.WhyNoRoom(ft.attempt(pod, r, amount)); why != "" {
		return lackRoom(pod, "%s", why)
	}
	return nil
}

// checkNotFailed refuses an amount that goes at least as far as one that was taken back. The pod is nil for new pods.
func (ft *fitter) checkNotFailed(pod *replica, r pods.Resource, want pods.Amount) *Action {
	failure := ft.note.FindFailure(ft.attempt(pod, r, want))
	if failure == nil {
		return nil
	}
	if r == pods.Memory && ft.followsUsage() {
		return constrain(model.NotInPlace, "%s", ft.note.Describe(failure))
	}
	return constrain("earlier failure", "%s", ft.note.Describe(failure))
}
