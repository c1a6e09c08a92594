package manifest

import (
	"context"
	"fmt"
	"regexp"
	"slices"
	"strconv"
	"strings"

	"go.yaml.in/yaml/v4"

	"github.com/tidemark-project/tidemark/clients/export/gitops"
	"github.com/tidemark-project/tidemark/clients/export/yamledit"
	"github.com/tidemark-project/tidemark/internal/text/quantity"
)

// This file finds out where in the repository each request or limit (an "amount") of a rendered object is written.
//
// Patches, components, replacements and layers of Helm values can all override an amount, and nothing here interprets them. Instead,
// newTrace renders the repository once more, from copies of the files with two changes:
//
//   - Each amount is replaced by a unique number, its "token" (copyValue). The place of that amount in its file is a site.
//   - Each YAML document gets a unique key, its "tag" (trace.tag). This is not the YAML tag in Node.Tag.
//
// addDestinations then searches the rendered objects for tokens and tags. Each place at which it finds one is a destination.
//
// For example, "memory: 1Gi" in a base becomes "memory: 1900000007". If the rendered Deployments of staging and production both request
// 1900000007, that site has two destinations, and an edit of it would change both. Likewise, the tags in a rendered object show which
// documents it is made of. An amount that the object lacks can be added to one of those.

// firstToken is the number that stands for the first amount. It fits a count of replicas, and no real amount is near it.
const firstToken = 1_900_000_000

// site is an amount in a file: the value of a key in a map.
type site struct {
	source  *source
	mapping *yaml.Node
	key     string
	// For resources: {requests: {cpu: 1}}, list is the map under requests, and block is the map under resources. They are nil where the
	// file has only the amount, as in a JSON patch.
	list, block  *yaml.Node
	destinations []destination
}

func (s *site) value() *yaml.Node { return yamledit.Get(s.mapping, s.key) }

func (s *site) String() string {
	return s.source.at(edit{mapping: s.mapping, field: yamledit.Field{Key: s.key}}.line())
}

// document is an object, a strategic merge patch or a layer of values in a file.
type document struct {
	source       *source
	mapping      *yaml.Node
	destinations []destination
	// missingKeys is set if the mapping is a part of a HelmRelease or an Argo CD Application to which inline values could be added. The
	// keys lead from the mapping to where those values would be, such as helm.valuesObject.
	missingKeys path
}

// destination is a place in a rendered object at which a site's amount or a document's content arrives.
type destination struct {
	object *gitops.Object
	path   path
}

// trace says where the parts of rendered objects are written.
type trace struct {
	sites     []*site // by token, counted from firstToken
	documents []*document
	objects   map[gitops.ID]*gitops.Object // the objects as they are rendered with tokens and tags
	anchors   map[*yaml.Node]bool          // the amounts with a YAML anchor; their aliases repeat the token, and get none of their own
	traceOptions
}

type traceOptions struct {
	// withReplicas also traces counts of replicas. A Helm template may loop over such a count, which would be in the billions as a token.
	// So this is set only if replicas are to be written.
	withReplicas bool
	// isValues says which files are values for Helm.
	isValues map[string]bool
}

// newTrace puts tokens and tags into the named files, renders the repository with them, and records where each one arrives.
func newTrace(ctx context.Context, files *sources, names []string, options traceOptions) (*trace, error) {
	t := &trace{objects: map[gitops.ID]*gitops.Object{}, anchors: map[*yaml.Node]bool{}, traceOptions: options}
	changed := map[string][]byte{}
	for _, name := range names {
		s, err := files.parse(name)
		if err != nil {
			continue // The file is no YAML: it is data for a ConfigMap, or the rendering already reports it as a problem.
		}
		if t.isValues[name] {
			s.TreatEmptyAsMap()
		}
		copies, isChanged := t.copyDocuments(s, s.Documents, "", 0)
		if text, err := gitops.Encode(copies); err == nil && isChanged {
			changed[name] = []byte(text)
		} else {
			delete(files.parsed, name) // Nothing in it can be edited, and files such as CRDs would take much memory.
		}
	}
	traced, err := files.rendering.With(ctx, changed)
	if err != nil {
		return nil, err
	}
	plain := objectsByID(files.rendering)
	for _, o := range traced.Objects {
		// A chart may render other objects when it gets tokens for amounts. Ignore those that the real rendering lacks.
		if original := plain[o.ID()]; original != nil && original.Kind == o.Kind {
			t.objects[o.ID()] = o
			t.addDestinations(o.Tree, original)
		}
	}
	return t, nil
}

func objectsByID(r *gitops.Rendering) map[gitops.ID]*gitops.Object {
	objects := make(map[gitops.ID]*gitops.Object, len(r.Objects))
	for _, o := range r.Objects {
		objects[o.ID()] = o
	}
	return objects
}

// addDestinations records the place of each token and tag in traced, which is the object o as it is rendered with them.
func (t *trace) addDestinations(traced any, o *gitops.Object) {
	walk(traced, nil, func(at path, value any) bool {
		if s := t.siteOf(value); s != nil {
			s.destinations = append(s.destinations, destination{o, slices.Clone(at)})
		}
		for key := range gitops.Map(value) {
			if d := t.documentOf(key); d != nil {
				d.destinations = append(d.destinations, destination{o, slices.Clone(at)})
			}
		}
		return true
	})
}

// siteOf returns the site that a value stands for, or nil. A token that has passed through JSON may have an exponent.
func (t *trace) siteOf(value any) *site {
	text := gitops.Text(value)
	if !strings.HasPrefix(text, "1") {
		return nil // Every token begins with 1, so most values need no parsing.
	}
	number, _ := strconv.ParseFloat(text, 64)
	if number < firstToken || number >= float64(firstToken+len(t.sites)) {
		return nil
	}
	return t.sites[int(number)-firstToken]
}

// documentOf returns the document that a key stands for, or nil.
func (t *trace) documentOf(key string) *document {
	number, ok := strings.CutPrefix(key, gitops.TagPrefix)
	if !ok {
		return nil
	}
	i, err := strconv.Atoi(number)
	if err != nil || i < 0 || i >= len(t.documents) {
		return nil // The repository has a key of its own that looks like a tag.
	}
	return t.documents[i]
}

// siteAt returns where a value of a rendered object is written, or nil.
func (t *trace) siteAt(o *gitops.Object, at path) *site {
	if traced := t.objects[o.ID()]; traced != nil {
		return t.siteOf(at.in(traced.Tree))
	}
	return nil
}

// documentsOf returns the documents that make up a rendered object, in the order of their files.
func (t *trace) documentsOf(o *gitops.Object) (documents []*document) {
	if traced := t.objects[o.ID()]; traced != nil {
		for key := range traced.Tree {
			if d := t.documentOf(key); d != nil {
				documents = append(documents, d)
			}
		}
	}
	slices.SortFunc(documents, func(a, b *document) int {
		if a.source != b.source {
			return strings.Compare(a.source.path, b.source.path)
		}
		return a.mapping.Line - b.mapping.Line
	})
	return documents
}

// copyDocuments returns copies of documents with tokens and tags, and whether it has added any. A document may be inside a string, as an
// inline patch is. depth is the number of strings around the documents, and key is the key of the innermost string.
func (t *trace) copyDocuments(s *source, documents []*yaml.Node, key string, depth int) (copies []*yaml.Node, isChanged bool) {
	before := len(t.sites) + len(t.documents)
	for _, n := range documents {
		if gitops.IsCRD(n) {
			copies = append(copies, n)
			continue
		}
		c := (&copier{t, s, depth}).copy(n, "", nil)
		// A string under one of these keys holds Helm values, whatever it looks like.
		if key == "values" || key == "values.yaml" || mayBeTagged(s, n, depth) {
			t.tag(s, n, c, nil)
			t.tagDeployer(s, n, c)
		}
		c.Style &^= yaml.FlowStyle // Kustomize reads a patch that begins with a bracket as strict JSON.
		copies = append(copies, c)
	}
	return copies, len(t.sites)+len(t.documents) > before
}

// mayBeTagged reports whether a document is an object, a patch or values, to which a key can be added without an error. Kustomize refuses
// unknown keys in a kustomization.
func mayBeTagged(s *source, n *yaml.Node, depth int) bool {
	if depth == 0 {
		return !gitops.IsKustomization(s.path)
	}
	// The document is inside a string. Any text with a colon is a map to YAML, so require a kind or a nested map or list.
	return yamledit.Get(n, "kind") != nil || slices.ContainsFunc(n.Content, func(child *yaml.Node) bool { return len(child.Content) > 0 })
}

// tagDeployer tags the map to which inline values can be added, if a document is a HelmRelease or an Application.
func (t *trace) tagDeployer(s *source, original, copied *yaml.Node) {
	var holder, missingKeys path
	switch yamledit.Text(original, "kind") {
	case "HelmRelease":
		holder, missingKeys = path{"spec"}, path{"values"}
	case "Application":
		holder, missingKeys = path{"spec", "source"}, path{"helm", "valuesObject"}
	default:
		return
	}
	original, copied = yamledit.Get(original, holder...), yamledit.Get(copied, holder...)
	if original != copied { // They are the same if the map is missing, or behind an alias.
		t.tag(s, original, copied, missingKeys)
	}
}

// tag adds a new tag to the copy of a map, and records the original as the document for that tag.
func (t *trace) tag(s *source, original, copied *yaml.Node, missingKeys path) {
	if original.Kind == yaml.MappingNode {
		copied.Content = append(copied.Content, textNode(fmt.Sprint(gitops.TagPrefix, len(t.documents))), textNode("here"))
		t.documents = append(t.documents, &document{source: s, mapping: original, missingKeys: missingKeys})
	}
}

func textNode(text string) *yaml.Node {
	return &yaml.Node{Kind: yaml.ScalarNode, Tag: "!!str", Value: text}
}

// copier copies the nodes of one document.
type copier struct {
	*trace
	source *source
	depth  int
}

// copy returns a copy of a node with tokens and tags. The node is the value of key in the map parent. For an item of a list, key is the key
// of that list, and parent is nil.
func (c *copier) copy(n *yaml.Node, key string, parent *yaml.Node) *yaml.Node {
	copied := &yaml.Node{Kind: n.Kind, Style: n.Style, Tag: n.Tag, Value: n.Value, Anchor: n.Anchor, Alias: n.Alias}
	if n.Tag == "!!merge" { // The encoder would write the tag, and not all readers take that.
		copied.Tag = ""
	}
	// If the node is a string with YAML in it, such as an inline patch, put tokens and tags into that YAML too.
	if inner, isChanged := c.copyDocuments(c.source, c.source.documentsIn(n, c.depth), key, c.depth+1); isChanged {
		if text, err := gitops.Encode(inner); err == nil {
			copied.Value, copied.Style = text, yaml.LiteralStyle
		}
	}
	for i, child := range n.Content {
		switch {
		case n.Kind != yaml.MappingNode:
			copied.Content = append(copied.Content, c.copy(child, key, nil))
		case i%2 == 0:
			copied.Content = append(copied.Content, c.copy(child, "", nil))
		default:
			copied.Content = append(copied.Content, c.copyValue(n, i, key, parent))
		}
	}
	// Inline Helm values become the tree of a release, so they need a tag of their own.
	if valuesKey.MatchString(key) {
		c.tag(c.source, n, copied, nil)
	}
	return copied
}

// copyValue copies the value at an index in the content of a map, and returns a new token instead if that value is an amount. above is the
// key of the map, and parent is the map that has that key. For requests: {cpu: 1}, above is "requests".
func (c *copier) copyValue(mapping *yaml.Node, index int, above string, parent *yaml.Node) *yaml.Node {
	written, value := mapping.Content[index-1].Value, mapping.Content[index]
	key := meaningOf(mapping, written)
	// Give no token to a value that is no amount, or to an alias whose anchor has a token already.
	if !mayBeAmount(yamledit.Get(value)) || !c.isKeyOfAmount(key, above) || c.anchors[value.Alias] {
		if key != written {
			return c.copy(value, key, nil) // The map is a JSON patch operation or a Helm parameter, and no part of the object.
		}
		return c.copy(value, key, mapping)
	}
	s := &site{source: c.source, mapping: mapping, key: written}
	if key == written && (above == "requests" || above == "limits") {
		s.list, s.block = mapping, parent
	}
	token := textNode(strconv.Itoa(firstToken + len(c.sites)))
	if value.Anchor != "" {
		token.Anchor, c.anchors[value] = value.Anchor, true
	}
	if yamledit.Get(value).ShortTag() != "!!str" { // A number stays a number, and a string a string, as a label or a count needs its type.
		token.Tag = "!!int"
	}
	c.sites = append(c.sites, s)
	return token
}

var (
	// valuesKey matches the keys under which deployers, and charts of Applications, have the values of a release.
	valuesKey = regexp.MustCompile(`^(values|valuesObject|valuesInline|\w+Values)$`)
	// amountKeys matches two keys of a chart's own layout, such as "memory limit" or "web cpuRequest".
	amountKeys = regexp.MustCompile(`(?i)(cpu|mem).*(req|lim)|(req|lim).*(cpu|mem)`)
)

// isKeyOfAmount reports whether a key, below another one, is for an amount that an export may write.
func (t *trace) isKeyOfAmount(key, above string) bool {
	switch key {
	case "cpu", "memory", "mem":
		return true
	case "replicas", "replicaCount":
		return t.withReplicas
	case "count":
		return t.withReplicas && above == "replicas" // That is how a kustomization sets them.
	default:
		return amountKeys.MatchString(above + " " + key)
	}
}

// meaningOf returns the key that a value is for. That is usually the key under which it is written. But in a JSON patch operation such as
// {op: add, path: /requests/cpu, value: 1}, and in a Helm parameter such as {name: requests.cpu, value: 1}, "value" means "cpu".
func meaningOf(mapping *yaml.Node, key string) string {
	if key != "value" {
		return key
	}
	if op, target := yamledit.Text(mapping, "op"), yamledit.Text(mapping, "path"); op == "add" || op == "replace" {
		return target[strings.LastIndex(target, "/")+1:]
	}
	if name := yamledit.Text(mapping, "name"); strings.Contains(name, ".") {
		return name[strings.LastIndex(name, ".")+1:]
	}
	return key
}

// mayBeAmount reports whether a node is a quantity, or a variable that may become one.
func mayBeAmount(n *yaml.Node) bool {
	if n.Kind != yaml.ScalarNode || n.Value == "" {
		return false
	}
	_, err := quantity.Parse(n.Value)
	return err == nil || strings.ContainsAny(n.Value, "${<")
}
