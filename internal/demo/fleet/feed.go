package fleet

import (
	"context"
	"slices"
	"time"

	"github.com/tidemark-project/tidemark/internal/model"
	"github.com/tidemark-project/tidemark/recommender"
)

// This file writes the simulated fleet into ClickHouse: samples of its present usage, its sizes, and its history. The history is made of
// slots, each of which sums up ten minutes of a service's usage. A service is one container of a workload with all its replicas, and the
// parameter i is its index in Fleet.Services.

// Tables is where a fleet is written, such as a *clickhouse.DB.
type Tables interface {
	SaveSamples(ctx context.Context, samples []model.Sample) error
	SaveSizes(ctx context.Context, services []model.Service) error
	SaveUsage(ctx context.Context, usage map[string][]recommender.Slot) error
}

// Scrape writes what services use at the given time, as their exporters would. Services are named by their index.
func (f *Fleet) Scrape(ctx context.Context, tables Tables, at time.Time, services ...int) error {
	var samples []model.Sample
	for _, i := range services {
		service := &f.Services[i]
		for replica, name := range service.Replicas() {
			add := func(metric string, value float64) {
				if value > 0 {
					samples = append(samples, model.Sample{Service: service.Name, Replica: name, Metric: metric, Time: at, Value: value})
				}
			}
			use := f.Use(i, replica, at)
			add(model.MetricCPU, use.CPUCores)
			add(model.MetricMemory, use.MemoryBytes)
			add(model.MetricPageCache, use.CacheBytes)
			if use.Refuses { // It rejects requests for lack of memory. The sample has the limit at which it does.
				add(model.MetricMemoryRefusal, float64(f.MemoryLimit(i)))
			}
		}
	}
	return tables.SaveSamples(ctx, samples)
}

// SaveSizes writes the present requests, limits and replicas of services, as their platform would. Services are named by their index.
func (f *Fleet) SaveSizes(ctx context.Context, tables Tables, at time.Time, services ...int) error {
	rows := make([]model.Service, len(services))
	for n, i := range services {
		rows[n] = f.Allocation(i, at)
	}
	return tables.SaveSizes(ctx, rows)
}

// Allocation returns the present requests, limits and replicas of a service, as a row for Tables.SaveSizes with the given time.
func (f *Fleet) Allocation(i int, at time.Time) model.Service {
	service, state := &f.Services[i], f.state(i)
	return model.Service{
		Name: service.Name, Size: state.size, Limits: state.limits, Workload: service.Workload, Labels: service.Labels, Time: at,
	}
}

// History returns the slots of the last 8 days, as they would be if the service had always had its present size.
func (f *Fleet) History(i int, now time.Time) []recommender.Slot {
	var slots []recommender.Slot
	start := now.Add(-recommender.Window).Truncate(recommender.SlotLength)
	for ; start.Before(now); start = start.Add(recommender.SlotLength) {
		if slot := f.Slot(i, start); slot.CPUReplicas+slot.MemoryReplicas > 0 { // A recorded service may have less than 8 days.
			slots = append(slots, slot)
		}
	}
	return slots
}

// Slot returns what a service uses in ten minutes, with its present size. One measurement in the middle stands for the whole time. The slot
// has the usage of the busiest replica, the sum of CPU, and the number of replicas that had a measurement.
func (f *Fleet) Slot(i int, start time.Time) recommender.Slot {
	slot := recommender.Slot{Start: start.Unix()}
	for replica := range int(f.Services[i].Size.Replicas) {
		use := f.Use(i, replica, start.Add(recommender.SlotLength/2))
		cpu := int64(1000 * use.CPUCores)
		if cpu > 0 {
			slot.CPUReplicas++
			slot.CPUMillis = max(slot.CPUMillis, cpu)
			slot.CPUTotalMillis += cpu
		}
		if use.MemoryBytes > 0 {
			slot.MemoryReplicas++
			slot.MemoryBytes = max(slot.MemoryBytes, int64(use.MemoryBytes))
		}
		if f.Services[i].Workload != nil { // Recorded services have no Workload, and their page cache is unknown.
			slot.CacheKnown, slot.CacheBytes = true, max(slot.CacheBytes, int64(use.CacheBytes))
		}
	}
	return slot
}

// SaveHistory writes the usage of all services in the last 8 days, and their sizes. It returns the number of rows of usage.
func (f *Fleet) SaveHistory(ctx context.Context, tables Tables, now time.Time) (int64, error) {
	rows := int64(0)
	for batch := range slices.Chunk(f.All(), 100) {
		usage := make(map[string][]recommender.Slot, len(batch))
		for _, i := range batch {
			slots := f.History(i, now)
			usage[f.Services[i].Name] = slots
			rows += int64(len(slots))
		}
		if err := tables.SaveUsage(ctx, usage); err != nil {
			return rows, err
		}
	}
	return rows, f.SaveSizes(ctx, tables, now.Add(-recommender.Window), f.All()...)
}

// All returns the indexes of all services.
func (f *Fleet) All() []int {
	all := make([]int, len(f.Services))
	for i := range all {
		all[i] = i
	}
	return all
}
