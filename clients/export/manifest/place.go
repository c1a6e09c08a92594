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

// This file finds the edits for `tidemark export --write`, which writes new sizes into the manifests of a Git repository. An Entry is the
// new size of a service, which is one container of a workload. Its "amounts" are its requests and limits, and its "block" is the YAML map
// that has them.
//
// Place renders the repository, which gives the objects that it deploys. A "round" (round.run) then takes these steps:
//
//  1. Find the markers, which are comments by which the owner says which block belongs to a service (findMarkers).
//  2. For each service without a marker, find its "match": its rendered object and its block (matchAll).
//  3. Find out in which line of which file each rendered amount is written (newEditFinder).
//  4. Edit the marked blocks (placeMarked).
//  5. For each match, list the "edit sets": the alternative ways to edit the files so that the block gets the size (findEditSets).
//  6. Render again with those edits. For each service, keep the first edit set that has its effect and changes nothing else (prove).
//
// Steps 4 and 5 first call withSetting. It keeps the memory that a "setting" needs, which is an option such as -Xmx of a JVM. A service
// whose size cannot be written is left out with an obstacle, which tells the user why. If the edits of a round may have removed that
// obstacle, the service gets another round.

// Placer puts sizes into the files of a repository.
type Placer struct {
	Operators []*operator.Kind // descriptions of operators' custom resources, besides the built-in ones
	Engines   engines.Set      // descriptions of the programs that have settings; nil for the built-in ones
	// Environment is the name that the repository has for the cluster of the selected services, or "".
	Environment string
	// AllAmounts also writes an amount that needs no change in the cluster, if the file has a different one. That happens after Tidemark's
	// agent has resized the pods in place.
	AllAmounts bool
	// PastSizes returns the sizes that a service has had. It may be nil. It is called only if the present size is not enough to find the
	// service's block.
	PastSizes func(ctx context.Context, service string) []kube.Resources
}

// Placement is what Place has found. A service may end up in one of these fields:
//
//   - Changed, if its files are edited.
//   - LeftOut, if its files need an edit that cannot be made.
//   - Kept, if it gets no edit and that is no failure, but the user should know why. The report lists it together with LeftOut.
//   - Unchanged, if its files have the new size already.
type Placement struct {
	Changed []Change  // sorted with the largest changes first, as LeftOut and Kept are
	LeftOut []LeftOut // should change, but cannot
	Kept    []LeftOut // are left out too, but no change is due: a setting keeps their memory, or they cannot be judged
	// Withheld counts the services of which the policy or doubtful data forbid a change.
	Withheld int
	// Unchanged counts the services that should change in the cluster, and whose files have the size already.
	Unchanged int
	// IsForeign says that the repository shows no sign of any selected service, although some should be written.
	IsForeign bool
	// Untracked has the YAML files that were not read, because Git does not track them. Their names must not appear in a pull request.
	Untracked []string

	Files []gitops.Change // sorted
	Notes []string        // sentences about the repository, and about what stays
}

// Change is what has changed for one service.
type Change struct {
	Entry
	places     []string    // the edited lines, as file:line
	value      string      // the path of its block in the values of a chart that is not rendered, or ""
	isUnproven bool        // no rendering confirms that this container gets the edit
	keepsPods  bool        // its workload replaces no pod by itself
	before     size.Size   // the requests that the files had
	amounts    [3][]string // by resource, what is written, such as "request from 2 to 500m"
	cautions   []string    // for the reviewer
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

// run finds the edits for the chosen services, and returns the files and the rendering with those edits.
//
// Services with a marker come first, because their edits need no proof. For the others, it collects the possible edit sets, and the prover
// keeps the first one of each that changes that service and nothing else.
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
	// Decide which of the services that are left out get another round. Also apply their settings, so that the text does not suggest a size
	// with too little memory.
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

// mayBeFreed reports whether another round may succeed for a match that was left out because it shares a line of a file. For example,
// staging and production share "cpu: 2" in a base. If this round has given production a value of its own, the line now serves only staging,
// and may be edited for it.
//
// A site is such a line, and its destinations are the places in rendered objects that get its amount. The result is true if a site of the
// match has other deployed destinations, and this round has changed them all. after has the objects as they are rendered with this round's
// edits.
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

// newEditFinder returns an editFinder for the files of the matches and of the markers. It traces those files first, which finds out for
// each amount in them at which rendered objects it arrives.
func (r *round) newEditFinder(ctx context.Context, matching matching, fleet, chosen []Entry) (*editFinder, error) {
	names, roots := map[string]bool{}, map[*gitops.Root]bool{} // the files to trace, and the roots (deployed directories) seen so far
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
		// The objects of one root have the same files, except for a Helm release, which may have values from other roots.
		if roots[c.object.Root] && c.object.Release == nil {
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
	// undeployed returns the services for which the repository installs nothing. At most it has a chart that they may be from.
	undeployed := sync.OnceValue(func() []Entry {
		return slices.DeleteFunc(slices.Clone(fleet), func(e Entry) bool {
			return slices.ContainsFunc(r.candidates(e), func(c match) bool { return !isAssumed(c.object) })
		})
	})
	// A copy is a matched object in a further cluster or listing. It is meant to change with the match, so that is no unintended change.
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
	// One edit can serve the match and its copies only if they all get their amounts from the same lines.
	sites := finder.sitesOf(c.object, c.block)
	for _, o := range c.copies {
		if !slices.Equal(sites, finder.sitesOf(o, c.block)) {
			r.leaveOut(e, r.ambiguous([]match{c, {object: o}}))
			return candidate{}
		}
	}
	settings := r.evidenceIn(c.object, c.block)
	sized := r.withSetting(e, settings)
	u, sets, why := finder.editSetsFor(sized, c, r.optionsFor(sized, settings))
	// Drop the edit sets that the deployer may not apply, or whose rendering disagrees with the cluster.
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
	// An edit is needed (u is set) but impossible. This case bypasses leaveOut, which goes by whether the size in the cluster should
	// change. With AllAmounts, a file may need an edit even if that size stays.
	case why != nil && u != nil:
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
	// destinations are the rendered blocks that get the marked amounts. hasSites is false if the marked place has no amount yet.
	destinations, hasSites := finder.destinationsOf(marked)
	settings := evidence{tree: gitops.TreeOf(m.document), block: m.block}
	sized := r.withSetting(e, settings)
	var (
		names   []string
		objects []*gitops.Object
	)
	for _, dest := range destinations {
		sized = r.withSetting(sized, r.evidenceIn(dest.object, dest.path))
		names, objects = append(names, "the "+dest.object.String()), append(objects, dest.object)
	}
	var set editSet
	if m.mapping != nil { // The markers are on single amounts, and not on a block.
		set, why = editSetForAmounts(marked, sized, r.optionsFor(sized, settings))
	} else {
		set, why = m.editSetFor(sized, r.optionsFor(sized, settings))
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
	// The rendering confirms the edit only if exactly one rendered object gets the block, and that has the amounts of the cluster.
	isShown := len(destinations) == 1 && destinations[0].object.Release == nil
	set.isUnproven = doubt != nil || !isShown || !r.isConfirmed(e, match{object: destinations[0].object, block: destinations[0].path})
	r.addChange(set)
	return set.edits
}

// optionsFor returns the options for the update of a service. Their needsMemory tells whether an init container has a setting that keeps it
// from following the service to less memory.
func (r *round) optionsFor(e Entry, settings evidence) updateOptions {
	return updateOptions{allAmounts: r.AllAmounts, needsMemory: func(block path) bool {
		settings.block = block
		kept := r.withSetting(e, settings)
		return !kept.isSettingUnknown && (kept.Requests != e.Requests || kept.Limits != e.Limits)
	}}
}

func (r *round) isInRepository(e Entry) bool {
	return r.markers.has(e.GetService()) || len(r.candidates(e)) > 0
}

// leaveOut records that the size of a service cannot be written.
//
// A service that needs no change matters too if the agent has resized its pods, because the next rollout would bring back the size in the
// files. If no such resize is known, the service is only listed as kept, since a resize may be older than the server's history.
func (r *round) leaveOut(e Entry, why *obstacle) {
	if e.Change() > 0 || e.GetLastChange() != nil {
		r.leftOut = append(r.leftOut, LeftOut{e, why})
	} else if e.mayDifferFromManifest() {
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
	case len(u.cautions) > 0 && e.changesReplicas(): // Only the replicas should change, and the caution says why they cannot be written.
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

// noteUnknownMarkers names the markers that are at no block, and those that are probably misspelled. Services are named tenant/name. A
// marker for an unknown service counts as misspelled only if its tenant is known, because the export may not see the other tenants.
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
		content, _ := files.rendering.Read(name) // A file that is too large is already reported as a problem of the rendering.
		for line := range strings.Lines(string(content)) {
			value, ok := strings.CutPrefix(strings.TrimSpace(line), "name:")
			workload := strings.Trim(value, ` "'`)
			if !ok || workload == "" || missing[workload] == nil {
				continue
			}
			_, err := files.parse(name)
			delete(files.parsed, name) // Only the error is needed, so do not keep the parsed file in memory.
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
