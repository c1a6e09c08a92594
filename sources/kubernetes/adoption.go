package kubernetes

import (
	"time"

	"github.com/tidemark-project/tidemark/internal/kube"
	"github.com/tidemark-project/tidemark/recommender/labelname"
	"github.com/tidemark-project/tidemark/recommender/size"
)

// Suppose that a workload's pod template requests 2 cores, Tidemark's agent has lowered the pods to 500m, and a person then writes 500m
// into the template. That person has adopted the size. The source normally tells the server who chose a size when that size changes, but
// here no pod changes. So it reports the time of the adoption in a label of the service (one container of the workload, with all its
// replicas).

var adoptionLabels = [2]string{size.CPU: labelname.CPUAdopted, size.Memory: labelname.MemoryAdopted}

// addAdoptions adds the times at which the requests of a service were last adopted to facts, which become labels of the service. c is the
// workload, and is nil for a custom resource. known is what was last reported of the service, and is nil for a new service.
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

// hasJustAdopted reports whether a person has adopted a request since the service was last updated. That is so if the request in the
// template has changed, and now equals the request that the pods already had.
func (c *controller) hasJustAdopted(known *service, r size.Resource) bool {
	declared, ok := c.declared(known.allocation.GetWorkload().GetContainer())
	if !ok || c.templateByAgent {
		return false
	}
	if !known.isReported {
		return false // The source has just started, and does not know the template from before.
	}
	request := requestOf(declared.Resources, r)
	wasEdited := request != requestOf(known.declared, r)
	return wasEdited && request == requestOf(kube.ResourcesOfService(known.allocation), r)
}

func requestOf(all kube.Resources, r size.Resource) int64 {
	if r == size.CPU {
		return all.CPURequest
	}
	// People copy the request from a pod, so it may include the few pages that the agent has added to repeat a resize (nudges).
	return kube.WithoutNudges(all.MemoryRequest)
}
