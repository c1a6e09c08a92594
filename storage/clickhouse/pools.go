package clickhouse

import (
	"context"
	"fmt"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/tidemark-project/tidemark/internal/model"
	"github.com/tidemark-project/tidemark/internal/report/nodepool"
	"github.com/tidemark-project/tidemark/internal/report/nodepool/poolapi"
	tidemarkv1 "github.com/tidemark-project/tidemark/proto/tidemark/v1"
)

// A source is a program that sends measurements to Tidemark. Sources also report the nodes of each Kubernetes cluster, and several may
// report the same cluster. This file stores the latest whole report in node_reports, and one row for each node pool and hour in node_pools,
// from which the cost of the cluster over time is computed.

const (
	// maxNodeReports is how many reports are read, the newest first.
	maxNodeReports = 500

	poolColumns = "hour, pool, nodes, capacity_cpu_millis, capacity_memory_bytes, requested_cpu_millis, requested_memory_bytes, " +
		"own_monthly_cost, reported_at"
)

// PoolHour is a node pool as it was last seen in an hour. It does not include the prices that the server is configured with. Otherwise a
// change of those prices would look like a change of the bill.
type PoolHour struct {
	Hour               time.Time
	Pool               string
	Nodes              int64
	Capacity, Requests nodepool.Resources
	OwnCost            float64 // per month; 0 unless the source has reported prices for the nodes, as from OpenCost

	reported time.Time // the exact time of the report within the hour
}

// MeasurePools groups the nodes of one cluster by pool, and returns the sums of each pool. at is the time of the report.
func MeasurePools(nodes []nodepool.Node, at time.Time) (hours []PoolHour) {
	for _, pool := range nodepool.Measure(nodes, nodepool.Prices{}) {
		hours = append(hours, PoolHour{
			Hour: at.Truncate(time.Hour), Pool: pool.Name, Nodes: int64(pool.Nodes), Capacity: pool.Capacity, Requests: pool.Requests,
			OwnCost: pool.Cost, reported: at,
		})
	}
	return hours
}

// SaveNodes replaces a source's report of a cluster, and its pools of that hour. A bad report fails with poolapi.ErrInvalid.
func (db *DB) SaveNodes(ctx context.Context, report *tidemarkv1.WriteNodesRequest, at time.Time) error {
	if err := poolapi.Check(report); err != nil {
		return err
	}
	encoded, err := proto.Marshal(report)
	if err != nil {
		return err
	}
	cluster, source := report.GetCluster(), report.GetSource()
	if err := db.SavePoolHours(ctx, cluster, source, MeasurePools(poolapi.DecodeNodes(report), at)); err != nil {
		return err
	}
	// The table keeps the row with the latest time. If a stored row is dated in the future, by a clock that was ahead, the new row has to
	// be dated after it.
	var latest time.Time
	sql := fmt.Sprintf("SELECT max(reported_at) FROM %s WHERE cluster = %s AND source = %s", db.table("node_reports"), quoteText(cluster), quoteText(source))
	if err := db.scanOne(ctx, sql, &latest); err != nil && !IsForbidden(err) { // A source's ClickHouse user may lack SELECT.
		return err
	}
	if model.IsAhead(latest) {
		at = latest.Add(time.Second)
	}
	return db.insertRows(ctx, "node_reports", "cluster, source, reported_at, report", [][]any{{cluster, source, at, encoded}})
}

// SavePoolHours stores results of MeasurePools.
func (db *DB) SavePoolHours(ctx context.Context, cluster, source string, hours []PoolHour) error {
	rows := make([][]any, len(hours))
	for i, h := range hours {
		rows[i] = []any{
			cluster, source, h.Hour, h.Pool, h.Nodes, h.Capacity.CPUMillis, h.Capacity.MemoryBytes, h.Requests.CPUMillis, h.Requests.MemoryBytes,
			h.OwnCost, h.reported,
		}
	}
	return db.insertRows(ctx, "node_pools", "cluster, source, "+poolColumns, rows)
}

// NodeReport is what a source has last reported of a cluster.
type NodeReport struct {
	*tidemarkv1.WriteNodesRequest
	Time time.Time
}

// NodeReports returns the newest valid report of each source and cluster from the last seven days. It first looks up their times and then
// reads each report. A single query with FINAL would also read each replaced report that ClickHouse has not deleted yet, and a report can
// have megabytes.
func (db *DB) NodeReports(ctx context.Context) (reports []NodeReport, err error) {
	var (
		conditions               []string
		cluster, source, encoded string
		at                       time.Time
	)
	sql := fmt.Sprintf(`SELECT cluster, source, max(reported_at) AS newest FROM %s WHERE reported_at >= now() - INTERVAL 7 DAY
		GROUP BY cluster, source ORDER BY newest DESC LIMIT %d`, db.table("node_reports"), maxNodeReports)
	err = db.queryReport(ctx, sql, func() {
		conditions = append(conditions, fmt.Sprintf("cluster = %s AND source = %s AND reported_at >= toDateTime(%d)", quoteText(cluster), quoteText(source), at.Unix()))
	}, &cluster, &source, &at)
	if err != nil {
		return nil, err
	}
	for _, condition := range conditions {
		sql := fmt.Sprintf("SELECT reported_at, report FROM %s WHERE %s ORDER BY reported_at DESC LIMIT 1", db.table("node_reports"), condition)
		err := db.queryReport(ctx, sql, func() {
			report := &tidemarkv1.WriteNodesRequest{}
			if proto.Unmarshal([]byte(encoded), report) == nil && poolapi.Check(report) == nil {
				reports = append(reports, NodeReport{report, at})
			}
		}, &at, &encoded)
		if err != nil {
			return nil, err
		}
	}
	return reports, nil
}

// PoolHours returns the pools of a source's last report in each hour since a time, the oldest hour first.
func (db *DB) PoolHours(ctx context.Context, cluster, source string, since time.Time) (hours [][]PoolHour, err error) {
	var h PoolHour
	sql := fmt.Sprintf("SELECT %s FROM %s FINAL WHERE cluster = %s AND source = %s AND hour >= toDateTime(%d) ORDER BY hour, reported_at DESC, pool",
		poolColumns, db.table("node_pools"), quoteText(cluster), quoteText(source), since.Unix())
	err = db.queryReport(ctx, sql, func() {
		// The rows of an hour arrive with the newest report first, so hours[last][0] has the time of that hour's last report.
		switch last := len(hours) - 1; {
		case last < 0 || !hours[last][0].Hour.Equal(h.Hour):
			hours = append(hours, []PoolHour{h})
		case hours[last][0].reported.Equal(h.reported): // A pool with an older time was removed within the hour, and must not be counted.
			hours[last] = append(hours[last], h)
		}
	}, &h.Hour, &h.Pool, &h.Nodes, &h.Capacity.CPUMillis, &h.Capacity.MemoryBytes, &h.Requests.CPUMillis, &h.Requests.MemoryBytes,
		&h.OwnCost, &h.reported)
	return hours, err
}
