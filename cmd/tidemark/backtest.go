package main

import (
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
	"sync/atomic"
	"time"

	"github.com/tidemark-project/tidemark/internal/apiconv"
	"github.com/tidemark-project/tidemark/internal/clickhouse"
	tidemarkv1 "github.com/tidemark-project/tidemark/proto/tidemark/v1"
	"github.com/tidemark-project/tidemark/recommender"
	"github.com/tidemark-project/tidemark/recommender/backtest"
	"github.com/tidemark-project/tidemark/recommender/backtest/html"
	"github.com/tidemark-project/tidemark/recommender/policy"
	"github.com/tidemark-project/tidemark/recommender/size"
)

// backtestCmd replays usage.
type backtestCmd struct {
	Usage    []string `type:"existingfile" placeholder:"FILE" help:"CSV file with recorded usage, optionally gzipped. Columns: service, ts_unix, cpu_cores, mem_bytes."`
	Services []string `type:"existingfile" placeholder:"FILE" help:"CSV file with the sizes of the recorded services. Columns: service, prov_cpu_cores, prov_mem_bytes, and optionally limit_cpu_cores, limit_mem_bytes, container."`

	FromClickHouse bool              `name:"from-clickhouse" help:"Replay the usage in ClickHouse instead."`
	Days           int               `default:"30" placeholder:"DAYS" help:"Days of usage to read from ClickHouse."`
	ClickHouse     clickhouse.Config `embed:"" group:"ClickHouse"`

	Policy string   `type:"existingfile" placeholder:"FILE" help:"Policy file. By default the built-in policy."`
	Rule   []string `default:"policy" placeholder:"NAME" help:"Rules to compare: policy (from the policy file), balanced, lean, stable, or the baselines window-3h, window-30h (highest usage plus 15 %) and static-2x (twice the mean usage)."`

	HTML   string `name:"html" type:"path" placeholder:"FILE" help:"Also write a report with charts to this file."`
	Output string `short:"o" default:"table" enum:"table,wide,json" help:"Output format: table, wide (with the services that were sized worst) or json."`
}

// Help implements kong.HelpProvider.
func (c *backtestCmd) Help() string {
	return `The result shows how much CPU and memory would have been idle, how long services would have had too little, and how often
their sizes would have changed.`
}

// recording is usage to replay.
type recording struct {
	name   string
	source backtest.Source
}

// Run replays and prints.
func (c *backtestCmd) Run(ctx context.Context, stdout io.Writer) error {
	debug.SetGCPercent(400) // almost nothing outlives a decision, and there are millions
	var matched atomic.Bool
	contenders, err := c.contenders(&matched)
	if err != nil {
		return err
	}
	recordings, err := c.recordings(ctx)
	if err != nil {
		return err
	}
	var played []html.Recording
	var all []backtest.Result
	for _, r := range recordings {
		progress := newProgressBar(-1)
		results, err := backtest.Run(ctx, r.name, r.source, contenders, func(int) { _ = progress.Add(1) })
		progress.Close()
		if err != nil {
			return err
		}
		if results[0].Services == 0 {
			return fmt.Errorf("%s has no service with more than a day of usage", r.name)
		}
		played = append(played, html.Recording{Name: r.name, Results: results})
		all = append(all, results...)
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
		encoder := json.NewEncoder(stdout)
		encoder.SetIndent("", "  ")
		return encoder.Encode(all)
	}
	for _, r := range played {
		if err := c.print(stdout, r); err != nil {
			return err
		}
	}
	if c.Policy != "" && !matched.Load() {
		fmt.Fprintf(stdout, "\n%s has no policy for these services, by their names and labels, so its defaults were replayed.\n", c.Policy)
	}
	return nil
}

// contenders returns the rules to compare. They set matched when a service has another policy than the defaults.
func (c *backtestCmd) contenders(matched *atomic.Bool) ([]backtest.Contender, error) {
	policies, err := loadPolicies(c.Policy)
	if err != nil {
		return nil, err
	}
	defaults := policies.For("", nil)
	policyOf := func(service *backtest.Service) *recommender.Policy {
		main, isSidecar := apiconv.MainService(service.Name, &tidemarkv1.Workload{Container: service.Container})
		found := policies.For(main, service.Labels)
		hasPolicy := found != defaults
		if isSidecar {
			found = policies.ForSidecar(main, service.Container, service.Labels)
		}
		if hasPolicy || found.Name != defaults.Name {
			matched.Store(true)
		}
		return found
	}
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
			named, err := policy.Parse("--rule", []byte("defaults: {rule: "+name+"}"))
			if err != nil {
				return nil, fmt.Errorf("--rule: unknown rule %q: use policy, balanced, lean, stable, window-3h, window-30h or static-2x", name)
			}
			contenders = append(contenders, backtest.ByRule(name, nil, named.For("", nil).Rule, policyOf))
		}
	}
	return contenders, nil
}

// recordings returns the recordings to replay.
func (c *backtestCmd) recordings(ctx context.Context) ([]recording, error) {
	if c.FromClickHouse {
		return []recording{{"ClickHouse", c.stored(ctx)}}, nil
	}
	if len(c.Usage) == 0 {
		return nil, errors.New("nothing to replay: use --usage FILE or --from-clickhouse")
	}
	services, err := backtest.Services(c.Services...)
	if err != nil {
		return nil, err
	}
	var recordings []recording
	for _, path := range c.Usage {
		name, _, _ := strings.Cut(filepath.Base(path), ".")
		recordings = append(recordings, recording{name, backtest.Recording(path, services)})
	}
	return recordings, nil
}

// stored yields the usage of all services in ClickHouse. It assumes that each replica used as much as the busiest one.
func (c *backtestCmd) stored(ctx context.Context) backtest.Source {
	return func(yield func(*backtest.Service, error) bool) {
		db, err := clickhouse.Open(c.ClickHouse)
		if err != nil {
			yield(nil, err)
			return
		}
		defer db.Close()
		services, err := db.Services(ctx, time.Time{})
		if err != nil {
			yield(nil, err)
			return
		}
		begin := time.Now().AddDate(0, 0, -c.Days)
		slices.SortFunc(services, func(a, b clickhouse.Service) int { return strings.Compare(a.Name, b.Name) })
		for batch := range slices.Chunk(services, 50) {
			names := make([]string, len(batch))
			for i, service := range batch {
				names[i] = service.Name
			}
			histories, err := db.Histories(ctx, names, begin.Add(recommender.Window)) // all usage since the beginning
			if err != nil {
				yield(nil, err)
				return
			}
			for _, service := range batch {
				if h := histories[service.Name]; h != nil && len(h.Usage) > 0 && !yield(replayable(service, h.Usage), nil) {
					return
				}
			}
		}
	}
}

func replayable(service clickhouse.Service, usage []recommender.Slot) *backtest.Service {
	replicas := max(1, service.Size.Replicas)
	replayed := &backtest.Service{
		Name: service.Name, Labels: service.Labels, Limits: service.Limits, Container: service.Workload.GetContainer(),
		Provisioned: size.Size{CPUMillis: service.Size.CPUMillis, MemoryBytes: service.Size.MemoryBytes, Replicas: replicas},
	}
	length := int64(recommender.SlotLength / time.Second)
	for _, slot := range usage {
		replayed.Samples = append(replayed.Samples, backtest.Sample{
			Time: slot.Start + length, Seconds: length,
			CPUMillis: float64(slot.CPUMillis * replicas), CPUKnown: slot.CPUReplicas > 0,
			MemoryBytes: float64(slot.MemoryBytes * replicas), MemoryKnown: slot.MemoryReplicas > 0,
		})
	}
	return replayed
}

func (c *backtestCmd) print(stdout io.Writer, r html.Recording) error {
	first := r.Results[0]
	fmt.Fprintf(stdout, "%s: %d services, %.0f service-days; they used %.0f core-hours and %.0f GiB-hours\n",
		r.Name, first.Services, first.ServiceDays, first.UsedCoreHours, first.UsedGibibyteHours)
	var rules table
	rules.add("", "IDLE", "", "TOO LITTLE, MIN/DAY", "", "KILLS PER", "RESIZES", "GIVEN", "")
	rules.add("RULE", "CPU", "MEMORY", "CPU", "MEMORY", "1000 DAYS", "PER DAY", "CORE-H", "GIB-H")
	for _, result := range r.Results {
		rules.add(result.Recommender, share(result.CPUSlack), share(result.MemorySlack), decimal(result.CPUShortMinutes),
			decimal(result.MemoryShortMinutes), decimal(result.Kills), decimal(&result.Resizes),
			fmt.Sprintf("%.0f", result.CoreHours), fmt.Sprintf("%.0f", result.GibibyteHours))
	}
	if err := rules.flush(stdout); err != nil || c.Output != "wide" {
		return err
	}
	for _, result := range r.Results {
		fmt.Fprintf(stdout, "\nSized worst by %s:\n", result.Recommender)
		var worst table
		worst.add("SERVICE", "IDLE CPU", "IDLE MEMORY", "TOO LITTLE, MIN/DAY", "KILLS", "RESIZES PER DAY")
		for _, service := range result.Worst {
			worst.add(service.Service, share(service.CPUSlack), share(service.MemorySlack), decimal(&service.ShortMinutes),
				fmt.Sprint(service.Kills), decimal(&service.Resizes))
		}
		if err := worst.flush(stdout); err != nil {
			return err
		}
	}
	return nil
}

// share prints a part of a whole, or a dash if it is not known.
func share(of *float64) string {
	if of == nil {
		return "-"
	}
	return fmt.Sprintf("%.1f%%", 100**of)
}

// decimal prints a number, or a dash if it is not known.
func decimal(number *float64) string {
	if number == nil {
		return "-"
	}
	return fmt.Sprintf("%.2f", *number)
}
