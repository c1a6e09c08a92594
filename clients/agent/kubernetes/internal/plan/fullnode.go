package plan

import (
	"cmp"
	"slices"
	"strings"

	"github.com/tidemark-project/tidemark/clients/agent/kubernetes/internal/pods"
	"github.com/tidemark-project/tidemark/internal/kube"
)

// What a full node cannot grant is still noted for new pods, which may run elsewhere, and a limit may rise there without its request.
// The rules of this file keep the note in step with both.

// maxVolumeSamples is of how many pods the agent reads the volumes, to tell whether a workload is bound to its nodes. Replicas nearly
// always have volumes of one kind.
const maxVolumeSamples = 5

// mayRunElsewhere reports whether new pods may get a size that the nodes of the present ones cannot grant.
func (p *planner) mayRunElsewhere() bool {
	if len(p.set.Nodes()) == 0 || p.failure() != nil { // They have recently found no node with such a size.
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
	pod := p.findPod(func(pod *replica) bool {
		isRefused := pod.IsBlocked() && pod.Size[r] != pod.Granted[r]
		return isRefused && amount.Exceeds(pod.Granted[r])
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
func (p *planner) noteAhead(pod *replica, want pods.Size) *Action {
	if p.isRollingOutNote() {
		return nil // The template has the size.
	}
	note := p.draftRaise(pod.Granted)
	before := pods.SizeOf(note.Size)
	if note.Ahead && !before.IsBelow(want) {
		return nil
	}
	size, _ := p.fitNote(before, before.GrownTo(want))
	if size == before && note.Ahead {
		return nil
	}
	if !pod.Granted.IsBelow(size) || !p.mayRunElsewhere() {
		return nil
	}
	if size != before && !note.Ahead {
		note.Previous = new(before.Requirements())
	}
	note.Size, note.Ahead = size.Requirements(), true
	return write(Noted, NextStepDelay, "noted "+size.String()+" for new pods, although the node "+pod.Spec.NodeName+" has no room for that", p.setNote(note))
}

// noteRefusedSize deals with a raise that a kubelet has not granted. New pods get it if they may run elsewhere, and if only room is
// lacking. Otherwise they are kept from it, as they could not start.
func (p *planner) noteRefusedSize() *Action {
	if p.note == nil || p.isRollingOutNote() {
		return nil
	}
	return p.firstAction(func(pod *replica) *Action {
		if !pod.IsBlocked() {
			return nil
		}
		noted := pods.SizeOf(p.note.Size)
		granted := noted
		for _, r := range pods.Resources {
			if pod.Size[r].Exceeds(pod.Granted[r]) && noted[r].Exceeds(pod.Granted[r]) {
				granted[r] = pod.Granted[r]
			}
		}
		switch {
		case !pod.IsDeferred():
		case p.note.Ahead && !noted.IsBelow(pod.Size):
			return nil
		case granted == noted && !p.isShort(pod):
			return nil // That saves reading the cluster for as long as the resize waits.
		case p.mayRunElsewhere():
			return p.noteAhead(pod, pod.Size)
		}
		if granted == noted {
			return nil
		}
		note := *p.note
		lowerNoteToGranted(&note, granted)
		return write(Noted, NextStepDelay, "noted "+granted.String()+" for new pods, as the node of the pod "+pod.Name+" has granted no more", p.setNote(&note))
	})
}

// reviewFullSize takes back a noted size that no pod has and that is no longer recommended, as after a pin. It also removes the note's
// mark once all pods have caught up.
func (p *planner) reviewFullSize() *Action {
	if !p.note.IsAhead() || len(p.pods) == 0 {
		return nil
	}
	r, note, noted := p.Recommendation, *p.note, pods.SizeOf(p.note.Size)
	var wanted pods.Size
	for _, pod := range p.pods {
		recommended := pod.Granted.Resized(pods.SizeFromAPI(r.GetRecommended(), r.GetRecommendedLimits()))
		for _, size := range []pods.Size{pod.Granted, p.resized(pod.Granted, p.target), recommended} {
			wanted = pods.Size{pods.CPU: wanted[pods.CPU].AtLeast(size[pods.CPU]), pods.Memory: wanted[pods.Memory].AtLeast(size[pods.Memory])}
		}
	}
	size := noted
	for _, r := range pods.Resources {
		isWithdrawn := wanted[r].Request < noted[r].Request
		if r == pods.Memory && note.LimitAlone { // The server knows nothing of a request that has yet to follow its limit.
			wanted[r].Request, isWithdrawn = wanted[r].Limit, wanted[r].Limit < noted[r].Limit
		}
		if isWithdrawn {
			size[r] = wanted[r].AtMost(noted[r])
		}
	}
	if size != noted {
		lowerNote(&note, size)
		return p.unlessRejected(write(Noted, NextStepDelay, "noted "+size.String()+" for new pods, as more is no longer recommended", p.setNote(&note)))
	}
	if p.set.CountMissing() > 0 || p.findPod(func(pod *replica) bool { return pod.Spec.NodeName == "" || pod.Granted.IsBelow(noted) }) != nil {
		return nil
	}
	note.Ahead = false
	return p.unlessRejected(write(Noted, NextStepDelay, "all of its pods have the noted size of "+noted.String(), SetNote{&note}))
}

// mayRaiseLimitAlone reports whether a pod's limit may rise above a request that it equals, where the node has no room for that. No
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

// markLimitAlone records in a note that a pod's memory limit leaves its request. It reports whether that is news.
func markLimitAlone(note *kube.Note, has, gets pods.Size) bool {
	leavesRequest := has[pods.Memory].Limit == has[pods.Memory].Request && gets[pods.Memory].Limit > gets[pods.Memory].Request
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
	if target := &p.target[pods.Memory]; p.raises(pods.Memory) {
		target.Request = target.Capacity()
	}
}

// completeRequest has the memory request of the next pod follow a limit that rose alone, as far as there is room by now.
func (p *planner) completeRequest() *Action {
	if p.note == nil || !p.note.LimitAlone {
		return nil
	}
	isApart := func(pod *replica) bool { return pod.Granted[pods.Memory].Limit > pod.Granted[pods.Memory].Request }
	if p.findPod(func(pod *replica) bool { return isApart(pod) || pod.IsResizing() }) == nil {
		note, size := *p.note, pods.SizeOf(p.note.Size)
		size[pods.Memory].Request = size[pods.Memory].Capacity()
		note.Size, note.LimitAlone = size.Requirements(), false
		return p.unlessRejected(write(Noted, NextStepDelay, "the memory requests of its pods have followed their limits", SetNote{&note}))
	}
	p.revisitAfter(BlockedInterval) // No event of the workload says that there is room.
	return p.firstAction(func(pod *replica) *Action {
		if !isApart(pod) || pod.IsResizing() {
			return nil
		}
		if _, isStale := p.staleCgroup(pod); isStale || !pod.IsRunning() {
			return nil // Its limit has to come into force first.
		}
		want := pod.Size
		want[pods.Memory].Request = want[pods.Memory].Limit
		size, _ := p.fitPod(pod, want)
		if size == pod.Size || pod.RestartReason(size) != "" {
			return nil
		}
		return write(ResizedPod, NextStepDelay, "resized the pod "+pod.Name+" in place: "+pod.Size.DescribeChange(size), pod.resize(size))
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
func (p *planner) checkNotRefused(pod *replica, r pods.Resource, amount pods.Amount) *Action {
	refusal := p.refusal(pod)
	if refusal == nil || pods.SizeOf(refusal.Size)[r].Request == 0 {
		return nil
	}
	has := pod.Size[r].Request
	if amount.Request <= has && pods.SizeOf(refusal.Size)[r].Request > has {
		return nil // The limit alone has not been refused.
	}
	if !amount.Exceeds(pod.Size[r]) {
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
