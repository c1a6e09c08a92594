package prometheus

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"net/url"
	"strings"
	"sync"
	"time"

	"github.com/prometheus/client_golang/api"
	promapi "github.com/prometheus/client_golang/api/prometheus/v1"
	"github.com/prometheus/common/config"
	"github.com/prometheus/common/model"
	"golang.org/x/sync/errgroup"

	"github.com/tidemark-project/tidemark/internal/clickhouse"
)

// NewAPI returns a client of a Prometheus, a Thanos or a VictoriaMetrics. The file says how to log in and whom to trust,
// as for promtool --http.config.file; it may be left out.
func NewAPI(address *url.URL, configFile string) (promapi.API, error) {
	settings := &config.DefaultHTTPClientConfig
	if configFile != "" {
		var err error
		if settings, _, err = config.LoadHTTPConfigFile(configFile); err != nil {
			return nil, fmt.Errorf("%s: %w", configFile, err)
		}
	}
	transport, err := config.NewRoundTripperFromConfig(*settings, "prometheus", config.WithKeepAlivesDisabled())
	if err != nil {
		return nil, err
	}
	client, err := api.NewClient(api.Config{Address: address.String(), RoundTripper: complete{transport}})
	if err != nil {
		return nil, err
	}
	return promapi.NewAPI(client), nil
}

// complete asks for all there is, or else an error. Prometheus itself ignores these parameters.
type complete struct{ http.RoundTripper }

func (c complete) RoundTrip(request *http.Request) (*http.Response, error) {
	request = request.Clone(request.Context())
	query := request.URL.Query()
	query.Set("partial_response", "false") // Thanos
	query.Set("dedup", "true")
	query.Set("deny_partial_response", "1") // VictoriaMetrics
	query.Set("latency_offset", "1ms")      // it hides the newest 30 seconds otherwise
	query.Set("nocache", "1")
	request.URL.RawQuery = query.Encode()
	return c.RoundTripper.RoundTrip(request)
}

const (
	// lookback holds a few scrapes, also if there is one a minute.
	lookback     = 5 * time.Minute
	queryTimeout = 2 * time.Minute // that of Prometheus
)

// usageQueries are about containers. Of two series of one container, such as those of two Prometheus, the larger one counts.
var usageQueries = map[string]string{
	clickhouse.MetricCPU: `max by ($container) (rate(container_cpu_usage_seconds_total{$real}[$window]))`,

	// What the kernel cannot take back: the highest anonymous memory, and what else is in use besides the page cache, such as
	// shared memory. A kubelet that does not tell the active part of the cache counts it.
	clickhouse.MetricMemory: `
		max by ($container) (max_over_time(container_memory_rss{$real}[$step]) or container_memory_rss{$real})
			+ clamp_min(max by ($container) (container_memory_working_set_bytes{$real})
				- max by ($container) (container_memory_total_active_file_bytes{$real})
				- max by ($container) (container_memory_rss{$real}), 0)
		or max by ($container) (container_memory_working_set_bytes{$real})`,

	// Only the periods are there in every installation. Without a limit nothing is throttled.
	clickhouse.MetricThrottled: `$seconds * max by ($container) (increase(container_cpu_cfs_throttled_periods_total{$real}[$window]))
		/ (max by ($container) (increase(container_cpu_cfs_periods_total{$real}[$window])) > 0)
		or 0 * max by ($container) (container_memory_working_set_bytes{$real})
			unless max by ($container) (kube_pod_container_resource_limits{resource="cpu"})`,

	metricPressure: `max by ($container) (rate(container_pressure_cpu_waiting_seconds_total{$real}[$window])) > 0.2`,
}

// killQuery returns when containers were killed, in Unix time.
var killQuery = map[string]string{
	clickhouse.MetricMemoryKill: `max by ($container) (kube_pod_container_status_last_terminated_timestamp)
		and max by ($container) (kube_pod_container_status_last_terminated_reason{reason="OOMKilled"}) == 1`,
}

// The answers to fleetQueries.
const (
	podOwners = "owners of pods"
	setOwners = "owners of replica sets"
	podStarts = "starts of pods"
	requests  = "requests"
	inits     = "init containers"
	replicas  = "replicas"
	labels    = "labels"
)

// fleetQueries are about what kube-state-metrics tells.
var fleetQueries = map[string]string{
	// A pod is called exported_pod if Prometheus has put that of kube-state-metrics in its place.
	podOwners: `max by (cluster, namespace, pod, owner_kind, owner_name) (
		last_over_time(kube_pod_owner{pod!="", exported_pod="", owner_is_controller!="false"}[$window]))`,
	setOwners: `max by (cluster, namespace, replicaset, owner_kind, owner_name) (last_over_time(kube_replicaset_owner{owner_name!~"|<none>"}[$window]))`,
	podStarts: `max by (cluster, namespace, pod) (last_over_time(kube_pod_created[$window]))`,
	requests:  `max by ($container, resource) (last_over_time(kube_pod_container_resource_requests{resource=~"cpu|memory"}[$window]))`,
	inits:     `max by ($container) (last_over_time(kube_pod_init_container_info[$window]))`,
	replicas: `max by (cluster, namespace, deployment, statefulset, daemonset) (
		$chosen_over_time(kube_deployment_spec_replicas[$window]) or $chosen_over_time(kube_statefulset_replicas[$window])
			or $chosen_over_time(kube_daemonset_status_desired_number_scheduled[$window]))`,
	labels: `last_over_time({__name__=~"kube_(deployment|statefulset|daemonset)_labels"}[$window])`,
}

// errUnreachable is the same for all queries, so that an outage is logged once.
var errUnreachable = errors.New("Prometheus cannot be reached")

// ask asks several queries at once. Window is how far back each value looks.
func (p *Prometheus) ask(ctx context.Context, queries map[string]string, span promapi.Range, window time.Duration) (map[string]model.Matrix, error) {
	ctx, cancel := context.WithTimeout(ctx, queryTimeout)
	defer cancel()
	chosen := "last"
	if window > historyAfter+lookback { // more replicas than there were all the time would look like missing data
		chosen = "min"
	}
	values := strings.NewReplacer(
		"$container", "cluster, namespace, pod, container", "$real", `pod!="", container!="", container!="POD"`,
		"$window", model.Duration(window).String(), "$step", model.Duration(span.Step).String(), "$seconds", fmt.Sprint(span.Step.Seconds()),
		"$chosen", chosen,
	)
	var mu sync.Mutex
	answers := map[string]model.Matrix{}
	group, ctx := errgroup.WithContext(ctx)
	group.SetLimit(4)
	for name, query := range queries {
		group.Go(func() error {
			answer, warnings, err := p.query(ctx, values.Replace(query), span)
			if failure, ok := errors.AsType[*url.Error](err); ok && !failure.Timeout() {
				return fmt.Errorf("%w: %w", errUnreachable, failure.Err)
			}
			failure, ok := errors.AsType[*promapi.Error](err)
			if ok && !isOwnError(failure) {
				return fmt.Errorf("%w: %s: check --prometheus-url and --prometheus-http-config", errUnreachable, failure.Msg)
			}
			if err != nil {
				return fmt.Errorf("ask Prometheus for %s: %w", name, err)
			}
			if len(warnings) > 0 { // a part that is missing would look like low usage
				return fmt.Errorf("the answer of Prometheus for %s may be incomplete: %s", name, strings.Join(warnings, "; "))
			}
			mu.Lock()
			defer mu.Unlock()
			answers[name] = answer
			return nil
		})
	}
	return answers, group.Wait()
}

// isOwnError tells an error of Prometheus from that of a proxy, a login page or a Prometheus that is still starting.
func isOwnError(err *promapi.Error) bool {
	switch err.Type {
	case promapi.ErrClient, promapi.ErrServer, promapi.ErrBadResponse:
		return strings.Contains(err.Detail, `"errorType"`) // it names one
	}
	return true
}

// query returns the values in a span. A single moment needs an instant query: in a range that has only one, VictoriaMetrics looks
// back one step instead of five minutes, and finds nothing if no scrape is that new.
func (p *Prometheus) query(ctx context.Context, query string, span promapi.Range) (model.Matrix, promapi.Warnings, error) {
	if !span.Start.Equal(span.End) {
		answer, warnings, _, err := p.API.QueryRange(ctx, query, span)
		matrix, _ := answer.(model.Matrix)
		return matrix, warnings, err
	}
	answer, warnings, _, err := p.API.Query(ctx, query, span.End)
	vector, _ := answer.(model.Vector)
	matrix := make(model.Matrix, len(vector))
	for i, sample := range vector {
		matrix[i] = &model.SampleStream{Metric: sample.Metric, Values: []model.SamplePair{{Timestamp: sample.Timestamp, Value: sample.Value}}}
	}
	return matrix, warnings, err
}

// at is a span of one moment.
func at(t time.Time) promapi.Range { return promapi.Range{Start: t, End: t} }
