package yamledit

import (
	"strings"

	"go.yaml.in/yaml/v4"
)

// Inner returns the documents in a string, such as a patch or the values of a chart, or nil if the string is not a map or a list in YAML.
//
// If the string begins with |, its lines are those of the file. Its nodes then have their positions in the file, and can be edited like
// any others. The nodes of another string are all at the line of that string, and NewEdit refuses them.
func (f *File) Inner(n *yaml.Node) []*yaml.Node {
	if documents, ok := f.inner[n]; ok || n.Kind != yaml.ScalarNode {
		return documents
	}
	documents, err := parseDocuments(n.Value)
	if err != nil || len(documents) == 0 || documents[0].Kind == yaml.ScalarNode {
		f.inner[n] = nil
		return nil
	}
	indent, hasLines := f.indentOf(n)
	for _, document := range documents {
		Walk(document, func(inner *yaml.Node) {
			if f.shared[n] {
				f.shared[inner] = true
			}
			if hasLines {
				inner.Line, inner.Column = min(inner.Line+n.Line, len(f.lines)), inner.Column+indent
			} else {
				inner.Line, f.misplaced[inner] = n.Line, true
			}
		})
	}
	f.findShared(documents)
	f.inner[n] = documents
	return documents
}

// indentOf returns by how much the lines of a string are indented in the file, and false if they are not lines of the file.
func (f *File) indentOf(n *yaml.Node) (indent int, ok bool) {
	if n.Style&yaml.LiteralStyle == 0 || f.misplaced[n] {
		return 0, false
	}
	spaces := func(text string) int { return len(text) - len(strings.TrimLeft(text, " ")) }
	for i, at := range splitLines(n.Value) {
		inString, number := n.Value[at.begin:at.end], n.Line+1+i
		if strings.TrimSpace(inString) == "" {
			continue
		}
		if number > len(f.lines) || !strings.HasSuffix(validUTF8(f.Line(number)), inString) {
			return 0, false
		}
		return spaces(f.Line(number)) - spaces(inString), true
	}
	return 0, false
}
