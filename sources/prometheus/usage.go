package prometheus

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"math"
	"slices"
	"strings"
	"time"

	promapi "github.com/prometheus/client_golang/api/prometheus/v1"
	prommodel "github.com/prometheus/common/model"

	"github.com/tidemark-project/tidemark/internal/kube"
	"github.com/tidemark-project/tidemark/internal/model"
	"github.com/tidemark-project/tidemark/recommender"
	"github.com/tidemark-project/tidemark/recommender/size"
)

// This file has the reader of usage, and its queries about memory. Recent usage is stored as samples, one for each container and interval.
// Older usage is stored as slots, each of which sums up ten minutes of a service (see history.go). The variable use holds the answers of
// the queries, by name.
//
// A service is one container of a workload, and a fleet is a snapshot of all workloads and pods. A second reader, which runs beside this
// one, reads the services' sizes (requests and replicas). The two share the catalog, which has the newest fleet and maps containers to
// services.
//
// In the queries, $container and $pod stand for the labels that identify one, and $real leaves out a pod's own cgroup and sandbox. $step is
// the time between two values of the answer, and $window is how far back a value looks.

// samplesAtOnce is how much time one round of queries for samples covers at most.
const samplesAtOnce = 5 * time.Minute

// These name the answers from which the page cache is computed.
const (
	totalMemory = "memory with the page cache"
	// workingSetForCache has the working set of each container for which cAdvisor exports no series of active files (activeCache). For a
	// pod without persistent data, the page cache is then computed from the working set, in place of the total.
	workingSetForCache = "working sets without the series of active files"
)

const swappedMemory = "swap"

// The gauges of memory.
const (
	rss         = "container_memory_rss{$real}"
	workingSet  = "container_memory_working_set_bytes{$real}"
	activeCache = "container_memory_total_active_file_bytes{$real}"
)

// gauges makes queries for the values of containers' gauges, a step apart. Of two series of one container, such as those of two
// Prometheus, the larger one counts.
type gauges struct {
	scrape scrapeInterval
	step   time.Duration
}

// recent returns a window that covers a step, and has at least one scrape.
func (g gauges) recent() string { return promDuration(max(g.step, g.scrape.lastScrape())) }

func (g gauges) newest(series string) string {
	return fmt.Sprintf("max by ($container) (last_over_time(%s[%s]))", series, g.recent())
}

// highest returns a query for the peak within each step. If a step may have no scrape, the last value before it stands in.
func (g gauges) highest(series string) string {
	if g.step >= g.scrape.lastScrape() {
		return fmt.Sprintf("max by ($container) (max_over_time(%s[$step]))", series)
	}
	return fmt.Sprintf("max by ($container) (max_over_time(%[1]s[$step]) or last_over_time(%[1]s[%[2]s]))", series, g.recent())
}

// usualMemoryQueries returns the queries about memory for containers that have all series of a current kubelet.
func usualMemoryQueries(scrape scrapeInterval, step time.Duration) map[string]string {
	g := gauges{scrape, step}
	return map[string]string{
		// What the kernel cannot take back: the highest anonymous memory, and what else is in use besides the page cache, such as
		// shared memory.
		model.MetricMemory: fmt.Sprintf("(%s > 0) + clamp_min(%s - %s - %s, 0)", g.highest(rss), g.newest(workingSet), g.newest(activeCache), g.newest(rss)),
		totalMemory:        g.highest("container_memory_usage_bytes{$real}"),
		swappedMemory:      g.newest("container_memory_swap{$real}") + " > 0",
	}
}

// usageQueries returns queries about containers, whose values are a step apart.
func usageQueries(scrape scrapeInterval, step time.Duration) map[string]string {
	const cpu = "container_cpu_usage_seconds_total{$real}"
	scrape = cmp.Or(scrape, scrapeInterval(time.Minute))
	g, usual := gauges{scrape, step}, usualMemoryQueries(scrape, step)
	newest, highest := g.newest, g.highest
	cpuLimit := "max by ($container) (" + withInit(`last_over_time(kube_pod_container_resource_limits{resource="cpu"}[`+promDuration(maxScrapeInterval)+"])") + ")"
	lowestActiveCache := fmt.Sprintf("min by ($container) (min_over_time(%s[%s]))", activeCache, g.recent())
	// A container may lack some series. It then gets the first of these queries that has a value for it.
	memory := strings.Join([]string{
		usual[model.MetricMemory],
		"(" + highest(workingSet) + " - " + lowestActiveCache + ") > 0",
		highest(rss) + " > 0", // Shared memory then counts as page cache.
		highest(workingSet),   // A part of the page cache then counts as usage.
	}, " or ")
	return map[string]string{
		model.MetricCPU: cpuQuery(scrape),

		model.MetricMemory: memory,
		totalMemory:        fmt.Sprintf("%s or %s + %s", usual[totalMemory], highest("container_memory_cache{$real}"), newest(rss)),
		workingSetForCache: highest(workingSet) + " unless " + newest(activeCache),
		swappedMemory:      usual[swappedMemory],
		// This gives 0 for each container whose usage cannot be told from its page cache, as it has neither of the two series for that. A
		// cache fills any limit without harm, so the 0 replaces the usage in the check whether a container nears its limit.
		inseparableCache: fmt.Sprintf("0 * %s unless %s unless %s > 0", newest(workingSet), newest(activeCache), newest(rss)),

		// Without a limit nothing is throttled.
		model.MetricThrottled: throttledQuery(scrape) + " or 0 * " + newest(cpu) + " unless " + cpuLimit,
		unknownThrottling:     newest(cpu) + " and " + cpuLimit + " unless " + newest("container_cpu_cfs_throttled_periods_total{$real}"),

		model.MetricStarting: startingQuery(newest(cpu), recommender.StartTime+step, promDuration(scrape.lookback())),

		// This is the share of the time spent waiting for CPU. No size depends on it, and only values above 20 % are stored, as in the
		// source that reads Kubernetes directly.
		model.MetricCPUPressure: `max by ($container) (rate(container_pressure_cpu_waiting_seconds_total{$real}[$window])) > 0.2`,
	}
}

// startingQuery returns 1 for those of some containers that are younger than the given age. A container may start long
// after its pod was created, as when that has waited for a node.
func startingQuery(containers string, age time.Duration, lookback string) string {
	restarts := restartsWithin(promDuration(age))
	started := withInit("last_over_time(kube_pod_container_state_started[" + lookback + "])")
	return fmt.Sprintf(`1 + 0 * ((%[1]s and on ($pod) time() - last_over_time(kube_pod_created[%[2]s]) < %[3]g)
		or (%[1]s and on ($container) (%[4]s > 0 or time() - %[5]s < %[3]g)))`, containers, lookback, age.Seconds(), restarts, started)
}

// usageReader reads usage: history in slots of ten minutes, and the present as samples.
type usageReader struct {
	*Prometheus
	cursor
	begin       time.Time                              // where reading began, to show the progress
	stored      map[int64]bool                         // starts of the slots that need not be read
	endBackfill func()                                 // lets the reader of sizes go on, which waits for the history of usage
	trends      map[containerID]kube.MemoryTrend       // to see that a container nears its limit
	caches      map[containerID]kube.CacheFilter       // to drop samples of the page cache that say nothing new
	thrashing   map[containerID]kube.ThrashingDetector // to see that a container keeps reading the same data from disk
	gapsSent    map[gap]time.Time                      // when the server was last told that a metric of a service is unknown
	engines     *engineReader                          // reads the memory settings of programs such as a JVM
	unclaimed   []containerSample                      // samples of pods that kube-state-metrics has not shown yet
}

type containerSample struct {
	container containerID
	metric    string
	prommodel.SamplePair
}

// poll reads all usage up to the present. It first catches up on the history in rounds of whole slots, and then reads the rest as samples.
//
// The server evaluates a service as soon as it has a size. So the reader of sizes waits with its first write until poll calls endBackfill.
func (r *usageReader) poll(ctx context.Context) error {
	// r.atOnce is the length of the next round. catchUp halves it after each failure, down to one slot.
	isShortestRound := r.atOnce == recommender.SlotLength
	if err := r.catchUp(ctx, r.readHistory); err != nil {
		if isShortestRound {
			r.endBackfill() // Even the shortest round fails, so the sizes stop waiting for the history.
		}
		return err
	}
	r.engines.poll(ctx) // the first evaluation must know the settings
	r.endBackfill()
	for now := time.Now().Truncate(r.Interval); now.Sub(r.read) >= r.Interval; {
		if err := r.readSamples(ctx, now); err != nil {
			return err
		}
	}
	// Record when the present was first reached. The reader of sizes then has the services evaluated whose past it has imported.
	r.usageCaughtUp.CompareAndSwap(nil, new(time.Now()))
	return nil
}

func (r *usageReader) skipStored() {
	for r.stored[r.read.Unix()] {
		r.advance(r.read.Add(recommender.SlotLength))
	}
}

// fleetOf returns the fleet between two times. The reader of sizes has usually just read it, and left it in the catalog.
func (r *usageReader) fleetOf(ctx context.Context, from, to time.Time) (*fleet, error) {
	if f := r.catalog.getPresent(); from.After(f.from.Add(-minLookback)) && to.Sub(f.to) <= r.Interval {
		return f, nil
	}
	f, err := r.readFleet(ctx, from, to)
	if err != nil {
		return nil, err
	}
	r.catalog.assign(f)
	return f, nil
}

// readSamples reads the usage since the last read, at times that are multiples of the interval. That has two reasons. A source that
// restarts reads the same samples again, and not others that would be stored in addition. And Thanos' query frontend, which rounds times,
// leaves these times as they are.
func (r *usageReader) readSamples(ctx context.Context, now time.Time) error {
	to := earlier(r.read.Add(max(samplesAtOnce, r.Interval)), now)
	f, err := r.fleetOf(ctx, r.read, now)
	if err != nil {
		return err
	}
	scrape, err := r.cadvisor.present(ctx)
	if err != nil {
		return err
	}
	span := promapi.Range{Start: r.read.Add(r.Interval), End: to, Step: r.Interval}
	use, err := r.askForSamples(ctx, span, scrape)
	if err != nil {
		return err
	}
	diskLoads, err := r.readLoads(ctx, span, scrape) // reads from disk, and time spent waiting for them
	if err != nil {
		return err
	}
	// The order of the next steps matters, because they edit use until it has only metrics to store. The signals and the gaps need answers
	// that addPageCache removes. The reader's own state changes only after the samples are stored, so a failed round can be repeated.
	//
	// A signal is a sample for which the server evaluates a service at once: a container nears its memory limit, or it thrashes.
	nearLimitSignals, trends := r.nearLimitSignals(f, use, to)
	delete(use, inseparableCache)
	thrashingSignals, detectors := r.thrashingSignals(f, diskLoads, use)
	gaps, markGapsStored := r.gaps(f, use, to) // samples which say that a metric of a service is unknown
	if err := r.addPageCache(ctx, f, use, span, scrape); err != nil {
		return err
	}
	addSwap(use)
	caches := r.filterPageCache(use)
	crashes, err := r.readCrashes(ctx, f, r.read, to)
	if err != nil {
		return err
	}
	samples, unclaimed := f.samples(use, r.unclaimed)
	samples = slices.Concat(gaps, samples, crashes)
	// Only the last round of a poll has reached the present. Warnings about a container's memory in earlier rounds are outdated.
	if to.Equal(now) {
		if err := f.checkUsage(slices.Concat(use[model.MetricCPU], use[model.MetricMemory])); err != nil {
			return err
		}
		samples = slices.Concat(samples, nearLimitSignals, thrashingSignals)
	}
	if err := r.saveSamples(ctx, samples); err != nil {
		return err
	}
	markGapsStored()
	r.trends, r.thrashing, r.caches = trends, detectors, caches
	// Give up on the samples of a pod that kube-state-metrics should have shown by now.
	r.unclaimed = slices.DeleteFunc(unclaimed, func(s containerSample) bool { return to.Sub(s.Timestamp.Time()) > f.scrape.lastScrape()+r.Interval })
	r.advance(to)
	return nil
}

// askForSamples returns the answers to usageQueries. Like askForSlots, it asks for the fallbacks of memory only where they are needed.
func (r *usageReader) askForSamples(ctx context.Context, span promapi.Range, scrape scrapeInterval) (map[string]prommodel.Matrix, error) {
	queries, fallbacks := usageQueries(scrape, span.Step), map[string]string{}
	for _, name := range []string{model.MetricMemory, totalMemory, workingSetForCache, inseparableCache} {
		fallbacks[name] = queries[name]
		delete(queries, name)
	}
	maps.Copy(queries, usualMemoryQueries(cmp.Or(scrape, scrapeInterval(time.Minute)), span.Step))
	// This source normally reports unknown throttling by a label of the service. It cannot set the labels of a foreign service, which is
	// one whose size another source reports, and writes samples instead. So the query is needed only if some stored service is foreign.
	if !r.catalog.anyStored(r.catalog.isForeign) {
		delete(queries, unknownThrottling)
	}
	use, err := r.askForRates(ctx, queries, span, scrape.lookback())
	if err != nil {
		return nil, err
	}
	return use, r.completeMemory(ctx, use, fallbacks, span, scrape.lookback())
}

// checkUsage returns an error if the labels of cAdvisor do not fit those of kube-state-metrics.
func (f *fleet) checkUsage(usage prommodel.Matrix) error {
	hasReplicas := slices.ContainsFunc(slices.Collect(maps.Values(f.workloads)), func(w *workload) bool { return w.Replicas > 0 })
	switch {
	// kube-state-metrics shows no pods, and either does not answer at all, or should show some because containers are running.
	case len(f.pods) == 0 && (len(f.clusters) == 0 || hasReplicas && len(usage) > 0):
		return errNoPods
	case !slices.ContainsFunc(slices.Collect(maps.Values(f.pods)), func(p *pod) bool { return p.live }):
		return nil
	case len(usage) == 0:
		return errors.New("Prometheus has no container_cpu_usage_seconds_total with the labels namespace, pod and container: let it scrape /metrics/cadvisor of the kubelets")
	case !slices.ContainsFunc(usage, func(series *prommodel.SampleStream) bool { return f.pods[podOf(series.Metric)] != nil }):
		return fmt.Errorf("Prometheus measures containers, such as %s, but in none of the pods that kube-state-metrics lists: give both the same labels cluster, namespace and pod",
			usage[0].Metric)
	default:
		return nil
	}
}

// samples turns the answers in use into samples of services. cAdvisor may show a new pod one scrape before kube-state-metrics does. So the
// values of unknown pods are returned as unclaimed, and the caller passes them in again as before with the next read.
func (f *fleet) samples(use map[string]prommodel.Matrix, before []containerSample) (samples []model.Sample, unclaimed []containerSample) {
	add := func(s containerSample) {
		if service := f.byContainer[s.container]; service != nil {
			samples = append(samples, model.Sample{
				Service: service.Name, Replica: s.container.pod.name, Metric: s.metric, Time: s.Timestamp.Time(), Value: float64(s.Value),
			})
		} else if f.pods[s.container.pod] == nil {
			unclaimed = append(unclaimed, s)
		}
	}
	for _, s := range before {
		add(s)
	}
	for metric, matrix := range use {
		for _, series := range matrix {
			for _, point := range series.Values {
				add(containerSample{containerOf(series.Metric), metric, point})
			}
		}
	}
	return samples, unclaimed
}

// slots returns what the services used in each ten minutes. A value is that of the ten minutes before it.
func (f *fleet) slots(use map[string]prommodel.Matrix, scrape scrapeInterval) map[string][]recommender.Slot {
	values := map[moment]map[string]float64{} // by metric
	for metric, matrix := range use {
		for _, series := range matrix {
			for _, point := range series.Values {
				key := moment{containerOf(series.Metric), point.Timestamp}
				if values[key] == nil {
					values[key] = map[string]float64{}
				}
				values[key][metric] = float64(point.Value)
			}
		}
	}
	type step struct {
		service *service
		time    prommodel.Time
	}
	// A replica's CPU is averaged over the whole slot, so it is too low if the replica ran for only a part of it. The answer cpuOfShort has
	// the usage of such a replica while it ran, and completeCPU uses that instead. But a brief run shows only the replica's start. So it is
	// not corrected if the service had other replicas that ran all through the slot. Count those first. Runs of a job do not stand in for
	// each other, so they are not counted.
	steadyReplicas := map[step]int{}
	for key, used := range values {
		_, hasMean := used[model.MetricCPU]
		_, isShort := used[cpuOfShort]
		if service := f.byContainer[key.container]; service != nil && hasMean && !isShort && !service.workload.RunsJobs() {
			steadyReplicas[step{service, key.time}]++
		}
	}
	slots := map[string]map[int64]*recommender.Slot{}
	for key, used := range values {
		service := f.byContainer[key.container]
		if service == nil || !completeCPU(used, steadyReplicas[step{service, key.time}], scrape) {
			continue // The container belongs to no service, or did not run in this slot.
		}
		start := key.time.Time().Add(-recommender.SlotLength).Unix()
		// The usage of a DaemonSet's node pool also counts for the service of the whole DaemonSet.
		for _, s := range service.withWhole() {
			if slots[s.Name] == nil {
				slots[s.Name] = map[int64]*recommender.Slot{}
			}
			if slots[s.Name][start] == nil {
				slots[s.Name][start] = &recommender.Slot{Start: start}
			}
			for metric, value := range used {
				addUse(slots[s.Name][start], metric, value)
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

// addUse adds what one replica used to a slot. It leaves out impossible values, like the view in ClickHouse that makes slots from samples.
func addUse(slot *recommender.Slot, metric string, value float64) {
	const mostCores = 10_000
	switch {
	case metric == model.MetricCPU && value >= 0 && value < mostCores:
		slot.CPUReplicas++
		slot.CPUMillis = max(slot.CPUMillis, int64(math.Ceil(1000*value)))
	case metric == cpuLoad && value >= 0 && value < mostCores:
		slot.CPUTotalMillis += int64(math.Ceil(1000 * value))
	case metric == cpuPeak && value >= 0 && value < mostCores:
		slot.CPUPeakMillis = max(slot.CPUPeakMillis, int64(math.Ceil(1000*value)))
	case metric == model.MetricMemory && value >= 1 && value < float64(size.MaxMemoryBytes):
		slot.MemoryReplicas++
		slot.MemoryBytes = max(slot.MemoryBytes, int64(value))
	case metric == model.MetricPageCache && value >= 0 && value < float64(size.MaxMemoryBytes):
		slot.CacheKnown, slot.CacheBytes = true, max(slot.CacheBytes, int64(value))
	case metric == model.MetricStarting:
		slot.Starting = true
	case metric == model.MetricThrottled && value >= 0:
		slot.ThrottlingKnown = true
		slot.ThrottledSeconds = max(slot.ThrottledSeconds, int32(value))
	}
}
