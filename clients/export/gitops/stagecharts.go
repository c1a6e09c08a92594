package gitops

import (
	"cmp"
	"path"
	"slices"
	"strconv"

	"sigs.k8s.io/kustomize/api/types"

	"github.com/tidemark-project/tidemark/clients/export/yamledit"
)

// This file handles the field helmCharts of a kustomization, and the patches that Flux applies to a chart's output.
//
// Kustomize would run the program helm for a chart, which the export does not allow. So Kustomize builds a copy of the kustomization in
// memory, the "stage", in which each chart is replaced by its output:
//
//  1. addCharts describes the release in a chartRequest. layersOf collects its values.
//  2. install renders the chart, if that is in the repository. The result is an "installation": the release with its objects.
//  3. addInstallation writes those objects into a file on the stage, and lists the file under resources. Patches then apply to them as
//     usual.
//
// A level is one kustomization that is being copied: from is the original, and to is the copy.

// These extra fields are added to each object of a chart, so that its release and the release's namespace are still known after the build.
const (
	installationKey     = "tidemarkInstallation"
	releaseNamespaceKey = "tidemarkReleaseNamespace"
)

// addCharts adds the releases of the field helmCharts. If the stage exists only to patch the output of one release, l.installed, it adds
// that release instead.
func (l *level) addCharts(from, to *types.Kustomization) error {
	if l.installed != nil {
		return l.addInstallation(l.installed, to)
	}
	home := types.HelmDefaultHome
	if from.HelmGlobals != nil {
		home = cmp.Or(from.HelmGlobals.ChartHome, home)
	}
	for _, entry := range from.HelmCharts {
		q := &chartRequest{
			Name: cmp.Or(entry.ReleaseName, "release-name"), Namespace: entry.Namespace, Chart: entry.Name,
			KubeVersion: entry.KubeVersion, APIVersions: entry.ApiVersions,
		}
		if directory, _ := l.repository.directory(l.path(path.Join(home, entry.Name))); entry.Repo == "" && l.isChart(directory) {
			q.Directory = directory
		}
		// With valuesMerge: merge, the file of values wins over the inline values. Without a valuesFile, Kustomize takes the chart's own
		// values.yaml for that file. For a remote chart its content is unknown, so it may hide any inline value.
		if entry.ValuesMerge == "merge" && entry.ValuesFile == "" {
			q.MayHideInline = q.Directory == ""
			if defaults := path.Join(home, entry.Name, "values.yaml"); q.Directory != "" && l.repository.has(l.path(defaults)) {
				entry.ValuesFile = defaults
			}
		}
		var err error
		if q.Layers, err = l.layersOf(entry); err != nil {
			return err
		}
		in, err := l.install(l.ctx, q)
		if err != nil {
			return err
		}
		if err := l.addInstallation(in, to); err != nil {
			return err
		}
	}
	return nil
}

// layersOf returns the sets of values of a chart, of which the later ones win. By default the inline values win over valuesFile. With
// valuesMerge: merge it is the other way round, and with replace any inline values take the place of the file.
func (l *level) layersOf(entry types.HelmChart) ([]layer, error) {
	inline, err := yamledit.Parse(asJSON(entry.ValuesInline))
	if err != nil {
		return nil, err
	}
	layers := []layer{{File: entry.ValuesFile}, {Tree: firstMap(inline)}}
	switch {
	case entry.ValuesMerge == "merge":
		slices.Reverse(layers)
	case entry.ValuesMerge == "replace" && len(entry.ValuesInline) > 0:
		layers = layers[1:]
	}
	for _, name := range entry.AdditionalValuesFiles {
		layers = append(layers, layer{File: name})
	}
	for i := range layers {
		if layers[i].File == "" {
			continue
		}
		file, err := l.parseEntry(layers[i].File)
		if err != nil {
			return nil, err
		}
		if err := l.count(file); err != nil {
			return nil, err
		}
		layers[i].File = l.path(layers[i].File)
	}
	return layers, nil
}

// addInstallation adds the rendered objects of a release as a resource. The release itself is no Kubernetes object, so Kustomize is not
// given it. It is kept in l.unstaged, and joins the output after the build.
func (l *level) addInstallation(in *installation, to *types.Kustomization) error {
	l.installations++
	id := strconv.Itoa(l.installations)
	// The scope says which objects the kustomization's patches can refer to. It has gaps if a part of the release could not be rendered.
	l.scope.hasGaps = l.scope.hasGaps || in.hasGaps()
	l.problems = append(l.problems, in.problems...)
	for _, release := range in.releases {
		release.installation = id
		l.unstaged = append(l.unstaged, release)
	}
	var trees []any
	for _, o := range in.objects {
		l.scope.declared[kindAndName{o.Kind, o.Name}] = true
		metadata := map[string]any{"name": o.Name}
		// Helm adds no namespace to its output, and a patch without one matches only an object without one.
		if Text(o.Tree, "metadata", "namespace") != "" {
			metadata["namespace"] = o.Namespace
		}
		trees = append(trees, mergeValues(o.Tree, map[string]any{installationKey: id, releaseNamespaceKey: o.Namespace, "metadata": metadata}))
	}
	text, err := encodeTrees(trees...)
	if err != nil || text == "" {
		return err
	}
	name, err := l.write(in.releases[0].Release.Directory, []byte(text))
	to.Resources = append(to.Resources, name)
	return err
}
