package kube

import (
	"bytes"
	"encoding/json"

	corev1 "k8s.io/api/core/v1"
)

// BoostPrefix and the name of a container form the annotation of a pod that holds the container's Boost.
const BoostPrefix = "boost.tidemark.dev/"

// Boost records the CPU that the webhook has given a container for its start, in millicores. It is no part of the service's size.
type Boost struct {
	// Request and Limit are what the container would have had without the boost. A limit of 0 is none.
	Request int64 `json:"request"`
	Limit   int64 `json:"limit,omitempty"`

	BoostedRequest int64 `json:"boostedRequest"`
	BoostedLimit   int64 `json:"boostedLimit,omitempty"`

	// Seconds is how long the boost stays after the pod has become ready.
	Seconds int64 `json:"seconds,omitempty"`
}

// ReadBoost returns the boost of a container from its pod's annotations, or nil if there is no well-formed one.
func ReadBoost(annotations map[string]string, container string) *Boost {
	text, ok := annotations[BoostPrefix+container]
	if !ok {
		return nil
	}
	var boost Boost
	if err := json.Unmarshal([]byte(text), &boost); err != nil || boost.Request <= 0 || boost.Limit < 0 {
		return nil
	}
	return &boost
}

// IsIn reports whether a container still has the boost, which may be nil.
func (b *Boost) IsIn(r Resources) bool {
	return b != nil && r.CPURequest == b.BoostedRequest && r.CPULimit == b.BoostedLimit
}

// ActiveBoost returns the boost in the spec of a pod's container, or nil. The annotation outlasts the boost, and a surge may bring
// the same amounts again, so a boost is over once anybody has resized the container's CPU.
func ActiveBoost(pod *corev1.Pod, container *corev1.Container) *Boost {
	boost := ReadBoost(pod.Annotations, container.Name)
	if boost == nil || !boost.IsIn(ResourcesOf(&container.Resources)) {
		return nil
	}
	for _, entry := range pod.ManagedFields {
		if entry.Subresource != "resize" || entry.FieldsV1 == nil {
			continue
		}
		// A resize owns nothing but the resources of containers, so all up to the next key is about this one.
		_, fields, _ := bytes.Cut(entry.FieldsV1.GetRawBytes(), []byte(`"k:{\"name\":\"`+container.Name+`\"}"`))
		fields, _, _ = bytes.Cut(fields, []byte(`"k:{`))
		if bytes.Contains(fields, []byte(`"f:cpu"`)) {
			return nil
		}
	}
	return boost
}
