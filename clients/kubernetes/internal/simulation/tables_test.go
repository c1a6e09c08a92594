package simulation

import (
	"context"
	"errors"
	"maps"
	"math"
	"slices"
	"strconv"
	"sync"
	"time"

	"github.com/tidemark-project/tidemark/internal/model"
	tidemarkv1 "github.com/tidemark-project/tidemark/proto/tidemark/v1"
	"github.com/tidemark-project/tidemark/recommender"
	"github.com/tidemark-project/tidemark/server/servertest"
	"github.com/tidemark-project/tidemark/storage/clickhouse"
)

// tables stand in for ClickHouse, which cannot follow the clock of a bubble. To those of servertest they add what a source writes, and
// holds. They thin nothing out.
type tables struct {
	*servertest.Tables

	mu        sync.Mutex
	services  map[string]*serviceRows
	overrides map[string]*model.Override // by ID
	version   int                        // of the overrides

	// These are all that have been written, for a handover and for the guarantees.
	signals         []model.Sample
	recommendations []*tidemarkv1.Recommendation
}

type serviceRows struct {
	past    []recommender.Slot
	hasSize bool
	slots   map[int64]slotRows // by their start

	signals, nearLimit          []recommender.Signal
	trouble                     []recommender.Incident
	settings                    []recommender.Setting
	signalArrival, surgeArrival time.Time
}

// slotRows has the values of ten minutes, by replica and metric.
type slotRows map[string]map[string][]float64

func newTables() *tables {
	return &tables{Tables: servertest.NewTables(), services: map[string]*serviceRows{}, overrides: map[string]*model.Override{}}
}

func (t *tables) rowsLocked(service string) *serviceRows {
	if t.services[service] == nil {
		t.services[service] = &serviceRows{slots: map[int64]slotRows{}}
	}
	return t.services[service]
}

// setPast gives a service that is about to be created a week of even usage, so that it can be scaled down.
func (t *tables) setPast(service string, replicas int32, cpuMillis, memoryBytes int64) {
	t.mu.Lock()
	defer t.mu.Unlock()
	rows, now := t.rowsLocked(service), time.Now().Truncate(recommender.SlotLength)
	for at := now.Add(-recommender.Window); at.Before(now); at = at.Add(recommender.SlotLength) {
		rows.past = append(rows.past, recommender.Slot{
			Start: at.Unix(), CPUMillis: cpuMillis, CPUPeakMillis: cpuMillis, CPUTotalMillis: cpuMillis * int64(replicas), MemoryBytes: memoryBytes,
			CPUReplicas: replicas, MemoryReplicas: replicas, ThrottlingKnown: true, CacheKnown: true,
		})
	}
}

// SaveSizes dates the first size of a service before its past.
func (t *tables) SaveSizes(ctx context.Context, services []model.Service) error {
	t.mu.Lock()
	defer t.mu.Unlock()
	services = slices.Clone(services)
	for i, service := range services {
		rows := t.rowsLocked(service.Name)
		if !rows.hasSize && len(rows.past) > 0 {
			services[i].Time = time.Now().Add(-2 * recommender.Window)
		}
		rows.hasSize = true
	}
	return t.Tables.SaveSizes(ctx, services)
}

func (t *tables) SaveRecommendations(ctx context.Context, changes []model.Change) error {
	t.mu.Lock()
	defer t.mu.Unlock()
	for _, change := range changes {
		t.recommendations = append(t.recommendations, change.Recommendation)
	}
	return t.Tables.SaveRecommendations(ctx, changes)
}

// recommendationsFrom returns all that have been written, without some of the first.
func (t *tables) recommendationsFrom(index int) []*tidemarkv1.Recommendation {
	t.mu.Lock()
	defer t.mu.Unlock()
	return slices.Clone(t.recommendations[index:])
}

func (t *tables) SaveSamples(_ context.Context, samples []model.Sample) error {
	t.mu.Lock()
	defer t.mu.Unlock()
	for _, sample := range samples {
		rows := t.rowsLocked(sample.Service)
		if metric, _ := model.FindMetric(sample.Metric); metric.Signal {
			rows.addSignal(metric, sample)
			t.signals = append(t.signals, sample)
		} else {
			rows.addUsage(sample)
		}
	}
	return nil
}

func (t *tables) SaveSettings(_ context.Context, settings []model.Setting) error {
	t.mu.Lock()
	defer t.mu.Unlock()
	for _, setting := range settings {
		rows := t.rowsLocked(setting.Service)
		setting.LastSeen = time.Now()
		rows.settings = slices.DeleteFunc(rows.settings, func(other recommender.Setting) bool { return other.Time.Equal(setting.Time) })
		rows.settings = append(rows.settings, setting.Setting)
	}
	return nil
}

func (r *serviceRows) addSignal(metric model.Metric, sample model.Sample) {
	signal := recommender.Signal{Time: sample.Time, Kill: metric.Name == model.MetricMemoryKill, MemoryBytes: int64(sample.Value)}
	switch {
	case metric.IsSurge():
		r.trouble = append(r.trouble, recommender.Incident{Kind: *metric.Incident, Time: sample.Time, CPUMillis: int64(math.Round(1000 * sample.Value))})
		r.surgeArrival = time.Now()
		return
	case metric.Incident != nil:
		r.trouble = append(r.trouble, recommender.Incident{Kind: *metric.Incident, Time: sample.Time, Replica: sample.Replica})
	case metric.Name == model.MetricMemoryNearLimit:
		r.nearLimit = append(r.nearLimit, signal)
	default:
		r.signals = append(r.signals, signal)
	}
	r.signalArrival = time.Now()
}

func (r *serviceRows) addUsage(sample model.Sample) {
	start := sample.Time.Truncate(recommender.SlotLength).Unix()
	if r.slots[start] == nil {
		r.slots[start] = slotRows{}
	}
	if r.slots[start][sample.Replica] == nil {
		r.slots[start][sample.Replica] = map[string][]float64{}
	}
	values := r.slots[start][sample.Replica]
	values[sample.Metric] = append(values[sample.Metric], sample.Value)
}

// toSlot does what the view of usage does: it keeps the mean CPU and the highest memory of the busiest replica.
func (rows slotRows) toSlot(start int64) recommender.Slot {
	sum := func(values []float64) (total float64) {
		for _, value := range values {
			total += value
		}
		return total
	}
	slot := recommender.Slot{Start: start, CacheKnown: true}
	for _, values := range rows {
		if cores := values[model.MetricCPU]; len(cores) > 0 {
			mean := int64(math.Round(1000 * sum(cores) / float64(len(cores))))
			slot.CPUMillis, slot.CPUPeakMillis = max(slot.CPUMillis, mean), max(slot.CPUPeakMillis, int64(math.Round(1000*slices.Max(cores))))
			slot.CPUTotalMillis += mean
			slot.CPUReplicas++
		}
		if bytes := values[model.MetricMemory]; len(bytes) > 0 {
			slot.MemoryBytes = max(slot.MemoryBytes, int64(slices.Max(bytes)))
			slot.MemoryReplicas++
		}
		slot.ThrottledSeconds = max(slot.ThrottledSeconds, int32(sum(values[model.MetricThrottled])))
		slot.ThrottlingKnown = slot.ThrottlingKnown || len(values[model.MetricThrottled]) > 0
		slot.Starting = slot.Starting || len(values[model.MetricStarting]) > 0
	}
	return slot
}

func (t *tables) Histories(ctx context.Context, services []string, now time.Time) (map[string]*model.History, error) {
	histories, err := t.Tables.Histories(ctx, services, now)
	t.mu.Lock()
	defer t.mu.Unlock()
	for service, h := range histories {
		rows := t.rowsLocked(service)
		h.Usage = slices.Clone((&recommender.History{Usage: rows.past}).Since(now.Add(-recommender.Window)))
		for _, start := range slices.Sorted(maps.Keys(rows.slots)) {
			slot := rows.slots[start].toSlot(start)
			h.Usage = append(h.Usage, slot)
			if slot.Starting {
				h.Starts = append(h.Starts, time.Unix(start, 0))
			}
		}
		byTime := func(a, b recommender.Signal) int { return a.Time.Compare(b.Time) }
		h.Signals, h.NearLimit = slices.SortedStableFunc(slices.Values(rows.signals), byTime), slices.SortedStableFunc(slices.Values(rows.nearLimit), byTime)
		h.Incidents = slices.SortedStableFunc(slices.Values(rows.trouble), func(a, b recommender.Incident) int { return a.Time.Compare(b.Time) })
		h.Settings = slices.Clone(rows.settings)
		h.SignalArrival, h.SurgeArrival = rows.signalArrival, rows.surgeArrival
	}
	return histories, err
}

func (t *tables) Health(context.Context) (model.Health, error) {
	return model.Health{UsageTime: time.Now()}, nil
}

func (t *tables) NewestSizes(ctx context.Context, names []string) (map[string]model.Service, error) {
	all, err := t.Services(ctx, time.Time{})
	newest := map[string]model.Service{}
	for _, service := range all {
		if slices.Contains(names, service.Name) {
			newest[service.Name] = service
		}
	}
	return newest, err
}

func (t *tables) SizesSince(ctx context.Context, names []string, _ time.Time) (map[string][]recommender.Change, error) {
	histories, err := t.Tables.Histories(ctx, names, time.Now())
	changes := map[string][]recommender.Change{}
	for service, h := range histories {
		changes[service] = h.Changes
	}
	return changes, err
}

func (t *tables) ListSizes(ctx context.Context, after string, since time.Time, limit int) ([]model.Service, error) {
	all, err := t.Services(ctx, since)
	all = slices.DeleteFunc(all, func(service model.Service) bool { return service.Name <= after })
	return all[:min(len(all), limit)], err
}

func (t *tables) SaveOverrides(_ context.Context, overrides []*model.Override) error {
	t.mu.Lock()
	defer t.mu.Unlock()
	for _, override := range overrides {
		t.overrides[override.ID] = override
	}
	t.version++
	return nil
}

func (t *tables) OverridesVersion(context.Context) (string, error) {
	t.mu.Lock()
	defer t.mu.Unlock()
	return strconv.Itoa(t.version), nil
}

func (t *tables) Overrides(_ context.Context, _ clickhouse.OverrideFilter, yield func(*model.Override)) error {
	t.mu.Lock()
	defer t.mu.Unlock()
	for _, override := range t.overrides {
		yield(override)
	}
	return nil
}

// The server keeps the reports of components in memory too, and never restarts here.

func (*tables) SaveComponent(context.Context, *tidemarkv1.Component) error { return nil }

func (*tables) Components(context.Context) ([]*tidemarkv1.Component, error) { return nil, nil }

func (*tables) CheckVersion(context.Context) error { return nil }

func (*tables) SignalKinds(context.Context) ([]string, error) { return nil, nil }

// No scenario needs the rest.

func (*tables) SaveUsage(context.Context, map[string][]recommender.Slot) error {
	return errors.ErrUnsupported
}

func (*tables) SaveDiscard(context.Context, []string, clickhouse.Discard) error {
	return errors.ErrUnsupported
}

func (*tables) Discardable(context.Context, *clickhouse.Discard, func(string) bool) ([]string, *tidemarkv1.DiscardSignalsResponse, error) {
	return nil, nil, errors.ErrUnsupported
}

func (*tables) PastTargets(context.Context, []string) (map[string][]recommender.PastTarget, error) {
	return nil, errors.ErrUnsupported
}
