package prometheus_test

import (
	"net/http"
	"net/http/httptest"
	"net/url"
	"os"
	"path/filepath"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/tidemark-project/tidemark/internal/model"
	"github.com/tidemark-project/tidemark/internal/testenv"
	"github.com/tidemark-project/tidemark/internal/testenv/prometheustest"
	"github.com/tidemark-project/tidemark/sources/prometheus"
)

// Labels differ from one installation to the next. Where the containers cannot be found, people are told what to change.
func TestLabelsThatDoNotFitAreReported(t *testing.T) {
	t.Parallel()
	for name, test := range map[string]struct{ relabel, want string }{
		"no kube-state-metrics": {`{source_labels: [__name__], regex: kube_.*, action: drop}`, "let it scrape kube-state-metrics"},
		"no containers":         {`{regex: container, action: labeldrop}`, "let it scrape /metrics/cadvisor"},
		"honor_labels is false": {
			`{source_labels: [__name__, pod], regex: kube_.*;(.+), target_label: exported_pod},
				{source_labels: [__name__], regex: kube_.*, target_label: pod, replacement: users-0}`,
			"with honor_labels: true",
		},
		"a cluster on one side": {
			`{source_labels: [__name__], regex: kube_.*, target_label: cluster, replacement: eu}`, "give both the same labels cluster, namespace and pod",
		},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			cluster := prometheustest.NewCluster(
				prometheustest.Workload{Namespace: "shop", Kind: "Deployment", Name: "orders", Replicas: 2, CPU: 2, Memory: 4 * gib, UsedCPU: 0.5, UsedMemory: gib, Started: time.Now()},
				prometheustest.Workload{Namespace: "shop", Kind: "StatefulSet", Name: "users", Replicas: 1, CPU: 1, Memory: 8 * gib, UsedCPU: 0.25, UsedMemory: gib, Started: time.Now()},
			)
			prom := prometheustest.Start(t, cluster, prometheustest.Config{Relabel: test.relabel})
			s := newSite(t)
			s.start(prom.URL, func(p *prometheus.Prometheus) { p.Backfill = 0 })
			eventually(t, test.want, func() bool { return strings.Contains(s.problems(), test.want) })
			require.Empty(t, s.samples("shop/users", model.MetricMemory, time.Time{}))
		})
	}
}

func TestIncompleteAnswersOfPrometheusAreErrors(t *testing.T) {
	for name, answer := range map[string]string{
		"warnings": `{"status": "success", "data": {"resultType": "matrix", "result": []}, "warnings": ["store-3 is away"]}`,
		"errors":   `{"status": "error", "errorType": "execution", "error": "store-3 is away"}`,
	} {
		t.Run(name, func(t *testing.T) {
			password := filepath.Join(t.TempDir(), "http.yaml")
			require.NoError(t, os.WriteFile(password, []byte("basic_auth: {username: me, password: secret}\n"), 0o600))
			prom := httptest.NewServer(http.HandlerFunc(func(response http.ResponseWriter, request *http.Request) {
				user, secret, _ := request.BasicAuth()
				if user != "me" || secret != "secret" || request.FormValue("partial_response") != "false" || request.URL.Path != "/base/api/v1/query" {
					http.Error(response, "forbidden", http.StatusUnauthorized)
					return
				}
				_, _ = response.Write([]byte(answer))
			}))
			defer prom.Close()
			address, err := url.Parse(prom.URL + "/base/")
			require.NoError(t, err)
			var log output
			source := newSource(t, address, &log)
			source.API, err = prometheus.NewAPI(address, password)
			require.NoError(t, err)
			defer run(t, source.Run)()
			eventually(t, "the log", func() bool { return strings.Contains(log.String(), "store-3 is away") })
		})
	}
}

// A proxy that asks for a password, or a Prometheus that is still starting, answers every query like this.
func TestOtherAnswersThanThoseOfPrometheusAreOneOutage(t *testing.T) {
	testenv.Concurrent(t)
	for _, status := range []int{http.StatusOK, http.StatusUnauthorized, http.StatusNotFound, http.StatusServiceUnavailable} {
		t.Run(http.StatusText(status), func(t *testing.T) {
			t.Parallel()
			var queries atomic.Int64
			prom := httptest.NewServer(http.HandlerFunc(func(response http.ResponseWriter, _ *http.Request) {
				queries.Add(1)
				response.WriteHeader(status)
				_, _ = response.Write([]byte("<html>Please log in</html>"))
			}))
			defer prom.Close()
			address, err := url.Parse(prom.URL)
			require.NoError(t, err)
			var log output
			defer run(t, newSource(t, address, &log).Run)()
			eventually(t, "several attempts", func() bool { return queries.Load() > 12 })
			require.Equal(t, 1, strings.Count(log.String(), "\n"), "%s", &log)
			require.Contains(t, log.String(), "check --prometheus-url and --prometheus-http-config")
		})
	}
}
