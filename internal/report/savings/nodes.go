package savings

import (
	"math"

	"github.com/tidemark-project/tidemark/recommender/size"
)

// ForNodes returns the size with which a container counts in an estimate of how many nodes are needed. Amounts that would not change are 0.
// Sizes that are only estimated, as for a new workload, and scale-downs that the policy forbids do not count, because they may never be
// applied.
func ForNodes(s Sized) (changed size.Size) {
	current, recommended := Sizes(s)
	recommended = Resize{Current: current, Recommended: recommended, Withheld: WithheldOf(s)}.allowed()
	// An HPA that scales by CPU utilization adds replicas when the CPU request falls. ReplicaGrowth is the share that it would add.
	if recommended.CPUMillis != current.CPUMillis {
		recommended.Replicas = int64(math.Round(float64(recommended.Replicas) * (1 + s.GetReplicaGrowth())))
	}
	for _, r := range size.Resources {
		if recommended.Get(r) != current.Get(r) {
			changed.Set(r, recommended.Get(r))
		}
	}
	return changed
}
