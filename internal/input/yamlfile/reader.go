// Package yamlfile reads the YAML files that people write: policies, schedules and config files. It bounds their size, and reports all
// problems at once, each as "file:line:column: field: what is wrong: remedy".
package yamlfile

import (
	"cmp"
	"encoding"
	"errors"
	"flag"
	"fmt"
	"slices"
	"strconv"
	"strings"

	"go.yaml.in/yaml/v4"
)

// maxProblems is how many problems are listed. Further ones are only counted.
const maxProblems = 100

// Node is a value in the file and its path, such as policies[0].min.cpu.
type Node struct {
	*yaml.Node

	Path string
}

// IsNull reports whether the node has no value.
func (n Node) IsNull() bool { return n.Kind == yaml.ScalarNode && n.ShortTag() == "!!null" }

// Place returns the position of the node.
func (n Node) Place() Place { return Place{Line: n.Line, Column: n.Column} }

// Place is a position in the file.
type Place struct {
	Line, Column int
	Wrong        bool // the value there could not be read
}

// Reader reads one file into values and collects its problems.
type Reader struct {
	MaxItems int  // the most entries that a list or a map may have; 10,000 by default
	SkipNull bool // a field without a value counts as absent, not as a problem
	// Places has the position of each value and list that has been read, by its path, so that later checks can point there. A map has
	// no entry of its own unless it is wrong.
	Places map[string]Place

	file          string
	problems      []problem // the first maxProblems
	failures      int       // the number of all problems
	expandedBytes int       // the size of the document with its aliases expanded, which Document limits
}

type problem struct {
	Place

	text string
}

// NewReader returns a reader that puts the name of a file in front of each problem.
func NewReader(file string) *Reader {
	return &Reader{file: file, MaxItems: 10_000, Places: map[string]Place{}}
}

// Failf records that a node cannot be read.
func (r *Reader) Failf(n Node, format string, args ...any) {
	r.Places[n.Path] = Place{Line: n.Line, Column: n.Column, Wrong: true}
	r.FailAt(n.Place(), n.Path, fmt.Sprintf(format, args...))
}

// FailAt records a problem without setting Place.Wrong. It is for a value that could be read but is not acceptable, such as a minimum above
// the maximum.
func (r *Reader) FailAt(where Place, path, text string) {
	if path != "" {
		text = path + ": " + text
	}
	r.failures++
	if r.failures <= maxProblems {
		r.problems = append(r.problems, problem{where, text})
	}
}

// Failures returns the number of problems so far.
func (r *Reader) Failures() int { return r.failures }

// Err returns the problems in the order of their lines, or nil.
func (r *Reader) Err() error {
	slices.SortStableFunc(r.problems, func(a, b problem) int {
		return cmp.Or(cmp.Compare(a.Line, b.Line), cmp.Compare(a.Column, b.Column))
	})
	var all []error
	for _, p := range r.problems {
		all = append(all, fmt.Errorf("%s:%d:%d: %s", r.file, p.Line, p.Column, p.text))
	}
	if more := r.failures - maxProblems; more > 0 {
		all = append(all, fmt.Errorf("and %d more, at least", more))
	}
	return errors.Join(all...)
}

// Value reads itself from a map or a list.
type Value interface {
	ReadYAML(r *Reader, n Node)
}

// Read reads a node into a Value, a flag.Value, an encoding.TextUnmarshaler or a *string, or keeps it in a *Node for later.
// Text arrives as it is written: 007 does not become 7, nor off false.
func (r *Reader) Read(n Node, to any) {
	if n.Kind != yaml.MappingNode {
		r.Places[n.Path] = n.Place()
	}
	if n.IsNull() {
		r.Failf(n, "has no value: give it one, or remove the field")
		return
	}
	switch to := to.(type) {
	case Value:
		to.ReadYAML(r, n)
	case *Node:
		*to = n
	default:
		if n.Kind != yaml.ScalarNode {
			r.Failf(n, "is %s: write a single value", kindOf(n.Node))
		} else if err := setText(to, n.Value); err != nil {
			r.Failf(n, "%v", err)
		}
	}
}

func setText(to any, text string) error {
	switch to := to.(type) {
	case flag.Value:
		return to.Set(text)
	case encoding.TextUnmarshaler:
		return to.UnmarshalText([]byte(text))
	case *string:
		*to = text
		return nil
	default:
		panic(fmt.Sprintf("yamlfile: cannot read into %T", to))
	}
}

// Items returns the nodes of a list. A single value is a list of one.
func (r *Reader) Items(n Node) []Node {
	r.Places[n.Path] = n.Place()
	if n.Kind != yaml.SequenceNode {
		return []Node{n}
	}
	if !r.admit(n, len(n.Content)) {
		return nil
	}
	items := make([]Node, len(n.Content))
	for i, item := range n.Content {
		items[i] = Node{item, fmt.Sprintf("%s[%d]", n.Path, i)}
		r.Places[items[i].Path] = items[i].Place()
	}
	return items
}

// admit reports whether the entries of a list or map should be read. They are skipped if there are more than MaxItems, which it records as
// a problem, or if the file already has more than maxProblems.
func (r *Reader) admit(n Node, entries int) bool {
	if entries > r.MaxItems {
		r.Failf(n, "has %d entries: write at most %d", entries, r.MaxItems)
	}
	return entries <= r.MaxItems && r.failures <= maxProblems
}

// Pair is a key of a map and its value.
type Pair struct{ Key, Value Node }

// Pairs returns the pairs of a map, each key once. The example is a key to suggest if the node is not a map.
func (r *Reader) Pairs(n Node, example string) []Pair {
	if n.Kind != yaml.MappingNode {
		r.Failf(n, "is %s: write fields, such as {%s: ...}", kindOf(n.Node), example)
		return nil
	}
	if !r.admit(n, len(n.Content)/2) {
		return nil
	}
	var pairs []Pair
	lines := map[string]int{} // the line in which each key first appears
	for pair := range slices.Chunk(n.Content, 2) {
		// The path appears in messages, so the key is shortened and its control characters are escaped.
		escaped := strings.Trim(strconv.Quote(fmt.Sprintf("%.80s", pair[0].Value)), `"`)
		path := strings.TrimPrefix(n.Path+"."+strings.TrimSpace(escaped), ".")
		key, value := Node{pair[0], path}, Node{pair[1], path}
		switch {
		case key.Kind != yaml.ScalarNode: // YAML reads an unrendered {{ .Value }} as a map whose key is a map.
			r.Failf(Node{key.Node, n.Path}, "has %s as a key: put text that begins with {{ into quotes, or render the template", kindOf(key.Node))
		case value.IsNull() && strings.ContainsAny(key.Value, ":="): // YAML reads {cpu:2} and {cpu=2} as a key without a value.
			r.Failf(key, `has no value: write "name: value", with a space after the colon`)
		case lines[key.Value] > 0:
			r.Failf(key, "is given twice, first in line %d: keep one of the two", lines[key.Value])
		default:
			lines[key.Value] = key.Line
			pairs = append(pairs, Pair{key, value})
		}
	}
	return pairs
}

// Field is a key of a map and where Reader.Read puts its value.
type Field struct {
	Name string
	To   any
}

// Fields are all the fields that a map may have, in the order in which they are read and shown.
type Fields []Field

// ReadYAML reads the fields that are given, and reports unknown ones.
func (f Fields) ReadYAML(r *Reader, n Node) {
	names := make([]string, len(f))
	for i, field := range f {
		names[i] = field.Name
	}
	given := map[string]Node{}
	for _, pair := range r.Pairs(n, names[0]) {
		if !slices.Contains(names, pair.Key.Value) {
			r.Failf(pair.Key, "unknown field: %s", Suggest(pair.Key.Value, names))
		} else if !r.SkipNull || !pair.Value.IsNull() {
			given[pair.Key.Value] = pair.Value
		}
	}
	for _, field := range f {
		if value, ok := given[field.Name]; ok {
			r.Read(value, field.To)
		}
	}
}

func (f Fields) String() string {
	texts := make([]string, len(f))
	for i, field := range f {
		texts[i] = fmt.Sprintf("%s: %s", field.Name, field.To)
	}
	return "{" + strings.Join(texts, ", ") + "}"
}

func kindOf(n *yaml.Node) string {
	switch n.Kind {
	case yaml.MappingNode:
		return "a map of fields"
	case yaml.SequenceNode:
		return "a list"
	default:
		return "a single value"
	}
}
