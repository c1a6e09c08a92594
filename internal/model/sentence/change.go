// Package sentence says in one sentence why a service has changed, or where it stands. The Sizing, Events, history, the console and
// exports all show what is made here, so they cannot contradict each other.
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
	Cause    *tidemarkv1.Reason // from Clause; nil if it is unknown

	isEstimate bool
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

// Exported returns the sentence for a change that an export makes in a manifest, or "" if it changes nothing. The cause may differ from
// that of the recommendation's target, because a manifest has the highest minimum of any hour, but neither temporary CPU nor a pin that
// ends.
func Exported(r *tidemarkv1.Recommendation, c Change) string {
	return finish(describeAll(present, []Change{c.exported(r)}))
}

// ExportedCause returns only what follows "because" in that sentence, or "".
func ExportedCause(r *tidemarkv1.Recommendation, c Change) string { return c.exported(r).why() }

func (c Change) exported(r *tidemarkv1.Recommendation) Change {
	now := model.SizeFromAPI(cmp.Or(r.GetPartial(), model.Lasting(r).GetRecommended()))
	isForOtherHours := model.HasReason(r, reason.ManifestSize) && c.To.Request != now.Get(c.Resource)
	isForWholeWindow := c.Resource == size.Memory && c.To.Request == r.GetManifestMemoryBytes() && c.To.Request > now.MemoryBytes
	switch c = c.Following(r); {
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
	if asked.Cause == nil || asked.direction() != explained.direction() {
		return c
	}
	return explained
}

// changeTo returns the change of a resource from a recommendation's current size to another one, in which 0 changes nothing.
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

// subject returns what the sentence says has changed. Of a request and a limit that differ, that is the one that the cause is about.
func (c Change) subject() (name string, from, to int64) {
	name = c.Resource.String()
	isGuaranteed := c.From.IsGuaranteed() && c.To.IsGuaranteed()
	if c.From.Limit == 0 || isGuaranteed {
		return name, c.From.Request, c.To.Request
	}
	if c.To.Limit == 0 && c.From.IsGuaranteed() { // An estimate has no limit.
		return name, c.From.Request, c.To.Request
	}
	w := wordings[c.Cause.GetCode()]
	limitDirection := cmp.Compare(cmp.Or(c.To.Limit, c.From.Limit), c.From.Limit)
	causeMovesLimit := w.isAboutLimit && w.direction == limitDirection
	onlyLimitMoves := limitDirection != 0 && c.From.Request == c.To.Request
	if causeMovesLimit || onlyLimitMoves {
		return "the " + name + " limit", c.From.Limit, c.To.Limit
	}
	return "the " + name + " request", c.From.Request, c.To.Request
}

// direction returns up, down or 0.
func (c Change) direction() int {
	_, from, to := c.subject()
	return cmp.Compare(to, from)
}

// what returns the change without its cause.
func (c Change) what(t tense) string {
	name, from, to := c.subject()
	before, after := FormatAmount(c.Resource, from), FormatAmount(c.Resource, to)
	if before == after { // They differ by less than people usually care for.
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

// why returns the cause, or "" if that is unknown. A stored cause can be of a change that went the other way, as when new pods fall back
// to a size on the way to a target, and it is better to say nothing than the opposite.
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

// describeAll joins changes to one clause. Neighbours with the same cause name it once.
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
