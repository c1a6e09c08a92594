package main

import (
	"bufio"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"runtime/debug"
	"slices"
	"strings"
	"time"

	"github.com/tidemark-project/tidemark/internal/report"
	"github.com/tidemark-project/tidemark/internal/scan/recording"
	"github.com/tidemark-project/tidemark/internal/text/phrase"
	"github.com/tidemark-project/tidemark/internal/text/printable"
	"github.com/tidemark-project/tidemark/recommender"
	"github.com/tidemark-project/tidemark/recommender/backtest"
	"github.com/tidemark-project/tidemark/recommender/backtest/html"
	"github.com/tidemark-project/tidemark/recommender/policy"
	"github.com/tidemark-project/tidemark/server/whatif"
)

// backtestCmd is `tidemark backtest`. It replays recorded usage through one or more rules, and compares how well each would have sized the
// services. A service is one container of a workload, and a rule computes its size from its usage.
type backtestCmd struct {
	Usage    []string `type:"existingfile" placeholder:"FILE" help:"CSV file with recorded usage, optionally gzipped. Columns: service, ts_unix, cpu_cores, mem_bytes."`
	Services []string `type:"existingfile" placeholder:"FILE" help:"CSV file with the requests of the recorded services. Columns: service, prov_cpu_cores, prov_mem_bytes, and optionally limit_cpu_cores, limit_mem_bytes, container. Other columns are labels."`

	CPUUsage    []string `name:"cpu-usage" type:"existingfile" placeholder:"FILE" help:"CPU usage in cores: a CSV export of Grafana, or the JSON of a Prometheus range query."`
	MemoryUsage []string `type:"existingfile" placeholder:"FILE" help:"Memory usage in bytes, in the same formats. It is replayed together with --cpu-usage."`

	FromClickHouse bool            `name:"from-clickhouse" help:"Replay the usage in ClickHouse instead."`
	Days           int             `default:"30" placeholder:"DAYS" help:"Days of usage to read from ClickHouse."`
	ClickHouse     clickhouseFlags `embed:"" group:"ClickHouse"`

	Policy string   `type:"existingfile" placeholder:"FILE" help:"Policy file. By default the built-in policy."`
	Rule   []string `default:"policy" placeholder:"NAME" help:"Rules to compare: policy (from the policy file), balanced, lean, live, burstable, stable, or the baselines window-3h, window-30h (highest usage plus 15 %) and static-2x (twice the mean usage)."`

	HTML   string `name:"html" type:"path" placeholder:"FILE" help:"Also write a report with charts to this file."`
	Output string `short:"o" default:"table" enum:"table,wide,json" help:"Output format: table, wide (with the services that were sized worst) or json."`
}

// Help implements kong.HelpProvider.
func (c *backtestCmd) Help() string {
	return `The result shows how much CPU and memory would have been idle, how long usage would have exceeded requests, and how often
their sizes would have changed.`
}

// namedRecording is usage to replay.
type namedRecording struct {
	name   string
	source backtest.Source
}

// Run replays and prints.
func (c *backtestCmd) Run(ctx context.Context, stdout io.Writer, notes notes) error {
	// A replay makes millions of decisions, whose allocations nearly all become garbage at once. Collecting less often saves time.
	debug.SetGCPercent(400)
	policies, err := policy.Load(c.Policy, "")
	if err != nil {
		return err
	}
	contenders, err := c.contenders(policies)
	if err != nil {
		return err
	}
	// checks sees the input while it is read, and collects warnings about data that may not mean what the user thinks.
	checks := recording.NewChecks(policies)
	recordings, err := c.recordings(ctx, checks)
	if err != nil {
		return err
	}
	var played []html.Recording
	var all []backtest.Result
	for _, r := range recordings {
		progress := newProgressBar(-1) // The number of services is not known yet.
		results, err := backtest.Run(ctx, r.name, checks.Inspect(r.source), contenders, func() { _ = progress.Add(1) })
		progress.Close()
		if err != nil {
			return err
		}
		if results[0].Services == 0 { // There is a result for each rule, and all cover the same services.
			return fmt.Errorf("%s has no service with more than a day of usage", r.name)
		}
		played = append(played, html.Recording{Name: r.name, Results: results})
		all = append(all, results...)
	}
	for _, warning := range checks.Warnings() {
		notes.printf("warning: %s", warning)
	}
	if unused := checks.UnusedLabels(); len(unused) > 0 {
		notes.printf("note: columns of --services that are read as labels, which no policy selects by: %s", phrase.List(unused, 20))
	}
	if c.HTML != "" {
		page, err := html.Render(time.Now(), played)
		if err == nil {
			err = os.WriteFile(c.HTML, page, 0o644)
		}
		if err != nil {
			return fmt.Errorf("write the report: %w", err)
		}
	}
	if c.Output == "json" {
		encoder := json.NewEncoder(printable.JSONWriter{Out: stdout})
		encoder.SetIndent("", "  ")
		return encoder.Encode(all)
	}
	out := bufio.NewWriter(stdout)
	for _, r := range played {
		c.print(out, r)
	}
	if c.Policy != "" && !checks.HasMatched() {
		fmt.Fprintln(out)
		printLine(out, "%s has no policy for these services, by their names and labels, so its defaults were replayed.", c.Policy)
	}
	return out.Flush()
}

// contenders returns the ways of sizing that --rule names: the policy file as it is, a simple baseline, or one of Tidemark's rules.
func (c *backtestCmd) contenders(policies *policy.Set) ([]backtest.Contender, error) {
	policyOf := func(service *backtest.Service) *recommender.Policy { return recording.PolicyFor(policies, service) }
	var contenders []backtest.Contender
	for _, name := range c.Rule {
		switch name {
		case "policy":
			contenders = append(contenders, backtest.ByPolicy(name, nil, policyOf))
		case "window-3h":
			contenders = append(contenders, backtest.Window(name, 3*time.Hour, policyOf))
		case "window-30h":
			contenders = append(contenders, backtest.Window(name, 30*time.Hour, policyOf))
		case "static-2x":
			contenders = append(contenders, backtest.Static(name, policyOf))
		default:
			// Only the parser of policy files knows the rules by name. So the name is put into a minimal file, and the rule is taken from
			// the file's default policy.
			named, err := policy.Parse("--rule", []byte("defaults: {rule: "+name+"}"), "")
			if err != nil {
				return nil, fmt.Errorf("--rule: unknown rule %q: use policy, balanced, lean, live, burstable, stable, window-3h, window-30h or static-2x", name)
			}
			contenders = append(contenders, backtest.ByRule(name, nil, named.ForMain("", "", nil).Rule, policyOf))
		}
	}
	return contenders, nil
}

// recordings returns the recordings to replay.
func (c *backtestCmd) recordings(ctx context.Context, checks *recording.Checks) ([]namedRecording, error) {
	if c.FromClickHouse {
		return []namedRecording{{"ClickHouse", whatif.Recording(ctx, c.ClickHouse.Config, time.Now().AddDate(0, 0, -c.Days))}}, nil
	}
	// Each file of --usage is a recording of its own. The exports from Grafana or Prometheus together make one more.
	exports := slices.Concat(c.CPUUsage, c.MemoryUsage)
	if len(c.Usage) == 0 && len(exports) == 0 {
		return nil, errors.New("nothing to replay: use --usage, --cpu-usage, --memory-usage or --from-clickhouse")
	}
	services, err := checks.ReadServices(c.Services)
	if err != nil {
		return nil, err
	}
	var recordings []namedRecording
	add := func(path string, files backtest.Files) {
		name, _, _ := strings.Cut(filepath.Base(path), ".")
		recordings = append(recordings, namedRecording{name, files.Recording(ctx, services)})
	}
	for _, path := range c.Usage {
		add(path, backtest.Files{Usage: []string{path}})
	}
	if len(exports) > 0 {
		checks.BothResources = len(c.CPUUsage) > 0 && len(c.MemoryUsage) > 0
		add(exports[0], backtest.Files{CPU: c.CPUUsage, Memory: c.MemoryUsage})
	}
	return recordings, nil
}

func (c *backtestCmd) print(stdout io.Writer, r html.Recording) {
	first := r.Results[0]
	printLine(stdout, "%s: %d services, %.0f service-days; they used %.0f core-hours and %.0f GiB-hours",
		r.Name, first.Services, first.ServiceDays, first.UsedCoreHours, first.UsedGibibyteHours)
	var rules report.Table
	rules.Add("", "IDLE", "", "TOO LITTLE, MIN/DAY", "", "KILLS PER", "RESIZES", "GIVEN", "")
	rules.Add("RULE", "CPU", "MEMORY", "CPU", "MEMORY", "1000 DAYS", "PER DAY", "CORE-H", "GIB-H")
	for _, result := range r.Results {
		rules.Add(result.Recommender, share(result.CPUSlack), share(result.MemorySlack), decimal(result.CPUShortMinutes),
			decimal(result.MemoryShortMinutes), decimal(result.Kills), decimal(&result.Resizes),
			fmt.Sprintf("%.0f", result.CoreHours), fmt.Sprintf("%.0f", result.GibibyteHours))
	}
	fmt.Fprint(stdout, &rules)
	if c.Output != "wide" {
		return
	}
	for _, result := range r.Results {
		fmt.Fprintln(stdout)
		printLine(stdout, "Sized worst by %s:", result.Recommender)
		var worst report.Table
		worst.Add("SERVICE", "IDLE CPU", "IDLE MEMORY", "TOO LITTLE, MIN/DAY", "KILLS", "RESIZES PER DAY")
		for _, service := range result.Worst {
			worst.Add(service.Service, share(service.CPUSlack), share(service.MemorySlack), decimal(&service.ShortMinutes),
				fmt.Sprint(service.Kills), decimal(&service.Resizes))
		}
		fmt.Fprint(stdout, &worst)
	}
}

// share prints a part of a whole, or a dash if it is not known.
func share(fraction *float64) string {
	if fraction == nil {
		return "-"
	}
	return fmt.Sprintf("%.1f%%", 100*(*fraction))
}

// decimal prints a number, or a dash if it is not known.
func decimal(number *float64) string {
	if number == nil {
		return "-"
	}
	return fmt.Sprintf("%.2f", *number)
}
