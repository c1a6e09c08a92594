package manifest

import (
	"cmp"
	"errors"
	"fmt"
	"slices"

	"go.yaml.in/yaml/v4"

	"github.com/tidemark-project/tidemark/clients/export/gitops"
	"github.com/tidemark-project/tidemark/clients/export/yamledit"
	"github.com/tidemark-project/tidemark/internal/text/quantity"
)

// This file chooses the edits of files that give one rendered object, such as a Deployment, its new requests and limits (its "amounts").
//
// The difficulty is that one line of a file may serve several objects. Suppose that staging and production both get "cpu: 2" from a
// Kustomize base, and only production should get 500m. That line must stay, and 500m has to be added to a patch that only production gets.
// The trace (trace.go) shows such sharing. It knows the "site" of each amount, which is where it is written in a file. It also knows the
// site's "destinations", which are the places in rendered objects that get the amount.
//
// editSetsFor is the entry point. It makes an update, which lists the values that have to change (the "writes") in the container's map of
// requests and limits (its "block"). It then looks for a place for each write, in this order:
//
//  1. The amount's own site, if checkEdit allows that (tracedEditSets).
//  2. The Helm values that override the amount (overrides).
//  3. Another block or document from which the object is made, such as a patch (insertionPoints).
//  4. If there is no such place, an empty or missing block of Helm values that the chart may read (trials).
//
// Each place from 2 to 4 gives an alternative, an editSet. If there is none, an obstacle tells the user why the size is not written.
//
// In a gitops.Object, Release is set if the object stands for a Helm release and its values. MadeBy is the release whose chart has rendered
// the object. Root is the deployment of a directory that the object belongs to.

// editSet is one way to make an update: the edits of files that together give a service its size.
type editSet struct {
	*update
	object *gitops.Object   // nil if the owner has pointed out the block with a "# tidemark:" comment, a marker
	copies []*gitops.Object // the same object in further clusters or listings, which has to change too
	edits  []edit
	// moved says why some amounts cannot be edited where they are written, and are added elsewhere. It is "" if none are.
	moved string
	// isTrial says that the edits are a guess: they fill an empty or missing block of Helm values, such as worker.resources, whose keys
	// suggest this container. Only rendering the chart with them shows whether the chart reads that block.
	isTrial bool
	// isUnproven says that the edits rest on a marker alone, and that no rendering confirms them.
	isUnproven bool
}

// editFinder finds the edits that change a rendered object. It only proposes them: the prover then checks them by rendering again.
type editFinder struct {
	*trace
	repository *gitops.Repository
	problems   []gitops.Problem      // the parts of the repository that cannot be rendered
	marked     map[*yaml.Node]string // for each map in a block with a marker, the service that the marker names
	isDeployed func(*gitops.Object) bool
	claimed    map[gitops.ID][]string  // by object, the services that are deployed from it
	charts     chartUsers              // how many releases get the defaults of each chart
	isCopy     map[*gitops.Object]bool // the objects in the copies of any edit set, and their Helm releases
}

// insertionPoint is a map in a file to which amounts can be added. The map becomes the part of a rendered object at the path at.
type insertionPoint struct {
	source  *source
	mapping *yaml.Node
	at      path
}

// editSets returns the ways to make an update, the best first, or why there is none. If only the replicas cannot be written, it returns the
// ways to write the rest.
func (f *editFinder) editSets(u *update, o *gitops.Object) ([]editSet, *obstacle) {
	sets, why := f.editSetsForAllWrites(u, o)
	if len(sets) > 0 || u.replicas == nil || len(u.writes) == 0 {
		return sets, why
	}
	without := *u
	without.skipReplicas()
	if sets, _ := f.editSetsForAllWrites(&without, o); len(sets) > 0 {
		return sets, nil
	}
	return nil, why
}

// editSetsForAllWrites returns the edit sets that make all writes of an update. Only if the trace shows no place for them does it guess at
// blocks of Helm values. Guesses come with an obstacle, which is reported if they all turn out wrong.
func (f *editFinder) editSetsForAllWrites(u *update, o *gitops.Object) ([]editSet, *obstacle) {
	sets, why := f.tracedEditSets(u, o)
	if len(sets) > 0 {
		return sets, why
	}
	choices, blocked := f.trials(u, o)
	for _, edits := range choices {
		sets = append(sets, editSet{update: u, object: o, edits: edits, isTrial: true})
	}
	if o.MadeBy != nil && o.Release == nil {
		return sets, cmp.Or(why, blocked, notInValues(o.MadeBy))
	}
	return sets, cmp.Or(why, withOwnPatch("no file has a place for its new amounts", u, o, nil))
}

// tracedEditSets returns edit sets that change each amount where it is written. Amounts that are missing, or that cannot be edited there,
// go into a block or a document that only this object gets. There is one edit set for each such place.
//
// For example, if the request is written in the overlay and the limit in a shared base, each edit set changes the request in place, and
// adds the limit to a different patch or layer of values.
func (f *editFinder) tracedEditSets(u *update, o *gitops.Object) (sets []editSet, why *obstacle) {
	var (
		inPlace []edit  // the edits of amounts where they are written
		pending []write // the writes that need another place
	)
	for _, w := range u.allWrites() {
		s := f.siteAt(o, w.path)
		if s == nil && w.path.text(u.tree) != "" { // The object has the amount, but the trace cannot tell from which file.
			return nil, f.notWritten(o, w.path)
		}
		// The object lacks the amount so far, so it has to be added somewhere.
		if s == nil {
			pending = append(pending, w)
			continue
		}
		if _, err := quantity.Parse(s.value().Value); err != nil {
			return nil, f.notWritten(o, w.path)
		}
		e := edit{s.source, s.mapping, yamledit.Field{Key: s.key, Value: w.value, IsNumber: w.isNumber && s.value().ShortTag() != "!!str"}}
		blocked := f.checkEdit(u, o, e, f.others(s.destinations, u, o, w.value))
		if blocked == nil {
			inPlace = append(inPlace, e)
			continue
		}
		pending = append(pending, w)
		why = cmp.Or(why, blocked)
	}
	// If all amounts can be edited at their sites, that is the only edit set. Otherwise each choice below is one way to make all pending
	// writes, and is combined with the edits in place.
	if len(pending) == 0 {
		return []editSet{{update: u, object: o, edits: inPlace}}, nil
	}
	moved := ""
	if why != nil {
		moved = why.why
	}
	choices, blockedInValues := f.overrides(u, o, pending)
	if len(choices) > 0 {
		moved = "" // Overriding a chart's defaults is what values are for, and needs no note.
	}
	for _, shared := range f.insertionPoints(u, o) {
		edits, blocked := f.editsIn(shared.point, shared.others, u, o, pending)
		if edits != nil {
			choices = append(choices, edits)
		}
		why = cmp.Or(why, blocked)
	}
	for _, edits := range choices {
		sets = append(sets, editSet{update: u, object: o, edits: slices.Concat(inPlace, edits), moved: moved})
	}
	return sets, cmp.Or(blockedInValues, why)
}

// others returns those of a site's destinations that would change unintentionally if the site got a new value. A destination in o is
// intended if the update writes the same value there. Destinations in objects that are not deployed do not count.
func (f *editFinder) others(destinations []destination, u *update, o *gitops.Object, value string) []destination {
	return slices.DeleteFunc(slices.Clone(destinations), func(dest destination) bool {
		isIntended := func(w write) bool { return w.value == value && slices.Equal(w.path, dest.path) }
		if dest.object == o {
			return slices.ContainsFunc(u.allWrites(), isIntended)
		}
		return !f.isDeployed(dest.object)
	})
}

// sharedInsertionPoint is an insertion point, with its destinations in other deployed objects.
type sharedInsertionPoint struct {
	point  insertionPoint
	others []destination
}

// insertionPoints returns the maps to which amounts of an object could be added: first the blocks from which it gets its present amounts,
// and then all documents that it is made of.
func (f *editFinder) insertionPoints(u *update, o *gitops.Object) (points []sharedInsertionPoint) {
	add := func(point insertionPoint, destinations []destination) {
		isKnown := slices.ContainsFunc(points, func(known sharedInsertionPoint) bool { return known.point.mapping == point.mapping })
		if point.mapping != nil && !isKnown {
			others := slices.DeleteFunc(slices.Clone(destinations), func(dest destination) bool { return dest.object == o || !f.isDeployed(dest.object) })
			points = append(points, sharedInsertionPoint{point, others})
		}
	}
	for _, amount := range amountPaths {
		if s := f.siteAt(o, u.block.with(amount...)); s != nil {
			add(insertionPoint{s.source, s.block, u.block}, s.destinations)
			add(insertionPoint{s.source, s.list, u.block.with(amount[0])}, s.destinations)
		}
	}
	for _, d := range f.documentsOf(o) {
		if d.missingKeys == nil { // Otherwise it only stands for inline Helm values that do not exist yet.
			add(insertionPoint{d.source, d.mapping, nil}, d.destinations)
		}
	}
	return points
}

// editsIn returns the edits that make some writes at an insertion point. If both results are nil, that map has no place for them.
func (f *editFinder) editsIn(point insertionPoint, others []destination, u *update, o *gitops.Object, writes []write) (edits []edit, why *obstacle) {
	for _, w := range writes {
		e, ok := editBelow(point.source, point.mapping, point.at, u.tree, w)
		if !ok {
			return nil, nil
		}
		if s := f.siteAt(o, w.path); s != nil && s.mapping == e.mapping {
			return nil, nil // The amount is written in this very map, and the caller has found that it cannot be edited there.
		}
		if why := f.checkEdit(u, o, e, others); why != nil {
			return nil, why
		}
		edits = append(edits, e)
	}
	return edits, nil
}

// checkEdit returns why an edit must not be made, or nil. others are the destinations that the edit would change unintentionally.
func (f *editFinder) checkEdit(u *update, o *gitops.Object, e edit, others []destination) *obstacle {
	file, at := e.source.path, e.source.at(e.line())
	isOfRelease := func(dest destination) bool {
		return dest.object == o || (o.MadeBy != nil && dest.object.MadeBy == o.MadeBy)
	}
	// The file may have the defaults of a chart, which other releases get too. If the amount is also shared within this release, that is
	// reported instead, below: values of its own would not help the release then.
	if why := f.checkDefaults(u.entry, o, e.source); why != nil && !slices.ContainsFunc(others, isOfRelease) {
		return why
	}
	if len(others) > 0 {
		if o.MadeBy != nil {
			// Name only the sharing within this release, if there is any. Values of its own would end the sharing with other releases, but
			// not that.
			others = prefer(others, isOfRelease)
		}
		return withOwnPatch(at+" "+f.describeSharing(o, others), u, o, slices.Concat(others, f.inheritingDestinations(u, o))).under(causeShared)
	}
	for i := range f.problems {
		if problem := &f.problems[i]; problem.MayInclude(file) {
			return &obstacle{
				cause: "something that cannot be rendered may share the size",
				why:   "the file with the size may serve more than is known, as " + problem.Message, remedy: markIt,
			}
		}
	}
	if generator := f.repository.GeneratorOf(file); generator != "" || e.source.isGenerated() {
		why := withOwnPatch(file+" says that it is generated", u, o, nil).under("the file is generated")
		if generator != "" {
			why.why = file + " seems to be written by " + generator + ", which would undo an edit"
		}
		if why.snippet == "" {
			why.remedy = "change what the file is generated from; or, if that is wrong, " + markIt
		}
		return why
	}
	if e.source.isSigned() {
		return signedObstacle(e.source)
	}
	if !f.repository.MayWrite(file) && f.repository.Contains(file) {
		return withOwnPatch(file+" is in a submodule or a hidden directory, which the export does not write to", u, o, nil)
	}
	if !f.repository.MayWrite(file) {
		return &obstacle{why: at + " is outside the directory that the export may write to", remedy: "pass a directory to --write that has that file"}
	}
	if service, ok := f.marked[e.mapping]; ok && service != u.entry.GetService() {
		return &obstacle{why: fmt.Sprintf("%s is marked for %s", at, service), remedy: "give it a block of its own, or correct that marker"}
	}
	if err := e.check(); err != nil {
		return &obstacle{why: fmt.Sprintf("in %s, %v", file, err), remedy: plainValues}
	}
	return nil
}

// inheritingDestinations returns the destinations of an object's amounts in the overlays that include the object's kustomization. A patch
// in that kustomization would change them too.
func (f *editFinder) inheritingDestinations(u *update, o *gitops.Object) (destinations []destination) {
	for _, w := range u.allWrites() {
		if s := f.siteAt(o, w.path); s != nil {
			destinations = append(destinations, s.destinations...)
		}
	}
	return slices.DeleteFunc(destinations, func(dest destination) bool {
		return dest.object.Root == o.Root || !dest.object.Root.Reads(o.Root.Kustomization) || !f.isDeployed(dest.object)
	})
}

// describeSharing says which other objects or containers get their size from the same place as an object. Several workloads of one release
// all get the same sentence, so that the text can group them and name the place once.
func (f *editFinder) describeSharing(o *gitops.Object, others []destination) string {
	var names []string
	areSiblings := o.MadeBy != nil
	for _, dest := range others {
		name := dest.describe(o)
		// An object of a Kustomize base counts as deployed only because some services run directly from it. Name them, or the reader would
		// not see why the base matters.
		if dest.object.IsIncluded && dest.object != o {
			name += " as the manifest of " + listSome(slices.Clone(f.claimed[dest.object.ID()]))
		}
		names = append(names, name)
		areSiblings = areSiblings && dest.object != o && dest.object.MadeBy == o.MadeBy
	}
	if areSiblings && len(names) > 1 {
		return "serves " + listSome(append(names, "the "+o.Kind+" "+o.Name))
	}
	return "also serves " + listSome(names)
}

// notWritten returns the obstacle of a value that is no plain amount in any file.
func (f *editFinder) notWritten(o *gitops.Object, at path) *obstacle {
	if s := f.siteAt(o, at); s != nil {
		return notAnAmount(s.String(), s.value().Value)
	}
	if o.MadeBy != nil {
		return notInValues(o.MadeBy)
	}
	return &obstacle{
		why:    fmt.Sprintf("the %s does not get %s as a plain value from a file: a replacement, a targetPath or base64 may be in between, or a patch tests for it", o, at[len(at)-2:]),
		remedy: "change it by hand",
	}
}

const plainValues = "write its amounts there as plain values, and begin a string around them with |"

func notAnAmount(at, text string) *obstacle {
	return &obstacle{why: fmt.Sprintf("%s has %.40q, which is not an amount", at, text), remedy: "write an amount there, or change the variable by hand where it is set, as in postBuild.substitute"}
}

// editSetsFor returns the ways to give a service the size in e. The match c is the rendered object and the block that were found for the
// service. It also adds cautions for the reviewer where the match rests on weak evidence. It returns neither an edit set nor an obstacle if
// the block has that size already.
func (f *editFinder) editSetsFor(e Entry, c match, options updateOptions) (*update, []editSet, *obstacle) {
	u, err := newUpdate(e, c.object.Tree, c.block, options)
	if variable, ok := errors.AsType[notAnAmountError](err); ok {
		return nil, nil, f.notWritten(c.object, variable.path)
	}
	if why, ok := errors.AsType[*obstacle](err); ok {
		return nil, nil, why
	}
	if len(u.allWrites()) == 0 {
		return u, nil, nil
	}
	if len(c.ruledOutByAmounts) > 0 {
		u.cautions = append(u.cautions, fmt.Sprintf("only its amounts tell the %s from %s", c.object, listSome(c.ruledOutByAmounts)))
	}
	if isAssumed(c.object) {
		u.cautions = append(u.cautions, "nothing in the repository installs its chart: check that only this release gets that file of values")
	}
	if c.isUnnamed {
		u.cautions = append(u.cautions, fmt.Sprintf("only its amounts speak for the value %s: check that the chart gives it to this container", c.block))
	}
	if len(c.copies) > 0 {
		roots := []string{c.object.Root.String()}
		for _, o := range c.copies {
			roots = append(roots, o.Root.String())
		}
		u.cautions = append(u.cautions, "the size is for each of "+listSome(roots))
	}
	sets, why := f.editSets(u, c.object)
	for i := range sets {
		sets[i].copies = c.copies
	}
	return u, sets, why
}

// sitesOf returns the site of each of the four amounts of a block, in the order of amountPaths. It is nil for an amount that no file has.
func (f *editFinder) sitesOf(o *gitops.Object, block path) (sites []*site) {
	for _, amount := range amountPaths {
		sites = append(sites, f.siteAt(o, block.with(amount...)))
	}
	return sites
}
