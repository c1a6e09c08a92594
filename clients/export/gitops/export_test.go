package gitops

import "crypto"

// SaveFailing is Save, except that the file at a path cannot be replaced.
func (r *Repository) SaveFailing(changes []Change, path string, err error) error {
	return r.save(changes, func(from, to string) error {
		if to == path {
			return err
		}
		return r.root.Rename(from, to)
	})
}

// CutAndRestoreSchemas does with a text what reading and saving it does.
func CutAndRestoreSchemas(text []byte) ([]byte, error) { return restoreSchemas(cutSchemas(text)) }

// PathsInIndex returns the paths in an index, or none if it is refused.
func PathsInIndex(index, shared []byte, usesSHA256 bool) (paths []string) {
	hash := crypto.SHA1
	if usesSHA256 {
		hash = crypto.SHA256
	}
	entries, _ := entriesOf(index, hash, func(string) ([]byte, error) { return shared, nil })
	for _, entry := range entries {
		paths = append(paths, entry.path)
	}
	return paths
}
