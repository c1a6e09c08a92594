package manifest

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strings"

	"github.com/tidemark-project/tidemark/clients/export/gitops"
	"github.com/tidemark-project/tidemark/internal/kube"
	"github.com/tidemark-project/tidemark/internal/kube/operator"
	"github.com/tidemark-project/tidemark/internal/model"
)

// This file finds the manifest of each service among the objects that a repository deploys (its "rendering"). A service is one container of
// a workload, and an Entry is its new size. The result is a match: an object, and the "block" in it, which is the map with the service's
// requests and limits (its "amounts"). Begin with matchAll, which takes these steps for each service:
//
//  1. candidates lists what may be the manifest. For the container web of the Deployment shop/web, that may be the Deployment itself, an
//     operator's custom resource, or the values of a Helm release whose chart is not in the repository.
//  2. choose narrows those down by the environment, by the directory that the user has passed to --write, and by their amounts.
//  3. checkMatch accepts the result if a single candidate is left, and no other service seems to use the same block. Otherwise it returns
//     an obstacle, which tells the user why the size is not written.
//
// The Root of an object is the deployment of a directory or a file that has produced it. These fields tell the sorts of objects apart:
//
//   - Release is set if the object stands for a Helm release. Its Tree is then the values.
//   - MadeBy is the release whose chart has rendered the object.
//   - Patch is set if the object stands for a patch of objects that come from a chart or from another repository.
//   - IsIncluded says that the object is from a Kustomize base, and is probably not deployed as it is there.

// match is a rendered object that may be the workload of a service, and the block in it that has the size.
type match struct {
	object            *gitops.Object
	block             path             // nil if it is unknown which block is the service's
	ruledOutByAmounts []string         // the other candidates that were ruled out only by their amounts
	copies            []*gitops.Object // further listings of the object, or the same in further clusters, which have to change with it

	isLabelled bool // the workload's labels name its release

	// These are set for a release that is not rendered.
	inDoubt   []path // the blocks that fit equally well
	isUnnamed bool   // the block was chosen by its amounts alone, as its keys do not name the service
}

// matcher finds the workloads of services among the objects of a rendering.
type matcher struct {
	*Placer
	ctx        context.Context
	repository *gitops.Repository
	past       map[string][]kube.Resources // the earlier sizes of each service, as far as they were asked for
	selected   map[location]bool           // where the selected services run
	rendering  *gitops.Rendering

	byName    map[objectName][]*gitops.Object
	byGroup   map[objectName][]*gitops.Object   // the same objects, with their API group in place of their kind
	resources map[string][]*gitops.Object       // the custom resources of operators, by namespace
	releases  map[string][]*gitops.Object       // the Helm releases that are not rendered, by namespace
	patches   map[*gitops.Root][]*gitops.Object // the patches that select objects outside the repository by a pattern
	blocks    map[*gitops.Object][]path         // the blocks in the values of each release, once they were asked for

	limitRanges map[string][]*gitops.Object // by namespace
}

type objectName struct{ kind, name string }

func newMatcher(ctx context.Context, p *Placer, repository *gitops.Repository, rendering *gitops.Rendering, past map[string][]kube.Resources) *matcher {
	m := &matcher{
		Placer: p, ctx: ctx, repository: repository, past: past, rendering: rendering,
		byName: map[objectName][]*gitops.Object{}, resources: map[string][]*gitops.Object{}, releases: map[string][]*gitops.Object{},
		patches: map[*gitops.Root][]*gitops.Object{}, blocks: map[*gitops.Object][]path{}, byGroup: map[objectName][]*gitops.Object{},
		limitRanges: map[string][]*gitops.Object{},
	}
	for _, o := range rendering.Objects {
		switch {
		case isRendered(o): // It is a Helm release whose chart is rendered. The objects of that chart are matched instead.
		case o.Release != nil:
			m.releases[o.Namespace] = append(m.releases[o.Namespace], o)
		case o.Patch != nil && !o.Patch.IsExact:
			m.patches[o.Root] = append(m.patches[o.Root], o)
		case o.Kind == "LimitRange":
			if !o.IsIncluded {
				m.limitRanges[o.Namespace] = append(m.limitRanges[o.Namespace], o)
			}
		case m.kindOf(o) != nil:
			m.resources[o.Namespace] = append(m.resources[o.Namespace], o)
		default:
			group, _, _ := strings.Cut(o.APIVersion, "/")
			m.byName[objectName{o.Kind, o.Name}] = append(m.byName[objectName{o.Kind, o.Name}], o)
			m.byGroup[objectName{group, o.Name}] = append(m.byGroup[objectName{group, o.Name}], o)
		}
	}
	return m
}

// kindOf returns the description of an operator's custom resource, or nil if the object is none that Tidemark knows.
func (m *matcher) kindOf(o *gitops.Object) *operator.Kind {
	return operator.Describes(m.Operators, o.APIVersion, o.Kind)
}

// candidates returns all that may be the manifest of a service: objects with the kind and name of its workload, resources of operators, and
// releases that are not rendered. Each is in the workload's namespace, or names none. The block of a release is not set yet.
func (m *matcher) candidates(e Entry) (found []match) {
	w := e.GetWorkload()
	if w == nil {
		return nil
	}
	for _, o := range m.byName[objectName{model.KindName(w.GetKind()), w.GetName()}] {
		isInNamespace := o.Namespace == "" || o.Namespace == w.GetNamespace()
		if isInNamespace && (o.APIVersion == "" || e.workload().MayBe(o.APIVersion, o.Kind)) { // A patch may name no API version.
			found = append(found, match{object: o, block: findContainer(o.Tree, o.Kind, w.GetContainer())})
		}
	}
	for _, o := range inNamespace(m.resources, w.GetNamespace()) {
		found = append(found, m.inResource(e, o)...)
	}
	// Drop the objects without the container. Also drop a patch without amounts, which leaves them to the chart that it is for.
	found = slices.DeleteFunc(found, func(c match) bool {
		return c.block == nil || (c.object.Patch != nil && !hasAmounts(c.block.in(c.object.Tree)))
	})
	found = slices.DeleteFunc(found, func(c match) bool { return m.isCopy(e, c.object) }) // an example, or saved output of Helm or kubectl
	for i, c := range found {
		if c.object.MadeBy != nil {
			found[i].isLabelled, _ = compareLabels(e, c.object.MadeBy)
		}
	}
	return append(found, m.releasesOf(e)...)
}

// inNamespace returns the objects of a namespace, and those whose manifests name none.
func inNamespace(objects map[string][]*gitops.Object, namespace string) []*gitops.Object {
	if namespace == "" {
		return objects[""]
	}
	return slices.Concat(objects[namespace], objects[""])
}

// inResource returns the blocks of a service in an operator's custom resource. Some resources take their pod template from another object,
// such as a Deployment. The blocks are then in that object.
func (m *matcher) inResource(e Entry, o *gitops.Object) (found []match) {
	kind, holders := m.kindOf(o), []*gitops.Object{o}
	if templateKind, name := kind.TemplateRef(o.Tree); name != "" {
		holders = m.beside(o, templateKind, name)
	}
	for _, described := range kind.ResourcesIn(o.Tree, e.workload(), e.GetWorkload().GetContainer()) {
		for _, holder := range holders {
			found = append(found, match{object: holder, block: findInResource(holder.Tree, described)})
		}
	}
	return found
}

// beside returns the objects that o may mean when it refers to a kind and a name, as to a ConfigMap. They are in its namespace. If some are
// deployed together with o, in the same root, only those are returned.
func (m *matcher) beside(o *gitops.Object, kind, name string) []*gitops.Object {
	found := slices.DeleteFunc(slices.Clone(m.byName[objectName{kind, name}]), func(other *gitops.Object) bool {
		if other.IsIncluded && other.Root != o.Root {
			return true // It is a base's copy, which is not deployed.
		}
		return other.Namespace != o.Namespace || other.Patch != nil
	})
	return prefer(found, func(other *gitops.Object) bool { return other.Root == o.Root })
}

// prefer returns the items that meet a condition, or all if none does.
func prefer[T any](items []T, meets func(T) bool) []T {
	if len(items) < 2 {
		return items
	}
	if preferred := slices.DeleteFunc(slices.Clone(items), func(item T) bool { return !meets(item) }); len(preferred) > 0 {
		return preferred
	}
	return items
}

// sharesOnlyItsName reports whether a candidate is a release that has nothing in common with the workload but its name. The workload's
// labels do not name the release, no block of its values fits, and none looks like a change of the size that is not deployed yet.
func (m *matcher) sharesOnlyItsName(e Entry, c match) bool {
	hasBlock := c.block != nil || len(c.inDoubt) > 0
	if hasBlock || c.isLabelled {
		return false
	}
	return !m.mayBeAhead(e, c)
}

// isUnusedPatch reports whether a candidate seems to be a patch that no kustomization uses: nothing includes its file, and its container
// has no image.
func isUnusedPatch(c match) bool {
	_, isInPod := podSpecAround(c.object.Tree, c.block)
	return isLoose(c.object) && isInPod && c.block.parent(1).with("image").text(c.object.Tree) == ""
}

// hasLabelsOf reports whether no label of an object contradicts the workload's.
func hasLabelsOf(e Entry, o *gitops.Object) bool {
	for name, value := range gitops.Map(o.Tree, "metadata", "labels") {
		if strings.HasSuffix(name, "version") || strings.HasSuffix(name, "chart") {
			continue // The repository may have a newer version than the cluster.
		}
		if inCluster := e.workload().Label(name); inCluster != "" && inCluster != gitops.Text(value) {
			return false
		}
	}
	return true
}

// choose returns the best candidates of a service that is to be written. If the directory of --write points to one candidate and the
// amounts to another, it returns both, and the service is left out as ambiguous.
func (m *matcher) choose(e Entry) []match {
	all := m.candidates(e)
	found := m.narrow(e, slices.Clone(all))
	inDirectory, fitting := m.narrowToDirectory(found), m.narrowByAmounts(e, found)
	both := slices.DeleteFunc(slices.Clone(inDirectory), func(c match) bool {
		return !slices.ContainsFunc(fitting, func(other match) bool { return other.object == c.object && slices.Equal(other.block, c.block) })
	})
	if len(both) == 0 {
		return slices.Concat(inDirectory, fitting)
	}
	// Candidates that are meant to have the same size, as in two clusters of one environment, become one match. If one match is left, note
	// the candidates that only the amounts have ruled out, so that the reviewer can be warned.
	both = m.joinCopies(both, all)
	for _, c := range inDirectory {
		if len(both) == 1 && c.object != both[0].object && !slices.Contains(both[0].copies, c.object) {
			both[0].ruledOutByAmounts = append(both[0].ruledOutByAmounts, "the "+c.object.String())
		}
	}
	return both
}

// narrowToDirectory prefers the candidates that have a file in the directory of --write. Among those, it prefers the ones that are deployed
// from exactly that directory.
func (m *matcher) narrowToDirectory(found []match) []match {
	found = prefer(found, func(c match) bool { return slices.ContainsFunc(c.object.Files(), m.repository.Covers) })
	return prefer(found, func(c match) bool { return m.repository.IsNamed(c.object.Root.Path) })
}

// matching is the result of matchAll.
type matching struct {
	candidates map[string][]match   // by service
	matches    map[string]match     // for the services whose block has been found
	obstacles  map[string]*obstacle // for the other services
	// claimed has the services that are deployed from each object, and addClaim adds to it. That matters for an object of a base, which
	// other kustomizations include: it counts as deployed only if a service runs from it. Unlike the claims in matchAll, which find shared
	// blocks, this is about whole objects.
	claimed map[gitops.ID][]string
}

// isDeployed reports whether a change of an object matters.
func (m matching) isDeployed(o *gitops.Object) bool {
	if isRendered(o) {
		return false // Its values count only through its objects.
	}
	return !o.IsIncluded || len(m.claimed[o.ID()]) > 0
}

func (m matching) addClaim(o *gitops.Object, e Entry) {
	if !slices.Contains(m.claimed[o.ID()], e.GetService()) {
		m.claimed[o.ID()] = append(m.claimed[o.ID()], e.GetService())
	}
}

// claim identifies a block. A service "claims" a block if it seems to get its size from there.
type claim struct {
	object gitops.ID
	block  string
}

// matchAll finds the block of each chosen service, which is one whose size is to be written. The fleet has all known services. They matter
// because a block must not be edited for one service if another one is deployed from it too. There are three passes:
//
//  1. Find the candidates of the chosen services.
//  2. For each block in those objects, collect the services of the fleet that seem to be deployed from it. These are the claims.
//  3. Accept the match of a chosen service if it is the only candidate, and no other service claims its block.
//
// For example, the workloads shop-web and shop-worker may both fit the only block in the values of the release shop. Both then claim that
// block, and it is not edited, even if only shop-web is chosen.
func (m *matcher) matchAll(fleet, chosen []Entry) matching {
	result := matching{matches: map[string]match{}, obstacles: map[string]*obstacle{}, claimed: map[gitops.ID][]string{}}
	// narrowed has the candidates of each chosen service, and wanted has the objects of those candidates. wanted maps a copy (the same
	// object in a further cluster or listing) to the object that represents it, and any other object to itself.
	narrowed, wanted := map[string][]match{}, map[*gitops.Object]*gitops.Object{}
	result.candidates = narrowed
	for _, e := range chosen {
		narrowed[e.GetService()] = m.choose(e)
		for _, c := range narrowed[e.GetService()] {
			wanted[c.object] = cmp.Or(wanted[c.object], c.object)
			for _, o := range c.copies {
				wanted[o] = c.object
			}
		}
	}
	claims := map[claim][]Entry{}
	for _, e := range fleet {
		found, isChosen := narrowed[e.GetService()]
		if !isChosen {
			found = m.candidates(e)
			if !slices.ContainsFunc(found, func(c match) bool { return wanted[c.object] != nil || c.object.IsIncluded }) {
				continue // It can neither share a block with a chosen service, nor show that a base is deployed.
			}
			// Narrow as choose does, but without the directory of --write.
			found = m.narrowByAmounts(e, m.narrow(e, found))
		}
		for _, c := range found {
			// A service runs directly from this base, so the base counts as deployed.
			if c.object.IsIncluded && m.isEvident(e, c) {
				result.addClaim(c.object, e)
			}
			for _, block := range append(slices.Clip(c.inDoubt), c.block) {
				// A service claims the block only if all its candidates are this object or its copies. If it has another candidate, it is
				// presumably deployed from that one.
				o := wanted[c.object]
				if o != nil && !slices.ContainsFunc(found, func(other match) bool { return wanted[other.object] != o }) {
					key := claim{o.ID(), block.pointer()}
					claims[key] = append(claims[key], e)
				}
			}
		}
	}
	for _, e := range chosen {
		found := narrowed[e.GetService()]
		if why := m.checkMatch(e, found, claims); why != nil {
			result.obstacles[e.GetService()] = why
			continue
		}
		result.matches[e.GetService()] = found[0]
		result.addClaim(found[0].object, e)
	}
	return result
}

// isEvident reports whether there is more evidence for a candidate than its kind and name: its namespace, or its amounts.
func (m *matcher) isEvident(e Entry, c match) bool {
	return c.object.Namespace != "" || m.hasPresentAmounts(e, c.object, c.block) || m.hadAmounts(e, c.object, c.block)
}

// checkMatch returns nil if the candidates of a service identify one block that only this service uses, and otherwise the obstacle.
func (m *matcher) checkMatch(e Entry, found []match, claims map[claim][]Entry) *obstacle {
	if len(found) == 0 {
		return notFound(e, m.rendering.Problems)
	}
	c := found[0]
	if len(found) > 1 {
		return m.ambiguous(found)
	}
	if why := m.checkRoot(c.object); why != nil {
		return why
	}
	if c.block == nil {
		return noBlock(c).under(causeBlockInDoubt)
	}
	if _, err := resourcesAt(c.object.Tree, c.block); err == nil && !m.isEvident(e, c) {
		return &obstacle{
			cause:  causeBlockInDoubt,
			why:    fmt.Sprintf("the %s names no namespace and has other amounts than the cluster, so it may be another workload", c.object),
			remedy: "give it its namespace, or " + markIt,
		}
	}
	var others []string
	for _, other := range claims[claim{c.object.ID(), c.block.pointer()}] {
		if other.GetService() != e.GetService() && !isSameContainer(other, e) {
			others = append(others, other.GetService())
		}
	}
	if len(others) > 0 {
		return &obstacle{
			cause:  causeShared,
			why:    fmt.Sprintf("its block in the %s may also be that of %s", c.object, listSome(others)),
			remedy: "give each service a block of its own, and mark it with a comment such as " + anyMarker,
		}
	}
	return m.checkPatches(e, c)
}

func isSameContainer(a, b Entry) bool {
	return model.SameWorkload(a.GetWorkload(), b.GetWorkload()) && a.GetWorkload().GetContainer() == b.GetWorkload().GetContainer()
}

// checkPatches returns an obstacle if the workload itself is not rendered, and a patch may change its resources afterwards.
func (m *matcher) checkPatches(e Entry, c match) *obstacle {
	if c.object.Release == nil && c.object.Patch == nil {
		return nil
	}
	setsAmounts := func(value any) bool {
		return hasAmounts(value) || strings.Contains(gitops.Text(value, "path"), "/resources")
	}
	for _, patch := range m.patches[c.object.Root] {
		if patch.MayChange(model.KindName(e.GetWorkload().GetKind()), e.GetWorkload().GetName()) && containsValue(patch.Tree, setsAmounts) {
			return &obstacle{
				why:    fmt.Sprintf("a patch of %s may change its resources, and the workload cannot be rendered to see what that does", c.object.Root),
				remedy: markIt,
			}
		}
	}
	return nil
}
