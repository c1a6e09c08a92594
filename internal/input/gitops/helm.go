package gitops

import (
	"cmp"
	"fmt"
	"maps"
	"path"
	"slices"
	"strings"

	"sigs.k8s.io/kustomize/api/types"

	"github.com/tidemark-project/tidemark/internal/input/yamledit"
)

// Release says how the workloads of a Helm release can be recognized. Its name, namespace and values are those of the Object.
type Release struct {
	Chart string
	// Application is the name of the Application that deploys it, which Argo CD may put into labels in place of the release's.
	Application string
	// HelmRelease is the object from which Flux makes it, or nil.
	HelmRelease *Object
	// NamePrefix and NameSuffix are what Kustomize adds to the names of its objects.
	NamePrefix, NameSuffix string
	// Templates has the text of each document among the templates, if the chart is in the repository.
	Templates []string
}

func newRelease(name, namespace, chart string) Object {
	return Object{Kind: "Helm release", Name: name, Namespace: namespace, Tree: map[string]any{}, Release: &Release{Chart: path.Base(chart)}}
}

// mergeValues returns values with others on top, as Helm merges them: maps by key, and all else as a whole.
func mergeValues(below, above map[string]any) map[string]any {
	merged := maps.Clone(below)
	for key, value := range above {
		if Map(value) != nil && Map(below[key]) != nil {
			value = mergeValues(Map(below[key]), Map(value))
		}
		merged[key] = value
	}
	return merged
}

// valueAt returns values that have one value, at a path such as resources.limits.memory.
func valueAt(dotted, value string) map[string]any {
	const deepest = 100
	var tree any = value
	for _, key := range slices.Backward(strings.SplitN(strings.ReplaceAll(dotted, `\.`, "\x00"), ".", deepest)) {
		tree = map[string]any{strings.ReplaceAll(key, "\x00", "."): tree}
	}
	return Map(tree)
}

// values reads a file of values.
func (r *reading) values(name string) (map[string]any, error) {
	file, err := r.parse(path.Clean(name))
	if err != nil {
		return nil, err
	}
	return firstMap(file), nil
}

// isChart reports whether a directory of the repository is a chart.
func (r *Rendering) isChart(directory string) bool {
	return directory != "" && r.repository.has(path.Join(directory, "Chart.yaml"))
}

// addChart gives a release the templates and the default values of a chart in the repository, before any other values.
func (r *reading) addChart(release *Object, directory string) {
	const mostTemplateBytes = 4 << 20
	release.Tree = r.defaultsOf(directory, map[string]bool{})
	size := 0
	for _, name := range r.repository.filesIn(path.Join(directory, "templates")) {
		content, _ := r.newReading().read(name) // What cannot be read says nothing.
		size += len(content)
		if size <= mostTemplateBytes {
			release.Release.Templates = append(release.Release.Templates, strings.Split(string(content), "\n---")...)
		}
	}
}

// defaultsOf returns the values of a chart, on top of those of the charts in the repository that it depends on.
func (r *reading) defaultsOf(directory string, seen map[string]bool) map[string]any {
	const mostCharts = 100
	defaults := map[string]any{}
	chart, _ := r.newReading().values(path.Join(directory, "Chart.yaml")) // Helm would refuse a chart with these errors.
	for _, dependency := range Items(chart, "dependencies") {
		relative, isLocal := strings.CutPrefix(Text(dependency, "repository"), "file://")
		key := cmp.Or(Text(dependency, "alias"), Text(dependency, "name"))
		if id := directory + "\n" + key; isLocal && !seen[id] && len(seen) < mostCharts {
			seen[id] = true
			defaults[key] = r.defaultsOf(path.Join(directory, relative), seen)
		}
	}
	own, _ := r.values(path.Join(directory, "values.yaml"))
	return mergeValues(defaults, own)
}

// chartRequest is a release of Argo CD.
type chartRequest struct {
	Name, Namespace, Chart, Application string
	// Directory is that of the chart, if it is in the repository.
	Directory string
	// Files have values, and the later ones win. Those that cannot be read are left out, as they may be in another repository.
	Files []string
	// Text has values that win over those, and Values has further ones.
	Text   string
	Values []map[string]any
	// Manifests are the templates of a chart in the repository that have no placeholders.
	Manifests []string
}

func (r *Rendering) renderRelease(q *chartRequest) *output {
	out := r.renderFiles(q.Manifests)
	reading := &reading{r, out.files}
	release := newRelease(q.Name, q.Namespace, q.Chart)
	release.Release.Application = q.Application
	if q.Directory != "" {
		reading.addChart(&release, q.Directory)
	}
	var problems []error
	for _, name := range q.Files {
		values, err := reading.values(name)
		if err != nil && r.repository.has(name) {
			problems = append(problems, err)
		}
		release.Tree = mergeValues(release.Tree, values)
	}
	if file, err := yamledit.Parse([]byte(q.Text)); err != nil {
		problems = append(problems, fmt.Errorf("its inline values are not YAML: %w", err))
	} else {
		release.Tree = mergeValues(release.Tree, firstMap(file))
	}
	for _, values := range q.Values {
		release.Tree = mergeValues(release.Tree, values)
	}
	if len(problems) > 0 {
		message := fmt.Sprintf("the Application %s cannot be rendered: %v", q.Application, problems[0])
		out.problems, out.isFailed = append(out.problems, r.newProblem(message, q.Files...)), true
	}
	out.objects = append(out.objects, release)
	return out
}

// addCharts adds the releases that Kustomize would render with Helm.
func (l *level) addCharts(from, _ *types.Kustomization) error {
	for _, chart := range from.HelmCharts {
		l.scope.hasGaps = true
		inline, err := yamledit.Parse(asJSON(chart.ValuesInline))
		if err != nil {
			return err
		}
		var inFile map[string]any
		if chart.ValuesFile != "" {
			if inFile, err = l.valuesOf(chart.ValuesFile); err != nil {
				return err
			}
		}
		layers := []map[string]any{inFile, firstMap(inline)}
		switch chart.ValuesMerge {
		case "merge":
			slices.Reverse(layers)
		case "replace":
			layers = layers[1:]
		}
		for _, entry := range chart.AdditionalValuesFiles {
			values, err := l.valuesOf(entry)
			if err != nil {
				return err
			}
			layers = append(layers, values)
		}
		release := newRelease(cmp.Or(chart.ReleaseName, "release-name"), chart.Namespace, chart.Name)
		home := types.HelmDefaultHome
		if from.HelmGlobals != nil {
			home = cmp.Or(from.HelmGlobals.ChartHome, home)
		}
		if directory := l.path(path.Join(home, chart.Name)); chart.Repo == "" && l.isChart(directory) {
			l.addChart(&release, directory)
		}
		for _, values := range layers {
			release.Tree = mergeValues(release.Tree, values)
		}
		l.standIn.objects = append(l.standIn.objects, release)
	}
	return nil
}

func (l *level) valuesOf(entry string) (map[string]any, error) {
	file, err := l.parseEntry(entry)
	if err != nil {
		return nil, err
	}
	return firstMap(file), l.count(file)
}
