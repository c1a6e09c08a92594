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

// This file guesses what is deployed by objects that a tool generates, and that therefore cannot be rendered. There are two cases:
//
//   - A Helm chart from outside the repository makes Applications of Argo CD from its values, such as apps: {web: {source: {path:
//     apps/web}}}. The values still show which directories are deployed, and how often. requestsInValues makes up an Application named web
//     from them, and returns a request to render apps/web.
//   - Flux generates objects from a ResourceSet or an ArtifactGenerator. generatorProblem only collects the paths that such an object
//     names, so that the export does not edit them.

// looseValues is the Kind of the Object that represents a file of Helm values which no known release uses.
const looseValues = "file of values"

func mayListApplications(name string, content []byte) bool {
	return strings.Contains(path.Base(name), "values") && bytes.Contains(content, []byte("path:"))
}

// requestsInValues returns requests to render what some Helm values seem to deploy. It walks the values, and treats each map whose field
// path names a directory as the source of an Application. The Application's name and destination are guessed from the fields around it.
func (r *Rendering) requestsInValues(o *Object) (requests []request) {
	var visit func(tree, parent any, keys []string)
	visit = func(tree, parent any, keys []string) {
		// In the values with which Flux itself is installed, sync.path is the directory that Flux begins with. That directory is rendered
		// as an entry point anyway, and must not count as deployed a second time.
		if key := keys[len(keys)-1]; key != "sync" && r.isSource(Map(tree), Map(parent)) {
			destination := map[string]any{
				"name":      Text(parent, "destination", "name"),
				"namespace": cmp.Or(Text(parent, "destination", "namespace"), Text(tree, "destination", "namespace"), Text(tree, "namespace")),
			}
			if key == "source" && len(keys) > 1 {
				key = keys[len(keys)-2] // In apps.web.source, the Application's name is web.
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
	// fluxPlaceholders matches the placeholders of a ResourceSet.
	fluxPlaceholders = regexp.MustCompile(`<<.*?>>`)
	// sourceAlias matches what surrounds the directory in a pattern of an ArtifactGenerator, such as @repo/apps/web/**.
	sourceAlias = regexp.MustCompile(`^@[^/]*/|/\*\*.*$`)
)

// generatorProblem is for an object from which Flux makes other objects, or copies of directories. The export cannot render those. So it
// returns a Problem with all paths that the object names, which keeps the export from editing their files.
func (r *Rendering) generatorProblem(o *Object) Problem {
	var paths []string
	// replaceTexts only serves to visit each string of the spec.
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
