package yamledit

import (
	"fmt"
	"regexp"
	"slices"
	"strconv"
	"strings"

	"go.yaml.in/yaml/v4"
)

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
	changes []change
	mapping *yaml.Node
	splices []splice
}

// change is a value that an edit replaces or adds.
type change struct {
	keys []string
	to   string
}

// splice replaces a stretch of the text.
type splice struct {
	begin, end int
	text       string
	indent     int // of the lines that it adds
}

// Plan returns the edit that sets fields of a map, and adds those that are missing. It also changes what an alias repeats elsewhere, so
// see IsShared.
func (f *File) Plan(mapping *yaml.Node, fields ...Field) (Edit, error) {
	p := planner{File: f, edit: Edit{mapping: mapping}}
	p.isJSON = isFlow(mapping) && len(mapping.Content) > 0 && mapping.Content[0].Style == yaml.DoubleQuotedStyle
	if f.isEmptyMap(mapping) {
		p.fill(mapping, fields)
		return p.edit, nil
	}
	if err := p.setFields(mapping, nil, fields); err != nil {
		return Edit{}, err
	}
	return p.edit, nil
}

// IsShared reports whether a node is an alias, or is repeated by one.
func (f *File) IsShared(n *yaml.Node) bool { return n.Kind == yaml.AliasNode || f.shared[n] }

type planner struct {
	*File
	edit   Edit
	isJSON bool // keys and words need quotes
}

func refuse(n *yaml.Node, why string) error { return fmt.Errorf("line %d %s", n.Line, why) }

func (p *planner) checkOwn(n *yaml.Node) error {
	if n.Kind == yaml.AliasNode {
		return refuse(n, "is shared through a YAML anchor, so a change would reach other places too")
	}
	if p.misplaced[n] {
		return refuse(n, "has it inside a string that does not begin with |")
	}
	return nil
}

func (p *planner) setFields(mapping *yaml.Node, keys []string, fields []Field) error {
	if err := p.checkOwn(mapping); err != nil {
		return err
	}
	if mapping.Kind != yaml.MappingNode || len(mapping.Content) == 0 {
		return refuse(mapping, "is not a map with keys")
	}
	places := map[string]int{}
	for i := 0; i < len(mapping.Content); i += 2 {
		key := mapping.Content[i]
		if key.Kind != yaml.ScalarNode {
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
		} else if err := p.setField(mapping, i, keys, field); err != nil {
			return err
		}
	}
	if len(missing) == 0 {
		return nil
	}
	if i, ok := places["<<"]; ok {
		return refuse(mapping.Content[i], "merges a YAML anchor, whose values a new key would hide")
	}
	p.noteAdded(keys, missing)
	return p.insert(mapping, missing)
}

// setField sets the field whose key has an index in the content of a map.
func (p *planner) setField(mapping *yaml.Node, index int, keys []string, field Field) error {
	key, value := mapping.Content[index], mapping.Content[index+1]
	if err := p.checkOwn(value); err != nil {
		return err
	}
	isEmpty := value.ShortTag() == "!!null" || value.Kind == yaml.MappingNode && len(value.Content) == 0
	if !isEmpty && field.Fields != nil {
		return p.setFields(value, append(slices.Clip(keys), field.Key), field.Fields)
	}
	begin, end, ok := p.extent(key, value)
	if !ok {
		return refuse(key, "has a value that is not one word")
	}
	if !isEmpty {
		text := p.flowValue(field)
		if quote := quoteOf(value); quote != "" {
			text = quote + field.Value + quote
		} else if value.ShortTag() != "!!str" && isNumber(field.Value) {
			text = field.Value
		}
		p.edit.changes = append(p.edit.changes, change{append(slices.Clip(keys), field.Key), field.Value})
		p.replace(begin, end, text)
		return nil
	}
	p.noteAdded(keys, []Field{field})
	begin = len(strings.TrimRight(p.text[:begin], " \t"))
	if field.Fields == nil || isFlow(mapping) {
		p.replace(begin, end, " "+p.flowValue(field))
		return nil
	}
	p.replace(begin, end, "")
	p.addLines(key.Line, key.Column-1+indentStep, field.Fields)
	return nil
}

// indentStep is how much further than their key the fields of a new map are indented.
const indentStep = 2

func isFlow(n *yaml.Node) bool { return n.Style&yaml.FlowStyle != 0 }

func quoteOf(n *yaml.Node) string {
	return map[yaml.Style]string{yaml.DoubleQuotedStyle: `"`, yaml.SingleQuotedStyle: "'"}[n.Style]
}

// extent returns where the text of a value is, if that is a scalar or an empty map on the line of its key.
func (p *planner) extent(key, value *yaml.Node) (begin, end int, ok bool) {
	token := quoteOf(value) + value.Value + quoteOf(value)
	if value.Kind == yaml.MappingNode {
		token = "{}"
	}
	if value.Line != key.Line || len(value.Content) > 0 || value.Kind == yaml.SequenceNode || value.Kind == yaml.AliasNode {
		return 0, 0, false
	}
	begin = p.offset(value)
	isAfterColon := strings.HasSuffix(strings.TrimRight(p.text[:begin], " \t"), ":")
	isBare := value.Style&(yaml.TaggedStyle|yaml.LiteralStyle|yaml.FoldedStyle) == 0
	if value.Anchor != "" {
		rest, ok := strings.CutPrefix(p.text[begin:], "&"+value.Anchor+" ")
		if !ok || value.Kind != yaml.ScalarNode || value.ShortTag() == "!!null" {
			return 0, 0, false // The anchor stays, so it needs a word to stay with.
		}
		begin = len(p.text) - len(strings.TrimLeft(rest, " "))
	}
	return begin, begin + len(token), isAfterColon && isBare && strings.HasPrefix(p.text[begin:], token)
}

// insert adds fields to a map that has others. A node does not tell where it ends, so they go behind the last value that is one word,
// or else at the end of the file, or before the first key.
func (p *planner) insert(mapping *yaml.Node, fields []Field) error {
	first := mapping.Content[0]
	for i := len(mapping.Content) - 2; i >= 0; i -= 2 {
		key, value := mapping.Content[i], mapping.Content[i+1]
		_, end, ok := p.extent(key, value)
		if !ok || value.Value == "" || value.ShortTag() == "!!null" { // An empty value may be replaced by lines of its own.
			continue
		}
		if isFlow(mapping) {
			p.replace(end, end, ", "+p.flowText(fields))
		} else {
			p.addLines(key.Line, key.Column-1, fields)
		}
		return nil
	}
	if at := p.offset(first); isFlow(mapping) {
		p.replace(at, at, p.flowText(fields)+", ")
		return nil
	}
	if mapping == p.Documents[len(p.Documents)-1] && first.Column == 1 {
		p.addAtEnd(fields)
		return nil
	}
	above := first.Line - 1
	for above > 0 && strings.HasPrefix(strings.TrimSpace(p.Line(above)), "#") { // The comments stay with their key.
		above--
	}
	if above == 0 || strings.TrimSpace(p.text[p.lines[first.Line-1].begin:p.offset(first)]) != "" {
		return refuse(first, "has no place for a new key")
	}
	p.addLines(above, first.Column-1, fields)
	return nil
}

func (p *planner) replace(begin, end int, text string) {
	p.edit.splices = append(p.edit.splices, splice{begin: begin, end: end, text: text})
}

// addLines adds fields below a line, with the line break of that one, or of the one before if it has none.
func (p *planner) addLines(below, indent int, fields []Field) {
	lineBreak := "\n"
	if next := min(below, len(p.lines)-1); next > 0 {
		lineBreak = p.text[p.lines[next-1].end:p.lines[next].begin]
	}
	at := p.lines[below-1].end
	p.edit.splices = append(p.edit.splices, splice{at, at, p.blockText(fields, lineBreak+strings.Repeat(" ", indent)), indent})
}

func (p *planner) noteAdded(keys []string, fields []Field) {
	for _, field := range fields {
		path := append(slices.Clip(keys), field.Key)
		if field.Fields == nil {
			p.edit.changes = append(p.edit.changes, change{path, field.Value})
		}
		p.noteAdded(path, field.Fields)
	}
}

func isNumber(text string) bool {
	_, err := strconv.ParseFloat(text, 64)
	return err == nil
}

// flowValue returns the value of a field in flow style.
func (p *planner) flowValue(field Field) string {
	switch {
	case field.Fields != nil:
		return "{" + p.flowText(field.Fields) + "}"
	case field.IsNumber:
		return field.Value
	case p.isJSON, isNumber(field.Value), field.Value == "":
		return `"` + field.Value + `"`
	default:
		return field.Value
	}
}

// plainKey matches the keys that YAML reads as they are written.
var plainKey = regexp.MustCompile(`^[A-Za-z][\w./-]*$`)

func (p *planner) key(field Field) string {
	if p.isJSON || !plainKey.MatchString(field.Key) {
		return strconv.Quote(field.Key)
	}
	return field.Key
}

func (p *planner) flowText(fields []Field) string {
	pairs := make([]string, len(fields))
	for i, field := range fields {
		pairs[i] = p.key(field) + ": " + p.flowValue(field)
	}
	return strings.Join(pairs, ", ")
}

// blockText returns a line for each field. The prefix is a line break and the indentation.
func (p *planner) blockText(fields []Field, prefix string) (text string) {
	for _, field := range fields {
		if field.Fields == nil {
			text += prefix + p.key(field) + ": " + p.flowValue(field)
		} else {
			text += prefix + p.key(field) + ":" + p.blockText(field.Fields, prefix+strings.Repeat(" ", indentStep))
		}
	}
	return text
}
