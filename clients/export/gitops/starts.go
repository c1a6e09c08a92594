package gitops

import (
	"context"
	"maps"
	"path"
	"slices"
)

// This file finds the "starts" of a repository: the kustomizations, files and charts that none of its objects deploys. Somebody applies
// those by hand, or from another repository. Each candidate is rendered with all that it deploys, which gives its "closure". A candidate
// that the closure of another one reads is no start.

// search has the starts that no other one has reached so far.
type search struct {
	*Rendering
	closures []*closure
	reached  map[string]bool
}

// try adds a start, unless it deploys nothing.
func (s *search) try(ctx context.Context, candidate start) error {
	c, err := s.follow(ctx, candidate)
	if err != nil || len(c.objects)+len(c.problems) == 0 {
		return err
	}
	s.closures = append(s.closures, c)
	if candidate.release != nil {
		err = s.installHelmReleases(ctx, []*closure{c})
	}
	s.dropReachedBy(c)
	return err
}

// dropReachedBy removes the starts that are a part of a closure.
func (s *search) dropReachedBy(c *closure) {
	maps.Copy(s.reached, c.reached)
	if len(c.reached) < 2 {
		return
	}
	s.closures = slices.DeleteFunc(s.closures, func(other *closure) bool { return other != c && c.reached[other.start.file] })
}

// tryCharts adds the assumed releases, after all that the repository installs.
func (s *search) tryCharts(ctx context.Context) error {
	if err := s.installHelmReleases(ctx, s.closures); err != nil {
		return err
	}
	var programs []Problem
	for _, c := range slices.Clone(s.closures) {
		if len(c.reached) > 1 && slices.Contains(s.closures, c) {
			s.dropReachedBy(c)
		}
		programs = append(programs, slices.DeleteFunc(slices.Clone(c.problems), func(p Problem) bool { return !p.MayDeployAnything })...)
	}
	charts := s.installableCharts()
	values := s.findValuesFiles(charts, s.reached)
	for _, directory := range charts {
		isInstalled := slices.ContainsFunc(programs, func(p Problem) bool { return p.MayInclude(path.Join(directory, "Chart.yaml")) })
		if isInstalled && !s.chartIn(directory).makesDeployers {
			continue // Its values are unknown, and the problem keeps all edits out of it.
		}
		for _, assumed := range s.assumedStarts(directory, values[directory], s.reached) {
			if err := s.try(ctx, assumed); err != nil {
				return err
			}
		}
	}
	return nil
}

// findStarts returns the closure of each start. It tries every kustomization, file and chart, and drops those that another one reaches.
func (r *Rendering) findStarts(ctx context.Context) ([]*closure, error) {
	outer, inner, overlays := r.sortKustomizations()
	s := &search{Rendering: r, reached: map[string]bool{}}
	helmfiles := slices.DeleteFunc(slices.Clone(r.repository.programs), func(name string) bool { return !isHelmfile(name) })
	for _, file := range slices.Concat(outer, helmfiles, slices.DeleteFunc(slices.Clone(r.repository.files), IsKustomization)) {
		if s.reached[file] || r.repository.IsPartOfChart(file) {
			continue
		}
		if err := s.try(ctx, start{file: file}); err != nil {
			return nil, err
		}
	}
	if err := s.tryCharts(ctx); err != nil {
		return nil, err
	}
	closures, reached := s.closures, s.reached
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
		c, err := r.follow(ctx, start{file: file, isIncluded: true, isOverlay: overlays[path.Dir(file)] || r.repository.isNamedRoot(file)})
		if err != nil {
			return nil, err
		}
		closures = append(closures, c)
	}
	return closures, nil
}

// sortKustomizations returns the kustomizations that no other includes (outer), and the rest (inner). Components are in neither list.
//
// overlays has the directories that are included, but look like an environment of their own, as production does if a standby is derived
// from it. Such a directory sets a namespace, includes a base, and is itself the only base of a directory beside it.
func (r *Rendering) sortKustomizations() (outer, inner []string, overlays map[string]bool) {
	included, isOverlay, hasDerived := map[string]bool{}, map[string]bool{}, map[string]bool{}
	var all []string
	for _, name := range r.repository.files {
		if !IsKustomization(name) {
			continue
		}
		tree, _ := r.newReading().values(name) // Building it will report the error.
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

// findDeployedBases finds the included kustomizations that are probably deployed by themselves too, and clears IsIncluded of their objects.
// That is so if a kustomization names a namespace, and all that include it replace that namespace, as when staging is an overlay of
// production.
func (r *Rendering) findDeployedBases() {
	roots := map[string]map[*Root]bool{} // that have objects in a namespace
	for _, o := range r.Objects {
		if o.IsIncluded {
			continue
		}
		if roots[o.Namespace] == nil {
			roots[o.Namespace] = map[*Root]bool{}
		}
		roots[o.Namespace][declaringRoot(o)] = true
	}
	for _, o := range r.Objects {
		if !o.IsIncluded || o.Namespace == "" || o.Namespace == "default" { // Tools write "default" where nobody has chosen.
			continue
		}
		o.IsIncluded = false
		for root := range roots[o.Namespace] {
			o.IsIncluded = o.IsIncluded || root.Reads(declaringRoot(o).Kustomization)
		}
	}
}

// declaringRoot returns the root that has an object, or the HelmRelease for its chart.
func declaringRoot(o *Object) *Root {
	if deployer := o.Root.Deployer; deployer != nil && isHelmRelease(deployer) && o.Root.Kustomization == "" {
		return deployer.Root
	}
	return o.Root
}
