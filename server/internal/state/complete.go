package state

import (
	"cmp"
	"slices"
	"strings"

	"github.com/tidemark-project/tidemark/internal/model"
	"github.com/tidemark-project/tidemark/internal/model/sentence"
	tidemarkv1 "github.com/tidemark-project/tidemark/proto/tidemark/v1"
	"github.com/tidemark-project/tidemark/recommender"
	"github.com/tidemark-project/tidemark/recommender/reason"
	"github.com/tidemark-project/tidemark/recommender/size"
)

// ClickHouse may hold recommendations in an older data format, which lack fields that the code relies on. This file derives those fields
// from the reasons and the sizes when such a recommendation is read.
//
// A recommendation has three sizes: the current one, the recommended one, and the target, which an agent is to apply now. Its reasons are
// coded explanations. The derived fields are:
//
//   - modes: whether the policy lets Tidemark change CPU and memory, or only observes them
//   - withheld: the resources whose recommended change must not be made by hand either
//   - adjustments: the cause for each resource that the target changes
//   - causes: for each resource that should change, why, and which obstacle holds it back

// notStartedPrefix begins the message of some stored reports, in which an agent says that it has not begun a change. The field not_started
// says the same, but reports from before data format 21 may lack it.
const notStartedPrefix = "not started: "

// Complete fills in the fields that a recommendation lacks, so that no other code has to expect their absence. It reports whether any
// were missing. The sizes, the codes of the reasons and the revision stay, so agents have nothing new to apply.
//
// Recommendations from before data format 21 have no modes, policy_disruption, causes and summary. Those from before format 20
// also have no adjustments, and those from before format 14 no sizes_replicas and withheld.
func Complete(r *tidemarkv1.Recommendation) bool {
	isEvaluated := r.GetRecommended() != nil // If the first evaluation of a service has failed, nothing is known of its policy.
	lacksFields := isEvaluated && r.GetModes() == nil
	if lacksFields {
		r.Modes = modesByReasons(r)
		r.PolicyDisruption = cmp.Or(r.GetPolicyDisruption(), r.GetDisruption())
		if r.SizesReplicas == nil {
			r.SizesReplicas, r.Withheld = new(false), heldResources(r)
		}
		if len(r.GetAdjustments()) == 0 {
			r.Adjustments = adjustmentsByReasons(r)
		}
		r.Causes = causesByReasons(r)
	}
	report := r.GetScalingReport()
	message, hasPrefix := strings.CutPrefix(report.GetMessage(), notStartedPrefix)
	hasOldReport := hasPrefix && (lacksFields || report.GetNotStarted())
	if hasOldReport {
		report.NotStarted, report.Message = true, message
	}
	hadSelectors := removeSelectors(r)
	isOutdated := lacksFields || hasOldReport || hadSelectors
	if !isOutdated && r.GetSummary() != nil {
		return false
	}
	r.Summary = sentence.Summarize(r)
	return true
}

// removeSelectors rewords the reasons from before data format 25 that quote the name or the selectors of another policy. Those may reveal
// the workloads of other teams to a reader who may see only this one. It reports whether there were any.
func removeSelectors(r *tidemarkv1.Recommendation) (found bool) {
	for _, why := range r.GetReasons() {
		quotesPolicy := strings.HasPrefix(why.GetMessage(), "policy ") || strings.HasPrefix(why.GetMessage(), "it has another policy if ")
		if why.GetCode() == reason.PolicyUncertain && quotesPolicy {
			why.Message, found = "another policy may be meant", true
		}
	}
	return found
}

// modesByReasons derives the modes of a recommendation from its reasons. The reason OFF does not say which resource is off. It yields
// observe-only, because with the mode off, agents would stop giving new pods the size that the running ones have.
func modesByReasons(r *tidemarkv1.Recommendation) *tidemarkv1.Modes {
	mode := tidemarkv1.Mode_MODE_ENFORCE
	isForbidden := model.HasReason(r, reason.Off) || model.HasReason(r, reason.ObserveOnly)
	if isForbidden && !model.HasChange(r) {
		mode = tidemarkv1.Mode_MODE_OBSERVE_ONLY
	}
	return &tidemarkv1.Modes{Cpu: mode, Memory: mode}
}

// heldResources returns the resources for which a change is recommended, but is not the target. The policy may forbid those changes, so
// they must not be exported to manifests.
func heldResources(r *tidemarkv1.Recommendation) (keys []string) {
	recommended, target := model.SizeFromAPI(r.GetRecommended()), model.SizeFromAPI(r.GetTarget())
	for _, resource := range size.Resources {
		if direction(r, resource, r.GetRecommended()) != 0 && recommended.Get(resource) != target.Get(resource) {
			keys = append(keys, model.ResourceKey(resource))
		}
	}
	return keys
}

func adjustmentsByReasons(r *tidemarkv1.Recommendation) (adjustments []*tidemarkv1.Adjustment) {
	for _, resource := range size.Resources {
		towards := direction(r, resource, r.GetTarget())
		if towards == 0 {
			continue
		}
		cause := findCause(r, resource, towards)
		adjustments = append(adjustments, &tidemarkv1.Adjustment{
			Resource: model.ResourceKey(resource), Cause: cause, Urgent: reason.IsOutOfMemory(cause),
			Temporary: resource == size.CPU && model.HasReason(r, reason.FollowsLoad),
		})
	}
	return adjustments
}

func causesByReasons(r *tidemarkv1.Recommendation) (causes []*tidemarkv1.Cause) {
	for _, resource := range size.Resources {
		key, adjustment := model.ResourceKey(resource), model.Adjustment(r, resource)
		if adjustment != nil {
			causes = append(causes, &tidemarkv1.Cause{Resource: key, Reason: clause(r, resource, adjustment.GetCause()), Urgent: adjustment.GetUrgent()})
			continue
		}
		towards := direction(r, resource, r.GetRecommended())
		if towards == 0 {
			continue
		}
		cause := findCause(r, resource, towards)
		// The obstacle is a reason to wait that is about this resource, or about none in particular.
		obstacle := findReason(r, func(code string) bool { return reason.IsWait(code) && cmp.Or(reason.Resource(code), key) == key })
		causes = append(causes, &tidemarkv1.Cause{
			Resource: key, Reason: clause(r, resource, cause), Obstacle: clause(r, resource, obstacle.GetCode()), Urgent: reason.IsOutOfMemory(cause),
		})
	}
	return causes
}

// findCause returns the code of the reason that asks for more of a resource, or for less if the direction is negative.
func findCause(r *tidemarkv1.Recommendation, resource size.Resource, direction int) string {
	if shortage := findReason(r, reason.IsOutOfMemory); shortage != nil && resource == size.Memory && direction > 0 {
		return shortage.GetCode()
	}
	need := [...]string{size.CPU: reason.NeedsMoreCPU, size.Memory: reason.NeedsMoreMemory, size.Replicas: reason.NeedsMoreReplicas}[resource]
	if direction < 0 {
		need = [...]string{size.CPU: reason.NeedsLessCPU, size.Memory: reason.NeedsLessMemory, size.Replicas: reason.NeedsLessReplicas}[resource]
	}
	// Without a reason about the usage, the change may come from a size that the policy prescribes.
	if !model.HasReason(r, need) && model.HasReason(r, reason.PolicySize) {
		return reason.PolicySize
	}
	return need
}

// direction returns 1 if the size to has more of a resource than the current size, -1 if it has less, and otherwise 0. An amount of 0 in to
// is unknown, and counts as no change.
func direction(r *tidemarkv1.Recommendation, resource size.Resource, to *tidemarkv1.Size) int {
	current := model.SizeFromAPI(r.GetCurrent()).Get(resource)
	return cmp.Compare(cmp.Or(model.SizeFromAPI(to).Get(resource), current), current)
}

// findReason returns the first reason whose code meets a condition, or nil. Reasons are sorted with the most important first.
func findReason(r *tidemarkv1.Recommendation, meets func(code string) bool) *tidemarkv1.Reason {
	i := slices.IndexFunc(r.GetReasons(), func(why *tidemarkv1.Reason) bool { return meets(why.GetCode()) })
	if i < 0 {
		return nil
	}
	return r.GetReasons()[i]
}

// clause words the reason with a code as a part of a sentence. It is nil for an empty code.
func clause(r *tidemarkv1.Recommendation, resource size.Resource, code string) *tidemarkv1.Reason {
	message := findReason(r, func(other string) bool { return other == code }).GetMessage()
	return sentence.Clause(resource, recommender.Finding{Reason: recommender.Reason{Code: code, Message: message}})
}
