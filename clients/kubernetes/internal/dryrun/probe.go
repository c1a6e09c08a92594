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

// This file builds the pods that the agent sends to the API server in a dry run, to learn whether admission policies allow a size. Such a
// pod is called a probe. It has to look like the pod that the workload's controller would create, or the policies would judge it
// differently.

// probe is a pod that the agent sends in dry runs, each time with another size for one of its containers.
type probe struct {
	pod       *corev1.Pod // as its controller would send it
	container string
	// name is the name of the real pod that the probe stands for, because a policy may depend on it. It is empty if the API server
	// generates the names of such pods.
	name string
	// resize sets the sizes of all containers in a copy of the pod. Its second argument is the size to try for the probed container. The
	// copy may have further containers, which a webhook has injected.
	resize func(*corev1.Pod, pods.Size)
}

// newProbe returns a probe that sends pod in its dry runs, and stands for the real pod original.
func newProbe(pod, original *corev1.Pod, container string, resize func(*corev1.Pod, pods.Size)) *probe {
	p := &probe{pod: pod, container: container, resize: resize}
	// The pods of a StatefulSet have a GenerateName too, but their controller chooses the name.
	if kind, _ := pods.OwnerOf(original); original.GenerateName == "" || kind == pods.StatefulSet {
		p.name = original.Name
	}
	return p
}

func (p *probe) withSize(size pods.Size) *corev1.Pod {
	pod := p.pod.DeepCopy()
	p.resize(pod, size)
	return pod
}

// withoutContainer returns a copy of the probe without the probed container, so that a webhook can inject that container again.
func (p *probe) withoutContainer() *probe {
	pod := p.pod.DeepCopy()
	isProbed := func(container corev1.Container) bool { return container.Name == p.container }
	pod.Spec.Containers, pod.Spec.InitContainers = slices.DeleteFunc(pod.Spec.Containers, isProbed), slices.DeleteFunc(pod.Spec.InitContainers, isProbed)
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

// resizeLikeRunning returns a function for probe.resize. It gives the named container the size to try, and all others the sizes that they
// have in a running pod, since a policy may limit their sum. The agent may have added a few KiB to a memory limit, to make a kubelet update
// the pod's cgroup. pods.SizeOf leaves those out.
func resizeLikeRunning(running *corev1.Pod, name string) func(*corev1.Pod, pods.Size) {
	return func(pod *corev1.Pod, size pods.Size) {
		for _, container := range allContainers(&pod.Spec) {
			actual := pods.FindAnyContainer(&running.Spec, container.Name)
			if actual == nil {
				continue
			}
			newSize := pods.SizeOf(actual.Resources)
			if container.Name == name {
				newSize = size
			}
			container.Resources = newSize.ApplyTo(withoutSize(actual.Resources))
		}
	}
}

// withoutSize returns a copy of the resources without CPU and memory.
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

// FromTemplate returns the pod that the controller of a kind of workload would create from a template. What that controller adds to the
// template, such as owner references and revision labels, is copied from an existing pod of the workload.
func FromTemplate(kind string, template *corev1.PodTemplateSpec, existing *corev1.Pod) *corev1.Pod {
	template, existing = template.DeepCopy(), existing.DeepCopy()
	pod := newSibling(existing, template.Spec)
	pod.Labels, pod.Annotations, pod.Finalizers = template.Labels, template.Annotations, template.Finalizers
	for _, label := range revisionLabels[kind] {
		if value, ok := existing.Labels[label]; ok {
			metav1.SetMetaDataLabel(&pod.ObjectMeta, label, value)
		}
	}
	switch kind {
	case pods.DaemonSet: // The affinity and the tolerations tie the pod to its node.
		pod.Spec.Affinity, pod.Spec.Tolerations = CopyOf(existing).Spec.Affinity, existing.Spec.Tolerations
	case pods.StatefulSet: // Derive the labels from the pod's name, because a team can edit the labels, but not the name.
		metav1.SetMetaDataLabel(&pod.ObjectMeta, appsv1.StatefulSetPodNameLabel, existing.Name)
		metav1.SetMetaDataLabel(&pod.ObjectMeta, appsv1.PodIndexLabel, existing.Name[strings.LastIndex(existing.Name, "-")+1:])
		// The StatefulSet controller also adds the host name, and a volume for each of its volumeClaimTemplates.
		pod.Spec.Hostname, pod.Spec.Subdomain = existing.Spec.Hostname, existing.Spec.Subdomain
		var claims []corev1.Volume
		for _, volume := range existing.Spec.Volumes {
			// A claim with such a name is from volumeClaimTemplates.
			if claim := volume.PersistentVolumeClaim; claim != nil && claim.ClaimName == volume.Name+"-"+existing.Name {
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
		pod.OwnerReferences[i].BlockOwnerDeletion = nil // Some clusters allow that field only with a permission on the owner.
	}
	return pod
}

// CopyOf returns a new pod like an existing one. It removes the fields that the API server and the scheduler have filled in, and that would
// be refused in a new pod. What webhooks have added cannot be recognized, and stays.
func CopyOf(old *corev1.Pod) *corev1.Pod {
	pod := newSibling(old, *old.Spec.DeepCopy())
	pod.Labels, pod.Annotations = maps.Clone(old.Labels), maps.Clone(old.Annotations)
	spec := &pod.Spec
	spec.NodeName, spec.EphemeralContainers = "", nil
	// Admission fills these in from the PriorityClass and the RuntimeClass.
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

// podAffinityTerms returns all terms of pod affinity and anti-affinity. Their selectors are pointers into the affinity, so editing them
// edits the affinity. The affinity may be nil.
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

// fingerprint is a hash of some parts of a pod. Pods with the same fingerprint are equal in those parts.
type fingerprint [sha256.Size]byte

// tokenVolumePrefix begins the random name of the volume that the API server adds for a pod's service account.
const tokenVolumePrefix = "kube-api-access-"

// fingerprintOf hashes every part of a pod that an admission policy may depend on, apart from its name. It leaves out what differs between
// otherwise equal pods: scheduling gates, the token volume with its random name, and the order of the volumes.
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

// specFingerprintOf hashes only the spec of a pod, without the CPU and memory of its containers.
func specFingerprintOf(pod *corev1.Pod) fingerprint {
	bare := &corev1.Pod{Spec: *pod.Spec.DeepCopy()}
	for _, container := range allContainers(&bare.Spec) {
		container.Resources = withoutSize(container.Resources)
	}
	return fingerprintOf(bare)
}

// containsAll reports whether a map of labels or annotations contains all wanted keys, with the same values.
func containsAll(actual, wanted map[string]string) bool {
	for key, value := range wanted {
		if found, ok := actual[key]; !ok || found != value {
			return false
		}
	}
	return true
}
