// Package memtables implements the server's ClickHouse tables in memory, for tests. The tables hold the sizes, the usage and the
// recommendations of services. A service is one container of a workload, with all its replicas.
//
// Package servertest exports the tables. They are defined here because servertest imports the server, and with it client-go. The tests of
// the packages state and worker would have to compile all of that with the race detector.
package memtables

import (
	"cmp"
	"context"
	"maps"
	"slices"
	"sort"
	"sync"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/tidemark-project/tidemark/internal/model"
	tidemarkv1 "github.com/tidemark-project/tidemark/proto/tidemark/v1"
	"github.com/tidemark-project/tidemark/recommender"
	"github.com/tidemark-project/tidemark/recommender/labelname"
	"github.com/tidemark-project/tidemark/recommender/reason"
	"github.com/tidemark-project/tidemark/recommender/size"
	"github.com/tidemark-project/tidemark/storage"
)

// Tables hold in memory what a server reads and writes. Package servertest runs the same tests on them and on ClickHouse, so that both
// behave alike.
type Tables struct {
	mu              sync.Mutex
	services        map[string]*serviceRows
	recommendations map[string]*recommendationRows
	runs            []*tidemarkv1.Run
	sizeArrival     time.Time // when the last size was stored; lets Services skip its scan in tests that simulate days
	err             error     // set by Fail
}

type serviceRows struct {
	sizes  []sizeRow              // oldest first; never empty
	usage  []recommender.Slot     // one slot for every ten minutes
	kills  []recommender.Signal   // OOM kills
	surges []recommender.Incident // shortages of CPU
}

type sizeRow struct {
	storage.Service
	arrival time.Time // when the row was stored; Service.Time is when the size changed
}

type recommendationRows struct {
	latest    storage.Record
	revisions []revisionRow // oldest first
	targets   model.Targets // the sizes that agents were asked to apply
}

type revisionRow struct {
	storage.Past
	scalesDown bool
	written    time.Time
}

// New returns empty tables.
func New() *Tables {
	return &Tables{services: map[string]*serviceRows{}, recommendations: map[string]*recommendationRows{}}
}

// Fail makes every call fail with the error, without any effect, until it is called with nil. SetSize, SetUsage and Kill still work.
func (t *Tables) Fail(err error) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.err = err
}

// call runs a read or a write under the lock, unless it has to fail.
func (t *Tables) call(ctx context.Context, run func()) error {
	t.mu.Lock()
	defer t.mu.Unlock()
	if err := cmp.Or(ctx.Err(), t.err); err != nil {
		return err
	}
	run()
	return nil
}

// SetSize records the current requests and replicas of a service. A size without replicas means that the service is gone.
func (t *Tables) SetSize(service string, s size.Size, labels map[string]string) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.saveSizeLocked(storage.Service{Name: service, Size: s, Labels: labels})
}

func (t *Tables) saveSizeLocked(s storage.Service) {
	now := time.Now()
	if s.Time.Unix() <= 0 || s.Time.After(now) {
		s.Time = now
	}
	s.Labels, s.Workload = model.UsableLabels(maps.Clone(s.Labels)), proto.CloneOf(s.Workload)
	// Convert the size to the types of ClickHouse's columns and back.
	s.Size = model.AllocatedSize(uint32(s.Size.CPUMillis), uint64(s.Size.MemoryBytes), uint32(s.Size.Replicas))
	rows := cmp.Or(t.services[s.Name], &serviceRows{})
	i := sort.Search(len(rows.sizes), func(i int) bool { return rows.sizes[i].Time.After(s.Time) })
	s.Asleep = s.Asleep && s.Size.Replicas == 0 // Asleep means scaled to zero, but not deleted.
	// A row that has only requests, replicas and labels inherits the other fields from the row before it.
	if i > 0 && !s.HasDetails() {
		before := rows.sizes[i-1]
		s.Limits, s.Workload, s.Source, s.Conflict = before.Limits.Scaled(before.Size, s.Size), before.Workload, before.Source, before.Conflict
		s.ConflictReporter = before.ConflictReporter
	}
	rows.sizes = slices.Insert(rows.sizes, i, sizeRow{s, now})
	t.services[s.Name], t.sizeArrival = rows, now
}

// newest returns the current size, dated by its arrival but at least a second ago. The server next polls for the sizes that have arrived
// after that time. With the exact time, it would miss another size that is stored at the same instant.
func (r *serviceRows) newest() storage.Service {
	row := r.sizes[len(r.sizes)-1]
	row.Time = slices.MinFunc([]time.Time{row.arrival, time.Now().Add(-time.Second)}, time.Time.Compare)
	row.Labels, row.Workload = maps.Clone(row.Labels), proto.CloneOf(row.Workload)
	return row.Service
}

func (r *serviceRows) usageSince(since time.Time) []recommender.Slot {
	return slices.Clip((&recommender.History{Usage: r.usage}).Since(since))
}

// SetUsage says that every replica of a service has used so much in the last 8 days, and that the service got its first size
// before that. SetSize comes first. The usage goes stale as time passes.
func (t *Tables) SetUsage(service string, cpuMillis, memoryBytes int64) {
	t.mu.Lock()
	defer t.mu.Unlock()
	rows, now := t.services[service], time.Now()
	replicas := rows.newest().Size.Replicas
	slot := recommender.Slot{
		CPUMillis: cpuMillis, CPUTotalMillis: cpuMillis * replicas, MemoryBytes: memoryBytes,
		CPUReplicas: int32(replicas), MemoryReplicas: int32(replicas),
	}
	rows.usage = make([]recommender.Slot, 0, recommender.Window/recommender.SlotLength+1)
	for at := now.Add(-recommender.Window).Truncate(recommender.SlotLength); at.Before(now); at = at.Add(recommender.SlotLength) {
		slot.Start = at.Unix()
		rows.usage = append(rows.usage, slot)
	}
	if created := now.Add(-2 * recommender.Window); created.Before(rows.sizes[0].Time) {
		rows.sizes[0].Time = created
	}
}

// Kill says that a replica of a service was OOM-killed at its memory limit, or at its request if it has no known limit.
func (t *Tables) Kill(service string) {
	t.mu.Lock()
	defer t.mu.Unlock()
	rows := t.services[service]
	current := rows.newest()
	limit := cmp.Or(current.Limits.MemoryBytes, current.Size.MemoryBytes)
	rows.kills = append(rows.kills, recommender.Signal{Time: time.Now(), Kill: true, MemoryBytes: limit})
}

// Surge says that a replica of a service is short of CPU. The kind says what the amount is.
func (t *Tables) Surge(service string, kind recommender.IncidentKind, cpuMillis int64) {
	t.mu.Lock()
	defer t.mu.Unlock()
	rows := t.services[service]
	rows.surges = append(rows.surges, recommender.Incident{Kind: kind, Time: time.Now(), CPUMillis: cpuMillis})
}

// Histories implements server.Tables.
func (t *Tables) Histories(ctx context.Context, services []string, now time.Time) (map[string]*storage.History, error) {
	found := map[string]*storage.History{}
	return found, t.call(ctx, func() {
		for _, service := range services {
			if rows := t.services[service]; rows != nil && model.ValidName(service) {
				found[service] = rows.history(now)
				// Match the changes of size with the past targets, to mark which changes Tidemark has caused and why.
				targets := cmp.Or(t.recommendations[service], &recommendationRows{}).targets
				targets.CompleteAfter = time.Unix(1, 0) // No target is missing. The zero time would mean the opposite.
				for _, row := range rows.sizes[1:] {
					targets.AddArrival(row.Time, row.arrival)
				}
				new(model.Causes).Add(found[service].Changes, &targets)
			}
		}
	})
}

func (r *serviceRows) history(now time.Time) *storage.History {
	current := r.newest()
	h := &storage.History{
		History: recommender.History{Now: now, Usage: r.usageSince(now.Add(-recommender.Window)), Signals: slices.Clone(r.kills)},
		Labels:  current.Labels, SizeArrival: current.Time, Workload: current.Workload, Conflict: current.Conflict,
	}
	h.Asleep = current.Asleep
	for _, row := range r.sizes {
		h.AddChange(recommender.Change{Time: row.Time, Size: row.Size, Limits: row.Limits, Origin: row.Origin})
		h.AddReleases(row.Time, row.Labels[labelname.Releases])
	}
	if len(r.kills) > 0 {
		h.SignalArrival = r.kills[len(r.kills)-1].Time
	}
	for _, surge := range r.surges {
		if now.Sub(surge.Time) <= recommender.Window {
			h.Incidents, h.SurgeArrival = append(h.Incidents, surge), surge.Time
		}
	}
	return h
}

// Services implements server.Tables.
func (t *Tables) Services(ctx context.Context, since time.Time) (services []storage.Service, err error) {
	err = t.call(ctx, func() {
		if !t.sizeArrival.After(since) {
			return
		}
		for name, rows := range t.services {
			if rows.sizes[len(rows.sizes)-1].arrival.After(since) && model.ValidName(name) {
				services = append(services, rows.newest())
			}
		}
	})
	slices.SortFunc(services, func(a, b storage.Service) int { return cmp.Compare(a.Name, b.Name) })
	return services, err
}

// SaveSizes implements server.Tables.
func (t *Tables) SaveSizes(ctx context.Context, services []storage.Service) error {
	return t.call(ctx, func() {
		for _, service := range services {
			t.saveSizeLocked(service)
		}
	})
}

// Signals implements server.Tables.
func (t *Tables) Signals(ctx context.Context, lookback time.Duration) (arrivals []storage.Arrival, err error) {
	var surges []storage.Arrival
	err = t.call(ctx, func() {
		for name, rows := range t.services {
			if !model.ValidName(name) {
				continue
			}
			if n := len(rows.kills); n > 0 && time.Since(rows.kills[n-1].Time) <= lookback {
				arrivals = append(arrivals, storage.Arrival{Service: name, Time: rows.kills[n-1].Time})
			}
			if n := len(rows.surges); n > 0 && time.Since(rows.surges[n-1].Time) <= lookback {
				surges = append(surges, storage.Arrival{Service: name, Time: rows.surges[n-1].Time, Surge: true})
			}
		}
	})
	slices.SortFunc(arrivals, func(a, b storage.Arrival) int { return cmp.Compare(a.Service, b.Service) })
	return append(arrivals, surges...), err
}

// Peaks implements server.Tables.
func (t *Tables) Peaks(ctx context.Context, services []string, since time.Time) (map[string]size.Size, error) {
	peaks := map[string]size.Size{}
	return peaks, t.call(ctx, func() {
		for name, rows := range t.services {
			if usage := rows.usageSince(since); len(usage) > 0 && selects(services, name) { // all slots are alike
				peaks[name] = size.Size{CPUMillis: usage[0].CPUMillis, MemoryBytes: usage[0].MemoryBytes}
			}
		}
	})
}

// selects reports whether a name is in the list. An empty list selects all.
func selects(names []string, name string) bool {
	return len(names) == 0 || slices.Contains(names, name)
}

// Health implements server.Tables.
func (t *Tables) Health(ctx context.Context) (health storage.Health, err error) {
	err = t.call(ctx, func() {
		for _, rows := range t.services {
			if n := len(rows.usage); n > 0 && rows.usage[n-1].Start > health.UsageTime.Unix() {
				health.UsageTime = time.Unix(rows.usage[n-1].Start, 0)
			}
		}
	})
	return health, err
}

// Recommendations implements server.Tables.
func (t *Tables) Recommendations(ctx context.Context, yield func(storage.Record)) error {
	return t.call(ctx, func() {
		for _, rows := range t.recommendations {
			// The server remembers a deletion for a day, so older ones are left out.
			if !rows.latest.Deleted || time.Since(rows.revisions[len(rows.revisions)-1].written) <= 24*time.Hour {
				yield(rows.latest)
			}
		}
	})
}

// SaveRecommendations implements server.Tables.
func (t *Tables) SaveRecommendations(ctx context.Context, changes []storage.Change) error {
	return t.call(ctx, func() {
		for _, change := range changes {
			service := change.Recommendation.GetService()
			t.recommendations[service] = cmp.Or(t.recommendations[service], &recommendationRows{})
			t.recommendations[service].add(change)
		}
	})
}

func (rows *recommendationRows) add(change storage.Change) {
	r := change.Recommendation
	if r.GetRevision() >= rows.latest.Revision {
		rows.latest = storage.Record{Service: r.GetService(), Revision: r.GetRevision(), Deleted: change.Deleted, Encoded: slices.Clone(change.Encoded)}
	}
	for _, resource := range size.Resources {
		if target, ok := model.TargetOf(change, resource); ok {
			rows.targets.Add(resource, target)
		}
	}
	// The revisions are used to compute savings, so they leave out CPU that is added only temporarily.
	lasting := model.ForSavings(r)
	row := revisionRow{written: time.Now(), Past: storage.Past{
		Time: time.UnixMicro(r.GetRevision()), Current: model.SizeFromAPI(lasting.GetCurrent()), Recommended: model.SizeFromAPI(lasting.GetRecommended()),
	}}
	// The service needs more memory than its policy's maximum. That memory is never taken away, so it is no saving.
	if model.HasReason(r, reason.MemoryNeeded) {
		row.Recommended.MemoryBytes = row.Current.MemoryBytes
	}
	if change.Deleted {
		row.Recommended.Replicas = 0
	} else {
		current, target := model.BrakedSizes(r) // as the hourly limit on scale-downs counts them
		row.scalesDown = current.Exceeds(target)
	}
	i := sort.Search(len(rows.revisions), func(i int) bool { return rows.revisions[i].Time.After(row.Time) })
	rows.revisions = slices.Insert(rows.revisions, i, row)
}

// LoweredSince implements server.Tables.
func (t *Tables) LoweredSince(ctx context.Context, since time.Time) (map[string]time.Time, error) {
	lowered := map[string]time.Time{}
	return lowered, t.call(ctx, func() {
		for name, rows := range t.recommendations {
			if i := slices.IndexFunc(rows.revisions, func(r revisionRow) bool { return r.scalesDown && !r.Time.Before(since) }); i >= 0 {
				lowered[name] = rows.revisions[i].Time
			}
		}
	})
}

// PastRecommendations implements server.Tables.
func (t *Tables) PastRecommendations(ctx context.Context, services []string, since time.Time) (map[string][]storage.Past, error) {
	past := map[string][]storage.Past{}
	return past, t.call(ctx, func() {
		for name, rows := range t.recommendations {
			if !selects(services, name) {
				continue
			}
			for _, row := range rows.revisions {
				// Of the revisions from before since, only the newest is returned.
				if row.written.Before(since) {
					past[name] = nil
				}
				past[name] = append(past[name], row.Past)
			}
		}
	})
}

// Runs implements server.Tables. A run is one execution of a schedule, which evaluates services at set times.
func (t *Tables) Runs(ctx context.Context, schedules []string, limit int) (runs []*tidemarkv1.Run, err error) {
	err = t.call(ctx, func() {
		for _, run := range t.runs {
			if len(runs) < limit && selects(schedules, run.GetSchedule()) {
				runs = append(runs, proto.CloneOf(run))
			}
		}
	})
	return runs, err
}

// SaveRuns implements server.Tables.
func (t *Tables) SaveRuns(ctx context.Context, runs []*tidemarkv1.Run) error {
	return t.call(ctx, func() {
		for _, run := range runs {
			i := slices.IndexFunc(t.runs, func(known *tidemarkv1.Run) bool {
				return known.GetSchedule() == run.GetSchedule() && known.GetSlotTime().AsTime().Equal(run.GetSlotTime().AsTime())
			})
			if i < 0 {
				t.runs = append(t.runs, proto.CloneOf(run))
			} else if run.GetRevision() >= t.runs[i].GetRevision() {
				t.runs[i] = proto.CloneOf(run)
			}
		}
		slices.SortFunc(t.runs, compareRuns)
	})
}

// compareRuns puts the runs that are under way first, and otherwise the newest first.
func compareRuns(a, b *tidemarkv1.Run) int {
	const running = tidemarkv1.RunState_RUN_STATE_RUNNING
	if (a.GetState() == running) != (b.GetState() == running) {
		return cmp.Compare(a.GetState(), b.GetState()) // RUNNING has the lowest number of the real states.
	}
	return cmp.Or(b.GetSlotTime().AsTime().Compare(a.GetSlotTime().AsTime()), cmp.Compare(a.GetSchedule(), b.GetSchedule()))
}
