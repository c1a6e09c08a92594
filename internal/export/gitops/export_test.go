package gitops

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
