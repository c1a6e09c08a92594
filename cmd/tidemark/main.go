// Command tidemark contains the server, which computes recommendations, the sources that collect its data, the agents that apply the
// recommendations, and the command-line client.
package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net/url"
	"os"
	"os/signal"
	"reflect"
	"strings"
	"syscall"
	"time"

	"github.com/alecthomas/kong"
	"github.com/prometheus/common/model"

	"github.com/tidemark-project/tidemark/internal/input/yamlfile"
	"github.com/tidemark-project/tidemark/internal/model/sentence"
	"github.com/tidemark-project/tidemark/internal/text/printable"
)

// version is set by the build.
var version = "unknown"

// cli is the command line. The library kong builds the commands and flags from its fields and their tags, and calls the Run method of the
// selected command.
type cli struct {
	Demo   demoCmd   `cmd:"" group:"report" help:"Run everything on a simulated or recorded fleet."`
	Scan   scanCmd   `cmd:"" group:"report" help:"Read a Prometheus once, and print what to resize. It needs no server."`
	Export exportCmd `cmd:"" group:"report" help:"Write the recommended sizes into a Git repository, or print them as patches."`

	Status  statusCmd  `cmd:"" group:"observe" help:"Show the status of the server. Exits with 1 if there are problems."`
	List    listCmd    `cmd:"" group:"observe" help:"List recommendations."`
	Get     getCmd     `cmd:"" group:"observe" help:"Show the recommendations for services."`
	Explain explainCmd `cmd:"" group:"observe" help:"Explain how the recommendation for a service was computed."`
	Savings savingsCmd `cmd:"" group:"observe" help:"Compare requests with recommended sizes, and estimate the savings in nodes."`

	Policy  policyCmd  `cmd:"" group:"apply" help:"Write and test policy files, which say how services are sized and what is applied."`
	History historyCmd `cmd:"" group:"apply" help:"List the changes, signals, holds and pins of a service."`
	Watch   watchCmd   `cmd:"" group:"apply" help:"Show recommendations as they change."`

	Hold      holdCmd      `cmd:"" group:"decide" help:"Stop all changes of a service, a pattern or the fleet."`
	Pin       pinCmd       `cmd:"" group:"decide" help:"Give services a size, or keep the present one."`
	Undo      undoCmd      `cmd:"" group:"decide" help:"Bring back the size from before Tidemark's last change, and pin it."`
	Release   releaseCmd   `cmd:"" group:"decide" help:"End holds and pins."`
	Overrides overridesCmd `cmd:"" group:"decide" aliases:"holds,pins" help:"List holds and pins."`

	Token tokenCmd `cmd:"" group:"teams" help:"Create a token for a program or person that calls the server."`

	Up     upCmd     `cmd:"" group:"run" help:"Run the server, its sources and ClickHouse in one process."`
	Server serverCmd `cmd:"" group:"run" help:"Run the server, which evaluates services and serves the API."`
	Source sourceCmd `cmd:"" group:"run" help:"Run a source, which requests evaluations or collects data."`
	Agent  agentCmd  `cmd:"" group:"run" help:"Run an agent, which applies recommendations."`

	Certificate certificateCmd `cmd:"" group:"run" help:"Keep a certificate for the server in a Kubernetes Secret, as the chart does under Argo CD."`

	Backup     backupCmd     `cmd:"" group:"data" help:"Write the data of the embedded ClickHouse to a file."`
	Restore    restoreCmd    `cmd:"" group:"data" help:"Restore the data of the embedded ClickHouse from a backup."`
	Delete     deleteCmd     `cmd:"" group:"data" help:"Delete services that no longer exist."`
	Discard    discardCmd    `cmd:"" group:"data" help:"Discard the signals, settings and other input that a faulty source has reported."`
	SQL        sqlCmd        `cmd:"" group:"data" name:"sql" help:"Run SQL on the tables."`
	Schema     schemaCmd     `cmd:"" group:"data" help:"Print, create or check the tables in ClickHouse."`
	Clickhouse clickhouseCmd `cmd:"" group:"data" help:"Run an embedded ClickHouse for development."`

	Evaluate  evaluateCmd  `cmd:"" group:"programs" help:"Evaluate services now and show the new recommendations."`
	Enqueue   enqueueCmd   `cmd:"" group:"programs" help:"Ask for an evaluation of services, without waiting for it."`
	Queue     queueCmd     `cmd:"" group:"programs" help:"List services that are waiting for an evaluation, being evaluated or failing."`
	Schedules schedulesCmd `cmd:"" group:"programs" aliases:"schedule" help:"Check schedule files, which define when services are evaluated."`
	Runs      runsCmd      `cmd:"" group:"programs" help:"List the runs of schedules."`
	Report    reportCmd    `cmd:"" group:"programs" help:"Tell the server, as an agent does, whether a recommendation was applied."`

	Backtest   backtestCmd   `cmd:"" group:"rest" help:"Replay recorded usage to see how well services would have been sized."`
	Completion completionCmd `cmd:"" group:"rest" help:"Print a shell completion script."`
	Complete   completeCmd   `cmd:"" group:"rest" hidden:"" name:"__complete"`
	Version    versionCmd    `cmd:"" group:"rest" help:"Show the versions of this program and the server."`

	Config    string     `placeholder:"FILE" group:"Global" help:"Read flags from this YAML file, such as \"server: tidemark.example:8433\"."`
	LogLevel  slog.Level `default:"info" group:"Global" help:"Log level: debug, info, warn or error."`
	LogFormat string     `default:"text" enum:"text,json" group:"Global" help:"Log format: ${enum}."`

	ShowVersion kong.VersionFlag `name:"version" env:"-" group:"Global" help:"Show the version of this program."`

	config config // the flags from config files
}

// BeforeResolve is called by kong once the command and --config are known.
func (c *cli) BeforeResolve(ctx *kong.Context) error {
	ctx.AddResolver(&c.config)
	return c.config.load(ctx)
}

const description = `Tidemark recommends CPU, memory and replicas for every service of a fleet.
The guide docs/start/kubernetes.md leads from the installation to rescues, scale-downs and teams.

Every flag can also be set by an environment variable, such as TIDEMARK_LOG_LEVEL for --log-level, or in %s.`

func main() {
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	// The first signal begins a graceful shutdown. A second later the handler is removed, so that another Ctrl-C ends the process at once.
	context.AfterFunc(ctx, func() { time.AfterFunc(time.Second, stop) })
	os.Exit(run(ctx, os.Args[1:], os.Stdout, os.Stderr))
}

// run runs the command that the arguments name, prints its error and returns the exit status.
func run(ctx context.Context, args []string, stdout, stderr io.Writer) int {
	var flags cli
	// kong would call os.Exit after --help or --version. Here it only sets exited, so that run always returns.
	exited := false
	parser, err := newParser(&flags, kong.Writers(stdout, stderr), kong.Exit(func(int) { exited = true }))
	if err != nil {
		return fail(stderr, err)
	}
	if len(args) == 0 {
		args = []string{"--help"}
	} else if args[0] == "help" {
		args = append([]string{"--help"}, args[1:]...)
	}
	command, err := parser.Parse(args)
	if exited { // after --help or --version
		return 0
	}
	if err != nil {
		return fail(stderr, err)
	}
	// kong passes the bound values to the parameters of a command's Run method, by their types.
	command.BindTo(ctx, (*context.Context)(nil))
	command.BindTo(stdout, (*io.Writer)(nil))
	logger := newLogger(stderr, flags.LogLevel, flags.LogFormat)
	slog.SetDefault(logger) // for packages that are given none
	command.Bind(logger)
	for _, warning := range flags.config.warnings {
		logger.WarnContext(ctx, "a security setting may be missing", "cause", warning)
	}
	limitHeap(heapShare) // Derives GOMEMLIMIT from the container's memory limit.
	err = command.Run()
	if ctx.Err() != nil && errors.Is(err, context.Canceled) {
		if group := command.Selected().ClosestGroup(); group != nil && group.Key == "run" {
			return 0 // servers, sources and agents are meant to run until they are stopped
		}
		return 130 // the status that a shell reports after Ctrl-C
	}
	if err != nil {
		return fail(stderr, err)
	}
	return 0
}

func newParser(flags *cli, options ...kong.Option) (*kong.Kong, error) {
	return kong.New(flags, append(options,
		kong.Name("tidemark"),
		kong.Description(fmt.Sprintf(description, defaultConfigFile())),
		kong.DefaultEnvars("TIDEMARK"),
		kong.Vars{"version": "tidemark " + version, "kubeconfig_help": kubeconfigHelp, "engine_help": engineHelp},
		kong.Vars{"states": strings.Join(sentence.States, ",")},
		kong.TypeMapper(reflect.TypeFor[time.Duration](), durationMapper(yamlfile.ParsePositiveDuration)), // intervals and timeouts
		kong.TypeMapper(reflect.TypeFor[model.Duration](), durationMapper(yamlfile.ParseDuration)),
		kong.TypeMapper(reflect.TypeFor[*url.URL](), kong.MapperFunc(readURL)),
		kong.ConfigureHelp(kong.HelpOptions{Compact: true, NoExpandSubcommands: true}),
		kong.ValueFormatter(formatHelp),
		kong.PostBuild(adaptServerFlagsToUp),
		kong.ExplicitGroups([]kong.Group{
			{Key: "report", Title: "1. Get a report, without installing anything:"},
			{Key: "observe", Title: "2. Observe a fleet:"},
			{Key: "apply", Title: "3. Turn on rescues and then scale-downs, and follow them:"},
			{Key: "decide", Title: "4. Overrule Tidemark when you have to:"},
			{Key: "teams", Title: "5. Give teams access:"},
			{Key: "run", Title: "Components, which the Helm chart runs for you:"},
			{Key: "data", Title: "Stored data:"},
			{Key: "programs", Title: "The queue, schedules and your own programs:"},
			{Key: "rest", Title: "Other commands:"},
		}),
	)...)
}

// formatHelp returns the help text of a flag. kong shows a default as --flag=VALUE, but not if the flag has a placeholder. In that case,
// formatHelp appends the default to the text.
func formatHelp(value *kong.Value) string {
	if value.Flag == nil || value.Flag.PlaceHolder == "" || value.Default == "" {
		return value.Help
	}
	return fmt.Sprintf("%s By default %s.", value.Help, value.Default)
}

func newLogger(stderr io.Writer, level slog.Level, format string) *slog.Logger {
	options := &slog.HandlerOptions{Level: level}
	if format == "json" {
		return slog.New(slog.NewJSONHandler(printable.JSONWriter{Out: stderr}, options))
	}
	return slog.New(slog.NewTextHandler(stderr, options))
}
