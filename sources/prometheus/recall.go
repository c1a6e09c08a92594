package prometheus

import (
	"cmp"
	"context"
	"fmt"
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

// The server keeps a service's memory above a past OOM kill, and above a scale-down that was undone, for much longer than it looks at
// usage. A source that starts with empty tables would not know of those events. So its first import also reads the time before the history
// of usage, as far back as --recall says, but coarsely: one size a day, and the OOM kills with their sizes. recall takes these steps:
//  1. recallSpan collects a pastSize for each container and day, and one for each kill. servicesOfPast tells which of today's services a
//     container of that time belongs to.
//  2. inOrder reduces those to one size for each service and time.
//  3. queuePast turns them into a row for each change of size, and a signal for each kill.
//  4. startsAfterScaleDowns records when a pod has first started with each lowered memory.
//
// For example, the daily limits are 2Gi, 2Gi, 1Gi, 1Gi and 2Gi, with a kill on the fourth day. That gives three rows (2Gi, 1Gi, 2Gi), and
// one kill at 1Gi.
//
// A service is one container of a workload, and a fleet is a snapshot of all workloads and pods. To queue a size or a kill is to add it to
// the reader's pending lists, which are stored later. In the queries, $container and $pod stand for the labels that identify one, $window
// is how far back a value looks, and $age is that in seconds.

const (
	day          = 24 * time.Hour
	recallAtOnce = 7 * day

	killedPods = "pods with OOM kills"
)

// pastSize is what a container of a service had at one time.
type pastSize struct {
	kube.Resources
	time     time.Time
	pod      string
	created  float64 // of the pod, if Prometheus knows
	isKilled bool
}

// recallOnce calls recall during the first import, when the present services are known. It does nothing afterwards.
func (r *stateReader) recallOnce(ctx context.Context) error {
	if !r.isImporting() || r.hasRecalled {
		return nil
	}
	until := r.signals.begin // From there on, the usual reads find the kills.
	if r.mustRecall {
		return r.recall(ctx, until)
	}
	// A source that keeps running tries once, for a limited time, and only warns of a failure, because new OOM kills wait meanwhile.
	ctx, cancel := context.WithTimeout(ctx, maxHistoryWait)
	defer cancel()
	r.hasRecalled = true
	r.Monitor.SetWarning("recall", r.recall(ctx, until))
	return nil
}

// recall queues the sizes and kills of the present services from before the given time. With an error, it queues those that it has read. It
// reads backwards, a week at a time.
func (r *stateReader) recall(ctx context.Context, until time.Time) (err error) {
	present, past := r.catalog.getPresent(), map[*service][]pastSize{}
	for to, length := until, recallAtOnce; err == nil && time.Since(to) < r.Recall; {
		switch err = r.recallSpan(ctx, present, to.Add(-length), to, past); {
		case err == nil:
			to = to.Add(-length)
		case length > day: // A week may be too much for Prometheus.
			length, err = day, nil
		default:
			err = fmt.Errorf("OOM kills and sizes from before %s are unknown, and a shorter --recall does without them: %w", recommender.Date(to), err)
		}
	}
	var rows []model.Service
	starts := map[string][]recommender.Slot{}
	for s, sizes := range past {
		sizes = inOrder(sizes)
		// If another source reports the service's present size, these rows may only be stored as its past.
		if s.hasOtherSource {
			r.pendingPast = append(r.pendingPast, r.queuePast(s, sizes)...)
		} else {
			rows = append(rows, r.queuePast(s, sizes)...)
		}
		// Only slots before until are kept. A later one, which has no usage, would replace a stored slot that has.
		if slots := slices.DeleteFunc(startsAfterScaleDowns(sizes), func(slot recommender.Slot) bool { return slot.Start >= until.Unix() }); len(slots) > 0 {
			starts[s.Name] = slots
		}
	}
	r.pendingSizes, r.pendingStarts = append(rows, r.pendingSizes...), starts
	return err
}

func pastSizeQueries() map[string]string {
	// If the limit has changed within a step, a kill counts at the lower one. At the higher one, the service would be raised for nothing.
	lowest := func(series string) string {
		return "min by ($container, resource) (" + withInit("min_over_time("+series+`{resource=~"cpu|memory"}[$window])`) + ")"
	}
	return map[string]string{
		podOwners: podOwnersQuery, podStarts: podStartsQuery,
		requests: lowest("kube_pod_container_resource_requests"), limits: lowest("kube_pod_container_resource_limits"),
	}
}

// pastKillsQuery returns the containers that were OOM-killed within a step. Its three alternatives are:
//   - The restart counter has risen, and the last termination was an OOM kill.
//   - A container that has never restarted, as in a job, has newly ended with an OOM kill.
//   - cAdvisor's counter of OOM events has risen, which also shows the kill of a child process.
func pastKillsQuery() string {
	seen := func(series, offset string) string {
		return "max by ($container) (" + withInit("last_over_time("+series+"[$window]"+offset+")") + ")"
	}
	const before = " offset $step"
	// rose matches a counter that is higher than a step before, or that is above 0 in a pod that is new.
	rose := func(counter string) string {
		return fmt.Sprintf("(%[1]s > %[2]s or (%[1]s > 0 unless %[2]s and on ($pod) time() - last_over_time(kube_pod_created[$window]) < $age))",
			seen(counter, ""), seen(counter, before))
	}
	const restarts, ended = "kube_pod_container_status_restarts_total", `kube_pod_container_status_terminated_reason{reason="OOMKilled"}`
	return fmt.Sprintf("(%s == 1 and %s) or (%s == 1 unless %s == 1 unless %s > 0) or %s",
		seen(`kube_pod_container_status_last_terminated_reason{reason="OOMKilled"}`, ""), rose(restarts),
		seen(ended, ""), seen(ended, before), seen(restarts, ""), rose("container_oom_events_total{$real}"))
}

// recallSpan adds the sizes and kills of some whole days. It first asks for the sizes of each day. It then finds the pods that had any OOM
// kill, the ten minutes in which each kill happened, and the sizes at those times.
func (r *stateReader) recallSpan(ctx context.Context, present *fleet, from, to time.Time, past map[*service][]pastSize) error {
	const anyPods = "pods"
	queries := pastSizeQueries()
	queries[setOwners], queries[jobOwners], queries[livePods] = setOwnersQuery, jobOwnersQuery, livePodsQuery(present.scrape.inHistory())
	queries[anyPods] = anyPodsQuery
	daily, err := r.ask(ctx, queries, promapi.Range{Start: from.Add(day), End: to, Step: day}, present.scrape.lookback())
	if err != nil {
		return err
	}
	for _, series := range daily[anyPods] {
		r.noteHistory(series.Values[0].Timestamp.Time())
	}
	services, live := present.servicesOfPast(daily), valuesOf(daily[livePods])
	for at, entry := range sizesOf(daily) {
		if s := services[at.container]; s != nil && live[at.ofPod()] > 0 { // A pod that has ended keeps an old size for months.
			past[s] = append(past[s], entry)
		}
	}

	reasons := withInit(`last_over_time(kube_pod_container_status_last_terminated_reason{reason="OOMKilled"}[$window])`)
	anyKill := reasons + " or " + strings.ReplaceAll(reasons, "status_last_", "status_") + " or max_over_time(container_oom_events_total{$real}[$window]) > 0"
	killed, err := r.askOne(ctx, killedPods, "count by ($pod) ("+anyKill+")", to, to.Sub(from))
	if err != nil {
		return err
	}
	span := promapi.Range{Start: from.Add(recommender.SlotLength), End: to, Step: recommender.SlotLength}
	window := span.Step + present.scrape.lookback()
	kills, err := r.askAboutPods(ctx, podNames(killed), map[string]string{killedPods: pastKillsQuery()}, span, window)
	if err != nil || len(kills[killedPods]) == 0 {
		return err
	}
	atKills, err := r.askAboutPods(ctx, podNames(kills[killedPods]), pastSizeQueries(), span, window)
	if err != nil {
		return err
	}
	atKills[setOwners], atKills[jobOwners] = daily[setOwners], daily[jobOwners]
	services, sizes := present.servicesOfPast(atKills), sizesOf(atKills)
	for at := range valuesOf(kills[killedPods]) {
		// A kill is dated at the beginning of its step, so that it never counts at a later limit.
		if s, entry := services[at.container], sizes[at]; s != nil {
			entry.time, entry.pod, entry.isKilled = at.time.Time().Add(-span.Step), at.container.pod.name, true
			past[s] = append(past[s], entry)
		}
	}
	return nil
}

func (m moment) ofPod() moment { return moment{containerID{pod: m.container.pod}, m.time} }

// servicesOfPast returns the present service of each container of earlier pods.
func (f *fleet) servicesOfPast(answers map[string]prommodel.Matrix) map[containerID]*service {
	then := &fleet{clusterName: f.clusterName, workloads: map[kube.Ref]*workload{}, pods: map[podID]*pod{}}
	for ref, w := range f.workloads {
		then.addWorkload(ref).declared = w.declared
	}
	then.addWorkloads(answers)
	services := map[containerID]*service{}
	for _, s := range f.services {
		// Leave out a service whose name several workloads have. Also leave out the services for single node pools of a DaemonSet (s.whole
		// is set), which inherit the past of the service for the whole DaemonSet.
		if s.workload.exists && s.Conflict == "" && s.whole == nil {
			for _, id := range then.workloads[s.workload.Ref].pods {
				services[containerID{id, s.Workload.GetContainer()}] = s
			}
		}
	}
	return services
}

// sizesOf returns what the answers to pastSizeQueries say.
func sizesOf(answers map[string]prommodel.Matrix) map[moment]pastSize {
	all, created := map[moment]pastSize{}, valuesOf(answers[podStarts])
	for _, name := range []string{requests, limits} {
		for _, series := range answers[name] {
			for i, point := range series.Values {
				at, upToPoint := moment{containerOf(series.Metric), point.Timestamp}, &prommodel.SampleStream{Metric: series.Metric, Values: series.Values[:i+1]}
				entry := all[at]
				entry.time, entry.pod, entry.created = at.time.Time(), at.container.pod.name, created[at.ofPod()]
				if name == requests {
					setAmount(upToPoint, &entry.CPURequest, &entry.MemoryRequest)
				} else {
					setAmount(upToPoint, &entry.CPULimit, &entry.MemoryLimit)
				}
				all[at] = entry
			}
		}
	}
	return all
}

// inOrder returns one size for each time, oldest first. Of several pods, one that was killed counts, and else the largest.
func inOrder(sizes []pastSize) []pastSize {
	rank := func(s pastSize) int {
		if s.isKilled {
			return 0
		}
		return 1
	}
	slices.SortFunc(sizes, func(a, b pastSize) int {
		return cmp.Or(a.time.Compare(b.time), rank(a)-rank(b), cmp.Compare(b.MemoryLimit, a.MemoryLimit), cmp.Compare(b.MemoryRequest, a.MemoryRequest),
			cmp.Compare(b.CPURequest, a.CPURequest), cmp.Compare(a.created, b.created), cmp.Compare(a.pod, b.pod))
	})
	return slices.CompactFunc(sizes, func(a, b pastSize) bool { return a.time.Equal(b.time) })
}

// startsAfterScaleDowns finds, for each scale-down of memory, the first new pod that has had the lower size. It reports that pod's start as
// a slot (a record for ten minutes of usage) that has no usage, and only says Starting.
//
// A start may need more memory than normal work, so the server treats a scale-down as unproven until a pod has started with the lower size.
// Without these slots, any OOM kill months later would revert the scale-down.
func startsAfterScaleDowns(sizes []pastSize) (slots []recommender.Slot) {
	awaitsStart := false
	for i := 1; i < len(sizes); i++ {
		entry, before := sizes[i], sizes[i-1]
		awaitsStart = awaitsStart || cmp.Or(entry.MemoryLimit, entry.MemoryRequest) < cmp.Or(before.MemoryLimit, before.MemoryRequest)
		// The server counts only a start that is at least StartTime after the scale-down, so the slot is dated that much later.
		if awaitsStart && (entry.pod != before.pod || entry.created != before.created) {
			slots, awaitsStart = append(slots, recommender.Slot{Start: entry.time.Add(recommender.StartTime).Truncate(recommender.SlotLength).Unix(), Starting: true}), false
		}
	}
	return slots
}

// queuePast queues the kills of a service, and returns the rows of its sizes.
func (r *stateReader) queuePast(s *service, sizes []pastSize) (rows []model.Service) {
	for _, entry := range sizes {
		row := s.Service
		// The row is dated just before the kill, which counts only at a limit that the service had by then. Who set the size (Origin) is
		// unknown. WithoutNudges removes the few bytes that Tidemark's agent adds to make the kubelet apply a limit again.
		row.Time, row.Asleep, row.Origin = entry.time.Add(-2*time.Second), false, ""
		row.Size = size.Size{CPUMillis: entry.CPURequest, MemoryBytes: kube.WithoutNudges(entry.MemoryRequest), Replicas: max(s.Size.Replicas, 1)}
		if row.Limits.Known {
			row.Limits.CPUMillis, row.Limits.MemoryBytes = entry.CPULimit, kube.WithoutNudges(entry.MemoryLimit)
		}
		if entry.MemoryRequest > 0 && (len(rows) == 0 || !row.Equal(rows[len(rows)-1])) {
			rows = append(rows, row)
			// A job gets a second row that says that it has no pods. Otherwise it would seem to run until the next row.
			if s.workload.RunsJobs() {
				row.Time, row.Size.Replicas, row.Asleep = entry.time.Add(-time.Second), 0, true
				rows = append(rows, row)
			}
		}
		if entry.isKilled {
			r.pendingSignals = append(r.pendingSignals, model.Sample{
				Service: s.Name, Replica: entry.pod, Metric: model.MetricMemoryKill, Time: entry.time, Value: float64(max(row.Limits.MemoryBytes, 1)),
			})
		}
	}
	return rows
}
