package manifest

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"reflect"
	"slices"
	"sort"
	"strconv"

	"github.com/tidemark-project/tidemark/internal/export/gitops"
)

// prover renders the repository with edits, and compares all that it deploys with how that was before.
type prover struct {
	original   *gitops.Rendering
	given      []edit                       // for markers, which need no proof
	before     map[gitops.ID]*gitops.Object // with those edits
	isDeployed func(*gitops.Object) bool
}

// candidate is a service with the plans that have not failed yet.
type candidate struct {
	plans []plan
	why   *obstacle // that the trace has found for the place where its amounts are written, or nil
}

// failedBy drops the first plan, which has done some harm, or else has had no effect.
func (c *candidate) failedBy(harm string) {
	failed := c.plans[0]
	c.plans = c.plans[1:]
	isUnusedValue := failed.object.MadeBy != nil && harm == "" && c.why != nil
	if failed.moved != "" || isUnusedValue {
		return // The place where its amounts are written is the real obstacle.
	}
	why := fmt.Sprintf("an edit of %s %s", failed.places()[0], cmp.Or(harm, "would have no effect, as something later overrides it"))
	c.why = withOwnPatch(why, failed.update, failed.object, nil).under("an edit would change too much or too little")
	if failed.object.MadeBy != nil {
		c.why.remedy, c.why.snippet = "have the chart use that value for this container's size alone; or, to accept the edit, "+markIt, ""
	}
}

// outcome is what some edits have done.
type outcome struct {
	rendering *gitops.Rendering
	files     map[string][]byte
	after     map[gitops.ID]*gitops.Object
	harm      string         // what has changed without a plan for it
	harmed    *gitops.Object // may be nil
}

// prove returns the outcome of the first plan of each candidate that holds, and why the others are left out. All are rendered together,
// because one root may have hundreds of services.
func (p *prover) prove(ctx context.Context, candidates []candidate) (result outcome, proven []plan, failed map[string]*obstacle, err error) {
	failed = map[string]*obstacle{}
	for {
		proven = nil
		for _, c := range candidates {
			proven = append(proven, c.plans[0])
		}
		if result, err = p.try(ctx, proven); err != nil {
			return outcome{}, nil, nil, err
		}
		culprits, harm := result.withoutEffect(proven), ""
		if len(culprits) == 0 && result.harm == "" {
			return result, proven, failed, nil
		}
		if len(culprits) == 0 {
			culprits = []int{0}
			if culprits[0], harm, err = p.findCulprit(ctx, proven, result.harmed); err != nil {
				return outcome{}, nil, nil, err
			}
		}
		for _, i := range culprits {
			candidates[i].failedBy(harm)
			if len(candidates[i].plans) == 0 {
				failed[proven[i].entry.GetService()] = candidates[i].why
			}
		}
		candidates = slices.DeleteFunc(candidates, func(c candidate) bool { return len(c.plans) == 0 })
	}
}

// withoutEffect returns the plans that have left their objects as they were. Where there is harm, only a trial is blamed for that: it is
// probably at the block of another container.
func (o outcome) withoutEffect(plans []plan) (indexes []int) {
	for i, plan := range plans {
		isWrongTrial := plan.isTrial && o.after[plan.object.ID()] != nil && !plan.hasChanged(o.after)
		if isWrongTrial || (o.harm == "" && !plan.hasEffect(o.after)) {
			indexes = append(indexes, i)
		}
	}
	return indexes
}

func (p plan) hasChanged(objects map[gitops.ID]*gitops.Object) bool {
	return !reflect.DeepEqual(p.block.in(objects[p.object.ID()].Tree), p.block.in(p.tree))
}

// findCulprit returns the first of some plans that does harm together with those before it. It begins with the plans for the root of the
// harmed object, which are few and mostly enough.
func (p *prover) findCulprit(ctx context.Context, plans []plan, harmed *gitops.Object) (culprit int, harm string, err error) {
	var near, all []int
	for i, plan := range plans {
		all = append(all, i)
		if harmed != nil && harmed.Root.Path == plan.object.Root.Path && harmed.Root.String() == plan.object.Root.String() {
			near = append(near, i)
		}
	}
	for _, suspects := range [][]int{near, all} {
		var theirs []plan
		for _, i := range suspects {
			theirs = append(theirs, plans[i])
		}
		first := sort.Search(len(theirs), func(i int) bool {
			result, tryErr := p.try(ctx, theirs[:i+1])
			err, harm = cmp.Or(err, tryErr), cmp.Or(result.harm, harm)
			return err != nil || result.harm != ""
		})
		if first < len(suspects) {
			return suspects[first], harm, err
		}
	}
	return 0, "", errors.New("the repository renders differently each time, so no edit can be checked")
}

func (p plan) hasEffect(objects map[gitops.ID]*gitops.Object) bool {
	after := objects[p.object.ID()]
	return after != nil && !slices.ContainsFunc(p.allWrites(), func(w write) bool { return !isSameValue(w.path.text(after.Tree), w.value) })
}

// isSameValue reports whether two scalars are equal. A number may be written in another way after it has passed through JSON.
func isSameValue(a, b string) bool {
	if a == b {
		return true
	}
	first, firstErr := strconv.ParseFloat(a, 64)
	second, secondErr := strconv.ParseFloat(b, 64)
	return firstErr == nil && secondErr == nil && first == second
}

// try renders the repository with the edits of some plans.
func (p *prover) try(ctx context.Context, plans []plan) (result outcome, err error) {
	edits, intended := slices.Clone(p.given), map[gitops.ID][]write{}
	for _, plan := range plans {
		edits = append(edits, plan.edits...)
		intended[plan.object.ID()] = append(intended[plan.object.ID()], plan.allWrites()...)
	}
	files, editErr := applyEdits(edits)
	if editErr != nil {
		return outcome{harm: "fails: " + editErr.Error()}, nil //nolint:nilerr // It leaves one service out, and the others go on.
	}
	if result.rendering, err = p.original.With(ctx, files); err != nil {
		return outcome{}, err
	}
	result.files, result.after = files, objectsByID(result.rendering)
	result.harmed, result.harm = p.findHarm(result, intended)
	return result, nil
}

// findHarm returns the first object that has changed in another way than is intended, and how.
func (p *prover) findHarm(result outcome, intended map[gitops.ID][]write) (harmed *gitops.Object, harm string) {
	for _, o := range result.rendering.Objects {
		before := p.before[o.ID()]
		if before == nil {
			return o, "would add the " + o.String()
		}
		if harm := harmToRelease(before.Release, o.Release); harm != "" {
			return o, harm
		}
		if !p.isDeployed(before) || differsOnlyBy(intended[o.ID()], before, o) {
			continue
		}
		if len(intended[o.ID()]) > 0 {
			return o, "would also change the " + before.String() + " in another place"
		}
		return o, "would also change the " + before.String()
	}
	for id, before := range p.before {
		if result.after[id] == nil && p.isDeployed(before) {
			return before, "would keep " + before.Root.String() + " from being rendered"
		}
	}
	return nil, ""
}

// harmToRelease returns why Helm would refuse a release after an edit, or "". Both may be nil.
func harmToRelease(before, after *gitops.Release) string {
	if before == nil || after == nil {
		return ""
	}
	if before.Failure == "" && after.Failure != "" {
		return "would mean that " + after.Failure
	}
	for _, value := range slices.Sorted(slices.Values(after.Violations)) {
		if !slices.Contains(before.Violations, value) {
			return "would be refused by the chart's values.schema.json, at " + cmp.Or(value, "its top")
		}
	}
	return ""
}

// differsOnlyBy reports whether an object has not changed, except for some writes. Those need not have been made.
func differsOnlyBy(writes []write, before, after *gitops.Object) bool {
	if before.Name != after.Name || before.Namespace != after.Namespace {
		return false
	}
	if reflect.DeepEqual(before.Tree, after.Tree) {
		return true
	}
	had, has := leavesOf(before.Tree), leavesOf(after.Tree)
	for _, w := range writes {
		at := w.path.pointer()
		if value, ok := has[at]; ok && isSameValue(value, w.value) {
			delete(had, at)
			delete(has, at)
		}
	}
	return len(writes) > 0 && maps.EqualFunc(had, has, isSameValue)
}

// leavesOf returns the scalars of a tree by their JSON pointers.
func leavesOf(tree any) map[string]string {
	leaves := map[string]string{}
	walk(tree, nil, func(at path, value any) bool {
		if text, ok := gitops.Scalar(value); ok {
			leaves[at.pointer()] = text
		}
		return true
	})
	return leaves
}

// places returns one line that the plan changes in each file.
func (p plan) places() (places []string) {
	first := map[*source]int{}
	for _, e := range p.edits {
		if _, ok := first[e.source]; !ok { // The service's own block comes before those of init containers.
			first[e.source] = e.line()
		}
	}
	for s, line := range first {
		places = append(places, s.at(line))
	}
	slices.Sort(places)
	return places
}
