package gitops

import (
	"bytes"
	"cmp"
	"errors"
	"fmt"
	"path"
	"regexp"
	"slices"
	"strings"

	"helm.sh/helm/v4/pkg/ignore"

	"github.com/tidemark-project/tidemark/clients/export/helmchart"
)

// This file lists and reads the files of a Helm chart in the repository. Helm is never given a directory, but only the files from this
// list, so a template cannot read anything else.
//
// There are two steps:
//
//  1. chartIn lists a chart once, with a chartLister. The lister walks the chart's directory and its subcharts, and gives each file a role
//     (classify). It also searches the text of the templates, for example for the names of files that they read through .Files.
//  2. load reads the listed files each time that a release is rendered. It leaves out the data files that no template can read (shows).
//
// A subchart is a directory or an archive below charts/, or a dependency with a file:// URL. It is always listed below charts/. So if the
// chart apps/web depends on file://../../lib/redis, then the file lib/redis/values.yaml gets the name charts/redis/values.yaml.

// These limit one chart with its subcharts. Each inclusion counts, so links and dependencies cannot multiply without end.
const (
	maxChartEntries = 20_000
	maxChartBytes   = 32 << 20
)

var errChartTooLarge = errors.New("it has more than 20,000 files or 32 MiB")

// chart lists the files of a chart in the repository, with those of the subcharts that are there too.
type chart struct {
	name      string
	isLibrary bool
	files     []chartFile
	err       error // why the list is incomplete

	// These say what the templates mention:
	//
	//   - readsResources: a value whose name ends in "resources".
	//   - makesDeployers: a kind of Flux or Argo CD that deploys something, such as Application.
	//   - runsValues: the function tpl, which runs a value as a template.
	readsResources, makesDeployers, runsValues bool
	filePrefixes                               []string // the beginnings of the names that they may read through .Files

	entries int      // how many files and directories have been seen, for maxChartEntries
	open    []string // the directories that are being listed, to detect cycles
}

// chartFile is a file of a chart.
type chartFile struct {
	name string // within the outermost chart, such as charts/redis/values.yaml
	own  string // within its own chart or subchart, such as values.yaml
	path string // in the repository, without links
	role fileRole
	keys []string // the keys under which its subchart has its values, such as [redis]

	isUntracked bool // it is the archive of a dependency, which Git does not track
}

type fileRole int

const (
	dataFile     fileRole = iota // Only .Files shows it to a template.
	metadataFile                 // Helm reads it, and it has no requests or limits to edit.
	templateFile
	manifestFile // It is a template without placeholders.
	defaultsFile // It is a values.yaml.
)

// isChart reports whether a directory of the repository is a chart.
func (r *Rendering) isChart(directory string) bool {
	return directory != "" && r.repository.has(path.Join(directory, "Chart.yaml"))
}

// chartAround returns the directory of the innermost chart that contains a path, or "".
func (r *Repository) chartAround(name string) string {
	for name != "." {
		name = path.Dir(name)
		if _, ok := slices.BinarySearch(r.files, path.Join(name, "Chart.yaml")); ok {
			return name
		}
	}
	return ""
}

// chartIn returns the chart in a directory. No edit adds or removes a file, so it is listed once.
func (r *Rendering) chartIn(directory string) *chart {
	if c := r.repository.charts[directory]; c != nil {
		return c
	}
	metadata, _ := r.newReading().values(path.Join(directory, "Chart.yaml")) // Helm will name the error.
	c := &chart{name: cmp.Or(Text(metadata, "name"), path.Base(directory)), isLibrary: Text(metadata, "type") == "library"}
	c.err = (&chartLister{Rendering: r, chart: c}).addChart(directory)
	r.repository.charts[directory] = c
	return c
}

// chartLister adds the files of a chart or of one of its subcharts.
type chartLister struct {
	*Rendering
	*chart
	prefix  string   // where this chart is within the outermost one, such as charts/redis
	keys    []string // as in chartFile
	ignored *ignore.Rules
	added   map[string]bool // the names of its subcharts
}

// addChart adds the files of the chart in a directory: first its dependencies with a file:// URL, then its own files, and then the archives
// that helm dependency build has downloaded.
func (l *chartLister) addChart(directory string) (err error) {
	reading := l.newReading()
	rules, _ := reading.read(path.Join(directory, ignore.HelmIgnore)) // The file is optional.
	if l.ignored, err = ignore.Parse(bytes.NewReader(rules)); err != nil {
		return fmt.Errorf("%s: %w", ignore.HelmIgnore, err)
	}
	l.ignored.AddDefaults()
	l.added = map[string]bool{}
	for _, file := range []string{"Chart.yaml", "requirements.yaml"} {
		metadata, _ := reading.values(path.Join(directory, file))
		for _, dependency := range Items(metadata, "dependencies") {
			relative, isLocal := strings.CutPrefix(Text(dependency, "repository"), "file://")
			subchart, exists := l.repository.directory(path.Join(directory, relative))
			if !isLocal || !exists {
				continue
			}
			if err := l.addSubchart(subchart, Text(dependency, "name")); err != nil {
				return err
			}
		}
	}
	if err := l.addDirectory(directory, ""); err != nil {
		return err
	}
	for _, archive := range l.repository.untrackedArchives(directory) {
		name := path.Join("charts", archive.Name())
		l.entries++
		if !l.ignored.Ignore(name, archive) {
			l.addFile(chartFile{own: name, path: path.Join(directory, name), isUntracked: true})
		}
	}
	return nil
}

func (l *chartLister) addSubchart(directory, name string) error {
	const deepest = 10
	if l.added[name] || !l.isChart(directory) {
		return nil
	}
	if name != path.Base(name) || name == "." || name == ".." {
		// A name such as ../other would put the dependency's files into another chart. The templates of that chart could then read the
		// dependency's untracked archives as plain files.
		return fmt.Errorf("its dependency %.100q has no valid name", name)
	}
	if len(l.keys) == deepest {
		return fmt.Errorf("its subcharts are nested more than %d deep, or depend on each other", deepest)
	}
	l.added[name] = true
	inner := &chartLister{Rendering: l.Rendering, chart: l.chart, prefix: path.Join(l.prefix, "charts", name), keys: append(slices.Clip(l.keys), name)}
	return inner.addChart(directory)
}

// addDirectory adds the files below a directory of the repository. name is the path of that directory within the chart.
func (l *chartLister) addDirectory(directory, name string) error {
	if slices.Contains(l.open, directory) {
		return fmt.Errorf("%s includes itself", directory)
	}
	l.open = append(l.open, directory)
	defer func() { l.open = l.open[:len(l.open)-1] }()
	entries, err := l.repository.ReadDir(directory)
	if err != nil {
		return err
	}
	l.entries += len(entries)
	if l.entries > maxChartEntries {
		return errChartTooLarge
	}
	for _, entry := range entries {
		if err := l.addEntry(path.Join(directory, entry.Name()), path.Join(name, entry.Name())); err != nil {
			return err
		}
	}
	return nil
}

var archiveVersion = regexp.MustCompile(`-v?\d+\.\d+.*\.tgz$`)

func (l *chartLister) addEntry(entry, name string) error {
	resolved, isDirectory, err := l.repository.resolve(entry)
	if errors.Is(err, errUntracked) {
		return nil
	}
	if err != nil {
		return fmt.Errorf("%s: %w", entry, err)
	}
	info, err := l.repository.root.Lstat(resolved)
	if err != nil {
		return err
	}
	isSubchart := path.Dir(name) == "charts"
	switch {
	case name == "crds", l.ignored.Ignore(name, info):
		return nil
	case isDirectory && isSubchart:
		return l.addSubchart(resolved, path.Base(name))
	case isDirectory:
		return l.addDirectory(resolved, name)
	case isSubchart && path.Ext(name) != ".tgz":
		return nil
	}
	l.addFile(chartFile{own: name, path: resolved})
	return nil
}

// addFile adds a file of which only own and path are set, and fills in the other fields.
func (l *chartLister) addFile(file chartFile) {
	if path.Dir(file.own) == "charts" && l.added[archiveVersion.ReplaceAllString(path.Base(file.own), "")] {
		// This is the archive of a subchart that has been added from its directory. The next helm dependency build replaces the archive, so
		// the directory counts.
		return
	}
	file.name, file.role, file.keys = path.Join(l.prefix, file.own), l.classify(file.own, file.path), l.keys
	l.files = append(l.files, file)
}

var (
	resourcesValue = regexp.MustCompile(`[."]\w*[rR]esources`)
	// filesUse matches .Files, and the beginning of the name that it is asked for, as far as that is written out.
	filesUse = regexp.MustCompile(`\.Files(?:\.\w+\s+\(?(?:printf\s+)?"([\w./-]*))?`)
	tplCall  = regexp.MustCompile(`[{(|\s]tpl\s`)
)

// shows reports whether a template may read a file through .Files. Other data files are not passed to Helm. A chart's directory often has
// the values of all environments, and an edit of one of those would otherwise cause all environments to be rendered again.
func (c *chart) shows(file chartFile) bool {
	// With tpl, a value may name any file, so every file counts if the templates use .Files at all.
	return slices.ContainsFunc(c.filePrefixes, func(prefix string) bool { return c.runsValues || strings.HasPrefix(file.own, prefix) })
}

// classify returns the role of a file. For a template, it also records in the chart what the template mentions.
func (l *chartLister) classify(name, resolved string) fileRole {
	switch {
	case name == "values.yaml":
		return defaultsFile
	case name == "Chart.yaml", name == "requirements.yaml", name == "values.schema.json":
		return metadataFile
	case path.Dir(name) == "charts":
		l.filePrefixes = append(l.filePrefixes, "") // The archive may be a library that reads any file.
		return metadataFile
	case !strings.HasPrefix(name, "templates/"):
		return dataFile
	}
	content, _ := l.repository.readAll(resolved) // Loading the chart will name the error.
	for _, match := range filesUse.FindAllSubmatch(content, -1) {
		if !slices.Contains(l.filePrefixes, string(match[1])) {
			l.filePrefixes = append(l.filePrefixes, string(match[1]))
		}
	}
	l.runsValues = l.runsValues || tplCall.Match(content)
	l.readsResources = l.readsResources || resourcesValue.Match(content)
	l.makesDeployers = l.makesDeployers || anyDeployerKind.Match(content)
	if isManifest(name) && !bytes.Contains(content, []byte("{{")) {
		return manifestFile
	}
	return templateFile
}

var anyDeployerKind = regexp.MustCompile(`kind: *["']?(Application|ApplicationSet|Kustomization|HelmRelease)\b`)

// load reads the files of a chart that its templates can use. It records them in r.files and r.visible, so that an edit of one causes the
// chart to be rendered again. r.replaced has the edits that are being tried, which take the place of the content on the disk.
func (r *reading) load(c *chart) (files []helmchart.File, err error) {
	size := 0
	for _, file := range c.files {
		if file.role == dataFile && !c.shows(file) {
			continue
		}
		if file.role == dataFile {
			r.visible[file.path] = true
		} else {
			// The entry is true for a file that may have requests and limits to edit.
			r.files[file.path] = file.role == defaultsFile || file.role == manifestFile
		}
		content, isReplaced := r.replaced[file.path]
		if file.isUntracked {
			content, err = r.repository.readArchive(file.path)
		} else if !isReplaced {
			content, err = r.repository.readAll(file.path)
		}
		if err != nil {
			return nil, fmt.Errorf("%s: %w", file.path, err)
		}
		size += len(content)
		if size > maxChartBytes {
			return nil, errChartTooLarge
		}
		files = append(files, helmchart.File{Name: file.name, Content: content})
	}
	return files, c.err
}

// defaultsOf merges the values.yaml of a chart on top of those of its subcharts. It works without Helm, and so also for a chart that Helm
// cannot load.
func (r *reading) defaultsOf(c *chart) map[string]any {
	files := slices.DeleteFunc(slices.Clone(c.files), func(file chartFile) bool { return file.role != defaultsFile })
	slices.SortStableFunc(files, func(a, b chartFile) int { return len(b.keys) - len(a.keys) })
	defaults := map[string]any{}
	for _, file := range files {
		values, _ := r.values(file.path) // What cannot be read sets nothing.
		defaults = mergeValues(defaults, nest(file.keys, values))
	}
	return defaults
}
