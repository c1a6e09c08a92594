package gitops

import (
	"fmt"
	"io/fs"
	"maps"
	"path"
	"regexp"
	"slices"
	"strconv"
	"strings"
)

// maxApplications bounds the Applications of one set.
const maxApplications = 5000

// parameters are what a generator gives to the template, by names such as path.basename.
type parameters map[string]string

// expansion finds the Applications of an ApplicationSet.
type expansion struct {
	*Rendering
	unknown string // why the repository does not tell all of them
}

// applicationSetRequests returns what the Applications of a set deploy. If the repository does not tell which there are, it returns a
// problem with all that they may include.
func (r *Rendering) applicationSetRequests(set *Object) (requests []request, problems []Problem) {
	x := &expansion{Rendering: r}
	spec := Map(set.Tree, "spec")
	if patch := Text(spec, "templatePatch"); strings.Contains(patch, "source") || strings.Contains(patch, "destination") {
		x.unknown = "its templatePatch may change what is deployed"
	}
	var paths []string
	for _, values := range x.generateAll(Items(spec, "generators")) {
		application := Map(values.fill(Get(spec, "template")))
		if decisive := decisiveTexts(application); slices.ContainsFunc(decisive, placeholders.MatchString) && x.unknown == "" {
			x.unknown = "its template has an expression that is more than a parameter"
		}
		requests = append(requests, r.argoRequests(application)...)
		paths = append(paths, r.pathsOf(application)...)
	}
	if x.unknown == "" {
		return requests, nil
	}
	problem := r.newProblem(fmt.Sprintf("the %s cannot be rendered: %s", set, x.unknown), slices.Compact(slices.Sorted(slices.Values(paths)))...)
	for _, name := range set.Files() { // Its inline values and patches are for all of its Applications.
		if content, _ := r.Read(name); strings.Contains(string(content), "ApplicationSet") {
			problem.mayInclude[name] = true
		}
	}
	return requests, []Problem{problem}
}

// decisiveTexts returns the fields of an Application that say what is deployed, and where.
func decisiveTexts(application map[string]any) []string {
	decisive := []string{Text(application, "spec", "destination", "namespace")}
	for _, source := range sourcesOf(application) {
		decisive = slices.Concat(decisive, []string{Text(source, "path")}, texts(source, "helm", "valueFiles"))
	}
	return decisive
}

// pathsOf returns the paths that an Application may include, whose fields may still have placeholders.
func (r *Rendering) pathsOf(application map[string]any) (paths []string) {
	for _, source := range sourcesOf(application) {
		paths = append(paths, r.repository.matchesOf(Text(source, "path"))...)
		for _, entry := range texts(source, "helm", "valueFiles") {
			paths = append(paths, r.repository.matchesOf(valuesPath(entry, Text(source, "path")))...)
		}
	}
	return paths
}

func (x *expansion) generateAll(generators []any) (all []parameters) {
	for _, generator := range generators {
		all = x.limit(append(all, x.generate(Map(generator))...))
	}
	return all
}

func (x *expansion) limit(all []parameters) []parameters {
	if len(all) > maxApplications {
		x.unknown = fmt.Sprintf("it has more than %d Applications", maxApplications)
		return all[:maxApplications]
	}
	return all
}

// generate returns the parameters of a generator. One that depends on something outside the repository gives one Application without any.
func (x *expansion) generate(generator map[string]any) (all []parameters) {
	for _, kind := range slices.Sorted(maps.Keys(generator)) {
		spec := Map(generator, kind)
		if Get(spec, "template") != nil {
			x.unknown = "one of its generators has a template of its own"
		}
		switch {
		case kind == "selector": // Without it there are more Applications, which is on the safe side.
		case kind == "list" && spec["elementsYaml"] == nil:
			for _, element := range Items(spec, "elements") {
				all = append(all, parameters{}.with("", element))
			}
		case kind == "git":
			all = append(x.directories(spec), x.files(spec)...)
		case kind == "matrix" && len(Items(spec, "generators")) == 2:
			all = x.matrix(Items(spec, "generators"))
		default:
			x.unknown = fmt.Sprintf("the repository does not tell what its generator %.40s gives", kind)
			all = []parameters{{}}
		}
	}
	return all
}

// matrix combines two generators. The second may use the parameters of the first.
func (x *expansion) matrix(generators []any) (all []parameters) {
	for _, first := range x.limit(x.generate(Map(generators[0]))) {
		for _, second := range x.generate(Map(first.fill(generators[1]))) {
			maps.Copy(second, first)
			all = append(all, second)
		}
		if len(all) > maxApplications {
			break
		}
	}
	return x.limit(all)
}

func (x *expansion) directories(git map[string]any) (all []parameters) {
	var included, excluded []string
	for _, item := range Items(git, "directories") {
		matches, _ := fs.Glob(x.repository.root.FS(), path.Clean(placeholders.ReplaceAllString(Text(item, "path"), "*")))
		if Text(item, "exclude") == "true" {
			excluded = append(excluded, matches...)
		} else {
			included = append(included, matches...)
		}
	}
	slices.Sort(excluded)
	for _, name := range slices.Compact(slices.Sorted(slices.Values(included))) {
		_, isExcluded := slices.BinarySearch(excluded, name)
		if _, ok := x.repository.directory(name); ok && !isExcluded && !strings.HasPrefix(path.Base(name), ".") {
			all = append(all, pathParameters(git, name))
		}
	}
	return all
}

func (x *expansion) files(git map[string]any) (all []parameters) {
	var included, excluded []*regexp.Regexp
	for _, item := range Items(git, "files") {
		pattern := globPattern(strings.ReplaceAll(placeholders.ReplaceAllString(Text(item, "path"), "*"), "**/", "*"))
		if Text(item, "exclude") == "true" {
			excluded = append(excluded, pattern)
		} else {
			included = append(included, pattern)
		}
	}
	for _, name := range x.repository.files {
		matches := func(pattern *regexp.Regexp) bool { return pattern.MatchString(name) }
		if !slices.ContainsFunc(included, matches) || slices.ContainsFunc(excluded, matches) {
			continue
		}
		file, err := x.newReading().parse(name)
		if err != nil {
			x.unknown = err.Error()
			continue
		}
		entries := []any{nil}
		if len(file.Documents) > 0 {
			entries[0] = TreeOf(file.Documents[0])
		}
		if list := Items(entries[0]); list != nil {
			entries = list
		}
		for _, entry := range entries {
			values := pathParameters(git, path.Dir(name)).with("", entry)
			values[pathPrefix(git)+"path.filename"] = path.Base(name)
			all = x.limit(append(all, values))
		}
	}
	return all
}

func pathPrefix(git map[string]any) string {
	if prefix := Text(git, "pathParamPrefix"); prefix != "" {
		return prefix + "."
	}
	return ""
}

var notInName = regexp.MustCompile(`[^a-z0-9.-]`)

// pathParameters returns the parameters of a directory, by their names in both syntaxes of templates.
func pathParameters(git map[string]any, directory string) parameters {
	name := pathPrefix(git) + "path"
	values := parameters{
		name: directory, name + ".path": directory, name + ".basename": path.Base(directory),
		name + ".basenameNormalized": notInName.ReplaceAllString(strings.ToLower(path.Base(directory)), "-"),
	}
	for i, segment := range strings.Split(directory, "/") {
		values[fmt.Sprintf("%s[%d]", name, i)], values[fmt.Sprintf("%s.segments.%d", name, i)] = segment, segment
	}
	return values.with("values", values.fill(git["values"]))
}

// with adds the scalars of a tree, by their keys behind a prefix.
func (p parameters) with(prefix string, tree any) parameters {
	if text, ok := tree.(string); ok {
		p[prefix] = text
	}
	for key, value := range Map(tree) {
		p.with(strings.TrimPrefix(prefix+"."+key, "."), value)
	}
	for i, item := range Items(tree) {
		p.with(prefix+"."+strconv.Itoa(i), item)
	}
	return p
}

// parameterUse matches {{name}}, {{ .name }} and {{ index .name 1 }}.
var parameterUse = regexp.MustCompile(`^\{\{-?\s*(?:index\s+)?\.?([\w.\[\]-]+)(?:\s+(\d+))?\s*-?\}\}$`)

// fill returns a template with the parameters in place of their placeholders. Any other expression stays as it is: running a template of
// the repository could take any time.
func (p parameters) fill(template any) any {
	const longestValue = 1 << 10
	return replaceTexts(template, func(text string) string {
		if !strings.Contains(text, "{{") {
			return text
		}
		return placeholders.ReplaceAllStringFunc(text, func(placeholder string) string {
			match := parameterUse.FindStringSubmatch(placeholder)
			if match == nil {
				return placeholder
			}
			if value, ok := p[strings.TrimSuffix(match[1]+"."+match[2], ".")]; ok && len(value) <= longestValue {
				return value
			}
			return placeholder
		})
	})
}
