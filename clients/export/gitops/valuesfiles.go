package gitops

import (
	"cmp"
	"path"
	"regexp"
	"slices"
	"strings"
)

// This file guesses which files are values that a script gives to a chart of the repository. The chart is then rendered as if it had a
// release for each such file. That shows which environments an edit of the chart's defaults would reach.
//
// For the chart charts/web, findValuesFiles takes each of these for the values of the environment prod:
//
//  1. charts/web/values-prod.yaml, which has one of the usual paths within the chart (environmentOf).
//  2. envs/prod/web.yaml, which has a usual path with the chart's name in it (byNameInPath).
//  3. envs/prod.yaml, if web is the only chart that it can be for (byNeighbor).
//  4. charts/web/prod.yaml, if the chart itself has no use for that file (isSpareFile).
//
// The last three are weaker signs, so the file's keys must also fit the chart (hasKeysOfChart).

// valuesFile is a file that seems to have the values of a chart for an environment. chart is the chart's directory, and name the file's
// path.
type valuesFile struct{ chart, name, environment string }

// environmentFile matches the usual paths of an environment's values within a chart, without the extension: values-prod, prod-values,
// envs/prod, envs/prod/values and the like. One of its three groups has the environment.
var environmentFile = regexp.MustCompile(
	`^(?:values[-._]([^/]+)|([^/]+)[-._]values|(?:values|envs?|environments|clusters|overrides)/(?:values[-._])?([^/]+)(?:/values)?)$`)

// environmentOf returns the environment that a path within a chart has the values for, or "".
func environmentOf(relative string) string {
	match := environmentFile.FindStringSubmatch(strings.TrimSuffix(relative, path.Ext(relative)))
	if match == nil || path.Ext(relative) == ".json" {
		return ""
	}
	return cmp.Or(match[1:]...)
}

// findValuesFiles returns the files of values for some charts, by their directories. A file within a chart that has one of the usual paths
// always counts. Any other file must have the chart's keys, and must not be an example, or be in reached, which has the files that known
// deployments read.
func (r *Rendering) findValuesFiles(charts []string, reached map[string]bool) map[string][]valuesFile {
	found, index := map[string][]valuesFile{}, newChartIndex(charts)
	for _, name := range r.repository.files {
		chart := r.repository.chartAround(name)
		if environment := environmentOf(strings.TrimPrefix(name, chart+"/")); chart != "" && environment != "" {
			found[chart] = append(found[chart], valuesFile{chart, name, environment})
			continue
		}
		if reached[name] || r.repository.IsSample(name) {
			continue
		}
		var file valuesFile
		if chart == "" {
			file = cmp.Or(index.byNameInPath(name), index.byNeighbor(name))
		} else if r.isSpareFile(chart, name) {
			file = valuesFile{chart, name, strings.TrimSuffix(path.Base(name), path.Ext(name))}
		}
		if file.chart != "" && r.hasKeysOfChart(file) {
			found[file.chart] = append(found[file.chart], file)
		}
	}
	return found
}

// isSpareFile reports whether a file, such as prod.yaml, is at the top of a chart that has no use for it.
func (r *Rendering) isSpareFile(chart, name string) bool {
	if path.Dir(name) != chart || path.Ext(name) == ".json" {
		return false
	}
	isOfHelm := slices.Contains([]string{"Chart.yaml", "values.yaml", "requirements.yaml"}, path.Base(name))
	// filePrefixes is empty if the chart's templates read no file through .Files.
	return !isOfHelm && len(r.chartIn(chart).filePrefixes) == 0
}

// hasKeysOfChart reports whether the chart's defaults have at least half of a file's keys. Other tools have files for environments too.
func (r *Rendering) hasKeysOfChart(file valuesFile) bool {
	reading := r.newReading()
	values, _ := reading.values(file.name) // What cannot be read has no keys.
	if values["apiVersion"] != nil || IsKustomization(file.name) {
		return false
	}
	defaults, known := reading.defaultsOf(r.chartIn(file.chart)), 0
	for key := range values {
		if _, ok := defaults[key]; ok {
			known++
		}
	}
	return known > 0 && 2*known >= len(values)
}

// chartIndex finds the chart for a file outside of all charts. Its methods return the zero value unless exactly one chart fits.
type chartIndex struct {
	named map[string][]string // by the name of their directory
	below map[string][]string // by each directory above them
}

func newChartIndex(charts []string) chartIndex {
	index := chartIndex{named: map[string][]string{}, below: map[string][]string{}}
	for _, chart := range charts {
		index.named[path.Base(chart)] = append(index.named[path.Base(chart)], chart)
		for above := chart; above != "."; {
			above = path.Dir(above)
			index.below[above] = append(index.below[above], chart)
		}
	}
	return index
}

// byNameInPath recognizes paths such as envs/prod/CHART.yaml and values/CHART/prod.yaml.
func (x chartIndex) byNameInPath(name string) valuesFile {
	const longest = 4 // envs/prod/CHART/values
	// Look at the last few segments, and then at ever fewer. Take out the one that names a chart, and see whether the rest is one of the
	// usual paths for an environment.
	segments := strings.Split(strings.TrimSuffix(name, path.Ext(name)), "/")
	for segments = segments[max(0, len(segments)-longest):]; len(segments) > 1; segments = segments[1:] {
		i := slices.IndexFunc(segments, func(segment string) bool { return len(x.named[segment]) == 1 })
		if i < 0 {
			break
		}
		rest := path.Join(slices.Concat(segments[:i], segments[i+1:])...)
		if environment := environmentOf(rest + path.Ext(name)); environment != "" {
			return valuesFile{x.named[segments[i]][0], name, environment}
		}
	}
	return valuesFile{}
}

// byNeighbor recognizes paths such as values-prod.yaml and envs/prod.yaml, from the nearest directory that has a chart below it.
func (x chartIndex) byNeighbor(name string) valuesFile {
	directory := path.Dir(name)
	for directory != "." && len(x.below[directory]) == 0 {
		directory = path.Dir(directory)
	}
	environment := environmentOf(strings.TrimPrefix(name, directory+"/"))
	if environment == "" || len(x.below[directory]) != 1 {
		return valuesFile{}
	}
	return valuesFile{x.below[directory][0], name, environment}
}
