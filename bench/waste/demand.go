package main

import (
	"cmp"
	"errors"
	"fmt"
	"io/fs"
	"math"
	"os"
	"path/filepath"
	"slices"

	"github.com/tidemark-project/tidemark/recommender/backtest"
)

// recordedDays is the least length of a recording. It repeats after that, by when its beginning has left the recommender's window.
const recordedDays = 10

// series is a recording by minute, in which 1 is the 98th percentile.
type series struct{ cpu, memory []float64 }

// recordings are the shapes of real demand.
type recordings struct {
	jobs     []series // CPU and memory, in steps of five minutes
	services []series // CPU, in steps of a minute; the jobs if there are none
}

// readRecordings reads a folder, and returns nil if its name is empty. If only names a recording, all demand comes from that one.
func readRecordings(folder, only string) (*recordings, error) {
	if folder == "" {
		return nil, nil
	}
	jobs, err := readSeries(filepath.Join(folder, cmp.Or(only, "google2011-jobs")+".csv.gz"))
	if err != nil {
		return nil, fmt.Errorf("%w: docs/reference/evidence.md says where to get the recordings", err)
	}
	if only != "" {
		return &recordings{jobs, jobs}, nil
	}
	r := &recordings{jobs: jobs}
	for _, name := range []string{"microsoft.csv.gz", "smd.csv.gz"} {
		path := filepath.Join(folder, "fast", name)
		if _, err := os.Stat(path); errors.Is(err, fs.ErrNotExist) {
			continue
		}
		services, err := readSeries(path)
		if err != nil {
			return nil, err
		}
		r.services = append(r.services, services...)
	}
	if len(r.services) == 0 {
		r.services = jobs
	}
	return r, nil
}

func readSeries(path string) (all []series, err error) {
	for service, err := range backtest.Recording(path, nil) {
		if err != nil {
			return nil, err
		}
		var s series
		for _, sample := range service.Samples {
			for range sample.Seconds / 60 {
				s.cpu, s.memory = append(s.cpu, sample.CPUMillis), append(s.memory, sample.MemoryBytes)
			}
		}
		if len(s.cpu) >= recordedDays*day {
			all = append(all, series{normalized(s.cpu), normalized(s.memory)})
		}
	}
	if len(all) == 0 {
		return nil, fmt.Errorf("%s has no recording of %d days", path, recordedDays)
	}
	return all, nil
}

// usualPeak returns the 98th percentile.
func usualPeak(values []float64) float64 {
	return slices.Sorted(slices.Values(values))[len(values)*98/100]
}

func normalized(values []float64) []float64 {
	if peak := usualPeak(values); peak > 0 {
		for i := range values {
			values[i] /= peak
		}
	}
	return values
}

// repeated returns a recording for the whole play, from one of its minutes on.
func repeated(values []float64, first int) []float64 {
	all := make([]float64, end)
	for minute := range all {
		all[minute] = values[(first+minute)%len(values)]
	}
	return all
}

// drawDemand returns the load of a workload, and the level of its main container's memory. No recording is of a CronJob, or shows
// memory that a setting bounds.
func (d *drawing) drawDemand(t *template) (load, level []float64) {
	load = d.drawLoad(t.trough)
	level = d.drawLevel(load)
	// These are drawn without recordings too, so that a seed has the same manifests in both cases.
	choice, first := d.random.IntN(math.MaxInt32), day*d.random.IntN(recordedDays)
	if r := d.recorded; r != nil && t.kind != cronJob {
		job := r.jobs[choice%len(r.jobs)]
		load = repeated(job.cpu, first)
		if t.hpa != nil {
			load = repeated(r.services[choice%len(r.services)].cpu, first)
		}
		if t.main.command == "" {
			level = repeated(job.memory, first)
		}
	}
	bursts := schedule{period: day, offset: d.random.IntN(day), length: 20 + d.random.IntN(40)}
	for minute := range load {
		if bursts.covers(minute) {
			load[minute] = max(load[minute], t.burst)
		}
	}
	return load, level
}

// drawLoad returns a daily wave whose height differs from day to day, and may be lower at the weekend. Its noise lasts some minutes.
func (d *drawing) drawLoad(trough float64) []float64 {
	const persistence = 0.8 // of the noise from one minute to the next
	weekend, spread, shift := pick(d.random, 0.6, 1), d.between(0.02, 0.08), d.random.IntN(4*hour)
	load := make([]float64, end)
	height, noise := 1.0, 0.0
	for minute := range load {
		at := minute + shift
		if at%day == 0 {
			height = d.between(0.85, 1.15)
			if at/day%7 >= 5 {
				height *= weekend
			}
		}
		wave := math.Pow((1-math.Cos(2*math.Pi*float64(at)/day))/2, 1.5)
		noise = persistence*noise + math.Sqrt(1-persistence*persistence)*spread*d.random.NormFloat64()
		load[minute] = (trough + (1-trough)*height*wave) * math.Exp(noise)
	}
	return normalized(load)
}

// drawLevel returns memory of which up to a fifth follows the load, with a delay of about an hour.
func (d *drawing) drawLevel(load []float64) []float64 {
	share, recent := d.between(0.02, 0.2), load[0]
	level := make([]float64, end)
	for minute := range level {
		recent += (load[minute] - recent) / hour
		level[minute] = 1 - share + share*recent
	}
	return normalized(level)
}
