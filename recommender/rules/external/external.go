// Package external is a sizing rule that follows the advice of an outside recommender. It makes no calls itself: the caller has fetched the
// advice, and passes it in the service's history.
//
// This package is not part of Tidemark's stable API, and may change in any release.
package external

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/tidemark-project/tidemark/recommender"
	"github.com/tidemark-project/tidemark/recommender/size"
)

// DefaultMaxAge is how old advice may be by default.
const DefaultMaxAge = time.Hour

// Rule takes the newest advice as what a service needs. Without any, or if it is too old, the service keeps what it has.
type Rule struct {
	MaxAge time.Duration
}

// Traits says that advice may be about replicas.
func (Rule) Traits() recommender.Traits { return recommender.Traits{SizesReplicas: true} }

// Need implements recommender.Rule.
func (r Rule) Need(h *recommender.History) recommender.Need {
	if why := r.checkAge(h); why != "" {
		return silent(why)
	}
	advice := h.Advice
	if advice.ForGroup {
		return silent(fmt.Sprintf("the outside recommender advises %s in a group beside it, which changes nothing, as its policy has no groups",
			recommender.Amount(size.Replicas, advice.Size.Replicas)))
	}
	need := recommender.Need{Advised: true}
	for _, resource := range size.Resources {
		amount := advice.Size.Get(resource)
		if amount <= 0 {
			continue
		}
		why := "the outside recommender advises " + recommender.Amount(resource, amount)
		if advice.Message != "" {
			why += ": " + advice.Message
		}
		need.Set(resource, amount, why)
	}
	if len(need.Steps) == 0 {
		return silent("the newest advice has no size: " + advice.Message)
	}
	return need
}

// NextGroupChange implements recommender.GroupRule. A group is a further set of replicas beside the service, made from a template in the
// policy. The advice is the number of replicas for the group of the first template. Once that group has them, or has reached its maximum,
// any other group is removed.
func (r Rule) NextGroupChange(h *recommender.History, groups recommender.Groups) recommender.GroupNeed {
	if why := r.checkAge(h); why != "" {
		return recommender.GroupNeed{Unknown: true, Why: why}
	}
	if !h.Advice.ForGroup {
		return recommender.GroupNeed{Unknown: true, Why: "the newest advice is a size, but its policy has groups: the answer needs extra_replicas"}
	}
	template, count := groups.Templates[0], h.Advice.Size.Replicas
	why := fmt.Sprintf("the outside recommender advises %s in the group %s", recommender.Amount(size.Replicas, count), template.Name)
	if h.Advice.Message != "" {
		why += ": " + h.Advice.Message
	}
	if h.GroupReplicas(template.Name) == min(count, cmp.Or(template.MaxReplicas, count)) {
		for _, name := range slices.Sorted(maps.Keys(h.Groups)) {
			if name != template.Name && h.GroupReplicas(name) > 0 {
				// Replicas is 0, which removes the group.
				return recommender.GroupNeed{Group: name, Why: why + "; the group " + name + " is not needed"}
			}
		}
	}
	return recommender.GroupNeed{Group: template.Name, Replicas: count, Why: why}
}

// checkAge says why there is no recent advice, or returns "" if there is some.
func (r Rule) checkAge(h *recommender.History) string {
	switch {
	case h.Advice == nil:
		return "no outside recommender has advised a size yet"
	case h.Now.Sub(h.Advice.Time) > r.MaxAge:
		return fmt.Sprintf("the newest advice is from %s, which is longer ago than max_age in the policy", recommender.Date(h.Advice.Time))
	default:
		return ""
	}
}

// silent returns a Need that asks for no amounts, so that the service keeps its size, with an explanation of why no advice is followed.
func silent(why string) recommender.Need {
	return recommender.Need{Steps: []recommender.Step{{Name: "advice", Text: why}}}
}
