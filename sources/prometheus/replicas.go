package prometheus

import (
	"context"
	"fmt"
	"slices"
	"time"

	promapi "github.com/prometheus/client_golang/api/prometheus/v1"
	"github.com/prometheus/common/model"
)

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

// countsPods reports whether only its pods tell how many replicas a workload has.
func (w *workload) countsPods() bool { return !w.declared || w.RunsJobs() }

// readDesiredReplicas finds out when the specs of the workloads changed within the span of the fleet.
func (p *Prometheus) readDesiredReplicas(ctx context.Context, f *fleet) error {
	if f.to.Sub(f.from) < 2*replicaResolution || len(f.workloads) == 0 {
		return nil
	}
	const name = "changes of replicas"
	now := desiredReplicas(f.scrape.current)
	before := desiredReplicas(func(series string) string { return f.scrape.currentAt(series, " offset $step") })
	first, err := p.askOne(ctx, name, now, f.from, 0)
	if err != nil {
		return err
	}
	span := promapi.Range{Start: f.from.Add(replicaResolution), End: f.to, Step: replicaResolution}
	changed, err := p.ask(ctx, map[string]string{name: fmt.Sprintf("%[1]s unless %[1]s == %[2]s", now, before)}, span, 0)
	if err != nil {
		return err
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

// countPods finds out how many live pods the workloads without desired replicas had, and have.
func (p *Prometheus) countPods(ctx context.Context, f *fleet) error {
	const first, final = "first minutes of pods", "last minutes of pods"
	var namespaces []string
	for _, w := range f.workloads {
		if w.countsPods() && len(w.pods) > 0 {
			namespaces = append(namespaces, w.Namespace)
		}
	}
	var answers map[string]model.Matrix
	if len(namespaces) > 0 {
		times := fmt.Sprintf("((time() * %s)[$window:%s])", livePodsQuery(f.scrape, fmt.Sprintf("namespace=~%q", anyOf(namespaces))), promDuration(replicaResolution))
		var err error
		answers, err = p.ask(ctx, map[string]string{first: "min_over_time" + times, final: "max_over_time" + times}, at(f.to), f.window())
		if err != nil {
			return err
		}
	}
	f.eachPod(answers[first], func(p *pod, series *model.SampleStream) { p.firstLive = time.Unix(int64(last(series)), 0) })
	f.eachPod(answers[final], func(p *pod, series *model.SampleStream) { p.lastLive = time.Unix(int64(last(series)), 0) })
	for _, w := range f.workloads {
		if !w.countsPods() {
			continue
		}
		changes := f.livePodsOf(w)
		if w.RunsJobs() {
			changes = withoutPauses(changes, f.to)
		}
		// Earlier counts lack the pods that had ended before the window.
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
	return nil
}

// livePodsOf returns how the number of a workload's live pods changed, oldest first.
func (f *fleet) livePodsOf(w *workload) []replicaChange {
	var events []replicaChange // +1 and -1
	for _, id := range w.pods {
		p := f.pods[id]
		start := f.to
		for _, t := range []time.Time{p.created, p.firstLive} {
			if !t.IsZero() {
				start = earlier(start, t)
			}
		}
		switch {
		case p.live:
			events = append(events, replicaChange{start, 1})
		case start.Before(f.to): // a pod that no scrape has seen alive ran for a moment
			end := earlier(later(start, p.lastLive).Add(replicaResolution), f.to)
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

// withoutPauses keeps a drop in replicas only once it has lasted for minSleep.
func withoutPauses(changes []replicaChange, now time.Time) []replicaChange {
	var kept []replicaChange
	var current int32
	for i, change := range changes {
		if change.replicas < current {
			end := change.time.Add(minSleep)
			if end.After(now) {
				continue
			}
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
