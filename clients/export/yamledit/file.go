// Package yamledit changes values in a YAML file, and leaves every other byte as it is. An encoder cannot do that, as it
// indents, quotes and wraps in its own way.
//
// This package is not part of Tidemark's stable API, and may change in any release.
package yamledit

import (
	"bytes"
	"cmp"
	"crypto/sha256"
	"errors"
	"io"
	"maps"
	"slices"
	"strconv"
	"strings"
	"unicode/utf8"

	"go.yaml.in/yaml/v4"
	"golang.org/x/text/encoding"
	"golang.org/x/text/encoding/unicode"
)

// File is a YAML file. It stays as it was read: With returns the text that edits make of it.
type File struct {
	Documents []*yaml.Node // the top node of each document

	bom      string // the byte-order mark, or ""
	encoding encoding.Encoding
	text     string // in UTF-8, without the byte-order mark
	lines    []line
	shared   map[*yaml.Node]bool // the nodes that an alias repeats

	// A string may itself contain YAML, as an inline patch does. inner has the documents of each string that Inner has parsed.
	inner map[*yaml.Node][]*yaml.Node
	// misplaced has the nodes of those documents whose positions in the file are unknown, so that they cannot be edited.
	misplaced map[*yaml.Node]bool
}

// line holds the offsets at which a line begins, and at which its line break does.
type line struct{ begin, end int }

var encodings = map[string]encoding.Encoding{
	"\xef\xbb\xbf": encoding.Nop,
	"\xff\xfe":     unicode.UTF16(unicode.LittleEndian, unicode.IgnoreBOM),
	"\xfe\xff":     unicode.UTF16(unicode.BigEndian, unicode.IgnoreBOM),
}

// Parse reads a file in UTF-8, in UTF-16 with a byte-order mark, or in an encoding such as Latin-1. The error is ErrTooLarge if the
// file has more nodes than are safe to keep in memory.
func Parse(content []byte) (*File, error) {
	f := &File{encoding: encoding.Nop, shared: map[*yaml.Node]bool{}, inner: map[*yaml.Node][]*yaml.Node{}, misplaced: map[*yaml.Node]bool{}}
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
	// The decoder replaces invalid UTF-16 without an error. Writing such a text back would change bytes that no edit has touched.
	if again, _ := f.encoding.NewEncoder().String(f.text); f.bom+again != string(content) {
		return nil, errors.New("it begins like UTF-16, but is damaged")
	}
	if f.Documents, err = parseDocuments(f.text); err != nil {
		return nil, err
	}
	f.lines = splitLines(f.text)
	f.findShared(f.Documents)
	return f, nil
}

// splitLines returns the lines of a text, as the parser counts them.
func splitLines(text string) (lines []line) {
	for begin := 0; ; {
		length := strings.IndexAny(text[begin:], "\n\r\u0085\u2028\u2029")
		if length < 0 {
			return append(lines, line{begin, len(text)})
		}
		end := begin + length
		lines = append(lines, line{begin, end})
		_, width := utf8.DecodeRuneInString(text[end:])
		if strings.HasPrefix(text[end:], "\r\n") {
			width = 2
		}
		begin = end + width
	}
}

// Text returns the file in UTF-8. A byte that is not part of a character becomes U+FFFD.
func (f *File) Text() string { return validUTF8(f.text) }

// validUTF8 replaces each byte that the parser would refuse by one character, so that columns stay the same.
func validUTF8(text string) string {
	if utf8.ValidString(text) {
		return text
	}
	return string([]rune(text))
}

func parseDocuments(text string) (documents []*yaml.Node, err error) {
	if mayBeTooLarge(text) {
		return nil, ErrTooLarge
	}
	decoder := yaml.NewDecoder(strings.NewReader(validUTF8(text)))
	for {
		var document yaml.Node
		err := decoder.Decode(&document)
		if errors.Is(err, io.EOF) {
			return documents, checkSize(documents)
		}
		if err != nil {
			return nil, err
		}
		documents = append(documents, document.Content...)
	}
}

func (f *File) findShared(documents []*yaml.Node) {
	for _, document := range documents {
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

// Get returns the value that keys lead to through nested maps, or nil. It follows aliases, and n may be nil.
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

// offset returns the byte of the text at which a node begins. The column of a node counts characters, and not bytes.
func (f *File) offset(n *yaml.Node) int {
	at := f.lines[min(n.Line, len(f.lines))-1].begin
	for range n.Column - 1 {
		_, width := utf8.DecodeRuneInString(f.text[at:])
		at += width
	}
	return at
}

// With returns the content of the file after some edits, which come from NewEdit and must be for different keys. Each edit has splices,
// which replace a range of the text. With parses the result again, and fails unless just the intended values differ.
func (f *File) With(edits ...Edit) ([]byte, error) {
	var splices []splice
	for _, edit := range edits {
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
	if !f.hasOnly(edits, text.String()) {
		return nil, errors.New("its layout is so unusual that a change would alter other values")
	}
	encoded, err := f.encoding.NewEncoder().String(text.String())
	return []byte(f.bom + encoded), err
}

// hasOnly reports whether a text differs from the file by some edits, and by nothing else. It lists all values of the file, applies the
// intended changes to that list, and compares it with the values of the text.
func (f *File) hasOnly(edits []Edit, text string) bool {
	// An edit may be inside a string that contains YAML. So the strings that Inner has parsed are compared by their values, on both sides.
	opened := map[place]bool{}
	want, places := flatten(f.Documents, func(n *yaml.Node, at place) []*yaml.Node {
		opened[at] = f.inner[n] != nil
		return f.inner[n]
	})
	for _, edit := range edits {
		for _, change := range edit.changes {
			at := places[edit.mapping]
			for _, key := range change.keys {
				delete(want, at) // A null or an empty map on the way was a value, and now has children instead.
				at = at.child("." + key)
			}
			want[at] = change.to
		}
	}
	documents, err := parseDocuments(text)
	got, _ := flatten(documents, func(n *yaml.Node, at place) []*yaml.Node {
		if !opened[at] {
			return nil
		}
		inner, _ := parseDocuments(n.Value) // After an error, the values differ, and the check fails.
		return inner
	})
	return err == nil && maps.Equal(got, want)
}

// place identifies a node by the keys and indexes that lead to it. It is a hash, as long keys would be repeated for all nodes below them.
type place [sha256.Size]byte

func (p place) child(step string) place { return sha256.Sum256(append(p[:], step...)) }

// flatten returns the values of all nodes without children by their places, and the place of every value. A string counts as the
// documents that open returns for it, if there are any.
func flatten(documents []*yaml.Node, open func(*yaml.Node, place) []*yaml.Node) (values map[place]string, places map[*yaml.Node]place) {
	values, places = map[place]string{}, map[*yaml.Node]place{}
	var add func(n *yaml.Node, at place)
	add = func(n *yaml.Node, at place) {
		places[n] = at
		children := n.Content
		if n.Kind == yaml.ScalarNode {
			children = open(n, at)
		}
		if len(children) == 0 {
			values[at] = n.Value
		}
		for i, child := range children {
			if n.Kind != yaml.MappingNode {
				add(child, at.child(strconv.Itoa(i)))
			} else if i%2 == 1 {
				add(child, at.child("."+children[i-1].Value))
			}
		}
	}
	add(&yaml.Node{Kind: yaml.SequenceNode, Content: documents}, place{})
	return values, places
}
