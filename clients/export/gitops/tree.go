package gitops

import (
	"bytes"
	"encoding/json"
	"maps"
	"regexp"
	"slices"
	"strconv"

	"go.yaml.in/yaml/v4"
)

// A tree is decoded YAML: a map[string]any, a []any, a string, a literal, or nil. The repository is rendered many times with different
// edits, and those renderings share their trees, so a tree is never changed.

// literal is a number or a boolean, as it is written. The difference from a string matters only to a chart: in a template, the string
// "false" counts as true.
type literal string

// looksLiteral matches the usual numbers, and the booleans of YAML 1.1, which Kubernetes and Helm read.
var looksLiteral = regexp.MustCompile(`^(?i:true|false|yes|no|on|off|-?\d+(\.\d+)?)$`)

// Scalar returns the text of a tree, and whether that is a string, a number or a boolean.
func Scalar(tree any) (text string, ok bool) {
	if value, ok := tree.(literal); ok {
		return string(value), true
	}
	text, ok = tree.(string)
	return text, ok
}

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
	// The parser follows YAML 1.2, and takes an unquoted yes, no, on or off for a string. Kubernetes and Helm read those as booleans.
	case n.ShortTag() != "!!str", n.Style == 0 && len(n.Value) <= len("yes") && looksLiteral.MatchString(n.Value):
		return literal(n.Value)
	default:
		return n.Value
	}
}

// mapOf converts a mapping. Its own keys win over those from a merge key (<<), and an earlier merged map wins over a later one.
func mapOf(n *yaml.Node) map[string]any {
	fields := make(map[string]any, len(n.Content)/2)
	var merged []any
	for i := 0; i < len(n.Content); i += 2 {
		key := Text(TreeOf(n.Content[i]))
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
	text, _ := Scalar(Get(tree, keys...))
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
		if text, ok := Scalar(item); ok {
			all = append(all, text)
		}
	}
	return all
}

// replaceTexts returns a copy of a tree in which each string has passed through a function.
func replaceTexts(tree any, replace func(string) string) any {
	return replaceScalars(tree, func(value any) any {
		if text, ok := value.(string); ok {
			return replace(text)
		}
		return value
	})
}

func replaceScalars(tree any, replace func(any) any) any {
	switch tree := tree.(type) {
	case map[string]any:
		fields := maps.Clone(tree)
		for key, value := range fields {
			fields[key] = replaceScalars(value, replace)
		}
		return fields
	case []any:
		items := make([]any, len(tree))
		for i, item := range tree {
			items[i] = replaceScalars(item, replace)
		}
		return items
	default:
		return replace(tree)
	}
}

func treeOfJSON(text []byte) (any, error) {
	decoder := json.NewDecoder(bytes.NewReader(text))
	decoder.UseNumber()
	var decoded any
	err := decoder.Decode(&decoded)
	return replaceScalars(decoded, func(value any) any {
		switch value := value.(type) {
		case json.Number:
			return literal(value)
		case bool:
			return literal(strconv.FormatBool(value))
		default:
			return value
		}
	}), err
}

// encodeTrees returns YAML with a document for each tree.
func encodeTrees(trees ...any) (string, error) { return Encode(nodeOf(trees).Content) }

func nodeOf(tree any) *yaml.Node {
	n := &yaml.Node{Kind: yaml.ScalarNode, Value: Text(tree)}
	switch tree := tree.(type) {
	case map[string]any:
		n.Kind = yaml.MappingNode
		for _, key := range slices.Sorted(maps.Keys(tree)) {
			n.Content = append(n.Content, nodeOf(key), nodeOf(tree[key]))
		}
	case []any:
		n.Kind = yaml.SequenceNode
		for _, item := range tree {
			n.Content = append(n.Content, nodeOf(item))
		}
	case string:
		// Quotes keep a string such as "true" or "1" from being read back as a literal.
		n.Style = yaml.DoubleQuotedStyle
	case nil:
		n.Value = "null"
	}
	return n
}

// WithStrings returns a copy of a map in which all scalars are strings, for code that does not know trees.
func WithStrings(tree any) map[string]any {
	return Map(replaceScalars(tree, func(value any) any {
		if text, ok := Scalar(value); ok {
			return text
		}
		return value
	}))
}
