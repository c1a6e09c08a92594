package kubernetes

import (
	"slices"
	"strings"
	"unique"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/labels"

	"github.com/tidemark-project/tidemark/internal/kube"
	"github.com/tidemark-project/tidemark/internal/model"
	"github.com/tidemark-project/tidemark/internal/report/nodepool"
)

// placement is what the server needs of a pod to estimate how many nodes the recommended sizes would save: the requests that the pod
// reserves on its node, and what keeps it from moving to another node. For a pod that belongs to no workload, the source keeps nothing
// else.
type placement struct {
	node               string
	containers         []placedContainer
	overhead, requests nodepool.Resources     // spec.overhead, and the requests of the pod as a whole in spec.resources
	labels             []unique.Handle[label] // for the selectors of PodDisruptionBudgets; interned, so replicas share them
	claims             []string               // the names of its PersistentVolumeClaims
	other              map[string]float64     // its requests besides CPU and memory
	selector           unique.Handle[string]  // its node selector and node affinity, as JSON
	pin                nodepool.Pin           // why a node autoscaler may not evict it, as far as the pod itself shows; or ""

	// isDaemon is true for the pods of DaemonSets and for static pods, which come and go with their node.
	isDaemon, spreadsOverNodes, spreadsOverZones, selectsOneNode, isSafeToEvict, hasLocalStorage bool
}

type label struct{ name, value string }

type placedContainer struct {
	name     string
	kind     nodepool.ContainerKind
	requests nodepool.Resources
}

// placementOf returns the placement of a pod. It is nil if the pod has no node, has ended or is being deleted, or if the source reports no
// nodes.
func (c *Config) placementOf(o *corev1.Pod, owner ownerRef) *placement {
	if !c.reportsNodes() || o.Spec.NodeName == "" || !kube.IsLive(o) {
		return nil
	}
	kube.DropHugeQuantities(&o.Spec) // The API server accepts an amount such as 1e3000000, whose sums would be huge.
	_, isStatic := o.Annotations[corev1.MirrorPodAnnotationKey]
	p := &placement{
		node: o.Spec.NodeName, containers: placedContainersOf(o), overhead: amountOf(o.Spec.Overhead), pin: nodepool.PodPin(o.Annotations),
		isDaemon: isStatic || model.KindName(owner.Kind) == "DaemonSet", labels: make([]unique.Handle[label], 0, len(o.Labels)),
	}
	if o.Spec.Resources != nil {
		p.requests = amountOf(o.Spec.Resources.Requests)
	}
	isBare := owner.Kind == "" && !isStatic
	p.isSafeToEvict = o.Annotations[kube.SafeToEvictAnnotation] == "true"
	if isBare && p.pin == "" && !p.isSafeToEvict { // Nothing would replace it after an eviction.
		p.pin = nodepool.NoOwner
	}
	for name, value := range o.Labels {
		p.labels = append(p.labels, unique.Make(label{name, value}))
	}
	for _, volume := range o.Spec.Volumes {
		if claim := volume.PersistentVolumeClaim; claim != nil {
			p.claims = append(p.claims, claim.ClaimName)
		}
	}
	for _, container := range o.Spec.Containers {
		p.other = addOtherResources(p.other, container.Resources.Requests)
	}
	p.selectsOneNode, p.hasLocalStorage = selectsOneNode(&o.Spec), hasLocalStorage(o)
	if !p.isDaemon && !p.selectsOneNode { // The estimate never moves the others, so their selectors do not matter.
		p.selector = selectorOf(&o.Spec)
	}
	keys := spreadKeys(o)
	p.spreadsOverNodes = slices.Contains(keys, corev1.LabelHostname) || hasHostPort(o)
	p.spreadsOverZones = slices.Contains(keys, corev1.LabelTopologyZone)
	return p
}

func amountOf(list corev1.ResourceList) nodepool.Resources {
	return nodepool.Resources{CPUMillis: list.Cpu().MilliValue(), MemoryBytes: list.Memory().Value()}
}

// addOtherResources adds the amounts of resources other than CPU and memory, such as GPUs, to sums, and returns that map. A nil map stays
// nil if there are none.
func addOtherResources(sums map[string]float64, list corev1.ResourceList) map[string]float64 {
	for name, amount := range list {
		if name == corev1.ResourceCPU || name == corev1.ResourceMemory {
			continue
		}
		if sums == nil {
			sums = map[string]float64{}
		}
		sums[string(name)] += amount.AsApproximateFloat64()
	}
	return sums
}

// hasLocalStorage reports whether a pod has a volume for which the Cluster Autoscaler keeps its node by default.
func hasLocalStorage(o *corev1.Pod) bool {
	dispensable := strings.Split(o.Annotations["cluster-autoscaler.kubernetes.io/safe-to-evict-local-volumes"], ",")
	return slices.ContainsFunc(o.Spec.Volumes, func(v corev1.Volume) bool {
		isOnDisk := v.EmptyDir != nil && v.EmptyDir.Medium != corev1.StorageMediumMemory
		return (isOnDisk || v.HostPath != nil) && !slices.Contains(dispensable, v.Name)
	})
}

func placedContainersOf(o *corev1.Pod) []placedContainer {
	containers := make([]placedContainer, 0, len(o.Spec.InitContainers)+len(o.Spec.Containers))
	add := func(c *corev1.Container, kind nodepool.ContainerKind) {
		requests := c.Resources.Requests
		if actual := kube.StatusOf(o, c.Name).Resources; actual != nil && len(actual.Requests) > 0 {
			requests = actual.Requests // A resize frees or takes room only once the kubelet has made it.
		}
		containers = append(containers, placedContainer{c.Name, kind, amountOf(requests)})
	}
	for i := range o.Spec.InitContainers {
		if c := &o.Spec.InitContainers[i]; c.RestartPolicy != nil && *c.RestartPolicy == corev1.ContainerRestartPolicyAlways {
			add(c, nodepool.Sidecar)
		} else {
			add(c, nodepool.Init)
		}
	}
	for i := range o.Spec.Containers {
		add(&o.Spec.Containers[i], nodepool.Regular)
	}
	return containers
}

// spreadKeys returns the topology keys, such as kubernetes.io/hostname, over which the replicas of a pod are spread. A mere preference
// counts too, because Karpenter removes no node if that would violate one.
func spreadKeys(o *corev1.Pod) (keys []string) {
	// A rule spreads the replicas only if its selector matches the pod itself.
	add := func(key string, pods *metav1.LabelSelector) {
		if selector, err := metav1.LabelSelectorAsSelector(pods); err == nil && selector.Matches(labels.Set(o.Labels)) {
			keys = append(keys, key)
		}
	}
	for _, constraint := range o.Spec.TopologySpreadConstraints {
		if constraint.TopologyKey != corev1.LabelHostname || constraint.MaxSkew == 1 { // A larger skew lets replicas share a node.
			add(constraint.TopologyKey, constraint.LabelSelector)
		}
	}
	if o.Spec.Affinity == nil || o.Spec.Affinity.PodAntiAffinity == nil {
		return keys
	}
	for _, term := range o.Spec.Affinity.PodAntiAffinity.RequiredDuringSchedulingIgnoredDuringExecution {
		add(term.TopologyKey, term.LabelSelector)
		add(corev1.LabelHostname, term.LabelSelector) // Replicas in different racks or zones are on different nodes too.
	}
	for _, preferred := range o.Spec.Affinity.PodAntiAffinity.PreferredDuringSchedulingIgnoredDuringExecution {
		add(preferred.PodAffinityTerm.TopologyKey, preferred.PodAffinityTerm.LabelSelector)
	}
	return keys
}

// selectsOneNode reports whether a pod asks for a single node by its name, so that a replacement could run nowhere else.
func selectsOneNode(spec *corev1.PodSpec) bool {
	if spec.NodeSelector[corev1.LabelHostname] != "" {
		return true
	}
	if spec.Affinity == nil || spec.Affinity.NodeAffinity == nil {
		return false
	}
	required := spec.Affinity.NodeAffinity.RequiredDuringSchedulingIgnoredDuringExecution
	if required == nil || len(required.NodeSelectorTerms) != 1 {
		return false // Several terms are alternatives.
	}
	term := required.NodeSelectorTerms[0]
	return slices.ContainsFunc(slices.Concat(term.MatchExpressions, term.MatchFields), func(r corev1.NodeSelectorRequirement) bool {
		isName := r.Key == corev1.LabelHostname || r.Key == metav1.ObjectNameField
		return isName && r.Operator == corev1.NodeSelectorOpIn && len(r.Values) == 1
	})
}

func hasHostPort(o *corev1.Pod) bool {
	return slices.ContainsFunc(o.Spec.Containers, func(c corev1.Container) bool {
		return slices.ContainsFunc(c.Ports, func(port corev1.ContainerPort) bool { return port.HostPort != 0 })
	})
}

func (p *placement) labelSet() labels.Set {
	set := make(labels.Set, len(p.labels))
	for _, handle := range p.labels {
		set[handle.Value().name] = handle.Value().value
	}
	return set
}
