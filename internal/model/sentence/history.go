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

// This file makes the sentences for changes of size that have already happened. The tables have only the code of each cause. Its numbers,
// such as the limit of an OOM kill, come from the recommendation that the change has followed, if that is at hand.

// OfResize returns the sentence for the step from one stored size to the next, or "" if nothing has changed. Followed is the
// recommendation of after.revision. If that is nil, the sentence names the cause without its numbers.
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

// withStoredCause returns a change with the cause that the tables have for it.
func withStoredCause(c Change, after *tidemarkv1.SizePoint, followed *tidemarkv1.Recommendation) Change {
	var code string
	for _, stored := range after.GetChanges() {
		if stored.GetResource() == model.ResourceKey(c.Resource) {
			code = stored.GetCause()
		}
	}
	hasOrigin := func(origin tidemarkv1.SizeOrigin) bool {
		return after.GetOrigin() == origin && c.Resource != size.Replicas // Autoscalers change those whatever the origin.
	}
	switch {
	case hasOrigin(tidemarkv1.SizeOrigin_SIZE_ORIGIN_TEMPLATE):
		c.Cause = &tidemarkv1.Reason{Message: "new pods started with the size in its manifest"}
	case code == reason.CPUGivenBack && after.GetRevision() == 0: // An agent has done that unasked, so the surge may not be over.
		c.Cause = clauseOf(code, "that CPU was only lent")
	case code == reason.Withdrawn: // It follows no recommendation, so none of their words apply.
		c.Cause = clauseOf(code, "")
	case code != "":
		c.Cause = clauseOf(code, "")
		if asked := model.Adjustment(followed, c.Resource); asked == nil || asked.GetCause() == code { // Each resource may follow another revision.
			return c.Following(followed)
		}
	case hasOrigin(tidemarkv1.SizeOrigin_SIZE_ORIGIN_OWNER):
		c.Cause = &tidemarkv1.Reason{Message: "its manifest changed"}
	}
	return c
}

// LastChange returns the latest change in a history that people would ask about, or nil.
//
// The words for its cause are in the recommendation that the change has followed, but evaluations do not read old recommendations. So the
// words come from the published one, which either is that recommendation or has this change as its LastChange already. published is called
// only if there is a change.
func LastChange(h *recommender.History, published func() *tidemarkv1.Recommendation) *tidemarkv1.LastChange {
	i := len(h.Changes) - 1
	for i > 0 && !isNotable(&h.Changes[i-1], &h.Changes[i]) {
		i--
	}
	if i <= 0 {
		return nil
	}
	change, latest := &h.Changes[i], published()
	if last := latest.GetLastChange(); last != nil && last.GetChangeTime().AsTime().Equal(change.Time) {
		return last
	}
	recommended := model.SizeFromAPI(latest.GetRecommended())
	asksForIt := recommended.CPUMillis == change.Size.CPUMillis && recommended.MemoryBytes == change.Size.MemoryBytes
	if latest.GetRevision() != change.Revision && !asksForIt {
		latest = nil // The change has followed another recommendation, and this one may name a later OOM kill.
	}
	changes := effective(changesBetween(pointOf(&h.Changes[i-1]), pointOf(change), latest))
	changes = slices.DeleteFunc(changes, func(c Change) bool { return c.Resource == size.Replicas && c.Cause == nil }) // A job has ended, for example.
	if len(changes) == 0 {
		return nil
	}
	return &tidemarkv1.LastChange{ChangeTime: timestamppb.New(change.Time), Sentence: Made(changes...), Code: changes[0].Cause.GetCode()}
}

// isNotable leaves out the changes that happen all day: those of an autoscaler, and the routine ones.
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

func pointOf(c *recommender.Change) *tidemarkv1.SizePoint {
	const unknown = recommender.AuthorUnknown // A sentence names no author.
	return &tidemarkv1.SizePoint{
		Size: model.SizeToAPI(c.Size), Limits: model.LimitsToAPI(c.Limits), Origin: model.OriginToAPI(c.Origin), Revision: c.Revision,
		Changes: model.ResourceChanges(*c, [3]recommender.Author{unknown, unknown, unknown}),
	}
}
