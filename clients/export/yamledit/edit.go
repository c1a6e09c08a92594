package yamledit

import (
	"fmt"
	"regexp"
	"slices"
	"strconv"
	"strings"

	"go.yaml.in/yaml/v4"
)

// This file computes edits. An Edit is a list of replacements in the original text, so comments, quotes and indentation stay as they are.
// File.With applies them.
//
// As in YAML's specification, a map is in flow style if it is written as {a: 1}, and in block style if it has one key a line. The Content
// of a yaml.Node for a map alternates between keys and values. A "word" is a short scalar on one line that needs no escapes, such as 500m
// or 2Gi.

// Field is a key of a map with either a value or further fields. Values are words that need no escapes.
type Field struct {
	Key    string
	Value  string
	Fields []Field
	// IsNumber writes a value without quotes. Otherwise, one that looks like a number gets them, unless it replaces a number.
	IsNumber bool
}

// Edit sets some fields of one map.
type Edit struct {
	changes []change // the values that should differ afterwards, against which File.With checks the result
	mapping *yaml.Node
	splices []splice // the replacements in the text
}

// change is a value that an edit replaces or adds. The keys lead to it from the map of the edit.
type change struct {
	keys []string
	to   string
}

// splice replaces the bytes from begin to end of the text.
type splice struct {
	begin, end int
	text       string
	// indent is the indentation of the lines that the splice adds. If several splices add lines at one offset, the most indented come
	// first, so that the new fields of an inner map stay inside that map.
	indent int
}

// NewEdit returns the edit that sets fields of a map, and adds those that are missing. If an alias repeats the map or a value elsewhere,
// the edit changes that place too. Callers can check for that with IsShared.
func (f *File) NewEdit(mapping *yaml.Node, fields ...Field) (Edit, error) {
	b := editBuilder{File: f, edit: Edit{mapping: mapping}}
	b.isJSON = isFlow(mapping) && len(mapping.Content) > 0 && mapping.Content[0].Style == yaml.DoubleQuotedStyle
	// The whole file is an empty map, so there is no key to put the fields next to. fill writes them between the braces of {}, or else at
	// the end of the file.
	if f.isEmptyMap(mapping) {
		b.fill(mapping, fields)
		return b.edit, nil
	}
	if err := b.setFields(mapping, nil, fields); err != nil {
		return Edit{}, err
	}
	return b.edit, nil
}

// IsShared reports whether a node is an alias, or is repeated by one.
func (f *File) IsShared(n *yaml.Node) bool { return n.Kind == yaml.AliasNode || f.shared[n] }

// editBuilder collects the replacements of one Edit.
type editBuilder struct {
	*File
	edit   Edit
	isJSON bool // keys and words need quotes
}

func refuse(n *yaml.Node, why string) error { return fmt.Errorf("line %d %s", n.Line, why) }

// checkOwn returns an error if a node has no text of its own in the file to edit. That is so for an alias. It is also so for some YAML that
// is nested in a string, such as the Helm values in an Argo CD Application. A string that begins with | has the same lines as the file, and
// can be edited. In a quoted or folded string, the positions of the nodes in the file are unknown, and b.misplaced has those nodes.
//
// In the message, "it" is the value that the caller wants to set.
func (b *editBuilder) checkOwn(n *yaml.Node) error {
	if n.Kind == yaml.AliasNode {
		return refuse(n, "is shared through a YAML anchor, so a change would reach other places too")
	}
	if b.misplaced[n] {
		return refuse(n, "has it inside a string that does not begin with |")
	}
	return nil
}

// setFields sets or adds fields in a map. The keys lead to that map from the map of the edit.
func (b *editBuilder) setFields(mapping *yaml.Node, keys []string, fields []Field) error {
	if err := b.checkOwn(mapping); err != nil {
		return err
	}
	if mapping.Kind != yaml.MappingNode || len(mapping.Content) == 0 {
		return refuse(mapping, "is not a map with keys")
	}
	places := map[string]int{}
	for i := 0; i < len(mapping.Content); i += 2 {
		key := mapping.Content[i]
		if key.Kind != yaml.ScalarNode { // YAML reads {{ .Values.x }} as a map whose key is a map.
			return refuse(key, "is a template")
		}
		if _, ok := places[key.Value]; ok {
			return refuse(key, "repeats a key")
		}
		places[key.Value] = i
	}
	var missing []Field
	for _, field := range fields {
		i, ok := places[field.Key]
		if !ok {
			missing = append(missing, field)
		} else if err := b.setField(mapping, i, keys, field); err != nil {
			return err
		}
	}
	if len(missing) == 0 {
		return nil
	}
	if i, ok := places["<<"]; ok {
		return refuse(mapping.Content[i], "merges a YAML anchor, whose values a new key would hide")
	}
	b.noteAdded(keys, missing)
	return b.insert(mapping, missing)
}

// setField sets a field whose key exists, at an index in the content of a map. It descends into a nested map, replaces a scalar and keeps
// its quotes, or fills a value that is null or {}.
func (b *editBuilder) setField(mapping *yaml.Node, index int, keys []string, field Field) error {
	key, value := mapping.Content[index], mapping.Content[index+1]
	if err := b.checkOwn(value); err != nil {
		return err
	}
	isEmpty := value.ShortTag() == "!!null" || value.Kind == yaml.MappingNode && len(value.Content) == 0
	if !isEmpty && field.Fields != nil {
		return b.setFields(value, append(slices.Clip(keys), field.Key), field.Fields)
	}
	begin, end, ok := b.extent(key, value)
	if !ok {
		return refuse(key, "has a value that is not one word")
	}
	if !isEmpty {
		text := b.flowValue(field)
		if quote := quoteOf(value); quote != "" {
			text = quote + field.Value + quote
		} else if value.ShortTag() != "!!str" && isNumber(field.Value) {
			text = field.Value
		}
		b.edit.changes = append(b.edit.changes, change{append(slices.Clip(keys), field.Key), field.Value})
		b.replace(begin, end, text)
		return nil
	}
	// The value is empty. Remove it with the spaces before it, and put the new one on the same line, or a new map on the lines below.
	b.noteAdded(keys, []Field{field})
	begin = len(strings.TrimRight(b.text[:begin], " \t"))
	if field.Fields == nil || isFlow(mapping) {
		b.replace(begin, end, " "+b.flowValue(field))
		return nil
	}
	b.replace(begin, end, "")
	b.addLines(key.Line, key.Column-1+indentStep, field.Fields)
	return nil
}

// indentStep is how much further than their key the fields of a new map are indented.
const indentStep = 2

func isFlow(n *yaml.Node) bool { return n.Style&yaml.FlowStyle != 0 }

func quoteOf(n *yaml.Node) string {
	return map[yaml.Style]string{yaml.DoubleQuotedStyle: `"`, yaml.SingleQuotedStyle: "'"}[n.Style]
}

// extent returns the offsets of the text of a value, without its anchor. ok is false unless the value is a scalar or an empty map on the
// line of its key, and the file has it exactly as expected: right after the colon, without a tag, and without escapes.
func (b *editBuilder) extent(key, value *yaml.Node) (begin, end int, ok bool) {
	token := quoteOf(value) + value.Value + quoteOf(value)
	if value.Kind == yaml.MappingNode {
		token = "{}"
	}
	if value.Line != key.Line || len(value.Content) > 0 || value.Kind == yaml.SequenceNode || value.Kind == yaml.AliasNode {
		return 0, 0, false
	}
	begin = b.offset(value)
	isAfterColon := strings.HasSuffix(strings.TrimRight(b.text[:begin], " \t"), ":")
	isBare := value.Style&(yaml.TaggedStyle|yaml.LiteralStyle|yaml.FoldedStyle) == 0
	if value.Anchor != "" {
		rest, ok := strings.CutPrefix(b.text[begin:], "&"+value.Anchor+" ")
		if !ok || value.Kind != yaml.ScalarNode || value.ShortTag() == "!!null" {
			return 0, 0, false // The anchor is kept, which works only if a scalar follows it.
		}
		begin = len(b.text) - len(strings.TrimLeft(rest, " "))
	}
	return begin, begin + len(token), isAfterColon && isBare && strings.HasPrefix(b.text[begin:], token)
}

// insert adds fields to a map that already has some. A yaml.Node does not record where it ends, so the end of the map is unknown. The
// fields therefore go behind the last value that is a single word. If there is none, they go at the end of the file, or before the first
// key.
func (b *editBuilder) insert(mapping *yaml.Node, fields []Field) error {
	first := mapping.Content[0]
	for i := len(mapping.Content) - 2; i >= 0; i -= 2 {
		key, value := mapping.Content[i], mapping.Content[i+1]
		_, end, ok := b.extent(key, value)
		// Skip an empty value, as in "resources:". The same edit may fill it with lines below its key, where the new fields would go too.
		if !ok || value.Value == "" || value.ShortTag() == "!!null" {
			continue
		}
		if isFlow(mapping) {
			b.replace(end, end, ", "+b.flowText(fields))
		} else {
			b.addLines(key.Line, key.Column-1, fields)
		}
		return nil
	}
	if at := b.offset(first); isFlow(mapping) {
		b.replace(at, at, b.flowText(fields)+", ")
		return nil
	}
	// The top-level map of the last document ends where the file ends.
	if mapping == b.Documents[len(b.Documents)-1] && first.Column == 1 {
		b.addAtEnd(fields)
		return nil
	}
	// Insert before the first key. That needs a line above it, and nothing before the key on its own line, such as the dash of a list item.
	above := first.Line - 1
	for above > 0 && strings.HasPrefix(strings.TrimSpace(b.Line(above)), "#") { // The comments stay with their key.
		above--
	}
	if above == 0 || strings.TrimSpace(b.text[b.lines[first.Line-1].begin:b.offset(first)]) != "" {
		return refuse(first, "has no place for a new key")
	}
	b.addLines(above, first.Column-1, fields)
	return nil
}

func (b *editBuilder) replace(begin, end int, text string) {
	b.edit.splices = append(b.edit.splices, splice{begin: begin, end: end, text: text})
}

// addLines adds fields after a line, given by its number from 1. The new lines get the same line break as that line, such as \r\n. The last
// line of a file has none, so the break of the line before it is used then.
func (b *editBuilder) addLines(line, indent int, fields []Field) {
	lineBreak := "\n"
	if next := min(line, len(b.lines)-1); next > 0 {
		lineBreak = b.text[b.lines[next-1].end:b.lines[next].begin]
	}
	at := b.lines[line-1].end
	b.edit.splices = append(b.edit.splices, splice{at, at, b.blockText(fields, lineBreak+strings.Repeat(" ", indent)), indent})
}

// noteAdded records the values in new fields as changes of the edit.
func (b *editBuilder) noteAdded(keys []string, fields []Field) {
	for _, field := range fields {
		path := append(slices.Clip(keys), field.Key)
		if field.Fields == nil {
			b.edit.changes = append(b.edit.changes, change{path, field.Value})
		}
		b.noteAdded(path, field.Fields)
	}
}

func isNumber(text string) bool {
	_, err := strconv.ParseFloat(text, 64)
	return err == nil
}

// flowValue returns the value of a field in flow style.
func (b *editBuilder) flowValue(field Field) string {
	switch {
	case field.Fields != nil:
		return "{" + b.flowText(field.Fields) + "}"
	case field.IsNumber:
		return field.Value
	case b.isJSON, isNumber(field.Value), field.Value == "":
		return `"` + field.Value + `"`
	default:
		return field.Value
	}
}

// plainKey matches the keys that YAML reads as they are written.
var plainKey = regexp.MustCompile(`^[A-Za-z][\w./-]*$`)

func (b *editBuilder) key(field Field) string {
	if b.isJSON || !plainKey.MatchString(field.Key) {
		return strconv.Quote(field.Key)
	}
	return field.Key
}

func (b *editBuilder) flowText(fields []Field) string {
	pairs := make([]string, len(fields))
	for i, field := range fields {
		pairs[i] = b.key(field) + ": " + b.flowValue(field)
	}
	return strings.Join(pairs, ", ")
}

// blockText returns a line for each field. The prefix is a line break and the indentation.
func (b *editBuilder) blockText(fields []Field, prefix string) (text string) {
	for _, field := range fields {
		if field.Fields == nil {
			text += prefix + b.key(field) + ": " + b.flowValue(field)
		} else {
			text += prefix + b.key(field) + ":" + b.blockText(field.Fields, prefix+strings.Repeat(" ", indentStep))
		}
	}
	return text
}
