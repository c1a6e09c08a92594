package clickhouse

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"slices"
	"sort"
	"time"

	"github.com/ClickHouse/ch-go/proto"

	"github.com/tidemark-project/tidemark/internal/model"
	tidemarkv1 "github.com/tidemark-project/tidemark/proto/tidemark/v1"
	"github.com/tidemark-project/tidemark/recommender"
	"github.com/tidemark-project/tidemark/recommender/size"
)

// The size of a service (one container of a workload) is stored in two tables. A row of service_allocations, an allocation, has the
// requests and the replicas. A row of service_allocation_details adds the limits, the workload, and who has set the size. This file reads
// those details, and finds the ones for an allocation (detailsOf):
//   - An allocation's own details have the same service, the same updated_at and the same requests (belongTo).
//   - Details are optional, so an allocation may have none. It then inherits the last ones before it, with scaled limits. If those have a
//     request of 1Gi and a limit of 2Gi, an allocation with a request of 2Gi gets a limit of 4Gi.
//
// Rows have up to three times:
//   - updated is when the service got the size, as the writer says.
//   - arrived is when the row was inserted.
//   - since, which only allocations have, orders them. It equals updated, unless that was implausible. It is then the time of the insert.

// details is a row of service_allocation_details.
//
// ClickHouse has no transactions, so details are written before their allocation and read after it. A reader who sees a request therefore
// also sees its limits.
type details struct {
	exist    bool      // false if the allocation has no details
	updated  int64     // milliseconds
	arrived  int64     // milliseconds
	requests size.Size // without replicas
	limits   size.Limits
	origin   recommender.Origin // who has set the size, if that is known
	asleep   bool               // the service has no replicas, but is not deleted

	description *description // nil if it has not been read
}

// description holds the texts of details.
type description struct {
	workload         workload
	source, conflict string // the program that reports the service; the text that says that several workloads have its name
}

type workload struct{ cluster, namespace, kind, name, container, uid string }

const detailColumns = "service, updated_at, cpu_millis, memory_bytes, limits_known, cpu_limit_millis, memory_limit_bytes, " +
	"cluster, namespace, kind, name, container, uid, origin, source, conflict, asleep"

// detailRow returns the values for detailColumns.
func detailRow(s *model.Service, updated time.Time) []any {
	w := s.Workload
	return []any{
		s.Name, updated, uint32(s.Size.CPUMillis), uint64(s.Size.MemoryBytes), s.Limits.Known, uint32(s.Limits.CPUMillis), uint64(s.Limits.MemoryBytes),
		w.GetCluster(), w.GetNamespace(), w.GetKind(), w.GetName(), w.GetContainer(), w.GetUid(), string(s.Origin), s.Source, s.Conflict, s.Asleep,
	}
}

// detailNumbers and detailTexts are the SQL expressions whose results a detailReader reads.
const (
	detailNumbers = "toUnixTimestamp64Milli(updated_at), toUnixTimestamp64Milli(arrived_at), cpu_millis, memory_bytes, limits_known, " +
		"cpu_limit_millis, memory_limit_bytes, asleep, origin"
	detailTexts = "[cluster, namespace, kind, name, container, uid, source, conflict]"
)

// detailReader holds the columns of one block of a query's result, from which row makes details.
type detailReader struct {
	updated, arrived    proto.ColInt64
	cpu, cpuLimit       proto.ColUInt32
	memory, memoryLimit proto.ColUInt64
	known, asleep       proto.ColBool
	origin              proto.ColStr
	texts               *proto.ColArr[string]
}

func newDetailReader() *detailReader { return &detailReader{texts: new(proto.ColStr).Array()} }

// columns returns the destinations for a query: first key, which identifies the service, and then those for detailNumbers and detailTexts.
func (r *detailReader) columns(key proto.ColResult) []proto.ColResult {
	return []proto.ColResult{key, &r.updated, &r.arrived, &r.cpu, &r.memory, &r.known, &r.cpuLimit, &r.memoryLimit, &r.asleep, &r.origin, r.texts}
}

func (r *detailReader) row(i int) details {
	d := details{
		exist: true, updated: r.updated[i], arrived: r.arrived[i], requests: model.AllocatedSize(r.cpu[i], r.memory[i], 0),
		origin: recommender.Origin(r.origin.Row(i)), asleep: r.asleep[i],
	}
	limits := model.AllocatedSize(r.cpuLimit[i], r.memoryLimit[i], 0)
	isInRange := limits.CPUMillis == int64(r.cpuLimit[i]) && uint64(limits.MemoryBytes) == r.memoryLimit[i]
	if r.known[i] && isInRange { // Limits that are out of range count as unknown.
		d.limits = size.Limits{Known: true, CPUMillis: limits.CPUMillis, MemoryBytes: limits.MemoryBytes}
	}
	// The texts are in the order of detailTexts. A query that does not need them selects an empty array.
	if t := r.texts.Row(i); len(t) > 0 {
		d.description = &description{workload{t[0], t[1], t[2], t[3], t[4], t[5]}, t[6], t[7]}
	}
	return d
}

func sortDetails(all []details) {
	slices.SortFunc(all, func(a, b details) int {
		return cmp.Or(cmp.Compare(a.updated, b.updated), cmp.Compare(a.arrived, b.arrived))
	})
}

// readDetailsWhere returns the details that meet a condition, by service and oldest first.
func (db *DB) readDetailsWhere(ctx context.Context, where string) (map[string][]details, error) {
	return db.readDetailsFrom(ctx, db.table("service_allocation_details")+" WHERE "+where)
}

// readDetailsFrom is like readDetailsWhere. rows is the SQL after FROM.
func (db *DB) readDetailsFrom(ctx context.Context, rows string) (map[string][]details, error) {
	var service proto.ColStr
	found, reader := map[string][]details{}, newDetailReader()
	sql := fmt.Sprintf("SELECT service, %s, %s FROM %s", detailNumbers, detailTexts, rows)
	err := db.query(ctx, sql, func(i int) {
		name := service.Row(i)
		found[name] = append(found[name], reader.row(i))
	}, reader.columns(&service)...)
	for _, all := range found {
		sortDetails(all)
	}
	return found, err
}

// readDetailsOf returns the details of the newest allocation of each service.
func (db *DB) readDetailsOf(ctx context.Context, newest map[string]allocation) (map[string]details, error) {
	if len(newest) == 0 {
		return nil, nil
	}
	found, err := db.readDetailsWhere(ctx, fmt.Sprintf("(service, updated_at) IN (SELECT service, max(updated_at) FROM %s WHERE %s GROUP BY service)",
		db.table("service_allocation_details"), oneOf(slices.Collect(maps.Keys(newest)))))
	if err != nil {
		return nil, err
	}
	return db.matchDetails(ctx, newest, found)
}

// readAllDetails is readDetailsOf for all services.
func (db *DB) readAllDetails(ctx context.Context, newest map[string]allocation) (map[string]details, error) {
	const columns = "updated_at, arrived_at, cpu_millis, memory_bytes, limits_known, cpu_limit_millis, memory_limit_bytes, asleep, origin, " +
		"cluster, namespace, kind, name, container, uid, source, conflict"
	found, err := db.readDetailsFrom(ctx, "("+db.allNewestRows("service_allocation_details", columns)+")")
	if err != nil {
		return nil, err
	}
	return db.matchDetails(ctx, newest, found)
}

// matchDetails returns the details that belong to the newest allocation of each service. found has each service's newest details.
//
// Those can be newer than the allocation, because the next allocation is still being written or its insert has failed. For such a service,
// matchDetails reads all its details and looks for the right ones.
func (db *DB) matchDetails(ctx context.Context, newest map[string]allocation, found map[string][]details) (map[string]details, error) {
	var unmatched []string
	for service, a := range newest {
		last := found[service]
		// Details from before the allocation are simply inherited. Later ones that are not its own may hide the right ones.
		mayBeNewer := len(last) > 0 && last[0].updated >= min(a.since, a.updated)
		if mayBeNewer && !last[len(last)-1].belongTo(&a) {
			unmatched = append(unmatched, service)
		}
	}
	if len(unmatched) > 0 {
		all, err := db.readDetailsWhere(ctx, oneOf(unmatched))
		if err != nil {
			return nil, err
		}
		maps.Copy(found, all)
	}
	result := make(map[string]details, len(newest))
	for service, a := range newest {
		result[service] = detailsOf(&a, found[service])
	}
	return result, nil
}

// belongTo reports whether the details were written for the allocation.
func (d *details) belongTo(a *allocation) bool {
	requests := a.size()
	requests.Replicas = 0
	return d.updated == a.updated && d.requests == requests
}

// detailsOf returns the details of an allocation, given all details of its service, oldest first. An allocation without details of its own
// inherits the last ones before it. The inherited limits are scaled to keep their ratio to the requests, because an agent that reports no
// limits keeps that ratio when it resizes a pod.
func detailsOf(a *allocation, all []details) details {
	upTo := func(millis int64) []details {
		return all[:sort.Search(len(all), func(i int) bool { return all[i].updated > millis })]
	}
	// Look through the details with the allocation's own time, the last to arrive first.
	for own := upTo(a.updated); len(own) > 0 && own[len(own)-1].updated == a.updated; own = own[:len(own)-1] {
		if d := &own[len(own)-1]; d.belongTo(a) {
			return *d
		}
	}
	// since is normally not after arrived. The exception is a copy of an allocation that was dated in the future on purpose, to outrank
	// rows from a clock that was ahead.
	earlier := upTo(min(a.since, a.arrived))
	if len(earlier) == 0 {
		return details{}
	}
	inherited := earlier[len(earlier)-1]
	inherited.limits, inherited.origin = inherited.limits.Scaled(inherited.requests, a.size()), ""
	inherited.asleep = false // From a writer that gives no details, 0 replicas mean that the service is deleted.
	return inherited
}

// ownersSize returns the last size that the service's owner (and not Tidemark) has set before a Unix time in milliseconds. all has the
// service's details, oldest first. If there is no such size, it returns the service's first size. Details have no replicas, so the replicas
// are always those of the first size.
func ownersSize(first recommender.Change, all []details, before int64) recommender.Change {
	for _, d := range slices.Backward(all) {
		if d.updated < before && d.origin == recommender.OriginOwner {
			d.requests.Replicas = first.Size.Replicas
			return recommender.Change{Time: time.UnixMilli(d.updated), Size: d.requests, Limits: d.limits, Origin: recommender.OriginOwner}
		}
	}
	return first
}

// addTo copies the details into a service. It cleans and shortens the texts, because any program may have written them.
func (d *details) addTo(service *model.Service) {
	service.Limits, service.Origin = d.limits, d.origin
	service.Asleep = d.asleep && service.Size.Replicas == 0
	texts := d.description
	if texts == nil {
		return
	}
	service.Source, service.Conflict = model.ValidText(texts.source, model.MaxNameLength), model.ValidText(texts.conflict, model.MaxProblemLength)
	if w := texts.workload; w != (workload{}) {
		name := func(text string) string { return model.ValidText(text, model.MaxNameLength) }
		service.Workload = &tidemarkv1.Workload{
			Cluster: name(w.cluster), Namespace: name(w.namespace), Kind: name(w.kind), Name: name(w.name), Container: name(w.container), Uid: name(w.uid),
		}
	}
}
