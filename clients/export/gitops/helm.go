package gitops

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"path"
	"slices"
	"strings"

	"sigs.k8s.io/kustomize/api/types"

	"github.com/tidemark-project/tidemark/clients/export/helmchart"
	"github.com/tidemark-project/tidemark/clients/export/yamledit"
)

// This file turns the description of a Helm release into objects. The description is a chartRequest, which comes from Flux, Argo CD,
// Helmfile or Kustomize. The main function is install. Its result, an installation, always has one Object for the release itself. That
// Object has the merged values in its Tree, and further facts in its Release. What else there is depends on the chart:
//
//   - The chart is in the repository. Helm renders it (runTemplates), and addResult adds the resulting Kubernetes objects.
//   - The same, but a subchart is missing. A second Object has the values of that subchart, and represents its workloads (partFor).
//   - The chart is elsewhere, such as in a registry. Only the values are merged (mergeLayers), and the release represents its workloads.
//   - The chart cannot be rendered. The values are merged as well, and there is a Problem. That tells the user the cause, and keeps the
//     export from editing files that the chart may deploy.
//
// The methods of reading record each file that they read, so that the release is rendered again after an edit of that file.

// TagPrefix begins the name of a tag. To find out which releases get a YAML document of values, a caller adds a unique key with this prefix
// to the top of the document, renders again, and looks for the key in the values of each release. Templates do not see tags.
const TagPrefix = "tidemark-document-"

// Release describes a Helm release. It belongs to an Object, which has the release's name, namespace and merged values.
type Release struct {
	Chart string
	// Application is the name of the Application that deploys the release. Argo CD may put that name into labels in place of the release's
	// name.
	Application string
	// HelmRelease is the object from which Flux makes it, or nil.
	HelmRelease *Object
	// NamePrefix and NameSuffix are what Kustomize adds to the names of its objects.
	NamePrefix, NameSuffix string
	// ValuesFiles are the files that it is given, of which the later ones win.
	ValuesFiles []string
	// HasUnknownValues says that it also gets values that are not in the repository.
	HasUnknownValues bool
	// Failure is a sentence that says why it cannot be rendered, or "".
	Failure string

	// Directory is the directory of the chart. If the chart is not in the repository, this field and the exported ones below are empty.
	Directory string
	// Defaults are the files of the chart and its subcharts that may have requests and limits: each values.yaml, and plain manifests.
	Defaults []string
	// IsRendered says that the chart's templates have been rendered into objects. The release's values then matter only through those
	// objects.
	IsRendered bool
	// IsAssumed says that nothing in the repository installs the release. It is only inferred from the chart, or from a file such as
	// values-prod.yaml.
	IsAssumed bool
	// Violations are the values that the chart's schema refuses.
	Violations []string

	lastUnknown   int  // the index of the last of ValuesFiles that the repository lacks, or -1
	mayHideInline bool // the unknown defaults of a remote chart win over the inline values
}

// chartRequest says how a chart is installed.
type chartRequest struct {
	Name, Namespace, Chart, Application string
	// Directory is that of the chart, if it is in the repository.
	Directory string
	// Layers have values, and the later ones win.
	Layers []layer
	// Patches change the chart's output.
	Patches []types.Patch
	// KubeVersion and APIVersions describe the cluster, if the definition of the release does so.
	KubeVersion string
	APIVersions []string
	// MayHideInline says that the defaults of a chart from elsewhere win over the inline values.
	MayHideInline bool
	// Obstacle says why the release cannot be rendered, such as a field of Helmfile that the export does not interpret, or is empty.
	Obstacle string

	// OmitsDefaults leaves out the chart's own values.yaml, as valuesFiles of Flux does. The other two are as in Release.
	OmitsDefaults, HasUnknownValues, IsAssumed bool
}

// layer is one set of values: a file, YAML text, decoded YAML, or one parameter as for --set.
type layer struct {
	File       string
	IsOptional bool // the file may be missing
	Text       string
	Tree       map[string]any

	Parameter, Value string
	IsString         bool
}

// addTags lets a release without any values get tags (see TagPrefix), if its chart is in the repository. Such a release has no document of
// values that could carry a tag. So addTags takes the tags from holder, which is the map to which inline values could be added, such as the
// spec of a HelmRelease. When those tags appear in the release's values, the caller knows that it can add values to that map.
func (q *chartRequest) addTags(holder map[string]any) {
	hasValues := slices.ContainsFunc(q.Layers, func(l layer) bool { return l.File != "" || l.Text != "" || l.Tree != nil })
	if hasValues || q.Directory == "" {
		return
	}
	tags := maps.Clone(holder)
	maps.DeleteFunc(tags, func(key string, _ any) bool { return !strings.HasPrefix(key, TagPrefix) })
	q.Layers = append(q.Layers, layer{Tree: tags})
}

// valuesFiles returns the files among the layers.
func (q *chartRequest) valuesFiles() (names []string) {
	for _, l := range q.Layers {
		if l.File != "" {
			names = append(names, l.File)
		}
	}
	return names
}

// lacksValues reports whether a release needs a file that is not in the repository.
func (r *Rendering) lacksValues(q *chartRequest) bool {
	return slices.ContainsFunc(q.Layers, func(l layer) bool { return l.File != "" && !l.IsOptional && !r.repository.has(l.File) })
}

// lacksOwnValues is like lacksValues, but counts only files within the directory of the release's chart. Those cannot come from another
// repository.
func (r *Rendering) lacksOwnValues(q *chartRequest) bool {
	isElsewhere := func(l layer) bool { return !isWithin(l.File, q.Directory) || strings.ContainsAny(l.File, ":$") }
	return r.lacksValues(&chartRequest{Layers: slices.DeleteFunc(slices.Clone(q.Layers), isElsewhere)})
}

// mergeValues returns values with others on top, as Helm merges them: maps by key, and all else as a whole.
func mergeValues(below, above map[string]any) map[string]any {
	merged := make(map[string]any, len(below))
	maps.Copy(merged, below)
	for key, value := range above {
		if Map(value) != nil && Map(below[key]) != nil {
			value = mergeValues(Map(below[key]), Map(value))
		}
		merged[key] = value
	}
	return merged
}

// nest wraps decoded YAML in a map for each key: the keys a and b give {a: {b: tree}}.
func nest(keys []string, tree any) map[string]any {
	for _, key := range slices.Backward(keys) {
		tree = map[string]any{key: tree}
	}
	return Map(tree)
}

// keysOf splits the name of a parameter, such as resources.limits.memory.
func keysOf(parameter string) []string {
	const deepest = 100
	keys := strings.SplitN(strings.ReplaceAll(parameter, `\.`, "\x00"), ".", deepest)
	for i, key := range keys {
		keys[i] = strings.ReplaceAll(key, "\x00", ".")
	}
	return keys
}

// values reads a file of values.
func (r *reading) values(name string) (map[string]any, error) {
	file, err := r.parse(path.Clean(name))
	if err != nil {
		return nil, err
	}
	return firstMap(file), nil
}

// textOf returns the YAML of a layer, if it has any. A missing file has none, as it may be in another repository.
func (r *reading) textOf(l layer) ([]byte, error) {
	if l.File == "" || !r.repository.has(l.File) {
		return []byte(l.Text), nil
	}
	return r.read(l.File)
}

// mergeLayers merges layers on top of some values. It goes on after a layer that cannot be read, and returns the first such error.
func (r *reading) mergeLayers(values map[string]any, layers []layer) (merged map[string]any, first error) {
	for _, l := range layers {
		if l.Parameter != "" {
			l.Tree = nest(keysOf(l.Parameter), l.Value)
		}
		values = mergeValues(values, l.Tree)
		text, err := r.textOf(l)
		first = cmp.Or(first, err)
		file, err := yamledit.Parse(text)
		if err != nil {
			first = cmp.Or(first, fmt.Errorf("%s: %w", cmp.Or(l.File, "its inline values are not YAML"), err))
			continue
		}
		values = mergeValues(values, firstMap(file))
	}
	return values, first
}

// layerForHelm converts a layer.
func (r *reading) layerForHelm(l layer) (helmchart.Layer, error) {
	if !strings.HasPrefix(l.Value, "{") || !strings.HasSuffix(l.Value, "}") { // Outside of a list, a comma would begin the next parameter.
		l.Value = strings.NewReplacer(`\,`, `\,`, ",", `\,`).Replace(l.Value)
	}
	switch {
	case l.Parameter != "" && l.IsString:
		return helmchart.Layer{SetString: l.Parameter + "=" + l.Value}, nil
	case l.Parameter != "":
		return helmchart.Layer{Set: l.Parameter + "=" + l.Value}, nil
	case l.Tree != nil:
		text, err := encodeTrees(l.Tree)
		return helmchart.Layer{YAML: text}, err
	default:
		text, err := r.textOf(l)
		return helmchart.Layer{YAML: string(text)}, err
	}
}

// installation is a release with what it deploys.
type installation struct {
	// releases begins with the release itself. If some of its subcharts are not in the repository, a second entry represents their objects.
	releases []Object
	objects  []Object
	problems []Problem
}

// hasGaps reports whether the release deploys objects that could not be rendered.
func (in *installation) hasGaps() bool {
	return len(in.releases) > 1 || !in.releases[0].Release.IsRendered
}

// install returns a release, and renders its chart if that is in the repository. If the chart is elsewhere or cannot be rendered, the
// release only gets its merged values. A broken chart is recorded as a Problem, so install fails only if the export cannot go on.
func (r *reading) install(ctx context.Context, q *chartRequest) (*installation, error) {
	release := &Release{
		Chart: path.Base(q.Chart), Application: q.Application, Directory: q.Directory, IsAssumed: q.IsAssumed,
		ValuesFiles: q.valuesFiles(), HasUnknownValues: q.HasUnknownValues || r.lacksValues(q), lastUnknown: -1, mayHideInline: q.MayHideInline,
	}
	for _, l := range q.Layers {
		if r.lacksValues(&chartRequest{Layers: []layer{l}}) {
			release.lastUnknown = slices.Index(release.ValuesFiles, l.File)
		}
	}
	in := &installation{releases: []Object{{Kind: "Helm release", Name: q.Name, Namespace: q.Namespace, Release: release}}}
	cause, defaults := q.Obstacle, map[string]any{}
	if q.Directory != "" {
		c := r.chartIn(q.Directory)
		release.Chart = c.name
		for _, file := range c.files {
			if file.role == defaultsFile || file.role == manifestFile {
				release.Defaults = append(release.Defaults, file.path)
			}
		}
		result, err := r.runTemplates(ctx, c, q)
		if err != nil {
			return nil, err
		}
		cause = in.addResult(c, result)
		if release.IsRendered {
			return in, nil
		}
		defaults = r.defaultsOf(c)
	}
	// The chart is elsewhere, or could not be rendered. Merge its values without Helm.
	values, err := r.mergeLayers(defaults, q.Layers)
	in.releases[0].Tree = values
	if err != nil {
		cause = cmp.Or(cause, err.Error())
	}
	if cause != "" {
		problem := cannotRender("the chart "+cmp.Or(q.Directory, q.Chart, "of "+q.Name), cause)
		problem.MayDeployAnything = true
		release.Failure, in.problems = problem.Message, []Problem{r.withPaths(problem, r.deployedByTemplates(q.Directory)...)}
	}
	return in, nil
}

// deployedByTemplates returns the paths that a chart may deploy through objects of Flux or Argo CD in its templates. It is for a chart that
// cannot be rendered, so it searches their text. The directory is empty for a chart from elsewhere.
func (r *Rendering) deployedByTemplates(directory string) (paths []string) {
	if directory == "" || !r.chartIn(directory).makesDeployers {
		return nil
	}
	for _, file := range r.chartIn(directory).files {
		if file.role != templateFile && file.role != manifestFile {
			continue
		}
		content, _ := r.Read(file.path) // What cannot be read names nothing.
		if anyDeployerKind.Match(content) {
			paths = append(paths, r.pathsInTemplate(content)...)
		}
	}
	return paths
}

// unknownNamespace is what templates get if the repository does not tell the namespace of a release.
const unknownNamespace = "unknown-namespace"

// runTemplates has Helm render a release.
func (r *reading) runTemplates(ctx context.Context, c *chart, q *chartRequest) (*helmchart.Result, error) {
	files, cause := r.load(c)
	if q.OmitsDefaults {
		files = slices.DeleteFunc(files, func(file helmchart.File) bool { return file.Name == "values.yaml" })
	}
	request := &helmchart.Request{
		Name: q.Name, Namespace: cmp.Or(q.Namespace, unknownNamespace), Files: files, HiddenPrefix: TagPrefix,
		KubeVersion: q.KubeVersion, APIVersions: q.APIVersions,
	}
	for _, l := range q.Layers {
		converted, err := r.layerForHelm(l)
		request.Layers, cause = append(request.Layers, converted), cmp.Or(cause, err)
	}
	failure := q.Obstacle
	if cause != nil {
		failure = cmp.Or(failure, cause.Error())
	}
	if failure != "" {
		return &helmchart.Result{Failure: failure}, nil
	}
	// A single release may exceed the limit on time or memory because of its values. If two do, the chart is the cause. It may have
	// hundreds of further releases, so those get the same failure without being tried.
	if past := r.pastLimit[c]; len(past) == 2 {
		return past[0], nil
	}
	if liveHeap() > r.repository.heapAtOpen+maxBuildGrowth {
		return nil, fmt.Errorf("render %s: the repository's objects take more than %d MiB of memory", q.Directory, maxBuildGrowth>>20)
	}
	result, err := r.repository.helm.Render(ctx, request)
	if err == nil && result.IsPastLimit {
		r.pastLimit[c] = append(r.pastLimit[c], result)
	}
	return result, err
}

// addResult adds the objects of a chart, or returns why it cannot be rendered.
func (in *installation) addResult(c *chart, result *helmchart.Result) (cause string) {
	if result.Failure != "" && len(result.Missing) == 0 {
		return result.Failure
	}
	if result.Failure != "" && !c.readsResources && !c.makesDeployers {
		// The chart lacks a dependency, and its own templates mention neither resources nor objects of Flux or Argo CD. It only wraps a
		// chart from elsewhere, and is treated like one: without objects, and without a problem.
		return ""
	}
	if result.Failure != "" {
		return fmt.Sprintf("%s; it may need its dependency %s, which `helm dependency build` downloads", result.Failure, path.Join(result.Missing[0]...))
	}
	objects, objectsErr := objectsInOutput(result.Manifests)
	values, valuesErr := treeOfJSON(result.Values)
	if err := cmp.Or(objectsErr, valuesErr); err != nil {
		return err.Error()
	}
	release := &in.releases[0]
	release.Tree, release.Release.Violations, release.Release.IsRendered = Map(values), result.Violations, true
	for i := range objects {
		o := &objects[i]
		if o.Namespace == "" || o.Namespace == unknownNamespace {
			o.Namespace = release.Namespace
		}
	}
	in.objects = objects
	if len(result.Missing) > 0 {
		in.releases = append(in.releases, partFor(*release, result.Missing))
	}
	return ""
}

// partFor returns a copy of a release with only the values that some missing subcharts get. The copy represents the objects that those
// subcharts would make.
func partFor(whole Object, subcharts [][]string) Object {
	part, release := whole, *whole.Release
	release.IsRendered = false
	part.Release, part.Tree = &release, maps.Clone(whole.Tree)
	maps.DeleteFunc(part.Tree, func(key string, _ any) bool { return key != "global" && !strings.HasPrefix(key, TagPrefix) })
	for _, keys := range subcharts {
		part.Tree = mergeValues(part.Tree, nest(keys, Get(whole.Tree, keys...)))
	}
	return part
}

func objectsInOutput(manifests []helmchart.File) (objects []Object, err error) {
	nodes := 0
	for _, manifest := range manifests {
		content, _ := cutSchemas(manifest.Content)
		file, err := yamledit.Parse(content)
		if err != nil {
			return nil, fmt.Errorf("the output of %s: %w", manifest.Name, err)
		}
		nodes += yamledit.Count(file.Documents)
		if nodes > maxStagedNodes {
			return nil, errors.New("its output has more than a million keys and values")
		}
		objects = append(objects, objectsOf(file)...)
	}
	return objects, nil
}

// renderRelease renders one release by itself. If Flux patches the chart's output, that output passes through Kustomize.
func (r *Rendering) renderRelease(ctx context.Context, q *chartRequest) (*output, error) {
	reading := r.newReading()
	in, err := reading.install(ctx, q)
	if err != nil {
		return nil, err
	}
	if len(q.Patches) > 0 {
		s := newStage(ctx, reading)
		s.installed = in
		return s.kustomize("", settings{Patches: q.Patches})
	}
	out := &output{files: reading.files, visible: reading.visible, objects: slices.Concat(in.releases, in.objects), problems: in.problems}
	for i := range out.objects {
		// Objects with the same installation belong to the same release. There is just one here, so any name will do.
		out.objects[i].installation = "only"
	}
	return out, nil
}
