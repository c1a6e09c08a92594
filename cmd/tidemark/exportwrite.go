package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"time"

	"github.com/alecthomas/kong"
	"google.golang.org/protobuf/types/known/durationpb"

	"github.com/tidemark-project/tidemark/clients/tidemark"
	"github.com/tidemark-project/tidemark/internal/export/gitops"
	"github.com/tidemark-project/tidemark/internal/export/manifest"
	"github.com/tidemark-project/tidemark/internal/kube"
	"github.com/tidemark-project/tidemark/internal/kube/engines"
	"github.com/tidemark-project/tidemark/internal/kube/operator"
	"github.com/tidemark-project/tidemark/internal/model"
	"github.com/tidemark-project/tidemark/internal/phrase"
	tidemarkv1 "github.com/tidemark-project/tidemark/proto/tidemark/v1"
)

// exportHeap is the soft limit of the heap while a repository is rendered, which makes much garbage.
const exportHeap = 700 << 20

// checkWriteFlags finds mistakes before a scan, which may take minutes.
func (c *exportCmd) checkWriteFlags(command *kong.Context) error {
	if !isTyped(command, "write") {
		if c.Environment != "" {
			return errors.New("--environment says which files --write may change: add --write DIR")
		}
		if c.DryRun {
			return errors.New("--dry-run shows what --write would change: add --write DIR")
		}
		return nil
	}
	for _, flag := range []string{"format", "no-namespace"} {
		if isTyped(command, flag) {
			return fmt.Errorf("--%s cannot be combined with --write, which prints no patches", flag)
		}
	}
	if _, err := os.Stat(c.Write); err != nil {
		return fmt.Errorf("--write: %w", err)
	}
	return nil
}

// write changes the files of the chosen services, and prints the text for a pull request.
func (c *exportCmd) write(ctx context.Context, client *tidemark.Client, services manifest.Services, operators []*operator.Kind, stdout io.Writer, notes notes) error {
	described, err := engines.Load(c.Engine)
	if err != nil {
		return fmt.Errorf("--engine: %w", err)
	}
	if services.Fleet, err = readFleet(ctx, client); err != nil {
		return err
	}
	repository, err := gitops.Open(c.Write)
	if err != nil {
		return fmt.Errorf("--write: %w", err)
	}
	defer repository.Close()
	restoreLimit := lowerHeapLimit(exportHeap)
	defer restoreLimit()
	placer := manifest.Placer{
		Operators: operators, Engines: described, AllAmounts: c.All, Environment: c.Environment,
		PastSizes: func(ctx context.Context, service string) []kube.Resources { return pastSizes(ctx, client, service) },
	}
	placement, err := placer.Place(ctx, repository, services)
	if err != nil {
		return fmt.Errorf("%w; no file has been changed", err)
	}
	for _, note := range placement.Notes {
		notes.printf("%s", note)
	}
	verb := "would change"
	if !c.Check && !c.DryRun {
		if err := repository.Save(placement.Files); err != nil {
			return err
		}
		verb = "changed"
	}
	if c.DryRun {
		if err := printDiffs(stdout, placement.Files); err != nil {
			return err
		}
	}
	for _, line := range placement.Text(verb) {
		printLine(stdout, "%s", line)
	}
	return c.checkPlacement(placement, notes)
}

// checkPlacement returns the error with which the export ends, or nil.
func (c *exportCmd) checkPlacement(placement *manifest.Placement, notes notes) error {
	switch {
	case placement.IsForeign:
		return fmt.Errorf("no file in the repository of %s has any of the services: choose another directory, or mark their resources", c.Write)
	case c.Check && len(placement.Changed) > 0:
		return fmt.Errorf("the files of %s of the services would change", phrase.Number(len(placement.Changed)))
	case c.Check && len(placement.LeftOut) > 0:
		return fmt.Errorf("a change is due for %s of the services, which were left out", phrase.Number(len(placement.LeftOut)))
	case len(placement.Files) == 0:
		notes.printf("No file has been changed.")
	}
	return nil
}

// readFleet returns all services that the caller may see. One that is not selected may be deployed from the same block as one that is.
func readFleet(ctx context.Context, client *tidemark.Client) ([]manifest.Entry, error) {
	var all []*tidemarkv1.Recommendation
	for r, err := range client.Recommendations(ctx, &tidemarkv1.Filter{}) {
		if err != nil {
			return nil, err
		}
		r.Reasons, r.Causes, r.Summary, r.LastChange = nil, nil, nil, nil // They are most of a recommendation, and only those of the selected services are printed.
		all = append(all, r)
	}
	return manifest.NewEntries(all), nil
}

// pastSizes returns the sizes of a service in the last 90 days. Without them a block stays in doubt, so an error only leaves it out.
func pastSizes(ctx context.Context, client *tidemark.Client, service string) (sizes []kube.Resources) {
	history, _ := client.GetHistory(ctx, &tidemarkv1.GetHistoryRequest{Service: service, Period: durationpb.New(90 * 24 * time.Hour)})
	for _, point := range history.GetSizes() {
		requests, limits := model.SizeFromAPI(point.GetSize()), model.LimitsFromAPI(point.GetLimits())
		if requests.Replicas > 0 {
			sizes = append(sizes, kube.Resources{
				CPURequest: requests.CPUMillis, MemoryRequest: requests.MemoryBytes, CPULimit: limits.CPUMillis, MemoryLimit: limits.MemoryBytes,
			})
		}
	}
	return sizes
}

// printDiffs prints changes so that git apply takes them. YAML allows no control characters, so only the names need escapes.
func printDiffs(out io.Writer, changes []gitops.Change) error {
	for _, change := range changes {
		diff, err := manifest.Diff(change)
		if err != nil {
			return fmt.Errorf("%s: %w", change.Path, err)
		}
		printLine(out, "--- a/%s", change.Path)
		printLine(out, "+++ b/%s", change.Path)
		fmt.Fprint(out, diff)
	}
	if len(changes) > 0 {
		fmt.Fprintln(out)
	}
	return nil
}
