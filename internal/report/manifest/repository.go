package manifest

import (
	"bytes"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"

	"github.com/tidemark-project/tidemark/internal/input/textfile"
	"github.com/tidemark-project/tidemark/internal/input/yamledit"
)

// Repository is the YAML files below a directory.
type Repository struct {
	files      []*file
	unreadable []*file // most are templates
}

type file struct {
	*yamledit.File
	path    string // as the user would write it
	content []byte
	err     error
	edited  bool
}

// ReadRepository reads the files that end in .yaml or .yml. It leaves out hidden directories, and follows no symbolic link below
// the root, which may also be one file.
func ReadRepository(root string) (*Repository, error) {
	r := &Repository{}
	resolved, err := filepath.EvalSymlinks(root)
	if err != nil {
		return nil, err
	}
	return r, filepath.WalkDir(resolved, func(path string, entry fs.DirEntry, err error) error {
		isYAML := slices.Contains([]string{".yaml", ".yml"}, strings.ToLower(filepath.Ext(path)))
		switch {
		case err != nil:
			return err
		case entry.IsDir() && path != resolved && strings.HasPrefix(entry.Name(), "."):
			return fs.SkipDir
		case entry.Type().IsRegular() && (isYAML || path == resolved):
			return r.read(path)
		default:
			return nil
		}
	})
}

func (r *Repository) read(path string) error {
	info, err := os.Stat(path)
	if err != nil {
		return err
	}
	if info.Size() > textfile.MaxBytes {
		return fmt.Errorf("%s is larger than the limit of %d MiB: choose a directory without it", path, textfile.MaxBytes>>20)
	}
	f := &file{path: path}
	if f.content, err = os.ReadFile(path); err != nil {
		return err
	}
	if f.File, f.err = yamledit.Parse(f.content); f.err != nil {
		r.unreadable = append(r.unreadable, f)
	} else {
		r.files = append(r.files, f)
	}
	return nil
}

// unreadableWith returns a file that is not YAML and has an object of some name, or nil.
func (r *Repository) unreadableWith(name string) *file {
	pattern := regexp.MustCompile(`\bname:\s+["']?` + regexp.QuoteMeta(strings.ToValidUTF8(name, "")) + `["'\s]`)
	for _, f := range r.unreadable {
		if name != "" && pattern.Match(f.content) {
			return f
		}
	}
	return nil
}

// Save writes the files that Place has changed. It replaces none until all have been written beside the old ones.
func (r *Repository) Save() error {
	written := map[string]string{}
	defer func() {
		for _, temporary := range written {
			_ = os.Remove(temporary) // It is gone unless something has failed.
		}
	}()
	for _, f := range r.files {
		if !f.edited {
			continue
		}
		temporary, err := f.writeBeside()
		if err != nil {
			return fmt.Errorf("%s: %w; no file has been changed", f.path, err)
		}
		written[f.path] = temporary
	}
	for path, temporary := range written {
		if err := os.Rename(temporary, path); err != nil {
			return err
		}
	}
	return nil
}

func (f *file) writeBeside() (path string, err error) {
	content, err := f.Bytes()
	if err != nil {
		return "", err
	}
	info, err := os.Stat(f.path)
	if err != nil {
		return "", err
	}
	if now, err := os.ReadFile(f.path); err != nil || !bytes.Equal(now, f.content) {
		return "", errors.New("it has changed since it was read")
	}
	temporary, err := os.CreateTemp(filepath.Dir(f.path), ".tidemark-*")
	if err != nil {
		return "", err
	}
	_, err = temporary.Write(content)
	if err := errors.Join(err, temporary.Chmod(info.Mode().Perm()), temporary.Sync(), temporary.Close()); err != nil {
		return "", errors.Join(err, os.Remove(temporary.Name()))
	}
	return temporary.Name(), nil
}
