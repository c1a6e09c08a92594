package clickhouse

import (
	"context"
	"fmt"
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
func (db *DB) readTrouble(ctx context.Context, h *histories, names string, from time.Time) error {
	sql := fmt.Sprintf(`SELECT service, kind, if(kind = '%[1]s', replica, '') AS crashed, if(is_cpu, argMax(millis, (amount, millis)), min(millis)),
			max(millis) AS latest, max(amount), argMax(amount, (millis, amount)), avg(reads)
		FROM (
			SELECT service, replica, toUnixTimestamp64Milli(ts) AS millis, toString(if(metric_name = '%[3]s', '%[2]s', metric_name)) AS kind, %[11]s AS is_cpu,
				toUInt64(maxIf(if(is_cpu, round(1000 * value), value), metric_name != '%[3]s')) AS amount, maxIf(value, metric_name = '%[3]s') AS reads
			FROM %[4]s WHERE service IN (%[5]s) AND ts >= toDateTime(%[6]d) AND (metric_name IN (%[13]s) OR ts >= toDateTime(%[12]d)) AND NOT %[10]s
			GROUP BY service, replica, ts, kind, is_cpu HAVING amount > 0)
		GROUP BY service, kind, is_cpu, crashed, if(kind = '%[2]s', amount, 0),
			intDiv(millis, multiIf(millis > %[7]d - is_cpu * 3600000, 60000, millis > %[8]d, 3600000, 86400000))
		ORDER BY latest DESC LIMIT %[9]d BY service, kind`,
		model.MetricCrash, model.MetricMemoryPressure, model.MetricDiskReads, db.table("service_trouble"), names,
		from.Unix(), h.now.Add(-time.Hour).UnixMilli(), h.now.Add(-48*time.Hour).UnixMilli(), maxTrouble,
		h.discards.condition(OnlySignals, inPeriod("ts")), isSurge, h.now.Add(-recommender.Window).Unix(),
		quoteTexts([]string{model.MetricCrash, model.MetricMemoryEviction, model.MetricMemoryPressure, model.MetricDiskReads}))
	var (
		service, metric, replica string
		times                    [2]int64
		amounts                  [2]uint64 // the highest and the last
		reads                    float64
	)
	return db.tolerateRead(h, "service_trouble", db.scan(ctx, sql, func() {
		described, _ := model.FindMetric(metric)
		if described.Trouble == nil {
			return
		}
		trouble := recommender.Trouble{Kind: *described.Trouble, Replica: model.ValidText(replica, model.MaxNameLength), ReadsPerCPUSecond: reads}
		h.mu.Lock()
		defer h.mu.Unlock()
		history := h.history([]byte(service))
		for i, millis := range slices.Compact(times[:]) {
			trouble.Time = h.clamp(time.UnixMilli(millis))
			switch {
			case described.IsSurge():
				trouble.CPUMillis = int64(amounts[i])
			case trouble.Kind == recommender.TroubleDirectReads:
				trouble.LostPercent = int64(min(amounts[i], 100))
			default:
				trouble.MemoryBytes = model.AllocatedSize(0, amounts[0], 0).MemoryBytes
			}
			history.Trouble = append(history.Trouble, trouble)
		}
	}, &service, &metric, &replica, &times[0], &times[1], &amounts[0], &amounts[1], &reads))
}
