package gitops

import (
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"runtime/metrics"
	"strings"
	"sync"
	"time"

	jsonpatch "gopkg.in/evanphx/json-patch.v4"
	"sigs.k8s.io/kustomize/api/krusty"
	"sigs.k8s.io/kustomize/api/types"
	"sigs.k8s.io/kustomize/kyaml/openapi"

	"github.com/tidemark-project/tidemark/clients/export/yamledit"
	"github.com/tidemark-project/tidemark/internal/text/phrase"
)

// This file runs Kustomize, as a library. The method kustomize takes these steps:
//
//  1. addRoot copies the kustomization to a "stage". That is a file system in memory, without anything that Kustomize would download or
//     run.
//  2. build runs Kustomize on the stage in a goroutine, and converts its output to Objects.
//  3. await waits for that goroutine, and watches its time and memory.
//
// A kustomization that cannot be copied or built is no error, so that the rest of the repository can still be rendered. It becomes a
// Problem. The Problem lists the files that the kustomization may use (withPaths), and the export does not edit those. Only a build that is
// cancelled or exceeds a limit is an error, which ends the export.

// settings are what Flux or Argo CD add to a kustomization that they deploy.
type settings struct {
	Namespace, NamePrefix, NameSuffix string
	Patches                           []types.Patch
	Components                        []string
	Replicas                          []types.Replica
	IgnoresMissingComponents          bool
}

// patchesOf converts a list of patches in an object of Flux or Argo CD.
func patchesOf(items []any) (patches []types.Patch) {
	for _, item := range items {
		patch := types.Patch{Patch: Text(item, "patch"), Path: Text(item, "path")}
		if target := Map(item, "target"); target != nil {
			_ = json.Unmarshal(asJSON(target), &patch.Target) // A field that is no text stays empty.
		}
		if options := Map(item, "options"); options != nil {
			patch.Options = &types.PatchArgs{
				AllowNameChange: Text(options, "allowNameChange") == "true", AllowKindChange: Text(options, "allowKindChange") == "true",
			}
		}
		patches = append(patches, patch)
	}
	return patches
}

// asJSON encodes trees and the types of Kustomize, for which that cannot fail.
func asJSON(value any) []byte {
	encoded, _ := json.Marshal(value)
	return encoded
}

// kustomize copies the kustomization of a directory to the stage, and builds it. The directory is "" if there are only patches: for another
// repository, or for the output of the Helm release s.installed. The error is for a build that is cancelled or exceeds a limit.
func (s *stage) kustomize(directory string, added settings) (*output, error) {
	out := &output{files: s.files, visible: s.visible}
	// name is how messages refer to what is built.
	name := "the patches for another repository"
	if s.installed != nil {
		name = "the patches for the Helm release " + s.installed.releases[0].Name
	}
	if directory != "" {
		name, out.kustomization = directory, s.repository.kustomizationIn(directory)
	}
	if out.kustomization != "" {
		name = out.kustomization
	}
	top, err := s.addRoot(directory, added)
	if err == nil {
		// top is the directory's kustomization with the added settings, so any further patches are its own.
		out.namePrefix, out.nameSuffix, out.hasPatches = top.NamePrefix, top.NameSuffix, len(top.Patches) > len(added.Patches)
		done := make(chan error, 1)
		go func() { done <- s.build(out) }()
		var limitErr error
		if err, limitErr = await(s.ctx, done); limitErr != nil {
			return nil, fmt.Errorf("render %s: %w", name, limitErr)
		}
	}
	out.problems, out.hasReplacements = s.problems, s.hasReplacements
	if err != nil {
		paths := []string{directory}
		for file := range s.files {
			paths = append(paths, file)
		}
		for _, component := range added.Components {
			paths = append(paths, directory+"/"+component)
		}
		out.isFailed = true
		out.problems = append(out.problems, s.withPaths(cannotRender(name, s.describe(err)), paths...))
	}
	return out, nil
}

// kustomizeMu is held during a build, as Kustomize keeps the schema of the current one in a global variable.
var kustomizeMu sync.Mutex

// build runs Kustomize on the stage, and sets the objects of an output.
func (s *stage) build(out *output) (err error) {
	kustomizeMu.Lock()
	defer kustomizeMu.Unlock()
	jsonpatch.AccumulatedCopySizeLimit = maxCopiedBytes
	// The kustomization has its own OpenAPI schema, which must not be mixed with that of an earlier or later build.
	if s.hasSchema {
		openapi.ResetOpenAPI()
		defer openapi.ResetOpenAPI()
	}
	defer func() {
		if cause := recover(); cause != nil { // Kustomize panics on some malformed objects.
			err = fmt.Errorf("Kustomize has crashed: %v", cause)
		}
	}()
	built, err := krusty.MakeKustomizer(krusty.MakeDefaultOptions()).Run(s.fs, stagedRoot)
	if err != nil {
		return err
	}
	var objects []Object
	for _, resource := range built.Resources() {
		text, err := resource.RNode.String()
		if err != nil {
			return err
		}
		file, err := yamledit.Parse([]byte(text))
		if err != nil {
			return err
		}
		o := newObject(firstMap(file))
		// The objects of a Helm chart were given two extra fields before the build, with their release and its namespace.
		o.installation = Text(o.Tree, installationKey)
		o.Namespace = cmp.Or(o.Namespace, Text(o.Tree, releaseNamespaceKey))
		// Helm releases, and patches for objects that cannot be rendered, are not given to Kustomize. A dummy object (a "stand-in") is
		// built in their place, to find out which namespace and name prefix they get. resolveStandIn puts them back, and keeps any other
		// object.
		objects = append(objects, s.resolveStandIn(o)...)
	}
	out.objects = objects
	return nil
}

// maxCopiedBytes bounds what one JSON patch may copy within an object. The API server takes no larger object.
const maxCopiedBytes = 3 << 20

// The stage limits the input of Kustomize, but patches and replacements can copy a part of an object into itself, and so double it each
// time. A running build cannot be stopped, so one that exceeds these limits makes the whole export fail.
const (
	maxBuildTime   = 5 * time.Minute
	maxBuildGrowth = 600 << 20
)

// await waits for a build, and returns the build's own error as result. limitErr is set instead if ctx ends or the build exceeds a limit.
func await(ctx context.Context, done <-chan error) (result, limitErr error) {
	began, heap := time.Now(), liveHeap()
	ticker := time.NewTicker(20 * time.Millisecond)
	defer ticker.Stop()
	for {
		select {
		case result := <-done:
			return result, nil
		case <-ctx.Done():
			return nil, ctx.Err()
		case <-ticker.C:
		}
		if time.Since(began) > maxBuildTime {
			return nil, fmt.Errorf("it takes more than %.0f minutes: split it, or look for a patch that copies much", maxBuildTime.Minutes())
		}
		if liveHeap() > heap+maxBuildGrowth {
			return nil, fmt.Errorf("it takes more than %d MiB of memory: split it, or look for a patch that copies much", maxBuildGrowth>>20)
		}
	}
}

func liveHeap() uint64 {
	sample := []metrics.Sample{{Name: "/gc/heap/live:bytes"}}
	metrics.Read(sample)
	return sample[0].Value.Uint64()
}

// describe returns the cause in an error of Kustomize, with the paths of the repository in place of those of the stage.
func (s *stage) describe(err error) string {
	const longest = 300
	text := err.Error()
	// Kustomize tries each directory as a file first, and repeats that failure for every level.
	if at := strings.LastIndex(text, "accumulation of path"); at >= 0 {
		text = "in" + text[at+len("accumulation of path"):]
	}
	text = stagedName.ReplaceAllStringFunc(text, func(name string) string { return s.originals[strings.TrimLeft(name, "./")] })
	return phrase.Shorten(strings.Join(strings.Fields(text), " "), longest)
}
