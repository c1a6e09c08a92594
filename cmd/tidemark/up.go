package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net"
	"os"
	"path/filepath"
	"time"

	"github.com/alecthomas/kong"
	"github.com/prometheus/client_golang/prometheus"
	"golang.org/x/sync/errgroup"
	"google.golang.org/grpc"

	"github.com/tidemark-project/tidemark/clients/tidemark"
	"github.com/tidemark-project/tidemark/internal/chdbserver"
	"github.com/tidemark-project/tidemark/internal/clickhouse"
	tidemarkv1 "github.com/tidemark-project/tidemark/proto/tidemark/v1"
	"github.com/tidemark-project/tidemark/server"
)

// upCmd runs everything but an agent in one process.
type upCmd struct {
	Data             string        `default:"tidemark-data" type:"path" placeholder:"DIR" help:"Directory for all data."`
	Listen           string        `default:"localhost:8433" placeholder:"HOST:PORT" help:"Address to listen on for gRPC."`
	HTTPListen       string        `name:"http-listen" default:"localhost:8434" placeholder:"HOST:PORT" help:"Address to listen on for /metrics, /healthz and /readyz. Empty to disable."`
	ClickHouseListen string        `name:"clickhouse-listen" default:"localhost:9000" placeholder:"HOST:PORT" help:"Address to listen on for the embedded ClickHouse, which takes samples and queries."`
	Insecure         bool          `help:"Allow everybody who can reach the port to call the server."`
	Policy           string        `type:"path" placeholder:"FILE" help:"Policy file, reloaded when it changes."`
	Brake            server.Share  `default:"5%" help:"Maximum share of services that may shrink within an hour, or off."`
	Period           time.Duration `default:"10m" help:"How often to evaluate each service."`
	PollInterval     time.Duration `default:"2s" help:"How often to check ClickHouse for signals."`
	Kubernetes       bool          `group:"Kubernetes" help:"Read sizes, OOM kills and usage directly from a Kubernetes cluster."`
	kubernetesFlags
	prometheusFlags
	clickhouse.Config
}

// Help implements kong.HelpProvider.
func (*upCmd) Help() string {
	return `This is the quickest way to get recommendations. With --kubernetes it reads a cluster directly, and with --prometheus-url it
reads usage and sizes from Prometheus. With both, Prometheus gives usage and history, and the cluster everything else. After a
restart it continues where it left off. With --clickhouse-addr it uses that ClickHouse instead of an embedded one. To run the
components on several machines, see the commands server and source.`
}

// BeforeReset removes the default of --clickhouse-addr: without an address, ClickHouse is embedded.
func (*upCmd) BeforeReset(command *kong.Context) error {
	for _, flag := range command.Selected().Flags {
		if flag.Name == "clickhouse-addr" {
			flag.HasDefault = false
			return nil
		}
	}
	return errors.New("there is no flag --clickhouse-addr")
}

// Run runs until it is stopped.
func (c *upCmd) Run(ctx context.Context, stdout io.Writer, logger *slog.Logger) error {
	if len(c.Addr) == 0 {
		stop, err := c.startClickHouse(logger)
		if err != nil {
			return err
		}
		defer stop()
	}
	tables, err := clickhouse.Open(c.Config)
	if err != nil {
		return err
	}
	defer tables.Close()
	if err := tables.Create(ctx, clickhouse.Schema{Database: c.Database}); err != nil {
		return err
	}

	client := clientFlags{Server: c.Listen}
	monitoring := monitorFlags{shared: prometheus.NewRegistry()}
	parts, ctx := errgroup.WithContext(ctx)
	parts.Go(func() error {
		config := server.Config{Listen: c.Listen, HTTPListen: c.HTTPListen, Insecure: c.Insecure, Policy: c.Policy, Brake: c.Brake, Metrics: monitoring.shared}
		return (&serverCmd{Config: config, ClickHouse: c.Config}).Run(ctx, logger)
	})
	parts.Go(func() error {
		return (&sourceCronCmd{Period: c.Period, clientFlags: client, monitorFlags: monitoring}).Run(ctx, logger)
	})
	parts.Go(func() error {
		return (&sourceClickhouseCmd{PollInterval: c.PollInterval, clientFlags: client, monitorFlags: monitoring, Config: c.Config}).Run(ctx, logger)
	})
	parts.Go(func() error { return c.greet(ctx, client, stdout) })
	if c.URL != nil {
		source := sourcePrometheusCmd{prometheusFlags: c.prometheusFlags, ClusterName: c.ClusterName, monitorFlags: monitoring, Config: c.Config}
		parts.Go(func() error { return source.Run(ctx, stdout, logger) })
	}
	if c.Kubernetes {
		source := sourceKubernetesCmd{
			ServiceName: c.ServiceName, SkipUsage: c.URL != nil, kubernetesFlags: c.kubernetesFlags, clientFlags: client, monitorFlags: monitoring,
		}
		parts.Go(func() error { return source.Run(ctx, logger) })
	}
	return parts.Wait()
}

// startClickHouse starts the embedded ClickHouse and makes it the one that is used.
func (c *upCmd) startClickHouse(logger *slog.Logger) (stop func(), err error) {
	listener, err := net.Listen("tcp", c.ClickHouseListen)
	if err != nil {
		return nil, fmt.Errorf("--clickhouse-listen: %w", err)
	}
	engine, err := chdbserver.Open(chdbserver.Config{Directory: filepath.Join(c.Data, "clickhouse"), Password: c.Password})
	if err != nil {
		return nil, errors.Join(err, listener.Close())
	}
	served := make(chan struct{})
	go func() {
		defer close(served)
		if err := engine.Serve(listener); err != nil {
			logger.Error("the embedded ClickHouse takes no more connections", "error", err)
		}
	}()
	c.Addr = []string{listener.Addr().String()}
	return func() {
		engine.Close()
		<-served
	}, nil
}

// greet waits for the server and prints commands to try.
func (c *upCmd) greet(ctx context.Context, flags clientFlags, stdout io.Writer) error {
	return flags.withClient(ctx, func(client *tidemark.Client) error {
		_, err := client.GetStatus(ctx, &tidemarkv1.GetStatusRequest{}, grpc.WaitForReady(true))
		if err != nil {
			return err
		}
		flag := ""
		if c.Listen != "localhost:8433" {
			flag = " --server " + c.Listen
		}
		fmt.Fprintf(stdout, "\nTidemark listens on %s, its ClickHouse on %s.\n", c.Listen, c.Addr[0])
		if c.URL == nil && !c.Kubernetes {
			fmt.Fprintln(stdout, "It needs data: start it with --kubernetes or --prometheus-url, or send your own as described in docs/ingest.md.")
		}
		fmt.Fprintf(stdout, "Try in another terminal:\n  %s savings%s\n  %[1]s list%[2]s --min-change 20\n  %[1]s explain%[2]s SERVICE\n\n", os.Args[0], flag)
		return nil
	})
}
