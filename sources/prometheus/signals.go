package prometheus

import (
	"context"
	"fmt"
	"maps"
	"math"
	"slices"
	"time"

	"github.com/prometheus/common/model"
)

// This file finds new OOM kills and evictions, which are called signals. The server evaluates a service at once when it gets one.
// signalReader.read works in three steps:
//  1. Cheap queries find the candidates: containers that may have a signal. The value of a candidate is a Unix time, which rises whenever
//     there may be a new signal. A candidate whose time is not after its entry in signalReader.handled is skipped.
//  2. The raw samples of each killed container (a timeline) tell when it was killed, and at which memory limit.
//  3. The caller calls commit when it has dealt with the signals. That copies the candidates' times to handled.
//
// For example, a container is killed at 10:00:05. The query returns that time in every read from then on, but only the first read finds it
// after handled. A second kill at 10:03:00 raises the value, and the timeline is searched only for kills after 10:00:05.
//
// In the queries, $container and $pod stand for the labels that identify one, $real leaves out a pod's own cgroup and sandbox, and $window
// is how far back a value looks. withInit extends a query to init containers.

// The kinds of signals.
const (
	datedKills   = "OOM kills" // kube-state-metrics exports the time of the termination
	undatedKills = "OOM kills without a time"
	childKills   = "OOM kills of child processes" // the container has survived
	evictions    = "evictions"
)

const podsWithRareSignals = "pods that may have an eviction, or an OOM kill without a time"

const (
	// maxKillAge is how late a kill may first appear, such as after an outage of kube-state-metrics.
	maxKillAge = 24 * time.Hour
	// timelinesAtOnce is how many containers one query for timelines covers.
	timelinesAtOnce = 20
)

// stateSignalQueries returns the queries that find candidates in the series of kube-state-metrics. Each value is a Unix time that rises
// whenever the container may have a new signal.
//
// usual runs every few seconds for all pods, and finds the kills that have a time. rare finds evictions and kills without a time, but would
// read eleven series of each pod. So usual also includes podsWithRareSignals, and rare is asked only about the pods that this finds.
func stateSignalQueries(scrape scrapeInterval) (usual, rare map[string]string) {
	// before returns the value that a series had before the window.
	before := func(selector string) string {
		return withInit("last_over_time(" + selector + "[" + promDuration(scrape.lookback()) + "] offset $window)")
	}
	const (
		lastKill  = `kube_pod_container_status_last_terminated_reason{reason="OOMKilled"}`
		finalKill = `kube_pod_container_status_terminated_reason{reason="OOMKilled"}`
		restarts  = "kube_pod_container_status_restarts_total"
		failed    = `kube_pod_status_phase{phase="Failed"}`
		evicted   = `kube_pod_status_reason{reason="Evicted"}`
	)
	// This takes the highest time of termination in the window and not the last one. A restart of all containers of the pod replaces the
	// last state by one that has no time, and would hide the kill.
	terminated := "max by ($container) (" + withInit("max_over_time(kube_pod_container_status_last_terminated_timestamp[$window])") + ")"
	// The series of a replaced pod has another uid, so they are compared before they are aggregated.
	restarted := fmt.Sprintf("max by ($container) (%[1]s > 0 unless %[1]s == %[2]s) or max by ($container) (%[3]s > 0)",
		withInit("last_over_time("+restarts+"[$window])"), before(restarts), restartsWithin("$window"))
	// Without the time of the termination, a kill shows in one of three ways:
	//   - killedAgain: the container has restarted, and its last reason is an OOM kill.
	//   - killedFirst: that reason has newly appeared, and there is no restart counter.
	//   - killedForGood: the pod has newly failed with an OOM-killed container.
	killedAgain := fmt.Sprintf("%s == 1 and (%s) unless %s", lastInWindow(lastKill), restarted, terminated)
	killedFirst := fmt.Sprintf("%s == 1 unless on ($container) %s unless %s unless %s",
		lastInWindow(lastKill), before(lastKill), lastInWindow(restarts), terminated)
	killedForGood := fmt.Sprintf("%s == 1 and on ($pod) (last_over_time(%s[$window]) == 1 unless %s == 1)",
		lastInWindow(finalKill), failed, before(failed))
	usual = map[string]string{
		datedKills: terminated + " and " + lastInWindow(lastKill) + " == 1",
		podsWithRareSignals: fmt.Sprintf("count by ($pod) ((%s == 1 unless %s) or %s == 1 or max by ($pod) (%s == 1))",
			lastInWindow(lastKill), terminated, lastInWindow(finalKill), evicted),
	}
	return usual, map[string]string{
		undatedKills: fmt.Sprintf("time() * ((%s) or (%s) or (%s))", killedAgain, killedFirst, killedForGood),
		evictions: fmt.Sprintf("max by ($pod) (timestamp(%[1]s) and %[1]s == 1) unless max by ($pod) (%[2]s) == 1",
			evicted, before(evicted)),
	}
}

// childKillsQuery finds the containers whose counter of OOM events has risen, which also shows the kill of a child process. Its values are
// like those of stateSignalQueries.
const childKillsQuery = `max by ($container) ((timestamp(container_oom_events_total{$real}) or time() + 0 * last_over_time(container_oom_events_total{$real}[$window]))
	and (last_over_time(container_oom_events_total{$real}[$window]) > 0
		unless last_over_time(container_oom_events_total{$real}[$window]) == last_over_time(container_oom_events_total{$real}[%s] offset $window)))`

// signal is an OOM kill or an eviction.
type signal struct {
	candidate
	time     time.Time
	earliest time.Time             // the earliest time at which it may have happened
	timeline *timeline             // nil for an eviction
	usage    map[containerID]int64 // the last working sets of evicted pods
}

// candidate is a container that may have a new signal of one kind.
type candidate struct {
	kind      string
	container containerID // an eviction has only the pod
}

// signalReader finds new signals.
type signalReader struct {
	*Prometheus
	begin   time.Time               // older signals are ignored
	handled map[candidate]time.Time // up to when the signals of each candidate have been reported
}

// read returns the signals that have appeared between two times, oldest first. It returns them again until commit is called.
//
// It first keeps the candidates whose value is newer than what has been handled. An eviction is a signal at once. For kills it then reads
// the timelines, in batches, and takes the kills from those. commit records how far each candidate has been handled.
func (r *signalReader) read(ctx context.Context, from, to time.Time) (signals []signal, commit func(), err error) {
	scrape, err := r.kubeState.between(ctx, from, to)
	if err != nil {
		return nil, nil, err
	}
	lookback := max(scrape, r.cadvisor.last()).lookback()
	answers, err := r.askForCandidates(ctx, scrape, from, to, lookback)
	if err != nil {
		return nil, nil, err
	}
	oldest := later(r.begin, from.Add(-maxKillAge))
	found := map[candidate]time.Time{}
	var killed []candidate
	for kind, matrix := range answers {
		for _, series := range matrix {
			c, newest := candidate{kind, containerOf(series.Metric)}, time.UnixMilli(int64(math.Round(1000*last(series))))
			if _, isRepeat := found[c]; isRepeat || !newest.After(later(oldest, r.handled[c])) {
				continue
			}
			if kind == undatedKills && newest.Sub(r.handled[c]) < time.Duration(scrape) { // there is no new scrape yet
				continue
			}
			found[c] = newest
			if kind != evictions {
				killed = append(killed, c)
			} else if r.handled[c].Before(from.Add(-lookback)) && time.Since(from) < historyAfter {
				// The query shows an eviction for a whole lookback, so only the first sight counts. Evictions in history are left out.
				signals = append(signals, signal{candidate: c, time: newest})
			}
		}
	}
	r.addUsageAtEviction(ctx, signals, to, lookback)
	for batch := range slices.Chunk(killed, timelinesAtOnce) {
		// The timelines begin early enough to show a resize that may not have taken effect by the time of the kill.
		timelines, err := r.readTimelines(ctx, batch, from.Add(-lookback-resizeTimeout), to)
		if err != nil {
			return nil, nil, err
		}
		for _, c := range batch {
			t, after := timelines[c.container], later(oldest, r.handled[c])
			switch c.kind {
			case datedKills:
				// The series with the time may have just appeared. Do not repeat a kill that was already reported without its time.
				after = later(after, r.handled[candidate{undatedKills, c.container}])
				for _, when := range t.kills(after, found[c]) {
					signals = append(signals, signal{candidate: c, time: when, earliest: when, timeline: t})
				}
			case undatedKills:
				for _, kill := range t.undatedKills(after) {
					signals = append(signals, signal{candidate: c, time: kill.scraped, earliest: kill.earliest, timeline: t})
				}
				// The value of this kind is only the time of the query. Kills are handled as far as the scrapes reach.
				found[c] = later(after, t.lastScrape())
			case childKills:
				for _, when := range t.childKills(after, found[c], lookback) {
					signals = append(signals, signal{candidate: c, time: when, earliest: when, timeline: t})
				}
				if len(t.oomEvents) == 0 { // the query failed, so the next round has to look again
					delete(found, c)
				}
			}
		}
	}
	slices.SortFunc(signals, func(a, b signal) int { return a.time.Compare(b.time) })
	return signals, func() {
		maps.DeleteFunc(r.handled, func(_ candidate, newest time.Time) bool { return newest.Before(oldest) })
		maps.Copy(r.handled, found)
	}, nil
}

// addUsageAtEviction adds the highest working sets that cAdvisor has recently shown for evicted pods. The kubelet's message has the exact
// usage, but Prometheus does not have that message, and its scrapes may have missed the peak. If the query fails, the evictions are
// reported without usage, and still stop a scale-down.
func (r *signalReader) addUsageAtEviction(ctx context.Context, evicted []signal, to time.Time, lookback time.Duration) {
	var pods []string
	for _, s := range evicted {
		pods = append(pods, s.container.pod.name)
	}
	if len(pods) == 0 {
		return
	}
	query := fmt.Sprintf("max by ($container) (max_over_time(container_memory_working_set_bytes{$real, pod=~%q}[$window]))", anyOf(pods))
	answer, _ := r.askCadvisor(ctx, "usage of evicted pods", query, to, lookback)
	usage := map[containerID]int64{}
	for _, series := range answer {
		usage[containerOf(series.Metric)] = int64(last(series))
	}
	for i := range evicted {
		evicted[i].usage = usage
	}
}

func (r *signalReader) askForCandidates(
	ctx context.Context, scrape scrapeInterval, from, to time.Time, lookback time.Duration,
) (map[string]model.Matrix, error) {
	window := to.Sub(from) + lookback
	usual, rare := stateSignalQueries(scrape)
	found, err := r.ask(ctx, usual, at(to), window)
	if err != nil {
		return nil, err
	}
	answers, err := r.askAboutPods(ctx, podNames(found[podsWithRareSignals]), rare, at(to), window)
	if err != nil {
		return nil, err
	}
	answers[datedKills] = found[datedKills]
	if to.Sub(from) < r.Interval {
		return answers, nil
	}
	// This query reads a series of every container, so it runs less often.
	answers[childKills], err = r.askCadvisor(ctx, childKills, fmt.Sprintf(childKillsQuery, promDuration(lookback)), to, window)
	r.Monitor.SetWarning(childKills, err)
	return answers, nil
}
