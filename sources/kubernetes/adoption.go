package kubernetes

import (
	"time"

	"github.com/tidemark-project/tidemark/internal/kube"
	"github.com/tidemark-project/tidemark/recommender/labelname"
	"github.com/tidemark-project/tidemark/recommender/size"
)

// Suppose that the template requests 2 cores, the agent has lowered the pods to 500m, and a person then writes 500m into the template. That
// person has adopted the size. The source normally tells the server who chose a size when that size changes, but here no pod changes. So it
// reports the time of the adoption in a label of the service.

var adoptionLabels = [2]string{size.CPU: labelname.CPUAdopted, size.Memory: labelname.MemoryAdopted}

// addAdoptions adds the times at which the requests of a service were last adopted to facts, which become labels of the service. The
// controller and the service may be nil.
func (c *controller) addAdoptions(facts map[string]string, known *service) {
	if known == nil {
		return
	}
	for _, r := range containerResources {
		label := adoptionLabels[r]
		facts[label] = known.allocation.GetLabels()[label]
		if c.hasJustAdopted(known, r) {
			facts[label] = time.Now().UTC().Format(time.RFC3339Nano)
		}
	}
}

// hasJustAdopted reports whether a person has adopted a request since the service was last updated.
func (c *controller) hasJustAdopted(known *service, r size.Resource) bool {
	declared, ok := c.declared(known.allocation.GetWorkload().GetContainer())
	if !ok || c.templateByAgent {
		return false
	}
	if !known.isReported {
		return false // The source has just started, and does not know the template from before.
	}
	request := requestOf(declared.Resources, r)
	return request != requestOf(known.declared, r) && request == requestOf(kube.ResourcesOfService(known.allocation), r)
}

func requestOf(all kube.Resources, r size.Resource) int64 {
	if r == size.CPU {
		return all.CPURequest
	}
	// People copy the request from a pod, so it may include the few pages that the agent has added to repeat a resize (nudges).
	return kube.WithoutNudges(all.MemoryRequest)
}
