package clickhouse

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	chproto "github.com/ClickHouse/ch-go/proto"
	"google.golang.org/protobuf/encoding/protowire"
	"google.golang.org/protobuf/proto"

	tidemarkv1 "github.com/tidemark-project/tidemark/proto/tidemark/v1"
	"github.com/tidemark-project/tidemark/recommender/size"
)

const (
	// keptRecordBytes is how much of a record service_recommendation_records keeps.
	keptRecordBytes = 8192
	// maxClockSkew is how far the server's clock, which dates revisions, may be ahead of ClickHouse's.
	maxClockSkew = 10 * time.Minute

	maxRevisions          = 20_000
	maxRecords            = 5000
	maxRecordsPerRevision = 100 // an agent may report the same failure for days
)

// Revision is a row of service_recommendation_history.
type Revision struct {
	Service                      string
	Number                       int64 // its time in microseconds
	Deleted                      bool
	Current, Recommended, Target size.Size
	Codes                        string // of the reasons, separated by spaces
}

// RevisionsAfter calls yield with the revisions of all services that follow the given one, oldest first.
func (db *DB) RevisionsAfter(ctx context.Context, after int64, yield func(Revision)) error {
	const pageSize = 250_000 // bounds the memory for sorting
	for {
		rows := 0
		clauses := fmt.Sprintf("%s AND revision > %d ORDER BY revision LIMIT %d", writtenSince(time.UnixMicro(after)), after, pageSize)
		err := db.readRevisions(ctx, clauses, func(r Revision) {
			rows, after = rows+1, r.Number
			if ValidName(r.Service) {
				yield(r)
			}
		})
		if err != nil || rows < pageSize {
			return err
		}
	}
}

// Revisions returns the revisions of a service, oldest first, beginning with the one in force at start. If there are too many, the
// oldest are cut.
func (db *DB) Revisions(ctx context.Context, service string, start, end time.Time) (revisions []Revision, cut bool, err error) {
	read := func(since, until time.Time, limit int) error {
		clauses := fmt.Sprintf("service = %s AND %s AND revision BETWEEN %d AND %d ORDER BY revision DESC LIMIT %d",
			quoteText(service), writtenSince(since), since.UnixMicro(), until.UnixMicro(), limit)
		return db.readRevisions(ctx, clauses, func(r Revision) { revisions = append(revisions, r) })
	}
	// Each day is a partition. One more day mostly has the revision in force, and saves reading all the others.
	if err := read(start.Add(-24*time.Hour), end, maxRevisions); err != nil {
		return nil, false, err
	}
	switch inForce := slices.IndexFunc(revisions, func(r Revision) bool { return r.Number <= start.UnixMicro() }); {
	case inForce >= 0:
		revisions = revisions[:inForce+1]
	case len(revisions) == maxRevisions:
		cut = true
	default:
		err = read(time.Unix(1, 0), start, 1)
	}
	slices.Reverse(revisions)
	return slices.Compact(revisions), cut, err // each report of an agent repeats a row
}

func writtenSince(since time.Time) string {
	return fmt.Sprintf("written_at >= toDateTime(%d)", max(0, since.Add(-maxClockSkew).Unix()))
}

func (db *DB) readRevisions(ctx context.Context, clauses string, yield func(Revision)) error {
	var (
		service, codes chproto.ColStr
		number         chproto.ColInt64
		deleted        chproto.ColUInt8
		cpu, replicas  [3]chproto.ColUInt32
		memory         [3]chproto.ColUInt64
	)
	names := fmt.Sprintf("service, revision, CAST(state = '%s', 'UInt8'), arrayStringConcat(reasons, ' ')", stateDeleted)
	columns := []chproto.ColResult{&service, &number, &deleted, &codes}
	for i, name := range []string{"current", "recommended", "target"} {
		names += fmt.Sprintf(", %s_cpu_millis, %[1]s_memory_bytes, %[1]s_replicas", name)
		columns = append(columns, &cpu[i], &memory[i], &replicas[i])
	}
	sql := fmt.Sprintf("SELECT %s FROM %s WHERE %s", names, db.table("service_recommendation_history"), clauses)
	return db.query(ctx, sql, func(row int) {
		sizeOf := func(i int) size.Size { return validSize(cpu[i][row], memory[i][row], replicas[i][row]) }
		yield(Revision{
			Service: service.Row(row), Number: number[row], Deleted: deleted[row] != 0, Codes: validText(codes.Row(row), maxMessageBytes),
			Current: sizeOf(0), Recommended: sizeOf(1), Target: sizeOf(2),
		})
	}, columns...)
}

// Reasons returns the reasons of a revision, without messages.
func (r *Revision) Reasons() []*tidemarkv1.Reason {
	var reasons []*tidemarkv1.Reason
	for code := range strings.FieldsSeq(r.Codes) {
		reasons = append(reasons, &tidemarkv1.Reason{Code: code})
	}
	return reasons
}

// Records returns the recommendations of a service from one revision to another, without labels. A revision comes once more for each
// report of an agent. Damaged records are skipped. If there are too many, the oldest are cut.
func (db *DB) Records(ctx context.Context, service string, first, last int64) (records []*tidemarkv1.Recommendation, cut bool, err error) {
	sql := fmt.Sprintf(`SELECT record FROM %s WHERE service = %s AND %s AND revision BETWEEN %d AND %d
		ORDER BY revision DESC, written_at DESC LIMIT %d BY revision LIMIT %d`, db.table("service_recommendation_records"),
		quoteText(service), writtenSince(time.UnixMicro(first)), first, last, maxRecordsPerRevision, maxRecords)
	var record chproto.ColStr
	counts := map[int64]int{}
	err = db.query(ctx, sql, func(i int) {
		r := new(tidemarkv1.Recommendation)
		encoded, _ := splitLabels(record.RowBytes(i))
		if proto.Unmarshal(encoded, r) != nil || r.GetService() != service {
			return
		}
		records = append(records, r)
		counts[r.GetRevision()]++
		cut = cut || len(records) == maxRecords || counts[r.GetRevision()] == maxRecordsPerRevision
	}, &record)
	return records, cut, err
}

// labelsLast reorders the fields of a large record, so that only labels are lost when it is cut. Protobuf allows any order.
func labelsLast(encoded []byte) []byte {
	if len(encoded) <= keptRecordBytes {
		return encoded
	}
	return slices.Concat(splitLabels(encoded))
}

var labelsField = new(tidemarkv1.Recommendation).ProtoReflect().Descriptor().Fields().ByName("labels").Number()

// splitLabels separates the labels of an encoded recommendation from its other fields. It drops an incomplete field at the end.
func splitLabels(encoded []byte) (others, labels []byte) {
	for {
		field, _, length := protowire.ConsumeField(encoded)
		switch {
		case length < 0:
			return others, labels
		case field == labelsField:
			labels = append(labels, encoded[:length]...)
		default:
			others = append(others, encoded[:length]...)
		}
		encoded = encoded[length:]
	}
}
