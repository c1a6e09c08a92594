package main

import (
	"context"
	"fmt"
	"log/slog"
	"net/url"
	"path/filepath"
	"strings"
	"time"

	"k8s.io/apimachinery/pkg/api/validate/content"

	"github.com/tidemark-project/tidemark/clients/monitor"
	"github.com/tidemark-project/tidemark/clients/tidemark"
	tidemarkv1 "github.com/tidemark-project/tidemark/proto/tidemark/v1"
	"github.com/tidemark-project/tidemark/sources"
	"github.com/tidemark-project/tidemark/sources/cron"
	"github.com/tidemark-project/tidemark/storage/clickhouse"
)

// sourceCmd groups the sources. A source is a process that collects data about services (containers of workloads), or that asks the server
// to evaluate them, which computes new recommendations. This file has the sources cron and clickhouse, and the code that all sources share.
type sourceCmd struct {
	Cron       sourceCronCmd       `cmd:"" help:"Request an evaluation of every service once per period, or on schedules."`
	Clickhouse sourceClickhouseCmd `cmd:"" help:"Request an evaluation as soon as ClickHouse has a signal, such as an OOM kill."`
	Kubernetes sourceKubernetesCmd `cmd:"" help:"Read sizes, OOM kills and usage directly from a Kubernetes cluster."`
	Prometheus sourcePrometheusCmd `cmd:"" help:"Copy usage, sizes and OOM kills of Kubernetes workloads from Prometheus."`
	External   sourceExternalCmd   `cmd:"" help:"Fetch advice from an outside recommender, for policies with the rule external."`
}

// runSource calls run with a client of the server and a monitor. The monitor reports the source's problems to that server, which lists them
// under name in `tidemark status`.
func (f *monitorFlags) runSource(
	ctx context.Context, name string, server *clientFlags, logger *slog.Logger, run func(*tidemark.Client, *monitor.Monitor) error,
) error {
	return server.withClient(ctx, func(client *tidemark.Client) error {
		return f.withMonitor(ctx, sourceNamed(name), monitor.ToServer(client), logger, func(m *monitor.Monitor) error { return run(client, m) })
	})
}

func sourceNamed(name string) *tidemarkv1.Component {
	return &tidemarkv1.Component{Name: name, Kind: tidemarkv1.ComponentKind_COMPONENT_KIND_SOURCE}
}

// publicURL returns a URL without the parts that may hold credentials.
func publicURL(address *url.URL) string {
	return address.Host + strings.TrimSuffix(address.Path, "/")
}

// sourceCronCmd runs the sweep, which is the routine evaluation of all services, or else the schedules in a file.
type sourceCronCmd struct {
	Period    time.Duration `default:"10m" help:"How often to evaluate each service."`
	Schedules string        `type:"path" placeholder:"FILE" help:"Follow the schedules in this file instead. It is reloaded when it changes."`
	clientFlags
	monitorFlags
}

// Run works until it is stopped.
func (c *sourceCronCmd) Run(ctx context.Context, logger *slog.Logger) error {
	name := "source cron"
	if c.Schedules != "" {
		name += " " + filepath.Base(c.Schedules)
		// Fail at once if the file is invalid. The source reads it again by itself.
		if _, err := loadSchedules(c.Schedules); err != nil {
			return err
		}
	}
	return c.runSource(ctx, name, &c.clientFlags, logger, func(client *tidemark.Client, m *monitor.Monitor) error {
		if c.Schedules != "" {
			logger.InfoContext(ctx, "source is running", "source", "cron", "server", c.Server, "schedules", c.Schedules)
			source := cron.Schedules{Server: client, File: c.Schedules, Logger: logger, Monitor: m}
			source.Run(ctx)
			return nil
		}
		logger.InfoContext(ctx, "source is running", "source", "cron", "server", c.Server, "period", c.Period)
		source := sources.Cron{Server: client, Period: c.Period, Logger: logger, Monitor: m}
		source.Run(ctx)
		return nil
	})
}

// sourceClickhouseCmd polls ClickHouse for signals, which are events such as an OOM kill, and asks the server to evaluate the affected
// services at once.
type sourceClickhouseCmd struct {
	PollInterval time.Duration `default:"2s" help:"How often to check ClickHouse for signals."`
	ObserveOnly  bool          `help:"Log what each signal changes instead of requesting an evaluation. The next sweep still acts on it, unless the policy has signals: observe-only."`
	clientFlags
	monitorFlags
	clickhouseFlags
}

// Run works until it is stopped.
func (c *sourceClickhouseCmd) Run(ctx context.Context, logger *slog.Logger) error {
	return withDB(c.Config, func(tables *clickhouse.DB) error { return c.run(ctx, tables, logger) })
}

func (c *sourceClickhouseCmd) run(ctx context.Context, tables *clickhouse.DB, logger *slog.Logger) error {
	name := "source clickhouse"
	if c.ObserveOnly {
		name += " observe-only"
	}
	return c.runSource(ctx, name, &c.clientFlags, logger, func(client *tidemark.Client, m *monitor.Monitor) error {
		logger.InfoContext(ctx, "source is running", "source", "clickhouse", "server", c.Server, "poll_interval", c.PollInterval)
		source := sources.ClickHouse{
			Server: client, Tables: tables.RecentSignals(), Interval: c.PollInterval, ObserveOnly: c.ObserveOnly, Logger: logger, Monitor: m,
		}
		source.Run(ctx)
		return nil
	})
}

// sizingsFlags are the flags of the sources that can write Sizings, the custom resources that show teams their recommendations. That is off
// by default, so that somebody who tries Tidemark from a laptop does not compete with the cluster's own installation.
type sizingsFlags struct {
	SizingsWriter string `placeholder:"NAME" group:"Kubernetes" help:"Keep a Sizing beside each workload, for kubectl get sizings. The name tells this installation from others in the cluster. Off by default."`
}

func (f *sizingsFlags) checkSizingsWriter() error {
	if len(content.IsLabelValue(f.SizingsWriter)) > 0 {
		return fmt.Errorf("--sizings-writer: %.80q cannot be the value of a label: write a name of at most 63 characters, such as tidemark", f.SizingsWriter)
	}
	return nil
}
