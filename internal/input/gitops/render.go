package gitops

import (
	"bytes"
	"context"
	"fmt"
	"maps"
	"path"
	"slices"
	"strings"
)

// maxRoots bounds the roots of a repository. A few ApplicationSets that multiply could make millions.
const maxRoots = 50_000

// Rendering is what a repository deploys.
type Rendering struct {
	Objects  []*Object
	Problems []Problem

	repository *Repository
	starts     []start
	replaced   map[string][]byte  // the content of files that differ from those on the disk
	outputs    map[string]*output // by the key of their request
	roots      int
}

// start is a root that no object of the repository deploys: a kustomization that no other includes, or a file that nothing reads.
type start struct {
	file       string
	isIncluded bool // it is a kustomization that others include, which may be deployed by itself all the same
	isOverlay  bool // it is one of those that probably is
}

// request says what to render for a root. At most one of path, files and release is set.
type request struct {
	id       string   // unique among all that follow from one start
	path     string   // a directory for Kustomize
	files    []string // plain manifests
	release  *chartRequest
	settings settings

	source           string // see Root.Path
	cluster          string
	defaultNamespace string
	variables        map[string]string // for Flux's substitution
	inputs           map[string]bool   // files from which the request itself was read; see reading.files
}

// output is what a request has given.
type output struct {
	objects  []Object // without their root
	problems []Problem
	files    map[string]bool // see reading.files
	isFailed bool

	kustomization, namePrefix, nameSuffix string // see Root
	hasPatches, hasReplacements           bool
}

// closure is a start with all that it deploys, directly or through objects of Flux and Argo CD.
type closure struct {
	start    start
	objects  []*Object
	problems []Problem
	reached  map[string]bool // the files of all roots that were rendered
}

// Render finds the roots of the repository, and renders each.
func (r *Repository) Render(ctx context.Context) (*Rendering, error) {
	rendering := &Rendering{repository: r, outputs: map[string]*output{}}
	closures, err := rendering.findStarts(ctx)
	if err != nil {
		return nil, err
	}
	for _, c := range closures {
		rendering.starts = append(rendering.starts, c.start)
	}
	rendering.collect(closures)
	return rendering, nil
}

// With renders the repository with new content for some files. Only the roots that read one of them are built again.
func (r *Rendering) With(ctx context.Context, changed map[string][]byte) (*Rendering, error) {
	if len(changed) == 0 {
		return r, nil
	}
	next := &Rendering{repository: r.repository, starts: r.starts, replaced: maps.Clone(changed), outputs: maps.Clone(r.outputs)}
	for name, content := range r.replaced {
		if _, ok := changed[name]; !ok {
			next.replaced[name] = content
		}
	}
	maps.DeleteFunc(next.outputs, func(_ string, o *output) bool {
		for name := range o.files {
			if _, ok := changed[name]; ok {
				return true
			}
		}
		return false
	})
	closures := make([]*closure, len(r.starts))
	for i, s := range r.starts {
		var err error
		if closures[i], err = next.follow(ctx, s); err != nil {
			return nil, err
		}
	}
	next.collect(closures)
	return next, nil
}

// follow renders a start, and what the objects of Flux and Argo CD among its output deploy.
func (r *Rendering) follow(ctx context.Context, s start) (*closure, error) {
	type pending struct {
		request  request
		deployer *Object
	}
	c := &closure{start: s, reached: map[string]bool{}}
	first := request{source: s.file, files: []string{s.file}}
	if IsKustomization(s.file) {
		first = request{source: path.Dir(s.file), path: path.Dir(s.file)}
	}
	queue, seen := []pending{{request: first}}, map[string]bool{}
	deploysItself := false
	for ; len(queue) > 0; queue = queue[1:] {
		next := queue[0]
		if seen[next.request.id] {
			continue
		}
		seen[next.request.id] = true
		out, err := r.render(ctx, next.request)
		if err != nil {
			return nil, err
		}
		if !s.isIncluded { // Those that include it have the same problems.
			c.problems = append(c.problems, out.problems...)
		}
		if out.isFailed {
			continue
		}
		for name, isContent := range out.files {
			isBehindLink := isContent && next.request.source == s.file && name != s.file // That file may be deployed as well.
			if !isBehindLink {
				c.reached[name] = true
			}
		}
		_, readsStart := out.files[s.file]
		deploysItself = deploysItself || (next.deployer != nil && readsStart)
		for _, o := range place(out, next.request, s, next.deployer) {
			c.objects = append(c.objects, o)
			if s.isIncluded {
				continue
			}
			requests, problems := r.deployedBy(o)
			c.problems = append(c.problems, problems...)
			for _, request := range requests {
				queue = append(queue, pending{request, o})
			}
			if r.roots += len(requests); r.roots > maxRoots {
				return nil, fmt.Errorf("the objects of Flux and Argo CD deploy more than %d directories and charts, which are too many to check", maxRoots)
			}
		}
	}
	if deploysItself { // Flux and Argo CD usually manage the files with which they were installed, so those objects exist only once.
		c.objects = slices.DeleteFunc(c.objects, func(o *Object) bool { return o.Root.Deployer == nil })
	}
	return c, nil
}

// place returns the objects of an output as one root deploys them.
func place(out *output, q request, s start, deployer *Object) []*Object {
	root := &Root{
		Path: q.source, Deployer: deployer, Cluster: q.cluster,
		Kustomization: out.kustomization, HasPatches: out.hasPatches, HasReplacements: out.hasReplacements, NamePrefix: out.namePrefix, NameSuffix: out.nameSuffix,
		id: s.file + "\n" + q.id, start: s.file, files: out.files,
	}
	if len(q.inputs) > 0 {
		root.files = maps.Clone(out.files)
		maps.Copy(root.files, q.inputs)
	}
	objects := make([]*Object, len(out.objects))
	for i, o := range out.objects {
		o.substitute(q.variables)
		if strings.Contains(o.Namespace, "$") { // The variable has its value only in the cluster.
			o.Namespace = ""
		} else if o.Namespace == "" {
			o.Namespace = q.defaultNamespace
		}
		o.Root, o.index, o.IsIncluded = root, i, s.isIncluded && !s.isOverlay
		objects[i] = &o
	}
	return objects
}

// deployedBy returns what an object deploys.
func (r *Rendering) deployedBy(o *Object) ([]request, []Problem) {
	switch {
	case o.Patch != nil:
		return nil, nil
	case o.Is(fluxKustomizeGroup, "Kustomization"):
		return []request{r.fluxRequest(o)}, nil
	case o.Is(argoGroup, "Application"):
		return r.argoRequests(o.Tree), nil
	case o.Is(argoGroup, "ApplicationSet"):
		return r.applicationSetRequests(o)
	case o.Release != nil, o.Kind == looseValues, o.Is(fluxHelmGroup, "HelmRelease"):
		return r.requestsInValues(o), nil
	case o.Is("fluxcd.controlplane.io", "ResourceSet"), o.Is("source.extensions.fluxcd.io", "ArtifactGenerator"):
		return nil, []Problem{r.generatorProblem(o)}
	default:
		return nil, nil
	}
}

// isDeployer reports whether an object matters only through what it deploys.
func isDeployer(o *Object) bool {
	if o.Patch != nil {
		return false // What it is for cannot be rendered, so nothing shows what that deploys.
	}
	isOfArgo := o.Is(argoGroup, "Application") || o.Is(argoGroup, "ApplicationSet")
	return isOfArgo || o.Kind == looseValues || o.Is(fluxKustomizeGroup, "Kustomization")
}

// render returns the output of a request. It fails only if the export cannot go on.
func (r *Rendering) render(ctx context.Context, q request) (out *output, err error) {
	if err := ctx.Err(); err != nil {
		return nil, err
	}
	key := fmt.Sprintf("%q %q %s %s", q.path, q.files, asJSON(q.release), asJSON(q.settings))
	if out, ok := r.outputs[key]; ok {
		return out, nil
	}
	switch {
	case q.release != nil:
		out = r.renderRelease(q.release)
	case q.files != nil:
		out = r.renderFiles(q.files)
	default:
		out, err = r.kustomize(ctx, q.path, q.settings)
	}
	if err == nil {
		r.outputs[key] = out
	}
	return out, err
}

// renderFiles reads plain manifests. A repository has many files that are none, such as templates, so those are no problem.
func (r *Rendering) renderFiles(names []string) *output {
	reading := r.newReading()
	out := &output{files: reading.files}
	for _, name := range names {
		content, err := reading.read(name)
		if err == nil && len(names) == 1 && mayListApplications(name, content) {
			values, _ := reading.values(name) // A template lists none.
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
			out.problems = append(out.problems, Problem{Message: err.Error() + ", so it is skipped"})
		}
		if isTemplateOfDeployer(content, objects) {
			out.problems = append(out.problems, r.templateProblem(name, content))
			continue
		}
		out.objects = append(out.objects, objects...)
	}
	return out
}

func mayHaveObjects(content []byte) bool {
	isUTF16 := bytes.IndexByte(content, 0) >= 0
	return isUTF16 || bytes.Contains(content, []byte("kind"))
}

// collect sets the objects and problems of the rendering.
func (r *Rendering) collect(closures []*closure) {
	named := map[string]int{}
	for _, c := range closures {
		r.Objects = append(r.Objects, slices.DeleteFunc(c.objects, isDeployer)...)
		for _, problem := range c.problems {
			if _, ok := named[problem.Message]; !ok {
				named[problem.Message] = len(r.Problems)
				r.Problems = append(r.Problems, Problem{Message: problem.Message, mayInclude: map[string]bool{}})
			}
			maps.Copy(r.Problems[named[problem.Message]].mayInclude, problem.mayInclude)
		}
	}
	r.resolveHelmReleases()
	r.findDeployedBases()
}
