package recommender

import (
	"iter"
	"slices"
	"time"

	"github.com/tidemark-project/tidemark/recommender/follow"
	"github.com/tidemark-project/tidemark/recommender/reason"
	"github.com/tidemark-project/tidemark/recommender/size"
)

// Each change has one author for each resource. This file decides who that is, and everything else only reads the answer.

// Author says who has made a change of one resource.
type Author uint8

// The authors.
const (
	AuthorNone     Author = iota // the resource has not changed
	AuthorUnknown                // nothing tells, as for a scale-down that no target explains
	AuthorPerson                 // a person or their tools chose the size, or took it back with an undo
	AuthorTidemark               // it follows a recommendation, whoever has applied that
	AuthorPlan                   // a pin, a minimum for certain hours or a team's minimum has begun or ended
	AuthorTemplate               // new pods fell back to an earlier size, which nobody chose
)

// Authors returns the author of each of h.Changes, by resource, as Decide takes them.
func Authors(p *Policy, h *History) [][3]Author {
	authors := make([][3]Author, len(h.Changes))
	for i, change := range withAuthors(p, h) {
		authors[i] = change.authors
	}
	return authors
}

// withAuthors returns a copy of the changes in which each has its authors.
func withAuthors(p *Policy, h *History) []Change {
	changes := slices.Clone(h.Changes)
	for _, r := range size.Resources {
		g := guesser{policy: p, history: h}
		for step := range authoredSteps(changes, r) {
			if step.author() == AuthorUnknown || step.mayBeFallback() {
				step.change.authors[r] = g.guess(step)
			}
			g.note(step)
		}
	}
	return changes
}

// step is the change of one resource, with its limit.
type step struct {
	resource size.Resource
	index    int // of the change
	change   *Change
	from, to follow.Amount
	// isOnRecord says that the targets of its time are known, so it would have a cause if it were ours.
	isOnRecord bool
}

func (s step) author() Author { return s.change.authors[s.resource] }

func (s step) cause() string { return s.change.cause(s.resource) }

func (s step) resize() resize { return resize{s.change.Time, s.from.Request, s.to.Request} }

// raises reports whether the step adds anything. To remove a limit does.
func (s step) raises() bool {
	if s.from.Limit > 0 && s.to.Limit == 0 {
		return s.change.Limits.Known
	}
	if s.from.Limit == 0 {
		return s.to.Request > s.from.Request
	}
	return s.to.Exceeds(s.from)
}

func (c *Change) amount(r size.Resource) follow.Amount { return follow.AmountOf(r, c.Size, c.Limits) }

func (c *Change) setAmount(r size.Resource, amount follow.Amount) {
	c.Size.Set(r, amount.Request)
	if r != size.Replicas {
		c.Limits.Set(r, amount.Limit)
	}
}

// stepsOf yields the changes of a resource, oldest first. A service that is stopped and started again has not changed, and neither has
// one whose limits only become known or unknown.
func stepsOf(changes []Change, r size.Resource) iter.Seq[step] {
	return func(yield func(step) bool) {
		var before *Change
		hasCauses := false
		for i := range changes {
			change := &changes[i]
			hasCauses = hasCauses || change.hasCause()
			if change.amount(r) == (follow.Amount{}) {
				continue
			}
			if before != nil && differ(before, change, r) {
				if !yield(step{r, i, change, before.amount(r), change.amount(r), change.TargetsKnown || hasCauses}) {
					return
				}
			}
			before = change
		}
	}
}

func differ(a, b *Change, r size.Resource) bool {
	if a.Limits.Known && b.Limits.Known {
		return a.amount(r) != b.amount(r)
	}
	return a.Size.Get(r) != b.Size.Get(r)
}

// authoredSteps is like stepsOf, but first gives each step the author that follows from what is stored with it.
func authoredSteps(changes []Change, r size.Resource) iter.Seq[step] {
	return func(yield func(step) bool) {
		for step := range stepsOf(changes, r) {
			step.change.authors[r] = step.storedAuthor()
			if !yield(step) {
				return
			}
		}
	}
}

// storedAuthor returns the author as far as the source and the stored targets tell.
func (s step) storedAuthor() Author {
	isReplicas := s.resource == size.Replicas // The origin is about CPU and memory, and autoscalers change replicas all day.
	switch origin := s.change.Origin; {
	case origin == OriginTemplate && !isReplicas:
		return AuthorTemplate
	case s.cause() == reason.OwnersSize:
		return AuthorPerson
	case reason.IsPlanned(s.cause()):
		return AuthorPlan
	case s.cause() != "":
		return AuthorTidemark
	case origin == OriginOwner:
		return AuthorPerson
	case isReplicas, !s.isOnRecord:
		return AuthorUnknown
	case s.raises(): // No target of ours explains it.
		return AuthorPerson
	default:
		return AuthorUnknown
	}
}

// mayBeFallback reports whether the step is taken for a person's only because nothing else is known of it.
func (s step) mayBeFallback() bool {
	hasEvidence := s.cause() != "" || s.change.Origin != ""
	return s.author() == AuthorPerson && !hasEvidence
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
