package chart

import (
	"cmp"
	"crypto/tls"
	"encoding/json"
	"fmt"
	"net/http"
	"net/http/httptest"
	"net/http/httputil"
	"net/url"
	"os/exec"
	"strings"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"sigs.k8s.io/yaml"

	"github.com/tidemark-project/tidemark/internal/testenv/process"
	"github.com/tidemark-project/tidemark/internal/testenv/prometheustest"
)

// startPrometheus returns the URL of a Prometheus that wants the token "secret", and knows one StatefulSet.
func (r *release) startPrometheus(namespace, name string) string {
	t, names := r.t, strings.NewReplacer("shop", namespace, "cart", name)
	prometheustest.Require(t)
	address := loopback(freePort())
	front := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, request *http.Request) {
		switch {
		case request.URL.Path == "/metrics":
			fmt.Fprintln(w, names.Replace(`kube_pod_owner{namespace="shop",pod="cart-0",uid="1",owner_kind="StatefulSet",owner_name="cart",owner_is_controller="true"} 1
kube_pod_container_resource_requests{namespace="shop",pod="cart-0",uid="1",container="cart",resource="memory",unit="byte"} 1e9
container_memory_working_set_bytes{namespace="shop",pod="cart-0",container="cart",image="cart"} 5e8`))
		case request.Header.Get("Authorization") == "Bearer secret":
			httputil.NewSingleHostReverseProxy(&url.URL{Scheme: "http", Host: address}).ServeHTTP(w, request)
		default:
			w.WriteHeader(http.StatusUnauthorized)
		}
	}))
	t.Cleanup(front.Close)
	config := fmt.Sprintf("scrape_configs: [{job_name: cluster, scrape_interval: 2s, static_configs: [{targets: [%q]}]}]", front.Listener.Addr())
	process.StartInTest(t, exec.Command("prometheus", "--web.listen-address", address, "--config.file", r.file(config), "--storage.tsdb.path", t.TempDir()))
	return front.URL
}

// testPrometheus reads a Prometheus that wants a token, from within the server and from another cluster.
func testPrometheus(t *testing.T, r *release, db *workload) {
	values := "sources.prometheus.backfill=10m,sources.prometheus.existingSecret=prometheus,sources.prometheus.url=" + r.startPrometheus("shop", "cart")
	login := map[string]string{"http.yaml": "authorization: {credentials_file: token}", "token": "secret"}
	r.createSecret("prometheus", login)
	r.install(values, db.sourceValues, "--set-literal=sources.serviceName={{.Namespace}}/{{.Name}}-here")
	remote := r.inNewNamespace("restricted")
	remote.createSecret("prometheus", login)
	remote.createSecret("central", map[string]string{
		"source": string(r.secret("tidemark-tokens")["source"]), "ca.crt": string(r.secret("tidemark-tls")["ca.crt"]),
	})
	remote.install(values, reportOnly, "server.address=tidemark."+r.namespace+".svc:8433,tls.existingSecret=central")
	assert.Contains(t, remote.deployments()["tidemark-source-kubernetes"].Spec.Template.Spec.Containers[0].Args, "--skip-usage=true")

	server := r.start("tidemark")
	remote.start("tidemark-source-prometheus")
	for _, service := range []string{db.service + "-here", "shop/cart-here", "eu/shop/cart"} {
		server.await(service, "list")
	}
}

func (r *release) defineMonitoringKinds() {
	r.kubectl("apply", "-f", "testdata/crds.yaml")
	r.eventually(func(t *assert.CollectT) {
		_, err := r.try("kubectl", "get", "servicemonitors,prometheusrules")
		assert.NoError(t, err)
	})
}

// checkMonitoring scrapes what the ServiceMonitor selects, in the way that it says.
func (r *release) checkMonitoring(targets int) {
	var monitor struct {
		Selector  metav1.LabelSelector
		Endpoints []struct {
			Port, Scheme, Path string
			Authorization      struct{ Credentials struct{ Name, Key string } }
			TLSConfig          *struct {
				ServerName string
				CA         struct{ Secret struct{ Name, Key string } }
			}
		}
	}
	require.NoError(r.t, json.Unmarshal([]byte(r.kubectl("get", "servicemonitor", "tidemark-monitoring", "-o=jsonpath={.spec}")), &monitor))
	services, err := r.Client.CoreV1().Services(r.namespace).List(r.t.Context(), metav1.ListOptions{LabelSelector: metav1.FormatLabelSelector(&monitor.Selector)})
	require.NoError(r.t, err)
	scraped := 0
	for _, endpoint := range monitor.Endpoints {
		var config *tls.Config
		if c := endpoint.TLSConfig; c != nil {
			config = trusting(r.secret(c.CA.Secret.Name)[c.CA.Secret.Key], c.ServerName)
		}
		for _, service := range services.Items {
			for _, address := range endpoints(&service, endpoint.Port) {
				var token []byte
				if c := endpoint.Authorization.Credentials; c.Name != "" {
					token = r.secret(c.Name)[c.Key]
				}
				assert.Contains(r.t, getAs(r.t, config, string(token), cmp.Or(endpoint.Scheme, "http")+"://"+address+cmp.Or(endpoint.Path, "/metrics")), "tidemark_")
				scraped++
			}
		}
	}
	assert.Equal(r.t, targets, scraped)
}

func TestAlertsSeeOnlyTheirRelease(t *testing.T) {
	prometheustest.Require(t)
	r := newRelease(t)
	for _, test := range []struct {
		values, leaderNamespace string
		firing                  int
	}{
		{"", r.namespace, 0},
		{"", "other", 1},
		{reportOnly, "other", 0},
		{"prometheusRule.disabledAlerts={TidemarkNobodyEvaluates}", "other", 0},
	} {
		manifest := r.run("helm", "template", r.name, chart, "--show-only=templates/monitoring.yaml",
			"--set=image.repository=tidemark,prometheusRule.enabled=true", "--set="+test.values)
		var rule struct{ Spec json.RawMessage }
		require.NoError(t, yaml.Unmarshal([]byte(manifest), &rule))
		r.run("promtool", "test", "rules", r.file(fmt.Sprintf(`
rule_files: [%s]
tests:
  - interval: 1m
    input_series: [{series: 'tidemark_leader{namespace=%q}', values: 1+0x10}]
    promql_expr_test: [{expr: count(ALERTS) or vector(0), eval_time: 10m, exp_samples: [{value: %d}]}]
`, r.file(string(rule.Spec)), test.leaderNamespace, test.firing)))
	}
}

func TestAlertsNameTheServiceOnce(t *testing.T) {
	prometheustest.Require(t)
	r := newRelease(t)
	manifest := r.run("helm", "template", r.name, chart, "--show-only=templates/monitoring.yaml", "--set=image.repository=tidemark,prometheusRule.enabled=true")
	var rule struct{ Spec json.RawMessage }
	require.NoError(t, yaml.Unmarshal([]byte(manifest), &rule))
	r.run("promtool", "test", "rules", r.file(fmt.Sprintf(`
rule_files: [%s]
tests:
  - interval: 1m
    input_series:
      - &leader {series: 'tidemark_leader{namespace="%[2]s",instance="a"}', values: 1+0x40}
      - &count {series: 'tidemark_service_problems{namespace="%[2]s",instance="a",reason="OOM_CAP"}', values: 1+0x40}
      - {series: 'tidemark_service_attention_omitted{namespace="%[2]s",instance="a"}', values: 0+0x40}
      - {series: 'tidemark_service_attention{namespace="%[2]s",instance="a",service="shop/db",reason="OOM_CAP"}', values: 1+0x40}
      - {series: 'tidemark_service_attention{namespace="%[2]s",instance="b",service="shop/db",reason="OOM_CAP"}', values: 1+0x40}
      - {series: 'tidemark_service_attention{namespace="%[2]s",instance="a",service="shop/web",cause="limited"}', values: 1+0x40}
    promql_expr_test:
      - expr: count by (alertname, service) (ALERTS{alertstate="firing"})
        eval_time: 40m
        exp_samples:
          - {labels: '{alertname="TidemarkCrashLoop",service="shop/db"}', value: 1}
          - {labels: '{alertname="TidemarkServiceNeedsAttention",service="shop/web"}', value: 1}
  - interval: 1m
    input_series: [*leader, *count]
    promql_expr_test: [{expr: count(ALERTS), eval_time: 10m, exp_samples: [{value: 1}]}]
`, r.file(string(rule.Spec)), r.namespace)))
}
