package simcluster

import (
	"cmp"
	"encoding/json"
	"fmt"
	"slices"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime"
)

// numberedSet is a workload whose pods have numbers and volumes of their own: a StatefulSet, or what an operator makes in its place.
type numberedSet struct {
	owner    Object
	replicas int32
	template *corev1.PodTemplateSpec
	claims   []corev1.PersistentVolumeClaim
	revision string

	// Pods below the partition are not replaced, and are made from the revision that all pods have last had.
	partition       int32
	currentRevision string

	isOrdered bool // nothing happens to a pod unless all before it are ready
	rollsOut  bool // pods of an earlier template are replaced
}

func (s *numberedSet) nameOf(ordinal int32) string {
	return fmt.Sprint(s.owner.GetName(), "-", ordinal)
}

func (s *numberedSet) isUpdated(pod *corev1.Pod) bool {
	return pod.Labels[appsv1.ControllerRevisionHashLabelKey] == s.revision
}

func (c *Cluster) syncStatefulSets() {
	for _, set := range List[*appsv1.StatefulSet](c, "") {
		s := &numberedSet{
			owner: set, replicas: *set.Spec.Replicas, template: &set.Spec.Template, claims: set.Spec.VolumeClaimTemplates, revision: c.revisionOf(set),
			isOrdered: set.Spec.PodManagementPolicy != appsv1.ParallelPodManagement,
			rollsOut:  set.Spec.UpdateStrategy.Type != appsv1.OnDeleteStatefulSetStrategyType,
		}
		c.templates[s.revision] = s.template
		c.addRevision(set, s.revision)
		if rolling := set.Spec.UpdateStrategy.RollingUpdate; rolling != nil && rolling.Partition != nil {
			s.partition, s.currentRevision = *rolling.Partition, cmp.Or(set.Status.CurrentRevision, s.revision)
		}
		c.syncNumberedSet(s)
		pods := c.podsControlledBy(set)
		status := appsv1.StatefulSetStatus{
			ObservedGeneration: set.Generation, CurrentRevision: set.Status.CurrentRevision, UpdateRevision: s.revision,
			Replicas: int32(len(pods)), ReadyReplicas: countPods(pods, IsServing), UpdatedReplicas: countPods(pods, s.isUpdated),
		}
		isRolledOut := status.UpdatedReplicas == s.replicas && status.ReadyReplicas == s.replicas
		if status.CurrentRevision == "" || isRolledOut {
			status.CurrentRevision = s.revision
		}
		setStatus(c, set, status, func(set *appsv1.StatefulSet) *appsv1.StatefulSetStatus { return &set.Status })
	}
}

// addRevision stores the present template of a StatefulSet or a DaemonSet as a ControllerRevision, unless that exists.
func (c *Cluster) addRevision(set Object, name string) {
	if Get[*appsv1.ControllerRevision](c, set.GetNamespace(), name) != nil {
		return
	}
	patch, _ := json.Marshal(map[string]any{"spec": map[string]any{"template": TemplateOf(set)}}) // It has nothing that JSON cannot express.
	c.insert(&appsv1.ControllerRevision{ObjectMeta: metav1.ObjectMeta{Namespace: set.GetNamespace(), Name: name}, Data: runtime.RawExtension{Raw: patch}})
}

// syncNumberedSet creates missing pods, removes those beyond the replicas, and then replaces outdated ones from the last to the first.
// So an ordered set whose new pod never becomes ready stays stuck, also after a rollback, as a real StatefulSet does.
func (c *Cluster) syncNumberedSet(s *numberedSet) {
	var members []*corev1.Pod
	for ordinal := range s.replicas {
		pod := Get[*corev1.Pod](c, s.owner.GetNamespace(), s.nameOf(ordinal))
		if pod == nil && c.createPodOf(s.owner, c.newMember(s, ordinal)) != nil {
			return
		}
		if s.isOrdered && (pod == nil || !IsServing(pod)) {
			return
		}
		members = append(members, pod)
	}
	for _, pod := range c.podsControlledBy(s.owner) {
		isMember := false
		for ordinal := range s.replicas {
			isMember = isMember || pod.Name == s.nameOf(ordinal)
		}
		if !isMember {
			c.scaleIn(pod)
		}
	}
	if !s.rollsOut {
		return
	}
	for _, pod := range slices.Backward(members[min(s.partition, s.replicas):]) {
		if pod != nil && !s.isUpdated(pod) {
			c.replace(Latest(c, pod))
			return
		}
		if pod == nil || !IsServing(pod) {
			return
		}
	}
}

// newMember returns a pod of a set, and creates the claims that it lacks.
func (c *Cluster) newMember(s *numberedSet, ordinal int32) *corev1.Pod {
	pod := newPod(s.owner, s.template, appsv1.ControllerRevisionHashLabelKey, s.revision)
	if ordinal < s.partition {
		pod = newPod(s.owner, c.templates[s.currentRevision], appsv1.ControllerRevisionHashLabelKey, s.currentRevision)
	}
	pod.Name = s.nameOf(ordinal)
	for _, template := range s.claims {
		claim := &corev1.PersistentVolumeClaim{ObjectMeta: metav1.ObjectMeta{Namespace: pod.Namespace, Name: template.Name + "-" + pod.Name}, Spec: template.Spec}
		if Latest(c, claim) == nil {
			c.insert(claim)
		}
		source := corev1.VolumeSource{PersistentVolumeClaim: &corev1.PersistentVolumeClaimVolumeSource{ClaimName: claim.Name}}
		pod.Spec.Volumes = append(pod.Spec.Volumes, corev1.Volume{Name: template.Name, VolumeSource: source})
	}
	return pod
}
