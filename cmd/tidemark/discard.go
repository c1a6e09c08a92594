package main

import (
	"context"
	"fmt"
	"io"
	"time"

	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/tidemark-project/tidemark/clients/tidemark"
	"github.com/tidemark-project/tidemark/internal/input/yamlfile"
	tidemarkv1 "github.com/tidemark-project/tidemark/proto/tidemark/v1"
)

// discardCmd has the signals of a faulty source ignored.
type discardCmd struct {
	Services []string `arg:"" name:"service" help:"Services or patterns such as 'prod/*', with their sidecars."`
	Since    moment   `required:"" placeholder:"TIME" help:"Start of the period: a time such as 2026-12-24T18:00:00Z, or a duration before now such as 2h."`
	Until    moment   `placeholder:"TIME" help:"End of the period. By default now."`
	DryRun   bool     `help:"Only count the signals."`
	clientFlags
}

// Help says what follows.
func (*discardCmd) Help() string {
	return `Targets that the signals have raised are withdrawn at once. Services that already got more memory are scaled down as their
policy and the brake allow. Stop the source first, as later signals count. The token needs the role operator.

Example:

  tidemark discard 'prod/*' --since 2h`
}

// Run prints how many signals were discarded.
func (c *discardCmd) Run(ctx context.Context, stdout io.Writer) error {
	return c.withClient(ctx, func(client *tidemark.Client) error {
		response, err := client.DiscardSignals(ctx, &tidemarkv1.DiscardSignalsRequest{
			Services: c.Services, StartTime: c.Since.time, EndTime: c.Until.time, DryRun: c.DryRun,
		})
		switch {
		case err != nil:
			return err
		case response.GetSignals() == 0:
			printLine(stdout, "These services have no signals in this period.")
		case c.DryRun:
			printLine(stdout, "Would discard %d signals of %d services.", response.GetSignals(), response.GetServices())
		default:
			printLine(stdout, "Discarded %d signals of %d services.", response.GetSignals(), response.GetServices())
		}
		return nil
	})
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
