package plan

import (
	"cmp"
	"slices"
	"strings"

	"github.com/tidemark-project/tidemark/clients/agent/kubernetes/internal/note"
	"github.com/tidemark-project/tidemark/clients/agent/kubernetes/internal/pods"
)

// What a full node cannot grant is still noted for new pods, which may run elsewhere, and a limit may rise there without its request.

// maxVolumeSamples is of how many pods the agent reads the volumes, to tell whether a workload is bound to its nodes. Replicas nearly
// always have volumes of one kind.
const maxVolumeSamples = 5

// mayRunElsewhere reports whether new pods may get a size that the nodes of the present ones cannot grant.
func (p *planner) mayRunElsewhere() bool {
	if len(p.set.Nodes()) == 0 || p.note.Failure() != nil { // They have recently found no node with such a size.
		return false
	}
	if p.findPod((*replica).IsRefusedForGood) != nil {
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
	if pod.IsReady() || !p.isShort(pod) {
		return false
	}
	if pod.IsDeferred() {
		return true
	}
	isAboutToGrow := pod.Wanted[pods.Memory].Capacity() > pod.Size[pods.Memory].Capacity()
	return !isAboutToGrow && pod.WasKilledSinceResize()
}

// mayTakeSiblingsRoom reports whether a larger new pod could keep another replica from starting for good. If two are replaced at once on
// nodes that are full, the first takes the room of both. Usually it then shrinks in place (sibling.go), but not every pod can.
func (p *planner) mayTakeSiblingsRoom() bool {
	if p.Workload.Replicas == 1 {
		return false
	}
	if p.Workload.RestartsStuckResizes() {
		return true
	}
	return slices.ContainsFunc(pods.Resources, func(r pods.Resource) bool {
		for _, follows := range p.followersIn(p.pods[0]) {
			if follows[r] {
				return true // The pod would go on reserving the size of its init container.
			}
		}
		return pods.RestartsFor(p.pods[0].Container, r)
	})
}

// checkNextNodes stops a raise of the note with which new pods would find no node. A size that is larger than every node is cut to
// what the present nodes can grant, or to the room that another is known to have.
func (p *planner) checkNextNodes(r pods.Resource, has, amount pods.Amount, want pods.Size) *Action {
	obstacle := cmp.Or(p.checkGranted(r, has, amount), p.checkNodes(r, has, amount, want))
	if obstacle == nil || !p.mayRunElsewhere() {
		return obstacle
	}
	if p.checkLargestNode(want, nil) == nil {
		return nil // An autoscaler can add a node like one that exists.
	}
	size := p.pods[0].Size
	size[r] = amount
	if p.hasRoomElsewhere(p.pods[0], size) {
		return nil
	}
	return obstacle
}

// checkGranted keeps new pods from a raise that a kubelet has refused for a running one.
func (p *planner) checkGranted(r pods.Resource, has, amount pods.Amount) *Action {
	if !amount.Exceeds(has) {
		return nil
	}
	pod := cmp.Or(p.findUngranted(r, amount), p.findPod(func(pod *replica) bool { return p.checkNotRefused(pod, r, amount) != nil }))
	if pod == nil {
		return nil
	}
	return wait(BlockedInterval, "the node of the pod %s has not granted it", pod.Name)
}

// findUngranted returns a pod whose kubelet refuses it a raise, and has granted less than an amount. It returns nil if there is none.
func (p *planner) findUngranted(r pods.Resource, amount pods.Amount) *replica {
	isUngranted := func(pod *replica) bool {
		return pod.IsBlocked() && pod.Size[r].Exceeds(pod.Granted[r]) && amount.Exceeds(pod.Granted[r])
	}
	return cmp.Or(p.findPod(func(pod *replica) bool { return isUngranted(pod) && !pod.IsDeferred() }), p.findPod(isUngranted))
}

// mayRaiseLimitAlone reports whether a pod's limit may rise above a request that it equals, where its node or quota has no room for that. No
// kubelet defers it. It overcommits the node, so it is only for a pod that suffers.
func (p *planner) mayRaiseLimitAlone(pod *replica, r pods.Resource) bool {
	if pod.IsGuaranteedBut(r) {
		return false // The API server refuses a resize that changes the QoS class.
	}
	if pod.IsOnFargate() {
		return false // The machine has no more.
	}
	if r == pods.CPU {
		return p.isBorrowing
	}
	return p.isShort(pod) || p.isRescue()
}

// keepLimitAndRequestEqual gives a raise of memory a request that equals its limit, while the two are apart only because of a full
// node. The server sees a limit above the request, and would keep it so for good.
func (p *planner) keepLimitAndRequestEqual() {
	if !p.note.HasLimitAlone() {
		return
	}
	if target := &p.target[pods.Memory]; p.raises(pods.Memory) {
		target.Request = target.Capacity()
	}
}

// attempt describes a change to the note. The pod is nil for new pods.
func (p *planner) attempt(pod *replica, r pods.Resource, amount pods.Amount) note.Attempt {
	if pod == nil {
		return note.Attempt{Resource: r, To: amount}
	}
	_, isStale := p.staleCgroup(pod)
	return note.Attempt{Resource: r, From: pod.Size[r], To: amount, Node: pod.Spec.NodeName, IsShort: p.isShort(pod), AwaitsRepair: isStale}
}

// checkNotRefused keeps a pod from asking its kubelet again at once for a request that it had no room for.
func (p *planner) checkNotRefused(pod *replica, r pods.Resource, amount pods.Amount) *Action {
	if why := p.note.WhyNoRoom(p.attempt(pod, r, amount)); why != "" {
		return lackRoom(pod, "%s", why)
	}
	return nil
}

// checkNotFailed refuses an amount that goes at least as far as one that was taken back. The pod is nil for new pods.
func (p *planner) checkNotFailed(pod *replica, r pods.Resource, want pods.Amount) *Action {
	if p.note.MayTry(p.attempt(pod, r, want)) {
		return nil
	}
	return constrain("earlier failure", "%s", p.note.DescribeFailure())
}

// lackRoom returns the constraint that the node of a pod is full.
func lackRoom(pod *replica, format string, args ...any) *Action {
	action := constrain("node "+pod.Spec.NodeName, format, args...)
	action.lacksRoom, action.fullNode = true, pod.Spec.NodeName
	return action
}

// deferral returns the constraint of a pod whose resize waits for room, or nil.
func deferral(pod *replica) *Action {
	if !pod.IsDeferred() {
		return nil
	}
	for _, r := range pods.Resources {
		if pod.Size[r].Request > pod.Granted[r].Request {
			return cutTo(lackRoom(pod, "%s", pod.describeDeferral()), r, pod.Granted[r], pod.Wanted[r])
		}
	}
	return nil
}

// describeDeferral leaves out the kubelet's numbers. They change with each pod on the node, and each new text is another report.
func (r *replica) describeDeferral() string {
	return "the node " + r.Spec.NodeName + " has no room, as the kubelet says"
}
