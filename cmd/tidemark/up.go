package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net"
	"os"
	"time"

	"github.com/alecthomas/kong"
	"github.com/prometheus/client_golang/prometheus"
	"golang.org/x/sync/errgroup"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/tidemark-project/tidemark/clients/tidemark"
	"github.com/tidemark-project/tidemark/internal/clickhouse"
	"github.com/tidemark-project/tidemark/internal/engine"
	"github.com/tidemark-project/tidemark/internal/engine/datadir"
	"github.com/tidemark-project/tidemark/internal/input/secretfile"
	tidemarkv1 "github.com/tidemark-project/tidemark/proto/tidemark/v1"
	"github.com/tidemark-project/tidemark/server"
)

// upCmd runs everything but an agent in one process. It repeats the flags of server.Config, which it cannot embed because
// kubernetesFlags also has --kubeconfig.
type upCmd struct {
	Data             string        `default:"tidemark-data" type:"path" placeholder:"DIR" help:"Directory for all data."`
	Listen           string        `default:"localhost:8433" placeholder:"HOST:PORT" help:"Address to listen on for gRPC."`
	HTTPListen       string        `name:"http-listen" default:"localhost:8434" placeholder:"HOST:PORT" help:"Address to listen on for the console, the HTTP API, /metrics, /healthz and /readyz. Empty to disable."`
	ExternalURL      string        `name:"external-url" placeholder:"URL" help:"URL of the console behind a reverse proxy, such as https://ops.example.com/tidemark. Its path becomes the path prefix."`
	ClickHouseListen string        `name:"clickhouse-listen" default:"localhost:9000" placeholder:"HOST:PORT" help:"Address to listen on for the embedded ClickHouse, which takes samples and queries."`
	Policy           string        `type:"path" placeholder:"FILE" help:"Policy file, reloaded when it changes."`
	Brake            server.Share  `default:"5%" help:"Maximum share of services that may scale down within an hour, or off. At least 10 services always may."`
	Period           time.Duration `default:"10m" help:"How often to evaluate each service."`
	Schedules        string        `type:"path" placeholder:"FILE" help:"Follow the schedules in this file instead of --period. It is reloaded when it changes."`
	PollInterval     time.Duration `default:"2s" help:"How often to check ClickHouse for signals."`

	Workers     server.Count  `default:"2" group:"Evaluations" placeholder:"N" help:"Number of batches to evaluate at a time, up to 64. One more worker is reserved for signals and manual requests."`
	BatchSize   server.Count  `default:"500" group:"Evaluations" placeholder:"N" help:"Maximum number of services to read and evaluate together, up to 500."`
	MaxAttempts server.Count  `default:"5" group:"Evaluations" placeholder:"N" help:"Failures in a row after which a service is FAILED until its next trigger. An outage of ClickHouse does not count."`
	MinBackoff  time.Duration `default:"1s" group:"Evaluations" placeholder:"DURATION" help:"Delay before the first retry of a service. It doubles with each failure."`
	MaxBackoff  time.Duration `default:"5m" group:"Evaluations" placeholder:"DURATION" help:"Longest delay before a retry."`

	Tokens       string `type:"path" group:"Security" placeholder:"FILE" help:"File with a line from tidemark token for each caller, reloaded when it changes."`
	TLSCert      string `type:"path" group:"Security" placeholder:"FILE" help:"Server certificate, reloaded when it changes."`
	TLSKey       string `type:"path" group:"Security" placeholder:"FILE" help:"Private key of the server certificate."`
	TLSClientCA  string `type:"path" group:"Security" placeholder:"FILE" help:"Require client certificates signed by one of these CAs."`
	Insecure     bool   `group:"Security" help:"Allow --listen beyond loopback without --tokens, and --clickhouse-listen without a password."`
	HTTPInsecure bool   `name:"http-insecure" group:"Security" help:"Serve the console and the HTTP API beyond loopback without --tokens."`

	CPUPrice    float64 `name:"cpu-price" group:"Prices" placeholder:"AMOUNT" help:"Price of one core for a month, to show costs and savings."`
	MemoryPrice float64 `group:"Prices" placeholder:"AMOUNT" help:"Price of one GiB of memory for a month."`
	Currency    string  `default:"USD" group:"Prices" placeholder:"CODE" help:"Currency of the prices."`

	// Declared to be refused: otherwise they would be ignored in the environment and in config files.
	LeaderElect bool   `hidden:""`
	Lease       string `hidden:"" default:"tidemark/tidemark"`
	Advertise   string `hidden:""`

	Kubernetes bool `group:"Kubernetes" help:"Read sizes, OOM kills and usage directly from a Kubernetes cluster."`
	kubernetesFlags
	prometheusFlags
	clickhouse.Config

	shownAddr string // of ClickHouse, without the password that a DSN may have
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

// Run checks all settings, and then runs until it is stopped.
func (c *upCmd) Run(ctx context.Context, stdout io.Writer, logger *slog.Logger) error {
	if err := c.check(); err != nil {
		return err
	}
	if err := c.checkSources(ctx, logger); err != nil {
		return err
	}
	metrics := prometheus.NewRegistry()
	var tables struct{ *clickhouse.DB } // opened when the address is known
	s, err := server.New(c.serverConfig(metrics), &tables, logger)
	if err != nil {
		return err
	}
	if err := c.checkTLS(); err != nil {
		return err
	}
	run := func(ctx context.Context) (err error) {
		if tables.DB, err = clickhouse.Open(c.Config); err != nil {
			return err
		}
		defer tables.Close()
		c.shownAddr = tables.Addresses()[0]
		if err := tables.Create(ctx, clickhouse.Schema{}); err != nil {
			return err
		}
		return c.runComponents(ctx, s, monitorFlags{shared: metrics}, stdout, logger)
	}
	if len(c.Addr) > 0 {
		return run(ctx)
	}

	if (c.Tokens != "" || c.TLSClientCA != "") && c.Password == "" && c.PasswordFile == "" {
		logger.WarnContext(ctx, "the embedded ClickHouse has no password, so anyone who can reach it can read and change all data: "+
			"set --clickhouse-password-file", "address", c.ClickHouseListen)
	}
	if err := engine.Install(ctx, logger); err != nil {
		return err
	}
	claim, err := claimData(ctx, datadir.Dir(c.Data), logger)
	if err != nil {
		return err
	}
	defer claim.Release()
	return c.engine().serve(ctx, "--clickhouse-listen", logger, func(ctx context.Context, address string) error {
		c.Addr = []string{address}
		claim.Announce(address)
		go func() {
			for ctx.Err() == nil {
				s.SetProblem("disk", c.checkDisk())
				pause(ctx, time.Second)
			}
		}()
		return run(ctx)
	})
}

func (c *upCmd) serverConfig(metrics prometheus.Gatherer) server.Config {
	return server.Config{
		Listen: c.Listen, HTTPListen: c.HTTPListen, Policy: c.Policy, Brake: c.Brake, Kubeconfig: c.Kubeconfig,
		Tokens: c.Tokens, TLSCert: c.TLSCert, TLSKey: c.TLSKey, TLSClientCA: c.TLSClientCA, Insecure: c.Insecure,
		ExternalURL: c.ExternalURL, HTTPInsecure: c.HTTPInsecure, Version: version, Metrics: metrics,
		CPUPrice: c.CPUPrice, MemoryPrice: c.MemoryPrice, Currency: c.Currency,
		Workers: c.Workers, BatchSize: c.BatchSize, MaxAttempts: c.MaxAttempts, MinBackoff: c.MinBackoff, MaxBackoff: c.MaxBackoff,
	}
}

func (c *upCmd) engine() *clickhouseCmd {
	return &clickhouseCmd{
		Listen: c.ClickHouseListen, Data: datadir.Dir(c.Data).Engine(),
		User: c.User, Password: c.Password, PasswordFile: c.PasswordFile, Insecure: c.Insecure,
	}
}

// checkDisk checks the engine's directory, which may be a volume of its own, but prefers to name --data.
func (c *upCmd) checkDisk() error {
	if err := engine.CheckDisk(c.engine().Data); err != nil {
		return cmp.Or(engine.CheckDisk(c.Data), err)
	}
	return nil
}

// check validates the settings that neither the server nor a source checks before it runs.
func (c *upCmd) check() error {
	if c.LeaderElect || c.Lease != "tidemark/tidemark" || c.Advertise != "" {
		return errors.New("up runs a single server: remove --leader-elect, --lease and --advertise (also from the environment " +
			"and the config file), or use tidemark server")
	}
	if _, err := net.ResolveTCPAddr("tcp", c.Listen); err != nil {
		return fmt.Errorf("--listen: %w", err)
	}
	if _, err := net.ResolveTCPAddr("tcp", c.HTTPListen); err != nil {
		return fmt.Errorf("--http-listen: %w", err)
	}
	if len(c.Addr) > 0 {
		return nil
	}
	if c.TLS || c.CA != "" {
		return errors.New("--clickhouse-tls and --clickhouse-ca need --clickhouse-addr: the embedded ClickHouse has no TLS")
	}
	return c.engine().check("--clickhouse-listen")
}

// checkTLS reads the files that the server reads only when it runs.
func (c *upCmd) checkTLS() error {
	if c.TLSCert != "" {
		if _, err := secretfile.KeyPair(c.TLSCert, c.TLSKey); err != nil {
			return fmt.Errorf("--tls-cert and --tls-key: %w", err)
		}
	}
	if c.TLSClientCA != "" {
		if _, err := secretfile.CertPool(c.TLSClientCA); err != nil {
			return fmt.Errorf("--tls-client-ca: %w", err)
		}
	}
	return nil
}

// checkSources runs the sources up to where they connect to the server, by when they have checked their settings.
func (c *upCmd) checkSources(ctx context.Context, logger *slog.Logger) error {
	if c.Schedules != "" {
		if _, err := loadSchedules(c.Schedules); err != nil {
			return err
		}
	}
	errChecked := errors.New("settings are valid")
	client := clientFlags{dial: func() (*grpc.ClientConn, error) { return nil, errChecked }}
	if c.URL != nil && !isPipe(c.HTTPConfig) {
		source := sourcePrometheusCmd{prometheusFlags: c.prometheusFlags, ClusterName: c.ClusterName, Ingest: true, clientFlags: client}
		if err := source.Run(ctx, io.Discard, logger); !errors.Is(err, errChecked) {
			return err
		}
	}
	if c.Kubernetes && !isPipe(c.Kubeconfig) {
		source := sourceKubernetesCmd{ServiceName: c.ServiceName, kubernetesFlags: c.kubernetesFlags, clientFlags: client}
		if err := source.Run(ctx, logger); !errors.Is(err, errChecked) {
			return err
		}
	}
	return nil
}

// isPipe reports whether a file can be read only once.
func isPipe(path string) bool {
	info, err := os.Stat(path)
	return err == nil && info.Mode()&os.ModeNamedPipe != 0
}

// runComponents runs the server and, once it is ready, the sources. All stop when one fails.
func (c *upCmd) runComponents(ctx context.Context, s *server.Server, monitoring monitorFlags, stdout io.Writer, logger *slog.Logger) error {
	client := clientFlags{Server: c.Listen, dial: s.DialLocal}
	parts, ctx := errgroup.WithContext(ctx)
	parts.Go(func() error { return s.Run(ctx) })
	if err := waitForServer(ctx, client); err != nil {
		parts.Go(func() error { return err }) // stops the server, unless it has failed first
		return parts.Wait()
	}
	c.greet(stdout, s.ConsoleURL())
	parts.Go(func() error {
		return (&sourceCronCmd{Period: c.Period, Schedules: c.Schedules, clientFlags: client, monitorFlags: monitoring}).Run(ctx, logger)
	})
	parts.Go(func() error {
		return (&sourceClickhouseCmd{PollInterval: c.PollInterval, clientFlags: client, monitorFlags: monitoring, Config: c.Config}).Run(ctx, logger)
	})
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

// waitForServer waits until the server has loaded its state.
func waitForServer(ctx context.Context, flags clientFlags) error {
	return flags.withClient(ctx, func(client *tidemark.Client) error {
		for {
			_, err := client.ListRecommendations(ctx, &tidemarkv1.ListRecommendationsRequest{PageSize: 1})
			if status.Code(err) != codes.Unavailable {
				return err
			}
			pause(ctx, 50*time.Millisecond)
		}
	})
}

// greet prints the console's address and commands to try, with the flags that this server requires.
func (c *upCmd) greet(stdout io.Writer, consoleURL string) {
	flags := ""
	if address := secretfile.ClientAddress(c.Listen, c.TLSCert, c.TLSKey); address != "localhost:8433" {
		flags = " --server " + address
	}
	if c.TLSCert != "" {
		flags += " --tls-ca " + c.TLSCert // a certificate verifies itself, whoever signed it
	}
	if c.TLSClientCA != "" {
		flags += " --tls-cert CLIENT_CERT --tls-key CLIENT_KEY"
	}
	if c.Tokens != "" {
		flags += " --token-file TOKEN_FILE"
	}
	fmt.Fprintf(stdout, "\nTidemark listens on %s, its ClickHouse on %s.\n", c.Listen, c.shownAddr)
	if consoleURL != "" {
		fmt.Fprintf(stdout, "Console: %s\n", consoleURL)
	}
	if c.URL == nil && !c.Kubernetes {
		fmt.Fprintln(stdout, "It needs data: start it with --kubernetes or --prometheus-url, or send your own as described in docs/ingest.md.")
	}
	fmt.Fprintf(stdout, "Try in another terminal:\n  %s savings%s\n  %[1]s list%[2]s --min-change 20\n  %[1]s explain%[2]s SERVICE\n\n", os.Args[0], flags)
}
