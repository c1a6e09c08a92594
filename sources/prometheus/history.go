package prometheus

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"slices"
	"time"

	promapi "github.com/prometheus/client_golang/api/prometheus/v1"
	prommodel "github.com/prometheus/common/model"

	"github.com/tidemark-project/tidemark/internal/kube"
	"github.com/tidemark-project/tidemark/internal/model"
	"github.com/tidemark-project/tidemark/recommender"
)

// This file reads the usage that is older than historyAfter, at the first start or after an outage. Single samples would be too many, so it
// asks for slots: one value of each metric for ten minutes. The variable use holds the answers of the queries, by name.
//
// A fleet is a snapshot of the workloads and pods in a span of time, which maps each container to its service (the same container in all
// pods of a workload). In the queries, $container and $pod stand for the labels that identify one, $real leaves out a pod's own cgroup and
// sandbox, $window is how far back a value looks, and $age is that in seconds.

// throttledPeriods is the answer with the throttled periods in a second, from which addThrottling computes the throttled time.
const throttledPeriods = "throttled periods"

// readHistory reads the usage of whole slots. It then moves the reader's position past them, and past the following slots that are stored
// already.
func (r *usageReader) readHistory(ctx context.Context, from, to time.Time) error {
	use, err := r.askForSlots(ctx, from, to)
	if err != nil {
		return err
	}
	if len(use[model.MetricCPU])+len(use[model.MetricMemory]) > 0 {
		if err := r.saveSlots(ctx, use, from, to); err != nil {
			return err
		}
	}
	r.advance(to)
	r.skipStored()
	r.showProgress()
	return nil
}

// askForSlots returns the usage of each container in steps of ten minutes. Each value is that of the ten minutes before it.
//
// The complete queries (usageQueries) are costly, because they have fallbacks for missing series. So it first asks simpler queries, and
// uses the fallbacks only for the pods that are left without a value. The queries about the start of containers are asked only for the pods
// in which one has started.
func (r *usageReader) askForSlots(ctx context.Context, from, to time.Time) (map[string]prommodel.Matrix, error) {
	scrape, err := r.cadvisor.between(ctx, from, to)
	if err != nil {
		return nil, err
	}
	scrape = cmp.Or(scrape, scrapeInterval(time.Minute))
	span := promapi.Range{Start: from.Add(recommender.SlotLength), End: to, Step: recommender.SlotLength}
	window, complete := max(recommender.SlotLength, scrape.lookback()), usageQueries(scrape, span.Step)
	usual, ofStarts := cpuHistoryQueries(scrape)
	maps.Copy(usual, usualMemoryQueries(scrape, span.Step))
	usual[throttledPeriods] = "max by ($container) (rate(container_cpu_cfs_throttled_periods_total{$real}[$window]))"
	// Unknown throttling is normally reported by a label of the service. If another source writes a service's labels, this source has to
	// report it by samples, and needs this query.
	if r.catalog.anyStored(r.catalog.isForeign) {
		usual[unknownThrottling] = complete[unknownThrottling]
	}
	use, err := r.askForRates(ctx, usual, span, window)
	if err != nil {
		return nil, err
	}
	fallbacks := map[string]string{}
	for _, name := range []string{model.MetricMemory, totalMemory, workingSetForCache} {
		fallbacks[name] = complete[name]
	}
	if err := r.completeMemory(ctx, use, fallbacks, span, window); err != nil {
		return nil, err
	}
	if len(use[model.MetricCPU])+len(use[model.MetricMemory]) == 0 {
		return nil, nil
	}
	started, err := r.askOne(ctx, "started pods", startedPodsQuery, to, to.Sub(from)+recommender.StartTime+window)
	if err != nil {
		return nil, err
	}
	ofStarts[model.MetricStarting] = complete[model.MetricStarting]
	starts, err := r.askAboutPods(ctx, podNames(started), ofStarts, span, window)
	maps.Copy(use, starts)
	return use, err
}

// startedPodsQuery returns the pods in which a container has started within the window.
var startedPodsQuery = fmt.Sprintf("count by ($pod) (time() - max_over_time(kube_pod_created[$window]) < $age or time() - %s < $age or %s > 0)"+
	` or count by ($pod) (last_over_time(kube_pod_owner{owner_kind="Job"}[$window]))`,
	withInit("max_over_time(kube_pod_container_state_started[$window])"), restartsWithin("$window"))

// completeMemory fills the gaps in the answers about memory. It runs the queries with fallbacks for the pods that lack a value, or for all
// pods if none has one.
func (r *usageReader) completeMemory(
	ctx context.Context, use map[string]prommodel.Matrix, fallbacks map[string]string, span promapi.Range, window time.Duration,
) (err error) {
	var memory map[string]prommodel.Matrix
	if len(use[model.MetricMemory]) == 0 {
		memory, err = r.ask(ctx, fallbacks, span, window)
	} else {
		memory, err = r.askAboutPods(ctx, podsWithoutMemory(use), fallbacks, span, window)
	}
	if err != nil {
		return err
	}
	for name, answer := range memory {
		use[name] = withSeries(use[name], answer)
	}
	return nil
}

// podsWithoutMemory returns the pods that were measured in a step for which one of the two answers about memory has no value.
func podsWithoutMemory(use map[string]prommodel.Matrix) (pods []string) {
	resident, total := valuesOf(use[model.MetricMemory]), valuesOf(use[totalMemory])
	for _, series := range slices.Concat(use[model.MetricCPU], use[model.MetricMemory], use[totalMemory]) {
		id := containerOf(series.Metric)
		if slices.ContainsFunc(series.Values, func(point prommodel.SamplePair) bool {
			_, hasResident := resident[moment{id, point.Timestamp}]
			_, hasTotal := total[moment{id, point.Timestamp}]
			return !hasResident || !hasTotal
		}) {
			pods = append(pods, id.pod.name)
		}
	}
	return pods
}

// withSeries returns one series for each container. That of the second matrix takes the place of that of the first.
func withSeries(matrix, better prommodel.Matrix) prommodel.Matrix {
	byContainer := map[containerID]*prommodel.SampleStream{}
	for _, series := range slices.Concat(matrix, better) {
		byContainer[containerOf(series.Metric)] = series
	}
	return slices.Collect(maps.Values(byContainer))
}

// saveSlots turns the answers into slots of services, and stores them with the crashes of the same span.
func (r *usageReader) saveSlots(ctx context.Context, use map[string]prommodel.Matrix, from, to time.Time) error {
	f, err := r.fleetOf(ctx, from, to)
	if err != nil {
		return err
	}
	periods, err := r.askOne(ctx, "CPU periods", "max by ($container) (last_over_time(container_spec_cpu_period{$real}[$window]) > 0)", to, f.window())
	if err != nil {
		return err
	}
	crashes, err := r.readCrashes(ctx, f, from, to)
	if err != nil {
		return err
	}
	// The gaps are samples which say that the throttling or the shared memory of a service is unknown.
	gaps, gapsStored := r.gaps(f, use, to)
	// The samples are stored first. After a restart, the source does not read a span again whose usage is stored.
	if err := r.saveSamples(ctx, append(crashes, gaps...)); err != nil {
		return err
	}
	gapsStored()
	f.addThrottling(use, periods)
	scrape, err := r.cadvisor.between(ctx, from, to)
	if err != nil {
		return err
	}
	if err := r.addPageCache(ctx, f, use, promapi.Range{Start: from.Add(recommender.SlotLength), End: to, Step: recommender.SlotLength}, scrape); err != nil {
		return err
	}
	addSwap(use)
	usage := f.slots(use, cmp.Or(scrape, scrapeInterval(time.Minute)))
	for _, slots := range usage {
		r.noteHistory(time.Unix(slices.MinFunc(slots, func(a, b recommender.Slot) int { return cmp.Compare(a.Start, b.Start) }).Start, 0))
	}
	return r.store.SaveUsage(ctx, usage)
}

// addThrottling replaces the answer throttledPeriods by the throttled seconds of each slot, given the length of each container's
// period in microseconds. A container without a limit is known not to be throttled.
func (f *fleet) addThrottling(use map[string]prommodel.Matrix, periods prommodel.Matrix) {
	lengths := map[containerID]float64{}
	for _, series := range periods {
		lengths[containerOf(series.Metric)] = last(series) / 1e6
	}
	var throttled prommodel.Matrix
	for _, series := range slices.Concat(use[model.MetricCPU], use[cpuPeak]) {
		id := containerOf(series.Metric)
		if p := f.pods[id.pod]; p != nil && (p.containers[id.name] == nil || p.containers[id.name].CPULimit == 0) {
			never := &prommodel.SampleStream{Metric: series.Metric}
			for _, point := range series.Values {
				never.Values = append(never.Values, prommodel.SamplePair{Timestamp: point.Timestamp})
			}
			throttled = append(throttled, never)
		}
	}
	// A container may seem to have no limit only because that series is missing. Its measured throttling is appended last, and so replaces
	// the zeros from above.
	for _, series := range use[throttledPeriods] {
		length := cmp.Or(lengths[containerOf(series.Metric)], kube.DefaultCPUPeriod.Seconds())
		for i, point := range series.Values {
			series.Values[i].Value = prommodel.SampleValue(recommender.SlotLength.Seconds() * min(float64(point.Value)*length, 1))
		}
		throttled = append(throttled, series)
	}
	delete(use, throttledPeriods)
	use[model.MetricThrottled] = throttled
}

// showProgress reports how much of the history has been read, to the Progress function and in the status.
func (r *usageReader) showProgress() {
	read, all := r.read.Sub(r.begin), time.Since(r.begin).Truncate(recommender.SlotLength)
	if r.Progress != nil {
		r.Progress(read, all)
	}
	var note error
	if all-read >= historyAfter {
		note = fmt.Errorf("it has read %d %% of the history in Prometheus, and new services appear when that is done", int(100*read.Seconds()/all.Seconds()))
	}
	r.Monitor.SetWarning("history", note)
}
