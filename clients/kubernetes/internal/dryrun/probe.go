package dryrun

import (
	"crypto/sha256"
	"maps"
	"slices"
	"strings"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/tidemark-project/tidemark/clients/kubernetes/internal/pods"
)

// probe is a pod with which the agent asks about the sizes of one container.
type probe struct {
	pod       *corev1.Pod // as its controller would send it
	container string
	// name is that of the pod that the probe stands for, if its controller chooses names. A policy may go by that.
	name string
	// resize gives a copy of the pod all its sizes, given that of the container. It may also meet containers that a webhook has injected.
	resize func(*corev1.Pod, pods.Size)
}

// newProbe returns a probe that stands for a pod.
func newProbe(pod, like *corev1.Pod, container string, resize func(*corev1.Pod, pods.Size)) *probe {
	p := &probe{pod: pod, container: container, resize: resize}
	if kind, _ := pods.OwnerOf(like); like.GenerateName == "" || kind == pods.StatefulSet {
		p.name = like.Name
	}
	return p
}

func (p *probe) withSize(size pods.Size) *corev1.Pod {
	pod := p.pod.DeepCopy()
	p.resize(pod, size)
	return pod
}

// withoutContainer returns a probe that lacks the container, for a webhook to inject that.
func (p *probe) withoutContainer() *probe {
	pod := p.pod.DeepCopy()
	isIt := func(container corev1.Container) bool { return container.Name == p.container }
	pod.Spec.Containers, pod.Spec.InitContainers = slices.DeleteFunc(pod.Spec.Containers, isIt), slices.DeleteFunc(pod.Spec.InitContainers, isIt)
	return &probe{pod, p.container, p.name, p.resize}
}

// allContainers returns the init containers and the containers of a pod.
func allContainers(spec *corev1.PodSpec) (all []*corev1.Container) {
	for _, list := range [][]corev1.Container{spec.InitContainers, spec.Containers} {
		for i := range list {
			all = append(all, &list[i])
		}
	}
	return all
}

// likeRunning returns the function by which a probe gets the sizes of a running pod, since a policy may bound their sum. Nudges are left out.
func likeRunning(running *corev1.Pod, name string) func(*corev1.Pod, pods.Size) {
	return func(pod *corev1.Pod, size pods.Size) {
		for _, container := range allContainers(&pod.Spec) {
			own := pods.FindAnyContainer(&running.Spec, container.Name)
			if own == nil {
				continue
			}
			gets := pods.SizeOf(own.Resources)
			if container.Name == name {
				gets = size
			}
			container.Resources = gets.ApplyTo(withoutSize(own.Resources))
		}
	}
}

func withoutSize(resources corev1.ResourceRequirements) corev1.ResourceRequirements {
	resources = *resources.DeepCopy()
	for _, r := range pods.Resources {
		delete(resources.Requests, r.Name())
		delete(resources.Limits, r.Name())
	}
	return resources
}

// revisionLabels are the labels by which the controllers of Kubernetes name the revision of a pod.
var revisionLabels = map[string][]string{
	pods.Deployment:  {appsv1.DefaultDeploymentUniqueLabelKey},
	pods.StatefulSet: {appsv1.ControllerRevisionHashLabelKey},
	pods.DaemonSet:   {appsv1.ControllerRevisionHashLabelKey, "pod-template-generation"},
}

// FromTemplate returns the pod that a kind of workload makes of a template. What its controller adds comes from one of its pods.
func FromTemplate(kind string, template *corev1.PodTemplateSpec, like *corev1.Pod) *corev1.Pod {
	template, like = template.DeepCopy(), like.DeepCopy()
	pod := newSibling(like, template.Spec)
	pod.Labels, pod.Annotations, pod.Finalizers = template.Labels, template.Annotations, template.Finalizers
	for _, label := range revisionLabels[kind] {
		if value, ok := like.Labels[label]; ok {
			metav1.SetMetaDataLabel(&pod.ObjectMeta, label, value)
		}
	}
	switch kind {
	case pods.DaemonSet: // They tie it to its node.
		pod.Spec.Affinity, pod.Spec.Tolerations = CopyOf(like).Spec.Affinity, like.Spec.Tolerations
	case pods.StatefulSet: // A team can edit the labels of a pod, but not its name.
		metav1.SetMetaDataLabel(&pod.ObjectMeta, appsv1.StatefulSetPodNameLabel, like.Name)
		metav1.SetMetaDataLabel(&pod.ObjectMeta, appsv1.PodIndexLabel, like.Name[strings.LastIndex(like.Name, "-")+1:])
		pod.Spec.Hostname, pod.Spec.Subdomain = like.Spec.Hostname, like.Spec.Subdomain
		var claims []corev1.Volume
		for _, volume := range like.Spec.Volumes {
			if claim := volume.PersistentVolumeClaim; claim != nil && claim.ClaimName == volume.Name+"-"+like.Name { // from volumeClaimTemplates
				pod.Spec.Volumes = slices.DeleteFunc(pod.Spec.Volumes, func(v corev1.Volume) bool { return v.Name == volume.Name })
				claims = append(claims, volume)
			}
		}
		pod.Spec.Volumes = append(claims, pod.Spec.Volumes...)
	}
	return pod
}

// newSibling returns a pod with the owners of another, and a name that the API server generates.
func newSibling(of *corev1.Pod, spec corev1.PodSpec) *corev1.Pod {
	pod := &corev1.Pod{
		ObjectMeta: metav1.ObjectMeta{Namespace: of.Namespace, GenerateName: of.GenerateName, OwnerReferences: slices.Clone(of.OwnerReferences)}, Spec: spec,
	}
	if pod.GenerateName == "" {
		pod.GenerateName = of.Name + "-"
	}
	for i := range pod.OwnerReferences {
		pod.OwnerReferences[i].BlockOwnerDeletion = nil // Some clusters require a right to the owner for that.
	}
	return pod
}

// CopyOf returns a new pod like another, without what the API server and the scheduler have added and would refuse in a new pod. The
// additions of webhooks are unknown, and stay.
func CopyOf(old *corev1.Pod) *corev1.Pod {
	pod := newSibling(old, *old.Spec.DeepCopy())
	pod.Labels, pod.Annotations = maps.Clone(old.Labels), maps.Clone(old.Annotations)
	spec := &pod.Spec
	spec.NodeName, spec.EphemeralContainers = "", nil
	spec.Priority, spec.PreemptionPolicy, spec.Overhead = nil, nil, nil
	for _, constraint := range spec.TopologySpreadConstraints {
		removeMergedKeys(constraint.LabelSelector, metav1.LabelSelectorOpIn, constraint.MatchLabelKeys)
	}
	for _, term := range podAffinityTerms(spec.Affinity) {
		removeMergedKeys(term.LabelSelector, metav1.LabelSelectorOpIn, term.MatchLabelKeys)
		removeMergedKeys(term.LabelSelector, metav1.LabelSelectorOpNotIn, term.MismatchLabelKeys)
	}
	return pod
}

// removeMergedKeys removes the requirements that the API server has added to a selector for matchLabelKeys or mismatchLabelKeys.
func removeMergedKeys(selector *metav1.LabelSelector, operator metav1.LabelSelectorOperator, keys []string) {
	if selector == nil {
		return
	}
	selector.MatchExpressions = slices.DeleteFunc(selector.MatchExpressions, func(r metav1.LabelSelectorRequirement) bool {
		return r.Operator == operator && slices.Contains(keys, r.Key)
	})
}

// podAffinityTerms returns all terms about other pods. They share their selectors with the affinity, which may be nil.
func podAffinityTerms(affinity *corev1.Affinity) (terms []corev1.PodAffinityTerm) {
	if affinity == nil {
		return nil
	}
	for _, rules := range []*corev1.PodAffinity{affinity.PodAffinity, (*corev1.PodAffinity)(affinity.PodAntiAffinity)} {
		if rules == nil {
			continue
		}
		terms = append(terms, rules.RequiredDuringSchedulingIgnoredDuringExecution...)
		for _, preferred := range rules.PreferredDuringSchedulingIgnoredDuringExecution {
			terms = append(terms, preferred.PodAffinityTerm)
		}
	}
	return terms
}

// fingerprint stands for the parts of a pod that it covers.
type fingerprint [sha256.Size]byte

// tokenVolumePrefix begins the random name of the volume that the API server adds for a pod's service account.
const tokenVolumePrefix = "kube-api-access-"

// fingerprintOf covers all of a pod that a policy may go by, apart from its name.
func fingerprintOf(pod *corev1.Pod) fingerprint {
	pod = CopyOf(pod)
	pod.GenerateName = ""
	spec := &pod.Spec
	spec.SchedulingGates = nil
	spec.Volumes = slices.DeleteFunc(spec.Volumes, func(volume corev1.Volume) bool {
		return volume.Projected != nil && strings.HasPrefix(volume.Name, tokenVolumePrefix)
	})
	slices.SortFunc(spec.Volumes, func(a, b corev1.Volume) int { return strings.Compare(a.Name, b.Name) })
	for _, container := range allContainers(spec) {
		container.VolumeMounts = slices.DeleteFunc(container.VolumeMounts, func(mount corev1.VolumeMount) bool {
			return strings.HasPrefix(mount.Name, tokenVolumePrefix)
		})
	}
	encoded, _ := pod.Marshal() // It has been decoded, so it is valid.
	return sha256.Sum256(encoded)
}

// specFingerprintOf covers only the spec of a pod, without its sizes.
func specFingerprintOf(pod *corev1.Pod) fingerprint {
	bare := &corev1.Pod{Spec: *pod.Spec.DeepCopy()}
	for _, container := range allContainers(&bare.Spec) {
		container.Resources = withoutSize(container.Resources)
	}
	return fingerprintOf(bare)
}

// hasAll reports whether the labels or the annotations of a pod include those of a probe.
func hasAll(has, wanted map[string]string) bool {
	for key, value := range wanted {
		if own, ok := has[key]; !ok || own != value {
			return false
		}
	}
	return true
}
