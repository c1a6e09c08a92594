package gitops

import (
	"cmp"
	"fmt"
	"path"
	"regexp"
	"slices"
	"strings"

	"github.com/tidemark-project/tidemark/internal/input/yamledit"
)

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
		},
	}
	for name, value := range Map(spec, "postBuild", "substitute") {
		q.variables[name] = Text(value)
	}
	q.path = r.fluxDirectory(spec)
	q.source = q.path
	return q
}

// fluxDirectory returns the directory that a Kustomization deploys, or "" if that is in another repository. A source tells its URL, but the
// URL of this repository is unknown. So a path that exists here counts as this repository's.
func (r *Rendering) fluxDirectory(spec map[string]any) string {
	directory, exists := r.repository.directory(Text(spec, "path"))
	if !exists {
		return ""
	}
	isInstalledWith := Text(spec, "sourceRef", "name") == "flux-system"
	if directory == "." && !isInstalledWith && r.repository.kustomizationIn(".") == "" {
		return "" // Every repository has a top, so that alone is no sign.
	}
	return directory
}

var fluxVariable = regexp.MustCompile(`\$\{(\w+)(?::?[=-]([^${}]*))?\}`)

// substitute replaces the variables in an object that have a value in the repository, as Flux does after a build.
func (o *Object) substitute(variables map[string]string) {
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
			if value := cmp.Or(variables[match[1]], match[2]); value != "" && len(value) <= longestValue {
				return value
			}
			return use
		})
	}
	o.Tree, o.Name, o.Namespace = Map(replaceTexts(o.Tree, replace)), replace(o.Name), replace(o.Namespace)
}

// resolveHelmReleases replaces each HelmRelease by its release, which takes in the ConfigMaps and Secrets that have its values.
func (r *Rendering) resolveHelmReleases() {
	holders := valuesHolders{byName: map[kindAndName][]*Object{}, used: map[*Object]bool{}}
	for _, o := range r.Objects {
		if o.Kind == "ConfigMap" || o.Kind == "Secret" {
			holders.byName[kindAndName{o.Kind, o.Name}] = append(holders.byName[kindAndName{o.Kind, o.Name}], o)
		}
	}
	var patches []*Object
	for i, o := range r.Objects {
		if o.Patch == nil && o.Is(fluxHelmGroup, "HelmRelease") {
			r.Objects[i] = r.releaseOf(o, holders)
			patches = append(patches, postRenderers(o, r.Objects[i])...)
		}
	}
	r.Objects = append(slices.DeleteFunc(r.Objects, func(o *Object) bool { return holders.used[o] }), patches...)
}

func (r *Rendering) releaseOf(o *Object, holders valuesHolders) *Object {
	spec := Map(o.Tree, "spec")
	name, namespace := o.Name, cmp.Or(Text(spec, "targetNamespace"), o.Namespace)
	if Text(spec, "targetNamespace") != "" {
		name = namespace + "-" + name
	}
	chart := cmp.Or(Text(spec, "chart", "spec", "chart"), Text(spec, "chartRef", "name"))
	release := newRelease(cmp.Or(Text(spec, "releaseName"), name), namespace, chart)
	release.Root, release.index, release.IsIncluded = o.Root, o.index, o.IsIncluded
	release.Release.HelmRelease = o

	if Text(spec, "chart", "spec", "sourceRef", "kind") == "GitRepository" && r.isChart(chart) {
		reading, files := r.newReading(), texts(spec, "chart", "spec", "valuesFiles")
		reading.addChart(&release, path.Clean(chart))
		if files != nil { // They take the place of the chart's own.
			release.Tree = map[string]any{}
		}
		for _, file := range files {
			values, _ := reading.values(file) // Flux can be told to ignore a missing one.
			release.Tree = mergeValues(release.Tree, values)
		}
		release.inputs = append(release.inputs, &Root{files: reading.files})
	}
	var overrides []map[string]any
	for _, reference := range Items(spec, "valuesFrom") {
		holder := holders.find(o, Text(reference, "kind"), Text(reference, "name"))
		if holder == nil { // It may come from elsewhere, as a Secret often does.
			continue
		}
		holders.used[holder], release.inputs = true, append(release.inputs, holder.Root)
		text := Text(holder.Data(), cmp.Or(Text(reference, "valuesKey"), "values.yaml"))
		if target := Text(reference, "targetPath"); target != "" {
			overrides = append(overrides, valueAt(target, text))
		} else if file, err := yamledit.Parse([]byte(text)); err == nil {
			release.Tree = mergeValues(release.Tree, firstMap(file))
		}
	}
	for _, values := range slices.Insert(overrides, 0, Map(spec, "values")) {
		release.Tree = mergeValues(release.Tree, values)
	}
	return &release
}

// valuesHolders are the ConfigMaps and Secrets of a rendering.
type valuesHolders struct {
	byName map[kindAndName][]*Object
	used   map[*Object]bool
}

// find returns the one that a HelmRelease refers to, or nil. Several clusters may each have one of that name, so the nearest counts.
func (h valuesHolders) find(release *Object, kind, name string) *Object {
	for _, isNear := range []func(*Object) bool{
		func(o *Object) bool { return o.Root == release.Root },
		func(o *Object) bool { return o.Root.start == release.Root.start },
		func(o *Object) bool { return !o.IsIncluded && !release.IsIncluded },
	} {
		found := slices.DeleteFunc(slices.Clone(h.byName[kindAndName{kind, name}]), func(o *Object) bool {
			return o.Namespace != release.Namespace || !isNear(o)
		})
		if len(found) == 1 {
			return found[0]
		}
	}
	return nil
}

// postRenderers returns an object for each patch that Flux applies to the output of a chart.
func postRenderers(helmRelease, release *Object) (objects []*Object) {
	for _, renderer := range Items(helmRelease.Tree, "spec", "postRenderers") {
		for _, patch := range patchesOf(Items(renderer, "kustomize", "patches")) {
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
	}
	return objects
}
