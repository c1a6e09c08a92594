package nodepool

import (
	"cmp"
	"fmt"
	"regexp"
	"slices"
	"strings"

	"github.com/tidemark-project/tidemark/recommender/labelname"
)

// This file reads from the labels and taints of a node what the estimate of costs needs: the node's pool and zone, between which nodes pods
// can move, and whether the node is left out.

// key is the name of a label or an annotation, as Kubernetes and as kube-state-metrics spell it.
type key struct{ name, exported string }

func newKey(name string) key { return key{name, labelname.ViaPrometheus(name)} }

func (k key) valueIn(values map[string]string) string {
	return cmp.Or(values[k.name], values[k.exported])
}

func (k key) isIn(values map[string]string) bool {
	_, hasName := values[k.name]
	_, hasExported := values[k.exported]
	return hasName || hasExported
}

var (
	karpenterLabels = []key{newKey("karpenter.sh/nodepool"), newKey("karpenter.sh/provisioner-name")}
	poolLabels      = []key{
		karpenterLabels[0],
		karpenterLabels[1],
		newKey("eks.amazonaws.com/nodegroup"),
		newKey("alpha.eksctl.io/nodegroup-name"),
		newKey("cloud.google.com/gke-nodepool"),
		newKey("kubernetes.azure.com/agentpool"),
		newKey("agentpool"),
	}
	controlPlaneRoles = []key{newKey("node-role.kubernetes.io/control-plane"), newKey("node-role.kubernetes.io/master")}
	zoneLabel         = newKey("topology.kubernetes.io/zone")
	computeTypeLabel  = newKey("eks.amazonaws.com/compute-type")
	// classLabels tell apart the nodes of one pool that pods often select, or that their images need.
	classLabels = []key{
		newKey("kubernetes.io/arch"), newKey("kubernetes.io/os"), newKey("karpenter.sh/capacity-type"), newKey("eks.amazonaws.com/capacityType"),
	}

	// transientTaint matches the taints that say what state a node is in, and not what it is for.
	transientTaint = regexp.MustCompile(`^(node\.(cloudprovider\.)?kubernetes\.io|karpenter\.sh)/|ClusterAutoscaler$|not-ready$`)
	accelerator    = regexp.MustCompile(`^(nvidia.com.|amd.com.gpu|gpu.intel.com.|google.com.tpu|aws.amazon.com.neuron|habana.ai.)`)
	// providerZone matches aws:///ZONE/INSTANCE and gce://PROJECT/ZONE/INSTANCE.
	providerZone = regexp.MustCompile(`^(?:aws|gce)://[^/]*/([^/]+)/`)
)

// Exclusion is why a node is in no estimate. It is empty for most nodes.
type Exclusion string

// The nodes that smaller pods would not remove, or whose price does not follow from CPU and memory.
const (
	ControlPlane Exclusion = "control plane"
	GPU          Exclusion = "GPU"
	Serverless   Exclusion = "Fargate or virtual"
	Autopilot    Exclusion = "GKE Autopilot, which bills requests"
	Unknown      Exclusion = "incomplete data"
)

// Traits are what a node is recognised by. Labels and resources may be spelled as in Kubernetes or as in kube-state-metrics.
type Traits struct {
	Name       string
	Labels     map[string]string
	Taints     []Taint
	Capacity   Resources
	Resources  []string // the names of all resources of which the node has some, such as nvidia.com/gpu
	ProviderID string
}

// Taint is a taint of a node, with any effect.
type Taint struct{ Key, Value string }

// HasLabel reports whether the node has a label.
func (t Traits) HasLabel(label string) bool { return newKey(label).isIn(t.Labels) }

// LabeledPool returns the value of the user's label, which is optional, or else that of Karpenter, EKS, GKE or AKS, or else "".
func (t Traits) LabeledPool(label string) (pool string) {
	if label != "" {
		pool = newKey(label).valueIn(t.Labels)
	}
	for _, known := range poolLabels {
		pool = cmp.Or(pool, known.valueIn(t.Labels))
	}
	return pool
}

// Pool is like LabeledPool, but it names a node without such a label after its capacity and taints: "8cpu-32gi,dedicated=db".
func (t Traits) Pool(label string) string {
	if pool := t.LabeledPool(label); pool != "" {
		return pool
	}
	return strings.Join(append([]string{shapeOf(t.Capacity)}, t.lastingTaints()...), ",")
}

// Class returns what may keep a pod off the other nodes of its pool: their architecture, system, type of capacity and taints, and a cordon.
func (t Traits) Class() string {
	var parts []string
	if t.hasTaint("node.kubernetes.io/unschedulable") {
		parts = append(parts, "cordoned")
	}
	for _, label := range classLabels {
		if value := label.valueIn(t.Labels); value != "" {
			parts = append(parts, value)
		}
	}
	return strings.Join(append(parts, t.lastingTaints()...), ",")
}

func (t Traits) lastingTaints() (taints []string) {
	for _, taint := range t.Taints {
		if !transientTaint.MatchString(taint.Key) {
			taints = append(taints, strings.TrimSuffix(taint.Key+"="+taint.Value, "="))
		}
	}
	slices.Sort(taints)
	return slices.Compact(taints)
}

// IsOfKarpenter reports whether Karpenter manages the node.
func (t Traits) IsOfKarpenter() bool {
	return slices.ContainsFunc(karpenterLabels, func(label key) bool { return label.isIn(t.Labels) })
}

// shapeOf rounds the memory, because machines of one type differ in what their kernel keeps.
func shapeOf(capacity Resources) string {
	return fmt.Sprintf("%gcpu-%.0fgi", capacity.cores(), capacity.gib())
}

// Exclusion returns why the node is left out, or "".
func (t Traits) Exclusion() Exclusion {
	for _, role := range controlPlaneRoles {
		if role.isIn(t.Labels) || t.hasTaint(role.name) {
			return ControlPlane
		}
	}
	switch {
	case computeTypeLabel.valueIn(t.Labels) == "fargate", t.hasTaint(computeTypeLabel.name), strings.HasPrefix(t.Name, "fargate-"):
		return Serverless
	case t.Labels["type"] == "virtual-kubelet", t.hasTaint("virtual-kubelet.io/provider"):
		return Serverless
	case strings.HasPrefix(t.Name, "gk3-"):
		return Autopilot
	case slices.ContainsFunc(t.Resources, accelerator.MatchString), t.hasTaint("nvidia.com/gpu"):
		return GPU
	default:
		return ""
	}
}

func (t Traits) hasTaint(name string) bool {
	return slices.ContainsFunc(t.Taints, func(taint Taint) bool { return taint.Key == name })
}

// Zone returns the node's zone, or "" if it is unknown.
func (t Traits) Zone() string {
	if zone := zoneLabel.valueIn(t.Labels); zone != "" {
		return zone
	}
	if match := providerZone.FindStringSubmatch(t.ProviderID); match != nil {
		return match[1]
	}
	return ""
}
