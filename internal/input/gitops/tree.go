package gitops

import (
	"maps"

	"go.yaml.in/yaml/v4"
)

// A tree is YAML as plain values: a map[string]any, a []any, a string for any other scalar, or nil. Trees are shared between
// renderings, so they are never changed.

// TreeOf returns the tree of a node, with its aliases and merge keys resolved.
func TreeOf(n *yaml.Node) any {
	switch {
	case n.Kind == yaml.AliasNode:
		return TreeOf(n.Alias)
	case n.Kind == yaml.MappingNode:
		return mapOf(n)
	case n.Kind == yaml.SequenceNode:
		items := make([]any, len(n.Content))
		for i, item := range n.Content {
			items[i] = TreeOf(item)
		}
		return items
	case n.ShortTag() == "!!null":
		return nil
	default:
		return n.Value
	}
}

func mapOf(n *yaml.Node) map[string]any {
	fields := make(map[string]any, len(n.Content)/2)
	var merged []any
	for i := 0; i < len(n.Content); i += 2 {
		key, _ := TreeOf(n.Content[i]).(string)
		value := TreeOf(n.Content[i+1])
		if n.Content[i].ShortTag() != "!!merge" {
			fields[key] = value
		} else if list, ok := value.([]any); ok {
			merged = append(merged, list...)
		} else {
			merged = append(merged, value)
		}
	}
	for _, other := range merged {
		for key, value := range Map(other) {
			if _, ok := fields[key]; !ok {
				fields[key] = value
			}
		}
	}
	return fields
}

// Get returns the value that keys lead to through nested maps, or nil.
func Get(tree any, keys ...string) any {
	for _, key := range keys {
		fields, _ := tree.(map[string]any)
		tree = fields[key]
	}
	return tree
}

// Text returns the scalar that keys lead to, or "".
func Text(tree any, keys ...string) string {
	text, _ := Get(tree, keys...).(string)
	return text
}

// Map returns the map that keys lead to, or nil.
func Map(tree any, keys ...string) map[string]any {
	fields, _ := Get(tree, keys...).(map[string]any)
	return fields
}

// Items returns the list that keys lead to, or nil.
func Items(tree any, keys ...string) []any {
	items, _ := Get(tree, keys...).([]any)
	return items
}

// texts returns the scalars in the list that keys lead to.
func texts(tree any, keys ...string) (all []string) {
	for _, item := range Items(tree, keys...) {
		if text, ok := item.(string); ok {
			all = append(all, text)
		}
	}
	return all
}

// replaceTexts returns a copy of a tree in which each scalar has passed through a function.
func replaceTexts(tree any, replace func(string) string) any {
	switch tree := tree.(type) {
	case map[string]any:
		fields := maps.Clone(tree)
		for key, value := range fields {
			fields[key] = replaceTexts(value, replace)
		}
		return fields
	case []any:
		items := make([]any, len(tree))
		for i, item := range tree {
			items[i] = replaceTexts(item, replace)
		}
		return items
	case string:
		return replace(tree)
	default:
		return tree
	}
}
