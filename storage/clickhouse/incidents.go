package clickhouse

import (
	"cmp"
	"context"
	"fmt"
	"math"
	"slices"
	"time"

	"github.com/tidemark-project/tidemark/internal/model"
	"github.com/tidemark-project/tidemark/recommender"
)

// An incident is something that happened to a replica and may come from too little memory or CPU, although it was no OOM kill: for example
// a crash, an eviction, thrashing (reading the same data from disk again and again), or a shortage of CPU. This file reads the incidents
// from the table service_trouble into histories.
//
// Some services have incidents all the time for months. So the incidents are thinned out while they are read:
//  1. incidentGroups.add puts similar incidents of one period into a group. The periods get longer with age, from a minute to a day.
//  2. prune drops the oldest groups if there are too many.
//  3. toIncidents turns each group into at most two incidents: the last one, and the first one or, for CPU, the highest.
//
// For example, shortages of CPU with 400, 900 and 600 millicores in one hour of yesterday become two incidents, of 900 and 600.
//
// A service is one container of a workload, and its history is the data from which its recommendation is computed.

// maxIncidentGroups is how many groups of each kind of incident are kept for a service. The newest are kept.
const maxIncidentGroups = 2000

// isSurgeSQL is the SQL condition that a row reports a shortage of CPU.
var isSurgeSQL = "metric_name IN (" + metricList(model.Metric.IsSurge) + ")"

// metricList returns the names of some of model.Metrics as a list in SQL.
func metricList(selects func(model.Metric) bool) string {
	var names []string
	for _, metric := range model.Metrics {
		if selects(metric) {
			names = append(names, metric.Name)
		}
	}
	return quoteTexts(names)
}

func hasCPUIncident(h *model.History) bool {
	return slices.ContainsFunc(h.Incidents, func(t recommender.Incident) bool { return t.Kind.IsCPU() })
}

// readIncidents reads the crashes, evictions and thrashing from the given time on, and the other incidents of the last 8 days.
//
// Of a group of CPU shortages, it keeps the highest and the last. Of any other group, it keeps the first and the last. It skips the
// incidents that a person has discarded as wrong. If the table is missing, tolerateRead records that in h instead of failing.
func (db *DB) readIncidents(ctx context.Context, h *histories, services []string, from time.Time) error {
	longLived := quoteTexts([]string{model.MetricCrash, model.MetricMemoryEviction, model.MetricMemoryPressure, model.MetricDiskReads})
	q := momentQuery{
		table: "service_trouble", value: "value", services: services, from: from,
		where: fmt.Sprintf("metric_name IN (%s) OR ts >= %s", longLived, timeSQL(h.now.Add(-recommender.Window))),
	}
	found := make([]incidentGroups, len(services))
	err := db.readMoments(ctx, h, q, func(position uint32, m *moment) {
		if !m.discarded {
			found[position].add(m, h.now)
		}
	})
	h.mu.Lock()
	defer h.mu.Unlock()
	for i := range found {
		if len(found[i].groups) > 0 {
			history := h.history([]byte(services[i]))
			history.Incidents = append(history.Incidents, found[i].toIncidents(h)...)
		}
	}
	return db.tolerateRead(h, "service_trouble", err)
}

// incidentGroups collects the incidents of one service while they are read.
type incidentGroups struct {
	groups    []incidentGroup
	positions map[incidentKey]int // the index of each group in groups
	pruned    int                 // how many groups the last pruning has left
}

// incidentKey identifies a group: the incidents of one kind in one period. Crashes are grouped by replica too, and thrashing by the memory
// limit.
type incidentKey struct {
	kind           recommender.IncidentKind
	replica        string // of a crash
	limit          uint64 // of thrashing
	length, period int64  // the length of the period in milliseconds, and its number since the start of Unix time
}

// incidentGroup summarizes the incidents with the same key. Amounts of CPU are in millicores, and times in Unix milliseconds.
type incidentGroup struct {
	incidentKey
	first, latest int64   // times; for a shortage of CPU, first is the time of the highest amount
	highest, last uint64  // amounts
	reads         float64 // the sum of the disk reads per CPU second, for thrashing
	count         int
}

// add adds the incidents in m, which has the rows that one replica has reported for one time. Of several rows for one metric, the highest
// value counts.
func (g *incidentGroups) add(m *moment, now time.Time) {
	highest := func(metric string) (value float64) {
		for _, row := range m.rows {
			if row.metric == metric {
				value = max(value, row.value)
			}
		}
		return value
	}
	for i, row := range m.rows {
		described, _ := model.FindMetric(row.metric)
		// Skip a metric that is no incident, or that an earlier row has already handled.
		if described.Incident == nil || slices.ContainsFunc(m.rows[:i], func(earlier signalRow) bool { return earlier.metric == row.metric }) {
			continue
		}
		value, reads := highest(row.metric), 0.0
		if described.IsSurge() {
			value = math.RoundToEven(1000 * value) // from cores to millicores
		}
		if !(value >= 1 && value < maxSignalValue) { // In this form, the condition also rejects NaN.
			continue
		}
		key := newIncidentKey(*described.Incident, m.millis, now)
		switch row.metric {
		case model.MetricCrash:
			key.replica = m.replica
		case model.MetricMemoryPressure:
			key.limit, reads = uint64(value), highest(model.MetricDiskReads)
		}
		g.group(key).add(m.millis, uint64(value), reads)
	}
}

// newIncidentKey returns the key for an incident at a Unix time in milliseconds. The period is a minute within the last hour (two hours for
// CPU), an hour within the last two days, and a day before that.
func newIncidentKey(kind recommender.IncidentKind, millis int64, now time.Time) incidentKey {
	length, age := 24*time.Hour, now.Sub(time.UnixMilli(millis))
	switch {
	case age < time.Hour, age < 2*time.Hour && kind.IsCPU():
		length = time.Minute
	case age < 48*time.Hour:
		length = time.Hour
	}
	return incidentKey{kind: kind, length: length.Milliseconds(), period: millis / length.Milliseconds()}
}

// group returns the group with a key, and creates it if necessary.
func (g *incidentGroups) group(key incidentKey) *incidentGroup {
	// Each crash may come from a new replica and so start a new group. Prune whenever the groups have doubled, or they would grow without
	// bound while they are read. prune also creates the map at the first call.
	if len(g.groups) >= 2*max(maxIncidentGroups, g.pruned) || g.positions == nil {
		g.prune()
	}
	position, ok := g.positions[key]
	if !ok {
		position, g.positions[key] = len(g.groups), len(g.groups)
		g.groups = append(g.groups, incidentGroup{incidentKey: key})
	}
	return &g.groups[position]
}

// prune keeps the newest groups of each kind.
func (g *incidentGroups) prune() {
	slices.SortStableFunc(g.groups, func(a, b incidentGroup) int { return cmp.Compare(b.latest, a.latest) })
	counts := map[recommender.IncidentKind]int{}
	g.groups = slices.DeleteFunc(g.groups, func(group incidentGroup) bool {
		counts[group.kind]++
		return counts[group.kind] > maxIncidentGroups
	})
	g.positions, g.pruned = map[incidentKey]int{}, len(g.groups)
	for i, group := range g.groups {
		g.positions[group.incidentKey] = i
	}
}

// add adds an incident to the group. Incidents must be added in the order of their times.
func (g *incidentGroup) add(millis int64, amount uint64, reads float64) {
	if g.count == 0 || (g.kind.IsCPU() && amount >= g.highest) {
		g.first = millis
	}
	if millis > g.latest || amount > g.last { // Of incidents at the same time, the highest counts as the last.
		g.last = amount
	}
	g.latest, g.highest, g.reads, g.count = millis, max(g.highest, amount), g.reads+reads, g.count+1
}

// toIncidents returns one or two incidents for each group.
func (g *incidentGroups) toIncidents(h *histories) (all []recommender.Incident) {
	g.prune()
	for _, group := range g.groups {
		incident := recommender.Incident{Kind: group.kind, Replica: model.ValidText(group.replica, model.MaxNameLength), ReadsPerCPUSecond: group.reads / float64(group.count)}
		amounts := []uint64{group.highest, group.last} // for the times first and latest
		for i, millis := range slices.Compact([]int64{group.first, group.latest}) {
			incident.Time = h.clamp(time.UnixMilli(millis))
			switch {
			case group.kind.IsCPU():
				incident.CPUMillis = int64(amounts[i])
			case group.kind == recommender.IncidentDirectReads:
				incident.LostPercent = int64(min(amounts[i], 100))
			case group.kind == recommender.IncidentCrash: // The value of a crash only says whether it may have been an OOM kill.
				incident.MayBeKill = group.highest == model.UnknownCause
			default:
				incident.MemoryBytes = model.AllocatedSize(0, group.highest, 0).MemoryBytes
			}
			all = append(all, incident)
		}
	}
	return all
}
