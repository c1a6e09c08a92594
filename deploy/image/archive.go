package main

import (
	"archive/tar"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"os/exec"
	"path"
	"path/filepath"
	"strings"

	"github.com/google/go-containerregistry/pkg/name"
	v1 "github.com/google/go-containerregistry/pkg/v1"
	"github.com/google/go-containerregistry/pkg/v1/empty"
	"github.com/google/go-containerregistry/pkg/v1/layout"
	"github.com/google/go-containerregistry/pkg/v1/tarball"
)

// writeArchive writes an OCI image layout that also has Docker's manifest.json, so that readers of either format accept it.
// Load it with `ctr -n k8s.io images import`, `kind load image-archive` or `docker load -i`, or copy it to a registry with
// `skopeo copy oci-archive:FILE docker://IMAGE`.
func writeArchive(output string, tag name.Tag, image v1.Image) error {
	dir, err := os.MkdirTemp("", "image-")
	if err != nil {
		return err
	}
	defer os.RemoveAll(dir)
	if err := writeLayout(dir, tag, image); err != nil {
		return err
	}

	file, err := os.Create(output)
	if err != nil {
		return err
	}
	w := tar.NewWriter(file)
	err = fs.WalkDir(os.DirFS(dir), ".", func(path string, entry fs.DirEntry, err error) error {
		if err != nil || path == "." {
			return err
		}
		if entry.IsDir() {
			return addDirs(w, path+"/")
		}
		return addFile(w, path, 0o644, filepath.Join(dir, path))
	})
	return errors.Join(err, w.Close(), file.Close())
}

func writeLayout(dir string, tag name.Tag, image v1.Image) error {
	config, err := image.ConfigFile()
	if err != nil {
		return err
	}
	manifest, err := image.Manifest()
	if err != nil {
		return err
	}
	// containerd stores the name as it is, but looks for tidemark:1 under docker.io/library/tidemark:1.
	fullName := tag.Name()
	if tag.RegistryStr() == name.DefaultRegistry {
		fullName = strings.TrimPrefix(fullName, "index.")
	}
	oci, err := layout.Write(dir, empty.Index)
	if err != nil {
		return err
	}
	names := map[string]string{"io.containerd.image.name": fullName, "org.opencontainers.image.ref.name": tag.TagStr()}
	if err := oci.AppendImage(image, layout.WithPlatform(*config.Platform()), layout.WithAnnotations(names)); err != nil {
		return err
	}

	docker := tarball.Descriptor{Config: blobPath(manifest.Config), RepoTags: []string{fullName}}
	for _, layer := range manifest.Layers {
		docker.Layers = append(docker.Layers, blobPath(layer))
	}
	encoded, err := json.Marshal(tarball.Manifest{docker})
	if err != nil {
		return err
	}
	return oci.WriteFile("manifest.json", encoded, 0o600)
}

func blobPath(blob v1.Descriptor) string {
	return path.Join("blobs", blob.Digest.Algorithm, blob.Digest.Hex)
}

// readArchive unpacks an archive into dir and returns its image. Unlike the package tarball, this keeps the image's digest.
func readArchive(archive, dir string) (v1.Image, error) {
	if output, err := exec.Command("tar", "-xf", archive, "-C", dir).CombinedOutput(); err != nil {
		return nil, fmt.Errorf("%w: %s", err, output)
	}
	index, err := layout.ImageIndexFromPath(dir)
	if err != nil {
		return nil, err
	}
	manifest, err := index.IndexManifest()
	if err != nil {
		return nil, err
	}
	if len(manifest.Manifests) != 1 {
		return nil, fmt.Errorf("it has %d images instead of one", len(manifest.Manifests))
	}
	return index.Image(manifest.Manifests[0].Digest)
}
