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
	"slices"
	"time"

	"github.com/alecthomas/kong"
	"github.com/prometheus/client_golang/prometheus"
	"golang.org/x/sync/errgroup"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/tidemark-project/tidemark/clients/tidemark"
	"github.com/tidemark-project/tidemark/internal/input/secretfile"
	"github.com/tidemark-project/tidemark/internal/wait/ctxtime"
	tidemarkv1 "github.com/tidemark-project/tidemark/proto/tidemark/v1"
	"github.com/tidemark-project/tidemark/server"
	"github.com/tidemark-project/tidemark/sources/ingest"
	"github.com/tidemark-project/tidemark/storage/clickhouse"
	"github.com/tidemark-project/tidemark/storage/engine"
	"github.com/tidemark-project/tidemark/storage/engine/datadir"
)

// upCmd is `tidemark up`, which runs the server, its sources and by default an embedded ClickHouse in one process. The sources collect
// usage and sizes, and ask the server to evaluate a service (one container of a workload), which computes its recommendation. They ask on a
// schedule, and at once after a signal such as an OOM kill. up runs no agent, which is the component that resizes workloads, so it applies
// no recommendation.
//
// ClickHouse is the database. The code calls the embedded one the engine.
type upCmd struct {
	Data             string        `default:"tidemark-data" type:"path" placeholder:"DIR" help:"Directory for all data."`
	ClickHouseListen string        `name:"clickhouse-listen" default:"localhost:9000" placeholder:"HOST:PORT" help:"Address to listen on for the embedded ClickHouse, which takes samples and queries."`
	Period           time.Duration `default:"10m" help:"How often to evaluate each service."`
	Schedules        string        `type:"path" placeholder:"FILE" help:"Follow the schedules in this file instead of --period. It is reloaded when it changes."`
	PollInterval     time.Duration `default:"2s" help:"How often to check ClickHouse for signals."`

	Server server.Config `embed:""`

	Kubernetes bool `group:"Kubernetes" help:"Read sizes, OOM kills and usage directly from a Kubernetes cluster."`
	kubernetesFlags
	sizingsFlags      // for writing Sizings, the custom resources that show teams their recommendations
	prometheusFlags   // its field URL is --prometheus-url
	clickhouse.Config // its field Addr is --clickhouse-addr

	tables    *clickhouse.DB // the server's connection, shared with the source that polls ClickHouse for signals
	shownAddr string         // ClickHouse's address for printing, without the password that a DSN may have
}

// Help implements kong.HelpProvider.
func (*upCmd) Help() string {
	return `This is the quickest way to get recommendations. With --kubernetes it reads a cluster directly, and with --prometheus-url it
reads usage and sizes from Prometheus. With both, Prometheus gives usage and history, and the cluster everything else. After a
restart it continues where it left off. With --clickhouse-addr it uses that ClickHouse instead of an embedded one. To run the
components on several machines, see the commands server and source.`
}

// adaptServerFlagsToUp changes the help of the server's flags that have a wider meaning in up. The flags that only make sense with several
// servers are hidden rather than removed, so that up can refuse them. Otherwise it would silently ignore them in the environment and in
// config files.
func adaptServerFlagsToUp(parser *kong.Kong) error {
	up := parser.Model.Children[slices.IndexFunc(parser.Model.Children, func(command *kong.Node) bool { return command.Name == "up" })]
	for _, flag := range up.Flags {
		switch flag.Name {
		case "leader-elect", "lease", "advertise", "insecure-token":
			flag.Hidden = true
		case "kubeconfig":
			flag.Help, flag.Group = kubeconfigHelp, &kong.Group{Key: "Kubernetes", Title: "Kubernetes"}
		case "insecure":
			flag.Help = "Allow --listen beyond loopback without --tokens, and --clickhouse-listen without a password."
		}
	}
	return nil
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

// Run checks all settings, and then runs until it is stopped. The steps are:
//
//  1. It creates the server and the sources without starting them, so that wrong settings fail before ClickHouse starts.
//  2. It locks the data directory, and starts the embedded ClickHouse. With --clickhouse-addr, this step is skipped.
//  3. The closure run connects to ClickHouse, creates the tables, and starts the server and then the sources.
func (c *upCmd) Run(ctx context.Context, stdout io.Writer, logger *slog.Logger) error {
	if err := c.check(); err != nil {
		return err
	}
	if c.Kubernetes {
		collectSooner(serverGCPercent) // The heap is mostly a cache of the cluster, so collecting garbage sooner saves memory cheaply.
	}
	metrics := prometheus.NewRegistry()
	c.Server.Version, c.Server.Metrics = version, metrics
	// The server needs a database now, but there is no connection before step 3. So it gets this empty wrapper, which run fills in.
	var tables struct{ *clickhouse.DB }
	s, err := server.New(c.Server, &tables, logger)
	if err != nil {
		return err
	}
	// The sources call the server inside this process (DialLocal), and their metrics are served together with its own.
	client := clientFlags{Server: c.Server.Listen, dial: s.DialLocal}
	sources, err := c.loadSources(client, monitorFlags{shared: metrics}, stdout, logger)
	if err != nil {
		return err
	}
	run := func(ctx context.Context) (err error) {
		if tables.DB, err = clickhouse.Open(c.Config); err != nil {
			return err
		}
		defer tables.Close()
		c.tables, c.shownAddr = tables.DB, tables.Addresses()[0]
		if err := tables.Create(ctx, clickhouse.Schema{}); err != nil {
			return err
		}
		return c.runComponents(ctx, s, client, sources, stdout)
	}
	if len(c.Addr) > 0 {
		return run(ctx)
	}

	if err := engine.Install(ctx, logger); err != nil {
		return err
	}
	// The claim is a lock on the data directory. Through it, other tidemark commands on this machine learn the address and the password of
	// the embedded ClickHouse.
	claim, err := claimData(ctx, datadir.Dir(c.Data), logger)
	if err != nil {
		return err
	}
	defer claim.Release()
	if c.generatesPassword() {
		if c.Password, err = claim.Password(); err != nil {
			return fmt.Errorf("the password of the embedded ClickHouse: %w", err)
		}
		logger.InfoContext(ctx, "the embedded ClickHouse needs a password", "file", datadir.Dir(c.Data).PasswordFile())
	}
	return c.engine().serve(ctx, "--clickhouse-listen", logger, func(ctx context.Context, address string) error {
		defer claim.WithdrawPassword() // Once ClickHouse has stopped, anybody could listen at its address and collect the password.
		c.Addr = []string{address}
		claim.Announce(address) // Writes the address into the data directory.
		// Keep the server's status up to date: a full disk is a problem, and one that is filling up is a warning.
		go func() {
			for ctx.Err() == nil {
				s.SetProblem("disk", c.checkDisk())
				s.SetWarning("disk", engine.CheckDiskReserve(c.engine().Data))
				if datadir.Dir(c.Data).Address() == "" { // The address could not be written, as on a full disk.
					claim.Announce(address)
				}
				ctxtime.Sleep(ctx, time.Second)
			}
		}()
		return run(ctx)
	})
}

// generatesPassword reports whether the embedded ClickHouse gets a generated password, which is kept in the data directory. That happens if
// the server authenticates its callers and the user has set no password. Without one, every user of the machine could bypass the server's
// authentication by using the tables directly.
func (c *upCmd) generatesPassword() bool {
	checksCallers := c.Server.Tokens != "" || c.Server.TLSClientCA != ""
	return checksCallers && c.Password == "" && c.PasswordFile == ""
}

// engine returns the command that runs the embedded ClickHouse.
func (c *upCmd) engine() *clickhouseCmd {
	return &clickhouseCmd{
		Listen: c.ClickHouseListen, Data: datadir.Dir(c.Data).Engine(),
		User: c.User, Password: c.Password, PasswordFile: c.PasswordFile, Insecure: c.Server.Insecure,
	}
}

// checkDisk checks the disk of the embedded ClickHouse's directory, which may be a volume of its own. If --data has the problem too, the
// error names that directory, which is the one that the user knows.
func (c *upCmd) checkDisk() error {
	if err := engine.CheckDisk(c.engine().Data); err != nil {
		return cmp.Or(engine.CheckDisk(c.Data), err)
	}
	return nil
}

// check validates the settings that neither the server nor a source checks before it runs.
func (c *upCmd) check() error {
	// "tidemark/tidemark" is the default of --lease.
	if c.Server.LeaderElect || c.Server.Lease != "tidemark/tidemark" || c.Server.Advertise != "" {
		return errors.New("up runs a single server: remove --leader-elect, --lease and --advertise (also from the environment " +
			"and the config file), or use tidemark server")
	}
	if c.SizingsWriter != "" && !c.Kubernetes && c.URL == nil {
		return errors.New("--sizings-writer needs --kubernetes or --prometheus-url: if the source runs separately, give the flag to that")
	}
	if _, err := net.ResolveTCPAddr("tcp", c.Server.Listen); err != nil {
		return fmt.Errorf("--listen: %w", err)
	}
	if _, err := net.ResolveTCPAddr("tcp", c.Server.HTTPListen); err != nil {
		return fmt.Errorf("--http-listen: %w", err)
	}
	if len(c.Addr) > 0 {
		return nil
	}
	if c.TLS || c.CA != "" {
		return errors.New("--clickhouse-tls and --clickhouse-ca need --clickhouse-addr: the embedded ClickHouse has no TLS")
	}
	embedded := c.engine()
	if c.generatesPassword() {
		embedded.Insecure = true // The password is generated later, so the check must not fail for the lack of one.
	}
	return embedded.check("--clickhouse-listen")
}

// sourceFunc runs a source of up until the context ends.
type sourceFunc func(context.Context) error

// loadSources validates the settings of the sources, and returns a function that runs each. It fills in the commands of `tidemark source`
// with the flags of up. The sources reach the server through client. There are up to four:
//
//   - cron asks for evaluations on a schedule. It always runs.
//   - clickhouse polls for signals, and asks for an evaluation after each. It always runs.
//   - prometheus copies usage and sizes. It runs with --prometheus-url.
//   - kubernetes reads the cluster. It runs with --kubernetes, and leaves the usage to prometheus if that runs too.
func (c *upCmd) loadSources(client clientFlags, monitoring monitorFlags, stdout io.Writer, logger *slog.Logger) ([]sourceFunc, error) {
	if c.Schedules != "" {
		if _, err := loadSchedules(c.Schedules); err != nil {
			return nil, err
		}
	}
	// The functions read c.Config and c.tables when they run, because the embedded ClickHouse has no address yet.
	sources := []sourceFunc{
		func(ctx context.Context) error {
			return (&sourceCronCmd{Period: c.Period, Schedules: c.Schedules, clientFlags: client, monitorFlags: monitoring}).Run(ctx, logger)
		},
		func(ctx context.Context) error {
			return (&sourceClickhouseCmd{PollInterval: c.PollInterval, clientFlags: client, monitorFlags: monitoring}).run(ctx, c.tables, logger)
		},
	}
	if c.URL != nil {
		command := sourcePrometheusCmd{prometheusFlags: c.prometheusFlags, ClusterName: c.ClusterName, monitorFlags: monitoring}
		if !c.Kubernetes { // With --kubernetes, the Kubernetes source below writes the Sizings.
			command.sizingsFlags, command.clientFlags = c.sizingsFlags, client
			command.Kubeconfig, command.Context, command.namespaces = c.Server.Kubeconfig, c.Context, c.Namespace
		}
		source, err := command.load(stdout, logger)
		if err != nil {
			return nil, err
		}
		sources = append(sources, func(ctx context.Context) error {
			command.Config = c.Config
			return client.withClient(ctx, func(server *tidemark.Client) error {
				// This source writes directly to ClickHouse. It still has to ask the server by which node label, if any, a DaemonSet's pods
				// are divided into pools that are sized separately.
				source.FindNodeLabels = ingest.Client{Server: server}.FindNodeLabels
				return command.run(ctx, source, logger)
			})
		})
	}
	if c.Kubernetes {
		command := sourceKubernetesCmd{
			ServiceName: c.ServiceName, Engine: c.Engine, SkipUsage: c.URL != nil, Kubeconfig: c.Server.Kubeconfig,
			kubernetesFlags: c.kubernetesFlags, poolFlags: c.poolFlags, sizingsFlags: c.sizingsFlags, clientFlags: client, monitorFlags: monitoring,
		}
		config, err := command.load(logger)
		if err != nil {
			return nil, err
		}
		sources = append(sources, func(ctx context.Context) error { return command.run(ctx, config) })
	}
	return sources, nil
}

// runComponents runs the server and, once it is ready, the sources. All stop when one fails.
func (c *upCmd) runComponents(ctx context.Context, s *server.Server, client clientFlags, sources []sourceFunc, stdout io.Writer) error {
	parts, ctx := errgroup.WithContext(ctx)
	parts.Go(func() error { return s.Run(ctx) })
	if err := waitForServer(ctx, client); err != nil {
		parts.Go(func() error { return err }) // stops the server, unless it has failed first
		return parts.Wait()
	}
	c.greet(stdout, s.ConsoleURL())
	for _, run := range sources {
		parts.Go(func() error { return run(ctx) })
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
			ctxtime.Sleep(ctx, 50*time.Millisecond)
		}
	})
}

// greet prints the console's address and commands to try, with the flags that this server requires.
func (c *upCmd) greet(stdout io.Writer, consoleURL string) {
	flags, address := "", secretfile.ClientAddress(c.Server.Listen, c.Server.TLSCert, c.Server.TLSKey)
	if address != "localhost:8433" {
		flags = " --server " + address
	}
	if c.Server.TLSCert != "" {
		flags += " --tls-ca " + c.Server.TLSCert // a certificate verifies itself, whoever signed it
	}
	if c.Server.TLSClientCA != "" {
		flags += " --tls-cert CLIENT_CERT --tls-key CLIENT_KEY"
	}
	if c.Server.Tokens != "" {
		flags += " --token-file TOKEN_FILE"
	}
	if c.Server.Tokens != "" && c.Server.TLSCert == "" && !isLocalTarget(address) {
		flags += " --insecure-token"
	}
	fmt.Fprintf(stdout, "\nTidemark listens on %s, its ClickHouse on %s.\n", c.Server.Listen, c.shownAddr)
	if consoleURL != "" {
		fmt.Fprintf(stdout, "Console: %s\n", consoleURL)
	}
	if c.URL == nil && !c.Kubernetes {
		fmt.Fprintln(stdout, "It needs data: start it with --kubernetes or --prometheus-url, or send your own as described in docs/api/own-data.md.")
	}
	fmt.Fprintf(stdout, "Try in another terminal:\n  %s savings%s\n  %[1]s list%[2]s --min-change 20\n  %[1]s explain%[2]s SERVICE\n\n", os.Args[0], flags)
}
