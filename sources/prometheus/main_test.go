package prometheus_test

import (
	"bytes"
	"cmp"
	"context"
	"flag"
	"io"
	"log/slog"
	"maps"
	"net/http"
	"net/http/httptest"
	"net/http/httputil"
	"net/url"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/tidemark-project/tidemark/clients/monitor"
	"github.com/tidemark-project/tidemark/internal/kube"
	"github.com/tidemark-project/tidemark/internal/kube/engines"
	"github.com/tidemark-project/tidemark/internal/model"
	"github.com/tidemark-project/tidemark/internal/testenv"
	"github.com/tidemark-project/tidemark/internal/testenv/clickhousetest"
	"github.com/tidemark-project/tidemark/internal/testenv/prometheustest"
	"github.com/tidemark-project/tidemark/internal/testenv/stacktest"
	tidemarkv1 "github.com/tidemark-project/tidemark/proto/tidemark/v1"
	"github.com/tidemark-project/tidemark/server"
	"github.com/tidemark-project/tidemark/sources/prometheus"
)

const mib, gib = 1 << 20, 1 << 30

type workload = prometheustest.Workload

func TestMain(m *testing.M) {
	_ = flag.Set("test.parallel", "6") // the tests mostly wait for scrapes
	clickhousetest.Main(m)
}

// site is a real server on the real engine.
type site struct {
	*stacktest.Stack
	t      *testing.T
	ingest bool
	log    output
}

func newSite(t *testing.T) *site {
	t.Helper()
	prometheustest.Require(t)
	s := &site{Stack: stacktest.Start(t, server.Config{}), t: t}
	sql := s.ClickHouse.Open(t)
	t.Cleanup(func() {
		var sent []string
		assert.NoError(t, sql.QueryRow(context.Background(), "SELECT groupUniqArray(toString(metric_name)) FROM prometheus_metrics").Scan(&sent))
		assert.Subset(t, model.MetricNames(), sent, "other metrics cause a warning, and share no inserts")
		if t.Failed() {
			t.Log(s.log.String())
		}
	})
	return s
}

// bothWays runs a test with sources that write to ClickHouse, and with sources that write through the server. The gate takes only the
// second way, and `make test-long` finds the tests by the name of this function.
func bothWays(t *testing.T, test func(*testing.T, *site)) {
	t.Helper()
	for name, ingest := range map[string]bool{"direct": false, "ingest": true} {
		t.Run(name, func(t *testing.T) {
			if !ingest {
				testenv.Long(t)
			}
			t.Parallel()
			s := newSite(t)
			s.ingest = ingest
			test(t, s)
		})
	}
}

// newSource returns a source that has nowhere to write yet.
func newSource(t *testing.T, address *url.URL, log io.Writer) *prometheus.Prometheus {
	t.Helper()
	api, err := prometheus.NewAPI(address, "")
	require.NoError(t, err)
	name, err := kube.ParseServiceName(`{{.Namespace}}/{{.Name}}{{if eq .Name "unnamed"}}{{.Labels.nickname}}{{end}}`)
	require.NoError(t, err)
	return &prometheus.Prometheus{
		API: api, ServiceName: name, Engines: engines.BuiltIn(), Interval: 2 * time.Second, Backfill: 13 * time.Hour,
		Logger: slog.New(slog.NewTextHandler(log, nil)), Monitor: monitor.New("source prometheus " + address.Host),
	}
}

// start runs a source and its monitor.
func (s *site) start(address *url.URL, options ...func(*prometheus.Prometheus)) (stop func()) {
	source := newSource(s.t, address, &s.log)
	if s.ingest {
		source.Server = s.Client
	} else {
		source.Tables = s.DB
	}
	for _, option := range options {
		option(source)
	}
	report := func(ctx context.Context, c *tidemarkv1.Component) error {
		return monitor.ToServer(s.Client)(context.WithoutCancel(ctx), c) // the last report has only a second, and tests depend on it
	}
	return run(s.t, source.Run, func(ctx context.Context) { source.Monitor.Run(ctx, report, source.Logger) })
}

func run(t *testing.T, parts ...func(context.Context)) (stop func()) {
	t.Helper()
	ctx, cancel := context.WithCancel(t.Context())
	var running sync.WaitGroup
	for _, part := range parts {
		running.Go(func() { part(ctx) })
	}
	stop = func() {
		cancel()
		running.Wait()
	}
	t.Cleanup(stop)
	return stop
}

// sizes returns the newest size of each service that is not deleted.
func (s *site) sizes() map[string]model.Service {
	services, err := s.DB.Services(s.t.Context(), time.Time{})
	require.NoError(s.t, err)
	sizes := map[string]model.Service{}
	for _, service := range services {
		if service.Exists() {
			sizes[service.Name] = service
		}
	}
	return sizes
}

func (s *site) awaitServices(names ...string) {
	s.t.Helper()
	require.EventuallyWithT(s.t, func(t *assert.CollectT) {
		assert.ElementsMatch(t, names, slices.Collect(maps.Keys(s.sizes())))
	}, patience, tick)
}

func (s *site) history(service string) *model.History {
	histories, err := s.DB.Histories(s.t.Context(), []string{service}, time.Now())
	require.NoError(s.t, err)
	return cmp.Or(histories[service], &model.History{})
}

// samples returns the values that were written for times after the given one, oldest first.
func (s *site) samples(service, metric string, after time.Time) []float64 {
	conn := s.ClickHouse.Open(s.t)
	defer conn.Close()
	var values []float64
	require.NoError(s.t, conn.QueryRow(s.t.Context(), `SELECT groupArray(value) FROM
		(SELECT value FROM prometheus_metrics WHERE service = ? AND metric_name = ? AND toUnixTimestamp64Milli(ts) > ? ORDER BY ts)`,
		service, metric, after.UnixMilli()).Scan(&values))
	return values
}

// awaitHighestRate waits until the highest sample of a rate is within a relative error of a value. The first scrape begins new series,
// whose rates are too low until they fill a window, and a slot that has just begun has no samples of the prepared history.
func (s *site) awaitHighestRate(service, metric string, want, epsilon float64) {
	s.t.Helper()
	require.EventuallyWithT(s.t, func(t *assert.CollectT) {
		rates := s.samples(service, metric, time.Time{})
		require.NotEmpty(t, rates, service)
		assert.InEpsilon(t, want, slices.Max(rates), epsilon, service)
	}, patience, tick)
}

func (s *site) kills(service string) []float64 {
	return s.samples(service, model.MetricMemoryKill, time.Time{})
}

// awaitKills waits until the server can see some kills of a service. During an insert, samples appear before their signals.
func (s *site) awaitKills(service string, count int) {
	s.t.Helper()
	eventually(s.t, "kills", func() bool { return len(s.kills(service)) >= count && len(s.history(service).Signals) >= count })
}

// awaitRounds waits until the source has read a service of one replica a few more times.
func (s *site) awaitRounds(service string) {
	s.t.Helper()
	then := time.Now().Add(6 * time.Second)
	eventually(s.t, "more usage", func() bool { return len(s.samples(service, model.MetricMemory, then)) > 0 })
}

func (s *site) evaluate(service string) *tidemarkv1.Recommendation {
	response, err := s.Client.Evaluate(s.t.Context(), &tidemarkv1.EvaluateRequest{Service: service})
	require.NoError(s.t, err)
	return response.GetRecommendation()
}

func (s *site) problems() string {
	status, err := s.Client.GetStatus(s.t.Context(), &tidemarkv1.GetStatusRequest{})
	require.NoError(s.t, err)
	return strings.Join(status.GetProblems(), "\n")
}

func (s *site) warnings() []string {
	status, err := s.Client.GetStatus(s.t.Context(), &tidemarkv1.GetStatusRequest{})
	require.NoError(s.t, err)
	var warnings []string
	for _, component := range status.GetComponents() {
		warnings = append(warnings, component.GetWarnings()...)
	}
	return warnings
}

// database returns a StatefulSet of one old pod whose memory limit is its request.
func database(name string, changes ...func(*workload)) workload {
	w := workload{
		Namespace: "shop", Kind: "StatefulSet", Name: name, Replicas: 1, CPU: 1, Memory: 128 * mib, MemoryLimit: 128 * mib,
		UsedCPU: 0.5, UsedMemory: 64 * mib, Started: time.Now().AddDate(0, 0, -30), NoCache: true,
		At: func(*workload, time.Time) {},
	}
	for _, change := range changes {
		change(&w)
	}
	return w
}

// proxy forwards the queries that intercept does not answer.
func proxy(t *testing.T, target *url.URL, intercept func(response http.ResponseWriter, query url.Values) (answered bool)) *url.URL {
	t.Helper()
	forward := httputil.NewSingleHostReverseProxy(target)
	forward.ErrorLog = slog.NewLogLogger(slog.DiscardHandler, slog.LevelError)
	network := httptest.NewServer(http.HandlerFunc(func(response http.ResponseWriter, request *http.Request) {
		body, _ := io.ReadAll(request.Body)
		request.Body = io.NopCloser(bytes.NewReader(body))
		if query, _ := url.ParseQuery(string(body)); !intercept(response, query) {
			forward.ServeHTTP(response, request)
		}
	}))
	t.Cleanup(network.Close)
	address, err := url.Parse(network.URL)
	require.NoError(t, err)
	return address
}

const patience, tick = 150 * time.Second, 300 * time.Millisecond

func eventually(t *testing.T, what string, condition func() bool) {
	t.Helper()
	require.Eventually(t, condition, patience, tick, what)
}

// output is read while a source still logs.
type output struct {
	mu   sync.Mutex
	text bytes.Buffer
}

func (o *output) Write(text []byte) (int, error) {
	o.mu.Lock()
	defer o.mu.Unlock()
	return o.text.Write(text)
}

func (o *output) String() string {
	o.mu.Lock()
	defer o.mu.Unlock()
	return o.text.String()
}
