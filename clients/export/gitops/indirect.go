package gitops

import (
	"bytes"
	"cmp"
	"fmt"
	"maps"
	"path"
	"regexp"
	"slices"
	"strconv"
	"strings"
)

// Many teams make their Applications of Argo CD with a Helm chart, from a list in its values. If that chart is not in the repository, it
// cannot be rendered. But the list still shows which directories are deployed, and how often, so this file reads it. It also looks for
// paths in the objects from which Flux generates others, such as a ResourceSet.

// looseValues is the kind of the object that stands for a file of values which no known release has.
const looseValues = "file of values"

func mayListApplications(name string, content []byte) bool {
	return strings.Contains(path.Base(name), "values") && bytes.Contains(content, []byte("path:"))
}

// requestsInValues returns what the values of a chart seem to deploy. Each map with the path of a directory counts as a source of Argo CD.
func (r *Rendering) requestsInValues(o *Object) (requests []request) {
	var visit func(tree, parent any, keys []string)
	visit = func(tree, parent any, keys []string) {
		// Under the key sync, Flux is told the directory that it begins with. That directory is rendered as an entry point anyway, and must
		// not count as deployed a second time.
		if key := keys[len(keys)-1]; key != "sync" && r.isSource(Map(tree), Map(parent)) {
			destination := map[string]any{
				"name":      Text(parent, "destination", "name"),
				"namespace": cmp.Or(Text(parent, "destination", "namespace"), Text(tree, "destination", "namespace"), Text(tree, "namespace")),
			}
			if key == "source" && len(keys) > 1 {
				key = keys[len(keys)-2]
			}
			for _, q := range r.argoRequests(map[string]any{
				"metadata": map[string]any{"name": cmp.Or(Text(tree, "name"), Text(parent, "name"), key)},
				"spec":     map[string]any{"source": tree, "destination": destination},
			}) {
				q.id += fmt.Sprintf(" in %s %q", o.Name, keys)
				requests = append(requests, q)
			}
			return
		}
		for _, key := range slices.Sorted(maps.Keys(Map(tree))) {
			visit(Map(tree)[key], tree, append(keys, key))
		}
		for i, item := range Items(tree) {
			visit(item, parent, append(keys, strconv.Itoa(i)))
		}
	}
	visit(o.Tree, nil, []string{o.Name})
	return requests
}

// isSource reports whether a map names a directory to deploy. Probes, volumes and routes have a path too, which may exist by chance.
func (r *Rendering) isSource(fields, parent map[string]any) bool {
	name := Text(fields, "path")
	if name == "" || path.IsAbs(name) {
		return false
	}
	directory, ok := r.repository.directory(name)
	if !ok || directory == "." {
		return false
	}
	if r.repository.kustomizationIn(directory) != "" || r.isChart(directory) {
		return true
	}
	return fields["repoURL"] != nil || fields["namespace"] != nil || parent["destination"] != nil
}

var (
	fluxPlaceholders = regexp.MustCompile(`<<.*?>>`)
	sourceAlias      = regexp.MustCompile(`^@[^/]*/|/\*\*.*$`)
)

// generatorProblem returns the problem of an object from which Flux makes others, or copies of directories.
func (r *Rendering) generatorProblem(o *Object) Problem {
	var paths []string
	replaceTexts(o.Tree["spec"], func(text string) string {
		for _, name := range r.pathsNamedIn(text) {
			paths = append(paths, r.repository.matchesOf(fluxPlaceholders.ReplaceAllString(sourceAlias.ReplaceAllString(name, ""), "*"))...)
		}
		return text
	})
	return r.withPaths(cannotRender("the "+o.String(), "Flux makes other objects from it"), paths...)
}

// pathsNamedIn returns the fields named path in a text that is a template, or else the text itself if that looks like a path.
func (r *Rendering) pathsNamedIn(text string) (names []string) {
	for _, match := range pathField.FindAllStringSubmatch(text, 100) {
		names = append(names, strings.Trim(match[1], `"' `))
	}
	if len(names) > 0 || strings.Contains(text, "\n") {
		return names
	}
	if !strings.Contains(text, "/") && r.repository.kustomizationIn(text) == "" {
		return nil // One word may be the name of a directory by chance.
	}
	return []string{text}
}
