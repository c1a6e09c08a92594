package server

import (
	"context"
	"errors"
	"fmt"
	"net"
	"net/http"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/promhttp"
	healthpb "google.golang.org/grpc/health/grpc_health_v1"

	"github.com/tidemark-project/tidemark/server/queue"
)

// registerMetrics registers the gauges whose values are read at each scrape.
func (s *Server) registerMetrics() {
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
		gauge("tidemark_queue_oldest_seconds", "How long the oldest of them has waited.", labels, func() float64 {
			return secondsSince(pick(s.queue.Stats()).Oldest)
		})
	}
	gauge("tidemark_queue_failed", "Services that were given up until the next trigger.", nil, func() float64 {
		return float64(s.queue.Stats().Failed)
	})
	gauge("tidemark_problems", "Problems that the status names.", nil, func() float64 { return float64(len(s.status().Problems)) })
	gauge("tidemark_services", "Known services.", nil, func() float64 { return float64(len(s.state.Names())) })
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

// serveHTTP serves metrics and health checks until the context ends.
func (s *Server) serveHTTP(ctx context.Context) error {
	if s.config.HTTPListen == "" {
		return nil
	}
	metrics := prometheus.Gatherers{s.registry}
	if s.config.Metrics != nil {
		metrics = append(metrics, s.config.Metrics)
	}
	mux := http.NewServeMux()
	mux.Handle("GET /metrics", promhttp.HandlerFor(metrics, promhttp.HandlerOpts{}))
	mux.HandleFunc("GET /healthz", func(http.ResponseWriter, *http.Request) {})
	mux.HandleFunc("GET /readyz", func(w http.ResponseWriter, r *http.Request) {
		health, err := s.health.Check(r.Context(), &healthpb.HealthCheckRequest{})
		if err != nil || health.GetStatus() != healthpb.HealthCheckResponse_SERVING {
			http.Error(w, "not ready: see tidemark status", http.StatusServiceUnavailable)
		}
	})
	listener, err := net.Listen("tcp", s.config.HTTPListen)
	if err != nil {
		return fmt.Errorf("--http-listen: %w", err)
	}
	server := &http.Server{Handler: mux, ReadHeaderTimeout: 10 * time.Second}
	context.AfterFunc(ctx, func() { _ = server.Close() })
	if err := server.Serve(listener); !errors.Is(err, http.ErrServerClosed) {
		return fmt.Errorf("HTTP port: %w", err)
	}
	return nil
}
