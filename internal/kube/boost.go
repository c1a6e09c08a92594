package kube

import (
	"encoding/json"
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
