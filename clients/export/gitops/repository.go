package gitops

import (
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"os"
	"path"
	"path/filepath"
	"slices"
	"strings"

	"sigs.k8s.io/kustomize/api/konfig"

	"github.com/tidemark-project/tidemark/clients/export/helmchart"
	"github.com/tidemark-project/tidemark/internal/input/textfile"
)

// This file opens a repository, and lists the files that may have manifests. The whole repository is read, because an overlay anywhere may
// include a base. But only the directory or file that the user has passed to --write may be changed.
//
// That directory or file is Repository.writable. Four methods compare a path with it. With --write deploy, they are true for these paths:
//
//   - IsNamed: only deploy itself.
//   - Contains: deploy, and everything below it.
//   - Covers: the same, except in hidden directories such as deploy/.cache.
//   - MayWrite: like Covers, but also not in submodules or node_modules, and not through a symbolic link. Only such files are edited.

const (
	// maxEntries bounds the files and directories that are listed.
	maxEntries = 1_000_000
	// maxFileBytes is the size of the largest file that is read. The schemas of CRDs, which make files that large, are then cut out, and
	// the rest must fit into textfile.MaxBytes.
	maxFileBytes = 128 << 20
)

// Repository is a Git repository, and the part of it that may be written to. All paths in this package have slashes, and begin at its top.
type Repository struct {
	// ReleaseNames has the names of the Helm releases that run in the cluster, by the name of their chart. Render uses it to name the
	// releases of charts that nothing in the repository installs.
	ReleaseNames map[string][]string
	// Roots are the paths from which the cluster is deployed, if the user has named them with --root.
	Roots []string

	*workTree          // gives access to the files that Git tracks, and to no others
	writable  string   // a directory or a file
	files     []string // the YAML and JSON files and the kustomizations, sorted
	programs  []string // the files of Helmfile, Jsonnet and CUE that are not YAML
	scripts   []string // the files of shells, make and Terraform

	charts     map[string]*chart // by their directory
	scripted   *scriptFacts      // what the scripts install and write; nil until that is needed
	helm       helmchart.Renderer
	heapAtOpen uint64 // the baseline for the limit on the memory that rendering may take
}

// Open lists the repository around a directory or a file, which is the part that may be written to.
//
// Outside of Git, the working directory stands in for the repository if it is above that part.
func Open(writable string) (*Repository, error) {
	resolved, err := realPath(writable)
	if err != nil {
		return nil, err
	}
	info, err := os.Stat(resolved)
	if err != nil {
		return nil, err
	}
	if err := checkLinks(writable, resolved); err != nil {
		return nil, err
	}
	top, listed := findTop(resolved), "."
	// Outside of Git, a single file may be all that there is. Open its directory, but list only the file.
	if top == resolved && !info.IsDir() {
		top, listed = filepath.Dir(resolved), filepath.Base(resolved)
	}
	tree, err := openWorkTree(top)
	if err != nil {
		return nil, err
	}
	r := &Repository{workTree: tree, charts: map[string]*chart{}, heapAtOpen: liveHeap()}
	r.writable, _ = r.relative(resolved)
	if _, _, err := r.resolve(r.writable); err != nil {
		return nil, errors.Join(fmt.Errorf("%s: %w, so the export does not read it: add it with git add", writable, err), r.Close())
	}
	if err := r.findFiles(listed); err != nil {
		return nil, errors.Join(err, r.Close())
	}
	return r, nil
}

// Close releases the repository's directory, and ends the process that renders charts.
func (r *Repository) Close() error {
	r.helm.Close()
	return r.root.Close()
}

// checkLinks returns an error if a path passes through a symbolic link that Git tracks, and ends at something that Git does not track.
// Suppose that a CI job runs with --write deploy. A hostile commit could replace the directory deploy by a link. The export would then read
// another repository, or files outside of any.
func checkLinks(name, resolved string) error {
	for link := filepath.Clean(name); link != filepath.Dir(link); link = filepath.Dir(link) {
		if _, err := os.Readlink(link); err != nil {
			continue
		}
		directory, err := realPath(filepath.Dir(link))
		if err != nil {
			return err
		}
		top := gitTop(directory)
		if top == "" {
			continue
		}
		tree, err := openWorkTree(top)
		if err != nil {
			return err
		}
		from, _ := tree.relative(filepath.Join(directory, filepath.Base(link)))
		to, _ := tree.relative(resolved)
		_, _, targetErr := tree.resolve(to)
		leavesTrackedFiles := tree.entry(from) != nil && targetErr != nil
		if err := tree.root.Close(); err != nil {
			return err
		}
		if leavesTrackedFiles {
			return fmt.Errorf("%s is a link in Git that leads out of the tracked files: name its target if you trust it", link)
		}
	}
	return nil
}

// findTop returns the top of the repository around a path. Outside of Git, that is the working directory if it is above the path and is not
// the home directory, and otherwise the path itself.
func findTop(writable string) string {
	if top := gitTop(writable); top != "" {
		return top
	}
	working, err := os.Getwd()
	if err == nil {
		working, err = filepath.EvalSymlinks(working)
	}
	if home, _ := os.UserHomeDir(); err != nil || working == home {
		return writable
	}
	if strings.HasPrefix(writable, working+string(filepath.Separator)) {
		return working
	}
	return writable
}

// findFiles finds the files that may have objects.
func (r *Repository) findFiles(listed string) error {
	entries := 0
	err := fs.WalkDir(r.workTree, listed, func(name string, entry fs.DirEntry, err error) error {
		entries++
		switch {
		case err != nil:
			return err
		case entries > maxEntries:
			return fmt.Errorf("%s has more than a million files, which is too many to tell what it deploys", r.top)
		case entry.IsDir() && r.isForeign(name):
			return fs.SkipDir
		case entry.IsDir():
		case IsKustomization(name), name == r.writable, isManifest(name):
			r.files = append(r.files, name)
		case isHelmfile(name), languages[path.Ext(name)] != "":
			r.programs = append(r.programs, name)
		case scriptName.MatchString(path.Base(name)):
			r.scripts = append(r.scripts, name)
		}
		return nil
	})
	slices.Sort(r.files)
	return err
}

// UntrackedFiles returns the YAML files that the export would have read if Git tracked them. It looks only at names, and opens no file. The
// list only helps to explain a result, so the search ends after 10,000 entries.
func (r *Repository) UntrackedFiles() (names []string) {
	const mostEntries = 10_000
	entries := 0
	var add func(directory string, untracked []fs.DirEntry)
	add = func(directory string, untracked []fs.DirEntry) {
		for _, entry := range untracked {
			entries++
			switch name := path.Join(directory, entry.Name()); {
			case entries > mostEntries:
				return
			case strings.HasPrefix(entry.Name(), "."), entry.IsDir() && r.isForeign(name):
			case entry.IsDir():
				below, _ := fs.ReadDir(r.root.FS(), name) // What cannot be listed explains nothing.
				add(name, below)
			case isManifest(name) && path.Ext(name) != ".json": // Builds leave much JSON behind.
				names = append(names, name)
			}
		}
	}
	for _, directory := range slices.Sorted(maps.Keys(r.listings)) {
		add(directory, r.listings[directory].untracked)
	}
	return names
}

// isForeign reports whether a directory has the files of something else, such as a submodule or another work tree.
func (r *Repository) isForeign(directory string) bool {
	if isWithin(r.writable, directory) {
		return false
	}
	return path.Base(directory) == "node_modules" || r.isRepository(directory)
}

// isHidden reports whether a file is in a hidden directory, other than those that the user has named.
func (r *Repository) isHidden(name string) bool {
	for directory := path.Dir(name); !isWithin(r.writable, directory); directory = path.Dir(directory) {
		if strings.HasPrefix(path.Base(directory), ".") {
			return true
		}
	}
	return false
}

// sampleDirectories have files that nobody deploys. The name test is not among them, as it is often an environment.
var sampleDirectories = []string{"tests", "testdata", "test-data", "fixtures", "example", "examples", "samples", "docs"}

// IsSample reports whether a file is in a directory of examples or test data, other than those that the user has named.
func (r *Repository) IsSample(name string) bool {
	for directory := path.Dir(name); !isWithin(r.writable, directory); directory = path.Dir(directory) {
		if slices.Contains(sampleDirectories, path.Base(directory)) {
			return true
		}
	}
	return false
}

func isManifest(name string) bool {
	return slices.Contains([]string{".yaml", ".yml", ".json"}, strings.ToLower(path.Ext(name)))
}

// IsKustomization reports whether a file has one of the names that Kustomize looks for.
func IsKustomization(name string) bool {
	return slices.Contains(konfig.RecognizedKustomizationFileNames(), path.Base(name))
}

// isWithin reports whether a path is a directory, or is below it.
func isWithin(name, directory string) bool {
	return directory == "." || name == directory || strings.HasPrefix(name, directory+"/")
}

// MayWrite reports whether a file is in the part that may be written to. Hidden directories, submodules and links are not.
func (r *Repository) MayWrite(name string) bool {
	if !isWithin(name, r.writable) || r.isHidden(name) {
		return false
	}
	for directory := path.Dir(name); directory != "."; directory = path.Dir(directory) {
		if r.isForeign(directory) {
			return false
		}
	}
	resolved, _, err := r.resolve(name)
	return err == nil && resolved == name
}

// Contains reports whether a path is within the directory or file that was passed to Open, even if it is hidden.
func (r *Repository) Contains(name string) bool { return isWithin(name, r.writable) }

// Covers is like Contains, but is false for hidden directories. Unlike MayWrite, it does not check for submodules and links.
func (r *Repository) Covers(name string) bool { return isWithin(name, r.writable) && !r.isHidden(name) }

// IsNamed reports whether a path is exactly the one that was passed to Open, unless that is the whole repository.
func (r *Repository) IsNamed(name string) bool { return name == r.writable && name != "." }

// WritableFiles returns the files with YAML or JSON that may be written to.
func (r *Repository) WritableFiles() []string {
	return slices.DeleteFunc(slices.Clone(r.files), func(name string) bool { return !r.MayWrite(name) })
}

// filesIn returns the listed files below a directory.
func (r *Repository) filesIn(directory string) []string {
	if directory == "." {
		return r.files
	}
	begin, _ := slices.BinarySearch(r.files, directory+"/")
	end, _ := slices.BinarySearch(r.files, directory+"0") // the character after the slash
	return r.files[begin:end]
}

var (
	errMissing = errors.New("it is not in the repository")
	errOutside = errors.New("it is outside the repository")
)

// directory returns a path without links, and whether it is a directory of the repository.
func (r *Repository) directory(name string) (resolved string, ok bool) {
	resolved, isDirectory, _ := r.resolve(path.Clean(strings.TrimLeft(name, "/")))
	return resolved, isDirectory
}

// kustomizationIn returns the kustomization file of a directory, or "".
func (r *Repository) kustomizationIn(directory string) string {
	for _, base := range konfig.RecognizedKustomizationFileNames() {
		if name := path.Join(directory, base); r.has(name) {
			return name
		}
	}
	return ""
}

// has reports whether a path exists. It may be a link that leads nowhere.
func (r *Repository) has(name string) bool {
	directory, isDirectory, _ := r.resolve(path.Dir(name))
	return name == "." || (isDirectory && r.entry(path.Join(directory, path.Base(name))) != nil)
}

// tooLargeError says that a file is past a limit.
type tooLargeError struct{ limit int }

func (e tooLargeError) Error() string {
	return fmt.Sprintf("it is larger than the limit of %d MiB", e.limit>>20)
}

// read returns a file without the schemas of its CRDs.
func (r *Repository) read(resolved string) ([]byte, error) {
	content, err := r.readAll(resolved)
	if err != nil {
		return nil, err
	}
	content, _ = cutSchemas(content)
	if len(content) > textfile.MaxBytes {
		return nil, tooLargeError{textfile.MaxBytes}
	}
	return content, nil
}
