package gateway

import (
	"crypto/tls"
	"errors"
	"fmt"
	"net"
	"net/http"
	"net/netip"
	"net/url"
	"strings"

	"github.com/tidemark-project/tidemark/server/internal/sniff"
)

// This file decides which HTTP requests may reach the console and the API. A server without tokens trusts everybody who can reach its port,
// so it must also refuse requests that a foreign web page sends through a user's browser, or that a proxy passes on from elsewhere.

// checkAccess returns an error if a request may not reach the console or the API. The metrics and health checks are not subject to it.
func (s *site) checkAccess(r *http.Request) error {
	switch {
	case s.Disabled != nil:
		return s.Disabled
	case r.TLS == nil && s.needsTLS(r):
		return errors.New("this server has TLS: use https:// on the same port; only /metrics, /healthz and /readyz answer plain HTTP")
	// The backend checks the token, and neither a foreign page nor a proxy has one.
	case s.HasTokens:
		return nil
	case !s.isOwnHost(r.Host):
		return fmt.Errorf("a server without tokens does not answer to the host name %.100q: "+
			"use localhost or an IP address, or start it with --tokens, or with --external-url set to this address", r.Host)
	case s.ExternalURL == nil && isLoopback(r) && isProxied(r): // A local proxy for /metrics must not expose the API too.
		return errors.New("a server without tokens does not answer through an unknown proxy: " +
			"start it with --tokens, or with --external-url if the proxy authenticates its users")
	}
	return nil
}

// needsTLS reports whether a request has to be encrypted. A connection that crosses no network, as from kubectl port-forward, may be
// exempt.
func (s *site) needsTLS(r *http.Request) bool {
	if s.TLS == nil {
		return false
	}
	local, _ := r.Context().Value(http.LocalAddrContextKey).(net.Addr)
	remote, _ := netip.ParseAddrPort(r.RemoteAddr) // An invalid address is no loopback.
	return !sniff.AllowsPlainText(s.TLS, local, net.TCPAddrFromAddrPort(remote))
}

// isOwnHost reports whether a Host header names this server. That prevents DNS rebinding, in which a foreign page points its own name at
// this server. It ignores the port, which port forwarding changes.
func (s *site) isOwnHost(hostPort string) bool {
	host := strings.TrimSuffix(strings.ToLower((&url.URL{Host: hostPort}).Hostname()), ".")
	switch {
	case host == "localhost", strings.HasSuffix(host, ".localhost"), net.ParseIP(host) != nil, strings.EqualFold(host, s.ListenHost):
		return true
	case s.ExternalURL != nil && host == strings.TrimSuffix(s.ExternalURL.Hostname(), "."):
		return true
	case s.TLS != nil:
		certificate, err := s.TLS.GetCertificate(&tls.ClientHelloInfo{})
		return err == nil && certificate.Leaf.VerifyHostname(host) == nil
	}
	return false
}

func isLoopback(r *http.Request) bool {
	local, ok := r.Context().Value(http.LocalAddrContextKey).(*net.TCPAddr)
	return ok && local.IP.IsLoopback()
}

func isProxied(r *http.Request) bool {
	for _, name := range []string{"Forwarded", "Via", "X-Forwarded-For", "X-Forwarded-Host", "X-Forwarded-Proto", "X-Real-Ip"} {
		if r.Header.Get(name) != "" {
			return true
		}
	}
	return false
}

// checkOrigin returns an error if a page of another origin has sent the request.
func (s *site) checkOrigin(r *http.Request) error {
	// CrossOriginProtection lets every GET pass. But a GET can start a costly simulation or keep a stream open, which a foreign page must
	// not do either. So check every request as if it were a POST.
	post := *r
	post.Method = http.MethodPost
	if s.origins.Check(&post) != nil {
		return errors.New("pages of other origins may not call the API; if this is the console behind a proxy, set --external-url to its address")
	}
	return nil
}
