package server

import (
	"slices"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/collectors"

	"github.com/tidemark-project/tidemark/recommender/reason"
	"github.com/tidemark-project/tidemark/server/internal/queue"
	"github.com/tidemark-project/tidemark/server/internal/state"
	"github.com/tidemark-project/tidemark/server/internal/summary"
)

// registerMetrics registers the gauges whose values are read at each scrape.
func (s *Server) registerMetrics() {
	s.registry.MustRegister(summary.Collector(s.state.Summaries),
		collectors.NewGoCollector(), collectors.NewProcessCollector(collectors.ProcessCollectorOpts{}))
	gauge := func(name, help string, labels prometheus.Labels, value func() float64) {
		s.registry.MustRegister(prometheus.NewGaugeFunc(prometheus.GaugeOpts{Name: name, Help: help, ConstLabels: labels}, value))
	}
	for lane, pick := range map[string]func(queue.Stats) queue.Lane{
		"urgent":  func(stats queue.Stats) queue.Lane { return stats.Urgent },
		"routine": func(stats queue.Stats) queue.Lane { return stats.Routine },
	} {
		labels := prometheus.Labels{"lane": lane}
		gauge("tidemark_queue_waiting", "Services that wait for an evaluation.", labels, func() float64 {
			return float64(pick(s.queue.Stats()).Waiting)
		})
		gauge("tidemark_queue_oldest_seconds", "How long the oldest service in the queue has waited.", labels, func() float64 {
			return secondsSince(pick(s.queue.Stats()).Oldest)
		})
	}
	gauge("tidemark_queue_failed", "Services that were given up until the next trigger.", nil, func() float64 {
		return float64(s.queue.Stats().Failed)
	})
	gauge("tidemark_problems", "Problems that the status names.", nil, func() float64 { return float64(len(s.status().Problems)) })
	for _, code := range reason.Alerts {
		if reason.ProblemTitle(code) == "" {
			continue
		}
		gauge("tidemark_service_problems", "Services whose problem the status names, by reason.", prometheus.Labels{"reason": code}, func() float64 {
			return float64(len(slices.DeleteFunc(s.state.Alerts(), func(alert state.Alert) bool { return alert.Code != code })))
		})
	}
	gauge("tidemark_services", "Known services.", nil, func() float64 { return float64(s.state.Len()) })
	gauge("tidemark_watchers", "Open watch streams.", nil, func() float64 { return float64(s.state.Watchers()) })
	gauge("tidemark_leader", "1 if this server evaluates.", nil, func() float64 { return oneIf(s.ready.Load()) })
	gauge("tidemark_clickhouse_up", "1 if ClickHouse can be read and written.", nil, func() float64 {
		return oneIf(s.worker.Outage() == nil)
	})
	gauge("tidemark_usage_age_seconds", "Age of the newest row of usage.", nil, func() float64 {
		s.problems.mu.Lock()
		defer s.problems.mu.Unlock()
		return secondsSince(s.problems.usage)
	})
}

func secondsSince(t time.Time) float64 {
	if t.IsZero() {
		return 0
	}
	return time.Since(t).Seconds()
}

func oneIf(is bool) float64 {
	if is {
		return 1
	}
	return 0
}
