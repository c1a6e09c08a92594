package gitops

import (
	"cmp"
	"fmt"
	"io/fs"
	"maps"
	"path"
	"regexp"
	"slices"
	"strconv"
	"strings"
)

// This file computes the Applications that an ApplicationSet of Argo CD makes, without access to Argo CD. An ApplicationSet has a template
// of an Application, and generators that give parameters for the template's placeholders. applicationSetRequests takes these steps:
//
//  1. generate runs each generator. For example, a generator "git" for the directories apps/* gives two sets of parameters, with the path
//     apps/web and the path apps/api.
//  2. discover guesses the clusters for the generator "clusters", which only Argo CD knows. That generator gives a single set of parameters
//     that stands for any cluster (isForAnyCluster). If the template has the path envs/{{name}}, and envs/prod exists, discover adds a set
//     for a cluster named prod. The set for any cluster stays, and now stands for all other clusters.
//  3. fill puts each set of parameters into the template, which gives one Application.
//  4. requestsFor returns a request to render each source of that Application.
//
// A step may need something that the repository does not have, such as a list of pull requests. It then writes the reason into
// expansion.unknown, and goes on. The result includes a Problem in that case. The Problem lists the files that the unknown Applications may
// use, and the export does not edit those.

// maxApplications bounds the Applications of one set.
const maxApplications = 5000

// parameters are what a generator gives to the template, by names such as path.basename.
type parameters map[string]string

// expansion finds the Applications of an ApplicationSet.
type expansion struct {
	*Rendering
	unknown string // why the repository does not show all Applications, or ""
}

// changesDeployment matches a templatePatch that touches a field which decides what an Application deploys.
var changesDeployment = regexp.MustCompile(`source|destination|ignoreDifferences`)

// applicationSetRequests returns a request to render each source of each Application of a set. If the repository does not show which
// Applications there are, it also returns a problem with all files that they may include.
func (r *Rendering) applicationSetRequests(set *Object) (requests []request, problems []Problem) {
	x := &expansion{Rendering: r}
	spec := Map(set.Tree, "spec")
	if changesDeployment.MatchString(Text(spec, "templatePatch")) {
		x.unknown = "its templatePatch may change what is deployed"
	}
	var paths []string
	pathsFor := func(values parameters) []string { return pathsNamedBy(Map(values.fill(spec["template"]))) }
	for _, generated := range x.generateAll(Items(spec, "generators")) {
		for _, values := range x.discover(generated, pathsFor) {
			application := Map(values.fill(spec["template"]))
			x.checkExpressions(application, generated)
			requests = append(requests, r.requestsFor(set, application, values)...)
			paths = append(paths, pathsNamedBy(application)...)
		}
		if len(requests) > maxRoots {
			break // The caller fails the export when it sees this many requests.
		}
	}
	paths = slices.Compact(slices.Sorted(slices.Values(paths)))
	// A path such as apps/${env} gets its value only in the cluster, and so is a problem of its own.
	problems = r.unresolvedProblems(set, slices.Clone(paths)...)
	if x.unknown == "" {
		return requests, problems
	}
	var included []string
	for _, template := range paths {
		included = append(included, r.repository.matchesOf(template)...)
	}
	problem := r.withPaths(cannotRender("the "+set.String(), x.unknown), included...)
	// The set's inline values and patches serve all its Applications, also the unknown ones. So the file with the set must not be edited
	// either.
	for _, name := range set.Files() {
		if content, _ := r.Read(name); strings.Contains(string(content), "ApplicationSet") {
			problem.mayInclude[name] = true
		}
	}
	return requests, append(problems, problem)
}

// requestsFor returns what one Application of a set deploys.
func (r *Rendering) requestsFor(set *Object, application map[string]any, values parameters) []request {
	if placeholders.MatchString(Text(application, "spec", "destination", "namespace")) { // Only the cluster knows it.
		application = mergeValues(application, nest([]string{"spec", "destination", "namespace"}, ""))
	}
	requests := r.argoRequests(application)
	for i := range requests {
		q := &requests[i]
		if values.isForAnyCluster() {
			q.repeated = fmt.Sprintf("the ApplicationSet %s deploys it, and the repository does not tell what its generator clusters gives", set.Name)
		}
		if q.cluster == "" || placeholders.MatchString(q.cluster) {
			q.cluster = values["nameNormalized"]
		}
		q.id += " " + q.cluster
	}
	// The request for all other clusters may still have a placeholder in the chart's directory, or in a required file of values such as
	// values-{{name}}.yaml. Drop the request then. The clusters for which that path exists have requests of their own, and Argo CD deploys
	// nothing to the rest. A file of values counts only if it exists here for at least one cluster.
	isUnbound := func(l layer) bool { return !l.IsOptional && placeholders.MatchString(l.File) }
	return slices.DeleteFunc(requests, func(q request) bool {
		if q.release == nil || !values.isForAnyCluster() {
			return false
		}
		return placeholders.MatchString(q.release.Chart) || slices.ContainsFunc(q.release.Layers, func(l layer) bool {
			return isUnbound(l) && len(r.repository.matchesOf(l.File)) > 0
		})
	})
}

// checkExpressions sets x.unknown if a path or the namespace of a filled template still has a placeholder.
func (x *expansion) checkExpressions(application map[string]any, generated parameters) {
	names := append(pathsNamedBy(application), Text(application, "spec", "destination", "namespace"))
	uses := placeholders.FindAllString(strings.Join(names, "\n"), -1)
	// The name or a label of the cluster is no problem, because discover has made an Application for each existing path that fits.
	if generated.isForAnyCluster() {
		uses = slices.DeleteFunc(uses, func(use string) bool { return clusterName.MatchString(use) || clusterLabel.MatchString(use) })
	}
	if len(uses) > 0 {
		x.unknown = cmp.Or(x.unknown, "its template has an expression that is more than a parameter")
	}
}

// pathsNamedBy returns the directories and the files of values of an Application, which may still have placeholders.
func pathsNamedBy(application map[string]any) (paths []string) {
	for _, source := range sourcesOf(application) {
		source = withVariables(source, application)
		paths = append(paths, Text(source, "path"))
		for _, entry := range texts(source, "helm", "valueFiles") {
			paths = append(paths, valuesPath(entry, Text(source, "path")))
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

// generate returns the sets of parameters of a generator. If the generator depends on something outside the repository, such as pull
// requests, the result is one empty set, and x.unknown is set.
func (x *expansion) generate(generator map[string]any) (all []parameters) {
	for _, kind := range slices.Sorted(maps.Keys(generator)) {
		spec := Map(generator, kind)
		if Get(spec, "template") != nil {
			x.unknown = "one of its generators has a template of its own"
		}
		switch {
		case kind == "selector": // Ignoring it gives too many Applications, which is on the safe side.
		case kind == "list" && spec["elementsYaml"] == nil:
			for _, element := range Items(spec, "elements") {
				all = append(all, parameters{}.with("", element))
			}
		case kind == "git":
			all = append(x.directories(spec), x.files(spec)...)
		case kind == "clusters":
			all = []parameters{clusterParameters(spec)}
		case kind == "merge" && len(Items(spec, "generators")) > 0:
			all = x.merge(Items(spec, "generators"), texts(spec, "mergeKeys"))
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
	pathsFor := func(values parameters) (paths []string) {
		git := Map(values.fill(generators[1]), "git")
		for _, item := range slices.Concat(Items(git, "directories"), Items(git, "files")) {
			paths = append(paths, Text(item, "path"))
		}
		return paths
	}
	var firsts []parameters
	for _, generated := range x.limit(x.generate(Map(generators[0]))) {
		// The last set that discover returns stands for all clusters without a path of their own. It is needed only if the second generator
		// has a path without placeholders, which every cluster gets.
		found := x.discover(generated, pathsFor)
		isForAll := slices.ContainsFunc(pathsFor(generated), func(name string) bool { return !placeholders.MatchString(name) })
		if len(found) > 1 && !isForAll {
			found = found[:len(found)-1] // The second generator finds nothing for those clusters.
		}
		firsts = x.limit(append(firsts, found...))
	}
	for _, first := range firsts {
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

// directories implements the generator "git" for directories. Each matching directory gives one set of parameters.
func (x *expansion) directories(git map[string]any) (all []parameters) {
	var included, excluded []string
	for _, item := range Items(git, "directories") {
		matches, _ := fs.Glob(x.repository.workTree, path.Clean(placeholders.ReplaceAllString(Text(item, "path"), "*")))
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

// files implements the generator "git" for files. Each matching file gives one set of parameters, or one for each item if it is a list.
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

// with adds the scalars of some decoded YAML under dotted names that begin with a prefix, such as values.image.tag.
func (p parameters) with(prefix string, tree any) parameters {
	if text, ok := Scalar(tree); ok {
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
	return p.fillOnce(p.fillOnce(template)) // The values of a generator may use its parameters.
}

func (p parameters) fillOnce(template any) any {
	// These limits keep a hostile template from filling the memory.
	const longestText = 64 << 10
	const longestValue = 1 << 10
	return replaceTexts(template, func(text string) string {
		if !strings.Contains(text, "{{") || len(text) > longestText {
			return text
		}
		return placeholders.ReplaceAllStringFunc(text, func(placeholder string) string {
			// For a cluster that was discovered from a path, the whole expression, such as {{metadata.labels.env}}, is the key.
			if value, ok := p[placeholder]; ok {
				return value
			}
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
