package manifest

import (
	"fmt"
	"slices"
	"strings"

	"github.com/tidemark-project/tidemark/clients/export/gitops"
)

// A repository often has the same workload several times: for each environment, in examples, and as test data. This file decides which of
// these candidates the cluster runs. For example, the Deployment web may be rendered from base, overlays/staging and overlays/prod. With
// --environment prod, the last one is chosen. The caller takes these steps:
//
//  1. isCopy drops the objects that only look like the workload, such as examples.
//  2. narrow keeps the candidates with the best evidence. Most of the logic is there.
//  3. joinCopies merges the remaining ones if they are meant to have the same size, as in two clusters of one environment.
//  4. checkRoot refuses the chosen one if its chart cannot be rendered, or if its files may serve other clusters too.
//
// A candidate (the type match) is a rendered object with the path of its "block", the map with the requests and limits (the "amounts"). An
// Entry is the new size of a service, which is one container of a workload. m.Environment is the value of --environment, and
// m.repository.Roots are the values of --root. These facts about a candidate's object are the evidence:
//
//   - Root is the deployment of a directory or a file that has produced it. Root.Deployer is the object of Flux or Argo CD that deploys it.
//   - Root.IsReached says that the root counts as deployed.
//   - Root.IsOf(name) says that a cluster, a directory or a file of values on the way to the root has that name.
//   - Release is set if the object is no workload, but stands for the values of a Helm release.
//   - isAssumed says that the object is from a chart that is in the repository, but that nothing there installs. Only such an object has a
//     Root.Environment, such as prod if it is rendered with values-prod.yaml.

// narrow returns the candidates for which there is the best evidence. For a candidate that is a Helm release, it also looks up the
// service's block in the values.
//
// It applies one filter after the other, the strongest evidence first. A filter with prefer keeps all candidates if none passes it.
func (m *matcher) narrow(e Entry, found []match) []match {
	for i := range found {
		if found[i].object.Release != nil {
			m.findBlock(e, &found[i])
		}
	}
	// Drop the candidates that fit by name alone, unused patches, and those that lose to a deployed candidate.
	found = prefer(found, func(c match) bool { return !m.sharesOnlyItsName(e, c) && !isUnusedPatch(c) })
	found = prefer(found, func(c match) bool { return !m.isOutranked(e, c, found) })
	// Prefer the candidates of the environment. If the user has given it a name other than the cluster's, first drop the assumed releases
	// of all other environments.
	name := m.environmentOf(e)
	if name != e.GetWorkload().GetCluster() {
		found = slices.DeleteFunc(found, func(c match) bool { return c.object.Root.Environment != "" && !c.object.Root.IsOf(name) })
	}
	all := prefer(found, func(c match) bool { return c.object.Root.IsOf(name) })
	// Keep the candidates that are most certain to be deployed.
	found = slices.DeleteFunc(slices.Clone(all), func(c match) bool {
		return slices.ContainsFunc(all, func(other match) bool { return m.deploymentRank(e, other.object) > m.deploymentRank(e, c.object) })
	})
	// The rest are equally certain to be deployed. Break the tie by these filters, one for each function below:
	//
	//  1. The object names its namespace.
	//  2. It is a rendered object, or a release with the same name as a rendered one.
	//  3. Its labels do not contradict the workload's.
	//  4. Its root is named after the cluster.
	//  5. Its root itself has the name of the environment, or its deployment starts in a directory of that name.
	//  6. It is assumed, and its environment is a word of the namespace, as prod is of shop-prod.
	for _, fits := range []func(*gitops.Object) bool{
		func(o *gitops.Object) bool { return o.Namespace != "" },
		func(o *gitops.Object) bool { return o.Release == nil || hasNameOfRenderedRelease(o, found) },
		func(o *gitops.Object) bool { return hasLabelsOf(e, o) },
		func(o *gitops.Object) bool { return o.Root.IsOf(e.GetWorkload().GetCluster()) },
		func(o *gitops.Object) bool { return o.Root.StartsIn(name) },
		func(o *gitops.Object) bool {
			return isAssumed(o) && hasWord(e.GetWorkload().GetNamespace(), o.Root.Environment)
		},
	} {
		found = prefer(found, func(c match) bool { return fits(c.object) })
	}
	return slices.Concat(found, m.assumedAlternatives(e, found, all))
}

// environmentOf returns the name that the user has given to the cluster of a service with --environment, or else the cluster's own name.
func (m *matcher) environmentOf(e Entry) string {
	if m.Environment != "" && m.selected[locationOf(e)] {
		return m.Environment
	}
	return e.GetWorkload().GetCluster()
}

// isOutranked reports whether a candidate should be dropped because its root does not count as deployed, whatever its directory is called.
//
// With --root, the user has said what is deployed, so the candidate is dropped for every service in the namespaces that are exported.
// Without that flag, the candidate may be deployed after all: another repository may deploy production, and this one only the test
// environment. It is then dropped only if it is an overlay of a deployed candidate, and has amounts that the service has never had.
func (m *matcher) isOutranked(e Entry, c match, found []match) bool {
	root := c.object.Root
	if root.IsReached {
		return false
	}
	if len(m.repository.Roots) > 0 {
		return m.selected[locationOf(e)]
	}
	isItsBase := func(other match) bool {
		return other.object.Root.IsReached && root.Reads(other.object.Root.Kustomization)
	}
	return slices.ContainsFunc(found, isItsBase) && !m.hasPresentAmounts(e, c.object, c.block) && !m.hadAmounts(e, c.object, c.block)
}

// deploymentRank says how certain it is that an object is deployed, from 0 for a guess to 4.
func (m *matcher) deploymentRank(e Entry, o *gitops.Object) int {
	switch {
	case isAssumed(o):
		return 0
	case o.IsIncluded:
		return 1 // It is from a base, which other kustomizations include.
	case isLoose(o) && isOfHelm(e) && m.kindOf(o) == nil:
		return 2 // Helm manages the workload, so a plain manifest that nothing includes may be the saved output of a chart.
	case !o.Root.IsReached:
		return 3
	default:
		return 4
	}
}

// joinCopies merges the chosen matches into one, if they are all meant to have the same size (see areCopies). The first match then has the
// other objects as its copies. Otherwise joinCopies returns the matches unchanged.
//
// One Application of Argo CD may be listed in two places of the repository, so that its objects are rendered twice (IsListedWith). Such a
// second listing becomes a copy even if it is only among all candidates, and not among the chosen ones.
func (m *matcher) joinCopies(chosen, all []match) []match {
	if len(chosen) == 0 {
		return nil
	}
	first := chosen[0]
	for _, c := range chosen[1:] {
		if !slices.Equal(c.block, first.block) || !m.areCopies(c.object, first.object) {
			return chosen
		}
		first.copies = append(first.copies, c.object)
	}
	for _, c := range all {
		if c.object.IsListedWith(first.object) && !slices.Contains(first.copies, c.object) {
			first.copies = append(first.copies, c.object)
		}
	}
	return []match{first}
}

// areCopies reports whether two objects are meant to have the same size.
func (m *matcher) areCopies(a, b *gitops.Object) bool {
	switch {
	case a.IsListedWith(b):
		return true
	case a.Root == b.Root, !a.Root.MentionsSameEnvironments(b.Root):
		return false // The user may have named a directory such as clusters, which has both staging and prod.
	case a.Root.IsOf(m.Environment) && b.Root.IsOf(m.Environment):
		return true
	default:
		areNamed := len(m.repository.Roots) > 0 && a.Root.IsReached && b.Root.IsReached
		return areNamed && a.Root.Cluster == b.Root.Cluster
	}
}

// location is a namespace of a cluster.
type location struct{ cluster, namespace string }

func locationOf(e Entry) location {
	return location{e.GetWorkload().GetCluster(), e.GetWorkload().GetNamespace()}
}

// assumedAlternatives returns the assumed releases that the workload may be from, although the repository installs a release like it. For
// example, Flux may install a chart for staging, while a script installs it with values-prod.yaml into the same namespace of another
// cluster.
func (m *matcher) assumedAlternatives(e Entry, best, all []match) (others []match) {
	if len(best) != 1 || isAssumed(best[0].object) || releaseOf(best[0].object) == nil {
		return nil
	}
	root, w := best[0].object.Root, e.GetWorkload()
	// There is no doubt if the installed release is named after the cluster or the environment, or if the user has named the roots.
	if root.IsOf(w.GetCluster()) || root.IsOf(m.Environment) || len(m.repository.Roots) > 0 {
		return nil
	}
	// Nor is there any if one of its files of values is named after a word of the namespace, as values-prod.yaml is for shop-prod.
	isEnvironment := func(word string) bool { return !strings.Contains(root.Path, word) && root.IsNamedAfter(word) }
	if slices.ContainsFunc(strings.Split(w.GetNamespace(), "-"), isEnvironment) {
		return nil
	}
	for _, c := range all {
		hasOwnValues := isAssumed(c.object) && c.object.Root.IsNamedAfter(c.object.Root.Environment)
		if hasOwnValues && m.hasPresentAmounts(e, c.object, c.block) {
			others = append(others, c)
		}
	}
	return others
}

// hasNameOfRenderedRelease reports whether a release that is not rendered has the same name as a rendered one among the candidates. It then
// probably makes the same workloads.
func hasNameOfRenderedRelease(o *gitops.Object, found []match) bool {
	return !isPart(o) && slices.ContainsFunc(found, func(other match) bool {
		return other.object.Release == nil && other.object.MadeBy != nil && other.object.MadeBy.Name == o.Name
	})
}

// isLoose reports whether an object is from a file that nothing includes.
func isLoose(o *gitops.Object) bool {
	isManifest := o.Patch == nil && releaseOf(o) == nil
	return isManifest && o.Root.Kustomization == "" && o.Root.Deployer == nil
}

// isOfHelm reports whether the labels of the workload in the cluster say that Helm has installed it.
func isOfHelm(e Entry) bool {
	w := e.workload()
	return w.ManagedBy() == "Helm" || w.Label("heritage") == "Helm" || w.Label("helm.toolkit.fluxcd.io/name") != ""
}

// isCopy reports whether an object only looks like the workload, as an example or the saved output of Helm or kubectl does. An object that
// Flux or Argo CD deploys is never such a lookalike. This has nothing to do with the copies of joinCopies, which are all deployed.
func (m *matcher) isCopy(e Entry, o *gitops.Object) bool {
	if o.Root.Deployer != nil || o.Patch != nil || releaseOf(o) != nil {
		return false
	}
	if len(m.repository.Roots) > 0 && o.Root.IsReached && !isLoose(o) {
		return false // The user has said with --root that it is deployed.
	}
	if isOfHelm(e) && m.kindOf(o) == nil && !mentionsHelm(o) {
		return true // The workload has Helm's labels, which it cannot have got from this plain manifest.
	}
	if !isLoose(o) || m.repository.IsNamed(o.Root.Path) {
		return false // Something includes it, or the user has passed exactly this path to --write.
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
	// The same files may be deployed to several clusters, while the size was computed for one. That is accepted only if the user has named
	// their directory or file of values with --environment.
	root, why := o.Root.Repeated()
	if root == nil || root.IsNamedAfter(m.Environment) {
		return nil
	}
	remedy := "give the cluster a directory or a file of values of its own"
	if m.Environment == "" {
		remedy += "; or, if one size suits all clusters of an environment, name its directory or file with --environment"
	}
	return &obstacle{cause: "several clusters may get the same size", why: why, remedy: remedy}
}

// checkEnvironment refuses a value of --environment that nothing in the repository is named after. The export would otherwise ignore the
// flag, and choose among the candidates by their amounts alone. selected has the namespaces of the services that are exported.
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
