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

// plan is one way to make an update.
type plan struct {
	*update
	object *gitops.Object   // nil for a marked block
	copies []*gitops.Object // see match
	edits  []edit
	// moved says why amounts are written to another place than they have now, if any are.
	moved string
	// isTrial says that nothing but the names in a chart's values speaks for the edits.
	isTrial bool
	// isUnproven says that nothing but a marker does.
	isUnproven bool
}

// planner finds the edits that change a rendered object. It goes by the trace, and the proof has the last word.
type planner struct {
	*trace
	repository *gitops.Repository
	problems   []gitops.Problem
	marked     map[*yaml.Node]string // the service of each marked block, by the maps in it
	isDeployed func(*gitops.Object) bool
	claimed    map[gitops.ID][]string // see matching
	charts     chartUsers
	isCopy     map[*gitops.Object]bool // the copies of all matches, with their releases
}

// home is a map in a file that becomes a part of a rendered object.
type home struct {
	source  *source
	mapping *yaml.Node
	at      path
}

// plans returns the ways to make an update, the best first, or why there is none.
func (p *planner) plans(u *update, o *gitops.Object) ([]plan, *obstacle) {
	plans, why := p.plansForAll(u, o)
	if len(plans) > 0 || u.replicas == nil || len(u.writes) == 0 {
		return plans, why
	}
	without := *u
	without.skipReplicas()
	if plans, _ := p.plansForAll(&without, o); len(plans) > 0 {
		return plans, nil
	}
	return nil, why
}

// plansForAll returns the plans that make all writes of an update.
func (p *planner) plansForAll(u *update, o *gitops.Object) ([]plan, *obstacle) {
	plans, why := p.tracedPlans(u, o)
	if len(plans) > 0 {
		return plans, why
	}
	choices, blocked := p.trials(u, o)
	for _, edits := range choices {
		plans = append(plans, plan{update: u, object: o, edits: edits, isTrial: true})
	}
	if o.MadeBy != nil && o.Release == nil {
		return plans, cmp.Or(why, blocked, notInValues(o.MadeBy))
	}
	return plans, cmp.Or(why, withOwnPatch("no file has a place for its new amounts", u, o, nil))
}

// tracedPlans edits each amount where it is written. Those that are missing, or that cannot be edited there, go into a block or a document
// that only this object has.
func (p *planner) tracedPlans(u *update, o *gitops.Object) (plans []plan, why *obstacle) {
	var (
		inPlace []edit
		pending []write
	)
	for _, w := range u.allWrites() {
		s := p.siteAt(o, w.path)
		if s == nil && w.path.text(u.tree) != "" {
			return nil, p.notWritten(o, w.path)
		}
		if s == nil {
			pending = append(pending, w)
			continue
		}
		if _, err := quantity.Parse(s.value().Value); err != nil {
			return nil, p.notWritten(o, w.path)
		}
		e := edit{s.source, s.mapping, yamledit.Field{Key: s.key, Value: w.value, IsNumber: w.isNumber && s.value().ShortTag() != "!!str"}}
		blocked := p.checkEdit(u, o, e, p.others(s.landings, u, o, w.value))
		if blocked == nil {
			inPlace = append(inPlace, e)
			continue
		}
		pending = append(pending, w)
		why = cmp.Or(why, blocked)
	}
	if len(pending) == 0 {
		return []plan{{update: u, object: o, edits: inPlace}}, nil
	}
	moved := ""
	if why != nil {
		moved = why.why
	}
	choices, blockedInValues := p.overrides(u, o, pending)
	if len(choices) > 0 {
		moved = "" // Overriding a chart's defaults is what values are for, and needs no note.
	}
	for _, h := range p.homes(u, o) {
		edits, blocked := p.editsIn(h.home, h.others, u, o, pending)
		if edits != nil {
			choices = append(choices, edits)
		}
		why = cmp.Or(why, blocked)
	}
	for _, edits := range choices {
		plans = append(plans, plan{update: u, object: o, edits: slices.Concat(inPlace, edits), moved: moved})
	}
	return plans, cmp.Or(blockedInValues, why)
}

// others returns the landings of a site that an update does not give a value.
func (p *planner) others(landings []landing, u *update, o *gitops.Object, value string) []landing {
	return slices.DeleteFunc(slices.Clone(landings), func(l landing) bool {
		isIntended := func(w write) bool { return w.value == value && slices.Equal(w.path, l.path) }
		if l.object == o {
			return slices.ContainsFunc(u.allWrites(), isIntended)
		}
		return !p.isDeployed(l.object)
	})
}

// sharedHome is a home, and the other objects that it is a part of.
type sharedHome struct {
	home
	others []landing
}

// homes returns the blocks from which an object has its present amounts, and then all documents that it is made of.
func (p *planner) homes(u *update, o *gitops.Object) (homes []sharedHome) {
	add := func(h home, landings []landing) {
		isKnown := slices.ContainsFunc(homes, func(known sharedHome) bool { return known.mapping == h.mapping })
		if h.mapping != nil && !isKnown {
			others := slices.DeleteFunc(slices.Clone(landings), func(l landing) bool { return l.object == o || !p.isDeployed(l.object) })
			homes = append(homes, sharedHome{h, others})
		}
	}
	for _, amount := range amountPaths {
		if s := p.siteAt(o, u.block.with(amount...)); s != nil {
			add(home{s.source, s.block, u.block}, s.landings)
			add(home{s.source, s.list, u.block.with(amount[0])}, s.landings)
		}
	}
	for _, d := range p.documentsOf(o) {
		if d.missingKeys == nil {
			add(home{d.source, d.mapping, nil}, d.landings)
		}
	}
	return homes
}

// editsIn returns the edits that make some writes in a home. Without edits and an obstacle, the home has no place for them.
func (p *planner) editsIn(h home, others []landing, u *update, o *gitops.Object, writes []write) (edits []edit, why *obstacle) {
	for _, w := range writes {
		e, ok := editBelow(h.source, h.mapping, h.at, u.tree, w)
		if !ok {
			return nil, nil
		}
		if s := p.siteAt(o, w.path); s != nil && s.mapping == e.mapping {
			return nil, nil // That is the place that cannot be edited.
		}
		if why := p.checkEdit(u, o, e, others); why != nil {
			return nil, why
		}
		edits = append(edits, e)
	}
	return edits, nil
}

// checkEdit returns why an edit must not be made, or nil. The others are what it would change besides.
func (p *planner) checkEdit(u *update, o *gitops.Object, e edit, others []landing) *obstacle {
	file, at := e.source.path, e.source.at(e.line())
	isOfRelease := func(l landing) bool { return l.object == o || (o.MadeBy != nil && l.object.MadeBy == o.MadeBy) }
	if why := p.checkDefaults(u.entry, o, e.source); why != nil && !slices.ContainsFunc(others, isOfRelease) {
		return why
	}
	if len(others) > 0 {
		if o.MadeBy != nil {
			others = prefer(others, isOfRelease) // Values of its own would keep the other releases out of it.
		}
		return withOwnPatch(at+" "+p.describeSharing(o, others), u, o, slices.Concat(others, p.heirs(u, o))).under(causeShared)
	}
	for i := range p.problems {
		if problem := &p.problems[i]; problem.MayInclude(file) {
			return &obstacle{
				cause: "something that cannot be rendered may share the size",
				why:   "the file with the size may serve more than is known, as " + problem.Message, remedy: markIt,
			}
		}
	}
	if generator := p.repository.GeneratorOf(file); generator != "" || e.source.isGenerated() {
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
	if !p.repository.MayWrite(file) && p.repository.Contains(file) {
		return withOwnPatch(file+" is in a submodule or a hidden directory, which the export does not write to", u, o, nil)
	}
	if !p.repository.MayWrite(file) {
		return &obstacle{why: at + " is outside the directory that the export may write to", remedy: "pass a directory to --write that has that file"}
	}
	if service, ok := p.marked[e.mapping]; ok && service != u.entry.GetService() {
		return &obstacle{why: fmt.Sprintf("%s is marked for %s", at, service), remedy: "give it a block of its own, or correct that marker"}
	}
	if err := e.check(); err != nil {
		return &obstacle{why: fmt.Sprintf("in %s, %v", file, err), remedy: plainValues}
	}
	return nil
}

// heirs returns the landings in other roots that a patch in the kustomization of an object would change too.
func (p *planner) heirs(u *update, o *gitops.Object) (landings []landing) {
	for _, w := range u.allWrites() {
		if s := p.siteAt(o, w.path); s != nil {
			landings = append(landings, s.landings...)
		}
	}
	return slices.DeleteFunc(landings, func(l landing) bool {
		return l.object.Root == o.Root || !l.object.Root.Reads(o.Root.Kustomization) || !p.isDeployed(l.object)
	})
}

// describeSharing says whom a place serves besides an object. Several workloads of one release all get the same words, so that the text
// names the place once.
func (p *planner) describeSharing(o *gitops.Object, others []landing) string {
	var names []string
	areSiblings := o.MadeBy != nil
	for _, l := range others {
		name := l.describe(o)
		if l.object.IsIncluded && l.object != o { // A base counts only because of these services, which its own name does not tell.
			name += " as the manifest of " + listSome(slices.Clone(p.claimed[l.object.ID()]))
		}
		names = append(names, name)
		areSiblings = areSiblings && l.object != o && l.object.MadeBy == o.MadeBy
	}
	if areSiblings && len(names) > 1 {
		return "serves " + listSome(append(names, "the "+o.Kind+" "+o.Name))
	}
	return "also serves " + listSome(names)
}

// notWritten returns the obstacle of a value that is no plain amount in any file.
func (p *planner) notWritten(o *gitops.Object, at path) *obstacle {
	if s := p.siteAt(o, at); s != nil {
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

// plansFor returns the ways to give a service its size in a block of an object. It returns no plan and no obstacle if the block has that.
func (p *planner) plansFor(e Entry, c match, options updateOptions) (*update, []plan, *obstacle) {
	u, err := newUpdate(e, c.object.Tree, c.block, options)
	if variable, ok := errors.AsType[notAnAmountError](err); ok {
		return nil, nil, p.notWritten(c.object, variable.path)
	}
	if why, ok := errors.AsType[*obstacle](err); ok {
		return nil, nil, why
	}
	if len(u.allWrites()) == 0 {
		return u, nil, nil
	}
	if len(c.twins) > 0 {
		u.cautions = append(u.cautions, fmt.Sprintf("only its amounts tell the %s from %s", c.object, listSome(c.twins)))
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
	plans, why := p.plans(u, c.object)
	for i := range plans {
		plans[i].copies = c.copies
	}
	return u, plans, why
}

// sitesOf returns where an object has each amount of a block from. One that is not written is nil.
func (p *planner) sitesOf(o *gitops.Object, block path) (sites []*site) {
	for _, amount := range amountPaths {
		sites = append(sites, p.siteAt(o, block.with(amount...)))
	}
	return sites
}
