package main

import (
	"archive/tar"
	"bytes"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"time"

	"github.com/google/go-containerregistry/pkg/authn"
	"github.com/google/go-containerregistry/pkg/name"
	v1 "github.com/google/go-containerregistry/pkg/v1"
	"github.com/google/go-containerregistry/pkg/v1/empty"
	"github.com/google/go-containerregistry/pkg/v1/mutate"
	"github.com/google/go-containerregistry/pkg/v1/remote"
	"github.com/google/go-containerregistry/pkg/v1/tarball"
	"github.com/google/go-containerregistry/pkg/v1/types"
	"github.com/klauspost/compress/gzip"
)

const (
	nonroot = 65532
	binDir  = "usr/local/bin/"
	docDir  = "usr/share/doc/tidemark/"
	dataDir = "var/lib/tidemark"
)

type buildCmd struct {
	Image    string    `required:"" help:"Name of the image. Its tag defaults to the version."`
	Arch     string    `required:"" enum:"amd64,arm64" help:"Architecture."`
	Version  string    `required:"" help:"Version of the program."`
	Revision string    `help:"Commit of the program."`
	Created  time.Time `help:"Time of that commit."`
	Rootfs   string    `required:"" xor:"base" help:"Tar archive with glibc and CA certificates."`
	Base     string    `required:"" xor:"base" help:"Image with glibc and CA certificates."`
	Program  string    `required:"" help:"The file tidemark."`
	Engine   string    `required:"" help:"The file libchdb.so."`
	Output   string    `required:"" help:"Archive to write."`
	Licenses []string  `arg:"" help:"Licenses of the program and the engine."`
}

// Run builds the image. Layers carry no times, so that a new version of the program shares the other layers with the old one.
func (c *buildCmd) Run() error {
	tag, err := name.NewTag(c.Image, name.WithDefaultTag(c.Version))
	if err != nil {
		return fmt.Errorf("the image's name must look like registry.example.com/tidemark:TAG: %w", err)
	}
	layers, err := c.baseLayers()
	if err != nil {
		return fmt.Errorf("reading the base %s%s: %w", c.Base, c.Rootfs, err)
	}
	engine, err := newLayer(c.writeEngine)
	if err != nil {
		return err
	}
	program, err := newLayer(c.writeProgram)
	if err != nil {
		return err
	}

	image, err := mutate.ConfigFile(empty.Image, c.config())
	if err != nil {
		return err
	}
	var additions []mutate.Addendum
	add := func(content string, layers ...v1.Layer) {
		for _, layer := range layers {
			history := v1.History{Created: v1.Time{Time: c.Created.UTC()}, CreatedBy: content}
			additions = append(additions, mutate.Addendum{Layer: layer, History: history})
		}
	}
	add("base", layers...)
	add("libchdb.so", engine)
	add("tidemark", program)
	for i, addition := range additions {
		if mediaType, _ := addition.Layer.MediaType(); mediaType == types.DockerLayer { // the same format under its older name
			additions[i].MediaType = types.OCILayer
		}
	}
	image, err = mutate.Append(mutate.ConfigMediaType(mutate.MediaType(image, types.OCIManifestSchema1), types.OCIConfigJSON), additions...)
	if err != nil {
		return err
	}
	return writeArchive(c.Output, tag, image)
}

func (c *buildCmd) config() *v1.ConfigFile {
	return &v1.ConfigFile{
		OS: "linux", Architecture: c.Arch, Created: v1.Time{Time: c.Created.UTC()}, RootFS: v1.RootFS{Type: "layers"},
		Config: v1.Config{
			Entrypoint:   []string{"tidemark"},
			User:         fmt.Sprintf("%d:%[1]d", nonroot), // by number, or the kubelet cannot verify runAsNonRoot
			WorkingDir:   "/" + dataDir,
			Env:          []string{"PATH=/usr/local/bin:/usr/bin:/bin"},
			ExposedPorts: map[string]struct{}{"8433/tcp": {}, "8434/tcp": {}},
			Labels: map[string]string{
				"org.opencontainers.image.title":       "Tidemark",
				"org.opencontainers.image.description": "Recommends and applies CPU, memory and replicas for services",
				"org.opencontainers.image.source":      "https://github.com/tidemark-project/tidemark",
				"org.opencontainers.image.licenses":    "Apache-2.0",
				"org.opencontainers.image.version":     c.Version,
				"org.opencontainers.image.revision":    c.Revision,
				"org.opencontainers.image.created":     c.Created.UTC().Format(time.RFC3339),
			},
		},
	}
}

// baseLayers returns the files that the program runs on. Only the layers of a base image are used, not its settings. It must have
// glibc, which rules out Alpine and static images, and CA certificates for TLS to public servers, which debian:13-slim lacks.
func (c *buildCmd) baseLayers() ([]v1.Layer, error) {
	if c.Base == "" {
		layer, err := tarball.LayerFromFile(c.Rootfs, tarball.WithCompressionLevel(gzip.DefaultCompression), tarball.WithCompressedCaching)
		return []v1.Layer{layer}, err
	}
	ref, err := name.ParseReference(c.Base)
	if err != nil {
		return nil, err
	}
	base, err := remote.Image(ref, remote.WithAuthFromKeychain(authn.DefaultKeychain), remote.WithPlatform(*c.config().Platform()))
	if err != nil {
		return nil, err
	}
	config, err := base.ConfigFile()
	if err != nil {
		return nil, err
	}
	if config.Architecture != c.Arch { // the platform only selects among the images of an index
		return nil, fmt.Errorf("it is for %s, not %s", config.Architecture, c.Arch)
	}
	return base.Layers()
}

func (c *buildCmd) writeEngine(w *tar.Writer) error {
	if err := addDirs(w, "usr/", "usr/local/", binDir); err != nil {
		return err
	}
	return addFile(w, binDir+"libchdb.so", 0o644, c.Engine)
}

func (c *buildCmd) writeProgram(w *tar.Writer) error {
	if err := addDirs(w, "usr/", "usr/local/", binDir, "usr/share/", "usr/share/doc/", docDir, "var/", "var/lib/"); err != nil {
		return err
	}
	// Docker gives a new volume the owner of this directory.
	if err := w.WriteHeader(&tar.Header{Name: dataDir + "/", Mode: 0o755, Uid: nonroot, Gid: nonroot}); err != nil {
		return err
	}
	for _, license := range c.Licenses {
		if err := addFile(w, docDir+filepath.Base(license), 0o644, license); err != nil {
			return err
		}
	}
	return addFile(w, binDir+"tidemark", 0o755, c.Program)
}

// newLayer compresses a layer once, into memory.
func newLayer(write func(*tar.Writer) error) (v1.Layer, error) {
	var blob bytes.Buffer
	compressor := gzip.NewWriter(&blob)
	w := tar.NewWriter(compressor)
	if err := errors.Join(write(w), w.Close(), compressor.Close()); err != nil {
		return nil, err
	}
	return tarball.LayerFromOpener(func() (io.ReadCloser, error) { return io.NopCloser(bytes.NewReader(blob.Bytes())), nil })
}

func addDirs(w *tar.Writer, paths ...string) error {
	for _, path := range paths {
		if err := w.WriteHeader(&tar.Header{Name: path, Mode: 0o755}); err != nil {
			return err
		}
	}
	return nil
}

func addFile(w *tar.Writer, path string, mode int64, source string) error {
	file, err := os.Open(source)
	if err != nil {
		return err
	}
	defer file.Close()
	info, err := file.Stat()
	if err != nil {
		return err
	}
	if err := w.WriteHeader(&tar.Header{Name: path, Mode: mode, Size: info.Size()}); err != nil {
		return err
	}
	_, err = io.Copy(w, file)
	return err
}
