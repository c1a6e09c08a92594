package manifest

import (
	"maps"
	"slices"
	"strconv"
	"strings"

	"github.com/tidemark-project/tidemark/clients/export/gitops"
	"github.com/tidemark-project/tidemark/internal/kube/operator"
)

// path leads to a value in a tree, which is decoded YAML: nested map[string]any and []any. A step is the key of a map, or the index of a
// list. An example is spec, template, spec, containers, 0, resources.
type path []string

var pointerEscapes = strings.NewReplacer("~", "~0", "/", "~1")

// pointer returns the path as a JSON pointer.
func (p path) pointer() string {
	var text strings.Builder
	for _, step := range p {
		text.WriteString("/" + pointerEscapes.Replace(step))
	}
	return text.String()
}

// String returns the path with dots, as people write it for Helm values.
func (p path) String() string { return strings.Join(p, ".") }

func (p path) with(steps ...string) path { return slices.Concat(p, steps) }

// parent returns the path without a number of steps at its end. The result is empty if the path has no more than those.
func (p path) parent(steps int) path { return p[:max(0, len(p)-steps)] }

func (p path) hasPrefix(prefix path) bool {
	return len(prefix) <= len(p) && slices.Equal(p[:len(prefix)], prefix)
}

// in returns the value at the path, or nil.
func (p path) in(tree any) any {
	for _, step := range p {
		items, isList := tree.([]any)
		if !isList {
			tree = gitops.Get(tree, step)
			continue
		}
		index, err := strconv.Atoi(step)
		if err != nil || index < 0 || index >= len(items) {
			return nil
		}
		tree = items[index]
	}
	return tree
}

func (p path) text(tree any) string { return gitops.Text(p.in(tree)) }

// findItem returns the path of the item of a list that has a value under a key, or nil.
func findItem(tree any, list path, key, value string) path {
	for i, item := range gitops.Items(list.in(tree)) {
		if gitops.Text(item, key) == value {
			return list.with(strconv.Itoa(i))
		}
	}
	return nil
}

// findContainer returns the path of the resources of a container in a plain workload, or nil if it has no such container.
func findContainer(tree any, kind, container string) path {
	for _, list := range []string{"containers", "initContainers"} {
		if item := findItem(tree, podSpecOf(kind).with(list), "name", container); item != nil {
			return item.with("resources")
		}
	}
	return nil
}

// podSpecOf returns where a kind of workload has the spec of its pods. For an unknown kind it returns the path in a Deployment, which most
// custom kinds use too.
func podSpecOf(kind string) path {
	known, ok := workloadKinds[kind]
	if !ok {
		known = workloadKinds["Deployment"]
	}
	return strings.Split(known.podSpec, ".")
}

// findInResource finds the requests and limits in an operator's custom resource. Tidemark's description of the operator says where they
// are, by a path such as spec.replsets[name=rs0].resources. That selects the item of the list replsets whose name is rs0. The result has
// the item's index instead, as in spec, replsets, 0, resources.
//
// It returns nil if the resource lacks that path. Only a last key "resources" may be missing. The caller writes sizes into the manifest at
// the result, and adds the keys that are missing. Adding any other key, such as spec.backup, might make the operator start a part of the
// application that was switched off.
func findInResource(tree any, described operator.Path) (found path) {
	for key, value := range described.Steps() {
		// A step without a value is the key of a map. A step with one, such as name=rs0, selects an item of the list that found leads to.
		if value == "" {
			found = found.with(key)
		} else if found = findItem(tree, found, key, value); found == nil {
			return nil
		}
	}
	mayBeAdded := len(found) > 0 && found[len(found)-1] == "resources" && gitops.Map(found.parent(1).in(tree)) != nil
	if found.in(tree) == nil && !mayBeAdded {
		return nil
	}
	return found
}

// podSpecAround takes the path of a block, a map with requests and limits. If that has the form <pod spec>, containers, <index>, resources,
// or the same with initContainers, it returns the path of the pod's spec.
func podSpecAround(tree any, block path) (podSpec path, ok bool) {
	if len(block) < 3 || gitops.Items(block.parent(2).in(tree)) == nil {
		return nil, false
	}
	list := block[len(block)-3]
	return block.parent(3), list == "containers" || list == "initContainers"
}

// walk visits a tree and all values in it, and goes below one only if visit returns true. The path is valid only during the call.
func walk(tree any, at path, visit func(at path, value any) bool) {
	if !visit(at, tree) {
		return
	}
	fields := gitops.Map(tree)
	for _, key := range slices.Sorted(maps.Keys(fields)) {
		walk(fields[key], append(at, key), visit)
	}
	for i, item := range gitops.Items(tree) {
		walk(item, append(at, strconv.Itoa(i)), visit)
	}
}

// containsValue reports whether a tree, or any value in it, meets a condition.
func containsValue(tree any, meets func(value any) bool) (found bool) {
	walk(tree, nil, func(_ path, value any) bool {
		found = found || meets(value)
		return !found
	})
	return found
}
