package prometheus_test

import (
	"bytes"
	"cmp"
	"context"
	"io"
	"log/slog"
	"maps"
	"net/http"
	"net/http/httptest"
	"net/http/httputil"
	"net/url"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/tidemark-project/tidemark/internal/clickhouse"
	"github.com/tidemark-project/tidemark/internal/prometheustest"
	"github.com/tidemark-project/tidemark/recommender"
	"github.com/tidemark-project/tidemark/recommender/size"
	"github.com/tidemark-project/tidemark/sources/prometheus"
)

const gib = 1 << 30

// tables keeps what the source writes.
type tables struct {
	mu      sync.Mutex
	samples []clickhouse.Sample
	usage   map[string][]recommender.Slot
	sizes   []clickhouse.Service
}

func (t *tables) Histories(_ context.Context, services []string, now time.Time) (map[string]*clickhouse.History, error) {
	t.mu.Lock()
	defer t.mu.Unlock()
	histories := map[string]*clickhouse.History{}
	for _, service := range services {
		usage := slices.Clone(t.usage[service])
		for _, sample := range t.samples { // ClickHouse makes usage of them
			if sample.Service == service {
				usage = append(usage, recommender.Slot{Start: sample.Time.Truncate(recommender.SlotLength).Unix()})
			}
		}
		if len(usage) > 0 {
			slices.SortFunc(usage, func(a, b recommender.Slot) int { return cmp.Compare(a.Start, b.Start) })
			histories[service] = &clickhouse.History{History: recommender.History{Now: now, Usage: usage}}
		}
	}
	return histories, nil
}

func (t *tables) Services(context.Context, time.Time) ([]clickhouse.Service, error) {
	t.mu.Lock()
	defer t.mu.Unlock()
	newest := map[string]clickhouse.Service{}
	for _, service := range t.sizes {
		newest[service.Name] = service
	}
	return slices.Collect(maps.Values(newest)), nil
}

func (t *tables) SaveSamples(_ context.Context, samples []clickhouse.Sample) error {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.samples = append(t.samples, samples...)
	return nil
}

func (t *tables) SaveUsage(_ context.Context, usage map[string][]recommender.Slot) error {
	t.mu.Lock()
	defer t.mu.Unlock()
	for service, slots := range usage {
		t.usage[service] = append(t.usage[service], slots...)
		slices.SortFunc(t.usage[service], func(a, b recommender.Slot) int { return int(a.Start - b.Start) })
	}
	return nil
}

func (t *tables) SaveSizes(_ context.Context, services []clickhouse.Service) error {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.sizes = append(t.sizes, services...)
	return nil
}

// copy returns what the tables contain now. The source may go on writing.
func (t *tables) copy() *tables {
	t.mu.Lock()
	defer t.mu.Unlock()
	return &tables{samples: slices.Clone(t.samples), usage: maps.Clone(t.usage), sizes: slices.Clone(t.sizes)}
}

// sizesOf returns the sizes that a service has got.
func (t *tables) sizesOf(service string) []size.Size {
	t.mu.Lock()
	defer t.mu.Unlock()
	var sizes []size.Size
	for _, s := range t.sizes {
		if s.Name == service {
			sizes = append(sizes, s.Size)
		}
	}
	return sizes
}

// samplesOf returns the samples of a service, by metric.
func (t *tables) samplesOf(service string) map[string][]clickhouse.Sample {
	t.mu.Lock()
	defer t.mu.Unlock()
	samples := map[string][]clickhouse.Sample{}
	for _, s := range t.samples {
		if s.Service == service {
			samples[s.Metric] = append(samples[s.Metric], s)
		}
	}
	return samples
}

func newPrometheus(t *testing.T, address *url.URL, tables *tables, log *slog.Logger) *prometheus.Prometheus {
	t.Helper()
	api, err := prometheus.NewAPI(address, "")
	require.NoError(t, err)
	name, err := prometheus.ParseServiceName(`{{.Namespace}}/{{.Name}}{{if eq .Name "unnamed"}}{{.Labels.nickname}}{{end}}`)
	require.NoError(t, err)
	return &prometheus.Prometheus{API: api, Tables: tables, ServiceName: name, Interval: 3 * time.Second, Backfill: 48 * time.Hour, Logger: log}
}

func eventually(t *testing.T, what string, condition func() bool) {
	t.Helper()
	require.Eventually(t, condition, 90*time.Second, 50*time.Millisecond, what)
}

func TestPrometheus(t *testing.T) {
	const orders, users, logs = 0, 1, 2
	started := time.Now().Add(-100 * 24 * time.Hour)
	cluster := prometheustest.NewCluster(
		prometheustest.Workload{Namespace: "shop", Kind: "Deployment", Name: "orders", Replicas: 2, CPU: 2, Memory: 4 * gib, UsedCPU: 0.5, UsedMemory: gib, Started: started, SideCar: true},
		prometheustest.Workload{Namespace: "shop", Kind: "StatefulSet", Name: "users", Replicas: 1, CPU: 1, Memory: 8 * gib, UsedCPU: 0.25, UsedMemory: 7 * gib, Started: started, SideCar: true},
		prometheustest.Workload{Namespace: "shop", Kind: "DaemonSet", Name: "logs", Replicas: 3, CPU: 1, Memory: gib, UsedCPU: 0.25, UsedMemory: gib / 2, Started: started},
		prometheustest.Workload{Namespace: "shop", Kind: "Deployment", Name: "unnamed", Replicas: 1, CPU: 1, Memory: gib, UsedCPU: 0.5, UsedMemory: gib / 2, Started: started},
		prometheustest.Workload{Namespace: "shop", Kind: "Job", Name: "import", Replicas: 1, CPU: 1, Memory: gib, UsedCPU: 1, UsedMemory: gib, Started: started, SideCar: true},
	)
	server := prometheustest.Start(t, cluster, prometheustest.Config{History: 50 * time.Hour, Twice: true})
	var away atomic.Bool
	var longest atomic.Int64 // span of a query, in seconds
	interrupt := sync.OnceFunc(func() {
		away.Store(true)
		time.AfterFunc(5*time.Second, func() { away.Store(false) })
	})
	proxy := httputil.NewSingleHostReverseProxy(server.URL)
	network := httptest.NewServer(http.HandlerFunc(func(response http.ResponseWriter, request *http.Request) {
		body, _ := io.ReadAll(request.Body)
		request.Body = io.NopCloser(bytes.NewReader(body))
		query, _ := url.ParseQuery(string(body))
		start, _ := strconv.ParseFloat(query.Get("start"), 64)
		end, _ := strconv.ParseFloat(query.Get("end"), 64)
		if end-start > 3600 {
			interrupt()
		}
		if away.Load() {
			panic(http.ErrAbortHandler)
		}
		longest.Store(max(longest.Load(), int64(end-start)))
		if query.Has("start") && start == end {
			// VictoriaMetrics answers like this if the newest scrape is older than the step.
			_, _ = response.Write([]byte(`{"status": "success", "data": {"resultType": "matrix", "result": []}}`))
			return
		}
		proxy.ServeHTTP(response, request)
	}))
	defer network.Close()
	address, err := url.Parse(network.URL)
	require.NoError(t, err)

	tables := &tables{usage: map[string][]recommender.Slot{}}
	var log output
	stop := run(t, newPrometheus(t, address, tables, slog.New(slog.NewTextHandler(&log, nil))))
	defer func() { stop() }()

	eventually(t, "sizes", func() bool { return len(tables.sizesOf("shop/users")) > 0 })
	require.Equal(t, 1, strings.Count(log.String(), "cannot be reached"), "an outage is one message: %s", &log)
	require.Greater(t, time.Duration(longest.Load())*time.Second, 5*time.Hour, "an outage does not make queries smaller")
	require.Equal(t, []size.Size{{CPUMillis: 2000, MemoryBytes: 4 * gib, Replicas: 2}}, tables.sizesOf("shop/orders"))
	require.Equal(t, []size.Size{{CPUMillis: 1000, MemoryBytes: 8 * gib, Replicas: 1}}, tables.sizesOf("shop/users"))
	require.Len(t, tables.copy().sizes, 3, "neither a job nor a workload without a name is a service")
	for _, service := range tables.copy().sizes {
		require.Equal(t, "gold", service.Labels["tier"])
		require.Less(t, service.Time, time.Now().Add(-47*time.Hour), "it had the size all the time")
	}

	usage := tables.copy().usage["shop/orders"]
	require.InDelta(t, 48*6, len(usage), 2)
	for _, slot := range usage[1:] {
		require.InDelta(t, 500, slot.CPUMillis, 5)
		slot.CPUMillis, slot.CPUTotalMillis = 500, 1000
		require.Equal(t, recommender.Slot{
			Start: slot.Start, CPUMillis: 500, CPUTotalMillis: 1000, CPUReplicas: 2, MemoryBytes: gib, MemoryReplicas: 2, ThrottlingKnown: true,
		}, slot, "neither page cache, nor side-cars, nor twins count")
	}

	cluster.Change(users, func(w *prometheustest.Workload) { w.Killed = time.Now() })
	eventually(t, "a kill", func() bool { return len(tables.samplesOf("shop/users")[clickhouse.MetricMemoryKill]) == 1 })

	// A new revision counts as soon as its first pod runs; without replicas a service is gone.
	cluster.Change(orders, func(w *prometheustest.Workload) { w.Revision, w.Started, w.Memory = 1, time.Now(), 6*gib })
	cluster.Change(users, func(w *prometheustest.Workload) { w.Replicas = 0 })
	eventually(t, "new sizes", func() bool { return len(tables.sizesOf("shop/orders")) == 2 && len(tables.sizesOf("shop/users")) == 2 })
	require.Equal(t, size.Size{CPUMillis: 2000, MemoryBytes: 6 * gib, Replicas: 2}, tables.sizesOf("shop/orders")[1])
	require.Equal(t, size.Size{}, tables.sizesOf("shop/users")[1])
	cluster.Change(logs, func(w *prometheustest.Workload) { w.Revision, w.Started, w.Memory = 1, time.Now(), 2*gib })
	eventually(t, "a new size", func() bool { return len(tables.sizesOf("shop/logs")) == 2 })
	require.Equal(t, size.Size{CPUMillis: 1000, MemoryBytes: 2 * gib, Replicas: 3}, tables.sizesOf("shop/logs")[1], "pods that are gone do not count")

	// An agent knows first that a size has changed.
	resized := clickhouse.Service{Name: "shop/orders", Size: size.Size{CPUMillis: 2000, MemoryBytes: 7 * gib, Replicas: 2}, Time: time.Now()}
	require.NoError(t, tables.SaveSizes(t.Context(), []clickhouse.Service{resized}))

	// What was used while nobody could ask is read afterwards.
	away.Store(true)
	eventually(t, "the log", func() bool { return strings.Count(log.String(), "cannot be reached") > 1 })
	from := time.Now()
	time.Sleep(10 * time.Second)
	away.Store(false)
	until := time.Now()
	eventually(t, "the gap", func() bool {
		inGap := slices.DeleteFunc(tables.samplesOf("shop/orders")[clickhouse.MetricMemory], func(s clickhouse.Sample) bool {
			return s.Time.Before(from) || s.Time.After(until)
		})
		return len(inGap) >= 2*2 // moments and replicas
	})
	require.Len(t, tables.samplesOf("shop/users")[clickhouse.MetricMemoryKill], 1, "a kill counts once")
	require.Len(t, tables.copy().sizes, 7, "sizes are written when they change")

	// A source that starts again goes on.
	stop()
	before := len(tables.copy().usage["shop/orders"])
	stop = run(t, newPrometheus(t, address, tables, slog.New(slog.NewTextHandler(&log, nil))))
	count := len(tables.copy().samples)
	eventually(t, "more samples", func() bool { return len(tables.copy().samples) > count })
	require.Len(t, tables.copy().usage["shop/orders"], before)
	require.Len(t, tables.copy().sizes, 7)
	for _, sample := range tables.samplesOf("shop/orders")[clickhouse.MetricMemory] {
		require.Equal(t, sample.Time.Truncate(3*time.Second), sample.Time, "what is read twice has to have the same time, or it counts twice")
	}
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

func TestHistoryIsReadFromPrometheusThatAnswersLittleAtOnce(t *testing.T) {
	cluster := prometheustest.NewCluster(prometheustest.Workload{
		Namespace: "shop", Kind: "StatefulSet", Name: "users", Replicas: 30, CPU: 1, Memory: 8 * gib, UsedCPU: 0.25, UsedMemory: gib, Started: time.Now().Add(-48 * time.Hour),
	})
	server := prometheustest.Start(t, cluster, prometheustest.Config{History: 26 * time.Hour, Flags: []string{"--query.max-samples=4000"}})
	var log output
	tables := &tables{usage: map[string][]recommender.Slot{}}
	source := newPrometheus(t, server.URL, tables, slog.New(slog.NewTextHandler(&log, nil)))
	source.Interval, source.Backfill = 30*time.Second, 24*time.Hour
	defer run(t, source)()
	eventually(t, "a size, which comes after the history", func() bool { return len(tables.sizesOf("shop/users")) > 0 })
	require.Contains(t, log.String(), "too many samples")
	require.InDelta(t, 24*6, len(tables.copy().usage["shop/users"]), 2)
}

// Labels differ from one installation to the next. Where the containers cannot be found, people are told what to change.
func TestLabelsThatDoNotFitAreReported(t *testing.T) {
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
			server := prometheustest.Start(t, cluster, prometheustest.Config{Relabel: test.relabel})
			var log output
			tables := &tables{usage: map[string][]recommender.Slot{}}
			source := newPrometheus(t, server.URL, tables, slog.New(slog.NewTextHandler(&log, nil)))
			source.Backfill = 0
			defer run(t, source)()
			eventually(t, test.want, func() bool { return strings.Contains(log.String(), test.want) })
			require.Empty(t, tables.copy().samples)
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
			server := httptest.NewServer(http.HandlerFunc(func(response http.ResponseWriter, request *http.Request) {
				user, secret, _ := request.BasicAuth()
				if user != "me" || secret != "secret" || request.FormValue("partial_response") != "false" || request.URL.Path != "/base/api/v1/query" {
					http.Error(response, "forbidden", http.StatusUnauthorized)
					return
				}
				_, _ = response.Write([]byte(answer))
			}))
			defer server.Close()
			address, err := url.Parse(server.URL + "/base/")
			require.NoError(t, err)
			var log output
			source := newPrometheus(t, address, &tables{}, slog.New(slog.NewTextHandler(&log, nil)))
			source.API, err = prometheus.NewAPI(address, password)
			require.NoError(t, err)
			defer run(t, source)()
			eventually(t, "the log", func() bool { return strings.Contains(log.String(), "store-3 is away") })
		})
	}
}

// A proxy that asks for a password, or a Prometheus that is still starting, answers every query like this.
func TestOtherAnswersThanThoseOfPrometheusAreOneOutage(t *testing.T) {
	for _, status := range []int{http.StatusOK, http.StatusUnauthorized, http.StatusNotFound, http.StatusServiceUnavailable} {
		t.Run(http.StatusText(status), func(t *testing.T) {
			t.Parallel()
			var queries atomic.Int64
			server := httptest.NewServer(http.HandlerFunc(func(response http.ResponseWriter, _ *http.Request) {
				queries.Add(1)
				response.WriteHeader(status)
				_, _ = response.Write([]byte("<html>Please log in</html>"))
			}))
			defer server.Close()
			address, err := url.Parse(server.URL)
			require.NoError(t, err)
			var log output
			defer run(t, newPrometheus(t, address, &tables{}, slog.New(slog.NewTextHandler(&log, nil))))()
			eventually(t, "several attempts", func() bool { return queries.Load() > 12 })
			require.Equal(t, 1, strings.Count(log.String(), "\n"), "%s", &log)
			require.Contains(t, log.String(), "check --prometheus-url and --prometheus-http-config")
		})
	}
}

// run runs a source until the returned function is called, which checks that it stops at once.
func run(t *testing.T, source interface{ Run(ctx context.Context) }) (stop func()) {
	t.Helper()
	ctx, cancel := context.WithCancel(t.Context())
	done := make(chan struct{})
	go func() {
		defer close(done)
		source.Run(ctx)
	}()
	return func() {
		cancel()
		began := time.Now()
		<-done
		require.Less(t, time.Since(began), time.Second)
	}
}
