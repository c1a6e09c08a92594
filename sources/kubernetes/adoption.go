package kubernetes

import (
	"time"

	"github.com/tidemark-project/tidemark/internal/kube"
	"github.com/tidemark-project/tidemark/recommender/labelname"
	"github.com/tidemark-project/tidemark/recommender/size"
)

// A person adopts a size by writing into the template what the pods have already. That changes no size, so no origin can tell the server
// of it, and a label does.

var adoptionLabels = [2]string{size.CPU: labelname.CPUAdopted, size.Memory: labelname.MemoryAdopted}

// addAdoptions adds to the facts of a service when its requests were last adopted. The controller and the service may be nil.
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
	return kube.WithoutNudges(all.MemoryRequest) // People copy it from a pod.
}
