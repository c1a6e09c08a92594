package backtest

import (
	"bufio"
	"bytes"
	"compress/gzip"
	"encoding/csv"
	"errors"
	"fmt"
	"io"
	"iter"
	"math"
	"os"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/tidemark-project/tidemark/recommender/size"
)

// Service is what a service was given and what it used.
type Service struct {
	Name        string
	Labels      map[string]string // what policies match, besides the name
	Provisioned size.Size         // what each replica had; 0 is not known
	Limits      size.Limits       // beside Provisioned
	Container   string            // if Name ends with a colon and this, the service is a sidecar
	Samples     []Sample          // oldest first

	// Behave, if set, says what the service uses in place of a recorded sample, given the size that it has and since when it
	// runs with it. So use can depend on the size.
	Behave func(recorded Sample, has size.Size, started int64) Sample
}

// Sample is what a service used on average over a stretch of time, all replicas together.
type Sample struct {
	Time        int64 // the end of the stretch, Unix time in seconds
	Seconds     int64 // how long it is
	CPUMillis   float64
	MemoryBytes float64
	CPUKnown    bool
	MemoryKnown bool
}

func (s *Sample) use(r size.Resource) (amount float64, known bool) {
	if r == size.CPU {
		return s.CPUMillis, s.CPUKnown
	}
	return s.MemoryBytes, s.MemoryKnown
}

// Source is a recording. It is read from the beginning with each loop. An error comes last.
type Source = iter.Seq2[*Service, error]

// maxGap is the longest time between two samples of a service. A wrong date makes a longer one.
const maxGap = 90 * 24 * time.Hour

// Recording reads recorded usage from a CSV file, plain or packed with gzip. All samples of a service come together, oldest
// first; an empty field is not known:
//
//	service,ts_unix,cpu_cores,mem_bytes
//	prod/orders,1304290800,3.599,6366200000
//	prod/orders,1304291100,3.616,
//
// The map has the labels and the provisioned size of each service, as [Services] returns them.
func Recording(path string, services map[string]Service) Source {
	return func(yield func(*Service, error) bool) {
		err := readSamples(path, func(service *Service) bool {
			known := services[service.Name]
			service.Labels, service.Provisioned = known.Labels, known.Provisioned
			service.Limits, service.Container = known.Limits, known.Container
			service.setSeconds()
			return yield(service, nil)
		})
		if err != nil {
			yield(nil, err)
		}
	}
}

// readSamples yields the services of a file until that returns false.
func readSamples(path string, yield func(*Service) bool) error {
	t, err := openTable(path, "service", "ts_unix", "cpu_cores", "mem_bytes")
	if err != nil {
		return err
	}
	defer t.file.Close()
	seen := map[string]bool{}
	var service *Service
	for t.next() {
		if name := t.text("service"); service == nil || name != service.Name {
			if service != nil && !yield(service) {
				return nil
			}
			if name == "" || seen[name] {
				t.fail("service", "write the name of a service, and all its samples together")
			}
			service = &Service{Name: strings.Clone(name)}
			seen[service.Name] = true
		}
		sample := Sample{Time: int64(t.number("ts_unix", 1, math.MaxInt64))}
		sample.CPUMillis, sample.CPUKnown = t.optional("cpu_cores", float64(size.MaxCPUMillis)/1000)
		sample.CPUMillis = math.Round(sample.CPUMillis*1e6) / 1e3
		sample.MemoryBytes, sample.MemoryKnown = t.optional("mem_bytes", float64(size.MaxMemoryBytes))
		if n := len(service.Samples); n > 0 {
			since := sample.Time - service.Samples[n-1].Time
			if since <= 0 || since > int64(maxGap/time.Second) {
				t.fail("ts_unix", "write seconds since 1970, later than on the line before, but by at most 90 days")
			}
		}
		service.Samples = append(service.Samples, sample)
	}
	if t.err == nil && service != nil {
		yield(service)
	}
	return t.err
}

// setSeconds says how long a stretch each sample speaks of: the time since the one before it. After a gap it is the median.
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
		if step > usual+usual/2 {
			step = usual
		}
		s.Samples[i+1].Seconds = step
	}
}

// Services reads what is known of services from CSV files, plain or packed with gzip. Columns with other names are ignored:
//
//	service,source,kind,prov_cpu_cores,prov_mem_bytes
//	prod/orders,lab,vm,8,34359738368
//
// Source and kind become labels. An empty amount is not known.
//
// The optional columns limit_cpu_cores and limit_mem_bytes hold the limits, with 0 for none. If only one has a value, the other
// resource has no limit. The optional column container names the service's container.
func Services(paths ...string) (map[string]Service, error) {
	services := map[string]Service{}
	for _, path := range paths {
		t, err := openTable(path, "service")
		if err != nil {
			return nil, err
		}
		for t.next() {
			service := Service{Name: t.text("service"), Labels: map[string]string{}}
			if _, twice := services[service.Name]; twice {
				t.fail("service", "write one line for each service")
			}
			for _, label := range []string{"source", "kind"} {
				if value := t.text(label); value != "" {
					service.Labels[label] = value
				}
			}
			cores, _ := t.optional("prov_cpu_cores", float64(size.MaxCPUMillis)/1000)
			bytes, _ := t.optional("prov_mem_bytes", float64(size.MaxMemoryBytes))
			service.Provisioned = size.Size{CPUMillis: int64(math.Ceil(1000 * cores)), MemoryBytes: int64(bytes)}
			service.Limits, service.Container = readLimits(t, service.Provisioned), t.text("container")
			services[service.Name] = service
		}
		t.file.Close()
		if t.err != nil {
			return nil, t.err
		}
	}
	return services, nil
}

// readLimits reads the limits on the present line.
func readLimits(t *table, requests size.Size) size.Limits {
	cores, hasCPU := t.optional("limit_cpu_cores", float64(size.MaxCPUMillis)/1000)
	bytes, hasMemory := t.optional("limit_mem_bytes", float64(size.MaxMemoryBytes))
	limits := size.Limits{Known: hasCPU || hasMemory, CPUMillis: int64(math.Ceil(1000 * cores)), MemoryBytes: int64(bytes)}
	if cores > 0 && limits.CPUMillis < requests.CPUMillis {
		t.fail("limit_cpu_cores", "write at least prov_cpu_cores, or 0 for no limit")
	}
	if bytes > 0 && limits.MemoryBytes < max(requests.MemoryBytes, 1<<20) {
		t.fail("limit_mem_bytes", "write bytes, at least prov_mem_bytes and 1048576, or 0 for no limit")
	}
	return limits
}

// table reads a CSV file with a header. It keeps the first error and then has no more lines.
type table struct {
	path    string
	file    io.Closer
	csv     *csv.Reader
	columns map[string]int
	record  []string
	err     error
}

func openTable(path string, columns ...string) (*table, error) {
	file, err := os.Open(path)
	if err != nil {
		return nil, err
	}
	t, err := newTable(path, file, columns)
	if err != nil {
		file.Close()
		return nil, fmt.Errorf("%s: %w", path, err)
	}
	t.file = file
	return t, nil
}

func newTable(path string, content io.Reader, columns []string) (*table, error) {
	buffered := bufio.NewReaderSize(content, 1<<18)
	content = buffered
	if start, _ := buffered.Peek(2); bytes.Equal(start, []byte{0x1f, 0x8b}) {
		unpacked, err := gzip.NewReader(buffered)
		if err != nil {
			return nil, err
		}
		content = unpacked
	}
	t := &table{path: path, csv: csv.NewReader(content), columns: map[string]int{}}
	header, err := t.csv.Read()
	if err != nil && !errors.Is(err, io.EOF) {
		return nil, err
	}
	for i, name := range header {
		if strings.Contains(name, "\r") {
			return nil, errors.New("its lines end with CR only: save it with LF or CRLF")
		}
		// An optional column would go unnoticed if it had to be spelled exactly.
		words := strings.Fields(strings.ToLower(strings.TrimPrefix(name, "\uFEFF")))
		t.columns[strings.Join(words, "_")] = i
	}
	for _, name := range columns {
		if _, ok := t.columns[name]; !ok {
			return nil, fmt.Errorf("there is no column %s: begin the file with a line that names the columns, separated by commas, such as %s", name, strings.Join(columns, ","))
		}
	}
	t.csv.ReuseRecord = true
	return t, nil
}

// next reads the next line. It returns false at the end and after an error.
func (t *table) next() bool {
	if t.err != nil {
		return false
	}
	record, err := t.csv.Read()
	for (err == nil || errors.Is(err, csv.ErrFieldCount)) && !slices.ContainsFunc(record, hasText) {
		record, err = t.csv.Read()
	}
	if errors.Is(err, io.EOF) {
		return false
	}
	if err != nil {
		t.err = fmt.Errorf("%s: %w", t.path, err)
		return false
	}
	t.record = record
	return true
}

func hasText(field string) bool { return strings.TrimSpace(field) != "" }

// text returns a field, or nothing if there is no such column.
func (t *table) text(column string) string {
	if i, ok := t.columns[column]; ok {
		return strings.TrimSpace(t.record[i])
	}
	return ""
}

// optional returns a number from 0 to most, and whether the field has one.
func (t *table) optional(column string, most float64) (float64, bool) {
	if t.text(column) == "" {
		return 0, false
	}
	return t.number(column, 0, most), true
}

func (t *table) number(column string, least, most float64) float64 {
	value, err := strconv.ParseFloat(t.text(column), 64)
	if err != nil || !(value >= least && value <= most) {
		t.fail(column, fmt.Sprintf("write a number from %.0f to %.0f", least, most))
		return 0
	}
	return value
}

// fail says that a field of the present line is wrong, and what would be right.
func (t *table) fail(column, remedy string) {
	if t.err == nil {
		line, position := t.csv.FieldPos(t.columns[column])
		t.err = fmt.Errorf("%s:%d:%d: %s: %.40q is wrong: %s", t.path, line, position, column, t.text(column), remedy)
	}
}
