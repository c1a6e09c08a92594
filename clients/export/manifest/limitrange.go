package manifest

import (
	"fmt"
	"slices"

	"github.com/tidemark-project/tidemark/clients/export/gitops"
	"github.com/tidemark-project/tidemark/internal/model"
	"github.com/tidemark-project/tidemark/internal/text/quantity"
	"github.com/tidemark-project/tidemark/recommender/size"
)

// This file checks a new size against the LimitRanges that the repository deploys, so that an export writes no size that Kubernetes would
// refuse.
//
// An Entry is the new size of a service, which is one container of a workload, and Entry.Unchanged is its present size.

// limitRangesOf returns the LimitRanges that may be in the namespace of a service. That includes those whose manifests name no namespace.
func (m *matcher) limitRangesOf(e Entry) []*gitops.Object {
	return slices.Concat(m.limitRanges[e.GetWorkload().GetNamespace()], m.limitRanges[""])
}

// checkLimitRanges returns why a size is not written, if a LimitRange allows the present requests and limits of a container, but not the
// new ones. Flux or Argo CD would apply such an edit, and the workload could then create no pod. A LimitRange that the present size
// violates too is ignored, as the pods run in spite of it.
func (m *matcher) checkLimitRanges(e Entry) *obstacle {
	for _, o := range m.limitRangesOf(e) {
		for _, item := range gitops.Items(o.Tree, "spec", "limits") {
			if gitops.Text(item, "type") != "Container" {
				continue
			}
			for _, r := range []size.Resource{size.CPU, size.Memory} {
				if bound := brokenBound(item, e, r); bound != "" && brokenBound(item, e.Unchanged(), r) == "" {
					return &obstacle{
						why:    fmt.Sprintf("the %s would refuse its new pods, by its %s for %s", o, bound, r),
						remedy: "change that bound, or keep the size within it by the policy's min, max or limits", isFinal: true,
					}
				}
			}
		}
	}
	return nil
}

// brokenBound returns the field of an item of a LimitRange that the amounts of a resource violate, or "".
func brokenBound(item any, e Entry, r size.Resource) string {
	bound := func(field string) float64 {
		parsed, _ := quantity.Parse(gitops.Text(item, field, model.ResourceKey(r))) // A missing bound is 0.
		if r == size.CPU && field != "maxLimitRequestRatio" {
			return float64(parsed.MilliValue()) // An Entry has CPU in millicores.
		}
		return parsed.AsApproximateFloat64()
	}
	request, limit := float64(e.Requests.Get(r)), float64(e.Limits.Get(r))
	switch most, ratio := bound("max"), bound("maxLimitRequestRatio"); {
	case request < bound("min"):
		return "min"
	case most > 0 && max(request, limit) > most:
		return "max"
	case ratio > 0 && limit > ratio*request:
		return "maxLimitRequestRatio"
	default:
		return ""
	}
}
