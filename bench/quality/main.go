// Command quality replays recorded usage of real services through our profiles and through others, and compares how well each sizes
// them: how much lies idle, for how long there is too little, how often sizes change.
//
// Package backtest plays all in the same way. Each profile has the whole policy that it ships with. The others are the Kubernetes
// Vertical Pod Autoscaler (its own code; see package vpa), the highest use of 3 and of 30 hours with its margin, and twice the mean use.
package main

import (
	"context"
	"encoding/json"
	"flag"
	"io"
	"log"
	"os"
	"os/signal"
	"path/filepath"
	"runtime/debug"
	"slices"
	"strings"
	"time"

	"github.com/tidemark-project/tidemark/bench/internal/vpa"
	"github.com/tidemark-project/tidemark/recommender"
	"github.com/tidemark-project/tidemark/recommender/backtest"
	"github.com/tidemark-project/tidemark/recommender/policy"
	"github.com/tidemark-project/tidemark/recommender/size"
)

type options struct {
	traces, out string
	recordings  []string // empty for all
	quick       bool
}

func main() {
	var o options
	flag.StringVar(&o.traces, "traces", "", "folder of recorded usage")
	flag.StringVar(&o.out, "out", "", "file for the results, as JSON")
	flag.Func("recordings", "play only these, such as google2011-month,bursts-2-in-10,bursts-8-in-60", func(names string) error {
		o.recordings = strings.Split(names, ",")
		return nil
	})
	flag.BoolVar(&o.quick, "quick", false, "play only VPA's defaults and the profile balanced")
	flag.Parse()
	log.SetFlags(0)
	debug.SetGCPercent(400) // almost nothing outlives a decision, and there are millions
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt)
	defer stop()
	if err := run(ctx, os.Stdout, o); err != nil {
		log.Fatal(err)
	}
}

func run(ctx context.Context, stdout io.Writer, o options) error {
	recordings, err := findRecordings(o.traces, o.recordings)
	if err != nil {
		return err
	}
	play := playAll
	if o.quick {
		play = playDefaults
	}
	var results [][]*row
	printProfilesHeader(stdout)
	for _, r := range recordings {
		rows, err := play(ctx, r)
		if err != nil {
			return err
		}
		compare(rows)
		printProfiles(stdout, rows)
		results = append(results, rows)
	}
	printRatios(stdout, results)
	if !o.quick {
		for _, rows := range results {
			printDifferences(stdout, rows)
			printOthers(stdout, rows)
		}
	}
	if o.out == "" {
		return nil
	}
	return write(o.out, slices.Concat(results...))
}

// playDefaults replays a recording with VPA's defaults and with ours.
func playDefaults(ctx context.Context, r recording) ([]*row, error) {
	return replay(ctx, r, contenders()[:2]...)
}

// playAll replays a recording with all contenders. The rows of VPA in place depend on the results of balanced, and follow the first row.
func playAll(ctx context.Context, r recording) ([]*row, error) {
	rows, err := replay(ctx, r, contenders()...)
	if err != nil {
		return nil, err
	}
	ours := rowOf(rows, balanced)
	ratio := sameRoom(rows[0], ours)
	inPlace, err := replay(ctx, r, contender{vpa.InPlace(vpa.Percentile, vpa.Margin, ratio), inPlaceKind, false})
	if err != nil {
		return nil, err
	}
	if ours.MemoryShortMinutes != nil {
		equal, err := playEqualTime(ctx, r, ratio, *ours.MemoryShortMinutes)
		if err != nil {
			return nil, err
		}
		inPlace = append(inPlace, equal)
	}
	return slices.Insert(rows, 1, inPlace...), nil
}

func replay(ctx context.Context, r recording, all ...contender) (rows []*row, err error) {
	players := make([]backtest.Contender, len(all))
	for i, c := range all {
		players[i] = c.Contender
	}
	results, err := backtest.Run(ctx, r.name, r.source, players, nil)
	for i, result := range results {
		result.Recommender, result.Worst = all[i].kind, nil
		rows = append(rows, &row{Result: result, Name: all[i].Name, Ours: all[i].ours})
	}
	return rows, err
}

// sameRoom returns the ratio of memory limit to request at which the limits of one contender would be as idle as those of another.
func sameRoom(r, other *row) float64 {
	if r.MemorySlack == nil {
		return 1
	}
	return max(1, (1-*r.MemorySlack)/(1-*other.MemoryLimitSlack))
}

// playEqualTime returns the row of VPA in place with the most careful setting at which usage is above the memory request for at least so
// many minutes a day. Any contender leaves less memory idle if it accepts more of those minutes, so only equal minutes compare fairly.
//
// The ratio of limit to request is that for VPA's default margin. It grows as the margin shrinks, so that the limits stay the same.
func playEqualTime(ctx context.Context, r recording, ratio, minutes float64) (*row, error) {
	settings := inPlaceSettings(ratio)
	var found *row
	// This is a binary search. If no setting is above the request for long enough, it ends with the boldest.
	for low, high := 0, len(settings)-1; low <= high; {
		middle := (low + high) / 2
		rows, err := replay(ctx, r, contender{settings[middle], equalTimeKind, false})
		if err != nil {
			return nil, err
		}
		if *rows[0].MemoryShortMinutes >= minutes || middle == len(settings)-1 {
			found, high = rows[0], middle-1
		} else {
			low = middle + 1
		}
	}
	return found, nil
}

// inPlaceSettings returns VPA in place with ever smaller requests. The margin falls from 50 % to none. VPA takes a negative margin for
// none, so the percentile falls after that, down to that of its lower bound.
func inPlaceSettings(ratio float64) (all []backtest.Contender) {
	for percent := 150; percent > 100; percent-- {
		margin := float64(percent) / 100
		all = append(all, vpa.InPlace(vpa.Percentile, margin, max(1, ratio*vpa.Margin/margin)))
	}
	for percent := 90; percent >= 50; percent-- {
		all = append(all, vpa.InPlace(float64(percent)/100, 1, ratio*vpa.Margin))
	}
	return all
}

func write(path string, rows []*row) error {
	content, err := json.MarshalIndent(rows, "", "  ")
	if err != nil {
		return err
	}
	if err := os.MkdirAll(filepath.Dir(path), 0o755); err != nil {
		return err
	}
	return os.WriteFile(path, append(content, '\n'), 0o644)
}

const (
	vpaKind       = "vpa"
	inPlaceKind   = "vpa-in-place"
	equalTimeKind = "vpa-equal-time"
	balanced      = "balanced"
	// firstLimitRatio is how many times its first memory request a service has as its limit, unless its pod is Guaranteed.
	firstLimitRatio = 1.5
)

// contender is one way to size in the comparison.
type contender struct {
	backtest.Contender

	kind string // the same for all settings of VPA
	ours bool
}

// contenders returns VPA with its defaults, our default, our other profiles, and then all others.
func contenders() []contender {
	all := []contender{{vpa.Contender(vpa.Percentile, vpa.Margin), vpaKind, false}}
	add := func(name, profile string, shape func(*backtest.Contender)) {
		ours := backtest.ByRule(name, map[string]any{"profile": profile}, policy.Profile(profile), shipped)
		shape(&ours)
		all = append(all, contender{ours, name, true})
	}
	burstable := func(c *backtest.Contender) { c.MemoryLimitRatio = firstLimitRatio }
	likeVPA := func(*backtest.Contender) {} // The memory limit is the request, and demand above the CPU request counts as short.
	add(balanced, balanced, burstable)
	add("balanced, guaranteed", balanced, func(c *backtest.Contender) { c.Guaranteed = true })
	add("balanced, like VPA", balanced, likeVPA)
	add("live", "live", burstable) // The profile burstable sizes such a pod alike.
	add("lean", "lean", burstable)
	add("stable", "stable", likeVPA)
	for _, percentile := range []float64{0.90, 0.95, 0.98, 0.99} {
		for _, margin := range []float64{1.0, 1.15, 1.3, 1.5} {
			if percentile != vpa.Percentile || margin != vpa.Margin {
				all = append(all, contender{vpa.Contender(percentile, margin), vpaKind, false})
			}
		}
	}
	for _, other := range []backtest.Contender{
		backtest.Window("window-3h", 3*time.Hour, vpaMinimum),
		backtest.Window("window-30h", 30*time.Hour, vpaMinimum),
		backtest.Static("static-2x", vpaMinimum),
	} {
		all = append(all, contender{other, other.Name, false})
	}
	return all
}

// shipped returns the policy that applies without a file: its bounds, steps, smallest change and cool-down.
func shipped(service *backtest.Service) *recommender.Policy {
	return policy.Default().ForMain(service.Name, "", nil)
}

func vpaMinimum(*backtest.Service) *recommender.Policy {
	return &recommender.Policy{Min: size.Size{CPUMillis: vpa.MinCPUMillis, MemoryBytes: vpa.MinMemoryMiB << 20}}
}
