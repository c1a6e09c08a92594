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

// CheckedQuantity stands in for a quantity while JSON is checked. Decoding fails unless quantity.Parse takes the value, so the same JSON
// can then be decoded into the types of Kubernetes.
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
