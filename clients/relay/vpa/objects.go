package vpa

import (
	"cmp"
	"fmt"
	"regexp"
	"slices"
	"strings"

	autoscalingv1 "k8s.io/api/autoscaling/v1"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/apis/meta/v1/unstructured"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apimachinery/pkg/runtime/schema"

	"github.com/tidemark-project/tidemark/clients/relay"
	"github.com/tidemark-project/tidemark/internal/kube"
)

// This file has the parts of VerticalPodAutoscalers and of pods that Tidemark's recommender for VPA keeps in its caches, and the functions
// that extract those parts from the API server's objects.

// boostPrefix begins the annotations of a pod to which VPA has given extra CPU for its start.
const boostPrefix = "vpaCpuStartupBoost/"

var autoscalerResource = schema.GroupVersionResource{Group: "autoscaling.k8s.io", Version: "v1", Resource: "verticalpodautoscalers"}

// autoscaler is a VerticalPodAutoscaler that names Tidemark as its recommender.
type autoscaler struct {
	metav1.ObjectMeta
	spec     spec
	status   status
	workload relay.Workload
	invalid  error // why the object cannot get a recommendation, or nil
}

// spec and the types below it mirror VPA's API (autoscaling.k8s.io/v1), with only the fields that are used here.
type spec struct {
	TargetRef    autoscalingv1.CrossVersionObjectReference `json:"targetRef"`
	UpdatePolicy struct {
		UpdateMode  string `json:"updateMode"`
		MinReplicas int    `json:"minReplicas"`
	} `json:"updatePolicy"`
	ResourcePolicy struct {
		ContainerPolicies []containerPolicy `json:"containerPolicies"`
	} `json:"resourcePolicy"`
}

type containerPolicy struct {
	ContainerName       string                 `json:"containerName"`
	Mode                string                 `json:"mode"`
	MinAllowed          corev1.ResourceList    `json:"minAllowed"`
	MaxAllowed          corev1.ResourceList    `json:"maxAllowed"`
	ControlledResources *[]corev1.ResourceName `json:"controlledResources"` // nil for CPU and memory
	ControlledValues    string                 `json:"controlledValues"`
}

type status struct {
	Recommendation struct {
		Containers []containerStatus `json:"containerRecommendations"`
	} `json:"recommendation"`
	Conditions         []condition `json:"conditions"`
	ObservedGeneration int64       `json:"observedGeneration"`
}

type containerStatus struct {
	Name           string              `json:"containerName"`
	Target         corev1.ResourceList `json:"target"`
	LowerBound     corev1.ResourceList `json:"lowerBound,omitempty"`
	UpperBound     corev1.ResourceList `json:"upperBound,omitempty"`
	UncappedTarget corev1.ResourceList `json:"uncappedTarget,omitempty"`
}

type condition struct {
	Type               string                 `json:"type"`
	Status             metav1.ConditionStatus `json:"status"`
	LastTransitionTime metav1.Time            `json:"lastTransitionTime"`
	Reason             string                 `json:"reason,omitempty"`
	Message            string                 `json:"message,omitempty"`
}

// checkedSpec and checkedStatus mirror the fields of spec and status that hold quantities. The API server does not limit the size of those
// quantities, and parsing an enormous one can take very long. So kube.CheckQuantities checks them before they are parsed.
type (
	checkedList = map[string]kube.CheckedQuantity
	checkedSpec struct {
		ResourcePolicy struct {
			ContainerPolicies []struct{ MinAllowed, MaxAllowed checkedList }
		}
	}
	checkedStatus struct {
		Recommendation struct {
			ContainerRecommendations []struct{ Target, LowerBound, UpperBound, UncappedTarget checkedList }
		}
	}
)

// stripAutoscaler returns what to keep of a VerticalPodAutoscaler, and its workload. It returns nil unless the object's first recommender
// is Tidemark.
func stripAutoscaler(o *unstructured.Unstructured) (*autoscaler, relay.Workload) {
	recommenders, _, _ := unstructured.NestedSlice(o.Object, "spec", "recommenders")
	if len(recommenders) == 0 {
		return nil, relay.Workload{}
	}
	if named, _ := recommenders[0].(map[string]any); named["name"] != kube.Recommender {
		return nil, relay.Workload{}
	}
	a := &autoscaler{ObjectMeta: metav1.ObjectMeta{
		Namespace: o.GetNamespace(), Name: o.GetName(), ResourceVersion: o.GetResourceVersion(),
		Generation: o.GetGeneration(), CreationTimestamp: o.GetCreationTimestamp(),
	}}
	decode := func(field string, checked, into any) error {
		content, _ := o.Object[field].(map[string]any)
		if err := kube.CheckQuantities(content, checked); err != nil {
			return err
		}
		return runtime.DefaultUnstructuredConverter.FromUnstructured(content, into)
	}
	if decode("status", &checkedStatus{}, &a.status) != nil {
		a.status = status{} // The next write replaces the unreadable status.
	}
	if err := decode("spec", &checkedSpec{}, &a.spec); err != nil {
		a.invalid = fmt.Errorf("its spec cannot be read: %w", err)
	}
	a.workload = relay.TargetOf(a.Namespace, a.spec.TargetRef.APIVersion, a.spec.TargetRef.Kind, a.spec.TargetRef.Name)
	// If targetRef is an operator's custom resource, this annotation names the workload that the resource owns.
	if text, ok := o.GetAnnotations()[kube.VPAWorkloadAnnotation]; ok {
		if kind, name, _ := strings.Cut(text, "/"); kind != "" && name != "" {
			a.workload.Kind, a.workload.Name = kind, name
		} else {
			a.invalid = fmt.Errorf("its annotation %s is %.80q: write a kind and a name, such as StatefulSet/db", kube.VPAWorkloadAnnotation, text)
		}
	}
	return a, a.workload
}

func (a *autoscaler) String() string { return "VerticalPodAutoscaler " + a.Namespace + "/" + a.Name }

// mode returns the updateMode, or VPA's default.
func (a *autoscaler) mode() string { return cmp.Or(a.spec.UpdatePolicy.UpdateMode, "Recreate") }

// isOff reports whether the object only shows its recommendation.
func (a *autoscaler) isOff() bool { return a.mode() == "Off" }

func (a *autoscaler) mayEvict() bool {
	return !slices.Contains([]string{"Off", "Initial", "InPlace"}, a.mode())
}

// policyOf returns the policy that names a container, or else the one for all.
func (a *autoscaler) policyOf(container string) (found containerPolicy) {
	for _, policy := range a.spec.ResourcePolicy.ContainerPolicies {
		switch policy.ContainerName {
		case container:
			return policy
		case "*":
			found = policy
		}
	}
	return found
}

// controls reports whether the policy lets VPA set a resource of the container.
func (p containerPolicy) controls(name corev1.ResourceName) bool {
	return p.Mode != "Off" && (p.ControlledResources == nil || slices.Contains(*p.ControlledResources, name))
}

// published returns the recommendation for a container that the object's status shows now. It is empty if there is none.
func (a *autoscaler) published(container string) containerStatus {
	for _, c := range a.status.Recommendation.Containers {
		if c.Name == container {
			return c
		}
	}
	return containerStatus{}
}

// pod is a pod that has neither ended nor been deleted.
type pod struct {
	workload   relay.Workload
	isByName   bool // its workload is known only by the name of its ReplicaSet or Job, which tells no API group
	isRunning  bool
	containers map[string]kube.Resources // what is in force, as VPA's updater sees it; without init containers
}

var scheduledRun = regexp.MustCompile(`^(.+)-\d{8,}$`) // the name of a CronJob's Job

// stripPod returns what to keep of a pod, and its workload. It returns nil for a pod that has no controller, has ended, is being deleted or
// has a startup boost from VPA.
func stripPod(o *corev1.Pod) (*pod, relay.Workload) {
	owner := metav1.GetControllerOf(o)
	if owner == nil || !kube.IsLive(o) {
		return nil, relay.Workload{}
	}
	for name := range o.Annotations {
		// The published target follows the requests of the pods. If it took in the boosted CPU, VPA would boost that amount again.
		if strings.HasPrefix(name, boostPrefix) {
			return nil, relay.Workload{}
		}
	}
	p := &pod{workload: workloadOfPod(o, owner), isRunning: o.Status.Phase == corev1.PodRunning, containers: map[string]kube.Resources{}}
	// The two names differ only if workloadOfPod has derived the workload from its owner's name.
	p.isByName = p.workload.Name != owner.Name
	for _, container := range o.Spec.Containers {
		actual := cmp.Or(kube.StatusOf(o, container.Name).Resources, &container.Resources)
		p.containers[container.Name] = kube.Resources{
			CPURequest: cpu.in(actual.Requests), MemoryRequest: memory.in(actual.Requests),
			CPULimit: cpu.in(actual.Limits), MemoryLimit: memory.in(actual.Limits),
		}
	}
	return p, p.workload
}

// workloadOfPod returns the workload of a pod. For a pod of a ReplicaSet or a Job, it derives the Deployment, Rollout or CronJob from the
// owner's name, so that the agent needs no permission to read ReplicaSets and Jobs.
func workloadOfPod(o *corev1.Pod, owner *metav1.OwnerReference) relay.Workload {
	for kind, label := range map[string]string{"Deployment": "pod-template-hash", "Rollout": "rollouts-pod-template-hash"} {
		if name, ok := strings.CutSuffix(owner.Name, "-"+o.Labels[label]); ok && owner.Kind == "ReplicaSet" {
			return relay.Workload{Namespace: o.Namespace, Kind: kind, Name: name}
		}
	}
	if match := scheduledRun.FindStringSubmatch(owner.Name); match != nil && owner.Kind == "Job" {
		return relay.Workload{Namespace: o.Namespace, Kind: "CronJob", Name: match[1]}
	}
	return relay.TargetOf(o.Namespace, owner.APIVersion, owner.Kind, owner.Name)
}
