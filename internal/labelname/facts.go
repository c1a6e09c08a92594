package labelname

import (
	"cmp"
	"strings"

	"github.com/tidemark-project/tidemark/recommender"
	"github.com/tidemark-project/tidemark/recommender/size"
)

// The labels by which a source tells the recommender about a service.
const (
	// Autoscaler names the HorizontalPodAutoscaler that sets the service's replicas.
	Autoscaler = OwnPrefix + "autoscaler"
	// AutoscaledBy lists the requests by whose utilization that autoscaler scales: "cpu", "memory" or "cpu,memory".
	AutoscaledBy = OwnPrefix + "autoscaled-by"
	// AutoscalerFollows is "true" if that autoscaler takes the number of replicas from Tidemark.
	AutoscalerFollows = OwnPrefix + "autoscaler-follows"

	// CPUDataMissing and MemoryDataMissing name a series without which a scale-down of the resource is not safe.
	CPUDataMissing    = OwnPrefix + "cpu-data-missing"
	MemoryDataMissing = OwnPrefix + "memory-data-missing"

	// Group is the name of the group that a service is. Workloads and pods of groups have it too.
	Group = OwnPrefix + "group"
)

// AddFacts adds to a history what those labels say.
func AddFacts(h *recommender.History, labels map[string]string) {
	by := strings.ToLower(labels[AutoscaledBy])
	h.Autoscaler = recommender.Autoscaler{Name: labels[Autoscaler], ByCPU: strings.Contains(by, "cpu"), ByMemory: strings.Contains(by, "memory")}
	h.Autoscaler.Follows = labels[AutoscalerFollows] == "true"
	h.MissingSeries[size.CPU], h.MissingSeries[size.Memory] = labels[CPUDataMissing], labels[MemoryDataMissing]
	h.Group = cmp.Or(h.Group, labels[Group])
}
