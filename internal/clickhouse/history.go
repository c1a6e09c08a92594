package clickhouse

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/ClickHouse/ch-go/proto"
	"golang.org/x/sync/errgroup"

	"github.com/tidemark-project/tidemark/internal/model"
	"github.com/tidemark-project/tidemark/recommender"
)

const (
	// signalWindow is how long a kill is remembered.
	signalWindow = recommender.SignalLifetime
	// maxChanges is a week of changes every minute. With all there are, a decision may take minutes.
	maxChanges = 10_000
	// maxLimitsPerBucket is how many signals at different limits are read of one minute or slot. The highest are kept.
	maxLimitsPerBucket = 8
)

// hasCPULimit reports whether a CPU limit is known, or shows as throttling or in a signal.
func hasCPULimit(h *model.History) bool {
	if hasCPUTrouble(h) {
		return true
	}
	if h.Limits.Known {
		return h.Limits.CPUMillis > 0
	}
	return slices.ContainsFunc(h.Usage, func(slot recommender.Slot) bool { return slot.ThrottledSeconds > 0 })
}

// Histories returns what is known of the services. Those in no table or with invalid names are missing. Services whose names
// follow one another in the alphabet are read several times faster than any others.
func (db *DB) Histories(ctx context.Context, services []string, now time.Time) (map[string]*model.History, error) {
	if len(services) == 0 {
		return nil, nil
	}
	h := histories{now: now, found: make(map[string]*model.History, len(services))}
	for _, batch := range nameBatches(services) {
		if err := db.readHistories(ctx, &h, batch); err != nil {
			return nil, err
		}
	}
	h.finish()
	db.holdForTables(&h)
	return h.found, nil
}

// readHistories reads one batch in two rounds of concurrent queries. The second adds to what the first has found.
func (db *DB) readHistories(ctx context.Context, h *histories, services []string) error {
	names := nameList(services)
	var reads errgroup.Group // a failure cancels no other read, as that would close its connection
	reads.Go(func() error { return db.readUsage(ctx, h, services) })
	reads.Go(func() error { return db.readSizes(ctx, h, names) })
	reads.Go(func() error {
		present, err := db.readPresence(ctx, services)
		if err != nil {
			return err
		}
		if err := db.readDiscards(ctx, h, present.discards); err != nil {
			return err
		}
		readSome := func(read func(context.Context, *histories, string) error, services []string) {
			if len(services) > 0 {
				reads.Go(func() error { return read(ctx, h, nameList(services)) })
			}
		}
		readSome(db.readSignals, present.signals)
		readSome(db.readTrouble, present.trouble)
		readSome(db.readSettings, present.settings)
		readSome(db.readAdvice, present.advice)
		return nil
	})
	if err := reads.Wait(); err != nil {
		return err
	}
	h.dropDiscardedUsage()
	if err := db.readOffers(ctx, h, h.selectServices(services, needsOffers)); err != nil {
		return err
	}
	limited, raised := h.selectServices(services, hasCPULimit), h.selectServices(services, hasMemoryRaise)
	resized := h.selectServices(services, needsCPUCauses)
	tried := h.selectServices(services, needsStarts)
	reads.Go(func() error { return db.readStarts(ctx, h, tried) })
	reads.Go(func() error { return db.readCPUCauses(ctx, h, resized) })
	reads.Go(func() error { return db.readCauses(ctx, h, raised) })
	reads.Go(func() error { return db.readCPUPeaks(ctx, h, limited) })
	reads.Go(func() error { return db.readThrottlingKnown(ctx, h, names) })
	reads.Go(func() error { return db.readPageCache(ctx, h, names) })
	if err := reads.Wait(); err != nil {
		return err
	}
	return db.readFollowed(ctx, h, h.selectServices(services, hasOwnersScaleDown))
}

// histories is filled by several queries at once.
type histories struct {
	now   time.Time
	mu    sync.Mutex
	found map[string]*model.History

	cut        []string // services with more than maxChanges sizes
	discards   discards // of the batch that is being read
	unreadable sync.Map // by the name of a table; see tolerateRead
}

// history returns the history of a service, to be filled. The name is only valid until the next row. h.mu must be held.
func (h *histories) history(service []byte) *model.History {
	history := h.found[string(service)]
	if history == nil {
		history = &model.History{History: recommender.History{Now: h.now}}
		h.found[string(service)] = history
	}
	return history
}

// selectServices returns those of the services whose history meets a condition. No query may be under way.
func (h *histories) selectServices(services []string, meets func(*model.History) bool) []string {
	return slices.DeleteFunc(slices.Clone(services), func(service string) bool { return h.found[service] == nil || !meets(h.found[service]) })
}

// clamp returns the time, or now if it lies in the future: clocks differ.
func (h *histories) clamp(t time.Time) time.Time {
	if t.After(h.now) {
		return h.now
	}
	return t
}

// readSizes reads the sizes that signals count by, the one before, and the owner's from before those.
func (db *DB) readSizes(ctx context.Context, h *histories, names string) error {
	h.cut = nil
	if err := db.readSizesSince(ctx, h, names, h.now.Add(-signalWindow)); err != nil || len(h.cut) == 0 {
		return err
	}
	// The oldest rows of these services were cut off, and the owner's size with them.
	short := histories{now: h.now, found: map[string]*model.History{}}
	err := db.readSizesSince(ctx, &short, nameList(h.cut), h.now)
	h.mu.Lock()
	defer h.mu.Unlock()
	for service, other := range short.found {
		if history := h.found[service]; other.Original.Time.Before(history.Changes[0].Time) {
			history.Original = other.Original
		}
	}
	return err
}

// rowsSince returns the condition for the rows of services from a time on, and for the earlier ones whose times a list of
// aggregates picks. The time has the type of the column: compared with a DateTime, ClickHouse's index skips the rows of the last
// second before it.
func rowsSince(table, column, earlier, names string, begin time.Time) string {
	at := fmt.Sprintf("fromUnixTimestamp64Milli(toInt64(%d), 'UTC')", max(0, begin.UnixMilli()))
	return fmt.Sprintf(`service IN (%[4]s) AND (%[2]s >= %[3]s OR
		(service, %[2]s) IN (SELECT service, arrayJoin([%[5]s]) FROM %[1]s WHERE service IN (%[4]s) AND %[2]s < %[3]s GROUP BY service))`,
		table, column, at, names, earlier)
}

// readSizesSince reads the size that the services had at a time, and up to maxChanges of the latest ones.
func (db *DB) readSizesSince(ctx context.Context, h *histories, names string, begin time.Time) error {
	allocations, err := db.readAllocations(ctx, names, begin)
	if err != nil {
		return err
	}
	earlier := fmt.Sprintf("min(updated_at), max(updated_at), maxIf(updated_at, origin = '%s')", recommender.OriginOwner)
	where := rowsSince(db.table("service_allocation_details"), "updated_at", earlier, names, begin)
	found, err := db.readDetails(ctx, where, fmt.Sprint("LIMIT ", maxChanges, " BY service"))
	if err != nil {
		return err
	}
	h.mu.Lock()
	defer h.mu.Unlock()
	for i, a := range allocations {
		history := h.history([]byte(a.service))
		d := detailsOf(&a, found[a.service])
		change := recommender.Change{Time: h.clamp(time.UnixMilli(a.since)), Size: a.size(), Limits: d.limits, Origin: recommender.Origin(d.origin)}
		isNewest := i+1 == len(allocations) || allocations[i+1].service != a.service
		if !isNewest && allocations[i+1].since < begin.UnixMilli() {
			history.Original = ownersSize(cmp.Or(history.Original, change), found[a.service], allocations[i+1].since)
			continue
		}
		history.AddChange(change)
		if first := i + 1 - maxChanges; first >= 0 && allocations[first].service == a.service {
			h.cut = append(h.cut, a.service)
		}
		if isNewest {
			newest := a.toService(d)
			history.Labels, history.SizeArrival = newest.Labels, newest.Time
			history.Workload, history.Conflict, history.Asleep = newest.Workload, newest.Conflict, newest.Asleep
		}
	}
	return nil
}

// readAllocations returns the rows of each service, oldest first. Only the newest has its labels.
func (db *DB) readAllocations(ctx context.Context, names string, begin time.Time) ([]allocation, error) {
	var (
		allocations             []allocation
		service                 proto.ColStr
		cpu, replicas           proto.ColUInt32
		memory                  proto.ColUInt64
		updated, since, arrived proto.ColInt64
	)
	labels := proto.NewMap(new(proto.ColStr), new(proto.ColStr))
	table := db.table("service_allocations")
	sql := fmt.Sprintf("SELECT %s FROM %s WHERE %s ORDER BY service DESC, since DESC, arrived_at DESC, updated_at DESC LIMIT %d BY service",
		allocationColumns, table, rowsSince(table, "since", "min(since), max(since)", names, begin), maxChanges)
	err := db.query(ctx, sql, func(i int) {
		a := allocation{
			service: service.Row(i), cpu: cpu[i], memory: memory[i], replicas: replicas[i], updated: updated[i], since: since[i], arrived: arrived[i],
		}
		if len(allocations) == 0 || allocations[len(allocations)-1].service != a.service {
			a.labels = labels.Row(i)
		}
		allocations = append(allocations, a)
	}, &service, &cpu, &memory, &replicas, labels, &updated, &since, &arrived)
	slices.Reverse(allocations)
	return allocations, err
}

// readSignals reads one signal for each minute of the last day, and one for each slot before, as some services refuse requests
// all the time for months. OOM kills and signals near the limit stay apart if their limits differ. Of discarded signals and
// shortages of CPU only the arrival is read, or the ClickHouse source would keep asking for their evaluation.
func (db *DB) readSignals(ctx context.Context, h *histories, names string) error {
	sql := fmt.Sprintf(`SELECT service, metric_name, max(millis), toUnixTimestamp64Milli(max(arrived)),
			arraySlice((maxMap([bytes], [millis]) AS by_limit).1, -%[1]d), arraySlice(by_limit.2, -%[1]d), arraySlice(minMap([bytes], [millis]).2, -%[1]d)
		FROM (
			SELECT service, metric_name, toUnixTimestamp64Milli(ts) AS millis, max(arrived_at) AS arrived, %s AS discarded, if(discarded, 0, %s) AS bytes
			FROM %s WHERE service IN (%s) AND ts >= toDateTime(%d) AND NOT (%s AND toUnixTimestamp64Milli(arrived_at) < %d)
			GROUP BY service, ts, replica, metric_name)
		GROUP BY service, metric_name, discarded, if(%[7]s, 0, intDiv(millis, if(millis < %[8]d, 600000, 60000))) ORDER BY max(millis)`,
		maxLimitsPerBucket, h.discards.condition(OnlySignals, inPeriod("ts")), firstKnownLimit, db.table("recommendation_signals"), names,
		h.now.Add(-signalWindow).Unix(), isSurge, h.now.Add(-24*time.Hour).UnixMilli())
	var (
		service, metric string
		latest, arrived int64
		limits          []uint64 // ascending
		times, firsts   []int64  // the latest and the first at each limit
	)
	return db.scan(ctx, sql, func() {
		h.mu.Lock()
		defer h.mu.Unlock()
		history := h.history([]byte(service))
		newest := &history.SignalArrival
		if described, _ := model.FindMetric(metric); described.IsSurge() {
			newest = &history.SurgeArrival
		}
		if arrived := time.UnixMilli(arrived); arrived.After(*newest) {
			*newest = arrived
		}
		for i, limit := range limits {
			signal := recommender.Signal{Time: h.clamp(time.UnixMilli(times[i])), Kill: metric == model.MetricMemoryKill, MemoryBytes: int64(limit)}
			first := h.clamp(time.UnixMilli(firsts[i]))
			switch {
			case limit == 0: // it only calls for an evaluation, or readTrouble has its value
			case metric == model.MetricMemoryNearLimit:
				history.NearLimit = appendSignal(history.NearLimit, signal, first)
			case signal.Kill:
				history.Signals = appendSignal(history.Signals, signal, first)
			case i == len(limits)-1: // of refusals, the highest stands for all
				signal.Time = h.clamp(time.UnixMilli(latest))
				history.Signals = append(history.Signals, signal)
			}
		}
	}, &service, &metric, &latest, &arrived, &limits, &times, &firsts)
}

// appendSignal appends the latest of several signals at one limit, and their first too unless they continue earlier ones. A raise
// may lie between the two. Without the signal that caused it, it would pass for a person's, which lifts the cap on raises.
func appendSignal(signals []recommender.Signal, latest recommender.Signal, firstTime time.Time) []recommender.Signal {
	continues := slices.ContainsFunc(signals[max(0, len(signals)-maxLimitsPerBucket):], func(earlier recommender.Signal) bool {
		return earlier.MemoryBytes == latest.MemoryBytes && earlier.Time.Before(firstTime) && firstTime.Sub(earlier.Time) < time.Hour
	})
	if !continues && firstTime.Before(latest.Time) {
		first := latest
		first.Time = firstTime
		signals = append(signals, first)
	}
	return append(signals, latest)
}

// finish puts the lists of each history in order.
func (h *histories) finish() {
	byTime := func(a, b recommender.Signal) int {
		return cmp.Or(a.Time.Compare(b.Time), cmp.Compare(a.MemoryBytes, b.MemoryBytes))
	}
	for _, history := range h.found {
		slices.SortFunc(history.Signals, byTime)
		slices.SortFunc(history.NearLimit, byTime)
		slices.SortFunc(history.Trouble, func(a, b recommender.Trouble) int {
			return cmp.Or(a.Time.Compare(b.Time), cmp.Compare(a.Replica, b.Replica), cmp.Compare(a.MemoryBytes, b.MemoryBytes), cmp.Compare(a.Kind, b.Kind))
		})
	}
}

func (db *DB) readAdvice(ctx context.Context, h *histories, names string) error {
	var (
		service, message string
		arrived          int64
		cpu, replicas    uint32
		memory           uint64
		forGroup         uint8
	)
	sql := fmt.Sprintf(`SELECT service, toUnixTimestamp64Milli(max(arrived_at)), argMax(cpu_millis, arrived_at),
			argMax(memory_bytes, arrived_at), argMax(replicas, arrived_at), argMax(message, arrived_at), argMax(for_group, arrived_at)
		FROM (SELECT service, arrived_at, cpu_millis, memory_bytes, replicas, message, 0 AS for_group FROM %s
			UNION ALL SELECT service, arrived_at, 0, 0, replicas, message, 1 FROM %s)
		WHERE service IN (%s) AND arrived_at >= toDateTime(%d) AND NOT %s GROUP BY service`,
		db.table("service_advice"), db.table("service_group_advice"), names, h.now.Add(-recommender.Window).Unix(),
		h.discards.condition(AllButUsage, inPeriod("arrived_at")))
	err := db.scan(ctx, sql, func() {
		h.mu.Lock()
		defer h.mu.Unlock()
		h.history([]byte(service)).Advice = &recommender.Advice{
			Time: h.clamp(time.UnixMilli(arrived)), Size: model.ValidSize(cpu, memory, replicas), ForGroup: forGroup > 0,
			Message: strings.ToValidUTF8(message[:min(len(message), maxMessageBytes)], model.Replacement),
		}
	}, &service, &arrived, &cpu, &memory, &replicas, &message, &forGroup)
	return cmp.Or(db.tolerateRead(h, "service_advice", err), db.tolerateRead(h, "service_group_advice", err))
}
