// Command waste draws ordinary fleets, plays them minute by minute with their HPAs, and says how much of their waste Tidemark's defaults
// and the Vertical Pod Autoscaler remove, and at what harm. Waste is what the owners request beyond a careful sizing by hand.
//
// Sizes come from the real recommender and from VPA's own estimators. Pods, the HPA, the tables and the agents are models.
package main

import (
	"context"
	"encoding/json"
	"errors"
	"flag"
	"fmt"
	"io"
	"log"
	"os"
	"path/filepath"
	"runtime/debug"
	"slices"
	"strings"
)

type options struct {
	seed, seeds uint64
	traces, out string
	recording   string
	scan        string
	containers  bool
	workloads   []string // empty for all
}

func main() {
	var o options
	flag.Uint64Var(&o.seed, "seed", 1, "seed of the first fleet")
	flag.Uint64Var(&o.seeds, "seeds", 1, "number of fleets")
	flag.StringVar(&o.traces, "traces", "", "folder of recorded usage; without it, demand is drawn")
	flag.StringVar(&o.recording, "recording", "", "take all demand from this recording in that folder, such as google2011-month")
	flag.StringVar(&o.out, "out", "", "file for the results, as JSON")
	flag.BoolVar(&o.containers, "containers", false, "print a row for each container too")
	flag.Func("workloads", "play only these of each fleet, such as images,consumer", func(names string) error {
		o.workloads = strings.Split(names, ",")
		return nil
	})
	flag.StringVar(&o.scan, "scan", "", "in place of the comparison, print the report of a scan of the first fleet: table or html")
	flag.Parse()
	log.SetFlags(0)
	debug.SetGCPercent(400) // Almost nothing outlives a decision.
	if err := run(os.Stdout, o); err != nil {
		log.Fatal(err)
	}
}

func run(stdout io.Writer, o options) error {
	if o.seeds == 0 {
		return errors.New("--seeds must be 1 or more")
	}
	if o.recording != "" && o.traces == "" {
		return errors.New("--recording needs the folder of the recordings: TRACES=DIR")
	}
	recorded, err := readRecordings(o.traces, o.recording)
	if err != nil {
		return err
	}
	if o.scan != "" {
		return printScan(context.Background(), stdout, drawFleet(o.seed, recorded), o.scan)
	}
	var containers []*row
	for i := range o.seeds {
		fleet, err := choose(drawFleet(o.seed+i, recorded), o.workloads)
		if err != nil {
			return err
		}
		for _, w := range fleet {
			containers = append(containers, compare(w)...)
		}
	}
	r := newReport(o, containers)
	if o.containers {
		r.printContainers(stdout)
	}
	r.print(stdout)
	if o.out == "" {
		return nil
	}
	content, err := json.MarshalIndent(r, "", "  ")
	if err != nil {
		return err
	}
	if err := os.MkdirAll(filepath.Dir(o.out), 0o755); err != nil {
		return err
	}
	return os.WriteFile(o.out, append(content, '\n'), 0o644)
}

// choose returns the workloads that have one of the names, or all if there are no names.
func choose(fleet []*workload, names []string) ([]*workload, error) {
	if len(names) == 0 {
		return fleet, nil
	}
	var known []string
	for _, w := range fleet {
		known = append(known, w.name)
	}
	for _, name := range names {
		if !slices.Contains(known, name) {
			return nil, fmt.Errorf("--workloads: a fleet has no %q, only %s", name, strings.Join(known, ", "))
		}
	}
	return slices.DeleteFunc(fleet, func(w *workload) bool { return !slices.Contains(names, w.name) }), nil
}
