package nodepool

import (
	"cmp"
	"fmt"
	"slices"
)

// This file finds the nodes that no autoscaler can remove, however small their pods become, and says what to do about them. Such a node is
// called pinned. That has nothing to do with the pin by which a person sets the size of a container.

// Pin is why a node autoscaler cannot remove a node. It is empty for most pods and nodes.
type Pin string

// The pins. NodePin and PodPin find the first three in annotations. The code that reads the cluster sets Budget, LocalVolume, NodeSelector
// and NoOwner itself.
const (
	DoNotDisrupt      Pin = "do-not-disrupt"
	NotSafeToEvict    Pin = "not-safe-to-evict"
	ScaleDownDisabled Pin = "scale-down-disabled"
	Budget            Pin = "budget"
	LocalVolume       Pin = "local-volume"
	NodeSelector      Pin = "node-selector"
	NoOwner           Pin = "no-owner"
	// InitContainer keeps no node, and appears only in a Report. It marks a pod that reserves much more for an init container than its
	// running containers need. Such a pod can move, but wastes that room on any node.
	InitContainer Pin = "init-container"
)

const (
	// mostPins is how many pinned nodes a report names.
	mostPins = 5
	// notableInitShare is how much of a node an init container has to keep reserved before a report names its pod.
	notableInitShare = 0.1
)

var (
	doNotDisrupt      = newKey("karpenter.sh/do-not-disrupt")
	safeToEvict       = newKey("cluster-autoscaler.kubernetes.io/safe-to-evict")
	scaleDownDisabled = newKey("cluster-autoscaler.kubernetes.io/scale-down-disabled")
)

// pinWordings continue a sentence about the pod or the node, and say the one thing to do.
var pinWordings = map[Pin]struct{ cause, advice string }{
	DoNotDisrupt:      {"has the annotation " + doNotDisrupt.name, "Remove it, and limit evictions with a PodDisruptionBudget."},
	NotSafeToEvict:    {"has the annotation " + safeToEvict.name + "=false", "Remove it, and limit evictions with a PodDisruptionBudget."},
	ScaleDownDisabled: {"has the annotation " + scaleDownDisabled.name, "Remove it."},
	Budget:            {"has a PodDisruptionBudget that allows no eviction", "Let the budget allow one."},
	LocalVolume:       {"has a local volume", "Move its data to a network volume."},
	NodeSelector:      {"selects that node by its name", "Select the label of a pool instead."},
	NoOwner:           {"has no owner that would replace it", "Run it in a Deployment or a Job."},
	InitContainer:     {"reserves room for an init container", "Replace the pod with one whose init container requests less."},
}

// NodePin returns the pin that the annotations of a node set, or "".
func NodePin(annotations map[string]string) Pin {
	switch {
	case doNotDisrupt.valueIn(annotations) == "true":
		return DoNotDisrupt
	case scaleDownDisabled.valueIn(annotations) == "true":
		return ScaleDownDisabled
	default:
		return ""
	}
}

// PodPin returns the pin that the annotations of a pod set, or "".
func PodPin(annotations map[string]string) Pin {
	switch {
	case doNotDisrupt.valueIn(annotations) == "true":
		return DoNotDisrupt
	case safeToEvict.valueIn(annotations) == "false":
		return NotSafeToEvict
	default:
		return ""
	}
}

// pinsNode reports whether the pod keeps its node from being removed.
func (p *Pod) pinsNode() bool {
	if p.IsDaemon {
		return p.Pin == DoNotDisrupt // A daemon is not evicted, but Karpenter heeds this annotation on any pod.
	}
	return p.Pin != ""
}

func (n *Node) isPinned() bool {
	return n.Pin != "" || slices.ContainsFunc(n.Pods, func(pod Pod) bool { return pod.pinsNode() })
}

// PinnedNode is a node with one of the things that pin it.
type PinnedNode struct {
	Cluster, Pool, Node string
	Pod                 string // NAMESPACE/NAME; empty if the node itself has the pin
	Pin                 Pin
	Cost                float64 // of the node for a month
}

// Sentence says what pins the node, and what to do. The currency is empty without prices.
func (p PinnedNode) Sentence(currency string) string {
	node := p.Node
	if p.Cluster != "" {
		node += " of " + p.Cluster
	}
	if currency != "" && p.Cost > 0 {
		node += fmt.Sprintf(" (%s %s a month)", FormatCost(p.Cost), currency)
	}
	cause, advice := pinWordings[p.Pin].cause, pinWordings[p.Pin].advice
	cause = cmp.Or(cause, "cannot be moved")
	switch {
	case p.Pod == "":
		return fmt.Sprintf("The node %s %s. %s", node, cause, advice)
	case p.Pin == InitContainer:
		return fmt.Sprintf("%s %s on the node %s. %s", p.Pod, cause, node, advice)
	default:
		return fmt.Sprintf("%s pins the node %s: it %s. %s", p.Pod, node, cause, advice)
	}
}

// findPin returns the first thing that pins a node, or else the pod whose init container reserves the most of it.
func (n *pricedNode) findPin(sizes Sizes) (pin Pin, podName string) {
	if n.Pin != "" {
		return n.Pin, ""
	}
	largest := notableInitShare
	for _, pod := range n.pods {
		if pod.pinsNode() {
			return pod.Pin, pod.Namespace + "/" + pod.Name
		}
		_, forInit := pod.requests(sizes)
		if share := (load{Resources: forInit}).shareOf(n.nodeType.room); share > largest {
			pin, podName, largest = InitContainer, pod.Namespace+"/"+pod.Name, share
		}
	}
	return pin, podName
}

// mostExpensivePins returns the few pinned nodes that cost the most. Those that only have a large init container come last.
func mostExpensivePins(pools []*pricedPool, sizes Sizes) []PinnedNode {
	nodes := nodesOf(pools)
	slices.SortStableFunc(nodes, func(a, b *pricedNode) int {
		return cmp.Or(cmp.Compare(b.cost, a.cost), cmp.Compare(b.nodeType.weight, a.nodeType.weight))
	})
	var pinned, withLargeInit []PinnedNode
	for _, node := range nodes {
		found := PinnedNode{Cluster: node.Cluster, Pool: node.Pool, Node: node.Name, Cost: node.cost}
		found.Pin, found.Pod = node.findPin(sizes)
		if found.Pin == InitContainer {
			withLargeInit = append(withLargeInit, found)
		} else if found.Pin != "" {
			pinned = append(pinned, found)
		}
	}
	pinned = append(pinned, withLargeInit...)
	return pinned[:min(len(pinned), mostPins)]
}
