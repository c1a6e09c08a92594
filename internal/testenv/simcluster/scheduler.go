package simcluster

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"strings"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	scheduling "k8s.io/component-helpers/scheduling/corev1"
)

// Scheduler is the configuration of the scheduler. With the zero value, it prefers the emptiest node, as Kubernetes does by default.
type Scheduler struct {
	// Packs has it prefer the fullest node.
	Packs bool
	// Score replaces both. The node with the highest gets the pod, and of equal ones the first by name. It may be nil.
	Score func(*corev1.Pod, *corev1.Node) float64
	// Filter may return a reason to keep a pod off a node, which no object shows. It may be nil.
	Filter func(*corev1.Pod, *corev1.Node) string
}

// schedule finds nodes for the pods that wait, by priority and then by age.
func (c *Cluster) schedule() {
	waiting := c.waitingPods()
	for _, pod := range waiting {
		p := c.placement()
		for _, other := range waiting { // The room that a preemption has made is kept from pods that are not more important.
			other = Latest(c, other)
			isNominated := other.UID != pod.UID && other.Status.NominatedNodeName != ""
			if isNominated && priorityOf(other) >= priorityOf(pod) {
				p.add(other, other.Status.NominatedNodeName)
			}
		}
		if node := p.chooseNode(pod); node != nil {
			c.bind(pod, node)
			continue
		}
		c.markUnschedulable(pod, p.describeObstacles(pod), p.preemptFor(pod))
	}
}

func (c *Cluster) waitingPods() []*corev1.Pod {
	waiting := slices.DeleteFunc(c.Pods(), func(pod *corev1.Pod) bool { return pod.Spec.NodeName != "" })
	slices.SortStableFunc(waiting, func(a, b *corev1.Pod) int {
		return cmp.Or(cmp.Compare(priorityOf(b), priorityOf(a)), a.CreationTimestamp.Compare(b.CreationTimestamp.Time))
	})
	return waiting
}

// chooseNode returns nil if no node takes the pod.
func (p *placement) chooseNode(pod *corev1.Pod) *corev1.Node {
	feasible := slices.DeleteFunc(slices.Clone(p.nodes), func(node *corev1.Node) bool { return !p.fits(pod, node) })
	if len(feasible) == 0 {
		return nil
	}
	return slices.MaxFunc(feasible, func(a, b *corev1.Node) int { return cmp.Compare(p.score(pod, a), p.score(pod, b)) })
}

func (p *placement) score(pod *corev1.Pod, node *corev1.Node) float64 {
	scheduler := p.cluster.Scheduler
	if scheduler.Score != nil {
		return scheduler.Score(pod, node)
	}
	free, requests, share := p.free(node), p.cluster.requestsOf(pod), 0.0
	for _, name := range sizedResources {
		left, request, whole := free[name], requests[name], node.Status.Allocatable[name]
		share += (left.AsApproximateFloat64() - request.AsApproximateFloat64()) / whole.AsApproximateFloat64()
	}
	if scheduler.Packs {
		return -share
	}
	return share
}

// NodeFor returns the node that the scheduler would give a pod now, without preempting any, or nil. A stored pod with the same UID
// counts as gone, so a copy of one stands for its successor.
func (c *Cluster) NodeFor(pod *corev1.Pod) *corev1.Node {
	return c.placement().without(func(other *corev1.Pod) bool { return other.UID == pod.UID }).chooseNode(pod)
}

// Free returns the millicores and bytes that the scheduler would still give out on a node.
func (c *Cluster) Free(node *corev1.Node) (cpu, memory int64) {
	free := c.placement().free(Latest(c, node))
	return free.Cpu().MilliValue(), free.Memory().Value()
}

// bind gives a pod its node, whose kubelet starts it at once.
func (c *Cluster) bind(pod *corev1.Pod, node *corev1.Node) {
	c.provisionVolumes(pod, node)
	pod = modify(c, pod, func(pod *corev1.Pod) {
		pod.Spec.NodeName, pod.Status.NominatedNodeName = node.Name, ""
		c.setCondition(pod, corev1.PodCondition{Type: corev1.PodScheduled, Status: corev1.ConditionTrue})
	})
	c.record(Record{Kind: Scheduled, Pod: pod, Text: fmt.Sprintf("the pod %s gets the node %s", pod.Name, node.Name)})
	c.sandboxOf(pod).sync()
}

// describeObstacles sums up the reasons of all nodes. One node can give several.
func (p *placement) describeObstacles(pod *corev1.Pod) string {
	counts := map[string]int{}
	for _, node := range p.nodes {
		for _, why := range p.whyNot(pod, node) {
			counts[why]++
		}
	}
	var reasons []string
	for _, why := range slices.Sorted(maps.Keys(counts)) {
		reasons = append(reasons, fmt.Sprint(counts[why], " ", why))
	}
	return fmt.Sprintf("0/%d nodes are available: %s.", len(p.nodes), strings.Join(reasons, ", "))
}

func (c *Cluster) markUnschedulable(pod *corev1.Pod, message, nominated string) {
	old := conditionOf(pod, corev1.PodScheduled)
	if old != nil && old.Message == message && pod.Status.NominatedNodeName == nominated {
		return
	}
	if old == nil {
		c.Narrate("the pod %s is Pending: %s", pod.Name, message)
	}
	modify(c, pod, func(pod *corev1.Pod) {
		pod.Status.NominatedNodeName = nominated
		c.setCondition(pod, corev1.PodCondition{Type: corev1.PodScheduled, Status: corev1.ConditionFalse, Reason: corev1.PodReasonUnschedulable, Message: message})
	})
}

// preemptFor removes as few pods of lower priority as make room for a pod, whatever their budgets say. It returns their node, or "".
func (p *placement) preemptFor(pod *corev1.Pod) string {
	if policy := pod.Spec.PreemptionPolicy; policy != nil && *policy == corev1.PreemptNever {
		return ""
	}
	isLeaving := func(other *corev1.Pod) bool {
		return other.DeletionTimestamp != nil && priorityOf(other) < priorityOf(pod)
	}
	if nominated := pod.Status.NominatedNodeName; slices.ContainsFunc(p.pods[nominated], isLeaving) {
		return nominated
	}
	var chosen string
	var fewest []*corev1.Pod
	for _, node := range p.nodes {
		if victims := p.findVictims(pod, node); len(victims) > 0 && (chosen == "" || len(victims) < len(fewest)) {
			chosen, fewest = node.Name, victims
		}
	}
	for _, victim := range fewest {
		p.cluster.terminate(victim, Record{Kind: Preempted, For: pod, Text: fmt.Sprintf("the pod %s preempts the pod %s", pod.Name, victim.Name)})
	}
	return chosen
}

// findVictims returns the pods that have to leave a node for another, or nil if that would not help.
func (p *placement) findVictims(pod *corev1.Pod, node *corev1.Node) []*corev1.Pod {
	victims := slices.DeleteFunc(slices.Clone(p.pods[node.Name]), func(other *corev1.Pod) bool {
		return other.Spec.NodeName == "" || priorityOf(other) >= priorityOf(pod)
	})
	fitsWithout := func(victims []*corev1.Pod) bool {
		return p.without(func(other *corev1.Pod) bool { return slices.Contains(victims, other) }).fits(pod, node)
	}
	if len(victims) == 0 || !fitsWithout(victims) {
		return nil
	}
	slices.SortStableFunc(victims, func(a, b *corev1.Pod) int { return cmp.Compare(priorityOf(b), priorityOf(a)) })
	for _, spared := range slices.Clone(victims) {
		if rest := slices.DeleteFunc(slices.Clone(victims), func(other *corev1.Pod) bool { return other == spared }); fitsWithout(rest) {
			victims = rest
		}
	}
	return victims
}

// claimsOf returns the claims of a pod that exist.
func (c *Cluster) claimsOf(pod *corev1.Pod) (claims []*corev1.PersistentVolumeClaim) {
	for i := range pod.Spec.Volumes {
		if source := pod.Spec.Volumes[i].PersistentVolumeClaim; source != nil {
			if claim := Get[*corev1.PersistentVolumeClaim](c, pod.Namespace, source.ClaimName); claim != nil {
				claims = append(claims, claim)
			}
		}
	}
	return claims
}

func (c *Cluster) whyVolumeIsElsewhere(pod *corev1.Pod, node *corev1.Node) string {
	for _, claim := range c.claimsOf(pod) {
		volume := Get[*corev1.PersistentVolume](c, "", claim.Spec.VolumeName)
		if volume == nil || volume.Spec.NodeAffinity == nil {
			continue
		}
		if matches, _ := scheduling.MatchNodeSelectorTerms(node, volume.Spec.NodeAffinity.Required); !matches { // A bad selector matches nothing.
			return "node(s) didn't match PersistentVolume's node affinity"
		}
	}
	return ""
}

// provisionVolumes makes the volumes that a pod lacks where its node is, as the binding mode WaitForFirstConsumer does.
func (c *Cluster) provisionVolumes(pod *corev1.Pod, node *corev1.Node) {
	sameAs := func(label string) *corev1.VolumeNodeAffinity {
		requirement := corev1.NodeSelectorRequirement{Key: label, Operator: corev1.NodeSelectorOpIn, Values: []string{node.Labels[label]}}
		terms := []corev1.NodeSelectorTerm{{MatchExpressions: []corev1.NodeSelectorRequirement{requirement}}}
		return &corev1.VolumeNodeAffinity{Required: &corev1.NodeSelector{NodeSelectorTerms: terms}}
	}
	for _, claim := range c.claimsOf(pod) {
		if claim.Spec.VolumeName != "" {
			continue
		}
		volume := &corev1.PersistentVolume{ObjectMeta: metav1.ObjectMeta{Name: "pvc-" + string(claim.UID)}}
		switch *cmp.Or(claim.Spec.StorageClassName, new(NetworkStorage)) {
		case LocalStorage:
			volume.Spec.Local, volume.Spec.NodeAffinity = &corev1.LocalVolumeSource{Path: "/mnt/" + claim.Name}, sameAs(corev1.LabelHostname)
		case ZonalStorage:
			volume.Spec.NodeAffinity = sameAs(corev1.LabelTopologyZone)
		}
		c.insert(volume)
		modify(c, claim, func(claim *corev1.PersistentVolumeClaim) { claim.Spec.VolumeName = volume.Name })
	}
}
