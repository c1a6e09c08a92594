package kube

import (
	"encoding/json"
	"fmt"
	"strings"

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
