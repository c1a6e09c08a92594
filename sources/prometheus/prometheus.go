// Package prometheus copies usage, sizes and OOM kills of Kubernetes workloads from Prometheus.
package prometheus

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"slices"
	"text/template"
	"time"

	promapi "github.com/prometheus/client_golang/api/prometheus/v1"
	"github.com/prometheus/common/model"

	"github.com/tidemark-project/tidemark/internal/clickhouse"
	"github.com/tidemark-project/tidemark/recommender"
	"github.com/tidemark-project/tidemark/recommender/size"
	"github.com/tidemark-project/tidemark/sources/internal/poll"
)

const (
	// metricPressure is the share of the time in which a container waited for CPU, if that is more than a fifth. No rule reads
	// it: it is for people, or a signal for who wants it (tidemark schema apply --signal).
	metricPressure = "cpu_pressure"

	killInterval = 5 * time.Second
	// samplesAtOnce is how much time one round of queries for samples covers at most; historyAtOnce, for history, at first.
	samplesAtOnce = 5 * time.Minute
	historyAtOnce = 6 * time.Hour
	// historyAfter is how old data have to be that are read as history: one value for ten minutes.
	historyAfter = 20 * time.Minute
)

// Prometheus writes into ClickHouse what the workloads of Kubernetes use and have. It asks a Prometheus, or what answers like
// one, and needs the metrics of the kubelets (cAdvisor) and of kube-state-metrics. The number of queries does not depend on the
// number of workloads.
//
// It reads forward in time from where ClickHouse's data end, so an outage of anything leaves no gap.
type Prometheus struct {
	API    promapi.API // see NewAPI
	Tables interface {
		Histories(ctx context.Context, services []string, now time.Time) (map[string]*clickhouse.History, error)
		Services(ctx context.Context, since time.Time) ([]clickhouse.Service, error)
		SaveSamples(ctx context.Context, samples []clickhouse.Sample) error
		SaveUsage(ctx context.Context, usage map[string][]recommender.Slot) error
		SaveSizes(ctx context.Context, services []clickhouse.Service) error
	}
	ServiceName *template.Template // makes the name of a service from a Workload
	Interval    time.Duration      // how often to ask for samples
	Backfill    time.Duration      // how much history is read of services that have none
	Progress    func(read, all time.Duration)
	Logger      *slog.Logger

	atOnce      time.Duration // how much history the next queries cover
	begin, read time.Time     // what was used before read is in ClickHouse
	fleet       *fleet        // as it was then
	kills       map[container]model.SampleValue

	sizes     map[string]clickhouse.Service // the newest of each service in ClickHouse
	sizesTime time.Time
	observed  map[string]size.Size // what Prometheus said the last time
	resized   []clickhouse.Service // sizes that are not in ClickHouse yet
	leftOut   map[workload]bool    // workloads without a name of their own, of which the log has told
}

// Run works until the context ends.
func (p *Prometheus) Run(ctx context.Context) {
	p.atOnce = historyAtOnce
	p.kills, p.leftOut = map[container]model.SampleValue{}, map[workload]bool{}
	p.sizes, p.observed = map[string]clickhouse.Service{}, map[string]size.Size{}
	poll.Repeat(ctx, min(killInterval, p.Interval), p.Logger, p.poll)
}

func (p *Prometheus) poll(ctx context.Context) error {
	if p.read.IsZero() {
		if err := p.resume(ctx); err != nil {
			return err
		}
	}
	for time.Since(p.read) >= historyAfter {
		if err := p.readHistory(ctx); err != nil {
			if !errors.Is(err, errUnreachable) { // it may be too much for Prometheus
				p.atOnce = max((p.atOnce / 2).Truncate(recommender.SlotLength), recommender.SlotLength)
			}
			return err
		}
	}
	for time.Since(p.read) >= samplesAtOnce {
		if err := p.readSamples(ctx); err != nil {
			return err
		}
	}
	if time.Since(p.read) >= p.Interval {
		if err := p.readSamples(ctx); err != nil {
			return err
		}
	}
	// A service is evaluated as soon as it has a size, so its history comes first.
	if err := p.saveSizes(ctx); err != nil {
		return err
	}
	if p.fleet == nil { // it has just started, and goes on from now
		return nil
	}
	return p.readKills(ctx, p.fleet, at(time.Now()))
}

// resume finds out where the data in ClickHouse end. A few services tell that of all.
func (p *Prometheus) resume(ctx context.Context) error {
	now := time.Now()
	fleet, err := p.readFleet(ctx, now, now)
	if err != nil {
		return err
	}
	if err := p.followSizes(ctx); err != nil {
		return err
	}
	names := slices.Sorted(maps.Keys(fleet.services))
	histories, err := p.Tables.Histories(ctx, names[:min(len(names), 200)], now)
	if err != nil {
		return err
	}
	begin := time.Time{}
	for _, history := range histories {
		if n := len(history.Usage); n > 0 && history.Usage[n-1].Start > begin.Unix() {
			begin = time.Unix(history.Usage[n-1].Start, 0)
		}
	}
	if begin.IsZero() {
		begin = now.Add(-p.Backfill)
	}
	p.begin = begin.Truncate(recommender.SlotLength)
	p.read = p.begin
	return nil
}

// readHistory reads usage of whole slots, up to the one that is not over.
func (p *Prometheus) readHistory(ctx context.Context) error {
	from := p.read.Truncate(recommender.SlotLength) // after an outage
	to := earlier(from.Add(p.atOnce), time.Now().Truncate(recommender.SlotLength))
	fleet, err := p.readFleet(ctx, from, to)
	if err != nil {
		return err
	}
	// A value is that of the ten minutes before it.
	span := promapi.Range{Start: from.Add(recommender.SlotLength), End: to, Step: recommender.SlotLength}
	use, err := p.ask(ctx, usageQueries, span, recommender.SlotLength)
	if err != nil {
		return err
	}
	fleet.chooseContainers(use[clickhouse.MetricMemory], to)
	if err := p.Tables.SaveUsage(ctx, fleet.slots(use)); err != nil {
		return err
	}
	if err := p.readKills(ctx, fleet, span); err != nil {
		return err
	}
	p.noteSizes(fleet, from)
	p.read, p.fleet = to, fleet
	if p.Progress != nil {
		p.Progress(to.Sub(p.begin), time.Since(p.begin).Truncate(recommender.SlotLength))
	}
	return nil
}

// readSamples reads what was used since the last time, at multiples of the interval. So a source that restarts reads the same
// samples again, not others that would be added to them, and Thanos' query frontend, which rounds times, leaves them as they are.
func (p *Prometheus) readSamples(ctx context.Context) error {
	now := time.Now().Truncate(p.Interval)
	to := earlier(p.read.Add(samplesAtOnce), now)
	fleet, err := p.readFleet(ctx, p.read, now)
	if err != nil {
		return err
	}
	span := promapi.Range{Start: p.read.Add(p.Interval), End: to, Step: p.Interval}
	use, err := p.ask(ctx, usageQueries, span, lookback)
	if err != nil {
		return err
	}
	if len(use[clickhouse.MetricCPU]) == 0 && to.Equal(now) {
		return errors.New("Prometheus has no container_cpu_usage_seconds_total with the labels namespace, pod and container: let it scrape /metrics/cadvisor of the kubelets")
	}
	fleet.chooseContainers(use[clickhouse.MetricMemory], to)
	samples := fleet.samples(use)
	if len(samples) == 0 && len(fleet.services) > 0 && to.Equal(now) {
		return fmt.Errorf("Prometheus measures containers, such as %s, but in none of the pods that kube-state-metrics tells of: give both the same labels cluster, namespace and pod",
			use[clickhouse.MetricCPU][0].Metric)
	}
	if err := p.Tables.SaveSamples(ctx, samples); err != nil {
		return err
	}
	p.noteSizes(fleet, p.read)
	p.read, p.fleet = to, fleet
	return nil
}

// readKills writes a sample for each new kill for lack of memory. Of each container, Prometheus knows the last one at any time.
func (p *Prometheus) readKills(ctx context.Context, fleet *fleet, span promapi.Range) error {
	answers, err := p.ask(ctx, killQuery, span, lookback)
	if err != nil {
		return err
	}
	seen := map[container]model.SampleValue{}
	var samples []clickhouse.Sample
	for _, series := range answers[clickhouse.MetricMemoryKill] {
		killed := containerOf(series.Metric)
		service := fleet.serviceOf(killed)
		if service == nil { // its pod may be too new
			continue
		}
		last := max(p.kills[killed], model.SampleValue(p.begin.Unix()))
		for _, point := range series.Values {
			if point.Value > last {
				last = point.Value
				samples = append(samples, clickhouse.Sample{
					Service: service.name, Replica: killed.pod.name, Metric: clickhouse.MetricMemoryKill,
					Time: time.Unix(int64(last), 0), Value: 1, // the sizes say what it had then
				})
			}
		}
		seen[killed] = last
	}
	if err := p.Tables.SaveSamples(ctx, samples); err != nil {
		return err
	}
	maps.Copy(p.kills, seen)
	return nil
}

// noteSizes notes which services have got another size since a time.
func (p *Prometheus) noteSizes(fleet *fleet, from time.Time) {
	for _, service := range fleet.sizes() {
		known := p.sizes[service.Name]
		before, wasObserved := p.observed[service.Name]
		p.observed[service.Name] = service.Size
		isSame := known.Size == service.Size && (service.Size.Replicas == 0 || maps.Equal(known.Labels, service.Labels))
		// An agent may have said that it changed the size before Prometheus has seen the change.
		isLate := (!wasObserved || before == service.Size) && time.Since(known.Time) < 2*time.Minute
		if isSame || isLate {
			continue
		}
		if service.Time.Before(from) {
			service.Time = from
		}
		p.sizes[service.Name] = service
		p.resized = append(p.resized, service)
	}
}

// saveSizes writes the sizes that are new, and takes notice of those that others have written.
func (p *Prometheus) saveSizes(ctx context.Context) error {
	if err := p.Tables.SaveSizes(ctx, p.resized); err != nil {
		return err
	}
	p.resized = nil
	return p.followSizes(ctx)
}

func (p *Prometheus) followSizes(ctx context.Context) error {
	services, err := p.Tables.Services(ctx, p.sizesTime)
	if err != nil {
		return err
	}
	for _, service := range services {
		p.sizes[service.Name] = service
		if service.Time.After(p.sizesTime) {
			p.sizesTime = service.Time
		}
	}
	return nil
}

func earlier(a, b time.Time) time.Time {
	if a.Before(b) {
		return a
	}
	return b
}
