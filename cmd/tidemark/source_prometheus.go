package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net/url"
	"time"

	"github.com/prometheus/common/model"
	"github.com/schollz/progressbar/v3"
	"k8s.io/client-go/rest"

	"github.com/tidemark-project/tidemark/clients/monitor"
	"github.com/tidemark-project/tidemark/clients/teamview"
	"github.com/tidemark-project/tidemark/clients/tidemark"
	"github.com/tidemark-project/tidemark/internal/kube"
	"github.com/tidemark-project/tidemark/internal/kube/engines"
	tidemarkv1 "github.com/tidemark-project/tidemark/proto/tidemark/v1"
	"github.com/tidemark-project/tidemark/recommender"
	"github.com/tidemark-project/tidemark/sources/prometheus"
	"github.com/tidemark-project/tidemark/storage/clickhouse"
)

// This file has `tidemark source prometheus`, which copies usage, sizes and OOM kills from a Prometheus. The commands up, scan and export
// share its flags. With --sizings-writer it also writes Sizings, the custom resources that show teams the recommendation for a workload.

// defaultServiceName is the default template for the name of a service, which is one container of a workload.
const defaultServiceName = "{{.Namespace}}/{{.Name}}"

// prometheusFlags say which Prometheus is asked, and what for.
type prometheusFlags struct {
	URL          *url.URL       `name:"prometheus-url" placeholder:"URL" group:"Prometheus" help:"Prometheus, Thanos or VictoriaMetrics that scrapes the kubelets and kube-state-metrics."`
	HTTPConfig   string         `name:"prometheus-http-config" type:"existingfile" placeholder:"FILE" group:"Prometheus" help:"HTTP client settings as for promtool: basic_auth, authorization, tls_config and so on; also sigv4."`
	Backfill     model.Duration `default:"8d" group:"Prometheus" help:"How far back to read history that is not stored yet."`
	Recall       model.Duration `default:"90d" group:"Prometheus" help:"How far back to read OOM kills and sizes at the first start."`
	ServiceName  string         `default:"{{.Namespace}}/{{.Name}}" placeholder:"TEMPLATE" group:"Prometheus" help:"Template for service names, which may also use .Cluster, .Kind, .APIGroup and .Labels.NAME."`
	ClusterLabel string         `default:"cluster" placeholder:"LABEL" group:"Prometheus" help:"Label that tells the series of several clusters apart."`
	Engine       []string       `type:"existingfile" placeholder:"FILE" help:"${engine_help}"`
	poolFlags
}

// showProgress returns a function that draws how much history has been read. It returns nil unless out is a terminal.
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
		// History is read in periods of ten minutes (SlotLength). The last two periods are read as single samples instead, so the bar ends
		// before them.
		if all-read <= 2*recommender.SlotLength {
			_ = bar.Finish()
		}
	}
}

// sourcePrometheusCmd fills ClickHouse from a Prometheus.
type sourcePrometheusCmd struct {
	prometheusFlags
	ClusterName string `placeholder:"NAME" group:"Prometheus" help:"Name of the cluster, for series without the label cluster."`
	Ingest      bool   `help:"Write through the server instead of to ClickHouse. Needs a token of the role source."`
	Kubeconfig  string `type:"path" placeholder:"FILE" group:"Kubernetes" help:"Kubeconfig file for --sizings-writer. By default the same as kubectl's, or the pod's service account."`
	Context     string `placeholder:"NAME" group:"Kubernetes" help:"Context in the kubeconfig."`
	sizingsFlags
	clientFlags
	monitorFlags
	clickhouseFlags

	cluster    *rest.Config // set by load, if Sizings are written
	namespaces []string     // in which Sizings are written; set by `tidemark up`
}

// Run works until it is stopped.
func (c *sourcePrometheusCmd) Run(ctx context.Context, stdout io.Writer, logger *slog.Logger) error {
	source, err := c.load(stdout, logger)
	if err != nil {
		return err
	}
	return c.run(ctx, source, logger)
}

// load reads the files that the flags name, and validates all settings. It connects to nothing.
func (c *sourcePrometheusCmd) load(stdout io.Writer, logger *slog.Logger) (*prometheus.Prometheus, error) {
	if c.URL == nil {
		return nil, errors.New("--prometheus-url is missing")
	}
	source, err := c.newSource(c.ClusterName, stdout, logger)
	if err != nil {
		return nil, err
	}
	if err := c.checkSizingsWriter(); err != nil {
		return nil, err
	}
	if c.SizingsWriter != "" {
		c.cluster, err = loadKubeconfig(c.Kubeconfig, c.Context)
		if err != nil {
			return nil, fmt.Errorf("--sizings-writer: %w", err)
		}
		c.cluster.UserAgent = "tidemark-source/" + version
	}
	source.API, err = prometheus.NewAPI(c.URL, c.HTTPConfig)
	return source, err
}

// newSource returns the reader of Prometheus. The caller still has to set its field API, the client by which it sends queries.
func (c *prometheusFlags) newSource(clusterName string, stdout io.Writer, logger *slog.Logger) (*prometheus.Prometheus, error) {
	serviceName, err := kube.ParseServiceName(c.ServiceName)
	if err != nil {
		return nil, err
	}
	if !model.LegacyValidation.IsValidLabelName(c.ClusterLabel) {
		return nil, fmt.Errorf("--cluster-label: %.80q is not the name of a label: write one such as k8s_cluster_name", c.ClusterLabel)
	}
	if err := c.checkPoolLabel(); err != nil {
		return nil, err
	}
	// An engine is the program in a container, such as PostgreSQL or a JVM. --engine adds descriptions to the built-in ones.
	described, err := engines.Load(c.Engine)
	if err != nil {
		return nil, err
	}
	return &prometheus.Prometheus{
		ServiceName: serviceName, ClusterName: clusterName, Interval: 30 * time.Second, Backfill: time.Duration(c.Backfill),
		ClusterLabel: c.ClusterLabel, Engines: described, Progress: showProgress(stdout), Logger: logger, Recall: time.Duration(c.Recall),
		PoolLabel: c.PoolLabel,
	}, nil
}

// run copies data until ctx ends. With --ingest, the data and the source's own status go to the server. Otherwise both are written directly
// to ClickHouse.
func (c *sourcePrometheusCmd) run(ctx context.Context, source *prometheus.Prometheus, logger *slog.Logger) error {
	copyData := func(m *monitor.Monitor) error {
		logger.InfoContext(ctx, "source is running", "source", "prometheus", "url", c.URL.Redacted())
		source.Monitor = m
		if c.cluster != nil {
			client, err := c.newClient() // Without --ingest, the source has no client that the reporter could use.
			if err != nil {
				return err
			}
			defer client.Close()
			reporter := &teamview.Reporter{
				Server: client, Cluster: c.cluster, ClusterName: c.ClusterName, Namespaces: c.namespaces,
				Writer: c.SizingsWriter, Monitor: m, Logger: logger,
			}
			stop := reporter.Start(ctx)
			defer stop()
		}
		source.Run(ctx)
		return ctx.Err()
	}
	if c.Ingest {
		return c.runSource(ctx, c.name(), &c.clientFlags, logger, func(client *tidemark.Client, m *monitor.Monitor) error {
			source.Server, source.SaveNodes = client, nodeWriter(client)
			return copyData(m)
		})
	}
	return withDB(c.Config, func(tables *clickhouse.DB) error {
		source.Tables = tables
		source.SaveNodes = func(ctx context.Context, nodes *tidemarkv1.WriteNodesRequest) error {
			return tables.SaveNodes(ctx, nodes, time.Now())
		}
		return c.withMonitor(ctx, sourceNamed(c.name()), tables.SaveComponent, logger, copyData)
	})
}

// name returns the source's name in `tidemark status`. Prometheus often has the same URL in every cluster, so the name also includes the
// cluster's name, or else a custom template for service names.
func (c *sourcePrometheusCmd) name() string {
	name := "source prometheus " + publicURL(c.URL)
	switch {
	case c.ClusterName != "":
		return name + " " + c.ClusterName
	case c.ServiceName != defaultServiceName:
		return name + " " + c.ServiceName
	default:
		return name
	}
}
