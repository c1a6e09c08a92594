package gateway

import (
	"net/http"
	"strings"

	"github.com/grpc-ecosystem/grpc-gateway/v2/runtime"
	"github.com/grpc-ecosystem/grpc-gateway/v2/utilities"
	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/promhttp"

	"github.com/tidemark-project/tidemark/internal/model"
	tidemarkv1 "github.com/tidemark-project/tidemark/proto/tidemark/v1"
)

// This file serves Prometheus metrics for single services. They are not on /metrics, because that path needs no token and must not reveal
// the names of services. These routes show a caller only the services that its token may list.
const (
	alertsPath          = "/v1/alerts"
	alertMetricsPath    = "/v1/metrics/alerts"
	recommendationsPath = "/v1/recommendations"
	sizeMetricsPath     = "/v1/metrics/sizes"
)

// scrape collects the gauges of one response.
type scrape struct{ *prometheus.Registry }

func (s scrape) gauge(name, help string, labels ...string) *prometheus.GaugeVec {
	gauge := prometheus.NewGaugeVec(prometheus.GaugeOpts{Name: "tidemark_service_" + name, Help: help}, labels)
	s.MustRegister(gauge)
	return gauge
}

func (s scrape) serve(w http.ResponseWriter, r *http.Request) {
	promhttp.HandlerFor(s, promhttp.HandlerOpts{DisableCompression: true}).ServeHTTP(w, r) // wrapRoute compresses already.
}

func (a *jsonAPI) alertMetrics(w http.ResponseWriter, r *http.Request, _ map[string]string) {
	response, err := tidemarkv1.NewAlertServiceClient(a.backend).ListAlerts(withToken(r), &tidemarkv1.ListAlertsRequest{})
	if err != nil {
		writeError(w, err)
		return
	}
	metrics := scrape{prometheus.NewRegistry()}
	attention := metrics.gauge("attention", "1 for each of up to 1,000 services that need attention.", "service", "tenant", "cause", "reason")
	for _, alert := range response.GetAlerts() {
		cause := strings.ToLower(strings.TrimPrefix(alert.GetAttention().String(), "ATTENTION_"))
		attention.WithLabelValues(alert.GetService(), model.Tenant(alert.GetService()), cause, alert.GetReason()).Set(1)
	}
	metrics.gauge("attention_omitted", "Further services that need attention.").WithLabelValues().Set(float64(response.GetOmitted()))
	metrics.serve(w, r)
}

// sizeMetrics serves three sizes of each service: the current one, the recommended one, and the target, which is what an agent should apply
// now. The query string takes the filter of ListRecommendations.
func (a *jsonAPI) sizeMetrics(w http.ResponseWriter, r *http.Request, _ map[string]string) {
	request := &tidemarkv1.ListRecommendationsRequest{}
	if err := runtime.PopulateQueryParameters(request, r.URL.Query(), utilities.NewDoubleArray(nil)); err != nil {
		writeError(w, invalid("%v", err))
		return
	}
	metrics := scrape{prometheus.NewRegistry()}
	cpu := metrics.gauge("cpu_cores", "CPU request of a replica: current, recommended or target.", "service", "tenant", "size")
	memory := metrics.gauge("memory_bytes", "Memory request of a replica: current, recommended or target.", "service", "tenant", "size")
	replicas := metrics.gauge("replicas", "Replicas: current, recommended or target.", "service", "tenant", "size")
	for {
		page, err := tidemarkv1.NewRecommendationServiceClient(a.backend).ListRecommendations(withToken(r), request)
		if err != nil {
			writeError(w, err)
			return
		}
		for _, one := range page.GetRecommendations() {
			for name, size := range map[string]*tidemarkv1.Size{"current": one.GetCurrent(), "recommended": one.GetRecommended(), "target": one.GetTarget()} {
				set := func(gauge *prometheus.GaugeVec, amount float64) {
					if amount > 0 { // 0 is unknown.
						gauge.WithLabelValues(one.GetService(), model.Tenant(one.GetService()), name).Set(amount)
					}
				}
				set(cpu, float64(size.GetCpuMillis())/1000)
				set(memory, float64(size.GetMemoryBytes()))
				set(replicas, float64(size.GetReplicas()))
			}
		}
		if page.GetNextPageToken() == "" {
			break
		}
		request.PageToken = page.GetNextPageToken()
	}
	metrics.serve(w, r)
}
