// Package gateway serves the HTTP port: the console, and the API as JSON. It is a client of the gRPC server, which checks
// tokens, roles and scopes, validates requests and forwards them to the leader.
package gateway

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"net/http"
	"net/url"
	"path"
	"regexp"
	"slices"
	"strings"
	"time"

	"google.golang.org/grpc"

	"github.com/tidemark-project/tidemark/server/internal/console"
)

const (
	headerTimeout = 10 * time.Second
	// transferTimeout limits reading a request, and each write of a response. It must exceed the interval of a watch's heartbeats.
	transferTimeout = time.Minute
	idleTimeout     = 15 * time.Minute // longer than load balancers keep a connection
	maxHeaderBytes  = 256 << 10
)

var probePaths = []string{"/metrics", "/healthz", "/readyz"}

// Config says what is served, and to whom.
type Config struct {
	Backend     grpc.ClientConnInterface
	Probes      http.Handler // serves probePaths to everybody, also without TLS
	Disabled    error        // if set, the response to everything but the probes
	HasTokens   bool         // the backend requires a token for each call
	TLS         *tls.Config  // optional; must have GetCertificate
	ListenHost  string       // the host in --http-listen, which requests may name in their Host header
	ExternalURL *url.URL     // optional; from ParseExternalURL
	Version     string
	StopGrace   time.Duration // how long requests may go on after the context has ended
	Log         *slog.Logger
}

// validPrefix matches a path whose segments need no escaping and do not begin with a dot.
var validPrefix = regexp.MustCompile(`^(/[\w~@:-][\w.~@:-]*)*$`)

// ParseExternalURL reads --external-url. The result has the origin as browsers write it, and no trailing slash.
func ParseExternalURL(text string) (*url.URL, error) {
	parsed, err := url.Parse(text)
	if err != nil || (parsed.Scheme != "http" && parsed.Scheme != "https") || parsed.Hostname() == "" ||
		parsed.User != nil || parsed.RawQuery != "" || parsed.Fragment != "" {
		return nil, errors.New("--external-url: write a scheme, a host and optionally a path, such as https://ops.example.com/tidemark")
	}
	prefix := strings.TrimRight(parsed.Path, "/")
	if !validPrefix.MatchString(prefix) {
		return nil, fmt.Errorf("--external-url: %q is not a plain path: write one such as /tools/tidemark", prefix)
	}
	// Requests arrive with or without the prefix, so it must not look like one of the server's own paths.
	for _, own := range append([]string{"/v1", "/assets", "/openapi.json"}, probePaths...) {
		if strings.HasPrefix(prefix+"/", own+"/") {
			return nil, fmt.Errorf("--external-url: the server uses %s itself: choose another path, such as /tidemark", own)
		}
	}
	defaultPort := map[string]string{"http": ":80", "https": ":443"}[parsed.Scheme]
	return &url.URL{Scheme: parsed.Scheme, Host: strings.TrimSuffix(strings.ToLower(parsed.Host), defaultPort), Path: prefix}, nil
}

// Serve answers requests until the context ends.
func Serve(ctx context.Context, listener net.Listener, config Config) error {
	handler, err := newSite(ctx, config)
	if err != nil {
		return err
	}
	server := &http.Server{
		Handler: handler, MaxHeaderBytes: maxHeaderBytes, ErrorLog: slog.NewLogLogger(config.Log.Handler(), slog.LevelWarn),
		ReadHeaderTimeout: headerTimeout, ReadTimeout: transferTimeout, WriteTimeout: transferTimeout, IdleTimeout: idleTimeout,
	}
	defer server.Close()
	ended := make(chan error, 1)
	go func() { ended <- server.Serve(newDualListener(listener, config.TLS)) }()
	select {
	case err := <-ended:
		return fmt.Errorf("HTTP port: %w", err)
	case <-ctx.Done():
	}
	grace, cancel := context.WithTimeout(context.WithoutCancel(ctx), config.StopGrace)
	defer cancel()
	_ = server.Shutdown(grace) // Close ends the remaining requests
	if err := <-ended; !errors.Is(err, http.ErrServerClosed) {
		return fmt.Errorf("HTTP port: %w", err)
	}
	return nil
}

// site routes requests. It uses no http.ServeMux, which would rewrite service names such as "a//b".
type site struct {
	Config
	prefix                string
	origins               http.CrossOriginProtection
	api, openAPI, console http.Handler
}

func newSite(ctx context.Context, config Config) (s *site, err error) {
	s = &site{Config: config, console: console.Handler()}
	if external := config.ExternalURL; external != nil {
		s.prefix = external.Path
		if err := s.origins.AddTrustedOrigin(external.Scheme + "://" + external.Host); err != nil {
			return nil, fmt.Errorf("--external-url: %w", err)
		}
	}
	s.openAPI = openAPIHandler(s.prefix, config.Version)
	s.api, err = newAPI(ctx, config.Backend)
	return s, err
}

// ServeHTTP implements http.Handler.
func (s *site) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	// A reverse proxy may or may not have removed the path of --external-url.
	if s.prefix != "" && strings.HasPrefix(r.URL.Path, s.prefix+"/") {
		r = r.Clone(r.Context())
		r.URL.Path, r.URL.RawPath = strings.TrimPrefix(r.URL.Path, s.prefix), ""
	}
	isAPI := strings.HasPrefix(r.URL.Path, "/v1/")
	// An API path is never a probe, even if a service name with ".." would make it look like one after cleaning.
	if !isAPI && slices.Contains(probePaths, path.Clean(r.URL.Path)) {
		s.Probes.ServeHTTP(w, r)
		return
	}
	w.Header().Set("Cache-Control", "no-store")
	w.Header().Set("X-Content-Type-Options", "nosniff")
	w.Header().Set("Cross-Origin-Resource-Policy", "same-origin")
	err := s.checkAccess(r)
	if err == nil && isAPI {
		err = s.checkOrigin(r)
	}
	switch {
	case err != nil && isAPI:
		writeError(w, forbidden(err))
	case err != nil:
		http.Error(w, "Tidemark: "+err.Error(), http.StatusForbidden)
	case isAPI:
		s.api.ServeHTTP(w, r)
	case r.URL.Path == "/openapi.json":
		s.openAPI.ServeHTTP(w, r)
	case r.URL.Path == s.prefix: // the console's relative URLs need the slash
		http.Redirect(w, r, (&url.URL{Path: s.prefix + "/", RawQuery: r.URL.RawQuery}).String(), http.StatusFound)
	default:
		s.console.ServeHTTP(w, r)
	}
}
