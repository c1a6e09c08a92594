package clickhouse

import (
	"cmp"
	"context"
	"fmt"
	"log/slog"
	"maps"
	"slices"
	"strings"
	"time"
	"unicode"
	"unicode/utf8"

	"github.com/ClickHouse/ch-go/proto"

	tidemarkv1 "github.com/tidemark-project/tidemark/proto/tidemark/v1"
	"github.com/tidemark-project/tidemark/recommender"
	"github.com/tidemark-project/tidemark/recommender/size"
)

// replacement stands for what is not valid UTF-8, which the API cannot carry.
const replacement = "\uFFFD"

// The longest texts that are read. The API carries 1,000 services in an answer of 4 MiB.
const (
	maxLabelBytes   = 2000 // all labels of a service together
	maxMessageBytes = 300
)

// Service is a service and the size that it has.
type Service struct {
	Name   string
	Size   size.Size // without replicas the service is gone
	Labels map[string]string
	// Time is when the service got the size; now, if it is zero. Services sets it to when that became known.
	Time time.Time

	Limits   size.Limits
	Workload *tidemarkv1.Workload // nil if no source has reported it
	Origin   recommender.Origin
	Source   string // the component that reports the service's sizes
	Conflict string // names the workloads if several map to this service
}

// Services returns the newest size of each service, if it became known after the given time; of all, if that is zero. To
// follow changes, call it again with the latest Time that it returned. A service may then come twice.
func (db *DB) Services(ctx context.Context, since time.Time) ([]Service, error) {
	table := db.table("service_allocations")
	isNew, hasNew := "true", "true" // conditions on a row and on its service
	if !since.IsZero() {
		isNew = fmt.Sprintf("arrived_at > fromUnixTimestamp64Milli(%d)", since.UnixMilli())
		hasNew = fmt.Sprintf("service IN (SELECT service FROM %s WHERE %s)", table, isNew)
	}
	var services []Service
	problems, example := 0, ""
	rows := newSizeRows()
	sql := fmt.Sprintf(`SELECT %s FROM
			(SELECT *, since, arrived_at FROM %s WHERE %s ORDER BY service DESC, since DESC, arrived_at DESC LIMIT 1 BY service)
		WHERE %s`, sizeColumns, table, hasNew, isNew)
	err := db.query(ctx, sql, func(i int) {
		service, problem := rows.read(i)
		if problem != "" {
			problems, example = problems+1, fmt.Sprintf("%q: %s", service.Name, problem)
		}
		if validName(service.Name) {
			services = append(services, service)
		}
	}, rows.columns()...)
	if problems > 0 {
		slog.WarnContext(ctx, "service_allocations has rows that cannot be taken as they are", "rows", problems, "one", example)
	}
	return services, err
}

// SaveSizes stores sizes that services got. Either all have a Time or none: then they got them now, by ClickHouse's clock.
func (db *DB) SaveSizes(ctx context.Context, services []Service) error {
	if len(services) == 0 {
		return nil
	}
	var (
		name          proto.ColStr
		cpu, replicas proto.ColUInt32
		memory        proto.ColUInt64
		labels        = proto.NewMap(new(proto.ColStr), new(proto.ColStr))
		updated       = new(proto.ColDateTime64).WithPrecision(proto.PrecisionMilli)
	)
	for _, service := range services {
		name.Append(service.Name)
		cpu.Append(uint32(service.Size.CPUMillis))
		memory.Append(uint64(service.Size.MemoryBytes))
		replicas.Append(uint32(service.Size.Replicas))
		labels.Append(service.Labels)
		updated.Append(service.Time)
	}
	rows := proto.Input{
		{Name: "service", Data: name},
		{Name: "cpu_millis", Data: cpu},
		{Name: "memory_bytes", Data: memory},
		{Name: "replicas", Data: replicas},
		{Name: "labels", Data: labels},
	}
	if !services[0].Time.IsZero() {
		rows = append(rows, proto.InputColumn{Name: "updated_at", Data: updated})
	}
	return db.insert(ctx, "service_allocations", rows)
}

// ActiveSince returns the services that used anything since the given time.
func (db *DB) ActiveSince(ctx context.Context, since time.Time) (map[string]bool, error) {
	active := map[string]bool{}
	var service proto.ColStr
	sql := fmt.Sprintf("SELECT DISTINCT service FROM %s WHERE slot >= toDateTime(%d)", db.table("service_usage"), since.Unix())
	err := db.query(ctx, sql, func(i int) {
		active[service.Row(i)] = true
	}, &service)
	return active, err
}

// validName reports whether the API can carry the name of a service, and a terminal can show it.
func validName(name string) bool {
	return utf8.ValidString(name) && name != "" && utf8.RuneCountInString(name) <= 253 && !strings.ContainsFunc(name, unicode.IsControl)
}

// sizeRows receives rows of service_allocations.
type sizeRows struct {
	service        proto.ColStr
	cpu, replicas  proto.ColUInt32
	memory         proto.ColUInt64
	labels         *proto.ColMap[string, string]
	since, arrived proto.ColInt64 // milliseconds
	early          proto.ColUInt8 // dated in the future
}

// sizeColumns are what sizeRows receives. A row may be seen a little later than it says that it arrived.
const sizeColumns = `service, cpu_millis, memory_bytes, replicas, labels, toUnixTimestamp64Milli(since),
	toUnixTimestamp64Milli(least(arrived_at, now64(3) - INTERVAL 1 SECOND)), updated_at > arrived_at + INTERVAL 1 MINUTE`

func newSizeRows() *sizeRows {
	return &sizeRows{labels: proto.NewMap(new(proto.ColStr), new(proto.ColStr))}
}

func (r *sizeRows) columns() []proto.ColResult {
	return []proto.ColResult{&r.service, &r.cpu, &r.memory, &r.replicas, r.labels, &r.since, &r.arrived, &r.early}
}

// read returns a row, and what is odd about it.
func (r *sizeRows) read(i int) (service Service, problem string) {
	service = Service{Name: r.service.Row(i), Size: r.size(i), Labels: r.labels.Row(i), Time: time.UnixMilli(r.arrived[i])}
	if r.early[i] == 1 {
		problem = "its time lies in the future, and counts as now"
	}
	if r.memory[i] > 0 && service.Size.MemoryBytes == 0 {
		problem = "its memory cannot be, and counts as unknown; it has to be in bytes"
	}
	length := 0
	for key, value := range service.Labels {
		length += len(key) + len(value)
		if !utf8.ValidString(key) || !utf8.ValidString(value) {
			problem = "a label is not valid UTF-8"
			delete(service.Labels, key)
			service.Labels[strings.ToValidUTF8(key, replacement)] = strings.ToValidUTF8(value, replacement)
		}
	}
	if length > maxLabelBytes {
		problem = "its labels are too long, so the longest are left out"
		dropLongest(service.Labels)
	}
	if !validName(service.Name) {
		problem = "its name is not valid, so it is left out"
	}
	return service, problem
}

// dropLongest removes the longest labels until the others are short enough.
func dropLongest(labels map[string]string) {
	length := func(key string) int { return len(key) + len(labels[key]) }
	total := 0
	for _, key := range slices.SortedFunc(maps.Keys(labels), func(a, b string) int {
		return cmp.Or(cmp.Compare(length(a), length(b)), cmp.Compare(a, b))
	}) {
		total += length(key)
		if total > maxLabelBytes {
			delete(labels, key)
		}
	}
}

func (r *sizeRows) size(i int) size.Size {
	s := validSize(r.cpu[i], r.memory[i], r.replicas[i])
	if s.MemoryBytes < 1<<20 { // no service has so little: who tells that means another unit
		s.MemoryBytes = 0
	}
	return s
}

// validSize returns a size that was written by anybody. Amounts that cannot be are unknown.
func validSize(cpuMillis uint32, memoryBytes uint64, replicas uint32) size.Size {
	s := size.Size{CPUMillis: int64(cpuMillis), Replicas: min(int64(replicas), size.MaxReplicas)}
	if s.CPUMillis > size.MaxCPUMillis {
		s.CPUMillis = 0
	}
	if memoryBytes <= uint64(size.MaxMemoryBytes) {
		s.MemoryBytes = int64(memoryBytes)
	}
	return s
}
