package plan

import (
	"cmp"
	"slices"
	"strings"

	corev1 "k8s.io/api/core/v1"

	"github.com/tidemark-project/tidemark/internal/kube"
)

// What a full node cannot grant is still noted for new pods, which may run elsewhere, and a limit may rise there without its request.
// The rules of this file keep the note in step with both.

// maxVolumeSamples is of how many pods the agent reads the volumes, to tell whether a workload is bound to its nodes. Replicas nearly
// always have volumes of one kind.
const maxVolumeSamples = 5

// mayRunElsewhere reports whether new pods may get a size that the nodes of the present ones cannot grant.
func (p *planner) mayRunElsewhere() bool {
	if len(p.ownNodes()) == 0 || p.failure() != nil { // They have recently found no node with such a size.
		return false
	}
	if p.findPod((*replica).isRefusedForGood) != nil {
		return false // Another node may refuse the size for the same reason.
	}
	if p.mayTakeSiblingsRoom() && p.findPod(p.staysDown) == nil {
		return false // That risk is worth taking only for a replica that is down.
	}
	byName := slices.SortedFunc(slices.Values(p.pods), func(a, b *replica) int { return strings.Compare(a.Name, b.Name) })
	isBound := false
	for _, pod := range byName[:min(len(byName), maxVolumeSamples)] {
		isBound = p.whyBound(pod) != "" || isBound // All are asked, so that the agent reads their volumes in one go.
	}
	return !isBound
}

// staysDown reports whether a pod is out of memory although it has got all that its node had for it.
func (p *planner) staysDown(pod *replica) bool {
	if pod.isReady() || !p.isShort(pod) {
		return false
	}
	if pod.isDeferred() {
		return true
	}
	isAboutToGrow := pod.wanted[Memory].capacity() > pod.size[Memory].capacity()
	return !isAboutToGrow && pod.wasKilledSinceResize()
}

// mayTakeSiblingsRoom reports whether a larger new pod could keep another replica from starting for good. If two are replaced at once on
// nodes that are full, the first takes the room of both. Usually it then gives that back in place (giveback.go), but not every pod can.
func (p *planner) mayTakeSiblingsRoom() bool {
	if p.Workload.replicas == 1 {
		return false
	}
	if p.restartsStuckResizes() {
		return true
	}
	return slices.ContainsFunc(resources, func(r Resource) bool {
		for _, follows := range p.followersIn(p.pods[0]) {
			if follows[r] {
				return true // The pod would go on reserving the size of its init container.
			}
		}
		return restartsFor(p.pods[0].container, r)
	})
}

// checkNextNodes stops a raise of the note with which new pods would find no node. A size that is larger than every node is cut to
// what the present nodes can grant, or to the room that another is known to have.
func (p *planner) checkNextNodes(r Resource, has, amount Amount, want Size) *Action {
	obstacle := cmp.Or(p.checkGranted(r, has, amount), p.checkNodes(r, has, amount, want))
	if obstacle == nil || !p.mayRunElsewhere() {
		return obstacle
	}
	if p.checkLargestNodeBut(nil, want) == nil {
		return nil // An autoscaler can add a node like one that exists.
	}
	size := p.pods[0].size
	size[r] = amount
	if p.hasRoomElsewhere(p.pods[0], size) {
		return nil
	}
	return obstacle
}

// checkGranted keeps new pods from a raise that a kubelet has refused for a running one.
func (p *planner) checkGranted(r Resource, has, amount Amount) *Action {
	if !amount.exceeds(has) {
		return nil
	}
	pod := p.findPod(func(pod *replica) bool {
		isRefused := pod.isBlocked() && pod.size[r] != pod.granted[r]
		return isRefused && amount.exceeds(pod.granted[r])
	})
	if pod == nil {
		return nil
	}
	return wait(BlockedInterval, "the node of the pod %s has not granted it", pod.Name)
}

// noteFullSize notes the target although a node has no room for it.
func (p *planner) noteFullSize() *Action {
	return p.firstAction(func(pod *replica) *Action {
		if !pod.constraint.isOnFullNode() {
			return nil
		}
		return p.noteAhead(pod, pod.allowed)
	})
}

// noteAhead notes as much of a size as new pods can have, because the node of a pod has no room for it. It returns nil if the note
// has that already.
func (p *planner) noteAhead(pod *replica, want Size) *Action {
	if p.isRollingOutNote() {
		return nil // The template has the size.
	}
	note := p.draftRaise(pod.granted)
	before := SizeOf(note.Size)
	if note.Ahead && !before.isBelow(want) {
		return nil
	}
	size, _ := p.fitNote(before, before.grownTo(want))
	if size == before && note.Ahead {
		return nil
	}
	if !pod.granted.isBelow(size) || !p.mayRunElsewhere() {
		return nil
	}
	if size != before && !note.Ahead {
		note.Previous = new(before.requirements())
	}
	note.Size, note.Ahead = size.requirements(), true
	return write(Noted, NextStepDelay, "noted "+size.String()+" for new pods, although the node "+pod.Spec.NodeName+" has no room for that", p.setNote(note))
}

// noteRefusedSize deals with a raise that a kubelet has not granted. New pods get it if they may run elsewhere, and if only room is
// lacking. Otherwise they are kept from it, as they could not start.
func (p *planner) noteRefusedSize() *Action {
	if p.note == nil || p.isRollingOutNote() {
		return nil
	}
	return p.firstAction(func(pod *replica) *Action {
		if !pod.isBlocked() {
			return nil
		}
		noted := SizeOf(p.note.Size)
		granted := noted
		for _, r := range resources {
			if pod.size[r].exceeds(pod.granted[r]) && noted[r].exceeds(pod.granted[r]) {
				granted[r] = pod.granted[r]
			}
		}
		switch {
		case !pod.isDeferred():
		case p.note.Ahead && !noted.isBelow(pod.size):
			return nil
		case granted == noted && !p.isShort(pod):
			return nil // That saves reading the cluster for as long as the resize waits.
		case p.mayRunElsewhere():
			return p.noteAhead(pod, pod.size)
		}
		if granted == noted {
			return nil
		}
		note := *p.note
		takeBackNote(&note, granted)
		return write(Noted, NextStepDelay, "noted "+granted.String()+" for new pods, as the node of the pod "+pod.Name+" has granted no more", p.setNote(&note))
	})
}

// reviewFullSize takes back a noted size that no pod has and that is no longer recommended, as after a pin. It also removes the note's
// mark once all pods have caught up.
func (p *planner) reviewFullSize() *Action {
	if !p.note.IsAhead() || len(p.pods) == 0 {
		return nil
	}
	r, note, noted := p.Recommendation, *p.note, SizeOf(p.note.Size)
	var wanted Size
	for _, pod := range p.pods {
		for _, size := range []Size{pod.granted, p.resized(pod.granted, p.target), pod.granted.resized(SizeFromAPI(r.GetRecommended(), r.GetRecommendedLimits()))} {
			wanted = Size{CPU: wanted[CPU].atLeast(size[CPU]), Memory: wanted[Memory].atLeast(size[Memory])}
		}
	}
	size := noted
	for _, r := range resources {
		isWithdrawn := wanted[r].Request < noted[r].Request
		if r == Memory && note.LimitAlone { // The server knows nothing of a request that has yet to follow its limit.
			wanted[r].Request, isWithdrawn = wanted[r].Limit, wanted[r].Limit < noted[r].Limit
		}
		if isWithdrawn {
			size[r] = wanted[r].atMost(noted[r])
		}
	}
	if size != noted {
		lowerNote(&note, size)
		return p.unlessRejected(write(Noted, NextStepDelay, "noted "+size.String()+" for new pods, as more is no longer recommended", p.setNote(&note)))
	}
	if p.countMissing() > 0 || p.findPod(func(pod *replica) bool { return pod.Spec.NodeName == "" || pod.granted.isBelow(noted) }) != nil {
		return nil
	}
	note.Ahead = false
	return p.unlessRejected(write(Noted, NextStepDelay, "all of its pods have the noted size of "+noted.String(), SetNote{&note}))
}

// mayRaiseLimitAlone reports whether a pod's limit may rise above a request that it equals, where the node has no room for that. No
// kubelet defers it. It overcommits the node, so it is only for a pod that suffers.
func (p *planner) mayRaiseLimitAlone(pod *replica, r Resource) bool {
	if pod.isGuaranteedBut(r) {
		return false // The API server refuses a resize that changes the QoS class.
	}
	if pod.isOnFargate() {
		return false // The machine has no more.
	}
	if r == CPU {
		return p.isBorrowing
	}
	return p.isShort(pod) || p.isRescue()
}

// markLimitAlone records in a note that a pod's memory limit leaves its request. It reports whether that is news.
func markLimitAlone(note *kube.Note, has, gets Size) bool {
	leavesRequest := has[Memory].Limit == has[Memory].Request && gets[Memory].Limit > gets[Memory].Request
	if note.LimitAlone || !leavesRequest {
		return false
	}
	note.LimitAlone = true
	return true
}

// keepLimitAndRequestEqual gives a raise of memory a request that equals its limit, while the two are apart only because of a full
// node. The server sees a limit above the request, and would keep it so for good.
func (p *planner) keepLimitAndRequestEqual() {
	if p.note == nil || !p.note.LimitAlone {
		return
	}
	if target := &p.target[Memory]; p.raises(Memory) {
		target.Request = target.capacity()
	}
}

// completeRequest has the memory request of the next pod follow a limit that rose alone, as far as there is room by now.
func (p *planner) completeRequest() *Action {
	if p.note == nil || !p.note.LimitAlone {
		return nil
	}
	isApart := func(pod *replica) bool { return pod.granted[Memory].Limit > pod.granted[Memory].Request }
	if p.findPod(func(pod *replica) bool { return isApart(pod) || pod.isResizing() }) == nil {
		note, size := *p.note, SizeOf(p.note.Size)
		size[Memory].Request = size[Memory].capacity()
		note.Size, note.LimitAlone = size.requirements(), false
		return p.unlessRejected(write(Noted, NextStepDelay, "the memory requests of its pods have followed their limits", SetNote{&note}))
	}
	p.revisitAfter(BlockedInterval) // No event of the workload says that there is room.
	return p.firstAction(func(pod *replica) *Action {
		if !isApart(pod) || pod.isResizing() {
			return nil
		}
		if _, isStale := p.staleCgroup(pod); isStale || !pod.isRunning() {
			return nil // Its limit has to come into force first.
		}
		want := pod.size
		want[Memory].Request = want[Memory].Limit
		size, _ := p.fitPod(pod, want)
		if size == pod.size || pod.restartReason(size) != "" {
			return nil
		}
		return write(ResizedPod, NextStepDelay, "resized the pod "+pod.Name+" in place: "+pod.size.describeChange(size), pod.resize(size))
	})
}

// refusal returns the recent refusal of a kubelet for lack of room, or nil if there is none on a pod's node.
func (p *planner) refusal(pod *replica) *kube.Failure {
	if p.note == nil || p.note.Refusal == nil {
		return nil
	}
	if !p.note.Refusal.IsOn(pod.Spec.NodeName) {
		return nil
	}
	if _, isStale := p.staleCgroup(pod); isStale {
		return p.note.Refusal // Another resize that waits would hold up the repair of the one that was granted.
	}
	return p.recent(p.note.Refusal)
}

// checkNotRefused keeps a pod from asking its kubelet again at once for a request that it had no room for.
func (p *planner) checkNotRefused(pod *replica, r Resource, amount Amount) *Action {
	refusal := p.refusal(pod)
	if refusal == nil || SizeOf(refusal.Size)[r].Request == 0 {
		return nil
	}
	has := pod.size[r].Request
	if amount.Request <= has && SizeOf(refusal.Size)[r].Request > has {
		return nil // The limit alone has not been refused.
	}
	if !amount.exceeds(pod.size[r]) {
		return nil
	}
	return lackRoom(pod, "%s", refusal.Reason)
}

// lackRoom returns the constraint that the node of a pod is full.
func lackRoom(pod *replica, format string, args ...any) *Action {
	action := constrain("node "+pod.Spec.NodeName, format, args...)
	action.lacksRoom, action.fullNode = true, pod.Spec.NodeName
	return action
}

// deferral returns the constraint of a pod whose resize waits for room, or nil.
func deferral(pod *replica) *Action {
	if !pod.isDeferred() {
		return nil
	}
	for _, r := range resources {
		if pod.size[r].Request > pod.granted[r].Request {
			return cutTo(lackRoom(pod, "%s", pod.describeDeferral()), r, pod.granted[r], pod.wanted[r])
		}
	}
	return nil
}

// describeDeferral leaves out the kubelet's numbers. They change with each pod on the node, and each new text is another report.
func (r *replica) describeDeferral() string {
	return "the node " + r.Spec.NodeName + " has no room, as the kubelet says"
}

// isRefusedForGood reports whether the kubelet refuses a raise for another reason than a lack of room.
func (r *replica) isRefusedForGood() bool {
	if !r.isBlocked() || r.isDeferred() {
		return false
	}
	return slices.ContainsFunc(resources, func(resource Resource) bool { return r.size[resource].exceeds(r.granted[resource]) })
}

// isDeferred reports whether the kubelet waits for room to make the agent's last resize of the container.
func (r *replica) isDeferred() bool {
	return r.isBlocked() && r.obstacle().Reason == corev1.PodReasonDeferred
}
