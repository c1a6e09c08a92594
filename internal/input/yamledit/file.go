// Package yamledit changes values in a YAML file, and leaves every other byte as it is. An encoder cannot do that, as it
// indents, quotes and wraps in its own way.
package yamledit

import (
	"bytes"
	"cmp"
	"errors"
	"fmt"
	"io"
	"maps"
	"regexp"
	"slices"
	"strings"
	"unicode/utf8"

	"go.yaml.in/yaml/v4"
	"golang.org/x/text/encoding"
	"golang.org/x/text/encoding/unicode"
)

// File is a YAML file and the edits that have been applied to it. Its nodes stay as they were read.
type File struct {
	Documents []*yaml.Node // the top node of each document

	bom      string
	encoding encoding.Encoding
	text     string // in UTF-8, without the byte-order mark
	lines    []line
	shared   map[*yaml.Node]bool // what an alias repeats
	edits    []Edit
}

// line holds the offsets at which a line begins, and at which its line break does.
type line struct{ begin, end int }

// lineBreaks are those that the parser counts.
var lineBreaks = regexp.MustCompile("\r\n|[\n\r\u0085\u2028\u2029]")

var encodings = map[string]encoding.Encoding{
	"\xef\xbb\xbf": encoding.Nop,
	"\xff\xfe":     unicode.UTF16(unicode.LittleEndian, unicode.IgnoreBOM),
	"\xfe\xff":     unicode.UTF16(unicode.BigEndian, unicode.IgnoreBOM),
}

// Parse reads a file in UTF-8, in UTF-16 with a byte-order mark, or in an encoding such as Latin-1.
func Parse(content []byte) (*File, error) {
	f := &File{encoding: encoding.Nop, shared: map[*yaml.Node]bool{}}
	for bom, e := range encodings {
		if bytes.HasPrefix(content, []byte(bom)) {
			f.bom, f.encoding = bom, e
		}
	}
	var err error
	f.text, err = f.encoding.NewDecoder().String(string(content[len(f.bom):]))
	if err != nil {
		return nil, err
	}
	if again, _ := f.encoding.NewEncoder().String(f.text); f.bom+again != string(content) {
		return nil, errors.New("it begins like UTF-16, but is damaged")
	}
	if f.Documents, err = parseDocuments(f.text); err != nil {
		return nil, err
	}
	begin := 0
	for _, at := range lineBreaks.FindAllStringIndex(f.text, -1) {
		f.lines, begin = append(f.lines, line{begin, at[0]}), at[1]
	}
	f.lines = append(f.lines, line{begin, len(f.text)})
	f.findShared()
	return f, nil
}

func parseDocuments(text string) (documents []*yaml.Node, err error) {
	// The parser takes only UTF-8. Each other byte is replaced by one character, so that columns stay the same.
	decoder := yaml.NewDecoder(strings.NewReader(string([]rune(text))))
	for {
		var document yaml.Node
		err := decoder.Decode(&document)
		if errors.Is(err, io.EOF) {
			return documents, nil
		}
		if err != nil {
			return nil, err
		}
		documents = append(documents, document.Content...)
	}
}

func (f *File) findShared() {
	for _, document := range f.Documents {
		Walk(document, func(n *yaml.Node) {
			if n.Kind == yaml.AliasNode && !f.shared[n.Alias] {
				Walk(n.Alias, func(repeated *yaml.Node) { f.shared[repeated] = true })
			}
		})
	}
}

// Walk visits a node and all below it. It does not follow aliases.
func Walk(n *yaml.Node, visit func(*yaml.Node)) {
	visit(n)
	for _, child := range n.Content {
		Walk(child, visit)
	}
}

// Get returns the value that keys lead to through nested maps, or nil. It follows aliases, and takes nil.
func Get(n *yaml.Node, keys ...string) *yaml.Node {
	if n != nil && n.Kind == yaml.AliasNode {
		n = n.Alias
	}
	if n == nil || len(keys) == 0 {
		return n
	}
	for i := 0; n.Kind == yaml.MappingNode && i < len(n.Content); i += 2 {
		if n.Content[i].Value == keys[0] {
			return Get(n.Content[i+1], keys[1:]...)
		}
	}
	return nil
}

// Text returns the scalar that keys lead to. It is empty for null, and if there is none.
func Text(n *yaml.Node, keys ...string) string {
	if n = Get(n, keys...); n == nil || n.ShortTag() == "!!null" {
		return ""
	}
	return n.Value
}

// Items returns the items of the list that keys lead to.
func Items(n *yaml.Node, keys ...string) []*yaml.Node {
	if n = Get(n, keys...); n == nil || n.Kind != yaml.SequenceNode {
		return nil
	}
	return n.Content
}

// Lines returns the number of lines.
func (f *File) Lines() int { return len(f.lines) }

// Line returns a line as it was read, without its line break. The first has the number 1, as in nodes.
func (f *File) Line(number int) string { return f.text[f.lines[number-1].begin:f.lines[number-1].end] }

// offset returns where a node begins. Its column counts characters.
func (f *File) offset(n *yaml.Node) int {
	at := f.lines[min(n.Line, len(f.lines))-1].begin
	for range n.Column - 1 {
		_, width := utf8.DecodeRuneInString(f.text[at:])
		at += width
	}
	return at
}

// Apply adds edits, which must be of different keys.
func (f *File) Apply(edits ...Edit) { f.edits = append(f.edits, edits...) }

// Bytes returns the file with its edits. It reads the result again, and fails unless just the intended values differ.
func (f *File) Bytes() ([]byte, error) {
	var splices []splice
	for _, edit := range f.edits {
		splices = append(splices, edit.splices...)
	}
	// Of the lines that are added at one place, those of an inner map come first.
	slices.SortStableFunc(splices, func(a, b splice) int { return cmp.Or(a.begin-b.begin, b.indent-a.indent) })
	var text strings.Builder
	done := 0
	for _, s := range splices {
		if s.begin < done {
			return nil, errors.New("two changes are for the same value")
		}
		text.WriteString(f.text[done:s.begin] + s.text)
		done = s.end
	}
	text.WriteString(f.text[done:])
	if err := f.checkResult(text.String()); err != nil {
		return nil, err
	}
	encoded, err := f.encoding.NewEncoder().String(text.String())
	return []byte(f.bom + encoded), err
}

func (f *File) checkResult(text string) error {
	want, paths := flatten(f.Documents)
	for _, edit := range f.edits {
		for _, change := range edit.Changes {
			path := paths[edit.mapping]
			for _, key := range change.Keys {
				delete(want, path) // It may have been null or empty.
				path = childPath(path, key)
			}
			want[path] = change.To
		}
	}
	documents, err := parseDocuments(text)
	if got, _ := flatten(documents); err != nil || !maps.Equal(got, want) {
		return errors.New("its layout is so unusual that a change would alter other values")
	}
	return nil
}

// flatten returns the values of all nodes without children by their paths, and the path of every value.
func flatten(documents []*yaml.Node) (values map[string]string, paths map[*yaml.Node]string) {
	values, paths = map[string]string{}, map[*yaml.Node]string{}
	var add func(n *yaml.Node, path string)
	add = func(n *yaml.Node, path string) {
		paths[n] = path
		if len(n.Content) == 0 {
			values[path] = n.Value
		}
		for i, child := range n.Content {
			if n.Kind != yaml.MappingNode {
				add(child, fmt.Sprintf("%s[%d]", path, i))
			} else if i%2 == 1 {
				add(child, childPath(path, n.Content[i-1].Value))
			}
		}
	}
	add(&yaml.Node{Kind: yaml.SequenceNode, Content: documents}, "")
	return values, paths
}

func childPath(path, key string) string { return fmt.Sprintf("%s.%q", path, key) }
