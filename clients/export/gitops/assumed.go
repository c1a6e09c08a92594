package gitops

import (
	"path"
	"slices"
	"strings"
)

// This file makes up the Helm releases that the repository does not declare, but that probably exist. They are called "assumed".
//
// A script, Terraform or another repository may install any chart. The chart that creates the first Applications of Argo CD is always
// installed in such a way. So a chart that nothing here installs counts as a release. So does each file such as values-prod.yaml that no
// known release uses.
//
// For example, take a chart with values-common.yaml, values-prod.yaml and values-test.yaml that nothing installs. assumedStarts gives it
// three releases: prod, test, and one without the values of an environment. All three get values-common.yaml first. Rendering them shows
// which workloads an edit of each file would change.

// defaultEnvironment is the environment of the release that gets only the chart's defaults, and no file such as values-prod.yaml.
const defaultEnvironment = "default"

// commonNames are the names, as in values-common.yaml, of files that all environments get before their own values.
var commonNames = []string{"base", "common", "default", "defaults", "global", "shared"}

// IsPartOfChart reports whether a file means something only to the chart around it.
func (r *Repository) IsPartOfChart(name string) bool {
	directory := r.chartAround(name)
	if directory == "" {
		return false
	}
	relative := strings.TrimPrefix(name, directory+"/")
	return relative == "values.yaml" || strings.HasPrefix(relative, "templates/")
}

// installableCharts returns the directories of the charts that can be a release: no examples, subcharts or libraries. Charts that make
// objects of Flux or Argo CD ("deployers") come first, because they may install the others, which then need no assumed release.
func (r *Rendering) installableCharts() []string {
	var deployers, others []string
	for _, name := range r.repository.files {
		if path.Base(name) != "Chart.yaml" || r.repository.IsSample(name) {
			continue
		}
		directory := path.Dir(name)
		isSubchart := path.Base(path.Dir(directory)) == "charts" && r.repository.chartAround(directory) == path.Dir(path.Dir(directory))
		switch {
		case isSubchart, r.chartIn(directory).isLibrary:
		case r.chartIn(directory).makesDeployers:
			deployers = append(deployers, directory)
		default:
			others = append(others, directory)
		}
	}
	return append(deployers, others...)
}

// assumedStarts returns the assumed releases of a chart, each as a start, which is an entry point from which the repository is rendered.
// There is one for each environment's file of values, and perhaps one with only the defaults. reached has the files that known deployments
// read, and those files get no assumed release.
func (r *Rendering) assumedStarts(directory string, files []valuesFile, reached map[string]bool) (starts []start) {
	var common []layer
	for _, file := range files {
		name, environment := file.name, file.environment
		if r.isCommon(directory, name, environment) {
			common = append(common, layer{File: name})
		} else if !reached[name] {
			starts = append(starts, start{file: name, environment: environment})
		}
	}
	// A file of values may be only an example, while the real workload runs with the chart's defaults. So a release with only the defaults
	// is assumed too. Otherwise the workload's size would be written into the example.
	metadata, c := path.Join(directory, "Chart.yaml"), r.chartIn(directory)
	mayBeMistaken := len(starts) > 0 && !c.makesDeployers
	// If Chart.yaml is not reached, no known deployment installs the chart.
	if !reached[metadata] || mayBeMistaken {
		// The file Chart.yaml identifies the release that has no values of an environment.
		defaults := start{file: metadata}
		if len(starts) > 0 {
			defaults.environment = defaultEnvironment
		}
		starts = append(starts, defaults)
	}
	for i, s := range starts {
		q := &chartRequest{Name: r.releaseName(c, s.environment), Chart: c.name, Directory: directory, Layers: common, IsAssumed: true}
		if s.file != metadata {
			q.Layers = append(slices.Clip(common), layer{File: s.file})
		}
		starts[i].release = q
	}
	return starts
}

// isCommon reports whether a file such as values-common.yaml is for all environments. There is one exception, in a chart that makes objects
// of Flux or Argo CD. If values-global.yaml has a value such as "env: global", then global is an environment itself.
func (r *Rendering) isCommon(directory, name, environment string) bool {
	if !slices.Contains(commonNames, environment) {
		return false
	}
	values, _ := r.newReading().values(name) // Rendering will name the error.
	for _, value := range values {
		if Text(value) == environment && r.chartIn(directory).makesDeployers {
			return false
		}
	}
	return true
}

// releaseName returns the name that an assumed release most likely has. It chooses among the chart's releases that run in the cluster: the
// only one, or the only one that has the environment in its name, such as web-prod. Otherwise it takes the name of the chart.
func (r *Rendering) releaseName(c *chart, environment string) string {
	names := r.repository.ReleaseNames[c.name]
	if len(names) == 1 {
		return names[0]
	}
	names = slices.DeleteFunc(slices.Clone(names), func(name string) bool { return !strings.Contains("-"+name+"-", "-"+environment+"-") })
	if len(names) == 1 {
		return names[0]
	}
	return c.name
}
