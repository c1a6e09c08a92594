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

// This file proves edits before they are written. An edit of a base, a patch or Helm values may be overridden by something later, or may
// reach other workloads too. So the repository is rendered with the edits, and each service's edit set has to pass two tests: its object
// gets the intended requests and limits, and nothing else that is deployed changes (a "side effect").
//
// A service is one container of a workload. An edit set is one way to edit the files for it, and its "writes" are the values that its
// rendered object should have afterwards. A service may have several edit sets, such as one that edits a patch and one that edits Helm
// values. prove tries them in order. In each pass, findFailures looks for these failures, and stops at the first kind that it finds:
//
//  1. The edits of two services conflict in a file (findUnwritable).
//  2. An object does not get its writes (hasEffect).
//  3. There are side effects (findSideEffects). attributeSideEffects then finds out which edit sets have caused them.
//
// If all edit sets of a service fail, it gets an obstacle, which tells the user why its size is not written.

// prover renders the repository with edits, and compares all deployed objects with those from before.
type prover struct {
	original   *gitops.Rendering
	given      []edit                       // the edits of places that the owner has marked with a comment, which need no proof
	before     map[gitops.ID]*gitops.Object // the objects of a rendering with only the given edits
	isDeployed func(*gitops.Object) bool
}

// candidate has the edit sets of one service that have not failed yet, the best first.
type candidate struct {
	editSets []editSet
	why      *obstacle // reported if all of them fail; at first, why the requests and limits cannot be edited where they are, or nil
}

// failedBy drops the first edit set, which has failed the proof. description says what else it has changed, and is "" if the edit set
// has had no effect.
func (c *candidate) failedBy(description string) {
	failed := c.editSets[0]
	c.editSets = c.editSets[1:]
	// Keep the earlier reason in c.why if the failed edit set was only a fallback, because that reason helps the user more. A fallback is
	// tried when the requests and limits cannot be edited where they are written. It either adds them elsewhere (moved), or sets a Helm
	// value that the chart has now turned out not to read (isUnusedValue).
	isUnusedValue := failed.object.MadeBy != nil && description == "" && c.why != nil
	if failed.moved != "" || isUnusedValue {
		return
	}
	why := fmt.Sprintf("an edit of %s %s", failed.places()[0], cmp.Or(description, "would have no effect, as something later overrides it"))
	c.why = withOwnPatch(why, failed.update, failed.object, nil).under("an edit would change too much or too little")
	if failed.object.MadeBy != nil { // A Helm chart has rendered the object, so the remedy is in the chart, and not a patch.
		c.why.remedy, c.why.snippet = "have the chart use that value for this container's size alone; or, to accept the edit, "+markIt, ""
	}
}

// outcome is what some edits have done.
type outcome struct {
	rendering   *gitops.Rendering
	files       map[string][]byte
	after       map[gitops.ID]*gitops.Object
	sideEffects map[sideEffectKey]sideEffect
}

// prove finds the first edit set of each candidate that passes the proof. It returns the outcome of all those together, and an obstacle for
// each service that has none.
//
// The edit sets of all candidates are rendered together, because one kustomization may have hundreds of services. Each pass drops all edit
// sets that fail in it, and the next pass tries the next ones of those services.
func (p *prover) prove(ctx context.Context, candidates []candidate) (result outcome, proven []editSet, failed map[string]*obstacle, err error) {
	failed = map[string]*obstacle{}
	for {
		proven = nil
		for _, c := range candidates {
			proven = append(proven, c.editSets[0])
		}
		var failures map[int]string
		if result, failures, err = p.findFailures(ctx, proven); err != nil || len(failures) == 0 {
			return result, proven, failed, err
		}
		for i, description := range failures {
			candidates[i].failedBy(description)
			if len(candidates[i].editSets) == 0 {
				failed[proven[i].entry.GetService()] = candidates[i].why
			}
		}
		candidates = slices.DeleteFunc(candidates, func(c candidate) bool { return len(c.editSets) == 0 })
	}
}

// findFailures renders the repository with some edit sets, and returns those that fail, by their index. The text describes the side effect,
// and is "" for an edit set that has had no effect.
func (p *prover) findFailures(ctx context.Context, sets []editSet) (result outcome, failures map[int]string, err error) {
	if failures = p.findUnwritable(sets); len(failures) > 0 {
		return outcome{}, failures, nil
	}
	if result, err = p.try(ctx, sets); err != nil {
		return outcome{}, nil, err
	}
	failures = map[int]string{}
	for i, set := range sets {
		// An edit set without its effect fails only if the rendering has no side effects. Otherwise another edit set may be at fault, and a
		// later pass decides.
		//
		// A trial is the exception. It fills a block of Helm values that was only guessed to be this container's. If the container's
		// requests and limits do not change at all, the guess was probably wrong, so it fails at once.
		isWrongTrial := set.isTrial && result.after[set.object.ID()] != nil && !set.hasChanged(result.after)
		if isWrongTrial || (len(result.sideEffects) == 0 && !set.hasEffect(result.after)) {
			failures[i] = ""
		}
	}
	if len(failures) > 0 || len(result.sideEffects) == 0 {
		return result, failures, nil
	}
	if len(sets) == 0 { // There are side effects without any edit set.
		return outcome{}, nil, errors.New("the repository renders differently each time, so no edit can be checked")
	}
	failures, err = p.attributeSideEffects(ctx, sets, result.sideEffects)
	return result, failures, err
}

// findUnwritable finds the edit sets whose edits conflict with others in the same file, as when two change the same value. It returns the
// reason for each, by its index. If there is a conflict, it adds the edit sets one by one, and the later one of a conflicting pair fails.
func (p *prover) findUnwritable(sets []editSet) map[int]string {
	if _, err := applyEdits(p.editsOf(sets)); err == nil {
		return nil
	}
	failed, inFile := map[int]string{}, map[*source][]editSet{} // inFile has the accepted edit sets of each file.
	for i, next := range sets {
		together := []editSet{next}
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

func (p *prover) editsOf(sets []editSet) []edit {
	edits := slices.Clone(p.given)
	for _, set := range sets {
		edits = append(edits, set.edits...)
	}
	return edits
}

// hasChanged reports whether the map with the service's requests and limits differs at all in the objects of a new rendering.
func (set editSet) hasChanged(objects map[gitops.ID]*gitops.Object) bool {
	return !reflect.DeepEqual(set.block.in(objects[set.object.ID()].Tree), set.block.in(set.tree))
}

// objects returns the object of the edit set, and its copies in further clusters or listings, which have to change with it.
func (set editSet) objects() []*gitops.Object {
	return append([]*gitops.Object{set.object}, set.copies...)
}

// hasEffect reports whether all objects of the edit set have all intended values in a new rendering.
func (set editSet) hasEffect(objects map[gitops.ID]*gitops.Object) bool {
	return !slices.ContainsFunc(set.objects(), func(o *gitops.Object) bool {
		after := objects[o.ID()]
		return after == nil || slices.ContainsFunc(set.allWrites(), func(w write) bool { return !isSameValue(w.path.text(after.Tree), w.value) })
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

// try renders the repository with some edit sets.
func (p *prover) try(ctx context.Context, sets []editSet) (result outcome, err error) {
	intended := map[gitops.ID][]write{}
	for _, set := range sets {
		for _, o := range set.objects() {
			intended[o.ID()] = append(intended[o.ID()], set.allWrites()...)
		}
	}
	if result.files, err = applyEdits(p.editsOf(sets)); err != nil {
		return outcome{}, err
	}
	if result.rendering, err = p.original.With(ctx, result.files); err != nil {
		return outcome{}, err
	}
	result.after = objectsByID(result.rendering)
	result.sideEffects = p.findSideEffects(result, intended)
	return result, nil
}

// findSideEffects returns every change of the rendering other than the intended writes.
func (p *prover) findSideEffects(result outcome, intended map[gitops.ID][]write) map[sideEffectKey]sideEffect {
	sideEffects := map[sideEffectKey]sideEffect{}
	for id, o := range result.after {
		before := p.before[id]
		if before == nil {
			sideEffects[sideEffectKey{object: id}] = sideEffect{o, "would add the " + o.String()}
			continue
		}
		if what := whyHelmRefuses(before.Release, o.Release); what != "" {
			sideEffects[sideEffectKey{object: id}] = sideEffect{o, what}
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
			sideEffects[sideEffectKey{id, at}] = sideEffect{o, what}
		}
	}
	for id, before := range p.before {
		if result.after[id] == nil && p.isDeployed(before) {
			sideEffects[sideEffectKey{object: id}] = sideEffect{before, "would keep " + before.Root.String() + " from being rendered"}
		}
	}
	return sideEffects
}

// whyHelmRefuses returns why Helm would refuse a release after an edit, or "". Both releases may be nil.
func whyHelmRefuses(before, after *gitops.Release) string {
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

// differences returns the JSON pointers of the values that have changed in an object, except for the intended writes. The pointer "" stands
// for the whole object. It does not check that the writes have been made.
func differences(writes []write, before, after *gitops.Object) (pointers []string) {
	if before.Name != after.Name || before.Namespace != after.Namespace {
		return []string{""}
	}
	if reflect.DeepEqual(before.Tree, after.Tree) {
		return nil
	}
	oldLeaves, newLeaves := leavesOf(before.Tree), leavesOf(after.Tree)
	for _, w := range writes {
		at := w.path.pointer()
		if value, ok := newLeaves[at]; ok && isSameValue(value, w.value) {
			delete(oldLeaves, at)
			delete(newLeaves, at)
		}
	}
	for at, value := range newLeaves {
		if old, ok := oldLeaves[at]; !ok || !isSameValue(old, value) {
			pointers = append(pointers, at)
		}
		delete(oldLeaves, at)
	}
	pointers = slices.AppendSeq(pointers, maps.Keys(oldLeaves))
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

// firstLines returns one line that the edit set changes in each file.
func (set editSet) firstLines() map[*source]int {
	first := map[*source]int{}
	for _, e := range set.edits {
		if _, ok := first[e.source]; !ok { // The edits for the service's own container come before those for init containers.
			first[e.source] = e.line()
		}
	}
	return first
}

// places returns the first edited line of each file, as file:line.
func (set editSet) places() (places []string) {
	for s, line := range set.firstLines() {
		places = append(places, s.at(line))
	}
	slices.Sort(places)
	return places
}
