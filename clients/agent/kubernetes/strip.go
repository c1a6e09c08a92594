package kubernetes

import (
	"strings"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime"

	"github.com/tidemark-project/tidemark/internal/kube/operator"
)

// strip reduces an object to what the agent reads from its caches.
func strip(object runtime.Object) runtime.Object {
	switch object := object.(type) {
	case *appsv1.StatefulSet:
		stripMeta(&object.ObjectMeta)
		stripMeta(&object.Spec.Template.ObjectMeta)
		stripSpec(&object.Spec.Template.Spec)
		object.Spec.VolumeClaimTemplates = nil
	case *appsv1.Deployment:
		stripMeta(&object.ObjectMeta)
		stripMeta(&object.Spec.Template.ObjectMeta)
		stripSpec(&object.Spec.Template.Spec)
	case *corev1.Pod:
		stripMeta(&object.ObjectMeta)
		stripSpec(&object.Spec)
		stripStatus(object)
		object.Annotations = nil
	}
	return object
}

func stripMeta(meta *metav1.ObjectMeta) {
	meta.Labels, meta.Annotations = stripKeys(meta.Labels), stripKeys(meta.Annotations)
	var resizes []metav1.ManagedFieldsEntry
	for _, entry := range meta.ManagedFields {
		if entry.Subresource == "resize" {
			resizes = append(resizes, entry)
		}
	}
	meta.ManagedFields = resizes
}

func stripKeys(all map[string]string) map[string]string {
	kept := map[string]string{}
	for key, value := range all {
		if strings.Contains(key, "tidemark.dev/") || key == containerAnnotation || strings.HasSuffix(key, operator.HashLabelSuffix) {
			kept[key] = value
		}
	}
	return kept
}

func stripSpec(spec *corev1.PodSpec) {
	*spec = corev1.PodSpec{NodeName: spec.NodeName, Resources: spec.Resources, Containers: spec.Containers, InitContainers: spec.InitContainers}
	for _, containers := range [][]corev1.Container{spec.Containers, spec.InitContainers} {
		for i, c := range containers {
			containers[i] = corev1.Container{Name: c.Name, Resources: c.Resources, ResizePolicy: c.ResizePolicy, RestartPolicy: c.RestartPolicy}
		}
	}
}

func stripStatus(pod *corev1.Pod) {
	s := &pod.Status
	*s = corev1.PodStatus{
		Phase: s.Phase, ObservedGeneration: s.ObservedGeneration, Conditions: s.Conditions,
		ContainerStatuses: s.ContainerStatuses, InitContainerStatuses: s.InitContainerStatuses,
	}
	for _, statuses := range [][]corev1.ContainerStatus{s.ContainerStatuses, s.InitContainerStatuses} {
		for i, c := range statuses {
			// Resources are the largest part of what is kept, and nearly always those of the spec.
			if spec := findContainer(&pod.Spec, c.Name); spec != nil && c.Resources != nil && sameSize(spec.Resources, *c.Resources) {
				c.Resources = &spec.Resources
			}
			statuses[i] = corev1.ContainerStatus{
				Name: c.Name, State: c.State, LastTerminationState: c.LastTerminationState, RestartCount: c.RestartCount, Resources: c.Resources,
			}
		}
	}
}
