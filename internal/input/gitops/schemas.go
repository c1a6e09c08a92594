package gitops

import (
	"bytes"
	"errors"

	"go.yaml.in/yaml/v4"

	"github.com/tidemark-project/tidemark/internal/input/yamledit"
)

// The schemas of CRDs are most of the text of many repositories. Parsing them would take minutes and gigabytes, and they say nothing about
// workloads. So they are replaced by empty lines when a file is read, which keeps the numbers of all other lines, and are put back when it
// is saved.

const schemaKey = "openAPIV3Schema:"

func beginsSchema(line []byte) bool { return string(bytes.TrimSpace(line)) == schemaKey }

func indentOf(line []byte) int { return len(line) - len(bytes.TrimLeft(line, " ")) }

// cutSchemas returns a text without its schemas, and each of those.
func cutSchemas(text []byte) (rest []byte, schemas [][]byte) {
	if !bytes.Contains(text, []byte(schemaKey)) {
		return text, nil
	}
	for len(text) > 0 {
		line := firstLine(text)
		rest, text = append(rest, line...), text[len(line):]
		if !beginsSchema(line) {
			continue
		}
		length := 0
		for next := range bytes.Lines(text) {
			if indentOf(next) <= indentOf(line) && len(bytes.TrimSpace(next)) > 0 {
				break
			}
			length += len(next)
		}
		rest = append(rest, emptyLinesFor(text[:length])...)
		schemas, text = append(schemas, text[:length]), text[length:]
	}
	return rest, schemas
}

func firstLine(text []byte) []byte {
	if end := bytes.IndexByte(text, '\n'); end >= 0 {
		return text[:end+1]
	}
	return text
}

func emptyLinesFor(schema []byte) []byte {
	return bytes.Repeat([]byte("\n"), bytes.Count(schema, []byte("\n")))
}

// restoreSchemas puts the schemas back into a text from cutSchemas, which may have been edited elsewhere.
func restoreSchemas(text []byte, schemas [][]byte) (whole []byte, err error) {
	for len(schemas) > 0 && len(text) > 0 {
		line := firstLine(text)
		whole, text = append(whole, line...), text[len(line):]
		if !beginsSchema(line) {
			continue
		}
		rest, ok := bytes.CutPrefix(text, emptyLinesFor(schemas[0]))
		if !ok {
			break
		}
		whole, text, schemas = append(whole, schemas[0]...), rest, schemas[1:]
	}
	if len(schemas) > 0 {
		return nil, errors.New("the change would be inside the schema of a CRD")
	}
	return append(whole, text...), nil
}

// shrinkCRDs empties the spec of the CRDs that are still large, as those in JSON are, and reports whether there was one.
func shrinkCRDs(documents []*yaml.Node) (hasShrunk bool) {
	const mostNodes = 2000
	for _, document := range documents {
		spec := yamledit.Get(document, "spec")
		if IsCRD(document) && spec != nil && yamledit.Count([]*yaml.Node{spec}) > mostNodes {
			spec.Content, hasShrunk = nil, true
		}
	}
	return hasShrunk
}
