package manifest

import (
	"cmp"
	"fmt"
	"maps"
	"path/filepath"
	"regexp"
	"slices"
	"strings"

	"github.com/tidemark-project/tidemark/clients/export/gitops"
)

// This file decides where a size is written if the workload comes from a Helm chart.
//
// Suppose that a chart's values.yaml has worker.resources.requests.memory: 1Gi, and that the release for production needs 2Gi. The chart's
// defaults serve all its releases, including any that this repository does not show. So the export leaves values.yaml alone, and writes the
// same key into values-prod.yaml. Other files call three functions for this:
//
//   - checkDefaults says whether a file may be edited directly, or may serve other releases too.
//   - overrides returns edits of the release's own values, under the keys from which the workload is known to get its size.
//   - trials guesses the keys, if no edit was found that way. The caller checks each guess by rendering the chart with it.
//
// The last two choose the file with layersOf, and make the edits with editsInValues.
//
// The keys are known from the "trace", which has run before. It replaces each amount (a request or a limit) in the files by a unique
// number, a "token", and renders the repository again. In the example, the line with 1Gi is a "site". Its token arrives at two
// "destinations": in the container, and at worker.resources.requests.memory in the release's merged values. f.siteAt leads from a
// destination back to its site.
//
// An "update" has all "writes" for one service. A write is a value that a rendered object should have at a path, and an "edit" is a change
// of a file that brings it about. A "block" is a map with requests and limits. An "obstacle" tells the user why an edit cannot be made, and
// what to do.

// isRendered reports whether an object is a Helm release whose chart has been rendered.
func isRendered(o *gitops.Object) bool { return o.Release != nil && o.Release.IsRendered }

// releaseOf returns the release that an object is, or whose chart has made it. It may be nil.
func releaseOf(o *gitops.Object) *gitops.Object {
	if o.Release != nil {
		return o
	}
	return o.MadeBy
}

// isAssumed reports whether an object is from a chart that nothing in the repository installs.
func isAssumed(o *gitops.Object) bool { return releaseOf(o) != nil && releaseOf(o).Release.IsAssumed }

// isPart reports whether an object is not a release of its own, but only represents the subcharts that are missing from a rendered release.
func isPart(o *gitops.Object) bool {
	return o.Release != nil && o.Release.Directory != "" && o.MadeBy != nil
}

var chartVersion = regexp.MustCompile(`-v?\d+\.\d+.*$`)

// chart returns the name of the chart according to the labels of the workload, or "".
func (e Entry) chart() string {
	label := cmp.Or(e.workload().Label("helm.sh/chart"), e.workload().Label("chart"))
	return chartVersion.ReplaceAllString(label, "")
}

// releaseNames returns the names of the Helm releases that run in the cluster, by their chart, according to the labels of all services.
func releaseNames(fleet []Entry) map[string][]string {
	names := map[string][]string{}
	for _, e := range fleet {
		if name := e.workload().Label("app.kubernetes.io/instance"); name != "" {
			names[e.chart()] = append(names[e.chart()], name)
		}
	}
	for chart := range names {
		names[chart] = slices.Compact(slices.Sorted(slices.Values(names[chart])))
	}
	return names
}

// chartUsers records which releases may get the defaults of the charts in a repository.
type chartUsers struct {
	byFile     map[string]int  // for each file, how many releases have it among their defaults
	published  map[string]bool // the charts that a release takes from a registry
	undeployed func() []Entry  // the services that the repository does not deploy
}

func newChartUsers(rendering *gitops.Rendering, undeployed func() []Entry) chartUsers {
	users := chartUsers{byFile: map[string]int{}, published: map[string]bool{}, undeployed: undeployed}
	for _, o := range rendering.Objects {
		if o.Release == nil || o.IsIncluded || isPart(o) {
			continue
		}
		for _, file := range o.Release.Defaults {
			users.byFile[file]++
		}
		if o.Release.Directory == "" {
			users.published[o.Release.Chart] = true
		}
	}
	return users
}

// mayHaveUnknownRelease reports whether the chart of a service seems to have another release, which is not in the rendering. The signs are
// a script that installs the chart, or a similar workload in the cluster that the repository does not deploy.
func (f *editFinder) mayHaveUnknownRelease(e Entry, release *gitops.Release) bool {
	// An assumed release is inferred from a chart that nothing here installs. It stands for the script's release itself.
	if !release.IsAssumed && f.repository.MayInstallByScript(release.Directory) {
		return true
	}
	chart := release.Chart
	return slices.ContainsFunc(f.charts.undeployed(), func(service Entry) bool {
		own, other := e.GetWorkload(), service.GetWorkload()
		if service.GetService() == e.GetService() {
			return false
		}
		if own.GetKind() != other.GetKind() || own.GetContainer() != other.GetContainer() {
			return false
		}
		return service.chart() == chart || other.GetName() == own.GetName() || hasWord(other.GetName(), chart)
	})
}

// hasWord reports whether a word is one of the parts of a name with dashes, as prod is of shop-prod.
func hasWord(name, word string) bool {
	return word != "" && strings.Contains("-"+name+"-", "-"+word+"-")
}

// checkDefaults returns an obstacle if an edit of a file may reach other releases of a chart. A chart's own files may be edited only if the
// chart has a single release, whose values are kept in those files.
func (f *editFinder) checkDefaults(e Entry, o *gitops.Object, s *source) *obstacle {
	// A file that is not among any chart's defaults may still be shared.
	if f.charts.byFile[s.path] == 0 {
		return f.checkCommonValues(e, o, s)
	}
	for _, release := range o.Releases() {
		if slices.Contains(release.Release.Defaults, s.path) && !isAssumed(o) && f.ownsDefaults(e, release, s) {
			return nil
		}
	}
	remedy := "give the release a file of values of its own, which may be empty"
	if o.MadeBy != nil && f.hasOwnValues(o.MadeBy) {
		remedy = "copy the value with the size into the release's own values, and if it is in a list, that whole list"
	} else if isAssumed(o) {
		remedy = "install the chart with a file such as values-prod.yaml in its directory, which may be empty"
	}
	return &obstacle{
		cause:  "a chart's defaults serve all its releases",
		why:    s.path + " has the defaults of a chart, which other releases may get too",
		remedy: remedy + "; or " + markIt,
	}
}

// checkCommonValues returns an obstacle if a file is one of a release's earlier files of values, and the chart seems to have an unknown
// release too. In a list such as common.yaml, prod.yaml, the unknown release may get every file but the last.
func (f *editFinder) checkCommonValues(e Entry, o *gitops.Object, s *source) *obstacle {
	if o.MadeBy == nil {
		return nil
	}
	release := o.MadeBy.Release
	earlier := release.ValuesFiles[:max(0, len(release.ValuesFiles)-1)]
	if !slices.Contains(earlier, s.path) || !f.mayHaveUnknownRelease(e, release) {
		return nil
	}
	return &obstacle{cause: causeShared, why: s.path + " may also serve a release that the repository does not install", remedy: markIt}
}

// ownsDefaults reports whether a release is the only user of a file with a chart's defaults, so that its size may be written there.
func (f *editFinder) ownsDefaults(e Entry, o *gitops.Object, s *source) bool {
	release := o.Release
	if f.charts.byFile[s.path] > 1 || f.charts.published[release.Chart] {
		return false
	}
	if release.Directory != "." && !strings.HasPrefix(s.path, release.Directory+"/") {
		return false // It is a subchart that is made to be shared.
	}
	if release.HasUnknownValues && len(release.ValuesFiles) > 0 {
		return false // The environments have their values in another repository.
	}
	if strings.HasSuffix(s.path, "values.yaml") && f.hasOwnValues(o) {
		return false
	}
	return !f.mayHaveUnknownRelease(e, release)
}

// hasOwnValues reports whether a release has values of its own, apart from the chart's defaults. A document with missingKeys does not
// count: it is only a place where inline values could be added.
func (f *editFinder) hasOwnValues(release *gitops.Object) bool {
	return slices.ContainsFunc(f.layersOf(release), func(d *document) bool {
		return d.missingKeys == nil && !slices.Contains(release.Release.Defaults, d.source.path)
	})
}

// layersOf returns the documents of values that only this release gets, the best place for a size first. Its files of values come first, in
// reverse order, because Helm lets the last one win. Inline values and all others follow. Files for secrets or image tags come last, since
// nobody looks for a size there, and a pipeline may overwrite them.
func (f *editFinder) layersOf(release *gitops.Object) []*document {
	// A document is ruled out if it also arrives in another release. These do not count as another release:
	//
	//   - A release whose chart deploys this one.
	//   - The object that represents this release's missing subcharts.
	//   - A copy that has to change together with this release (isCopy).
	//   - A release in a base that was only rendered alone, and is deployed through its overlays (IsIncluded).
	isOther := func(dest destination) bool {
		isSame := dest.object == release || slices.Contains(release.Releases(), dest.object) || dest.object.MadeBy == release
		if f.isCopy[dest.object] || f.isCopy[dest.object.MadeBy] {
			return false
		}
		return !isSame && dest.object.Release != nil && !dest.object.IsIncluded
	}
	layers := slices.DeleteFunc(f.documentsOf(release), func(d *document) bool { return slices.ContainsFunc(d.destinations, isOther) })
	// A higher rank is better. Inline values are not among the files, and so have the rank -1.
	rank := func(d *document) int {
		if isForOtherValues(d.source.path, release) {
			return -2
		}
		return slices.Index(release.Release.ValuesFiles, d.source.path)
	}
	slices.SortStableFunc(layers, func(a, b *document) int { return rank(b) - rank(a) })
	return layers
}

// isForOtherValues reports whether a file is named for secrets or image tags, and not merely after a release such as image-proxy.
func isForOtherValues(file string, release *gitops.Object) bool {
	purposes, own := []string{"secret", "version", "image", "tag"}, wordsOf(release.Name, release.Release.Chart)
	return slices.ContainsFunc(wordsOf(filepath.Base(file)), func(word string) bool {
		return slices.Contains(purposes, strings.TrimSuffix(word, "s")) && !slices.Contains(own, word)
	})
}

// editOfValue returns the edit that makes a write in this document of values. values are the merged values of the release. If the document
// has no inline values yet, the edit adds the keys that lead to them. The result is false if the path needs an item of a list that the
// document lacks.
func (d *document) editOfValue(values any, w write) (edit, bool) {
	for _, key := range slices.Backward(d.missingKeys) {
		values = map[string]any{key: values}
	}
	w.path = d.missingKeys.with(w.path...)
	return editBelow(d.source, d.mapping, nil, values, w)
}

// editsInValues returns the ways to make some writes in the values of a release: one list of edits for each document that can take all of
// them, the best first. why is the first obstacle that has ruled a document out.
func (f *editFinder) editsInValues(u *update, o, release *gitops.Object, writes []write) (choices [][]edit, why *obstacle) {
	for _, d := range f.layersOf(release) {
		var edits []edit
		for _, w := range writes {
			e, ok := d.editOfValue(release.Tree, w)
			if !ok {
				break
			}
			if blocked := f.checkEdit(u, o, e, nil); blocked != nil {
				why = cmp.Or(why, blocked)
				break
			}
			edits = append(edits, e)
		}
		if len(edits) == len(writes) {
			choices = append(choices, edits)
		}
	}
	return choices, why
}

// overrides returns the ways to change some amounts of a rendered object by editing Helm values. Those may be the values of the object's
// own release, or of a release that deploys that release.
func (f *editFinder) overrides(u *update, o *gitops.Object, writes []write) (choices [][]edit, why *obstacle) {
	for _, release := range o.Releases() {
		var inValues []write
		for _, w := range writes {
			if w.path = f.valueFor(u, o, release, w); w.path != nil {
				inValues = append(inValues, w)
			}
		}
		if isRendered(release) && len(inValues) == len(writes) {
			found, blocked := f.editsInValues(u, o, release, inValues)
			choices, why = append(choices, found...), cmp.Or(why, blocked)
		}
	}
	return choices, why
}

// valueFor returns the path in the values of a release that sets an amount of an object and nothing else, or nil.
func (f *editFinder) valueFor(u *update, o, release *gitops.Object, w write) path {
	if s := f.siteAt(o, w.path); s != nil {
		// The value is of no use if it also sets something else that is made from this release, such as another container.
		if slices.ContainsFunc(f.others(s.destinations, u, o, w.value), func(dest destination) bool { return dest.isOf(release) }) {
			return nil
		}
		return s.pathIn(release)
	}
	if w.isNumber {
		return nil // The write is for the replicas, which are in no block.
	}
	// The object lacks this amount, so there is no token to follow. Put it beside another amount of the same block. parent(2) leads from an
	// amount, such as resources.limits.cpu, to its block.
	for _, sibling := range amountPaths {
		s := f.siteAt(o, w.path.parent(2).with(sibling...))
		if s != nil && s.block != nil && s.pathIn(release) != nil {
			return s.pathIn(release).parent(2).with(w.path[len(w.path)-2:]...)
		}
	}
	return nil
}

// amountPaths lead from a block to its amounts.
var amountPaths = []path{{"requests", "cpu"}, {"requests", "memory"}, {"limits", "cpu"}, {"limits", "memory"}}

// isOf reports whether a destination is in an object that is made from the values of a release.
func (dest destination) isOf(release *gitops.Object) bool {
	return slices.Contains(dest.object.Releases(), release)
}

// pathIn returns the path at which the amount of a site appears in the merged values of a release, or nil. Subcharts get copies of global
// values, so the shortest path counts.
func (s *site) pathIn(release *gitops.Object) (shortest path) {
	for _, dest := range s.destinations {
		if dest.object == release && (shortest == nil || len(dest.path) < len(shortest)) {
			shortest = dest.path
		}
	}
	return shortest
}

// trials returns guesses: edits that put the whole size into a block of values, such as worker.resources, that is empty or missing. The
// trace cannot show whether the chart reads such a block, because the block has no amount to follow. But many charts prefer such a block to
// one that several workloads share. Whether this chart does is found out later, by rendering it with the edits.
func (f *editFinder) trials(u *update, o *gitops.Object) (choices [][]edit, why *obstacle) {
	// Guesses are only for the requests and limits of an object that a chart has made, and not for replicas.
	if o.MadeBy == nil || o.Release != nil || u.replicas != nil {
		return nil, nil
	}
	for _, block := range f.blocksToTry(u, o) {
		var writes []write
		for _, amount := range amountPaths {
			at := u.block.with(amount...)
			value := at.text(u.tree)
			if i := slices.IndexFunc(u.writes, func(w write) bool { return slices.Equal(w.path, at) }); i >= 0 {
				value = u.writes[i].value
			}
			if value != "" {
				writes = append(writes, write{path: block.with(amount...), value: value})
			}
		}
		found, blocked := f.editsInValues(u, o, o.MadeBy, writes)
		choices, why = append(choices, found...), cmp.Or(why, blocked)
	}
	return choices, why
}

// blocksToTry returns up to four blocks in the values of an object's release that may set the container's size. For the workload
// shop-worker of the release shop, worker.resources comes before resources. There are three steps:
//
//  1. Collect each key that ends in "resources". Also propose a new key "resources" for each map that may be about the service.
//  2. Drop the blocks that cannot be the service's, or that the trace has already judged.
//  3. Sort the rest by how many words of the service's names are in their keys.
func (f *editFinder) blocksToTry(u *update, o *gitops.Object) []path {
	const mostTrials = 4
	values, names := o.MadeBy.Tree, namingOf(u.entry, o.MadeBy)
	present, _ := resourcesAt(u.tree, u.block)
	// isTraced says that the trace has found where some of the container's amounts come from. Further down, names.hits(block, names.own)
	// counts the words of the service's own names among the keys of a block.
	isTraced := slices.ContainsFunc(amountPaths, func(amount path) bool { return f.siteAt(o, u.block.with(amount...)) != nil })
	var blocks []path
	walk(values, nil, func(at path, value any) bool {
		fields := gitops.Map(value)
		if _, hasKey := fields["resources"]; fields != nil && !hasKey && names.mayBeOwnPart(at) {
			blocks = append(blocks, at.with("resources"))
		}
		for _, key := range slices.Sorted(maps.Keys(fields)) {
			if strings.HasSuffix(strings.ToLower(key), "resources") && gitops.Items(fields[key]) == nil {
				blocks = append(blocks, at.with(key))
			}
		}
		// Do not look inside a block, or inside a part of the chart that is disabled.
		return !hasAmounts(value) && gitops.Text(value, "enabled") != "false"
	})
	blocks = slices.DeleteFunc(blocks, func(block path) bool {
		if slices.Contains(block.parent(1), "resources") {
			return true
		}
		// A block that has amounts is tried only if they equal the container's, and the trace could not judge the block. There are two such
		// cases. The block may be one of several copies of a default, and then has to name the service. Or the trace has found nothing for
		// the container.
		if written, _ := resourcesAt(values, block); hasAmounts(block.in(values)) {
			if f.isRepeatedDefault(o.MadeBy, block) {
				return written != present || names.hits(block, names.own) == 0
			}
			return isTraced || written != present // A template that computes with the amounts may have failed on the tokens.
		}
		// The block is empty. If the container's amounts come from elsewhere, only a block that names the service may override them.
		return isTraced && names.hits(block, names.own) == 0
	})
	// More words of the service rank higher. With equally many, a block whose keys are also about something else comes last.
	rank := func(block path) int {
		if names.hasForeignWord(block) {
			return 2 * names.hits(block, names.own)
		}
		return 2*names.hits(block, names.own) + 1
	}
	slices.SortStableFunc(blocks, func(a, b path) int { return rank(b) - rank(a) })
	return blocks[:min(len(blocks), mostTrials)]
}

// isRepeatedDefault reports whether a block of values is one of several copies of a chart's default, as when a subchart has two aliases.
// The trace cannot tell the copies apart, but each can be overridden by itself.
func (f *editFinder) isRepeatedDefault(release *gitops.Object, block path) bool {
	return slices.ContainsFunc(amountPaths, func(amount path) bool {
		s := f.siteAt(release, block.with(amount...))
		if s == nil || !slices.Contains(release.Release.Defaults, s.source.path) {
			return false
		}
		return slices.ContainsFunc(s.destinations, func(dest destination) bool { return dest.object == release && !dest.path.hasPrefix(block) })
	})
}

// notInValues returns the obstacle of a container whose size no value of its chart sets.
func notInValues(release *gitops.Object) *obstacle {
	return &obstacle{
		cause:  "the chart has no value for the size",
		why:    fmt.Sprintf("no value of the chart %s was found that becomes its requests and limits as it is written", release.Release.Directory),
		remedy: "have the template take the container's resources from a value of its own, and give the release a file of values",
	}
}
