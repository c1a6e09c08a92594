package prometheus

import (
	"context"
	"maps"
	"math"
	"slices"
	"time"

	"github.com/prometheus/common/model"
)

// The kinds of signals.
const (
	containerKills = "OOM kills"
	childKills     = "OOM kills of child processes"
	evictions      = "evictions"
)

const (
	// maxKillAge is how late a kill may first appear, such as after an outage of kube-state-metrics.
	maxKillAge = 24 * time.Hour
	// timelinesAtOnce is how many containers one query for timelines covers.
	timelinesAtOnce = 20
)

// signalQueries find the containers that may have a signal. Each value is a Unix time that rises whenever there may be a new one.
var signalQueries = map[string]string{
	containerKills: `max by ($container) (last_over_time({__name__=~"kube_pod_(init_)?container_status_last_terminated_timestamp"}[$window]))
		and max by ($container) (last_over_time({__name__=~"kube_pod_(init_)?container_status_last_terminated_reason", reason="OOMKilled"}[$window])) == 1`,
	childKills: `max by ($container) ((timestamp(container_oom_events_total{$real}) or time() + 0 * last_over_time(container_oom_events_total{$real}[$window]))
		and (last_over_time(container_oom_events_total{$real}[$window]) > 0
			unless last_over_time(container_oom_events_total{$real}[$window]) == container_oom_events_total{$real} offset $window))`,
	evictions: `max by ($pod) (timestamp(kube_pod_status_reason{reason="Evicted"}) and kube_pod_status_reason{reason="Evicted"} == 1)
		unless max by ($pod) (kube_pod_status_reason{reason="Evicted"} offset $window) == 1`,
}

// signal is an OOM kill or an eviction.
type signal struct {
	candidate
	time     time.Time
	timeline *timeline // nil for an eviction
}

type candidate struct {
	kind      string
	container containerID // an eviction has only the pod
}

// signalReader finds new signals.
type signalReader struct {
	*Prometheus
	begin   time.Time               // older signals are ignored
	handled map[candidate]time.Time // up to when
}

// read returns the signals that have appeared between two times, oldest first. It returns them again until commit is called.
func (r *signalReader) read(ctx context.Context, from, to time.Time) (signals []signal, commit func(), err error) {
	answers, err := r.askForCandidates(ctx, from, to)
	if err != nil {
		return nil, nil, err
	}
	oldest := later(r.begin, from.Add(-maxKillAge))
	found := map[candidate]time.Time{}
	var killed []candidate
	for kind, matrix := range answers {
		for _, series := range matrix {
			c, newest := candidate{kind, containerOf(series.Metric)}, time.UnixMilli(int64(math.Round(1000*last(series))))
			if !newest.After(later(oldest, r.handled[c])) {
				continue
			}
			found[c] = newest
			if kind != evictions {
				killed = append(killed, c)
			} else if r.handled[c].Before(from.Add(-lookback)) && time.Since(from) < historyAfter {
				signals = append(signals, signal{candidate: c, time: newest})
			}
		}
	}
	for batch := range slices.Chunk(killed, timelinesAtOnce) {
		timelines, err := r.readTimelines(ctx, batch, from.Add(-lookback-resizeTimeout), to)
		if err != nil {
			return nil, nil, err
		}
		for _, c := range batch {
			t, after := timelines[c.container], later(oldest, r.handled[c])
			times := t.kills(after, found[c])
			if c.kind == childKills {
				times = t.childKills(after, found[c])
				if len(t.oomEvents) == 0 { // the query failed, so the next round has to look again
					delete(found, c)
				}
			}
			for _, when := range times {
				signals = append(signals, signal{c, when, t})
			}
		}
	}
	slices.SortFunc(signals, func(a, b signal) int { return a.time.Compare(b.time) })
	return signals, func() {
		maps.DeleteFunc(r.handled, func(_ candidate, newest time.Time) bool { return newest.Before(oldest) })
		maps.Copy(r.handled, found)
	}, nil
}

func (r *signalReader) askForCandidates(ctx context.Context, from, to time.Time) (map[string]model.Matrix, error) {
	window := to.Sub(from) + lookback
	queries := maps.Clone(signalQueries)
	delete(queries, childKills)
	answers, err := r.ask(ctx, queries, at(to), window)
	if err != nil || to.Sub(from) < r.Interval {
		return answers, err
	}
	// This query reads a series of every container, so it runs less often.
	answers[childKills], err = r.askCadvisor(ctx, childKills, signalQueries[childKills], to, window)
	r.Monitor.SetWarning(childKills, err)
	return answers, nil
}
