package main

import (
	"bufio"
	"context"
	"errors"
	"io"
	"os"
	"strings"

	"github.com/tidemark-project/tidemark/clients/tidemark"
	"github.com/tidemark-project/tidemark/internal/text/phrase"
	tidemarkv1 "github.com/tidemark-project/tidemark/proto/tidemark/v1"
)

// undoCmd is `tidemark undo`. It gives services, each of which is one container of a workload, the size that they had before Tidemark's
// last change, or before all its changes since a time. It does so by creating a pin: an override on the server that keeps a service at one
// size, whatever is recommended, until the pin ends or a person releases it.
type undoCmd struct {
	Since moment `env:"-" config:"-" placeholder:"TIME" help:"Take back all changes since a time, or since a duration before now such as 1h, up to 8d."`
	Force bool   `env:"-" config:"-" help:"Also go back to less than a service is known to need."`
	Yes   bool   `short:"y" env:"-" config:"-" help:"With --since, do not ask on a terminal."`
	// termFlags say which services are meant and when the pin begins and ends. They also have --dry-run and --output.
	termFlags
}

// Help says which change is undone.
func (*undoCmd) Help() string {
	return `It pins the resources of Tidemark's last lasting change to their earlier requests and limits. Temporary CPU and changes for
a pin do not count, so a second undo gives the same size. What somebody else has changed since is left as it is, and so is a
resource that the service needs. A pattern includes sidecars. If the policy's min or max is wrong, correct that first. With --since,
it first says what it will do, and on a terminal it asks. The token needs the role operator.

Examples:

  tidemark undo shop/db
  tidemark undo 'shop/*' --since 1h --reason 'wrong policy'`
}

// Run asks the server for the undo, and prints the sizes that the services go back to. With --since it first makes a dry run, and shows
// that for confirmation.
func (c *undoCmd) Run(ctx context.Context, stdout io.Writer) error {
	request := &tidemarkv1.UndoRequest{Terms: c.terms(), Force: c.Force, SinceTime: c.Since.time}
	// decide connects to the server, calls this function, and prints the response that it returns.
	return c.decide(ctx, stdout, func(client *tidemark.Client) (resultCarrier, error) {
		if c.Since.time == nil {
			return client.Undo(ctx, request)
		}
		request.Terms.DryRun = true
		preview, err := client.Undo(ctx, request)
		if err != nil || c.DryRun {
			return preview, err
		}
		if err := c.confirm(ctx, stdout, preview.GetResult()); err != nil {
			return nil, err
		}
		request.Terms.DryRun = false
		done, err := client.Undo(ctx, request)
		// confirm has printed these parts of the preview, so they are removed to keep decide from printing them again.
		if err == nil && c.Output == "text" {
			done.Result.Effects, done.Result.Warnings, done.Result.NeedsForce = nil, nil, false
		}
		return done, err
	})
}

// confirm says what an undo will do. It fails if a person at a terminal does not agree.
func (c *undoCmd) confirm(ctx context.Context, stdout io.Writer, preview *tidemarkv1.OverrideResult) error {
	// Other formats are read by programs, and a preview or a question would corrupt them.
	if c.Output != "text" {
		return nil
	}
	printLine(stdout, "This will pin %s back:", phrase.Count(preview.GetTotalServices(), "service"))
	printEffects(stdout, preview)
	printOverrideWarnings(stdout, preview)
	isAttended := isTerminal(os.Stdin) && isTerminal(stdout)
	if c.Yes || !isAttended {
		return nil
	}
	_, _ = io.WriteString(stdout, "Go on? [y/N] ")
	answer, _ := bufio.NewReader(interruptible(ctx, os.Stdin)).ReadString('\n')
	switch strings.ToLower(strings.TrimSpace(answer)) {
	case "y", "yes":
		return nil
	default:
		return errors.New("nothing has changed")
	}
}
