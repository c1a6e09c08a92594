package backtest

import (
	"context"
	"fmt"
	"iter"
	"slices"
	"strings"

	"github.com/tidemark-project/tidemark/internal/input/csvfile"
	"github.com/tidemark-project/tidemark/recommender"
	"github.com/tidemark-project/tidemark/recommender/size"
)

// Service is the recording of one container of a workload, with all its replicas: the size that it was given, and what it used.
type Service struct {
	Name        string
	Labels      map[string]string // what policies match, besides the name
	Provisioned size.Size         // the requests of each replica; 0 means unknown
	Limits      size.Limits       // the limits that go with those requests
	Container   string            // the container's name; a sidecar's Name ends with it, as in prod/orders:istio-proxy
	Samples     []Sample          // oldest first
	// RecordingEnd is the time of the newest sample of any service, if the recording is read from files.
	RecordingEnd int64

	Pods     recommender.Pods      // facts about its pods, in addition to those in Labels
	Settings []recommender.Setting // the memory that its program is configured to use, such as a heap size

	// Behave lets usage depend on the size, as for a cache that fills its memory. If it is set, its result replaces each recorded sample.
	// It gets the simulated size, and the Unix time of the last restart.
	Behave func(recorded Sample, current size.Size, started int64) Sample
}

// Sample is what a service used on average over an interval, all replicas together.
type Sample struct {
	Time        int64 // the end of the interval, Unix time in seconds
	Seconds     int64 // how long it is
	CPUMillis   float64
	MemoryBytes float64
	CPUKnown    bool
	MemoryKnown bool
	CacheKnown  bool
	CacheBytes  float64 // the page cache, which is no part of MemoryBytes
}

func (s *Sample) use(r size.Resource) (amount float64, known bool) {
	if r == size.CPU {
		return s.CPUMillis, s.CPUKnown
	}
	return s.MemoryBytes, s.MemoryKnown
}

// Source yields the services of a recording. Each loop over it reads the files anew. After an error it yields nothing more.
type Source = iter.Seq2[*Service, error]

// quantities describes amounts in files, by resource: CPU is in cores, memory in bytes.
var quantities = [2]*csvfile.Quantity{
	size.CPU: {
		Units:  map[string]float64{"core": 1, "cores": 1, "m": 1e-3, "u": 1e-6, "n": 1e-9},
		Max:    float64(size.MaxCPUMillis) / 1000,
		Remedy: "write a number from 0 to 1000000 cores, such as 0.5 or 500m",
	},
	size.Memory: {
		Units: map[string]float64{
			"B": 1, "k": 1e3, "kB": 1e3, "KB": 1e3, "M": 1e6, "MB": 1e6, "G": 1e9, "GB": 1e9, "T": 1e12, "TB": 1e12,
			"Ki": 1 << 10, "KiB": 1 << 10, "Mi": 1 << 20, "MiB": 1 << 20, "Gi": 1 << 30, "GiB": 1 << 30, "Ti": 1 << 40, "TiB": 1 << 40,
		},
		Max:    float64(size.MaxMemoryBytes),
		Remedy: "write a number of bytes up to 1 PiB, such as 2147483648 or 2Gi",
	},
}

// minMemoryBytes is less than any service needs. Smaller numbers are meant in another unit.
const minMemoryBytes = 1 << 20

// Recording reads recorded usage from a CSV file, plain or gzipped. Rows may come in any order. An empty field is unknown:
//
//	service,ts_unix,cpu_cores,mem_bytes
//	prod/orders,1304290800,3.599,6366200000
//	prod/orders,1304291100,3.616,
//
// An optional column cache_bytes has the page cache. Other columns are ignored, and a repeated row counts once.
//
// The map has the labels and the provisioned size of each service, as [Services] returns them.
func Recording(path string, services map[string]Service) Source {
	return Files{Usage: []string{path}}.Recording(context.Background(), services)
}

// Files are the files of one recording. An export is Grafana's CSV with a column for each service, or the JSON response to a
// range query in Prometheus.
type Files struct {
	Usage  []string // as for [Recording], or exports whose units or metric names say what they measure
	CPU    []string // exports in cores
	Memory []string // exports in bytes
}

// Recording reads all files, and then yields the services in the order in which they first appear. A large recording passes
// through a temporary file.
func (f Files) Recording(ctx context.Context, services map[string]Service) Source {
	return func(yield func(*Service, error) bool) {
		samples := &sorter{byName: map[string]*series{}}
		defer samples.close()
		if err := f.read(ctx, samples); err != nil {
			yield(nil, err)
			return
		}
		for _, series := range samples.series {
			known := services[series.name]
			service := &Service{Name: series.name, Labels: known.Labels, Provisioned: known.Provisioned, Limits: known.Limits, Container: known.Container}
			service.RecordingEnd = samples.end
			var err error
			if service.Samples, err = samples.sorted(series); err != nil {
				yield(nil, err)
				return
			}
			service.setSeconds()
			if !yield(service, nil) {
				return
			}
		}
	}
}

func (f Files) read(ctx context.Context, samples *sorter) error {
	for _, group := range []struct {
		paths    []string
		resource size.Resource
	}{{f.Usage, unknownResource}, {f.CPU, size.CPU}, {f.Memory, size.Memory}} {
		for _, path := range group.paths {
			if err := readFile(ctx, path, group.resource, samples); err != nil {
				return err
			}
		}
	}
	// If no service has used even 1 MiB in a recording of a day or more, the numbers are in another unit, such as GiB.
	if peak := samples.peakMemory; peak > 0 && peak < minMemoryBytes && samples.longestSpan >= warmupSeconds {
		return fmt.Errorf("%s: the highest memory usage is %g bytes: memory is in bytes, unless each value has a unit such as 2Gi",
			strings.Join(slices.Concat(f.Usage, f.Memory), ", "), peak)
	}
	return nil
}

const usageColumns = "a usage file has the columns service,ts_unix,cpu_cores,mem_bytes"

// readFile recognizes the format of a file, and reads it.
func readFile(ctx context.Context, path string, resource size.Resource, samples *sorter) error {
	file, err := csvfile.Open(path)
	if err != nil {
		return err
	}
	defer file.Close()
	stop := context.AfterFunc(ctx, func() { file.Close() })
	defer stop()
	samples.paths = append(samples.paths, path)
	export := &export{path: path, resource: resource, samples: samples, seen: map[seriesKey]bool{}}
	if jsonObject.Match(file.Head) {
		return export.readPrometheus(file)
	}
	// A usage file has the column service. A table with the column time and without the columns for amounts is from Grafana.
	table, err := file.Table("service")
	if err != nil {
		if table, timeErr := file.Table("time"); timeErr == nil && table.Column("cpu_cores", "mem_bytes") < 0 {
			return export.readGrafana(table)
		}
		if jsonAfterText.Match(file.Head) {
			return fmt.Errorf("%s: there is text before the JSON: remove it, as JSON has no comments", path)
		}
		return fmt.Errorf("%w; %s", err, usageColumns)
	}
	if resource != unknownResource {
		return fmt.Errorf("%s has a column service, and not a column for each service: pass it as --usage", path)
	}
	return readRows(table, samples)
}

func readRows(t *csvfile.Table, samples *sorter) error {
	name, timeColumn := t.Require("service"), t.Require("ts_unix", "timestamp", "time", "ts")
	columns := [2]int{t.Column("cpu_cores"), t.Column("mem_bytes", "memory_bytes")}
	// Column returns -1 for a missing column, and Require reports that as an error. A file may have only CPU. But if some column looks
	// like memory, its name is probably misspelled, and ignoring it would silently drop the memory usage.
	if columns[0] < 0 || (columns[1] < 0 && slices.ContainsFunc(t.Header, mayBeMemory)) {
		t.Require("cpu_cores")
		t.Require("mem_bytes", "memory_bytes")
	}
	cache := t.Column("cache_bytes", "page_cache_bytes")
	for t.Next() {
		if t.Text(name) == "" {
			t.Fail(name, "write the name of a service, or remove the row if it holds units or totals")
		}
		row := newRow(t.Time(timeColumn), t.Line())
		for r, column := range columns {
			if amount, ok := t.Amount(column, quantities[r]); ok {
				row.amounts[r] = amount
			}
		}
		if amount, ok := t.Amount(cache, quantities[size.Memory]); ok {
			row.amounts[cacheAmount] = amount
		}
		if t.Err() != nil && strings.EqualFold(t.Text(name), "total") {
			return fmt.Errorf("%w; remove the row of totals", t.Err())
		}
		if t.Err() != nil {
			break
		}
		if err := samples.add(t.Text(name), row); err != nil {
			return err
		}
	}
	return t.Err()
}

// mayBeMemory reports whether the name of a column suggests that it has memory usage.
func mayBeMemory(column string) bool {
	return slices.ContainsFunc([]string{"mem", "byte", "rss", "ram", "gib", "mib", "working"}, func(part string) bool { return strings.Contains(strings.ToLower(column), part) })
}

// setSeconds sets the interval that each sample covers, which is the time since the sample before it. After a gap in the recording, it is
// the median interval.
func (s *Service) setSeconds() {
	var steps []int64
	for i := range s.Samples[1:] {
		steps = append(steps, s.Samples[i+1].Time-s.Samples[i].Time)
	}
	usual := int64(60)
	if len(steps) > 0 {
		sorted := slices.Sorted(slices.Values(steps))
		usual = sorted[(len(sorted)-1)/2]
	}
	s.Samples[0].Seconds = usual
	for i, step := range steps {
		if step > usual+usual/2 { // a gap
			step = usual
		}
		s.Samples[i+1].Seconds = step
	}
}
