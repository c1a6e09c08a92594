package main

import (
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"github.com/tidemark-project/tidemark/recommender/backtest"
)

// recording is the usage of some services, which are scored together.
type recording struct {
	name   string
	source backtest.Source
}

// findRecordings returns the recordings with the given names, or all if there are no names. They are the files of a folder, and the made-up
// bursts. The folder's name may be empty if only bursts are asked for.
func findRecordings(folder string, names []string) ([]recording, error) {
	all, err := readFolder(folder)
	if err != nil {
		return nil, err
	}
	if len(all) == 0 && len(names) == 0 {
		return nil, fmt.Errorf("there are no recordings (NAME.csv.gz) in %q: %s", folder, whereToGetRecordings)
	}
	all = append(all, bursts(2, 10), bursts(8, 60))
	if len(names) == 0 {
		return all, nil
	}
	var known []string
	for _, r := range all {
		known = append(known, r.name)
	}
	var chosen []recording
	for _, name := range names {
		i := slices.Index(known, name)
		if i < 0 {
			return nil, fmt.Errorf("there is no recording %q, only %s: %s", name, strings.Join(known, ", "), whereToGetRecordings)
		}
		chosen = append(chosen, all[i])
	}
	return chosen, nil
}

const whereToGetRecordings = "docs/reference/evidence.md says where to get them, and TRACES=DIR where they are"

// readFolder returns a recording for each NAME.csv.gz. Its NAME.services.csv is optional.
func readFolder(folder string) (all []recording, err error) {
	if folder == "" {
		return nil, nil
	}
	paths, err := filepath.Glob(filepath.Join(folder, "*.csv.gz"))
	if err != nil {
		return nil, err
	}
	for _, path := range paths {
		name := strings.TrimSuffix(path, ".csv.gz")
		var services map[string]backtest.Service
		if list := name + ".services.csv"; exists(list) {
			if services, err = backtest.Services(list); err != nil {
				return nil, err
			}
		}
		all = append(all, recording{filepath.Base(name), backtest.Recording(path, services)})
	}
	return all, nil
}

func exists(path string) bool {
	_, err := os.Stat(path)
	return err == nil
}

// bursts returns made-up services that use 0.3 cores, and 1 core for some minutes of each period. They have a sample for each minute,
// because the five-minute means of the real recordings hide such bursts.
//
// The recommender reads usage in slots of ten minutes. The services differ in the minute of a slot at which their bursts begin, so some
// bursts fall into one slot, and others are split between two.
func bursts(minutes, period int64) recording {
	const days, calmMillis, burstMillis = 10, 300, 1000
	source := func(yield func(*backtest.Service, error) bool) {
		for _, begin := range []int64{0, 3, 6, 9} {
			s := &backtest.Service{Name: fmt.Sprintf("from-minute-%d", begin)}
			for minute := range int64(days * 24 * 60) {
				sample := backtest.Sample{Time: burstsBegin + 60*minute, Seconds: 60, CPUMillis: calmMillis, CPUKnown: true}
				if (minute+period-begin)%period < minutes {
					sample.CPUMillis = burstMillis
				}
				s.Samples = append(s.Samples, sample)
			}
			if !yield(s, nil) {
				return
			}
		}
	}
	return recording{fmt.Sprintf("bursts-%d-in-%d", minutes, period), source}
}

const burstsBegin = 1_704_067_200 // 1 January 2024, as a Unix time
