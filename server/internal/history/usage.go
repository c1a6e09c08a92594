package history

import (
	"context"
	"slices"
	"time"

	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/tidemark-project/tidemark/internal/model"
	tidemarkv1 "github.com/tidemark-project/tidemark/proto/tidemark/v1"
	"github.com/tidemark-project/tidemark/recommender"
	"github.com/tidemark-project/tidemark/recommender/size"
	"github.com/tidemark-project/tidemark/storage/clickhouse"
)

// This file computes the line of usage for the chart of a service. It has two inputs:
//
//   - Samples, which are the single measurements of each replica. A series is the samples of one replica and one metric.
//   - Slots, in each of which ClickHouse summarizes ten minutes of the busiest replica.
//
// The period of the chart is divided into steps of equal length (grid). Each step has a cell, which keeps the highest usage that is added
// to it, and becomes one point of the line. The length of a step decides which input is used. With 600 points, for example:
//
//   - One hour has steps of 10 seconds. That is finer than a slot, so the line comes from samples, and slots only fill gaps (addSamples).
//   - Eight days have steps of 20 minutes. The line comes from slots, and only the newest ones are computed from samples (addSlots).
//
// Times and lengths in this file are Unix seconds.
const (
	slotSeconds = int64(recommender.SlotLength / time.Second)
	// maxRawSeconds is the longest period for which samples are read.
	maxRawSeconds = 6 * 3600
	// maxSampleInterval is the five minutes within which writers have to send the next sample, and some delay.
	maxSampleInterval = 360
)

// readUsage returns the usage in the period of a query. For a short period it uses samples. For a long one it uses slots, and samples only
// for the newest slots, because ClickHouse computes slots only once a minute. It leaves out spikes of CPU above the bound.
func (s *Service) readUsage(ctx context.Context, q query, bound model.CPUBound) ([]*tidemarkv1.UsagePoint, error) {
	g := newGrid(q)
	first := floor(g.start, slotSeconds)
	slots, err := s.tables.Slots(ctx, q.service, time.Unix(first, 0), q.end)
	if err != nil {
		return nil, err
	}
	slots = bound.WithoutSpikes(slots)
	if g.step < slotSeconds { // The chart is finer than the slots.
		series, err := s.tables.Series(ctx, q.service, time.Unix(first-slotSeconds, 0), q.horizon, g.step)
		usage, caches := splitCaches(withoutSpikes(series, bound))
		g.addSamples(usage, slots)
		g.addCache(slots, caches)
		return g.points(), err
	}
	// Read samples only from one slot before the newest stored slot, and for at most maxRawSeconds.
	first = max(first, floor(g.end-maxRawSeconds, slotSeconds))
	if len(slots) > 0 {
		first = max(first, slots[len(slots)-1].Start-slotSeconds)
	}
	minutes, err := s.tables.Series(ctx, q.service, time.Unix(first, 0), q.horizon, 60)
	usage, _ := splitCaches(withoutSpikes(minutes, bound))
	g.addSlots(slots, usage)
	g.addCache(slots, nil)
	return g.points(), err
}

// withoutSpikes returns the series without the samples of CPU that are above the bound, and far above the median of their replica.
func withoutSpikes(all []clickhouse.Series, bound model.CPUBound) []clickhouse.Series {
	kept := slices.Clone(all)
	for i, series := range all {
		if series.Resource != size.CPU {
			continue
		}
		median := recommender.Percentile(slices.Clone(series.Amounts), 0.5)
		kept[i].Times, kept[i].Amounts = nil, nil
		for j, millis := range series.Amounts {
			if !bound.IsSpike(millis, median) {
				kept[i].Times, kept[i].Amounts = append(kept[i].Times, series.Times[j]), append(kept[i].Amounts, millis)
			}
		}
	}
	return kept
}

// splitCaches separates the series of CPU and memory usage from those of the page cache. A series is the samples of one replica.
func splitCaches(all []clickhouse.Series) (usage, caches []clickhouse.Series) {
	for _, series := range all {
		if series.IsCache {
			caches = append(caches, series)
		} else {
			usage = append(usage, series)
		}
	}
	return usage, caches
}

func floor(t, step int64) int64 { return t - t%step }

// grid holds the highest usage in each step of a period. Steps are aligned to the epoch, so that the next call has the same ones.
type grid struct {
	start, end, step int64  // end is exclusive
	horizon          int64  // samples between end and this time count as current, as their clock may be ahead
	cells            []cell // one for each step
}

type cell struct {
	from, to int64    // the part of the step that was measured; to is 0 if none was
	amounts  [2]int64 // by resource
	known    [2]bool  // whether each amount was measured
	cache    *int64   // the page cache in bytes, or nil if it is unknown
	cpuPeak  int64    // the highest CPU sample, which the median of a slot hides
}

// newGrid chooses the shortest step with which the period fits into q.points. The step is a multiple of a slot, or for a short period a
// round fraction of one.
func newGrid(q query) *grid {
	period := int64((q.end.Sub(q.start) + time.Second - 1) / time.Second)
	minStep := (period-1)/int64(q.points-1) + 1 // one point is lost to the alignment
	step := floor(minStep+slotSeconds-1, slotSeconds)
	for _, shorter := range []int64{300, 120, 60, 30, 15, 10, 5, 2, 1} {
		if shorter >= minStep && period <= maxRawSeconds {
			step = shorter
		}
	}
	g := &grid{start: floor(q.start.Unix(), step), end: q.end.Unix() + 1, step: step, horizon: q.horizon.Unix()}
	g.cells = make([]cell, (g.end-1-g.start)/step+1)
	return g
}

// add records that an amount was used from one time to another.
func (g *grid) add(r size.Resource, from, to, amount int64) {
	if from <= g.horizon {
		from = min(from, g.end-1) // ClickHouse's clock may be ahead
	}
	from, to = max(from, g.start), min(to, g.end)
	for from < to {
		c, next := g.at(from), min(to, floor(from, g.step)+g.step)
		if c.to == 0 {
			c.from = from
		}
		c.from, c.to = min(c.from, from), max(c.to, next)
		c.amounts[r], c.known[r] = max(c.amounts[r], amount), true
		from = next
	}
}

func (g *grid) at(t int64) *cell { return &g.cells[(t-g.start)/g.step] }

// addSlots adds the stored slots, and computes the newest ones from the samples of each minute. The CPU of a slot is the median of its
// minutes.
func (g *grid) addSlots(slots []recommender.Slot, minutes []clickhouse.Series) {
	eachAmount(slots, func(r size.Resource, start, amount int64) { g.add(r, start, start+slotSeconds, amount) })
	for _, slot := range slots {
		g.addCPUPeak(slot.Start, slot.CPUPeakMillis)
	}
	const upperMedian = 0.501 // of an even number of values, the higher of the middle two
	for _, series := range minutes {
		share := [2]float64{size.CPU: upperMedian, size.Memory: 1}[series.Resource] // Memory counts with its maximum.
		bySlot := map[int64][]int64{}
		for i, t := range series.Times {
			start := floor(t, slotSeconds)
			bySlot[start] = append(bySlot[start], series.Amounts[i])
		}
		for start, amounts := range bySlot {
			g.add(series.Resource, start, start+slotSeconds, recommender.Percentile(amounts, share))
			if series.Resource == size.CPU {
				g.addCPUPeak(start, slices.Max(amounts))
			}
		}
	}
}

// addCPUPeak records the highest sample of the slot that begins at a time.
func (g *grid) addCPUPeak(start, amount int64) {
	if start >= g.start && start <= max(g.end-1, g.horizon) {
		c := g.at(min(start, g.end-1))
		c.cpuPeak = max(c.cpuPeak, amount)
	}
}

// addSamples adds samples, and then uses the slots to fill the steps that have none. A slot is used only if it knows more than the samples
// do. That is the case if its ten minutes have no samples, as after a backfill, or if its amount is above all of them.
func (g *grid) addSamples(all []clickhouse.Series, slots []recommender.Slot) {
	peaks := [2]map[int64]int64{{}, {}} // by resource and slot
	for _, series := range all {
		r := series.Resource
		for i, t := range series.Times {
			g.add(r, t, t+g.lifetime(series.Times, i), series.Amounts[i])
			start := floor(t, slotSeconds)
			peaks[r][start] = max(peaks[r][start], series.Amounts[i])
		}
	}
	eachAmount(slots, func(r size.Resource, start, amount int64) {
		if peak, ok := peaks[r][start]; ok && peak >= amount {
			return
		}
		for t := max(start, g.start); t < min(start+slotSeconds, g.end); t += g.step {
			if !g.at(t).known[r] {
				g.add(r, t, t+g.step, amount)
			}
		}
	})
}

// addCache adds the page cache: from samples as far as there are any, and before those from slots. Sources write it only when it
// changes and once an hour, so a sample holds until the next one.
func (g *grid) addCache(slots []recommender.Slot, caches []clickhouse.Series) {
	add := func(from, to, bytes int64) {
		for t := max(from, g.start); t < min(to, g.end); t = floor(t, g.step) + g.step {
			if c := g.at(t); c.cache == nil || bytes > *c.cache {
				c.cache = &bytes
			}
		}
	}
	sampled := g.end // the time of the first sample
	for _, series := range caches {
		for i, t := range series.Times {
			end := t + 3600
			if i+1 < len(series.Times) {
				end = min(end, series.Times[i+1])
			}
			add(t, end, series.Amounts[i])
			sampled = min(sampled, t)
		}
	}
	for i, slot := range slots {
		end := slot.Start + slotSeconds
		if i+1 == len(slots) { // the next slot may not be computed yet
			end += slotSeconds
		}
		if slot.CacheKnown {
			add(slot.Start, min(end, sampled), slot.CacheBytes)
		}
	}
}

// lifetime returns for how long the i-th sample of a series holds. Replicas are sampled at different times, so if a sample counted only in
// its own step, the line would jump between the busiest replica and the others. A sample therefore holds until the next one, unless several
// are missing. For example, with samples at 0, 30, 60, 300 and 330 seconds, the one at 60 holds until 90, and a gap follows.
func (g *grid) lifetime(times []int64, i int) int64 {
	interval := func(i int) int64 { // 0 if no sample follows in time
		if i < 0 || i+1 >= len(times) || times[i+1]-times[i] > maxSampleInterval {
			return 0
		}
		return times[i+1] - times[i]
	}
	// The intervals before and after this one show how often the replica is sampled. A much longer interval is a gap, and the sample then
	// holds only for the interval before it.
	usual := max(g.step, interval(i-1), interval(i+1))
	if next := interval(i); next > 0 && next <= max(2*usual, 60) { // up to a minute is no gap, however often samples came before
		return next
	}
	return max(g.step, interval(i-1))
}

// eachAmount calls visit with the CPU and the memory of each slot, where they were measured.
func eachAmount(slots []recommender.Slot, visit func(r size.Resource, start, amount int64)) {
	for _, slot := range slots {
		if slot.CPUReplicas > 0 {
			visit(size.CPU, slot.Start, slot.CPUMillis)
		}
		if slot.MemoryReplicas > 0 {
			visit(size.Memory, slot.Start, slot.MemoryBytes)
		}
	}
}

func (g *grid) points() []*tidemarkv1.UsagePoint {
	var points []*tidemarkv1.UsagePoint
	for _, c := range g.cells {
		if c.to == 0 {
			continue
		}
		point := &tidemarkv1.UsagePoint{StartTime: &timestamppb.Timestamp{Seconds: c.from}, Seconds: int32(c.to - c.from)}
		if c.known[size.CPU] {
			point.CpuMillis = new(int32(c.amounts[size.CPU]))
		}
		if c.known[size.CPU] && c.cpuPeak > c.amounts[size.CPU] {
			point.CpuPeakMillis = new(int32(c.cpuPeak))
		}
		if c.known[size.Memory] {
			point.MemoryBytes, point.PageCacheBytes = new(c.amounts[size.Memory]), c.cache
		}
		points = append(points, point)
	}
	return points
}
