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
	maxExpandedBytes = 2 << 20 // after each alias has been replaced by what it refers to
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
	if len(data) > maxBytes {
		r.Failf(empty, "the file is larger than the limit of %d MiB", maxBytes>>20)
		return empty, false
	}
	top = empty
	loader, err := yaml.NewLoader(bytes.NewReader(data), yaml.WithPlugin(loaderlimits.New(loaderlimits.DepthValue(maxDepth))))
	// Load documents until an error, which is io.EOF at the end of the file. Empty documents, as after a trailing "---", are skipped.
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

// expand replaces aliases and merge keys, and stops at the first problem. A few nested aliases can make a small file enormous. So expand
// counts a node again for each alias that refers to it, just as the code that reads the document will visit it again.
func (r *Reader) expand(n *yaml.Node, depth int) bool {
	r.expandedBytes += max(len(n.Value)+1, 4) // Even an empty node counts, which bounds the number of nodes.
	problem := ""
	switch {
	case depth > maxDepth:
		problem = fmt.Sprintf("values are nested deeper than the limit of %d, or an anchor contains its own alias", maxDepth)
	case r.expandedBytes > maxExpandedBytes:
		problem = fmt.Sprintf("aliases expand the file beyond the limit of %d MiB: use fewer of them", maxExpandedBytes>>20)
	// The standard tags, such as !!str, are allowed.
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

// lookalikes are characters that come with text that is pasted from a chat or a web page, such as curly quotes. They look like YAML syntax,
// but become part of the value. A name pattern in curly quotes, for example, would silently match nothing.
var lookalikes = []struct {
	pattern *regexp.Regexp
	problem string
}{
	{regexp.MustCompile(`(^|[:,\[{-] *)[“”„‘’«]`), `found a typographic quote: replace it with "`},
	{regexp.MustCompile(`(^-?|[:,"' ])[^\PZ ]|[^\PZ ]($|#)`), "found a non-breaking or other special space: replace it with an ordinary one"},
	{regexp.MustCompile(`[\x{AD}\x{200B}\x{200E}\x{200F}\x{2060}\x{FEFF}]`), "found an invisible character, such as a zero-width space: retype the text"},
	{regexp.MustCompile(`^[–—•] |\w[‐‑–]+[\w*]`), "found a typographic dash or a bullet: replace it with -"},
}

// findLookalike returns the problem with the first of the lookalikes that a text has, or "".
func findLookalike(text string) string {
	if !strings.ContainsFunc(text, func(r rune) bool { return r > '~' }) { // All of them are outside ASCII.
		return ""
	}
	for _, lookalike := range lookalikes {
		if lookalike.pattern.MatchString(text) {
			return lookalike.problem
		}
	}
	return ""
}

// unquotedStar matches a value that begins with a star, as patterns and cron expressions do. YAML takes it for an alias.
var unquotedStar = regexp.MustCompile(`([:-] |[,\[]) *\*`)

// failSyntax records an error of the YAML parser.
func (r *Reader) failSyntax(data []byte, err error) {
	loadErr, ok := errors.AsType[*yaml.LoadError](err)
	if !ok {
		loadErr = &yaml.LoadError{Message: err.Error()}
	}
	where := Place{Line: loadErr.Mark.Line, Column: loadErr.Mark.Column}
	if where.Line == 0 { // An error of the encoding knows only its offset.
		before := data[:min(loadErr.Mark.Index, len(data))]
		where.Line = 1 + bytes.Count(before, []byte("\n"))
		where.Column = len(before) - bytes.LastIndexByte(before, '\n')
	}
	message := fmt.Sprintf("not YAML: %.200s", loadErr.Message)
	lines := strings.Split(string(data), "\n")
	switch begin := loadErr.ContextMark.Line; {
	case loadErr.Stage == yaml.ReaderStage:
		message += ": save the file as UTF-8 text"
	case where.Line <= len(lines) && unquotedStar.MatchString(lines[where.Line-1]):
		message += `: put text that begins with * into quotes, such as "*/orders"`
	case begin > 0 && begin != where.Line:
		message += fmt.Sprintf(" %s that begins in line %d", loadErr.ContextMsg, begin)
	}
	r.FailAt(where, "", message)
}
