package prometheus_test

import (
	"bytes"
	"compress/gzip"
	"context"
	"fmt"
	"io"
	"net/http"
	"net/url"
	"os"
	"regexp"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
	"google.golang.org/grpc"

	"github.com/tidemark-project/tidemark/internal/kube"
	"github.com/tidemark-project/tidemark/internal/model"
	"github.com/tidemark-project/tidemark/internal/testenv"
	"github.com/tidemark-project/tidemark/internal/testenv/prometheustest"
	tidemarkv1 "github.com/tidemark-project/tidemark/proto/tidemark/v1"
	"github.com/tidemark-project/tidemark/recommender/labelname"
	"github.com/tidemark-project/tidemark/recommender/size"
	"github.com/tidemark-project/tidemark/sources/prometheus"
)

type (
	event struct {
		time   time.Time
		change func(*workload)
	}
	events []event
)

func (e events) apply(w *workload, now time.Time) {
	for _, event := range e {
		if !event.time.After(now) {
			event.change(w)
		}
	}
}

func oomKill(at time.Time) func(*workload) {
	return func(w *workload) { w.Killed, w.Restarts = at, w.Restarts+1 }
}

func resize(bytes float64) func(*workload) {
	return func(w *workload) { w.Memory, w.MemoryLimit = bytes, bytes }
}

// Each container starts with 128 MiB, and is scraped at multiples of 30 seconds.
func TestKillCountsAtTheLimitInForce(t *testing.T) {
	t.Parallel()
	begin := time.Now().Truncate(time.Minute).Add(-45 * time.Minute)
	second := func(n int) time.Time { return begin.Add(time.Duration(n) * time.Second) }
	kill := func(n int) event { return event{second(n), oomKill(second(n))} }
	size := func(n int, bytes float64) event { return event{second(n), resize(bytes)} }
	replace := func(n int) event {
		return event{second(n), func(w *workload) { w.Started, w.Killed, w.Restarts = second(n), time.Time{}, 0 }}
	}
	down := event{time.Time{}, func(w *workload) { w.Down = true }}
	cgroup := func(limit, peak float64) event {
		return event{time.Time{}, func(w *workload) { w.PodLimit, w.PodPeak = limit, peak }}
	}
	child := event{second(10), func(w *workload) { w.ChildKills++ }}
	sidecar := event{time.Time{}, func(w *workload) { w.SideCar = true }}
	peak := event{second(70), func(w *workload) { w.PodPeak += 64 * mib }}
	tests := map[string]struct {
		events events
		want   []float64 // MiB
	}{
		"never-measured":  {events{down, kill(10), kill(70)}, []float64{128, 128}},
		"resized-running": {events{kill(10), size(35, 192*mib), kill(65)}, []float64{128, 192}},
		"resized-after":   {events{kill(10), size(15, 192*mib)}, []float64{128}},
		"resized-down":    {events{down, kill(10), size(35, 192*mib), kill(130), kill(400)}, []float64{128, 128, 128}},
		"scaled-down":     {events{down, size(35, 96*mib), kill(70)}, []float64{96}},
		"no-evidence":     {events{down, size(35, 192*mib), kill(340), kill(640)}, []float64{128, 192}},
		"stuck-limit":     {events{down, cgroup(128*mib, 0), size(35, 192*mib), kill(640)}, []float64{128}},
		"stuck-peak":      {events{down, cgroup(0, 128*mib), size(35, 192*mib), kill(340), kill(640)}, []float64{128, 128}},
		"replaced":        {events{down, kill(10), size(35, 192*mib), replace(40), kill(70)}, []float64{128, 192}},
		"child":           {events{child}, []float64{128}},
		"child-and-all":   {events{child, kill(12)}, []float64{128}},
		"nudged": {
			events{down, kill(10), size(35, 192*mib+kube.NudgeBytes), kill(70), size(95, 384*mib+kube.NudgeBytes), kill(130), size(155, 768*mib)},
			[]float64{128, 192, 384},
		},
		"used-more": {
			events{kill(10), size(15, 192*mib), {second(40), func(w *workload) { w.UsedMemory = 150 * mib }}, kill(70)}, []float64{128, 192},
		},
		"pod-peak-rose": {
			events{
				down, cgroup(0, 300*mib), sidecar,
				kill(10), size(35, 192*mib), kill(70), peak, kill(130),
			},
			[]float64{128, 128, 192},
		},
		"burstable": {events{{time.Time{}, func(w *workload) { w.MemoryLimit = 512 * mib }}, kill(10)}, []float64{512}},
	}
	var workloads []workload
	for name, test := range tests {
		workloads = append(workloads, database(name, func(w *workload) { w.At = test.events.apply }))
	}
	prom := prometheustest.Start(t, prometheustest.NewCluster(workloads...), prometheustest.Config{History: 90 * time.Minute})
	bothWays(t, func(t *testing.T, s *site) {
		s.start(prom.URL)
		for name, test := range tests {
			s.awaitKills("shop/"+name, len(test.want))
			var written, counted []float64
			for _, limit := range s.kills("shop/" + name) {
				written = append(written, limit/mib)
			}
			history := s.history("shop/" + name)
			for _, signal := range history.Signals {
				counted = append(counted, float64(history.MemoryAt(signal))/mib)
			}
			assert.Equal(t, test.want, written, name)
			assert.Equal(t, test.want, counted, "%s, as the server counts it", name)
		}
	})
}

func TestKillOfAPodAboveItsServiceCountsAtItsLimit(t *testing.T) {
	t.Parallel()
	ofOperator := func(w *workload) { w.Operator = "graph" }
	cluster := prometheustest.NewCluster(database("graph-1", ofOperator), database("graph-2", ofOperator))
	prom := prometheustest.Start(t, cluster, prometheustest.Config{})
	s := newSite(t)
	s.start(prom.URL)
	s.awaitServices("shop/graph")
	time.Sleep(2 * time.Second) // Pods and kills are dated in whole seconds.
	cluster.Change(1, func(w *workload) { w.Started, w.MemoryLimit = time.Now(), 200*mib })
	s.awaitRounds("shop/graph")
	time.Sleep(2 * time.Second)
	require.EqualValues(t, 128*mib, s.sizes()["shop/graph"].Limits.MemoryBytes)

	cluster.Change(1, oomKill(time.Now()))
	s.awaitKills("shop/graph", 1)
	require.EqualValues(t, 200*mib, s.evaluate("shop/graph").GetKilledMemoryBytes())
}

func TestPodThatIsKilledBelowItsServiceIsNamedUntilItIsRaised(t *testing.T) {
	t.Parallel()
	ofOperator := func(w *workload) { w.Operator, w.Memory = "graph", 80*mib }
	setLimit := func(bytes float64) func(*workload) { return func(w *workload) { w.MemoryLimit = bytes } }
	cluster := prometheustest.NewCluster(database("graph-1", ofOperator), database("graph-2", ofOperator))
	prom := prometheustest.Start(t, cluster, prometheustest.Config{})
	s := newSite(t)
	s.start(prom.URL)
	s.awaitServices("shop/graph")
	label := func(name string) string { return s.sizes()["shop/graph"].Labels[name] }
	isNamed := func() bool { return model.HasReason(s.evaluate("shop/graph"), "CHANGE_NOT_APPLIED") }

	cluster.Change(1, func(w *workload) { // Its successor is killed before the first scrape.
		w.Started = time.Now()
		setLimit(96 * mib)(w)
		oomKill(w.Started)(w)
	})
	s.awaitKills("shop/graph", 1)
	require.Equal(t, []float64{96 * mib}, s.kills("shop/graph"))
	eventually(t, "the pod's name", func() bool { return label(labelname.UndersizedPod) == "graph-2-0" })
	require.True(t, isNamed())
	cluster.Change(1, setLimit(128*mib))
	eventually(t, "the raise", func() bool { return label(labelname.UndersizedUntil) != "" })
	require.False(t, isNamed())

	cluster.Change(0, setLimit(96*mib))
	s.awaitRounds("shop/graph")
	time.Sleep(2 * time.Second)           // Kills are dated in whole seconds.
	cluster.Change(0, func(w *workload) { // An agent is faster than the next scrape.
		oomKill(time.Now())(w)
		setLimit(128 * mib)(w)
	})
	s.awaitKills("shop/graph", 2)
	require.Equal(t, []float64{96 * mib, 96 * mib}, s.kills("shop/graph"))
	require.False(t, isNamed())
}

func TestCrashLoopIsRescuedWhileUsageQueriesFail(t *testing.T) {
	testenv.Concurrent(t)
	t.Parallel()
	cluster := prometheustest.NewCluster(database("loop", func(w *workload) { w.Down = true }), database("evicted"))
	prom := prometheustest.Start(t, cluster, prometheustest.Config{})
	s := newSite(t)
	s.start(proxy(t, prom.URL, func(response http.ResponseWriter, query url.Values) bool {
		if !regexp.MustCompile(`\bcontainer_\(?(cpu|memory|oom|pressure)`).MatchString(query.Get("query")) {
			return false
		}
		_, _ = response.Write([]byte(`{"status": "error", "errorType": "execution", "error": "too many series"}`))
		return true
	}))
	s.awaitServices("shop/loop", "shop/evicted")
	cluster.Change(1, func(w *workload) { w.Evicted = true })
	for i, want := range []int64{192 * mib, 384 * mib} {
		time.Sleep(time.Second) // kills are dated in whole seconds
		cluster.Change(0, oomKill(time.Now()))
		s.awaitKills("shop/loop", i+1)
		require.Equal(t, want, s.evaluate("shop/loop").GetTargetLimits().GetMemoryBytes())
		cluster.Change(0, resize(float64(want+kube.NudgeBytes)))
		eventually(t, "the resize", func() bool {
			stored := s.sizes()["shop/loop"] // a scrape may fall between the queries for requests and limits
			return stored.Size.MemoryBytes == want && stored.Limits.MemoryBytes == want
		})
	}
	require.Equal(t, []float64{128 * mib, 192 * mib}, s.kills("shop/loop"))
	require.Equal(t, []float64{1}, s.samples("shop/evicted", model.MetricMemoryEviction, time.Time{}))
	eventually(t, "the status", func() bool { return strings.Contains(s.problems(), "too many series") })
}

func TestKillRightAfterAResizeCountsByTheAgentsReport(t *testing.T) {
	testenv.Concurrent(t)
	t.Parallel()
	cluster := prometheustest.NewCluster(database("redis"), database("forks"))
	prom := prometheustest.Start(t, cluster, prometheustest.Config{})
	s := newSite(t)
	var failures atomic.Int64
	s.start(proxy(t, prom.URL, func(response http.ResponseWriter, query url.Values) bool {
		fails := strings.HasPrefix(query.Get("query"), "container_oom_events_total{") && failures.Add(1) <= 3 // that must not lose the child's kill
		if fails {
			response.WriteHeader(http.StatusGatewayTimeout)
		}
		return fails
	}))
	s.awaitServices("shop/redis", "shop/forks")
	s.awaitRounds("shop/forks") // a child's kill is dated at the whole second before the previous scrape, which must not be the first
	cluster.Change(1, func(w *workload) { w.ChildKills++ })

	cluster.Change(0, func(w *workload) { w.Undescribed = true }) // no scrape falls between resize and kill
	reported := s.sizes()["shop/redis"]
	reported.Size.MemoryBytes, reported.Limits.MemoryBytes, reported.Time = 192*mib, 192*mib, time.Time{}
	require.NoError(t, s.DB.SaveSizes(t.Context(), []model.Service{reported}))
	killed := time.Now().Add(4 * time.Second)
	s.awaitRounds("shop/forks") // a scrape is dated at its start, which has to be after the kill
	cluster.Change(0, func(w *workload) {
		resize(192 * mib)(w)
		oomKill(killed)(w)
		w.Undescribed = false
	})
	eventually(t, "kills", func() bool { return len(s.kills("shop/redis")) > 0 && len(s.kills("shop/forks")) > 0 })
	s.awaitRounds("shop/redis")
	require.Equal(t, []float64{192 * mib}, s.kills("shop/redis"))
	require.Equal(t, []float64{128 * mib}, s.kills("shop/forks"), "a child's kill counts once")
}

// urgencyRecorder notes for each service whether its last size came in an urgent request.
type urgencyRecorder struct {
	prometheus.Server
	isUrgent sync.Map
}

func (r *urgencyRecorder) WriteSizes(
	ctx context.Context, request *tidemarkv1.WriteSizesRequest, options ...grpc.CallOption,
) (*tidemarkv1.WriteSizesResponse, error) {
	for _, a := range request.GetAllocations() {
		r.isUrgent.Store(a.GetService(), request.GetUrgent())
	}
	return r.Server.WriteSizes(ctx, request, options...)
}

func TestOnlySizesThatAKillWaitsForAreUrgent(t *testing.T) {
	t.Parallel()
	killed := time.Now().Add(-5 * time.Minute)
	cluster := prometheustest.NewCluster(database("calm"), database("killed", func(w *workload) {
		w.Namespace, w.At = "bank", events{{killed, oomKill(killed)}}.apply
	}))
	prom := prometheustest.Start(t, cluster, prometheustest.Config{History: 15 * time.Minute})
	s := newSite(t)
	for service, want := range map[string]bool{"shop/calm": false, "bank/killed": true} {
		namespace, _, _ := strings.Cut(service, "/")
		source, server := newSource(t, prom.URL, &s.log), &urgencyRecorder{Server: s.Client}
		source.Server, source.Namespaces, source.Backfill = server, []string{namespace}, 10*time.Minute
		require.NoError(t, source.ReadOnce(t.Context()))
		isUrgent, _ := server.isUrgent.Load(service)
		require.Equal(t, want, isUrgent, service)
	}
}

// recording repeats one scrape of a real node: Kubernetes 1.34 and kube-state-metrics 2.20. Its lines have no timestamps.
type recording []string

// readRecording moves the scrape to the present.
func readRecording(t *testing.T) recording {
	t.Helper()
	const recorded = 1798161200
	shift := float64(time.Now().Unix() - recorded)
	sample := regexp.MustCompile(`(?m)^(\w+)(\{.*\}) (\S+)`)
	var lines recording
	for _, name := range []string{"cadvisor", "kube-state-metrics"} {
		packed, err := os.ReadFile("testdata/" + name + ".prom.gz")
		require.NoError(t, err)
		reader, err := gzip.NewReader(bytes.NewReader(packed))
		require.NoError(t, err)
		text, err := io.ReadAll(reader)
		require.NoError(t, err)
		for _, match := range sample.FindAllStringSubmatch(string(text), -1) {
			value, err := strconv.ParseFloat(match[3], 64)
			require.NoError(t, err)
			if strings.HasSuffix(match[1], "_timestamp") || strings.HasSuffix(match[1], "_created") {
				value += shift
			}
			lines = append(lines, fmt.Sprintf("%s%s %v", match[1], match[2], value))
		}
	}
	return lines
}

func (r recording) ServeHTTP(response http.ResponseWriter, _ *http.Request) {
	fmt.Fprintln(response, strings.Join(r, "\n"))
}

// WriteHistory shows no kill before it has happened.
func (r recording) WriteHistory(out io.Writer, from, to time.Time) error {
	terminated := map[string]float64{} // by pod and container
	container := regexp.MustCompile(`pod="[^"]+"|container="[^"]+"`)
	id := func(line string) string { return fmt.Sprint(container.FindAllString(line, -1)) }
	for _, line := range r {
		if strings.Contains(line, "_last_terminated_timestamp{") {
			terminated[id(line)], _ = strconv.ParseFloat(line[strings.LastIndex(line, " ")+1:], 64)
		}
	}
	for _, line := range r {
		var since float64
		if strings.Contains(line, "_last_terminated_") {
			since = terminated[id(line)]
		}
		for at := to.Add(-to.Sub(from).Truncate(2 * time.Minute)); !at.After(to); at = at.Add(2 * time.Minute) {
			if at.Unix() >= int64(since) {
				fmt.Fprintln(out, line, at.Unix())
			}
		}
	}
	_, err := io.WriteString(out, "# EOF\n")
	return err
}

func TestScrapesOfARealNode(t *testing.T) {
	t.Parallel()
	prom := prometheustest.Start(t, readRecording(t), prometheustest.Config{History: 30 * time.Minute})
	s := newSite(t)
	s.start(prom.URL, func(p *prometheus.Prometheus) { p.Interval = 30 * time.Second })
	s.awaitServices("prod/burst", "prod/burst-full", "prod/child", "prod/crash-at-start", "prod/crash-fast", "prod/new-crash", "prod/no-requests",
		"prod/operated", "prod/postgres", "prod/redis", "prod/slow", "prod/throttled", "prod/two", "prod/two:second")
	sizes := s.sizes()
	require.Equal(t, size.Size{Replicas: 1}, sizes["prod/no-requests"].Size)
	require.Equal(t, size.Limits{Known: true}, sizes["prod/no-requests"].Limits)
	require.Equal(t, size.Limits{Known: true, CPUMillis: 50, MemoryBytes: 64 * mib}, sizes["prod/throttled"].Limits)

	// The specs of slow and operated say 192 MiB, but that has not reached their cgroups.
	for name, limit := range map[string]float64{"crash-fast": 8, "new-crash": 128, "two:second": 128, "slow": 128, "operated": 128, "postgres": 320} {
		s.awaitKills("prod/"+name, 1)
		assert.Equal(t, []float64{limit * mib}, s.kills("prod/"+name), name)
	}
	require.Greater(t, s.evaluate("prod/two:second").GetTarget().GetMemoryBytes(), int64(128*mib))
	require.EqualValues(t, 256*mib, s.evaluate("prod/two").GetTarget().GetMemoryBytes())
}

func TestKillWithoutATimeCountsOnce(t *testing.T) {
	t.Parallel()
	ago := func(minutes int) time.Time { return time.Now().Add(-time.Duration(minutes) * time.Minute) }
	kill := func(minutes int) event { return event{ago(minutes), oomKill(ago(minutes))} }
	describe := func(minutes int, is bool) event {
		return event{ago(minutes), func(w *workload) { w.Undescribed = !is }}
	}
	noCounter := event{time.Time{}, func(w *workload) { w.Without = append(w.Without, "kube_pod_container_status_restarts_total") }}
	tests := map[string]struct {
		events events
		want   int
	}{
		"thrice":        {events{kill(100), kill(50), kill(3)}, 3},
		"before-it-all": {events{kill(5000)}, 0},
		"in-an-outage":  {events{describe(110, false), kill(70), describe(5, true)}, 1},
		"no-counter":    {events{noCounter, kill(50)}, 1},
	}
	workloads := []workload{database("live")}
	for name, test := range tests {
		workloads = append(workloads, database(name, func(w *workload) { w.At = test.events.apply }))
	}
	for i := range workloads {
		workloads[i].Without = []string{"kube_pod_container_status_last_terminated_timestamp"}
	}
	cluster := prometheustest.NewCluster(workloads...)
	prom := prometheustest.Start(t, cluster, prometheustest.Config{History: 2 * time.Hour, Twice: true})
	s := newSite(t)
	stop := s.start(prom.URL)
	s.awaitKills("shop/thrice", 3)
	cluster.Change(0, oomKill(time.Now()))
	s.awaitKills("shop/live", 1)
	s.awaitRounds("shop/live")
	require.Equal(t, []float64{128 * mib}, s.kills("shop/live"))
	stop()
	s.start(prom.URL)
	s.awaitRounds("shop/live")
	require.Len(t, s.history("shop/live").Signals, 1)
	for name, test := range tests {
		assert.Len(t, s.history("shop/"+name).Signals, test.want, name)
	}
}
