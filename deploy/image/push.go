package main

import (
	"fmt"
	"io"
	"os"

	"github.com/google/go-containerregistry/pkg/authn"
	"github.com/google/go-containerregistry/pkg/name"
	v1 "github.com/google/go-containerregistry/pkg/v1"
	"github.com/google/go-containerregistry/pkg/v1/empty"
	"github.com/google/go-containerregistry/pkg/v1/mutate"
	"github.com/google/go-containerregistry/pkg/v1/remote"
)

type pushCmd struct {
	Image    string   `required:"" help:"Where to push. The tag defaults to the version."`
	Version  string   `required:"" help:"Version of the program."`
	Archives []string `arg:"" help:"One archive for each architecture."`
}

// Run pushes the images and their index with the credentials of `docker login`, and prints the index's name by digest.
func (c *pushCmd) Run(stdout io.Writer) error {
	tag, err := name.NewTag(c.Image, name.WithDefaultTag(c.Version), name.WithDefaultRegistry(""))
	if err != nil || tag.RegistryStr() == "" {
		return fmt.Errorf("cannot push to %q: give a name such as registry.example.com/tidemark:TAG", c.Image)
	}
	dir, err := os.MkdirTemp("", "image-")
	if err != nil {
		return err
	}
	defer os.RemoveAll(dir)

	var index v1.ImageIndex = empty.Index
	for _, archive := range c.Archives {
		image, err := readArchive(archive, dir) // blobs are named by their content, so the images can share a directory
		if err != nil {
			return fmt.Errorf("reading %s: %w", archive, err)
		}
		config, err := image.ConfigFile()
		if err != nil {
			return fmt.Errorf("reading %s: %w", archive, err)
		}
		index = mutate.AppendManifests(index, mutate.IndexAddendum{Add: image, Descriptor: v1.Descriptor{Platform: config.Platform()}})
	}
	if err := remote.WriteIndex(tag, index, remote.WithAuthFromKeychain(authn.DefaultKeychain)); err != nil {
		return fmt.Errorf("pushing %s: %w", tag.Name(), err)
	}
	digest, err := index.Digest()
	if err != nil {
		return err
	}
	_, err = fmt.Fprintln(stdout, tag.Digest(digest.String()).Name())
	return err
}
