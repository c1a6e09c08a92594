package gitops

import (
	"bytes"
	"crypto/rand"
	"errors"
	"fmt"
	"os"
	"path"
)

// This file writes the edited files to the disk, either all or none. It first puts the old and the new content of each file into temporary
// files, and then renames the new ones into place. If a rename fails, it renames the old ones back.

// Change is the old and the new content of a file. As everywhere in this package, the schemas of CRDs are replaced by empty lines, because
// they are slow to parse. Save puts them back.
type Change struct {
	Path          string
	Before, After []byte
}

// replacement is a change that is ready to be made, and to be taken back.
type replacement struct {
	path          string
	before, after string // temporary files beside it
}

// Save makes all changes or none. It fails if a file has changed since it was read.
func (r *Repository) Save(changes []Change) error { return r.save(changes, r.root.Rename) }

// save is Save with the function that moves a file into place, so that a test can make it fail.
func (r *Repository) save(changes []Change, rename func(from, to string) error) error {
	var replacements []replacement
	defer func() {
		for _, done := range replacements { // Errors are ignored, as the files that were renamed are gone.
			_, _ = r.root.Remove(done.before), r.root.Remove(done.after)
		}
	}()
	for _, change := range changes {
		prefix := path.Join(path.Dir(change.Path), ".tidemark-"+rand.Text())
		next := replacement{change.Path, prefix + "-before", prefix + "-after"}
		replacements = append(replacements, next)
		if err := r.prepare(change, next); err != nil {
			return fmt.Errorf("%s: %w; no file has been changed", change.Path, err)
		}
	}
	for i, next := range replacements {
		err := rename(next.after, next.path)
		if err == nil {
			continue
		}
		for _, done := range replacements[:i] {
			if undoErr := r.root.Rename(done.before, done.path); undoErr != nil {
				return fmt.Errorf("%s: %w; some files have been changed, and restoring them has failed too: %w", next.path, err, undoErr)
			}
		}
		return fmt.Errorf("%s: %w; no file has been changed", next.path, err)
	}
	return nil
}

// prepare writes the old and the new content of a file into temporary files beside it. Undoing a change is then only a rename, which works
// even on a full disk.
func (r *Repository) prepare(change Change, to replacement) error {
	if !r.MayWrite(change.Path) {
		return errors.New("it is outside the directory that may be written to")
	}
	info, err := r.root.Stat(change.Path)
	if err != nil {
		return err
	}
	before, err := r.readAll(change.Path)
	if err != nil {
		return err
	}
	rest, schemas := cutSchemas(before)
	if !bytes.Equal(rest, change.Before) {
		return errors.New("it has changed since it was read")
	}
	after, err := restoreSchemas(change.After, schemas)
	if err != nil {
		return err
	}
	return errors.Join(r.create(to.before, before, info.Mode().Perm()), r.create(to.after, after, info.Mode().Perm()))
}

func (r *Repository) create(name string, content []byte, mode os.FileMode) error {
	file, err := r.root.OpenFile(name, os.O_WRONLY|os.O_CREATE|os.O_EXCL, 0o600)
	if err != nil {
		return err
	}
	_, err = file.Write(content)
	return errors.Join(err, file.Chmod(mode), file.Sync(), file.Close())
}
