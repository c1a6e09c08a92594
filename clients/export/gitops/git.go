package gitops

import (
	"crypto"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
)

// This file reads a repository's .git directory, without running git. The export needs to know which files are tracked, because it reads no
// others. It also compares the branch and the remotes with those that Flux or Argo CD deploy from.

// gitDirectory is what Git keeps about one repository or submodule. Nothing of it is ever printed, because its config may have the token of
// a CI job, and the export's output goes into a pull request.
type gitDirectory struct {
	path    string   // absolute, and without links
	config  string   // the content of the file config
	branch  string   // the branch that is checked out
	tracked []string // sorted; the paths that Git checks out, with those of the submodules
}

var usesSHA256 = regexp.MustCompile(`(?im)^\s*objectformat\s*=\s*"?sha256`)

// gitTop returns the nearest directory from a path upwards that has a .git, or "".
func gitTop(name string) string {
	for {
		if _, err := os.Lstat(filepath.Join(name, ".git")); err == nil {
			return name
		}
		if name == filepath.Dir(name) {
			return ""
		}
		name = filepath.Dir(name)
	}
}

// findGitDirectory returns the Git directory of the work tree at top. Usually that is top/.git. In a submodule or a linked work tree, .git
// is a file with the line "gitdir: PATH" instead.
func findGitDirectory(top string) (string, error) {
	name := filepath.Join(top, ".git")
	if target, ok := strings.CutPrefix(readOptional(name), "gitdir:"); ok {
		name = pathFrom(top, target)
	}
	if info, err := os.Stat(name); err != nil || !info.IsDir() {
		return "", fmt.Errorf("%s leads to no directory of Git, so the export cannot tell which files are tracked", filepath.Join(top, ".git"))
	}
	return realPath(name)
}

// readGitDirectory reads the Git directory of a work tree.
func readGitDirectory(top, directory string) (*gitDirectory, error) {
	// A linked work tree shares the config of the main one, which the file commondir names. Without that file, common is the directory
	// itself.
	common := pathFrom(directory, readOptional(filepath.Join(directory, "commondir")))
	g := &gitDirectory{path: directory, config: readOptional(filepath.Join(common, "config"))}
	g.branch = strings.TrimPrefix(strings.TrimSpace(readOptional(filepath.Join(directory, "HEAD"))), "ref: refs/heads/")
	hash := crypto.SHA1
	if usesSHA256.MatchString(g.config) {
		hash = crypto.SHA256
	}
	entries, err := readIndex(directory, hash)
	if err != nil {
		return nil, err
	}
	pathBytes := 0
	for _, entry := range entries {
		// In a sparse checkout, Git does not check this path out. A file that is there has come from elsewhere.
		if entry.skipsWorkTree {
			continue
		}
		g.tracked, pathBytes = append(g.tracked, entry.path), pathBytes+len(entry.path)
		if !entry.isSubmodule {
			continue
		}
		inner, err := g.trackedInSubmodule(filepath.Join(top, entry.path))
		if err != nil {
			return nil, err
		}
		for _, name := range inner {
			name = entry.path + "/" + name
			g.tracked, pathBytes = append(g.tracked, name), pathBytes+len(name)
			if pathBytes > maxAllPathsBytes {
				return nil, fmt.Errorf("%s with its submodules: %w", top, errTooManyPaths)
			}
		}
	}
	slices.Sort(g.tracked)
	return g, nil
}

// trackedInSubmodule returns the paths of a submodule, or none if git submodule has not checked it out.
//
// Suppose that a CI job clones a private repository into the work tree. A hostile commit could declare that path a submodule, so that the
// export reads the private files and quotes them in a pull request. The two cases differ in their Git directory: a clone has it inside
// itself, whereas a real submodule has it below .git/modules of the parent. Only the latter is read.
func (g *gitDirectory) trackedInSubmodule(top string) ([]string, error) {
	directory, _ := findGitDirectory(top) // A submodule that is not checked out has none.
	if !strings.HasPrefix(directory, filepath.Join(g.path, "modules")+string(filepath.Separator)) {
		return nil, nil
	}
	submodule, err := readGitDirectory(top, directory)
	if err != nil {
		return nil, err
	}
	return submodule.tracked, nil
}

// tracks reports whether Git tracks an entry of a directory. It tracks a directory through the paths below that.
func (g *gitDirectory) tracks(name string, entry fs.DirEntry) bool {
	if _, ok := slices.BinarySearch(g.tracked, name); ok {
		return true
	}
	i, _ := slices.BinarySearch(g.tracked, name+"/")
	return entry.IsDir() && i < len(g.tracked) && strings.HasPrefix(g.tracked[i], name+"/")
}

// pathFrom resolves a path from one of Git's files, which may be relative to a directory.
func pathFrom(directory, name string) string {
	name = strings.TrimSpace(name)
	if filepath.IsAbs(name) {
		return name
	}
	return filepath.Join(directory, name)
}

// readGitFile returns the content of one of Git's own files, or nil if that does not exist.
func readGitFile(name string) ([]byte, error) {
	info, err := os.Stat(name)
	switch {
	case errors.Is(err, fs.ErrNotExist):
		return nil, nil
	case err != nil:
		return nil, err
	case !info.Mode().IsRegular():
		return nil, fmt.Errorf("%s: %w", name, errNotAFile)
	case info.Size() > maxFileBytes:
		return nil, fmt.Errorf("%s: %w", name, tooLargeError{maxFileBytes})
	}
	return os.ReadFile(name)
}

// readOptional is readGitFile for a file without which the export can go on. It returns "" after an error.
func readOptional(name string) string {
	content, _ := readGitFile(name)
	return string(content)
}
