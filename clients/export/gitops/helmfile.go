package gitops

import (
	"bytes"
	"cmp"
	"fmt"
	"path"
	"regexp"
	"slices"
	"strings"
)

// This file reads the releases of Helmfile. It follows only plain YAML. A template, or a field such as inherit, cannot be interpreted and
// becomes a Problem. A Problem lists the files that the unknown part may use, and the export does not edit those.

// helmfileKind is the Kind of the Object that represents a helmfile without templates. The Name of that Object is the path of the file.
const helmfileKind = "Helmfile"

func isHelmfile(name string) bool {
	isNamed := strings.HasPrefix(path.Base(name), "helmfile") || path.Base(path.Dir(name)) == "helmfile.d"
	return isNamed && isManifest(strings.TrimSuffix(name, ".gotmpl"))
}

var (
	templateLine = regexp.MustCompile(`(?m)^[^#\n]*\{\{`)
	helmfileKey  = regexp.MustCompile(`(?m)^(releases|helmfiles|bases):`)
	releasesKey  = regexp.MustCompile(`(?ms)^releases:.*\bchart:`)
)

// listsReleases reports whether a file is a helmfile. The name alone does not tell: a CI pipeline that runs Helmfile may be called
// helmfile.yaml too, and a helmfile may have any name.
func listsReleases(name string, content []byte) bool {
	if isHelmfile(name) {
		return helmfileKey.Match(content)
	}
	isValues := strings.Contains(name, "values")
	return !isValues && bytes.Contains(content, []byte("releases:")) && releasesKey.Match(content)
}

// readHelmfile returns the object for a file of Helmfile, or a problem if that is a template.
func (r *reading) readHelmfile(name string, content []byte) ([]Object, []Problem) {
	file, err := r.parse(name)
	if err != nil || templateLine.Match(content) {
		cause := "it is a template of Helmfile, which the export does not interpret"
		if !templateLine.Match(content) {
			cause = err.Error()
		}
		problem := r.withPaths(cannotRender(name, cause), r.pathsInHelmfile(name, string(content))...)
		problem.MayDeployAnything = true
		return nil, []Problem{problem}
	}
	var (
		tree     map[string]any
		releases []any
	)
	// A helmfile may have several documents. Their settings are merged, and their releases are added up.
	for _, document := range file.Documents {
		part := Map(TreeOf(document))
		tree, releases = mergeValues(tree, part), append(releases, Items(part, "releases")...)
	}
	tree = mergeValues(r.settingsOfBases(name, tree), tree)
	tree["releases"] = releases
	return []Object{{Kind: helmfileKind, Name: name, Tree: tree}}, r.inheritanceProblems(name, tree)
}

// pathsInHelmfile returns the existing paths that some text from a helmfile may name. Each word that looks like a path counts, and a
// {{placeholder}} in it matches any name.
func (r *Rendering) pathsInHelmfile(name, text string) (paths []string) {
	for _, word := range pathWord.FindAllString(placeholders.ReplaceAllString(text, "*"), 20_000) {
		isPath := strings.Contains(word, "/") || isManifest(word)
		if isPath && strings.Trim(word, "*/.") != "" {
			paths = append(paths, r.repository.matchesOf(path.Join(path.Dir(name), word))...)
		}
	}
	return paths
}

// settingsOfBases returns what a file of Helmfile gets from its bases, such as its environments. A base with releases is also read by itself.
func (r *Rendering) settingsOfBases(name string, tree map[string]any) (merged map[string]any) {
	const mostBases = 100
	bases := texts(tree, "bases")
	for _, base := range bases[:min(len(bases), mostBases)] {
		values, _ := r.newReading().values(path.Join(path.Dir(name), base)) // It may be remote, or a template.
		merged = mergeValues(merged, values)
	}
	return merged
}

// inheritanceProblems keeps edits out of the charts and values that releases get in another way than by their fields chart and values.
func (r *Rendering) inheritanceProblems(name string, tree map[string]any) []Problem {
	var sources []any
	inherits := tree["defaultInherit"] != nil
	for _, release := range Items(tree, "releases") {
		inherits = inherits || Get(release, "inherit") != nil
		sources = append(sources, Items(release, "valuesTemplate")...)
	}
	if inherits {
		sources = append(sources, tree["templates"])
	}
	if len(sources) == 0 {
		return nil
	}
	paths := append(r.pathsInHelmfile(name, string(asJSON(sources))), name)
	return []Problem{r.withPaths(renderedWithout(name, "what its releases get from inherit or valuesTemplate", ""), paths...)}
}

// helmfileRequests returns a request to render each release of a helmfile.
func (r *Rendering) helmfileRequests(o *Object) (requests []request) {
	for i, release := range Items(o.Tree, "releases") {
		if Text(release, "installed") == "false" {
			continue
		}
		q := request{
			id:               fmt.Sprintf("Helmfile %s %d", o.Name, i),
			cluster:          cmp.Or(Text(release, "kubeContext"), Text(o.Tree, "helmDefaults", "kubeContext")),
			defaultNamespace: cmp.Or(Text(release, "namespace"), Text(o.Tree, "namespace")),
			release:          helmfileRelease(release, path.Dir(o.Name)),
		}
		q.release.Namespace = q.defaultNamespace
		if o.Tree["defaultInherit"] != nil {
			q.release.Obstacle = o.Name + " has the field defaultInherit, which the export does not interpret"
		}
		if directory, _ := r.repository.directory(path.Join(path.Dir(o.Name), q.release.Chart)); r.isChart(directory) {
			q.source, q.release.Directory = directory, directory
		}
		// All environments share the release's values, so an edit that is meant for one cluster may reach others.
		if len(Map(o.Tree, "environments")) > 1 {
			q.repeated = o.Name + " installs it with the same values in each of its environments"
		}
		requests = append(requests, q)
	}
	return requests
}

// helmfileRelease converts one entry of releases. Its values become layers, of which the later ones win. Obstacle is set to the reason if
// the release cannot be rendered.
func helmfileRelease(release any, directory string) *chartRequest {
	q := &chartRequest{Name: Text(release, "name"), Chart: Text(release, "chart"), HasUnknownValues: Get(release, "secrets") != nil}
	for _, entry := range Items(release, "values") {
		name := path.Join(directory, Text(entry))
		switch {
		// The entry is not the name of a file, but a map of inline values.
		case Text(entry) == "":
			q.Layers = append(q.Layers, layer{Tree: Map(entry)})
		case path.Ext(name) == ".gotmpl":
			q.Obstacle = name + " is a template of Helmfile, which the export does not interpret"
		default:
			q.Layers = append(q.Layers, layer{File: name})
		}
	}
	for _, field := range []string{"set", "setString"} {
		for _, entry := range Items(release, field) {
			q.Layers = append(q.Layers, layer{Parameter: Text(entry, "name"), Value: Text(entry, "value"), IsString: field == "setString"})
		}
	}
	others := []string{"inherit", "valuesTemplate", "setTemplate", "strategicMergePatches", "jsonPatches", "transformers", "postRenderer", "dependencies"}
	if i := slices.IndexFunc(others, func(field string) bool { return Get(release, field) != nil }); i >= 0 {
		q.Obstacle = fmt.Sprintf("its release has Helmfile's field %s, which the export does not interpret", others[i])
	}
	return q
}
