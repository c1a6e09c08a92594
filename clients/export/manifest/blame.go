package manifest

import (
	"context"
	"maps"
	"math/bits"
	"slices"

	"github.com/tidemark-project/tidemark/clients/export/gitops"
)

// When edits do harm, a few renderings with subsets of them tell which. A plan is cleared of a harm if it was in a rendering without that
// harm. For each bit of the plans' numbers, one subset has those with the bit and another those without. That clears all but the culprit
// of each harm at once, however many harms there are.

// harm is a change of an object for which there is no plan.
type harm struct {
	object *gitops.Object
	what   string
}

// harmKey identifies a harm in all renderings, by its object and the pointer of the value that has changed. That is "" for the whole.
type harmKey struct {
	object gitops.ID
	at     string
}

// inquiry looks for the plans that have caused some harms.
type inquiry struct {
	*prover
	plans  []plan
	harms  map[harmKey]harm
	trials []trial
}

// trial is a rendering with some of the plans.
type trial struct {
	has   []bool // by plan
	harms map[harmKey]harm
}

// blame returns what some plans do wrong, by their index. It blames at least one.
func (p *prover) blame(ctx context.Context, plans []plan, harms map[harmKey]harm) (map[int]string, error) {
	q := &inquiry{prover: p, plans: plans, harms: harms}
	isHarmed, inRoot := map[string]bool{}, map[string][]int{}
	for key := range harms {
		isHarmed[key.object.Root()] = true
	}
	// Most harm is from a plan for the same root. Such plans can be numbered within each root, and one that is alone needs no number.
	var all []int
	for i, plan := range plans {
		all = append(all, i)
		if root := plan.object.ID().Root(); isHarmed[root] {
			inRoot[root] = append(inRoot[root], i)
		}
	}
	if err := q.try(ctx, func(i int) bool { return !isHarmed[plans[i].object.ID().Root()] }); err != nil {
		return nil, err
	}
	groups := slices.Collect(maps.Values(inRoot))
	isFromElsewhere := len(q.trials[0].harms) > 0 || len(inRoot) < len(isHarmed)
	if isFromElsewhere {
		groups = [][]int{all}
	}
	if err := q.tryParts(ctx, groups); err != nil {
		return nil, err
	}
	blamed := map[int]string{}
	for key, h := range harms {
		suspects := inRoot[key.object.Root()]
		if isFromElsewhere {
			suspects = all
		}
		for _, i := range q.culprits(key, suspects) {
			if blamed[i] == "" || h.what > blamed[i] { // The order of a map must not decide.
				blamed[i] = h.what
			}
		}
	}
	return blamed, nil
}

func (q *inquiry) try(ctx context.Context, has func(plan int) bool) error {
	t := trial{has: make([]bool, len(q.plans))}
	var plans []plan
	for i, plan := range q.plans {
		if has(i) {
			t.has[i], plans = true, append(plans, plan)
		}
	}
	result, err := q.prover.try(ctx, plans)
	t.harms = result.harms
	q.trials = append(q.trials, t)
	return err
}

// tryParts tries subsets that tell the plans of each group apart. A harm may have several culprits, so those of a small group are tried singly.
func (q *inquiry) tryParts(ctx context.Context, groups [][]int) error {
	const mostSingly = 8
	numbers, largest := map[int]int{}, 0
	for _, group := range groups {
		for number, i := range group {
			if len(group) > 1 {
				numbers[i], largest = number, max(largest, len(group))
			}
		}
	}
	parts, isInPart := largest, func(number, part int) bool { return number == part }
	if largest > mostSingly {
		parts, isInPart = 2*bits.Len(uint(largest-1)), func(number, part int) bool { return number>>(part/2)&1 == part%2 }
	}
	for part := range parts {
		err := q.try(ctx, func(i int) bool {
			number, ok := numbers[i]
			return ok && isInPart(number, part)
		})
		if err != nil {
			return err
		}
	}
	return nil
}

// culprits returns the suspects that no trial has cleared of a harm. If it takes several of them together, all that may reach it count.
func (q *inquiry) culprits(key harmKey, suspects []int) []int {
	clean := slices.DeleteFunc(slices.Clone(q.trials), func(t trial) bool {
		return t.harms[key].object != nil || t.harms[harmKey{object: key.object}].object != nil
	})
	suspects = prefer(suspects, func(i int) bool { return !slices.ContainsFunc(clean, func(t trial) bool { return t.has[i] }) })
	if len(suspects) == 1 {
		return suspects
	}
	files := q.harms[key].object.Files()
	return prefer(suspects, func(i int) bool {
		return slices.ContainsFunc(q.plans[i].edits, func(e edit) bool { return slices.Contains(files, e.source.path) })
	})
}
