// Package sentence says in one sentence why the size of a service (one container of a workload) has changed, or where it stands. The custom
// resource Sizing, Kubernetes Events, the history, the web console and exports to Git all show the sentences that are made here, so they
// cannot contradict each other.
//
// The recommender picks the deciding cause of each resource (recommender.Verdict). clause.go has the words for those causes, which are
// stored with the recommendation. change.go builds the sentence of a change from them, and summary.go that of a state.
package sentence

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	"github.com/tidemark-project/tidemark/internal/model"
	tidemarkv1 "github.com/tidemark-project/tidemark/proto/tidemark/v1"
	"github.com/tidemark-project/tidemark/recommender/follow"
	"github.com/tidemark-project/tidemark/recommender/reason"
	"github.com/tidemark-project/tidemark/recommender/size"
	"github.com/tidemark-project/tidemark/recommender/size/sizing"
)

// Change is the change of one resource.
type Change struct {
	Resource size.Resource
	From, To sizing.Amount
	Cause    *tidemarkv1.Reason // its message can follow "because"; nil if the cause is unknown

	isEstimate bool // To is only an estimate, so the sentence says "about"
}

// tense has the verbs for a change that is made, under way or only proposed.
type tense struct{ raise, lower, set string }

var (
	past        = tense{"raised", "lowered", "set"}
	present     = tense{"raises", "lowers", "sets"}
	progressive = tense{"raising", "lowering", "setting"}
	conditional = tense{"would raise", "would lower", "would set"}
)

// Made returns the sentence for changes that have been made, or "" if they change nothing.
func Made(changes ...Change) string { return finish(describeAll(past, changes)) }

// Exported returns the sentence for a change that an export writes into a manifest, or "" if it changes nothing.
//
// A manifest stays for weeks, so its size may differ from the one that is recommended at this moment, and then needs another cause. If the
// policy has minimums for certain hours, the manifest gets the highest. It gets neither CPU that is added only for a surge of load, nor a
// size that a person has pinned for a limited time.
func Exported(r *tidemarkv1.Recommendation, c Change) string {
	return finish(describeAll(present, []Change{c.exported(r)}))
}

// ExportedCause returns only what follows "because" in the sentence of Exported, or "".
func ExportedCause(r *tidemarkv1.Recommendation, c Change) string { return c.exported(r).why() }

// exported returns the change with the cause that explains its amount in a manifest.
func (c Change) exported(r *tidemarkv1.Recommendation) Change {
	// recommended is the size for this moment, without CPU for a surge. If the policy allows only a part of the change at once, that part
	// (Partial) counts. The manifest can differ from this size for two causes.
	//
	// First, a minimum for certain hours or a pin makes the size vary over time. The recommendation then has the reason ManifestSize.
	recommended := model.SizeFromAPI(cmp.Or(r.GetPartial(), model.Lasting(r).GetRecommended()))
	isForOtherHours := model.HasReason(r, reason.ManifestSize) && c.To.Request != recommended.Get(c.Resource)
	// Second, the recommended memory request may cover only the last day. A manifest covers the whole memory window, 8 days by default.
	isForWholeWindow := c.Resource == size.Memory && c.To.Request == r.GetManifestMemoryBytes() && c.To.Request > recommended.MemoryBytes
	c = c.Following(r)
	switch {
	case isForWholeWindow && c.From.Limit == c.To.Limit:
		c.Cause = &tidemarkv1.Reason{Message: "a manifest covers the peak of the whole memory window, and not only that of the last day"}
	case isForOtherHours:
		c.Cause = &tidemarkv1.Reason{Message: "a manifest has the minimums of all hours, and no pin that ends"}
	case c.Cause == nil && c.direction() == up:
		c.Cause = &tidemarkv1.Reason{Message: "it needed more"}
	case c.Cause == nil:
		c.Cause = &tidemarkv1.Reason{Message: "it needed less"}
	}
	return c
}

// Following returns the change with the cause that a recommendation gives for it. If the recommendation does not ask for a change in
// that direction, the change keeps the cause that it has.
func (c Change) Following(r *tidemarkv1.Recommendation) Change {
	asked := changeTo(r, c.Resource, r.GetRecommended(), r.GetRecommendedLimits())
	explained := c
	explained.Cause = asked.Cause
	// If the policy couples CPU and memory, the first part of a scale-down may be a raise. Only the target goes in that direction.
	target := changeTo(r, c.Resource, r.GetTarget(), r.GetTargetLimits())
	isAsked := explained.direction() == asked.direction() || explained.direction() == target.direction()
	if asked.Cause == nil || !isAsked {
		return c
	}
	return explained
}

// changeTo returns the change of a resource from a recommendation's current size to the given one. A request of 0 in the given size means
// that the resource stays as it is.
func changeTo(r *tidemarkv1.Recommendation, resource size.Resource, requests *tidemarkv1.Size, limits *tidemarkv1.Limits) Change {
	from, to := amountOf(resource, r.GetCurrent(), r.GetCurrentLimits()), amountOf(resource, requests, limits)
	if to.Request == 0 {
		to = from
	}
	return Change{Resource: resource, From: from, To: to, Cause: CauseOf(r, resource).GetReason()}
}

func amountOf(r size.Resource, requests *tidemarkv1.Size, limits *tidemarkv1.Limits) sizing.Amount {
	return follow.AmountOf(r, model.SizeFromAPI(requests), model.LimitsFromAPI(limits))
}

// subject returns what the sentence says has changed, with the old and the new amount. A change may move both the request and the limit,
// but the sentence names only one. For memory, the name is:
//   - "memory" if there is no limit, or if the limit equals the request (IsGuaranteed);
//   - "the memory limit" if only the limit changes, or if the cause is about the limit, as an OOM kill is;
//   - "the memory request" in all other cases.
func (c Change) subject() (name string, from, to int64) {
	name = c.Resource.String()
	isGuaranteed := c.From.IsGuaranteed() && c.To.IsGuaranteed()
	if c.From.Limit == 0 || isGuaranteed {
		return name, c.From.Request, c.To.Request
	}
	// An estimated size consists only of requests, so the new limit is unknown. If the old limit equals the request, the sentence need not
	// tell the two apart.
	if c.To.Limit == 0 && c.From.IsGuaranteed() {
		return name, c.From.Request, c.To.Request
	}
	// The wording of a cause says whether that cause is about the limit, and in which direction it asks to go.
	w := wordings[c.Cause.GetCode()]
	limitDirection := cmp.Compare(cmp.Or(c.To.Limit, c.From.Limit), c.From.Limit)
	causeMovesLimit := w.isAboutLimit && w.direction == limitDirection
	onlyLimitMoves := limitDirection != 0 && c.From.Request == c.To.Request
	if causeMovesLimit || onlyLimitMoves {
		return "the " + name + " limit", c.From.Limit, c.To.Limit
	}
	return "the " + name + " request", c.From.Request, c.To.Request
}

// direction returns up (1), down (-1), or 0 if nothing changes.
func (c Change) direction() int {
	_, from, to := c.subject()
	return cmp.Compare(to, from)
}

// what returns the change without its cause.
func (c Change) what(t tense) string {
	name, from, to := c.subject()
	before, after := FormatAmount(c.Resource, from), FormatAmount(c.Resource, to)
	if before == after { // Rounding has hidden the difference, so print the exact amounts.
		before, after = c.Resource.Format(from), c.Resource.Format(to)
	}
	if c.isEstimate {
		after = "about " + after
	}
	if c.verb(t) == t.set {
		return fmt.Sprintf("%s %s to %s", t.set, name, after)
	}
	return fmt.Sprintf("%s %s from %s to %s", c.verb(t), name, before, after)
}

func (c Change) verb(t tense) string {
	switch _, from, to := c.subject(); {
	case from == 0 && c.Resource != size.Replicas:
		return t.set
	case to > from:
		return t.raise
	default:
		return t.lower
	}
}

// why returns the cause, or "" if that is unknown or contradicts the change. For example, Tidemark asks to lower 4Gi to 1Gi, the pods get
// 1Gi, and new pods then fall back to 2Gi. That raise can be stored with the cause of the scale-down, and "raised memory, because it needed
// less" would be worse than no cause.
func (c Change) why() string {
	if wordings[c.Cause.GetCode()].direction == -c.direction() {
		return ""
	}
	return c.Cause.GetMessage()
}

// byImportance orders changes: first those that are made for a shortage, and then by resource: memory, CPU, replicas.
func byImportance(a, b Change) int {
	rank := func(c Change) int {
		place := [...]int{size.Memory: 0, size.CPU: 1, size.Replicas: 2}[c.Resource]
		if reason.IsShortage(c.Cause.GetCode()) {
			return place - len(size.Resources)
		}
		return place
	}
	return cmp.Compare(rank(a), rank(b))
}

// effective returns the changes that change something, the most important first.
func effective(changes []Change) []Change {
	changes = slices.DeleteFunc(slices.Clone(changes), func(c Change) bool { return c.direction() == 0 })
	slices.SortFunc(changes, byImportance)
	return changes
}

// describeAll joins changes to one clause. Neighbours with the same cause name it once, and share their verb if they can: "lowered memory
// from 4Gi to 2Gi and CPU from 500m to 200m, because it needed less". A semicolon separates changes with different causes.
func describeAll(t tense, changes []Change) string {
	changes = effective(changes)
	var text strings.Builder
	for i, c := range changes {
		what := c.what(t)
		if i > 0 && changes[i-1].why() == c.why() && changes[i-1].verb(t) == c.verb(t) {
			what = strings.TrimPrefix(what, c.verb(t)+" ")
		}
		text.WriteString(what)
		isLast := i == len(changes)-1
		if !isLast && changes[i+1].why() == c.why() {
			text.WriteString(" and ")
			continue
		}
		if c.why() != "" {
			text.WriteString(", because " + c.why())
		}
		if !isLast {
			text.WriteString("; ")
		}
	}
	return text.String()
}
