package docs_test

import (
	"encoding/json"
	"fmt"
	"maps"
	"math"
	"net/http"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/prometheus/client_golang/api"
	promv1 "github.com/prometheus/client_golang/api/prometheus/v1"
	"github.com/prometheus/common/expfmt"
	"github.com/prometheus/common/model"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/tidemark-project/tidemark/internal/testenv/doctest"
	"github.com/tidemark-project/tidemark/internal/testenv/kubetest"
	"github.com/tidemark-project/tidemark/internal/testenv/porttest"
	"github.com/tidemark-project/tidemark/internal/testenv/prometheustest"
)

// TestMonitoring has a real Prometheus scrape a server with both sources, and an agent.
func TestMonitoring(t *testing.T) {
	r := install(t)
	shell, server := r.Shell, r.httpAddr
	agent := porttest.Reserve(t)
	cluster := prometheustest.NewCluster(prometheustest.Workload{
		Namespace: "prod", Kind: "StatefulSet", Name: "db", Replicas: 2, CPU: 2, Memory: 4 << 30, UsedCPU: 0.5, UsedMemory: 1 << 30,
	})
	prometheus := prometheustest.Start(t, cluster, prometheustest.Config{History: 3 * time.Hour, Targets: []string{server, server + "/v1/metrics/alerts", agent}})
	shell.Env = append(shell.Env, "KUBECONFIG="+kubetest.Start(t).Kubeconfig)
	shell.Run(t, doctest.Block{Script: "tidemark up --period 5s --kubernetes --prometheus-url " + prometheus.URL.String() + " # keeps running"})
	shell.Run(t, doctest.Block{Script: "tidemark agent kubernetes --metrics-listen " + agent + " # keeps running"})
	awaitReady(t, agent)

	client, err := api.NewClient(api.Config{Address: prometheus.URL.String()})
	require.NoError(t, err)
	awaitData := func(t *testing.T, query string) {
		t.Helper()
		require.EventuallyWithT(t, func(c *assert.CollectT) {
			result, _, _, err := promv1.NewAPI(client).Query(t.Context(), query, time.Now())
			require.NoError(c, err)
			require.NotEmpty(c, result)
			require.False(c, math.IsNaN(float64(result.(model.Vector)[0].Value)))
		}, patience, 200*time.Millisecond, query)
	}
	awaitData(t, `tidemark_fleet_cpu_cores{amount="requested"} == 4`)
	awaitData(t, `tidemark_fleet_memory_bytes{amount="used"} == 2 * 2^30`)
	shell.Run(t, doctest.Block{Script: `curl -sSf ` + server + `/v1/samples -d \
		'{"samples": [{"service": "prod/db", "replica": "db-0", "metric": "memory_kill_bytes", "value": 4294967296}]}'`})
	awaitData(t, `tidemark_fleet_memory_bytes{amount="recommended"} >= 1.2 * 8 * 2^30`)
	awaitData(t, `tidemark_fleet_attention_services{cause="out_of_memory"} == 1`)
	awaitData(t, `tidemark_service_attention{service="prod/db", tenant="prod", cause="out_of_memory"}`)

	t.Run("every query of the dashboard returns data", func(t *testing.T) {
		var dashboard struct {
			Panels []struct{ Targets []struct{ Expr string } }
		}
		require.NoError(t, json.Unmarshal([]byte(doctest.Read(t, "deploy/helm/tidemark/files/dashboard.json")), &dashboard))
		require.NotEmpty(t, dashboard.Panels)
		variables := strings.NewReplacer("$cluster", ".*", "$namespace", ".*", "$__rate_interval", "1m", " or vector(0)", "")
		for _, panel := range dashboard.Panels {
			for _, target := range panel.Targets {
				awaitData(t, variables.Replace(target.Expr))
			}
		}
	})

	t.Run("every series of the alerts exists", func(t *testing.T) {
		for _, selector := range matches(`(tidemark_\w+(?:\{.*?\})?)`, doctest.Read(t, "examples/prometheus/alerts.yaml")) {
			if !strings.HasPrefix(selector, "tidemark_service_attention{reason=") { // No service is in a crash loop.
				awaitData(t, selector)
			}
		}
	})

	t.Run("the reference lists every metric", func(t *testing.T) {
		awaitData(t, "tidemark_source_services")
		awaitData(t, "tidemark_source_written_samples_total")
		doctest.Generated(t, "docs/reference/metrics.md", metricsHeader+
			metricsTable(t, "Server", server+"/metrics", func(labels []string) bool { return !slices.Contains(labels, "component") })+
			metricsTable(t, "/v1/metrics/alerts", server+"/v1/metrics/alerts", func([]string) bool { return true })+
			metricsTable(t, "/v1/metrics/sizes", server+"/v1/metrics/sizes", func([]string) bool { return true })+
			metricsTable(t, "Sources", server+"/metrics", func(labels []string) bool { return slices.Contains(labels, "component") })+
			metricsTable(t, "Agents", agent+"/metrics", func([]string) bool { return true }))
	})
}

const metricsHeader = "<!-- Generated from running components by: make docs -->\n\n# Metrics\n\n" +
	"[Monitoring](../operate/production.md#monitoring) says where they are served. Each process also has the usual `go_*` and `process_*` metrics, and the\n" +
	"server `grpc_server_*`. Only a leader with services has `tidemark_fleet_*`. Sources have the label `component` only in `tidemark up`.\n"

func metricsTable(t *testing.T, title, endpoint string, belongs func(labels []string) bool) string {
	t.Helper()
	response, err := http.Get("http://" + endpoint)
	require.NoError(t, err)
	defer response.Body.Close()
	parser := expfmt.NewTextParser(model.UTF8Validation)
	families, err := parser.TextToMetricFamilies(response.Body)
	require.NoError(t, err)
	table := "\n## " + title + "\n\n| Metric | Type | Labels | Meaning |\n|---|---|---|---|\n"
	for _, name := range slices.Sorted(maps.Keys(families)) {
		family := families[name]
		var labels []string
		for _, label := range family.GetMetric()[0].GetLabel() {
			labels = append(labels, label.GetName())
		}
		if strings.HasPrefix(name, "tidemark_") && belongs(labels) {
			table += fmt.Sprintf("| `%s` | %s | %s | %s |\n", name, strings.ToLower(family.GetType().String()), strings.Join(labels, ", "), family.GetHelp())
		}
	}
	return table
}
