package prometheus

import (
	"context"
	"fmt"
	"math"
	"slices"
	"time"

	promapi "github.com/prometheus/client_golang/api/prometheus/v1"
	"github.com/prometheus/common/model"

	"github.com/tidemark-project/tidemark/internal/kube"
)

// This file finds how many replicas each workload had over time, and puts that into workload.changes. There are two ways:
//   - For a Deployment, a StatefulSet or a DaemonSet, kube-state-metrics exports the desired number. readDesiredReplicas reads it.
//   - For a CronJob or a custom resource, countPods counts the live pods. It finds when each pod started and ended (readLifetimes), and
//     adds those up (livePodsOf). For a job it removes the short pauses (withoutPauses). So a CronJob that runs for one minute in every
//     five has one replica all the time, while an hourly one has none between its runs.
//
// The results go into a fleet, which is a snapshot of the workloads and pods between f.from and f.to. In the queries, $workload and $pod
// stand for the labels that identify one, and $window for how far back a value looks.

const (
	// replicaResolution is how exactly changes of replicas are dated.
	replicaResolution = time.Minute
	// minSleep is the shortest pause between two runs of a job that is recorded.
	minSleep = 10 * time.Minute
)

// replicaChange is how many replicas a workload has from a time on.
type replicaChange struct {
	time     time.Time
	replicas int32
}

// desiredReplicas returns a query for the replicas in the workloads' specs. value makes a query from the name of a series.
func desiredReplicas(value func(series string) string) string {
	return fmt.Sprintf("max by ($workload) (%s or %s or %s)",
		value(declaringSeries["Deployment"]), value(declaringSeries["StatefulSet"]), value(declaringSeries["DaemonSet"]))
}

// countsPods reports whether only its pods tell how many replicas a workload has. That is so if it runs Jobs, or if kube-state-metrics has
// no series for it (it is not declared).
func (w *workload) countsPods() bool { return !w.declared || w.RunsJobs() }

// readDesiredReplicas finds out when the specs of the workloads changed within the span of the fleet. It reads the replicas at the
// beginning, finds the namespaces in which any have changed, and asks only about those minute by minute.
func (p *Prometheus) readDesiredReplicas(ctx context.Context, f *fleet) error {
	if f.to.Sub(f.from) < 2*replicaResolution || len(f.workloads) == 0 {
		return nil
	}
	const name = "changes of replicas"
	first, err := p.askOne(ctx, name, desiredReplicas(f.scrape.current), f.from, 0)
	if err != nil {
		return err
	}
	namespaces, err := p.namespacesWithChanges(ctx, f, first)
	if err != nil {
		return err
	}
	var changed map[string]model.Matrix
	if len(namespaces) > 0 {
		// The query repeats the matcher up to this often. If that would make the query too long, it asks about all namespaces.
		const mostSelectors = 18
		matcher := fmt.Sprintf("{namespace=~%q}", anyOf(namespaces))
		if len(matcher) > maxMatcherBytes/mostSelectors {
			matcher = ""
		}
		replicas := func(offset string) string {
			return desiredReplicas(func(series string) string { return f.scrape.currentAt(series+matcher, offset) })
		}
		span := promapi.Range{Start: f.from.Add(replicaResolution), End: f.to, Step: replicaResolution}
		changed, err = p.ask(ctx, map[string]string{name: fmt.Sprintf("%[1]s unless %[1]s == %[2]s", replicas(""), replicas(" offset $step"))}, span, 0)
		if err != nil {
			return err
		}
	}
	for _, series := range slices.Concat(first, changed[name]) {
		if w := f.workloads[f.subjectOf(series.Metric)]; w != nil && !w.countsPods() {
			for _, point := range series.Values {
				w.changes = append(w.changes, replicaChange{point.Timestamp.Time(), int32(point.Value)})
			}
		}
	}
	return nil
}

// namespacesWithChanges returns the namespaces in which a workload is new or has had other replicas than at the fleet's beginning.
func (p *Prometheus) namespacesWithChanges(ctx context.Context, f *fleet, first model.Matrix) (namespaces []string, err error) {
	const highest, lowest = "highest replicas", "lowest replicas"
	// desiredReplicas aggregates with max, so the lowest values are negated, and math.Abs restores them.
	extremes, err := p.ask(ctx, map[string]string{
		highest: desiredReplicas(func(series string) string { return "max_over_time(" + series + "[$window])" }),
		lowest:  desiredReplicas(func(series string) string { return "-min_over_time(" + series + "[$window])" }),
	}, at(f.to), f.to.Sub(f.from))
	began := map[kube.Ref]float64{}
	for _, series := range first {
		began[f.subjectOf(series.Metric)] = last(series)
	}
	for _, series := range slices.Concat(extremes[highest], extremes[lowest]) {
		ref := f.subjectOf(series.Metric)
		if replicas, ok := began[ref]; !ok || replicas != math.Abs(last(series)) {
			namespaces = append(namespaces, ref.Namespace)
		}
	}
	return namespaces, err
}

// countPods finds out how many live pods the workloads without desired replicas had, and have.
func (p *Prometheus) countPods(ctx context.Context, f *fleet) error {
	var pods []string
	for _, w := range f.workloads {
		for _, id := range w.pods {
			if w.countsPods() {
				pods = append(pods, id.name)
			}
		}
	}
	if err := p.readLifetimes(ctx, f, pods); err != nil {
		return err
	}
	for _, w := range f.workloads {
		if !w.countsPods() {
			continue
		}
		changes := f.livePodsOf(w)
		if w.RunsJobs() {
			changes = withoutPauses(changes, f.to)
		}
		f.countReplicas(w, changes)
	}
	return nil
}

// countReplicas gives a workload its replicas, from the changes in the number of its live pods.
func (f *fleet) countReplicas(w *workload, changes []replicaChange) {
	// Counts from long before the span are too low, because they lack the pods that had ended before the window of the queries. So all
	// changes up to minSleep before the span are merged into the first entry.
	w.changes = []replicaChange{{time: f.from.Add(-minSleep)}}
	for _, change := range changes {
		if change.time.After(w.changes[0].time) {
			w.changes = append(w.changes, change)
		} else {
			w.changes[0].replicas = change.replicas
		}
	}
	w.Replicas = w.changes[len(w.changes)-1].replicas
}

// countRunSamples sets RunSamples for each workload that runs Jobs: the most scrapes of cAdvisor that one of its runs has had. With too
// few, the peak of a run may have been missed. Sizes and OOM kills must be reported even without cAdvisor, so the number stays unknown if
// the query fails.
func (p *Prometheus) countRunSamples(ctx context.Context, f *fleet) {
	var pods []string
	for _, w := range f.workloads {
		for _, id := range w.pods {
			if w.RunsJobs() {
				pods = append(pods, id.name)
			}
		}
	}
	ctx, cancel := context.WithTimeout(ctx, cadvisorTimeout(f.to))
	defer cancel()
	const name, query = "samples of jobs", "max by ($pod) (count_over_time(container_memory_working_set_bytes{$real}[$window]))"
	answers, err := p.askAboutPods(ctx, pods, map[string]string{name: query}, at(f.to), f.window())
	if err != nil {
		return
	}
	samples := map[podID]int{}
	for _, series := range answers[name] {
		samples[podOf(series.Metric)] = int(last(series))
	}
	for _, w := range f.workloads {
		for _, id := range w.pods {
			run := f.pods[id]
			// A run that still goes on, or began before the window, has more samples than were counted. It counts only if it has enough
			// already.
			isWhole := !run.live && later(run.created, run.firstLive).After(f.to.Add(-f.window()))
			if w.RunsJobs() && (isWhole || samples[id] >= kube.MinRunSamples) {
				w.RunSamples = max(w.RunSamples, samples[id])
			}
		}
	}
}

// readLifetimes finds out from when to when the pods with some names were alive.
func (p *Prometheus) readLifetimes(ctx context.Context, f *fleet, pods []string) error {
	span := promapi.Range{Start: f.to.Add(-f.window()).Truncate(replicaResolution), End: f.to.Truncate(replicaResolution), Step: replicaResolution}
	answers, err := p.askAboutPods(ctx, pods, map[string]string{livePods: livePodsQuery(f.scrape)}, span, 0)
	if err != nil {
		return err
	}
	f.eachPod(answers[livePods], func(p *pod, series *model.SampleStream) {
		p.firstLive, p.lastLive = series.Values[0].Timestamp.Time(), series.Values[len(series.Values)-1].Timestamp.Time()
	})
	return nil
}

// lifetimeOf returns when a pod started and ended. Neither is later than the end of the fleet's span. A pod that no scrape has shown alive
// is taken to have run for replicaResolution.
func (f *fleet) lifetimeOf(p *pod) (start, end time.Time) {
	start = f.to
	for _, t := range []time.Time{p.created, p.firstLive} {
		if !t.IsZero() {
			start = earlier(start, t)
		}
	}
	if p.live {
		return start, f.to
	}
	return start, earlier(later(start, p.lastLive).Add(replicaResolution), f.to)
}

// livePodsOf returns how the number of a workload's live pods changed, oldest first.
func (f *fleet) livePodsOf(w *workload) []replicaChange {
	var events []replicaChange // +1 and -1
	for _, id := range w.pods {
		p := f.pods[id]
		switch start, end := f.lifetimeOf(p); {
		case p.live:
			events = append(events, replicaChange{start, 1})
		case start.Before(f.to):
			events = append(events, replicaChange{start, 1}, replicaChange{end, -1})
		}
	}
	slices.SortFunc(events, func(a, b replicaChange) int { return a.time.Compare(b.time) })
	var changes []replicaChange
	var count int32
	for i, event := range events {
		count += event.replicas
		if i+1 == len(events) || events[i+1].time.After(event.time) {
			changes = append(changes, replicaChange{event.time, count})
		}
	}
	return changes
}

// withoutPauses leaves out each drop in replicas that has not lasted for minSleep, such as the pause between two runs of a frequent job.
func withoutPauses(changes []replicaChange, now time.Time) []replicaChange {
	var kept []replicaChange
	var current int32
	for i, change := range changes {
		if change.replicas < current {
			end := change.time.Add(minSleep)
			if end.After(now) {
				continue
			}
			// The drop counts only down to the highest number of replicas within the next minSleep.
			for _, next := range changes[i+1:] {
				if !next.time.Before(end) {
					break
				}
				change.replicas = min(max(change.replicas, next.replicas), current)
			}
		}
		if change.replicas != current {
			kept, current = append(kept, change), change.replicas
		}
	}
	return kept
}
