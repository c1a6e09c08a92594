package manifest

import (
	"context"
	"maps"
	"math/bits"
	"slices"

	"github.com/tidemark-project/tidemark/clients/export/gitops"
)

// The proof renders the repository with the edits of all services at once. If that also changes something that should have stayed as it is,
// this file finds out which service's edits have caused that side effect.
//
// It renders the repository a few more times, each time with a subset of the edit sets. An edit set is cleared of a side effect if it was
// part of a rendering without that side effect. The edit sets are numbered, and each bit of the numbers gives two subsets: the edit sets
// with that bit, and those without it. So 14 renderings are enough for 100 edit sets. They clear all but the cause of each side effect,
// however many side effects there are.

// sideEffect is a change of a rendered object that no edit set intends.
type sideEffect struct {
	object *gitops.Object
	what   string
}

// sideEffectKey identifies a side effect in all renderings, by its object and by the JSON pointer of the value that has changed. The
// pointer is "" if the object is affected as a whole.
type sideEffectKey struct {
	object gitops.ID
	at     string
}

// sideEffectSearch looks for the edit sets that have caused some side effects.
type sideEffectSearch struct {
	*prover
	editSets    []editSet
	sideEffects map[sideEffectKey]sideEffect
	results     []subsetResult
}

// subsetResult holds the side effects of a rendering with a subset of the edit sets.
type subsetResult struct {
	has         []bool // whether each edit set is in the subset
	sideEffects map[sideEffectKey]sideEffect
}

// attributeSideEffects returns the edit sets that cause side effects: a description of what each does wrong, by its index. It returns at
// least one.
func (p *prover) attributeSideEffects(ctx context.Context, sets []editSet, sideEffects map[sideEffectKey]sideEffect) (map[int]string, error) {
	q := &sideEffectSearch{prover: p, editSets: sets, sideEffects: sideEffects}
	isAffected, inRoot := map[string]bool{}, map[string][]int{}
	for key := range sideEffects {
		isAffected[key.object.Root()] = true
	}
	// Most side effects come from an edit set for the same root, which is the same deployment of a directory. If all do, each root can
	// number its edit sets by itself, which takes fewer renderings. An edit set that is alone in its root needs no rendering at all.
	var all []int
	for i, set := range sets {
		all = append(all, i)
		if root := set.object.ID().Root(); isAffected[root] {
			inRoot[root] = append(inRoot[root], i)
		}
	}
	// Render with only the edit sets of the other roots. If that shows a side effect, any edit set may be the cause.
	if err := q.try(ctx, func(i int) bool { return !isAffected[sets[i].object.ID().Root()] }); err != nil {
		return nil, err
	}
	groups := slices.Collect(maps.Values(inRoot))
	isFromElsewhere := len(q.results[0].sideEffects) > 0 || len(inRoot) < len(isAffected)
	if isFromElsewhere {
		groups = [][]int{all}
	}
	if err := q.tryParts(ctx, groups); err != nil {
		return nil, err
	}
	failures := map[int]string{}
	for key, h := range sideEffects {
		suspects := inRoot[key.object.Root()]
		if isFromElsewhere {
			suspects = all
		}
		for _, i := range q.findCauses(key, suspects) {
			if failures[i] == "" || h.what > failures[i] { // The order of a map must not decide.
				failures[i] = h.what
			}
		}
	}
	return failures, nil
}

// try renders the repository with the edit sets for whose index has returns true, and records the side effects.
func (q *sideEffectSearch) try(ctx context.Context, has func(index int) bool) error {
	t := subsetResult{has: make([]bool, len(q.editSets))}
	var sets []editSet
	for i, set := range q.editSets {
		if has(i) {
			t.has[i], sets = true, append(sets, set)
		}
	}
	result, err := q.prover.try(ctx, sets)
	t.sideEffects = result.sideEffects
	q.results = append(q.results, t)
	return err
}

// tryParts renders subsets that tell the edit sets of each group apart. A side effect may have several causes, which subsets by bits cannot
// separate. So if all groups are small, their members are tried one by one.
func (q *sideEffectSearch) tryParts(ctx context.Context, groups [][]int) error {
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

// findCauses returns the suspects that no rendering has cleared of a side effect. If all are cleared, it takes several of them together. Of
// several suspects, those count that edit a file of the affected object, if there are any.
func (q *sideEffectSearch) findCauses(key sideEffectKey, suspects []int) []int {
	clean := slices.DeleteFunc(slices.Clone(q.results), func(t subsetResult) bool {
		return t.sideEffects[key].object != nil || t.sideEffects[sideEffectKey{object: key.object}].object != nil
	})
	suspects = prefer(suspects, func(i int) bool { return !slices.ContainsFunc(clean, func(t subsetResult) bool { return t.has[i] }) })
	if len(suspects) == 1 {
		return suspects
	}
	files := q.sideEffects[key].object.Files()
	return prefer(suspects, func(i int) bool {
		return slices.ContainsFunc(q.editSets[i].edits, func(e edit) bool { return slices.Contains(files, e.source.path) })
	})
}
