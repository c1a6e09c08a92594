// Package size describes how big a service is: the CPU and memory of each replica, and the number of replicas.
//
// This package is not part of Tidemark's stable API, and may change in any release.
package size

import (
	"strconv"

	"k8s.io/apimachinery/pkg/api/resource"
)

// The largest valid amounts. They are far above any machine there is, and can be multiplied by a small factor without overflow.
const (
	MaxCPUMillis   int64 = 1_000_000_000
	MaxMemoryBytes int64 = 1 << 50
	MaxReplicas    int64 = 1_000_000
)

// Size is what one service has or should have. CPU and memory are per replica. 0 means unknown or not controlled.
type Size struct {
	CPUMillis   int64
	MemoryBytes int64
	Replicas    int64
}

// Resource is one of the three amounts of a size.
type Resource int

// The resources, in the order in which they are listed.
const (
	CPU Resource = iota
	Memory
	Replicas
)

// Resources lists all resources, for loops.
var Resources = [...]Resource{CPU, Memory, Replicas}

// String returns the resource's name as it appears in sentences.
func (r Resource) String() string {
	return [...]string{"CPU", "memory", "replicas"}[r]
}

// Get returns the amount of one resource.
func (s Size) Get(r Resource) int64 {
	return *s.amount(r)
}

// Set changes the amount of one resource.
func (s *Size) Set(r Resource, amount int64) {
	*s.amount(r) = amount
}

func (s *Size) amount(r Resource) *int64 {
	switch r {
	case CPU:
		return &s.CPUMillis
	case Memory:
		return &s.MemoryBytes
	default:
		return &s.Replicas
	}
}

// Exceeds reports whether the size has more of any resource than another one.
func (s Size) Exceeds(other Size) bool {
	return s.CPUMillis > other.CPUMillis || s.MemoryBytes > other.MemoryBytes || s.Replicas > other.Replicas
}

// Format prints an amount of the resource: "500m", "2Gi", "3".
func (r Resource) Format(amount int64) string {
	switch r {
	case CPU:
		return FormatCPU(amount)
	case Memory:
		return FormatMemory(amount)
	default:
		return strconv.FormatInt(amount, 10)
	}
}

// String prints the size for people: "2 CPU, 8Gi, 3 replicas". Unknown replicas are left out.
func (s Size) String() string {
	text := FormatCPU(s.CPUMillis) + " CPU, " + FormatMemory(s.MemoryBytes)
	switch s.Replicas {
	case 0:
		return text
	case 1:
		return text + ", 1 replica"
	default:
		return text + ", " + strconv.FormatInt(s.Replicas, 10) + " replicas"
	}
}

// FormatCPU prints thousandths of a core as ParseCPU reads them: "2" or "500m".
func FormatCPU(millis int64) string {
	return resource.NewMilliQuantity(millis, resource.DecimalSI).String()
}

// FormatMemory prints bytes exactly, as ParseMemory reads them, with the binary or the decimal unit that needs fewer
// characters: "2Gi", "10G".
func FormatMemory(bytes int64) string {
	binary := resource.NewQuantity(bytes, resource.BinarySI).String()
	decimal := resource.NewQuantity(bytes, resource.DecimalSI).String()
	if len(decimal) < len(binary) {
		return decimal
	}
	return binary
}
