package kube

import (
	"encoding/json"
	"maps"
	"math"
	"strings"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/resource"

	"github.com/tidemark-project/tidemark/internal/text/quantity"
)

// DropHugeQuantities removes from a pod the requests and limits that no node can have. The API server accepts one such as 1e3000000, and
// each sum with it would have millions of digits.
func DropHugeQuantities(spec *corev1.PodSpec) {
	lists := []corev1.ResourceList{spec.Overhead}
	if spec.Resources != nil {
		lists = append(lists, spec.Resources.Requests, spec.Resources.Limits)
	}
	for _, containers := range [][]corev1.Container{spec.Containers, spec.InitContainers} {
		for i := range containers {
			lists = append(lists, containers[i].Resources.Requests, containers[i].Resources.Limits)
		}
	}
	for _, list := range lists {
		maps.DeleteFunc(list, func(_ corev1.ResourceName, amount resource.Quantity) bool {
			return amount.AsApproximateFloat64() > math.MaxInt64
		})
	}
}

// CheckedQuantity validates a quantity in untrusted JSON, and stores nothing. Kubernetes' own parser takes minutes for a value such as
// 1e-999999999, which quantity.Parse refuses. So such JSON is first decoded into a type with CheckedQuantity in place of each quantity. If
// that succeeds, it is safe to decode it into the types of Kubernetes.
type CheckedQuantity struct{}

// UnmarshalJSON implements json.Unmarshaler.
func (*CheckedQuantity) UnmarshalJSON(data []byte) error {
	if string(data) == "null" {
		return nil
	}
	_, err := quantity.Parse(strings.TrimSpace(strings.Trim(string(data), `"`)))
	return err
}

// CheckedResources stands in for corev1.ResourceRequirements in the same way.
type CheckedResources struct{ Requests, Limits map[string]CheckedQuantity }

// CheckQuantities decodes a value of a custom resource into a type that has CheckedQuantity in the places of its quantities.
func CheckQuantities(value, checked any) error {
	data, err := json.Marshal(value)
	if err != nil {
		return err
	}
	return json.Unmarshal(data, checked)
}
