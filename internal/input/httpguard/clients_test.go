package httpguard_test

import (
	"compress/gzip"
	"context"
	"crypto/tls"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"net/http/httputil"
	"net/url"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
	"k8s.io/client-go/rest"
	"k8s.io/client-go/transport"
	"k8s.io/client-go/util/cert"

	"github.com/tidemark-project/tidemark/clients/agent"
	"github.com/tidemark-project/tidemark/internal/input/httpconfig"
	"github.com/tidemark-project/tidemark/internal/input/httpguard"
	tidemarkv1 "github.com/tidemark-project/tidemark/proto/tidemark/v1"
	"github.com/tidemark-project/tidemark/sources/external"
	"github.com/tidemark-project/tidemark/sources/prometheus"
	"github.com/tidemark-project/tidemark/storage/engine/npmconfig"
)

const (
	secret = "s3cret"
	// goodAnswer suits all clients.
	goodAnswer = `{"status": "success", "data": {"resultType": "vector", "result": []}, "cpu": 1}`
)

// client makes one request to a server, with a login.
type client func(t *testing.T, address *url.URL) error

func configFile(t *testing.T, content string) string {
	t.Helper()
	path := filepath.Join(t.TempDir(), "http.yaml")
	require.NoError(t, os.WriteFile(path, []byte(content), 0o600))
	return path
}

func prometheusWith(config string) client {
	return func(t *testing.T, address *url.URL) error {
		api, err := prometheus.NewAPI(address, configFile(t, config))
		require.NoError(t, err)
		_, _, _, err = api.Query(t.Context(), "up", time.Now())
		return err
	}
}

func prometheusWithTransport(t *testing.T, address *url.URL) error {
	api, err := prometheus.NewAPIWithTransport(address, transport.NewBearerAuthRoundTripper(secret, http.DefaultTransport))
	require.NoError(t, err)
	_, _, _, err = api.Query(t.Context(), "up", time.Now())
	return err
}

func adviceWith(web *http.Client) client {
	return func(t *testing.T, address *url.URL) error {
		_, err := external.Endpoint{URL: address, Client: web}.AskJSON(t.Context(), "prod/orders")
		return err
	}
}

func adviceWithFile(t *testing.T, address *url.URL) error {
	web, err := httpconfig.NewClient(configFile(t, "bearer_token: "+secret))
	require.NoError(t, err)
	return adviceWith(web)(t, address)
}

func withPassword(ask client) client {
	return func(t *testing.T, address *url.URL) error {
		changed := *address
		changed.User = url.UserPassword("me", secret)
		return ask(t, &changed)
	}
}

func withKey(ask client) client {
	return func(t *testing.T, address *url.URL) error {
		changed := *address
		changed.RawQuery = "key=" + secret
		return ask(t, &changed)
	}
}

func webhook(t *testing.T, address *url.URL) error {
	hook := &agent.Webhook{URL: address.String(), Header: http.Header{"X-Key": {secret}}, Timeout: time.Minute}
	_, err := hook.Apply(t.Context(), &tidemarkv1.Recommendation{})
	return err
}

func download(t *testing.T, address *url.URL) error {
	config := npmconfig.Config{"registry": address.String(), "//" + address.Host + "/:_authToken": secret, "noproxy": "*"}
	tarball, err := config.Tarball("engine", "1")
	require.NoError(t, err)
	response, err := tarball.Get(t.Context())
	if err != nil {
		return err
	}
	return response.Body.Close()
}

func kubernetes(t *testing.T, address *url.URL) error {
	config := &rest.Config{Host: address.String(), BearerToken: secret}
	config.Wrap(httpguard.Kubernetes)
	base, err := rest.TransportFor(config)
	require.NoError(t, err)
	_, err = get(t.Context(), base, address.String())
	return err
}

func serve(t *testing.T, handler http.HandlerFunc) *url.URL {
	t.Helper()
	server := httptest.NewServer(handler)
	t.Cleanup(server.Close)
	address, err := url.Parse(server.URL)
	require.NoError(t, err)
	return address
}

// logins records for each request whether it has a login.
type logins struct {
	mu   sync.Mutex
	seen []bool
}

func (l *logins) record(w http.ResponseWriter, r *http.Request) {
	request, _ := httputil.DumpRequest(r, true)
	l.mu.Lock()
	l.seen = append(l.seen, strings.Contains(string(request), secret) || r.Header.Get("Authorization") != "")
	l.mu.Unlock()
	w.Header().Set("Content-Type", "application/json")
	fmt.Fprint(w, goodAnswer)
}

func (l *logins) take() []bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	seen := l.seen
	l.seen = nil
	return seen
}

// redirectTo repeats the query, as the redirects of most proxies do.
func redirectTo(w http.ResponseWriter, r *http.Request, target string, code int) {
	http.Redirect(w, r, target+"?"+r.URL.RawQuery, code)
}

func TestNoClientSendsItsLoginToAnotherServer(t *testing.T) {
	t.Setenv("AWS_EC2_METADATA_DISABLED", "true")
	t.Setenv("AWS_PROFILE", "")
	t.Setenv("AWS_CONFIG_FILE", os.DevNull)
	t.Setenv("AWS_SHARED_CREDENTIALS_FILE", os.DevNull)
	tokens := serve(t, func(w http.ResponseWriter, _ *http.Request) {
		w.Header().Set("Content-Type", "application/json")
		fmt.Fprintf(w, `{"access_token": %q}`, secret)
	})
	ownClient := &http.Client{Transport: transport.NewBearerAuthRoundTripper(secret, http.DefaultTransport)}
	for name, test := range map[string]struct {
		ask     client
		follows httpguard.Redirects
	}{
		"Prometheus with a token":       {prometheusWith("bearer_token: " + secret), httpguard.AnyServer},
		"Prometheus with a password":    {prometheusWith("basic_auth: {username: me, password: " + secret + "}"), httpguard.AnyServer},
		"Prometheus with a header":      {prometheusWith("http_headers: {X-Key: {secrets: [" + secret + "]}}"), httpguard.AnyServer},
		"Prometheus with sigv4":         {prometheusWith("sigv4: {region: eu-west-1, access_key: me, secret_key: made-up}"), httpguard.AnyServer},
		"Prometheus with OAuth 2":       {prometheusWith("oauth2: {client_id: me, client_secret: a, token_url: " + tokens.String() + "}"), httpguard.AnyServer},
		"Prometheus without redirects":  {prometheusWith("{follow_redirects: false, bearer_token: " + secret + "}"), httpguard.None},
		"Prometheus with a user in URL": {withPassword(prometheusWith("")), httpguard.AnyServer},
		"Prometheus with a key in URL":  {withKey(prometheusWith("")), httpguard.SameServer},
		"Prometheus with a transport":   {prometheusWithTransport, httpguard.SameServer},
		"advice with a file":            {adviceWithFile, httpguard.AnyServer},
		"advice with a user in URL":     {withPassword(adviceWith(nil)), httpguard.AnyServer},
		"advice with a key in URL":      {withKey(adviceWith(nil)), httpguard.SameServer},
		"advice with a client":          {adviceWith(ownClient), httpguard.SameServer},
		"webhook":                       {withKey(webhook), httpguard.None},
		"download":                      {download, httpguard.AnyServer},
		"Kubernetes":                    {kubernetes, httpguard.SameServer},
	} {
		t.Run(name, func(t *testing.T) {
			var final logins
			other := serve(t, final.record)
			for _, code := range []int{http.StatusFound, http.StatusTemporaryRedirect} {
				err := test.ask(t, serve(t, func(w http.ResponseWriter, r *http.Request) { redirectTo(w, r, other.String()+"/final", code) }))
				if test.follows == httpguard.AnyServer {
					require.NoError(t, err)
					require.Equal(t, []bool{false}, final.take())
				} else {
					require.ErrorContains(t, err, other.String()+"/final")
					require.NotContains(t, err.Error(), secret)
					require.Empty(t, final.take())
				}

				err = test.ask(t, serve(t, func(w http.ResponseWriter, r *http.Request) {
					if r.URL.Path == "/final" {
						final.record(w, r)
						return
					}
					redirectTo(w, r, "/final", code)
				}))
				if test.follows == httpguard.None {
					require.ErrorContains(t, err, "no redirects are followed")
					require.Empty(t, final.take())
				} else {
					require.NoError(t, err)
					require.Equal(t, []bool{true}, final.take())
				}
			}
		})
	}
}

func TestClientCertificateIsNotShownToAnotherServer(t *testing.T) {
	certificate, key, err := cert.GenerateSelfSignedCertKey("me", nil, nil)
	require.NoError(t, err)
	pair := configFile(t, string(certificate)+string(key))
	other := httptest.NewUnstartedServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		assert.Empty(t, r.TLS.PeerCertificates)
		fmt.Fprint(w, goodAnswer)
	}))
	other.TLS = &tls.Config{ClientAuth: tls.RequestClientCert}
	other.StartTLS()
	defer other.Close()
	first := serve(t, http.RedirectHandler(other.URL, http.StatusFound).ServeHTTP)

	settings := fmt.Sprintf("tls_config: {insecure_skip_verify: true, cert_file: %[1]q, key_file: %[1]q}", pair)
	require.NoError(t, prometheusWith(settings)(t, first))

	scope := "//" + first.Host + "/:"
	npm := npmconfig.Config{"registry": first.String(), "noproxy": "*", "strict-ssl": "false", scope + "certfile": pair, scope + "keyfile": pair}
	tarball, err := npm.Tarball("engine", "1")
	require.NoError(t, err)
	response, err := tarball.Get(t.Context())
	require.NoError(t, err)
	require.NoError(t, response.Body.Close())
}

func TestRedirectToALoginNamesItsAddress(t *testing.T) {
	for _, code := range []int{http.StatusOK, http.StatusUnauthorized} {
		other := serve(t, func(w http.ResponseWriter, _ *http.Request) {
			w.WriteHeader(code)
			fmt.Fprint(w, "<html>Sign in</html>")
		})
		first := serve(t, http.RedirectHandler(other.String()+"/%1b[2J?state="+secret, http.StatusFound).ServeHTTP)
		err := adviceWithFile(t, first)
		require.ErrorContains(t, err, other.String()+"/%1B")
		require.NotContains(t, err.Error(), secret)
	}
}

// endless answers with a text again and again, compressed if the client accepts that.
func endless(code int, start, text string) http.HandlerFunc {
	return func(w http.ResponseWriter, r *http.Request) {
		var out io.Writer = w
		if r.Header.Get("Accept-Encoding") == "gzip" {
			w.Header().Set("Content-Encoding", "gzip")
			out, _ = gzip.NewWriterLevel(w, gzip.BestSpeed)
		}
		w.WriteHeader(code)
		chunk := []byte(strings.Repeat(text, 10_000))
		_, err := io.WriteString(out, start)
		for err == nil {
			_, err = out.Write(chunk)
		}
	}
}

// raw answers with bytes that net/http would not send.
func raw(answer string) http.HandlerFunc {
	return func(w http.ResponseWriter, r *http.Request) {
		_, _ = io.Copy(io.Discard, r.Body)
		if connection, _, err := http.NewResponseController(w).Hijack(); err == nil {
			_, _ = io.WriteString(connection, answer)
			_ = connection.Close()
		}
	}
}

func TestOversizedAnswersEndInAShortError(t *testing.T) {
	const result = `{"status": "success", "data": {"resultType": "matrix", "result": [`
	long := strings.Repeat("x", 100_000)
	for name, test := range map[string]struct {
		ask    client
		server http.HandlerFunc
		want   string
	}{
		"Prometheus announces 700 MiB":  {prometheusWith(""), raw("HTTP/1.1 200 OK\r\nContent-Length: 734003200\r\n\r\n"), "limit of 128 MiB"},
		"Prometheus sends empty series": {prometheusWithTransport, endless(http.StatusOK, result, "{},"), "more memory than the limit"},
		"Prometheus' error is endless":  {prometheusWith(""), endless(http.StatusBadGateway, "", "x"), "502"},
		"advice is a gzip bomb":         {adviceWith(nil), endless(http.StatusOK, "", " "), "limit of 64 KiB"},
		"advice has a long status":      {adviceWith(nil), raw("HTTP/1.1 500 \x1b[2J" + long + "\r\n\r\n"), "500 Internal Server Error"},
		"advice has a broken header":    {adviceWith(nil), raw("HTTP/1.1 200 OK\r\n" + long + "\r\n\r\n"), "malformed"},
		"a webhook's error is endless":  {webhook, endless(http.StatusBadRequest, "", "x"), "400 Bad Request"},
		"a redirect is long":            {webhook, raw("HTTP/1.1 302 Found\r\nLocation: /" + long + "\r\n\r\n"), "redirects to"},
	} {
		t.Run(name, func(t *testing.T) {
			err := test.ask(t, serve(t, test.server))
			require.ErrorContains(t, err, test.want)
			require.Less(t, len(err.Error()), 2000)
			require.NotContains(t, err.Error(), "\x1b")
		})
	}
}

func TestWebhookThatAnswersAtLengthHasApplied(t *testing.T) {
	require.NoError(t, webhook(t, serve(t, endless(http.StatusOK, "", "x"))))
}

func TestWebhookThatNeverAnswersFails(t *testing.T) {
	address := serve(t, func(_ http.ResponseWriter, r *http.Request) {
		_, _ = io.Copy(io.Discard, r.Body)
		<-r.Context().Done()
	})
	_, err := (&agent.Webhook{URL: address.String(), Timeout: time.Millisecond}).Apply(t.Context(), &tidemarkv1.Recommendation{})
	require.ErrorIs(t, err, context.DeadlineExceeded)
}
