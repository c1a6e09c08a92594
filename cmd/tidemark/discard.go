package main

import (
	"context"
	"fmt"
	"io"
	"strings"
	"time"

	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/tidemark-project/tidemark/clients/tidemark"
	"github.com/tidemark-project/tidemark/internal/input/yamlfile"
	tidemarkv1 "github.com/tidemark-project/tidemark/proto/tidemark/v1"
)

// discardCmd is `tidemark discard`. It makes the server ignore wrong data from some period, such as OOM kills that never happened. The data
// comes from a source, which is a process that collects it, and is about services, each of which is one container of a workload.
type discardCmd struct {
	Services []string `arg:"" name:"service" help:"Services or patterns such as 'prod/*', with their sidecars."`
	Since    moment   `required:"" placeholder:"TIME" help:"Start of the period: a time such as 2026-12-24T18:00:00Z, or a duration before now such as 2h."`
	Until    moment   `placeholder:"TIME" help:"End of the period. By default now."`
	Usage    bool     `help:"Also discard CPU and memory usage, by whole slots of ten minutes. The gap can hold scale-downs, and may hide a true peak."`
	DryRun   bool     `help:"Only count the input."`
	namespaceFlag
	clientFlags
}

// Help is shown after the flags.
func (*discardCmd) Help() string {
	return `It takes back signals, settings of engines, outside advice, and the page cache of each hour that the period touches.
Targets that they have raised are withdrawn at once. Services that already got more memory are scaled down as their
policy and the brake allow. Stop the source first, as later input counts. The token needs the role operator.

Example:

  tidemark discard 'prod/*' --since 2h`
}

// Run prints how much input was discarded.
func (c *discardCmd) Run(ctx context.Context, stdout io.Writer) error {
	return c.withClient(ctx, func(client *tidemark.Client) error {
		response, err := client.DiscardSignals(ctx, &tidemarkv1.DiscardSignalsRequest{
			Services: c.Services, StartTime: c.Since.time, EndTime: c.Until.time, Usage: c.Usage, DryRun: c.DryRun,
		})
		if err != nil {
			return err
		}
		switch {
		case response.GetServices() == 0:
			printLine(stdout, "These services have nothing to discard in this period.")
		case c.DryRun:
			printLine(stdout, "Would discard %s of %d services.", describeDiscarded(response), response.GetServices())
		default:
			printLine(stdout, "Discarded %s of %d services.", describeDiscarded(response), response.GetServices())
		}
		switch {
		case response.GetWarning() != "":
			printLine(stdout, "Warning: %s", response.GetWarning())
		case !c.Usage:
			printLine(stdout, "CPU and memory usage still counts. If that was wrong too, add --usage.")
		}
		return nil
	})
}

// describeDiscarded lists the counts that are not 0. Signals are events such as OOM kills, settings are the configured sizes of caches or
// heaps, advice comes from an external recommender, and a slot is ten minutes of usage.
func describeDiscarded(r *tidemarkv1.DiscardSignalsResponse) string {
	var parts []string
	add := func(count int64, what string) {
		if count > 0 {
			parts = append(parts, fmt.Sprint(count, " ", what))
		}
	}
	add(r.GetSignals(), "signals")
	add(r.GetSettings(), "settings")
	add(r.GetAdvice(), "pieces of advice")
	add(r.GetPageCacheHours(), "hours of page cache")
	add(r.GetUsageSlots(), "slots of usage")
	return strings.Join(parts, ", ")
}

// moment is a flag with a time, or with how long ago that was.
type moment struct{ time *timestamppb.Timestamp }

// UnmarshalText implements encoding.TextUnmarshaler.
func (m *moment) UnmarshalText(text []byte) error {
	at, err := time.Parse(time.RFC3339, string(text))
	if err != nil {
		ago, err := yamlfile.ParseDuration(string(text))
		if err != nil {
			return fmt.Errorf("%.40q is not a time: write one such as 2026-12-24T18:00:00Z, or a duration before now such as 2h", text)
		}
		at = time.Now().Add(-ago)
	}
	m.time = timestamppb.New(at)
	return nil
}
