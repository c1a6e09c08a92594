package apiconv

import tidemarkv1 "github.com/tidemark-project/tidemark/proto/tidemark/v1"

// NotStarted begins the message of a deferred scale-down if the agent knows that it has taken nothing away yet. Any other
// deferred scale-down may be under way.
const NotStarted = "not started: "

// ScalesDown reports whether a recommendation's target has less CPU, memory or replicas than its current size.
func ScalesDown(r *tidemarkv1.Recommendation) bool {
	current, target := r.GetCurrent(), r.GetTarget()
	return target.GetCpuMillis() > 0 && target.GetCpuMillis() < current.GetCpuMillis() ||
		target.GetMemoryBytes() > 0 && target.GetMemoryBytes() < current.GetMemoryBytes() ||
		target.GetReplicas() > 0 && target.GetReplicas() < current.GetReplicas()
}

// Differs reports whether the second size changes anything. Its amounts of 0 are unknown, and change nothing.
func Differs(from, to *tidemarkv1.Size) bool {
	return to.GetCpuMillis() != 0 && to.GetCpuMillis() != from.GetCpuMillis() ||
		to.GetMemoryBytes() != 0 && to.GetMemoryBytes() != from.GetMemoryBytes() ||
		to.GetReplicas() != 0 && to.GetReplicas() != from.GetReplicas()
}
