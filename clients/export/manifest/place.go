package manifest

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"slices"
	"strings"
	"sync"

	"github.com/tidemark-project/tidemark/clients/export/gitops"
	"github.com/tidemark-project/tidemark/internal/kube"
	"github.com/tidemark-project/tidemark/internal/kube/engines"
	"github.com/tidemark-project/tidemark/internal/kube/operator"
	"github.com/tidemark-project/tidemark/internal/model"
	"github.com/tidemark-project/tidemark/recommender/labelname"
	"github.com/tidemark-project/tidemark/recommender/size"
)

// This file runs the steps that find the edits for `tidemark export --write`; doc.go lists them. A "round" runs all steps on one rendering
// of the repository, which is the set of objects that it deploys. A "block" is a YAML map with requests and limits, and a "marker" is a
// comment by which the owner says which block belongs to a service.

// Placer puts sizes into the files of a repository.
type Placer struct {
	Operators []*operator.Kind // besides the built-in ones
	Engines   engines.Set      // nil for the built-in ones
	// Environment is the name that the repository has for the cluster of the selected services, or "".
	Environment string
	// AllAmounts also writes the amounts that stay as they are in the cluster, where a file has others.
	AllAmounts bool
	// PastSizes returns the sizes that a service has had. It may be nil. It is called only if the present size is not enough to tell a block.
	PastSizes func(ctx context.Context, service string) []kube.Resources
}

// Placement is what Place has found. Each chosen service is changed, left out, kept or unchanged.
type Placement struct {
	Changed []Change  // the largest changes first, as in the next two
	LeftOut []LeftOut // should change, but cannot
	Kept    []LeftOut // are left out too, but no change is due: a setting keeps their memory, or they cannot be judged
	// Withheld counts the services of which the policy or doubtful data forbid a change.
	Withheld int
	// Unchanged counts the services that should change in the cluster, and whose files have the size already.
	Unchanged int
	// IsForeign says that the repository shows no sign of any selected service, although some should be written.
	IsForeign bool
	// Untracked has the YAML files that were not read, because Git does not track them. Their names are not for a pull request.
	Untracked []string

	Files []gitops.Change // sorted
	Notes []string        // sentences about the repository, and about what stays
}

// Change is what has changed for one service.
type Change struct {
	Entry
	places     []string
	value      string // the path of its block in the values of a chart that is not rendered, or ""
	isUnproven bool
	keepsPods  bool // its workload replaces no pod by itself
	before     size.Size
	amounts    [3][]string
	cautions   []string
}

// LeftOut is a service whose change is not made.
type LeftOut struct {
	Entry
	*obstacle
}

// Services are those that an export is about. Each list is a part of the one before.
type Services struct {
	Fleet    []Entry // all that are known, since any of them may be deployed from the same block as another
	Selected []Entry // by the user
	Chosen   []Entry // to be written
}

// Place finds the edits for the chosen services, and changes no file.
func (p *Placer) Place(ctx context.Context, repository *gitops.Repository, services Services) (*Placement, error) {
	repository.ReleaseNames = releaseNames(services.Fleet)
	original, err := repository.Render(ctx)
	if err != nil {
		return nil, err
	}
	selected := map[location]bool{}
	for _, e := range services.Selected {
		if e.GetWorkload() != nil {
			selected[locationOf(e)] = true
		}
	}
	if err := checkEnvironment(p.Environment, original, selected); err != nil {
		return nil, err
	}
	result := &Placement{Notes: describeProblems(original.Problems), Untracked: repository.UntrackedFiles()}
	// Two services may share a block of a base. Once one of them has got amounts of its own, the base serves only the other, and may be
	// edited for it. So the services that were left out get another round. Otherwise, a second export would find more to change.
	rendering, changed, past := original, map[string][]byte{}, map[string][]kube.Resources{}
	for pending := sorted(services.Chosen); len(pending) > 0; {
		r := &round{Placement: result, matcher: newMatcher(ctx, p, repository, rendering, past), files: &sources{rendering, map[string]*source{}}}
		r.selected = selected
		if err := rendering.MarkReached(); err != nil {
			return nil, err
		}
		outcome, err := r.run(ctx, services.Fleet, pending)
		if err != nil {
			return nil, err
		}
		if rendering == original {
			r.noteUnknownMarkers(services.Fleet)
			result.IsForeign = !slices.ContainsFunc(services.Selected, r.isInRepository)
		}
		maps.Copy(changed, outcome.files)
		again := map[string]bool{}
		for _, left := range r.leftOut {
			if len(outcome.files) > 0 && !left.isFinal {
				again[left.GetService()] = true
			} else {
				result.LeftOut = append(result.LeftOut, left)
			}
		}
		rendering, pending = outcome.rendering, slices.DeleteFunc(pending, func(e Entry) bool { return !again[e.GetService()] })
	}
	for _, name := range slices.Sorted(maps.Keys(changed)) {
		before, err := original.Read(name)
		if err != nil {
			return nil, fmt.Errorf("%s: %w", name, err)
		}
		result.Files = append(result.Files, gitops.Change{Path: name, Before: before, After: changed[name]})
	}
	result.finish(repository, original)
	return result, nil
}

// round places some services in one rendering.
type round struct {
	*Placement
	*matcher
	files   *sources
	markers markers
	leftOut []LeftOut
}

func (r *round) run(ctx context.Context, fleet, chosen []Entry) (outcome, error) {
	r.markers = findMarkers(r.repository, r.files)
	marked := slices.DeleteFunc(slices.Clone(chosen), func(e Entry) bool { return !r.markers.has(e.GetService()) })
	others := slices.DeleteFunc(slices.Clone(chosen), func(e Entry) bool { return r.markers.has(e.GetService()) })
	matching := r.matchAll(fleet, others)
	finder, err := r.newEditFinder(ctx, matching, fleet, chosen)
	if err != nil {
		return outcome{}, err
	}
	prover := &prover{original: r.files.rendering, isDeployed: matching.isDeployed}
	for _, e := range marked {
		prover.given = append(prover.given, r.placeMarked(finder, e)...)
	}
	files, err := applyEdits(prover.given)
	if err != nil {
		return outcome{}, err
	}
	before, err := r.files.rendering.With(ctx, files)
	if err != nil {
		return outcome{}, err
	}
	prover.before = objectsByID(before)

	var candidates []candidate
	for _, e := range others {
		if c := r.findEditSets(finder, matching, e); len(c.editSets) > 0 {
			candidates = append(candidates, c)
		}
	}
	result, proven, failed, err := prover.prove(ctx, candidates)
	if err != nil {
		return outcome{}, err
	}
	for _, set := range proven {
		r.addChange(set)
	}
	for _, e := range others {
		if why := failed[e.GetService()]; why != nil {
			r.leftOut = append(r.leftOut, LeftOut{e, why})
		}
	}
	for i, left := range r.leftOut {
		if c, ok := matching.matches[left.GetService()]; ok && !left.isFinal {
			left.isFinal = !finder.mayBeFreed(c, result.after)
		}
		for _, c := range matching.candidates[left.GetService()] {
			if c.block != nil {
				r.leftOut[i].Entry = r.withSetting(r.leftOut[i].Entry, r.evidenceIn(c.object, c.block))
			}
		}
	}
	return result, nil
}

// mayBeFreed reports whether another round may succeed for a match that was left out. That is so if the match shared an amount with other
// places, and this round has given all of those another value.
func (f *editFinder) mayBeFreed(c match, after map[gitops.ID]*gitops.Object) bool {
	hasChanged := func(dest destination) bool {
		now := after[dest.object.ID()]
		return now != nil && dest.path.text(now.Tree) != dest.path.text(dest.object.Tree)
	}
	return slices.ContainsFunc(f.sitesOf(c.object, c.block), func(s *site) bool {
		if s == nil {
			return false
		}
		others := slices.DeleteFunc(slices.Clone(s.destinations), func(dest destination) bool {
			return !f.isDeployed(dest.object) || (dest.object == c.object && dest.path.hasPrefix(c.block))
		})
		return len(others) > 0 && !slices.ContainsFunc(others, func(dest destination) bool { return !hasChanged(dest) })
	})
}

// newEditFinder traces the files of the matches and of the markers (see trace.go), and returns an editFinder that uses that trace.
func (r *round) newEditFinder(ctx context.Context, matching matching, fleet, chosen []Entry) (*editFinder, error) {
	names, roots := map[string]bool{}, map[*gitops.Root]bool{}
	options := traceOptions{isValues: map[string]bool{}}
	options.withReplicas = slices.ContainsFunc(chosen, func(e Entry) bool { return e.GetSizesReplicas() || e.changesReplicas() })
	isCopy := map[*gitops.Object]bool{}
	for _, c := range matching.matches {
		for _, o := range c.copies {
			for _, copied := range append(o.Releases(), o) {
				isCopy[copied] = true
			}
		}
		for _, release := range c.object.Releases() {
			for _, name := range release.Release.ValuesFiles {
				options.isValues[name] = true
			}
		}
		if roots[c.object.Root] && c.object.Release == nil { // A release may have values from other roots.
			continue
		}
		roots[c.object.Root] = true
		for _, name := range c.object.Files() {
			names[name] = true
		}
	}
	for _, m := range r.markers.all {
		names[m.source.path] = true
	}
	traced, err := newTrace(ctx, r.files, slices.Sorted(maps.Keys(names)), options)
	undeployed := sync.OnceValue(func() []Entry {
		return slices.DeleteFunc(slices.Clone(fleet), func(e Entry) bool {
			return slices.ContainsFunc(r.candidates(e), func(c match) bool { return !isAssumed(c.object) })
		})
	})
	isDeployed := func(o *gitops.Object) bool { return matching.isDeployed(o) && !isCopy[o] }
	return &editFinder{
		trace: traced, repository: r.repository, problems: r.files.rendering.Problems, marked: r.markers.maps(),
		isDeployed: isDeployed, isCopy: isCopy, claimed: matching.claimed, charts: newChartUsers(r.rendering, undeployed),
	}, err
}

// findEditSets returns the possible edit sets of a service without a marker. If there are none, it records the service as left out or as
// unchanged.
func (r *round) findEditSets(finder *editFinder, matching matching, e Entry) candidate {
	c, ok := matching.matches[e.GetService()]
	if !ok {
		r.leaveOut(e, matching.obstacles[e.GetService()])
		return candidate{}
	}
	sites := finder.sitesOf(c.object, c.block)
	for _, o := range c.copies {
		if !slices.Equal(sites, finder.sitesOf(o, c.block)) {
			r.leaveOut(e, r.ambiguous([]match{c, {object: o}}))
			return candidate{}
		}
	}
	in := r.evidenceIn(c.object, c.block)
	sized := r.withSetting(e, in)
	u, sets, why := finder.editSetsFor(sized, c, r.optionsFor(sized, in))
	if len(sets) > 0 {
		var doubt *obstacle
		sets, doubt = r.withoutDoubtful(e, c, sets)
		why = cmp.Or(doubt, why)
	} else if why == nil && sized.Change() > 0 { // The files have the size, but that is no success if the cluster will not get it.
		var files []string
		for _, s := range slices.DeleteFunc(sites, func(s *site) bool { return s == nil }) {
			files = append(files, s.source.path)
		}
		why = r.deploymentDoubt(u, []*gitops.Object{c.object}, files)
		if why != nil {
			why.edit = "the files have its size already"
		}
	}
	switch {
	case len(sets) > 0:
	case why != nil && u != nil: // Under AllAmounts, the file may be behind a service that should not change.
		r.leftOut = append(r.leftOut, LeftOut{e, why})
	case why != nil:
		r.leaveOut(e, why)
	default:
		r.addUnchanged(e, u)
	}
	return candidate{sets, why}
}

// placeMarked returns the edits of a service with a marker. They are made even if the rendering does not confirm them, but the reviewer
// then gets a caution.
func (r *round) placeMarked(finder *editFinder, e Entry) []edit {
	marked, why := r.markers.of(e.GetService())
	if why != nil {
		r.leaveOut(e, why)
		return nil
	}
	m := marked[0]
	destinations, hasSites := finder.destinationsOf(marked)
	in := evidence{tree: gitops.TreeOf(m.document), block: m.block}
	sized := r.withSetting(e, in)
	var (
		names   []string
		objects []*gitops.Object
	)
	for _, dest := range destinations {
		sized = r.withSetting(sized, r.evidenceIn(dest.object, dest.path))
		names, objects = append(names, "the "+dest.object.String()), append(objects, dest.object)
	}
	var set editSet
	if m.mapping != nil {
		set, why = editSetForAmounts(marked, sized, r.optionsFor(sized, in))
	} else {
		set, why = m.editSetFor(sized, r.optionsFor(sized, in))
	}
	if why != nil {
		r.leaveOut(e, why)
		return nil
	}
	if len(set.edits) == 0 {
		r.addUnchanged(e, set.update)
		return nil
	}
	isRead := slices.ContainsFunc(r.files.rendering.Objects, func(o *gitops.Object) bool { return o.Root.Reads(m.source.path) })
	if len(destinations) > 1 {
		set.cautions = append(set.cautions, "the marked block serves "+listSome(names))
	} else if len(destinations) == 0 && hasSites && isRead {
		set.cautions = append(set.cautions, "nothing that was rendered gets the amounts of the marked block: see that no patch or later file overrides it")
	}
	doubt := r.deploymentDoubt(set.update, objects, []string{m.source.path})
	if doubt != nil {
		set.cautions = append(set.cautions, doubt.why)
	}
	isShown := len(destinations) == 1 && destinations[0].object.Release == nil
	set.isUnproven = doubt != nil || !isShown || !r.isConfirmed(e, match{object: destinations[0].object, block: destinations[0].path})
	r.addChange(set)
	return set.edits
}

func (r *round) optionsFor(e Entry, in evidence) updateOptions {
	return updateOptions{allAmounts: r.AllAmounts, needsMemory: func(block path) bool {
		in.block = block
		kept := r.withSetting(e, in)
		return !kept.isSettingUnknown && (kept.Requests != e.Requests || kept.Limits != e.Limits)
	}}
}

func (r *round) isInRepository(e Entry) bool {
	return r.markers.has(e.GetService()) || len(r.candidates(e)) > 0
}

// leaveOut records that the size of a service cannot be written.
func (r *round) leaveOut(e Entry, why *obstacle) {
	if e.Change() > 0 || e.GetLastChange() != nil { // Under --all, it would lose the size that an agent has given it.
		r.leftOut = append(r.leftOut, LeftOut{e, why})
	} else if e.mayDifferFromManifest() { // The last resize may be older than the history.
		r.Kept = append(r.Kept, LeftOut{e, why})
	}
}

// Skip adds services that the export could not judge to those that are left out.
func (p *Placement) Skip(entries []Entry, why, remedy string) {
	for _, e := range entries {
		p.Kept = append(p.Kept, LeftOut{e.Unchanged(), &obstacle{cause: "there is no recommendation to export", why: why, remedy: remedy}})
	}
}

func (r *round) addChange(set editSet) {
	change := Change{Entry: set.entry, places: set.places(), before: set.before, amounts: set.amounts, cautions: slices.Concat(set.entry.cautions(), set.cautions)}
	change.isUnproven, change.keepsPods = set.isUnproven, keepsPods(set.tree, set.block)
	if set.object != nil && set.object.Release != nil {
		change.value, change.isUnproven = set.block.String(), true
	}
	if set.moved != "" {
		change.cautions = append(change.cautions, "some amounts are added here and override others, because "+set.moved)
	}
	r.Changed = append(r.Changed, change)
	r.addNotes(set.update)
}

// addUnchanged notes a service whose block needs no edit.
func (r *round) addUnchanged(e Entry, u *update) {
	switch {
	case u.entry.keepsMemory && e.changes(size.Memory):
		remedy := "lower that setting first, if it is larger than the service needs"
		if u.entry.isSettingUnknown {
			remedy = fmt.Sprintf("state the setting with the annotation %s on the workload: none, an amount such as 2Gi, or a share such as 50%%", labelname.MemorySetting)
		}
		e.Requests.CPUMillis, e.Limits.CPUMillis = e.Unchanged().Requests.CPUMillis, e.Unchanged().Limits.CPUMillis // The files have its CPU.
		r.Kept = append(r.Kept, LeftOut{e, &obstacle{cause: "a setting keeps the memory", why: u.entry.setting, remedy: remedy}})
	case len(u.cautions) > 0 && e.changesReplicas():
		r.leftOut = append(r.leftOut, LeftOut{e, &obstacle{why: u.cautions[0], remedy: "change the replicas by hand"}})
	case e.Change() > 0:
		r.Unchanged++
	}
	r.addNotes(u)
}

func (r *round) addNotes(u *update) {
	for _, note := range u.notes {
		r.Notes = append(r.Notes, u.entry.GetService()+" "+note)
	}
}

// noteUnknownMarkers names the markers that are at no block, and those that are probably misspelled.
func (r *round) noteUnknownMarkers(fleet []Entry) {
	services, tenants := map[string]bool{}, map[string]bool{}
	for _, e := range fleet {
		services[e.GetService()], tenants[model.Tenant(e.GetService())] = true, true
	}
	for _, m := range r.markers.all {
		if m.document == nil {
			r.Notes = append(r.Notes, fmt.Sprintf("%s: the marker of %s is at no block: %s", m, m.service, markerBelongs))
		} else if !services[m.service] && tenants[model.Tenant(m.service)] {
			r.Notes = append(r.Notes, fmt.Sprintf("%s is marked for %s, which is not among the known services", m, m.service))
		}
	}
}

// finish sorts the services, and says of those that were not found whether a file that cannot be read has their name.
func (p *Placement) finish(repository *gitops.Repository, rendering *gitops.Rendering) {
	slices.SortFunc(p.Changed, func(a, b Change) int {
		return cmp.Or(cmp.Compare(weightOf(b.requests), weightOf(a.requests)), strings.Compare(a.GetService(), b.GetService()))
	})
	for _, list := range [][]LeftOut{p.LeftOut, p.Kept} {
		slices.SortFunc(list, func(a, b LeftOut) int {
			return cmp.Or(cmp.Compare(weightOf(b.requests), weightOf(a.requests)), strings.Compare(a.GetService(), b.GetService()))
		})
	}
	missing := map[string][]*obstacle{}
	for _, left := range p.LeftOut {
		if left.isMissing && len(p.Untracked) > 0 {
			left.why += "; some YAML files were not read, because Git does not track them"
		}
		if left.isMissing {
			missing[left.GetWorkload().GetName()] = append(missing[left.GetWorkload().GetName()], left.obstacle)
		}
	}
	if len(missing) > 0 {
		nameUnreadable(repository, &sources{rendering, map[string]*source{}}, missing)
	}
}

// nameUnreadable looks for files that contain the name of a missing workload, but cannot be read as YAML. It adds such a file to the
// obstacles of that workload. missing has the obstacles by the workload's name.
func nameUnreadable(repository *gitops.Repository, files *sources, missing map[string][]*obstacle) {
	for _, name := range slices.DeleteFunc(repository.WritableFiles(), repository.IsPartOfChart) {
		content, _ := files.rendering.Read(name) // The rendering names a file that is too large.
		for line := range strings.Lines(string(content)) {
			value, ok := strings.CutPrefix(strings.TrimSpace(line), "name:")
			workload := strings.Trim(value, ` "'`)
			if !ok || workload == "" || missing[workload] == nil {
				continue
			}
			_, err := files.parse(name)
			delete(files.parsed, name)
			if err == nil {
				break
			}
			for _, o := range missing[workload] {
				o.why += fmt.Sprintf("; %s has its name, but is a template or cannot be read as YAML: %v", name, err)
			}
			delete(missing, workload)
		}
	}
}
