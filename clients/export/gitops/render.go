package gitops

import (
	"bytes"
	"context"
	"fmt"
	"maps"
	"path"
	"slices"
	"strings"

	"github.com/tidemark-project/tidemark/clients/export/helmchart"
)

// This file renders a whole repository. Take a kustomization clusters/prod that has an Application of Argo CD for the directory apps/web.
//
// Rendering begins at clusters/prod, because nothing in the repository includes or deploys it. Such an entry point is a "start". Its output
// has the Application, which is a "deployer": an object of Flux or Argo CD that deploys something. The deployer gives a "request" to render
// apps/web, whose output may have further deployers. Each rendered directory, file or chart is a Root, here clusters/prod and apps/web. A
// "closure" collects the objects of all roots that follow from one start.
//
// The functions call each other in this order:
//
//  1. followAll goes through the starts, and follow makes the closure of each.
//  2. expand works through a queue of requests. It calls addRoot for each, and queues what the resulting objects deploy (deployedBy).
//  3. addRoot calls render, which runs Helm or Kustomize, or reads plain files, and returns an "output". place copies the output's objects,
//     and gives them their Root.
//  4. followAll then adds the charts of Flux's HelmReleases, and collect joins all closures into Rendering.Objects.
//
// What cannot be rendered is no error, but a Problem. It lists the files that the broken part may use, and the export does not edit those.
//
// The export tries out edits by rendering again with other content for a few files (With). To make that fast, each output is cached with
// the files that it was made from. Only the roots that read an edited file are built again.

// maxRoots bounds the roots of a repository. A few ApplicationSets that multiply could make millions.
const maxRoots = 50_000

// Rendering is what a repository deploys.
type Rendering struct {
	Objects  []*Object
	Problems []Problem

	repository *Repository
	starts     []start
	replaced   map[string][]byte              // the content of files that differ from those on the disk
	outputs    map[string][]*output           // by the key of their request; all renderings of a repository share them
	holders    holders                        // the ConfigMaps, Secrets and sources that Flux's objects may refer to
	roots      int                            // how many requests the deployers have made, for maxRoots
	pastLimit  map[*chart][]*helmchart.Result // the failures of each chart that ran out of time or memory

	deploysDirectories bool // Flux or Argo CD deploys a directory of the repository, even if it takes no object from there
}

// start is where rendering begins. It is one of these:
//
//   - A kustomization that no other includes, or a file that nothing reads.
//   - An "assumed" Helm release. That is made up for a chart, or a file such as values-prod.yaml, that nothing in the repository installs,
//     because a script probably does.
//   - A kustomization that others do include (isIncluded). It is rendered alone as well, in case somebody applies it directly.
type start struct {
	file       string
	isIncluded bool // it is a kustomization that others include, which may be deployed by itself all the same
	isOverlay  bool // it is included, but probably is deployed by itself too

	release     *chartRequest // set for an assumed release, whose file is its file of values, or else Chart.yaml
	environment string        // of an assumed release, such as prod for values-prod.yaml
}

// request says what to render for a root. At most one of path, files and release is set.
type request struct {
	id       string   // unique among all that follow from one start
	path     string   // a directory for Kustomize
	files    []string // plain manifests
	release  *chartRequest
	settings settings // what the deployer adds to the kustomization, such as patches

	source              string // the directory or file in the repository, or "" if it is elsewhere
	cluster             string
	repeated            string // why it may be deployed to several clusters alike, or ""
	defaultNamespace    string
	variables           map[string]string // for Flux's substitution
	hasUnknownVariables bool              // the cluster provides further variables
	inputs              map[string]bool   // further files that have shaped the request, as in output.files

	application map[string]any // of Argo CD, also if a set makes it
	argoSource  any            // the one of its sources that is rendered
}

// output is the result of rendering a request.
type output struct {
	objects  []Object // without their root
	problems []Problem
	files    map[string]bool   // those that were read; true if they may have objects or values
	visible  map[string]bool   // further files that the templates of a chart could read
	replaced map[string][]byte // the edited files with which it was rendered
	isFailed bool

	kustomization, namePrefix, nameSuffix string // These and the next are copied to the Root.
	hasPatches, hasReplacements           bool
}

// closure is a start with all that it deploys, directly or through objects of Flux and Argo CD.
type closure struct {
	start    start
	objects  []*Object
	problems []Problem
	reached  map[string]bool // the files of all roots that were rendered

	seen          map[string]bool // the ids of their requests
	deploysItself bool            // one of its deployers deploys the start's own file
	installed     int             // how many of the objects have been searched for HelmReleases
}

// Render finds the roots of the repository, and renders each.
func (r *Repository) Render(ctx context.Context) (*Rendering, error) {
	rendering := &Rendering{repository: r, outputs: map[string][]*output{}, pastLimit: map[*chart][]*helmchart.Result{}}
	closures, err := rendering.findStarts(ctx)
	if err != nil {
		return nil, err
	}
	for _, c := range closures {
		rendering.starts = append(rendering.starts, c.start)
	}
	return rendering, rendering.followAll(ctx)
}

// With renders the repository with new content for some files. Only the roots that read one of them are built again.
func (r *Rendering) With(ctx context.Context, changed map[string][]byte) (*Rendering, error) {
	if len(changed) == 0 {
		return r, nil
	}
	next := &Rendering{repository: r.repository, starts: r.starts, replaced: map[string][]byte{}, outputs: r.outputs}
	next.pastLimit = maps.Clone(r.pastLimit)
	maps.Copy(next.replaced, r.replaced)
	maps.Copy(next.replaced, changed)
	return next, next.followAll(ctx)
}

// followAll renders all starts, and sets the objects and the problems.
func (r *Rendering) followAll(ctx context.Context) (err error) {
	r.roots, r.deploysDirectories = 0, false
	closures := make([]*closure, len(r.starts))
	for i, s := range r.starts {
		if closures[i], err = r.follow(ctx, s); err != nil {
			return err
		}
	}
	if err := r.installHelmReleases(ctx, closures); err != nil {
		return err
	}
	r.collect(closures)
	return nil
}

// follow renders a start, and what the objects of Flux and Argo CD among its output deploy.
func (r *Rendering) follow(ctx context.Context, s start) (*closure, error) {
	c := &closure{start: s, reached: map[string]bool{}, seen: map[string]bool{}}
	first := request{source: s.file, files: []string{s.file}}
	if s.release != nil {
		first = request{source: s.release.Directory, release: s.release}
	} else if IsKustomization(s.file) {
		first = request{source: path.Dir(s.file), path: path.Dir(s.file)}
	}
	if err := r.expand(ctx, c, first, nil); err != nil {
		return nil, err
	}
	if c.deploysItself { // Flux and Argo CD usually manage the files with which they were installed, so those objects exist only once.
		c.objects = slices.DeleteFunc(c.objects, func(o *Object) bool { return o.Root.Deployer == nil })
	}
	return c, nil
}

// expand adds a root to a closure, with all that follows from it. The deployer is nil for the start.
func (r *Rendering) expand(ctx context.Context, c *closure, q request, deployer *Object) error {
	type pending struct {
		request  request
		deployer *Object
	}
	for queue := []pending{{q, deployer}}; len(queue) > 0; queue = queue[1:] {
		objects, err := r.addRoot(ctx, c, queue[0].request, queue[0].deployer)
		// For a kustomization that others include, only its own objects are needed. Its deployers are followed from those others.
		if err != nil || c.start.isIncluded {
			return err
		}
		for _, o := range objects {
			requests, problems := r.deployedBy(o)
			c.problems = append(c.problems, problems...)
			for _, request := range requests {
				queue = append(queue, pending{request, o})
			}
			r.roots += len(requests)
			if r.roots > maxRoots {
				return fmt.Errorf("the objects of Flux and Argo CD deploy more than %d directories and charts, which are too many to check", maxRoots)
			}
		}
	}
	return nil
}

// addRoot adds the objects of one request to a closure, and returns them. It adds none if the closure has the request already, if the
// request cannot be built, or if it belongs to an assumed release that turns out not to exist. It also records what the request shows about
// the repository: in c.reached, c.deploysItself and r.deploysDirectories.
func (r *Rendering) addRoot(ctx context.Context, c *closure, q request, deployer *Object) ([]*Object, error) {
	if c.seen[q.id] {
		return nil, nil
	}
	c.seen[q.id] = true
	hasOnlyDefaults := c.start.release != nil && path.Base(c.start.file) == "Chart.yaml"
	if hasOnlyDefaults && q.release != nil && r.lacksOwnValues(q.release) {
		return nil, nil // The outer chart needs the values of an environment, so nobody installs it with only its defaults.
	}
	if isRecursive(q, deployer) {
		c.problems = append(c.problems, r.withPaths(cannotRender("the chart "+q.source, "it installs itself again and again"), q.source))
		return nil, nil
	}
	out, err := r.render(ctx, q)
	if err != nil {
		return nil, err
	}
	// This start is the assumed release without any file of values. If it cannot be rendered, the chart needs such a file, so the release
	// does not exist.
	if c.start.environment == defaultEnvironment && deployer == nil && len(out.problems) > 0 {
		return nil, nil // Its problems do not count.
	}
	if !c.start.isIncluded { // Those that include it have the same problems.
		c.problems = append(c.problems, out.problems...)
	}
	if out.isFailed {
		return nil, nil
	}
	// A file that a closure has reached is not tried as a start of its own. If the start is a symbolic link to a manifest, the link's
	// target must still be tried, because it may be deployed by itself as well.
	for name, isContent := range out.files {
		isBehindLink := isContent && q.source == c.start.file && name != c.start.file // A single file reads another only through a link.
		if !isBehindLink {
			c.reached[name] = true
		}
	}
	if _, readsStart := out.files[c.start.file]; readsStart && deployer != nil {
		// A deployer has led back to the start's file. For an assumed release, that file has values, and another chart may get the same
		// values. So it counts only if the deployer installs the same chart.
		c.deploysItself = c.deploysItself || c.start.release == nil || c.start.release.Directory == q.source
	}
	// isEntry is false for a HelmRelease and for examples, which do not show that the cluster is deployed from this repository.
	if q.source != "" && r.isEntry(c.start.file, deployer) && deployer.Kind != helmfileKind {
		r.deploysDirectories = true
	}
	objects := place(out, q, c.start, deployer)
	c.objects = append(c.objects, objects...)
	return objects, nil
}

// isRecursive reports whether a chart has led to itself several times. It may give each further release a new name.
func isRecursive(q request, deployer *Object) bool {
	const mostLevels = 3
	if q.release == nil || q.source == "" || deployer == nil {
		return false
	}
	levels := 0
	for root := deployer.Root; root != nil; root = root.parent() {
		if root.Path == q.source {
			levels++
		}
	}
	return levels >= mostLevels
}

// place creates the Root for a request, and returns copies of the output's objects for it, with Flux's variables and the default namespace
// filled in. The output itself is cached, and shared with other roots.
func place(out *output, q request, s start, deployer *Object) []*Object {
	root := &Root{
		Path: q.source, Deployer: deployer, Cluster: q.cluster, Environment: s.environment, repeated: q.repeated,
		Kustomization: out.kustomization, HasPatches: out.hasPatches, HasReplacements: out.hasReplacements, NamePrefix: out.namePrefix, NameSuffix: out.nameSuffix,
		id: s.file + "\n" + q.id, start: s.file, files: out.files, output: out, application: q.application, argoSource: q.argoSource,
	}
	if q.release != nil {
		root.valuesFiles = q.release.valuesFiles()
	}
	if len(q.inputs) > 0 {
		root.files = maps.Clone(out.files)
		maps.Copy(root.files, q.inputs)
	}
	objects := make([]*Object, len(out.objects))
	for i, o := range out.objects {
		o.substitute(q.variables, q.hasUnknownVariables)
		if strings.Contains(o.Namespace, "$") { // The variable has its value only in the cluster.
			o.Namespace = ""
		} else if o.Namespace == "" {
			o.Namespace = q.defaultNamespace
		}
		o.Root, o.index, o.IsIncluded = root, i, s.isIncluded && !s.isOverlay
		objects[i] = &o
	}
	linkReleases(objects, deployer)
	return objects
}

// linkReleases sets MadeBy of the objects of a root that come from a chart, and HelmRelease of the releases that Flux installs.
func linkReleases(objects []*Object, deployer *Object) {
	rendered := map[string]*Object{}
	isOfFlux := deployer != nil && isHelmRelease(deployer)
	for _, o := range objects {
		if o.Release == nil {
			continue
		}
		if o.Release.IsRendered {
			rendered[o.installation] = o
		}
		if isOfFlux && o.Release.Application == "" {
			release := *o.Release // Copy it, because other roots share the output.
			release.HelmRelease = deployer
			o.Release = &release
		}
	}
	for _, o := range objects {
		if release := rendered[o.installation]; release != o {
			o.MadeBy = release
		}
	}
}

// deployedBy returns what an object deploys.
func (r *Rendering) deployedBy(o *Object) ([]request, []Problem) {
	switch {
	case o.Patch != nil:
		return nil, nil
	case o.Is(fluxKustomizeGroup, "Kustomization"):
		directory := Text(o.Tree, "spec", "path")
		names := []string{directory}
		for _, component := range texts(o.Tree, "spec", "components") {
			names = append(names, path.Join(directory, component))
		}
		return []request{r.fluxRequest(o)}, r.unresolvedProblems(o, names...)
	case o.Is(argoGroup, "Application"):
		return r.argoRequests(o.Tree), r.unresolvedProblems(o, pathsNamedBy(o.Tree)...)
	case o.Is(argoGroup, "ApplicationSet"):
		return r.applicationSetRequests(o)
	case o.Kind == helmfileKind:
		return r.helmfileRequests(o), nil
	// The next three are Helm values without a rendered chart: of a release, of a file that no release uses, and of a HelmRelease whose
	// chart is elsewhere. Such values may list Applications for the chart to create.
	case o.Release != nil && !o.Release.IsRendered, o.Kind == looseValues, isHelmRelease(o) && r.chartOf(o) == "":
		return r.requestsInValues(o), nil
	case o.Is("fluxcd.controlplane.io", "ResourceSet"), o.Is("source.extensions.fluxcd.io", "ArtifactGenerator"):
		return nil, []Problem{r.generatorProblem(o)}
	default:
		return nil, nil
	}
}

// isDeployer reports whether an object matters only through what it deploys, so that it is left out of Rendering.Objects. Besides the
// objects of Flux and Argo CD, that holds for a helmfile, and for a file, ConfigMap or Secret with Helm values.
func isDeployer(o *Object) bool {
	if o.Patch != nil {
		// This is a patch for an object that cannot be rendered, such as a remote HelmRelease. No other object shows the effect of the
		// patch, so it has to stay in the result.
		return false
	}
	isOfArgo := o.Is(argoGroup, "Application") || o.Is(argoGroup, "ApplicationSet")
	isOfFlux := o.Is(fluxKustomizeGroup, "Kustomization") || isHelmRelease(o) || o.isValues
	isFile := o.Kind == looseValues || o.Kind == helmfileKind
	return isOfArgo || isOfFlux || isFile
}

// render returns the output of a request. It fails only if the export cannot go on.
func (r *Rendering) render(ctx context.Context, q request) (out *output, err error) {
	if err := ctx.Err(); err != nil {
		return nil, err
	}
	key := fmt.Sprintf("%q %q %s %s", q.path, q.files, asJSON(q.release), asJSON(q.settings))
	known := r.outputs[key]
	if i := slices.IndexFunc(known, r.hasFilesOf); i >= 0 {
		return known[i], nil
	}
	switch {
	case q.release != nil:
		out, err = r.renderRelease(ctx, q.release)
	case q.files != nil:
		out = r.renderFiles(q.files)
	default:
		out, err = newStage(ctx, r.newReading()).kustomize(q.path, q.settings)
	}
	if err != nil {
		return nil, err
	}
	out.replaced = r.replaced
	// Keep two outputs for each request: the first and the newest. The first is made from the files on the disk, and stays valid for most
	// of the edits that the export tries.
	r.outputs[key] = append(known[:min(len(known), 1)], out)
	return out, nil
}

// hasFilesOf reports whether the files from which an output was made are the same in this rendering.
func (r *Rendering) hasFilesOf(out *output) bool {
	for _, names := range []map[string]bool{out.files, out.visible} {
		for name := range names {
			if !bytes.Equal(r.replaced[name], out.replaced[name]) {
				return false
			}
		}
	}
	return true
}

// renderFiles reads plain manifests. A repository has many YAML files that are not manifests, such as templates, so a file that cannot be
// parsed is usually skipped without a Problem.
func (r *Rendering) renderFiles(names []string) *output {
	reading := r.newReading()
	out := &output{files: reading.files}
	for _, name := range names {
		content, err := reading.read(name)
		// A single file may be a start, and so may also be a helmfile, or Helm values that list Applications.
		isAlone := err == nil && len(names) == 1
		isOfChart := r.repository.chartAround(name) != ""
		if isAlone && listsReleases(name, content) {
			out.objects, out.problems = reading.readHelmfile(name, content)
			continue
		}
		if isAlone && !isOfChart && mayListApplications(name, content) {
			values, _ := reading.values(name) // A file that cannot be parsed, such as a template, lists no Applications.
			out.objects = append(out.objects, Object{Kind: looseValues, Name: name, Tree: values})
		}
		if err == nil && !mayHaveObjects(content) {
			continue
		}
		var objects []Object
		if err == nil {
			objects, err = reading.objects(name)
		}
		if IsTooLarge(err) {
			out.problems = append(out.problems, Problem{Message: err.Error() + ", so it is skipped", Cause: err.Error()})
		}
		if !isTemplateOfDeployer(content, objects) {
			out.objects = append(out.objects, objects...)
		} else if !r.repository.IsSample(name) {
			out.problems = append(out.problems, r.templateProblem(name, content))
		}
	}
	return out
}

func mayHaveObjects(content []byte) bool {
	isUTF16 := bytes.IndexByte(content, 0) >= 0 // Its text has zero bytes, so a search for "kind" would fail.
	return isUTF16 || bytes.Contains(content, []byte("kind"))
}

// collect sets the objects and problems of the rendering. Problems with the same message become one, with the files of all.
func (r *Rendering) collect(closures []*closure) {
	indexOf := map[string]int{} // in r.Problems, by message
	for _, c := range closures {
		r.Objects = append(r.Objects, slices.DeleteFunc(c.objects, isDeployer)...)
		for _, problem := range c.problems {
			if _, ok := indexOf[problem.Message]; !ok {
				indexOf[problem.Message] = len(r.Problems)
				r.Problems = append(r.Problems, r.withPaths(problem))
			}
			maps.Copy(r.Problems[indexOf[problem.Message]].mayInclude, problem.mayInclude)
		}
	}
	r.Problems = append(r.Problems, r.repository.languageProblems()...)
	r.dropSecondListings() // objects that several ApplicationSets deploy to the same cluster
	r.findDeployedBases()  // included kustomizations that seem to be deployed by themselves too
}
