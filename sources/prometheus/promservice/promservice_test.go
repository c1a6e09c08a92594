package promservice_test

import (
	"encoding/pem"
	"fmt"
	"log/slog"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/stretchr/testify/require"
	"k8s.io/client-go/rest"

	"github.com/tidemark-project/tidemark/sources/prometheus/promservice"
)

func service(name, labels, spec string) string {
	return fmt.Sprintf(`{"metadata": {"namespace": "mon", "name": %q, "labels": {%s}}, "spec": {%s}}`, name, labels, spec)
}

func TestFindChoosesTheOnlyStoreOfTheCluster(t *testing.T) {
	const app, component = `"app.kubernetes.io/name": `, `"app.kubernetes.io/component": `
	var (
		stack    = service("stack", `"app": "kube-prometheus-stack-prometheus"`, `"ports": [{"name": "http-web", "port": 9090}]`)
		operated = service("operated", `"operated-prometheus": "true"`, `"clusterIP": "None", "ports": [{"name": "web", "port": 9090}]`)
		alerts   = service("alerts", `"app": "prometheus", "component": "alertmanager"`, `"ports": [{"name": "http", "port": 80}]`)
		exporter = service("exporter", app+`"prometheus-node-exporter"`, `"ports": [{"name": "metrics", "port": 9100}]`)
		thanos   = service("thanos", app+`"thanos-query"`, `"ports": [{"name": "grpc", "port": 10901}, {"name": "http", "port": 9090}]`)
		vmselect = service("vmselect", app+`"victoria-metrics-cluster", `+component+`"vmselect"`, `"ports": [{"port": 8481}]`)
		empty    = service("empty", app+`"prometheus", `+component+`"server"`, `"ports": [{"name": "http", "port": 80}]`)
	)
	for _, c := range []struct {
		services        []string
		name, want, err string
	}{
		{services: []string{alerts, operated, exporter, stack}, want: "mon/stack:9090"},
		{services: []string{operated}, want: "mon/operated:9090"},
		{services: []string{empty, vmselect}, want: "mon/vmselect:8481/select/0/prometheus"},
		{services: []string{stack, thanos}, err: "several Prometheus servers:\n  mon/stack:9090\n  mon/thanos:9090"},
		{services: []string{empty}, err: "mon/empty:80: it has no kube_pod_owner"},
		{services: []string{alerts, exporter}, err: "no Service of the cluster"},
		{services: []string{thanos}, name: "mon/thanos", want: "mon/thanos:9090"},
		{name: "mon/own:81/below/", want: "mon/own:81/below"},
		{name: "mon/own:web", err: "write one such as 9090"},
		{name: "own", err: "write NAMESPACE/NAME"},
	} {
		server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
			w.Header().Set("Content-Type", "application/json")
			switch path := r.URL.Path; {
			case path == "/api/v1/services":
				fmt.Fprintf(w, `{"items": [%s]}`, strings.Join(c.services, ","))
			case strings.Contains(path, "/empty:"):
				fmt.Fprint(w, `{"data": {"result": []}}`)
			case strings.HasSuffix(path, "/api/v1/query"):
				fmt.Fprint(w, `{"data": {"result": [{}]}}`)
			default:
				fmt.Fprint(w, c.services[0])
			}
		}))
		found, err := promservice.Find(t.Context(), &rest.Config{Host: server.URL}, c.name)
		server.Close()
		if c.err != "" {
			require.ErrorContains(t, err, c.err)
			continue
		}
		require.NoError(t, err)
		require.Equal(t, c.want, found.String())
	}
}

// clusterWith returns the config of an API server whose Services all answer with one handler.
func clusterWith(t *testing.T, count int, answer http.HandlerFunc) *rest.Config {
	t.Helper()
	services := make([]string, count)
	for i := range services {
		services[i] = service(fmt.Sprint("team-", i), `"app": "team-prometheus"`, `"ports": [{"port": 80}]`)
	}
	server := httptest.NewUnstartedServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		w.Header().Set("Content-Type", "application/json")
		switch {
		case r.Header.Get("Authorization") != "Bearer s3cret":
			w.WriteHeader(http.StatusUnauthorized)
		case r.URL.Path == "/api/v1/services":
			fmt.Fprintf(w, `{"items": [%s]}`, strings.Join(services, ","))
		case strings.Contains(r.URL.Path, "/proxy/"):
			answer(w, r)
		default:
			t.Errorf("the token was used for %s", r.URL)
		}
	}))
	server.EnableHTTP2 = true
	server.Config.ErrorLog = slog.NewLogLogger(slog.DiscardHandler, slog.LevelError)
	server.StartTLS()
	t.Cleanup(server.Close)
	authority := pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: server.Certificate().Raw})
	return &rest.Config{Host: server.URL, BearerToken: "s3cret", TLSClientConfig: rest.TLSClientConfig{CAData: authority}}
}

func TestServiceGetsNeitherTheTokenNorMuchMemory(t *testing.T) {
	other := httptest.NewServer(http.HandlerFunc(func(http.ResponseWriter, *http.Request) { t.Error("the redirect was followed") }))
	defer other.Close()
	endless := func(code int) http.HandlerFunc {
		return func(w http.ResponseWriter, _ *http.Request) {
			w.WriteHeader(code)
			for {
				if _, err := fmt.Fprint(w, strings.Repeat("\x1b\n", 10_000)); err != nil {
					return
				}
			}
		}
	}
	for want, answer := range map[string]http.HandlerFunc{
		other.URL:                        http.RedirectHandler(other.URL, http.StatusFound).ServeHTTP,
		"only within the same Service":   http.RedirectHandler("/api/v1/secrets", http.StatusTemporaryRedirect).ServeHTTP,
		"larger than the limit of 1 MiB": endless(http.StatusOK),
		"502 Bad Gateway":                endless(http.StatusBadGateway),
		"none of these Services can be read": func(w http.ResponseWriter, _ *http.Request) {
			w.Header().Set("Padding", strings.Repeat("x", 100_000))
			fmt.Fprint(w, `{"data": {"result": [{}]}}`)
		},
		"cannot get resource": func(w http.ResponseWriter, _ *http.Request) {
			http.Error(w, `{"kind": "Status", "message": "User cannot get resource services/proxy"}`, http.StatusForbidden)
		},
	} {
		_, err := promservice.Find(t.Context(), clusterWith(t, 1, answer), "")
		require.ErrorContains(t, err, want)
		require.NotContains(t, err.Error(), "\x1b")
		require.Less(t, len(err.Error()), 500)
	}
}

func TestServiceMayRedirectToAPathOfItsOwn(t *testing.T) {
	config := clusterWith(t, 1, func(w http.ResponseWriter, r *http.Request) {
		if !strings.Contains(r.URL.Path, "/prefix/") {
			http.Redirect(w, r, strings.Replace(r.URL.Path, "/proxy/", "/proxy/prefix/", 1), http.StatusFound)
			return
		}
		fmt.Fprint(w, `{"data": {"result": [{}]}}`)
	})
	_, err := promservice.Find(t.Context(), config, "")
	require.NoError(t, err)
}

func TestSlowServicesAreProbedTogetherAndListedBriefly(t *testing.T) {
	const together = 20
	var arrived atomic.Int64
	enough := make(chan struct{})
	config := clusterWith(t, 100, func(w http.ResponseWriter, r *http.Request) {
		if arrived.Add(1) == together {
			close(enough)
		}
		select {
		case <-enough:
			w.WriteHeader(http.StatusServiceUnavailable)
		case <-r.Context().Done():
		}
	})
	_, err := promservice.Find(t.Context(), config, "")
	require.ErrorContains(t, err, "mon/team-0:80: it answers 503")
	require.ErrorContains(t, err, "and 70 more")
}
