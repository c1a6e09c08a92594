package gitops

import (
	"cmp"
	"context"
	"fmt"
	"path"
	"regexp"
	"slices"
	"strings"

	"sigs.k8s.io/kustomize/api/types"

	"github.com/tidemark-project/tidemark/clients/export/yamledit"
)

// This file works out what Flux's objects deploy. There are two kinds, which are handled at different times:
//
//   - A Kustomization deploys a directory. fluxRequest turns it into a request to render that directory with the Kustomization's patches.
//     substitute then fills in variables such as ${env} in the resulting objects.
//   - A HelmRelease installs a chart. Its values may come from ConfigMaps and Secrets anywhere in the repository, so installHelmReleases
//     runs after all else is rendered. It indexes those objects (holders), collects the values of each release (chartRequestOfFlux), and
//     adds the release (installHelmRelease).
//
// Rendering begins at each "start", which is a file that nothing in the repository deploys, such as clusters/prod/kustomization.yaml. A
// "closure" has all objects that follow from one start. The Root of an object is the directory or chart that it was rendered from, and
// Root.start is its start. A "deployer" is an object of Flux or Argo CD that deploys something. An object with IsIncluded comes from a base
// that was rendered alone, but is probably deployed only through its overlays.

const (
	fluxKustomizeGroup = "kustomize.toolkit.fluxcd.io"
	fluxHelmGroup      = "helm.toolkit.fluxcd.io"
)

// fluxRequest returns what a Kustomization of Flux deploys.
func (r *Rendering) fluxRequest(o *Object) request {
	spec := Map(o.Tree, "spec")
	q := request{
		id: fmt.Sprintf("Kustomization %s/%s %s", o.Namespace, o.Name, Text(spec, "path")), cluster: o.Root.Cluster, variables: map[string]string{},
		settings: settings{
			Namespace: Text(spec, "targetNamespace"), NamePrefix: Text(spec, "namePrefix"), NameSuffix: Text(spec, "nameSuffix"),
			Patches: patchesOf(Items(spec, "patches")), Components: texts(spec, "components"),
			IgnoresMissingComponents: Text(spec, "ignoreMissingComponents") == "true",
		},
	}
	for name, value := range Map(spec, "postBuild", "substitute") {
		q.variables[name] = Text(value)
	}
	q.hasUnknownVariables = Get(spec, "postBuild", "substituteFrom") != nil
	q.path = r.fluxDirectory(spec)
	q.source = q.path
	return q
}

// fluxDirectory returns the directory that a Kustomization deploys, or "" if that is in another repository. The export cannot be sure under
// which URL Flux knows this repository. So it ignores the URL of the source, and takes a path that exists here to be meant.
func (r *Rendering) fluxDirectory(spec map[string]any) string {
	directory, exists := r.repository.directory(Text(spec, "path"))
	if !exists {
		return ""
	}
	isInstalledWith := Text(spec, "sourceRef", "name") == "flux-system" // the source that flux bootstrap creates
	if directory == "." && !isInstalledWith && r.repository.kustomizationIn(".") == "" {
		return "" // The path "." exists in every repository, so it is no sign that this one is meant.
	}
	return directory
}

var fluxVariable = regexp.MustCompile(`\$\{(\w+)(?::?[=-]([^${}]*))?\}`)

// substitute replaces variables such as ${name} and ${name:=default} in an object, as Flux does after a build. A variable without a known
// value stays. hasOthers says that the cluster provides further variables, through substituteFrom.
func (o *Object) substitute(variables map[string]string, hasOthers bool) {
	const longestValue = 253 // Only names and amounts matter, and a long value in many places would fill the memory.
	if len(variables) == 0 {
		return
	}
	replace := func(text string) string {
		if !strings.Contains(text, "${") {
			return text
		}
		return fluxVariable.ReplaceAllStringFunc(text, func(use string) string {
			match := fluxVariable.FindStringSubmatch(use)
			if hasOthers && isDeployer(o) && !isHelmRelease(o) {
				match[2] = "" // The cluster may have another value than the default, and with it deploy another path.
			}
			if value := cmp.Or(variables[match[1]], match[2]); value != "" && len(value) <= longestValue {
				return value
			}
			return use
		})
	}
	o.Name, o.Namespace = replace(o.Name), replace(o.Namespace)
	o.Tree = Map(replaceScalars(o.Tree, func(value any) any {
		text := replace(Text(value))
		switch {
		case text == Text(value):
			return value
		case looksLiteral.MatchString(text): // Flux substitutes in the text of an object, and then parses that.
			return literal(text)
		default:
			return text
		}
	}))
}

// isHelmRelease reports whether an object is a HelmRelease of Flux, and not merely a patch for one.
func isHelmRelease(o *Object) bool { return o.Patch == nil && o.Is(fluxHelmGroup, "HelmRelease") }

// chartOf returns the directory of the chart of a HelmRelease, or "" if that is not in the repository.
func (r *Rendering) chartOf(helmRelease *Object) string {
	spec := Map(helmRelease.Tree, "spec", "chart", "spec")
	if Text(spec, "sourceRef", "kind") != "GitRepository" {
		return ""
	}
	if directory, _ := r.repository.directory(Text(spec, "chart")); r.isChart(directory) {
		return directory
	}
	return ""
}

// installHelmReleases adds the release of each HelmRelease to its closure. It runs after all else is rendered, because a ConfigMap with the
// values of a release may be anywhere in the repository.
func (r *Rendering) installHelmReleases(ctx context.Context, closures []*closure) error {
	r.holders = holders{}
	for _, c := range closures {
		r.holders.add(c.objects)
	}
	for _, c := range closures {
		// A chart may add further HelmReleases to c.objects, so c.installed counts the objects that have been looked at.
		for ; c.installed < len(c.objects); c.installed++ {
			o, known := c.objects[c.installed], len(c.objects)
			if !isHelmRelease(o) {
				continue
			}
			if err := r.installHelmRelease(ctx, c, o); err != nil {
				return err
			}
			r.holders.add(c.objects[known:])
		}
	}
	return nil
}

// installHelmRelease adds the release of one HelmRelease to a closure. A chart in the repository is rendered as a root of its own. For any
// other chart, one object with the merged values represents the release, and one object represents each patch of its postRenderers.
func (r *Rendering) installHelmRelease(ctx context.Context, c *closure, o *Object) error {
	q, inputs := r.chartRequestOfFlux(o)
	if chart := Map(o.Tree, "spec", "chart", "spec"); Text(chart, "sourceRef", "kind") == "GitRepository" {
		// A path with a variable that only the cluster knows is a problem: the export does not edit the files that it may mean.
		c.problems = append(c.problems, r.unresolvedProblems(o, append(texts(chart, "valuesFiles"), q.Chart)...)...)
	}
	if q.Directory != "" {
		root := request{
			id: fmt.Sprintf("HelmRelease %d of %s", o.index, o.Root.id), release: q,
			source: q.Directory, cluster: o.Root.Cluster, defaultNamespace: q.Namespace, inputs: map[string]bool{},
		}
		// The release also depends on the files of its ConfigMaps and Secrets.
		for _, name := range (&Object{inputs: inputs}).Files() {
			root.inputs[name] = true
		}
		// Render the chart, and whatever its objects deploy in turn.
		return r.expand(ctx, c, root, o)
	}
	// The chart is not in the repository, so install only merges the values. The resulting object takes the place of the HelmRelease.
	in, err := r.newReading().install(ctx, q)
	if err != nil {
		return err
	}
	release := &in.releases[0]
	release.Root, release.index, release.IsIncluded, release.MadeBy, release.inputs = o.Root, o.index, o.IsIncluded, o.MadeBy, inputs
	release.Release.HelmRelease = o
	c.objects = append(append(c.objects, release), postRenderers(q.Patches, release)...)
	return nil
}

// chartRequestOfFlux returns the release of a HelmRelease, and the roots of the ConfigMaps and Secrets that it takes in.
func (r *Rendering) chartRequestOfFlux(o *Object) (q *chartRequest, inputs []*Root) {
	spec := Map(o.Tree, "spec")
	name, namespace := o.Name, cmp.Or(Text(spec, "targetNamespace"), o.Namespace)
	if Text(spec, "targetNamespace") != "" {
		name = namespace + "-" + name
	}
	q = &chartRequest{
		Name: cmp.Or(Text(spec, "releaseName"), name), Namespace: namespace,
		Chart: cmp.Or(Text(spec, "chart", "spec", "chart"), Text(spec, "chartRef", "name")), Directory: r.chartOf(o),
	}
	if q.Directory != "" {
		for _, file := range texts(spec, "chart", "spec", "valuesFiles") { // They take the place of the chart's own.
			// A layer is one set of values. Later layers win.
			q.Layers, q.OmitsDefaults = append(q.Layers, layer{File: path.Clean(file), IsOptional: Text(spec, "chart", "spec", "ignoreMissingValuesFiles") == "true"}), true
		}
	}
	var overrides []layer
	for _, reference := range Items(spec, "valuesFrom") {
		holder := r.holders.find(o, Text(reference, "kind"), Text(reference, "name"))
		if holder == nil || holder.Tree["sops"] != nil { // A Secret often comes from elsewhere, or is encrypted.
			q.HasUnknownValues = true
			continue
		}
		holder.isValues, inputs = true, append(inputs, holder.Root)
		text := Text(holder.Data(), cmp.Or(Text(reference, "valuesKey"), "values.yaml"))
		target := Text(reference, "targetPath")
		if target == "" {
			q.Layers = append(q.Layers, layer{Text: text})
			continue
		}
		q.Layers = append(q.Layers, layer{Parameter: target, Value: text})
		// In Flux, an entry with a targetPath wins over the inline values, although a later entry can override it. So if the inline values
		// set the same key, the entry is applied once more after them.
		if Get(spec["values"], keysOf(target)...) != nil {
			overrides = append(overrides, layer{Parameter: target, Value: text})
		}
	}
	q.Layers = slices.Concat(q.Layers, []layer{{Tree: Map(spec, "values")}}, overrides)
	q.addTags(spec) // If the release has no values yet, this shows the caller that it can add some to the spec.
	for _, renderer := range Items(spec, "postRenderers") {
		q.Patches = append(q.Patches, patchesOf(Items(renderer, "kustomize", "patches"))...)
	}
	return q, inputs
}

// holders indexes the objects from which Flux takes values or files: ConfigMaps, Secrets and sources such as a GitRepository.
type holders map[kindAndName][]*Object

func (h holders) add(objects []*Object) {
	for _, o := range objects {
		if slices.Contains([]string{"ConfigMap", "Secret", "GitRepository", "OCIRepository", "Bucket"}, o.Kind) {
			h[kindAndName{o.Kind, o.Name}] = append(h[kindAndName{o.Kind, o.Name}], o)
		}
	}
}

// find returns the ConfigMap or Secret that a HelmRelease refers to, or nil. Several clusters may each have one of that name. So it looks
// first among the objects that are deployed together with the HelmRelease, then among those from the same entry point, and then everywhere.
func (h holders) find(release *Object, kind, name string) *Object {
	for _, isNear := range []func(*Object) bool{
		func(o *Object) bool { return o.Root == release.Root },
		func(o *Object) bool { return o.Root.start == release.Root.start },
		func(o *Object) bool { return !o.IsIncluded && !release.IsIncluded },
	} {
		found := slices.DeleteFunc(slices.Clone(h[kindAndName{kind, name}]), func(o *Object) bool {
			return o.Namespace != release.Namespace || !isNear(o)
		})
		if len(found) == 1 {
			return found[0]
		}
	}
	return nil
}

// sourcesFor returns the sources, such as GitRepositories, that a deployer's sourceRef may mean. Several clusters may each have one of that
// name, so it prefers those that follow from the same start as the deployer.
func (h holders) sourcesFor(deployer *Object, reference any) []*Object {
	namespace := cmp.Or(Text(reference, "namespace"), deployer.Namespace)
	all := slices.DeleteFunc(slices.Clone(h[kindAndName{Text(reference, "kind"), Text(reference, "name")}]), func(o *Object) bool {
		isElsewhere := o.Namespace != "" && namespace != "" && o.Namespace != namespace
		return isElsewhere || o.IsIncluded || o.Patch != nil
	})
	if own := slices.DeleteFunc(slices.Clone(all), func(o *Object) bool { return o.Root.start != deployer.Root.start }); len(own) > 0 {
		return own
	}
	return all
}

// postRenderers returns an object for each patch that Flux applies to the output of a chart from elsewhere.
func postRenderers(patches []types.Patch, release *Object) (objects []*Object) {
	for _, patch := range patches {
		file, err := yamledit.Parse([]byte(patch.Patch))
		if err != nil {
			continue // The release cannot be installed.
		}
		for _, document := range file.Documents {
			o := patchObject(TreeOf(document), patch.Target)
			o.Root, o.index, o.patch = release.Root, release.index, len(objects)+1
			o.Namespace, o.IsIncluded = release.Namespace, release.IsIncluded
			objects = append(objects, &o)
		}
	}
	return objects
}
