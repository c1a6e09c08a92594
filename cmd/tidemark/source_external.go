package main

import (
	"context"
	"fmt"
	"log/slog"
	"net/url"
	"time"

	"github.com/tidemark-project/tidemark/clients/monitor"
	"github.com/tidemark-project/tidemark/clients/tidemark"
	"github.com/tidemark-project/tidemark/internal/input/httpconfig"
	"github.com/tidemark-project/tidemark/sources/external"
	"github.com/tidemark-project/tidemark/storage/clickhouse"
)

// sourceExternalCmd is `tidemark source external`. It asks a recommender outside Tidemark over HTTP which size each service (a container of
// a workload) should have, and stores the answers in ClickHouse. The server uses them for the services whose policy says "rule: external".
type sourceExternalCmd struct {
	filterFlags
	URL        *url.URL      `name:"url" required:"" help:"Address of the recommender. GET URL?service=prod/orders returns {\"cpu\": \"2\", \"memory\": \"8Gi\", \"replicas\": 3}."`
	TiDB       bool          `name:"tidb" help:"Use the TiDB operator's protocol: GET URL?name=orders&namespace=prod&type=tikv for the service prod/orders-tikv. The answer is the count of a group beside it."`
	HTTPConfig string        `name:"external-http-config" type:"path" placeholder:"FILE" help:"HTTP client settings as for promtool: tls_config, authorization, oauth2, proxy_url and so on."`
	Interval   time.Duration `default:"1m" help:"How often to ask about each service."`
	clientFlags
	monitorFlags
	clickhouseFlags
}

// Run works until it is stopped.
func (c *sourceExternalCmd) Run(ctx context.Context, logger *slog.Logger) error {
	endpoint := external.Endpoint{URL: c.URL}
	if c.HTTPConfig != "" {
		client, err := httpconfig.NewClient(c.HTTPConfig)
		if err != nil {
			return fmt.Errorf("--external-http-config: %w", err)
		}
		defer client.CloseIdleConnections()
		endpoint.Client = client
	}
	tables, err := clickhouse.Open(c.Config)
	if err != nil {
		return err
	}
	defer tables.Close()
	ask := endpoint.AskJSON
	if c.TiDB {
		ask = endpoint.AskTiDB
	}
	return c.runSource(ctx, "source external "+publicURL(c.URL), &c.clientFlags, logger, func(client *tidemark.Client, m *monitor.Monitor) error {
		logger.InfoContext(ctx, "source is running", "source", "external", "server", c.Server, "url", publicURL(c.URL))
		source := external.External{
			Server: client, Tables: tables, Ask: ask, Services: c.filter(), Interval: c.Interval, Logger: logger, Monitor: m,
		}
		source.Run(ctx)
		return nil
	})
}
