package simcluster

import (
	"cmp"
	"maps"
	"math"
	"slices"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/resource"
	scheduling "k8s.io/component-helpers/scheduling/corev1"
	"k8s.io/component-helpers/scheduling/corev1/nodeaffinity"
	"k8s.io/klog/v2"
)

// placement is the nodes and the pods on them, as the scheduler or the autoscaler sees or imagines them.
type placement struct {
	cluster *Cluster
	nodes   []*corev1.Node
	pods    map[string][]*corev1.Pod // by node
}

func (c *Cluster) placement() *placement {
	p := &placement{cluster: c, nodes: c.Nodes(), pods: map[string][]*corev1.Pod{}}
	for _, pod := range c.Pods() {
		if pod.Spec.NodeName != "" {
			p.add(pod, pod.Spec.NodeName)
		}
	}
	return p
}

func (p *placement) add(pod *corev1.Pod, node string) {
	p.pods[node] = append(slices.Clip(p.pods[node]), pod)
}

// without returns a copy that lacks some pods.
func (p *placement) without(isGone func(*corev1.Pod) bool) *placement {
	rest := &placement{cluster: p.cluster, nodes: p.nodes, pods: map[string][]*corev1.Pod{}}
	for node, pods := range p.pods {
		rest.pods[node] = slices.DeleteFunc(slices.Clone(pods), isGone)
	}
	return rest
}

// free returns what the pods of a node leave of it.
func (p *placement) free(node *corev1.Node) corev1.ResourceList {
	free := node.Status.Allocatable.DeepCopy()
	take := func(name corev1.ResourceName, amount resource.Quantity) {
		left := free[name]
		left.Sub(amount)
		free[name] = left
	}
	for _, pod := range p.pods[node.Name] {
		for name, amount := range p.cluster.requestsOf(pod) {
			take(name, amount)
		}
	}
	take(corev1.ResourcePods, *resource.NewQuantity(int64(len(p.pods[node.Name])), resource.DecimalSI))
	return free
}

// whyNot returns the reasons of the first of the scheduler's filters that keeps a pod off a node, in the scheduler's words.
func (p *placement) whyNot(pod *corev1.Pod, node *corev1.Node) []string {
	if why := cmp.Or(whyCordoned(pod, node), whyRepelled(pod, node), p.whyPortIsTaken(pod, node)); why != "" {
		return []string{why}
	}
	if lacking := p.findLacking(pod, node); len(lacking) > 0 {
		return lacking
	}
	why := cmp.Or(p.cluster.whyVolumeIsElsewhere(pod, node), p.whyNotSpread(pod, node), p.whyNotBeside(pod, node))
	if filter := p.cluster.Scheduler.Filter; why == "" && filter != nil {
		why = filter(pod, node)
	}
	if why == "" {
		return nil
	}
	return []string{why}
}

func (p *placement) fits(pod *corev1.Pod, node *corev1.Node) bool {
	return len(p.whyNot(pod, node)) == 0
}

func whyCordoned(pod *corev1.Pod, node *corev1.Node) string {
	if node.Spec.Unschedulable && !slices.Contains(pod.Spec.Tolerations, toleratesCordon) {
		return "node(s) were unschedulable"
	}
	return ""
}

func whyRepelled(pod *corev1.Pod, node *corev1.Node) string {
	repels := func(taint *corev1.Taint) bool { return taint.Effect != corev1.TaintEffectPreferNoSchedule }
	if _, isTainted := scheduling.FindMatchingUntoleratedTaint(klog.Background(), node.Spec.Taints, pod.Spec.Tolerations, repels, true); isTainted {
		return "node(s) had untolerated taint(s)"
	}
	if matches, _ := nodeaffinity.GetRequiredNodeAffinity(pod).Match(node); !matches { // A bad selector matches nothing.
		return "node(s) didn't match Pod's node affinity/selector"
	}
	return ""
}

func (p *placement) whyPortIsTaken(pod *corev1.Pod, node *corev1.Node) string {
	for _, port := range hostPortsOf(pod) {
		if slices.ContainsFunc(p.pods[node.Name], func(other *corev1.Pod) bool { return slices.Contains(hostPortsOf(other), port) }) {
			return "node(s) didn't have free ports for the requested pod ports"
		}
	}
	return ""
}

func hostPortsOf(pod *corev1.Pod) (ports []int32) {
	for i := range pod.Spec.Containers {
		for _, port := range pod.Spec.Containers[i].Ports {
			if port.HostPort != 0 {
				ports = append(ports, port.HostPort)
			}
		}
	}
	return ports
}

// findLacking compares all that a pod requests, such as GPUs.
func (p *placement) findLacking(pod *corev1.Pod, node *corev1.Node) (lacking []string) {
	free, requests := p.free(node), p.cluster.requestsOf(pod)
	if free.Pods().Value() < 1 {
		lacking = append(lacking, "Too many pods")
	}
	for _, name := range slices.Sorted(maps.Keys(requests)) {
		if request := requests[name]; request.Sign() > 0 && request.Cmp(free[name]) > 0 {
			lacking = append(lacking, "Insufficient "+string(name))
		}
	}
	return lacking
}

// countIn returns how many pods meet a condition, by the value that their nodes have for a label.
func (p *placement) countIn(topologyKey string, counts func(*corev1.Pod) bool) map[string]int {
	found := map[string]int{}
	for _, node := range p.nodes {
		found[node.Labels[topologyKey]] += int(countPods(p.pods[node.Name], counts))
	}
	return found
}

func (p *placement) whyNotSpread(pod *corev1.Pod, node *corev1.Node) string {
	for _, spread := range pod.Spec.TopologySpreadConstraints {
		if spread.WhenUnsatisfiable != corev1.DoNotSchedule {
			continue
		}
		counts := p.countIn(spread.TopologyKey, func(other *corev1.Pod) bool {
			return other.Namespace == pod.Namespace && selects(spread.LabelSelector, other)
		})
		least := math.MaxInt
		for _, count := range counts {
			least = min(least, count)
		}
		if counts[node.Labels[spread.TopologyKey]]+1-least > int(spread.MaxSkew) {
			return "node(s) didn't match pod topology spread constraints"
		}
	}
	return ""
}

// whyNotBeside checks the required anti-affinities in both directions: those of the pod, and those of the pods that run.
func (p *placement) whyNotBeside(pod *corev1.Pod, node *corev1.Node) string {
	for _, other := range p.nodes {
		for _, neighbour := range p.pods[other.Name] {
			if avoids(pod, neighbour, node, other) {
				return "node(s) didn't match pod anti-affinity rules"
			}
			if avoids(neighbour, pod, node, other) {
				return "node(s) didn't satisfy existing pods anti-affinity rules"
			}
		}
	}
	return ""
}

// avoids reports whether the anti-affinity of a pod forbids that it and another are on these two nodes.
func avoids(pod, other *corev1.Pod, a, b *corev1.Node) bool {
	if pod.Spec.Affinity == nil || pod.Spec.Affinity.PodAntiAffinity == nil || pod.Namespace != other.Namespace {
		return false
	}
	return slices.ContainsFunc(pod.Spec.Affinity.PodAntiAffinity.RequiredDuringSchedulingIgnoredDuringExecution, func(term corev1.PodAffinityTerm) bool {
		return a.Labels[term.TopologyKey] == b.Labels[term.TopologyKey] && selects(term.LabelSelector, other)
	})
}
