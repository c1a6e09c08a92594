package main

import (
	"math"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/resource"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"
)

const (
	// nodeCapacity is how many pods fit on a node.
	nodeCapacity = 110
	revisionHash = "56dcbc587c"
)

func resourceList(cores, bytes float64) corev1.ResourceList {
	return corev1.ResourceList{
		corev1.ResourceCPU:    *resource.NewScaledQuantity(int64(cores*1e9), resource.Nano),
		corev1.ResourceMemory: *resource.NewQuantity(int64(bytes), resource.BinarySI),
	}
}

func containerResources() corev1.ResourceRequirements {
	return corev1.ResourceRequirements{Requests: resourceList(cpuCores, memoryBytes), Limits: resourceList(cpuCores, memoryBytes)}
}

// oversizedResources returns what the templates of a fleet ask for whose pods have been scaled down.
func oversizedResources() corev1.ResourceRequirements {
	return corev1.ResourceRequirements{Requests: resourceList(2*cpuCores, 2*memoryBytes), Limits: resourceList(2*cpuCores, 2*memoryBytes)}
}

func nodeObject(name string, port int32) *corev1.Node {
	capacity := resourceList(nodeCapacity*cpuCores, nodeCapacity*memoryBytes)
	capacity[corev1.ResourcePods] = *resource.NewQuantity(nodeCapacity, resource.DecimalSI)
	return &corev1.Node{
		ObjectMeta: metav1.ObjectMeta{Name: name, Labels: map[string]string{corev1.LabelOSStable: "linux", corev1.LabelHostname: name}},
		Status: corev1.NodeStatus{
			Capacity: capacity, Allocatable: capacity,
			Conditions:      []corev1.NodeCondition{{Type: corev1.NodeReady, Status: corev1.ConditionTrue}},
			Addresses:       []corev1.NodeAddress{{Type: corev1.NodeInternalIP, Address: "127.0.0.1"}},
			DaemonEndpoints: corev1.NodeDaemonEndpoints{KubeletEndpoint: corev1.DaemonEndpoint{Port: port}},
			NodeInfo:        corev1.NodeSystemInfo{KubeletVersion: "v1.34.3", OperatingSystem: "linux"},
		},
	}
}

// labelsOf returns the labels of a workload and of its pods. Real pods of a StatefulSet also have their name as a label. VPA would
// then keep histograms for each pod, which it does not need for a Deployment, so that label is left out.
func labelsOf(w *workload) map[string]string {
	return map[string]string{"app.kubernetes.io/name": w.name, "app.kubernetes.io/instance": "production"}
}

func podSpec(node string, resources corev1.ResourceRequirements) corev1.PodSpec {
	return corev1.PodSpec{NodeName: node, Containers: []corev1.Container{{Name: containerName, Image: image, Resources: resources}}}
}

func statefulSetObject(f *fleet, w *workload) *appsv1.StatefulSet {
	return &appsv1.StatefulSet{
		ObjectMeta: metav1.ObjectMeta{Name: w.name, Labels: labelsOf(w), Annotations: w.annotations},
		Spec: appsv1.StatefulSetSpec{
			Replicas: new(int32(replicas)), Selector: &metav1.LabelSelector{MatchLabels: labelsOf(w)},
			Template: corev1.PodTemplateSpec{ObjectMeta: metav1.ObjectMeta{Labels: labelsOf(w)}, Spec: podSpec("", f.template)},
		},
	}
}

func statefulSetStatus(w *workload) appsv1.StatefulSetStatus {
	revision := w.name + "-" + revisionHash
	return appsv1.StatefulSetStatus{
		ObservedGeneration: 1, CurrentRevision: revision, UpdateRevision: revision,
		Replicas: replicas, ReadyReplicas: replicas, AvailableReplicas: replicas, CurrentReplicas: replicas, UpdatedReplicas: replicas,
	}
}

func deploymentObject(f *fleet, w *workload) *appsv1.Deployment {
	set := statefulSetObject(f, w)
	return &appsv1.Deployment{
		ObjectMeta: set.ObjectMeta, Spec: appsv1.DeploymentSpec{Replicas: set.Spec.Replicas, Selector: set.Spec.Selector, Template: set.Spec.Template},
	}
}

// deploymentStatus has seen all generations to come. Each annotation makes another, and no controller runs that would observe it.
func deploymentStatus() appsv1.DeploymentStatus {
	return appsv1.DeploymentStatus{
		ObservedGeneration: math.MaxInt32, Replicas: replicas, ReadyReplicas: replicas, AvailableReplicas: replicas, UpdatedReplicas: replicas,
	}
}

func replicaSetObject(f *fleet, w *workload) *appsv1.ReplicaSet {
	labels := podObject(w.pods[0]).Labels
	return &appsv1.ReplicaSet{
		ObjectMeta: metav1.ObjectMeta{
			Name: w.name + "-" + revisionHash, Labels: labels, OwnerReferences: ownedBy(deployment, w.name, w.uid),
			Annotations: map[string]string{"deployment.kubernetes.io/revision": "1"},
		},
		Spec: appsv1.ReplicaSetSpec{
			Replicas: new(int32(replicas)), Selector: &metav1.LabelSelector{MatchLabels: labels},
			Template: corev1.PodTemplateSpec{ObjectMeta: metav1.ObjectMeta{Labels: labels}, Spec: podSpec("", f.template)},
		},
	}
}

func ownedBy(kind, name, uid string) []metav1.OwnerReference {
	return []metav1.OwnerReference{{APIVersion: "apps/v1", Kind: kind, Name: name, UID: types.UID(uid), Controller: new(true)}}
}

func podObject(p *pod) *corev1.Pod {
	object := &corev1.Pod{ObjectMeta: metav1.ObjectMeta{Name: p.podName, Labels: labelsOf(p.workload)}, Spec: podSpec(p.node, p.size)}
	revision := p.name + "-" + revisionHash
	if p.kind == deployment {
		object.Labels[appsv1.DefaultDeploymentUniqueLabelKey], object.OwnerReferences = revisionHash, ownedBy("ReplicaSet", revision, p.setUID)
	} else {
		object.Labels[appsv1.StatefulSetRevisionLabel], object.OwnerReferences = revision, ownedBy(statefulSet, p.name, p.uid)
	}
	return object
}

// podStatus returns what a kubelet reports of a running pod. A container that was killed has been restarted at once.
func podStatus(p *pod) corev1.PodStatus {
	first, latest := metav1.NewTime(fleetStart), metav1.NewTime(p.started())
	container := corev1.ContainerStatus{
		Name: containerName, Image: image, ContainerID: "containerd://" + p.containerID(), RestartCount: int32(p.restarts()),
		Ready: true, Started: new(true), State: corev1.ContainerState{Running: &corev1.ContainerStateRunning{StartedAt: latest}},
		Resources: new(p.resources()), AllocatedResources: p.resources().Requests,
	}
	if p.restarts() > 0 {
		container.LastTerminationState.Terminated = &corev1.ContainerStateTerminated{
			Reason: "OOMKilled", ExitCode: 137, StartedAt: first, FinishedAt: latest, ContainerID: "containerd://" + p.containerIDs[0],
		}
	}
	status := corev1.PodStatus{
		Phase: corev1.PodRunning, QOSClass: corev1.PodQOSGuaranteed, StartTime: &first, ContainerStatuses: []corev1.ContainerStatus{container},
	}
	if p.size.Requests.Memory().Value() < memoryBytes {
		status.QOSClass = corev1.PodQOSBurstable
	}
	for _, kind := range []corev1.PodConditionType{corev1.PodScheduled, corev1.PodInitialized, corev1.ContainersReady, corev1.PodReady} {
		status.Conditions = append(status.Conditions, corev1.PodCondition{Type: kind, Status: corev1.ConditionTrue, LastTransitionTime: first})
	}
	return status
}
