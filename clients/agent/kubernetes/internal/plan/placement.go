package plan

import (
	"fmt"
	"regexp"
	"slices"
	"strings"

	corev1 "k8s.io/api/core/v1"
	scheduling "k8s.io/component-helpers/scheduling/corev1"

	"github.com/tidemark-project/tidemark/clients/agent/kubernetes/internal/pods"
)

// maxVolumeSamples is of how many pods the agent reads the volumes, to tell whether a workload is bound to its nodes. Replicas nearly
// always have volumes of one kind.
const maxVolumeSamples = 5

// placement says where the successor of a pod could run.
type placement struct{ *facts }

// mayRunElsewhere reports whether new pods may get a size that the nodes of the present ones cannot grant.
func (p *placement) mayRunElsewhere() bool {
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
func (p *placement) staysDown(pod *replica) bool {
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
func (p *placement) mayTakeSiblingsRoom() bool {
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
		description = fmt.Sprintf("no suitable node has that much: the largest, %s, has %s", name, has)
	}
	return constrain("largest node", "a pod would need %s, but %s; if an autoscaler adds larger nodes, pass --largest-node", needs, description)
}

// findNodeWithRoom returns a node that meets a condition, reaches the volumes of a pod and would take its successor with a size, or nil.
func (p *placement) findNodeWithRoom(pod *replica, size pods.Size, meets func(*corev1.Node) bool) *corev1.Node {
	p.needsAllPods = p.needsAllPods || !p.requireConstraints().HasAllNodes
	return p.ledger().FindNodeWithRoom(pod.Replica, p.successor(pod).TotalSize(size), func(node *corev1.Node) bool {
		return meets(node) && p.reachesVolumes(pod, node)
	})
}

// hasRoomElsewhere reports whether another node is known to have room for a successor of a pod with a size.
func (p *placement) hasRoomElsewhere(pod *replica, size pods.Size) bool {
	if pod.IsOnFargate() {
		return true
	}
	isOther := func(node *corev1.Node) bool { return node.Name != pod.Spec.NodeName }
	return p.requireConstraints().SeesAllPods && p.findNodeWithRoom(pod, size, isOther) != nil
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
		if !ok && !slices.Contains(p.needsVolumes, name) {
			p.needsVolumes = append(p.needsVolumes, name)
		}
		volumes[name] = volume
	}
	return volumes
}

// reachesVolumes reports whether a pod could mount its volumes on a node. Those of a cloud are often bound to a zone.
func (p *placement) reachesVolumes(pod *replica, node *corev1.Node) bool {
	for _, volume := range p.volumesOf(pod) {
		if volume.Affinity == nil {
			continue
		}
		if matches, _ := scheduling.MatchNodeSelectorTerms(node, volume.Affinity); !matches { // It matches none after an error.
			return false
		}
	}
	return true
}

// whyBound says why the successor of a pod could not run on another node, or nothing if it could.
func (p *placement) whyBound(pod *replica) string {
	node := p.ledger().NodeOf(pod.Replica)
	switch {
	case p.Workload.Kind == pods.DaemonSet:
		return "it belongs to a DaemonSet"
	case p.Workload.Template.Spec.NodeName != "", pod.asksForNode(node):
		return "its spec names its node"
	}
	if name := pod.findMounted(isWritableHostPath); name != "" {
		return fmt.Sprintf("its volume %s is a directory of its node", name)
	}
	volumes := p.volumesOf(pod)
	for _, v := range pod.Spec.Volumes {
		if v.PersistentVolumeClaim == nil {
			continue
		}
		switch volume := volumes[v.PersistentVolumeClaim.ClaimName]; {
		case volume.Err != nil:
			return fmt.Sprintf("the agent cannot tell whether its volume %s is local (%v)", v.Name, volume.Err)
		case volume.IsLocal, namesNode(volume.Affinity, node):
			return fmt.Sprintf("its volume %s is local to its node", v.Name)
		}
	}
	return ""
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

// systemDirectory matches what every node has, and what holds no data of a pod: sockets of agents, logs and the time zone.
var systemDirectory = regexp.MustCompile(`^/(dev|etc|proc|run|sys|usr|var/log|var/run)(/|$)`)

func isWritableHostPath(v *corev1.Volume, mount *corev1.VolumeMount) bool {
	if v.HostPath == nil || mount.ReadOnly {
		return false
	}
	return !systemDirectory.MatchString(v.HostPath.Path)
}
