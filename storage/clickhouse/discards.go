package clickhouse

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	tidemarkv1 "github.com/tidemark-project/tidemark/proto/tidemark/v1"
	"github.com/tidemark-project/tidemark/recommender"
)

// When a source has reported wrong data, such as OOM kills that never happened, a person can discard the input of that period. No row is
// deleted. Instead the period is stored, and reads leave out the rows in it.
//
// Discardable counts what a discard would cover, and SaveDiscard stores it. Every discard has a row in signal_discards. One that covers
// more than signals (see Extent) also has a row in signal_discard_details. Reads apply the discards in one of three ways:
//   - In SQL, by discards.condition, after readDiscards has loaded them. So rows are left out before a query merges them or limits their
//     number.
//   - In Go, also after readDiscards: cover tests a signal, and overlap tests a slot or an hour. A discard from 10:05 to 10:12 removes both
//     the slot of 10:00 and that of 10:10.
//   - In SQL by a subquery (readKeptSlots), for the reads that do not call readDiscards.
//
// A source is a program that reports data about services, each of which is one container of a workload. The input is signals (events such
// as OOM kills), usage in slots of ten minutes, page cache by the hour, the memory settings of programs such as a JVM, and the advice of an
// external recommender.

// Extent says which kinds of input a discard covers. Each extent includes the ones before it.
type Extent int

// The extents. A row of signal_discards without a row in signal_discard_details has the extent OnlySignals.
const (
	OnlySignals Extent = iota // also all incidents, such as crashes and evictions
	AllButUsage               // also settings, page cache and advice
	AllInput
)

// Discard is a period whose input does not count. It includes both ends.
type Discard struct {
	Start, End time.Time
	Extent     Extent

	discardedAt time.Time // when the person made the discard; zero for OnlySignals
}

// Discardable counts the input that a discard would cover, and returns the selected services that have such input. Input that has been
// discarded before is counted too. If the table signal_discard_details cannot be used, it lowers d.Extent from AllButUsage to OnlySignals
// and adds a warning; for AllInput it fails.
func (db *DB) Discardable(ctx context.Context, d *Discard, selects func(service string) bool) ([]string, *tidemarkv1.DiscardSignalsResponse, error) {
	counts, services := &tidemarkv1.DiscardSignalsResponse{}, map[string]bool{}
	if err := db.checkTable(ctx, "signal_discard_details"); errors.Is(err, ErrSetup) && d.Extent != AllInput {
		d.Extent, counts.Warning = OnlySignals, "only signals can be discarded, as signal_discard_details cannot be used: "+err.Error()
	} else if err != nil {
		return nil, nil, err
	}
	within := func(column string) string {
		return fmt.Sprintf("toUnixTimestamp64Milli(%s) BETWEEN %d AND %d", column, d.Start.UnixMilli(), d.End.UnixMilli())
	}
	// The column is the start of a period of so many seconds, so the start of the discard is rounded down to such a period.
	overlaps := func(column string, seconds int64) string {
		return fmt.Sprintf("%s BETWEEN toDateTime(%d) AND toDateTime(%d)", column, d.Start.Unix()/seconds*seconds, d.End.Unix())
	}
	// Each kind of input is counted if the discard has at least its extent. An item that is in both of its tables counts once.
	for _, input := range []struct {
		extent     Extent
		count      *int64
		key, where string // the columns that identify one item of a service, and the condition for the period
		tables     []string
	}{
		{OnlySignals, &counts.Signals, "ts, replica, metric_name", within("ts"), []string{"recommendation_signals"}},
		{AllButUsage, &counts.Settings, "from_engine, since", within("reported_at") + " OR " + within("since"), []string{"service_settings", "service_setting_reports"}},
		{AllButUsage, &counts.PageCacheHours, "hour", overlaps("hour", hourSeconds), []string{"service_page_cache"}},
		{AllButUsage, &counts.Advice, "arrived_at", within("arrived_at"), []string{"service_advice", "service_group_advice"}},
		// The newest samples have not become usage yet.
		{AllInput, &counts.UsageSlots, "slot", overlaps("slot", slotSeconds), []string{"service_usage", "prometheus_metrics"}},
	} {
		if input.extent > d.Extent {
			continue
		}
		var (
			parts   []string
			service string
			count   int64
		)
		for _, table := range input.tables {
			parts = append(parts, fmt.Sprintf("SELECT service, %s FROM %s WHERE %s", input.key, db.table(table), input.where))
		}
		sql := fmt.Sprintf("SELECT service, toInt64(uniqExact(%s)) FROM (%s) GROUP BY service", input.key, strings.Join(parts, " UNION ALL "))
		err := db.scan(ctx, sql, func() {
			if selects(service) {
				services[service] = true
				*input.count += count
			}
		}, &service, &count)
		if errors.Is(err, ErrSetup) && findTable(input.tables[0]).IsOptional() {
			counts.Warning = "some input cannot be looked for: " + err.Error()
		} else if err != nil {
			return nil, nil, err
		}
	}
	counts.Services = int32(len(services))
	return slices.Sorted(maps.Keys(services)), counts, nil
}

// SaveDiscard makes reads leave out the input of services that a discard covers.
func (db *DB) SaveDiscard(ctx context.Context, services []string, d Discard) error {
	var periods, details [][]any
	// Reports of settings are dated by this clock too, not by ClickHouse's, and a read compares their time with that of the discard.
	now := time.Now()
	for _, service := range services {
		periods = append(periods, []any{service, d.Start, d.End})
		if d.Extent > OnlySignals {
			details = append(details, []any{service, d.Start, d.End, d.Extent == AllInput, now})
		}
	}
	if err := db.insertRows(ctx, "signal_discard_details", "service, start_time, end_time, with_usage, discarded_at", details); err != nil {
		return err
	}
	return db.insertRows(ctx, "signal_discards", "service, start_time, end_time", periods)
}

// discards holds the discards of some services, by service.
type discards map[string][]Discard

// readDiscards sets h.discards, where h collects the histories of a batch of services. It has to run before the reads that leave out
// discarded input. tolerateRead turns a missing table into a ban on scale-downs instead of an error.
func (db *DB) readDiscards(ctx context.Context, h *histories, services []string) error {
	h.discards = discards{}
	if len(services) == 0 {
		return nil
	}
	var (
		service   string
		d         Discard
		withUsage bool
	)
	sql := fmt.Sprintf("SELECT service, start_time, end_time FROM %s WHERE %s", db.table("signal_discards"), oneOf(services))
	err := db.scan(ctx, sql, func() { h.discards[service] = append(h.discards[service], d) }, &service, &d.Start, &d.End)
	if err != nil || len(h.discards) == 0 {
		return db.tolerateRead(h, "signal_discards", err)
	}
	// A discard with details is added a second time, with its wider extent.
	sql = "SELECT service, start_time, end_time, with_usage, discarded_at FROM " + db.discardDetails(services)
	err = db.scan(ctx, sql, func() {
		d.Extent = AllButUsage
		if withUsage {
			d.Extent = AllInput
		}
		h.discards[service] = append(h.discards[service], d)
	}, &service, &d.Start, &d.End, &withUsage, &d.discardedAt)
	return db.tolerateRead(h, "signal_discard_details", err)
}

// discardDetails returns the SQL after FROM that selects the details of the services' discards. Details are written first, so they count
// only if their row in signal_discards exists too.
func (db *DB) discardDetails(services []string) string {
	return fmt.Sprintf("%s WHERE (service, start_time, end_time) IN (SELECT service, start_time, end_time FROM %s WHERE %s)",
		db.table("signal_discard_details"), db.table("signal_discards"), oneOf(services))
}

// noneDiscarded is what discards.condition returns if no discard has the extent.
const noneDiscarded = "(false)"

// condition returns an SQL condition that is true for a row if a discard with at least the given extent covers it. covers is the SQL that
// tests the row against one discard d. There, d.1 and d.2 are the start and the end of the period, and d.3 is when the discard was made,
// all in Unix milliseconds.
func (all discards) condition(extent Extent, covers string) string {
	services := map[string][]string{} // by their list of periods, which is the same for most services
	for service, discards := range all {
		var periods []string
		for _, d := range discards {
			if d.Extent >= extent {
				periods = append(periods, fmt.Sprintf("(%d, %d, %d)", d.Start.UnixMilli(), d.End.UnixMilli(), max(0, d.discardedAt.UnixMilli())))
			}
		}
		if list := strings.Join(periods, ", "); list != "" {
			services[list] = append(services[list], service)
		}
	}
	conditions := []string{"false"}
	for periods, names := range services {
		conditions = append(conditions, fmt.Sprintf("service IN (%s) AND arrayExists(d -> %s, [%s])", nameList(names), covers, periods))
	}
	return "(" + strings.Join(conditions, " OR ") + ")"
}

// inPeriod returns the argument covers of discards.condition for rows whose time is in the given column.
func inPeriod(column string) string {
	return "toUnixTimestamp64Milli(" + column + ") BETWEEN d.1 AND d.2"
}

// cover reports whether a signal at a Unix time in milliseconds is discarded.
func (all discards) cover(service string, millis int64) bool {
	return slices.ContainsFunc(all[service], func(d Discard) bool { return d.Start.UnixMilli() <= millis && millis <= d.End.UnixMilli() })
}

// overlap reports whether a discard with at least the given extent overlaps the slot or the hour that contains the Unix time at. seconds is
// the length of that slot or hour.
func (all discards) overlap(service string, extent Extent, at, seconds int64) bool {
	return slices.ContainsFunc(all[service], func(d Discard) bool {
		return d.Extent >= extent && d.Start.Unix()/seconds <= at/seconds && at/seconds <= d.End.Unix()/seconds
	})
}

// dropDiscardedUsage removes the discarded slots from the usage. Call it before throttling, page cache and peaks are added to the slots,
// and while no query is running.
func (h *histories) dropDiscardedUsage() {
	for service := range h.discards {
		history := h.found[service]
		if history == nil || len(history.Usage) == 0 {
			continue
		}
		isDiscarded := func(slot recommender.Slot) bool {
			return h.discards.overlap(service, AllInput, slot.Start, slotSeconds)
		}
		// A service with an old size and no recent usage counts as deleted. Discarded usage still proves that the service exists, so keep
		// its time.
		if newest := history.Usage[len(history.Usage)-1]; isDiscarded(newest) && newest.Start > history.SizeArrival.Unix() {
			history.SizeArrival = time.Unix(newest.Start, 0)
		}
		history.Usage = slices.DeleteFunc(history.Usage, isDiscarded)
		for i := range history.Usage {
			// ThrottlingKnown says that the throttling of a slot was measured. That may have been inferred from a discarded slot, so it is
			// inferred again from the remaining ones.
			history.Usage[i].ThrottlingKnown = false
		}
		inferThrottlingKnown(history.Usage)
	}
}

// readKeptSlots calls read to run a query on slots from a time on. It passes two SQL conditions: that a slot's usage is not discarded, and
// that its page cache is not. The conditions look up the discards in a subquery, so no separate query is needed. If the tables of discards
// cannot be read, it calls read again with conditions that keep all slots.
func (db *DB) readKeptSlots(services []string, since time.Time, read func(usageKept, cacheKept string) error) error {
	// kept returns the condition that no discard which meets where touches the period of a slot. A period has the given seconds, and is
	// identified by its number, Unix time / seconds. The subquery lists the numbers of all periods that each discard touches.
	kept := func(where string, seconds int64) string {
		return fmt.Sprintf(`(service, intDiv(toUInt32(slot), %d)) NOT IN (SELECT service,
				arrayJoin(range(intDiv(greatest(toUInt32(start_time), %d), %[1]d), intDiv(toUInt32(end_time), %[1]d) + 1)) FROM %[3]s AND %s)`,
			seconds, max(0, since.Unix()), db.discardDetails(services), where)
	}
	err := read(kept("with_usage", slotSeconds), kept("true", hourSeconds))
	if errors.Is(err, ErrSetup) {
		return read("true", "true")
	}
	return err
}
