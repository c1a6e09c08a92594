package kube

import (
	"encoding/json"
	"fmt"
	"maps"
	"math"
	"strings"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/resource"
)

// ParseQuantity is like resource.ParseQuantity, for text that the API server has not checked. It refuses long numbers and exponents such
// as that of 1e-999999999, which take minutes and gigabytes to parse or to compare.
func ParseQuantity(text string) (resource.Quantity, error) {
	const longestText, longestExponent = 40, 2
	exponent := ""
	if at := strings.IndexAny(text, "eE"); at >= 0 {
		exponent = strings.TrimLeft(text[at+1:], "+-")
	}
	if len(text) > longestText || len(exponent) > longestExponent {
		return resource.Quantity{}, fmt.Errorf("%.40q is no usable quantity: write one such as 500m or 2Gi", text)
	}
	return resource.ParseQuantity(text)
}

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

// CheckedQuantity stands in for a quantity while JSON is checked. Decoding fails unless ParseQuantity takes the value, so the same JSON
// can then be decoded into the types of Kubernetes.
type CheckedQuantity struct{}

// UnmarshalJSON implements json.Unmarshaler.
func (*CheckedQuantity) UnmarshalJSON(data []byte) error {
	if string(data) == "null" {
		return nil
	}
	_, err := ParseQuantity(strings.TrimSpace(strings.Trim(string(data), `"`)))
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
