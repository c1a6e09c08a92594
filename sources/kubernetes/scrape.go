package kubernetes

import (
	"bufio"
	"bytes"
	"errors"
	"fmt"
	"io"
	"strconv"
	"strings"
	"sync"
	"time"

	"github.com/tidemark-project/tidemark/recommender/size"
)

// This file parses a kubelet's answer to /metrics/cadvisor into one measurement for each container and pod.

// scrape holds the measurements of a node, by the ID of a container or the UID of a pod. Names would not do: for a while,
// cAdvisor still lists the previous run of a container and the previous pod of a StatefulSet.
type scrape map[string]*measurement

// These limits bound the memory that a parsed scrape takes. An answer of many short lines, each for another cgroup, would otherwise take
// several times its own size. A real node has a few cgroups for each pod, and the ID of a container has 64 characters.
const (
	maxCgroups  = 20_000
	maxIDLength = 128
)

// container returns the measurement for an ID in a pod's status, such as containerd://1f3a, or nil.
func (s scrape) container(id string) *measurement {
	_, id, _ = strings.Cut(id, "://")
	return s[id]
}

// hasQuotas reports whether any cgroup of a node has a CPU quota. If none has, the missing quota of one container means nothing.
func (s scrape) hasQuotas() bool {
	for _, m := range s {
		if m.has.includes(cpuQuotaSeries) {
			return true
		}
	}
	return false
}

// dropConstantPressure handles a kernel that does not measure pressure (PSI), for which cAdvisor reports zeros. If all counters of waiting
// on the node are 0, even those for CPU, it marks the series of memory and I/O pressure as missing. Otherwise the zeros would pass for
// proof that no container is short of memory.
func (s scrape) dropConstantPressure() {
	for _, m := range s {
		if m.waitingSeconds+m.memoryWaitSeconds+m.ioWaitSeconds > 0 {
			return
		}
	}
	for _, m := range s {
		m.has &^= memoryWaitSeries | ioWaitSeries
	}
}

// lineBuffers hold the input of parseScrape. Their size is also the limit for a line.
var lineBuffers = sync.Pool{New: func() any { return new([bufio.MaxScanTokenSize]byte) }}

// parseScrape reads the response of /metrics/cadvisor. A measurement without a timestamp is from now.
//
// A node answers with about a megabyte, and Prometheus' own parser would take three quarters of all of Tidemark's CPU for that. So
// this one reads only the wanted series, and of those only the label id, the value and the time. It allocates nothing for a line.
func parseScrape(body io.Reader, now time.Time) (scrape, error) {
	buffer := lineBuffers.Get().(*[bufio.MaxScanTokenSize]byte)
	defer lineBuffers.Put(buffer)
	lines := bufio.NewScanner(body)
	lines.Buffer(buffer[:], len(buffer))

	result := scrape{}
	for number := 1; lines.Scan(); number++ {
		err := result.addLine(lines.Bytes(), now)
		if err != nil && lines.Err() == nil { // If the connection has cut the line short, that is the error to report.
			return nil, fmt.Errorf("line %d: %w", number, err)
		}
	}
	if err := lines.Err(); err != nil {
		return nil, err
	}
	result.dropConstantPressure()
	return result, nil
}

var errMalformedLine = errors.New(`expected NAME{LABEL="TEXT",…} NUMBER [TIME]`)

// addLine adds a line to the measurement of its cgroup, if its series is wanted. It may overwrite the line.
func (s scrape) addLine(line []byte, now time.Time) error {
	open := bytes.IndexByte(line, '{')
	if open < 0 {
		return nil
	}
	kind := seriesByName[string(line[:open])]
	if kind == 0 {
		return nil
	}
	end := bytes.LastIndexByte(line, '}') // A label may contain a brace, but the numbers cannot.
	if end < open {
		return errMalformedLine
	}
	labels := line[open+1 : end]
	// The same series also counts minor page faults.
	if kind == majorFaultsSeries && string(findLabel(labels, "failure_type")) != "pgmajfault" {
		return nil
	}
	value, unixMilli, err := parseNumbers(line[end+1:])
	if err != nil {
		return errMalformedLine
	}
	return s.add(kind, findLabel(labels, "id"), value, unixMilli, now)
}

// findLabel returns the value of a label, or nil. Escapes stay as they are, since the IDs of containers and pods have none.
func findLabel(labels []byte, wanted string) []byte {
	if value := findPlainLabel(labels, wanted); value != nil {
		return value
	}
	for len(labels) > 0 {
		before, value, rest := cutQuoted(labels)
		name, isValue := bytes.CutSuffix(trimSeparators(before), []byte("="))
		if !isValue { // The name is quoted too.
			name = value
			_, value, rest = cutQuoted(rest)
		}
		if string(trimSeparators(name)) == wanted {
			return value
		}
		labels = rest
	}
	return nil
}

// findPlainLabel is the fast path of findLabel, for a label in the form that kubelets write: ,name="value". It returns nil if that text is
// absent, or may be inside another label's value: after an odd number of quotes, or after any escape.
func findPlainLabel(labels []byte, wanted string) []byte {
	start := bytes.Index(labels, []byte(","+wanted+`="`))
	if start < 0 {
		return nil
	}
	if before := labels[:start]; bytes.IndexByte(before, '\\') >= 0 || bytes.Count(before, []byte(`"`))%2 != 0 {
		return nil
	}
	_, value, _ := cutQuoted(labels[start:])
	return value
}

// cutQuoted returns the first text in double quotes, and what stands before and after it. All are nil if there is none.
func cutQuoted(text []byte) (before, quoted, after []byte) {
	open := bytes.IndexByte(text, '"')
	if open < 0 {
		return nil, nil, nil
	}
	for end := open + 1; ; end++ {
		next := bytes.IndexByte(text[end:], '"')
		if next < 0 {
			return nil, nil, nil
		}
		end += next
		backslashes := end - len(bytes.TrimRight(text[:end], `\`))
		if backslashes%2 == 0 { // The quote is not escaped.
			return text[:open], text[open+1 : end], text[end+1:]
		}
	}
}

func trimSeparators(text []byte) []byte {
	return bytes.TrimSpace(bytes.TrimPrefix(bytes.TrimSpace(text), []byte(",")))
}

// parseNumbers reads what follows the labels. The time is 0 if there is none.
func parseNumbers(text []byte) (value float64, unixMilli int64, err error) {
	text = bytes.TrimSpace(text)
	if blank := max(bytes.IndexByte(text, ' '), bytes.IndexByte(text, '\t')); blank >= 0 {
		if unixMilli, err = strconv.ParseInt(string(bytes.TrimSpace(text[blank:])), 10, 64); err != nil {
			return 0, 0, err
		}
		text = bytes.TrimSpace(text[:blank])
	}
	value, err = strconv.ParseFloat(string(text), 64)
	return value, unixMilli, err
}

// add sets a value of a cgroup. It ignores impossible values, and may overwrite the cgroup's path.
func (s scrape) add(kind series, cgroup []byte, value float64, unixMilli int64, now time.Time) error {
	isPossible := value >= 0 && value < float64(size.MaxMemoryBytes) // NaN is not.
	if !isPossible {
		return nil
	}
	if kind == oomEventsSeries { // crun keeps a container's processes in a cgroup below its own, and kills count there.
		cgroup = bytes.TrimSuffix(cgroup, []byte("/container"))
	}
	id := cgroupOwner(cgroup)
	if len(id) == 0 || len(id) > maxIDLength {
		return nil
	}
	m := s[string(id)]
	if m == nil {
		if len(s) == maxCgroups {
			return fmt.Errorf("the answer has more than the limit of %d cgroups", maxCgroups)
		}
		m = &measurement{cpuCounters: cpuCounters{time: now}}
		s[string(id)] = m
	}
	m.set(kind, value)
	// The lines of one cgroup may have different timestamps. The measurement takes that of the working set, or else that of CPU usage.
	standsInForWorkingSet := kind == cpuSeries && !m.has.includes(workingSetSeries)
	setsTime := kind == workingSetSeries || standsInForWorkingSet
	if setsTime && unixMilli > 0 {
		m.time = time.UnixMilli(unixMilli)
	}
	return nil
}

// cgroupOwner returns the ID of the container or the UID of the pod that a cgroup belongs to. With the cgroupfs driver, their paths end in
// <ID> and pod<UID>. With systemd, they end in cri-containerd-<ID>.scope and kubepods-burstable-pod<UID>.slice. The result is a part of the
// given path, which is changed in place to save an allocation.
func cgroupOwner(cgroup []byte) []byte {
	if string(cgroup) == "/" { // The node itself shows whether the kernel measures pressure.
		return cgroup
	}
	name := afterLast(cgroup, '/')
	if bytes.Contains(name, []byte("conmon")) { // CRI-O's monitor has the ID of its container.
		return nil
	}
	if !bytes.HasPrefix(name, []byte("pod")) {
		name = bytes.TrimSuffix(bytes.TrimSuffix(name, []byte(".scope")), []byte(".slice"))
		name = afterLast(afterLast(name, '-'), ':')
	}
	uid, isPod := bytes.CutPrefix(name, []byte("pod"))
	if !isPod {
		return name
	}
	for i, c := range uid {
		if c == '_' { // The UID's dashes are written as underscores, because systemd reserves the dash.
			uid[i] = '-'
		}
	}
	return uid
}

// afterLast returns what follows the last separator. It searches forwards, as only that uses vector instructions.
func afterLast(text []byte, separator byte) []byte {
	for {
		i := bytes.IndexByte(text, separator)
		if i < 0 {
			return text
		}
		text = text[i+1:]
	}
}
