package model

import (
	"fmt"
	"strings"

	"github.com/tidemark-project/tidemark/recommender"
	"github.com/tidemark-project/tidemark/recommender/size"
)

// DescribeAmounts lists the amounts of a size that are not 0: "2 cores and 16 GiB".
func DescribeAmounts(s size.Size) string {
	var amounts []string
	for _, r := range size.Resources {
		if s.Get(r) > 0 {
			amounts = append(amounts, recommender.Amount(r, s.Get(r)))
		}
	}
	return strings.Join(amounts, " and ")
}

// DescribeChange says how two sizes differ: "memory from 2 GiB to 16 GiB". It mentions a limit only if the limit differs from the request,
// before or after the change. A new amount of 0 is unknown, and is skipped. It returns "" if nothing changes.
func DescribeChange(from, to size.Size, fromLimits, toLimits size.Limits) string {
	var changes []string
	add := func(name string, r size.Resource, from, to int64) {
		if from != to && to > 0 {
			changes = append(changes, fmt.Sprintf("%s from %s to %s", name, recommender.Amount(r, from), recommender.Amount(r, to)))
		}
	}
	for _, r := range size.Resources {
		add(r.String(), r, from.Get(r), to.Get(r))
		if fromLimits.Get(r) > 0 && (fromLimits.Get(r) != from.Get(r) || toLimits.Get(r) != to.Get(r)) {
			add("the "+r.String()+" limit", r, fromLimits.Get(r), toLimits.Get(r))
		}
	}
	return strings.Join(changes, ", ")
}
