package backtest

import (
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"maps"
	"math"
	"regexp"
	"slices"
	"strconv"
	"strings"

	"github.com/tidemark-project/tidemark/internal/input/csvfile"
	"github.com/tidemark-project/tidemark/recommender/size"
)

// This file reads recorded usage that a user has exported from their monitoring: a CSV file from Grafana, or the JSON response to a range
// query in Prometheus. A service is what gets one size, such as one container of a workload. The labels of a series give its name.

const (
	unknownResource size.Resource = -1

	// These are the ends of error messages, which tell the user what to do.
	unknownResourceAdvice = "does not say what it measures: pass it to `tidemark backtest` as --cpu-usage FILE (in cores) or " +
		"--memory-usage FILE (in bytes)"
	oneSeriesAdvice = "query one series for each service, such as sum by (namespace, workload) (...)"
)

var (
	// jsonObject matches the beginning of a file that is JSON, and not CSV.
	jsonObject = regexp.MustCompile(`^\s*\{\s*["}]`)
	// jsonAfterText matches a response of Prometheus that begins on a later line, as below a comment. Such a file gets its own error.
	jsonAfterText = regexp.MustCompile(`(?m)^\s*\{\s*"(status|data)"`)

	seriesLegend = regexp.MustCompile(`^([\w:]*)\{(.*)\}$`) // how Grafana names a series by default
	legendLabel  = regexp.MustCompile(`([\w.]+)="([^"]*)"`)
	cpuMetric    = regexp.MustCompile(`cpu_usage_seconds_total:.*rate|^cpu_cores$`)
	memoryMetric = regexp.MustCompile(`memory_(working_set_bytes|usage_bytes|rss)|resident_memory_bytes|^mem_bytes$`)
)

// export reads one exported file. Each time series in it is about one resource of one service.
type export struct {
	path     string
	resource size.Resource      // what the user says that the file measures, or unknownResource
	samples  *sorter            // collects the rows of all files, and groups them by service
	seen     map[seriesKey]bool // the series so far, to detect a second one for the same service and resource
}

type seriesKey struct {
	service  string
	resource size.Resource
}

// identify returns what a series is about. The resource may remain unknown.
func (e *export) identify(labels map[string]string) (seriesKey, error) {
	metric := labels["__name__"]
	key := seriesKey{serviceName(labels), e.resource}
	if cpuMetric.MatchString(metric) {
		key.resource = size.CPU
	} else if memoryMetric.MatchString(metric) {
		key.resource = size.Memory
	}
	switch {
	case strings.HasSuffix(metric, "_total"):
		return key, fmt.Errorf("%.100q is a counter: query its rate(), which for CPU seconds is in cores", metric)
	case e.resource != unknownResource && key.resource != e.resource:
		return key, fmt.Errorf("%.100q measures %s, not %s", metric, key.resource, e.resource)
	case key.service == "":
		return key, fmt.Errorf("the labels %.200q do not name a service: %s", strings.Join(slices.Sorted(maps.Keys(labels)), ", "), oneSeriesAdvice)
	case e.seen[key]:
		return key, fmt.Errorf("%.100q has several series: %s", key.service, oneSeriesAdvice)
	}
	e.seen[key] = true
	return key, nil
}

// serviceName derives a name such as prod/orders from the labels of a series, or returns "" if they are ambiguous. If there is only one
// label besides the metric's name and the namespace, its value is the name. Among several, the label workload or service is used.
func serviceName(labels map[string]string) string {
	others := maps.Clone(labels)
	delete(others, "__name__")
	delete(others, "namespace")
	name, namespace := "", labels["namespace"]
	switch {
	case len(others) == 0:
		// The query has summed up a whole namespace, or everything. That sum is treated as one service, which needs some name.
		return cmp.Or(namespace, "total")
	case len(others) == 1:
		name = slices.Collect(maps.Values(others))[0]
	case others["pod"] == "": // On the series of a single pod, "service" names the Kubernetes Service that Prometheus has scraped.
		name = cmp.Or(others["workload"], others["service"])
	}
	if name == "" || namespace == "" || strings.Contains(name, "/") {
		return name
	}
	return namespace + "/" + name
}

// readGrafana reads a table with the time and a column for each series.
func (e *export) readGrafana(t *csvfile.Table) error {
	timeColumn := t.Require("time")
	keys := make([]seriesKey, len(t.Header))
	for column, legend := range t.Header {
		if column == timeColumn || legend == "" {
			continue
		}
		var err error
		if keys[column], err = e.identify(legendLabels(legend)); err != nil {
			return fmt.Errorf("%s: %w", e.path, err)
		}
	}
	for t.Next() {
		empty := newRow(t.Time(timeColumn), t.Line())
		for column, key := range keys {
			if key.service == "" || t.Missing(column) {
				continue
			}
			if key.resource == unknownResource {
				key.resource = resourceOfUnit(t.Unit(column))
			}
			if key.resource == unknownResource {
				return fmt.Errorf("%s looks like a Grafana export with a column for each service, but %s; %s", e.path, unknownResourceAdvice, usageColumns)
			}
			row := empty
			row.amounts[key.resource], _ = t.Amount(column, quantities[key.resource])
			if t.Err() != nil {
				return fmt.Errorf(`%w; in Grafana, choose "Series joined by time" and turn off "Formatted data"`, t.Err())
			}
			if err := e.samples.add(key.service, row); err != nil {
				return err
			}
		}
	}
	return t.Err()
}

// legendLabels returns the labels in the title of a column, such as metric{namespace="prod"}. Any other title is taken for a service's
// name.
func legendLabels(legend string) map[string]string {
	parts := seriesLegend.FindStringSubmatch(legend)
	if parts == nil {
		return map[string]string{"service": legend}
	}
	labels := map[string]string{"__name__": parts[1]}
	for _, label := range legendLabel.FindAllStringSubmatch(parts[2], -1) {
		labels[label[1]] = label[2]
	}
	return labels
}

// resourceOfUnit returns the resource of a unit such as GiB. A bare prefix such as M may belong to anything.
func resourceOfUnit(unit string) size.Resource {
	switch {
	case strings.HasPrefix(unit, "core"):
		return size.CPU
	case strings.HasSuffix(unit, "B"):
		return size.Memory
	default:
		return unknownResource
	}
}

var errNotRangeQuery = errors.New("this JSON is not the response to a range query: save that of Prometheus' /api/v1/query_range, or use CSV")

// readPrometheus reads the response of /api/v1/query_range, one series at a time. Despite its package, csvfile.File is a reader for any
// text file. It decompresses the file, and limits the length of a record so that a parser cannot use up the memory.
func (e *export) readPrometheus(file *csvfile.File) error {
	decoder := json.NewDecoder(file)
	err := e.readObject(file, decoder, "")
	switch {
	case errors.Is(err, csvfile.ErrLongRecord):
		err = fmt.Errorf("a series or other JSON value is %w", err)
	case errors.Is(err, io.EOF) || errors.Is(err, io.ErrUnexpectedEOF):
		err = errors.New("the JSON is truncated")
	case err != nil:
	case len(e.seen) == 0:
		err = errNotRangeQuery
	case decoder.More():
		err = errors.New("more text follows the JSON: save each response in its own file")
	}
	// Put the path before the message. An error from e.samples.add begins with the path already.
	if err != nil && !strings.HasPrefix(err.Error(), e.path+":") {
		return fmt.Errorf("%s: %w", e.path, err)
	}
	return err
}

// readObject reads the response or its member "data", whose keys get the prefix "data.". It decodes one series at a time, so that a large
// response need not fit into memory.
func (e *export) readObject(file *csvfile.File, decoder *json.Decoder, prefix string) error {
	return forEach(decoder, '{', func() error {
		key, err := decoder.Token()
		if err != nil {
			return err
		}
		field := fmt.Sprint(prefix, key)
		switch field {
		case "data":
			return e.readObject(file, decoder, "data.")
		case "data.result":
			err := forEach(decoder, '[', func() error {
				file.BeginRecord() // The file limits the length of a record. Let that limit count for each series separately.
				return e.readSeries(decoder)
			})
			if err == nil && len(e.seen) == 0 {
				return errors.New("the query returned no series")
			}
			return err
		}
		var value json.RawMessage
		switch err := decoder.Decode(&value); {
		case err != nil:
			return err
		case field == "error" && string(value) != `""`:
			return fmt.Errorf("the query failed: %.300s", value)
		case field == "data.resultType" && string(value) != `"matrix"`:
			return errNotRangeQuery
		}
		return nil
	})
}

// forEach calls read for each member of a JSON object or array.
func forEach(decoder *json.Decoder, open json.Delim, read func() error) error {
	if token, err := decoder.Token(); err != nil || token != open {
		return cmp.Or(err, errNotRangeQuery)
	}
	for decoder.More() {
		if err := read(); err != nil {
			return err
		}
	}
	_, err := decoder.Token()
	return err
}

func (e *export) readSeries(decoder *json.Decoder) error {
	var series struct {
		Metric map[string]string
		Values [][2]json.RawMessage // the Unix time as a number, and the value as a string
	}
	if err := decoder.Decode(&series); err != nil || len(series.Values) == 0 {
		return cmp.Or(err, errNotRangeQuery)
	}
	key, err := e.identify(series.Metric)
	if err != nil {
		return err
	}
	if key.resource == unknownResource {
		return errors.New("this is a response of Prometheus' query_range, but it " + unknownResourceAdvice)
	}
	for _, pair := range series.Values {
		at, _ := strconv.ParseFloat(string(pair[0]), 64)
		seconds, ok := csvfile.UnixSeconds(at)
		amount, err := strconv.ParseFloat(strings.Trim(string(pair[1]), `"`), 64)
		if most := quantities[key.resource].Max; !ok || err != nil || amount < 0 || amount > most {
			return fmt.Errorf("%.100q has the sample [%.40s, %.40s]: expected a Unix time, and %s from 0 to %.0f", key.service, pair[0], pair[1], key.resource, most)
		}
		if math.IsNaN(amount) {
			continue
		}
		row := newRow(seconds, 0)
		row.amounts[key.resource] = amount
		if err := e.samples.add(key.service, row); err != nil {
			return err
		}
	}
	return nil
}
