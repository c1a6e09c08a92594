package model

import (
	"cmp"
	"slices"
	"strings"

	"google.golang.org/protobuf/proto"

	tidemarkv1 "github.com/tidemark-project/tidemark/proto/tidemark/v1"
	"github.com/tidemark-project/tidemark/recommender/reason"
	"github.com/tidemark-project/tidemark/recommender/size"
)

// This file reads two things from the recommendation for a service, which is one container of a workload: the size that belongs in its
// manifest, and what puts the service at risk.
//
// The recommended size is right for this moment, and an agent (the component that resizes pods) can change it again at any time. A manifest
// stays for weeks, so ManifestSize corrects the recommended size in these steps:
//  1. Lasting removes temporary CPU, which is added only for a surge of load.
//  2. allowedSize takes only as much of the change as the policy allows at once. It ignores a pin (a size that a person has chosen) that
//     has an end, and takes the highest of the policy's minimums for certain hours.
//  3. allowedSize keeps the current amount of a resource whose change is withheld. Such a change should not even be made by hand, because
//     the policy forbids it or the data are in doubt.
//  4. LastingMemory raises a memory request that covers only the last day. If 1Gi is enough today, but the peak of the last 8 days calls
//     for 3Gi, the manifest gets 3Gi.
//
// Beside the current and the recommended size, a recommendation has a target: the size that agents are asked to apply now.

// ResourceKey returns how Recommendation.withheld names a resource.
func ResourceKey(r size.Resource) string { return strings.ToLower(r.String()) }

// LargestChange returns the largest difference of a resource between two sizes, as a share of its first amount. An amount of 0
// in the second size is no change.
func LargestChange(from, to size.Size) (largest float64) {
	for _, r := range size.Resources {
		if before, after := from.Get(r), to.Get(r); after != 0 {
			largest = max(largest, float64(max(after-before, before-after))/float64(max(before, 1)))
		}
	}
	return largest
}

// ManifestSize returns the requests and limits that belong in the manifest of a service, by the steps at the top of this file. The memory
// covers the peak of the whole memory window (8 days by default), even if the pods have less.
func ManifestSize(r *tidemarkv1.Recommendation) (size.Size, size.Limits) {
	requests, limits := allowedSize(Lasting(r))
	requests.MemoryBytes = LastingMemory(r, requests.MemoryBytes, limits.MemoryBytes)
	return requests, limits
}

// LastingMemory raises a memory request that follows the last day's usage to the amount that a manifest needs, but not above the limit. A
// limit of 0 is none.
func LastingMemory(r *tidemarkv1.Recommendation, request, limit int64) int64 {
	needed := r.GetManifestMemoryBytes()
	return max(request, min(needed, cmp.Or(limit, needed)))
}

// allowedSize returns the size that a person may apply: the recommended one, except for the resources whose change is withheld.
func allowedSize(r *tidemarkv1.Recommendation) (size.Size, size.Limits) {
	requests, limits := SizeFromAPI(r.GetCurrent()), LimitsFromAPI(r.GetCurrentLimits())
	if r.GetState() == tidemarkv1.RecommendationState_RECOMMENDATION_STATE_FAILED {
		return requests, limits
	}
	recommended, recommendedLimits := SizeFromAPI(r.GetRecommended()), LimitsFromAPI(r.GetRecommendedLimits())
	if r.GetPartial() != nil { // The policy's max_change allows only this part of the change at once.
		recommended, recommendedLimits = SizeFromAPI(r.GetPartial()), LimitsFromAPI(r.GetPartialLimits())
	}
	// Planned is set if the size varies over time, because of an override: a minimum for certain hours, or a pin that ends. It has the size
	// for the manifest, which is not used while all changes are forbidden.
	hasOverride := r.GetPlanned() != nil && !isHeld(r)
	if hasOverride {
		recommended, recommendedLimits = SizeFromAPI(r.GetPlanned().GetManifest()), LimitsFromAPI(r.GetPlanned().GetManifestLimits())
	}
	// Replicas belong in the manifest only if the policy decides them. Otherwise the manifest would fight with an autoscaler.
	if !r.GetSizesReplicas() {
		recommended.Replicas = 0
	}
	for _, resource := range size.Resources {
		if recommended.Get(resource) == 0 {
			continue
		}
		// Suppose that the policy has a high minimum for the day. At night a scale-down is recommended, and that may be withheld. The
		// manifest still has to be raised to the minimum for the day.
		keepsMinimum := hasOverride && recommended.Get(resource) > requests.Get(resource)
		if slices.Contains(r.GetWithheld(), ResourceKey(resource)) && !keepsMinimum {
			continue
		}
		requests.Set(resource, recommended.Get(resource))
		if resource != size.Replicas {
			limits.Set(resource, recommendedLimits.Get(resource))
		}
	}
	return requests, limits
}

// ForWholeWindow adapts a recommendation for a client that sets a size for weeks, as in Git. If an agent resizes the pods in place, the
// recommended memory request covers only the last day, which is too little for such a client. The memory in the result covers the peak of
// the whole memory window. The result is a copy if anything differs.
func ForWholeWindow(r *tidemarkv1.Recommendation) *tidemarkv1.Recommendation {
	if !r.GetHasInPlaceAgent() || r.GetManifestMemoryBytes() == 0 {
		return r
	}
	r = proto.CloneOf(r)
	r.Recommended.MemoryBytes = LastingMemory(r, r.GetRecommended().GetMemoryBytes(), r.GetRecommendedLimits().GetMemoryBytes())
	// Raise the target in the same way, unless all changes are forbidden.
	asked, current := r.GetTarget().GetMemoryBytes(), r.GetCurrent().GetMemoryBytes()
	target := LastingMemory(r, asked, r.GetTargetLimits().GetMemoryBytes())
	if isHeld(r) || target == asked {
		return r
	}
	r.Target.MemoryBytes = target
	// A scale-down may have become a raise or no change. Its entry in Adjustments, which names the cause of the change, is then wrong.
	if cmp.Compare(target, current) != cmp.Compare(asked, current) {
		key := ResourceKey(size.Memory)
		r.Adjustments = slices.DeleteFunc(r.Adjustments, func(a *tidemarkv1.Adjustment) bool { return a.GetResource() == key })
		if target != current {
			r.Adjustments = append(r.Adjustments, &tidemarkv1.Adjustment{Resource: key, Cause: reason.ManifestSize})
		}
	}
	return r
}

// isHeld reports whether something forbids every change of the service, as when a person has put it on hold.
func isHeld(r *tidemarkv1.Recommendation) bool {
	return slices.ContainsFunc(r.GetReasons(), func(why *tidemarkv1.Reason) bool { return reason.IsHold(why.GetCode()) })
}

// Risks returns the shortages and failures that the reasons of a recommendation name, such as an OOM kill, each in a few words.
func Risks(r *tidemarkv1.Recommendation) (risks []string) {
	for _, why := range r.GetReasons() {
		if risk := reason.Risk(why.GetCode()); risk != "" && !slices.Contains(risks, risk) {
			risks = append(risks, risk)
		}
	}
	return risks
}

// RisksOfSize is like Risks, and adds two risks that have done no harm yet: a missing request, and usage above the request. A node evicts
// and starves such pods first.
//
// An OOM kill of the last 8 days, for which the summary has an OutOfMemoryTime, counts even if the memory has been raised since. An older
// kill counts only while more memory is still recommended.
func RisksOfSize(s *tidemarkv1.ServiceSummary) []string {
	r := s.GetRecommendation()
	risks, request := Risks(r), r.GetCurrent().GetMemoryBytes()
	hasEnough := r.GetRecommended().GetMemoryBytes() <= request && r.GetRecommendedLimits().GetMemoryBytes() <= r.GetCurrentLimits().GetMemoryBytes()
	if s.GetOutOfMemoryTime() == nil && hasEnough {
		risks = slices.DeleteFunc(risks, func(risk string) bool { return risk == reason.Risk(reason.KilledForMemory) })
	}
	if s.GetOutOfMemoryTime() != nil && len(risks) == 0 {
		risks = append(risks, reason.Risk(reason.KilledForMemory))
	}
	getsFirstRequest := request == 0 && r.GetTarget().GetMemoryBytes() > 0
	// A request of 0 may also be unknown. But if the limits are known, the whole container was seen, so the request is missing.
	lacksRequest := getsFirstRequest && r.GetCurrentLimits() != nil
	if HasReason(r, reason.NoRequest) || lacksRequest {
		risks = append(risks, "no request")
	}
	// Need is what the usage calls for, before the policy's bounds and rounding.
	if s.GetAboveRequest() && r.GetNeed().GetMemoryBytes() > request {
		risks = append(risks, "above its request")
	}
	return risks
}
