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

// maxVolumeSamples is of how many pods the agent reads the volumes, to tell whether a workload is bound to its nodes. Replicas nearly
// always have volumes of one kind.
const maxVolumeSamples = 5

// placement says where the successor of a pod could run.
type placement struct{ *facts }

// mayRunElsewhere reports whether new pods may get a size that the nodes of the present ones cannot grant.
func (p *placement) mayRunElsewhere() bool {
	if len(p.set.Nodes()) == 0 || p.note.StartFailure() != nil { // They have recently found no node with such a size.
		return false
	}
	isRefusedInPlace := p.note.ResizeFailure() != nil || p.findPod((*replica).IsRefusedForGood) != nil
	if isRefusedInPlace && p.findPod(p.isShort) == nil {
		return false // Another node may refuse the size for the same reason.
	}
	if p.mayTakeSiblingsRoom() && p.findPod(p.staysShort) == nil {
		return false // That risk is worth taking only for a replica that cannot be rescued where it is.
	}
	byName := slices.SortedFunc(slices.Values(p.pods), func(a, b *replica) int { return strings.Compare(a.Name, b.Name) })
	isBound := false
	for _, pod := range byName[:min(len(byName), maxVolumeSamples)] {
		isBound = p.whyBound(pod) != "" || isBound // All are asked, so that the agent reads their volumes in one go.
	}
	return !isBound
}

// staysShort reports whether a pod is out of memory although it has got all that its node had for it.
func (p *placement) staysShort(pod *replica) bool {
	if !p.isShort(pod) {
		return false
	}
	if pod.IsDeferred() {
		return true
	}
	isAboutToGrow := pod.Wanted[pods.Memory].Capacity() > pod.Size[pods.Memory].Capacity()
	return !isAboutToGrow && pod.WasKilledSinceResize()
}

// mayTakeSiblingsRoom reports whether a larger new pod could keep another replica from starting for good. If two are replaced at once on
// nodes that are full, the first takes the room of both.
func (p *placement) mayTakeSiblingsRoom() bool {
	if p.Workload.Replicas == 1 || p.Recommendation.GetMovesWhenShort() {
		return false // Its policy takes that risk.
	}
	hasRoomElsewhere := func(pod *replica) bool {
		isAbove := p.isAboveRequest(pod, pods.CPU) || p.isAboveRequest(pod, pods.Memory)
		return isAbove && p.findOtherNode(pod, pod.allowed) != nil
	}
	return !p.canAddNode(p.pods[0], p.pods[0].Size) && p.findPod(hasRoomElsewhere) == nil
}

// checkLargestNode refuses unless there is a node that is large enough for a pod with a size, or an autoscaler can add one. Some nodes
// may be left out, such as those that the pods have to leave.
func (p *placement) checkLargestNode(size pods.Size, leftOut map[string]bool) *Action {
	pod := p.model()
	needs := pod.TotalSize(size)
	if p.requireConstraints().Nodes == nil || !p.Agent.LargestNode.IsBelow(needs) {
		return nil
	}
	if pod.IsOnFargate() {
		return nil // Each pod gets a node of its size.
	}
	name, has := p.ledger().FindLargestNode(pod.Replica, needs, leftOut)
	if !has.IsBelow(needs) {
		return nil
	}
	description := "there is no node for it"
	if name != "" {
		description = fmt.Sprintf("no suitable node has that much: the largest, %s, has %s", name, has.InWholeMebibytes())
	}
	return constrain("largest node", "a pod would need %s, but %s; if an autoscaler adds larger nodes, pass --largest-node", needs, description)
}

// canAddNode reports whether an autoscaler is known that may add a node for a pod with a size. Present nodes say nothing about that.
func (p *placement) canAddNode(pod *replica, size pods.Size) bool {
	if p.Agent.LargestNode != (pods.Size{}) {
		return !p.Agent.LargestNode.IsBelow(p.successor(pod).TotalSize(size))
	}
	return p.ledger().IsUnderKarpenter(pod.Replica)
}

// requirePlacer returns the room.Placer of a pod. It has Next called again unless the constraints have the pods of all nodes.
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

// canAttachVolumes reports whether a node is known to stay within its limits of volumes with those of a pod.
func (p *placement) canAttachVolumes(pod *replica, node *corev1.Node) bool {
	for _, volume := range p.volumesOf(pod) {
		limit, hasLimit := volume.Limits[node.Name]
		if volume.LimitsErr != nil || (hasLimit && p.requirePlacer(pod).CountVolumesOn(node.Name) > int(limit)) {
			return false
		}
	}
	return true
}

// whyUncertain says why a node that seems to take the successor of a pod might not, or nothing.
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

// isPlacedLike reports whether a pod has the constraints of a template. Admission may have added to its selector and its tolerations.
func (r *replica) isPlacedLike(template *corev1.PodSpec) bool {
	constraintsOf := func(spec *corev1.PodSpec) corev1.PodSpec {
		return corev1.PodSpec{NodeSelector: spec.NodeSelector, Affinity: spec.Affinity, TopologySpreadConstraints: spec.TopologySpreadConstraints}
	}
	return equality.Semantic.DeepDerivative(constraintsOf(template), constraintsOf(&r.Spec))
}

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

// wouldPreempt reports whether one of a number of new pods might preempt another pod because it has a size in place of a smaller one.
func (p *placement) wouldPreempt(like *replica, count int64, smaller, size pods.Size) bool {
	if !room.MayPreempt(like.Pod) || !smaller.IsBelow(size) {
		return false
	}
	if !p.requireConstraints().SeesAllPods { // All that is known is whether the nodes of its pods have had room for the size.
		return p.note.IsAhead() && size.Has(p.note.Size())
	}
	placer, next := p.requirePlacer(like), p.successor(like)
	unknown, _ := p.findVolume(like, func(volume Volume) bool { return volume.Err != nil }) // It may be in any zone.
	if unknown != "" && !placer.FitsWhereverSmallerDoes(count, next.TotalSize(smaller), next.TotalSize(size)) {
		return placer.WouldPreempt(next.TotalSize(size))
	}
	return placer.WouldPreempt(next.TotalSize(size)) && !placer.HasRoomForMore(count, next.TotalSize(smaller), next.TotalSize(size))
}

// isStranded reports whether a pod has found no room for too long, counted from a time at the earliest, and no node is on its way.
func (p *placement) isStranded(pod *replica, from time.Time) bool {
	if !pod.FindsNoRoom() {
		return false
	}
	pending := pod.Unschedulable().LastTransitionTime.Time
	waited := min(p.since(pending), p.since(from))
	if waited < maxPending {
		return false
	}
	if p.since(pending) < maxAnnouncement && p.ledger().IsUnderKarpenter(pod.Replica) {
		return false
	}
	scaleUps := p.requireConstraints().ScaleUps
	if scaleUps == nil {
		return waited >= 2*maxPending
	}
	// Events get lost, so a node that is announced for one pod counts for all that began to wait with it.
	return p.findPod(func(other *replica) bool {
		announced := scaleUps[other.UID]
		isRelated := other.Spec.NodeName == "" || announced.After(pending.Add(-maxPending))
		return isRelated && p.since(announced) <= maxNodeStart
	}) == nil
}

// volumesOf returns the persistent volumes of a pod by the name of their claim. The agent reads them only on demand, so Next has to be
// called again if any is missing from the constraints.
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
		if !isInZoneOf(volume, node) {
			return false
		}
		if volume.Affinity == nil {
			continue
		}
		if matches, _ := scheduling.MatchNodeSelectorTerms(node, volume.Affinity); !matches { // It matches none after an error.
			return false
		}
	}
	return true
}

// topologyLabels are those by which the scheduler also ties a volume to nodes. Each leads to its present name.
var topologyLabels = map[string]string{
	corev1.LabelTopologyZone: corev1.LabelTopologyZone, corev1.LabelFailureDomainBetaZone: corev1.LabelTopologyZone,
	corev1.LabelTopologyRegion: corev1.LabelTopologyRegion, corev1.LabelFailureDomainBetaRegion: corev1.LabelTopologyRegion,
}

// isInZoneOf reports whether a node is where the labels of a volume say. A node without any such label takes every volume.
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

// whyBound says why the successor of a pod could not or must not run on another node, or nothing if it may.
func (p *placement) whyBound(pod *replica) string {
	if why := p.whyPinned(pod); why != "" {
		return why
	}
	if name := pod.FindNodeData(); name != "" {
		return fmt.Sprintf("its volume %s is a directory of its node", name)
	}
	if name, volume := p.findVolume(pod, func(volume Volume) bool { return volume.Err != nil }); name != "" {
		return fmt.Sprintf("the agent cannot tell whether its volume %s is local (%v)", name, volume.Err)
	}
	if name, _ := p.findVolume(pod, func(volume Volume) bool { return volume.IsLocal }); name != "" { // It has no affinity to its node.
		return fmt.Sprintf("its volume %s is local to its node", name)
	}
	for _, v := range pod.Spec.Volumes {
		if claim := v.PersistentVolumeClaim; claim != nil && p.volumesOf(pod)[claim.ClaimName].AttachesOnce && p.countUsers(claim.ClaimName) > 1 {
			return fmt.Sprintf("other replicas keep its volume %s attached to its node", v.Name)
		}
	}
	return ""
}

// countUsers returns how many replicas use a claim.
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

// whyPinned says why the successor of a pod can only get the same node, or nothing if it could get another.
func (p *placement) whyPinned(pod *replica) string {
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

// namesNode reports whether each term of a selector asks for a node by its name. Drivers of local volumes use labels of their own for
// that, such as openebs.io/nodename, so only the value tells.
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
