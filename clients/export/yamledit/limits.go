package yamledit

import (
	"errors"
	"strings"

	"go.yaml.in/yaml/v4"
)

// These limits keep a YAML file from an untrusted repository from using up the memory. A parsed node takes about 200 bytes, and rendering a
// file makes several copies. A limit on the size of the text is not enough: 16 MiB of "1," are 8 million nodes, and ten lines of aliases
// may stand for a billion.
const (
	maxNodes = 250_000
	maxDepth = 200
)

// ErrTooLarge says that a text has more nodes, or deeper ones, than any manifest.
var ErrTooLarge = errors.New("it has more than 250,000 keys and values, or more than 200 levels of them")

// mayBeTooLarge estimates, without parsing a text, whether it has far too many nodes. Parsing such a text to count them would already take
// too much memory. Each node needs a separator such as a comma, so those are counted. Strings and comments may contain separators too, so
// the limit is three times that for nodes.
func mayBeTooLarge(text string) bool {
	separators := 0
	for _, separator := range []string{",", ":", "- ", "-\t", "-\n", "-\r", "[", "{", "?"} {
		separators += strings.Count(text, separator)
	}
	return separators > 3*maxNodes
}

// checkSize returns ErrTooLarge if documents pass a limit once their aliases are replaced.
func checkSize(documents []*yaml.Node) error {
	if Count(documents) > maxNodes {
		return ErrTooLarge
	}
	return nil
}

// Count returns the number of nodes in some documents, as if each alias were replaced by what it repeats. It stops counting above the limit
// for a file, and documents that are nested too deeply count as above that limit.
func Count(documents []*yaml.Node) (nodes int) {
	var add func(n *yaml.Node, depth int)
	add = func(n *yaml.Node, depth int) {
		nodes++
		if depth > maxDepth { // An alias inside its own anchor ends here too.
			nodes += maxNodes
		}
		if nodes > maxNodes {
			return
		}
		if n.Alias != nil {
			add(n.Alias, depth+1)
		}
		for _, child := range n.Content {
			add(child, depth+1)
		}
	}
	for _, document := range documents {
		add(document, 0)
	}
	return nodes
}
