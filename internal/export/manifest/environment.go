package manifest

import (
	"fmt"
	"slices"
	"strings"

	"github.com/tidemark-project/tidemark/internal/export/gitops"
)

// A repository often has the same workload several times: for each environment, in examples, and as test data. This file tells which
// of them the cluster runs.

// narrow returns the candidates for which there is the best evidence, with the blocks of releases.
func (m *matcher) narrow(e Entry, found []match) []match {
	for i := range found {
		if found[i].object.Release != nil {
			m.findBlock(e, &found[i])
		}
	}
	found = prefer(found, func(c match) bool { return !m.sharesOnlyItsName(e, c) })
	found = prefer(found, func(c match) bool { return !isStrayPatch(c) })
	if isOfHelm(e) && slices.ContainsFunc(found, func(c match) bool { return c.isLabelled && !isAssumed(c.object) }) {
		found = prefer(found, func(c match) bool { return !isLoose(c.object) || m.kindOf(c.object) != nil })
	}
	all := m.narrowToEnvironment(e, found)
	found = prefer(all, func(c match) bool { return c.object.Namespace != "" })
	found = prefer(found, func(c match) bool { return !isAssumed(c.object) })
	found = prefer(found, func(c match) bool { return c.object.Release == nil || isUnrenderedTwin(c, found) })
	found = prefer(found, func(c match) bool { return !c.object.IsIncluded })
	found = prefer(found, func(c match) bool { return hasLabelsOf(e, c.object) })
	found = prefer(found, func(c match) bool { return c.object.Root.IsOf(e.GetWorkload().GetCluster()) })
	found = prefer(found, func(c match) bool {
		return isAssumed(c.object) && hasWord(e.GetWorkload().GetNamespace(), c.object.Root.Environment)
	})
	return slices.Concat(found, m.assumedRivals(e, found, all))
}

// narrowToEnvironment returns the candidates of the environment that the user has named, or that has the name of the cluster.
func (m *matcher) narrowToEnvironment(e Entry, found []match) []match {
	name := e.GetWorkload().GetCluster()
	if m.Environment != "" && m.selected[locationOf(e)] {
		name = m.Environment
		found = slices.DeleteFunc(found, func(c match) bool { return c.object.Root.Environment != "" && !c.object.Root.IsOf(name) })
		found = prefer(found, func(c match) bool { return c.object.Root.IsOf(name) })
	}
	return prefer(found, func(c match) bool { return name != "" && c.object.Root.Environment == name })
}

// location is a namespace of a cluster.
type location struct{ cluster, namespace string }

func locationOf(e Entry) location {
	return location{e.GetWorkload().GetCluster(), e.GetWorkload().GetNamespace()}
}

// assumedRivals returns the assumed releases that the workload may be from, although the repository installs one like it. A script may
// install production into the same namespace of another cluster.
func (m *matcher) assumedRivals(e Entry, best, all []match) (rivals []match) {
	if len(best) != 1 || isAssumed(best[0].object) || releaseOf(best[0].object) == nil {
		return nil
	}
	root, w := best[0].object.Root, e.GetWorkload()
	if root.IsOf(w.GetCluster()) || root.IsOf(m.Environment) {
		return nil
	}
	isEnvironment := func(word string) bool { return !strings.Contains(root.Path, word) && root.IsNamedAfter(word) }
	if slices.ContainsFunc(strings.Split(w.GetNamespace(), "-"), isEnvironment) {
		return nil
	}
	for _, c := range all {
		hasOwnValues := isAssumed(c.object) && c.object.Root.IsNamedAfter(c.object.Root.Environment)
		if hasOwnValues && m.hasPresentAmounts(e, c.object, c.block) {
			rivals = append(rivals, c)
		}
	}
	return rivals
}

// isUnrenderedTwin reports whether a release that is not rendered has the name of one that is, and so probably the same workloads.
func isUnrenderedTwin(c match, found []match) bool {
	return !isPart(c.object) && slices.ContainsFunc(found, func(other match) bool {
		return other.object.Release == nil && other.object.MadeBy != nil && other.object.MadeBy.Name == c.object.Name
	})
}

// isLoose reports whether an object is from a file that nothing includes.
func isLoose(o *gitops.Object) bool {
	isManifest := o.Patch == nil && releaseOf(o) == nil
	return isManifest && o.Root.Kustomization == "" && o.Root.Deployer == nil
}

func isOfHelm(e Entry) bool {
	w := e.workload()
	return w.ManagedBy() == "Helm" || w.Label("heritage") == "Helm" || w.Label("helm.toolkit.fluxcd.io/name") != ""
}

// isCopy reports whether an object only looks like the workload: nothing deploys it, and something speaks against it.
func (m *matcher) isCopy(e Entry, o *gitops.Object) bool {
	if o.Root.Deployer != nil || o.Patch != nil || releaseOf(o) != nil {
		return false
	}
	if isOfHelm(e) && m.kindOf(o) == nil && !mentionsHelm(o) {
		return true
	}
	if !isLoose(o) || m.repository.IsNamed(o.Root.Path) {
		return false
	}
	if gitops.Text(o.Tree, "metadata", "uid") != "" {
		return true // It is the saved output of kubectl.
	}
	return m.repository.IsSample(o.Root.Path)
}

// mentionsHelm reports whether a manifest has Helm's labels itself, as one does that began as the output of a chart.
func mentionsHelm(o *gitops.Object) bool {
	return containsValue(o.Tree, func(value any) bool { return gitops.Text(value) == "Helm" })
}

// checkRoot returns why no size can be written for an object, whatever its files are, or nil.
func (m *matcher) checkRoot(o *gitops.Object) *obstacle {
	if o.Release != nil && o.Release.Failure != "" {
		return &obstacle{cause: "the chart cannot be rendered", why: o.Release.Failure, remedy: "correct that, or " + markIt}
	}
	root, why := o.Root.Repeated()
	if root == nil || root.IsNamedAfter(m.Environment) {
		return nil
	}
	return &obstacle{
		cause: "several clusters may get the same size", why: why,
		remedy: "give the cluster a directory or a file of values of its own; or, if one size suits all clusters of an environment, " +
			"name its directory or file with --environment",
	}
}

// checkEnvironment refuses a name that the repository does not have, as the export would then go by the amounts alone.
func checkEnvironment(name string, rendering *gitops.Rendering, selected map[location]bool) error {
	if name == "" {
		return nil
	}
	clusters := map[string]bool{}
	for place := range selected {
		clusters[place.cluster] = true
	}
	if len(clusters) > 1 {
		return fmt.Errorf("--environment says what one cluster is, but the services are in %d: choose one with --cluster", len(clusters))
	}
	if slices.ContainsFunc(rendering.Objects, func(o *gitops.Object) bool { return o.Root.IsOf(name) }) {
		return nil
	}
	return fmt.Errorf("--environment: the repository deploys nothing from a directory %s or a file such as values-%[1]s.yaml, "+
		"and nothing to a cluster of that name", name)
}
