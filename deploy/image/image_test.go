package main

import (
	"archive/tar"
	"errors"
	"io"
	"log"
	"net/http/httptest"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/google/go-containerregistry/pkg/name"
	"github.com/google/go-containerregistry/pkg/registry"
	v1 "github.com/google/go-containerregistry/pkg/v1"
	"github.com/google/go-containerregistry/pkg/v1/mutate"
	"github.com/google/go-containerregistry/pkg/v1/remote"
	"github.com/google/go-containerregistry/pkg/v1/tarball"
	"github.com/google/go-containerregistry/pkg/v1/validate"
	"github.com/stretchr/testify/require"
)

func newBuild(t *testing.T, arch, version string) *buildCmd {
	dir := t.TempDir()
	write := func(name, content string) string {
		path := filepath.Join(dir, name)
		require.NoError(t, os.WriteFile(path, []byte(content), 0o600))
		return path
	}
	var rootfs strings.Builder
	w := tar.NewWriter(&rootfs)
	require.NoError(t, errors.Join(addFile(w, "libc", 0o644, write("libc", arch)), w.Close()))
	return &buildCmd{
		Image: "tidemark", Arch: arch, Version: version, Created: time.Unix(1e9, 0), Output: filepath.Join(dir, "image.tar"),
		Rootfs: write("rootfs.tar", rootfs.String()), Program: write("program", version), Engine: write("engine", "engine"),
		Licenses: []string{write("LICENSE", "license")},
	}
}

func build(t *testing.T, c *buildCmd) v1.Image {
	require.NoError(t, c.Run())
	image, err := readArchive(c.Output, t.TempDir())
	require.NoError(t, err)
	require.NoError(t, validate.Image(image))
	return image
}

func must[T any](value T, err error) T {
	if err != nil {
		panic(err)
	}
	return value
}

// files returns the content of each regular file of an image.
func files(t *testing.T, image v1.Image) map[string]string {
	flat := mutate.Extract(image)
	defer flat.Close()
	content := map[string]string{}
	for r := tar.NewReader(flat); ; {
		header, err := r.Next()
		if errors.Is(err, io.EOF) {
			return content
		}
		require.NoError(t, err)
		if header.Typeflag == tar.TypeReg {
			content[header.Name] = string(must(io.ReadAll(r)))
		}
	}
}

// startRegistry returns the name of a repository on loopback.
func startRegistry(t *testing.T) string {
	t.Setenv("HOME", t.TempDir()) // away from the developer's credentials
	t.Setenv("DOCKER_CONFIG", t.TempDir())
	server := httptest.NewServer(registry.New(registry.Logger(log.New(io.Discard, "", 0))))
	t.Cleanup(server.Close)
	return server.Listener.Addr().String() + "/tidemark"
}

func TestArchiveIsReadableAsOCIAndAsDocker(t *testing.T) {
	c := newBuild(t, "amd64", "1.0")
	oci := build(t, c)
	docker := must(tarball.ImageFromPath(c.Output, new(must(name.NewTag("tidemark:1.0")))))
	for _, image := range []v1.Image{oci, docker} {
		require.Equal(t, "65532:65532", must(image.ConfigFile()).Config.User)
		require.Equal(t, map[string]string{
			"libc": "amd64", "usr/local/bin/tidemark": "1.0", "usr/local/bin/libchdb.so": "engine", "usr/share/doc/tidemark/LICENSE": "license",
		}, files(t, image))
	}
}

func TestBuildIsReproducible(t *testing.T) {
	first, second := newBuild(t, "amd64", "1.0"), newBuild(t, "amd64", "1.0")
	require.NoError(t, os.Chtimes(second.Engine, time.Unix(1, 0), time.Unix(1, 0)))
	require.NoError(t, os.Chmod(second.Program, 0o400))
	second.Created = second.Created.In(time.FixedZone("", 3600))
	build(t, first)
	build(t, second)
	require.Equal(t, must(os.ReadFile(first.Output)), must(os.ReadFile(second.Output)))
}

func TestNewVersionChangesOnlyTheLastLayer(t *testing.T) {
	next := newBuild(t, "amd64", "1.1")
	next.Created = next.Created.Add(time.Hour)
	before, after := must(build(t, newBuild(t, "amd64", "1.0")).Manifest()).Layers, must(build(t, next).Manifest()).Layers
	require.Equal(t, before[:2], after[:2])
	require.NotEqual(t, before[2], after[2])
}

func TestPushServesEachArchitectureItsImage(t *testing.T) {
	push := pushCmd{Image: startRegistry(t), Version: "1.0"}
	digests := map[string]v1.Hash{}
	for _, arch := range []string{"amd64", "arm64"} {
		c := newBuild(t, arch, "1.0")
		digests[arch] = must(build(t, c).Digest())
		push.Archives = append(push.Archives, c.Output)
	}
	var printed strings.Builder
	require.NoError(t, push.Run(&printed))

	for _, ref := range []string{push.Image + ":1.0", strings.TrimSpace(printed.String())} {
		for arch, digest := range digests {
			image := must(remote.Image(must(name.ParseReference(ref)), remote.WithPlatform(v1.Platform{OS: "linux", Architecture: arch})))
			require.Equal(t, digest, must(image.Digest()))
			require.Equal(t, arch, files(t, image)["libc"])
		}
	}
}

func TestPushNeedsARegistryInTheName(t *testing.T) {
	for _, image := range []string{"tidemark", "tidemark:1.0", "me/tidemark", "localhost:1/UPPER"} {
		push := pushCmd{Image: image, Version: "1.0", Archives: []string{"missing.tar"}}
		require.ErrorContains(t, push.Run(io.Discard), "give a name such as", image)
	}
}

func TestBaseImageReplacesTheRootFileSystem(t *testing.T) {
	base := startRegistry(t)
	require.NoError(t, remote.Write(must(name.NewTag(base)), build(t, newBuild(t, "arm64", "old"))))
	c := newBuild(t, "arm64", "new")
	c.Base, c.Rootfs = base, ""
	require.Subset(t, files(t, build(t, c)), map[string]string{"libc": "arm64", "usr/local/bin/tidemark": "new"})

	c.Arch = "amd64"
	require.ErrorContains(t, c.Run(), "it is for arm64, not amd64")
}
