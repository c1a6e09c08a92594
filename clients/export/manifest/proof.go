package manifest

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"reflect"
	"slices"
	"strconv"

	"github.com/tidemark-project/tidemark/clients/export/gitops"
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
	harms     map[harmKey]harm
}

// prove returns the outcome of the first plan of each candidate that holds, and why the others are left out. All are rendered together,
// because one root may have hundreds of services. Each pass drops all plans that fail in it.
func (p *prover) prove(ctx context.Context, candidates []candidate) (result outcome, proven []plan, failed map[string]*obstacle, err error) {
	failed = map[string]*obstacle{}
	for {
		proven = nil
		for _, c := range candidates {
			proven = append(proven, c.plans[0])
		}
		var blamed map[int]string
		if result, blamed, err = p.judge(ctx, proven); err != nil || len(blamed) == 0 {
			return result, proven, failed, err
		}
		for i, harm := range blamed {
			candidates[i].failedBy(harm)
			if len(candidates[i].plans) == 0 {
				failed[proven[i].entry.GetService()] = candidates[i].why
			}
		}
		candidates = slices.DeleteFunc(candidates, func(c candidate) bool { return len(c.plans) == 0 })
	}
}

// judge renders some plans, and returns the harm of those that fail by their index. It is "" for one that has had no effect.
func (p *prover) judge(ctx context.Context, plans []plan) (result outcome, blamed map[int]string, err error) {
	if blamed = p.findUnwritable(plans); len(blamed) > 0 {
		return outcome{}, blamed, nil
	}
	if result, err = p.try(ctx, plans); err != nil {
		return outcome{}, nil, err
	}
	blamed = map[int]string{}
	for i, plan := range plans {
		// Where there is harm, only a trial is blamed for having no effect: it is probably at the block of another container.
		isWrongTrial := plan.isTrial && result.after[plan.object.ID()] != nil && !plan.hasChanged(result.after)
		if isWrongTrial || (len(result.harms) == 0 && !plan.hasEffect(result.after)) {
			blamed[i] = ""
		}
	}
	if len(blamed) > 0 || len(result.harms) == 0 {
		return result, blamed, nil
	}
	if len(plans) == 0 {
		return outcome{}, nil, errors.New("the repository renders differently each time, so no edit can be checked")
	}
	blamed, err = p.blame(ctx, plans, result.harms)
	return result, blamed, err
}

// findUnwritable returns why some plans cannot be written together with those before them, by their index.
func (p *prover) findUnwritable(plans []plan) map[int]string {
	if _, err := applyEdits(p.editsOf(plans)); err == nil {
		return nil
	}
	failed, inFile := map[int]string{}, map[*source][]plan{}
	for i, next := range plans {
		together := []plan{next}
		for s := range next.firstLines() {
			together = append(together, inFile[s]...)
		}
		edits := slices.DeleteFunc(p.editsOf(together), func(e edit) bool {
			return !slices.ContainsFunc(next.edits, func(own edit) bool { return own.source == e.source })
		})
		if _, err := applyEdits(edits); err != nil {
			failed[i] = "fails: " + err.Error()
			continue
		}
		for s := range next.firstLines() {
			inFile[s] = append(inFile[s], next)
		}
	}
	return failed
}

func (p *prover) editsOf(plans []plan) []edit {
	edits := slices.Clone(p.given)
	for _, plan := range plans {
		edits = append(edits, plan.edits...)
	}
	return edits
}

func (p plan) hasChanged(objects map[gitops.ID]*gitops.Object) bool {
	return !reflect.DeepEqual(p.block.in(objects[p.object.ID()].Tree), p.block.in(p.tree))
}

func (p plan) objects() []*gitops.Object { return append([]*gitops.Object{p.object}, p.copies...) }

func (p plan) hasEffect(objects map[gitops.ID]*gitops.Object) bool {
	return !slices.ContainsFunc(p.objects(), func(o *gitops.Object) bool {
		after := objects[o.ID()]
		return after == nil || slices.ContainsFunc(p.allWrites(), func(w write) bool { return !isSameValue(w.path.text(after.Tree), w.value) })
	})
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
	intended := map[gitops.ID][]write{}
	for _, plan := range plans {
		for _, o := range plan.objects() {
			intended[o.ID()] = append(intended[o.ID()], plan.allWrites()...)
		}
	}
	if result.files, err = applyEdits(p.editsOf(plans)); err != nil {
		return outcome{}, err
	}
	if result.rendering, err = p.original.With(ctx, result.files); err != nil {
		return outcome{}, err
	}
	result.after = objectsByID(result.rendering)
	result.harms = p.findHarms(result, intended)
	return result, nil
}

// findHarms returns all that has changed in another way than is intended.
func (p *prover) findHarms(result outcome, intended map[gitops.ID][]write) map[harmKey]harm {
	harms := map[harmKey]harm{}
	for id, o := range result.after {
		before := p.before[id]
		if before == nil {
			harms[harmKey{object: id}] = harm{o, "would add the " + o.String()}
			continue
		}
		if what := harmToRelease(before.Release, o.Release); what != "" {
			harms[harmKey{object: id}] = harm{o, what}
			continue
		}
		if !p.isDeployed(before) {
			continue
		}
		for _, at := range differences(intended[id], before, o) {
			what := "would also change the " + before.String()
			if len(intended[id]) > 0 {
				what += " in another place"
			}
			harms[harmKey{id, at}] = harm{o, what}
		}
	}
	for id, before := range p.before {
		if result.after[id] == nil && p.isDeployed(before) {
			harms[harmKey{object: id}] = harm{before, "would keep " + before.Root.String() + " from being rendered"}
		}
	}
	return harms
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

// differences returns the pointers of what has changed in an object, except for some writes. Those need not have been made.
func differences(writes []write, before, after *gitops.Object) (pointers []string) {
	if before.Name != after.Name || before.Namespace != after.Namespace {
		return []string{""}
	}
	if reflect.DeepEqual(before.Tree, after.Tree) {
		return nil
	}
	had, has := leavesOf(before.Tree), leavesOf(after.Tree)
	for _, w := range writes {
		at := w.path.pointer()
		if value, ok := has[at]; ok && isSameValue(value, w.value) {
			delete(had, at)
			delete(has, at)
		}
	}
	for at, value := range has {
		if old, ok := had[at]; !ok || !isSameValue(old, value) {
			pointers = append(pointers, at)
		}
		delete(had, at)
	}
	pointers = slices.AppendSeq(pointers, maps.Keys(had))
	if len(pointers)+len(writes) == 0 {
		return []string{""} // A map or a list without any scalar has changed.
	}
	return pointers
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

// firstLines returns one line that the plan changes in each file.
func (p plan) firstLines() map[*source]int {
	first := map[*source]int{}
	for _, e := range p.edits {
		if _, ok := first[e.source]; !ok { // The service's own block comes before those of init containers.
			first[e.source] = e.line()
		}
	}
	return first
}

func (p plan) places() (places []string) {
	for s, line := range p.firstLines() {
		places = append(places, s.at(line))
	}
	slices.Sort(places)
	return places
}
