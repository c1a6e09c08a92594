package sentence

import (
	"slices"

	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/tidemark-project/tidemark/internal/model"
	tidemarkv1 "github.com/tidemark-project/tidemark/proto/tidemark/v1"
	"github.com/tidemark-project/tidemark/recommender"
	"github.com/tidemark-project/tidemark/recommender/follow"
	"github.com/tidemark-project/tidemark/recommender/reason"
	"github.com/tidemark-project/tidemark/recommender/size"
)

// This file makes the sentences for changes of size that have already happened. The database stores only the code of each change's cause.
// The numbers, such as the limit at which a pod was OOM-killed, come from the recommendation that asked for the change, if the caller has
// it. A revision identifies one version of a recommendation, and a stored size names the revision that it has followed, or 0.

// OfResize returns the sentence for the step from one stored size to the next, or "" if nothing has changed. followed is the recommendation
// with the revision that after names. If it is nil, the sentence names the cause without its numbers.
func OfResize(before, after *tidemarkv1.SizePoint, followed *tidemarkv1.Recommendation) string {
	if text := Made(changesBetween(before, after, followed)...); text != "" {
		return text
	}
	if len(after.GetChanges()) > 0 {
		return "A limit was added or removed."
	}
	return ""
}

func changesBetween(before, after *tidemarkv1.SizePoint, followed *tidemarkv1.Recommendation) (changes []Change) {
	for _, r := range size.Resources {
		c := Change{Resource: r, From: amountOf(r, before.GetSize(), before.GetLimits()), To: amountOf(r, after.GetSize(), after.GetLimits())}
		wasDeleted := before.GetSize().GetReplicas() == 0 && c.From.Request == 0
		isDeleted := after.GetSize().GetReplicas() == 0 && c.To.Request == 0
		if r != size.Replicas && (wasDeleted || isDeleted) {
			continue // A deleted service has no requests, which is no change of them.
		}
		changes = append(changes, withStoredCause(c, after, followed))
	}
	return changes
}

// withStoredCause returns a change with the cause that is stored for it. Beside the code of a cause, a size may have an origin: the owner
// has changed the manifest, or new pods have fallen back to an unchanged pod template.
func withStoredCause(c Change, after *tidemarkv1.SizePoint, followed *tidemarkv1.Recommendation) Change {
	var code string
	for _, stored := range after.GetChanges() {
		if stored.GetResource() == model.ResourceKey(c.Resource) {
			code = stored.GetCause()
		}
	}
	hasOrigin := func(origin tidemarkv1.SizeOrigin) bool {
		return after.GetOrigin() == origin && c.Resource != size.Replicas // Autoscalers change replicas whatever the origin.
	}
	switch {
	case hasOrigin(tidemarkv1.SizeOrigin_SIZE_ORIGIN_TEMPLATE):
		c.Cause = &tidemarkv1.Reason{Message: "new pods started with the size in its manifest"}
	// The agent that resizes the pods has taken back extra CPU without a recommendation. The usual words, "the surge is over", may be
	// wrong.
	case code == reason.CPUGivenBack && after.GetRevision() == 0:
		c.Cause = clauseOf(code, "that CPU was only lent")
	case code == reason.Withdrawn: // A scale-down was cancelled halfway. No recommendation has asked for the way up.
		c.Cause = clauseOf(code, "")
	case code != "":
		c.Cause = clauseOf(code, "")
		// A size names only one revision, but each of its resources may have followed another. So use the words of followed only if it does
		// not give another cause for this resource.
		if asked := model.Adjustment(followed, c.Resource); asked == nil || asked.GetCause() == code {
			return c.Following(followed)
		}
	case hasOrigin(tidemarkv1.SizeOrigin_SIZE_ORIGIN_OWNER):
		c.Cause = &tidemarkv1.Reason{Message: "its manifest changed"}
	}
	return c
}

// LastChange returns the latest change in a history that people would ask about, or nil.
//
// The best words for its cause are in the recommendation that asked for the change. But the server does not read old recommendations when
// it computes a new one. It has only the last one, which published returns. So there are three cases:
//   - The last recommendation already has the sentence for this change in its own LastChange. That is reused.
//   - The last recommendation is the one that asked for the change, or recommends the same size. Its words and numbers are used.
//   - Otherwise the sentence has only the stored code of the cause, without numbers.
//
// published is called only if there is a change.
func LastChange(h *recommender.History, published func() *tidemarkv1.Recommendation) *tidemarkv1.LastChange {
	i := len(h.Changes) - 1
	for i > 0 && !isNotable(&h.Changes[i-1], &h.Changes[i]) {
		i--
	}
	if i <= 0 {
		return nil
	}
	change, latest := &h.Changes[i], published()
	isOutdated := hasMovedOn(&h.Changes[i-1], change, &h.Changes[len(h.Changes)-1])
	if last := latest.GetLastChange(); last != nil && last.GetChangeTime().AsTime().Equal(change.Time) {
		return &tidemarkv1.LastChange{ChangeTime: last.GetChangeTime(), Sentence: last.GetSentence(), Code: last.GetCode(), Outdated: isOutdated}
	}
	recommended := model.SizeFromAPI(latest.GetRecommended())
	asksForIt := recommended.CPUMillis == change.Size.CPUMillis && recommended.MemoryBytes == change.Size.MemoryBytes
	if latest.GetRevision() != change.Revision && !asksForIt {
		latest = nil // The change has followed another recommendation, and this one may name a later OOM kill.
	}
	changes := effective(changesBetween(pointOf(&h.Changes[i-1]), pointOf(change), latest))
	// Leave out a change of replicas that Tidemark has not caused, as when a job has ended.
	changes = slices.DeleteFunc(changes, func(c Change) bool { return c.Resource == size.Replicas && c.Cause == nil })
	if len(changes) == 0 {
		return nil
	}
	return &tidemarkv1.LastChange{
		ChangeTime: timestamppb.New(change.Time), Sentence: Made(changes...), Code: changes[0].Cause.GetCode(), Outdated: isOutdated,
	}
}

// hasMovedOn reports whether a request that one change has set is another in the present size.
func hasMovedOn(before, after, present *recommender.Change) bool {
	return slices.ContainsFunc([]size.Resource{size.CPU, size.Memory}, func(r size.Resource) bool {
		return before.Size.Get(r) != after.Size.Get(r) && after.Size.Get(r) != present.Size.Get(r)
	})
}

// isNotable reports whether people would ask about a change. It is false for the changes that happen all day: replicas that an autoscaler
// sets, which have no cause, and routine changes, in which a request only follows the usage.
func isNotable(before, after *recommender.Change) bool {
	changes := func(r size.Resource) bool {
		c := Change{Resource: r, From: follow.AmountOf(r, before.Size, before.Limits), To: follow.AmountOf(r, after.Size, after.Limits)}
		return c.From != c.To && c.From.Request > 0 && c.direction() != 0
	}
	switch {
	case after.ReplicasCause != "":
		return true
	case after.MemoryCause != reason.Routine && changes(size.Memory):
		return true
	default:
		return after.CPUCause != reason.Routine && changes(size.CPU)
	}
}

// pointOf converts a change to the message that changesBetween takes.
func pointOf(c *recommender.Change) *tidemarkv1.SizePoint {
	const unknown = recommender.AuthorUnknown // Any author will do, as a sentence names none.
	return &tidemarkv1.SizePoint{
		Size: model.SizeToAPI(c.Size), Limits: model.LimitsToAPI(c.Limits), Origin: model.OriginToAPI(c.Origin), Revision: c.Revision,
		Changes: model.ResourceChanges(*c, [3]recommender.Author{unknown, unknown, unknown}),
	}
}
