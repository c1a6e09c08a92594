package poll

import (
	"context"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/tidemark-project/tidemark/clients/monitor"
)

// gracePeriod is how long a task may fail before the status shows a problem. A lost connection or a quick restart of the server should not
// raise an alarm.
const gracePeriod = 10 * time.Second

// Monitored wraps work so that its outcomes are recorded in a monitor, which serves the metrics, status and readiness of the process. Work
// that keeps failing is shown as a problem, and the first success makes the process ready. task names the work, and must be unique within
// the monitor. The monitor may be nil.
func Monitored(m *monitor.Monitor, task string, work func(context.Context) error) func(context.Context) error {
	labels := prometheus.Labels{"task": task}
	durations := m.Metrics().NewHistogram(prometheus.HistogramOpts{
		Name: "tidemark_source_poll_duration_seconds", Help: "Duration of polls.", ConstLabels: labels,
		Buckets: prometheus.ExponentialBuckets(0.01, 4, 8),
	})
	failures := m.Metrics().NewCounter(prometheus.CounterOpts{
		Name: "tidemark_source_poll_failures_total", Help: "Polls that failed.", ConstLabels: labels,
	})
	lastSuccess := m.Metrics().NewGauge(prometheus.GaugeOpts{
		Name: "tidemark_source_poll_last_success_timestamp_seconds", Help: "When a poll last succeeded.", ConstLabels: labels,
	})
	var failingSince time.Time
	return func(ctx context.Context) error {
		begin := time.Now()
		err := work(ctx)
		if ctx.Err() != nil { // A shutdown is no failure.
			return err
		}
		durations.Observe(time.Since(begin).Seconds())
		if err == nil {
			failingSince = time.Time{}
			lastSuccess.SetToCurrentTime()
			m.SetProblem(task, nil)
			m.SetReady()
			return nil
		}
		failures.Inc()
		if failingSince.IsZero() {
			failingSince = begin
		}
		if time.Since(failingSince) >= gracePeriod {
			m.SetProblem(task, err)
		}
		return err
	}
}
