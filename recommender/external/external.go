// Package external follows the advice of an outside recommender. It asks nobody: the advice is part of the history.
package external

import (
	"fmt"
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

// Need implements recommender.Rule.
func (r Rule) Need(h *recommender.History) recommender.Need {
	advice := h.Advice
	if advice == nil {
		return silent("no outside recommender has advised a size yet")
	}
	if h.Now.Sub(advice.Time) > r.MaxAge {
		return silent(fmt.Sprintf("the newest advice is from %s, which is longer ago than max_age in the policy", recommender.Date(advice.Time)))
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

// silent says why there is no advice to follow.
func silent(why string) recommender.Need {
	return recommender.Need{Steps: []recommender.Step{{Name: "advice", Text: why}}}
}
