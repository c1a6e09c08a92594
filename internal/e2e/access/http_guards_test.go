package access

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"log/slog"
	"net"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
	"golang.org/x/sync/errgroup"

	"github.com/tidemark-project/tidemark/internal/testenv/stacktest"
	"github.com/tidemark-project/tidemark/server"
)

func newHTTPS(t *testing.T, address, token string, ca, client *tls.Certificate) *web {
	w := newWeb(t, "https://"+address, token)
	w.transport.TLSClientConfig, w.transport.ForceAttemptHTTP2 = clientTLS(ca, client), true
	return w
}

func TestWithClientCertificatesOnlyProbesAnswerInPlainText(t *testing.T) {
	ca, nextCA := issue(nil), issue(nil)
	file, certificate := writePEM(t, "", issue(ca, x509.ExtKeyUsageServerAuth)), issue(ca, x509.ExtKeyUsageClientAuth)
	s := stacktest.Start(t, server.Config{TLSCert: file, TLSKey: file, TLSClientCA: writePEM(t, "", ca)})
	require.Equal(t, strings.Replace(s.HTTPAddr, "127.0.0.1", "https://localhost", 1)+"/", s.Server.ConsoleURL())
	plain, secure := newWeb(t, "http://"+s.HTTPAddr, ""), newHTTPS(t, s.HTTPAddr, "", ca, certificate)
	for _, route := range []string{"GET /metrics", "GET /healthz", "GET /readyz"} {
		plain.expect(200, route, "")
		secure.expect(200, route, "")
	}
	for _, route := range []string{"GET /", "GET /v1/status", "GET /v1/services.csv", "GET /v1/recommendations:watch"} {
		require.Contains(t, plain.expect(403, route, "", "X-Forwarded-Proto: https"), "use https://")
		secure.expect(200, route, "")
	}
	secure.expect(403, "GET /v1/status", "", "Host: other.example")
	for _, other := range []*tls.Certificate{{}, issue(publicCA, x509.ExtKeyUsageClientAuth)} {
		_, err := newHTTPS(t, s.HTTPAddr, "", ca, other).open("GET /v1/status", "")
		require.Error(t, err)
	}
	writePEM(t, file, issue(nextCA, x509.ExtKeyUsageServerAuth))
	newHTTPS(t, s.HTTPAddr, "", nextCA, certificate).expect(200, "GET /v1/status", "")
}

// wildcardListener listens on loopback but reports all addresses. Its peers look local, as they do behind a sidecar proxy.
type wildcardListener struct{ net.Listener }

func (wildcardListener) Addr() net.Addr { return &net.TCPAddr{IP: net.IPv6unspecified, Port: 8434} }

func TestPortOpenedForMetricsGivesNothingAway(t *testing.T) {
	l := start(t)
	l.Stop()
	for _, test := range []struct {
		config server.Config
		code   int
	}{
		{server.Config{}, 403},
		{server.Config{Insecure: true, ExternalURL: "http://tidemark.example"}, 403},
		{server.Config{HTTPInsecure: true}, 200},
		{server.Config{Tokens: l.tokens}, 200},
	} {
		listener := must(net.Listen("tcp", "127.0.0.1:0"))
		test.config.Listen, test.config.HTTPListener = "127.0.0.1:0", wildcardListener{listener}
		s := must(server.New(test.config, l.DB, slog.New(slog.DiscardHandler)))
		ctx, stop := context.WithCancel(t.Context())
		var serving errgroup.Group
		serving.Go(func() error { return s.Run(ctx) })
		client := newWeb(t, "http://"+listener.Addr().String(), "admin")
		require.Eventually(t, func() bool { return must(client.open("GET /readyz", "")).code == 200 }, timeout, tick)
		client.expect(200, "GET /metrics", "", "Host: tidemark.monitoring.svc")
		for _, route := range []string{"GET /", "GET /v1/status"} {
			require.Equal(t, test.code == 403, strings.Contains(client.expect(test.code, route, ""), "--http-insecure"))
		}
		require.Equal(t, test.code == 403, s.ConsoleURL() == "")
		stop()
		require.NoError(t, serving.Wait())
	}
}

func TestForeignPagesAreRefused(t *testing.T) {
	direct := newWeb(t, "http://"+stacktest.Start(t, server.Config{}).HTTPAddr, "")
	proxied := newWeb(t, "http://"+stacktest.Start(t, server.Config{ExternalURL: "http://Ops.example:80"}).HTTPAddr, "")
	tokens := start(t).web("admin")
	for _, test := range []struct {
		client       *web
		headers      string
		console, api int
	}{
		{direct, "Host: localhost:9999; Origin: http://localhost:9999", 200, 200}, // kubectl port-forward
		{direct, "Host: [::1]:9999; Sec-Fetch-Site: none", 200, 200},
		{direct, "Sec-Fetch-Site: cross-site", 200, 403},
		{direct, "Sec-Fetch-Site: same-site", 200, 403},
		{direct, "Host: localhost:9999; Origin: http://localhost:3000", 200, 403},
		{direct, "Origin: null", 200, 403},
		{direct, "Host: localhost.example; Sec-Fetch-Site: same-origin", 403, 403},
		{direct, "X-Forwarded-For: 192.0.2.1", 403, 403},
		{proxied, "Host: ops.example; X-Forwarded-For: 192.0.2.1", 200, 200},
		{proxied, "Origin: http://ops.example", 200, 200}, // the proxy has replaced Host
		{proxied, "Host: other.example; X-Forwarded-Host: ops.example", 403, 403},
		{tokens, "Host: tidemark.svc; X-Forwarded-For: 192.0.2.1", 200, 200},
		{tokens, "Origin: http://other.example", 200, 403},
	} {
		headers := strings.Split(test.headers, "; ")
		test.client.expect(test.console, "GET /", "", headers...)
		test.client.expect(test.api, "GET /v1/status", "", headers...)
		test.client.expect(test.api, "POST /v1/samples", "{}", headers...)
	}
}

func TestPrefixWorksWhetherOrNotTheProxyStripsIt(t *testing.T) {
	s := stacktest.Start(t, server.Config{ExternalURL: "https://ops.example/tools/tidemark/"})
	require.Equal(t, "https://ops.example/tools/tidemark/", s.Server.ConsoleURL())
	client := newWeb(t, "http://"+s.HTTPAddr, "")
	for _, get := range []string{"GET ", "GET /tools/tidemark"} {
		require.Contains(t, client.expect(200, get+"/", ""), "<html")
		require.Contains(t, client.expect(200, get+"/openapi.json", ""), `"basePath": "/tools/tidemark"`)
		require.Contains(t, client.expect(404, get+"/v1/recommendations/a%2Fb", ""), "SERVICE_NOT_FOUND")
		client.expect(200, get+"/readyz", "")
	}
	require.Equal(t, "/tools/tidemark/", must(client.open("GET /tools/tidemark", "")).header.Get("Location"))

	for _, invalid := range []string{"/tidemark", "ops.example:80", "https://a/v1", "https://a//b", "https://a/..", "https://a/#/x", "https://u:p@a"} {
		_, err := server.New(server.Config{Listen: "127.0.0.1:0", ExternalURL: invalid}, s.DB, slog.New(slog.DiscardHandler))
		require.ErrorContains(t, err, "--external-url", invalid)
	}
}
