package gitops

import (
	"bytes"
	"errors"
	"iter"

	"go.yaml.in/yaml/v4"

	"github.com/tidemark-project/tidemark/clients/export/yamledit"
)

// The schemas of CRDs are most of the text of many repositories. Parsing them would take minutes and gigabytes, and they say nothing about
// workloads. So they are replaced by empty lines when a file is read, which keeps the numbers of all other lines, and are put back when it
// is saved.

const schemaKey = "openAPIV3Schema"

// eachSchema splits a text at its schemas. For each schema it yields the text since the previous one, and the schema. At last it yields the
// remaining text, with a nil schema.
func eachSchema(text []byte) iter.Seq2[[]byte, []byte] {
	return func(yield func(before, schema []byte) bool) {
		// done is the end of what has been yielded, and from is where the search goes on.
		for done, from := 0, 0; ; {
			at := bytes.Index(text[from:], []byte(schemaKey))
			if at < 0 {
				yield(text[done:], nil)
				return
			}
			key := from + at
			from = key + len(schemaKey)
			begin, end, ok := schemaInJSON(text, from)
			if !ok {
				begin, end, ok = schemaInYAML(text, key)
			}
			if !ok {
				continue
			}
			if !yield(text[done:begin], text[begin:end]) {
				return
			}
			done, from = end, end
		}
	}
}

// schemaInYAML returns the range of the lines that are indented below the schemaKey at the offset key. ok is false unless that key is alone
// on its line.
func schemaInYAML(text []byte, key int) (begin, end int, ok bool) {
	line := len(bytes.TrimRight(text[:key], " ")) // where the key's line begins, so key-line is its indentation
	rest := text[key+len(schemaKey):]
	if line > 0 && text[line-1] != '\n' {
		return 0, 0, false
	}
	if !bytes.HasPrefix(rest, []byte(":\n")) && !bytes.HasPrefix(rest, []byte(":\r\n")) {
		return 0, 0, false
	}
	begin = key + bytes.IndexByte(text[key:], '\n') + 1
	end = begin
	for next := range bytes.Lines(text[begin:]) {
		if indent := len(next) - len(bytes.TrimLeft(next, " ")); indent <= key-line && len(bytes.TrimSpace(next)) > 0 {
			break
		}
		end += len(next)
	}
	return begin, end, true
}

// schemaInJSON returns what is between the braces that follow a key, or all the rest if they are not closed.
func schemaInJSON(text []byte, afterKey int) (begin, end int, ok bool) {
	for _, opening := range []string{`":{`, `": {`} {
		if bytes.HasPrefix(text[afterKey:], []byte(opening)) {
			begin = afterKey + len(opening)
		}
	}
	if begin == 0 {
		return 0, 0, false
	}
	depth, isInString := 1, false
	for end = begin; end < len(text); end++ {
		switch c := text[end]; {
		case isInString && c == '\\':
			end++
		case c == '"':
			isInString = !isInString
		case !isInString && c == '{':
			depth++
		case !isInString && c == '}':
			depth--
		}
		if depth == 0 {
			return begin, end, true
		}
	}
	return begin, len(text), true
}

func emptyLinesFor(schema []byte) []byte {
	return bytes.Repeat([]byte("\n"), bytes.Count(schema, []byte("\n")))
}

// cutSchemas returns a text with empty lines in place of its schemas, and the schemas for restoreSchemas.
func cutSchemas(text []byte) (rest []byte, schemas [][]byte) {
	if !bytes.Contains(text, []byte(schemaKey)) {
		return text, nil
	}
	for before, schema := range eachSchema(text) {
		rest, schemas = append(append(rest, before...), emptyLinesFor(schema)...), append(schemas, schema)
	}
	return rest, schemas
}

// restoreSchemas puts the schemas back into a text from cutSchemas, which may have been edited elsewhere.
func restoreSchemas(text []byte, schemas [][]byte) (whole []byte, err error) {
	if schemas == nil {
		return text, nil
	}
	errInSchema := errors.New("the change would be inside the schema of a CRD")
	for before, empty := range eachSchema(text) {
		if len(schemas) == 0 || !bytes.Equal(empty, emptyLinesFor(schemas[0])) {
			return nil, errInSchema
		}
		whole, schemas = append(append(whole, before...), schemas[0]...), schemas[1:]
	}
	if len(schemas) > 0 {
		return nil, errInSchema
	}
	return whole, nil
}

// shrinkCRDs empties the spec of each CRD that is still large, and reports whether there was one. cutSchemas misses a schema in YAML's flow
// style, for example.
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
