package server

import (
	"cmp"
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"net"
	"net/http"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/promhttp"
	"google.golang.org/grpc"
	healthpb "google.golang.org/grpc/health/grpc_health_v1"
	"google.golang.org/grpc/test/bufconn"

	"github.com/tidemark-project/tidemark/internal/input/secretfile"
	"github.com/tidemark-project/tidemark/server/internal/gateway"
)

// This file opens the HTTP port. It always serves metrics and health checks. It also serves the console and the HTTP API, unless that would
// expose them to other machines without authentication.

var errExposed = errors.New("the console and the HTTP API are off, because --http-listen is open to other machines and the " +
	"server has no tokens: start it with --tokens, or with --http-insecure if everybody who can reach this port may read and change everything")

// ConsoleURL returns the address of the console. It is empty before Run listens, and if the console is not served.
func (s *Server) ConsoleURL() string {
	address, _ := s.consoleURL.Load().(string)
	return address
}

// listenHTTP opens the HTTP port and logs the console's address. It returns nil if the port is disabled.
func (s *Server) listenHTTP() (listener net.Listener, err error) {
	listener = s.config.HTTPListener
	if listener == nil {
		if s.config.HTTPListen == "" {
			return nil, nil
		}
		if listener, err = net.Listen("tcp", s.config.HTTPListen); err != nil {
			return nil, fmt.Errorf("--http-listen: %w", err)
		}
	}
	if err := s.config.checkExposure(listener.Addr()); err != nil {
		s.log.Warn("serving only metrics and probes over HTTP", "reason", err)
		return listener, nil
	}
	// Take the host as the user wrote it, and the port from the listener, as the configured port may be 0. ClientAddress turns that into an
	// address that a client can dial.
	host, _, _ := net.SplitHostPort(cmp.Or(s.config.HTTPListen, listener.Addr().String()))
	_, port, _ := net.SplitHostPort(listener.Addr().String())
	address := secretfile.ClientAddress(net.JoinHostPort(host, port), s.config.TLSCert, s.config.TLSKey)
	switch {
	case s.externalURL != nil:
		s.consoleURL.Store(s.externalURL.String() + "/")
	case s.config.TLSCert != "":
		s.consoleURL.Store("https://" + address + "/")
	default:
		s.consoleURL.Store("http://" + address + "/")
	}
	s.log.Info("serving the console", "url", s.ConsoleURL(), "port", port)
	return listener, nil
}

// checkExposure returns an error if the HTTP API would be open to other machines without authentication. The listener's address
// decides and not the peer's, because a sidecar proxy makes every peer look local. --insecure does not count: a network policy
// may protect the gRPC port and leave this one open for metrics.
func (c *Config) checkExposure(address net.Addr) error {
	tcp, ok := address.(*net.TCPAddr)
	isLoopback := ok && tcp.IP.IsLoopback()
	if isLoopback || c.Tokens != "" || c.TLSClientCA != "" || c.HTTPInsecure {
		return nil
	}
	return errExposed
}

// serveHTTP serves the HTTP port until the context ends. Its API calls go to the backend over an in-memory connection.
func (s *Server) serveHTTP(ctx context.Context, listener net.Listener, serving *tls.Config, backend *grpc.Server) error {
	defer listener.Close()
	pipe := bufconn.Listen(1 << 20)
	go func() { _ = backend.Serve(pipe) }() // only Stop ends it
	defer backend.Stop()
	conn, err := dialInMemory(pipe)
	if err != nil {
		return err
	}
	defer conn.Close()
	host, _, _ := net.SplitHostPort(s.config.HTTPListen)
	return gateway.Serve(ctx, listener, gateway.Config{
		Backend: conn, Probes: s.probes(), Disabled: s.config.checkExposure(listener.Addr()), HasTokens: s.callers != nil,
		TLS: serving, ListenHost: host, ExternalURL: s.externalURL, Version: s.config.Version, StopGrace: stopGrace, Log: s.log,
	})
}

// probes serves metrics and health checks.
func (s *Server) probes() http.Handler {
	metrics := prometheus.Gatherers{s.registry}
	if s.config.Metrics != nil {
		metrics = append(metrics, s.config.Metrics)
	}
	mux := http.NewServeMux()
	// Config.Metrics may repeat the metrics of the process. Prometheus' library takes duplicates for an error, so go on after errors.
	mux.Handle("GET /metrics", promhttp.HandlerFor(metrics, promhttp.HandlerOpts{ErrorHandling: promhttp.ContinueOnError}))
	mux.HandleFunc("GET /healthz", func(http.ResponseWriter, *http.Request) {})
	mux.HandleFunc("GET /readyz", func(w http.ResponseWriter, r *http.Request) {
		health, err := s.health.Check(r.Context(), &healthpb.HealthCheckRequest{})
		if err != nil || health.GetStatus() != healthpb.HealthCheckResponse_SERVING {
			http.Error(w, "not ready: see tidemark status", http.StatusServiceUnavailable)
		}
	})
	return mux
}
