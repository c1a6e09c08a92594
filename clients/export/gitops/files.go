package gitops

import (
	"errors"
	"fmt"
	"path"

	"go.yaml.in/yaml/v4"

	"github.com/tidemark-project/tidemark/clients/export/yamledit"
)

// This file reads files for a Rendering, which is the result of rendering the repository with perhaps some files replaced. It records which
// files each root (one deployment of a directory or a file) has read. After an edit, only the roots that have read the edited file are
// rendered again.

// Read returns the content of a file in this rendering. The schemas of CRDs are replaced by empty lines, as they are slow to parse.
func (r *Rendering) Read(name string) ([]byte, error) {
	if content, ok := r.replaced[name]; ok {
		return content, nil
	}
	return r.repository.read(name)
}

// IsTooLarge reports whether an error says that a file is past a limit.
func IsTooLarge(err error) bool {
	_, hasTooManyBytes := errors.AsType[tooLargeError](err)
	return hasTooManyBytes || errors.Is(err, yamledit.ErrTooLarge)
}

// reading reads the files of one root, and records them.
type reading struct {
	*Rendering
	// files has an entry for each file that was read. The value is true if the file may have objects or Helm values, and so may be worth
	// editing. It is false for the configuration of Kustomize, and for a symbolic link by which a file was reached.
	files map[string]bool
	// visible has the further files that the templates of a chart could read through .Files.
	visible map[string]bool
}

func (r *Rendering) newReading() *reading {
	return &reading{r, map[string]bool{}, map[string]bool{}}
}

// read returns the content of a file, and records it. If the name is a symbolic link, it records both the link and its target.
func (r *reading) read(name string) ([]byte, error) {
	resolved, _, err := r.repository.resolve(name)
	if err != nil {
		return nil, fmt.Errorf("%s: %w", name, err)
	}
	if directory, _ := r.repository.directory(path.Dir(name)); path.Join(directory, path.Base(name)) != resolved {
		r.files[path.Join(directory, path.Base(name))] = false
	}
	r.files[resolved] = true
	content, err := r.Read(resolved)
	if err != nil {
		return nil, fmt.Errorf("%s: %w", name, err)
	}
	return content, nil
}

func (r *reading) parse(name string) (*yamledit.File, error) {
	content, err := r.read(name)
	if err != nil {
		return nil, err
	}
	file, err := yamledit.Parse(content)
	if err != nil {
		return nil, fmt.Errorf("%s: %w", name, err)
	}
	return file, nil
}

// objects returns the objects in a file.
func (r *reading) objects(name string) ([]Object, error) {
	file, err := r.parse(name)
	if err != nil {
		return nil, err
	}
	return objectsOf(file), nil
}

func objectsOf(file *yamledit.File) (objects []Object) {
	for _, document := range file.Documents {
		if yamledit.Get(document, "kind") != nil && !IsCRD(document) {
			objects = append(objects, objectsIn(TreeOf(document))...)
		}
	}
	return objects
}

// IsCRD reports whether a document is a CustomResourceDefinition. Those are large, and have no workload.
func IsCRD(document *yaml.Node) bool {
	return yamledit.Text(document, "kind") == "CustomResourceDefinition"
}

// firstMap returns the first document of a file, or nil if that is no map.
func firstMap(file *yamledit.File) map[string]any {
	if len(file.Documents) == 0 {
		return nil
	}
	return Map(TreeOf(file.Documents[0]))
}
