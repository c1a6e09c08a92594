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

// maxTrouble is how many groups of each kind of trouble are read of a service. The newest are kept.
const maxTrouble = 2000

// isSurge is the condition that a row is a shortage of CPU.
var isSurge = "metric_name IN (" + metricList(model.Metric.IsSurge) + ")"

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

func hasCPUTrouble(h *model.History) bool {
	return slices.ContainsFunc(h.Trouble, func(t recommender.Trouble) bool { return t.Kind.IsCPU() })
}

// readTrouble reads crashes, evictions and thrashing, and the other trouble of 8 days. Some services have these all the time for
// months, so it reads only two of each minute of the last hour (two hours for CPU), each hour of the last two days and each day
// before. For each kind of shortage of CPU, those are the highest and the last. Otherwise they are the first and the last: for each
// replica that crashed, and for each limit at which any thrashed.
func (db *DB) readTrouble(ctx context.Context, h *histories, services []string, from time.Time) error {
	lasting := quoteTexts([]string{model.MetricCrash, model.MetricMemoryEviction, model.MetricMemoryPressure, model.MetricDiskReads})
	q := momentQuery{
		table: "service_trouble", value: "value", services: services, from: from,
		where: fmt.Sprintf("metric_name IN (%s) OR ts >= %s", lasting, instant(h.now.Add(-recommender.Window))),
	}
	found := make([]troubleGroups, len(services))
	err := db.readMoments(ctx, h, q, func(place uint32, m *moment) {
		if !m.discarded {
			found[place].add(m, h.now)
		}
	})
	h.mu.Lock()
	defer h.mu.Unlock()
	for i := range found {
		if len(found[i].groups) > 0 {
			history := h.history([]byte(services[i]))
			history.Trouble = append(history.Trouble, found[i].toTrouble(h)...)
		}
	}
	return db.tolerateRead(h, "service_trouble", err)
}

// troubleGroups holds the trouble of a service while it is read.
type troubleGroups struct {
	groups []troubleGroup
	places map[troubleKey]int
	pruned int // how many groups the last pruning has left
}

type troubleKey struct {
	kind           recommender.TroubleKind
	replica        string // of a crash
	limit          uint64 // of thrashing
	length, period int64
}

// troubleGroup is the reports that two stand for. Amounts of CPU are in millicores, and times in milliseconds.
type troubleGroup struct {
	troubleKey
	first, latest int64 // of CPU, the first is that of the highest amount
	highest, last uint64
	reads         float64 // the sum
	count         int
}

func (g *troubleGroups) add(m *moment, now time.Time) {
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
		if described.Trouble == nil || slices.ContainsFunc(m.rows[:i], func(earlier signalRow) bool { return earlier.metric == row.metric }) {
			continue
		}
		value, reads := highest(row.metric), 0.0
		if described.IsSurge() {
			value = math.RoundToEven(1000 * value)
		}
		if !(value >= 1 && value < maxSignalValue) {
			continue
		}
		key := newTroubleKey(*described.Trouble, m.millis, now)
		switch row.metric {
		case model.MetricCrash:
			key.replica = m.replica
		case model.MetricMemoryPressure:
			key.limit, reads = uint64(value), highest(model.MetricDiskReads)
		}
		g.group(key).add(m.millis, uint64(value), reads)
	}
}

func newTroubleKey(kind recommender.TroubleKind, millis int64, now time.Time) troubleKey {
	length, age := 24*time.Hour, now.Sub(time.UnixMilli(millis))
	switch {
	case age < time.Hour, age < 2*time.Hour && kind.IsCPU():
		length = time.Minute
	case age < 48*time.Hour:
		length = time.Hour
	}
	return troubleKey{kind: kind, length: length.Milliseconds(), period: millis / length.Milliseconds()}
}

func (g *troubleGroups) group(key troubleKey) *troubleGroup {
	if len(g.groups) >= 2*max(maxTrouble, g.pruned) || g.places == nil { // Each crash may have another replica.
		g.prune()
	}
	place, ok := g.places[key]
	if !ok {
		place, g.places[key] = len(g.groups), len(g.groups)
		g.groups = append(g.groups, troubleGroup{troubleKey: key})
	}
	return &g.groups[place]
}

// prune keeps the newest groups of each kind.
func (g *troubleGroups) prune() {
	slices.SortStableFunc(g.groups, func(a, b troubleGroup) int { return cmp.Compare(b.latest, a.latest) })
	counts := map[recommender.TroubleKind]int{}
	g.groups = slices.DeleteFunc(g.groups, func(group troubleGroup) bool {
		counts[group.kind]++
		return counts[group.kind] > maxTrouble
	})
	g.places, g.pruned = map[troubleKey]int{}, len(g.groups)
	for i, group := range g.groups {
		g.places[group.troubleKey] = i
	}
}

// add takes reports in the order of time.
func (g *troubleGroup) add(millis int64, amount uint64, reads float64) {
	if g.count == 0 || g.kind.IsCPU() && amount >= g.highest {
		g.first = millis
	}
	if millis > g.latest || amount > g.last {
		g.last = amount
	}
	g.latest, g.highest, g.reads, g.count = millis, max(g.highest, amount), g.reads+reads, g.count+1
}

func (g *troubleGroups) toTrouble(h *histories) (all []recommender.Trouble) {
	g.prune()
	for _, group := range g.groups {
		trouble := recommender.Trouble{Kind: group.kind, Replica: model.ValidText(group.replica, model.MaxNameLength), ReadsPerCPUSecond: group.reads / float64(group.count)}
		amounts := []uint64{group.highest, group.last}
		for i, millis := range slices.Compact([]int64{group.first, group.latest}) {
			trouble.Time = h.clamp(time.UnixMilli(millis))
			switch {
			case group.kind.IsCPU():
				trouble.CPUMillis = int64(amounts[i])
			case group.kind == recommender.TroubleDirectReads:
				trouble.LostPercent = int64(min(amounts[i], 100))
			case group.kind == recommender.TroubleCrash:
				trouble.MayBeKill = group.highest == model.UnknownCause
			default:
				trouble.MemoryBytes = model.AllocatedSize(0, group.highest, 0).MemoryBytes
			}
			all = append(all, trouble)
		}
	}
	return all
}
