package kubernetes

import (
	"encoding/json"
	"fmt"
	"hash/fnv"
	"maps"
	"slices"
	"unique"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/component-helpers/scheduling/corev1/nodeaffinity"
)

// The server estimates how many nodes could be saved by packing the pods of a node pool anew, but only among nodes of the same class. It
// does not evaluate node selectors and affinities. So this file puts two nodes into different classes if some pod of their pool selects
// only one of them.

// selectorOf returns the node selector and node affinity of a pod, as the JSON of a PodSpec. The text is interned, so replicas share it.
// The result is the zero value if the pod has neither.
func selectorOf(spec *corev1.PodSpec) (selector unique.Handle[string]) {
	selecting := corev1.PodSpec{NodeSelector: spec.NodeSelector}
	if spec.Affinity != nil && spec.Affinity.NodeAffinity != nil {
		selecting.Affinity = &corev1.Affinity{NodeAffinity: spec.Affinity.NodeAffinity}
	}
	if len(selecting.NodeSelector) == 0 && selecting.Affinity == nil {
		return selector
	}
	encoded, _ := json.Marshal(selecting) // It has only strings and integers.
	return unique.Make(string(encoded))
}

// poolSelectors are the node selectors and affinities that the pods of each node pool have, by pool and then by their JSON.
type poolSelectors map[string]map[string]nodeaffinity.RequiredNodeAffinity

func (s poolSelectors) add(pool string, selector unique.Handle[string]) {
	if selector == (unique.Handle[string]{}) {
		return
	}
	if s[pool] == nil {
		s[pool] = map[string]nodeaffinity.RequiredNodeAffinity{}
	}
	if _, ok := s[pool][selector.Value()]; !ok {
		var pod corev1.Pod
		_ = json.Unmarshal([]byte(selector.Value()), &pod.Spec) // selectorOf has encoded it.
		s[pool][selector.Value()] = nodeaffinity.GetRequiredNodeAffinity(&pod)
	}
}

// classOf returns the class of a node. It starts from the class that the node has by itself, n.inPool.Class. If the node fails to match
// some selectors of its pool's pods, a fingerprint of those selectors is put in front. Two nodes are then in one class only if the same
// pods select them, so the estimate moves no pod to a node that the pod does not select.
func (s poolSelectors) classOf(n *node) string {
	candidate := &corev1.Node{ObjectMeta: metav1.ObjectMeta{Name: n.name, Labels: n.labels}}
	unmatched := maps.Clone(s[n.inPool.Pool])
	maps.DeleteFunc(unmatched, func(_ string, selector nodeaffinity.RequiredNodeAffinity) bool {
		matches, _ := selector.Match(candidate) // A selector that is not valid matches no node.
		return matches
	})
	if len(unmatched) == 0 {
		return n.inPool.Class
	}
	fingerprint := fnv.New64a()
	fmt.Fprint(fingerprint, slices.Sorted(maps.Keys(unmatched)))
	return fmt.Sprintf("%x,%s", fingerprint.Sum64(), n.inPool.Class)
}
