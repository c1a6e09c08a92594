package gitops

import (
	"cmp"
	"fmt"
	"path"
	"regexp"
	"slices"
	"strconv"
	"strings"

	"sigs.k8s.io/kustomize/api/types"
)

// This file translates an Application of Argo CD into requests, each of which says how to render one source of the Application.
// argoRequests follows Argo CD's own rules to choose among three kinds of source, and sets other fields of the request for each:
//
//   - A Helm chart sets release. chartRequestOf collects the chart's values as "layers", such as one file or the inline values.
//   - A kustomization sets path, and settings for what the Application adds to the kustomization, such as patches.
//   - A directory of plain manifests sets files, which manifestsIn lists.
//
// Objects are decoded YAML. Get, Text, Map, Items and texts return the value, string, map, list or list of strings below some keys.

const argoGroup = "argoproj.io"

// sourcesOf returns the sources of an Application.
func sourcesOf(application map[string]any) []any {
	if sources := Items(application, "spec", "sources"); len(sources) > 0 {
		return sources
	}
	if dry := Get(application, "spec", "sourceHydrator", "drySource"); dry != nil {
		return []any{dry}
	}
	return []any{Get(application, "spec", "source")}
}

// withOverrides merges the files .argocd-source.yaml and .argocd-source-APPLICATION.yaml of a directory into a source, as Argo CD does. It
// also returns the files that it has read.
func (r *Rendering) withOverrides(source any, directory, application string) (any, map[string]bool) {
	reading := r.newReading()
	for _, base := range []string{".argocd-source.yaml", ".argocd-source-" + application + ".yaml"} {
		if overrides, err := reading.values(path.Join(directory, base)); err == nil {
			source = mergeValues(Map(source), overrides)
		}
	}
	return source, reading.files
}

var argoVariable = regexp.MustCompile(`\$\{ARGOCD_\w+\}|\$ARGOCD_\w+`)

// withVariables replaces Argo CD's variables, such as $ARGOCD_APP_NAME, in the helm.valueFiles and helm.parameters of a source. Unknown
// variables stay as they are.
func withVariables(source any, application map[string]any) any {
	if Map(source, "helm") == nil {
		return source
	}
	values := map[string]string{
		"ARGOCD_APP_NAME": Text(application, "metadata", "name"), "ARGOCD_APP_NAMESPACE": Text(application, "spec", "destination", "namespace"),
		"ARGOCD_APP_PROJECT_NAME": Text(application, "spec", "project"), "ARGOCD_APP_SOURCE_PATH": Text(source, "path"),
		"ARGOCD_APP_SOURCE_TARGET_REVISION": Text(source, "targetRevision"),
	}
	fields := map[string]any{"valueFiles": Get(source, "helm", "valueFiles"), "parameters": Get(source, "helm", "parameters")}
	return mergeValues(Map(source), map[string]any{"helm": replaceTexts(fields, func(text string) string {
		return argoVariable.ReplaceAllStringFunc(text, func(use string) string {
			// 253 is the length of the longest name in Kubernetes. A longer value in many places could fill the memory.
			if value := values[strings.Trim(use, "${}")]; value != "" && len(value) <= 253 {
				return value
			}
			return use
		})
	})})
}

// argoRequests returns a request to render each source of an Application. The export cannot be sure under which URL Argo CD knows this
// repository. So it ignores repoURL, and takes a path that exists here to be meant.
func (r *Rendering) argoRequests(application map[string]any) (requests []request) {
	name, destination := Text(application, "metadata", "name"), Map(application, "spec", "destination")
	for i, source := range sourcesOf(application) {
		q := request{
			id:      fmt.Sprintf("Application %s %s %d %s", name, asJSON(destination), i, Text(source, "path")),
			cluster: Text(destination, "name"), defaultNamespace: Text(destination, "namespace"),
		}
		if directory, ok := r.repository.directory(Text(source, "path")); ok && Text(source, "path") != "" {
			q.source = directory // q.source stays empty for a path of another repository.
			source, q.inputs = r.withOverrides(source, directory, name)
		}
		source = withVariables(source, application)
		q.application, q.argoSource = application, source
		hasKustomization := q.source != "" && r.repository.kustomizationIn(q.source) != ""
		switch {
		case Text(source, "chart") == "" && Text(source, "path") == "": // It only provides files of values for the other sources.
			continue
		case Text(source, "chart") != "", Get(source, "helm") != nil, r.isChart(q.source) && !hasKustomization:
			q.release = r.chartRequestOf(source, q.source, name)
			q.release.Namespace = cmp.Or(q.release.Namespace, q.defaultNamespace)
			q.id += fmt.Sprintf(" %q", q.release.valuesFiles())
		case q.source == "", hasKustomization && Get(source, "directory") == nil:
			// This is a kustomization, or a path of another repository, of which only the patches are known. A source with a plugin is
			// treated alike. A plugin may do anything, but those for a kustomization usually build it, and then add charts or secrets.
			q.path, q.settings = q.source, argoSettings(Map(source, "kustomize"))
		default:
			q.files = r.manifestsIn(q.source, Map(source, "directory"))
		}
		requests = append(requests, q)
	}
	return requests
}

func argoSettings(kustomize map[string]any) settings {
	s := settings{
		Namespace: Text(kustomize, "namespace"), NamePrefix: Text(kustomize, "namePrefix"), NameSuffix: Text(kustomize, "nameSuffix"),
		Patches: patchesOf(Items(kustomize, "patches")), Components: texts(kustomize, "components"),
		IgnoresMissingComponents: Text(kustomize, "ignoreMissingComponents") == "true",
	}
	for _, item := range Items(kustomize, "replicas") {
		if count, err := strconv.ParseInt(Text(item, "count"), 10, 64); err == nil {
			s.Replicas = append(s.Replicas, types.Replica{Name: Text(item, "name"), Count: count})
		}
	}
	return s
}

// chartRequestOf describes the Helm release of a source. Its layers of values are in Argo CD's order, in which the later ones win: files,
// inline values, parameters. directory is that of the chart, or "" if the chart is not in the repository.
func (r *Rendering) chartRequestOf(source any, directory, application string) *chartRequest {
	helm := Map(source, "helm")
	q := &chartRequest{
		Name: cmp.Or(Text(helm, "releaseName"), application), Namespace: Text(helm, "namespace"),
		Chart: cmp.Or(Text(source, "chart"), Text(source, "path")), Application: application,
		KubeVersion: Text(helm, "kubeVersion"), APIVersions: texts(helm, "apiVersions"),
	}
	if r.isChart(directory) {
		q.Directory = directory
	}
	for _, name := range r.valuesFilesOf(texts(helm, "valueFiles"), directory) {
		// A name with a variable, or a URL, may exist for Argo CD although it is not found here. It must not be skipped as missing.
		isKnown := !anyVariable.MatchString(name) && !strings.Contains(name, ":")
		q.Layers = append(q.Layers, layer{File: name, IsOptional: isKnown && Text(helm, "ignoreMissingValueFiles") == "true"})
	}
	if values := Map(helm, "valuesObject"); values != nil {
		q.Layers = append(q.Layers, layer{Tree: values})
	} else {
		q.Layers = append(q.Layers, layer{Text: Text(helm, "values")})
	}
	for _, entry := range Items(helm, "parameters") {
		q.Layers = append(q.Layers, layer{Parameter: Text(entry, "name"), Value: Text(entry, "value"), IsString: Text(entry, "forceString") == "true"})
	}
	// The export finds out where it can write values by putting marker keys ("tags") into the YAML, and seeing which release gets them. If
	// the release has no values yet, addTags passes on the tags of the source itself, so that the export can add the field helm to the
	// source. That is not possible beside plugin or directory, because Argo CD refuses the field helm there.
	if Get(source, "plugin") == nil && Get(source, "directory") == nil {
		q.addTags(Map(source))
	}
	q.HasUnknownValues = Get(source, "plugin") != nil || Get(helm, "fileParameters") != nil
	return q
}

// valuesFilesOf returns the files for the entries of valueFiles, which may be patterns. Each file appears once: where an entry first names
// it exactly, or else where a pattern first matches it.
func (r *Rendering) valuesFilesOf(entries []string, chart string) (names []string) {
	isNamed, isTaken := map[string]bool{}, map[string]bool{}
	for _, entry := range entries {
		isNamed[valuesPath(entry, chart)] = true
	}
	for _, entry := range entries {
		found := []string{valuesPath(entry, chart)}
		if strings.ContainsAny(found[0], "*?[") && !isURL(entry) {
			found = slices.DeleteFunc(r.filesMatching(found[0]), func(name string) bool { return isNamed[name] })
		}
		for _, name := range found {
			if !isTaken[name] {
				names, isTaken[name] = append(names, name), true
			}
		}
	}
	return names
}

// valuesPath returns the path of an entry of valueFiles, or "" if the file is part of a chart outside the repository.
func valuesPath(entry, chart string) string {
	switch {
	case isURL(entry):
		return withoutLogin(entry)
	// An entry such as $values/prod.yaml begins at the top of the source whose ref is "values".
	case strings.HasPrefix(entry, "$") && !strings.HasPrefix(strings.TrimLeft(entry, "${"), "ARGOCD_"):
		_, name, _ := strings.Cut(entry, "/")
		return path.Clean(name)
	case chart == "":
		return ""
	case path.IsAbs(entry):
		return path.Clean(entry[1:])
	default:
		return path.Join(chart, entry)
	}
}

// filesMatching returns the files for a pattern in valueFiles, in which only two stars match several directories.
func (r *Rendering) filesMatching(pattern string) []string {
	deep := globPattern(strings.ReplaceAll(pattern, "**/", "*"))
	return slices.DeleteFunc(slices.Clone(r.repository.files), func(name string) bool {
		isMatch, _ := path.Match(pattern, name) // A malformed pattern matches nothing.
		return !isMatch && (!strings.Contains(pattern, "**") || !deep.MatchString(name))
	})
}

// manifestsIn returns the files that Argo CD reads from a plain directory. The list is never nil, because a request with nil files would be
// built with Kustomize.
func (r *Rendering) manifestsIn(directory string, options map[string]any) []string {
	include, exclude := globPattern(cmp.Or(Text(options, "include"), "*")), globPattern(Text(options, "exclude"))
	names := []string{}
	for _, name := range r.repository.filesIn(directory) {
		relative := strings.TrimPrefix(name, directory+"/")
		if strings.Contains(relative, "/") && Text(options, "recurse") != "true" {
			continue
		}
		if include.MatchString(relative) && !exclude.MatchString(relative) && !IsKustomization(name) {
			names = append(names, name)
		}
	}
	return names
}

var globSyntax = strings.NewReplacer(`\*`, ".*", `\?`, ".", `\{`, "(?:", `\}`, ")", ",", "|")

// globPattern converts a pattern such as {*.yaml,config/*}, in which a star also matches slashes. A malformed one matches only itself.
func globPattern(glob string) *regexp.Regexp {
	quoted := regexp.QuoteMeta(strings.ToValidUTF8(glob[:min(len(glob), 4096)], ""))
	if pattern, err := regexp.Compile("^(?:" + globSyntax.Replace(quoted) + ")$"); err == nil {
		return pattern
	}
	return regexp.MustCompile("^" + quoted + "$")
}
