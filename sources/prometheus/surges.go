package prometheus

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	prommodel "github.com/prometheus/common/model"

	"github.com/tidemark-project/tidemark/internal/kube"
	"github.com/tidemark-project/tidemark/internal/model"
	"github.com/tidemark-project/tidemark/recommender"
	"github.com/tidemark-project/tidemark/recommender/labelname"
)

// This file finds the containers that are short of CPU right now (a surge), and writes a signal for each, so that the server evaluates it
// at once. It also recognizes startup boosts. A boost is extra CPU that Tidemark's webhook gives a container for its start, and must be
// taken neither for the service's size nor for a surge.
//
// A service is one container of a workload, and a fleet is a snapshot of all workloads and pods. In the queries, $container and $pod stand
// for the labels that identify one, $real leaves out a pod's own cgroup and sandbox, and $window is how far back a value looks.

// maxBoost is how long a pod may keep a startup boost after it has become ready, without that being taken for its size.
const maxBoost = 3 * time.Minute

// startingPodsQuery returns the young pods that are not ready, or have only just become so.
func startingPodsQuery(scrape scrapeInterval) string {
	return fmt.Sprintf(`max by ($pod) ((last_over_time(kube_pod_status_ready{condition="true"}[%[1]s]) == 0
		or time() - last_over_time(kube_pod_status_ready_time[%[1]s]) < %[2]g) and on ($pod, uid) time() - last_over_time(kube_pod_created[%[1]s]) < %[3]g)`,
		promDuration(scrape.lookback()), (maxBoost + scrape.lastScrape()).Seconds(), recommender.StartTime.Seconds())
}

// markBoosts marks the containers of starting pods as possibly boosted, because Prometheus lacks the annotation that would tell for sure. A
// pod whose CPU was raised in place has no boost any more. A comparison with the previous fleet shows such a raise.
func (f *fleet) markBoosts(starting prommodel.Matrix, before *fleet) {
	f.eachPod(starting, func(p *pod, series *prommodel.SampleStream) {
		known := before.pods[podOf(series.Metric)]
		if known != nil && known.created.Equal(p.created) && !f.isHistory {
			p.wasRaised = known.wasRaised
			for name, was := range known.containers {
				if c := p.containers[name]; c != nil && was.CPURequest > 0 && c.HasMoreCPU(was.CPU()) {
					p.wasRaised = true
				}
			}
		}
		for _, c := range p.containers {
			c.MayBeBoosted = !p.wasRaised
		}
	})
}

// keptBoostsQuery returns all annotations of the few pods that have kube.BoostKeptAnnotation. It leaves out a pod whose name another
// has taken since.
func keptBoostsQuery(scrape scrapeInterval) string {
	kept := `kube_pod_annotations{annotation_boost_tidemark_dev_kept_until!=""}`
	return fmt.Sprintf("%s or (last_over_time(%s[$window]) unless on ($pod) %s)", scrape.current(kept), kept, scrape.current("kube_pod_owner"))
}

// hideKeptBoosts handles the containers that keep their startup boost because the kubelet refuses to lower their CPU. It gives each the CPU
// that it would have without the boost.
func (f *fleet) hideKeptBoosts(kept prommodel.Matrix) {
	f.eachPod(kept, func(p *pod, series *prommodel.SampleStream) {
		exported := annotationsIn(series.Metric)
		for name, c := range p.containers {
			key := kube.BoostPrefix + name
			if boost := kube.ReadBoost(map[string]string{key: exported[labelname.ViaPrometheus(key)]}, name); boost.IsIn(c.Resources) {
				c.CPURequest, c.CPULimit = boost.Request, boost.Limit
				p.boosted = append(p.boosted, name)
			}
		}
	})
}

// surgeQuery returns the last scrape of the containers that may be short of CPU. The label "figure" says what each value is. Those are the
// containers that use more than half of their limit, or that are stalled for CPU more than a quarter of the time.
func surgeQuery(scrape scrapeInterval) string {
	return strings.NewReplacer(
		"$usage", "max by ($container) (irate(container_cpu_usage_seconds_total{$real}[$window]))",
		"$stalled", "max by ($container) (irate(container_pressure_cpu_stalled_seconds_total{$real}[$window]))",
		"$throttled", throttledShare("irate($throttled[$window])"),
		"$cpu", "container_cpu_usage_seconds_total{$real}",
		"$limit", "min by ($container) "+withInit(scrape.current(`kube_pod_container_resource_limits{resource="cpu"}`)),
	).Replace(`(label_replace($usage, "figure", "usage", "", "")
		or label_replace($throttled, "figure", "throttled", "", "")
		or label_replace($stalled, "figure", "stalled", "", "")
		or label_replace(min by ($container) (timestamp($cpu) and irate($cpu[$window])), "figure", "time", "", ""))
		and on ($container) ($usage > 0.5 * $limit or $stalled > 0.25)`)
}

// surgeReader finds shortages of CPU. It reads only the present: those of the past show in the usage.
type surgeReader struct {
	*Prometheus
	fleet   *fleet                         // that the watches are from
	watches map[containerID]*kube.CPUWatch // each follows the load of one container, and decides when it is a shortage
	pending []model.Sample                 // signals that are not stored yet
}

func (r *surgeReader) poll(ctx context.Context) error {
	if f := r.catalog.getPresent(); f != r.fleet {
		r.follow(f)
	}
	if len(r.watches) > 0 && time.Since(r.fleet.to) < minLookback { // or else the sizes are too old to judge by
		// The usage reader reports it as a problem if the series of cAdvisor cannot be read.
		r.Monitor.SetWarning("shortages of CPU", r.read(ctx))
	}
	r.pending = slices.DeleteFunc(r.pending, func(s model.Sample) bool { return time.Since(s.Time) > kube.MaxCPUSignalAge })
	if err := r.saveSamples(ctx, r.pending); err != nil {
		return err
	}
	r.pending = nil
	return nil
}

// follow updates the watches for a new fleet. It keeps one for each live container for which this source may signal a shortage of CPU.
func (r *surgeReader) follow(f *fleet) {
	watches := map[containerID]*kube.CPUWatch{}
	for id, s := range f.byContainer {
		p := f.pods[id.pod]
		// If another source reports a service, such as the one that watches the Kubernetes API, its signals are left to that source.
		if s.hasOtherSource || s.workload.RunsJobs() || p == nil || !p.live || p.containers[id.name] == nil {
			continue
		}
		if slices.Contains(p.boosted, id.name) {
			continue // Its usage would look like a shortage at the size without the boost.
		}
		c := p.containers[id.name]
		// A starting container with more CPU than its service probably has a boost.
		if c.MayBeBoosted && c.HasMoreCPU(recommender.CPU{RequestMillis: s.Size.CPUMillis, LimitMillis: s.Limits.CPUMillis}) {
			continue
		}
		watch := r.watches[id]
		// The container is new, or its pod has replaced one of the same name.
		if watch == nil || !r.fleet.pods[id.pod].created.Equal(p.created) {
			watch = &kube.CPUWatch{}
			if r.fleet != nil || c.MayBeBoosted { // A boost may have ended just now, even one that no scrape has shown.
				watch.IgnoreBefore(f.to)
			}
		}
		watch.SetSize(c.CPU(), time.Time{}, f.to)
		watches[id] = watch
	}
	r.fleet, r.watches = f, watches
}

// read queues the signals that are due. It passes the newest scrape to the watches in each call, even if they have seen it before, because
// the container's size may have become known only since then.
func (r *surgeReader) read(ctx context.Context) error {
	now, scrape := time.Now(), cmp.Or(r.cadvisor.last(), scrapeInterval(time.Minute))
	const name = "shortages of CPU"
	answers, err := r.askForRates(ctx, map[string]string{name: surgeQuery(r.fleet.scrape)}, at(now), time.Duration(scrape)+scrape.lastScrape())
	if err != nil {
		return err
	}
	figures := map[containerID]map[prommodel.LabelValue]float64{}
	for _, series := range answers[name] {
		id := containerOf(series.Metric)
		if figures[id] == nil {
			figures[id] = map[prommodel.LabelValue]float64{}
		}
		figures[id][series.Metric["figure"]] = last(series)
	}
	for id, values := range figures {
		if r.watches[id] == nil || values["time"] == 0 {
			continue
		}
		end := time.UnixMilli(int64(1000 * values["time"]))
		load := kube.CPULoad{From: end.Add(-time.Duration(scrape)), To: end, Cores: values["usage"], Throttled: values["throttled"], Stalled: values["stalled"]}
		if shortage, ok := r.watches[id].Add(load); ok {
			r.pending = append(r.pending, model.Sample{ // dated now, so that it does not come before the size that it names
				Service: r.fleet.byContainer[id].Name, Replica: id.pod.name, Metric: model.MetricOf(shortage.Kind), Time: now,
				Value: float64(shortage.CPUMillis) / 1000,
			})
		}
	}
	return nil
}
