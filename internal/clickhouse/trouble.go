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

// readTrouble reads crashes, evictions and thrashing. Some services have these all the time for months, so of each minute of the last
// hour, each hour of the last two days and each day before, it reads only the first and the last: for each replica that crashed,
// and for each limit at which any thrashed.
func (db *DB) readTrouble(ctx context.Context, h *histories, names string) error {
	sql := fmt.Sprintf(`SELECT service, kind, if(kind = '%[1]s', replica, '') AS crashed, min(millis), max(millis) AS latest, max(bytes), avg(reads)
		FROM (
			SELECT service, replica, toUnixTimestamp64Milli(ts) AS millis, toString(if(metric_name = '%[3]s', '%[2]s', metric_name)) AS kind,
				toUInt64(maxIf(value, metric_name != '%[3]s')) AS bytes, maxIf(value, metric_name = '%[3]s') AS reads
			FROM %[4]s WHERE service IN (%[5]s) AND ts >= toDateTime(%[6]d) AND NOT %[10]s GROUP BY service, replica, ts, kind HAVING bytes > 0)
		GROUP BY service, kind, crashed, if(kind = '%[2]s', bytes, 0), intDiv(millis, multiIf(millis > %[7]d, 60000, millis > %[8]d, 3600000, 86400000))
		ORDER BY latest DESC LIMIT %[9]d BY service, kind`,
		model.MetricCrash, model.MetricMemoryPressure, model.MetricDiskReads, db.table("service_trouble"), names,
		h.now.Add(-signalWindow).Unix(), h.now.Add(-time.Hour).UnixMilli(), h.now.Add(-48*time.Hour).UnixMilli(), maxTrouble,
		h.discards.condition(OnlySignals, inPeriod("ts")))
	var (
		service, metric, replica string
		first, latest            int64
		bytes                    uint64
		reads                    float64
	)
	return db.tolerateRead(h, "service_trouble", db.scan(ctx, sql, func() {
		described, _ := model.FindMetric(metric)
		if described.Trouble == nil {
			return
		}
		trouble := recommender.Trouble{
			Kind: *described.Trouble, Replica: model.ValidText(replica, model.MaxNameLength),
			MemoryBytes: model.AllocatedSize(0, bytes, 0).MemoryBytes, ReadsPerCPUSecond: reads,
		}
		h.mu.Lock()
		defer h.mu.Unlock()
		history := h.history([]byte(service))
		for _, millis := range slices.Compact([]int64{first, latest}) {
			trouble.Time = h.clamp(time.UnixMilli(millis))
			history.Trouble = append(history.Trouble, trouble)
		}
	}, &service, &metric, &replica, &first, &latest, &bytes, &reads))
}
