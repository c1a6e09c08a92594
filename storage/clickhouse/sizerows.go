package clickhouse

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/ClickHouse/ch-go/proto"

	"github.com/tidemark-project/tidemark/internal/model"
	"github.com/tidemark-project/tidemark/recommender"
	"github.com/tidemark-project/tidemark/recommender/size"
)

// This file has the queries that read the past sizes of services. A size is a row of service_allocations (an allocation: requests and
// replicas), and may have a row in service_allocation_details (its details: limits and more). A read has two steps:
//
//  1. readSizeSummaries gets each service's number of rows, newest time and checksum. From these the caller builds a sizeQuery.
//  2. readSizeRows runs that query on the allocations and then on the details. sizeSQL writes the SQL for both tables.
//
// Two things keep this cheap. First, both tables keep their rows for ever, so a query must not scan all rows of a service. Questions about
// all rows are answered by the projection "weeks", in which ClickHouse keeps aggregates for each service and week. Second, the texts of a
// row, such as its labels and the name of its workload, are returned only for each service's newest size.
//
// An allocation has three times. since is when the size took effect, and orders the rows. updated_at is the same time as the writer has
// given it, and links the row to its details. arrived_at is when ClickHouse has stored the row.

// maxSizeRows is how many of the newest rows are read of a service: one a minute for 90 days, which is how long an OOM kill affects
// recommendations (signalWindow).
const maxSizeRows = int(signalWindow / time.Minute)

// sizeSummary describes all rows of a service in service_allocations. It is read first, to decide which of the rows to read.
type sizeSummary struct {
	service  string
	rows     int
	earlier  int    // how many of the rows are from weeks before the period that is asked for
	newest   int64  // the highest value of the column since, in milliseconds
	checksum uint64 // the sum of allocation.checksum; it shows whether cached rows have changed
}

// checksumSQL is allocation.checksum in SQL. It has to match the expression in the projection.
const checksumSQL = "toUInt64(toUnixTimestamp64Milli(arrived_at)) + cpu_millis + memory_bytes + replicas"

func (a *allocation) checksum() uint64 {
	return uint64(a.arrived) + uint64(a.cpu) + a.memory + uint64(a.replicas)
}

// weekOf returns the Monday of a time as a date in SQL.
func weekOf(t time.Time) string {
	return fmt.Sprintf("toMonday(toDateTime(%d, 'UTC'))", max(0, t.Unix()))
}

// timeSQL returns a time as SQL of the type DateTime64(3), which the columns have. If they were compared with a plain DateTime,
// ClickHouse's index would skip the rows of the last second before it.
func timeSQL(t time.Time) string {
	return fmt.Sprintf("fromUnixTimestamp64Milli(toInt64(%d), 'UTC')", max(0, t.UnixMilli()))
}

// readSizeSummaries returns a summary for each of the services that has sizes, in the order of their names. begin is the start of the
// period that is asked for. selectPosition makes the first column the index of the row's service.
func (db *DB) readSizeSummaries(ctx context.Context, services []string, begin time.Time) ([]sizeSummary, error) {
	var (
		found          = make([]sizeSummary, len(services))
		position       proto.ColUInt32
		isEarlier      proto.ColUInt8
		rows, checksum proto.ColUInt64
		newest         proto.ColInt64
	)
	sql := fmt.Sprintf(`%s, toUInt8(toMonday(since) < %s) AS is_earlier, count(), toUnixTimestamp64Milli(max(since)), sum(%s)
		FROM %s WHERE service IN names GROUP BY service, is_earlier`, selectPosition(services), weekOf(begin), checksumSQL, db.table("service_allocations"))
	err := db.query(ctx, sql, func(i int) {
		summary := &found[position[i]]
		summary.service, summary.rows, summary.newest = services[position[i]], summary.rows+int(rows[i]), max(summary.newest, newest[i])
		summary.earlier += int(isEarlier[i]) * int(rows[i])
		summary.checksum += checksum[i]
	}, &position, &isEarlier, &rows, &newest, &checksum)
	return slices.DeleteFunc(found, func(summary sizeSummary) bool { return summary.rows == 0 }), err
}

// sizeQuery asks for the rows of some services.
type sizeQuery struct {
	services []sizeSummary
	from     time.Time // zero for all rows
	// withEarlier adds the few rows before from that still matter: the service's first row, the row that was in force at from, and the last
	// details of a size that the service's owner (and not Tidemark) has set. The projection knows only whole weeks, so from is then rounded
	// down to a Monday.
	withEarlier bool
	limit       int // on the rows of all services together, in no order; 0 for no limit
	// textsFrom, if not 0, is a time of arrival in Unix milliseconds. The texts of rows that have arrived before it are not read at all.
	// Without it, ClickHouse decompresses the texts of a thousand rows to get at one. It avoids that only if it can skip a whole part of
	// the table as too old, and it can tell that only by the time of arrival.
	//
	// To skip more parts, such a query also leaves out the rows that have arrived more than a day (maxTimeAhead) before from. Only a wrong
	// clock can have given such a row a since at from or later.
	textsFrom int64
}

func (q sizeQuery) names() []string {
	names := make([]string, len(q.services))
	for i, summary := range q.services {
		names[i] = summary.service
	}
	return names
}

// sizeTable says how to read one of the two tables.
type sizeTable struct {
	name, timeColumn        string
	numbers, texts, noTexts string // SQL for the columns. Only the newest row needs its texts, and the others get noTexts.
	earlierTimes            string // SQL for the times of the earlier rows that sizeQuery.withEarlier adds
}

var (
	allocationsTable = sizeTable{"service_allocations", "since", allocationNumbers + ", releases", "labels", "map()", "min(since), max(since)"}
	detailsTable     = sizeTable{
		"service_allocation_details", "updated_at", detailNumbers, detailTexts, "[]",
		fmt.Sprintf("min(updated_at), max(updated_at), maxIf(updated_at, origin = '%s')", recommender.OriginOwner),
	}
)

// sizeSQL returns the SQL for q on one of the two tables. It is made of three pieces:
//
//   - with defines place, the index of the row's service, and is_newest, which is true from the service's newest size on.
//   - rows selects all rows of the services, with texts only for the newest.
//   - rest restricts their time and number.
//
// The query has one of three forms:
//
//   - With q.withEarlier: the rows from the Monday of q.from on, and in a second SELECT the few earlier rows, whose times picks finds.
//   - With q.textsFrom: the rows from q.from on, in two SELECTs. The one for the rows that arrived before q.textsFrom reads no texts.
//   - Otherwise: the rows from q.from on, or all rows, in one SELECT.
func (db *DB) sizeSQL(q sizeQuery, t sizeTable) string {
	newest := make([]string, len(q.services))
	for i, summary := range q.services {
		newest[i] = strconv.FormatInt(summary.newest, 10)
	}
	newestOfService := newest[0] // SQL for the time of the newest size of the row's service
	if len(newest) > 1 {
		newestOfService = fmt.Sprintf("CAST('[%s]', 'Array(Int64)')[place + 1]", strings.Join(newest, ","))
	}
	with := fmt.Sprintf("WITH %s AS names, %s AS place, toUnixTimestamp64Milli(%s) >= %s AS is_newest ",
		nameList(q.names()), positionAmong(q.names()), t.timeColumn, newestOfService)
	rowsWith := func(texts string) string {
		return fmt.Sprintf("SELECT place, %s, %s FROM %s WHERE service IN names", t.numbers, texts, db.table(t.name))
	}
	rows := rowsWith(fmt.Sprintf("if(is_newest, %s, %s)", t.texts, t.noTexts))
	from := timeSQL(q.from)
	if q.withEarlier {
		from = fmt.Sprintf("toDateTime64(%s, 3, 'UTC')", weekOf(q.from))
	}
	var rest string
	if !q.from.IsZero() {
		rest = fmt.Sprintf(" AND %s >= %s", t.timeColumn, from)
	}
	if slices.ContainsFunc(q.services, func(summary sizeSummary) bool { return summary.rows > maxSizeRows }) {
		rest += fmt.Sprintf(" ORDER BY service DESC, %s DESC, arrived_at DESC LIMIT %d BY service", t.timeColumn, maxSizeRows)
	}
	if q.limit > 0 {
		rest += fmt.Sprint(" LIMIT ", q.limit)
	}
	switch {
	case q.withEarlier:
		picks := fmt.Sprintf("SELECT service, arrayJoin([%s]) FROM %s WHERE service IN names AND toMonday(%s) < %s GROUP BY service",
			t.earlierTimes, db.table(t.name), t.timeColumn, weekOf(q.from))
		return with + rows + rest + " UNION ALL " + rows + fmt.Sprintf(" AND (service, %s) IN (%s)", t.timeColumn, picks)
	case q.textsFrom != 0:
		arrival := timeSQL(time.UnixMilli(q.textsFrom))
		rest = " AND arrived_at >= " + timeSQL(q.from.Add(-maxTimeAhead)) + rest
		newer, older := rows+" AND arrived_at >= "+arrival+rest, rowsWith(t.noTexts)+" AND arrived_at < "+arrival+rest
		return with + newer + " UNION ALL " + older
	default:
		return with + rows + rest
	}
}

// sizeRows are the rows of one service, oldest first.
type sizeRows struct {
	allocations []allocation
	details     []details
}

// readSizeRows returns the rows of each service of the query. Details are written before their allocations, so reading them afterwards
// finds the details of every allocation.
func (db *DB) readSizeRows(ctx context.Context, q sizeQuery) ([]sizeRows, error) {
	found := make([]sizeRows, len(q.services))
	for i, summary := range q.services {
		if q.withEarlier || q.from.IsZero() {
			found[i].allocations = make([]allocation, 0, min(summary.rows-summary.earlier, maxSizeRows)+2) // 2 for the earlier rows
		}
	}
	if err := db.readAllocations(ctx, q, found); err != nil {
		return nil, err
	}
	for i, rows := range found {
		newest, count := q.services[i].newest, len(rows.allocations)
		isAskedFor := q.withEarlier || newest >= q.from.UnixMilli()
		// Only the newest row is read with its labels. If it has been deleted since the summary was read, the service would seem to
		// have no labels.
		lacksNewest := count == 0 || rows.allocations[count-1].since < newest
		if isAskedFor && lacksNewest {
			return nil, fmt.Errorf("%w: sizes were deleted while they were read", ErrUnavailable)
		}
	}
	return found, db.readDetails(ctx, q, found)
}

func (db *DB) readAllocations(ctx context.Context, q sizeQuery, found []sizeRows) error {
	var (
		position, cpu, replicas proto.ColUInt32
		memory                  proto.ColUInt64
		updated, since, arrived proto.ColInt64
	)
	labels := proto.NewMap(new(proto.ColStr), new(proto.ColStr))
	var releases proto.ColStr
	var lastReleases string // Most rows have the same releases as the row before, and share its string.
	err := db.query(ctx, db.sizeSQL(q, allocationsTable), func(i int) {
		a := allocation{cpu: cpu[i], memory: memory[i], replicas: replicas[i], updated: updated[i], since: since[i], arrived: arrived[i]}
		if lastReleases != string(releases.RowBytes(i)) {
			lastReleases = releases.Row(i)
		}
		a.releases = lastReleases
		if a.since >= q.services[position[i]].newest {
			a.labels = labels.Row(i)
		}
		found[position[i]].allocations = append(found[position[i]].allocations, a)
	}, &position, &cpu, &memory, &replicas, &updated, &since, &arrived, &releases, labels)
	for _, rows := range found {
		slices.SortFunc(rows.allocations, func(a, b allocation) int {
			return cmp.Or(cmp.Compare(a.since, b.since), cmp.Compare(a.arrived, b.arrived), cmp.Compare(a.updated, b.updated))
		})
	}
	return err
}

func (db *DB) readDetails(ctx context.Context, q sizeQuery, found []sizeRows) error {
	var position proto.ColUInt32
	reader := newDetailReader()
	err := db.query(ctx, db.sizeSQL(q, detailsTable), func(i int) {
		rows := &found[position[i]]
		if rows.details == nil {
			rows.details = make([]details, 0, len(rows.allocations)+1)
		}
		rows.details = append(rows.details, reader.row(i))
	}, reader.columns(&position)...)
	for _, rows := range found {
		sortDetails(rows.details)
	}
	return err
}

// allocation is a row of service_allocations.
type allocation struct {
	cpu, replicas           uint32
	memory                  uint64
	updated, since, arrived int64 // milliseconds
	labels                  map[string]string
	releases                string // a label that names the workload's running releases; only readAllocations sets it
}

// allocationNumbers is the SQL for the numeric fields of an allocation.
const allocationNumbers = "cpu_millis, memory_bytes, replicas, toUnixTimestamp64Milli(updated_at), toUnixTimestamp64Milli(since), toUnixTimestamp64Milli(arrived_at)"

// toService converts the row and its details. The service's Time is the row's arrival, but at least a second before now. Callers poll with
// that time to get the rows that have arrived later. A row can become visible a little after its time of arrival, so without that second
// they could miss one.
func (a *allocation) toService(name string, d details, now time.Time) model.Service {
	service := model.Service{Name: name, Size: a.size(), Labels: model.UsableLabels(a.labels), Time: time.UnixMilli(min(a.arrived, now.UnixMilli()-1000))}
	service.DatedAhead = time.UnixMilli(a.arrived).Sub(now) > model.MaxClockError
	d.addTo(&service)
	return service
}

func (a *allocation) size() size.Size {
	return model.AllocatedSize(a.cpu, a.memory, a.replicas)
}
