package manifest

import (
	"bytes"
	"errors"
	"fmt"
	"maps"
	"regexp"
	"slices"
	"strconv"
	"strings"

	"go.yaml.in/yaml/v4"

	"github.com/tidemark-project/tidemark/clients/export/gitops"
	"github.com/tidemark-project/tidemark/clients/export/yamledit"
)

// This file finds and follows markers. A marker is a comment in a YAML file, by which the owner says where the size of a service (one
// container of a workload) is written. The export edits a marked place even if it could not have found or proven that place by itself. A
// marker marks either a "block", which is a map with requests and limits, or a single request or limit, an "amount":
//
//	resources: # tidemark: shop/cart
//	  requests: {cpu: 2}
//	memoryRequest: 4Gi # tidemark: shop/search
//
// The work has three steps:
//
//  1. findMarkers reads all files that may be written to. In each file (a source), addBlocks lists what could be marked on each line, and
//     source.markers attaches each comment to one of those.
//  2. markers.of returns the markers of one service. If they are misplaced or in conflict, it returns an obstacle, which tells the user why
//     the size is not written.
//  3. marker.editSetFor returns the edits of a marked block. Single amounts are edited in markedamounts.go.

// marker is one such comment, and the block or the amount that it marks.
type marker struct {
	service string
	source  *source
	line    int

	document *yaml.Node // the YAML document around the marked value; nil if the comment marks nothing
	block    path       // the path of the marked value in that document
	value    *yaml.Node

	// These are set if the value is a single amount.
	mapping *yaml.Node // the map that has the value
	amounts []path     // what the value stands for, such as requests.memory
}

func (m marker) String() string { return m.source.at(m.line) }

// markerPattern matches a marker that is alone on its line, or behind something that is not commented out.
var markerPattern = regexp.MustCompile(`^(?:[ \t]*[^#\s].*[ \t]|[ \t]*)#+[ \t]*tidemark:[ \t]*([^\s#]+/[^\s#]+)`)

func serviceMarkedIn(line string) string {
	if !strings.Contains(line, "tidemark:") {
		return ""
	}
	if match := markerPattern.FindStringSubmatch(line); match != nil {
		return match[1]
	}
	return ""
}

// markers holds all markers in the files that may be written to.
type markers struct {
	byService map[string][]marker
	unusable  map[string]*obstacle // by service, why its marker cannot be followed
	all       []marker
}

func findMarkers(repository *gitops.Repository, files *sources) markers {
	found := markers{byService: map[string][]marker{}, unusable: map[string]*obstacle{}}
	for _, name := range repository.WritableFiles() {
		content, _ := files.rendering.Read(name) // A file that is too large is already reported as a problem of the rendering.
		// Skip the files without a marker before parsing them. In UTF-16, which has zero bytes, this search would not find one.
		if isUTF16 := bytes.IndexByte(content, 0) >= 0; !isUTF16 && !bytes.Contains(content, []byte("tidemark:")) {
			continue
		}
		s, err := files.parse(name)
		if err == nil {
			found.add(s.markers())
			continue
		}
		// The file is no valid YAML. Tell the services that it marks why their markers do not work.
		for line := range strings.Lines(string(content)) {
			if service := serviceMarkedIn(line); service != "" {
				found.unusable[service] = &obstacle{
					why:    fmt.Sprintf("%s marks it, but is a template or cannot be read as YAML: %v", name, err),
					remedy: "move the marker to a file of plain YAML, such as the chart's values",
				}
			}
		}
	}
	return found
}

const markerBelongs = "a marker belongs on or above a key with requests or limits, an empty one named resources, or a single amount; " +
	"unless the key tells which amount that is, end the marker with a name such as requests.memory"

func (found *markers) add(inFile []marker) {
	for _, m := range inFile {
		found.all = append(found.all, m)
		isSame := func(other marker) bool { return other.value == m.value }
		if m.document == nil {
			found.unusable[m.service] = &obstacle{
				why:    fmt.Sprintf("its marker in %s is at no block", m),
				remedy: "move it: " + markerBelongs,
			}
		} else if !slices.ContainsFunc(found.byService[m.service], isSame) {
			found.byService[m.service] = append(found.byService[m.service], m)
		}
	}
}

// has reports whether a service has a marker, even an unusable one. The export must not search for the manifest of such a service, because
// the owner may have added the marker precisely to keep it from the manifest that the search would find.
func (found *markers) has(service string) bool {
	return len(found.byService[service]) > 0 || found.unusable[service] != nil
}

// of returns the marker of a service's block, or the markers of its single amounts. It returns an obstacle if they cannot be used.
func (found *markers) of(service string) ([]marker, *obstacle) {
	// A tool may have copied the marker into its output.
	own := prefer(found.byService[service], func(m marker) bool { return !m.source.isGenerated() })
	if len(own) == 0 {
		return nil, found.unusable[service]
	}
	var places []string
	// uses counts the markers for each of the four amounts, of which there may be only one. A marker of a block counts for all four.
	uses := map[string]int{}
	for _, m := range own {
		places = append(places, m.String())
		for _, amount := range amountPaths {
			if m.mapping == nil || slices.ContainsFunc(m.amounts, func(marked path) bool { return slices.Equal(marked, amount) }) {
				uses[amount.String()]++
			}
		}
	}
	if slices.Max(slices.Collect(maps.Values(uses))) > 1 {
		return nil, &obstacle{why: "it has markers in " + listSome(places), remedy: "keep only the right one, or pass its directory to --write"}
	}
	for _, m := range own {
		if m.source.isSigned() { // SOPS would refuse the file after an edit.
			return nil, signedObstacle(m.source)
		}
		if i := slices.IndexFunc(found.all, func(other marker) bool { return other.value == m.value && other.service != service }); i >= 0 {
			return nil, &obstacle{why: fmt.Sprintf("its block in %s is also marked for %s", m, found.all[i].service), remedy: "keep only one marker there"}
		}
	}
	return own, nil
}

// maps returns, for each YAML map in a marked block, the service that the block is marked for.
func (found *markers) maps() map[*yaml.Node]string {
	services := map[*yaml.Node]string{}
	for _, m := range found.all {
		if m.document == nil {
			continue
		}
		for _, n := range []*yaml.Node{m.value, m.mapping, yamledit.Get(m.value, "requests"), yamledit.Get(m.value, "limits")} {
			services[n] = m.service
		}
	}
	return services
}

// markers returns the markers of a file. A marker at the end of a line marks the block or the amount on that line. A marker on a line of
// its own marks that on the next line that is not a comment. For a block, that line may be "resources:" or its first key, if that is
// "requests:" or "limits:".
func (s *source) markers() (markers []marker) {
	blocks := map[int][]marker{}
	for _, document := range s.Documents {
		s.addBlocks(blocks, document, document, nil, 0)
	}
	var waiting []marker
	for number := 1; number <= s.Lines(); number++ {
		if service := serviceMarkedIn(s.Line(number)); service != "" {
			waiting = append(waiting, marker{service: service, source: s, line: number})
		}
		if isCommentOrBlank(s.Line(number)) {
			continue
		}
		for _, m := range waiting {
			markers = append(markers, m.at(blocks[number]))
		}
		waiting = nil
	}
	return append(markers, waiting...)
}

// at attaches a marker to the only block among the candidates of its line, or else to the only amount. If there is neither, it returns the
// marker unchanged, and that marks nothing.
func (m marker) at(candidates []marker) marker {
	candidates = prefer(candidates, func(c marker) bool { return c.mapping == nil })
	if len(candidates) != 1 {
		return m
	}
	found := candidates[0]
	found.service = m.service
	// A block needs nothing more. For a single amount, find out below which request or limit it is.
	if found.mapping == nil {
		return found
	}
	keys := found.block
	// In a Helm parameter or an operation of a JSON patch, the key is always "value". The field name or path beside it says which amount
	// that is.
	if meaningOf(found.mapping, "value") != "value" {
		keys = path{yamledit.Text(found.mapping, "name") + yamledit.Text(found.mapping, "path")}
	}
	_, comment, _ := strings.Cut(m.source.Line(m.line), m.service)
	if found.amounts = amountsMeant(comment, keys); found.amounts == nil {
		return m
	}
	return found
}

// addBlocks finds all blocks and amounts below a node that could be marked. It adds each to blocks, under its line number, as a marker
// without a service. at is the path of n in the document. A string may contain YAML, as an inline patch does, and depth is the number of
// such strings around the document.
func (s *source) addBlocks(blocks map[int][]marker, document, n *yaml.Node, at path, depth int) {
	for _, inner := range s.documentsIn(n, depth) {
		s.addBlocks(blocks, inner, inner, nil, depth+1)
	}
	for i, value := range n.Content {
		if n.Kind != yaml.MappingNode {
			s.addBlocks(blocks, document, value, append(at, strconv.Itoa(i)), depth)
			continue
		}
		if i%2 == 0 {
			continue // The content of a map alternates between keys and values.
		}
		key := n.Content[i-1]
		s.addBlocks(blocks, document, value, append(at, key.Value), depth)
		m := marker{source: s, line: key.Line, document: document, block: at.with(key.Value), value: value}
		if isAmount(value) {
			m.mapping = n
		} else if !mayBeMarked(meaningOf(n, key.Value), yamledit.Get(value)) {
			continue
		}
		blocks[key.Line] = append(blocks[key.Line], m)
		if beginsWithAmounts(value) && value.Content[0].Line != key.Line {
			blocks[value.Content[0].Line] = append(blocks[value.Content[0].Line], m)
		}
	}
}

// mayBeMarked reports whether a key has requests or limits, or is empty and has a name that ends in "resources". Any other block has
// a layout of its own, in which added requests would have no effect.
func mayBeMarked(key string, value *yaml.Node) bool {
	if yamledit.Get(value, "requests") != nil || yamledit.Get(value, "limits") != nil {
		return true
	}
	isEmpty := len(value.Content) == 0 && (value.Kind == yaml.MappingNode || value.ShortTag() == "!!null")
	return isEmpty && strings.HasSuffix(strings.ToLower(key), "resources")
}

func beginsWithAmounts(n *yaml.Node) bool {
	return len(n.Content) > 0 && (n.Content[0].Value == "requests" || n.Content[0].Value == "limits")
}

// editSetFor returns the edits of a marked block. The set has no edits if the block has the size already.
func (m marker) editSetFor(e Entry, options updateOptions) (editSet, *obstacle) {
	tree := gitops.TreeOf(m.document)
	u, err := newUpdate(e, tree, m.block, options)
	if variable, ok := errors.AsType[notAnAmountError](err); ok {
		value := yamledit.Get(m.value, variable.path[len(m.block):]...)
		if value == nil { // It comes from a merge key.
			value = m.value
		}
		return editSet{}, notAnAmount(m.source.at(value.Line), variable.path.text(tree))
	}
	if why, ok := errors.AsType[*obstacle](err); ok {
		return editSet{}, why
	}
	result := editSet{update: u}
	for _, w := range u.allWrites() {
		next, ok := m.editFor(tree, w)
		if err := m.check(next, ok); err != nil {
			return editSet{}, &obstacle{why: fmt.Sprintf("in %s, %v", m.source.path, err), remedy: plainValues}
		}
		result.edits = append(result.edits, next)
	}
	if _, err := applyEdits(result.edits); err != nil {
		return editSet{}, &obstacle{why: err.Error(), remedy: plainValues}
	}
	return result, nil
}

// editFor returns the edit that sets one value in the marker's document, and false if the document has no place for it. tree is the decoded
// document.
func (m marker) editFor(tree any, w write) (edit, bool) {
	n, at := m.document, path(nil)
	for n != nil && n.Kind == yaml.SequenceNode { // A JSON patch is a list.
		index, _ := strconv.Atoi(w.path[len(at)])
		n, at = yamledit.Get(n.Content[index]), w.path[:len(at)+1]
	}
	return editBelow(m.source, n, at, tree, w)
}

// check returns why an edit of a marked place cannot be made. A marker permits changing one block, and not the other places that repeat the
// block through a YAML anchor.
func (m marker) check(e edit, hasPlace bool) error {
	if !hasPlace {
		return fmt.Errorf("line %d has no place for its amounts", m.line)
	}
	value := yamledit.Get(e.mapping, e.field.Key)
	if m.source.IsShared(e.mapping) || (value != nil && m.source.IsShared(value)) {
		return fmt.Errorf("line %d is shared through a YAML anchor, so a change would reach other places too", e.line())
	}
	return e.check()
}

// destinationsOf returns the blocks of deployed objects that get an amount from the marked places. It uses the trace, which has a site for
// each amount in a file, with the destinations at which that amount arrives in rendered objects. hasSites is false if the marked places
// have no such amount, as when the block is empty.
func (f *editFinder) destinationsOf(marked []marker) (blocks []destination, hasSites bool) {
	for _, s := range f.sites {
		if !slices.ContainsFunc(marked, func(m marker) bool { return s.block == m.value || (s.mapping == m.mapping && s.value() == m.value) }) {
			continue
		}
		hasSites = true
		for _, dest := range s.destinations {
			dest.path = dest.path.parent(2) // from the amount, such as requests.cpu, up to its block
			isKnown := slices.ContainsFunc(blocks, func(known destination) bool {
				return known.object == dest.object && slices.Equal(known.path, dest.path)
			})
			if f.isDeployed(dest.object) && !isKnown {
				blocks = append(blocks, dest)
			}
		}
	}
	return blocks, hasSites
}
