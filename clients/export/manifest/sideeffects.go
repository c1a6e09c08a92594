package manifest

import (
	"context"
	"maps"
	"math/bits"
	"slices"

	"github.com/tidemark-project/tidemark/clients/export/gitops"
)

// Before an export writes anything, the prover renders the repository with the edits for all services at once. A service is one container
// of a workload, and its edits are an "edit set". If the rendering also changes something that should have stayed as it is, this file finds
// out which edit set has caused that side effect.
//
// It renders the repository a few more times, each time with a subset of the edit sets. An edit set is cleared of a side effect if it was
// part of a rendering without that side effect. For example, the edit sets 0 to 3 are rendered as {0, 2}, {1, 3}, {0, 1} and {2, 3}. If a
// side effect shows only with {0, 2} and {2, 3}, the other two renderings clear 0, 1 and 3. So 2 is the cause.
//
// These subsets come from the bits of the numbers. Each bit gives two: the edit sets without that bit, and those with it. So 14 renderings
// are enough for 100 edit sets, however many side effects there are. Up to eight edit sets are in fact rendered one by one; see tryParts.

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
//
// A root is one deployment of a directory, such as overlays/prod. It is "affected" if one of its objects has a side effect. The steps are:
//
//  1. Render with only the edit sets of the roots that are not affected.
//  2. Choose the suspects. Normally that rendering has no side effect, and each affected root has a group of suspects: its own edit sets.
//     Otherwise the cause is elsewhere (isFromElsewhere), and all edit sets form one group.
//  3. Render subsets of each group (tryParts).
//  4. For each side effect, blame the suspects that no rendering has cleared (findCauses).
func (p *prover) attributeSideEffects(ctx context.Context, sets []editSet, sideEffects map[sideEffectKey]sideEffect) (map[int]string, error) {
	search := &sideEffectSearch{prover: p, editSets: sets, sideEffects: sideEffects}
	isAffected, inRoot := map[string]bool{}, map[string][]int{} // the roots with side effects, and the edit sets in each of those
	for key := range sideEffects {
		isAffected[key.object.Root()] = true
	}
	// Most side effects come from an edit set for the same root. A group for each root takes fewer renderings, because the groups are
	// searched at the same time. An edit set that is alone in its group needs no further rendering.
	var all []int
	for i, set := range sets {
		all = append(all, i)
		if root := set.object.ID().Root(); isAffected[root] {
			inRoot[root] = append(inRoot[root], i)
		}
	}
	// Render with only the edit sets of the other roots. If that shows a side effect, any edit set may be the cause.
	if err := search.try(ctx, func(i int) bool { return !isAffected[sets[i].object.ID().Root()] }); err != nil {
		return nil, err
	}
	groups := slices.Collect(maps.Values(inRoot))
	// The cause is also elsewhere if a root has a side effect but no edit set.
	isFromElsewhere := len(search.results[0].sideEffects) > 0 || len(inRoot) < len(isAffected)
	if isFromElsewhere {
		groups = [][]int{all}
	}
	if err := search.tryParts(ctx, groups); err != nil {
		return nil, err
	}
	failures := map[int]string{}
	for key, effect := range sideEffects {
		suspects := inRoot[key.object.Root()]
		if isFromElsewhere {
			suspects = all
		}
		for _, i := range search.findCauses(key, suspects) {
			// Of several descriptions, keep the last in the alphabet, so that the result does not depend on the order of the map.
			if failures[i] == "" || effect.what > failures[i] {
				failures[i] = effect.what
			}
		}
	}
	return failures, nil
}

// try renders the repository with the edit sets for whose index includes returns true, and records the side effects.
func (q *sideEffectSearch) try(ctx context.Context, includes func(index int) bool) error {
	t := subsetResult{has: make([]bool, len(q.editSets))}
	var sets []editSet
	for i, set := range q.editSets {
		if includes(i) {
			t.has[i], sets = true, append(sets, set)
		}
	}
	result, err := q.prover.try(ctx, sets)
	t.sideEffects = result.sideEffects
	q.results = append(q.results, t)
	return err
}

// tryParts renders subsets that tell the edit sets of each group apart. Each group numbers its members from 0, and one rendering serves all
// groups at once.
//
// If two edit sets cause the same side effect, subsets by bits cannot single them out. So if all groups are small, their members are tried
// one by one: part n has member n of each group. Otherwise, part 2b has the members whose bit b is 0, and part 2b+1 has the others.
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

// findCauses returns the suspects that no rendering has cleared of a side effect. If all are cleared, only several together cause it, and
// all remain suspects. If several remain, it returns those that edit a file of the affected object, or all if none does.
func (q *sideEffectSearch) findCauses(key sideEffectKey, suspects []int) []int {
	// A rendering is clean if it has neither this side effect nor one that affects the whole object and could hide it.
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
