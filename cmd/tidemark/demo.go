package main

import (
	"context"
	"io"
	"log/slog"

	"github.com/tidemark-project/tidemark/internal/demo"
	"github.com/tidemark-project/tidemark/storage/engine"
)

// demoCmd runs the whole product on one machine for people to look at.
type demoCmd struct{ demo.Config }

// Help is shown after the flags.
func (*demoCmd) Help() string {
	return `The demo runs "tidemark up" and an agent, and prints the address of the console. It simulates the services' usage and the
platform that resizes them, and has a service OOM-killed every minute. Processes that die are restarted, so try killing one.`
}

// Run shows the demo.
func (c *demoCmd) Run(ctx context.Context, stdout io.Writer, logger *slog.Logger) error {
	// Download the library of the embedded ClickHouse if it is missing.
	if err := engine.Install(ctx, logger); err != nil {
		return err
	}
	return demo.Run(ctx, c.Config, stdout)
}
