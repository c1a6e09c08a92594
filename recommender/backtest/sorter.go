package backtest

import (
	"bufio"
	"cmp"
	"encoding/binary"
	"fmt"
	"math"
	"os"
	"slices"
	"strings"
	"time"

	"github.com/tidemark-project/tidemark/recommender/size"
)

// A recording is read from files whose rows may come in any order, but a backtest replays one service at a time. This file groups the rows
// by service, and sorts them by time.

// Limits of a recording.
const (
	maxServices    = 500_000
	maxNameBytes   = 1024
	maxServiceRows = 4_000_000 // a service is replayed in memory
	maxGapDays     = 90        // a longer gap between two samples probably comes from a wrong date
	maxSpanYears   = 10
)

// maxBufferedRows is how many rows a sorter keeps in memory.
const maxBufferedRows = 1 << 20

// row is what one place in a file says about a service.
type row struct {
	time       int64
	amounts    [3]float64 // cores, bytes and bytes of page cache, negative if unknown
	file, line uint32     // for errors: the index in sorter.paths, and the line, which is 0 for JSON
}

const (
	cacheAmount = 2  // the index of the page cache in row.amounts
	rowBytes    = 40 // the length of an encoded row: the time, three amounts, and the file with the line, 8 bytes each
)

func newRow(time int64, line int) row {
	return row{time: time, amounts: [3]float64{-1, -1, -1}, line: uint32(line)}
}

func (r row) appendTo(b []byte) []byte {
	b = binary.LittleEndian.AppendUint64(b, uint64(r.time))
	for _, amount := range r.amounts {
		b = binary.LittleEndian.AppendUint64(b, math.Float64bits(amount))
	}
	return binary.LittleEndian.AppendUint64(b, uint64(r.file)<<32|uint64(r.line))
}

func decodeRow(b []byte) row {
	word := func(i int) uint64 { return binary.LittleEndian.Uint64(b[8*i:]) }
	return row{
		time: int64(word(0)), amounts: [3]float64{math.Float64frombits(word(1)), math.Float64frombits(word(2)), math.Float64frombits(word(3))},
		file: uint32(word(4) >> 32), line: uint32(word(4)),
	}
}

// sorter groups rows by service. The last row of a file may belong to any service, and a fleet's usage does not fit in
// memory, so it spills to a temporary file.
type sorter struct {
	paths  []string // the files so far; new rows come from the last one
	series []*series
	byName map[string]*series

	buffered   int // the number of rows that are in memory, of all services
	spill      *os.File
	spillBytes int64

	peakMemory  float64 // the highest memory usage in any row, by which a wrong unit is detected
	longestSpan int64   // the most seconds between the first and the last row of any service
	end         int64   // the time of the newest row
}

// series has the rows of one service.
type series struct {
	name        string
	rows        int
	first, last int64    // the times of its oldest and its newest row
	spilled     []extent // the parts of the temporary file that have its earlier rows
	buffer      []byte   // the encoded rows that have not been written there
}

type extent struct{ offset, length int64 }

func (s *sorter) add(name string, r row) error {
	r.file = uint32(len(s.paths) - 1)
	service := s.byName[name]
	if service == nil {
		service = &series{name: strings.Clone(name), first: r.time}
		s.byName[service.name] = service
		s.series = append(s.series, service)
	}
	service.rows++
	service.first, service.last = min(service.first, r.time), max(service.last, r.time)
	s.longestSpan = max(s.longestSpan, service.last-service.first)
	s.peakMemory, s.end = max(s.peakMemory, r.amounts[size.Memory]), max(s.end, r.time)
	switch {
	case len(name) > maxNameBytes:
		return fmt.Errorf("%s: the name %.40q is longer than the limit of %d bytes", s.place(r), name, maxNameBytes)
	case len(s.series) > maxServices:
		return fmt.Errorf("%s: more than the limit of %d services: split the file", s.place(r), maxServices)
	case service.rows > maxServiceRows:
		return fmt.Errorf("%s: %q has more than the limit of %d samples: one a minute is enough", s.place(r), name, maxServiceRows)
	case s.longestSpan > maxSpanYears*366*daySeconds:
		return fmt.Errorf("%s: the samples of %q span from %s to %s, more than the limit of %d years: check the times",
			s.place(r), name, formatTime(service.first), formatTime(service.last), maxSpanYears)
	}
	service.buffer = r.appendTo(service.buffer)
	s.buffered++
	if s.buffered < maxBufferedRows {
		return nil
	}
	if err := s.flush(); err != nil {
		return fmt.Errorf("%s: sorting needs temporary space (set TMPDIR): %w", s.place(r), err)
	}
	return nil
}

// flush moves the buffered rows to the temporary file.
func (s *sorter) flush() error {
	if s.spill == nil {
		var err error
		if s.spill, err = os.CreateTemp("", "tidemark-backtest-"); err != nil {
			return err
		}
		_ = os.Remove(s.spill.Name()) // Remove the open file now if the system allows it, so that a killed process leaves nothing.
	}
	out := bufio.NewWriter(s.spill)
	for _, service := range s.series {
		if len(service.buffer) == 0 {
			continue
		}
		n, err := out.Write(service.buffer)
		if err != nil {
			return err
		}
		service.spilled = append(service.spilled, extent{s.spillBytes, int64(n)})
		service.buffer = nil
		s.spillBytes += int64(n)
	}
	s.buffered = 0
	return out.Flush()
}

func (s *sorter) close() {
	if s.spill != nil {
		s.spill.Close()
		_ = os.Remove(s.spill.Name())
	}
}

// take returns the rows of a service, and frees its buffer.
func (s *sorter) take(service *series) ([]row, error) {
	rows := make([]row, 0, service.rows)
	decode := func(encoded []byte) {
		for b := range slices.Chunk(encoded, rowBytes) {
			rows = append(rows, decodeRow(b))
		}
	}
	for _, extent := range service.spilled {
		encoded := make([]byte, extent.length)
		if _, err := s.spill.ReadAt(encoded, extent.offset); err != nil {
			return nil, err
		}
		decode(encoded)
	}
	decode(service.buffer)
	service.buffer = nil
	return rows, nil
}

// sorted returns the samples of a service, oldest first. Rows of the same time are merged, unless they disagree.
func (s *sorter) sorted(service *series) ([]Sample, error) {
	rows, err := s.take(service)
	if err != nil {
		return nil, err
	}
	slices.SortStableFunc(rows, func(a, b row) int { return cmp.Compare(a.time, b.time) })
	samples := make([]Sample, 0, len(rows))
	previous := rows[0]
	for i, r := range rows {
		if r.time-previous.time > maxGapDays*daySeconds {
			return nil, fmt.Errorf("%s: %q has no sample from %s (%s) to %s, longer than the limit of %d days: check the times",
				s.place(r), service.name, formatTime(previous.time), s.place(previous), formatTime(r.time), maxGapDays)
		}
		if i == 0 || r.time != previous.time {
			samples = append(samples, Sample{Time: r.time})
		}
		if !samples[len(samples)-1].merge(r) {
			return nil, fmt.Errorf("%s: %q has other values for %s in %s: write one sum over all replicas, and exact times in UTC or with an offset",
				s.place(r), service.name, formatTime(r.time), s.place(previous))
		}
		previous = r
	}
	if len(s.paths) > 1 && !aligned(samples) {
		return nil, fmt.Errorf("%s: CPU and memory of %q have different times: export both with the same start and step",
			strings.Join(s.paths, ", "), service.name)
	}
	return samples, nil
}

// merge adds the amounts of a row, and reports whether they agree with those that the sample has.
func (s *Sample) merge(r row) bool {
	before := *s
	if cores := r.amounts[size.CPU]; cores >= 0 {
		s.CPUMillis, s.CPUKnown = millis(cores), true
	}
	if bytes := r.amounts[size.Memory]; bytes >= 0 {
		s.MemoryBytes, s.MemoryKnown = bytes, true
	}
	if bytes := r.amounts[cacheAmount]; bytes >= 0 {
		s.CacheBytes, s.CacheKnown = bytes, true
	}
	return (!before.CPUKnown || before.CPUMillis == s.CPUMillis) && (!before.MemoryKnown || before.MemoryBytes == s.MemoryBytes) &&
		(!before.CacheKnown || before.CacheBytes == s.CacheBytes)
}

// aligned reports whether CPU and memory were sampled at the same times, apart from gaps. A sample lasts from the one before it. If CPU
// were sampled on the minute and memory 30 seconds later, each would count for only half of the time.
//
// Such samples switch between having only CPU and only memory all the time. Gaps cause a few switches too, so 10 plus 2 % are tolerated.
func aligned(samples []Sample) bool {
	switches := 0
	for i, sample := range samples[1:] {
		if sample.CPUKnown != samples[i].CPUKnown || sample.MemoryKnown != samples[i].MemoryKnown {
			switches++
		}
	}
	return switches <= 10+len(samples)/50
}

func (s *sorter) place(r row) string {
	if r.line == 0 {
		return s.paths[r.file]
	}
	return fmt.Sprintf("%s:%d", s.paths[r.file], r.line)
}

func formatTime(seconds int64) string { return time.Unix(seconds, 0).UTC().Format(time.RFC3339) }
