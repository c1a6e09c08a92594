package yamlfile

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"regexp"
	"slices"
	"strings"

	"go.yaml.in/yaml/v4"
	"go.yaml.in/yaml/v4/plugin/loaderlimits"

	"github.com/tidemark-project/tidemark/internal/input/textfile"
)

const (
	maxBytes         = 1 << 20 // as for a ConfigMap
	maxExpandedBytes = 2 << 20
	maxDepth         = 32
)

// ReadFile returns the content of a file for Reader.Document. It stops reading at the size limit.
func ReadFile(path string) ([]byte, error) {
	return textfile.ReadAtMost(path, maxBytes)
}

// Document returns the only YAML document in the data, with aliases and merge keys expanded. Top-level fields that begin with "x-" are
// left out, so that they can hold anchors. An empty file gives a null node. If ok is false, the problem has been recorded.
func (r *Reader) Document(data []byte) (top Node, ok bool) {
	empty := Node{Node: &yaml.Node{Kind: yaml.ScalarNode, Tag: "!!null", Line: 1, Column: 1}}
	data, err := io.ReadAll(io.LimitReader(textfile.Decode(bytes.NewReader(data)), maxBytes+1))
	switch {
	case len(data) > maxBytes:
		r.Failf(empty, "the file is larger than the limit of %d MiB", maxBytes>>20)
		return empty, false
	case err != nil || bytes.IndexByte(data, 0) >= 0:
		r.Failf(empty, "the file is binary, UTF-32, or UTF-16 without a byte-order mark: save it as UTF-8")
		return empty, false
	}
	top = empty
	loader, err := yaml.NewLoader(bytes.NewReader(data), yaml.WithPlugin(loaderlimits.New(loaderlimits.DepthValue(maxDepth))))
	for err == nil {
		var document yaml.Node
		if err = loader.Load(&document); err != nil || (Node{Node: document.Content[0]}).IsNull() {
			continue
		}
		if top != empty {
			r.Failf(Node{Node: &document}, "a second document begins: write everything into one, without another ---")
			return empty, false
		}
		top.Node = document.Content[0]
	}
	if !errors.Is(err, io.EOF) {
		r.failSyntax(data, err)
		return empty, false
	}
	if !r.expand(top.Node, 0) {
		return empty, false
	}
	if top.Kind == yaml.MappingNode && len(top.Content) > 0 {
		top.Content = without(top.Content, func(key *yaml.Node) bool { return strings.HasPrefix(key.Value, "x-") })
		if len(top.Content) == 0 {
			return empty, true
		}
	}
	return top, true
}

// expand replaces aliases and merge keys, and stops at the first problem. It visits a node once for each alias, as the code that reads
// the document will, so its limits bound that work too.
func (r *Reader) expand(n *yaml.Node, depth int) bool {
	r.expandedBytes += max(len(n.Value)+1, 4) // so that the number of values is bounded, too
	problem := ""
	switch {
	case depth > maxDepth:
		problem = fmt.Sprintf("values are nested deeper than the limit of %d, or an anchor contains its own alias", maxDepth)
	case r.expandedBytes > maxExpandedBytes:
		problem = fmt.Sprintf("aliases expand the file beyond the limit of %d MiB: use fewer of them", maxExpandedBytes>>20)
	case n.Style&yaml.TaggedStyle != 0 && !strings.HasPrefix(n.ShortTag(), "!!"):
		problem = "YAML tags are not supported: put text that begins with ! into quotes"
	case n.Style == 0: // without quotes
		problem = findLookalike(n.Value)
	}
	if problem != "" {
		r.Failf(Node{Node: n}, "%s", problem)
		return false
	}
	for i, child := range n.Content {
		if child.Kind == yaml.AliasNode {
			n.Content[i] = child.Alias
		}
		if !r.expand(n.Content[i], depth+1) {
			return false
		}
	}
	return n.Kind != yaml.MappingNode || r.merge(n)
}

// merge replaces the "<<" of a map with the fields that it refers to. The map's own fields win, then those of earlier sources.
func (r *Reader) merge(n *yaml.Node) bool {
	isMerge := func(key *yaml.Node) bool { return key.ShortTag() == "!!merge" }
	var value *yaml.Node
	for pair := range slices.Chunk(n.Content, 2) {
		if !isMerge(pair[0]) {
			continue
		}
		if value != nil {
			r.Failf(Node{Node: pair[0]}, "<< is given twice: write <<: [*first, *second]")
			return false
		}
		value = pair[1]
	}
	if value == nil {
		return true
	}
	sources := []*yaml.Node{n, value}
	if value.Kind == yaml.SequenceNode {
		sources = append(sources[:1], value.Content...)
	}
	var merged []*yaml.Node
	given := map[string]bool{}
	for _, source := range sources {
		if source.Kind != yaml.MappingNode {
			r.Failf(Node{Node: source}, "<< cannot merge %s: refer to a map of fields, as in <<: *base", kindOf(source))
			return false
		}
		merged = append(merged, without(source.Content, func(key *yaml.Node) bool { return isMerge(key) || given[key.Value] })...)
		for pair := range slices.Chunk(source.Content, 2) {
			given[pair[0].Value] = true
		}
	}
	n.Content = merged
	return true
}

// without returns the content of a map without some keys and their values.
func without(content []*yaml.Node, drop func(key *yaml.Node) bool) []*yaml.Node {
	var kept []*yaml.Node
	for pair := range slices.Chunk(content, 2) {
		if !drop(pair[0]) {
			kept = append(kept, pair...)
		}
	}
	return kept
}

// lookalikes come with text that is pasted from a chat or a web page. They look like syntax, but YAML makes them part of the value, so
// that a pattern would silently match nothing.
var lookalikes = []struct {
	pattern *regexp.Regexp
	problem string
}{
	{regexp.MustCompile(`(^|[:,\[{-] *)[“”„‘’«]`), `found a typographic quote: replace it with "`},
	{regexp.MustCompile(`(^-?|[:,"' ])[^\PZ ]|[^\PZ ]($|#)`), "found a non-breaking or other special space: replace it with an ordinary one"},
	{regexp.MustCompile(`[\x{AD}\x{200B}\x{200E}\x{200F}\x{2060}\x{FEFF}]`), "found an invisible character, such as a zero-width space: retype the text"},
	{regexp.MustCompile(`^[–—•] |\w[‐‑–]+[\w*]`), "found a typographic dash or a bullet: replace it with -"},
}

func findLookalike(text string) string {
	if !strings.ContainsFunc(text, func(r rune) bool { return r > '~' }) {
		return ""
	}
	for _, lookalike := range lookalikes {
		if lookalike.pattern.MatchString(text) {
			return lookalike.problem
		}
	}
	return ""
}

// failSyntax records an error of the YAML parser.
func (r *Reader) failSyntax(data []byte, err error) {
	loadErr, ok := errors.AsType[*yaml.LoadError](err)
	if !ok {
		loadErr = &yaml.LoadError{Message: err.Error()}
	}
	remedy := "correct the line"
	for _, known := range remedies {
		if strings.Contains(loadErr.Message, known.message) {
			remedy = known.remedy
			break
		}
	}
	where := Place{Line: loadErr.Mark.Line, Column: loadErr.Mark.Column}
	if where.Line == 0 { // not every error knows its line
		before := data[:min(loadErr.Mark.Index, len(data))]
		where.Line = 1 + bytes.Count(before, []byte("\n"))
		where.Column = len(before) - bytes.LastIndexByte(before, '\n')
	}
	// A wrong character is the likelier cause, and the parser may notice it only in the next line.
	lines := strings.Split(string(data), "\n")
	for number := max(where.Line-1, 1); number <= min(where.Line, len(lines)); number++ {
		code, _, _ := strings.Cut(lines[number-1], "#")
		text := strings.TrimLeft(code, " ")
		problem := findLookalike(text)
		if number == where.Line && strings.HasPrefix(strings.TrimPrefix(text, "-"), "\t") && loadErr.Stage == yaml.ScannerStage {
			problem = "found a tab: indent with spaces"
		} else if strings.HasPrefix(text, "```") {
			problem = "found a Markdown code fence: remove the line"
		}
		if problem != "" {
			r.FailAt(Place{Line: number, Column: 1 + len(code) - len(text)}, "", "not YAML: "+problem)
			return
		}
	}
	if opened := loadErr.ContextMark; strings.HasPrefix(remedy, "close") && opened.Line > 0 {
		where = Place{Line: opened.Line, Column: opened.Column}
	}
	r.FailAt(where, "", fmt.Sprintf("not YAML: %.200s: %s", loadErr.Message, remedy))
}

// remedies say what to do about a message of the YAML parser.
var remedies = []struct{ message, remedy string }{
	{"mapping values are not allowed", "put the text into quotes if it has a colon, or begin a new line"},
	{"did not find expected key", "indent it like the fields beside it, and close the quotes and brackets above"},
	{"did not find expected '-' indicator", "indent it like the items beside it"},
	{"did not find expected ',' or ']'", "close the list with ]"},
	{"did not find expected ',' or '}'", "close the map with }"},
	{"found unexpected end of stream", "close the quotes"},
	{"could not find expected ':'", `write a field as "name: value"`},
	{"unknown anchor", `put text that begins with * into quotes, such as "*/orders", or define the anchor above`},
	{"alphabetic or numeric character", `put text that begins with * into quotes, such as "* * * * *"`},
	{"found character that cannot start any token", "put the text into quotes"},
	{"escape", `put text with a backslash into single quotes`},
	{"incompatible YAML document", "remove the %YAML line"},
	{"max depth", "nest fewer lists and maps"},
	{"UTF-8", "save the file as UTF-8"},
	{"control characters", "remove the character"},
}
