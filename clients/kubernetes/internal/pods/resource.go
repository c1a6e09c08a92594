package pods

import (
	"fmt"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/resource"
)

// Resource is CPU, in millicores, or memory, in bytes.
type Resource int

// The resources that the agent changes.
const (
	CPU Resource = iota
	Memory
)

// Resources lists both resources. Memory is first because it is more urgent: a container that lacks it is killed, and not just slowed.
var Resources = []Resource{Memory, CPU}

// Core is one CPU in millicores.
const Core = 1000

// Name returns the name of the resource in the Kubernetes API.
func (r Resource) Name() corev1.ResourceName {
	return [...]corev1.ResourceName{CPU: corev1.ResourceCPU, Memory: corev1.ResourceMemory}[r]
}

func (r Resource) String() string { return string(r.Name()) }

// Quantity converts millicores or bytes to a quantity.
func (r Resource) Quantity(amount int64) *resource.Quantity {
	if r == CPU {
		return resource.NewMilliQuantity(amount, resource.DecimalSI)
	}
	return resource.NewQuantity(amount, resource.BinarySI)
}

// AmountOf converts a quantity to millicores or bytes.
func (r Resource) AmountOf(quantity resource.Quantity) int64 {
	if r == CPU {
		return quantity.MilliValue()
	}
	return quantity.Value()
}

// In returns the amount of the resource in a list, or 0.
func (r Resource) In(list corev1.ResourceList) int64 { return r.AmountOf(list[r.Name()]) }

// Describe formats an amount for people, such as "1Gi (limit 2Gi)". It names the limit only if there is one and it differs from the
// request.
func (r Resource) Describe(a Amount) string {
	if a.Limit == 0 || a.Limit == a.Request {
		return r.Quantity(a.Request).String()
	}
	return fmt.Sprintf("%s (limit %s)", r.Quantity(a.Request), r.Quantity(a.Limit))
}
