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

// Resources lists both, the more urgent first.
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

// Describe formats an amount for people, such as "1Gi (limit 2Gi)".
func (r Resource) Describe(a Amount) string {
	if a.Limit == 0 || a.Limit == a.Request {
		return r.Quantity(a.Request).String()
	}
	return fmt.Sprintf("%s (limit %s)", r.Quantity(a.Request), r.Quantity(a.Limit))
}

// Amount is a request and a limit. In a container, 0 means that it has none. In a target, 0 means that it stays as it is.
type Amount struct{ Request, Limit int64 }

// Exceeds reports whether the request or the limit is higher than that of another amount.
func (a Amount) Exceeds(other Amount) bool { return a.Request > other.Request || a.Limit > other.Limit }

// AtLeast returns the higher request and the higher limit of two amounts.
func (a Amount) AtLeast(other Amount) Amount {
	return Amount{Request: max(a.Request, other.Request), Limit: max(a.Limit, other.Limit)}
}

// AtMost returns the lower request and the lower limit of two amounts.
func (a Amount) AtMost(other Amount) Amount {
	return Amount{Request: min(a.Request, other.Request), Limit: min(a.Limit, other.Limit)}
}

// Plus adds the requests, and the limits.
func (a Amount) Plus(other Amount) Amount {
	return Amount{Request: a.Request + other.Request, Limit: a.Limit + other.Limit}
}

// Beyond returns by how much the request and the limit exceed those of another amount. Neither is negative.
func (a Amount) Beyond(other Amount) Amount {
	return Amount{Request: max(0, a.Request-other.Request), Limit: max(0, a.Limit-other.Limit)}
}

// Capacity returns the most that a container can count on: its limit, or its request if it has no limit.
func (a Amount) Capacity() int64 { return max(a.Request, a.Limit) }

// IsGuaranteed reports whether there is a limit, and the request equals it.
func (a Amount) IsGuaranteed() bool { return a.Limit > 0 && a.Request == a.Limit }

// MovedTo is like Size.Resized, but a limit may move without its request.
func (a Amount) MovedTo(target Amount) Amount {
	if a.Limit > 0 && target.Request > 0 && target.Limit >= target.Request {
		return target
	}
	return Size{CPU: a}.Resized(Size{CPU: target})[CPU]
}
