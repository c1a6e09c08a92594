package export

import (
	"cmp"
	"context"
	"fmt"
	"io"
	"os"
	"runtime/debug"
	"time"

	"google.golang.org/protobuf/types/known/durationpb"

	"github.com/tidemark-project/tidemark/clients/export/gitops"
	"github.com/tidemark-project/tidemark/clients/export/manifest"
	"github.com/tidemark-project/tidemark/internal/kube"
	"github.com/tidemark-project/tidemark/internal/kube/engines"
	"github.com/tidemark-project/tidemark/internal/model"
	"github.com/tidemark-project/tidemark/internal/text/phrase"
	"github.com/tidemark-project/tidemark/internal/text/printable"
	tidemarkv1 "github.com/tidemark-project/tidemark/proto/tidemark/v1"
)

// This file has `tidemark export --write`, which edits the manifests of a repository in place. The package manifest finds the edits. This
// file gives it the recommendations, saves the files, and prints the text for a pull request.

// renderingHeap is the soft limit of the heap while a repository is rendered, which makes much garbage.
const renderingHeap = 700 << 20

// Target is the files that an export writes into.
type Target struct {
	Path        string   // a directory or a file in a repository
	Environment string   // what the repository calls the cluster, if it deploys to several
	Roots       []string // the files and directories from which the cluster is deployed, or none
	Engines     []string // files that describe further runtimes like the JVM, whose memory settings a size must respect
	DryRun      bool     // print the diff, and change no file
}

// Write edits the files of the services whose change is large enough to export, and prints the text for a pull request.
func (e *Export) Write(ctx context.Context, server Server, target Target) error {
	s, err := e.selectServices(ctx, server)
	if err != nil {
		return err
	}
	described, err := engines.Load(target.Engines)
	if err != nil {
		return fmt.Errorf("--engine: %w", err)
	}
	if s.Fleet, err = readFleet(ctx, server); err != nil {
		return err
	}
	repository, err := gitops.Open(target.Path)
	if err != nil {
		return fmt.Errorf("--write: %w", err)
	}
	defer repository.Close()
	if err := repository.NameRoots(target.Roots); err != nil {
		return fmt.Errorf("--root: %w", err)
	}
	restoreLimit := lowerHeapLimit(renderingHeap)
	defer restoreLimit()
	placer := manifest.Placer{
		Operators: e.Operators, Engines: described, AllAmounts: e.All, Environment: target.Environment,
		PastSizes: func(ctx context.Context, service string) []kube.Resources { return pastSizes(ctx, server, service) },
	}
	// The placement has the new content of each file, and says which services change and which are left out. Nothing is saved yet.
	placement, err := placer.Place(ctx, repository, s.Services)
	if err != nil {
		return fmt.Errorf("%w; no file has been changed", err)
	}
	placement.Withheld = s.withheld
	placement.Skip(manifest.NewEntries(s.colliding), "several workloads have its name", "see `tidemark explain SERVICE`")
	placement.Skip(manifest.NewEntries(s.unevaluated), "its evaluation is pending or has failed", "export again once `tidemark list` shows its size")
	for _, note := range placement.Notes {
		e.note("%s", note)
	}
	if len(placement.Untracked) > 0 {
		e.note("Not read, because Git does not track them: %s. Add those that are deployed with git add.", phrase.List(placement.Untracked, 3))
	}
	verb := "would change"
	if !e.Check && !target.DryRun {
		if err := repository.Save(placement.Files); err != nil {
			return err
		}
		verb = "changed"
	}
	if target.DryRun {
		if err := printDiffs(e.Stdout, placement.Files); err != nil {
			return err
		}
	}
	for _, line := range placement.Text(verb) {
		printable.Line(e.Stdout, "%s", line)
	}
	return cmp.Or(e.checkPlacement(placement, target), e.checkRequests(s.withoutRequests))
}

// checkPlacement returns the error with which the export ends, or nil. It fails if the repository shows no sign of any selected service
// (IsForeign), and under --check if anything should change.
func (e *Export) checkPlacement(placement *manifest.Placement, target Target) error {
	switch {
	case placement.IsForeign && len(placement.Untracked) > 0:
		return fmt.Errorf("no file that Git tracks in the repository of %s has any of the services: add their files with git add, or choose another directory", target.Path)
	case placement.IsForeign:
		return fmt.Errorf("no file in the repository of %s has any of the services: choose another directory, or mark their resources", target.Path)
	case e.Check && len(placement.Changed) > 0:
		return fmt.Errorf("the files of %s of the services would change", phrase.Number(len(placement.Changed)))
	case e.Check && len(placement.LeftOut) > 0:
		return fmt.Errorf("a change is due for %s of the services, which were left out", phrase.Number(len(placement.LeftOut)))
	case len(placement.Files) == 0:
		e.note("No file has been changed.")
	}
	return nil
}

// readFleet returns all services that the caller may see. A service that is not selected may take its requests from the same lines of YAML
// as a selected one, and an edit of those lines would then resize both.
func readFleet(ctx context.Context, server Server) ([]manifest.Entry, error) {
	var all []*tidemarkv1.Recommendation
	for r, err := range server.Recommendations(ctx, &tidemarkv1.Filter{}) {
		if err != nil {
			return nil, err
		}
		// These fields take most of a recommendation's memory, and are printed only for the selected services.
		r.Reasons, r.Causes, r.Summary, r.LastChange = nil, nil, nil, nil
		all = append(all, r)
	}
	return manifest.NewEntries(all), nil
}

// pastSizes returns the sizes that a service has had in the last 90 days. They help to recognize its manifest after an agent has resized
// the pods. An error is ignored: at worst the manifest is not recognized, and the service is left out.
func pastSizes(ctx context.Context, server Server, service string) (sizes []kube.Resources) {
	history, _ := server.GetHistory(ctx, &tidemarkv1.GetHistoryRequest{Service: service, Period: durationpb.New(90 * 24 * time.Hour), MaxPoints: 2000})
	for _, point := range history.GetSizes() {
		requests, limits := model.SizeFromAPI(point.GetSize()), model.LimitsFromAPI(point.GetLimits())
		if !limits.Known {
			limits.CPUMillis, limits.MemoryBytes = manifest.UnknownLimit, manifest.UnknownLimit
		}
		if requests.Replicas > 0 {
			sizes = append(sizes, kube.Resources{
				CPURequest: requests.CPUMillis, MemoryRequest: requests.MemoryBytes, CPULimit: limits.CPUMillis, MemoryLimit: limits.MemoryBytes,
			})
		}
	}
	return sizes
}

// printDiffs prints changes in the format of git apply. printable.Line escapes control characters for the terminal. YAML allows none, so
// only the names of the files need that.
func printDiffs(out io.Writer, changes []gitops.Change) error {
	for _, change := range changes {
		diff, err := manifest.Diff(change)
		if err != nil {
			return fmt.Errorf("%s: %w", change.Path, err)
		}
		printable.Line(out, "--- a/%s", change.Path)
		printable.Line(out, "+++ b/%s", change.Path)
		fmt.Fprint(out, diff)
	}
	if len(changes) > 0 {
		fmt.Fprintln(out)
	}
	return nil
}

// lowerHeapLimit sets Go's soft memory limit, unless a lower one is in force or GOMEMLIMIT sets one. It returns what restores the limit.
func lowerHeapLimit(bytes int64) (restore func()) {
	before := debug.SetMemoryLimit(-1)
	if bytes < before && os.Getenv("GOMEMLIMIT") == "" {
		debug.SetMemoryLimit(bytes)
	}
	return func() { debug.SetMemoryLimit(before) }
}
