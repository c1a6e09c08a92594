package yamledit

import (
	"strings"

	"go.yaml.in/yaml/v4"
)

// TreatEmptyAsMap turns a file without any value into an empty map, to which NewEdit can add fields. That is how Helm reads an empty file
// of values.
func (f *File) TreatEmptyAsMap() {
	if len(f.Documents) == 0 || (len(f.Documents) == 1 && f.Documents[0].ShortTag() == "!!null") {
		f.Documents = []*yaml.Node{{Kind: yaml.MappingNode}}
	}
}

// isEmptyMap reports whether a map is all that the file has, and has no keys.
func (f *File) isEmptyMap(n *yaml.Node) bool {
	isOnly := len(f.Documents) == 1 && f.Documents[0] == n
	return isOnly && n.Kind == yaml.MappingNode && len(n.Content) == 0
}

// fill adds the first fields to the empty map that is all that the file has. They go between the braces if the file has "{}", and otherwise
// at the end of the file, below any comments.
func (b *editBuilder) fill(mapping *yaml.Node, fields []Field) {
	b.noteAdded(nil, fields)
	if isFlow(mapping) {
		at := b.offset(mapping) + len("{")
		b.replace(at, at, b.flowText(fields))
		return
	}
	b.addAtEnd(fields)
}

// addAtEnd adds fields to the end of the file, without indentation.
func (b *editBuilder) addAtEnd(fields []Field) {
	switch {
	case b.text == "":
		b.replace(0, 0, strings.TrimPrefix(b.blockText(fields, "\n"), "\n")+"\n")
	case b.Line(b.Lines()) == "": // The file ends with a line break, which has to stay at the end.
		b.addLines(b.Lines()-1, 0, fields)
	default:
		b.addLines(b.Lines(), 0, fields)
	}
}
