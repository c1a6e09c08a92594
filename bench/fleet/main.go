// Command fleet measures what a fleet in operation costs. The engine, the server, the sources and an agent run as processes of
// their own with default settings, while samples, sizes and OOM kills arrive through the API.
package main

import (
	"context"
	"encoding/json"
	"flag"
	"fmt"
	"log"
	"maps"
	"os"
	"slices"
	"text/tabwriter"
	"time"

	"github.com/tidemark-project/tidemark/bench/internal/testbed"
)

// period is how often the cron source has each service evaluated by default.
const period = 10 * time.Minute

// result is what is written as JSON: the figures of the large fleet, and those of a fleet a tenth its size.
type result struct {
	measurement
	CostGrowth float64     `json:"cost_growth"` // cores per service, of the large fleet over those of the small one
	Small      measurement `json:"small"`
}

// measurement is what one fleet came to. Its cost is the sum of its components.
type measurement struct {
	Services int `json:"services"`
	cost
	KillMedian  float64         `json:"kill_median_ms"` // from the call to the watcher
	KillP99     float64         `json:"kill_p99_ms"`
	UsageLag    float64         `json:"usage_lag_s"` // the longest time from a sample to its usage
	Components  map[string]cost `json:"components"`
	Samples     int64           `json:"samples"`
	Evaluations int64           `json:"evaluations"`
	Kills       int             `json:"kills"`
	Resizes     int64           `json:"resizes"`
	VPA         cost            `json:"vpa_model"`
}

type cost struct {
	Cores     float64 `json:"cores"`
	PeakBytes int64   `json:"peak_bytes"` // resident, since the start of the process
}

func main() {
	program := flag.String("tidemark", "tidemark", "the program to measure")
	services := flag.Int("services", 100_000, "how many services the large fleet has")
	duration := flag.Duration("duration", period, "how long each fleet is measured")
	out := flag.String("out", "", "file for the result as JSON")
	onlyVPA := flag.Bool("only-vpa", false, "only feed VPA's model, and print its cost")
	flag.Parse()
	log.SetFlags(log.Ltime)
	if *services < 10*probes || *duration < vpaInterval {
		log.Fatalf("--services must be at least %d, and --duration at least %s", 10*probes, vpaInterval)
	}
	if *onlyVPA {
		c, err := feedVPA(*services, *duration)
		if err == nil {
			err = json.NewEncoder(os.Stdout).Encode(c)
		}
		if err != nil {
			log.Fatal(err)
		}
		return
	}

	var fleets []measurement
	for _, size := range []int{*services, *services / 10} {
		m, err := measure(context.Background(), *program, size, *duration)
		if err == nil {
			m.VPA, err = measureVPA(size, *duration)
		}
		m.print()
		if err != nil {
			log.Fatal(err)
		}
		fleets = append(fleets, m)
	}
	large, small := fleets[0], fleets[1]
	r := result{measurement: large, Small: small, CostGrowth: large.Cores / float64(large.Services) / (small.Cores / float64(small.Services))}
	fmt.Printf("A service of the large fleet costs %.2f times as much CPU as one of the small fleet.\n", r.CostGrowth)
	if err := testbed.Save(*out, r); err != nil {
		log.Fatal(err)
	}
}

func (m measurement) print() {
	table := tabwriter.NewWriter(os.Stdout, 0, 0, 2, ' ', 0)
	fmt.Fprintf(table, "\n%d SERVICES\tCORES\tPEAK MB\n", m.Services)
	row := func(name string, c cost) { fmt.Fprintf(table, "%s\t%.3f\t%d\n", name, c.Cores, c.PeakBytes/1e6) }
	for _, name := range slices.Sorted(maps.Keys(m.Components)) {
		row(name, m.Components[name])
	}
	row("all", m.cost)
	row("VPA's model", m.VPA)
	_ = table.Flush()
	fmt.Printf("%d samples, %d evaluations, %d resizes. Usage lags by at most %.0f s.\n", m.Samples, m.Evaluations, m.Resizes, m.UsageLag)
	fmt.Printf("%d OOM kills reached the watcher in %.0f ms (median) and %.0f ms (p99).\n\n", m.Kills, m.KillMedian, m.KillP99)
}
