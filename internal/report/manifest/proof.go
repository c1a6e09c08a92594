package manifest

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"reflect"
	"slices"
	"sort"
	"strconv"

	"github.com/tidemark-project/tidemark/internal/input/gitops"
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

// outcome is what some edits have done.
type outcome struct {
	rendering *gitops.Rendering
	files     map[string][]byte
	harm      string                       // what has changed without a plan for it
	after     map[gitops.ID]*gitops.Object // nil if there is harm
}

// prove returns the outcome of the first plan of each candidate that holds, and why the others are left out. All are rendered together,
// because one root may have hundreds of services.
func (p *prover) prove(ctx context.Context, candidates []candidate) (result outcome, proven []plan, failed map[string]*obstacle, err error) {
	failed = map[string]*obstacle{}
	fail := func(i int, why string) {
		c := &candidates[i]
		if last := c.plans[0]; len(c.plans) == 1 {
			failed[last.entry.GetService()] = c.why
			if c.why == nil || last.moved == "" {
				failed[last.entry.GetService()] = withOwnPatch(fmt.Sprintf("an edit of %s %s", last.places()[0], why), last.update, last.object, nil)
			}
		}
		c.plans = c.plans[1:]
	}
	for {
		candidates = slices.DeleteFunc(candidates, func(c candidate) bool { return len(c.plans) == 0 })
		proven = nil
		for _, c := range candidates {
			proven = append(proven, c.plans[0])
		}
		if result, err = p.try(ctx, proven); err != nil {
			return outcome{}, nil, nil, err
		}
		if result.harm != "" {
			culprit, harm, err := p.findCulprit(ctx, proven)
			if err != nil {
				return outcome{}, nil, nil, err
			}
			fail(culprit, harm)
			continue
		}
		isProven := true
		for i, plan := range proven {
			if !plan.hasEffect(result.after) {
				isProven = false
				fail(i, "would have no effect, as something later overrides it")
			}
		}
		if isProven {
			return result, proven, failed, nil
		}
	}
}

// findCulprit returns the first of some plans that does harm together with those before it.
func (p *prover) findCulprit(ctx context.Context, plans []plan) (culprit int, harm string, err error) {
	culprit = sort.Search(len(plans), func(i int) bool {
		result, tryErr := p.try(ctx, plans[:i+1])
		if tryErr != nil {
			err = tryErr
		}
		if result.harm != "" {
			harm = result.harm
		}
		return err != nil || result.harm != ""
	})
	if err == nil && culprit == len(plans) {
		err = errors.New("the repository renders differently each time, so no edit can be checked")
	}
	return culprit, harm, err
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
	for _, o := range result.rendering.Objects {
		before := p.before[o.ID()]
		if before == nil {
			return outcome{harm: "would add the " + o.String()}, nil
		}
		if p.isDeployed(before) && !differsOnlyBy(intended[o.ID()], before, o) {
			return outcome{harm: "would also change the " + before.String()}, nil
		}
	}
	for id, before := range p.before {
		if result.after[id] == nil && p.isDeployed(before) {
			return outcome{harm: "would keep " + before.Root.String() + " from being rendered"}, nil
		}
	}
	return result, nil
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
		if text, ok := value.(string); ok {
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
