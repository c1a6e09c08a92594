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
	"fmt"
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

func main() {
	traces := flag.String("traces", "", "folder of recorded usage (required)")
	out := flag.String("out", "", "file for the results, as JSON")
	flag.Parse()
	log.SetFlags(0)
	if *traces == "" {
		log.Fatal("name the recordings with --traces DIR: docs/reference/evidence.md says where to get them")
	}
	debug.SetGCPercent(400) // almost nothing outlives a decision, and there are millions
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt)
	defer stop()
	if err := run(ctx, os.Stdout, *traces, *out); err != nil {
		log.Fatal(err)
	}
}

func run(ctx context.Context, stdout io.Writer, traces, out string) error {
	paths, err := filepath.Glob(filepath.Join(traces, "*.csv.gz"))
	if err != nil {
		return err
	}
	if len(paths) == 0 {
		return fmt.Errorf("%s has no recordings (NAME.csv.gz): docs/reference/evidence.md says where to get them, and TRACES=DIR where they are", traces)
	}
	var recordings [][]*row
	for _, path := range paths {
		played, err := play(ctx, path, contenders())
		if err != nil {
			return err
		}
		printProfiles(stdout, played)
		printDifferences(stdout, played)
		recordings = append(recordings, played)
	}
	for _, played := range recordings {
		printOthers(stdout, played)
	}
	if out == "" {
		return nil
	}
	return write(out, slices.Concat(recordings...))
}

// play replays a recording with all contenders, and then with VPA in place, whose row is the second.
func play(ctx context.Context, path string, all []contender) ([]*row, error) {
	name := strings.TrimSuffix(path, ".csv.gz")
	services := map[string]backtest.Service{}
	if list := name + ".services.csv"; exists(list) {
		var err error
		if services, err = backtest.Services(list); err != nil {
			return nil, err
		}
	}
	replay := func(all ...contender) (rows []*row, err error) {
		players := make([]backtest.Contender, len(all))
		for i, c := range all {
			players[i] = c.Contender
		}
		results, err := backtest.Run(ctx, filepath.Base(name), backtest.Recording(path, services), players, nil)
		for i, result := range results {
			result.Recommender, result.Worst = all[i].kind, nil
			rows = append(rows, &row{Result: result, Name: all[i].Name, Ours: all[i].ours})
		}
		return rows, err
	}
	rows, err := replay(all...)
	if err != nil {
		return nil, err
	}
	ours := rows[slices.IndexFunc(rows, func(r *row) bool { return r.Name == balanced })]
	inPlace, err := replay(contender{vpa.InPlace(sameRoom(rows[0], ours)), inPlaceKind, false})
	if err != nil {
		return nil, err
	}
	rows = slices.Insert(rows, 1, inPlace...)
	compare(rows)
	return rows, nil
}

// sameRoom returns the ratio of memory limit to request at which the limits of one contender would be as idle as those of another.
func sameRoom(r, other *row) float64 {
	if r.MemorySlack == nil {
		return 1
	}
	return max(1, (1-*r.MemorySlack)/(1-*other.MemoryLimitSlack))
}

func exists(path string) bool {
	_, err := os.Stat(path)
	return err == nil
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
	vpaKind     = "vpa"
	inPlaceKind = vpa.InPlaceName
	balanced    = "balanced"
	// firstLimitRatio is how many times its first memory request a service has as its limit, unless its pod is Guaranteed.
	firstLimitRatio = 1.5
)

// contender is one way to size in the comparison.
type contender struct {
	backtest.Contender

	kind string // the same for all settings of VPA
	ours bool
}

// contenders returns VPA with its defaults, our profiles, and then all others.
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
	add("balanced, like VPA", balanced, likeVPA)
	add("balanced, guaranteed", balanced, func(c *backtest.Contender) { c.Guaranteed = true })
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
