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

	"github.com/tidemark-project/tidemark/internal/model"
	tidemarkv1 "github.com/tidemark-project/tidemark/proto/tidemark/v1"
	"github.com/tidemark-project/tidemark/recommender/size"
)

// This file reads past recommendations. Each has a revision, which is its time in Unix microseconds. Two tables keep them:
// service_recommendation_history has the sizes and reason codes in columns, and service_recommendation_records has the start of the encoded
// protobuf message (the record), which includes the texts of the reasons.
//
// An agent applies recommendations and reports the outcome. Each such report adds another record with the same revision.

const (
	// keptRecordBytes is how much of a record service_recommendation_records keeps.
	keptRecordBytes = 8192
	// maxClockSkew is how far the server's clock, which dates revisions, may differ from ClickHouse's.
	maxClockSkew = 10 * time.Minute

	// These limit how many rows one call reads.
	maxRevisions          = 20_000
	maxRecords            = 5000
	maxRecordsPerRevision = 100 // an agent may report the same failure for days
)

// Revision is a row of service_recommendation_history.
type Revision struct {
	Service                      string
	Number                       int64     // its time in microseconds
	Deleted                      bool      // the service was deleted
	Current, Recommended, Target size.Size // Target is what an agent was to apply
	Codes                        string    // of the reasons, separated by spaces
}

// RevisionsAfter calls yield with the revisions of all services that follow the given one, oldest first.
func (db *DB) RevisionsAfter(ctx context.Context, after int64, yield func(Revision)) error {
	const pageSize = 250_000 // bounds the memory for sorting
	for {
		rows := 0
		clauses := fmt.Sprintf("%s AND revision > %d ORDER BY revision LIMIT %d", writtenSince(time.UnixMicro(after)), after, pageSize)
		err := db.readRevisions(ctx, clauses, func(r Revision) {
			rows, after = rows+1, r.Number
			if model.ValidName(r.Service) {
				yield(r)
			}
		})
		if err != nil || rows < pageSize {
			return err
		}
	}
}

// writtenSince returns the SQL condition that a row was written at the given time or later, allowing for maxClockSkew.
func writtenSince(since time.Time) string {
	return fmt.Sprintf("written_at >= toDateTime(%d)", max(0, since.Add(-maxClockSkew).Unix()))
}

// readRevisions calls yield with rows of service_recommendation_history. clauses is the SQL after WHERE.
func (db *DB) readRevisions(ctx context.Context, clauses string, yield func(Revision)) error {
	var (
		service, codes chproto.ColStr
		number         chproto.ColInt64
		deleted        chproto.ColUInt8
		cpu, replicas  [3]chproto.ColUInt32 // of the current, the recommended and the target size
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
		sizeOf := func(i int) size.Size { return model.ValidSize(cpu[i][row], memory[i][row], replicas[i][row]) }
		yield(Revision{
			Service: service.Row(row), Number: number[row], Deleted: deleted[row] != 0, Codes: model.ValidText(codes.Row(row), maxMessageBytes),
			Current: sizeOf(0), Recommended: sizeOf(1), Target: sizeOf(2),
		})
	}, columns...)
}

// ToAPI converts the row to a recommendation. Its reasons have only codes, because the row lacks their messages.
func (r *Revision) ToAPI() *tidemarkv1.Recommendation {
	converted := &tidemarkv1.Recommendation{
		Service: r.Service, Revision: r.Number,
		Current: model.SizeToAPI(r.Current), Recommended: model.SizeToAPI(r.Recommended), Target: model.SizeToAPI(r.Target),
	}
	for code := range strings.FieldsSeq(r.Codes) {
		converted.Reasons = append(converted.Reasons, &tidemarkv1.Reason{Code: code})
	}
	return converted
}

// Revisions returns the recommendations of a service up to end, without labels and newest first. It goes back at least to the one that was
// in force at start. A revision is repeated for each report of an agent about it. If there are too many, the oldest are left out, and cut
// is true.
//
// It goes back in up to three steps, and stops when it has found the recommendation in force at start:
//
//  1. The records that were written from a day before start on.
//  2. The newest record before those, for a service whose recommendation has not changed for longer. It is skipped if step 1 was cut.
//  3. The still older rows of service_recommendation_history, which have only the sizes and the reason codes.
//
// The later steps are slower: each day is a partition of its own, and the newest partition of service_recommendation_history has many parts
// (the files that a query has to open).
func (db *DB) Revisions(ctx context.Context, service string, start, end time.Time) (found []*tidemarkv1.Recommendation, cut bool, err error) {
	next := end.UnixMicro()   // the highest revision that the next step has to read
	complete := false         // whether found reaches back to start
	counts := map[int64]int{} // the number of records of each revision
	// add takes the results of all steps, which arrive newest first. It moves next below each, so that a step continues where the one
	// before has ended.
	add := func(r *tidemarkv1.Recommendation) {
		found, next = append(found, r), r.GetRevision()-1
		counts[r.GetRevision()]++
		cut = cut || counts[r.GetRevision()] == maxRecordsPerRevision
		complete = r.GetRevision() <= start.UnixMicro()
	}
	where := func(condition string) string {
		return fmt.Sprintf("service = %s AND revision BETWEEN 1 AND %d AND %s", quoteText(service), next, condition)
	}
	recent := writtenSince(start.Add(-24 * time.Hour))
	if err := db.readRecords(ctx, where(recent), maxRecords, add); err != nil || complete {
		return found, cut, err
	}
	if len(found) == maxRecords {
		cut = true
	} else if err := db.readRecords(ctx, where("NOT "+recent), 1, add); err != nil || complete {
		return found, cut, err
	}
	// The table of records was added by migration 4, so earlier revisions are only in service_recommendation_history.
	older := where(fmt.Sprintf("state != '%s' AND written_at <= toDateTime(%d)", stateDeleted, time.UnixMicro(next).Add(maxClockSkew).Unix()))
	err = db.readRevisions(ctx, fmt.Sprint(older, " ORDER BY revision DESC LIMIT ", maxRevisions), func(r Revision) {
		if !complete {
			add(r.ToAPI())
		}
	})
	return found, cut || len(found) >= maxRevisions, err
}

// readRecords calls yield with the newest records that match a condition. It skips damaged ones.
func (db *DB) readRecords(ctx context.Context, where string, limit int, yield func(*tidemarkv1.Recommendation)) error {
	var (
		record   string
		revision int64
	)
	sql := fmt.Sprintf("SELECT revision, record FROM %s WHERE %s ORDER BY revision DESC, written_at DESC LIMIT %d BY revision LIMIT %d",
		db.table("service_recommendation_records"), where, maxRecordsPerRevision, limit)
	return db.scan(ctx, sql, func() {
		r := new(tidemarkv1.Recommendation)
		encoded, _ := splitLabels([]byte(record))
		if proto.Unmarshal(encoded, r) == nil && r.GetService() != "" {
			r.Revision = revision
			yield(r)
		}
	}, &revision, &record)
}

// labelsLast moves the labels of a large record to its end, so that only labels are lost when the record is cut to keptRecordBytes.
// Protobuf allows the fields in any order.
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
