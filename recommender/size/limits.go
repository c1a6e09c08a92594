package size

import "math"

// Limits are the most CPU and memory that each replica may use. The zero value means that they are unknown. If they are known,
// an amount of 0 means that there is no limit.
type Limits struct {
	Known       bool
	CPUMillis   int64
	MemoryBytes int64
}

// Get returns the limit of one resource. Replicas have none.
func (l Limits) Get(r Resource) int64 {
	return Size{CPUMillis: l.CPUMillis, MemoryBytes: l.MemoryBytes}.Get(r)
}

// Set changes the limit of CPU or memory.
func (l *Limits) Set(r Resource, amount int64) {
	switch r {
	case CPU:
		l.CPUMillis = min(amount, MaxCPUMillis)
	case Memory:
		l.MemoryBytes = min(amount, MaxMemoryBytes)
	}
}

// Scaled returns the limits after the requests have changed, if each limit keeps its ratio to its request. A limit without a
// request only rises to cover the new one.
func (l Limits) Scaled(from, to Size) Limits {
	for _, r := range []Resource{CPU, Memory} {
		switch limit, before, after := l.Get(r), from.Get(r), to.Get(r); {
		case limit == 0 || after == 0 || after == before: // The limit stays.
		case before == 0:
			l.Set(r, max(limit, after))
		default:
			scaled := math.Ceil(float64(after) * (float64(limit) / float64(before)))
			l.Set(r, int64(min(scaled, float64(MaxMemoryBytes)))) // This prevents an overflow. Set applies the maximum of CPU.
		}
	}
	return l
}
