package manifest

import (
	"fmt"
	"slices"
	"strconv"
	"strings"

	kubeyaml "sigs.k8s.io/yaml"

	"github.com/tidemark-project/tidemark/clients/export/gitops"
	"github.com/tidemark-project/tidemark/internal/kube"
	"github.com/tidemark-project/tidemark/internal/kube/operator"
	"github.com/tidemark-project/tidemark/internal/model"
)

// This file words the obstacles: why the export cannot write the size of a service, and what the owner can do about that. They appear in
// the text for the pull request. Where a patch would solve the problem, the obstacle includes that patch, ready to paste.
//
// A service is one container of a workload, and a "block" is the map with its requests and limits (its "amounts"). A match is a rendered
// object that may be its manifest. The Root of an object is the deployment of a directory or a file that has produced it, and the Deployer
// of that root is the object of Flux or Argo CD that deploys it. An object with Release set is a Helm release, whose tree is its values.
// MadeBy is the release whose chart has rendered an object.

// obstacle is why a service is left out, and the one thing to do about that.
type obstacle struct {
	cause       string // the heading under which the text groups it with similar obstacles, or ""
	why, remedy string
	snippet     string // the YAML that the remedy refers to, if any
	edit        string // what would be written, if that is known
	isFinal     bool   // no edit for another service can remove it, so the export does not try this service again
	isMissing   bool   // the repository shows no sign of the service
}

func (o *obstacle) Error() string { return o.why }

// under sets the heading of the obstacle, and returns the obstacle.
func (o *obstacle) under(cause string) *obstacle {
	o.cause = cause
	return o
}

// These remedies are the same for all services, so that the text can say them once.
const (
	anyMarker = "`# tidemark: SERVICE`"
	markIt    = "put the comment " + anyMarker + " on the block with its requests and limits, provided that no other workload gets that block"
)

// These are the causes that several obstacles have.
const (
	causeShared       = "the size is shared with another container"
	causeAmbiguous    = "the repository has the workload several times"
	causeBlockInDoubt = "the block with the size is in doubt"
)

// listSome names the first few of some things, and counts the others.
func listSome(names []string) string {
	const few = 4
	names = slices.Compact(slices.Sorted(slices.Values(names)))
	if len(names) > few {
		names = append(names[:few-1], strconv.Itoa(len(names)-few+1)+" more")
	}
	if len(names) == 1 {
		return names[0]
	}
	return strings.Join(names[:len(names)-1], ", ") + " and " + names[len(names)-1]
}

// notFound returns the obstacle of a service without any candidate. problems are the parts of the repository that cannot be rendered.
func notFound(e Entry, problems []gitops.Problem) *obstacle {
	w := e.GetWorkload()
	o := &obstacle{cause: "the workload was not found", isMissing: true, isFinal: true, remedy: markIt}
	switch {
	case w == nil:
		o.why = "no source has reported its workload"
	case e.isSidecar() && kube.IsInjected(w.GetContainer()):
		o.why, o.remedy = "its container is injected into the pods", "set its size where the injector reads it"
	default:
		o.why = fmt.Sprintf("the repository deploys no %s with this name, namespace and container, and no Helm release that is known to make one", w.GetKind())
		o.addUnrendered(problems)
	}
	return o
}

// addUnrendered rewords the obstacle of a workload that was not found, if a part of the repository that cannot be rendered may deploy it.
func (o *obstacle) addUnrendered(problems []gitops.Problem) {
	const mostNamed = 2
	var messages []string
	for _, problem := range problems {
		if problem.MayDeployAnything && len(messages) < mostNamed {
			messages = append(messages, problem.Message)
		}
	}
	if len(messages) > 0 {
		o.why = "the workload is in nothing that was rendered, but " + strings.Join(messages, "; and ")
		o.remedy = "keep the size in a file of plain YAML that is passed as values, and " + markIt
	}
}

// ambiguous returns the obstacle of a service with several candidates. It names the files from which their deployments start, and not the
// objects. Many services have those files in common, so the text can group them.
func (m *matcher) ambiguous(found []match) *obstacle {
	o := &obstacle{cause: causeAmbiguous, remedy: markIt}
	var starts, environments []string
	for _, c := range found {
		starts = append(starts, c.object.Root.Start())
		if name := c.object.Root.Environment; name != "" && !slices.Contains(environments, name) {
			environments = append(environments, name)
		}
	}
	first, last := found[0].object, found[len(found)-1].object
	switch {
	case !slices.ContainsFunc(found, func(c match) bool { return c.object != first }): // All candidates are in one object.
		o.why = fmt.Sprintf("the %s has several blocks that may be its own", first)
		return o
	case len(m.narrowToDirectory(found)) < len(found): // The candidates in the directory of --write come first in the list.
		o.why = fmt.Sprintf("the %s is in the directory, but the %s has the amounts of the cluster", first, last)
		o.remedy = "check that the server sees the cluster of that directory, and wait until the repository is deployed there"
		return o
	case len(environments) == len(found):
		o.why = "the cluster may be any of the environments " + listSome(environments)
	case slices.Min(starts) == slices.Max(starts): // All start from the same file.
		o.why = starts[0] + " deploys it several times"
		hasOtherDeployer := func(c match) bool { return c.object.Root.Deployer != first.Root.Deployer }
		if d := first.Root.Deployer; d != nil && d.Kind == "Application" && !slices.ContainsFunc(found, hasOtherDeployer) {
			return o // No environment or root chooses among the sources of one Application.
		}
	default:
		o.why = "it is deployed from each of " + listSome(starts)
	}
	if m.Environment == "" {
		o.remedy = "name the cluster's environment with --environment, such as prod for values-prod.yaml or overlays/prod, or " + markIt
	} else if len(m.repository.Roots) == 0 {
		o.remedy = "name the file or directory from which the cluster is deployed with --root, or " + markIt
	}
	return o
}

// noBlock returns the obstacle of a service whose Helm release is known, but not which block of the values it gets.
func noBlock(c match) *obstacle {
	if len(c.inDoubt) == 0 {
		return &obstacle{
			why: fmt.Sprintf("it seems to be from the %s, but no block in those values has its amounts or the name of its container", c.object),
			remedy: markIt + "; if the chart has a value for each amount, put it on each of those; and if the container has the chart's defaults, " +
				"first add `resources: {}` where the chart reads that",
		}
	}
	var names []string
	for _, block := range c.inDoubt {
		names = append(names, block.String())
	}
	return &obstacle{why: fmt.Sprintf("several blocks in the values of the %s fit it: %s", c.object, listSome(names)), remedy: markIt}
}

// describe names a place that an edit for the object own would change too, because it gets its amount from the same line of a file. That is
// another object, or another container or value in own.
func (dest destination) describe(own *gitops.Object) string {
	block := dest.path.parent(2)
	switch name := block.parent(1).with("name").text(dest.object.Tree); {
	case dest.object != own && own.MadeBy != nil && dest.object.MadeBy == own.MadeBy:
		return "the " + dest.object.Kind + " " + dest.object.Name
	case dest.object != own:
		return "the " + dest.object.String()
	case name != "" && dest.object.Release == nil:
		return "the container " + name
	default:
		return dest.path.String()
	}
}

// withOwnPatch returns an obstacle whose remedy is to give an object a size of its own, if possible by a patch that only its root gets. u
// has the values to write. others are the further places that get the same block, if there are any.
//
// The first cases of the switch are those in which a patch would not help, and they return another remedy. The next three find the place
// for the patch: the root's kustomization, a Kustomization of Flux, or an Application of Argo CD. The rest of the function builds the
// patch.
func withOwnPatch(why string, u *update, o *gitops.Object, others []destination) *obstacle {
	root := o.Root
	// If another root reads this root's kustomization, a patch there would reach that root too.
	isSharedFile := slices.ContainsFunc(others, func(dest destination) bool {
		return dest.object.Root != root && dest.object.Root.Reads(root.Kustomization)
	})
	isSharedInRoot := slices.ContainsFunc(others, func(dest destination) bool { return dest.object.Root == root })
	// The values of a Flux HelmRelease are patched in that object, below spec.values.
	target, tree, prefix := o, u.tree, path(nil)
	if o.Release != nil && o.Release.HelmRelease != nil {
		target, prefix = o.Release.HelmRelease, path{"spec", "values"}
		tree = map[string]any{"spec": map[string]any{"values": u.tree}}
	}
	var (
		place      string
		hasPatches bool
	)
	switch {
	case slices.ContainsFunc(others, func(dest destination) bool { return dest.object == o }):
		return &obstacle{why: why, remedy: "give it a block of its own"}
	case o.MadeBy != nil && slices.ContainsFunc(others, func(dest destination) bool { return dest.object.MadeBy == o.MadeBy }):
		return &obstacle{why: why, remedy: "give each workload of the chart a value of its own"}
	case o.MadeBy != nil && o.Release == nil:
		return &obstacle{why: why, remedy: "give its release values of its own, such as an empty file that only it reads"}
	case root.HasReplacements && isSharedInRoot:
		return &obstacle{why: why, remedy: "give it a block of its own, which no replacement copies"}
	case target.Release != nil:
		values := encode(partialTree(u.tree, nil, u.allWrites(), nil))
		return &obstacle{why: why, remedy: "add these values where only its own release reads them", snippet: values}
	case root.Kustomization != "" && !isSharedFile:
		place, hasPatches = root.Kustomization, root.HasPatches
	case root.Deployer != nil && root.Deployer.Kind == "Kustomization":
		place, hasPatches = "the spec of the "+root.String(), gitops.Get(root.Deployer.Tree, "spec", "patches") != nil
	case root.Deployer != nil && root.Deployer.Kind == "Application" && root.Kustomization != "":
		place = "the field kustomize in the source of the " + root.String()
		hasPatches = gitops.Get(root.Deployer.Tree, "spec", "source", "kustomize", "patches") != nil
	case slices.ContainsFunc(others, func(dest destination) bool {
		return dest.object.Root.Path != root.Path && dest.object.Root.Reads(root.Kustomization)
	}):
		return &obstacle{why: why, remedy: "give each environment that includes " + root.Path + " a patch with requests and limits of its own"}
	default:
		return &obstacle{why: why, remedy: "give it a file or an overlay of its own"}
	}
	var writes []write
	for _, w := range u.allWrites() {
		w.path = prefix.with(w.path...)
		writes = append(writes, w)
	}
	// Kustomize adds the root's prefix and suffix only after its patches, so the patch needs the name without them.
	name := strings.TrimSuffix(strings.TrimPrefix(target.Name, root.NamePrefix), root.NameSuffix)
	selector := map[string]any{"kind": target.Kind, "name": name}
	if group := model.APIGroup(operator.KindOf(target.APIVersion, target.Kind)); group != "" {
		selector["group"] = group
	}
	if slices.ContainsFunc(others, func(dest destination) bool { return dest.object.Root == root && dest.object.Name == o.Name }) {
		selector["namespace"] = target.Namespace
	}
	patch := map[string]any{"target": selector, "patch": encode(patchFor(target, name, tree, writes))}
	// A second key "patches" would be accepted, but would hide the first. So print only the item for the list that exists.
	if hasPatches {
		return &obstacle{why: why, remedy: "add this item to the end of the list patches in " + place, snippet: encode([]any{patch})}
	}
	return &obstacle{why: why, remedy: "add this patch to " + place, snippet: encode(map[string]any{"patches": []any{patch}})}
}

// patchFor returns a patch that sets some values in an object. That is a strategic merge patch, unless a value is in a list of a custom
// resource. Kustomize would replace that whole list, so the result is a JSON patch then.
func patchFor(o *gitops.Object, name string, tree any, writes []write) any {
	_, mergesLists := workloadKinds[operator.KindOf(o.APIVersion, o.Kind)]
	isInList := func(w write) bool {
		for depth := range w.path {
			if gitops.Items(w.path[:depth].in(tree)) != nil {
				return true
			}
		}
		return false
	}
	if mergesLists || !slices.ContainsFunc(writes, isInList) {
		patch := gitops.Map(partialTree(tree, nil, writes, nil))
		patch["apiVersion"], patch["kind"], patch["metadata"] = o.APIVersion, o.Kind, map[string]any{"name": name}
		return patch
	}
	var operations []any
	added := map[string]bool{}
	for _, w := range writes {
		// A JSON patch can add only to a map that exists. So go up to the outermost missing key, and add everything below it at once.
		at := w.path
		for gitops.Map(at.parent(1).in(tree)) == nil {
			at = at.parent(1)
		}
		if !added[at.pointer()] {
			added[at.pointer()] = true
			operations = append(operations, map[string]any{"op": "add", "path": at.pointer(), "value": partialTree(tree, at, writes, nil)})
		}
	}
	return operations
}

// partialTree returns the content of a patch for the part of a tree at a path: only the written values, with the maps and lists that lead
// to them. If the result is a map, it also has the fields of seed, which may be nil.
func partialTree(tree any, at path, writes []write, seed map[string]any) any {
	writes = slices.DeleteFunc(slices.Clone(writes), func(w write) bool { return !w.path.hasPrefix(at) })
	if len(writes) == 1 && len(writes[0].path) == len(at) {
		if number, err := strconv.Atoi(writes[0].value); err == nil && writes[0].isNumber {
			return number
		}
		return writes[0].value
	}
	if items := gitops.Items(at.in(tree)); items != nil {
		// Kustomize moves the items of a patch to the front of their list, so the patch names those before them too.
		last := 0
		for _, w := range writes {
			index, _ := strconv.Atoi(w.path[len(at)])
			last = max(last, index)
		}
		var list []any
		for i, item := range items[:last+1] {
			list = append(list, partialTree(tree, at.with(strconv.Itoa(i)), writes, map[string]any{"name": gitops.Text(item, "name")}))
		}
		return list
	}
	if seed == nil {
		seed = map[string]any{}
	}
	for _, w := range writes {
		seed[w.path[len(at)]] = partialTree(tree, w.path[:len(at)+1], writes, nil)
	}
	return seed
}

func encode(tree any) string {
	encoded, _ := kubeyaml.Marshal(tree) // Maps, lists, texts and numbers cannot fail.
	return string(encoded)
}
