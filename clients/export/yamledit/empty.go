package yamledit

import (
	"strings"

	"go.yaml.in/yaml/v4"
)

// TreatEmptyAsMap makes a file without any value a map, to which Plan can add fields. That is how Helm reads a file of values.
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

// fill gives such a map its first fields.
func (p *planner) fill(mapping *yaml.Node, fields []Field) {
	p.noteAdded(nil, fields)
	if isFlow(mapping) {
		at := p.offset(mapping) + len("{")
		p.replace(at, at, p.flowText(fields))
		return
	}
	p.addAtEnd(fields)
}

// addAtEnd adds fields to the end of the file, without indentation.
func (p *planner) addAtEnd(fields []Field) {
	switch {
	case p.text == "":
		p.replace(0, 0, strings.TrimPrefix(p.blockText(fields, "\n"), "\n")+"\n")
	case p.Line(p.Lines()) == "":
		p.addLines(p.Lines()-1, 0, fields)
	default:
		p.addLines(p.Lines(), 0, fields)
	}
}
