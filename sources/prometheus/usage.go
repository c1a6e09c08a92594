package prometheus

import (
	"context"
	"errors"
	"fmt"
	"math"
	"slices"
	"time"

	promapi "github.com/prometheus/client_golang/api/prometheus/v1"
	"github.com/prometheus/common/model"

	"github.com/tidemark-project/tidemark/internal/clickhouse"
	"github.com/tidemark-project/tidemark/internal/kube"
	"github.com/tidemark-project/tidemark/recommender"
	"github.com/tidemark-project/tidemark/recommender/size"
)

const (
	// metricPressure is the share of the time in which a container waited for CPU, if that is more than a fifth. No rule reads
	// it: it is for people, or a signal for who wants it (tidemark schema apply --signal).
	metricPressure = "cpu_pressure"
	// samplesAtOnce is how much time one round of queries for samples covers at most.
	samplesAtOnce = 5 * time.Minute

	// Memory is about to reach its limit if it is above nearLimit and has risen by minRise within the lookback. Both are shares of
	// the limit.
	nearLimit, minRise = 0.9, 0.01
)

// usageQueries are about containers. Of two series of one container, such as those of two Prometheus, the larger one counts.
var usageQueries = map[string]string{
	clickhouse.MetricCPU: `max by ($container) (rate(container_cpu_usage_seconds_total{$real}[$window]))`,

	// What the kernel cannot take back: the highest anonymous memory, and what else is in use besides the page cache, such as
	// shared memory. A kubelet that does not tell the active part of the cache counts it.
	clickhouse.MetricMemory: `
		max by ($container) (max_over_time(container_memory_rss{$real}[$step]) or container_memory_rss{$real})
			+ clamp_min(max by ($container) (container_memory_working_set_bytes{$real})
				- max by ($container) (container_memory_total_active_file_bytes{$real})
				- max by ($container) (container_memory_rss{$real}), 0)
		or max by ($container) (container_memory_working_set_bytes{$real})`,

	// Only the periods are there in every installation. Without a limit nothing is throttled.
	clickhouse.MetricThrottled: `$seconds * max by ($container) (increase(container_cpu_cfs_throttled_periods_total{$real}[$window]))
		/ (max by ($container) (increase(container_cpu_cfs_periods_total{$real}[$window])) > 0)
		or 0 * max by ($container) (container_memory_working_set_bytes{$real})
			unless max by ($container) ({__name__=~"kube_pod_(init_)?container_resource_limits", resource="cpu"})`,

	metricPressure: `max by ($container) (rate(container_pressure_cpu_waiting_seconds_total{$real}[$window])) > 0.2`,
}

// usageReader reads usage: history in slots of ten minutes, and the present as samples.
type usageReader struct {
	*Prometheus
	cursor
	begin       time.Time
	stored      map[int64]bool // starts of the slots that need not be read
	endBackfill func()
	recent      map[containerID][]model.SamplePair // memory within the lookback
}

func (r *usageReader) poll(ctx context.Context) error {
	if err := r.catchUp(ctx, r.readHistory); err != nil {
		if r.atOnce == recommender.SlotLength {
			r.endBackfill() // it is stuck
		}
		return err
	}
	r.endBackfill()
	for now := time.Now().Truncate(r.Interval); now.Sub(r.read) >= r.Interval; {
		if err := r.readSamples(ctx, now); err != nil {
			return err
		}
	}
	return nil
}

func (r *usageReader) skipStored() {
	for r.stored[r.read.Unix()] {
		r.advance(r.read.Add(recommender.SlotLength))
	}
}

// fleetOf returns the services between two times. The other reader has usually just read them.
func (r *usageReader) fleetOf(ctx context.Context, from, to time.Time) (*fleet, error) {
	if f := r.catalog.getPresent(); from.After(f.from.Add(-lookback)) && to.Sub(f.to) <= r.Interval {
		return f, nil
	}
	f, err := r.readFleet(ctx, from, to)
	if err != nil {
		return nil, err
	}
	r.catalog.assign(f)
	return f, nil
}

// readHistory reads the usage of whole slots.
func (r *usageReader) readHistory(ctx context.Context, from, to time.Time) error {
	// A value is that of the ten minutes before it.
	span := promapi.Range{Start: from.Add(recommender.SlotLength), End: to, Step: recommender.SlotLength}
	use, err := r.ask(ctx, usageQueries, span, recommender.SlotLength)
	if err != nil {
		return err
	}
	if len(use[clickhouse.MetricCPU])+len(use[clickhouse.MetricMemory]) > 0 {
		f, err := r.fleetOf(ctx, from, to)
		if err != nil {
			return err
		}
		if err := r.store.SaveUsage(ctx, f.slots(use)); err != nil {
			return err
		}
	}
	r.advance(to)
	r.skipStored()
	if r.Progress != nil {
		r.Progress(r.read.Sub(r.begin), time.Since(r.begin).Truncate(recommender.SlotLength))
	}
	return nil
}

// readSamples reads what was used since the last time, at multiples of the interval. So a source that restarts reads the same
// samples again, not others that would be added to them, and Thanos' query frontend, which rounds times, leaves them as they are.
func (r *usageReader) readSamples(ctx context.Context, now time.Time) error {
	to := earlier(r.read.Add(max(samplesAtOnce, r.Interval)), now)
	f, err := r.fleetOf(ctx, r.read, now)
	if err != nil {
		return err
	}
	use, err := r.ask(ctx, usageQueries, promapi.Range{Start: r.read.Add(r.Interval), End: to, Step: r.Interval}, lookback)
	if err != nil {
		return err
	}
	samples, signals := f.samples(use), r.nearLimitSignals(f, use[clickhouse.MetricMemory], to)
	if to.Equal(now) {
		if err := f.checkUsage(use[clickhouse.MetricCPU]); err != nil {
			return err
		}
		samples = append(samples, signals...)
	}
	if err := r.saveSamples(ctx, samples); err != nil {
		return err
	}
	r.advance(to)
	return nil
}

// checkUsage returns an error if the labels of cAdvisor do not fit those of kube-state-metrics.
func (f *fleet) checkUsage(cpu model.Matrix) error {
	switch {
	case len(f.pods) == 0 && (len(f.clusters) == 0 || len(f.workloads) > 0 && len(cpu) > 0):
		return errNoPods
	case len(f.pods) == 0:
		return nil
	case len(cpu) == 0:
		return errors.New("Prometheus has no container_cpu_usage_seconds_total with the labels namespace, pod and container: let it scrape /metrics/cadvisor of the kubelets")
	case !slices.ContainsFunc(cpu, func(series *model.SampleStream) bool { return f.pods[podOf(series.Metric)] != nil }):
		return fmt.Errorf("Prometheus measures containers, such as %s, but in none of the pods that kube-state-metrics lists: give both the same labels cluster, namespace and pod",
			cpu[0].Metric)
	default:
		return nil
	}
}

// nearLimitSignals returns a signal for each container whose memory is about to reach its limit at the given time.
func (r *usageReader) nearLimitSignals(f *fleet, memory model.Matrix, now time.Time) []clickhouse.Sample {
	var signals []clickhouse.Sample
	recent := map[containerID][]model.SamplePair{}
	for _, series := range memory {
		id := containerOf(series.Metric)
		s := f.byContainer[id]
		if s == nil || s.yielded || f.pods[id.pod].containers[id.name] == nil {
			continue
		}
		points := slices.DeleteFunc(append(r.recent[id], series.Values...), func(p model.SamplePair) bool { return now.Sub(p.Timestamp.Time()) > lookback })
		recent[id] = points
		limit := float64(kube.WithoutNudges(f.pods[id.pod].containers[id.name].MemoryLimit))
		if isNearLimit(points, limit, now) {
			signals = append(signals, clickhouse.Sample{Service: s.Name, Replica: id.pod.name, Metric: clickhouse.MetricMemoryNearLimit, Time: now, Value: limit})
		}
	}
	r.recent = recent
	return signals
}

// isNearLimit takes only a new peak for a rise, so that the ups and downs of a garbage collector are none.
func isNearLimit(points []model.SamplePair, limit float64, now time.Time) bool {
	if len(points) < 2 {
		return false
	}
	newest, before := points[len(points)-1], points[:len(points)-1]
	used := float64(newest.Value)
	return newest.Timestamp.Time().Equal(now) && used > nearLimit*limit && used <= limit && used-float64(before[0].Value) >= minRise*limit &&
		!slices.ContainsFunc(before, func(p model.SamplePair) bool { return p.Value >= newest.Value })
}

// samples returns what the services use as samples.
func (f *fleet) samples(use map[string]model.Matrix) []clickhouse.Sample {
	var samples []clickhouse.Sample
	for metric, matrix := range use {
		for _, series := range matrix {
			c := containerOf(series.Metric)
			service := f.byContainer[c]
			if service == nil {
				continue
			}
			for _, point := range series.Values {
				samples = append(samples, clickhouse.Sample{
					Service: service.Name, Replica: c.pod.name, Metric: metric, Time: point.Timestamp.Time(), Value: float64(point.Value),
				})
			}
		}
	}
	return samples
}

// slots returns what the services used in each ten minutes. A value is that of the ten minutes before it.
func (f *fleet) slots(use map[string]model.Matrix) map[string][]recommender.Slot {
	slots := map[string]map[int64]*recommender.Slot{}
	for metric, matrix := range use {
		for _, series := range matrix {
			service := f.byContainer[containerOf(series.Metric)]
			if service == nil {
				continue
			}
			if slots[service.Name] == nil {
				slots[service.Name] = map[int64]*recommender.Slot{}
			}
			for _, point := range series.Values {
				start := point.Timestamp.Time().Add(-recommender.SlotLength).Unix()
				if slots[service.Name][start] == nil {
					slots[service.Name][start] = &recommender.Slot{Start: start}
				}
				addUse(slots[service.Name][start], metric, float64(point.Value))
			}
		}
	}
	usage := map[string][]recommender.Slot{}
	for name, slots := range slots {
		for _, slot := range slots {
			usage[name] = append(usage[name], *slot)
		}
	}
	return usage
}

// addUse adds what one replica used. Values that cannot be are left out, as the view does it with samples.
func addUse(slot *recommender.Slot, metric string, value float64) {
	const mostCores = 10_000
	switch {
	case metric == clickhouse.MetricCPU && value >= 0 && value < mostCores:
		millis := int64(math.Ceil(1000 * value))
		slot.CPUReplicas++
		slot.CPUTotalMillis += millis
		slot.CPUMillis = max(slot.CPUMillis, millis)
	case metric == clickhouse.MetricMemory && value >= 1 && value < float64(size.MaxMemoryBytes):
		slot.MemoryReplicas++
		slot.MemoryBytes = max(slot.MemoryBytes, int64(value))
	case metric == clickhouse.MetricThrottled && value >= 0:
		slot.ThrottlingKnown = true
		slot.ThrottledSeconds = max(slot.ThrottledSeconds, int32(value))
	}
}
