package main

import (
	"context"
	"log/slog"

	"github.com/tidemark-project/tidemark/server"
	"github.com/tidemark-project/tidemark/storage/clickhouse"
)

// serverCmd runs the server.
type serverCmd struct {
	server.Config `embed:""`
	ClickHouse    clickhouse.Config `embed:"" group:"ClickHouse"`
}

// Run serves until the context ends.
func (c *serverCmd) Run(ctx context.Context, log *slog.Logger) error {
	c.Version = version
	return withDB(c.ClickHouse, func(db *clickhouse.DB) error {
		s, err := server.New(c.Config, db, log)
		if err != nil {
			return err
		}
		return s.Run(ctx)
	})
}
