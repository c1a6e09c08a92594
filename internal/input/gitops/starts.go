package gitops

import (
	"context"
	"maps"
	"path"
	"slices"
)

// This file finds the roots that no object of the repository deploys. Somebody applies those by hand, or from another repository.

// findStarts returns the closure of each start. It tries every kustomization and every file, and drops those that another one reaches.
func (r *Rendering) findStarts(ctx context.Context) (closures []*closure, err error) {
	outer, inner, overlays := r.sortKustomizations()
	reached := map[string]bool{}
	for _, file := range slices.Concat(outer, slices.DeleteFunc(slices.Clone(r.repository.files), IsKustomization)) {
		if reached[file] {
			continue
		}
		c, err := r.follow(ctx, start{file: file})
		if err != nil {
			return nil, err
		}
		if len(c.objects)+len(c.problems) == 0 {
			continue
		}
		if len(c.reached) > 1 {
			closures = slices.DeleteFunc(closures, func(earlier *closure) bool { return c.reached[earlier.start.file] })
		}
		closures = append(closures, c)
		maps.Copy(reached, c.reached)
	}
	deployed := map[string]bool{}
	for _, c := range closures {
		for _, o := range c.objects {
			deployed[o.Root.Kustomization] = true
		}
	}
	for _, file := range inner {
		if deployed[file] || !reached[file] {
			continue
		}
		c, err := r.follow(ctx, start{file: file, isIncluded: true, isOverlay: overlays[path.Dir(file)]})
		if err != nil {
			return nil, err
		}
		closures = append(closures, c)
	}
	return closures, nil
}

// sortKustomizations returns the kustomizations that no other includes, and then the rest. Components are in neither list.
//
// The overlays are directories that look like an environment from which another one is derived, as a standby may be from production: each
// sets a namespace, includes a base, and is all that a directory beside it includes.
func (r *Rendering) sortKustomizations() (outer, inner []string, overlays map[string]bool) {
	included, isOverlay, hasDerived := map[string]bool{}, map[string]bool{}, map[string]bool{}
	var all []string
	for _, name := range r.repository.files {
		if !IsKustomization(name) {
			continue
		}
		var tree map[string]any
		if file, err := r.newReading().parse(name); err == nil { // Building it will report the error.
			tree = firstMap(file)
		}
		if Text(tree, "kind") != "Component" {
			all = append(all, name)
		}
		own, bases := path.Dir(name), []string(nil)
		for _, entry := range slices.Concat(texts(tree, "resources"), texts(tree, "bases"), texts(tree, "transformers"), texts(tree, "generators")) {
			directory, ok := r.repository.directory(path.Join(own, entry))
			if ok && directory != own {
				included[directory] = true
			}
			if ok && !isWithin(directory, own) {
				bases = append(bases, directory)
			}
		}
		isOverlay[own] = len(bases) > 0 && Text(tree, "namespace") != ""
		if len(bases) == 1 && path.Dir(bases[0]) == path.Dir(own) {
			hasDerived[bases[0]] = true
		}
	}
	maps.DeleteFunc(isOverlay, func(directory string, _ bool) bool { return !hasDerived[directory] })
	for _, name := range all {
		if included[path.Dir(name)] {
			inner = append(inner, name)
		} else {
			outer = append(outer, name)
		}
	}
	return outer, inner, isOverlay
}

// findDeployedBases finds the included kustomizations that are probably deployed by themselves too. That is so if one names a namespace
// that all who include it replace, as when staging is an overlay of production.
func (r *Rendering) findDeployedBases() {
	roots := map[string]map[*Root]bool{} // that have objects in a namespace
	for _, o := range r.Objects {
		if o.IsIncluded {
			continue
		}
		if roots[o.Namespace] == nil {
			roots[o.Namespace] = map[*Root]bool{}
		}
		roots[o.Namespace][o.Root] = true
	}
	for _, o := range r.Objects {
		if !o.IsIncluded || o.Namespace == "" || o.Namespace == "default" { // Tools write "default" where nobody has chosen.
			continue
		}
		o.IsIncluded = false
		for root := range roots[o.Namespace] {
			o.IsIncluded = o.IsIncluded || root.Reads(o.Root.Kustomization)
		}
	}
}
