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

// gate decides every eviction, and no other code makes an EvictPod. The agent cannot know what the scheduler, an autoscaler or a policy
// engine will do, so it evicts only where being wrong is harmless.
type gate struct {
	*facts

	guard     *guard
	placement *placement
	budgets   *budgets
}

// eviction is a pod that a rule would like to have replaced by one with the noted size.
type eviction struct {
	pod *replica
	// isHealthy says that the pod is not being killed, so that its eviction is a restart like any other.
	isHealthy bool
	// takesLentCPU says that the successor also starts with the service's temporary CPU.
	takesLentCPU bool
	// givesWayTo is a pod of the agent's own rollout that waits for the pod's room, and so is its successor. It may be nil.
	givesWayTo *replica
}

// evict returns the writes of an eviction, or says why the pod stays.
func (g *gate) evict(e eviction) (writes []Write, whyNot string) {
	pod := e.pod
	if pod.Spec.NodeName == "" {
		return []Write{EvictPod{Pod: pod.Pod}}, "" // It has never run, and has neither data nor room to lose.
	}
	if why := g.whyStays(e); why != "" {
		return nil, why
	}
	leaving := kube.Leaving{Pod: pod.UID, Name: pod.Name, From: pod.Spec.NodeName, Placed: g.set.CountPlaced(), TakesLentCPU: e.takesLentCPU}
	if node := g.findCertainRoom(e); node != nil && node.Name != leaving.From {
		leaving.To = node.Name
	}
	n := g.note.RecordEviction(note.Eviction{Leaving: leaving, Has: pod.Granted, LacksRoom: g.needsOtherNode(e)})
	if g.returnsFromEarlierTemplate(pod) {
		n = n.RecordLeastMemory(g.successorSize(e)[pods.Memory])
	}
	probe := ProbeEviction{Pod: pod.Pod, Container: g.Container, Size: g.successorSize(e), NeedsWebhook: g.needsWebhook(e), Serves: g.serves(e)}
	return slices.Concat([]Write{probe}, g.setNoteIfChanged(n), []Write{EvictPod{Pod: pod.Pod, recorded: &n}}), ""
}

// whyStays says why a pod that has a node is not evicted now, or nothing if it may be.
func (g *gate) whyStays(e eviction) string {
	if why := g.whyNotAllowed(e); why != "" {
		return why
	}
	if why := g.whyDataAreLost(e); why != "" {
		return why
	}
	if e.givesWayTo != nil {
		return cmp.Or(g.whyNotGivingWay(e), g.whyRefused(e.pod))
	}
	if why := g.whyNoSuccessor(e); why != "" {
		return why
	}
	if g.gainsTooLittle(e) {
		return "it still serves, and a new pod would have hardly more memory"
	}
	if why := g.whyNotItsTurn(e); why != "" {
		return why
	}
	if g.findCertainRoom(e) == nil {
		if why := g.whyNotLeftPending(e); why != "" {
			return g.placement.describeUncertainty(e.pod) + ", and " + why
		}
	}
	return g.whyRefused(e.pod)
}

// whyNotGivingWay is about a pod whose successor exists already, and has been admitted.
func (g *gate) whyNotGivingWay(e eviction) string {
	switch {
	case g.serves(e):
		return "it still serves, and its rollout replaces it once a node has room"
	case g.set.Others > 0:
		return "another pod is being replaced"
	case !g.note.IsLeaving(e.pod.Replica) && g.note.Moves().AreUsedUp(g.Workload.Replicas):
		return "its earlier moves have not helped"
	case g.placement.whyUncertain(e.pod) != "", !g.placement.requirePlacer(e.pod).MakesRoomFor(e.givesWayTo.UID):
		return "the new pod " + e.givesWayTo.Name + " might not get its room"
	default:
		return ""
	}
}

// whyCannotMove says what would keep a healthy pod on its node once that is full, whatever room the others have.
func (g *gate) whyCannotMove(pod *replica) string {
	if g.Agent.Webhook == NoWebhook {
		return needsWebhook
	}
	e := eviction{pod: pod, isHealthy: true}
	return cmp.Or(g.whyNotAllowed(e), g.whyDataAreLost(e))
}

// whyNotAllowed is about the policies of the pod's services, and what the pod asks for itself.
func (g *gate) whyNotAllowed(e eviction) string {
	pod := e.pod
	if IsHeld(g.Recommendation) {
		return "its changes are on hold"
	}
	if g.Workload.Kind == pods.CronJob {
		return "its Job would lose its work"
	}
	if !e.isHealthy && !g.isSized(pods.Memory) {
		return "its policy does not size its memory"
	}
	// A pod that has never got past its init containers is not disrupted by a replacement, but its owner may not want it to move.
	isDisruption := pod.HasStarted() || g.needsOtherNode(e)
	if disruption, whose := g.strictestDisruption(); disruption < rolling && isDisruption {
		if g.ledger().IsUnderKarpenter(pod.Replica) && pod.protection(g.now) == "" {
			return whose + allowsNoRestart + ", which does not keep the node autoscaler from evicting it"
		}
		return whose + allowsNoRestart
	}
	if annotation := pod.protection(g.now); annotation != "" && g.serves(e) {
		return fmt.Sprintf("it serves, and asks not to be disrupted (%s)", annotation)
	}
	if e.isHealthy {
		return g.whyNotRestarted(pod)
	}
	if g.isMain() || !g.guard.hasWorkToLose(pod) {
		return ""
	}
	if pod.UnreadyFor(g.now) < sidecarOutage {
		return "its main container runs, and the pod has been unready for less than 30 seconds"
	}
	return g.guard.checkUnprotected("its main container runs", pod).reason()
}

func (g *gate) whyNotRestarted(pod *replica) string {
	const why = "it would restart"
	if disruption, whose := g.strictestDisruption(); disruption < restart && g.Workload.Replicas <= 1 {
		return why + ", but " + whose + " does not allow restarting a single replica"
	}
	return cmp.Or(g.guard.checkQuiet(), g.guard.checkAllReady(), g.guard.checkDisruptionBudgets(why, pod)).reason()
}

// strictestDisruption returns what all services of the pod allow, and whose policy that is.
func (g *gate) strictestDisruption() (strictest tidemarkv1.Disruption, whose string) {
	strictest, whose = g.Recommendation.GetPolicyDisruption(), "its policy"
	for _, container := range slices.Sorted(maps.Keys(g.PodRecommendations)) {
		other := g.PodRecommendations[container].GetPolicyDisruption()
		if other == tidemarkv1.Disruption_DISRUPTION_UNSPECIFIED {
			continue // It has not been evaluated.
		}
		if other < strictest && container != g.Container {
			whose = "the policy of its container " + container
		}
		strictest = min(strictest, other)
	}
	return strictest, whose
}

// whyDataAreLost is about the volumes that the successor would not get.
func (g *gate) whyDataAreLost(e eviction) string {
	pod := e.pod
	if why := g.placement.whyBound(pod); why != "" && !g.returnsToItsNode(e) {
		return why
	}
	if name, _ := g.placement.findVolume(pod, func(volume Volume) bool { return volume.GoesWithPod }); name != "" {
		return "the claim of its volume " + name + " would be deleted with it"
	}
	if disruption, _ := g.strictestDisruption(); disruption >= restart || !pod.HasStarted() {
		return ""
	}
	for _, name := range pod.EphemeralData() {
		if !pod.MayLose(name) {
			return "it would lose the data in its volume " + name + ", which takes `disruption: restart`"
		}
	}
	return ""
}

// returnsToItsNode reports whether the successor fits on the pod's node, and the scheduler has no other for it.
func (g *gate) returnsToItsNode(e eviction) bool {
	if g.needsOtherNode(e) {
		return false
	}
	if g.placement.whyPinned(e.pod) != "" {
		return true
	}
	return len(g.requireConstraints().Nodes) == 1 && !g.placement.canAddNode(e.pod, e.pod.Size)
}

// whyNoSuccessor is about whether the pod's controller would create a pod with the noted size, and the API server admit it.
func (g *gate) whyNoSuccessor(e eviction) string {
	pod, w := e.pod, g.Workload
	if g.needsWebhook(e) && g.Agent.Webhook != WebhookRegistered {
		return needsWebhook
	}
	if resource := w.Resource(); resource != nil && resource.Paused() != "" {
		return "its operator is paused, and would make no successor"
	}
	if w.OnDelete && g.set.HasOutdatedPods() {
		return "a new pod would also get changes of the template that the update strategy OnDelete holds back"
	}
	if g.set.WaitsForEarlierPod(pod.Replica) {
		return "its StatefulSet creates no successor until the pods before it are ready"
	}
	if err := g.requireConstraints().Err; err != nil {
		return fmt.Sprintf("the agent cannot tell whether a successor would be admitted (%v)", err)
	}
	if name := g.ledger().FindExceededQuota(pod.Replica); name != "" {
		return "the ResourceQuota " + name + " is exceeded already, and would admit no successor"
	}
	var obstacle *Action
	size := g.successorSize(e)
	for _, r := range pods.Resources {
		raise := room.Raise{Resource: r, From: pod.Size[r], To: size[r]}
		obstacle = cmp.Or(obstacle, g.budgets.checkLimitRanges(pod, r, size[r]), g.budgets.checkQuotas([]*pods.Replica{pod.Replica}, 0, raise))
	}
	return obstacle.reason()
}

// gainsTooLittle reports whether a pod that serves between its kills would restart for nothing.
func (g *gate) gainsTooLittle(e eviction) bool {
	if _, isStale := g.staleCgroup(e.pod); isStale || e.isHealthy || !g.serves(e) {
		return false
	}
	return !isUsefulRaise(e.pod.Granted[pods.Memory].Capacity(), g.successorSize(e)[pods.Memory].Capacity())
}

// whyNotItsTurn lets pods go one at a time, and no fault of the cluster make them go for ever.
func (g *gate) whyNotItsTurn(e eviction) string {
	pod, moves := e.pod, g.note.Moves()
	isCounted := g.note.IsLeaving(pod.Replica) // Its eviction is among the moves already, and has only failed.
	// A pod that is down has nothing to lose, and where its node has room, each successor has more memory than the last.
	onlyGains := !g.serves(e) && !g.needsOtherNode(e) && len(pod.EphemeralData()) == 0
	areUsedUp := moves.AreUsedUp(g.Workload.Replicas)
	if onlyGains {
		areUsedUp = moves.AreAllUsedUp(g.Workload.Replicas)
	}
	if !isCounted && areUsedUp {
		return "its earlier moves have not helped"
	}
	if !isCounted && !e.takesLentCPU && g.hasReplacementFailed(pod) {
		return "replacing its predecessor did not help"
	}
	if g.isReplacingOtherPod(pod) || g.racesWithRollout(pod) {
		return "another pod is being replaced"
	}
	if !g.serves(e) && len(pod.EphemeralData()) == 0 {
		return ""
	}
	// The last successor may still be copying its data from this pod, or this pod may be doing its work.
	starting := g.findPod(func(other *replica) bool {
		isNewer := other.CreationTimestamp.After(pod.CreationTimestamp.Time)
		return isNewer && !other.IsReady() && g.anyNote(func(n note.Note) bool { return n.Moves().MayHaveLedTo(other.Replica, time.Time{}) })
	})
	if starting != nil {
		return "the new pod " + starting.Name + " has to be ready first"
	}
	return ""
}

// hasReplacementFailed reports whether a pod may be the successor of an evicted one, and no such pod has started with the noted size. The
// next one would not either.
func (g *gate) hasReplacementFailed(pod *replica) bool {
	if g.Agent.IsStarting(pod.CreationTimestamp.Time) {
		return false // It may have been created before the webhook was there to give it that size.
	}
	lately := g.now.Add(-min(note.RetrySize, g.since(g.note.Changed())))
	mayBeSuccessor := func(other *replica) bool {
		return other.CreationTimestamp.After(lately) && g.note.Moves().MayHaveLedTo(other.Replica, lately)
	}
	hasStartedWell := func(other *replica) bool {
		return mayBeSuccessor(other) && !other.HasOwnAmount(pods.Memory) && other.Granted[pods.Memory].Exceeds(pod.Granted[pods.Memory])
	}
	return mayBeSuccessor(pod) && g.findPod(hasStartedWell) == nil
}

// anyNote reports whether the note of any container matches. Each of the pod's services records its own evictions.
func (g *gate) anyNote(matches func(note.Note) bool) bool {
	return slices.ContainsFunc(note.Containers(g.Workload), func(container string) bool {
		return matches(note.Read(g.Workload, container, g.now).RecordReplicas(g.set))
	})
}

// isReplacingOtherPod reports whether a replica is missing or has yet to start.
func (g *gate) isReplacingOtherPod(own *replica) bool {
	if !g.note.IsLeaving(own.Replica) && g.anyNote(func(n note.Note) bool { return n.Leaving() != nil }) {
		return true
	}
	if !g.Workload.Ordered && len(g.pods) < int(g.Workload.Replicas) {
		return true
	}
	if g.set.Others > 0 && !g.Workload.HasReplicaSets() { // Only a ReplicaSet creates a successor while a pod terminates.
		return true
	}
	return g.findPod(func(pod *replica) bool {
		if pod.HasStarted() || g.findKilledFollower(pod) != nil {
			return false
		}
		if pod.IsBarredFromNodes() {
			return false // It may wait for good.
		}
		return g.since(pod.CreationTimestamp.Time) < maxNodeStart
	}) != nil
}

// racesWithRollout reports whether a rollout may be about to remove a pod's successor. That would hold its room while it terminates, and
// its next pod would preempt others for the lack of it.
func (g *gate) racesWithRollout(own *replica) bool {
	if !g.Workload.HasReplicaSets() || !room.MayPreempt(own.Pod) {
		return false
	}
	return !g.Workload.Seen || g.findPod(func(pod *replica) bool {
		isStarting := !pod.IsReady() && g.since(pod.CreationTimestamp.Time) < usualStart
		return isStarting && kube.ReleaseOf(pod.Pod) != kube.ReleaseOf(own.Pod)
	}) != nil
}

// findCertainRoom returns a node that is certain to take the successor, or nil. The pod's own comes first.
func (g *gate) findCertainRoom(e eviction) *corev1.Node {
	pod, size := e.pod, g.successorSize(e)
	if pod.IsOnFargate() {
		return &corev1.Node{} // Each pod gets a machine of its size.
	}
	if g.placement.whyUncertain(pod) != "" {
		return nil
	}
	// A ReplicaSet makes the successor while the pod still holds its room, and the scheduler would not wait for that before it preempts.
	placer, total := g.placement.requirePlacer(pod), g.successor(pod).TotalSize(size)
	overlaps := g.Workload.HasReplicaSets()
	preempts := overlaps && placer.WouldPreemptBesideItself(total)
	comesAtOnce := overlaps && placer.FitsBesideItself(total) && g.budgets.checkNewPod(size) == nil
	if !preempts && !g.needsOtherNode(e) && (comesAtOnce || placer.WhyNoReturn(total) == "") {
		return g.ledger().NodeOf(pod.Replica)
	}
	if g.placement.whyBound(pod) != "" {
		return nil
	}
	return g.placement.findOtherNode(pod, size)
}

// whyNotLeftPending says what would be lost if the successor found no node.
func (g *gate) whyNotLeftPending(e eviction) string {
	mayWaitForNode := (e.isHealthy || g.Recommendation.GetMovesWhenShort()) && g.placement.canAddNode(e.pod, g.successorSize(e))
	if g.serves(e) && !mayWaitForNode {
		return "it still serves, which is better than to wait for a node"
	}
	return g.whyPendingHarms(e)
}

// whyPendingHarms is about the way back of a successor that finds no node, and about the pods that it could preempt.
func (g *gate) whyPendingHarms(e eviction) string {
	pod, placer, next := e.pod, g.placement.requirePlacer(e.pod), g.successor(e.pod)
	if why := placer.WhyNoReturn(next.TotalSize(pod.Granted)); why != "" && !g.followsItsSpread(e) {
		return why
	}
	gets := g.successorSize(e)
	keepsEdit := g.note.IsEdited(pods.Memory) && gets[pods.Memory] == g.note.Template()[pods.Memory] // The agent takes none back.
	if keepsEdit && gets[pods.Memory].Request > pod.Granted[pods.Memory].Request && !g.placement.canAddNode(pod, gets) {
		return "its successor would have the memory of its edited template, and could not go back to less"
	}
	if placer.WouldPreempt(next.TotalSize(gets)) {
		return "its successor would preempt pods of lower priority"
	}
	return ""
}

// followsItsSpread reports whether a replica is down, and its spread closes its own node for the sake of one that has room. It would stay
// down for good if it waited for a way back.
func (g *gate) followsItsSpread(e eviction) bool {
	placer := g.placement.requirePlacer(e.pod)
	if g.serves(e) || placer.UnknownConstraint() != room.UnknownSpread || g.set.HasOutdatedPods() {
		return false
	}
	return placer.IsSpreadAway() && g.placement.findOtherNode(e.pod, g.successorSize(e)) != nil
}

// whyRefused has the API server's answer to the last attempt, with the remedy if a PodDisruptionBudget is in the way. Only the words of
// that answer tell a budget from other causes.
func (g *gate) whyRefused(pod *replica) string {
	switch err := cmp.Or(g.Rejections[EvictPod{Pod: pod.Pod}.ID()], g.Rejections[SetNote{}.ID()]); {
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

// lastRefusal returns why the API server has refused the last eviction or its successor, apart from budgets, or "".
func (g *gate) lastRefusal() string {
	for _, pod := range g.pods {
		if err := g.Rejections[EvictPod{Pod: pod.Pod}.ID()]; err != nil && g.whyRefused(pod) == err.Error() {
			return err.Error()
		}
	}
	return g.History.refusedEviction
}

func (g *gate) serves(e eviction) bool { return e.isHealthy || e.pod.Serves(g.now) }

func (g *gate) successorSize(e eviction) pods.Size {
	size := e.pod.Size.Overlaid(g.nextSizeOf(e.pod))
	if e.takesLentCPU {
		return g.withLentCPU(size)
	}
	return size
}

func (g *gate) needsWebhook(e eviction) bool {
	return e.takesLentCPU || g.nextSizeOf(e.pod) != g.note.Template()
}

// needsOtherNode reports whether the pod's node has no room for the successor, by the word of its kubelet or by the pods there.
func (g *gate) needsOtherNode(e eviction) bool {
	pod, size := e.pod, g.successorSize(e)
	switch {
	case e.isHealthy: // Nothing but a full node makes such a pod leave.
		return true
	case !pod.Granted.IsBelow(size):
		return false
	case pod.IsDeferred(), pod.IsOnFargate():
		return true
	case g.note.HadNoRoomOn(pod.Spec.NodeName) && !g.requireConstraints().SeesAllPods: // The kubelet knows pods that the agent does not.
		return true
	default:
		return !g.placement.requirePlacer(pod).FitsOwnNode(g.successor(pod).TotalSize(size))
	}
}
