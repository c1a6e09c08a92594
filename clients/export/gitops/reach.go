package gitops

import (
	"fmt"
	"maps"
	"path"
	"path/filepath"
	"slices"
	"strings"
)

// The export renders everything in a repository, since any part may share a file with another. But not all of it runs in a cluster. This
// file answers two questions about the result:
//
//   - Is it deployed? An old overlay may be left that nobody uses. MarkReached marks the rest, from the paths that the user has named with
//     --root (NameRoots, markFrom), or else from what Flux or Argo CD deploy (isEntry).
//   - Are two rendered objects really one? IsListedWith recognizes an Application that the repository lists twice.
//
// A Root is one rendered directory or file, and has nothing to do with the paths in Repository.Roots, which are those of --root. Suppose
// that clusters/prod/kustomization.yaml has an Application for apps/web. The root apps/web then has that Application as its "deployer", and
// the root clusters/prod as its "parent". The file at the top, clusters/prod/kustomization.yaml, is the "start" of both roots.

const maxNamedRoots = 100

// NameRoots sets the files and directories from which the cluster is deployed. They are paths on the disk.
func (r *Repository) NameRoots(names []string) error {
	if len(names) > maxNamedRoots {
		return fmt.Errorf("there are more than %d: name a directory above them", maxNamedRoots)
	}
	for _, name := range names {
		absolute, err := realPath(name)
		if err != nil {
			return err
		}
		relative, ok := r.relative(absolute)
		if !ok {
			return fmt.Errorf("%s: %w", name, errOutside)
		}
		r.Roots = append(r.Roots, relative)
	}
	return nil
}

// realPath returns an absolute path without links.
func realPath(name string) (string, error) {
	resolved, err := filepath.EvalSymlinks(name)
	if err == nil {
		resolved, err = filepath.Abs(resolved)
	}
	if err == nil {
		resolved, err = filepath.EvalSymlinks(resolved) // The working directory may have links too.
	}
	return resolved, err
}

// isNamedRoot reports whether the user has named just this kustomization, or its directory.
func (r *Repository) isNamedRoot(kustomization string) bool {
	return slices.Contains(r.Roots, kustomization) || slices.Contains(r.Roots, path.Dir(kustomization))
}

// MarkReached sets IsReached of the roots that count as deployed. The first rule that applies decides:
//
//   - If the user has named paths with --root, the roots that follow from those paths count. A path that leads to nothing is an error.
//   - If Flux or Argo CD deploys any directory of the repository, the roots whose start leads to a deployer count.
//   - Otherwise all roots count.
func (r *Rendering) MarkReached() error {
	if len(r.repository.Roots) > 0 {
		for _, name := range r.repository.Roots {
			if !r.markFrom(name) {
				return fmt.Errorf("--root: nothing that can be rendered is deployed from %s", name)
			}
		}
		return nil
	}
	isEntry := map[string]bool{}
	for _, o := range r.Objects {
		if r.isEntry(o.Root.start, o.Root.Deployer) {
			isEntry[o.Root.start] = true
		}
	}
	for _, o := range r.Objects {
		o.Root.IsReached = isEntry[o.Root.start] || !r.deploysDirectories
	}
	return nil
}

// isEntry reports whether a deployer, which may be nil, shows that a cluster is deployed from its start. A HelmRelease does not, as an
// unused overlay may have one too. Nor does a deployer in a directory of examples.
func (r *Rendering) isEntry(start string, deployer *Object) bool {
	return deployer != nil && !isHelmRelease(deployer) && !r.repository.IsSample(start)
}

// markFrom marks the roots that begin in a file or a directory, or follow from a deployer in it. It reports whether there are any.
func (r *Rendering) markFrom(name string) (found bool) {
	declaredIn := map[kindAndName][]string{}
	for _, file := range append(slices.Clip(r.repository.filesIn(name)), name) {
		objects, _ := r.newReading().objects(file) // What cannot be read declares nothing.
		for _, o := range objects {
			declaredIn[kindAndName{o.Kind, o.Name}] = append(declaredIn[kindAndName{o.Kind, o.Name}], file)
		}
	}
	isNamed := func(root *Root) bool {
		if isWithin(root.start, name) || root.Path == name || root.Kustomization == name {
			return true
		}
		d := root.Deployer
		return d != nil && slices.ContainsFunc(declaredIn[kindAndName{d.Kind, d.Name}], d.Root.Reads)
	}
	for _, o := range r.Objects {
		// An object with IsIncluded is from a base that was rendered alone. It is deployed only through its overlays.
		for root := o.Root; root != nil && !o.IsIncluded; root = root.parent() {
			if isNamed(root) {
				o.Root.IsReached, found = true, true
			}
		}
	}
	return found
}

// IsListedWith reports whether two objects are the same object in the cluster, because their Application reaches Argo CD on two paths. For
// example, a parent Application may deploy the file with that Application, while a kustomization lists the same file.
//
// It first checks that the objects are rendered alike by the same Application. It then climbs to the first ancestors that differ, and
// checks whether those belong to one installation of Argo CD.
func (o *Object) IsListedWith(other *Object) bool {
	a, b := o.Root, other.Root
	// Roots with the same input share one output, so an equal index means the same rendered object.
	isAlike := a.output == b.output && o.index == other.index && o.Namespace == other.Namespace
	if a == b || !isAlike || !a.isSameApplication(b) {
		return false
	}
	for a.isSameApplication(b) {
		a, b = a.parent(), b.parent()
	}
	if !slices.ContainsFunc(slices.Collect(maps.Keys(a.files)), b.Reads) {
		return false // The ancestors share no file, so each declares an Application of its own.
	}
	if a.Deployer == nil {
		a, b = b, a
	}
	if a.Deployer != nil && b.Deployer == nil && a.Path == b.Path {
		// An Application deploys the directory as plain files. Its kustomization is then unused, and was only rendered as a start.
		return true
	}
	// Two installations of Argo CD may use the same name for different clusters, such as in-cluster. Only the paths and the names of the
	// ancestors tell them apart. Take them for one installation if their starts are in the same part of the repository, their deployers are
	// not two copies with one name, and neither mentions an environment that the other does not.
	areTogether := isWithin(a.start, path.Dir(b.start)) || isWithin(b.start, path.Dir(a.start))
	haveOneName := a.Deployer != nil && b.Deployer != nil && a.Deployer.Name == b.Deployer.Name
	return areTogether && !haveOneName && a.MentionsSameEnvironments(b)
}

// isSameApplication reports whether two roots come from Applications with the same name, destination and source path. A root's id is its
// start followed by those.
func (r *Root) isSameApplication(other *Root) bool {
	return r.application != nil && other.application != nil && strings.TrimPrefix(r.id, r.start) == strings.TrimPrefix(other.id, other.start)
}

// MentionsSameEnvironments reports whether the names of two roots contain the same of the usual words for environments, such as prod.
func (r *Root) MentionsSameEnvironments(other *Root) bool {
	return !slices.ContainsFunc([]string{"prod", "prd", "live", "stag", "stg", "test", "dev", "qa", "uat"}, func(word string) bool {
		return strings.Contains(r.String()+r.Cluster, word) != strings.Contains(other.String()+other.Cluster, word)
	})
}
