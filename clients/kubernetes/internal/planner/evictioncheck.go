package planner

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/tidemark-project/tidemark/clients/kubernetes/internal/note"
	"github.com/tidemark-project/tidemark/clients/kubernetes/internal/pods"
	"github.com/tidemark-project/tidemark/clients/kubernetes/internal/room"
	"github.com/tidemark-project/tidemark/internal/kube"
	tidemarkv1 "github.com/tidemark-project/tidemark/proto/tidemark/v1"
)

// sidecarOutage is how long a sidecar may keep a pod from being ready before the pod is evicted although its main container runs.
const sidecarOutage = 30 * time.Second

// usualStart is how long a new pod of a rollout may be unready before the rollout counts as stuck.
const usualStart = time.Minute

const (
	allowsNoRestart = " allows no restart (`disruption: none`)"
	needsWebhook    = "without the admission webhook (--admission-listen), a new pod would have the template's size"
)

// evictionChecker decides every eviction, and no other code creates an EvictPod. The agent evicts a pod that cannot get its size in place,
// so that the controller creates a successor. The webhook gives that new pod the noted size, which is stored in the note, the agent's
// annotation on the workload.
//
// The agent cannot know what the scheduler, an autoscaler or a policy engine will do with the successor, so it evicts only where being
// wrong is harmless. The methods whose names begin with "why" return a reason against the eviction, for people to read, or "" if they have
// none. whyStays asks these questions in order:
//
//  1. Do Tidemark's policy and the pod's annotations allow the disruption (whyNotAllowed)?
//  2. Would all data survive (whyDataAreLost)?
//  3. Would a successor with the noted size be created and admitted (whyNoSuccessor)?
//  4. Is the gain worth a restart (gainsTooLittle)?
//  5. Is no other pod being replaced, and have there not been too many evictions (whyNotItsTurn)?
//  6. Does a node certainly have room, that is, free capacity (findCertainRoom)? If not, may the successor wait (whyNotLeftPending)?
//  7. Has the API server not rejected this eviction already (whyRefused)?
//
// A pod serves if it does useful work, if only between its OOM kills. Most checks are stricter for such a pod than for one that is down.
// The note records each eviction as a move. Tidemark's policy for a container allows one of three levels of disruption, in rising order:
// none, rolling (one replica at a time while others serve), and restart (even a single replica).
type evictionChecker struct {
	*facts // what is known about the container that is being sized, its workload and its pods

	guard       *guard
	placement   *placement
	roomChecker *roomChecker
}

// eviction is a request to replace a pod by one with the noted size.
type eviction struct {
	pod *replica
	// isHealthy says that the pod is not being OOM-killed, so that its eviction is a restart like any other.
	isHealthy bool
	// takesLentCPU says that the successor also starts with the temporary CPU that is recommended for a surge of load.
	takesLentCPU bool
	// makesRoomFor is a Pending pod of the agent's own rollout that needs the room of the evicted pod, and so is its successor. It may be
	// nil.
	makesRoomFor *replica
}

// evict returns the writes of an eviction, or says why the pod stays.
func (c *evictionChecker) evict(e eviction) (writes []Write, whyNot string) {
	pod := e.pod
	if pod.Spec.NodeName == "" {
		return []Write{EvictPod{Pod: pod.Pod}}, "" // The pod has never run, and has neither data nor room to lose.
	}
	if why := c.whyStays(e); why != "" {
		return nil, why
	}
	leaving := kube.Leaving{Pod: pod.UID, Name: pod.Name, From: pod.Spec.NodeName, Placed: c.set.CountPlaced(), TakesLentCPU: e.takesLentCPU}
	if node := c.findCertainRoom(e); node != nil && node.Name != leaving.From {
		leaving.To = node.Name
	}
	n := c.note.RecordEviction(note.Eviction{Leaving: leaving, Size: pod.Granted, LacksRoom: c.needsOtherNode(e)})
	if c.successorUsesEarlierTemplate(pod) {
		// The successor will come from an earlier revision of the template, so the note has to state its memory as a minimum.
		n = n.RecordLeastMemory(c.successorSize(e)[pods.Memory])
	}
	probe := ProbeEviction{Pod: pod.Pod, Container: c.Container, Size: c.successorSize(e), NeedsWebhook: c.needsWebhook(e), Serves: c.serves(e)}
	// Dry runs come first. The note is written before the eviction, so that an agent which stops in between still knows of it.
	return slices.Concat([]Write{probe}, c.setNoteIfChanged(n), []Write{EvictPod{Pod: pod.Pod, recorded: &n}}), ""
}

// whyStays runs all checks for a pod that has a node. It says why the pod is not evicted now, or returns "" if it may be.
func (c *evictionChecker) whyStays(e eviction) string {
	if why := c.whyNotAllowed(e); why != "" {
		return why
	}
	if why := c.whyDataAreLost(e); why != "" {
		return why
	}
	if e.makesRoomFor != nil {
		return cmp.Or(c.whyNotMakingRoom(e), c.whyRefused(e.pod))
	}
	if why := c.whyNoSuccessor(e); why != "" {
		return why
	}
	if c.gainsTooLittle(e) {
		return "it still serves, and a new pod would have hardly more memory"
	}
	if why := c.whyNotItsTurn(e); why != "" {
		return why
	}
	if c.findCertainRoom(e) == nil {
		if why := c.whyNotLeftPending(e); why != "" {
			return c.placement.describeUncertainty(e.pod) + ", and " + why
		}
	}
	return c.whyRefused(e.pod)
}

// whyNotMakingRoom checks an eviction that makes room for a pod of a rollout. That successor exists already, and has passed admission.
func (c *evictionChecker) whyNotMakingRoom(e eviction) string {
	switch {
	case c.serves(e):
		return "it still serves, and its rollout replaces it once a node has room"
	// Others counts the pods that are terminating or lack the container.
	case c.set.Others > 0:
		return "another pod is being replaced"
	case !c.note.IsBeingEvicted(e.pod.Replica) && c.note.Moves().HaveReachedLimit(c.Workload.Replicas):
		return "its earlier moves have not helped"
	case c.placement.whyUncertain(e.pod) != "", !c.placement.requirePlacer(e.pod).MakesRoomFor(e.makesRoomFor.UID):
		return "the new pod " + e.makesRoomFor.Name + " might not get its room"
	default:
		return ""
	}
}

// whyCannotMove says what would keep a healthy pod on its node once that node is full, even if other nodes have room.
func (c *evictionChecker) whyCannotMove(pod *replica) string {
	if c.Agent.Webhook == NoWebhook {
		return needsWebhook
	}
	e := eviction{pod: pod, isHealthy: true}
	return cmp.Or(c.whyNotAllowed(e), c.whyDataAreLost(e))
}

// whyNotAllowed checks the policies of all containers in the pod, and the pod's own annotations against disruption.
func (c *evictionChecker) whyNotAllowed(e eviction) string {
	pod := e.pod
	if IsHeld(c.Recommendation) {
		return "its changes are on hold"
	}
	if c.Workload.Kind == pods.CronJob {
		return "its Job would lose its work"
	}
	if !e.isHealthy && !c.isSized(pods.Memory) {
		return "its policy does not size its memory"
	}
	// A pod that has never got past its init containers is not disrupted by a replacement, but its owner may not want it to move.
	isDisruption := pod.HasStarted() || c.needsOtherNode(e)
	if disruption, whose := c.strictestDisruption(); disruption < rolling && isDisruption {
		if c.ledger().IsUnderKarpenter(pod.Replica) && pod.doNotDisruptAnnotation(c.now) == "" {
			return whose + allowsNoRestart + ", which does not keep the node autoscaler from evicting it"
		}
		return whose + allowsNoRestart
	}
	if annotation := pod.doNotDisruptAnnotation(c.now); annotation != "" && c.serves(e) {
		return fmt.Sprintf("it serves, and asks not to be disrupted (%s)", annotation)
	}
	if e.isHealthy {
		return c.whyNotRestarted(pod)
	}
	if c.isMain() || !c.guard.hasWorkToLose(pod) {
		return ""
	}
	// Only a sidecar is being OOM-killed, and the eviction would interrupt the main container.
	if pod.UnreadyFor(c.now) < sidecarOutage {
		return "its main container runs, and the pod has been unready for less than 30 seconds"
	}
	return c.guard.checkUnprotected("its main container runs", pod).reason()
}

// whyNotRestarted checks the conditions for the restart of a healthy pod.
func (c *evictionChecker) whyNotRestarted(pod *replica) string {
	const why = "it would restart"
	if disruption, whose := c.strictestDisruption(); disruption < restart && c.Workload.Replicas <= 1 {
		return why + ", but " + whose + " does not allow restarting a single replica"
	}
	return cmp.Or(c.guard.checkNoOtherChange(), c.guard.checkAllReady(), c.guard.checkDisruptionBudgets(why, pod)).reason()
}

// strictestDisruption returns the most disruption that the policies of all containers in the pod allow, and names the strictest policy for
// a message.
func (c *evictionChecker) strictestDisruption() (strictest tidemarkv1.Disruption, whose string) {
	strictest, whose = c.Recommendation.GetPolicyDisruption(), "its policy"
	for _, container := range slices.Sorted(maps.Keys(c.PodRecommendations)) {
		other := c.PodRecommendations[container].GetPolicyDisruption()
		if other == tidemarkv1.Disruption_DISRUPTION_UNSPECIFIED {
			continue // The server has not evaluated that container.
		}
		if other < strictest && container != c.Container {
			whose = "the policy of its container " + container
		}
		strictest = min(strictest, other)
	}
	return strictest, whose
}

// whyDataAreLost checks whether the successor would lose access to data: on the pod's node, in a claim that is deleted with the pod, or in
// an ephemeral volume.
func (c *evictionChecker) whyDataAreLost(e eviction) string {
	pod := e.pod
	if why := c.placement.whyCannotLeaveNode(pod); why != "" && !c.returnsToItsNode(e) {
		return why
	}
	if name, _ := c.placement.findVolume(pod, func(volume Volume) bool { return volume.GoesWithPod }); name != "" {
		return "the claim of its volume " + name + " would be deleted with it"
	}
	if disruption, _ := c.strictestDisruption(); disruption >= restart || !pod.HasStarted() {
		return ""
	}
	for _, name := range pod.EphemeralData() {
		if !pod.MayLose(name) {
			return "it would lose the data in its volume " + name + ", which takes `disruption: restart`"
		}
	}
	return ""
}

// returnsToItsNode reports whether the successor fits on the pod's node, and the scheduler can choose no other node for it.
func (c *evictionChecker) returnsToItsNode(e eviction) bool {
	if c.needsOtherNode(e) {
		return false
	}
	if c.placement.whyTiedToNode(e.pod) != "" {
		return true
	}
	return len(c.requireConstraints().Nodes) == 1 && !c.placement.canAddNode(e.pod, e.pod.Size)
}

// whyNoSuccessor checks that the pod's controller would create a pod with the noted size, and that the API server would admit that pod.
func (c *evictionChecker) whyNoSuccessor(e eviction) string {
	pod, w := e.pod, c.Workload
	if c.needsWebhook(e) && c.Agent.Webhook != WebhookRegistered {
		return needsWebhook
	}
	if resource := w.Resource(); resource != nil && resource.Paused() != "" {
		return "its operator is paused, and would make no successor"
	}
	if w.OnDelete && c.set.HasOutdatedPods() {
		return "a new pod would also get changes of the template that the update strategy OnDelete holds back"
	}
	if c.set.WaitsForEarlierPod(pod.Replica) {
		return "its StatefulSet creates no successor until the pods before it are ready"
	}
	if err := c.requireConstraints().Err; err != nil {
		return fmt.Sprintf("the agent cannot tell whether a successor would be admitted (%v)", err)
	}
	if name := c.ledger().FindExceededQuota(pod.Replica); name != "" {
		return "the ResourceQuota " + name + " is exceeded already, and would admit no successor"
	}
	var obstacle *Action
	size := c.successorSize(e)
	for _, r := range pods.Resources {
		raise := room.Raise{Resource: r, From: pod.Size[r], To: size[r]}
		obstacle = cmp.Or(obstacle, c.roomChecker.checkLimitRanges(pod, r, size[r]), c.roomChecker.checkQuotas([]*pods.Replica{pod.Replica}, 0, raise))
	}
	return obstacle.reason()
}

// gainsTooLittle reports whether a pod that still does useful work between its OOM kills would be restarted for hardly more memory.
func (c *evictionChecker) gainsTooLittle(e eviction) bool {
	// If the pod's cgroup still has an earlier limit (isStale), the pod has less than its status says, and a new pod gains more.
	if _, isStale := c.staleCgroup(e.pod); isStale || e.isHealthy || !c.serves(e) {
		return false
	}
	return !isUsefulRaise(e.pod.Granted[pods.Memory].Capacity(), c.successorSize(e)[pods.Memory].Capacity())
}

// whyNotItsTurn lets the agent evict only one pod at a time. It also limits the number of evictions (the note's moves), so that a fault of
// the cluster cannot cause evictions without end.
func (c *evictionChecker) whyNotItsTurn(e eviction) string {
	pod, moves := e.pod, c.note.Moves()
	isCounted := c.note.IsBeingEvicted(pod.Replica) // An earlier attempt to evict this pod has failed, and is among the moves already.
	// A pod that is down and has no data loses nothing, and if its node has room, each successor has more memory than the last. Such
	// evictions have a higher limit.
	onlyGains := !c.serves(e) && !c.needsOtherNode(e) && len(pod.EphemeralData()) == 0
	areUsedUp := moves.HaveReachedLimit(c.Workload.Replicas)
	if onlyGains {
		areUsedUp = moves.HaveReachedHardLimit(c.Workload.Replicas)
	}
	if !isCounted && areUsedUp {
		return "its earlier moves have not helped"
	}
	if !isCounted && !e.takesLentCPU && c.hasReplacementFailed(pod) {
		return "replacing its predecessor did not help"
	}
	if c.isReplacingOtherPod(pod) || c.racesWithRollout(pod) {
		return "another pod is being replaced"
	}
	if !c.serves(e) && len(pod.EphemeralData()) == 0 {
		return ""
	}
	// The successor of the last evicted pod is not ready yet: it may still be copying its data from this pod, or this pod may be doing its
	// work.
	starting := c.findPod(func(other *replica) bool {
		isNewer := other.CreationTimestamp.After(pod.CreationTimestamp.Time)
		return isNewer && !other.IsReady() && c.anyNote(func(n note.Note) bool { return n.Moves().MayHaveLedTo(other.Replica, time.Time{}) })
	})
	if starting != nil {
		return "the new pod " + starting.Name + " has to be ready first"
	}
	return ""
}

// hasReplacementFailed reports whether evictions have turned out not to give this workload's pods more memory. That is so if the pod may
// itself be the successor of a recently evicted pod, and no other such successor has started with more memory. The noted size then does not
// reach new pods, and another eviction would not help either.
func (c *evictionChecker) hasReplacementFailed(pod *replica) bool {
	if c.Agent.IsStarting(pod.CreationTimestamp.Time) {
		return false // The pod may have been created before the webhook was there to give it the noted size.
	}
	// Only the evictions count that were made within note.RetrySize, and since the noted size last changed.
	lately := c.now.Add(-min(note.RetrySize, c.since(c.note.ChangeTime())))
	mayBeSuccessor := func(other *replica) bool {
		return other.CreationTimestamp.After(lately) && c.note.Moves().MayHaveLedTo(other.Replica, lately)
	}
	hasStartedWithMore := func(other *replica) bool {
		return mayBeSuccessor(other) && !other.IsAmountFromAgent(pods.Memory) && other.Granted[pods.Memory].Exceeds(pod.Granted[pods.Memory])
	}
	return mayBeSuccessor(pod) && c.findPod(hasStartedWithMore) == nil
}

// anyNote reports whether the note of any container of the workload matches. Each container has its own note, which records only the
// evictions that were made for that container.
func (c *evictionChecker) anyNote(matches func(note.Note) bool) bool {
	return slices.ContainsFunc(note.Containers(c.Workload), func(container string) bool {
		return matches(note.Read(c.Workload, container, c.now).RecordReplicas(c.set))
	})
}

// isReplacingOtherPod reports whether another eviction is unfinished, or a replica is missing or has yet to start.
func (c *evictionChecker) isReplacingOtherPod(own *replica) bool {
	if !c.note.IsBeingEvicted(own.Replica) && c.anyNote(func(n note.Note) bool { return n.UnfinishedEviction() != nil }) {
		return true
	}
	if !c.Workload.Ordered && len(c.pods) < int(c.Workload.Replicas) {
		return true
	}
	if c.set.Others > 0 && !c.Workload.HasReplicaSets() { // Only a ReplicaSet creates a successor while a pod terminates.
		return true
	}
	return c.findPod(func(pod *replica) bool {
		// A pod whose init container keeps being OOM-killed will not start by itself, so there is no use in waiting for it.
		if pod.HasStarted() || c.findKilledFollower(pod) != nil {
			return false
		}
		if pod.IsBarredFromNodes() {
			return false // The pod waits for something other than room, possibly for ever.
		}
		return c.since(pod.CreationTimestamp.Time) < maxNodeStart
	}) != nil
}

// racesWithRollout reports whether a rollout may be about to remove the pod's successor. The successor would hold its room while it
// terminates, and the rollout's next pod would preempt other pods for lack of that room.
func (c *evictionChecker) racesWithRollout(own *replica) bool {
	if !c.Workload.HasReplicaSets() || !room.MayPreempt(own.Pod) {
		return false
	}
	// A rollout may be active if the controller has not seen the latest change, or a pod of another revision is starting.
	return !c.Workload.Seen || c.findPod(func(pod *replica) bool {
		isStarting := !pod.IsReady() && c.since(pod.CreationTimestamp.Time) < usualStart
		return isStarting && kube.ReleaseOf(pod.Pod) != kube.ReleaseOf(own.Pod)
	}) != nil
}

// findCertainRoom returns a node that is certain to take the successor, or nil. It prefers the pod's own node.
func (c *evictionChecker) findCertainRoom(e eviction) *corev1.Node {
	pod, size := e.pod, c.successorSize(e)
	if pod.IsOnFargate() {
		return &corev1.Node{} // Each pod gets a machine of its size.
	}
	if c.placement.whyUncertain(pod) != "" {
		return nil
	}
	// The placer predicts what the scheduler would do. total is the size of the whole successor, with all its containers.
	//
	// A ReplicaSet creates the successor while the evicted pod is still terminating and holds its room (overlaps). The scheduler does not
	// wait for that room, so it may preempt other pods (preempts). If the successor fits beside the terminating pod and within the quotas,
	// it needs no such wait (comesAtOnce).
	placer, total := c.placement.requirePlacer(pod), c.successor(pod).TotalSize(size)
	overlaps := c.Workload.HasReplicaSets()
	preempts := overlaps && placer.WouldPreemptBesidePod(total)
	comesAtOnce := overlaps && placer.SuccessorFitsBesidePod(total) && c.roomChecker.checkNewPod(size) == nil
	if !preempts && !c.needsOtherNode(e) && (comesAtOnce || placer.WhyNotOwnNode(total) == "") {
		return c.ledger().NodeOf(pod.Replica)
	}
	if c.placement.whyCannotLeaveNode(pod) != "" {
		return nil
	}
	return c.placement.findOtherNode(pod, size)
}

// whyNotLeftPending checks an eviction whose successor may find no node. It says what would be lost in that case.
func (c *evictionChecker) whyNotLeftPending(e eviction) string {
	// A pod that serves may be evicted without certain room only if an autoscaler can add a node, and the pod is either healthy or has a
	// policy that asks to move pods which are short of resources.
	mayWaitForNode := (e.isHealthy || c.Recommendation.GetMovesWhenShort()) && c.placement.canAddNode(e.pod, c.successorSize(e))
	if c.serves(e) && !mayWaitForNode {
		return "it still serves, which is better than to wait for a node"
	}
	return c.whyPendingHarms(e)
}

// whyPendingHarms checks that a successor which finds no node could fall back to the evicted pod's size and node, and that it would preempt
// no other pod.
func (c *evictionChecker) whyPendingHarms(e eviction) string {
	pod, placer, next := e.pod, c.placement.requirePlacer(e.pod), c.successor(e.pod)
	if why := placer.WhyNotOwnNode(next.TotalSize(pod.Granted)); why != "" && !c.mustMoveForSpread(e) {
		return why
	}
	newSize := c.successorSize(e)
	// The agent never goes below an amount that somebody has just written into the template.
	keepsEdit := c.note.IsEdited(pods.Memory) && newSize[pods.Memory] == c.note.Template()[pods.Memory]
	if keepsEdit && newSize[pods.Memory].Request > pod.Granted[pods.Memory].Request && !c.placement.canAddNode(pod, newSize) {
		return "its successor would have the memory of its edited template, and could not go back to less"
	}
	if placer.WouldPreempt(next.TotalSize(newSize)) {
		return "its successor would preempt pods of lower priority"
	}
	return ""
}

// mustMoveForSpread reports whether a replica is down, its topology spread constraints rule out its own node for the successor, and another
// node has room. The successor could never fall back to the old node, so the replica would stay down for good if the eviction required
// that.
func (c *evictionChecker) mustMoveForSpread(e eviction) bool {
	placer := c.placement.requirePlacer(e.pod)
	if c.serves(e) || placer.UnknownConstraint() != room.UnknownSpread || c.set.HasOutdatedPods() {
		return false
	}
	return placer.IsSpreadAway() && c.placement.findOtherNode(e.pod, c.successorSize(e)) != nil
}

// whyRefused returns the API server's answer if it has rejected the eviction or the note in this step, with the remedy if a
// PodDisruptionBudget is in the way. Only the text of the answer tells a PodDisruptionBudget from other causes.
func (c *evictionChecker) whyRefused(pod *replica) string {
	switch err := cmp.Or(c.Rejections[EvictPod{Pod: pod.Pod}.ID()], c.Rejections[SetNote{}.ID()]); {
	case err == nil:
		return ""
	case strings.Contains(err.Error(), "more than one PodDisruptionBudget"):
		return "more than one PodDisruptionBudget covers it, so Kubernetes refuses every eviction: narrow their selectors, or delete one"
	case strings.Contains(err.Error(), "disruption budget"):
		return "a PodDisruptionBudget forbids it; `unhealthyPodEvictionPolicy: AlwaysAllow` in the budget lets pods go that are down"
	default:
		return err.Error()
	}
}

// lastRefusal returns why the API server has refused the last eviction or the dry run of its successor, or "". Refusals because of a
// PodDisruptionBudget are left out.
func (c *evictionChecker) lastRefusal() string {
	for _, pod := range c.pods {
		// whyRefused returns the error's own text unless a PodDisruptionBudget is the cause.
		if err := c.Rejections[EvictPod{Pod: pod.Pod}.ID()]; err != nil && c.whyRefused(pod) == err.Error() {
			return err.Error()
		}
	}
	return c.History.refusedEviction
}

// serves reports whether the pod does useful work, if only between its OOM kills.
func (c *evictionChecker) serves(e eviction) bool { return e.isHealthy || e.pod.Serves(c.now) }

func (c *evictionChecker) successorSize(e eviction) pods.Size {
	size := e.pod.Size.Overlaid(c.nextSizeOf(e.pod))
	if e.takesLentCPU {
		return c.withLentCPU(size)
	}
	return size
}

func (c *evictionChecker) needsWebhook(e eviction) bool {
	return e.takesLentCPU || c.nextSizeOf(e.pod) != c.note.Template()
}

// needsOtherNode reports whether the pod's node has no room for the successor, according to its kubelet or to the requests of the pods on
// that node.
func (c *evictionChecker) needsOtherNode(e eviction) bool {
	pod, size := e.pod, c.successorSize(e)
	switch {
	case e.isHealthy: // A healthy pod is evicted only because its node is full.
		return true
	case !pod.Granted.IsBelow(size):
		return false
	case pod.IsDeferred(), pod.IsOnFargate():
		return true
	case c.note.HadNoRoomOn(pod.Spec.NodeName) && !c.requireConstraints().SeesAllPods: // The kubelet knows pods that the agent does not.
		return true
	default:
		return !c.placement.requirePlacer(pod).FitsOwnNode(c.successor(pod).TotalSize(size))
	}
}
