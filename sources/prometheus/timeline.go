package prometheus

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	prommodel "github.com/prometheus/common/model"

	"github.com/tidemark-project/tidemark/internal/kube"
	"github.com/tidemark-project/tidemark/internal/model"
	"github.com/tidemark-project/tidemark/recommender/size/sizing"
)

// The server raises a container from the memory limit at which it was OOM-killed. Suppose that one scrape shows a limit of 1Gi, and the
// next shows 2Gi and a kill. If the kill happened at 1Gi but is reported at 2Gi, the container is raised again for nothing. So
// readTimelines reads the raw samples around a kill into a timeline, which answers two questions.
//
// When was the container killed? There is a method for each way in which a kill shows:
//   - kills uses the time of the last termination, if kube-state-metrics exports it.
//   - undatedKills does without that time, and compares the restart counter and the reason from scrape to scrape.
//   - childKills finds the kills of child processes, which only cAdvisor's counter of OOM events shows.
//
// Which limit was in force? The pod's spec alone does not tell, because a resize that is made while a container is down may not reach the
// pod's cgroup. memoryAt begins with the limit of the first scrape, and accepts each later resize only if resizeTookEffect finds evidence
// for it. In the example, a usage of 1.5Gi before the kill would be such evidence. At last, cgroupLimit may show that the kernel has
// enforced a lower limit.
//
// The agent is Tidemark's program that resizes pods. If a resize has not reached the cgroup, the agent adds one page to the memory while
// the container runs, so that the kubelet applies the limit again. That is called a nudge. A service is the same container in all pods of a
// workload, and its stored size is what was last reported for it, for example by the agent.

const (
	// resizeTimeout is how long a resize counts as not in force if nothing shows whether it is. It is twice the kubelet's longest
	// backoff, so an agent has had its chance to nudge or replace the pod.
	resizeTimeout = 10 * time.Minute
	// killDelay is how much later than the kernel's kill the container may be said to have finished.
	killDelay = 2 * time.Second
	// cadvisorDelay is how long cAdvisor may still show the old limit after a resize.
	cadvisorDelay = 30 * time.Second
)

// The series whose raw samples make a timeline. Only those show in which order a resize and a kill were scraped.
var (
	// endSeries tell how often a container has ended, if there is no time of its last termination.
	endSeries = []string{
		"kube_pod_container_status_restarts_total", "kube_pod_container_status_last_terminated_reason", "kube_pod_status_phase",
	}
	stateSeries = append([]string{
		"kube_pod_created", "kube_pod_container_resource_limits", "kube_pod_container_resource_requests", "kube_pod_container_status_running",
		"kube_pod_container_status_last_terminated_timestamp", "kube_pod_container_status_terminated_reason",
	}, endSeries...)
	cadvisorSeries = []string{
		"container_oom_events_total", "container_memory_working_set_bytes", "container_memory_max_usage_bytes", "container_spec_memory_limit_bytes",
	}
)

// timeline is what was scraped of a container around its kills.
type timeline struct {
	from      time.Time
	scrapes   []*scrape // of kube-state-metrics, oldest first
	previous  *scrape   // the last one before from, of endSeries only; nil if there is none
	oomEvents prommodel.Matrix
	usage     []prommodel.SamplePair
	// Of the pod's cgroup, which outlives the container.
	podLimit, podPeak []prommodel.SamplePair
	alone             bool // the pod has no other container
}

// scrape is the state of a container at one time.
type scrape struct {
	time       time.Time
	podCreated time.Time
	memory     sizing.Amount // in the pod's spec, with nudges
	down       bool
	restarts   int
	terminated time.Time // when it last terminated
	oomKilled  bool      // that termination was an OOM kill

	hasRestarts bool // the series exists
	podFailed   bool
	endedByOOM  bool // it is terminated now, by an OOM kill
}

// exits returns how often the container has ended.
func (s *scrape) exits() int {
	if s.down {
		return s.restarts + 1
	}
	return s.restarts
}

// readTimelines returns a timeline for each container that may have been OOM-killed. The series of cAdvisor are optional, so their failure
// is ignored.
func (p *Prometheus) readTimelines(ctx context.Context, candidates []candidate, from, to time.Time) (map[containerID]*timeline, error) {
	var namespaces, pods []string
	for _, c := range candidates {
		namespaces, pods = append(namespaces, c.container.pod.namespace), append(pods, c.container.pod.name)
	}
	// All series share these matchers. The empty alternative, as in "|memory", matches a series that does not have the label.
	matchers := fmt.Sprintf(`{namespace=~%q, pod=~%q, resource=~"|memory", reason=~"|OOMKilled", phase=~"|Failed"}`, anyOf(namespaces), anyOf(pods))
	matrix, err := p.askEach(ctx, stateSeries, "$name"+matchers+"[$window]", to, to.Sub(from))
	if err != nil {
		return nil, err
	}
	// A kill without a time shows only as a change, such as of the restart counter, so it needs the state from before the span.
	var previous prommodel.Matrix
	if slices.ContainsFunc(candidates, func(c candidate) bool { return c.kind == undatedKills }) {
		previous, err = p.askEach(ctx, endSeries, "last_over_time($name"+matchers+"[$window])", from, maxKillAge)
		if err != nil {
			return nil, err
		}
	}
	uids := map[prommodel.LabelValue]bool{}
	for _, series := range matrix {
		uids[series.Metric["uid"]] = true
	}
	previous = slices.DeleteFunc(previous, func(series *prommodel.SampleStream) bool { return !uids[series.Metric["uid"]] }) // another pod of that name
	ctx, cancel := context.WithTimeout(ctx, cadvisorTimeout(to))
	defer cancel()
	if measured, err := p.askEach(ctx, cadvisorSeries, "$name"+matchers+"[$window]", to, to.Sub(from)); err == nil {
		matrix = append(matrix, measured...)
	}
	timelines := map[containerID]*timeline{}
	for _, c := range candidates {
		t := newTimeline(c.container, from, matrix)
		if scrapes := newTimeline(c.container, from, previous).scrapes; len(scrapes) > 0 {
			t.previous = scrapes[0]
		}
		timelines[c.container] = t
	}
	return timelines, nil
}

// askEach runs a query once for each series, with its name in place of $name, and once for the corresponding series of init containers. The
// results of both have the name of the first.
func (p *Prometheus) askEach(ctx context.Context, names []string, query string, moment time.Time, window time.Duration) (prommodel.Matrix, error) {
	queries := map[string]string{}
	for _, name := range names {
		for _, name := range []string{name, strings.Replace(name, "kube_pod_container_", "kube_pod_init_container_", 1)} {
			queries[name] = strings.ReplaceAll(query, "$name", name)
		}
	}
	answers, err := p.ask(ctx, queries, at(moment), window)
	var all prommodel.Matrix
	for name, matrix := range answers {
		for _, series := range matrix {
			series.Metric[prommodel.MetricNameLabel] = prommodel.LabelValue(strings.Replace(name, "_init_", "_", 1))
		}
		all = append(all, matrix...)
	}
	return all, err
}

// newTimeline picks the series of one container and its pod out of the series of several pods.
func newTimeline(id containerID, from time.Time, matrix prommodel.Matrix) *timeline {
	t := &timeline{from: from, alone: true}
	scrapes := map[prommodel.Time]*scrape{}
	for _, series := range matrix {
		name, subject := string(series.Metric[prommodel.MetricNameLabel]), containerOf(series.Metric)
		isPodCgroup := subject.name == "" && series.Metric["image"] == "" && series.Metric["name"] == "" // the sandbox has both
		switch {
		case subject.pod != id.pod:
		case isPodCgroup && name == "container_spec_memory_limit_bytes":
			t.podLimit = append(t.podLimit, series.Values...)
		case isPodCgroup && name == "container_memory_max_usage_bytes":
			t.podPeak = append(t.podPeak, series.Values...)
		case subject != id && name != "kube_pod_created" && name != "kube_pod_status_phase": // another container of the pod
			t.alone = t.alone && !strings.HasPrefix(name, "kube_pod_")
		case name == "container_oom_events_total":
			t.oomEvents = append(t.oomEvents, series)
		case name == "container_memory_working_set_bytes" || name == "container_memory_max_usage_bytes":
			t.usage = append(t.usage, series.Values...)
		case strings.HasPrefix(name, "kube_pod_"):
			for _, point := range series.Values {
				if scrapes[point.Timestamp] == nil {
					scrapes[point.Timestamp] = &scrape{time: point.Timestamp.Time()}
				}
				scrapes[point.Timestamp].set(name, int64(point.Value))
			}
		}
	}
	t.scrapes = slices.SortedFunc(maps.Values(scrapes), func(a, b *scrape) int { return a.time.Compare(b.time) })
	// Thanos may take the series of one container from different replicas, so that their times differ.
	for i, s := range t.scrapes {
		if i > 0 && s.podCreated.IsZero() {
			s.podCreated = t.scrapes[i-1].podCreated
		}
	}
	return t
}

func (s *scrape) set(metric string, value int64) {
	switch metric {
	case "kube_pod_created":
		s.podCreated = time.Unix(value, 0)
	case "kube_pod_container_resource_requests":
		s.memory.Request = value
	case "kube_pod_container_resource_limits":
		s.memory.Limit = value
	case "kube_pod_container_status_running":
		s.down = value == 0
	case "kube_pod_container_status_restarts_total":
		s.restarts, s.hasRestarts = max(s.restarts, int(value)), true
	case "kube_pod_status_phase":
		s.podFailed = s.podFailed || value == 1
	case "kube_pod_container_status_terminated_reason":
		s.endedByOOM = value == 1
	case "kube_pod_container_status_last_terminated_timestamp":
		s.terminated = time.Unix(value, 0)
	case "kube_pod_container_status_last_terminated_reason":
		s.oomKilled = value == 1
	}
}

// kills returns when the container was OOM-killed, after one time and up to another.
func (t *timeline) kills(after, until time.Time) []time.Time {
	var times []time.Time
	var terminated time.Time
	for _, s := range t.scrapes {
		terminated = later(terminated, s.terminated)
		if s.oomKilled && terminated.After(after) && !terminated.After(until) {
			times, after = append(times, terminated), terminated
		}
	}
	return times
}

// undatedKill is a kill that kube-state-metrics gives no time of. It is dated at the first scrape that shows it, which is the same
// whenever it is read.
type undatedKill struct{ earliest, scraped time.Time }

// undatedKills returns the kills that were first scraped after a time: a restart whose reason is an OOM kill, and the kill that
// made a pod fail, after which nothing restarts.
//
// It compares each scrape with what is known of the pod from the scrapes before. The switch sets that starting point for the first scrape,
// and whenever a new pod has taken the name.
func (t *timeline) undatedKills(after time.Time) []undatedKill {
	var kills []undatedKill
	var known scrape // the most that has been seen of the pod, as the scrapes of two Prometheus may alternate
	for i, s := range t.scrapes {
		switch {
		case i == 0 && t.previous != nil && s.podCreated.Before(t.from): // The pod is older than the timeline, and its earlier state is known.
			known = *t.previous
			known.time, known.podCreated = s.time.Add(-time.Second), s.podCreated
		case i == 0 && s.podCreated.Before(t.from.Add(-maxKillAge)): // A kill that the first scrape shows may be too old to report.
			known = *s
		case i == 0 || s.podCreated.After(known.podCreated): // A new pod starts without restarts.
			known = scrape{time: s.podCreated, podCreated: s.podCreated}
		case s.podCreated.Before(known.podCreated): // a late scrape of the previous pod of that name
			continue
		}
		// Without a restart counter, only the first appearance of the reason OOMKilled shows a restart.
		restarted := s.restarts > known.restarts || (!s.hasRestarts && !known.oomKilled)
		restartedByKill := s.oomKilled && restarted && s.terminated.IsZero()
		failedByKill := s.endedByOOM && s.podFailed && !known.podFailed
		if (restartedByKill || failedByKill) && s.time.After(after) {
			kills = append(kills, undatedKill{earlier(known.time.Add(time.Second), s.time), s.time})
		}
		known.time, known.oomKilled = s.time, s.oomKilled
		known.restarts, known.podFailed = max(known.restarts, s.restarts), known.podFailed || s.podFailed
	}
	return kills
}

// lastScrape returns the time of the newest scrape of kube-state-metrics, or the zero time.
func (t *timeline) lastScrape() time.Time {
	if len(t.scrapes) == 0 {
		return time.Time{}
	}
	return t.scrapes[len(t.scrapes)-1].time
}

// childKills returns when a process was OOM-killed while its container lived on. The counter of OOM events also rises when the whole
// container is killed, and that kill must not count twice. So a rise counts only once the next scrape shows that the container has
// survived. That scrape has to be between after and until.
func (t *timeline) childKills(after, until time.Time, lookback time.Duration) []time.Time {
	var times []time.Time
	for _, series := range t.oomEvents {
		for i := range len(series.Values) - 1 {
			counted, confirmed := series.Values[i].Timestamp.Time(), series.Values[i+1].Timestamp.Time()
			before := prommodel.SamplePair{Timestamp: series.Values[i].Timestamp.Add(-time.Second)}
			if i > 0 {
				before = series.Values[i-1]
			} else if !t.startedBetween(later(t.from, counted.Add(-lookback)), counted) {
				continue // the count may be old
			}
			// The kill happened after the scrape before. Dated then, it never counts at a later limit.
			when := before.Timestamp.Time().Truncate(time.Second)
			if series.Values[i].Value > before.Value && confirmed.After(after) && !confirmed.After(until) && !t.endedBetween(when, confirmed) {
				times = append(times, when)
			}
		}
	}
	slices.SortFunc(times, time.Time.Compare)
	return slices.Compact(times)
}

// endedBetween reports whether the whole container may have been OOM-killed between two times.
func (t *timeline) endedBetween(from, to time.Time) bool {
	return len(t.kills(from.Add(-time.Second), to)) > 0 ||
		slices.ContainsFunc(t.undatedKills(from), func(kill undatedKill) bool { return kill.earliest.Before(to) })
}

func (t *timeline) startedBetween(from, to time.Time) bool {
	return slices.ContainsFunc(t.scrapes, func(s *scrape) bool {
		started := later(s.podCreated, s.terminated)
		return started.After(from) && started.Before(to)
	})
}

// memoryAt returns the memory that was in force at a kill, given the newest stored size of the service. The limit is 0 if there
// was none or it is unknown. In doubt it is the earlier one: the next kill corrects that, while a later limit would double the
// container's memory for nothing.
func (t *timeline) memoryAt(killed time.Time, stored model.Service) sizing.Amount {
	scrapes := t.scrapesOfPod(killed)
	if len(scrapes) == 0 {
		return sizing.Amount{}
	}
	inForce := scrapes[0].memory
	// If the kill was before the first scrape, an agent may have raised the limit in between. So the limit of that scrape counts only if
	// the pod is new, and one of these is true:
	//   - The service has no stored size, so no agent can have raised the pod.
	//   - The pod has less memory than its service. It then has had no more than it shows. Returning 0 would be worse, because the server
	//     would count the kill at the service's higher limit.
	first := scrapes[0]
	isNew := first.time.Sub(first.podCreated) <= maxScrapeDelay
	mayBeRaised := stored.Size.Replicas > 0 && first.memory.Limit >= stored.Limits.MemoryBytes
	if first.time.After(killed) && (mayBeRaised || !isNew) {
		return sizing.Amount{}
	}
	for i, s := range scrapes[1:] {
		before := scrapes[i]
		if before.time.After(killed) {
			break
		}
		if s.memory.Limit != before.memory.Limit && t.resizeTookEffect(before, s, killed, stored) {
			inForce = s.memory
		}
	}
	// In a pod with one container, the limit of the pod's cgroup is what the kernel has enforced. It counts if it is clearly below the
	// spec.
	if limit := t.cgroupLimit(scrapes, killed); t.alone && limit > 0 && float64(limit) < 0.99*float64(inForce.Limit) {
		inForce = sizing.Amount{Request: min(inForce.Request, limit), Limit: limit}
	}
	return sizing.Amount{Request: kube.WithoutNudges(inForce.Request), Limit: kube.WithoutNudges(inForce.Limit)}
}

// wasRaisedAfter reports whether the pod's spec had less than the given limit, and the first scrape that shows it raised to that limit is
// after the kill.
func (t *timeline) wasRaisedAfter(killed time.Time, limit int64) bool {
	scrapes := t.scrapesOfPod(killed)
	for i, s := range slices.Backward(scrapes) {
		if s.memory.Limit < limit {
			return i+1 < len(scrapes) && scrapes[i+1].time.After(killed)
		}
	}
	return false
}

// hasOneLimit reports whether all recent scrapes of a killed pod show the same limit.
func (t *timeline) hasOneLimit(killed time.Time) bool {
	scrapes := t.scrapesOfPod(killed)
	for _, s := range scrapes {
		if s.memory.Limit != scrapes[0].memory.Limit {
			return false
		}
	}
	return len(scrapes) > 0
}

// scrapesOfPod returns the recent scrapes that show the limit of the killed pod, and not of another with the same name.
func (t *timeline) scrapesOfPod(killed time.Time) []*scrape {
	var created time.Time
	for _, s := range t.scrapes {
		if !s.podCreated.After(killed) {
			created = later(created, s.podCreated)
		}
	}
	return slices.DeleteFunc(slices.Clone(t.scrapes), func(s *scrape) bool {
		return s.memory.Limit == 0 || !s.podCreated.Equal(created) || killed.Sub(s.time) > resizeTimeout
	})
}

// resizeTookEffect reports whether a resize between two scrapes was in force at a kill. One that is made while the container is down may
// never reach the pod's cgroup (kubernetes/kubernetes#138760).
func (t *timeline) resizeTookEffect(before, after *scrape, killed time.Time, stored model.Service) bool {
	switch {
	case t.exceededOldLimit(before, after, killed):
		return true
	case after.time.After(killed): // the scrapes cannot tell which came first, but the agent's report can
		reported := stored.Limits.MemoryBytes == kube.WithoutNudges(after.memory.Limit) && stored.Time.After(before.time) && stored.Time.Before(killed.Add(-killDelay))
		// The container must have been running, and this kill must be its only exit between the scrapes.
		return reported && !before.down && after.exits() <= before.exits()+1
	case after.memory.Limit < before.memory.Limit, after.memory.Limit != kube.WithoutNudges(after.memory.Limit):
		return true // In doubt the lower limit counts. And a nudge is made while the container runs, so it takes effect.
	default: // without a nudge, the container must have been running
		return !before.down && after.exits() == before.exits() && after.terminated.Equal(before.terminated)
	}
}

// exceededOldLimit reports whether cAdvisor shows that the container got more than its old limit before a kill.
func (t *timeline) exceededOldLimit(before, after *scrape, killed time.Time) bool {
	anyBetween := func(points []prommodel.SamplePair, from time.Time, above, upTo int64) bool {
		return slices.ContainsFunc(points, func(point prommodel.SamplePair) bool {
			when, bytes := point.Timestamp.Time(), int64(point.Value)
			return when.After(from) && when.Before(killed) && bytes > above && bytes <= upTo
		})
	}
	own := t.usage
	if t.alone {
		own = slices.Concat(t.usage, t.podPeak, t.podLimit)
	}
	// Look for a value above the old limit and within the new one, each with a tolerance of 1 %.
	if anyBetween(own, before.time, before.memory.Limit+before.memory.Limit/100, after.memory.Limit+after.memory.Limit/100) {
		return after.memory.Limit > before.memory.Limit
	}
	// If the pod has other containers, its peak includes their memory, and cannot be compared with this container's limit. Instead, the
	// peak must have risen by at least three quarters of the raise since the last kill at the old limit. For example, the pod's peak was
	// 1.2Gi after a kill at 1Gi. A raise to 2Gi has then taken effect if the peak has reached 1.95Gi.
	raise := after.memory.Limit - before.memory.Limit
	return raise > 0 && before.oomKilled && anyBetween(t.podPeak, before.terminated.Add(time.Second), 0, newestBetween(t.podPeak, before.time, killed)-raise*3/4)
}

// cgroupLimit returns the limit of the pod's cgroup if cAdvisor shows it, and otherwise 0. Soon after a resize it may be stale.
func (t *timeline) cgroupLimit(scrapes []*scrape, killed time.Time) int64 {
	// resized is the scrape that shows the last resize before the kill, and firstKill the first OOM kill after that.
	var resized, firstKill time.Time
	for i, s := range scrapes {
		if i > 0 && s.memory.Limit != scrapes[i-1].memory.Limit && scrapes[i-1].time.Before(killed) {
			resized, firstKill = s.time, time.Time{}
		}
		if firstKill.IsZero() && s.oomKilled && s.terminated.After(later(resized, scrapes[0].time)) {
			firstKill = s.terminated
		}
	}
	if limit := newestBetween(t.podLimit, later(resized, scrapes[0].time).Add(cadvisorDelay), killed); limit > 0 {
		return limit
	}
	// After a kill, the pod's peak is the limit that it hit. A peak that is no whole number of mebibytes means that the node ran out of
	// memory instead.
	if peak := kube.WithoutNudges(newestBetween(t.podPeak, firstKill.Add(time.Second), killed)); !firstKill.IsZero() && peak%(1<<20) == 0 {
		return peak
	}
	return 0
}

// newestBetween returns the newest value between two times, or 0.
func newestBetween(points []prommodel.SamplePair, from, to time.Time) int64 {
	var value int64
	for _, point := range points {
		if when := point.Timestamp.Time(); when.After(from) && when.Before(to) {
			from, value = when, int64(point.Value)
		}
	}
	return value
}
