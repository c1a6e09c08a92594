package main

import (
	"context"
	"errors"
	"io"
	"log/slog"
	"net/url"
	"time"

	"github.com/prometheus/common/model"
	"github.com/schollz/progressbar/v3"

	"github.com/tidemark-project/tidemark/internal/clickhouse"
	"github.com/tidemark-project/tidemark/sources/prometheus"
)

// prometheusFlags say which Prometheus is asked, and what for.
type prometheusFlags struct {
	URL         *url.URL       `name:"prometheus-url" placeholder:"URL" group:"Prometheus" help:"Prometheus, Thanos or VictoriaMetrics that scrapes the kubelets and kube-state-metrics."`
	HTTPConfig  string         `name:"prometheus-http-config" type:"existingfile" placeholder:"FILE" group:"Prometheus" help:"HTTP client settings as for promtool: basic_auth, authorization, tls_config and so on."`
	Backfill    model.Duration `default:"8d" group:"Prometheus" help:"How much history to read for services that have none."`
	ServiceName string         `default:"{{.Namespace}}/{{.Name}}" placeholder:"TEMPLATE" group:"Prometheus" help:"Template for service names, which may also use .Cluster, .Kind and .Labels.NAME."`
}

// run copies from Prometheus to ClickHouse until the context ends.
func (f *prometheusFlags) run(ctx context.Context, tables *clickhouse.DB, stdout io.Writer, logger *slog.Logger) error {
	api, err := prometheus.NewAPI(f.URL, f.HTTPConfig)
	if err != nil {
		return err
	}
	name, err := prometheus.ParseServiceName(f.ServiceName)
	if err != nil {
		return err
	}
	logger.InfoContext(ctx, "source is running", "source", "prometheus", "url", f.URL.Redacted())
	source := prometheus.Prometheus{
		API: api, Tables: tables, ServiceName: name, Interval: 30 * time.Second, Backfill: time.Duration(f.Backfill),
		Progress: showProgress(stdout), Logger: logger,
	}
	source.Run(ctx)
	return nil
}

// showProgress returns a function that draws how much history has been read, if a person looks on.
func showProgress(out io.Writer) func(read, all time.Duration) {
	if !isTerminal(out) {
		return nil
	}
	var bar *progressbar.ProgressBar
	return func(read, all time.Duration) {
		if bar == nil {
			bar = progressbar.NewOptions64(int64(all), progressbar.OptionSetWriter(out), progressbar.OptionSetDescription("reading history"),
				progressbar.OptionSetPredictTime(true), progressbar.OptionFullWidth(), progressbar.OptionClearOnFinish())
		}
		bar.ChangeMax64(int64(all))
		_ = bar.Set64(int64(read))
	}
}

// sourcePrometheusCmd fills ClickHouse from a Prometheus.
type sourcePrometheusCmd struct {
	prometheusFlags
	clickhouse.Config
}

// Run works until it is stopped.
func (c *sourcePrometheusCmd) Run(ctx context.Context, stdout io.Writer, logger *slog.Logger) error {
	if c.URL == nil {
		return errors.New("--prometheus-url is missing")
	}
	tables, err := clickhouse.Open(c.Config)
	if err != nil {
		return err
	}
	defer tables.Close()
	return c.run(ctx, tables, stdout, logger)
}
