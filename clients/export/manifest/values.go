package manifest

import (
	"cmp"
	"maps"
	"regexp"
	"slices"
	"strings"

	"github.com/tidemark-project/tidemark/clients/export/gitops"
	"github.com/tidemark-project/tidemark/internal/kube"
)

// This file finds the size of a service in the values of a Helm release whose chart is not in the repository.
//
// Such a chart cannot be rendered, so nothing proves which block (a map with requests and limits) a container gets. The block is inferred
// in two steps. Take the workload argocd-repo-server, and a release argocd whose values have server.resources and repoServer.resources:
//
//  1. releasesOf finds the release, by the workload's labels or by its name.
//  2. findBlock finds the block. It prefers one with the requests and limits (the "amounts") that the container has in the cluster. If both
//     blocks have those, the type naming compares their keys with the words repo and server, and repoServer.resources wins.
//
// A service is one container of a workload. An Entry has its new size, and Entry.Unchanged its size in the cluster. A release is a
// gitops.Object whose Tree is its values. A match is a release with the block that was found.

// releasesOf returns the releases that may have made the workload of a service. A release that the workload's labels name wins. Otherwise
// those win with the longest name that is a part of the workload's name.
func (m *matcher) releasesOf(e Entry) (found []match) {
	if e.isSidecar() && kube.IsInjected(e.GetWorkload().GetContainer()) {
		return nil // A webhook adds this container, so its size is in no values of the workload's chart.
	}
	longest := 0
	for _, o := range inNamespace(m.releases, e.GetWorkload().GetNamespace()) {
		isLabelled, isExcluded := compareLabels(e, o)
		length := nameInCommon(e, o)
		if isLabelled {
			length = 1 << 10 // No name is as long.
		}
		if isExcluded || length == 0 || length < longest {
			continue
		}
		if length > longest { // The workload web-cache is rather from the release web-cache than from web.
			found, longest = nil, length
		}
		found = append(found, match{object: o, isLabelled: isLabelled})
	}
	return found
}

// compareLabels reports whether the labels of a workload name a release, or else whether they name another one.
func compareLabels(e Entry, o *gitops.Object) (isLabelled, isExcluded bool) {
	w := e.workload()
	if name := w.Label("helm.toolkit.fluxcd.io/name"); name != "" {
		flux, namespace := o.Release.HelmRelease, w.Label("helm.toolkit.fluxcd.io/namespace")
		if flux == nil || flux.Name != name {
			return false, true
		}
		isLabelled = namespace == "" || flux.Namespace == "" || flux.Namespace == namespace
		return isLabelled, !isLabelled
	}
	names := []string{w.Label("app.kubernetes.io/instance"), w.Label("release"), w.Label("argocd.argoproj.io/instance")}
	if slices.Contains(names, o.Name) || (o.Release.Application != "" && slices.Contains(names, o.Release.Application)) {
		return true, false
	}
	// The labels have another name. That excludes the release only if Helm has set them, because operators give these labels values of
	// their own. There is one more exception (isRelabelled). When Argo CD deploys a kustomization, it overwrites the labels with the name
	// of its Application. A release inside that kustomization does not know this name.
	isRelabelled := o.Release.HelmRelease == nil && o.Root.Deployer != nil && o.Root.Kustomization != ""
	return false, isOfHelm(e) && cmp.Or(names[0], names[1]) != "" && !isRelabelled
}

// nameInCommon returns the length of the release's name if the workload's name contains it, and otherwise 0.
func nameInCommon(e Entry, o *gitops.Object) (length int) {
	for _, name := range namesOf(o) {
		if hasWord(e.GetWorkload().GetName(), name) {
			length = max(length, len(name))
		}
	}
	return length
}

// namesOf returns the names from which a chart usually makes those of its workloads.
func namesOf(o *gitops.Object) []string {
	return []string{o.Name, gitops.Text(o.Tree, "fullnameOverride"), gitops.Text(o.Tree, "global", "fullnameOverride")}
}

// blocksOf returns the blocks in the values of a release. Those of a part that is switched off do not count.
func (m *matcher) blocksOf(o *gitops.Object) []path {
	if _, ok := m.blocks[o]; ok {
		return m.blocks[o]
	}
	m.blocks[o] = nil
	walk(o.Tree, nil, func(at path, value any) bool {
		if len(at) == 0 {
			return true
		}
		isEmpty := gitops.Text(value) == "" && len(gitops.Map(value))+len(gitops.Items(value)) == 0
		isEmptyBlock := isEmpty && gitops.Items(value) == nil && at[len(at)-1] == "resources"
		if hasAmounts(value) || isEmptyBlock {
			m.blocks[o] = append(m.blocks[o], slices.Clone(at))
			return false
		}
		return gitops.Text(value, "enabled") != "false"
	})
	return m.blocks[o]
}

// findBlock sets c.block to the block of a service in a release. If several blocks fit, it sets c.inDoubt instead. These blocks fit:
//
//  1. Those that have the service's present amounts, or else its earlier ones. Of several, those count whose keys name the service best.
//  2. Those with any amounts under the name of the container, such as containers.web.resources.
//  3. If there are none so far, the empty blocks whose keys name the service.
//
// If the only fitting block is under keys about something else, such as metrics.resources, its amounts may be equal by chance. c.isUnnamed
// is then set. If the values also have a block or a part that is named after the service, both go into c.inDoubt.
func (m *matcher) findBlock(e Entry, c *match) {
	o, names := c.object, namingOf(e, c.object)
	filter := func(meets func(path) bool) []path {
		return slices.DeleteFunc(slices.Clone(m.blocksOf(o)), func(block path) bool { return !meets(block) })
	}
	// Small amounts are often equal by chance, so a block under another name must have all of them.
	mayFit := func(block path) bool {
		return hasAmounts(block.in(o.Tree)) && (!names.hasForeignWord(block) || hasAllAmounts(e, o, block))
	}
	byAmounts := filter(func(block path) bool { return mayFit(block) && m.hasPresentAmounts(e, o, block) })
	if len(byAmounts) == 0 {
		byAmounts = filter(func(block path) bool { return mayFit(block) && m.hadAmounts(e, o, block) })
	}
	fitting := names.best(byAmounts)
	for _, block := range filter(names.isContainers) {
		isNew := !slices.ContainsFunc(fitting, func(other path) bool { return slices.Equal(other, block) })
		// A chart ignores a key that it does not know. If the block has a limit and the pods have none, for example, the chart probably
		// does not read it. Such a block must not be chosen, but may still put another one in doubt.
		mayBeRead := len(fitting) > 0 || !hasUnusedAmounts(e, o, block)
		if isNew && hasAmounts(block.in(o.Tree)) && mayBeRead {
			fitting = append(fitting, block)
		}
	}
	if len(fitting) == 0 {
		fitting = names.best(filter(func(block path) bool { return !hasAmounts(block.in(o.Tree)) && names.explains(block) }))
	}
	c.isUnnamed = len(fitting) == 1 && names.hasForeignWord(fitting[0]) && names.hits(fitting[0], names.own) == 0
	if c.isUnnamed { // If the values have a part under the service's name, that block is probably another component's, with equal amounts.
		fitting = append(fitting, filter(func(block path) bool { return hasAmounts(block.in(o.Tree)) && names.explains(block) })...)
		fitting = append(fitting, names.ownParts()...)
	}
	if len(fitting) == 1 {
		c.block = fitting[0]
	} else {
		c.inDoubt = fitting
	}
}

// hasAllAmounts reports whether a block has each kind of amount that the service has.
func hasAllAmounts(e Entry, o *gitops.Object, block path) bool {
	written, _ := resourcesAt(o.Tree, block)
	return !lacksAny(withDefaultRequests(written), resourcesOf(e.Unchanged()))
}

// hasUnusedAmounts reports whether a block has a kind of amount that the service lacks.
func hasUnusedAmounts(e Entry, o *gitops.Object, block path) bool {
	written, _ := resourcesAt(o.Tree, block)
	return lacksAny(resourcesOf(e.Unchanged()), written)
}

// lacksAny reports whether some resources lack a request or a limit that others have.
func lacksAny(r, others kube.Resources) bool {
	lacks := func(amount, other int64) bool { return amount == 0 && other > 0 }
	lacksCPU := lacks(r.CPURequest, others.CPURequest) || lacks(r.CPULimit, others.CPULimit)
	lacksMemory := lacks(r.MemoryRequest, others.MemoryRequest) || lacks(r.MemoryLimit, others.MemoryLimit)
	return lacksCPU || lacksMemory
}

// naming compares the keys that lead to a block with the names of a service. Its tests are these, from the weakest to the strictest. The
// examples are for the container app of the workload argocd-repo-server, in the release argocd:
//
//   - hasForeignWord is false if no key is about something else. That holds for server.resources, but not for redis.resources.
//   - explains also needs each word of the field workload among the keys, as in repoServer.resources.
//   - isContainers also needs the container's name just above the block, as in repoServer.containers.app.resources.
type naming struct {
	tree      any // the values of the release
	container string
	isSidecar bool
	common    []string // the words in the names of the release and the chart, such as argocd
	workload  []string // the other words of the workload's name, such as repo and server
	own       []string // the words in workload, and the other words of the container's name and of the component label
}

// layoutWords are those that charts use for their structure. They say nothing about which container a block is for.
var layoutWords = []string{
	"resources", "container", "containers", "sidecar", "sidecars", "extra", "controllers", "workload", "workloads", "main",
	"deployment", "deployments", "statefulset", "daemonset", "pod", "template", "spec",
}

func namingOf(e Entry, o *gitops.Object) naming {
	w, release := e.GetWorkload(), o.Release
	n := naming{tree: o.Tree, container: w.GetContainer(), isSidecar: e.isSidecar()}
	n.common = wordsOf(append(namesOf(o), release.Chart, release.NamePrefix, release.NameSuffix, gitops.Text(o.Tree, "nameOverride"))...)
	isCommon := func(word string) bool { return slices.Contains(n.common, word) }
	n.workload = slices.DeleteFunc(wordsOf(w.GetName()), isCommon)
	n.own = slices.DeleteFunc(wordsOf(w.GetName(), w.GetContainer(), e.workload().Label("app.kubernetes.io/component")), isCommon)
	if isInitContainer(e.Recommendation) {
		n.common = append(n.common, "init")
	}
	return n
}

var word = regexp.MustCompile(`[A-Z]?[a-z0-9]+|[A-Z]+`)

// wordsOf splits names such as repo-server and repoServer.
func wordsOf(names ...string) (words []string) {
	for _, found := range word.FindAllString(strings.Join(names, " "), -1) {
		words = append(words, strings.ToLower(found))
	}
	return words
}

// keysOf returns the keys that lead to a block, with the name of an item in place of its index.
func (n naming) keysOf(block path) (keys []string) {
	for i, key := range block {
		if gitops.Items(block[:i].in(n.tree)) != nil {
			key = block[:i+1].with("name").text(n.tree)
		}
		keys = append(keys, key)
	}
	return keys
}

// hasForeignWord reports whether a key on the way to a block is about something else than the service.
func (n naming) hasForeignWord(block path) bool {
	isKnown := func(word string) bool {
		return slices.Contains(layoutWords, word) || slices.Contains(n.common, word) || slices.Contains(n.own, word)
	}
	return slices.ContainsFunc(n.keysOf(block), func(key string) bool {
		// A key may also be one word of the name that is written as two, as applicationSet is.
		return !isKnown(strings.ToLower(key)) && slices.ContainsFunc(wordsOf(key), func(word string) bool { return !isKnown(word) })
	})
}

// mayBeOwnPart reports whether a map of values may be for the service: no key is about something else, or the last one is a part of its
// name, as in queues.mail.
func (n naming) mayBeOwnPart(at path) bool {
	if !n.hasForeignWord(at) {
		return true
	}
	last := path{n.keysOf(at)[len(at)-1]}
	return !n.hasForeignWord(last) && n.hits(last, n.own) > 0
}

// hits counts how many of the given words occur in the keys that lead to a block. A key such as repoServer counts as repo and server, and
// also as reposerver.
func (n naming) hits(block path, words []string) (count int) {
	keys := n.keysOf(block)
	inKeys := slices.Concat(wordsOf(keys...), wordsOf(strings.ToLower(strings.Join(keys, " "))))
	for _, word := range slices.Compact(slices.Sorted(slices.Values(words))) {
		if slices.Contains(inKeys, word) {
			count++
		}
	}
	return count
}

// explains reports whether the keys of a block name the service, and nothing else. For example, repoServer.resources explains the workload
// argocd-repo-server of the release argocd.
func (n naming) explains(block path) bool {
	if n.isSidecar && n.hits(block, wordsOf(n.container)) == 0 {
		return false
	}
	return !n.hasForeignWord(block) && n.hits(block, n.workload) == len(slices.Compact(slices.Sorted(slices.Values(n.workload))))
}

// isContainers reports whether a block is the container's by its keys: they name the service, and the key just above the block is the name
// of its container.
func (n naming) isContainers(block path) bool {
	keys := n.keysOf(block)
	return len(keys) > 1 && slices.Equal(wordsOf(keys[len(keys)-2]), wordsOf(n.container)) && n.explains(block)
}

// ownParts returns the maps at the top of the values that are named after the workload, such as worker for the workload shop-worker of the
// release shop.
func (n naming) ownParts() (parts []path) {
	for _, key := range slices.Sorted(maps.Keys(gitops.Map(n.tree))) {
		if len(n.workload) > 0 && gitops.Map(n.tree, key) != nil && slices.Equal(wordsOf(key), n.workload) {
			parts = append(parts, path{key})
		}
	}
	return parts
}

// best returns the blocks whose keys agree most with the names of the service.
func (n naming) best(blocks []path) []path {
	blocks = prefer(blocks, n.explains)
	most := 0
	for _, block := range blocks {
		most = max(most, n.hits(block, n.own))
	}
	return prefer(blocks, func(block path) bool { return n.hits(block, n.own) == most })
}
