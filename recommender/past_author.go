package recommender

import (
	"iter"
	"slices"
	"time"

	"github.com/tidemark-project/tidemark/recommender/follow"
	"github.com/tidemark-project/tidemark/recommender/reason"
	"github.com/tidemark-project/tidemark/recommender/size"
)

// This file decides who has made each past change of a service's size: a person, Tidemark, or somebody else. The answer matters in many
// places. For example, memory that a person has added is kept for 8 days, while Tidemark's own raises count against a cap.
//
// Each change has one author for each resource. The author follows from two things that may be stored with the change:
//
//   - Its origin is what the program that reported the change has seen: a person or their tools set the size (OriginOwner), or new pods
//     started with the old size in their template after a resize in place (OriginTemplate).
//   - Its cause is set if the change has followed a target, which is a size that Tidemark asked for. It is that target's reason code.
//
// Without either, past_guess.go guesses. All other code only reads the answer.

// Author says who has made a change of one resource.
//
// A person can be behind two of the authors. With AuthorPerson, they have edited the workload, and the size is meant to last. With
// AuthorOverride, they have asked Tidemark for a size, which Tidemark takes back when that request ends.
type Author uint8

// The authors.
const (
	AuthorNone     Author = iota // the resource has not changed
	AuthorUnknown                // nothing shows who it was, as for a scale-down that no target explains
	AuthorPerson                 // a person or their tools chose the size, or took it back with an undo
	AuthorTidemark               // the change follows a recommendation, whoever has applied that
	AuthorOverride               // a pin (a size set by hand), a minimum for certain hours or a team's minimum began or ended
	AuthorTemplate               // new pods fell back to an earlier size, which nobody chose
)

// Authors returns the authors that Decide assumes for each of h.Changes, by resource. It is for callers outside this package, which cannot
// read Change.authors.
func Authors(p *Policy, h *History) [][3]Author {
	authors := make([][3]Author, len(h.Changes))
	for i, change := range readAuthors(p, h) {
		authors[i] = change.authors
	}
	return authors
}

// readAuthors is attributeChanges for a history as it was reported.
func readAuthors(p *Policy, reported *History) []Change {
	h := *reported
	h.resolveSignals()
	return attributeChanges(p, &h)
}

// attributeChanges returns a copy of the changes in which each has its authors. It takes them from the stored origin and cause, and guesses
// those that these leave open. The signals of the history must be resolved.
func attributeChanges(p *Policy, h *History) []Change {
	changes := slices.Clone(h.Changes)
	for _, r := range size.Resources {
		g := authorGuesser{policy: p, history: h}
		for rc := range changesWithStoredAuthors(changes, r) {
			if rc.author() == AuthorUnknown || rc.mayBeFallback() {
				rc.change.authors[r] = g.guess(rc)
			}
			g.remember(rc)
		}
	}
	return changes
}

// resourceChange is what one Change did to the request and the limit of one resource.
type resourceChange struct {
	resource size.Resource
	index    int // the position of the Change in its list
	change   *Change
	from, to follow.Amount
	// hasKnownTargets says that the targets of that time are known, so the change would have a cause if Tidemark had made it.
	hasKnownTargets bool
}

func (rc resourceChange) author() Author { return rc.change.authors[rc.resource] }

func (rc resourceChange) cause() string { return rc.change.cause(rc.resource) }

func (rc resourceChange) resize() resize {
	return resize{rc.change.Time, rc.from.Request, rc.to.Request}
}

// raises reports whether the change adds anything. Removing a limit counts as a raise. But a limit is also 0 when it is unknown, so the
// removal counts only if the limits after the change are known.
func (rc resourceChange) raises() bool {
	if rc.from.Limit > 0 && rc.to.Limit == 0 {
		return rc.change.Limits.Known
	}
	if rc.from.Limit == 0 {
		return rc.to.Request > rc.from.Request
	}
	return rc.to.Exceeds(rc.from)
}

func (c *Change) amount(r size.Resource) follow.Amount { return follow.AmountOf(r, c.Size, c.Limits) }

func (c *Change) setAmount(r size.Resource, amount follow.Amount) {
	c.Size.Set(r, amount.Request)
	if r != size.Replicas {
		c.Limits.Set(r, amount.Limit)
	}
}

// changesOf yields the changes of one resource, oldest first. A service that is stopped and started again has not changed, and neither has
// one whose limits only become known or unknown.
func changesOf(changes []Change, r size.Resource) iter.Seq[resourceChange] {
	return func(yield func(resourceChange) bool) {
		var before *Change
		// The targets of a change's time are known if the change says so itself (TargetsKnown). They also count as known from the first
		// change with a cause on, because that cause shows that targets were being stored.
		hasSeenCause := false
		for i := range changes {
			change := &changes[i]
			hasSeenCause = hasSeenCause || change.hasCause()
			if change.amount(r) == (follow.Amount{}) {
				continue
			}
			if before != nil && differ(before, change, r) {
				rc := resourceChange{
					resource: r, index: i, change: change, from: before.amount(r), to: change.amount(r),
					hasKnownTargets: change.TargetsKnown || hasSeenCause,
				}
				if !yield(rc) {
					return
				}
			}
			before = change
		}
	}
}

// differ reports whether two sizes differ in a resource. It compares the limits only if both are known.
func differ(a, b *Change, r size.Resource) bool {
	if a.Limits.Known && b.Limits.Known {
		return a.amount(r) != b.amount(r)
	}
	return a.Size.Get(r) != b.Size.Get(r)
}

// changesWithStoredAuthors is like changesOf, but first writes into each change the author that follows from its origin and cause. It does
// not guess.
func changesWithStoredAuthors(changes []Change, r size.Resource) iter.Seq[resourceChange] {
	return func(yield func(resourceChange) bool) {
		for rc := range changesOf(changes, r) {
			rc.change.authors[r] = rc.storedAuthor()
			if !yield(rc) {
				return
			}
		}
	}
}

// storedAuthor returns the author as far as the stored origin and cause tell.
func (rc resourceChange) storedAuthor() Author {
	// Replicas are a special case twice. A pod template has no number of replicas to fall back to. And autoscalers change replicas all day,
	// so an unexplained raise of them does not point to a person.
	isReplicas := rc.resource == size.Replicas
	switch origin := rc.change.Origin; {
	case origin == OriginTemplate && !isReplicas:
		return AuthorTemplate
	case rc.cause() == reason.OwnersSize: // Tidemark has applied a size that a person chose, as for `tidemark undo`.
		return AuthorPerson
	case reason.IsOverride(rc.cause()):
		return AuthorOverride
	case rc.cause() != "":
		return AuthorTidemark
	case origin == OriginOwner:
		return AuthorPerson
	case isReplicas, !rc.hasKnownTargets:
		return AuthorUnknown
	case rc.raises():
		// No target of Tidemark's explains the raise.
		return AuthorPerson
	default:
		return AuthorUnknown
	}
}

// mayBeFallback reports whether the change is attributed to a person only because nothing else is known about it. It may then really come
// from new pods that fell back to the size in their template.
func (rc resourceChange) mayBeFallback() bool {
	hasEvidence := rc.cause() != "" || rc.change.Origin != ""
	return rc.author() == AuthorPerson && !hasEvidence
}

// hasCause reports whether a target explains the change of any resource.
func (c *Change) hasCause() bool {
	return slices.ContainsFunc(size.Resources[:], func(r size.Resource) bool { return c.cause(r) != "" })
}

// authorAt returns who has made the change of a resource at a time.
func (h *History) authorAt(r size.Resource, at time.Time) Author {
	for i := h.indexAt(at); i >= 0 && h.Changes[i].Time.Equal(at); i-- { // Several changes may have one time.
		if author := h.Changes[i].authors[r]; author != AuthorNone {
			return author
		}
	}
	return AuthorNone
}
