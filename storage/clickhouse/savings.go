package clickhouse

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/tidemark-project/tidemark/internal/model"
	"github.com/tidemark-project/tidemark/recommender"
	"github.com/tidemark-project/tidemark/recommender/reason"
	"github.com/tidemark-project/tidemark/recommender/size"
)

// This file has the queries for the report of savings, which compares what services requested with what was recommended and used.

// Peaks returns each service's highest CPU and memory usage in any ten-minute slot since the given time, for its busiest replica. Without
// names, it returns all services.
func (db *DB) Peaks(ctx context.Context, services []string, since time.Time) (map[string]size.Size, error) {
	return db.readPeaks(ctx, services, since, "cpu_millis", "memory_bytes")
}

// maxPeriodsInQuery bounds the length of a query of PeaksWithout. Each row of usage is compared with all periods of the query.
const maxPeriodsInQuery = 200

// PeaksWithout is Peaks for some services, without what their rolled-back releases have used. In the slots of such a period, memory counts
// only up to what the other releases needed, and CPU only if other releases ran.
func (db *DB) PeaksWithout(
	ctx context.Context, rolledBack map[string][]recommender.RolledBackPeriod, since time.Time,
) (map[string]size.Size, error) {
	peaks := map[string]size.Size{}
	for remaining := validNames(slices.Sorted(maps.Keys(rolledBack))); len(remaining) > 0; {
		var services, tuples []string
		for len(remaining) > 0 && len(tuples) < maxPeriodsInQuery {
			services, remaining = append(services, remaining[0]), remaining[1:]
			for _, p := range rolledBack[services[len(services)-1]] {
				tuples = append(tuples, fmt.Sprintf("(%d, %d, %d, %d, %t)",
					len(services), p.From.Add(-recommender.SlotLength).Unix(), p.To.Unix(), p.OthersBytes, p.IsAlone))
			}
		}
		// periods are those that overlap the slot of a row. Each has the position of its service, the times between which such slots begin,
		// OthersBytes and IsAlone.
		periods := fmt.Sprintf("(arrayFilter(p -> p.1 = indexOf(%s, service) AND toUInt32(slot) > p.2 AND toUInt32(slot) < p.3, [%s]) AS periods)",
			nameList(services), strings.Join(tuples, ", "))
		cpu := fmt.Sprintf("if(arrayExists(p -> p.5, %s), 0, cpu_millis)", periods)
		memory := "if(empty(periods), memory_bytes, least(memory_bytes, toUInt64(arrayMax(p -> p.4, periods))))"
		read, err := db.readPeaks(ctx, services, since, cpu, memory)
		if err != nil {
			return nil, err
		}
		maps.Copy(peaks, read)
	}
	return peaks, nil
}

// readPeaks returns the highest values of two SQL expressions over the slots of each service.
func (db *DB) readPeaks(ctx context.Context, services []string, since time.Time, cpuSQL, memorySQL string) (map[string]size.Size, error) {
	peaks := map[string]size.Size{}
	var (
		service string
		cpu     uint32
		memory  uint64
	)
	// kept is the SQL condition that leaves out the slots whose usage a person has declared wrong.
	err := db.readKeptSlots(services, since, func(kept, _ string) error {
		sql := fmt.Sprintf("SELECT service, max(%s), max(%s) FROM %s FINAL WHERE slot >= toDateTime(%d) AND %s AND %s GROUP BY service",
			cpuSQL, memorySQL, db.table("service_usage"), since.Unix(), oneOf(services), kept)
		return db.queryReport(ctx, sql, func() {
			peaks[service] = model.ValidSize(cpu, memory, 0)
		}, &service, &cpu, &memory)
	})
	return keepOnly(services, peaks), err
}

// PastRecommendations returns the recommendations of each service since the given time and the last one before it, oldest first. Without
// names, it returns all services.
//
// The query corrects two amounts. If a service has more memory than its policy's maximum and needs it (reason.MemoryNeeded), its current
// memory counts as recommended, because nothing can be saved there. A deleted service counts as recommended 0 replicas.
func (db *DB) PastRecommendations(ctx context.Context, services []string, since time.Time) (map[string][]model.Past, error) {
	past := map[string][]model.Past{}
	var (
		service                                            string
		revision                                           int64 // the time in Unix microseconds
		cpu, replicas, recommendedCPU, recommendedReplicas uint32
		memory, recommendedMemory                          uint64
	)
	sql := fmt.Sprintf(`SELECT service, revision, current_cpu_millis, current_memory_bytes, current_replicas,
			recommended_cpu_millis, if(has(reasons, '%[5]s'), current_memory_bytes, recommended_memory_bytes), if(state = '%[1]s', 0, recommended_replicas)
		FROM %s WHERE %s AND (written_at >= toDateTime(%d)
			OR (service, revision) IN (SELECT service, max(revision) FROM %[2]s WHERE %[3]s AND written_at < toDateTime(%[4]d) GROUP BY service))
		ORDER BY service, revision`,
		stateDeleted, db.table("service_recommendation_history"), oneOf(services), since.Unix(), reason.MemoryNeeded)
	err := db.queryReport(ctx, sql, func() {
		past[service] = append(past[service], model.Past{
			Time: time.UnixMicro(revision), Current: model.ValidSize(cpu, memory, replicas),
			Recommended: model.ValidSize(recommendedCPU, recommendedMemory, recommendedReplicas),
		})
	}, &service, &revision, &cpu, &memory, &replicas, &recommendedCPU, &recommendedMemory, &recommendedReplicas)
	if err == nil {
		err = db.dropTemporaryCPU(ctx, services, since, past)
	}
	return keepOnly(services, past), err
}

// dropTemporaryCPU removes from past recommendations the CPU that was added only for a surge of load, and leaves the rest, which is called
// the lasting CPU. adjustmentsTable has those amounts. The query begins 8 days (recommender.Window) before since: the recommendation in
// force at since may be older than since, and CPU is temporary for 8 days at most.
func (db *DB) dropTemporaryCPU(ctx context.Context, services []string, since time.Time, past map[string][]model.Past) error {
	var (
		service                                string
		revision, actual, current, recommended int64
	)
	sql := fmt.Sprintf(`SELECT service, revision, toInt64(current_request), toInt64(lasting_current_request), toInt64(lasting_recommended_request) FROM %s
		WHERE resource = 'cpu' AND %s AND %s AND lasting_current_request > 0`, db.table(adjustmentsTable), oneOf(services), writtenSince(since.Add(-recommender.Window)))
	// If the table is missing or forbidden, tolerateRead returns nil and the amounts stay as they are.
	return db.tolerateRead(&histories{}, adjustmentsTable, db.queryReport(ctx, sql, func() {
		all, at := past[service], time.UnixMicro(revision)
		i, _ := slices.BinarySearchFunc(all, at, func(p model.Past, at time.Time) int { return p.Time.Compare(at) })
		for ; i < len(all) && all[i].Time.Equal(at); i++ { // A recommendation is stored again with each report on its progress.
			// actual includes the temporary CPU. Keeping a part of that for good is neither a saving nor a cost, which SavingsCPU allows
			// for.
			all[i].Current.CPUMillis, all[i].Recommended.CPUMillis = current, model.SavingsCPU(actual, current, recommended)
		}
	}, &service, &revision, &actual, &current, &recommended))
}

// maxReportQueries is how many queries for reports run at once. They may take many seconds, and evaluations need the other connections.
const maxReportQueries = 2

// queryReport is like scan, but waits until fewer than maxReportQueries such queries are running.
func (db *DB) queryReport(ctx context.Context, sql string, read func(), destinations ...any) error {
	if err := db.reportQueries.Acquire(ctx, 1); err != nil {
		return err
	}
	defer db.reportQueries.Release(1)
	return db.scan(ctx, sql, read, destinations...)
}
