package simcluster

import (
	"fmt"
	"slices"
	"time"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/types"
)

const (
	// NodePoolLabel marks the nodes of the autoscaler, which removes no others.
	NodePoolLabel = "karpenter.sh/nodepool"
	// Autoscaler is the actor of its evictions.
	Autoscaler = "the autoscaler"

	doNotDisruptAnnotation = "karpenter.sh/do-not-disrupt"

	// Karpenter drops the Events of its nominations beyond a burst, and does not write one for the same pod again for a while.
	nominationBurst    = 10
	nominationInterval = 2 * time.Minute
	// consolidateAfter is how long the autoscaler leaves the nodes alone after a pod has come, or after it has changed them.
	consolidateAfter = 30 * time.Second
)

// NodePool configures a node autoscaler in the manner of Karpenter. It adds a node only for a Pending pod, and never for a resize.
type NodePool struct {
	// Types are the nodes that it can add, the smallest first. It takes the smallest that holds the pods which wait.
	Types []NodeType
	// StartTime is how long a new node takes.
	StartTime time.Duration
	// Consolidates has it drain and remove a node whose pods fit on the others, or on a smaller new one.
	Consolidates bool
}

// NodeType is the allocatable millicores and bytes of a node.
type NodeType struct{ CPU, Memory int64 }

// autoscaler is the state of the node autoscaler.
type autoscaler struct {
	orders    []*nodeOrder
	nominated map[types.UID]time.Time // by pod
	lastBusy  time.Time
}

// nodeOrder is a node that is starting.
type nodeOrder struct {
	node     *corev1.Node
	due      time.Time
	replaces string // the node that is drained once this one is there, if any
}

// NewPoolNode returns a node that the autoscaler takes for its own.
func (c *Cluster) NewPoolNode(name string, t NodeType) *corev1.Node {
	node := c.NewNode(name, t.CPU, t.Memory)
	node.Labels[NodePoolLabel] = "default"
	return node
}

func (c *Cluster) syncAutoscaler() {
	if c.NodePool == nil {
		return
	}
	a := &c.autoscaler
	c.deliverNodes()
	waiting := slices.DeleteFunc(c.waitingPods(), func(pod *corev1.Pod) bool { return pod.Status.NominatedNodeName != "" })
	isHelping := c.orderNodes(waiting)
	if isHelping || len(a.orders)+len(c.drains) > 0 {
		a.lastBusy = c.now
	}
	if c.NodePool.Consolidates && c.now.Sub(a.lastBusy) >= consolidateAfter {
		a.lastBusy = c.now
		c.consolidate()
	}
}

func (c *Cluster) deliverNodes() {
	c.autoscaler.orders = slices.DeleteFunc(c.autoscaler.orders, func(order *nodeOrder) bool {
		if c.now.Before(order.due) {
			return false
		}
		c.insert(order.node)
		c.Narrate("the node %s arrives, with %s", order.node.Name, SizeOf(corev1.ResourceRequirements{Requests: order.node.Status.Allocatable, Limits: order.node.Status.Allocatable}))
		if old := Get[*corev1.Node](c, "", order.replaces); old != nil {
			c.retire(old)
		}
		return true
	})
}

// orderNodes finds a place for each pod on the nodes that are starting, or orders another. It reports whether any pod gets one.
func (c *Cluster) orderNodes(waiting []*corev1.Pod) (isHelping bool) {
	if len(waiting) == 0 {
		return false
	}
	a, p := &c.autoscaler, c.placement()
	for _, order := range a.orders {
		p.nodes = append(p.nodes, order.node)
	}
	events := 0
	for _, pod := range waiting {
		node := p.chooseNode(pod)
		if node == nil {
			node = c.orderNodeFor(p, pod)
		}
		if node == nil {
			continue
		}
		isHelping = true
		p.add(pod, node.Name)
		if c.now.Sub(a.nominated[pod.UID]) < nominationInterval {
			continue
		}
		if a.nominated == nil {
			a.nominated = map[types.UID]time.Time{}
		}
		a.nominated[pod.UID] = c.now
		if events++; events <= nominationBurst {
			c.report(pod, "Nominated", "Pod should schedule on: nodeclaim/"+node.Name)
		}
	}
	return isHelping
}

// orderNodeFor enlarges a node that has been ordered in this step, or orders a new one. It returns nil if no type takes the pod.
func (c *Cluster) orderNodeFor(p *placement, pod *corev1.Pod) *corev1.Node {
	a, due := &c.autoscaler, c.now.Add(c.NodePool.StartTime)
	for _, order := range a.orders {
		if !order.due.Equal(due) {
			continue
		}
		if larger := c.findNodeType(p, order.node.Name, pod); larger != nil {
			*order.node = *larger
			return order.node
		}
	}
	node := c.findNodeType(p, "pool-"+c.store.next(), pod)
	if node != nil {
		a.orders, p.nodes = append(a.orders, &nodeOrder{node: node, due: due}), append(p.nodes, node)
		c.record(Record{Kind: NodeOrdered, Pod: pod, Text: fmt.Sprintf("the autoscaler orders the node %s for the pod %s", node.Name, pod.Name)})
	}
	return node
}

// findNodeType returns the smallest node of a name that takes a pod beside those that the placement has there, or nil.
func (c *Cluster) findNodeType(p *placement, name string, pod *corev1.Pod) *corev1.Node {
	for _, t := range c.NodePool.Types {
		if node := c.NewPoolNode(name, t); p.fits(pod, node) {
			return node
		}
	}
	return nil
}

// CanAddNodeFor reports whether the autoscaler would add a node for a pod that waits.
func (c *Cluster) CanAddNodeFor(pod *corev1.Pod) bool {
	return c.NodePool != nil && c.findNodeType(c.placement(), "new", pod) != nil
}

// consolidate retires the first node whose pods fit elsewhere, or orders a smaller one in its place.
func (c *Cluster) consolidate() {
	for _, node := range c.Nodes() {
		pods := c.movablePodsOn(node.Name)
		if node.Labels[NodePoolLabel] == "" || slices.ContainsFunc(pods, c.blocksConsolidation) {
			continue
		}
		if c.fitWithout(node, pods) {
			c.retire(node)
			return
		}
		for _, t := range c.NodePool.Types {
			smaller := c.NewPoolNode("", t)
			if t.Memory >= node.Status.Allocatable.Memory().Value() || !c.fitWithout(node, pods, smaller) {
				continue
			}
			smaller = c.NewPoolNode("pool-"+c.store.next(), t)
			c.autoscaler.orders = append(c.autoscaler.orders, &nodeOrder{node: smaller, due: c.now.Add(c.NodePool.StartTime), replaces: node.Name})
			c.Narrate("the autoscaler orders the smaller node %s in place of %s", smaller.Name, node.Name)
			return
		}
	}
}

func (c *Cluster) blocksConsolidation(pod *corev1.Pod) bool {
	isNew := c.now.Sub(pod.CreationTimestamp.Time) < consolidateAfter
	return isNew || pod.Annotations[doNotDisruptAnnotation] == "true" || c.CheckBudgets(pod) != nil
}

// fitWithout reports whether the pods of a node, at their present sizes, fit on the other nodes and some new ones.
func (c *Cluster) fitWithout(gone *corev1.Node, pods []*corev1.Pod, added ...*corev1.Node) bool {
	p := c.placement()
	p.nodes = append(slices.DeleteFunc(p.nodes, func(node *corev1.Node) bool { return node.Name == gone.Name }), added...)
	for _, pod := range pods {
		node := p.chooseNode(pod)
		if node == nil {
			return false
		}
		p.add(pod, node.Name)
	}
	return true
}

func (c *Cluster) retire(node *corev1.Node) {
	c.Cordon(node)
	c.drains = append(c.drains, drain{node: node.Name, actor: Autoscaler, removesNode: true})
}
