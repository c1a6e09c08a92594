package planner

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
	"time"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/equality"
	scheduling "k8s.io/component-helpers/scheduling/corev1"

	"github.com/tidemark-project/tidemark/clients/kubernetes/internal/pods"
	"github.com/tidemark-project/tidemark/clients/kubernetes/internal/room"
)

// maxVolumeSamples is the number of pods whose volumes the agent reads to tell whether a workload is tied to its nodes. Replicas nearly
// always have volumes of one kind.
const maxVolumeSamples = 5

// placement says where the successor of a pod could run, which is the pod that the controller creates when this one is deleted. When a node
// has no room for a raise in place, the answer decides whether new pods get the larger size anyway, and whether a pod may be evicted to get
// it.
//
// The methods answer four questions:
//
//   - May a successor run on another node at all? whyTiedToNode says that the scheduler has no choice. whyCannotLeaveNode adds the cases in
//     which the pod's volumes might not follow it. mayRunElsewhere answers for the whole workload, and also weighs the risks.
//   - Which node has room, that is, enough free capacity? findOtherNode predicts that, and whyUncertain says when the prediction is
//     unreliable.
//   - Could any node be large enough? checkLargestNode and canAddNode also consider the nodes that an autoscaler may add.
//   - What becomes of a new pod that does not fit? wouldPreempt and isStuckPending answer that.
//
// The size that these methods take is that of one container. TotalSize turns it into the size of the whole pod.
type placement struct{ *facts }

// mayRunElsewhere reports whether new pods may get a size that the nodes of the present pods cannot grant, because they may be scheduled on
// other nodes.
func (p *placement) mayRunElsewhere() bool {
	// The answer is no if no pod has a node, or if a new pod has recently failed to start with a larger size. The note, the agent's
	// annotation on the workload, records such failures.
	if len(p.set.Nodes()) == 0 || p.note.StartFailure() != nil {
		return false
	}
	isRefusedInPlace := p.note.ResizeFailure() != nil || p.findPod((*replica).IsRefusedForGood) != nil
	// A pod is short of memory if it is down after an OOM kill, or has had one recently. Only such a pod justifies another attempt.
	if isRefusedInPlace && p.findPod(p.isShortOfMemory) == nil {
		return false // Another node may refuse the size for the same reason.
	}
	if p.mayTakeSiblingsRoom() && p.findPod(p.staysShortOfMemory) == nil {
		return false // That risk is worth taking only for a replica that cannot get enough memory on its node.
	}
	byName := slices.SortedFunc(slices.Values(p.pods), func(a, b *replica) int { return strings.Compare(a.Name, b.Name) })
	isBound := false
	for _, pod := range byName[:min(len(byName), maxVolumeSamples)] {
		isBound = p.whyCannotLeaveNode(pod) != "" || isBound // Do not stop at the first, so that the agent reads all volumes in one go.
	}
	return !isBound
}

// staysShortOfMemory reports whether a pod was recently OOM-killed and its node cannot help: its resize is deferred, or it was killed again
// after the last raise that fits.
func (p *placement) staysShortOfMemory(pod *replica) bool {
	if !p.isShortOfMemory(pod) {
		return false
	}
	if pod.IsDeferred() {
		return true
	}
	isAboutToGrow := pod.Wanted[pods.Memory].Capacity() > pod.Size[pods.Memory].Capacity()
	return !isAboutToGrow && pod.WasKilledSinceResize()
}

// mayTakeSiblingsRoom reports whether a larger new pod could keep another replica from ever starting. If two replicas are replaced at once
// and the nodes are full, the first new pod takes the room that both have left.
func (p *placement) mayTakeSiblingsRoom() bool {
	if p.Workload.Replicas == 1 || p.Recommendation.GetMovesWhenShort() {
		return false // There is no other replica, or the service's policy accepts the risk in order to move pods that are short.
	}
	// The risk does not apply if an autoscaler can add a node, or if a pod that uses more than it requests would fit on another node.
	// pod.allowed is the size that the pod would get if its node and its quotas had room.
	hasRoomElsewhere := func(pod *replica) bool {
		isAbove := p.isAboveRequest(pod, pods.CPU) || p.isAboveRequest(pod, pods.Memory)
		return isAbove && p.findOtherNode(pod, pod.allowed) != nil
	}
	return !p.canAddNode(p.pods[0], p.pods[0].Size) && p.findPod(hasRoomElsewhere) == nil
}

// checkLargestNode refuses unless a node is large enough for a pod with a size, or an autoscaler can add such a node. The nodes in leftOut
// do not count, such as those that the pods have to leave.
func (p *placement) checkLargestNode(size pods.Size, leftOut map[string]bool) *Action {
	pod := p.sampleNewPod()
	needs := pod.TotalSize(size)
	// There is nothing to check if the nodes are unknown, or if --largest-node says that an autoscaler can add a node of this size.
	if p.requireConstraints().Nodes == nil || !p.Agent.LargestNode.IsBelow(needs) {
		return nil
	}
	if pod.IsOnFargate() {
		return nil // Each pod gets a node of its size.
	}
	name, largest := p.ledger().FindLargestNode(pod.Replica, needs, leftOut)
	if !largest.IsBelow(needs) {
		return nil
	}
	description := "there is no node for it"
	if name != "" {
		description = fmt.Sprintf("no suitable node has that much: the largest, %s, has %s", name, largest.InWholeMebibytes())
	}
	return refuseForConstraint("largest node", "a pod would need %s, but %s; if an autoscaler adds larger nodes, pass --largest-node", needs, description)
}

// canAddNode reports whether the agent knows of an autoscaler that may add a node for a pod with a size: --largest-node is large enough, or
// that flag is not set and Karpenter manages the pod's nodes. The sizes of the present nodes say nothing about that.
func (p *placement) canAddNode(pod *replica, size pods.Size) bool {
	if p.Agent.LargestNode != (pods.Size{}) {
		return !p.Agent.LargestNode.IsBelow(p.successor(pod).TotalSize(size))
	}
	return p.ledger().IsUnderKarpenter(pod.Replica)
}

// requirePlacer returns the Placer of a pod, which predicts on which nodes the scheduler could put its successor. If the snapshot lacks the
// pods of some nodes, it asks the agent to read them and then to repeat the whole decision. The answers of this attempt are then not used.
func (p *placement) requirePlacer(pod *replica) *room.Placer {
	p.found.needsAllPods = p.found.needsAllPods || !p.requireConstraints().HasAllNodes
	if pod.placer == nil {
		volumes := p.volumesOf(pod)
		pod.placer = p.ledger().Placer(pod.Pod, func(node *corev1.Node) bool { return reachesVolumes(volumes, node) })
	}
	return pod.placer
}

// findNodeWithRoom returns a node that meets a condition and seems to take the successor of a pod with a size, or nil.
func (p *placement) findNodeWithRoom(pod *replica, size pods.Size, meets func(*corev1.Node) bool) *corev1.Node {
	return p.requirePlacer(pod).FindNode(p.successor(pod).TotalSize(size), meets)
}

// findOtherNode is findNodeWithRoom for any node but the pod's. It returns nil if the agent does not see all pods.
func (p *placement) findOtherNode(pod *replica, size pods.Size) *corev1.Node {
	if !p.requireConstraints().SeesAllPods {
		return nil
	}
	return p.findNodeWithRoom(pod, size, func(node *corev1.Node) bool { return node.Name != pod.Spec.NodeName && p.canAttachVolumes(pod, node) })
}

// canAttachVolumes reports whether a node is known to stay within its limit on attached volumes if it gets those of a pod.
func (p *placement) canAttachVolumes(pod *replica, node *corev1.Node) bool {
	for _, volume := range p.volumesOf(pod) {
		limit, hasLimit := volume.Limits[node.Name]
		if volume.LimitsErr != nil || (hasLimit && p.requirePlacer(pod).CountVolumesOn(node.Name) > int(limit)) {
			return false
		}
	}
	return true
}

// whyUncertain says why a node that seems to take the successor of a pod might not take it. It returns "" if the prediction is reliable.
func (p *placement) whyUncertain(pod *replica) string {
	if known := p.requireConstraints(); !known.SeesAllPods || known.Nodes == nil {
		return "the agent may not see all pods and nodes"
	}
	if constraint := p.requirePlacer(pod).UnknownConstraint(); constraint != "" {
		return "the agent does not evaluate " + constraint
	}
	if p.set.HasOutdatedPods() && !pod.isPlacedLike(&p.Workload.Template.Spec) {
		return "its template asks for other nodes by now"
	}
	return ""
}

// isPlacedLike reports whether a pod has the node selector, affinity and topology spread of a template. The pod may have more, because
// admission can add to them.
func (r *replica) isPlacedLike(template *corev1.PodSpec) bool {
	constraintsOf := func(spec *corev1.PodSpec) corev1.PodSpec {
		return corev1.PodSpec{NodeSelector: spec.NodeSelector, Affinity: spec.Affinity, TopologySpreadConstraints: spec.TopologySpreadConstraints}
	}
	return equality.Semantic.DeepDerivative(constraintsOf(template), constraintsOf(&r.Spec))
}

// describeUncertainty tells a user that no other node is known to have room for a pod, and why the agent may not know of one.
func (p *placement) describeUncertainty(pod *replica) string {
	const noRoom = "no other node is known to have room"
	if why := p.whyUncertain(pod); why != "" {
		return noRoom + " (" + why + ")"
	}
	if name, volume := p.findVolume(pod, func(volume Volume) bool { return volume.LimitsErr != nil }); name != "" {
		return fmt.Sprintf("%s (the agent cannot tell which could attach its volume %s: %v)", noRoom, name, volume.LimitsErr)
	}
	return noRoom
}

// wouldPreempt reports whether one of count new pods might preempt another pod only because the agent has raised its container from smaller
// to size. The new pods are like the example.
func (p *placement) wouldPreempt(example *replica, count int64, smaller, size pods.Size) bool {
	if !room.MayPreempt(example.Pod) || !smaller.IsBelow(size) {
		return false
	}
	// An agent that does not see all pods cannot compute what is free. It expects a preemption only if the note says that a running pod
	// could not get this very size in place, as on a full node.
	if !p.requireConstraints().SeesAllPods {
		return p.note.IsAheadOfPods() && size.HasRequestsOf(p.note.Size())
	}
	placer, next := p.requirePlacer(example), p.successor(example)
	// A volume that could not be read may tie the pod to any zone. Free capacity on some node then proves nothing, unless the larger size
	// fits on every node on which the smaller one does.
	unknownVolume, _ := p.findVolume(example, func(volume Volume) bool { return volume.Err != nil })
	if unknownVolume != "" && !placer.FitsWhereverSmallerDoes(count, next.TotalSize(smaller), next.TotalSize(size)) {
		return placer.WouldPreempt(next.TotalSize(size))
	}
	return placer.WouldPreempt(next.TotalSize(size)) && !placer.HasRoomForMore(count, next.TotalSize(smaller), next.TotalSize(size))
}

// isStuckPending reports whether a pod has waited too long for a node with enough room, and no autoscaler is adding one. The wait counts
// from when the pod became unschedulable, or from the given time if that is later.
func (p *placement) isStuckPending(pod *replica, from time.Time) bool {
	if !pod.FindsNoRoom() {
		return false
	}
	pending := pod.Unschedulable().LastTransitionTime.Time
	waited := min(p.since(pending), p.since(from))
	if waited < maxPending {
		return false
	}
	if p.since(pending) < maxAnnouncement && p.ledger().IsUnderKarpenter(pod.Replica) {
		// Karpenter may still announce a node.
		return false
	}
	scaleUps := p.requireConstraints().ScaleUps
	if scaleUps == nil {
		// The agent cannot read the autoscaler's Events, so it waits longer.
		return waited >= 2*maxPending
	}
	// The pod is stuck unless an autoscaler has announced a node within maxNodeStart, the longest that a node may take to start. Events get
	// lost, so an announcement for another replica counts too in two cases. Either that replica still waits, or the announcement came no
	// earlier than maxPending before this pod began to wait.
	return p.findPod(func(other *replica) bool {
		announced := scaleUps[other.UID]
		isRelated := other.Spec.NodeName == "" || announced.After(pending.Add(-maxPending))
		return isRelated && p.since(announced) <= maxNodeStart
	}) == nil
}

// volumesOf returns the persistent volumes of a pod by the name of their claim. The agent reads volumes only on demand. If one is missing
// from the snapshot, volumesOf asks the agent to read it and then to repeat the whole decision.
func (p *placement) volumesOf(pod *replica) map[string]Volume {
	volumes := map[string]Volume{}
	for _, v := range pod.Spec.Volumes {
		if v.PersistentVolumeClaim == nil {
			continue
		}
		name := v.PersistentVolumeClaim.ClaimName
		volume, ok := p.requireConstraints().Volumes[name]
		if !ok && !slices.Contains(p.found.needsVolumes, name) {
			p.found.needsVolumes = append(p.found.needsVolumes, name)
		}
		volumes[name] = volume
	}
	return volumes
}

// reachesVolumes reports whether a pod could mount some volumes on a node. Those of a cloud are often bound to a zone.
func reachesVolumes(volumes map[string]Volume, node *corev1.Node) bool {
	for _, volume := range volumes {
		// Older volumes name their zone only in labels, and not in a node affinity.
		if !isInZoneOf(volume, node) {
			return false
		}
		if volume.Affinity == nil {
			continue
		}
		if matches, _ := scheduling.MatchNodeSelectorTerms(node, volume.Affinity); !matches { // An invalid selector matches no node.
			return false
		}
	}
	return true
}

// topologyLabels are the labels by which the scheduler ties a volume to a zone or a region, in addition to the volume's node affinity. The
// map leads from each label, deprecated or not, to its present name.
var topologyLabels = map[string]string{
	corev1.LabelTopologyZone: corev1.LabelTopologyZone, corev1.LabelFailureDomainBetaZone: corev1.LabelTopologyZone,
	corev1.LabelTopologyRegion: corev1.LabelTopologyRegion, corev1.LabelFailureDomainBetaRegion: corev1.LabelTopologyRegion,
}

// isInZoneOf reports whether a node is in the zone and region that the labels of a volume name. A node without any such label takes every
// volume.
func isInZoneOf(volume Volume, node *corev1.Node) bool {
	hasTopology, differs := false, false
	for label, present := range topologyLabels {
		hasTopology = hasTopology || node.Labels[label] != ""
		if places := volume.Labels[label]; places != "" { // A regional disk has several, as in "a__b".
			differs = differs || !slices.Contains(strings.Split(places, "__"), cmp.Or(node.Labels[label], node.Labels[present]))
		}
	}
	return !hasTopology || !differs
}

// whyCannotLeaveNode says why the successor of a pod could not or must not run on another node. It returns "" if it may.
func (p *placement) whyCannotLeaveNode(pod *replica) string {
	if why := p.whyTiedToNode(pod); why != "" {
		return why
	}
	if name := pod.FindNodeData(); name != "" {
		return fmt.Sprintf("its volume %s is a directory of its node", name)
	}
	if name, volume := p.findVolume(pod, func(volume Volume) bool { return volume.Err != nil }); name != "" {
		return fmt.Sprintf("the agent cannot tell whether its volume %s is local (%v)", name, volume.Err)
	}
	// This is a local volume without a node affinity. The scheduler would allow another node, but the data are not there.
	if name, _ := p.findVolume(pod, func(volume Volume) bool { return volume.IsLocal }); name != "" {
		return fmt.Sprintf("its volume %s is local to its node", name)
	}
	for _, v := range pod.Spec.Volumes {
		if claim := v.PersistentVolumeClaim; claim != nil && p.volumesOf(pod)[claim.ClaimName].AttachesOnce && p.countUsers(claim.ClaimName) > 1 {
			return fmt.Sprintf("other replicas keep its volume %s attached to its node", v.Name)
		}
	}
	return ""
}

// countUsers returns how many replicas use a PersistentVolumeClaim.
func (p *placement) countUsers(claim string) (count int) {
	for _, pod := range p.pods {
		if slices.ContainsFunc(pod.Spec.Volumes, func(v corev1.Volume) bool {
			return v.PersistentVolumeClaim != nil && v.PersistentVolumeClaim.ClaimName == claim
		}) {
			count++
		}
	}
	return count
}

// whyTiedToNode says why the scheduler can put the successor of a pod only on the same node. It returns "" if another node is possible.
func (p *placement) whyTiedToNode(pod *replica) string {
	node := p.ledger().NodeOf(pod.Replica)
	switch {
	case p.Workload.Kind == pods.DaemonSet:
		return "it belongs to a DaemonSet"
	case p.Workload.Template.Spec.NodeName != "", pod.asksForNode(node):
		return "its spec names its node"
	}
	if name, _ := p.findVolume(pod, func(volume Volume) bool { return namesNode(volume.Affinity, node) }); name != "" {
		return fmt.Sprintf("its volume %s is local to its node", name)
	}
	return ""
}

// findVolume returns the first persistent volume of a pod that matches, with its name in the pod. The name is empty if there is none.
func (p *placement) findVolume(pod *replica, matches func(Volume) bool) (string, Volume) {
	volumes := p.volumesOf(pod)
	for _, v := range pod.Spec.Volumes {
		if claim := v.PersistentVolumeClaim; claim != nil && matches(volumes[claim.ClaimName]) {
			return v.Name, volumes[claim.ClaimName]
		}
	}
	return "", Volume{}
}

// asksForNode reports whether the node selector or the affinity of the pod allows only one node.
func (r *replica) asksForNode(node *corev1.Node) bool {
	if r.Spec.NodeSelector[corev1.LabelHostname] != "" {
		return true
	}
	if r.Spec.Affinity == nil || r.Spec.Affinity.NodeAffinity == nil {
		return false
	}
	return namesNode(r.Spec.Affinity.NodeAffinity.RequiredDuringSchedulingIgnoredDuringExecution, node)
}

// namesNode reports whether each term of a selector asks for a node by its name. Drivers of local volumes use labels of their own for that,
// such as openebs.io/nodename, so a requirement with any key counts if its value is the node's name.
func namesNode(selector *corev1.NodeSelector, node *corev1.Node) bool {
	if selector == nil {
		return false
	}
	isName := func(r corev1.NodeSelectorRequirement) bool {
		if r.Operator != corev1.NodeSelectorOpIn || len(r.Values) != 1 {
			return false
		}
		return slices.Contains([]string{node.Name, node.Labels[corev1.LabelHostname]}, r.Values[0]) || r.Key == corev1.LabelHostname
	}
	return !slices.ContainsFunc(selector.NodeSelectorTerms, func(term corev1.NodeSelectorTerm) bool {
		return !slices.ContainsFunc(slices.Concat(term.MatchExpressions, term.MatchFields), isName)
	})
}
