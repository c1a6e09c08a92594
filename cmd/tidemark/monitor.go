package main

import (
	"context"
	"fmt"
	"log/slog"
	"net"
	"net/http"
	"sync"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/tidemark-project/tidemark/clients/monitor"
	tidemarkv1 "github.com/tidemark-project/tidemark/proto/tidemark/v1"
)

// monitorFlags are the flags by which every source (which collects data) and agent (which applies recommendations) serves its metrics and
// probes. The flag is not named --http-listen like the server's. A config file or an environment that they share with the server may set
// that flag, and all would then try to listen on one port.
type monitorFlags struct {
	MetricsListen string `placeholder:"HOST:PORT" help:"Address to listen on for /metrics, /healthz and /readyz. Off by default."`

	shared          *prometheus.Registry // set by `tidemark up`, which runs several components and serves all their metrics
	startsAsStandby bool                 // set by an agent with leader election; it reports nothing until it is the leader
}

// withMonitor runs a source or an agent, and meanwhile reports its problems and serves its metrics and probes.
func (f *monitorFlags) withMonitor(
	ctx context.Context, identity *tidemarkv1.Component, report monitor.Reporter, logger *slog.Logger, run func(*monitor.Monitor) error,
) error {
	m := monitor.For(identity)
	m.SetStandby(f.startsAsStandby)
	if f.shared != nil {
		if err := m.RegisterWith(f.shared); err != nil {
			return err
		}
	}
	var background sync.WaitGroup
	defer background.Wait()
	if f.MetricsListen != "" {
		listener, err := net.Listen("tcp", f.MetricsListen)
		if err != nil {
			return fmt.Errorf("--metrics-listen: %w", err)
		}
		server := &http.Server{Handler: m.Handler(), ReadHeaderTimeout: 10 * time.Second}
		defer server.Close()
		background.Go(func() { _ = server.Serve(listener) }) // if it fails, so does the liveness probe
	}
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	background.Go(func() { m.Run(ctx, report, logger) })
	return run(m)
}
