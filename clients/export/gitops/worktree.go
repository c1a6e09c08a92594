package gitops

import (
	"errors"
	"io"
	"io/fs"
	"os"
	"path"
	"path/filepath"
	"slices"
	"strings"
)

// This file limits which files of the disk the export can read.
//
// The export's output becomes the text of a pull request, and a chart's template, a Kustomize generator or an error message can quote any
// file that it reads. A work tree also has files that readers of the pull request must not see, such as secrets, and the CI job's token in
// .git. So all reads go through workTree.Open, which opens only the paths in Git's index. .gitignore plays no part, because a hostile
// commit can change it. The one exception is readArchive, for the dependencies of a chart.

var (
	errUntracked = errors.New("Git does not track it")
	errNotAFile  = errors.New("it is not a file")
)

// workTree is the file system of a repository. It lists each directory once.
type workTree struct {
	top      string // absolute, and without links
	root     *os.Root
	git      *gitDirectory       // empty outside of Git
	listings map[string]*listing // by directory
}

// listing has the entries of one directory, sorted.
type listing struct {
	entries   []fs.DirEntry // those that may be read
	untracked []fs.DirEntry
	err       error
}

// openWorkTree opens a directory, which is the top of a Git repository or is in none.
func openWorkTree(top string) (t *workTree, err error) {
	t = &workTree{top: top, git: &gitDirectory{}, listings: map[string]*listing{}}
	if gitTop(top) != "" {
		directory, err := findGitDirectory(top)
		if err != nil {
			return nil, err
		}
		if t.git, err = readGitDirectory(top, directory); err != nil {
			return nil, err
		}
	}
	t.root, err = os.OpenRoot(top)
	return t, err
}

// Open implements fs.FS.
func (t *workTree) Open(name string) (fs.File, error) {
	resolved, isDirectory, err := t.resolve(name)
	if err != nil {
		return nil, err
	}
	if !isDirectory && !t.entry(resolved).Type().IsRegular() { // Opening a pipe would wait for ever.
		return nil, errNotAFile
	}
	return t.root.Open(resolved)
}

// ReadDir implements fs.ReadDirFS.
func (t *workTree) ReadDir(name string) ([]fs.DirEntry, error) {
	resolved, isDirectory, err := t.resolve(name)
	if !isDirectory {
		return nil, errors.Join(fs.ErrInvalid, err)
	}
	l := t.list(resolved)
	return slices.Clone(l.entries), l.err
}

// resolve follows the symbolic links in a path, and returns the result and whether it is a directory. It fails unless the result is inside
// the repository and may be read.
func (t *workTree) resolve(name string) (resolved string, isDirectory bool, err error) {
	if !filepath.IsLocal(name) {
		return "", false, errOutside
	}
	if len(name) > maxPathBytes {
		return "", false, errMissing
	}
	resolved = path.Clean(name)
	if entry := t.entry(resolved); entry != nil && entry.Type() != fs.ModeSymlink {
		return resolved, entry.IsDir(), nil
	}
	absolute, err := filepath.EvalSymlinks(filepath.Join(t.top, name))
	if err != nil {
		return "", false, errMissing
	}
	resolved, ok := t.relative(absolute)
	if !ok {
		return "", false, errOutside
	}
	if resolved == "." {
		return resolved, true, nil
	}
	entry := t.entry(resolved)
	if entry == nil {
		return "", false, errUntracked
	}
	return resolved, entry.IsDir(), nil
}

// relative converts an absolute path, and reports whether it is in the repository.
func (t *workTree) relative(absolute string) (name string, ok bool) {
	name, err := filepath.Rel(t.top, absolute)
	return filepath.ToSlash(name), err == nil && filepath.IsLocal(name)
}

// entry returns the entry of a clean path, or nil. It follows no link, and compares names exactly, also where the disk ignores their case.
func (t *workTree) entry(name string) fs.DirEntry {
	directory := path.Dir(name)
	if directory != "." {
		if above := t.entry(directory); above == nil || !above.IsDir() {
			return nil
		}
	}
	entries := t.list(directory).entries
	i, ok := slices.BinarySearchFunc(entries, path.Base(name), func(e fs.DirEntry, base string) int { return strings.Compare(e.Name(), base) })
	if !ok {
		return nil
	}
	return entries[i]
}

// list returns the listing of a directory. The caller must have checked that the directory itself may be read.
func (t *workTree) list(directory string) *listing {
	if l := t.listings[directory]; l != nil {
		return l
	}
	entries, err := fs.ReadDir(t.root.FS(), directory)
	l := &listing{err: err}
	for _, entry := range entries {
		switch name := path.Join(directory, entry.Name()); {
		case strings.EqualFold(entry.Name(), ".git"):
		case t.mayRead(name, entry):
			l.entries = append(l.entries, entry)
		default:
			l.untracked = append(l.untracked, entry)
		}
	}
	t.listings[directory] = l
	return l
}

// mayRead reports whether the export may read an entry. If the work tree is not in Git, it may read everything except the Git repositories
// inside it.
func (t *workTree) mayRead(name string, entry fs.DirEntry) bool {
	if t.git.path == "" {
		return !entry.IsDir() || !t.isRepository(name)
	}
	return t.git.tracks(name, entry)
}

func (t *workTree) isRepository(directory string) bool {
	_, err := t.root.Lstat(path.Join(directory, ".git"))
	return err == nil
}

// untrackedArchives returns the archives that helm dependency build has put into a chart, and that Git does not track. It follows no link.
func (t *workTree) untrackedArchives(chart string) (archives []fs.FileInfo) {
	directory := path.Join(chart, "charts")
	if info, err := t.root.Lstat(directory); err != nil || !info.IsDir() {
		return nil
	}
	entries, _ := fs.ReadDir(t.root.FS(), directory) // After an error, the dependencies are reported as missing.
	for _, entry := range entries {
		if !entry.Type().IsRegular() || path.Ext(entry.Name()) != ".tgz" || t.entry(path.Join(directory, entry.Name())) != nil {
			continue
		}
		if info, err := entry.Info(); err == nil {
			archives = append(archives, info)
		}
	}
	return archives
}

// readArchive returns one of the untrackedArchives. Git does not track the file, and it may be a secret that only has the name of an
// archive. So the content may only be passed to Helm as a subchart, and must never be visible to a template as a plain file.
func (t *workTree) readArchive(name string) ([]byte, error) { return readWhole(t.root.Open(name)) }

// readAll returns a file as it is.
func (t *workTree) readAll(name string) ([]byte, error) { return readWhole(t.Open(name)) }

// readWhole takes the results of opening a file, and returns its content.
func readWhole(file fs.File, err error) ([]byte, error) {
	if err != nil {
		return nil, err
	}
	defer file.Close()
	info, err := file.Stat()
	if err != nil {
		return nil, err
	}
	if info.IsDir() {
		return nil, errNotAFile
	}
	if info.Size() > maxFileBytes {
		return nil, tooLargeError{maxFileBytes}
	}
	content := make([]byte, info.Size())
	_, err = io.ReadFull(file, content)
	return content, err
}
