package simcluster

import (
	appsv1 "k8s.io/api/apps/v1"
	batchv1 "k8s.io/api/batch/v1"
	corev1 "k8s.io/api/core/v1"
	policyv1 "k8s.io/api/policy/v1"
	"k8s.io/apimachinery/pkg/api/resource"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/apis/meta/v1/unstructured"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apimachinery/pkg/util/intstr"
)

// This file makes the manifests that tests need most. They have what the API server would fill in.

// Units of memory.
const (
	Mi = 1 << 20
	Gi = 1 << 30
)

// The storage classes, which differ in the nodes that can mount a volume once it has been made.
const (
	NetworkStorage = "network" // all
	ZonalStorage   = "zonal"   // those in the zone of its first node
	LocalStorage   = "local"   // only its first node
)

// AppLabel has the name of a workload in the labels of its pods.
const AppLabel = "app"

// Guaranteed returns a size whose limits equal its requests.
func Guaranteed(cpu, memory int64) Size { return Size{cpu, cpu, memory, memory} }

// NewPodSpec returns the spec of a pod with one container.
func NewPodSpec(container string, size Size) corev1.PodSpec {
	return corev1.PodSpec{Containers: []corev1.Container{{Name: container, Image: "image:1", Resources: size.Resources()}}}
}

// NewNode returns a node with allocatable millicores and bytes. Its name is also the address of its kubelet.
func (c *Cluster) NewNode(name string, cpu, memory int64) *corev1.Node {
	node := &corev1.Node{ObjectMeta: metav1.ObjectMeta{Name: name, Labels: map[string]string{corev1.LabelHostname: name, corev1.LabelTopologyZone: "a"}}}
	node.Status.Allocatable = resourceList(cpu, memory)
	node.Status.Allocatable[corev1.ResourcePods] = *resource.NewQuantity(110, resource.DecimalSI)
	node.Status.Addresses = []corev1.NodeAddress{{Type: corev1.NodeHostName, Address: name}}
	node.Status.NodeInfo.KubeletVersion, node.Status.DaemonEndpoints.KubeletEndpoint.Port = c.Kubelet.version(), 10250
	return node
}

// SelectorOf returns the selector of the pods of a workload.
func SelectorOf(name string) *metav1.LabelSelector {
	return &metav1.LabelSelector{MatchLabels: map[string]string{AppLabel: name}}
}

func newTemplate(name string, spec corev1.PodSpec) corev1.PodTemplateSpec {
	return corev1.PodTemplateSpec{ObjectMeta: metav1.ObjectMeta{Labels: SelectorOf(name).MatchLabels}, Spec: *spec.DeepCopy()}
}

// NewStatefulSet returns one whose pods are ordered, and have no volumes.
func NewStatefulSet(namespace, name string, replicas int32, spec corev1.PodSpec) *appsv1.StatefulSet {
	return &appsv1.StatefulSet{
		ObjectMeta: metav1.ObjectMeta{Namespace: namespace, Name: name},
		Spec: appsv1.StatefulSetSpec{
			Replicas: &replicas, Selector: SelectorOf(name), Template: newTemplate(name, spec), PodManagementPolicy: appsv1.OrderedReadyPodManagement,
			UpdateStrategy: appsv1.StatefulSetUpdateStrategy{Type: appsv1.RollingUpdateStatefulSetStrategyType},
		},
	}
}

// NewClaim returns the template of a claim named data.
func NewClaim(storageClass string) corev1.PersistentVolumeClaim {
	return corev1.PersistentVolumeClaim{ObjectMeta: metav1.ObjectMeta{Name: "data"}, Spec: corev1.PersistentVolumeClaimSpec{StorageClassName: &storageClass}}
}

// NewDeployment returns one with the default strategy.
func NewDeployment(namespace, name string, replicas int32, spec corev1.PodSpec) *appsv1.Deployment {
	quarter := intstr.FromString("25%")
	return &appsv1.Deployment{
		ObjectMeta: metav1.ObjectMeta{Namespace: namespace, Name: name},
		Spec: appsv1.DeploymentSpec{
			Replicas: &replicas, Selector: SelectorOf(name), Template: newTemplate(name, spec),
			Strategy: appsv1.DeploymentStrategy{
				Type: appsv1.RollingUpdateDeploymentStrategyType, RollingUpdate: &appsv1.RollingUpdateDeployment{MaxSurge: &quarter, MaxUnavailable: &quarter},
			},
		},
	}
}

// NewDaemonSet returns one for all nodes.
func NewDaemonSet(namespace, name string, spec corev1.PodSpec) *appsv1.DaemonSet {
	return &appsv1.DaemonSet{
		ObjectMeta: metav1.ObjectMeta{Namespace: namespace, Name: name},
		Spec:       appsv1.DaemonSetSpec{Selector: SelectorOf(name), Template: newTemplate(name, spec)},
	}
}

// NewBudget returns a PodDisruptionBudget for the pods of a workload.
func NewBudget(namespace, workload string, maxUnavailable int32) *policyv1.PodDisruptionBudget {
	return &policyv1.PodDisruptionBudget{
		ObjectMeta: metav1.ObjectMeta{Namespace: namespace, Name: workload},
		Spec:       policyv1.PodDisruptionBudgetSpec{Selector: SelectorOf(workload), MaxUnavailable: new(intstr.FromInt32(maxUnavailable))},
	}
}

// NewQuota returns a ResourceQuota with an entry for each amount that a size has.
func NewQuota(namespace, name string, most Size) *corev1.ResourceQuota {
	hard, resources := corev1.ResourceList{}, most.Resources()
	for resource, amount := range resources.Requests {
		hard["requests."+resource] = amount
	}
	for resource, amount := range resources.Limits {
		hard["limits."+resource] = amount
	}
	return &corev1.ResourceQuota{ObjectMeta: metav1.ObjectMeta{Namespace: namespace, Name: name}, Spec: corev1.ResourceQuotaSpec{Hard: hard}}
}

// OnePerNode returns the anti-affinity that keeps the replicas of a workload apart.
func OnePerNode(workload string) *corev1.Affinity {
	term := corev1.PodAffinityTerm{LabelSelector: SelectorOf(workload), TopologyKey: corev1.LabelHostname}
	return &corev1.Affinity{PodAntiAffinity: &corev1.PodAntiAffinity{RequiredDuringSchedulingIgnoredDuringExecution: []corev1.PodAffinityTerm{term}}}
}

// TemplateOf returns the pod template of a workload. For a custom resource, it is a copy of what the operator makes of that.
func TemplateOf(workload Object) *corev1.PodTemplateSpec {
	switch w := workload.(type) {
	case *appsv1.StatefulSet:
		return &w.Spec.Template
	case *appsv1.Deployment:
		return &w.Spec.Template
	case *appsv1.DaemonSet:
		return &w.Spec.Template
	case *batchv1.CronJob:
		return &w.Spec.JobTemplate.Spec.Template
	case *batchv1.Job:
		return &w.Spec.Template
	default:
		return templateOfOperated(workload.(*unstructured.Unstructured))
	}
}

// SetResources changes the first container in the manifest of a workload.
func SetResources(workload Object, resources corev1.ResourceRequirements) {
	custom, ok := workload.(*unstructured.Unstructured)
	if !ok {
		TemplateOf(workload).Spec.Containers[0].Resources = resources
		return
	}
	fields, _ := runtime.DefaultUnstructuredConverter.ToUnstructured(&resources) // It fails only for what is no pointer.
	custom.Object["spec"].(map[string]any)["resources"] = fields
}

// SetImage changes the first container in the manifest of a workload.
func SetImage(workload Object, image string) {
	if custom, ok := workload.(*unstructured.Unstructured); ok {
		custom.Object["spec"].(map[string]any)["imageName"] = image
		return
	}
	TemplateOf(workload).Spec.Containers[0].Image = image
}

// SetReplicas changes the manifest of a workload. It leaves a DaemonSet or a CronJob as it is.
func SetReplicas(workload Object, replicas int32) {
	switch w := workload.(type) {
	case *appsv1.StatefulSet:
		w.Spec.Replicas = &replicas
	case *appsv1.Deployment:
		w.Spec.Replicas = &replicas
	case *unstructured.Unstructured:
		field := "replicas"
		if w.GetKind() == PostgresKind {
			field = "instances"
		}
		w.Object["spec"].(map[string]any)[field] = int64(replicas)
	}
}
