// Package promservice finds the Prometheus of a cluster among its Services, and reaches it through the API server.
//
// This package is not part of Tidemark's stable API, and may change in any release.
package promservice

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/url"
	"slices"
	"strconv"
	"strings"
	"sync/atomic"
	"time"

	"golang.org/x/sync/errgroup"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	utilnet "k8s.io/apimachinery/pkg/util/net"
	"k8s.io/client-go/kubernetes"
	"k8s.io/client-go/rest"
	"k8s.io/client-go/transport"

	"github.com/tidemark-project/tidemark/internal/input/httpguard"
)

// To find Prometheus, this package sends a query to each Service that is labelled like one. Any tenant of the cluster can label its
// Services so. That is why both each of these probes and all of them together are bounded.
const (
	probeTimeout   = 15 * time.Second
	searchTimeout  = 2 * probeTimeout
	probesAtOnce   = 32
	maxProbeBytes  = 1 << 20 // The answer is one number.
	maxHeaderBytes = 64 << 10
	maxListed      = 30 // Services in an error
)

// store is a kind of server that answers PromQL, and how charts and operators label its Services. An empty label matches any.
type store struct{ app, component, path string }

// stores is matched against the end of the labels app.kubernetes.io/name and app, as charts put their own name in front.
var stores = []store{
	{app: "prometheus"},
	{app: "prometheus-server"},
	{app: "thanos-query"},
	{app: "thanos-querier"},
	{app: "thanos", component: "query"},
	{app: "victoria-metrics-single"},
	{app: "vmsingle"},
	{app: "vmselect", path: "/select/0/prometheus"},
	{component: "vmselect", path: "/select/0/prometheus"},
	{app: "mimir", component: "query-frontend", path: "/prometheus"},
}

// otherComponents share their name with Prometheus in some charts.
var otherComponents = []string{"alertmanager", "node-exporter", "pushgateway", "kube-state-metrics", "operator", "blackbox-exporter", "kubernetes"}

// Service is a port of a Service that answers PromQL below a path.
type Service struct {
	Namespace, Name string
	Port            int32
	Path            string
}

// String returns what Find takes as a name: NAMESPACE/NAME:PORT/PATH.
func (s Service) String() string {
	return fmt.Sprintf("%s/%s:%d%s", s.Namespace, s.Name, s.Port, s.Path)
}

func (s Service) proxyPath() string {
	return fmt.Sprintf("/api/v1/namespaces/%s/services/%s:%d/proxy%s", s.Namespace, s.Name, s.Port, s.Path)
}

// Find returns the Service of the cluster's Prometheus. name is NAMESPACE/NAME, optionally with :PORT and /PATH.
//
// If name is empty, Find looks for the only Service that has the series of kube-state-metrics. If there is none or more than one, the error
// lists the Services that it has tried.
func Find(ctx context.Context, config *rest.Config, name string) (Service, error) {
	client, err := kubernetes.NewForConfig(config)
	if err != nil {
		return Service{}, err
	}
	prober, err := newProber(config)
	if err != nil {
		return Service{}, err
	}
	defer prober.client.CloseIdleConnections()
	if name != "" {
		s, err := named(ctx, client, name)
		if err != nil {
			return s, err
		}
		if err := prober.probe(ctx, s); err != nil {
			return s, fmt.Errorf("the Service %s: %w", s, err)
		}
		return s, nil
	}
	all, err := client.CoreV1().Services("").List(ctx, metav1.ListOptions{})
	if err != nil {
		return Service{}, fmt.Errorf("look for Prometheus: %w", err)
	}
	services := candidates(all.Items)
	failures, err := prober.probeAll(ctx, services)
	if err != nil {
		return Service{}, err
	}
	return choose(services, failures)
}

// choose returns the only Service whose probe has not failed.
func choose(services []Service, failures []error) (Service, error) {
	if len(services) == 0 {
		return Service{}, errors.New("no Service of the cluster has the labels of Prometheus, Thanos, VictoriaMetrics or Mimir")
	}
	var chosen Service
	var usable, unusable []string
	for i, s := range services {
		if failures[i] != nil {
			unusable = append(unusable, fmt.Sprintf("%s: %.400v", s, failures[i]))
			continue
		}
		chosen = s
		usable = append(usable, s.String())
	}
	if len(usable) == 1 {
		return chosen, nil
	}
	lines := slices.Concat(usable, unusable)
	if len(lines) > maxListed {
		lines = append(lines[:maxListed], fmt.Sprintf("and %d more", len(lines)-maxListed))
	}
	list := "\n  " + strings.Join(lines, "\n  ")
	if len(usable) == 0 {
		return Service{}, errors.New("none of these Services can be read:" + list)
	}
	return Service{}, errors.New("the cluster has several Prometheus servers:" + list)
}

// named parses NAMESPACE/NAME[:PORT][/PATH]. Without a port, it reads the Service to find the port and the path.
func named(ctx context.Context, client kubernetes.Interface, name string) (Service, error) {
	parts := strings.SplitN(name, "/", 3)
	if len(parts) < 2 || parts[0] == "" || parts[1] == "" {
		return Service{}, fmt.Errorf("%.100q is not the name of a Service: write NAMESPACE/NAME, or NAMESPACE/NAME:PORT/PATH", name)
	}
	serviceName, port, hasPort := strings.Cut(parts[1], ":")
	s := Service{Namespace: parts[0], Name: serviceName}
	number, err := strconv.ParseUint(port, 10, 16)
	if hasPort && err != nil {
		return s, fmt.Errorf("%.20q is not the number of a port: write one such as 9090", port)
	}
	s.Port = int32(number)
	if !hasPort { // Only this needs the right to read the Service.
		found, err := client.CoreV1().Services(s.Namespace).Get(ctx, s.Name, metav1.GetOptions{})
		if err != nil {
			return s, err
		}
		kind, _ := storeOf(found)
		s.Port, s.Path = queryPort(found), kind.path
	}
	if len(parts) == 3 {
		s.Path = strings.TrimSuffix("/"+parts[2], "/")
	}
	return s, nil
}

// candidates returns the Services that look like a store. Charts and operators often add a headless Service that leads to the same pods,
// which would look like a second Prometheus. So the Services with a cluster IP come first, and a headless one counts only if its namespace
// has none of those with the same path.
func candidates(services []corev1.Service) (found []Service) {
	type place struct{ namespace, path string }
	hasAddress := map[place]bool{}
	for _, isHeadless := range []bool{false, true} {
		for _, s := range services {
			kind, ok := storeOf(&s)
			isInThisPass := (s.Spec.ClusterIP == corev1.ClusterIPNone) == isHeadless
			isDuplicate := isHeadless && hasAddress[place{s.Namespace, kind.path}]
			if !ok || !isInThisPass || isDuplicate || queryPort(&s) == 0 {
				continue
			}
			hasAddress[place{s.Namespace, kind.path}] = !isHeadless
			found = append(found, Service{s.Namespace, s.Name, queryPort(&s), kind.path})
		}
	}
	return found
}

func storeOf(s *corev1.Service) (store, bool) {
	component := cmp.Or(s.Labels["app.kubernetes.io/component"], s.Labels["component"])
	if s.Labels["operated-prometheus"] == "true" { // the Service that the Prometheus Operator creates
		return store{}, true
	}
	for _, kind := range stores {
		isApp := strings.HasSuffix(s.Labels["app.kubernetes.io/name"], kind.app) || strings.HasSuffix(s.Labels["app"], kind.app)
		if isApp && (kind.component == "" || kind.component == component) && !slices.Contains(otherComponents, component) {
			return kind, true
		}
	}
	return store{}, false
}

// queryPort returns the Service's port for HTTP, or 0. It goes by the names of the ports, since the first port may be for gRPC or for a
// sidecar that reloads the configuration.
func queryPort(s *corev1.Service) int32 {
	for _, name := range []string{"http-web", "web", "http", "http-metrics"} {
		if i := slices.IndexFunc(s.Spec.Ports, func(port corev1.ServicePort) bool { return port.Name == name }); i >= 0 {
			return s.Spec.Ports[i].Port
		}
	}
	if i := slices.IndexFunc(s.Spec.Ports, func(port corev1.ServicePort) bool { return !strings.Contains(port.Name, "grpc") }); i >= 0 {
		return s.Spec.Ports[i].Port
	}
	return 0
}

// prober asks Services through the API server. A client of client-go would take their answers for those of the API server: it would
// decode them as objects, log their warnings and retry when they say so.
type prober struct {
	apiServer *url.URL
	client    *http.Client
}

func newProber(config *rest.Config) (*prober, error) {
	apiServer, base, err := connectToProxy(config)
	if err != nil {
		return nil, err
	}
	guarded := httpguard.New(base, httpguard.Limits{Bytes: maxProbeBytes, Time: probeTimeout})
	return &prober{apiServer: apiServer, client: &http.Client{Transport: guarded}}, nil
}

// probeAll returns the result of probe for each Service. It fails if the time ends before all have had their turn, because a tenant
// could otherwise hide the real Prometheus behind slow Services, and have its own chosen.
func (p *prober) probeAll(ctx context.Context, services []Service) ([]error, error) {
	search, cancel := context.WithTimeout(ctx, searchTimeout)
	defer cancel()
	failures := make([]error, len(services))
	var probes errgroup.Group
	probes.SetLimit(probesAtOnce)
	for i, s := range services {
		probes.Go(func() error {
			failures[i] = p.probe(search, s)
			return search.Err()
		})
	}
	err := probes.Wait()
	if ctx.Err() != nil {
		return nil, ctx.Err()
	}
	if err != nil {
		return nil, fmt.Errorf("%d Services have the labels of a Prometheus, and not all have answered within %v", len(services), searchTimeout)
	}
	return failures, nil
}

// probe returns an error unless a Service answers with the series of kube-state-metrics.
func (p *prober) probe(ctx context.Context, s Service) error {
	address := p.apiServer.JoinPath(s.proxyPath(), "api/v1/query")
	address.RawQuery = url.Values{"query": {"count(last_over_time(kube_pod_owner[1h]))"}}.Encode()
	request, err := http.NewRequestWithContext(ctx, http.MethodGet, address.String(), nil)
	if err != nil {
		return err
	}
	response, err := p.client.Do(request)
	if failure, ok := errors.AsType[*url.Error](err); ok {
		return failure.Err // The URL says no more than the name of the Service.
	}
	if err != nil {
		return err
	}
	defer response.Body.Close()
	body, err := io.ReadAll(response.Body)
	if err != nil {
		return err
	}
	var answer struct {
		Message string `json:"message"` // of the API server
		Data    struct {
			Result []struct{} `json:"result"`
		} `json:"data"`
	}
	err = json.Unmarshal(body, &answer)
	if response.StatusCode != http.StatusOK {
		return fmt.Errorf("it answers %s: %.300q", response.Status, cmp.Or(answer.Message, string(body)))
	}
	if err != nil {
		return errors.New("it does not answer like Prometheus")
	}
	if len(answer.Data.Result) == 0 {
		return errors.New("it has no kube_pod_owner, so it does not scrape kube-state-metrics")
	}
	return nil
}

// Connect returns the URL of a Service at the API server, and a transport that logs in there. The transport does not limit the size or the
// duration of an answer. The caller has to add those limits, as prometheus.NewAPIWithTransport does.
func (s Service) Connect(config *rest.Config) (*url.URL, http.RoundTripper, error) {
	apiServer, base, err := connectToProxy(config)
	if err != nil {
		return nil, nil, err
	}
	return apiServer.JoinPath(s.proxyPath()), &readOnly{RoundTripper: base}, nil
}

// connectToProxy returns the URL of the API server, and a transport for the answers of Services. Unlike the transport of rest.TransportFor,
// it bounds the size of their headers. It also leaves out config.WrapTransport, which has the limits that are meant for the API server's
// own answers.
func connectToProxy(config *rest.Config) (*url.URL, http.RoundTripper, error) {
	apiServer, _, err := rest.DefaultServerUrlFor(config)
	if err != nil {
		return nil, nil, err
	}
	config = rest.CopyConfig(config)
	config.WrapTransport = nil
	settings, err := config.TransportConfig()
	if err != nil {
		return nil, nil, err
	}
	tlsConfig, err := transport.TLSConfigFor(settings)
	if err != nil {
		return nil, nil, err
	}
	base := utilnet.SetTransportDefaults(&http.Transport{
		Proxy: config.Proxy, TLSClientConfig: tlsConfig, DisableCompression: config.DisableCompression, MaxResponseHeaderBytes: maxHeaderBytes,
	})
	withLogin, err := transport.HTTPWrappersForConfig(settings, base)
	return apiServer, withLogin, err
}

// readOnly is a transport that also works for users who have only the verb get on services/proxy. Prometheus' client sends queries with
// POST, which needs the verb create, and repeats them with GET only after the status 405. So once the API server has forbidden a POST, this
// transport answers each POST with 405.
type readOnly struct {
	http.RoundTripper
	mayNotPost atomic.Bool
}

func (r *readOnly) RoundTrip(request *http.Request) (*http.Response, error) {
	if request.Method != http.MethodPost {
		return r.RoundTripper.RoundTrip(request)
	}
	if !r.mayNotPost.Load() {
		response, err := r.RoundTripper.RoundTrip(request)
		if err != nil || response.StatusCode != http.StatusForbidden {
			return response, err
		}
		_ = response.Body.Close()
		r.mayNotPost.Store(true)
	}
	return &http.Response{StatusCode: http.StatusMethodNotAllowed, Header: http.Header{}, Body: http.NoBody, Request: request}, nil
}
