package yamledit

import (
	"strings"

	"go.yaml.in/yaml/v4"
)

// Inner parses a string of the file as YAML, such as an inline patch or the values of a chart, and returns its documents. It returns nil if
// the string is not a map or a list in YAML.
//
// If the string is a literal block, which begins with |, each of its lines is a line of the file. Its nodes then get their positions in the
// file, and can be edited like any others. In a quoted or folded string, the positions are unknown. Its nodes all get the line of the
// string and are recorded as misplaced, so that NewEdit refuses them.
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
			if f.shared[n] { // An alias repeats the string, and so everything in it.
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

// indentOf returns by how much the lines of a string are indented in the file, and false if they are not lines of the file. It compares the
// first line of the string that is not blank with that line in the file. The string begins on the line below its |.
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
