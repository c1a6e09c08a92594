package prometheus

import (
	"context"
	"errors"
	"fmt"
	"io"
	"math"
	"net/http"
	"net/url"
	"regexp"
	"runtime/debug"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/prometheus/client_golang/api"
	promapi "github.com/prometheus/client_golang/api/prometheus/v1"
	"github.com/prometheus/common/config"
	"github.com/prometheus/common/model"
	"golang.org/x/sync/errgroup"

	"github.com/tidemark-project/tidemark/internal/input/httpconfig"
	"github.com/tidemark-project/tidemark/internal/input/httpguard"
	"github.com/tidemark-project/tidemark/internal/text/phrase"
)

// This file has the client of Prometheus, the functions through which all queries go, and the parts that many queries share.

// NewAPI returns a client of a Prometheus, a Thanos or a VictoriaMetrics. configFile says how to log in and whom to trust, as for promtool
// --http.config.file, and may be "". Redirects to other servers are followed without the login.
//
// An answer may take two minutes. All answers that are being read at one time may together take 1 GiB of memory, or Go's memory limit if
// that is higher. The body of a single answer may be an eighth of that.
func NewAPI(address *url.URL, configFile string) (promapi.API, error) {
	web, err := httpconfig.NewClient(configFile, config.WithKeepAlivesDisabled())
	if err != nil {
		return nil, err
	}
	return NewAPIWithTransport(address, web.Transport)
}

// NewAPIWithTransport is like NewAPI, for a transport that logs in by itself. It follows redirects only on the same server.
func NewAPIWithTransport(address *url.URL, transport http.RoundTripper) (promapi.API, error) {
	// A single answer gets an eighth of the memory, since reading and decoding copy its text several times.
	memory := memoryForAnswers()
	guarded := httpguard.New(transport, httpguard.Limits{
		Bytes: memory / 8, Memory: memory, Time: queryTimeout, Redirects: httpguard.RedirectsFor(address),
	})
	routes, err := api.NewClient(api.Config{Address: address.String()})
	if err != nil {
		return nil, err
	}
	return promapi.NewAPI(apiClient{Client: routes, web: &http.Client{Transport: &completeAnswers{RoundTripper: guarded}}}), nil
}

// memoryForAnswers returns how much memory all answers may take at one time. No fixed amount both protects a small process and holds
// the largest fleets, so it grows with the memory that the process was given, by GOMEMLIMIT or by the limit of its container.
func memoryForAnswers() int64 {
	given := debug.SetMemoryLimit(-1) // A negative value only reads the limit.
	if given == math.MaxInt64 {
		return minMemoryForAnswers
	}
	return max(given, minMemoryForAnswers)
}

// apiClient builds URLs with the client of Prometheus' library, but reads the answers itself. The library reads an answer into a buffer
// that doubles, which takes up to four times the answer's size.
type apiClient struct {
	api.Client
	web *http.Client
}

func (c apiClient) Do(ctx context.Context, request *http.Request) (*http.Response, []byte, error) {
	response, err := c.web.Do(request.WithContext(ctx))
	if failure, ok := errors.AsType[*url.Error](err); ok {
		// The URL's user name or query may hold an API key, and this error is shown to everybody who views the status.
		failure.URL = request.URL.Scheme + "://" + request.URL.Host + request.URL.Path
	}
	if err != nil {
		return nil, nil, err
	}
	defer response.Body.Close()
	body, err := io.ReadAll(response.Body)
	if errors.Is(err, httpguard.ErrTooLarge) || errors.Is(err, httpguard.ErrTooMuchMemory) {
		return response, nil, fmt.Errorf("%w: if the fleet is that large, set GOMEMLIMIT above %d MiB, or raise the container's "+
			"memory limit", err, memoryForAnswers()>>20)
	}
	return response, body, err
}

// completeAnswers is a transport that adds parameters with which Thanos and VictoriaMetrics return either all data or an error, and never a
// partial answer. Prometheus ignores those parameters, but some managed services reject them. So if a server has never accepted them and
// answers 400, the request is repeated without them. If that succeeds, later requests leave them out too.
type completeAnswers struct {
	http.RoundTripper
	isTaken, isRejected atomic.Bool // the server has answered 200 with the parameters; it has done so only without them
}

func (c *completeAnswers) RoundTrip(request *http.Request) (*http.Response, error) {
	if c.isRejected.Load() && !c.isTaken.Load() {
		return c.RoundTripper.RoundTrip(request)
	}
	response, err := c.RoundTripper.RoundTrip(withExtensions(request))
	if err != nil {
		return nil, err
	}
	if response.StatusCode == http.StatusOK {
		c.isTaken.Store(true)
	}
	if response.StatusCode != http.StatusBadRequest || c.isTaken.Load() {
		return response, nil
	}
	_ = response.Body.Close()
	again := request.Clone(request.Context())
	if request.GetBody != nil {
		if again.Body, err = request.GetBody(); err != nil {
			return nil, err
		}
	}
	response, err = c.RoundTripper.RoundTrip(again)
	if err == nil && response.StatusCode == http.StatusOK {
		c.isRejected.Store(true)
	}
	return response, err
}

func withExtensions(request *http.Request) *http.Request {
	request = request.Clone(request.Context())
	query := request.URL.Query()
	query.Set("partial_response", "false")  // Thanos
	query.Set("dedup", "true")              // Thanos: merge the series of replicated Prometheus servers.
	query.Set("deny_partial_response", "1") // VictoriaMetrics
	query.Set("latency_offset", "1ms")      // VictoriaMetrics hides the newest 30 seconds otherwise.
	query.Set("nocache", "1")
	request.URL.RawQuery = query.Encode()
	return request
}

const (
	// minLookback is the shortest window in which queries look for a series. It holds a few scrapes, even at one scrape a minute.
	minLookback  = 5 * time.Minute
	queryTimeout = 2 * time.Minute // the same as Prometheus' default

	// minMemoryForAnswers holds about 700,000 series.
	minMemoryForAnswers = 1 << 30
	// maxMessageLength bounds what errors repeat of the messages of Prometheus.
	maxMessageLength = 1000
)

// errUnreachable is the same for all queries, so that an outage is logged once.
var errUnreachable = errors.New("Prometheus cannot be reached")

// ask runs several queries at once, and returns their answers under the same names. The names also appear in errors.
//
// Queries may use placeholders. $container, $pod and $workload are the labels that identify such an object. $real selects real containers,
// as opposed to a pod's own cgroup and its sandbox. $window is the window, which is how far back each value looks, and $age is the same in
// seconds. $step is the step of the span, and $seconds is the same in seconds.
func (p *Prometheus) ask(ctx context.Context, queries map[string]string, span promapi.Range, window time.Duration) (map[string]model.Matrix, error) {
	answers, err := p.askAllNamespaces(ctx, queries, span, window)
	for name, answer := range answers {
		answers[name] = slices.DeleteFunc(answer, p.isOfOtherNamespace)
	}
	return answers, err
}

// askAllNamespaces is like ask, but keeps the series of the namespaces that the source does not size.
func (p *Prometheus) askAllNamespaces(
	ctx context.Context, queries map[string]string, span promapi.Range, window time.Duration,
) (map[string]model.Matrix, error) {
	ctx, cancel := context.WithTimeout(ctx, queryTimeout)
	defer cancel()
	ctx, release := httpguard.Keep(ctx) // The answers count against the memory limit until this function returns.
	defer release()
	values := strings.NewReplacer(
		"$container", "cluster, namespace, pod, container", "$real", `pod!="", container!="", container!="POD"`+p.namespaceMatcher(),
		"$window", promDuration(window), "$age", fmt.Sprint(int64(window.Seconds())),
		"$step", model.Duration(span.Step).String(), "$seconds", fmt.Sprint(span.Step.Seconds()),
		"$pod", "cluster, namespace, pod", "$workload", "cluster, namespace, deployment, statefulset, daemonset, cronjob",
	)
	var mu sync.Mutex
	answers := map[string]model.Matrix{}
	group, ctx := errgroup.WithContext(ctx)
	group.SetLimit(4)
	for name, query := range queries {
		group.Go(func() error {
			answer, warnings, err := p.query(ctx, p.withClusterLabel(values.Replace(query)), span)
			if failure, ok := errors.AsType[*url.Error](err); ok && !failure.Timeout() {
				return fmt.Errorf("%w: %w", errUnreachable, failure.Err)
			}
			failure, ok := errors.AsType[*promapi.Error](err)
			if ok {
				failure.Type = promapi.ErrorType(phrase.Shorten(string(failure.Type), maxMessageLength))
				failure.Msg = phrase.Shorten(failure.Msg, maxMessageLength)
			}
			if ok && !isOwnError(failure) {
				return fmt.Errorf("%w: %s: check --prometheus-url and --prometheus-http-config", errUnreachable, describeForeign(failure))
			}
			if err != nil {
				return fmt.Errorf("query Prometheus for %s: %w", name, err)
			}
			if len(warnings) > 0 { // A warning may mean missing data, which would look like low usage.
				return fmt.Errorf("the answer of Prometheus for %s may be incomplete: %s", name, phrase.Shorten(strings.Join(warnings, "; "), maxMessageLength))
			}
			p.renameClusterLabel(answer)
			mu.Lock()
			defer mu.Unlock()
			answers[name] = answer
			return nil
		})
	}
	return answers, group.Wait()
}

// namespaceMatcher returns a matcher for the source's namespaces, with a leading comma, or "" for all. It is added only to the selectors of
// cAdvisor's series, whose queries cost the most.
func (p *Prometheus) namespaceMatcher() string {
	if len(p.Namespaces) == 0 {
		return ""
	}
	patterns := make([]string, len(p.Namespaces))
	for i, namespace := range p.Namespaces {
		patterns[i] = regexp.QuoteMeta(namespace)
	}
	return fmt.Sprintf(", namespace=~%q", strings.Join(patterns, "|"))
}

func (p *Prometheus) isOfOtherNamespace(series *model.SampleStream) bool {
	namespace := string(series.Metric["namespace"])
	return len(p.Namespaces) > 0 && namespace != "" && !slices.Contains(p.Namespaces, namespace)
}

// describeForeign says what has answered in place of Prometheus.
func describeForeign(err *promapi.Error) string {
	switch {
	case err.Type == promapi.ErrBadResponse && strings.Contains(err.Msg, "<"):
		return "the URL answers with a web page, such as a login page, and not with its API"
	case strings.HasSuffix(err.Msg, "404"):
		return err.Msg + ": there is no /api/v1/query below the URL"
	case strings.HasSuffix(err.Msg, "401"), strings.HasSuffix(err.Msg, "403"):
		return err.Msg + quoteBody(err.Detail) + ": it requires a login"
	default:
		return err.Msg + quoteBody(err.Detail)
	}
}

// quoteBody returns the beginning of a server's explanation, unless that is a web page.
func quoteBody(body string) string {
	body = strings.Join(strings.Fields(body), " ")
	if body == "" || body[0] == '<' {
		return ""
	}
	return fmt.Sprintf(", with the answer %.300q", body)
}

// askOne runs one query for one moment. name identifies the query in errors.
func (p *Prometheus) askOne(ctx context.Context, name, query string, moment time.Time, window time.Duration) (model.Matrix, error) {
	answers, err := p.ask(ctx, map[string]string{name: query}, at(moment), window)
	return answers[name], err
}

// askCadvisor is like askOne, but may time out sooner. It is for queries, mostly of cAdvisor's series, that only add detail: the sizes of
// containers and their OOM kills can be stored without the answer.
func (p *Prometheus) askCadvisor(ctx context.Context, name, query string, moment time.Time, window time.Duration) (model.Matrix, error) {
	ctx, cancel := context.WithTimeout(ctx, cadvisorTimeout(moment))
	defer cancel()
	return p.askOne(ctx, name, query, moment, window)
}

// cadvisorTimeout returns the timeout of a query that only adds detail, given the time that is being read. Near the present, it is only the
// interval at which OOM kills are polled, so that a slow query does not delay the report of a new kill.
func cadvisorTimeout(moment time.Time) time.Duration {
	if time.Since(moment) < time.Minute {
		return killInterval
	}
	return queryTimeout
}

// withInit extends a query about containers to init containers. A regular expression for the name would be shorter, but some
// managed services take only exact names.
func withInit(query string) string {
	if !strings.Contains(query, "kube_pod_container_") {
		return query
	}
	return "(" + query + " or " + strings.ReplaceAll(query, "kube_pod_container_", "kube_pod_init_container_") + ")"
}

// lastInWindow returns a query for the last value that each container or init container has had within the window.
func lastInWindow(selector string) string {
	return "max by ($container) (" + withInit("last_over_time("+selector+"[$window])") + ")"
}

// restartsWithin returns a query that is above 0 for the containers that have restarted within a window. The function changes would not
// do, as VictoriaMetrics also counts the first sample of a series, so that every new pod would seem to have restarted.
func restartsWithin(window string) string {
	return withInit(fmt.Sprintf("(max_over_time(%[1]s[%[2]s]) - min_over_time(%[1]s[%[2]s]))", "kube_pod_container_status_restarts_total", window))
}

// isOwnError reports whether an error is from Prometheus' query engine, and not from a proxy, a login page or a Prometheus that is still
// starting.
func isOwnError(err *promapi.Error) bool {
	switch err.Type {
	case promapi.ErrClient, promapi.ErrServer, promapi.ErrBadResponse:
		return strings.Contains(err.Detail, `"errorType"`) // Only the errors of Prometheus' API have this field in their body.
	}
	return true
}

// query returns the values in a span. A single moment needs an instant query: in a range that has only one, VictoriaMetrics looks
// back one step instead of five minutes, and finds nothing if no scrape is that new.
func (p *Prometheus) query(ctx context.Context, query string, span promapi.Range) (model.Matrix, promapi.Warnings, error) {
	if !span.Start.Equal(span.End) {
		answer, warnings, _, err := p.API.QueryRange(ctx, query, span)
		matrix, _ := answer.(model.Matrix)
		return slices.DeleteFunc(matrix, hasNoValues), warnings, err
	}
	answer, warnings, _, err := p.API.Query(ctx, query, span.End)
	// An instant query returns a matrix if it ends in a range selector, such as [5m].
	if raw, ok := answer.(model.Matrix); ok {
		return slices.DeleteFunc(raw, hasNoValues), warnings, err
	}
	vector, _ := answer.(model.Vector)
	vector = slices.DeleteFunc(vector, func(sample *model.Sample) bool { return sample == nil || sample.Metric == nil })
	matrix := make(model.Matrix, len(vector))
	for i, sample := range vector {
		matrix[i] = &model.SampleStream{Metric: sample.Metric, Values: []model.SamplePair{{Timestamp: sample.Timestamp, Value: sample.Value}}}
	}
	return matrix, warnings, err
}

// hasNoValues reports whether a series is null or empty. A real Prometheus sends no such series, but another server might, and the code
// that reads the answers expects at least one value.
func hasNoValues(series *model.SampleStream) bool { return series == nil || len(series.Values) == 0 }

// at is a span of one moment.
func at(t time.Time) promapi.Range { return promapi.Range{Start: t, End: t} }

func last(series *model.SampleStream) float64 {
	return float64(series.Values[len(series.Values)-1].Value)
}
