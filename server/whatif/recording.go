// Package whatif applies other policies to the history in ClickHouse: for a backtest of the fleet, a comparison of two policy files,
// or the simulation of one service. It changes nothing.
//
// This package is not part of Tidemark's stable API, and may change in any release.
package whatif

import (
	"context"
	"slices"
	"strings"
	"time"

	"github.com/tidemark-project/tidemark/internal/model"
	"github.com/tidemark-project/tidemark/recommender"
	"github.com/tidemark-project/tidemark/recommender/backtest"
	"github.com/tidemark-project/tidemark/storage/clickhouse"
)

// Recording yields the usage of all services since a time, as the input of a backtest, which replays that usage under a policy. A service
// is one container of a workload. In the replay, each service begins with the size that it has now.
func Recording(ctx context.Context, config clickhouse.Config, begin time.Time) backtest.Source {
	return func(yield func(*backtest.Service, error) bool) {
		db, err := clickhouse.Open(config)
		if err != nil {
			yield(nil, err)
			return
		}
		defer db.Close()
		services, err := db.Services(ctx, time.Time{})
		if err != nil {
			yield(nil, err)
			return
		}
		// ClickHouse reads services with neighbouring names faster when it reads them together.
		slices.SortFunc(services, func(a, b model.Service) int { return strings.Compare(a.Name, b.Name) })
		for batch := range slices.Chunk(services, 50) {
			names := make([]string, len(batch))
			for i, service := range batch {
				names[i] = service.Name
			}
			// A history reaches back one Window from the given time. Passing this time reads all usage since begin.
			histories, err := db.Histories(ctx, names, begin.Add(recommender.Window))
			if err != nil {
				yield(nil, err)
				return
			}
			for _, service := range batch {
				if h := histories[service.Name]; h != nil && len(h.Usage) > 0 && !yield(replayable(service, h), nil) {
					return
				}
			}
		}
	}
}

// replayable converts a service and its history to the input of a backtest. A service that is scaled to zero is replayed with one replica.
func replayable(service model.Service, h *model.History) *backtest.Service {
	replayed := &backtest.Service{
		Name: service.Name, Labels: service.Labels, Provisioned: service.Size, Limits: service.Limits, Container: service.Workload.GetContainer(),
		Pods: model.PodsOf(service.Workload), Settings: h.Settings,
	}
	replayed.Provisioned.Replicas = max(1, service.Size.Replicas)
	for _, slot := range model.WithoutCPUSpikes(&h.History).Usage {
		replayed.Samples = append(replayed.Samples, samplesOf(slot, replayed.Provisioned.Replicas)...)
	}
	return replayed
}

// samplesOf returns samples from which a replay computes the same slot, which is the usage of ten minutes. One sample would hide the peak
// of CPU, by which requests are sized. So a slot with a peak becomes three: two at its median, and a last minute at its peak.
func samplesOf(slot recommender.Slot, replicas int64) []backtest.Sample {
	whole := backtest.SlotSample(slot, replicas)
	if slot.CPUPeakMillis <= slot.CPUMillis {
		return []backtest.Sample{whole}
	}
	part := func(from, to int64) backtest.Sample {
		sample := whole
		sample.Time, sample.Seconds = slot.Start+to, to-from
		return sample
	}
	// A short sample counts for the slot in which it ends, so the last one ends a second before the next slot.
	peak := part(539, 599)
	peak.CPUMillis = float64(slot.CPUPeakMillis * replicas)
	return []backtest.Sample{part(0, 270), part(270, 539), peak}
}
