// Command elastic plays recorded demand for CPU against Tidemark's detector and recommender, and against other autoscalers. The loop
// is closed: a limit cuts usage off, and Tidemark sees only what a source would.
//
// Each series is one Guaranteed pod that starts with the peak of its first day, and at least two cores. It is scraped every 15 seconds,
// its counters are 10 seconds old, and a resize takes 5 seconds. The node has room, there is no brake, and the first two days are
// not scored. Throttling is computed; no kernel takes part.
package main

import (
	"encoding/json"
	"errors"
	"flag"
	"fmt"
	"io"
	"log"
	"math"
	"os"
	"path/filepath"
	"runtime"
	"slices"
	"strings"
	"text/tabwriter"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/tidemark-project/tidemark/recommender/backtest"
)

const (
	warmup      = 2 * day
	minFirstCPU = 2000
	extension   = ".csv.gz"
)

type config struct {
	traces, out                string
	contenders, sources, apart string // names with commas between them
	jitter                     float64
	each, resizes              bool
}

func main() {
	var c config
	flag.StringVar(&c.traces, "traces", "", "folder of recorded usage; if it has a subfolder named fast, that is read instead (required)")
	flag.StringVar(&c.out, "out", "", "file for the results, as JSON")
	flag.StringVar(&c.contenders, "contenders", "", "play only these, such as balanced,live")
	flag.StringVar(&c.sources, "sources", "", "play only these files, such as microsoft,smd")
	flag.StringVar(&c.apart, "apart", "nasa", "sources that are left out of the joint rows")
	flag.Float64Var(&c.jitter, "jitter", 0, "deviation of demand between CFS periods, as a share of it; 1 throttles at low usage")
	flag.BoolVar(&c.each, "each", false, "also print a row for each series")
	flag.BoolVar(&c.resizes, "resizes", false, "also print each resize with its cause")
	flag.Parse()
	log.SetFlags(0)
	if err := c.run(os.Stdout); err != nil {
		log.Fatal(err)
	}
}

// row is the score of a contender on the series of a source.
type row struct {
	Source      string  `json:"source"`
	Name        string  `json:"name"`
	Description string  `json:"description"`
	Jitter      float64 `json:"jitter"`
	score
}

func (c *config) run(stdout io.Writer) error {
	chosen, err := choose(contenders, c.contenders, func(c contender) string { return c.name })
	if err != nil {
		return fmt.Errorf("--contenders: %w", err)
	}
	paths, err := c.findRecordings()
	if err != nil {
		return err
	}
	var rows []row
	for _, path := range paths {
		recording, err := readRecording(path)
		if err != nil {
			return err
		}
		for _, contender := range chosen {
			total := c.play(stdout, recording, contender)
			rows = append(rows, row{sourceOf(path), contender.name, contender.description, c.jitter, total})
		}
	}
	printRows(stdout, append(c.jointRows(rows, chosen), rows...))
	for _, contender := range chosen {
		fmt.Fprintf(stdout, "%s: %s\n", contender.name, contender.description)
	}
	return c.writeRows(rows)
}

// choose returns the items in a list of names, or all of them if the list is empty.
func choose[T any](all []T, list string, nameOf func(T) string) (chosen []T, err error) {
	if list == "" {
		return all, nil
	}
	var names []string
	for _, item := range all {
		names = append(names, nameOf(item))
	}
	for name := range strings.SplitSeq(list, ",") {
		i := slices.Index(names, name)
		if i < 0 {
			return nil, fmt.Errorf("there is no %q: choose from %s", name, strings.Join(names, ","))
		}
		chosen = append(chosen, all[i])
	}
	return chosen, nil
}

func sourceOf(path string) string { return strings.TrimSuffix(filepath.Base(path), extension) }

func (c *config) findRecordings() ([]string, error) {
	if c.traces == "" {
		return nil, errors.New("name the recordings with --traces DIR: docs/reference/evidence.md says where to get them")
	}
	for _, folder := range []string{"fast", "."} {
		paths, err := filepath.Glob(filepath.Join(c.traces, folder, "*"+extension))
		if err != nil {
			return nil, err
		}
		if len(paths) > 0 {
			return choose(paths, c.sources, sourceOf)
		}
	}
	return nil, fmt.Errorf("%s has no recordings (NAME%s): docs/reference/evidence.md says where to get them", c.traces, extension)
}

// series is the demand of one service, by tick.
type series struct {
	name   string
	demand []float64
}

// readRecording returns the series of a file. Each sample holds until the next one.
func readRecording(path string) (recording []series, err error) {
	for service, err := range backtest.Recording(path, nil) {
		if err != nil {
			return nil, err
		}
		samples := slices.DeleteFunc(service.Samples, func(s backtest.Sample) bool { return !s.CPUKnown })
		var demand []float64
		for _, sample := range samples {
			at := int(sample.Time-samples[0].Time) / tick
			for len(demand) < at {
				demand = append(demand, demand[len(demand)-1])
			}
			demand = append(demand[:at], sample.CPUMillis)
		}
		if len(demand) <= warmup/tick {
			return nil, fmt.Errorf("%s: %s needs more than two days of CPU usage, as the first two are not scored", path, service.Name)
		}
		recording = append(recording, series{service.Name, demand})
	}
	if len(recording) == 0 {
		return nil, fmt.Errorf("%s has no series", path)
	}
	return recording, nil
}

// play returns a contender's score on a recording, and prints the details that the flags ask for.
func (c *config) play(stdout io.Writer, recording []series, contender contender) (total score) {
	rows, resizes := make([]row, len(recording)), make([][]resize, len(recording))
	var group errgroup.Group
	group.SetLimit(runtime.GOMAXPROCS(0))
	for i, s := range recording {
		group.Go(func() error {
			first := int64(math.Ceil(max(minFirstCPU, slices.Max(s.demand[:day/tick]))))
			p := &pod{demand: s.demand, limit: first, phase: i * 235 % sweepInterval, jitter: c.jitter}
			p.run(contender.newSizer)
			rows[i], resizes[i] = row{Source: s.name, Name: contender.name, score: p.scoreFrom(warmup)}, p.resizes
			return nil
		})
	}
	_ = group.Wait() // No run fails.
	for i, row := range rows {
		total.add(row.score)
		if c.resizes {
			for _, r := range resizes[i] {
				fmt.Fprintf(stdout, "%s %s %s %6dm %s\n", row.Source, row.Name, timeOf(r.time).Format(time.DateTime), r.limit, r.cause)
			}
		}
	}
	if c.each {
		printRows(stdout, rows)
	}
	return total
}

// jointRows returns each contender's score on all sources together, without those that are reported apart.
func (c *config) jointRows(rows []row, chosen []contender) (joint []row) {
	for _, contender := range chosen {
		var sources []string
		var total score
		for _, r := range rows {
			if r.Name == contender.name && !slices.Contains(strings.Split(c.apart, ","), r.Source) {
				sources = append(sources, r.Source)
				total.add(r.score)
			}
		}
		if len(sources) > 1 {
			joint = append(joint, row{Source: strings.Join(sources, "+"), Name: contender.name, score: total})
		}
	}
	return joint
}

func printRows(stdout io.Writer, rows []row) {
	table := tabwriter.NewWriter(stdout, 0, 0, 2, ' ', 0)
	fmt.Fprintln(table, "SOURCE\tSIZED BY\tSERIES\tUNSERVED\tIDLE\tCORES\tRESIZES/DAY\tSIGNALS/DAY\tSHORT MIN/DAY")
	for _, r := range rows {
		fmt.Fprintf(table, "%s\t%s\t%d\t%.3f %%\t%.1f %%\t%.2f\t%.1f\t%.1f\t%.1f\n",
			r.Source, r.Name, r.Series, 100*r.Unserved, 100*r.Idle, r.Cores, r.Resizes, r.Signals, r.ShortMinutes)
	}
	table.Flush()
	fmt.Fprintln(stdout)
}

func (c *config) writeRows(rows []row) error {
	if c.out == "" {
		return nil
	}
	content, err := json.MarshalIndent(rows, "", "  ")
	if err != nil {
		return err
	}
	if err := os.MkdirAll(filepath.Dir(c.out), 0o755); err != nil {
		return err
	}
	return os.WriteFile(c.out, append(content, '\n'), 0o644)
}
