package simcluster

import (
	"slices"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
)

// daemonNodeAnnotation is where the simulation keeps the node for which the pod of a DaemonSet was made.
const daemonNodeAnnotation = "simcluster/node"

func (c *Cluster) syncDaemonSets() {
	for _, set := range List[*appsv1.DaemonSet](c, "") {
		revision := c.revisionOf(set)
		c.addRevision(set, set.Name+"-"+revision)
		isUpdated := func(pod *corev1.Pod) bool { return pod.Labels[appsv1.ControllerRevisionHashLabelKey] == revision }
		nodes := slices.DeleteFunc(c.Nodes(), func(node *corev1.Node) bool {
			return whyRepelled(&corev1.Pod{Spec: set.Spec.Template.Spec}, node) != ""
		})
		c.placeDaemons(set, revision, nodes)

		// One pod at a time may be unavailable. An outdated one that does not serve is replaced at any time.
		pods := c.podsControlledBy(set)
		hasSpare := int(countPods(pods, IsServing)) >= len(nodes)
		for _, pod := range pods {
			if isUpdated(pod) || set.Spec.UpdateStrategy.Type == appsv1.OnDeleteDaemonSetStrategyType {
				continue
			}
			if hasSpare || !IsServing(pod) {
				c.replace(pod)
				hasSpare = false
			}
		}

		pods = c.podsControlledBy(set)
		status := appsv1.DaemonSetStatus{
			ObservedGeneration: set.Generation, DesiredNumberScheduled: int32(len(nodes)),
			CurrentNumberScheduled: int32(len(pods)), UpdatedNumberScheduled: countPods(pods, isUpdated), NumberReady: countPods(pods, IsServing),
		}
		setStatus(c, set, status, func(set *appsv1.DaemonSet) *appsv1.DaemonSetStatus { return &set.Status })
	}
}

// placeDaemons gives each of some nodes a pod of a DaemonSet, and removes the pods of other nodes.
func (c *Cluster) placeDaemons(set *appsv1.DaemonSet, revision string, nodes []*corev1.Node) {
	hasPod := map[string]bool{}
	for _, pod := range c.podsControlledBy(set) {
		name := pod.Annotations[daemonNodeAnnotation]
		hasPod[name] = true
		if !slices.ContainsFunc(nodes, func(node *corev1.Node) bool { return node.Name == name }) {
			c.scaleIn(pod)
		}
	}
	for _, node := range nodes {
		if hasPod[node.Name] {
			continue
		}
		pod := newPod(set, &set.Spec.Template, appsv1.ControllerRevisionHashLabelKey, revision)
		metav1.SetMetaDataAnnotation(&pod.ObjectMeta, daemonNodeAnnotation, node.Name)
		byName := corev1.NodeSelectorRequirement{Key: metav1.ObjectNameField, Operator: corev1.NodeSelectorOpIn, Values: []string{node.Name}}
		pod.Spec.Affinity = &corev1.Affinity{NodeAffinity: &corev1.NodeAffinity{RequiredDuringSchedulingIgnoredDuringExecution: &corev1.NodeSelector{
			NodeSelectorTerms: []corev1.NodeSelectorTerm{{MatchFields: []corev1.NodeSelectorRequirement{byName}}},
		}}}
		pod.Spec.Tolerations = append(pod.Spec.Tolerations, toleratesCordon)
		if c.createPodOf(set, pod) != nil {
			return
		}
	}
}

var toleratesCordon = corev1.Toleration{Key: corev1.TaintNodeUnschedulable, Operator: corev1.TolerationOpExists}
