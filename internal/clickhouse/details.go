package clickhouse

import (
	"context"
	"fmt"
	"sort"
	"time"

	"github.com/tidemark-project/tidemark/internal/model"
	tidemarkv1 "github.com/tidemark-project/tidemark/proto/tidemark/v1"
	"github.com/tidemark-project/tidemark/recommender"
	"github.com/tidemark-project/tidemark/recommender/size"
)

// details is a row of service_allocation_details, which holds what service_allocations has no columns for. ClickHouse has no
// transactions, so details are written before their allocation and read after it. Whoever sees a request then sees its limits.
type details struct {
	updated  int64     // milliseconds
	requests size.Size // without replicas
	limits   size.Limits
	workload workload

	origin, source, conflict string
	asleep                   bool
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

// readDetails returns the details that the clauses of a query select, by service and newest first.
func (db *DB) readDetails(ctx context.Context, where, limit string) (map[string][]details, error) {
	var (
		found               = map[string][]details{}
		row                 details
		service             string
		updated             time.Time
		known               bool
		cpu, cpuLimit       uint32
		memory, memoryLimit uint64
	)
	w := &row.workload
	sql := fmt.Sprintf("SELECT %s FROM %s WHERE %s ORDER BY service DESC, updated_at DESC, arrived_at DESC %s",
		detailColumns, db.table("service_allocation_details"), where, limit)
	err := db.scan(ctx, sql, func() {
		row.updated, row.requests, row.limits = updated.UnixMilli(), model.AllocatedSize(cpu, memory, 0), size.Limits{}
		limits := model.AllocatedSize(cpuLimit, memoryLimit, 0)
		if known && limits.CPUMillis == int64(cpuLimit) && uint64(limits.MemoryBytes) == memoryLimit { // impossible ones are unknown
			row.limits = size.Limits{Known: true, CPUMillis: limits.CPUMillis, MemoryBytes: limits.MemoryBytes}
		}
		found[service] = append(found[service], row)
	}, &service, &updated, &cpu, &memory, &known, &cpuLimit, &memoryLimit,
		&w.cluster, &w.namespace, &w.kind, &w.name, &w.container, &w.uid, &row.origin, &row.source, &row.conflict, &row.asleep)
	return found, err
}

// readNewestDetails returns enough details for detailsOf, given the newest allocation of each service.
func (db *DB) readNewestDetails(ctx context.Context, allocations []allocation) (map[string][]details, error) {
	names := make([]string, len(allocations))
	for i, a := range allocations {
		names[i] = a.service
	}
	found, err := db.readDetails(ctx, oneOf(names), "LIMIT 1 BY service")
	if err != nil {
		return nil, err
	}
	var ahead []string // their next allocation is being written, or its insert has failed
	for _, a := range allocations {
		if newest := found[a.service]; len(newest) > 0 && newest[0].updated >= a.since && !newest[0].belongTo(&a) {
			ahead = append(ahead, a.service)
		}
	}
	if len(ahead) == 0 {
		return found, nil
	}
	all, err := db.readDetails(ctx, oneOf(ahead), "")
	for _, service := range ahead {
		found[service] = all[service]
	}
	return found, err
}

func (d *details) belongTo(a *allocation) bool {
	requests := a.size()
	requests.Replicas = 0
	return d.updated == a.updated && d.requests == requests
}

// detailsOf returns the details of an allocation, given those of its service, newest first. An allocation without its own
// inherits the ones before it. Its limits then keep their ratio to the requests, as agents that report no limits do that.
func detailsOf(a *allocation, all []details) details {
	upTo := func(millis int64) []details {
		return all[sort.Search(len(all), func(i int) bool { return all[i].updated <= millis }):]
	}
	for _, d := range upTo(a.updated) {
		if d.belongTo(a) {
			return d
		}
		if d.updated < a.updated {
			break
		}
	}
	earlier := upTo(a.since)
	if len(earlier) == 0 {
		return details{}
	}
	inherited := earlier[0]
	inherited.limits, inherited.origin = inherited.limits.Scaled(inherited.requests, a.size()), ""
	inherited.asleep = false // for a writer that gives no details, 0 replicas mean gone
	return inherited
}

// ownersSize returns the last size that an owner has set before a time, given the details of a service, newest first. Without one it
// returns the first size. Details have no replicas, so those are always the first size's.
func ownersSize(first recommender.Change, all []details, before int64) recommender.Change {
	for _, d := range all {
		if d.updated < before && recommender.Origin(d.origin) == recommender.OriginOwner {
			d.requests.Replicas = first.Size.Replicas
			return recommender.Change{Time: time.UnixMilli(d.updated), Size: d.requests, Limits: d.limits, Origin: recommender.OriginOwner}
		}
	}
	return first
}

// addTo fills in a service. Anybody may have written the texts.
func (d *details) addTo(service *model.Service) {
	service.Limits, service.Origin = d.limits, recommender.Origin(d.origin)
	service.Asleep = d.asleep && service.Size.Replicas == 0
	service.Source, service.Conflict = model.ValidText(d.source, model.MaxNameLength), model.ValidText(d.conflict, model.MaxProblemLength)
	if w := d.workload; w != (workload{}) {
		name := func(text string) string { return model.ValidText(text, model.MaxNameLength) }
		service.Workload = &tidemarkv1.Workload{
			Cluster: name(w.cluster), Namespace: name(w.namespace), Kind: name(w.kind), Name: name(w.name), Container: name(w.container), Uid: name(w.uid),
		}
	}
}
