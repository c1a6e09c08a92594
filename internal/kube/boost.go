package kube

import (
	"bytes"
	"encoding/json"
	"slices"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/tidemark-project/tidemark/recommender"
)

// Many programs need more CPU to start than to run. So Tidemark's agent, the component that resizes pods, can give a new pod extra CPU,
// which is called a boost. This file reads the annotations of a pod that record a boost. For a container that requests 500m:
//  1. The agent's admission webhook raises the request, say to 2000m. It writes both amounts into an annotation, as a Boost.
//  2. While the boost lasts (ActiveBoost), Tidemark reports 500m as the container's size.
//  3. Once the pod is ready, the agent resizes it in place to 500m. It removes the annotation when the kubelet has granted that.
//  4. If the kubelet refuses, the pod keeps its boost. The agent adds BoostKeptAnnotation, and leaves it alone for a while (IsBoostKept).

// BoostPrefix and the name of a container form the annotation of a pod that holds the container's Boost.
const BoostPrefix = "boost.tidemark.dev/"

// BoostKeptAnnotation is on a pod whose kubelet has refused to change the CPU of a boost. Its value is the time, in RFC 3339, before which
// the agent does not ask again. It is about the whole pod, as a kubelet accepts all of a pod's resizes or none. Its name cannot collide
// with the annotation of a container, because the name of a container has no dot.
const BoostKeptAnnotation = BoostPrefix + "kept.until"

// BoostKeptUntil returns the time in a pod's BoostKeptAnnotation, and whether there is a well-formed one.
func BoostKeptUntil(annotations map[string]string) (time.Time, bool) {
	until, err := time.Parse(time.RFC3339, annotations[BoostKeptAnnotation])
	return until, err == nil
}

// IsBoostKept reports whether the agent has to leave the boosts of a pod alone at a time, because the kubelet has refused to end them.
//
// BoostKeptAnnotation counts only if the pod's managed fields show a resize, since no kubelet can have refused one otherwise. Without that
// check, a team could write the annotation itself and keep its boost for good.
func IsBoostKept(pod *corev1.Pod, now time.Time) bool {
	until, _ := BoostKeptUntil(pod.Annotations)
	return until.After(now) && slices.ContainsFunc(pod.ManagedFields, func(entry metav1.ManagedFieldsEntry) bool { return entry.Subresource == "resize" })
}

// Boost records the CPU that the webhook has given a container for its start, in millicores.
type Boost struct {
	// Request and Limit are what the container would have had without the boost. A limit of 0 is none.
	Request int64 `json:"request"`
	Limit   int64 `json:"limit,omitempty"`

	BoostedRequest int64 `json:"boostedRequest"`
	BoostedLimit   int64 `json:"boostedLimit,omitempty"`

	// Seconds is how long the boost stays after the pod has become ready.
	Seconds int64 `json:"seconds,omitempty"`
	// IsForMove says that the extra CPU is for a surge of load, and not for the start. The agent has evicted a pod so that its replacement,
	// this pod, gets more CPU. So this pod may wait for a node with that much CPU, and keeps the CPU after its start.
	IsForMove bool `json:"forMove,omitempty"`
}

// maxBoostSeconds is the longest duration that a policy may give a boost.
const maxBoostSeconds = int64(recommender.StartTime / time.Second)

// ReadBoost returns the boost of a container from its pod's annotations, or nil if there is none that the webhook could have written.
//
// Whoever owns the pod can write the annotation too. The agent ends a boost by resizing the pod to Request and Limit, so a forged
// annotation with high amounts could gain CPU. That is why a boost counts only if its end raises nothing.
func ReadBoost(annotations map[string]string, container string) *Boost {
	text, ok := annotations[BoostPrefix+container]
	if !ok {
		return nil
	}
	var boost Boost
	if err := json.Unmarshal([]byte(text), &boost); err != nil || !boost.endsByLowering() {
		return nil
	}
	boost.Seconds = min(max(boost.Seconds, 0), maxBoostSeconds)
	return &boost
}

// endsByLowering reports whether the end of the boost leaves valid amounts, and neither raises one nor removes the limit.
func (b *Boost) endsByLowering() bool {
	if b.Request <= 0 || b.Request > b.BoostedRequest {
		return false
	}
	if b.BoostedLimit == 0 {
		return b.Limit == 0
	}
	return b.Request <= b.Limit && b.Limit <= b.BoostedLimit
}

// IsIn reports whether a container's resources still have the boosted request and limit. It is false for a nil boost.
func (b *Boost) IsIn(r Resources) bool {
	return b != nil && r.CPURequest == b.BoostedRequest && r.CPULimit == b.BoostedLimit
}

// ActiveBoost returns the boost of a container if the pod's spec still has the boosted CPU, and otherwise nil.
func ActiveBoost(pod *corev1.Pod, container *corev1.Container) *Boost {
	boost := ReadBoost(pod.Annotations, container.Name)
	if boost == nil || !boost.IsIn(ResourcesOf(&container.Resources)) {
		return nil
	}
	if _, isKept := BoostKeptUntil(pod.Annotations); isKept { // The kubelet has refused to end it.
		return boost
	}
	// The annotation can outlast the boost, as when the agent lacks the permission to patch pods. If the agent later adds CPU for a surge
	// of load, the amounts may happen to equal those of the boost. So the boost counts as over once anybody has resized the container's
	// CPU.
	for _, entry := range pod.ManagedFields {
		if entry.Subresource != "resize" || entry.FieldsV1 == nil {
			continue
		}
		// The entry of a resize lists only the resources of containers. So all fields between this container's key and the next key are
		// resources of this container.
		_, fields, _ := bytes.Cut(entry.FieldsV1.GetRawBytes(), []byte(`"k:{\"name\":\"`+container.Name+`\"}"`))
		fields, _, _ = bytes.Cut(fields, []byte(`"k:{`))
		if bytes.Contains(fields, []byte(`"f:cpu"`)) {
			return nil
		}
	}
	return boost
}
