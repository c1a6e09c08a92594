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

// This file reads the rows of service_allocations and service_allocation_details. Those tables keep their rows for ever, so what is
// asked about all rows of a service is worded so that the projection weeks answers it.

// maxSizeRows is how many of the newest rows are read of a service: one a minute, for as long as signals count.
const maxSizeRows = int(signalWindow / time.Minute)

// sizeIndex is what the projection tells about the rows of a service.
type sizeIndex struct {
	service  string
	rows     int
	earlier  int    // the rows before the week that was asked about
	newest   int64  // the highest since, in milliseconds
	checksum uint64 // the sum of allocation.checksum
}

// checksumSQL is allocation.checksum as the projection has it.
const checksumSQL = "toUInt64(toUnixTimestamp64Milli(arrived_at)) + cpu_millis + memory_bytes + replicas"

func (a *allocation) checksum() uint64 {
	return uint64(a.arrived) + uint64(a.cpu) + a.memory + uint64(a.replicas)
}

// weekOf returns the Monday of a time as a date in SQL.
func weekOf(t time.Time) string {
	return fmt.Sprintf("toMonday(toDateTime(%d, 'UTC'))", max(0, t.Unix()))
}

// instant returns a time with the type of the columns. Compared with a DateTime, ClickHouse's index skips the rows of the last second
// before it.
func instant(t time.Time) string {
	return fmt.Sprintf("fromUnixTimestamp64Milli(toInt64(%d), 'UTC')", max(0, t.UnixMilli()))
}

// readSizeIndex returns the services that have sizes, in the order of their names.
func (db *DB) readSizeIndex(ctx context.Context, services []string, begin time.Time) ([]sizeIndex, error) {
	var (
		found          = make([]sizeIndex, len(services))
		place          proto.ColUInt32
		isEarlier      proto.ColUInt8
		rows, checksum proto.ColUInt64
		newest         proto.ColInt64
	)
	sql := fmt.Sprintf(`%s, toUInt8(toMonday(since) < %s) AS is_earlier, count(), toUnixTimestamp64Milli(max(since)), sum(%s)
		FROM %s WHERE service IN names GROUP BY service, is_earlier`, selectPlace(services), weekOf(begin), checksumSQL, db.table("service_allocations"))
	err := db.query(ctx, sql, func(i int) {
		index := &found[place[i]]
		index.service, index.rows, index.newest = services[place[i]], index.rows+int(rows[i]), max(index.newest, newest[i])
		index.earlier += int(isEarlier[i]) * int(rows[i])
		index.checksum += checksum[i]
	}, &place, &isEarlier, &rows, &newest, &checksum)
	return slices.DeleteFunc(found, func(index sizeIndex) bool { return index.rows == 0 }), err
}

// sizeQuery asks for the rows of some services.
type sizeQuery struct {
	services []sizeIndex
	from     time.Time // zero for all rows
	// withEarlier begins at the Monday of from, and adds the first and the last row before that, and the last details of an owner.
	withEarlier bool
	limit       int // of all rows, in no order; 0 for none
	// textsFrom is the arrival, in milliseconds, before which no row is read with its texts. ClickHouse unpacks those of a thousand
	// rows to get at one, unless it can tell that a whole part is too old. It can tell that only by the arrival, so such a query
	// also leaves out the rows that have arrived more than maxLead before from.
	textsFrom int64
}

func (q sizeQuery) names() []string {
	names := make([]string, len(q.services))
	for i, index := range q.services {
		names[i] = index.service
	}
	return names
}

// sizeTable says how to read one of the two tables.
type sizeTable struct {
	name, timeColumn        string
	numbers, texts, noTexts string // Only the newest row needs its texts.
	picksEarlier            string // the times of the rows that count of those before the query's week
}

var (
	allocationsTable = sizeTable{"service_allocations", "since", allocationNumbers + ", releases", "labels", "map()", "min(since), max(since)"}
	detailsTable     = sizeTable{
		"service_allocation_details", "updated_at", detailNumbers, detailTexts, "[]",
		fmt.Sprintf("min(updated_at), max(updated_at), maxIf(updated_at, origin = '%s')", recommender.OriginOwner),
	}
)

// sizeSQL returns a query on one of the two tables.
func (db *DB) sizeSQL(q sizeQuery, t sizeTable) string {
	newest := make([]string, len(q.services))
	for i, index := range q.services {
		newest[i] = strconv.FormatInt(index.newest, 10)
	}
	lowest := newest[0]
	if len(newest) > 1 {
		lowest = fmt.Sprintf("CAST('[%s]', 'Array(Int64)')[place + 1]", strings.Join(newest, ","))
	}
	with := fmt.Sprintf("WITH %s AS names, %s AS place, toUnixTimestamp64Milli(%s) >= %s AS is_newest ",
		nameList(q.names()), placeAmong(q.names()), t.timeColumn, lowest)
	rowsWith := func(texts string) string {
		return fmt.Sprintf("SELECT place, %s, %s FROM %s WHERE service IN names", t.numbers, texts, db.table(t.name))
	}
	rows := rowsWith(fmt.Sprintf("if(is_newest, %s, %s)", t.texts, t.noTexts))
	from := instant(q.from)
	if q.withEarlier {
		from = fmt.Sprintf("toDateTime64(%s, 3, 'UTC')", weekOf(q.from))
	}
	var rest string
	if !q.from.IsZero() {
		rest = fmt.Sprintf(" AND %s >= %s", t.timeColumn, from)
	}
	if slices.ContainsFunc(q.services, func(index sizeIndex) bool { return index.rows > maxSizeRows }) {
		rest += fmt.Sprintf(" ORDER BY service DESC, %s DESC, arrived_at DESC LIMIT %d BY service", t.timeColumn, maxSizeRows)
	}
	if q.limit > 0 {
		rest += fmt.Sprint(" LIMIT ", q.limit)
	}
	switch {
	case q.withEarlier:
		picks := fmt.Sprintf("SELECT service, arrayJoin([%s]) FROM %s WHERE service IN names AND toMonday(%s) < %s GROUP BY service",
			t.picksEarlier, db.table(t.name), t.timeColumn, weekOf(q.from))
		return with + rows + rest + " UNION ALL " + rows + fmt.Sprintf(" AND (service, %s) IN (%s)", t.timeColumn, picks)
	case q.textsFrom != 0:
		arrival := instant(time.UnixMilli(q.textsFrom))
		rest = " AND arrived_at >= " + instant(q.from.Add(-maxLead)) + rest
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

// readSizeRows returns the rows of each service of the query. Details are read after their allocations, as they are written before.
func (db *DB) readSizeRows(ctx context.Context, q sizeQuery) ([]sizeRows, error) {
	found := make([]sizeRows, len(q.services))
	for i, index := range q.services {
		if q.withEarlier || q.from.IsZero() {
			found[i].allocations = make([]allocation, 0, min(index.rows-index.earlier, maxSizeRows)+2)
		}
	}
	if err := db.readAllocations(ctx, q, found); err != nil {
		return nil, err
	}
	for i, rows := range found {
		newest, count := q.services[i].newest, len(rows.allocations)
		isAskedFor := q.withEarlier || newest >= q.from.UnixMilli()
		if isAskedFor && (count == 0 || rows.allocations[count-1].since < newest) { // Another row would pass for one without labels.
			return nil, fmt.Errorf("%w: sizes were deleted while they were read", ErrAway)
		}
	}
	return found, db.readDetails(ctx, q, found)
}

func (db *DB) readAllocations(ctx context.Context, q sizeQuery, found []sizeRows) error {
	var (
		place, cpu, replicas    proto.ColUInt32
		memory                  proto.ColUInt64
		updated, since, arrived proto.ColInt64
	)
	labels := proto.NewMap(new(proto.ColStr), new(proto.ColStr))
	var releases proto.ColStr
	var lastReleases string // Most rows have those of the row before.
	err := db.query(ctx, db.sizeSQL(q, allocationsTable), func(i int) {
		a := allocation{cpu: cpu[i], memory: memory[i], replicas: replicas[i], updated: updated[i], since: since[i], arrived: arrived[i]}
		if lastReleases != string(releases.RowBytes(i)) {
			lastReleases = releases.Row(i)
		}
		a.releases = lastReleases
		if a.since >= q.services[place[i]].newest {
			a.labels = labels.Row(i)
		}
		found[place[i]].allocations = append(found[place[i]].allocations, a)
	}, &place, &cpu, &memory, &replicas, &updated, &since, &arrived, &releases, labels)
	for _, rows := range found {
		slices.SortFunc(rows.allocations, func(a, b allocation) int {
			return cmp.Or(cmp.Compare(a.since, b.since), cmp.Compare(a.arrived, b.arrived), cmp.Compare(a.updated, b.updated))
		})
	}
	return err
}

func (db *DB) readDetails(ctx context.Context, q sizeQuery, found []sizeRows) error {
	var place proto.ColUInt32
	reader := newDetailReader()
	err := db.query(ctx, db.sizeSQL(q, detailsTable), func(i int) {
		rows := &found[place[i]]
		if rows.details == nil {
			rows.details = make([]details, 0, len(rows.allocations)+1)
		}
		rows.details = append(rows.details, reader.row(i))
	}, reader.columns(&place)...)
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
	releases                string // the value of labelname.Releases; only readAllocations sets it
}

// allocationNumbers are what an allocation holds beside its labels.
const allocationNumbers = "cpu_millis, memory_bytes, replicas, toUnixTimestamp64Milli(updated_at), toUnixTimestamp64Milli(since), toUnixTimestamp64Milli(arrived_at)"

// toService returns the row with its details. A row may be seen a little later than it says that it arrived, so its time is at most
// a second before now.
func (a *allocation) toService(name string, d details, now time.Time) model.Service {
	service := model.Service{Name: name, Size: a.size(), Labels: model.UsableLabels(a.labels), Time: time.UnixMilli(min(a.arrived, now.UnixMilli()-1000))}
	service.DatedAhead = time.UnixMilli(a.arrived).Sub(now) > model.MaxClockError
	d.addTo(&service)
	return service
}

func (a *allocation) size() size.Size {
	return model.AllocatedSize(a.cpu, a.memory, a.replicas)
}
