package manifest

import (
	"fmt"
	"regexp"
	"slices"
	"strings"

	"go.yaml.in/yaml/v4"

	"github.com/tidemark-project/tidemark/clients/export/gitops"
	"github.com/tidemark-project/tidemark/clients/export/yamledit"
)

// This file has the YAML files that an export may edit, and turns a change of a rendered object into a change of such a file. A "write" is
// a value that the object should have at a path. An "edit" sets one field of one map in a file.
//
// An "amount" is one request or limit. An obstacle tells the user why a size is not written.

// source is a file of the repository in which amounts may be edited.
type source struct {
	*yamledit.File
	path string
}

// sources parses each file of a rendering only once, so that a pointer to a YAML node identifies a place in the repository.
type sources struct {
	rendering *gitops.Rendering
	parsed    map[string]*source
}

func (s *sources) parse(name string) (*source, error) {
	if parsed := s.parsed[name]; parsed != nil {
		return parsed, nil
	}
	content, err := s.rendering.Read(name)
	if err != nil {
		return nil, err
	}
	file, err := yamledit.Parse(content)
	if err != nil {
		return nil, err
	}
	s.parsed[name] = &source{file, name}
	return s.parsed[name], nil
}

func (s *source) at(line int) string { return fmt.Sprintf("%s:%d", s.path, line) }

var saysGenerated = regexp.MustCompile(`(?i)\b(do not|don't|never) (manually |hand[ -])?(edit|modify)\b|\bauto-?generated\b|@generated\b|` +
	`\b(automatically|is|was|code|file|manifest) generated\b|^[#\s]*generated (by|from|with|file)\b|^# Source: \S+/templates/`)

// isGenerated reports whether the comments at the top of the file say that a tool writes it.
func (s *source) isGenerated() bool {
	for number := 1; number <= s.Lines(); number++ {
		line := s.Line(number)
		if !isCommentOrBlank(line) && !strings.HasPrefix(line, "---") {
			return false
		}
		if saysGenerated.MatchString(line) {
			return true
		}
	}
	return false
}

// isSigned reports whether SOPS has encrypted the file. Its checksum covers the values that are not encrypted too.
func (s *source) isSigned() bool {
	return slices.ContainsFunc(s.Documents, func(document *yaml.Node) bool { return yamledit.Get(document, "sops", "mac") != nil })
}

func signedObstacle(s *source) *obstacle {
	return &obstacle{why: s.path + " is encrypted with SOPS, which would refuse it after an edit", remedy: "change it with sops, or move the workload to a file without secrets"}
}

func isCommentOrBlank(line string) bool {
	line = strings.TrimSpace(line)
	return line == "" || line[0] == '#'
}

// maxStringDepth bounds the strings within strings that are read as YAML. A patch of Flux that adds a patch with values has three levels.
const maxStringDepth = 3

// documentsIn parses a string as YAML if it may hold a patch or Helm values, and returns its documents. It returns nil for any other node.
// depth is the number of strings that are already around n.
func (s *source) documentsIn(n *yaml.Node, depth int) []*yaml.Node {
	const longestWithoutAmounts = 16 << 10 // Dashboards and scripts are long, and parsing them takes time.
	isStructured := strings.Contains(n.Value, ": ") || strings.Contains(n.Value, ":\n") || strings.Contains(n.Value, `":`)
	if n.Kind != yaml.ScalarNode || depth >= maxStringDepth || !isStructured {
		return nil
	}
	if len(n.Value) > longestWithoutAmounts && !strings.Contains(n.Value, "requests:") && !strings.Contains(n.Value, "limits:") {
		return nil
	}
	return s.Inner(n)
}

// edit sets a field of a map in a file.
type edit struct {
	source  *source
	mapping *yaml.Node
	field   yamledit.Field
}

// check returns why the edit cannot be made.
func (e edit) check() error {
	_, err := e.source.NewEdit(e.mapping, e.field)
	return err
}

// line returns the line of the field, or of its map if the field is new.
func (e edit) line() int {
	for i := 0; i < len(e.mapping.Content); i += 2 {
		if e.mapping.Content[i].Value == e.field.Key {
			return e.mapping.Content[i].Line
		}
	}
	return e.mapping.Line
}

// editBelow returns the edit that makes a write within a map of a file. tree is the rendered object, and at is the path in it to which that
// map corresponds. The edit adds the maps that are missing on the way, but the result is false if an item of a list is missing. Items are
// found by their names, as a patch lists only some of them.
func editBelow(s *source, mapping *yaml.Node, at path, tree any, w write) (edit, bool) {
	if !w.path.hasPrefix(at) || mapping.Kind != yaml.MappingNode {
		return edit{}, false
	}
	// Follow the path of the write as far as the file has maps with keys.
	for len(at) < len(w.path)-1 {
		next := at.with(w.path[len(at)])
		child := yamledit.Get(mapping, w.path[len(at)])
		if gitops.Items(next.in(tree)) != nil {
			next = next.with(w.path[len(next)])
			child = itemLike(yamledit.Items(child), next, tree)
		}
		if child == nil || child.Kind != yaml.MappingNode || len(child.Content) == 0 {
			break
		}
		mapping, at = child, next
	}
	// Wrap the value in the maps that the file lacks, from the inside out, as in resources: {requests: {cpu: 1}}.
	field := yamledit.Field{Key: w.path[len(w.path)-1], Value: w.value, IsNumber: w.isNumber}
	for above := w.path.parent(1); len(above) > len(at); above = above.parent(1) {
		if gitops.Items(above.in(tree)) != nil {
			return edit{}, false
		}
		field = yamledit.Field{Key: above[len(above)-1], Fields: []yamledit.Field{field}}
	}
	return edit{s, mapping, field}, true
}

// itemLike returns the item of a list in a file that corresponds to the item of the rendered tree at a path, or nil.
func itemLike(items []*yaml.Node, at path, tree any) *yaml.Node {
	name := at.with("name").text(tree)
	isSameList := len(items) == len(gitops.Items(at.parent(1).in(tree)))
	for i, item := range items {
		if yamledit.Text(item, "name") != name {
			continue
		}
		// An item without a name is known only by its position, which tells nothing if a patch has changed the list.
		isAtPosition := isSameList && fmt.Sprint(i) == at[len(at)-1]
		if name != "" || isAtPosition {
			return yamledit.Get(item)
		}
	}
	return nil
}

// applyEdits returns the new content of the files that some edits change.
func applyEdits(edits []edit) (map[string][]byte, error) {
	// Two edits may add the same key to a map, so those of one map are merged first.
	var merged []edit
	places := map[*yaml.Node]int{}
	for _, e := range edits {
		if _, ok := places[e.mapping]; !ok {
			places[e.mapping], merged = len(merged), append(merged, edit{source: e.source, mapping: e.mapping})
		}
		all := &merged[places[e.mapping]].field
		all.Fields = withField(all.Fields, e.field)
	}
	bySource := map[*source][]yamledit.Edit{}
	for _, e := range merged {
		next, err := e.source.NewEdit(e.mapping, e.field.Fields...)
		if err != nil {
			return nil, fmt.Errorf("in %s, %w", e.source.path, err)
		}
		bySource[e.source] = append(bySource[e.source], next)
	}
	files := map[string][]byte{}
	for s, edits := range bySource {
		content, err := s.With(edits...)
		if err != nil {
			return nil, fmt.Errorf("%s cannot be edited: %w", s.path, err)
		}
		files[s.path] = content
	}
	return files, nil
}

// withField returns a copy of fields with one more field. If its key is there already, the inner fields of both are merged.
func withField(fields []yamledit.Field, added yamledit.Field) []yamledit.Field {
	fields = slices.Clone(fields)
	i := slices.IndexFunc(fields, func(f yamledit.Field) bool { return f.Key == added.Key })
	if i < 0 {
		return append(fields, added)
	}
	for _, inner := range added.Fields {
		fields[i].Fields = withField(fields[i].Fields, inner)
	}
	return fields
}
