// Command fleet measures what a fleet in operation costs. The engine, the server, the sources and an agent run as processes of
// their own with default settings, while samples, sizes and OOM kills arrive through the API.
//
// The release and this build run in turn: with the large fleet, with a tenth of it, and with that tenth from many small sources.
// An insert costs ClickHouse about the same however few samples it has, so the last case shows whether small calls share inserts.
// The small fleet costs much for its size, because its agent makes nearly as many changes and its batches are small.
//
// Last, both start on a tenth of the large fleet that is 8 and then 90 days old, and make two sweeps; see past.go. The old fleet should
// cost at most twice the CPU and 1.3 times the memory of the young one, and stay within the chart's memory limit.
//
// An idle `tidemark up` should run at most 45 statements a minute; see idle.go.
//
// The goals for 100,000 services on two cores are 1.5 cores, 3 GB, 120 s from a sample to its usage, and 500 ms (p99) from an OOM
// kill to the watcher. A service should cost at most 1.2 times as much CPU as in the small fleet.
package main

import (
	"cmp"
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

// result is what is written as JSON: the figures of this build, and their ratios to those of the release.
type result struct {
	fleets
	CostGrowth float64 `json:"cost_growth"` // cores per service, of the large fleet over those of the small one

	Release                 fleets  `json:"release"`
	CoresOverRelease        float64 `json:"cores_over_release"`
	SmallCoresOverRelease   float64 `json:"small_cores_over_release"`
	SourcesCoresOverRelease float64 `json:"sources_cores_over_release"`
	KillMedianOverRelease   float64 `json:"kill_median_over_release"`
	WrittenOverRelease      float64 `json:"written_over_release"`
	SmallWrittenOverRelease float64 `json:"small_written_over_release"`

	OldSweepOverYoung float64 `json:"old_sweep_over_young"`
	OldBytesOverYoung float64 `json:"old_bytes_over_young"`
}

// fleets holds the figures of the large fleet, of a fleet a tenth its size, and of that with many small sources.
type fleets struct {
	measurement
	Small   measurement `json:"small"`
	Sources measurement `json:"sources"`

	Young agedMeasurement `json:"young"`
	Old   agedMeasurement `json:"old"`

	Idle idleMeasurement `json:"idle"`
}

// setup is one run: a program and a fleet.
type setup struct {
	program           string
	services, sources int
	duration          time.Duration
}

// smallSources is how many sources share the small fleet in its second run.
const smallSources = 100

// measurement is what one fleet came to. Its cost is the sum of its components.
type measurement struct {
	Services int `json:"services"`
	cost
	KillMedian   float64         `json:"kill_median_ms"` // from the call to the watcher
	KillP99      float64         `json:"kill_p99_ms"`
	UsageLag     float64         `json:"usage_lag_s"` // the longest time from a sample to its usage
	DiskBytes    int64           `json:"disk_bytes"`  // when the tables have reached their retention
	WrittenBytes int64           `json:"written_bytes_per_day"`
	Components   map[string]cost `json:"components"`
	Samples      int64           `json:"samples"`
	Evaluations  int64           `json:"evaluations"`
	Kills        int             `json:"kills"`
	Resizes      int64           `json:"resizes"`
	VPA          cost            `json:"vpa_model"`
	Undone       string          `json:"undone,omitempty"` // work that it did not keep up with
}

type cost struct {
	Cores     float64 `json:"cores"`
	PeakBytes int64   `json:"peak_bytes"` // resident, since the start of the process
}

func main() {
	program := flag.String("tidemark", "tidemark", "the program to measure")
	release := flag.String("release", "", "an earlier release to measure in turn, on the same fleets")
	only := flag.String("only", "", "measure only this fleet: large, small, sources, old or idle")
	days := flag.Int("days", 90, "the age of the old fleet")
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

	var r result
	for _, fleet := range []struct {
		name              string
		services, sources int
		build, release    *measurement
	}{
		{"large", *services, (*services + clusterSize - 1) / clusterSize, &r.measurement, &r.Release.measurement},
		{"small", *services / 10, (*services/10 + clusterSize - 1) / clusterSize, &r.Small, &r.Release.Small},
		{"sources", *services / 10, min(smallSources, *services/10), &r.Sources, &r.Release.Sources},
	} {
		if *only != "" && *only != fleet.name {
			continue
		}
		vpa, err := measureVPA(fleet.services, *duration)
		if err != nil {
			log.Fatal(err)
		}
		if *release != "" {
			*fleet.release = mustMeasure(setup{*release, fleet.services, fleet.sources, *duration}, vpa)
		}
		*fleet.build = mustMeasure(setup{*program, fleet.services, fleet.sources, *duration}, vpa)
	}
	if *only == "" || *only == "old" {
		r.measureAges(*program, *release, *services/10, *days)
	}
	if *only == "" || *only == "idle" {
		if *release != "" {
			r.Release.Idle = mustMeasureIdle(*release, *duration)
		}
		r.Idle = mustMeasureIdle(*program, *duration)
	}
	r.CostGrowth = ratio(r.Cores*float64(r.Small.Services), r.Small.Cores*float64(r.Services))
	r.CoresOverRelease, r.KillMedianOverRelease = ratio(r.Cores, r.Release.Cores), ratio(r.KillMedian, r.Release.KillMedian)
	r.SmallCoresOverRelease, r.SourcesCoresOverRelease = ratio(r.Small.Cores, r.Release.Small.Cores), ratio(r.Sources.Cores, r.Release.Sources.Cores)
	r.WrittenOverRelease = ratio(float64(r.WrittenBytes), float64(r.Release.WrittenBytes))
	r.SmallWrittenOverRelease = ratio(float64(r.Small.WrittenBytes), float64(r.Release.Small.WrittenBytes))
	for _, figure := range []struct {
		name  string
		ratio float64
	}{
		{"CPU for a service, of the large fleet over the small one", r.CostGrowth},
		{"Cores of the large fleet over the release", r.CoresOverRelease},
		{"Cores of the small fleet over the release", r.SmallCoresOverRelease},
		{"Cores with small sources over the release", r.SourcesCoresOverRelease},
		{"Median answer to a kill over the release", r.KillMedianOverRelease},
		{"Bytes written for the large fleet over the release", r.WrittenOverRelease},
		{"Bytes written for the small fleet over the release", r.SmallWrittenOverRelease},
	} {
		if figure.ratio > 0 {
			fmt.Printf("%s: %.2f\n", figure.name, figure.ratio)
		}
	}
	if err := testbed.Save(*out, r); err != nil {
		log.Fatal(err)
	}
	if undone := cmp.Or(r.Undone, r.Small.Undone, r.Sources.Undone); undone != "" {
		log.Fatalf("This build left work undone, so its figures are too low; on a slow machine, try fewer --services: %s", undone)
	}
}

// measureAges measures a young and an old fleet. The release may be empty.
func (r *result) measureAges(program, release string, services, days int) {
	const timeout = 10 * time.Minute
	for _, age := range []struct {
		days           int
		build, release *agedMeasurement
	}{{youngDays, &r.Young, &r.Release.Young}, {days, &r.Old, &r.Release.Old}} {
		if release != "" {
			*age.release = mustMeasureAged(agedSetup{release, true, services, age.days, timeout})
		}
		*age.build = mustMeasureAged(agedSetup{program, false, services, age.days, timeout})
	}
	r.OldSweepOverYoung, r.OldBytesOverYoung = ratio(r.Old.SweepMillis, r.Young.SweepMillis), ratio(float64(r.Old.PeakBytes), float64(r.Young.PeakBytes))
	fmt.Printf("The old fleet takes %.2f times the CPU and %.2f times the memory of the young one, and %.0f %% of the chart's limit.\n",
		r.OldSweepOverYoung, r.OldBytesOverYoung, 100*float64(r.Old.PeakBytes)/chartLimit)
}

// ratio returns 0 if the second figure was not measured.
func ratio(figure, other float64) float64 {
	if other == 0 {
		return 0
	}
	return figure / other
}

func mustMeasure(s setup, vpa cost) measurement {
	log.Printf("%s with %d services from %d sources", s.program, s.services, s.sources)
	m, err := measure(context.Background(), s)
	m.VPA = vpa
	m.print()
	if err != nil {
		log.Fatal(err)
	}
	return m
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
	fmt.Printf("At this rate, the tables grow to %.1f GB, and %.1f GB are written a day.\n", float64(m.DiskBytes)/1e9, float64(m.WrittenBytes)/1e9)
	fmt.Printf("%d OOM kills reached the watcher in %.0f ms (median) and %.0f ms (p99).\n\n", m.Kills, m.KillMedian, m.KillP99)
	if m.Undone != "" {
		fmt.Printf("It left work undone, so its cost is too low: %s\n\n", m.Undone)
	}
}
