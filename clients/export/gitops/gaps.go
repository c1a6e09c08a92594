package gitops

import (
	"cmp"
	"fmt"
	"maps"
	"regexp"
	"slices"
	"strings"

	"go.yaml.in/yaml/v4"
	"sigs.k8s.io/kustomize/api/types"
)

// This file keeps track of patches for objects that cannot be rendered. Take a kustomization with a remote base, and a patch that sets the
// memory of the Deployment web from that base. The export downloads nothing, so the base is missing. Such a missing part is a "gap". A
// chart or a plugin can be one too. Kustomize would refuse the patch, because it finds no Deployment web. But the patch is where the size
// has to be edited.
//
// Kustomize builds a copy of the kustomization, which is called the stage. A level is one kustomization that is being copied. The patch
// gets around the build in these steps:
//
//  1. The level's scope records which objects are on the stage, and whether there is a gap (addGap).
//  2. filterPatch sees that web is not on the stage, but may be in the gap. It keeps the patch from Kustomize, and puts it into l.unstaged.
//  3. addStandIn adds a dummy object to the stage. An overlay with namePrefix: prod- renames the dummy, as it would have renamed web.
//  4. After the build, resolveStandIn replaces the dummy by an Object for the patch, with the name prod-web. That Object shows what the
//     patch sets, and that an edit of it reaches something.

// Patch says which objects outside the repository a patch is for.
type Patch struct {
	// IsExact says that it is a strategic merge patch for one object, whose kind and name are in the Object. Otherwise the Object's Kind
	// and Name are the regular expressions of the patch's target, and its Tree has the patch under the key "patch".
	IsExact bool
}

// MayChange reports whether o is a patch that may apply to the object with a kind and a name. A malformed pattern may match anything.
func (o *Object) MayChange(kind, name string) bool {
	matches := func(pattern, text string) bool {
		isMatch, err := regexp.MatchString("^(?:"+pattern+")$", text)
		return pattern == "" || isMatch || err != nil
	}
	return o.Patch != nil && matches(o.Kind, kind) && matches(o.Name, name)
}

type kindAndName struct{ kind, name string }

// scope is what the patches of a kustomization can refer to.
type scope struct {
	declared map[kindAndName]bool // the staged objects, by each name that they have had
	hasGaps  bool
}

func newScope() *scope { return &scope{declared: map[kindAndName]bool{}} }

// mayLack reports whether an object is not among the staged ones, but may come from a gap.
func (s *scope) mayLack(kind, name string) bool {
	return s.hasGaps && !s.declared[kindAndName{kind, name}]
}

func (s *scope) include(inner *scope) {
	maps.Copy(s.declared, inner.declared)
	s.hasGaps = s.hasGaps || inner.hasGaps
}

// rename adds the names that namePrefix and nameSuffix give to the declared objects. Each level of kustomizations may double the number of
// names, so it stops at a number that no real repository reaches.
func (s *scope) rename(prefix, suffix string) {
	const mostNames = 100_000
	if prefix+suffix == "" || len(s.declared) > mostNames {
		return
	}
	for _, o := range slices.Collect(maps.Keys(s.declared)) {
		s.declared[kindAndName{o.kind, prefix + o.name + suffix}] = true
	}
}

// addGap records that something is missing from the kustomization that is being staged (a level). paths are the parts of the repository
// that the missing part may use. The export does not edit those.
func (l *level) addGap(gap, details string, paths ...string) {
	l.scope.hasGaps = true
	l.problems = append(l.problems, l.withPaths(renderedWithout(l.file, gap, details), paths...))
}

// filterPatch returns the documents of a patch that Kustomize is to apply. Those that may be for an object in a gap are recorded in
// l.unstaged. A patch with a target may be in both, because Kustomize accepts a target that matches nothing.
func (l *level) filterPatch(documents []*yaml.Node, target *types.Selector) (kept []*yaml.Node) {
	for _, document := range documents {
		o := patchObject(TreeOf(document), target)
		isStaged := IsCRD(document) || !l.scope.mayLack(o.Kind, o.Name)
		if l.scope.hasGaps && !isStaged {
			l.unstaged = append(l.unstaged, o)
		}
		if target != nil || !l.scope.hasGaps || isStaged { // A target need not match anything.
			kept = append(kept, document)
		}
	}
	return kept
}

var literalName = regexp.MustCompile(`^[\w.-]+$`)

// patchObject returns the object that stands for a patch. The target may be nil.
func patchObject(patch any, target *types.Selector) Object {
	o := newObject(Map(patch))
	if target != nil {
		o.Kind, o.Name, o.Namespace = target.Kind, target.Name, target.Namespace
	}
	o.Patch = &Patch{IsExact: o.Tree != nil && literalName.MatchString(o.Kind) && literalName.MatchString(o.Name)}
	if !o.Patch.IsExact {
		o.Tree = map[string]any{"patch": patch}
	}
	return o
}

const (
	standInGroup = "stand-in.tidemark.dev"
	standInName  = "tidemark-stand-in"
)

// addStandIn adds a dummy object, the "stand-in", to a kustomization that has Helm releases or patches which Kustomize is not given
// (l.unstaged). Those still need the namespace, namePrefix and nameSuffix of all kustomizations above them. Kustomize applies these to the
// stand-in, and resolveStandIn copies them from there.
func (l *level) addStandIn(_, to *types.Kustomization) error {
	if len(l.unstaged) == 0 {
		return nil
	}
	kind := fmt.Sprint("StandIn", len(l.standIns))
	l.standIns[kind] = l.unstaged
	name, err := l.write(l.file, fmt.Appendf(nil, "apiVersion: %s/v1\nkind: %s\nmetadata:\n  name: %s\n", standInGroup, kind, standInName))
	to.Resources = append(to.Resources, name)
	return err
}

// resolveStandIn replaces a stand-in from Kustomize's output by the releases and patches that it represents. It returns any other object
// unchanged.
func (s *stage) resolveStandIn(built Object) []Object {
	unstaged := s.standIns[built.Kind]
	if unstaged == nil || !built.Is(standInGroup, built.Kind) {
		return []Object{built}
	}
	prefix, suffix, _ := strings.Cut(built.Name, standInName)
	objects := slices.Clone(unstaged)
	for i := range objects {
		o := &objects[i]
		switch {
		case o.Release != nil:
			release := *o.Release
			release.NamePrefix, release.NameSuffix = prefix, suffix
			o.Release = &release
		case o.Patch.IsExact:
			o.Name = prefix + o.Name + suffix
		case o.Name != "":
			o.Name = regexp.QuoteMeta(prefix) + "(?:" + o.Name + ")" + regexp.QuoteMeta(suffix) // The name is a regular expression.
		}
		o.Namespace = cmp.Or(built.Namespace, o.Namespace)
	}
	return objects
}
