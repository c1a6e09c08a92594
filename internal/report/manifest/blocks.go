package manifest

import (
	"errors"
	"fmt"
	"regexp"
	"slices"
	"strings"

	"go.yaml.in/yaml/v4"

	"github.com/tidemark-project/tidemark/internal/input/yamledit"
	"github.com/tidemark-project/tidemark/internal/kube/operator"
)

// This file finds the blocks of a repository that have the requests and limits of a service.

// block is the key of a map under which the requests and limits of a container are, or would be.
type block struct {
	file   *file
	parent *yaml.Node
	key    string
	line   int

	// A block of a plain workload has these too.
	podSpec *yaml.Node
	spec    *yaml.Node // if the kind has replicas
}

func (b block) String() string { return fmt.Sprintf("%s:%d", b.file.path, b.line) }

func (b block) value() *yaml.Node { return yamledit.Get(b.parent, b.key) }

func (b block) isSameAs(other block) bool { return b.parent == other.parent && b.key == other.key }

func (b block) hasAmounts() bool {
	return yamledit.Get(b.value(), "requests") != nil || yamledit.Get(b.value(), "limits") != nil
}

// marker is a comment such as "# tidemark: shop/cart".
type marker struct {
	service string
	block   // without a parent if it marks none
}

// markerPattern matches a marker that is alone on its line, or behind something that is not commented out.
var markerPattern = regexp.MustCompile(`(?m)^(?:[ \t]*[^#\s][^\n]*[ \t]|[ \t]*)#+[ \t]*tidemark:[ \t]*([^\s#]+/[^\s#]+)`)

// markers returns the markers of a file. One marks the block on its own line or else on the next one that is not a comment. That
// line may also have the block's requests or limits, if those come first.
func (f *file) markers() (markers []marker) {
	var blocks map[int][]block
	for number := 1; number <= f.Lines(); number++ {
		match := markerPattern.FindStringSubmatch(f.Line(number))
		if match == nil {
			continue
		}
		if blocks == nil {
			blocks = f.blocksByLine()
		}
		marked := number
		for marked < f.Lines() && isCommentOrBlank(f.Line(marked)) {
			marked++
		}
		found := marker{match[1], block{file: f, line: number}}
		if len(blocks[marked]) == 1 {
			found.block = blocks[marked][0]
		}
		markers = append(markers, found)
	}
	return markers
}

func isCommentOrBlank(line string) bool {
	line = strings.TrimSpace(line)
	return line == "" || line[0] == '#'
}

// mayBeMarked reports whether a key has requests or limits, or is empty and has a name that ends in "resources". Any other block has
// a layout of its own, in which added requests would have no effect.
func (b block) mayBeMarked() bool {
	isEmpty := b.value() != nil && len(b.value().Content) == 0
	return b.hasAmounts() || isEmpty && strings.HasSuffix(strings.ToLower(b.key), "resources")
}

func beginsWithAmounts(n *yaml.Node) bool {
	return len(n.Content) > 0 && (n.Content[0].Value == "requests" || n.Content[0].Value == "limits")
}

// blocksByLine returns the blocks that a marker may stand for.
func (f *file) blocksByLine() map[int][]block {
	blocks := map[int][]block{}
	for _, document := range f.Documents {
		yamledit.Walk(document, func(n *yaml.Node) {
			for i := 0; n.Kind == yaml.MappingNode && i < len(n.Content); i += 2 {
				key, value := n.Content[i], n.Content[i+1]
				b := block{file: f, parent: n, key: key.Value, line: key.Line}
				if !b.mayBeMarked() {
					continue
				}
				blocks[key.Line] = append(blocks[key.Line], b)
				if beginsWithAmounts(value) && value.Content[0].Line != key.Line {
					blocks[value.Content[0].Line] = append(blocks[value.Content[0].Line], b)
				}
			}
		})
	}
	return blocks
}

// object is a Kubernetes object in a file.
type object struct {
	file *file
	node *yaml.Node
}

type objectName struct{ kind, name string }

// objects returns the objects of all files, also those in a List.
func (r *Repository) objects() map[objectName][]object {
	objects := map[objectName][]object{}
	for _, f := range r.files {
		for _, document := range f.Documents {
			for _, n := range append([]*yaml.Node{document}, yamledit.Items(document, "items")...) {
				name := objectName{yamledit.Text(n, "kind"), yamledit.Text(n, "metadata", "name")}
				objects[name] = append(objects[name], object{f, n})
			}
		}
	}
	return objects
}

// findInManifests returns the blocks of a service in the objects that have its kind and name, and its namespace or none. If some of
// them have amounts, the others are patches for something else.
func findInManifests(e Entry, objects map[objectName][]object, operators []*operator.Kind) (blocks []block, err error) {
	w := e.GetWorkload()
	if w == nil {
		return nil, errors.New("no source has reported its workload")
	}
	name, group := objectName{w.GetKind(), w.GetName()}, ""
	find := func(o object) (block, bool) { return o.findContainer(name.kind, w.GetContainer()) }
	workload := operator.Workload{Kind: w.GetKind(), Name: w.GetName(), Labels: e.GetLabels()}
	if kind, owner := workload.Owner(operators); kind != nil {
		path := kind.ResourcesPath(workload, w.GetContainer())
		if owner == "" || path == nil || strings.Contains(path.String(), "$") {
			return nil, fmt.Errorf("its workload does not tell where its size is in a %s", kind.Kind)
		}
		name, group = objectName{kind.Kind, owner}, kind.Group
		find = func(o object) (block, bool) { return o.findPath(path) }
	}
	for _, o := range objects[name] {
		namespace := yamledit.Text(o.node, "metadata", "namespace")
		if b, ok := find(o); ok && (namespace == "" || namespace == w.GetNamespace()) && strings.HasPrefix(yamledit.Text(o.node, "apiVersion"), group) {
			blocks = append(blocks, b)
		}
	}
	if slices.ContainsFunc(blocks, block.hasAmounts) {
		blocks = slices.DeleteFunc(blocks, func(b block) bool { return !b.hasAmounts() })
	}
	if len(blocks) == 0 {
		return nil, fmt.Errorf("no file has the %s %q with its container %q", name.kind, name.name, w.GetContainer())
	}
	return blocks, nil
}

func (o object) findContainer(kind, container string) (block, bool) {
	known, ok := workloadKinds[kind]
	podSpec := yamledit.Get(o.node, strings.Split(known.podSpec, ".")...)
	item := findItem(slices.Concat(yamledit.Items(podSpec, "containers"), yamledit.Items(podSpec, "initContainers")), "name", container)
	if !ok || item == nil {
		return block{}, false
	}
	b := newBlock(o.file, item, "resources")
	b.podSpec = podSpec
	if known.hasReplicas {
		b.spec = yamledit.Get(o.node, "spec")
	}
	return b, true
}

func (o object) findPath(path operator.Path) (block, bool) {
	var (
		parent, n = o.node, o.node
		last      string
	)
	for key, value := range path.Steps() {
		parent, last = n, key
		if value == "" {
			n = yamledit.Get(n, key)
		} else {
			n = findItem(yamledit.Items(n), key, value)
		}
	}
	if last == "" || parent == nil || n == nil && last != "resources" { // Adding another key might add a component.
		return block{}, false
	}
	return newBlock(o.file, parent, last), true
}

func newBlock(f *file, parent *yaml.Node, key string) block {
	b := block{file: f, parent: parent, key: key, line: parent.Line}
	for i := 0; i < len(parent.Content); i += 2 {
		if parent.Content[i].Value == key {
			b.line = parent.Content[i].Line
		}
	}
	return b
}

func findItem(items []*yaml.Node, key, value string) *yaml.Node {
	for _, item := range items {
		if yamledit.Text(item, key) == value {
			return item
		}
	}
	return nil
}
