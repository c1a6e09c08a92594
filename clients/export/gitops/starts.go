package gitops

import (
	"context"
	"maps"
	"path"
	"slices"
)

// This file finds the "starts" of a repository: the kustomizations, files and charts that none of its objects deploys. Somebody applies
// those by hand, or from another repository.
//
// Only rendering shows what is a start. So each candidate is rendered with all that it deploys, which gives its "closure". The files that
// were read for that are "reached", and are no starts. Suppose that apps/web is tried first, and becomes a start. Later clusters/prod is
// tried, and has an Application that deploys apps/web. Its closure reaches apps/web, which is therefore dropped again (dropReachedBy).
//
// findStarts tries the candidates in this order:
//
//  1. The kustomizations that no other includes, then the files of Helmfile, then all other files that are not reached yet.
//  2. The charts and files of Helm values that nothing installs (tryCharts).
//  3. The kustomizations that others include, such as a base. These are the exception: they are kept although they are reached, because
//     somebody may apply them directly too. Their objects get IsIncluded, which means "probably deployed only through an overlay".
//
// IsIncluded is left unset for a kustomization that looks like an environment (see sortKustomizations), or that the user has named with
// --root. After rendering, findDeployedBases clears it for further objects. The Root of an object is the directory, file or chart that it
// was rendered from.

// search has the starts that no other one has reached so far.
type search struct {
	*Rendering
	closures []*closure
	reached  map[string]bool // the files that any closure has read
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

// dropReachedBy records the files that a closure has read, and removes the other starts that are among them.
func (s *search) dropReachedBy(c *closure) {
	maps.Copy(s.reached, c.reached)
	if len(c.reached) < 2 {
		return // It has read only its own file.
	}
	s.closures = slices.DeleteFunc(s.closures, func(other *closure) bool { return other != c && c.reached[other.start.file] })
}

// tryCharts adds "assumed" releases, for the charts and files of values that nothing in the repository installs, and that a script probably
// does. It first renders Flux's HelmReleases, so that their charts and values count as reached.
func (s *search) tryCharts(ctx context.Context) error {
	if err := s.installHelmReleases(ctx, s.closures); err != nil {
		return err
	}
	// programs are the templates that cannot be rendered, such as those of Helmfile. They may install the charts that they name.
	var programs []Problem
	for _, c := range slices.Clone(s.closures) {
		// The closure may have reached more files through its HelmReleases. Skip it if an earlier turn of this loop has dropped it.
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
			// A program installs the chart with unknown values. The export edits no file that the program may use, so no release is needed.
			continue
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
	// A base that only overlays include may still be applied by itself. So render it alone too, with its objects marked as included.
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
// overlays has the directories that are included, but look like an environment of their own. For example, envs/standby may include
// envs/prod, which is deployed too. Such a directory sets a namespace, includes a base, and is itself the only base of a directory beside
// it.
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
// For example, production may set the namespace prod, and staging may include it and set the namespace staging. Nothing that includes
// production then deploys to prod, so production itself must be deployed.
func (r *Rendering) findDeployedBases() {
	roots := map[string]map[*Root]bool{} // by namespace, the roots that deploy objects into it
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
		// The object stays included only if a root that includes its kustomization deploys to the same namespace.
		o.IsIncluded = false
		for root := range roots[o.Namespace] {
			o.IsIncluded = o.IsIncluded || root.Reads(declaringRoot(o).Kustomization)
		}
	}
}

// declaringRoot returns the root of an object. If Flux has rendered the object from a chart, it returns the root of the HelmRelease
// instead.
func declaringRoot(o *Object) *Root {
	if deployer := o.Root.Deployer; deployer != nil && isHelmRelease(deployer) && o.Root.Kustomization == "" {
		return deployer.Root
	}
	return o.Root
}
